//! The built-in network: an address for each container with a network of its own, and port mappings from the host.
//!
//! A container's keeper creates its interfaces and ports, which last as long as the keeper. This file manages what all
//! containers share: their range of addresses, and the firewall table that maps ports, also those of containers in
//! other networks. The address of each container is recorded in the runtime directory, which like all of this lasts until
//! the host is restarted. Without containers nothing is left on the host.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;

use model::{ContainerId, error_chain};
use runtime::{DnsForwarder, HostNetwork, NetworkError, PortMapping, PublishedPorts, Runtime, VethNetwork};
use serde_json::Value;
use tokio::sync::{Mutex, watch};

use super::records::RecordDir;
use super::{devices, dns};
use crate::config::{ContainerNetworks, Dns};
use crate::service::containerizer::Shared;
use crate::service::isolate::warn_once;

/// File with the address range. No container has such an id.
const RANGE_FILE: &str = "range";
/// Key in the record of a container whose task named the network.
const IS_NAMED: &str = "is_named";

/// The built-in network of an agent.
pub(crate) struct BuiltInNetwork {
    settings: ContainerNetworks,
    records: RecordDir,
    /// Locked during changes of the host's network, which may take long: async code has to wait with `lock().await`.
    state: Mutex<State>,
    /// The gateway, as long as there are containers.
    gateway: watch::Sender<Option<Ipv4Addr>>,
}

/// A container in the network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Member {
    pub(super) network: VethNetwork,
    /// Whether its task named the network.
    pub(super) is_named: bool,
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
    relay: Option<DnsForwarder>,
    /// The address assigned last.
    last: Option<Ipv4Addr>,
}

impl BuiltInNetwork {
    /// Restores the state of an earlier agent process, with the ports of containers in other networks.
    pub(crate) fn new(
        settings: ContainerNetworks,
        runtime_dir: &Path,
        published: BTreeMap<ContainerId, PublishedPorts>,
    ) -> BuiltInNetwork {
        let records = RecordDir::new(runtime_dir.join("networks"));
        let mut state = State { published, ..State::default() };
        for (name, text) in records.read_all() {
            if name == RANGE_FILE {
                let range = std::str::from_utf8(&text).ok().and_then(|text| text.parse().ok());
                state.host = range.map(|range| HostNetwork::resume(range, settings.mtu));
            } else if let Some(member) = Member::read(&text) {
                state.containers.insert(ContainerId::new(name), member);
            }
        }
        state.connected = state.containers.keys().cloned().collect();
        state.last = state.containers.values().map(|member| member.network.address).max();
        let gateway = watch::Sender::new(state.gateway());
        BuiltInNetwork { settings, records, state: Mutex::new(state), gateway }
    }

    /// The gateway of all containers; none without containers.
    pub(in crate::service::containerizer) fn gateway(&self) -> watch::Receiver<Option<Ipv4Addr>> {
        self.gateway.subscribe()
    }

    /// The container with this address. Those in a named network share the address of that, so none of them is found.
    pub(in crate::service::containerizer) async fn container_at(
        &self,
        address: IpAddr,
    ) -> Option<ContainerId> {
        let state = self.state.lock().await;
        let mut containers = state.containers.iter().filter(|(id, _)| !devices::is_of_network(id));
        let found = containers.find(|(_, member)| member.network.addresses().contains(&address));
        found.map(|(id, _)| id.clone())
    }

    /// The containers with an address, with those of named networks. Blocks.
    pub(super) fn containers(&self) -> Vec<ContainerId> {
        self.state.blocking_lock().containers.keys().cloned().collect()
    }

    /// The network of a container, if it uses this one.
    pub(super) async fn of(&self, container: &ContainerId) -> Option<Member> {
        self.state.lock().await.containers.get(container).cloned()
    }

    /// The same for blocking code.
    pub(super) fn find(&self, container: &ContainerId) -> Option<VethNetwork> {
        self.state.blocking_lock().containers.get(container).map(|member| member.network.clone())
    }

