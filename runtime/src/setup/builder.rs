//! The builder: a container's first process, from its fork until it executes the init as PID 1.
//!
//! It is created in the container's cgroup, and usually as the first process of its pid namespace, so killing the
//! container also aborts a start. As root of the host it joins and makes namespaces, mounts file systems and checks the
//! image; libcontainer does the rest ([`super::privileges`]). The mounts are made in a private namespace, so none of them is
//! left on the host when the builder exits.
//!
//! ```text
//! keeper  --clone3--> builder   joins the v1 cgroups, where there are any; mounts, checks, isolates itself
//!         <--Ok------ builder   ready to execute the command
//!         <--closed-- builder   it has executed the init
//!         <--Err----- builder   a step failed; the builder exits
//! ```
use std::convert::Infallible;
use std::fs::File;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use nix::sched::CloneFlags;

use super::devices::DeviceNode;
use super::directories::{self, Top};
use super::drivers::DriverInstaller;
use super::parents::{self, Parent, SharedMounts};
use super::privileges::NotifySocket;
use super::process::{self, Action, ContainerProcess, Role, Stdio};
use super::rootfs::{CGROUPS, RootfsMounter, ScratchDirs};
use super::stdio::{self, StdioPipes};
use super::userns::{self, UserNamespace};
use super::volumes::{self, VolumeMounter};
use super::{
    devices, filesystems, host_files, init_environment, mount_points, network_files, protect, sandbox,
    sysctls, user,
};
use crate::cgroups::Cgroups;
use crate::init;
use crate::isolators::{filesystem, lies_in, namespaces, rlimits};
use crate::kernel::Mounts;
use crate::kernel::linux::{self, Linux};
use crate::launch_request::LaunchRequest;
use crate::network::{self, NetworkHooks, NetworkNamespace};
use crate::outcome::{Failure, OrFailure, Stage};
use crate::plan::{self, ExecUser};
use crate::spec::{AttachedNetwork, ContainerKind, ContainerSpec, Network, Stdin};

/// The builder's only message: the user that the command runs as, or why it can't run.
pub(crate) type StartResult = Result<ExecUser, Failure>;

/// The inputs of a builder.
pub(crate) struct Builder<'a> {
    pub request: &'a LaunchRequest,
    pub cgroups: &'a Cgroups,
    pub hooks: Option<&'a dyn NetworkHooks>,
    pub notify_socket: &'a NotifySocket,
    /// The keeper's pid, or 0 in another pid namespace.
    pub keeper_pid: i32,
}

