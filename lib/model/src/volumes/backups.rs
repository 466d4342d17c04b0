//! The master's records about backups of volumes: the target, the schedules, and the last result for each volume.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use wire::InvalidInput;

use super::lines::Line;
use super::transfers::VolumeRef;

/// The repository of volumes outside of all teams. Its presence also shows that the target is mounted.
pub const ROOT_REPOSITORY: &str = "root";
/// Maximum number of backups that a team may keep of a volume.
pub const MAX_TEAM_BACKUPS: u32 = 100;
/// Maximum number of statuses of deleted and replaced copies in one repository.
pub const MAX_PAST_STATUSES: usize = 1000;
/// Below the 20 s after which Marathon's own health checks time out by default.
pub const DEFAULT_MAX_PAUSE: Duration = Duration::from_secs(10);
/// Upper bound of any pause.
pub const LONGEST_PAUSE: Duration = Duration::from_secs(600);
const MIN_TEAM_INTERVAL: u64 = 15 * 60;
const MAX_INTERVAL: u64 = 366 * 86_400;
const FIRST_RETRY: u64 = 30;
/// Time for a run, before a short interval counts as missed.
const GRACE: u64 = 10 * 60;
const MAX_TARGET_BYTES: usize = 16 << 10;

/// Where backups go, with the credentials.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Target {
    /// `s3:…`, `rest:…` or an absolute path.
    pub url: String,
    /// The password of all repositories.
    pub passphrase: String,
    /// Environment variables for restic.
    #[serde(default)]
    pub env: BTreeMap<String, String>,
}

impl fmt::Debug for Target {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.shown())
    }
}

impl Target {
    /// The user and password in the URL, with their `@`.
    pub fn login(&self) -> Option<&str> {
        let rest = self.url.split_once("://")?.1;
        Some(&rest[..=rest.rfind('@')?])
    }

    /// The URL without credentials.
    pub fn shown(&self) -> String {
        self.login().map_or_else(|| self.url.clone(), |login| self.url.replace(login, ""))
    }

    /// Validates the target. Backends and variables are allow-listed, because others can make restic run programs.
    pub fn check(&self) -> Result<(), InvalidInput> {
        if !["s3:", "rest:", "/"].iter().any(|start| self.url.starts_with(start)) {
            return Err("a target is s3:URL, rest:URL or the absolute path of a directory".into());
        }
        if self.passphrase.is_empty() {
            return Err("the passphrase is empty".into());
        }
        let texts = [&self.url, &self.passphrase].into_iter().chain(self.env.keys()).chain(self.env.values());
        if texts.map(String::len).sum::<usize>() > MAX_TARGET_BYTES {
            return Err("a target and its credentials have at most 16 kB".into());
        }
        let allowed = ["AWS_", "RESTIC_REST_", "SSL_CERT_", "HTTP_PROXY", "HTTPS_PROXY", "NO_PROXY"];
        match self.env.keys().find(|name| !allowed.iter().any(|start| name.starts_with(start))) {
            Some(name) => {
                Err(format!("the variable {name} is not allowed; names begin with {}", allowed.join(", "))
                    .into())
            }
            None => Ok(()),
        }
    }
}

/// What the server with the leading master needs to save the cluster's state in the target.
#[derive(Clone, PartialEq, Eq)]
pub struct ClusterTarget {
    /// The target of the volumes.
    pub target: Target,
    /// The passphrase of the state, which no agent learns.
    pub passphrase: Option<String>,
    /// When a volume was last backed up, in seconds since the epoch.
    pub last_volume_backup: u64,
    /// The cluster's line.
    pub line: Line,
    /// Whether the cluster is a rehearsal, which saves nothing.
    pub is_read_only: bool,
}

impl fmt::Debug for ClusterTarget {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.target.fmt(f)
    }
}

/// How often volumes are backed up, and how many backups stay.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct Schedule {
    /// The interval.
    pub every_secs: u64,
    /// The number of latest backups to keep.
    pub keep: u32,
    /// The number of days whose last backup is kept as well.
    pub keep_daily: u32,
    /// How long containers may be frozen.
    pub max_pause: Duration,
    /// Whether a Compose file has set it, so that it goes when the file no longer has it.
    pub is_from_stack: bool,
}

impl Default for Schedule {
    fn default() -> Schedule {
        Schedule {
            every_secs: 86_400,
            keep: 24,
            keep_daily: 0,
            max_pause: DEFAULT_MAX_PAUSE,
            is_from_stack: false,
        }
    }
}

impl Schedule {
    /// Whether backups of both are made and expire at the same times.
    pub fn has_timing_of(&self, other: &Schedule) -> bool {
        (self.every_secs, self.keep, self.keep_daily) == (other.every_secs, other.keep, other.keep_daily)
    }

    /// How long its backups stay at most, while further ones follow.
    pub fn longest_retention_secs(&self) -> u64 {
        let daily_secs = self.every_secs.max(86_400).saturating_mul(self.keep_daily.into());
        self.every_secs.saturating_mul(self.keep.into()).max(daily_secs).saturating_add(self.every_secs)
    }

