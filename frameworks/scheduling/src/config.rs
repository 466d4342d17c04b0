//! Configuration that all schedulers share, parsed from flags.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use coordination::{BadUrl, Leader, MasterLocator, MasterLocatorError, ZooKeeperUrl};
use model::flags::{BadFlag, FlagValues, invalid_flag};
use model::time::parse_duration;
use model::{FrameworkId, Role};
use sdk::http::HttpClient;
use serving::HttpSettings;
use serving::audit::AuditSettings;
use wire::v1::FrameworkInfo;

use crate::capabilities;

/// Configuration of a scheduler with records and an HTTP API.
#[derive(Clone, Debug)]
pub struct ServiceConfig {
    /// Address, TLS and logins of the HTTP API.
    pub http: HttpSettings,
    /// How to find the masters.
    pub master: MasterLocator,
    /// Connects to the masters, with TLS and credentials if they need that.
    pub client: HttpClient,
    /// The principal in these credentials.
    pub principal: Option<String>,
    /// The ZooKeeper ensemble for the leader election and the records; `None` if there is only one process.
    pub zk: Option<ZooKeeperUrl>,
    /// ZooKeeper session timeout.
    pub zk_session_timeout: Duration,
    /// The directory for the records if there is no ZooKeeper.
    pub work_dir: Option<PathBuf>,
    /// The host name that clients and the master get as this process's address.
    pub hostname: Option<String>,
    pub framework_name: String,
    /// The role that the scheduler subscribes with.
    pub role: String,
    /// The default user of tasks.
    pub user: String,
    /// How long the master keeps tasks running without a scheduler.
    pub failover_timeout: Duration,
    /// URL of the framework's web page for the master; `None` uses the API's address.
    pub webui_url: Option<String>,
}

/// Properties that differ between schedulers.
#[derive(Clone, Copy, Debug)]
pub struct ServiceDefaults {
    /// The realm of the HTTP login, which browsers show.
    pub realm: &'static str,
    /// The default of the flag `framework_name`.
    pub framework_name: &'static str,
    /// The content of its records, for messages.
    pub records: &'static str,
    /// The flag for the records' path in ZooKeeper, used together with `zk_hosts`.
    pub path_flag: &'static str,
    /// Flags that are refused when they are given, each with the reason.
    pub refused: &'static [(&'static str, &'static str)],
}

impl ServiceConfig {
    /// Reads `master`, `zk`, `zk_session_timeout`, `work_dir`, `hostname`, `framework_name`, `mesos_role`,
    /// `mesos_user`, `failover_timeout`, `webui_url`, and the flags of the HTTP server. `client` connects to the
    /// masters, with the credentials of `principal` if there is one. The error names the invalid flag.
    pub fn from_flags(
        values: &FlagValues,
        client: HttpClient,
        principal: Option<String>,
        defaults: ServiceDefaults,
    ) -> Result<ServiceConfig, BadFlag> {
        let key_store = "Java's key stores can't be read; give --ssl_cert_file and --ssl_key_file";
        for (name, why) in defaults.refused.iter().chain(&[("ssl_keystore_path", key_store)]) {
            if let Some(value) = values.non_empty(name) {
                return Err(invalid_flag(name, value, why));
            }
        }
        let text = |name: &str| values.non_empty(name).map(str::to_owned);
        let audit = AuditSettings::from_flags(values, defaults.realm)?;
        let http = HttpSettings {
            public_paths: &["/ping"],
            audit,
            ..HttpSettings::from_flags(values, defaults.realm)?
        };
        let zk = ensemble(values, defaults.path_flag, http.ip)?;
        let work_dir = text("work_dir").map(PathBuf::from);
        if zk.is_none() && work_dir.is_none() {
            let why = format!(
                "a directory for the {} must be given, or --zk for several processes",
                defaults.records
            );
            return Err(invalid_flag("work_dir", "", &why));
        }
        Ok(ServiceConfig {
            http,
            master: master(values)?,
            client,
            principal,
            zk,
            zk_session_timeout: duration_flag(values, "zk_session_timeout", Duration::from_millis(1))?
                .unwrap_or(Duration::from_secs(10)),
            work_dir,
            hostname: text("hostname"),
            framework_name: text("framework_name").unwrap_or_else(|| defaults.framework_name.to_owned()),
            role: role(values)?,
            user: text("mesos_user").unwrap_or_else(|| "root".to_owned()),
            failover_timeout: duration_flag(values, "failover_timeout", Duration::from_secs(1))?
                .unwrap_or(Duration::from_secs(604_800)),
            webui_url: text("webui_url"),
        })
    }

