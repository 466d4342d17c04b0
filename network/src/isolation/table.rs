//! The rules of network isolation: they filter what some containers send to the cluster's hosts and to other containers.
//!
//! The rules are in the namespace that routes for a container: that of its overlay network, or the host's for the bridge
//! network. A container can't change them there, nor bypass them with raw frames. They see a packet before any DNAT, so
//! a VIP or a mapped port is judged by the address that the container used. Every packet is checked, so a change also
//! applies to open connections.
//!
//! ```text
//! chain egress     replies pass; ip saddr @containers-0 goto team-0
//! chain team-0     @open-0 and @open pass; @hosts and some ranges are rejected; the rest passes
//! ```
use std::collections::{BTreeMap, BTreeSet};
use std::net::Ipv4Addr;

use model::networks::Subnet;
use rustix::io::Errno;

use super::rules;
use crate::error::Error;
use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{self, BRIDGE, INET};
use crate::kernel::routes;
use crate::ports::TransportAddress;

/// Blocked on all hosts: link-local addresses, at which clouds serve credentials, and multicast with broadcast.
const ALWAYS_BLOCKED: [(Ipv4Addr, u8); 2] =
    [(Ipv4Addr::new(169, 254, 0, 0), 16), (Ipv4Addr::new(224, 0, 0, 0), 3)];

/// What the isolated containers of one network may reach.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct IsolationRules {
    /// The isolated containers, by team. Without any there are no rules.
    pub teams: BTreeMap<String, IsolatedTeam>,
    /// Ports that all teams reach.
    pub open: BTreeSet<TransportAddress>,
    /// Addresses that are blocked, except for open ports.
    pub hosts: BTreeSet<Ipv4Addr>,
    /// The same for ranges. Each takes a rule.
    pub ranges: BTreeSet<Subnet>,
}

/// The isolated containers of one team.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct IsolatedTeam {
    pub containers: BTreeSet<Ipv4Addr>,
    /// Ports that only this team reaches.
    pub open: BTreeSet<TransportAddress>,
    /// Whether addresses that aren't blocked are reachable. Not as long as the cluster's hosts are unknown.
    pub reaches_outside: bool,
}

impl IsolationRules {
    /// Blocks the addresses of the calling thread's host, its broadcast addresses and the bridge networks of its agents.
    pub(crate) fn block_own_host(&mut self) -> Result<(), Error> {
        let routes = Netlink::route().and_then(|socket| routes::all(&socket));
        let routes = routes.map_err(Error::of("read the host's routes"))?;
        let always = ALWAYS_BLOCKED.map(|(address, prefix)| Subnet::around(address, prefix));
        for range in routes.iter().filter_map(routes::Route::ends_on_host).chain(always) {
            match range.prefix() {
                32 => self.hosts.insert(range.network()),
                _ => self.ranges.insert(range),
            };
        }
        Ok(())
    }

    /// Whether the rules reject a team's connections to a port outside of its overlay networks.
    pub(crate) fn blocks(&self, team: &str, to: TransportAddress) -> bool {
        let Some(team) = self.teams.get(team) else { return false };
        let is_blocked =
            self.hosts.contains(&to.address) || self.ranges.iter().any(|range| range.contains(to.address));
        (is_blocked || !team.reaches_outside) && !self.open.contains(&to) && !team.open.contains(&to)
    }

    /// Whether only the elements of sets differ from those of other rules.
    fn has_chains_of(&self, other: &IsolationRules) -> bool {
        let reaches_outside = |team: &IsolatedTeam| team.reaches_outside;
        self.ranges == other.ranges
            && self.teams.values().map(reaches_outside).eq(other.teams.values().map(reaches_outside))
    }
}

/// The isolation rules in the nftables of one namespace. They stay in force without the agent.
#[derive(Debug)]
pub(crate) struct IsolationTable {
    name: String,
    /// The rules in the kernel; unknown after a restart or an error.
    written: Option<Written>,
}

#[derive(Debug)]
struct Written {
    rules: IsolationRules,
    handle: Option<u64>,
    /// It changes when a new network gets the VNI, and so the namespace, of a deleted one.
    subnet: Option<Subnet>,
}

impl IsolationTable {
    pub(crate) fn new(name: String) -> Self {
        Self { name, written: None }
    }

    /// Writes what has changed, or what another program has removed. `open_socket` works in the namespace. `subnet` is
    /// that of an overlay network.
    pub(crate) fn write(
        &mut self,
        open_socket: impl FnOnce() -> Result<Netlink, Error>,
        subnet: Option<Subnet>,
        rules: IsolationRules,
    ) -> Result<(), Error> {
        let is_table_absent = self.written.as_ref().is_some_and(|before| before.handle.is_none());
        if rules.teams.is_empty() && is_table_absent {
            return Ok(());
        }
        let handle = self.change(&open_socket()?, subnet, &rules).map_err(Error::of(
            "write the rules of network isolation, which need nftables with the families inet and bridge",
        ))?;
        self.written = Some(Written { rules, handle, subnet });
        Ok(())
    }

    /// Brings the kernel's tables in line with `rules`, or deletes them if there are no teams. Returns the resulting handle.
    fn change(
        &mut self,
        filter: &Netlink,
        subnet: Option<Subnet>,
        rules: &IsolationRules,
    ) -> Result<Option<u64>, Errno> {
        // `take` leaves the state unknown after an error, so that the next call rewrites everything.
        let before = self.written.take().filter(|before| before.subnet == subnet);
        let current_handle = nftables::table_handle(filter, INET, &self.name)?;
        if rules.teams.is_empty() {
            for family in [BRIDGE, INET] {
                nftables::delete_table(filter, family, &self.name)?;
            }
            return Ok(None);
        }

        // Update incrementally only if the kernel still has the table that was written, and its chains stay the same.
        let before = before.filter(|before| current_handle.is_some() && before.handle == current_handle);
        let before = before.as_ref().map(|before| &before.rules).filter(|before| before.has_chains_of(rules));
        if before != Some(rules) {
            rules::write_routed(filter, &self.name, subnet, before, rules)?;
            if let Some(subnet) = subnet {
                rules::write_switched(filter, &self.name, subnet, before, rules)?;
            }
        }
        nftables::table_handle(filter, INET, &self.name)
    }
}
