//! The caller's part of a launch: the container's directory, the keeper's process, the first connection.
use std::fs::{self, DirBuilder, File, OpenOptions};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::{DirBuilderExt, MetadataExt, OpenOptionsExt, PermissionsExt, symlink};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use rustix::fs::{MemfdFlags, SealFlags, fcntl_add_seals, memfd_create};
use rustix::net::{RecvFlags, recv};
use serde::Serialize;

use crate::config::{ContainerDir, RuntimeConfig};
use crate::host::Host;
use crate::isolators::apparmor;
use crate::kernel::linux::Linux;
use crate::launch_request::{LaunchRequest, MAX_LAUNCH_REQUEST};
use crate::liveness::{self, KeeperState, wait_until};
use crate::outcome::{ExitRecord, Failure};
use crate::plan;
use crate::protocol::{self, Decoder, ProtocolError, Report};
use crate::spec::{ContainerId, ContainerSpec};
use crate::zygote::{FORK_TIMEOUT, ForkError, KeeperFds, Zygote};

/// Number of zygotes that are tried for one launch.
const MAX_ZYGOTES: usize = 3;

/// How long a starting or running keeper may take to lock its log and to respond. On a host that has just booted, and
/// starts hundreds at once, some seconds are normal.
pub(crate) const KEEPER_START_TIMEOUT: Duration = Duration::from_secs(30);

/// Starts containers and finds them again. Cheap to share. All methods block, but only for as long as forking a process
/// takes (at most half a minute if that hangs).
#[derive(Debug)]
pub struct Runtime {
    pub(crate) config: RuntimeConfig,
    pub(crate) host: Host,
    pub(crate) executable: OwnedFd,
    /// The process that forks the keepers, from the first launch on.
    zygote: Mutex<Option<Zygote>>,
    /// Held during a request to the keeper of a running container.
    pub(crate) requests: Mutex<()>,
}

/// Why a container could not be launched.
#[derive(Debug, thiserror::Error)]
pub enum LaunchError {
    /// A container of this name, or its directory, still exists.
    #[error("the container {0} exists already; clean it up first")]
    Exists(ContainerId),
    /// The runtime directory can't be used.
    #[error("can't prepare {path}")]
    Directory { path: PathBuf, source: io::Error },
    /// The keeper could not be spawned.
    #[error("can't spawn the keeper of {id}")]
    Spawn { id: ContainerId, source: io::Error },
    /// The start failed. Only the container's directory with this record is left.
    #[error("the container {id} can't be started: {failure}")]
    Failed { id: ContainerId, failure: Failure },
    /// The keeper exited without a report.
    #[error("the keeper of {id} exited without a report; see keeper.log in its runtime directory")]
    KeeperLost {
        id: ContainerId,
        /// Error of the connection.
        source: io::Error,
    },
    /// The read timeout of the connection expired. The keeper may still run.
    #[error(
        "the keeper of {0} did not report in time; the host may be overloaded, or see keeper.log in its runtime directory"
    )]
    KeeperSilent(ContainerId),
}

/// A running command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Started {
    /// Its process id on the host.
    pub pid: u32,
    /// Milliseconds since 1970.
    pub at_ms: u64,
}

impl Runtime {
    /// Creates a runtime on a probed host. It keeps a read-only, detached mount of the executable (or a sealed copy of
    /// it), so that neither an upgrade nor a task can change the program of keepers.
    ///
    /// # Errors
    /// When the runtime directory can't be made with mode 0700, or the executable can't be opened.
    pub fn new(config: RuntimeConfig, host: Host) -> Result<Self, LaunchError> {
        let directory_error = |path: &Path, source| LaunchError::Directory { path: path.to_owned(), source };
        for path in [&config.runtime_dir, &config.containers()] {
            private_dir(path).map_err(|source| directory_error(path, source))?;
        }
        let program = config.executable.as_path();
        let executable = hold_executable(program).map_err(|source| directory_error(program, source))?;
        Ok(Self { config, host, executable, zygote: Mutex::new(None), requests: Mutex::new(()) })
    }

