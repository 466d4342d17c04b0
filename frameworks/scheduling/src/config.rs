//! Configuration that all schedulers share, parsed from flags.

use std::collections::BTreeSet;
use std::net::IpAddr;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use coordination::{
    BadUrl, FileStore, Leader, MasterLocator, MasterLocatorError, StoreExpectation, ZooKeeperUrl,
};
use http::HeaderMap;
use http::header::ACCEPT;
use model::flags::{BadFlag, Setting};
use model::{FrameworkId, Role};
use sdk::http::HttpClient;
use serving::audit::AuditSettings;
use serving::{HttpSettings, Pages};
use wire::v1::FrameworkInfo;

use crate::capabilities;
use crate::flags::ServiceFlags;

/// Configuration of a scheduler with records and an HTTP API.
#[derive(Clone, Debug)]
pub struct ServiceConfig {
    /// Address, TLS and authentication of the HTTP API.
    pub http: HttpSettings,
    pub master: MasterLocator,
    /// Connects to the masters, with TLS and credentials if they need that.
    pub client: HttpClient,
    /// The principal in these credentials.
    pub principal: Option<String>,
    /// The ZooKeeper ensemble for the leader election and the records; `None` if there is only one process.
    pub zk: Option<ZooKeeperUrl>,
    pub zk_session_timeout: Duration,
    pub store_expectation: StoreExpectation,
    /// The directory for the records if there is no ZooKeeper.
    pub work_dir: Option<PathBuf>,
    /// The file in that directory, if this process has opened it already.
    pub open_store: Option<Arc<FileStore>>,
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
    /// The web console, which serves all paths below `/ui/`.
    pub(crate) console: Option<Pages>,
}

/// Properties that differ between schedulers.
#[derive(Clone, Copy, Debug)]
pub struct ServiceDefaults {
    /// The HTTP authentication realm, which browsers show.
    pub realm: &'static str,
    /// What the scheduler stores, such as `jobs`, for messages.
    pub records: &'static str,
}

impl ServiceFlags<'_> {
    /// Refuses `--ssl_keystore_path`.
    pub fn refuse_key_store(&self) -> Result<(), BadFlag> {
        self.ssl_keystore_path
            .refuse("Java key stores are not supported; give --ssl_cert_file and --ssl_key_file")
    }
}

impl ServiceConfig {
    /// Reads the flags. `client` connects to the masters, with the credentials of `principal` if there is one. The
    /// error names the invalid flag.
    pub fn from_flags(
        flags: &ServiceFlags<'_>,
        client: HttpClient,
        principal: Option<String>,
        defaults: ServiceDefaults,
    ) -> Result<ServiceConfig, BadFlag> {
        flags.refuse_key_store()?;

        let work_dir = flags.work_dir.path();
        let audit = AuditSettings::from_flags(flags.audit, work_dir.as_deref(), defaults.realm)?;
        let http = HttpSettings {
            public_paths: &["/ping"],
            audit,
            ..HttpSettings::from_flags(flags.http, flags.http_port.get()?, defaults.realm)?
        };

        let zk = ensemble(flags, http.ip)?;
        if zk.is_none() && work_dir.is_none() {
            let why = format!(
                "a directory for the {} must be given, or --zk for several processes",
                defaults.records
            );
            return Err(flags.work_dir.invalid_value("", why));
        }

        Ok(ServiceConfig {
            http,
            master: master(flags)?,
            client,
            principal,
            zk,
            zk_session_timeout: duration_flag(flags.zk_session_timeout, Duration::from_millis(1))?,
            store_expectation: StoreExpectation::OnceSeen {
                work_dir: work_dir.clone(),
                accept_empty: flags.accept_empty_store.get()?,
            },
            work_dir,
            open_store: None,
            hostname: flags.http.host.hostname.non_empty().map(str::to_owned),
            framework_name: flags.framework_name.non_empty().to_owned(),
            role: role(flags)?,
            user: flags.mesos_user.non_empty().to_owned(),
            failover_timeout: duration_flag(flags.failover_timeout, Duration::from_secs(1))?,
            webui_url: flags.webui_url.non_empty().map(str::to_owned),
            console: None,
        })
    }

