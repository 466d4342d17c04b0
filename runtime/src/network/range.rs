//! Ranges of IPv4 addresses. Pure functions.
use std::fmt;
use std::net::Ipv4Addr;
use std::str::FromStr;

use serde::{Deserialize, Serialize};

/// Prefix length of the part that one agent reserves: several agents on a host share a larger range.
const AGENT_PREFIX: u8 = 20;
/// Longest prefix of a range: network, gateway, broadcast and some containers must fit.
const LONGEST_PREFIX: u8 = 29;
/// Shortest prefix of a range.
const SHORTEST_PREFIX: u8 = 8;

/// A range of IPv4 addresses, such as `10.215.0.0/16`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "String", into = "String")]
pub struct Ipv4Range {
    first: u32,
    /// Prefix length.
    prefix: u8,
}

impl Ipv4Range {
    /// The range that contains an address, by prefix length.
    pub(super) fn around(address: Ipv4Addr, prefix: u8) -> Self {
        Self { first: address.to_bits() & mask(prefix), prefix }
    }

    pub fn contains(self, address: Ipv4Addr) -> bool {
        address.to_bits() & mask(self.prefix) == self.first
    }

    /// Number of addresses.
    pub(super) fn size(self) -> u32 {
        // Saturates for the range of all addresses, which isn't needed.
        (!mask(self.prefix)).saturating_add(1)
    }

    /// One of its addresses, counted from 0.
    pub(super) fn address(self, number: u32) -> Ipv4Addr {
        Ipv4Addr::from_bits(self.first | number)
    }

    /// Its last address, to which broadcasts are sent.
    pub(super) fn last(self) -> Ipv4Addr {
        self.address(self.size() - 1)
    }

    pub(super) fn prefix(self) -> u8 {
        self.prefix
    }

    /// Its network mask.
    pub(super) fn mask(self) -> Ipv4Addr {
        Ipv4Addr::from_bits(mask(self.prefix))
    }

    pub(super) fn overlaps(self, other: Self) -> bool {
        let common = mask(self.prefix.min(other.prefix));
        self.first & common == other.first & common
    }

    /// The parts that agents can reserve.
    pub(super) fn parts(self) -> impl Iterator<Item = Self> {
        let prefix = self.prefix.max(AGENT_PREFIX);
        let count = 1_u32 << (prefix - self.prefix);
        (0..count).map(move |number| Self { first: self.first | (number << (32 - prefix)), prefix })
    }

    /// The next free address for a container after the most recently assigned one, wrapping around. So an address is
    /// reused as late as possible, when clients no longer expect the former container there. The first address is the
    /// gateway's.
    pub(super) fn next_free(
        self,
        last: Option<Ipv4Addr>,
        taken: impl Fn(Ipv4Addr) -> bool,
    ) -> Option<Ipv4Addr> {
        let usable = 2..self.size() - 1;
        let last = last.map(|last| last.to_bits() & !mask(self.prefix)).filter(|last| usable.contains(last));
        let start = last.map_or(usable.start, |last| last + 1);
        let mut circle = (start..usable.end).chain(usable.start..start).map(|number| self.address(number));
        circle.find(|address| !taken(*address))
    }
}

fn mask(prefix: u8) -> u32 {
    u32::MAX.checked_shl(32 - u32::from(prefix)).unwrap_or(0)
}

impl fmt::Display for Ipv4Range {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.address(0), self.prefix)
    }
}

impl FromStr for Ipv4Range {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let parsed = text.trim().split_once('/').and_then(|(address, prefix)| {
            Some((address.trim_end().parse::<Ipv4Addr>().ok()?, prefix.trim_start().parse::<u8>().ok()?))
        });
        let (address, prefix) =
            parsed.ok_or_else(|| format!("expected a range such as 10.215.0.0/16, not '{}'", text.trim()))?;
        if !(SHORTEST_PREFIX..=LONGEST_PREFIX).contains(&prefix) {
            return Err(format!("{} must end with /{SHORTEST_PREFIX} to /{LONGEST_PREFIX}", text.trim()));
        }
        if address.is_loopback()
            || address.is_multicast()
            || address.is_unspecified()
            || address.is_broadcast()
        {
            return Err(format!("{} can't be addresses of containers", text.trim()));
        }
        Ok(Self::around(address, prefix))
    }
}

