//! Configuration of an agent, parsed from flags.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coordination::{MasterLocator, MasterLocatorError};
use model::flags::{BadFlag, FlagValue as _, FlagValues, Setting};
use model::size::parse_bytes;
use security::access::Acls;
use security::{GuardFlags, GuardSettings, TlsSettings};
use serving::address::{ListenAddress, hostname_flag, listen_ip};
use serving::audit::AuditSettings;
use serving::client_limits::RateLimits;
use wire::v1;

pub use self::unsupported::refuse_unsupported;
use crate::flags::Flags;
use crate::hostname::MesosNaming;
use crate::isolation;
use crate::logic::Reconfiguration;

mod container_limits;
mod devices;
mod dirs;
mod disk_space;
mod executors;
mod fetcher;
mod host_access;
mod images;
mod networks;
mod privileges;
mod resources;
mod seccomp;
mod unsupported;

use container_limits::FlagLimits;
pub(crate) use container_limits::HostDefaults;
pub use container_limits::Overhead;
pub use devices::Devices;
pub use dirs::HostVolumes;
pub use disk_space::{DiskQuota, Logger, MinFreeDisk};
pub use executors::Executors;
pub use fetcher::Fetcher;
pub use host_access::HostAccess;
pub use images::{ImageCollection, Images};
pub use privileges::Privileges;
pub use resources::{ConfiguredResources, configured_ports};
pub use seccomp::SeccompProfiles;

/// Mesos' authentication realm of read-only requests.
pub(crate) const READONLY: &str = "mesos-agent-readonly";
/// Mesos' authentication realm of requests that may change something.
pub(crate) const READWRITE: &str = "mesos-agent-readwrite";

/// Treatment of the tasks of the earlier agent process after a restart. Mesos: `--recover`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Recover {
    /// Tasks keep running.
    Reconnect,
    /// Tasks are killed, and the agent exits.
    Cleanup,
}

