//! The joiner: a process that enters a running container, from its fork until it executes its command.
//!
//! All restrictions of the command apply before any of its processes is visible inside (CVE-2016-9962): a process never
//! enters another pid namespace itself, only its children do. So the small init stays outside.
//!
//! libcontainer's `TenantContainerBuilder` isn't used: its commands lack the container's seccomp filter, user namespace
//! and rlimits.
use std::convert::Infallible;
use std::fs::File;
use std::io;
use std::os::fd::{AsFd, AsRawFd, OwnedFd, RawFd};

use nix::sched::{CloneFlags, setns};
use tracing::subscriber::NoSubscriber;

use super::process::{self, Action, ContainerProcess, Function, Role, Stdio};
use super::{stdio, user, userns};
use crate::cgroups::Cgroups;
use crate::init;
use crate::isolators::{apparmor, namespaces, rlimits};
use crate::kernel::linux;
use crate::outcome::{Failure, FailureKind, OrFailure, Stage};
use crate::plan::{self, ExecUser};
use crate::protocol::JoinRequest;
use crate::spec::{ContainerSpec, Rootfs};

/// Maximum number of characters of an error message, which must fit a single socket message.
const MAX_REASON: usize = 1500;

/// The data of a running container that joining commands need.
pub(crate) struct RunningContainer {
    /// PID 1, by its id and as a descriptor.
    pid: i32,
    pidfd: OwnedFd,
    /// The spec without the parts that only the start needed.
    spec: ContainerSpec,
    /// The user that the container's own command runs as.
    identity: ExecUser,
}

impl RunningContainer {
    /// Drops the parts of the spec that joining doesn't need. The environment can be read from tepui's init later, so it is
    /// kept only for a command that is its own init, which may overwrite it.
    pub(crate) fn new(mut spec: ContainerSpec, identity: ExecUser, pid: i32, pidfd: OwnedFd) -> Self {
        spec.argv = Vec::new();
        if !spec.own_init {
            spec.env = Vec::new();
        }
        spec.directories = Vec::new();
        if let Rootfs::Overlay { lower, .. } = &mut spec.rootfs {
            *lower = Vec::new();
        }
        Self { pid, pidfd, spec, identity }
    }
}

/// A joining command and its container.
pub(crate) struct Joiner<'a> {
    pub container: &'a RunningContainer,
    pub cgroups: &'a Cgroups,
    pub request: &'a JoinRequest,
    /// Runs instead of a program, if given.
    pub function: Option<Function>,
}

