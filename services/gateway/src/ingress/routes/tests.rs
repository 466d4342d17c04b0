//! Tests of routing tables, made from the state of a cluster.

use std::time::{Duration, Instant};

use discovery::logic::{Event, Snapshot, State};
use discovery::{Agent, Discovery, DiscoveryPort, Task, TaskAddresses, TaskKey};
use model::resources::Ranges;

use super::*;

/// A cluster with one agent, and the tables made from it.
pub(super) struct Cluster {
    state: State,
    pub(super) builder: TableBuilder,
    pub(super) table: RoutingTable,
    pub(super) now: Instant,
}

pub(super) fn task(name: &str, port: u16, labels: &[(&str, &str)]) -> Task {
    let ports =
        [port, port + 1].map(|number| DiscoveryPort { number, is_on_host: true, ..DiscoveryPort::default() });
    let labels = labels.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned()));
    Task {
        name: name.to_owned(),
        agent: "A".into(),
        published: None,
        is_running: true,
        is_ending: false,
        requests_host_network: false,
        is_healthy: None,
        host_ports: Ranges::one(port.into(), u64::from(port) + 1),
        discovery: Some(Discovery { name: name.to_owned(), ports: ports.to_vec() }),
        addresses: TaskAddresses::default(),
        labels: labels.chain([("HAPROXY_GROUP".to_owned(), "external".to_owned())]).collect(),
    }
}

pub(super) fn key(task: &str) -> TaskKey {
    ("F".into(), task.into())
}

impl Cluster {
    pub(super) fn new() -> Cluster {
        let agent = ("A".into(), Agent { address: "10.0.0.1:5051".parse().unwrap() });
        let snapshot = Snapshot { agents: vec![agent], ..Snapshot::default() };
        let mut state = State::default();
        let leader = "10.0.0.9:5050".parse().unwrap();
        state.step(model::Instant::ZERO, Event::Subscribed { leader, state: Box::new(snapshot) });
        let builder = TableBuilder::new("external".to_owned());
        Cluster { state, builder, table: RoutingTable::default(), now: Instant::now() }
    }

    pub(super) fn step(&mut self, event: Event) {
        self.state.step(model::Instant::ZERO, event);
    }

    pub(super) fn update(&mut self, task: &str, state: model::TaskState, is_healthy: Option<bool>) {
        self.step(Event::TaskUpdated { task: key(task), state, addresses: None, is_healthy });
        self.build();
    }

    pub(super) fn add(&mut self, id: &str, task: Task) {
        self.step(Event::TaskAdded(key(id), task));
        self.build();
    }

    pub(super) fn build(&mut self) {
        if let Some(table) = self.builder.build(self.state.directory(), self.now) {
            self.table = table;
        }
    }

    pub(super) fn route(&self, is_encrypted: bool, url: &str) -> Option<&Arc<Route>> {
        let (host, path) = url.split_at(url.find('/').unwrap());
        self.table.find(is_encrypted, host, path)
    }

    /// App and ports of its instances for this address.
    pub(super) fn found(&self, url: &str) -> String {
        let Some(route) = self.route(true, url) else { return "-".to_owned() };
        let mut ports: Vec<u16> = route
            .instances
            .choose(std::iter::empty())
            .iter()
            .map(|instance| instance.address.port())
            .collect();
        ports.sort_unstable();
        let ports: Vec<String> = ports.iter().map(u16::to_string).collect();
        format!("{} {}", route.app, ports.join(","))
    }
}

pub(super) const SHOP: (&str, &str) = ("HAPROXY_0_VHOST", "shop.example");

