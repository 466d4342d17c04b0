//! Agents that were removed while they had volumes in use.
//!
//! Tasks outlive their agent and its link, so a removal doesn't prove that they have stopped. Until their host says so,
//! an admin confirms that it is off, or an agent registers at its address, all hosts drop its traffic. Only clusters of
//! `tepui server` do this: elsewhere MARK_AGENT_GONE is that confirmation, as in Mesos.

use core::net::{IpAddr, SocketAddr};
use std::collections::BTreeSet;

use model::AgentId;
use model::problems::{Problem, ProblemKind, Subject};
use model::volumes::transfers::VolumeRef;
use model::volumes::{HostFence, RemovedWriter};
use wire::link;

use super::entries::{BackupEntry, put, remove};
use super::{VolumeTable, demands_on, persistent_volumes, write};
use crate::logic::state::State;

/// Maximum number of volumes that a record names.
const MAX_VOLUMES: usize = 5;

impl VolumeTable {
    pub fn removed_writers(&self) -> impl Iterator<Item = &RemovedWriter> {
        self.entries_of("writer").filter_map(|entry| match entry {
            BackupEntry::RemovedWriter(writer) => Some(writer),
            _ => None,
        })
    }

    /// The fence that agents apply: the IPv4 addresses of all removed writers, and the ports that stay open to them.
    pub fn fence(&self, open_ports: &BTreeSet<u16>) -> HostFence {
        let hosts = self.removed_writers().filter_map(|writer| match writer.address? {
            IpAddr::V4(address) => Some(address),
            IpAddr::V6(_) => None,
        });
        HostFence { hosts: hosts.collect(), open_ports: open_ports.clone() }
    }
}

/// The IP address of a registered or unreachable agent, or else one from its certificate.
fn address_of(state: &State, agent: &AgentId) -> Option<IpAddr> {
    let registered = state.agents.get(agent).map(|row| &row.facts.address);
    let socket = registered.or_else(|| state.agents.unreachable().get(agent).map(|lost| &lost.address));
    // A leader that has never seen the agent has only the names in its certificate.
    let mut names = state.agents.owners().get(agent).into_iter().flat_map(|owner| &owner.names);
    socket
        .and_then(|text| Some(text.parse::<SocketAddr>().ok()?.ip()))
        .or_else(|| names.find_map(|name| name.parse().ok()))
}

/// The volumes that an agent's tasks use. Without its registration, any that workloads have used count.
fn volumes_in_use(state: &State, agent: &AgentId) -> BTreeSet<VolumeRef> {
    let table = &state.volumes;
    let is_registered = state.agents.contains(agent);
    let demands = demands_on(state, agent);
    let paths = state.volume_work.paths_on(agent).into_iter().flatten();
    let used_copies = paths.flat_map(|path| table.map.copies(path)).filter(|copy| {
        let is_mounted =
            copy.containers > 0 || demands.iter().any(|demand| demand.mounts.contains_key(&copy.path));
        copy.agent_id == agent.as_str() && (is_mounted || (!is_registered && !copy.workloads.is_empty()))
    });
    let mut volumes: BTreeSet<VolumeRef> =
        used_copies.map(|copy| VolumeRef { role: copy.role().to_owned(), name: copy.path.clone() }).collect();

    let unreachable = state.tasks.unreachable_keys_on(agent);
    let unreachable = unreachable.iter().filter_map(|key| state.tasks.unreachable().get(key));
    for task in state.tasks.on(agent).filter(|task| !task.latest_state.is_terminal()).chain(unreachable) {
        volumes.extend(persistent_volumes(state, task));
    }

    let backed_up = table.statuses().filter(|status| !is_registered && status.copy == agent.as_str());
    volumes.extend(
        backed_up
            .filter(|status| !status.history.was_idle && !status.history.is_replaced)
            .map(|status| status.volume.clone()),
    );
    volumes
}

/// Records an agent that is about to be marked gone. The write precedes that of the removal.
pub(in crate::logic) fn before_removal(state: &mut State, agent: &AgentId) {
    if state.settings.server_ports.is_none() {
        return;
    }
    let address = address_of(state, agent);
    // No record is needed if another agent has registered at the same address.
    let is_successor =
        |other: &AgentId| other != agent && address.is_some() && address_of(state, other) == address;
    let volumes: Vec<VolumeRef> = volumes_in_use(state, agent).into_iter().take(MAX_VOLUMES).collect();
    if !volumes.is_empty() && !state.agents.keys().any(is_successor) {
        let host = state.agents.display_name(agent);
        put(
            state,
            BackupEntry::RemovedWriter(RemovedWriter { agent_id: agent.to_string(), host, address, volumes }),
        );
        write(state, None);
    }
}

/// Lifts the fence of a host whose agent has registered, and sends that agent the current fence. That is safe because
/// an agent kills unknown containers before it registers.
pub(super) fn on_registered(state: &mut State, agent: &AgentId) {
    let Some(open_ports) = state.settings.server_ports.clone() else { return };
    if state.volumes.removed_writers().next().is_some() {
        let address = address_of(state, agent);
        remove(state, |entry| {
            let BackupEntry::RemovedWriter(writer) = entry else { return false };
            writer.agent_id == agent.as_str() || (address.is_some() && writer.address == address)
        });
    }
    send(state, agent, &state.volumes.fence(&open_ports));
}

/// Drops the record of a host whose tasks have stopped.
pub(super) fn on_stopped(state: &mut State, name: &str) {
    remove(state, |entry| matches!(entry, BackupEntry::RemovedWriter(writer) if writer.is_named(name)));
}

/// Lets the traffic of a server pass again, which runs without its former agent. It stays a problem.
pub(super) fn on_server_alive(state: &mut State, address: IpAddr) {
    let writers = state.volumes.removed_writers().filter(|writer| writer.address == Some(address));
    for writer in Vec::from_iter(writers.cloned()) {
        put(state, BackupEntry::RemovedWriter(RemovedWriter { address: None, ..writer }));
    }
}

/// Sends all agents a fence that has changed.
pub(super) fn publish(state: &mut State) {
    let Some(fence) = state.settings.server_ports.as_ref().map(|ports| state.volumes.fence(ports)) else {
        return;
    };
    if fence.hosts != state.volume_work.fenced {
        for agent in Vec::from_iter(state.agents.keys().cloned()) {
            send(state, &agent, &fence);
        }
        state.volume_work.fenced = fence.hosts;
    }
}

fn send(state: &mut State, agent: &AgentId, fence: &HostFence) {
    let fence = link::HostFence {
        hosts: fence.hosts.iter().map(|host| host.to_bits()).collect(),
        open_ports: fence.open_ports.iter().copied().map(u32::from).collect(),
    };
    state.send_to_agent(agent, link::Isolation { fence: Some(fence), ..link::Isolation::default() });
}

pub(super) fn problems(state: &State) -> Vec<Problem> {
    let problem = |RemovedWriter { agent_id, host, volumes, .. }: &RemovedWriter| {
        let names: Vec<String> = volumes.iter().map(VolumeRef::to_string).collect();
        let cause = format!("it was removed, but its tasks may still write to {}", names.join(", "));
        let remedy = format!(
            "let it reach the servers, so that it stops them, or power it off and run `tepui agents remove {agent_id} \
             --powered_off`"
        );
        Problem::critical(ProblemKind::RemovedHostMayWrite, Subject::new("host", host), cause, remedy)
    };
    state.volumes.removed_writers().map(problem).collect()
}
