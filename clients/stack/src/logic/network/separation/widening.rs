//! Keeps services connected while they move to other networks together.
//!
//! An instance has its networks for life, so a new instance in a new network wouldn't reach the old instances of its
//! peers. Such peers are first restarted as they are, but in their old and new networks. That is left out where
//! the order of the update makes it needless, as for a database that its clients depend on.

use std::collections::BTreeMap;

use api::definition::Scalars;
use compose::stack::{Kind, Object};
use model::stack_networks::{NETWORKS_LABEL, StackNetworks};

use super::networks_of;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::snapshot::{Key, Snapshot};

/// An app that joins its new networks before it leaves the old ones.
#[derive(Debug)]
pub struct Widening {
    pub id: String,
    /// Its deployed labels, with both sets of networks.
    pub labels: Scalars,
}

impl Widening {
    /// Its line in the plan.
    pub fn describe(&self) -> String {
        format!("~ app {}: first restarts in its old and new networks, to stay reachable", self.id)
    }
}

/// The networks of both, internal if `wanted` is. Only `wanted` if they are too many.
pub(super) fn join(wanted: &StackNetworks, old: &StackNetworks) -> StackNetworks {
    StackNetworks::new(wanted.names().chain(old.names()), wanted.is_internal())
        .unwrap_or_else(|_| wanted.clone())
}

/// A workload whose definition is replaced, with its networks before and after.
struct Move<'a> {
    key: &'a Key,
    object: &'a Object,
    old: &'a StackNetworks,
    new: StackNetworks,
}

/// Whether the old instances of an app are gone before a peer gets its new definition.
fn is_replaced_before(plan: &Plan, app: &Object, peer: &Object) -> bool {
    // A dependent is held back until all instances are new.
    peer.definition.app().is_some_and(|peer| peer.dependencies.items().contains(&app.id))
        || plan.stack.prerequisites(&peer.id).contains(app.id.as_str())
}

/// The apps whose old instances would be cut off from a peer that they have both before and after the plan.
pub(super) fn plan(
    plan: &Plan,
    deployed: &BTreeMap<Key, Option<StackNetworks>>,
    snapshot: &Snapshot,
) -> Vec<Widening> {
    let mut moves = Vec::new();
    for (object, _) in plan.steps().filter(|(_, action)| action.is_change()) {
        if let Some((key, Some(old))) = deployed.get_key_value(&Key::of(object))
            && let Some(new) = networks_of(&object.definition)
        {
            moves.push(Move { key, object, old, new });
        }
    }

    let mut widenings = Vec::new();
    for app in moves.iter().filter(|app| app.key.kind == Kind::App) {
        let running = &snapshot.objects[app.key];
        let is_cut_off = moves.iter().any(|peer| {
            peer.key != app.key
                && peer.old.shares_network_with(app.old)
                && peer.new.shares_network_with(&app.new)
                && !peer.new.shares_network_with(app.old)
                && !is_replaced_before(plan, app.object, peer.object)
        });
        if is_cut_off && !running.is_stopped() {
            let mut definition = running.definition.clone();
            definition.set_label(NETWORKS_LABEL, &join(&app.new, app.old).to_string());
            widenings.push(Widening { id: app.key.id.clone(), labels: definition.labels_mut().clone() });
        }
    }
    widenings
}
