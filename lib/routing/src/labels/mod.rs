//! Parses a task's ingress labels, in the formats of marathon-lb (`HAPROXY_0_VHOST`) and Traefik
//! (`traefik.http.routers.web.rule`).
//!
//! A label that can't be applied closes its route: it may have asked for a restriction, so ignoring it could
//! expose the app to everyone. The closed route stays in the table, or its requests would fall through to a
//! route with a shorter path.

mod allowed_network;
mod basic_auth;
mod compression;
mod cors;
mod go_pattern;
mod haproxy_template;
mod haproxy_typos;
mod header_edit;
mod limits;
mod marathon_lb;
mod patterns;
mod redirect;
mod routes;
mod traefik;
mod traefik_labels;
mod traefik_middlewares;
mod traefik_rule;
mod traefik_typos;

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::Arc;
use std::time::Duration;

pub use allowed_network::AllowedNetwork;
pub use basic_auth::{BasicAuth, HashKind};
pub use compression::{Compression, Encoding};
pub use cors::Cors;
pub use haproxy_typos::find_idle_restrictions;
pub use header_edit::HeaderEdit;
pub use limits::MAX_ROUTES;
pub use marathon_lb::SERVICE_PORTS;
pub use patterns::{HostPattern, PathPattern, PortChoice};
pub use redirect::{Redirect, TooExpensive};
pub use routes::{RouteAddress, TaskPort, TaskPorts};
pub use traefik::find_outranked;

/// Longest timeout for a response, as in HAProxy.
pub const MAX_RESPONSE_TIMEOUT: Duration = Duration::from_secs(24 * 86_400);
/// Label with the response timeout of all routes of an app.
pub const RESPONSE_TIMEOUT: &str = "TEPUI_RESPONSE_TIMEOUT";
/// Maximum length of a problem's reason, which may quote a label.
const MAX_REASON: usize = 400;

/// Everything that the labels of a task ask for.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Exposures {
    pub http: Vec<Exposure>,
    pub tcp: Vec<TcpExposure>,
    /// Why routes are closed.
    pub problems: Vec<String>,
    /// Messages about labels that are ignored or probably wrong, but close no route.
    pub remarks: BTreeSet<String>,
    /// Whether a router lists it, for each of Traefik's logins and allowlists by its name in lower case.
    pub restrictions: BTreeMap<String, bool>,
    /// The limit that the labels exceed. Then the app has no routes.
    pub excess: Option<String>,
}

/// A port of an app that clients reach by host names and paths.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Exposure {
    pub hosts: Vec<HostPattern>,
    pub paths: Vec<PathPattern>,
    pub port: PortChoice,
    pub entry_points: EntryPoints,
    /// Of several apps with the same host and path, the one with the largest weight gets the requests.
    pub weight: i64,
    pub options: RouteOptions,
}

/// The ports of the gateway on which a route exists.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum EntryPoints {
    #[default]
    All,
    Http,
    /// Requests on the HTTP port are redirected, unless another route has them.
    Https,
}

/// How a route treats its requests.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteOptions {
    pub redirects_to_https: bool,
    /// Whether sessions are sticky: a client stays with one instance while that is healthy.
    pub is_sticky: bool,
    /// Logins, redirects and CORS, in the order in which they apply.
    pub middlewares: Vec<Middleware>,
    /// How many of `middlewares` apply before `allowed` is checked.
    pub allowed_position: usize,
    /// How many of `middlewares` apply before the redirect to HTTPS. None of those is a login.
    pub https_position: usize,
    pub compression: Option<Arc<Compression>>,
    /// Whether requests never reach the app, as with Traefik's service `noop@internal`.
    pub is_noop: bool,
    /// Clients that may send requests; empty for all.
    pub allowed: Vec<AllowedNetwork>,
    /// Path prefixes that are stripped before the request is forwarded.
    pub stripped: Vec<String>,
    /// Whether the app gets that prefix in `X-Forwarded-Prefix`, as from Traefik.
    pub forwards_prefix: bool,
    /// Where the path `/` is redirected.
    pub root_redirect: Option<String>,
    /// Whether the app itself expects HTTPS. Its certificate isn't verified.
    pub is_app_encrypted: bool,
    pub upstream: UpstreamOptions,
    /// Whether connections to the route's own port are proxied at layer 4.
    pub is_tcp: bool,
    pub request_headers: Vec<HeaderEdit>,
    pub response_headers: Vec<HeaderEdit>,
    /// The label that can't be applied, so that all requests are refused.
    pub closed_by: Option<String>,
}

/// A step that may answer a request in place of the app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Middleware {
    Login(Arc<BasicAuth>),
    Cors(Arc<Cors>),
    Redirect {
        redirect: Arc<Redirect>,
        /// How many of the route's prefixes are stripped before the URL is matched.
        stripped: usize,
    },
}

impl RouteOptions {
    /// Whether bypassing this route would evade a restriction.
    pub fn is_restricted(&self, is_encrypted: bool) -> bool {
        self.controls_access()
            || (self.redirects_to_https && !is_encrypted)
            || !self.request_headers.is_empty()
            || self.middlewares.iter().any(|middleware| !matches!(middleware, Middleware::Cors(_)))
            || self.is_noop
    }

    fn controls_access(&self) -> bool {
        let has_login = self.middlewares.iter().any(|middleware| matches!(middleware, Middleware::Login(_)));
        has_login || !self.allowed.is_empty() || self.closed_by.is_some()
    }
}

/// A label, or group of labels, that can't be applied.
#[derive(Debug)]
struct Problem {
    label: String,
    why: String,
}

