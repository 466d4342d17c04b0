//! The jobs that use the backup target. A snapshot has one volume, as `/data`; its tags are the only catalogue.

use std::cell::Cell;
use std::path::Path;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};
use std::{fs, io};

use model::volumes::backups::{DEFAULT_MAX_PAUSE, MAX_TEAM_BACKUPS, ROOT_REPOSITORY};
use model::volumes::transfers::{Backup, Member, Order, SCHEDULED_JOB, VolumeRef};

use super::catalogue::Snapshot;
use super::job::Job;
use super::restic::{PROGRAM, Restic, snapshot_id};
use super::restic_errors::{Cause, ResticError};
use super::snapshot::size_of_tree;
use super::staging::Staging;
use super::{Result, TransferError, Transfers, holes, refused};
use crate::service::named_volumes::project_records;
use crate::sync::lock;

const SHORT_PATIENCE: Duration = Duration::from_secs(20);
const LONG_PATIENCE: Duration = Duration::from_secs(120);
/// How long a backup may take to begin before the target is tested.
const PROBE_DELAY: Duration = Duration::from_secs(10);
const LOCK_TIMEOUT: Duration = Duration::from_secs(300);
/// Enough to remove the lock of a killed run.
const RETENTION_LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// restic splits tags at commas, and trims them.
fn tag(key: &str, value: &str) -> String {
    let parts: Vec<String> = value.split('/').map(wire::query::encode).collect();
    format!("{key}={}", parts.join("/").replace(',', "%2C"))
}

fn tags_of(volume: &VolumeRef) -> String {
    format!("{},{}", tag("volume", &volume.name), tag("role", &volume.role))
}

/// On a full disk, `restic init` can leave a key without a config. The next one adds another key, and restic then opens
/// the repository only if that is listed first.
fn remove_stray_keys(repository: &Path) -> io::Result<()> {
    let is_empty = |name: &str| fs::read_dir(repository.join(name)).is_ok_and(|mut all| all.next().is_none());
    let keys = repository.join("keys");
    if keys.is_dir()
        && is_empty("index")
        && is_empty("snapshots")
        && !repository.join("config").try_exists()?
    {
        fs::remove_dir_all(keys)?;
    }
    Ok(())
}

impl Restic<'_> {
    fn list(&self, volume: &VolumeRef) -> Result<Vec<Backup>> {
        let snapshots = self.snapshots(&format!("--tag={}", tags_of(volume)))?;
        let describe = |one: Snapshot| Backup {
            time_ms: one.number("time="),
            bytes: one.number("bytes="),
            copy: one.value("copy=").to_owned(),
            job: one.value("job=").to_owned(),
            id: one.id,
        };
        let mut backups: Vec<Backup> = snapshots.into_iter().map(describe).collect();
        backups.sort_by_key(|backup| backup.time_ms);
        Ok(backups)
    }

    /// Opens the repository. `restic init` refuses to overwrite one.
    fn open(&self, creates: bool) -> Result<String> {
        match self.run(&["cat", "config", "--no-lock"]) {
            Err(TransferError::Restic(why))
                if creates && matches!(why.cause, Cause::NoRepository | Cause::Other) =>
            {
                if self.target.url.starts_with('/') {
                    remove_stray_keys(&Path::new(&self.target.url).join(&self.repository))?;
                }
                self.run(&["init"])
            }
            opened => opened,
        }
    }

    /// Applies the retention. Another agent's upload prevents that, and then the next backup catches up.
    fn expire(&self, member: &Member, tags: &str) {
        let Some(schedule) = member.schedule else { return };
        let keep = format!("--keep-last={}", schedule.keep);
        let daily = format!("--keep-daily={}", schedule.keep_daily);
        let arguments = ["forget", "--group-by=host", "--tag", tags, &keep, &daily];
        if let Err(error) = self.run(&arguments) {
            tracing::warn!(volume = %member.volume, "keeping expired backups for now: {error}");
        }
    }
}

