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
mod team_limit;
mod teams;
mod walk;

use std::collections::BTreeMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};

use locking::lock;
use model::problems::{Problem, ProblemKind};
use runtime::Runtime;
use security::access;
use tokio::sync::Notify;

use super::usage::{Unit, Usage};
use crate::config::{Config, MinFreeDisk};
use crate::logic::disk_guard::{Ledger, Reading, Writer};
use crate::service::AgentContext;
use crate::service::containerizer::Provisioner;

pub(super) use budget::Space;
pub(crate) use items::{has_data, measure_run, writable_persistent_volumes};
use monitor::Monitor;
use teams::Team;
pub(crate) use teams::{DISK_REMEDY, bounded_team};

/// Leaves room for the host's other problems.
const MAX_REPORTED: usize = 20;

pub(crate) struct DiskGuard {
    /// By device.
    disks: Mutex<BTreeMap<(u64, Unit), Disk>>,
    teams: Mutex<BTreeMap<access::Path, Team>>,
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
    pub(crate) async fn run(self: Arc<Self>, context: AgentContext) -> Infallible {
        Box::pin(Monitor::new(self, context).run()).await;
        // The agent's event loop has ended.
        std::future::pending().await
    }

    /// The message if a workload has filled a disk.
    pub(crate) fn refusal(&self, writer: &Writer, has_new_root: bool) -> Option<String> {
        let disks = lock(&self.disks);
        disks.values().find_map(|disk| Some(disk.stop_message(disk.ledger.refusal(writer, has_new_root)?)))
    }

    /// See [`Ledger::on_launch`].
    pub(crate) fn on_launch(&self, empty: &Reading, new_sandbox: Option<&Path>, directories: &[PathBuf]) {
        for disk in lock(&self.disks).values_mut() {
            disk.ledger.on_launch(empty, new_sandbox, directories);
        }
    }

    /// The result of [`Usage::problem`], which also names who fills the device, and the problems of those workloads.
    pub(super) fn problems(
        &self,
        device: u64,
        usage: Usage,
        kind: ProblemKind,
        directory: &Path,
    ) -> Vec<Problem> {
        let Some(mut problem) = usage.problem(kind, directory) else { return Vec::new() };
        let disks = lock(&self.disks);
        let Some(disk) = usage.scarce_unit().and_then(|unit| disks.get(&(device, unit))) else {
            return vec![problem];
        };
        disk.add_ranking(&mut problem);
        std::iter::once(problem).chain(disk.filler_problems().take(MAX_REPORTED)).collect()
    }
}
