//! Tests of overlay networks. Hosts and containers are network namespaces, which end with their test.
use std::net::{SocketAddr, SocketAddrV4, UdpSocket};
use std::process::Command;

use super::*;
use crate::bridge::host::HostNetwork;
use crate::nat::publish;
use crate::ports::{Protocol, PublishedPorts, TransportAddress};
use crate::testing::{exchange, on_another_host, socket};
use crate::vip::table::{Instances, VipChanges, VipTable};

mod isolation;
mod separation;

const MTU: u32 = 1500;

/// Runs `ip` with these arguments.
fn ip(namespace: &NetworkNamespace, arguments: &str) {
    let done = namespace.run(|| Command::new("ip").args(arguments.split(' ')).status()).unwrap();
    assert!(done.unwrap().success(), "{arguments}");
}

/// Two hosts with the addresses 192.0.2.1 and 192.0.2.2.
fn connected_hosts() -> [NetworkNamespace; 2] {
    let hosts = [1, 2].map(|_| NetworkNamespace::create().unwrap());
    let other = hosts[1].path();
    ip(&hosts[0], &format!("link add name eth0 type veth peer name eth0 netns {}", other.display()));
    for (host, number) in hosts.iter().zip(1..) {
        ip(host, &format!("address add 192.0.2.{number}/24 dev eth0"));
        ip(host, "link set eth0 up");
    }
    hosts
}

/// An agent's part of an overlay network with the subnet 10.0.0.0/24.
struct Site<'a> {
    host: &'a NetworkNamespace,
    switch: Switch,
    network: OverlayNetwork,
}

impl<'a> Site<'a> {
    /// `endpoints`: those of all agents, that of this one first.
    fn new(host: &'a NetworkNamespace, vni: u32, endpoints: [&str; 2]) -> Self {
        let endpoints: [SocketAddrV4; 2] = endpoints.map(|endpoint| endpoint.parse().unwrap());
        let network = OverlayNetwork {
            name: format!("net{vni}"),
            vni,
            subnet: "10.0.0.0/24".parse().unwrap(),
            gateway: Ipv4Addr::new(10, 0, 0, 1),
            endpoint: endpoints[0],
            peers: endpoints.into(),
        };
        Self { host, switch: Switch::new(NetworkNamespace::create().unwrap()), network }
    }

    fn maintain(&self, containers: &[&Container]) -> Result<(), Error> {
        let interfaces: Vec<_> = containers.iter().map(|container| container.interface.clone()).collect();
        self.host.run(|| self.switch.maintain(&self.network, MTU, &interfaces)).unwrap()
    }

    fn connect(&self, container: &Container) {
        let Container { namespace, interface, .. } = container;
        self.switch.connect(&self.network, MTU, interface, namespace, "c").unwrap();
    }

    /// Connects a new container with this last byte of its address.
    fn start(&self, address: u8) -> Container {
        let container = Container::new(address, true);
        self.connect(&container);
        container
    }
}

/// A container with a server on UDP port 80.
struct Container {
    namespace: NetworkNamespace,
    interface: OverlayInterface,
    server: UdpSocket,
}

impl Container {
    /// Its port 80 is mapped from port 8000 and this number.
    fn new(address: u8, is_default_route: bool) -> Self {
        let port =
            PortMapping { protocol: Protocol::Udp, host_port: 8000 + u16::from(address), container_port: 80 };
        let interface = OverlayInterface {
            name: "eth1".to_owned(),
            address: Ipv4Addr::new(10, 0, 0, address),
            is_default_route,
            ports: vec![port],
            separation: None,
        };
        let namespace = NetworkNamespace::create().unwrap();
        let server = namespace.run(|| socket(80)).unwrap();
        Self { namespace, interface, server }
    }

    fn address(&self) -> SocketAddr {
        (self.interface.address, 80).into()
    }

    /// The sender that the server of another container sees.
    fn reaches(&self, other: &Container) -> Option<IpAddr> {
        let client = self.namespace.run(|| socket(0)).unwrap();
        exchange(&client, other.address(), &other.server)
    }
}

#[test]
#[ignore = "needs root"]
fn containers_reach_each_other_across_hosts() {
    on_another_host(|| {
        let hosts = connected_hosts();
        let endpoints = ["192.0.2.1:4789", "192.0.2.2:4789"];
        let here = Site::new(&hosts[0], 7, endpoints);
        let there = Site::new(&hosts[1], 7, [endpoints[1], endpoints[0]]);
        for site in [&here, &there] {
            site.maintain(&[]).unwrap();
        }
        let (first, second) = (here.start(2), there.start(3));
        assert_eq!(first.reaches(&second), Some(first.interface.address.into()));
        assert_eq!(second.reaches(&first), Some(second.interface.address.into()));
        // The address moves to another host. Its new container sends nothing by itself.
        there.switch.disconnect(&second.interface).unwrap();
        there.switch.disconnect(&second.interface).unwrap();
        assert!(!there.switch.is_connected(&second.interface));
        let moved = here.start(3);
        assert_eq!(first.reaches(&moved), Some(first.interface.address.into()));
    });
}

