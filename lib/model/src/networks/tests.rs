//! Tests of requests for named networks: how they are read, and what is refused.

use wire::v1::container_info::DockerInfo;
use wire::v1::network_info::{IpAddress, PortMapping};

use super::*;

fn info(name: Option<&str>, interface: Option<&str>, address: Option<&str>) -> v1::NetworkInfo {
    let label = |value: &str| v1::Label { key: INTERFACE_NAME.to_owned(), value: Some(value.to_owned()) };
    v1::NetworkInfo {
        name: name.map(str::to_owned),
        labels: interface.map(|interface| v1::Labels { labels: vec![label(interface)] }),
        ip_addresses: address
            .map(|address| IpAddress { ip_address: Some(address.to_owned()), ..Default::default() })
            .into_iter()
            .collect(),
        ..Default::default()
    }
}

fn container(network: Option<DockerNetwork>, infos: Vec<v1::NetworkInfo>) -> v1::ContainerInfo {
    let docker = network.map(|network| DockerInfo {
        image: "busybox".to_owned(),
        network: Some(network.into()),
        ..Default::default()
    });
    v1::ContainerInfo { docker, network_infos: infos, ..Default::default() }
}

fn interface(network: &str, interface: Option<&str>, address: Option<&str>) -> WantedInterface {
    WantedInterface {
        usual: None,
        lost: None,
        network: network.to_owned(),
        interface: interface.map(str::to_owned),
        address: address.map(str::to_owned),
    }
}

#[test]
fn all_forms_of_overlay_network_requests_are_recognized() {
    assert!(wanted(None).is_empty());
    let mapped = v1::NetworkInfo {
        port_mappings: vec![PortMapping { host_port: 31_000, container_port: 80, protocol: None }],
        ..Default::default()
    };
    for (network, infos, expected) in [
        (None, Vec::new(), Vec::new()),
        (None, vec![mapped], Vec::new()),
        (None, vec![info(Some("mesos-bridge"), None, None)], Vec::new()),
        (Some(DockerNetwork::Host), Vec::new(), Vec::new()),
        (Some(DockerNetwork::Bridge), Vec::new(), Vec::new()),
        (Some(DockerNetwork::None), Vec::new(), Vec::new()),
        (Some(DockerNetwork::User), Vec::new(), vec![interface("", None, None)]),
        (Some(DockerNetwork::User), vec![info(Some("a"), None, None)], vec![interface("a", None, None)]),
        (
            None,
            vec![info(Some("a"), None, None), info(Some("b"), Some("eth5"), Some("10.0.0.9"))],
            vec![interface("a", None, None), interface("b", Some("eth5"), Some("10.0.0.9"))],
        ),
    ] {
        let container = container(network, infos);
        assert_eq!(wanted(Some(&container)), expected, "{container:?}");
    }
    let all = [interface("a", None, None), interface("b", Some("x"), None), interface("c", None, None)];
    assert_eq!(interface_names(&all), ["eth0", "x", "eth2"]);
}

fn known() -> Networks {
    let network = |name: &str, subnet: &str, gateway: &str| OverlayNetwork {
        name: name.to_owned(),
        subnet: subnet.to_owned(),
        gateway: gateway.to_owned(),
        ..Default::default()
    };
    Networks {
        networks: vec![
            network("vnet1", "10.0.0.0/24", "10.0.0.1"),
            network("vnet2", "10.0.0.0/16", "10.0.0.1"),
            network("vnet3", "192.168.0.0/24", "192.168.0.254"),
        ],
        cni: vec!["calico".to_owned()],
    }
}

#[test]
fn valid_network_requests_are_accepted() {
    let none = interface("vnet1", None, None);
    for wanted in [
        vec![],
        vec![none.clone()],
        vec![interface("vnet1", Some("eth1"), Some("10.0.0.2")), interface("vnet3", Some("eth0"), None)],
        vec![interface("vnet3", Some("a-b_c.d"), Some("192.168.0.1")), none.clone()],
        vec![none, interface("calico", None, Some("anything"))],
    ] {
        assert_eq!(check(&wanted, &known()), Ok(()), "{wanted:?}");
    }
}

#[test]
fn invalid_network_requests_are_rejected_with_the_reason() {
    let join = |network: &str| interface(network, None, None);
    let named = |name: &str| vec![interface("vnet1", Some(name), None)];
    let at = |address: &str| vec![interface("vnet1", None, Some(address))];
    for (wanted, words) in [
        (
            vec![join("web")],
            "unknown network 'web' (existing ones: vnet1, vnet2, vnet3, calico); `tepui network create web",
        ),
        (vec![join("a b")], "unknown network 'a b' (existing ones: vnet1, vnet2, vnet3, calico)"),
        (vec![join("")], "docker.network USER needs the name"),
        (vec![join("vnet1"), join("mesos-bridge")], "the bridge network"),
        (vec![join("vnet1"); 9], "9 networks exceed the limit of 8"),
        (vec![join("vnet1"); 2], "only one interface in network 'vnet1'"),
        (vec![join("vnet1"), join("vnet2")], "subnets of networks 'vnet1' and 'vnet2' overlap"),
        (vec![interface("vnet1", Some("eth1"), None), join("vnet3")], "two interfaces have the name 'eth1'"),
        (named(""), "interfaceName is empty"),
        (named("abcdefghijklmnop"), "has 16 bytes; Linux allows 15"),
        (named("eth0:1"), "'eth0:1' is not a valid interface name"),
        (named("lo"), "'lo' is not a valid interface name"),
        (at("x"), "'x' is not a valid IPv4 address"),
        (at("fd00::1"), "'fd00::1' is not a valid IPv4 address"),
        (at("10.0.1.1"), "10.0.1.1 is not in the subnet 10.0.0.0/24"),
        (at("10.0.0.1"), "10.0.0.1 is the gateway address"),
        (at("10.0.0.0"), "10.0.0.0 is the network address"),
        (at("10.0.0.255"), "10.0.0.255 is the broadcast address"),
    ] {
        let why = check(&wanted, &known()).expect_err(words);
        assert!(why.to_string().contains(words), "{why}");
    }
    let why = check(&[join("web")], &Networks::default()).unwrap_err();
    assert!(why.to_string().contains("none exists yet"), "{why}");
}

#[test]
fn long_network_list_is_truncated() {
    let cni = (0..14).map(|number| format!("n{number}")).collect();
    let known = Networks { cni, ..Default::default() };
    let why = check(&[interface("web", None, None)], &known).unwrap_err();
    assert!(why.to_string().contains("n0, n1, n2, n3, n4, n5, n6, n7, n8, n9 and 4 more"), "{why}");
}

#[test]
fn network_names_are_validated() {
    for name in ["vnet1", "nw-vnet3", "dcos", "a_b.c", "1"] {
        assert_eq!(check_name(name), Ok(()), "{name}");
    }
    for name in ["", "-a", "a/b", "a b", "ä", "host", "mesos-bridge", &"a".repeat(64)] {
        assert!(check_name(name).is_err(), "{name}");
    }
}
