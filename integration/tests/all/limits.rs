//! Resource limits of tasks: their values on the host, and what happens when a task reaches them. Also tests how tasks
//! are killed.

use std::fs;
use std::path::PathBuf;
use std::time::Instant;

use integration::images::busybox;
use integration::leftovers::roots;
use integration::task::{container, scalar, shell, task, task_in};
use integration::{Cluster, Options, OrFail, Registry, eventually, needs};
use serde_json::{Value, json};

fn setup() -> (Cluster, Registry, String) {
    let registry = Registry::start();
    let image = registry.push("busybox", &busybox()).name;
    (Cluster::start(), registry, image)
}

/// A file of a container's cgroup on the host, in the hierarchy that has it.
fn read_setting(cluster: &Cluster, container: &str, file: &str) -> Option<String> {
    let directories = roots(cluster.cgroups_root()).into_iter().map(|root| root.join(container));
    let found: Vec<PathBuf> =
        directories.map(|directory| directory.join(file)).filter(|path| path.is_file()).collect();
    Some(fs::read_to_string(found.first()?).or_fail(file).trim().to_owned())
}

fn container_of(status: &Value) -> String {
    status["container_status"]["container_id"]["value"].as_str().or_fail("a container id").to_owned()
}

#[test]
#[ignore = "needs root"]
fn limits_are_set_in_the_hosts_cgroups() {
    needs!("docker-registry", "skopeo");
    let (cluster, _registry, image) = setup();
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| {
        let mut task = task_in("limited", offer, shell("exec sleep 1000"), &image);
        task["resources"] = json!([scalar("cpus", 0.5), scalar("mem", 64.0)]);
        task["limits"] = json!({"cpus": {"value": 1.5}, "mem": {"value": 96.0}});
        task
    });
    let id = container_of(&scheduler.wait_for("limited", "TASK_RUNNING"));
    let read = |file: &str| read_setting(&cluster, &id, file);
    let assert_setting = |v1: (&str, &str), v2: (&str, &str)| {
        let found = read(v1.0).map(|value| (value, v1.1)).or_else(|| read(v2.0).map(|value| (value, v2.1)));
        let (found, wanted) = found.or_fail(format!("{} or {}", v1.0, v2.0));
        assert_eq!(found, wanted, "{} or {}", v1.0, v2.0);
    };
    assert_setting(("memory.limit_in_bytes", "100663296"), ("memory.max", "100663296"));
    // Newer kernels ignore soft limits of cgroup v1, and always show the highest value. The runtime's tests check the others.
    let is_ignored = read("memory.soft_limit_in_bytes").is_some_and(|value| value == "9223372036854771712");
    if !is_ignored {
        assert_setting(("memory.soft_limit_in_bytes", "67108864"), ("memory.low", "67108864"));
    }
    assert_setting(("cpu.shares", "512"), ("cpu.weight", "20"));
    assert_setting(("cpu.cfs_quota_us", "150000"), ("cpu.max", "150000 100000"));

    let kernel = |name: &str| fs::read_to_string(format!("/proc/sys/kernel/{name}")).or_fail(name);
    let number = |text: String| text.trim().parse::<u64>().or_fail("a number");
    let processes = number(kernel("pid_max")).min(number(kernel("threads-max")));
    assert_eq!(read("pids.max").map(number), Some((processes / 4).min(16_384)));
    eventually("the limit of all containers", || {
        let limit = read("../pids.max").and_then(|text| text.parse::<u64>().ok());
        limit.filter(|limit| *limit < processes)
    });

    // The container's processes are in these cgroups.
    let process_counts = eventually("its processes", || {
        let procs = roots(cluster.cgroups_root()).into_iter().flat_map(|root| {
            let directory = root.join(&id);
            [directory.join("cgroup.procs"), directory.join("leaf/cgroup.procs")]
        });
        let counts: Vec<usize> =
            procs.filter_map(|path| Some(fs::read_to_string(path).ok()?.lines().count())).collect();
        // The init and the command, in every hierarchy.
        counts.contains(&2).then_some(counts)
    });
    assert!(
        process_counts.iter().filter(|count| **count == 2).count()
            >= process_counts.len().saturating_sub(1).max(1),
        "{process_counts:?}"
    );
    scheduler.kill("limited");
    scheduler.wait_for_end("limited");
    eventually("its cgroups are gone", || cluster.scope().cgroups().is_empty().then_some(()));
}

