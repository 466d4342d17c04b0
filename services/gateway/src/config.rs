//! Configuration of a gateway, parsed from flags.

use std::net::IpAddr;
use std::path::PathBuf;
use std::time::Duration;

use coordination::{HostPort, MasterLocator, MasterLocatorError, without_login};
use model::flags::{BadFlag, Setting, invalid_flag};
use sdk::http::HttpClient;
use security::access::Path;
use security::credentials::SecretError;
use security::{AuthHeader, BadFile, GuardFlags, GuardSettings, TlsSettings};
use serving::Pages;
use serving::address::hostname_flag;
use tokio::sync::watch;

use crate::ingress::IngressSettings;
use crate::proxy::{MAX_RESPONSE_TIMEOUT, TrustedProxies};
use crate::{ClusterServer, Flags};

/// Configuration of a [`Gateway`](crate::Gateway).
#[derive(Debug)]
pub struct Config {
    /// How to find the leading master.
    pub master: MasterLocator,
    /// HTTP client for the masters, with TLS and the gateway's own credentials if configured.
    pub client: HttpClient,
    /// The gateway's own credentials for masters and schedulers.
    pub login: Option<AuthHeader>,
    pub ip: IpAddr,
    /// Port for operators; 0 for any free one.
    pub port: u16,
    /// TLS of the port for operators, and of connections to masters and schedulers.
    pub tls: Option<TlsSettings>,
    /// The credentials file, if any, and the checks of a request's origin.
    pub guard: GuardSettings,
    /// Whether all requests must be authenticated. Otherwise masters and schedulers decide.
    pub needs_login: bool,
    /// File with the key that signs session tokens.
    pub token_key: Option<PathBuf>,
    pub audit: serving::audit::AuditSettings,
    pub token_lifetime: Duration,
    /// File that keeps the routes across restarts.
    pub state_file: Option<PathBuf>,
    /// The servers' own host names, which never reach a default route.
    pub server_names: watch::Receiver<Vec<String>>,
    /// Name of the cluster, if the master doesn't know one.
    pub cluster: String,
    pub marathon: Option<ServerAddress>,
    pub chronos: Option<ServerAddress>,
    /// HTTP API of a DNS server.
    pub dns: Option<ServerAddress>,
    /// HTTP API of a ZooKeeper server.
    pub ensemble: Option<ServerAddress>,
    /// The web console, which serves all paths below `/ui/`.
    pub console: Option<Pages>,
    pub(crate) cluster_server: Option<ClusterServer>,
    pub(crate) trusted_proxies: TrustedProxies,
    /// Paths of the apps whose pages need no sandbox.
    pub(crate) trusted_services: Vec<Path>,
    /// Timeout for apps to begin a response.
    pub(crate) response_timeout: Duration,
    pub(crate) ingress: Option<IngressSettings>,
}

/// The address of a server, from a flag.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ServerAddress {
    pub address: HostPort,
    /// Whether it uses TLS.
    pub is_encrypted: bool,
}

impl Config {
    /// Also serves apps at an address that containers reach, besides a loopback address in `--ingress_address`.
    pub fn serve_containers_at(&mut self, ip: IpAddr) {
        if let Some(ingress) = &mut self.ingress {
            ingress.second_ip = Some(ip);
        }
    }

    /// Lets the CA with this key file certify the host names of apps that have no other certificate.
    pub fn certify_apps_with(&mut self, ca_key: PathBuf) {
        if let Some(ingress) = &mut self.ingress {
            ingress.ca_key = Some(ca_key);
        }
    }

    /// Shares the ACME account and certificates with the other gateways of a cluster.
    pub fn share_certificates(&mut self, store: crate::ClusterStore) {
        if let Some(ingress) = &mut self.ingress {
            ingress.cluster_store = Some(store);
        }
    }

    /// Turns ACME off, whatever the flags say.
    pub fn order_no_certificates(&mut self) {
        if let Some(ingress) = &mut self.ingress {
            ingress.disable_acme();
        }
    }

    /// Gives the operators' port the certificates of the ingress for these host names, which commas separate.
    pub fn certify_console_for(&mut self, names: &str) {
        if let Some(ingress) = &mut self.ingress {
            let names = names.split(',').map(|name| name.trim().trim_end_matches('.').to_ascii_lowercase());
            ingress.console_names = names.filter(|name| !name.is_empty()).collect();
        }
    }

