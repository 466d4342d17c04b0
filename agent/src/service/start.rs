//! Starts an agent: checks the host, recovers the earlier state, listens, and runs the event loop.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use background::{Loops, spawn_blocking};
use coordination::LeaderDetector;
use futures_util::future::BoxFuture;
use images::{DockerConfig, ImagePolicy, ImageStore, StoreConfig};
use model::ContainerId;
use model::problems::Unreadiness;
use model::random::{uuid_text, uuid_v4};
use serving::clock;
use tokio::net::TcpListener;
use tokio::sync::{mpsc, oneshot, watch};
use wire::v1;

use super::checkpoint::{self, CheckpointStore, FileStore, Strictness, Writer};
use super::collector::{self, Collector};
use super::containerizer::{Prepuller, RuntimeContainerizer, close_earlier_sandboxes};
use super::context::AgentContext;
use super::disk::{
    DiskUsage, DiskWatch, Reclaimer, probe_volumes, probe_work_dir, pull_reserve, watch_free_space,
    watch_persistent_volumes,
};
use super::driver::{EventLoop, EventSources, Handle, Input};
use super::executors::{ExecutorAccess, ExecutorStreams, ExecutorTokens};
use super::grants::AgentPolicy;
use super::host_check::{HostCheck, either_refusal};
use super::image_sharing::ImageSharing;
use super::master_link::{ConnectOptions, MasterLink};
use super::paths::Paths;
use super::port::{HttpServer, OpenedApi, listen, open_api};
use super::random::random;
use super::root_dirs::RootDir;
use super::sessions::Sessions;
use super::transfers::Transfers;
use super::trash::Trash;
use super::waiters::Waiters;
use super::{gpus, host, isolate};
use crate::api::ServerInfo;
use crate::config::{Config, Recover};
use crate::containerizer::{Containerizer, EventSink, ImageCache};
use crate::logic::{Event, Recovered, Settings, State};
use crate::{AgentError, Running, VERSION, hostname};

/// Capabilities of Mesos' agents that this one has. RESOURCE_PROVIDER is not supported yet.
const CAPABILITIES: [&str; 7] = [
    "MULTI_ROLE",
    "HIERARCHICAL_ROLE",
    "RESERVATION_REFINEMENT",
    "RESIZE_VOLUME",
    "AGENT_OPERATION_FEEDBACK",
    "AGENT_DRAINING",
    "TASK_RESOURCE_LIMITS",
];
/// Maximum number of inputs that wait for the event loop; further senders have to wait.
const MAX_QUEUED: usize = 1024;
/// Finished frameworks kept in memory. Mesos: 50, no flag.
const MAX_COMPLETED_FRAMEWORKS: usize = 50;

/// The replaceable components of an agent; tests use fakes.
pub struct Parts {
    pub containers: Arc<dyn Containerizer>,
    pub images: Arc<dyn ImageCache>,
    pub store: Box<dyn CheckpointStore>,
}

/// The agent's port, and the state that authorizes its clients.
struct Frontend {
    listener: TcpListener,
    address: SocketAddr,
    tokens: Option<ExecutorTokens>,
    policy: AgentPolicy,
    /// None with the components of tests.
    prepuller: Option<Arc<Prepuller>>,
    image_sharing: Option<Arc<ImageSharing>>,
    host_check: Option<Box<HostCheck>>,
}

impl Frontend {
    fn open(config: &mut Config) -> Result<Frontend, AgentError> {
        let (listener, address) = listen(config)?;
        let tokens = ExecutorTokens::load(&config.executors)?;
        Ok(Frontend {
            listener,
            address,
            tokens,
            prepuller: None,
            image_sharing: None,
            host_check: None,
            policy: AgentPolicy::load(config, &Paths::new(&config.work_dir)),
        })
    }
}

