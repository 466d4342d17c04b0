//! What the last release and earlier commits stored is still readable. `integration/released` has one archive for each;
//! its README describes how they are made.

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use integration::client::{Request, get};
use integration::images::{Image, Layer};
use integration::process::check_output;
use integration::task::{framework, shell, task};
use integration::{
    Chronos, Cluster, Ensemble, Marathon, Options, OrFail, Registry, Scheduler, eventually, needs,
};
use serde_json::{Value, json};

pub(crate) const LAST_RELEASE: &str = "74e92c32f";
/// The commits that have archives, oldest first.
const ARCHIVED: [&str; 9] = [
    "7b555a1",
    "2fd1542",
    "ebd2c3d5",
    "ecad3002",
    "d35e3099",
    "644b0bac",
    "95cf2696",
    "4c2d514bd",
    LAST_RELEASE,
];
/// An agent keeps its id only if its port stays the same.
const AGENT_PORT: u16 = 57_749;
const ZK_PATH: &str = "/mesos";
/// The directories in an archive; `stored.json` lists the expected content. Releases without Marathon and Chronos have no
/// `schedulers`.
const DIRECTORIES: [&str; 4] = ["master", "agent", "zookeeper", "schedulers"];
/// Keys of apps and jobs whose values change by themselves.
const VOLATILE: [&str; 14] = [
    "deployments",
    "errorCount",
    "errorsSinceLastSuccess",
    "lastError",
    "lastSuccess",
    "lastTaskFailure",
    "successCount",
    "tasks",
    "tasksHealthy",
    "tasksRunning",
    "tasksStaged",
    "tasksUnhealthy",
    "version",
    "versionInfo",
];
/// Template of the programs in archived images, kept as small as possible.
const PROGRAM: &str = r#"
static long call(long number, long a, long b, long c) {
    long result;
    __asm__ volatile("syscall" : "=a"(result) : "a"(number), "D"(a), "S"(b), "d"(c) : "rcx", "r11", "memory");
    return result;
}
void _start(void) { STATEMENTS call(60, 0, 0, 0); __builtin_unreachable(); }
"#;

fn options() -> Options {
    let mut options = Options { agent_port: Some(AGENT_PORT), ..Options::default() };
    options.resources = Some("cpus:4;mem:2048;disk:8192;ports:[31000-31999]".to_owned());
    options.agent("--hostname=localhost").agent("--attributes=rack:r1")
}

fn archives() -> Vec<PathBuf> {
    archives_in(&Path::new(env!("CARGO_MANIFEST_DIR")).join("released"))
}

/// The archives in a directory, oldest first.
pub(crate) fn archives_in(directory: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(directory).or_fail(directory.display()).flatten().map(|entry| entry.path());
    let mut found: Vec<PathBuf> =
        entries.filter(|path| path.extension().is_some_and(|kind| kind == "gz")).collect();
    assert!(!found.is_empty(), "no archives in {}", directory.display());

    found.sort_by_key(|archive| {
        let position = ARCHIVED.iter().position(|commit| archive.ends_with(format!("{commit}.tar.gz")));
        position.or_fail(format!("{} in ARCHIVED", archive.display()))
    });
    found
}

/// Keeps the oldest archives and the newest, for a slow test. `make soak` keeps all.
pub(crate) fn sample(mut archives: Vec<PathBuf>, oldest: usize) -> Vec<PathBuf> {
    if !testkit::is_soak() {
        archives.drain(oldest..archives.len() - 1);
    }
    archives
}

/// Unpacks an archive into a directory and returns its `stored.json`.
#[track_caller]
fn unpack(archive: &Path, into: &Path) -> Value {
    println!("{}", archive.display());
    let mut tar = Command::new("tar");
    tar.args(["--xattrs", "--xattrs-include=*", "--numeric-owner", "-xzf"]).arg(archive).arg("-C").arg(into);
    check_output(&mut tar);
    let stored = fs::read(into.join("stored.json")).or_fail("stored.json");
    serde_json::from_slice(&stored).or_fail("stored.json")
}