#[test]
fn the_most_specific_route_wins() {
    let mut cluster = Cluster::new();
    let api = [SHOP, ("HAPROXY_0_PATH", "/api")];
    cluster.add("1", task("web", 1000, &[SHOP]));
    cluster.add("2", task("api", 2000, &api));
    cluster.add("3", task("v2", 3000, &[SHOP, ("HAPROXY_0_PATH", "/api/v2")]));
    cluster.add("4", task("any", 4000, &[("HAPROXY_0_VHOST", "*.example")]));
    cluster.add("5", task("deep", 5000, &[("HAPROXY_1_VHOST", "*.shop.example")]));
    cluster.add("6", task("all", 6000, &[("traefik.http.routers.x.rule", "PathPrefix(`/metrics`)")]));
    for (url, expected) in [
        ("shop.example/", "web 1000"),
        ("SHOP.example.:8443/x", "web 1000"),
        ("shop.example/api", "api 2000"),
        ("shop.example/api/v1", "api 2000"),
        ("shop.example/api/v2/x", "v2 3000"),
        ("other.example/api", "any 4000"),
        ("a.b.example/", "any 4000"),
        ("a.shop.example/", "deep 5001"),
        ("example/", "-"),
        ("unknown.org/metrics", "all 6000"),
        ("unknown.org/", "-"),
        ("[::1]:80/", "-"),
    ] {
        assert_eq!(cluster.found(url), expected, "{url}");
    }
    assert_eq!(cluster.table.host_names().collect::<Vec<_>>(), ["shop.example"]);
    assert_eq!(cluster.table.len(), 6);
}

#[test]
fn last_known_instances_serve_when_no_others_are_left() {
    use model::endpoints::Endpoint;
    use model::endpoints::EndpointStatus::{NotReady, Ready, Silent, Unreachable};
    let mut cluster = Cluster::new();
    cluster.step(Event::AgentRemoved("A".into()));
    for (statuses, expected) in [
        ([Ready, Silent], "web 1000"),
        ([Silent, Silent], "web 1000,2000"),
        ([Unreachable, Unreachable], "web 1000,2000"),
        ([Unreachable, Ready], "web 2000"),
        ([NotReady, NotReady], "web "),
    ] {
        for (status, port) in statuses.into_iter().zip([1000, 2000]) {
            let published = Some(Endpoint::new(status, [10, 0, 0, 1].into()));
            cluster.add(&port.to_string(), Task { published, ..task("web", port, &[SHOP]) });
        }
        assert_eq!(cluster.found("shop.example/"), expected, "{statuses:?}");
    }
}

#[test]
fn only_healthy_instances_get_new_requests() {
    use model::TaskState::{Finished, Killing, Running};
    let mut cluster = Cluster::new();
    for (id, port) in [("1", 1000), ("2", 2000), ("3", 3000)] {
        cluster.add(id, task("web", port, &[SHOP]));
    }
    assert_eq!(cluster.found("shop.example/"), "web 1000,2000,3000");
    cluster.update("1", Running, Some(false));
    assert_eq!(cluster.found("shop.example/"), "web 2000,3000");
    cluster.update("1", Running, Some(true));
    cluster.update("2", Killing, None);
    assert_eq!(cluster.found("shop.example/"), "web 1000,3000");
    cluster.update("3", Running, Some(false));
    cluster.update("1", Killing, None);
    // Clients get 503 instead of 404, also some minutes after the last task has ended.
    assert_eq!(cluster.found("shop.example/"), "web ");
    for id in ["1", "2", "3"] {
        cluster.update(id, Finished, None);
    }
    assert_eq!(cluster.found("shop.example/"), "web ");
    cluster.now += Duration::from_secs(601);
    cluster.build();
    assert_eq!(cluster.found("shop.example/"), "-");
}

#[test]
fn old_and_new_instances_share_requests_during_an_update() {
    let mut cluster = Cluster::new();
    let (old, new) = ([SHOP], [SHOP, ("HAPROXY_0_STICKY", "true"), ("VERSION", "2")]);
    cluster.add("1", task("web", 1000, &old));
    let load =
        cluster.route(true, "shop.example/").unwrap().instances.choose(std::iter::empty())[0].load.clone();
    cluster.add("2", task("web", 2000, &new));
    assert_eq!(cluster.found("shop.example/"), "web 1000,2000");
    let route = cluster.route(true, "shop.example/").unwrap();
    assert!(route.options.is_sticky);
    // Instances keep their load in the next table.
    let _open = load.begin();
    assert!(
        route.instances.choose(std::iter::empty()).iter().any(|instance| instance.load.open_requests() == 1)
    );
}

