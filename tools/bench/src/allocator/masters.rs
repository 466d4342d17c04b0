//! Whole rounds of real masters, by their metric `allocator/mesos/allocation_run_ms`: tepui with simulated agents, and
//! Apache Mesos.
//!
//! Mesos runs as a master with real agents in one process. It holds some hundred agents, so the comparison has that
//! size.

use std::net::{Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use anyhow::{Context, Result};
use integration::client::Request;
use serde_json::{Value, json};
use tokio::io::AsyncWriteExt;
use tokio::net::TcpStream;
use tokio::runtime::Runtime;

use super::{AGENTS, FRAMEWORKS, SCALE, TOTAL};
use crate::cluster::wait_until;
use crate::figures::{Figures, Limits};
use crate::scale::{SimulatedAgents, raise_descriptor_limit, start_master};
use crate::worker::is_rerun;

/// Agents and frameworks of the comparison.
const COMPARED: (usize, usize) = (200 / SCALE, 100 / SCALE);

pub(super) fn run(figures: &mut Figures) -> Result<()> {
    raise_descriptor_limit()?;
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let title =
        |(agents, frameworks)| format!("whole round of a master, {agents} agents, {frameworks} frameworks");
    let large = tepui(&dir.path().join("large"), (AGENTS, FRAMEWORKS))?;
    figures.time(
        &title((AGENTS, FRAMEWORKS)),
        Duration::try_from_secs_f64(large / 1e3)?,
        Duration::from_millis(150),
    );
    if is_rerun() {
        return Ok(());
    }
    let small = tepui(&dir.path().join("small"), COMPARED)?;
    figures.note(&title(COMPARED), &format!("{small:.2} ms"));
    let theirs = mesos()?;
    figures.note("  the same of Apache Mesos", &format!("{theirs:.2} ms"));
    figures.at_most("whole round: ratio to Mesos", small / theirs, Limits { aim: 0.25, bound: 0.6 });
    Ok(())
}

fn tepui(dir: &Path, (agents, frameworks): (usize, usize)) -> Result<f64> {
    let (_master, port) = start_master(dir, &["--registry=in_memory", "--allocation_interval=1hrs"])?;
    let runtime = Runtime::new()?;
    let _agents = runtime.block_on(async {
        SimulatedAgents::connect(port, agents, Vec::new(), true).await?.register().await
    })?;
    full_round(&runtime, (Ipv4Addr::LOCALHOST, port).into(), (agents, frameworks))
}

fn mesos() -> Result<f64> {
    let (agents, resources) = (format!("num_slaves={}", COMPARED.0), format!("resources={TOTAL}"));
    let mesos =
        crate::mesos::start_mesos(&[&agents, &resources, "allocation_interval=1hrs", "hostname=localhost"])?;
    full_round(&Runtime::new()?, mesos.master(), COMPARED)
}

/// Subscribes the frameworks, has all offers rescinded by a new weight, and returns the time in ms of the round that
/// shares the agents out again.
fn full_round(runtime: &Runtime, address: SocketAddr, (agents, frameworks): (usize, usize)) -> Result<f64> {
    let metric = |key: &str| {
        let reply = Request::new("GET", "/metrics/snapshot?timeout=1secs").timeout(Duration::from_secs(30));
        serde_json::from_slice::<Value>(reply.send(address).ok()?.text().as_bytes()).ok()?[key].as_f64()
    };
    let wait_for =
        |key: &str, least: usize| wait_until(key, || metric(key).is_some_and(|count| count >= least as f64));
    wait_for("master/slaves_active", agents)?;
    for number in 0..frameworks {
        runtime.block_on(subscribe(address, number))?;
    }
    wait_for(&format!("allocator/mesos/offer_filters/roles/role-{}/active", frameworks - 1), 0)?;
    wait_for("master/frameworks_active", frameworks)?;
    wait_for("master/outstanding_offers", agents)?;
    let rounds = metric("allocator/mesos/allocation_runs").context("no count of rounds")?;
    let weights = json!([{"role": "role-0", "weight": 2}]).to_string();
    Request::new("PUT", "/master/weights").body(weights).send(address)?.expect(200);
    // Mesos runs no round for a new weight, but one for a new framework.
    if metric("allocator/mesos/allocation_runs") == Some(rounds) {
        runtime.block_on(subscribe(address, frameworks))?;
    }
    wait_for("master/outstanding_offers", agents)?;
    metric("allocator/mesos/allocation_run_ms").context("no time of a round")
}

/// Subscribes a framework with a role of its own, which holds its offers.
async fn subscribe(address: SocketAddr, number: usize) -> Result<()> {
    let info = json!({"user": "root", "name": "bench", "role": format!("role-{number}")});
    let body = json!({"type": "SUBSCRIBE", "subscribe": {"framework_info": info}}).to_string();
    let head = format!(
        "POST /master/api/v1/scheduler HTTP/1.1\r\nHost: {address}\r\nContent-Type: application/json"
    );
    let request =
        format!("{head}\r\nAccept: application/x-protobuf\r\nContent-Length: {}\r\n\r\n{body}", body.len());
    let mut stream = TcpStream::connect(address).await?;
    stream.write_all(request.as_bytes()).await?;
    stream.readable().await?;
    tokio::spawn(async move { tokio::io::copy(&mut stream, &mut tokio::io::sink()).await });
    Ok(())
}
