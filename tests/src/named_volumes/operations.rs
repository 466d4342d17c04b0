//! Moves and restores of a volume under an app that keeps writing, with a fault in each of their phases. There are never
//! two writers, no write is lost, the app ends up running on exactly one copy, and the result is true. In every fifth seed
//! the app is a replica, and other work takes all room that is offered.

use std::collections::{BTreeMap, BTreeSet};

use master::logic::{
    AgentJob, BackupChange, Extent, OperationOrder, OperatorAction, RegistryOperation, StepResult, StreamId,
    Work,
};
use model::volumes::operations::{OldCopy, Operation, Part, Phase, Plan, Remains, Source};
use model::volumes::transfers::{Step, VolumeRef};

use super::host::{FILLER, Host};
use super::{Cluster, HOSTS, seeds};

pub(super) const PATH: &str = "/v0";
/// The content of the backup. No test writes that many lines.
const RESTORED: u64 = 1_000_000;
const MAX_STEPS: usize = 5000;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Kind {
    Move,
    RestoreElsewhere,
    RestoreInPlace,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) enum Fault {
    Failover,
    SchedulerRestart,
    Cancellation,
    /// The agent is cut off for longer than an operation waits. Its tasks go on.
    LostSource,
    LostDestination,
    /// Both agents forget their jobs.
    AgentRestart,
}

const FAULTS: [Fault; 5] =
    [Fault::Failover, Fault::Cancellation, Fault::LostSource, Fault::LostDestination, Fault::AgentRestart];

/// A defect that the checks have to find.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Mutation {
    /// The switch stores its next phase, but not the records of the copies.
    SwitchKeepsRecords,
    /// It uses the data that was copied ahead.
    RestIsSkipped,
}

/// What the agents' jobs hold, by agent and name.
#[derive(Default)]
struct Jobs {
    staged: BTreeMap<(String, String), u64>,
    results: BTreeMap<(String, String), StepResult>,
}

pub(super) struct Run {
    pub cluster: Cluster,
    id: String,
    kind: Kind,
    mutation: Option<Mutation>,
    /// Whether the agents can't tell what became of an install.
    lacks_receipts: bool,
    pub from: usize,
    pub to: usize,
    jobs: Jobs,
    /// A result on its way to the leader.
    result: Option<(OperationOrder, StepResult)>,
}

fn done(run: &str, outcome: &str) -> StepResult {
    StepResult::Done { run: run.to_owned(), outcome: outcome.to_owned() }
}

fn failed(why: &str) -> StepResult {
    StepResult::Failed(why.to_owned())
}

impl Cluster {
    /// Replaces the app's task once the master and all hosts agree that it has none. Some launches ignore the records.
    pub(super) fn keep_app_running(&mut self) {
        let is_known = self
            .master
            .tasks
            .values()
            .any(|task| !task.latest_state.is_terminal() && task.info.name != FILLER);
        if !is_known && self.hosts.iter().all(|host| host.writers().is_empty() && host.inbox.is_empty()) {
            let follows_rule = self.pick(3) > 0;
            self.launch_task(0, follows_rule, true);
        }
    }

    pub(super) fn with_app(seed: u64) -> Cluster {
        Cluster::new(seed, true).started()
    }

    pub(super) fn with_replica(seed: u64) -> Cluster {
        Cluster { has_replica: true, ..Cluster::new(seed, true) }.started()
    }

    fn started(mut self) -> Cluster {
        self.elect();
        self.start_app().unwrap();
        self
    }

    fn start_app(&mut self) -> Result<(), String> {
        for _ in 0..50 {
            self.settle()?;
            if self.hosts.iter().any(|host| !host.writers().is_empty()) {
                return Ok(());
            }
            self.keep_app_running();
            self.pass(2);
        }
        Err(format!("the app doesn't run: {:?}", self.master.volumes))
    }
}

impl Run {
    fn begin(seed: u64, kind: Kind, mutation: Option<Mutation>) -> Run {
        let cluster = if seed % 5 == 2 { Cluster::with_replica(seed) } else { Cluster::with_app(seed) };
        Run { mutation, lacks_receipts: seed % 4 == 3, ..Run::begin_on(cluster, kind) }
    }

