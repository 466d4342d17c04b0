//! Keeps workloads from filling the agent's disks, and teams within their limits.
//!
//! Stock file systems have no project quotas, so usage is measured. Polling the free space is cheap, and `monitor` walks
//! directories only when enough has been written that a rule may apply. [`Ledger`] has the rule for all workloads, and
//! `budget` that for teams.

mod budget;
mod deleted;
mod items;
mod messages;
mod monitor;
mod project_paths;
mod team_limit;
mod teams;
mod walk;

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use locking::lock;
use model::problems::{Problem, ProblemKind};
use runtime::Runtime;
use security::access;
use serving::clock;
use tokio::sync::Notify;

use super::usage::{Unit, Usage};
use crate::config::{Config, MinFreeDisk};
use crate::logic::disk_guard::{Destinations, Ledger, Writer};
use crate::service::AgentContext;
use crate::service::containerizer::Provisioner;
pub(super) use budget::Space;
pub(crate) use items::{measure_run, writable_persistent_volumes};
use monitor::Monitor;
use project_paths::ProjectPaths;
use teams::Team;
pub(crate) use teams::{DISK_REMEDY, bounded_team};

pub(crate) struct DiskGuard {
    /// By device.
    disks: Mutex<BTreeMap<(u64, Unit), Disk>>,
    teams: Mutex<BTreeMap<access::Path, Team>>,
    pub(crate) project_paths: ProjectPaths,
    pub(crate) min_free: MinFreeDisk,
    stops_writers: bool,
    enforces_quota: bool,
    provisioner: Arc<Provisioner>,
    pub(crate) runtime: Arc<Runtime>,
    /// Notified when a team's runs or quota change.
    changed: Notify,
    /// Notified when a team's quota is unknown.
    report_now: Notify,
}

/// The bytes or the inodes of a file system that workloads share.
struct Disk {
    /// Names it in messages.
    directory: PathBuf,
    unit: Unit,
    ledger: Ledger,
}

impl DiskGuard {
    pub(crate) fn new(config: &Config, provisioner: Arc<Provisioner>, runtime: Arc<Runtime>) -> DiskGuard {
        DiskGuard {
            disks: Mutex::default(),
            teams: Mutex::default(),
            project_paths: ProjectPaths::default(),
            min_free: config.min_free_disk,
            stops_writers: config.enforces_min_free_disk && !config.min_free_disk.is_off(),
            enforces_quota: config.enforces_team_disk_quota || config.disk_quota.enforced,
            provisioner,
            runtime,
            changed: Notify::new(),
            report_now: Notify::new(),
        }
    }

    /// Runs until the agent stops.
    pub(crate) async fn run(self: Arc<Self>, context: AgentContext) {
        Box::pin(Monitor::new(self, context).run()).await;
    }

    /// The message if a workload, or a volume that it would write to, has filled a disk.
    pub(crate) fn refusal(&self, writer: &Writer, destinations: &Destinations) -> Option<String> {
        lock(&self.disks).values().find_map(|disk| {
            let (stopped, stop) = disk.ledger.refusal(writer, destinations)?;
            Some(if stopped == writer {
                disk.stop_message(writer, stop)
            } else {
                disk.volume_message(writer, stop)
            })
        })
    }

    pub(crate) fn on_launch(&self, writer: &Writer, sandbox: Option<&Path>, destinations: &Destinations) {
        for disk in lock(&self.disks).values_mut() {
            disk.ledger.on_launch(clock::now().instant, writer, sandbox, destinations);
        }
    }

    /// Like [`Usage::problem`], and names who fills the device.
    pub(super) fn problem(
        &self,
        device: u64,
        usage: Usage,
        kind: ProblemKind,
        directory: &Path,
    ) -> Option<Problem> {
        let mut problem = usage.problem(kind, directory)?;
        if let Some(disk) = lock(&self.disks).get(&(device, usage.scarce_unit()?)) {
            disk.add_ranking(&mut problem);
        }
        Some(problem)
    }
}
