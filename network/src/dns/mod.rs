//! Name resolution in containers with their own network: their `/etc/resolv.conf`, and the DNS forwarder.

pub(crate) mod forwarder;
mod last_answers;
pub(crate) mod redirect;
pub(crate) mod relay;
pub(crate) mod upstreams;

use std::fmt::Display;
use std::fs;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

use crate::config::{Dns, NetworkSettings};

pub(crate) const DNS_PORT: u16 = 53;

/// The host's own file, and the one with the upstream servers of systemd-resolved, which itself listens on 127.0.0.53.
const HOST_FILE: &str = "/etc/resolv.conf";
const RESOLVED_FILE: &str = "/run/systemd/resolve/resolv.conf";

/// The host's settings, as far as they work in a container. Also returns whether there is a name server.
pub(crate) fn of_host() -> (String, bool) {
    let texts = [HOST_FILE, RESOLVED_FILE].map(|path| fs::read_to_string(path).unwrap_or_default());
    usable(&texts)
}

/// The name servers of programs on the host.
fn host_resolvers() -> Vec<SocketAddr> {
    serving::address::name_servers(&fs::read_to_string(HOST_FILE).unwrap_or_default())
}

/// Strips comments and loopback name servers from resolv.conf texts. Returns the first text that still has a name server
/// and true, or else the first text and false.
fn usable(texts: &[String]) -> (String, bool) {
    let is_usable_line = |line: &&str| match line.split_whitespace().collect::<Vec<_>>()[..] {
        ["nameserver", address, ..] => address.parse::<IpAddr>().is_ok_and(|address| !address.is_loopback()),
        _ => !line.is_empty() && !line.starts_with(['#', ';']),
    };
    let has_server = |text: &String| text.lines().any(|line| line.starts_with("nameserver"));
    let strip = |text: &String| -> String {
        text.lines().map(str::trim).filter(is_usable_line).map(|line| format!("{line}\n")).collect()
    };
    let stripped: Vec<String> = texts.iter().map(strip).collect();
    match stripped.iter().find(|text| has_server(text)) {
        Some(text) => (text.clone(), true),
        None => (stripped.first().cloned().unwrap_or_default(), false),
    }
}

/// A resolv.conf for `--dns`: the gateway as name server, with the host's other settings. If the forwarder has failed to
/// start, the host's name servers are added.
pub(crate) fn of_gateway(gateway: Ipv4Addr, is_relayed: bool) -> String {
    if !is_relayed {
        return format!("nameserver {gateway}\n{}", of_host().0);
    }
    by_gateway(gateway, &fs::read_to_string(HOST_FILE).unwrap_or_default())
}

/// A resolv.conf with the gateway as its only name server, and the domains and options of the host's file.
fn by_gateway(gateway: Ipv4Addr, host_resolv_conf: &str) -> String {
    let settings = host_resolv_conf.lines().map(str::trim);
    let settings =
        settings.filter(|line| ["domain", "search", "options"].iter().any(|word| line.starts_with(word)));
    format!("nameserver {gateway}\n{}", settings.map(|line| format!("{line}\n")).collect::<String>())
}

/// The IPv4 name servers that containers may be given. `gateway` is that of the bridge network.
pub(crate) fn name_servers(settings: &NetworkSettings, gateway: Option<Ipv4Addr>) -> Vec<Ipv4Addr> {
    let named = settings.dns_of_named.iter().map(|network| &network.dns);
    let configured = named.chain(&settings.dns_of_mesos).chain(&settings.dns_of_docker);
    let text: String = configured.map(of_operator).chain([of_host().0]).collect();
    let listed = text
        .lines()
        .filter_map(|line| line.strip_prefix("nameserver")?.split_whitespace().next()?.parse().ok());
    let forwarder = if settings.dns.is_empty() { None } else { gateway };
    listed.chain(forwarder).collect()
}

/// The operator's settings. Mesos: `--default_container_dns`.
pub(crate) fn of_operator(dns: &Dns) -> String {
    resolv_conf(&dns.nameservers, &[("search", &dns.search), ("options", &dns.options)])
}

/// A line for each name server, and one for each keyword that has values.
pub(crate) fn resolv_conf(servers: &[impl Display], keywords: &[(&str, &[String])]) -> String {
    let servers = servers.iter().map(|server| format!("nameserver {server}\n"));
    let keywords = keywords.iter().filter(|(_, values)| !values.is_empty());
    servers.chain(keywords.map(|(word, values)| format!("{word} {}\n", values.join(" ")))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_servers_on_the_loopback_interface_are_omitted() {
        let texts = |all: &[&str]| all.iter().map(|text| (*text).to_owned()).collect::<Vec<_>>();
        let stub = "# made by resolved\nnameserver 127.0.0.53\noptions edns0 trust-ad\nsearch example.com\n";
        let upstream = "nameserver 10.0.0.2\r\nnameserver fe80::1%eth0\nsearch example.com\n";
        for (all, expected, has_server) in [
            (&["nameserver 10.0.0.1\nsearch a\n", upstream][..], "nameserver 10.0.0.1\nsearch a\n", true),
            (&[stub, upstream], "nameserver 10.0.0.2\nsearch example.com\n", true),
            (&["\tnameserver\t::1\nnameserver fd00::1 \n", ""], "nameserver fd00::1\n", true),
            (&[stub, ""], "options edns0 trust-ad\nsearch example.com\n", false),
            (&["", ""], "", false),
        ] {
            assert_eq!(usable(&texts(all)), (expected.to_owned(), has_server), "{all:?}");
        }
    }

    #[test]
    fn gateway_replaces_the_hosts_name_servers() {
        let host = "# made by resolved\nnameserver 127.0.0.53\r\n\nsearch example.com\r\noptions edns0\n";
        let expected = "nameserver 10.215.0.1\nsearch example.com\noptions edns0\n";
        assert_eq!(by_gateway(Ipv4Addr::new(10, 215, 0, 1), host), expected);
    }

    #[test]
    fn host_search_domain_is_kept_with_the_gateway_resolver() {
        // The last of `domain` and `search` counts, so their order stays.
        let host = "search a.example\nnameserver 127.0.0.53\ndomain b.example\n";
        let expected = "nameserver 10.215.0.1\nsearch a.example\ndomain b.example\n";
        assert_eq!(by_gateway(Ipv4Addr::new(10, 215, 0, 1), host), expected);
    }

    #[test]
    fn the_operators_settings_are_formatted() {
        let dns = Dns {
            nameservers: vec!["10.0.0.1".parse().unwrap(), "fd00::1".parse().unwrap()],
            search: vec!["a.b".to_owned(), "c".to_owned()],
            options: Vec::new(),
        };
        assert_eq!(of_operator(&dns), "nameserver 10.0.0.1\nnameserver fd00::1\nsearch a.b c\n");
    }
}