impl Builder<'_> {
    /// Turns this forked keeper into the container's first process, or sends the failure to `keeper` and exits.
    pub(crate) fn run(
        &self,
        parents: Vec<Parent>,
        keeper: UnixStream,
        reports: OwnedFd,
        ends: StdioPipes,
    ) -> ! {
        linux::set_process_name(c"tepui-builder");
        // Never freed: the process becomes the command, or exits.
        let keeper: &'static UnixStream = Box::leak(Box::new(keeper));
        let reports: &'static OwnedFd = Box::leak(Box::new(reports));
        let Err(failure) = self.start(parents, keeper, reports, ends);
        linux::exit_immediately(i32::from(process::send_result(keeper, &Err(failure)).is_err()))
    }

    /// Sets up namespaces, mounts and network, leaves the host's root, and executes the command. Returns only on failure.
    fn start(
        &self,
        parents: Vec<Parent>,
        keeper: &'static UnixStream,
        reports: &'static OwnedFd,
        ends: StdioPipes,
    ) -> Result<Infallible, Failure> {
        let spec = &self.request.spec;
        process::leave_keeper(self.keeper_pid, self.cgroups, spec)?;

        let network_error = "can't set up the container's network (it needs CAP_NET_ADMIN)";
        let has_own_network = matches!(spec.isolation.network, Network::None | Network::Attached(_));
        // Open the host's network namespace before leaving it: the plugin needs it to connect the container.
        let host_network = has_own_network
            .then(NetworkNamespace::current)
            .transpose()
            .or_failure(Stage::Build, network_error)?;

        let shared = parents::join(&Linux, &parents)?;
        let joined = parents::kinds(&parents) | join_prepared(&spec.isolation.network)?;
        let user_namespace = make_namespaces(spec, joined)?;
        drop(parents);

        let scratch = ScratchDirs::new(Path::new(CGROUPS));
        let (identity, files, root) = self.mount(&scratch, user_namespace.as_ref(), ends, shared)?;
        if let Some(host_network) = host_network {
            network::connect(spec, self.hooks, &host_network).or_failure(Stage::Build, network_error)?;
        }
        sysctls::apply(spec)?;

        let process = ContainerProcess {
            action: action(spec, &identity)?,
            stdio: if let Stdin::Terminal(size) = spec.stdin { Stdio::Terminal(size) } else { files },
            role: Role::First { keeper },
            cwd: spec.cwd.clone(),
            reports: reports.as_fd(),
            limits: rlimits::raise(spec)?,
            identity,
        };
        leave_host(root, user_namespace)?;
        process.run(spec, self.notify_socket)
    }

    /// Mounts the root filesystem with everything in it. Returns the command's user, its standard streams, and the root.
    fn mount(
        &self,
        scratch: &ScratchDirs,
        users: Option<&UserNamespace>,
        mut ends: StdioPipes,
        shared: SharedMounts,
    ) -> Result<(ExecUser, Stdio, OwnedFd), Failure> {
        let spec = &self.request.spec;
        let mounts = &Linux;
        let create_mount_points = |root: BorrowedFd<'_>| create_mount_points(spec, root);
        let rootfs_mounter = RootfsMounter {
            mounts,
            mount: Path::new(CGROUPS),
            users,
            create_mount_points: &create_mount_points,
        };
        rootfs_mounter.enter(&spec.rootfs)?;

        let limit_dirs = filesystems::open_limits(mounts, spec, self.cgroups);
        let host_mounts = volumes::open(mounts, spec)?;
        let rootfs = rootfs_mounter.mount(&spec.rootfs)?;
        let root = rootfs.as_fd();

        let identity = identity(spec, root)?;
        userns::check(spec.user_namespace, &identity)?;
        if spec.rootfs.is_image() {
            mount_points::check(root)?;
            make_missing_dirs(spec, root, spec.user_namespace.and_then(|ids| ids.on_host(0)));
        }

        let drivers = DriverInstaller { mounts, spec, users, root };
        drivers.install_in_image()?;
        let output = ends.directory.take();
        filesystems::mount(mounts, spec, root, &limit_dirs, output.as_ref(), shared.memory.as_ref())?;
        drivers.install_in_dev()?;

        // Prepare the files for name resolution before volumes are mounted, so that no link in a volume is replaced.
        if spec.rootfs.is_image() {
            self.prepare_name_files(root, &shared)?;
        }
        let mounter =
            VolumeMounter { mounts, spec, users, identity: &identity, root, directory: &scratch.files };
        let volume_devices = mounter.mount(host_mounts, || {
            match &spec.isolation.network {
                Network::Container(_) => network_files::bind_shared(mounts, &shared.files, root)?,
                _ if network_files::are_needed(spec) => {
                    network_files::bind(mounts, spec, root, &scratch.files)?;
                }
                _ => {}
            }
            show_sandbox(mounts, spec, root, users)
        })?;

        let mut nodes = hosts_devices(spec)?;
        nodes.extend(volume_devices);
        devices::make(root, &nodes, spec.user_namespace.map_or(0, |ids| ids.base))?;
        // Only if tepui's init becomes PID 1, whose real `/proc/1/environ` is unreadable in the container.
        if !spec.own_init && rustix::process::getpid().is_init() {
            let owner = stdio::on_host(spec, &identity);
            init_environment::show(mounts, root, &scratch.files, &environment(spec, &identity), owner);
        }

        let null = devices::find_null(root)?;
        let (masked, read_only) = filesystem::protected(spec, &self.request.config.runtime_dir);
        protect::protect(mounts, root, null.as_fd(), &masked, &read_only)?;
        if spec.read_only_rootfs {
            let result = mounts.make_read_only(root);
            result.or_failure(Stage::Rootfs, "can't make the root filesystem read-only")?;
        }

        let files = stdio::open(spec, &identity, ends)?;
        Ok((identity, Stdio::Files(files), rootfs))
    }

    /// Makes an image ready for its files for name resolution.
    fn prepare_name_files(&self, root: BorrowedFd<'_>, shared: &SharedMounts) -> Result<(), Failure> {
        let spec = &self.request.spec;
        match &spec.isolation.network {
            Network::Container(_) => host_files::prepare(root, shared.files.iter().map(|(name, _)| *name))?,
            _ if network_files::are_needed(spec) => host_files::prepare(root, host_files::FILES)?,
            Network::Host => host_files::bind(&Linux, root)?,
            _ => {}
        }
        Ok(())
    }
}

