//! Runs the jobs that copy the data of volumes: backups, restores, moves, exports and imports. Each has a thread.
//!
//! Jobs outlive their requests and the leading master, but not this process. Their data is staged in
//! `volumes/destroyed`, which the next start empties, and reaches a volume only by a rename.

mod archive;
mod backups;
mod catalogue;
pub(crate) mod gate;
mod holes;
mod job;
mod marks;
mod mirror;
mod moves;
pub(crate) mod other_data;
mod repository;
mod restic;
mod restic_errors;
mod snapshot;
pub(crate) mod staging;
mod steps;
mod wholeness;

use std::collections::BTreeMap;
use std::error::Error;
use std::io;
use std::os::unix::net::UnixStream;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::PathBuf;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::config::Config;
use locking::lock;
use model::volumes::marks::Reverted;
use model::volumes::operations::JOB_PREFIX;
use model::volumes::transfers::{Order, Progress, Step, Transfer, VolumeRef};
use runtime::Runtime;

use super::checkpoint::CheckpointError;
use super::disk::DiskGuard;
use super::named_volumes::{NamedVolumeError, NamedVolumes};
use super::{AgentPolicy, Handle, Paths};
use crate::config::MinFreeDisk;
use job::{Job, RUN_PREFIX};

/// Maximum number of running jobs of one top-level path.
const MAX_JOBS: usize = 8;
/// The same, with the finished ones whose results are still kept.
const MAX_KEPT_JOBS: usize = 500;
/// How long a request waits for the end of its job.
const POLL_TIME: Duration = Duration::from_secs(1);
const SWEEP_INTERVAL: Duration = Duration::from_secs(10);
/// Longest interval at which a job checks what it waits for.
const TICK: Duration = Duration::from_millis(10);

