//! Configuration of the DNS server (`tepui dns`), parsed from flags.

use std::net::SocketAddr;
use std::time::Duration;

use coordination::{HostPort, MasterLocator, MasterLocatorError};
use hickory_proto::rr::Name;
use model::flags::{BadFlag, Setting};
use sdk::http::HttpClient;
use security::GuardSettings;
use serde_json::{Map, Value, json};
use serving::HttpSettings;
use serving::server::ServerLimits;

use crate::Flags;
use crate::logic::{Authority, IpSource, LabelRule, Rules};

/// Standard port of DNS.
const DNS_PORT: u16 = 53;
/// Realm of HTTP basic authentication.
const REALM: &str = "Mesos-DNS";

#[derive(Clone, Debug)]
pub struct Config {
    /// How to find the leading master, such as a ZooKeeper URL; none if only `--masters` is set.
    pub master: Option<MasterLocator>,
    /// All masters, in the order of their numbers (`master0`, `master1` …).
    pub masters: Vec<HostPort>,
    /// HTTP client for the masters, with TLS and credentials if configured.
    pub client: HttpClient,
    /// Address for DNS queries; none if DNS is off.
    pub listener: Option<SocketAddr>,
    /// Whether only agents and clients with private addresses get answers.
    pub is_internal: bool,
    /// The hosts of `tepui server`, whose DNS servers must not forward to each other.
    pub peers: Option<tokio::sync::watch::Receiver<Vec<std::net::IpAddr>>>,
    /// Settings of the HTTP API; none if it is off.
    pub http: Option<HttpSettings>,
    /// Whether the HTTP API offers the list of all names.
    pub enumerates: bool,
    /// Rules for the records. The addresses of this server are found when it starts.
    pub rules: Rules,
    /// Fields of DNS responses besides the records, such as TTL and SOA.
    pub authority: Authority,
    pub resolvers: Resolvers,
    /// Interval at which host names are looked up again.
    pub refresh: Duration,
    /// File that keeps the tables across restarts.
    pub state_file: Option<std::path::PathBuf>,
    /// The configuration as the HTTP API shows it, without secrets.
    pub shown: Value,
}

/// DNS servers for names of other domains.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Resolvers {
    /// Servers for single domains.
    pub zones: Vec<(Name, Vec<SocketAddr>)>,
    /// Servers for all other domains; `None` to use this host's resolvers.
    pub others: Option<Vec<SocketAddr>>,
    /// Timeout for each server.
    pub timeout: Duration,
}

impl Config {
    /// Reads the flags. `client` connects to the masters.
    pub fn from_flags(flags: &Flags, client: HttpClient) -> Result<Config, BadFlag> {
        let serves_dns = flags.dns_on.get()?;
        let serves_http = flags.http_on.get()?;
        if !serves_dns && !serves_http {
            let why = "nothing is left to serve, because --dns_on is also false";
            return Err(flags.http_on.invalid_value("false", why));
        }

        let domain = domain(flags)?;
        let masters = masters(flags)?;
        let master = master(flags, &masters)?;
        let listener = SocketAddr::new(flags.listener.get()?, flags.port.get()?);
        let refresh = flags.refresh_seconds.get()?.max(1);
        let authority = authority(flags, &domain)?;

        let config = Config {
            master,
            client,
            listener: serves_dns.then_some(listener),
            is_internal: false,
            peers: None,
            http: serves_http.then(|| http_settings(flags)).transpose()?,
            enumerates: flags.enumeration_on.get()?,
            rules: Rules {
                domain,
                labels: if flags.enforce_rfc952.get()? { LabelRule::Rfc952 } else { LabelRule::Rfc1123 },
                ip_sources: ip_sources(flags)?,
                masters: masters.iter().map(|master| master.host.clone()).collect(),
                own_name: authority.mname.to_ascii(),
                own_addresses: Vec::new(),
            },
            authority,
            masters,
            resolvers: resolvers(flags)?,
            refresh: Duration::from_secs(refresh),
            state_file: flags.state_file.path(),
            shown: Value::Null,
        };
        Ok(Config { shown: shown(&config, flags), ..config })
    }
}

