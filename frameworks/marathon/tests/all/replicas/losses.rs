//! Tests replicas whose earlier instance is on an agent that stays lost, and what happens when that agent returns.

use std::time::Duration;

use marathon::logic::{Effect, Launch, PathId};
use model::replicas::AgentStanding;
use model::{AgentId, TaskState};
use serde_json::{Value, json};

use super::fixture::{APP, Fixture, PLENTY};
use super::{database, service, with_field};
use crate::scheduler::{Scheduler, kills};

/// The agent `a0` is lost with an app's only instance.
fn lost(app: &Value) -> (Fixture, Launch) {
    let (mut fixture, mut launches) = Fixture::running(app);
    fixture.change(|replica| replica.standing = AgentStanding::Unreachable);
    fixture.report(&launches[0], TaskState::Unreachable);
    (fixture, launches.remove(0))
}

/// The lost instance, and its replacement on `a1`.
fn moved() -> (Fixture, Launch, Launch) {
    let (mut fixture, old) = lost(&service(1));
    let new = fixture.offer(1, PLENTY).remove(0);
    fixture.report(&new, TaskState::Running);
    (fixture, old, new)
}

/// A native app without a record, whose instance on `a0` is lost.
fn lost_app(app: Value) -> (Scheduler, Launch) {
    let mut scheduler = Scheduler::new();
    scheduler.put(APP, with_field(app, "cmd", json!("serve")));
    let launch = scheduler.offer(&[PLENTY]).remove(0);
    scheduler.report(&launch.id, TaskState::Running);
    scheduler.report(&launch.id, TaskState::Unreachable);
    (scheduler, launch)
}

#[test]
fn moved_replica_restarts_while_its_former_agent_stays_lost() {
    let (mut fixture, _, new) = moved();
    fixture.report(&new, TaskState::Failed);

    assert_eq!(fixture.offer(1, "")[0].replica, new.replica);
}

#[test]
fn new_leader_keeps_the_replacement_also_with_records_of_an_earlier_release() {
    for is_earlier_release in [false, true] {
        let (mut fixture, old, new) = moved();
        if is_earlier_release {
            fixture.scheduler.stored.instances.values_mut().for_each(|instance| instance.loss = None);
        }

        let mut fixture = fixture.fail_over();
        fixture.report(&new, TaskState::Running);
        fixture.report(&old, TaskState::Unreachable);

        assert!(fixture.scheduler.stored.instances.values().all(|instance| !instance.is_stopping()));
    }
}

#[test]
fn new_leader_asks_again_within_seconds_for_each_instance_without_a_status() {
    let (fixture, old, new) = moved();
    let mut fixture = fixture.fail_over();
    fixture.report(&old, TaskState::Unreachable);

    let asked = fixture.scheduler.wait(3).into_iter().find_map(|effect| match effect {
        Effect::Reconcile(tasks) => Some(tasks),
        _ => None,
    });
    assert_eq!(asked, Some(vec![(new.id.task_id(), AgentId::new("a1"))]));
}

#[test]
fn new_leader_does_not_list_a_lost_instance_as_running() {
    let fixture = moved().0.fail_over();

    let counts = fixture.scheduler.view().task_counts(fixture.scheduler.now, &PathId::new(APP));
    assert_eq!(counts.tasks_running, 1);
}

#[test]
fn wait_for_a_lost_instance_goes_on_under_a_new_leader() {
    let strategy = json!({"inactiveAfterSeconds": 300, "expungeAfterSeconds": 600});
    let (mut scheduler, old) = lost_app(json!({"unreachableStrategy": strategy}));
    scheduler.wait(200);

    let mut scheduler = scheduler.fail_over(Duration::ZERO);
    scheduler.report(&old.id, TaskState::Unreachable);
    assert!(scheduler.offer(&[PLENTY; 2]).is_empty());

    scheduler.wait(100);
    assert_eq!(scheduler.offer(&[PLENTY; 2]).len(), 1);
}

#[test]
fn instance_that_may_not_be_replaced_counts_under_each_leader() {
    let (mut scheduler, old) = lost_app(json!({"unreachableStrategy": "disabled"}));
    scheduler.wait(86_400);

    let mut scheduler = scheduler.fail_over(Duration::from_secs(86_400));
    scheduler.report(&old.id, TaskState::Unreachable);

    assert!(scheduler.offer(&[PLENTY; 2]).is_empty());
}

#[test]
fn new_leader_replaces_a_lost_instance_only_after_its_status() {
    let (scheduler, old) = lost_app(json!({}));
    let mut scheduler = scheduler.fail_over(Duration::ZERO);
    assert!(scheduler.offer(&[PLENTY; 2]).is_empty());

    scheduler.report(&old.id, TaskState::Unreachable);
    assert_eq!(scheduler.offer(&[PLENTY; 2])[0].instance.agent.id, AgentId::new("a1"));
}

#[test]
fn returning_agent_gets_no_instance_before_the_status_of_its_lost_one() {
    let (mut scheduler, old) = lost_app(json!({}));
    assert!(scheduler.offer(&[PLENTY]).is_empty());

    scheduler.report(&old.id, TaskState::Gone);
    assert_eq!(scheduler.offer(&[PLENTY]).len(), 1);
}

#[test]
fn database_that_outlasts_the_loss_of_its_agent_runs_once() {
    for fails_over in [false, true] {
        let (mut fixture, old) = lost(&database(128));
        if fails_over {
            fixture = fixture.fail_over();
        }
        fixture.change(|replica| replica.standing = AgentStanding::Open);
        assert!(fixture.offer(0, PLENTY).is_empty());

        fixture.report(&old, TaskState::Running);
        assert!(fixture.offer(0, PLENTY).is_empty() && fixture.killed.is_empty());
        assert_eq!(fixture.scheduler.stored.instances[&old.id].loss, None);
    }
}

#[test]
fn instance_that_is_given_up_leaves_its_place_in_constraints() {
    let (mut scheduler, _) = lost_app(json!({"constraints": [["rack", "UNIQUE"]]}));

    // The agents `a0` and `a2` are in the same rack.
    assert_eq!(scheduler.offer(&["", "", PLENTY]).len(), 1);
}

#[test]
fn outdated_instance_is_killed_when_its_agent_returns() {
    let (mut scheduler, old) = lost_app(json!({}));
    scheduler.put(APP, json!({"cmd": "serve again"}));
    scheduler.run_all();
    assert!(!scheduler.is_deploying());

    let mut scheduler = scheduler.fail_over(Duration::ZERO);
    assert_eq!(kills(&scheduler.report(&old.id, TaskState::Running)), [old.id]);
}
