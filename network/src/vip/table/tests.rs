//! Tests of VIPs. Each has a host of its own, which is a network namespace. Instances have other addresses of
//! its loopback interface, unless they are containers.
use std::io::{ErrorKind, Read, Write};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::process::Command;
use std::time::{Duration, Instant};

use runtime::NetworkNamespace;

use super::*;
use crate::bridge::{VethNetwork, host::HostNetwork};
use crate::nat::{publish, withdraw};
use crate::ports::PortMapping;
use crate::testing::{exchange, on_another_host, socket};

const ADDRESS: Ipv4Addr = Ipv4Addr::new(11, 0, 0, 1);
const VIRTUAL: SocketAddrV4 = SocketAddrV4::new(ADDRESS, 80);
const TIMEOUT: Duration = Duration::from_secs(30);

/// Servers for TCP and UDP.
struct Instance {
    address: SocketAddrV4,
    tcp: TcpListener,
    udp: UdpSocket,
}

impl Instance {
    fn new(number: u8) -> Self {
        let address = SocketAddrV4::new(Ipv4Addr::new(127, 0, 0, number), 8000);
        let (tcp, udp) = (TcpListener::bind(address).unwrap(), UdpSocket::bind(address).unwrap());
        tcp.set_nonblocking(true).unwrap();
        udp.set_nonblocking(true).unwrap();
        Self { address, tcp, udp }
    }
}

/// Waits for the first instance for which a function returns something.
fn find<T>(instances: &[Instance], pick: impl Fn(&Instance) -> Option<T>) -> (usize, T) {
    let start = Instant::now();
    loop {
        let mut all = instances.iter().enumerate();
        if let Some(found) = all.find_map(|(number, instance)| Some((number, pick(instance)?))) {
            return found;
        }
        assert!(start.elapsed() < testkit::timeout(TIMEOUT), "no instance has received anything");
        std::thread::yield_now();
    }
}

/// Sends a packet to the VIP, and returns the instance that receives it.
fn send(client: &UdpSocket, instances: &[Instance]) -> usize {
    client.send_to(b"x", VIRTUAL).unwrap();
    find(instances, |instance| instance.udp.recv_from(&mut [0]).ok()).0
}

/// A connection to the VIP: its instance, and both ends.
fn connect(instances: &[Instance]) -> (usize, TcpStream, TcpStream) {
    let client = TcpStream::connect(VIRTUAL).unwrap();
    let (number, (server, _)) = find(instances, |instance| instance.tcp.accept().ok());
    server.set_nonblocking(false).unwrap();
    for end in [&client, &server] {
        end.set_read_timeout(Some(testkit::timeout(TIMEOUT))).unwrap();
    }
    (number, client, server)
}

/// Whether a connection passes data.
fn is_open(client: &mut TcpStream, server: &mut TcpStream) -> bool {
    client.write_all(b"x").is_ok() && server.read_exact(&mut [0]).is_ok()
}

fn new_table(name: &str) -> VipTable {
    VipTable::new(name, Some(Ipv4Addr::LOCALHOST))
}

fn changes(protocol: Protocol, instances: Option<Instances>) -> VipChanges {
    let service = TransportAddress { address: ADDRESS, protocol, port: VIRTUAL.port() };
    VipChanges {
        range: Some("11.0.0.0/8".parse().unwrap()),
        is_complete: false,
        services: [(service, instances)].into(),
    }
}

/// Sets the instances of both protocols.
fn set(table: &mut VipTable, backends: &[&Instance], draining: &[&Instance]) {
    let addresses = |all: &[&Instance]| all.iter().map(|instance| instance.address).collect();
    let instances = Instances { backends: addresses(backends), draining: addresses(draining) };
    for protocol in [Protocol::Tcp, Protocol::Udp] {
        table.apply(changes(protocol, Some(instances.clone())));
    }
    table.maintain(&[]).unwrap();
}

fn refusal(to: impl Into<SocketAddr>) -> Option<ErrorKind> {
    let to: SocketAddr = to.into();
    TcpStream::connect(to).err().map(|error| error.kind())
}

#[test]
#[ignore = "needs root"]
fn connections_are_spread_evenly() {
    on_another_host(|| {
        let instances = [1, 2, 3].map(Instance::new);
        set(&mut new_table("a"), &instances.each_ref(), &[]);
        let mut counts = [0; 3];
        for _ in 0..10_000 {
            let client = UdpSocket::bind("127.0.0.1:0").unwrap();
            counts[send(&client, &instances)] += 1;
        }
        assert!(counts.iter().all(|count| (3000..3667).contains(count)), "{counts:?}");
    });
}