/// Splits a list into trimmed, non-empty parts.
fn parts(text: &str, separator: char) -> impl Iterator<Item = &str> {
    text.split(separator).map(str::trim).filter(|part| !part.is_empty())
}

fn domain(flags: &Flags) -> Result<String, BadFlag> {
    let text = flags.domain.text();
    let domain = text.trim_end_matches('.').to_ascii_lowercase();
    let is_valid_label = |label: &str| {
        (1..=63).contains(&label.len()) && label.chars().all(|c| c.is_ascii_alphanumeric() || c == '-')
    };
    if domain.len() > 200 || !domain.split('.').all(is_valid_label) {
        return Err(flags.domain.invalid("expected a domain such as mesos or cluster.example"));
    }
    Ok(domain)
}

/// All masters, in the order of their numbers.
fn masters(flags: &Flags) -> Result<Vec<HostPort>, BadFlag> {
    let text = flags.masters.text().unwrap_or_default();
    let why = "expected host:port of each master, such as 10.0.0.1:5050,10.0.0.2:5050";
    let masters = parts(text, ',').map(|part| part.parse().map_err(|_| flags.masters.invalid(why)));
    masters.collect()
}

/// Reads `--master`: how to find the leading master. Without it, those in `--masters` are tried in turn.
fn master(flags: &Flags, masters: &[HostPort]) -> Result<Option<MasterLocator>, BadFlag> {
    let text = match flags.master.given().filter(|text| !text.is_empty()) {
        Some(text) => text,
        None if masters.is_empty() => flags.master.default_text(),
        None => return Ok(None),
    };
    let refused = |why: MasterLocatorError| flags.master.invalid_value(&MasterLocator::hide_login(text), why);
    text.parse().map(Some).map_err(refused)
}

fn ip_sources(flags: &Flags) -> Result<Vec<IpSource>, BadFlag> {
    let text = flags.ip_sources.text();
    let why = "expected one or more of netinfo, host, mesos and docker, each once, separated by commas";
    let sources: Option<Vec<IpSource>> = parts(text, ',').map(IpSource::named).collect();
    let is_distinct_list = |sources: &Vec<IpSource>| {
        !sources.is_empty() && (1..sources.len()).all(|at| !sources[..at].contains(&sources[at]))
    };
    sources.filter(is_distinct_list).ok_or_else(|| flags.ip_sources.invalid(why))
}

fn authority(flags: &Flags, domain: &str) -> Result<Authority, BadFlag> {
    let name = |flag: &Setting<Option<String>>, default: &str| {
        let text = flag.non_empty().unwrap_or(default);
        // Mesos-DNS: the responsible mailbox may be written as a mail address.
        let name = Name::from_ascii(format!("{}.", text.replace('@', ".").trim_end_matches('.')));
        name.map_err(|_| flag.invalid_value(text, "expected a name such as ns1.mesos"))
    };
    let seconds = |flag: &Setting<i32>| -> Result<i32, BadFlag> {
        let seconds = flag.get()?;
        if seconds < 0 {
            return Err(flag.invalid_value(&seconds.to_string(), "expected a number of seconds"));
        }
        Ok(seconds)
    };

    Ok(Authority {
        domain: Name::from_ascii(format!("{domain}."))
            .map_err(|_| flags.domain.invalid_value(domain, "expected a domain"))?,
        ttl: seconds(&flags.ttl)?.unsigned_abs(),
        weight: flags.srv_record_default_weight.get()?,
        mname: name(&flags.soa_mname, &format!("ns1.{domain}"))?,
        rname: name(&flags.soa_rname, &format!("root.ns1.{domain}"))?,
        refresh: seconds(&flags.soa_refresh)?,
        retry: seconds(&flags.soa_retry)?,
        expire: seconds(&flags.soa_expire)?,
        minimum: seconds(&flags.soa_minttl)?.unsigned_abs(),
        recursion_available: flags.recurse_on.get()?,
        sets_truncated: flags.set_truncate_bit.get()?,
    })
}

