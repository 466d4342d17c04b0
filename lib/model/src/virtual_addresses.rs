//! Virtual IPs (VIPs) for layer-4 load balancing: the task labels that request them, as in DC/OS.
//!
//! A label `VIP_0` = `/web:80` of a port in a task's discovery info makes the port reachable as port 80 of
//! `web.marathon.l4lb.thisdcos.directory`, together with the same ports of other tasks.

use core::net::IpAddr;
use std::fmt;

use wire::v1;

/// Domain of all named VIPs.
pub const DOMAIN: &str = "l4lb.thisdcos.directory";

/// Label of a port whose VIPs the containers of all teams may reach, with the value `true`.
pub const SHARED_LABEL: &str = "VIP_SHARED";

/// Start of the labels' keys, in any letter case.
const LABEL: &str = "VIP";
/// Start of the keys of older labels, which tasks have instead of their ports. The port's index follows.
const TASK_LABEL: &str = "VIP_PORT";
/// Longest part of a DNS name between two dots, and longest DNS name.
const MAX_DNS_LABEL: usize = 63;
const MAX_DNS_NAME: usize = 253;

/// Name of a VIP, as a label gives it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum VirtualName {
    /// `web.marathon`: label and framework, as in names of DNS. The master chooses the address.
    Named(String),
    /// An address that the label names.
    Fixed(IpAddr),
}

/// A port of a VIP, as a label names it: `/web:80`, `11.1.2.3:80`, `[fd01::1]:80`.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct VirtualPort {
    /// The address.
    pub name: VirtualName,
    /// Number of the port, not 0.
    pub port: u16,
    /// Whether it is a port of UDP, not of TCP.
    pub is_udp: bool,
}

impl VirtualPort {
    /// `tcp` or `udp`.
    pub fn protocol(&self) -> &'static str {
        if self.is_udp { "udp" } else { "tcp" }
    }
}

impl fmt::Display for VirtualName {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            VirtualName::Named(name) => f.write_str(name),
            VirtualName::Fixed(address) => write!(f, "{address}"),
        }
    }
}

/// Reads the text that `Display` writes.
impl From<&str> for VirtualName {
    fn from(text: &str) -> VirtualName {
        text.parse().map_or_else(|_| VirtualName::Named(text.to_owned()), VirtualName::Fixed)
    }
}

/// Whether a label's key names a VIP: it begins with `VIP`, in any letter case.
pub fn is_label(key: &str) -> bool {
    strip_start(key, LABEL).is_some()
}

/// Whether a port has the [`SHARED_LABEL`].
pub fn is_shared(port: &v1::Port) -> bool {
    labels_of(port.labels.as_ref()).any(|(key, value)| {
        key.eq_ignore_ascii_case(SHARED_LABEL) && value.trim().eq_ignore_ascii_case("true")
    })
}

/// All virtual ports of a task, each with its own port in the task's discovery info (index into `ports`). Labels that
/// name no address are ignored.
pub fn of_task(
    framework: &str,
    discovery: Option<&v1::DiscoveryInfo>,
    labels: Option<&v1::Labels>,
) -> Vec<(VirtualPort, usize)> {
    let ports = discovery.and_then(|discovery| discovery.ports.as_ref());
    let ports = ports.map(|ports| ports.ports.as_slice()).unwrap_or_default();

    let mut virtual_ports = Vec::new();
    for (index, port) in ports.iter().enumerate() {
        let texts = labels_of(port.labels.as_ref()).filter(|(key, _)| is_label(key)).map(|(_, text)| text);
        for (name, number) in texts.filter_map(|text| parse(text, framework)) {
            for is_udp in protocols(port.protocol.as_deref()) {
                virtual_ports.push((VirtualPort { name: name.clone(), port: number, is_udp }, index));
            }
        }
    }

    for (key, text) in labels_of(labels) {
        if let Some(suffix) = strip_start(key, TASK_LABEL)
            && let Ok(index) = suffix.parse::<usize>()
            && index < ports.len()
            && let Some(port) = parse_task_label(text, framework)
        {
            virtual_ports.push((port, index));
        }
    }

    // Two labels may name the same port.
    virtual_ports.sort_unstable();
    virtual_ports.dedup();
    virtual_ports
}

/// Parses the value of the older form, a label of the task such as `VIP_PORT0` = `tcp://11.1.2.3:80`.
fn parse_task_label(text: &str, framework: &str) -> Option<VirtualPort> {
    let (protocol, address) = text.trim().split_once("://")?;
    let is_udp = match protocol {
        "tcp" => false,
        "udp" => true,
        _ => return None,
    };
    let (name, port) = parse(address, framework)?;
    Some(VirtualPort { name, port, is_udp })
}

/// Whether a task may have virtual ports. Cheaper than [`of_task`].
pub fn may_have_labels(discovery: Option<&v1::DiscoveryInfo>, labels: Option<&v1::Labels>) -> bool {
    let ports = discovery.and_then(|discovery| discovery.ports.as_ref());
    let port_labels = ports.into_iter().flat_map(|ports| &ports.ports).map(|port| port.labels.as_ref());
    port_labels.chain([labels]).any(|labels| labels_of(labels).any(|(key, _)| is_label(key)))
}

