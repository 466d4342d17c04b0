//! The addresses that a command prints after a change. One that may not answer gets a remark with the reason.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use client::{
    Address, AddressList, App, InstancePort, Marathon, Master, Optional as _, decoration, json_request,
};
use futures_util::future::join_all;
use model::error_chain;
use model::listeners::Listeners;
use routing::route_check::{CheckedRoute, ROUTE_CHECK_PATH, RouteCheck, RouteState};
use serde_json::json;
use tokio::time::Instant;

/// How long a command waits for closed ports to open, for all its apps together.
pub const PORT_WAIT: Duration = Duration::from_secs(5);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// The pause between two checks doubles, to stay below the rate limit of the master.
const FIRST_PAUSE: Duration = Duration::from_millis(100);
const MAX_PAUSE: Duration = Duration::from_secs(1);

/// The addresses of an app, with what its agents have said about their ports.
#[derive(Default)]
pub struct Reachability {
    list: AddressList,
    /// Why the list couldn't be read.
    error: Option<String>,
    /// By task id. A task is missing if its agent can't tell.
    listeners: BTreeMap<String, Result<Listeners, String>>,
}

impl Reachability {
    /// Checks the ports behind an app's routes. Waits until `deadline` while one is closed.
    pub async fn of_routes(
        marathon: &Marathon,
        master: &Master,
        app: &str,
        deadline: Instant,
    ) -> Reachability {
        let mut found = Reachability::fetch(marathon, app).await;
        found.list.published.clear();
        found.await_ports(master, deadline).await;
        found
    }

    /// The addresses, without a check of their ports.
    pub async fn fetch(marathon: &Marathon, app: &str) -> Reachability {
        match marathon.addresses(app).await.if_available() {
            Ok(list) => Reachability { list: list.unwrap_or_default(), ..Reachability::default() },
            Err(error) => Reachability { error: Some(error_chain(&error)), ..Reachability::default() },
        }
    }

    pub async fn ask_gateway(&mut self, master: &Master, app: &App) {
        ask_gateway(master, app, &mut self.list.addresses).await;
    }

    /// Where clients reach the app, in sentences. Empty if Marathon knows no address, or isn't tepui's Marathon.
    pub fn addresses(&self) -> Vec<String> {
        self.list
            .addresses
            .iter()
            .map(|address| with_remark(describe(address), self.remark(address)))
            .collect()
    }

    /// The routes whose port is closed, each with the cause. Fails if none is known to be, and a read has failed.
    pub fn closed_routes(&self) -> Result<Vec<String>, String> {
        let mut closed = Vec::new();
        let mut error = self.error.clone();
        for address in self.list.addresses.iter().filter(|address| is_routed(address)) {
            for port in &address.ports {
                let Some(why) = self.why_closed(port) else { continue };
                if self.listeners[&port.task_id].is_ok() {
                    closed.push(format!("{} may not answer ({why})", address.address));
                    break;
                }
                error = Some(why);
            }
        }

        match error {
            Some(why) if closed.is_empty() => Err(why),
            _ => Ok(closed),
        }
    }

    /// Adds the remark about the published ports to the line that lists them.
    pub fn with_port_remark(&self, line: String) -> String {
        let published = &self.list.published;
        if published.is_empty() {
            return line;
        }
        with_remark(line, self.obstacle(published))
    }

    fn remark(&self, address: &Address) -> Option<String> {
        if !is_routed(address) {
            return None;
        }
        if address.is_in_other_group {
            return Some("only if the app's HAPROXY_GROUP is the gateway's --ingress_group".to_owned());
        }
        self.obstacle(&address.ports)
    }

    /// Why requests to these ports may fail.
    fn obstacle(&self, ports: &[InstancePort]) -> Option<String> {
        let closed = ports.iter().find_map(|port| self.why_closed(port));
        if closed.is_none() && self.list.is_starting {
            return Some("no new instance is ready yet".to_owned());
        }
        closed
    }

