//! `tepui app`: every command, against a cluster of `tepui dev` with apps from an image.

use std::fs;
use std::net::{SocketAddr, ToSocketAddrs as _};

use integration::client::Request;
use integration::cluster::binary;
use integration::images::{Layer, busybox};
use integration::leftovers::Scope;
use integration::process::{Daemon, pdeathsig_command};
use integration::test_env::TestEnv;
use integration::{CommandOutput, OrFail, Proxy, Registry, TestCommand, eventually, needs};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::progress::random_bytes;

/// A cluster of `tepui dev`.
pub struct Dev {
    daemon: Daemon,
    /// Addresses of the master, Marathon and Chronos.
    pub master: String,
    pub marathon: String,
    pub chronos: String,
    pub env: TestEnv,
    scope: Scope,
    _ports: testkit::PortBlock,
}

impl Dev {
    #[track_caller]
    pub fn start() -> Dev {
        Dev::start_with(&[])
    }

    #[track_caller]
    pub fn start_with(flags: &[&str]) -> Dev {
        let env = TestEnv::new();
        let scope = Scope {
            cgroups_root: env.name().to_owned(),
            dir: env.dir().to_owned(),
            directories: Vec::new(),
            expected_files: Vec::new(),
            known: Vec::new(),
            mount_ns_pid: None,
        };
        let mut command = pdeathsig_command(binary());
        command.args(["dev", "--port=0", "--agent_port=0", "--marathon_port=0", "--chronos_port=0"]);
        command.args(["--dns_port=0", "--dns_http_port=0", "--gateway_port=0", "--ingress_port=0"]);
        command.arg("--ensemble=false").arg(format!("--cgroups_root={}", env.name())).args(flags);
        let ports = testkit::PortBlock::reserve();
        command.arg(format!("--resources={}", ports.resource()));
        for name in ["work_dir", "runtime_dir"] {
            command.arg(format!("--{name}={}", env.dir().join(name).display()));
        }
        let mut daemon = Daemon::start("tepui dev", &mut command, &env.dir().join("log"));
        let [master, marathon, chronos] = eventually("the addresses are printed", || {
            assert!(daemon.runs(), "{}", daemon.log());
            let log = daemon.log();
            let address = |of: &str| Some(log.split_once(of)?.1.split_whitespace().next()?.to_owned());
            Some([address("master http://")?, address("marathon http://")?, address("chronos http://")?])
        });
        Dev { daemon, master, marathon, chronos, env, scope, _ports: ports }
    }

    /// Starts a command of `tepui job`.
    pub fn start_job_command(&self, arguments: &[&str]) -> TestCommand {
        let mut command = pdeathsig_command(binary());
        command.arg("job").arg(arguments[0]).arg(format!("--chronos={}", self.chronos)).args(&arguments[1..]);
        TestCommand::start(command.current_dir(self.env.dir()), self.env.dir())
    }

    /// Starts `tepui apply`, `diff` or `delete`.
    pub fn start_stack_command(&self, arguments: &[&str]) -> TestCommand {
        let mut command = pdeathsig_command(binary());
        command.args(arguments).env("TEPUI_MARATHON", &self.marathon).env("TEPUI_CHRONOS", &self.chronos);
        TestCommand::start(command.current_dir(self.env.dir()), self.env.dir())
    }

    /// The completions that a shell offers for the last of these words, one on each line.
    #[track_caller]
    pub fn completions(&self, arguments: &[&str]) -> String {
        let mut command = pdeathsig_command(binary());
        command.arg("complete").arg(format!("--chronos={}", self.chronos)).arg("--").args(arguments);
        TestCommand::start(command.current_dir(self.env.dir()), self.env.dir()).wait().expect(0).stdout
    }

    /// Starts a command of `tepui app`.
    fn start_app_command(&self, arguments: &[&str]) -> TestCommand {
        let mut command = pdeathsig_command(binary());
        command
            .arg("app")
            .arg(arguments[0])
            .arg(format!("--marathon={}", self.marathon))
            .args(&arguments[1..]);
        TestCommand::start(command.current_dir(self.env.dir()), self.env.dir())
    }

    /// Runs a command, requires success and returns its output.
    #[track_caller]
    fn app(&self, arguments: &[&str]) -> String {
        self.start_app_command(arguments).wait().expect(0).stdout
    }

    /// Runs a command that must fail, and returns its error message.
    #[track_caller]
    fn refused(&self, arguments: &[&str]) -> String {
        let CommandOutput { stdout, stderr, .. } = self.start_app_command(arguments).wait().expect(1);
        assert_eq!(stdout, "");
        stderr
    }

