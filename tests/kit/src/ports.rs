//! Ports that no other test uses, whether it runs in this process or another.
//!
//! A port that was bound and released can be given to another socket before the test uses it. These ports lie below the
//! kernel's ephemeral range instead. A reservation is an abstract Unix socket, which the kernel releases when its process dies.

use std::net::{Ipv4Addr, TcpListener};
use std::ops::{Range, RangeInclusive};
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};

const BLOCK_POOL: Range<u16> = 12_000..25_000;
const SINGLE_POOL: Range<u16> = 26_000..31_000;
const BLOCK_SIZE: u16 = 50;

/// Consecutive ports, reserved until this is dropped.
#[derive(Debug)]
pub struct PortBlock {
    range: RangeInclusive<u16>,
    _reservation: UnixDatagram,
}

impl PortBlock {
    /// Reserves enough ports for the tasks of one agent.
    #[must_use]
    pub fn reserve() -> PortBlock {
        PortBlock::reserve_from(BLOCK_POOL, BLOCK_SIZE)
    }

    #[must_use]
    pub fn range(&self) -> RangeInclusive<u16> {
        self.range.clone()
    }

    /// The ports in the syntax of an agent's `--resources`.
    #[must_use]
    pub fn resource(&self) -> String {
        format!("ports:[{}-{}]", self.range.start(), self.range.end())
    }

    fn reserve_from(pool: Range<u16>, size: u16) -> PortBlock {
        let starts = pool.step_by(size.into());
        let count = starts.len();
        // Each process starts elsewhere, so a block rarely has the previous test's sockets in TIME_WAIT.
        let mut starts = starts.cycle().skip(std::process::id() as usize % count).take(count);
        starts.find_map(|start| PortBlock::try_reserve(start..=start + size - 1)).expect("unreserved ports")
    }

    fn try_reserve(range: RangeInclusive<u16>) -> Option<PortBlock> {
        let name = SocketAddr::from_abstract_name(format!("reserved-test-port-{}", range.start())).ok()?;
        let reservation = UnixDatagram::bind_addr(&name).ok()?;
        let is_free = range.clone().all(|port| TcpListener::bind((Ipv4Addr::UNSPECIFIED, port)).is_ok());
        is_free.then_some(PortBlock { range, _reservation: reservation })
    }
}

/// Reserves a port until the process exits.
#[must_use]
pub fn reserve_port() -> u16 {
    let block = std::mem::ManuallyDrop::new(PortBlock::reserve_from(SINGLE_POOL, 1));
    *block.range.start()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reserved_ports_are_not_handed_out_again() {
        let block = PortBlock::reserve();
        assert!(PortBlock::try_reserve(block.range()).is_none());
        assert!(!block.range().contains(PortBlock::reserve().range().start()));
        assert_ne!(reserve_port(), reserve_port());
    }

    #[test]
    fn a_port_with_a_listener_is_skipped() {
        let listener = TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(PortBlock::try_reserve(port..=port).is_none());
    }
}
