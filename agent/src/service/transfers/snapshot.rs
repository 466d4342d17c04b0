//! Makes crash-consistent copies of volumes: copies while their containers run, freezes those, copies what has changed,
//! and thaws. A copy counts only if every keeper confirms that its container was frozen until the end.
//!
//! A volume that nothing uses needs no copy. It is read in place, until a task wants to start on it.

use std::cell::Cell;
use std::collections::{BTreeMap, BTreeSet};
use std::io::{self, Read};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant};
use std::{env, fs};

use locking::lock;
use model::Resource;
use model::time::format_duration;
use model::volumes::transfers::VolumeRef;
use runtime::ContainerId;
use rustix::fs::{Mode, OFlags};

use super::job::Job;
use super::mirror::{Change, Receiver, Sender, Spool, Writers, relay};
use super::staging::{DISK_FULL, Staging, describe_shortage};
use super::{Result, TransferError, Transfers, gate, refused};
use crate::logic::View;
use crate::service::disk::measure_with_inodes;
use crate::service::named_volumes::{NamedVolumes, project_records};
use crate::service::orphans;
use crate::service::trash::Trash;
use crate::service::volume_dirs::VolumeDir;

/// How long a job waits for containers that are starting or stopping.
pub(super) const SETTLE_TIME: Duration = Duration::from_secs(30);
const RETRY_INTERVAL: Duration = Duration::from_secs(5);
const ROOM_CHECK_INTERVAL: Duration = Duration::from_millis(10);
/// A volume up to this size is copied during the pause, since a pass before that has to sync its whole disk.
const SMALL_VOLUME: u64 = 4 << 20;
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

/// Runs a program that copies data, and waits for it. It is killed if `check` fails or the job is cancelled.
pub(super) fn run(job: &Job, command: &mut Command, check: impl Fn() -> Result<()>) -> Result<()> {
    std::thread::scope(|scope| {
        let mut process = Process(command.spawn()?);
        let pipe = process.0.stderr.take();
        let errors = scope.spawn(move || read_errors(pipe));
        job.wait(Duration::MAX, || check().and_then(|()| Ok(process.0.try_wait()?.is_some())))?;
        let status = process.0.wait()?;
        let errors = errors.join().unwrap_or_default();
        if status.success() {
            return Ok(());
        }
        if errors.contains("No space left") {
            return Err(refused(DISK_FULL));
        }
        let first_line = errors.lines().next();
        Err(refused(format!("the copy has failed ({status}): {}", first_line.unwrap_or_default())))
    })
}

pub(super) fn size_of_tree(directory: &Path) -> Result<u64> {
    measure_with_inodes(directory).map_err(|why| refused(format!("can't measure the volume: {why}")))
}

/// Whether copies in a directory share blocks, and so take neither space nor time, as on btrfs and most XFS.
fn can_reflink(directory: &Path) -> bool {
    let create = || rustix::fs::open(directory, OFlags::TMPFILE | OFlags::RDWR | OFlags::CLOEXEC, Mode::RUSR);
    create().and_then(|file| rustix::fs::ioctl_ficlone(create()?, file)).is_ok()
}

/// How a volume that nothing uses is read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Reading {
    InPlace,
    /// For an archive. The copy of a used volume is a spool too.
    SpoolIfRoom,
    Copy,
}

/// A volume as of one moment.
pub(super) struct Snapshot {
    /// Has the records of a project, and the data unless that is read in place.
    pub(super) staging: Staging,
    pub(super) bytes: u64,
    method: Method,
    /// The root of its disk.
    root: PathBuf,
}

enum Method {
    /// The data, its inode, and the hold on launches.
    InPlace(PathBuf, u64, gate::Guard),
    Reflink,
    Passes(Sender, Destination),
}

enum Destination {
    Tree(Receiver),
    Spool(Spool),
}

impl Destination {
    fn apply(&mut self, change: Change) -> Result<()> {
        match self {
            Destination::Tree(receiver) => Ok(receiver.apply(change)?),
            Destination::Spool(spool) => Ok(spool.apply(change)?),
        }
    }
}

impl Drop for Snapshot {
    fn drop(&mut self) {
        if self.in_place().is_none() {
            self.staging.delete_later(self.bytes);
        }
    }
}

