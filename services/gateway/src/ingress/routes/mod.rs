//! The routing table, which maps host name and path to an app. `builder` makes a new table when tasks or
//! their labels change, and it is swapped in atomically.

mod builder;
mod claims;
mod holds;
mod ports;
mod seniority;

use std::borrow::Cow;
use std::collections::{BTreeMap, BTreeSet, HashMap};
use std::fmt::Display;
use std::sync::Arc;
use std::time::Instant;

use discovery::TaskKey;
use plain_text::without_port;
use serving::problems::{Problem, ProblemKind, Subject};

use super::instances::{Instance, Instances};
use super::labels::{HostPattern, PathPattern, RouteAddress, RouteOptions};
use super::outcomes::{AppCounters, Cause};
use super::waiting::{AppOutages, Outage};

pub(super) use builder::TableBuilder;
pub(super) use holds::{RouteHold, Wanted};

#[derive(Debug, Default)]
pub(super) struct RoutingTable {
    /// Whether the state of the cluster is known. Before that, a missing route doesn't mean that there is no such app.
    pub(super) is_known: bool,
    http: HostTable,
    https: HostTable,
    /// Apps by the ports that they have for themselves.
    pub(super) tcp: BTreeMap<u16, Arc<Route>>,
    /// The default routes, by the port of the ingress.
    pub(super) defaults: BTreeMap<u16, Arc<Route>>,
    /// The instances of each app that are in rotation.
    pub(super) upstreams: Vec<(Workload, Vec<Arc<Instance>>)>,
    /// The tasks with routes whose agents the master hasn't declared lost.
    pub(super) present_tasks: BTreeSet<TaskKey>,
}

/// An app as the subject of problems.
#[derive(Clone, Debug)]
pub(super) struct Workload {
    pub(super) name: String,
    /// None for tasks of other schedulers than Marathon and Chronos.
    pub(super) path: Option<String>,
    /// The path of its stack, if that is directly above it.
    pub(super) stack: Option<String>,
}

impl Workload {
    pub(super) fn problem(&self, kind: ProblemKind, cause: impl Display, remedy: &str) -> Problem {
        match &self.path {
            Some(path) => Problem::warning(kind, Subject::new("app", path), cause, remedy).owned_by(path),
            None => Problem::warning(kind, Subject::new("workload", &self.name), cause, remedy),
        }
    }
}

#[derive(Debug)]
pub(super) struct Route {
    /// Name of the app, for the log.
    pub(super) app: String,
    pub(super) workload: Workload,
    pub(super) has_tasks: bool,
    /// Since when the app has had no task at all.
    pub(super) absent_since: Option<Instant>,
    pub(super) options: Arc<RouteOptions>,
    pub(super) instances: Instances,
    pub(super) counters: Arc<AppCounters>,
    /// Shared by all routes of the app, in all tables.
    pub(super) app_outages: Arc<AppOutages>,
    /// That of its port.
    pub(super) outage: Arc<Outage>,
}

impl Route {
    /// Why it has no instance.
    pub(super) fn absence(&self) -> Cause {
        if self.has_tasks { Cause::NoHealthyInstance } else { Cause::NoRunningInstance }
    }
}

/// The routes of a host, in the order in which they are tried.
type PathTable = Vec<(PathPattern, Arc<Route>)>;

/// The routes of a port.
#[derive(Debug, Default)]
struct HostTable {
    exact: HashMap<String, PathTable>,
    /// Routes for all names below a domain.
    below: HashMap<String, PathTable>,
    any: PathTable,
}

impl RoutingTable {
    /// Finds the route of a request. `host` is that of the request, perhaps with a port; `path` is normalized.
    pub(super) fn find(&self, is_encrypted: bool, host: &str, path: &str) -> Option<&Arc<Route>> {
        let table = if is_encrypted { &self.https } else { &self.http };
        table.find(&host_name(host), path)
    }

    /// The route with exactly these patterns.
    pub(super) fn at(&self, address: &RouteAddress) -> Option<&Arc<Route>> {
        let table = if address.is_encrypted { &self.https } else { &self.http };
        let routes = match &address.host {
            HostPattern::Exact(name) => table.exact.get(name)?,
            HostPattern::Below(domain) => table.below.get(domain)?,
            HostPattern::Any => &table.any,
        };
        routes.iter().find(|(path, _)| *path == address.path).map(|(_, route)| route)
    }

    /// Whether an HTTPS route names this lower-case host, exactly or by a pattern for its domain.
    pub(super) fn has_host(&self, host: &str) -> bool {
        self.https.naming(host).next().is_some()
    }

