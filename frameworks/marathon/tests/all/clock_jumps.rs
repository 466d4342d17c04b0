//! Tests that a jump of the wall clock changes dates, but no timeout.

use std::time::Duration;

use marathon::logic::PathId;
use model::TaskState;
use serde_json::json;

use crate::scheduler::{Scheduler, kills};

const MONTHS: Duration = Duration::from_secs(90 * 86_400);

fn jump(scheduler: &mut Scheduler, is_forward: bool) {
    let wall = &mut scheduler.now.wall;
    *wall = if is_forward { *wall + MONTHS } else { *wall - MONTHS };
}

#[test]
fn a_grace_period_is_neither_shorter_nor_longer() {
    for is_forward in [true, false] {
        let mut scheduler = Scheduler::new();
        let checks = json!([{"gracePeriodSeconds": 100, "maxConsecutiveFailures": 1}]);
        scheduler.put("/web", json!({"cmd": "run 1", "healthChecks": checks}));
        let id = scheduler.run_all().remove(0).id;
        jump(&mut scheduler, is_forward);
        assert!(kills(&scheduler.check(&id, false)).is_empty());
        scheduler.wait(100);
        assert_eq!(kills(&scheduler.check(&id, false)), [id]);
    }
}

#[test]
fn a_launch_and_its_deployment_keep_their_deadlines() {
    for is_forward in [true, false] {
        let mut scheduler = Scheduler::new();
        scheduler.put("/web", json!({"cmd": "run 1"}));
        scheduler.run_all();
        scheduler.put("/web", json!({"cmd": "run 2", "labels": {"TEPUI_DEPLOYMENT_TIMEOUT": "120"}}));
        let new = scheduler.offer(&["cpus:8;mem:8000;ports:[1000-2000]"]).remove(0).id;
        jump(&mut scheduler, is_forward);
        scheduler.report(&new, TaskState::Staging);
        assert!(kills(&scheduler.wait(60)).is_empty());
        assert_eq!(kills(&scheduler.wait(60)), [new]);
    }
}

#[test]
fn new_records_have_the_corrected_date() {
    let mut scheduler = Scheduler::new();
    jump(&mut scheduler, true);
    let corrected = scheduler.now.wall;
    scheduler.put("/web", json!({"cmd": "run 1"}));
    let id = scheduler.run_all().remove(0).id;
    let view = scheduler.view();
    assert!(view.app(&PathId::new("/web")).unwrap().1.version.time() >= corrected);
    assert!(view.instances.get(&id).unwrap().record.launched.time() >= corrected);
}
