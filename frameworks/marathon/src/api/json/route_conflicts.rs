//! Finds the host names and paths of an app that the gateway routes to another app.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use routing::claims::Claim;
use routing::labels::{self, EntryPoints, RouteAddress};
use serde_json::{Value, json};

use crate::logic::spec::Spec;
use crate::logic::{AppState, PathId, SharedSpec, Version, View};

/// The default of the gateway's `--ingress_group`.
pub(super) const GROUP: &str = "external";

/// Whether an app's address, in lower case, names a place.
fn has_address(place: &RouteAddress, address: &str) -> bool {
    let Some(path) = address.strip_prefix(&place.host.to_string()) else { return false };
    path.eq_ignore_ascii_case(place.path.text().trim_end_matches('/'))
}

/// An app's rank at a place. As in the gateway, the greatest wins: the larger weight, then the app that had
/// the place first, then the smaller id.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
struct Rank<'a> {
    weight: i64,
    since: Reverse<Option<Version>>,
    app: Reverse<&'a PathId>,
}

/// The rank of an app at each of its places.
fn ranks<'a>(id: &'a PathId, app: &AppState, spec: &SharedSpec) -> BTreeMap<RouteAddress, Rank<'a>> {
    let first_version = app.record.versions.last().map(|past| past.version);
    let added = app.added_routes(spec);

    let rank = |(place, weight): (RouteAddress, i64)| {
        let since = added.get(&Claim::path(&place.host, &place.path)).copied().or(first_version);
        (place, Rank { weight, since: Reverse(since), app: Reverse(id) })
    };
    weights(spec).into_iter().map(rank).collect()
}

/// The apps with instances that claim the places of some apps.
pub struct Rivals<'a> {
    view: &'a View,
    /// Each with its deployment group.
    by_place: BTreeMap<RouteAddress, Vec<(Rank<'a>, Option<&'a str>)>>,
}

impl<'a> Rivals<'a> {
    /// Reads the routes of all apps once, and only if one of `specs` has a route.
    pub fn new(view: &'a View, specs: &[&Spec]) -> Self {
        let places = specs.iter().flat_map(|spec| weights(spec).into_keys());
        let mut by_place: BTreeMap<_, Vec<_>> = places.map(|place| (place, Vec::new())).collect();
        if by_place.is_empty() {
            return Rivals { view, by_place };
        }

        for (id, app) in view.apps.iter() {
            let Some(goal) = &app.record.desired else { continue };
            if view.counted_instances(id).next().is_none() {
                continue;
            }

            for (place, rank) in ranks(id, app, &goal.spec) {
                if let Some(rivals) = by_place.get_mut(&place) {
                    rivals.push((rank, labels::deployment_group(&goal.spec.labels)));
                }
            }
        }
        Rivals { view, by_place }
    }

    /// Marks those `addresses` of an app for which it gets no request.
    pub fn mark_lost_addresses(&self, id: &'a PathId, addresses: &mut Value) {
        let winners = self.winners(id);
        for entry in addresses.as_array_mut().into_iter().flatten() {
            let address = entry["address"].as_str().unwrap_or_default().to_ascii_lowercase();
            let matching = winners.iter().filter(|(place, _)| has_address(place, &address));
            let apps: Vec<&PathId> = matching.map(|(_, winner)| winner.app.0).collect();
            if !apps.contains(&id)
                && let Some(rival) = apps.first()
            {
                entry["routed_to"] = json!(rival.as_str());
            }
        }
    }

    /// For each place of an app, the one that gets its requests: the app itself, or a rival outside its deployment group.
    fn winners(&self, id: &'a PathId) -> BTreeMap<RouteAddress, Rank<'a>> {
        let Some((app, goal)) = self.view.run_spec(id) else { return BTreeMap::new() };
        let group = labels::deployment_group(&goal.spec.labels);

        let mut winners = ranks(id, app, &goal.spec);
        for (place, winner) in &mut winners {
            for &(rank, rival_group) in self.by_place.get(place).into_iter().flatten() {
                if group.is_none() || rival_group != group {
                    *winner = rank.max(*winner);
                }
            }
        }
        winners
    }
}

/// The weight with which an app claims each host and path at the gateway.
fn weights(spec: &Spec) -> BTreeMap<RouteAddress, i64> {
    let mut weights = BTreeMap::new();
    for exposure in spec.named_tasks().iter().flat_map(|task| labels::read(&task.labels, GROUP).http) {
        for host in &exposure.hosts {
            for path in &exposure.paths {
                // Plain HTTP is always claimed, and HTTPS too unless the route is for HTTP only.
                for is_encrypted in [false, exposure.entry_points != EntryPoints::Http] {
                    let place = RouteAddress { host: host.clone(), path: path.clone(), is_encrypted };
                    weights.entry(place).or_insert(exposure.weight);
                }
            }
        }
    }
    weights
}
