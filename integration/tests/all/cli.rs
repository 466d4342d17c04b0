//! The command line: exit codes, flags and their sources, and commands for operators.

use std::fs;
use std::net::{SocketAddr, TcpListener};
use std::os::unix::fs::symlink;

use integration::client::Request;
use integration::cluster::binary;
use integration::facts;
use integration::images::busybox;
use integration::leftovers::processes_with;
use integration::process::{Daemon, pdeathsig_command};
use integration::task::{framework, shell, task};
use integration::test_env::TestEnv;
use integration::{Cluster, CommandOutput, OrFail, Registry, Scheduler, TestCommand, eventually, needs};
use rustix::process::Signal;
use serde_json::{Value, json};

fn tepui(env: &TestEnv, arguments: &[&str]) -> CommandOutput {
    TestCommand::start(pdeathsig_command(binary()).args(arguments), env.dir()).wait()
}

/// Starts a master, and returns its flags as it reports them and its log.
fn start_and_read_flags(env: &TestEnv, command: &mut std::process::Command) -> (Value, String) {
    let mut daemon = Daemon::start("tepui master", command, &env.dir().join("log"));
    let reply = eventually("the master answers", || {
        assert!(daemon.runs(), "{}", daemon.log());
        Request::new("GET", "/flags").send(env.socket(0)).ok()
    });
    let flags = reply.expect(200).json()["flags"].clone();
    daemon.signal(Signal::TERM);
    let status = daemon.wait();
    assert!(status.success(), "{status}: {}", daemon.log());
    (flags, daemon.log())
}

#[test]
fn every_command_has_help_and_a_version() {
    let env = TestEnv::new();
    for command in [
        "",
        "master",
        "agent",
        "dev",
        "marathon",
        "gateway",
        "ensemble",
        "ensemble status",
        "run",
        "app",
        "app list",
        "app create",
        "app show",
        "app scale",
        "app restart",
        "app update",
        "app rollback",
        "app status",
        "app wipe",
        "app delete",
        "app logs",
        "app explain",
        "task",
        "task list",
        "task logs",
        "task kill",
        "task stop",
        "task top",
        "ps",
        "apps list",
        "agent list",
        "images ls",
        "completion",
        "agents",
        "agents list",
        "frameworks list",
        "image",
        "image pull",
        "image push",
        "image tags",
        "image list",
        "image show",
        "image history",
        "image delete",
        "image pin",
        "image unpin",
        "image prune",
        "image verify",
    ] {
        for flag in ["--help", "--version"] {
            let arguments: Vec<&str> = command.split_whitespace().chain([flag]).collect();
            let result = tepui(&env, &arguments).expect(0);
            assert!(
                !result.stdout.is_empty() && result.stderr.is_empty(),
                "{arguments:?}: {}",
                result.stderr
            );
        }
    }
}

/// Scripts that start Mesos' daemons may use any of these flags.
#[test]
fn every_flag_of_mesos_is_known() {
    for daemon in ["master", "agent"] {
        let names = facts::names_of("flags.tsv", daemon);
        assert!(names.len() > 50, "{names:?}");
        let mut arguments = vec![daemon.to_owned()];
        arguments.extend(names.iter().map(|name| format!("--{name}=x")));
        arguments.push("--no_such_flag=x".to_owned());
        let arguments: Vec<&str> = arguments.iter().map(String::as_str).collect();
        // The first unknown one is refused.
        let refused = tepui(&TestEnv::new(), &arguments).expect(2).stderr;
        assert!(refused.contains("no_such_flag"), "{refused}");
    }
}

