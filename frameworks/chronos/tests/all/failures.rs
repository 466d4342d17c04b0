//! Tests runs that fail, are killed or lost, and agents that disappear.

use chronos::logic::{Effect, Event, Request, Settings, Time};
use model::TaskState;
use model::overview::ListQuery;
use scheduling::{Status, TaskFacts};
use serde_json::json;

use crate::scheduler::{Scheduler, job, kills, launches, minutes};

const LATER: &str = "R/2030-01-01T00:00:00Z/P1D";
/// The schedule of a one-shot service.
const NEVER: &str = "R0/2000-01-01T00:00:00Z/PT1H";

#[test]
fn failed_runs_are_retried_after_a_while() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": LATER, "retries": 1}));
    chronos.request(Request::Run(job("a"), None)).0.unwrap();
    let first = chronos.launch();
    chronos.report(&first.task, TaskState::Failed);
    assert!(chronos.offer().is_empty());
    chronos.wait(60);
    let second = chronos.launch();
    assert_eq!((second.attempt, second.run), (1, first.run));
    chronos.report(&second.task, TaskState::Failed);
    assert_eq!(chronos.outcomes("a"), ["failed"]);
    assert_eq!(chronos.told, ["a failed"]);
    let shown = chronos.show("a");
    assert_eq!((&shown["errorCount"], &shown["successCount"]), (&json!(1), &json!(0)));
}

#[test]
fn a_failed_run_is_retried_on_another_agent() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": LATER, "retries": 2}));
    chronos.request(Request::Run(job("a"), None)).0.unwrap();
    let room = "cpus:8;mem:8000;disk:8000";
    let agents = [["S1", "S2"], ["S1", "S2"], ["S2", "S2"]].map(|agents| {
        let launched = launches(&chronos.send_offers(&agents, room)).remove(0);
        chronos.report(&launched.task, TaskState::Failed);
        chronos.wait(60);
        launched.agent.id.as_str().to_owned()
    });
    assert_eq!(agents, ["S1", "S2", "S2"], "the only agent is better than none");
}

#[test]
fn jobs_that_fail_too_often_are_disabled() {
    let mut chronos = Scheduler::with(Settings { disable_after_failures: 2, ..Settings::default() });
    chronos.put("a", json!({"schedule": "R/2026-07-01T10:00:00Z/PT1M"}));
    for _ in 0..2 {
        let launch = chronos.launch();
        chronos.report(&launch.task, TaskState::Failed);
        chronos.wait(60);
    }
    assert_eq!(chronos.told, ["a failed", "a failed", "a disabled"]);
    assert!(chronos.offer().is_empty() && chronos.show("a")["disabled"] == true);
}

#[test]
fn nothing_is_launched_during_cluster_shutdown() {
    let mut chronos = Scheduler::new();
    for name in ["a", "b"] {
        chronos.put(name, json!({"schedule": LATER}));
    }
    chronos.request(Request::Run(job("a"), None)).0.unwrap();
    let running = chronos.launch();
    chronos.step(Event::ClusterEnds);
    chronos.request(Request::Run(job("b"), None)).0.unwrap();
    assert!(chronos.offer().is_empty());
    let effects = chronos.report(&running.task, TaskState::Killed);
    assert!(effects.iter().any(|effect| matches!(effect, Effect::Acknowledge { .. })));
    assert_eq!(chronos.outcomes("a"), ["killed"]);
    // The next leader launches the remaining runs.
    chronos.fail_over();
    chronos.run();
    assert_eq!(chronos.outcomes("b"), ["succeeded"]);
}

#[test]
fn a_task_that_never_started_is_launched_again() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R/2026-07-01T10:00:00Z/PT1H"}));
    for state in [TaskState::Dropped, TaskState::Gone] {
        let lost = chronos.launch();
        chronos.report(&lost.task, state);
    }
    chronos.run();
    assert_eq!(chronos.outcomes("a"), ["succeeded"]);
}

/// The agent's host was wiped: its task may have succeeded before that.
#[test]
fn task_on_a_gone_agent_is_marked_lost() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R/2026-07-01T10:00:00Z/PT1H"}));
    let launch = chronos.launch();
    chronos.report_with(&launch.task, TaskState::Gone, true);
    assert_eq!(chronos.outcomes("a"), ["lost"]);
    assert!(chronos.offer().is_empty());
}

/// Neither leader has launched anything before.
#[test]
fn new_leader_never_reuses_a_task_id() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R/2026-07-01T10:00:00Z/PT1H"}));
    chronos.fail_over();
    let first = chronos.launch();
    chronos.report(&first.task, TaskState::Dropped);
    chronos.fail_over();
    let second = chronos.launch();
    assert_eq!((second.run, second.attempt), (first.run, first.attempt));
    assert_ne!(second.task, first.task);
}

