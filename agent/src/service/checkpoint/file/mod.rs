//! Stores checkpoints in the work directory, in Mesos' layout (see [`Paths`]).
//!
//! A file is replaced by writing another and renaming it; `task.updates` is appended to. Both are on disk before the
//! write is reported as done. Space for a task's updates is reserved when it starts, so its terminal state is recorded
//! even if the disk fills up later. `runs` has the files of a run.

use std::collections::BTreeSet;
use std::fs;
use std::io;
use std::path::Path;
use std::sync::Arc;

use model::file_names::{decode, encode};
use model::{AgentId, ContainerId, Timestamp};
use wire::v1;

use super::damage::{Loss, Strictness};
use super::disk::{
    Directories, FRAMEWORK_INFO, LATEST, damaged, failed, file_names, read_file, remove_if_present,
    remove_run, remove_tree, replace, replace_bytes, replace_link, touched,
};
use super::record::{self, UpdateRecord};
use super::resources::ResourcesFile;
use super::runs::{self, NewTask, TASK_UPDATES};
use super::{CheckpointError, CheckpointStore, updates};
use crate::logic::{Recovered, RecoveredFramework, RunId, Write};
use crate::service::paths::{Paths, run_of};

const BOOT_ID: &str = "boot_id";
const SLAVE_INFO: &str = "slave.info";

/// Whether Mesos has written the checkpoints in this directory of an agent.
pub(crate) fn has_mesos_info(directory: &Path) -> bool {
    read_file::<record::MesosAgent>(&directory.join(SLAVE_INFO)).is_ok_and(|info| info.checkpoint.is_some())
}

/// The containers of the runs in a framework's directory.
fn containers_of_framework(directory: &Path) -> Result<Vec<ContainerId>, CheckpointError> {
    let executors = directory.join("executors");
    let mut containers = Vec::new();
    for executor in file_names(&executors)? {
        let names = file_names(&executors.join(executor).join("runs"))?;
        containers.extend(names.iter().filter_map(|name| decode(name)).map(ContainerId::new));
    }
    Ok(containers)
}

/// Checkpoints on disk.
#[derive(Debug)]
pub struct FileStore {
    paths: Paths,
    strictness: Strictness,
    boot_id: String,
    /// The boot id still has to be written, before anything else.
    is_boot_id_unsaved: bool,
    resources: ResourcesFile,
}

impl FileStore {
    /// Checkpoints below this work directory. `boot_id` identifies this boot of the host.
    pub fn new(paths: Paths, strictness: Strictness, boot_id: impl Into<String>) -> FileStore {
        let resources = ResourcesFile::new(paths.clone());
        FileStore { paths, strictness, boot_id: boot_id.into(), is_boot_id_unsaved: false, resources }
    }

    pub fn host_boot_id() -> Result<String, CheckpointError> {
        let path = Path::new("/proc/sys/kernel/random/boot_id");
        let text = fs::read_to_string(path).map_err(|e| failed("read", path, e))?;
        Ok(text.trim().to_owned())
    }

    /// Warns of an error and returns `None` if the loss is acceptable. Otherwise passes the error on.
    fn skip_damaged<T>(
        &self,
        outcome: Result<T, CheckpointError>,
        loss: Loss<'_>,
        warn: &mut dyn FnMut(String),
    ) -> Result<Option<T>, CheckpointError> {
        match outcome {
            Ok(value) => Ok(Some(value)),
            Err(error) if !self.strictness.accepts(loss) => Err(error),
            Err(error) => {
                warn(error.finding());
                Ok(None)
            }
        }
    }

    /// Loads the id of the last agent, and its info unless that is lost. `None` if there was no agent, or it was Mesos.
    fn load_agent(
        &self,
        warn: &mut dyn FnMut(String),
    ) -> Result<Option<(AgentId, Option<v1::AgentInfo>)>, CheckpointError> {
        let link = self.paths.meta().join("slaves").join(LATEST);
        let target = match fs::read_link(&link) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(None),
            result => result.map_err(|e| failed("read the link", &link, e))?,
        };

