//! IPAM: which addresses this agent has and needs in overlay networks, and which container uses which. Does no I/O.
//!
//! The agent states its needs, and the master answers with blocks of addresses and single ones that tasks chose. The
//! next needs are sent only after that answer. What they don't cover is given back, so it isn't used again.

use std::collections::{BTreeMap, BTreeSet};
use std::net::{Ipv4Addr, SocketAddrV4};
use std::time::{Duration, Instant};

use model::ContainerId;
use model::networks::{AddressRange, Subnet};
use model::problems::{Problem, ProblemKind, Subject};
use wire::link;

use crate::range::parse_range;

/// Time that a network's devices are kept without containers.
const IDLE_TIMEOUT: Duration = Duration::from_secs(5 * 60);
/// Time that its blocks of addresses are kept. Meanwhile no other agent reuses them.
const ADDRESS_TIMEOUT: Duration = Duration::from_secs(10);

/// The overlay networks in which this agent has containers, or had some a short time ago.
#[derive(Debug)]
pub(super) struct Ipam {
    /// Where other agents reach the VXLAN devices of this one.
    endpoint: SocketAddrV4,
    /// Names of the networks in the CNI configuration.
    cni_networks: Vec<String>,
    /// Those of them that an operator has created as overlay networks.
    created: BTreeSet<String>,
    networks: BTreeMap<String, Network>,
    /// Sent along with the needs.
    pub(super) isolation: Option<link::IsolationNeeds>,
    pub(super) failed_probes: Vec<link::FailedProbe>,
    /// The peers whose failed probes the master has confirmed.
    pub(super) broken_paths: BTreeSet<SocketAddrV4>,
    /// The last needs that were sent, with sequence 0 before the first ones.
    sent: link::NetworkNeeds,
    is_answered: bool,
}

/// An overlay network, as one agent sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct OverlayNetwork {
    pub name: String,
    /// Its number in VXLAN packets.
    pub vni: u32,
    pub subnet: Subnet,
    /// The gateway's address, the same on all hosts.
    pub gateway: Ipv4Addr,
    /// Address and port of this agent's VXLAN device.
    pub endpoint: SocketAddrV4,
    /// Those of the other agents.
    pub peers: BTreeSet<SocketAddrV4>,
}

/// An address of a container in an overlay network.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Lease {
    pub network: OverlayNetwork,
    pub address: Ipv4Addr,
}

#[derive(Debug, Default)]
struct Network {
    /// Number, subnet and agents of the network; none until the master has sent them.
    settings: Option<OverlayNetwork>,
    /// The last assignment with settings, which a restored master adopts.
    held: Option<link::NetworkAssignment>,
    /// Addresses that the agent assigns itself, in order.
    blocks: Vec<AddressRange>,
    /// Addresses that tasks chose.
    chosen: BTreeSet<Ipv4Addr>,
    refusals: Vec<link::NetworkRefusal>,
    containers: BTreeMap<ContainerId, Claim>,
    /// The address assigned last.
    last: Option<Ipv4Addr>,
    /// When the last container left.
    idle_since: Option<Instant>,
    /// Whether the master wants to remove the network.
    is_recalled: bool,
}

/// What a container has or wants in a network.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Claim {
    /// Waits for this address, or for any one.
    Waits(Option<Ipv4Addr>),
    Has(Ipv4Addr),
}

impl Claim {
    fn address(self) -> Option<Ipv4Addr> {
        match self {
            Claim::Waits(chosen) => chosen,
            Claim::Has(address) => Some(address),
        }
    }
}

impl Ipam {
    pub(super) fn new(endpoint: SocketAddrV4) -> Ipam {
        Ipam {
            endpoint,
            cni_networks: Vec::new(),
            created: BTreeSet::new(),
            networks: BTreeMap::new(),
            isolation: None,
            failed_probes: Vec::new(),
            broken_paths: BTreeSet::new(),
            sent: link::NetworkNeeds::default(),
            is_answered: true,
        }
    }

    /// Restores a container's address from before a restart.
    pub(super) fn restore(&mut self, container: &ContainerId, network: &str, address: Ipv4Addr) {
        let network = self.networks.entry(network.to_owned()).or_default();
        network.containers.insert(container.clone(), Claim::Has(address));
        network.last = network.last.max(Some(address));
    }

    /// Restores what the agent had before a restart in the networks of its containers.
    pub(super) fn restore_assignments(&mut self, assignments: &link::NetworkAssignments) {
        for (name, network) in &mut self.networks {
            network.assign(find(assignments, name), self.endpoint);
        }
    }

    /// Sets the names of the networks in the CNI configuration.
    pub(super) fn set_cni_networks(&mut self, names: Vec<String>) {
        self.cni_networks = names;
    }