#[test]
fn older_app_wins_a_host_name_conflict() {
    let mut cluster = Cluster::new();
    cluster.add("1", task("zoo", 1000, &[SHOP]));
    cluster.add("2", task("app", 2000, &[SHOP, ("HAPROXY_1_VHOST", "app.example")]));
    assert_eq!(cluster.found("shop.example/"), "zoo 1000");
    assert_eq!(cluster.found("app.example/"), "app 2001");
    assert_eq!(
        cluster.builder.problems.iter().filter(|problem| problem.kind.as_str() == "route_conflict").count(),
        1
    );
    cluster.add("3", task("vip", 3000, &[SHOP, ("HAPROXY_0_BACKEND_WEIGHT", "1")]));
    assert_eq!(cluster.found("shop.example/"), "vip 3000");
    cluster.update("3", model::TaskState::Failed, None);
    assert_eq!(cluster.found("shop.example/"), "zoo 1000");
    for state in [model::TaskState::Killing, model::TaskState::Killed] {
        cluster.update("1", state, None);
        assert_eq!(cluster.found("shop.example/"), "app 2000", "{state:?}");
    }
    // It was only away for a moment.
    cluster.add("4", task("zoo", 4000, &[SHOP]));
    assert_eq!(cluster.found("shop.example/"), "zoo 4000");
}

#[test]
fn both_ports_of_a_blue_green_deployment_get_requests() {
    let mut cluster = Cluster::new();
    for (name, port) in [("web-blue", 1000), ("web-green", 2000)] {
        cluster.add(name, task(name, port, &[SHOP, ("HAPROXY_DEPLOYMENT_GROUP", "web")]));
    }
    assert_eq!(cluster.found("shop.example/"), "web 1000,2000");
}

#[test]
fn https_routes_redirect_http_requests() {
    let mut cluster = Cluster::new();
    let rule = "Host(`shop.example`)";
    let secure = [("traefik.http.routers.a.rule", rule), ("traefik.http.routers.a.tls", "true")];
    let restricted = [
        ("traefik.http.routers.a.middlewares", "office"),
        ("traefik.http.middlewares.office.ipallowlist.sourcerange", "10.0.0.0/8"),
    ];
    cluster.add("1", task("web", 1000, &[secure, restricted].concat()));
    assert_eq!(cluster.route(false, "shop.example/").unwrap().options.allowed.len(), 1);
    assert!(cluster.route(false, "shop.example/").unwrap().options.redirects_to_https);
    assert!(!cluster.route(true, "shop.example/").unwrap().options.redirects_to_https);
    let plain = [("traefik.http.routers.b.rule", rule), ("traefik.http.routers.b.entrypoints", "web")];
    cluster.add("2", task("web", 1000, &[secure, plain].concat()));
    assert!(!cluster.route(false, "shop.example/").unwrap().options.redirects_to_https);
}

#[test]
fn ports_are_chosen_by_index_number_or_name() {
    let port = |number: u16, name: &str, protocol: &str| DiscoveryPort {
        number,
        name: name.to_owned(),
        protocol: protocol.to_owned(),
        ..DiscoveryPort::default()
    };
    let mut web = task("web", 1000, &[]);
    let mut ports = vec![port(53, "dns", "tcp"), port(53, "dns", "udp"), port(80, "http", "tcp")];
    ports[2].labels.insert("container-port".to_owned(), "8080".to_owned());
    web.discovery = Some(Discovery { name: "web".to_owned(), ports });
    let mut found = |choice: &str| {
        let mut cluster = Cluster::new();
        let key = "traefik.http.services.x.loadbalancer.server.port";
        web.labels = [("traefik.http.routers.x.rule", "Host(`a.b`)"), (key, choice)]
            .map(|(key, value)| (key.to_owned(), value.to_owned()))
            .into();
        cluster.add("1", web.clone());
        cluster.found("a.b/")
    };
    assert_eq!(found("index:0"), "web 53");
    assert_eq!(found("index:1"), "web 80");
    assert_eq!(found("name:http"), "web 80");
    assert_eq!(found("80"), "web 80");
    assert_eq!(found("8080"), "web 80");
    // No other port of the host can be reached.
    assert_eq!(found("5051"), "web ");
}

