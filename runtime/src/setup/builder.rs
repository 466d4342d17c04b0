//! The builder: a short-lived process that prepares a container, and has libcontainer create it.
//!
//! It is created in the container's cgroup, so killing the container also aborts a start. As root of the host it joins
//! and makes namespaces, connects the network, checks the image, and mounts it with its volumes in a [`Bundle`]. The
//! mounts are made in a private namespace, so none of them is left on the host when the builder exits.
use std::fs::File;
use std::os::fd::{AsFd, AsRawFd, BorrowedFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;

use nix::sched::CloneFlags;

use super::bundle::Bundle;
use super::first_process::{FirstProcess, LastMounts};
use super::handshake::{self, StartMessage};
use super::init_files::InitFiles;
use super::parents::{self, Parent, SharedMounts};
use super::process::{self, Action, ContainerProcess, Role, Stdio};
use super::rootfs::{CGROUPS, RootfsMounter, ScratchDirs};
use super::stdio::{self, StdioPipes};
use super::userns::{self, UserNamespace};
use super::volumes::{self, SystemVolumes, VolumeMounter};
use super::{
    devices, drivers, filesystems, host_files, image_files, mount_points, network_files, sandbox, sysctls,
    user, youki,
};
use crate::cgroups::Cgroups;
use crate::config::ContainerDir;
use crate::init;
use crate::isolators::{apparmor, namespaces, rlimits};
use crate::kernel::Mounts;
use crate::kernel::linux::{self, Linux};
use crate::launch_request::LaunchRequest;
use crate::network::{self, NetworkHooks, NetworkNamespace};
use crate::outcome::{Failure, OrFailure, Stage};
use crate::plan::{self, ExecUser};
use crate::spec::{AttachedNetwork, ContainerKind, ContainerSpec, Network, Stdin};

const BUNDLE_FAILED: &str = "can't prepare the container's bundle";

/// The inputs of a builder.
pub(crate) struct Builder<'a> {
    pub request: &'a LaunchRequest,
    pub cgroups: &'a Cgroups,
    pub hooks: Option<&'a dyn NetworkHooks>,
    pub keeper_pid: i32,
}

