//! The hosts of the cluster, which all start with the release's binary.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Instant;
use std::{env, fs};

use integration::cluster::binary;
use integration::{FreshHost, OrFail, within};

use crate::server::site::{CHANGE_TIMEOUT, Site, Size, start_first_server};

pub const SERVERS: usize = 3;
pub const AGENTS: usize = 2;
const SIZE: Size = Size { servers: SERVERS, agents: AGENTS };

pub struct Cluster<'a> {
    pub site: &'a Site,
    pub servers: Vec<FreshHost>,
    /// Their hostnames are `a0` and `a1`.
    pub agents: Vec<FreshHost>,
    /// The number of the current step, from 1.
    pub step: usize,
    old_servers: BTreeSet<usize>,
    started: Instant,
}

pub fn released_binary() -> PathBuf {
    let path = env::var_os("TEST_RELEASED_BIN").or_fail("TEST_RELEASED_BIN, which `make test-upgrade` sets");
    fs::canonicalize(&path).or_fail(path.display())
}

fn server_command(command: &str) -> String {
    format!("echo $$ >service.pid; exec {command}")
}

fn agent_command(command: &str, agent: usize) -> String {
    format!("{} --hostname=a{agent} --resources='cpus:8;mem:4096;disk:4096'", server_command(command))
}

/// Waits until the server or agent of a host runs this binary.
#[track_caller]
fn wait_for_binary(host: &FreshHost, program: &Path) {
    let line = format!("test /proc/$(cat service.pid)/exe -ef '{}'", program.display());
    within(CHANGE_TIMEOUT, &line, || (host.try_run(&line).code == 0).then_some(()));
}

/// Does what the package does: replaces the binary, stops the service's own process with SIGTERM, and starts it again.
#[track_caller]
fn upgrade(host: &mut FreshHost, command: &str) {
    wait_for_binary(host, &released_binary());
    host.install(&binary());
    host.run("kill $(cat service.pid)");
    within(CHANGE_TIMEOUT, "the release's process has exited", || {
        (host.try_run("kill -0 $(cat service.pid)").code != 0).then_some(())
    });
    host.start(command);
    wait_for_binary(host, &binary());
}

impl<'a> Cluster<'a> {
    pub fn start(site: &'a Site) -> Cluster<'a> {
        let started = Instant::now();
        let release = released_binary();
        let boot = |number: usize| {
            let mut host = site.host(number);
            host.start_wireguard();
            host.install(&release);
            // Service addresses need a route that covers them.
            host.network.shell("ip route replace default dev eth0");
            host
        };
        site.user.install(&release);
        let mut servers: Vec<FreshHost> = (1..=SERVERS).map(boot).collect();
        let mut agents: Vec<FreshHost> = (SERVERS + 1..=SERVERS + AGENTS).map(boot).collect();
        let printed = start_first_server(&mut servers[0], &server_command("tepui server"));
        for server in &mut servers[1..] {
            server.start(&server_command(&printed.server));
        }
        for (agent, host) in agents.iter_mut().enumerate() {
            host.start(&agent_command(&printed.agent, agent));
        }
        site.user.run(&printed.login);
        site.wait_until_healthy(SIZE);
        Cluster { site, servers, agents, step: 0, old_servers: (0..SERVERS).collect(), started }
    }

    pub fn begin_step(&mut self, name: &str) {
        self.step += 1;
        self.log(&format!("== step {}: {name}", self.step));
    }

    /// Adds a line to the output of the test.
    pub fn log(&self, text: &str) {
        println!("{:>6.1} s  {text}", self.started.elapsed().as_secs_f64());
    }

    /// Runs a shell line of the user once, and requires success.
    #[track_caller]
    pub fn run(&self, line: &str) -> String {
        self.log(line);
        self.site.user.run(line)
    }

    /// A server that still runs the release. The leader comes last.
    pub fn next_server(&self) -> Option<usize> {
        let leader = self.site.user.run("tepui status --json | jq -er .leader");
        let is_leader = |server: &usize| self.servers[*server].network.ip.to_string() == leader;
        assert!((0..SERVERS).any(|server| is_leader(&server)), "the leader {leader} is not a server");
        self.old_servers.iter().copied().min_by_key(is_leader)
    }

    pub fn upgrade_server(&mut self, server: usize) {
        upgrade(&mut self.servers[server], &server_command("tepui server"));
        self.old_servers.remove(&server);
        // The manual waits for nothing else, so this must be enough for the next server's restart.
        self.site.wait_for("tepui status", |output| output.code == 0);
    }

    pub fn upgrade_agent(&mut self, agent: usize) {
        let before = self.last_registration(agent);
        upgrade(&mut self.agents[agent], &agent_command("tepui agent", agent));
        within(CHANGE_TIMEOUT, format!("a{agent} has reregistered"), || {
            (self.last_registration(agent) > before).then_some(())
        });
        self.site.wait_until_healthy(SIZE);
    }

    /// When an agent last reregistered with the leading master, if it has.
    fn last_registration(&self, agent: usize) -> Option<f64> {
        let page = self.site.api(&self.servers[0], "/mesos/slaves").send().text;
        let page: serde_json::Value = serde_json::from_str(&page).or_fail(&page);
        let hostname = format!("a{agent}");
        page["slaves"].as_array()?.iter().find(|entry| entry["hostname"] == hostname)?["reregistered_time"]
            .as_f64()
    }

    pub fn upgrade_cli(&self) {
        self.site.user.install(&binary());
    }
}
