//! Part of `bench stack`: counts the requests that fail while a routed service with one replica is updated, on tepui and on
//! Docker Compose behind Traefik. Traefik has its defaults, and reads the same labels from Docker.

use std::fs;
use std::net::SocketAddr;
use std::path::Path;
use std::process::Command;
use std::thread;
use std::time::{Duration, Instant};

use anyhow::{Result, anyhow};
use integration::client::Request;
use integration::third_party::{proxies_dir, traefik_command};
use serde_json::json;

use crate::cluster::{Process, free_port, run_command, wait_until};
use crate::compose_tools::{ComposeTools, Tool};
use crate::figures::{Figures, millis};

const UPDATES: u32 = 3;
/// Requests are sent at this interval whether or not earlier ones have returned, so a proxy that delays them gets no fewer.
const REQUEST_INTERVAL: Duration = Duration::from_millis(50);
/// Its page shows its version.
const PROJECT: &str = r"services:
  web:
    image: 'IMAGE'
    init: true
    restart: always
    mem_limit: 32m
    command: [/bin/sh, -c, 'echo ${EDIT} >/data/index.html; exec /bin/busybox httpd -f -h /data -p 8080']
    volumes: [data:/data]
    labels:
      traefik.http.routers.web.rule: Host(`web.example`)
      traefik.http.services.web.loadbalancer.server.port: 8080
volumes: {data: }
";

#[derive(Default)]
pub struct Requests {
    sent: u32,
    pub failed: u32,
    longest: Duration,
}

impl Requests {
    fn summary(&self) -> String {
        format!("{} of {} failed, the longest took {}", self.failed, self.sent, millis(self.longest))
    }
}

pub fn compare(figures: &mut Figures, tools: &ComposeTools) -> Result<()> {
    let ComposeTools { dir, image, docker, ingress, .. } = tools;
    let project = dir.join("routed");
    fs::create_dir(&project)?;
    fs::write(project.join("compose.yaml"), PROJECT.replace("IMAGE", image))?;

    let what = format!("requests during {UPDATES} updates of one replica");
    let ours = count_requests(&project, &|| tools.compose(Tool::Tepui), *ingress)?;
    figures.note(&what, &ours.summary());
    // A request that the old instance has accepted fails when it stops.
    figures.size("failed requests per update", f64::from(ours.failed) / f64::from(UPDATES), "", 1.0);

    let what = "the same on Docker Compose behind Traefik";
    if !proxies_dir().is_dir() {
        figures.note(what, "skipped; install micromamba for deps.sh");
        return Ok(());
    }

    let address = SocketAddr::from(([127, 0, 0, 1], free_port()?));
    let settings = json!({
        "entryPoints": {"web": {"address": address.to_string()}},
        "providers": {"docker": {"endpoint": docker.endpoint()}},
    });
    let _traefik = Process::start(&mut traefik_command(dir, settings, &json!({})), &dir.join("traefik.log"))?;
    figures.note(what, &count_requests(&project, &|| docker.compose(), address)?.summary());
    Ok(())
}

fn count_requests(
    project: &Path,
    compose: &(dyn Fn() -> Command + Sync),
    proxy: SocketAddr,
) -> Result<Requests> {
    let deploy = |version: u32| {
        let version = version.to_string();
        run_command(compose().args(["up", "-d"]).env("EDIT", &version).current_dir(project))?;
        wait_until("the new version's page", || fetch_page(proxy).is_some_and(|page| page.trim() == version))
    };
    deploy(0)?;

    let mut requests = Requests::default();
    for version in 1..=UPDATES {
        send_during(|| deploy(version), proxy, &mut requests)?;
    }

    run_command(compose().arg("down").env("EDIT", "0").current_dir(project))?;
    Ok(requests)
}

/// Sends requests to `web.example` while `update` runs.
pub fn send_during<T: Send>(
    update: impl FnOnce() -> Result<T> + Send,
    proxy: SocketAddr,
    requests: &mut Requests,
) -> Result<T> {
    thread::scope(|scope| {
        let update = scope.spawn(update);
        let mut clients = Vec::new();
        let mut next = Instant::now();
        while !update.is_finished() {
            if Instant::now() >= next {
                let start = Instant::now();
                clients.push(scope.spawn(move || (fetch_page(proxy), start.elapsed())));
                next += REQUEST_INTERVAL;
            }
            thread::park_timeout(next.saturating_duration_since(Instant::now()));
        }

        for client in clients {
            let (page, time) = client.join().map_err(|_| anyhow!("a client has panicked"))?;
            requests.sent += 1;
            requests.failed += u32::from(page.is_none());
            requests.longest = requests.longest.max(time);
        }
        update.join().map_err(|_| anyhow!("the update has panicked"))?
    })
}

pub fn fetch_page(proxy: SocketAddr) -> Option<String> {
    let reply = Request::new("GET", "/").header("Host", "web.example").send(proxy).ok()?;
    (reply.status == 200).then(|| reply.text())
}