        let name = target.file_name().and_then(|name| name.to_str());
        // Mesos may have used this directory after an earlier tepui release. Mesos' link has an absolute path.
        if target.is_absolute() || name.is_some_and(|name| has_mesos_info(&link.with_file_name(name))) {
            warn(format!(
                "{} points to a Mesos agent, whose checkpoints are not read: this agent registers as a new \
                 one. The files of the Mesos agent stay; delete them when you no longer need to roll back",
                link.display()
            ));
            return Ok(None);
        }

        let name = name.and_then(decode);
        let Some(id) = name.map(AgentId::new) else {
            return Err(damaged(&link, "it does not point to an agent directory"));
        };

        let file = self.paths.meta_agent(&id).join(SLAVE_INFO);
        let info: Option<v1::AgentInfo> = match read_file(&file) {
            Err(CheckpointError::Io { source, .. }) if source.kind() == io::ErrorKind::NotFound => {
                warn(format!(
                    "{} is gone, and the agent continues as {id}; keep programs that remove old files (tmpwatch, \
                     systemd-tmpfiles) away from --work_dir",
                    file.display()
                ));
                return Ok(Some((id, None)));
            }
            read => self.skip_damaged(read, Loss::Nothing, warn)?,
        };
        let Some(info) = info else { return Ok(Some((id, None))) };

