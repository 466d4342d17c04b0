//! Lets only known agents send VXLAN packets to this host: VXLAN has no authentication, so any other host could send
//! packets into overlay networks.
//!
//! ```text
//! set agents4 { type ipv4_addr }      192.0.2.7
//! ```
use std::collections::BTreeSet;
use std::net::Ipv4Addr;

use rustix::io::Errno;

use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{self, Hook, INET, Part, Transaction, Verdict};

/// Agents that may send VXLAN packets, and the UDP port that receives them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct VxlanAccess {
    pub port: u16,
    pub agents: BTreeSet<Ipv4Addr>,
}

impl VxlanAccess {
    /// Changes the rule in an agent's table, and the set of agents. `has_rule`: only the set has changed.
    ///
    /// # Errors
    /// `NOENT` without the table.
    pub(super) fn apply(&self, filter: &Netlink, table: &str, has_rule: bool) -> Result<(), Errno> {
        let current_agents = nftables::addresses(filter, INET, table, "agents4")?;
        if has_rule && current_agents == self.agents {
            return Ok(());
        }
        let mut transaction = Transaction::new(INET, table);
        if !has_rule {
            transaction.set("agents4", &[Part::Ipv4Address], &[]);
            transaction.base_chain("vxlan", "filter", Hook::Input, -10);
            transaction.flush("vxlan");
            // Connection tracking would cost a tenth of the throughput between agents. Priority -300 (`raw`) precedes it.
            for (chain, hook) in [("vxlan-in", Hook::Prerouting), ("vxlan-out", Hook::Output)] {
                transaction.base_chain(chain, "filter", hook, -300);
                transaction.flush(chain);
                transaction.rule(chain, |rule| rule.sent_to_udp_port(self.port).untracked());
            }
            transaction.rule("vxlan", |rule| {
                rule.sent_to_udp_port(self.port).sent_by_none("agents4").end(Verdict::Drop);
            });
        }
        transaction.update_set("agents4", &current_agents, &self.agents, |agent| agent.octets());
        transaction.commit(filter)
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;
    use std::time::Duration;

    use super::*;
    use crate::nat;
    use crate::testing::on_another_host;

    #[test]
    #[ignore = "needs root"]
    fn packets_of_unknown_agents_are_dropped() {
        on_another_host(|| {
            let filter = Netlink::netfilter().unwrap();
            let access = |port, agents: &[[u8; 4]]| VxlanAccess {
                port,
                agents: agents.iter().copied().map(Ipv4Addr::from).collect(),
            };
            let (known, unknown) = ([127, 0, 0, 2], [127, 0, 0, 3]);
            assert_eq!(access(4789, &[known]).apply(&filter, "tepui-test", false), Err(Errno::NOENT));
            nat::create(&filter, "tepui-test").unwrap();
            let server = UdpSocket::bind("127.0.0.1:4789").unwrap();
            server.set_read_timeout(Some(testkit::timeout(Duration::from_millis(250)))).unwrap();
            let arrives = |from: [u8; 4]| {
                let client = UdpSocket::bind((Ipv4Addr::from(from), 0)).unwrap();
                // Depending on the kernel, the sender is informed of a dropped packet.
                let _ = client.send_to(b"x", server.local_addr().unwrap());
                server.recv_from(&mut [0]).is_ok()
            };
            assert!(arrives(unknown));
            access(4789, &[known]).apply(&filter, "tepui-test", false).unwrap();
            assert!(arrives(known) && !arrives(unknown));
            for _ in 0..2 {
                access(4789, &[unknown]).apply(&filter, "tepui-test", true).unwrap();
                assert!(arrives(unknown) && !arrives(known));
            }
            access(4790, &[]).apply(&filter, "tepui-test", false).unwrap();
            assert!(arrives(unknown), "another port");
        });
    }
}