    /// Requests an address for a container: the chosen one, or any.
    pub(super) fn request(&mut self, container: &ContainerId, network: &str, chosen: Option<Ipv4Addr>) {
        let network = self.networks.entry(network.to_owned()).or_default();
        network.idle_since = None;
        network.is_recalled = false;
        network.containers.insert(container.clone(), Claim::Waits(chosen));
    }

    /// Lets a container take any address if another container or agent has the one that it waits for.
    pub(super) fn waive(&mut self, container: &ContainerId, network: &str) {
        let Some(network) = self.networks.get_mut(network) else { return };
        let Some(&Claim::Waits(Some(address))) = network.containers.get(container) else { return };
        if network.is_in_use(address)
            || network.refusals.iter().any(|refusal| refusal.address == address.to_string())
        {
            network.containers.insert(container.clone(), Claim::Waits(None));
        }
    }

    /// Assigns the addresses that a container has requested, as far as the agent has them. Returns those of all
    /// networks, by name, if none is missing.
    pub(super) fn assign_addresses(&mut self, container: &ContainerId) -> Option<BTreeMap<String, Lease>> {
        let mut leases = BTreeMap::new();
        let mut is_complete = true;
        for (name, network) in &mut self.networks {
            if !network.containers.contains_key(container) {
                continue;
            }
            match network.lease(container) {
                Some(lease) => _ = leases.insert(name.clone(), lease),
                None => is_complete = false,
            }
        }
        is_complete.then_some(leases)
    }

    /// Explains why a container lacks an address.
    pub(super) fn explain(&self, container: &ContainerId) -> String {
        let reasons =
            self.networks.iter().filter_map(|(name, network)| match network.containers.get(container)? {
                Claim::Waits(chosen) => Some(network.explain(name, *chosen)),
                Claim::Has(_) => None,
            });
        reasons.collect::<Vec<String>>().join("; ")
    }

    /// Releases the addresses of a container. Returns whether it had or wanted one.
    pub(super) fn release(&mut self, container: &ContainerId, now: Instant) -> bool {
        let mut is_known = false;
        for network in self.networks.values_mut() {
            if network.containers.remove(container).is_some() {
                is_known = true;
                network.idle_since = network.containers.is_empty().then_some(now);
            }
        }
        is_known
    }

    /// Forgets networks without containers at once. Only for the agent's shutdown, as the master isn't informed.
    pub(super) fn forget_idle(&mut self) {
        self.networks.retain(|_, network| !network.containers.is_empty());
    }

    /// Whether tasks mean a CNI network by this name: one that the agent's configuration has, and no operator created.
    pub(super) fn is_cni_network(&self, name: &str) -> bool {
        self.cni_networks.iter().any(|cni_name| cni_name == name) && !self.created.contains(name)
    }

    /// The next message to the master, if the needs have changed and the last message was answered.
    pub(super) fn next_needs(&mut self, now: Instant) -> Option<link::NetworkNeeds> {
        if !self.is_answered {
            return None;
        }

        let needed = self.networks.iter().filter(|(_, network)| network.is_needed(now));
        let mut needs: BTreeMap<&str, link::NetworkNeed> =
            needed.map(|(name, network)| (name.as_str(), network.need(name))).collect();
        for name in &self.cni_networks {
            // An empty need only asks the master whether an operator has created an overlay network with this name.
            let network = name.clone();
            needs.entry(name).or_insert(link::NetworkNeed { network, ..Default::default() });
        }

        // The old sequence number and an empty `held` make this comparable with `self.sent`.
        let needs = link::NetworkNeeds {
            sequence: self.sent.sequence,
            networks: needs.into_values().collect(),
            endpoint: self.endpoint.to_string(),
            cni_networks: self.cni_networks.clone(),
            isolation: self.isolation.clone().map(Box::new),
            failed_probes: self.failed_probes.clone(),
            ..Default::default()
        };
        if needs == self.sent {
            return None;
        }

        self.sent = link::NetworkNeeds { sequence: needs.sequence + 1, ..needs };
        self.is_answered = false;
        self.networks.values_mut().for_each(|network| network.give_back(now));
        self.networks.retain(|_, network| network.is_on_host(now));

        // The message also lists the assignments in use, which a restored master adopts.
        let held = self.networks.values().filter(|network| network.has_addresses());
        let held = held.filter_map(|network| network.held.clone()).collect();
        Some(link::NetworkNeeds { held, ..self.sent.clone() })
    }

