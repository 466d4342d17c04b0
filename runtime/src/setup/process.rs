//! A process that is about to run a command in a container: the steps that the container's first process and commands
//! that join have in common.
//!
//! The [`super::first_process`] and the [`super::joiner`] both call [`ContainerProcess::run`] inside the container, which
//! 1. sets up standard input and output;
//! 2. applies the seccomp filter, user and capabilities ([`privileges`]), and enters the working directory;
//! 3. checks the program, and opens the terminal;
//! 4. sets the rlimits, loads the seccomp profile, and executes the small init with the command.
use std::convert::Infallible;
use std::ffi::CString;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use caps::CapSet;
use caps::errors::CapsError;
use nix::errno::Errno;
use nix::unistd::execve;
use rustix::fs::{Access, access};
use rustix::process::DumpableBehavior;

use super::privileges::{self, Filters};
use super::{handshake, program, terminal};
use crate::cgroups::Cgroups;
use crate::init::{self, InitReport};
use crate::isolators::rlimits::{self, ParsedRlimit};
use crate::kernel::linux;
use crate::outcome::{Failure, OrFailure, Stage};
use crate::plan::{self, ExecUser};
use crate::spec::{ContainerSpec, WindowSize};

pub(crate) const CGROUP_JOIN_FAILED: &str = "can't put a process into the container's cgroup";
pub(super) const STDIO_FAILED: &str = "can't set up the command's input and output";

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

impl Stdio {
    /// One file for all three descriptors.
    pub(super) fn all(file: &OwnedFd) -> io::Result<Self> {
        Ok(Self::Files([Some(file.try_clone()?), Some(file.try_clone()?), Some(file.try_clone()?)]))
    }
}

/// The work of a process in a container.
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

/// The role of a process in its container.
pub(super) enum Role {
    /// Its first process, with its connection for the [`handshake`].
    First { keeper: &'static UnixStream },
    /// A command that joins it. With `may_start_in_root` it starts in `/` if its user has no access to its directory.
    Joined { may_start_in_root: bool },
}

/// A process in the container's namespaces, with its root filesystem.
pub(super) struct ContainerProcess {
    /// The user that the command runs as.
    pub identity: ExecUser,
    pub action: Action,
    pub stdio: Stdio,
    pub role: Role,
    /// A socket above descriptor 2, for the reports of the init.
    pub reports: BorrowedFd<'static>,
    pub cwd: PathBuf,
    /// Limits that [`rlimits::raise`] returned.
    pub limits: Vec<ParsedRlimit>,
}

/// Makes a forked keeper a process of the container: protected from the processes there, killed with the keeper until
/// its command runs, and in the container's cgroups. `keeper` is the keeper's pid.
pub(super) fn leave_keeper(keeper: i32, cgroups: &Cgroups, spec: &ContainerSpec) -> Result<(), Failure> {
    rustix::process::set_dumpable_behavior(DumpableBehavior::NotDumpable)
        .map_err(io::Error::from)
        .and_then(|()| linux::die_with_parent(keeper))
        .and_then(|()| linux::unwatch_signals())
        .or_failure(Stage::Build, "can't detach from the keeper")?;
    // The container must not inherit the keeper's protection from the OOM killer.
    crate::oom::set_score("self", spec.oom_score_adj);
    cgroups.join().or_failure(Stage::Cgroup, CGROUP_JOIN_FAILED)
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

    /// Executes the program or calls the function. Returns only on failure, with the report that the init would have sent.
    fn start(&self, reports: BorrowedFd<'_>) -> InitReport {
        match self {
            Self::Execute { init: Some(init), program, args, env } => {
                // A program with a zero byte was refused before.
                let program = CString::new(program.as_str()).unwrap_or_default();
                broken(&init::exec(init.as_fd(), reports, &program, args, env))
            }
            Self::Execute { init: None, program, args, env } => {
                // The program's path could lead through `/proc/self/fd` to a descriptor of libcontainer (CVE-2024-21626).
                match linux::close_all_but(3, &[reports.as_raw_fd()]) {
                    Ok(()) => execute_bare(program, args, env),
                    Err(error) => broken(&error),
                }
            }
            Self::Wait { init, env } => broken(&init::wait(init.as_fd(), reports, env)),
            Self::Call(function, argv) => call(*function, argv, reports),
        }
    }
}

impl ContainerProcess {
    /// Drops the process' privileges and executes the command.
    pub(super) fn run(mut self, spec: &ContainerSpec) -> Result<Infallible, Failure> {
        if let Stdio::Files(files) = &mut self.stdio {
            replace_stdio(&std::mem::take(files)).or_failure(Stage::Build, STDIO_FAILED)?;
        }

        privileges::become_user(spec, &self.identity, self.filters(spec))?;
        // runc enters the directory before it drops capabilities. Among the host's files that would open closed ones.
        if spec.rootfs.is_image() {
            self.enter_dir()?;
            privileges::drop_capabilities(spec)?;
        } else {
            privileges::drop_capabilities(spec)?;
            self.enter_dir()?;
        }

        self.finish_setup()?;
        self.execute(spec)
    }

