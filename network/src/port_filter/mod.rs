//! Decides which other hosts reach the mapped ports of containers.
//!
//! Packets to a mapped port are forwarded, so the host's input rules never see them. The agent therefore applies a
//! copy of these rules before DNAT. Ports that exist only for ingress or VIPs, and those behind a restricted route,
//! accept only the cluster's hosts, whose
//! addresses come from the master. They are recorded, so a restarted agent writes the same rules without one.

mod forwarded;
mod senders;
mod table;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;
use std::os::unix::fs::MetadataExt as _;
use std::sync::{Arc, Mutex};

use locking::lock;
use model::ContainerId;
use model::endpoints::{FIREWALLED_PORTS_LABEL, INTERNAL_PORTS_LABEL, LOCAL_PORTS_LABEL};
use model::problems::{Problem, ProblemKind, Subject};
use model::resources::Ranges;
use serde::{Deserialize, Serialize};
use wire::{link, v1};

use crate::config::{Config, InternalClients};
use crate::error::Error;
use crate::ports::{PortMapping, Protocol};
use crate::records::RecordDir;
pub(crate) use table::Ports;
use table::{Rules, Tables};

/// Name prefix of the tables of all agents on a host.
pub(crate) const TABLES: &str = "tepui_ports-";
/// File with the cluster's hosts. No container has such an id.
const HOSTS_FILE: &str = "#hosts";

/// The host ports of a container. Stored as JSON.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct ContainerPorts {
    mapped: Ports,
    internal: Ports,
    unpublished: Ports,
    #[serde(default)]
    local: Ports,
    #[serde(default)]
    targets: Vec<PortMapping>,
    /// The labelled ports of a container in the host's network.
    #[serde(default)]
    direct: Ports,
}

impl ContainerPorts {
    /// None without mapped ports. A label can restrict only the container's own ports.
    pub(crate) fn new(ports: &[PortMapping], labels: Option<&v1::Labels>) -> Option<ContainerPorts> {
        let mapped: Ports = ports.iter().map(|port| (port.protocol, port.host_port)).collect();
        let ports_in_label = |key: &str| -> Ports {
            let numbers = numbers_in_label(labels, key);
            mapped.iter().copied().filter(|(_, port)| numbers.contains(port)).collect()
        };
        let internal = ports_in_label(INTERNAL_PORTS_LABEL);
        let unpublished = ports_in_label(FIREWALLED_PORTS_LABEL);
        let local = ports_in_label(LOCAL_PORTS_LABEL);
        (!ports.is_empty()).then(|| ContainerPorts {
            mapped,
            internal,
            unpublished,
            local,
            targets: ports.to_vec(),
            direct: Ports::new(),
        })
    }

    /// For a container in the host's network. None unless a label names one of its `allocated` ports.
    pub(crate) fn on_host(allocated: &Ranges, labels: Option<&v1::Labels>) -> Option<ContainerPorts> {
        let is_allocated = |port: &u16| allocated.contains(&Ranges::one((*port).into(), (*port).into()));
        let ports_in_label = |key: &str| -> Ports {
            let numbers = numbers_in_label(labels, key).into_iter().filter(is_allocated);
            numbers.map(|port| (Protocol::Tcp, port)).collect()
        };
        let internal = ports_in_label(INTERNAL_PORTS_LABEL);
        let direct = &internal | &ports_in_label(FIREWALLED_PORTS_LABEL);
        (!direct.is_empty()).then(|| ContainerPorts { internal, direct, ..ContainerPorts::default() })
    }
}

/// The host ports in a label, whose value is a comma-separated list.
fn numbers_in_label(labels: Option<&v1::Labels>, key: &str) -> BTreeSet<u16> {
    let labels = labels.into_iter().flat_map(|all| &all.labels).filter(|label| label.key == key);
    let words = labels.flat_map(|label| label.value().split(','));
    words.filter_map(|word| word.trim().parse().ok()).collect()
}

