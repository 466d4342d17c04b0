//! Remembers the published ports that a stack has had without a substitute, also across `down`. No I/O.

use std::collections::BTreeSet;

use api::definition::Definition;
use api::published::{Published, of_mappings};
use compose::stack::Stack;
use model::stacks::StackSettings;

use crate::logic::planner::snapshot::Snapshot;

fn real_ports(definition: &Definition) -> impl Iterator<Item = u16> + use<> {
    let ports = of_mappings(definition.port_mappings()).into_iter();
    ports.filter(|port| port.port == port.requested).map(|port| port.port)
}

/// The real ports of the stack's apps in the cluster.
pub fn of_deployed(stack: &str, snapshot: &Snapshot) -> BTreeSet<u16> {
    snapshot.owned_by(stack).flat_map(|key| real_ports(&snapshot.objects[key].definition)).collect()
}

/// Gives the settings the real ports of a plan. The services that it leaves out keep theirs: the `skipped` ones, and with
/// `has_disabled` those of inactive profiles.
pub fn remember(
    settings: &mut StackSettings,
    stack: &Stack,
    snapshot: &Snapshot,
    skipped: &BTreeSet<usize>,
    has_disabled: bool,
) {
    let mut earlier = std::mem::take(&mut settings.ports);
    earlier.extend(of_deployed(&stack.name, snapshot));

    let mut applied = BTreeSet::new();
    for (index, object) in stack.objects.iter().enumerate() {
        let ports = of_mappings(object.definition.port_mappings());
        let requested = ports.into_iter().map(|Published { requested, .. }| requested);
        if skipped.contains(&index) {
            settings.ports.extend(requested.filter(|port| earlier.contains(port)));
        } else {
            applied.extend(requested);
            settings.ports.extend(real_ports(&object.definition));
        }
    }

    if has_disabled {
        settings.ports.extend(earlier.difference(&applied));
    }
}
