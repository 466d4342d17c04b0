//! Address ranges: their syntax, and the assignment of addresses in the bridge network. Does no I/O.
use std::net::Ipv4Addr;

use model::networks::Subnet;

use crate::error::Error;

/// Prefix length of the part that one agent reserves: several agents on a host share a larger range.
const AGENT_PREFIX: u8 = 20;
/// Longest prefix of a range: network, gateway, broadcast and some containers must fit.
const LONGEST_PREFIX: u8 = 29;
/// Shortest prefix of a range.
const SHORTEST_PREFIX: u8 = 8;

/// Parses a range of addresses for containers, such as `10.215.0.0/16`. Blanks and host bits are ignored.
pub fn parse_range(text: &str) -> Result<Subnet, Error> {
    let text = text.trim();
    let parsed = text.split_once('/').and_then(|(address, prefix)| {
        Some((address.trim_end().parse::<Ipv4Addr>().ok()?, prefix.trim_start().parse::<u8>().ok()?))
    });
    let Some((address, prefix)) = parsed else {
        return Err(Error::Invalid(format!("expected a range such as 10.215.0.0/16, not '{text}'")));
    };
    if !(SHORTEST_PREFIX..=LONGEST_PREFIX).contains(&prefix) {
        return Err(Error::Invalid(format!("{text} must end with /{SHORTEST_PREFIX} to /{LONGEST_PREFIX}")));
    }
    if address.is_loopback() || address.is_multicast() || address.is_unspecified() || address.is_broadcast() {
        return Err(Error::Invalid(format!("{text} can't be used for container addresses")));
    }
    Ok(Subnet::around(address, prefix))
}

/// The parts of a range that agents can reserve.
pub(crate) fn parts(range: Subnet) -> impl Iterator<Item = Subnet> {
    let prefix = range.prefix().max(AGENT_PREFIX);
    (range.network()..=range.broadcast())
        .step_by(1 << (32 - prefix))
        .map(move |first| Subnet::around(first, prefix))
}

/// The next free address for a container after the most recently assigned one, wrapping around. So an address is reused
/// as late as possible, when clients no longer expect the former container there. The first address is the gateway's.
pub(crate) fn next_free(
    range: Subnet,
    last: Option<Ipv4Addr>,
    taken: impl Fn(Ipv4Addr) -> bool,
) -> Option<Ipv4Addr> {
    let usable = (range.first()..=range.last()).skip(1);
    // `last` may be from an earlier range: only its host bits count.
    let last = last.map(|last| range.network() | (last & !range.netmask()));
    let later = usable.clone().skip_while(|address| last.is_some_and(|last| *address <= last));
    later.chain(usable).find(|address| !taken(*address))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn range(text: &str) -> Subnet {
        parse_range(text).unwrap()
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
            let why = parse_range(text).unwrap_err().to_string();
            assert!(why.contains(word), "{text}: {why}");
        }
    }

    #[test]
    fn large_range_is_split_between_agents_and_a_small_one_is_not() {
        let all: Vec<String> = parts(range("10.215.0.0/16")).map(|part| part.to_string()).collect();
        assert_eq!((all.len(), all[1].as_str()), (16, "10.215.16.0/20"));
        let whole: Vec<Subnet> = parts(range("10.1.2.0/24")).collect();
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
        assert!(ours.overlaps(Subnet::around(Ipv4Addr::UNSPECIFIED, 0)));
        assert!(ours.overlaps(Subnet::around(Ipv4Addr::new(10, 215, 16, 9), 32)));
    }

    #[test]
    fn addresses_are_assigned_round_robin() {
        let small = range("10.0.0.0/29");
        let mut last = None;
        let mut last_octets = Vec::new();
        for _ in 0..6 {
            last = next_free(small, last, |_| false);
            last_octets.push(last.unwrap().octets()[3]);
        }
        // 0 is the network's address, 1 the gateway, 7 the broadcast address.
        assert_eq!(last_octets, [2, 3, 4, 5, 6, 2]);
        let at = |last: u8, taken: &[u8]| {
            let last = Some(Ipv4Addr::new(10, 0, 0, last));
            next_free(small, last, |address| taken.contains(&address.octets()[3]))
                .map(|free| free.octets()[3])
        };
        assert_eq!(at(3, &[4, 5]), Some(6));
        assert_eq!(at(3, &[4, 5, 6, 2]), Some(3));
        assert_eq!(at(3, &[2, 3, 4, 5, 6]), None);
        // The most recent address belongs to another range.
        assert_eq!(
            next_free(small, Some(Ipv4Addr::new(10, 0, 1, 255)), |_| false),
            Some(Ipv4Addr::new(10, 0, 0, 2))
        );
    }
}