    /// Adds a web console, which does its own authentication.
    pub fn set_console(&mut self, console: Pages) {
        self.http.public_paths = &["/ping", "/", "/ui", "/ui/*"];
        self.console = Some(console);
    }

    /// Where `GET /` redirects to: browsers to the console if there is one, and other clients to `api_path`.
    pub fn start_page(&self, headers: &HeaderMap, api_path: &'static str) -> &'static str {
        let accept = headers.get(ACCEPT).map(|accept| String::from_utf8_lossy(accept.as_bytes()));
        let is_browser = accept.is_some_and(|accept| accept.contains("text/html"));
        if is_browser && self.console.is_some() { "/ui/" } else { api_path }
    }

    /// The URL scheme of the API: `http` or `https`.
    pub fn scheme(&self) -> &'static str {
        if self.http.tls.is_some() { "https" } else { "http" }
    }

    /// The framework info for the subscription, with the scheduler's own role and others. Marathon: the default of
    /// `webui_url` is the API's address.
    pub fn framework_info(
        &self,
        own_address: &Leader,
        id: Option<&FrameworkId>,
        mut roles: BTreeSet<String>,
    ) -> FrameworkInfo {
        let url = || format!("{}://{}", self.scheme(), own_address.shown());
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
            hostname: Some(own_address.hostname.clone()),
            capabilities: capabilities(),
            labels: sdk::launch::labels([(model::volumes::WATCH_LABEL, "*")]),
            ..FrameworkInfo::default()
        }
    }
}

fn master(flags: &ServiceFlags<'_>) -> Result<MasterLocator, BadFlag> {
    let text = flags.master.text();
    let refused = |why: MasterLocatorError| flags.master.invalid_value(&MasterLocator::hide_login(text), why);
    text.parse().map_err(refused)
}

/// The ZooKeeper URL. Refuses to publish a loopback address to other hosts.
fn ensemble(flags: &ServiceFlags<'_>, ip: IpAddr) -> Result<Option<ZooKeeperUrl>, BadFlag> {
    let text = flags.zk.non_empty().map(str::to_owned);
    let Some(text) = text.or_else(|| url_of_hosts(flags)) else { return Ok(None) };
    let url: ZooKeeperUrl = text.parse().map_err(|why: BadUrl| flags.zk.invalid_value("zk://…", why))?;
    let checked = url.check_published(ip, "process", "--http_address");
    checked.map_err(|why| flags.zk.invalid_value(&url.to_string(), why))?;
    Ok(Some(url))
}

/// The URL from Chronos' flags, which Marathon before 0.9 had, too: `zk_hosts`, with or without the rest of the URL,
/// and a path for the records.
fn url_of_hosts(flags: &ServiceFlags<'_>) -> Option<String> {
    let hosts = flags.zk_hosts.trimmed()?;
    let hosts = hosts.strip_prefix("zk://").unwrap_or(hosts);
    // A path in `zk_hosts` is dropped.
    let hosts = hosts.split('/').next().unwrap_or(hosts);
    let path = flags.zk_path.text().trim().trim_matches('/');
    Some(format!("zk://{hosts}/{path}"))
}

fn role(flags: &ServiceFlags<'_>) -> Result<String, BadFlag> {
    let text = flags.mesos_role.non_empty();
    let role = Role::new(text).map_err(|why| flags.mesos_role.invalid(why))?;
    Ok(role.as_str().to_owned())
}

/// Parses a duration. Marathon and Chronos: a number without a unit is allowed, in the flag's own `unit`.
pub fn duration_flag(flag: &Setting<Duration>, unit: Duration) -> Result<Duration, BadFlag> {
    flag.text().parse::<u32>().map_or_else(|_| flag.get(), |number| Ok(unit * number))
}
