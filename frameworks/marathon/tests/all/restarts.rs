//! Tests restart counts, crash loops, and the terminated instances whose output is shown.

use std::time::Duration;

use marathon::logic::{Event, PathId, STABLE_AFTER, Status};
use model::TaskState;
use model::overview::{AppRow, Apps, EndedInstance, ListQuery};
use serde_json::json;

use crate::scheduler::Scheduler;

fn overview(scheduler: &Scheduler) -> Apps {
    scheduler.view().overview(
        scheduler.now,
        &ListQuery::new(|_| None),
        Some(&PathId::new("/web")),
        &[].into(),
    )
}

fn row(scheduler: &Scheduler) -> AppRow {
    overview(scheduler).apps.remove(0)
}

fn shown(scheduler: &Scheduler, has_running: bool) -> Option<EndedInstance> {
    overview(scheduler).details.unwrap().ended_to_show(has_running).cloned()
}

fn running(instances: u32) -> Scheduler {
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", json!({"cmd": "run 1", "instances": instances}));
    scheduler.finish_deployment();
    scheduler
}

/// Ends all instances in a state, and runs their replacements.
fn end_all(scheduler: &mut Scheduler, state: TaskState) {
    scheduler.wait(3);
    for id in scheduler.instances("/web") {
        scheduler.report(&id, state);
    }
    scheduler.wait(5);
    scheduler.run_all();
}

#[test]
fn a_crash_loop_lasts_until_the_app_is_stable() {
    let mut scheduler = running(1);
    for expected in ["running", "running", "crashing"] {
        end_all(&mut scheduler, TaskState::Failed);
        assert_eq!(row(&scheduler).state, expected);
    }
    assert_eq!(overview(&scheduler).counts.attention, 1);
    let explained = scheduler.view().explanation(scheduler.now, &PathId::new("/web"), true);
    assert_eq!(explained.headline, "is in a crash loop; 1 of 1 instances run at the moment");
    assert!(explained.remedies[0].starts_with("3 instances have failed"), "{explained:?}");
    assert_eq!(shown(&scheduler, true).unwrap().state, "TASK_FAILED");
    scheduler.wait(STABLE_AFTER.as_secs());
    let stable = row(&scheduler);
    assert_eq!((stable.state.as_str(), stable.restarts), ("running", 3));
    assert!(shown(&scheduler, true).is_none());
}

#[test]
fn refused_and_dropped_launches_are_no_problem_once_the_app_runs() {
    let mut scheduler = running(1);
    for state in [TaskState::Failed; 4].into_iter().chain([TaskState::Dropped]) {
        let status = scheduler.status(&scheduler.instances("/web")[0], state);
        scheduler.step(Event::Status(Status { is_refused: state == TaskState::Failed, ..status }));
        scheduler.wait(20);
        assert_eq!(scheduler.offer(&["cpus:64;mem:64000;ports:[31000-32000]"; 4]).len(), 1);
    }
    scheduler.report(&scheduler.instances("/web")[0], TaskState::Running);

    let view = scheduler.view();
    assert_eq!(view.problems(scheduler.now), []);
    let app = view.apps.get(&PathId::new("/web")).unwrap();
    assert!(app.keeps_failing(scheduler.now));
    assert_eq!(app.last_failure.as_ref().unwrap().state, TaskState::Failed);
}

#[test]
fn reboots_are_restarts_but_no_crash_loop() {
    let mut scheduler = running(1);
    for _ in 0..4 {
        let status = scheduler.status(&scheduler.instances("/web")[0], TaskState::Failed);
        scheduler.step(Event::Status(Status { is_interrupted: true, ..status }));
        scheduler.wait(20);
        scheduler.run_all();
    }
    assert_eq!(scheduler.view().problems(scheduler.now), []);
    assert_eq!(row(&scheduler).restarts, 4);

    for expected in ["running", "running", "crashing"] {
        end_all(&mut scheduler, TaskState::Failed);
        assert_eq!(row(&scheduler).state, expected);
    }
}

#[test]
fn simultaneous_failures_and_lost_instances_are_not_a_crash_loop() {
    let mut scheduler = running(3);
    for state in [TaskState::Failed, TaskState::Gone, TaskState::Killed] {
        end_all(&mut scheduler, state);
        let app = row(&scheduler);
        assert_eq!((app.state.as_str(), app.restarts), ("running", 3), "{state:?}");
    }
    end_all(&mut scheduler, TaskState::Finished);
    assert!(row(&scheduler).is_crash_looping);
    scheduler.put("/web", json!({"cmd": "run 2"}));
    let changed = row(&scheduler);
    assert_eq!((changed.is_crash_looping, changed.restarts), (false, 0));
}

#[test]
fn the_last_instance_of_a_suspended_app_survives_a_failover() {
    let mut scheduler = running(1);
    let last = scheduler.instances("/web").remove(0);
    scheduler.put("/web", json!({"instances": 0}));
    scheduler.finish_deployment();
    let scheduler = scheduler.fail_over(Duration::from_secs(1));
    assert_eq!(shown(&scheduler, false).unwrap().tasks, [last.to_string()]);
}
