//! Gives a release the defaults of workload policies that are newer than it, as `apply` gives them to the files.

use api::definition::{Definition, Network};
use compose::stack::{Kind, Stack};
use compose::translate::adapt_to_policy;
use security::access::{Path, Rule};
use serde_json::Value;

use crate::logic::definitions::translation::policy_options;
use crate::logic::planner::snapshot::Snapshot;

/// Whether a Compose stack leaves out a network of its release, since its services join that of their policy.
pub(super) fn is_replaced_network(kind: Kind, stack: &str, snapshot: &Snapshot) -> bool {
    let restrictions = snapshot.grants.restrictions_at(&Path::of(stack));
    kind == Kind::Network && restrictions.is_some_and(|restrictions| !restrictions.policy.networks.is_empty())
}

pub(super) fn add_defaults(stack: &mut Stack, is_compose: bool, snapshot: &Snapshot) {
    if is_compose && let Some(restrictions) = snapshot.grants.restrictions_at(&Path::of(&stack.name)) {
        adapt_to_policy(stack, &policy_options(Some(restrictions), snapshot));
    }

    // A release also has the defaults that Marathon chose at the time. Without them, Marathon chooses the policy's.
    for object in &mut stack.objects {
        let path = Path::of(object.definition.path().as_str());
        let Some(restrictions) = snapshot.grants.restrictions_at(&path) else { continue };
        let (other_keys, networks) = match &mut object.definition {
            Definition::App(app) => (&mut app.unknown, &mut app.networks),
            Definition::Pod(pod) => (&mut pod.unknown, &mut pod.networks),
            Definition::Job(_) | Definition::Network(_) => continue,
        };

        if restrictions.policy.role.is_some()
            && let Some(Value::Object(keys)) = other_keys
        {
            keys.remove("role");
        }
        let is_host = |network: &Network| network.mode == Network::host().mode;
        if !is_compose && !restrictions.allows(Rule::HostNetwork) && networks.items().iter().all(is_host) {
            networks.clear();
        }
    }
}
