//! The bridge network: an address for each container with a network of its own, and port mappings from the host.
//!
//! ```text
//! container   eth0 10.215.0.2 ---------- tepui0ad70002   host    its routes, and an nftables table with its ports
//! ```
//!
//! A container's keeper creates its interfaces and ports ([`crate::plugin`]), which last as long as the keeper. This file
//! manages what all containers share: their range of addresses, and the table that maps ports, also those of containers
//! in other networks. The address of each container is recorded in the runtime directory. Without containers nothing is
//! left on the host.

pub(crate) mod forwarding;
pub(crate) mod host;
mod host_addresses;
mod veth;
mod vxlan_access;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;

use model::networks::BUILT_IN_NETWORK;
use model::{ContainerId, error_chain};
use runtime::{NetworkNamespace, Runtime};
use serde::{Deserialize, Serialize};
use serving::logging::warn_once;
use tokio::sync::{Mutex, watch};

use crate::config::{Config, Dns};
use crate::connections::Interface;
use crate::dns::{self, forwarder::DnsForwarder, redirect};
use crate::error::{Context as _, Error};
use crate::isolation::Isolation;
use crate::nat;
use crate::port_filter::Ports;
use crate::ports::{PortMapping, PublishedPorts};
use crate::range::parse_range;
use crate::records::RecordDir;
use host::HostNetwork;
pub use host_addresses::HostAddresses;
pub(crate) use veth::VethNetwork;

/// File with the address range. No container has such an id.
const RANGE_FILE: &str = "range";

/// The names of the host check's namespaces. No container has such an id, and no client remembers their addresses.
pub(crate) const TRIAL_IDS: [&str; 2] = ["#check-client", "#check-peer"];

/// The bridge network of an agent.
pub(crate) struct Bridge {
    config: Arc<Config>,
    runtime: Arc<Runtime>,
    records: RecordDir,
    /// Locked during changes of the host's network, which may take long: async code has to wait with `lock().await`.
    state: Mutex<State>,
    /// The gateway, as long as there are containers.
    gateway: watch::Sender<Option<Ipv4Addr>>,
}

/// A container in the network. Stored as JSON.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Member {
    #[serde(flatten)]
    pub network: VethNetwork,
    /// Whether its task named the network.
    #[serde(default)]
    pub is_named: bool,
}

/// What a container asks of the bridge network.
#[derive(Default)]
pub(crate) struct BridgeRequest {
    pub ports: Vec<PortMapping>,
    /// Whether the container has the type DOCKER.
    pub is_docker: bool,
    /// Whether its task names the network.
    pub is_named: bool,
}

#[derive(Default)]
struct State {
    /// Set as long as there are containers.
    host: Option<HostNetwork>,
    containers: BTreeMap<ContainerId, Member>,
    /// Containers whose interface existed at the last repair. Those that are starting have none yet.
    connected: BTreeSet<ContainerId>,
    /// Ports of containers in other networks.
    published: BTreeMap<ContainerId, PublishedPorts>,
    forwarder: Option<DnsForwarder>,
    /// The address assigned last.
    last: Option<Ipv4Addr>,
}

impl Member {
    pub(crate) fn interface(&self) -> Interface {
        Interface {
            network: BUILT_IN_NETWORK.to_owned(),
            name: veth::INTERFACE.to_owned(),
            addresses: self.network.addresses(),
            gateway: Some(self.network.gateway.into()),
            ports: self.network.ports.clone(),
            vni: None,
        }
    }
}

/// Opens the network namespace of a running container. Blocks.
pub(crate) fn namespace_of(runtime: &Runtime, container: &ContainerId) -> io::Result<NetworkNamespace> {
    runtime.network_namespace(&runtime::ContainerId::new(container.as_str()).map_err(io::Error::other)?)
}

impl Bridge {
    /// Restores the state of an earlier agent process, with the ports of containers in other networks.
    pub(crate) fn new(
        config: Arc<Config>,
        runtime: Arc<Runtime>,
        published: BTreeMap<ContainerId, PublishedPorts>,
    ) -> Bridge {
        let records = RecordDir::new(config.runtime_dir.join("networks"));
        let mut state = State { published, ..State::default() };
        for (name, text) in records.read_all() {
            if name == RANGE_FILE {
                let range = parse_range(&String::from_utf8_lossy(&text)).ok();
                state.host = range.map(|range| HostNetwork::resume(range, config.settings.mtu));
            } else if let Ok(member) = serde_json::from_slice(&text) {
                state.containers.insert(ContainerId::new(name), member);
            }
        }
        state.connected = state.containers.keys().cloned().collect();
        state.last = state.containers.values().map(|member| member.network.address).max();
        let gateway = watch::Sender::new(state.gateway());
        Bridge { config, runtime, records, state: Mutex::new(state), gateway }
    }

