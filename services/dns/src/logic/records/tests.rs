//! Tests of all naming rules, as tables.

use std::collections::BTreeMap;

use discovery::{Discovery, DiscoveryPort, TaskAddresses};
use model::resources::Ranges;

use super::*;
use crate::logic::LabelRule;
use crate::logic::fixture;

const AGENT: IpAddr = IpAddr::V4(core::net::Ipv4Addr::new(10, 0, 0, 1));

fn rules() -> Rules {
    Rules {
        ip_sources: vec![IpSource::Netinfo, IpSource::Mesos, IpSource::Host],
        own_name: "NS1.mesos.".to_owned(),
        own_addresses: vec!["10.0.0.9".parse().unwrap(), "fd00::9".parse().unwrap()],
        ..fixture::rules()
    }
}

/// One line for each record.
fn lines(records: &[Record]) -> Vec<String> {
    let line = |record: &Record| match &record.data {
        Data::Address(IpAddr::V4(address)) => format!("{} A {address}", record.name),
        Data::Address(IpAddr::V6(address)) => format!("{} AAAA {address}", record.name),
        Data::Service { target, port } => format!("{} SRV {target} {port}", record.name),
    };
    records.iter().map(line).collect()
}

#[track_caller]
fn check(records: &[Record], expected: &[&str]) {
    let (mut lines, mut expected) = (lines(records), expected.to_vec());
    lines.sort();
    expected.sort_unstable();
    assert_eq!(lines, expected);
}

fn task(name: &str) -> Task {
    Task { agent: "20140803-125133-3041283216-5050-2410-S0".into(), ..fixture::task(name) }
}

fn discovered(name: &str, ports: &[(&str, u16, &str)]) -> Option<Discovery> {
    let port = |(name, number, protocol): &(&str, u16, &str)| DiscoveryPort {
        name: (*name).to_owned(),
        number: *number,
        protocol: (*protocol).to_owned(),
        is_on_host: false,
        labels: BTreeMap::new(),
    };
    Some(Discovery { name: name.to_owned(), ports: ports.iter().map(port).collect() })
}

/// The task's id has the hash 4dfjd.
fn of(rules: &Rules, task: &Task, framework: &str) -> Vec<Record> {
    let id = "liquor-store.b8db9f73-562f-11e4-a088-c20493233aa5".into();
    of_task(rules, &id, task, framework, AGENT)
}

#[test]
fn task_ids_are_hashed_to_five_characters() {
    for (id, hash) in [
        ("test", "iffe9"),
        ("liquor-store.b8db9f73-562f-11e4-a088-c20493233aa5", "4dfjd"),
        ("liquor-store.b71166c1-562f-11e4-a088-c20493233aa5", "zasmd"),
    ] {
        assert_eq!(short_hash(&id.into()), hash);
    }
    assert_eq!((tail(&"M-S12".into()), tail(&"X".into())), ("s12".to_owned(), "x".to_owned()));
}

#[test]
fn task_without_discovery_info_publishes_its_host_ports() {
    let task = Task { host_ports: Ranges::one(31_364, 31_365), ..task("car.store") };
    let mut expected = vec![
        "car-store.marathon.mesos. A 10.0.0.1".to_owned(),
        "car-store-4dfjd-s0.marathon.mesos. A 10.0.0.1".to_owned(),
        "car-store.marathon.slave.mesos. A 10.0.0.1".to_owned(),
        "car-store-4dfjd-s0.marathon.slave.mesos. A 10.0.0.1".to_owned(),
    ];
    for port in [31_364, 31_365] {
        for name in ["_tcp.marathon", "_udp.marathon", "_tcp.marathon.slave", "_udp.marathon.slave"] {
            let target = "car-store-4dfjd-s0.marathon.slave.mesos.";
            expected.push(format!("_car-store.{name}.mesos. SRV {target} {port}"));
        }
    }
    let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
    check(&of(&rules(), &task, "marathon"), &expected);
}

#[test]
fn task_with_discovery_info_publishes_its_declared_ports() {
    let netinfo = vec!["10.3.0.1".parse().unwrap()];
    let task = Task {
        host_ports: Ranges::one(31_000, 31_000),
        discovery: discovered("big-dog", &[("http", 80, "tcp"), ("", 53, "UDP"), ("any", 99, "")]),
        addresses: TaskAddresses { netinfo, ..TaskAddresses::default() },
        ..task("other")
    };
    let on_agent = "SRV big-dog-4dfjd-s0.marathon.slave.mesos. 31000";
    let inside = "SRV big-dog-4dfjd-s0.marathon.mesos.";
    check(
        &of(&rules(), &task, "marathon"),
        &[
            "big-dog.marathon.mesos. A 10.3.0.1",
            "big-dog-4dfjd-s0.marathon.mesos. A 10.3.0.1",
            "big-dog.marathon.slave.mesos. A 10.0.0.1",
            "big-dog-4dfjd-s0.marathon.slave.mesos. A 10.0.0.1",
            &format!("_big-dog._tcp.marathon.slave.mesos. {on_agent}"),
            &format!("_big-dog._udp.marathon.slave.mesos. {on_agent}"),
            &format!("_big-dog._tcp.marathon.mesos. {inside} 80"),
            &format!("_http._big-dog._tcp.marathon.mesos. {inside} 80"),
            &format!("_big-dog._udp.marathon.mesos. {inside} 53"),
            &format!("_big-dog._tcp.marathon.mesos. {inside} 99"),
            &format!("_big-dog._udp.marathon.mesos. {inside} 99"),
            &format!("_any._big-dog._tcp.marathon.mesos. {inside} 99"),
            &format!("_any._big-dog._udp.marathon.mesos. {inside} 99"),
        ],
    );
}

