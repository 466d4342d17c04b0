//! The registry's records about volumes, other than those of their copies. Earlier versions ignore and keep the kinds
//! that they don't know.

use std::sync::Arc;

use model::volumes::RemovedWriter;
use model::volumes::backups::{BackupStatus, DuePurge, History, Schedule, ShareLimit};
use model::volumes::lines::{Line, LineSummary};
use model::volumes::operations::Operation;
use model::volumes::transfers::VolumeRef;
use security::access::Path;
use serde::{Deserialize, Serialize};

use super::VolumeTable;
use super::reverts::MarkRecord;
use crate::logic::state::State;

pub(super) const TARGET_KEY: &str = "target";
pub(super) const LINE_KEY: &str = "line";

/// The target, encrypted like a secret.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredTarget {
    /// Without credentials.
    pub url: String,
    pub key_id: String,
    pub sealed: Vec<u8>,
    /// The passphrase of the cluster's state, sealed with the same key.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_passphrase: Option<Vec<u8>>,
}

/// A record in the registry, so later versions may only add fields and variants.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum BackupEntry {
    Target(StoredTarget),
    Schedule {
        path: String,
        schedule: Schedule,
        since: u64,
    },
    Status(BackupStatus),
    Mark(MarkRecord),
    /// A repository that exists, with any of its volumes and its maintenance runs.
    Repository {
        volume: VolumeRef,
        history: History,
    },
    /// A replaced persistent volume that no agent has sealed yet.
    DueSeal {
        volume: VolumeRef,
        since: u64,
    },
    /// A path whose volumes need no backups. It has the key of a schedule.
    Unneeded {
        path: String,
    },
    /// A schedule that still counts at a path, because the user who has weakened it is not an admin.
    FormerSchedule {
        path: String,
        schedule: Schedule,
        since: u64,
        due: u64,
        /// As in [`DuePurge`].
        #[serde(default)]
        left_secs: Option<u64>,
        author: String,
    },
    Purge(DuePurge),
    /// The repository of this volume has damaged data.
    Damage {
        volume: VolumeRef,
        cause: String,
    },
    /// The size of this volume's repository.
    Usage {
        volume: VolumeRef,
        bytes: u64,
    },
    Share {
        team: String,
        limit: ShareLimit,
    },
    Operation(Box<Operation>),
    RemovedWriter(RemovedWriter),
    /// The cluster's line, with the time of the restore that has begun it, or 0.
    Line {
        line: Line,
        restored_at: u64,
    },
    /// Left by a restore from the target, which has made sure of its line.
    ChosenLine,
    /// Another line in the target, and when this cluster last saw it advance.
    OtherLine {
        summary: LineSummary,
        wrote_at: Option<u64>,
    },
}

pub(super) fn other_line_key(id: &str) -> String {
    format!("other-line {id}")
}

pub(super) fn schedule_key(path: &str) -> String {
    format!("schedule {path}")
}

pub(super) fn former_key(path: &str) -> String {
    format!("former {path}")
}

pub(super) fn damage_key(volume: &VolumeRef) -> String {
    format!("damage {}", volume.repository())
}

pub(super) fn status_key(volume: &VolumeRef, copy: &str) -> String {
    format!("status {} {} {copy}", volume.role, volume.name)
}

pub(super) fn repository_key(volume: &VolumeRef) -> String {
    format!("repository {}", volume.repository())
}

