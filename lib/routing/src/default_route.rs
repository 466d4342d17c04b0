//! Default routes: an app gets the traffic that no route matches on the HTTP or HTTPS port of the ingress.
//!
//! The label `tepui.default_route.80=0` names a port of the ingress, and the index of the app's port. It needs the claim
//! [`Claim::catch_all`](crate::claims::Claim::catch_all).

use std::collections::BTreeMap;
use std::ops::Bound;

use serde::{Deserialize, Serialize};

const LABEL_PREFIX: &str = "tepui.default_route.";

/// Marathon's response to `/overview/addresses?default_route=PATH`: what a stack at that path needs to know.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct IngressInfo {
    /// The HTTP and HTTPS ports of the ingress; empty if the gateway is a separate daemon.
    pub ports: Vec<u16>,
    /// Those of them for which any app asks for a default route, even one that the client may not see.
    pub taken_ports: Vec<u16>,
    /// Whether the cluster has teams. Only then does the master record claims.
    pub has_teams: bool,
    /// Whether the path belongs to a team, which gets the claim only from a cluster admin.
    pub is_team: bool,
}

/// The key of the label for a port of the ingress.
pub fn label_key(ingress_port: u16) -> String {
    format!("{LABEL_PREFIX}{ingress_port}")
}

fn entries(labels: &BTreeMap<String, String>) -> impl Iterator<Item = (&str, &str)> {
    let rest = labels.range::<str, _>((Bound::Included(LABEL_PREFIX), Bound::Unbounded));
    rest.map_while(|(key, value)| Some((key.strip_prefix(LABEL_PREFIX)?, value.as_str())))
}

/// Whether the labels ask for a default route, validly or not.
pub fn is_requested(labels: &BTreeMap<String, String>) -> bool {
    entries(labels).next().is_some()
}

/// The default routes in the labels of a task.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DefaultRoutes {
    /// The index of the task's port, by the port of the ingress.
    pub indexes: BTreeMap<u16, usize>,
    /// Why a label has no effect. Only the first one is described.
    pub problem: Option<String>,
}

impl DefaultRoutes {
    /// Reads the labels of a task.
    pub fn read(labels: &BTreeMap<String, String>) -> DefaultRoutes {
        let mut routes = DefaultRoutes::default();
        for (port, index) in entries(labels) {
            if let (Ok(port @ 1..), Ok(index)) = (port.parse::<u16>(), index.trim().parse::<usize>()) {
                routes.indexes.insert(port, index);
            } else if routes.problem.is_none() {
                let port: String = port.escape_default().take(20).collect();
                routes.problem = Some(format!(
                    "{LABEL_PREFIX}{port}: expected a port of the ingress and a port index, such as {LABEL_PREFIX}80=0"
                ));
            }
        }
        routes
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::claims::{Claim, TaskClaims};

    #[test]
    fn default_routes_imply_the_catch_all_claim_and_no_other_route() {
        let pairs = [(label_key(80), " 1 "), (label_key(443), "web"), ("tepui.stack".to_owned(), "0")];
        let labels = BTreeMap::from(pairs.map(|(key, value)| (key, value.to_owned())));
        let routes = DefaultRoutes::read(&labels);
        assert_eq!(routes.indexes, BTreeMap::from([(80, 1)]));
        assert!(routes.problem.unwrap().starts_with("tepui.default_route.443: expected"));
        let claims = TaskClaims::at_gateway(&labels);
        assert_eq!(claims, TaskClaims { implied: [Claim::catch_all()].into(), ..TaskClaims::default() });
        assert!(Claim::catch_all().is_reserved());
        assert!(!crate::labels::has_any(&labels) && !is_requested(&BTreeMap::new()));
    }
}