    pub(super) fn begin_on(mut cluster: Cluster, kind: Kind) -> Run {
        let record = &cluster.master.volumes.map.copies(PATH)[0];
        let has_record = |host: &Host| host.id.as_ref().is_some_and(|id| id.as_str() == record.agent_id);
        let from = cluster.hosts.iter().position(has_record).unwrap();
        let to = if kind == Kind::RestoreInPlace { from } else { (from + 1) % HOSTS };
        let id = (from + 1).to_string();
        let volume = VolumeRef { role: "*".to_owned(), name: PATH.to_owned() };
        let old = Some(OldCopy { agent_id: record.agent_id.clone(), id: record.id.clone() });
        let source = match kind {
            Kind::Move => Source::OldCopy,
            _ => Source::Backup { from: volume.clone(), id: String::new() },
        };
        let agent_id = cluster.hosts[to].id.as_ref().unwrap().to_string();
        let parts = vec![Part { volume, source, old, successor: None }];
        let plan = Plan { id: id.clone(), agent_id, parts, handover: None };
        cluster.change_backups(BackupChange::Begin { plan, author: "anna".to_owned() });
        Run {
            cluster,
            id,
            kind,
            mutation: None,
            lacks_receipts: false,
            from,
            to,
            jobs: Jobs::default(),
            result: None,
        }
    }

    pub(super) fn operation(&self) -> &Operation {
        self.cluster.master.volumes.operation(&self.id).expect("the record is kept")
    }

    /// `None` while the agent can't be reached.
    fn host(&mut self, agent: &str) -> Option<&mut Host> {
        let mut hosts = self.cluster.hosts.iter_mut();
        hosts.find(|host| host.id.as_ref().is_some_and(|id| id.as_str() == agent) && host.link.is_some())
    }

    fn run_job(&mut self, job: &AgentJob, step: &Step) -> Option<StepResult> {
        self.host(&job.agent_id)?;
        let key = (job.agent_id.clone(), job.name.clone());
        if *step == Step::Cancel {
            self.jobs.staged.remove(&key);
            return Some(done("", ""));
        } else if let Some(result) = self.jobs.results.get(&key) {
            return Some(result.clone());
        }
        let number = self.cluster.next();
        let result = match step {
            Step::Fetch { .. } => {
                self.jobs.staged.insert(key.clone(), RESTORED);
                done(&job.name, "")
            }
            // An agent waits for the last container.
            Step::Seal if !self.host(&job.agent_id)?.writers().is_empty() => failed("in use"),
            Step::Seal => {
                self.host(&job.agent_id)?.set_seal(PATH, number).map_or(failed("missing"), |it| done("", &it))
            }
            Step::Install { staged, .. } => self.install(&job.agent_id, staged, number)?,
            Step::Unseal => {
                self.host(&job.agent_id)?.seal(false);
                done("", "")
            }
            Step::Retire { id, .. } => {
                self.host(&job.agent_id)?.retire(PATH, id);
                done("", "")
            }
            _ => panic!("{step:?}"),
        };
        self.jobs.results.insert(key, result.clone());
        Some(result)
    }

    fn install(&mut self, agent: &str, run: &str, number: u64) -> Option<StepResult> {
        let has_receipts = !self.lacks_receipts;
        let refuse =
            |why: &str| if has_receipts { StepResult::Untouched(why.to_owned()) } else { failed(why) };
        let host = self.host(agent)?;
        if has_receipts && let Some(id) = host.find_installed(PATH, run) {
            return Some(done("", &id));
        } else if !host.writers().is_empty() {
            return Some(refuse("in use"));
        }
        Some(match self.jobs.staged.remove(&(agent.to_owned(), run.to_owned())) {
            Some(lines) => done("", &self.host(agent)?.replace_data(PATH, run, number, lines)),
            None => refuse("no data is staged"),
        })
    }

