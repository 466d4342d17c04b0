//! Rules about the host names that get certificates. Names are in lower case, without a trailing dot.

use std::net::IpAddr;

/// Last labels for which no public CA issues certificates: reserved ones, and those that private networks usually take.
const PRIVATE_DOMAINS: &str =
    "alt arpa corp home internal intranet invalid lan local localdomain mesos onion private test";
const RECORD_PREFIX: &str = "_acme-challenge.";
/// Longest name in DNS.
const MAX_NAME: usize = 253;

/// Whether some CA, perhaps a private one, could validate this name without DNS-01.
pub(super) fn is_orderable(name: &str) -> bool {
    name.contains('.') && !name.contains('*') && !is_address_or_localhost(name)
}

fn is_address_or_localhost(name: &str) -> bool {
    name.parse::<IpAddr>().is_ok() || name.rsplit('.').next() == Some("localhost")
}

/// Whether only a private CA would issue a certificate for this name.
pub(super) fn is_private(name: &str) -> bool {
    name.rsplit_once('.').is_some_and(|(_, last)| PRIVATE_DOMAINS.split(' ').any(|domain| domain == last))
}

/// The name that the CA validates: a wildcard's domain, or else the name itself.
pub(super) fn validated_name(name: &str) -> &str {
    name.strip_prefix("*.").unwrap_or(name)
}

/// The wildcard that covers an exact name. A `*` stands for one label.
pub(in crate::ingress) fn wildcard_of(name: &str) -> Option<String> {
    let (label, domain) = name.split_once('.')?;
    (label != "*").then(|| format!("*.{domain}"))
}

/// The name of the TXT record for DNS-01, with a trailing dot. A wildcard and its domain have the same.
pub(super) fn record_name(name: &str) -> String {
    format!("{RECORD_PREFIX}{}.", validated_name(name))
}

/// Whether this is a host name by RFC 1123 that leaves room for the prefix of its TXT record.
fn is_valid(name: &str) -> bool {
    let is_label = |label: &str| {
        (1..=63).contains(&label.len())
            && !label.starts_with('-')
            && !label.ends_with('-')
            && label.bytes().all(|byte| byte.is_ascii_lowercase() || byte.is_ascii_digit() || byte == b'-')
    };
    RECORD_PREFIX.len() + name.len() <= MAX_NAME
        && name.split('.').all(is_label)
        && !is_address_or_localhost(name)
}

/// The domains of `--acme_dns_domains`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(in crate::ingress) struct DnsDomains(Vec<String>);

impl DnsDomains {
    /// Parses a list with commas or whitespace, ignoring case and trailing dots. `None` if it is empty, or an entry is invalid.
    pub(in crate::ingress) fn parse(text: &str) -> Option<DnsDomains> {
        let entries = text.split(|c: char| c == ',' || c.is_whitespace()).filter(|entry| !entry.is_empty());
        let domains: Vec<String> =
            entries.map(|entry| entry.strip_suffix('.').unwrap_or(entry).to_ascii_lowercase()).collect();
        let is_usable = !domains.is_empty() && domains.iter().all(|domain| is_valid(domain));
        is_usable.then_some(DnsDomains(domains))
    }

    /// Whether a name or wildcard is valid, and is one of the domains or below one.
    pub(super) fn contains(&self, name: &str) -> bool {
        let name = validated_name(name);
        let is_within = |domain: &String| {
            name.strip_suffix(domain.as_str()).is_some_and(|rest| rest.is_empty() || rest.ends_with('.'))
        };
        is_valid(name) && self.0.iter().any(is_within)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn private_names_are_ordered_but_local_ones_and_addresses_are_not() {
        for name in ["admin.corp.internal", "nas.local", "tv.home.arpa"] {
            assert!(is_orderable(name) && is_private(name), "{name}");
        }
        for name in ["shop.example", "internal.shop.example", "shop.notlocal"] {
            assert!(is_orderable(name) && !is_private(name), "{name}");
        }
        for name in ["wiki", "localhost", "shop.localhost", "10.0.0.7", "::1", "*.shop.example"] {
            assert!(!is_orderable(name), "{name}");
        }
    }

    #[test]
    fn only_valid_names_within_the_listed_domains_reach_the_hook() {
        let domains = DnsDomains::parse(" Shop.Example.,\r\nlab.internal,").unwrap();
        for name in ["shop.example", "*.shop.example", "a.b-c.shop.example", "*.x.lab.internal"] {
            assert!(domains.contains(name), "{name}");
        }
        let long = format!("{}shop.example", "a.".repeat(113));
        let outside = ["evilshop.example", "shop.example.org", "example", "*.example", "*"];
        let invalid = ["-a.shop.example", "_a.shop.example", "a b.shop.example", "*.*.shop.example", &long];
        for name in outside.into_iter().chain(invalid) {
            assert!(!domains.contains(name), "{name}");
        }
        for text in [",", ".", "*.shop.example", "-shop.example", "shop..example", "10.0.0.7", "a.example;b"]
        {
            assert_eq!(DnsDomains::parse(text), None, "{text}");
        }
    }

    #[test]
    fn wildcard_covers_one_label_and_shares_its_record_with_the_domain() {
        assert_eq!(wildcard_of("a.b.shop.example").as_deref(), Some("*.b.shop.example"));
        assert_eq!([wildcard_of("*.shop.example"), wildcard_of("wiki")], [None, None]);
        assert_eq!(["*.shop.example", "shop.example"].map(record_name), ["_acme-challenge.shop.example."; 2]);
    }
}