    /// The URL scheme of the API: `http` or `https`.
    pub fn scheme(&self) -> &'static str {
        if self.http.tls.is_some() { "https" } else { "http" }
    }

    /// The framework info for the subscription, with the scheduler's own role and others. Marathon: the default of
    /// `webui_url` is the API's address.
    pub fn framework_info(
        &self,
        own: &Leader,
        id: Option<&FrameworkId>,
        mut roles: BTreeSet<String>,
    ) -> FrameworkInfo {
        let url = || format!("{}://{}", self.scheme(), own.shown());
        roles.insert(self.role.clone());
        FrameworkInfo {
            id: id.map(Into::into),
            user: self.user.clone(),
            name: self.framework_name.clone(),
            failover_timeout: Some(self.failover_timeout.as_secs_f64()),
            checkpoint: Some(true),
            roles: roles.into_iter().collect(),
            principal: self.principal.clone(),
            webui_url: Some(self.webui_url.clone().unwrap_or_else(url)),
            hostname: Some(own.hostname.clone()),
            capabilities: capabilities(),
            ..FrameworkInfo::default()
        }
    }
}

fn master(values: &FlagValues) -> Result<MasterLocator, BadFlag> {
    let text = values.text("master").unwrap_or("127.0.0.1:5050");
    let refused =
        |why: MasterLocatorError| invalid_flag("master", &MasterLocator::hide_login(text), &why.to_string());
    text.parse().map_err(refused)
}

/// The ZooKeeper URL. Refuses to publish a loopback address to other hosts.
fn ensemble(values: &FlagValues, path_flag: &str, ip: IpAddr) -> Result<Option<ZooKeeperUrl>, BadFlag> {
    let text = values.non_empty("zk").map(str::to_owned);
    let Some(text) = text.or_else(|| url_of_hosts(values, path_flag)) else { return Ok(None) };
    let url: ZooKeeperUrl =
        text.parse().map_err(|why: BadUrl| invalid_flag("zk", "zk://…", &why.to_string()))?;
    let checked = url.check_published(ip, "process", "--http_address");
    checked.map_err(|why| invalid_flag("zk", &url.to_string(), &why))?;
    Ok(Some(url))
}

/// The URL from Chronos' flags, which Marathon before 0.9 had, too: `zk_hosts`, with or without the rest of the URL,
/// and a path for the records.
fn url_of_hosts(values: &FlagValues, path_flag: &str) -> Option<String> {
    let hosts = values.text("zk_hosts").map(str::trim).filter(|hosts| !hosts.is_empty())?;
    let hosts = hosts.strip_prefix("zk://").unwrap_or(hosts);
    let hosts = hosts.split('/').next().unwrap_or(hosts);
    let path = values.text(path_flag).unwrap_or_default().trim().trim_matches('/');
    Some(format!("zk://{hosts}/{path}"))
}

fn role(values: &FlagValues) -> Result<String, BadFlag> {
    let text = values.non_empty("mesos_role").unwrap_or("*");
    let role = Role::new(text).map_err(|why| invalid_flag("mesos_role", text, &why.to_string()))?;
    Ok(role.as_str().to_owned())
}

/// Parses a duration. Marathon and Chronos: a number without a unit is allowed, in the flag's own `unit`.
pub fn duration_flag(values: &FlagValues, name: &str, unit: Duration) -> Result<Option<Duration>, BadFlag> {
    let Some(text) = values.text(name) else { return Ok(None) };
    if let Ok(number) = text.parse::<u32>() {
        return Ok(Some(unit * number));
    }
    parse_duration(text).map(Some).map_err(|why| invalid_flag(name, text, &why))
}
