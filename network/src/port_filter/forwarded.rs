//! Applies forward rules that name a port to both ends of a mapping. Does no I/O.
//!
//! The port of an overlay container is translated twice, and the host's forward chain sees only the number in between.

use std::net::Ipv4Addr;

use crate::firewall::{Condition, Decision, Outcome};
use crate::kernel::links::device_name;
use crate::kernel::nftables::Field;
use crate::ports::{PortMapping, Protocol};

/// Rewrites a forward chain for packets that still have the host's port. Denials without a port are left to the chain.
pub(super) fn before_nat(chain: &[Decision], targets: &[PortMapping]) -> Vec<Decision> {
    let names_port = |condition: &Condition| condition.field == Field::Port && !condition.is_negated;
    chain
        .iter()
        .filter(|decision| match decision.outcome {
            Outcome::Accepted => true,
            Outcome::Denied => decision.conditions.iter().any(names_port),
            Outcome::DeniedByDefault => false,
        })
        .flat_map(|decision| {
            [Protocol::Tcp, Protocol::Udp].map(|protocol| rewrite(decision, protocol, targets))
        })
        .flatten()
        .collect()
}

/// Replaces a decision's port condition by the host ports of the mappings that it concerns at either end. `None` if it
/// concerns no mapping of this protocol, or depends on the destination address.
fn rewrite(decision: &Decision, protocol: Protocol, targets: &[PortMapping]) -> Option<Decision> {
    let device = Field::OutputInterface.pad(device_name(Ipv4Addr::UNSPECIFIED).as_bytes(), 0);
    let number = u128::from(protocol.number());
    let concerns = |port: u16| {
        let packet =
            [(Field::Protocol, number), (Field::Port, port.into()), (Field::OutputInterface, device)];
        decision.matches(&packet) != Some(false)
    };
    let ranges: Vec<(u128, u128)> = targets
        .iter()
        .filter(|port| {
            port.protocol == protocol && (concerns(port.host_port) || concerns(port.container_port))
        })
        .map(|port| (port.host_port.into(), port.host_port.into()))
        .collect();

    let mut conditions = vec![Condition::equal(Field::Protocol, number)];
    for condition in &decision.conditions {
        match condition.field {
            Field::Protocol | Field::OutputInterface => {}
            Field::Port => {
                conditions.push(Condition { field: Field::Port, ranges: ranges.clone(), is_negated: false });
            }
            // The container's address isn't known yet.
            Field::Destination4 | Field::Destination6 => return None,
            Field::Family | Field::Source4 | Field::Source6 | Field::Interface => {
                conditions.push(condition.clone());
            }
        }
    }
    (!ranges.is_empty()).then_some(Decision { conditions, ..*decision })
}
