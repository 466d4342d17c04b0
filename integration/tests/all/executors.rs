//! Executors of frameworks, which run several tasks in one process, and groups of tasks that share files and network.

use std::collections::BTreeSet;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use integration::client::{Next, Request};
use integration::leftovers::processes_with;
use integration::task::{executor, program, shell, task, task_of};
use integration::third_party::script;
use integration::{Cluster, Network, Options, Scheduler, eventually, needs};
use serde_json::{Value, json};

use crate::authentication::{KEY, file, token};

const PATH: &str = "/api/v1/executor";

/// An executor with tasks, and its scheduler.
struct Running {
    scheduler: Scheduler,
    /// Id of the agent.
    agent: Value,
}

impl Running {
    /// Starts two tasks, `a` and `b`, in one executor.
    #[track_caller]
    fn start(cluster: &Cluster) -> Running {
        Running::start_in(cluster, Value::Null)
    }

    /// The same with a description of the executor's container.
    #[track_caller]
    fn start_in(cluster: &Cluster, container: Value) -> Running {
        let mut scheduler = cluster.scheduler();
        let offer = scheduler.offer();
        let path = script("python/executor.py").display().to_string();
        let mut executor = executor("x", scheduler.id(), Some(program(&["python3", &path])));
        executor["container"] = container;
        scheduler.launch(&offer, ["a", "b"].map(|id| task_of(&executor, id, &offer)).into());
        let running = ["a", "b"].map(|id| scheduler.wait_for_running(id));
        let pids = running.map(|status| status["container_status"]["executor_pid"].clone());
        assert!(pids[0].is_u64() && pids[0] == pids[1], "one process runs both: {pids:?}");
        Running { scheduler, agent: offer["agent_id"].clone() }
    }

    /// Sends a call with the ids of agent and executor.
    #[track_caller]
    fn call(&self, kind: &str, mut fields: Value) {
        (fields["agent_id"], fields["executor_id"]) = (self.agent.clone(), json!({"value": "x"}));
        self.scheduler.send(json!({"type": kind, kind.to_ascii_lowercase(): fields}));
    }

    /// Sends a message to the executor.
    #[track_caller]
    fn tell(&self, text: &str) {
        self.call("MESSAGE", json!({"data": STANDARD.encode(text)}));
    }

    /// Sends messages until the executor returns one: it may not be subscribed.
    #[track_caller]
    fn wait_for_answer(&mut self) {
        let answer = json!(STANDARD.encode("hello"));
        eventually("the executor answers", || {
            self.tell("hello");
            match self.scheduler.next(Duration::from_millis(500)) {
                Next::Record(event) => (event["message"]["data"] == answer).then_some(()),
                _ => None,
            }
        });
    }

    /// Waits for the end of the executor, and returns its status.
    #[track_caller]
    fn wait_for_end(&mut self) -> Value {
        wait_for_end(&mut self.scheduler, "x")
    }

    /// Its processes on the host.
    fn processes(&self) -> BTreeSet<(u32, u64)> {
        processes_with(&format!("MESOS_FRAMEWORK_ID={}", self.scheduler.id()))
    }
}

#[track_caller]
fn wait_for_end(scheduler: &mut Scheduler, executor: &str) -> Value {
    let status = |event: &Value| {
        let failure = &event["failure"];
        (failure["executor_id"]["value"] == executor).then(|| failure["status"].clone())
    };
    match scheduler.seen.iter().find_map(status) {
        Some(status) => status,
        None => scheduler.wait("the end of the executor", status),
    }
}

#[test]
#[ignore = "needs root"]
fn an_executor_runs_several_tasks_and_talks_with_its_scheduler() {
    needs!("python3");
    let cluster = Cluster::start();
    let before = cluster.inventory();
    let mut running = Running::start(&cluster);
    running.wait_for_answer();
    running.scheduler.kill("a");
    running.scheduler.wait_for("a", "TASK_KILLED");
    running.tell("finish b");
    running.scheduler.wait_for("b", "TASK_FINISHED");
    assert!(!running.processes().is_empty(), "it stays for further tasks");
    running.call("SHUTDOWN", json!({}));
    assert_eq!(running.wait_for_end(), 0);
    cluster.assert_nothing_left(&before);
}

#[test]
#[ignore = "needs root"]
fn tasks_end_with_their_executor() {
    needs!("python3");
    let cluster = Cluster::start();
    let mut running = Running::start(&cluster);
    running.tell("finish a");
    running.scheduler.wait_for("a", "TASK_FINISHED");
    running.tell("exit 3");
    let status = running.scheduler.wait_for("b", "TASK_FAILED");
    assert_eq!(status["reason"], "REASON_EXECUTOR_TERMINATED", "{status}");
    // As wait(2) encodes it.
    assert_eq!(running.wait_for_end(), 3 << 8);
}

