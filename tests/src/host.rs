//! Simulates a host: the disk, the containers and the custom executors of an agent, which survive its process.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use agent::logic::{
    ContainerExit, ContainerState, LaunchFailure, Program, Recovered, RecoveredFramework, RecoveredRun,
    RecoveredTask, RunId, SavedResources, Ticket, Write,
};
use agent::service::MemoryStore;
use model::{AgentId, ContainerId, FrameworkId, Instant, Resources, TaskId, TaskState};
use wire::v1;

use crate::clocks::steady;
use crate::custom_executor::Process;

/// Stage of a container.
#[derive(Clone, Debug)]
pub enum Stage {
    Preparing,
    Running,
    /// The command ended.
    Exited(ContainerExit),
    /// The container could not be created.
    Failed(LaunchFailure),
}

#[derive(Clone, Debug)]
pub struct Container {
    pub run: Arc<RunId>,
    pub program: Program,
    /// What it may use of the host.
    pub resources: Resources,
    pub stage: Stage,
}

impl Container {
    /// Whether it is that of a task, not of an executor.
    pub fn is_task(&self) -> bool {
        matches!(self.program, Program::Task(_) | Program::GroupTask { .. })
    }

    /// Whether its command may be running.
    pub fn is_live(&self) -> bool {
        matches!(self.stage, Stage::Preparing | Stage::Running)
    }

    /// Whether it is within another container.
    pub fn is_within(&self, outer: &ContainerId) -> bool {
        matches!(&self.program, Program::GroupTask { parent, .. } if parent.container == *outer)
    }
}

#[derive(Clone, Debug, Default)]
pub struct Host {
    agent: Option<v1::AgentInfo>,
    frameworks: BTreeMap<FrameworkId, RecoveredFramework>,
    /// Reservations, volumes and operations on disk.
    pub resources: SavedResources,
    pub roots: crate::kept_roots::KeptRoots,
    pub ledger: crate::ledger::Ledger,
    /// Whether the host was rebooted, and the consequences are not on disk yet.
    pub rebooted: bool,
    /// The last write of a recovery. The disk is up to date with a reboot after it.
    last_of_recovery: Option<Ticket>,
    /// Pending writes in order.
    pub writes: VecDeque<(Ticket, Write)>,
    pub containers: BTreeMap<ContainerId, Container>,
    /// Programs of custom executors, by their containers.
    pub processes: BTreeMap<ContainerId, Process>,
    /// Tasks whose end could not be written.
    pub unwritten_ends: BTreeSet<(FrameworkId, TaskId)>,
    /// Tasks of which an acknowledgement could not be written.
    pub unwritten_acknowledgements: BTreeSet<(FrameworkId, TaskId)>,
    /// Tasks of both kinds whose agent died before the disk recovered, so that the next process can't know what was
    /// reported.
    forgotten_ends: BTreeSet<(FrameworkId, TaskId)>,
    forgotten_acknowledgements: BTreeSet<(FrameworkId, TaskId)>,
}

impl Host {
    /// The state that a starting agent recovers.
    pub fn recovered(&self) -> Recovered {
        let found = |container: &Container| match &container.stage {
            Stage::Preparing | Stage::Running => ContainerState::Running,
            Stage::Exited(exit) => ContainerState::Exited(*exit),
            Stage::Failed(failure) => ContainerState::Failed(failure.clone()),
        };
        Recovered {
            agent: self.agent.clone(),
            id_without_info: None,
            rebooted: self.rebooted,
            frameworks: self.frameworks.clone(),
            containers: self.containers.iter().map(|(id, c)| (id.clone(), found(c))).collect(),
            roots: self.roots.present.clone(),
            strays: Vec::new(),
            resources: self.resources.clone(),
            errors: 0,
        }
    }

    /// Wipes the disk, and ends all containers.
    pub fn wipe(&mut self) {
        *self = Host { ledger: std::mem::take(&mut self.ledger).wiped(), ..Host::default() };
    }

    /// Reboots the host: the containers end, and the disk stays.
    pub fn reboot(&mut self) {
        self.containers.clear();
        self.processes.clear();
        self.rebooted = true;
    }

    /// All writes of a recovery were requested. Once they are on disk, the next agent doesn't find a reboot.
    pub fn on_recovered(&mut self) {
        self.last_of_recovery = self.writes.back().map(|(ticket, _)| *ticket);
        self.rebooted &= self.last_of_recovery.is_some();
    }

    /// Takes the next write that the disk completes or refuses.
    pub fn take_write(&mut self) -> Option<(Ticket, Write)> {
        let (ticket, write) = self.writes.pop_front()?;
        if self.last_of_recovery == Some(ticket) {
            (self.rebooted, self.last_of_recovery) = (false, None);
        }
        Some((ticket, write))
    }

    /// The agent's id, if it is on disk.
    pub fn agent_id(&self) -> Option<AgentId> {
        self.agent.as_ref()?.id.as_ref().map(AgentId::from)
    }

    /// Removes the agent's id, so that the next process registers as a new agent.
    pub fn forget_agent(&mut self) {
        self.agent = None;
        self.frameworks.clear();
    }

    /// Completes the first `count` pending writes, and loses the others.
    pub fn crash(&mut self, now: Instant, count: usize) {
        self.last_of_recovery = None;
        let pending: Vec<_> = self.writes.drain(..).take(count).collect();
        for (_, write) in pending {
            self.apply(now, &write);
        }
        self.forgotten_ends.extend(std::mem::take(&mut self.unwritten_ends));
        self.forgotten_acknowledgements.extend(std::mem::take(&mut self.unwritten_acknowledgements));
    }

