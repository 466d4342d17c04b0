//! Overlay networks: the agent requests addresses from the master, and keeps the networks' devices as the master
//! describes them.

mod devices;
mod ipam;
mod probes;
mod switch;
mod vxlan;

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use locking::lock;
use model::networks::WantedInterface;
use model::{ContainerId, error_chain};
use prost::Message as _;
use runtime::Runtime;
use serving::logging::warn_once;
use tokio::sync::{Notify, watch};
use wire::link;

use crate::bridge::Bridge;
use crate::config::Config;
use crate::connections::Connections;
use crate::error::Error;
use crate::isolation::Isolation;
use crate::records::RecordDir;
use devices::Devices;
pub use devices::is_overlay_container;
pub(crate) use ipam::Lease;
use ipam::{Change, Ipam, OverlayNetwork};
pub use probes::OverlayPaths;
pub(crate) use probes::{PROBE_INTERVAL, PathState};
pub(crate) use switch::OverlayInterface;

/// File with the master's last assignments.
const ASSIGNMENTS: &str = "assignments";
/// Timeout for addresses from the master.
const LEASE_TIMEOUT: Duration = Duration::from_secs(10);
/// How long a replica waits for its usual address, which its predecessor may still have.
const USUAL_ADDRESS_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct Overlay {
    config: Arc<Config>,
    runtime: Arc<Runtime>,
    bridge: Arc<Bridge>,
    isolation: Arc<Isolation>,
    connections: Arc<Connections>,
    addresses: Mutex<Addresses>,
    /// Notified when a container may get an address for which it waits.
    changes: watch::Sender<()>,
    /// Notified when the master describes a network differently than before.
    repairs: Notify,
    /// By the numbers of their networks.
    devices: Mutex<BTreeMap<u32, Arc<Mutex<Devices>>>>,
    records: RecordDir,
    /// Locked while assignments are recorded.
    saving: Mutex<()>,
    /// Receives the needs of this agent, once it has recovered.
    reports: OnceLock<Box<dyn Fn(link::NetworkNeeds) + Send + Sync>>,
}

/// Addresses of this agent and its containers. Locked for microseconds only, since the event loop needs it, too.
struct Addresses {
    ipam: Ipam,
    /// The master's last assignments.
    last: link::NetworkAssignments,
    /// Whether their record is up to date.
    is_saved: bool,
}

impl Overlay {
    /// Restores the state of an earlier agent process.
    pub(crate) fn new(
        config: Arc<Config>,
        runtime: Arc<Runtime>,
        bridge: Arc<Bridge>,
        isolation: Arc<Isolation>,
        connections: Arc<Connections>,
    ) -> Overlay {
        let records = RecordDir::new(config.runtime_dir.join("named_networks"));
        let last_assignments = records.read_all().into_iter().find(|(name, _)| name == ASSIGNMENTS);
        let last_assignments = last_assignments
            .and_then(|(_, bytes)| link::NetworkAssignments::decode(&*bytes).ok())
            .unwrap_or_default();

        let endpoint = config.address.map(|address| SocketAddrV4::new(address, config.settings.vxlan_port));
        // Without an IPv4 address the endpoint is a placeholder: `lease` refuses all overlay networks then.
        let mut ipam = Ipam::new(endpoint.unwrap_or(SocketAddrV4::new(Ipv4Addr::UNSPECIFIED, 0)));
        let mut devices: BTreeMap<u32, Arc<Mutex<Devices>>> = BTreeMap::new();
        for (container, connection) in connections.all().iter() {
            let separation = connection.service.as_ref().and_then(|member| member.separation.as_ref());
            for (position, interface) in connection.interfaces.iter().enumerate() {
                let Some((vni, device)) = interface.vni.zip(devices::device(position, interface)) else {
                    continue;
                };
                let device = OverlayInterface { separation: separation.cloned(), ..device };
                ipam.restore(container, &interface.network, device.address);
                lock(devices.entry(vni).or_default()).interfaces.insert(container.clone(), device);
            }
        }
        ipam.restore_assignments(&last_assignments);

        Overlay {
            config,
            runtime,
            bridge,
            isolation,
            connections,
            addresses: Mutex::new(Addresses { ipam, last: last_assignments, is_saved: true }),
            changes: watch::Sender::new(()),
            repairs: Notify::new(),
            devices: Mutex::new(devices),
            records,
            saving: Mutex::default(),
            reports: OnceLock::new(),
        }
    }