/// Starts an agent with the real container runtime and checkpoints on disk.
pub(crate) fn start(
    mut config: Config,
    detector: Arc<dyn LeaderDetector>,
) -> BoxFuture<'static, Result<Running, AgentError>> {
    Box::pin(async move {
        let work_dir = host::lock_work_dir(&config.work_dir)?;
        let runtime_dir = host::lock_runtime_dir(&config.runtime_dir)?;
        if config.recover == Recover::Reconnect {
            gpus::discover(&mut config).await?;
        }

        let mut frontend = Frontend::open(&mut config)?;
        let paths = Paths::new(&config.work_dir);
        let runtime = isolate::runtime(&config)?;
        host::own_runtime_dir(&config.runtime_dir, &config.work_dir, !runtime.containers().is_empty())?;
        host::warn_of_overlay(&config.work_dir);

        let images = images(&config).await?;
        let boot_id = FileStore::host_boot_id().map_err(AgentError::Recovery)?;
        frontend.image_sharing = Some(ImageSharing::new(images.clone(), &config, &boot_id));
        isolate::try_user_namespace(&config, &runtime, &paths)?;

        let strictness = strictness(&config, &runtime);
        let tokens = frontend.tokens.clone();
        let containers =
            RuntimeContainerizer::new(runtime, images, config.clone(), tokens, frontend.policy.clone())?;
        let images = containers.provisioner();
        frontend.prepuller = Some(Arc::new(containers.prepuller()));
        frontend.host_check =
            HostCheck::new(&config, containers.runtime(), containers.network()).map(Box::new);

        // These tasks stop with the agent, before the locks on its directories are released.
        let mut loops = Loops::default();
        loops.start("root cgroup upkeep", containers.clone().maintain_root_cgroup());
        loops.start_finite("OOM scores", containers.clone().maintain_oom_scores());
        loops.start_finite("image inventory", images.watch_inventory());
        if let Some(network) = containers.network() {
            loops.start("container networks", network.clone().run());
        }
        if let Some(collection) = config.images.collection.clone() {
            loops.start("image collection", images.clone().collect_garbage(collection));
        }

        let store = FileStore::new(paths, strictness, boot_id);
        let parts = Parts { containers: Arc::new(containers), images, store: Box::new(store) };
        begin(config, detector, parts, frontend, Box::new((loops, runtime_dir, work_dir))).await
    })
}

fn strictness(config: &Config, runtime: &runtime::Runtime) -> Strictness {
    if !config.strict {
        return Strictness::Lenient;
    }
    if !config.is_in_server {
        return Strictness::Strict;
    }

    let running = runtime.containers().into_iter().filter(|container| runtime.has_keeper(container));
    Strictness::Lossless { running: running.map(|container| ContainerId::new(container.as_str())).collect() }
}

/// Starts an agent with other components. Its work directory then contains only sandboxes.
pub async fn start_with(
    mut config: Config,
    detector: Arc<dyn LeaderDetector>,
    parts: Parts,
) -> Result<Running, AgentError> {
    let frontend = Frontend::open(&mut config)?;
    begin(config, detector, parts, frontend, Box::new(())).await
}

/// Starts all tasks that watch the disks. Returns why the disks keep the agent from taking tasks, if they do.
fn watch_disks(
    config: &Config,
    prepuller: Option<&Prepuller>,
    context: AgentContext,
    collector: Collector,
    helpers: &mut Loops,
    disk_loops: &mut Loops,
) -> watch::Receiver<Option<Unreadiness>> {
    let relief = prepuller
        .map(|pulls| Reclaimer::start(config, collector, pulls.provisioner(), context.policy.now().grants));
    let failure = watch_disk_usage(config, prepuller, context, disk_loops);
    let problem = watch_free_space(config, failure, relief, prepuller.map(Prepuller::disk_guard), helpers);
    either_refusal(problem, Some(probe_work_dir(config, disk_loops)))
}

/// Starts the tasks that guard the disks, measure single tasks, and look for missing volumes.
/// Returns a receiver with the failure of a volume's disk, if any. Tests have no `prepuller`, and get fewer tasks.
fn watch_disk_usage(
    config: &Config,
    prepuller: Option<&Prepuller>,
    context: AgentContext,
    loops: &mut Loops,
) -> watch::Receiver<Option<String>> {
    let (sender, failure) = watch::channel(None);
    if let Some(puller) = prepuller {
        loops.start("disk guard", puller.disk_guard().run(context.clone()));
        loops.start("persistent volume check", watch_persistent_volumes(context.clone()));
        loops.start("volume probe", probe_volumes(context.clone(), puller.disk_guard(), sender));
    }

    let quota = config.disk_quota;
    if quota.measured {
        loops.start("disk quota", DiskWatch { quota, context }.run());
    }
    failure
}

