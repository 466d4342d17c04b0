//! Checks and raises the [marks](model::volumes::marks) of a job's volumes.

use std::time::Duration;

use locking::lock;
use model::volumes::lines::Listing;
use model::volumes::marks::Marking;
use model::volumes::transfers::{BackupCompleteness, Member, Order, VolumeRef};

use super::job::Job;
use super::{Result, Transfers, refused};
use crate::service::named_volumes::{NamedVolumes, request_marks};
use crate::service::volume_mark::VolumeMark;

/// How long a job waits until its marks are in the list for the master.
const REPORT_TIMEOUT: Duration = Duration::from_secs(3);

impl Transfers {
    /// Delays a job's result, so that the master knows these marks by then.
    fn await_report(&self, job: &Job, marks: &[(&VolumeRef, u64)]) {
        request_marks();
        let store = NamedVolumes::new(&self.paths);
        // The work is done, even if the report is late or the job is cancelled.
        let _ = job.wait(REPORT_TIMEOUT, || {
            Ok(marks.iter().all(|(volume, mark)| store.is_mark_reported(&volume.name, *mark)))
        });
    }

    fn find_mark(&self, volume: &VolumeRef) -> Result<VolumeMark> {
        match volume.path() {
            Some(path) => Ok(NamedVolumes::new(&self.paths).mark(&path)),
            None => Ok(VolumeMark::persistent(&self.paths, &self.find_resource(volume)?)?),
        }
    }

    fn raise_mark(&self, volume: &VolumeRef, marking: &Marking) -> Result<u64> {
        if let Some(path) = volume.path() {
            return Ok(NamedVolumes::new(&self.paths).raise_mark(&path, marking)?);
        }
        let _turn = lock(&self.mark_turn);
        Ok(self.find_mark(volume)?.raise(marking)?)
    }

    /// Fails if one of a backup's volumes is reverted, which the master may not know yet.
    pub(super) fn check_marks(&self, order: &Order, members: &[&Member]) -> Result<()> {
        let Some(marking) = &order.marking else { return Ok(()) };
        for Member { volume, .. } in members {
            self.find_mark(volume)?.check(marking.expected.get(&volume.name).copied())?;
        }
        Ok(())
    }

    /// The time of this line's last backup of a copy, if that is above the copy's mark. This shows a revert even if the
    /// master's records went back too. The master ignores the backups that it knows, whose marks may not have been written.
    pub(super) fn find_backup_beyond_mark(
        &self,
        order: &Order,
        listing: &Listing<'_>,
        member: &Member,
    ) -> Option<u64> {
        let line = order.line()?;
        let mark = self.find_mark(&member.volume).ok()?.read_synced()?;
        let last = listing.backups_of(&member.volume).into_iter().rfind(|backup| {
            backup.line == line.id
                && backup.copy == member.copy
                && backup.standing == BackupCompleteness::Complete
        })?;
        (last.time_ms > mark).then_some(last.time_ms)
    }

    /// Marks volumes that were saved or have got new data, with at least `min_mark`. After a failure the master still
    /// expects the previous mark.
    pub(super) fn raise_marks(&self, order: &Order, job: &Job, volumes: &[&VolumeRef], min_mark: u64) {
        let Some(marking) = &order.marking else { return };
        let marking = &Marking { time_ms: marking.time_ms.max(min_mark), ..marking.clone() };
        let mut marks = Vec::new();
        for volume in volumes {
            match self.raise_mark(volume, marking) {
                Ok(mark) => marks.push((*volume, mark)),
                Err(error) => {
                    tracing::warn!(%volume, "failed to mark a backup or import: {}", error.describe());
                }
            }
        }
        self.await_report(job, &marks);
    }

    /// Makes a reverted volume current.
    pub(super) fn accept(&self, order: &Order, job: &Job) -> Result<()> {
        let marking = order.marking.as_ref().ok_or_else(|| refused("the order has no marks"))?;
        let volume = &order.transfer.volume;
        self.await_report(job, &[(volume, self.raise_mark(volume, marking)?)]);
        Ok(())
    }
}
