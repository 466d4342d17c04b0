//! Configuration of an agent, parsed from flags.

use std::collections::BTreeMap;
use std::ffi::OsString;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coordination::{MasterLocator, MasterLocatorError};
use model::flags::{BadFlag, FlagValues, invalid_flag, refuse_all, unsupported};
use model::size::parse_bytes;
use security::access::Acls;
use security::{GuardSettings, TlsSettings};
use serving::address::{hostname_flag, listen_ip};
use serving::audit::AuditSettings;
use serving::client_limits::{Rate, rate_from_flags};
use wire::v1;

use crate::logic::Reconfiguration;
use crate::{flags, isolation};

mod container_limits;
mod dirs;
mod disk_space;
mod executors;
mod fetcher;
mod images;
mod networks;
mod privileges;
mod resources;

pub use container_limits::Overhead;
pub(crate) use container_limits::limits_by_flag;
pub use dirs::HostVolumes;
pub use disk_space::{DiskQuota, Logger, MinFreeDisk};
pub use executors::Executors;
pub use fetcher::Fetcher;
pub use images::{ImageCollection, Images};
pub(crate) use networks::BUILT_IN_NETWORK;
pub use networks::{CniSettings, ContainerNetworks, Dns, NetworkDns};
pub use privileges::Privileges;
pub use resources::ConfiguredResources;

/// Mesos' authentication realm of read-only requests.
pub(crate) const READONLY: &str = "mesos-agent-readonly";
/// Mesos' authentication realm of requests that may change something.
pub(crate) const READWRITE: &str = "mesos-agent-readwrite";

/// Treatment of the tasks of the earlier agent process after a restart. Mesos: `--recover`.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Recover {
    /// Tasks go on.
    Reconnect,
    /// Tasks are killed, and the agent exits.
    Cleanup,
}

#[derive(Clone, Debug)]
pub struct Config {
    pub ip: IpAddr,
    /// Port to listen on; 0 takes any free one.
    pub port: u16,
    /// Address to advertise, if not the one listened on.
    pub advertise_ip: Option<IpAddr>,
    /// Port to advertise, if not the one listened on.
    pub advertise_port: Option<u16>,
    pub hostname: Option<String>,
    /// Look up the host name if none is given.
    pub hostname_lookup: bool,
    /// Address of tasks in the host's network, if not the one listened on. `tepui dev` sets it: its agents listen on
    /// loopback addresses, at which containers don't reach their host.
    pub host_ip: Option<IpAddr>,
    /// TLS of the HTTP API and of the link to the master, if turned on.
    pub tls: Option<TlsSettings>,
    /// Authentication and other checks of HTTP requests.
    pub guard: GuardSettings,
    pub audit: AuditSettings,
    /// Limit of the HTTP requests of each client.
    pub http_rate_limit: Option<Rate>,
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
    /// Resources that containers get beyond their tasks' requests.
    pub overhead: Overhead,
    /// Refuse to start if the host lacks any of the isolation.
    pub isolation_strict: bool,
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
    pub images: Images,
    pub fetcher: Fetcher,
    /// Files and directories of the host that tasks may mount.
    pub host_volumes: HostVolumes,
    pub networks: ContainerNetworks,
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
    /// Rotation of the tasks' output.
    pub logger: Logger,
    /// Measuring and enforcement of the tasks' disk usage.
    pub disk_quota: DiskQuota,
    /// Free space below which the agent takes no new tasks.
    pub min_free_disk: MinFreeDisk,
    /// First back-off of the registration. Mesos: 1 s.
    pub registration_backoff: Duration,
    /// Grace period of tasks and executors when they, their framework or the agent are shut down. Mesos: 5 s.
    pub shutdown_grace: Duration,
    pub executors: Executors,
    /// How long an agent that shuts down for good waits for acknowledgements of its tasks' last updates.
    pub last_acknowledgements: Duration,
    /// Heartbeat interval of output streams. Mesos: 30 s.
    pub heartbeat_interval: Duration,
    /// Treatment of the tasks of the earlier agent process.
    pub recover: Recover,
    /// A damaged checkpoint stops the agent.
    pub strict: bool,
    /// Longest time that the sandbox of a finished task is kept. Mesos: 1 week.
    pub gc_delay: Duration,
    /// Longest time that the data of a destroyed persistent volume is kept.
    pub volume_trash_retention: Duration,
    /// Share of the disk kept free. Mesos: 0.1.
    pub gc_disk_headroom: f64,
    /// Time between two checks of the disk. Mesos: 1 min.
    pub disk_watch_interval: Duration,
    /// Finished tasks kept in memory per framework. Mesos: 150.
    pub max_completed_executors: usize,
    /// The process' log file, shown as `/slave/log`.
    pub external_log_file: Option<PathBuf>,
    /// All flags with a value, as `/flags` and `/state` show them.
    pub flags: Vec<(String, String)>,
}

