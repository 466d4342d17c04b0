//! Tests of containers whose network their caller has prepared. Hosts with changed networks are namespaces, too.
use std::collections::BTreeSet;
use std::fs;
use std::io::Read;
use std::net::{Ipv4Addr, TcpListener, TcpStream};
use std::os::unix::fs::MetadataExt;
use std::process::Command;

use runtime::{
    ContainerKind, Exit, HostNetwork, NamedNetwork, Network, NetworkInterface, NetworkNamespace,
    NetworkSwitch, PortMapping, PreparedNetwork, Protocol, PublishedPorts,
};

use crate::namespaces::{IDS, mapping_world};
use crate::world::{World, eventually, world};

fn prepared(
    namespace: &NetworkNamespace,
    address: Ipv4Addr,
    published: Option<PublishedPorts>,
) -> PreparedNetwork {
    let resolv_conf = "nameserver 192.0.2.53\n".to_owned();
    let addresses = vec![address.into(), Ipv4Addr::new(192, 0, 2, 9).into()];
    PreparedNetwork { namespace: namespace.path(), addresses, resolv_conf, published }
}

#[test]
#[ignore = "needs root, idmapped mounts"]
fn a_container_joins_the_namespace_that_its_caller_has_prepared() {
    let world = mapping_world();
    for (id, users) in [("plain", None), ("users", Some(IDS))] {
        let namespace = NetworkNamespace::create().unwrap();
        let add = ["link", "add", "name", "lan1", "type", "veth", "peer", "name", "lan2"];
        let added = namespace.run(|| Command::new("ip").args(add).status()).unwrap();
        assert!(added.unwrap().success());
        let script = "ls /sys/class/net; cat /etc/resolv.conf; grep web /etc/hosts; exec sleep 1000";
        let mut spec = world.script(id, script);
        spec.hostname = Some("web".into());
        spec.user_namespace = users;
        spec.isolation.network = Network::Prepared(prepared(&namespace, Ipv4Addr::new(10, 0, 0, 2), None));
        let keeper = world.start(&spec);
        let wanted = "lan1\nlan2\nlo\nnameserver 192.0.2.53\n10.0.0.2\tweb\n";
        eventually("the output is complete", || world.stdout(id).len() >= wanted.len());
        assert_eq!(world.stdout(id), wanted);
        let found = world.runtime.network_namespace(&spec.id).unwrap();
        let number = |namespace: &NetworkNamespace| fs::metadata(namespace.path()).unwrap().ino();
        assert_eq!(number(&found), number(&namespace));
        world.kill(keeper, Some(0));
        assert!(world.runtime.network_namespace(&spec.id).is_err());
    }
    let mut spec = world.spec("gone", &["true"]);
    let gone = NetworkNamespace::create().unwrap();
    spec.isolation.network = Network::Prepared(prepared(&gone, Ipv4Addr::new(10, 0, 0, 2), None));
    drop(gone);
    let failure = world.refused(&spec);
    assert!(failure.message.starts_with("can't join the network namespace /proc/"), "{failure}");
}

#[test]
#[ignore = "needs root"]
fn a_port_of_the_host_leads_into_a_named_network() {
    let world = world();
    let host = NetworkNamespace::create().unwrap();
    // The keepers are started from there as well.
    host.run(|| publish_in_named_network(&world)).unwrap();
}

fn publish_in_named_network(world: &World) {
    let built_in = HostNetwork::claim(&["10.215.0.0/16".parse().unwrap()], None).unwrap();
    built_in.maintain([], []).unwrap();
    let uplink = built_in.veth(None, |_| false, Vec::new()).unwrap();
    let mut around = world.spec("network-7", &[]);
    around.kind = ContainerKind::Shared;
    around.isolation.network = Network::Veth(uplink.clone());
    let around_keeper = world.start(&around);

    let network = NamedNetwork {
        name: "lan".to_owned(),
        vni: 7,
        subnet: "10.0.0.0/24".parse().unwrap(),
        gateway: Ipv4Addr::new(10, 0, 0, 1),
        endpoint: "127.0.0.1:4789".parse().unwrap(),
        peers: BTreeSet::new(),
    };
    let port = PortMapping { protocol: Protocol::Tcp, host_port: 31_000, container_port: 80 };
    let interface = NetworkInterface {
        name: "eth0".to_owned(),
        address: Ipv4Addr::new(10, 0, 0, 2),
        is_default_route: true,
        ports: vec![port],
    };
    let switch = NetworkSwitch::new(world.runtime.network_namespace(&around.id).unwrap());
    switch.maintain(&network, built_in.mtu(), &[]).unwrap();
    let namespace = NetworkNamespace::create().unwrap();
    switch.connect(&network, built_in.mtu(), &interface, &namespace, "web").unwrap();

    let ports = vec![PortMapping { container_port: port.host_port, ..port }];
    let published = PublishedPorts { table: built_in.table(), address: uplink.address, ports };
    let mut web = world.script("web", "echo hello | nc -l -p 80");
    web.isolation.network = Network::Prepared(prepared(&namespace, interface.address, Some(published)));
    let mut keeper = world.start(&web);
    // The container keeps it.
    drop(namespace);
    assert!(TcpListener::bind("0.0.0.0:31000").is_err(), "the port is reserved");
    let mut text = String::new();
    eventually("the server responds", || {
        let stream = TcpStream::connect("127.0.0.1:31000");
        stream.and_then(|mut stream| stream.read_to_string(&mut text)).is_ok_and(|length| length > 0)
    });
    assert_eq!(text, "hello\n");
    assert_eq!(keeper.wait_exit().unwrap().status, Exit::Code(0));
    while keeper.report().is_ok() {}
    world.runtime.cleanup(&web.id).unwrap();
    switch.disconnect(&interface).unwrap();

    let server = TcpListener::bind("0.0.0.0:31000").unwrap();
    TcpStream::connect("127.0.0.1:31000").unwrap();
    server.accept().unwrap();
    world.kill(around_keeper, Some(0));
}
