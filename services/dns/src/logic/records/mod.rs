//! Derives the DNS records of agents, frameworks, masters and tasks. The names are those of Mesos-DNS.

use core::net::{IpAddr, SocketAddr};
use std::sync::Arc;

use discovery::{Agent, Framework, Task};
use model::virtual_addresses::DOMAIN;
use model::{AgentId, TaskId};
use ring::digest::{SHA1_FOR_LEGACY_USE_ONLY, digest};
use routing::dns_labels::{ALIASES_LABEL, MAX_LABEL, alias_names, is_server_name};
use security::access::PATH_LABEL;

use super::rules::{IpSource, Rules};
use super::zone::{Data, Record};

/// Longest name in bytes, with the dot at its end.
const MAX_NAME: usize = 254;
/// Alphabet of z-base-32.
const DIGITS: &[u8; 32] = b"ybndrfg8ejkmcpqxot1uwisza345h769";

/// Collects records in the domain.
struct Collector<'a> {
    rules: &'a Rules,
    records: Vec<Record>,
}

impl Collector<'_> {
    fn new(rules: &Rules) -> Collector<'_> {
        Collector { rules, records: Vec::new() }
    }

    /// Appends the domain to a name; none if the result is too long for a DNS query.
    fn name(&self, relative_name: &str) -> Option<Arc<str>> {
        let name = format!("{relative_name}.{}.", self.rules.domain);
        let fits = |label: &str| (1..=MAX_LABEL).contains(&label.len());
        let labels = name.strip_suffix('.')?;
        (name.len() <= MAX_NAME && labels.split('.').all(fits)).then(|| name.into())
    }

    fn add(&mut self, name: &str, data: Data) {
        let name = self.name(name);
        self.records.extend(name.map(|name| Record { name, data }));
    }

    fn address(&mut self, name: &str, address: IpAddr) {
        self.add(name, Data::Address(address));
    }

    /// Adds an SRV record, unless `target` is `None` because its name is invalid.
    fn service(&mut self, name: &str, target: &Option<Arc<str>>, port: u16) {
        if let Some(target) = target {
            self.add(name, Data::Service { target: target.clone(), port });
        }
    }

    /// The collected records without duplicates.
    fn finish(mut self) -> Vec<Record> {
        self.records.sort_unstable();
        self.records.dedup();
        self.records
    }
}

/// `slave.mesos` and `_slave._tcp.mesos`.
pub(super) fn of_agent(rules: &Rules, agent: &Agent) -> Vec<Record> {
    let mut collector = Collector::new(rules);
    collector.address("slave", agent.address.ip());
    let target = collector.name("slave");
    collector.service("_slave._tcp", &target, agent.address.port());
    collector.finish()
}

/// `marathon.mesos` and `_framework._tcp.marathon.mesos`.
pub(super) fn of_framework(rules: &Rules, framework: &Framework, addresses: &[IpAddr]) -> Vec<Record> {
    let mut collector = Collector::new(rules);
    let name = rules.labels.labels(&framework.name);
    if is_server_name(&name) {
        return Vec::new();
    }
    addresses.iter().for_each(|address| collector.address(&name, *address));
    if !addresses.is_empty()
        && let Some(port) = framework.port
    {
        let target = collector.name(&name);
        collector.service(&format!("_framework._tcp.{name}"), &target, port);
    }
    collector.finish()
}

/// `leader.mesos` with its services, `master.mesos`, `master0.mesos` and so on. Mesos-DNS: the numbers are those of the
/// list, and a leader that isn't in it comes last. `masters` has the addresses of each; none while its name isn't resolved.
pub(super) fn of_masters(
    rules: &Rules,
    masters: impl Iterator<Item = Vec<IpAddr>>,
    leader: SocketAddr,
) -> Vec<Record> {
    let mut collector = Collector::new(rules);
    collector.address("leader", leader.ip());
    collector.address("master", leader.ip());
    let target = collector.name("leader");
    for protocol in ["tcp", "udp"] {
        collector.service(&format!("_leader._{protocol}"), &target, leader.port());
    }

    let mut number = 0;
    let mut seen = Vec::new();
    for mut addresses in masters.chain([vec![leader.ip()]]) {
        let is_resolved = !addresses.is_empty();
        addresses.retain(|ip| !seen.contains(ip));
        // A duplicate of an earlier master gets no number. An unresolved master keeps its number.
        if is_resolved && addresses.is_empty() {
            continue;
        }

        for ip in &addresses {
            collector.address("master", *ip);
            collector.address(&format!("master{number}"), *ip);
        }
        seen.append(&mut addresses);
        number += 1;
    }
    collector.finish()
}

/// `ns1.mesos`, which may be in any domain.
pub(super) fn of_name_server(rules: &Rules) -> Vec<Record> {
    let name: Arc<str> = rules.own_name.to_ascii_lowercase().into();
    let record = |address: &IpAddr| Record { name: name.clone(), data: Data::Address(*address) };
    rules.own_addresses.iter().map(record).collect()
}

