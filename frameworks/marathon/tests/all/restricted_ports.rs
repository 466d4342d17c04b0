//! Tests which ports of a task stay closed because of the restrictions of its routes.

use marathon::messages::{launch_info, task_info};
use model::endpoints::{FIREWALLED_PORTS_LABEL, INTERNAL_PORTS_LABEL};
use routing::labels::SERVICE_PORTS;
use serde_json::{Value, json};
use wire::v1;

use crate::scheduler::Scheduler;

type Labels<'a> = &'a [(&'a str, &'a str)];

const GROUP: (&str, &str) = ("HAPROXY_GROUP", "external");
const HOST: (&str, &str) = ("HAPROXY_0_VHOST", "admin.example");
const LOGIN: (&str, &str) = ("HAPROXY_0_AUTH", "staff:ann:$6$salt$hash");
const OFFICE: Labels<'_> = &[
    ("traefik.http.routers.wiki.rule", "Host(`wiki.example`)"),
    ("traefik.http.routers.wiki.middlewares", "office"),
    ("traefik.http.middlewares.office.ipallowlist.sourcerange", "10.0.0.0/24"),
];

fn to_json(labels: &[Labels<'_>]) -> Value {
    labels.concat().into_iter().map(|(key, value)| (key.to_owned(), json!(value))).collect()
}

fn value(labels: Option<v1::Labels>, key: &str) -> String {
    let label = labels.unwrap().labels.into_iter().find(|label| label.key == key);
    label.and_then(|label| label.value).unwrap_or_default()
}

/// The indexes of the host ports in a label.
fn indexes(list: &str, ports: &[u16]) -> Vec<usize> {
    let position = |number: &str| ports.iter().position(|port| port.to_string() == number).unwrap();
    list.split_terminator(',').map(position).collect()
}

/// The indexes of an app's ports that its task has in a label.
fn listed(app: Value, key: &str) -> Vec<usize> {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", app);
    let launch = scheduler.offer(&["cpus:8;mem:8000;disk:100;ports:[31000-32000]"]).remove(0);
    indexes(&value(task_info(&launch).labels, key), &launch.instance.ports)
}

/// An app with the container ports 80 and 81, the first of them at this host port.
fn on_bridge(host_port: u16, labels: &[Labels<'_>]) -> Value {
    let mappings =
        json!([{"containerPort": 80, "hostPort": host_port}, {"containerPort": 81, "hostPort": 0}]);
    json!({
        "labels": to_json(labels), "networks": [{"mode": "container/bridge"}],
        "container": {"type": "DOCKER", "docker": {"image": "web"}, "portMappings": mappings}
    })
}

fn on_host(labels: &[Labels<'_>]) -> Value {
    json!({"cmd": "serve", "labels": to_json(labels), "portDefinitions": [{}, {}]})
}

#[test]
fn chosen_port_is_internal_if_all_of_its_routes_are_restricted() {
    let public = [("traefik.http.routers.public.rule", "Host(`public.example`)")];
    let redirect = [
        ("traefik.http.routers.public.entrypoints", "web"),
        ("traefik.http.routers.public.middlewares", "secure"),
        ("traefik.http.middlewares.secure.redirectscheme.scheme", "https"),
    ];
    let cases: [(&[Labels<'_>], &[usize]); 10] = [
        (&[&[GROUP, HOST, LOGIN]], &[0]),
        (&[&[GROUP, HOST, LOGIN, ("HAPROXY_1_VHOST", "shop.example")]], &[0]),
        (&[&[GROUP, LOGIN, ("HAPROXY_0_MODE", "http")]], &[0]),
        (&[OFFICE], &[0]),
        (&[OFFICE, &[GROUP]], &[0]),
        (&[OFFICE, &public, &redirect], &[0]),
        (&[&[GROUP, HOST]], &[]),
        (&[OFFICE, &public], &[]),
        (&[OFFICE, &[GROUP, ("HAPROXY_0_PORT", "6379")]], &[]),
        (&[OFFICE, &[("tepui.default_route.80", "0")]], &[]),
    ];
    for (labels, expected) in cases {
        for app in [on_bridge(0, labels), on_host(labels)] {
            assert_eq!(listed(app, INTERNAL_PORTS_LABEL), expected, "{labels:?}");
        }
    }
}

#[test]
fn ports_that_the_user_has_numbered_stay_open() {
    assert!(listed(on_bridge(31_080, &[OFFICE]), INTERNAL_PORTS_LABEL).is_empty());

    let mut required = on_host(&[OFFICE]);
    required["requirePorts"] = json!(true);
    required["portDefinitions"] = json!([{"port": 31_080}]);
    assert!(listed(required, INTERNAL_PORTS_LABEL).is_empty());

    // In the host's network, Traefik's number is not one of the chosen ports.
    let number = [("traefik.http.services.wiki.loadbalancer.server.port", "81")];
    assert!(listed(on_host(&[OFFICE, &number]), INTERNAL_PORTS_LABEL).is_empty());
    assert_eq!(listed(on_bridge(0, &[OFFICE, &number]), INTERNAL_PORTS_LABEL), [1]);
}

#[test]
fn agent_learns_the_port_of_a_default_route_in_the_hosts_network() {
    assert_eq!(listed(on_host(&[&[("tepui.default_route.80", "1")]]), FIREWALLED_PORTS_LABEL), [1]);
}

#[test]
fn restricted_endpoint_of_a_pod_is_internal() {
    let container = |name: &str, port: u16, labels: Labels<'_>| {
        json!({
            "name": name, "exec": {"command": {"shell": "serve"}}, "resources": {"cpus": 0.1, "mem": 32},
            "endpoints": [{"name": name, "hostPort": 0, "containerPort": port}], "labels": to_json(&[labels]),
        })
    };
    let containers =
        [container("shop", 80, &[GROUP, ("HAPROXY_0_VHOST", "shop.example")]), container("wiki", 81, OFFICE)];
    let mut scheduler = Scheduler::new();
    scheduler.put_pod(
        &json!({"id": "/pod", "containers": containers, "networks": [{"mode": "container/bridge"}]}),
    );

    let launch = scheduler.run_all().remove(0);
    let list = value(launch_info(&launch).executor.unwrap().labels, INTERNAL_PORTS_LABEL);
    assert_eq!(indexes(&list, &launch.instance.ports), [1]);
}

#[test]
fn assigned_service_port_stays_closed_unless_it_has_the_restrictions_of_the_routes() {
    let are_open = |labels: &[Labels<'_>]| -> Vec<bool> {
        let mut scheduler = Scheduler::new();
        scheduler.put("/web", on_bridge(0, labels));
        let list = value(task_info(&scheduler.run_all().remove(0)).labels, SERVICE_PORTS);
        list.split(',').map(|port| port != "0").collect()
    };

    assert_eq!(are_open(&[OFFICE, &[GROUP]]), [false, true]);
    assert_eq!(are_open(&[&[GROUP, HOST, LOGIN]]), [true, true]);
    assert_eq!(are_open(&[OFFICE, &[GROUP, HOST]]), [true, true]);
}

#[test]
fn service_port_is_open_only_if_the_user_has_numbered_it() {
    let service_ports = |scheduler: &mut Scheduler, app: Value| {
        scheduler.put("/web", app);
        let list = value(task_info(&scheduler.run_all().remove(0)).labels, SERVICE_PORTS);
        scheduler.finish_deployment();
        list
    };
    let numbered = |port: u16| {
        let mut app = on_host(&[OFFICE, &[GROUP]]);
        app["portDefinitions"] = json!([{"port": port}]);
        app
    };
    let mut scheduler = Scheduler::new();
    let unrestricted = json!({"cmd": "serve", "labels": to_json(&[&[GROUP]]), "portDefinitions": [{}]});
    let assigned: u16 = service_ports(&mut scheduler, unrestricted).parse().unwrap();

    // The update repeats the number that it has read.
    assert_eq!(service_ports(&mut scheduler, numbered(assigned)), "0");
    assert_eq!(service_ports(&mut scheduler, numbered(10_050)), "10050");
}
