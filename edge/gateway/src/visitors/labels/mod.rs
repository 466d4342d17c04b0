//! Reads from the labels of a task how visitors reach its app. Load balancers of other projects have defined them:
//! marathon-lb (`HAPROXY_0_VHOST`) and Traefik (`traefik.http.routers.web.rule`).
//!
//! A label that can't be used refuses its route, and no other. Ignoring it could open an app to everyone, since it may
//! have asked for a login.

mod allowed_network;
mod marathon_lb;
mod patterns;
mod traefik;
mod traefik_rule;

use std::collections::BTreeMap;
use std::ops::Bound;
use std::time::Duration;

use crate::proxy::{MAX_RESPONSE_TIMEOUT, UpstreamOptions};

pub(crate) use allowed_network::AllowedNetwork;
pub(super) use patterns::{HostPattern, PathPattern, PortChoice};

/// Label with the response timeout of all routes of an app.
const RESPONSE_TIMEOUT: &str = "TEPUI_RESPONSE_TIMEOUT";

/// Everything that the labels of a task ask for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Exposures {
    pub(super) http: Vec<Exposure>,
    pub(super) tcp: Vec<TcpExposure>,
    /// Why some labels have no effect, for the log.
    pub(super) problems: Vec<String>,
}

/// A port of an app that visitors reach by host names and paths.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Exposure {
    pub(super) hosts: Vec<HostPattern>,
    pub(super) paths: Vec<PathPattern>,
    pub(super) port: PortChoice,
    pub(super) entry_points: EntryPoints,
    /// Of several apps with the same host and path, the one with the largest weight gets the requests.
    pub(super) weight: i64,
    pub(super) options: RouteOptions,
}

/// The ports of the gateway on which a route exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum EntryPoints {
    #[default]
    All,
    Http,
    /// Requests on the HTTP port are redirected, unless another route has them.
    Https,
}

/// What happens to a request besides passing it on.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct RouteOptions {
    pub(super) redirects_to_https: bool,
    /// Whether all requests of a visitor go to the same instance, as long as it is healthy.
    pub(super) is_sticky: bool,
    pub(super) login: Option<Login>,
    /// Clients that may send requests; empty for all.
    pub(super) allowed: Vec<AllowedNetwork>,
    /// Beginnings of paths that are removed before the request is passed on.
    pub(super) stripped: Vec<String>,
    /// Where the path `/` is redirected.
    pub(super) root_redirect: Option<String>,
    /// Whether the app itself expects HTTPS. Its certificate isn't verified.
    pub(super) is_app_encrypted: bool,
    pub(super) upstream: UpstreamOptions,
    /// Whether connections to the route's own port are passed on without reading them as HTTP.
    pub(super) is_tcp: bool,
}

/// The only login of a route.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Login {
    pub(super) realm: String,
    pub(super) user: String,
    /// In the format of crypt(3).
    pub(super) password_hash: String,
}

impl std::fmt::Debug for Login {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Login({} in {})", self.user, self.realm)
    }
}

/// A port of the gateway whose connections are passed on to a port of an app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct TcpExposure {
    pub(super) listen: u16,
    pub(super) port: PortChoice,
    /// Whether a label names the port. Such an app wins over one that has it as its service port.
    pub(super) is_named: bool,
    pub(super) options: RouteOptions,
}

/// Whether any label may be about load balancing. It is fast, since most tasks have none.
pub(super) fn has_any(labels: &BTreeMap<String, String>) -> bool {
    [marathon_lb::PREFIX, traefik::PREFIX]
        .into_iter()
        .any(|prefix| with_prefix(labels, prefix).next().is_some())
}

/// Reads all labels of a task. `group` is the gateway's own, as in `HAPROXY_GROUP`.
pub(super) fn read(labels: &BTreeMap<String, String>, group: &str) -> Exposures {
    let mut found = Exposures::default();
    marathon_lb::read(labels, group, &mut found);
    traefik::read(labels, &mut found);
    match labels.get(RESPONSE_TIMEOUT).map(|text| parse_timeout(text, "secs")) {
        Some(Ok(timeout)) => {
            let http = found.http.iter_mut().map(|exposure| &mut exposure.options);
            for options in http.chain(found.tcp.iter_mut().map(|exposure| &mut exposure.options)) {
                options.upstream.response_timeout.get_or_insert(timeout);
            }
        }
        Some(Err(why)) if found != Exposures::default() => {
            found.http.clear();
            found.tcp.clear();
            found.problems.push(format!("{RESPONSE_TIMEOUT}: {why}"));
        }
        _ => {}
    }
    found
}

/// Reads a duration; a plain number has the given unit. HAProxy: 0 means no limit.
fn parse_timeout(text: &str, unit: &str) -> Result<Duration, String> {
    let unit = if text.trim().parse::<f64>().is_ok() { unit } else { "" };
    let timeout = model::time::parse_duration(&format!("{}{unit}", text.trim().escape_default()))?;
    Ok(if timeout.is_zero() { MAX_RESPONSE_TIMEOUT } else { timeout.min(MAX_RESPONSE_TIMEOUT) })
}

fn with_prefix<'a>(
    labels: &'a BTreeMap<String, String>,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let labels = labels.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    labels
        .map(|(key, value)| (key.as_str(), value.trim()))
        .take_while(move |(key, _)| key.starts_with(prefix))
}

/// marathon-lb: `true`, `t`, `yes` and `y` in any letter case. `1` and `on` are what other people write.
fn is_true(value: &str) -> bool {
    ["true", "t", "yes", "y", "1", "on"].iter().any(|word| value.eq_ignore_ascii_case(word))
}

/// Splits a list into trimmed, non-empty parts.
fn parts(text: &str) -> impl Iterator<Item = &str> + Clone {
    text.split(',').map(str::trim).filter(|part| !part.is_empty())
}

#[cfg(test)]
mod tests;