/// The agents that a master has read from its registry and that haven't reregistered yet.
fn recovered_agents(cluster: &Cluster) -> Option<Vec<Value>> {
    let reply = Request::new("GET", "/slaves").send(cluster.master()).ok()?;
    let page = (reply.status == 200).then(|| reply.json())?;
    Some(page["recovered_slaves"].as_array()?.iter().map(|agent| agent["id"].clone()).collect())
}

#[test]
#[ignore = "needs root"]
fn master_and_agent_read_data_from_earlier_releases() {
    needs!("tar");
    for archive in archives() {
        let mut cluster = Cluster::empty(options());
        let stored = unpack(&archive, &cluster.path(""));
        let text = |name: &str| stored[name].as_str().or_fail(name).to_owned();
        let work_dir = format!("--work_dir={}", cluster.path("master").display());
        let exported = cluster.tepui(&["registry", "export", &work_dir]).wait().expect(0).stdout;
        let exported: Value = serde_json::from_str(&exported).or_fail("the registry as JSON");
        assert_eq!(exported["admitted"][0]["id"]["value"], stored["agent"]);

        cluster.start_master();
        let known = eventually("the master has read its registry", || recovered_agents(&cluster));
        assert_eq!(known, [stored["agent"].clone()]);
        cluster.start_agent();
        assert_eq!(cluster.agent_id(), text("agent"));

        check_definitions(&cluster, &stored, &[], Some(&cluster.path("schedulers")));

        let mut info = framework();
        info["id"] = json!({"value": stored["framework"]});
        let mut scheduler = Scheduler::subscribe(cluster.master(), info);
        assert_eq!(scheduler.wait_for_end("late")["state"], "TASK_FINISHED");
        scheduler.send(json!({"type": "TEARDOWN"}));

        let store = format!("--work_dir={}", cluster.work_dir().display());
        let verified = cluster.tepui(&["image", "verify", &store]).wait().expect(0).stdout;
        assert!(verified.contains(" 0 problems"), "{verified}");
        if cfg!(target_arch = "x86_64") {
            let ran = cluster.run(&["--quiet", "--image", &text("image"), "--", "/program"]).expect(0);
            assert_eq!(ran.stdout, "released\n");
        }
    }
}

#[test]
#[ignore = "needs root"]
fn master_reads_zookeeper_data_from_earlier_releases() {
    needs!("tar", "java");
    // The second is the oldest with Marathon and Chronos.
    for archive in sample(archives(), 2) {
        let mut ensemble = Ensemble::start(1);
        let mut cluster = Cluster::empty(options().master(&format!("--zk={}", ensemble.url(ZK_PATH))));
        let stored = unpack(&archive, &cluster.path(""));
        ensemble.kill(0);
        let data = ensemble.dir(0).join("version-2");
        fs::remove_dir_all(&data).or_fail(data.display());
        check_output(Command::new("cp").arg("-r").arg(cluster.path("zookeeper/version-2")).arg(&data));
        ensemble.resume(0);
        ensemble.wait();
        cluster.start_master();
        let known = eventually("the master has read its registry", || recovered_agents(&cluster));
        assert_eq!(known, [stored["zookeeper_agent"].clone()]);
        check_definitions(&cluster, &stored, &scheduler_paths(&ensemble), None);
    }
}

/// Flags that make Marathon and Chronos keep their records in ZooKeeper.
fn scheduler_paths(ensemble: &Ensemble) -> [String; 2] {
    ["/marathon", "/chronos"].map(|path| format!("--zk={}", ensemble.url(path)))
}