#[test]
fn discovery_name_is_published_verbatim_and_normalized() {
    let task = Task { discovery: discovered("pg.db_1.prod", &[("", 5432, "tcp")]), ..task("x") };
    check(
        &of(&rules(), &task, "Marathon"),
        &[
            "pg-db-1-prod.marathon.mesos. A 10.0.0.1",
            "pg-db-1-prod-4dfjd-s0.marathon.mesos. A 10.0.0.1",
            "pg-db-1-prod.marathon.slave.mesos. A 10.0.0.1",
            "pg-db-1-prod-4dfjd-s0.marathon.slave.mesos. A 10.0.0.1",
            "_pg-db-1-prod._tcp.marathon.mesos. SRV pg-db-1-prod-4dfjd-s0.marathon.mesos. 5432",
            "pg.db_1.prod.marathon.mesos. A 10.0.0.1",
            "pg.db_1.prod-4dfjd-s0.marathon.mesos. A 10.0.0.1",
            "pg.db_1.prod.marathon.slave.mesos. A 10.0.0.1",
            "pg.db_1.prod-4dfjd-s0.marathon.slave.mesos. A 10.0.0.1",
            "_pg.db_1.prod._tcp.marathon.mesos. SRV pg.db_1.prod-4dfjd-s0.marathon.mesos. 5432",
        ],
    );
    // DNS can't query the unchanged name.
    let task = Task { discovery: discovered("a b", &[]), ..task };
    assert_eq!(of(&rules(), &task, "marathon").len(), 4);
}

/// A host port is forwarded into the container. Nothing listens on that port at the container's own address.
#[test]
fn mapped_port_resolves_to_its_agent() {
    let mut task = Task { discovery: discovered("web", &[("", 31_005, "tcp")]), ..task("web") };
    let target = |task: &Task| {
        let all = of(&rules(), task, "marathon");
        let services = lines(&all).into_iter().filter(|line| line.contains(" SRV "));
        services.collect::<Vec<_>>().join("\n")
    };
    task.discovery.as_mut().unwrap().ports[0].is_on_host = true;
    let in_container = "_web._tcp.marathon.mesos. SRV web-4dfjd-s0.marathon.mesos. 31005";
    assert_eq!(target(&task), in_container, "it is the host's own network");
    task.addresses.netinfo = vec!["10.215.0.2".parse().unwrap()];
    assert_eq!(target(&task), "_web._tcp.marathon.mesos. SRV web-4dfjd-s0.marathon.slave.mesos. 31005");
    task.discovery.as_mut().unwrap().ports[0].is_on_host = false;
    assert_eq!(target(&task), in_container);
}

#[test]
fn first_ip_source_with_addresses_wins() {
    let ips = |text: &str| text.split_whitespace().map(|ip| ip.parse().unwrap()).collect::<Vec<IpAddr>>();
    let addresses = TaskAddresses {
        netinfo: ips("10.3.0.1 fd01:b::1:8000:2"),
        mesos: Vec::new(),
        docker: ips("172.17.0.2"),
    };
    let task = Task { addresses, ..task("web") };
    for (sources, expected) in [
        ("netinfo mesos host", &["A 10.3.0.1", "AAAA fd01:b::1:8000:2"][..]),
        ("mesos host", &["A 10.0.0.1"]),
        ("docker netinfo", &["A 172.17.0.2"]),
        ("mesos", &[]),
    ] {
        let ip_sources = sources.split(' ').map(|name| IpSource::named(name).unwrap()).collect();
        let found = lines(&of(&Rules { ip_sources, ..rules() }, &task, "marathon"));
        let task_records = found.iter().filter_map(|line| line.strip_prefix("web.marathon.mesos. "));
        assert_eq!(task_records.collect::<Vec<_>>(), expected, "{sources}");
    }
    assert_eq!(IpSource::named("rkt"), None);
}

