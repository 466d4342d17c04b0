//! Finds the host names and paths of an app that the gateway routes to another app.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use routing::labels::{self, EntryPoints, HostPattern, PathPattern};
use serde_json::{Value, json};

use crate::logic::spec::Spec;
use crate::logic::{PathId, View};

/// The default of the gateway's `--ingress_group`.
const GROUP: &str = "external";
/// marathon-lb: the apps of a blue-green deployment share their routes.
const DEPLOYMENT_GROUP: &str = "HAPROXY_DEPLOYMENT_GROUP";

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Place {
    host: HostPattern,
    path: PathPattern,
    is_encrypted: bool,
}

/// Marks those `addresses` of an app for which it gets no request. As in the gateway, the larger weight wins, and then
/// the older app.
pub fn mark_lost_addresses(view: &View, id: &PathId, addresses: &mut Value) {
    let Some((app, goal)) = view.run_spec(id) else { return };
    let app_weights = weights(&goal.spec);
    if app_weights.is_empty() {
        return;
    }
    let age = Reverse(app.record.versions.last().map(|past| past.version));
    // The greatest rank wins: the larger weight, then the older app, then the smaller id.
    let mut winners: BTreeMap<_, _> =
        app_weights.into_iter().map(|(place, weight)| (place, (weight, age, Reverse(id)))).collect();
    let group = goal.spec.labels.get(DEPLOYMENT_GROUP);
    for (rival, app) in view.apps.iter() {
        let Some(goal) = &app.record.desired else { continue };
        let shares_routes = group.is_some() && goal.spec.labels.get(DEPLOYMENT_GROUP) == group;
        if shares_routes || view.instances_of(rival).next().is_none() {
            continue;
        }
        let age = Reverse(app.record.versions.last().map(|past| past.version));
        for (place, weight) in weights(&goal.spec) {
            winners.entry(place).and_modify(|winner| *winner = (*winner).max((weight, age, Reverse(rival))));
        }
    }
    for entry in addresses.as_array_mut().into_iter().flatten() {
        let address = entry["address"].as_str().unwrap_or_default().to_ascii_lowercase();
        // The address of a Traefik rule has no path.
        let matching = winners.iter().filter(|(Place { host, path, .. }, _)| {
            let rest = address.strip_prefix(&host.to_string());
            rest.is_some_and(|rest| {
                rest.is_empty() || rest.eq_ignore_ascii_case(path.text().trim_end_matches('/'))
            })
        });
        let apps: Vec<&PathId> = matching.map(|(_, (_, _, Reverse(app)))| *app).collect();
        if !apps.contains(&id)
            && let Some(rival) = apps.first()
        {
            entry["routed_to"] = json!(rival.as_str());
        }
    }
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
