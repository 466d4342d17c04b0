//! Tests replicas in a role with a quota limit: who gets a freed share, and what explanations blame.

use std::sync::Arc;

use marathon::logic::{CheckEvent, Event, QuotaLimit};
use model::replicas::AgentStanding;
use model::{Milli, TaskState};
use serde_json::json;

use super::fixture::{APP, Fixture};
use super::{crashed, database, service, with_field};
use crate::moves::drain;

/// Its id sorts before that of the replica's app.
const RIVAL: &str = "/shop/batch";
const SHARE: &str = "cpus:8;mem:128;ports:[31000-32000]";

/// Limits the role to 600 MiB of memory, of which it uses `consumed`.
fn set_quota(fixture: &mut Fixture, consumed: i64) {
    let quota =
        QuotaLimit { limit: Milli::from_millis(600_000), consumed: Milli::from_millis(consumed * 1000) };
    let quotas = [("*".to_owned(), [("mem".to_owned(), quota)].into())].into();
    fixture.scheduler.step(Event::Check(CheckEvent::Quotas(Arc::new(quotas))));
}

fn add_rival(fixture: &mut Fixture) {
    fixture.put(&json!({"id": RIVAL, "cmd": "work", "mem": 100}));
    fixture.wait(3);
}

/// A replica has just lost its agent, and another app waits.
fn displaced(has_limit: bool) -> Fixture {
    let (mut fixture, launches) = Fixture::running(&service(1));
    if has_limit {
        set_quota(&mut fixture, 600);
    }
    add_rival(&mut fixture);
    fixture.change(|replica| replica.standing = AgentStanding::Unreachable);
    fixture.report(&launches[0], TaskState::Unreachable);
    fixture
}

#[test]
fn displaced_replica_gets_its_share_before_waiting_apps() {
    let mut fixture = displaced(true);
    assert_eq!(fixture.offer(1, SHARE)[0].id.app.as_str(), APP);
    assert_eq!(fixture.offer(1, SHARE)[0].id.app.as_str(), RIVAL);
}

#[test]
fn displaced_replica_delays_others_only_briefly_and_under_a_limit() {
    let too_little = "cpus:8;mem:100;ports:[31000-32000]";
    assert_eq!(displaced(false).offer(1, too_little).len(), 1);

    let mut fixture = displaced(true);
    assert!(fixture.offer(1, too_little).is_empty());
    fixture.wait(15);
    assert_eq!(fixture.offer(1, too_little).len(), 1);
}

#[test]
fn hold_on_a_deactivated_agent_is_only_in_the_way_of_other_apps() {
    let mut fixture = crashed(&database(404));
    fixture.change(|replica| replica.standing = AgentStanding::Closed);
    set_quota(&mut fixture, 600);
    add_rival(&mut fixture);

    let text = fixture.explain(APP);
    assert!(text.contains("it is deactivated") && !text.contains("quota"), "{text}");
    let text = fixture.explain(RIVAL);
    let expected = "uses 600; an instance needs 100; 1 cpus and 404 MiB of memory are held for /shop/db";
    assert!(text.contains(expected), "{text}");

    fixture.change(|replica| replica.standing = AgentStanding::Unreachable);
    let text = fixture.explain(APP);
    assert!(!text.contains("quota"), "{text}");
}

#[test]
fn own_hold_counts_as_room() {
    let (mut fixture, launches) = Fixture::running(&service(1));
    set_quota(&mut fixture, 586);
    for agent in [0, 1] {
        fixture.offer(agent, "cpus:8;mem:14");
    }
    fixture.report(&launches[0], TaskState::Failed);

    let text = fixture.explain(APP);
    assert!(text.contains("It fits the resources that a0") && !text.contains("held for"), "{text}");
}

#[test]
fn old_or_empty_offer_under_a_limit_shows_no_shortage() {
    let (mut fixture, _) = Fixture::running(&service(1));
    set_quota(&mut fixture, 128);
    add_rival(&mut fixture);
    fixture.offer(0, "cpus:8;mem:14");
    fixture.wait(11);
    fixture.offer(1, "");

    let text = fixture.explain(RIVAL);
    assert!(text.contains("deactivated or full") && !text.contains("requested"), "{text}");

    fixture.offer(0, "cpus:8;mem:14");
    let text = fixture.explain(RIVAL);
    assert!(text.contains("14 MiB of memory free, 100 requested"), "{text}");
}

#[test]
fn explanation_names_the_quota_that_a_drain_waits_for() {
    let strategy = json!({"minimumHealthCapacity": 0, "maximumOverCapacity": 0});
    let (mut fixture, _) = Fixture::running(&with_field(service(1), "upgradeStrategy", strategy));
    set_quota(&mut fixture, 600);
    fixture.wait(11);
    drain(&mut fixture.scheduler, 0);

    let text = fixture.explain(APP);
    assert!(text.contains("waits to leave a0") && text.contains("a limit of 600"), "{text}");
}
