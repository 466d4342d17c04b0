//! Labels of Traefik: frontends of its first version, and routers, services and middlewares of the later ones.

use std::collections::{BTreeMap, BTreeSet};

use super::traefik_rule::{self, Alternative};
use super::{
    EntryPoints, Exposure, Exposures, HostPattern, PathPattern, PortChoice, RouteOptions, is_true, parts,
    with_prefix,
};

pub(super) const PREFIX: &str = "traefik.";

/// Middlewares that restrict no requests and don't redirect them. They have no effect here.
const HARMLESS: &[&str] = &[
    "headers",
    "compress",
    "retry",
    "buffering",
    "ratelimit",
    "inflightreq",
    "errors",
    "circuitbreaker",
    "contenttype",
];

/// Labels by their keys in lower case, since Traefik ignores the letter case, without `traefik.`.
struct Labels<'a>(BTreeMap<String, &'a str>);

impl<'a> Labels<'a> {
    fn get(&self, key: &str) -> Option<&'a str> {
        self.0.get(key).copied().filter(|value| !value.is_empty())
    }

    /// The rest of all keys that begin like this, with their values.
    fn below(&self, prefix: &str) -> impl Iterator<Item = (&str, &'a str)> {
        self.0.iter().filter_map(move |(key, value)| Some((key.strip_prefix(prefix)?, *value)))
    }

    /// The next parts of all keys that begin like this: `web` in `http.routers.web.rule`.
    fn names(&self, prefix: &str) -> BTreeSet<&str> {
        self.below(prefix).filter_map(|(rest, _)| rest.split_once('.')).map(|(name, _)| name).collect()
    }
}

/// Traefik: apps are enabled if no label says otherwise.
pub(super) fn read(labels: &BTreeMap<String, String>, found: &mut Exposures) {
    let own = with_prefix(labels, PREFIX);
    let own = own.filter_map(|(key, value)| Some((key.strip_prefix(PREFIX)?.to_ascii_lowercase(), value)));
    let labels = Labels(own.collect());
    if labels.get("enable").is_some_and(|value| !is_true(value)) {
        return;
    }
    let frontends = labels.0.keys().filter_map(|key| key.strip_suffix("frontend.rule"));
    for prefix in frontends.filter(|prefix| prefix.is_empty() || prefix.matches('.').count() == 1) {
        let read = frontend(&labels, prefix);
        put(found, &format!("{PREFIX}{prefix}frontend"), read.map(|exposure| vec![exposure]));
    }
    for name in labels.names("http.routers.") {
        put(found, &format!("{PREFIX}http.routers.{name}"), router(&labels, name));
    }
}

fn put(found: &mut Exposures, what: &str, read: Result<Vec<Exposure>, String>) {
    match read {
        Ok(exposures) => found.http.extend(exposures),
        Err(why) => found.problems.push(format!("{what}: {why}")),
    }
}

fn exposure(
    rule: Alternative,
    port: PortChoice,
    entry_points: EntryPoints,
    options: &RouteOptions,
) -> Exposure {
    let mut options = options.clone();
    options.stripped.extend(rule.stripped);
    let or_any = |paths: Vec<PathPattern>| if paths.is_empty() { vec![PathPattern::any()] } else { paths };
    let hosts = if rule.hosts.is_empty() { vec![HostPattern::Any] } else { rule.hosts };
    Exposure { hosts, paths: or_any(rule.paths), port, entry_points, weight: 0, options }
}

/// Reads a frontend of Traefik 1. `prefix` is empty, or the name of a segment with a dot.
fn frontend(labels: &Labels<'_>, prefix: &str) -> Result<Exposure, String> {
    // Labels without a segment are the defaults of all segments.
    let get = |name: &str| labels.get(&format!("{prefix}{name}")).or_else(|| labels.get(name));
    let restricts = |prefix: &str| {
        let keys = ["frontend.auth", "frontend.whitelist", "frontend.redirect.regex"];
        keys.iter().any(|key| labels.below(&format!("{prefix}{key}")).next().is_some())
    };
    if restricts(prefix) || restricts("") {
        return Err("logins, allowed networks and regular expressions are not supported".to_owned());
    }
    let rule = traefik_rule::parse_first_version(get("frontend.rule").unwrap_or_default())?;
    let port = match (get("port"), get("portindex")) {
        (Some(port), _) => PortChoice::parse(port)?,
        (None, Some(index)) => PortChoice::parse(&format!("index:{index}"))?,
        (None, None) => PortChoice::Index(0),
    };
    let sticky = ["backend.loadbalancer.sticky", "backend.loadbalancer.stickiness"];
    let options = RouteOptions {
        redirects_to_https: get("frontend.redirect.entrypoint")
            .is_some_and(|name| entry_point(name) == EntryPoints::Https),
        is_sticky: sticky.into_iter().filter_map(get).any(is_true),
        ..protocol_options(get("protocol"))?
    };
    Ok(exposure(rule, port, entry_points(get("frontend.entrypoints")), &options))
}