/// Joins the network namespace that the caller has prepared, if any. Returns the kinds of joined namespaces.
fn join_prepared(network: &Network) -> Result<CloneFlags, Failure> {
    let Network::Attached(AttachedNetwork { namespace: Some(path), .. }) = network else {
        return Ok(CloneFlags::empty());
    };
    let context = format_args!("can't join the network namespace {}", path.display());
    let joined = File::open(path).and_then(|file| NetworkNamespace(file).enter());
    joined.or_failure(Stage::Build, context).map(|()| CloneFlags::CLONE_NEWNET)
}

/// Creates and joins the container's namespaces but for those that are `joined` already, and sets its host name.
fn make_namespaces(spec: &ContainerSpec, joined: CloneFlags) -> Result<Option<UserNamespace>, Failure> {
    let kinds = namespaces::own(spec) - joined;
    let users =
        spec.user_namespace.map(|ids| UserNamespace::new(ids, kinds, spec.remaps_root)).transpose()?;
    if users.is_none() {
        linux::create_namespaces(kinds)
            .or_failure(Stage::Build, "failed to create the container's namespaces")?;
    }
    if kinds.contains(CloneFlags::CLONE_NEWUTS)
        && let Some(name) = &spec.hostname
    {
        let context = format_args!("can't set the host name {name:?} (Linux takes at most 64 bytes)");
        rustix::system::sethostname(name.as_bytes()).or_failure(Stage::Build, context)?;
    }
    Ok(users)
}

/// Makes `root` the root and enters the user namespace. From here on no file of the host can be reached by a path.
fn leave_host(root: OwnedFd, users: Option<UserNamespace>) -> Result<(), Failure> {
    linux::change_root(root.as_fd())
        .or_failure(Stage::Build, "failed to pivot into the container's root filesystem")?;
    drop(root);
    let Some(users) = users else { return Ok(()) };
    users.enter().or_failure(Stage::Build, "failed to enter the container's user namespace")?;
    // The copied mount namespace belongs to the container's user namespace: its users can add mounts, but not remove
    // existing ones.
    linux::create_namespaces(CloneFlags::CLONE_NEWNS)
        .or_failure(Stage::Build, "failed to create a mount namespace in the container's user namespace")
}

/// Resolves the command's user and extra groups in the container's files, then in the host's, and refuses forbidden ones.
fn identity(spec: &ContainerSpec, root: BorrowedFd<'_>) -> Result<ExecUser, Failure> {
    // Without an image, the container's files are the host's.
    let host_root = spec.rootfs.is_image().then(|| File::open("/")).transpose();
    let host_root = host_root.or_failure(Stage::User, "can't open the host's /")?;
    let user_name = spec.user.as_deref();
    let host_root = host_root.as_ref().map(AsFd::as_fd);
    let resolved =
        user::permit(user::resolve(root, host_root, user_name)?, user_name, &spec.forbidden_users)?;
    user::add_groups(
        resolved,
        user::resolve_groups(root, host_root, &spec.extra_groups)?,
        &spec.forbidden_users,
    )
}