pub(crate) struct PortFilter {
    config: Arc<Config>,
    table: String,
    records: RecordDir,
    /// None until a master has sent them. Locked for microseconds only, since the event loop needs it, too.
    hosts: Mutex<Option<BTreeSet<Ipv4Addr>>>,
    state: Mutex<State>,
}

#[derive(Default)]
struct State {
    containers: BTreeMap<ContainerId, ContainerPorts>,
    published: BTreeSet<PortMapping>,
    saved_hosts: Option<BTreeSet<Ipv4Addr>>,
    tables: Tables,
}

impl PortFilter {
    /// Restores the state of an earlier agent process.
    pub(crate) fn new(config: Arc<Config>) -> PortFilter {
        let records = RecordDir::new(config.runtime_dir.join("ports"));
        let mut state = State::default();
        for (name, content) in records.read_all() {
            if name == HOSTS_FILE {
                state.saved_hosts = serde_json::from_slice(&content).ok();
            } else if let Ok(ports) = serde_json::from_slice(&content) {
                state.containers.insert(ContainerId::new(name), ports);
            }
        }
        // The name survives a reboot, so that a copy in a saved ruleset is replaced.
        let inode = config.work_dir.metadata().map_or(0, |directory| directory.ino());
        let hosts = Mutex::new(state.saved_hosts.clone());
        PortFilter { config, table: format!("{TABLES}{inode:x}"), records, hosts, state: Mutex::new(state) }
    }

    /// Records the ports of a container, for the next [`maintain`](Self::maintain). Blocks.
    pub(crate) fn add(&self, container: ContainerId, ports: ContainerPorts) -> Result<(), Error> {
        let mut state = lock(&self.state);
        self.records.write_json(container.as_str(), &ports)?;
        state.containers.insert(container, ports);
        Ok(())
    }

    /// Removes the record of a container. Returns whether there was one. Blocks.
    pub(crate) fn remove(&self, container: &ContainerId) -> Result<bool, Error> {
        let mut state = lock(&self.state);
        if state.containers.contains_key(container) {
            self.records.remove(container.as_str())?;
            self.records.remove_empty();
        }
        Ok(state.containers.remove(container).is_some())
    }

    /// Sets the ports that services publish on this host, for the next [`maintain`](Self::maintain). Blocks.
    pub(crate) fn set_published(&self, ports: BTreeSet<PortMapping>) {
        lock(&self.state).published = ports;
    }

    /// The mapped ports behind ingress, VIPs and published ports.
    pub(crate) fn backends(&self) -> Ports {
        let state = lock(&self.state);
        let container_backends = |ports: &ContainerPorts| {
            &(&(&ports.internal | &ports.unpublished) & &ports.mapped) - &ports.local
        };
        state.containers.values().flat_map(container_backends).collect()
    }

    pub(crate) fn containers(&self) -> Vec<ContainerId> {
        lock(&self.state).containers.keys().cloned().collect()
    }

    /// The addresses of the cluster's hosts; empty until a master has sent them.
    pub(crate) fn hosts(&self) -> BTreeSet<Ipv4Addr> {
        lock(&self.hosts).clone().unwrap_or_default()
    }

    /// Updates the addresses of the cluster's hosts, for the next [`maintain`](Self::maintain).
    pub(crate) fn receive(&self, message: &link::ClusterHosts) {
        let mut hosts = lock(&self.hosts);
        let hosts = hosts.get_or_insert_default();
        if message.replaces {
            hosts.clear();
        }
        hosts.extend(message.added.iter().copied().map(Ipv4Addr::from_bits));
        for address in &message.removed {
            hosts.remove(&Ipv4Addr::from_bits(*address));
        }
    }

