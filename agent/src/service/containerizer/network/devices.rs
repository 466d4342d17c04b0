//! The devices of named networks on this host.
//!
//! Each network has a namespace of its own, which belongs to a container without a command. That one has an address of
//! the built-in network, through which the network's containers reach other hosts, and ports of the host reach them. So
//! the network goes on without the agent, and is found again by the container's id.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use model::{ContainerId, error_chain};
use runtime::{
    ContainerKind, ContainerSpec, Isolation, KeeperHandle, Limits, NamedNetwork, Network, NetworkInterface,
    NetworkNamespace, NetworkSwitch,
};

use super::records::Interface;
use crate::service::containerizer::{Shared, launch};

/// Prefix of the ids of networks' own containers, before the network's number.
const PREFIX: &str = "network-";
/// Timeout for the start of a network's own container.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Limits of a network's own container, which has a single process that sleeps.
const MEMORY_LIMIT: u64 = 32 << 20;
const MAX_PROCESSES: u64 = 8;

/// Whether a container belongs to a named network, and to no task or API call.
pub(in crate::service::containerizer) fn is_of_network(container: &ContainerId) -> bool {
    vni_of(container).is_some()
}

fn vni_of(container: &ContainerId) -> Option<u32> {
    let vni = container.as_str().strip_prefix(PREFIX)?;
    vni.parse().ok().filter(|number: &u32| number.to_string() == vni)
}

fn container_of(vni: u32) -> ContainerId {
    ContainerId::new(format!("{PREFIX}{vni}"))
}

/// All named networks with devices on this host, by number.
#[derive(Default)]
pub(super) struct NetworkDevices(Mutex<BTreeMap<u32, Arc<Mutex<Devices>>>>);

#[derive(Default)]
struct Devices {
    /// None until the network is used by this process.
    open: Option<OpenNetwork>,
    /// Whether its container may exist.
    exists: bool,
    /// The interfaces of containers in the network.
    interfaces: BTreeMap<ContainerId, NetworkInterface>,
}

/// A container that is being connected, with its address.
type Starting<'a> = Option<(&'a ContainerId, Ipv4Addr)>;

struct OpenNetwork {
    switch: NetworkSwitch,
    mtu: u32,
    /// The address of its container.
    address: Ipv4Addr,
}

/// Data is valid even if a thread panicked with the lock: whatever is missing is created again.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

impl NetworkDevices {
    fn of(&self, vni: u32) -> Arc<Mutex<Devices>> {
        lock(&self.0).entry(vni).or_default().clone()
    }

    /// Adds the networks of an earlier agent process, by the ids of their containers.
    pub(super) fn restore_networks(&self, containers: impl Iterator<Item = ContainerId>) {
        containers.filter_map(|id| vni_of(&id)).for_each(|vni| lock(&self.of(vni)).exists = true);
    }

    /// Adds an interface that an earlier agent process created.
    pub(super) fn restore_interface(&self, container: &ContainerId, position: usize, interface: &Interface) {
        if let Some((vni, interface)) = interface.vni.zip(device(position, interface)) {
            lock(&self.of(vni)).interfaces.insert(container.clone(), interface);
        }
    }

    /// Connects a container with a network. Returns the address through which the host reaches the network. Blocks.
    pub(super) fn connect(
        &self,
        shared: &Shared,
        network: &NamedNetwork,
        container: &ContainerId,
        (interface, namespace): (NetworkInterface, &NetworkNamespace),
    ) -> Result<Ipv4Addr, String> {
        let devices = self.of(network.vni);
        let mut devices = lock(&devices);
        let connect = |open: &OpenNetwork| {
            let made = open.switch.connect(network, open.mtu, &interface, namespace, container.as_str());
            // A former container with this address may have left something.
            made.map(|()| open.address).inspect_err(|_| disconnect(open, &interface))
        };
        let starting = Some((container, interface.address));
        // With the network in place this is all.
        devices.isolate(shared, network, starting)?;
        let connected = devices.open.as_ref().map(connect);
        let address = match connected {
            Some(Ok(address)) => address,
            failed => {
                if let Some(Err(error)) = failed {
                    tracing::debug!(%container, "repairing network {}: {}", network.name, error_chain(&error));
                }
                connect(devices.repair(shared, network, starting)?).map_err(|error| error_chain(&error))?
            }
        };
        devices.interfaces.insert(container.clone(), interface);
        Ok(address)
    }

