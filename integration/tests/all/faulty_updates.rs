//! Updates busy apps with one mistake each: no request fails, and each message names the mistake.

use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::thread;

use integration::client::Request;
use integration::cluster::binary;
use integration::images::busybox;
use integration::process::pdeathsig_command;
use integration::{OrFail, Registry, TestCommand, needs};
use serde_json::{Value, json};

use crate::app_commands::{Dev, assert_contains};

/// The kind of mistake, the faulty change, and the expected text of the message.
type Mistake = (&'static str, Value, &'static str);

/// Common mistakes, which are also tested in short runs.
fn usual_mistakes() -> Vec<Mistake> {
    vec![
        ("command", json!({"cmd": "exec htpd -f -p $PORT"}), "htpd: not found"),
        ("image", json!({"container": {"docker": {"image": "REGISTRY/nosuch:1"}}}), "nosuch"),
        ("port", json!({"cmd": "exec sleep 1000", "healthChecks": [check(&json!({}))]}), "refused"),
        ("memory", json!({"mem": 100_000_000}), "too little memory"),
        ("health-check", json!({"healthChecks": [check(&json!({"path": "/nothing"}))]}), "404"),
        ("crash", json!({"cmd": "sleep 3; echo out of luck >&2; exit 1"}), "out of luck"),
    ]
}

/// Additional mistakes for long runs.
fn rare_mistakes() -> Vec<Mistake> {
    let command = json!({"protocol": "COMMAND", "command": {"value": "test -e nothing"}, "path": null});
    vec![
        (
            "crash that checks don't see",
            json!({"cmd": "echo ok >index.html; httpd -p $PORT; sleep 3; exit 7",
            "healthChecks": [check(&json!({}))]}),
            "status 7",
        ),
        ("end", json!({"cmd": "exec true"}), "TASK_FINISHED"),
        ("signal", json!({"cmd": "kill -9 $$"}), "signal"),
        ("variable", json!({"cmd": "exec httpd -f -p $PROT"}), "httpd"),
        ("file", json!({"cmd": "exec /etc/passwd"}), "ermission denied"),
        ("arguments", json!({"cmd": null, "args": ["nosuch"]}), "nosuch"),
        ("cpus", json!({"cpus": 1000}), "too few cpus"),
        ("disk", json!({"disk": 1_000_000_000}), "too little disk"),
        ("too little memory", json!({"cmd": "exec tail /dev/zero"}), "memory"),
        ("user", json!({"user": "nosuch"}), "nosuch"),
        ("constraint", json!({"constraints": [["rack", "IS", "nowhere"]]}), "constraints not met"),
        ("download", json!({"fetch": [{"uri": "http://127.0.0.1:1/nosuch.tar"}]}), "nosuch.tar"),
        ("command check", json!({"healthChecks": [check(&command)]}), "check"),
        ("type", json!({"mem": "much"}), "/mem"),
    ]
}

/// A health check that detects a mistake quickly.
fn check(more: &Value) -> Value {
    let mut check = json!({"protocol": "HTTP", "path": "/", "gracePeriodSeconds": 1, "intervalSeconds": 1,
        "timeoutSeconds": 1, "maxConsecutiveFailures": 1});
    for (name, value) in more.as_object().into_iter().flatten() {
        check[name] = value.clone();
    }
    check
}

/// An app that gets requests all the time, and their results.
struct BusyApp<'a> {
    id: String,
    marathon: SocketAddr,
    dir: &'a Path,
    is_stopped: AtomicBool,
    request_count: AtomicUsize,
}

