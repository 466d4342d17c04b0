//! Tests of the routes that stacks hold while they have no tasks.

use std::time::Duration;

use discovery::Task;
use discovery::logic::Event;
use model::TaskState::{Failed, Killed, Killing};
use model::endpoints::{Endpoint, EndpointStatus};
use model::services::STACK_LABEL;
use routing::claims::{ADDED_LABEL, CREATED_LABEL};
use security::access::PATH_LABEL;

use super::tests::{Cluster, SHOP, key, task};
use super::*;

const URL: &str = "shop.example/";
const GROUP: (&str, &str) = ("HAPROXY_DEPLOYMENT_GROUP", "site");

/// A task for `shop.example`. Services with lower ports are older.
fn service(path: &str, port: u16, more: &[(&str, &str)]) -> Task {
    let (stack, _) = path[1..].rsplit_once('/').unwrap();
    let created = port.to_string();
    let labels = [SHOP, (PATH_LABEL, path), (STACK_LABEL, stack), (CREATED_LABEL, &created)];
    task(path, port, &[&labels, more].concat())
}

impl Cluster {
    /// Production, and a newer preview with the same host name.
    fn with_preview() -> Cluster {
        let mut cluster = Cluster::new();
        cluster.want("/prod/web /preview/web");
        cluster.add("prod", service("/prod/web", 1000, &[]));
        cluster.add("preview", service("/preview/web", 2000, &[]));
        cluster
    }

    fn want(&mut self, paths: &str) {
        self.builder.set_wanted(&Wanted::Paths(paths.split(' ').map(str::to_owned).collect()));
        self.build();
    }

    fn restart_gateway(&mut self) {
        let saved = serde_json::to_string(&self.builder.holds).unwrap();
        self.builder = TableBuilder::new("external".to_owned());
        self.builder.restore(&serde_json::from_str::<Vec<RouteHold>>(&saved).unwrap(), self.now);
        self.build();
    }

    fn wait_an_hour(&mut self) {
        self.now += Duration::from_secs(3600);
        self.build();
    }
}

#[test]
fn stack_keeps_its_route_until_it_is_stopped() {
    let mut cluster = Cluster::with_preview();
    for state in [Killing, Killed] {
        cluster.update("prod", state, None);
        assert_eq!(cluster.found(URL), "/prod/web ", "{state:?}");
    }
    cluster.wait_an_hour();
    assert_eq!(cluster.found(URL), "/prod/web ");
    cluster.restart_gateway();
    assert_eq!(cluster.found(URL), "/prod/web ");
    let problems = format!("{:?}", cluster.builder.problems);
    let (cure, _) = problems.split_once("`tepui compose -p prod stop web`").unwrap();
    assert!(cure.contains("another host name"), "{problems}");

    cluster.want("/preview/web");
    assert_eq!(cluster.found(URL), "/preview/web 2000");
    cluster.want("/prod/web /preview/web");
    assert_eq!(cluster.found(URL), "/preview/web 2000");
    cluster.add("again", service("/prod/web", 1000, &[]));
    assert_eq!(cluster.found(URL), "/prod/web 1000");
}