impl Joiner<'_> {
    /// Turns this forked keeper into the command, or reports the failure and exits.
    pub(crate) fn run(&self, stdio: Stdio, reports: OwnedFd, keeper_pid: i32) -> ! {
        // Never freed: the process becomes the command, or exits.
        let reports: &'static OwnedFd = Box::leak(Box::new(reports));
        linux::set_process_name(c"tepui-join");
        // Turn logging off: the descriptor of the keeper's log is about to be closed.
        let _quiet = tracing::subscriber::set_default(NoSubscriber::new());
        let Err(mut failure) = self.enter(stdio, reports, keeper_pid);
        failure.message = failure.message.chars().take(MAX_REASON).collect();
        let _ = rustix::io::write(reports, &serde_json::to_vec(&failure).unwrap_or_default());
        linux::exit_immediately(1)
    }

    /// Prepares the command while still on the host, then joins the namespaces and executes it. Returns only on failure.
    fn enter(&self, stdio: Stdio, reports: &'static OwnedFd, keeper_pid: i32) -> Result<Infallible, Failure> {
        let spec = &self.container.spec;
        let request = self.request;
        process::leave_keeper(keeper_pid, self.cgroups, spec)?;
        self.close_others(&stdio, reports)
            .or_failure(Stage::Build, "can't close the keeper's descriptors")?;

        let identity = self.identity()?;
        let action = self.action(&identity, matches!(stdio, Stdio::Terminal(_)))?;
        let limits = rlimits::raise(spec)?;
        if let Stdio::Files(files) = &stdio {
            stdio::give_pipes(spec, &identity, files.iter().flatten())
                .or_failure(Stage::Build, "failed to change the owner of the command's pipes")?;
        }

        apparmor::join_on_exec(self.container.pid);
        rustix::process::setsid().or_failure(Stage::Build, "can't leave the keeper's session")?;
        join_namespaces(self.container).or_failure(Stage::Build, "can't join the container's namespaces")?;
        let process = ContainerProcess {
            identity,
            action,
            stdio,
            reports: reports.as_fd(),
            cwd: request.cwd.as_ref().unwrap_or(&spec.cwd).clone(),
            // Another user may have no access to the directory of the container's own command.
            role: Role::Joined { may_start_in_root: request.cwd.is_none() && request.user.is_some() },
            limits,
        };

        if request.privileged {
            let mut unrestricted = spec.clone();
            unrestricted.isolation.capabilities = false;
            return process.run(&unrestricted);
        }
        process.run(spec)
    }

    /// Closes everything inherited from the keeper that isn't needed for joining.
    fn close_others(&self, stdio: &Stdio, reports: &OwnedFd) -> io::Result<()> {
        let mut kept: Vec<RawFd> = vec![reports.as_raw_fd(), self.container.pidfd.as_raw_fd()];
        if let Stdio::Files(files) = stdio {
            kept.extend(files.iter().flatten().map(AsRawFd::as_raw_fd));
        }
        kept.sort_unstable();
        linux::close_all_but(3, &kept)
    }

    /// The user that the command runs as. The container's own user is the one found at the start, even if the files
    /// inside have changed.
    fn identity(&self) -> Result<ExecUser, Failure> {
        let RunningContainer { pid, spec, identity: container_user, .. } = self.container;
        let forbidden = &self.request.forbidden_users;
        let Some(user_name) = self.request.user.as_deref() else {
            return user::permit(container_user.clone(), None, forbidden);
        };

        let open = |path: &str| {
            File::open(path).or_failure(Stage::Build, "can't open the container's root filesystem")
        };
        let host_root = spec.rootfs.is_image().then(|| open("/")).transpose()?;
        let root = open(&format!("/proc/{pid}/root"))?;
        let identity = user::resolve(root.as_fd(), host_root.as_ref().map(AsFd::as_fd), Some(user_name))?;
        let identity = user::permit(identity, Some(user_name), forbidden)?;
        let groups =
            user::resolve_groups(root.as_fd(), host_root.as_ref().map(AsFd::as_fd), &spec.extra_groups)?;
        let identity = user::add_groups(identity, groups, forbidden)?;
        userns::check(spec.user_namespace, &identity)?;

        let changes_user = (identity.uid, identity.gid) != (container_user.uid, container_user.gid);
        let runs_as_root = container_user.uid == 0;
        if changes_user && !runs_as_root && !self.request.may_change_user {
            let message = format!(
                "the container's own command runs as user {}, so exec can't run as {user_name:?}: choosing a \
                 user requires a container that runs as root",
                container_user.uid
            );
            return Err(Failure::new(Stage::Prepare, FailureKind::User, message));
        }
        Ok(identity)
    }

    fn action(&self, identity: &ExecUser, has_terminal: bool) -> Result<Action, Failure> {
        let JoinRequest { argv, program, .. } = self.request;
        if let Some(function) = self.function {
            return Ok(Action::Call(function, argv.clone()));
        }
        let argv0 = argv.first().ok_or_else(|| Failure::refused(Stage::Prepare, "the command is empty"))?;
        let env = self.environment(identity, has_terminal)?;
        let init = init::image().or_failure(Stage::Build, "failed to create the command's init")?;
        Action::execute(Some(init), program.as_ref().unwrap_or(argv0), argv, env)
    }

    /// The environment of the container's own command, overridden by the requested variables.
    fn environment(&self, identity: &ExecUser, has_terminal: bool) -> Result<Vec<Vec<u8>>, Failure> {
        let spec = &self.container.spec;
        let inherited: Vec<Vec<u8>> = if spec.own_init {
            spec.env.iter().map(|(name, value)| plan::variable(name, value)).collect()
        } else {
            let environ = std::fs::read(format!("/proc/{}/environ", self.container.pid));
            let environ =
                environ.or_failure(Stage::Build, "can't read the environment of the container's command")?;
            environ
                .split(|byte| *byte == 0)
                .filter(|variable| !variable.is_empty())
                .map(<[u8]>::to_vec)
                .collect()
        };
        // A requested user gets its own `HOME`. Of variables with the same name the last one counts.
        let home = self.request.user.as_ref().map(|_| plan::variable("HOME", &identity.home));
        let requested = self.request.env.iter().map(|(name, value)| plan::variable(name, value));
        Ok(plan::environment(
            inherited.into_iter().chain(home).chain(requested).collect(),
            identity,
            has_terminal,
        ))
    }
}

/// Joins all namespaces at once, through PID 1's descriptor. The cgroup namespace is a new one, whose root is the
/// command's own cgroup: so it sees the same view of cgroups as the container's command.
fn join_namespaces(container: &RunningContainer) -> io::Result<()> {
    let isolated = namespaces::own(&container.spec);
    let mut joined_kinds = (isolated - CloneFlags::CLONE_NEWCGROUP) | CloneFlags::CLONE_NEWNS;
    joined_kinds.set(CloneFlags::CLONE_NEWUSER, container.spec.user_namespace.is_some());
    joined_kinds.set(CloneFlags::CLONE_NEWPID, container.spec.isolation.pid);
    setns(&container.pidfd, joined_kinds)?;
    linux::create_namespaces(isolated & CloneFlags::CLONE_NEWCGROUP)
}
