//! Tests of the HTTP API with one task on one agent.

use discovery::{Framework, Task, TaskAddresses};
use model::Moment;
use model::resources::Ranges;

use super::*;
use crate::logic::{Agent, Event, IpSource, Rules, Snapshot, State as Names, fixture};

fn directory() -> Directory {
    let mut names = Names::new(Rules {
        ip_sources: vec![IpSource::Netinfo],
        own_addresses: Vec::new(),
        ..fixture::rules()
    });
    let task = Task {
        host_ports: Ranges::one(31_000, 31_000),
        addresses: TaskAddresses { netinfo: vec!["fd00::2".parse().unwrap()], ..TaskAddresses::default() },
        ..fixture::task("web")
    };
    let framework = Framework { name: "marathon".to_owned(), ..Framework::default() };
    let state = Box::new(Snapshot {
        agents: vec![("M-S0".into(), Agent { address: "10.0.0.1:5051".parse().unwrap() })],
        frameworks: vec![("M-0000".into(), framework)],
        tasks: vec![(("M-0000".into(), "test".into()), task)],
        ..Snapshot::default()
    });
    let event = Event::Subscribed { leader: "10.0.0.9:5050".parse().unwrap(), state };
    names.step(Moment::from_micros(7_000_000), event);
    names.directory().clone()
}

fn shown(rows: impl Serialize) -> Value {
    serde_json::to_value(rows).unwrap()
}

#[test]
fn name_lookup_normalizes_its_input() {
    let directory = directory();
    for name in ["leader.mesos", "leader.mesos.", "Leader.Mesos", "leader.*.mesos"] {
        let expected = json!([{ "host": "leader.mesos.", "ip": "10.0.0.9" }]);
        assert_eq!(shown(hosts(&directory, name)), expected, "{name}");
    }
    assert_eq!(shown(hosts(&directory, "web.marathon.mesos"))[0]["ip"], "fd00::2");
    assert_eq!(shown(hosts(&directory, "nobody.mesos")), json!([{ "host": "", "ip": "" }]));
    assert_eq!(shown(hosts(&directory, "")), json!([{ "host": "", "ip": "" }]));
}

#[test]
fn services_have_the_addresses_of_their_hosts() {
    let expected = json!([{
        "service": "_Web._tcp.marathon.mesos", "host": "web-iffe9-s0.marathon.slave.mesos.", "ip": "10.0.0.1",
        "port": "31000",
    }]);
    assert_eq!(shown(services(&directory(), "_Web._tcp.marathon.mesos")), expected);
    let nothing = json!([{ "service": "", "host": "", "ip": "", "port": "" }]);
    assert_eq!(shown(services(&directory(), "_db._tcp.marathon.mesos")), nothing);
}

#[test]
fn all_names_are_listed() {
    let read = |json: Vec<u8>| -> Value { serde_json::from_slice(&json).unwrap() };
    let all = read(lists::enumeration(&directory()).unwrap());
    let task = &all["frameworks"][0]["tasks"][0];
    assert_eq!((&all["frameworks"][0]["name"], &task["id"]), (&json!("marathon"), &json!("test")));
    let records = task["records"].as_array().unwrap();
    assert_eq!(records.len(), 8);
    for (name, host, rtype) in [
        ("web.marathon.mesos.", "fd00::2", "AAAA"),
        ("web.marathon.slave.mesos.", "10.0.0.1", "A"),
        ("_web._udp.marathon.mesos.", "web-iffe9-s0.marathon.slave.mesos.:31000", "SRV"),
    ] {
        assert!(records.contains(&json!({ "name": name, "host": host, "rtype": rtype })), "{records:?}");
    }

    let config = json!({ "TTL": 60, "Domain": "mesos" });
    let all = read(lists::transfer(&directory(), &config).unwrap());
    assert_eq!((&all["TTL"], &all["Serial"], &all["Mname"]), (&json!(60), &json!(7), &Value::Null));
    let records = &all["Records"];
    assert_eq!(records["As"]["leader.mesos."], json!(["10.0.0.9"]));
    assert_eq!(records["AAAAs"].as_object().unwrap().len(), 2);
    assert_eq!(records["SRVs"]["_slave._tcp.mesos."], json!(["slave.mesos.:5051"]));
    assert!(records["As"].get("web.marathon.mesos.").is_none());
}