fn labels_of(labels: Option<&v1::Labels>) -> impl Iterator<Item = (&str, &str)> {
    let list = labels.into_iter().flat_map(|labels| &labels.labels);
    list.map(|label| (label.key.as_str(), label.value.as_deref().unwrap_or_default()))
}

/// Like `strip_prefix`, but ignores ASCII case.
fn strip_start<'a>(text: &'a str, prefix: &str) -> Option<&'a str> {
    let (head, rest) = text.split_at_checked(prefix.len())?;
    head.eq_ignore_ascii_case(prefix).then_some(rest)
}

/// Converts a comma-separated list of protocols to the distinct values of `is_udp`. Anything but `udp` counts as TCP, since
/// endpoints of pods may also name protocols such as `http`.
fn protocols(text: Option<&str>) -> Vec<bool> {
    let mut udp_flags: Vec<bool> =
        text.unwrap_or_default().split(',').map(|name| name.trim().eq_ignore_ascii_case("udp")).collect();
    udp_flags.sort_unstable();
    udp_flags.dedup();
    udp_flags
}

/// Parses `/web:80` or `11.1.2.3:80`. DC/OS: the port follows the last colon.
fn parse(text: &str, framework: &str) -> Option<(VirtualName, u16)> {
    let (name, port) = text.trim().rsplit_once(':')?;
    let port = port.trim().parse::<u16>().ok().filter(|port| *port > 0)?;
    let name = name.trim();
    let in_brackets = name.strip_prefix('[').map(|rest| rest.strip_suffix(']').unwrap_or_default());
    let name = match (in_brackets.unwrap_or(name).parse::<IpAddr>(), in_brackets) {
        (Ok(address), _) => VirtualName::Fixed(Some(address.to_canonical()).filter(is_usable)?),
        (Err(_), Some(_)) => return None,
        (Err(_), None) => VirtualName::Named(dns_name(name, framework)?),
    };
    Some((name, port))
}

/// Whether connections to an address may lead to tasks, and not to the host itself or to many hosts.
fn is_usable(address: &IpAddr) -> bool {
    let is_broadcast = matches!(address, IpAddr::V4(address) if address.is_broadcast());
    !(address.is_loopback() || address.is_unspecified() || address.is_multicast() || is_broadcast)
}

/// `web.marathon` for `/web` of the framework `marathon`; none if it has no valid character, or is too long for DNS.
fn dns_name(label: &str, framework: &str) -> Option<String> {
    let [label, framework] = [label, framework].map(dns_labels);
    let name = format!("{label}.{framework}");
    let is_complete = !label.is_empty() && !framework.is_empty();
    // A name such as `1.2.3.4` would be read back as a fixed address.
    let is_address = name.parse::<IpAddr>().is_ok();
    (is_complete && !is_address && name.len() + 1 + DOMAIN.len() <= MAX_DNS_NAME).then_some(name)
}