/// Starts Marathon and Chronos with the records of a release, in a directory or where the flags point, and compares its
/// apps and jobs.
#[track_caller]
fn check_definitions(cluster: &Cluster, stored: &Value, flags: &[String], records: Option<&Path>) {
    let Some(defined) = stored.get("defined") else { return };
    let with_agent = records.is_some();
    let records = |name: &str| records.map(|directory| directory.join(name));
    let marathon = Marathon::start_with(cluster, flags.get(..1).unwrap_or_default(), records("marathon"));
    let chronos = Chronos::start_with(cluster, flags.get(1..).unwrap_or_default(), records("chronos"));
    if !flags.is_empty() {
        // ZooKeeper revives the sessions of the archived leaders, which get all requests until they expire.
        marathon.wait_until_it_leads();
        chronos.wait_until_it_leads();
    }
    let now = definitions(&marathon, &chronos);
    for kind in ["apps", "jobs"] {
        let [then, now] = [defined, &now].map(|all| all[kind].as_array().cloned().unwrap_or_default());
        assert_eq!(then.len(), now.len(), "{kind}");
        for (then, now) in then.iter().zip(&now) {
            let fields = then.as_object().or_fail("a definition").iter();
            for (key, value) in fields.filter(|(key, _)| !VOLATILE.contains(&key.as_str())) {
                assert_eq!(&now[key], value, "{key} of {now:#}");
            }
        }
    }
    // With the records in ZooKeeper, the tasks count as running on an agent that doesn't come back.
    if with_agent {
        marathon.wait_running("kept/web", 2);
    }
}

/// The definitions of all apps and jobs.
#[track_caller]
fn definitions(marathon: &Marathon, chronos: &Chronos) -> Value {
    let apps = get(marathon.address(), "/v2/apps").expect(200).json();
    let jobs = get(chronos.address(), "/v1/scheduler/jobs").expect(200).json();
    json!({"apps": apps["apps"], "jobs": jobs})
}

/// Creates apps and jobs, waits until they are stable, and returns their definitions.
#[track_caller]
fn define(marathon: &Marathon, chronos: &Chronos) -> Value {
    let web = json!({
        "id": "/kept/web", "cmd": "exec sleep 3000", "instances": 2, "cpus": 0.1, "mem": 32,
        "env": {"A": "1"}, "labels": {"of": "then"}, "constraints": [["hostname", "CLUSTER", "localhost"]],
        "upgradeStrategy": {"minimumHealthCapacity": 0.5, "maximumOverCapacity": 0.5},
    });
    let off = json!({
        "id": "/kept/off", "cmd": "exec sleep 3000", "instances": 0, "cpus": 0.1, "mem": 32,
        "dependencies": ["/kept/web"],
        "healthChecks": [{"protocol": "COMMAND", "command": {"value": "true"}, "intervalSeconds": 60}],
    });
    for app in [web, off] {
        marathon.send("POST", "/v2/apps", &app).expect(201);
    }
    marathon.wait_running("kept/web", 2);
    chronos.put(&json!({
        "name": "nightly", "command": "echo kept", "schedule": "R/2099-01-01T02:30:00.000Z/P1D",
        "epsilon": "PT15M", "owner": "ops@example.org", "cpus": 0.1, "mem": 32,
    }));
    chronos.put(&json!({
        "name": "after", "command": "echo after", "parents": ["nightly"], "cpus": 0.1, "mem": 32,
    }));
    definitions(marathon, chronos)
}

/// Compiles C statements to a tiny static program at this path, and returns its content.
pub(crate) fn compile(statements: &str, program: &Path) -> Vec<u8> {
    let source = program.with_extension("c");
    fs::write(&source, PROGRAM.replace("STATEMENTS", statements)).or_fail(source.display());
    let mut gcc = Command::new("gcc");
    gcc.args(["-Os", "-static", "-nostdlib", "-s", "-fno-asynchronous-unwind-tables", "-Wl,--build-id=none"]);
    check_output(gcc.arg("-o").arg(program).arg(&source));
    fs::read(program).or_fail("the program")
}

