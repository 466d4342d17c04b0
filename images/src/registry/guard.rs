//! Blocks addresses that a registry must not lead to (server-side request forgery, threats I10).

use std::net::{IpAddr, Ipv4Addr, Ipv6Addr, SocketAddr};

use reqwest::dns::{Addrs, Name, Resolve, Resolving};

use super::clients;
use crate::fence::Fence;

/// Whether the address is a cloud metadata service, or does not belong to a single host on a network.
pub(crate) fn is_forbidden(address: IpAddr) -> bool {
    match address.to_canonical() {
        IpAddr::V4(v4) => {
            let alibaba_metadata = v4 == Ipv4Addr::new(100, 100, 100, 200);
            v4.is_link_local()
                || v4.is_unspecified()
                || v4.is_broadcast()
                || v4.is_multicast()
                || alibaba_metadata
        }
        IpAddr::V6(v6) => {
            let aws_metadata = v6 == Ipv6Addr::new(0xfd00, 0xec2, 0, 0, 0, 0, 0, 0x254);
            v6.is_unicast_link_local() || v6.is_unspecified() || v6.is_multicast() || aws_metadata
        }
    }
}

pub(super) fn is_loopback(address: IpAddr) -> bool {
    address.to_canonical().is_loopback()
}

/// The IP address in a URL's host; none if the host is a name.
pub(crate) fn ip_literal(host: &str) -> Option<IpAddr> {
    host.trim_start_matches('[').trim_end_matches(']').parse().ok()
}

/// Whether the host (without port) is `localhost` or a loopback address.
pub(crate) fn is_loopback_host(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || ip_literal(host).is_some_and(is_loopback)
}

/// Why a name has no usable address.
#[derive(Debug, thiserror::Error)]
pub(super) enum NoAddress {
    /// The name is unknown, or DNS failed.
    #[error(transparent)]
    Unknown(std::io::Error),
    /// All its addresses are blocked.
    #[error("{0} resolves only to blocked addresses (such as loopback, link-local or cloud metadata)")]
    Forbidden(String),
}

/// Resolves names and removes blocked addresses, so that a name can't lead there either.
#[derive(Debug, Clone)]
pub(crate) struct GuardedResolver {
    pub(crate) loopback_allowed: bool,
    pub(crate) fence: Option<Fence>,
}

impl Resolve for GuardedResolver {
    fn resolve(&self, name: Name) -> Resolving {
        let guard = self.clone();
        Box::pin(async move {
            let resolved = tokio::net::lookup_host((name.as_str(), 0)).await.map_err(NoAddress::Unknown)?;
            // The operator's own proxy may be at any address; no registry can redirect to it.
            let is_proxy = clients::is_proxy(name.as_str());
            let mut allowed: Vec<SocketAddr> = resolved.collect();
            if !is_proxy && let Some(fence) = &guard.fence {
                allowed = fence.allowed(name.as_str(), allowed)?;
            }
            allowed.retain(|address| is_proxy || guard.allows(address.ip()));
            if allowed.is_empty() {
                return Err(NoAddress::Forbidden(name.as_str().to_owned()).into());
            }
            Ok(Box::new(allowed.into_iter()) as Addrs)
        })
    }
}

impl GuardedResolver {
    fn allows(&self, address: IpAddr) -> bool {
        !is_forbidden(address) && (self.loopback_allowed || !is_loopback(address))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn metadata_and_link_local_addresses_are_blocked() {
        for bad in [
            "169.254.169.254",
            "169.254.1.1",
            "0.0.0.0",
            "255.255.255.255",
            "100.100.100.200",
            "224.0.0.1",
            "fe80::1",
            "::",
            "fd00:ec2::254",
            "::ffff:169.254.169.254",
            "ff02::1",
        ] {
            assert!(is_forbidden(bad.parse().unwrap()), "{bad}");
        }
        for good in ["127.0.0.1", "10.0.0.1", "192.168.1.1", "8.8.8.8", "::1", "fd00::1", "2001:db8::1"] {
            assert!(!is_forbidden(good.parse().unwrap()), "{good}");
        }
        assert!(is_loopback_host("[::1]") && is_loopback_host("LOCALHOST") && is_loopback_host("127.9.9.9"));
        assert!(!is_loopback_host("localhost.example"));
        assert!(is_loopback("::ffff:127.0.0.1".parse().unwrap()));
    }
}