    /// An app as the API shows it.
    #[track_caller]
    fn json(&self, app: &str) -> Value {
        serde_json::from_str(&self.app(&["show", "--json", app])).or_fail("JSON")
    }

    /// Writes a definition into a new file and returns the file's name.
    pub fn file(&self, name: &str, definition: &Value) -> String {
        let path = self.env.dir().join(name);
        fs::write(&path, definition.to_string()).or_fail(path.display());
        path.display().to_string()
    }
}

impl Drop for Dev {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let log = self.daemon.log();
            let lines: Vec<&str> = log.lines().collect();
            eprintln!("----- tepui dev\n{}", lines[lines.len().saturating_sub(80)..].join("\n"));
        }
        self.daemon.kill();
        self.scope.clear();
    }
}

/// Waits until the first address that a finished change prints gives this response.
#[track_caller]
fn wait_for_response(printed: &str, with: &str) {
    let at = address(printed);
    eventually(format!("{at} answers {with}"), || {
        let reply = Request::new("GET", "/").send(at).ok()?;
        (reply.text() == format!("{with}\n")).then_some(())
    });
}

#[track_caller]
fn address(printed: &str) -> SocketAddr {
    let (_, addresses) = printed.split_once(" at ").or_fail(printed);
    let first = addresses.split([',', '\n']).next().or_fail(printed);
    // On some machines the agent's host has a name.
    first.to_socket_addrs().or_fail(first).find(SocketAddr::is_ipv4).or_fail(first)
}

#[track_caller]
pub fn assert_contains(text: &str, parts: &[&str]) {
    for part in parts {
        assert!(text.contains(part), "{part:?} is not in:\n{text}");
    }
}

#[test]
#[ignore = "needs root"]
fn an_app_is_managed_with_commands() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let image = format!("--image={}", registry.push("busybox", &busybox()).name);
    let mut dev = Dev::start();
    let serve = "--command=echo $WORD >index.html; echo serving $WORD; exec httpd -f -p $PORT";
    let create = ["create", "--id=shop/web", &image, "--instances=2", "--mem=32", "--env=WORD=one", serve];
    let created = dev.app(&create);
    assert_contains(&created, &["/shop/web: 2 instances run at "]);
    wait_for_response(&created, "one");
    assert_contains(&dev.refused(&create), &["/shop/web", "already exists"]);

    assert_contains(&dev.app(&["list"]), &["/shop/web", "running", "2/2", "cpus:0.1 mem:32", &image[8..]]);
    assert_contains(
        &dev.app(&["show", "shop/web"]),
        &["2 of 2 run", "TASK_RUNNING", &format!(":{}", address(&created).port())],
    );
    eventually("both instances have printed something", || {
        (dev.app(&["logs", "shop/web"]).matches(" | serving one\n").count() == 2).then_some(())
    });
    assert_eq!(dev.app(&["scale", "shop/web", "1"]).matches("1 instance runs at").count(), 1);
    assert_eq!(dev.app(&["logs", "shop/web", "--stdout", "--tail=1"]), "serving one\n");
    let follow = dev.start_app_command(&["logs", "-f", "shop/web"]);

    let change = dev.file("change.json", &json!({"env": {"WORD": "two"}}));
    let updated = dev.app(&["update", "shop/web", &change]);
    wait_for_response(&updated, "two");
    let second = dev.json("shop/web")["version"].as_str().or_fail("a version").to_owned();
    // The undo must take back neither of these changes.
    dev.app(&["restart", "shop/web"]);
    dev.app(&["scale", "shop/web", "2"]);
    let back = dev.app(&["update", "shop/web", "--rollback"]);
    assert_contains(&back, &["2 instances run"]);
    wait_for_response(&back, "one");
    let whole = dev.json("shop/web");
    assert_eq!((&whole["env"], &whole["instances"]), (&json!({"WORD": "one"}), &json!(2)));
    let whole = dev.file("whole.json", &whole);
    assert_contains(&dev.app(&["update", "shop/web", &whole, "--replace"]), &["2 instances run"]);
    assert_contains(&dev.app(&["explain", "shop/web"]), &["nothing waits, 2 of 2 instances run"]);
    let again = dev.app(&["update", "shop/web", &format!("--to_version={second}"), "--instances=1"]);
    assert_contains(&again, &["1 instance runs"]);
    wait_for_response(&again, "two");

    assert_contains(&dev.app(&["delete", "shop/web"]), &["/shop/web: deleted"]);
    let output = follow.wait().expect(0).stdout;
    assert_contains(&output, &["serving one", "serving two"]);
    assert_contains(&dev.refused(&["show", "shop/web"]), &["there is no app /shop/web"]);

    let group = json!({"id": "/all", "apps": [
        {"id": "a", "cmd": "exec sleep 1000", "cpus": 0.1, "mem": 16},
        {"id": "b", "cmd": "exec sleep 1000", "cpus": 0.1, "mem": 16, "dependencies": ["a"]},
    ]});
    let group = dev.file("group.json", &group);
    assert_contains(&dev.app(&["create", &group]), &["/all/a: 1 instance runs", "/all/b: 1 instance runs"]);
    assert_contains(&dev.app(&["delete", "--group", "all"]), &["/all: deleted"]);
    dev.app(&["create", &group]);

    // Tasks that run when `tepui dev` ends are ended, too.
    dev.daemon.signal(Signal::INT);
    let status = dev.daemon.wait();
    assert!(status.success(), "{status}: {}", dev.daemon.log());
    dev.scope.assert_nothing_left(&Default::default());
}