    /// Begins to report what the agent needs.
    pub(crate) fn report_to(&self, reports: Box<dyn Fn(link::NetworkNeeds) + Send + Sync>) {
        // Called only once.
        let _ = self.reports.set(reports);
        self.report_needs();
    }

    /// Sends the master what the agent needs, if that has changed.
    fn report_needs(&self) {
        let Some(reports) = self.reports.get() else { return };
        // The lock keeps the messages in order.
        let mut addresses = lock(&self.addresses);
        if let Some(needs) = addresses.ipam.next_needs(Instant::now()) {
            reports(needs);
        }
    }

    /// Sets the agent's part in network isolation, and sends it if it has changed.
    pub(crate) fn set_isolation_needs(&self, needs: Option<link::IsolationNeeds>) {
        lock(&self.addresses).ipam.isolation = needs;
        self.report_needs();
    }

    /// Updates the isolation rules of all networks. Blocks.
    pub(crate) fn isolate(&self) -> Result<(), Error> {
        // An error of one network must not prevent the others.
        let isolate = |network: &OverlayNetwork| {
            lock(&self.devices_of(network.vni)).isolate(&self.isolation, network, None)
        };
        let results: Vec<_> = self.networks().iter().map(isolate).collect();
        results.into_iter().collect()
    }

    /// Applies a message of the master.
    pub(crate) fn assign(&self, assignments: link::NetworkAssignments) {
        let mut addresses = lock(&self.addresses);
        let change = addresses.ipam.apply(&assignments);
        if change == Change::Nothing {
            return;
        }
        if addresses.last.networks != assignments.networks {
            addresses.last = assignments;
            addresses.is_saved = false;
        }
        drop(addresses);
        self.report_needs();
        self.changes.send_replace(());
        if change == Change::Networks {
            self.repairs.notify_one();
        }
    }

    /// Waits until the master describes a network differently than before.
    pub(crate) async fn wait_for_repairs(&self) {
        self.repairs.notified().await;
    }

    /// Sets the names of the networks in the CNI configuration.
    pub(crate) fn set_cni_networks(&self, names: Vec<String>) {
        lock(&self.addresses).ipam.set_cni_networks(names);
    }

    /// Whether a task means a CNI network by this name.
    pub(crate) fn is_cni_network(&self, name: &str) -> bool {
        lock(&self.addresses).ipam.is_cni_network(name)
    }

    /// Gives a container addresses in overlay networks. Waits for the master if the agent has none left.
    ///
    /// # Errors
    /// The master's reason, or that of this agent.
    pub(crate) async fn lease(
        &self,
        container: &ContainerId,
        wanted: &[WantedInterface],
    ) -> Result<BTreeMap<String, Lease>, Error> {
        if wanted.is_empty() {
            return Ok(BTreeMap::new());
        }
        if self.config.address.is_none() {
            let why = "overlay networks need IPv4; give this host an IPv4 address, and name it in --ip";
            return Err(Error::Unavailable(why.to_owned()));
        }

        let mut changes = self.changes.subscribe();
        for interface in wanted {
            let chosen = interface.address.as_deref().map(str::trim).filter(|address| !address.is_empty());
            let chosen = chosen.map(|address| {
                address.parse().map_err(|_| {
                    Error::Invalid(format!("'{}' is not a valid IPv4 address", address.escape_default()))
                })
            });
            lock(&self.addresses).ipam.request(
                container,
                &interface.network,
                chosen.transpose()?.or(interface.usual),
            );
        }

        // Wait a while for each interface's usual address. After that, accept any address unless the task has chosen one.
        let usual_deadline = tokio::time::Instant::now() + USUAL_ADDRESS_TIMEOUT;
        let deadline = usual_deadline + LEASE_TIMEOUT.saturating_sub(USUAL_ADDRESS_TIMEOUT);
        loop {
            let waits_for_usual = tokio::time::Instant::now() < usual_deadline;
            if !waits_for_usual {
                let flexible = wanted.iter().filter(|interface| interface.address.is_none());
                flexible
                    .for_each(|interface| lock(&self.addresses).ipam.waive(container, &interface.network));
            }

            let leases = lock(&self.addresses).ipam.assign_addresses(container);
            self.report_needs();
            if let Some(leases) = leases {
                return Ok(leases);
            }

            let wake_at = if waits_for_usual { usual_deadline } else { deadline };
            let has_timed_out = tokio::time::timeout_at(wake_at, changes.changed()).await.is_err();
            if has_timed_out && !waits_for_usual {
                return Err(Error::Unavailable(lock(&self.addresses).ipam.explain(container)));
            }
        }
    }

