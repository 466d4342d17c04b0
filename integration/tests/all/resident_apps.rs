//! Apps and pods with persistent volumes, through crashes of agent, master and Marathon.

use std::fs;
use std::path::{Path, PathBuf};

use integration::images::busybox;
use integration::{Cluster, Marathon, Options, OrFail, Registry, eventually, needs};
use serde_json::{Value, json};

/// A database that keeps writing the id of its task into its data.
const DATABASE: &str = "while echo $MESOS_TASK_ID >>/var/lib/db/log; do sleep 0.1; done";

#[derive(Clone, Copy, Debug)]
enum Process {
    Agent,
    Master,
    Marathon,
}

struct Fixture {
    marathon: Marathon,
    cluster: Cluster,
}

impl Fixture {
    fn start() -> Fixture {
        let cluster = Cluster::start_with(Options::default());
        Fixture {
            marathon: Marathon::start(&cluster, &["--drain_delay=0".into(), "--ready_delay=0".into()]),
            cluster,
        }
    }

    #[track_caller]
    fn app(&self, arguments: &[&str]) -> String {
        let marathon = format!("--marathon={}", self.marathon.address());
        let all = [&["app", arguments[0], &marathon], &arguments[1..]].concat();
        self.cluster.tepui(&all).wait().expect(0).stdout
    }

    /// The folder of a task's first volume on the agent.
    fn folder(&self, task: &Value) -> PathBuf {
        let id = task["localVolumes"][0]["persistenceId"].as_str().or_fail(format!("a volume in {task}"));
        self.cluster.work_dir().join("volumes/roles/marathon").join(id)
    }

    fn kill(&mut self, process: Process) {
        match process {
            Process::Agent => self.cluster.kill_agent(),
            Process::Master => self.cluster.kill_master(),
            Process::Marathon => self.marathon.kill(),
        }
    }

    fn resume(&mut self, process: Process) {
        match process {
            Process::Agent => self.cluster.launch_agent(),
            Process::Master => self.cluster.start_master(),
            Process::Marathon => self.marathon.resume(),
        }
    }

    fn wait_released(&self) {
        let is_reserved = || self.cluster.state("/slaves").to_string().contains("marathon_task_id");
        eventually("no reservation is left", || (!is_reserved()).then_some(()));
    }
}

/// Waits until this many instances have written to a volume, and checks that each began after the one before.
fn wait_for_log(folder: &Path, instances: usize) {
    let writers = eventually(format!("instance {instances} in {}", folder.display()), || {
        let log = fs::read_to_string(folder.join("log")).ok()?;
        let mut writers: Vec<String> = log.lines().map(str::to_owned).collect();
        writers.dedup();
        Some(writers).filter(|writers| writers.len() >= instances)
    });
    assert_eq!(writers.len(), instances, "{writers:?}");
}

#[test]
fn a_database_keeps_its_data_whatever_is_killed() {
    use Process::{Agent, Marathon, Master};
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let image = format!("--image={}", registry.push("busybox", &busybox()).name);
    let mut fixture = Fixture::start();
    let command = format!("--command={DATABASE}");
    fixture.app(&["create", "--id=db", &image, "--volume=data:/var/lib/db,10MiB", &command]);
    let mut task = fixture.marathon.wait_running("db", 1).remove(0);
    let folder = fixture.folder(&task);
    wait_for_log(&folder, 1);
    let orders = [
        [Agent, Master, Marathon],
        [Agent, Marathon, Master],
        [Master, Agent, Marathon],
        [Master, Marathon, Agent],
        [Marathon, Agent, Master],
        [Marathon, Master, Agent],
    ];
    for (round, order) in orders.into_iter().enumerate() {
        // The processes die while the instance is being replaced.
        let path = format!("/v2/apps/db/tasks/{}", task["id"].as_str().or_fail("an id"));
        fixture.marathon.send("DELETE", &path, &Value::Null).expect(200);
        order.into_iter().for_each(|process| fixture.kill(process));
        order.into_iter().for_each(|process| fixture.resume(process));
        task = eventually(format!("another instance after {order:?}"), || {
            Some(fixture.marathon.wait_running("db", 1).remove(0)).filter(|new| new["id"] != task["id"])
        });
        assert_eq!(fixture.folder(&task), folder);
        wait_for_log(&folder, round + 2);
    }

    fixture.app(&["wipe", "db", task["id"].as_str().or_fail("an id")]);
    let empty = eventually("an instance with another volume", || {
        Some(fixture.folder(&fixture.marathon.wait_running("db", 1)[0])).filter(|new| *new != folder)
    });
    wait_for_log(&empty, 1);
    fixture.app(&["delete", "db"]);
    fixture.wait_released();
    eventually("the data is gone", || (!folder.exists() && !empty.exists()).then_some(()));
}

#[test]
fn a_pod_keeps_its_data_while_it_is_scaled_down() {
    needs!();
    let fixture = Fixture::start();
    let container = json!({
        "name": "db", "resources": {"cpus": 0.1, "mem": 32}, "volumeMounts": [{"name": "data", "mountPath": "db"}],
        "exec": {"command": {"shell": "echo $MESOS_TASK_ID >>db/log; exec sleep 1000"}},
    });
    let pod = json!({"id": "/db", "volumes": [{"name": "data", "persistent": {"size": 10}}], "containers": [container]});
    fixture.marathon.send("POST", "/v2/pods", &pod).expect(201);
    let status = || fixture.marathon.send("GET", "/v2/pods/db::status", &Value::Null).expect(200).json();
    let stable = eventually("the pod runs", || Some(status()).filter(|status| status["status"] == "STABLE"));
    let folder = fixture.folder(&stable["instances"][0]);
    wait_for_log(&folder, 1);
    fixture.app(&["scale", "db", "0", "--force"]);
    assert_eq!(status()["instances"][0]["status"], "TERMINAL");
    assert!(fixture.app(&["show", "db"]).contains(" kept "));
    fixture.app(&["scale", "db", "1"]);
    wait_for_log(&folder, 2);
    fixture.app(&["delete", "db"]);
    fixture.wait_released();
}