    /// Assigns an address to a container, and returns what its keeper needs to map ports. Blocks.
    pub(super) fn connect(
        &self,
        runtime: &Runtime,
        container: &ContainerId,
        ports: Vec<PortMapping>,
        docker: bool,
        is_named: bool,
    ) -> Result<VethNetwork, String> {
        let mut state = self.state.blocking_lock();
        let connected = self.add(runtime, &mut state, container, ports, docker, is_named);
        self.release_unused(&mut state);
        self.publish_gateway(&state);
        connected
    }

    /// Creates what all containers share. Returns whether they can have IPv6.
    fn prepare(&self, state: &mut State) -> Result<bool, String> {
        let failed = |error: NetworkError| error_chain(&error);
        if state.host.is_none() {
            let host = HostNetwork::claim(&self.settings.ranges, self.settings.mtu).map_err(failed)?;
            let range = host.range();
            state.host = Some(host);
            self.records.write(RANGE_FILE, range.to_string().as_bytes())?;
        }
        state.maintain().map_err(failed)
    }

    fn add(
        &self,
        runtime: &Runtime,
        state: &mut State,
        container: &ContainerId,
        ports: Vec<PortMapping>,
        docker: bool,
        is_named: bool,
    ) -> Result<VethNetwork, String> {
        let ipv6 = self.prepare(state)?;
        let State { host: Some(host), containers, last, .. } = state else {
            return Err("it is gone".to_owned());
        };
        let taken = |address: Ipv4Addr| containers.values().any(|other| other.network.address == address);
        let network = host.veth(*last, taken, ports);
        let mut network = network.ok_or_else(|| format!("all addresses of {} are in use", host.range()))?;
        network.ipv6 = ipv6;
        let dns = if docker { &self.settings.dns_of_docker } else { &self.settings.dns_of_mesos };
        network.resolv_conf = self.resolv_conf(runtime, dns.as_ref(), Some(network.gateway), state);
        let member = Member { network: network.clone(), is_named };
        self.records.write(container.as_str(), &member.record()?)?;
        state.last = Some(network.address);
        state.containers.insert(container.clone(), member);
        Ok(network)
    }

