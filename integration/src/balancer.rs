//! HAProxy in front of an app, whose servers follow Marathon's events as those of marathon-lb do.
//!
//! Changes go through HAProxy's runtime API: two reloads in quick succession can close its port for a second.

use std::collections::BTreeMap;
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::JoinHandle;
use std::time::Duration;

use serde_json::Value;

use crate::client::{Next, Request, Stream, get};
use crate::process::{Daemon, pdeathsig_command};
use crate::test_env::TestEnv;
use crate::{Marathon, OrFail, eventually};

/// Events after which marathon-lb reads the apps again.
const RELEVANT_EVENTS: [&str; 3] = ["api_post_event", "health_status_changed_event", "status_update_event"];
/// Interval at which the event thread checks whether it must end.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

/// A load balancer. Ends when dropped.
#[derive(Debug)]
pub struct Balancer {
    is_stopping: Arc<AtomicBool>,
    thread: Option<JoinHandle<()>>,
    haproxy: Daemon,
    env: TestEnv,
}

impl Balancer {
    /// Starts a load balancer for the first port of an app, and waits until it listens.
    #[track_caller]
    pub fn start(app: &str, marathon: &Marathon) -> Balancer {
        let env = TestEnv::new();
        let events = Request::new("GET", "/v2/events").header("Accept", "text/event-stream");
        let events = events.events(marathon.address()).or_fail("the events");
        let (file, socket) = (env.dir().join("haproxy.cfg"), env.dir().join("socket"));
        let at = env.socket(0);
        fs::write(&file, configuration(&socket, at)).or_fail("writing haproxy.cfg");
        let mut command = pdeathsig_command("haproxy");
        command.args(["-db", "-f"]).arg(file);
        let mut haproxy = Daemon::start("haproxy", &mut command, &env.dir().join("log"));
        eventually("haproxy listens", || {
            assert!(haproxy.runs(), "{}", haproxy.log());
            TcpStream::connect(at).and(UnixStream::connect(&socket)).ok()
        });
        let mut servers =
            Servers { app: app.to_owned(), marathon: marathon.address(), socket, added: BTreeMap::new() };
        servers.update();
        let is_stopping = Arc::new(AtomicBool::new(false));
        let stop_flag = is_stopping.clone();
        let thread = std::thread::spawn(move || update_servers(&mut servers, &events, &stop_flag));
        Balancer { is_stopping, thread: Some(thread), haproxy, env }
    }

    /// The load balancer's address.
    pub fn address(&self) -> SocketAddr {
        self.env.socket(0)
    }

    /// Its log, which has each change of a server.
    pub fn logs(&self) -> String {
        self.haproxy.log()
    }
}

impl Drop for Balancer {
    fn drop(&mut self) {
        self.is_stopping.store(true, Ordering::SeqCst);
        if let Some(thread) = self.thread.take() {
            let _ = thread.join();
        }
    }
}

/// Updates the servers whenever events report changed instances, until Marathon's event stream ends.
fn update_servers(servers: &mut Servers, events: &Stream, is_stopping: &AtomicBool) {
    while !is_stopping.load(Ordering::SeqCst) {
        let mut is_relevant = false;
        let mut next = events.next(POLL_INTERVAL);
        while let Next::Record(event) = next {
            is_relevant |= RELEVANT_EVENTS.iter().any(|kind| event["eventType"] == *kind);
            // Events that have arrived meanwhile are covered by the same update.
            next = events.next(Duration::ZERO);
        }
        if next == Next::End {
            return;
        }
        if is_relevant {
            servers.update();
        }
    }
}

/// The app's instances in HAProxy.
struct Servers {
    app: String,
    marathon: SocketAddr,
    socket: PathBuf,
    /// Whether each one gets requests, by task ID.
    added: BTreeMap<String, bool>,
}

impl Servers {
    /// A disabled server finishes its open requests.
    fn update(&mut self) {
        let serving = self.fetch_serving();
        for (id, address) in &serving {
            let was_enabled = self.added.insert(id.clone(), true);
            if was_enabled.is_none() {
                send(&self.socket, &format!("add server app/{id} {address}"), "New server registered.");
            }
            if was_enabled != Some(true) {
                send(&self.socket, &format!("enable server app/{id}"), "");
            }
        }
        for (id, is_enabled) in &mut self.added {
            if !serving.contains_key(id) && std::mem::take(is_enabled) {
                send(&self.socket, &format!("disable server app/{id}"), "");
            }
        }
    }

    /// Addresses by task ID.
    fn fetch_serving(&self) -> BTreeMap<String, String> {
        let apps = get(self.marathon, "/v2/apps?embed=apps.tasks").expect(200).json();
        let app = apps["apps"].as_array().into_iter().flatten().find(|app| app["id"] == self.app.as_str());
        let tasks = app.and_then(|app| app["tasks"].as_array()).into_iter().flatten();
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let entry =
            |task: &Value| (text(&task["id"]), format!("{}:{}", text(&task["host"]), task["ports"][0]));
        tasks.filter(|task| is_serving(task)).map(entry).collect()
    }
}

#[track_caller]
fn send(socket: &Path, command: &str, expected: &str) {
    let mut stream = UnixStream::connect(socket).or_fail("HAProxy's socket");
    // HAProxy 2.4 and 2.5 add servers only in this mode.
    stream.write_all(format!("experimental-mode on; {command}\n").as_bytes()).or_fail(command);
    let mut response = String::new();
    stream.read_to_string(&mut response).or_fail(command);
    assert_eq!(response.trim(), expected, "{command}");
}

/// marathon-lb: only running tasks with a passed health check get requests.
fn is_serving(task: &Value) -> bool {
    let mut results = task["healthCheckResults"].as_array().into_iter().flatten();
    task["state"] == "TASK_RUNNING" && results.any(|result| result["alive"] == true)
}

/// Without retries, so that each request to an ended instance fails.
fn configuration(socket: &Path, at: SocketAddr) -> String {
    format!(
        "global
    maxconn 200
    stats socket {} mode 600 level admin
defaults
    mode http
    option http-server-close
    retries 0
    timeout connect 3s
    timeout client 30s
    timeout server 30s
listen app
    bind {at}
    balance roundrobin
",
        socket.display()
    )
}
