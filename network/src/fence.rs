//! Drops the traffic of removed hosts whose tasks may still write to volumes, so that no client reaches two copies of a
//! database. Connections to such a host are reset, which makes clients look their server up again.
//!
//! SSH and the ports of the servers stay open: the host has to learn of its removal, and an admin may have to log in.

use std::sync::Mutex;

use locking::lock;
use model::volumes::HostFence;
use rustix::io::Errno;
use wire::link;

use crate::error::Error;
use crate::kernel::netlink::Netlink;
use crate::kernel::nftables::{self, Hook, IPV4, Part, Transaction, Verdict};
use crate::ports::Protocol;

/// A server and its agent write the same content.
const TABLE: &str = "tepui-removed-hosts";
const HOSTS: &str = "hosts";
const SSH_PORT: u16 = 22;
const TCP_RST: u8 = 0x04;
const TCP_ACK: u8 = 0x10;
/// After DNAT, so that connections through a VIP are seen with their backend.
const PRIORITY: i32 = -10;

/// The table of a host.
#[derive(Debug, Default)]
pub struct FenceTable {
    /// `None` until a master has sent it. Meanwhile the table of an earlier process stays.
    wanted: Mutex<Option<HostFence>>,
    written: Mutex<Option<HostFence>>,
}

impl FenceTable {
    /// Sets the content for the next [`maintain`](Self::maintain).
    pub fn set(&self, fence: HostFence) {
        *lock(&self.wanted) = Some(fence);
    }

    pub(crate) fn receive(&self, message: &link::HostFence) {
        let mut fence = HostFence::default();
        fence.hosts.extend(message.hosts.iter().copied().map(std::net::Ipv4Addr::from_bits));
        fence.open_ports.extend(message.open_ports.iter().filter_map(|port| u16::try_from(*port).ok()));
        self.set(fence);
    }

    /// Writes what has changed, or what another program has removed. Blocks.
    ///
    /// # Errors
    /// The kernel has no nftables, or the process lacks the privilege, although there are hosts to drop.
    pub fn maintain(&self) -> Result<(), Error> {
        let mut written = lock(&self.written);
        let Some(mut fence) = lock(&self.wanted).clone() else { return Ok(()) };
        if fence.hosts.is_empty() {
            if written.as_ref() != Some(&fence) {
                // A host without nftables has no table either.
                let _ = Netlink::netfilter().and_then(|filter| nftables::delete_table(&filter, IPV4, TABLE));
                *written = Some(fence);
            }
            return Ok(());
        }
        let local_addresses = serving::address::own_addresses();
        // A removed host doesn't fence itself.
        fence.hosts.retain(|host| !local_addresses.contains(host));
        let update = |filter: Netlink| {
            let is_current = written.as_ref() == Some(&fence) && nftables::has_table(&filter, IPV4, TABLE)?;
            if is_current { Ok(()) } else { write(&filter, &fence) }
        };
        Netlink::netfilter().and_then(update).map_err(Error::of_nftables)?;
        *written = Some(fence);
        Ok(())
    }
}

/// Writes the whole table. Packets from or to a removed host jump to the chain `removed`, which passes only the open ports.
fn write(filter: &Netlink, fence: &HostFence) -> Result<(), Errno> {
    let mut transaction = Transaction::new(IPV4, TABLE);
    transaction.create_table();
    transaction.set(HOSTS, &[Part::Ipv4Address], &[]);
    transaction.update_set(HOSTS, &Default::default(), &fence.hosts, |host| host.octets());
    transaction.chain("removed");
    for port in fence.open_ports.iter().copied().chain([SSH_PORT]) {
        transaction.rule("removed", |rule| rule.sent_to_port(Protocol::Tcp, port).end(Verdict::Accept));
        transaction.rule("removed", |rule| rule.sent_from_port(Protocol::Tcp, port).end(Verdict::Accept));
    }
    transaction.rule("removed", |rule| rule.sent_to_any(HOSTS).reset());
    // Let the resets of the rule above pass: their source address is that of the removed host.
    for flags in [TCP_RST, TCP_RST | TCP_ACK] {
        transaction.rule("removed", |rule| rule.has_tcp_flags(flags).end(Verdict::Accept));
    }
    transaction.rule("removed", |rule| rule.count().end(Verdict::Drop));
    for (chain, hook) in [("input", Hook::Input), ("forward", Hook::Forward), ("output", Hook::Output)] {
        transaction.base_chain(chain, "filter", hook, PRIORITY);
        transaction.rule(chain, |rule| rule.sent_by_any(HOSTS).end(Verdict::Jump("removed")));
        transaction.rule(chain, |rule| rule.sent_to_any(HOSTS).end(Verdict::Jump("removed")));
    }
    transaction.commit(filter)
}

#[cfg(test)]
mod tests {
    use std::io::{Read as _, Write as _};
    use std::net::{Ipv4Addr, TcpListener, TcpStream};

    use super::*;
    use crate::testing::{on_another_host, shell};

    #[test]
    #[ignore = "needs root"]
    fn connections_to_a_removed_host_are_reset_except_those_of_servers() {
        testkit::require_programs(&["nft"]);
        on_another_host(|| {
            // The loopback interface answers for it, but it is not an address of this host.
            let removed = Ipv4Addr::new(127, 0, 0, 9);
            let servers = [7000, 5432].map(|port| TcpListener::bind((removed, port)).unwrap());
            let mut client = TcpStream::connect((removed, 5432)).unwrap();
            let table = FenceTable::default();
            table.set(HostFence { hosts: [removed].into(), open_ports: [7000].into() });
            for script in ["true", "nft flush ruleset"] {
                shell(script);
                table.maintain().unwrap();
                assert!(TcpStream::connect((removed, 5432)).is_err());
                assert!(TcpStream::connect((removed, 7000)).is_ok());
            }
            assert!(client.write_all(b"insert").and_then(|()| client.read_exact(&mut [0])).is_err());
            table.set(HostFence::default());
            table.maintain().unwrap();
            assert!(TcpStream::connect(servers[1].local_addr().unwrap()).is_ok());
        });
    }
}
