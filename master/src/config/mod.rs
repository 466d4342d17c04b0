//! Configuration of a master, parsed from flags.

mod sharing;
mod unsupported;
mod whitelist;

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coordination::{BadUrl, FileStore, StoreExpectation, StoreGuard, ZooKeeperUrl};
use futures_util::future::BoxFuture;
use model::MasterId;
use model::flags::{BadFlag, FlagValue, FlagValues, Setting};
use model::networks::Subnet;
use model::secrets::SecretPath;
use security::access::Acls;
use security::{GuardFlags, GuardSettings, TlsSettings};
use serving::Pages;
use serving::address::{ListenAddress, hostname_flag, listen_ip};
use serving::audit::AuditSettings;
use serving::client_limits;
use serving::server::ServerLimits;

pub use self::unsupported::refuse_unsupported;
pub(crate) use self::whitelist::WhitelistFile;
use crate::flags::Flags;
use crate::logic::{ImageSharing, SecretShortage, Settings, check_subnet};
use crate::rate_limits::RateLimits;
use crate::service::{LINK_LIMITS, Limits, STREAM_LIMITS, WATCH_LIMITS, server_limits};

/// Mesos' realm of read-only requests.
pub const READONLY: &str = "mesos-master-readonly";
/// Mesos' realm of requests that may change something.
pub const READWRITE: &str = "mesos-master-readwrite";
/// Mesos' realm of schedulers.
pub const SCHEDULER: &str = "mesos-master-scheduler";

/// Knows which secrets the schedulers keep only as history.
pub trait SecretHistory: std::fmt::Debug + Send + Sync {
    /// The secrets to delete; empty if they would be too few. None if it is unknown which are in use.
    fn choose_evicted(&self, shortage: SecretShortage) -> BoxFuture<'_, Option<Vec<SecretPath>>>;
}

/// Storage of the registry.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RegistryBackend {
    /// `registry.redb` in this directory.
    File(PathBuf),
    /// Memory only: a restarted master knows no agents.
    InMemory,
    /// The ZooKeeper ensemble of `--zk`.
    Ensemble,
}

/// Treatment of schedulers on libmesos.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Libmesos {
    pub is_enabled: bool,
    /// Whether they must authenticate even if schedulers on the HTTP API don't.
    pub needs_login: bool,
    /// File with their credentials.
    pub credentials: Option<PathBuf>,
}

