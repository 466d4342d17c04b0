//! Tests apps and pods in overlay networks: definitions, addresses, messages and responses.

use std::sync::Arc;
use std::time::Duration;

use marathon::api::change::create_app;
use marathon::api::json::Embed;
use marathon::api::schema::{APP, Cluster, KnownNetworks};
use marathon::logic::{Event, Launch, NetworkAddresses, PathId, Status};
use marathon::messages::{launch_info, task_info};
use model::TaskState;
use model::overview::Networks;
use serde_json::{Value, json};
use wire::v1;
use wire::v1::container_info::docker_info::Network as DockerNetwork;

use crate::pods::pod;
use crate::rules::named;
use crate::scheduler::{Scheduler, cluster, kills};

/// An app whose instances have the addresses from 10.0.0.5 on.
fn app(more: Value) -> Value {
    let network = json!({"name": "blue", "labels": {"ipAddress": "10.0.0.5", "interfaceName": "eth1"}});
    let mut app = json!({"cmd": "run 1", "networks": [network]});
    app.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
    app
}

/// The last number of the address that each new instance gets.
fn addresses(launches: &[Launch]) -> Vec<u8> {
    let all = launches.iter().map(|launch| launch.instance.chosen_addresses["blue"].octets()[3]);
    let mut all: Vec<u8> = all.collect();
    all.sort_unstable();
    all
}

#[test]
fn each_instance_has_an_address_until_it_has_ended() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", app(json!({"instances": 2})));
    let first = scheduler.run_all();
    assert_eq!(addresses(&first), [5, 6]);
    let lowest = first.iter().find(|launch| addresses(std::slice::from_ref(launch)) == [5]).unwrap();
    scheduler.report(&lowest.id, TaskState::Failed);
    scheduler.wait(2);
    assert_eq!(addresses(&scheduler.run_all()), [5]);
    scheduler.put("/web", json!({"instances": 4}));
    assert_eq!(addresses(&scheduler.run_all()), [7, 8]);

    let mut next = scheduler.fail_over(Duration::ZERO);
    for id in next.instances("/web") {
        next.report(&id, TaskState::Running);
    }
    next.put("/web", json!({"instances": 5}));
    assert_eq!(addresses(&next.run_all()), [9]);
}

#[test]
fn old_instance_stops_before_its_address_is_reused() {
    let eager = json!({"minimumHealthCapacity": 1, "maximumOverCapacity": 1});
    for strategy in [json!(null), eager] {
        let mut scheduler = Scheduler::new();
        scheduler.put("/web", app(json!({"upgradeStrategy": strategy})));
        let old = scheduler.run_all().remove(0).id;
        assert_eq!(
            kills(&scheduler.put("/web", json!({"cmd": "run 2"}))),
            std::slice::from_ref(&old),
            "{strategy}"
        );
        assert!(scheduler.run_all().is_empty());
        scheduler.report(&old, TaskState::Killed);
        assert_eq!(addresses(&scheduler.run_all()), [5]);
        assert!(!scheduler.is_deploying(), "{strategy}");
    }
}

#[test]
fn instance_waits_for_an_address_held_on_a_lost_agent() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", app(json!({})));
    let lost = scheduler.run_all().remove(0);
    scheduler.report(&lost.id, TaskState::Unreachable);
    assert!(scheduler.run_all().is_empty());
    let explained = scheduler.view().explanation(scheduler.now, &PathId::new("/web"), true);
    assert_eq!(explained.headline, "1 instance waits until its address is free");
    let row = &explained.rows[0];
    let host = &lost.instance.agent.host;
    assert_eq!(row.place, "10.0.0.5 in blue");
    assert_eq!(row.reason, format!("an instance of /web on {host} has it; its agent is lost"));
    scheduler.report(&lost.id, TaskState::Gone);
    assert_eq!(addresses(&scheduler.run_all()), [5]);
}

