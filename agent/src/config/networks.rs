//! Flags for container networking.

use std::net::{IpAddr, SocketAddr, ToSocketAddrs as _};
use std::path::PathBuf;

use model::flags::{BadFlag, Json, Setting};
use model::networks::{BUILT_IN_NETWORK, Subnet};
use network::{CniSettings, Dns, InternalClients, NetworkDns, NetworkSettings, parse_range};
use serde_json::Value;

use crate::Flags;

/// MTUs that the kernel accepts; IPv6 needs at least 1280 bytes.
const MTU_RANGE: std::ops::RangeInclusive<u32> = 1280..=65_535;

pub(super) fn networks(flags: &Flags) -> Result<NetworkSettings, BadFlag> {
    let text = flags.container_network_ranges.text();
    let ranges = text.split(',').map(str::trim).filter(|range| !range.is_empty()).map(parse_range);
    let ranges = ranges.collect::<Result<Vec<_>, _>>();
    let ranges = ranges.map_err(|error| flags.container_network_ranges.invalid(error.to_string()))?;
    if ranges.is_empty() {
        return Err(flags.container_network_ranges.invalid("expected a range such as 10.215.0.0/16"));
    }

    let mtu = flags.container_network_mtu.get()?;
    if let Some(mtu) = mtu.filter(|mtu| !MTU_RANGE.contains(mtu)) {
        let why = format!("expected {} to {}", MTU_RANGE.start(), MTU_RANGE.end());
        return Err(flags.container_network_mtu.invalid_value(&mtu.to_string(), why));
    }

    let servers = flags.dns.text().unwrap_or_default();
    let servers = servers.split(',').map(str::trim).filter(|server| !server.is_empty());
    let dns = servers.map(|server| addresses(flags, server)).collect::<Result<Vec<_>, _>>()?.concat();

    let defaults = DefaultDns::read(flags)?;
    let mesos_dns = defaults.find("mesos", |entry| {
        let name = entry["network_name"].as_str();
        entry["network_mode"] == "CNI" && name.is_none_or(|name| name == BUILT_IN_NETWORK)
    })?;
    let docker_dns = defaults.find("docker", |entry| entry["network_mode"] == "BRIDGE")?;

    Ok(NetworkSettings {
        ranges,
        mtu,
        dns: network::ServerList::new(dns),
        splits_dns: false,
        servers: network::ServerList::default(),
        internal_clients: internal_clients(flags)?,
        blocks_egress: false,
        dns_of_mesos: mesos_dns,
        dns_of_docker: docker_dns,
        dns_of_named: defaults.of_named()?,
        vxlan_port: vxlan_port(flags)?,
        paths: network::OverlayPaths::default(),
        broken_tunnels: Default::default(),
        cni: cni(flags)?,
    })
}

/// Reads `--internal_port_clients`.
fn internal_clients(flags: &Flags) -> Result<InternalClients, BadFlag> {
    let flag = &flags.internal_port_clients;
    let text = flag.text().unwrap_or_default().trim().to_ascii_lowercase();
    match text.as_str() {
        "" => return Ok(InternalClients::Unknown),
        "any" => return Ok(InternalClients::Any),
        _ => {}
    }

    let parse = |word: &str| {
        let (address, prefix) = word.split_once('/').unwrap_or((word, "32"));
        Some(Subnet::around(address.parse().ok()?, prefix.parse::<u8>().ok().filter(|prefix| *prefix <= 32)?))
    };
    // The cluster's hosts are always allowed, so `cluster` adds no range.
    let words = text.split(',').map(str::trim).filter(|word| !["", "cluster"].contains(word));
    let ranges: Option<Vec<Subnet>> = words.map(parse).collect();
    ranges
        .map(InternalClients::Ranges)
        .ok_or_else(|| flag.invalid("expected any, cluster, or IPv4 ranges such as 10.0.0.0/24"))
}

fn vxlan_port(flags: &Flags) -> Result<u16, BadFlag> {
    match flags.vxlan_port.get()? {
        0 => Err(flags.vxlan_port.invalid_value("0", "expected a port from 1 to 65535")),
        port => Ok(port),
    }
}

/// Mesos: without both flags there are no CNI networks, with one of them alone the agent doesn't start.
fn cni(flags: &Flags) -> Result<Option<CniSettings>, BadFlag> {
    let (plugins, config_dir) =
        match (flags.network_cni_plugins_dir.non_empty(), flags.network_cni_config_dir.non_empty()) {
            (None, None) => return Ok(None),
            (Some(plugins), Some(config_dir)) => (plugins, config_dir),
            (Some(_), None) => {
                return Err(flags
                    .network_cni_plugins_dir
                    .invalid("it needs --network_cni_config_dir as well"));
            }
            (None, Some(_)) => {
                return Err(flags
                    .network_cni_config_dir
                    .invalid("it needs --network_cni_plugins_dir as well"));
            }
        };
    let plugins = plugins.split(':').filter(|directory| !directory.is_empty()).map(PathBuf::from).collect();
    let persists = flags.network_cni_root_dir_persist.get()?;
    Ok(Some(CniSettings { plugins, config_dir: config_dir.into(), persists }))
}

