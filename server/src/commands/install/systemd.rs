//! Controls units with `systemctl`.

use std::net::SocketAddr;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, bail, ensure};
use tokio::net::TcpStream;

/// Time for a service to start all its components. It can be long, since an exit is noticed at once.
const START_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

pub(super) fn is_running() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Returns its output.
pub(super) fn systemctl(arguments: &[&str]) -> anyhow::Result<String> {
    run("systemctl", arguments)
}

fn run(program: &str, arguments: &[&str]) -> anyhow::Result<String> {
    let line = format!("`{program} {}`", arguments.join(" "));
    let output = Command::new(program).args(arguments).stdin(Stdio::null()).output();
    let output = output.with_context(|| format!("failed to run {line}"))?;
    let why = String::from_utf8_lossy(&output.stderr);
    ensure!(output.status.success(), "{line} failed: {}; fix that and repeat the command", why.trim());
    Ok(String::from_utf8_lossy(&output.stdout).into_owned())
}

/// Tells `--install` that all components of this process have started. An open port doesn't show that.
pub fn report_started() {
    if let Err(error) = serving::systemd::notify("STATUS=running", None) {
        tracing::warn!(%error, "failed to notify systemd");
    }
}

/// Restarts a service, and waits until it has called [`report_started`] and listens on `address`. Returns the time
/// of its start.
pub(super) async fn restart(service: &str, address: SocketAddr) -> anyhow::Result<SystemTime> {
    systemctl(&["restart", service])?;
    let started_at = SystemTime::now();
    let start = Instant::now();
    let mut first_pid = None;
    while start.elapsed() < START_TIMEOUT {
        let shown = systemctl(&["show", "--property=MainPID,StatusText,NotifyAccess", service])?;
        let property = |prefix: &str| shown.lines().find_map(|line| line.strip_prefix(prefix));
        let pid = property("MainPID=").unwrap_or_default();
        if pid == "0" || *first_pid.get_or_insert_with(|| pid.to_owned()) != pid {
            bail!(
                "{}",
                last_error(service).unwrap_or_else(|| format!("it exited; see `journalctl -u {service}`"))
            );
        }
        // The unit of an earlier version, to which a failed installation returns, takes no messages.
        let has_started = property("StatusText=") != Some("") || property("NotifyAccess=") == Some("none");
        if has_started && TcpStream::connect(address).await.is_ok() {
            return Ok(started_at);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    bail!("it doesn't serve on {address} after {START_TIMEOUT:?}; see `journalctl -u {service}`")
}

fn last_error(service: &str) -> Option<String> {
    let log = run("journalctl", &["--unit", service, "--lines=50", "--output=cat"]).ok()?;
    log.lines().rev().find_map(|line| line.strip_prefix("tepui: ")).map(str::to_owned)
}
