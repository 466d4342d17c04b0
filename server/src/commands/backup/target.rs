//! Saves the cluster's backup file in the backup target of the volumes, and finds it there again. The file has its own
//! passphrase, since agents know the target's.
//!
//! The server with the leading master saves it at each interval, and after volumes were backed up. So the restored apps
//! are about as recent as their data.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use cluster::{Backup, Handle};
use commands::backup::archive::{self, Archive};
use commands::backup::passphrase::{Passphrase, Purpose};
use model::problems::{Problem, ProblemKind, Subject};
use model::volumes::backups::{ClusterTarget, ROOT_REPOSITORY, Target, retention_flags};
use serde::Deserialize;
use tokio::sync::{oneshot, watch};

use super::api::fetch_snapshot;
use super::schedule::Cadence;
use crate::commands::server::Stores;

/// Its name at the target, beside those of the volumes.
const REPOSITORY: &str = "cluster";
const FILE: &str = "cluster.backup";
const PROBLEM_SOURCE: &str = "backup to the target";
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// The pause after a failure, in seconds like the following.
const RETRY: u64 = 60;
const DAY: u64 = 86_400;
/// Backups of volumes cause at most one backup of the cluster in this time, after a burst of [`BURST`].
const SPACING: u64 = 15 * 60;
const BURST: u64 = 20;

/// When the next backup is due. Times are Unix seconds.
#[derive(Default)]
struct Timing {
    /// When the last backup began, and the last backup of a volume that was known then.
    saved: Option<(u64, u64)>,
    /// The time up to which the spacing is used up.
    used_until: u64,
    retry_at: u64,
    expired: u64,
    last_check: u64,
}

impl Timing {
    /// Starts over if the clock was set back, since all times may now be in the future.
    fn observe(&mut self, now: u64) {
        if now < self.last_check {
            *self = Timing::default();
        }
        self.last_check = now;
    }

    /// Whether to back up now: after the interval, or after a newer backup of a volume as far as the rate limit allows.
    fn is_due(&self, now: u64, interval: u64, last_volume_backup: u64) -> bool {
        let is_outdated = |(saved_at, known_volume_backup): (u64, u64)| {
            let has_interval_passed = now >= saved_at.saturating_add(interval);
            let has_newer_volume_backup = last_volume_backup > known_volume_backup;
            has_interval_passed || (has_newer_volume_backup && self.used_until < now + BURST * SPACING)
        };
        now >= self.retry_at && self.saved.is_none_or(is_outdated)
    }

    fn on_saved(&mut self, began: u64, last_volume_backup: u64) {
        self.saved = Some((began, last_volume_backup));
        // A token bucket: each backup uses up `SPACING`, and `is_due` lets `used_until` run `BURST` of them ahead of the clock.
        self.used_until = self.used_until.clamp(began, began + BURST * SPACING) + SPACING;
    }
}

/// Saves the cluster's backup in the current target whenever one is due. Never returns.
pub async fn keep_saving(
    cadence: Cadence,
    targets: watch::Receiver<Option<ClusterTarget>>,
    handle: Handle,
    stores: Stores,
) {
    let mut timing = Timing::default();
    let mut last_destination = None;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let current = targets.borrow().clone();
        let last_volume_backup = current.as_ref().map_or(0, |current| current.last_volume_backup);
        let destination = current.and_then(|current| Some((current.target, current.passphrase?)));
        if destination != last_destination {
            serving::problems::clear(PROBLEM_SOURCE);
            timing = Timing::default();
            last_destination.clone_from(&destination);
        }
        let now = authority::now();
        timing.observe(now);
        let Some((target, passphrase)) = destination else { continue };
        if !timing.is_due(now, cadence.interval.as_secs(), last_volume_backup) {
            continue;
        }
        // Old backups are expired at most once a day.
        let keep = (cadence.keep > 0 && now >= timing.expired + DAY).then_some(cadence.keep);
        let saved = Box::pin(save(&handle, &stores, target, &passphrase, keep)).await;
        serving::problems::set(PROBLEM_SOURCE, saved.as_ref().err().map(failure));
        if saved.is_err() {
            timing.retry_at = authority::now() + RETRY;
            continue;
        }
        timing.on_saved(now, last_volume_backup);
        if keep.is_some() {
            timing.expired = now;
        }
        let backup =
            Backup { time: now, server: handle.address(), interval: Some(cadence.interval.as_secs()) };
        if let Err(error) = handle.record_backup(backup).await {
            tracing::warn!("`tepui status` will not show the backup: {}", model::error_chain(&error));
        }
    }
}

fn failure(error: &anyhow::Error) -> Problem {
    let cause = format!("it can't save the cluster's state in the backup target: {error:#}");
    let remedy = "each server needs restic, and access to that target; the backup is retried within a minute";
    Problem::critical(ProblemKind::BackupFailed, Subject::this_host(), cause, remedy)
}