    /// Removes the interface of a container. Blocks.
    pub(super) fn disconnect(&self, vni: u32, container: &ContainerId) {
        let devices = self.of(vni);
        let mut devices = lock(&devices);
        if let Some(interface) = devices.interfaces.remove(container)
            && let Some(open) = &devices.open
        {
            disconnect(open, &interface);
        }
    }

    /// Restores everything of a network that another program has removed or changed. Blocks.
    pub(super) fn maintain(&self, shared: &Shared, network: &NamedNetwork) -> Result<(), String> {
        let devices = self.of(network.vni);
        let mut devices = lock(&devices);
        if !devices.exists && devices.interfaces.is_empty() {
            return Ok(());
        }
        devices.repair(shared, network, None)?;
        let Devices { open: Some(open), interfaces, .. } = &*devices else { return Ok(()) };
        let lost = interfaces.iter().filter(|(_, interface)| !open.switch.is_connected(interface));
        for (container, interface) in lost {
            // A container that is starting or has ended has no namespace.
            let id = runtime::ContainerId::new(container.as_str()).ok();
            let namespace = id.and_then(|id| shared.runtime.network_namespace(&id).ok());
            let Some(namespace) = namespace else { continue };
            let made = open.switch.connect(network, open.mtu, interface, &namespace, container.as_str());
            match made {
                Ok(()) => tracing::info!(%container, "connected again with network {}", network.name),
                Err(error) => tracing::debug!(%container, "not connected again: {}", error_chain(&error)),
            }
        }
        Ok(())
    }

    /// Updates the isolation rules of a network. Blocks.
    pub(super) fn isolate(&self, shared: &Shared, network: &NamedNetwork) -> Result<(), String> {
        lock(&self.of(network.vni)).isolate(shared, network, None)
    }

    /// Removes networks without containers that the agent has left. Blocks.
    pub(super) fn remove_unused(
        &self,
        shared: &Shared,
        is_joined: impl Fn(u32) -> bool,
    ) -> Result<(), String> {
        let all: Vec<(u32, Arc<Mutex<Devices>>)> =
            lock(&self.0).iter().map(|(vni, devices)| (*vni, devices.clone())).collect();
        for (vni, devices) in all {
            let mut devices = lock(&devices);
            if devices.exists && devices.interfaces.is_empty() && !is_joined(vni) {
                devices.open = None;
                remove(shared, vni)?;
                devices.exists = false;
            }
        }
        Ok(())
    }
}

/// The device of an interface in a named network.
fn device(position: usize, interface: &Interface) -> Option<NetworkInterface> {
    let (about, address) = (&interface.about, interface.ipv4()?);
    let (name, ports) = (about.interface.clone(), about.ports.clone());
    Some(NetworkInterface { name, address, is_default_route: position == 0, ports })
}

fn disconnect(open: &OpenNetwork, interface: &NetworkInterface) {
    if let Err(error) = open.switch.disconnect(interface) {
        // The next repair removes its ports.
        tracing::debug!("can't remove the interface with {}: {}", interface.address, error_chain(&error));
    }
}

impl Devices {
    /// Writes the isolation rules for the network's containers, and for one that is about to get an interface.
    fn isolate(
        &mut self,
        shared: &Shared,
        network: &NamedNetwork,
        starting: Starting<'_>,
    ) -> Result<(), String> {
        let Some(open) = &mut self.open else { return Ok(()) };
        let containers = self.interfaces.iter().map(|(id, interface)| (id, interface.address));
        let rules = shared.isolation.rules(shared, containers.chain(starting))?;
        open.switch.isolate(network, rules).map_err(|error| error_chain(&error))
    }

