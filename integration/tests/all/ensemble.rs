//! `tepui ensemble`: real ZooKeeper servers, each started with one command on a host of its own. They lose their disks and
//! are replaced while masters use them.

use std::fs;
use std::net::TcpStream;
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;

use integration::client::{Request, get};
use integration::cluster::binary;
use integration::masters::leads;
use integration::process::{CommandOutput, Daemon, TestCommand, pdeathsig_command};
use integration::test_env::TestEnv;
use integration::zookeeper::Client;
use integration::{Host, Network, OrFail, eventually, needs, within};
use rustix::process::Signal;
use serde_json::{Value, json};

/// Time for several Java processes to start on a busy machine.
const START_TIMEOUT: Duration = Duration::from_secs(60);
/// Flags with which servers start and elect a leader quickly.
const FAST: [&str; 4] = [
    "--tick_time=500ms",
    "--heap_size=128MB",
    "--zookeeper_log_level=warn",
    "--java_options=-Xshare:auto -XX:TieredStopAtLevel=1 -XX:+UseSerialGC",
];

/// Members on hosts of their own, each with its data directory.
struct Members {
    hosts: Vec<Host>,
    members: Vec<Option<Daemon>>,
    env: TestEnv,
}

impl Members {
    /// Starts a member on each of the first three hosts, all with the same flags, and waits until all serve.
    #[track_caller]
    fn start(network: &Network, hosts: usize) -> Members {
        let hosts: Vec<Host> = (0..hosts).map(|number| network.host(number)).collect();
        let members = hosts.iter().map(|_| None).collect();
        let mut all = Members { hosts, members, env: TestEnv::new() };
        (0..3).for_each(|member| all.run(member, &[0, 1, 2]));
        let node = all.create_node();
        (0..3).for_each(|member| all.wait_for(member, &node));
        all
    }

    fn ip(&self, member: usize) -> String {
        self.hosts[member].ip.to_string()
    }

    fn list(&self, members: &[usize]) -> String {
        format!("--servers={}", members.iter().map(|member| self.ip(*member)).collect::<Vec<_>>().join(","))
    }

    fn data_dir(&self, member: usize) -> PathBuf {
        self.env.dir().join(format!("data{member}"))
    }

    fn data_dir_flag(&self, member: usize) -> String {
        format!("--data_dir={}", self.data_dir(member).display())
    }

    /// Starts a member with this list of servers.
    fn run(&mut self, member: usize, servers: &[usize]) {
        let mut command = self.hosts[member].command(binary());
        command.args(["ensemble", &self.list(servers), &self.data_dir_flag(member)]).args(FAST);
        let log = self.env.dir().join(format!("log{member}"));
        self.members[member] = Some(Daemon::start("tepui ensemble", &mut command, &log));
    }

    /// Kills a member and removes its disk.
    fn lose(&mut self, member: usize) {
        self.members[member] = None;
        // Its server ends a moment later.
        eventually("the data can be removed", || fs::remove_dir_all(self.data_dir(member)).ok());
    }

    /// Ends a member in order.
    #[track_caller]
    fn stop(&mut self, member: usize) {
        let mut daemon = self.members[member].take().or_fail("a member that runs");
        daemon.signal(Signal::TERM);
        assert!(daemon.wait().success(), "{}", daemon.log());
    }

    /// Creates a node with the first server that accepts it, and returns its name.
    #[track_caller]
    fn create_node(&self) -> String {
        let create = |host: &Host| Client::connect(host.socket(2181)).ok()?.create_sequential("/test-").ok();
        let path =
            within(START_TIMEOUT, "the ensemble accepts changes", || self.hosts.iter().find_map(create));
        path.trim_start_matches('/').to_owned()
    }

    /// Waits until a member's own server has that node.
    #[track_caller]
    fn wait_for(&self, member: usize, node: &str) {
        within(START_TIMEOUT, format!("server {member} has the data"), || {
            let nodes = Client::connect(self.hosts[member].socket(2181)).ok()?.children("/").ok()?;
            nodes.iter().any(|name| name == node).then_some(())
        });
    }

    /// Runs a subcommand on the first host.
    fn command(&self, arguments: &[&str]) -> CommandOutput {
        ensemble(arguments, &self.env)
    }
}

impl Drop for Members {
    fn drop(&mut self) {
        if std::thread::panicking() {
            for daemon in self.members.iter().flatten() {
                let log = daemon.log();
                let lines: Vec<&str> = log.lines().collect();
                eprintln!("----- a member\n{}", lines[lines.len().saturating_sub(60)..].join("\n"));
            }
        }
    }
}