    fn pipe(&mut self, from: &AgentJob, to: &AgentJob, extent: Extent) -> Option<StepResult> {
        self.host(&to.agent_id)?;
        let (lines, seal) = self.host(&from.agent_id)?.read(PATH)?;
        let key = (to.agent_id.clone(), to.name.clone());
        if extent == Extent::Rest && !self.jobs.staged.contains_key(&key) {
            return Some(failed("the copy can't be resumed"));
        } else if extent != Extent::Rest || self.mutation != Some(Mutation::RestIsSkipped) {
            self.jobs.staged.insert(key, lines);
        }
        Some(done(&to.name, &if extent == Extent::Rest { seal? } else { String::new() }))
    }

    /// Does what the master's service does: it carries out the order, or reports its result.
    fn serve(&mut self) {
        if let Some((order, result)) = self.result.take() {
            return self
                .cluster
                .operate(OperatorAction::Backups(BackupChange::StepEnded(order, result).into()));
        }
        let Some(order) =
            self.cluster.master.volumes.orders.get(&self.id).map(|order| OperationOrder::clone(order))
        else {
            return;
        };
        let result = match &order.work {
            Work::Run(job, step) => self.run_job(job, step),
            Work::Pipe { from, to, extent } => self.pipe(from, to, *extent),
            // As if its agent were away: the old copy stays in place.
            Work::Retire(_) => Some(done("", "")),
            other => panic!("{other:?}"),
        };
        self.result = result.map(|result| (order, result));
    }

    fn write(&mut self) -> Result<(), String> {
        let Cluster { hosts, lines, .. } = &mut self.cluster;
        let mut writing = hosts.iter_mut().filter(|host| !host.writers().is_empty());
        let Some(host) = writing.next() else { return Ok(()) };
        if host.writers().len() > 1 || writing.next().is_some() {
            return Err("the volume has two writers".to_owned());
        }
        let written = lines.entry(PATH.to_owned()).or_default();
        if *written < RESTORED && host.read(PATH).is_some_and(|(lines, _)| lines == RESTORED) {
            *written = RESTORED;
        }
        host.add_line(PATH, written)
    }

    fn store(&mut self) {
        if self.mutation == Some(Mutation::SwitchKeepsRecords)
            && self.operation().phase == Phase::Retire
            && let Some((_, RegistryOperation::ChangeVolumes(changes))) = self.cluster.writes.back_mut()
        {
            changes.records.clear();
        }
        self.cluster.store();
    }

    pub(super) fn take_random_step(&mut self) -> Result<(), String> {
        let index = self.cluster.pick(HOSTS);
        match self.cluster.pick(12) {
            0 => self.cluster.connect(index),
            1 | 2 => self.store(),
            3 | 4 => self.serve(),
            5 => self.cluster.keep_app_running(),
            6 => {
                self.cluster.pass(1);
                if self.cluster.has_replica {
                    self.cluster.fill_hosts();
                    self.cluster.master.check_invariants()?;
                }
            }
            _ => self.cluster.deliver(index)?,
        }
        self.write()
    }

    pub(super) fn inject(&mut self, fault: Fault) -> Result<(), String> {
        let lost = match fault {
            Fault::Failover => {
                self.result = None;
                self.cluster.elect();
                return Ok(());
            }
            Fault::SchedulerRestart => {
                let stream = StreamId(self.cluster.next());
                self.cluster.subscribe(stream);
                return Ok(());
            }
            Fault::Cancellation => {
                let cancel = BackupChange::Cancel { operation: self.id.clone(), author: "anna".to_owned() };
                self.cluster.operate(OperatorAction::Backups(cancel.into()));
                return Ok(());
            }
            Fault::AgentRestart => {
                self.jobs = Jobs::default();
                self.result = None;
                [self.from, self.to].into_iter().for_each(|index| self.cluster.disconnect(index));
                return Ok(());
            }
            Fault::LostSource => self.from,
            Fault::LostDestination => self.to,
        };
        self.cluster.hosts[lost].is_down = true;
        self.cluster.disconnect(lost);
        for _ in 0..self.cluster.pick(30) {
            self.cluster.pass(5);
            (0..10).try_for_each(|_| self.take_random_step())?;
        }
        self.cluster.hosts[lost].is_down = false;
        Ok(())
    }