#[test]
fn unusable_arguments_exit_with_2_and_name_the_flag() {
    let env = TestEnv::new();
    for (line, word) in [
        ("agent --wrok_dir=/x", "--work_dir"),
        ("agent --work_dir=/tmp/x", "--master"),
        ("agent --master=127.0.0.1:5050", "--work_dir"),
        ("agent --work_dir=/tmp/x --master=127.0.0.1:1 --isolation=nonsense", "--isolation"),
        ("agent --work_dir=/tmp/x --master=127.0.0.1:1 --resources=cpus", "--resources"),
        ("agent --work_dir=/tmp/x --master=127.0.0.1:1 --ip=0.0.0.0", "--insecure"),
        ("master --ip=0.0.0.0 --registry=in_memory", "--insecure"),
        ("master --port=99999999 --registry=in_memory", "--port"),
        ("master --registry=nonsense", "--registry"),
        ("master", "--work_dir"),
        ("master --registry=in_memory --log_format=xml", "--log_format"),
        ("master --registry=in_memory --config_dir=/no/such/directory", "--config_dir"),
        ("master --registry=in_memory --authenticate_agents", "--authenticate_agents"),
        ("master --registry=in_memory --agent_ping_timeout=soon", "--agent_ping_timeout"),
        ("master --registry=in_memory --port=1 --port=2", "--port"),
        ("marathon", "--work_dir"),
        ("marathon --work_dir=/tmp/x --http_address=0.0.0.0", "--insecure"),
        ("marathon --work_dir=/tmp/x --zk=here", "--zk"),
        ("run --cpus=none -- true", "--cpus"),
        ("run --task=x -- true", "--task"),
        ("run --resources=cpus -- true", "--resources"),
        ("run --env==x -- true", "--env"),
        ("run --ulimit=files=1 -- true", "--ulimit"),
        ("run --shm_size=big -- true", "--shm_size"),
        ("task exec web", "PROGRAM AND ARGUMENTS"),
        ("task cp here there", "TASK:PATH"),
        ("run --secret=x -- true", "--credential=FILE"),
        ("run", "tepui run alpine"),
        ("run -p x alpine", "--publish"),
        ("run -p 127.0.0.1:80:80 alpine", "--publish"),
        ("run -d --kill_after=1secs alpine", "--max_completion_time"),
        ("run --restart=always alpine", "tepui app create"),
        ("run --mount=x alpine", "--volume"),
        ("run -P alpine", "--publish=80"),
        ("run --pull never alpine", "leave --pull out"),
        ("run --entrypoint=sh", "needs an image"),
        ("run --env_file=/no/such/file alpine", "/no/such/file"),
        ("run --network=host -p 80 alpine", "--publish"),
        ("run --detahc alpine", "--detach"),
        ("kill --signal=HOP web", "such as HUP"),
        ("compose watch", "tepui compose up -d --build"),
        ("compose pause web", "tepui compose stop"),
        ("compose run -P -p 80 web", "--publish"),
        ("compose -p shop cp web:/a -", "tepui cp"),
        ("logs --tail=x web", "a number of lines"),
        ("logs --since=soon web", "10m"),
        ("logs --since=1h --until=2h web", "--until is before --since"),
        ("logs -C2 web", "need --grep"),
        ("ps -o yaml", "wide or json"),
        ("app stop web", "tepui app scale APP 0"),
        ("dev --agents=100", "--agents"),
        ("completion tcsh", "bash"),
        ("app create", "--image"),
        ("app create --image=busybox", "--id"),
        ("app create no-such-file", "no-such-file"),
        ("app create --id=web --image=busybox --ports=x", "--ports"),
        ("app list --marathon=here", "--marathon"),
        ("app scale web some", "some"),
        ("app update web", "--image"),
        ("app update web --rollback --cpus=1", "--rollback"),
        ("app delete /", "/shop/web"),
        ("nosuch", "nosuch"),
        ("task nosuch", "nosuch"),
        ("supervise2", "supervise2"),
    ] {
        let arguments: Vec<&str> = line.split_whitespace().collect();
        let result = tepui(&env, &arguments).expect(2);
        assert!(result.stderr.contains(word), "{line}: {}", result.stderr);
    }
}

