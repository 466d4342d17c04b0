//! Configuration of a member, parsed from flags.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::time::Duration;

use model::flags::{BadFlag, FlagValue as _, Setting};
use model::size::parse_bytes;
use security::GuardSettings;
use serving::HttpSettings;
use serving::address::is_own;
use serving::server::ServerLimits;

use crate::logic::configuration::parse_others;
use crate::logic::log_line::Severity;
use crate::logic::members::ThisHost;
use crate::logic::{Membership, Ports, Server, Settings};
use crate::{EnsembleTls, Flags};

/// Realm of HTTP basic authentication.
const REALM: &str = "Ensemble";
/// A server with a smaller heap goes into a crash loop.
const MIN_HEAP: u64 = 32 << 20;

#[derive(Clone, Debug)]
pub struct Config {
    /// The servers in `--servers`.
    pub members: Membership,
    /// This server's id in that list.
    pub id: u8,
    pub ports: Ports,
    /// Address on which to listen for clients.
    pub client: SocketAddr,
    pub data_dir: PathBuf,
    /// Settings in ZooKeeper's configuration file.
    pub settings: Settings,
    /// JVM options, except those that depend on the ensemble.
    pub java_options: Vec<String>,
    /// Path of the `java` executable; `None` to search for it.
    pub java: Option<PathBuf>,
    /// Directory of a ZooKeeper release; `None` to use the installed one.
    pub zookeeper: Option<PathBuf>,
    pub log_level: Severity,
    /// Directory for daily backups, and how many are kept.
    pub backups: Option<(PathBuf, usize)>,
    /// Settings of the HTTP API; none if it is off.
    pub http: Option<HttpSettings>,
    /// Set if all ports require mTLS.
    pub(crate) tls: Option<EnsembleTls>,
    /// Whether a program assigns the ids. The member then joins only under its own, and waits for ZooKeeper to be
    /// installed.
    pub(crate) is_managed: bool,
}

impl Config {
    /// Parses the flags. Resolves the servers' names if that is needed to identify this host.
    pub fn from_flags(flags: &Flags) -> Result<Config, BadFlag> {
        let ports = Ports {
            client: port(&flags.client_port)?,
            quorum: port(&flags.quorum_port)?,
            election: port(&flags.election_port)?,
        };

        let list = flags.servers.text();
        let members = Membership::parse_list(list, ports).map_err(|why| flags.servers.invalid(why))?;
        let local_server = own_server(flags, &members)?;
        let (ip, listens_everywhere) = listen_addresses(flags, &members, local_server)?;

        Ok(Config {
            id: local_server.id,
            ports,
            client: SocketAddr::new(ip, local_server.ports.client),
            data_dir: flags.data_dir.get()?,
            settings: settings(flags, listens_everywhere)?,
            java_options: java_options(flags)?,
            java: flags.java.path(),
            zookeeper: flags.zookeeper.path(),
            log_level: log_level(flags)?,
            backups: backups(flags)?,
            http: http_settings(flags)?,
            tls: None,
            is_managed: false,
            members,
        })
    }

    /// Configures a member that `tepui server` runs.
    #[must_use]
    pub fn into_managed(mut self, tls: EnsembleTls) -> Config {
        self.settings.others.extend(tls.settings());
        self.settings.is_secure = true;
        Config { tls: Some(tls), is_managed: true, http: None, ..self }
    }
}

/// Reads the default for one of the servers' ports, which must not be 0.
pub(crate) fn port(flag: &Setting<u16>) -> Result<u16, BadFlag> {
    match flag.get()? {
        0 => Err(flag.invalid_value("0", "the port must be fixed, because the other servers connect to it")),
        port => Ok(port),
    }
}

/// Finds this host's entry in `--servers`.
fn own_server<'m>(flags: &Flags, members: &'m Membership) -> Result<&'m Server, BadFlag> {
    if let Some(id) = flags.id.get()? {
        let why = "--servers has no server with this number";
        return members.server(id).ok_or_else(|| flags.id.invalid_value(&id.to_string(), why));
    }
    if let [only] = &members.servers[..] {
        return Ok(only);
    }
    find_this_host(members).map_err(|why| flags.servers.invalid(why))
}

