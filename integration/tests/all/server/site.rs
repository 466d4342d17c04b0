//! A network with a user's machine, on which servers and agents are started by the commands that the first server prints.

use std::cell::RefCell;
use std::fmt;
use std::time::Duration;

use integration::network::PROGRAMS;
use integration::{CommandOutput, FreshHost, Network, OrFail, require_root_and, within};
use serde_json::Value;

use super::traffic::Https;

/// Timeout of changes that may start ZooKeeper servers and wait for elections.
pub const CHANGE_TIMEOUT: Duration = Duration::from_secs(180);
/// Number of addresses: the user's machine, and the hosts 1 to 7.
const ADDRESSES: u8 = 8;

/// The commands that a first server has printed.
pub struct Printed {
    pub agent: String,
    pub login: String,
    pub server: String,
}

pub struct Site {
    /// The user's machine, which shares its network with the test.
    pub user: FreshHost,
    pub network: Network,
}

/// Starts a new or restored cluster by this command.
#[track_caller]
pub fn start_first_server(host: &mut FreshHost, line: &str) -> Printed {
    let server = host.start(line);
    within(CHANGE_TIMEOUT, "the server has printed the next commands", || {
        let output = server.stdout();
        let find = |start: &str| {
            output.lines().map(str::trim).find(|line| line.starts_with(start)).map(str::to_owned)
        };
        Some(Printed {
            agent: find("tepui agent --join=")?,
            login: find("tepui login --join=")?,
            server: find("tepui server --join=")?,
        })
    })
}

impl Printed {
    #[track_caller]
    pub fn assert_not_logged(&self, hosts: &[&FreshHost]) {
        for command in [&self.agent, &self.login, &self.server] {
            let secret = command.rsplit('.').next().or_fail("the secret of a token");
            assert!(
                hosts.iter().all(|host| !host.log().contains(secret)),
                "a log has the token of {command}"
            );
        }
    }
}

impl Site {
    #[track_caller]
    pub fn new() -> Site {
        require_root_and(&[&PROGRAMS[..], &["curl", "busybox", "jq", "ss"]].concat());
        let network = Network::with_hosts(ADDRESSES);
        Site { user: FreshHost::boot(network.host(0), "laptop"), network }
    }

    /// Boots an empty host with the name `hNUMBER`.
    #[track_caller]
    pub fn host(&self, number: usize) -> FreshHost {
        FreshHost::boot(self.network.host(number), &format!("h{number}"))
    }

    /// Boots a host and starts a command on it.
    #[track_caller]
    pub fn host_with(&self, number: usize, line: &str) -> FreshHost {
        let mut host = self.host(number);
        host.start(line);
        host
    }

    /// The command with which a host joins as an `agent` or a `server`, with a new token.
    #[track_caller]
    pub fn join_command(&self, kind: &str) -> String {
        let token = self.wait_for(&format!("tepui token create {kind}"), |output| output.code == 0);
        format!("tepui {kind} --join={}", token.stdout.trim())
    }

    /// A request of the user to the gateway of a server.
    #[track_caller]
    pub fn api(&self, server: &FreshHost, path: &str) -> Https {
        let token = self.user.run("tepui context token");
        Https::get(&self.user, &format!("https://{}:8000{path}", server.network.ip))
            .with("--oauth2-bearer", &token)
    }

    /// Repeats a command of the user until its output is as expected.
    #[track_caller]
    pub fn wait_for(&self, line: &str, is_expected: impl Fn(&CommandOutput) -> bool) -> CommandOutput {
        let seen = SeenOutputs::default();
        within(CHANGE_TIMEOUT, format_args!("{line}{seen}"), || {
            let output = self.user.try_run(line);
            seen.add(&output);
            is_expected(&output).then_some(output)
        })
    }

    /// Waits until nothing needs attention in a cluster of this size. Three servers must all serve ZooKeeper.
    #[track_caller]
    pub fn wait_until_healthy(&self, size: Size) {
        self.wait_for("tepui status --json", |output| {
            let status: Value = serde_json::from_str(&output.stdout).unwrap_or_default();
            let servers = status["servers"].as_array().map_or(&[][..], Vec::as_slice);
            let serves =
                |server: &Value| server["zookeeper"] == "leader" || server["zookeeper"] == "follower";
            output.code == 0
                && servers.len() == size.servers
                && (size.servers < 3 || servers.iter().all(serves))
                && status["agents"]["ready"] == size.agents
        });
    }

    /// Takes a backup, destroys all servers, and starts an empty host at the address of host 1 from the file.
    #[track_caller]
    pub fn lose_and_restore(&self, servers: Vec<FreshHost>) -> FreshHost {
        self.back_up();
        drop(servers);
        let mut server = self.restore();
        start_first_server(&mut server, "tepui server");
        server
    }

    /// Saves a backup on the user's machine.
    #[track_caller]
    pub fn back_up(&self) {
        self.user.run("umask 077; echo 'correct horse battery' >passphrase");
        self.user.run("tepui backup cluster.backup --passphrase_file=passphrase --force");
    }

    /// Restores the last backup on an empty host at the address of host 1, without starting the server.
    #[track_caller]
    pub fn restore(&self) -> FreshHost {
        let server = self.host(1);
        let files = self.user.path("");
        let files = files.display();
        server.run(&format!("tepui restore {files}/cluster.backup --passphrase_file={files}/passphrase"));
        server
    }
}

#[derive(Clone, Copy)]
pub struct Size {
    pub servers: usize,
    pub agents: usize,
}

/// The different outputs of a repeated command. Shows the last three, newest first: an earlier one may be the cause.
#[derive(Default)]
struct SeenOutputs(RefCell<Vec<String>>);

impl SeenOutputs {
    fn add(&self, output: &CommandOutput) {
        let text = format!("{}{}", output.stderr, output.stdout);
        let mut seen = self.0.borrow_mut();
        if seen.last() != Some(&text) {
            seen.push(text);
        }
    }
}

impl fmt::Display for SeenOutputs {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let seen = self.0.borrow();
        let mut outputs = ["last output", "before", "before"].into_iter().zip(seen.iter().rev());
        outputs.try_for_each(|(label, text)| write!(f, "\n{label}: {}", text.trim_end()))
    }
}