#[test]
#[ignore = "needs root"]
fn the_progress_of_a_pull_is_shown() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let proxy = Proxy::to(registry.address());
    let pushed = registry.push("large", &busybox().layer(Layer::new().file("noise", random_bytes())));
    let image = pushed.name.replace(&registry.address().to_string(), &proxy.address().to_string());
    proxy.slow_down(200_000);
    let dev = Dev::start();
    let create = ["create", "--id=large", &format!("--image={image}"), "--mem=32", "--", "sleep", "1000"];
    let command = dev.start_app_command(&create);
    eventually("the progress is shown", || command.stderr().contains(" % of ").then_some(()));
    proxy.slow_down(0);
    let created = command.wait().expect(0);
    assert_contains(&created.stderr, &[&format!("/large: pulling {image}: ")]);
    assert_contains(&created.stdout, &["/large: 1 instance runs"]);
}

#[test]
#[ignore = "needs root"]
fn app_problems_are_explained() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let image = format!("--image={}", registry.push("busybox", &busybox()).name);
    let dev = Dev::start();
    // The command must learn why no agent fits before it gives up.
    let timeout = format!("--timeout={}secs", testkit::timeout_secs(8).as_secs());
    let sleeps = ["create", "--id=huge", "--cpus=1000", &timeout, "--", "sleep", "1000"];
    assert_contains(
        &dev.refused(&sleeps),
        &["/huge: no agent fits (too few cpus are free)", "explain", "not finished"],
    );
    let why = dev.app(&["explain", "huge"]);
    assert_contains(
        &why,
        &["/huge: 1 instance waits for an agent that fits", "1000 requested", "tepui app update"],
    );
    let queue: Value = serde_json::from_str(&dev.app(&["explain", "--json", "huge"])).or_fail("JSON");
    assert_eq!(queue["queue"][0]["app"]["id"], json!("/huge"));
    assert_contains(
        &dev.refused(&["update", "huge", "--cpus=0.1"]),
        &["another change is in progress", "--force"],
    );
    assert_contains(&dev.app(&["update", "huge", "--cpus=0.1", "--force"]), &["/huge: 1 instance runs"]);
    let stuck = dev.app(&["update", "huge", "--cpus=1000", "--no-wait"]);
    assert_contains(&stuck, &["deployment", "has begun"]);
    assert_contains(&dev.app(&["update", "huge", "--rollback"]), &["/huge: 1 instance runs"]);

    dev.app(&["create", "--id=bad", &image, "--no-wait", "--command=echo oops; exit 3"]);
    let logs = eventually("the output of the failed instance", || {
        let logs = dev.start_app_command(&["logs", "bad"]).wait();
        // While an instance runs, the message about the previous one isn't shown.
        (logs.stdout == "oops\n" && !logs.stderr.is_empty()).then_some(logs)
    });
    assert_contains(&logs.stderr, &["TASK_FAILED", "exited with status 3"]);
    eventually("the reason why it doesn't run", || {
        dev.app(&["explain", "bad"]).contains("because instances failed").then_some(())
    });
    assert_contains(&dev.app(&["delete", "bad"]), &["/bad: deleted"]);

    let wrong = dev.file("wrong.json", &json!({"id": "x", "cmd": "sleep 1", "instances": -1}));
    assert_contains(&dev.refused(&["create", &wrong]), &["/instances"]);
    let misspelled = dev.file("misspelled.json", &json!({"id": "x", "cmd": "sleep 1", "instnaces": 2}));
    for arguments in [&["create", &misspelled][..], &["update", "x", &misspelled]] {
        assert_contains(
            &dev.start_app_command(arguments).wait().expect(2).stderr,
            &["/instnaces: did you mean instances?"],
        );
    }
    fs::write(&wrong, "{\"id\": \"x\",}").or_fail("a file");
    assert_contains(&dev.refused(&["create", &wrong]), &["wrong.json", "comma after the last item"]);
}
