//! Saves the cluster's backup file in the backup target of the volumes, and finds it there again. The file has its own
//! passphrase, since agents know the target's.
//!
//! The server with the leading master saves it at each interval, and after volumes were backed up. So the restored apps
//! are about as recent as their data.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::fs;
use std::io::{self, IsTerminal as _};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, bail};
use cluster::{Backup, Handle};
use command_line::print;
use commands::backup::archive::{self, Archive};
use commands::backup::passphrase::{Passphrase, Purpose};
use model::problems::{Problem, ProblemKind, Subject};
use model::volumes::backups::{ClusterTarget, ROOT_REPOSITORY, Target};
use model::volumes::lines::{LineSummary, Listing, Retention, STATE_REPOSITORY, Snapshot};
use tokio::sync::{oneshot, watch};

use super::api::fetch_snapshot;
use super::schedule::Cadence;
use crate::commands::server::Stores;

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
) -> Infallible {
    let mut timing = Timing::default();
    let mut last_destination = None;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        let current = targets.borrow().clone().filter(|current| !current.is_read_only);
        let destination =
            current.as_ref().and_then(|current| Some((current.target.clone(), current.passphrase.clone()?)));
        if destination != last_destination {
            serving::problems::clear(PROBLEM_SOURCE);
            timing = Timing::default();
            last_destination.clone_from(&destination);
        }

        let now = authority::now();
        timing.observe(now);
        let Some((current, (_, passphrase))) = current.zip(destination) else { continue };
        let last_volume_backup = current.last_volume_backup;
        if !timing.is_due(now, cadence.interval.as_secs(), last_volume_backup) {
            continue;
        }

        // Old backups are expired at most once a day, and not before it is known which are this line's.
        let is_expiry_due = cadence.keep > 0 && now >= timing.expired + DAY && !current.line.is_unsettled();
        let keep = is_expiry_due.then_some(cadence.keep);
        let saved = Box::pin(save(&handle, &stores, current, &passphrase, keep)).await;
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

/// Lists the saved states. `run` runs restic on a repository.
fn list_states(run: impl Fn(&str, &[&str]) -> io::Result<String>) -> anyhow::Result<Vec<Snapshot>> {
    Ok(Snapshot::parse_list(&run(STATE_REPOSITORY, &["snapshots", "--json", "--no-lock"])?)?)
}

/// One upload of the cluster's state.
struct Upload {
    destination: ClusterTarget,
    /// Has the [`FILE`].
    dir: PathBuf,
    cluster_id: String,
    host: String,
}

impl Upload {
    fn restic(&self, repository: &str, arguments: &[&str]) -> io::Result<String> {
        agent::run_restic(&self.destination.target, repository, &self.dir, arguments)
    }

    /// This cluster's states in the repository, which is created if necessary.
    fn open(&self) -> anyhow::Result<Listing<'_>> {
        let mut states = match list_states(|repository, arguments| self.restic(repository, arguments)) {
            Ok(states) => states,
            Err(error) => {
                // Create it only if the root repository exists: otherwise the target isn't mounted.
                self.restic(ROOT_REPOSITORY, &["cat", "config", "--no-lock"])?;
                self.restic(STATE_REPOSITORY, &["init"])
                    .map_err(|why| anyhow::anyhow!("{error:#}; and to create it: {why}"))?;
                Vec::new()
            }
        };
        states.retain(|state| state.cluster == self.cluster_id);
        Ok(Listing::new(STATE_REPOSITORY, Some(&self.destination.line), states))
    }

    /// Saves the file. With `keep`, older states are then expired. Blocks.
    fn run(&self, keep: Option<usize>) -> anyhow::Result<()> {
        let mut listing = self.open()?;
        let now_ms = jiff::Timestamp::now().as_millisecond().unsigned_abs();
        let state = listing.next(&self.host, now_ms);
        let host_flag = format!("--host={}", self.cluster_id);
        self.restic(STATE_REPOSITORY, &["backup", "--json", &host_flag, &state.tag_flag(), FILE])?;
        listing.push(state);
        let Some(keep) = keep else { return Ok(()) };
        let expired = listing.expired(Retention { last: keep, daily: keep, within_ms: 0 }, now_ms);
        for ids in listing.deletion(&expired).ids.chunks(1000) {
            let mut arguments = vec!["forget", "--prune"];
            arguments.extend(ids.iter().map(String::as_str));
            if let Err(error) = self.restic(STATE_REPOSITORY, &arguments) {
                tracing::warn!("keeping expired backups of the cluster for now: {error}");
            }
        }
        Ok(())
    }
}

/// Uploads a backup of the cluster with restic. With `keep`, older backups are then expired.
async fn save(
    handle: &Handle,
    stores: &Stores,
    destination: ClusterTarget,
    passphrase: &str,
    keep: Option<usize>,
) -> anyhow::Result<()> {
    let passphrase = Passphrase::parse(passphrase.as_bytes(), Purpose::Decrypt)?;
    let json = fetch_snapshot(handle, stores).await?;
    let upload = Upload {
        destination,
        dir: handle.layout().root().join("target-backup"),
        cluster_id: handle.view().borrow().id.clone(),
        host: handle.address().to_string(),
    };

    let run = move || {
        let file = upload.dir.join(FILE);
        authority::files::create_dir(&upload.dir)?;
        archive::write(&file, &json, &passphrase)?;
        upload.run(keep)?;
        anyhow::Ok(fs::remove_file(file)?)
    };

    let (sender, uploaded) = oneshot::channel();
    // Use a plain thread: a blocking task of the runtime would delay the server's shutdown.
    std::thread::Builder::new().spawn(move || drop(sender.send(run())))?;
    uploaded.await?
}

