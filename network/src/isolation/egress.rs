//! Keeps all containers of a rehearsal away from everything but each other and the rehearsal's hosts.
//!
//! Containers with a network of their own are known by their interface. Those on the host's network are known by their
//! cgroup, below which the DNS forwarder runs too. The agent is outside of it, so it can pull images and read backups.
//! The rules see a packet after DNAT, so a VIP is judged by its backend.
//!
//! ```text
//! chain forward    iifname tepui* goto confined
//! chain output     socket cgroupv2 ROOT goto confined
//! chain confined   replies, @hosts, this host and its containers pass; the rest is rejected
//! chain queries    socket cgroupv2 ROOT goto dns
//! chain dns        port 53 of a name server is translated to its actual port
//! ```

use std::collections::BTreeSet;
use std::net::{Ipv4Addr, SocketAddrV4};
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Mutex;

use locking::lock;
use model::networks::Subnet;
use rustix::io::Errno;

use crate::dns::DNS_PORT;
use crate::error::{Context as _, Error};
use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{self, Hook, INET, IPV4, Part, Transaction, Verdict};
use crate::ports::Protocol;

/// Name prefix of the tables. It differs from that of the bridge network, whose tables keep forwarding turned on.
pub(crate) const TABLES: &str = "tepui_rehearsal-";
const HOSTS: &str = "hosts";
/// After the DNAT of VIPs and mapped ports.
const PRIORITY: i32 = -10;
/// Before VIPs and mapped ports, since a task may map port 53.
const DNS_PRIORITY: i32 = -110;
/// The cgroup is looked for at each level: older kernels count from the host's root, which a cgroup namespace hides.
const MAX_CGROUP_LEVEL: u32 = 16;

/// Who is confined, and to what.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct EgressRules {
    /// The id of the cgroup below which all containers run.
    pub cgroup: u64,
    /// The addresses of the cluster's hosts.
    pub hosts: BTreeSet<Ipv4Addr>,
    /// The ranges of the bridge network.
    pub ranges: Vec<Subnet>,
    /// The cluster's DNS servers, whose addresses containers on the host's network have in their resolv.conf.
    pub name_servers: Vec<SocketAddrV4>,
}

/// The table of one agent. It stays in force without the agent.
#[derive(Debug)]
pub(crate) struct EgressTable {
    name: String,
    written: Mutex<Option<Written>>,
}

#[derive(Debug)]
struct Written {
    rules: EgressRules,
    handle: Option<u64>,
}

impl EgressTable {
    /// The table belongs to the containers of a runtime directory.
    pub(crate) fn new(runtime_dir: &Path) -> EgressTable {
        let inode = runtime_dir.metadata().map_or(0, |directory| directory.ino());
        EgressTable { name: format!("{TABLES}{inode:x}"), written: Mutex::new(None) }
    }

    /// Writes what has changed, or what another program has removed. Blocks.
    pub(crate) fn maintain(&self, rules: EgressRules) -> Result<(), Error> {
        let mut written = lock(&self.written);
        let update = |filter: Netlink| {
            let handle = nftables::table_handle(&filter, INET, &self.name)?;
            if written.as_ref().is_some_and(|before| before.handle == handle && before.rules == rules) {
                return Ok(handle);
            }
            write(&filter, &self.name, &rules)?;
            nftables::table_handle(&filter, INET, &self.name)
        };
        let handle = Netlink::netfilter().and_then(update).context(
            "can't keep the containers of this rehearsal from reaching other hosts, which needs CAP_NET_ADMIN and the \
             kernel modules nf_tables, nft_socket, nft_ct, nft_fib_inet and nft_reject_inet",
        )?;
        *written = Some(Written { rules, handle });
        Ok(())
    }

    /// Removes the table, if there is one. Blocks.
    pub(crate) fn remove(&self) {
        // A host without nftables has no table either.
        let _ = Netlink::netfilter().and_then(|filter| nftables::delete_table(&filter, INET, &self.name));
    }
}

