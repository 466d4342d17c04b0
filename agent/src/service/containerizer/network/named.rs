//! The agent's part of named networks: it requests addresses from the master, keeps the networks' devices as the master
//! describes them, and knows which containers are connected. CNI networks are here as far as they are the same.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddrV4};
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use model::ContainerId;
use model::networks::WantedInterface;
use runtime::{NamedNetwork, PublishedPorts};
use tokio::sync::{Notify, mpsc, watch};
use wire::link;

use super::addresses::{AgentNetworks, Change, Lease};
use super::devices::NetworkDevices;
use super::records::{Connection, NetworkRecords};
use crate::config::Config;
use crate::containerizer::{EventSink, ExecutorSocket};
use crate::logic::Event;
use crate::service::containerizer::Shared;
use crate::service::isolate::warn_once;

/// Timeout for addresses from the master.
const LEASE_TIMEOUT: Duration = Duration::from_secs(10);

pub(crate) struct NamedNetworks {
    /// Where other agents reach the VXLAN devices of this one; none without an IPv4 address.
    endpoint: Option<SocketAddrV4>,
    addresses: Mutex<Addresses>,
    /// Notified when a container may get an address for which it waits.
    changes: watch::Sender<()>,
    /// Notified when the master describes a network differently than before.
    repairs: Notify,
    pub(super) devices: NetworkDevices,
    /// Containers in named networks and those of CNI.
    containers: Mutex<BTreeMap<ContainerId, Connection>>,
    pub(super) records: NetworkRecords,
    /// Locked while assignments are recorded.
    saving: Mutex<()>,
    /// Receives the needs of this agent, once it has recovered.
    reports: OnceLock<EventSink>,
    /// Receives sockets in the networks of custom executors.
    pub(super) sockets: OnceLock<mpsc::UnboundedSender<ExecutorSocket>>,
}

/// Addresses of this agent and its containers. Locked for microseconds only, since the event loop needs it, too.
struct Addresses {
    networks: AgentNetworks,
    /// The master's last assignments.
    last: link::NetworkAssignments,
    /// Whether their record is up to date.
    is_saved: bool,
}

fn endpoint(config: &Config) -> Option<SocketAddrV4> {
    match config.endpoint().ip() {
        IpAddr::V4(address) => Some(SocketAddrV4::new(address, config.networks.vxlan_port)),
        IpAddr::V6(_) => None,
    }
}

