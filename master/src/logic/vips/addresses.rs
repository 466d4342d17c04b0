//! Decides which address a name has, and which framework owns a fixed one. A decision takes effect when the registry
//! has stored it.

use core::net::{IpAddr, Ipv4Addr};
use core::ops::RangeInclusive;
use std::collections::BTreeSet;
use std::sync::Arc;

use model::networks::Subnet;
use model::virtual_addresses::VirtualName;
use model::{FrameworkId, Instant};

use super::table::{Instance, StoredVip, VipChange, VipOwner, address_in, instances_of, ports_of};
use crate::logic::pending_writes::PendingWrite;
use crate::logic::recovery::{Retention, outdated};
use crate::logic::registry::RegistryOperation;
use crate::logic::state::State;

/// Maximum number of changes in one write to the registry.
const MAX_CHANGES: usize = 500;
/// Maximum number of unused addresses that names keep. The oldest are free first. Some frameworks use a new name for
/// each task.
const MAX_UNUSED: usize = 1000;

/// Decisions that wait.
#[derive(Clone, Debug, Default)]
pub(super) struct Decisions {
    /// Names whose tasks have changed.
    names: BTreeSet<VirtualName>,
    /// Changes of addresses that no task used when they were looked through.
    unused: Vec<VipChange>,
    /// Whether a round is being written.
    is_writing: bool,
    /// Problems that were logged, by name and framework.
    logged: BTreeSet<(VirtualName, FrameworkId)>,
}

impl Decisions {
    pub(super) fn is_idle(&self) -> bool {
        self.names.is_empty() && self.unused.is_empty()
    }

    /// Queues a name for a new decision about its address.
    pub(super) fn reconsider(&mut self, name: &VirtualName) {
        if !self.names.contains(name) {
            self.names.insert(name.clone());
        }
    }

    /// Logs why a framework's tasks aren't behind an address, once.
    pub(super) fn log_problem(&mut self, name: &VirtualName, framework: &FrameworkId, why: &str) {
        if self.logged.insert((name.clone(), framework.clone())) {
            tracing::warn!(framework_id = %framework, "tasks of this framework are not backends of the VIP {name}: {why}");
        }
    }
}

/// Decides about everything that waits, unless a round is being written.
pub(super) fn run_round(state: &mut State) {
    if state.vips.decisions.is_writing {
        return;
    }

    let mut changes = Vec::new();
    // Computed by `decide` when the first new address is needed, and shared by the round.
    let mut free = None;
    while changes.len() < MAX_CHANGES
        && let Some(name) = state.vips.decisions.names.pop_first()
    {
        match decide(state, &name, &mut free) {
            Ok(Some(kept)) => changes.push(VipChange { name, kept: Some(kept) }),
            Ok(None) => {}
            Err((framework, why)) => {
                state.vips.decisions.log_problem(&name, &framework, &why);
            }
        }
    }

    while changes.len() < MAX_CHANGES
        && let Some(change) = state.vips.decisions.unused.pop()
    {
        if !is_used(state, &change.name) {
            changes.push(change);
        }
    }

    if changes.is_empty() {
        return;
    }
    state.vips.decisions.is_writing = true;
    let change = RegistryOperation::ChangeVips(changes.clone());
    state.persist(change, PendingWrite::Vips(changes));
}

/// Continues when the registry has stored a round.
pub(in crate::logic) fn on_written(state: &mut State, changes: &[VipChange]) {
    state.vips.decisions.is_writing = false;
    let table = Arc::make_mut(&mut state.vips.addresses);
    changes.iter().for_each(|change| change.apply(table));
    for VipChange { name, .. } in changes {
        // Tasks may have come or gone since the decision.
        state.vips.decisions.reconsider(name);
        for (port, _) in ports_of(&state.vips.ports, name) {
            state.vips.messages.add_change(port);
        }
    }
}

/// Decides the stored VIP of a name that tasks use; none if it is unchanged. An error names the framework that can't
/// have the address, and the reason.
fn decide(
    state: &State,
    name: &VirtualName,
    free: &mut Option<FreeAddresses>,
) -> Result<Option<StoredVip>, (FrameworkId, String)> {
    let (Some(range), Some((task, instance))) =
        (state.settings.virtual_addresses, instances_of(&state.vips.ports, name).next())
    else {
        return Ok(None);
    };

    let stored = address_in(&state.vips.addresses, Some(range), name);
    let kept = match (name, stored) {
        (VirtualName::Named(_), Some(stored)) => Ok(StoredVip { unused_since: None, ..stored.clone() }),
        (VirtualName::Named(_), None) => {
            let address = free.get_or_insert_with(|| FreeAddresses::of(state, range)).take_next(state);
            let kept = |address| StoredVip { address, owner: None, unused_since: None };
            address.map(kept).ok_or_else(|| {
                format!(
                    "all addresses in {range} are in use; start the master with a larger --virtual_addresses"
                )
            })
        }
        (VirtualName::Fixed(address), stored) => {
            decide_owner(state, name, *address, stored, &task.framework, instance)
        }
    };

    let kept = kept.map_err(|why| (task.framework.clone(), why))?;
    Ok(Some(kept).filter(|kept| state.vips.addresses.get(name) != Some(kept)))
}

