//! Makes crash-consistent copies of volumes: freezes their containers, copies, and thaws. A copy counts only if every
//! keeper confirms that its container was frozen until the end.

use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, fs};

use model::time::format_duration;
use model::volumes::transfers::VolumeRef;
use model::{CollectTree as _, Resource};
use runtime::ContainerId;

use super::job::Job;
use super::staging::{DISK_FULL, Staging, describe_shortage};
use super::{Result, TransferError, Transfers, gate, refused};
use crate::logic::View;
use crate::service::disk::measure_with_inodes;
use crate::service::named_volumes::{NamedVolumes, project_records};
use crate::service::volume_dirs::VolumeDir;
use crate::sync::lock;

/// How long a job waits for containers that are starting or stopping.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
/// How much of a program's error output is kept.
const MAX_ERRORS: u64 = 64 << 10;

/// A child process that is killed when this is dropped.
pub(super) struct Process(pub(super) Child);

impl Drop for Process {
    fn drop(&mut self) {
        // It has usually exited.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

/// A command for a program of the host, with an empty environment. It doesn't outlive this thread.
pub(super) fn program(name: &str) -> Result<Command> {
    let path = env::var_os("PATH").unwrap_or_else(|| "/usr/local/bin:/usr/bin:/bin".into());
    let find = |name: &str| env::split_paths(&path).map(|dir| dir.join(name)).find(|file| file.is_file());
    let file = find(name).ok_or_else(|| {
        refused(format!("{name} is not installed on the agent; run `apt-get install {name}` there"))
    })?;
    let mut command = Command::new(&file);
    if let Some(setpriv) = find("setpriv") {
        command = Command::new(setpriv);
        command.arg("--pdeathsig=KILL").arg(file);
    }
    command.env_clear().stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::piped());
    Ok(command)
}

/// Reads a program's error output to its end, and returns the start.
fn read_errors(pipe: Option<impl Read>) -> String {
    let mut bytes = Vec::new();
    if let Some(mut pipe) = pipe {
        // The exit code decides about success.
        let _ = pipe.by_ref().take(MAX_ERRORS).read_to_end(&mut bytes);
        let _ = io::copy(&mut pipe, &mut io::sink());
    }
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Runs a program. Returns false if it was killed at the time limit.
pub(super) fn run(
    job: &Job,
    command: &mut Command,
    limit: Duration,
    check: impl Fn() -> Result<()>,
) -> Result<bool> {
    std::thread::scope(|scope| {
        let mut process = Process(command.spawn()?);
        let pipe = process.0.stderr.take();
        let errors = scope.spawn(move || read_errors(pipe));
        if !job.wait(limit, || check().and_then(|()| Ok(process.0.try_wait()?.is_some())))? {
            return Ok(false);
        }
        let status = process.0.wait()?;
        let errors = errors.join().unwrap_or_default();
        match errors.lines().next() {
            _ if status.success() => Ok(true),
            _ if errors.contains("No space left") => Err(refused(DISK_FULL)),
            line => Err(refused(format!("the copy has failed ({status}): {}", line.unwrap_or_default()))),
        }
    })
}

pub(super) fn size_of_tree(directory: &Path) -> Result<u64> {
    measure_with_inodes(directory).map_err(|why| refused(format!("can't measure the volume: {why}")))
}

/// Whether copies in a directory may share blocks, and so take no space. These are XFS and btrfs.
fn may_reflink(directory: &Path) -> bool {
    rustix::fs::statfs(directory).is_ok_and(|found| matches!(found.f_type, 0x5846_5342 | 0x9123_683e))
}

fn pause_exceeded(limit: Duration) -> TransferError {
    refused(format!(
        "the copy takes longer than the allowed pause of {}; raise --max_pause, or put the agent's work directory on \
         XFS or btrfs",
        format_duration(limit)
    ))
}

fn is_volume(resource: &Resource, volume: &VolumeRef) -> bool {
    resource.volume_id() == Some(volume.name.as_str()) && resource.reserved_for().as_str() == volume.role
}

impl Transfers {
    fn view(&self) -> Result<Arc<View>> {
        let view = self.executor.block_on(self.reader.view());
        view.ok_or_else(|| refused("the agent is stopping"))
    }

    /// A volume's data, unless it was never used, and the root of the disk for its copies.
    pub(super) fn locate(&self, volume: &VolumeRef) -> Result<(Option<PathBuf>, PathBuf)> {
        let work_dir = self.paths.work_dir().to_owned();
        if let Some(path) = volume.path() {
            return Ok((NamedVolumes::new(&self.paths).data(&path)?, work_dir));
        }
        let view = self.view()?;
        let resource = view.total.volumes().find(|one| is_volume(one, volume));
        let resource = resource.ok_or_else(|| refused(format!("this agent has no volume {volume}")))?;
        let directory = VolumeDir::of(&self.paths, resource)?;
        Ok((Some(directory.find()?), directory.root.unwrap_or(work_dir)))
    }

    /// The directory with a named volume's data and records.
    pub(super) fn named_directory(&self, volume: &VolumeRef) -> Option<PathBuf> {
        Some(NamedVolumes::new(&self.paths).directory(&volume.path()?))
    }

    /// The containers that mount any of these volumes.
    pub(super) fn users(&self, volumes: &[&VolumeRef]) -> Result<Vec<ContainerId>> {
        let view = self.view()?;
        let named = NamedVolumes::new(&self.paths);
        let paths: Vec<_> = volumes.iter().filter_map(|volume| volume.path()).collect();
        let mut users: BTreeSet<&model::ContainerId> = view
            .containers
            .keys()
            .filter(|id| named.claimed_by(id).iter().any(|path| paths.contains(path)))
            .collect_tree();
        let of_executors = view.executors().map(|executor| (&executor.run, view.resources_of(executor)));
        for (run, resources) in of_executors.chain(view.running_sandboxes()) {
            if resources.volumes().any(|one| volumes.iter().any(|volume| is_volume(one, volume))) {
                users.extend(view.within(&run.container).into_iter().map(|container| &container.id));
            }
        }
        let ids = users.into_iter().filter_map(|id| ContainerId::new(id.as_str()).ok());
        Ok(ids.filter(|id| self.runtime.has_keeper(id)).collect())
    }

    /// Holds back the launches that mount these volumes.
    pub(super) fn hold(job: &Job, volumes: &[&VolumeRef]) -> Result<gate::Guard> {
        let names: Vec<String> = volumes.iter().map(|volume| volume.name.clone()).collect();
        let mut guard = None;
        job.wait(SETTLE_TIME, || {
            guard = gate::try_copy(&names);
            Ok(guard.is_some())
        })?;
        guard.ok_or_else(|| refused("a task with the volume is still starting; try again"))
    }

    /// Thaws all containers, and returns whether all were still frozen.
    fn thaw(&self, containers: &[ContainerId]) -> bool {
        let results: Vec<_> = containers.iter().map(|id| self.runtime.resume(id)).collect();
        results.iter().all(io::Result::is_ok)
    }

    /// Freezes all users or none. Returns them with the start of the pause.
    fn freeze(
        &self,
        job: &Job,
        volumes: &[&VolumeRef],
        limit: Duration,
    ) -> Result<(Vec<ContainerId>, Instant)> {
        let deadline = Instant::now() + SETTLE_TIME;
        loop {
            let users = self.users(volumes)?;
            let began = Instant::now();
            let Err(error) = users.iter().try_for_each(|id| self.runtime.pause(id, limit)) else {
                return Ok((users, began));
            };
            self.thaw(&users);
            if error.kind() == io::ErrorKind::Unsupported || began > deadline {
                return Err(refused(format!("can't pause a container that uses the volume: {error}")));
            }
            if began.elapsed() >= limit {
                return Err(pause_exceeded(limit));
            }
            job.wait(RETRY_INTERVAL, || Ok(false))?;
        }
    }

    /// Copies volumes as of one moment. Returns each copy with its size.
    pub(super) fn snapshot(
        &self,
        job: &Job,
        volumes: &[&VolumeRef],
        max_pause: Duration,
    ) -> Result<Vec<(Staging, u64)>> {
        let _turn = lock(&self.pause_turn);
        let _guard = Transfers::hold(job, volumes)?;
        let mut copies = Vec::new();
        let mut commands = Vec::new();
        let mut needs = BTreeMap::<PathBuf, u64>::new();
        for volume in volumes {
            let (data, root) = self.locate(volume)?;
            let bytes = data.as_deref().map_or(Ok(0), size_of_tree)?;
            let needed = needs.entry(root.clone()).or_default();
            *needed += bytes;
            let spare = self.spare(&root);
            if *needed >= spare && !may_reflink(&root) {
                let hint =
                    if self.is_sealed(volume) { ", or move it with --direct, which needs none" } else { "" };
                return Err(refused(format!("{}{hint}", describe_shortage(*needed, spare))));
            }
            let staging = Staging::create(&root, None)?;
            if let Some(directory) = self.named_directory(volume) {
                // Only a launch changes them.
                for name in project_records(&directory) {
                    fs::copy(directory.join(name), staging.0.join(name))?;
                }
            }
            if let Some(data) = data {
                let mut cp = program("cp")?;
                cp.args(["-a", "-x", "-T", "--reflink=auto"]).arg(data).arg(staging.data());
                commands.push((cp, root));
            }
            job.progress.send_modify(|now| now.total += bytes);
            copies.push((staging, bytes));
        }
        let (frozen, began) = self.freeze(job, volumes, max_pause)?;
        let limit = if frozen.is_empty() { Duration::MAX } else { max_pause };
        let copied = commands.into_iter().try_fold(true, |is_in_time, (mut cp, root)| -> Result<bool> {
            let check = || if self.spare(&root) == 0 { Err(refused(DISK_FULL)) } else { Ok(()) };
            Ok(is_in_time && run(job, &mut cp, limit.saturating_sub(began.elapsed()), check)?)
        });
        let was_frozen = self.thaw(&frozen);
        let pause = if frozen.is_empty() { Duration::ZERO } else { began.elapsed() };
        job.progress.send_modify(|now| now.pause_secs = pause.as_secs_f64());
        if copied? && was_frozen {
            return Ok(copies);
        }
        if pause < max_pause {
            return Err(refused("a stop or an exec session has ended the pause during the copy; try again"));
        }
        Err(pause_exceeded(max_pause))
    }
}
