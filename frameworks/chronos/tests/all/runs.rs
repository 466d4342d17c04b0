//! Tests that each due run starts once within its window, or is reported as missed.

use chronos::logic::{Event, Request, RequestError, Time};
use model::TaskState;
use serde_json::json;

use crate::scheduler::{START, Scheduler, job};

#[test]
fn a_job_runs_when_it_is_due() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R/2026-07-01T10:01:00Z/PT1M"}));
    assert!(chronos.offer().is_empty());
    chronos.wait(60);
    let launch = chronos.launch();
    assert!(launch.task.as_str().starts_with("ct:1782900060000:0:a:1-"), "{:?}", launch.task);
    assert!(chronos.offer().is_empty(), "it runs once");
    chronos.report(&launch.task, TaskState::Finished);
    assert_eq!(chronos.outcomes("a"), ["succeeded"]);
    assert_eq!(chronos.show("a")["schedule"], "R/2026-07-01T10:02:00.000Z/PT1M");
}

#[test]
fn without_epsilon_only_the_latest_missed_run_starts() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R/2026-07-01T10:01:00Z/PT1M"}));
    chronos.wait(200);
    let launch = chronos.launch();
    assert_eq!(launch.due.millis(), START + 180_000);
    assert_eq!(chronos.outcomes("a"), ["missed 1: no agent had enough resources"; 2]);
    assert_eq!(chronos.told, ["a missed"], "one message is enough while nothing changes");
}

#[test]
fn run_cannot_start_later_than_its_epsilon() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R/2026-07-01T10:01:00Z/PT1H", "epsilon": "PT30S"}));
    chronos.wait(90);
    assert_eq!(chronos.launch().latest_start.millis(), START + 90_000);
    chronos.put("b", json!({"schedule": "R/2026-07-01T10:02:00Z/PT1H", "epsilon": "PT30S"}));
    chronos.wait(61);
    assert!(chronos.offer().is_empty());
    assert_eq!(chronos.outcomes("b"), ["missed 1: no agent had enough resources"]);
}

#[test]
fn runs_missed_without_a_leader_are_reported() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R/2026-07-01T11:00:00Z/PT1H"}));
    chronos.put("cron", json!({"schedule": "0 * * * *"}));
    // A year later.
    chronos.now += 365 * 86_400_000;
    chronos.fail_over();
    assert_eq!(chronos.outcomes("a"), ["missed 8759: no scheduler was running"]);
    assert_eq!(chronos.outcomes("cron"), ["missed 8759: no scheduler was running"]);
    let due: Vec<i64> = chronos.offer().iter().map(|launch| launch.due.millis()).collect();
    assert_eq!(due, [chronos.now; 2], "the latest one starts as soon as it can");
}

#[test]
fn a_failover_repeats_no_run_and_loses_none() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R/2026-07-01T10:01:00Z/PT1M", "concurrent": true}));
    chronos.wait(60);
    let first = chronos.launch();
    chronos.fail_over();
    assert!(chronos.offer().is_empty());
    chronos.wait(60);
    chronos.fail_over();
    let second = chronos.launch();
    assert!(second.task != first.task && second.due.millis() == START + 120_000);
    chronos.report(&first.task, TaskState::Finished);
    chronos.report(&second.task, TaskState::Finished);
    assert_eq!(chronos.outcomes("a"), ["succeeded"; 2]);
}

#[test]
fn clock_jumps_never_repeat_a_run() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R/2026-07-01T10:01:00Z/PT1M"}));
    chronos.wait(60);
    chronos.run();
    // The clock is set forward: the latest run starts, the others are reported.
    chronos.now += 600_000;
    chronos.step(Event::Tick);
    let missed = "missed 9: the clock was set forward, or the scheduler was paused";
    assert_eq!(chronos.outcomes("a"), ["succeeded", missed]);
    chronos.run();
    // The clock is set back: launched runs aren't repeated, and runs that were reported too early do start.
    chronos.now -= 600_000;
    chronos.step(Event::Tick);
    assert!(chronos.offer().is_empty());
    for _ in 0..9 {
        chronos.wait(60);
        chronos.run();
    }
    chronos.wait(60);
    assert!(chronos.offer().is_empty(), "this one ran while the clock was ahead");
}

#[test]
fn runs_overlap_only_if_allowed() {
    let mut chronos = Scheduler::new();
    for (name, concurrent) in [("one", false), ("many", true)] {
        let schedule = "R/2026-07-01T10:01:00Z/PT1M";
        chronos.put(name, json!({"schedule": schedule, "concurrent": concurrent, "epsilon": "PT30S"}));
    }
    chronos.wait(60);
    assert_eq!(chronos.offer().len(), 2);
    chronos.wait(60);
    assert_eq!(chronos.launch().job, job("many"));
    chronos.wait(31);
    assert_eq!(chronos.outcomes("one"), ["missed 1: another run of the job was still in progress"]);
}

#[test]
fn one_shot_service_of_a_stack_reports_only_failures() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R0/2000-01-01T00:00:00Z/PT1H", "labels": {"tepui.stack": "shop"}}));
    for state in [TaskState::Finished, TaskState::Failed] {
        chronos.request(Request::Run(job("a"), None)).0.unwrap();
        let launch = chronos.launch();
        chronos.report(&launch.task, state);
    }
    assert_eq!(chronos.outcomes("a"), ["succeeded", "failed"]);
    assert_eq!(chronos.told, ["a failed"]);
}

