//! The steps by which a volume's data is backed up, restored, exported, imported and moved.
//!
//! A client posts a [`Transfer`] to the master, which authorizes it and sends the agent an [`Order`]. The agent runs it
//! as a job. Posting it again returns the job's [`Progress`], so any request can be repeated after a failover.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::backups::{BackupStatus, ROOT_REPOSITORY, Schedule, Share, Target};
use super::lines::{Line, LineSummary};
use super::marks::Marking;
use crate::named_volumes::VolumePath;
use crate::releases::ReleaseTag;
use crate::stack_restores::VolumeData;

/// Maximum size of one request's part of a tar stream.
pub const CHUNK_BYTES: usize = 4 << 20;
/// The name of the jobs that schedules start.
pub const SCHEDULED_JOB: &str = "scheduled";
/// The name that a client gives the backup of all volumes of a stack.
pub const STACK_JOB: &str = "stack-backup";
/// These bound the keys of the records in the registry.
const MAX_ROLE: usize = 250;
const MAX_NAME: usize = 300;

/// A named or persistent volume, on any agent.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug, Default, Serialize, Deserialize)]
pub struct VolumeRef {
    /// The role, which decides about permissions.
    pub role: String,
    /// The path of a named volume, or a persistence id.
    pub name: String,
}

impl VolumeRef {
    /// A named volume.
    pub fn named(path: &VolumePath) -> VolumeRef {
        VolumeRef { role: path.role().to_owned(), name: path.to_string() }
    }

    /// The path of a named volume; `None` for a persistent volume.
    pub fn path(&self) -> Option<VolumePath> {
        if self.name.starts_with('/') { self.name.parse().ok() } else { None }
    }

    /// Whether the name is valid and belongs to the role.
    pub fn is_valid(&self) -> bool {
        match self.path() {
            _ if self.role.len() > MAX_ROLE || self.name.len() > MAX_NAME => false,
            Some(path) => path.role() == self.role,
            None => crate::ids::check(&self.name).is_ok() && crate::Role::new(self.role.as_str()).is_ok(),
        }
    }

    /// The app and reservation of one of Marathon's volumes, whose ids are `APP#NAME#UUID`.
    pub fn instance(&self) -> Option<(String, &str)> {
        if self.name.starts_with('/') {
            return None;
        }
        let (app, rest) = self.name.split_once('#')?;
        Some((format!("/{}", app.replace('_', "/")), rest.rsplit_once('#')?.1))
    }

    /// The app of the persistent volume with this id.
    pub fn app_of(id: &str) -> Option<String> {
        VolumeRef { role: String::new(), name: id.to_owned() }.instance().map(|(app, _)| app)
    }

    /// The name of its repository in the target. Each top-level path has one.
    pub fn repository(&self) -> String {
        let escape = |c: char| match c {
            'a'..='z' | '0'..='9' | '-' | '.' => c.to_string(),
            _ => format!("_{:x}_", u32::from(c)),
        };
        match self.role.split('/').next().unwrap_or_default() {
            "" | "*" => ROOT_REPOSITORY.to_owned(),
            top => format!("path-{}", top.chars().map(escape).collect::<String>()),
        }
    }
}

impl fmt::Display for VolumeRef {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", self.name.escape_debug())
    }
}

/// What a job does.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)]
pub enum Step {
    /// Backs up the volume, with the scheduled ones of the same workloads, and the rest of its [`StackMoment`].
    Backup,
    /// Lists the volume's backups.
    List,
    /// Deletes all of them, except for the [shared](Backup::is_shared) ones.
    Purge,
    /// Deletes the backup with this id, or without one those from before a time in milliseconds since the epoch.
    Forget {
        id: Option<String>,
        before_ms: u64,
    },
    /// Reads all data of the volume's repository, and so finds out whether that is damaged.
    Verify,
    /// Finds the backups of all volumes in the target, which the master then records. Ignores the job's volume.
    Scan,
    /// Produces a tar stream.
    Export,
    /// Stages the content of a tar stream.
    Import,
    /// Stages the content of a backup.
    Fetch {
        from: VolumeRef,
        backup: String,
    },
    /// Puts the data that a job has staged in place. Results in the id of the named volume; a persistent one becomes an
    /// entry of the trash, from where its scheduler adopts it.
    Install {
        staged: String,
        may_replace: bool,
    },
    /// Swaps the data of a named volume and of its replaced copy with this id. Results in the id of the volume.
    Reinstall {
        id: String,
        run: String,
    },
    /// Finds out whether the last install of a named volume was that of this run.
    FindInstall {
        run: String,
    },
    /// Copies a volume's directory of which the agent has no record. Results in an entry of this role in the trash.
    CopyOrphan {
        role: String,
    },
    /// Refuses launches on an unused volume. Results in a token that stays the same until [`Step::Unseal`].
    Seal,
    Unseal,
    /// Makes the data of a [reverted](super::marks) volume count as current.
    Accept,
    /// Fails unless the disk and the quota have room for this much data.
    CheckRoom {
        bytes: u64,
    },
    /// Stops the job of this name, and deletes what it has staged.
    Cancel,
    /// Only from the master: streams the volume while it is in use, and what has changed once it is sealed.
    Send,
    /// Only from the master: stages that stream. Results in the token of the seal.
    Receive,
    /// Only from the master: moves a replaced copy to the trash, where it doesn't expire.
    Retire {
        id: String,
        /// Whether it may have writes that were neither moved nor knowingly given up.
        #[serde(default)]
        is_diverged: bool,
    },
    /// Only from the master: stores beside a copy which ones it has replaced.
    Succeed {
        id: String,
        replaces: Vec<String>,
    },
    /// Only from the master: tests the target, and creates the volume's repository.
    Prepare {
        creates_root: bool,
    },
    /// Only from the master: prunes the volume's repository, and reads a share of its data.
    Maintain,
    /// Only from the master: finds the lines that have saved a cluster's state in the target. Ignores the job's volume.
    Survey,
}

