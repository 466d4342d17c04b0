//! Runs third-party Mesos and Marathon clients as processes; `integration/clients` lists them.

use std::fs::{self, File};
use std::io::{BufRead, BufReader, Write};
use std::path::{Path, PathBuf};
use std::process::{Child, ChildStdin, Command, Stdio};
use std::sync::mpsc::{self, Receiver};
use std::time::Instant;

use serde_json::{Value, json};

use crate::eventually::default_timeout;
use crate::images::target_dir;
use crate::process::pdeathsig_command;
use crate::{Cluster, OrFail, eventually};

/// The directory into which `integration/clients/install.sh` has installed the clients. Fails the test if it hasn't.
#[track_caller]
pub fn installed() -> PathBuf {
    let dir = target_dir().join("clients");
    assert!(
        dir.join("stamp").is_file(),
        "{} lacks the third-party clients; `make deps` installs them",
        dir.display()
    );
    dir
}

/// The path of the `caddy` binary. A test that uses it is marked `needs root, Caddy`.
#[track_caller]
pub fn caddy() -> PathBuf {
    installed_proxy("caddy")
}

/// A command that runs Traefik with this static and dynamic configuration, written to `dir`. It checks for no updates and
/// sends no statistics. A test that uses it is marked `needs root, Traefik`.
#[track_caller]
pub fn traefik_command(dir: &Path, mut settings: Value, routes: &Value) -> Command {
    // Traefik doesn't accept the extension `.json` for routes, but JSON is valid YAML.
    let routes_file = dir.join("traefik-routes.yml");
    fs::write(&routes_file, routes.to_string()).or_fail(routes_file.display());
    settings["global"] = json!({"checkNewVersion": false, "sendAnonymousUsage": false});
    settings["providers"]["file"] = json!({"filename": routes_file, "watch": false});
    let settings_file = dir.join("traefik.yml");
    fs::write(&settings_file, settings.to_string()).or_fail(settings_file.display());
    let mut command = pdeathsig_command(installed_proxy("traefik"));
    command.arg(format!("--configFile={}", settings_file.display()));
    command
}

/// The directory into which `tools/scripts/deps.sh` installs `caddy` and `traefik`, if it has micromamba.
pub fn proxies_dir() -> PathBuf {
    target_dir().join("clients/proxies/bin")
}

#[track_caller]
fn installed_proxy(name: &str) -> PathBuf {
    let program = proxies_dir().join(name);
    assert!(program.is_file(), "{} is missing; `make deps` installs it with micromamba", program.display());
    program
}

/// The path of our script that drives a client.
pub fn script(name: &str) -> PathBuf {
    Path::new(env!("CARGO_MANIFEST_DIR")).join("clients").join(name)
}

/// A command that runs one of our scripts for Python clients.
pub fn python(clients: &Path, name: &str) -> Command {
    let mut command = pdeathsig_command(clients.join("python/bin/python"));
    // Old client code causes many warnings under today's Python.
    command.args(["-W", "ignore"]).arg(script(name));
    command
}

/// A client's process: commands go in, its events come out, both as lines of JSON. Killed when dropped.
#[derive(Debug)]
pub struct ThirdPartyClient {
    child: Child,
    commands: Option<ChildStdin>,
    lines: Receiver<Value>,
    /// The events so far.
    pub events: Vec<Value>,
    log: PathBuf,
}

impl ThirdPartyClient {
    /// Starts the client in a cluster's directory.
    #[track_caller]
    pub fn start(command: &mut Command, cluster: &Cluster) -> ThirdPartyClient {
        ThirdPartyClient::start_in(command, &cluster.path(""))
    }

    /// Starts the client in a directory, which also gets its log.
    #[track_caller]
    pub fn start_in(command: &mut Command, dir: &Path) -> ThirdPartyClient {
        let log = dir.join("client.err");
        let errors = File::create(&log).or_fail("the client's log");
        command.current_dir(dir).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(errors);
        command.env("TEST_TIMEOUT_MS", default_timeout().as_millis().to_string());
        let mut child = command.spawn().or_fail(format!("starting {command:?}"));
        let commands = child.stdin.take();
        let out = BufReader::new(child.stdout.take().or_fail("a pipe"));
        let (sender, lines) = mpsc::channel();
        std::thread::spawn(move || {
            for line in out.lines().map_while(Result::ok) {
                // Lines that aren't JSON are messages of a library.
                let event =
                    serde_json::from_str(&line).unwrap_or_else(|_| json!({"event": "talk", "line": line}));
                if sender.send(event).is_err() {
                    return;
                }
            }
        });
        ThirdPartyClient { child, commands, lines, events: Vec::new(), log }
    }

    /// Sends a command to the client.
    #[track_caller]
    pub fn send_command(&mut self, command: Value) {
        let commands = self.commands.as_mut().or_fail("a client that accepts commands");
        writeln!(commands, "{command}").or_fail(format!("sending {command}"));
    }

    /// Waits for a line for which `wanted` returns a value.
    #[track_caller]
    pub fn wait_for<T>(&mut self, what: &str, wanted: impl Fn(&Value) -> Option<T>) -> T {
        let start = Instant::now();
        loop {
            match self.lines.recv_timeout(default_timeout().saturating_sub(start.elapsed())) {
                Ok(line) => {
                    self.events.push(line.clone());
                    if let Some(found) = wanted(&line) {
                        return found;
                    }
                }
                Err(end) => panic!("waiting for {what}: {end:?} after\n{}", self.transcript()),
            }
        }
    }

    /// Waits for an event with that name.
    #[track_caller]
    pub fn wait_for_event(&mut self, event: &str) -> Value {
        self.wait_for(event, |line| (line["event"] == event).then(|| line.clone()))
    }

    /// Waits for an update of the task whose id contains `name`, and returns its id.
    #[track_caller]
    pub fn wait_for_state(&mut self, name: &str, state: &str, reason: Option<&str>) -> String {
        self.wait_for(&format!("{name} in {state}"), |line| {
            let id = line["task"].as_str().filter(|id| id.contains(name))?;
            (line["state"] == state && line["reason"].as_str() == reason).then(|| id.to_owned())
        })
    }

    /// Its events so far and its log.
    pub fn transcript(&self) -> String {
        let events: String = self.events.iter().map(|line| format!("{line}\n")).collect();
        format!("{events}----- {}\n{}", self.log.display(), fs::read_to_string(&self.log).unwrap_or_default())
    }

    /// The states of a task in the updates that it received and acknowledged.
    pub fn states(&self, id: &str) -> Vec<&str> {
        let updates = self.events.iter().filter(|line| line["task"] == id && line["acknowledged"] == true);
        updates.filter_map(|line| line["state"].as_str()).collect()
    }

    /// Waits until it has exited successfully.
    #[track_caller]
    pub fn end(&mut self) {
        self.commands = None;
        let status = eventually("the client ends", || self.child.try_wait().or_fail("waiting for a child"));
        assert!(status.success(), "{status}\n{}", self.transcript());
    }
}

impl Drop for ThirdPartyClient {
    fn drop(&mut self) {
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
