//! Labels of marathon-lb: `HAPROXY_0_VHOST` and others with the index of a port.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::{
    AllowedNetwork, EntryPoints, Exposure, Exposures, HostPattern, Login, PathPattern, PortChoice,
    RouteOptions, TcpExposure, is_true, parse_timeout, parts, with_prefix,
};
use crate::proxy::UpstreamOptions;

pub(super) const PREFIX: &str = "HAPROXY_";

/// Label in which Marathon lists the service ports of a task's app; 0 for a port without TCP.
const SERVICE_PORTS: &str = "TEPUI_SERVICE_PORTS";

/// Most rounds of a password's hash. More would take too long for each new visitor.
const MAX_ROUNDS: u32 = 100_000;

/// The labels of one port.
struct PortLabels<'a> {
    labels: &'a BTreeMap<String, String>,
    index: usize,
    service_port: Option<u16>,
}

impl<'a> PortLabels<'a> {
    fn get(&self, name: &str) -> Option<&'a str> {
        non_empty(self.labels, &format!("{PREFIX}{}_{name}", self.index))
    }

    fn is_on(&self, name: &str) -> bool {
        self.get(name).is_some_and(is_true)
    }

    /// Names the label in front of a problem.
    fn problem(&self, name: &str, why: impl std::fmt::Display) -> String {
        format!("{PREFIX}{}_{name}: {why}", self.index)
    }
}

fn non_empty<'a>(labels: &'a BTreeMap<String, String>, key: &str) -> Option<&'a str> {
    labels.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
}

pub(super) fn read(labels: &BTreeMap<String, String>, group: &str, found: &mut Exposures) {
    let index = |(key, _): (&str, &str)| key.strip_prefix(PREFIX)?.split('_').next()?.parse::<usize>().ok();
    let service_ports = parts(non_empty(labels, SERVICE_PORTS).unwrap_or_default());
    let service_ports: Vec<u16> = service_ports.map(|port| port.parse().unwrap_or(0)).collect();
    let indexes: BTreeSet<usize> =
        with_prefix(labels, PREFIX).filter_map(index).chain(0..service_ports.len()).collect();
    for index in indexes {
        let service_port = service_ports.get(index).copied().filter(|port| *port > 0);
        let port = PortLabels { labels, index, service_port };
        let groups = port.get("GROUP").or_else(|| non_empty(labels, "HAPROXY_GROUP"));
        let is_off = port.get("ENABLED").is_some_and(|value| !is_true(value));
        if is_off || !is_in_group(groups, group) {
            continue;
        }
        if let Err(problem) = read_port(&port, found) {
            found.problems.push(problem);
        }
    }
}

/// marathon-lb: a load balancer of the group `*` has all apps, also those without a group.
fn is_in_group(groups: Option<&str>, own: &str) -> bool {
    own == "*" || groups.is_some_and(|groups| parts(groups).any(|group| group == own))
}

fn read_port(port: &PortLabels<'_>, found: &mut Exposures) -> Result<(), String> {
    let mode = port.get("MODE").unwrap_or_default();
    let is_tcp = mode.eq_ignore_ascii_case("tcp");
    if !is_tcp && !mode.is_empty() && !mode.eq_ignore_ascii_case("http") {
        return Err(port.problem("MODE", format!("'{}' is neither http nor tcp", mode.escape_default())));
    }
    let hosts = port.get("VHOST").filter(|_| !is_tcp);
    if let Some(hosts) = hosts {
        found.http.push(exposure(port, hosts)?);
    }
    let named = port.get("PORT").map(|text| {
        let refused = || port.problem("PORT", format!("'{}' is not a valid port", text.escape_default()));
        text.parse::<u16>().ok().filter(|listen| *listen > 0).ok_or_else(refused)
    });
    let named = named.transpose()?;
    let Some(listen) = named.or(port.service_port) else { return Ok(()) };
    // marathon-lb: the default mode is http with a host name, and tcp without.
    let options = if is_tcp || (mode.is_empty() && hosts.is_none()) {
        if let Some(name) =
            ["AUTH", "BACKEND_NETWORK_ALLOWED_ACL"].iter().find(|name| port.get(name).is_some())
        {
            return Err(port.problem(name, "connections in TCP mode can't be restricted"));
        }
        RouteOptions { is_tcp: true, ..RouteOptions::default() }
    } else {
        options(port)?
    };
    found.tcp.push(TcpExposure {
        listen,
        port: PortChoice::Index(port.index),
        is_named: named.is_some(),
        options,
    });
    Ok(())
}

