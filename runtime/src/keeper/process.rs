//! A process that is about to run a command in a container: the steps that the container's first process and commands
//! that join have in common.
//!
//! The [`super::builder`] becomes the first process. It may use namespaces of other containers ([`super::parents`]),
//! and makes the other ones and the root filesystem. Then libcontainer's init takes the command's rights
//! ([`super::handover`]). Commands that join ([`super::join`]) enter the namespaces of a running container and take the
//! same rights: both follow [`crate::plan`].
//!
//! | step | first process | command that joins |
//! |---|---|---|
//! | [`leave_keeper`] | protected from the container, in its cgroups | the same |
//! | namespaces | new ones, or another container's | the container's |
//! | root filesystem | mounted | the container's |
//! | [`ContainerProcess::begin_setup`] | input and output, groups, seccomp filter | the same |
//! | user, capabilities, no-new-privileges | libcontainer's init | [`super::join`], with libcontainer's functions |
//! | [`ContainerProcess::finish_setup`] | working directory, program, terminal | the same |
//! | [`ContainerProcess::execute`] | resource limits, the small init with the command | the same |
use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::path::{Path, PathBuf};

use caps::CapSet;
use caps::errors::CapsError;
use nix::errno::Errno;
use nix::unistd::execve;
use rustix::fs::{Access, access};
use rustix::process::DumpableBehavior;

use super::{program, terminal};
use crate::cgroups::Cgroups;
use crate::descriptors;
use crate::init::{self, InitReport};
use crate::isolators::rlimits::{self, ParsedRlimit};
use crate::isolators::seccomp::Filter;
use crate::kernel::linux;
use crate::outcome::{Failure, OrFailure, Stage};
use crate::plan::{self, ExecUser};
use crate::spec::{ContainerSpec, WindowSize};

/// Message of a failure.
pub(super) const NOT_IN_CGROUP: &str = "can't put a process into the container's cgroup";
/// Message of a failure.
const NO_STDIO: &str = "can't set up the command's input and output";

/// A function of tepui that runs in a container instead of a program; it receives `argv` and returns the exit code. It
/// needs no file of the image. It is in all namespaces of the container except the pid namespace, so it must not use
/// `/proc/self`.
pub(crate) type Function = fn(&[String]) -> i32;

/// Descriptors 0, 1 and 2 of a command.
pub(crate) enum Stdio {
    /// Existing descriptors; missing ones become the container's own `/dev/null`.
    Files([Option<OwnedFd>; 3]),
    /// A new terminal. Its controlling end is sent to the keeper with the reports.
    Terminal(WindowSize),
}

/// What a process in a container does.
pub(super) enum Action {
    /// It executes a program.
    Execute {
        /// The small init in front of it; `None` when the program is an init itself.
        init: Option<OwnedFd>,
        /// Without a slash it is looked up in `PATH`, inside the container.
        program: String,
        args: Vec<CString>,
        env: Vec<CString>,
    },
    /// It keeps the container until that is killed.
    Wait { init: OwnedFd, env: Vec<CString> },
    /// It calls a function with these arguments.
    Call(Function, Vec<String>),
}

/// A process in the container's namespaces, with its root filesystem. The methods are called in their order.
pub(super) struct ContainerProcess {
    /// The user that the command runs as.
    pub identity: ExecUser,
    pub action: Action,
    pub stdio: Stdio,
    /// A terminal becomes the controlling one here, not in the command's own session.
    pub controls_terminal: bool,
    pub cwd: PathBuf,
    /// Starts in `/` if the user has no access to `cwd`.
    pub may_start_in_root: bool,
    /// Limits that [`rlimits::raise`] returned.
    pub limits: Vec<ParsedRlimit>,
}

/// Makes a forked keeper a process of the container: protected from the processes there, killed with the keeper until
/// its command runs, and in the container's cgroups. `keeper` is the keeper's pid, or 0 in another pid namespace.
pub(super) fn leave_keeper(keeper: i32, cgroups: &Cgroups) -> Result<(), Failure> {
    rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable)
        .map_err(io::Error::from)
        .and_then(|()| linux::die_with_parent(keeper))
        .and_then(|()| linux::unwatch_signals())
        .or_failure(Stage::Build, "can't leave the keeper")?;
    // The keeper may be protected from the OOM killer; its container must not be. Raising the score is always allowed.
    let _ = std::fs::write("/proc/self/oom_score_adj", "0");
    cgroups.join().or_failure(Stage::Cgroup, NOT_IN_CGROUP)
}

impl Action {
    /// Executes a program with these arguments, `argv[0]` included, and this environment.
    pub(super) fn execute(
        init: Option<OwnedFd>,
        program: &str,
        argv: &[String],
        env: Vec<Vec<u8>>,
    ) -> Result<Self, Failure> {
        let args = argv.iter().map(|argument| text(argument.as_str())).collect::<Result<Vec<_>, _>>()?;
        Ok(Self::Execute { init, program: program.to_owned(), args, env: texts(env)? })
    }

    /// Keeps the container without a command.
    pub(super) fn wait(init: OwnedFd, env: Vec<Vec<u8>>) -> Result<Self, Failure> {
        Ok(Self::Wait { init, env: texts(env)? })
    }

    /// Returns only on failure, with the report that the init would have sent.
    fn start(&self, reports: BorrowedFd<'_>) -> InitReport {
        match self {
            Self::Execute { init: Some(init), program, args, env } => {
                // A program with a zero byte was refused before.
                let program = CString::new(program.as_str()).unwrap_or_default();
                broken(&init::exec(init.as_fd(), reports, &program, args, env))
            }
            Self::Execute { init: None, program, args, env } => execute_bare(program, args, env),
            Self::Wait { init, env } => broken(&init::wait(init.as_fd(), reports, env)),
            Self::Call(function, argv) => call(*function, argv, reports),
        }
    }
}

