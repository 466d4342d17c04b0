//! Labels of marathon-lb: `HAPROXY_0_VHOST` and others with the index of a port.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::haproxy_template::{self, asks_for_certificate, is_any_address};
use super::{
    AllowedNetwork, BasicAuth, EntryPoints, Exposure, HostPattern, MAX_ROUTES, Middleware, PathPattern,
    PortChoice, Problem, Reader, RouteOptions, TcpExposure, UpstreamOptions, basic_auth, is_true, parts,
    with_prefix,
};

pub(super) const PREFIX: &str = "HAPROXY_";

/// Label in which Marathon lists the service ports of a task's app; 0 for a port without TCP.
pub const SERVICE_PORTS: &str = "TEPUI_SERVICE_PORTS";

/// The labels of one port.
struct PortLabels<'a> {
    labels: &'a BTreeMap<String, String>,
    index: usize,
    service_port: Option<u16>,
}

impl<'a> PortLabels<'a> {
    fn get(&self, name: &str) -> Option<&'a str> {
        non_empty(self.labels, &self.key(name))
    }

    fn is_on(&self, name: &str) -> bool {
        self.get(name).is_some_and(is_true)
    }

    /// marathon-lb: an empty template removes its part of the configuration.
    fn is_emptied(&self, name: &str) -> bool {
        self.labels.get(&self.key(name)).is_some_and(|template| template.trim().is_empty())
    }

    fn key(&self, name: &str) -> String {
        format!("{PREFIX}{}_{name}", self.index)
    }

    fn problem(&self, name: &str, why: impl Into<String>) -> Problem {
        Problem { label: self.key(name), why: why.into() }
    }
}

fn non_empty<'a>(labels: &'a BTreeMap<String, String>, key: &str) -> Option<&'a str> {
    labels.get(key).map(|value| value.trim()).filter(|value| !value.is_empty())
}

/// Adds the routes of each enabled port that belongs to the gateway's `group`.
pub(super) fn read(labels: &BTreeMap<String, String>, group: &str, reader: &mut Reader) {
    let index = |(key, _): (&str, &str)| key.strip_prefix(PREFIX)?.split('_').next()?.parse::<usize>().ok();
    let service_ports = parts(non_empty(labels, SERVICE_PORTS).unwrap_or_default());
    let service_ports: Vec<u16> = service_ports.map(|port| port.parse().unwrap_or(0)).collect();
    // A port counts if a label `HAPROXY_{index}_…` names it, or if it is in the list of service ports.
    let indexes: BTreeSet<usize> =
        with_prefix(labels, PREFIX).filter_map(index).chain(0..service_ports.len()).collect();
    if indexes.len() > MAX_ROUTES {
        return reader.found.exceed(MAX_ROUTES, "ports");
    }
    for index in indexes {
        let service_port = service_ports.get(index).copied().filter(|port| *port > 0);
        let port = PortLabels { labels, index, service_port };
        let groups = port.get("GROUP").or_else(|| non_empty(labels, "HAPROXY_GROUP"));
        let is_off = port.get("ENABLED").is_some_and(|value| !is_true(value));
        if is_off || !is_in_group(groups, group) {
            continue;
        }
        read_port(&port, reader);
    }
}

/// marathon-lb: a load balancer of the group `*` has all apps, also those without a group.
fn is_in_group(groups: Option<&str>, balancer_group: &str) -> bool {
    balancer_group == "*" || groups.is_some_and(|groups| parts(groups).any(|group| group == balancer_group))
}

