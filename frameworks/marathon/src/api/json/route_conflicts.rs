//! Finds the host names and paths of an app that the gateway routes to another app.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use routing::labels::{self, EntryPoints, HostPattern, PathPattern};
use serde_json::{Value, json};

use crate::logic::spec::Spec;
use crate::logic::{AppState, PathId, Version, View};

/// The default of the gateway's `--ingress_group`.
pub(super) const GROUP: &str = "external";
/// marathon-lb: the apps of a blue-green deployment share their routes.
const DEPLOYMENT_GROUP: &str = "HAPROXY_DEPLOYMENT_GROUP";

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    host: HostPattern,
    path: PathPattern,
    is_encrypted: bool,
}

impl Place {
    /// Whether an app's address, in lower case, names this place.
    fn has_address(&self, address: &str) -> bool {
        let Some(path) = address.strip_prefix(&self.host.to_string()) else { return false };
        path.eq_ignore_ascii_case(self.path.text().trim_end_matches('/'))
    }
}

/// An app's rank at a place. As in the gateway, the greatest wins: the larger weight, then the older app, then the
/// smaller id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank<'a> {
    weight: i64,
    first_version: Reverse<Option<Version>>,
    app: Reverse<&'a PathId>,
}

impl<'a> Rank<'a> {
    fn new(id: &'a PathId, app: &AppState, weight: i64) -> Rank<'a> {
        let first_version = app.record.versions.last().map(|past| past.version);
        Rank { weight, first_version: Reverse(first_version), app: Reverse(id) }
    }
}

/// Marks those `addresses` of an app for which it gets no request.
pub fn mark_lost_addresses(view: &View, id: &PathId, addresses: &mut Value) {
    let winners = winners(view, id);
    for entry in addresses.as_array_mut().into_iter().flatten() {
        let address = entry["address"].as_str().unwrap_or_default().to_ascii_lowercase();
        let matching = winners.iter().filter(|(place, _)| place.has_address(&address));
        let apps: Vec<&PathId> = matching.map(|(_, winner)| winner.app.0).collect();
        if !apps.contains(&id)
            && let Some(rival) = apps.first()
        {
            entry["routed_to"] = json!(rival.as_str());
        }
    }
}

/// For each place of an app, the one that gets its requests: the app itself, or a rival with instances.
fn winners<'a>(view: &'a View, id: &'a PathId) -> BTreeMap<Place, Rank<'a>> {
    let mut winners = BTreeMap::new();
    let Some((app, goal)) = view.run_spec(id) else { return winners };
    for (place, weight) in weights(&goal.spec) {
        winners.insert(place, Rank::new(id, app, weight));
    }
    if winners.is_empty() {
        return winners;
    }
    let group = goal.spec.labels.get(DEPLOYMENT_GROUP);
    for (rival_id, rival) in view.apps.iter() {
        let Some(goal) = &rival.record.desired else { continue };
        let shares_routes = group.is_some() && goal.spec.labels.get(DEPLOYMENT_GROUP) == group;
        if shares_routes || view.counted_instances(rival_id).next().is_none() {
            continue;
        }
        for (place, weight) in weights(&goal.spec) {
            if let Some(winner) = winners.get_mut(&place) {
                *winner = Rank::new(rival_id, rival, weight).max(*winner);
            }
        }
    }
    winners
}

/// The weight with which an app claims each host and path at the gateway.
fn weights(spec: &Spec) -> BTreeMap<Place, i64> {
    let mut weights = BTreeMap::new();
    for exposure in spec.named_tasks().iter().flat_map(|task| labels::read(&task.labels, GROUP).http) {
        for host in &exposure.hosts {
            for path in &exposure.paths {
                // Plain HTTP is always claimed, and HTTPS too unless the route is for HTTP only.
                for is_encrypted in [false, exposure.entry_points != EntryPoints::Http] {
                    let place = Place { host: host.clone(), path: path.clone(), is_encrypted };
                    weights.entry(place).or_insert(exposure.weight);
                }
            }
        }
    }
    weights
}