#[test]
#[ignore = "needs root"]
fn limits_default_to_requested_resources() {
    needs!("docker-registry", "skopeo");
    let (cluster, _registry, image) = setup();
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| {
        let mut task = task_in("requests", offer, shell("exec sleep 1000"), &image);
        task["resources"] = json!([scalar("cpus", 0.1), scalar("mem", 48.0)]);
        task
    });
    let id = container_of(&scheduler.wait_for("requests", "TASK_RUNNING"));
    let memory = read_setting(&cluster, &id, "memory.limit_in_bytes")
        .or_else(|| read_setting(&cluster, &id, "memory.max"));
    assert_eq!(memory.as_deref(), Some("50331648"));
    // Without --cgroups_enable_cfs a task may use all idle CPU time.
    let quota =
        read_setting(&cluster, &id, "cpu.cfs_quota_us").or_else(|| read_setting(&cluster, &id, "cpu.max"));
    assert!(quota.as_deref().is_some_and(|quota| quota == "-1" || quota.starts_with("max")), "{quota:?}");
    scheduler.kill("requests");
    scheduler.wait_for_end("requests");
}

#[test]
#[ignore = "needs root"]
fn a_task_that_takes_too_much_memory_fails_with_the_reason() {
    needs!("docker-registry", "skopeo");
    let (cluster, _registry, image) = setup();
    cluster.run(&["--image", &image, "--", "true"]).expect(0);
    let before = cluster.inventory();
    let mut scheduler = cluster.scheduler();
    for (name, image) in [("eats", Some(&image)), ("eats-bare", None)] {
        scheduler.start(|offer| {
            let mut task = task(name, offer, shell("echo begins; exec tail /dev/zero"));
            if let Some(image) = image {
                task["container"] = container(image);
            }
            task["resources"] = json!([scalar("cpus", 0.1), scalar("mem", 40.0)]);
            task
        });
        let end = scheduler.wait_for_end(name);
        assert_eq!(end["state"], "TASK_FAILED", "{end}");
        assert_eq!(end["reason"], "REASON_CONTAINER_LIMITATION_MEMORY", "{end}");
        assert_eq!(end["limitation"]["resources"][0]["name"], "mem", "{end}");
        assert_eq!(end["limitation"]["resources"][0]["scalar"]["value"], 40.0, "{end}");
        let message = end["message"].as_str().or_fail("a message");
        assert!(message.contains("out of memory") && message.contains("40 MiB"), "{message}");
        assert_eq!(scheduler.states(name), ["TASK_STARTING", "TASK_RUNNING", "TASK_FAILED"]);
    }
    cluster.assert_nothing_left(&before);
    scheduler.disconnect();
    let result = cluster.run(&["--image", &image, "--mem=40", "--", "tail", "/dev/zero"]).expect(137);
    assert!(result.stderr.contains("REASON_CONTAINER_LIMITATION_MEMORY"), "{}", result.stderr);
}

#[test]
#[ignore = "needs root"]
fn the_number_of_processes_is_limited() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let image = registry.push("busybox", &busybox()).name;
    let cluster = Cluster::start_with(Options::default().agent("--container_pids_max=200"));
    cluster.run(&["--image", &image, "--", "true"]).expect(0);
    let before = cluster.inventory();
    let script = "i=0; while [ $i -lt 300 ]; do sleep 1000 & i=$((i+1)); echo $i > n; done";
    let arguments = ["--image", &image, "--mem=256", "--limits=cpus:1", "--", "sh", "-c", script];
    let result = cluster.run(&arguments);
    assert_ne!(result.code, 0);
    assert!(result.stderr.contains("can't fork: Resource temporarily unavailable"), "{}", result.stderr);
    assert!(result.stderr.contains("its limit of 200 processes and threads"), "{}", result.stderr);
    cluster.assert_nothing_left(&before);
}

#[test]
#[ignore = "needs root"]
fn kill_stops_a_fork_bomb() {
    needs!("docker-registry", "skopeo");
    let (cluster, _registry, image) = setup();
    cluster.run(&["--image", &image, "--", "true"]).expect(0);
    let before = cluster.inventory();
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| {
        let mut task = task_in(
            "bomb",
            offer,
            shell("bomb() { bomb | bomb & }; bomb; while :; do sleep 1; done"),
            &image,
        );
        task["resources"] = json!([scalar("cpus", 0.1), scalar("mem", 1024.0)]);
        task["limits"] = json!({"cpus": {"value": 1.0}});
        task["kill_policy"] = json!({"grace_period": {"nanoseconds": 200_000_000}});
        task
    });
    let id = container_of(&scheduler.wait_for("bomb", "TASK_RUNNING"));
    eventually("it has exploded", || {
        let count: u32 = read_setting(&cluster, &id, "pids.current")?.parse().ok()?;
        assert!(count <= 16_384, "{count}");
        (count > 500).then_some(())
    });
    scheduler.kill("bomb");
    let end = scheduler.wait_for_end("bomb");
    assert_eq!(end["state"], "TASK_KILLED", "{end}");
    assert_eq!(scheduler.count_ends("bomb"), 1);
    cluster.assert_nothing_left(&before);
}