#[test]
fn invalid_dns_names_are_omitted() {
    let long = "a".repeat(63);
    let of = |name: &str, framework: &str| lines(&of(&rules(), &task(name), framework));
    // The label has no room for the suffix, so the name is cut.
    let unique = format!("{}-4dfjd-s0.marathon.mesos. A 10.0.0.1", &long[..54]);
    assert!(of(&long, "marathon").contains(&unique), "{:?}", of(&long, "marathon"));
    assert!(of("web", "///").is_empty() && of("%", "marathon").iter().all(|line| line.starts_with('-')));
    let deep = [long.as_str(); 4].join(".");
    assert!(of("web", &deep).is_empty());
}

#[test]
fn rfc_952_also_applies_to_framework_names() {
    let rules = Rules { labels: LabelRule::Rfc952, domain: "a.example".to_owned(), ..rules() };
    let records = of(&rules, &task("some_box"), "chronos with a space AND MIXED CASE-2.0.1");
    let name = "some-box.chronoswithaspaceandmixe.a.example. A 10.0.0.1";
    assert!(lines(&records).iter().any(|line| line == name), "{:?}", lines(&records));
}

#[test]
fn agents_and_frameworks_get_dns_records() {
    let agent = |text: &str| of_agent(&rules(), &Agent { address: text.parse().unwrap() });
    check(&agent("10.0.0.1:5051"), &["slave.mesos. A 10.0.0.1", "_slave._tcp.mesos. SRV slave.mesos. 5051"]);
    check(&agent("[fd00::1]:1"), &["slave.mesos. AAAA fd00::1", "_slave._tcp.mesos. SRV slave.mesos. 1"]);
    let (name, host) = ("Marathon.Prod".to_owned(), "m1".to_owned());
    let framework = Framework { name, host, port: Some(8080), ..Framework::default() };
    check(
        &of_framework(&rules(), &framework, &[AGENT]),
        &[
            "marathon.prod.mesos. A 10.0.0.1",
            "_framework._tcp.marathon.prod.mesos. SRV marathon.prod.mesos. 8080",
        ],
    );
    check(&of_framework(&rules(), &framework, &[]), &[]);
    let framework = Framework { port: None, ..framework };
    check(&of_framework(&rules(), &framework, &[AGENT]), &["marathon.prod.mesos. A 10.0.0.1"]);
}

#[test]
fn masters_are_numbered_as_listed() {
    for (masters, leader, expected) in [
        ("", "10.0.0.6:7", &["master 10.0.0.6", "master0 10.0.0.6"][..]),
        ("10.0.0.6", "10.0.0.6:7", &["master 10.0.0.6", "master0 10.0.0.6"]),
        // The second master has a host name that isn't resolved.
        (
            "10.0.0.8 ? 10.0.0.6",
            "10.0.0.6:7",
            &["master 10.0.0.6", "master 10.0.0.8", "master0 10.0.0.8", "master2 10.0.0.6"],
        ),
        (
            "10.0.0.8 10.0.0.8",
            "10.0.0.6:7",
            &["master 10.0.0.6", "master 10.0.0.8", "master0 10.0.0.8", "master1 10.0.0.6"],
        ),
        (
            "10.0.0.8 10.0.0.6 fd00::7",
            "10.0.0.6:7",
            &[
                "master 10.0.0.6",
                "master 10.0.0.8",
                "master fd00::7",
                "master0 10.0.0.8",
                "master1 10.0.0.6",
                "master2 fd00::7",
            ],
        ),
    ] {
        let masters = masters.split_whitespace().map(|master| master.parse().into_iter().collect());
        let records = of_masters(&rules(), masters, leader.parse().unwrap());
        let expected = expected.iter().map(|pair| {
            let (name, ip) = pair.split_once(' ').unwrap();
            let kind = if ip.contains(':') { "AAAA" } else { "A" };
            format!("{name}.mesos. {kind} {ip}")
        });
        let mut expected: Vec<String> = expected.collect();
        expected.extend([
            "leader.mesos. A 10.0.0.6".to_owned(),
            "_leader._tcp.mesos. SRV leader.mesos. 7".to_owned(),
            "_leader._udp.mesos. SRV leader.mesos. 7".to_owned(),
        ]);
        let expected: Vec<&str> = expected.iter().map(String::as_str).collect();
        check(&records, &expected);
    }
}

#[test]
fn dns_server_has_its_own_record() {
    check(&of_name_server(&rules()), &["ns1.mesos. A 10.0.0.9", "ns1.mesos. AAAA fd00::9"]);
}

#[test]
fn aliases_resolve_in_the_group_of_the_task() {
    let mut task = task("db.shop");
    let plain = of(&rules(), &task, "marathon");
    let labels = [(PATH_LABEL, "/shop/db"), (ALIASES_LABEL, "My_DB")];
    task.labels = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).into();
    let mut added = of(&rules(), &task, "marathon");
    added.retain(|record| !plain.contains(record));
    check(&added, &["my_db.shop.marathon.mesos. A 10.0.0.1"]);
}