    /// The result of probing the host.
    #[must_use]
    pub fn host(&self) -> &Host {
        &self.host
    }

    /// Spawns the keeper of a new container. Returns as soon as the keeper runs independently; the handle's connection
    /// reports whether the command runs.
    ///
    /// # Errors
    /// [`LaunchError::Failed`] for a spec that no host could run, or if a container whose network, IPC or limits it is to
    /// share doesn't run; otherwise when the directory or the process can't be created. Nothing is left behind then.
    pub fn launch(&self, spec: &ContainerSpec) -> Result<KeeperHandle, LaunchError> {
        let failed = |failure| LaunchError::Failed { id: spec.id.clone(), failure };
        plan::check(spec).map_err(failed)?;
        let parents = self.find_parents(spec).map_err(failed)?;
        let outer_cgroup = self.outer_cgroup(spec).map_err(failed)?;
        apparmor::load_for(spec);
        let directory = self.config.directory(&spec.id);
        make_dir(&directory, &spec.id)?;
        let config = self.config.clone();
        let layout = self.host.layout.clone();
        let mut request = LaunchRequest { config, layout, spec: spec.clone(), parents, outer_cgroup };
        // Mesos: on v2 an image comes with a cgroup namespace, without which programs don't find their limits.
        request.spec.isolation.cgroup |= spec.rootfs.is_image() && !request.layout.is_hybrid();

        self.spawn(&request, &directory).map_err(|source| {
            let _ = fs::remove_dir_all(directory.path());
            LaunchError::Spawn { id: spec.id.clone(), source }
        })
    }

    /// Starts the keeper, and tries again with a new zygote if the old one is gone.
    fn spawn(&self, request: &LaunchRequest, directory: &ContainerDir) -> io::Result<KeeperHandle> {
        if request.spec.shares_limits_with.is_some() {
            // Record the outer cgroup, since later callers know only the container's id.
            symlink(&request.outer_cgroup, directory.join(ContainerDir::OUTER_CGROUP))?;
        }
        let mut tries = 0;
        loop {
            tries += 1;
            match self.try_spawn(request, directory) {
                Ok(handle) => return Ok(handle),
                Err(ForkError::ZygoteGone(why)) if tries < MAX_ZYGOTES => {
                    tracing::warn!("{why}; restarting it");
                    // The next attempt creates the log exclusively.
                    fs::remove_file(directory.join(ContainerDir::LOG))?;
                }
                Err(
                    ForkError::ZygoteGone(error) | ForkError::Failed(error) | ForkError::NoResponse(error),
                ) => return Err(error),
            }
        }
    }

    /// Asks the zygote once to fork a keeper. `ForkError::ZygoteGone` means that none was forked, so a retry is safe.
    fn try_spawn(
        &self,
        request: &LaunchRequest,
        directory: &ContainerDir,
    ) -> Result<KeeperHandle, ForkError> {
        let log_path = directory.join(ContainerDir::LOG);
        let file = request_file(request).map_err(ForkError::Failed)?;
        let log = open_log(&log_path).map_err(ForkError::Failed)?;
        let (caller_end, keeper_end) = UnixStream::pair().map_err(ForkError::Failed)?;

        let forked = self.fork([file.as_fd(), keeper_end.as_fd(), log.as_fd()]);
        if let Err(ForkError::NoResponse(error)) = forked {
            // The zygote was killed. Once this process has released its own lock, the keeper's lock shows whether the
            // keeper was forked before.
            drop((keeper_end, log));
            let settled_state =
                || Some(liveness::keeper_state(&log_path)).filter(|state| *state != KeeperState::Starting);
            match wait_until(KEEPER_START_TIMEOUT, settled_state) {
                // A short command may have exited meanwhile: then its keeper has sent a report.
                Some(KeeperState::Gone) if !has_report(&caller_end) => {
                    return Err(ForkError::ZygoteGone(error));
                }
                Some(_) => {}
                None => return Err(ForkError::NoResponse(error)),
            }
        } else {
            forked?;
        }
        Ok(KeeperHandle::new(request.spec.id.clone(), caller_end))
    }

