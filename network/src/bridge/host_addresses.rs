//! Addresses through which containers reach servers on their host. For a container with its own network, 127.0.0.1 is
//! the container itself.
use std::io;
use std::net::Ipv4Addr;

use runtime::NetworkNamespace;
use rustix::fs::{FlockOperation, flock};
use rustix::io::Errno;

use crate::kernel::links;
use crate::kernel::netlink::{Netlink, ignore};

/// The last part of the range from which containers get their addresses by default.
const RANGE: [u8; 3] = [10, 215, 255];

/// Addresses on the loopback interface, which exist as long as this value. All processes of a host share them.
#[derive(Debug)]
pub struct HostAddresses {
    /// The network namespace, with a shared lock: the last holder removes the addresses.
    namespace: NetworkNamespace,
}

impl HostAddresses {
    /// The address with this last byte.
    #[must_use]
    pub fn address(number: u8) -> Ipv4Addr {
        let [a, b, c] = RANGE;
        Ipv4Addr::new(a, b, c, number)
    }

    /// Adds the addresses with these last bytes. Needs the capability `CAP_NET_ADMIN`.
    pub fn hold(numbers: impl IntoIterator<Item = u8>) -> io::Result<Self> {
        let namespace = NetworkNamespace::current()?;
        flock(&namespace, FlockOperation::LockShared)?;
        let held = Self { namespace };
        let socket = Netlink::route()?;
        for number in numbers {
            // Another process may use it, or was killed before it could remove it.
            ignore(Errno::EXIST, links::add_to_loopback(&socket, Self::address(number)))?;
        }
        Ok(held)
    }
}

impl Drop for HostAddresses {
    fn drop(&mut self) {
        let is_last = flock(&self.namespace, FlockOperation::NonBlockingLockExclusive).is_ok();
        if let (true, Ok(socket)) = (is_last, Netlink::route()) {
            for number in 1..u8::MAX {
                // Most of them don't exist.
                let _ = links::remove_from_loopback(&socket, Self::address(number));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use std::net::UdpSocket;

    use super::*;
    use crate::testing::on_another_host;

    #[test]
    #[ignore = "needs root"]
    fn host_addresses_are_kept_until_their_last_user_exits() {
        on_another_host(|| {
            let is_there = |number| UdpSocket::bind((HostAddresses::address(number), 0)).is_ok();
            let first = HostAddresses::hold([1, 2]).unwrap();
            let second = HostAddresses::hold([1]).unwrap();
            assert!(is_there(1) && is_there(2) && !is_there(3));
            drop(first);
            assert!(is_there(1));
            drop(second);
            assert!(!is_there(1) && !is_there(2));
        });
    }
}
