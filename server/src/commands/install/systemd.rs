//! Controls units with `systemctl`.

use std::fs;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::time::{Duration, Instant, SystemTime};

use anyhow::{Context as _, bail, ensure};
use tokio::net::TcpStream;

/// Time for a service to start all its components. It can be long, since an exit is noticed at once.
const START_TIMEOUT: Duration = Duration::from_secs(300);
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// The start of the status of a service that runs with a flaw.
const FLAWED_STATUS: &str = "running, but ";

/// A service that has started.
pub(super) struct Started {
    pub(super) at: SystemTime,
    /// What it has passed to [`report_started`].
    pub(super) flaw: Option<String>,
}

pub(super) fn is_running() -> bool {
    Path::new("/run/systemd/system").is_dir()
}

/// Runs `systemctl`, and returns its standard output.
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

/// Tells `--install` that all components of this process have started. An open port doesn't show that. A `flaw`
/// fails an installation, but no other start.
pub fn report_started(flaw: Option<String>) {
    let status = flaw.map_or_else(|| "running".to_owned(), |flaw| format!("{FLAWED_STATUS}{flaw}"));
    if let Err(error) = serving::systemd::notify(&format!("STATUS={}", status.replace('\n', " ")), None) {
        tracing::warn!(%error, "failed to notify systemd");
    }
}

/// Restarts a service, and waits until it has called [`report_started`] and listens on `address`.
pub(super) async fn restart(service: &str, address: SocketAddr) -> anyhow::Result<Started> {
    systemctl(&["restart", service])?;

    let started_at = SystemTime::now();
    let start = Instant::now();
    let mut first_pid = None;
    while start.elapsed() < START_TIMEOUT {
        let properties = systemctl(&["show", "--property=MainPID,StatusText,NotifyAccess", service])?;
        let property = |prefix: &str| properties.lines().find_map(|line| line.strip_prefix(prefix));
        let pid = property("MainPID=").unwrap_or_default();
        // A new pid means that systemd has restarted the service after an exit.
        let has_exited = pid == "0" || *first_pid.get_or_insert_with(|| pid.to_owned()) != pid;
        if has_exited {
            bail!(
                "{}",
                last_error(service).unwrap_or_else(|| format!("it exited; see `journalctl -u {service}`"))
            );
        }

        // The unit of an earlier version, to which a failed installation returns, takes no messages.
        let has_started = property("StatusText=") != Some("") || property("NotifyAccess=") == Some("none");
        if has_started && TcpStream::connect(address).await.is_ok() {
            let flaw = property("StatusText=").and_then(|status| status.strip_prefix(FLAWED_STATUS));
            return Ok(Started { at: started_at, flaw: flaw.map(str::to_owned) });
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    bail!("it doesn't serve on {address} after {START_TIMEOUT:?}; see `journalctl -u {service}`")
}

/// The TCP ports on which the main process of a service listens.
pub(super) fn listening_ports(service: &str) -> Vec<u16> {
    let shown = systemctl(&["show", "--property=MainPID", service]).unwrap_or_default();
    shown.lines().find_map(|line| line.strip_prefix("MainPID=")).map(ports_of).unwrap_or_default()
}

/// The TCP ports on which a process listens: those of its network's listening sockets whose inode it has open.
fn ports_of(pid: &str) -> Vec<u16> {
    let descriptors = fs::read_dir(format!("/proc/{pid}/fd")).into_iter().flatten().flatten();
    let open_files: Vec<PathBuf> = descriptors.filter_map(|entry| fs::read_link(entry.path()).ok()).collect();
    let port = |line: &str| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        // 0A is the state LISTEN.
        let [_, local, _, "0A", _, _, _, _, _, inode, ..] = fields[..] else { return None };
        let port = u16::from_str_radix(local.rsplit_once(':')?.1, 16).ok()?;
        open_files.contains(&PathBuf::from(format!("socket:[{inode}]"))).then_some(port)
    };
    let tables =
        ["tcp", "tcp6"].map(|name| fs::read_to_string(format!("/proc/{pid}/net/{name}")).unwrap_or_default());
    tables.iter().flat_map(|table| table.lines()).filter_map(port).collect()
}

/// The last message with tepui's error prefix in a service's journal.
fn last_error(service: &str) -> Option<String> {
    let log = run("journalctl", &["--unit", service, "--lines=50", "--output=cat"]).ok()?;
    log.lines().rev().find_map(|line| line.strip_prefix("tepui: ")).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn listening_ports_are_those_of_one_process() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let port = listener.local_addr().unwrap().port();
        assert!(ports_of("self").contains(&port));
        assert!(!ports_of(&std::os::unix::process::parent_id().to_string()).contains(&port));
    }
}