/// Serves the API, recovers the earlier state, and spawns the event loop with its background tasks.
/// `kept_alive` holds locks and tasks that are dropped only after the agent has stopped.
async fn begin(
    config: Config,
    detector: Arc<dyn LeaderDetector>,
    parts: Parts,
    frontend: Frontend,
    kept_alive: Box<dyn Send>,
) -> Result<Running, AgentError> {
    let Frontend { listener, address, tokens, policy, prepuller, image_sharing, host_check } = frontend;
    let (started, since) = (clock::now().wall, Instant::now());
    let paths = Paths::new(&config.work_dir);

    let master = watch::Sender::new(None);
    let (inputs, inputs_out) = mpsc::channel(MAX_QUEUED);
    let (recovery, recovery_out) = watch::channel(None);
    let reader = Handle::new(inputs.clone());
    let (container_events, containers_out) = mpsc::unbounded_channel();
    let reports = EventSink(container_events);
    let executors = ExecutorStreams::new(reports.clone());

    let tokens = if config.executors.needs_token { tokens } else { None };
    let network = parts.containers.network().cloned();
    let context = AgentContext {
        transfers: prepuller
            .as_ref()
            .map(|puller| Transfers::start(&config, &reader, &policy, puller.disk_guard())),
        sessions: Sessions::new(reader.clone(), parts.containers.clone()),
        reader,
        paths: paths.clone(),
        master: master.subscribe(),
        containers: parts.containers.clone(),
        images: parts.images.clone(),
        image_sharing: image_sharing.clone(),
        prepuller: prepuller.clone(),
        disk: DiskUsage::default(),
        policy,
        executors: executors.clone(),
        executor_access: ExecutorAccess::new(tokens, network.clone()),
    };

    let about = ServerInfo::new(&config, started, since, recovery_out);
    // Started before the recovery: Mesos responds with 503 meanwhile.
    let OpenedApi { server, link_options, mut helpers } =
        open_api(&config, listener, about, context.clone())?;

    let (parts, recovered) = recover(parts, paths.clone(), config.is_in_server).await?;
    if config.recover == Recover::Cleanup {
        return Ok(cleanup(parts, recovered, address, Box::new((server, helpers, kept_alive))));
    }

    if let Some(network) = network {
        let sink = reports.clone();
        network.report_needs(move |needs| sink.send(Event::NetworksNeeded(Box::new(needs))));
    }
    recovery.send_replace(Some(since.elapsed()));
    let settings = settings(&config, &recovered).await;

    let (shut_down, shut_down_out) = mpsc::channel(1);
    let (stop, stop_out) = oneshot::channel();

    let volumes = super::named_volumes::NamedVolumes::new(&paths).watch(context.reader.clone(), &mut helpers);
    let (garbage, garbage_out) = mpsc::unbounded_channel();
    let collector = Collector { reader: context.reader.clone(), jobs: garbage.clone() };
    let mut disk_loops = Loops::default();
    let problem =
        watch_disks(&config, prepuller.as_deref(), context, collector, &mut helpers, &mut disk_loops);

    if let Some(sharing) = image_sharing {
        helpers.start("image sharing", sharing.run(problem.clone()));
    }
    let refusal = host_check.map(|check| check.start(problem.clone(), &mut helpers));
    helpers.start("trash", Trash::new(&paths).run(config.volume_trash_retention, config.min_free_disk));

    let (disk, disk_thread) = start_checkpoints(parts.store, inputs)?;
    disk_loops.start_finite(
        "sandbox collection",
        collector::run(garbage_out, paths, disk.clone(), reports.clone()),
    );

    let (link_events, link_out) = mpsc::channel(MAX_QUEUED);
    let (link, commands) = mpsc::unbounded_channel();
    let link_options = ConnectOptions { prepuller, volumes: Some(volumes), ..link_options };
    let link_task =
        background::spawn(MasterLink::new(detector, link_options, commands, link_events, master).run());

    let driver = EventLoop {
        state: State::new(settings, u64::from_le_bytes(random())).with_acls(config.acls),
        link,
        link_task,
        disk,
        disk_thread,
        containers: parts.containers,
        executors,
        reports,
        agent_id: watch::Sender::new(None),
        registered: watch::Sender::new(false),
        gone: watch::Sender::new(false),
        work_dir: config.work_dir,
        disk_watch_interval: config.disk_watch_interval,
        garbage,
        disk_loops,
        last_epoch: 0,
        waiters: Waiters::default(),
    };
    let (agent_id, registered, gone) =
        (driver.agent_id.subscribe(), driver.registered.subscribe(), driver.gone.subscribe());

    let event_sources = EventSources {
        inputs: inputs_out,
        link: link_out,
        containers: containers_out,
        problem: either_refusal(either_refusal(problem, refusal), config.host_refusal),
        shut_down: shut_down_out,
        stop: stop_out,
    };

    tracing::info!(%address, "the agent is listening");
    let kept_alive = Box::new((helpers, kept_alive));
    let daemon = background::Daemon::spawn(stop, live(driver, recovered, event_sources, server, kept_alive));
    Ok(Running { address, agent_id, registered, gone, shut_down, daemon })
}

