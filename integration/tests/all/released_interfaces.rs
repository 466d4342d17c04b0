//! Compatibility with the last release: the flags of its commands and the JSON keys of its pages still exist.
//! `integration/released` has a text file that lists them.

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;

use integration::client::get;
use integration::images::busybox;
use integration::task::{scalar, shell, task_in};
use integration::{Chronos, Cluster, Marathon, Options, OrFail, Scheduler, eventually, needs};
use serde_json::{Value, json};

use crate::docs::{COMMANDS, help, listed_flags};
use crate::released::LAST_RELEASE;

/// The JSON pages that programs read, each with its server.
const PAGES: [&str; 22] = [
    "master /state",
    "master /slaves",
    "master /frameworks",
    "master /tasks",
    "master /roles",
    "master /state-summary",
    "master /version",
    "master /flags",
    "master /metrics/snapshot",
    "agent /state",
    "agent /containers",
    "agent /monitor/statistics",
    "agent /flags",
    "agent /metrics/snapshot",
    "marathon /v2/apps?embed=apps.tasks&embed=apps.counts&embed=apps.deployments&embed=apps.taskStats",
    "marathon /v2/groups",
    "marathon /v2/tasks",
    "marathon /v2/deployments",
    "marathon /v2/queue",
    "marathon /v2/info",
    "chronos /v1/scheduler/jobs",
    "chronos /v1/scheduler/jobs/summary",
];
const LONG_COMMAND: &str = "exec sleep 1000";

/// The lines of that file: `tepui COMMAND` with its flags, `SERVER PAGE` with its keys.
fn released() -> Vec<(String, Vec<String>)> {
    let path = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("released/{LAST_RELEASE}.txt"));
    let text = fs::read_to_string(&path).or_fail(path.display());

    let lines = text.lines().map(|line| line.split_once(": ").or_fail(line));
    lines.map(|(name, entries)| (name.to_owned(), entries.split(' ').map(str::to_owned).collect())).collect()
}

/// The flags and keys of this version in the format of that file, without metrics that only some hosts have and those
/// of a single framework.
pub(crate) fn current_interfaces() -> String {
    let servers = Servers::start();
    let temporary = ["/statistics/", "pressure", "/master/frameworks/"];
    let is_everywhere = |key: &String| !temporary.iter().any(|part| key.contains(part));
    let line = |name: String, entries: BTreeSet<String>| {
        format!("{name}: {}\n", entries.into_iter().collect::<Vec<_>>().join(" "))
    };
    let commands = COMMANDS.iter().map(|command| line(format!("tepui {command}"), own_flags(command)));
    let pages = PAGES.iter().map(|page| {
        let keys = servers.keys_of(page).into_iter().filter(is_everywhere).collect();
        line((*page).to_owned(), keys)
    });
    commands.chain(pages).filter(|line| !line.ends_with(": \n")).collect()
}

fn own_flags(command: &str) -> BTreeSet<String> {
    let every = ["help", "version"].map(str::to_owned);
    listed_flags(command).into_iter().filter(|flag| !every.contains(flag)).collect()
}

/// Fills every list of master and agent: a running task, an ended one, one whose end isn't acknowledged, and an offer.
fn busy_scheduler(cluster: &Cluster) -> Scheduler {
    let layout = cluster.path("image");
    busybox().write(&layout);
    let image = format!("oci:{}", layout.display());
    let mut scheduler = cluster.scheduler();
    let offer = scheduler.offer();
    // Marathon's app has taken one of the agent's ports at random.
    let offered = offer["resources"]
        .as_array()
        .or_fail("the offered ports")
        .iter()
        .find(|resource| resource["name"] == "ports")
        .or_fail("the offered ports");
    let ranges = offered["ranges"]["range"].as_array().or_fail("the offered ports").iter();
    let free = ranges.flat_map(|range| {
        range["begin"].as_u64().or_fail("the offered ports")
            ..=range["end"].as_u64().or_fail("the offered ports")
    });
    let tasks = free.zip([("short", "true"), ("late", LONG_COMMAND), ("long", LONG_COMMAND)]);
    let tasks = tasks.map(|(port, (name, command))| {
        let range = json!({"begin": port, "end": port});
        let ports = json!({"name": "ports", "type": "RANGES", "ranges": {"range": [range]}});
        let mut task = task_in(name, &offer, shell(command), &image);
        task["container"]["mesos"]["image"]["cached"] = json!(true);
        task["resources"] = json!([scalar("cpus", 0.1), scalar("mem", 32.0), scalar("disk", 8.0), ports]);
        task
    });
    scheduler.launch(&offer, tasks.collect());
    scheduler.wait_for_end("short");
    scheduler.wait_for_running("late");
    scheduler.wait_for_running("long");
    scheduler.acknowledging = false;
    scheduler.kill("late");
    scheduler.offer();
    eventually("master and agent list both tasks that have ended", || {
        let find_framework = |state: Value| {
            let all = state["frameworks"].as_array()?.clone();
            all.into_iter().find(|framework| framework["id"] == scheduler.id())
        };
        let framework = find_framework(cluster.agent_state("/state"))?;
        framework.pointer("/completed_executors/0")?;
        let executors = framework["executors"].as_array()?;
        executors.iter().find_map(|executor| executor.pointer("/completed_tasks/0"))?;
        find_framework(cluster.state("/frameworks"))?.pointer("/completed_tasks/0").map(|_| ())
    });
    scheduler
}

