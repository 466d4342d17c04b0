//! The record of a restore of a whole stack, from which a command resumes or undoes it.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};

use crate::releases::ReleaseTag;

/// Where data for a volume is.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum VolumeData {
    /// In the backup with this id.
    Backup(String),
    /// In the replaced copy with this id, on the volume's agent.
    Replaced(String),
    /// There is none, since nothing had used the volume.
    #[default]
    Unused,
    /// It went with its host, or was deleted.
    Lost,
}

/// A volume that a restore changes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct RestoredVolume {
    /// Such as `/shop/data`.
    pub path: String,
    /// What it is to get.
    pub wanted: VolumeData,
    /// The agent on which that is ready.
    pub agent_id: String,
    /// Names the attempt to put it in place. The agent knows whether that has happened.
    pub run: String,
    /// What an undo gives it. Set once it is known to have the wanted data.
    pub displaced: Option<VolumeData>,
}

/// A restore, or the undo of one. It is stored in the registry, so later versions may only add fields.
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StackRestore {
    /// The start of the id of the restored moment.
    pub moment: String,
    /// Whether the command has named the moment as `latest`, so that repeating it resumes the restore.
    pub is_latest: bool,
    /// Whether `--undo` has asked for it.
    pub is_undo: bool,
    /// The release that is to run.
    pub release: ReleaseTag,
    /// The one that ran before.
    pub former_release: ReleaseTag,
    /// The others keep their data.
    pub volumes: Vec<RestoredVolume>,
    /// The services that the user had stopped.
    pub stopped: BTreeSet<String>,
    /// Whether the stack was down or failing when it began.
    pub began_in_failure: bool,
    /// Whether it returns to such a state, so that it finishes even if the services fail again.
    pub may_fail: bool,
    /// Until then, no other command can change the stack.
    pub is_finished: bool,
}

impl StackRestore {
    /// Such as "the restore to daac5dea".
    pub fn title(&self) -> String {
        if self.is_undo {
            "the undo of its restore".to_owned()
        } else {
            format!("the restore to {}", self.moment)
        }
    }

    /// Its row in the stack's history.
    pub fn outcome(&self) -> String {
        if self.is_undo {
            "undid the last restore".to_owned()
        } else {
            format!("restored to {}", self.moment)
        }
    }

    /// The paths and ids of the replaced copies that an undo needs.
    pub fn displaced_copies(&self) -> impl Iterator<Item = (&str, &str)> {
        self.volumes.iter().filter_map(|volume| match &volume.displaced {
            Some(VolumeData::Replaced(id)) => Some((volume.path.as_str(), id.as_str())),
            _ => None,
        })
    }

    /// The ways out of it while it is unfinished.
    pub fn remedy(&self, stack: &str) -> String {
        let command = format!("tepui compose -p {stack} restore");
        if self.is_undo {
            format!("`{command} --undo` resumes it, and `--abandon` gives it up")
        } else {
            format!(
                "`{command} {}` resumes it, `--undo` reverts it, and `--abandon` gives it up",
                self.moment
            )
        }
    }
}