#[test]
#[ignore = "needs root"]
fn an_executor_outlives_its_agent() {
    needs!("python3");
    let options = Options::default().agent("--executor_reregistration_timeout=15secs");
    let mut cluster = Cluster::start_with(options);
    let mut running = Running::start(&cluster);
    let processes = running.processes();
    cluster.kill_agent();
    cluster.start_agent();
    cluster.agent_id();
    running.wait_for_answer();
    assert_eq!(running.processes(), processes);
    running.tell("finish a");
    running.scheduler.wait_for("a", "TASK_FINISHED");
    running.scheduler.kill("b");
    running.scheduler.wait_for("b", "TASK_KILLED");
    for id in ["a", "b"] {
        assert_eq!(running.scheduler.count_ends(id), 1, "{id}");
    }
}

#[test]
#[ignore = "needs root"]
fn an_executor_that_does_not_subscribe_is_killed() {
    needs!();
    let cluster = Cluster::start_with(Options::default().agent("--executor_registration_timeout=1secs"));
    let mut scheduler = cluster.scheduler();
    let offer = scheduler.offer();
    let silent = executor("silent", scheduler.id(), Some(program(&["sleep", "1000"])));
    scheduler.launch(&offer, vec![task_of(&silent, "t", &offer)]);
    let status = scheduler.wait_for("t", "TASK_FAILED");
    assert_eq!(status["reason"], "REASON_EXECUTOR_REGISTRATION_TIMEOUT", "{status}");
    assert_eq!(status["message"], "Executor did not register within 1secs");
    wait_for_end(&mut scheduler, "silent");
}

#[test]
#[ignore = "needs root"]
fn executors_are_authenticated() {
    needs!("python3");
    let mut cluster = Cluster::empty(Options::default());
    let key = file(&cluster, "key", KEY);
    let flags = ["--authenticate_http_executors".to_owned(), format!("--jwt_secret_key={}", key.display())];
    cluster.options().agent.extend(flags);
    cluster.start_master();
    cluster.start_agent();
    let mut running = Running::start(&cluster);
    running.wait_for_answer();
    let call = json!({
        "type": "MESSAGE",
        "message": {"data": "aGk="},
        "framework_id": {"value": running.scheduler.id()},
        "executor_id": {"value": "x"},
    });
    let without = Request::post(PATH, &call);
    let refused = without.clone().send(cluster.agent()).unwrap().expect(401);
    assert_eq!(refused.header("www-authenticate"), Some("Bearer realm=\"mesos-agent-executor\""));
    let claims = json!({"fid": running.scheduler.id(), "eid": "y", "cid": "c"}).to_string();
    let foreign = token(r#"{"alg":"HS256","typ":"JWT"}"#, &claims, KEY);
    let foreign = without.header("Authorization", format!("Bearer {foreign}"));
    let refused = foreign.send(cluster.agent()).unwrap().expect(403);
    assert!(refused.text().contains("does not contain an 'eid' claim"), "{}", refused.text());
}

#[test]
#[ignore = "needs root"]
fn an_executor_in_a_network_of_its_own_reaches_its_agent() {
    needs!("ip", "nft", "nsenter", "unshare", "python3");
    let _network = Network::with_hosts(1);
    // The agent listens on a loopback address.
    let cluster = Cluster::start();
    let mut running =
        Running::start_in(&cluster, json!({"type": "MESOS", "network_infos": [{"name": "mesos-bridge"}]}));
    running.wait_for_answer();
}

/// The executor's container has a loopback interface of its own, so only tasks in it reach each other there.
#[test]
#[ignore = "needs root"]
fn grouped_tasks_share_a_directory_and_localhost_and_fail_together() {
    needs!("python3");
    let options = Options::default().agent("--isolation=cgroups,namespaces,namespaces/net");
    let cluster = Cluster::start_with(options);
    let before = cluster.inventory();
    let mut scheduler = cluster.scheduler();
    let offer = scheduler.offer();
    let with_dir = |mut task: Value| {
        let source = json!({"type": "SANDBOX_PATH", "sandbox_path": {"type": "PARENT", "path": "shared"}});
        let volume = json!({"mode": "RW", "container_path": "data", "source": source});
        task["container"] = json!({"type": "MESOS", "volumes": [volume]});
        task
    };
    let serve = "echo hello >data/page; exec python3 -m http.server --bind 127.0.0.1 --directory data 8000";
    let server = with_dir(task("server", &offer, shell(serve)));
    let fetch =
        "import urllib.request as web; print(web.urlopen('http://127.0.0.1:8000/page').read().decode())";
    let until_served = format!("until [ \"$(python3 -c \"{fetch}\")\" = hello ]; do sleep 0.1; done");
    let get = format!("{until_served}; [ $(cat data/page) = hello ] && exit 3");
    let mut client = with_dir(task("client", &offer, shell(&get)));
    // Its sandbox lies in directories that it may not enter on the host.
    client["command"]["user"] = json!("nobody");
    let group = executor("group", scheduler.id(), None);
    scheduler.launch_group(&offer, &group, vec![server, client]);
    let status = scheduler.wait_for_end("client");
    assert_eq!(status["state"], "TASK_FAILED");
    assert_eq!(status["message"], "Command exited with status 3");
    assert_eq!(scheduler.wait_for_end("server")["state"], "TASK_KILLED");
    assert_eq!(wait_for_end(&mut scheduler, "group"), 0);
    cluster.assert_nothing_left(&before);
}