/// Reads a router of Traefik 2 or 3.
fn router(labels: &Labels<'_>, name: &str) -> Result<Vec<Exposure>, String> {
    let get = |field: &str| labels.get(&format!("http.routers.{name}.{field}"));
    let rule = get("rule").ok_or("a router needs a rule, such as Host(`shop.example`)")?;
    let services = labels.names("http.services.");
    let only = services.first().copied().filter(|_| services.len() == 1);
    let service = get("service").map(own_name).or(only).unwrap_or(name).to_ascii_lowercase();
    let server = format!("http.services.{service}.loadbalancer.");
    let mut options = protocol_options(labels.get(&format!("{server}server.scheme")))?;
    for middleware in parts(get("middlewares").unwrap_or_default()) {
        add_middleware(labels, middleware, &mut options)
            .map_err(|why| format!("middleware {}: {why}", middleware.escape_default()))?;
    }
    let port =
        labels.get(&format!("{server}server.port")).map_or(Ok(PortChoice::Index(0)), PortChoice::parse)?;
    options.is_sticky =
        labels.below(&format!("{server}sticky")).any(|(_, value)| !value.eq_ignore_ascii_case("false"));
    // Traefik: a router with TLS has no unencrypted requests.
    let has_tls = labels
        .below(&format!("http.routers.{name}.tls"))
        .any(|(_, value)| !value.eq_ignore_ascii_case("false"));
    let entry_points = if has_tls { EntryPoints::Https } else { entry_points(get("entrypoints")) };
    let alternatives = traefik_rule::parse(rule)?.into_iter();
    Ok(alternatives.map(|rule| exposure(rule, port.clone(), entry_points, &options)).collect())
}

/// The options for the protocol that an app expects.
fn protocol_options(protocol: Option<&str>) -> Result<RouteOptions, String> {
    let mut options = RouteOptions::default();
    match protocol.map(str::to_ascii_lowercase).as_deref() {
        None | Some("http") => {}
        Some("https") => options.is_app_encrypted = true,
        Some("h2c") => options.upstream.is_http2 = true,
        Some(other) => {
            return Err(format!("the protocol '{}' is not http, https or h2c", other.escape_default()));
        }
    }
    Ok(options)
}

/// The name without `@marathon` or another provider.
fn own_name(name: &str) -> &str {
    name.split('@').next().unwrap_or(name)
}

fn add_middleware(labels: &Labels<'_>, name: &str, options: &mut RouteOptions) -> Result<(), String> {
    let prefix = format!("http.middlewares.{}.", own_name(name).to_ascii_lowercase());
    let get = |field: &str| labels.get(&format!("{prefix}{field}"));
    let kinds: BTreeSet<&str> =
        labels.below(&prefix).filter_map(|(rest, _)| rest.split('.').next()).collect();
    if kinds.is_empty() {
        return Err("the labels don't define it".to_owned());
    }
    for kind in kinds {
        match kind {
            "redirectscheme" if get("redirectscheme.scheme").is_some_and(|scheme| scheme == "https") => {
                options.redirects_to_https = true;
            }
            "stripprefix" => {
                options
                    .stripped
                    .extend(parts(get("stripprefix.prefixes").unwrap_or_default()).map(str::to_owned));
            }
            "ipwhitelist" | "ipallowlist" => {
                let networks = get(&format!("{kind}.sourcerange")).unwrap_or_default();
                let before = options.allowed.len();
                for network in parts(networks) {
                    options.allowed.push(network.parse()?);
                }
                if options.allowed.len() == before {
                    return Err(format!("{kind} needs a sourcerange"));
                }
            }
            kind if HARMLESS.contains(&kind) => {}
            kind => return Err(format!("{} is not supported", kind.escape_default())),
        }
    }
    Ok(())
}

fn entry_points(names: Option<&str>) -> EntryPoints {
    let mut kinds = parts(names.unwrap_or_default()).map(entry_point);
    match kinds.next() {
        Some(first) if kinds.all(|kind| kind == first) => first,
        _ => EntryPoints::All,
    }
}

/// Guesses the port from the usual names of entry points.
fn entry_point(name: &str) -> EntryPoints {
    match name.to_ascii_lowercase().as_str() {
        "http" | "web" => EntryPoints::Http,
        "https" | "websecure" | "web-secure" => EntryPoints::Https,
        _ => EntryPoints::All,
    }
}
