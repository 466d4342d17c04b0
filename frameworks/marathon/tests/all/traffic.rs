//! Tests what Marathon does so that traffic reaches the right instances: readiness reports, and spreading under a quota.

use std::sync::Arc;
use std::time::Duration;

use marathon::logic::{CheckEvent, Effect, Event, Offer, QuotaLimit};
use model::{Milli, TaskState};
use serde_json::json;

use crate::scheduler::{Scheduler, launches, reports};

#[test]
fn instances_are_ready_while_all_their_checks_pass() {
    let mut scheduler = Scheduler::new();
    let checks = json!([{"path": "/a"}, {"path": "/b"}]);
    let readiness = json!([{"portName": "web"}]);
    let ports = json!([{"name": "web"}]);
    scheduler.put(
        "/web",
        json!({"cmd": "run", "portDefinitions": ports, "healthChecks": checks, "readinessChecks": readiness}),
    );
    let launch = scheduler.run_all().remove(0);
    assert!(launch.instance.has_readiness_gate(&launch.spec));
    let health = |check, result| CheckEvent::Health { instance: launch.id.clone(), check, result };
    for (event, expected) in [
        (health(0, Ok(())), &[][..]),
        (CheckEvent::Readiness(launch.id.clone(), false), &[false]),
        (health(1, Ok(())), &[]),
        (CheckEvent::Readiness(launch.id.clone(), true), &[true]),
        (health(1, Err("HTTP 500".to_owned())), &[false]),
        (health(0, Ok(())), &[]),
        (health(1, Ok(())), &[true]),
    ] {
        assert_eq!(reports(&scheduler.step(Event::Check(event))), expected);
    }
    // A new master answers the reconciliation.
    let mut status = scheduler.status(&launch.id, TaskState::Running);
    status.acknowledge.clear();
    assert_eq!(reports(&scheduler.step(Event::Status(status))), [true]);
}

#[test]
fn instances_are_spread_even_if_quota_allows_one_offer_at_a_time() {
    let mut scheduler = Scheduler::new();
    let cpus = QuotaLimit { limit: Milli::from_millis(2000), consumed: Milli::ZERO };
    let quotas = [("shop".to_owned(), [("cpus".to_owned(), cpus)].into())].into();
    scheduler.step(Event::Check(CheckEvent::Quotas(Arc::new(quotas))));
    scheduler.put("/shop/web", json!({"cmd": "run", "role": "shop", "cpus": 0.1, "instances": 4}));
    let mut hosts = Vec::new();
    for agent in [0, 0, 1, 0, 1, 2, 2, 1, 3] {
        let offer = scheduler.one_offer(agent, "cpus:2;mem:1024;ports:[31000-32000]");
        let mut effects = Vec::new();
        scheduler.now = scheduler.now.after(Duration::from_millis(50));
        let offers = Event::Offers(vec![Offer { role: "shop".to_owned(), ..offer }]);
        scheduler.state.step(scheduler.now, offers, &mut effects);
        hosts.extend(launches(&effects).iter().map(|_| agent));
        let asks_again =
            effects.iter().any(|effect| matches!(effect, Effect::Revive | Effect::ReviveRoles(_)));
        assert_eq!(asks_again, hosts.len() < 4, "{hosts:?}");
    }
    assert_eq!(hosts, [0, 1, 2, 3]);
}