/// Adds the routes of one app port: by host name if it has `VHOST`, and on a gateway port of its own if it has one.
fn read_port(port: &PortLabels<'_>, reader: &mut Reader) {
    let mode = port.get("MODE").unwrap_or_default();
    let hosts = if mode.eq_ignore_ascii_case("tcp") { None } else { port.get("VHOST") };
    if hosts.is_none() && port.service_port.is_none() && port.get("PORT").is_none() {
        return;
    }
    let options = options(port).unwrap_or_else(|problem| reader.found.close(problem));
    match hosts.map(|hosts| exposure(port, hosts, &options)) {
        Some(Ok(exposure)) => reader.found.add(exposure),
        Some(Err(problem)) => reader.skip_route(problem, &options),
        None => {}
    }
    // marathon-lb: the default mode is http with a host name, and tcp without.
    let is_tcp = hosts.is_none() && !mode.eq_ignore_ascii_case("http");
    match own_port(port, is_tcp, options) {
        Ok(exposure) => reader.found.tcp.extend(exposure),
        // The port is not opened, so only the problem is recorded.
        Err(problem) => _ = reader.found.close(problem),
    }
}

/// The dedicated gateway port for this app port, from the `PORT` label or the service port. `None` if it is disabled.
fn own_port(
    port: &PortLabels<'_>,
    is_tcp: bool,
    options: RouteOptions,
) -> Result<Option<TcpExposure>, Problem> {
    let labeled_port = port_in_label(port)?;
    let is_off = options.closed_by.is_some()
        || port.is_emptied("FRONTEND_HEAD")
        || port.is_emptied("FRONTEND_BACKEND_GLUE");
    if is_off {
        return Ok(None);
    }
    let Some(listen) = labeled_port.or(port.service_port) else { return Ok(None) };
    check_restrictions(port, is_tcp)?;
    let options = if is_tcp { RouteOptions { is_tcp, ..RouteOptions::default() } } else { options };
    Ok(Some(TcpExposure {
        listen,
        port: PortChoice::Index(port.index),
        is_named: labeled_port.is_some(),
        options,
    }))
}

fn port_in_label(port: &PortLabels<'_>) -> Result<Option<u16>, Problem> {
    let Some(text) = port.get("PORT") else { return Ok(None) };
    match text.parse::<u16>() {
        Ok(listen) if listen > 0 => Ok(Some(listen)),
        _ => Err(port.problem("PORT", format!("'{}' is not a valid port", text.escape_default()))),
    }
}

/// Refuses the restrictions that the gateway can't enforce on a dedicated port.
fn check_restrictions(port: &PortLabels<'_>, is_tcp: bool) -> Result<(), Problem> {
    if port.get("BIND_ADDR").is_some_and(|address| !is_any_address(address)) {
        return Err(
            port.problem("BIND_ADDR", "a service port can't be limited to one address; remove this label")
        );
    }
    if port.get("BIND_OPTIONS").unwrap_or_default().split_whitespace().any(asks_for_certificate) {
        return Err(
            port.problem("BIND_OPTIONS", "client certificates can't be verified; let the app do that")
        );
    }
    let restriction = ["AUTH", "BACKEND_NETWORK_ALLOWED_ACL"].iter().find(|name| port.get(name).is_some());
    if is_tcp && let Some(name) = restriction {
        return Err(port.problem(name, "connections in TCP mode can't be restricted"));
    }
    Ok(())
}

/// Builds the HTTP route of a port. `hosts` is the value of its label `VHOST`.
fn exposure(port: &PortLabels<'_>, hosts: &str, options: &RouteOptions) -> Result<Exposure, Problem> {
    let hosts: Result<Vec<HostPattern>, _> = parts(hosts).map(HostPattern::parse).collect();
    let paths = port.get("PATH").map_or_else(|| Ok(vec![PathPattern::any()]), paths);
    let weight = port.get("BACKEND_WEIGHT").or_else(|| port.get("WEIGHT")).map_or(Ok(0), str::parse::<i64>);
    let entry_points = match (port.is_emptied("HTTP_FRONTEND_ACL"), port.is_emptied("HTTPS_FRONTEND_ACL")) {
        (false, false) => EntryPoints::All,
        (true, false) => EntryPoints::Https,
        (false, true) => EntryPoints::Http,
        (true, true) => {
            return Err(port.problem("HTTP_FRONTEND_ACL", "both frontends are empty, so there is no route"));
        }
    };
    Ok(Exposure {
        hosts: hosts.map_err(|why| port.problem("VHOST", why))?,
        paths: paths.map_err(|why| port.problem("PATH", why))?,
        port: PortChoice::Index(port.index),
        entry_points,
        weight: weight.map_err(|_| port.problem("BACKEND_WEIGHT", "this is not a number"))?,
        options: options.clone(),
    })
}

