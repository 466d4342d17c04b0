//! Configuration of a member, parsed from flags.

use std::net::{IpAddr, Ipv4Addr, SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;
use std::time::Duration;

use model::flags::{BadFlag, FlagValues, invalid_flag};
use model::size::parse_bytes;
use security::GuardSettings;
use serving::HttpSettings;
use serving::address::{ip_flag, is_own};
use serving::server::ServerLimits;

use crate::logic::configuration::parse_others;
use crate::logic::log_line::Severity;
use crate::logic::members::ThisHost;
use crate::logic::{Membership, Ports, Server, Settings};

/// Realm of HTTP basic authentication.
const REALM: &str = "Ensemble";
/// A server with less memory ends again and again.
const MIN_HEAP: u64 = 32 << 20;

#[derive(Clone, Debug)]
pub struct Config {
    /// The servers in `--servers`.
    pub members: Membership,
    /// Number of this server in that list.
    pub id: u8,
    pub ports: Ports,
    /// Address on which to listen for clients.
    pub client: SocketAddr,
    pub data_dir: PathBuf,
    /// Settings in ZooKeeper's configuration file.
    pub settings: Settings,
    /// Options of Java, without those that depend on the ensemble.
    pub java_options: Vec<String>,
    /// Java's program; none for that of this host.
    pub java: Option<PathBuf>,
    /// Directory of a ZooKeeper release; none for the one that is installed.
    pub zookeeper: Option<PathBuf>,
    pub log_level: Severity,
    /// Directory for daily backups, and how many are kept.
    pub backups: Option<(PathBuf, usize)>,
    /// Settings of the HTTP API; none if it is off.
    pub http: Option<HttpSettings>,
}

impl Config {
    /// Reads [`FLAGS`](crate::FLAGS). Looks up the names of servers if that is necessary to find this host among them.
    pub fn from_flags(values: &FlagValues) -> Result<Config, BadFlag> {
        let ports = ports(values)?;
        let list = values.text("servers").unwrap_or("127.0.0.1");
        let members =
            Membership::parse_list(list, ports).map_err(|why| invalid_flag("servers", list, &why))?;
        let own = own_server(values, list, &members)?;
        let (ip, listens_everywhere) = listen_addresses(values, &members, own)?;
        Ok(Config {
            id: own.id,
            ports,
            client: SocketAddr::new(ip, own.ports.client),
            data_dir: values.path("data_dir").unwrap_or_else(|| PathBuf::from("/var/lib/tepui/ensemble")),
            settings: settings(values, listens_everywhere)?,
            java_options: java_options(values)?,
            java: values.non_empty("java").map(PathBuf::from),
            zookeeper: values.non_empty("zookeeper").map(PathBuf::from),
            log_level: log_level(values)?,
            backups: backups(values)?,
            http: http_settings(values)?,
            members,
        })
    }
}

/// The ports of servers that are listed without them.
pub(crate) fn ports(values: &FlagValues) -> Result<Ports, BadFlag> {
    let usual = Ports::default();
    let port = |name: &str, usual: u16| match values.number(name)? {
        Some(0) => {
            Err(invalid_flag(name, "0", "the other servers must know the port, so it can't be any free one"))
        }
        port => Ok(port.unwrap_or(usual)),
    };
    Ok(Ports {
        client: port("client_port", usual.client)?,
        quorum: port("quorum_port", usual.quorum)?,
        election: port("election_port", usual.election)?,
    })
}

/// The server in `--servers` that this host is.
fn own_server<'m>(values: &FlagValues, list: &str, members: &'m Membership) -> Result<&'m Server, BadFlag> {
    if let Some(id) = values.number::<u8>("id")? {
        let why = "--servers has no server with this number";
        return members.server(id).ok_or_else(|| invalid_flag("id", &id.to_string(), why));
    }
    if let [only] = &members.servers[..] {
        return Ok(only);
    }
    find_this_host(members).map_err(|why| invalid_flag("servers", list, &why))
}

/// Finds the server that this host is. Blocks while names are looked up.
pub(crate) fn find_this_host(members: &Membership) -> Result<&Server, String> {
    let name = std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default().trim().to_owned();
    let short = name.split('.').next().unwrap_or_default().to_owned();
    let has_address = |host: &str| addresses(host).into_iter().any(is_own);
    ThisHost { names: &[name, short], has_address: &has_address }.find_in(members)
}

fn addresses(host: &str) -> Vec<IpAddr> {
    (host, 0).to_socket_addrs().map(|found| found.map(|address| address.ip()).collect()).unwrap_or_default()
}