/// Runs `tepui ensemble` with these arguments until it ends.
fn ensemble(arguments: &[&str], env: &TestEnv) -> CommandOutput {
    let mut command = pdeathsig_command(binary());
    TestCommand::start(command.arg("ensemble").args(arguments), env.dir()).wait()
}

/// Everything that a command has printed.
fn printed(output: &CommandOutput) -> String {
    format!("{}{}", output.stdout, output.stderr)
}

/// Starts a master on a host with an ensemble on these servers.
fn start_master(host: &Host, servers: &[Host], env: &TestEnv) -> Daemon {
    let servers: Vec<String> = servers.iter().map(|server| server.socket(2181).to_string()).collect();
    let mut command: Command = host.command(binary());
    command.args(["master", "--insecure"]).arg(format!("--ip={}", host.ip));
    command.arg(format!("--zk=zk://{}/mesos", servers.join(",")));
    Daemon::start("tepui master", &mut command, &env.dir().join(format!("master-{}", host.ip)))
}

#[test]
#[ignore = "needs root"]
fn ensemble_members_are_replaced_after_disk_loss_without_failover() {
    needs!("java", "ip", "nft", "nsenter", "unshare");
    let network = Network::with_hosts(4);
    let mut members = Members::start(&network, 4);
    let masters = [0, 1].map(|host| start_master(&members.hosts[host], &members.hosts[..3], &members.env));
    eventually("a master leads", || {
        members.hosts[..2].iter().any(|host| leads(host.socket(5050))).then_some(())
    });

    // A member comes back with an empty disk and copies all data.
    let before = members.create_node();
    members.lose(2);
    let during = members.create_node();
    members.run(2, &[0, 1, 2]);
    for node in [&before, &during] {
        members.wait_for(2, node);
    }

    // Its host fails for good, and another one takes its place.
    members.lose(2);
    let (old, new, data_dir) = (members.ip(2), members.ip(3), members.data_dir_flag(0));
    let unknown = members.command(&["replace", "10.213.0.99", &new, &data_dir]).expect(1);
    assert!(printed(&unknown).contains("is not a member; the members are"), "{unknown:?}");
    let replaced = members.command(&["replace", &old, &new, &data_dir]).expect(0);
    assert!(printed(&replaced).contains(&new), "{replaced:?}");
    members.run(3, &[0, 1, 3]);
    members.wait_for(3, &during);
    let status = members.command(&["status", &members.list(&[0, 1])]).expect(0);
    assert!(status.stdout.contains(&new) && !status.stdout.contains(&old), "{status:?}");

    // The first leader led all the time.
    let logs = masters.iter().map(Daemon::log).collect::<String>();
    assert_eq!(logs.matches(" leading epoch=").count(), 1, "{logs}");
    assert!(!logs.contains("this master stopped leading"), "{logs}");
}

#[test]
#[ignore = "needs root"]
fn ensemble_that_lost_most_disks_waits_for_a_restore() {
    needs!("java", "ip", "nft", "nsenter", "unshare");
    let network = Network::with_hosts(3);
    let mut members = Members::start(&network, 3);
    let saved = members.create_node();
    let backup = members.env.dir().join("backup.tar.gz").display().to_string();
    members.wait_for(0, &saved);
    members.command(&["backup", &backup, &members.data_dir_flag(0)]).expect(0);

    [1, 2].into_iter().for_each(|member| members.lose(member));
    // An empty server starts to join as long as another one still reports that it serves.
    within(START_TIMEOUT, "the last server notices that it has no majority", || {
        Client::connect(members.hosts[0].socket(2181)).is_err().then_some(())
    });
    [1, 2].into_iter().for_each(|member| members.run(member, &[0, 1, 2]));
    within(START_TIMEOUT, "the loss is reported", || {
        let status = members.command(&["status", &members.list(&[0, 1, 2])]);
        (status.code == 1 && printed(&status).contains("2 of 3 servers have lost their data")).then_some(())
    });
    assert!(Client::connect(members.hosts[1].socket(2181)).is_err(), "an empty server accepts clients");

    (0..3).for_each(|member| members.stop(member));
    let refused = members.command(&["restore", &backup, &members.data_dir_flag(0)]).expect(1);
    assert!(refused.stderr.contains("--force"), "{refused:?}");
    for member in 0..3 {
        members.command(&["restore", &backup, "--force", &members.data_dir_flag(member)]).expect(0);
        members.run(member, &[0, 1, 2]);
    }
    (0..3).for_each(|member| members.wait_for(member, &saved));
}

