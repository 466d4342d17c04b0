//! Configuration of the Marathon scheduler, parsed from flags.

use std::net::SocketAddr;
use std::ops::RangeInclusive;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use model::flags::{BadFlag, Setting};
use model::time::format_duration;
use scheduling::{ServiceConfig, ServiceDefaults, duration_flag};
use sdk::http::HttpClient;

use super::Flags;
use crate::api::ImageRegistry;
use crate::logic::Settings;
use crate::logic::spec::{MAX_DRAIN_DELAY, MAX_READY_DELAY};

const DEFAULTS: ServiceDefaults = ServiceDefaults { realm: "Marathon", records: "apps" };

#[derive(Clone, Debug)]
pub struct Config {
    pub service: ServiceConfig,
    pub settings: Settings,
    /// URL of the master's web page for clients; `None` uses the master's address.
    pub master_url: Option<String>,
    /// The default network for apps that request an overlay network without naming one.
    pub default_network: Option<String>,
    pub max_health_checks: usize,
    /// The gateway's ingress address, once it is known. Only set if ingress host names aren't in DNS.
    pub gateway: Arc<OnceLock<SocketAddr>>,
    /// The HTTP and HTTPS ports of the ingress, if this is a server that has one.
    pub ingress_ports: Vec<u16>,
    /// Set if this process has the servers' image registry.
    pub image_registry: Option<Arc<dyn ImageRegistry>>,
}

impl Flags {
    /// Names all unsupported flags at once.
    pub fn refuse_unsupported(&self) -> Result<(), BadFlag> {
        let why = "plugins are not supported; leave the flag out";
        let results =
            [self.plugin_dir.refuse(why), self.plugin_conf.refuse(why), self.service().refuse_key_store()];
        model::flags::refuse_all(results.into_iter().filter_map(Result::err))
    }
}

impl Config {
    /// Reads the flags. `client` connects to the masters, with the credentials of `principal` if there is one. The
    /// error names the invalid flag.
    pub fn from_flags(
        flags: &Flags,
        client: HttpClient,
        principal: Option<String>,
    ) -> Result<Config, BadFlag> {
        flags.refuse_unsupported()?;
        let mut service = ServiceConfig::from_flags(&flags.service(), client, principal, DEFAULTS)?;
        service.http.audit_path = crate::api::audit_path;

        let settings = Settings {
            role: service.role.clone(),
            principal: service.principal.clone(),
            new_groups_enforce_role: new_groups_enforce_role(flags)?,
            reservation_timeout: duration_flag(&flags.task_reservation_timeout, Duration::from_millis(1))?
                .max(Duration::from_secs(1)),
            maintenance_lead: duration_flag(&flags.draining_seconds, Duration::from_secs(1))?,
            accepted_roles: accepted_roles(flags, &service.role)?,
            drain_delay: delay(&flags.drain_delay, MAX_DRAIN_DELAY)?,
            ready_delay: delay(&flags.ready_delay, MAX_READY_DELAY)?,
            is_ready_delay_chosen: flags.ready_delay.is_given(),
            launch_timeout: duration_flag(&flags.task_launch_timeout, Duration::from_millis(1))?,
            env_vars_prefix: flags.env_vars_prefix.non_empty().map(str::to_owned),
            service_ports: service_ports(flags)?,
            random_ports: None,
            restricts_gpu_agents: restricts_gpu_agents(flags)?,
            is_rehearsal: false,
        };

        Ok(Config {
            service,
            settings,
            master_url: flags.mesos_leader_ui_url.non_empty().map(str::to_owned),
            default_network: flags.default_network_name.non_empty().map(str::to_owned),
            max_health_checks: flags.max_concurrent_marathon_health_checks.get()?.max(1),
            gateway: Arc::default(),
            ingress_ports: Vec::new(),
            image_registry: None,
        })
    }
}

fn restricts_gpu_agents(flags: &Flags) -> Result<bool, BadFlag> {
    let flag = &flags.gpu_scheduling_behavior;
    match flag.non_empty().trim().to_ascii_lowercase().as_str() {
        "restricted" => Ok(true),
        // Marathon 1.6 has the second name.
        "unrestricted" | "undefined" => Ok(false),
        _ => Err(flag.invalid("expected restricted or unrestricted")),
    }
}

fn new_groups_enforce_role(flags: &Flags) -> Result<bool, BadFlag> {
    let flag = &flags.new_group_enforce_role;
    match flag.non_empty().trim() {
        text if text.eq_ignore_ascii_case("off") => Ok(false),
        text if text.eq_ignore_ascii_case("top") => Ok(true),
        text => Err(flag.invalid_value(text, "expected top or off")),
    }
}

/// The default roles of apps, by either of Marathon's flags; the newer one wins. `None` means all that are offered.
fn accepted_roles(flags: &Flags, scheduler_role: &str) -> Result<Option<Vec<String>>, BadFlag> {
    let new_flag = &flags.accepted_resource_roles_default_behavior;
    let old_flag = &flags.default_accepted_resource_roles;
    if let Some(text) = new_flag.non_empty() {
        return match text {
            "any" => Ok(None),
            "unreserved" => Ok(Some(vec!["*".to_owned()])),
            "reserved" => Ok(Some(vec![scheduler_role.to_owned()])),
            _ => Err(new_flag.invalid("expected any, unreserved or reserved")),
        };
    }
    let Some(text) = old_flag.text().filter(|text| !text.trim().is_empty()) else { return Ok(None) };
    let roles: Vec<String> = text.split(',').map(|role| role.trim().to_owned()).collect();
    if roles.iter().any(|role| role != "*" && role != scheduler_role) {
        let why = format!("only resources of * and of --mesos_role, which is {scheduler_role}, are offered");
        return Err(old_flag.invalid(why));
    }
    Ok(Some(roles))
}