#[test]
#[ignore = "needs root"]
fn a_repair_frees_the_ports_of_forgotten_containers() {
    on_another_host(|| {
        let host = NetworkNamespace::create().unwrap();
        let site = Site::new(&host, 7, ["127.0.0.1:4789", "127.0.0.1:4790"]);
        site.maintain(&[]).unwrap();
        let (running, forgotten) = (site.start(2), Container::new(3, false));
        site.connect(&forgotten);
        site.maintain(&[&running]).unwrap();
        let take_port_of = |former: &Container, address| {
            let Container { namespace, mut interface, .. } = Container::new(address, true);
            interface.ports.clone_from(&former.interface.ports);
            site.switch.connect(&site.network, MTU, &interface, &namespace, "c")
        };
        take_port_of(&forgotten, 4).unwrap();
        let why = model::error_chain(&take_port_of(&running, 5).unwrap_err());
        assert!(why.contains("mapped to another container"), "{why}");
        let filter = run_in(&site.switch.namespace, filter_socket).unwrap();
        assert!(nftables::addresses(&filter, INET, TABLE, "masked4").unwrap().is_empty());
    });
}

#[test]
#[ignore = "needs root"]
fn networks_with_the_same_subnet_are_separate() {
    on_another_host(|| {
        let hosts = connected_hosts();
        let endpoints = ["192.0.2.1:4789", "192.0.2.2:4789"];
        let sites = [7, 8].map(|vni| {
            let other = Site::new(&hosts[1], vni, [endpoints[1], endpoints[0]]);
            [Site::new(&hosts[0], vni, endpoints), other]
        });
        let [blue, red] = sites.each_ref().map(|sites| {
            for site in sites {
                site.maintain(&[]).unwrap();
            }
            [sites[0].start(2), sites[1].start(3)]
        });
        for [first, second] in [&blue, &red] {
            assert!(first.reaches(second).is_some());
        }
        let client = blue[0].namespace.run(|| socket(0)).unwrap();
        let received = exchange(&client, red[1].address(), &red[1].server);
        assert_eq!(received, None, "by the container of the other network");
    });
}

#[test]
#[ignore = "needs root"]
fn agents_on_one_host_need_different_ports() {
    on_another_host(|| {
        let host = NetworkNamespace::create().unwrap();
        let endpoints = ["127.0.0.1:4789", "127.0.0.2:4790"];
        let first = Site::new(&host, 7, endpoints);
        let second = Site::new(&host, 7, [endpoints[1], endpoints[0]]);
        for site in [&first, &second] {
            site.maintain(&[]).unwrap();
        }
        let containers = [first.start(2), second.start(3)];
        assert!(containers[0].reaches(&containers[1]).is_some());
        let third = Site::new(&host, 7, ["127.0.0.3:4789", endpoints[1]]);
        let why = third.maintain(&[]).unwrap_err().to_string();
        assert!(why.contains("VNI 7") && why.contains("--vxlan_port"), "{why}");
        let server = host.run(|| socket(4791)).unwrap();
        let fourth = Site::new(&host, 7, ["127.0.0.4:4791", endpoints[0]]);
        let why = fourth.maintain(&[]).unwrap_err().to_string();
        assert!(why.contains("UDP port 4791"), "{why}");
        drop(server);
        fourth.maintain(&[]).unwrap();
    });
}