impl Builder<'_> {
    /// Creates the container in this forked keeper, sends the result to `keeper` and exits.
    pub(crate) fn run(
        &self,
        parents: Vec<Parent>,
        keeper: UnixStream,
        reports: OwnedFd,
        ends: StdioPipes,
    ) -> ! {
        linux::set_process_name(c"tepui-builder");
        // Never freed: the first process inherits them, and the builder exits.
        let keeper: &'static UnixStream = Box::leak(Box::new(keeper));
        let reports: &'static OwnedFd = Box::leak(Box::new(reports));
        match self.start(parents, keeper, reports, ends) {
            Ok(pid) => {
                linux::exit_immediately(handshake::send(keeper, &StartMessage::Created(pid)).is_err().into())
            }
            Err(failure) => handshake::fail(keeper, failure),
        }
    }

    /// Returns the pid of the first process.
    fn start(
        &self,
        parents: Vec<Parent>,
        keeper: &'static UnixStream,
        reports: &'static OwnedFd,
        mut ends: StdioPipes,
    ) -> Result<i32, Failure> {
        let LaunchRequest { spec, config, .. } = self.request;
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
        let users = make_namespaces(spec, joined)?.map(|users| &*Box::leak(Box::new(users)));
        let pid_namespace = parents::into_pid_namespace(parents);

        let scratch = ScratchDirs::new(Path::new(CGROUPS));
        let (bundle, identity, volumes) = self.mount(&scratch, users, shared)?;
        let init_files = init_files(spec, &identity, &scratch.files, ends.directory.take());
        let stdio = Stdio::Files(stdio::open(spec, &identity, ends)?);

        if let Some(host_network) = host_network {
            network::connect(spec, self.hooks, &host_network).or_failure(Stage::Build, network_error)?;
        }
        sysctls::apply(spec)?;

        let process = ContainerProcess {
            action: action(spec, &identity)?,
            stdio,
            role: Role::First { keeper },
            cwd: spec.cwd.clone(),
            reports: reports.as_fd(),
            limits: rlimits::raise(spec)?,
            identity,
        };
        let devices = devices::all(spec, volumes.devices)?;
        let pids = pid_namespace.as_ref().map(|file| format!("/proc/self/fd/{}", file.as_raw_fd()).into());
        let oci = plan::oci_spec(spec, &config.runtime_dir, bundle.binds.clone(), devices, pids);
        let drivers_in_dev = drivers::open_for_dev(spec)?;
        let log = File::open(config.directory(&spec.id).join(ContainerDir::LOG));
        let log = log.or_failure(Stage::Build, "can't open the keeper's log")?;
        // Only now, since the network's plugins and ldconfig are programs of the host.
        apparmor::enter_on_exec(spec);

        // From here on no file of the host can be reached by a path.
        let lifted = bundle.enter().or_failure(Stage::Rootfs, BUNDLE_FAILED)?;
        let mounts = LastMounts { lifted, drivers_in_dev, volumes_in_dev: volumes.in_dev, init_files };
        let first = FirstProcess { spec: spec.clone(), keeper, users, mounts, process };
        userns::as_root(users, || youki::start(&oci, first, log))
    }

    /// Mounts the bundle. Also returns the command's user, and the volumes in `/dev`.
    fn mount(
        &self,
        scratch: &ScratchDirs,
        users: Option<&UserNamespace>,
        mut shared: SharedMounts,
    ) -> Result<(Bundle, ExecUser, SystemVolumes), Failure> {
        let spec = &self.request.spec;
        let mounts = &Linux;
        let create_mount_points = |root: BorrowedFd<'_>| create_mount_points(spec, root);
        let rootfs_mounter = RootfsMounter {
            mounts,
            mount: Path::new(CGROUPS),
            users,
            is_kept: spec.keeps_rootfs,
            create_mount_points: &create_mount_points,
        };
        rootfs_mounter.enter(&spec.rootfs)?;

        let mut bundle = Bundle::new(self.cgroups).or_failure(Stage::Rootfs, BUNDLE_FAILED)?;
        let limits = filesystems::limits(spec, self.cgroups)
            .or_failure(Stage::Rootfs, "can't mount the container's /sys/fs/cgroup")?;
        let mut memory = filesystems::shared_memory(spec, shared.memory.take())
            .or_failure(Stage::Rootfs, "can't mount the container's /dev/shm")?;
        let host_mounts = volumes::open(mounts, spec)?;
        let rootfs = rootfs_mounter.mount(&spec.rootfs)?;
        let root = rootfs.as_fd();

        let identity = identity(spec, root)?;
        userns::check(spec.user_namespace, &identity)?;
        if spec.rootfs.is_image() {
            mount_points::check(root)?;
            image_files::add(spec, root, spec.user_namespace.and_then(|ids| ids.on_host(0)))?;
            drivers::install_in_image(spec, root, users)?;
            // Before volumes are mounted, so that no link in a volume is replaced.
            self.prepare_name_files(root, &shared)?;
        }

        let mounter =
            VolumeMounter { mounts, spec, users, identity: &identity, root, directory: &scratch.files };
        let mount_volumes = || {
            mounter.mount(host_mounts, || {
                bind_name_files(spec, root, &shared, &scratch.files)?;
                show_sandbox(mounts, spec, root, users)
            })
        };
        let mut volumes = if spec.volumes.is_empty() && memory.is_none() {
            mount_volumes()?
        } else {
            volumes::with_empty_dev(
                &scratch.rootfs,
                memory.as_mut().map(|shm| &mut shm.mount),
                mount_volumes,
            )?
        };

        if let Some((outer, inner)) = limits.split_first() {
            bundle.bind(outer, inner).or_failure(Stage::Rootfs, BUNDLE_FAILED)?;
        }
        for bind in memory.into_iter().chain(volumes.binds.drain(..)) {
            bundle.bind(&bind, &[]).or_failure(Stage::Rootfs, BUNDLE_FAILED)?;
        }
        Ok((bundle, identity, volumes))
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

/// Mounts the files for name resolution: a parent's, or new ones in `directory`.
fn bind_name_files(
    spec: &ContainerSpec,
    root: BorrowedFd<'_>,
    shared: &SharedMounts,
    directory: &Path,
) -> Result<(), Failure> {
    match &spec.isolation.network {
        Network::Container(_) => network_files::bind_shared(&Linux, &shared.files, root),
        _ if network_files::are_needed(spec) => network_files::bind(&Linux, spec, root, directory),
        _ => Ok(()),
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
    image_files::add(spec, root, None)?;
    if spec.isolation.network != Network::None || !spec.names.is_empty() {
        host_files::prepare(root, host_files::FILES)?;
    }
    spec.sandbox.as_ref().map_or(Ok(()), |sandbox| sandbox::directory(root, &sandbox.target).map(drop))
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

fn init_files(
    spec: &ContainerSpec,
    identity: &ExecUser,
    directory: &Path,
    output: Option<OwnedFd>,
) -> InitFiles {
    if !spec.shows_init() {
        return InitFiles::default();
    }
    InitFiles::new(directory, &environment(spec, identity), stdio::on_host(spec, identity), output)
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
