//! The throughput of an encrypted overlay network, whose containers were started before the switch and so keep their MTU.
//! Two more hosts have plain VXLAN over the same kind of WireGuard device, with fitting MTUs and none of tepui's rules.

use std::net::Ipv4Addr;

use anyhow::{Result, ensure};
use integration::images::busybox;
use integration::{FreshHost, Host, Network, eventually};
use serde_json::json;

use super::stream::{Link, throughputs};
use super::{gigabits, plain_vxlan};
use crate::figures::{Figures, Limits};

const STREAM_BYTES: usize = 64 << 20;
const MIN_RATIO: Limits = Limits { aim: 0.8, bound: 0.6 };
const DEVICE: &str = "wg-tepui";
/// Addresses inside the plain WireGuard tunnel.
const TUNNEL: [Ipv4Addr; 2] = [Ipv4Addr::new(10, 210, 0, 1), Ipv4Addr::new(10, 210, 0, 2)];

pub fn run(figures: &mut Figures) -> Result<()> {
    let network = Network::with_hosts(4);
    let mut hosts = [0, 1, 2, 3].map(|number| FreshHost::boot(network.host(number), &format!("h{number}")));
    let mut implementation = "the kernel's WireGuard";
    for host in &mut hosts {
        host.run("nft flush ruleset");
        if host.try_run(&format!("ip link add {DEVICE} type wireguard")).code != 0 {
            host.start_wireguard();
            implementation = "wireguard-go";
        }
    }

    let [server, agent, left, right] = &mut hosts;
    let overlay = start_cluster(server, agent);
    server.run("tepui network encryption on");
    connect_by_wireguard([left, right]);
    let vxlan = plain_vxlan([&left.network, &right.network], DEVICE, TUNNEL);

    let [ours, plain] = throughputs([&overlay, &vxlan], STREAM_BYTES)?;
    let received: usize = agent.run(&format!("wg show {DEVICE} transfer | cut -f 2")).parse()?;
    ensure!(received > STREAM_BYTES, "the overlay's streams have bypassed the tunnel");
    figures.note("one TCP stream over an encrypted overlay network", &gigabits(ours));
    figures.note(&format!("the same over plain VXLAN and {implementation}"), &gigabits(plain));
    figures.at_least("encrypted overlay: ratio to plain VXLAN over WireGuard", ours / plain, MIN_RATIO);
    Ok(())
}

/// Starts a cluster with a container on each host.
fn start_cluster(server: &mut FreshHost, agent: &mut FreshHost) -> Link {
    let flags = "--attributes=host:$(hostname) --local_image_dirs=$HOME";
    server.start(&format!("tepui server --agent {flags}"));
    let printed = |start: &str| {
        eventually(format!("the server prints {start}"), || {
            server.output().lines().map(str::trim).find(|line| line.starts_with(start)).map(str::to_owned)
        })
    };
    agent.start(&format!("{} {flags}", printed("tepui agent --join=")));
    server.run(&printed("tepui login --join="));
    server.run("until tepui status | grep '2 of 2 ready'; do sleep 0.2; done");
    server.run("tepui network create bench --subnet=10.0.0.0/24");
    Link {
        from: start_container(server, server, Ipv4Addr::new(10, 0, 0, 50)),
        to: start_container(server, agent, Ipv4Addr::new(10, 0, 0, 51)),
    }
}

fn start_container(server: &FreshHost, host: &FreshHost, address: Ipv4Addr) -> Host {
    let name = host.run("hostname");
    let image = host.path("image");
    busybox().write(&image);
    let app = json!({
        "id": name, "cpus": 0.1, "mem": 32, "cmd": "exec sleep 1000",
        "constraints": [["host", "IS", name]],
        "networks": [{"mode": "container", "name": "bench", "labels": {"ipAddress": address.to_string()}}],
        "container": {"docker": {"image": format!("oci:{}", image.display())}},
    });
    server.run(&format!("printf %s '{app}' | tepui app create -"));
    Host::of_task(&server.run(&format!("tepui exec {name} -- sh -c 'echo $MESOS_TASK_ID'")), address)
}

fn connect_by_wireguard(hosts: [&FreshHost; 2]) {
    let keys = hosts.map(|host| host.run("wg genkey | tee key | wg pubkey"));
    for (local, remote) in [(0, 1), (1, 0)] {
        hosts[local].run(&format!(
            "wg set {DEVICE} private-key key listen-port 51820 peer {} endpoint {}:51820 allowed-ips {} \
             && ip address add {}/30 dev {DEVICE} && ip link set {DEVICE} mtu 1440 up",
            keys[remote], hosts[remote].network.ip, TUNNEL[remote], TUNNEL[local]
        ));
    }
}
