//! Tasks and executors on libmesos across restarts and failovers, and in networks of their own.

use integration::libmesos::{Driver, executor};
use integration::task::{self, shell, task_of};
use integration::{Cluster, Masters, Network, Options, Scheduler, eventually, needs};
use serde_json::{Value, json};

use super::raw::{RawDriver, bytes, id};

/// Launches the task `t`, which runs a command, in the executor `x`.
#[track_caller]
pub(super) fn launch(cluster: &Cluster, script: &str, container: &Value) -> Scheduler {
    use base64::Engine as _;
    let mut scheduler = cluster.scheduler();
    let offer = scheduler.offer();
    let mut executor = task::executor("x", scheduler.id(), Some(shell(&executor())));
    executor["container"] = container.clone();
    let mut task = task_of(&executor, "t", &offer);
    task["data"] = base64::engine::general_purpose::STANDARD.encode(script).into();
    scheduler.launch(&offer, vec![task]);
    scheduler
}

/// A task ends while its agent is away, and the next process of the agent gets its update.
#[track_caller]
fn finish_during_a_restart(cluster: &mut Cluster, container: &Value) {
    let script = "until [ -e go ]; do sleep 0.05; done; touch gone";
    let mut scheduler = launch(cluster, script, container);
    scheduler.wait_for_running("t");
    let sandbox = cluster.sandbox(scheduler.id(), "x");
    cluster.kill_agent();
    std::fs::write(sandbox.join("go"), "").expect("a file in the sandbox");
    eventually("the task ends", || sandbox.join("gone").exists().then_some(()));
    cluster.start_agent();
    assert_eq!(scheduler.wait_for_end("t")["state"], "TASK_FINISHED");
    scheduler.send(json!({"type": "TEARDOWN"}));
    eventually("the executor ends", || {
        (cluster.agent_state("/state")["frameworks"] == json!([])).then_some(())
    });
}

fn patient() -> Options {
    Options::default().agent("--executor_reregistration_timeout=15secs")
}

#[test]
#[ignore = "needs root"]
fn an_executor_survives_a_restart_of_its_agent() {
    needs!("python3");
    finish_during_a_restart(&mut Cluster::start_with(patient()), &Value::Null);
}

#[test]
#[ignore = "needs root"]
fn executors_in_private_networks_are_reachable() {
    needs!("ip", "nft", "nsenter", "unshare", "python3");
    let _network = Network::with_hosts(1);
    let mut cluster = Cluster::start_with(patient());
    cluster.cli(&["network", "create", "own", "--subnet=10.77.0.0/16"]).wait().expect(0);
    for name in ["mesos-bridge", "own"] {
        finish_during_a_restart(&mut cluster, &json!({"type": "MESOS", "network_infos": [{"name": name}]}));
    }
}

#[test]
#[ignore = "needs root"]
fn another_process_cannot_act_as_a_registered_executor() {
    needs!("python3");
    let cluster = Cluster::start();
    let mut scheduler = launch(&cluster, "sleep 60", &Value::Null);
    let agent = scheduler.wait_for_running("t")["agent_id"]["value"].as_str().unwrap_or_default().to_owned();
    let mut other = RawDriver::new("executor(1)", cluster.agent(), "slave(1)");
    let (framework, executor) = (id(scheduler.id()), id("x"));
    let failed = [bytes(1, &id("t")), vec![2 << 3, 3], bytes(5, &id(&agent))].concat();
    let update =
        [bytes(1, &framework), bytes(2, &executor), bytes(4, &failed), bytes(6, &[0x80; 16])].concat();
    other.send("mesos.internal.StatusUpdateMessage", &bytes(1, &update));
    other.send(
        "mesos.internal.RegisterExecutorMessage",
        &[bytes(1, &framework), bytes(2, &executor)].concat(),
    );
    assert_eq!(other.receive().0, "ShutdownExecutorMessage");
    other.send(
        "mesos.internal.ReregisterExecutorMessage",
        &[bytes(1, &executor), bytes(2, &framework)].concat(),
    );
    assert_eq!(other.receive().0, "ShutdownExecutorMessage");
    scheduler.kill("t");
    assert_eq!(scheduler.wait_for_end("t")["state"], "TASK_KILLED");
}

#[test]
#[ignore = "needs root, libmesos"]
fn tasks_and_messages_continue_with_the_next_leader() {
    needs!("python3", "java");
    let mut masters = Masters::start(2, &[]);
    let _agent = masters.agent(Options::default());
    let executor = format!("--executor={}", executor());
    let mut driver =
        Driver::start(masters.url(), &["--failover-timeout=600", "--checkpoint", "--decline=0.1", &executor]);
    let id = driver.registered();
    driver.expect_states("launchx sleep 60", &["RUNNING"]);
    let leader = masters.leader();
    masters.kill(leader);
    driver.wait_for("disconnected");
    assert_eq!(driver.registered(), id);
    let successor = masters.address(masters.successor(leader));
    eventually("the agent is back", || {
        (integration::client::get(successor, "/slaves").json()["slaves"][0]["active"] == true).then_some(())
    });
    driver.send("msg again");
    assert!(driver.wait_for("frameworkMessage").ends_with("'echo:again'"));
    driver.expect_states("reconcile", &["RUNNING"]);
    driver.expect_states("kill", &["KILLED"]);
    driver.end("stop");
}

#[test]
#[ignore = "needs root, libmesos"]
fn a_framework_moves_from_the_http_api_to_libmesos_and_back() {
    needs!();
    let cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| task::task("t", offer, shell("exec sleep 60")));
    scheduler.wait_for_running("t");
    let id = format!("--id={}", scheduler.id());
    let mut driver = Driver::start(cluster.master(), &[&id, "--failover-timeout=600"]);
    assert_eq!(driver.registered(), scheduler.id());
    driver.expect_states("reconcile", &["RUNNING"]);
    scheduler.resubscribe();
    assert_eq!(driver.wait_for("error"), "error 'Framework failed over'");
    scheduler.kill("t");
    assert_eq!(scheduler.wait_for_end("t")["state"], "TASK_KILLED");
}
