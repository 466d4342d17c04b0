//! The checkpoint files of one executor run: its description, its tasks with their updates, and the completion marker.

use std::fs::{self, File};
use std::path::Path;
use std::sync::Arc;

use model::{ContainerId, TaskId, Timestamp};
use wire::v1;

use super::disk::{
    Directories, EXECUTOR_INFO, LATEST, failed, file_names, read_file, remove_run, remove_tree, replace,
    replace_link, reserve, touched,
};
use super::record::{self, GroupMember, LaunchRecord, UpdateRecord};
use super::{CheckpointError, updates};
use crate::logic::{LaunchId, LaunchKey, RecoveredRun, RecoveredTask, RunId};
use crate::service::paths::Paths;

pub(super) const TASK_INFO: &str = "task.info";
pub(super) const TASK_UPDATES: &str = "task.updates";
const SENTINEL: &str = "executor.sentinel";

/// A task that is not on disk yet.
pub(super) struct NewTask<'a> {
    pub(super) run: &'a RunId,
    /// None for a command task.
    pub(super) executor: Option<&'a v1::ExecutorInfo>,
    pub(super) task: &'a v1::TaskInfo,
    pub(super) launch: &'a LaunchId,
    pub(super) group: &'a [LaunchKey],
}

impl NewTask<'_> {
    /// Writes the task, and its executor before the first one, without their secrets: no task is launched from a
    /// checkpoint.
    pub(super) fn write(&self, paths: &Paths, directories: &mut Directories) -> Result<(), CheckpointError> {
        let mut info = self.task.clone();
        model::secrets::redact_task_info(&mut info);
        let run = paths.meta_run(self.run);
        let task_dir = paths.meta_task(self.run);
        directories.make(&task_dir)?;

        let executor = self.executor_info(&info);
        // The run's directory is `EXECUTOR/runs/CONTAINER`.
        if let Some(executor_dir) = run.ancestors().nth(2) {
            let file = executor_dir.join(EXECUTOR_INFO);
            // Only informative: the agent doesn't read it.
            fs::write(&file, record::frame(&executor)).map_err(|e| failed("write", &file, e))?;
            replace_link(&executor_dir.join("runs").join(LATEST), self.run.container.as_str())?;
        }

        let updates = task_dir.join(TASK_UPDATES);
        reserve(&updates)?;
        if self.executor.is_some() {
            let file = run.join(EXECUTOR_INFO);
            if !file.exists() {
                replace(&file, &executor)?;
                directories.changed.insert(run);
            }
            let launch = Some(self.launch_record());
            updates::append(&updates, &UpdateRecord { launch, ..UpdateRecord::default() })?;
        }

        // Written last: a task without this file was never launched.
        replace(&task_dir.join(TASK_INFO), &info)?;
        directories.changed.insert(task_dir);
        Ok(())
    }

    /// Removes what was written, and the whole run if it has no other task.
    pub(super) fn remove(&self, paths: &Paths) -> Result<(), CheckpointError> {
        let run = paths.meta_run(self.run);
        remove_tree(&paths.meta_task(self.run))?;
        if file_names(&run.join("tasks"))?.is_empty() { remove_run(&run) } else { Ok(()) }
    }

    /// The executor's info without secrets. For a command task it is derived from `task`, which is already redacted.
    fn executor_info(&self, task: &v1::TaskInfo) -> v1::ExecutorInfo {
        let Some(executor) = self.executor else {
            return v1::ExecutorInfo {
                executor_id: (&self.run.executor).into(),
                framework_id: Some((&self.run.framework).into()),
                name: Some(crate::executor_name(task)),
                source: Some(self.run.task.as_str().to_owned()),
                command: task.command.clone(),
                ..Default::default()
            };
        };
        let mut executor = executor.clone();
        executor.command.iter_mut().for_each(model::secrets::redact_command);
        executor.container.iter_mut().for_each(model::secrets::redact_container);
        executor
    }

    fn launch_record(&self) -> LaunchRecord {
        let member = |(task, launch): &LaunchKey| GroupMember {
            task: task.as_str().to_owned(),
            launch: launch.as_str().to_owned(),
        };
        LaunchRecord {
            id: self.launch.as_str().to_owned(),
            group: self.group.iter().map(member).collect(),
            earlier: Vec::new(),
        }
    }
}

/// Loads a run. None if the agent crashed before the first launch.
pub(super) fn load(directory: &Path, run: Arc<RunId>) -> Result<Option<RecoveredRun>, CheckpointError> {
    let file = directory.join(EXECUTOR_INFO);
    // Only the run of a command task has no such file.
    let executor = if file.exists() { Some(read_file::<v1::ExecutorInfo>(&file)?) } else { None };
    let mut tasks = Vec::new();
    for name in file_names(&directory.join("tasks"))? {
        tasks.extend(load_task(&directory.join("tasks").join(name), &run.container)?);
    }
    // Oldest first.
    tasks.sort_by_key(|(modified_at, _)| *modified_at);
    let Some(touched) = tasks.last().map(|(modified_at, _)| *modified_at) else { return Ok(None) };
    Ok(Some(RecoveredRun {
        run,
        executor: executor.map(Arc::new),
        tasks: tasks.into_iter().map(|(_, task)| task).collect(),
        done: directory.join(SENTINEL).exists(),
        touched,
    }))
}

/// Loads a task, with the time of the last write.
fn load_task(
    directory: &Path,
    container: &ContainerId,
) -> Result<Option<(Timestamp, RecoveredTask)>, CheckpointError> {
    let file = directory.join(TASK_INFO);
    if !file.exists() {
        // The agent crashed before the launch.
        return Ok(None);
    }
    let info: v1::TaskInfo = read_file(&file)?;
    let stored = updates::load(&directory.join(TASK_UPDATES))?;
    let touched = touched(&directory.join(TASK_UPDATES)).or_else(|| touched(&file)).unwrap_or_default();
    let launch = stored.launch.unwrap_or_default();
    let member = |member: GroupMember| (TaskId::new(member.task), LaunchId::new(member.launch));
    let task = RecoveredTask {
        // A command task has no launch record; its launch id is its container's id.
        launch: if launch.id.is_empty() { container.clone() } else { LaunchId::new(launch.id) },
        group: launch.group.into_iter().map(member).collect(),
        info: Arc::new(info),
        updates: stored.updates,
        earlier: stored.earlier,
    };
    Ok(Some((touched, task)))
}

/// Marks a run as complete, unless it was deleted already.
pub(super) fn write_end(directory: &Path) -> Result<(), CheckpointError> {
    if !directory.exists() {
        return Ok(());
    }
    let file = directory.join(SENTINEL);
    File::create(&file).and_then(|f| f.sync_all()).map_err(|e| failed("create", &file, e))
}