#[test]
fn a_fixed_port_is_used_only_on_the_hosts_network() {
    for (is_requested, port, expected) in
        [(true, "9000", "web 9000"), (true, "80", "web "), (false, "9000", "web ")]
    {
        let mut web = task("web", 1000, &[("traefik.frontend.rule", "Host:a.b"), ("traefik.port", port)]);
        web.addresses.netinfo = vec!["10.0.0.1".parse().unwrap()];
        web.requests_host_network = is_requested;
        let mut cluster = Cluster::new();
        cluster.builder.own_listeners.insert("10.0.0.1:80".parse().unwrap());
        cluster.add("1", web);
        assert_eq!(cluster.found("a.b/"), expected, "{is_requested} {port}");
    }
}

#[test]
fn routing_table_is_not_rebuilt_without_changes() {
    let mut cluster = Cluster::new();
    cluster.add("1", task("web", 1000, &[SHOP]));
    assert!(cluster.builder.build(cluster.state.directory(), cluster.now).is_none());
    let mut other = task("db", 2000, &[]);
    other.labels.clear();
    cluster.step(Event::TaskAdded(key("2"), other));
    assert!(cluster.builder.build(cluster.state.directory(), cluster.now).is_none());
}

#[test]
fn service_ports_open_if_allowed_and_explicit_ports_take_priority() {
    let mut cluster = Cluster::new();
    cluster.builder.allowed_ports = Ranges::one(10_000, 10_001);
    let owners = |cluster: &Cluster| -> Vec<String> {
        cluster.table.tcp.iter().map(|(port, route)| format!("{port} {}", route.app)).collect()
    };
    cluster.add("1", task("db", 1000, &[("TEPUI_SERVICE_PORTS", "10001,10002")]));
    assert_eq!(owners(&cluster), ["10001 db"]);
    cluster.add("2", task("cache", 2000, &[("HAPROXY_0_PORT", "10001")]));
    assert_eq!(owners(&cluster), ["10001 cache"]);
}