#[derive(Clone, Debug)]
pub struct Config {
    pub listen: ListenAddress,
    pub mesos_naming: MesosNaming,
    /// Address of tasks in the host's network, if not the one listened on. `tepui dev` sets it: its agents listen on
    /// loopback addresses, at which containers don't reach their host.
    pub host_ip: Option<IpAddr>,
    /// Where `tepui dev` serves the images of `tepui.internal`.
    pub local_registry: Option<std::net::SocketAddr>,
    /// TLS of the HTTP API and of the link to the master, if turned on.
    pub tls: Option<TlsSettings>,
    /// Authentication and other checks of HTTP requests.
    pub guard: GuardSettings,
    pub audit: AuditSettings,
    /// Limit of the HTTP requests of each client.
    pub rate_limits: RateLimits,
    /// `--acls`, if any.
    pub acls: Option<Arc<Acls>>,
    /// File with the credential for authentication with the master.
    pub credential: Option<PathBuf>,
    /// `--master`, from which the caller creates the leader detector.
    pub master: Option<MasterLocator>,
    /// ZooKeeper session timeout. Mesos: 10 s.
    pub zk_session_timeout: Duration,
    /// Directory of sandboxes, checkpoints and images.
    pub work_dir: PathBuf,
    /// Directory of sockets and exit records.
    pub runtime_dir: PathBuf,
    /// Program that runs as keeper, and its first arguments.
    pub keeper_command: (PathBuf, Vec<OsString>),
    /// Namespaces, cgroup controllers and other isolation of containers.
    pub isolation: runtime::Isolation,
    /// Names in `--isolation` that work only on hosts with cgroup v1 controllers.
    pub isolation_of_v1: Vec<&'static str>,
    /// The host's ids of each container's user namespace, if containers have one.
    pub user_namespace: Option<runtime::IdRange>,
    /// The same ids, for containers whose workload policy requires a user namespace.
    pub user_ids: runtime::IdRange,
    /// Limits of every container, whatever its task requests.
    pub limits: runtime::Limits,
    /// The same limits, split by flag, for errors about what the host lacks.
    pub(crate) limits_by_flag: Vec<FlagLimits>,
    pub(crate) host_defaults: HostDefaults,
    /// Resources that containers get beyond their tasks' requests.
    pub overhead: Overhead,
    /// Refuse to start if the host lacks any of the isolation.
    pub isolation_strict: bool,
    /// `--isolation` names `linux/nnp`, so neither `--host_access` nor a task's options turn it off.
    pub enforces_nnp: bool,
    /// Parent cgroup of all containers.
    pub cgroups_root: String,
    /// Limit a task without a CPU limit to the CPU time that it requests.
    pub cgroups_enable_cfs: bool,
    /// Statistics contain numbers of processes and threads.
    pub counts_processes: bool,
    /// Resources set by the operator; missing ones are detected.
    pub resources: ConfiguredResources,
    pub attributes: Vec<v1::Attribute>,
    /// Region and zone of the host.
    pub domain: Option<v1::DomainInfo>,
    /// Changes of resources and attributes that are allowed after a restart.
    pub reconfiguration: Reconfiguration,
    /// Whether a key identifies the host, so that its name and port may change.
    pub has_host_id: bool,
    /// Whether the agent belongs to a rehearsal of a restore.
    pub is_rehearsal: bool,
    /// A reason of its host to take no new tasks, such as a tunnel that doesn't work yet.
    pub host_refusal: Option<tokio::sync::watch::Receiver<Option<String>>>,
    /// `--host_check`.
    pub checks_host: bool,
    pub images: Images,
    pub fetcher: Fetcher,
    /// Files and directories of the host that tasks may mount.
    pub host_volumes: HostVolumes,
    /// What workloads that may run as root on the host get beyond the other settings.
    pub host_access: Vec<HostAccess>,
    pub devices: Devices,
    pub networks: network::NetworkSettings,
    /// Path of the sandbox in containers with an image.
    pub sandbox_directory: PathBuf,
    /// Run tasks as the user of the command or framework.
    pub switch_user: bool,
    /// Environment variables that every task and executor gets.
    pub environment: BTreeMap<String, String>,
    /// Size of a container's /dev/shm in bytes, if not the runtime's default.
    pub shm_bytes: Option<u64>,
    /// Tasks may share the host's process ids.
    pub shares_pid: bool,
    /// Tasks may share the host's System V IPC and POSIX queues.
    pub shares_ipc: bool,
    /// Capabilities and privileged containers that tasks may request.
    pub privileges: Privileges,
    pub seccomp_profiles: Arc<SeccompProfiles>,
    /// The container of command tasks and executors that have none.
    pub default_container: Option<Arc<v1::ContainerInfo>>,
    /// Rotation of the tasks' output.
    pub logger: Logger,
    /// Measuring and enforcement of the tasks' disk usage.
    pub disk_quota: DiskQuota,
    pub enforces_team_disk_quota: bool,
    /// Free space below which the agent takes no new tasks.
    pub min_free_disk: MinFreeDisk,
    /// Whether a workload is stopped for taking a disk below that.
    pub enforces_min_free_disk: bool,
    /// First back-off of the registration. Mesos: 1 s.
    pub registration_backoff: Duration,
    /// Grace period of tasks and executors when they, their framework or the agent are shut down. Mesos: 5 s.
    pub shutdown_grace: Duration,
    /// Minimum grace period of DOCKER tasks without a kill policy. Mesos: 0 s.
    pub docker_stop_timeout: Duration,
    pub executors: Executors,
    /// How long an agent that shuts down for good waits for acknowledgements of its tasks' last updates.
    pub last_acknowledgements: Duration,
    /// Heartbeat interval of output streams. Mesos: 30 s.
    pub heartbeat_interval: Duration,
    /// Treatment of the tasks of the earlier agent process.
    pub recover: Recover,
    /// A damaged checkpoint stops the agent.
    pub strict: bool,
    /// Whether the agent is part of `tepui server`. Then `strict` applies only to checkpoints that are still needed.
    pub is_in_server: bool,
    /// Maximum time that the sandbox of a finished task is kept. Mesos: 1 week.
    pub gc_delay: Duration,
    /// Maximum time that the data of a destroyed persistent volume is kept.
    pub volume_trash_retention: Duration,
    /// Share of the disk kept free. Mesos: 0.1.
    pub gc_disk_headroom: f64,
    /// Interval between checks of the disk. Mesos: 1 min.
    pub disk_watch_interval: Duration,
    /// Finished tasks kept in memory per framework. Mesos: 150.
    pub max_completed_executors: usize,
    /// The process' log file, shown as `/slave/log`.
    pub external_log_file: Option<PathBuf>,
    /// All flags with a value, as `/flags` and `/state` show them.
    pub flags: Vec<(String, String)>,
}