/// Mesos-DNS: with no server at all, queries for other domains are refused.
fn resolvers(flags: &Flags) -> Result<Resolvers, BadFlag> {
    let timeout = Duration::from_secs(flags.timeout.get()?.max(1));
    if !flags.external_on.get()? {
        return Ok(Resolvers { zones: Vec::new(), others: Some(Vec::new()), timeout });
    }
    let servers = |flag: &Setting<Option<String>>, text: &str| -> Result<Vec<SocketAddr>, BadFlag> {
        let why = "expected addresses of DNS servers, such as 10.0.0.1,10.0.0.2:8600";
        let refused = || flag.invalid_value(text, why);
        parts(text, ',').map(|server| dns_server(server).ok_or_else(refused)).collect()
    };
    let others = flags.resolvers.text().filter(|text| !text.trim().is_empty());
    let zone = |part: &str| -> Result<(Name, Vec<SocketAddr>), BadFlag> {
        let why = "expected domain=ip,ip, such as consul=10.0.0.1";
        let refused = || flags.zone_resolvers.invalid_value(part, why);
        let (zone, list) = part.split_once('=').ok_or_else(refused)?;
        let name = Name::from_ascii(format!("{}.", zone.trim().trim_matches('.'))).map_err(|_| refused())?;
        Ok((name, servers(&flags.zone_resolvers, list)?))
    };
    let zones = parts(flags.zone_resolvers.text().unwrap_or_default(), ';').map(zone);
    let mut zones: Vec<(Name, Vec<SocketAddr>)> = zones.collect::<Result<_, BadFlag>>()?;
    // The most specific domain comes first, so that it wins.
    zones.sort_by_key(|(zone, _)| std::cmp::Reverse(zone.num_labels()));
    Ok(Resolvers { zones, others: others.map(|text| servers(&flags.resolvers, text)).transpose()?, timeout })
}

/// Parses an address with or without a port.
pub(crate) fn dns_server(text: &str) -> Option<SocketAddr> {
    let ip = || Some(SocketAddr::new(text.parse().ok()?, DNS_PORT));
    text.parse().ok().or_else(ip)
}

fn http_settings(flags: &Flags) -> Result<HttpSettings, BadFlag> {
    let ip = flags.http_listener.get()?;
    Ok(HttpSettings {
        ip,
        port: flags.http_port.get()?,
        tls: None,
        guard: GuardSettings::of_one_realm(&flags.http_credentials, None, REALM, ip, None)?,
        realm: REALM,
        public_paths: &["/health"],
        limits: ServerLimits::default(),
        largest_body: 0,
        rate_limits: serving::client_limits::RateLimits::default(),
        audit: Default::default(),
        audit_path: |_| None,
    })
}

