//! The states of persistent and named volumes, as Marathon and `tepui volume list` report them.

use std::fmt;

use serde::{Deserialize, Serialize};

/// In JSON it is the text that users see.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum VolumeState {
    /// Its reservation is requested.
    #[serde(rename = "being created")]
    BeingCreated,
    /// A task has it.
    #[serde(rename = "in use")]
    InUse,
    /// It waits for its instance.
    Waiting,
    /// It stays after its app was scaled down.
    Kept,
    /// Marathon has lost its agent.
    Lost,
    /// Its app has another one in its place.
    Replaced,
    /// No task has it.
    Unused,
    /// No app knows it.
    Orphaned,
    /// It is in its agent's trash.
    Trashed,
    /// Its data is not where it was.
    Missing,
    /// Its agent doesn't respond.
    Unreachable,
    /// A move is copying it.
    Moving,
    /// A restore is replacing it.
    Restoring,
    /// A state of a later version.
    #[default]
    #[serde(other)]
    Unknown,
}

impl fmt::Display for VolumeState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // A `Formatter` is a serde serializer that writes the variant's name as in JSON, without quotes.
        self.serialize(f)
    }
}