    /// Forks a keeper from the zygote, which is started if it doesn't run.
    fn fork(&self, fds: KeeperFds<BorrowedFd<'_>>) -> Result<(), ForkError> {
        let mut slot = self.zygote.lock().unwrap_or_else(PoisonError::into_inner);
        let mut zygote = match slot.take() {
            Some(zygote) => zygote,
            None => Zygote::start(&self.executable, &self.config.supervise_args, FORK_TIMEOUT)
                .map_err(ForkError::Failed)?,
        };
        let forked = zygote.fork(fds);
        let is_zygote_alive = matches!(forked, Ok(()) | Err(ForkError::Failed(_)));
        if is_zygote_alive {
            *slot = Some(zygote);
        }
        forked
    }
}

/// Whether a keeper has sent its greeting, which it does before it creates any process.
fn has_report(socket: &UnixStream) -> bool {
    let received = recv(socket, &mut [0], RecvFlags::PEEK | RecvFlags::DONTWAIT);
    received.is_ok_and(|(length, _)| length > 0)
}

/// Creates a keeper's log, with the lock that marks the keeper as starting.
fn open_log(path: &Path) -> io::Result<File> {
    let log = OpenOptions::new().append(true).create_new(true).mode(0o600).open(path)?;
    liveness::mark_starting(&log)?;
    Ok(log)
}

/// A connection to a container's keeper. Dropping it closes only the connection.
#[derive(Debug)]
pub struct KeeperHandle {
    id: ContainerId,
    stream: UnixStream,
    decoder: Decoder,
}

impl KeeperHandle {
    /// Wraps a connection that [`Runtime::connect`] returned.
    #[must_use]
    pub fn new(id: ContainerId, stream: UnixStream) -> Self {
        Self { id, stream, decoder: Decoder::default() }
    }

    #[must_use]
    pub fn id(&self) -> &ContainerId {
        &self.id
    }

    /// The raw connection, for a caller with its own event loop. Take it before anything is read, as decoded reports
    /// would be lost.
    #[must_use]
    pub fn into_stream(self) -> UnixStream {
        self.stream
    }

    /// Sends a command.
    pub fn send<M: Serialize>(&mut self, command: &M) -> io::Result<()> {
        let frame = protocol::encode(command).map_err(io::Error::other)?;
        self.stream.write_all(&frame)
    }

    /// Waits for the next report.
    ///
    /// # Errors
    /// `UnexpectedEof` when the keeper is gone.
    pub fn report(&mut self) -> io::Result<Report> {
        let mut buffer = [0; 4096];
        loop {
            let report: Result<_, ProtocolError> = self.decoder.next();
            if let Some(report) = report.map_err(io::Error::other)? {
                return Ok(report);
            }
            match self.stream.read(&mut buffer)? {
                0 => return Err(io::ErrorKind::UnexpectedEof.into()),
                length => self.decoder.feed(&buffer[..length]),
            }
        }
    }

    /// Waits until the command runs, or has run.
    ///
    /// # Errors
    /// [`LaunchError::Failed`] when it never did.
    pub fn wait_started(&mut self) -> Result<Started, LaunchError> {
        loop {
            match self.next()? {
                Report::Started { pid, at_ms } => return Ok(Started { pid, at_ms }),
                Report::Exited(record) => {
                    return Ok(Started { pid: record.pid, at_ms: record.started_at_ms });
                }
                _ => {}
            }
        }
    }