    /// The gateway of all containers; none without containers.
    pub(crate) fn gateway(&self) -> watch::Receiver<Option<Ipv4Addr>> {
        self.gateway.subscribe()
    }

    pub(crate) async fn container_at(&self, address: IpAddr) -> Option<ContainerId> {
        let state = self.state.lock().await;
        let entry = state.containers.iter().find(|(_, member)| member.network.addresses().contains(&address));
        entry.map(|(id, _)| id.clone())
    }

    /// The containers that have an address in this network, including those of overlay networks. Blocks.
    pub(crate) fn containers(&self) -> Vec<ContainerId> {
        self.state.blocking_lock().containers.keys().cloned().collect()
    }

    /// All mapped ports of the host. Blocks.
    pub(crate) fn mapped_ports(&self) -> Ports {
        let state = self.state.blocking_lock();
        let bridge_ports = state.containers.values().flat_map(|member| &member.network.ports);
        let other_network_ports = state.published.values().flat_map(|published| &published.ports);
        bridge_ports.chain(other_network_ports).map(|port| (port.protocol, port.host_port)).collect()
    }

    /// The network of a container, if it uses this one.
    pub(crate) async fn get(&self, container: &ContainerId) -> Option<Member> {
        self.state.lock().await.containers.get(container).cloned()
    }

    /// The network of a container, if it uses this one. Blocks.
    pub(crate) fn blocking_get(&self, container: &ContainerId) -> Option<Member> {
        self.state.blocking_lock().containers.get(container).cloned()
    }

    /// Assigns an address to a container. Its keeper creates the interface. Blocks.
    pub(crate) fn connect(&self, container: &ContainerId, request: BridgeRequest) -> Result<Member, Error> {
        let mut state = self.state.blocking_lock();
        let connected = self.add(&mut state, container, request);
        self.finish_change(&mut state);
        connected
    }

