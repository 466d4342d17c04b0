//! Maintenance windows and drains with a real master and agent. transcripts/maintenance.md drains an agent of apps.

use integration::client::{Request, post};
use integration::task::{shell, task};
use integration::{Cluster, eventually, needs};
use serde_json::{Value, json};

/// The state of the only agent in `tepui agents list`.
fn state(cluster: &Cluster) -> Option<String> {
    let table = cluster.cli(&["agents", "list"]).wait().stdout;
    Some(table.lines().nth(1)?.split_whitespace().nth(2)?.to_owned())
}

#[track_caller]
fn wait_for_state(cluster: &Cluster, wanted: &str) {
    eventually(format!("the agent is {wanted}"), || state(cluster).filter(|state| state == wanted));
}

#[test]
#[ignore = "needs root"]
fn a_drain_limits_the_grace_period_and_outlives_restarts() {
    needs!();
    let mut cluster = Cluster::start();
    let (agent, mut scheduler) = (cluster.agent_id(), cluster.scheduler());
    scheduler.start(|offer| {
        let mut stubborn =
            task("stubborn", offer, shell("trap '' TERM; touch ready; while :; do sleep 1; done"));
        stubborn["kill_policy"] = json!({"grace_period": {"nanoseconds": 3_600_000_000_000_u64}});
        stubborn
    });
    scheduler.wait_for("stubborn", "TASK_RUNNING");
    let ready = cluster.sandbox(scheduler.id(), "stubborn").join("ready");
    eventually("the task ignores SIGTERM", || ready.exists().then_some(()));

    let unknown = cluster.cli(&["agents", "drain", "typo"]).wait().expect(1);
    assert!(unknown.stderr.contains("there is no agent 'typo'"), "{}", unknown.stderr);
    cluster.cli(&["agents", "drain", &agent]).wait().expect(0);
    wait_for_state(&cluster, "draining");
    eventually("the agent shows its drain", || cluster.agent_state("/state").get("drain_config").cloned());
    let refused = cluster.cli(&["agents", "reactivate", &agent]).wait().expect(1);
    assert!(refused.stderr.contains("are being killed"), "{}", refused.stderr);

    cluster.kill_master();
    cluster.start_master();
    scheduler.resubscribe();
    wait_for_state(&cluster, "draining");
    let waiting = cluster.cli(&["agents", "drain", &agent, "--wait", "--max_grace_period=100ms", "--json"]);
    let end = scheduler.wait_for_end("stubborn");
    assert_eq!((&end["state"], &end["reason"]), (&json!("TASK_KILLED"), &json!("REASON_AGENT_DRAINING")));
    let result: Value = serde_json::from_str(&waiting.wait().expect(0).stdout).unwrap();
    assert_eq!((&result["id"], &result["state"]), (&json!(agent), &json!("drained")));

    cluster.kill_agent();
    cluster.launch_agent();
    eventually("the agent is back", || {
        let row = cluster.state("/slaves")["slaves"][0].take();
        (row.get("problem").is_none() && row["drain_info"]["state"] == "DRAINED").then_some(())
    });
    // The button of the console.
    let path = format!("/ui/agent/{agent}");
    let page = Request::new("GET", &path).send(cluster.master()).unwrap().expect(200).text();
    assert!(page.contains("Drained") && page.contains(r#"value="reactivate""#), "{page}");
    let form = Request::new("POST", &path).header("Content-Type", "application/x-www-form-urlencoded");
    form.body("action=reactivate").send(cluster.master()).unwrap().expect(303);
    wait_for_state(&cluster, "active");
    scheduler.start(|offer| task("next", offer, shell("true")));
    scheduler.wait_for("next", "TASK_FINISHED");
}

#[test]
#[ignore = "needs root"]
fn a_scheduled_machine_goes_down_and_comes_back() {
    needs!();
    let mut cluster = Cluster::start();
    let (agent, mut scheduler) = (cluster.agent_id(), cluster.scheduler());
    scheduler.start(|offer| task("sleeper", offer, shell("exec sleep 1000")));
    scheduler.wait_for("sleeper", "TASK_RUNNING");
    let hostname = cluster.state("/slaves")["slaves"][0]["hostname"].take();
    let machine = json!({"hostname": hostname, "ip": cluster.agent().ip().to_string()});
    let window = json!({"machine_ids": [machine], "unavailability": {"start": {"nanoseconds": 5}}});
    let schedule = json!({"windows": [window]});
    post(cluster.master(), "/maintenance/schedule", &schedule).expect(200);
    assert_eq!(cluster.state("/maintenance/schedule"), schedule);

    let inverse =
        scheduler.wait("an inverse offer", |event| event["inverse_offers"]["inverse_offers"].get(0).cloned());
    assert_eq!(
        (&inverse["agent_id"]["value"], &inverse["unavailability"]),
        (&json!(agent), &window["unavailability"])
    );
    let decline = json!({"inverse_offer_ids": [inverse["id"]]});
    scheduler.send(json!({"type": "DECLINE_INVERSE_OFFERS", "decline_inverse_offers": decline}));
    let status = cluster.state("/maintenance/status")["draining_machines"][0]["statuses"][0].take();
    assert_eq!(
        (&status["status"], &status["framework_id"]["value"]),
        (&json!("DECLINE"), &json!(scheduler.id()))
    );

    post(cluster.master(), "/machine/down", &json!([machine])).expect(200);
    assert_eq!(scheduler.wait_for_end("sleeper")["state"], "TASK_LOST");
    cluster.agent_process().wait();
    let scope = cluster.scope();
    eventually("its containers have ended", || scope.processes().is_empty().then_some(()));
    cluster.kill_master();
    cluster.start_master();
    eventually("the master has recovered", || {
        Request::new("GET", "/maintenance/status").send(cluster.master()).ok().filter(|got| got.status == 200)
    });
    assert_eq!(cluster.state("/maintenance/status"), json!({"down_machines": [machine]}));
    cluster.kill_agent();
    cluster.launch_agent();
    cluster.agent_process().wait();

    post(cluster.master(), "/machine/up", &json!([machine])).expect(200);
    cluster.kill_agent();
    cluster.start_agent();
    assert_eq!((cluster.agent_id(), cluster.state("/maintenance/schedule")), (agent, json!({})));
}
