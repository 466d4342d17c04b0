//! A container's own settings for name resolution.
use std::net::IpAddr;

use serde::{Deserialize, Serialize};

/// Changes to the `/etc/resolv.conf` and `/etc/hosts` that a container gets from its network.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct NameResolution {
    /// Replace the network's name servers, unless empty.
    pub servers: Vec<IpAddr>,
    /// Replace its search domains, unless empty. `.` stands for no domain.
    pub search: Vec<String>,
    /// Replace its resolver options, unless empty.
    pub options: Vec<String>,
    /// Additional entries of `/etc/hosts`.
    pub hosts: Vec<HostEntry>,
}

/// A line of `/etc/hosts`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HostEntry {
    pub address: IpAddr,
    pub name: String,
}

impl NameResolution {
    /// Whether it changes nothing.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }

    /// Applies the changes to the content of a `resolv.conf`.
    pub(crate) fn resolv_conf(&self, original: &str) -> String {
        let is_replaced = |line: &str| match line.split_whitespace().next() {
            Some("nameserver") => !self.servers.is_empty(),
            Some("search" | "domain") => !self.search.is_empty(),
            Some("options") => !self.options.is_empty(),
            _ => false,
        };
        let mut lines: Vec<String> =
            original.lines().filter(|line| !is_replaced(line)).map(str::to_owned).collect();
        lines.extend(self.servers.iter().map(|server| format!("nameserver {server}")));
        for (keyword, words) in [("search", &self.search), ("options", &self.options)] {
            let words: Vec<&str> = words.iter().map(String::as_str).filter(|word| *word != ".").collect();
            if !words.is_empty() {
                lines.push(format!("{keyword} {}", words.join(" ")));
            }
        }
        lines.into_iter().map(|line| line + "\n").collect()
    }

    /// Applies the changes to the content of a `hosts` file. No entry is repeated, since glibc returns an address for each
    /// line that has the name.
    pub(crate) fn hosts(&self, original: &str) -> String {
        let mut lines: Vec<String> = original.lines().map(str::to_owned).collect();
        for entry in &self.hosts {
            if !lines.iter().any(|line| entry.is_in(line)) {
                lines.push(format!("{}\t{}", entry.address, entry.name));
            }
        }
        lines.into_iter().map(|line| line + "\n").collect()
    }
}

impl HostEntry {
    /// Whether a line of a `hosts` file gives the name this address.
    fn is_in(&self, line: &str) -> bool {
        let mut words = line.split('#').next().unwrap_or_default().split_whitespace();
        words.next().and_then(|address| address.parse().ok()) == Some(self.address)
            && words.any(|name| name.eq_ignore_ascii_case(&self.name))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_given_settings_are_replaced() {
        let original = "nameserver 10.0.0.1\ndomain a\noptions edns0\n";
        let with_search =
            |domain: &str| NameResolution { search: vec![domain.to_owned()], ..Default::default() };
        assert_eq!(NameResolution::default().resolv_conf(original), original);
        assert_eq!(with_search("b").resolv_conf(original), "nameserver 10.0.0.1\noptions edns0\nsearch b\n");
        let resolution = NameResolution { servers: vec![[10, 0, 0, 2].into()], ..with_search(".") };
        assert_eq!(resolution.resolv_conf(original), "options edns0\nnameserver 10.0.0.2\n");
    }

    #[test]
    fn no_name_gets_an_address_twice() {
        let original = "10.0.0.2\tnode1.example node1 # broker\n";
        let entry =
            |(host, name): (u8, &str)| HostEntry { address: [10, 0, 0, host].into(), name: name.to_owned() };
        let hosts =
            [(2, "Node1"), (2, "node1.example"), (2, "broker"), (2, "broker"), (3, "node1")].map(entry);
        let resolution = NameResolution { hosts: hosts.into(), ..NameResolution::default() };

        assert_eq!(resolution.hosts(original), format!("{original}10.0.0.2\tbroker\n10.0.0.3\tnode1\n"));
    }
}