/// The configuration in the format of Mesos-DNS.
fn shown(config: &Config, flags: &Flags) -> Value {
    let texts = |servers: &[SocketAddr]| servers.iter().map(ToString::to_string).collect::<Vec<_>>();
    let zones = config
        .resolvers
        .zones
        .iter()
        .map(|(zone, servers)| (zone.to_ascii().trim_end_matches('.').to_owned(), json!(texts(servers))));

    let authority = &config.authority;
    json!({
        "RefreshSeconds": config.refresh.as_secs(),
        "Port": config.listener.map_or(0, |listener| listener.port()),
        "Timeout": config.resolvers.timeout.as_secs(),
        "HttpPort": config.http.as_ref().map_or(0, |http| http.port),
        "TTL": authority.ttl,
        "SRVRecordDefaultWeight": authority.weight,
        "SOARefresh": authority.refresh,
        "SOARetry": authority.retry,
        "SOAExpire": authority.expire,
        "SOAMinttl": authority.minimum,
        "SOAMname": authority.mname.to_ascii(),
        "SOARname": authority.rname.to_ascii(),
        "Masters": config.masters.iter().map(ToString::to_string).collect::<Vec<_>>(),
        "ZoneResolvers": zones.collect::<Map<String, Value>>(),
        "Resolvers": texts(config.resolvers.others.as_deref().unwrap_or_default()),
        "IPSources": parts(flags.ip_sources.text(), ',').collect::<Vec<_>>(),
        "Zk": config.master.as_ref().map(ToString::to_string).unwrap_or_default(),
        "Domain": config.rules.domain,
        "File": flags.config.text().unwrap_or_default(),
        "Listener": flags.listener.text(),
        "HTTPListener": flags.http_listener.text(),
        "RecurseOn": authority.recursion_available,
        "DnsOn": config.listener.is_some(),
        "HttpOn": config.http.is_some(),
        "ExternalOn": flags.external_on.get() == Ok(true),
        "EnforceRFC952": config.rules.labels == LabelRule::Rfc952,
        "SetTruncateBit": authority.sets_truncated,
        "EnumerationOn": config.enumerates,
        "MesosHTTPSOn": flags.tls.ssl_enabled.get() == Ok(Some(true)),
        "CACertFile": flags.tls.ssl_ca_file.text().unwrap_or_default(),
        "CertFile": flags.tls.ssl_cert_file.text().unwrap_or_default(),
        "KeyFile": flags.tls.ssl_key_file.text().unwrap_or_default(),
    })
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
        assert_eq!(config.master, Some("127.0.0.1:5050".parse().unwrap()));
        assert_eq!(config.listener, Some("127.0.0.1:8053".parse().unwrap()));
        let http = config.http.unwrap();
        assert_eq!((http.ip.is_loopback(), http.port), (true, 8123));
        assert_eq!((config.rules.domain.as_str(), config.rules.own_name.as_str()), ("mesos", "ns1.mesos."));
        assert_eq!(config.rules.ip_sources, [IpSource::Netinfo, IpSource::Mesos, IpSource::Host]);
        assert_eq!((config.authority.ttl, config.authority.weight), (60, 1));
        assert_eq!(config.resolvers.others, None);
        assert_eq!((&config.shown["TTL"], &config.shown["HttpPort"]), (&json!(60), &json!(8123)));
    }

    #[test]
    fn flags_are_read() {
        let config = with(&[
            ("masters", "10.0.0.1:5050, m2.example:5050,"),
            ("domain", "Cluster.Example."),
            ("soa_rname", "ops@example.com"),
            ("resolvers", "10.0.0.3, 10.0.0.4:8600,fd00::1,[fd00::2]:54"),
            ("zone_resolvers", "consul=127.0.0.1:8600;a.consul=10.0.0.5"),
            ("http_on", "false"),
        ]);
        let config = config.unwrap();
        assert_eq!((config.master, config.http.is_none()), (None, true));
        assert_eq!(config.rules.masters, ["10.0.0.1", "m2.example"]);
        assert_eq!(config.authority.domain.to_ascii(), "cluster.example.");
        assert_eq!(config.authority.rname.to_ascii(), "ops.example.com.");
        let servers = |all: &[SocketAddr]| all.iter().map(ToString::to_string).collect::<Vec<_>>().join(" ");
        let others = servers(&config.resolvers.others.unwrap());
        assert_eq!(others, "10.0.0.3:53 10.0.0.4:8600 [fd00::1]:53 [fd00::2]:54");
        let zones = config.resolvers.zones.iter().map(|(zone, all)| format!("{zone} {}", servers(all)));
        assert_eq!(zones.collect::<Vec<_>>(), ["a.consul. 10.0.0.5:53", "consul. 127.0.0.1:8600"]);
        assert_eq!(with(&[("external_on", "false")]).unwrap().resolvers.others, Some(Vec::new()));
        assert_eq!(with(&[("resolvers", "")]).unwrap().resolvers.others, None);
    }

    #[test]
    fn invalid_flags_are_reported() {
        for (flag, value, word) in [
            ("listener", "eth0", "127.0.0.1"),
            ("port", "70000", "in range"),
            ("masters", "m1", "10.0.0.1:5050"),
            ("master", "m1", "host:port"),
            ("domain", "a b", "cluster.example"),
            ("domain", "", "cluster.example"),
            ("ip_sources", "netinfo,rkt", "docker"),
            ("ip_sources", "host,host", "each once"),
            ("resolvers", "dns.example", "10.0.0.1"),
            ("zone_resolvers", "consul", "consul"),
            ("ttl", "-1", "seconds"),
            ("http_listener", "x", "IP address"),
        ] {
            let why = with(&[(flag, value)]).unwrap_err();
            assert!(why.starts_with(&format!("--{flag}=")) && why.contains(word), "{why}");
        }
        assert!(with(&[("dns_on", "false"), ("http_on", "false")]).unwrap_err().contains("nothing is left"));
    }
}
