//! Keeps checkpoints in memory, for tests and simulations.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use locking::lock;
use model::{FrameworkId, TaskId, Timestamp};
use wire::v1;

use super::{CheckpointError, CheckpointStore};
use crate::logic::{
    Recovered, RecoveredFramework, RecoveredRun, RecoveredTask, RecoveredUpdate, RunId, SavedResources, Write,
};

/// Clones share their content, so that a restarted agent finds the checkpoints of its predecessor.
#[derive(Clone, Debug, Default)]
pub struct MemoryStore(Arc<Mutex<Content>>);

#[derive(Debug, Default)]
struct Content {
    agent: Option<v1::AgentInfo>,
    frameworks: BTreeMap<FrameworkId, RecoveredFramework>,
    full: bool,
    resources: SavedResources,
}

impl MemoryStore {
    /// Turns failures of writes for new tasks on or off, as on a full disk.
    pub fn set_full(&self, full: bool) {
        lock(&self.0).full = full;
    }

    /// Applies a write to what a restarted agent will find. The agent's own info and resources are not part of that.
    pub fn apply(frameworks: &mut Frameworks, now: Timestamp, write: &Write) {
        match write {
            Write::Agent(_) | Write::Resources { .. } => {}
            Write::Framework { info, .. } => {
                let id = info.id.as_ref().map(FrameworkId::from);
                if let Some(framework) = id.and_then(|id| frameworks.get_mut(&id)) {
                    framework.info = info.clone();
                }
            }
            Write::Task { run, framework, executor, task, launch, group } => {
                let new_framework = || RecoveredFramework { info: framework.clone(), runs: Vec::new() };
                let stored = frameworks.entry(run.framework.clone()).or_insert_with(new_framework);
                stored.info = framework.clone();
                if stored.runs.iter().all(|stored| stored.run.container != run.container) {
                    stored.runs.push(new_run(run, executor.clone()));
                }

                let task = RecoveredTask {
                    launch: launch.clone(),
                    group: group.clone(),
                    info: task.clone(),
                    updates: Vec::new(),
                    earlier: Vec::new(),
                };
                if let Some(stored) = run_mut(frameworks, now, run) {
                    add_launch(stored, run, task);
                }
            }
            Write::Update { run, status } => {
                if let Some(task) = task_mut(frameworks, now, run) {
                    task.updates.push(RecoveredUpdate { status: status.clone(), acknowledged: false });
                }
            }
            Write::LateUpdate { run, status } => {
                if let Some(task) = task_mut(frameworks, now, run) {
                    task.earlier.extend(status.uuid.clone());
                }
            }
            Write::Acknowledged { run, uuid } => {
                let Some(task) = task_mut(frameworks, now, run) else { return };
                for update in &mut task.updates {
                    if update.status.uuid.as_ref() == Some(uuid) {
                        update.acknowledged = true;
                    }
                }
            }
            Write::Forget { run } => {
                if let Some(stored) = run_mut(frameworks, now, run) {
                    stored.tasks.retain(|task| !is_named(task, run));
                }
            }
            Write::Done { run } => {
                if let Some(stored) = run_mut(frameworks, now, run) {
                    stored.done = true;
                }
            }
        }
    }
}

impl CheckpointStore for MemoryStore {
    fn load(&mut self, _: &mut dyn FnMut(String)) -> Result<Recovered, CheckpointError> {
        let content = lock(&self.0);
        let agent = content.agent.clone();
        let frameworks = content.frameworks.clone();
        Ok(Recovered { agent, frameworks, resources: content.resources.clone(), ..Default::default() })
    }

    fn save_boot_id(&mut self) -> Result<(), CheckpointError> {
        Ok(())
    }

    fn write(&mut self, write: &Write) -> Result<(), CheckpointError> {
        let mut content = lock(&self.0);
        match write {
            Write::Agent(info) => content.agent = Some((**info).clone()),
            Write::Resources { saved, .. } => content.resources = (**saved).clone(),
            Write::Task { run, .. } if content.full => {
                return Err(CheckpointError::Io {
                    operation: "write",
                    path: run.task.as_str().into(),
                    source: std::io::ErrorKind::StorageFull.into(),
                });
            }
            write => MemoryStore::apply(&mut content.frameworks, Timestamp::ZERO, write),
        }
        Ok(())
    }

    fn collect(&mut self, run: &RunId) -> Result<(), CheckpointError> {
        if let Some(framework) = lock(&self.0).frameworks.get_mut(&run.framework) {
            framework.runs.retain(|stored| stored.run.container != run.container);
        }
        Ok(())
    }

    fn forget_agent(&mut self) -> Result<(), CheckpointError> {
        let mut content = lock(&self.0);
        *content = Content { resources: std::mem::take(&mut content.resources), ..Content::default() };
        Ok(())
    }
}

type Frameworks = BTreeMap<FrameworkId, RecoveredFramework>;

/// An empty record for the executor run that a task belongs to.
fn new_run(task_run: &RunId, executor: Option<Arc<v1::ExecutorInfo>>) -> RecoveredRun {
    let run = Arc::new(RunId { task: TaskId::new(task_run.executor.as_str()), ..task_run.clone() });
    RecoveredRun { run, executor, tasks: Vec::new(), done: false, touched: Timestamp::ZERO }
}

/// Adds a launch to a run. It replaces one with the same task id, and inherits the uuids of its updates.
fn add_launch(stored: &mut RecoveredRun, run: &RunId, mut task: RecoveredTask) {
    if let Some(previous) = stored.tasks.iter().find(|previous| is_named(previous, run)) {
        task.earlier.clone_from(&previous.earlier);
        task.earlier.extend(previous.updates.iter().filter_map(|update| update.status.uuid.clone()));
    }
    stored.tasks.retain(|previous| !is_named(previous, run));
    stored.tasks.push(task);
}

/// Finds a run for a change, and sets its modification time to `now`.
fn run_mut<'a>(frameworks: &'a mut Frameworks, now: Timestamp, run: &RunId) -> Option<&'a mut RecoveredRun> {
    let runs = &mut frameworks.get_mut(&run.framework)?.runs;
    let stored = runs.iter_mut().find(|stored| stored.run.container == run.container)?;
    stored.touched = now;
    Some(stored)
}

fn task_mut<'a>(
    frameworks: &'a mut Frameworks,
    now: Timestamp,
    run: &RunId,
) -> Option<&'a mut RecoveredTask> {
    run_mut(frameworks, now, run)?.tasks.iter_mut().find(|task| is_named(task, run))
}

/// Whether `run` names this task by its id.
fn is_named(task: &RecoveredTask, run: &RunId) -> bool {
    task.info.task_id.value == run.task.as_str()
}