    /// Injects a fault in a phase, or in the undo of a cancelled one. Returns whether the phase was reached.
    pub(super) fn finish(&mut self, phase: Phase, fault: Fault) -> Result<bool, String> {
        let mut is_injected = false;
        for _ in 0..MAX_STEPS {
            let current = self.operation().phase;
            if !is_injected && current == phase && self.cluster.pick(3) == 0 {
                is_injected = true;
                self.inject(fault)?;
            } else if phase == Phase::Undo && (Phase::Seal..Phase::Install).contains(&current) {
                self.inject(Fault::Cancellation)?;
            } else if current == Phase::Ended && self.cluster.writes.is_empty() {
                return self.check_end().map(|()| is_injected);
            }
            self.take_random_step()?;
        }
        Err(format!("it doesn't end: {:?}", self.operation()))
    }

    /// Carries the operation out without faults, and without an app, until it has reached a phase or has ended.
    pub(super) fn run_until(&mut self, phase: Phase) {
        for _ in 0..MAX_STEPS {
            if [phase, Phase::Ended].contains(&self.operation().phase) {
                return;
            }
            self.serve();
            self.cluster.pass(1);
            self.cluster.settle().unwrap();
        }
        panic!("it doesn't reach {phase:?}: {:?}", self.operation());
    }

    /// Runs until the destination has put the data in place, and loses its answer.
    fn lose_answer_to_install(&mut self) {
        while self.result.as_ref().is_none_or(|(order, _)| order.phase != Phase::Install) {
            assert_eq!(self.operation().failure, None);
            self.take_random_step().unwrap();
        }
        self.result = None;
    }

    fn check_end(&mut self) -> Result<(), String> {
        let agents = self.cluster.master.agents.values();
        if agents.flat_map(|agent| agent.holds.values()).any(|held| held.allocated_role().is_none()) {
            return Err("the destination's room is still held".to_owned());
        }

        // What counts is what the registry has, and where the app goes after its next restart.
        self.cluster.hosts.iter_mut().for_each(Host::stop_writers);
        self.cluster.elect();
        self.cluster.start_app()?;
        self.write()?;
        let remains = self.operation().remains().pop();
        let expected = if remains.is_some() { self.from } else { self.to };
        let is_restored = self.cluster.lines[PATH] >= RESTORED;
        let has_unused_copy = self.from != self.to && self.cluster.hosts[self.to].has(PATH);
        let is_right = match remains {
            None => is_restored == (self.kind != Kind::Move),
            Some(Remains::Nothing) => !is_restored && !has_unused_copy,
            Some(Remains::UnusedCopy) => !is_restored,
            Some(Remains::NewData) => is_restored,
            Some(Remains::Unknown) => self.lacks_receipts,
        };
        let bound =
            self.cluster.master.volumes.map.copies(PATH).iter().filter(|copy| !copy.workloads.is_empty());
        if bound.count() != 1 || self.cluster.hosts[expected].writers().is_empty() || !is_right {
            return Err(format!("the app is on the wrong copy: {:?}", self.cluster.master.volumes));
        }
        Ok(())
    }
}

pub(super) fn phases(kind: Kind) -> &'static [Phase] {
    use Phase::{Copy, CopyRest, Install, Retire, Seal, Start, Stop, Switch, Undo, Verify};
    match kind {
        Kind::Move => &[Copy, Stop, Seal, CopyRest, Verify, Install, Switch, Retire, Start, Undo],
        Kind::RestoreElsewhere => &[Copy, Stop, Seal, Install, Switch, Retire, Start, Undo],
        Kind::RestoreInPlace => &[Copy, Stop, Install, Switch, Retire, Start],
    }
}