    fn why_closed(&self, port: &InstancePort) -> Option<String> {
        let number = port.port;
        match self.listeners.get(&port.task_id)? {
            Ok(listeners) if listeners.is_open(number) => None,
            Ok(listeners) => Some(format!("port {number} is not open yet: {}", listeners.describe())),
            Err(why) => Some(format!("port {number} could not be checked: {why}")),
        }
    }

    fn ports(&self) -> Vec<InstancePort> {
        let routes = self.list.addresses.iter().filter(|address| is_routed(address));
        routes.flat_map(|address| &address.ports).chain(&self.list.published).cloned().collect()
    }

    pub(crate) async fn await_ports(&mut self, master: &Master, deadline: Instant) {
        let mut ports = self.ports();
        let mut pause = FIRST_PAUSE;
        loop {
            // One request covers all ports of a task.
            let mut tasks = BTreeSet::new();
            let mut requests = Vec::new();
            for port in &ports {
                if tasks.insert(&port.task_id) {
                    requests.push(Box::pin(fetch_listeners(master, port)));
                }
            }

            for (task, answer) in join_all(requests).await {
                self.listeners.remove(&task);
                if let Some(answer) = answer.transpose() {
                    self.listeners.insert(task, answer);
                }
            }

            ports.retain(|port| self.why_closed(port).is_some());
            let left = deadline.saturating_duration_since(Instant::now());
            if ports.is_empty() || left.is_zero() {
                return;
            }

            tokio::time::sleep(pause.min(left)).await;
            pause = (pause * 2).min(MAX_PAUSE);
        }
    }
}

/// Completes the addresses with what the gateway knows. Marathon knows only the labels and the ages of apps.
pub async fn ask_gateway(master: &Master, app: &App, addresses: &mut [Address]) {
    if addresses.iter().any(|address| address.url.starts_with("http://") || !address.routed_to.is_empty()) {
        let routes = decoration(Box::pin(check_routes(master, app)).await).unwrap_or_default();
        correct(addresses, &routes);
    }
}

/// Changes the URLs for which the ingress has a certificate to HTTPS, and drops the rivals that it doesn't prefer: a route
/// returns to a stack that was down for a moment, although its apps are the younger ones then.
fn correct(addresses: &mut [Address], routes: &[CheckedRoute]) {
    for address in addresses {
        let route = routes.iter().find(|route| route.name == address.address);
        if route.is_some_and(|route| matches!(route.state, RouteState::Answering | RouteState::Silent { .. }))
        {
            address.routed_to.clear();
        }

        // A URL with a port leads to the HTTP listener of `tepui dev`.
        if let Some(rest) = address.url.strip_prefix("http://")
            && routes.iter().any(|route| route.has_certificate && route.name == rest.trim_end_matches('/'))
        {
            address.url = format!("https://{rest}");
        }
    }
}

async fn check_routes(master: &Master, app: &App) -> anyhow::Result<Vec<CheckedRoute>> {
    let labels = app.labels.iter().filter_map(|(key, value)| Some((key.clone(), value.as_str()?.to_owned())));
    let check = RouteCheck { app: app.id.clone(), labels: labels.collect() };
    let request = json_request(ROUTE_CHECK_PATH, &json!(check));
    match tokio::time::timeout(REQUEST_TIMEOUT, master.ask_gateway(&request)).await?? {
        Some(response) => Ok(serde_json::from_slice(&response.body)?),
        None => Ok(Vec::new()),
    }
}

/// The id of a port's task, and the answer of its agent.
async fn fetch_listeners(
    master: &Master,
    port: &InstancePort,
) -> (String, Result<Option<Listeners>, String>) {
    let answer =
        match tokio::time::timeout(REQUEST_TIMEOUT, master.listeners(&port.agent_id, &port.task_id)).await {
            Ok(answer) => answer.map_err(|error| error_chain(&error)),
            Err(_) => Err("its agent doesn't answer".to_owned()),
        };
    (port.task_id.clone(), answer)
}