#[test]
fn a_new_job_whose_start_has_passed_runs_at_once() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R2/2026-06-01T09:00:00Z/P1D"}));
    chronos.run();
    assert_eq!(chronos.show("a")["schedule"], "R1/2026-07-02T09:00:00.000Z/P1D");
    chronos.put("late", json!({"schedule": "R/2026-06-01T09:00:00Z/P1D", "epsilon": "PT30M"}));
    chronos.put("cron", json!({"schedule": "0 9 * * *"}));
    assert!(chronos.offer().is_empty());
    chronos.wait(23 * 3600);
    for launch in chronos.offer() {
        chronos.report(&launch.task, TaskState::Finished);
    }
    let shown = chronos.show("a");
    assert_eq!(shown["schedule"], "R0/2026-07-03T09:00:00.000Z/P1D");
    assert_eq!(shown["disabled"], true);
    assert_eq!(chronos.told, ["a finished"]);
}

#[test]
fn resubmitting_a_returned_job_changes_nothing() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R/2026-01-31T10:00:30Z/P1M"}));
    let mut shown = chronos.show("a");
    shown["retries"] = json!(5);
    chronos.send(&shown).unwrap();
    assert_eq!(chronos.job("a").record.series, 4_294_967_297, "{shown:#}");
    let again = chronos.show("a");
    assert_eq!((&again["schedule"], &again["retries"]), (&shown["schedule"], &json!(5)));
    chronos.put("a", json!({"schedule": "R/2026-01-31T10:00:30Z/P1D"}));
    assert_ne!(chronos.job("a").record.series, 4_294_967_297);
}

#[test]
fn jobs_can_be_run_manually_at_any_time() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R/2030-01-01T00:00:00Z/P1D", "shell": false}));
    let arguments = Some(vec!["-x".to_owned()]);
    chronos.request(Request::Run(job("a"), arguments.clone())).0.unwrap();
    chronos.fail_over();
    let launch = chronos.launch();
    assert_eq!((launch.due.millis(), &launch.arguments), (START, &arguments));
    chronos.report(&launch.task, TaskState::Finished);
    chronos.put("a", json!({"schedule": "R/2030-01-01T00:00:00Z/P1D", "disabled": true}));
    let refused = chronos.request(Request::Run(job("a"), None)).0;
    assert_eq!(refused, Err(RequestError::Disabled(job("a"))));
    let unknown = chronos.request(Request::Run(job("b"), None)).0;
    assert_eq!(unknown, Err(RequestError::NoSuchJob(job("b"))));
}

#[test]
fn disabled_jobs_do_not_run() {
    let mut chronos = Scheduler::new();
    let schedule = "R/2026-07-01T10:01:00Z/PT1M";
    chronos.put("a", json!({"schedule": schedule}));
    chronos.wait(61);
    chronos.put("a", json!({"schedule": schedule, "disabled": true}));
    assert_eq!(chronos.outcomes("a"), ["missed 1: the job was disabled"]);
    chronos.wait(600);
    assert!(chronos.offer().is_empty());
    chronos.put("a", json!({"schedule": schedule}));
    assert!(chronos.offer().is_empty());
    chronos.wait(59);
    chronos.run();
    assert_eq!(chronos.outcomes("a").len(), 2, "runs of the time between don't count");
}

#[test]
fn run_is_not_launched_if_its_record_is_stored_too_late() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R/2026-07-01T10:01:00Z/PT1H", "epsilon": "PT30S"}));
    chronos.wait(60);
    let launch = chronos.launch();
    chronos.now += 40_000;
    chronos.step(Event::TooLate(launch.task));
    assert_eq!(chronos.outcomes("a"), ["missed 1: the run could not be recorded in time"]);
}

/// Chronos: this also applies if a job of this name existed before.
#[test]
fn unscheduled_job_runs_once_per_submission() {
    let mut chronos = Scheduler::new();
    for _ in 0..2 {
        chronos.wait(60);
        chronos.put("a", json!({"epsilon": "PT15M"}));
        chronos.run();
        assert!(chronos.offer().is_empty());
    }
    chronos.wait(2 * 86_400);
    assert!(chronos.offer().is_empty());
    assert_eq!(chronos.outcomes("a"), ["succeeded"; 2]);
    let shown = chronos.show("a");
    assert_eq!(shown["disabled"], true);
    chronos.send(&shown).unwrap();
    assert!(chronos.offer().is_empty(), "an answer that is sent back changes nothing");
}

#[test]
fn a_rehearsal_starts_only_the_runs_that_are_requested_there() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R/2026-07-01T10:01:00Z/PT1M"}));
    chronos.put("b", json!({"parents": ["a"]}));
    chronos.wait(60);
    let in_production = chronos.launch();
    chronos.request(Request::Run(job("b"), None)).0.unwrap();
    chronos.rehearse();
    chronos.report(&in_production.task, TaskState::GoneByOperator);
    chronos.wait(180);
    assert!(chronos.offer().is_empty());

    chronos.request(Request::Run(job("a"), None)).0.unwrap();
    chronos.fail_over();
    chronos.run();
    chronos.wait(60);
    assert!(chronos.offer().is_empty());
    assert_eq!(chronos.outcomes("a"), ["succeeded"]);
    assert!(chronos.outcomes("b").is_empty());
    assert!(chronos.view().problems(Time::from_millis(chronos.now)).is_empty());
}
