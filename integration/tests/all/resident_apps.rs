//! Apps and pods with persistent volumes, through crashes of agent, masters and Marathon.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::{Path, PathBuf};

use integration::client::Request;
use integration::ensemble::session_timeout_flag;
use integration::images::busybox;
use integration::{Cluster, Marathon, Masters, Options, OrFail, Registry, eventually, needs};
use serde_json::{Value, json};

/// A database that keeps writing the id of its task into its data.
const DATABASE: &str = "while echo $MESOS_TASK_ID >>/var/lib/db/log; do sleep 0.1; done";

#[derive(Clone, Copy, Debug)]
enum Process {
    Agent,
    Masters,
    Marathon,
}

struct Fixture {
    marathon: Marathon,
    cluster: Cluster,
    /// None if the cluster has a single master of its own.
    masters: Option<Masters>,
}

impl Fixture {
    /// A master and a Marathon with their records in files.
    fn start() -> Fixture {
        Fixture::start_marathon(Cluster::start(), None, Vec::new())
    }

    /// Three masters and a Marathon with their records in ZooKeeper.
    fn start_with_ensemble() -> Fixture {
        let masters = Masters::start(3, &[]);
        let flags = vec![
            format!("--master={}", masters.url()),
            format!("--zk={}", masters.ensemble.url("/marathon")),
            session_timeout_flag(),
        ];
        Fixture::start_marathon(masters.agent(Options::default()), Some(masters), flags)
    }

    fn start_marathon(cluster: Cluster, masters: Option<Masters>, mut flags: Vec<String>) -> Fixture {
        flags.extend(["--drain_delay=0".into(), "--ready_delay=0".into()]);
        let fixture = Fixture { marathon: Marathon::start(&cluster, &flags), cluster, masters };
        fixture.wait_for_marathon();
        fixture
    }

    /// Waits until Marathon leads and has read its records.
    fn wait_for_marathon(&self) {
        let leads = || self.marathon.send("GET", "/v2/apps", &Value::Null).status == 200;
        eventually("Marathon leads", || leads().then_some(()));
    }

    #[track_caller]
    fn app(&self, arguments: &[&str]) -> String {
        let marathon = format!("--marathon={}", self.marathon.address());
        let all = [&["app", arguments[0], &marathon], &arguments[1..]].concat();
        self.cluster.tepui(&all).wait().expect(0).stdout
    }

    /// Runs `tepui volume …`, and returns its JSON.
    #[track_caller]
    fn volume(&self, arguments: &[&str]) -> Value {
        let marathon = format!("--marathon={}", self.marathon.address());
        let master = format!("--master={}", self.cluster.master());
        let all = [&["volume", arguments[0], &marathon, &master, "--json"], &arguments[1..]].concat();
        serde_json::from_str(&self.cluster.tepui(&all).wait().expect(0).stdout).or_fail("JSON")
    }

    /// The directory of a task's first volume on the agent.
    fn directory(&self, task: &Value) -> PathBuf {
        let id = task["localVolumes"][0]["persistenceId"].as_str().or_fail(format!("a volume in {task}"));
        self.cluster.work_dir().join("volumes/roles/marathon").join(id)
    }

    fn kill(&mut self, process: Process) {
        match (process, &mut self.masters) {
            (Process::Agent, _) => self.cluster.kill_agent(),
            (Process::Masters, None) => self.cluster.kill_master(),
            (Process::Masters, Some(masters)) => (0..masters.count()).for_each(|master| masters.kill(master)),
            (Process::Marathon, _) => self.marathon.kill(),
        }
    }

    fn resume(&mut self, process: Process) {
        match (process, &mut self.masters) {
            (Process::Agent, _) => self.cluster.launch_agent(),
            (Process::Masters, None) => self.cluster.start_master(),
            (Process::Masters, Some(masters)) => {
                (0..masters.count()).for_each(|master| masters.resume(master));
                self.cluster.options().leader_address = Some(masters.address(masters.leader()));
            }
            (Process::Marathon, _) => self.marathon.resume(),
        }
    }

    fn wait_released(&self) {
        let is_reserved = || self.cluster.state("/slaves").to_string().contains("marathon_task_id");
        eventually("no reservation is left", || (!is_reserved()).then_some(()));
    }
}

