//! Stored secrets: tasks get them, and nothing else shows them.

use std::fs::{self, File};
use std::os::unix::process::ExitStatusExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use integration::canary::{CANARY, leaks_in};
use integration::client::{Next, Request, Stream, get, post};
use integration::images::busybox;
use integration::process::{check_output, pdeathsig_command};
use integration::registry::{USER, basic};
use integration::task::{executor, shell, task, task_of};
use integration::{
    Chronos, Cluster, CommandOutput, Daemon, Marathon, Masters, Options, OrFail, Registry, eventually, needs,
};
use rustix::process::Signal;
use serde_json::{Value, json};

/// Succeeds if the variable `S` and the file `key` have the canary, which the command itself must not contain.
const CHECK: &str = r#"[ "$(echo "$S" | tr a-z A-Z)" = CANARY-OF-A-SECRET ] && [ "$S" = "$(cat key)" ]"#;
const RUN_FLAGS: [&str; 3] = ["--quiet", "--secret_env=S=/shop/db", "--secret_file=key=/shop/db"];

fn set(cluster: &Cluster, path: &str, value: &str) -> CommandOutput {
    let input = cluster.path("input");
    fs::write(&input, format!("{value}\n")).or_fail(input.display());
    let file = File::open(&input).or_fail(input.display());
    fs::remove_file(&input).or_fail(input.display());
    cluster.cli_with_stdin(&["secret", "set", path], file).wait()
}

fn run_check(cluster: &Cluster) -> CommandOutput {
    cluster.run(&[&RUN_FLAGS[..], &["--command", CHECK]].concat())
}

#[track_caller]
fn assert_fails(output: CommandOutput, part: &str) {
    let error = output.expect(1).stderr;
    assert!(error.contains(part), "{error}");
}

/// All regular files below a directory.
fn files(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    let files_in_entry = |entry: fs::DirEntry| match entry.file_type() {
        Ok(kind) if kind.is_dir() => files(&entry.path()),
        Ok(kind) if kind.is_file() => vec![entry.path()],
        _ => Vec::new(),
    };
    entries.flat_map(files_in_entry).collect()
}

fn events(stream: &Stream) -> String {
    let next = || match stream.next(Duration::ZERO) {
        Next::Record(event) => Some(event.to_string()),
        _ => None,
    };
    std::iter::from_fn(next).collect()
}

/// Whether a process leaves a core file when it crashes and its limit allows one.
fn dumps_core(daemon: &mut Daemon) -> bool {
    check_output(pdeathsig_command("prlimit").args(["--core=1000000", &format!("--pid={}", daemon.pid())]));
    daemon.signal(Signal::ABORT);
    daemon.wait().core_dumped()
}

/// Starts an app with a health check, a pod and a job, each of which verifies the secret.
fn start_workloads(marathon: &Marathon, chronos: &Chronos) {
    let (secrets, env) = (json!({"db": {"source": "shop/db"}}), json!({"S": {"secret": "db"}}));
    let command = format!("{CHECK} && exec sleep 1000");
    let app = json!({
        "id": "/shop/web", "cmd": command, "cpus": 0.1, "mem": 32, "secrets": secrets, "env": env,
        "container": {"type": "MESOS", "volumes": [{"containerPath": "key", "secret": "db"}]},
        "healthChecks": [{"protocol": "COMMAND", "command": {"value": CHECK}, "delaySeconds": 0, "intervalSeconds": 2, "timeoutSeconds": 1}],
    });
    post(marathon.address(), "/v2/apps", &app).expect(201);
    let container = json!({
        "name": "main", "exec": {"command": {"shell": format!("{CHECK} && touch checked && exec sleep 1000")}},
        "resources": {"cpus": 0.1, "mem": 32}, "volumeMounts": [{"name": "key", "mountPath": "key"}],
    });
    let pod = json!({
        "id": "/shop/pod", "secrets": secrets, "environment": env, "containers": [container],
        "volumes": [{"name": "key", "secret": "db"}],
    });
    post(marathon.address(), "/v2/pods", &pod).expect(201);
    let uses = json!([{"source": "/shop/db", "variable": "S"}, {"source": "/shop/db", "file": "key"}]);
    chronos.put(&json!({"name": "check", "group": "/shop", "command": CHECK, "secrets": uses}));
    marathon.wait_healthy("shop/web", 1);
    chronos.wait_for_runs("check", 1, "succeeded");
}