/// Decides which framework owns a fixed address: the one before as long as it uses the address, then that of the first
/// task.
fn decide_owner(
    state: &State,
    name: &VirtualName,
    address: IpAddr,
    stored: Option<&StoredVip>,
    framework: &FrameworkId,
    instance: &Instance,
) -> Result<StoredVip, String> {
    if stored.is_none() {
        if let Some(agent) = state.agents.at_ip(address) {
            let hostname = state.agents.display_name(agent);
            return Err(format!("{address} is the address of agent {hostname}; choose another address"));
        }
        let mut others = state.vips.addresses.iter().filter(|(other, _)| *other != name);
        if let Some((other, _)) = others.find(|(_, vip)| vip.address == address) {
            return Err(format!("{address} belongs to {other}; choose another address"));
        }
    }

    let is_in_use = |owner: &&VipOwner| {
        let mut tasks = instances_of(&state.vips.ports, name);
        tasks.any(|(task, instance)| owner.admits(&task.framework, instance))
    };
    let owner = stored.and_then(|stored| stored.owner.as_ref()).filter(is_in_use).cloned();
    let first_owner = || VipOwner { framework: framework.clone(), role: instance.role().to_owned() };
    Ok(StoredVip { address, owner: Some(owner.unwrap_or_else(first_owner)), unused_since: None })
}

/// Addresses for names, in order.
struct FreeAddresses {
    taken: BTreeSet<IpAddr>,
    rest: RangeInclusive<u32>,
}

impl FreeAddresses {
    fn of(state: &State, range: Subnet) -> FreeAddresses {
        let fixed = state.vips.ports.keys().filter_map(|port| match port.name {
            VirtualName::Fixed(address) => Some(address),
            VirtualName::Named(_) => None,
        });
        let kept = state.vips.addresses.values().map(|kept| kept.address);
        let rest = range.first().to_bits()..=range.last().to_bits();
        FreeAddresses { taken: kept.chain(fixed).collect(), rest }
    }

    /// The next address of the range that no VIP and no agent has. It is not returned again.
    fn take_next(&mut self, state: &State) -> Option<IpAddr> {
        let FreeAddresses { taken, rest } = self;
        let mut addresses = rest.map(|bits| IpAddr::V4(Ipv4Addr::from_bits(bits)));
        addresses.find(|address| !taken.contains(address) && state.agents.at_ip(*address).is_none())
    }
}

fn is_used(state: &State, name: &VirtualName) -> bool {
    instances_of(&state.vips.ports, name).next().is_some()
}

/// Forgets ports that no task has used for a while, and addresses that nothing has used for as long as agents are kept.
/// Until then connections to these ports are refused, and names keep their address.
pub(in crate::logic) fn prune(state: &mut State) {
    // Tasks on agents that have not re-registered yet may still use these ports and addresses.
    if !state.agents.recovered().is_empty() {
        return;
    }

    let now = state.now;
    let settings = state.settings.clone();
    let is_old = |since: Instant| now.since(since) >= settings.registry_gc_interval;
    let ports = state.vips.ports.iter().filter(|(_, row)| row.unused_since.is_some_and(is_old));
    for port in ports.map(|(port, _)| port.clone()).collect::<Vec<_>>() {
        state.vips.ports.remove(&port);
        state.vips.messages.add_change(&port);
    }

    let unused = state.vips.addresses.iter().filter(|(name, _)| !is_used(state, name));
    // An address that is newly unused gets its time now. One that has a time is a candidate for expiry.
    let mut since = Vec::new();
    let mut changes = Vec::new();
    for (name, kept) in unused {
        match kept.unused_since {
            Some(time) => since.push((time, name)),
            None => {
                let kept = StoredVip { unused_since: Some(now.wall), ..kept.clone() };
                changes.push(VipChange { name: name.clone(), kept: Some(kept) });
            }
        }
    }

    let expired = outdated(
        since.into_iter(),
        |since| state.age_of(since),
        Retention { age: settings.registry_max_agent_age, count: MAX_UNUSED },
    );
    changes.extend(expired.into_iter().map(|name| VipChange { name, kept: None }));

    let decisions = &mut state.vips.decisions;
    decisions.unused = changes;
    decisions.logged.retain(|(name, _)| ports_of(&state.vips.ports, name).next().is_some());
}
