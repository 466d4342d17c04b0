//! The addresses that agents, tasks, VIPs and servers have blocked, and the ports that they open.

use core::net::{IpAddr, Ipv4Addr};
use std::collections::BTreeSet;

use model::AgentId;
use model::endpoints::EndpointStatus;
use model::networks::IngressPorts;
use model::virtual_addresses::VirtualPort;
use wire::link;

use super::table::{ALL_TEAMS, Entry, OpenPort};
use crate::logic::state::State;
use crate::logic::tables::TaskKey;
use crate::logic::vips::{address_in, mappings_of};

/// The cluster's servers other than agents.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterServers {
    /// Addresses of masters and ZooKeeper servers.
    pub hosts: BTreeSet<Ipv4Addr>,
    /// Addresses of this master's host.
    pub local_addresses: BTreeSet<Ipv4Addr>,
    pub gateways: Vec<GatewayPorts>,
}

/// The ports that a gateway has announced.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct GatewayPorts {
    pub ingress: IngressPorts,
    /// The source address of its request, if it may open only ports of the host that has this address.
    pub sender: Option<IpAddr>,
}

/// Something that contributes entries.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::logic) enum Source {
    Servers,
    Agent(AgentId),
    Task(TaskKey),
    Vip(VirtualPort),
}

pub(super) fn all(state: &State) -> BTreeSet<Source> {
    let agents =
        state.agents.keys().chain(state.agents.recovered().keys()).chain(state.agents.unreachable().keys());
    let agents = agents.cloned().map(Source::Agent);
    let tasks = state.tasks.keys().cloned().map(Source::Task);
    let vips = state.vips.ports.keys().cloned().map(Source::Vip);
    [Source::Servers].into_iter().chain(agents).chain(tasks).chain(vips).collect()
}

/// Computes the current entries of a source; empty if it no longer exists.
pub(super) fn entries(
    state: &State,
    source: &Source,
    old_entries: Option<&BTreeSet<Entry>>,
) -> BTreeSet<Entry> {
    let new_entries = match source {
        Source::Servers => {
            state.networks.isolation.servers.as_ref().map(|servers| of_servers(state, servers))
        }
        Source::Agent(agent) => of_agent(state, agent, old_entries),
        Source::Task(key) => of_task(state, key),
        Source::Vip(port) => of_vip(state, port),
    };
    new_entries.unwrap_or_default()
}

/// The needs that an agent has reported on its current link.
pub(super) fn stated_needs<'a>(state: &'a State, agent: &AgentId) -> Option<&'a link::IsolationNeeds> {
    let link = state.agents.get(agent)?.link?;
    state.networks.needs.get(agent).filter(|needs| needs.link == link)?.message.isolation.as_deref()
}

/// Blocks the servers' addresses and opens the gateways' ports. A gateway with a `sender` opens only those of that host.
fn of_servers(state: &State, servers: &ClusterServers) -> BTreeSet<Entry> {
    let mut entries: BTreeSet<Entry> = servers.hosts.iter().copied().map(Entry::Blocked).collect();
    for GatewayPorts { ingress: IngressPorts { host, addresses, ports }, sender } in &servers.gateways {
        let allowed = sender.map(|sender| addresses_of_host(state, servers, sender));
        for address in allowed.as_ref().unwrap_or(addresses).intersection(addresses) {
            let open =
                OpenPort { address: address.to_bits(), gateway: host.to_bits(), ..OpenPort::default() };
            entries.extend(ports.iter().map(|&port| Entry::Open(OpenPort { port, ..open.clone() })));
        }
    }
    entries
}

/// All known addresses of the host that has this one.
fn addresses_of_host(state: &State, servers: &ClusterServers, address: IpAddr) -> BTreeSet<Ipv4Addr> {
    if address.is_loopback()
        || ipv4(address).is_some_and(|address| servers.local_addresses.contains(&address))
    {
        return servers.local_addresses.clone();
    }
    let Some(address) = ipv4(address) else { return BTreeSet::new() };
    let stated = state.networks.needs.values().filter_map(|needs| needs.message.isolation.as_ref());
    let same_host = stated.filter(|needs| needs.addresses.contains(&address.to_bits()));
    same_host
        .flat_map(|needs| &needs.addresses)
        .map(|bits| Ipv4Addr::from_bits(*bits))
        .chain([address])
        .collect()
}

