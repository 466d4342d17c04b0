//! How long a new leader waits for the agents of its registry.
//!
//! Mesos waits for `--agent_reregister_timeout`. Under `tepui server` the former leader's host often ran tasks too, so a
//! missing agent gets only as many ping intervals as a registered one. An interval doesn't count if at its end there is
//! a better explanation than dead hosts, so agents that return one by one don't cut the time of the others short.

use std::ops::Bound;
use std::time::Duration;

use model::AgentId;

use super::effect::Effect;
use super::state::{Phase, State};
use super::timers::{MAX_TIMERS_PER_STEP, Timer};
use super::unreachable_queue;

/// If a larger share of the agents is missing, the network or the power has probably failed.
const MAX_DEAD_SHARE: f64 = 0.5;

/// Whether so many agents are missing that their hosts are probably not the cause.
pub(super) fn is_widespread(missing: usize, total: usize) -> bool {
    share(missing, total) > MAX_DEAD_SHARE
}

/// Starts the wait, after the registry is loaded.
pub(super) fn on_elected(state: &mut State) {
    state.liveness.recovered_at_election = state.agents.recovered().len();
    if state.agents.recovered().is_empty() {
        return;
    }

    set_timer(state);
    // Without the failover, an agent that is silent for this long would be unreachable, and use no quota.
    let silence = state.settings.agent_ping_timeout * state.settings.max_agent_ping_timeouts;
    state.timers.set(state.now + silence, Timer::ReleaseQuota);
}

fn set_timer(state: &mut State) {
    let mut due = state.elected + state.settings.agent_reregister_timeout;
    if state.settings.shortens_recovery {
        due = due.min(state.now + state.settings.agent_ping_timeout);
    }
    state.timers.set(due, Timer::RecoveryOver);
}

/// Marks the missing agents unreachable if their time is over, or else waits for another ping interval.
pub(super) fn on_timer(state: &mut State) {
    if state.now >= state.elected + state.settings.agent_reregister_timeout {
        return end_wait(state);
    }

    if !is_absence_explained(state) {
        state.liveness.missed_since_election += 1;
    }
    if state.liveness.missed_since_election >= state.settings.max_agent_ping_timeouts {
        end_wait(state);
    } else {
        set_timer(state);
    }
}

/// Whether the missing agents are likely to be alive, or to return soon.
fn is_absence_explained(state: &State) -> bool {
    let missing = state.agents.recovered();
    let limit = state.settings.recovery_agent_removal_limit.min(MAX_DEAD_SHARE);
    share(missing.len(), state.liveness.recovered_at_election) > limit
        || missing.keys().any(|agent| may_need_operator(state, agent))
}

/// Whether an agent may find the servers only after a restart by hand: no leader has heard of it since a restore, or it
/// hasn't joined since `tepui adopt`. The registry has both facts, so they outlast further failovers.
fn may_need_operator(state: &State, agent: &AgentId) -> bool {
    let has_joined = state.agents.owners().get(agent).is_some_and(|owner| owner.has_host_id());
    state.is_known_only_from_backup(agent) || !has_joined
}

/// Mesos: when the share of missing agents exceeds `--recovery_agent_removal_limit`, the cause is probably not those
/// agents, and the master exits.
fn end_wait(state: &mut State) {
    let lost = state.agents.recovered().len();
    let total = state.liveness.recovered_at_election;
    let limit = state.settings.recovery_agent_removal_limit;
    if share(lost, total) > limit {
        let percent = limit * 100.0;
        let why = format!(
            "{lost} of {total} agents did not reregister, more than the {percent}% of \
             --recovery_agent_removal_limit"
        );
        state.phase = Phase::SteppedDown;
        return state.effects.push(Effect::StepDown { why });
    }
    mark_missing(state, None);
}

/// Marks the next agents that did not come back as unreachable, ordered by id. A timer continues with the rest.
pub(super) fn mark_missing(state: &mut State, after: Option<AgentId>) {
    let remaining = (after.map_or(Bound::Unbounded, Bound::Excluded), Bound::Unbounded);
    let next = state.agents.recovered().range(remaining).take(MAX_TIMERS_PER_STEP);
    let batch: Vec<AgentId> = next.map(|(agent, _)| agent.clone()).collect();
    for agent in &batch {
        unreachable_queue::schedule(state, agent);
    }
    if batch.len() == MAX_TIMERS_PER_STEP
        && let Some(last) = batch.last()
    {
        // Slightly in the future, so that the timer doesn't fire within this step.
        let next = state.now + Duration::from_micros(1);
        state.timers.set(next, Timer::Missing(last.clone()));
    }
}

