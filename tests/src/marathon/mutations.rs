//! Removes one protection of Marathon at a time, to prove that it is needed: without it, some seed breaks an invariant.
//!
//! Protections are removed from outside, by dropping or reordering effects of the logic. Those inside of the logic have
//! cases in `logic/plan.rs` and in the tests of its crate.

use std::time::Duration;

use ::marathon::logic::{CheckEvent, Effect, Event, InstanceId, RecordChange};
use model::TaskState;
use model::replicas::Want;

use super::Simulation;
use super::convergence::CONVERGENCE_TIMEOUT;
use super::logic::is_stopping;
use super::replicas::episodes::Episodes;
use super::restores::Restores;
use crate::framework::seeds::assert_breaks;

/// A protection to remove.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Mutation {
    /// An ACCEPT doesn't wait until the instance's record is on disk.
    EarlyAccept,
    /// The record doesn't contain that an instance is being killed.
    ForgottenKills,
    /// The SDK sends the next call before the previous one is answered.
    ReorderedCalls,
    /// The record doesn't contain that a blocked app was released.
    ForgottenReleases,
    /// A KILL isn't sent again.
    SingleKills,
    /// Tasks without a record aren't killed.
    SparedOrphans,
    /// All tasks are reconciled only at the beginning of a session.
    SingleReconciliation,
    /// Each leader numbers its tasks from the start.
    ReusedTaskIds,
    /// Running instances count as healthy.
    AssumedHealth,
    /// Reservations have no records.
    ForgottenReservations,
    /// The record doesn't contain that a reservation is released.
    KeptReservations,
    /// A new leader takes a reservation that has lost its place for an ordinary surplus, which is scaled away.
    SurplusIsScaledAway,
    /// No KILL is sent.
    LostKills,
    /// Orders to pull images are sent only some minutes after the cluster should have converged.
    LatePullOrders,
    /// No agent pulls an image ahead of a launch.
    SkippedPulls,
    /// Marathon doesn't ask the master to record replicas.
    UnrecordedReplicas,
    /// A new leader doesn't know which earlier definition began an app's roots.
    ForgottenRoots,
    /// No replica's record is released.
    LostReleases,
}

impl Simulation {
    /// Splits effects into those that are applied at once and those that are queued.
    pub(super) fn mutate_effects(&mut self, id: u64, out: Vec<Effect>) -> (Vec<Effect>, Vec<Effect>) {
        let Some(mutation) = self.mutation else { return (Vec::new(), out) };
        if mutation == Mutation::EarlyAccept {
            return out.into_iter().partition(|effect| matches!(effect, Effect::Accept { .. }));
        }
        (Vec::new(), out.into_iter().filter(|effect| self.keeps_effect(mutation, id, effect)).collect())
    }

    fn keeps_effect(&mut self, mutation: Mutation, id: u64, effect: &Effect) -> bool {
        let Some(process) = self.processes.get_mut(&id) else { return true };
        let task = |task: &model::TaskId| InstanceId::of_task(task.as_str());
        match (mutation, effect) {
            (Mutation::ForgottenKills, Effect::Store(RecordChange::Instance(_, Some(instance)))) => {
                !is_stopping(instance)
            }
            (Mutation::ForgottenReleases, Effect::Store(RecordChange::App(_, Some(app)))) => {
                app.rollout.is_none() || app.active != app.desired
            }
            (Mutation::ForgottenReservations, Effect::Store(RecordChange::Reservation(..))) => false,
            (Mutation::KeptReservations, Effect::Store(RecordChange::Reservation(_, Some(reservation)))) => {
                !reservation.standing.is_released()
            }
            (Mutation::LostReleases, Effect::DeclareReplicas(declarations)) => {
                declarations.iter().all(|declaration| declaration.want != Want::Released)
            }
            (Mutation::LostKills, Effect::Kill { .. }) => false,
            (Mutation::SingleKills, Effect::Kill { task: killed, .. }) => {
                task(killed).is_none_or(|killed| process.killed.insert(killed))
            }
            (Mutation::SparedOrphans, Effect::Kill { task: killed, .. }) => {
                task(killed).is_some_and(|killed| self.store.instances.contains_key(&killed))
            }
            (Mutation::SingleReconciliation, Effect::Reconcile(tasks)) if tasks.is_empty() => {
                !std::mem::replace(&mut process.has_reconciled_all, true)
            }
            _ => true,
        }
    }

    /// Whether the leader's orders to pull images are dropped now.
    pub(super) fn withholds_pull_orders(&self) -> bool {
        let delay = CONVERGENCE_TIMEOUT + Duration::from_secs(300);
        self.mutation == Some(Mutation::LatePullOrders)
            && self.calm_since.is_some_and(|since| self.world.now < since + delay)
    }

    /// Results of health checks that never took place.
    pub(super) fn assumed_healthy(&self, event: &Event) -> Vec<Event> {
        let Event::Status(status) = event else { return Vec::new() };
        if self.mutation != Some(Mutation::AssumedHealth) || status.state != TaskState::Running {
            return Vec::new();
        }
        let Some(instance) = InstanceId::of_task(status.task.as_str()) else { return Vec::new() };
        let passed = |check| CheckEvent::Health { instance: instance.clone(), check, result: Ok(()) };
        (0..2).map(passed).map(Event::Check).collect()
    }
}

macro_rules! mutations {
    ($($name:ident: $mutation:ident $expected:literal $(by $seed:literal)?;)*) => {
        $(#[test]
        fn $name() {
            let mutation = Mutation::$mutation;
            assert_breaks(mutation, &[$expected], &[$($seed)?], |seed| Simulation::new(seed, Some(mutation)));
        })*
    };
}

mutations! {
    accept_waits_for_the_record: EarlyAccept "without a record";
    stopping_is_stored: ForgottenKills "isn't stored as stopping";
    calls_stay_in_order: ReorderedCalls "without a record";
    released_apps_stay_released: ForgottenReleases "active goal";
    kills_are_resent: SingleKills "tasks instead of";
    orphans_are_killed: SparedOrphans "records" by 409;
    agents_reregister_late_with_a_new_master: SingleReconciliation "records" by 245;
    task_ids_are_never_reused: ReusedTaskIds "twice";
    health_is_unknown_after_failover: AssumedHealth "others serve" by 2;
}

#[test]
fn reservations_and_their_releases_are_stored() {
    for (mutation, expected) in [
        (Mutation::ForgottenReservations, &["isn't stored as released", "lacks its record", "left over"][..]),
        (Mutation::KeptReservations, &["isn't stored as released", "before its release", "has enough"]),
    ] {
        assert_breaks(mutation, expected, &[], |seed| Simulation::with_volumes(seed, Some(mutation)));
    }
}

#[test]
fn replicas_need_records_tokens_and_releases() {
    for (mutation, expected) in [
        (Mutation::UnrecordedReplicas, "has taken the database's room"),
        (Mutation::ForgottenRoots, "the roots"),
        (Mutation::LostReleases, "left over"),
    ] {
        assert_breaks(mutation, &[expected], &[], |seed| Episodes::new(seed, Some(mutation)));
    }
}

#[test]
fn only_a_lowered_count_scales_volumes_away() {
    let mutation = Mutation::SurplusIsScaledAway;
    assert_breaks(mutation, &["starts on the abandoned volume"], &[], |seed| {
        Restores::new(seed, Some(mutation))
    });
}