impl Config {
    /// The advertised address, which defaults to the one that the agent listens on.
    pub(crate) fn endpoint(&self) -> SocketAddr {
        self.listen.endpoint()
    }

    /// The directory of the image store.
    pub(crate) fn image_dir(&self) -> PathBuf {
        self.images.store_dir.clone().unwrap_or_else(|| self.work_dir.join("images"))
    }

    /// Reads and checks the flags of [`Flags`].
    pub fn from_flags(values: &FlagValues) -> Result<Config, BadFlag> {
        let flags = &Flags::from(values);
        refuse_unsupported(values)?;

        let cgroups_root = cgroups_root(flags)?;
        let isolators = flags.isolation.parse(isolation::parse)?;
        warn_of_ignored(&isolators.without_effect);
        let user_ids = container_limits::user_ids(flags)?;

        let networks = networks::networks(flags)?;
        if isolators.cni && networks.cni.is_none() {
            tracing::warn!(
                "--isolation: network/cni has no effect without --network_cni_plugins_dir and --network_cni_config_dir: there \
                 are no CNI networks that tasks could join"
            );
        }

        let tls = flags.tls.settings()?;
        let guard = guard(flags)?;
        // Whether every client must authenticate, by certificate or in both realms.
        let is_guarded = tls.as_ref().is_some_and(TlsSettings::is_client_cert_required)
            || (guard.protects(READONLY) && guard.protects(READWRITE));

        let limits = container_limits::limits(flags, &isolators)?;
        let by_flag = container_limits::limits_by_flag(flags, &limits);

        Ok(Config {
            listen: listen(flags, is_guarded)?,
            mesos_naming: MesosNaming::from_flags(flags, false)?,
            host_ip: None,
            local_registry: None,
            tls,
            guard,
            audit: AuditSettings::from_flags(&flags.audit, flags.work_dir.path().as_deref(), "agent")?,
            rate_limits: RateLimits::from_flags(&flags.rate_limit)?,
            acls: Acls::load(flags.acls.non_empty())?,
            credential: flags.credential.path(),
            master: master(flags)?,
            zk_session_timeout: flags.zk_session_timeout.get()?.max(Duration::from_secs(1)),
            work_dir: seen_by_tasks(&flags.work_dir)?,
            runtime_dir: absolute(&flags.runtime_dir)?,
            keeper_command: (PathBuf::from("/proc/self/exe"), vec![OsString::from("supervise")]),
            user_namespace: isolators.users.then_some(user_ids),
            user_ids,
            limits,
            limits_by_flag: by_flag.filter(FlagLimits::needs_controller).collect(),
            host_defaults: HostDefaults::read(flags, &cgroups_root),
            overhead: container_limits::overhead(flags)?,
            disk_quota: disk_space::disk_quota(flags, isolators.disk)?,
            enforces_team_disk_quota: flags.enforce_team_disk_quota.get()?,
            enforces_min_free_disk: flags.enforce_min_free_disk.get()?,
            min_free_disk: disk_space::min_free_disk(flags)?,
            privileges: privileges::privileges(flags, &isolators)?,
            seccomp_profiles: Arc::new(SeccompProfiles::from_flags(flags, &isolators)?),
            default_container: executors::default_container(flags)?.map(Arc::new),
            isolation: isolators.runtime,
            isolation_of_v1: isolators.only_v1,
            enforces_nnp: isolators.nnp,
            isolation_strict: flags.isolation_strict.get()?,
            flags: displayed_flags(values, flags, &cgroups_root),
            cgroups_root,
            cgroups_enable_cfs: flags.cgroups_enable_cfs.get()?,
            counts_processes: flags.cgroups_cpu_enable_pids_and_tids_count.get()?,
            resources: resources::resources(flags)?,
            attributes: resources::attributes(flags)?,
            domain: flags.domain.parse(model::domain::parse)?,
            reconfiguration: reconfiguration(flags)?,
            has_host_id: false,
            is_rehearsal: false,
            host_refusal: None,
            checks_host: flags.host_check.get()?,
            images: images::images(flags)?,
            fetcher: fetcher::fetcher(flags)?,
            host_volumes: dirs::host_volumes(flags)?,
            host_access: HostAccess::read(flags)?,
            devices: devices::devices(flags, isolators.gpus)?,
            networks,
            sandbox_directory: seen_by_tasks(&flags.sandbox_directory)?,
            switch_user: flags.switch_user.get()?,
            environment: environment(flags)?,
            shm_bytes: flags.default_container_shm_size.parse(shm_bytes)?,
            shares_pid: !flags.disallow_sharing_agent_pid_namespace.get()?,
            shares_ipc: !flags.disallow_sharing_agent_ipc_namespace.get()?,
            logger: disk_space::logger(flags)?,
            registration_backoff: flags.registration_backoff_factor.get()?,
            shutdown_grace: flags.executor_shutdown_grace_period.get()?,
            docker_stop_timeout: flags.docker_stop_timeout.get()?,
            executors: executors::executors(flags)?,
            last_acknowledgements: Duration::from_secs(5),
            heartbeat_interval: flags.http_heartbeat_interval.get()?.max(Duration::from_secs(1)),
            recover: recover(flags)?,
            strict: flags.strict.get()?,
            is_in_server: false,
            gc_delay: flags.gc_delay.get()?,
            volume_trash_retention: flags.volume_trash_retention.get()?,
            gc_disk_headroom: headroom(flags)?,
            disk_watch_interval: flags.disk_watch_interval.get()?.max(Duration::from_secs(1)),
            max_completed_executors: flags.max_completed_executors_per_framework.get()?,
            external_log_file: flags.external_log_file.get()?,
        })
    }
}