#[test]
fn operations_end_on_one_copy_after_any_fault_in_any_phase() {
    let mut missed = BTreeSet::new();
    for kind in [Kind::Move, Kind::RestoreElsewhere, Kind::RestoreInPlace] {
        for (&phase, fault) in phases(kind).iter().flat_map(|phase| FAULTS.map(|fault| (phase, fault))) {
            let reached = seeds().filter(|seed| {
                let finished = Run::begin(*seed, kind, None).finish(phase, fault);
                finished
                    .unwrap_or_else(|why| panic!("SIM_SEED={seed}, {kind:?}, {fault:?} in {phase:?}: {why}"))
            });
            if reached.count() == 0 {
                missed.insert((kind, phase));
            }
        }
    }
    assert!(missed.is_empty() || seeds().count() == 1, "no fault hit {missed:?}");
}

#[test]
fn an_operation_outlasts_a_failover() {
    for (seed, &phase) in (0..).zip(phases(Kind::Move)).filter(|(_, phase)| **phase != Phase::Undo) {
        let mut run = Run::begin(seed, Kind::Move, None);
        run.finish(phase, Fault::Failover).unwrap();
        assert_eq!(run.operation().failure, None, "{phase:?}");
    }
}

#[test]
fn the_result_is_true_or_unknown_if_an_agent_restarts_before_it_answers_an_install() {
    for kind in [Kind::Move, Kind::RestoreElsewhere, Kind::RestoreInPlace] {
        for seed in 0..4 {
            let mut run = Run::begin(seed, kind, None);
            run.lose_answer_to_install();
            run.inject(Fault::AgentRestart).unwrap();
            run.finish(Phase::Ended, Fault::Failover).unwrap();
            let is_unknown = run.lacks_receipts && kind == Kind::RestoreInPlace;
            let expected = if is_unknown { Remains::Unknown } else { Remains::UnusedCopy };
            let remains = run.operation().remains().pop();
            assert_eq!(remains, run.lacks_receipts.then_some(expected), "{kind:?}, seed {seed}");
            assert_eq!(run.cluster.find_problem("volume_operation_incomplete").is_some(), is_unknown);
        }
    }
}

#[test]
fn a_restore_in_place_waits_for_an_agent_that_goes_silent_in_its_install() {
    for is_removed in [false, true] {
        let mut run = Run::begin(0, Kind::RestoreInPlace, None);
        run.lose_answer_to_install();
        run.cluster.hosts[run.to].is_down = true;
        run.inject(Fault::AgentRestart).unwrap();
        (0..30).for_each(|_| run.cluster.pass(6));
        run.cluster.settle().unwrap();
        assert_eq!(run.operation().phase, Phase::Install);
        assert!(run.cluster.find_problem("volume_operation_incomplete").is_some());
        if is_removed {
            let agent = run.cluster.hosts[run.to].id.clone().unwrap();
            run.cluster.operate(OperatorAction::MarkAgentGone { agent });
            run.cluster.settle().unwrap();
            run.cluster.pass(6);
            assert_eq!(run.operation().remains(), [Remains::Unknown]);
        } else {
            run.cluster.hosts[run.to].is_down = false;
            run.finish(Phase::Ended, Fault::Failover).unwrap();
            assert_eq!(run.operation().failure, None);
        }
    }
}

#[test]
fn a_defective_switch_is_noticed() {
    for mutation in [Mutation::SwitchKeepsRecords, Mutation::RestIsSkipped] {
        let run = |seed| Run::begin(seed, Kind::Move, Some(mutation)).finish(Phase::Start, Fault::Failover);
        assert!((0..10).any(|seed| run(seed).is_err()), "{}", mutation as u8);
    }
}

#[test]
fn a_move_fails_if_its_source_was_opened_meanwhile() {
    for phase in [Phase::CopyRest, Phase::Verify] {
        let mut run = Run::begin(0, Kind::Move, None);
        while run.operation().phase != phase {
            run.take_random_step().unwrap();
        }
        let source = &mut run.cluster.hosts[run.from];
        source.seal(false);
        source.set_seal(PATH, 0);
        run.finish(Phase::Ended, Fault::Failover).unwrap();
        assert!(run.operation().failure.as_ref().is_some_and(|failure| failure.cause.contains("has opened")));
    }
}