    /// Creates or repairs the host network that all containers share. Returns it, and whether containers can have IPv6.
    fn prepare<'a>(&self, state: &'a mut State) -> Result<(&'a HostNetwork, bool), Error> {
        let host = match &mut state.host {
            Some(host) => host,
            empty => {
                let settings = &self.config.settings;
                let host = empty.insert(HostNetwork::claim(&settings.ranges, settings.mtu)?);
                self.records.write(RANGE_FILE, host.range().to_string().as_bytes())?;
                host
            }
        };
        let bridge_ports = state.containers.values().map(|member| member.network.published());
        let ipv6 =
            host.maintain(bridge_ports.chain(state.published.values().map(PublishedPorts::published)))?;
        Ok((host, ipv6))
    }

    /// Picks a free address and the name servers for a container, and records it as a member.
    fn add(
        &self,
        state: &mut State,
        container: &ContainerId,
        request: BridgeRequest,
    ) -> Result<Member, Error> {
        let taken: BTreeSet<Ipv4Addr> =
            state.containers.values().map(|member| member.network.address).collect();
        let last = state.last;
        let (host, ipv6) = self.prepare(state)?;
        let network = host.veth(last, |address| taken.contains(&address), request.ports);
        let mut network = network
            .ok_or_else(|| Error::Unavailable(format!("all addresses of {} are in use", host.range())))?;

        network.ipv6 = ipv6;
        let settings = &self.config.settings;
        let dns = if request.is_docker { &settings.dns_of_docker } else { &settings.dns_of_mesos };
        network.resolv_conf = self.resolv_conf(state, dns.as_ref(), Some(network.gateway));

        let member = Member { network, is_named: request.is_named };
        self.records.write_json(container.as_str(), &member)?;
        if !TRIAL_IDS.contains(&container.as_str()) {
            state.last = Some(member.network.address);
        }
        state.containers.insert(container.clone(), member.clone());
        Ok(member)
    }

    /// Content of `/etc/resolv.conf`. Prefers the operator's `dns` settings for the network, then the DNS forwarder at
    /// `gateway` (set only if the container can reach it), then the host's name servers.
    fn resolv_conf(&self, state: &mut State, dns: Option<&Dns>, gateway: Option<Ipv4Addr>) -> String {
        if let Some(dns) = dns {
            return dns::of_operator(dns);
        }
        if let Some(gateway) = gateway
            && !self.config.settings.dns.is_empty()
        {
            return dns::of_gateway(gateway, self.start_forwarder(state, gateway).is_ok());
        }
        let (text, has_server) = dns::of_host();
        if !has_server {
            warn_once(
                "containers with a network of their own can't resolve names: the name servers of this host listen only on \
                 its loopback interface; name them with --dns",
            );
        }
        text
    }

    /// Content of `/etc/resolv.conf` in another network, by the container's first interface. Blocks.
    pub(crate) fn resolv_conf_for(&self, interface: &Interface, is_docker: bool) -> String {
        let mut state = self.state.blocking_lock();
        // Containers in an overlay network can reach the bridge network's gateway.
        let gateway = if interface.vni.is_some() { state.gateway() } else { None };
        self.resolv_conf(&mut state, self.config.settings.dns_of(is_docker, &interface.network), gateway)
    }

    /// Makes sure that the DNS forwarder serves the gateway. Blocks.
    pub(crate) fn serve_dns(&self, gateway: Ipv4Addr) -> Result<(), Error> {
        self.start_forwarder(&mut self.state.blocking_lock(), gateway)
    }

    /// Starts the DNS forwarder for the gateway and redirects queries to it, unless there are no servers to forward to.
    fn start_forwarder(&self, state: &mut State, gateway: Ipv4Addr) -> Result<(), Error> {
        let servers = &self.config.settings.dns.get();
        if servers.is_empty() {
            return Ok(());
        }
        let Some(host) = &state.host else { return Ok(()) };
        if !state.forwarder.as_mut().is_some_and(|forwarder| forwarder.is_serving(gateway, servers)) {
            let started = DnsForwarder::start(&self.runtime, &self.config, gateway, host.range(), servers);
            let listener = redirect::listener(gateway);
            let error_context =
                format!("containers can't resolve names: can't start the DNS forwarder at {listener}");
            // The old forwarder serves until now, so that a change of the servers leaves no gap.
            state.forwarder.replace(started.context(error_context)?).into_iter().for_each(DnsForwarder::kill);
        }
        if let Err(errno) = redirect::maintain(gateway) {
            warn_once(&format!(
                "containers may not resolve names: can't write the firewall rules for DNS: {errno}"
            ));
        }
        Ok(())
    }

    /// Prepares the mapping of ports to an address in another network, for the keeper of a container there. Blocks.
    pub(crate) fn publish(
        &self,
        container: &ContainerId,
        address: Ipv4Addr,
        ports: Vec<PortMapping>,
    ) -> Result<PublishedPorts, Error> {
        let mut state = self.state.blocking_lock();
        let table = self.prepare(&mut state).map(|(host, _)| host.table());
        let table = table.inspect_err(|_| self.finish_change(&mut state))?;
        let published = PublishedPorts { table, address, ports };
        state.published.insert(container.clone(), published.clone());
        Ok(published)
    }

    /// Lets only the agents of overlay networks send packets to the VXLAN port. Blocks.
    pub(crate) fn restrict_vxlan(&self, peers: BTreeSet<Ipv4Addr>) -> Result<(), Error> {
        let Some(host) = &mut self.state.blocking_lock().host else { return Ok(()) };
        host.restrict_vxlan(self.config.settings.vxlan_port, peers)
    }

    /// Updates the isolation rules of the containers in this network. Blocks.
    pub(crate) fn isolate(&self, isolation: &Isolation) -> Result<(), Error> {
        let State { host: Some(host), containers, .. } = &mut *self.state.blocking_lock() else {
            return Ok(());
        };
        host.isolate(isolation.rules(containers.iter().map(|(id, member)| (id, member.network.address)))?)
    }

    /// Releases a container's address, and its ports in case its keeper has not done it. Its interfaces disappear with its
    /// processes. Ignores containers without an address. Blocks.
    pub(crate) fn disconnect(&self, container: &ContainerId) -> Result<(), Error> {
        let mut state = self.state.blocking_lock();
        if state.host.is_some() {
            let bridge_ports = state.containers.get(container).map(|member| member.network.published());
            let other_network_ports = state.published.get(container).map(PublishedPorts::published);
            for published in bridge_ports.into_iter().chain(other_network_ports) {
                nat::withdraw(&published).map_err(Error::of("unmap the ports of a container"))?;
            }
        }
        if state.containers.contains_key(container) {
            self.records.remove(container.as_str())?;
            state.containers.remove(container);
        }
        state.published.remove(container);
        state.connected.remove(container);
        self.finish_change(&mut state);
        Ok(())
    }

    /// Restores settings of the host's network that other programs removed, while there are containers. Blocks.
    pub(crate) fn maintain(&self) {
        let mut state = self.state.blocking_lock();
        state.stop_unused_forwarder();
        if state.is_unused() {
            return self.finish_change(&mut state);
        }
        if let Some(Err(error)) = state.gateway().map(|gateway| self.start_forwarder(&mut state, gateway)) {
            warn_once(&error_chain(&error));
        }
        if state.host.is_none() {
            return;
        }
        if let Err(error) = self.prepare(&mut state) {
            warn_once(&format!("container ports may be unreachable: {}", error_chain(&error)));
        }
        state.repair_interfaces(&self.runtime);
    }

    /// Stops the DNS forwarder if no container needs it. Blocks.
    pub(crate) fn shut_down(&self) {
        self.state.blocking_lock().stop_unused_forwarder();
    }

    /// Removes everything from the host's network if there are no containers, and announces a change of the gateway.
    fn finish_change(&self, state: &mut State) {
        if let Some(host) = &state.host
            && state.is_unused()
        {
            match host.release().and_then(|()| self.records.remove(RANGE_FILE)) {
                Ok(()) => state.host = None,
                Err(error) => warn_once(&format!(
                    "can't clean up the host's network; trying again later: {}",
                    error_chain(&error)
                )),
            }
            self.records.remove_empty();
        }
        let gateway = state.gateway();
        self.gateway.send_if_modified(|announced| std::mem::replace(announced, gateway) != gateway);
    }
}

