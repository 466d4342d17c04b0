//! Benchmark of the name server: queries per second for the names of 10,000 apps, compared with unbound, which has the
//! same records in its configuration. Both use one thread for each processor and share the processors with the client.

use std::fmt::Write as _;
use std::fs;
use std::net::UdpSocket;
use std::path::Path;
use std::process::Command;
use std::thread::available_parallelism;
use std::time::{Duration, Instant};

use anyhow::{Context, Result, bail, ensure};
use sdk::http::{HttpClient, HttpRequest};
use serde_json::Value;

use crate::cluster::{Process, free_port, tepui_binary, wait_for_port};
use crate::figures::{Figures, Limits};
use crate::marathon::agents::Agents;
use crate::marathon::{Marathon, create_apps};
use crate::scale::start_master;

const AGENTS: usize = 100;
const APPS: usize = 10_000;
/// Number of measurements of each server, in turn, and their duration.
const ROUNDS: usize = 5;
const ROUND_TIME: Duration = Duration::from_secs(2);
/// Number of clients, and of open queries for each.
const CLIENTS: usize = 32;
const WINDOW: usize = 4;
/// Timeout until all names exist.
const NAMES_TIMEOUT: Duration = Duration::from_secs(30);

pub fn run(figures: &mut Figures) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let (_master, master) = start_master(dir.path(), &["--registry=in_memory"])?;
    let marathon = Marathon::start(dir.path(), master)?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let _agents = runtime.block_on(async {
        let agents = Agents::register(master, AGENTS).await?;
        marathon.client.wait_until_subscribed().await?;
        create_apps(&marathon, &agents, 0..APPS).await?;
        anyhow::Ok(agents)
    })?;

    let [port, http] = [free_port()?, free_port()?];
    let mut command = Command::new(tepui_binary()?);
    command.arg("dns").arg(format!("--master=127.0.0.1:{master}")).arg("--no-external_on");
    command.arg(format!("--port={port}")).arg(format!("--http_port={http}"));
    let name_server = Process::start(&mut command, &dir.path().join("dns.log"))?;
    wait_for_port(http)?;
    let zone = runtime.block_on(zone(http))?;
    let (peer, _unbound) = start_unbound(dir.path(), &zone)?;

    let names = addresses(&zone).filter(|(name, _)| name.ends_with(".marathon.mesos."));
    let queries = names.map(|(name, _)| query(name)).collect::<Result<Vec<_>>>()?;
    ensure!(queries.len() >= APPS, "there are only {} names", queries.len());

    let (mut owns, mut peers) = (Vec::new(), Vec::new());
    for _ in 0..ROUNDS {
        owns.push(rate(port, &queries).context("tepui dns")?);
        peers.push(rate(peer, &queries).context("unbound")?);
    }

    let (own_rate, peer_rate) = (median(owns), median(peers));
    let text = format!("{own_rate:.0} (unbound: {peer_rate:.0})");
    figures.note("DNS: queries per second, with 10,000 apps", &text);
    figures.at_least(
        "the same, as a part of unbound's",
        own_rate / peer_rate,
        Limits { aim: 1.15, bound: 0.9 },
    );
    figures.note("resident memory of the name server", &format!("{:.0} MB", name_server.resident_mb()?));
    Ok(())
}

/// Waits until each app has a record, and returns all records.
async fn zone(port: u16) -> Result<Value> {
    let (client, to) = (HttpClient::new(), format!("127.0.0.1:{port}").parse()?);
    let began = Instant::now();
    loop {
        let response = client.send_request(&to, &HttpRequest::get("/v1/axfr")).await?;
        if response.status.is_success() {
            return Ok(serde_json::from_slice(&response.body)?);
        }
        ensure!(began.elapsed() < NAMES_TIMEOUT, "the name server knows no master: {}", response.message());
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

/// The records of one type, as it is named in the list.
fn records<'a>(zone: &'a Value, kind: &str) -> impl Iterator<Item = (&'a str, &'a str)> {
    let names = zone["Records"][kind].as_object().into_iter().flatten();
    names.flat_map(|(name, values)| {
        let values = values.as_array().into_iter().flatten().filter_map(Value::as_str);
        values.map(move |value| (name.as_str(), value))
    })
}

fn addresses(zone: &Value) -> impl Iterator<Item = (&str, &str)> {
    records(zone, "As")
}

/// Starts unbound with these records, and returns its port.
fn start_unbound(dir: &Path, zone: &Value) -> Result<(u16, Process)> {
    let (port, threads) = (free_port()?, available_parallelism()?);
    let mut text = format!(
        "server:\n interface: 127.0.0.1\n port: {port}\n num-threads: {threads}\n so-reuseport: yes\n do-daemonize: no\n \
         username: \"\"\n chroot: \"\"\n pidfile: \"\"\n use-syslog: no\n module-config: \"iterator\"\n \
         local-zone: \"mesos.\" static\n"
    );
    for (name, address) in addresses(zone) {
        writeln!(text, " local-data: \"{name} 60 IN A {address}\"")?;
    }
    for (name, service) in records(zone, "SRVs") {
        let (target, port) = service.rsplit_once(':').context("no port")?;
        writeln!(text, " local-data: \"{name} 60 IN SRV 0 1 {port} {target}\"")?;
    }
    text.push_str("remote-control:\n control-enable: no\n");
    let file = dir.join("unbound.conf");
    fs::write(&file, text)?;
    let mut command = Command::new("/usr/sbin/unbound");
    let process = Process::start(command.arg("-d").arg("-c").arg(&file), &dir.join("unbound.log"))?;
    // It listens for TCP, too.
    wait_for_port(port).with_context(|| fs::read_to_string(dir.join("unbound.log")).unwrap_or_default())?;
    Ok((port, process))
}

/// A query for the address of a name, as clients without DNS extensions send it.
fn query(name: &str) -> Result<Vec<u8>> {
    let mut query = vec![0, 0, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.split('.') {
        query.push(u8::try_from(label.len())?);
        query.extend_from_slice(label.as_bytes());
    }
    // Type A, class IN.
    query.extend_from_slice(&[0, 1, 0, 1]);
    Ok(query)
}

/// Number of answered queries per second.
fn rate(port: u16, queries: &[Vec<u8>]) -> Result<f64> {
    let client = || -> Result<UdpSocket> {
        let socket = UdpSocket::bind("127.0.0.1:0")?;
        socket.connect(("127.0.0.1", port))?;
        socket.set_read_timeout(Some(Duration::from_secs(1)))?;
        Ok(socket)
    };
    let clients = (0..CLIENTS).map(|_| client()).collect::<Result<Vec<_>>>()?;

    let mut queries = queries.iter().cycle();
    let mut send_query = |client: &UdpSocket| match queries.next() {
        Some(query) => client.send(query).context("sending a query"),
        None => bail!("there are no queries"),
    };
    for client in &clients {
        for _ in 0..WINDOW {
            send_query(client)?;
        }
    }

    let (began, mut answered, mut answer) = (Instant::now(), 0_u32, [0; 512]);
    while began.elapsed() < ROUND_TIME {
        for client in &clients {
            let length = client.recv(&mut answer).context("a query was not answered")?;
            // No error, and at least one record.
            ensure!(length > 12 && answer[3] & 15 == 0 && answer[7] > 0, "a name was not found");
            answered += 1;
            send_query(client)?;
        }
    }
    Ok(f64::from(answered) / began.elapsed().as_secs_f64())
}

fn median(mut values: Vec<f64>) -> f64 {
    values.sort_by(f64::total_cmp);
    values[values.len() / 2]
}