    /// Whether this host may report a state of a task after it has reported the task's end.
    pub fn may_repeat(&self, key: &(FrameworkId, TaskId), state: TaskState) -> bool {
        self.forgotten_ends.contains(key)
            || !state.is_terminal() && self.forgotten_acknowledgements.contains(key)
    }

    /// Applies a write to the disk.
    pub fn apply(&mut self, now: Instant, write: &Write) {
        match write {
            Write::Agent(info) => self.agent = Some((**info).clone()),
            Write::Resources { saved, volumes } => {
                self.ledger.record(saved, volumes);
                self.resources = (**saved).clone();
            }
            Write::Acknowledged { run, .. } | Write::Done { run } => {
                self.unwritten_acknowledgements.remove(&key_of(run));
            }
            _ => {}
        }
        MemoryStore::apply(&mut self.frameworks, steady(now).wall, write);
    }

    /// Whether the disk may refuse a write. A custom executor would keep a task for ever whose end is lost, so of
    /// executors' tasks it refuses only new ones.
    pub fn may_refuse(&self, write: &Write) -> bool {
        match write {
            Write::Update { run, .. }
            | Write::LateUpdate { run, .. }
            | Write::Acknowledged { run, .. }
            | Write::Forget { run }
            | Write::Done { run } => self.find_run(run).is_none_or(|found| found.executor.is_none()),
            Write::Agent(_) | Write::Resources { .. } | Write::Framework { .. } | Write::Task { .. } => true,
        }
    }

    /// The disk refuses a write.
    pub fn refuse(&mut self, write: &Write) {
        match write {
            Write::Update { run, status } if is_terminal(status) => {
                self.unwritten_ends.insert(key_of(run));
            }
            Write::Acknowledged { run, .. } | Write::Done { run } => {
                self.unwritten_acknowledgements.insert(key_of(run));
            }
            _ => {}
        }
    }

    /// All runs on disk, by framework.
    pub fn runs(&self) -> impl Iterator<Item = (&FrameworkId, &Vec<RecoveredRun>)> {
        self.frameworks.iter().map(|(id, framework)| (id, &framework.runs))
    }

    /// The run to which a container belongs: that of an executor, or of a task within one.
    fn find_run(&self, run: &RunId) -> Option<&RecoveredRun> {
        let runs = &self.frameworks.get(&run.framework)?.runs;
        runs.iter().find(|found| {
            found.run.container == run.container
                || found.tasks.iter().any(|task| task.launch == run.container)
        })
    }

    /// Whether the run of a container is on disk.
    pub fn has_run(&self, run: &RunId) -> bool {
        self.find_run(run).is_some()
    }

    /// Whether the launch of a task is on disk.
    pub fn has_launch(&self, framework: &FrameworkId, launch: &ContainerId) -> bool {
        let runs = self.frameworks.get(framework).map(|framework| &framework.runs);
        runs.into_iter().flatten().any(|run| run.tasks.iter().any(|task| task.launch == *launch))
    }

    /// A run on disk that a restarted agent would continue, if there is one.
    pub fn open_run(&self) -> Option<&RecoveredRun> {
        self.frameworks.values().flat_map(|framework| &framework.runs).find(|run| is_open(run))
    }

    /// Whether a status belongs to a task on disk, so that it must be on disk, too.
    pub fn must_write(&self, framework: &FrameworkId, status: &v1::TaskStatus) -> bool {
        let container = status.container_status.as_ref().and_then(|c| c.container_id.as_ref());
        let (Some(container), Some(framework)) = (container, self.frameworks.get(framework)) else {
            return false;
        };
        let is_same = |found: &RecoveredRun, known: &RecoveredTask| {
            let containers = [&known.launch, &found.run.container];
            known.info.task_id == status.task_id
                && containers.into_iter().any(|known| known.as_str() == container.value)
        };
        framework.runs.iter().any(|found| found.tasks.iter().any(|known| is_same(found, known)))
    }

    /// Whether a task of a container is on disk but its end is not, though the disk refused no write.
    pub fn lacks_end_of(&self, run: &RunId) -> bool {
        let Some(found) = self.find_run(run).filter(|found| !found.done) else { return false };
        let is_executor = found.run.container == run.container;
        let mut tasks = found.tasks.iter().filter(|task| is_executor || task.launch == run.container);
        tasks.any(|task| {
            let key = (run.framework.clone(), TaskId::from(&task.info.task_id));
            !task.updates.iter().any(|update| is_terminal(&update.status))
                && !self.unwritten_ends.contains(&key)
        })
    }

    /// Removes the sandbox and the checkpoints of a run.
    pub fn collect(&mut self, run: &RunId) {
        if let Some(framework) = self.frameworks.get_mut(&run.framework) {
            framework.runs.retain(|found| found.run.container != run.container);
        }
    }
}

/// Whether a restarted agent continues a run.
pub fn is_open(run: &RecoveredRun) -> bool {
    let is_over = |task: &RecoveredTask| {
        task.updates.last().is_some_and(|update| update.acknowledged && is_terminal(&update.status))
    };
    !run.done && !run.tasks.iter().all(is_over)
}

fn is_terminal(status: &v1::TaskStatus) -> bool {
    TaskState::from(status.state()).is_terminal()
}

fn key_of(run: &RunId) -> (FrameworkId, TaskId) {
    (run.framework.clone(), run.task.clone())
}