#[test]
fn two_apps_never_have_the_same_address() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/a", app(json!({})));
    scheduler.put("/b", app(json!({})));
    let first = scheduler.run_all();
    assert_eq!((addresses(&first), first[0].id.app.as_str()), (vec![5], "/a"));
    assert!(scheduler.run_all().is_empty());
    let explained = scheduler.view().explanation(scheduler.now, &PathId::new("/b"), false);
    assert!(explained.rows[0].reason.starts_with("an instance of /a on "), "{explained:?}");
    scheduler.delete("/a");
    scheduler.report(&first[0].id, TaskState::Killed);
    let second = scheduler.run_all();
    assert_eq!((addresses(&second), second[0].id.app.as_str()), (vec![5], "/b"));
}

/// The cluster with two networks, where a task that isn't Marathon's has an address.
fn known(scheduler: &Scheduler) -> Cluster {
    let agent = json!({"id": "a7", "hostname": "a7.example.org", "chosen": ["10.0.0.200"]});
    let networks: Networks = serde_json::from_value(json!({"networks": [
        {"name": "blue", "subnet": "10.0.0.0/24", "gateway": "10.0.0.1", "agents": [agent]},
        {"name": "green", "subnet": "192.168.0.0/24", "gateway": "192.168.0.1"},
    ]}))
    .unwrap();
    Cluster { networks: Some(Arc::new(KnownNetworks::new(networks, scheduler.view()))), ..cluster() }
}

/// The path and the text of the only error about an app.
fn refusal(scheduler: &Scheduler, app: &Value) -> Option<(String, String)> {
    let mut app = app.clone();
    app["id"] = json!("/new");
    let refusal = create_app(&scheduler.view(), &known(scheduler), &app).err()?;
    let errors = named(&refusal);
    assert_eq!((refusal.status, errors.len()), (422, 1), "{refusal:?}");
    Some((errors[0].0.to_owned(), errors[0].1.to_owned()))
}

#[test]
fn networks_must_be_known_to_the_master() {
    let scheduler = Scheduler::new();
    let refused = |app: &Value| refusal(&scheduler, app);
    let interface = |name: &str, netmask: &str, gateway: &str| {
        let interface = json!({
            "networkName": name, "interfaceName": "eth1", "bootproto": "static", "ipAddress": "192.168.0.100",
            "netmask": netmask, "gateway": gateway,
        });
        json!({"container": {"docker": {"image": "centos"}, "networkInterfaces": [interface]}})
    };
    let fine = interface("green", "255.255.255.0", "192.168.0.1");
    assert_eq!((refused(&fine), APP.unknown_fields(&fine)), (None, Vec::new()));
    assert_eq!(refused(&json!({"cmd": "run 1", "networks": [{"name": "mesos-bridge"}]})), None);
    let text = |path: &str, why: &str| Some((path.to_owned(), why.to_owned()));
    let start = "/container/networkInterfaces(0)";
    assert_eq!(
        refused(&interface("green", "255.255.0.0", "")),
        text(&format!("{start}/netmask"), "the network green (192.168.0.0/24) has the netmask 255.255.255.0")
    );
    assert_eq!(
        refused(&interface("green", "", "192.168.0.254")),
        text(&format!("{start}/gateway"), "the network green (192.168.0.0/24) has the gateway 192.168.0.1")
    );
    for (app, path, part) in [
        (interface("red", "", ""), "/container/networkInterfaces", "red"),
        // The address is in the other network.
        (interface("blue", "", ""), "/container/networkInterfaces", ""),
        (json!({"cmd": "run 1", "networks": [{"name": "red"}]}), "/networks", "red"),
        (json!({"cmd": "run 1", "ipAddress": {"networkName": "red"}}), "/ipAddress", "red"),
    ] {
        let (found, why) = refused(&app).unwrap();
        assert!(found == path && why.contains(part), "{found}: {why}");
    }
}

