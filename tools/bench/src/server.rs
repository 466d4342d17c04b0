//! Benchmark of the memory of an idle `tepui server`. It runs in its own network namespace, since its ports are fixed.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};
use integration::network::Network;

use crate::cluster::{Process, run_command, tepui_binary, wait_until};
use crate::figures::Figures;

const MAX_ANONYMOUS_MB: f64 = 15.0;
/// Time for the periodic work of all components to have run.
const SETTLE_TIME: Duration = Duration::from_secs(10);

pub fn run(figures: &mut Figures) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    let tepui = tepui_binary()?;
    let network = Network::with_hosts(1);
    let host = network.host(0);
    let work_dir = format!("--work_dir={}", dir.path().join("server").display());
    let log = dir.path().join("server.log");
    let server = Process::start(host.command(&tepui).args(["server", &work_dir]), &log)?;
    let is_healthy =
        || run_command(host.command(&tepui).args(["status", "--context=local", &work_dir])).is_ok();
    wait_until("a healthy server", is_healthy)
        .with_context(|| fs::read_to_string(&log).unwrap_or_default())?;
    std::thread::park_timeout(SETTLE_TIME);
    figures.size("anonymous memory of an idle server", server.anonymous_mb()?, " MB", MAX_ANONYMOUS_MB);
    figures.note("its resident memory, with code", &format!("{:.0} MB", server.resident_mb()?));
    Ok(())
}