#[derive(Clone, Debug)]
pub struct Config {
    /// Raises the priority of the event loop's thread, which calls this function when it starts. Without the function,
    /// or if it fails, the thread gets a lower nice value.
    pub raise_loop_priority: Option<fn() -> std::io::Result<()>>,
    pub listen: ListenAddress,
    /// TLS settings, if TLS is enabled.
    pub tls: Option<TlsSettings>,
    pub guard: GuardSettings,
    pub audit: AuditSettings,
    /// Limit of the HTTP requests of each client.
    pub http_rate_limits: client_limits::RateLimits,
    pub(crate) rate_limits: RateLimits,
    /// `--acls`, if any.
    pub acls: Option<Arc<Acls>>,
    pub(crate) whitelist: Option<Arc<WhitelistFile>>,
    /// Whether a new registry has no grants, instead of `everyone admin /`. Only servers can then make the first one.
    pub starts_closed: bool,
    pub libmesos: Libmesos,
    /// Whether agents must authenticate.
    pub authenticate_agents: bool,
    /// File with credentials that are valid for agents only, if any.
    pub agent_credentials: Option<PathBuf>,
    /// The ZooKeeper ensemble for leader election, if there are several masters.
    pub zk: Option<ZooKeeperUrl>,
    /// ZooKeeper session timeout. Mesos: 10 s.
    pub zk_session_timeout: Duration,
    /// How this master knows that ZooKeeper should have its registry.
    pub store_expectation: StoreExpectation,
    pub registry: RegistryBackend,
    /// The file of [`RegistryBackend::File`], if this process has opened it already.
    pub open_registry: Option<Arc<FileStore>>,
    /// File with the keys of secrets, and whether a flag names it.
    pub secrets_key_file: Option<PathBuf>,
    pub names_secrets_key: bool,
    /// Timeout for loading the registry. Mesos: 60 s.
    pub registry_fetch_timeout: Duration,
    /// Timeout for one registry write. Mesos: 20 s.
    pub registry_store_timeout: Duration,
    pub cluster: Option<String>,
    /// Settings of the decision logic. `master` and `epoch` are set when this master is elected.
    pub settings: Settings,
    /// Whether metrics of each framework are published. Mesos: true.
    pub publish_per_framework_metrics: bool,
    /// File with this process' log, written by another program.
    pub external_log_file: Option<PathBuf>,
    /// Limits of the outboxes of operators.
    pub(crate) watch_limits: Limits,
    /// Limits of the outboxes of schedulers.
    pub(crate) stream_limits: Limits,
    /// Limits of the outboxes of agents.
    pub(crate) link_limits: Limits,
    /// Maximum number of connections, and their timeouts.
    pub(crate) server_limits: ServerLimits,
    /// The web console, which handles all paths below `/ui/`.
    pub console: Option<Pages>,
    /// The image registry of `tepui dev`, whose commands know no other address than the master's.
    pub image_registry: Option<Pages>,
    /// The addresses of all servers, whose gateways report traffic; none outside of `tepui server`.
    pub servers: Option<tokio::sync::watch::Receiver<Vec<std::net::IpAddr>>>,
    /// Set if this process can read the schedulers' stores.
    pub secret_history: Option<Arc<dyn SecretHistory>>,
    /// Gets the backup target while this master leads.
    pub backup_target: tokio::sync::watch::Sender<Option<model::volumes::backups::ClusterTarget>>,
    /// All flags with a value, as `/flags` and `/state` show them.
    pub flags: Vec<(String, String)>,
}

impl Config {
    /// The guard of the registry, if that is in ZooKeeper.
    pub fn store_guard(&self) -> Option<StoreGuard> {
        if self.registry != RegistryBackend::Ensemble {
            return None;
        }
        let name = crate::service::registry_store::NAME;
        Some(StoreGuard::new(name, self.store_expectation.clone(), serving::problems::set_empty_store))
    }

    /// Parses and validates the flags of [`Flags`]. An error names the invalid flag and a valid value.
    pub fn from_flags(values: &FlagValues) -> Result<Config, BadFlag> {
        refuse_unsupported(values)?;
        let flags = &Flags::from(values);
        warn_of_gaps(flags)?;

        let tls = flags.tls.settings()?;
        let guard = guard(flags)?;
        let authenticate_agents = authenticate_agents(flags, &guard)?;
        let is_guarded = is_guarded(tls.as_ref(), &guard, authenticate_agents);
        let ip = listen_ip(&flags.ip, &flags.insecure, is_guarded, "run programs on every agent")?;
        let advertise_ip = flags.advertise_ip.get()?;
        let zk = zookeeper_url(flags, advertise_ip.unwrap_or(ip))?;
        let work_dir = flags.work_dir.path();

        Ok(Config {
            raise_loop_priority: None,
            console: None,
            image_registry: None,
            servers: None,
            secret_history: None,
            backup_target: tokio::sync::watch::Sender::default(),
            listen: ListenAddress {
                ip,
                port: flags.port.get()?,
                advertise_ip,
                advertise_port: flags.advertise_port.get()?,
                hostname: hostname_flag(&flags.hostname, "m1.example.com")?,
                hostname_lookup: flags.hostname_lookup.get()?,
            },
            tls,
            guard,
            audit: AuditSettings::from_flags(&flags.audit, work_dir.as_deref(), "master")?,
            http_rate_limits: client_limits::RateLimits::from_flags(&flags.rate_limit)?,
            rate_limits: RateLimits::from_flags(flags)?,
            acls: Acls::load(flags.acls.non_empty())?,
            whitelist: WhitelistFile::from_flags(flags).map(Arc::new),
            starts_closed: false,
            libmesos: libmesos(flags)?,
            authenticate_agents,
            agent_credentials: flags.agent_credentials.path(),
            registry: registry(flags, zk.is_some())?,
            store_expectation: StoreExpectation::OnceSeen {
                work_dir: work_dir.clone(),
                accept_empty: flags.accept_empty_store.get()?,
            },
            open_registry: None,
            secrets_key_file: flags.secrets_key_file.path().or_else(|| Some(work_dir?.join("secrets.key"))),
            names_secrets_key: flags.secrets_key_file.non_empty().is_some(),
            zk: zk.clone(),
            zk_session_timeout: between(&flags.zk_session_timeout, 1..=3600)?,
            registry_fetch_timeout: flags.registry_fetch_timeout.get()?,
            registry_store_timeout: flags.registry_store_timeout.get()?,
            cluster: flags.cluster.get()?,
            settings: settings(flags)?,
            publish_per_framework_metrics: flags.publish_per_framework_metrics.get()?,
            external_log_file: flags.external_log_file.get()?,
            watch_limits: WATCH_LIMITS,
            stream_limits: STREAM_LIMITS,
            link_limits: LINK_LIMITS,
            server_limits: server_limits(),
            flags: displayed_flags(values, zk.as_ref()),
        })
    }
}