/// Uploads a backup of the cluster with restic. With `keep`, older backups are then expired.
async fn save(
    handle: &Handle,
    stores: &Stores,
    target: Target,
    passphrase: &str,
    keep: Option<usize>,
) -> anyhow::Result<()> {
    let passphrase = Passphrase::parse(passphrase.as_bytes(), Purpose::Decrypt)?;
    let json = fetch_snapshot(handle, stores).await?;
    let dir = handle.layout().root().join("target-backup");
    // restic's host name holds the cluster's id.
    let host_flag = format!("--host={}", handle.view().borrow().id);
    let upload = move || {
        let run = |repository, arguments: &[&str]| agent::run_restic(&target, repository, &dir, arguments);
        authority::files::create_dir(&dir)?;
        archive::write(&dir.join(FILE), &json, &passphrase)?;
        let backup = ["backup", "--json", &host_flag, FILE];
        if let Err(error) = run(REPOSITORY, &backup) {
            // The repository may not exist yet. Create it only if the root repository exists: otherwise the target isn't mounted.
            run(ROOT_REPOSITORY, &["cat", "config", "--no-lock"])?;
            run(REPOSITORY, &["init"]).map_err(|_| error)?;
            run(REPOSITORY, &backup)?;
        }
        if let Some(keep) = keep {
            let forget = || {
                let listed = run(REPOSITORY, &["snapshots", "--json", "--no-lock", &host_flag])?;
                let saved: Vec<Saved> = serde_json::from_str(&listed)?;
                let times = saved.iter().filter_map(|saved| saved.time.parse::<jiff::Timestamp>().ok());
                let times = times.map(|time| time.as_second().unsigned_abs());
                let [last, daily] = retention_flags(keep, keep, times, authority::now());
                anyhow::Ok(run(
                    REPOSITORY,
                    &["forget", &host_flag, "--group-by=host", &last, &daily, "--prune"],
                )?)
            };
            if let Err(error) = forget() {
                tracing::warn!("keeping expired backups of the cluster for now: {error}");
            }
        }
        anyhow::Ok(fs::remove_file(dir.join(FILE))?)
    };
    let (sender, uploaded) = oneshot::channel();
    // Use a plain thread: a blocking task of the runtime would delay the server's shutdown.
    std::thread::Builder::new().spawn(move || drop(sender.send(upload())))?;
    uploaded.await?
}

/// An entry in the output of `restic snapshots`.
#[derive(Deserialize)]
struct Saved {
    id: String,
    /// The cluster's id.
    hostname: String,
    /// RFC 3339, in the server's time zone.
    time: String,
}

/// The latest backup of the cluster whose id begins with `cluster`. A new cluster may have been given the same target.
fn choose(mut backups: Vec<Saved>, cluster: &str) -> anyhow::Result<Saved> {
    backups.sort_unstable_by_key(|saved| saved.time.parse::<jiff::Timestamp>().ok());
    // Later backups replace earlier ones, which leaves the latest of each cluster.
    let mut latest = BTreeMap::new();
    latest.extend(
        backups
            .into_iter()
            .filter(|saved| saved.hostname.starts_with(cluster))
            .map(|saved| (saved.hostname.clone(), saved)),
    );
    if latest.len() > 1 {
        let lines = latest
            .values()
            .map(|saved| format!("\n  --cluster={} (last saved {:.19})", saved.hostname, saved.time));
        bail!("the target has the state of several clusters; choose one:{}", String::from_iter(lines));
    }
    latest.into_values().next().context("the target has no backup of such a cluster")
}

/// Removes the directory when it is dropped.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        // What stays behind is encrypted.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Downloads the latest backup of a cluster. Blocks.
pub(super) fn download(target: &Target, cluster: &str) -> anyhow::Result<Archive> {
    let name = format!("tepui-restore-{:x}", u64::from_le_bytes(authority::random()?));
    let scratch = Scratch(std::env::temp_dir().join(name));
    authority::files::create_dir(&scratch.0)?;
    let dir: &Path = &scratch.0;
    let run = |repository, arguments: &[&str]| agent::run_restic(target, repository, dir, arguments);
    let listed = match run(REPOSITORY, &["snapshots", "--json", "--no-lock"]) {
        Err(_) if run(ROOT_REPOSITORY, &["cat", "config", "--no-lock"]).is_ok() => bail!(
            "the target has backups of volumes, but none of the cluster's state; restore a backup file, or start a new \
             cluster and run `tepui volume target set`"
        ),
        listed => listed?,
    };
    let saved = choose(serde_json::from_str::<Option<_>>(&listed)?.unwrap_or_default(), cluster)?;
    run(REPOSITORY, &["restore", &saved.id, "--no-lock", "--target=."])?;
    Ok(Archive::open(&dir.join(FILE))?)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn backups_of_volumes_cause_a_bounded_number_of_backups() {
        let mut timing = Timing::default();
        let mut count = |seconds: std::ops::Range<u64>, has_volumes: bool| {
            let saves = seconds.filter(|now| {
                let volumes = if has_volumes { *now } else { 0 };
                timing.is_due(*now, DAY, volumes) && {
                    timing.on_saved(*now, volumes);
                    true
                }
            });
            saves.count() as u64
        };
        assert_eq!(count(0..2 * DAY, false), 2);
        assert_eq!(count(2 * DAY..2 * DAY + 60, true), BURST + 1);
        assert_eq!(count(2 * DAY + 60..3 * DAY + 60, true), DAY / SPACING);
    }

    #[test]
    fn a_last_backup_in_the_future_counts_as_due() {
        let mut timing = Timing::default();
        timing.on_saved(90 * DAY, 0);
        let due = [90 * DAY, 90 * DAY + 1, DAY].map(|now| {
            timing.observe(now);
            timing.is_due(now, DAY, 0)
        });
        assert_eq!(due, [false, false, true]);
    }

    #[test]
    fn a_restore_never_guesses_the_cluster() {
        let chosen = |cluster| {
            let all = [("old", 2), ("new", 3), ("old", 1)].map(|(host, time)| Saved {
                id: format!("{host}{time}"),
                hostname: host.to_owned(),
                time: jiff::Timestamp::from_second(time).unwrap().to_string(),
            });
            choose(all.into(), cluster).map(|saved| saved.id).ok()
        };
        assert_eq!(["", "ol", "other"].map(chosen), [None, Some("old2".to_owned()), None]);
    }
}
