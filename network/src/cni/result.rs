//! Reads the result of plugins, in the forms of all versions of the CNI specification. Does no I/O.

use std::net::IpAddr;

use serde_json::Value;

/// What a container got from a network.
#[derive(Debug, Default, PartialEq, Eq)]
pub(super) struct Assigned {
    /// IPv4 first.
    pub(super) addresses: Vec<IpAddr>,
    pub(super) gateway: Option<IpAddr>,
    /// Lines for `/etc/resolv.conf`; empty without name servers.
    pub(super) resolv_conf: String,
}

/// Reads a result: `ips` since version 0.3.0, `ip4` and `ip6` before.
///
/// # Errors
/// An address can't be read.
pub(super) fn read(result: &Value) -> Result<Assigned, String> {
    let ips: Vec<&Value> = result["ips"].as_array().into_iter().flatten().collect();
    let container_ips: Vec<&Value> = ips.iter().copied().filter(|entry| !is_of_host(result, entry)).collect();
    // Some plugins never name a sandbox.
    let modern_entries = if container_ips.is_empty() { ips } else { container_ips };
    let mut entries: Vec<(&Value, &Value)> =
        modern_entries.into_iter().map(|entry| (&entry["address"], &entry["gateway"])).collect();
    let legacy_entries = [&result["ip4"], &result["ip6"]].map(|entry| (&entry["ip"], &entry["gateway"]));
    entries.extend(legacy_entries.into_iter().filter(|(address, _)| !address.is_null()));
    let mut addresses =
        entries.iter().map(|(address, _)| address_of(address)).collect::<Result<Vec<_>, _>>()?;
    addresses.sort_by_key(IpAddr::is_ipv6);
    let mut gateways: Vec<IpAddr> = entries
        .iter()
        .filter(|(_, gateway)| !gateway.is_null())
        .filter_map(|(_, gateway)| address_of(gateway).ok())
        .collect();
    gateways.sort_by_key(IpAddr::is_ipv6);
    Ok(Assigned { addresses, gateway: gateways.first().copied(), resolv_conf: resolv_conf(&result["dns"]) })
}

/// Whether an address belongs to an interface of the host, which has no `sandbox`.
fn is_of_host(result: &Value, entry: &Value) -> bool {
    let interfaces = result["interfaces"].as_array();
    let position = entry["interface"].as_u64().and_then(|position| usize::try_from(position).ok());
    let interface = interfaces.zip(position).and_then(|(interfaces, position)| interfaces.get(position));
    interface.is_some_and(|interface| interface["sandbox"].as_str().is_none_or(str::is_empty))
}

/// Reads an address with or without the length of its prefix.
fn address_of(value: &Value) -> Result<IpAddr, String> {
    let text = value.as_str().unwrap_or_default();
    let address = text.split('/').next().unwrap_or_default().trim();
    address.parse().map_err(|_| format!("its CNI plugins returned {value} instead of an address"))
}

/// Mesos: without name servers the other settings don't count, since some plugins always return an object.
fn resolv_conf(dns: &Value) -> String {
    let texts = |name: &str| -> Vec<String> {
        let values = dns[name].as_array().into_iter().flatten().filter_map(Value::as_str);
        values.map(str::trim).filter(|text| !text.is_empty()).map(str::to_owned).collect()
    };
    let servers = texts("nameservers");
    if servers.is_empty() {
        return String::new();
    }
    let domain = dns["domain"].as_str().filter(|domain| !domain.is_empty()).map(str::to_owned);
    crate::dns::resolv_conf(
        &servers,
        &[("domain", domain.as_slice()), ("search", &texts("search")), ("options", &texts("options"))],
    )
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn assigned(result: Value) -> (String, String, String) {
        let found = read(&result).unwrap();
        let addresses: Vec<String> = found.addresses.iter().map(ToString::to_string).collect();
        (
            addresses.join(" "),
            found.gateway.map(|gateway| gateway.to_string()).unwrap_or_default(),
            found.resolv_conf,
        )
    }

    #[test]
    fn results_of_all_cni_versions_are_parsed() {
        let old = json!({"cniVersion": "0.1.0", "ip4": {"ip": "10.22.0.77/24", "gateway": "10.22.0.1", "routes": []},
            "ip6": {"ip": "fd00::7/64", "gateway": "fd00::1"}, "dns": {}});
        let new = json!({"cniVersion": "1.0.0",
            "interfaces": [{"name": "b0", "mac": "b6:56:31:17:f6:8a"}, {"name": "eth0", "sandbox": "/proc/1/fd/7"}],
            "ips": [{"interface": 0, "address": "10.22.0.1/24"},
                {"interface": 1, "address": "fd00::7/64", "gateway": "fd00::1"},
                {"interface": 1, "address": "10.22.0.77/24", "gateway": "10.22.0.1"}]});
        for result in [old, new] {
            let expected = ("10.22.0.77 fd00::7".to_owned(), "10.22.0.1".to_owned(), String::new());
            assert_eq!(assigned(result), expected);
        }
        let unnamed =
            json!({"interfaces": [{"name": "eth0"}], "ips": [{"interface": 0, "address": "10.0.0.2/24"}]});
        assert_eq!(assigned(unnamed).0, "10.0.0.2");
        let plain = json!({"ips": [{"version": "4", "address": "10.0.0.2"}]});
        assert_eq!(assigned(plain), ("10.0.0.2".to_owned(), String::new(), String::new()));
        // Networks without addresses exist, too.
        assert_eq!(read(&json!({"cniVersion": "1.0.0"})), Ok(Assigned::default()));
        assert!(read(&json!({"ip4": {"ip": "dhcp"}})).unwrap_err().contains("\"dhcp\""));
    }

    #[test]
    fn dns_settings_require_a_name_server() {
        let dns = |dns: Value| assigned(json!({"dns": dns})).2;
        assert_eq!(dns(json!({"domain": "a.b", "search": ["a.b"]})), "");
        let all = json!({"nameservers": ["10.0.0.1", "fd00::1"], "domain": "a.b", "search": ["a.b", "c"],
            "options": ["ndots:2"]});
        let lines = "nameserver 10.0.0.1\nnameserver fd00::1\ndomain a.b\nsearch a.b c\noptions ndots:2\n";
        assert_eq!(dns(all), lines);
    }
}
