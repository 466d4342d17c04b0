//! Directories for data in transit, which only root can enter, and the space that they may take.

use std::fs::{self, Permissions};
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use model::file_names::encode;
use model::volumes::transfers::VolumeRef;
use security::access;

use super::job::Job;
use super::{Result, TICK, Transfers, refused};
use crate::service::Paths;
use crate::service::checkpoint::{Directories, remove_tree};
use crate::service::disk::{bounded_team, spare_bytes};
use crate::service::random::random;
use crate::service::volume_dirs::{DESTROYED, VOLUME_MODE};

const QUOTA_TIMEOUT: Duration = Duration::from_secs(120);
pub(super) const DISK_FULL: &str = "the agent's disk is too full for a copy of the volume; free some space";

pub(super) fn describe_shortage(needed: u64, spare: u64) -> String {
    format!(
        "the agent's disk is too full for a copy of the volume, which needs at least {} MB: it has {} MB above \
         --min_free_disk, or too few inodes; free some space",
        needed.div_ceil(1 << 20),
        spare >> 20
    )
}

/// The bytes of the copies that are being deleted after their jobs.
static LEAVING_BYTES: AtomicU64 = AtomicU64::new(0);

/// Counts in [`LEAVING_BYTES`] until it is dropped.
struct Leaving(u64);

impl Drop for Leaving {
    fn drop(&mut self) {
        LEAVING_BYTES.fetch_sub(self.0, Ordering::SeqCst);
    }
}

/// A directory with `data` in it. It is deleted when dropped.
pub(super) struct Staging(pub(super) PathBuf);

/// The suffix that marks a staging directory as a team's.
fn suffix(team: &access::Path) -> String {
    format!("@{}", encode(team.as_str()))
}

/// The directories with a team's incoming data, which counts against its quota.
pub(crate) fn of_team(paths: &Paths, team: &access::Path) -> Vec<PathBuf> {
    let suffix = suffix(team);
    let entries = fs::read_dir(paths.work_dir().join(DESTROYED)).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.to_string_lossy().ends_with(&suffix)).collect()
}

impl Staging {
    pub(super) fn create(root: &Path, team: Option<&access::Path>) -> Result<Staging> {
        let name = format!("{}{}", hex::encode(random::<8>()), team.map(suffix).unwrap_or_default());
        let staging = Staging(root.join(DESTROYED).join(name));
        Directories::default().make(&staging.data())?;
        fs::set_permissions(staging.data(), Permissions::from_mode(VOLUME_MODE))?;
        Ok(staging)
    }

    /// Makes its content durable.
    pub(super) fn sync(&self) -> std::io::Result<()> {
        Ok(rustix::fs::syncfs(fs::File::open(&self.0)?)?)
    }

    pub(super) fn data(&self) -> PathBuf {
        self.0.join("data")
    }

    /// Deletes it without holding up the job's answer. Jobs that lack room wait for these `bytes`.
    pub(super) fn delete_later(&mut self, bytes: u64) {
        LEAVING_BYTES.fetch_add(bytes, Ordering::SeqCst);
        let remains = (Staging(std::mem::take(&mut self.0)), Leaving(bytes));
        // Without a thread, it is dropped here.
        let _ = std::thread::Builder::new().name("deletion".to_owned()).spawn(move || drop(remains));
    }
}

impl Drop for Staging {
    fn drop(&mut self) {
        let directory = std::mem::take(&mut self.0);
        if directory.as_os_str().is_empty() {
            return;
        }

        let is_in_async_runtime = tokio::runtime::Handle::try_current().is_ok();
        if is_in_async_runtime {
            // A large tree would block other tasks. The deletion goes on without its handle.
            drop(background::spawn_blocking(move || delete_or_warn(&directory)));
        } else {
            // A job has its own thread. It waits for the deletion, so that the next job finds the space free.
            delete_or_warn(&directory);
        }
    }
}

fn delete_or_warn(directory: &Path) {
    if let Err(error) = remove_tree(directory) {
        tracing::warn!("{}; the next start tries again", error.chain());
    }
}

/// The space that incoming data may take.
pub(super) struct Allowance<'a> {
    transfers: &'a Transfers,
    pub(super) team: Option<access::Path>,
    quota: u64,
    disk: u64,
}

impl Allowance<'_> {
    /// Checks that `bytes` in total fit into the disk and the team's quota as of the reservation, and that other writers
    /// haven't used up either since.
    pub(super) fn check(&self, bytes: u64) -> Result<()> {
        if bytes > self.disk && self.disk < self.quota {
            return Err(refused(describe_shortage(bytes, self.disk)));
        }
        if self.transfers.await_spare(self.transfers.paths.work_dir(), 0) == 0 {
            return Err(refused(DISK_FULL));
        }
        let room = self.team.as_ref().and_then(|team| self.transfers.disks.room(team));
        if bytes <= self.quota && room != Some(0) {
            return Ok(());
        }
        let left = if bytes > self.quota { self.quota } else { 0 };
        Err(refused(format!(
            "the data exceeds the team's disk quota: it needs at least {} MB, and {} MB are left. A copy that it \
             replaces counts too; delete and purge other volumes, or ask an admin for more quota",
            bytes.div_ceil(1 << 20),
            left >> 20
        )))
    }
}

impl Transfers {
    /// The spare bytes of a disk, once they exceed `needed`, or no earlier job's copy is left to delete.
    pub(super) fn await_spare(&self, path: &Path, needed: u64) -> u64 {
        loop {
            let may_grow = LEAVING_BYTES.load(Ordering::SeqCst) > 0;
            let spare = spare_bytes(self.min_free, path);
            if spare > needed || !may_grow {
                return spare;
            }
            std::thread::park_timeout(TICK);
        }
    }

    /// The team whose limits apply to a volume.
    pub(super) fn team_of(&self, volume: &VolumeRef) -> Option<access::Path> {
        let path = access::Path::of_role(&volume.role, None);
        let grants = self.policy.now().grants;
        bounded_team(&path, grants.restrictions_at(&path))
    }

    /// Creates a staging directory for a volume's incoming data, and determines how much may come. Waits for the quota of
    /// the volume's team, if it has one.
    pub(super) fn reserve(&self, job: &Job, volume: &VolumeRef) -> Result<(Staging, Allowance<'_>)> {
        let team = self.team_of(volume);
        let staging = Staging::create(self.paths.work_dir(), team.as_ref())?;
        let mut quota = Some(u64::MAX);
        if let Some(team) = &team {
            self.disks.track(team.clone(), None);
            job.wait(QUOTA_TIMEOUT, || {
                quota = self.disks.known_room(team);
                Ok(quota.is_some())
            })?;
        }
        let quota =
            quota.ok_or_else(|| refused("the agent doesn't know the team's disk quota yet; try again"))?;
        let disk =
            LEAVING_BYTES.load(Ordering::SeqCst).saturating_add(spare_bytes(self.min_free, &staging.0));
        Ok((staging, Allowance { transfers: self, team, quota, disk }))
    }
}