impl Config {
    pub(crate) fn endpoint(&self) -> SocketAddr {
        SocketAddr::new(self.advertise_ip.unwrap_or(self.ip), self.advertise_port.unwrap_or(self.port))
    }

    /// Reads and checks the flags of [`FLAGS`](crate::FLAGS).
    pub fn from_flags(values: &FlagValues) -> Result<Config, BadFlag> {
        let cgroups_root = cgroups_root(values)?;
        let mut values = values.clone();
        if values.text("cgroups_root").is_none() {
            values.set("cgroups_root", &*cgroups_root);
        }
        let values = &values;
        let mut wrong = unsupported(values, flags::REFUSED_SWITCHES, flags::REFUSED_SETTINGS, refuse)?;
        wrong.extend(isolators(values).err().into_iter().chain(disk_space::logger(values).err()));
        refuse_all(wrong)?;
        let isolators = isolators(values)?;
        for name in &isolators.without_effect {
            tracing::warn!(
                "--isolation: {name} is ignored: tasks that need it are refused, others don't need it"
            );
        }
        let user_ids = container_limits::user_ids(values)?;
        let networks = networks::networks(values)?;
        if isolators.cni && networks.cni.is_none() {
            tracing::warn!(
                "--isolation: network/cni has no effect without --network_cni_plugins_dir and --network_cni_config_dir: there \
                 are no CNI networks that tasks could join"
            );
        }
        Ok(Config {
            ip: listen_ip(values, is_guarded, "read the files of all tasks and run commands in them")?,
            port: values.number("port")?.unwrap_or(5051),
            advertise_ip: values.number("advertise_ip")?,
            advertise_port: values.number("advertise_port")?,
            hostname: hostname_flag(values, "a1.example.com")?,
            hostname_lookup: values.bool("hostname_lookup")?,
            host_ip: None,
            tls: TlsSettings::from_flags(values)?,
            guard: guard(values)?,
            audit: AuditSettings::from_flags(values, "agent")?,
            http_rate_limit: rate_from_flags(values)?,
            acls: Acls::from_flags(values)?,
            credential: values.non_empty("credential").map(PathBuf::from),
            master: master(values)?,
            zk_session_timeout: values.duration_or("zk_session_timeout", 10)?.max(Duration::from_secs(1)),
            work_dir: seen_by_tasks(values, "work_dir")?,
            runtime_dir: absolute(values, "runtime_dir")?,
            keeper_command: (PathBuf::from("/proc/self/exe"), vec![OsString::from("supervise")]),
            user_namespace: isolators.users.then_some(user_ids),
            user_ids,
            limits: container_limits::limits(values, &isolators)?,
            overhead: container_limits::overhead(values)?,
            disk_quota: disk_space::disk_quota(values, isolators.disk)?,
            min_free_disk: disk_space::min_free_disk(values)?,
            privileges: privileges::privileges(values, &isolators)?,
            isolation: isolators.runtime,
            isolation_of_v1: isolators.only_v1,
            isolation_strict: values.bool("isolation_strict")?,
            cgroups_root,
            cgroups_enable_cfs: values.bool("cgroups_enable_cfs")?,
            counts_processes: values.bool("cgroups_cpu_enable_pids_and_tids_count")?,
            resources: resources::resources(values)?,
            attributes: resources::attributes(values)?,
            domain: model::domain::from_flags(values)?,
            reconfiguration: reconfiguration(values)?,
            images: images::images(values)?,
            fetcher: fetcher::fetcher(values)?,
            host_volumes: dirs::host_volumes(values)?,
            networks,
            sandbox_directory: seen_by_tasks(values, "sandbox_directory")?,
            switch_user: values.bool("switch_user")?,
            environment: environment(values)?,
            shm_bytes: values.text("default_container_shm_size").map(shm_bytes).transpose()?,
            shares_pid: !values.bool("disallow_sharing_agent_pid_namespace")?,
            shares_ipc: !values.bool("disallow_sharing_agent_ipc_namespace")?,
            logger: disk_space::logger(values)?,
            registration_backoff: values.duration_or("registration_backoff_factor", 1)?,
            shutdown_grace: values.duration_or("executor_shutdown_grace_period", 5)?,
            executors: executors::executors(values)?,
            last_acknowledgements: Duration::from_secs(5),
            heartbeat_interval: values
                .duration_or("http_heartbeat_interval", 30)?
                .max(Duration::from_secs(1)),
            recover: recover(values)?,
            strict: values.bool("strict")?,
            gc_delay: values.duration_or("gc_delay", 604_800)?,
            volume_trash_retention: values.duration_or("volume_trash_retention", 86_400)?,
            gc_disk_headroom: headroom(values)?,
            disk_watch_interval: values.duration_or("disk_watch_interval", 60)?.max(Duration::from_secs(1)),
            max_completed_executors: values.number("max_completed_executors_per_framework")?.unwrap_or(150),
            external_log_file: values.path("external_log_file"),
            flags: values.iter().map(|(name, value)| (name.to_owned(), shown(name, value))).collect(),
        })
    }
}