        if info.id.as_ref().map(AgentId::from).as_ref() != Some(&id) {
            return Err(damaged(&file, "it belongs to another agent"));
        }
        Ok(Some((id, Some(info))))
    }

    /// Whether this directory belongs to an agent of Mesos. Its files are kept, so that the operator can go back to Mesos.
    fn is_of_mesos(&self, agent: &str) -> bool {
        let checkpoints = self.paths.meta().join("slaves").join(agent);
        // Mesos may have collected an agent's checkpoints before its sandboxes.
        let may_be_collected = self.paths.is_shared_with_mesos() && !checkpoints.exists();
        may_be_collected || has_mesos_info(&checkpoints)
    }

    /// Loads a framework with all its runs. `None` if its info file is missing, or is damaged and skipped.
    fn load_framework(
        &self,
        directory: &Path,
        agent: &AgentId,
        warn: &mut dyn FnMut(String),
    ) -> Result<Option<RecoveredFramework>, CheckpointError> {
        let file = directory.join(FRAMEWORK_INFO);
        if !file.exists() {
            // If there are no runs, a crash came between creating the directory and writing the file: nothing was launched
            // yet.
            if !file_names(&directory.join("executors"))?.is_empty() {
                warn(format!("{} is gone: its framework's running tasks will be killed", file.display()));
            }
            return Ok(None);
        }

        let info = read_file::<v1::FrameworkInfo>(&file);
        let containers = if info.is_err() { containers_of_framework(directory)? } else { Vec::new() };
        let Some(info) = self.skip_damaged(info, Loss::Containers(&containers), warn)? else {
            return Ok(None);
        };

        let mut runs = Vec::new();
        for executor in file_names(&directory.join("executors"))? {
            let directory = directory.join("executors").join(&executor).join("runs");
            for container in file_names(&directory)?.into_iter().filter(|name| name != LATEST) {
                let framework = info.id.as_ref().map_or("", |id| id.value.as_str());
                let run =
                    run_of(&encode(agent.as_str()), &encode(framework), &executor, &container).map(Arc::new);
                let Some(run) = run else { continue };
                let loaded = runs::load(&directory.join(&container), run.clone());
                let loss = Loss::Containers(std::slice::from_ref(&run.container));
                runs.extend(self.skip_damaged(loaded, loss, warn)?.flatten());
            }
        }

        Ok(Some(RecoveredFramework { info: Arc::new(info), runs }))
    }

    /// Finds sandboxes without a checkpoint, including those of API containers, each with its modification time.
    fn strays(&self, recovered: &Recovered) -> Result<Vec<(Timestamp, Arc<RunId>)>, CheckpointError> {
        let checkpointed: BTreeSet<&RunId> =
            recovered.frameworks.values().flat_map(|f| f.runs.iter().map(|r| &*r.run)).collect();

        let mut strays = Vec::new();
        let root = self.paths.sandboxes();
        for agent in file_names(&root)?.into_iter().filter(|agent| !self.is_of_mesos(agent)) {
            let frameworks = root.join(&agent).join("frameworks");
            for framework in file_names(&frameworks)? {
                let executors = frameworks.join(&framework).join("executors");
                for executor in file_names(&executors)? {
                    let runs = executors.join(&executor).join("runs");
                    for container in file_names(&runs)?.into_iter().filter(|name| name != LATEST) {
                        let run = run_of(&agent, &framework, &executor, &container);
                        if let Some(run) = run.filter(|run| !checkpointed.contains(run)) {
                            let modified_at = touched(&runs.join(&container)).unwrap_or_default();
                            strays.push((modified_at, Arc::new(run)));
                        }
                    }
                }
            }
        }

        let client_sandboxes = self.paths.client_sandboxes();
        for name in file_names(&client_sandboxes)? {
            if let Some(container) = decode(&name).map(ContainerId::new) {
                let modified_at = touched(&client_sandboxes.join(&name)).unwrap_or_default();
                strays.push((modified_at, Arc::new(RunId::of_client(container))));
            }
        }

        Ok(strays)
    }

    /// Removes the checkpoints of earlier agent ids, once none of their sandboxes exists anymore.
    fn remove_former_agents(
        &self,
        recovered: &Recovered,
        warn: &mut dyn FnMut(String),
    ) -> Result<(), CheckpointError> {
        let id = recovered.agent.as_ref().and_then(|info| info.id.as_ref()).map(AgentId::from);
        let current = id.or(recovered.id_without_info.clone()).map(|id| encode(id.as_str()));
        let agents_with_sandboxes: BTreeSet<String> =
            recovered.strays.iter().map(|(_, run)| encode(run.agent.as_str())).collect();
        let meta = self.paths.meta().join("slaves");
        // Remove sandboxes first, since the checkpoints tell whether they belong to Mesos.
        for root in [&self.paths.sandboxes(), &meta] {
            for name in file_names(root)? {
                let is_former = current.as_ref() != Some(&name) && !agents_with_sandboxes.contains(&name);
                // Directories whose name is not an encoded id don't belong to the agent.
                if is_former && name != LATEST && decode(&name).is_some() && !self.is_of_mesos(&name) {
                    remove_tree(&root.join(&name)).unwrap_or_else(|error| warn(error.chain()));
                }
            }
        }
        Ok(())
    }

    /// Writes and syncs a new task with its framework and run. After a failure, the task's files are removed again.
    fn write_task(&self, framework: &v1::FrameworkInfo, task: &NewTask<'_>) -> Result<(), CheckpointError> {
        let mut directories = Directories::default();
        let written = self
            .write_framework(&task.run.agent, framework, &mut directories)
            .and_then(|()| task.write(&self.paths, &mut directories))
            .and_then(|()| directories.sync());
        if written.is_err() {
            // Removes the incomplete checkpoint.
            let _ = task.remove(&self.paths);
        }
        written
    }

    /// Writes a framework's info unless it is unchanged. The caller has to sync `directories`.
    fn write_framework(
        &self,
        agent: &AgentId,
        info: &v1::FrameworkInfo,
        directories: &mut Directories,
    ) -> Result<(), CheckpointError> {
        let Some(id) = info.id.as_ref().map(Into::into) else { return Ok(()) };
        let directory = self.paths.meta_framework(agent, &id);
        directories.make(&directory)?;
        let file = directory.join(FRAMEWORK_INFO);
        if read_file::<v1::FrameworkInfo>(&file).is_ok_and(|stored| stored == *info) {
            return Ok(());
        }
        replace(&file, info)?;
        directories.changed.insert(directory);
        Ok(())
    }

    /// Appends a record to the updates file of the task in `run`.
    fn append(&self, run: &RunId, entry: &UpdateRecord) -> Result<(), CheckpointError> {
        updates::append(&self.paths.meta_task(run).join(TASK_UPDATES), entry)
    }
}

