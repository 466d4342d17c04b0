//! The steps by which a volume's data is backed up, restored, exported, imported and moved.
//!
//! A client posts a [`Transfer`] to the master, which authorizes it and sends the agent an [`Order`]. The agent runs it
//! as a job. Posting it again returns the job's [`Progress`], so any request can be repeated after a failover.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::backups::{BackupStatus, ROOT_REPOSITORY, Schedule, Share, Target};
use crate::named_volumes::VolumePath;

/// Maximum size of one request's part of a tar stream.
pub const CHUNK_BYTES: usize = 4 << 20;
/// The name of the jobs that schedules start.
pub const SCHEDULED_JOB: &str = "scheduled";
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
    /// Backs up the volume, with the scheduled ones of the same workloads.
    Backup,
    /// Lists the volume's backups.
    List,
    /// Deletes all of them.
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
    /// Copies a volume's directory of which the agent has no record. Results in an entry of this role in the trash.
    CopyOrphan {
        role: String,
    },
    /// Refuses launches on an unused volume. Results in a token that stays the same until [`Step::Unseal`].
    Seal,
    Unseal,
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
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Member {
    /// The volume.
    pub volume: VolumeRef,
    /// Retention counts the backups of each copy, so a volume that has started over displaces none.
    pub copy: String,
    /// Without one, no backup expires.
    pub schedule: Option<Schedule>,
    /// Whether it is a persistent volume that no task has.
    #[serde(default)]
    pub is_idle: bool,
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
}

impl Backup {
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
    /// The result of [`Step::List`], oldest first.
    pub backups: Vec<Backup>,
    /// The result of [`Step::Backup`]: the start of each backup's id, by the name of its volume.
    pub saved: BTreeMap<String, String>,
    /// The names of the replaced volumes that [`Step::Backup`] has left out.
    pub skipped: Vec<String>,
    /// The result of [`Step::Scan`].
    pub found: Vec<BackupStatus>,
    /// Whether [`Step::Receive`] has stored all that was sent before the seal.
    pub is_ahead: bool,
    /// The bytes that the volume's repository has after the job, if it has measured or changed that.
    pub stored: Option<u64>,
    /// Whether the job has failed on damaged data in the target.
    pub has_found_damage: bool,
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
