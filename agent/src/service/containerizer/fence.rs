//! Applies a workload policy to the fetches and pulls of a container. The agent makes them from the host's network, so
//! they must not reach what the container itself can't.

use std::net::SocketAddr;

use images::{Fence, Fenced, is_host_address};
use network::NetworkManager;
use security::access::{Restrictions, Rule, Violation};

use super::outcome::failed;
use crate::logic::LaunchFailure;
use crate::service::Confinement;

/// The gateway's default port.
const GATEWAY_PORT: u16 = 8000;

/// Builds the filter of the addresses that a container's fetches and pulls may connect to; none if all are allowed.
pub(super) async fn of(
    network: &NetworkManager,
    confinement: &Confinement,
) -> Result<Option<Fence>, LaunchFailure> {
    let Some(restrictions) = confinement.restrictions() else { return Ok(None) };
    let mut enforced_rules = vec![Rule::AgentLoopback, Rule::ClusterAccess];
    enforced_rules.retain(|rule| !restrictions.allows(*rule));
    if enforced_rules.is_empty() {
        return Ok(None);
    }

    let mut egress_filter = None;
    if enforced_rules.contains(&Rule::ClusterAccess) {
        let lookup = network.egress_filter(confinement.path.clone()).await;
        let lookup = lookup.map_err(|error| model::error_chain(&error));
        egress_filter =
            Some(lookup.map_err(|why| failed(format!("Can't find the addresses of the cluster: {why}")))?);
    }

    let name = format!("{} {} {enforced_rules:?}", restrictions.path, confinement.path.top_level());
    let confinement = confinement.clone();
    Ok(Some(Fence::new(name, move |server| {
        let is_blocked = egress_filter.as_ref().is_some_and(|filter| filter.blocks(server));
        let checked = confinement.restrictions().map(|restrictions| check(restrictions, server, is_blocked));
        checked.unwrap_or(Ok(())).map_err(|violation| Fenced(violation.to_string()))
    })))
}

/// Checks a download's server against the policy. `is_blocked`: network isolation keeps the container from that server.
fn check(restrictions: Restrictions<'_>, server: SocketAddr, is_blocked: bool) -> Result<(), Violation> {
    if is_host_address(server.ip()) {
        let violation = format_args!(
            "the download connects to {}, a loopback, link-local or own address of the agent",
            server.ip()
        );
        return restrictions.require(Rule::AgentLoopback, violation);
    }
    if !is_blocked {
        return Ok(());
    }
    // The cluster's addresses are known only for IPv4.
    let place =
        if server.is_ipv4() { " in the cluster" } else { ", an IPv6 address that may be in the cluster" };
    let hint = if server.port() == GATEWAY_PORT {
        " (an image that was pushed to the gateway is named tepui.internal/PATH/NAME)"
    } else {
        ""
    };
    restrictions.require(Rule::ClusterAccess, format_args!("the download connects to {server}{place}{hint}"))
}

#[cfg(test)]
mod tests {
    use security::access::{Path, WorkloadPolicy};

    use super::*;

    #[test]
    fn downloads_obey_the_containers_network_restrictions() {
        let path = Path::of("/shop");
        let policy = WorkloadPolicy::default();
        let restrictions = Restrictions { path: &path, policy: &policy };
        let reaches =
            |server: &str, is_blocked| check(restrictions, server.parse().unwrap(), is_blocked).is_ok();
        assert!(reaches("198.51.100.2:80", false));
        assert!(!reaches("198.51.100.1:5051", true));
        assert!(!reaches("[2001:db8::1]:5051", true));
    }
}