    fn filters<'a>(&self, spec: &'a ContainerSpec) -> Filters<'a> {
        match self.action {
            Action::Execute { .. } | Action::Wait { .. } => Filters::of_command(spec),
            Action::Call(..) => Filters::of_function(spec),
        }
    }

    /// The last steps that can be refused with a reason. The process has the command's user and capabilities.
    fn finish_setup(&self) -> Result<(), Failure> {
        match &self.action {
            Action::Execute { program, env, .. } => program::find(program, env).map(drop)?,
            Action::Wait { .. } => {}
            Action::Call(..) => {
                drop_like_execve(&self.identity).or_failure(Stage::Build, "can't drop capabilities")?;
            }
        }
        match self.stdio {
            Stdio::Files(_) => Ok(()),
            Stdio::Terminal(size) => self.open_terminal(size).or_failure(Stage::Build, STDIO_FAILED),
        }
    }

    /// Executes the command. Errors go to the keeper as reports of the init.
    fn execute(&self, spec: &ContainerSpec) -> ! {
        let report = match self.announce().and_then(|()| self.restrict(spec)) {
            Ok(()) => self.action.start(self.reports),
            Err(error) => broken(&error),
        };
        // An error means that the keeper is gone.
        let _ = rustix::io::write(self.reports, &report.encode());
        linux::exit_immediately(1)
    }

    /// Applies the restrictions that could hinder every other step.
    fn restrict(&self, spec: &ContainerSpec) -> io::Result<()> {
        rlimits::set(&self.limits)?;
        if spec.isolation.no_new_privileges {
            self.filters(spec).load_profile()?;
        }
        Ok(())
    }

    fn announce(&self) -> io::Result<()> {
        let Role::First { keeper } = self.role else { return Ok(()) };
        handshake::announce(keeper, &self.identity)
    }

    /// Changes to the working directory. access(2) checks without the capabilities that are dropped when the command
    /// starts.
    fn enter_dir(&self) -> Result<(), Failure> {
        let configured = self.cwd.as_path();
        let falls_back_to_root = matches!(self.role, Role::Joined { may_start_in_root: true })
            && access(configured, Access::EXEC_OK).is_err();
        let cwd = if falls_back_to_root { Path::new("/") } else { configured };
        plan::check_cwd(cwd).and_then(|()| program::enter(cwd))
    }

    fn open_terminal(&self, size: WindowSize) -> io::Result<()> {
        let command_end = terminal::open(size, self.reports)?;
        (0..3).try_for_each(|target| linux::replace_stdio(command_end.as_fd(), target))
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

/// Installs these files as descriptors 0, 1 and 2, with `/dev/null` for missing ones.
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
    // `finish_setup` has found the program already, so ENOENT means that its interpreter is missing.
    InitReport::ExecFailed { errno: errno as i32, program_found: errno == Errno::ENOENT }
}

/// Calls a function and sends the reports that the init would send.
fn call(function: Function, argv: &[String], reports: BorrowedFd<'_>) -> ! {
    let send = |report: InitReport| {
        // Fails only when the keeper is gone.
        let _ = rustix::io::write(reports, &report.encode());
    };
    send(InitReport::Running { pid: rustix::process::getpid().as_raw_nonzero().get() });
    // A wait status has the exit code in its second byte.
    let code = function(argv) & 0xff;
    send(InitReport::Ended { wait_status: code << 8 });
    linux::exit_immediately(code)
}

fn broken(error: &io::Error) -> InitReport {
    InitReport::Broken { errno: error.raw_os_error().unwrap_or(libc::EINVAL) }
}

/// Converts an argument or variable to a C string.
fn text(bytes: impl Into<Vec<u8>>) -> Result<CString, Failure> {
    let message = "an argument or environment variable contains a NUL byte";
    CString::new(bytes).map_err(|_| Failure::refused(Stage::Prepare, message))
}

fn texts(strings: Vec<Vec<u8>>) -> Result<Vec<CString>, Failure> {
    strings.into_iter().map(text).collect()
}
