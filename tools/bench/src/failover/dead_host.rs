//! The time from a host's power cut until its site answers from another host, with default settings and a stored image. Three
//! hosts are each server and agent, and each case has a new cluster. Clients send GETs to a surviving host all the time.

use std::fs;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Context as _, Result, anyhow, bail, ensure};
use integration::client::Request;
use integration::images::{Image, Layer, busybox};
use integration::{FreshHost, Host, Network, Registry, within};
use serde_json::Value;

use super::swarm;
use crate::cluster::pause;
use crate::figures::Figures;

pub(super) const TIMEOUT: Duration = Duration::from_secs(180);
pub(super) const COMMAND: &str = "/usr/sbin/nginx -e stderr -c /nginx.conf";
const CLIENTS: usize = 4;
const VISIT_INTERVAL: Duration = Duration::from_millis(50);
/// How long the clients go on before the cut and after the first answer.
const MARGIN: Duration = Duration::from_secs(3);
/// It keeps the gateway's connections open.
const NGINX: &str = "daemon off; master_process off; user root root; pid /tmp/pid; events {}
http {
    access_log off;
    client_body_temp_path /tmp/1; proxy_temp_path /tmp/2; fastcgi_temp_path /tmp/3; uwsgi_temp_path /tmp/4; scgi_temp_path /tmp/5;
    server { listen 80; return 200 hello; }
}
";
const PROJECT: &str = "services:
  web:
    image: 'IMAGE'
    command: COMMAND
    restart: always
    mem_limit: 64m
    labels:
      traefik.http.routers.web.rule: Host(`web.example`)
      traefik.http.services.web.loadbalancer.server.port: 80
";

struct Case {
    name: &'static str,
    /// How many of the master, Marathon and ZooKeeper the host leads.
    roles: std::ops::RangeInclusive<usize>,
    aim: Duration,
}

const CASES: [Case; 3] = [
    Case { name: "nothing", roles: 0..=0, aim: Duration::from_secs(7) },
    Case { name: "one role", roles: 1..=1, aim: Duration::from_secs(13) },
    Case { name: "several roles", roles: 2..=3, aim: Duration::from_secs(21) },
];

/// A finished GET.
struct Visit {
    start: Instant,
    end: Instant,
    is_success: bool,
}

pub fn run(figures: &mut Figures) -> Result<()> {
    for case in &CASES {
        measure(figures, case)?;
    }
    swarm::run(figures);
    Ok(())
}

pub(super) fn site_image() -> Image {
    let layer = Layer::new().host_programs("/usr/sbin/nginx").file("nginx.conf", NGINX).dir("tmp");
    busybox().layer(layer.file("etc/passwd", "root:x:0:0::/:/bin/sh\n").file("etc/group", "root:x:0:\n"))
}

/// Without its link, the host can't close its connections.
pub(super) fn cut_off(host: &Host) -> Instant {
    let death = Instant::now();
    host.shell("ip link set eth0 down");
    death
}

fn measure(figures: &mut Figures, case: &Case) -> Result<()> {
    let network = Network::with_hosts(4);
    let user = FreshHost::boot(network.host(0), "user");
    let registry = Registry::start_at(user.network.socket(5000));
    let image = registry.push("site", &site_image()).name;
    let mut hosts =
        start_cluster(&network, &user, &format!("--agent --insecure_registries={}", registry.address()));

    let (index, roles) = choose_victim(&user, &hosts, case)?;
    let victim = hosts.remove(index);
    user.run(&format!("tepui image pull --agents=all {image}"));
    fs::write(user.path("compose.yaml"), PROJECT.replace("IMAGE", &image).replace("COMMAND", COMMAND))?;
    deploy_elsewhere(&user, &hosts);
    let ingress = hosts[0].network.socket(80);
    within(TIMEOUT, "the site answers", || visit(ingress).is_success.then_some(()));
    ensure!(roles_of(&user, &victim)? == roles, "a leader has changed during the setup");

    let (death, visits) = with_clients(ingress, || {
        pause(MARGIN);
        let death = cut_off(&victim.network);
        drop(victim);
        within(TIMEOUT, "the site answers again", || visit(ingress).is_success.then_some(()));
        pause(MARGIN);
        death
    })?;

    // The first of them may have been answered just before the link went down.
    let delayed =
        visits.iter().filter(|visit| visit.is_success && visit.end > death + Duration::from_secs(1));
    let outage = delayed.map(|visit| visit.end - death).min().context("no GET has succeeded")?;
    figures.aim(
        &format!("power cut of a host that leads {}, to its site's answer", case.name),
        outage,
        case.aim,
    );

    let failed = visits.iter().filter(|visit| !visit.is_success).count();
    let longest = visits.iter().map(|visit| visit.end - visit.start).max().unwrap_or_default();
    figures.note("the same: its roles, and the longest GET", &format!("{roles:?}, {longest:.1?}"));
    figures.size("the same: failed GETs", failed as f64, "", 0.0);
    Ok(())
}