#[test]
fn team_over_its_route_limit_does_not_affect_others() {
    let mut cluster = Cluster::new();
    let paths = (0..999).map(|at| format!("/{at}")).collect::<Vec<_>>().join(" ");
    for at in 0..21 {
        let name = format!("many{at:02}");
        let labels = [SHOP, ("HAPROXY_0_PATH", &paths), ("tepui.claims", r#"{"team": "/shop"}"#)];
        cluster.step(Event::TaskAdded(key(&name), task(&name, 1000, &labels)));
        // Apps outside of teams have no such limit.
        cluster.step(Event::TaskAdded(key(&at.to_string()), task(&at.to_string(), 1000, &labels[..2])));
    }
    let labels = [
        ("HAPROXY_0_VHOST", "bank.example"),
        ("tepui.claims", r#"{"team": "/bank"}"#),
        ("HAPROXY_0_PATH", &paths),
    ];
    cluster.add("web", task("web", 2000, &labels));
    assert_eq!(cluster.found("bank.example/1"), "web 2000");
    let refused: Vec<_> = cluster
        .builder
        .problems
        .iter()
        .map(ToString::to_string)
        .filter(|line| line.contains("no routes"))
        .collect();
    assert!(
        refused.len() == 1 && refused[0].contains("many20:") && refused[0].contains("/shop"),
        "{refused:?}"
    );
}

#[test]
fn names_that_an_app_does_not_own_get_no_route() {
    let mut cluster = Cluster::new();
    cluster.builder.allowed_ports = Ranges::one(10_000, 10_000);
    let hosts = ("HAPROXY_0_VHOST", "shop.example,blog.example");
    let port = ("HAPROXY_1_PORT", "10000");
    cluster.add("1", task("blog", 1000, &[hosts, port, ("tepui.claims", r#"{"team": "/blog"}"#)]));
    assert_eq!(cluster.found("shop.example/"), "blog 1000");
    assert_eq!(cluster.table.tcp.len(), 1);
    let standing = ("tepui.claims", r#"{"team": "/blog", "unowned": ["host:shop.example", "port:10000"]}"#);
    cluster.add("1", task("blog", 1000, &[hosts, port, standing]));
    assert_eq!([cluster.found("shop.example/"), cluster.found("blog.example/")], ["-", "blog 1000"]);
    assert!(cluster.table.tcp.is_empty());
}

#[test]
fn deployment_groups_join_only_apps_of_one_team() {
    let mut cluster = Cluster::new();
    let office = ("HAPROXY_0_BACKEND_NETWORK_ALLOWED_ACL", "192.168.7.0/24");
    cluster.add("1", task("web.shop", 1000, &[SHOP, office, ("tepui.claims", r#"{"team": "/shop"}"#)]));
    let group = ("HAPROXY_DEPLOYMENT_GROUP", "web.shop");
    cluster.add("2", task("x.blog", 2000, &[SHOP, group, ("tepui.claims", r#"{"team": "/blog"}"#)]));
    assert_eq!(cluster.found("shop.example/"), "web.shop 1000");
    assert!(!cluster.route(true, "shop.example/").unwrap().options.allowed.is_empty());
}

#[test]
fn the_older_app_keeps_its_route_when_the_gateway_restarts() {
    let mut cluster = Cluster::new();
    for (name, created) in [("a", "2026-02-01T00:00:00.000Z"), ("b", "2026-01-01T00:00:00.000Z")] {
        cluster.step(Event::TaskAdded(key(name), task(name, 1000, &[SHOP, ("TEPUI_APP_CREATED", created)])));
    }
    cluster.build();
    assert_eq!(cluster.found("shop.example/"), "b 1000");
}

#[test]
fn instances_of_a_closed_route_get_no_requests_during_an_update() {
    let mut cluster = Cluster::new();
    cluster.add("1", task("web", 1000, &[SHOP, ("HAPROXY_0_BACKEND_HEAD", "http-request deny")]));
    cluster.add("2", task("web", 2000, &[SHOP]));
    assert_eq!(cluster.found("shop.example/"), "web 2000");
}

#[test]
fn removed_app_does_not_block_the_next_owner_of_its_host_name() {
    let mut cluster = Cluster::new();
    let shop = ("tepui.claims", r#"{"team": "/shop"}"#);
    cluster.add("1", task("api", 1000, &[SHOP, ("HAPROXY_0_PATH", "/api"), shop]));
    cluster.update("1", model::TaskState::Killed, None);
    cluster.add("2", task("web", 2000, &[SHOP, shop]));
    assert_eq!(cluster.found("shop.example/api"), "api ");
    cluster.update("2", model::TaskState::Killed, None);
    cluster.add("3", task("blog", 3000, &[SHOP, ("tepui.claims", r#"{"team": "/blog"}"#)]));
    assert_eq!(cluster.found("shop.example/api"), "blog 3000");
}

#[test]
fn deleted_route_for_all_hosts_gives_way_to_a_new_default_route() {
    let mut cluster = Cluster::new();
    cluster.add("old", task("old", 31_000, &[("traefik.http.routers.all.rule", "PathPrefix(`/`)")]));
    cluster.update("old", model::TaskState::Killed, None);
    assert!(cluster.route(false, "free.example/").is_some());
    cluster.add("new", task("new", 31_002, &[("tepui.default_route.80", "0")]));
    assert!(cluster.route(false, "free.example/").is_none() && cluster.table.defaults.contains_key(&80));
}

#[test]
fn ports_that_skip_a_restriction_stay_open_and_are_reported() {
    let office = [
        (security::access::PATH_LABEL, "/wiki"),
        ("traefik.http.routers.wiki.rule", "Host(`wiki.example`)"),
        ("traefik.http.routers.wiki.middlewares", "office"),
        ("traefik.http.middlewares.office.ipallowlist.sourcerange", "10.0.0.0/24"),
    ];
    let internal = (model::endpoints::INTERNAL_PORTS_LABEL, "1000");
    let cases = [
        (&[][..], 0, "before an upgrade"),
        (&[internal, ("TEPUI_SERVICE_PORTS", "10001,0")], 1, "service port 10001"),
        (&[internal, ("TEPUI_SERVICE_PORTS", "0,10001")], 1, ""),
        (&[internal, ("HAPROXY_0_PORT", "10001")], 1, ""),
    ];
    for (labels, open_ports, expected) in cases {
        let mut cluster = Cluster::new();
        cluster.builder.allowed_ports = Ranges::one(10_001, 10_001);
        cluster.add("1", task("wiki", 1000, &[&office[..], labels].concat()));

        let problems: String = cluster.builder.problems.iter().map(ToString::to_string).collect();
        assert!(problems.contains(expected) && problems.is_empty() == expected.is_empty(), "{problems}");
        assert_eq!(cluster.table.tcp.len(), open_ports, "{labels:?}");
    }
}