    /// Waits until the command exits.
    ///
    /// # Errors
    /// [`LaunchError::Failed`] when it never ran.
    pub fn wait_exit(&mut self) -> Result<ExitRecord, LaunchError> {
        loop {
            if let Report::Exited(record) = self.next()? {
                return Ok(record);
            }
        }
    }

    /// The next report. A failed start is returned as an error.
    fn next(&mut self) -> Result<Report, LaunchError> {
        match self.report() {
            Ok(Report::Failed(failure)) => Err(LaunchError::Failed { id: self.id.clone(), failure }),
            Err(error) if matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::TimedOut) => {
                Err(LaunchError::KeeperSilent(self.id.clone()))
            }
            report => report.map_err(|source| LaunchError::KeeperLost { id: self.id.clone(), source }),
        }
    }
}

fn make_dir(directory: &ContainerDir, id: &ContainerId) -> Result<(), LaunchError> {
    DirBuilder::new().mode(0o700).create(directory.path()).map_err(|source| match source.kind() {
        io::ErrorKind::AlreadyExists => LaunchError::Exists(id.clone()),
        _ => LaunchError::Directory { path: directory.path().to_owned(), source },
    })
}

/// Creates a directory that only root can enter, regardless of the umask and of its previous owner.
fn private_dir(path: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(path)?;
    let metadata = fs::symlink_metadata(path)?;
    if !metadata.is_dir() || metadata.uid() != rustix::process::geteuid().as_raw() {
        return Err(io::Error::other("it must be a directory that belongs to the user of this process"));
    }
    if metadata.permissions().mode() & 0o7777 != 0o700 {
        fs::set_permissions(path, fs::Permissions::from_mode(0o700))?;
    }
    Ok(())
}

/// Opens the executable from which keepers are started, so that it can't be written to (CVE-2019-5736: a container
/// could write to it through `/proc/PID/exe`).
fn hold_executable(path: &Path) -> io::Result<OwnedFd> {
    Linux.read_only_clone(path).or_else(|_| sealed_copy(path))
}

fn sealed_copy(path: &Path) -> io::Result<OwnedFd> {
    let copy = memfd_create("tepui", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING)?;
    let mut copy = File::from(copy);
    io::copy(&mut File::open(path)?, &mut copy)?;
    seal(&copy)?;
    Ok(copy.into())
}

fn seal(file: &File) -> io::Result<()> {
    let seals = SealFlags::WRITE | SealFlags::GROW | SealFlags::SHRINK | SealFlags::SEAL;
    Ok(fcntl_add_seals(file, seals)?)
}

/// The launch request as JSON in a sealed memory file.
fn request_file(request: &LaunchRequest) -> io::Result<OwnedFd> {
    let bytes = serde_json::to_vec(request)?;
    if u64::try_from(bytes.len()).is_ok_and(|length| length >= MAX_LAUNCH_REQUEST) {
        return Err(io::Error::other(format!("the spec is longer than {MAX_LAUNCH_REQUEST} bytes")));
    }
    // Linux before 6.3 refuses `NOEXEC_SEAL`.
    let mut file = File::from(
        memfd_create("job", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING | MemfdFlags::NOEXEC_SEAL)
            .or_else(|_| memfd_create("job", MemfdFlags::CLOEXEC | MemfdFlags::ALLOW_SEALING))?,
    );
    file.write_all(&bytes)?;
    seal(&file)?;
    Ok(file.into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_keeper_is_not_reported_as_exited() {
        let (stream, keeper_end) = UnixStream::pair().unwrap();
        stream.set_read_timeout(Some(Duration::from_millis(1))).unwrap();
        let mut keeper = KeeperHandle::new(ContainerId::new("c").unwrap(), stream);
        assert!(matches!(keeper.wait_started(), Err(LaunchError::KeeperSilent(_))));

        drop(keeper_end);
        assert!(matches!(keeper.wait_started(), Err(LaunchError::KeeperLost { .. })));
    }
}