/// Parses the settings of the decision logic. `master` and `epoch` are placeholders until this master is elected.
fn settings(flags: &Flags) -> Result<Settings, BadFlag> {
    Ok(Settings {
        master: MasterId::from(""),
        epoch: 0,
        agent_ping_timeout: between(&flags.agent_ping_timeout, 1..=15 * 60)?,
        max_agent_ping_timeouts: at_least_one(&flags.max_agent_ping_timeouts)?,
        agent_reregister_timeout: between(&flags.agent_reregister_timeout, 600..=u64::MAX)?,
        shortens_recovery: false,
        stand_ins: flags.stand_ins.get()?,
        allocation_interval: allocation_interval(flags)?,
        heartbeat_interval: Duration::from_secs(15),
        offer_timeout: offer_timeout(flags)?,
        sharing: sharing::from_flags(flags)?.into(),
        max_completed_frameworks: flags.max_completed_frameworks.get()?,
        max_completed_tasks: flags.max_completed_tasks_per_framework.get()?,
        max_unreachable_tasks: flags.max_unreachable_tasks_per_framework.get()?,
        root_submissions: flags.root_submissions.get()?,
        domain: flags.domain.parse(model::domain::parse)?,
        require_agent_domain: flags.require_agent_domain.get()?,
        agent_removal_interval: flags.agent_removal_rate_limit.parse(removal_interval)?,
        recovery_agent_removal_limit: flags.recovery_agent_removal_limit.parse(percentage)?,
        max_operator_subscribers: at_least_one(&flags.max_operator_event_stream_subscribers)?,
        registry_gc_interval: between(&flags.registry_gc_interval, 1..=u64::MAX)?,
        registry_max_agent_age: flags.registry_max_agent_age.get()?,
        registry_max_agent_count: flags.registry_max_agent_count.get()?,
        virtual_addresses: virtual_addresses(flags)?,
        backup_purge_delay: flags.backup_purge_delay.get()?,
        server_ports: None,
        moved_ports: [].into(),
        cluster_id: None,
        is_rehearsal: false,
        image_sharing: image_sharing(flags)?,
    })
}

fn image_sharing(flags: &Flags) -> Result<ImageSharing, BadFlag> {
    match flags.image_sharing.non_empty().trim().to_ascii_lowercase().as_str() {
        "all" => Ok(ImageSharing::All),
        "digests" => Ok(ImageSharing::Digests),
        "none" => Ok(ImageSharing::Off),
        _ => Err(flags.image_sharing.invalid("expected all, digests or none")),
    }
}