#[derive(Debug, thiserror::Error)]
pub(crate) enum TransferError {
    /// With the cause and the remedy.
    #[error("{0}")]
    Refused(String),
    /// A task waits for a volume that is read in place.
    #[error("a task needs the volume, which was read in place; try again")]
    Awaited,
    #[error(transparent)]
    Restic(#[from] restic_errors::ResticError),
    #[error(transparent)]
    Archive(#[from] images::VolumeArchiveError),
    #[error(transparent)]
    Volume(#[from] NamedVolumeError),
    #[error(transparent)]
    Reverted(#[from] Reverted),
    #[error(transparent)]
    Disk(#[from] CheckpointError),
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl TransferError {
    fn is_damage(&self) -> bool {
        matches!(self, TransferError::Restic(error) if error.is_damage())
    }

    /// The message for the client. A full disk has the same one wherever in the chain of causes it appears.
    fn describe(&self) -> String {
        // `Io` is transparent, so its own `io::Error` would be missing from the chain of sources.
        let first: &(dyn Error + 'static) = match self {
            TransferError::Io(error) => error,
            other => other,
        };
        let is_full = std::iter::successors(Some(first), |error| (*error).source())
            .filter_map(|error| error.downcast_ref::<io::Error>())
            .any(|error| error.kind() == io::ErrorKind::StorageFull);
        if is_full { staging::DISK_FULL.to_owned() } else { model::error_chain(self) }
    }
}

type Result<T> = std::result::Result<T, TransferError>;

fn refused(why: impl Into<String>) -> TransferError {
    TransferError::Refused(why.into())
}

pub(crate) struct Transfers {
    paths: Paths,
    runtime_dir: PathBuf,
    reader: Handle,
    policy: AgentPolicy,
    disks: Arc<DiskGuard>,
    runtime: Arc<Runtime>,
    min_free: MinFreeDisk,
    executor: tokio::runtime::Handle,
    jobs: Mutex<BTreeMap<(VolumeRef, String), Arc<Job>>>,
    /// Held by the one job that uploads, downloads or prunes.
    restic_turn: Mutex<()>,
    /// Held by the one job that freezes containers.
    pause_turn: Mutex<()>,
    /// Held by the one job that marks a persistent volume.
    mark_turn: Mutex<()>,
}

impl Transfers {
    pub(crate) fn start(
        config: &Config,
        reader: &Handle,
        policy: &AgentPolicy,
        disks: Arc<DiskGuard>,
    ) -> Arc<Transfers> {
        let transfers = Arc::new(Transfers {
            paths: Paths::new(&config.work_dir),
            runtime_dir: config.runtime_dir.clone(),
            reader: reader.clone(),
            policy: policy.clone(),
            runtime: disks.runtime.clone(),
            min_free: disks.min_free,
            disks,
            executor: tokio::runtime::Handle::current(),
            jobs: Mutex::default(),
            restic_turn: Mutex::default(),
            pause_turn: Mutex::default(),
            mark_turn: Mutex::default(),
        });
        transfers.runtime.release_program(restic::PROGRAM);

        let weak = Arc::downgrade(&transfers);
        background::Loops::start_detached("transfer cleanup", async move {
            loop {
                tokio::time::sleep(SWEEP_INTERVAL).await;
                let Some(transfers) = weak.upgrade() else { return };
                lock(&transfers.jobs).retain(|_, job| !job.is_abandoned());
            }
        });
        transfers
    }

    /// Starts a job unless it exists, waits briefly for its end, and returns its progress. `Step::Cancel` removes it instead.
    pub(crate) async fn advance(self: &Arc<Self>, order: Order) -> Result<Progress> {
        if order.transfer.step == Step::Cancel {
            let removed = lock(&self.jobs).remove(&(order.transfer.volume, order.transfer.job));
            if let Some(job) = removed {
                job.cancel();
            }
            return Ok(Progress { outcome: Some(Ok(String::new())), ..Progress::default() });
        }
        let (job, is_new) = self.find_or_start(order)?;
        let mut progress = job.progress.subscribe();
        if job.delays_answers(is_new) {
            let _ =
                tokio::time::timeout(POLL_TIME, progress.wait_for(|current| current.outcome.is_some())).await;
        }
        Ok(Progress { is_new, ..Progress::clone(&progress.borrow()) })
    }

    /// Joins the order's job, or starts a new one on its own thread. Returns the job, and whether it is new.
    fn find_or_start(self: &Arc<Self>, order: Order) -> Result<(Arc<Job>, bool)> {
        let transfer = &order.transfer;
        let key = (transfer.volume.clone(), transfer.job.clone());
        let mut jobs = lock(&self.jobs);
        // Keep the staged data of a move's first volumes from expiring while it copies the others.
        for ((_, name), job) in jobs.iter() {
            if *name == transfer.job && job.is_staged() {
                job.touch();
            }
        }

        let release = order.stamp.as_ref().and_then(|stamp| stamp.release.clone());
        match jobs.get(&key) {
            Some(job) if job.join(transfer) => {
                lock(&job.release).take_if(|first| release.as_ref() != Some(first));
                return Ok((job.clone(), false));
            }
            Some(job) if job.is_running() => {
                return Err(refused(format!(
                    "another transfer of {} is running; try again later",
                    transfer.volume
                )));
            }
            _ => {}
        }

        let repository = transfer.volume.repository();
        let related = jobs.iter().filter(|((volume, _), _)| volume.repository() == repository);
        let is_full = related.clone().count() >= MAX_KEPT_JOBS
            || related.filter(|(_, job)| job.is_running()).count() >= MAX_JOBS;
        // The master bounds its operations, and their users may be waiting.
        let is_exempt = transfer.step == Step::Unseal || transfer.job.starts_with(JOB_PREFIX);
        if is_full && !is_exempt {
            return Err(refused("this agent has too many transfers for this path; try again later"));
        }

        let (job, stream) = Job::open(transfer)?;
        *lock(&job.release) = release;
        let job = Arc::new(job);
        let transfers = self.clone();
        let running_job = job.clone();
        std::thread::Builder::new().name("transfer".to_owned()).spawn(move || {
            transfers.run_job(&order, &running_job, stream);
        })?;

        jobs.insert(key, job.clone());
        Ok((job, true))
    }

    /// Runs a job on the current thread, and publishes its outcome.
    fn run_job(&self, order: &Order, job: &Job, stream: UnixStream) {
        // Without an outcome the job would run forever, and keep others of its name from starting.
        let outcome = catch_unwind(AssertUnwindSafe(|| self.run(order, job, &stream)))
            .unwrap_or_else(|_| Err(refused("the transfer has panicked; see the agent's log")));

        let is_untouched = outcome.is_err() && self.has_installed_nothing(&order.transfer);
        job.progress.send_modify(|progress| {
            progress.is_untouched = is_untouched;
            progress.has_found_damage = outcome.as_ref().is_err_and(TransferError::is_damage);
        });
        let outcome = outcome.map_err(|error| error.describe());
        if let Err(why) = &outcome {
            tracing::warn!(volume = %order.transfer.volume, "a transfer has failed: {why}");
        }

        job.touch();
        // Publish the outcome before the stream closes, so that its reader can tell a failure from the end.
        job.progress.send_modify(|progress| progress.outcome = Some(outcome));
        drop(stream);
    }

    /// Whether a transfer installs a named volume, and the receipts show that its data is not in place.
    fn has_installed_nothing(&self, transfer: &Transfer) -> bool {
        let run = match &transfer.step {
            Step::Install { staged, .. } if staged.starts_with(RUN_PREFIX) => staged,
            Step::Reinstall { run, .. } => run,
            _ => return false,
        };
        let store = NamedVolumes::new(&self.paths);
        transfer.volume.path().is_some_and(|path| matches!(store.find_installed(&path, run), Ok(None)))
    }

    /// The job with this [run](Progress::run). Also keeps all jobs with the same name from expiring.
    pub(crate) fn find(&self, volume: &VolumeRef, run: &str) -> Result<Arc<Job>> {
        let jobs = lock(&self.jobs);
        let found = jobs
            .iter()
            .find(|((job_volume, _), job)| job_volume == volume && job.progress.borrow().run == run);
        let ((_, name), job) =
            found.ok_or_else(|| refused("the transfer has expired, or its agent has restarted"))?;
        jobs.iter().filter(|((_, job_name), _)| job_name == name).for_each(|(_, job)| job.touch());
        Ok(job.clone())
    }
}