/// Converts a text to DNS labels by the rules of Mesos-DNS: lower case, dashes for underscores, and no other characters
/// than letters, digits and the dots between labels.
fn dns_labels(text: &str) -> String {
    let allowed = |character: char| match character {
        'a'..='z' | 'A'..='Z' | '0'..='9' => Some(character.to_ascii_lowercase()),
        '-' | '_' => Some('-'),
        _ => None,
    };
    let label = |part: &str| {
        let label: String = part.chars().filter_map(allowed).collect();
        let label = label.trim_start_matches('-');
        label[..label.len().min(MAX_DNS_LABEL)].trim_end_matches('-').to_owned()
    };
    let labels = text.split('.').map(label).filter(|label| !label.is_empty());
    labels.collect::<Vec<_>>().join(".")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn labels(all: &[(&str, &str)]) -> Option<v1::Labels> {
        let label =
            |&(key, value): &(&str, &str)| v1::Label { key: key.to_owned(), value: Some(value.to_owned()) };
        Some(v1::Labels { labels: all.iter().map(label).collect() })
    }

    /// Discovery info with these ports: protocol and labels.
    fn discovery(ports: &[(&str, &[(&str, &str)])]) -> v1::DiscoveryInfo {
        let port = |(protocol, all): &(&str, &[(&str, &str)])| v1::Port {
            number: 31_000,
            protocol: Some((*protocol).to_owned()).filter(|protocol| !protocol.is_empty()),
            labels: labels(all),
            ..Default::default()
        };
        let ports = Some(v1::Ports { ports: ports.iter().map(port).collect() });
        v1::DiscoveryInfo { ports, ..Default::default() }
    }

    fn describe(found: &[(VirtualPort, usize)]) -> Vec<String> {
        let describe_port = |(port, index): &(VirtualPort, usize)| {
            format!("{}:{}/{} {index}", port.name, port.port, port.protocol())
        };
        found.iter().map(describe_port).collect()
    }

    /// The virtual port that a label's value names.
    fn named(value: &str) -> Option<String> {
        let discovery = discovery(&[("tcp", &[("VIP_0", value)])]);
        describe(&of_task("marathon", Some(&discovery), None)).pop()
    }

    #[test]
    fn vip_names_follow_dns_rules() {
        for (value, expected) in [
            ("/web:80", "web.marathon:80/tcp 0"),
            ("web:80", "web.marathon:80/tcp 0"),
            ("/shop/web:80", "shopweb.marathon:80/tcp 0"),
            (" /Shop_Web : 8080 ", "shop-web.marathon:8080/tcp 0"),
            ("db.prod:5432", "db.prod.marathon:5432/tcp 0"),
            ("..-a b-.:1", "ab.marathon:1/tcp 0"),
            ("11.1.2.3:80", "11.1.2.3:80/tcp 0"),
            ("[fd01::1]:80", "fd01::1:80/tcp 0"),
            ("fd01::1:80", "fd01::1:80/tcp 0"),
            ("[::ffff:11.1.2.3]:80", "11.1.2.3:80/tcp 0"),
        ] {
            assert_eq!(named(value).as_deref(), Some(expected), "{value}");
        }
        let long = "a".repeat(70);
        assert_eq!(named(&format!("{long}:1")), Some(format!("{}.marathon:1/tcp 0", &long[..63])));
    }

    #[test]
    fn invalid_vip_labels_are_ignored() {
        let long = format!("{}:80", vec!["a".repeat(60); 4].join("."));
        for value in [
            "",
            "/web",
            "/web:",
            "/web:0",
            "/web:65536",
            "/web:http",
            ":80",
            "/:80",
            "[fd01::zz]:80",
            "[fd01::1:80",
            "127.0.0.1:80",
            "0.0.0.0:80",
            "224.0.0.1:80",
            "255.255.255.255:80",
            "[::1]:80",
            &long,
        ] {
            assert_eq!(named(value), None, "{value}");
        }
        let web = discovery(&[("tcp", &[("VIP_0", "/web:80")])]);
        assert!(of_task("\u{1f980}", Some(&web), None).is_empty(), "a framework without a name for DNS");
        let numbers = discovery(&[("tcp", &[("VIP_0", "11.1.2:80")])]);
        assert!(of_task("3", Some(&numbers), None).is_empty(), "a name that looks like an address");
        assert!(of_task("marathon", None, None).is_empty());
    }

    #[test]
    fn each_port_has_its_own_labels_and_protocols() {
        let discovery = discovery(&[
            ("tcp", &[("network-scope", "host")]),
            ("tcp,udp", &[("VIP_0", "/dns:53"), ("vip_1", "11.1.2.3:53"), ("Vip", "/dns:53")]),
            ("", &[("VIP_0", "/web:80")]),
            ("https", &[("VIP_0", "/web:443")]),
        ]);
        let expected = [
            "dns.marathon:53/tcp 1",
            "dns.marathon:53/udp 1",
            "web.marathon:80/tcp 2",
            "web.marathon:443/tcp 3",
            "11.1.2.3:53/tcp 1",
            "11.1.2.3:53/udp 1",
        ];
        assert_eq!(describe(&of_task("marathon", Some(&discovery), None)), expected);
    }

    #[test]
    fn legacy_vip_labels_are_accepted() {
        let discovery = discovery(&[("tcp", &[]), ("tcp", &[])]);
        let all = labels(&[
            ("vip_PORT1", "tcp://11.1.2.3:80"),
            ("VIP_PORT0", "udp://11.1.2.3:53"),
            ("vip_PORT2", "tcp://11.1.2.3:81"),
            ("vip_PORTx", "tcp://11.1.2.3:82"),
            ("vip_PORT0", "11.1.2.3:83"),
            ("vip_PORT0", "http://11.1.2.3:84"),
            ("VIP_0", "/web:80"),
        ]);
        let found = of_task("marathon", Some(&discovery), all.as_ref());
        assert_eq!(describe(&found), ["11.1.2.3:53/udp 0", "11.1.2.3:80/tcp 1"]);
        assert!(may_have_labels(Some(&discovery), all.as_ref()) && !may_have_labels(Some(&discovery), None));
    }

    #[test]
    fn vip_label_keys_must_begin_with_vip() {
        assert!(["VIP", "VIP_0", "vip_0", "Vip0"].into_iter().all(is_label));
        assert!(!["", "VI", "_VIP", "network-scope", "v\u{ef}p_0"].into_iter().any(is_label));
    }

    #[test]
    fn vip_names_are_parsed_as_fixed_or_named() {
        let fixed = |text: &str| VirtualName::Fixed(text.parse().unwrap());
        let named = VirtualName::Named("web.marathon".to_owned());
        for name in [named, fixed("11.1.2.3"), fixed("fd01::1")] {
            assert_eq!(VirtualName::from(&*name.to_string()), name);
        }
    }
}