/// Flags whose JSON may contain secrets. If the value is the path of a file, it is shown.
const MAY_BE_SECRET: &[&str] = &["docker_config", "executor_environment_variables"];

/// A flag's value as the API shows it: without the password of a ZooKeeper URL, and without secrets.
fn shown(name: &str, value: &str) -> String {
    if MAY_BE_SECRET.contains(&name) && !value.starts_with('/') {
        return "…".to_owned();
    }
    match value.parse::<MasterLocator>() {
        Ok(ensemble @ MasterLocator::Ensemble(_)) if name == "master" => ensemble.to_string(),
        _ => value.to_owned(),
    }
}

fn isolators(values: &FlagValues) -> Result<isolation::Isolators, BadFlag> {
    let text = values.text("isolation").unwrap_or("cgroups,namespaces");
    isolation::parse(text).map_err(|why| invalid_flag("isolation", text, &why))
}

/// The error for a flag in [`flags::REFUSED_SETTINGS`]. The value may be a secret, so it isn't shown.
fn refuse(name: &str, value: &str) -> BadFlag {
    let is_logger = value.contains("LogrotateContainerLogger");
    let why = if is_logger { LOGROTATE_ADVICE } else { "not supported yet; leave the flag out" };
    invalid_flag(name, "…", why)
}

/// Names the flags that replace the parameters of Mesos' module.
const LOGROTATE_ADVICE: &str = "modules are not supported; leave the flag out and give --container_logger=logrotate \
    with --max_stdout_size, --max_stderr_size, --logrotate_stdout_options and --logrotate_stderr_options";

/// Whether all clients must authenticate.
fn is_guarded(values: &FlagValues) -> Result<bool, BadFlag> {
    let (tls, guard) = (TlsSettings::from_flags(values)?, guard(values)?);
    let certified = tls.is_some_and(|tls| tls.is_client_cert_required());
    Ok(certified || guard.protects(READONLY) && guard.protects(READWRITE))
}

fn guard(values: &FlagValues) -> Result<GuardSettings, BadFlag> {
    let realms = [("authenticate_http_readonly", READONLY), ("authenticate_http_readwrite", READWRITE)];
    GuardSettings::from_flags(values, "http_credentials", &realms)
}

fn master(values: &FlagValues) -> Result<Option<MasterLocator>, BadFlag> {
    let Some(text) = values.text("master") else { return Ok(None) };
    let refused =
        |why: MasterLocatorError| invalid_flag("master", &MasterLocator::hide_login(text), &why.reason());
    text.parse().map(Some).map_err(refused)
}