impl TryFrom<String> for Ipv4Range {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

impl From<Ipv4Range> for String {
    fn from(range: Ipv4Range) -> Self {
        range.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(text: &str) -> Ipv4Range {
        text.parse().unwrap()
    }

    #[test]
    fn ranges_are_parsed_or_refused_with_a_reason() {
        for (text, shown) in [
            ("10.215.0.0/16", "10.215.0.0/16"),
            (" 10.215.3.4 / 16\r", "10.215.0.0/16"),
            ("192.168.7.255/29", "192.168.7.248/29"),
        ] {
            assert_eq!(range(text).to_string(), shown);
        }
        for (text, word) in [
            ("", "such as"),
            ("10.0.0.0", "such as"),
            ("10.0.0/16", "such as"),
            ("fd00::/64", "such as"),
            ("10.0.0.0/-1", "such as"),
            ("10.0.0.0/30", "/8 to /29"),
            ("0.0.0.0/0", "/8 to /29"),
            ("127.0.0.0/8", "can't be"),
            ("224.0.0.0/8", "can't be"),
        ] {
            let why = text.parse::<Ipv4Range>().unwrap_err();
            assert!(why.contains(word), "{text}: {why}");
        }
    }

    #[test]
    fn agents_share_a_large_range_and_take_a_small_one_whole() {
        let parts: Vec<String> = range("10.215.0.0/16").parts().map(|part| part.to_string()).collect();
        assert_eq!((parts.len(), parts[1].as_str()), (16, "10.215.16.0/20"));
        let whole: Vec<Ipv4Range> = range("10.1.2.0/24").parts().collect();
        assert_eq!(whole, [range("10.1.2.0/24")]);
    }

    #[test]
    fn ranges_overlap_when_one_holds_the_other() {
        let ours = range("10.215.16.0/20");
        for (other, overlaps) in
            [("10.0.0.0/8", true), ("10.215.17.0/24", true), ("10.215.32.0/20", false), ("11.0.0.0/8", false)]
        {
            assert_eq!(
                (ours.overlaps(range(other)), range(other).overlaps(ours)),
                (overlaps, overlaps),
                "{other}"
            );
        }
        assert!(ours.overlaps(Ipv4Range::around(Ipv4Addr::UNSPECIFIED, 0)));
        assert!(ours.overlaps(Ipv4Range::around(Ipv4Addr::new(10, 215, 16, 9), 32)));
    }

    #[test]
    fn addresses_are_assigned_round_robin() {
        let small = range("10.0.0.0/29");
        let mut last = None;
        let mut last_octets = Vec::new();
        for _ in 0..6 {
            last = small.next_free(last, |_| false);
            last_octets.push(last.unwrap().octets()[3]);
        }
        // 0 is the network's address, 1 the gateway, 7 the broadcast address.
        assert_eq!(last_octets, [2, 3, 4, 5, 6, 2]);
        let at = |last: u8, taken: &[u8]| {
            let last = Some(Ipv4Addr::new(10, 0, 0, last));
            small.next_free(last, |address| taken.contains(&address.octets()[3])).map(|free| free.octets()[3])
        };
        assert_eq!(at(3, &[4, 5]), Some(6));
        assert_eq!(at(3, &[4, 5, 6, 2]), Some(3));
        assert_eq!(at(3, &[2, 3, 4, 5, 6]), None);
        // The most recent address belongs to another range.
        assert_eq!(
            small.next_free(Some(Ipv4Addr::new(10, 0, 1, 255)), |_| false),
            Some(Ipv4Addr::new(10, 0, 0, 2))
        );
    }
}