#[test]
#[ignore = "needs root"]
fn sigterm_comes_first_and_sigkill_after_the_grace_period() {
    needs!("docker-registry", "skopeo");
    let (cluster, _registry, image) = setup();
    let mut scheduler = cluster.scheduler();
    let grace = |seconds: f64| json!({"grace_period": {"nanoseconds": seconds * 1e9}});
    // A task that ends on SIGTERM, one that ignores it, and one whose child processes ignore it.
    let polite = "trap 'echo bye; exit 5' TERM; echo up; while :; do sleep 0.05; done";
    let stubborn = "trap 'echo no' TERM; echo up; while :; do sleep 0.05; done";
    let children = "(trap '' TERM; while :; do sleep 0.05; done) & echo up; wait";
    let offer = scheduler.offer();
    let tasks = [("polite", polite, 3600.0), ("stubborn", stubborn, 3.0), ("children", children, 1.0)].map(
        |(name, script, seconds)| {
            let mut task = task_in(name, &offer, shell(script), &image);
            task["kill_policy"] = grace(seconds);
            task
        },
    );
    scheduler.launch(&offer, tasks.into());
    let output_of = |id: &str, name: &str| {
        fs::read_to_string(cluster.sandbox(id, name).join("stdout")).unwrap_or_default()
    };
    for name in ["polite", "stubborn", "children"] {
        let id = scheduler.id().to_owned();
        eventually("its trap is set", || (output_of(&id, name) == "up\n").then_some(()));
        // The agent may learn of the start later; a kill before that doesn't cause TASK_KILLING.
        scheduler.wait_for_running(name);
    }
    let kill_time = Instant::now();
    for name in ["polite", "stubborn", "children"] {
        scheduler.kill(name);
    }
    // The grace period is an hour, so this shows that it ends with the task.
    let end = scheduler.wait_for_end("polite");
    assert_eq!(
        (end["state"].as_str(), end["message"].as_str()),
        (Some("TASK_KILLED"), Some("Command exited with status 5"))
    );
    assert_eq!(output_of(scheduler.id(), "polite"), "up\nbye\n");
    let end = scheduler.wait_for_end("stubborn");
    assert_eq!(
        (end["state"].as_str(), end["message"].as_str()),
        (Some("TASK_KILLED"), Some("Command terminated with signal Killed"))
    );
    assert!(kill_time.elapsed().as_secs_f64() >= 3.0, "the grace period was {:?}", kill_time.elapsed());
    assert_eq!(output_of(scheduler.id(), "stubborn"), "up\nno\n");
    assert_eq!(scheduler.wait_for_end("children")["state"], "TASK_KILLED");
    for name in ["polite", "stubborn", "children"] {
        let states = scheduler.states(name);
        let states: Vec<&str> = states.iter().map(String::as_str).collect();
        assert_eq!(states, ["TASK_STARTING", "TASK_RUNNING", "TASK_KILLING", "TASK_KILLED"], "{name}");
    }
    eventually("all processes are gone", || cluster.scope().processes().is_empty().then_some(()));
}

#[test]
#[ignore = "needs root"]
fn a_second_kill_can_shorten_the_grace_period() {
    needs!();
    let cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| {
        let mut task = task("slow", offer, shell("trap '' TERM; touch ready; while :; do sleep 0.05; done"));
        task["kill_policy"] = json!({"grace_period": {"nanoseconds": 600_000_000_000_u64}});
        task
    });
    scheduler.wait_for("slow", "TASK_RUNNING");
    let ready = cluster.sandbox(scheduler.id(), "slow").join("ready");
    eventually("the task ignores SIGTERM", || ready.exists().then_some(()));
    scheduler.kill("slow");
    scheduler.wait_for("slow", "TASK_KILLING");
    // Mesos: a repeated KILL with a kill_policy overrides the grace period that runs.
    let policy = json!({"grace_period": {"nanoseconds": 100_000_000}});
    scheduler.send(json!({"type": "KILL", "kill": {"task_id": {"value": "slow"}, "kill_policy": policy}}));
    assert_eq!(scheduler.wait_for_end("slow")["state"], "TASK_KILLED");
}

#[test]
#[ignore = "needs root"]
fn task_is_killed_at_its_time_limit() {
    needs!();
    let cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    scheduler.start(|offer| {
        let mut task = task("long", offer, shell("exec sleep 1000"));
        task["max_completion_time"] = json!({"nanoseconds": 500_000_000});
        task
    });
    let end = scheduler.wait_for_end("long");
    assert_eq!(
        (end["state"].as_str(), end["reason"].as_str()),
        (Some("TASK_FAILED"), Some("REASON_MAX_COMPLETION_TIME_REACHED"))
    );
}