#[allow(clippy::cast_precision_loss)]
fn share(part: usize, total: usize) -> f64 {
    if total == 0 { 0.0 } else { part as f64 / total as f64 }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use model::{Moment, Timestamp};
    use security::tls::HOST_URI;

    use super::*;
    use crate::logic::identity::Identity;
    use crate::logic::ids::LinkId;
    use crate::logic::registry::{RegistryOperation, RegistryState};
    use crate::logic::report::AgentReport;
    use crate::logic::{Event, Settings, fixture};

    const SECOND: Duration = Duration::from_secs(1);

    /// A registry with the agents a1 to aN, and the settings of its next leader.
    struct Cluster {
        registry: RegistryState,
        settings: Settings,
    }

    fn id(number: u64) -> AgentId {
        AgentId::new(format!("a{number}"))
    }

    fn identity(number: u64) -> Identity {
        Identity { principal: None, names: vec![format!("{HOST_URI}{number}")] }
    }

    /// An agent's registration, and its report of volumes.
    fn return_events(number: u64) -> [Event; 2] {
        let link = LinkId(number);
        let mut registration = fixture::registration(number);
        registration.proof.identity = identity(number);
        registration.proof.has_agent_credentials = true;
        let report = Box::new(AgentReport::new(registration));
        [
            Event::AgentReregisters { link, agent: id(number), report },
            Event::VolumesHeld { link, report: Box::default() },
        ]
    }

    impl Cluster {
        /// With the defaults of `tepui server`.
        fn new(agents: u64) -> Cluster {
            let mut registry = RegistryState::default();
            for number in 1..=agents {
                registry.admitted.insert(id(number), fixture::registration(number).info.into());
                registry.owners.insert(id(number), identity(number).into());
            }
            let settings = Settings {
                agent_ping_timeout: 15 * SECOND,
                agent_reregister_timeout: 600 * SECOND,
                shortens_recovery: true,
                ..fixture::settings()
            };
            Cluster { registry, settings }
        }

        /// Runs a leader for some seconds. The first agents return at the given times, and the others never. Returns
        /// which agents it has marked unreachable and when, and whether it has stepped down.
        fn lead(&mut self, seconds: u32, return_times: &[u32]) -> Vec<String> {
            let mut state = State::new(self.settings.clone(), 1, Moment::ZERO);
            let mut events = VecDeque::from([Event::Elected(Box::new(self.registry.clone()))]);
            let mut log = Vec::new();
            for second in 0..=seconds {
                for (number, time) in (1..).zip(return_times) {
                    if *time == second {
                        events.extend(return_events(number));
                    }
                    events.push_back(Event::Pong { link: LinkId(number), problem: None });
                }
                events.push_back(Event::Tick);

                while let Some(event) = events.pop_front() {
                    let mut effects = Vec::new();
                    state.step(Moment::ZERO.after(second * SECOND), event, &mut effects);
                    for effect in effects {
                        if let Effect::Persist { write_id, change } = effect {
                            if let RegistryOperation::MarkUnreachable(agent, _) = &change {
                                log.push(format!("{agent} at {second}"));
                            }
                            self.registry.apply(&change);
                            events.push_front(Event::Persisted { write_id, done: true });
                        }
                    }
                }
                if state.has_stepped_down() {
                    log.push(format!("exit at {second}"));
                    break;
                }
            }
            log
        }
    }

    #[test]
    fn a_dead_leaders_agent_is_unreachable_after_the_ping_timeout() {
        assert_eq!(Cluster::new(3).lead(700, &[1, 2]), ["a3 at 75"]);
        assert_eq!(Cluster::new(2).lead(700, &[1]), ["a2 at 75"]);
        assert!(Cluster::new(3).lead(700, &[1, 2, 74]).is_empty());
    }

    #[test]
    fn the_ping_flags_set_the_wait_up_to_the_reregistration_timeout() {
        for (interval, expected) in [(3, "a3 at 15"), (250, "a3 at 600")] {
            let mut cluster = Cluster::new(3);
            cluster.settings.agent_ping_timeout = interval * SECOND;
            assert_eq!(cluster.lead(700, &[1, 2]), [expected]);
        }
    }

    #[test]
    fn a_separate_master_waits_for_the_reregistration_timeout() {
        let mut cluster = Cluster::new(3);
        cluster.settings.shortens_recovery = false;
        assert_eq!(cluster.lead(700, &[1, 2]), ["a3 at 600"]);
    }

    #[test]
    fn two_of_three_hosts_have_ten_minutes_to_reboot() {
        assert!(Cluster::new(3).lead(700, &[1, 400, 450]).is_empty());
        assert_eq!(Cluster::new(3).lead(700, &[1]), ["a2 at 600", "a3 at 600"]);
        assert_eq!(Cluster::new(1).lead(700, &[]), ["a1 at 600"]);
    }

    #[test]
    fn the_ping_timeout_begins_when_half_of_the_agents_are_back() {
        assert!(Cluster::new(5).lead(700, &[10, 40, 70, 100, 130]).is_empty());
        assert_eq!(Cluster::new(5).lead(700, &[10, 100, 200, 250]), ["a5 at 270"]);
        assert_eq!(Cluster::new(3).lead(700, &[1, 590]), ["a3 at 600"]);
    }

    #[test]
    fn an_exceeded_removal_limit_stops_the_leader_only_after_ten_minutes() {
        for (return_times, expected) in [(&[1, 1, 1][..], "exit at 600"), (&[1, 1, 1, 200][..], "a5 at 270")]
        {
            let mut cluster = Cluster::new(5);
            cluster.settings.recovery_agent_removal_limit = 0.25;
            assert_eq!(cluster.lead(700, return_times), [expected]);
        }
    }

    fn restored_cluster() -> Cluster {
        let mut cluster = Cluster::new(3);
        cluster.registry.prepare_restore(Timestamp::from_micros(1_000_000));
        cluster
    }

    #[test]
    fn agents_have_ten_minutes_after_a_restore_and_after_the_next_failover() {
        assert_eq!(restored_cluster().lead(700, &[1, 2]), ["a3 at 600"]);

        let mut cluster = restored_cluster();
        assert!(cluster.lead(100, &[1, 2]).is_empty());
        assert_eq!(cluster.lead(700, &[1, 2]), ["a3 at 600"]);
    }

    #[test]
    fn a_restore_no_longer_counts_once_the_agent_has_returned() {
        let mut cluster = restored_cluster();
        assert!(cluster.lead(100, &[1, 2, 90]).is_empty());
        assert_eq!(cluster.lead(700, &[1, 2]), ["a3 at 75"]);
    }

    #[test]
    fn agents_of_an_adopted_master_have_ten_minutes_to_join() {
        let mut cluster = Cluster::new(3);
        cluster.registry.owners = RegistryState::default().owners;
        assert_eq!(cluster.lead(700, &[1, 2]), ["a3 at 600"]);
    }

    #[test]
    fn missing_agents_are_marked_unreachable_once_in_batches() {
        let mut state = State::new(fixture::settings(), 1, Moment::ZERO);
        let agents: Vec<AgentId> =
            (0..3 * MAX_TIMERS_PER_STEP + 7).map(|n| AgentId::new(format!("a{n:03}"))).collect();
        let admitted = agents.iter().map(|agent| (agent.clone(), Default::default())).collect();
        let (mut out, mut marked) = (Vec::new(), Vec::new());
        let contents = RegistryState { admitted, ..RegistryState::default() };
        state.step(Moment::ZERO, Event::Elected(Box::new(contents)), &mut out);
        let mut now = Moment::ZERO;
        while let Some(due) = state.next_wakeup().filter(|due| *due <= Moment::ZERO + 2 * SECOND) {
            now = now.after(due.since(now));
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
        assert!(state.agents.recovered().is_empty() && state.agents.unreachable().len() == agents.len());
    }

    #[test]
    fn a_dead_agent_blocks_quota_only_until_its_pings_would_have_timed_out() {
        let mut settings = fixture::settings();
        settings.agent_reregister_timeout = 600 * SECOND;
        let mut state = State::new(settings, 1, Moment::ZERO);
        let cpus = wire::v1::Resource {
            name: "cpus".to_owned(),
            scalar: Some(wire::v1::value::Scalar { value: 4.0 }),
            ..Default::default()
        };
        let info = wire::v1::AgentInfo { resources: vec![cpus], ..Default::default() };
        let admitted = [(AgentId::new("dead"), info.into())].into_iter().collect();
        let contents = RegistryState { admitted, ..RegistryState::default() };
        state.step(Moment::ZERO, Event::Elected(Box::new(contents)), &mut Vec::new());
        state.step(Moment::ZERO.after(4 * SECOND), Event::Tick, &mut Vec::new());
        assert!(!state.allocator.missing().is_zero());
        state.step(Moment::ZERO.after(5 * SECOND), Event::Tick, &mut Vec::new());
        assert!(state.allocator.missing().is_zero());
        assert_eq!(state.agents.recovered().len(), 1);
    }
}
