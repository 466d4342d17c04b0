//! Registry handling of a leader: loads the contents after the election, continues after finished writes, and prunes
//! old entries.

use std::ops::Bound;
use std::time::Duration;

use model::{AgentId, Timestamp};

use super::effect::Effect;
use super::event::{LinkId, WriteId};
use super::pending_writes::PendingWrite;
use super::registry::{RegistryOperation, RegistryState};
use super::state::State;
use super::timers::{MAX_TIMERS_PER_STEP, Timer};
use super::{
    agent_removal, agents, maintenance, networks, reregistration, unreachable_queue, virtual_addresses,
};

/// Loads the contents of the registry after the election.
pub(super) fn on_elected(state: &mut State, contents: RegistryState) {
    tracing::info!(
        admitted = contents.admitted.len(),
        unreachable = contents.unreachable.len(),
        gone = contents.gone.len(),
        "elected"
    );
    state.is_elected = true;
    state.elected = state.now;
    state.recovered = contents.admitted.into_iter().collect();
    state.unreachable = contents.unreachable.into_iter().collect();
    state.gone = contents.gone;
    state.owners = contents.owners;
    state.policy.grants = contents.grants;
    super::roles::on_elected(state, contents.roles);
    state.secrets.table = contents.secrets.into();
    if let Some(problem) = state.secrets.first_problem() {
        tracing::error!("{problem}");
    }
    state.networks = contents.networks.into();
    state.virtual_addresses = contents.virtual_addresses.into();
    super::claims::on_elected(state, contents.claims);
    maintenance::on_elected(state, contents.maintenance);
    state.recovered_at_first = state.recovered.len();
    let timers = &mut state.timers;
    timers.set(state.now + state.settings.registry_gc_interval, Timer::Prune);
    if !state.recovered.is_empty() {
        timers.set(state.now + state.settings.agent_reregister_timeout, Timer::RecoveryOver);
    }
}

/// Marks agents unreachable that are in the registry but did not come back. Mesos: when their share exceeds
/// `--recovery_agent_removal_limit`, the cause is probably not those agents, and the master exits.
pub(super) fn on_recovery_timeout(state: &mut State) {
    let (lost, all) = (state.recovered.len(), state.recovered_at_first);
    let limit = state.settings.recovery_agent_removal_limit;
    if share(lost, all) > limit {
        let percent = limit * 100.0;
        let why = format!(
            "{lost} of {all} agents did not come back, more than the {percent}% of --recovery_agent_removal_limit"
        );
        state.stepped_down = true;
        return state.effects.push(Effect::StepDown { why });
    }
    mark_missing(state, None);
}

/// Marks the next agents that did not come back as unreachable, ordered by id. A timer continues with the rest.
pub(super) fn mark_missing(state: &mut State, after: Option<AgentId>) {
    let beyond = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
    let some: Vec<AgentId> =
        state.recovered.range(beyond).take(MAX_TIMERS_PER_STEP).map(|(agent, _)| agent.clone()).collect();
    for agent in &some {
        unreachable_queue::schedule(state, agent);
    }
    if let Some(last) = some.last().filter(|_| some.len() == MAX_TIMERS_PER_STEP) {
        let next = state.now + Duration::from_micros(1);
        state.timers.set(next, Timer::Missing(last.clone()));
    }
}

#[allow(clippy::cast_precision_loss)]
fn share(part: usize, all: usize) -> f64 {
    if all == 0 { 0.0 } else { part as f64 / all as f64 }
}