fn exposure(port: &PortLabels<'_>, hosts: &str) -> Result<Exposure, String> {
    let hosts: Result<Vec<HostPattern>, String> = parts(hosts).map(HostPattern::parse).collect();
    let paths = port.get("PATH").map_or_else(|| Ok(vec![PathPattern::any()]), paths);
    let weight = port.get("BACKEND_WEIGHT").or_else(|| port.get("WEIGHT")).map_or(Ok(0), str::parse::<i64>);
    Ok(Exposure {
        hosts: hosts.map_err(|why| port.problem("VHOST", why))?,
        paths: paths.map_err(|why| port.problem("PATH", why))?,
        port: PortChoice::Index(port.index),
        entry_points: EntryPoints::All,
        weight: weight.map_err(|_| port.problem("BACKEND_WEIGHT", "this is no number"))?,
        options: options(port)?,
    })
}

fn options(port: &PortLabels<'_>) -> Result<RouteOptions, String> {
    let networks = port.get("BACKEND_NETWORK_ALLOWED_ACL").unwrap_or_default();
    let allowed: Result<Vec<AllowedNetwork>, String> = networks.split_whitespace().map(str::parse).collect();
    let redirect = port.get("HTTP_BACKEND_REDIR").map(redirect_target).transpose();
    // HAProxy: `server … ssl verify none alpn h2`, or `server … proto h2`.
    let server: Vec<&str> =
        port.get("BACKEND_SERVER_OPTIONS").unwrap_or_default().split_whitespace().collect();
    let is_http2 = server.windows(2).any(|words| matches!(words, ["proto" | "alpn", "h2"]));
    Ok(RouteOptions {
        redirects_to_https: port.is_on("REDIRECT_TO_HTTPS"),
        is_sticky: port.is_on("STICKY"),
        login: port.get("AUTH").map(login).transpose().map_err(|why| port.problem("AUTH", why))?,
        allowed: allowed.map_err(|why| port.problem("BACKEND_NETWORK_ALLOWED_ACL", why))?,
        stripped: port.get("HTTP_BACKEND_PROXYPASS_PATH").map(str::to_owned).into_iter().collect(),
        root_redirect: redirect.map_err(|why| port.problem("HTTP_BACKEND_REDIR", why))?,
        is_app_encrypted: server.contains(&"ssl"),
        upstream: UpstreamOptions { response_timeout: server_timeout(port)?, is_http2 },
        is_tcp: false,
    })
}

/// Finds `timeout server 30m` in the templates of the backend. HAProxy: the last one counts.
fn server_timeout(port: &PortLabels<'_>) -> Result<Option<Duration>, String> {
    let mut timeout = None;
    for name in ["BACKEND_HEAD", "BACKEND_HTTP_OPTIONS", "BACKEND_SERVER_OPTIONS"] {
        for line in port.get(name).unwrap_or_default().lines() {
            if let ["timeout", "server", time, ..] = line.split_whitespace().collect::<Vec<_>>()[..] {
                timeout = Some(parse_timeout(time, "ms").map_err(|why| port.problem(name, why))?);
            }
        }
    }
    Ok(timeout)
}

/// HAProxy: several paths are separated by spaces, and `-i` in front of them ignores the letter case.
fn paths(text: &str) -> Result<Vec<PathPattern>, String> {
    let (flags, paths): (Vec<&str>, Vec<&str>) =
        text.split_whitespace().partition(|word| word.starts_with('-'));
    if let Some(flag) = flags.iter().find(|flag| **flag != "-i") {
        return Err(format!("the option {} is not supported, only -i", flag.escape_default()));
    }
    let path = |path: &str| {
        let path = PathPattern::beginning(path)?;
        Ok(if flags.is_empty() { path } else { path.in_any_case() })
    };
    if paths.is_empty() { Ok(vec![PathPattern::any()]) } else { paths.into_iter().map(path).collect() }
}

fn redirect_target(text: &str) -> Result<String, String> {
    if !text.bytes().all(|byte| byte.is_ascii_graphic()) {
        return Err(format!("'{}' is no path such as /content", text.escape_default()));
    }
    Ok(text.to_owned())
}

/// Reads `realm:user:hash`. The hash is a secret, and not in the error.
fn login(text: &str) -> Result<Login, String> {
    let mut fields = text.split(':');
    let (Some(realm), Some(user), Some(hash), None) =
        (fields.next(), fields.next(), fields.next(), fields.next())
    else {
        return Err("expected realm:user:hash".to_owned());
    };
    if !["$5$", "$6$"].iter().any(|prefix| hash.starts_with(prefix)) {
        return Err("this hash can't be checked; make one with `mkpasswd --method=sha-512`".to_owned());
    }
    let rounds = hash.split('$').find_map(|field| field.strip_prefix("rounds="));
    if rounds.is_some_and(|rounds| rounds.parse::<u32>().is_ok_and(|rounds| rounds > MAX_ROUNDS)) {
        return Err(format!("the hash has more than {MAX_ROUNDS} rounds"));
    }
    if !realm.chars().all(|c| c.is_ascii_graphic() || c == ' ') || realm.contains(['"', '\\']) {
        return Err("the realm may have letters, digits, spaces and most signs of ASCII".to_owned());
    }
    let password_hash = hash.to_owned();
    Ok(Login { realm: realm.to_owned(), user: user.to_owned(), password_hash })
}