/// Resolves the address of a name server. A host may have several addresses.
fn addresses(flags: &Flags, server: &str) -> Result<Vec<SocketAddr>, BadFlag> {
    if let Ok(ip) = server.parse::<IpAddr>() {
        return Ok(vec![SocketAddr::new(ip, 53)]);
    }
    let resolved = server.to_socket_addrs().map(Iterator::collect);
    resolved.map_err(|error| {
        let why = format!("expected a name server such as 127.0.0.1:8053 or 10.0.0.1: {error}");
        flags.dns.invalid_value(server, why)
    })
}

/// `--default_container_dns`: `{"mesos": [{"network_mode", "network_name", "dns"}], "docker": [the same]}`.
struct DefaultDns<'a> {
    flag: &'a Setting<Option<Json>>,
    all: Value,
}

impl DefaultDns<'_> {
    fn read(flags: &Flags) -> Result<DefaultDns<'_>, BadFlag> {
        let flag = &flags.default_container_dns;
        let json = flag.parse(|text| match serde_json::from_str(text) {
            Ok(json @ Value::Object(_)) => Ok(json),
            _ => Err(r#"expected {"mesos":[...],"docker":[...]}"#),
        })?;
        Ok(DefaultDns { flag, all: json.unwrap_or_default() })
    }

    fn refused(&self, why: &str) -> BadFlag {
        self.flag.invalid(why)
    }

    /// The entries for one type of container, `mesos` or `docker`.
    fn entries(&self, container_type: &str) -> impl Iterator<Item = &Value> {
        self.all[container_type].as_array().into_iter().flatten()
    }

    /// The DNS settings of the first entry that `fits`, among those for `mesos` or `docker` containers.
    fn find(&self, container_type: &str, fits: impl Fn(&Value) -> bool) -> Result<Option<Dns>, BadFlag> {
        self.entries(container_type).find(|entry| fits(entry)).map(|entry| self.dns(entry)).transpose()
    }

    /// The DNS settings of overlay and CNI networks. Mesos: their mode is CNI under `mesos`, and USER under `docker`.
    fn of_named(&self) -> Result<Vec<NetworkDns>, BadFlag> {
        let modes = [("mesos", "CNI"), ("docker", "USER")].into_iter();
        let entries = modes.flat_map(|(container_type, mode)| {
            let mode_entries =
                self.entries(container_type).filter(move |entry| entry["network_mode"] == mode);
            mode_entries.map(move |entry| (container_type == "docker", entry))
        });
        let read = |(is_docker, entry): (bool, &Value)| {
            let network = entry["network_name"].as_str().map(str::to_owned);
            Ok(NetworkDns { is_docker, network, dns: self.dns(entry)? })
        };
        entries.map(read).collect()
    }

    /// Parses the `dns` object of an entry. Missing lists are empty.
    fn dns(&self, entry: &Value) -> Result<Dns, BadFlag> {
        let texts = |name: &str| {
            let items = entry["dns"][name].as_array().into_iter().flatten();
            items.filter_map(|item| item.as_str().map(|text| text.trim().to_owned())).collect::<Vec<String>>()
        };
        let parse_address = |text: String| {
            text.parse()
                .map_err(|_| self.refused(&format!("'{text}' is not the IP address of a name server")))
        };
        Ok(Dns {
            nameservers: texts("nameservers").into_iter().map(parse_address).collect::<Result<_, _>>()?,
            search: texts("search"),
            options: texts("options"),
        })
    }
}

#[cfg(test)]
mod tests {
    use model::flags::FlagValues;

    use super::*;

    fn with(name: &str, value: &str) -> Result<NetworkSettings, BadFlag> {
        let mut values = FlagValues::default();
        values.set(name, value);
        networks(&Flags::from(&values))
    }