    /// Writes what has changed, or what another program has removed. `mapped` adds the ports of containers that
    /// earlier versions have started, and `cni_addresses` are those of containers in CNI networks. Blocks.
    pub(crate) fn maintain(&self, mapped: Ports, cni_addresses: Vec<Ipv4Addr>) -> Result<(), Error> {
        let mut state = lock(&self.state);
        let hosts = lock(&self.hosts).clone();
        let settings = &self.config.settings;

        let published = state.published.iter().map(|port| (port.protocol, port.host_port)).collect();
        let mut rules = Rules { mapped, published, ..Rules::default() };
        rules.mapped.extend(&rules.published);
        rules.local.extend(state.containers.values().flat_map(|ports| &ports.local));
        rules.mapped.extend(state.containers.values().flat_map(|ports| &ports.mapped));

        rules.direct.extend(state.containers.values().flat_map(|ports| &ports.direct));
        rules.hosts.extend(hosts.iter().flatten().copied().chain(cni_addresses));
        rules.hosts.extend(settings.servers.ipv4().iter().map(|server| *server.ip()));

        // Internal ports are restricted only once the master has sent the cluster's hosts.
        let internal: Ports = state.containers.values().flat_map(|ports| &ports.internal).copied().collect();
        let ranges = settings.internal_clients.ranges(self.config.address);
        if let (Some(ranges), Some(_)) = (&ranges, &hosts) {
            rules.internal.clone_from(&internal);
            rules.unpublished.extend(state.containers.values().flat_map(|ports| &ports.unpublished));
            rules.ranges.clone_from(ranges);
        }

        let targets = state.containers.values().flat_map(|ports| &ports.targets).chain(&state.published);
        // Closing port 80 to clients must not cut the ingress off from every stack.
        let is_public = |port: &PortMapping| !rules.internal.contains(&(port.protocol, port.host_port));
        let targets: Vec<PortMapping> = targets.copied().filter(is_public).collect();

        let updated = state.tables.update(&self.table, &rules, &targets);
        let is_unprotected = !internal.is_empty()
            && settings.internal_clients != InternalClients::Any
            && (ranges.is_none() || updated.is_err());
        let problem = is_unprotected.then(|| unprotected_ports(self.config.address, ranges.is_some()));
        serving::problems::set("internal ports", problem);

        match updated {
            Ok(flaws) => {
                serving::problems::set(
                    "port filter",
                    flaws.first().map(String::as_str).map(unsupported_rule),
                );
            }
            // An agent without mapped ports needs neither nftables nor the privilege for it.
            Err(_) if rules.mapped.is_empty() => {}
            Err(errno) => return Err(Error::of_nftables(errno)),
        }

        if state.saved_hosts != hosts {
            self.records.write_json(HOSTS_FILE, &hosts)?;
            state.saved_hosts = hosts;
        }
        Ok(())
    }
}

/// The problem of an agent that can't restrict its internal ports. `knows_clients`: only the rules are missing.
fn unprotected_ports(address: Option<Ipv4Addr>, knows_clients: bool) -> Problem {
    let (why, remedy) = match address {
        _ if knows_clients => {
            ("the agent can't write nftables rules", "run it as root, on a kernel with nftables")
        }
        Some(_) => (
            "the agent has a public address, and doesn't know those of the gateways",
            "list the addresses of gateways and Marathon in --internal_port_clients, or set it to `any`",
        ),
        None => ("the agent's address is IPv6", "give the agent an IPv4 address"),
    };
    let cause = format!(
        "everyone can connect to the ports behind ingress and VIPs, and skip a route's restrictions: {why}"
    );
    Problem::warning(ProblemKind::PortUnprotected, Subject::this_host(), cause, remedy)
}

fn unsupported_rule(cause: &str) -> Problem {
    let remedy = "limit the rule to other ports (`nft --handle list ruleset` shows it), and filter the host ports of \
                  containers with ordinary input rules";
    Problem::warning(ProblemKind::FirewallRuleUnsupported, Subject::this_host(), cause, remedy)
}
