//! Tests of the rendered overview page, including the escaping of external texts.

use model::problems::ProblemKind;
use model::problems::Subject;
use serde_json::json;

use super::*;
use crate::frame::tests::frame;

fn shown(cluster: serde_json::Value) -> String {
    let cluster: Cluster = serde_json::from_value(cluster).unwrap();
    ClusterPage::new(frame(), &cluster, &[], None, None).render().unwrap()
}

#[test]
fn healthy_cluster_shows_no_warnings() {
    let html = shown(json!({
        "now": 1000.0, "agents": {"active": 1}, "tasks": {"TASK_RUNNING": 2},
        "total": {"cpus": 4, "mem": 2048}, "used": {"cpus": 1, "mem": 512}, "held": {"cpus": 2},
        "working": {"total": {"cpus": 4, "mem": 2048}, "used": {"cpus": 1, "mem": 512}, "held": {"cpus": 2}},
        "roles": [{"name": "*", "tasks": 2, "used": {"cpus": 1, "mem": 512}, "share": 0.25}],
        "fill": {"agents": [{"id": "S0", "hostname": "node-01", "state": "active",
            "total": {"cpus": 4, "mem": 2048}, "used": {"cpus": 1, "mem": 512}, "roles": {"*": 512}}]},
    }));
    for text in [
        "Everything runs as it should",
        "2 tasks on 1 agent.",
        "1 of 4 requested",
        "2 held, 1 left for new tasks",
        ">node-01<",
        "0.5 of 2 GiB",
    ] {
        assert!(html.contains(text), "{text}: {html}");
    }
    assert!(!html.contains("Needs attention"));
}

#[test]
fn problems_are_linked_escaped_and_counted() {
    let disk = Problem::critical(
        ProblemKind::DiskFull,
        Subject::new("host", "m1"),
        "<script> is full",
        "free space",
    );
    let app = |number| {
        Problem::warning(ProblemKind::AppDown, Subject::new("app", format!("/a{number}")), "down", "look")
    };
    let problems: Vec<Problem> = [disk].into_iter().chain((0..40).map(app)).collect();
    let html = ClusterPage::new(frame(), &Cluster::default(), &problems, None, None).render().unwrap();
    for text in ["41 things need attention", "is full; free space", "href=\"/ui/app/a0\"", "And 11 more."] {
        assert!(html.contains(text), "{text}: {html}");
    }
    assert!(!html.contains("<script>"));
}

#[test]
fn advice_is_listed_but_not_counted() {
    let advice =
        [Problem::advice(ProblemKind::VolumeUnprotected, Subject::new("volume", "/a"), "no schedule", "")];
    let html = ClusterPage::new(frame(), &Cluster::default(), &advice, None, None).render().unwrap();
    assert!(html.contains("Everything runs as it should") && html.contains("no schedule"), "{html}");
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
    assert_eq!(html.matches("<script ").count(), 2);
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
    assert_eq!(html.matches("% of their memory requested").count(), 10);
    assert!(html.contains("12,311 agents with 70 to 80 %"), "{html}");
    assert!(html.len() < 20_000);
}
