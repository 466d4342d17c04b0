//! Benchmark of overlay networks: the time that one adds to the start of a task, and the throughput of a TCP stream between
//! containers on two hosts. The hosts are network namespaces of this machine, each with an agent. Two more are connected
//! by a bare veth and by plain VXLAN over it, for comparison. The agents' hosts are connected by a switch at first, and
//! then by such a veth, too.

mod encrypted;
mod stream;

use std::net::Ipv4Addr;
use std::time::{Duration, Instant};

use anyhow::{Context, Result};
use integration::images::busybox;
use integration::task::{program, task_in};
use integration::{Host, Nodes, Options, Scheduler};
use serde_json::{Value, json};

use self::stream::{Link, throughputs};
use crate::figures::{Figures, Limits, millis, percentile};

const ROUNDS: usize = 60;
const WARM_UP: usize = 5;
/// A start in an overlay network, as a multiple of one in the host's network.
const MAX_START_RATIO: Limits = Limits { aim: 1.35, bound: 1.8 };

const STREAM_BYTES: usize = 512 << 20;
const MIN_VXLAN_RATIO: Limits = Limits { aim: 0.8, bound: 0.6 };
/// Addresses of the hosts that are connected directly.
const DIRECT: [Ipv4Addr; 2] = [Ipv4Addr::new(10, 212, 0, 1), Ipv4Addr::new(10, 212, 0, 2)];
/// Addresses inside a plain VXLAN network.
const VXLAN: [Ipv4Addr; 2] = [Ipv4Addr::new(10, 211, 0, 1), Ipv4Addr::new(10, 211, 0, 2)];

pub fn run(figures: &mut Figures) -> Result<()> {
    run_unencrypted(figures)?;
    encrypted::run(figures)
}

fn run_unencrypted(figures: &mut Figures) -> Result<()> {
    let nodes = Nodes::start(2, 2, Options::default());
    nodes.master.cli(&["network", "create", "bench", "--subnet=10.0.0.0/24"]).wait().expect(0);
    let layout = nodes.master.path("layout");
    busybox().write(&layout);
    let mut tasks = Tasks { scheduler: nodes.master.scheduler(), image: format!("oci:{}", layout.display()) };
    // With these the network is in place on both hosts.
    let (agent, near) = tasks.start_sleeper("near", |_| true)?;
    let (_, far) = tasks.start_sleeper("far", |offer| offer["agent_id"] != agent)?;

    let mut samples: [Vec<Duration>; 2] = Default::default();
    for round in 0..ROUNDS + WARM_UP {
        for (all, is_named) in samples.iter_mut().zip([false, true]) {
            let time = tasks.time_start(&format!("true-{round}-{is_named}"), &agent, is_named);
            if round >= WARM_UP {
                all.push(time);
            }
        }
    }
    let [plain, named] = samples.map(|all| percentile(&all, 50));
    figures.note("ACCEPT to TASK_RUNNING in the host's network: p50", &millis(plain));
    figures.note("the same in an overlay network: p50", &millis(named));
    figures.at_most(
        "start in an overlay network: ratio to the host's",
        named.div_duration_f64(plain),
        MAX_START_RATIO,
    );

    let direct = [nodes.network.host(3), nodes.network.host(4)];
    direct[0].connect(&direct[1], DIRECT);
    // Test hosts have firewall rules, containers have none.
    direct.iter().for_each(|host| _ = host.shell("nft flush ruleset"));
    let vxlan = plain_vxlan(direct.each_ref(), "direct", DIRECT);
    let [from, mut to] = direct;
    to.ip = DIRECT[1];
    let veth = Link { from, to };
    let overlay = Link { from: near, to: far };
    let [bare, switched] = throughputs([&veth, &overlay], STREAM_BYTES)?;
    let text = format!("{} ({:.2} of a bare veth)", gigabits(switched), switched / bare);
    figures.note("one TCP stream between containers, with a switch between their hosts", &text);

    // A real switch takes none of the hosts' processor time; that of the test network does.
    let hosts = [nodes.host(0), nodes.host(1)];
    hosts[0].connect(&hosts[1], DIRECT);
    for (host, other) in [(0, 1), (1, 0)] {
        let route = format!("ip route add {} via {} src {}", hosts[other].ip, DIRECT[other], hosts[host].ip);
        hosts[host].shell(&format!("{route}; nft delete table ip faults"));
    }
    let [bare, plain, named] = throughputs([&veth, &vxlan, &overlay], STREAM_BYTES)?;
    figures.note("the same with a bare veth between their hosts", &gigabits(named));
    figures.note("one TCP stream over a bare veth itself", &gigabits(bare));
    figures.note("the same over plain VXLAN", &gigabits(plain));
    figures.at_least("throughput between agents: ratio to plain VXLAN", named / plain, MIN_VXLAN_RATIO);
    Ok(())
}

fn gigabits(throughput: f64) -> String {
    format!("{throughput:.2} Gbit/s")
}

/// Connects two hosts by VXLAN over a device on which they have these addresses. The kernel derives the MTU from it.
fn plain_vxlan(hosts: [&Host; 2], device: &str, addresses: [Ipv4Addr; 2]) -> Link {
    for (local, remote) in [(0, 1), (1, 0)] {
        hosts[local].shell(&format!(
            "ip link add plain type vxlan id 1 dev {device} remote {} dstport 4789 udpcsum; \
             ip address add {}/30 dev plain; ip link set plain up",
            addresses[remote], VXLAN[local]
        ));
    }
    let mut to = hosts[1].clone();
    to.ip = VXLAN[1];
    Link { from: hosts[0].clone(), to }
}

/// Starts tasks in containers.
struct Tasks {
    scheduler: Scheduler,
    image: String,
}

impl Tasks {
    /// Waits for an offer. Others are kept, so that their agents send no more.
    fn offer(&mut self, is_wanted: impl Fn(&Value) -> bool) -> Value {
        loop {
            let offer = self.scheduler.offer();
            if is_wanted(&offer) {
                return offer;
            }
        }
    }

    fn launch(&mut self, id: &str, offer: &Value, command: &[&str], is_named: bool) {
        let mut task = task_in(id, offer, program(command), &self.image);
        if is_named {
            task["container"]["network_infos"] = json!([{"name": "bench"}]);
        }
        self.scheduler.launch(offer, vec![task]);
    }

    /// Starts a task that stays in the network. Returns the id of its agent, and its container as a host.
    fn start_sleeper(&mut self, id: &str, is_wanted: impl Fn(&Value) -> bool) -> Result<(Value, Host)> {
        let offer = self.offer(is_wanted);
        self.launch(id, &offer, &["sleep", "1000"], true);
        let running = self.scheduler.wait_for_running(id);
        let address = &running["container_status"]["network_infos"][0]["ip_addresses"][0]["ip_address"];
        let address = address.as_str().context("the task has no address")?.parse()?;
        Ok((offer["agent_id"].clone(), Host::of_task(id, address)))
    }

    /// Runs a task that ends at once, and measures its start.
    fn time_start(&mut self, id: &str, agent: &Value, is_named: bool) -> Duration {
        let offer = self.offer(|offer| offer["agent_id"] == *agent);
        let start = Instant::now();
        self.launch(id, &offer, &["true"], is_named);
        self.scheduler.wait_for_running(id);
        let time = start.elapsed();
        self.scheduler.wait_for_end(id);
        time
    }
}
