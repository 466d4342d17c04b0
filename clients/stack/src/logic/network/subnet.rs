//! The addresses that a new network must avoid.

use core::net::{Ipv4Addr, SocketAddr};

use compose::stack::{Object, Stack};
use model::networks::Subnet;
use model::overview::Networks;

use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::losses::LossKind;
use crate::logic::planner::probes::Addresses;

/// The subnets of the networks, the range of the VIPs, and the agents' addresses.
pub fn taken(networks: &Networks, addresses: &Addresses) -> Vec<Subnet> {
    let ranges =
        networks.networks.iter().map(|network| network.subnet.as_str()).chain([addresses.vip_range.as_str()]);
    let hosts = agent_addresses(addresses).into_iter().map(|address| Subnet::around(address, 32));
    ranges.filter_map(|range| range.parse().ok()).chain(hosts).collect()
}

fn agent_addresses(addresses: &Addresses) -> Vec<Ipv4Addr> {
    // An agent's pid has the form `name@ip:port`.
    let hosts =
        addresses.agents.iter().filter_map(|agent| match agent.pid.rsplit('@').next()?.parse().ok()? {
            SocketAddr::V4(address) => Some(*address.ip()),
            SocketAddr::V6(_) => None,
        });
    hosts.collect()
}

/// Reports each new network whose subnet in the files is that of the hosts.
pub fn check_declared(facts: &Facts, stack: &Stack, findings: &mut Findings) -> Step<()> {
    for network in stack.objects.iter().filter(|object| facts.snapshot.find(object).is_none()) {
        let subnet = network.definition.network().and_then(|network| network.subnet.as_str().parse().ok());
        if let Some(subnet) = subnet {
            check(network, subnet, &agent_addresses(facts.addresses()?), findings);
        }
    }
    Ok(())
}

fn check(network: &Object, subnet: Subnet, agents: &[Ipv4Addr], findings: &mut Findings) {
    let Some(agent) = agents.iter().find(|agent| subnet.contains(**agent)) else { return };
    let why = format!(
        "network {}: its subnet {subnet} contains the agent {agent}, so its services would be cut off from the \
         machines in that subnet; choose another one",
        network.id
    );
    findings.add_loss(LossKind::Subnet, subnet.to_string(), network.location.problem(why));
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::stack;

    #[test]
    fn subnet_of_the_hosts_is_a_loss() {
        let stack = stack(json!([{"kind": "network", "name": "lan"}]));
        for (subnet, losses) in [("192.168.1.0/24", 1), ("192.168.0.0/16", 1), ("192.168.2.0/24", 0)] {
            let mut findings = Findings::default();
            check(
                &stack.objects[0],
                subnet.parse().unwrap(),
                &[Ipv4Addr::new(192, 168, 1, 5)],
                &mut findings,
            );
            assert_eq!(findings.losses.len(), losses, "{subnet}");
        }
    }
}