/// Handles the result of a registry write.
pub(super) fn on_written(state: &mut State, write_id: WriteId, done: bool) {
    let Some(pending) = state.pending_writes.remove(&write_id) else { return };
    if !done {
        // Mesos: a failed write ends the leading master.
        state.stepped_down = true;
        let why = format!("the registry could not write {}", pending.description());
        state.effects.push(Effect::StepDown { why });
        return;
    }
    if let Some(agent) = pending.agent() {
        state.transitions.remove(agent);
        state.changed_agents.insert(agent.clone());
    }
    if let Some(link) = pending.link() {
        state.registering_links.remove(&link);
    }
    let changed = pending.agent().cloned();
    match pending {
        PendingWrite::Register { agent, link, registration } => {
            agents::record_owner(state, &agent, &registration.proof);
            agents::finish_registration(state, agent, link, *registration);
        }
        PendingWrite::Reregister { agent, link, report } => {
            agents::record_owner(state, &agent, &report.registration.proof);
            reregistration::readmit(state, &agent, link, *report);
        }
        PendingWrite::Remove { agent, cause, then } => {
            agent_removal::finish_removal(state, &agent, cause, then.map(|then| *then));
        }
        PendingWrite::Unreachable { agent, lost } => {
            agent_removal::finish_unreachable(state, &agent, lost);
        }
        PendingWrite::Gone { agent, at, call } => agent_removal::finish_gone(state, &agent, (at, call)),
        PendingWrite::Prune { unreachable, gone } => {
            unreachable.iter().for_each(|agent| drop(state.unreachable.remove(agent)));
            unreachable.iter().for_each(|agent| maintenance::on_agent_pruned(state, agent));
            // Mesos: tasks of forgotten agents become unknown.
            let of_agent = &state.unreachable_of_agent;
            let tasks = unreachable.iter().filter_map(|agent| of_agent.get(agent)).flatten();
            for task in tasks.cloned().collect::<Vec<_>>() {
                state.drop_unreachable_task(&task);
            }
            state.owners.retain(|agent, _| !unreachable.contains(agent));
            state.gone.retain(|agent, _| !gone.contains(agent));
            networks::on_agents_removed(state, &unreachable);
        }
        PendingWrite::Grants { grants, call } => super::grants::on_written(state, grants, call),
        PendingWrite::Maintenance { change, call } => maintenance::on_written(state, change, call),
        PendingWrite::Roles(write) => super::roles::on_written(state, write),
        PendingWrite::Secret { change, call } => super::secrets::on_written(state, &change, call),
        PendingWrite::Claims(answer) => super::claims::on_written(state, answer),
        PendingWrite::Networks(round) => networks::on_written(state, *round),
        PendingWrite::VirtualAddresses(changes) => virtual_addresses::on_written(state, &changes),
    }
    if let Some(agent) = changed.filter(|agent| state.leaving.remove(agent)) {
        agent_removal::resume_unregistration(state, &agent);
    }
}

/// Removes old entries from the registry.
pub(super) fn prune(state: &mut State) {
    let settings = state.settings.clone();
    let limits = (settings.registry_max_agent_age, settings.registry_max_agent_count);
    state.timers.set(state.now + settings.registry_gc_interval, Timer::Prune);
    let in_transition = |agent: &AgentId| state.transitions.contains_key(agent);
    let lost = state.unreachable.iter().map(|(agent, lost)| (lost.since, agent));
    let unreachable: Vec<AgentId> =
        outdated(lost, state.now, limits).into_iter().filter(|agent| !in_transition(agent)).collect();
    let gone = outdated(state.gone.iter().map(|(agent, at)| (*at, agent)), state.now, limits);
    if unreachable.is_empty() && gone.is_empty() {
        return;
    }
    let write_id = state.next_write_id();
    let change = RegistryOperation::Prune { unreachable: unreachable.clone(), gone: gone.clone() };
    state.pending_writes.insert(write_id, PendingWrite::Prune { unreachable, gone });
    state.effects.push(Effect::Persist { write_id, change });
}

