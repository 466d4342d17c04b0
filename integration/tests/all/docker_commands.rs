//! Commands that Docker users are likely to type first.

use std::net::SocketAddr;

use integration::client::Request;
use integration::cluster::binary;
use integration::images::{Image, Layer, busybox};
use integration::process::pdeathsig_command;
use integration::{Cluster, Network, Options, OrFail, Proxy, Registry, TestCommand, eventually, needs};
use serde_json::{Value, json};

/// A cluster with an image that it can pull.
#[track_caller]
fn with_image(image: &Image) -> (Cluster, Registry, String) {
    let registry = Registry::start();
    let name = registry.push("tools", image).name;
    let options = Options::default().agent(&format!("--docker_registry={}", registry.address()));
    (Cluster::start_with(options), registry, name)
}

#[test]
#[ignore = "needs root"]
fn an_image_runs_as_with_docker_run() {
    needs!("docker-registry", "skopeo");
    let greets = busybox().config("Cmd", json!(["echo", "from the image"]));
    let (cluster, registry, image) = with_image(&greets);
    let run = |arguments: &[&str]| cluster.run(arguments).expect(0).stdout;
    assert_eq!(run(&[&image]), "from the image\n");
    assert_eq!(run(&["--rm", "--name=x", &image, "echo", "--full-time", "-x"]), "--full-time -x\n");
    assert_eq!(run(&["-e", "A=1", &image, "sh", "-c", "echo $A"]), "1\n");
    assert_eq!(run(&[&image, "--", "echo", "a", "--", "b"]), "a -- b\n");
    assert_eq!(run(&["--image", &image, "echo", "also so"]), "also so\n");
    cluster.run(&[&image, "sh", "-c", "exit 7"]).expect(7);
    // An image's entrypoint gets the arguments.
    let entry = registry.push("entry", &busybox().config("Entrypoint", json!(["echo", "entry"]))).name;
    assert_eq!(run(&[&entry, "one", "two"]), "entry one two\n");
    assert_eq!(run(&[&entry, "--", "echo", "two"]), "two\n");
    // Without an image it is the host's program.
    assert_eq!(run(&["--", "echo", "of the host"]), "of the host\n");
    let nowhere = format!("{}/echo", registry.address());
    let result = cluster.run(&[&nowhere, "hello"]).expect(1);
    assert!(!result.stderr.contains("tepui run -- "), "{}", result.stderr);
    let result = cluster.run(&["echo", "hello"]).expect(1);
    assert!(result.stderr.contains("tepui run -- echo hello"), "{}", result.stderr);
}

#[test]
#[ignore = "needs root"]
fn a_detached_task_runs_until_it_is_stopped() {
    needs!("docker-registry", "skopeo");
    let (mut cluster, _registry, image) = with_image(&busybox());
    let run_command = |cluster: &Cluster, arguments: &[&str]| cluster.cli(arguments).wait();
    let script = "echo up; exec sleep 1000";
    let started = cluster.run(&["-d", "--name=web", &image, "sh", "-c", script]).expect(0);
    let id = started.stdout.trim().to_owned();
    assert!(id.starts_with("web-"), "{id}");
    let framework = cluster.state("/frameworks")["frameworks"][0].clone();
    assert_eq!(framework["connected"], json!(false));
    assert_eq!(framework["failover_timeout"].as_f64(), Some(31_536_000.0));
    assert_eq!(run_command(&cluster, &["ps", "-q"]).expect(0).stdout.trim(), id);
    eventually("its output", || (run_command(&cluster, &["logs", "web"]).stdout == "up\n").then_some(()));
    assert_eq!(run_command(&cluster, &["exec", "web", "echo", "--a-b"]).expect(0).stdout, "--a-b\n");
    // The restarted master knows the task only from the agent.
    cluster.kill_master();
    cluster.start_master();
    eventually("the new master knows the task", || {
        (run_command(&cluster, &["ps", "-q"]).stdout.trim() == id).then_some(())
    });
    assert_eq!(run_command(&cluster, &["stop", "web"]).expect(0).stdout.trim(), id);
    eventually("the framework is gone", || {
        (cluster.state("/frameworks")["frameworks"] == json!([])).then_some(())
    });
    assert_eq!(run_command(&cluster, &["ps", "-q"]).expect(0).stdout, "");

    // A task that has ended by itself leaves its framework, which the same command removes.
    let done = cluster.run(&["-d", "--json", "--name=done", &image, "true"]).expect(0).stdout;
    let done: Value = serde_json::from_str(&done).or_fail(&done);
    let done = done["id"].as_str().or_fail("an id").to_owned();
    eventually("it has ended", || {
        run_command(&cluster, &["ps", "-q"]).expect(0).stdout.is_empty().then_some(())
    });
    assert_eq!(run_command(&cluster, &["stop", &done]).expect(0).stdout.trim(), done);
    let again = run_command(&cluster, &["stop", &done]).expect(1).stderr;
    assert!(again.contains("has ended: TASK_FINISHED"), "{again}");
    cluster.run(&["-d", &image, "no-such-program"]).expect(1);
    eventually("no framework is left", || {
        (cluster.state("/frameworks")["frameworks"] == json!([])).then_some(())
    });
}