impl BackupEntry {
    pub fn key(&self) -> String {
        match self {
            BackupEntry::Target(_) => TARGET_KEY.to_owned(),
            BackupEntry::Schedule { path, .. } | BackupEntry::Unneeded { path } => schedule_key(path),
            BackupEntry::Status(status) => status_key(&status.volume, &status.copy),
            BackupEntry::Mark(record) => record.key(),
            BackupEntry::Repository { volume, .. } => repository_key(volume),
            BackupEntry::DueSeal { volume, .. } => format!("seal {} {}", volume.role, volume.name),
            BackupEntry::FormerSchedule { path, .. } => former_key(path),
            BackupEntry::Purge(DuePurge { volume, id, .. }) => {
                format!("purge {} {} {}", volume.role, volume.name, id.as_deref().unwrap_or("all"))
            }
            BackupEntry::Damage { volume, .. } => damage_key(volume),
            BackupEntry::Usage { volume, .. } => format!("usage {}", volume.repository()),
            BackupEntry::Share { team, .. } => format!("share {team}"),
            BackupEntry::Operation(operation) => format!("operation {}", operation.plan.id),
            BackupEntry::RemovedWriter(writer) => format!("writer {}", writer.agent_id),
            BackupEntry::Line { .. } => LINE_KEY.to_owned(),
            BackupEntry::ChosenLine => "chosen-line".to_owned(),
            BackupEntry::OtherLine { summary, .. } => other_line_key(&summary.id),
        }
    }

    /// The schedule that it sets, and since when.
    pub(super) fn schedule(&self) -> Option<(Schedule, u64)> {
        match self {
            BackupEntry::Schedule { schedule, since, .. }
            | BackupEntry::FormerSchedule { schedule, since, .. } => Some((*schedule, *since)),
            _ => None,
        }
    }

    /// The path whose team has the record, and with which it is deleted.
    pub(super) fn owner(&self) -> Option<Path> {
        match self {
            BackupEntry::Schedule { path, .. }
            | BackupEntry::Unneeded { path }
            | BackupEntry::FormerSchedule { path, .. } => Some(Path::of(path)),
            BackupEntry::Status(BackupStatus { volume, .. })
            | BackupEntry::Mark(MarkRecord { volume, .. })
            | BackupEntry::Purge(DuePurge { volume, .. })
            | BackupEntry::Repository { volume, .. }
            | BackupEntry::DueSeal { volume, .. }
            | BackupEntry::Damage { volume, .. }
            | BackupEntry::Usage { volume, .. } => Some(Path::of_role(&volume.role, None)),
            BackupEntry::Share { team, .. } => Some(Path::of_role(team, None)),
            BackupEntry::Target(_)
            | BackupEntry::Operation(_)
            | BackupEntry::RemovedWriter(_)
            | BackupEntry::Line { .. }
            | BackupEntry::ChosenLine
            | BackupEntry::OtherLine { .. } => None,
        }
    }
}

impl VolumeTable {
    pub(super) fn entry(&self, key: &str) -> Option<&BackupEntry> {
        self.backups.get(key).map(Arc::as_ref)
    }

    /// The records whose keys begin with this word.
    pub(super) fn entries_of(&self, kind: &str) -> impl Iterator<Item = &BackupEntry> + use<'_> {
        // `!` follows the space in ASCII, so the range has exactly the keys that start with `kind` and a space.
        self.backups.range(format!("{kind} ")..format!("{kind}!")).map(|(_, entry)| &**entry)
    }

    pub fn operations(&self) -> impl Iterator<Item = &Operation> {
        self.entries_of("operation").filter_map(|entry| match entry {
            BackupEntry::Operation(operation) => Some(&**operation),
            _ => None,
        })
    }

    pub fn operation(&self, id: &str) -> Option<&Operation> {
        if let BackupEntry::Operation(operation) = self.entry(&format!("operation {id}"))? {
            Some(operation)
        } else {
            None
        }
    }
}

/// Adds or replaces a record at once, restarts its countdown if it has one, and queues it for this step's registry write.
pub(super) fn put(state: &mut State, entry: BackupEntry) {
    state.volume_work.delays.restart(&entry.key());
    state.volume_work.has_new_entries = true;
    state.volume_work.unwritten.backups.insert(entry.key(), Some(entry.clone()));
    state.volumes.backups.insert(entry.key(), entry);
}

/// Removes all matching records at once, and queues that for this step's registry write.
pub(super) fn remove(state: &mut State, is_removed: impl Fn(&BackupEntry) -> bool) {
    let snapshot = state.volumes.backups.clone();
    for (key, _) in snapshot.iter().filter(|(_, entry)| is_removed(entry)) {
        state.volume_work.has_new_entries = true;
        state.volumes.backups.remove(key);
        state.volume_work.unwritten.backups.insert(key.clone(), None);
    }
}
