//! Tests the JSON and text of responses.

use chronos::api::json::Figure;
use chronos::api::schema::{Defaults, JOB, read_job};
use chronos::logic::Time;
use expect_test::expect;
use model::TaskState;
use model::overview::ListQuery;
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, job};

fn keys(value: &Value) -> String {
    value.as_object().unwrap().keys().cloned().collect::<Vec<_>>().join(" ")
}

#[test]
fn job_json_has_the_keys_that_clients_expect() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R/2026-07-02T09:00:00Z/P1D", "scheduleTimeZone": "Europe/Berlin"}));
    chronos.put("b", json!({"parents": ["a"], "epsilon": "PT1H", "container": {"image": "busybox"}}));
    let shown = chronos.show("a");
    expect!["arguments command concurrent constraints cpus dataProcessingJobType description disabled disk environmentVariables errorCount errorsSinceLastSuccess executor executorFlags fetch highPriority lastError lastSuccess maxCompletionTime mem name owner ownerName retries runAsUser schedule scheduleTimeZone shell softError successCount taskInfoData uris"]
        .assert_eq(&keys(&shown));
    assert_eq!(shown["schedule"], "R/2026-07-02T09:00:00.000+02:00/P1D");
    assert_eq!((&shown["cpus"], &shown["mem"], &shown["disk"]), (&json!(0.1), &json!(128), &json!(256)));
    let dependent = chronos.show("b");
    // Clients recognize such a job by the missing key.
    assert_eq!((dependent.get("schedule"), &dependent["parents"]), (None, &json!(["a"])));
    assert_eq!(dependent["epsilon"], "PT1H", "as it was written");
    assert_eq!(JOB.unknown_fields(&json!([shown, dependent])), []);
    expect!["forcePullImage image network networkInfos parameters type volumes"]
        .assert_eq(&keys(&dependent["container"]));
}