    /// Creates what is missing of a network: its container, devices and rules.
    fn repair(
        &mut self,
        shared: &Shared,
        network: &NamedNetwork,
        starting: Starting<'_>,
    ) -> Result<&OpenNetwork, String> {
        let vni = network.vni;
        let id = runtime_id(vni)?;
        let known = shared.network.find(&container_of(vni));
        let running = known.filter(|_| shared.runtime.has_keeper(&id));
        self.exists = true;
        let veth = match running {
            Some(veth) => veth,
            None => {
                // An open namespace would keep the devices of a former container.
                self.open = None;
                start(shared, vni)?
            }
        };
        let open = match self.open.take() {
            Some(open) => open,
            None => {
                let namespace = shared.runtime.network_namespace(&id);
                let namespace = namespace.map_err(|error| format!("can't open its namespace: {error}"))?;
                // Before there is a device that receives packets.
                shared.named.restrict_vxlan(shared)?;
                let switch = NetworkSwitch::new(namespace);
                // VXLAN packets leave through the interface with the agent's address.
                let mtu =
                    shared.config.networks.mtu.or_else(|| runtime::interface_mtu(*network.endpoint.ip()));
                OpenNetwork { switch, mtu: mtu.unwrap_or(veth.mtu), address: veth.address }
            }
        };
        let interfaces: Vec<NetworkInterface> = self.interfaces.values().cloned().collect();
        let maintained = open.switch.maintain(network, open.mtu, &interfaces);
        self.open = Some(open);
        // Before any container is connected to a new namespace.
        self.isolate(shared, network, starting)?;
        maintained.map_err(|error| error_chain(&error))?;
        self.open.as_ref().ok_or_else(|| "it is gone".to_owned())
    }
}

fn runtime_id(vni: u32) -> Result<runtime::ContainerId, String> {
    runtime::ContainerId::new(container_of(vni).as_str()).map_err(|error| error.to_string())
}

/// Starts the container of a network. One that was killed keeps its address, to which ports of the host lead.
fn start(shared: &Shared, vni: u32) -> Result<runtime::VethNetwork, String> {
    let (container, id) = (container_of(vni), runtime_id(vni)?);
    launch::remove(&shared.runtime, &id)?;
    let veth = match shared.network.find(&container) {
        Some(veth) => veth,
        None => shared.network.connect(&shared.runtime, &container, Vec::new(), false, false)?,
    };
    let mut spec = ContainerSpec::new(id.clone(), Vec::new());
    spec.kind = ContainerKind::Shared;
    spec.hidden = Some(shared.paths.sandboxes());
    spec.isolation = Isolation { network: Network::Veth(veth.clone()), ..shared.config.isolation.clone() };
    spec.limits =
        Limits { memory_limit_bytes: Some(MEMORY_LIMIT), pids_max: Some(MAX_PROCESSES), ..Limits::default() };
    let launched = shared.runtime.launch(&spec).and_then(|keeper| {
        let stream = keeper.into_stream();
        // Fails only for a timeout of zero.
        let _ = stream.set_read_timeout(Some(START_TIMEOUT));
        KeeperHandle::new(id, stream).wait_started()
    });
    if let Err(error) = launched {
        let why = format!("can't start its container: {}", error_chain(&error));
        return Err(remove(shared, vni).err().map_or(why.clone(), |more| format!("{why}; {more}")));
    }
    Ok(veth)
}

/// Removes the container of a network, and with it all devices.
fn remove(shared: &Shared, vni: u32) -> Result<(), String> {
    launch::remove(&shared.runtime, &runtime_id(vni)?)?;
    shared.network.disconnect(&container_of(vni))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn containers_of_networks_are_known_by_their_id() {
        assert_eq!(vni_of(&container_of(7_700_000)), Some(7_700_000));
        for other in ["network-", "network-7x", "network-07", "network-+7", "7", "a.network-7", "network-7.a"]
        {
            assert!(!is_of_network(&other.into()), "{other}");
        }
    }

    #[test]
    fn the_first_interface_has_the_default_route() {
        let about = crate::containerizer::ConnectedInterface {
            network: "web".to_owned(),
            interface: "eth5".to_owned(),
            addresses: vec!["fd00::1".parse().unwrap(), "10.0.0.4".parse().unwrap()],
            gateway: None,
            ports: Vec::new(),
        };
        let interface = Interface { about, vni: Some(7) };
        let [first, second] = [0, 1].map(|position| device(position, &interface).unwrap());
        assert_eq!((first.name.as_str(), first.address), ("eth5", Ipv4Addr::new(10, 0, 0, 4)));
        assert!(first.is_default_route && !second.is_default_route);
    }
}
