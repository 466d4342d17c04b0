//! A network whose clients may send requests, such as `10.1.40.0/24`.

use core::net::IpAddr;
use std::str::FromStr;

use ipnet::IpNet;
use wire::InvalidInput;

/// A network, or a single address.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct AllowedNetwork(IpNet);

impl AllowedNetwork {
    pub fn contains(self, client: IpAddr) -> bool {
        self.0.contains(&client.to_canonical())
    }
}

impl FromStr for AllowedNetwork {
    type Err = InvalidInput;

    fn from_str(text: &str) -> Result<AllowedNetwork, InvalidInput> {
        // The parser of ipnet accepts leading zeros, which other tools read as octal.
        let parse = || match text.split_once('/') {
            Some((address, prefix)) => IpNet::new(address.parse().ok()?, prefix.parse().ok()?).ok(),
            None => text.parse::<IpAddr>().ok().map(IpNet::from),
        };
        let invalid = || format!("'{}' is not a valid network such as 10.1.40.0/24", text.escape_default());
        Ok(parse().map(AllowedNetwork).ok_or_else(invalid)?)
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