#[test]
fn lists_and_graphs_name_each_job_and_its_parents() {
    let mut chronos = Scheduler::new();
    assert_eq!(chronos.view().graph_csv(), "\n", "clients take an empty answer for a failure");
    chronos.put("a", json!({"schedule": "R/2026-07-01T10:00:00Z/PT1H"}));
    chronos.put("b", json!({"parents": ["a"]}));
    let launch = chronos.launch();
    expect![[r"
        node,a,fresh,1 running
        node,b,fresh,idle
        link,a,b
    "]]
    .assert_eq(&chronos.view().graph_csv());
    chronos.report(&launch.task, TaskState::Finished);
    expect![[r#"
        digraph G {
          1 [ label="a" ];
          2 [ label="b" ];
          1 -> 2;
        }
    "#]]
    .assert_eq(&chronos.view().graph_dot());
    let next = "R/2026-07-01T11:00:00.000Z/PT1H";
    let a = json!({
        "name": "a", "status": "success", "state": "idle", "schedule": next, "parents": [], "disabled": false,
        "next": "2026-07-01T11:00:00.000Z", "last": "succeeded",
    });
    let b = json!({
        "name": "b", "status": "fresh", "state": "queued", "schedule": "", "parents": ["a"], "disabled": false,
        "next": null, "last": null,
    });
    assert_eq!(chronos.view().summary_json(), json!({"jobs": [a, b]}));
}

#[test]
fn history_shows_each_runs_outcome_and_wait_reason() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R/2026-07-01T10:01:00Z/PT1M"}));
    chronos.wait(60);
    chronos.run();
    chronos.wait(120);
    chronos.send_offer("cpus:0.05;mem:8000;disk:8000");
    let history = chronos.view().history_json(&job("a"), &chronos.job("a"));
    let since = "2026-07-01T10:02:00.000Z";
    assert_eq!(history["waiting"], json!({"since": since, "why": "no agent has 0.1 CPUs free"}));
    let problems = chronos.view().problems(Time::from_millis(chronos.now));
    assert!(problems[0].cause.ends_with("no agent has 0.1 CPUs free"), "{problems:?}");
    assert_eq!(history["next"], "2026-07-01T10:03:00.000Z");
    let missed = json!({
        "due": since, "ended": "2026-07-01T10:03:00.000Z", "outcome": "missed",
        "reason": "no agent had enough resources", "runs": 1, "attempts": 0, "requested": false, "task": null,
        "message": "",
    });
    assert_eq!(history["runs"][0], missed);
    let succeeded = &history["runs"][1];
    assert_eq!((&succeeded["outcome"], &succeeded["attempts"]), (&json!("succeeded"), &json!(1)));
    assert_eq!(succeeded["task"]["host"], "a1.example.org");
    chronos.launch();
    let history = chronos.view().history_json(&job("a"), &chronos.job("a"));
    assert_eq!((&history["waiting"], &history["runs"][0]["outcome"]), (&Value::Null, &json!("running")));
}

#[test]
fn statistics_report_run_durations() {
    let mut chronos = Scheduler::new();
    chronos.put("a", json!({"schedule": "R/2026-07-01T10:00:00Z/PT1M"}));
    chronos.put("b", json!({"schedule": "R/2030-01-01T00:00:00Z/PT1M"}));
    for seconds in [5, 15] {
        let launch = chronos.launch();
        chronos.wait(seconds);
        chronos.report(&launch.task, TaskState::Finished);
        chronos.wait(60 - seconds);
    }
    let running = chronos.launch();
    let stat = chronos.job("a").stat_json(&job("a"));
    let histogram = &stat["histogram"];
    assert_eq!((&histogram["count"], &histogram["mean"]), (&json!(2), &json!(10_000)));
    let rows = stat["taskStatHistory"].as_array().unwrap();
    let row = |i: usize| ["status", "duration", "endTime"].map(|key| rows[i][key].as_str().unwrap());
    assert_eq!((row(0), &rows[0]["taskId"]), (["Running", "N/A", "N/A"], &json!(running.task.as_str())));
    assert_eq!(row(1), ["Success", "15s", "07/01/26 10:01:15"]);
    let slowest = chronos.view().stats_json(Figure::Percentile(99));
    assert_eq!(slowest, json!([{"jobNameLabel": "a", "time": 15.0}]));
}

#[test]
fn overview_shows_job_counts_and_dependencies() {
    let mut chronos = Scheduler::new();
    chronos.put("extract", json!({"schedule": "R/2026-07-01T10:00:00Z/P1D"}));
    chronos.put("clean", json!({"parents": ["extract"]}));
    chronos.put("report", json!({"parents": ["clean", "extract"]}));
    chronos.put("off", json!({"schedule": "R/2026-07-01T10:00:00Z/P1D", "disabled": true}));
    for (seconds, state) in [(600, TaskState::Finished), (60, TaskState::Failed)] {
        let launch = chronos.launch();
        chronos.wait(seconds);
        chronos.report(&launch.task, state);
    }
    let overview = |state: &str| {
        let query = ListQuery { state: state.to_owned(), limit: 100, ..ListQuery::default() };
        json!(chronos.view().overview(Time::from_millis(chronos.now), &query))
    };
    let all = overview("");
    assert_eq!(all["counts"], json!({"all": 4, "attention": 1, "running": 0, "disabled": 1}));
    assert_eq!(all["next"]["job"], "extract");
    assert_eq!(
        (&all["failure"]["job"], &all["failure"]["task"]["host"]),
        (&json!("clean"), &json!("a1.example.org"))
    );
    let names: Vec<&Value> = all["chain"].as_array().unwrap().iter().map(|row| &row["name"]).collect();
    assert_eq!(names, ["extract", "clean", "report"]);
    let [starts, takes] = ["starts", "takes"].map(|key| all["chain"][0][key].as_f64().unwrap());
    assert_eq!((takes, all["chain"][1]["starts"].as_f64().unwrap()), (600.0, starts + 600.0));
    let failing = &overview("attention")["jobs"];
    assert_eq!((&failing[0]["name"], &failing[0]["state"]), (&json!("clean"), &json!("failing")));
    assert_eq!((&failing[0]["runs"], failing.as_array().unwrap().len()), (&json!(["failed"]), 1));
}

#[test]
fn a_dry_run_shows_changes_of_the_definition_but_not_of_progress() {
    for schedule in ["R/2026-07-01T10:00:00Z/PT1M", "R//PT1M", "R1//PT24H"] {
        let mut chronos = Scheduler::new();
        let mut body = json!({
            "name": "a", "command": "run", "schedule": schedule, "labels": {"TEPUI_PORT_VARIABLES": "false"},
            "resourceLimits": {"mem": "unlimited"}, "secrets": [{"source": "/a", "file": "a", "fileMode": "0500"}],
        });
        chronos.send(&body).unwrap();
        let launch = chronos.launch();
        let task = chronos::messages::task_info(&launch);
        assert_eq!(model::secrets::FileMode::of_task(&task).collect::<Vec<_>>(), [("a", 0o500)]);
        assert_eq!(task.limits.len(), 1);
        assert!(
            task.command
                .unwrap()
                .environment
                .unwrap()
                .variables
                .iter()
                .all(|variable| variable.name != "HOST")
        );
        chronos.report(&launch.task, TaskState::Finished);
        chronos.fail_over();
        let changes = |body: &Value| {
            let later = Time::from_millis(launch.due.millis() + 5000);
            let (name, definition) = read_job(body, &Defaults::default(), later).unwrap();
            json!(chronos.view().job_changes(&name, definition))
        };
        assert_eq!(changes(&body), json!([]), "{schedule}");
        body["labels"]["tier"] = "1".into();
        assert_eq!(changes(&body), json!([{"field": "labels.tier", "old": null, "new": "1"}]));
    }
}