impl ContainerProcess {
    /// The steps that need privileges. Without no-new-privileges, loading the filter takes a capability that the
    /// command may not have.
    pub(super) fn begin_setup(&mut self, spec: &ContainerSpec) -> Result<(), Failure> {
        if let Stdio::Files(files) = &mut self.stdio {
            replace_stdio(&std::mem::take(files)).or_failure(Stage::Build, NO_STDIO)?;
        }
        linux::set_groups(&self.identity.groups)
            .or_failure(Stage::Build, "can't set the command's groups")?;
        let filter = spec.isolation.seccomp.then(|| Filter::of(&spec.capabilities));
        filter
            .map_or(Ok(()), |filter| filter.load())
            .or_failure(Stage::Build, "can't load the seccomp filter")
    }

    /// The last steps that can be refused with a reason. The process has the command's user and capabilities.
    pub(super) fn finish_setup(&self, reports: BorrowedFd<'_>) -> Result<(), Failure> {
        self.enter_dir()?;
        match &self.action {
            Action::Execute { program, env, .. } => program::find(program, env).map(drop)?,
            Action::Wait { .. } => {}
            Action::Call(..) => {
                drop_like_execve(&self.identity).or_failure(Stage::Build, "can't drop capabilities")?;
            }
        }
        match self.stdio {
            Stdio::Files(_) => Ok(()),
            Stdio::Terminal(size) => self.open_terminal(size, reports).or_failure(Stage::Build, NO_STDIO),
        }
    }

    /// Executes the command, after `commit`. Errors go to the keeper as reports of the init, for which `reports` is a
    /// socket above descriptor 2.
    pub(super) fn execute(&self, reports: BorrowedFd<'_>, commit: impl FnOnce() -> io::Result<()>) -> ! {
        // Last, as a low limit could hinder every other step.
        let report = match commit().and_then(|()| rlimits::set(&self.limits)) {
            Ok(()) => self.action.start(reports),
            Err(error) => broken(&error),
        };
        // An error means that the keeper is gone.
        let _ = rustix::io::write(reports, &report.encode());
        linux::exit_immediately(1)
    }

    /// Changes to the working directory. access(2) checks without the capabilities that are dropped when the command
    /// starts.
    fn enter_dir(&self) -> Result<(), Failure> {
        let own = self.cwd.as_path();
        let is_closed = self.may_start_in_root && access(own, Access::EXEC_OK).is_err();
        let cwd = if is_closed { Path::new("/") } else { own };
        plan::check_cwd(cwd).and_then(|()| program::enter(cwd))
    }

    /// Opens the command's terminal and sends its controlling end to the keeper.
    fn open_terminal(&self, size: WindowSize, reports: BorrowedFd<'_>) -> io::Result<()> {
        let (ours, theirs) = terminal::open(size)?;
        descriptors::send(reports, b"terminal", &[ours.as_fd()])?;
        if self.controls_terminal {
            return terminal::make_controlling(theirs.as_fd());
        }
        (0..3).try_for_each(|target| linux::replace_stdio(theirs.as_fd(), target))
    }
}

/// Drops the capabilities that execve(2) drops for users other than root, because functions are called without
/// execve(2).
fn drop_like_execve(identity: &ExecUser) -> Result<(), CapsError> {
    if identity.uid == 0 {
        return Ok(());
    }
    let kept = caps::read(None, CapSet::Ambient)?;
    caps::set(None, CapSet::Effective, &kept)?;
    caps::set(None, CapSet::Permitted, &kept)
}

fn replace_stdio(files: &[Option<OwnedFd>; 3]) -> io::Result<()> {
    (0..).zip(files).try_for_each(|(target, file)| match file {
        Some(file) => linux::replace_stdio(file.as_fd(), target),
        None => {
            let null = File::options().read(true).write(true).open("/dev/null")?;
            linux::replace_stdio(null.as_fd(), target)
        }
    })
}

/// Executes a program that is an init itself. Success closes the socket of the reports, which the keeper notices.
fn execute_bare(program: &str, args: &[CString], env: &[CString]) -> InitReport {
    let execute = || {
        let file = program::find(program, env).map_err(|_| Errno::ENOENT)?;
        let file = CString::new(file.into_os_string().into_encoded_bytes()).map_err(|_| Errno::EINVAL)?;
        execve(&file, args, env)
    };
    let Err(errno) = execute();
    InitReport::ExecFailed { errno: errno as i32, program_found: errno == Errno::ENOENT }
}

/// Calls a function and sends the reports that the init would send.
fn call(function: Function, argv: &[String], reports: BorrowedFd<'_>) -> ! {
    let send = |report: InitReport| {
        // Fails only when the keeper is gone.
        let _ = rustix::io::write(reports, &report.encode());
    };
    send(InitReport::Running { pid: rustix::process::getpid().as_raw_nonzero().get() });
    let code = function(argv) & 0xff;
    send(InitReport::Ended { wait_status: code << 8 });
    linux::exit_immediately(code)
}

fn broken(error: &io::Error) -> InitReport {
    InitReport::Broken { errno: error.raw_os_error().unwrap_or(libc::EINVAL) }
}

fn text(bytes: impl Into<Vec<u8>>) -> Result<CString, Failure> {
    let message = "an argument or environment variable holds a zero byte";
    CString::new(bytes).map_err(|_| Failure::refused(Stage::Prepare, message))
}

fn texts(all: Vec<Vec<u8>>) -> Result<Vec<CString>, Failure> {
    all.into_iter().map(text).collect()
}