#[test]
fn an_unreachable_server_is_reported() {
    let env = TestEnv::new();
    let master = format!("--master={}", env.socket(9));
    for arguments in [
        vec!["task", "list"],
        vec!["agents", "list"],
        vec!["frameworks", "list"],
        vec!["run", "--command=true"],
        // Flags of mesos-execute.
        vec!["run", "--command=true", "--no-partition_aware"],
    ] {
        let result = tepui(&env, &[arguments.as_slice(), &[master.as_str()]].concat()).expect(1);
        assert!(
            result.stderr.contains(&format!("no master at {}", env.socket(9))),
            "{arguments:?}: {}",
            result.stderr
        );
    }
    let result = tepui(&env, &["app", "list", &format!("--marathon={}", env.socket(8))]).expect(1);
    assert!(result.stderr.contains(&format!("no Marathon at {}", env.socket(8))), "{}", result.stderr);
}

#[test]
#[ignore = "needs root"]
fn command_line_environment_and_directory_take_precedence_in_this_order() {
    needs!();
    let env = TestEnv::new();
    let directory = env.dir().join("config");
    fs::create_dir(&directory).unwrap();
    let value = env.dir().join("cluster-name");
    fs::write(&value, "from a file\n").unwrap();
    for (name, content) in [
        ("registry", "in_memory\n"),
        ("ip", "127.0.0.2"),
        ("port", "1"),
        ("hostname", "of-the-directory"),
        ("?no-root_submissions", ""),
        ("quorum", "2"),
        ("cluster", &format!("file://{}", value.display())),
        ("max_slave_ping_timeouts", "7"),
        ("weights", "web=2"),
        ("authenticate", "true"),
    ] {
        fs::write(directory.join(name), content).unwrap();
    }
    let mut command = pdeathsig_command(binary());
    command.arg("master").arg(format!("--config-dir={}", directory.display()));
    command.arg(format!("--port={}", env.socket(0).port())).arg(format!("--ip={}", env.socket(0).ip()));
    // Mesos ignores arguments that are no flags.
    command.args(["--no-hostname_lookup", "true"]);
    command
        .env("MESOS_HOSTNAME", "of-mesos")
        .env("TEPUI_HOSTNAME", "of-tepui")
        // As Mesos' own templates write it.
        .env("MESOS_max_completed_frameworks", "3");
    let (flags, log) = start_and_read_flags(&env, &mut command);
    for (name, value) in [
        ("hostname", "of-tepui"),
        ("registry", "in_memory"),
        ("root_submissions", "false"),
        ("cluster", "from a file"),
        // Mesos: a flag is shown under the name that the user gave.
        ("max_slave_ping_timeouts", "7"),
        ("max_completed_frameworks", "3"),
        ("hostname_lookup", "false"),
        ("quorum", "2"),
    ] {
        assert_eq!(flags[name], value, "{name}: {flags}");
    }
    assert_eq!(flags["port"], env.socket(0).port().to_string());
    assert_eq!(log.matches("--quorum").count(), 1, "{log}");
    for warning in
        ["no credentials unless --authenticate_http_frameworks is given", "ignoring the argument 'true'"]
    {
        assert!(log.contains(warning), "{warning}: {log}");
    }
    fs::write(directory.join("hostnaem"), "x").unwrap();
    let result = TestCommand::start(&mut command, env.dir()).wait().expect(2);
    assert!(result.stderr.contains("hostnaem") && result.stderr.contains("'hostname'"), "{}", result.stderr);
}