#[test]
#[ignore = "needs root"]
fn secrets_never_appear_in_plaintext() {
    needs!("prlimit");
    let verbose = vec![("RUST_LOG".to_owned(), "trace".to_owned())];
    let mut cluster = Cluster::start_with(Options {
        master_env: verbose.clone(),
        agent_env: verbose,
        ..Options::default()
    });
    let (marathon, chronos) = (Marathon::start(&cluster, &[]), Chronos::start(&cluster, &[]));
    let subscribe = Request::post("/api/v1", &json!({"type": "SUBSCRIBE"}));
    let master_events = subscribe.stream(cluster.master()).unwrap().1.or_fail("a stream");
    let events_request = Request::new("GET", "/v2/events").header("Accept", "text/event-stream");
    let marathon_events = events_request.events(marathon.address()).unwrap();
    set(&cluster, "/shop/db", CANARY).expect(0);
    start_workloads(&marathon, &chronos);
    run_check(&cluster).expect(0);
    let has_checked = || files(&cluster.work_dir()).iter().any(|path| path.ends_with("checked"));
    eventually("the pod has its secret", || has_checked().then_some(()));
    // The next agent reports the tasks from its checkpoints.
    cluster.kill_agent();
    cluster.start_agent();
    cluster.agent_id();
    let app = marathon.wait_healthy("shop/web", 1).remove(0);
    cluster.cli(&["exec", &app, "--", "sh", "-c", CHECK]).wait().expect(0);
    let scheduler_flags =
        [format!("--marathon={}", marathon.address()), format!("--chronos={}", chronos.address())];
    let list =
        cluster.cli(&["secret", "list", &scheduler_flags[0], &scheduler_flags[1]]).wait().expect(0).stdout;
    assert!(list.trim_end().ends_with("app /shop/web, pod /shop/pod, job check"), "{list}");
    let list = cluster.cli(&["secret", "list"]).wait().expect(0).stdout;
    assert!(list.trim_end().ends_with("others unknown"), "{list}");
    let mut terminal = cluster.cli_at_terminal(&["secret", "delete", "/shop/db", &scheduler_flags[0]]);
    terminal.wait_for("is used by app /shop/web");
    terminal.type_keys("n\n");
    assert_eq!(terminal.wait(), 1);

    let master_pages =
        ["/state", "/tasks", "/frameworks", "/flags", "/secrets?embed=tasks", "/registrar(1)/registry"];
    let pages = [
        (cluster.master(), &master_pages[..]),
        (cluster.agent(), &["/state", "/containers", "/flags"]),
        (marathon.address(), &["/v2/apps?embed=apps.tasks", "/v2/groups", "/v2/pods/::status", "/v2/queue"]),
        (chronos.address(), &["/v1/scheduler/jobs"]),
    ];
    for (server, path) in
        pages.iter().flat_map(|(server, paths)| paths.iter().map(move |path| (server, path)))
    {
        assert!(!leaks_in(get(*server, path).expect(200).text().as_bytes()), "{server}{path}");
    }
    for server in [cluster.master(), cluster.agent()] {
        let state = post(server, "/api/v1", &json!({"type": "GET_STATE"})).expect(200).text();
        assert!(state.contains("shop/db") && !leaks_in(state.as_bytes()), "{state}");
    }
    for (stream, expected) in [(&master_events, "TASK_ADDED"), (&marathon_events, "status_update_event")] {
        let seen = events(stream);
        assert!(seen.contains(expected) && !leaks_in(seen.as_bytes()), "{seen}");
    }
    let directories =
        [cluster.path(""), cluster.runtime_dir(), marathon.dir().to_owned(), chronos.dir().to_owned()];
    let all: Vec<PathBuf> = directories.iter().flat_map(|directory| files(directory)).collect();
    for expected in ["registry.redb", "master.log", "agent.log", "stdout"] {
        assert!(all.iter().any(|path| path.ends_with(expected)), "{expected} wasn't searched");
    }
    let processes = fs::read_dir("/proc").unwrap().flatten().map(|process| process.path().join("cmdline"));
    for path in all.into_iter().chain(processes) {
        assert!(!leaks_in(&fs::read(&path).unwrap_or_default()), "{}", path.display());
    }

    let mut plain = pdeathsig_command("sleep");
    let mut plain =
        Daemon::start("sleep", plain.arg("1000").current_dir(cluster.path("")), &cluster.path("sleep.log"));
    println!("other programs leave core files here: {}", dumps_core(&mut plain));
    assert!(!dumps_core(cluster.agent_process()) && !dumps_core(cluster.master_process()));
    let export = cluster.tepui(&["registry", "export", "--work_dir=master"]).wait().expect(0).stdout;
    assert!(export.contains("/shop/db") && !leaks_in(export.as_bytes()), "{export}");
}