impl NamedNetworks {
    /// Restores the state of an earlier agent process.
    pub(crate) fn new(config: &Config) -> NamedNetworks {
        let records = NetworkRecords::new(&config.runtime_dir);
        let (containers, last) = (records.containers(), records.assignments());
        let (endpoint, devices) = (endpoint(config), NetworkDevices::default());
        let mut networks =
            AgentNetworks::new(endpoint.unwrap_or(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0)));
        for (container, connection) in &containers {
            for (position, interface) in connection.interfaces.iter().enumerate() {
                devices.restore_interface(container, position, interface);
                if let (Some(_), Some(IpAddr::V4(address))) =
                    (interface.vni, interface.about.addresses.first())
                {
                    networks.restore(container, &interface.about.network, *address);
                }
            }
        }
        networks.restore_assignments(&last);
        NamedNetworks {
            endpoint,
            addresses: Mutex::new(Addresses { networks, last, is_saved: true }),
            changes: watch::Sender::new(()),
            repairs: Notify::new(),
            devices,
            containers: Mutex::new(containers),
            records,
            saving: Mutex::default(),
            reports: OnceLock::new(),
            sockets: OnceLock::new(),
        }
    }

    /// Data is valid even if a thread panicked with the lock, as for the next one.
    fn addresses(&self) -> MutexGuard<'_, Addresses> {
        self.addresses.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn containers(&self) -> MutexGuard<'_, BTreeMap<ContainerId, Connection>> {
        self.containers.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Ports of the host that lead into connected containers.
    pub(crate) fn published(&self) -> BTreeMap<ContainerId, PublishedPorts> {
        let containers = self.containers();
        let published =
            containers.iter().filter_map(|(id, found)| Some((id.clone(), found.published.clone()?)));
        published.collect()
    }

    /// Ports of the host that lead to containers in CNI networks. Plugins may map them without the agent's table.
    pub(super) fn cni_ports(&self) -> Vec<PublishedPorts> {
        let containers = self.containers();
        let interfaces = containers.values().flat_map(|connection| &connection.interfaces);
        let ports = interfaces.filter(|interface| interface.vni.is_none()).filter_map(|interface| {
            let (address, ports) = (interface.ipv4()?, interface.about.ports.clone());
            Some(PublishedPorts { table: String::new(), address, ports })
        });
        ports.collect()
    }

    /// The sockets of executors from now on. Called only once.
    pub(crate) fn executor_sockets(&self) -> mpsc::UnboundedReceiver<ExecutorSocket> {
        let (sender, sockets) = mpsc::unbounded_channel();
        let _ = self.sockets.set(sender);
        sockets
    }

    /// Finds the networks' own containers that an earlier agent process started. Blocks.
    pub(in crate::service::containerizer) fn recover(&self, shared: &Shared) {
        let running = shared.runtime.containers();
        let running = running.iter().map(|id| ContainerId::new(id.as_str()));
        self.devices.restore_networks(running.chain(shared.network.containers()));
    }

    /// Begins to report what the agent needs.
    pub(crate) fn report_to(&self, reports: EventSink) {
        // Called only once.
        let _ = self.reports.set(reports);
        self.report_needs();
    }

    /// Sends the master what the agent needs, if that has changed.
    fn report_needs(&self) {
        let Some(reports) = self.reports.get() else { return };
        // The lock keeps the messages in order.
        let mut addresses = self.addresses();
        if let Some(needs) = addresses.networks.next_needs(Instant::now()) {
            reports.send(Event::NetworksNeeded(Box::new(needs)));
        }
    }

    /// Sets the agent's part in network isolation, and sends it if it has changed.
    pub(super) fn set_isolation_needs(&self, needs: Option<link::IsolationNeeds>) {
        self.addresses().networks.isolation = needs;
        self.report_needs();
    }

    /// Updates the isolation rules of all networks. Blocks.
    pub(super) fn isolate(&self, shared: &Shared) -> Result<(), String> {
        // An error of one network must not prevent the others.
        let all: Vec<_> =
            self.networks().iter().map(|network| self.devices.isolate(shared, network)).collect();
        all.into_iter().collect()
    }

    /// Applies a message of the master.
    pub(crate) fn assign(&self, assignments: link::NetworkAssignments) {
        let mut addresses = self.addresses();
        let change = addresses.networks.apply(&assignments);
        if change == Change::Nothing {
            return;
        }
        if addresses.last.networks != assignments.networks {
            (addresses.last, addresses.is_saved) = (assignments, false);
        }
        drop(addresses);
        self.report_needs();
        self.changes.send_replace(());
        if change == Change::Networks {
            self.repairs.notify_one();
        }
    }

    /// Waits until the master describes a network differently than before.
    pub(super) async fn wait_for_repairs(&self) {
        self.repairs.notified().await;
    }

    /// Whether a task means a CNI network by this name.
    pub(super) fn is_cni_network(&self, name: &str) -> bool {
        self.addresses().networks.is_cni_network(name)
    }

    /// Gives a container addresses in named networks. Waits for the master if the agent has none left.
    ///
    /// # Errors
    /// The master's reason, or that of this agent.
    pub(super) async fn lease(
        &self,
        container: &ContainerId,
        wanted: &[WantedInterface],
    ) -> Result<BTreeMap<String, Lease>, String> {
        if wanted.is_empty() {
            return Ok(BTreeMap::new());
        }
        if self.endpoint.is_none() {
            return Err(
                "networks across agents need IPv4; start the agent with --advertise_ip and an IPv4 address"
                    .to_owned(),
            );
        }
        let mut changes = self.changes.subscribe();
        for one in wanted {
            let chosen = one.address.as_deref().map(str::trim).filter(|address| !address.is_empty());
            let chosen = chosen.map(|address| {
                address.parse().map_err(|_| format!("'{}' is no IPv4 address", address.escape_default()))
            });
            self.addresses().networks.request(container, &one.network, chosen.transpose()?);
        }
        let deadline = tokio::time::Instant::now() + LEASE_TIMEOUT;
        loop {
            let leases = self.addresses().networks.assign_addresses(container);
            self.report_needs();
            if let Some(leases) = leases {
                return Ok(leases);
            }
            if tokio::time::timeout_at(deadline, changes.changed()).await.is_err() {
                return Err(self.addresses().networks.explain(container));
            }
        }
    }

    /// Releases the addresses of a container.
    pub(super) fn release(&self, container: &ContainerId) {
        if self.addresses().networks.release(container, Instant::now()) {
            self.report_needs();
            self.changes.send_replace(());
        }
    }

    /// Lets only the agents in the same networks send VXLAN packets to this one. Blocks.
    pub(super) fn restrict_vxlan(&self, shared: &Shared) -> Result<(), String> {
        let networks = self.networks();
        // Without networks, other programs may use the port.
        if networks.is_empty() {
            return Ok(());
        }
        let peers: BTreeSet<Ipv4Addr> =
            networks.iter().flat_map(|network| &network.peers).map(|peer| *peer.ip()).collect();
        shared.network.restrict_vxlan(&peers)
    }

    /// The networks that have devices on this host.
    fn networks(&self) -> Vec<NamedNetwork> {
        self.addresses().networks.networks(Instant::now()).cloned().collect()
    }

    /// Restores devices and rules that other programs have removed, removes those of networks that the agent has left,
    /// and looks for changes of the CNI configuration. Blocks.
    pub(in crate::service::containerizer) fn maintain(&self, shared: &Shared) {
        if let Some(cni) = &shared.cni {
            let names = cni.names();
            self.addresses().networks.set_cni_networks(names);
        }
        // Also after a network had no containers for some time.
        self.report_needs();
        let networks = self.networks();
        if let Err(why) = self.restrict_vxlan(shared) {
            warn_once(&format!("other hosts may send packets into named networks: {why}"));
        }
        for network in &networks {
            if let Err(why) = self.devices.maintain(shared, network) {
                warn_once(&format!("containers may not reach others in network '{}': {why}", network.name));
            }
        }
        let is_joined = |vni| networks.iter().any(|network| network.vni == vni);
        if let Err(why) = self.devices.remove_unused(shared, is_joined) {
            warn_once(&format!("can't remove the devices of a network; trying again later: {why}"));
        }
        if let Err(why) = self.save_assignments() {
            warn_once(&why);
        }
    }

    /// Records what the agent has in networks, if that has changed. Blocks.
    pub(super) fn save_assignments(&self) -> Result<(), String> {
        let _saving = self.saving.lock().unwrap_or_else(PoisonError::into_inner);
        let mut addresses = self.addresses();
        if std::mem::replace(&mut addresses.is_saved, true) {
            return Ok(());
        }
        let last = addresses.last.clone();
        drop(addresses);
        self.records.save_assignments(&last).inspect_err(|_| self.addresses().is_saved = false)
    }

    /// Removes networks without containers at once, because the agent ends. Blocks.
    pub(in crate::service::containerizer) fn leave_unused(&self, shared: &Shared) {
        let has_containers = !self.containers().is_empty();
        let mut addresses = self.addresses();
        addresses.networks.forget_idle();
        if !has_containers {
            (addresses.last, addresses.is_saved) = (link::NetworkAssignments::default(), false);
        }
        drop(addresses);
        self.maintain(shared);
    }
}