    /// Releases the addresses of a container.
    pub(crate) fn release(&self, container: &ContainerId) {
        if lock(&self.addresses).ipam.release(container, Instant::now()) {
            self.report_needs();
            self.changes.send_replace(());
        }
    }

    /// Lets only the agents in the same networks send VXLAN packets to this one. Blocks.
    fn restrict_vxlan(&self) -> Result<(), Error> {
        // Without networks, other programs may use the port.
        if self.networks().is_empty() {
            return Ok(());
        }
        self.bridge.restrict_vxlan(self.peers())
    }

    /// The other agents in this one's networks.
    pub(crate) fn peers(&self) -> BTreeSet<Ipv4Addr> {
        self.networks().iter().flat_map(|network| &network.peers).map(|peer| *peer.ip()).collect()
    }

    /// The networks that have devices on this host.
    fn networks(&self) -> Vec<OverlayNetwork> {
        lock(&self.addresses).ipam.networks(Instant::now()).cloned().collect()
    }

    /// Restores devices and rules that other programs have removed, and removes those of networks that the agent has left.
    /// Blocks.
    pub(crate) fn maintain(&self) {
        // The needs also change with time, when a network has had no containers for a while.
        self.report_needs();
        let problems = lock(&self.addresses).ipam.problems();
        serving::problems::set("overlay addresses", problems);

        let networks = self.networks();
        if let Err(error) = self.restrict_vxlan() {
            warn_once(&format!(
                "other hosts may send packets into overlay networks: {}",
                error_chain(&error)
            ));
        }
        for network in &networks {
            if let Err(error) = self.maintain_devices(network) {
                let why = error_chain(&error);
                warn_once(&format!("containers may not reach others in network '{}': {why}", network.name));
            }
        }

        if let Err(error) = self.remove_unused_devices(&networks) {
            warn_once(&format!(
                "can't remove the devices of a network; trying again later: {}",
                error_chain(&error)
            ));
        }
        if let Err(error) = self.save_assignments() {
            warn_once(&error_chain(&error));
        }
    }

    /// Records what the agent has in networks, if that has changed. Blocks.
    pub(crate) fn save_assignments(&self) -> Result<(), Error> {
        let _saving = lock(&self.saving);
        let mut addresses = lock(&self.addresses);
        // Set the flag before writing, so that a change during the write clears it again.
        if std::mem::replace(&mut addresses.is_saved, true) {
            return Ok(());
        }
        let last = addresses.last.clone();
        drop(addresses);
        let saved = if last.networks.is_empty() {
            self.records.remove(ASSIGNMENTS).map(|()| {
                self.connections.remove_empty();
                self.records.remove_empty();
            })
        } else {
            self.records.write(ASSIGNMENTS, &last.encode_to_vec())
        };
        saved.inspect_err(|_| lock(&self.addresses).is_saved = false)
    }

    /// Removes networks without containers at once, because the agent exits. Blocks.
    pub(crate) fn shut_down(&self) {
        let has_containers = !self.connections.all().is_empty();
        let mut addresses = lock(&self.addresses);
        addresses.ipam.forget_idle();
        if !has_containers {
            addresses.last = link::NetworkAssignments::default();
            addresses.is_saved = false;
        }
        drop(addresses);
        self.maintain();
    }
}