impl Step {
    /// Whether it changes the backup target.
    pub fn writes_to_target(&self) -> bool {
        matches!(
            self,
            Step::Backup | Step::Purge | Step::Forget { .. } | Step::Prepare { .. } | Step::Maintain
        )
    }
}

/// A client's request to start or follow a job.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Transfer {
    /// The agent that runs it.
    pub agent_id: String,
    /// The volume.
    pub volume: VolumeRef,
    /// A request joins the unfinished job of the same name.
    pub job: String,
    /// The same in all requests that follow one run of the job.
    pub request: u64,
    /// What it does.
    pub step: Step,
    /// Overrides the schedule's limit.
    pub max_pause: Option<Duration>,
}

/// A volume in a backup.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Member {
    /// The volume.
    pub volume: VolumeRef,
    /// Retention counts the backups of this copy and of those that it has replaced, so a volume that has started over
    /// displaces none.
    pub copy: String,
    /// The copies that a named volume's has replaced.
    #[serde(default)]
    pub replaces: Vec<String>,
    /// The names that a persistent volume had before its moves and restores, the last one first.
    #[serde(default)]
    pub former_names: Vec<VolumeRef>,
    /// Without one, no backup expires.
    pub schedule: Option<Schedule>,
    /// Whether it is a persistent volume that no task has.
    #[serde(default)]
    pub is_idle: bool,
    /// See [`History::reverts`](super::backups::History::reverts).
    #[serde(default)]
    pub reverts: Vec<u64>,
    /// Set for the volumes of a stack.
    #[serde(default)]
    pub moment: Option<StackMoment>,
    /// The last moments of the stack's volumes in other sets. They don't expire, so one stays complete while a host is down.
    #[serde(default)]
    pub kept_moments: Vec<String>,
}

/// The backups of a stack's volumes that belong together. Each host adds a set, once the one before has thawed.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StackMoment {
    /// The name of the stack.
    pub stack: String,
    /// Hexadecimal digits.
    pub id: String,
    /// The number of volumes that it should have.
    pub size: usize,
}

/// A [`Transfer`] that the master has authorized.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Order {
    /// The request.
    pub transfer: Transfer,
    /// Set for the steps that run restic. Agents never store it.
    pub target: Option<Target>,
    /// The volumes that a backup copies in one pause, the requested one first.
    pub members: Vec<Member>,
    /// The room that the volume's repository has in the target.
    #[serde(default)]
    pub share: Share,
    /// Set with the target.
    pub stamp: Option<Stamp>,
    /// Set for the steps that raise marks.
    pub marking: Option<Marking>,
}

impl Order {
    /// An order for a step that needs nothing but the request.
    pub fn of(transfer: Transfer) -> Order {
        Order {
            transfer,
            target: None,
            members: Vec::new(),
            share: Share::default(),
            stamp: None,
            marking: None,
        }
    }

    /// The cluster's line, if the master knows of lines.
    pub fn line(&self) -> Option<&Line> {
        self.stamp.as_ref().map(|stamp| &stamp.line)
    }

    /// See [`Stamp::is_read_only`].
    pub fn is_read_only(&self) -> bool {
        self.stamp.as_ref().is_some_and(|stamp| stamp.is_read_only)
    }
}

/// Who uses the backup target, and when.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Stamp {
    /// The cluster's line.
    pub line: Line,
    /// The host name of the order's agent.
    pub host: String,
    /// The master's time, in milliseconds since the epoch. Backups get no time from an agent's clock.
    pub time_ms: u64,
    /// Whether the cluster is a rehearsal, which must not even lock a repository.
    pub is_read_only: bool,
    /// The release that the members' stack runs.
    #[serde(default)]
    pub release: Option<ReleaseTag>,
}

/// Whether a backup can be the latest one of a cluster.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupCompleteness {
    /// It is the cluster's, and its set is complete.
    #[default]
    Complete,
    /// It is the cluster's, but not all volumes of its set have reached the target.
    Partial,
    /// Another cluster has made it.
    OtherLine,
}

