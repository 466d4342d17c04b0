//! Scheduled backups. The names of the files say when the next one is due, so the schedule survives restarts, needs no
//! leader, and can share its directory with other servers.

use std::convert::Infallible;
use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use anyhow::Context as _;
use cluster::{Backup, Handle};
use commands::backup::archive;
use commands::backup::passphrase::{Passphrase, Purpose};
use jiff::Timestamp;
use jiff::civil::DateTime;
use jiff::tz::Offset;
use model::flags::BadFlag;
use model::problems::{Problem, ProblemKind, Subject};

use super::api::fetch_snapshot;
use crate::commands::server::Stores;

const MIN_INTERVAL: Duration = Duration::from_secs(10);
/// Time for the server's components to start before the first backup.
const START_DELAY: Duration = Duration::from_secs(5);
/// Longest time between two checks, and so the pause after a failure.
const CHECK_INTERVAL: Duration = Duration::from_secs(60);
/// The end of a file's name, in UTC.
const NAME_FORMAT: &str = "%Y%m%dT%H%M%SZ.backup";

model::flags! {
    pub struct ScheduleFlags {
        /// Directory for scheduled backups, which should be on another host's disk. Needs --backup_passphrase_file.
        backup_dir: Option<PathBuf>,
        /// File with the passphrase of scheduled backups: one line of 12 characters to 1024 bytes.
        backup_passphrase_file: Option<PathBuf>,
        /// Time between backups to --backup_dir and to the backup target, at least 10 seconds.
        backup_interval: Duration = "24hrs",
        /// Number of scheduled backups to keep; older ones are deleted. 0 keeps all.
        backup_keep: usize = "7",
    }
}

/// How often the cluster is backed up, and how many backups stay.
#[derive(Clone, Copy)]
pub struct Cadence {
    pub interval: Duration,
    pub keep: usize,
}

impl Cadence {
    pub fn from_flags(flags: &ScheduleFlags) -> Result<Cadence, BadFlag> {
        let interval = flags.backup_interval.get()?;
        if interval < MIN_INTERVAL {
            return Err(flags.backup_interval.invalid("expected at least 10secs"));
        }
        Ok(Cadence { interval, keep: flags.backup_keep.get()? })
    }
}

#[derive(Clone)]
pub struct Schedule {
    dir: PathBuf,
    passphrase: Passphrase,
    interval: Duration,
    keep: usize,
}

impl Schedule {
    pub fn from_flags(flags: &ScheduleFlags) -> Result<Option<Schedule>, BadFlag> {
        let Some(dir) = flags.backup_dir.path() else {
            let why = "scheduled backups need --backup_dir";
            flags.backup_passphrase_file.refuse(why)?;
            return Ok(None);
        };
        let file = flags.backup_passphrase_file.path();
        let file = file.ok_or_else(|| flags.backup_dir.invalid("give --backup_passphrase_file as well"))?;
        let passphrase = Passphrase::read(&file, Purpose::Encrypt);
        let passphrase = passphrase.map_err(|why| flags.backup_passphrase_file.invalid(why))?;
        let Cadence { interval, keep } = Cadence::from_flags(flags)?;
        Ok(Some(Schedule { dir, passphrase, interval, keep }))
    }

    pub async fn run(self, handle: Handle, stores: Stores) -> Infallible {
        let id: String = handle.view().borrow().id.chars().take(8).collect();
        let series = Series { dir: self.dir.clone(), prefix: format!("tepui-{id}-") };
        let mut pause = START_DELAY;
        loop {
            tokio::time::sleep(pause).await;
            let until_next = self.back_up_if_due(&series, &handle, &stores).await;
            serving::problems::set("scheduled backup", until_next.as_ref().err().map(failure));
            pause = until_next.unwrap_or(self.interval).min(CHECK_INTERVAL);
        }
    }