impl Transfers {
    fn restic<'a>(
        &'a self,
        order: &'a Order,
        job: &'a Job,
        volume: &VolumeRef,
        patience: Duration,
    ) -> Result<Restic<'a>> {
        let target = order.target.as_ref().ok_or_else(|| refused("the order has no backup target"))?;
        let cache = self.paths.work_dir().join("volumes/restic-cache");
        Ok(Restic {
            job,
            target,
            repository: volume.repository(),
            cache,
            patience,
            runtime: Some(&self.runtime),
            lock_timeout: LOCK_TIMEOUT,
        })
    }

    pub(super) fn prepare(&self, order: &Order, job: &Job, creates_root: bool) -> Result<()> {
        let root = self.restic(order, job, &VolumeRef::default(), SHORT_PATIENCE)?;
        let own = self.restic(order, job, &order.transfer.volume, SHORT_PATIENCE)?;
        if own.repository == ROOT_REPOSITORY {
            return root.open(creates_root).map(drop);
        }
        root.register(&own.repository)?;
        own.open(true).map(drop)
    }

    pub(super) fn scan(&self, order: &Order, job: &Job) -> Result<()> {
        let found = self.restic(order, job, &VolumeRef::default(), SHORT_PATIENCE)?.scan()?;
        job.progress.send_modify(|now| now.found = found);
        Ok(())
    }

    /// Leaves out replaced persistent volumes, unless a client names one. A new backup would make stale data look current.
    fn skip_replaced<'a>(&self, order: &'a Order, job: &Job) -> Vec<&'a Member> {
        let transfer = &order.transfer;
        let (skipped, members): (Vec<&Member>, Vec<&Member>) = order.members.iter().partition(|member| {
            let is_requested = transfer.job != SCHEDULED_JOB && member.volume == transfer.volume;
            member.is_idle && !is_requested && self.is_sealed(&member.volume)
        });
        job.progress
            .send_modify(|now| now.skipped = skipped.iter().map(|one| one.volume.name.clone()).collect());
        // The others only join the backup of the volume that is due.
        if skipped.iter().any(|one| one.volume == transfer.volume) { Vec::new() } else { members }
    }

    pub(super) fn list(&self, order: &Order, job: &Job, volume: &VolumeRef) -> Result<Vec<Backup>> {
        self.restic(order, job, volume, SHORT_PATIENCE)?.list(volume)
    }

    pub(super) fn back_up(&self, order: &Order, job: &Job) -> Result<()> {
        let volume = &order.transfer.volume;
        let restic = self.restic(order, job, volume, LONG_PATIENCE)?;
        let members = self.skip_replaced(order, job);
        if members.is_empty() {
            return Ok(());
        }
        // Without restic, no app needs to pause.
        super::snapshot::program(PROGRAM)?;
        let expires = members.first().is_some_and(|member| member.schedule.is_some());
        if !expires
            && self.team_of(volume).is_some()
            && restic.list(volume)?.len() >= MAX_TEAM_BACKUPS as usize
        {
            return Err(refused(format!(
                "a team may keep {MAX_TEAM_BACKUPS} backups of a volume; let old ones expire with `tepui volume schedule`"
            )));
        }
        let _turn = lock(&self.restic_turn);
        let volumes: Vec<&VolumeRef> = members.iter().map(|member| &member.volume).collect();
        let copies = self.snapshot(job, &volumes, order.transfer.max_pause.unwrap_or(DEFAULT_MAX_PAUSE))?;
        let time = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_millis();
        let probe_at = Cell::new(Some(Instant::now() + PROBE_DELAY));
        // An upload outlasts an outage of minutes, but a target that never answers is reported sooner.
        let check_target = || -> Result<()> {
            if probe_at.get().is_some_and(|at| at < Instant::now()) && job.progress.borrow().bytes == 0 {
                probe_at.set(None);
                self.restic(order, job, volume, SHORT_PATIENCE)?.open(false)?;
            }
            Ok(())
        };
        let own_tags = |member: &Member| format!("{},{}", tags_of(&member.volume), tag("copy", &member.copy));
        for (member, (staging, bytes)) in members.iter().copied().zip(copies) {
            let tags = format!(
                "{},time={time},bytes={bytes},idle={},{}",
                own_tags(member),
                member.is_idle,
                tag("job", &order.transfer.job)
            );
            // Without --force restic trusts timestamps, which writes through mmap don't always change.
            let mut arguments = vec!["backup", "--force", "--json", "--host=tepui", "--tag", &tags, "data"];
            arguments.extend(project_records(&staging.0));
            let id = snapshot_id(&restic.run_in(&staging.0, &arguments, &check_target)?);
            let id = id.ok_or_else(|| ResticError::other("it has saved no snapshot"))?;
            job.progress.send_modify(|now| drop(now.saved.insert(member.volume.name.clone(), id)));
        }
        let restic = Restic { lock_timeout: RETENTION_LOCK_TIMEOUT, ..restic };
        for member in members {
            restic.expire(member, &own_tags(member));
        }
        Ok(())
    }

    pub(super) fn fetch(&self, order: &Order, job: &Job, from: &VolumeRef, id: &str) -> Result<Staging> {
        // The permission is for this volume, and the repository has others.
        let backup = self.list(order, job, from)?.into_iter().find(|backup| backup.id == id);
        let backup = backup.ok_or_else(|| refused(format!("{from} has no such backup")))?;
        let restic = self.restic(order, job, from, LONG_PATIENCE)?;
        let _turn = lock(&self.restic_turn);
        let (staging, allowance) = self.reserve(job, &order.transfer.volume)?;
        allowance.check(backup.bytes)?;
        job.progress.send_modify(|now| now.total = backup.bytes);
        let mut arguments = vec!["restore", id, "--verify", "--no-lock", "--target=."];
        let keeps_holes = restic.run(&["restore", "--help"])?.contains("--sparse");
        if keeps_holes {
            arguments.push("--sparse");
        }
        let is_inflated = |bytes: u64| bytes > backup.bytes + (1 << 20);
        let check = || {
            let bytes = size_of_tree(&staging.0)?;
            job.progress.send_modify(|now| now.bytes = bytes.min(backup.bytes));
            allowance.check(bytes).map_err(|why| match !keeps_holes && is_inflated(bytes) {
                true => refused(format!(
                    "{why}. restic 0.15 and later need no space for the holes of sparse files"
                )),
                false => why,
            })
        };
        restic.run_in(&staging.0, &arguments, &check)?;
        if !keeps_holes
            && is_inflated(size_of_tree(&staging.0)?)
            && let Err(error) = holes::punch_tree(&staging.0)
        {
            tracing::warn!(volume = %from, "restored files are no longer sparse: {error}");
        }
        check()?;
        if !staging.data().symlink_metadata()?.is_dir() {
            return Err(refused("the backup has no directory /data"));
        }
        Ok(staging)
    }

    pub(super) fn purge(&self, order: &Order, job: &Job) -> Result<()> {
        let volume = &order.transfer.volume;
        let restic = self.restic(order, job, volume, LONG_PATIENCE)?;
        let _turn = lock(&self.restic_turn);
        for backups in restic.list(volume)?.chunks(1000) {
            let mut arguments = vec!["forget", "--prune"];
            arguments.extend(backups.iter().map(|backup| backup.id.as_str()));
            restic.run(&arguments)?;
        }
        Ok(())
    }

    pub(super) fn maintain(&self, order: &Order, job: &Job) -> Result<()> {
        let restic = self.restic(order, job, &order.transfer.volume, LONG_PATIENCE)?;
        let _turn = lock(&self.restic_turn);
        if restic.repository != ROOT_REPOSITORY {
            self.restic(order, job, &VolumeRef::default(), SHORT_PATIENCE)?.register(&restic.repository)?;
        }
        ["check", "prune"].into_iter().try_for_each(|command| restic.run(&[command]).map(drop))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_an_unfinished_repository_loses_its_keys() {
        for (entry, keeps) in [("locks", false), ("config", true), ("index/a", true), ("snapshots/a", true)] {
            let repository = tempfile::tempdir().unwrap();
            for path in ["keys/a", "index", "snapshots", entry] {
                fs::create_dir_all(repository.path().join(path)).unwrap();
            }
            remove_stray_keys(repository.path()).unwrap();
            assert_eq!(repository.path().join("keys/a").exists(), keeps, "{entry}");
        }
    }
}
