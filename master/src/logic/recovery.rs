//! Registry handling of a leader: loads the contents after the election, continues after finished writes, and prunes
//! old entries.

use std::time::Duration;

use model::{AgentId, Timestamp};

use super::effect::Effect;
use super::ids::WriteId;
use super::pending_writes::{AgentChange, AgentWrite, PendingWrite};
use super::registry::{RegistryOperation, RegistryState};
use super::state::{Phase, State};
use super::tables::Agents;
use super::timers::Timer;
use super::{agent_removal, agents, maintenance, missing_agents, networks, reregistration, vips};

/// Loads the contents of the registry after the election.
pub(super) fn on_elected(state: &mut State, contents: RegistryState) {
    tracing::info!(
        admitted = contents.admitted.len(),
        unreachable = contents.unreachable.len(),
        gone = contents.gone.len(),
        "elected"
    );
    state.phase = Phase::Leading;
    state.elected = state.now;

    state.agents = Agents::load(contents.admitted, contents.unreachable, contents.gone, contents.owners);
    state.policy.grants = contents.grants;
    super::roles::on_elected(state, contents.roles);
    state.secrets.table = contents.secrets.into();
    if let Some(problem) = state.secrets.first_problem() {
        tracing::error!("{problem}");
    }
    state.networks.table = contents.networks.into();
    state.vips.addresses = contents.virtual_addresses.into();
    super::volumes::on_elected(state, contents.volumes);
    super::replicas::on_elected(state, contents.replicas);
    super::stacks::on_elected(state, contents.stacks);
    super::releases::on_elected(state, contents.releases);
    super::claims::on_elected(state, contents.claims);
    maintenance::on_elected(state, contents.maintenance);

    state.timers.set(state.now + state.settings.registry_gc_interval, Timer::Prune);
    missing_agents::on_elected(state);
}

/// Handles the result of a registry write.
pub(super) fn on_written(state: &mut State, write_id: WriteId, done: bool) {
    let Some(pending) = state.writes.remove(write_id) else { return };
    if !done {
        // Mesos: the leading master exits after a failed write.
        state.phase = Phase::SteppedDown;
        let why = format!("the registry could not write {}", pending.description());
        state.effects.push(Effect::StepDown { why });
        return;
    }
    match pending {
        PendingWrite::Agent(write) => on_agent_written(state, write),
        PendingWrite::Prune { unreachable, gone } => on_pruned(state, &unreachable, &gone),
        PendingWrite::Grants { grants, call } => super::grants::on_written(state, grants, call),
        PendingWrite::Maintenance { change, call } => maintenance::on_written(state, change, call),
        PendingWrite::Roles(write) => super::roles::on_written(state, write),
        PendingWrite::Secret { change, call } => super::secrets::on_written(state, &change, call),
        PendingWrite::Stack(call) => call.into_iter().for_each(|call| state.answer(call, Ok(()))),
        PendingWrite::Claims(answer) => state.effects.extend(answer),
        PendingWrite::Volumes(call) => super::volumes::on_written(state, call),
        PendingWrite::Replicas => super::replicas::on_written(state),
        PendingWrite::Networks(round) => networks::on_written(state, *round),
        PendingWrite::Vips(changes) => vips::on_written(state, &changes),
    }
}

/// Continues an agent's change that the registry has stored, and then its unregistration if that came meanwhile.
fn on_agent_written(state: &mut State, write: AgentWrite) {
    let AgentWrite { agent, change, link, is_leaving, .. } = write;
    state.changed_agents.insert(agent.clone());

    match change {
        AgentChange::Register(registration) => {
            agents::record_owner(state, &agent, &registration.proof);
            agents::finish_registration(state, &agent, link, &registration);
        }
        AgentChange::Reregister(report) => {
            agents::record_owner(state, &agent, &report.registration.proof);
            reregistration::readmit(state, &agent, link, *report);
        }
        AgentChange::Remove { cause, successor } => {
            agent_removal::finish_removal(state, &agent, cause);
            if let Some((link, registration)) = link.zip(successor) {
                agents::register(state, link, *registration);
            }
        }
        AgentChange::Unreachable(lost) => agent_removal::finish_unreachable(state, &agent, lost),
        AgentChange::Gone { at, call } => agent_removal::finish_gone(state, &agent, at, call),
    }

    if is_leaving {
        agent_removal::resume_unregistration(state, &agent);
    }
}