    /// Reads the flags. `client` connects to the masters.
    pub fn from_flags(flags: &Flags, client: HttpClient) -> Result<Config, BadFlag> {
        let ip = flags.ip.get()?;
        let tls = flags.tls.settings()?;
        hostname_flag(&flags.hostname, "gateway.example")?;
        let guard = GuardSettings::from_flags(GuardFlags {
            ip,
            hostname: flags.hostname.text(),
            credentials: &flags.credentials,
            jwt_secret_key: flags.jwt_secret_key.path(),
            firewall_rules: None,
            realms: &[],
        })?;

        // Without a credentials file the masters verify users, and clients on other hosts must still
        // authenticate.
        let is_open = ip.is_loopback()
            || flags.insecure.get()?
            || tls.as_ref().is_some_and(TlsSettings::is_client_cert_required);

        let server = |flag, default| server(flag, tls.is_some(), default);
        Ok(Config {
            master: master(flags)?,
            client,
            login: AuthHeader::of_connection(&flags.connection).map_err(unusable_secret)?,
            ip,
            port: flags.http_port.get()?,
            needs_login: guard.has_logins() || !is_open,
            guard,
            audit: serving::audit::AuditSettings::from_flags(&flags.audit, None, "gateway")?,
            token_key: flags.token_key.path(),
            state_file: flags.state_file.path(),
            server_names: watch::channel(Vec::new()).1,
            token_lifetime: flags.token_lifetime.get()?,
            cluster: flags.cluster.non_empty().unwrap_or("tepui").to_owned(),
            marathon: server(&flags.marathon, tls.is_some())?,
            chronos: server(&flags.chronos, tls.is_some())?,
            dns: server(&flags.dns, false)?,
            ensemble: server(&flags.ensemble, false)?,
            console: None,
            cluster_server: None,
            trusted_proxies: trusted_proxies(flags)?,
            trusted_services: trusted_services(flags)?,
            response_timeout: response_timeout(flags)?,
            ingress: IngressSettings::from_flags(
                &flags.ingress,
                flags.trusted_proxies.non_empty().is_some(),
            )?,
            tls,
        })
    }

    /// Makes the gateway a part of `tepui server`.
    #[must_use]
    pub fn with_cluster_server(mut self, server: ClusterServer) -> Config {
        self.cluster_server = Some(server);
        self
    }

    /// Adds a web console. Its users are those of the gateway.
    #[must_use]
    pub fn with_console(mut self, console: Pages) -> Config {
        self.console = Some(console);
        self
    }
}

fn trusted_proxies(flags: &Flags) -> Result<TrustedProxies, BadFlag> {
    let list = flags.trusted_proxies.text().unwrap_or_default();
    TrustedProxies::parse(list).map_err(|why| flags.trusted_proxies.invalid(why))
}

fn trusted_services(flags: &Flags) -> Result<Vec<Path>, BadFlag> {
    let list = flags.trusted_services.text().unwrap_or_default();
    let paths = list.split(',').map(str::trim).filter(|path| !path.is_empty());
    paths.map(Path::parse).collect::<Result<_, _>>().map_err(|why| flags.trusted_services.invalid(why))
}

fn response_timeout(flags: &Flags) -> Result<Duration, BadFlag> {
    let timeout = flags.response_timeout.get()?;
    if timeout.is_zero() || timeout > MAX_RESPONSE_TIMEOUT {
        return Err(flags.response_timeout.invalid("expected more than 0secs, and at most 24days"));
    }
    Ok(timeout)
}

fn master(flags: &Flags) -> Result<MasterLocator, BadFlag> {
    let text = flags.master.non_empty();
    let refused =
        |why: MasterLocatorError| flags.master.invalid_value(&MasterLocator::hide_login(text), why.reason());
    text.parse().map_err(refused)
}