    #[test]
    fn network_ranges_and_mtu_are_parsed_and_validated() {
        let texts = |networks: NetworkSettings| {
            networks.ranges.iter().map(ToString::to_string).collect::<Vec<String>>().join(" ")
        };
        let ranges = |value| with("container_network_ranges", value);
        assert_eq!(
            ranges(" 10.1.0.0/16 ,,192.168.1.0/24\r\n").map(texts),
            Ok("10.1.0.0/16 192.168.1.0/24".to_owned())
        );
        assert_eq!(with("container_network_mtu", "1400").unwrap().mtu, Some(1400));
        assert_eq!(with("vxlan_port", "8472").unwrap().vxlan_port, 8472);
        let dns = with("dns", "127.0.0.1:8053, 10.0.0.1,fd00::1,").unwrap().dns.get();
        let dns: Vec<String> = dns.iter().map(ToString::to_string).collect();
        assert_eq!(dns, ["127.0.0.1:8053", "10.0.0.1:53", "[fd00::1]:53"]);
        let local = with("dns", "localhost:8053").unwrap().dns.get();
        assert!(!local.is_empty() && local.iter().all(|server| server.ip().is_loopback()));
        for (flag, value, word) in [
            ("container_network_ranges", "", "such as"),
            ("container_network_ranges", "10.1.0.0/16,10.2", "not '10.2'"),
            ("container_network_mtu", "68", "1280 to 65535"),
            ("dns", "ns1.example", "127.0.0.1:8053"),
            ("internal_port_clients", "10.0.0.0/33", "any, cluster"),
            ("vxlan_port", "0", "1 to 65535"),
        ] {
            let why = with(flag, value).unwrap_err().to_string();
            assert!(why.starts_with(&format!("--{flag}={value}: ")) && why.contains(word), "{why}");
        }
    }

    #[test]
    fn cni_requires_plugin_and_config_directories() {
        let of = |pairs: &[(&str, &str)]| {
            let mut values = FlagValues::default();
            pairs.iter().for_each(|(name, value)| values.set(name, *value));
            networks(&Flags::from(&values)).map(|networks| networks.cni)
        };
        let plugins = ("network_cni_plugins_dir", "/opt/cni/bin:/usr/lib/cni:");
        let networks = ("network_cni_config_dir", "/etc/cni/net.d");
        let settings = CniSettings {
            plugins: vec!["/opt/cni/bin".into(), "/usr/lib/cni".into()],
            config_dir: "/etc/cni/net.d".into(),
            persists: false,
        };
        assert_eq!(of(&[plugins, networks]), Ok(Some(settings)));
        // Packages leave flags empty that have no value.
        assert_eq!(of(&[("network_cni_plugins_dir", ""), ("network_cni_config_dir", "")]), Ok(None));
        for (pairs, word) in [
            (&[plugins][..], "needs --network_cni_config_dir"),
            (&[networks], "needs --network_cni_plugins_dir"),
        ] {
            let why = of(pairs).unwrap_err().to_string();
            assert!(why.contains(word), "{why}");
        }
    }

    #[test]
    fn default_dns_is_selected_per_overlay_network() {
        let entry = |mode: &str, name: &str, server: &str| {
            format!(r#"{{"network_mode": "{mode}", {name} "dns": {{"nameservers": ["{server}"]}}}}"#)
        };
        let mesos = [entry("CNI", "", "10.0.0.1"), entry("CNI", r#""network_name": "dcos","#, "10.0.0.2")];
        let docker =
            [entry("BRIDGE", "", "10.0.0.3"), entry("USER", r#""network_name": "dcos","#, "10.0.0.4")];
        let text = format!(r#"{{"mesos": [{}], "docker": [{}]}}"#, mesos.join(","), docker.join(","));
        let networks = with("default_container_dns", &text).unwrap();
        let server =
            |docker, network| networks.dns_of(docker, network).map(|dns| dns.nameservers[0].to_string());
        assert_eq!(server(false, "dcos").as_deref(), Some("10.0.0.2"));
        assert_eq!(server(false, "other").as_deref(), Some("10.0.0.1"));
        assert_eq!(server(true, "dcos").as_deref(), Some("10.0.0.4"));
        assert_eq!(server(true, "other"), None);
    }

    #[test]
    fn default_dns_of_the_bridge_network_is_parsed() {
        let dns = |text: &str| with("default_container_dns", text);
        let found = dns(
            r#"{"mesos": [{"network_mode": "CNI", "network_name": "other", "dns": {"nameservers": ["10.0.0.1"]}},
                          {"network_mode": "CNI", "network_name": "mesos-bridge", "dns": {"nameservers": ["10.0.0.2"]}}],
                "docker": [{"network_mode": "BRIDGE", "dns": {"nameservers": ["10.0.0.3 "], "search": ["marathon.mesos"]}}]}"#,
        );
        let found = found.unwrap();
        assert_eq!(found.dns_of_mesos.unwrap().nameservers, ["10.0.0.2".parse::<IpAddr>().unwrap()]);
        let docker = found.dns_of_docker.unwrap();
        assert_eq!(docker.nameservers, ["10.0.0.3".parse::<IpAddr>().unwrap()]);
        assert_eq!((docker.search, docker.options), (vec!["marathon.mesos".to_owned()], Vec::new()));
        assert_eq!(dns("{}").unwrap().dns_of_docker, None);
        for (text, word) in [
            ("[]", "expected {"),
            ("8.8.8.8", "expected {"),
            (r#"{"docker":[{"network_mode":"BRIDGE","dns":{"nameservers":["ns1"]}}]}"#, "'ns1'"),
        ] {
            assert!(dns(text).unwrap_err().to_string().contains(word), "{text}");
        }
    }
}
