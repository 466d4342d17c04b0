//! Plans the agents of `tepui dev`: their names, addresses and shares of this machine's resources. Pure.

use std::net::Ipv4Addr;
use std::ops::RangeInclusive;

use model::resources::{Amount, Ranges, names, parse};
use model::{Resources, Role};

/// DC/OS: the role of agents that clients outside the cluster can reach. Only apps that request this role run there.
pub const PUBLIC_ROLE: &str = "slave_public";
/// DC/OS: the attribute of these agents.
pub const PUBLIC_ATTRIBUTE: &str = "public_ip:true";
/// Mesos: the default ports of an agent. Apps that don't need fixed ports get theirs from here.
pub const RANDOM_PORTS: RangeInclusive<u16> = 31_000..=32_000;
/// The VXLAN ports of agents begin here. They end below [`RANDOM_PORTS`], which tasks may have as UDP ports.
const FIRST_VXLAN_PORT: u16 = 11_000;

/// Settings of one agent.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct AgentPlan {
    /// Whether the agent has the role [`PUBLIC_ROLE`].
    pub is_public: bool,
    /// Number among the agents of its kind, from 1.
    number: u8,
    /// Index among all agents, from 0, and their total number.
    place: (u32, u32),
    /// Whether the agent offers the ports below [`RANDOM_PORTS`], which users request by number. Only one agent of the
    /// machine does.
    has_low_ports: bool,
}

impl AgentPlan {
    /// Plans `normal` normal agents and `public` public ones.
    pub fn all(normal: u8, public: u8) -> Vec<AgentPlan> {
        let kind = |is_public: bool, count: u8| (1..=count).map(move |number| (is_public, number));
        let agent_count = u32::from(normal) + u32::from(public);
        let plan = |(place, (is_public, number))| AgentPlan {
            is_public,
            number,
            place: (place, agent_count),
            // The first public agent gets them, or the first normal one if there is no public agent.
            has_low_ports: number == 1 && is_public == (public > 0),
        };
        (0..).zip(kind(false, normal).chain(kind(true, public))).map(plan).collect()
    }

    /// Whether there are other agents.
    pub fn shares_host(&self) -> bool {
        self.place.1 > 1
    }

    /// Name of the agent's directory.
    pub fn name(&self) -> String {
        let kind = if self.is_public { "public-agent" } else { "agent" };
        if self.number == 1 { kind.to_owned() } else { format!("{kind}-{}", self.number) }
    }

    /// Suffix that makes names unique to this agent.
    pub fn suffix(&self) -> String {
        match (self.is_public, self.number) {
            (false, 1) => String::new(),
            (false, number) => format!("-{number}"),
            (true, 1) => "-public".to_owned(),
            (true, number) => format!("-public-{number}"),
        }
    }

    /// Address that the agent listens on. Each agent has its own, so that apps see different hosts.
    pub fn ip(&self) -> Ipv4Addr {
        Ipv4Addr::new(127, 0, 0, self.ip_number())
    }

    /// Last byte of the agent's addresses.
    pub fn ip_number(&self) -> u8 {
        if self.is_public { 100 + self.number } else { self.number }
    }

    /// UDP port of the agent's VXLAN devices. All agents of a host need different ones, also those of other clusters,
    /// whose masters have another port than `master_port`.
    pub fn vxlan_port(&self, master_port: u16) -> u16 {
        // Masters have even ports unless the user chooses one.
        // A block of 200 ports for each of 100 master ports, with one port per `ip_number`.
        FIRST_VXLAN_PORT + master_port / 2 % 100 * 200 + u16::from(self.ip_number())
    }

    /// The agent's `--resources`: all processors, and its share of memory, disk and ports. Resources from the user
    /// apply to each agent, except ports, which are shared out.
    pub fn resources(&self, flag_value: &str, host: &Resources) -> String {
        if flag_value.trim_start().starts_with('[') || flag_value.trim().contains('\n') {
            // JSON or the content of a file, which the agent parses itself.
            return flag_value.to_owned();
        }
        let parts = flag_value.split(';').map(str::trim).filter(|part| !part.is_empty());
        let mut parts: Vec<String> = parts.map(|part| self.with_own_ports(part)).collect();
        let user_resources = names(flag_value);
        let missing = ["mem", "disk"].into_iter().filter(|name| !user_resources.contains(*name));
        parts.extend(missing.map(|name| {
            let amount = host.scalar(name).as_f64() / f64::from(self.place.1);
            format!("{name}:{}", amount.floor())
        }));
        if !user_resources.contains("ports") {
            let (first, last) = (u64::from(*RANDOM_PORTS.start()), u64::from(*RANDOM_PORTS.end()));
            let mut ports = self.share_of(&Ranges::one(first, last));
            if self.has_low_ports {
                ports.add(&Ranges::one(1, first - 1));
            }
            parts.push(format!("ports:{ports}"));
        }
        parts.join(";")
    }