fn variable(reference: &Value) -> Value {
    json!({"variables": [{"name": "S", "type": "SECRET", "secret": {"type": "REFERENCE", "reference": reference}}]})
}

#[test]
#[ignore = "needs root"]
fn tasks_and_executors_get_the_secrets_of_their_path() {
    needs!();
    let mut cluster = Cluster::start();
    set(&cluster, "/shop/login", r#"{"user": "anna"}"#).expect(0);
    let mut scheduler = cluster.scheduler();
    let at = |path: &str| json!({"labels": [{"key": "tepui.path", "value": path}]});
    let user = json!({"name": "shop/login", "key": "user"});
    for (id, path, reference, state, message) in [
        ("below", "/shop/web", &user, "TASK_FINISHED", ""),
        ("beside", "/shopping", &user, "TASK_ERROR", "is for /shop and all below it, not for /shopping"),
        ("unknown", "/shop", &json!({"name": "/shop/none"}), "TASK_FAILED", "there is no secret /shop/none"),
    ] {
        scheduler.start(|offer| {
            let mut task = task(id, offer, shell(r#"[ "$S" = anna ]"#));
            (task["command"]["environment"], task["labels"]) = (variable(reference), at(path));
            task
        });
        let end = scheduler.wait_for_end(id);
        assert!(end["state"] == state && end["message"].to_string().contains(message), "{end}");
    }

    // An executor is recognised by its reference, also when the value has changed and only the agent knew it.
    let mut custom_executor =
        executor("own", scheduler.id(), Some(shell(r#"[ "$S" = anna ] && touch checked; exec sleep 1000"#)));
    custom_executor["command"]["environment"] = variable(&user);
    let launch = |scheduler: &mut integration::Scheduler, id: &str| {
        scheduler.start(|offer| {
            let mut task = task_of(&custom_executor, id, offer);
            task["labels"] = at("/shop");
            task
        });
    };
    launch(&mut scheduler, "first");
    let has_checked =
        |cluster: &Cluster| files(&cluster.work_dir()).iter().any(|path| path.ends_with("checked"));
    eventually("the executor has its secret", || has_checked(&cluster).then_some(()));
    set(&cluster, "/shop/login", r#"{"user": "ben"}"#).expect(0);
    cluster.kill_master();
    cluster.start_master();
    cluster.agent_id();
    scheduler.resubscribe();
    // The new leader knows from the agent's report which value the first task has.
    eventually("the first task has an old value", || {
        let list = cluster.cli(&["secret", "list"]).wait().expect(0).stdout;
        list.contains("task first (old value)").then_some(())
    });
    launch(&mut scheduler, "second");
    eventually("the second task has joined the executor", || {
        assert_eq!(scheduler.count_ends("second"), 0);
        cluster.agent_state("/state").to_string().contains(r#""second""#).then_some(())
    });
}

#[test]
#[ignore = "needs root"]
fn an_image_is_pulled_with_a_secret() {
    needs!("docker-registry", "skopeo");
    let (registry, password) = Registry::with_password();
    let image = registry.push("private", &busybox()).name;
    let cluster = Cluster::start();
    let config = json!({"auths": {registry.address().to_string(): {"auth": basic(USER, &password)}}});
    set(&cluster, "/shop/registry", &config.to_string()).expect(0);
    cluster.run(&[image.as_str(), "true"]).expect(1);
    cluster.run(&["--pull_secret=/shop/registry", &image, "true"]).expect(0);
}

#[test]
#[ignore = "needs root"]
fn missing_or_wrong_key_is_reported_without_data_loss() {
    needs!();
    let mut cluster = Cluster::start();
    set(&cluster, "/shop/db", CANARY).expect(0);
    cluster.kill_master();
    // A restore on another host, at first without the key.
    let export = cluster.tepui(&["registry", "export", "--work_dir=master"]).wait().expect(0).stdout;
    fs::write(cluster.path("export.json"), export).unwrap();
    fs::rename(cluster.path("master"), cluster.path("old")).unwrap();
    cluster.tepui(&["registry", "import", "--work_dir=master", "export.json"]).wait().expect(0);
    let key = cluster.path("master/secrets.key");
    let wrong = "0123456789abcdef0123456789abcdef";
    for (content, problem) in [(None, "lacks its key"), (Some(wrong), "it was encrypted with the key")] {
        content.into_iter().for_each(|content| fs::write(&key, content).unwrap());
        cluster.start_master();
        cluster.agent_id();
        assert_fails(cluster.cli(&["secret", "list"]).wait(), problem);
        assert_fails(run_check(&cluster), problem);
        assert_fails(set(&cluster, "/other", "x"), problem);
        assert!(cluster.master_process().log().contains(problem));
        assert_eq!(key.exists(), content.is_some());
        cluster.run(&["--", "true"]).expect(0);
        cluster.kill_master();
    }
    let old = fs::read_to_string(cluster.path("old/secrets.key")).unwrap();
    fs::write(&key, format!("{wrong}\r\n{old}")).unwrap();
    cluster.start_master();
    cluster.agent_id();
    run_check(&cluster).expect(0);
}

#[test]
#[ignore = "needs root"]
fn masters_share_secrets_through_a_common_key() {
    needs!("java");
    let keyless = Masters::start(1, &[]);
    let put = Request::new("PUT", "/secrets/a").body("x").send(keyless.address(0)).unwrap();
    assert!(put.expect(409).text().contains("give all masters the same --secrets_key_file"));
    let directory = Cluster::empty(Options::default());
    fs::write(directory.path("key"), "0123456789abcdef0123456789abcdef\n").unwrap();
    let mut masters =
        Masters::start(2, &[&format!("--secrets_key_file={}", directory.path("key").display())]);
    let cluster = masters.agent(Options::default());
    set(&cluster, "/shop/db", CANARY).expect(0);
    let first = masters.leader();
    masters.signal(first, Signal::TERM);
    masters.wait(first);
    masters.successor(first);
    run_check(&cluster).expect(0);

    fs::write(directory.path("key"), "fedcba9876543210fedcba9876543210\n").unwrap();
    masters.resume(first);
    integration::eventually("the standby reports its wrong key", || {
        let metrics = Request::new("GET", "/metrics/snapshot").send(masters.address(first)).ok()?;
        (metrics.status == 200 && metrics.json()["tepui/secrets/unreadable"] == 1.0).then_some(())
    });
}