/// Waits until this many instances have written to a volume, and checks that each began after the one before.
fn wait_for_log(directory: &Path, instances: usize) {
    let writers = eventually(format!("instance {instances} in {}", directory.display()), || {
        let log = fs::read_to_string(directory.join("log")).ok()?;
        let mut writers: Vec<String> = log.lines().map(str::to_owned).collect();
        writers.dedup();
        Some(writers).filter(|writers| writers.len() >= instances)
    });
    assert_eq!(writers.len(), instances, "{writers:?}");
}

#[test]
#[ignore = "needs root"]
fn a_database_keeps_its_data_whatever_is_killed() {
    needs!("docker-registry", "skopeo");
    kill_everything_under_a_database(Fixture::start());
}

#[test]
#[ignore = "needs root"]
fn a_database_keeps_its_data_when_all_three_masters_are_killed() {
    needs!("docker-registry", "skopeo", "java");
    kill_everything_under_a_database(Fixture::start_with_ensemble());
}

fn kill_everything_under_a_database(mut fixture: Fixture) {
    use Process::{Agent, Marathon, Masters};
    let registry = Registry::start();
    let image = format!("--image={}", registry.push("busybox", &busybox()).name);
    let command = format!("--command={DATABASE}");
    fixture.app(&["create", "--id=db", &image, "--volume=data:/var/lib/db,10MiB", &command]);
    let mut task = fixture.marathon.wait_running("db", 1).remove(0);
    let directory = fixture.directory(&task);
    wait_for_log(&directory, 1);
    let orders = [
        [Agent, Masters, Marathon],
        [Agent, Marathon, Masters],
        [Masters, Agent, Marathon],
        [Masters, Marathon, Agent],
        [Marathon, Agent, Masters],
        [Marathon, Masters, Agent],
    ];
    for (round, order) in orders.into_iter().enumerate() {
        // The processes die while the instance is being replaced.
        let path = format!("/v2/apps/db/tasks/{}", task["id"].as_str().or_fail("an id"));
        fixture.marathon.send("DELETE", &path, &Value::Null).expect(200);
        order.into_iter().for_each(|process| fixture.kill(process));
        order.into_iter().for_each(|process| fixture.resume(process));
        fixture.wait_for_marathon();
        task = eventually(format!("another instance after {order:?}"), || {
            Some(fixture.marathon.wait_running("db", 1).remove(0)).filter(|new| new["id"] != task["id"])
        });
        assert_eq!(fixture.directory(&task), directory);
        wait_for_log(&directory, round + 2);
    }

    fixture.app(&["wipe", "db", task["id"].as_str().or_fail("an id")]);
    let empty = eventually("an instance with another volume", || {
        Some(fixture.directory(&fixture.marathon.wait_running("db", 1)[0])).filter(|new| *new != directory)
    });
    wait_for_log(&empty, 1);
    fixture.app(&["delete", "db"]);
    fixture.wait_released();
    eventually("the data is gone", || (!directory.exists() && !empty.exists()).then_some(()));
}

#[test]
#[ignore = "needs root"]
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
    let directory = fixture.directory(&stable["instances"][0]);
    wait_for_log(&directory, 1);
    fixture.app(&["scale", "db", "0", "--force"]);
    assert_eq!(status()["instances"][0]["status"], "TERMINAL");
    assert!(fixture.app(&["show", "db"]).contains(" kept "));
    fixture.app(&["scale", "db", "1"]);
    wait_for_log(&directory, 2);
    fixture.app(&["delete", "db"]);
    fixture.wait_released();
}