/// An image with two layers, of which the second hides files of the first.
fn image(program: &Path) -> Image {
    let program = compile(r#"call(1, 1, (long)"released\n", 9);"#, program);
    let lower =
        Layer::new().owned("program", 0o755, 0, program).dir("etc").file("etc/removed", "1").dir("hidden");
    let upper = Layer::new().dir("etc").without("etc/removed").opaque("hidden").file("hidden/new", "2");
    Image::of(lower.file("hidden/old", "1")).layer(upper)
}

mod system {
    use super::*;

    /// Writes the files of a new release: see integration/released/README.md. Without `RELEASE` they are discarded.
    #[test]
    #[ignore = "needs root, x86-64"]
    fn write_an_archive() {
        let scratch = tempfile::tempdir().or_fail("a directory");
        let stem = match std::env::var("RELEASE") {
            Ok(release) => format!("{}/released/{release}", env!("CARGO_MANIFEST_DIR")),
            Err(_) => format!("{}/release", scratch.path().display()),
        };
        needs!("tar", "java", "gcc", "docker-registry", "skopeo");
        let registry = Registry::start();
        let mut cluster = Cluster::start_with(options());
        let image = registry.push("released", &image(&cluster.path("program"))).name;
        cluster.run(&["--image", &image, "--", "/program"]).expect(0);
        // These come first, since the scheduler below keeps all offers that it gets.
        let (mut marathon, mut chronos) = (Marathon::start(&cluster, &[]), Chronos::start(&cluster, &[]));
        let defined = define(&marathon, &chronos);
        marathon.kill();
        chronos.kill();
        let schedulers = cluster.path("schedulers");
        fs::create_dir(&schedulers).or_fail(schedulers.display());
        for (records, name) in [(marathon.records(), "marathon"), (chronos.records(), "chronos")] {
            check_output(Command::new("cp").arg("-r").arg(records).arg(schedulers.join(name)));
        }
        let mut scheduler = cluster.scheduler();
        scheduler.start(|offer| task("late", offer, shell("while [ ! -e go ]; do sleep 0.1; done")));
        scheduler.wait_for("late", "TASK_RUNNING");
        // The agent keeps the task's last update until a scheduler acknowledges it.
        scheduler.acknowledging = false;
        fs::write(cluster.sandbox(scheduler.id(), "late").join("go"), "").or_fail("telling the task to end");
        scheduler.wait_for_end("late");
        let (agent, framework) = (cluster.agent_id(), scheduler.id().to_owned());
        cluster.kill_agent();
        cluster.kill_master();
        // The archive will be read on other hosts or after a reboot. With this boot id it looks like that everywhere.
        let boot_id = cluster.work_dir().join("meta/boot_id");
        fs::write(&boot_id, "00000000-0000-4000-8000-000000000000").or_fail(boot_id.display());

        let mut ensemble = Ensemble::start(1);
        let other = Cluster::start_with(options().master(&format!("--zk={}", ensemble.url(ZK_PATH))));
        let zookeeper_agent = other.agent_id();
        let [apps, jobs] = scheduler_paths(&ensemble);
        let (marathon, chronos) = (Marathon::start(&other, &[apps]), Chronos::start(&other, &[jobs]));
        define(&marathon, &chronos);
        drop((marathon, chronos, other));
        ensemble.kill(0);
        check_output(Command::new("cp").arg("-r").arg(ensemble.dir(0)).arg(cluster.path("zookeeper")));

        let stored = json!({
            "agent": agent,
            "framework": framework,
            "image": image,
            "zookeeper_agent": zookeeper_agent,
            "defined": defined,
        });
        fs::write(cluster.path("stored.json"), format!("{stored:#}\n")).or_fail("stored.json");
        let archive = format!("{stem}.tar.gz");
        let mut tar = Command::new("tar");
        tar.args([
            "--xattrs",
            "--xattrs-include=*",
            "--numeric-owner",
            "--sparse",
            "--exclude=*/log",
            "-czf",
        ]);
        check_output(tar.arg(&archive).arg("-C").arg(cluster.path("")).arg("stored.json").args(DIRECTORIES));
        println!("wrote {archive}");
        let offered = format!("{stem}.txt");
        fs::write(&offered, crate::released_interfaces::current_interfaces()).or_fail(offered);
    }
}