impl Snapshot {
    /// The spool with its data and records, if the staging directory doesn't have them as files.
    pub(super) fn complete_spool(&mut self) -> Result<Option<&Spool>> {
        let Method::Passes(_, Destination::Spool(spool)) = &mut self.method else { return Ok(None) };
        let records = Vec::from_iter(project_records(&self.staging.0));
        Sender::send_beside(&self.staging.0, &records, &mut |change| Ok(spool.apply(change)?))?;
        Ok(Some(spool))
    }

    pub(super) fn in_place(&self) -> Option<&Path> {
        if let Method::InPlace(data, ..) = &self.method { Some(data) } else { None }
    }

    /// Fails if data that is read in place is needed by a task, or was replaced or deleted.
    pub(super) fn check(&self) -> Result<()> {
        let Method::InPlace(data, inode, guard) = &self.method else { return Ok(()) };
        if !data.metadata().is_ok_and(|metadata| metadata.ino() == *inode) {
            return Err(refused("the volume was replaced or deleted while it was read"));
        }
        if guard.is_awaited() { Err(TransferError::Awaited) } else { Ok(()) }
    }
}

fn pause_exceeded(limit: Duration) -> TransferError {
    refused(format!(
        "copying the changed files takes longer than the allowed pause of {}; raise --max_pause, or put the agent's \
         work directory on XFS or btrfs",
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

    /// The resource of a persistent volume.
    pub(super) fn find_resource(&self, volume: &VolumeRef) -> Result<Resource> {
        let view = self.view()?;
        let resource = view.total.volumes().find(|resource| is_volume(resource, volume));
        resource.cloned().ok_or_else(|| refused(format!("this agent has no volume {volume}")))
    }

    /// A volume's data, unless it was never used, and the root of the disk for its copies.
    pub(super) fn locate(&self, volume: &VolumeRef) -> Result<(Option<PathBuf>, PathBuf)> {
        let work_dir = self.paths.work_dir().to_owned();
        if let Some(path) = volume.path() {
            return Ok((NamedVolumes::new(&self.paths).data(&path)?, work_dir));
        }
        let directory = VolumeDir::of(&self.paths, &self.find_resource(volume)?)?;
        Ok((Some(directory.find()?), directory.root.unwrap_or(work_dir)))
    }

    /// The directory with a named volume's data and records.
    pub(super) fn named_directory(&self, volume: &VolumeRef) -> Option<PathBuf> {
        Some(NamedVolumes::new(&self.paths).directory(&volume.path()?))
    }

    /// The containers that mount any of these volumes.
    pub(super) fn users(&self, volumes: &[&VolumeRef]) -> Result<Vec<ContainerId>> {
        let view = self.view()?;
        let store = NamedVolumes::new(&self.paths);
        let paths: Vec<_> = volumes.iter().filter_map(|volume| volume.path()).collect();
        let mut users: BTreeSet<&model::ContainerId> = view
            .containers
            .keys()
            .filter(|id| store.claimed_by(id).iter().any(|path| paths.contains(path)))
            .collect();
        let executor_sandboxes =
            view.executors().map(|executor| (&executor.run, view.resources_of(executor)));
        for (run, resources) in executor_sandboxes.chain(view.running_sandboxes()) {
            if resources.volumes().any(|resource| volumes.iter().any(|volume| is_volume(resource, volume))) {
                users.extend(view.within(&run.container).into_iter().map(|container| &container.id));
            }
        }
        let ids = users.into_iter().filter_map(|id| ContainerId::new(id.as_str()).ok());
        Ok(ids.filter(|id| self.runtime.has_keeper(id)).collect())
    }

    /// Holds back the launches that mount these volumes, after waiting up to [`SETTLE_TIME`] for those in progress.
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

    /// Freezes all containers that use the volumes, or none of them, and retries until [`SETTLE_TIME`] has passed.
    /// Returns the containers, and the start of the pause.
    fn freeze(
        &self,
        job: &Job,
        volumes: &[&VolumeRef],
        max_pause: Duration,
    ) -> Result<(Vec<ContainerId>, Instant)> {
        let deadline = Instant::now() + SETTLE_TIME;
        loop {
            let users = self.users(volumes)?;
            let paused_at = Instant::now();
            let Err(error) = users.iter().try_for_each(|id| self.runtime.pause(id, max_pause)) else {
                return Ok((users, paused_at));
            };
            self.thaw(&users);
            if error.kind() == io::ErrorKind::Unsupported || paused_at > deadline {
                return Err(refused(format!("can't pause a container that uses the volume: {error}")));
            }
            if paused_at.elapsed() >= max_pause {
                return Err(pause_exceeded(max_pause));
            }
            // A pause that a cancellation can interrupt.
            job.wait(RETRY_INTERVAL, || Ok(false))?;
        }
    }

    /// Decides how a volume is read, and creates its staging directory. `planned_bytes` has the space that the copies
    /// planned so far take on each disk; this one's is added.
    fn plan_snapshot(
        &self,
        job: &Job,
        volume: &VolumeRef,
        reading: Reading,
        planned_bytes: &mut BTreeMap<PathBuf, u64>,
    ) -> Result<Snapshot> {
        let (data, root) = self.locate(volume)?;
        let bytes = data.as_deref().map_or(Ok(0), size_of_tree)?;
        job.progress.send_modify(|progress| progress.total += bytes);

        let created = Staging::create(&root, None);
        let is_writable = created.is_ok();
        // An unused volume can still be saved from a disk that has turned read-only.
        let staging = created.or_else(|_| Staging::create(&self.runtime_dir, None))?;
        let is_reflinked = can_reflink(&staging.0);

        let needed = planned_bytes.entry(root.clone()).or_default();
        let spare = self.await_spare(&root, if is_reflinked { 0 } else { *needed + bytes });
        let has_room = is_writable && (is_reflinked || *needed + bytes < spare);

        let prefers_in_place = reading == Reading::InPlace || (reading == Reading::SpoolIfRoom && !has_room);
        if prefers_in_place {
            let guard = Transfers::hold(job, &[volume])?;
            if let Some(data) = data.clone()
                && self.users(&[volume])?.is_empty()
            {
                self.copy_records(volume, &staging)?;
                let inode = data.metadata()?.ino();
                return Ok(Snapshot { staging, bytes, method: Method::InPlace(data, inode, guard), root });
            }
        }

        *needed += bytes;
        if !has_room {
            let why = if is_writable {
                describe_shortage(*needed, spare)
            } else {
                "the agent's disk takes no copy of the volume; repair it".to_owned()
            };
            return Err(refused(format!("{why}, or stop its users")));
        }

        let method = if is_reflinked {
            Method::Reflink
        } else if reading == Reading::SpoolIfRoom && data.is_some() {
            Method::Passes(Sender::default(), Destination::Spool(Spool::new(&staging.0)?))
        } else {
            Method::Passes(Sender::default(), Destination::Tree(Receiver::new(&staging.0)?))
        };
        Ok(Snapshot { staging, bytes, method, root })
    }

    /// Copies a named volume's project records to the staging directory. Only a launch changes them.
    fn copy_records(&self, volume: &VolumeRef, staging: &Staging) -> Result<()> {
        if let Some(directory) = self.named_directory(volume) {
            for name in project_records(&directory) {
                fs::copy(directory.join(name), staging.0.join(name))?;
            }
        }
        Ok(())
    }

    /// Copies a volume ahead while its writers run, or what is left once they have stopped. `check` can abort the copy.
    fn copy(
        &self,
        job: &Job,
        volume: &VolumeRef,
        copy: &mut Snapshot,
        writers: Writers,
        check: &dyn Fn() -> Result<()>,
    ) -> Result<()> {
        let Some(data) = self.locate(volume)?.0 else { return Ok(()) };
        self.copy_directory(job, &data, copy, writers, check)
    }

    /// Copies an [orphaned directory](orphans) to the trash, and returns the id of the entry.
    pub(super) fn copy_orphan(&self, job: &Job, volume: &VolumeRef, role: &str) -> Result<String> {
        let mut candidates = orphans::list(&self.paths, &self.view()?.total).into_iter();
        let orphan = candidates.find(|orphan| orphan.role == volume.role && orphan.volume == volume.name);
        let orphan = orphan.ok_or_else(|| refused("this agent has no such orphaned directory"))?;
        let data = fs::canonicalize(&orphan.path)?;
        let bytes = size_of_tree(&data)?;
        job.progress.send_modify(|progress| progress.total = bytes);
        let staging = Staging::create(&orphan.root, None)?;
        let spare = self.await_spare(&orphan.root, bytes);
        let method = if can_reflink(&staging.0) {
            Method::Reflink
        } else if bytes >= spare {
            return Err(refused(describe_shortage(bytes, spare)));
        } else {
            Method::Passes(Sender::default(), Destination::Tree(Receiver::new(&staging.0)?))
        };
        let mut copy = Snapshot { staging, bytes, method, root: orphan.root.clone() };
        self.copy_directory(job, &data, &mut copy, Writers::Stopped, &|| Ok(()))?;
        copy.staging.sync()?;
        Ok(Trash::new(&self.paths).add_copy(&orphan, role, &copy.staging.data())?)
    }

    /// Runs one phase of a copy, by the snapshot's method and by whether the writers run. Fails if the disk fills up.
    fn copy_directory(
        &self,
        job: &Job,
        data: &Path,
        copy: &mut Snapshot,
        writers: Writers,
        check: &dyn Fn() -> Result<()>,
    ) -> Result<()> {
        let checked_at = Cell::new(Instant::now());
        let check = || {
            if checked_at.get().elapsed() > ROOM_CHECK_INTERVAL {
                checked_at.set(Instant::now());
                if self.await_spare(&copy.root, 0) == 0 {
                    return Err(refused(DISK_FULL));
                }
            }
            job.require_wanted().and_then(|()| check())
        };

        match (&mut copy.method, writers) {
            (Method::Passes(sender, destination), Writers::Running) if copy.bytes > SMALL_VOLUME => {
                relay(|change| destination.apply(change), |sink| sender.copy_ahead(data, sink, &check))
            }
            (Method::Passes(sender, destination), Writers::Stopped) => relay(
                |change| destination.apply(change),
                |sink| sender.pass(data, writers, sink, &check).map(drop),
            ),
            (Method::Reflink, Writers::Stopped) => {
                let mut cp = program("cp")?;
                cp.args(["-a", "-x", "-T", "--reflink=auto"]).arg(data).arg(copy.staging.data());
                run(job, &mut cp, check)
            }
            // Reflinks and small volumes need no pass ahead, and data that is read in place needs no copy.
            _ => Ok(()),
        }
    }

    /// Takes snapshots of volumes as of one moment: copies ahead, freezes their containers, copies the rest, and thaws.
    /// The pause waits for `may_pause`, whose failure also ends the copy ahead.
    pub(super) fn snapshot(
        &self,
        job: &Job,
        volumes: &[&VolumeRef],
        max_pause: Duration,
        reading: Reading,
        may_pause: &dyn Fn() -> Result<bool>,
    ) -> Result<Vec<Snapshot>> {
        job.progress.send_modify(|progress| progress.total = 0);
        let mut planned_bytes = BTreeMap::new();
        let planned =
            volumes.iter().map(|volume| self.plan_snapshot(job, volume, reading, &mut planned_bytes));
        let mut snapshots = planned.collect::<Result<Vec<Snapshot>>>()?;

        let (in_place, mut copies): (Vec<_>, Vec<_>) = volumes
            .iter()
            .copied()
            .zip(&mut snapshots)
            .partition(|(_, snapshot)| snapshot.in_place().is_some());
        let is_ready =
            || in_place.iter().try_for_each(|(_, snapshot)| snapshot.check()).and_then(|()| may_pause());
        for (volume, copy) in &mut copies {
            self.copy(job, volume, copy, Writers::Running, &|| is_ready().map(drop))?;
        }
        job.wait(Duration::MAX, is_ready)?;

        let copied: Vec<&VolumeRef> = copies.iter().map(|(volume, _)| *volume).collect();
        let _turn = lock(&self.pause_turn);
        let _guard = Transfers::hold(job, &copied)?;
        copies.iter().try_for_each(|(volume, copy)| self.copy_records(volume, &copy.staging))?;

        let (frozen, paused_at) = self.freeze(job, &copied, max_pause)?;
        let check = || {
            if !frozen.is_empty() && paused_at.elapsed() >= max_pause {
                return Err(pause_exceeded(max_pause));
            }
            Ok(())
        };
        let result = copies
            .into_iter()
            .try_for_each(|(volume, copy)| self.copy(job, volume, copy, Writers::Stopped, &check));

        let was_frozen = self.thaw(&frozen);
        let pause = if frozen.is_empty() { Duration::ZERO } else { paused_at.elapsed() };
        job.progress.send_modify(|progress| progress.pause_secs = pause.as_secs_f64());

        result?;
        if was_frozen {
            Ok(snapshots)
        } else if pause >= max_pause {
            Err(pause_exceeded(max_pause))
        } else {
            Err(refused("a stop or an exec session has ended the pause during the copy; try again"))
        }
    }
}