    /// Applies a message of the master. One that doesn't belong to the last needs is ignored: it may name addresses
    /// that the agent has given back.
    pub(super) fn apply(&mut self, assignments: &link::NetworkAssignments) -> Change {
        if self.sent.sequence == 0 || assignments.sequence != self.sent.sequence {
            return Change::Nothing;
        }
        self.is_answered = true;
        self.broken_paths = assignments.broken_paths.iter().filter_map(|peer| peer.parse().ok()).collect();
        let is_created = |name: &&String| !find(assignments, name).subnet.is_empty();
        self.created = self.cni_networks.iter().filter(is_created).cloned().collect();
        let mut change = Change::Addresses;
        for (name, network) in &mut self.networks {
            if network.assign(find(assignments, name), self.endpoint) {
                change = Change::Networks;
            }
        }
        // Devices belong to a VNI. Forget an idle network whose VNI now belongs to another network: it was deleted.
        self.networks.retain(|name, network| {
            let vni = network.settings.as_ref().map(|settings| settings.vni);
            let is_successor =
                |other: &link::NetworkAssignment| other.network != *name && Some(other.vni) == vni;
            !network.containers.is_empty() || !assignments.networks.iter().any(is_successor)
        });
        change
    }

    /// The running containers whose addresses the master refuses: it has assigned them again while this agent was away.
    pub(super) fn problems(&self) -> Vec<Problem> {
        let problem = |(name, network): (&String, &Network)| {
            let is_used = |refusal: &&link::NetworkRefusal| {
                refusal.address.parse().is_ok_and(|address| network.is_in_use(address))
            };
            let refusal = network.refusals.iter().find(is_used)?;
            // Keep only the first clause of the master's reason; this problem has its own remedy.
            let why = refusal.reason.split(';').next()?;
            let cause = format!("a running container has the address {}, but {why}", refusal.address);
            let remedy = "replace this host's tasks in the network with `tepui task kill TASK`";
            Some(Problem::critical(
                ProblemKind::AddressConflict,
                Subject::new("network", name),
                cause,
                remedy,
            ))
        };
        self.networks.iter().filter_map(problem).collect()
    }

    /// The agents on other hosts that share a network with this one, and one of each host. The master doesn't update the
    /// peers of a network that is no longer needed.
    pub(super) fn remote_peers(&self, now: Instant) -> BTreeSet<SocketAddrV4> {
        let needed = self.networks.values().filter(|network| network.is_needed(now));
        let peers = needed.flat_map(|network| &network.settings).flat_map(|settings| &settings.peers);
        let remote = peers.filter(|peer| peer.ip() != self.endpoint.ip() && !peer.ip().is_loopback());
        let by_host: BTreeMap<Ipv4Addr, SocketAddrV4> = remote.map(|peer| (*peer.ip(), *peer)).collect();
        by_host.into_values().collect()
    }

    /// The networks that have devices on this host.
    pub(super) fn networks(&self, now: Instant) -> impl Iterator<Item = &OverlayNetwork> {
        let on_host = self.networks.values().filter(move |network| network.is_on_host(now));
        on_host.filter_map(|network| network.settings.as_ref())
    }
}

/// What a message of the master changes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Change {
    Nothing,
    /// The agent's addresses, at most.
    Addresses,
    /// Also a network itself, such as its list of agents.
    Networks,
}

/// What the agent has in a network; nothing if that isn't listed.
fn find(assignments: &link::NetworkAssignments, name: &str) -> link::NetworkAssignment {
    assignments.networks.iter().find(|assigned| assigned.network == name).cloned().unwrap_or_default()
}

impl Network {
    /// Replaces the agent's addresses in this network. The settings stay if the master sends none, so that containers stay
    /// connected. Returns whether the settings have changed.
    fn assign(&mut self, assigned: link::NetworkAssignment, endpoint: SocketAddrV4) -> bool {
        let block = |block: &link::AddressBlock| {
            Some(AddressRange { first: block.first.parse().ok()?, last: block.last.parse().ok()? })
        };
        self.blocks = assigned.blocks.iter().filter_map(block).collect();
        self.blocks.sort_unstable();
        self.is_recalled |= assigned.is_recalled && self.containers.is_empty();
        self.chosen = assigned.chosen.iter().filter_map(|address| address.parse().ok()).collect();
        if !assigned.subnet.is_empty() {
            self.held =
                Some(link::NetworkAssignment { peers: Vec::new(), refusals: Vec::new(), ..assigned.clone() });
        }
        self.refusals = assigned.refusals;
        let (Ok(subnet), Ok(gateway)) = (parse_range(&assigned.subnet), assigned.gateway.parse()) else {
            return false;
        };
        let peers = assigned.peers.iter().filter_map(|peer| peer.parse().ok()).collect();
        let link::NetworkAssignment { network: name, vni, .. } = assigned;
        let settings = Some(OverlayNetwork { name, vni, subnet, gateway, endpoint, peers });
        let is_change = self.settings != settings;
        self.settings = settings;
        is_change
    }

