//! Tests replicas that end on a deactivated or draining agent.

use model::replicas::{AgentStanding, Need};
use model::{AgentId, TaskState};
use serde_json::json;

use super::fixture::{Fixture, PLENTY};
use super::{crashed, database, service, with_field};
use crate::moves::drain;

/// Deactivates the agent `a0`, or begins to drain it.
fn close(fixture: &mut Fixture, is_draining: bool) {
    fixture.change(|replica| {
        if replica.record.agent == AgentId::new("a0") {
            replica.standing = AgentStanding::Closed;
            replica.may_return = true;
        }
    });
    if is_draining {
        let effects = drain(&mut fixture.scheduler, 0);
        fixture.answer(&effects);
    }
}

#[test]
fn database_returns_to_its_closed_agent_at_once() {
    for is_draining in [false, true] {
        let (mut fixture, launches) = Fixture::running(&database(128));
        close(&mut fixture, is_draining);
        fixture.report(&launches[0], TaskState::Failed);

        assert_eq!(fixture.offer(0, "")[0].replica, launches[0].replica);
    }
}

#[test]
fn untied_replica_returns_only_if_no_other_agent_takes_it() {
    for (is_draining, has_other_room) in [(false, false), (false, true), (true, false), (true, true)] {
        let (mut fixture, launches) = Fixture::running(&service(1));
        fixture.offer(1, "cpus:1;mem:1");
        close(&mut fixture, is_draining);
        fixture.report(&launches[0], TaskState::Failed);
        assert!(fixture.offer(0, "").is_empty());
        assert_eq!(fixture.first().need, Some(Need::default()));

        if has_other_room {
            assert_eq!(fixture.offer(1, PLENTY).len(), 1);
        } else {
            fixture.wait(20);
            assert_eq!(fixture.offer(0, "")[0].replica, launches[0].replica);
        }
    }
}

#[test]
fn replica_that_has_been_replaced_does_not_return_to_its_draining_agent() {
    let (mut fixture, launches) = Fixture::running(&service(2));
    close(&mut fixture, true);
    let replacement = fixture.offer(1, PLENTY).remove(0);
    fixture.report(&replacement, TaskState::Running);
    let stopped = launches.iter().find(|launch| fixture.killed.contains(&launch.id)).unwrap();
    fixture.report(stopped, TaskState::Killed);

    fixture.wait(60);
    assert!(fixture.offer(0, "").is_empty());
}

#[test]
fn global_service_returns_to_a_deactivated_agent_but_not_to_a_draining_one() {
    for is_draining in [false, true] {
        let mut fixture = crashed(&with_field(service(1), "instances", json!("all")));
        close(&mut fixture, is_draining);
        fixture.wait(60);

        assert_eq!(fixture.offer(0, "").is_empty(), is_draining);
    }
}

#[test]
fn drain_names_a_database_between_its_crashes() {
    let mut fixture = crashed(&database(128));
    close(&mut fixture, true);

    let moves = fixture.scheduler.view().moves(fixture.scheduler.now, &AgentId::new("a0"));
    assert_eq!(moves.instances[0].state, "stuck");
    assert!(moves.instances[0].reason.contains("named volumes"), "{}", moves.instances[0].reason);
}
