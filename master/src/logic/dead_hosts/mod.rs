//! Decides that an agent's host is *dead*, long before the agent is unreachable. Marathon then starts stand-ins.
//!
//! Nothing can tell a dead host from a paused one, so a verdict changes nothing that lasts, and is never stored. But the kernel of
//! a live host completes a handshake even while the agent is stopped or its disk hangs. So an agent whose heartbeat is overdue is
//! probed once a second, and three unanswered handshakes in a row are the verdict.
//!
//! For example, a host loses power at second 0, right after a heartbeat. The next is overdue at 3.5, and the host is dead at 6.5.

use core::net::{IpAddr, SocketAddr};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::problems::{Problem, ProblemKind, Subject};
use model::{AgentId, Instant};

use super::effect::Effect;
use super::ids::LinkId;
use super::missing_agents::is_widespread;
use super::state::State;
use super::timers::Timer;

/// The interval between two probes of a host, and the timeout of each.
pub const PROBE_INTERVAL: Duration = Duration::from_secs(1);
const REQUIRED_SILENCES: u32 = 3;
/// A host whose verdict is revoked twice within the first time gets none for the second.
const FLAP_WINDOW: Duration = Duration::from_secs(600);
const FLAP_PAUSE: Duration = Duration::from_secs(3600);
/// Bounds the master's sockets: with more overdue agents, none is probed.
const MAX_SUSPECTS: usize = 1000;
/// Most probes at a time that only find out whether a host can be reached at all.
const MAX_FIRST_PROBES: usize = 64;

/// A handshake with an agent's port.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct HostProbe {
    pub agent: AgentId,
    pub address: SocketAddr,
    /// The suspicion that it belongs to; none if the agent isn't overdue.
    suspicion: Option<u64>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ProbeResult {
    Accepted,
    Refused,
    /// Reported only after the whole [`PROBE_INTERVAL`].
    Unanswered,
}

#[derive(Debug, Default)]
pub(super) struct DeadHosts {
    pub(super) dead: BTreeSet<AgentId>,
    /// Whether schedulers have yet to learn of a change of `dead`.
    pub(super) is_unpublished: bool,
    suspects: BTreeMap<AgentId, Suspect>,
    last_suspicion: u64,
    /// The agents whose ports this leader has reached. Behind NAT or a firewall, silence means nothing.
    reached: BTreeSet<AgentId>,
    first_probes: usize,
    flaps: BTreeMap<AgentId, Flaps>,
}

/// An agent whose heartbeat is overdue, or a server's agent that isn't back after an election.
#[derive(Debug)]
struct Suspect {
    number: u64,
    address: SocketAddr,
    silences: u32,
    /// Fewer after an election, which the silence has caused.
    required_silences: u32,
    /// Whether it has refused a handshake while dead, so that it has really been down.
    has_rebooted: bool,
}

#[derive(Debug)]
struct Flaps {
    last_revoked: Instant,
    paused_until: Instant,
}

fn address_of(state: &State, agent: &AgentId) -> Option<SocketAddr> {
    state.agents.get(agent)?.facts.address.parse().ok()
}

fn is_server(state: &State, address: IpAddr) -> bool {
    matches!(address, IpAddr::V4(address) if state.networks.isolation.has_server(address))
}

/// Tries to reach an agent's port, at each ping until that has worked once.
pub(super) fn on_ping(state: &mut State, agent: &AgentId) {
    let hosts = &state.dead_hosts;
    if state.settings.stand_ins
        && !hosts.reached.contains(agent)
        && hosts.first_probes < MAX_FIRST_PROBES
        && let Some(address) = address_of(state, agent)
    {
        state.dead_hosts.first_probes += 1;
        state.effects.push(Effect::ProbeHost(HostProbe { agent: agent.clone(), address, suspicion: None }));
    }
}

pub(super) fn on_overdue(state: &mut State, link: LinkId, is_overdue: bool) {
    let Some(agent) = state.agents.on_link(link).cloned() else { return };
    if !is_overdue {
        revoke(state, &agent);
        clear(state, &agent);
    } else if let Some(address) = address_of(state, &agent) {
        suspect(state, &agent, address, REQUIRED_SILENCES);
    }
}

/// Probes the servers whose agents aren't back after an election. The registry has their addresses as names of their owners.
pub(super) fn on_servers(state: &mut State) {
    if !state.settings.stand_ins {
        return;
    }

    let mut missing = Vec::new();
    for (agent, info) in state.agents.recovered().iter() {
        let names = state.agents.owners().get(agent).into_iter().flat_map(|owner| &owner.names);
        let server = names.filter_map(|name| name.parse().ok()).find(|ip| is_server(state, *ip));
        if let Some((ip, port)) = server.zip(u16::try_from(info.port()).ok()) {
            missing.push((agent.clone(), SocketAddr::new(ip, port)));
        }
    }

    for (agent, address) in missing {
        suspect(state, &agent, address, 1);
    }
}

fn suspect(state: &mut State, agent: &AgentId, address: SocketAddr, required_silences: u32) {
    let hosts = &mut state.dead_hosts;
    if !state.settings.stand_ins || hosts.suspects.contains_key(agent) {
        return;
    }

    hosts.last_suspicion += 1;
    let number = hosts.last_suspicion;
    let suspect = Suspect { number, address, silences: 0, required_silences, has_rebooted: false };
    hosts.suspects.insert(agent.clone(), suspect);
    probe(state, agent, number);
}

