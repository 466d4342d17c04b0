//! Runs third-party schedulers, executors and operator clients from PyPI and npm against our master and agent.

use std::fs;
use std::path::Path;

use integration::process::pdeathsig_command;
use integration::task::{shell, task};
use integration::third_party::{ThirdPartyClient, installed, python, script};
use integration::{Cluster, Options, OrFail, eventually, needs};
use serde_json::{Value, json};

fn tasks() -> String {
    json!({"ends": "echo $MESOS_TASK_ID", "runs": "exec sleep 1000"}).to_string()
}

/// The only framework as the master shows it, active or completed.
#[track_caller]
fn framework(cluster: &Cluster, list: &str) -> Value {
    eventually(format!("one framework in {list}"), || {
        let state = cluster.state("/state");
        state[list].as_array().filter(|all| all.len() == 1).map(|all| all[0].clone())
    })
}

/// Subscribes and launches two tasks, of which one ends. Returns the id of the other.
fn launch_two_tasks(client: &mut ThirdPartyClient, cluster: &Cluster, name: &str) -> String {
    let id = client.wait_for_event("subscribed")["framework"].clone();
    let known = framework(cluster, "frameworks");
    assert_eq!((&known["id"], &known["name"], &known["active"]), (&id, &json!(name), &json!(true)));
    // The two tasks may progress in any order.
    let ended = client.wait_for_state("ends", "TASK_FINISHED", None);
    let running = match client
        .events
        .iter()
        .find(|line| line["state"] == "TASK_RUNNING" && line["task"] != ended.as_str())
    {
        Some(line) => line["task"].as_str().or_fail("an id").to_owned(),
        None => client.wait_for_state("runs", "TASK_RUNNING", None),
    };
    assert_eq!(client.states(&ended), ["TASK_STARTING", "TASK_RUNNING", "TASK_FINISHED"]);
    let printed = cluster.sandbox(id.as_str().or_fail("an id"), &ended).join("stdout");
    assert_eq!(fs::read_to_string(printed).or_fail("its output").trim(), ended);
    running
}

/// Reconciles and kills the running task, then tears the framework down.
fn reconcile_kill_and_stop(client: &mut ThirdPartyClient, cluster: &Cluster, running: &str) {
    for tasks in [json!([running]), json!([])] {
        client.send_command(json!({"do": "reconcile", "tasks": tasks}));
        assert_eq!(client.wait_for_state(running, "TASK_RUNNING", Some("REASON_RECONCILIATION")), running);
    }
    client.send_command(json!({"do": "kill", "task": running}));
    client.wait_for_state(running, "TASK_KILLED", None);
    assert_eq!(client.states(running).last(), Some(&"TASK_KILLED"));
    client.send_command(json!({"do": "stop"}));
    client.wait_for_event("stopped");
    client.end();
    let gone = framework(cluster, "completed_frameworks");
    let tasks = gone["completed_tasks"].as_array().or_fail("tasks");
    let known = tasks.iter().find(|task| task["id"] == running);
    assert_eq!(known.map(|task| &task["state"]), Some(&json!("TASK_KILLED")), "{gone}");
    assert_eq!(cluster.state("/state")["frameworks"], json!([]));
}

#[test]
#[ignore = "needs root"]
fn pymesos_launches_reconciles_and_kills_across_a_restart_of_the_master() {
    needs!("python3");
    let clients = installed();
    let mut cluster = Cluster::start();
    let mut command = python(&clients, "python/scheduler.py");
    command.arg(cluster.master().to_string()).arg(tasks());
    let mut client = ThirdPartyClient::start(&mut command, &cluster);
    let running = launch_two_tasks(&mut client, &cluster, "pymesos");
    // It comes back by itself, with its id.
    cluster.kill_master();
    client.wait_for_event("disconnected");
    cluster.start_master();
    client.wait_for_event("subscribed again");
    cluster.agent_id();
    eventually("the agent has reported its task", || {
        let known = framework(&cluster, "frameworks");
        (known["tasks"].as_array()?.len() == 1).then_some(())
    });
    reconcile_kill_and_stop(&mut client, &cluster, &running);
}

/// Scheduler and executor are both written with pymesos.
#[test]
#[ignore = "needs root"]
fn an_executor_of_pymesos_runs_two_tasks_and_outlives_its_agent() {
    needs!("python3");
    let clients = installed();
    // After a refused connection pymesos pauses for 1.5 to 2.5 s, and then for longer.
    let options = Options::default().agent("--executor_reregistration_timeout=15secs");
    let mut cluster = Cluster::start_with(options);
    let (before, gate) = (cluster.inventory(), cluster.path("gate"));
    let until_open = format!("until [ -e {} ]; do sleep 0.1; done", gate.display());
    let tasks = json!({"ends": until_open, "runs": "exec sleep 1000"}).to_string();
    let program = clients.join("python/bin/python").display().to_string();
    let executor = format!("exec {program} -W ignore {}", script("python/pymesos_executor.py").display());
    let mut command = python(&clients, "python/scheduler.py");
    command.args([cluster.master().to_string(), tasks, executor]);
    let mut client = ThirdPartyClient::start(&mut command, &cluster);
    for _ in 0..2 {
        client.wait_for("a task runs", |line| (line["state"] == "TASK_RUNNING").then_some(()));
    }
    let executors = cluster.agent_state("/state")["frameworks"][0]["executors"].clone();
    let count = |list: &Value| list.as_array().map(Vec::len);
    assert_eq!((count(&executors), count(&executors[0]["tasks"])), (Some(1), Some(2)), "{executors}");
    let exchange_messages = |text: &str, client: &mut ThirdPartyClient| {
        client.send_command(json!({"do": "message", "text": text}));
        client.wait_for(text, |line| (line["event"] == "message" && line["text"] == text).then_some(()));
    };
    exchange_messages("before the restart", &mut client);

    cluster.kill_agent();
    fs::write(&gate, "").or_fail(gate.display());
    let output = Path::new(executors[0]["directory"].as_str().or_fail("a sandbox")).join("stdout");
    eventually("the executor can't report the end of its task", || {
        fs::read_to_string(&output).ok()?.contains("not sent ends TASK_FINISHED").then_some(())
    });
    cluster.start_agent();
    client.wait_for_state("ends", "TASK_FINISHED", None);
    exchange_messages("after the restart", &mut client);
    client.send_command(json!({"do": "kill", "task": "runs"}));
    client.wait_for_state("runs", "TASK_KILLED", None);
    client.send_command(json!({"do": "stop"}));
    client.wait_for_event("stopped");
    for (task, end) in [("ends", "TASK_FINISHED"), ("runs", "TASK_KILLED")] {
        let mut states = client.states(task);
        // The agent may have died before it had stored the acknowledgement of the first update.
        states.dedup_by_key(|state| *state == "TASK_RUNNING");
        assert_eq!(states, ["TASK_RUNNING", end], "{task}");
    }
    client.end();
    cluster.assert_nothing_left(&before);
}