/// `web.marathon.l4lb.thisdcos.directory`.
pub(super) fn of_virtual_address(name: &str, address: IpAddr) -> Record {
    Record { name: format!("{name}.{DOMAIN}.").into(), data: Data::Address(address) }
}

/// All names by which a running task is found: `web.marathon.mesos` and so on.
pub(super) fn of_task(
    rules: &Rules,
    id: &TaskId,
    task: &Task,
    framework: &str,
    agent_ip: IpAddr,
) -> Vec<Record> {
    let mut collector = Collector::new(rules);
    let framework = rules.labels.labels(framework);
    let suffix = format!("-{}-{}", short_hash(id), tail(&task.agent));
    let addresses = addresses(rules, task, agent_ip);

    if let (Some(path), Some(aliases)) = (task.labels.get(PATH_LABEL), task.labels.get(ALIASES_LABEL)) {
        for name in alias_names(path, aliases) {
            addresses.iter().for_each(|address| collector.address(&format!("{name}.{framework}"), *address));
        }
    }

    let discovery_name = task.discovery.as_ref().map(|discovery| discovery.name.as_str());
    for name in rules.labels.task_names(&task.name, discovery_name) {
        // The name that all instances share, and the one of this task alone, to which SRV records point.
        let hosts = [format!("{name}.{framework}"), format!("{}.{framework}", unique(&name, &suffix))];
        for host in &hosts {
            addresses.iter().for_each(|address| collector.address(host, *address));
            collector.address(&format!("{host}.slave"), agent_ip);
        }

        let in_container = collector.name(&hosts[1]);
        let on_agent = collector.name(&format!("{}.slave", hosts[1]));
        let service = |protocol: &str| format!("_{name}._{protocol}.{framework}");
        for port in task.host_ports.numbers().filter_map(|port| u16::try_from(port).ok()) {
            for service in ["tcp", "udp"].map(service) {
                collector.service(&format!("{service}.slave"), &on_agent, port);
                if task.discovery.is_none() {
                    collector.service(&service, &on_agent, port);
                }
            }
        }

        for port in task.discovery.iter().flat_map(|discovery| &discovery.ports) {
            // A host port points to the agent. Mesos-DNS names the container's address even if nothing listens there.
            let is_elsewhere = port.is_on_host && !addresses.contains(&agent_ip);
            let target = if is_elsewhere { &on_agent } else { &in_container };
            let port_name = rules.labels.label(&port.name);
            for service in protocols(rules, &port.protocol).iter().map(|protocol| service(protocol)) {
                collector.service(&service, target, port.number);
                if !port_name.is_empty() {
                    collector.service(&format!("_{port_name}.{service}"), target, port.number);
                }
            }
        }
    }
    collector.finish()
}

/// Makes a name unique with a suffix. The name is cut so that the label keeps its maximum length; dots can't be moved.
fn unique(name: &str, suffix: &str) -> String {
    let room = if name.contains('.') { name.len() } else { MAX_LABEL.saturating_sub(suffix.len()) };
    format!("{}{suffix}", &name[..name.len().min(room)])
}

/// A task's addresses. Mesos-DNS: from the first source that has any.
fn addresses(rules: &Rules, task: &Task, agent: IpAddr) -> Vec<IpAddr> {
    let reported = &task.addresses;
    let addresses_from = |source: &IpSource| match source {
        IpSource::Host => vec![agent],
        IpSource::Mesos => reported.mesos.clone(),
        IpSource::Docker => reported.docker.clone(),
        IpSource::Netinfo => reported.netinfo.clone(),
    };
    rules.ip_sources.iter().map(addresses_from).find(|addresses| !addresses.is_empty()).unwrap_or_default()
}

/// The labels for a comma-separated list of protocols; TCP and UDP if it is empty.
fn protocols(rules: &Rules, text: &str) -> Vec<String> {
    let labels = text.split(',').map(|protocol| rules.labels.label(protocol));
    let labels: Vec<String> = labels.filter(|protocol| !protocol.is_empty()).collect();
    if labels.is_empty() { ["tcp", "udp"].map(str::to_owned).into() } else { labels }
}

/// Mesos-DNS: the first five digits of the SHA-1 in z-base-32.
fn short_hash(id: &TaskId) -> String {
    let hash = digest(&SHA1_FOR_LEGACY_USE_ONLY, id.as_str().as_bytes());
    let bits = hash.as_ref().iter().take(4).fold(0_u32, |bits, byte| (bits << 8) | u32::from(*byte));
    // Each digit is five bits, from the most significant ones on.
    let digit = |shift: u32| char::from(DIGITS[(bits >> shift) as usize % DIGITS.len()]);
    [27, 22, 17, 12, 7].map(digit).iter().collect()
}

/// Last part of an agent's id: `s1` if it ends with `-S1`.
fn tail(agent: &AgentId) -> String {
    let id = agent.as_str();
    id.rsplit('-').next().unwrap_or(id).to_lowercase()
}

#[cfg(test)]
mod tests;