    /// Content of `/etc/resolv.conf`, by the operator's settings for a network, if there are any. `gateway` is that of
    /// containers that reach it.
    fn resolv_conf(
        &self,
        runtime: &Runtime,
        dns: Option<&Dns>,
        gateway: Option<Ipv4Addr>,
        state: &mut State,
    ) -> String {
        if let Some(dns) = dns {
            return dns::of_operator(dns);
        }
        if let Some(gateway) = gateway.filter(|_| !self.settings.dns.is_empty()) {
            let is_relayed = state.relay(runtime, gateway, &self.settings.dns).is_ok();
            return dns::of_gateway(gateway, is_relayed);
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

    /// Content of `/etc/resolv.conf` in a named network, whose containers may reach the gateway of this one. Blocks.
    pub(super) fn resolv_conf_in(
        &self,
        runtime: &Runtime,
        network: &str,
        docker: bool,
        reaches_gateway: bool,
    ) -> String {
        let mut state = self.state.blocking_lock();
        let gateway = state.gateway().filter(|_| reaches_gateway);
        self.resolv_conf(runtime, self.settings.dns_of(docker, network), gateway, &mut state)
    }

    /// Prepares the mapping of ports to an address in another network, for the keeper of a container there. Blocks.
    pub(super) fn publish(
        &self,
        container: &ContainerId,
        address: Ipv4Addr,
        ports: Vec<PortMapping>,
    ) -> Result<PublishedPorts, String> {
        let mut state = self.state.blocking_lock();
        if let Err(why) = self.prepare(&mut state) {
            self.release_unused(&mut state);
            return Err(why);
        }
        let table = state.host.as_ref().map(HostNetwork::table).unwrap_or_default();
        let published = PublishedPorts { table, address, ports };
        state.published.insert(container.clone(), published.clone());
        Ok(published)
    }

    /// Lets only the agents of named networks send packets to the VXLAN port. Blocks.
    pub(super) fn restrict_vxlan(&self, peers: &BTreeSet<Ipv4Addr>) -> Result<(), String> {
        let state = self.state.blocking_lock();
        let Some(host) = &state.host else { return Ok(()) };
        host.restrict_vxlan(self.settings.vxlan_port, peers).map_err(|error| error_chain(&error))
    }

    /// Updates the isolation rules of the containers in this network. Blocks.
    pub(super) fn isolate(&self, shared: &Shared) -> Result<(), String> {
        let state = self.state.blocking_lock();
        let Some(host) = &state.host else { return Ok(()) };
        let containers = state.containers.iter().map(|(id, member)| (id, member.network.address));
        host.isolate(shared.isolation.rules(shared, containers)?).map_err(|error| error_chain(&error))
    }

    /// Releases a container's address and ports. Ignores containers without an address. Blocks.
    pub(super) fn disconnect(&self, container: &ContainerId) -> Result<(), String> {
        let mut state = self.state.blocking_lock();
        let failed = |error: NetworkError| error_chain(&error);
        if let Some(host) = &state.host {
            state
                .containers
                .get(container)
                .map_or(Ok(()), |found| host.disconnect(&found.network))
                .map_err(failed)?;
            state.published.get(container).map_or(Ok(()), |ports| host.withdraw(ports)).map_err(failed)?;
        }
        if state.containers.contains_key(container) {
            self.records.remove(container.as_str())?;
            state.containers.remove(container);
        }
        state.published.remove(container);
        state.connected.remove(container);
        self.release_unused(&mut state);
        self.publish_gateway(&state);
        Ok(())
    }

    fn publish_gateway(&self, state: &State) {
        let gateway = state.gateway();
        self.gateway.send_if_modified(|have| std::mem::replace(have, gateway) != gateway);
    }

    /// Restores settings of the host's network that other programs removed, while there are containers. Blocks.
    pub(in crate::service::containerizer) fn maintain(&self, runtime: &Runtime) {
        let mut state = self.state.blocking_lock();
        state.stop_unused_relay();
        if state.is_unused() {
            return self.release_unused(&mut state);
        }
        let relayed = state.gateway().map(|gateway| state.relay(runtime, gateway, &self.settings.dns));
        if let Some(Err(why)) = relayed {
            warn_once(&why);
        }
        if let Err(error) = state.maintain() {
            warn_once(&format!("the ports of containers may not be reached: {}", error_chain(&error)));
        }
        state.repair_interfaces(runtime);
    }

    /// Stops the DNS forwarder if no container needs it, because the agent exits. Blocks.
    pub(in crate::service::containerizer) fn leave_unused(&self) {
        self.state.blocking_lock().stop_unused_relay();
    }

    /// Removes everything from the host's network if there are no containers.
    fn release_unused(&self, state: &mut State) {
        let Some(host) = state.host.as_ref().filter(|_| state.is_unused()) else { return };
        let released = host.release().map_err(|error| error_chain(&error));
        match released.and_then(|()| self.records.remove(RANGE_FILE)) {
            Ok(()) => state.host = None,
            Err(why) => {
                warn_once(&format!("can't clean up the host's network; trying again later: {why}"));
            }
        }
        self.records.remove_empty();
    }
}

impl Member {
    fn read(record: &[u8]) -> Option<Member> {
        let record: Value = serde_json::from_slice(record).ok()?;
        let is_named = record[IS_NAMED] == true;
        Some(Member { network: serde_json::from_value(record).ok()?, is_named })
    }

    fn record(&self) -> Result<Vec<u8>, String> {
        let mut record = serde_json::to_value(&self.network).map_err(|error| error.to_string())?;
        record[IS_NAMED] = self.is_named.into();
        Ok(record.to_string().into_bytes())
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

    fn stop_unused_relay(&mut self) {
        if let Some(relay) = self.relay.take_if(|_| self.containers.is_empty()) {
            relay.stop();
        }
    }

    /// Starts the DNS forwarder at the gateway, unless it runs there or there are no servers to forward to.
    fn relay(&mut self, runtime: &Runtime, gateway: Ipv4Addr, servers: &[SocketAddr]) -> Result<(), String> {
        let Some(host) = self.host.as_ref().filter(|_| !servers.is_empty()) else { return Ok(()) };
        if self.relay.as_mut().is_some_and(|relay| relay.is_serving(gateway)) {
            return Ok(());
        }
        self.relay.take().into_iter().for_each(DnsForwarder::stop);
        let started = runtime.start_dns_forwarder(gateway, host.range(), servers);
        self.relay = Some(started.map_err(|error| match error.kind() {
            io::ErrorKind::AddrInUse => format!(
                "another program listens on port 53 of {gateway}, probably since it takes all addresses of this host, so \
                 that it answers containers instead of those in --dns; `ss -anp` shows which one"
            ),
            _ => format!("containers can't resolve names: can't start the DNS forwarder on port 53 of {gateway}: {error}"),
        })?);
        Ok(())
    }

    /// Connects running containers again whose interfaces were removed.
    fn repair_interfaces(&mut self, runtime: &Runtime) {
        let Some(host) = &self.host else { return };
        for (container, Member { network, .. }) in &self.containers {
            if host.has_interface(network) {
                self.connected.insert(container.clone());
            } else if self.connected.contains(container) {
                // A container that has ended has no namespace.
                let id = runtime::ContainerId::new(container.as_str()).ok();
                let namespace = id.and_then(|id| runtime.network_namespace(&id).ok());
                let Some(namespace) = namespace else { continue };
                match host.repair_interface(network, &namespace, container.as_str()) {
                    Ok(_) => tracing::info!(%container, "restored the network interface of a container"),
                    Err(error) => tracing::debug!(%container, "not connected: {}", error_chain(&error)),
                }
            }
        }
    }

    /// Repairs the host's network. Returns whether containers can have IPv6.
    fn maintain(&self) -> Result<bool, NetworkError> {
        let Some(host) = &self.host else { return Ok(false) };
        let containers = self.containers.values().map(|member| &member.network);
        let found = host.maintain(containers, self.published.values())?;
        found.advice.iter().for_each(|advice| warn_once(advice));
        Ok(found.ipv6)
    }
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[tokio::test]
    async fn who_asks_while_the_network_is_changed_holds_no_thread() {
        let dir = tempfile::tempdir().unwrap();
        let (container, address) = (ContainerId::new("c"), Ipv4Addr::new(10, 215, 0, 2));
        let written = VethNetwork {
            address,
            gateway: Ipv4Addr::new(10, 215, 0, 1),
            ipv6: false,
            mtu: 1500,
            table: "t".to_owned(),
            ports: Vec::new(),
            resolv_conf: String::new(),
        };
        fs::create_dir(dir.path().join("networks")).unwrap();
        fs::write(dir.path().join("networks/c"), serde_json::to_vec(&written).unwrap()).unwrap();
        let settings = ContainerNetworks {
            ranges: Vec::new(),
            mtu: None,
            dns: Vec::new(),
            dns_of_mesos: None,
            dns_of_docker: None,
            dns_of_named: Vec::new(),
            vxlan_port: 4789,
            cni: None,
        };
        let network = BuiltInNetwork::new(settings, dir.path(), BTreeMap::new());
        let change = network.state.lock().await;
        // This Tokio runtime has one thread: the change can end only if `of` doesn't block it.
        let (found, ()) = tokio::join!(network.of(&container), async { drop(change) });
        // Earlier versions recorded nothing else.
        assert_eq!(found, Some(Member { network: written.clone(), is_named: false }));
        let named = Member { network: written, is_named: true };
        assert_eq!(Member::read(&named.record().unwrap()), Some(named));
        assert_eq!(*network.gateway().borrow(), Some(Ipv4Addr::new(10, 215, 0, 1)));
        assert_eq!(network.container_at(address.into()).await, Some(container));
        assert_eq!(network.container_at([10, 215, 0, 3].into()).await, None);
    }
}
