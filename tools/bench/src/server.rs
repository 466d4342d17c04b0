//! Benchmark of the memory of an idle `tepui server`. It runs in its own network namespace, since its ports are fixed.

use std::fs;
use std::time::Duration;

use anyhow::{Context, Result};
use integration::network::Network;

use crate::cluster::{Process, proportional_mb, run_command, sibling, wait_until};
use crate::figures::Figures;

const MAX_PSS_MB: f64 = 60.0;
/// Time for the periodic work of all components to have run.
const SETTLE_TIME: Duration = Duration::from_secs(10);

pub fn run(figures: &mut Figures) -> Result<()> {
    let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
    // Other processes of the same file would share its pages, and so lower the PSS.
    let tepui = dir.path().join("tepui");
    fs::copy(sibling("tepui")?, &tepui)?;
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
    figures.at_most("memory (PSS) of an idle server", proportional_mb(server.0.id())?, " MB", MAX_PSS_MB);
    Ok(())
}
