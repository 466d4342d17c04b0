//! A small network of test hosts: one network namespace for each host, a switch between them, and connections that can
//! be cut in either direction.
//!
//! The machine's own network isn't changed: hosts and switch have their own namespaces, which end with the processes
//! that hold them, even if a whole test run is killed. The test itself runs on the first host.

use std::fs::{self, File};
use std::net::{Ipv4Addr, SocketAddr};
use std::os::fd::AsFd;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::thread;

use rustix::thread::{LinkNameSpaceType, move_into_link_name_space};

use crate::leftovers::processes_with;
use crate::process::{Daemon, check_output, pdeathsig_command};
use crate::test_env::TestEnv;
use crate::{OrFail, eventually};

/// The network namespace of the calling thread.
const OWN_NAMESPACE: &str = "/proc/thread-self/ns/net";
/// Firewall rules that drop packets from the senders in the set `cut`.
const FIREWALL_RULES: &str = "add table ip faults; add set ip faults cut { type ipv4_addr; }; \
     add chain ip faults input { type filter hook input priority 0; }; \
     add rule ip faults input ip saddr @cut drop";

/// Value of `tcp_retries2`: how often TCP resends a segment before it gives up the connection, here after some ten
/// seconds. With the default, connections that were cut for a minute would wait for most of another minute before they
/// try again.
const TCP_RETRIES: u32 = 5;

/// Programs that such a network needs.
pub const PROGRAMS: [&str; 4] = ["ip", "nft", "nsenter", "unshare"];

/// A host of the network.
#[derive(Clone, Debug)]
pub struct Host {
    pub ip: Ipv4Addr,
    namespace: PathBuf,
}

/// Hosts that reach each other until a test cuts them off. All of it ends when this is dropped.
#[derive(Debug)]
pub struct Network {
    hosts: Vec<Host>,
    /// Processes that hold the namespaces open.
    _holders: Vec<Daemon>,
    /// The original network namespace of the test's thread.
    original_namespace: File,
    _env: TestEnv,
}

/// Whether the calling thread has left the network namespace of the test runner.
pub(crate) fn is_on_test_host() -> bool {
    let runner = fs::read_link(format!("/proc/{}/ns/net", std::os::unix::process::parent_id()));
    runner.is_ok_and(|runner| runner != fs::read_link(OWN_NAMESPACE).or_fail(OWN_NAMESPACE))
}

impl Host {
    /// The network of a running process, as a host with this address.
    pub fn of_process(pid: u32, ip: Ipv4Addr) -> Host {
        Host { ip, namespace: PathBuf::from(format!("/proc/{pid}/ns/net")) }
    }

    /// The network of a running task's container, as a host with this address. No other task on this machine may have
    /// the id.
    #[track_caller]
    pub fn of_task(id: &str, ip: Ipv4Addr) -> Host {
        let processes = processes_with(&format!("MESOS_TASK_ID={id}")).into_iter();
        // The first process lasts as long as the container.
        let first = processes.min_by_key(|(_, start_time)| *start_time);
        Host::of_process(first.or_fail(format!("a process of {id}")).0, ip)
    }

    /// An address on this host.
    pub fn socket(&self, port: u16) -> SocketAddr {
        SocketAddr::from((self.ip, port))
    }

    /// A command that runs in this host's network, and otherwise where the test is. (`ip netns exec` would mount a /sys
    /// without cgroups.)
    pub fn command(&self, program: impl AsRef<Path>) -> Command {
        let mut command = pdeathsig_command("nsenter");
        command.arg(format!("--net={}", self.namespace.display())).arg("--").arg(program.as_ref());
        command
    }

    /// Moves the calling thread to this host, with every process that it starts from now on.
    #[track_caller]
    pub fn enter(&self) {
        enter(&File::open(&self.namespace).or_fail("the namespace of a host"));
    }

    /// Runs a function on this host, in a thread of its own.
    #[track_caller]
    pub fn run<T: Send>(&self, act: impl FnOnce() -> T + Send) -> T {
        let act = || {
            self.enter();
            act()
        };
        thread::scope(|scope| scope.spawn(act).join()).or_fail("something on another host")
    }

    /// Runs a shell script on this host, requires success and returns its output.
    #[track_caller]
    pub fn shell(&self, script: &str) -> String {
        check_output(self.command("sh").args(["-ec", script]))
    }

