//! Benchmarks beside Apache Mesos 1.11, which runs with one agent in a process of its own. Both clusters get the same
//! requests from the same clients, in turns.
//!
//! The package of Mesos lacks its command executor. A small program takes its place, and like the original stays for a
//! second after its task.

mod pages;
mod short_tasks;

use std::net::{Ipv4Addr, SocketAddr};

use anyhow::{Result, ensure};
use integration::Scheduler;
use integration::client::get;
use integration::libmesos::RealMesos;
use serde_json::json;
use tempfile::TempDir;

use crate::cluster::{Cluster, wait_until};
use crate::figures::Figures;

pub fn run(figures: &mut Figures) -> Result<()> {
    short_tasks::run(figures)?;
    pages::run(figures)
}

/// Starts Mesos with further flags (`name=value`).
pub fn start_mesos(flags: &[&str]) -> Result<RealMesos> {
    let is_installed = integration::images::target_dir().join("clients/libmesos/stamp").is_file();
    ensure!(is_installed, "this benchmark needs Mesos; tools/scripts/deps.sh bench installs it");
    Ok(RealMesos::start(flags))
}

/// A cluster of tepui and one of Mesos. Each has one agent, and otherwise default flags.
struct Clusters {
    tepui: Cluster,
    mesos: RealMesos,
    _dir: TempDir,
}

impl Clusters {
    fn start(resources: &str) -> Result<Clusters> {
        let dir = tempfile::Builder::new().prefix("tepui-bench-").tempdir_in("/var/tmp")?;
        let resources = format!("resources={resources}");
        let tepui = Cluster::start_with_flags(dir.path(), &[], &[format!("--{resources}")])?;
        let mesos = start_mesos(&[&resources, "allocation_interval=1secs"])?;
        Ok(Clusters { tepui, mesos, _dir: dir })
    }

    /// Subscribes a framework with each master, first with tepui's.
    fn subscribe(&self) -> [Scheduler; 2] {
        let tepui = SocketAddr::from((Ipv4Addr::LOCALHOST, self.tepui.master_port));
        let info = json!({"user": "root", "name": "bench", "checkpoint": true});
        [tepui, self.mesos.master()]
            .map(|master| Scheduler::subscribe_at((master, "/master/api/v1/scheduler"), info.clone()))
    }

    /// Waits until both agents have ended the executors of the removed frameworks.
    fn wait_for_executors(&self) -> Result<()> {
        wait_until("the last executor to end", || {
            let state = get(self.mesos.master(), "/slave(1)/state").json();
            self.tepui.keepers().is_empty() && state["frameworks"] == json!([])
        })
    }
}

/// Removes a framework.
fn tear_down(scheduler: &mut Scheduler) {
    scheduler.send(json!({"type": "TEARDOWN"}));
    scheduler.disconnect();
}