/// Every server with JSON pages, with data for all of them.
struct Servers {
    cluster: Cluster,
    marathon: Marathon,
    chronos: Chronos,
    _scheduler: Scheduler,
}

impl Servers {
    fn start() -> Servers {
        let cluster = Cluster::start_with(Options::default().agent("--attributes=rack:r1"));
        let (marathon, chronos) = (Marathon::start(&cluster, &[]), Chronos::start(&cluster, &[]));
        let app = |id: &str, cpus: f64| json!({"id": id, "cmd": LONG_COMMAND, "cpus": cpus, "mem": 32});
        marathon.send("POST", "/v2/apps", &app("/shop/web", 0.1)).expect(201);
        marathon.wait_running("shop/web", 1);
        // This app fits on no agent, so there is always a deployment and an entry in the queue.
        marathon.send("POST", "/v2/apps", &app("/shop/huge", 999.0)).expect(201);
        chronos.put(&json!({"name": "nightly", "command": "true", "schedule": "R/2099-01-01T02:30:00Z/P1D"}));
        chronos.put(&json!({"name": "after", "command": "true", "parents": ["nightly"]}));
        // This comes last, since the scheduler keeps all offers that it gets.
        let scheduler = busy_scheduler(&cluster);
        Servers { cluster, marathon, chronos, _scheduler: scheduler }
    }

    fn keys_of(&self, page: &str) -> BTreeSet<String> {
        let (server, path) = page.split_once(' ').or_fail(page);
        let content = match server {
            "master" => self.cluster.state(path),
            "agent" => self.cluster.agent_state(path),
            "marathon" => get(self.marathon.address(), path).expect(200).json(),
            _ => get(self.chronos.address(), path).expect(200).json(),
        };
        let mut keys = BTreeSet::new();
        collect_keys(&content, "", &mut keys);
        keys
    }
}

/// Collects every key with its path. All elements of a list are treated as one.
fn collect_keys(value: &Value, path: &str, keys: &mut BTreeSet<String>) {
    match value {
        Value::Object(fields) => {
            for (name, field) in fields {
                let path = format!("{path}/{name}");
                collect_keys(field, &path, keys);
                keys.insert(path);
            }
        }
        Value::Array(items) => items.iter().for_each(|item| collect_keys(item, &format!("{path}[]"), keys)),
        _ => {}
    }
}

/// The flags that a command refuses. Each call takes a process, so they are tried together, and then in halves.
fn refused_flags(command: &str, flags: &[String]) -> Vec<String> {
    let accepts = |value: &str| {
        let arguments: Vec<String> = flags.iter().map(|flag| format!("--{flag}{value}")).collect();
        help(command, &arguments).is_some()
    };
    if accepts("=1") {
        Vec::new()
    } else if flags.len() > 1 {
        let (first, second) = flags.split_at(flags.len() / 2);
        [refused_flags(command, first), refused_flags(command, second)].concat()
    } else if ["", "=json", "=always", "=running", "=tcp", "=local"].into_iter().any(accepts) {
        // Some flags take no value, and `--format`, `--pull`, `--rmi`, `--status` and `--protocol` take only certain ones.
        Vec::new()
    } else {
        flags.to_vec()
    }
}

#[test]
fn flags_of_the_last_release_are_accepted() {
    let mut wrong = Vec::new();
    for (name, flags) in released() {
        let Some(command) = name.strip_prefix("tepui ") else { continue };
        let refused = refused_flags(command, &flags);
        if !refused.is_empty() {
            wrong.push(format!("tepui {command} refuses {refused:?}"));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
#[ignore = "needs root"]
fn endpoints_keep_the_keys_of_the_last_release() {
    needs!();
    let servers = Servers::start();
    let mut gone = Vec::new();
    for (page, keys) in released().into_iter().filter(|(name, _)| !name.starts_with("tepui ")) {
        let found = servers.keys_of(&page);
        gone.extend(keys.iter().filter(|key| !found.contains(*key)).map(|key| format!("{page} {key}")));
    }
    assert!(gone.is_empty(), "these keys are gone:\n{}", gone.join("\n"));
}
