//! Metrics of roles: quota, shares and filters.

use std::collections::BTreeSet;

use model::Role;
use serving::metrics::{MetricKind, Snapshot};

use crate::allocator::Quantities;
use crate::logic::role_usage;
use crate::view::View;

pub(super) fn add(snapshot: &mut Snapshot, view: &View) {
    let mut gauge = |key: String, value: f64, family: &str, labels: &[(&str, &str)]| {
        let key = format!("allocator/mesos/{key}");
        let family = format!("allocator/mesos/{family}");
        snapshot.labelled(key, (MetricKind::Gauge, value), &family, labels);
    };

    let subscribed = view.frameworks.values().flat_map(|framework| &framework.roles);
    let subscribed: BTreeSet<&Role> = subscribed.chain(view.refusals.keys()).collect();
    let usage =
        role_usage(&view.agents, &view.absent_holds, subscribed.iter().copied().chain(view.roles.keys()));
    let capacity = Quantities::of(view.agents.values().flat_map(|agent| &agent.total));
    let capacity = view.sharing.allocator.counted_in_shares(capacity);

    for (role, usage) in &usage {
        let config = view.roles.get(role);
        let label = ("role", role.as_str());
        let held = usage.allocated.clone().plus(&usage.offered);
        if subscribed.contains(role) {
            let filters = view.refusals.get(role).copied().unwrap_or(0);
            let filters = u32::try_from(filters).map_or(f64::INFINITY, f64::from);
            gauge(format!("offer_filters/roles/{role}/active"), filters, "offer_filters_active", &[label]);
            let share = held.share_of(&capacity) / config.and_then(|config| config.weight).unwrap_or(1.0);
            gauge(format!("roles/{role}/shares/dominant"), share, "dominant_share", &[label]);
        }

        let Some(quota) = config.and_then(|config| config.quota.as_ref()) else { continue };
        let consumed = usage.consumed();
        for name in quota.guarantees.keys().chain(quota.limits.keys()).collect::<BTreeSet<_>>() {
            let values = [
                ("guarantee", quota.guarantees.get(name).copied()),
                ("limit", quota.limits.get(name).copied()),
                ("consumed", Some(consumed.get(name).as_f64())),
                ("offered_or_allocated", Some(held.get(name).as_f64())),
            ];
            for (kind, value) in values.into_iter().filter_map(|(kind, value)| Some((kind, value?))) {
                let key = format!("quota/roles/{role}/resources/{name}/{kind}");
                gauge(key, value, &format!("quota_{kind}"), &[label, ("resource", name.as_str())]);
            }
        }
    }
}