#[test]
#[ignore = "needs root"]
fn only_connections_to_stopped_instances_are_closed() {
    on_another_host(|| {
        let instances = [1, 2].map(Instance::new);
        let [first, second] = &instances;
        let mut table = new_table("a");
        set(&mut table, &[first], &[]);
        let udp = UdpSocket::bind("127.0.0.1:0").unwrap();
        assert_eq!(send(&udp, &instances), 0);
        let (number, mut client, mut server) = connect(&instances);
        assert_eq!(number, 0);

        set(&mut table, &[second], &[first]);
        let (number, mut other_client, mut other_server) = connect(&instances);
        assert_eq!((number, send(&udp, &instances)), (1, 0), "only new connections go to another instance");
        assert!(is_open(&mut client, &mut server));
        set(&mut table, &[], &[first, second]);
        assert_eq!(refusal(VIRTUAL), Some(ErrorKind::ConnectionRefused));
        assert_eq!(send(&udp, &instances), 0);
        assert!(is_open(&mut client, &mut server) && is_open(&mut other_client, &mut other_server));

        set(&mut table, &[second], &[]);
        assert_eq!(send(&udp, &instances), 1);
        let _ = client.write_all(b"x");
        let error = client.read_exact(&mut [0]).unwrap_err();
        assert_eq!(error.kind(), ErrorKind::ConnectionReset);
        assert!(is_open(&mut other_client, &mut other_server));
    });
}

#[test]
#[ignore = "needs root"]
fn unknown_vip_ports_are_refused_and_host_ports_unaffected() {
    on_another_host(|| {
        let instances = [1, 2].map(Instance::new);
        let mut table = new_table("a");
        set(&mut table, &[&instances[0]], &[]);
        // The host has a server for all addresses.
        let server = TcpListener::bind("0.0.0.0:81").unwrap();
        assert_eq!(refusal((ADDRESS, 81)), Some(ErrorKind::ConnectionRefused));
        assert_eq!(refusal((Ipv4Addr::new(11, 0, 0, 2), 81)), Some(ErrorKind::ConnectionRefused));
        assert_eq!(refusal(server.local_addr().unwrap()), None);

        // A task has chosen the address of a server.
        let mut stolen = changes(Protocol::Tcp, None);
        let address = *instances[1].address.ip();
        let service = TransportAddress { address, protocol: Protocol::Tcp, port: 8000 };
        let backends = [instances[0].address].into();
        stolen.services.insert(service, Some(Instances { backends, ..Default::default() }));
        table.apply(stolen);
        table.maintain(&[]).unwrap();
        let _client = TcpStream::connect(instances[1].address).unwrap();
        assert_eq!(find(&instances, |instance| instance.tcp.accept().ok()).0, 1);
        assert_eq!(refusal(VIRTUAL), Some(ErrorKind::ConnectionRefused), "the service was removed");
    });
}

#[test]
#[ignore = "needs root"]
fn a_table_is_restored_taken_over_and_removed() {
    on_another_host(|| {
        let instances = [1, 2].map(Instance::new);
        let [first, second] = &instances;
        let filter = Netlink::netfilter().unwrap();
        let count_tables = || nftables::tables(&filter, IPV4).unwrap().len();
        let mut table = new_table("a");
        table.maintain(&[]).unwrap();
        assert_eq!(count_tables(), 0);
        set(&mut table, &[first], &[]);
        let (_, mut client, mut server) = connect(&instances);
        nftables::delete_table(&filter, IPV4, &table.name).unwrap();
        table.maintain(&[]).unwrap();
        assert_eq!(connect(&instances).0, 0);
        assert!(is_open(&mut client, &mut server));

        // A flush between writing the table and reading its handle.
        nftables::delete_table(&filter, IPV4, &table.name).unwrap();
        let Written::Table { handle, .. } = &mut table.written else { panic!("{table:?}") };
        *handle = None;
        table.maintain(&[]).unwrap();
        assert_eq!(count_tables(), 1);
        assert_eq!(connect(&instances).0, 0);

        // The next process of the agent, and another agent.
        let (mut table, mut other) = (new_table("a"), new_table("b"));
        table.maintain(&[]).unwrap();
        assert_eq!(connect(&instances).0, 0);
        set(&mut table, &[second], &[]);
        assert_eq!(connect(&instances).0, 1);
        let _ = client.write_all(b"x");
        assert!(client.read_exact(&mut [0]).is_err(), "its instance has ended meanwhile");
        set(&mut other, &[second], &[]);
        assert_eq!(count_tables(), 2);

        let has_route =
            || TcpStream::connect((ADDRESS, 9)).unwrap_err().kind() == ErrorKind::ConnectionRefused;
        let nothing = VipChanges { is_complete: true, ..Default::default() };
        for (left, mut table) in [(1, table), (0, other)] {
            assert!(has_route());
            table.apply(nothing.clone());
            table.maintain(&[]).unwrap();
            assert_eq!(count_tables(), left);
        }
        assert!(!has_route());
        new_table("a").release().unwrap();
    });
}

#[test]
#[ignore = "needs root"]
fn vip_range_already_in_use_gets_no_route() {
    on_another_host(|| {
        let ip = |arguments: &str| {
            let done = Command::new("ip").args(arguments.split(' ')).status().unwrap();
            assert!(done.success(), "{arguments}");
        };
        ip("route add 11.7.0.0/16 dev lo");
        let instance = [Instance::new(1)];
        let mut table = new_table("a");
        let backends = [instance[0].address].into();
        table.apply(changes(Protocol::Udp, Some(Instances { backends, ..Default::default() })));
        for _ in 0..2 {
            let why = table.maintain(&[]).unwrap_err().to_string();
            assert!(why.contains("11.0.0.0/8") && why.contains("--virtual_addresses"), "{why}");
        }
        ip("route delete 11.7.0.0/16 dev lo");
        table.maintain(&[]).unwrap();
        assert_eq!(send(&UdpSocket::bind("127.0.0.1:0").unwrap(), &instance), 0);
    });
}