fn listen(flags: &Flags, is_guarded: bool) -> Result<ListenAddress, BadFlag> {
    let exposure = "read the files of all tasks and run commands in them";
    Ok(ListenAddress {
        ip: listen_ip(&flags.ip, &flags.insecure, is_guarded, exposure)?,
        port: flags.port.get()?,
        advertise_ip: flags.advertise_ip.get()?,
        advertise_port: flags.advertise_port.get()?,
        hostname: hostname_flag(&flags.hostname, "a1.example.com")?,
        hostname_lookup: flags.hostname_lookup.get()?,
    })
}

fn warn_of_ignored(ignored_isolators: &[&str]) {
    for name in ignored_isolators {
        tracing::warn!(
            "--isolation: {name} is ignored: tasks that need it are refused, and others are unaffected"
        );
    }
}

/// The flags as the API shows them: with the actual cgroup root, without the password of a ZooKeeper URL, and without
/// JSON that may contain secrets. The path of a file with such JSON is shown.
fn displayed_flags(values: &FlagValues, flags: &Flags, cgroups_root: &str) -> Vec<(String, String)> {
    let mut shown = values.clone();
    if !flags.cgroups_root.is_given() {
        shown.set(flags.cgroups_root.name(), cgroups_root);
    }
    if let Some(Ok(ensemble @ MasterLocator::Ensemble(_))) = flags.master.text().map(str::parse) {
        shown.set(flags.master.name(), ensemble.to_string());
    }
    for name in [flags.docker_config.name(), flags.executor_environment_variables.name()] {
        if values.text(name).is_some_and(|text| !text.starts_with('/')) {
            shown.set(name, "…");
        }
    }
    shown.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect()
}

/// Reads the flags for authentication, firewall rules and CORS of the HTTP API.
fn guard(flags: &Flags) -> Result<GuardSettings, BadFlag> {
    GuardSettings::from_flags(GuardFlags {
        ip: flags.ip.get()?,
        hostname: flags.hostname.text(),
        credentials: &flags.http_credentials,
        jwt_secret_key: flags.jwt_secret_key.path(),
        firewall_rules: Some(&flags.firewall_rules),
        realms: &[
            (&flags.authenticate_http_readonly, READONLY),
            (&flags.authenticate_http_readwrite, READWRITE),
        ],
    })?
    .with_origins(&flags.http_cors_allowed_origins)
}

/// Parses `--master`. The error hides the credentials of a ZooKeeper URL.
fn master(flags: &Flags) -> Result<Option<MasterLocator>, BadFlag> {
    let Some(text) = flags.master.text() else { return Ok(None) };
    let invalid =
        |why: MasterLocatorError| flags.master.invalid_value(&MasterLocator::hide_login(text), why.reason());
    text.parse().map(Some).map_err(invalid)
}