#[test]
#[ignore = "needs root"]
fn published_ports_reach_the_task() {
    needs!("ip", "nft", "nsenter", "unshare", "docker-registry", "skopeo");
    let _network = Network::with_hosts(2);
    let cluster = Cluster::start();
    let layout = cluster.path("layout");
    busybox().write(&layout);
    let image = format!("oci:{}", layout.display());
    let serve = "echo hello >index.html; exec httpd -f -p 80";
    let ports = ["-d", "--json", "-p", "31005:80", "-p", "80", &image, "sh", "-c", serve];
    let started = cluster.run(&ports).expect(0);
    let task: Value = serde_json::from_str(&started.stdout).or_fail(&started.stdout);
    let port = |number: usize| task["ports"][number]["host_port"].as_u64().or_fail("a port");
    assert!(port(0) == 31_005 && port(1) != 31_005, "{task:#}");
    let expected = format!("port 80 is at {}:{}", task["host"].as_str().or_fail("a host"), port(1));
    assert!(started.stderr.contains(&expected), "{}", started.stderr);
    for number in [port(0), port(1)] {
        let at: SocketAddr = format!("127.0.0.1:{number}").parse().or_fail("an address");
        eventually(format!("{at} answers"), || {
            let reply = Request::new("GET", "/").timeout(testkit::timeout_secs(2)).send(at).ok()?;
            (reply.text() == "hello\n").then_some(())
        });
    }
    cluster.cli(&["stop", task["id"].as_str().or_fail("an id")]).wait().expect(0);
    let result = cluster.run(&["-p", "80:80", "--wait=1secs", &image, "true"]).expect(1);
    assert!(result.stderr.contains("no agent offers ports:[80-80]"), "{}", result.stderr);
}

#[test]
#[ignore = "needs root"]
fn options_of_docker_run_work() {
    needs!("docker-registry", "skopeo", "ip", "nft", "nsenter", "unshare");
    let (cluster, _registry, image) = with_image(&busybox().config("Entrypoint", json!(["echo", "entry"])));
    let run = |arguments: &[&str]| cluster.run(&[arguments, &[&image]].concat()).expect(0).stdout;
    let sh = |arguments: &[&str], script: &str| {
        let arguments = [&["--entrypoint", "sh"], arguments, &[&image, "-c", script]].concat();
        cluster.run(&arguments).expect(0).stdout
    };
    assert_eq!(run(&["--pull", "always"]), "entry\n");
    assert_eq!(sh(&["-w", "/new/directory", "-u", "1000:1000"], "pwd; id -u"), "/new/directory\n1000\n");
    assert_eq!(sh(&["-h", "box", "-m", "64m"], "hostname"), "box\n");
    assert_eq!(
        sh(&["--memory=64M", "--network=none", "--init", "--restart=no"], "ls /sys/class/net"),
        "lo\n"
    );
    std::fs::write(cluster.path("env"), "# settings\r\nA=file\r\nB=x y\r\n").or_fail("a file");
    let file = format!("--env-file={}", cluster.path("env").display());
    assert_eq!(sh(&[&file, "-e", "A=flag"], "echo $A $B"), "flag x y\n");
}