/// The backup of another volume in the same set.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Companion {
    /// The volume.
    pub volume: VolumeRef,
    /// restic's id.
    pub id: String,
}

/// A snapshot in a repository.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Backup {
    /// restic's id.
    pub id: String,
    /// The time of the data, in milliseconds since the epoch. Volumes that were copied in one pause have the same.
    pub time_ms: u64,
    /// The disk usage of the data.
    pub bytes: u64,
    /// See [`Member::copy`].
    pub copy: String,
    /// The [job](Transfer::job) that has made it.
    pub job: String,
    /// The id of its [line](super::lines); empty if an earlier version has made it.
    pub line: String,
    /// Its place among the backups; `None` if an earlier version has made it.
    pub order: Option<u64>,
    /// The same for all volumes that were frozen together; empty if an earlier version has made it.
    pub set: String,
    /// See [`Member::replaces`].
    pub replaces: Vec<String>,
    /// What it is to the cluster that has listed it.
    pub standing: BackupCompleteness,
    /// Whether another cluster has made it, and may still need it.
    pub is_shared: bool,
    /// The rest of its set.
    pub companions: Vec<Companion>,
    /// Set if it is of a stack's volume.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub moment: Option<StackMoment>,
    /// The release that this stack ran; `None` during a deploy, and after one that has failed.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub release: Option<ReleaseTag>,
}

impl Backup {
    /// What backups are sorted by. Orders follow the servers' time, so the time stands in for a missing one.
    pub fn rank(&self) -> u64 {
        self.order.unwrap_or(self.time_ms)
    }

    /// Whether a schedule has made it. All others stay until they are deleted.
    pub fn is_scheduled(&self) -> bool {
        self.job == SCHEDULED_JOB
    }
}

/// The state of a job.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Progress {
    /// Changes when the job starts over.
    pub run: String,
    /// Whether this request has started it.
    pub is_new: bool,
    /// Bytes processed. For a stream, the offset of its next chunk.
    pub bytes: u64,
    /// Expected bytes; 0 if unknown.
    pub total: u64,
    /// How long containers were frozen.
    pub pause_secs: f64,
    /// The result of [`Step::List`]: the [complete](BackupCompleteness::Complete) backups, oldest first.
    pub backups: Vec<Backup>,
    /// The partial ones, and those of other lines.
    pub other_backups: Vec<Backup>,
    /// The lines in the repositories that the job has read; `None` if it has read none.
    pub lines: Option<Vec<LineSummary>>,
    /// Whether [`Step::Scan`] has found several lines, of which an admin has to choose one.
    pub is_undecided: bool,
    /// The result of [`Step::Backup`]: the start of each backup's id, by the name of its volume.
    pub saved: BTreeMap<String, String>,
    /// The names of the replaced volumes that [`Step::Backup`] has left out.
    pub skipped: Vec<String>,
    /// Whether [`Step::Backup`] has a copy of all its data, so that later writes are not in it.
    pub has_thawed: bool,
    /// The release that its backups name.
    pub release: Option<ReleaseTag>,
    /// Why other volumes of the moment have no backup, or had a pause of their own.
    pub warnings: Vec<String>,
    /// The result of [`Step::FindInstall`]: what that install has displaced; `None` if it hasn't happened.
    pub displaced: Option<VolumeData>,
    /// The result of [`Step::Scan`].
    pub found: Vec<BackupStatus>,
    /// Whether [`Step::Receive`] has stored all that was sent before the seal.
    pub is_ahead: bool,
    /// The bytes that the volume's repository has after the job, if it has measured or changed that.
    pub stored: Option<u64>,
    /// Whether the job has failed on damaged data in the target.
    pub has_found_damage: bool,
    /// Whether a failed [`Step::Install`] is known to have changed nothing.
    pub is_untouched: bool,
    /// When a deletion of backups takes effect, in seconds since the epoch, if it was delayed.
    pub due: Option<u64>,
    /// The result, or the cause of the failure; `None` while it runs.
    pub outcome: Option<Result<String, String>>,
}

/// Makes the workloads of one copy of a named volume use another one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Replacement {
    /// The volume.
    pub path: String,
    /// The id of the replaced copy.
    pub old: String,
    /// The id of its successor.
    pub new: String,
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_volume_has_the_role_and_repository_of_its_path() {
        let of = |role: &str, name: &str| VolumeRef { role: role.to_owned(), name: name.to_owned() };
        assert!(of("shop", "/shop/data").is_valid() && of("shop", "shop_db#data#1").is_valid());
        assert!(!of("blog", "/shop/data").is_valid() && !of("blog", "shop/data").is_valid());
        let names = ["*", "root", "shop/eu", "a?b"].map(|role| of(role, "").repository());
        assert_eq!(names, ["root", "path-root", "path-shop", "path-a_3f_b"]);
    }
}