    /// Writes a backup if one is due, and then deletes outdated ones. Returns the time until the next backup.
    async fn back_up_if_due(
        &self,
        series: &Series,
        handle: &Handle,
        stores: &Stores,
    ) -> anyhow::Result<Duration> {
        let now = authority::now();
        let series_copy = series.clone();
        let times = background::spawn_blocking(move || series_copy.list()).await?;
        let times = times.with_context(|| format!("failed to use --backup_dir={}", self.dir.display()))?;
        let remaining = time_until_due(&times, self.interval, now);
        if !remaining.is_zero() {
            return Ok(remaining);
        }

        let json = fetch_snapshot(handle, stores).await?;
        let path = series.path(now);
        let outdated: Vec<_> = outdated(&times, self.keep, now).map(|time| series.path(time)).collect();
        let passphrase = self.passphrase.clone();
        let save = move || {
            archive::write(&path, &json, &passphrase)?;
            tracing::info!(path = %path.display(), "wrote a backup");
            for old in outdated {
                if let Err(error) = fs::remove_file(&old) {
                    tracing::warn!(path = %old.display(), %error, "failed to delete an old backup");
                }
            }
            anyhow::Ok(())
        };
        background::spawn_blocking(save).await??;

        let backup = Backup { time: now, server: handle.address(), interval: Some(self.interval.as_secs()) };
        if let Err(error) = handle.record_backup(backup).await {
            tracing::warn!("`tepui status` will not show the backup: {}", model::error_chain(&error));
        }
        Ok(time_until_due(&[now], self.interval, authority::now()))
    }
}

fn failure(error: &anyhow::Error) -> Problem {
    let cause = format!("the scheduled backup failed: {error:#}");
    let remedy = "check that --backup_dir is writable and has room; the backup is retried within a minute";
    Problem::critical(ProblemKind::BackupFailed, Subject::this_host(), cause, remedy)
}

/// The scheduled backups of one cluster. Other files in the directory are never touched.
#[derive(Clone)]
pub(super) struct Series {
    pub(super) dir: PathBuf,
    pub(super) prefix: String,
}

impl Series {
    pub(super) fn path(&self, time: u64) -> PathBuf {
        let time = i64::try_from(time).ok().and_then(|time| Timestamp::from_second(time).ok());
        self.dir.join(format!("{}{}", self.prefix, time.unwrap_or_default().strftime(NAME_FORMAT)))
    }

    /// Returns the times of the backups, oldest first. Creates the directory if it is missing.
    pub(super) fn list(&self) -> io::Result<Vec<u64>> {
        let time_of = |name: &str| {
            let time = DateTime::strptime(NAME_FORMAT, name.strip_prefix(&self.prefix)?).ok()?;
            u64::try_from(Offset::UTC.to_timestamp(time).ok()?.as_second()).ok()
        };
        fs::create_dir_all(&self.dir)?;
        let mut times = Vec::new();
        for entry in fs::read_dir(&self.dir)? {
            times.extend(entry?.file_name().to_str().and_then(time_of));
        }
        times.sort_unstable();
        Ok(times)
    }
}

/// The backups before `now`, newest first. Later ones are from a clock that was ahead, and must neither stop the
/// schedule nor displace real backups.
fn past(times: &[u64], now: u64) -> impl Iterator<Item = u64> {
    times.iter().rev().copied().filter(move |time| *time <= now)
}

/// The time until the next backup; zero if there is none yet. `times` are sorted Unix seconds.
pub(super) fn time_until_due(times: &[u64], interval: Duration, now: u64) -> Duration {
    let remaining = |last| interval.saturating_sub(Duration::from_secs(now - last));
    past(times, now).next().map_or(Duration::ZERO, remaining)
}

/// The backups to delete once a new one is written.
pub(super) fn outdated(times: &[u64], keep: usize, now: u64) -> impl Iterator<Item = u64> {
    // The new backup counts towards `keep`, and 0 keeps all.
    past(times, now).skip(keep.checked_sub(1).unwrap_or(usize::MAX))
}