#[test]
#[ignore = "needs root"]
fn no_update_or_rollback_kills_an_instance_whose_successor_cannot_start() {
    needs!();
    let fixture = Fixture::start();
    let marathon = &fixture.marathon;
    let assert_refused = |method: &str, path: &str, body: Value, why: &str| {
        let refusal = marathon.send(method, path, &body).expect(422).text();
        assert!(refusal.contains(why), "{refusal}");
    };
    let operate = |call: Value| {
        let request = Request::new("POST", "/api/v1").header("Content-Type", "application/json");
        request.body(call.to_string()).send(fixture.cluster.master()).or_fail("an operator call").expect(200);
    };
    fixture.app(&["create", "--id=db", "--mem=32", "--volume=data,10", "--command=exec sleep 1000"]);
    let first = marathon.wait_running("db", 1).remove(0);

    let quota = json!({"role": "marathon", "limits": {"mem": {"value": 48}}});
    operate(json!({"type": "UPDATE_QUOTA", "update_quota": {"quota_configs": [quota]}}));
    assert_refused("PUT", "/v2/apps/db", json!({"mem": 64}), "the change needs");

    // Nothing listens on the port, so this deployment never ends.
    let check = json!({"protocol": "TCP", "maxConsecutiveFailures": 0});
    let started = marathon.send("PUT", "/v2/apps/db", &json!({"healthChecks": [check]})).expect(200).json();
    eventually("the new instance runs", || {
        let task = marathon.app("db")["tasks"][0].take();
        (task["id"] != first["id"] && task["state"] == "TASK_RUNNING").then_some(())
    });
    let agent = json!({"agent_id": {"value": first["slaveId"]}});
    operate(json!({"type": "DEACTIVATE_AGENT", "deactivate_agent": agent}));
    let deployment = format!("/v2/deployments/{}", started["deploymentId"].as_str().or_fail("an id"));
    assert_refused("POST", "/v2/apps/db/restart?force=true", Value::Null, "is deactivated");
    assert_refused("DELETE", &deployment, Value::Null, "is deactivated");
    operate(json!({"type": "REACTIVATE_AGENT", "reactivate_agent": agent}));
    marathon.send("DELETE", &deployment, &Value::Null).expect(200);
    marathon.wait_running("db", 1);
}

#[test]
#[ignore = "needs root"]
fn database_volume_is_resized_and_restored_from_the_trash() {
    needs!();
    let fixture = Fixture::start();
    let marathon = &fixture.marathon;
    let command = "--command=echo $MESOS_TASK_ID >>data/log; exec sleep 1000";
    let create =
        |id: &str| fixture.app(&["create", id, "--cpus=0.1", "--mem=32", "--volume=data,10", command]);
    create("--id=db");
    let task = marathon.wait_running("db", 1).remove(0);
    let directory = fixture.directory(&task);
    wait_for_log(&directory, 1);

    let secret = json!({"env": {"KEY": {"secret": "key"}}, "secrets": {"key": {"source": "/key"}}});
    for (body, why) in [(json!({"mem": 100_000_000}), "lacks resources"), (secret, "there is no secret /key")]
    {
        let refusal = marathon.send("PUT", "/v2/apps/db", &body).expect(422).text();
        assert!(refusal.contains(why), "{refusal}");
    }
    for (method, path, status) in [
        ("PUT", "/v2/apps?dryRun=true", 200),
        ("DELETE", "/v2/apps/db?dryRun=1", 400),
        ("DELETE", "/v2/apps/db/tasks?wipe=true&dryRun=true", 400),
        ("POST", "/v2/apps/db/restart?dryRun=true", 400),
    ] {
        marathon.send(method, path, &json!([{"id": "/db", "instances": 0}])).expect(status);
    }
    for path in ["/v2/apps/db?dryRun=true", "/v2/groups?dryRun=true"] {
        let plan = marathon.send("DELETE", path, &Value::Null).expect(200).json();
        assert_eq!(plan["destroysVolumes"][0]["persistence_id"], task["localVolumes"][0]["persistenceId"]);
    }
    assert_eq!(marathon.wait_running("db", 1)[0]["id"], task["id"]);

    fixture.app(&["update", "db", "--mem=64", "--volume=data,20"]);
    wait_for_log(&directory, 2);
    assert_eq!(fixture.volume(&["list"])["volumes"][0]["size"], 20.0);

    let trashed = || {
        eventually("a volume in the trash", || {
            let all = fixture.volume(&["list"]);
            let found = all["volumes"].as_array()?.iter().find(|volume| volume["state"] == "trashed")?;
            found["id"].as_str().map(str::to_owned)
        })
    };
    fixture.app(&["delete", "db"]);
    create("--id=again");
    let empty = fixture.directory(&marathon.wait_running("again", 1)[0]);
    fixture.volume(&["restore", &trashed(), "again"]);
    // The last task of the replaced volume stays in the list.
    let restored = eventually("an instance on the restored volume", || {
        let task = marathon.app("again")["tasks"][0].take();
        (task["state"] == "TASK_RUNNING").then(|| fixture.directory(&task)).filter(|new| *new != empty)
    });
    wait_for_log(&restored, 3);
    fixture.app(&["delete", "again"]);
    fixture.wait_released();
    for _ in [empty, restored] {
        fixture.volume(&["purge", &trashed()]);
    }
    assert_eq!(fixture.volume(&["list"]), json!({"volumes": []}));
}