/// Reads the options of a port's routes from its plain labels, and then from the HAProxy lines in its templates.
fn options(port: &PortLabels<'_>) -> Result<RouteOptions, Problem> {
    let mode = port.get("MODE").unwrap_or("http");
    if !mode.eq_ignore_ascii_case("tcp") && !mode.eq_ignore_ascii_case("http") {
        return Err(port.problem("MODE", format!("'{}' is neither http nor tcp", mode.escape_default())));
    }

    let networks = port.get("BACKEND_NETWORK_ALLOWED_ACL").unwrap_or_default();
    let allowed: Result<Vec<AllowedNetwork>, _> = networks.split_whitespace().map(str::parse).collect();
    let redirect = port.get("HTTP_BACKEND_REDIR").map(redirect_target).transpose();
    let login = port.get("AUTH").map(login).transpose();
    // HAProxy: `server … ssl verify none alpn h2`, or `server … proto h2`.
    let server_options: Vec<&str> =
        port.get("BACKEND_SERVER_OPTIONS").unwrap_or_default().split_whitespace().collect();
    let is_http2 = server_options.windows(2).any(|words| matches!(words, ["proto" | "alpn", "h2"]));

    let mut options = RouteOptions {
        redirects_to_https: port.is_on("REDIRECT_TO_HTTPS"),
        is_sticky: port.is_on("STICKY"),
        middlewares: Vec::from_iter(login.map_err(|why| port.problem("AUTH", why))?),
        allowed: allowed.map_err(|why| port.problem("BACKEND_NETWORK_ALLOWED_ACL", why))?,
        stripped: port.get("HTTP_BACKEND_PROXYPASS_PATH").map(str::to_owned).into_iter().collect(),
        root_redirect: redirect.map_err(|why| port.problem("HTTP_BACKEND_REDIR", why))?,
        is_app_encrypted: server_options.contains(&"ssl"),
        upstream: UpstreamOptions { response_timeout: None, is_http2 },
        ..RouteOptions::default()
    };

    let prefix = port.key("");
    for (key, text) in with_prefix(port.labels, &prefix) {
        let name = &key[prefix.len()..];
        haproxy_template::read(name, text, &mut options).map_err(|why| port.problem(name, why))?;
    }
    Ok(options)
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
        return Err(format!("'{}' is not a valid path such as /content", text.escape_default()));
    }
    Ok(text.to_owned())
}

/// Reads `realm:user:hash`. The hash is a secret, and not in the error.
fn login(text: &str) -> Result<Middleware, String> {
    let mut fields = text.split(':');
    let (Some(realm), Some(user), Some(hash), None) =
        (fields.next(), fields.next(), fields.next(), fields.next())
    else {
        return Err("expected realm:user:hash".to_owned());
    };
    // These are the prefixes of SHA-256 and SHA-512 in crypt(3).
    if !["$5$", "$6$"].iter().any(|prefix| hash.starts_with(prefix)) {
        return Err("this hash can't be checked; make one with `mkpasswd --method=sha-512`".to_owned());
    }
    basic_auth::check_rounds(hash)?;
    if !realm.chars().all(|c| c.is_ascii_graphic() || c == ' ') || realm.contains(['"', '\\']) {
        return Err(
            "the realm may contain only printable ASCII characters, except quotes and backslashes".to_owned()
        );
    }
    let users = BTreeMap::from([(user.to_owned(), hash.to_owned())]);
    let login = BasicAuth { realm: realm.to_owned(), users, asks_for_utf8: true, ..BasicAuth::default() };
    Ok(Middleware::Login(Arc::new(login)))
}