/// Runs the event loop and the API until the loop exits. `kept_alive` is dropped last.
async fn live(
    driver: EventLoop,
    recovered: Recovered,
    event_sources: EventSources,
    server: HttpServer,
    kept_alive: Box<dyn Send>,
) -> Result<(), AgentError> {
    let outcome = driver.run(recovered, event_sources).await;
    server.stop().await;
    drop(kept_alive);
    outcome
}

/// Loads the checkpoints and finds the containers of the earlier agent process.
async fn recover(parts: Parts, paths: Paths, is_in_server: bool) -> Result<(Parts, Recovered), AgentError> {
    let mut store = parts.store;
    let loaded = spawn_blocking(move || {
        let mut warnings = Vec::new();
        let loaded = store.load(&mut |text| {
            tracing::warn!("{text}");
            warnings.push(text);
        });
        loaded.map(|recovered| (recovered, store, warnings))
    });
    let loaded = loaded.await.map_err(|error| AgentError::Ended(error.to_string()))?;
    let (mut recovered, store, warnings) = loaded.map_err(AgentError::Recovery)?;
    recovered.errors = warnings.len() as u64;
    if is_in_server {
        checkpoint::report_skipped(&warnings);
    }

    recovered.containers = parts.containers.recover().await.map_err(AgentError::Containers)?;
    let closed = spawn_blocking(move || {
        close_earlier_sandboxes(&paths, &recovered);
        RootDir::find_all(&paths)
            .map(|roots| Recovered { roots, ..recovered })
            .map_err(|error| format!("can't read {}: {error}", paths.kept_roots().display()))
    });
    let recovered = closed.await.map_err(|error| AgentError::Ended(error.to_string()))?;
    Ok((Parts { store, ..parts }, recovered.map_err(AgentError::Containers)?))
}

/// Starts the checkpoint thread, which reports each write to the event loop.
fn start_checkpoints(
    store: Box<dyn CheckpointStore>,
    inputs: mpsc::Sender<Input>,
) -> Result<Writer, AgentError> {
    let on_written = move |ticket, outcome| {
        // Fails only after the event loop has exited.
        let _ = inputs.blocking_send(Input::Event(Event::Checkpointed { ticket, outcome }));
    };
    checkpoint::start(store, on_written)
        .map_err(|error| AgentError::Ended(format!("can't start the checkpoint thread: {error}")))
}

/// `--recover=cleanup`: destroys all earlier containers, removes the agent's id, and exits.
fn cleanup(parts: Parts, recovered: Recovered, bound: SocketAddr, kept_alive: Box<dyn Send>) -> Running {
    let (shut_down, _) = mpsc::channel(1);
    let daemon = background::Daemon::spawn(oneshot::channel().0, async move {
        let _kept_alive = kept_alive;
        for container in recovered.containers.keys() {
            parts.containers.destroy(container);
        }
        parts.containers.wait_for_removals().await;
        let mut store = parts.store;
        let forgotten = spawn_blocking(move || store.forget_agent()).await;
        forgotten.map_err(|e| AgentError::Ended(e.to_string()))?.map_err(AgentError::Recovery)
    });
    Running {
        address: bound,
        agent_id: watch::channel(None).1,
        registered: watch::channel(false).1,
        gone: watch::channel(false).1,
        shut_down,
        daemon,
    }
}