/// Parses the range of VIPs; none if they are off.
fn virtual_addresses(flags: &Flags) -> Result<Option<Subnet>, BadFlag> {
    let text = flags.virtual_addresses.non_empty();
    if text == "none" {
        return Ok(None);
    }
    let subnet = text.parse::<Subnet>().map_err(|why| flags.virtual_addresses.invalid(why))?;
    check_subnet(subnet).map_err(|why| flags.virtual_addresses.invalid(why.to_string()))?;
    Ok(Some(subnet))
}

/// The flags for display: with the actual registry backend, and without the password of `--zk`.
fn displayed_flags(values: &FlagValues, zk: Option<&ZooKeeperUrl>) -> Vec<(String, String)> {
    let mut flags: BTreeMap<String, String> =
        values.iter().map(|(name, value)| (name.to_owned(), value.to_owned())).collect();
    flags.entry("registry".to_owned()).or_insert_with(|| default_registry(zk.is_some()).to_owned());
    if let Some(zk) = zk {
        flags.insert("zk".to_owned(), zk.to_string());
    }
    flags.into_iter().collect()
}

fn default_registry(has_ensemble: bool) -> &'static str {
    if has_ensemble { "zookeeper" } else { "file" }
}

/// Warns of flags that have less effect than an operator may expect.
fn warn_of_gaps(flags: &Flags) -> Result<(), BadFlag> {
    if flags.authenticate_frameworks.get()? && !flags.authenticate_http_frameworks.get()? {
        tracing::warn!(
            "--authenticate_frameworks is only for schedulers on libmesos. Schedulers on the HTTP API need no credentials unless \
             --authenticate_http_frameworks is given"
        );
    }
    Ok(())
}

/// Parses the ZooKeeper URL. Refuses a loopback address of this master if other hosts would get it from there.
fn zookeeper_url(flags: &Flags, published_ip: IpAddr) -> Result<Option<ZooKeeperUrl>, BadFlag> {
    let Some(text) = flags.zk.non_empty() else { return Ok(None) };
    // The text may contain a password, so errors don't show it.
    let url: ZooKeeperUrl = text.parse().map_err(|why: BadUrl| flags.zk.invalid_value("zk://…", why))?;
    let checked = url.check_published(published_ip, "master", "--ip or --advertise_ip");
    checked.map_err(|why| flags.zk.invalid_value(&url.to_string(), why))?;
    Ok(Some(url))
}

/// Whether agents, schedulers and operators must all authenticate.
fn is_guarded(tls: Option<&TlsSettings>, guard: &GuardSettings, authenticate_agents: bool) -> bool {
    let must_agents_authenticate = authenticate_agents || tls.is_some_and(|tls| tls.require_agent_cert);
    tls.is_some_and(TlsSettings::is_client_cert_required)
        || (must_agents_authenticate && guard.protects(READWRITE) && guard.protects(SCHEDULER))
}

fn guard(flags: &Flags) -> Result<GuardSettings, BadFlag> {
    GuardSettings::from_flags(GuardFlags {
        ip: flags.ip.get()?,
        hostname: flags.hostname.text(),
        credentials: &flags.credentials,
        jwt_secret_key: flags.jwt_secret_key.path(),
        firewall_rules: Some(&flags.firewall_rules),
        realms: &[
            (&flags.authenticate_http_readonly, READONLY),
            (&flags.authenticate_http_readwrite, READWRITE),
            (&flags.authenticate_http_frameworks, SCHEDULER),
        ],
    })?
    .with_origins(&flags.http_cors_allowed_origins)
}

fn libmesos(flags: &Flags) -> Result<Libmesos, BadFlag> {
    let is_enabled = flags.libmesos.get()?;
    let needs_login = flags.authenticate_frameworks.get()?;
    let credentials = flags.credentials.path();
    if is_enabled && needs_login && credentials.is_none() {
        tracing::warn!(
            "--authenticate_frameworks without --credentials: no scheduler on libmesos can authenticate"
        );
    }
    Ok(Libmesos { is_enabled, needs_login, credentials })
}

