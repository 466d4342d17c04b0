//! The jobs that check a repository, measure it, and delete backups from it.

use std::time::{SystemTime, UNIX_EPOCH};

use locking::lock;
use model::volumes::backups::ROOT_REPOSITORY;
use model::volumes::lines::{Listing, Snapshot};
use model::volumes::transfers::{Order, VolumeRef};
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
    /// Another agent's prune then looks like damage, so damage is confirmed by a second check, with the lock if the
    /// cluster may write.
    fn check(&self, order: &Order, read_option: &str) -> Result<()> {
        let check_unlocked = || self.run(&["check", "--no-lock", read_option]);
        match check_unlocked() {
            Err(error) if error.is_damage() && order.is_read_only() => check_unlocked(),
            Err(error) if error.is_damage() => self.run(&["check", read_option]),
            checked => checked,
        }
        .map(drop)
    }

    /// Deletes backups of a listing with `command`, which is `forget` with its flags.
    pub(super) fn delete(
        &self,
        listing: &Listing<'_>,
        deleted: &[&Snapshot],
        command: &[&str],
    ) -> Result<()> {
        let deletion = listing.deletion(deleted);
        if let Some(note) = &deletion.note {
            self.save_note(note)?;
        }
        for ids in deletion.ids.chunks(1000) {
            let mut arguments = command.to_vec();
            arguments.extend(ids.iter().map(String::as_str));
            self.run(&arguments)?;
        }
        Ok(())
    }
}

impl Transfers {
    /// Deletes the volume's backup with this id and its data, or else those up to a time. Only an id reaches a shared one.
    pub(super) fn purge(&self, order: &Order, job: &Job, id: Option<&str>, before_ms: u64) -> Result<()> {
        let volume = &order.transfer.volume;
        let restic = self.restic(order, job, volume, LONG_PATIENCE)?;
        let _turn = lock(&self.restic_turn);
        let listing = restic.listing(order)?;
        let is_purged = |snapshot: &&Snapshot| match id {
            Some(id) => snapshot.backup.id == id,
            None => snapshot.backup.time_ms <= before_ms && !listing.is_shared(snapshot),
        };
        let backups = listing.all().iter().filter(|snapshot| snapshot.volume.as_ref() == Some(volume));
        let purged: Vec<&Snapshot> = backups.filter(is_purged).collect();
        restic.delete(&listing, &purged, &["forget", "--prune"])?;
        // The next manual backup counts them again.
        serving::problems::clear(&super::backups::limit_source(volume));
        restic.measure().map(drop)
    }

    pub(super) fn verify(&self, order: &Order, job: &Job) -> Result<()> {
        self.restic(order, job, &order.transfer.volume, LONG_PATIENCE)?.check(order, "--read-data")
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
        restic.check(order, &subset(*measured.as_ref().unwrap_or(&u64::MAX), day))?;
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