/// A duration that apps can override by the label of the same name.
fn delay(flag: &Setting<Duration>, max: Duration) -> Result<Duration, BadFlag> {
    let delay = duration_flag(flag, Duration::from_secs(1))?;
    if delay > max {
        return Err(flag.invalid(format!("expected at most {}", format_duration(max))));
    }
    Ok(delay)
}

/// The range of service ports. Marathon: `--local_port_max` itself is excluded.
fn service_ports(flags: &Flags) -> Result<RangeInclusive<u16>, BadFlag> {
    let start: u16 = flags.local_port_min.get()?;
    let end: u16 = flags.local_port_max.get()?;
    if start == 0 || start >= end {
        let why = format!("expected more than --local_port_min, which is {start} and must be at least 1");
        return Err(flags.local_port_max.invalid_value(&end.to_string(), why));
    }
    Ok(start..=end - 1)
}

#[cfg(test)]
mod tests {
    use model::flags::{FlagGroup as _, FlagValues};

    use super::*;
    use crate::service::flags::IGNORED;

    fn with(pairs: &[(&str, &str)]) -> Result<Config, BadFlag> {
        let mut values = FlagValues::default();
        values.set("work_dir", "/var/lib/marathon");
        pairs.iter().for_each(|(name, value)| values.set(name, *value));
        Config::from_flags(&Flags::from(&values), HttpClient::new(), None)
    }

    #[test]
    fn defaults_match_marathon() {
        let config = with(&[]).unwrap();
        let service = &config.service;
        assert_eq!((service.http.ip.to_string(), service.http.port), ("127.0.0.1".to_owned(), 8080));
        assert_eq!(config.settings.service_ports, 10_000..=19_999);
        assert_eq!((service.role.as_str(), service.framework_name.as_str()), ("*", "marathon"));
        assert_eq!(service.failover_timeout, Duration::from_secs(604_800));
        assert_eq!(with(&[("drain_delay", "0")]).unwrap().settings.drain_delay, Duration::ZERO);
        let old = with(&[("failover_timeout", "60"), ("zk_session_timeout", "4000")]).unwrap().service;
        assert_eq!(
            (old.failover_timeout, old.zk_session_timeout),
            (Duration::from_secs(60), Duration::from_secs(4))
        );
    }

    #[test]
    fn unusable_values_name_the_flag() {
        for (name, value) in [
            ("http_address", "0.0.0.0"),
            ("http_address", "here"),
            ("master", "here"),
            ("zk", "zk://h"),
            ("zk", "zk://far:2181/marathon"),
            ("work_dir", ""),
            ("mesos_role", "a b"),
            ("local_port_max", "10000"),
            ("failover_timeout", "long"),
            ("drain_delay", "2days"),
            ("ready_delay", "2days"),
            ("new_group_enforce_role", "all"),
            ("plugin_conf", "/x"),
            ("default_accepted_resource_roles", "public"),
            ("accepted_resource_roles_default_behavior", "some"),
        ] {
            assert_eq!(with(&[(name, value)]).unwrap_err().flag, name, "{name}={value}");
        }
        assert!(with(&[("http_address", "0.0.0.0"), ("http_credentials", "a:b")]).is_ok());
        assert!(with(&[("work_dir", ""), ("zk", "zk://localhost:2181/marathon")]).is_ok());
        let old = with(&[("zk_hosts", "localhost:2181")]).unwrap().service.zk.map(|zk| zk.to_string());
        assert_eq!(old.as_deref(), Some("zk://localhost:2181/marathon"));
        let secret = with(&[("zk", "zk://me:secret@far:2181/marathon")]).unwrap_err();
        assert!(!secret.to_string().contains("secret"), "{secret}");
    }

    #[test]
    fn app_roles_come_from_either_flag() {
        let roles = |pairs: &[(&str, &str)]| {
            let all = [&[("mesos_role", "public")][..], pairs].concat();
            with(&all).unwrap().settings.accepted_roles.map(|roles| roles.join(" "))
        };
        assert_eq!(roles(&[]), None);
        assert_eq!(roles(&[("default_accepted_resource_roles", "*")]).as_deref(), Some("*"));
        assert_eq!(roles(&[("default_accepted_resource_roles", "*, public")]).as_deref(), Some("* public"));
        let new = "accepted_resource_roles_default_behavior";
        assert_eq!(roles(&[(new, "unreserved")]).as_deref(), Some("*"));
        assert_eq!(roles(&[(new, "reserved")]).as_deref(), Some("public"));
        assert_eq!(roles(&[(new, "any")]), None);
    }

    #[test]
    fn launch_timeout_is_in_milliseconds_and_defaults_to_five_minutes() {
        assert_eq!(with(&[]).unwrap().settings.launch_timeout, Duration::from_secs(300));
        let longer = with(&[("task_launch_timeout", "600000")]).unwrap();
        assert_eq!(longer.settings.launch_timeout, Duration::from_secs(600));
    }

    #[test]
    fn flag_names_are_unique() {
        let mut names: Vec<&str> = Flags::table().iter().map(|flag| flag.name).collect();
        names.extend(IGNORED);
        names.sort_unstable();
        assert!(names.windows(2).all(|pair| pair[0] != pair[1]), "{names:?}");
    }
}