    /// Network devices, routes and firewall tables that this host has because of containers, one a line.
    #[track_caller]
    pub fn container_leftovers(&self) -> String {
        let all = self.shell("ip -oneline link; ip route show table all; nft list tables");
        let found = all.lines().filter(|line| line.contains("tepui") || line.contains("10.215."));
        found.collect::<Vec<_>>().join("\n")
    }

    /// Connects this host directly with another one, without a switch between them. `ips` are their addresses there.
    #[track_caller]
    pub fn connect(&self, other: &Host, ips: [Ipv4Addr; 2]) {
        self.shell(&format!(
            "ip link add direct type veth peer name direct netns {}; ip address add {}/30 dev direct; \
             ip link set direct up",
            other.namespace.display(),
            ips[0]
        ));
        other.shell(&format!("ip address add {}/30 dev direct; ip link set direct up", ips[1]));
    }

    fn filter(&self, rules: &str) {
        check_output(self.command("nft").arg(rules));
    }
}

impl Network {
    /// Creates up to 250 hosts that reach each other, and moves the calling thread to the first one.
    #[track_caller]
    pub fn with_hosts(hosts: u8) -> Network {
        let env = TestEnv::new();
        let original_namespace = File::open(OWN_NAMESPACE).or_fail(OWN_NAMESPACE);
        let mut holders: Vec<Daemon> = (0..=hosts).map(|_| hold_namespace(&env)).collect();
        let switch = Host::of_process(holders[0].pid(), Ipv4Addr::UNSPECIFIED);
        switch.shell("ip link add switch type bridge; ip link set switch up");
        let hosts = (1..=hosts).map(|number| {
            let ip = Ipv4Addr::new(10, 213, 0, number);
            let host = Host::of_process(holders[usize::from(number)].pid(), ip);
            host.shell(&format!(
                "ip link set lo up; ip link add eth0 type veth peer name h{number} netns {}; \
                 ip address add {}/24 dev eth0; ip link set eth0 up; \
                 echo {TCP_RETRIES} >/proc/sys/net/ipv4/tcp_retries2",
                holders[0].pid(),
                host.ip
            ));
            switch.shell(&format!("ip link set h{number} master switch up"));
            host.filter(FIREWALL_RULES);
            host
        });
        let hosts: Vec<Host> = hosts.collect();
        hosts[0].enter();
        holders.iter_mut().for_each(|holder| assert!(holder.runs(), "{}", holder.log()));
        Network { hosts, _holders: holders, original_namespace, _env: env }
    }

    /// One of the hosts. The first is the test's own.
    pub fn host(&self, number: usize) -> Host {
        self.hosts[number].clone()
    }

    /// Drops all packets from `from` to `to` from now on, without an error to the sender.
    #[track_caller]
    pub fn drop_packets(&self, from: &[Host], to: &[Host]) {
        // nftables rejects an empty list of elements.
        if from.is_empty() {
            return;
        }
        let senders: Vec<String> = from.iter().map(|host| host.ip.to_string()).collect();
        for host in to {
            host.filter(&format!("add element ip faults cut {{ {} }}", senders.join(", ")));
        }
    }

    /// Cuts the network between two groups of hosts, in both directions.
    #[track_caller]
    pub fn partition(&self, these: &[Host], those: &[Host]) {
        self.drop_packets(these, those);
        self.drop_packets(those, these);
    }

    /// Ends all cuts: all hosts reach each other again.
    #[track_caller]
    pub fn heal(&self) {
        self.hosts.iter().for_each(|host| host.filter("flush set ip faults cut"));
    }
}

impl Drop for Network {
    fn drop(&mut self) {
        enter(&self.original_namespace);
    }
}

/// Starts a process that only holds a new network namespace.
fn hold_namespace(env: &TestEnv) -> Daemon {
    let test_namespace = fs::read_link(OWN_NAMESPACE).or_fail(OWN_NAMESPACE);
    let mut command = pdeathsig_command("unshare");
    command.args(["--net", "--", "sleep", "infinity"]);
    let mut holder = Daemon::start("the holder of a network", &mut command, &env.dir().join("holders.log"));
    let namespace = Host::of_process(holder.pid(), Ipv4Addr::UNSPECIFIED).namespace;
    eventually("a network namespace", || {
        assert!(holder.runs(), "no network namespace can be made: {}", holder.log());
        fs::read_link(&namespace).is_ok_and(|now| now != test_namespace).then_some(())
    });
    holder
}

fn enter(namespace: &File) {
    move_into_link_name_space(namespace.as_fd(), Some(LinkNameSpaceType::Network))
        .or_fail("entering a network namespace");
}
