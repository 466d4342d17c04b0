//! Tests jobs that depend on others.

use chronos::logic::{Request, RequestError};
use model::TaskState;
use serde_json::json;

use crate::scheduler::{Scheduler, job, kills};

const LATER: &str = "R/2030-01-01T00:00:00Z/P1D";

/// Runs a job now, until its task ends in this state.
fn run(chronos: &mut Scheduler, name: &str, end: TaskState) {
    chronos.request(Request::Run(job(name), None)).0.unwrap();
    let launches = chronos.offer();
    let launch = launches.iter().find(|launch| launch.job == job(name)).unwrap();
    chronos.report(&launch.task, end);
}

#[test]
fn a_job_runs_each_time_that_all_its_parents_have_succeeded() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": LATER}));
    chronos.put("b", json!({"schedule": LATER}));
    chronos.put("c", json!({"parents": ["a", "b"]}));
    run(&mut chronos, "a", TaskState::Finished);
    run(&mut chronos, "a", TaskState::Finished);
    assert!(chronos.offer().is_empty());
    run(&mut chronos, "b", TaskState::Failed);
    assert!(chronos.offer().is_empty());
    chronos.fail_over();
    run(&mut chronos, "b", TaskState::Finished);
    chronos.run();
    assert!(chronos.offer().is_empty());
    chronos.request(Request::MarkSuccess(job("b"))).0.unwrap();
    chronos.run();
    assert_eq!(chronos.outcomes("c"), ["succeeded"; 2]);
}

#[test]
fn soft_error_triggers_dependent_jobs() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": LATER, "softError": true}));
    chronos.put("b", json!({"parents": ["a"]}));
    run(&mut chronos, "a", TaskState::Failed);
    chronos.run();
    assert_eq!(chronos.outcomes("b"), ["succeeded"]);
}

#[test]
fn changing_parents_keeps_a_pending_run() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": LATER}));
    chronos.put("b", json!({"schedule": LATER}));
    chronos.put("c", json!({"parents": ["a"]}));
    chronos.request(Request::MarkSuccess(job("a"))).0.unwrap();
    chronos.put("c", json!({"parents": ["a", "b"]}));
    chronos.run();
    assert!(chronos.offer().is_empty());
}

#[test]
fn children_inherit_the_trigger_of_a_deleted_job() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": LATER}));
    chronos.put("b", json!({"parents": ["a"]}));
    chronos.put("c", json!({"parents": ["b"]}));
    chronos.request(Request::Run(job("b"), None)).0.unwrap();
    let launch = chronos.launch();
    let (answer, effects) = chronos.request(Request::Delete(job("b"), None));
    assert_eq!((answer, kills(&effects)), (Ok(()), vec![launch.task]));
    assert_eq!(chronos.show("c")["parents"], json!(["a"]));
    chronos.request(Request::Delete(job("a"), None)).0.unwrap();
    let shown = chronos.show("c");
    assert_eq!(shown["schedule"], "R/2030-01-01T00:00:00.000Z/P1D");
    assert_eq!(shown["parents"], json!(null));
    chronos.fail_over();
    assert_eq!(chronos.view().jobs.len(), 1);
}

#[test]
fn inherited_schedule_keeps_its_remaining_runs() {
    let mut chronos = Scheduler::new();
    for (parent, child, count) in [("three", "a", 3), ("one", "b", 1)] {
        chronos.put(parent, json!({"schedule": format!("R{count}/2026-07-01T10:01:00Z/PT1M")}));
        chronos.put(child, json!({"parents": [parent]}));
    }
    chronos.wait(60);
    for _ in 0..2 {
        for launch in chronos.offer() {
            chronos.report(&launch.task, TaskState::Finished);
        }
    }
    for parent in ["three", "one"] {
        chronos.request(Request::Delete(job(parent), None)).0.unwrap();
    }
    assert_eq!(chronos.show("a")["schedule"], "R2/2026-07-01T10:02:00.000Z/PT1M");
    assert_eq!(chronos.show("b")["disabled"], true);
    chronos.wait(60);
    assert_eq!(chronos.launch().job, job("a"));
}