    /// Whether it backs up less often than another one, or lets backups expire sooner.
    pub fn is_weaker_than(&self, other: &Schedule) -> bool {
        let retention_secs =
            |schedule: &Schedule| schedule.every_secs.saturating_mul(u64::from(schedule.keep));
        self.every_secs > other.every_secs
            || retention_secs(self) < retention_secs(other)
            || self.keep_daily < other.keep_daily
    }

    /// Checks the limits, which are tighter for members of teams.
    pub fn check(&self, is_member: bool) -> Result<(), InvalidInput> {
        let why = if !(1..=MAX_INTERVAL).contains(&self.every_secs) {
            "'every' must be between a second and a year"
        } else if self.keep == 0 {
            "'keep' must be at least 1"
        } else if self.max_pause.is_zero() || self.max_pause > LONGEST_PAUSE {
            "'max_pause' must be above 0 and at most 10 minutes"
        } else if is_member && self.every_secs < MIN_TEAM_INTERVAL {
            "a team may back up at most every 15 minutes; an admin can set a shorter interval"
        } else if is_member && self.keep.saturating_add(self.keep_daily) > MAX_TEAM_BACKUPS {
            "a team may keep at most 100 backups of a volume; an admin can set more"
        } else {
            return Ok(());
        };
        Err(why.into())
    }
}

/// The room that one repository takes in the target.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Share {
    /// In bytes, as last measured.
    pub used: u64,
    /// A backup that would exceed it is refused.
    pub limit: Option<u64>,
}

/// How a team's share of the target is bounded.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)]
pub enum ShareLimit {
    /// The default for new teams: as much as their disk quota.
    DiskQuota,
    Bytes(u64),
    Unlimited,
}

/// A deletion of backups that waits, because no admin has asked for it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct DuePurge {
    /// The volume.
    pub volume: VolumeRef,
    /// The only backup to delete.
    pub id: Option<String>,
    /// When it was requested, in milliseconds since the epoch. Later backups stay.
    pub before_ms: u64,
    /// When it takes effect, in seconds since the epoch.
    pub due: u64,
    /// The seconds that it had left when it was last stored. They decide, since `due` follows the wall clock. Earlier
    /// versions stored none.
    #[serde(default)]
    pub left_secs: Option<u64>,
    /// Who has requested it.
    pub author: String,
}

impl DuePurge {
    /// Whether its delay is over.
    pub fn is_due(&self) -> bool {
        self.left_secs == Some(0)
    }
}

/// The results of a recurring run. Times are seconds since the epoch.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct History {
    /// When the first run began.
    pub since: u64,
    /// When the last successful run ended.
    pub succeeded: Option<u64>,
    /// When the last run ended.
    pub ended: u64,
    /// The number of failures in a row.
    pub failures: u32,
    /// The cause of the last run's failure.
    pub error: Option<String>,
    /// Whether no task had the persistent volume at its last backup.
    pub was_idle: bool,
    /// Whether a restore or a move has replaced the persistent volume since.
    pub is_replaced: bool,
    /// Whether only a scan of the target has shown the persistent volume, which this cluster never had.
    pub is_foreign: bool,
    /// Whether a user has given the persistent volume up, so that its app may start without it.
    pub is_given_up: bool,
    /// The former name of a persistent volume that was moved or restored. Its earlier backups have that name.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub predecessor: Option<VolumeRef>,
    /// When the volume was found [reverted](super::marks), in milliseconds. The last backup before each doesn't expire.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub reverts: Vec<u64>,
    /// The id of the stack's moment to which its last backup belongs.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moment: Option<String>,
    /// Set if it can't share a pause with the other volumes of its stack.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub own_pause: Option<OwnPause>,
}

/// Why the volumes of a stack on one host are paused one after the other.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OwnPause {
    /// When a schedule tries one pause again, in seconds since the epoch.
    pub until: u64,
    /// The error of the last try.
    pub cause: String,
}

impl History {
    /// Adds the result of a run.
    pub fn record(&mut self, now: u64, error: Option<String>) {
        self.ended = now;
        self.failures = if error.is_some() { self.failures.saturating_add(1) } else { 0 };
        self.succeeded = if error.is_some() { self.succeeded } else { Some(now) };
        self.error = error;
    }

    /// When the next run is due. Failures are retried with exponential backoff. A last run in the future was dated by a
    /// wrong clock, so the next one is due at once.
    pub fn due(&self, now: u64, interval_secs: u64) -> u64 {
        if self.ended > now {
            return 0;
        }
        // `None` after a success. The delay doubles with each further failure, at most 7 times.
        let backoff = self.failures.checked_sub(1).map(|earlier| FIRST_RETRY << earlier.min(7));
        self.ended.saturating_add(backoff.unwrap_or(interval_secs).min(interval_secs))
    }