/// A container in the bridge network, with a server on UDP port 80.
struct Container {
    network: VethNetwork,
    namespace: NetworkNamespace,
    server: UdpSocket,
}

impl Container {
    fn new(host: &HostNetwork, last: Option<Ipv4Addr>) -> Self {
        let port = PortMapping { protocol: Protocol::Udp, host_port: 31_000, container_port: 80 };
        let network = host.veth(last, |_| false, vec![port]).unwrap();
        let namespace = NetworkNamespace::create().unwrap();
        network.reconnect(&namespace, "c").unwrap();
        let server = namespace.run(|| socket(80)).unwrap();
        Self { network, namespace, server }
    }
}

#[test]
#[ignore = "needs root"]
fn local_vip_backends_are_reached_at_their_container() {
    on_another_host(|| {
        let mut host = HostNetwork::claim(&["10.215.0.0/16".parse().unwrap()], None).unwrap();
        host.maintain([]).unwrap();
        let first = Container::new(&host, None);
        let second = Container::new(&host, Some(first.network.address));
        let mut table = new_table("a");
        let backends = [SocketAddrV4::new(Ipv4Addr::LOCALHOST, 31_000)].into();
        table.apply(changes(Protocol::Udp, Some(Instances { backends, ..Default::default() })));
        // The port belongs to one container after the other.
        for (container, other) in [(&first, &second), (&second, &first)] {
            publish(&container.network.published()).unwrap();
            table.maintain(&[]).unwrap();
            let clients =
                [&container.namespace, &other.namespace].map(|from| from.run(|| socket(0)).unwrap());
            for client in clients.iter().chain([&socket(0)]) {
                assert!(exchange(client, VIRTUAL.into(), &container.server).is_some());
            }
            withdraw(&container.network.published()).unwrap();
        }
        // A port that another program maps.
        let VethNetwork { address, ports, .. } = first.network.clone();
        table.maintain(&[PublishedPorts { table: String::new(), address, ports }]).unwrap();
        assert!(exchange(&socket(0), VIRTUAL.into(), &first.server).is_some());
    });
}

#[test]
#[ignore = "needs root"]
fn udp_client_that_sent_before_the_vip_existed_reaches_a_backend() {
    on_another_host(|| {
        // Connections are only tracked if a rule needs it.
        crate::nat::create(&Netlink::netfilter().unwrap(), "tepui-test").unwrap();
        assert!(
            Command::new("ip").args(["route", "add", "default", "dev", "lo"]).status().unwrap().success()
        );
        let client = UdpSocket::bind("127.0.0.1:0").unwrap();
        client.send_to(b"x", VIRTUAL).unwrap();
        let instances = [Instance::new(2)];
        set(&mut new_table("a"), &instances.each_ref(), &[]);
        assert_eq!(send(&client, &instances), 0);
    });
}

#[test]
#[ignore = "needs root"]
fn cni_container_reaches_its_own_vip() {
    on_another_host(|| {
        // No table of the agent has rules for its interface.
        let host = HostNetwork::claim(&["10.215.0.0/16".parse().unwrap()], None).unwrap();
        let container = Container::new(&host, None);
        std::fs::write("/proc/sys/net/ipv4/ip_forward", "1").unwrap();
        let mut table = new_table("a");
        let backends = [SocketAddrV4::new(Ipv4Addr::LOCALHOST, 31_000)].into();
        table.apply(changes(Protocol::Udp, Some(Instances { backends, ..Default::default() })));
        let VethNetwork { address, ports, gateway, .. } = container.network.clone();
        table.maintain(&[PublishedPorts { table: String::new(), address, ports }]).unwrap();
        let client = container.namespace.run(|| socket(0)).unwrap();
        assert_eq!(exchange(&client, VIRTUAL.into(), &container.server), Some(gateway.into()));
    });
}

#[test]
#[ignore = "needs root"]
fn connected_udp_clients_get_replies_from_a_wildcard_bound_server() {
    on_another_host(|| {
        let mut host = HostNetwork::claim(&["10.215.0.0/16".parse().unwrap()], None).unwrap();
        host.maintain([]).unwrap();
        let container = Container::new(&host, None);
        let _address = crate::HostAddresses::hold([1]).unwrap();
        let server = socket(8000);
        let backends = [SocketAddrV4::new(crate::HostAddresses::address(1), 8000)].into();
        let mut table = new_table("a");
        table.apply(changes(Protocol::Udp, Some(Instances { backends, ..Default::default() })));
        table.maintain(&[]).unwrap();
        for client in [socket(0), container.namespace.run(|| socket(0)).unwrap()] {
            client.connect(VIRTUAL).unwrap();
            assert!(exchange(&client, VIRTUAL.into(), &server).is_some());
        }
    });
}