/// Replaces the whole table in one transaction.
fn write(filter: &Netlink, table: &str, rules: &EgressRules) -> Result<(), Errno> {
    let mut transaction = Transaction::new(INET, table);
    transaction.create_table();
    transaction.set(HOSTS, &[Part::Ipv4Address], &[]);
    transaction.update_set(HOSTS, &BTreeSet::new(), &rules.hosts, |host| host.octets());

    transaction.chain("refuse");
    // A reply that connection tracking finds invalid gets here, too. A reset would abort its connection.
    transaction.rule("refuse", |rule| rule.begins_connection().reset());
    transaction.rule("refuse", |rule| rule.begins_connection().prohibit());
    transaction.rule("refuse", |rule| rule.end(Verdict::Drop));

    transaction.chain("confined");
    transaction.rule("confined", |rule| rule.replies().end(Verdict::Accept));
    // A source route would replace the destination after this check.
    transaction.rule("confined", |rule| rule.has_ip_options().end(Verdict::Drop));
    transaction.rule("confined", |rule| rule.sent_to_any(HOSTS).end(Verdict::Accept));
    // A local resolver, such as systemd-resolved, would pass the query on.
    for protocol in [Protocol::Udp, Protocol::Tcp] {
        transaction.rule("confined", |rule| {
            rule.sent_to_loopback().sent_to_port(protocol, DNS_PORT).end(Verdict::Goto("refuse"));
        });
    }
    transaction.rule("confined", |rule| rule.sent_to_host().end(Verdict::Accept));
    transaction.rule("confined", |rule| rule.sent_to_container().end(Verdict::Accept));
    // The output hook still sees the interface that was chosen before DNAT.
    for range in &rules.ranges {
        transaction.rule("confined", |rule| {
            rule.translated().family(IPV4).sent_to_range(*range).end(Verdict::Accept);
        });
    }
    transaction.rule("confined", |rule| rule.end(Verdict::Goto("refuse")));

    transaction.base_chain("forward", "filter", Hook::Forward, PRIORITY);
    transaction.rule("forward", |rule| rule.sent_by_container().end(Verdict::Goto("confined")));
    transaction.base_chain("output", "filter", Hook::Output, PRIORITY);
    divert_cgroup(&mut transaction, rules.cgroup, "output", "confined");
    redirect_queries(&mut transaction, rules);
    transaction.commit(filter)
}

/// Continues in the chain `target` with the packets of `chain` that come from the cgroup.
fn divert_cgroup(transaction: &mut Transaction<'_>, cgroup: u64, chain: &str, target: &str) {
    for level in 1..=MAX_CGROUP_LEVEL {
        transaction.rule(chain, |rule| rule.sent_by_cgroup(level, cgroup).end(Verdict::Goto(target)));
    }
}

/// Leads queries to the name servers that `--dns_port` has moved. A resolv.conf can't name a port, and port 53 of such a
/// host may have a resolver that passes queries on.
fn redirect_queries(transaction: &mut Transaction<'_>, rules: &EgressRules) {
    if rules.name_servers.iter().all(|server| server.port() == DNS_PORT) {
        return;
    }
    transaction.chain("dns");
    for server in &rules.name_servers {
        for protocol in [Protocol::Udp, Protocol::Tcp] {
            transaction.rule("dns", |rule| {
                rule.family(IPV4)
                    .sent_to(*server.ip())
                    .sent_to_port(protocol, DNS_PORT)
                    .translate_to(*server);
            });
        }
    }
    transaction.base_chain("queries", "nat", Hook::Output, DNS_PRIORITY);
    divert_cgroup(transaction, rules.cgroup, "queries", "dns");
}

#[cfg(test)]
mod tests {
    use std::net::{TcpListener, TcpStream};
    use std::process::Command;

    use runtime::{Isolation, NetworkNamespace, Runtime, RuntimeConfig};

    use super::*;
    use crate::bridge::host::HostNetwork;
    use crate::testing::{on_another_host, shell};

