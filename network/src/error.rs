//! The errors of this crate, with what an operator can do about them.
use std::fmt::Display;
use std::io;

use model::networks::Subnet;
use rustix::io::Errno;

type Source = Box<dyn std::error::Error + Send + Sync>;

/// Why a network operation failed.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A request or a setting is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A valid request can't be met, for a reason of the master, a CNI plugin or this agent.
    #[error("{0}")]
    Unavailable(String),
    /// The container was killed while it waited for the master.
    #[error("the start of the container was cancelled")]
    Cancelled,
    /// Another error, with the operation that it belongs to.
    #[error("{what}")]
    Context { what: String, source: Source },
    /// The process may not change the host's network.
    #[error("it requires the capability CAP_NET_ADMIN, which the agent lacks")]
    NotPermitted,
    /// The kernel lacks nftables.
    #[error(
        "this kernel lacks nftables or a part of it; load the modules nf_tables, nft_ct, nft_nat, nft_masq, nft_fib_inet, \
         nft_numgen and nft_reject_inet, or use a kernel that has them"
    )]
    NoNftables(#[source] io::Error),
    /// The kernel can't create this kind of interface.
    #[error(
        "this kernel has no interfaces of the kind {0}; load the module {0}, or use a kernel that has it"
    )]
    NoDevices(&'static str),
    /// All addresses of the ranges are in use.
    #[error("no part of {0} is free: the host has routes to all of it (`ip route show table all`)")]
    NoAddresses(String),
    /// Packets to VIPs could go to others.
    #[error(
        "{0} is the range of VIPs, but this host or its network uses a part of it (`ip route show table all`); \
         start the masters with --virtual_addresses and a free range"
    )]
    VipRangeInUse(Subnet),
    /// The host has a VXLAN device with the same number and port, in any of its network namespaces.
    #[error(
        "VNI {vni} is in use on UDP port {port} of this host, by another agent or by Docker's swarm; give \
         this agent a port of its own with --vxlan_port"
    )]
    VxlanNumberTaken { vni: u32, port: u16 },
    /// Another program has the port of the VXLAN devices.
    #[error(
        "another program of this host uses UDP port {0}, which the agent needs for networks (`ss -anup` shows which one); \
         give the agent another port with --vxlan_port"
    )]
    VxlanPortTaken(u16),
    /// A container has an interface of this name already.
    #[error("the container has an interface {0} already")]
    InterfaceExists(String),
}

impl Error {
    /// Returns a function for `map_err` that reports "can't {operation}", or a missing privilege.
    pub(crate) fn of<E: Into<io::Error>>(operation: &'static str) -> impl Fn(E) -> Self {
        move |error| {
            let source: io::Error = error.into();
            match source.kind() {
                io::ErrorKind::PermissionDenied => Self::NotPermitted,
                _ => Self::Context { what: format!("can't {operation}"), source: source.into() },
            }
        }
    }

    /// Converts errors of changes of nftables.
    pub(crate) fn of_nftables(errno: Errno) -> Self {
        match errno {
            errno if lacks_nftables(errno) => Self::NoNftables(errno.into()),
            _ => Self::of("create an nftables table")(errno),
        }
    }
}

/// Adds the failed operation to an error.
pub(crate) trait Context<T> {
    fn context(self, what: impl Display) -> Result<T, Error>;
}

impl<T, E: Into<Source>> Context<T> for Result<T, E> {
    fn context(self, what: impl Display) -> Result<T, Error> {
        self.map_err(|error| Error::Context { what: what.to_string(), source: error.into() })
    }
}

/// The kernel reports missing modules with various errors.
pub(crate) fn lacks_nftables(errno: Errno) -> bool {
    [Errno::NOENT, Errno::INVAL, Errno::OPNOTSUPP, Errno::PROTONOSUPPORT, Errno::AFNOSUPPORT].contains(&errno)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_kernel_without_nftables_is_recognized() {
        let why = |errno| Error::of_nftables(errno).to_string();
        // Errors for a missing netlink protocol, a missing subsystem, and a missing expression.
        for errno in [Errno::PROTONOSUPPORT, Errno::OPNOTSUPP, Errno::NOENT] {
            assert!(lacks_nftables(errno) && why(errno).contains("nf_tables"), "{errno}");
        }
        assert!(!lacks_nftables(Errno::PERM) && why(Errno::PERM).contains("CAP_NET_ADMIN"));
        assert!(!lacks_nftables(Errno::NOBUFS) && why(Errno::NOBUFS).contains("create an nftables table"));
    }
}
