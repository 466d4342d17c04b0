//! Moves, restores and imports of volumes. A client submits a [`Plan`], and the leading master carries it out from a
//! record in the registry, so the result depends neither on the client nor on that leader.

use std::fmt;

use serde::{Deserialize, Serialize};

use super::transfers::VolumeRef;

/// Maximum number of volumes in one operation.
pub const MAX_PARTS: usize = 64;
/// The start of the names of an operation's jobs on agents. No client can use it.
pub const JOB_PREFIX: &str = "operation-";

/// Where a volume's new data comes from.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[allow(missing_docs)]
pub enum Source {
    /// The copy that is replaced.
    OldCopy,
    Backup {
        from: VolumeRef,
        id: String,
    },
    /// Data that the client has staged on the destination.
    Upload {
        run: String,
    },
}

/// The copy of a volume that an operation replaces.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct OldCopy {
    /// The agent that has it, or had it last.
    pub agent_id: String,
    /// The id of a named volume's copy, or the persistence id.
    pub id: String,
}

/// One volume of a [`Plan`].
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Part {
    /// The volume.
    pub volume: VolumeRef,
    /// Its new data.
    pub source: Source,
    /// `None` for a new volume, and for a persistent one that is restored: Marathon restarts its instance itself.
    pub old: Option<OldCopy>,
    /// The persistent volume that gets the data. It is one of the plan's [`Handover`].
    pub successor: Option<VolumeRef>,
}

/// New persistent volumes for one instance of an app. Marathon first creates them, and adopts them after the switch.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Handover {
    /// The path of the app or pod.
    pub app: String,
    /// The name of the new reservation.
    pub reservation: String,
    /// The volumes of the instance whose place it takes; empty if the app lacks an instance.
    pub replaces: Vec<VolumeRef>,
}

/// What an operation does. All of its volumes switch together.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Plan {
    /// Chosen by the client, so that it can repeat its request.
    pub id: String,
    /// The agent that gets the data.
    pub agent_id: String,
    /// The volumes.
    pub parts: Vec<Part>,
    /// Set if any of them is persistent.
    pub handover: Option<Handover>,
}

impl Plan {
    /// Whether the data comes from the current copies.
    pub fn is_move(&self) -> bool {
        self.parts.iter().all(|part| part.source == Source::OldCopy)
    }

    /// `move`, `restore` or `import`.
    pub fn noun(&self) -> &'static str {
        match self.parts.first().map(|part| &part.source) {
            Some(Source::Backup { .. }) => "restore",
            Some(Source::Upload { .. }) => "import",
            _ => "move",
        }
    }
}

/// The phases of an operation, in order. A failure before the end of `Switch` leads to `Undo`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Phase {
    /// The data is staged on the destination, while the users run.
    Copy,
    /// Launches are held, jobs are awaited, and apps are killed.
    Stop,
    /// The agents of the old copies refuse launches on them.
    Seal,
    /// What has changed since `Copy` follows.
    CopyRest,
    /// The seals must still be the same.
    Verify,
    /// The staged data is put in place. From here on the operation can't be cancelled.
    Install,
    /// The destination learns which persistent volumes get the data.
    Assign,
    /// Marathon creates those, and the destination fills them.
    Fill,
    /// One write to the registry makes the new copies the current ones.
    Switch,
    /// The old copies go to the trash.
    Retire,
    /// Schedulers adopt the volumes, and make host pins follow. Nothing waits for the end of this.
    Start,
    /// The users go back to the old copies, and staged data is deleted.
    Undo,
    /// The record is only kept for its result.
    Ended,
}

/// What the steps of a [`Part`] have returned.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct PartState {
    /// The run of the job that has staged the data.
    pub staged: String,
    /// Whether an agent is too old to copy ahead, so that the whole volume is copied while its users wait.
    pub is_copied_whole: bool,
    /// Whether the old copy is on another agent, which has to refuse launches on it.
    pub needs_seal: bool,
    /// The token of that seal.
    pub seal: String,
    /// The id of the new copy, or of its entry in the trash.
    pub installed: String,
}

/// The record of an operation. It is stored in the registry, so later versions may only add fields.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Operation {
    /// What it does.
    pub plan: Plan,
    /// The destination's host name.
    pub host: String,
    /// Who has started it.
    pub author: String,
    /// How far it has got.
    pub phase: Phase,
    /// When the phase began, in seconds since the epoch.
    pub since: u64,
    /// The number of the phase's steps that are done.
    pub step: usize,
    /// One for each part.
    pub states: Vec<PartState>,
    /// The workloads whose tasks it has killed.
    pub stopped: Vec<String>,
    /// Set if it has failed or was cancelled.
    pub failure: Option<Failure>,
}

/// Why an operation was undone.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Failure {
    /// The phase in which that happened.
    pub phase: Phase,
    /// The cause, with a remedy if there is one.
    pub cause: String,
}

impl Operation {
    /// Whether no task may start on the old copies.
    pub fn holds_launches(&self) -> bool {
        (Phase::Stop..=Phase::Retire).contains(&self.phase)
    }

    /// Whether no other operation may change its volumes.
    pub fn is_running(&self) -> bool {
        !matches!(self.phase, Phase::Start | Phase::Ended)
    }

    /// Whether only its result is left.
    pub fn is_over(&self) -> bool {
        self.phase == Phase::Ended
    }

    /// Whether the volume with this path or persistence id is one of its parts.
    pub fn concerns(&self, name: &str) -> bool {
        self.plan.parts.iter().any(|part| part.volume.name == name)
    }
}

/// Such as "the move to a2 that anna has started".
impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the {} to {} that {} has started", self.plan.noun(), self.host, self.author)
    }
}

/// The response to `GET /volumes?operation=ID`.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OperationStatus {
    /// The record.
    pub operation: Operation,
    /// The bytes that its current step has copied.
    pub bytes: u64,
    /// The expected bytes; 0 if unknown.
    pub total: u64,
}

/// Tells schedulers that volumes go to an agent.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Arrival {
    /// The destination.
    pub agent_id: String,
    /// Its host name.
    pub host: String,
    /// The paths of the named volumes that come from another agent.
    pub paths: Vec<String>,
    /// See [`Plan::handover`].
    pub handover: Option<Handover>,
    /// Whether the switch is done. Until then the handover's volumes are only created.
    pub is_final: bool,
}
