//! What the gateway makes of a task's labels: the port that a route leads to, and the route that gets an address.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

use super::{
    EntryPoints, Exposure, Exposures, HostPattern, Middleware, PathPattern, PortChoice, Problem, RouteOptions,
};

/// A port in the definition of a task. Numbers that are not assigned yet are 0.
#[derive(Clone, Copy, Debug, Default)]
pub struct TaskPort<'a> {
    /// May be empty.
    pub name: &'a str,
    /// The port that the gateway connects to: that of the host, if it has one.
    pub number: u16,
    /// The port on which the task listens, if it is known.
    pub container: Option<u16>,
}

impl PortChoice {
    /// The position of the chosen port among those of a task.
    pub fn position(&self, ports: &[TaskPort<'_>]) -> Option<usize> {
        match self {
            PortChoice::Index(index) => (*index < ports.len()).then_some(*index),
            PortChoice::Name(name) => ports.iter().position(|port| port.name == name.as_str()),
            PortChoice::None => None,
            // Only Marathon names the container's ports. For other tasks the only port must be the one.
            PortChoice::Number(number) => ports
                .iter()
                .position(|port| port.container == Some(*number))
                .or_else(|| ports.iter().position(|port| port.number == *number))
                .or((ports.len() == 1).then_some(0)),
        }
    }
}

impl fmt::Display for PortChoice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            PortChoice::Index(index) => write!(f, "the port with the index {index}"),
            PortChoice::Name(name) => write!(f, "the port named '{}'", name.escape_default()),
            PortChoice::Number(number) => write!(f, "port {number}"),
            PortChoice::None => f.write_str("no port"),
        }
    }
}

/// The ports of a task.
#[derive(Clone, Debug, Default)]
pub struct TaskPorts<'a> {
    pub ports: Vec<TaskPort<'a>>,
    /// On the host's network, a number in Traefik's labels is used as it is.
    pub is_on_host_network: bool,
}

impl TaskPorts<'_> {
    /// The port on which the task must listen for a route; `None` if the task lacks the chosen one.
    pub fn listening_port(&self, choice: &PortChoice) -> Option<u16> {
        match choice {
            PortChoice::Number(number) if self.is_on_host_network => Some(*number),
            _ => {
                let port = self.ports[choice.position(&self.ports)?];
                Some(port.container.unwrap_or(port.number))
            }
        }
    }

    /// The position of the port that a route leads to; `None` also for a number that is used as it is.
    fn position(&self, choice: &PortChoice) -> Option<usize> {
        let is_unlisted = self.is_on_host_network && matches!(choice, PortChoice::Number(_));
        if is_unlisted { None } else { choice.position(&self.ports) }
    }
}

/// An address that one route serves.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct RouteAddress {
    pub host: HostPattern,
    pub path: PathPattern,
    pub is_encrypted: bool,
}

impl Exposures {
    /// Closes the routes to ports that the task lacks, for which the gateway finds no instance.
    pub fn close_missing_ports(&mut self, ports: &TaskPorts<'_>) {
        let problem = |label: String, port: &PortChoice| Problem {
            label,
            why: format!(
                "it leads to {port}, which the app doesn't have; add the port, or correct the label"
            ),
        };
        let mut http = std::mem::take(&mut self.http);
        for route in &mut http {
            let needs_port = route.options.closed_by.is_none() && !route.options.is_noop;
            if needs_port && ports.listening_port(&route.port).is_none() {
                let host = route.hosts.first().map(ToString::to_string).unwrap_or_default();
                route.options = self.close(problem(format!("the route for {host}"), &route.port));
            }
        }
        self.http = http;
        for route in std::mem::take(&mut self.tcp) {
            if ports.listening_port(&route.port).is_some() {
                self.tcp.push(route);
            } else {
                self.close(problem(format!("the route for port {}", route.listen), &route.port));
            }
        }
    }

    /// Whether any route has a password or an allow list, or is closed.
    pub fn controls_access(&self) -> bool {
        let options = self.http.iter().map(|route| &route.options);
        options.chain(self.tcp.iter().map(|route| &route.options)).any(RouteOptions::controls_access)
    }

    /// The positions of the ports that no route serves without a password or an allow list, although one leads there.
    /// A service port doesn't count as an open route, since every app gets one.
    pub fn restricted_ports(&self, ports: &TaskPorts<'_>) -> BTreeSet<usize> {
        let mut restricted = BTreeSet::new();
        let mut open = BTreeSet::new();
        for (address, route) in self.by_address() {
            let options = &route.options;
            let redirects = (options.redirects_to_https && !address.is_encrypted)
                || options.middlewares.iter().any(|step| matches!(step, Middleware::Redirect { .. }));
            if options.controls_access() {
                restricted.extend(ports.position(&route.port));
            } else if !redirects {
                open.extend(ports.position(&route.port));
            }
        }
        for route in &self.tcp {
            if route.options.controls_access() {
                restricted.extend(ports.position(&route.port));
            } else if route.is_named {
                open.extend(ports.position(&route.port));
            }
        }
        &restricted - &open
    }

    /// The service ports at which clients would get around the restrictions of a port.
    pub fn bypassing_service_ports(&self, ports: &TaskPorts<'_>) -> Vec<u16> {
        let restricted = self.restricted_ports(ports);
        let is_restricted =
            |port| ports.position(port).is_some_and(|position| restricted.contains(&position));
        let bypasses =
            self.tcp.iter().filter(|route| !route.options.controls_access() && is_restricted(&route.port));
        bypasses.map(|route| route.listen).collect()
    }

    /// The route of each address, which may be closed. Of several routes for one address, the first wins.
    pub fn by_address(&self) -> BTreeMap<RouteAddress, &Exposure> {
        let mut routes = BTreeMap::new();
        for route in &self.http {
            let schemes: &[bool] = match route.entry_points {
                EntryPoints::All => &[false, true],
                EntryPoints::Http => &[false],
                EntryPoints::Https => &[true],
            };
            for host in &route.hosts {
                for path in &route.paths {
                    for &is_encrypted in schemes {
                        let address = RouteAddress { host: host.clone(), path: path.clone(), is_encrypted };
                        routes.entry(address).or_insert(route);
                    }
                }
            }
        }
        routes
    }
}
