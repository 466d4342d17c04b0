//! Benchmark of pages of the web console that follow a log: processor time of the master for each request. Master and
//! agent use TLS; the pages are read without it.

use std::fs;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

use anyhow::{Context, Result, ensure};
use coordination::HostPort;
use sdk::http::{HttpClient, HttpRequest};
use serde_json::Value;
use tokio::task::JoinSet;
use tokio::time::{Instant, interval_at, sleep_until};

use crate::cluster::{Cluster, run_command, tail_logs, tepui_binary};
use crate::figures::Figures;

const PAGES: u32 = 200;
/// Interval at which a page asks for more, as in the console's script.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const WARM_UP: u32 = 3;
const POLLS: u32 = 20;
/// A task that writes a line each second. It ends by itself, in case the benchmark is interrupted.
const COMMAND: &str = "for second in $(seq 120); do date; sleep 1; done";

pub fn run(figures: &mut Figures) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let cluster = Cluster::start_with(dir.path(), &tls_flags(dir.path())?)?;
    let master = format!("127.0.0.1:{}", cluster.master_port);
    let mut command = Command::new(tepui_binary()?);
    command.args(["run", "-d", "--name=writer", &format!("--master={master}"), "--", "sh", "-c", COMMAND]);
    run_command(&mut command).with_context(|| tail_logs(dir.path()))?;
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let (time, connections) = runtime.block_on(measure(&cluster, master.parse()?))?;
    let master = format!("--master={master}");
    run_command(Command::new(tepui_binary()?).args(["stop", master.as_str(), "writer"]))?;
    let requests = PAGES * POLLS;
    let each = time.as_secs_f64() * 1e3 / f64::from(requests);
    figures.note("master's processor time for a request of a log page", &format!("{each:.3} ms"));
    let connections = connections as f64 / f64::from(POLLS);
    figures.size("connections opened each second for 200 log pages", connections, "", 1.0);
    Ok(())
}

/// Follows the log on all pages. Returns the master's processor time and the number of new connections meanwhile.
async fn measure(cluster: &Cluster, master: HostPort) -> Result<(Duration, u64)> {
    let http = HttpClient::new();
    let tasks: Value = serde_json::from_slice(&get(&http, &master, "/tasks").await?)?;
    let id = |name: &str| tasks["tasks"][0][name].as_str().context("the master lists no task");
    let page = format!("/ui/task/{}/{}", id("framework_id")?, id("id")?);
    let page = String::from_utf8(get(&http, &master, &page).await?)?;
    let log = page.split("data-log=\"").nth(1).and_then(|rest| rest.split('"').next());
    let log = log.context("the page has no log")?.replace("&#38;", "&");
    let begin = Instant::now() + POLL_INTERVAL;
    let mut pages = JoinSet::new();
    for number in 0..PAGES {
        pages.spawn(follow(master.clone(), log.clone(), begin + POLL_INTERVAL * number / PAGES));
    }
    sleep_until(begin + POLL_INTERVAL * WARM_UP).await;
    let (before, opened) = (processor_time(cluster)?, accepted_connections()?);
    sleep_until(begin + POLL_INTERVAL * (WARM_UP + POLLS)).await;
    let measured = (processor_time(cluster)? - before, accepted_connections()? - opened);
    while let Some(page) = pages.join_next().await {
        page??;
    }
    Ok(measured)
}

/// Requests new output of the log at each interval, over a connection of its own.
async fn follow(master: HostPort, log: String, begin: Instant) -> Result<()> {
    let (http, mut offset) = (HttpClient::new(), 0);
    let mut polls = interval_at(begin, POLL_INTERVAL);
    for _ in 0..=WARM_UP + POLLS {
        polls.tick().await;
        let part: Value =
            serde_json::from_slice(&get(&http, &master, &format!("{log}&offset={offset}")).await?)?;
        offset = part["end"].as_u64().context("the answer has no offset")?;
    }
    Ok(())
}

async fn get(http: &HttpClient, master: &HostPort, path: &str) -> Result<Vec<u8>> {
    let reply = http.send_request(master, &HttpRequest::get(path)).await?;
    ensure!(reply.status.is_success(), "{path}: {}: {}", reply.status, reply.message());
    Ok(reply.body.to_vec())
}

fn processor_time(cluster: &Cluster) -> Result<Duration> {
    Ok(cluster.master.processor_times()?.iter().sum())
}

/// Number of TCP connections that all processes of this machine have accepted so far.
fn accepted_connections() -> Result<u64> {
    let counters = fs::read_to_string("/proc/net/snmp")?;
    let mut lines = counters.lines().filter_map(|line| line.strip_prefix("Tcp: "));
    let (names, values) = lines.next().zip(lines.next()).context("no counters of TCP")?;
    let mut counters = names.split(' ').zip(values.split(' '));
    let (_, accepted) = counters.find(|(name, _)| *name == "PassiveOpens").context("no PassiveOpens")?;
    Ok(accepted.parse()?)
}

/// Makes a certificate for 127.0.0.1 and returns the flags for it, which are the same for master and agent.
fn tls_flags(dir: &Path) -> Result<Vec<String>> {
    let request = |name: &str| {
        let mut command = Command::new("openssl");
        command.args(["req", "-x509", "-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes"]);
        command.args(["-days", "2", "-subj", &format!("/CN={name}")]).current_dir(dir);
        command.args(["-out", &format!("{name}.pem"), "-keyout", &format!("{name}.key")]);
        command
    };
    run_command(&mut request("ca"))?;
    let extensions = ["subjectAltName=IP:127.0.0.1", "basicConstraints=critical,CA:FALSE"];
    let extensions = extensions.into_iter().flat_map(|extension| ["-addext", extension]);
    run_command(request("server").args(["-CA", "ca.pem", "-CAkey", "ca.key"]).args(extensions))?;
    let file = |name: &str| dir.join(name).display().to_string();
    Ok(vec![
        "--ssl_enabled".to_owned(),
        "--ssl_support_downgrade".to_owned(),
        format!("--ssl_ca_file={}", file("ca.pem")),
        format!("--ssl_cert_file={}", file("server.pem")),
        format!("--ssl_key_file={}", file("server.key")),
    ])
}
