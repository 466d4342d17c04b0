//! Finds the containers of a previous run: those that still run, the outcome of the others, and leftovers to clean up.
use std::fs::{self, File};
use std::io::{self, Read};
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::time::Duration;

use rustix::process::{Pid, PidfdFlags, Signal, pidfd_open, pidfd_send_signal};

use crate::cgroups::{Cgroups, Error as CgroupError, Statistics};
use crate::config::ContainerDir;
use crate::keeper::{finish, through_dir};
use crate::launch::{KEEPER_START_TIMEOUT, KeeperHandle, Runtime};
use crate::liveness::{self, KeeperState, wait_until};
use crate::outcome::{ContainerOutcome, Failure, OrFailure, Stage};
use crate::protocol::Command;
use crate::spec::{ContainerId, ContainerSpec};

/// How long removing a cgroup is tried, and how long to wait for a keeper that is about to exit.
const CLEANUP_TIMEOUT: Duration = Duration::from_secs(5);

/// Timeout for a container's exit after SIGKILL. Mesos: `--cgroups_destroy_timeout`, 60 s.
const KILL_TIMEOUT: Duration = Duration::from_secs(60);

/// Longest record that is read, in bytes.
const MAX_RECORD: u64 = 1 << 20;

/// A container whose directory was found.
#[derive(Debug)]
pub struct RecoveredContainer {
    pub id: ContainerId,
    pub state: ContainerState,
}

/// State of a container found after a restart.
#[derive(Debug)]
pub enum ContainerState {
    /// Its keeper runs; this is a connection to it.
    Running(UnixStream),
    /// It exited, or never ran, while no caller was connected.
    Ended(ContainerOutcome),
    /// Its keeper died without a record (it was killed, or the host was restarted). Unsupervised processes may still
    /// run; [`Runtime::cleanup`] kills them.
    Lost,
    /// The launch was aborted before the keeper had created any process. No process of the container has ever run, and
    /// none will.
    NeverStarted,
}

/// Why a container's leftovers could not be removed.
#[derive(Debug, thiserror::Error)]
pub enum CleanupError {
    /// The keeper still runs.
    #[error("the container {0} still has a keeper; kill it first")]
    Running(ContainerId),
    /// The container has survived SIGKILL.
    #[error(
        "it is still there {} s after SIGKILL; look for its processes in state D (ps), which wait for a disk or a network mount",
        KILL_TIMEOUT.as_secs()
    )]
    Unkillable,
    /// Processes could not be killed or cgroups not removed.
    #[error("can't remove the cgroups of {id}")]
    Cgroups { id: ContainerId, source: CgroupError },
    /// The directory could not be removed.
    #[error("can't remove {path}")]
    Directory { path: PathBuf, source: io::Error },
}

impl Runtime {
    /// The ids of all containers with state on this host, sorted.
    #[must_use]
    pub fn containers(&self) -> Vec<ContainerId> {
        let Ok(entries) = fs::read_dir(self.config.containers()) else { return Vec::new() };
        let ids = entries
            .flatten()
            .filter_map(|entry| ContainerId::new(entry.file_name().into_string().ok()?).ok());
        let mut ids: Vec<ContainerId> = ids.collect();
        ids.sort();
        ids
    }

    /// The states of all containers with state on this host, sorted by id.
    #[must_use]
    pub fn recover(&self) -> Vec<RecoveredContainer> {
        self.containers().into_iter().map(|id| RecoveredContainer { state: self.find(&id), id }).collect()
    }

    /// Determines a container's state. Kills a keeper that doesn't accept a connection in time.
    fn find(&self, id: &ContainerId) -> ContainerState {
        // Waits for a keeper that is being started or has not opened its socket yet, and for one that has closed it and
        // is about to exit.
        let state = wait_until(KEEPER_START_TIMEOUT, || {
            // Check the keeper before the record: one that exits in between has written its record by then.
            let has_keeper = self.has_keeper(id);
            if let Some(outcome) = self.outcome(id) {
                return Some(ContainerState::Ended(outcome));
            }
            let connection = self.connect(id);
            if has_keeper {
                return connection.ok().map(ContainerState::Running);
            }
            let may_have_run = finish::has_reserved(&self.config.directory(id));
            Some(if may_have_run { ContainerState::Lost } else { ContainerState::NeverStarted })
        });
        state.unwrap_or_else(|| {
            self.kill_unresponsive_keeper(id);
            ContainerState::Lost
        })
    }

    /// Kills a keeper that hasn't responded in all that time (stopped or stuck), as it doesn't supervise its container
    /// any more. The container is cleaned up afterwards.
    fn kill_unresponsive_keeper(&self, id: &ContainerId) {
        let KeeperState::Running(pid) = self.keeper_state(id) else { return };
        tracing::error!(container = %id, pid, "tepui-keeper of this container does not respond; killing it. The task's exit status is unknown");
        let Some(pid) = Pid::from_raw(pid) else { return };
        let Ok(pidfd) = pidfd_open(pid, PidfdFlags::empty()) else { return };
        // Checks again that the pid still belongs to the keeper.
        if self.keeper_state(id) == KeeperState::Running(pid.as_raw_nonzero().get()) {
            let _ = pidfd_send_signal(&pidfd, Signal::KILL);
        }
        let _ = wait_until(CLEANUP_TIMEOUT, || (!self.has_keeper(id)).then_some(()));
    }

    fn keeper_state(&self, id: &ContainerId) -> KeeperState {
        liveness::keeper_state(&self.config.directory(id).join(ContainerDir::LOG))
    }

    /// Whether a container's keeper runs or is being started.
    #[must_use]
    pub fn has_keeper(&self, id: &ContainerId) -> bool {
        self.keeper_state(id) != KeeperState::Gone
    }

