//! Tests of DC/OS' names with tasks on an agent.

use core::net::IpAddr;

use discovery::{Agent, Discovery, DiscoveryPort, Framework, Task, TaskAddresses, TaskKey};
use model::Moment;

use super::*;
use crate::logic::{Event, IpSource, Rules, Snapshot, State, fixture};

/// A task in a container with an address of its own.
fn task(name: &str, ip: u8, port: DiscoveryPort) -> (TaskKey, Task) {
    let task = Task {
        discovery: Some(Discovery { name: name.to_owned(), ports: vec![port] }),
        addresses: TaskAddresses { netinfo: vec![[10, 215, 0, ip].into()], ..TaskAddresses::default() },
        ..fixture::task(name)
    };
    (("F".into(), name.into()), task)
}

fn directory() -> Directory {
    let mut state = State::new(Rules {
        domain: "cluster.example".to_owned(),
        ip_sources: vec![IpSource::Netinfo, IpSource::Host],
        masters: vec!["10.0.0.8".to_owned()],
        own_name: "ns1.cluster.example.".to_owned(),
        own_addresses: Vec::new(),
        ..fixture::rules()
    });
    let mapped = DiscoveryPort { number: 31_000, is_on_host: true, ..DiscoveryPort::default() };
    let inside = DiscoveryPort { number: 5432, ..DiscoveryPort::default() };
    let framework = Framework { name: "marathon".to_owned(), ..Framework::default() };
    let snapshot = Snapshot {
        agents: vec![("M-S0".into(), Agent { address: "10.0.0.1:5051".parse().unwrap() })],
        frameworks: vec![("F".into(), framework)],
        tasks: vec![task("web.shop", 2, mapped), task("db", 3, inside)],
        ..Snapshot::default()
    };
    let leader = "10.0.0.9:5050".parse().unwrap();
    state.step(Moment::ZERO, Event::Subscribed { leader, state: Box::new(snapshot) });
    let names = [("web.marathon".to_owned(), IpAddr::from([11, 0, 0, 1]))];
    state.step(Moment::ZERO, Event::VirtualAddresses(names.into()));
    state.directory().clone()
}

#[test]
fn dcos_names_map_to_records_in_the_local_domain() {
    let directory = directory();
    let addresses = |name: &str| {
        let records = node(&directory, name).into_iter().flat_map(Node::records);
        let shown = records.map(|data| match data {
            Data::Address(address) => address.to_string(),
            Data::Service { port, .. } => format!("port {port}"),
        });
        shown.collect::<Vec<_>>().join(" ")
    };
    for (name, expected) in [
        ("web.marathon.l4lb", "11.0.0.1"),
        ("web.marathon.dclb", "11.0.0.1"),
        ("db.marathon.l4lb", ""),
        ("leader.mesos", "10.0.0.9"),
        ("_leader._tcp.mesos", "port 5050"),
        ("web-shop.marathon.mesos", "10.215.0.2"),
        ("mesos", ""),
        ("leader.dcos", "10.0.0.9"),
        ("master.dcos", "10.0.0.8 10.0.0.9"),
        ("slave.dcos", ""),
        ("dcos", ""),
        ("web-shop.marathon.agentip.dcos", "10.0.0.1"),
        ("web-shop.marathon.containerip.dcos", "10.215.0.2"),
        ("web-shop.marathon.autoip.dcos", "10.0.0.1"),
        ("web.shop.marathon.autoip.dcos", "10.0.0.1"),
        ("db.marathon.agentip.dcos", "10.0.0.1"),
        ("db.marathon.containerip.dcos", "10.215.0.3"),
        ("db.marathon.autoip.dcos", "10.215.0.3"),
        ("db.marathon.otherip.dcos", ""),
        ("slave.containerip.dcos", ""),
        ("agentip.dcos", ""),
    ] {
        for root in ROOTS {
            assert_eq!(addresses(&format!("{name}.{root}.")), expected, "{name}.{root}");
        }
    }
    assert_eq!(addresses("leader.mesos.notthisdcos.directory."), "");
    assert!(node(&directory, "thisdcos.directory.").is_none() && node(&directory, "").is_none());
}

#[test]
fn each_kind_of_name_has_a_zone() {
    let zones: Vec<String> = zones().map(|zone| zone.to_ascii()).collect();
    assert_eq!((zones.len(), zones[0].as_str()), (8, "l4lb.thisdcos.directory."));
}