#[test]
#[ignore = "needs root"]
fn symlinks_with_mesos_names_run_the_command() {
    needs!();
    let env = TestEnv::new();
    let link = env.dir().join("mesos-master");
    symlink(binary(), &link).unwrap();
    let mut command = pdeathsig_command(&link);
    // Flags that Mesos' packages put on the command line.
    command.args(["--registry=in_memory", "--log_dir=/var/log/mesos", "--quorum=1"]);
    command.arg(format!("--port={}", env.socket(0).port())).arg(format!("--ip={}", env.socket(0).ip()));
    let (flags, log) = start_and_read_flags(&env, &mut command);
    assert_eq!(flags["registry"], "in_memory");
    assert!(log.contains("--log_dir"), "{log}");
    for (name, usage) in [
        ("mesos-agent", "tepui agent"),
        ("mesos-slave", "tepui agent"),
        ("slave", "tepui agent"),
        ("mesos-execute", "tepui run"),
    ] {
        let link = env.dir().join(name);
        symlink(binary(), &link).unwrap();
        let result = TestCommand::start(pdeathsig_command(&link).arg("--help"), env.dir()).wait().expect(0);
        assert!(result.stdout.contains(&format!("Usage: {usage}")), "{name}: {}", result.stdout);
    }
}

#[test]
#[ignore = "needs root"]
fn logs_can_be_json() {
    needs!();
    let env = TestEnv::new();
    let mut command = pdeathsig_command(binary());
    command.args(["master", "--registry=in_memory", "--log_format=json"]);
    command.arg(format!("--port={}", env.socket(0).port())).arg(format!("--ip={}", env.socket(0).ip()));
    let (_, log) = start_and_read_flags(&env, &mut command);
    assert!(log.lines().count() >= 1);
    for line in log.lines() {
        let event: Value = serde_json::from_str(line).or_fail(line);
        assert!(event["level"].is_string() && event["message"].is_string(), "{line}");
    }
}

#[test]
#[ignore = "needs root"]
fn an_occupied_port_is_reported() {
    needs!();
    let env = TestEnv::new();
    let _taken = TcpListener::bind(env.socket(0)).unwrap();
    let (ip, port) = (format!("--ip={}", env.socket(0).ip()), format!("--port={}", env.socket(0).port()));
    let work_dir = format!("--work_dir={}", env.dir().join("agent").display());
    let runtime_dir = format!("--runtime_dir={}", env.dir().join("run").display());
    for arguments in [
        vec!["master", "--registry=in_memory"],
        vec!["agent", "--master=127.0.0.1:1", &work_dir, &runtime_dir, "--cgroups_root=tepui-it-taken"],
    ] {
        let result = tepui(&env, &[arguments.as_slice(), &[&ip, &port]].concat()).expect(1);
        assert!(result.stderr.contains(&env.socket(0).to_string()), "{arguments:?}: {}", result.stderr);
    }
}

#[test]
#[ignore = "needs root"]
fn run_exits_with_its_tasks_exit_code() {
    needs!();
    let cluster = Cluster::start();
    for (line, code) in [
        ("true", 0),
        ("exit 1", 1),
        ("exit 42", 42),
        ("exit 255", 255),
        ("kill -TERM $$", 143),
        ("kill -KILL $$", 137),
    ] {
        cluster.run(&["--command", line]).expect(code);
    }
    // A request that no agent can meet is reported after a while.
    let result = cluster.run(&["--cpus=99", "--wait=1secs", "--command=true"]).expect(1);
    assert!(result.stderr.contains("no agent offers cpus:99"), "{}", result.stderr);
    let result = cluster.run(&["--kill_after=300ms", "--command=sleep 1000"]);
    assert_ne!(result.code, 0);
    assert!(result.stderr.contains("--kill_after"), "{}", result.stderr);
    // The other media type.
    cluster.run(&["--content_type=json", "--command=exit 3"]).expect(3);
    // The framework is removed afterwards.
    assert_eq!(cluster.state("/state")["frameworks"], json!([]));
}

