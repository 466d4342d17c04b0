//! Subnets and ranges of IPv4 addresses.

use core::net::Ipv4Addr;
use std::fmt;
use std::str::FromStr;

use ipnet::Ipv4Net;
use wire::InvalidInput;

/// A subnet such as 10.0.0.0/24.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Subnet(Ipv4Net);

impl Subnet {
    /// The subnet that contains an address, by prefix length (at most 32).
    pub fn around(address: Ipv4Addr, prefix: u8) -> Subnet {
        Subnet(Ipv4Net::new_assert(address, prefix.min(32)).trunc())
    }

    /// The network address, which no host has.
    pub fn network(self) -> Ipv4Addr {
        self.0.addr()
    }

    /// The broadcast address, which no host has.
    pub fn broadcast(self) -> Ipv4Addr {
        self.0.broadcast()
    }

    /// Prefix length.
    pub fn prefix(self) -> u8 {
        self.0.prefix_len()
    }

    /// The netmask, such as 255.255.255.0.
    pub fn netmask(self) -> Ipv4Addr {
        self.0.netmask()
    }

    /// The first usable address.
    pub fn first(self) -> Ipv4Addr {
        self.0.hosts().next().unwrap_or(self.network())
    }

    /// The last usable address.
    pub fn last(self) -> Ipv4Addr {
        self.0.hosts().next_back().unwrap_or(self.broadcast())
    }

    /// Whether an address is in the subnet.
    pub fn contains(self, address: Ipv4Addr) -> bool {
        self.0.contains(&address)
    }

    /// Whether two subnets have addresses in common.
    pub fn overlaps(self, other: Subnet) -> bool {
        self.0.contains(&other.0) || other.0.contains(&self.0)
    }
}

impl FromStr for Subnet {
    type Err = InvalidInput;

    fn from_str(text: &str) -> Result<Subnet, InvalidInput> {
        let invalid = || format!("'{}' is not a valid subnet such as 10.0.0.0/24", text.escape_default());
        // The parser of ipnet accepts leading zeros, which other tools read as octal.
        let (address, prefix) = text.split_once('/').ok_or_else(invalid)?;
        let address = address.parse().map_err(|_| invalid())?;
        let network =
            prefix.parse().ok().and_then(|prefix| Ipv4Net::new(address, prefix).ok()).ok_or_else(invalid)?;
        if network != network.trunc() {
            return Err(format!(
                "{network} is an address in the subnet {}; give the subnet",
                network.trunc()
            )
            .into());
        }
        Ok(Subnet(network))
    }
}

impl fmt::Display for Subnet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Addresses from first to last.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct AddressRange {
    /// The first address.
    pub first: Ipv4Addr,
    /// The last address, which belongs to the range.
    pub last: Ipv4Addr,
}

impl AddressRange {
    /// Whether an address is in the range.
    pub fn contains(self, address: Ipv4Addr) -> bool {
        (self.first..=self.last).contains(&address)
    }

    /// Whether two ranges have addresses in common.
    pub fn overlaps(self, other: AddressRange) -> bool {
        self.first <= other.last && other.first <= self.last
    }

    /// Number of addresses.
    pub fn size(self) -> u32 {
        // Saturates for the range of all addresses.
        self.last.to_bits().saturating_sub(self.first.to_bits()).saturating_add(1)
    }
}

/// Reads `10.0.0.100-10.0.0.200`, or all addresses of a subnet.
impl FromStr for AddressRange {
    type Err = InvalidInput;

    fn from_str(text: &str) -> Result<AddressRange, InvalidInput> {
        if text.contains('/') {
            let subnet: Subnet = text.parse()?;
            return Ok(AddressRange { first: subnet.network(), last: subnet.broadcast() });
        }
        let invalid = || {
            format!(
                "'{}' is not a valid range such as 10.0.0.100-10.0.0.200 or 10.0.0.128/25",
                text.escape_default()
            )
        };
        let (first, last) = text.split_once('-').ok_or_else(invalid)?;
        let address = |text: &str| text.trim().parse::<Ipv4Addr>().map_err(|_| invalid());
        let range = AddressRange { first: address(first)?, last: address(last)? };
        if range.first <= range.last {
            return Ok(range);
        }
        Err(format!("the range {range} ends before it begins").into())
    }
}

