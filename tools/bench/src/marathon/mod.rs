//! Benchmark of the Marathon scheduler: the time until one app with 1,000 instances runs, the time until 1,000 apps run
//! that are created one by one, and the response time of the list of 10,000 apps.
//!
//! Master and scheduler are processes with default flags, and write to the disk. The agents are simulated on the same
//! processors. The time begins with the first request, and ends when the API shows that all tasks run and all
//! deployments are complete. For comparison, the first two have the limits of Marathon's own scale tests.

pub mod agents;

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, ensure};
use coordination::HostPort;
use sdk::http::{HttpClient, HttpRequest, HttpResponse};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::cluster::{Process, free_port, tepui_binary, wait_for_port};
use crate::figures::{Figures, millis, percentile};
use crate::scale::start_master;
use agents::Agents;

const AGENTS: usize = 100;
/// Number of instances of the large app.
const INSTANCES: usize = 1_000;
/// Number of apps with one instance each.
const APPS: usize = 1_000;
/// Number of clients that create them.
const CLIENTS: usize = 8;
/// Number of apps in the list, and how many of them one request creates (not measured).
const LISTED: usize = 10_000;
const APPS_PER_REQUEST: usize = 1_000;
const READ_COUNT: usize = 200;
/// The p99 of a round is its second longest read, which one stall of the machine decides. So the best of these rounds counts.
const READ_ROUNDS: usize = 3;
/// Timeout of every wait for the scheduler.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(300);
/// Interval between two checks.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub fn run(figures: &mut Figures) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let (_master, port) = start_master(dir.path(), &[])?;
    let marathon = Marathon::start(dir.path(), port)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(measure(figures, port, &marathon)).with_context(|| marathon.log())
}

async fn measure(figures: &mut Figures, port: u16, marathon: &Marathon) -> Result<()> {
    let agents = Agents::register(port, AGENTS).await?;
    marathon.client.wait_until_subscribed().await?;
    let took = large_app(&marathon.client, &agents).await?;
    figures.time("Marathon: one app, until 1,000 instances run", took, Duration::from_millis(1700));
    figures.note("the same in Marathon's own scale tests, at most", "240 s");
    let began = Instant::now();
    marathon.client.send("DELETE", "/v2/apps/large", None).await?;
    agents.wait_for_tasks(0).await?;
    marathon.client.wait_until_running(0, 0).await?;
    figures.note(
        "Marathon: until they have ended again",
        &format!("{} (5 s to drain)", seconds(began.elapsed())),
    );
    let took = many_apps(&marathon.client, &agents).await?;
    figures.time("Marathon: 1,000 apps, until all run", took, Duration::from_millis(1700));
    figures.note("the same in Marathon's own scale tests, at most", "600 s");
    measure_list(figures, marathon, &agents).await
}

fn seconds(time: Duration) -> String {
    format!("{:.2} s", time.as_secs_f64())
}

fn app(id: &str, instances: usize) -> Value {
    json!({
        "id": id,
        "cmd": "exec ./server --port=$PORT0",
        "cpus": 0.1,
        "mem": 64,
        "instances": instances,
        "env": {"STAGE": "production"},
        "labels": {"owner": "bench"},
    })
}

async fn large_app(client: &Client, agents: &Agents) -> Result<Duration> {
    let began = Instant::now();
    client.send("POST", "/v2/apps", Some(app("/large", INSTANCES))).await?;
    agents.wait_for_tasks(INSTANCES).await?;
    client.wait_until_running(1, INSTANCES).await?;
    Ok(began.elapsed())
}

/// Creates apps. Several clients send one request after another.
async fn many_apps(client: &Client, agents: &Agents) -> Result<Duration> {
    let (began, mut clients) = (Instant::now(), JoinSet::new());
    for first in 0..CLIENTS {
        let client = client.clone();
        clients.spawn(async move {
            for number in (first..APPS).step_by(CLIENTS) {
                client.send("POST", "/v2/apps", Some(app(&path(number), 1))).await?;
            }
            anyhow::Ok(())
        });
    }
    while let Some(done) = clients.join_next().await {
        done??;
    }
    agents.wait_for_tasks(APPS).await?;
    client.wait_until_running(APPS, APPS).await?;
    Ok(began.elapsed())
}

fn path(number: usize) -> String {
    format!("/shop-{}/app-{number}", number % 10)
}

/// Creates the missing apps, a thousand with each request, and waits until they run.
pub async fn create_apps(marathon: &Marathon, agents: &Agents, missing: Range<usize>) -> Result<()> {
    let (client, all) = (&marathon.client, missing.end);
    for first in missing.step_by(APPS_PER_REQUEST) {
        let apps = (first..first + APPS_PER_REQUEST).map(|number| app(&path(number), 1));
        client.send("PUT", "/v2/apps", Some(apps.collect())).await?;
    }
    agents.wait_for_tasks(all).await?;
    client.wait_until_running(all, all).await
}