#[test]
fn static_addresses_must_be_free_and_sufficient() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", app(json!({"instances": 2})));
    let running = scheduler.run_all();
    let holder = running.iter().find(|launch| addresses(std::slice::from_ref(launch)) == [5]).unwrap();
    let from = |first: &str, instances: u32| {
        let network = json!({"name": "blue", "labels": {"ipAddress": first}});
        refusal(&scheduler, &json!({"cmd": "run 1", "instances": instances, "networks": [network]}))
    };
    assert_eq!([from("10.0.0.7", 3), from("10.0.0.254", 1)], [None, None]);
    let (path, why) = from("10.0.0.4", 2).unwrap();
    let expected = format!("an instance of /web on {}; choose another one", holder.instance.agent.host);
    assert_eq!(
        (path.as_str(), why),
        ("/networks", format!("10.0.0.5 in the network blue belongs to {expected}"))
    );
    assert_eq!(
        from("10.0.0.199", 2).unwrap().1,
        "10.0.0.200 in the network blue belongs to a task on a7.example.org; choose another one"
    );
    assert_eq!(from("10.0.0.253", 3).unwrap().0, "/instances");
    // The app's own addresses are no obstacle to a change of it.
    let same = app(json!({"id": "/web", "instances": 3}));
    let definition = marathon::api::schema::read_app(&same, &PathId::root(), &known(&scheduler));
    assert_eq!(definition.unwrap().instances, 3.into());
}

fn launch(body: Value) -> Launch {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", body);
    scheduler.run_all().remove(0)
}

/// Name, address and labels of a network, and the container ports that are mapped to it.
fn described(info: &v1::NetworkInfo) -> (&str, Option<&str>, Vec<&str>, Vec<u32>) {
    let labels = info.labels.iter().flat_map(|labels| &labels.labels);
    (
        info.name(),
        info.ip_addresses.first().map(|address| address.ip_address()),
        labels.map(|label| label.key.as_str()).collect(),
        info.port_mappings.iter().map(|mapping| mapping.container_port).collect(),
    )
}

#[test]
fn launch_includes_networks_address_and_ports() {
    let mapping = json!({"containerPort": 80, "hostPort": 0, "networkNames": ["blue"]});
    let container = json!({"type": "DOCKER", "docker": {"image": "nginx"}, "portMappings": [mapping]});
    let container_of = |body| task_info(&launch(body)).container.unwrap();
    let with_one_network = container_of(app(json!({"container": container})));
    let docker = with_one_network.docker.as_ref().unwrap();
    assert_eq!((docker.network(), docker.port_mappings.len()), (DockerNetwork::User, 1));
    assert_eq!(
        described(&with_one_network.network_infos[0]),
        ("blue", Some("10.0.0.5"), vec!["interfaceName"], vec![])
    );

    let networks = json!([{"name": "green"}, app(json!({}))["networks"][0]]);
    let with_two_networks = container_of(json!({"container": container, "networks": networks}));
    assert!(with_two_networks.docker.as_ref().unwrap().port_mappings.is_empty());
    assert_eq!(described(&with_two_networks.network_infos[0]), ("green", None, vec![], vec![]));
    assert_eq!(
        described(&with_two_networks.network_infos[1]),
        ("blue", Some("10.0.0.5"), vec!["interfaceName"], vec![80])
    );

    let mut scheduler = Scheduler::new();
    let mut body = pod();
    body["networks"] = app(json!({}))["networks"].clone();
    body["containers"][0]["endpoints"][0]["containerPort"] = json!(80);
    scheduler.put_pod(&body);
    let executor = launch_info(&scheduler.run_all().remove(0)).executor.unwrap();
    let infos = executor.container.unwrap().network_infos;
    assert_eq!(described(&infos[0]), ("blue", Some("10.0.0.5"), vec!["interfaceName"], vec![80]));
}