impl BusyApp<'_> {
    fn command(&self, arguments: &[&str]) -> TestCommand {
        let mut command = pdeathsig_command(binary());
        command.args(["app", arguments[0], &format!("--marathon={}", self.marathon)]).args(&arguments[1..]);
        TestCommand::start(command.current_dir(self.dir), self.dir)
    }

    /// The instances to which a load balancer would send requests: ids and addresses.
    fn instances(&self) -> Vec<(String, SocketAddr)> {
        let app = Request::new("GET", &format!("/v2/apps/{}", self.id))
            .send(self.marathon)
            .or_fail("the app")
            .json();
        let serves = |task: &&Value| {
            let mut results = task["healthCheckResults"].as_array().into_iter().flatten();
            task["state"] == "TASK_RUNNING" && results.all(|result| result["alive"] == true)
        };
        let instance = |task: &Value| {
            let port = u16::try_from(task["ports"][0].as_u64()?).ok()?;
            Some((task["id"].as_str()?.to_owned(), SocketAddr::from(([127, 0, 0, 1], port))))
        };
        app["app"]["tasks"].as_array().or_fail(&app).iter().filter(serves).filter_map(instance).collect()
    }

    /// Sends one request after another. If an instance refuses the connection, another one gets the request, as with a
    /// load balancer.
    fn send_requests(&self) {
        while !self.is_stopped.load(Ordering::Relaxed) {
            let instances = self.instances();
            for turn in 0..instances.len().max(1) * 10 {
                let mut order =
                    instances.iter().cycle().skip(turn % instances.len().max(1)).take(instances.len());
                let is_ok = |(_, at): &(String, SocketAddr)| {
                    Request::new("GET", "/").send(*at).is_ok_and(|reply| reply.text() == "ok\n")
                };
                assert!(order.any(is_ok), "no instance of {} answers: {instances:?}", self.id);
                self.request_count.fetch_add(1, Ordering::Relaxed);
            }
        }
    }

    /// Updates the app with a mistake, checks the message, and rolls the change back.
    fn update(&self, (kind, change, expected): &Mistake, registry: &str) {
        let before = self.instances();
        let file = self.dir.join(format!("{}.json", self.id));
        std::fs::write(&file, change.to_string().replace("REGISTRY", registry)).or_fail(file.display());
        let update = self.command(&["update", &self.id, &file.display().to_string()]).wait().expect(1);
        assert_contains(&update.stderr, &[expected]);
        assert_eq!(
            self.instances().iter().filter(|instance| before.contains(instance)).count(),
            before.len(),
            "{kind}"
        );
        if *kind != "type" {
            assert_contains(
                &update.stderr,
                &[&format!("`tepui app rollback /{}` undoes the change", self.id)],
            );
            self.command(&["rollback", &self.id]).wait().expect(0);
            assert_eq!(self.instances(), before, "{kind}: the old instances go on");
        }
    }
}

/// Tests these mistakes with a separate app that gets requests all the time.
fn test_mistakes(server: (&str, &Path), id: &str, mistakes: &[Mistake], image: &str) {
    let marathon = server.0.parse().or_fail(server.0);
    let (is_stopped, request_count) = (AtomicBool::new(false), AtomicUsize::new(0));
    let app = BusyApp { id: id.to_owned(), marathon, dir: server.1, is_stopped, request_count };
    let serve = "--command=echo ok >index.html; exec httpd -f -p $PORT";
    let image_flag = format!("--image={image}");
    let id_flag = format!("--id={id}");
    app.command(&["create", &id_flag, &image_flag, "--instances=2", "--mem=32", serve]).wait().expect(0);
    integration::eventually("both instances answer", || {
        let ready = |(_, at): &(String, SocketAddr)| Request::new("GET", "/").send(*at).is_ok();
        app.instances().iter().all(ready).then_some(())
    });
    let registry = image.rsplit_once('/').or_fail(image).0;
    thread::scope(|scope| {
        let client = scope.spawn(|| app.send_requests());
        // The panic is caught so that the client also ends if an update fails.
        let result = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| {
            mistakes.iter().for_each(|mistake| app.update(mistake, registry));
            let has_sent_enough = || app.request_count.load(Ordering::Relaxed) > 100 || client.is_finished();
            integration::eventually("100 requests are answered", || has_sent_enough().then_some(()));
        }));
        app.is_stopped.store(true, Ordering::Relaxed);
        for result in [result, client.join()] {
            result.unwrap_or_else(|panic| std::panic::resume_unwind(panic));
        }
    });
}

#[test]
#[ignore = "needs root"]
fn no_request_fails_during_a_faulty_update() {
    needs!("docker-registry", "skopeo");
    let registry = Registry::start();
    let image = registry.push("busybox", &busybox()).name;
    let dev = Dev::start();
    let server = (dev.marathon.as_str(), dev.env.dir());
    if testkit::is_soak() {
        let all = [usual_mistakes(), rare_mistakes()].concat();
        assert_eq!(all.len(), 20);
        return test_mistakes(server, "web", &all, &image);
    }
    // In parallel, each with its own app.
    thread::scope(|scope| {
        for mistake in usual_mistakes() {
            let image = &image;
            scope.spawn(move || test_mistakes(server, mistake.0, std::slice::from_ref(&mistake), image));
        }
    });
}