#[test]
#[ignore = "needs root"]
fn logs_interleave_stdout_and_stderr_in_order() {
    needs!();
    let cluster = Cluster::start();
    let script =
        "echo one; sleep 0.2; echo two >&2; sleep 0.2; echo three; sleep 0.2; echo four >&2; exec sleep 1000";
    cluster.run(&["-d", "--name=web", "--", "sh", "-c", script]).expect(0);
    let logs = |arguments: &[&str]| cluster.cli(&[&["logs"], arguments, &["web"]].concat()).wait().expect(0);
    eventually("all is written", || (logs(&["--stderr"]).stdout == "two\nfour\n").then_some(()));
    let both = logs(&[]);
    assert_eq!((both.stdout.as_str(), both.stderr.as_str()), ("one\nthree\n", "two\nfour\n"));
    let last = logs(&["--tail=3"]);
    assert_eq!((last.stdout.as_str(), last.stderr.as_str()), ("three\n", "two\nfour\n"));
    assert_eq!(logs(&["-n1", "--since=10m", "--stdout"]).stdout, "three\n");
    assert_eq!(logs(&["--since=2001-01-01", "-t", "--stdout"]).stdout.matches("Z t").count(), 1);
    assert_eq!(logs(&["--since=2999-01-01T00:00:00Z"]).stdout, "");
    assert_eq!(logs(&["-f", "--until=2001-01-01"]).stdout, "");
    assert_eq!(logs(&["--until=2999-01-01"]).stdout, "one\nthree\n");
    let soon = std::time::UNIX_EPOCH.elapsed().unwrap().as_secs() + 2;
    assert_eq!(logs(&["-f", &format!("--until={soon}")]).stdout, "one\nthree\n");
    let mut terminal = cluster.cli_at_terminal(&["logs", "web"]);
    assert_eq!(terminal.wait(), 0);
    let shown = eventually("the output", || Some(terminal.unread()).filter(|shown| shown.contains("four")));
    assert_eq!(shown.split_whitespace().collect::<Vec<_>>(), ["one", "two", "three", "four"]);
    cluster.cli(&["stop", "web"]).wait().expect(0);
}

#[test]
#[ignore = "needs root"]
fn detach_keys_detach_from_the_terminal() {
    needs!("setsid");
    let cluster = Cluster::start();
    let mut terminal = cluster.cli_at_terminal(&["run", "-it", "--name=shell", "--", "sh"]);
    terminal.type_keys("echo up$((1 + 1))\r");
    terminal.wait_for("up2");
    terminal.type_keys("\x10\x11");
    assert_eq!(terminal.wait(), 0);
    assert!(terminal.is_cooked());
    assert_eq!(
        cluster.cli(&["exec", "shell", "echo", "still there"]).wait().expect(0).stdout,
        "still there\n"
    );
    assert_eq!(
        cluster.state("/frameworks")["frameworks"][0]["failover_timeout"].as_f64(),
        Some(31_536_000.0)
    );
    cluster.cli(&["stop", "shell"]).wait().expect(0);
    eventually("its framework is gone", || {
        (cluster.state("/frameworks")["frameworks"] == json!([])).then_some(())
    });
}

#[test]
#[ignore = "needs root"]
fn images_of_a_running_agent_are_found() {
    needs!("docker-registry", "skopeo");
    let (cluster, _registry, image) = with_image(&busybox());
    cluster.run(&[&image, "true"]).expect(0);
    let list = cluster.cli(&["image", "list"]).wait().expect(0).stdout;
    assert!(list.contains(&image), "{list}");
}