#[test]
fn agents_check_ports_that_marathon_cannot_reach() {
    let with = |mapping: Value, more: Value| {
        let mut app = app(json!({"container": {"type": "MESOS", "portMappings": [mapping]}}));
        app.as_object_mut().unwrap().extend(more.as_object().unwrap().clone());
        app
    };
    let (unmapped, mapped) =
        (json!({"containerPort": 80, "name": "web"}), json!({"containerPort": 80, "hostPort": 0}));
    let http = json!({"protocol": "HTTP", "path": "/up", "intervalSeconds": 5, "timeoutSeconds": 2});
    let launched = launch(with(unmapped.clone(), json!({"healthChecks": [http]})));
    let check = task_info(&launched).health_check.unwrap();
    assert_eq!((check.delay_seconds(), check.interval_seconds()), (5.0, 5.0));
    assert_eq!(check.http.unwrap().port, 80);
    let typed = serde_json::to_value(&launched.spec.health_checks[0]).unwrap();
    assert_eq!((&typed["protocol"], &typed["delaySeconds"]), (&json!("HTTP"), &json!(15)));
    let checked_by_scheduler = launch(with(mapped.clone(), json!({"healthChecks": [http]})));
    assert_eq!(task_info(&checked_by_scheduler).health_check, None);

    // The agent's result is that of the check.
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", with(unmapped.clone(), json!({"healthChecks": [http]})));
    let id = scheduler.run_all().remove(0).id;
    assert!(scheduler.is_deploying());
    let status = Status { healthy: Some(true), ..scheduler.status(&id, TaskState::Running) };
    scheduler.step(Event::Status(status));
    assert!(!scheduler.is_deploying());

    let refused = |mut app: Value| {
        app["id"] = json!("/new");
        let refusal = create_app(&scheduler.view(), &cluster(), &app).unwrap_err();
        named(&refusal).into_iter().map(|(path, _)| path.to_owned()).collect::<Vec<_>>()
    };
    let tcp = json!({"protocol": "TCP"});
    assert_eq!(refused(with(unmapped.clone(), json!({"healthChecks": [http, tcp]}))), ["/"]);
    let ready = json!({"readinessChecks": [{"portName": "web"}]});
    assert_eq!(refused(with(unmapped, ready)), ["/readinessChecks(0)/portName"]);
    let both = with(mapped, json!({"id": "/new", "healthChecks": [http, tcp]}));
    assert!(create_app(&scheduler.view(), &cluster(), &both).is_ok());
}

#[test]
fn responses_have_the_addresses_of_all_networks() {
    let network = |name: Option<&str>, address: &str| NetworkAddresses {
        network: name.map(str::to_owned),
        addresses: vec![address.to_owned()],
    };
    let two = json!([{"mode": "container", "name": "blue"}, {"mode": "container", "name": "green"}]);
    for names in [[Some("blue"), Some("green")], [None, None]] {
        let networks = vec![network(names[0], "10.0.0.5"), network(names[1], "192.168.0.5")];
        let mut scheduler = Scheduler::new();
        scheduler.put("/web", json!({"cmd": "run 1", "networks": two}));
        let mut body = pod();
        body["networks"] = two.clone();
        body["containers"][0]["endpoints"] = json!([]);
        scheduler.put_pod(&body);
        for id in scheduler.run_all().into_iter().map(|launch| launch.id) {
            let container = (id.app.as_str() != "/web").then_some("server");
            let status = scheduler.status(&id, TaskState::Running);
            let status = Status { task: id.task_id_of(container), networks: networks.clone(), ..status };
            scheduler.step(Event::Status(status));
        }
        let view = scheduler.view();
        let web = view.app_json(scheduler.now, &PathId::new("/web"), Embed::SINGLE).unwrap();
        let addresses = json!([
            {"ipAddress": "10.0.0.5", "protocol": "IPv4"}, {"ipAddress": "192.168.0.5", "protocol": "IPv4"},
        ]);
        assert_eq!(web["tasks"][0]["ipAddresses"], addresses);
        let pod = view.pod_status(scheduler.now, &PathId::new("/shop/web")).unwrap();
        let networks = json!([
            {"name": "blue", "addresses": ["10.0.0.5"]}, {"name": "green", "addresses": ["192.168.0.5"]},
        ]);
        assert_eq!(pod["instances"][0]["networks"], networks);
    }
}