    /// The routes that name this lower-case host, on either port and with any path, including closed ones.
    pub(super) fn routes_for(&self, host: &str) -> impl Iterator<Item = &Arc<Route>> {
        self.http.naming(host).chain(self.https.naming(host)).flatten().map(|(_, route)| route)
    }

    /// Whether the HTTPS port has a route for all hosts. Those that deleted apps leave behind don't count.
    pub(super) fn has_https_catch_all(&self) -> bool {
        self.https.any.iter().any(|(_, route)| route.has_tasks)
    }

    /// All host names that clients can use with HTTPS, without patterns.
    pub(super) fn host_names(&self) -> impl Iterator<Item = &str> {
        self.https.exact.keys().map(String::as_str)
    }

    /// The patterns for all names below a domain that clients can use with HTTPS, such as `*.shop.example`.
    pub(super) fn wildcard_names(&self) -> impl Iterator<Item = String> {
        self.https.below.keys().map(|domain| format!("*.{domain}"))
    }

    /// The HTTPS routes of a host name or wildcard.
    fn routes_of(&self, name: &str) -> Option<&PathTable> {
        match name.strip_prefix("*.") {
            Some(domain) => self.https.below.get(domain),
            None => self.https.exact.get(name),
        }
    }

    /// A problem with the certificate of a host name, which the owner of its widest route sees too. None if it has only
    /// the routes that deleted apps leave behind for a while.
    pub(super) fn certificate_problem(
        &self,
        kind: ProblemKind,
        host: &str,
        cause: &str,
        remedy: &str,
    ) -> Option<Problem> {
        let problem = Problem::warning(kind, Subject::new("certificate", host), cause, remedy);
        let Some(routes) = self.routes_of(host) else { return Some(problem) };
        let (_, widest) = routes.iter().rfind(|(_, route)| route.has_tasks)?;
        Some(widest.workload.path.iter().fold(problem, Problem::owned_by))
    }

    /// Identifies the instances that serve a host name.
    pub(super) fn instances_of(&self, host: &str) -> BTreeSet<String> {
        let routes = self.routes_of(host).into_iter().flatten();
        routes.flat_map(|(_, route)| route.instances.cookies()).map(str::to_owned).collect()
    }

    /// The number of routes on the HTTPS port.
    pub(super) fn len(&self) -> usize {
        let HostTable { exact, below, any } = &self.https;
        exact.values().chain(below.values()).map(Vec::len).sum::<usize>() + any.len()
    }
}

impl HostTable {
    /// The routes of a host, and those of the patterns for its domains.
    fn naming(&self, host: &str) -> impl Iterator<Item = &PathTable> {
        let domains = std::iter::successors(parent(host), |domain| parent(domain));
        self.exact.get(host).into_iter().chain(domains.filter_map(move |domain| self.below.get(domain)))
    }

    /// The longest path wins, exact hosts come before patterns, and longer patterns before shorter ones.
    fn find(&self, host: &str, path: &str) -> Option<&Arc<Route>> {
        let exact = self.exact.get(host).and_then(|routes| of_path(routes, path));
        let domains = std::iter::successors(parent(host), |domain| parent(domain));
        let mut below = domains.filter_map(|domain| of_path(self.below.get(domain)?, path));
        exact.or_else(|| below.next()).or_else(|| of_path(&self.any, path))
    }

    fn add(&mut self, host: HostPattern, path: PathPattern, route: Arc<Route>) {
        let routes = match host {
            HostPattern::Exact(name) => self.exact.entry(name).or_default(),
            HostPattern::Below(domain) => self.below.entry(domain).or_default(),
            HostPattern::Any => &mut self.any,
        };
        let index = routes.partition_point(|(other, _)| *other <= path);
        routes.insert(index, (path, route));
    }
}

/// The first of a host's routes whose pattern matches `path`.
fn of_path<'a>(routes: &'a PathTable, path: &str) -> Option<&'a Arc<Route>> {
    routes.iter().find(|(pattern, _)| pattern.matches(path)).map(|(_, route)| route)
}

/// The domain of a name: `example.com` of `shop.example.com`.
fn parent(name: &str) -> Option<&str> {
    name.split_once('.').map(|(_, domain)| domain)
}

/// The host name in lower case, without its port and trailing dot.
fn host_name(host: &str) -> Cow<'_, str> {
    let name = without_port(host);
    let name = name.strip_suffix('.').unwrap_or(name);
    if name.bytes().any(|byte| byte.is_ascii_uppercase()) {
        Cow::Owned(name.to_ascii_lowercase())
    } else {
        Cow::Borrowed(name)
    }
}

#[cfg(test)]
mod hold_tests;
#[cfg(test)]
mod tests;