/// Whether the gateway sends the requests for an address to this app.
fn is_routed(address: &Address) -> bool {
    let is_route = is_wildcard(address) || !address.url.is_empty() || !address.command.is_empty();
    is_route && address.routed_to.is_empty()
}

fn with_remark(line: String, remark: Option<String>) -> String {
    match remark {
        Some(remark) => format!("{line} ({remark})"),
        None => line,
    }
}

/// Whether an address is a route for all names below a domain. Unlike other routes, it has no URL or command.
pub fn is_wildcard(address: &Address) -> bool {
    address.address.contains('*')
}

/// Says in one phrase how an address is reached. Fields that don't apply to the address are empty.
pub fn describe(address: &Address) -> String {
    let Address { address: name, url, command, ip, routed_to, .. } = address;
    match (url.as_str(), command.as_str()) {
        _ if !routed_to.is_empty() => {
            format!(
                "{name} is routed to {routed_to} instead (it had the route first, or has a larger weight)"
            )
        }
        ("", "") if is_wildcard(address) => format!("{name} through the gateway"),
        ("", "") if ip.is_empty() => format!("{name} within the cluster"),
        ("", "") => format!("{name} ({ip}) within the cluster"),
        ("", command) => format!("{name} through the gateway: {command}"),
        (url, _) => format!("{url} through the gateway"),
    }
}

#[cfg(test)]
mod tests {
    use client::view;

    use super::*;

    #[test]
    fn gateway_decides_whether_a_rival_has_the_route() {
        let taken = RouteState::Taken { app: None };
        for (state, rival) in
            [(Some(RouteState::Answering), ""), (Some(taken), "/pr-1/web"), (None, "/pr-1/web")]
        {
            let mut addresses = [view(&json!({"address": "www.example", "routed_to": "/pr-1/web"}))];
            let route =
                |state| CheckedRoute { name: "www.example".to_owned(), has_certificate: false, state };
            correct(&mut addresses, state.map(route).as_slice());
            assert_eq!(addresses[0].routed_to, rival);
        }
    }

    #[test]
    fn an_address_that_may_not_answer_has_a_remark() {
        let ports = json!([{"agent_id": "a", "task_id": "t", "port": 80}]);
        let addresses = json!([{"address": "a", "url": "http://a/", "ports": ports}, {"address": "web:80"}]);
        let socket = vec!["10.0.0.2:80".parse().unwrap()];
        let open = Listeners { open: socket.clone(), local: Vec::new() };
        let local = Listeners { open: Vec::new(), local: socket };
        for (answer, is_starting, remark) in [
            (Some(Ok(open.clone())), false, ""),
            (None, false, ""),
            (Some(Ok(open)), true, " (no new instance is ready yet)"),
            (Some(Ok(local)), true, " (port 80 is not open yet: it listens on 10.0.0.2:80)"),
            (Some(Err("why".to_owned())), false, " (port 80 could not be checked: why)"),
        ] {
            let found = Reachability {
                list: view(&json!({"addresses": addresses, "published": ports, "is_starting": is_starting})),
                error: None,
                listeners: answer.into_iter().map(|answer| ("t".to_owned(), answer)).collect(),
            };
            let expected =
                [format!("http://a/ through the gateway{remark}"), "web:80 within the cluster".to_owned()];
            assert_eq!(found.addresses(), expected);
            let closed = if remark.contains("not open") {
                Ok(vec![format!("a may not answer{remark}")])
            } else if remark.contains("checked") {
                Err("port 80 could not be checked: why".to_owned())
            } else {
                Ok(Vec::new())
            };
            assert_eq!(found.closed_routes(), closed);
            assert_eq!(found.with_port_remark("at a:80".to_owned()), format!("at a:80{remark}"));
        }
    }
}