/// Opens the image store with the configured registries, credentials and policy.
async fn images(config: &Config) -> Result<ImageStore, AgentError> {
    if rustls::crypto::CryptoProvider::get_default().is_none() {
        // Fails if another thread has installed the same provider.
        let _ = x509::crypto_provider().install_default();
    }
    let root = config.image_dir();
    let mut store_config = StoreConfig::at(&root);
    store_config.limits.reserve = pull_reserve(config);
    store_config.docker_config = docker_config(config.images.credentials.as_deref())?;
    store_config.insecure_registries.clone_from(&config.images.insecure_registries);
    store_config.registry_ca_file.clone_from(&config.images.registry_ca_file);
    store_config.mirrors.clone_from(&config.images.mirrors);
    store_config.cluster = super::cluster_registry::servers(config);
    store_config.token_services.clone_from(&config.images.token_services);
    store_config.local_dirs.clone_from(&config.images.local_dirs);
    let policy = config.images.policy.as_deref().map(ImagePolicy::load);
    store_config.policy = policy.transpose().map_err(AgentError::ImagePolicy)?;
    if let Some(registry) = &config.images.registry {
        store_config.default_registry.clone_from(registry);
    }
    ImageStore::open(store_config).await.map_err(|source| AgentError::Images { path: root, source })
}

/// `--docker_config`: JSON or the path of a file. Without the flag, `~/.docker/config.json` is used as soon as it
/// exists.
fn docker_config(flag: Option<&str>) -> Result<Option<DockerConfig>, AgentError> {
    let read = match flag {
        Some(text) if text.trim_start().starts_with('{') => DockerConfig::parse(text),
        Some(path) => DockerConfig::load(Path::new(path)),
        None => {
            let Some(home) = std::env::var_os("HOME") else { return Ok(None) };
            let path = Path::new(&home).join(".docker/config.json");
            // Without access to the directory, the file counts as missing.
            if path.try_exists().is_err() {
                return Ok(None);
            }
            DockerConfig::load_if_there(&path)
        }
    };
    read.map(Some).map_err(AgentError::Credentials)
}

/// Builds the logic's settings. Host name and detected resources depend on the previous registration, if there was one.
async fn settings(config: &Config, recovered: &Recovered) -> Settings {
    let hostname = hostname::choose(config, recovered.agent.as_ref().map(|info| &*info.hostname)).await;
    // After a reboot of the host no earlier task runs.
    let previous = if recovered.rebooted { None } else { recovered.agent.as_ref() };
    let endpoint = config.endpoint();
    let total = crate::resources::complete_as(previous, &config.resources, &config.work_dir);
    let info = v1::AgentInfo {
        hostname,
        port: Some(endpoint.port().into()),
        resources: total.to_wire(),
        attributes: config.attributes.clone(),
        id: None,
        domain: config.domain.clone(),
    };

    let mut capabilities = CAPABILITIES.map(str::to_owned).to_vec();
    if config.is_rehearsal {
        capabilities.push(wire::link::REHEARSAL_CAPABILITY.to_owned());
    }

    Settings {
        info,
        total,
        address: endpoint.to_string(),
        host_ip: config.host_ip.unwrap_or(endpoint.ip()).to_string(),
        version: VERSION.to_owned(),
        release: serving::version::with_commit(),
        capabilities,
        incarnation: uuid_text(&uuid_v4(random())),
        reconfiguration: config.reconfiguration,
        has_host_id: config.has_host_id,
        registration_backoff: config.registration_backoff,
        executor_registration_timeout: config.executors.registration_timeout,
        executor_reregistration_timeout: config.executors.reregistration_timeout,
        shutdown_grace: config.shutdown_grace,
        docker_stop_timeout: config.docker_stop_timeout,
        last_acknowledgements: config.last_acknowledgements,
        gc_delay: config.gc_delay,
        gc_disk_headroom: config.gc_disk_headroom,
        max_completed_frameworks: MAX_COMPLETED_FRAMEWORKS,
        max_completed_executors: config.max_completed_executors,
    }
}