/// Mesos' names of a process's limits, the kernel's names, and a value that any host allows (none if only root may set
/// one).
const RLIMITS: [(&str, &str, u64); 16] = [
    ("RLMT_AS", "Max address space", 1 << 30),
    ("RLMT_CORE", "Max core file size", 4096),
    ("RLMT_CPU", "Max cpu time", 600),
    ("RLMT_DATA", "Max data size", 1 << 29),
    ("RLMT_FSIZE", "Max file size", 1 << 21),
    ("RLMT_LOCKS", "Max file locks", 77),
    ("RLMT_MEMLOCK", "Max locked memory", 8192),
    ("RLMT_MSGQUEUE", "Max msgqueue size", 2000),
    ("RLMT_NICE", "Max nice priority", 0),
    ("RLMT_NOFILE", "Max open files", 99),
    ("RLMT_NPROC", "Max processes", 500),
    ("RLMT_RSS", "Max resident set", 1 << 28),
    ("RLMT_RTPRIO", "Max realtime priority", 0),
    ("RLMT_RTTIME", "Max realtime timeout", 5000),
    ("RLMT_SIGPENDING", "Max pending signals", 40),
    ("RLMT_STACK", "Max stack size", 1 << 22),
];

fn with_rlimits(mut task: Value, limits: &[(&str, Option<u64>, Option<u64>)]) -> Value {
    let limits: Vec<Value> = limits
        .iter()
        .map(|(name, soft, hard)| {
            let mut limit = json!({"type": name});
            for (key, value) in [("soft", soft), ("hard", hard)] {
                if let Some(value) = value {
                    limit[key] = json!(value);
                }
            }
            limit
        })
        .collect();
    if task["container"].is_null() {
        task["container"] = json!({"type": "MESOS"});
    }
    task["container"]["rlimit_info"] = json!({"rlimits": limits});
    task
}

#[test]
#[ignore = "needs root"]
fn rlimits_of_a_task_are_set() {
    needs!("docker-registry", "skopeo");
    let (cluster, _registry, image) = setup();
    let mut scheduler = cluster.scheduler();
    // The soft limit is half of the hard one; with neither given there is no limit.
    let mut limits: Vec<_> =
        RLIMITS.iter().map(|(name, _, hard)| (*name, Some(hard / 2), Some(*hard))).collect();
    limits[2] = ("RLMT_CPU", None, None);
    for (id, image) in [("inside", Some(&image)), ("bare", None)] {
        scheduler.start(|offer| {
            let mut task = task(id, offer, shell("cat /proc/self/limits"));
            if let Some(image) = image {
                task["container"] = container(image);
            }
            with_rlimits(task, &limits)
        });
        let end = scheduler.wait_for_end(id);
        let text = fs::read_to_string(cluster.sandbox(scheduler.id(), id).join("stdout")).unwrap_or_default();
        assert_eq!(end["state"], "TASK_FINISHED", "{end} {text}");
        for (name, row, hard) in RLIMITS {
            let line = text.lines().find(|line| line.starts_with(row)).or_fail(format!("{row} in {text}"));
            let found: Vec<&str> = line[row.len()..].split_whitespace().take(2).collect();
            let wanted = match name {
                "RLMT_CPU" => ["unlimited".to_owned(), "unlimited".to_owned()],
                _ => [(hard / 2).to_string(), hard.to_string()],
            };
            assert_eq!(found, wanted, "{name}: {line}");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn an_invalid_rlimit_is_reported() {
    needs!();
    let cluster = Cluster::start();
    let mut scheduler = cluster.scheduler();
    for (id, limit, state, expected) in [
        // No process gets more than the sysctl fs.nr_open, whatever the agent's privileges.
        ("high", ("RLMT_NOFILE", Some(1), Some(1 << 40)), "TASK_FAILED", ["RLIMIT_NOFILE", "1099511627776"]),
        ("turned", ("RLMT_CORE", Some(2), Some(1)), "TASK_ERROR", ["RLIMIT_CORE", "soft limit"]),
        ("half", ("RLMT_STACK", None, Some(1)), "TASK_ERROR", ["RLIMIT_STACK", "neither"]),
    ] {
        scheduler.start(|offer| with_rlimits(task(id, offer, shell("true")), &[limit]));
        let end = scheduler.wait_for_end(id);
        let message = end["message"].as_str().unwrap_or_default();
        assert!(end["state"] == state && expected.iter().all(|word| message.contains(word)), "{end}");
    }
}