#[test]
#[ignore = "needs root"]
fn npm_mesos_framework_launches_reconciles_and_kills() {
    needs!("node");
    let clients = installed();
    let cluster = Cluster::start();
    let mut command = pdeathsig_command("node");
    command.arg(script("js/scheduler.js")).arg(clients.join("js"));
    command.arg(cluster.master().to_string()).arg(tasks());
    let mut client = ThirdPartyClient::start(&mut command, &cluster);
    let running = launch_two_tasks(&mut client, &cluster, "mesos-framework");
    reconcile_kill_and_stop(&mut client, &cluster, &running);
    // The client reads only one event from each chunk of the stream, so two events in a chunk would cause errors.
    let errors: Vec<&Value> = client.events.iter().filter(|line| line["event"] == "error").collect();
    assert!(errors.is_empty(), "{errors:?}");
}

#[test]
#[ignore = "needs root"]
fn pymesos_makes_operator_calls() {
    needs!("python3");
    let clients = installed();
    let cluster = Cluster::start();
    let mut command = python(&clients, "python/operator_calls.py");
    command.arg(cluster.master().to_string()).arg(cluster.agent().to_string());
    let mut client = ThirdPartyClient::start(&mut command, &cluster);
    let mut call_operator_api = |to: &str, call: &str| {
        client.send_command(json!({"to": to, "call": call}));
        client.wait_for(call, |line| (line["call"] == call).then(|| line["answer"].clone()))
    };
    assert_eq!(
        call_operator_api("master", "getHealth"),
        json!({"type": "GET_HEALTH", "get_health": {"healthy": true}})
    );
    assert_eq!(call_operator_api("agent", "getHealth")["get_health"]["healthy"], true);
    let agents = call_operator_api("master", "getAgents");
    assert_eq!(agents["get_agents"]["agents"][0]["agent_info"]["id"]["value"], cluster.agent_id());
    for to in ["master", "agent"] {
        assert!(call_operator_api(to, "getVersion")["get_version"]["version_info"]["version"].is_string());
        assert!(
            call_operator_api(to, "getFlags")["get_flags"]["flags"]
                .as_array()
                .is_some_and(|flags| flags.len() > 10)
        );
        assert_eq!(call_operator_api(to, "getState")["type"], "GET_STATE");
        assert_eq!(call_operator_api(to, "getFrameworks")["type"], "GET_FRAMEWORKS");
        let none = json!({"tasks": [], "unreachable_tasks": [], "completed_tasks": []});
        let none = if to == "master" { none } else { json!({}) };
        assert_eq!(call_operator_api(to, "getTasks"), json!({"type": "GET_TASKS", "get_tasks": none}));
    }
    assert_eq!(call_operator_api("master", "getRoles")["type"], "GET_ROLES");
    assert_eq!(
        call_operator_api("master", "getMaster")["get_master"]["master_info"]["port"].as_u64(),
        Some(u64::from(cluster.master().port()))
    );
    client.end();
}

#[test]
#[ignore = "needs root"]
fn pymesos_watches_the_cluster_as_an_operator() {
    needs!("python3");
    let clients = installed();
    let cluster = Cluster::start();
    let mut command = python(&clients, "python/operator_calls.py");
    command.arg(cluster.master().to_string()).arg(cluster.agent().to_string());
    let mut client = ThirdPartyClient::start(&mut command, &cluster);
    client.send_command(json!({"to": "master", "call": "start"}));
    // Only the client's own log shows that it has subscribed.
    eventually("it has subscribed", || {
        client.transcript().contains("subscribed with cluster state").then_some(())
    });
    let mut scheduler = cluster.scheduler();
    assert_eq!(client.wait_for_event("framework added")["name"], "integration");
    scheduler.start(|offer| task("watched", offer, shell("exec sleep 1000")));
    assert_eq!(client.wait_for_event("task added")["task"], "watched");
    scheduler.wait_for("watched", "TASK_RUNNING");
    client.wait_for_state("watched", "TASK_RUNNING", None);
    scheduler.kill("watched");
    scheduler.wait_for_end("watched");
    client.wait_for_state("watched", "TASK_KILLED", None);
    scheduler.send(json!({"type": "TEARDOWN"}));
    assert_eq!(client.wait_for_event("framework removed")["name"], "integration");
    client.end();
}