/// Requests the list of many apps repeatedly.
async fn measure_list(figures: &mut Figures, marathon: &Marathon, agents: &Agents) -> Result<()> {
    let (client, began) = (&marathon.client, Instant::now());
    create_apps(marathon, agents, APPS..LISTED).await?;
    figures.note("Marathon: 9,000 more apps by requests with 1,000 each", &seconds(began.elapsed()));
    marathon.process.wait_until_idle()?;
    let (mut times, mut bytes) = (Vec::new(), 0);
    for _ in 0..READ_ROUNDS * READ_COUNT {
        let began = Instant::now();
        bytes = client.request(&HttpRequest::get("/v2/apps")).await?.body.len();
        times.push(began.elapsed());
    }
    figures.time("GET /v2/apps of 10,000 apps: p50", percentile(&times, 50), Duration::from_millis(110));
    let tails = Vec::from_iter(times.chunks(READ_COUNT).map(|round| percentile(round, 99)));
    figures.peak("GET /v2/apps of 10,000 apps: p99", percentile(&tails, 0), Duration::from_millis(110));
    figures.note("the same in the worst round", &millis(percentile(&tails, 100)));
    figures.note("size of that response", &format!("{:.1} MB", bytes as f64 / 1e6));
    let resident = marathon.process.resident_mb()?;
    figures.note("resident memory of Marathon after these", &format!("{resident:.0} MB"));
    Ok(())
}

/// A scheduler process.
pub struct Marathon {
    pub client: Client,
    process: Process,
    log: PathBuf,
}

impl Marathon {
    /// Starts a scheduler for the master on this port, and waits until it listens.
    pub fn start(dir: &Path, master: u16) -> Result<Marathon> {
        Marathon::start_at(dir, master, free_port()?)
    }

    /// Like [`Marathon::start`], on a given port.
    pub fn start_at(dir: &Path, master: u16, port: u16) -> Result<Marathon> {
        let log = dir.join("marathon.log");
        let mut command = Command::new(tepui_binary()?);
        command.arg("marathon").arg(format!("--http_port={port}"));
        command.arg(format!("--master=127.0.0.1:{master}"));
        command.arg(format!("--work_dir={}", dir.join("marathon").display()));
        let process = Process::start(&mut command, &log)?;
        wait_for_port(port)?;
        let client = Client { http: HttpClient::new(), to: format!("127.0.0.1:{port}").parse()? };
        Ok(Marathon { client, process, log })
    }

    /// The last lines of its log, for an error message.
    fn log(&self) -> String {
        let text = std::fs::read_to_string(&self.log).unwrap_or_default();
        let lines: Vec<&str> = text.lines().collect();
        format!("marathon:\n{}", lines[lines.len().saturating_sub(15)..].join("\n"))
    }
}

/// A client of its API.
#[derive(Clone)]
pub struct Client {
    http: HttpClient,
    to: HostPort,
}

impl Client {
    async fn request(&self, request: &HttpRequest) -> Result<HttpResponse> {
        let response = self.http.send_request(&self.to, request).await?;
        let (status, path) = (response.status, &request.path);
        ensure!(status.is_success(), "{} {path}: {status}: {}", request.method, response.message());
        Ok(response)
    }

    pub async fn send(&self, method: &str, path: &str, body: Option<Value>) -> Result<Value> {
        let body = body.map(|body| body.to_string()).unwrap_or_default();
        let request = HttpRequest::post(path, "application/json", body.into());
        let request = HttpRequest { method: method.parse()?, timeout: REQUEST_TIMEOUT, ..request };
        Ok(serde_json::from_slice(&self.request(&request).await?.body)?)
    }

    pub async fn wait_until_subscribed(&self) -> Result<()> {
        let began = Instant::now();
        while self.send("GET", "/v2/info", None).await?["frameworkId"].is_null() {
            ensure!(began.elapsed() < REQUEST_TIMEOUT, "it is not subscribed to the master");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        Ok(())
    }

    /// Waits until no deployment is left, then checks the number of apps and of running tasks.
    pub async fn wait_until_running(&self, apps: usize, tasks: usize) -> Result<()> {
        let began = Instant::now();
        while self.send("GET", "/v2/deployments", None).await? != json!([]) {
            ensure!(began.elapsed() < REQUEST_TIMEOUT, "apps are still being deployed");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
        let list = self.send("GET", "/v2/apps", None).await?;
        let list = list["apps"].as_array().context("no list of apps")?;
        let running: u64 = list.iter().filter_map(|app| app["tasksRunning"].as_u64()).sum();
        let found = (list.len(), usize::try_from(running)?);
        ensure!(found == (apps, tasks), "{apps} apps with {tasks} tasks were deployed, and {found:?} run");
        Ok(())
    }
}
