//! The servers that follow an open cluster's grants or endpoints: schedulers, name servers and gateways.
//! They keep their access when the first team closes the cluster.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};

use locking::lock;
use security::Caller;
use security::access::AccessPolicy;
use serde_json::{Value, json};

/// Maximum number of principals that are recorded.
const MAX_NAMES: usize = 100;

#[derive(Debug, Default)]
pub struct Followers {
    /// The principals. They stay for the life of this process, since a server is between two requests at times.
    names: Mutex<BTreeSet<String>>,
    /// Each follower without credentials holds a clone.
    anonymous: Arc<()>,
}

impl Followers {
    /// Records a follower by its principal. For one without credentials it returns a guard, which counts it until it is dropped.
    pub fn record(&self, policy: &AccessPolicy, caller: &Caller) -> Option<Arc<()>> {
        let Some(name) = &caller.principal else { return Some(self.anonymous.clone()) };
        let mut names = lock(&self.names);
        // A client with a limited token must not gain a role.
        let is_limited = caller.scope.as_ref().is_some_and(|scope| scope.limits.is_some());
        if names.len() < MAX_NAMES && policy.grants.is_open() && !is_limited {
            names.insert(name.clone());
        }
        None
    }

    pub fn names(&self) -> BTreeSet<String> {
        lock(&self.names).clone()
    }

    pub fn has_anonymous(&self) -> bool {
        // One reference is this struct's own.
        Arc::strong_count(&self.anonymous) > 1
    }

    /// The answer to `GET /access?followers=true`.
    pub fn to_json(&self) -> Value {
        let names = lock(&self.names);
        json!({"names": *names, "anonymous": Arc::strong_count(&self.anonymous) - 1})
    }
}