/// Finds this host among the members. Blocks on DNS lookups.
pub(crate) fn find_this_host(members: &Membership) -> Result<&Server, String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned();
    let short_name = name.split('.').next().unwrap_or_default().to_owned();
    let has_address = |host: &str| addresses(host).into_iter().any(is_own);
    ThisHost { names: &[name, short_name], has_address: &has_address }.find_in(members)
}

fn addresses(host: &str) -> Vec<IpAddr> {
    (host, 0)
        .to_socket_addrs()
        .map(|resolved| resolved.map(|address| address.ip()).collect())
        .unwrap_or_default()
}

/// Returns the client address, which defaults to the one that peers use, and whether the peer ports listen on
/// all addresses.
fn listen_addresses(
    flags: &Flags,
    members: &Membership,
    local_server: &Server,
) -> Result<(IpAddr, bool), BadFlag> {
    let mut listens_everywhere = flags.quorum_listen_on_all_ips.get()?;
    let resolved_ip = addresses(&local_server.host).first().copied();
    let is_local = local_server.host == "localhost"
        || local_server.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());

    // Debian gives a host's own name the address 127.0.1.1.
    if let Some(ip) = resolved_ip.filter(|ip| ip.is_loopback() && !is_local && members.servers.len() > 1) {
        if local_server.client_host.is_some() {
            let why = format!(
                "it resolves to {ip} on this host, where the others can't reach it; correct /etc/hosts"
            );
            return Err(flags.servers.invalid_value(&local_server.host, why));
        }
        if !listens_everywhere {
            tracing::warn!(
                "{} resolves to {ip} on this host, where the other servers can't reach it, so ZooKeeper \
                 listens on all addresses; correct /etc/hosts, or list the servers by address",
                local_server.host
            );
        }
        listens_everywhere = true;
    }

    let ip = match flags.client_address.non_empty() {
        Some(address) if local_server.client_host.is_some() => {
            let why = "--servers has a client port for this server, which also sets the address; use only one of them";
            return Err(flags.client_address.invalid_value(address, why));
        }
        Some(text) => IpAddr::parse(text).map_err(|why| flags.client_address.invalid(why))?,
        None if listens_everywhere => Ipv4Addr::UNSPECIFIED.into(),
        None => {
            let why = "this name can't be resolved; correct it, or add it to /etc/hosts";
            resolved_ip.ok_or_else(|| flags.servers.invalid_value(&local_server.host, why))?
        }
    };
    Ok((ip, listens_everywhere))
}

fn settings(flags: &Flags, listens_everywhere: bool) -> Result<Settings, BadFlag> {
    let others = flags.zookeeper_settings.text().unwrap_or_default();
    let tick = flags.tick_time.get()?;
    if tick.is_some_and(|tick| !(Duration::from_millis(100)..=Duration::from_secs(60)).contains(&tick)) {
        return Err(flags.tick_time.invalid("expected a time between 100ms and 1mins"));
    }
    let snapshots: u32 = flags.snapshots.get()?;
    if snapshots < 3 {
        return Err(flags.snapshots.invalid_value(&snapshots.to_string(), "ZooKeeper keeps at least 3"));
    }
    Ok(Settings {
        tick,
        snapshots,
        listens_everywhere,
        is_secure: false,
        others: parse_others(others).map_err(|why| flags.zookeeper_settings.invalid(why))?,
    })
}

fn java_options(flags: &Flags) -> Result<Vec<String>, BadFlag> {
    let text = flags.heap_size.text();
    let why = "expected a size of at least 32MB, such as 512MB";
    let heap = parse_bytes(text).filter(|bytes| *bytes >= MIN_HEAP);
    let heap = heap.ok_or_else(|| flags.heap_size.invalid(why))?;
    let extra_options = flags.java_options.text().unwrap_or_default().split_whitespace().map(str::to_owned);
    Ok([format!("-Xmx{}m", heap >> 20)].into_iter().chain(extra_options).collect())
}

fn log_level(flags: &Flags) -> Result<Severity, BadFlag> {
    let name = flags.zookeeper_log_level.text();
    let level = Severity::named(name).filter(|severity| *severity >= Severity::Info);
    level.ok_or_else(|| flags.zookeeper_log_level.invalid("expected info, warn or error"))
}