#[test]
#[ignore = "needs root"]
fn interrupting_run_kills_its_task() {
    needs!();
    let cluster = Cluster::start();
    let before = cluster.inventory();
    let job = cluster.cli(&["run", "--command", "echo up; exec sleep 1000"]);
    eventually("it runs", || (job.stdout() == "up\n").then_some(()));
    job.signal(Signal::INT);
    assert_eq!(job.wait().code, 130);
    cluster.assert_nothing_left(&before);
    // SIGKILL leaves it no time to clean up, so its task lives until --failover_timeout.
    let job = cluster.cli(&["run", "--failover_timeout=1secs", "--command", "echo up; exec sleep 1000"]);
    eventually("it runs", || (job.stdout() == "up\n").then_some(()));
    job.signal(Signal::KILL);
    cluster.assert_nothing_left(&before);
}

#[test]
#[ignore = "needs root"]
fn tasks_are_listed_read_and_killed() {
    needs!();
    let cluster = Cluster::start();
    let mut scheduler = Scheduler::subscribe(cluster.master(), framework());
    let offer = scheduler.offer();
    let script =
        "echo line 1; echo oops >&2; while [ ! -e go ]; do sleep 0.05; done; echo line 2; exec sleep 1000";
    scheduler.launch(
        &offer,
        vec![task("web.1", &offer, shell(script)), task("done", &offer, shell("echo was; exit 3"))],
    );
    scheduler.wait_for("web.1", "TASK_RUNNING");
    scheduler.wait_for_end("done");
    let run = |arguments: &[&str]| cluster.cli(arguments).wait();
    let list = run(&["task", "list"]).expect(0).stdout;
    assert!(list.contains("web.1") && list.contains("TASK_RUNNING") && !list.contains("done"), "{list}");
    let list = run(&["task", "list", "--all"]).expect(0).stdout;
    assert!(
        list.contains("web.1") && list.lines().any(|l| l.contains("done") && l.contains("TASK_FAILED")),
        "{list}"
    );
    let json: Value = serde_json::from_str(&run(&["task", "list", "--json"]).expect(0).stdout).unwrap();
    assert_eq!(
        (json["tasks"][0]["id"].as_str(), json["tasks"].as_array().map(Vec::len)),
        (Some("web.1"), Some(1))
    );
    eventually("its first line", || {
        (run(&["task", "logs", "web.1"]).expect(0).stdout == "line 1\n").then_some(())
    });
    assert_eq!(run(&["task", "logs", "web"]).expect(0).stdout, "line 1\n");
    assert_eq!(run(&["task", "logs", "--stderr", "web.1"]).expect(0).stdout, "oops\n");
    assert_eq!(run(&["task", "logs", "--stdout", "-n", "1", "web.1"]).expect(0).stdout, "line 1\n");
    assert_eq!(run(&["task", "logs", "done"]).expect(0).stdout, "was\n");
    let unknown = run(&["task", "logs", "nobody"]).expect(1);
    assert!(unknown.stderr.contains("no task 'nobody'"), "{}", unknown.stderr);
    let follow = cluster.cli(&["task", "logs", "--follow", "web.1"]);
    eventually("the first line", || (follow.stdout() == "line 1\n").then_some(()));
    fs::write(cluster.sandbox(scheduler.id(), "web.1").join("go"), "").unwrap();
    eventually("the second line", || (follow.stdout() == "line 1\nline 2\n").then_some(()));
    let kill = run(&["task", "kill", "web.1"]).expect(0);
    assert!(kill.stdout.contains("web.1"), "{}", kill.stdout);
    let end = scheduler.wait_for_end("web.1");
    assert!(["TASK_KILLED", "TASK_FAILED"].contains(&end["state"].as_str().unwrap()), "{end}");
    follow.wait().expect(0);
    let again = run(&["task", "kill", "web.1"]).expect(1);
    assert!(again.stderr.contains("has ended"), "{}", again.stderr);
}