/// The starts of the ids that select the state to restore. An empty one selects all.
pub(super) struct Choice<'a> {
    pub cluster: &'a str,
    pub line: &'a str,
}

/// The target has the state of several lines, and the user has chosen none.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Ambiguity(String);

impl Ambiguity {
    fn of(listing: &Listing<'_>, mut lines: Vec<LineSummary>) -> Ambiguity {
        let clusters: BTreeSet<&String> = listing.all().iter().map(|state| &state.cluster).collect();
        lines.sort_by_key(|line| line.began);
        let mut text = "the target has the state of several clusters. If an earlier restore was a real recovery, choose the \
                        line that it began; if it was a test, the one that it continued:"
            .to_owned();
        for line in &lines {
            text.extend(["\n  ", &line.choice()]);
            // The lines are sorted, so the last ancestor is the parent.
            if let Some(parent) = lines.iter().rfind(|other| line.ancestors.contains_key(&other.id)) {
                text += &print::visible(&format!(", continues {:.8}", parent.id));
            }
            let state = listing.all().iter().find(|state| state.backup.line == line.id);
            if let Some(state) = state
                && clusters.len() > 1
            {
                text.extend([", of --cluster=", &print::visible(&state.cluster)]);
            }
        }
        Ambiguity(text)
    }
}

/// The id of the last state of the only line that is selected.
fn choose(states: &[Snapshot], choice: &Choice<'_>) -> anyhow::Result<String> {
    let [cluster, line] = [choice.cluster, choice.line].map(|id| id.trim().to_ascii_lowercase());
    let is_selected =
        |state: &&Snapshot| state.cluster.starts_with(&cluster) && state.backup.line.starts_with(&line);
    let listing = Listing::new(STATE_REPOSITORY, None, states.iter().filter(is_selected).cloned().collect());
    let lines = listing.lines();
    if lines.len() > 1 {
        return Err(Ambiguity::of(&listing, lines).into());
    }
    let last = listing.all().last();
    let last = last.context(
        "the target has no backup of such a cluster; without --line and --cluster, this lists all",
    )?;
    Ok(last.backup.id.clone())
}

/// Like [`choose`], but lets a user at a terminal decide between lines.
fn choose_or_ask(states: &[Snapshot], choice: &Choice<'_>) -> anyhow::Result<String> {
    match choose(states, choice) {
        Err(error) if error.is::<Ambiguity>() && io::stdin().is_terminal() => {
            print::note(format_args!("{error}\nID of the line:"));
            let answer = io::stdin().lines().next().transpose()?.unwrap_or_default();
            choose(states, &Choice { line: answer.trim().trim_start_matches("--line="), ..*choice })
        }
        chosen => chosen,
    }
}

/// Removes the directory when it is dropped.
struct Scratch(PathBuf);

impl Drop for Scratch {
    fn drop(&mut self) {
        // What stays behind is encrypted.
        let _ = fs::remove_dir_all(&self.0);
    }
}

/// Downloads the last state of a line. It only reads the target. Blocks.
pub(super) fn download(target: &Target, choice: &Choice<'_>) -> anyhow::Result<Archive> {
    let name = format!("tepui-restore-{:x}", u64::from_le_bytes(authority::random()?));
    let scratch = Scratch(std::env::temp_dir().join(name));
    authority::files::create_dir(&scratch.0)?;
    let dir: &Path = &scratch.0;
    let run = |repository: &str, arguments: &[&str]| agent::run_restic(target, repository, dir, arguments);
    let states = match list_states(run) {
        Err(_) if run(ROOT_REPOSITORY, &["cat", "config", "--no-lock"]).is_ok() => bail!(
            "the target has backups of volumes, but none of the cluster's state; restore a backup file, or start a new \
             cluster and run `tepui volume target set`"
        ),
        listed => listed?,
    };
    let id = choose_or_ask(&states, choice)?;
    run(STATE_REPOSITORY, &["restore", &id, "--no-lock", "--target=."])?;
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
    fn a_restore_never_guesses_the_cluster_or_its_line() {
        let state = |id: &str, cluster: &str, year: u32, tags: &[&str]| serde_json::json!({"id": id, "hostname": cluster, "time": format!("{year}-01-01T00:00:00Z"), "tags": tags});
        let listed = serde_json::json!([
            state("released", "aa", 2020, &[]),
            state("ahead", "aa", 2099, &["line=aa", "order=2000000000000"]),
            state("upgraded", "aa", 2021, &["line=aa", "order=2000000000001", "host=m1"]),
            state("restored", "aa", 2022, &["line=bb", "order=2000000000002", "host=m2", "ancestor=aa/"]),
            state("other", "cc", 2020, &[]),
        ]);
        let states = Snapshot::parse_list(&listed.to_string()).unwrap();
        let chosen = |states, cluster, line| choose(states, &Choice { cluster, line });
        assert_eq!(chosen(&states[..3], "", "").unwrap(), "upgraded");
        let question = chosen(&states, "a", "").unwrap_err().to_string();
        assert!(
            question.contains("--line=aa (on m1, began") && question.contains("--line=bb (on m2, restored"),
            "{question}"
        );
        assert!(question.ends_with("continues aa"), "{question}");
        assert!(chosen(&states, "", "").unwrap_err().to_string().contains("--cluster=cc"));
        assert_eq!(chosen(&states, "", " B").unwrap(), "restored");
        assert_eq!(chosen(&states, "c", "").unwrap(), "other");
        assert!(chosen(&states, "c", "bb").is_err());
    }
}