fn backups(flags: &Flags) -> Result<Option<(PathBuf, usize)>, BadFlag> {
    let count = flags.backups.get()?;
    if count == 0 {
        return Err(flags.backups.invalid_value("0", "omit --backup_dir to disable backups"));
    }
    Ok(flags.backup_dir.non_empty().map(|directory| (PathBuf::from(directory), count)))
}

fn http_settings(flags: &Flags) -> Result<Option<HttpSettings>, BadFlag> {
    if !flags.http_on.get()? {
        return Ok(None);
    }
    let ip = flags.http_address.get()?;
    Ok(Some(HttpSettings {
        ip,
        port: flags.http_port.get()?,
        tls: None,
        guard: GuardSettings::of_one_realm(&flags.http_credentials, None, REALM, ip, None)?,
        realm: REALM,
        public_paths: &["/health", "/exhibitor/v1/cluster/status"],
        limits: ServerLimits::default(),
        largest_body: 0,
        rate_limits: serving::client_limits::RateLimits::default(),
        audit: Default::default(),
        audit_path: |_| None,
    }))
}

#[cfg(test)]
mod tests {
    use model::flags::FlagValues;

    use super::*;

    fn with(pairs: &[(&str, &str)]) -> Result<Config, String> {
        let mut values = FlagValues::default();
        pairs.iter().for_each(|(name, value)| values.set(name, *value));
        Config::from_flags(&Flags::from(&values)).map_err(|bad| bad.to_string())
    }

    #[test]
    fn without_flags_a_single_server_listens_on_the_loopback() {
        let config = with(&[]).unwrap();
        assert_eq!((config.client.to_string().as_str(), config.id), ("127.0.0.1:2181", 1));
        assert_eq!(config.java_options, ["-Xmx512m"]);
        assert!(config.backups.is_none() && !config.settings.listens_everywhere);
        assert!(config.http.is_some_and(|http| http.ip.is_loopback() && http.port == 8181));
    }

    #[test]
    fn a_server_listens_at_its_address_in_the_list() {
        let (list, second) = (("servers", "127.0.0.8,127.0.0.9:2185,127.0.0.10"), ("id", "2"));
        let config = with(&[list, second, ("client_port", "2180"), ("java_options", "-Xss1m  -da")]).unwrap();
        assert_eq!((config.id, config.client.to_string().as_str()), (2, "127.0.0.9:2185"));
        assert_eq!(config.members.servers[0].ports.client, 2180);
        assert_eq!(config.java_options, ["-Xmx512m", "-Xss1m", "-da"]);
        let refused = with(&[list, second, ("client_address", "127.0.0.7")]).unwrap_err();
        assert!(refused.contains("use only one of them"), "{refused}");
        let first = ("id", "1");
        let config = with(&[list, first, ("quorum_listen_on_all_ips", "true")]).unwrap();
        assert_eq!((config.id, config.client.to_string().as_str()), (1, "0.0.0.0:2181"));
        let config = with(&[list, first, ("client_address", "127.0.0.7"), ("http_on", "false")]).unwrap();
        assert!(config.client.ip().to_string() == "127.0.0.7" && config.http.is_none());
    }

    #[test]
    fn wrong_flags_are_reported() {
        for (flag, value, word) in [
            ("servers", "127.0.0.1,127.0.0.2", "--id=N"),
            ("servers", "a b/c", "not a valid server"),
            ("id", "4", "no server with this number"),
            ("client_port", "0", "must be fixed"),
            ("client_address", "eth0", "IP address"),
            ("heap_size", "1MB", "at least 32MB"),
            ("tick_time", "1ms", "100ms"),
            ("snapshots", "1", "at least 3"),
            ("zookeeper_settings", "dataDir=/x", "set by tepui"),
            ("zookeeper_log_level", "loud", "info, warn"),
            ("backups", "0", "--backup_dir"),
            ("http_address", "x", "IP address"),
        ] {
            let why = with(&[(flag, value)]).unwrap_err();
            assert!(why.starts_with(&format!("--{flag}=")) && why.contains(word), "{why}");
        }
    }
}
