//! Benchmark of the Chronos scheduler: with 10,000 jobs, 100 of them are due at the same moment. Measured is the time
//! until all of these run.
//!
//! Master and scheduler are processes with default flags, and write to the disk. The agents are simulated on the same
//! processors. The time begins when the jobs are due, and ends when the last of them has started.

use std::fs;
use std::ops::Range;
use std::path::Path;
use std::process::Command;
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context, Result, ensure};
use coordination::HostPort;
use scheduling::time::format_millis;
use sdk::http::{HttpClient, HttpRequest};
use serde_json::{Value, json};
use tokio::task::JoinSet;

use crate::cluster::{Process, free_port, tepui_binary, wait_for_port};
use crate::figures::{Figures, percentile};
use crate::marathon::agents::Agents;
use crate::scale::start_master;

const AGENTS: usize = 100;
const JOBS: usize = 10_000;
/// Number of jobs that are due together, and number of such rounds.
const JOBS_PER_ROUND: usize = 100;
const ROUNDS: usize = 5;
/// Number of clients that create jobs.
const CLIENTS: usize = 32;
/// Time to create the jobs that are due together.
const CREATE_TIME: Duration = Duration::from_secs(5);
/// Schedule of the other jobs, far in the future.
const FAR_FUTURE: &str = "R/2100-01-01T00:00:00Z/P1D";
/// Timeout until the scheduler is ready, and interval of the checks.
const READY_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(20);

pub fn run(figures: &mut Figures) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let (_master, port) = start_master(dir.path(), &[])?;
    let chronos = Chronos::start(dir.path(), port)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let log = || fs::read_to_string(dir.path().join("chronos.log")).unwrap_or_default();
    runtime.block_on(measure(figures, port, &chronos)).with_context(log)
}

async fn measure(figures: &mut Figures, master: u16, chronos: &Chronos) -> Result<()> {
    let (agents, client) = (Agents::register(master, AGENTS).await?, &chronos.client);
    client.wait_until_subscribed().await?;

    let (idle, began) = (JOBS - ROUNDS * JOBS_PER_ROUND, Instant::now());
    client.create_all(0..idle, FAR_FUTURE).await?;
    figures.note(
        "Chronos: 9,500 jobs, each created by a request",
        &format!("{:.2} s", began.elapsed().as_secs_f64()),
    );

    let mut waits = Vec::new();
    for round in 0..ROUNDS {
        let (first, due) =
            (idle + round * JOBS_PER_ROUND, Duration::from_secs((clock()? + CREATE_TIME).as_secs()));
        let start = format_millis(i64::try_from(due.as_millis())?);
        client.create_all(first..first + JOBS_PER_ROUND, &format!("R1/{start}/P1D")).await?;
        ensure!(clock()? < due, "the jobs were due before all of them were created");
        agents.wait_for_tasks((round + 1) * JOBS_PER_ROUND).await?;
        waits.push(clock()?.saturating_sub(due));
    }

    figures.time(
        "Chronos: 100 of 10,000 jobs are due, until all run",
        percentile(&waits, 50),
        Duration::from_millis(50),
    );
    figures.peak("Chronos: the slowest of 5 such rounds", percentile(&waits, 100), Duration::from_millis(50));
    figures.note("resident memory of Chronos", &format!("{:.0} MB", chronos.process.resident_mb()?));
    Ok(())
}

/// The wall-clock time since 1970.
fn clock() -> Result<Duration> {
    Ok(SystemTime::now().duration_since(SystemTime::UNIX_EPOCH)?)
}

/// A scheduler process.
struct Chronos {
    client: Client,
    process: Process,
}

impl Chronos {
    /// Starts a scheduler for the master on this port, and waits until it listens.
    fn start(dir: &Path, master: u16) -> Result<Chronos> {
        let port = free_port()?;
        let mut command = Command::new(tepui_binary()?);
        command.arg("chronos").arg(format!("--master=127.0.0.1:{master}"));
        command.arg(format!("--http_port={port}"));
        command.arg(format!("--work_dir={}", dir.join("chronos").display()));
        let process = Process::start(&mut command, &dir.join("chronos.log"))?;
        wait_for_port(port)?;
        let client = Client { http: HttpClient::new(), to: format!("127.0.0.1:{port}").parse()? };
        Ok(Chronos { client, process })
    }
}

/// A client of its API.
#[derive(Clone)]
struct Client {
    http: HttpClient,
    to: HostPort,
}

impl Client {
    async fn wait_until_subscribed(&self) -> Result<()> {
        let (began, request) = (Instant::now(), HttpRequest::get("/v1/scheduler/info"));
        loop {
            let answer = self.http.send_request(&self.to, &request).await?;
            // Until the scheduler leads, the response has another format.
            let info: Value = serde_json::from_slice(&answer.body).unwrap_or_default();
            if info["frameworkId"].is_string() {
                return Ok(());
            }
            ensure!(began.elapsed() < READY_TIMEOUT, "Chronos is not subscribed to the master");
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Creates jobs with the same schedule. Several clients send one request after another.
    async fn create_all(&self, jobs: Range<usize>, schedule: &str) -> Result<()> {
        let mut clients = JoinSet::new();
        for first in jobs.clone().take(CLIENTS) {
            let (client, schedule, end) = (self.clone(), schedule.to_owned(), jobs.end);
            clients.spawn(async move {
                for number in (first..end).step_by(CLIENTS) {
                    client.create(number, &schedule).await?;
                }
                anyhow::Ok(())
            });
        }
        while let Some(done) = clients.join_next().await {
            done??;
        }
        Ok(())
    }

    async fn create(&self, number: usize, schedule: &str) -> Result<()> {
        let job = json!({
            "name": format!("job-{number}"),
            "command": "exec ./job --all",
            "schedule": schedule,
            "owner": "bench@example.org",
            "mem": 64,
            "disk": 16,
        });
        let request = HttpRequest::post("/v1/scheduler/iso8601", "application/json", job.to_string().into());
        let answer = self.http.send_request(&self.to, &request).await?;
        ensure!(answer.status.is_success(), "job {number}: {}: {}", answer.status, answer.message());
        Ok(())
    }
}