#[test]
#[ignore = "needs root"]
fn a_slow_pull_is_shown() {
    needs!("docker-registry", "skopeo", "setsid");
    let registry = Registry::start();
    let noise: Vec<u8> = (0..3_u32 << 20).map(|i| i.wrapping_mul(2_654_435_761).to_be_bytes()[1]).collect();
    let pushed = registry.push("large", &busybox().layer(Layer::new().file("noise", noise)));
    let proxy = Proxy::to(registry.address());
    proxy.slow_down(200_000);
    let image = pushed.name.replace(&registry.address().to_string(), &proxy.address().to_string());
    let cluster = Cluster::start();
    let mut terminal = cluster.cli_at_terminal(&["run", &image, "echo", "up"]);
    terminal.wait_for("pulling");
    // `1.20 MiB/2.86 MiB`
    terminal.wait_for("iB/");
    proxy.slow_down(0);
    terminal.wait_for("up");
    assert_eq!(terminal.wait(), 0);
}

#[test]
#[ignore = "needs root"]
fn tables_fit_the_terminal_and_top_shows_cpu_usage() {
    needs!("setsid");
    let cluster = Cluster::start();
    let name = format!("--name={}", "long".repeat(30));
    let id = cluster.run(&["-d", &name, "--", "sh", "-c", "while :; do :; done"]).expect(0).stdout;
    let mut terminal = cluster.cli_at_terminal(&["ps"]);
    assert_eq!(terminal.wait(), 0);
    let shown = eventually("the list", || Some(terminal.unread()).filter(|shown| shown.contains("TASK_RU")));
    assert!(shown.lines().all(|proxy| proxy.trim_end().chars().count() <= 100), "{shown}");
    let all = cluster.cli(&["ps", "-o", "wide"]).wait().expect(0).stdout;
    assert!(all.contains(id.trim()) && all.lines().any(|proxy| proxy.chars().count() > 100), "{all}");

    eventually("the task is busy", || {
        let expected = cluster.cli(&["top", "--json", "--interval=500ms"]).wait().expect(0).stdout;
        let expected: Value = serde_json::from_str(&expected).or_fail(&expected);
        let task = &expected["tasks"][0];
        let has_footprint = task["disk_bytes"].is_u64() && task["processes"].as_u64()? > 0;
        (has_footprint && task["cpus"].as_f64()? > 0.1).then_some(())
    });
    let mut terminal = cluster.cli_at_terminal(&["top"]);
    terminal.wait_for("tasks: 1");
    terminal.wait_for("%");
    terminal.type_keys("q");
    assert_eq!(terminal.wait(), 0);
    assert!(terminal.is_cooked());
    cluster.cli(&["stop", id.trim()]).wait().expect(0);
}

#[test]
#[ignore = "needs root"]
fn shells_complete_commands_flags_and_tasks() {
    needs!();
    let cluster = Cluster::start();
    let id = cluster.run(&["-d", "--name=web", "--", "sleep", "1000"]).expect(0).stdout;
    let script = "source <(tepui completion bash)
        COMP_LINE=$1 COMP_POINT=${#1}
        _tepui
        echo \"${COMPREPLY[*]}\"";
    let programs = binary().parent().or_fail("the program's directory").to_owned();
    let complete = |proxy: &str| {
        let mut command = pdeathsig_command("bash");
        command.args(["--noprofile", "--norc", "-c", script, "bash", proxy]);
        command.env("TEPUI_MASTER", cluster.master().to_string());
        let path = std::env::var("PATH").unwrap_or_default();
        command.env("PATH", format!("{}:{path}", programs.display()));
        TestCommand::start(&mut command, &cluster.path("")).wait().expect(0).stdout.trim().to_owned()
    };
    assert_eq!(complete("tepui reg"), "registry");
    assert_eq!(complete("tepui dev --public"), "--public_agents=");
    assert_eq!(complete("tepui logs -f w"), id.trim());
    // Words that were already typed are not suggested again.
    assert_eq!(complete("tepui run --ulimit="), "");
    cluster.cli(&["stop", "web"]).wait().expect(0);
}
