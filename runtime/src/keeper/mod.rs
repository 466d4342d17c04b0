//! The keeper: one process per container, which starts and supervises it, and cleans up after it.
//!
//! It is small, single-threaded, a child subreaper, in a session of its own and outside of its caller's service.
//! In order it
//! 1. is forked from its caller's [`crate::zygote`] with its descriptors ([`launch_request`]);
//! 2. opens its socket ([`clients`]), makes the cgroups, opens containers whose network or IPC it uses ([`parents`]),
//!    and forks the builder ([`first_process`]), which has libcontainer create the container ([`crate::setup`]);
//! 3. handles events and requests ([`event_loop`]), runs callers' commands ([`sessions`]), [`checks`] and [`hooks`];
//! 4. writes the exit record, cleans up, reports the end and exits ([`finish`]).
//!
//! The keeper is the per-container shim, like conmon. The task writes its output directly into its sandbox, or into the
//! keeper's pipes if output is rotated. While a keeper starts, the caller holds the lock on the keeper's log and then
//! hands it over, so a restarted caller can tell a starting keeper from a dead one.
use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, OwnedFd};
use std::os::unix::net::UnixStream;
use std::path::Path;
use std::process::exit;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use plain_text::error_chain;

use crate::cgroups::{Cgroups, Layout};
use crate::config::ContainerDir;
use crate::isolators::seccomp::Filter;
use crate::kernel::{linux, open_dir};
use crate::launch_request::{self, LaunchRequest};
use crate::liveness;
use crate::network::{self, NetworkPlugin};
use crate::outcome::{ContainerOutcome, Failure, OrFailure, Stage};
use crate::protocol::Report;
use crate::setup::parents;
use crate::spec::Capability;
use crate::zygote::{self, KeeperFds};

mod checks;
mod clients;
mod event_loop;
mod exit_status;
pub(crate) mod finish;
mod first_process;
mod hooks;
mod input;
mod join;
mod log;
mod network_owner;
mod output;
mod output_segments;
pub(crate) mod output_times;
mod sessions;

use clients::Clients;
use event_loop::EventLoop;
use network_owner::NetworkOwner;

/// How long the keeper waits for slow callers before it exits.
const FLUSH_TIMEOUT: Duration = Duration::from_secs(1);

/// Runs the zygote, which forks keepers, and the keepers themselves, or else the plugin's daemon; never returns. Call it
/// first thing in `main`, before any thread exists, when the program was started by a [`crate::Runtime`].
pub fn supervise_main(plugin: Option<NetworkPlugin>) -> ! {
    linux::limit_allocator();
    if let Some((plugin, daemon)) = plugin.zip(std::env::var(network::DAEMON_VARIABLE).ok()) {
        let result =
            network::run_daemon(plugin, &daemon).inspect_err(|error| eprintln!("the daemon failed: {error}"));
        linux::exit_immediately(result.is_err().into());
    }

    linux::clear_environment();
    let served = linux::reset_signals().and_then(|()| launch_request::take_socket()).and_then(|socket| {
        // Leaves the caller's session, so that signals to that don't reach this process.
        let _ = rustix::process::setsid();
        // Computed once here, and inherited by every keeper.
        Filter::of(&Capability::defaults());
        zygote::serve(socket)
    });

    // `serve` returns `Some` in a newly forked keeper, and `None` when the zygote is done.
    match served {
        Ok(Some(fds)) => linux::exit_immediately(run_keeper(fds, plugin)),
        Ok(None) => linux::exit_immediately(0),
        Err(error) => {
            eprintln!("supervise is started by `tepui agent` with a socket on descriptor 0: {error}");
            exit(2);
        }
    }
}

/// The main function of a newly forked keeper. Returns its own exit code, which is 0 however the container has exited.
fn run_keeper([request, caller, log]: KeeperFds<OwnedFd>, plugin: Option<NetworkPlugin>) -> i32 {
    let caller = UnixStream::from(caller);
    let request = match launch_request::read(request) {
        Ok(request) => request,
        Err(error) => {
            let failure =
                Failure::host(Stage::Prepare, "the keeper failed to read its launch request", &error);
            Clients::new(caller).announce(&Report::Failed(failure));
            return 1;
        }
    };

    let locked = liveness::mark_alive(&log);
    log::start(log);
    if let Err(error) = locked {
        tracing::error!(%error, "later callers will consider this keeper dead");
    }
    daemonize();

    let directory = request.config.directory(&request.spec.id);
    let mut clients = Clients::new(caller);
    let (outcome, mounts) = run_container(request, plugin, &directory, &mut clients);
    clients.announce(&match outcome {
        ContainerOutcome::Exited(record) => Report::Exited(record),
        ContainerOutcome::Failed(failure) => Report::Failed(failure),
    });

    // The teardown of the mount namespace waits for an RCU grace period, and with a kept root for a flush of its whole
    // file system. The kernel releases an exiting process' locks first, so leaving it to the exit makes nobody wait.
    std::mem::forget(mounts);
    clients.finish(FLUSH_TIMEOUT);
    0
}