/// Neither leader has assigned a number before.
#[test]
fn new_leader_never_reuses_a_run_number() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": LATER}));
    let mut requested = || {
        chronos.fail_over();
        chronos.request(Request::Run(job("a"), None)).0.unwrap();
        let launch = chronos.launch();
        chronos.report(&launch.task, TaskState::Finished);
        launch.run
    };
    let first = requested();
    assert_ne!(requested(), first);
}

#[test]
fn run_on_a_lost_agent_is_abandoned_and_never_duplicated() {
    let mut chronos = Scheduler::with(Settings { lost_after: minutes(5), ..Settings::default() });
    chronos.put("a", json!({"schedule": "R/2026-07-01T10:00:00Z/PT1H"}));
    let launch = chronos.launch();
    chronos.report(&launch.task, TaskState::Running);
    chronos.report(&launch.task, TaskState::Unreachable);
    // Jumps of the wall clock don't count.
    for jump in [1_800_000, -1_000_000] {
        chronos.now += jump;
        chronos.wait(100);
    }
    chronos.wait(99);
    assert!(chronos.offer().is_empty() && chronos.outcomes("a").is_empty());
    chronos.wait(1);
    assert_eq!((chronos.outcomes("a"), &chronos.told), (vec!["lost".to_owned()], &vec!["a lost".to_owned()]));
    let overview = chronos.view().overview(Time::from_millis(chronos.now), &ListQuery::default());
    assert_eq!(overview.failure.unwrap().job, "a");
    assert!(chronos.offer().is_empty());
    let back = chronos.report(&launch.task, TaskState::Running);
    assert_eq!(kills(&back), [launch.task]);
}

/// A scheduler in which a run of the job `a` is queued.
fn with_requested_run(schedule: &str) -> Scheduler {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": schedule, "labels": {"tepui.stack": "shop"}}));
    chronos.request(Request::Run(job("a"), None)).0.unwrap();
    chronos
}

#[test]
fn only_a_user_gives_up_the_migration_on_a_lost_agent_early() {
    let mut chronos = with_requested_run(NEVER);
    let launch = chronos.launch();
    chronos.report(&launch.task, TaskState::Unreachable);
    chronos.request(Request::Run(job("a"), None)).0.unwrap();
    chronos.wait(500);
    assert!(chronos.offer().is_empty() && chronos.outcomes("a").is_empty(), "the host may only be cut off");

    chronos.request(Request::KillTasks(job("a"), None)).0.unwrap();
    assert_eq!(chronos.outcomes("a"), ["killed", "lost"]);
    assert!(chronos.offer().is_empty(), "the queued run was stopped too");

    chronos.request(Request::Run(job("a"), None)).0.unwrap();
    chronos.launch();
    assert_eq!(kills(&chronos.report(&launch.task, TaskState::Running)), [launch.task]);
}

#[test]
fn a_request_may_set_the_grace_period_of_its_kills() {
    let timeout = Some(std::time::Duration::from_secs(60));
    for request in [Request::KillTasks(job("a"), timeout), Request::Delete(job("a"), timeout)] {
        let mut chronos = with_requested_run(NEVER);
        let launch = chronos.launch();
        chronos.report(&launch.task, TaskState::Running);

        let (_, effects) = chronos.request(request);
        assert!(
            effects.iter().any(|effect| matches!(effect, Effect::Kill { grace, .. } if *grace == timeout))
        );
    }
}

#[test]
fn a_killed_run_holds_its_job_while_its_agent_may_answer_or_it_has_a_schedule() {
    for (schedule, state) in [(NEVER, TaskState::Running), (LATER, TaskState::Unreachable)] {
        let mut chronos = with_requested_run(schedule);
        let launch = chronos.launch();
        chronos.report(&launch.task, state);
        chronos.request(Request::KillTasks(job("a"), None)).0.unwrap();
        chronos.request(Request::Run(job("a"), None)).0.unwrap();
        assert!(chronos.offer().is_empty() && chronos.outcomes("a").is_empty(), "{schedule}");
    }
}

#[test]
fn run_is_kept_if_its_agent_returns_during_the_pull() {
    let mut chronos = Scheduler::with(Settings { lost_after: minutes(1), ..Settings::default() });
    chronos.put("a", json!({"schedule": "R/2026-07-01T10:00:00Z/PT1H"}));
    let launch = chronos.launch();
    chronos.report(&launch.task, TaskState::Unreachable);
    chronos.report(&launch.task, TaskState::Staging);

    chronos.wait(120);
    assert!(kills(&chronos.report(&launch.task, TaskState::Running)).is_empty());
    chronos.report(&launch.task, TaskState::Finished);
    assert_eq!(chronos.outcomes("a"), ["succeeded"]);
}

