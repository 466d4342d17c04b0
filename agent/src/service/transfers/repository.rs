//! The jobs that check a repository, measure it, and delete backups from it.

use std::time::{SystemTime, UNIX_EPOCH};

use locking::lock;
use model::volumes::backups::ROOT_REPOSITORY;
use model::volumes::transfers::{Backup, Order, VolumeRef};
use serde_json::Value;

use super::backups::{LONG_PATIENCE, SHORT_PATIENCE};
use super::job::Job;
use super::restic::Restic;
use super::{Result, Transfers};

/// The daily check reads this much, or more if it would otherwise need over [`MAX_CHECK_DAYS`] for all data.
const DAILY_BYTES: u64 = 1 << 30;
const MAX_CHECK_DAYS: u64 = 30;

/// The part of a repository that is read on a day, as restic's `n/t`.
fn subset(bytes: u64, day: u64) -> String {
    let parts = bytes.div_ceil(DAILY_BYTES).clamp(1, MAX_CHECK_DAYS);
    format!("--read-data-subset={}/{parts}", day % parts + 1)
}

impl Restic<'_> {
    /// Returns the size of the data that the repository's backups refer to, and stores it in the job's progress.
    fn measure(&self) -> Result<u64> {
        let output = self.run(&["stats", "--mode=raw-data", "--json", "--no-lock"])?;
        let total = |line: &str| serde_json::from_str::<Value>(line).ok()?.get("total_size")?.as_u64();
        let bytes = output.lines().find_map(total).unwrap_or_default();
        self.job.progress.send_modify(|progress| progress.stored = Some(bytes));
        Ok(bytes)
    }

    /// Runs `restic check` with an option that selects the data to read. It takes no lock, which would stall all backups.
    /// Another agent's prune then looks like damage, so damage is confirmed by a second check with the lock.
    fn check(&self, read_option: &str) -> Result<()> {
        match self.run(&["check", "--no-lock", read_option]) {
            Err(error) if error.is_damage() => self.run(&["check", read_option]),
            checked => checked,
        }
        .map(drop)
    }
}

impl Transfers {
    /// Deletes some of the volume's backups, and their data.
    pub(super) fn purge(&self, order: &Order, job: &Job, is_purged: impl Fn(&Backup) -> bool) -> Result<()> {
        let volume = &order.transfer.volume;
        let restic = self.restic(order, job, volume, LONG_PATIENCE)?;
        let _turn = lock(&self.restic_turn);
        let mut purged = restic.list(volume)?;
        purged.retain(is_purged);
        for backups in purged.chunks(1000) {
            let mut arguments = vec!["forget", "--prune"];
            arguments.extend(backups.iter().map(|backup| backup.id.as_str()));
            restic.run(&arguments)?;
        }
        // The next manual backup counts them again.
        serving::problems::clear(&super::backups::limit_source(volume));
        restic.measure().map(drop)
    }

    pub(super) fn verify(&self, order: &Order, job: &Job) -> Result<()> {
        self.restic(order, job, &order.transfer.volume, LONG_PATIENCE)?.check("--read-data")
    }

    /// The daily maintenance of a repository: measures it, checks today's part of its data, and prunes it.
    pub(super) fn maintain(&self, order: &Order, job: &Job) -> Result<()> {
        let restic = self.restic(order, job, &order.transfer.volume, LONG_PATIENCE)?;
        if restic.repository != ROOT_REPOSITORY {
            self.restic(order, job, &VolumeRef::default(), SHORT_PATIENCE)?.register(&restic.repository)?;
        }
        let day = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() / 86_400;
        // A damaged repository may be impossible to measure, and the check says why.
        let measured = restic.measure();
        // Without a size, the smallest daily part is read.
        restic.check(&subset(*measured.as_ref().unwrap_or(&u64::MAX), day))?;
        let _turn = lock(&self.restic_turn);
        restic.run(&["prune"]).and(measured).map(drop)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_data_is_read_within_a_month() {
        let on = |bytes: u64, day| subset(bytes, day).split_once('=').unwrap().1.to_owned();
        assert_eq!([on(0, 7), on(1 << 30, 8)], ["1/1", "1/1"]);
        assert_eq!([0, 1, 2, 3].map(|day| on(3 << 30, day)), ["1/3", "2/3", "3/3", "1/3"]);
        assert_eq!([29, 30].map(|day| on(1 << 40, day)), ["30/30", "1/30"]);
    }
}