/// Detaches the keeper from its caller's session and prepares it to reap orphans.
fn daemonize() {
    linux::set_process_name(c"tepui-keeper");
    if let Err(error) = rustix::process::setsid() {
        tracing::warn!(%error, "the keeper failed to leave its caller's session");
    }
    // Private files set their own mode; mount points in the image must be accessible to its users.
    rustix::process::umask(rustix::fs::Mode::from_raw_mode(0o022));
    if let Err(error) = rustix::process::set_child_subreaper(Some(rustix::process::getpid())) {
        tracing::warn!(%error, "orphans of the container won't be reaped here");
    }
    if let Err(error) = std::env::set_current_dir("/") {
        tracing::warn!(%error, "failed to change to /");
    }
}

/// Runs a container from the launch request to the outcome, and cleans up all but its mount namespace.
fn run_container(
    request: LaunchRequest,
    plugin: Option<NetworkPlugin>,
    directory: &ContainerDir,
    clients: &mut Clients,
) -> (ContainerOutcome, Option<File>) {
    let prepared = clients
        .listen(&directory.join(ContainerDir::SOCKET))
        .or_failure(Stage::Prepare, "the keeper can't open its socket")
        .and_then(|()| finish::reserve(directory))
        .and_then(|()| make_cgroups(&request));
    match prepared {
        Ok(cgroups) => {
            let result = supervise(request, plugin, &cgroups, clients);
            let (outcome, mounts) =
                result.unwrap_or_else(|failure| (ContainerOutcome::Failed(failure), None));
            (finish::finish(outcome, directory, Some(&cgroups)), mounts)
        }
        Err(failure) => (finish::finish(ContainerOutcome::Failed(failure), directory, None), None),
    }
}

/// Creates the container's cgroups, with limits and device filter in force before any process is in them.
fn make_cgroups(request: &LaunchRequest) -> Result<Cgroups, Failure> {
    let (layout, root, spec) = (&request.layout, &request.outer_cgroup, &request.spec);
    let devices = [&spec.device_edits.nodes[..], &spec.common_devices].concat();
    let cgroups = Cgroups::create(layout, root, &spec.id, &spec.limits, &spec.isolation, &devices)
        .or_failure(Stage::Cgroup, "failed to create the container's cgroups")?;

    if spec.survives_oom_kills
        && let Err(error) = cgroups.disable_group_kill()
    {
        tracing::warn!(error = error_chain(&error), "an OOM kill will take the whole container");
    }
    Ok(cgroups)
}

/// Starts the container and waits for its exit.
fn supervise(
    mut request: LaunchRequest,
    plugin: Option<NetworkPlugin>,
    cgroups: &Cgroups,
    clients: &mut Clients,
) -> Result<(ContainerOutcome, Option<File>), Failure> {
    let signals = linux::watch_signals().or_failure(Stage::Prepare, "the keeper can't watch for signals")?;
    let joined = request.spec.isolation.network.parent().cloned();
    let parents = parents::open(&mut request)?;
    let mut owner = None;
    if request.spec.ends_with_network_owner
        && let Some(id) = joined
    {
        let what = format_args!("can't use the network of {id} (has it exited?)");
        owner = Some(NetworkOwner::open(&id, &request).or_failure(Stage::Prepare, what)?);
    }

    // Held until the container has exited.
    let hooks = network::open_hooks(plugin, &request.spec.isolation.network)?;
    // The keeper's descriptors, which the container's first process has to close.
    let mut keeper_fds = clients.numbers();
    keeper_fds.push(signals.as_raw_fd());
    keeper_fds.extend(hooks.iter().flat_map(|hooks| hooks.descriptors()).map(AsRawFd::as_raw_fd));
    keeper_fds.extend(owner.iter().flat_map(NetworkOwner::descriptors));
    let builder = first_process::spawn(&request, parents, cgroups, hooks.as_deref(), &keeper_fds)?;
    // The builder has its own copy of the volumes. Drop this one, as it may contain secrets.
    request.spec.volumes.clear();
    let (layout, root) = (request.layout, request.config.cgroups_root);
    let delayed_steps = Box::new(move || finish_setup(&layout, &root));
    Ok(EventLoop::new(builder, cgroups, clients, &signals, request.spec, delayed_steps).run(owner))
}

/// Steps that are delayed until the container has started, so that a short command never waits for them.
fn finish_setup(layout: &Layout, cgroups_root: &str) {
    if let Err(error) = layout.join_keepers_cgroup(cgroups_root) {
        tracing::warn!(error = error_chain(&error), "the keeper failed to leave its caller's cgroup");
    }
    // If memory runs out, the kernel should kill the container rather than its keeper. Failure is ignored where
    // lowering the score is not allowed.
    let _ = std::fs::write("/proc/self/oom_score_adj", "-900");
    linux::trim_memory();
}

/// Milliseconds since 1970.
pub(crate) fn unix_ms() -> u64 {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
    u64::try_from(since.as_millis()).unwrap_or(u64::MAX)
}

/// Calls `act` with a short path for `path`, through a descriptor of its directory: a socket address holds 107 bytes, and
/// a container's path may be longer.
pub(crate) fn through_dir<T>(path: &Path, act: impl FnOnce(&Path) -> io::Result<T>) -> io::Result<T> {
    let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(io::Error::from(io::ErrorKind::InvalidInput));
    };
    let directory = open_dir(directory)?;
    act(&Path::new("/proc/self/fd").join(directory.as_raw_fd().to_string()).join(name))
}
