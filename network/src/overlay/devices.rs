//! The devices of overlay networks on this host.
//!
//! Each network has a namespace of its own, which belongs to a container without a command. That one has an address of
//! the bridge network, through which the network's containers reach other hosts, and ports of the host reach them. So
//! the network goes on without the agent, and is found again by the container's id.

use std::collections::BTreeMap;
use std::net::Ipv4Addr;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use locking::lock;
use model::{ContainerId, error_chain};
use runtime::{ContainerKind, ContainerSpec, KeeperHandle, Limits, NetworkNamespace};

use super::Overlay;
use super::ipam::OverlayNetwork;
use super::switch::{OverlayInterface, Switch};
use crate::bridge::{BridgeRequest, VethNetwork, namespace_of};
use crate::connections::Interface;
use crate::error::{Context as _, Error};
use crate::isolation::Isolation;
use crate::kernel::links::interface_mtu;
use crate::plugin;
use crate::separation::Separation;

/// Prefix of the ids of networks' own containers, before the network's number.
const PREFIX: &str = "network-";
/// The number in the id of the container that relays published ports. No network has it.
const RELAY: u32 = 0;
/// Timeout for the start of a network's own container.
const START_TIMEOUT: Duration = Duration::from_secs(10);
/// Limits of a network's own container, which has a single process that sleeps.
const MEMORY_LIMIT: u64 = 32 << 20;
const MAX_PROCESSES: u64 = 8;
/// Context of errors while removing a network's own container.
const REMOVE: &str = "can't remove its container";

/// Whether a container holds the namespace of an overlay network, and belongs to no task or API call.
#[must_use]
pub fn is_overlay_container(container: &ContainerId) -> bool {
    vni_of(container).is_some()
}

/// The VNI in an id such as `network-7`. Other spellings of the number, such as `007` or `+7`, don't count.
fn vni_of(container: &ContainerId) -> Option<u32> {
    let vni = container.as_str().strip_prefix(PREFIX)?;
    vni.parse().ok().filter(|number: &u32| number.to_string() == vni)
}

fn container_of(vni: u32) -> ContainerId {
    ContainerId::new(format!("{PREFIX}{vni}"))
}

/// The devices of one network.
#[derive(Default)]
pub(super) struct Devices {
    /// None until the network is used by this process.
    open: Option<OpenNetwork>,
    /// Whether its container may exist.
    exists: bool,
    /// The interfaces of containers in the network.
    pub(super) interfaces: BTreeMap<ContainerId, OverlayInterface>,
}

/// A container that is being connected, with its address.
type Starting<'a> = Option<(&'a ContainerId, Ipv4Addr)>;

struct OpenNetwork {
    switch: Switch,
    mtu: u32,
    /// The address of its container.
    address: Ipv4Addr,
}

impl Overlay {
    pub(super) fn devices_of(&self, vni: u32) -> Arc<Mutex<Devices>> {
        lock(&self.devices).entry(vni).or_default().clone()
    }

    /// Finds the networks' own containers that an earlier agent process started. Blocks.
    pub(crate) fn recover(&self) {
        let running = self.runtime.containers().into_iter().map(|id| ContainerId::new(id.as_str()));
        for vni in running.chain(self.bridge.containers()).filter_map(|id| vni_of(&id)) {
            // The relay is not a network: if it were marked as existing, it would be removed as unused.
            lock(&self.devices_of(vni)).exists = vni != RELAY;
        }
    }

    /// The namespace and address of the relay for published ports, which is started if necessary. Blocks.
    pub(crate) fn open_relay(&self) -> Result<(NetworkNamespace, Ipv4Addr), Error> {
        let id = runtime_id(RELAY);
        let veth = match self.bridge.blocking_get(&container_of(RELAY)) {
            Some(running) if self.runtime.has_keeper(&id) => running.network,
            _ => self.start_container(RELAY)?,
        };
        Ok((self.runtime.network_namespace(&id).context("can't open its namespace")?, veth.address))
    }

    /// Removes the relay, if there is one. Blocks.
    pub(crate) fn remove_relay(&self) -> Result<(), Error> {
        self.bridge.blocking_get(&container_of(RELAY)).map_or(Ok(()), |_| self.remove_container(RELAY))
    }

    /// Creates an interface in a container's namespace. Returns the address through which the host reaches the network.
    /// Blocks.
    pub(crate) fn connect(
        &self,
        container: &ContainerId,
        namespace: &NetworkNamespace,
        network: &OverlayNetwork,
        interface: OverlayInterface,
    ) -> Result<Ipv4Addr, Error> {
        let devices = self.devices_of(network.vni);
        let mut devices = lock(&devices);
        let connect = |open: &OpenNetwork| {
            let connected = open.switch.connect(network, open.mtu, &interface, namespace, container.as_str());
            // After a failure, remove the interface and its ports: a former container with this address may have left them.
            connected.map(|()| open.address).inspect_err(|_| disconnect(open, &interface))
        };

        let starting = Some((container, interface.address));
        // Fast path: isolate and connect. The network is repaired only if it isn't open yet, or the connection fails.
        devices.isolate(&self.isolation, network, starting)?;
        // The rules of a former container with this address would drop the new one's frames.
        devices.separate(network)?;

        let address = match devices.open.as_ref().map(connect) {
            Some(Ok(address)) => address,
            failed => {
                if let Some(Err(error)) = failed {
                    tracing::debug!(%container, "repairing network {}: {}", network.name, error_chain(&error));
                }
                connect(self.repair(&mut devices, network, starting)?)?
            }
        };
        devices.interfaces.insert(container.clone(), interface);
        Ok(address)
    }