#[test]
#[ignore = "needs root"]
fn agents_and_frameworks_are_listed() {
    needs!();
    let cluster = Cluster::start();
    let scheduler = cluster.scheduler();
    let agents = cluster.cli(&["agents", "list"]).wait().expect(0).stdout;
    assert!(
        agents.contains(&cluster.agent_id()) && agents.contains(&cluster.agent().to_string()),
        "{agents}"
    );
    let json: Value =
        serde_json::from_str(&cluster.cli(&["agents", "list", "--json"]).wait().expect(0).stdout).unwrap();
    assert_eq!(json["slaves"][0]["id"], cluster.agent_id());
    let frameworks = cluster.cli(&["frameworks", "list"]).wait().expect(0).stdout;
    assert!(frameworks.contains(scheduler.id()) && frameworks.contains("integration"), "{frameworks}");
}

#[test]
#[ignore = "needs root"]
fn images_are_pulled_listed_and_removed() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let image = registry.push("busybox", &busybox());
    let env = TestEnv::new();
    let store = format!("--store={}", env.dir().join("images").display());
    let run = |arguments: &[&str]| tepui(&env, &[&["image"], arguments, &[store.as_str()]].concat());
    let digest = image.by_digest.split_once('@').unwrap().1;
    let pulled = run(&["pull", &image.name]).expect(0);
    assert_eq!(pulled.stdout, format!("{digest}\n"));
    let json: Value = serde_json::from_str(&run(&["pull", "--json", &image.name]).expect(0).stdout).unwrap();
    assert_eq!(json["layers"].as_array().map(Vec::len), Some(1));
    let list = run(&["list"]).expect(0).stdout;
    assert!(list.contains(&image.name) && list.contains(&digest[..19]), "{list}");
    run(&["remove", &image.name]).expect(0);
    assert_eq!(run(&["list", "--json"]).expect(0).stdout.trim(), "[]");
    run(&["remove", &image.name]).expect(1);
    let unknown = format!("{}/no-such-image", registry.address());
    let result = run(&["pull", &unknown]).expect(1);
    assert!(result.stderr.contains("no-such-image"), "{}", result.stderr);
    run(&["pull", "Not A Name"]).expect(2);
}

#[test]
fn only_a_pull_creates_a_store() {
    let env = TestEnv::new();
    let (typo, other) = (env.dir().join("typo"), env.dir().join("other"));
    std::fs::create_dir(&other).unwrap();
    for root in [&typo, &other] {
        let store = format!("--store={}", root.display());
        let none = format!("there is no image store at {}", root.display());
        for arguments in [
            &["verify"] as &[&str],
            &["list"],
            &["prune"],
            &["remove", "a"],
            &["inspect", "a"],
            &["pin", "a"],
        ] {
            let result = tepui(&env, &[&["image"], arguments, &[store.as_str()]].concat()).expect(2);
            assert!(
                result.stderr.contains(&none) && result.stderr.contains("--store"),
                "{arguments:?}: {result:?}"
            );
            assert_eq!(result.stdout, "", "{arguments:?}");
        }
    }
    assert!(!typo.exists() && std::fs::read_dir(&other).unwrap().count() == 0, "nothing was made");
}