#[test]
#[ignore = "needs root"]
fn directories_of_mesos_are_copied_to_the_instances_of_an_app() {
    needs!();
    let fixture = Fixture::start();
    let old = fixture.cluster.work_dir().join("volumes/roles/old eu");
    let ids = ["db#data#1", "db#wal#2", "db#data#3", "db#wal#4"];
    for id in ids {
        let file = old.join(id).join("origin");
        fs::create_dir_all(old.join(id)).unwrap();
        fs::write(&file, id).unwrap();
        for (path, mode) in [(old.join(id), 0o700), (file, 0o640)] {
            chown(&path, Some(999), Some(998)).unwrap();
            fs::set_permissions(&path, fs::Permissions::from_mode(mode)).unwrap();
        }
    }
    let orphans = || {
        let all = fixture.volume(&["list"])["volumes"].as_array().cloned().unwrap_or_default();
        all.iter().filter(|volume| volume["state"] == "orphaned" && volume["role"] == "old/eu").count()
    };
    assert_eq!(orphans(), 4);
    let volumes = ["--volume=data,10", "--volume=wal,10"];
    let create =
        ["create", "--id=db", "--instances=0", "--cpus=0.1", "--mem=32", "--command=exec sleep 1000"];
    fixture.app(&[&create[..], &volumes].concat());
    let marathon = format!("--marathon={}", fixture.marathon.address());
    let refused = |words: &[&str]| {
        fixture.cluster.cli(&[&["volume"], words, &[&marathon]].concat()).wait().expect(1).stderr
    };
    assert!(refused(&["restore", ids[0], "db"]).contains("ID1,ID2"));
    assert!(refused(&["purge", ids[0]]).contains("left by Mesos"));
    for task in ["db#data#1,db#wal#2", "db#data#3,db#wal#4", "db#wal#2,db#data#1"] {
        fixture.volume(&["restore", task, "db"]);
    }
    // Mesos has run the app again.
    fs::write(old.join(ids[2]).join("origin"), "newer").unwrap();
    fixture.volume(&["restore", "db#data#3,db#wal#4", "db", "--yes"]);

    fixture.app(&["scale", "db", "2"]);
    let origin = |volume: &Value| {
        let directory = fixture.directory(&json!({"localVolumes": [volume]}));
        for (path, mode) in [(directory.clone(), 0o700), (directory.join("origin"), 0o640)] {
            let about = fs::metadata(path).unwrap();
            assert_eq!((about.uid(), about.gid(), about.mode() & 0o7777), (999, 998, mode));
        }
        fs::read_to_string(directory.join("origin")).unwrap()
    };
    let origins =
        |task: &Value| Vec::from_iter(task["localVolumes"].as_array().unwrap().iter().map(origin)).join(" ");
    // The replaced volumes have a task in the list, too.
    let mut found = eventually("two instances run", || {
        let tasks = fixture.marathon.app("db")["tasks"].take();
        let running = tasks.as_array()?.iter().filter(|task| task["state"] == "TASK_RUNNING");
        Some(Vec::from_iter(running.map(origins))).filter(|found| found.len() == 2)
    });
    found.sort();
    assert_eq!(found, ["db#data#1 db#wal#2", "newer db#wal#4"]);

    fixture.app(&["delete", "db"]);
    fixture.wait_released();
    assert_eq!(orphans(), 4);
    assert_eq!(fs::read_to_string(old.join(ids[0]).join("origin")).unwrap(), ids[0]);
}