/// Creates missing mount points of a root filesystem, and checks them.
fn create_mount_points(spec: &ContainerSpec, root: BorrowedFd<'_>) -> Result<(), Failure> {
    mount_points::check(root)?;
    make_missing_dirs(spec, root, None);
    if spec.isolation.network != Network::None || !spec.names.is_empty() {
        host_files::prepare(root, host_files::FILES)?;
    }
    spec.sandbox.as_ref().map_or(Ok(()), |sandbox| sandbox::directory(root, &sandbox.target).map(drop))
}

/// Creates directories that commands need and images may lack, as Docker does: the working directory, data directories, and
/// `/etc` for the files of name resolution. Obstacles are only logged here, and reported when the command starts.
fn make_missing_dirs(spec: &ContainerSpec, root: BorrowedFd<'_>, owner: Option<u32>) {
    let required = [Path::new("/etc"), spec.cwd.as_path()]
        .into_iter()
        .chain(spec.directories.iter().map(PathBuf::as_path));
    for directory in required {
        if let Err(obstacle) = directories::make(Top::root(root), directory, owner) {
            tracing::warn!(?obstacle, directory = %directory.display(), "a directory of the image is missing");
        }
    }
}

/// Mounts the container's sandbox in its image. Without an image, hides the other sandboxes among the host's files.
fn show_sandbox(
    mounts: &dyn Mounts,
    spec: &ContainerSpec,
    root: BorrowedFd<'_>,
    users: Option<&UserNamespace>,
) -> Result<(), Failure> {
    match &spec.sandbox {
        Some(sandbox) if spec.rootfs.is_image() => {
            sandbox::bind(mounts, root, sandbox, spec.sandbox_inode, users)
        }
        Some(sandbox) => {
            sandbox::hide_other_sandboxes(mounts, root, sandbox, spec.sandbox_inode, spec.hidden.as_deref())
        }
        None => sandbox::hide(mounts, root, spec.hidden.as_deref()),
    }
}

/// The container's devices, and the host's if it may see them, without those that a volume covers.
fn hosts_devices(spec: &ContainerSpec) -> Result<Vec<DeviceNode>, Failure> {
    let requested = &spec.device_edits.nodes;
    let mut devices = if spec.exposes_host { devices::list(Path::new("/dev"))? } else { Vec::new() };
    let covered = spec.volumes.iter().map(|volume| spec.volume_path(volume));
    let covered: Vec<PathBuf> = covered.chain(requested.iter().map(|device| device.path.clone())).collect();
    devices.retain(|device| !covered.iter().any(|path| lies_in(&device.path, path)));
    devices.extend(requested.iter().map(DeviceNode::from));
    Ok(devices)
}

fn environment(spec: &ContainerSpec, identity: &ExecUser) -> Vec<Vec<u8>> {
    let variables = spec.env.iter().map(|(name, value)| plan::variable(name, value)).collect();
    plan::environment(variables, identity, matches!(spec.stdin, Stdin::Terminal(_)))
}

/// The container's own command, behind the small init unless it is an init itself.
fn action(spec: &ContainerSpec, identity: &ExecUser) -> Result<Action, Failure> {
    let env = environment(spec, identity);
    let init = || init::image().or_failure(Stage::Prepare, "failed to create the init");
    match spec.kind {
        ContainerKind::Shared => Action::wait(init()?, env),
        ContainerKind::Command => {
            let init = (!spec.own_init).then(init).transpose()?;
            Action::execute(init, spec.program().unwrap_or_default(), &spec.argv, env)
        }
    }
}
