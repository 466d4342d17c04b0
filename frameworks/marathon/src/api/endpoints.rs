//! Tasks in the text format of the HAProxy scripts: one line per service port, with its backend addresses.

use std::fmt::Write as _;
use std::sync::Arc;

use model::TaskState;

use crate::logic::spec::PortMapping;
use crate::logic::{InstanceState, PathId, View};

/// Marathon's lines, which end in a tab. Containers with an address of their own are listed if `networks` has theirs.
pub(super) fn text(view: &View, apps: &[&PathId], networks: &[&str]) -> String {
    let mut text = String::new();
    for id in apps {
        let Some((_, goal)) = view.app(id) else { continue };
        let running = view.instances_of(id).map(|(_, instance)| instance);
        let running: Vec<_> = running.filter(|i| i.shown_state() == TaskState::Running).collect();
        let service_ports: Vec<u16> = goal.spec.service_ports().collect();
        if service_ports.is_empty() {
            let _ = write!(text, "{}\t \t", id.flat());
            for instance in &running {
                let _ = write!(text, "{}\t", instance.record.agent.host);
            }
            text.push('\n');
        }
        for (i, service_port) in service_ports.iter().enumerate() {
            let _ = write!(text, "{}\t{service_port}\t", id.flat());
            for address in running.iter().filter_map(|instance| address(instance, i, networks)) {
                let _ = write!(text, "{address}\t");
            }
            text.push('\n');
        }
    }
    text
}

/// `host:hostPort` for the instance's port, or without a host port `containerIp:containerPort` in one of `networks`.
fn address(instance: &Arc<InstanceState>, port_index: usize, networks: &[&str]) -> Option<String> {
    if let Some(mapped) = instance.record.ports.get(port_index).filter(|port_index| **port_index > 0) {
        return Some(format!("{}:{mapped}", instance.record.agent.host));
    }
    let mapping = instance.spec.port_mappings().get(port_index)?;
    let mut by_network = instance.addresses_by_network();
    let (_, addresses) =
        by_network.find(|(name, _)| name.is_some_and(|name| is_listed(name, mapping, networks)))?;
    Some(format!("{}:{}", addresses.first()?, mapping.container_port))
}

/// Whether the addresses of a port in a network are listed.
fn is_listed(network: &str, mapping: &PortMapping, networks: &[&str]) -> bool {
    let names = &mapping.network_names;
    let has_port = names.is_empty() || names.iter().any(|name| name == network);
    has_port && networks.iter().any(|requested| *requested == "*" || *requested == network)
}