    /// The exit record that a keeper has written.
    #[must_use]
    pub fn outcome(&self, id: &ContainerId) -> Option<ContainerOutcome> {
        let mut text = Vec::with_capacity(4096);
        let file = File::open(self.config.directory(id).join(ContainerDir::EXIT)).ok()?;
        file.take(MAX_RECORD).read_to_end(&mut text).ok()?;
        serde_json::from_slice(&text).ok()
    }

    /// Reads a container's current resource usage without its keeper, which is faster for many containers. On a hybrid
    /// host only the keeper has the counters of memory pressure ([`crate::protocol::Command::Statistics`]).
    ///
    /// # Errors
    /// An existing file of its cgroups can't be read. Without cgroups all figures are absent.
    pub fn statistics(&self, id: &ContainerId) -> Result<Statistics, CgroupError> {
        self.cgroups(id)?.statistics()
    }

    /// The ids of a container's processes.
    ///
    /// # Errors
    /// Its cgroups can't be read.
    pub fn processes(&self, id: &ContainerId) -> Result<Vec<i32>, CgroupError> {
        self.cgroups(id)?.processes()
    }

    /// The cgroup in which a new container gets its own, relative to each hierarchy's root: the runtime's, or one in that
    /// of the container whose limits it shares.
    pub(crate) fn outer_cgroup(&self, spec: &ContainerSpec) -> Result<String, Failure> {
        let Some(outer) = &spec.shares_limits_with else { return Ok(self.config.cgroups_root.clone()) };
        let cgroups = self.cgroups(outer).or_failure(Stage::Cgroup, "can't share limits")?;
        if cgroups.exists() {
            return Ok(cgroups.inner_root());
        }
        let message = format!("the container {outer}, whose limits it should share, is not running");
        Err(Failure::refused(Stage::Cgroup, message))
    }

    /// The cgroups of a container, in that of another one or below the current or an earlier root.
    pub(crate) fn cgroups(&self, id: &ContainerId) -> Result<Cgroups, CgroupError> {
        let open = |root: &str| Cgroups::open(&self.host.layout, root, id);
        if let Ok(outer) = fs::read_link(self.config.directory(id).join(ContainerDir::OUTER_CGROUP)) {
            return open(&outer.to_string_lossy());
        }
        let current = open(&self.config.cgroups_root)?;
        if current.exists() {
            return Ok(current);
        }
        let mut earlier = self.config.earlier_cgroups_roots.iter().filter_map(|root| open(root).ok());
        Ok(earlier.find(Cgroups::exists).unwrap_or(current))
    }

    /// Updates the memory protection of the cgroups around all containers to the sum of their requests. Must be called
    /// whenever containers have started or exited.
    pub fn protect_requests(&self) -> Result<(), CgroupError> {
        let mut roots = std::iter::once(&self.config.cgroups_root).chain(&self.config.earlier_cgroups_roots);
        roots.try_for_each(|root| self.host.layout.protect_requests(root))
    }

    /// Opens a new connection to a container's keeper. The first report is a greeting; the second, if there is one, is
    /// the latest event.
    ///
    /// # Errors
    /// `NotFound` or `ConnectionRefused` when no keeper listens.
    pub fn connect(&self, id: &ContainerId) -> io::Result<UnixStream> {
        if !self.has_keeper(id) {
            return Err(io::ErrorKind::ConnectionRefused.into());
        }
        through_dir(&self.config.directory(id).join(ContainerDir::SOCKET), |short| UnixStream::connect(short))
    }

    /// Sends SIGKILL to a container that has a keeper, waits until both have exited, and [cleans up](Self::cleanup).
    pub fn destroy(&self, id: &ContainerId) -> Result<(), CleanupError> {
        if let Ok(stream) = self.connect(id) {
            // Fails only for a timeout of zero.
            let _ = stream.set_read_timeout(Some(KILL_TIMEOUT));
            let mut keeper = KeeperHandle::new(id.clone(), stream);
            // Fails if the container is exiting already.
            let _ = keeper.send(&Command::Kill { grace_ms: Some(0), why: None });
            // Read reports until the keeper closes the connection, or the read times out.
            let read_error = std::iter::repeat_with(|| keeper.report()).find_map(Result::err);
            if read_error.is_some_and(|error| {
                matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut)
            }) {
                return Err(CleanupError::Unkillable);
            }
        }
        self.cleanup(id)
    }

    /// Removes the leftovers of a container: processes, cgroups, its directory. Missing ones are not an error.
    ///
    /// # Errors
    /// [`CleanupError::Running`] while its keeper runs; otherwise the part that could not be removed.
    pub fn cleanup(&self, id: &ContainerId) -> Result<(), CleanupError> {
        // A keeper that has written its record is about to exit.
        let timeout = if self.outcome(id).is_some() { CLEANUP_TIMEOUT } else { Duration::ZERO };
        wait_until(timeout, || (!self.has_keeper(id)).then_some(()))
            .ok_or_else(|| CleanupError::Running(id.clone()))?;
        let failed = |source| CleanupError::Cgroups { id: id.clone(), source };
        let cgroups = self.cgroups(id).map_err(failed)?;
        if cgroups.exists() {
            cgroups.kill().and_then(|()| cgroups.remove(CLEANUP_TIMEOUT)).map_err(failed)?;
        }
        let path = self.config.directory(id).path().to_owned();
        match fs::remove_dir_all(&path) {
            Err(source) if source.kind() != io::ErrorKind::NotFound => {
                Err(CleanupError::Directory { path, source })
            }
            _ => Ok(()),
        }
    }
}