impl fmt::Display for AddressRange {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.first, self.last)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn address(text: &str) -> Ipv4Addr {
        text.parse().unwrap()
    }

    #[test]
    fn subnet_addresses_are_computed() {
        for (text, first, last, netmask) in [
            ("10.0.0.0/24", "10.0.0.1", "10.0.0.254", "255.255.255.0"),
            ("10.0.0.8/29", "10.0.0.9", "10.0.0.14", "255.255.255.248"),
            ("10.0.0.0/8", "10.0.0.1", "10.255.255.254", "255.0.0.0"),
            ("0.0.0.0/0", "0.0.0.1", "255.255.255.254", "0.0.0.0"),
            ("10.0.0.2/31", "10.0.0.2", "10.0.0.3", "255.255.255.254"),
            ("255.255.255.255/32", "255.255.255.255", "255.255.255.255", "255.255.255.255"),
        ] {
            let subnet: Subnet = text.parse().unwrap();
            assert_eq!(subnet.to_string(), text);
            let found = [subnet.first(), subnet.last(), subnet.netmask()];
            assert_eq!(found, [first, last, netmask].map(address), "{text}");
            assert!(subnet.contains(subnet.first()) && subnet.contains(subnet.broadcast()), "{text}");
        }
        let subnet: Subnet = "10.0.1.0/24".parse().unwrap();
        assert!(!subnet.contains(address("10.0.0.255")) && !subnet.contains(address("10.0.2.0")));
        for (other, overlaps) in
            [("10.0.0.0/16", true), ("10.0.1.128/25", true), ("10.0.2.0/24", false), ("10.0.0.0/24", false)]
        {
            assert_eq!(subnet.overlaps(other.parse().unwrap()), overlaps, "{other}");
        }
    }

    #[test]
    fn invalid_subnets_are_rejected() {
        for text in
            ["", "10.0.0.0", "10.0.0/24", "10.0.0.0/33", "10.0.0.0/-1", "10.0.0.0/24/1", "fd00::/8", "a/b"]
        {
            let why = text.parse::<Subnet>().unwrap_err();
            assert!(why.to_string().contains("is not a valid subnet such as"), "{text}: {why}");
        }
        let why = "10.0.0.7/24".parse::<Subnet>().unwrap_err();
        assert_eq!(why.to_string(), "10.0.0.7/24 is an address in the subnet 10.0.0.0/24; give the subnet");
    }

    #[test]
    fn ranges_are_read_and_written() {
        let range: AddressRange = "10.0.0.100-10.0.0.200".parse().unwrap();
        assert_eq!((range.size(), range.to_string().as_str()), (101, "10.0.0.100-10.0.0.200"));
        assert!(range.contains(address("10.0.0.100")) && range.contains(address("10.0.0.200")));
        assert!(!range.contains(address("10.0.0.99")) && !range.contains(address("10.0.0.201")));
        let upper: AddressRange = "10.0.0.128/25".parse().unwrap();
        assert_eq!(upper.to_string(), "10.0.0.128-10.0.0.255");
        assert!(upper.overlaps(range) && range.overlaps(upper));
        assert!(!upper.overlaps("10.0.0.0-10.0.0.127".parse().unwrap()));
        assert_eq!("0.0.0.0/0".parse::<AddressRange>().unwrap().size(), u32::MAX);
        for text in ["", "10.0.0.1", "10.0.0.1-", "10.0.0.1-x", "10.0.0.9-10.0.0.1", "10.0.0.1/24"] {
            assert!(text.parse::<AddressRange>().is_err(), "{text}");
        }
    }
}

/// The addresses of a service's replicas: the first of a range, and then one in each step. Written as
/// `10.0.0.5-10.0.3.254/63`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaAddresses {
    /// No replica has an address outside of it.
    pub range: AddressRange,
    /// The distance between two of them.
    pub step: u32,
}

impl ReplicaAddresses {
    /// `None` for any other text.
    pub fn parse(text: &str) -> Option<ReplicaAddresses> {
        let (range, step) = text.split_once('/')?;
        Some(ReplicaAddresses {
            range: range.parse().ok()?,
            step: step.parse().ok().filter(|step| *step > 0)?,
        })
    }

    /// The address of a replica, counted from 1.
    pub fn of_replica(self, number: u32) -> Option<Ipv4Addr> {
        let offset = number.checked_sub(1)?.checked_mul(self.step)?;
        Some(Ipv4Addr::from_bits(self.range.first.to_bits().checked_add(offset)?))
            .filter(|address| self.range.contains(*address))
    }
}

impl fmt::Display for ReplicaAddresses {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.range, self.step)
    }
}