/// The address for clients, by default the one at which the other servers reach this one, and whether the ports for
/// other servers are open on all addresses.
fn listen_addresses(
    values: &FlagValues,
    members: &Membership,
    own: &Server,
) -> Result<(IpAddr, bool), BadFlag> {
    let mut listens_everywhere = values.bool("quorum_listen_on_all_ips")?;
    let listed = addresses(&own.host).first().copied();
    let is_local = own.host == "localhost" || own.host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback());
    // Debian gives a host's own name the address 127.0.1.1.
    if let Some(ip) = listed.filter(|ip| ip.is_loopback() && !is_local && members.servers.len() > 1) {
        if own.client_host.is_some() {
            let why = format!("it is {ip} on this host, where the others can't reach it; correct /etc/hosts");
            return Err(invalid_flag("servers", &own.host, &why));
        }
        if !listens_everywhere {
            tracing::warn!(
                "{} is {ip} on this host, where the other servers can't reach it, so ZooKeeper listens on all addresses; \
                 correct /etc/hosts, or list the servers by address",
                own.host
            );
        }
        listens_everywhere = true;
    }
    let ip = match values.non_empty("client_address") {
        Some(given) if own.client_host.is_some() => {
            let why = "--servers has a port for the clients of this server, and so their address; leave one of them out";
            return Err(invalid_flag("client_address", given, why));
        }
        Some(_) => ip_flag(values, "client_address")?,
        None if listens_everywhere => Ipv4Addr::UNSPECIFIED.into(),
        None => {
            let why = "this name can't be looked up; correct it, or add it to /etc/hosts";
            listed.ok_or_else(|| invalid_flag("servers", &own.host, why))?
        }
    };
    Ok((ip, listens_everywhere))
}

fn settings(values: &FlagValues, listens_everywhere: bool) -> Result<Settings, BadFlag> {
    let others = values.text("zookeeper_settings").unwrap_or_default();
    let tick = values.duration_or("tick_time", 2)?;
    if !(Duration::from_millis(100)..=Duration::from_secs(60)).contains(&tick) {
        let given = values.text("tick_time").unwrap_or_default();
        return Err(invalid_flag("tick_time", given, "expected a time between 100ms and 1mins"));
    }
    let snapshots: u32 = values.number("snapshots")?.unwrap_or(5);
    if snapshots < 3 {
        return Err(invalid_flag("snapshots", &snapshots.to_string(), "ZooKeeper keeps at least 3"));
    }
    Ok(Settings {
        tick,
        snapshots,
        listens_everywhere,
        others: parse_others(others).map_err(|why| invalid_flag("zookeeper_settings", others, &why))?,
    })
}

fn java_options(values: &FlagValues) -> Result<Vec<String>, BadFlag> {
    let text = values.text("heap_size").unwrap_or("512MB");
    let why = "expected a size of at least 32MB, such as 512MB";
    let heap = parse_bytes(text).filter(|bytes| *bytes >= MIN_HEAP);
    let heap = heap.ok_or_else(|| invalid_flag("heap_size", text, why))?;
    let given = values.text("java_options").unwrap_or_default().split_whitespace().map(str::to_owned);
    Ok([format!("-Xmx{}m", heap >> 20)].into_iter().chain(given).collect())
}

fn log_level(values: &FlagValues) -> Result<Severity, BadFlag> {
    let name = values.text("zookeeper_log_level").unwrap_or("info");
    let known = Severity::named(name).filter(|severity| *severity >= Severity::Info);
    known.ok_or_else(|| invalid_flag("zookeeper_log_level", name, "expected info, warn or error"))
}

fn backups(values: &FlagValues) -> Result<Option<(PathBuf, usize)>, BadFlag> {
    let count = values.number("backups")?.unwrap_or(7);
    if count == 0 {
        return Err(invalid_flag("backups", "0", "leave --backup_dir out to make no backups"));
    }
    Ok(values.non_empty("backup_dir").map(|directory| (PathBuf::from(directory), count)))
}

fn http_settings(values: &FlagValues) -> Result<Option<HttpSettings>, BadFlag> {
    if values.text("http_on").is_some() && !values.bool("http_on")? {
        return Ok(None);
    }
    let ip = ip_flag(values, "http_address")?;
    Ok(Some(HttpSettings {
        ip,
        port: values.number("http_port")?.unwrap_or(8181),
        tls: None,
        guard: GuardSettings::of_one_realm(values, "http_credentials", REALM, ip)?,
        realm: REALM,
        public_paths: &["/health", "/exhibitor/v1/cluster/status"],
        limits: ServerLimits::default(),
        largest_body: 0,
        rate_limit: None,
        audit: Default::default(),
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn with(pairs: &[(&str, &str)]) -> Result<Config, String> {
        let mut values = FlagValues::defaults(crate::FLAGS);
        pairs.iter().for_each(|(name, value)| values.set(name, *value));
        Config::from_flags(&values).map_err(|bad| bad.to_string())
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
        assert!(refused.contains("leave one of them out"), "{refused}");
        let first = ("id", "1");
        let config = with(&[list, first, ("quorum_listen_on_all_ips", "true")]).unwrap();
        assert_eq!((config.id, config.client.to_string().as_str()), (1, "0.0.0.0:2181"));
        let config = with(&[list, first, ("client_address", "127.0.0.7"), ("http_on", "false")]).unwrap();
        assert!(config.client.ip().to_string() == "127.0.0.7" && config.http.is_none());
    }

    #[test]
    fn wrong_flags_are_named() {
        for (flag, value, word) in [
            ("servers", "127.0.0.1,127.0.0.2", "--id=N"),
            ("servers", "a b/c", "not a valid server"),
            ("id", "4", "no server with this number"),
            ("client_port", "0", "must know the port"),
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