    /// Whether a whole run was missed: about two intervals have passed since the last success or, if that is later, since the
    /// schedule was set. Times are seconds since the epoch.
    pub fn is_overdue(&self, now: u64, interval_secs: u64, scheduled_at: u64) -> bool {
        // Times far in the future are ignored, since they would hide every missed run until then.
        let times = [self.succeeded.unwrap_or(self.since), scheduled_at];
        let last = times.into_iter().filter(|time| *time <= now.saturating_add(GRACE)).max().unwrap_or(0);
        now.saturating_sub(last) > interval_secs.saturating_add(interval_secs.max(GRACE))
    }
}

/// The backups of one copy of a volume.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct BackupStatus {
    /// The volume.
    pub volume: VolumeRef,
    /// The id of a named volume's copy, or the agent of a persistent one.
    pub copy: String,
    /// Its runs.
    pub history: History,
}

/// What a client may see of these records.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BackupOverview {
    /// The target's URL without credentials.
    pub target: Option<String>,
    /// The schedules by path.
    pub schedules: BTreeMap<String, Schedule>,
    /// Includes deleted volumes, until their backups are purged.
    pub statuses: Vec<BackupStatus>,
    /// The paths whose volumes need no backups.
    pub unneeded: BTreeSet<String>,
    /// The teams' shares of the target, by name.
    pub shares: BTreeMap<String, Share>,
    /// The deletions that wait.
    pub purges: Vec<DuePurge>,
    /// The paths at which a former schedule still counts, each with until when.
    pub weakened: BTreeMap<String, u64>,
    /// Whether the cluster is a rehearsal, which only reads the target.
    pub is_rehearsal: bool,
}

impl BackupOverview {
    /// The path of the nearest setting at or above a named volume.
    fn nearest_setting<'a>(&self, path: &'a str) -> Option<&'a str> {
        let above = std::iter::successors(Some(path), |path| Some(path.rsplit_once('/')?.0));
        above.chain(["/"]).find(|path| self.unneeded.contains(*path) || self.schedules.contains_key(*path))
    }

    /// Whether a named volume needs no backups.
    pub fn is_unneeded(&self, path: &str) -> bool {
        self.nearest_setting(path).is_some_and(|path| self.unneeded.contains(path))
    }

    /// The schedule of a named volume.
    pub fn schedule_of(&self, path: &str) -> Option<&Schedule> {
        self.schedules.get(self.nearest_setting(path)?)
    }

    /// The time of each volume's last backup, by its name and [copy](BackupStatus::copy).
    pub fn last_backups(&self) -> BTreeMap<(&str, &str), u64> {
        let statuses = self.statuses.iter();
        statuses
            .filter_map(|status| {
                Some(((status.volume.name.as_str(), status.copy.as_str()), status.history.succeeded?))
            })
            .collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_back_off_and_become_overdue() {
        let mut history = History::default();
        history.record(1000, None);
        assert_eq!([999, 1000].map(|now| history.due(now, 3600)), [0, 4600]);
        let waits = [(); 9].map(|()| {
            history.record(5000, Some("down".to_owned()));
            history.due(5000, 3600) - 5000
        });
        assert_eq!(waits, [30, 60, 120, 240, 480, 960, 1920, 3600, 3600]);
        assert_eq!([8200, 8201].map(|now| history.is_overdue(now, 3600, 0)), [false, true]);
        assert!(!history.is_overdue(8201, 3600, 8000));
        assert!(history.is_overdue(8201, 3600, 1 << 30));
    }

    #[test]
    fn teams_have_tighter_limits() {
        let usual = Schedule::default();
        for schedule in [Schedule { every_secs: 899, ..usual }, Schedule { keep_daily: 77, ..usual }] {
            assert!(schedule.check(false).is_ok() && schedule.check(true).is_err());
        }
    }

    #[test]
    fn a_schedule_is_weaker_if_it_loses_any_backup() {
        let daily = Schedule { keep: 7, keep_daily: 3, ..Schedule::default() };
        let hourly = Schedule { every_secs: 3600, ..daily };
        let weaker = [
            Schedule { keep: 6, ..daily },
            Schedule { keep_daily: 2, ..daily },
            Schedule { every_secs: 86_401, ..daily },
            hourly,
        ];
        assert!(weaker.iter().all(|schedule| schedule.is_weaker_than(&daily)));
        assert!(
            ![daily, Schedule { keep: 168, ..hourly }].iter().any(|schedule| schedule.is_weaker_than(&daily))
        );
    }

    #[test]
    fn a_target_hides_its_login_and_runs_no_programs() {
        let url = "rest:https://ops:p@ss@backup.example/a".to_owned();
        let mut target = Target { url, passphrase: "x".to_owned(), env: BTreeMap::new() };
        assert_eq!(format!("{target:?}"), "rest:https://backup.example/a");
        assert!(target.check().is_ok());
        target.env.insert("RESTIC_PASSWORD_COMMAND".to_owned(), "true".to_owned());
        assert!(target.check().is_err());
    }
}