/// Reads a required flag as a normalised absolute path that is safe in overlayfs mount options.
fn absolute<T>(flag: &Setting<T>) -> Result<PathBuf, BadFlag> {
    let text = flag.required()?;
    let path = Path::new(text);
    let has_no_parent_dir = path.components().all(|part| !matches!(part, std::path::Component::ParentDir));
    // Overlayfs separates the layers in its options with colons and commas.
    if !path.is_absolute() || !has_no_parent_dir || text.contains([':', ',', '\\', '\n']) {
        return Err(flag.invalid("expected an absolute path without '..', ':', ',' and '\\'"));
    }
    Ok(path.components().collect())
}

/// Reads the path of a directory that is mounted into containers. Refuses one below /dev, /proc or /sys, where every
/// task with its own filesystem would fail.
fn seen_by_tasks<T>(flag: &Setting<T>) -> Result<PathBuf, BadFlag> {
    let path = absolute(flag)?;
    // Symbolic links may lead into those mounts. The path may not exist yet, so resolve its deepest existing ancestor.
    let resolved = path.ancestors().find_map(|ancestor| ancestor.canonicalize().ok()).unwrap_or_default();
    let private_mounts = ["/dev", "/proc", "/sys"];
    if private_mounts.iter().any(|mount| path.starts_with(mount) || resolved.starts_with(mount)) {
        let why = "every container has its own /dev, /proc and /sys, so tasks wouldn't find their files there; choose a \
                   directory elsewhere";
        return Err(flag.invalid(why));
    }
    Ok(path)
}

/// The cgroup of the systemd unit for containers, if that runs. Otherwise `mesos`, as in Mesos, directly below the
/// root of systemd's hierarchy: there systemd kills containers only at the very end of a shutdown.
fn default_cgroups_root() -> String {
    let layout = runtime::cgroups::Layout::host().ok();
    layout.and_then(|layout| layout.delegated_root()).unwrap_or("mesos").to_owned()
}

/// Reads `--cgroups_root` as a relative path without `.` or `..`.
fn cgroups_root(flags: &Flags) -> Result<String, BadFlag> {
    let Some(text) = flags.cgroups_root.text() else { return Ok(default_cgroups_root()) };
    let text = text.trim_matches('/');
    let is_valid_component = |part: &str| !part.is_empty() && part != "." && part != "..";
    if !text.split('/').all(is_valid_component) || text.contains(['\0', '\n']) {
        return Err(flags.cgroups_root.invalid_value(text, "expected the name of a cgroup such as mesos"));
    }
    Ok(text.to_owned())
}

fn environment(flags: &Flags) -> Result<BTreeMap<String, String>, BadFlag> {
    let flag = &flags.executor_environment_variables;
    let Some(text) = flag.text() else { return Ok(BTreeMap::new()) };
    // The values may be secrets.
    let refuse = |why| flag.invalid_value("…", format!("expected a JSON object of strings: {why}"));
    serde_json::from_str(text).map_err(refuse)
}

fn recover(flags: &Flags) -> Result<Recover, BadFlag> {
    match flags.recover.text() {
        "reconnect" => Ok(Recover::Reconnect),
        "cleanup" => Ok(Recover::Cleanup),
        _ => Err(flags.recover.invalid("expected reconnect or cleanup")),
    }
}

fn reconfiguration(flags: &Flags) -> Result<Reconfiguration, BadFlag> {
    match flags.reconfiguration_policy.text() {
        "equal" => Ok(Reconfiguration::Equal),
        "additive" => Ok(Reconfiguration::Additive),
        // Mesos knows 'any' as a name, and refuses it too.
        _ => Err(flags.reconfiguration_policy.invalid("expected equal or additive")),
    }
}

fn shm_bytes(text: &str) -> Result<u64, &'static str> {
    parse_bytes(text).filter(|bytes| *bytes > 0).ok_or("expected a size such as 64MB")
}

fn headroom(flags: &Flags) -> Result<f64, BadFlag> {
    let fraction = flags.gc_disk_headroom.parse(f64::parse)?;
    if (0.0..=1.0).contains(&fraction) {
        return Ok(fraction);
    }
    Err(flags.gc_disk_headroom.invalid_value(&fraction.to_string(), "expected a share from 0 to 1"))
}

#[cfg(test)]
pub(crate) mod tests;
