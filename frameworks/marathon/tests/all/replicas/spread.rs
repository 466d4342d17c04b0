//! Tests the advice about replicas that share a host.

use marathon::logic::view::OpenAgent;
use model::problems::{Problem, Severity};

use super::*;

/// The advice if the agent with this number has these free resources.
fn advice(fixture: &mut Fixture, agent: usize, resources: &str) -> Vec<Problem> {
    let offer = fixture.scheduler.one_offer(agent, resources);
    let open = OpenAgent { agent: offer.agent, free: offer.resources, has_gpus: false };
    fixture.scheduler.view().spread_advice(fixture.scheduler.now, &[open])
}

fn settled(app: &Value) -> Fixture {
    let (mut fixture, launches) = Fixture::running(app);
    fixture.wait(60);
    assert!(!launches.is_empty() && !fixture.scheduler.is_deploying());
    fixture
}

#[test]
fn advised_scaling_spreads_replicas() {
    let (mut fixture, launches) = Fixture::running(&service(2));
    fixture.wait(60);
    let problems = advice(&mut fixture, 1, PLENTY);
    assert_eq!(problems[0].severity, Severity::Advice);
    assert!(problems[0].remedy.contains("`tepui app scale /shop/db 1 && tepui app scale /shop/db 2`"));

    fixture.put(&service(1));
    let surplus = launches.iter().find(|launch| fixture.killed.contains(&launch.id)).unwrap();
    fixture.report(surplus, TaskState::Killed);
    fixture.put(&service(2));
    let moved = fixture.offer(1, PLENTY);
    fixture.report(&moved[0], TaskState::Running);
    fixture.wait(60);
    assert_eq!(advice(&mut fixture, 2, PLENTY), []);
}

#[test]
fn replicas_that_cannot_spread_get_no_advice() {
    let mut fixture = settled(&service(2));
    assert_eq!(advice(&mut fixture, 0, PLENTY), []);
    assert_eq!(advice(&mut fixture, 1, "cpus:8;mem:64;ports:[31000-32000]"), []);

    let constrained = |constraint: Value| with_field(service(2), "constraints", json!([constraint]));
    let host_path = json!({"containerPath": "/data", "hostPath": "/srv/data", "mode": "RW"});
    for app in [
        service(1),
        constrained(json!(["hostname", "CLUSTER"])),
        constrained(json!(["rack", "IS", "r0"])),
        with_field(database(128), "instances", json!(2)),
        with_field(service(2), "container", json!({"docker": {"image": "db"}, "volumes": [host_path]})),
    ] {
        assert_eq!(advice(&mut settled(&app), 1, PLENTY), [], "{app}");
    }
}