fn absolute(values: &FlagValues, name: &str) -> Result<PathBuf, BadFlag> {
    let text = values.required(name)?;
    let path = Path::new(text);
    let plain = path.components().all(|part| !matches!(part, std::path::Component::ParentDir));
    // Overlayfs separates the layers in its options with colons and commas.
    if !path.is_absolute() || !plain || text.contains([':', ',', '\\', '\n']) {
        return Err(invalid_flag(name, text, "expected an absolute path without '..', ':', ',' and '\\'"));
    }
    Ok(path.components().collect())
}

/// A directory that is mounted into containers. Below /dev, /proc or /sys every task with a filesystem of its own would
/// fail.
fn seen_by_tasks(values: &FlagValues, name: &str) -> Result<PathBuf, BadFlag> {
    let path = absolute(values, name)?;
    // Symbolic links may lead there, and the last directories may not exist yet.
    let real = path.ancestors().find_map(|above| above.canonicalize().ok()).unwrap_or_default();
    let own = ["/dev", "/proc", "/sys"];
    if own.iter().any(|own| path.starts_with(own) || real.starts_with(own)) {
        let why = "every container has its own /dev, /proc and /sys, so tasks wouldn't find their files there; choose a \
                   directory elsewhere";
        return Err(invalid_flag(name, values.text(name).unwrap_or_default(), why));
    }
    Ok(path)
}

/// The cgroup of the systemd unit for containers, if that runs. Otherwise `mesos`, as in Mesos, directly below the
/// root of systemd's hierarchy: there systemd kills containers only at the very end of a shutdown.
fn default_cgroups_root() -> String {
    let layout = runtime::cgroups::Layout::host().ok();
    layout.and_then(|layout| layout.delegated_root()).unwrap_or("mesos").to_owned()
}

fn cgroups_root(values: &FlagValues) -> Result<String, BadFlag> {
    let Some(text) = values.text("cgroups_root") else { return Ok(default_cgroups_root()) };
    let text = text.trim_matches('/');
    let fits = |part: &str| !part.is_empty() && part != "." && part != "..";
    if !text.split('/').all(fits) || text.contains(['\0', '\n']) {
        return Err(invalid_flag("cgroups_root", text, "expected the name of a cgroup such as mesos"));
    }
    Ok(text.to_owned())
}

fn environment(values: &FlagValues) -> Result<BTreeMap<String, String>, BadFlag> {
    let Some(text) = values.text("executor_environment_variables") else { return Ok(BTreeMap::new()) };
    // The values may be secrets.
    serde_json::from_str(text).map_err(|why| {
        invalid_flag(
            "executor_environment_variables",
            "…",
            &format!("expected a JSON object of texts: {why}"),
        )
    })
}

fn recover(values: &FlagValues) -> Result<Recover, BadFlag> {
    match values.text("recover").unwrap_or("reconnect") {
        "reconnect" => Ok(Recover::Reconnect),
        "cleanup" => Ok(Recover::Cleanup),
        other => Err(invalid_flag("recover", other, "expected reconnect or cleanup")),
    }
}

fn reconfiguration(values: &FlagValues) -> Result<Reconfiguration, BadFlag> {
    match values.text("reconfiguration_policy").unwrap_or("additive") {
        "equal" => Ok(Reconfiguration::Equal),
        "additive" => Ok(Reconfiguration::Additive),
        // Mesos knows 'any' as a name, and refuses it too.
        other => Err(invalid_flag("reconfiguration_policy", other, "expected equal or additive")),
    }
}

fn shm_bytes(text: &str) -> Result<u64, BadFlag> {
    let bytes = parse_bytes(text).filter(|bytes| *bytes > 0);
    bytes.ok_or_else(|| invalid_flag("default_container_shm_size", text, "expected a size such as 64MB"))
}

fn headroom(values: &FlagValues) -> Result<f64, BadFlag> {
    let share: f64 = values.number("gc_disk_headroom")?.unwrap_or(0.1);
    if (0.0..=1.0).contains(&share) {
        return Ok(share);
    }
    Err(invalid_flag("gc_disk_headroom", &share.to_string(), "expected a share from 0 to 1"))
}

#[cfg(test)]
pub(crate) mod tests;