impl CheckpointStore for FileStore {
    fn load(&mut self, warn: &mut dyn FnMut(String)) -> Result<Recovered, CheckpointError> {
        let meta = self.paths.meta();
        let mut directories = Directories::default();
        directories.make(&meta.join("slaves"))?;
        let mut recovered = Recovered::default();
        directories.sync()?;

        // The new boot id is written only after the effects of a reboot are on disk. If this start fails before, the
        // next one has to detect the reboot again.
        let last_boot_id = fs::read_to_string(meta.join(BOOT_ID)).ok();
        recovered.rebooted = !self.strictness.has_running_container()
            && last_boot_id.as_deref().is_some_and(|last_boot_id| last_boot_id.trim() != self.boot_id);

        let resources = self.resources.load();
        if let Err(CheckpointError::Damaged { path, .. }) = &resources
            && self.strictness.accepts(Loss::Volumes)
        {
            // It is kept for a repair, under a name that neither stops the next start nor gets overwritten.
            fs::rename(path, path.with_added_extension("damaged"))
                .unwrap_or_else(|error| warn(failed("rename", path, error).chain()));
        }
        recovered.resources = self.skip_damaged(resources, Loss::Volumes, warn)?.unwrap_or_default();

        let agent = self.load_agent(warn);
        if let Some((id, info)) = self.skip_damaged(agent, Loss::Volumes, warn)?.flatten() {
            recovered.id_without_info = info.is_none().then(|| id.clone());
            recovered.agent = info;
            let frameworks = self.paths.meta_agent(&id).join("frameworks");
            for name in file_names(&frameworks)? {
                if let Some(framework) = self.load_framework(&frameworks.join(name), &id, warn)?
                    && let Some(id) = &framework.info.id
                {
                    recovered.frameworks.insert(id.into(), framework);
                }
            }
        }

        recovered.strays = self.strays(&recovered)?;
        self.remove_former_agents(&recovered, warn)?;
        Ok(recovered)
    }

    fn save_boot_id(&mut self) -> Result<(), CheckpointError> {
        self.is_boot_id_unsaved = true;
        let meta = self.paths.meta();
        Directories::write_in(&meta, || replace_bytes(&meta.join(BOOT_ID), self.boot_id.as_bytes()))?;
        self.is_boot_id_unsaved = false;
        Ok(())
    }

    fn write(&mut self, write: &Write) -> Result<(), CheckpointError> {
        if self.is_boot_id_unsaved {
            self.save_boot_id()?;
        }

        match write {
            Write::Agent(info) => {
                let Some(id) = info.id.as_ref().map(AgentId::from) else { return Ok(()) };
                let directory = self.paths.meta_agent(&id);
                let slaves = self.paths.meta().join("slaves");
                Directories::write_in(&directory, || replace(&directory.join(SLAVE_INFO), &**info))?;
                Directories::write_in(&slaves, || replace_link(&slaves.join(LATEST), &encode(id.as_str())))
            }
            Write::Resources { saved, volumes } => self.resources.write(saved, volumes),
            Write::Framework { agent, info } => {
                let mut directories = Directories::default();
                self.write_framework(agent, info, &mut directories)?;
                directories.sync()
            }
            Write::Task { run, framework, executor, task, launch, group } => {
                let executor = executor.as_deref();
                self.write_task(framework, &NewTask { run, executor, task, launch, group })
            }
            Write::Update { run, status } => {
                let update = Some((**status).clone());
                self.append(run, &UpdateRecord { update, ..UpdateRecord::default() })
            }
            Write::LateUpdate { run, status } => {
                let update = Some((**status).clone());
                let acknowledged = status.uuid.clone();
                self.append(run, &UpdateRecord { update, acknowledged, launch: None })
            }
            Write::Acknowledged { run, uuid } => {
                let acknowledged = Some(uuid.clone());
                self.append(run, &UpdateRecord { acknowledged, ..UpdateRecord::default() })
            }
            Write::Forget { run } => remove_tree(&self.paths.meta_task(run)),
            Write::Done { run } => runs::write_end(&self.paths.meta_run(run)),
        }
    }

    fn collect(&mut self, run: &RunId) -> Result<(), CheckpointError> {
        remove_run(&self.paths.meta_run(run))
    }

    fn forget_agent(&mut self) -> Result<(), CheckpointError> {
        let link = self.paths.meta().join("slaves").join(LATEST);
        remove_if_present(&link).map_err(|error| failed("remove", &link, error))
    }
}

#[cfg(test)]
mod tests;