#[test]
fn older_stack_that_adds_a_route_ranks_behind_its_holder() {
    let mut cluster = Cluster::new();
    cluster.want("/prod/web /staging/web");
    cluster.add("staging", service("/staging/web", 1000, &[(SHOP.0, "staging.example")]));
    cluster.add("prod", service("/prod/web", 2000, &[]));

    let added = (ADDED_LABEL, r#"{"path:shop.example/": "3000"}"#);
    cluster.add("mistake", service("/staging/web", 1000, &[added]));
    assert_eq!(cluster.found(URL), "/prod/web 2000");
    cluster.update("staging", Killed, None);
    cluster.restart_gateway();
    assert_eq!(cluster.found(URL), "/prod/web 2000");

    // A new gateway has saved nothing.
    cluster.builder.holds.clear();
    cluster.restart_gateway();
    assert_eq!(cluster.found(URL), "/prod/web 2000");
}

#[test]
fn stack_that_returns_after_a_long_stop_stays_behind_its_successor() {
    let mut cluster = Cluster::with_preview();
    cluster.want("/preview/web");
    cluster.update("prod", Killed, None);
    cluster.wait_an_hour();

    cluster.want("/prod/web /preview/web");
    cluster.add("again", service("/prod/web", 1000, &[]));
    assert_eq!(cluster.found(URL), "/preview/web 2000");
    cluster.restart_gateway();
    assert_eq!(cluster.found(URL), "/preview/web 2000");
}

#[test]
fn restriction_without_effect_is_reported_and_closes_nothing() {
    let mut cluster = Cluster::new();
    cluster.add("web", service("/prod/web", 1000, &[("HAPROXY_0_AUHT", "staff:ann:$6$salt$hash")]));
    assert_eq!(cluster.found(URL), "/prod/web 1000");
    assert!(format!("{:?}", cluster.builder.problems).contains("HAPROXY_0_AUHT looks like"));
}

#[test]
fn restricted_path_does_not_fall_to_a_wider_route() {
    let mut cluster = Cluster::with_preview();
    cluster.want("/prod/web /prod/admin");
    cluster.add("admin", service("/prod/admin", 3000, &[("HAPROXY_0_PATH", "/admin")]));
    cluster.update("admin", Failed, None);
    cluster.wait_an_hour();
    cluster.restart_gateway();
    assert_eq!(cluster.found("shop.example/admin"), "/prod/admin ");
}

#[test]
fn larger_weight_takes_a_held_route() {
    let mut cluster = Cluster::with_preview();
    cluster.update("prod", Failed, None);
    cluster.add("page", service("/page/web", 3000, &[("HAPROXY_0_BACKEND_WEIGHT", "1")]));
    assert_eq!(cluster.found(URL), "/page/web 3000");
}

#[test]
fn stop_passes_the_route_on_while_the_host_is_down() {
    for status in [EndpointStatus::Silent, EndpointStatus::Unreachable] {
        let mut cluster = Cluster::with_preview();
        let published = Some(Endpoint::new(status, [10, 0, 0, 1].into()));
        cluster.add("prod", Task { published, ..service("/prod/web", 1000, &[]) });
        assert_eq!(cluster.found(URL), "/prod/web 1000");
        cluster.want("/preview/web");
        assert_eq!(cluster.found(URL), "/preview/web 2000");
    }
}

#[test]
fn route_stays_in_the_stack_when_another_service_takes_it() {
    for (path, labels, expected) in
        [("/prod/new", &[][..], "/prod/new 3000"), ("/prod/web", &[GROUP], "site 3000")]
    {
        let mut cluster = Cluster::with_preview();
        cluster.want(&format!("/prod/web /preview/web {path}"));
        cluster.add("new", service(path, 3000, labels));
        assert_eq!(cluster.found(URL), "/prod/web 1000");
        cluster.update("prod", Killed, None);
        assert_eq!(cluster.found(URL), expected);

        cluster.want(&format!("/preview/web {path}"));
        cluster.wait_an_hour();
        cluster.restart_gateway();
        assert_eq!(cluster.found(URL), expected);
        assert_eq!(cluster.builder.holds.len(), 2);
    }
}

#[test]
fn nothing_is_held_outside_of_stacks_or_without_marathons_list() {
    let mut cluster = Cluster::with_preview();
    cluster.builder.set_wanted(&Wanted::Unavailable);
    cluster.update("prod", Failed, None);
    assert_eq!(cluster.found(URL), "/preview/web 2000");

    let mut cluster = Cluster::new();
    cluster.add("old", task("old", 1000, &[SHOP, (PATH_LABEL, "/old")]));
    cluster.add("new", task("new", 2000, &[SHOP, (PATH_LABEL, "/new")]));
    cluster.update("old", Failed, None);
    assert_eq!(cluster.found(URL), "new 2000");
}

#[test]
fn deployment_group_is_counted_under_its_oldest_service() {
    let mut cluster = Cluster::new();
    cluster.step(Event::TaskAdded(key("canary"), service("/prod/canary", 2000, &[GROUP])));
    cluster.add("web", service("/prod/web", 1000, &[GROUP]));
    let route = cluster.table.find(true, "shop.example", "/").unwrap();
    assert_eq!(route.workload.path.as_deref(), Some("/prod/web"));
}

#[test]
fn a_stop_ends_an_outage_and_a_crash_loop_does_not() {
    for is_stopped in [false, true] {
        let mut cluster = Cluster::with_preview();
        cluster.update("prod", Killed, None);
        let outage = cluster.route(true, URL).unwrap().outage.clone();
        let began = outage.begin(cluster.now);
        if is_stopped {
            cluster.want("/preview/web");
        }

        cluster.now += Duration::from_secs(60);
        cluster.want("/prod/web /preview/web");
        cluster.add("again", service("/prod/web", 1000, &[]));

        let expected = if is_stopped { cluster.now } else { began };
        assert_eq!(cluster.route(true, URL).unwrap().outage.begin(cluster.now), expected, "{is_stopped}");
    }
}
