//! The labels by which tasks get service addresses and published ports.

use core::net::{Ipv4Addr, SocketAddrV4};
use std::fmt;

use serde::{Deserialize, Serialize};
use wire::v1;

/// Label with the name of a task's stack.
pub const STACK_LABEL: &str = "tepui.stack";
/// Further DNS names of a task in its group's domain, separated by commas.
pub const ALIASES_LABEL: &str = "tepui.aliases";
/// Marks a Compose service that behaves as on one host: see `docs/workloads/compose.md`.
pub const ONE_HOST_LABEL: &str = "tepui.stack.one_host";
/// Marks the task of a service whose names resolve to its only instance.
pub const SOLE_INSTANCE_LABEL: &str = "tepui.sole_instance";
/// With `dnsrr`, the names of a service resolve to its instances.
pub const ENDPOINT_MODE_LABEL: &str = "tepui.endpoint_mode";
/// With `true`, a service meets other stacks in its first network too. All stacks of a team have the same one.
pub const EXTERNAL_NETWORK_LABEL: &str = "tepui.external_network";
/// Label of a port mapping with its [`Publication`].
pub const PUBLISH_LABEL: &str = "tepui.publish";
/// Label of a port mapping that exists only for ingress, although Marathon gives it a `hostPort` in a bridge network.
pub const INGRESS_ONLY_LABEL: &str = "tepui.ingress_only";
/// The CPU request of a service that sets none, in thousandths. Docker reserves nothing.
pub const NOMINAL_CPU_MILLI: u32 = 10;
/// Docker: the address of the embedded DNS server.
pub const RESOLVER: Ipv4Addr = Ipv4Addr::new(127, 0, 0, 11);

/// The default ports of the cluster's servers and agents above 1023.
const CLUSTER_PORTS: [u16; 11] = [2181, 2888, 3888, 4400, 4789, 5050, 5051, 5055, 8000, 8080, 8123];

/// Whether a port is privileged or the cluster's own, so that restricted teams can't publish it.
pub fn is_reserved_port(port: u16) -> bool {
    port < 1024 || CLUSTER_PORTS.contains(&port)
}

/// The DNS domain of a stack's apps: `web.shop.marathon.mesos` for `shop/web`.
pub fn stack_domain(stack: &str) -> String {
    format!("{}.marathon.mesos", stack.rsplit('/').collect::<Vec<_>>().join("."))
}

/// The value of the last label with a key.
pub fn label<'a>(labels: Option<&'a v1::Labels>, key: &str) -> Option<&'a str> {
    labels?.labels.iter().rfind(|label| label.key == key).map(v1::Label::value)
}

/// Whether a Docker parameter adds the stack's domain to the DNS search list. Compose services of all versions have it.
pub fn searches_stack(stack: &str, key: &str, value: &str) -> bool {
    key == "dns-search" && value == stack_domain(stack)
}

/// The stack of a task that is a Compose service.
pub fn stack_of<'a>(
    labels: Option<&'a v1::Labels>,
    container: Option<&v1::ContainerInfo>,
) -> Option<&'a str> {
    let stack = label(labels, STACK_LABEL)?;
    let mut parameters = container?.docker.as_ref()?.parameters.iter();
    parameters.any(|parameter| searches_stack(stack, &parameter.key, &parameter.value)).then_some(stack)
}

/// Whether a service shares its network at `index` with other stacks. The first network is shared only if a label says so.
pub fn is_external_network(labels: Option<&v1::Labels>, index: usize) -> bool {
    index > 0 || label(labels, EXTERNAL_NETWORK_LABEL) == Some("true")
}

/// Where a port is published: `3000` on every agent, `127.0.0.1:3000` or `0.0.0.0:3000` on the instance's host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Publication {
    /// The port, not 0.
    pub port: u16,
    /// The address on the instance's host.
    pub address: Option<Ipv4Addr>,
}

impl Publication {
    /// Parses the value of [`PUBLISH_LABEL`].
    pub fn parse(text: &str) -> Option<Publication> {
        let parsed = match text.trim().parse::<SocketAddrV4>() {
            Ok(socket) => Publication { port: socket.port(), address: Some(*socket.ip()) },
            Err(_) => Publication { port: text.trim().parse().ok()?, address: None },
        };
        (parsed.port > 0).then_some(parsed)
    }

    /// The published ports of a task.
    pub fn of_task(discovery: Option<&v1::DiscoveryInfo>) -> impl Iterator<Item = (Publication, &v1::Port)> {
        let ports = discovery.into_iter().flat_map(|info| &info.ports).flat_map(|list| &list.ports);
        ports
            .filter_map(|port| Some((Publication::parse(label(port.labels.as_ref(), PUBLISH_LABEL)?)?, port)))
    }

    /// The address to bind.
    pub fn socket(self) -> SocketAddrV4 {
        SocketAddrV4::new(self.address.unwrap_or(Ipv4Addr::UNSPECIFIED), self.port)
    }

    /// Whether both would conflict on one host with the same protocol: the port is equal, and the addresses overlap.
    pub fn overlaps(self, other: Publication) -> bool {
        let [address, other_address] = [self, other].map(|publication| *publication.socket().ip());
        self.port == other.port
            && (address == other_address || address.is_unspecified() || other_address.is_unspecified())
    }
}

impl fmt::Display for Publication {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.address {
            Some(address) => write!(f, "{address}:{}", self.port),
            None => write!(f, "{}", self.port),
        }
    }
}

/// Maximum number of ports in one request for an agent's `/ports`.
pub const MAX_CHECKED_PORTS: usize = 100;

/// An agent's response to `/ports`.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct PortReport {
    /// The requested ports that are in use, as the request names them.
    pub taken: Vec<String>,
    /// Those with an address that is the host's own, other than a loopback address.
    pub local: Vec<String>,
    /// Those that the host's firewall closes to all or most clients, such as `80/tcp`.
    pub closed: Vec<String>,
    /// The closed ones that a rule denies explicitly.
    pub denied: Vec<String>,
    /// How to open the closed ones.
    pub remedies: Vec<String>,
    /// The platform of the host's images, such as `linux/amd64`.
    pub platform: String,
    /// Capability flag, always set: commands of level 1 read it. Delete it at level 3.
    pub keeps_files: bool,
    /// Whether the agent enforces [`crate::stack_networks::NETWORKS_LABEL`]. If not, it runs such tasks unseparated.
    pub separates_networks: bool,
    /// Why it doesn't, as a clause such as "its kernel lacks …".
    pub separation_problem: String,
    /// As `keeps_files`.
    pub mounts_subpaths: bool,
    /// As `keeps_files`.
    pub creates_dockerenv: bool,
    /// Whether clients can reach the host by IPv6, on which published ports are closed.
    pub has_ipv6: bool,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn publications_overlap_unless_ports_or_addresses_differ() {
        let parse = |text| Publication::parse(text).unwrap();
        assert!(parse(" 80 ").overlaps(parse("127.0.0.1:80")));
        assert!(!parse("10.0.0.1:80").overlaps(parse("127.0.0.1:80")) && !parse("80").overlaps(parse("81")));
        assert_eq!(["", "0", "65536", "web:80"].map(Publication::parse), [None; 4]);
    }
}