/// Starts the next probe of a suspicion that still holds.
pub(super) fn probe(state: &mut State, agent: &AgentId, number: u64) {
    let hosts = &state.dead_hosts;
    let Some(suspect) = hosts.suspects.get(agent).filter(|suspect| suspect.number == number) else { return };

    if hosts.suspects.len() > MAX_SUSPECTS {
        state.timers.set(state.now + PROBE_INTERVAL, Timer::HostProbe(agent.clone(), number));
    } else {
        let probe = HostProbe { agent: agent.clone(), address: suspect.address, suspicion: Some(number) };
        state.effects.push(Effect::ProbeHost(probe));
    }
}

pub(super) fn on_probed(state: &mut State, probe: &HostProbe, result: ProbeResult) {
    let agent = &probe.agent;
    let hosts = &mut state.dead_hosts;
    if result != ProbeResult::Unanswered && state.agents.is_member(agent) {
        hosts.reached.insert(agent.clone());
    }
    let Some(number) = probe.suspicion else {
        hosts.first_probes = hosts.first_probes.saturating_sub(1);
        return;
    };
    let Some(suspect) = hosts.suspects.get_mut(agent).filter(|suspect| suspect.number == number) else {
        return;
    };

    if result == ProbeResult::Unanswered {
        judge(state, agent);
        return self::probe(state, agent, number);
    }

    suspect.silences = 0;
    suspect.required_silences = REQUIRED_SILENCES;
    // A dead host that refuses has booted, and its containers stay down until its agent is back.
    if result == ProbeResult::Refused {
        suspect.has_rebooted |= hosts.dead.contains(agent);
    } else {
        revoke(state, agent);
    }
    state.timers.set(state.now + PROBE_INTERVAL, Timer::HostProbe(agent.clone(), number));
    if state.agents.get(agent).is_some_and(|row| row.link.is_none()) {
        on_link_lost(state, agent);
    }
}

/// Counts an unanswered handshake.
fn judge(state: &mut State, agent: &AgentId) {
    let missing = state.agents.recovered();
    let overdue = state.dead_hosts.suspects.keys().filter(|agent| !missing.contains(*agent)).count();
    let is_shared_fault = is_widespread(overdue + missing.len(), state.agents.len() + missing.len());

    let Some(suspect) = state.dead_hosts.suspects.get_mut(agent) else { return };
    suspect.silences = if is_shared_fault { 0 } else { suspect.silences + 1 };
    if suspect.silences < suspect.required_silences {
        return;
    }

    let ip = suspect.address.ip();
    let hosts = &state.dead_hosts;
    let is_flapping = hosts.flaps.get(agent).is_some_and(|flaps| state.now < flaps.paused_until);
    if !is_flapping && (hosts.reached.contains(agent) || is_server(state, ip)) {
        set_dead(state, agent, true);
    }
}

/// Withdraws a verdict because the host has answered. Unless it has rebooted, the verdict was wrong.
fn revoke(state: &mut State, agent: &AgentId) {
    let now = state.now;
    let hosts = &mut state.dead_hosts;
    if hosts.dead.contains(agent) && hosts.suspects.get(agent).is_some_and(|suspect| !suspect.has_rebooted) {
        let is_repeated = hosts.flaps.get(agent).is_some_and(|flaps| now < flaps.last_revoked + FLAP_WINDOW);
        let paused_until = if is_repeated { now + FLAP_PAUSE } else { now.instant };
        hosts.flaps.insert(agent.clone(), Flaps { last_revoked: now.instant, paused_until });
    }
    set_dead(state, agent, false);
}

/// An agent that closes its link lives. The link of a dead host only times out.
pub(super) fn on_link_lost(state: &mut State, agent: &AgentId) {
    if !state.dead_hosts.dead.contains(agent) {
        clear(state, agent);
    }
}

/// Ends the suspicion of an agent that is back.
pub(super) fn clear(state: &mut State, agent: &AgentId) {
    state.dead_hosts.suspects.remove(agent);
    set_dead(state, agent, false);
}

/// Forgets an agent that is unreachable or removed.
pub(super) fn forget(state: &mut State, agent: &AgentId) {
    clear(state, agent);
    state.dead_hosts.reached.remove(agent);
    state.dead_hosts.flaps.remove(agent);
}

fn set_dead(state: &mut State, agent: &AgentId, is_dead: bool) {
    let dead = &mut state.dead_hosts.dead;
    let has_changed = if is_dead { dead.insert(agent.clone()) } else { dead.remove(agent) };
    if !has_changed {
        return;
    }

    if is_dead {
        tracing::warn!(agent_id = %agent, "the agent's host answers no handshake, and counts as dead");
    } else {
        tracing::info!(agent_id = %agent, "the agent's host no longer counts as dead");
    }
    state.dead_hosts.is_unpublished = true;
    state.agents.update(agent, |row| row.is_host_dead = is_dead);
    state.touch_endpoints_on(agent);
}

/// The hosts that get no verdict for now.
pub(super) fn problems(state: &State) -> Vec<Problem> {
    let flapping = state.dead_hosts.flaps.iter().filter(|(_, flaps)| state.now < flaps.paused_until);
    let problems = flapping.filter_map(|(agent, _)| {
        let subject = Subject::new("agent", &state.agents.get(agent)?.facts.info.hostname);
        let cause =
            "its host has twice been silent for some seconds, so for an hour its apps get no stand-ins";
        let remedy = "check its network, and whether its virtual machine is being paused";
        Some(Problem::warning(ProblemKind::HostUnstable, subject, cause, remedy).on_agent(agent))
    });
    problems.collect()
}

#[cfg(test)]
mod tests;