#[test]
#[ignore = "needs root"]
fn single_server_serves_the_exhibitor_api_and_stops_cleanly() {
    needs!("java");
    let env = TestEnv::new();
    let (client, http) = (env.socket(0), env.socket(1));
    let (ip, data_dir) =
        (client.ip().to_string(), format!("--data_dir={}", env.dir().join("data").display()));
    let servers = format!("--servers={ip}");
    let ports = [format!("--client_port={}", client.port()), format!("--http_port={}", http.port())];
    let mut command = pdeathsig_command(binary());
    command.args(["ensemble", &servers, &data_dir, &format!("--http_address={ip}")]).args(&ports).args(FAST);
    let mut member = Daemon::start("tepui ensemble", &mut command, &env.dir().join("log"));
    within(START_TIMEOUT, "the server serves", || {
        assert!(member.runs(), "{}", member.log());
        Request::new("GET", "/health").send(http).ok().filter(|reply| reply.status == 200)
    });

    let serving = json!([{"hostname": ip, "code": 3, "description": "serving", "isLeader": true}]);
    assert_eq!(get(http, "/exhibitor/v1/cluster/status").json(), serving);
    let list = "/exhibitor/v1/cluster/list";
    assert_eq!(get(http, list).json(), json!({"servers": [ip], "port": client.port()}));
    let form = Request::new("GET", list).header("Accept", "application/x-www-form-urlencoded");
    let form = form.send(http).or_fail("a list");
    assert_eq!(form.text(), format!("count=1&server0={ip}&port={}", client.port()));
    let state = get(http, "/exhibitor/v1/cluster/state").json();
    assert_eq!((&state["description"], &state["isLeader"]), (&json!("serving"), &json!(true)));
    let wrapped: Value = get(http, &format!("/exhibitor/v1/cluster/state/{ip}")).json();
    assert_eq!((&wrapped["response"], &wrapped["success"]), (&state, &json!(true)));
    assert_eq!(get(http, "/metrics/snapshot").json()["ensemble/serving"], 1.0);

    let second = ensemble(&[&servers, &ports[0], "--http_port=0", &data_dir], &env).expect(1);
    assert!(second.stderr.contains("in use by another `tepui ensemble`"), "{second:?}");
    let status = ensemble(&["status", &data_dir], &env).expect(0);
    assert!(status.stdout.contains("standalone"), "{status:?}");

    // ZooKeeper accepts 60 connections from one address, so it now refuses the probes.
    let mut held = Vec::new();
    within(START_TIMEOUT, "the connection limit is reported", || {
        held.extend((0..64).map_while(|_| Client::connect(client).ok()));
        member.log().contains("refuses further connections").then_some(())
    });
    assert_eq!(get(http, "/health").status, 200);

    member.signal(Signal::TERM);
    assert!(member.wait().success(), "{}", member.log());
    assert!(TcpStream::connect(client).is_err(), "ZooKeeper still runs");
    ensemble(&["status", &data_dir], &env).expect(1);
}

#[test]
fn wrong_arguments_and_files_are_explained() {
    let env = TestEnv::new();
    let data_dir = format!("--data_dir={}", env.dir().join("none").display());
    let text = env.dir().join("text");
    fs::write(&text, "no backup").or_fail("writing a file");
    let (text, backup) = (text.display().to_string(), env.dir().join("backup").display().to_string());
    let closed = format!("--servers={}", env.socket(0));
    for (arguments, code, expected) in [
        (vec!["--servers=127.0.0.1,127.0.0.2", &data_dir], 2, "--id=N"),
        (vec!["--servers=127.0.0.1,127.0.0.1", &data_dir], 2, "is listed twice"),
        (vec!["--zookeeper_settings=dataDir=/x", &data_dir], 2, "set by tepui"),
        (vec!["--zookeeper=/nowhere", &data_dir], 1, "there is no ZooKeeper in /nowhere"),
        (vec!["backup", &backup, &data_dir], 1, "has no data of a ZooKeeper server"),
        (vec!["restore", &text, &data_dir], 1, "is not a backup of an ensemble"),
        (vec!["replace", "127.0.0.1", "127.0.0.2", &data_dir], 1, "is not the data directory of a member"),
        (vec!["status", &closed], 1, "the ensemble has no quorum"),
    ] {
        let output = ensemble(&arguments, &env).expect(code);
        assert!(printed(&output).contains(expected), "{arguments:?}: {output:?}");
    }
}