#[test]
#[ignore = "needs root"]
fn a_store_is_inspected_pruned_and_verified() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let image = registry.push("busybox", &busybox());
    let env = TestEnv::new();
    let root = env.dir().join("images");
    let store = format!("--store={}", root.display());
    let run = |arguments: &[&str]| tepui(&env, &[&["image"], arguments, &[store.as_str()]].concat());
    let json = |arguments: &[&str], code: i32| -> Value {
        serde_json::from_str(&run(&[arguments, &["--json"]].concat()).expect(code).stdout).unwrap()
    };
    run(&["pull", &image.name]).expect(0);
    let digest = image.by_digest.split_once('@').unwrap().1;
    let shown = run(&["inspect", &image.name]).expect(0).stdout;
    assert!(shown.contains(digest) && shown.contains("linux/"), "{shown}");
    let found = json(&["inspect", &image.name], 0);
    assert_eq!((&found["digest"], found["layers"].as_array().map(Vec::len)), (&json!(digest), Some(1)));
    assert!(run(&["history", &image.name]).expect(0).stdout.contains("sha256:"));
    assert_eq!(json(&["history", &image.name], 0).as_array().map(Vec::len), Some(1));
    run(&["inspect", "none.example/at-all"]).expect(1);

    assert!(run(&["verify"]).expect(0).stdout.contains(" 0 problems"));
    let layer = found["layers"][0]["diff_id"].as_str().unwrap().trim_start_matches("sha256:").to_owned();
    let files = root.join("layers/sha256").join(&layer).join("fs");
    std::fs::write(files.join("damage"), "x").unwrap();
    let report = run(&["verify"]).expect(1).stdout;
    assert!(
        report.contains(&layer) && report.contains(&image.name) && report.contains("--repair"),
        "{report}"
    );
    assert_eq!(json(&["verify", "--repair"], 0)["problems"][0]["repaired"], true);
    assert!(!files.exists());
    run(&["pull", &image.name]).expect(0);
    run(&["verify"]).expect(0);

    run(&["pin", &image.name]).expect(0);
    assert_eq!(json(&["prune", "--all"], 0)["names"], json!([]));
    run(&["unpin", &image.name]).expect(0);
    let report = run(&["prune", "--all", "--dry-run"]).expect(0).stdout;
    assert!(report.contains("would remove") && report.contains(&image.name), "{report}");
    assert_eq!(json(&["list"], 0).as_array().map(Vec::len), Some(1));
    assert_eq!(json(&["prune", "--unused-for=1days"], 0)["names"], json!([]));
    assert_eq!(json(&["prune", "--all"], 0)["layers"], 1);
    assert_eq!(json(&["list"], 0), json!([]));
    run(&["pull", "--registry-mirrors=nonsense", &image.name]).expect(2);
}

#[test]
#[ignore = "needs root"]
fn dev_runs_a_whole_cluster_and_leaves_nothing_behind() {
    needs!();
    let env = TestEnv::new();
    let (port, agent_port) = (testkit::reserve_port(), testkit::reserve_port());
    let mut command = pdeathsig_command(binary());
    command
        .args(["dev", "--ensemble=false"])
        .arg(format!("--port={port}"))
        .arg(format!("--agent_port={agent_port}"));
    command.arg(format!("--work_dir={}", env.dir().join("state").display()));
    // The default address on the loopback interface.
    let at = SocketAddr::from(([127, 0, 0, 1], port));
    let tasks = || processes_with(&format!("MESOS_SLAVE_PID=slave(1)@127.0.0.1:{agent_port}"));
    for _ in 0..2 {
        let mut dev = Daemon::start("tepui dev", &mut command, &env.dir().join("log"));
        eventually("its agent", || {
            assert!(dev.runs(), "{}", dev.log());
            let reply = Request::new("GET", "/slaves").send(at).ok().filter(|reply| reply.status == 200)?;
            (reply.json()["slaves"].as_array()?.len() == 1).then_some(())
        });
        let flag = format!("--master={at}");
        assert_eq!(
            tepui(&env, &["run", "--quiet", &flag, "--", "echo", "hello"]).expect(0).stdout,
            "hello\n"
        );
        let left = TestCommand::start(
            pdeathsig_command(binary()).args(["run", &flag, "--", "sh", "-c", "echo up; exec sleep 1000"]),
            env.dir(),
        );
        eventually("a task that runs", || (left.stdout() == "up\n").then_some(()));
        assert!(!tasks().is_empty());
        dev.signal(Signal::INT);
        let status = dev.wait();
        assert!(status.success(), "{status}: {}", dev.log());
        assert!(tasks().is_empty(), "{:?}", tasks());
        left.wait();
        let mounts = fs::read_to_string("/proc/self/mountinfo").unwrap();
        assert!(!mounts.contains(env.name()), "{mounts}");
    }
}