/// Reads `--authenticate_agents`, and refuses it if there are no credentials that an agent could use.
fn authenticate_agents(flags: &Flags, guard: &GuardSettings) -> Result<bool, BadFlag> {
    let is_required = flags.authenticate_agents.get()?;
    let has_agent_credentials = flags.agent_credentials.non_empty().is_some();
    if is_required && !has_agent_credentials && !guard.has_logins() {
        return Err(flags.authenticate_agents.invalid_value(
            "true",
            "no agent could authenticate; give --agent_credentials or --credentials, too",
        ));
    }
    Ok(is_required)
}

fn registry(flags: &Flags, has_ensemble: bool) -> Result<RegistryBackend, BadFlag> {
    let default = default_registry(has_ensemble);
    match flags.registry.non_empty().unwrap_or(default) {
        "in_memory" => Ok(RegistryBackend::InMemory),
        "zookeeper" if has_ensemble => Ok(RegistryBackend::Ensemble),
        "zookeeper" => Err(flags.registry.invalid("the ensemble must be given, as --zk=zk://host:2181/path")),
        // Mesos: the replicated log is shared by all masters.
        "replicated_log" if has_ensemble => Ok(RegistryBackend::Ensemble),
        "file" if has_ensemble => Err(flags.registry.invalid("with --zk another master may lead next, which would not see this file; leave the flag out to keep the \
             registry in ZooKeeper")),
        "file" | "replicated_log" => match flags.work_dir.non_empty() {
            Some(dir) => Ok(RegistryBackend::File(dir.into())),
            None => Err(flags.work_dir.invalid("a directory for the registry must be given, or --registry=in_memory")),
        },
        _ => {
            Err(flags.registry.invalid("expected file, in_memory, zookeeper or replicated_log"))
        }
    }
}

/// Reads a duration that must be in a range of seconds. An end of `u64::MAX` means no upper limit.
fn between(flag: &Setting<Duration>, seconds: RangeInclusive<u64>) -> Result<Duration, BadFlag> {
    let value = flag.get()?;
    let (min, max) = seconds.into_inner();
    if value < Duration::from_secs(min) || value > Duration::from_secs(max) {
        let max = if max == u64::MAX { String::new() } else { format!(" and at most {max}secs") };
        return Err(flag.invalid(format!("expected at least {min}secs{max}")));
    }
    Ok(value)
}

/// Mesos: zero is refused. Each offer would be rescinded before it could be used.
fn offer_timeout(flags: &Flags) -> Result<Option<Duration>, BadFlag> {
    match flags.offer_timeout.get()? {
        Some(timeout) if timeout.is_zero() => {
            Err(flags.offer_timeout.invalid("expected more than 0; without the flag offers never expire"))
        }
        timeout => Ok(timeout),
    }
}

/// Refuses zero, which would run the allocator without a pause.
fn allocation_interval(flags: &Flags) -> Result<Duration, BadFlag> {
    let value = flags.allocation_interval.get()?;
    if value < Duration::from_millis(10) {
        return Err(flags.allocation_interval.invalid("expected at least 10ms"));
    }
    Ok(value)
}

/// Parses `N/duration`: N agents in that time, evenly distributed.
fn removal_interval(text: &str) -> Result<Duration, String> {
    Ok(serving::metrics::rate(text).map(|(count, per)| per / count)?)
}

/// Parses a percentage such as `50%` into a fraction of one.
fn percentage(text: &str) -> Result<f64, &'static str> {
    let percent = text.strip_suffix('%').and_then(|number| number.trim().parse::<f64>().ok());
    let percent = percent.filter(|percent| (0.0..=100.0).contains(percent));
    Ok(percent.ok_or("expected a percentage from 0% to 100%")? / 100.0)
}

fn at_least_one<T: FlagValue<Value = T> + PartialEq + From<u8>>(flag: &Setting<T>) -> Result<T, BadFlag> {
    let value = flag.get()?;
    if value == T::from(0) { Err(flag.invalid("expected at least 1")) } else { Ok(value) }
}