/// Reads the address of a server. Without `http://` or `https://`, `is_encrypted_by_default` decides.
fn server(
    flag: &Setting<Option<String>>,
    has_tls: bool,
    is_encrypted_by_default: bool,
) -> Result<Option<ServerAddress>, BadFlag> {
    let Some(text) = flag.trimmed() else {
        return Ok(None);
    };
    let refused = |why: &str| flag.invalid_value(&without_login(text), why);
    let expected = "expected host:port or http(s)://host:port, without credentials";
    let (address, is_encrypted) = match text.trim_end_matches('/').split_once("://") {
        None => (text, is_encrypted_by_default),
        Some(("http", address)) => (address, false),
        Some(("https", address)) if has_tls => (address, true),
        Some(("https", _)) => return Err(refused("this needs --ssl_enabled and --ssl_ca_file")),
        Some(_) => return Err(refused(expected)),
    };
    let address: HostPort = address.parse().map_err(|_| refused(expected))?;
    Ok(Some(ServerAddress { address, is_encrypted }))
}

/// Converts an unusable credentials file to an error about its flag.
fn unusable_secret(error: SecretError) -> BadFlag {
    let (flag, path, why) = match error {
        SecretError::File(BadFile::Read { flag, path, source }) => {
            (flag, path, format!("can't be read: {source}"))
        }
        SecretError::File(BadFile::Write { flag, path, source }) => {
            (flag, path, format!("can't be written: {source}"))
        }
        SecretError::File(BadFile::Content { flag, path, why }) => (flag, path, why),
        SecretError::Random => return invalid_flag("credential", "…", &error.to_string()),
    };
    invalid_flag(flag, &path.display().to_string(), &why)
}

#[cfg(test)]
mod tests {
    use model::flags::FlagValues;

    use super::*;

    fn with(pairs: &[(&str, &str)]) -> Result<Config, String> {
        let mut values = FlagValues::default();
        pairs.iter().for_each(|(name, value)| values.set(name, *value));
        Config::from_flags(&Flags::from(&values), HttpClient::new()).map_err(|bad| bad.to_string())
    }

    #[test]
    fn default_config_serves_only_localhost() {
        let config = with(&[]).unwrap();
        assert_eq!((config.ip.is_loopback(), config.port, config.needs_login), (true, 8000, false));
        assert_eq!(config.master, "127.0.0.1:5050".parse().unwrap());
        assert_eq!(config.token_lifetime, Duration::from_secs(432_000));
        assert!(config.marathon.is_none() && config.ingress.is_none() && config.console.is_none());
    }

    #[test]
    fn remote_access_requires_authentication() {
        assert!(with(&[("ip", "0.0.0.0")]).unwrap().needs_login);
        assert!(!with(&[("ip", "0.0.0.0"), ("insecure", "true")]).unwrap().needs_login);
        assert!(with(&[("credentials", "/c")]).unwrap().needs_login);
        let insecure = [("ip", "0.0.0.0"), ("insecure", "true"), ("credentials", "/c")];
        assert!(with(&insecure).unwrap().needs_login);
    }

    #[test]
    fn addresses_of_servers_are_read() {
        let of = |text: &str, tls: bool| {
            let mut pairs = vec![("marathon", text)];
            if tls {
                pairs.push(("ssl_enabled", "true"));
            }
            let found = with(&pairs).map(|config| config.marathon.unwrap());
            found.map(|server| format!("{} {}", server.address, server.is_encrypted))
        };
        assert_eq!(of("m:8080", false).unwrap(), "m:8080 false");
        assert_eq!(of("m:8080", true).unwrap(), "m:8080 true");
        assert_eq!(of("http://[::1]:8080/", true).unwrap(), "[::1]:8080 false");
        assert_eq!(of("https://m:8443", true).unwrap(), "m:8443 true");
        for (text, shown) in [
            ("https://me:hush@m:8443", "--marathon=…@m:8443: this needs --ssl_enabled"),
            ("me:hush@m:8080", "--marathon=…@m:8080: expected host:port"),
            ("ftp://m:1", "--marathon=ftp://m:1: expected host:port"),
        ] {
            let error = of(text, false).unwrap_err();
            assert!(error.starts_with(shown), "{error}");
        }
    }

    #[test]
    fn unusable_values_are_reported() {
        for (flag, value) in [
            ("master", "m1"),
            ("ip", "eth0"),
            ("http_port", "70000"),
            ("token_lifetime", "long"),
            ("hostname", "a b"),
            ("trusted_proxies", "10.0.0.0/33"),
            ("response_timeout", "0secs"),
            ("credential", "/nowhere"),
        ] {
            let error = with(&[(flag, value)]).unwrap_err();
            assert!(error.starts_with(&format!("--{flag}={value}: ")), "{error}");
        }
    }
}