#[test]
#[ignore = "needs root"]
fn deleted_network_devices_are_restored() {
    on_another_host(|| {
        let host = NetworkNamespace::create().unwrap();
        let endpoints = ["127.0.0.1:4789", "127.0.0.1:4790"];
        let mut here = Site::new(&host, 7, endpoints);
        let there = Site::new(&host, 7, [endpoints[1], endpoints[0]]);
        for site in [&here, &there] {
            site.maintain(&[]).unwrap();
        }
        let (first, second) = (here.start(2), there.start(3));
        let through_port = SocketAddr::from((here.network.gateway, 8002));
        for damage in [
            "link delete tepui-bridge",
            "link delete vxlan",
            "link set vxlan nomaster",
            "link set tepui0a000002 down",
            "address flush dev tepui-bridge",
        ] {
            ip(&here.switch.namespace, damage);
            here.maintain(&[&first]).unwrap();
            assert!(second.reaches(&first).is_some(), "{damage}");
            let client = here.switch.namespace.run(|| socket(0)).unwrap();
            assert!(exchange(&client, through_port, &first.server).is_some(), "{damage}: its port");
        }
        let filter = here.switch.namespace.run(Netlink::netfilter).unwrap().unwrap();
        nftables::delete_table(&filter, INET, TABLE).unwrap();
        here.maintain(&[&first]).unwrap();
        let client = here.switch.namespace.run(|| socket(0)).unwrap();
        assert!(exchange(&client, through_port, &first.server).is_some());

        // Another agent leaves and comes back.
        let peers = std::mem::take(&mut here.network.peers);
        here.maintain(&[&first]).unwrap();
        assert!(first.reaches(&second).is_none());
        here.network.peers = peers;
        here.maintain(&[&first]).unwrap();
        assert!(first.reaches(&second).is_some());

        // Only the caller can connect a container again.
        ip(&here.switch.namespace, "link delete tepui0a000002");
        here.maintain(&[&first]).unwrap();
        assert!(!here.switch.is_connected(&first.interface));
        here.connect(&first);
        assert!(here.switch.is_connected(&first.interface) && first.reaches(&second).is_some());
    });
}

/// Redirects a UDP port of a VIP to this one, and returns it.
fn serve_virtually(table: &mut VipTable, to: SocketAddrV4) -> SocketAddr {
    let (address, port) = (Ipv4Addr::new(11, 0, 0, 1), 80);
    let service = TransportAddress { address, protocol: Protocol::Udp, port };
    let instances = Instances { backends: [to].into(), ..Instances::default() };
    table.apply(VipChanges {
        range: Some("11.0.0.0/8".parse().unwrap()),
        is_complete: true,
        services: [(service, Some(instances))].into(),
    });
    table.maintain(&[]).unwrap();
    (address, port).into()
}

#[test]
#[ignore = "needs root"]
fn host_ports_are_forwarded_to_containers() {
    on_another_host(|| {
        let mut host = HostNetwork::claim(&["10.215.0.0/16".parse().unwrap()], None).unwrap();
        host.maintain([]).unwrap();
        let uplink = host.veth(None, |_| false, Vec::new()).unwrap();
        let here = NetworkNamespace::current().unwrap();
        let site = Site::new(&here, 7, ["127.0.0.1:4789"; 2]);
        uplink.reconnect(&site.switch.namespace, "network-7").unwrap();
        site.maintain(&[]).unwrap();
        let mut virtual_addresses = VipTable::new("test", Some(Ipv4Addr::LOCALHOST));
        let containers = [Container::new(2, true), Container::new(3, false)];
        // A container without a default route there sees the gateway, to which it can respond.
        for (container, sender) in containers.iter().zip([uplink.gateway, site.network.gateway]) {
            site.connect(container);
            let ports = &container.interface.ports;
            let port = PortMapping { container_port: ports[0].host_port, ..ports[0] };
            let published =
                PublishedPorts { table: host.table(), address: uplink.address, ports: vec![port] };
            publish(&published.published()).unwrap();
            let to = SocketAddr::from((Ipv4Addr::LOCALHOST, ports[0].host_port));
            assert_eq!(exchange(&socket(0), to, &container.server), Some(sender.into()));
            // Another container of the network asks the gateway.
            let sibling = site.start(9);
            let client = sibling.namespace.run(|| socket(0)).unwrap();
            let to = SocketAddr::from((site.network.gateway, ports[0].host_port));
            assert_eq!(exchange(&client, to, &container.server), Some(site.network.gateway.into()));
            // The same through a VIP.
            let port = SocketAddrV4::new(Ipv4Addr::LOCALHOST, ports[0].host_port);
            let to = serve_virtually(&mut virtual_addresses, port);
            let client = sibling.namespace.run(|| socket(0)).unwrap();
            for client in [socket(0), client] {
                assert!(exchange(&client, to, &container.server).is_some());
            }
            site.switch.disconnect(&sibling.interface).unwrap();
        }
        let first = &containers[0];
        let port = SocketAddrV4::new(Ipv4Addr::LOCALHOST, first.interface.ports[0].host_port);
        let to = serve_virtually(&mut virtual_addresses, port);
        let itself = first.namespace.run(|| socket(0)).unwrap();
        assert!(exchange(&itself, to, &first.server).is_some());
        assert!(containers[0].reaches(&containers[1]).is_some());
    });
}
