//! A network whose clients may send requests, such as `10.1.40.0/24`.

use core::net::IpAddr;
use std::str::FromStr;

/// A network, or a single address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllowedNetwork {
    address: IpAddr,
    prefix: u8,
}

impl AllowedNetwork {
    pub fn contains(self, client: IpAddr) -> bool {
        match (self.address, client.to_canonical()) {
            (IpAddr::V4(own), IpAddr::V4(client)) => {
                let shift = 32_u32.saturating_sub(self.prefix.into());
                (own.to_bits() ^ client.to_bits()).checked_shr(shift).unwrap_or(0) == 0
            }
            (IpAddr::V6(own), IpAddr::V6(client)) => {
                let shift = 128_u32.saturating_sub(self.prefix.into());
                (own.to_bits() ^ client.to_bits()).checked_shr(shift).unwrap_or(0) == 0
            }
            _ => false,
        }
    }
}

impl FromStr for AllowedNetwork {
    type Err = String;

    fn from_str(text: &str) -> Result<AllowedNetwork, String> {
        let refused = || format!("'{}' is no network such as 10.1.40.0/24", text.escape_default());
        let (address, prefix) =
            text.split_once('/').map_or((text, None), |(address, prefix)| (address, Some(prefix)));
        let address: IpAddr = address.parse().map_err(|_| refused())?;
        let longest = if address.is_ipv4() { 32 } else { 128 };
        let prefix = prefix.map_or(Ok(longest), str::parse::<u8>).map_err(|_| refused())?;
        if prefix > longest {
            return Err(refused());
        }
        Ok(AllowedNetwork { address, prefix })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn networks_contain_their_addresses() {
        for (network, client, is_allowed) in [
            ("10.1.40.0/24", "10.1.40.255", true),
            ("10.1.40.0/24", "10.1.41.0", false),
            ("10.1.40.7", "10.1.40.7", true),
            ("10.1.40.7", "10.1.40.6", false),
            ("10.1.40.0/24", "::ffff:10.1.40.9", true),
            ("0.0.0.0/0", "203.0.113.9", true),
            ("0.0.0.0/0", "fd00::1", false),
            ("fd00::/8", "fd12::1", true),
            ("::/0", "fd12::1", true),
            ("fd00::1", "fd00::2", false),
        ] {
            let found: AllowedNetwork = network.parse().unwrap();
            assert_eq!(found.contains(client.parse().unwrap()), is_allowed, "{network} {client}");
        }
        for bad in ["", "10.1.40.0/33", "10.1.40", "10.1.40.0/", "example.com", "fd00::/129", "10.0.0.0/-1"] {
            assert!(bad.parse::<AllowedNetwork>().is_err(), "{bad}");
        }
    }
}
