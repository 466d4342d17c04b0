//! Other work takes all memory that is offered while a volume changes its agent. Its app still runs afterwards.

use master::logic::{MaintenanceAction, OperatorAction};
use model::replicas::{Replica, ReplicaKey, Slot};
use model::volumes::operations::Phase;
use model::{Milli, Resources};
use wire::v1;

use super::host::FILLER;
use super::operations::{Fault, Kind, Run, phases};
use super::{Cluster, seeds};

pub(super) const APP: &str = "/app0";

pub(super) fn replica_label() -> v1::Label {
    Replica { key: ReplicaKey { app: APP.to_owned(), slot: Slot::Number(1) }, definition: None }.to_label()
}

impl Cluster {
    /// Launches tasks that take the memory of all offers.
    pub(super) fn fill_hosts(&mut self) {
        let offers: Vec<_> = self.master.offers.values().cloned().collect();
        for offer in offers.iter().filter(|offer| offer.resources.mem() > Milli::ZERO) {
            let memory: Resources = offer.resources.filter(|resource| &*resource.name == "mem");
            let task = v1::TaskInfo {
                name: FILLER.to_owned(),
                task_id: v1::TaskId { value: format!("{FILLER}{}", self.next()) },
                agent_id: (&offer.agent).into(),
                resources: memory.allocated_to(None).to_wire(),
                command: Some(v1::CommandInfo { value: Some("true".to_owned()), ..Default::default() }),
                ..Default::default()
            };
            self.accept(vec![offer.id.clone()], task);
        }
    }
}

impl Run {
    /// Runs until a phase has begun, with the destination as full as other work can make it.
    fn crowded_until(seed: u64, kind: Kind, phase: Phase) -> Run {
        let mut run = Run::begin_on(Cluster::with_replica(seed), kind);
        run.cluster.pass(2);
        run.cluster.fill_hosts();
        while run.operation().phase < phase {
            run.take_random_step().unwrap();
        }

        assert_eq!(run.operation().failure, None);
        run
    }

    /// Finishes the operation, which must be undone for this cause.
    fn expect_undo(&mut self, cause: &str) {
        self.finish(Phase::Ended, Fault::Failover).unwrap();

        let operation = self.operation();
        assert!(operation.is_undone(), "{operation:?}");
        assert!(operation.failure.as_ref().unwrap().cause.contains(cause), "{operation:?}");
    }
}

#[test]
fn room_on_the_destination_outlasts_restarts_of_master_and_scheduler() {
    for (seed, fault) in seeds().take(2).zip([Fault::Failover, Fault::SchedulerRestart]) {
        for &phase in phases(Kind::Move).iter().filter(|phase| **phase != Phase::Undo) {
            let mut run = Run::crowded_until(seed, Kind::Move, phase);
            // This stores the switch, but not yet the replica's new agent.
            run.cluster.store();
            run.inject(fault).unwrap();
            run.finish(Phase::Ended, fault).unwrap();

            assert_eq!(run.operation().failure, None, "{fault:?} in {phase:?}");
            assert!(run.cluster.master.agents.values().all(|agent| agent.unused().mem() == Milli::ZERO));
        }
    }
}

#[test]
fn app_is_not_stopped_for_a_full_destination() {
    for kind in [Kind::Move, Kind::RestoreElsewhere] {
        for mut cluster in [Cluster::with_replica(0), Cluster::with_app(0)] {
            cluster.pass(2);
            cluster.fill_hosts();
            cluster.settle().unwrap();

            let mut run = Run::begin_on(cluster, kind);
            run.expect_undo("has no room for /app");
            assert!(run.operation().stopped.is_empty());
        }
    }
}

#[test]
fn operation_is_undone_if_its_destination_shrinks_or_closes_before_the_switch() {
    for phase in [Phase::Copy, Phase::CopyRest, Phase::Switch] {
        let mut run = Run::crowded_until(0, Kind::Move, phase);
        run.cluster.hosts[run.to].memory = 16;
        run.cluster.disconnect(run.to);
        run.expect_undo("has no room for /app0");
    }

    let mut run = Run::crowded_until(0, Kind::Move, Phase::Seal);
    let agent = run.cluster.hosts[run.to].id.clone().unwrap();
    run.cluster.operate(OperatorAction::Maintenance(MaintenanceAction::Deactivate(agent)));
    run.expect_undo("is drained or deactivated");
}

#[test]
fn app_waits_for_its_new_agent_if_that_loses_the_room_after_the_switch() {
    let mut run = Run::crowded_until(0, Kind::Move, Phase::Retire);
    run.cluster.hosts[run.to].memory = 16;
    run.cluster.disconnect(run.to);

    for _ in 0..500 {
        run.take_random_step().unwrap();
        assert!(run.cluster.hosts[run.from].writers().is_empty());
    }
    assert_eq!((run.operation().phase, &run.operation().failure), (Phase::Start, &None));
}