/// Selects the entries that exceed the maximum age or number, oldest first.
pub(super) fn outdated<'a, T: Ord + Clone + 'a>(
    entries: impl Iterator<Item = (Timestamp, &'a T)>,
    now: Timestamp,
    (age, count): (Duration, usize),
) -> Vec<T> {
    let mut by_age: Vec<(Timestamp, &T)> = entries.collect();
    by_age.sort_unstable();
    let beyond = by_age.len().saturating_sub(count);
    let too_old = by_age.partition_point(|(since, _)| now.since(*since) > age);
    by_age[..beyond.max(too_old)].iter().map(|(_, entry)| (*entry).clone()).collect()
}

impl PendingWrite {
    /// The agent that this write changes.
    pub(super) fn agent(&self) -> Option<&AgentId> {
        match self {
            PendingWrite::Register { agent, .. }
            | PendingWrite::Reregister { agent, .. }
            | PendingWrite::Remove { agent, .. }
            | PendingWrite::Unreachable { agent, .. }
            | PendingWrite::Gone { agent, .. } => Some(agent),
            PendingWrite::Prune { .. }
            | PendingWrite::Grants { .. }
            | PendingWrite::Maintenance { .. }
            | PendingWrite::Roles(_)
            | PendingWrite::Secret { .. }
            | PendingWrite::Claims(_)
            | PendingWrite::Networks(_)
            | PendingWrite::VirtualAddresses(_) => None,
        }
    }

    /// The link of the agent that waits for this write.
    fn link(&self) -> Option<LinkId> {
        match self {
            PendingWrite::Register { link, .. } | PendingWrite::Reregister { link, .. } => *link,
            PendingWrite::Remove { then, .. } => then.as_ref().map(|then| then.0),
            PendingWrite::Unreachable { .. }
            | PendingWrite::Gone { .. }
            | PendingWrite::Roles(_)
            | PendingWrite::Prune { .. }
            | PendingWrite::Grants { .. }
            | PendingWrite::Maintenance { .. }
            | PendingWrite::Secret { .. }
            | PendingWrite::Claims(_)
            | PendingWrite::Networks(_)
            | PendingWrite::VirtualAddresses(_) => None,
        }
    }

    fn description(&self) -> String {
        match self {
            PendingWrite::Register { agent, .. } => format!("the new agent {agent}"),
            PendingWrite::Reregister { agent, .. } => format!("the returning agent {agent}"),
            PendingWrite::Remove { agent, .. } => format!("the removal of agent {agent}"),
            PendingWrite::Unreachable { agent, .. } => format!("that agent {agent} is unreachable"),
            PendingWrite::Gone { agent, .. } => format!("that agent {agent} is gone"),
            PendingWrite::Roles(_) => "a change of quota or weights".to_owned(),
            PendingWrite::Prune { .. } => "the removal of old entries".to_owned(),
            PendingWrite::Grants { .. } => "a change of permissions".to_owned(),
            PendingWrite::Maintenance { .. } => "a change of maintenance".to_owned(),
            PendingWrite::Secret { change, .. } => format!("a change of the secret {}", change.path),
            PendingWrite::Claims(_) => "a change of claims".to_owned(),
            PendingWrite::Networks(_) => "a change of named networks".to_owned(),
            PendingWrite::VirtualAddresses(_) => "a change of virtual addresses".to_owned(),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::logic::{Event, StreamId, fixture};

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn agents_that_dont_come_back_are_marked_a_few_at_a_time_each_once() {
        let mut state = State::new(fixture::settings(), 1, Timestamp::ZERO);
        let agents: Vec<AgentId> =
            (0..3 * MAX_TIMERS_PER_STEP + 7).map(|n| AgentId::new(format!("a{n:03}"))).collect();
        let admitted = agents.iter().map(|agent| (agent.clone(), Default::default())).collect();
        let (mut out, mut marked) = (Vec::new(), Vec::new());
        let contents = RegistryState { admitted, ..RegistryState::default() };
        state.step(Timestamp::ZERO, Event::Elected(Box::new(contents)), &mut out);
        let mut now = Timestamp::ZERO;
        while let Some(due) = state.next_wakeup().filter(|due| *due <= Timestamp::ZERO + 2 * SECOND) {
            now = now.max(due);
            state.step(now, Event::Tick, &mut out);
            assert!(out.len() <= MAX_TIMERS_PER_STEP, "{} in one step", out.len());
            for effect in out.drain(..) {
                match effect {
                    Effect::Persist { change: RegistryOperation::MarkUnreachable(agent, _), write_id } => {
                        marked.push(agent);
                        // Finished writes remove agents from the list while other agents are still queued.
                        state.step(now, Event::Persisted { write_id, done: true }, &mut Vec::new());
                    }
                    other => panic!("{other:?}"),
                }
            }
        }
        assert_eq!(marked, agents);
        assert!(state.recovered.is_empty() && state.unreachable.len() == agents.len());
    }

    #[test]
    fn many_due_timers_fire_in_several_steps() {
        let mut state = State::new(fixture::settings(), 1, Timestamp::ZERO);
        let mut out = Vec::new();
        state.step(Timestamp::ZERO, Event::Elected(Box::default()), &mut out);
        let now = Timestamp::ZERO + SECOND;
        for n in 0..2 * MAX_TIMERS_PER_STEP as u64 + 1 {
            state.timers.set(now, Timer::Heartbeat(StreamId(n)));
        }
        let mut steps = 0;
        while state.next_wakeup().is_some_and(|due| due <= now) {
            state.step(now, Event::Tick, &mut out);
            steps += 1;
        }
        assert_eq!(steps, 3);
    }

    #[test]
    fn old_and_surplus_entries_go() {
        const DAY: Duration = Duration::from_secs(24 * 3600);
        let now = Timestamp::from_micros(30 * 24 * 3_600_000_000);
        let entry = |n: usize, days: u32| (AgentId::new(format!("a{n:06}")), now - DAY * days);
        let old = |entries: Vec<(AgentId, Timestamp)>, limits| {
            outdated(entries.iter().map(|(agent, since)| (*since, agent)), now, limits)
        };
        let few = vec![entry(1, 15), entry(2, 14), entry(3, 1)];
        assert_eq!(old(few, (14 * DAY, 100)), [AgentId::from("a000001")]);
        let many = (0..102).map(|n| entry(n, u32::from(n != 7) + 1)).collect();
        assert_eq!(old(many, (14 * DAY, 100)), [AgentId::from("a000000"), AgentId::from("a000001")]);
    }
}