    /// Addresses of a second namespace, which stands for all other hosts.
    const MEMBER: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 2);
    const PRODUCTION: Ipv4Addr = Ipv4Addr::new(192, 0, 2, 3);
    const PRODUCTION_IPV6: &str = "2001:db8::3";
    const PORT: u16 = 5432;

    /// Connects the calling thread's namespace to a new one, which listens at all of these addresses.
    fn add_other_hosts() -> (NetworkNamespace, TcpListener) {
        let others = NetworkNamespace::create().unwrap();
        shell(&format!(
            "ip link add lan type veth peer name eth0 netns {}; ip address add 192.0.2.1/24 dev lan
             ip address add 2001:db8::1/64 dev lan nodad; ip link set lan up",
            others.path().display()
        ));
        let listen = || {
            shell(&format!(
                "ip address add {MEMBER}/24 dev eth0; ip address add {PRODUCTION}/24 dev eth0
                 ip address add {PRODUCTION_IPV6}/64 dev eth0 nodad; ip link set eth0 up"
            ));
            TcpListener::bind(("::", PORT)).unwrap()
        };
        let listener = others.run(listen).unwrap();
        (others, listener)
    }

    #[test]
    #[ignore = "needs root"]
    fn containers_of_a_rehearsal_reach_only_its_hosts() {
        testkit::require_programs(&["nft"]);
        let dir = tempfile::tempdir().unwrap();
        let root = format!("tepui-egress-{}", std::process::id());
        let config = RuntimeConfig { cgroups_root: root.clone(), ..RuntimeConfig::new(dir.path()) };
        let runtime = Runtime::new(config, Runtime::probe(&Isolation::default()).unwrap()).unwrap();
        on_another_host(|| {
            let _others = add_other_hosts();
            let _local = TcpListener::bind(("::", PORT)).unwrap();
            let mut host = HostNetwork::claim(&["10.215.0.0/16".parse().unwrap()], None).unwrap();
            host.maintain([]).unwrap();
            let container = NetworkNamespace::create().unwrap();
            host.veth(None, |_| false, Vec::new()).unwrap().reconnect(&container, "c").unwrap();
            let from_bridge =
                |to: Ipv4Addr| container.run(|| TcpStream::connect((to, PORT)).is_ok()).unwrap();
            let cgroup = runtime.root_cgroup_id().unwrap();
            let connects_from_cgroup = |to: &str, port: u16| {
                let mounts = "/sys/fs/cgroup/unified /sys/fs/cgroup";
                let script = format!(
                    "for m in {mounts}; do [ -e $m/{root}/cgroup.procs ] && echo $$ >$m/{root}/cgroup.procs; done
                     : </dev/tcp/{to}/{port}"
                );
                Command::new("bash").args(["-c", &script]).output().unwrap().status.success()
            };
            let from_host_network = |to: &str| connects_from_cgroup(to, PORT);
            let outside = [PRODUCTION.to_string(), PRODUCTION_IPV6.to_owned()];
            assert!(from_bridge(PRODUCTION) && outside.iter().all(|to| from_host_network(to)));
            let table = EgressTable::new(dir.path());
            let name_servers = vec![SocketAddrV4::new(MEMBER, PORT)];
            let rules =
                EgressRules { cgroup, hosts: [MEMBER].into(), ranges: vec![host.range()], name_servers };
            for script in ["true".to_owned(), format!("nft delete table inet {}", table.name)] {
                shell(&script);
                table.maintain(rules.clone()).unwrap();
                assert!(!from_bridge(PRODUCTION) && !outside.iter().any(|to| from_host_network(to)));
                assert!(from_bridge(MEMBER) && from_host_network(&MEMBER.to_string()));
                assert!(from_bridge(Ipv4Addr::new(192, 0, 2, 1)) && from_host_network("127.0.0.1"));
                assert!(TcpStream::connect((PRODUCTION, PORT)).is_ok(), "the agent pulls images");
                assert!(connects_from_cgroup(&MEMBER.to_string(), DNS_PORT), "queries reach the moved port");
                assert!(
                    TcpStream::connect((MEMBER, DNS_PORT)).is_err(),
                    "the agent's queries stay as they are"
                );
            }
            table.remove();
            assert!(from_bridge(PRODUCTION));
        });
        runtime.host().layout.remove_root(&root).unwrap();
    }
}