/// Blocks the known addresses of an agent. Until it reports them on its current link, its earlier entries stay.
fn of_agent(
    state: &State,
    agent: &AgentId,
    old_entries: Option<&BTreeSet<Entry>>,
) -> Option<BTreeSet<Entry>> {
    let mut names = addresses_and_hostnames(state, agent)?;
    let stated = stated_needs(state, agent);
    let mut entries = BTreeSet::new();
    if stated.is_none() {
        entries.extend(old_entries.into_iter().flatten().cloned());
        // The registry stores no agent addresses except the endpoints of VXLAN devices.
        let members = state.networks.table.values().filter_map(|network| network.agents.get(agent));
        names.extend(members.map(|member| &member.endpoint));
    }
    let parsed = names.iter().filter_map(|name| name.split(':').next()?.parse::<Ipv4Addr>().ok());
    let stated = stated.iter().flat_map(|needs| &needs.addresses).map(|bits| Ipv4Addr::from_bits(*bits));
    let usable = parsed.chain(stated).filter(|address| !address.is_loopback() && !address.is_unspecified());
    entries.extend(usable.map(Entry::Blocked));
    Some(entries)
}

/// What the master's tables have of an agent's address and host name; `None` if the agent is unknown.
fn addresses_and_hostnames<'a>(state: &'a State, agent: &AgentId) -> Option<Vec<&'a String>> {
    if let Some(row) = state.agents.get(agent) {
        return Some(vec![&row.facts.address, &row.facts.info.hostname]);
    }
    if let Some(row) = state.agents.unreachable().get(agent) {
        return Some(vec![&row.address, &row.hostname]);
    }
    let info = state.agents.recovered().get(agent)?;
    Some(vec![&info.hostname])
}

/// The mapped ports of a task. They are open only while it runs: afterwards its keeper releases them, and another
/// server could bind them.
fn of_task(state: &State, key: &TaskKey) -> Option<BTreeSet<Entry>> {
    let task = state.tasks.get(key)?;
    let mut mappings = mappings_of(state, task).peekable();
    // A task without port mappings has no entries.
    mappings.peek()?;
    let endpoint = task.endpoint(&state.agents, state.agents.unreachable());
    if endpoint.status == EndpointStatus::Down {
        return None;
    }
    let address = ipv4(endpoint.host)?.to_bits();
    let team = team_of(state, key)?;
    let entries = mappings.filter_map(|mapping| {
        let port = u16::try_from(mapping.host_port).ok()?;
        Some(Entry::Open(OpenPort { team: team.clone(), address, port, is_udp: mapping.is_udp, gateway: 0 }))
    });
    Some(entries.collect())
}

/// A VIP is open to the teams of its instances, and to all teams if all of its instances share it.
fn of_vip(state: &State, port: &VirtualPort) -> Option<BTreeSet<Entry>> {
    let range = state.settings.virtual_addresses?;
    let vip = address_in(&state.vips.addresses, Some(range), &port.name)?;
    let address = ipv4(vip.address)?;
    let row = state.vips.ports.get(port)?;
    let teams: BTreeSet<String> = if row.is_shared(vip) {
        [ALL_TEAMS.to_owned()].into()
    } else {
        row.admitted(vip).filter_map(|key| team_of(state, key)).collect()
    };
    let open = teams.into_iter().map(|team| {
        Entry::Open(OpenPort {
            team,
            address: address.to_bits(),
            port: port.port,
            is_udp: port.is_udp,
            gateway: 0,
        })
    });
    // Agents already block the whole VIP range, so only an address outside of it needs an entry.
    Some(open.chain((!range.contains(address)).then_some(Entry::Blocked(address))).collect())
}

/// The top-level path of a task.
fn team_of(state: &State, key: &TaskKey) -> Option<String> {
    let task = state.tasks.find(key)?;
    Some(task.object(&state.frameworks.get(&key.framework)?.info).path.top_level().to_string())
}

fn ipv4(address: IpAddr) -> Option<Ipv4Addr> {
    match address {
        IpAddr::V4(address) => Some(address),
        IpAddr::V6(_) => None,
    }
}
