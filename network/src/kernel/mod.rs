//! The kernel's networking interfaces, through netlink and without external programs or libraries.
//!
//! The netlink messages are our own: crates for nftables either run `nft`, which takes 10 ms per change, or need a C
//! library.

pub(crate) mod conntrack;
pub(crate) mod links;
pub(crate) mod netfilter;
pub(crate) mod netlink;
pub(crate) mod nftables;
pub(crate) mod routes;
pub(crate) mod sock_diag;
