//! Tells whether the ingress would serve the routes in some labels, and whether they answer now.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::net::{IpAddr, SocketAddr, TcpListener};
use std::sync::Arc;

use background::JoinSet;
use model::resources::Ranges;
use routing::labels::{self, Exposures, RouteAddress, TcpExposure};
use routing::route_check::{CheckedRoute, RouteCheck, RouteState};
use tokio::sync::watch;

use super::certificates::CertificateStore;
use super::problems::{MAX_PROBES, probe};
use super::routes::{Route, RoutingTable};

#[derive(Clone, Debug)]
pub(crate) struct RouteChecker {
    pub(super) routes: watch::Receiver<Arc<RoutingTable>>,
    pub(super) group: String,
    pub(super) ip: IpAddr,
    /// For HTTP and HTTPS.
    pub(super) addresses: [Option<SocketAddr>; 2],
    pub(super) certificates: Option<CertificateStore>,
    pub(super) allowed_ports: Ranges,
    pub(super) open_ports: watch::Receiver<BTreeSet<u16>>,
}

/// An app in the routing table.
struct ProbedApp<'a> {
    path: &'a str,
    table: &'a RoutingTable,
    /// The routes of its labels that are for this ingress.
    exposures: Exposures,
    /// Its instances that accept no connection.
    failures: BTreeMap<SocketAddr, ErrorKind>,
}

impl RouteChecker {
    /// The state of each route that its labels don't close. `None` until the state of the cluster is known.
    pub(crate) async fn check(&self, request: &RouteCheck) -> Option<Vec<CheckedRoute>> {
        let table = self.routes.borrow().clone();
        if !table.is_known {
            return None;
        }

        let upstreams = table.upstreams.iter().filter(|(app, _)| app.path.as_ref() == Some(&request.app));
        let mut probes = JoinSet::new();
        for instance in upstreams.flat_map(|(_, instances)| instances).take(MAX_PROBES) {
            probes.spawn(probe(instance.address));
        }
        let app = ProbedApp {
            path: &request.app,
            table: &table,
            exposures: labels::read(&request.labels, &self.group),
            failures: probes.join_all().await.into_iter().flatten().collect(),
        };

        let requested = labels::read(&request.labels, "*");
        let mut routes = self.check_hosts(&app, &requested);
        for port in &requested.tcp {
            routes.push(CheckedRoute {
                name: format!("port {}", port.listen),
                has_certificate: false,
                state: self.check_port(&app, port),
            });
        }
        Some(routes)
    }

    /// One entry for each host name and path, with the worse state of HTTP and HTTPS.
    fn check_hosts(&self, app: &ProbedApp<'_>, requested: &Exposures) -> Vec<CheckedRoute> {
        let served = app.exposures.by_address();
        let mut states = BTreeMap::new();
        let mut certified = BTreeSet::new();
        for (address, exposure) in requested.by_address() {
            if exposure.options.closed_by.is_some() {
                continue;
            }
            let RouteAddress { host, path, is_encrypted } = &address;
            let name = format!("{host}{}", path.text().trim_end_matches('/'));
            if *is_encrypted
                && self.certificates.as_ref().is_some_and(|store| store.covers(&host.to_string()))
            {
                certified.insert(name.clone());
            }

            let state = states.entry(name).or_insert(RouteState::NoListener);
            let has_listener = self.addresses[usize::from(*is_encrypted)].is_some();
            if !served.contains_key(&address) {
                *state = RouteState::OtherGroup { group: self.group.clone() };
            } else if has_listener && matches!(state, RouteState::NoListener | RouteState::Answering) {
                *state = app.state_of(app.table.at(&address));
            }
        }
        states
            .into_iter()
            .map(|(name, state)| CheckedRoute { has_certificate: certified.contains(&name), name, state })
            .collect()
    }

    fn check_port(&self, app: &ProbedApp<'_>, exposure: &TcpExposure) -> RouteState {
        let port = exposure.listen;
        if !app.exposures.tcp.contains(exposure) {
            return RouteState::OtherGroup { group: self.group.clone() };
        }
        if !self.allowed_ports.contains(&Ranges::one(port.into(), port.into())) {
            let has_host_name = app.exposures.http.iter().any(|http| http.port == exposure.port);
            return RouteState::PortNotAllowed { has_host_name };
        }
        let route = app.table.tcp.get(&port);
        if !self.open_ports.borrow().contains(&port) {
            if route.is_some_and(|route| route.has_tasks) {
                return RouteState::Silent { cause: "the ingress has not opened the port".to_owned() };
            }
            if TcpListener::bind((self.ip, port)).is_err_and(|error| error.kind() == ErrorKind::AddrInUse) {
                return RouteState::PortInUse;
            }
        }
        app.state_of(route)
    }
}

impl ProbedApp<'_> {
    fn state_of(&self, route: Option<&Arc<Route>>) -> RouteState {
        let Some(route) = route.filter(|route| route.has_tasks) else {
            return RouteState::Silent { cause: "the ingress has no such route".to_owned() };
        };
        if route.workload.path.as_deref() != Some(self.path) {
            return RouteState::Taken { app: route.workload.path.clone() };
        }
        let failure = self.failures.iter().find(|(address, _)| route.instances.at(**address).is_some());
        let cause = if let Some(label) = &route.options.closed_by {
            format!("{label} closes it")
        } else if route.options.is_noop {
            return RouteState::Answering;
        } else if route.instances.is_empty() {
            "it has no healthy instance".to_owned()
        } else if let Some((address, error)) = failure {
            format!("the ingress can't connect to {address}: {error}")
        } else {
            return RouteState::Answering;
        };
        RouteState::Silent { cause }
    }
}