#[cfg(test)]
mod tests {
    use model::flags::FlagGroup as _;

    use super::*;
    use crate::flags::IGNORED;

    fn with(pairs: &[(&str, &str)]) -> Result<Config, BadFlag> {
        let mut values = Flags::defaults();
        values.set("work_dir", "/var/lib/tepui");
        for (name, value) in pairs {
            values.set(name, *value);
        }
        Config::from_flags(&values)
    }

    #[test]
    fn defaults_match_mesos() {
        let config = with(&[]).unwrap();
        assert_eq!(config.listen.ip.to_string(), "127.0.0.1");
        assert_eq!(config.listen.port, 5050);
        assert_eq!(config.registry, RegistryBackend::File("/var/lib/tepui".into()));
        assert_eq!(config.settings.agent_ping_timeout, Duration::from_secs(15));
        assert_eq!(config.settings.max_agent_ping_timeouts, 5);
        assert_eq!(config.settings.agent_reregister_timeout, Duration::from_secs(600));
        assert_eq!(config.settings.max_completed_tasks, 1000);
        assert_eq!(
            (config.settings.agent_removal_interval, config.settings.recovery_agent_removal_limit),
            (None, 1.0)
        );
        assert_eq!(
            (config.settings.max_operator_subscribers, config.settings.registry_max_agent_count),
            (1000, 102_400)
        );
        assert_eq!(config.settings.registry_max_agent_age, Duration::from_secs(14 * 24 * 3600));
        let limited = with(&[("agent_removal_rate_limit", "2/10mins")]).unwrap();
        assert_eq!(limited.settings.agent_removal_interval, Some(Duration::from_secs(300)));
        let range = |config: Config| config.settings.virtual_addresses.map(|range| range.to_string());
        assert_eq!(range(config.clone()).as_deref(), Some("11.0.0.0/8"));
        assert_eq!(range(with(&[("virtual_addresses", "none")]).unwrap()), None);
        assert!(config.settings.root_submissions && config.listen.hostname_lookup);
        assert_eq!(with(&[("registry", "replicated_log")]).unwrap().registry, config.registry);
    }

    #[test]
    fn all_invalid_flags_are_reported_together() {
        let refused =
            with(&[("modules", "{}"), ("hooks", "x"), ("modules_dir", "/m"), ("master_detector", "")])
                .unwrap_err();
        let message = refused.to_string();
        assert!(message.contains("--modules={}") && message.contains("--hooks=x"), "{message}");
        assert_eq!(message.lines().count(), 3, "{message}");
    }

    #[test]
    fn public_address_without_authentication_is_rejected() {
        for ip in ["0.0.0.0", "10.0.0.1", "::"] {
            let message = with(&[("ip", ip)]).unwrap_err().to_string();
            assert!(
                message.contains("--insecure") && message.starts_with(&format!("--ip={ip}")),
                "{message}"
            );
            assert!(with(&[("ip", ip), ("insecure", "true")]).is_ok());
            let certified =
                [("ssl_enabled", "true"), ("ssl_ca_file", "/ca"), ("ssl_require_client_cert", "true")];
            let logins = [
                ("credentials", "/c"),
                ("authenticate_http_readwrite", "true"),
                ("authenticate_http_frameworks", "true"),
                ("authenticate_agents", "true"),
            ];
            for all in [&certified[..], &logins] {
                let with_ip = |flags: &[(&'static str, &'static str)]| with(&[flags, &[("ip", ip)]].concat());
                assert!(with_ip(all).is_ok(), "{all:?}");
                assert!(with_ip(&all[..all.len() - 1]).is_err(), "{all:?}");
            }
            assert!(
                with(&[&certified[..], &[("ip", ip), ("ssl_support_downgrade", "true")]].concat()).is_err()
            );
            // Agents have certificates, the others have credentials.
            assert!(with(&[&certified[..2], &logins[..3], &[("ip", ip)]].concat()).is_ok());
        }
        assert!(with(&[("ip", "127.0.0.2")]).is_ok() && with(&[("ip", "::1")]).is_ok());
    }