#[test]
fn killed_runs_are_not_counted_as_errors_or_retried() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": LATER, "retries": 3}));
    chronos.request(Request::Run(job("a"), None)).0.unwrap();
    let launch = chronos.launch();
    chronos.report(&launch.task, TaskState::Running);
    let (answer, effects) = chronos.request(Request::KillTasks(job("a"), None));
    assert_eq!((answer, kills(&effects)), (Ok(()), vec![launch.task.clone()]));
    // The KILL was lost, and its sender failed.
    chronos.fail_over();
    let effects = chronos.report(&launch.task, TaskState::Running);
    assert_eq!(kills(&effects), std::slice::from_ref(&launch.task));
    chronos.report(&launch.task, TaskState::Killed);
    assert_eq!((chronos.outcomes("a"), chronos.told.len()), (vec!["killed".to_owned()], 0));
    assert_eq!(chronos.request(Request::KillTasks(job("a"), None)).0, Ok(()));
}

#[test]
fn records_are_written_before_anything_depends_on_them() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R/2026-07-01T10:00:00Z/PT1H"}));
    let position = |effects: &[Effect], is: fn(&Effect) -> bool| effects.iter().position(is).unwrap();
    let is_record = |effect: &Effect| matches!(effect, Effect::Store(_));
    let effects = chronos.send_offer("cpus:1;mem:1000;disk:1000");
    assert!(position(&effects, is_record) < position(&effects, |e| matches!(e, Effect::Accept { .. })));
    let launch = crate::scheduler::launches(&effects).remove(0);
    let effects = chronos.report(&launch.task, TaskState::Finished);
    assert!(position(&effects, is_record) < position(&effects, |e| matches!(e, Effect::Acknowledge { .. })));
}

#[test]
fn outcomes_are_remembered_up_to_the_limit() {
    let mut chronos = Scheduler::with(Settings { history_limit: 30, ..Settings::default() });
    chronos.put("a", json!({"schedule": LATER}));
    for _ in 0..50 {
        chronos.request(Request::Run(job("a"), None)).0.unwrap();
        chronos.run();
    }
    let count = chronos.outcomes("a").len();
    assert!((21..=30).contains(&count), "{count}");
    chronos.fail_over();
    assert_eq!(chronos.outcomes("a").len(), count);
    assert_eq!(chronos.show("a")["successCount"], 50);
}

#[test]
fn runs_that_are_newer_than_a_restored_backup_are_left_to_finish() {
    let mut chronos = Scheduler::new();
    let launch = |chronos: &mut Scheduler| {
        chronos.put("a", json!({"schedule": LATER}));
        chronos.request(Request::Run(job("a"), None)).0.unwrap();
        chronos.launch().task
    };
    let before = launch(&mut chronos);
    chronos.restore_empty_backup();
    assert!(kills(&chronos.report(&before, TaskState::Running)).is_empty());
    let after = launch(&mut chronos);
    chronos.report(&after, TaskState::Lost);
    assert_eq!(kills(&chronos.report(&after, TaskState::Running)).len(), 1);
}

#[test]
fn run_that_is_newer_than_a_restored_backup_is_adopted_and_not_repeated() {
    let mut chronos = Scheduler::new();
    let job = json!({"schedule": "R/2026-07-01T10:00:05Z/P1D", "epsilon": "PT1H"});
    chronos.put("a", job.clone());
    chronos.wait(5);
    let newer = chronos.launch();
    chronos.restore_empty_backup();
    let facts = TaskFacts {
        agent: newer.agent,
        group: Vec::new(),
        resources: newer.resources,
        ports: Vec::new(),
        volumes: Vec::new(),
        images: Vec::new(),
        since: None,
        definition: None,
        is_stand_in: false,
    };
    let status = scheduling::read_status(&Default::default());
    let facts = Some(facts.into());
    chronos.step(Event::Status(Status {
        task: newer.task.clone(),
        state: TaskState::Running,
        facts,
        ..status
    }));
    assert_eq!(chronos.view().problems(Time::from_millis(chronos.now))[0].kind.as_str(), "unknown_tasks");
    chronos.put("a", job);
    chronos.wait(20);
    assert!(chronos.offer().is_empty());
    chronos.report(&newer.task, TaskState::Finished);
    assert!(chronos.offer().is_empty());
    assert_eq!(chronos.show("a")["successCount"], 1);
}

#[test]
fn scheduled_service_skips_the_run_that_was_due_before_a_restore() {
    const DAY_MILLIS: i64 = 86_400_000;
    let mut chronos = Scheduler::new();
    chronos.put("plain", json!({"schedule": "30 2 * * *"}));
    chronos
        .put("service", json!({"schedule": "30 2 * * *", "labels": {api::labels::SCHEDULED_LABEL: "true"}}));

    chronos.now += DAY_MILLIS;
    chronos.restore();
    chronos.wait(20);
    chronos.run();
    assert_eq!(chronos.outcomes("plain"), ["succeeded"]);
    assert_eq!(chronos.outcomes("service"), ["missed 1: no scheduler was running"]);

    chronos.fail_over();
    assert!(chronos.offer().is_empty());

    // After an ordinary outage, both catch up.
    chronos.now += DAY_MILLIS;
    chronos.fail_over();
    assert_eq!(chronos.offer().len(), 2);
}