impl Exposures {
    /// Records a problem, and returns the options of the route that it closes.
    fn close(&mut self, problem: Problem) -> RouteOptions {
        let why = shortened(&problem.why);
        let label: String = problem.label.escape_default().take(MAX_REASON).collect();
        self.problems.push(format!("{label}: {why}"));
        RouteOptions { closed_by: Some(label), ..RouteOptions::default() }
    }
}

/// The parser's intermediate result.
#[derive(Debug, Default)]
struct Reader {
    found: Exposures,
    /// Options that replace those of all HTTP routes.
    all_closed: Option<RouteOptions>,
}

impl Reader {
    /// Records a route whose hosts or paths can't be read. If it controls access, any other route may get its requests.
    fn skip_route(&mut self, problem: Problem, options: &RouteOptions) {
        if options.controls_access() {
            self.close_all(problem);
        } else {
            self.found.close(problem);
        }
    }

    /// Records an access restriction whose route can't be told.
    fn close_all(&mut self, mut problem: Problem) {
        problem.why = format!(
            "all routes of the app are closed, because an access restriction can't be enforced: {}",
            problem.why
        );
        self.all_closed = Some(self.found.close(problem));
    }
}

/// An app's settings for upstream connections.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct UpstreamOptions {
    /// Replaces the gateway's own response timeout.
    pub response_timeout: Option<Duration>,
    /// Whether requests are sent over HTTP/2, except those for WebSockets.
    pub is_http2: bool,
}

/// A port of the gateway whose connections are passed on to a port of an app.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct TcpExposure {
    pub listen: u16,
    pub port: PortChoice,
    /// Whether a label names the port. Such an app wins over one that has it as its service port.
    pub is_named: bool,
    pub options: RouteOptions,
}

/// Whether there are any ingress labels. A fast check, since most tasks have none.
pub fn has_any(labels: &BTreeMap<String, String>) -> bool {
    [marathon_lb::PREFIX, traefik::PREFIX]
        .into_iter()
        .any(|prefix| with_prefix(labels, prefix).next().is_some())
}

/// marathon-lb: the apps of a blue-green deployment have the name of their group, and share their routes.
pub fn deployment_group(labels: &BTreeMap<String, String>) -> Option<&str> {
    let group = labels.get("HAPROXY_DEPLOYMENT_GROUP").map(|group| group.trim_matches('/'));
    group.filter(|group| !group.is_empty())
}

/// Reads all labels of a task. `group` is the gateway's own, as in `HAPROXY_GROUP`.
pub fn read(labels: &BTreeMap<String, String>, group: &str) -> Exposures {
    let refused = |excess: String| Exposures {
        problems: vec![excess.clone()],
        excess: Some(excess),
        ..Exposures::default()
    };
    if let Some(excess) = limits::check_length(labels) {
        return refused(excess);
    }

    let mut reader = Reader::default();
    marathon_lb::read(labels, group, &mut reader);
    traefik::read(labels, &mut reader);
    let Reader { mut found, mut all_closed } = reader;
    if let Some(excess) = found.excess {
        return refused(excess);
    }

    match labels.get(RESPONSE_TIMEOUT).map(|text| parse_timeout(text, "secs")) {
        Some(Ok(timeout)) => {
            let http = found.http.iter_mut().map(|exposure| &mut exposure.options);
            for options in http.chain(found.tcp.iter_mut().map(|exposure| &mut exposure.options)) {
                options.upstream.response_timeout.get_or_insert(timeout);
            }
        }
        // An invalid timeout closes all routes. It is ignored if the other labels have produced nothing.
        Some(Err(why)) if found.routes() > 0 || !found.problems.is_empty() => {
            found.tcp.clear();
            all_closed = Some(found.close(Problem { label: RESPONSE_TIMEOUT.to_owned(), why }));
        }
        _ => {}
    }

    if let Some(closed) = all_closed {
        found.http.iter_mut().for_each(|exposure| exposure.options = closed.clone());
    }
    // Routes with access control go first, since the first route wins among those with the same host and path.
    found.http.sort_by_key(|exposure| !exposure.options.controls_access());
    found
}

/// Reads a duration; a plain number has the given unit. HAProxy: 0 means no limit.
fn parse_timeout(text: &str, unit: &str) -> Result<Duration, String> {
    let timeout = model::time::parse_duration_or_number(text, unit)?;
    Ok(if timeout.is_zero() { MAX_RESPONSE_TIMEOUT } else { timeout.min(MAX_RESPONSE_TIMEOUT) })
}

/// Cuts a message that quotes labels.
fn shortened(message: &str) -> String {
    message.chars().take(MAX_REASON).collect()
}

/// The labels whose keys start with `prefix`, with trimmed values.
fn with_prefix<'a>(
    labels: &'a BTreeMap<String, String>,
    prefix: &'a str,
) -> impl Iterator<Item = (&'a str, &'a str)> {
    let labels = labels.range::<str, _>((Bound::Included(prefix), Bound::Unbounded));
    labels
        .map(|(key, value)| (key.as_str(), value.trim()))
        .take_while(move |(key, _)| key.starts_with(prefix))
}

/// marathon-lb: `true`, `t`, `yes` and `y`, case-insensitive. `1` and `on` are also common.
fn is_true(value: &str) -> bool {
    ["true", "t", "yes", "y", "1", "on"].iter().any(|word| value.eq_ignore_ascii_case(word))
}

/// Splits a list into trimmed, non-empty parts.
fn parts(text: &str) -> impl Iterator<Item = &str> + Clone {
    text.split(',').map(str::trim).filter(|part| !part.is_empty())
}

#[cfg(test)]
mod middleware_tests;
#[cfg(test)]
mod tests;
