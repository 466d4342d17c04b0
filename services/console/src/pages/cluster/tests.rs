//! Tests of the rendered overview page, including the escaping of external texts.

use serde_json::json;

use super::*;
use crate::frame::tests::frame;

fn shown(cluster: serde_json::Value) -> String {
    let cluster: Cluster = serde_json::from_value(cluster).unwrap();
    ClusterPage::new(frame(), &cluster, None, None).render().unwrap()
}

#[test]
fn healthy_cluster_shows_no_warnings() {
    let html = shown(json!({
        "now": 1000.0, "agents": {"active": 1}, "tasks": {"TASK_RUNNING": 2},
        "total": {"cpus": 4, "mem": 2048}, "used": {"cpus": 1, "mem": 512},
        "roles": [{"name": "*", "tasks": 2, "used": {"cpus": 1, "mem": 512}, "share": 0.25}],
        "fill": {"agents": [{"id": "S0", "hostname": "node-01", "state": "active",
            "total": {"cpus": 4, "mem": 2048}, "used": {"cpus": 1, "mem": 512}, "roles": {"*": 512}}]},
    }));
    for text in
        ["Everything runs as it should", "2 tasks on 1 agent.", "1 of 4 used", ">node-01<", "0.5 of 2 GiB"]
    {
        assert!(html.contains(text), "{text}: {html}");
    }
    assert!(!html.contains("Needs attention"));
}

#[test]
fn problems_without_a_row_are_counted() {
    let away = json!([{"id": "S0", "hostname": "node-01", "since": 0}]);
    let cluster = json!({"agents": {"active": 1, "disconnected": 12}, "away": away});
    let jobs =
        json!({"counts": {"all": 30, "attention": 8}, "jobs": [{"name": "night", "state": "failing"}]});
    let (cluster, jobs): (Cluster, Jobs) =
        (serde_json::from_value(cluster).unwrap(), serde_json::from_value(jobs).unwrap());
    let html = ClusterPage::new(frame(), &cluster, None, Some(Ok(jobs))).render().unwrap();
    assert!(html.contains("20 things need attention") && html.contains("And 18 more."), "{html}");
}

#[test]
fn agent_problem_text_comes_from_the_master() {
    let problem = "the disk with /data (--work_dir) is full: less than 1GB are free";
    let agent =
        json!({"id": "S0", "hostname": "node-01", "state": "active", "since": 940, "problem": problem});
    let html = shown(json!({"now": 1000, "agents": {"active": 1}, "away": [agent]}));
    assert!(html.contains(problem) && html.contains("Problem, 1 min"), "{html}");
}

#[test]
fn problems_and_outages_come_first() {
    let job = json!({"name": "night", "state": "failing"});
    let jobs = json!({"counts": {"attention": 1}, "jobs": [job], "problem": "no connection to the master since noon"});
    let app = |id: &str, running: usize| json!({"id": id, "state": "waiting", "instances": 4, "running": running, "waiting": 4 - running});
    let apps = json!({"counts": {"attention": 2}, "apps": [app("/slow", 3), app("/down", 0)]});
    let apps = [serde_json::from_value(apps).unwrap(), Apps::default()];
    let jobs = serde_json::from_value(jobs).unwrap();
    let html =
        ClusterPage::new(frame(), &Cluster::default(), Some(Ok(apps)), Some(Ok(jobs))).render().unwrap();
    let order = [
        "4 things need attention",
        "no connection to the master since noon",
        ">/down<",
        ">night<",
        ">/slow<",
    ];
    let places = order.map(|text| html.find(text));
    assert!(places.is_sorted() && places[0].is_some(), "{places:?}: {html}");
}

#[test]
fn hosts_have_short_names() {
    assert_eq!(
        ["node-01.fra.example", "10.0.0.12", "fe80::7", ""].map(short_name),
        ["node-01", "12", "7", ""]
    );
}

#[test]
fn markup_in_names_is_escaped() {
    let evil = "</title><script>alert(1)</script>\" onclick=\"x";
    let html = shown(json!({
        "cluster": evil, "now": 1000.0, "agents": {"active": 1}, "total": {"mem": 1},
        "roles": [{"name": evil}],
        "fill": {"agents": [{"id": evil, "hostname": evil, "state": evil}]},
        "away": [{"id": evil, "hostname": evil, "since": 0}],
        "failures": [{"id": evil, "name": evil, "framework_id": evil, "state": evil, "message": evil}],
    }));
    assert!(!html.contains("<script>") && !html.contains("\" onclick"), "{html}");
    assert_eq!(html.matches("<script ").count(), 1);
}

#[test]
fn repeated_task_failures_are_shown_once() {
    let task = |id: &str, message: &str| json!({"id": id, "name": "web", "framework_id": "F", "state": "TASK_FAILED", "message": message});
    let html = shown(json!({"failures": [task("c", "exit 3"), task("b", "exit 3"), task("a", "killed")]}));
    assert!(html.contains("exit 3 (2 times)") && html.contains("> killed<"), "{html}");
    assert!(html.contains("/ui/task/F/c") && !html.contains("/ui/task/F/b"), "{html}");
}

#[test]
fn large_cluster_is_summarized_in_ten_buckets() {
    let tenths = [812, 640, 1105, 2210, 4380, 7904, 11_206, 12_311, 7420, 2012];
    let html = shown(json!({"agents": {"active": 50_000}, "fill": {"tenths": tenths}}));
    assert_eq!(html.matches("% of their memory allocated").count(), 10);
    assert!(html.contains("12,311 agents with 70 to 80 %"), "{html}");
    assert!(html.len() < 20_000);
}
