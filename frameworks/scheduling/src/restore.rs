//! The record that marks a scheduler's store as restored from a backup. Such a store lacks the tasks that were
//! launched after the backup, so a missing record is no reason to kill a task of an earlier epoch.

use serde::{Deserialize, Serialize};

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestorePoint {
    /// Higher than the epochs of all leaders before the restore, and lower than those after it.
    pub epoch: u64,
    /// When the backup was complete, in milliseconds since 1970.
    pub backup_millis: i64,
}

impl RestorePoint {
    /// Key of the record.
    pub const KEY: &str = "restore";
}
