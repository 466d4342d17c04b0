//! Checks that every API of a host refuses requests without credentials, and that the host has no other open port.

use std::net::SocketAddr;

use integration::FreshHost;

use super::site::Site;
use super::traffic::Https;

/// Requests as `METHOD :PORT/PATH`.
const SERVER_REQUESTS: &[&str] = &[
    "GET :8000/mesos/state",
    "GET :8000/marathon/v2/apps",
    "GET :8000/service/chronos/v1/scheduler/jobs",
    "GET :8000/mesos_dns/v1/enumerate",
    "GET :8000/cluster/status",
    "POST :8000/cluster/snapshot",
    "GET :5050/state",
    "GET :5050/secrets",
    "POST :5050/api/v1",
    "POST :5050/api/v1/scheduler",
    "GET :5055/cluster/tokens",
    "POST :5055/cluster/tokens",
    "POST :5055/cluster/snapshot",
    "GET :5055/cluster/notifier",
    "POST :5055/cluster/notifier",
    "POST :5055/cluster/notify_test",
    "GET :8080/v2/apps",
    "POST :8080/v2/apps",
    "GET :4400/v1/scheduler/jobs",
    "POST :4400/v1/scheduler/iso8601",
];
const AGENT_REQUESTS: &[&str] = &["GET :5051/state", "GET :5051/files/debug", "POST :5051/api/v1"];
/// DNS and ingress.
const PUBLIC_PORTS: [u16; 3] = [53, 80, 443];
/// These require a client certificate.
const ZOOKEEPER_PORTS: [u16; 3] = [2181, 2888, 3888];

#[track_caller]
pub fn assert_server_is_closed(site: &Site, server: &FreshHost) {
    assert_refused(site, server, SERVER_REQUESTS);
    let mut others = listening_ports(server);
    others.retain(|port| !SERVER_REQUESTS.iter().any(|request| request.contains(&format!(":{port}/"))));
    others.retain(|port| !PUBLIC_PORTS.contains(port) && !ZOOKEEPER_PORTS.contains(port));
    assert!(others.is_empty(), "the server also listens on {others:?}");
}

#[track_caller]
pub fn assert_agent_is_closed(site: &Site, agent: &FreshHost) {
    assert_refused(site, agent, AGENT_REQUESTS);
}

#[track_caller]
fn assert_refused(site: &Site, host: &FreshHost, requests: &[&str]) {
    for (method, rest) in requests.iter().filter_map(|request| request.split_once(' ')) {
        let request = Https::get(&site.user, &format!("https://{}{rest}", host.network.ip));
        let request = request.with("--header", "Content-Type: application/json");
        let response = if method == "POST" { request.with("--data", "{}") } else { request }.send();
        assert_eq!(response.status, 401, "{method} {rest}: {}", response.text);
    }
}

/// The TCP ports that other hosts can connect to.
fn listening_ports(host: &FreshHost) -> Vec<u16> {
    let sockets = host.network.shell("ss --listening --tcp --numeric --no-header");
    let addresses = sockets.lines().filter_map(|line| line.split_whitespace().nth(3));
    let is_loopback =
        |text: &&str| text.parse::<SocketAddr>().is_ok_and(|at| at.ip().to_canonical().is_loopback());
    addresses
        .filter(|text| !is_loopback(text))
        .filter_map(|text| text.rsplit(':').next()?.parse().ok())
        .collect()
}
