//! The jobs that use the backup target. A snapshot has one volume, as `/data`; its tags are the only catalogue.

use std::cell::Cell;
use std::path::Path;
use std::sync::OnceLock;
use std::time::{Duration, Instant, UNIX_EPOCH};
use std::{fs, io, panic, thread};

use locking::lock;
use model::limits::Usage;
use model::volumes::backups::{BackupStatus, DEFAULT_MAX_PAUSE, History, MAX_TEAM_BACKUPS, ROOT_REPOSITORY};
use model::volumes::lines::{Listing, SetPart, Snapshot, VOLUME_HOST};
use model::volumes::transfers::{BackupCompleteness, Member, Order, SCHEDULED_JOB, VolumeRef};
use serving::problems::{self, Subject};

use super::job::Job;
use super::restic::{PROGRAM, Restic, summary};
use super::restic_errors::{Cause, ResticError};
use super::snapshot::{self, Reading, size_of_tree};
use super::staging::Staging;
use super::{Result, TransferError, Transfers, holes, refused};
use crate::service::named_volumes::project_records;
use crate::service::random::random;

pub(super) const SHORT_PATIENCE: Duration = Duration::from_secs(20);
pub(super) const LONG_PATIENCE: Duration = Duration::from_secs(120);
/// How long a backup may take to begin before the target is tested.
const PROBE_DELAY: Duration = Duration::from_secs(10);
const LOCK_TIMEOUT: Duration = Duration::from_secs(300);
/// Enough to remove the lock of a killed run.
const RETENTION_LOCK_TIMEOUT: Duration = Duration::from_secs(1);

/// The source of the problem that a volume has nearly the maximum number of manual backups.
pub(super) fn limit_source(volume: &VolumeRef) -> String {
    format!("manual backups of {volume}")
}

/// The servers' time, as it has advanced since an order arrived.
struct ServerClock {
    order_ms: u64,
    received: Instant,
}

impl ServerClock {
    /// An order without a stamp leaves this host's time.
    fn start(order: &Order) -> ServerClock {
        let local_ms = || millis(UNIX_EPOCH.elapsed().unwrap_or_default());
        ServerClock {
            order_ms: order.stamp.as_ref().map_or_else(local_ms, |stamp| stamp.time_ms),
            received: Instant::now(),
        }
    }

    fn now_ms(&self) -> u64 {
        self.order_ms.saturating_add(millis(self.received.elapsed()))
    }
}

fn millis(duration: Duration) -> u64 {
    duration.as_millis().try_into().unwrap_or(u64::MAX)
}

/// The tags of one volume in a set, whose line and order are in `set`.
fn describe_part(set: &Snapshot, member: &Member, part: SetPart, bytes: u64) -> Snapshot {
    let mut snapshot = Snapshot {
        volume: Some(member.volume.clone()),
        is_idle: member.is_idle,
        part: Some(part),
        ..set.clone()
    };
    snapshot.former_names.clone_from(&member.former_names);
    snapshot.backup.copy.clone_from(&member.copy);
    snapshot.backup.replaces.clone_from(&member.replaces);
    snapshot.backup.bytes = bytes;
    snapshot.backup.moment.clone_from(&member.moment);
    snapshot.backup.release.take_if(|_| member.moment.is_none());
    snapshot
}

fn share_exceeded(added: u64, used: u64, limit: u64) -> TransferError {
    refused(format!(
        "the backup needs {} MB in the target, where the team uses {} of its {} MB; delete backups with `tepui volume \
         purge`, or ask an admin for more with `tepui volume quota`",
        added.div_ceil(1 << 20),
        used >> 20,
        limit >> 20
    ))
}

/// Removes the keys of a local repository that was never completed. On a full disk, `restic init` can leave a key without
/// a config. The next init adds another key, and restic then opens the repository only if the new one is listed first.
fn remove_stray_keys(repository: &Path) -> io::Result<()> {
    let is_empty =
        |name: &str| fs::read_dir(repository.join(name)).is_ok_and(|mut entries| entries.next().is_none());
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
    /// Checks that the repository can be opened, and with `creates` initializes it otherwise. That is safe after any error:
    /// `restic init` refuses to overwrite a repository.
    fn open(&self, creates: bool) -> Result<String> {
        match self.run(&["cat", "config", "--no-lock"]) {
            Err(TransferError::Restic(why))
                if creates && matches!(why.cause, Cause::NoRepository | Cause::Other) =>
            {
                if self.target.url.starts_with('/') {
                    remove_stray_keys(&Path::new(&self.target.url).join(&self.repository))?;
                }
                self.run(&["init"])?;
                // Beside a stray key, version 0.14 creates a repository that it may be unable to open.
                self.run(&["cat", "config", "--no-lock"])
            }
            opened => opened,
        }
    }
}

