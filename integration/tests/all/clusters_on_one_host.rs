//! Several clusters and agents on one host: none uses resources of another.

use std::collections::BTreeSet;
use std::net::SocketAddr;

use integration::client::Request;
use integration::cluster::binary;
use integration::process::{Daemon, pdeathsig_command};
use integration::test_env::TestEnv;
use integration::{Network, OrFail, TestCommand, eventually, needs};
use rustix::process::Signal;

/// Starts `tepui dev` with its state in a directory of this name, and waits for its agent.
fn start_dev(env: &TestEnv, name: &str) -> (Daemon, SocketAddr) {
    let mut command = pdeathsig_command(binary());
    command.args(["dev", "--ensemble=false"]).arg(format!("--work_dir={}", env.dir().join(name).display()));
    let mut start_dev = Daemon::start(name, &mut command, &env.dir().join(format!("{name}.log")));
    let master = eventually("its agent is registered", || {
        assert!(start_dev.runs(), "{}", start_dev.log());
        let log = start_dev.log();
        let master = log.lines().rev().find_map(|line| line.strip_prefix("master http://"))?;
        let master: SocketAddr = master.split(' ').next()?.parse().ok()?;
        (agents(master).len() == 1).then_some(master)
    });
    (start_dev, master)
}

/// The addresses of the active agents, as the master reports them.
fn agents(master: SocketAddr) -> BTreeSet<String> {
    let reply = Request::new("GET", "/slaves").send(master).ok().filter(|reply| reply.status == 200);
    let Some(reply) = reply else { return BTreeSet::new() };
    let agents = reply.json()["slaves"].as_array().cloned().unwrap_or_default();
    let active = agents.iter().filter(|agent| agent["active"] == true);
    active
        .filter_map(|agent| Some(agent["pid"].as_str()?.trim_start_matches("slave(1)@").to_owned()))
        .collect()
}

fn run_hello(env: &TestEnv, master: SocketAddr) {
    let master = format!("--master={master}");
    let run = TestCommand::start(
        pdeathsig_command(binary()).args(["run", "--quiet", &master, "--", "echo", "hello"]),
        env.dir(),
    );
    assert_eq!(run.wait().expect(0).stdout, "hello\n");
}

#[test]
#[ignore = "needs root"]
fn development_clusters_run_side_by_side() {
    needs!();
    let env = TestEnv::new();
    let (mut first, first_master) = start_dev(&env, "first");
    let (mut second, second_master) = start_dev(&env, "second");
    assert_ne!(first_master, second_master);
    // A port that the user gives is not replaced by another one. If another cluster has it, the command fails and
    // changes nothing there.
    let port = format!("--port={}", first_master.port());
    let directory = format!("--work_dir={}", env.dir().join("third").display());
    let refused = TestCommand::start(pdeathsig_command(binary()).args(["dev", &port, &directory]), env.dir())
        .wait()
        .expect(1);
    assert!(refused.stderr.contains(&port), "{}", refused.stderr);
    let agent = agents(first_master).pop_first().or_fail("an agent");
    let port = format!("--agent_port={}", agent.rsplit(':').next().or_fail("a port"));
    let refused = TestCommand::start(pdeathsig_command(binary()).args(["dev", &port, &directory]), env.dir())
        .wait()
        .expect(1);
    assert!(refused.stderr.contains(&port), "{}", refused.stderr);
    run_hello(&env, first_master);
    run_hello(&env, second_master);
    second.signal(Signal::INT);
    assert!(second.wait().success(), "{}", second.log());
    run_hello(&env, first_master);
    // A killed cluster gets its old port again.
    first.kill();
    let (mut first, again) = start_dev(&env, "first");
    assert_eq!(again, first_master);
    run_hello(&env, again);
    first.signal(Signal::INT);
    assert!(first.wait().success(), "{}", first.log());
}

/// Each host has its own 127.0.0.1.
#[test]
#[ignore = "needs root"]
fn agents_on_several_hosts_need_no_address_flag() {
    needs!("ip", "nft", "nsenter", "unshare");
    for address in [None, Some("0.0.0.0")] {
        let (network, env) = (Network::with_hosts(2), TestEnv::new());
        let hosts = [network.host(0), network.host(1)];
        let file = |name: &str| env.dir().join(name);
        let listen = address.map(|ip| [format!("--ip={ip}"), "--insecure".to_owned()]);
        let mut command = hosts[0].command(binary());
        command.args(["master", "--insecure"]).arg(format!("--work_dir={}", file("master").display()));
        command.arg(format!("--ip={}", address.map_or(hosts[0].ip.to_string(), str::to_owned)));
        let _master = Daemon::start("master", &mut command, &file("master.log"));
        let master = hosts[0].socket(5050);
        let mut running = Vec::new();
        let mut expected = BTreeSet::new();
        for (number, host) in hosts.iter().enumerate() {
            let name = format!("agent{number}");
            let mut command = host.command(binary());
            command.arg("agent").arg(format!("--master={master}")).args(listen.iter().flatten());
            command.arg(format!("--work_dir={}", file(&name).display()));
            command.arg(format!("--runtime_dir={}", file(&format!("{name}-run")).display()));
            command.arg(format!("--cgroups_root={}", env.name())).arg("--registration_backoff_factor=10ms");
            running.push(Daemon::start(&name, &mut command, &file(&format!("{name}.log"))));
            // An agent that listens only on the loopback interface can only be reached from its own host.
            let is_local = number == 0 && address.is_none();
            expected.insert(if is_local {
                "127.0.0.1:5051".to_owned()
            } else {
                host.socket(5051).to_string()
            });
            eventually("all agents so far are registered", || (agents(master) == expected).then_some(()));
        }
        let redirect = Request::new("GET", "/redirect").send(master).or_fail("asking for the leader");
        assert_eq!(redirect.header("location"), Some(format!("//{master}").as_str()));
    }
}