    fn has_addresses(&self) -> bool {
        !self.blocks.is_empty() || self.containers.values().any(|claim| matches!(claim, Claim::Has(_)))
    }

    /// Whether it has containers, or had some within this time.
    fn is_used(&self, now: Instant, timeout: Duration) -> bool {
        let is_recent = |since| now.duration_since(since) < timeout;
        let was_used_recently = self.settings.is_some() && self.idle_since.is_some_and(is_recent);
        !self.containers.is_empty() || was_used_recently
    }

    /// Whether the agent needs addresses.
    fn is_needed(&self, now: Instant) -> bool {
        !self.is_recalled && self.is_used(now, ADDRESS_TIMEOUT)
    }

    /// Whether the network has devices on this host.
    fn is_on_host(&self, now: Instant) -> bool {
        self.is_used(now, IDLE_TIMEOUT)
    }

    /// Forgets the addresses that the needs don't cover.
    fn give_back(&mut self, now: Instant) {
        if !self.is_needed(now) {
            self.blocks.clear();
        }
        let used: BTreeSet<Ipv4Addr> = self.addresses().collect();
        self.chosen.retain(|address| used.contains(address));
    }

    fn is_in_block(&self, address: Ipv4Addr) -> bool {
        self.blocks.iter().any(|block| block.contains(address))
    }

    /// All addresses that containers have or have chosen.
    fn addresses(&self) -> impl Iterator<Item = Ipv4Addr> {
        self.containers.values().filter_map(|claim| claim.address())
    }

    /// What to ask the master for: the number of addresses needed from blocks, and the single ones outside of the blocks.
    fn need(&self, name: &str) -> link::NetworkNeed {
        let claimed: BTreeSet<Ipv4Addr> = self.addresses().collect();
        let (in_blocks, chosen): (Vec<Ipv4Addr>, Vec<Ipv4Addr>) =
            claimed.into_iter().partition(|address| self.is_in_block(*address));
        let waiting_for_any = self.containers.values().filter(|claim| **claim == Claim::Waits(None)).count();
        link::NetworkNeed {
            network: name.to_owned(),
            addresses: u32::try_from(in_blocks.len() + waiting_for_any).unwrap_or(u32::MAX),
            chosen: chosen.iter().map(ToString::to_string).collect(),
        }
    }

    /// The container's address, which is assigned now if it waits for one that is free.
    fn lease(&mut self, container: &ContainerId) -> Option<Lease> {
        let network = self.settings.clone()?;
        let address = match *self.containers.get(container)? {
            Claim::Has(address) => return Some(Lease { network, address }),
            Claim::Waits(Some(chosen)) => {
                let is_assigned_to_agent = self.is_in_block(chosen) || self.chosen.contains(&chosen);
                if !is_assigned_to_agent || self.is_in_use(chosen) {
                    return None;
                }
                chosen
            }
            Claim::Waits(None) => {
                let free = self.next_free()?;
                self.last = Some(free);
                free
            }
        };
        self.containers.insert(container.clone(), Claim::Has(address));
        Some(Lease { network, address })
    }

    fn is_in_use(&self, address: Ipv4Addr) -> bool {
        self.containers.values().any(|claim| *claim == Claim::Has(address))
    }

    /// The next free address after the one assigned last, wrapping around: so an address is reused as late as possible.
    fn next_free(&self) -> Option<Ipv4Addr> {
        let taken: BTreeSet<Ipv4Addr> = self.addresses().collect();
        let candidates = || self.blocks.iter().flat_map(|block| block.first..=block.last);
        let later = candidates().filter(|address| self.last.is_none_or(|last| *address > last));
        later.chain(candidates()).find(|address| !taken.contains(address))
    }

    /// Explains why a container has no address yet.
    fn explain(&self, name: &str, chosen: Option<Ipv4Addr>) -> String {
        if let Some(address) = chosen.filter(|address| self.is_in_use(*address)) {
            return format!("address {address} of {name} is in use by another container on this host");
        }
        let chosen_text = chosen.map(|address| address.to_string()).unwrap_or_default();
        let refusals = || self.refusals.iter();
        // Prefer the refusal of this address. One with an empty address applies to any.
        let specific = refusals().find(|refusal| refusal.address == chosen_text);
        match specific.or_else(|| refusals().find(|refusal| refusal.address.is_empty())) {
            Some(refusal) => refusal.reason.clone(),
            None => format!(
                "the master has not assigned an address of {name} in time; if this repeats, look at the master's log, and \
                 whether master and agents have the same version"
            ),
        }
    }
}

#[cfg(test)]
mod tests;