impl State {
    /// Whether nothing needs the host's table and routes.
    fn is_unused(&self) -> bool {
        self.containers.is_empty() && self.published.is_empty()
    }

    /// The gateway, which is the same for all containers.
    fn gateway(&self) -> Option<Ipv4Addr> {
        self.containers.values().next().map(|member| member.network.gateway)
    }

    fn stop_unused_forwarder(&mut self) {
        if let Some(forwarder) = self.forwarder.take_if(|_| self.containers.is_empty()) {
            forwarder.stop();
        }
    }

    /// Connects running containers again whose interfaces were removed.
    fn repair_interfaces(&mut self, runtime: &Runtime) {
        for (container, Member { network, .. }) in &self.containers {
            if network.has_interface() {
                self.connected.insert(container.clone());
            } else if self.connected.contains(container) {
                // A container that has exited has no namespace.
                let Ok(namespace) = namespace_of(runtime, container) else { continue };
                // The keeper may have created the interface while the namespace was being opened.
                if network.has_interface() {
                    continue;
                }
                match network.reconnect(&namespace, container.as_str()) {
                    Ok(()) => tracing::info!(%container, "restored the network interface of a container"),
                    Err(error) => tracing::debug!(%container, "can't restore its network interface: {error}"),
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use runtime::RuntimeConfig;
    use serde_json::json;

    use super::*;
    use crate::config::NetworkSettings;

    #[tokio::test]
    #[ignore = "needs root"]
    async fn queries_wait_for_a_change_without_blocking_their_thread() {
        let dir = tempfile::tempdir().unwrap();
        let container = ContainerId::new("c");
        // Earlier versions recorded nothing else.
        let record = json!({"address": "10.215.0.2", "gateway": "10.215.0.1", "ipv6": false, "mtu": 1500, "table": "t",
            "ports": [{"protocol": "udp", "host_port": 31_000, "container_port": 53}], "resolv_conf": ""});
        fs::create_dir(dir.path().join("networks")).unwrap();
        fs::write(dir.path().join("networks/c"), record.to_string()).unwrap();
        let settings = NetworkSettings {
            ranges: Vec::new(),
            mtu: None,
            dns: crate::ServerList::default(),
            splits_dns: false,
            servers: crate::ServerList::default(),
            internal_clients: crate::InternalClients::Any,
            blocks_egress: false,
            dns_of_mesos: None,
            dns_of_docker: None,
            dns_of_named: Vec::new(),
            vxlan_port: 4789,
            paths: crate::OverlayPaths::default(),
            broken_tunnels: Default::default(),
            cni: None,
        };
        let isolation = runtime::Isolation::default();
        let runtime = Arc::new(
            Runtime::new(RuntimeConfig::new(dir.path()), Runtime::probe(&isolation).unwrap()).unwrap(),
        );
        let path = || dir.path().to_owned();
        let config = Arc::new(Config {
            settings,
            runtime_dir: path(),
            work_dir: path(),
            address: None,
            isolation,
            sandboxes: path(),
        });
        let bridge = Bridge::new(config, runtime, BTreeMap::new());
        let change = bridge.state.lock().await;
        // This Tokio runtime has one thread: the change can end only if `get` doesn't block it.
        let (found, ()) = tokio::join!(bridge.get(&container), async { drop(change) });
        let mut expected = record;
        expected["is_named"] = false.into();
        assert_eq!(serde_json::to_value(found).unwrap(), expected);
        assert_eq!(*bridge.gateway().borrow(), Some(Ipv4Addr::new(10, 215, 0, 1)));
        assert_eq!(bridge.container_at([10, 215, 0, 2].into()).await, Some(container));
        assert_eq!(bridge.container_at([10, 215, 0, 3].into()).await, None);
    }
}