    /// Changes whom a container is separated from, in all of its networks. Blocks.
    pub(crate) fn separate(&self, container: &ContainerId, separation: &Separation) -> Result<(), Error> {
        let interfaces = self.connections.get(container).unwrap_or_default().interfaces;
        let networks = self.networks();
        for vni in interfaces.iter().filter_map(|interface| interface.vni) {
            let network = networks.iter().find(|network| network.vni == vni).ok_or_else(|| {
                Error::Unavailable(format!(
                    "can't separate a container in the unknown network with VNI {vni}"
                ))
            })?;
            let devices = self.devices_of(vni);
            let mut devices = lock(&devices);
            if let Some(interface) = devices.interfaces.get_mut(container) {
                interface.separation = Some(separation.clone());
            }
            // A network that a restarted agent hasn't opened yet gets the rules with its first repair.
            devices.separate(network)?;
        }
        Ok(())
    }

    /// Removes the interface of a container. Blocks.
    pub(crate) fn disconnect(&self, vni: u32, container: &ContainerId) {
        let devices = self.devices_of(vni);
        let mut devices = lock(&devices);
        if let Some(interface) = devices.interfaces.remove(container)
            && let Some(open) = &devices.open
            && open.switch.release(&interface).is_err()
        {
            disconnect(open, &interface);
        }
    }

    /// Restores everything of a network that another program has removed or changed. Blocks.
    pub(super) fn maintain_devices(&self, network: &OverlayNetwork) -> Result<(), Error> {
        let devices = self.devices_of(network.vni);
        let mut devices = lock(&devices);
        if !devices.exists && devices.interfaces.is_empty() {
            return Ok(());
        }
        self.repair(&mut devices, network, None)?;
        let Devices { open: Some(open), interfaces, .. } = &*devices else { return Ok(()) };
        let lost = interfaces.iter().filter(|(_, interface)| !open.switch.is_connected(interface));
        for (container, interface) in lost {
            // A container that is starting or has exited has no namespace.
            let Ok(namespace) = namespace_of(&self.runtime, container) else { continue };
            match open.switch.connect(network, open.mtu, interface, &namespace, container.as_str()) {
                Ok(()) => tracing::info!(%container, "reconnected to network {}", network.name),
                Err(error) => tracing::debug!(%container, "failed to reconnect: {}", error_chain(&error)),
            }
        }
        Ok(())
    }

    /// Removes networks without containers that the agent has left. Blocks.
    pub(super) fn remove_unused_devices(&self, joined: &[OverlayNetwork]) -> Result<(), Error> {
        let devices_by_vni = lock(&self.devices).clone();
        for (vni, devices) in devices_by_vni {
            let mut devices = lock(&devices);
            if devices.exists
                && devices.interfaces.is_empty()
                && joined.iter().all(|network| network.vni != vni)
            {
                devices.open = None;
                self.remove_container(vni)?;
                devices.exists = false;
            }
        }
        Ok(())
    }