    #[test]
    fn unusable_values_name_the_flag() {
        for (name, value) in [
            ("ip", "localhost"),
            ("port", "70000"),
            ("advertise_ip", "m1"),
            ("registry", "etcd"),
            ("agent_ping_timeout", "500ms"),
            ("agent_ping_timeout", "16mins"),
            ("max_agent_ping_timeouts", "0"),
            ("agent_reregister_timeout", "9mins"),
            ("allocation_interval", "0secs"),
            ("hostname", "a b"),
            ("agent_removal_rate_limit", "often"),
            ("agent_removal_rate_limit", "0/1secs"),
            ("recovery_agent_removal_limit", "50"),
            ("recovery_agent_removal_limit", "101%"),
            ("max_operator_event_stream_subscribers", "0"),
            ("zk", "zk://localhost:2181"),
            ("zk", "localhost:2181/mesos"),
            ("registry", "zookeeper"),
            ("authenticate_agents", "true"),
            ("authenticate_http_readonly", "true"),
            ("firewall_rules", "{\"x\":1}"),
            ("acls", r#"{"run_task": []}"#),
            ("domain", "{}"),
            ("image_sharing", "tags"),
            ("virtual_addresses", "off"),
            ("virtual_addresses", "11.0.0.1/8"),
            ("virtual_addresses", "10.0.0.0/8"),
        ] {
            assert_eq!(with(&[(name, value)]).unwrap_err().flag, name, "{name}={value}");
        }
    }

    #[test]
    fn zk_flag_selects_the_registry_and_hides_the_password() {
        let zk = ("zk", "zk://me:hush@localhost:2181,127.0.0.1:2182/chroot/mesos");
        let config = with(&[zk]).unwrap();
        assert_eq!(config.registry, RegistryBackend::Ensemble);
        assert_eq!(config.zk_session_timeout, Duration::from_secs(10));
        assert!(!format!("{config:?}").contains("hush"));
        let shown: BTreeMap<String, String> = config.flags.into_iter().collect();
        assert_eq!(shown["zk"], "zk://me:…@localhost:2181,127.0.0.1:2182/chroot/mesos");
        assert_eq!(shown["registry"], "zookeeper");
        for same in ["zookeeper", "replicated_log", ""] {
            assert_eq!(
                with(&[zk, ("registry", same)]).unwrap().registry,
                RegistryBackend::Ensemble,
                "{same}"
            );
        }
        assert_eq!(with(&[zk, ("registry", "in_memory")]).unwrap().registry, RegistryBackend::InMemory);
        // The next leader could not read the file.
        assert!(
            with(&[zk, ("registry", "file")]).unwrap_err().to_string().contains("another master may lead")
        );
        // Other hosts can't reach a loopback address.
        let far = ("zk", "zk://me:secret@zk1:2181/mesos");
        let message = with(&[far]).unwrap_err().to_string();
        assert!(
            !message.contains("secret") && message.contains("zk1:2181") && message.contains("--ip"),
            "{message}"
        );
        assert!(with(&[far, ("advertise_ip", "10.0.0.1")]).is_ok());
        assert!(with(&[far, ("ip", "10.0.0.1"), ("insecure", "true")]).is_ok());
        // Mesos' packages leave the flag empty for a single master.
        assert_eq!(with(&[("zk", "")]).unwrap().zk, None);
    }

    #[test]
    fn flag_names_are_unique() {
        let names =
            Flags::table().iter().flat_map(|f| std::iter::once(f.name).chain(f.aliases.iter().copied()));
        let mut all: Vec<&str> = names.chain(IGNORED.iter().copied()).collect();
        all.sort_unstable();
        let count = all.len();
        all.dedup();
        assert_eq!(all.len(), count);
    }
}