fn on_pruned(state: &mut State, unreachable: &[AgentId], gone: &[AgentId]) {
    for agent in unreachable {
        state.agents.forget(agent);
        state.changed_agents.insert(agent.clone());
        super::volumes::on_agent_removed(state, agent);
        maintenance::on_agent_pruned(state, agent);
        // Mesos: tasks of forgotten agents become unknown.
        for key in state.tasks.unreachable_keys_on(agent) {
            state.drop_unreachable_task(&key);
        }
    }
    gone.iter().for_each(|agent| state.agents.forget_gone(agent));
    networks::on_agents_removed(state, unreachable);
}

/// Removes old entries from the registry.
pub(super) fn prune(state: &mut State) {
    let settings = state.settings.clone();
    let limits = Retention { age: settings.registry_max_agent_age, count: settings.registry_max_agent_count };
    state.timers.set(state.now + settings.registry_gc_interval, Timer::Prune);
    let in_transition = |agent: &AgentId| state.writes.is_changing(agent);
    let age = |since| state.age_of(since);
    let lost = state.agents.unreachable().iter().map(|(agent, lost)| (lost.since, agent));
    // A host that is only switched off still has its volumes, so it stays unreachable until an operator removes it.
    let lost = lost.filter(|(_, agent)| !super::volumes::has_needed_copy(state, agent));
    let unreachable: Vec<AgentId> =
        outdated(lost, age, limits).into_iter().filter(|agent| !in_transition(agent)).collect();
    let gone = outdated(state.agents.gone().iter().map(|(agent, at)| (*at, agent)), age, limits);
    if unreachable.is_empty() && gone.is_empty() {
        return;
    }
    let change = RegistryOperation::Prune { unreachable: unreachable.clone(), gone: gone.clone() };
    state.persist(change, PendingWrite::Prune { unreachable, gone });
}

/// The maximum age and number of entries that are kept.
#[derive(Clone, Copy)]
pub(super) struct Retention {
    pub(super) age: Duration,
    pub(super) count: usize,
}

/// Selects the entries that exceed the maximum age or number, oldest first.
pub(super) fn outdated<'a, T: Ord + Clone + 'a>(
    entries: impl Iterator<Item = (Timestamp, &'a T)>,
    age: impl Fn(Timestamp) -> Duration,
    limits: Retention,
) -> Vec<T> {
    let mut by_age: Vec<(Timestamp, &T)> = entries.collect();
    by_age.sort_unstable();
    let excess = by_age.len().saturating_sub(limits.count);
    let too_old = by_age.partition_point(|(since, _)| age(*since) > limits.age);
    by_age[..excess.max(too_old)].iter().map(|(_, entry)| (*entry).clone()).collect()
}

#[cfg(test)]
mod tests {
    use model::Moment;

    use super::*;
    use crate::logic::timers::MAX_TIMERS_PER_STEP;
    use crate::logic::{Event, StreamId, fixture};

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn many_due_timers_fire_in_batches() {
        let mut state = State::new(fixture::settings(), 1, Moment::ZERO);
        let mut out = Vec::new();
        state.step(Moment::ZERO, Event::Elected(Box::default()), &mut out);
        let now = Moment::ZERO.after(SECOND);
        for n in 0..2 * MAX_TIMERS_PER_STEP as u64 + 1 {
            state.timers.set(now.instant, Timer::Heartbeat(StreamId(n)));
        }
        let mut steps = 0;
        while state.next_wakeup().is_some_and(|due| due <= now) {
            state.step(now, Event::Tick, &mut out);
            steps += 1;
        }
        assert_eq!(steps, 3);
    }

    #[test]
    fn old_and_surplus_registry_entries_are_pruned() {
        const DAY: Duration = Duration::from_secs(24 * 3600);
        let now = Timestamp::from_micros(30 * 24 * 3_600_000_000);
        let entry = |n: usize, days: u32| (AgentId::new(format!("a{n:06}")), now - DAY * days);
        let old = |entries: Vec<(AgentId, Timestamp)>, limits| {
            outdated(entries.iter().map(|(agent, since)| (*since, agent)), |since| now.since(since), limits)
        };
        let few = vec![entry(1, 15), entry(2, 14), entry(3, 1)];
        assert_eq!(old(few, Retention { age: 14 * DAY, count: 100 }), [AgentId::from("a000001")]);
        let many = (0..102).map(|n| entry(n, u32::from(n != 7) + 1)).collect();
        assert_eq!(
            old(many, Retention { age: 14 * DAY, count: 100 }),
            [AgentId::from("a000000"), AgentId::from("a000001")]
        );
    }
}