    /// Creates what is missing of a network: its container, devices and rules.
    fn repair<'a>(
        &self,
        devices: &'a mut Devices,
        network: &OverlayNetwork,
        starting: Starting<'_>,
    ) -> Result<&'a OpenNetwork, Error> {
        let id = runtime_id(network.vni);
        let member = self.bridge.blocking_get(&container_of(network.vni));
        devices.exists = true;
        let veth = match member {
            Some(running) if self.runtime.has_keeper(&id) => running.network,
            _ => {
                // An open namespace would keep the devices of a former container.
                devices.open = None;
                self.start_container(network.vni)?
            }
        };

        let open = match devices.open.take() {
            Some(open) => open,
            None => {
                let namespace = self.runtime.network_namespace(&id).context("can't open its namespace")?;
                // Restrict the senders before a VXLAN device exists that receives their packets.
                self.restrict_vxlan()?;
                // VXLAN packets leave through the interface with the agent's address.
                let mtu = self.config.settings.mtu.or_else(|| interface_mtu(*network.endpoint.ip()));
                OpenNetwork {
                    switch: Switch::new(namespace),
                    mtu: mtu.unwrap_or(veth.mtu),
                    address: veth.address,
                }
            }
        };

        let interfaces: Vec<OverlayInterface> = devices.interfaces.values().cloned().collect();
        let maintained = open.switch.maintain(network, open.mtu, &interfaces);
        devices.open = Some(open);

        // Write the isolation rules before any container is connected to a new namespace.
        let isolated = devices.isolate(&self.isolation, network, starting);
        devices.separate(network).and(isolated)?;
        maintained.map(|()| devices.open.as_ref().expect("it was set above"))
    }

    /// Starts the container of a network. One that was killed keeps its address, to which ports of the host lead.
    fn start_container(&self, vni: u32) -> Result<VethNetwork, Error> {
        let id = runtime_id(vni);
        // Clean up what an earlier container with this id has left.
        self.runtime.destroy(&id).context(REMOVE)?;
        let member = match self.bridge.blocking_get(&container_of(vni)) {
            Some(member) => member,
            None => self.bridge.connect(&container_of(vni), BridgeRequest::default())?,
        };

        let mut spec = ContainerSpec::new(id.clone(), Vec::new());
        spec.kind = ContainerKind::Shared;
        // The relay may start before the agent has had a task.
        spec.hidden = Some(self.config.sandboxes.clone()).filter(|sandboxes| sandboxes.exists());
        spec.isolation = runtime::Isolation {
            network: plugin::bridge_network(&member.network),
            ..self.config.isolation.clone()
        };
        spec.limits = Limits {
            memory_limit_bytes: Some(MEMORY_LIMIT),
            pids_max: Some(MAX_PROCESSES),
            ..Limits::default()
        };

        let launched = self.runtime.launch(&spec).and_then(|keeper| {
            let stream = keeper.into_stream();
            // Fails only for a timeout of zero.
            let _ = stream.set_read_timeout(Some(START_TIMEOUT));
            KeeperHandle::new(id, stream).wait_started()
        });
        if let Err(error) = launched {
            let cleanup_error = self
                .remove_container(vni)
                .err()
                .map(|cleanup_error| format!("; {}", error_chain(&cleanup_error)));
            let why = format!(
                "can't start its container: {}{}",
                error_chain(&error),
                cleanup_error.unwrap_or_default()
            );
            return Err(Error::Unavailable(why));
        }
        Ok(member.network)
    }

    /// Removes the container of a network, and with it all devices.
    fn remove_container(&self, vni: u32) -> Result<(), Error> {
        self.runtime.destroy(&runtime_id(vni)).context(REMOVE)?;
        self.bridge.disconnect(&container_of(vni))
    }
}

impl Devices {
    /// Writes the separation rules for the network's containers.
    fn separate(&mut self, network: &OverlayNetwork) -> Result<(), Error> {
        let Some(open) = &mut self.open else { return Ok(()) };
        open.switch.separate(network, self.interfaces.values())
    }

    /// Writes the isolation rules for the network's containers, and for one that is about to get an interface.
    pub(super) fn isolate(
        &mut self,
        isolation: &Isolation,
        network: &OverlayNetwork,
        starting: Starting<'_>,
    ) -> Result<(), Error> {
        let Some(open) = &mut self.open else { return Ok(()) };
        let containers = self.interfaces.iter().map(|(id, interface)| (id, interface.address));
        open.switch.isolate(network, isolation.rules(containers.chain(starting))?)
    }
}

/// The device of the interface at a position in its container.
pub(super) fn device(position: usize, interface: &Interface) -> Option<OverlayInterface> {
    let Interface { name, ports, .. } = interface.clone();
    Some(OverlayInterface {
        name,
        address: interface.ipv4()?,
        is_default_route: position == 0,
        ports,
        separation: None,
    })
}

/// Removes a container's interface and ports. A failure is only logged.
fn disconnect(open: &OpenNetwork, interface: &OverlayInterface) {
    if let Err(error) = open.switch.disconnect(interface) {
        // The next repair removes its ports.
        tracing::debug!("can't remove the interface with {}: {}", interface.address, error_chain(&error));
    }
}

fn runtime_id(vni: u32) -> runtime::ContainerId {
    runtime::ContainerId::new(container_of(vni).as_str()).expect("a word and a number are a valid id")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn network_containers_are_recognized_by_id() {
        assert_eq!(vni_of(&container_of(7_700_000)), Some(7_700_000));
        for other in ["network-", "network-7x", "network-07", "network-+7", "7", "a.network-7", "network-7.a"]
        {
            assert!(!is_overlay_container(&other.into()), "{other}");
        }
    }

    #[test]
    fn the_first_interface_has_the_default_route() {
        let interface = Interface {
            network: "web".to_owned(),
            vni: Some(7),
            name: "eth5".to_owned(),
            addresses: vec!["fd00::1".parse().unwrap(), "10.0.0.4".parse().unwrap()],
            gateway: None,
            ports: Vec::new(),
        };
        let [first, second] = [0, 1].map(|position| device(position, &interface).unwrap());
        assert_eq!((first.name.as_str(), first.address), ("eth5", Ipv4Addr::new(10, 0, 0, 4)));
        assert!(first.is_default_route && !second.is_default_route);
    }
}