#[test]
fn dependency_cycles_are_rejected() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": LATER}));
    chronos.put("b", json!({"parents": ["a"]}));
    chronos.put("c", json!({"parents": ["b"]}));
    let mut refused = |name: &str, parents: &[&str]| {
        let body = json!({"name": name, "command": "true", "parents": parents});
        chronos.send(&body).unwrap_err().message
    };
    assert_eq!(refused("a", &["c"]), "these jobs form a dependency cycle: a -> b -> c -> a");
    assert_eq!(refused("d", &["d"]), "these jobs form a dependency cycle: d -> d");
    assert_eq!(refused("d", &["x", "a"]), RequestError::UnknownParents("x".to_owned()).to_string());
}

/// Runs `start`, and returns the tasks of its two children in the order of their names.
fn start_round(chronos: &mut Scheduler) -> [model::TaskId; 2] {
    run(chronos, "start", TaskState::Finished);
    let mut launches = chronos.offer();
    launches.sort_by_key(|launch| launch.job.clone());
    launches.into_iter().map(|launch| launch.task).collect::<Vec<_>>().try_into().unwrap()
}

#[test]
fn after_a_failure_the_end_of_a_diamond_waits_for_the_slow_branch() {
    for branch in [&["start", "slow"][..], &["start", "slow", "slower", "slowest"]] {
        let mut chronos = Scheduler::new();
        chronos.put("start", json!({"schedule": LATER}));
        chronos.put("fast", json!({"parents": ["start"]}));
        for pair in branch.windows(2) {
            chronos.put(pair[1], json!({"parents": [pair[0]]}));
        }
        chronos.put("report", json!({"parents": ["fast", branch.last()]}));
        for (round, end) in
            [TaskState::Failed, TaskState::Finished, TaskState::Finished].into_iter().enumerate()
        {
            let [fast, slow] = start_round(&mut chronos);
            chronos.report(&fast, end);
            if round == 2 {
                chronos.fail_over();
            }
            assert!(chronos.offer().is_empty());
            chronos.report(&slow, TaskState::Finished);
            for _ in &branch[2..] {
                chronos.run();
            }
            if end == TaskState::Finished {
                chronos.run();
            }
            assert_eq!(chronos.outcomes("report").len(), round);
        }
    }
}

#[test]
fn a_due_job_waits_for_a_queued_parent_however_that_ends() {
    for end in [TaskState::Finished, TaskState::Failed, TaskState::Killed] {
        let mut chronos = Scheduler::new();
        chronos.put("parent", json!({"schedule": LATER}));
        chronos.put("child", json!({"parents": ["parent"]}));
        run(&mut chronos, "parent", TaskState::Finished);
        chronos.request(Request::Run(job("parent"), None)).0.unwrap();
        let parent = chronos.launch();
        chronos.report(&parent.task, end);
        assert_eq!(chronos.launch().job, job("child"));
    }
}

#[test]
fn a_parent_that_is_never_idle_does_not_starve_its_child() {
    let mut chronos = Scheduler::new();
    chronos.put("parent", json!({"schedule": LATER}));
    chronos.put("child", json!({"parents": ["parent"]}));
    chronos.request(Request::Run(job("parent"), None)).0.unwrap();
    for _ in 0..2 {
        chronos.request(Request::Run(job("parent"), None)).0.unwrap();
        chronos.run();
    }
    assert!(chronos.offer().iter().any(|launch| launch.job == job("child")));
}

#[test]
fn a_parent_without_an_agent_holds_its_child_back_until_it_misses_a_run() {
    let mut chronos = Scheduler::new();
    let constraints = [["hostname", "EQUALS", "lost.example.org"]];
    chronos.put("parent", json!({"schedule": "R/2026-07-01T10:00:00Z/PT1M", "constraints": constraints}));
    chronos.put("child", json!({"parents": ["parent"]}));
    chronos.wait(1);
    chronos.request(Request::MarkSuccess(job("parent"))).0.unwrap();
    assert!(chronos.offer().is_empty());

    chronos.wait(60);
    assert_eq!(chronos.launch().job, job("child"));
}