fn visit(ingress: SocketAddr) -> Visit {
    let start = Instant::now();
    let reply = Request::new("GET", "/").header("Host", "web.example").timeout(TIMEOUT).send(ingress);
    Visit { start, end: Instant::now(), is_success: reply.is_ok_and(|reply| reply.status == 200) }
}

fn with_clients<T>(ingress: SocketAddr, action: impl FnOnce() -> T) -> Result<(T, Vec<Visit>)> {
    let is_over = AtomicBool::new(false);
    let deadline = Instant::now() + TIMEOUT;
    let client = || {
        let mut visits = Vec::new();
        while !is_over.load(Ordering::Relaxed) && Instant::now() < deadline {
            visits.push(visit(ingress));
            pause(VISIT_INTERVAL);
        }
        visits
    };

    thread::scope(|scope| {
        let clients: Vec<_> = (0..CLIENTS).map(|_| scope.spawn(client)).collect();
        let result = action();
        is_over.store(true, Ordering::Relaxed);

        let mut visits = Vec::new();
        for client in clients {
            visits.extend(client.join().map_err(|_| anyhow!("a client has failed"))?);
        }
        Ok((result, visits))
    })
}

fn start_cluster(network: &Network, user: &FreshHost, flags: &str) -> Vec<FreshHost> {
    let mut hosts = [1, 2, 3].map(|number| FreshHost::boot(network.host(number), &format!("m{number}")));
    let [first, others @ ..] = &mut hosts;
    first.start(&format!("tepui server {flags}"));
    let printed = |start: &str| {
        within(TIMEOUT, format!("the server prints {start}"), || {
            first.output().lines().map(str::trim).find(|line| line.starts_with(start)).map(str::to_owned)
        })
    };

    user.run(&printed("tepui login --join="));
    for host in others {
        host.start(&format!("{} {flags}", printed("tepui server --join=")));
    }
    await_success(
        user,
        "tepui status >status && grep -i '^Storage: *zookeeper' status && grep '3 of 3 ready' status",
    );
    hosts.into()
}

/// A request for Marathon's leader, through the gateway of a host.
fn leader_request(host: &FreshHost, method: &str) -> String {
    let login = "--cacert .config/tepui/contexts/default/ca.pem --oauth2-bearer $(tepui context token)";
    format!("curl -fs -X {method} {login} https://{}:8000/marathon/v2/leader", host.network.ip)
}

fn roles_of(user: &FreshHost, host: &FreshHost) -> Result<Vec<&'static str>> {
    let address = host.network.ip.to_string();
    let marathon = await_success(user, &leader_request(host, "GET"));
    let status: Value = serde_json::from_str(&await_success(user, "tepui status --json"))?;
    let mut servers = status["servers"].as_array().into_iter().flatten();
    let server = servers.find(|server| server["address"] == address).context("the host is no server")?;

    let roles = [
        ("master", server["state"] == "leader"),
        ("Marathon", marathon.contains(&format!("{address}:"))),
        ("ZooKeeper", server["zookeeper"] == "leader"),
    ];
    Ok(roles.into_iter().filter(|(_, leads)| *leads).map(|(name, _)| name).collect())
}

/// Lets Marathon's leader abdicate until a host has as many roles as the case needs.
fn choose_victim(user: &FreshHost, hosts: &[FreshHost], case: &Case) -> Result<(usize, Vec<&'static str>)> {
    for _ in 0..6 {
        for (index, host) in hosts.iter().enumerate() {
            let roles = roles_of(user, host)?;
            if case.roles.contains(&roles.len()) {
                return Ok((index, roles));
            }
        }
        await_success(user, &format!("{} && sleep 5", leader_request(&hosts[0], "DELETE")));
    }
    bail!("no host leads {}", case.name)
}

/// Starts the site while these hosts take no tasks.
fn deploy_elsewhere(user: &FreshHost, survivors: &[FreshHost]) {
    for host in survivors {
        user.run(&format!("tepui agents deactivate {}", host.network.ip));
    }
    user.run("tepui compose up -d");
    for host in survivors {
        user.run(&format!("tepui agents reactivate {}", host.network.ip));
    }
}

pub(super) fn await_success(user: &FreshHost, line: &str) -> String {
    within(TIMEOUT, line, || {
        let output = user.try_run(&format!("sleep 0.2; {line}"));
        (output.code == 0).then_some(output.stdout)
    })
}