impl Transfers {
    /// Prepares calls of restic on the repository of a volume in the order's backup target.
    pub(super) fn restic<'a>(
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
            owner: &order.transfer.agent_id,
            data: None,
        })
    }

    /// Opens the volume's repository, and creates it if necessary. The root repository is created only with `creates_root`.
    pub(super) fn prepare(&self, order: &Order, job: &Job, creates_root: bool) -> Result<()> {
        let root = self.restic(order, job, &VolumeRef::default(), SHORT_PATIENCE)?;
        let volume_restic = self.restic(order, job, &order.transfer.volume, SHORT_PATIENCE)?;
        if volume_restic.repository == ROOT_REPOSITORY {
            return root.open(creates_root).map(drop);
        }
        root.register(&volume_restic.repository)?;
        volume_restic.open(true).map(drop)
    }

    /// Leaves out replaced persistent volumes, unless a client names one. A new backup would make stale data look current.
    fn skip_replaced<'a>(&self, order: &'a Order, job: &Job) -> Vec<&'a Member> {
        let transfer = &order.transfer;
        let (skipped, members): (Vec<&Member>, Vec<&Member>) = order.members.iter().partition(|member| {
            let is_requested = transfer.job != SCHEDULED_JOB && member.volume == transfer.volume;
            member.is_idle && !is_requested && self.is_sealed(&member.volume)
        });
        job.progress.send_modify(|progress| {
            progress.skipped = skipped.iter().map(|member| member.volume.name.clone()).collect();
        });
        // The other members only accompany the volume that is due, so they are skipped with it.
        if skipped.iter().any(|member| member.volume == transfer.volume) { Vec::new() } else { members }
    }

    /// Fails if a team's volume has the maximum number of manual backups, and reports if it nearly has.
    fn require_room_for_manual(&self, listing: &Listing<'_>, volume: &VolumeRef) -> Result<()> {
        let Some(team) = self.team_of(volume) else { return Ok(()) };
        let backups = listing.backups_of(volume);
        let count = backups
            .iter()
            .filter(|backup| backup.standing != BackupCompleteness::OtherLine && !backup.is_scheduled())
            .count();
        let limit = MAX_TEAM_BACKUPS as usize;
        let remedy = format!("delete some with `tepui volume purge {volume} --backup=ID`");
        let usage = Usage::count("manual backups", (count + 1).min(limit), limit);
        let problem = usage.problem(Subject::new("volume", volume), &remedy);
        problems::set(&limit_source(volume), problem.map(|problem| problem.owned_by(team)));
        if count >= limit {
            return Err(refused(format!("a team may keep {limit} manual backups of a volume; {remedy}")));
        }
        Ok(())
    }

    /// Deletes backups, unless another agent's upload prevents that. The next backup then catches up with expired ones.
    fn forget(&self, restic: &Restic<'_>, listing: &Listing<'_>, backups: &[&Snapshot]) {
        if backups.is_empty() {
            return;
        }

        let _turn = lock(&self.restic_turn);
        let restic = Restic { lock_timeout: RETENTION_LOCK_TIMEOUT, ..restic.clone() };
        if let Err(error) = restic.delete(listing, backups, &["forget"]) {
            tracing::warn!(repository = restic.repository, "keeping expired or incomplete backups: {error}");
        }
    }

    /// Reports the last backups that are newer than their volumes' marks, and returns members whose retention keeps those.
    fn report_newer_backups(
        &self,
        order: &Order,
        job: &Job,
        listing: &Listing<'_>,
        members: &[&Member],
    ) -> Vec<Member> {
        let mut members: Vec<Member> = members.iter().copied().cloned().collect();
        for member in &mut members {
            let Some(time_ms) = self.find_backup_beyond_mark(order, listing, member) else { continue };
            member.reverts.push(time_ms);

            let history = History { succeeded: Some(time_ms / 1000), ..History::default() };
            let status = BackupStatus { volume: member.volume.clone(), copy: member.copy.clone(), history };
            job.progress.send_modify(|progress| progress.found.push(status));
        }
        members
    }

    /// Backs up the order's volumes as one set, checks that, and then expires their old scheduled backups.
    pub(super) fn back_up(&self, order: &Order, job: &Job) -> Result<()> {
        let clock = ServerClock::start(order);
        let volume = &order.transfer.volume;
        let restic = self.restic(order, job, volume, LONG_PATIENCE)?;
        let members = self.skip_replaced(order, job);
        if members.is_empty() {
            return Ok(());
        }

        // Without restic, don't wait for the turn.
        snapshot::program(PROGRAM)?;
        // Within the turn no other job of this agent adds a backup, so the listing has the last order.
        let turn = lock(&self.restic_turn);
        let reader = Restic { patience: SHORT_PATIENCE, ..restic.clone() };
        let open = || -> Result<(Listing<'_>, Vec<Member>)> {
            let listing = reader.listing(order)?;
            job.progress.send_modify(|progress| progress.lines = Some(listing.lines()));
            if order.transfer.job != SCHEDULED_JOB {
                self.require_room_for_manual(&listing, volume)?;
            }
            let retained = self.report_newer_backups(order, job, &listing, &members);
            Ok((listing, retained))
        };

        let is_open = OnceLock::new();
        let take = |reading| {
            let may_pause = || match is_open.get() {
                Some(false) => Err(refused("the repository can't be used")),
                known => Ok(known.is_some()),
            };
            let volumes: Vec<&VolumeRef> = members.iter().map(|member| &member.volume).collect();
            self.check_marks(order, &members)?;
            self.snapshot(
                job,
                &volumes,
                order.transfer.max_pause.unwrap_or(DEFAULT_MAX_PAUSE),
                reading,
                &may_pause,
            )
        };

        // Only root can show restic the data under the name that a backup has.
        let reading = if rustix::process::geteuid().is_root() { Reading::InPlace } else { Reading::Copy };
        // restic takes half a second to derive its key, during which the volumes are copied ahead.
        let (opened, taken) = thread::scope(|scope| {
            let opening = scope.spawn(|| {
                let opened = panic::catch_unwind(panic::AssertUnwindSafe(open));
                is_open.get_or_init(|| matches!(opened, Ok(Ok(_))));
                opened
            });
            let taken = take(reading);
            (opening.join().flatten(), taken)
        });
        let (mut listing, retained) = opened.unwrap_or_else(|cause| panic::resume_unwind(cause))?;

        let mut upload = |snapshots| self.upload(order, &restic, &members, snapshots, &mut listing, &clock);
        // A launch waits for a volume that is read in place, so start over from a copy.
        match taken.and_then(&mut upload) {
            Err(TransferError::Awaited) => upload(take(Reading::Copy)?)?,
            uploaded => uploaded?,
        }

        drop(turn);

        let set: Vec<&Snapshot> = listing.all().iter().rev().take(members.len()).collect();
        let ids: Vec<&str> = set.iter().map(|part| part.backup.id.as_str()).collect();
        if let Err(error) = reader.require_whole(&ids) {
            // It must not count as the latest backup.
            self.forget(&restic, &listing, &set);
            return Err(error);
        }

        let now_ms = clock.now_ms();
        let expired: Vec<&Snapshot> =
            retained.iter().flat_map(|member| listing.expired_of(member, now_ms)).collect();
        self.forget(&restic, &listing, &expired);
        Ok(())
    }

    /// Saves the snapshot of each member as a restic backup, within the team's share of the target. Adds what it has
    /// saved to the listing.
    fn upload(
        &self,
        order: &Order,
        restic: &Restic<'_>,
        members: &[&Member],
        snapshots: Vec<snapshot::Snapshot>,
        listing: &mut Listing<'_>,
        clock: &ServerClock,
    ) -> Result<()> {
        let job = restic.job;
        let host = order.stamp.as_ref().map_or("", |stamp| &stamp.host);
        let mut set = listing.next(host, clock.now_ms());
        set.backup.set = hex::encode(random::<8>());
        set.backup.job.clone_from(&order.transfer.job);
        set.backup.release.clone_from(&lock(&job.release));
        let host_flag = format!("--host={VOLUME_HOST}");

        job.progress.send_modify(|progress| {
            // A read in place may start over.
            progress.has_thawed = snapshots.iter().all(|snapshot| snapshot.in_place().is_none());
            progress.release.clone_from(&set.backup.release);
        });

        let probe_at = Cell::new(Some(Instant::now() + PROBE_DELAY));
        let check = || -> Result<()> {
            snapshots.iter().try_for_each(|snapshot| snapshot.check())?;
            // An upload outlasts an outage of minutes, but a target that never answers is reported sooner.
            if probe_at.get().is_some_and(|at| at < Instant::now()) && job.progress.borrow().bytes == 0 {
                probe_at.set(None);
                self.restic(order, job, &order.transfer.volume, SHORT_PATIENCE)?.open(false)?;
            }
            Ok(())
        };

        for (index, (member, snapshot)) in members.iter().zip(&snapshots).enumerate() {
            let mut part = describe_part(
                &set,
                member,
                SetPart { number: index + 1, size: members.len() },
                snapshot.bytes,
            );

            let tag_flag = part.tag_flag();
            // Without --force restic trusts timestamps, which writes through mmap don't always change.
            let mut arguments = vec!["backup", "--force", "--json", &host_flag, &tag_flag, "data"];
            arguments.extend(project_records(&snapshot.staging.0));
            let restic = Restic { data: snapshot.in_place(), ..restic.clone() };
            let run = |arguments: &[&str]| {
                restic.run_in(&snapshot.staging.0, arguments, &check).map(|output| summary(&output))
            };

            let used = job.progress.borrow().stored.unwrap_or(order.share.used);
            // Most of the data is usually in the repository already; only a dry run tells how much is new.
            if let Some(limit) = order.share.limit.filter(|limit| used + snapshot.bytes > *limit) {
                let added =
                    run(&[arguments.as_slice(), &["--dry-run"]].concat())?.unwrap_or_default().added();
                if used + added > limit {
                    return Err(share_exceeded(added, used, limit));
                }
            }

            let saved = run(&arguments)?.ok_or_else(|| ResticError::other("it has saved no snapshot"))?;
            if let Err(error @ TransferError::Refused(_)) = snapshot.check() {
                return restic.run(&["forget", &saved.snapshot_id]).and(Err(error));
            }

            part.backup.id.clone_from(&saved.snapshot_id);
            listing.push(part);
            job.progress.send_modify(|progress| {
                progress.stored = Some(used + saved.added());
                progress.saved.insert(member.volume.name.clone(), saved.snapshot_id);
            });
        }

        // Launches wait for the volumes that were read in place.
        drop(snapshots);
        let volumes: Vec<&VolumeRef> = members.iter().map(|member| &member.volume).collect();
        self.raise_marks(order, job, &volumes, set.backup.time_ms);
        Ok(())
    }

    /// Restores the backup `id` of the volume `from` into a new staging directory.
    pub(super) fn fetch(&self, order: &Order, job: &Job, from: &VolumeRef, id: &str) -> Result<Staging> {
        // The permission is for this volume, and the repository has others.
        let reader = self.restic(order, job, from, SHORT_PATIENCE)?;
        let backup = reader.listing(order)?.backups_of(from).into_iter().find(|backup| backup.id == id);
        let backup = backup.ok_or_else(|| refused(format!("{from} has no such backup")))?;

        let restic = self.restic(order, job, from, LONG_PATIENCE)?;
        let _turn = lock(&self.restic_turn);
        let (staging, allowance) = self.reserve(job, &order.transfer.volume)?;
        allowance.check(backup.bytes)?;
        job.progress.send_modify(|progress| progress.total = backup.bytes);

        let mut arguments = vec!["restore", id, "--verify", "--no-lock", "--target=."];
        let keeps_holes = restic.run(&["restore", "--help"])?.contains("--sparse");
        if keeps_holes {
            arguments.push("--sparse");
        }

        let is_inflated = |bytes: u64| bytes > backup.bytes + (1 << 20);
        let check = || {
            let bytes = size_of_tree(&staging.0)?;
            job.progress.send_modify(|progress| progress.bytes = bytes.min(backup.bytes));
            allowance.check(bytes).map_err(|why| {
                if !keeps_holes && is_inflated(bytes) {
                    refused(format!(
                        "{why}. restic 0.15 and later need no space for the holes of sparse files"
                    ))
                } else {
                    why
                }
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