    /// A resource as the user gave it; ports are reduced to this agent's share.
    fn with_own_ports(&self, part: &str) -> String {
        let parsed = parse(part, &Role::star()).unwrap_or_default();
        let ranges = parsed.iter().find_map(|resource| match &resource.amount {
            Amount::Ranges(ranges) => Some(ranges),
            _ => None,
        });
        match (ranges, part.split_once(':')) {
            (Some(ranges), Some((name, _))) => format!("{name}:{}", self.share_of(ranges)),
            _ => part.to_owned(),
        }
    }

    /// This agent's share of some ports. The shares of all agents differ by at most one port.
    fn share_of(&self, ports: &Ranges) -> Ranges {
        let count: u64 = ports.pairs().iter().map(|(begin, end)| end - begin + 1).sum();
        let index = u64::from(self.place.0);
        let agent_count = u64::from(self.place.1);
        // With all ports numbered from 0 across their ranges, this agent gets those in `from..to`.
        let from = (count * index).div_ceil(agent_count);
        let to = (count * (index + 1)).div_ceil(agent_count);
        let mut range_start = 0;
        let mut share = Vec::new();
        for &(begin, end) in ports.pairs() {
            let range_end = range_start + end - begin + 1;
            let (first, last) = (from.max(range_start), to.min(range_end));
            if first < last {
                share.push((begin + first - range_start, begin + last - range_start - 1));
            }
            range_start = range_end;
        }
        Ranges::from_pairs(share)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    fn shares(normal: u8, public: u8, given: &str) -> Vec<String> {
        let host = parse("cpus:4;mem:3001;disk:9000", &Role::star()).unwrap();
        AgentPlan::all(normal, public).iter().map(|plan| plan.resources(given, &host)).collect()
    }

    #[test]
    fn agents_share_the_machine() {
        for (normal, public, given, expected) in [
            (1, 0, "", &["mem:3001;disk:9000;ports:[1-32000]"][..]),
            (0, 0, "", &[]),
            (2, 0, "", &["mem:1500;disk:4500;ports:[1-31500]", "mem:1500;disk:4500;ports:[31501-32000]"]),
            (
                1,
                1,
                "",
                &[
                    "mem:1500;disk:4500;ports:[31000-31500]",
                    "mem:1500;disk:4500;ports:[1-30999, 31501-32000]",
                ],
            ),
            (
                2,
                0,
                "cpus:0; mem(web):64;disk:1;ports:[80-80, 90-92]",
                &[
                    "cpus:0;mem(web):64;disk:1;ports:[80-80, 90-90]",
                    "cpus:0;mem(web):64;disk:1;ports:[91-92]",
                ],
            ),
            (2, 0, "mem:1;disk:1;ports:[80-80]", &["mem:1;disk:1;ports:[80-80]", "mem:1;disk:1;ports:[]"]),
            // The agent reports the error.
            (1, 0, "mem;disk:x;ports:y", &["mem;disk:x;ports:y;mem:3001"]),
            (1, 0, r#"[{"name": "cpus"}]"#, &[r#"[{"name": "cpus"}]"#]),
        ] {
            assert_eq!(shares(normal, public, given), expected, "{normal} {public} {given}");
        }
    }

    #[test]
    fn vxlan_ports_are_unique_on_a_host() {
        let ports = [5050, 5052, 5054].map(|master| {
            let plans = AgentPlan::all(99, 99);
            plans.iter().map(|plan| plan.vxlan_port(master)).collect::<BTreeSet<u16>>()
        });
        let all: BTreeSet<u16> = ports.iter().flatten().copied().collect();
        assert_eq!(all.len(), 3 * 198);
        let plans = AgentPlan::all(0, 99);
        let last = (0..=u16::MAX).map(|master| plans[98].vxlan_port(master)).max();
        assert!(last < Some(*RANDOM_PORTS.start()), "{last:?}");
    }

    #[test]
    fn each_agent_has_a_unique_name_and_address() {
        let plans = AgentPlan::all(2, 2);
        let described: Vec<String> =
            plans.iter().map(|plan| format!("{} {} {}", plan.name(), plan.suffix(), plan.ip())).collect();
        assert_eq!(
            described,
            [
                "agent  127.0.0.1",
                "agent-2 -2 127.0.0.2",
                "public-agent -public 127.0.0.101",
                "public-agent-2 -public-2 127.0.0.102",
            ]
        );
    }
}
