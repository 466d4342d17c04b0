//! The time from a host's death until its app answers from another host, with the default timeouts. Three hosts are each
//! server and agent. One such cluster loses a standby, and another one its leader.

use std::time::{Duration, Instant, UNIX_EPOCH};

use anyhow::{Context as _, Result, ensure};
use integration::{FreshHost, Network, within};
use serde_json::Value;

use crate::figures::{Figures, Limits};

const MAX_RATIO: Limits = Limits { aim: 1.3, bound: 1.3 };
/// The default of `--agent_ping_timeout`.
const PING_INTERVAL: Duration = Duration::from_secs(15);
/// Longer than `--agent_reregister_timeout`, so that a leader that waits for it still yields a figure.
const TIMEOUT: Duration = Duration::from_secs(720);

pub fn run(figures: &mut Figures) -> Result<()> {
    let standby = measure(figures, "standby")?;
    let leader = measure(figures, "leader")?;
    figures.at_most(
        "death of a host: ratio of the leader to a standby",
        leader.div_duration_f64(standby),
        MAX_RATIO,
    );
    Ok(())
}

/// Starts a cluster, and cuts the power of a server with this state in `tepui status`.
fn measure(figures: &Figures, state: &str) -> Result<Duration> {
    let network = Network::with_hosts(4);
    let user = FreshHost::boot(network.host(0), "user");
    let mut hosts = start_cluster(&network, &user);

    let server = find_server(&user, state)?;
    let address = server["address"].as_str().context("the server has no address")?;
    let index = hosts.iter().position(|host| host.network.ip.to_string() == address);
    let victim = hosts.remove(index.context("the server is not one of the hosts")?);
    deploy_elsewhere(&user, &hosts);
    let request = format!("curl -fs --max-time 1 -H Host:web.example {}", hosts[0].network.ip);
    await_success(&user, &request);
    ensure!(find_server(&user, state)?["address"] == address, "the leader has changed during the setup");

    await_middle_of_ping_interval(&user, address)?;
    // Without its link, the host can't close its connections.
    victim.network.shell("ip link set eth0 down");
    let death = Instant::now();
    drop(victim);
    await_success(&user, &request);
    let outage = death.elapsed();

    let zookeeper = server["zookeeper"].as_str().unwrap_or("unknown");
    figures.note(
        &format!("death of a {state}'s host to its app's answer"),
        &format!("{:.1} s (its ZooKeeper: {zookeeper})", outage.as_secs_f64()),
    );
    Ok(outage)
}

fn start_cluster(network: &Network, user: &FreshHost) -> Vec<FreshHost> {
    let mut hosts = [1, 2, 3].map(|number| FreshHost::boot(network.host(number), &format!("m{number}")));
    let [first, others @ ..] = &mut hosts;
    first.start("tepui server --agent");
    let printed = |start: &str| {
        within(TIMEOUT, format!("the server prints {start}"), || {
            first.output().lines().map(str::trim).find(|line| line.starts_with(start)).map(str::to_owned)
        })
    };

    user.run(&printed("tepui login --join="));
    for host in others {
        host.start(&format!("{} --agent", printed("tepui server --join=")));
    }
    await_success(
        user,
        "tepui status >status && grep -i '^Storage: *zookeeper' status && grep '3 of 3 ready' status",
    );
    hosts.into()
}

fn find_server(user: &FreshHost, state: &str) -> Result<Value> {
    let status: Value = serde_json::from_str(&user.try_run("tepui status --json").stdout)?;
    let mut servers = status["servers"].as_array().into_iter().flatten();
    servers.find(|server| server["state"] == state).cloned().with_context(|| format!("there is no {state}"))
}

/// Starts the app while these hosts take no tasks.
fn deploy_elsewhere(user: &FreshHost, survivors: &[FreshHost]) {
    for host in survivors {
        user.run(&format!("tepui agents deactivate {}", host.network.ip));
    }
    user.run(
        "tepui app create --id=web --cpus=0.1 --mem=32 --expose=web.example \
         --command='echo hello >index.html; exec busybox httpd -f -p $PORT'",
    );
    for host in survivors {
        user.run(&format!("tepui agents reactivate {}", host.network.ip));
    }
}

/// A death is noticed up to one ping interval later, depending on its moment. This picks the average one. An agent's
/// pings begin at its registration.
fn await_middle_of_ping_interval(user: &FreshHost, address: &str) -> Result<()> {
    let list: Value = serde_json::from_str(&user.run("tepui agents list --json"))?;
    let mut agents = list["slaves"].as_array().into_iter().flatten();
    let agent = agents.find(|agent| agent["pid"].to_string().contains(&format!("@{address}:")));
    let registered =
        agent.and_then(|agent| agent["registered_time"].as_f64()).context("the host has no agent")?;

    let interval = PING_INTERVAL.as_secs_f64();
    let pause = (registered + interval / 2.0 - UNIX_EPOCH.elapsed()?.as_secs_f64()).rem_euclid(interval);
    user.run(&format!("sleep {pause:.3}"));
    Ok(())
}

fn await_success(user: &FreshHost, line: &str) {
    within(TIMEOUT, line, || (user.try_run(&format!("sleep 0.2; {line}")).code == 0).then_some(()));
}
