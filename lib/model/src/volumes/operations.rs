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
    /// The replaced copy with this id on the destination, which then has the present data. The client names the run.
    Replaced {
        id: String,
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
            Some(Source::Backup { .. } | Source::Replaced { .. }) => "restore",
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
    /// Whether the old copy is on another agent, which has to refuse launches on it.
    pub needs_seal: bool,
    /// The token of that seal.
    pub seal: String,
    /// The id of the new copy, or of its entry in the trash.
    pub installed: String,
    /// Whether the destination has confirmed that a failed `Install` has changed nothing.
    pub is_untouched: bool,
    /// Whether an undo has moved the new copy to the trash.
    pub is_retired: bool,
}

/// What a failed operation has left of a [`Part`].
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Remains {
    /// The volume is as it was.
    Nothing,
    /// Its users are back on the old copy, but the destination may keep a new one.
    UnusedCopy,
    /// The new data is in place.
    NewData,
    /// The destination has not said whether the new data is in place.
    Unknown,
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

/// Why an operation has failed.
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

    /// What is left of each part, if the operation has failed. An undo doesn't revert data that was put in place.
    pub fn remains(&self) -> Vec<Remains> {
        let Some(failure) = &self.failure else { return Vec::new() };
        // The parts are installed in order, so only the first one without a result can have been interrupted.
        let interrupted = self.states.iter().position(|state| state.installed.is_empty());
        let mut remains = Vec::new();
        for (index, (part, state)) in self.plan.parts.iter().zip(&self.states).enumerate() {
            let is_in_doubt =
                failure.phase == Phase::Install && interrupted == Some(index) && !state.is_untouched;
            let is_installed = !state.installed.is_empty() && !state.is_retired;
            // The data of a persistent volume reaches no instance before the switch.
            remains.push(if part.successor.is_some() || !(is_installed || is_in_doubt) {
                Remains::Nothing
            } else if state.needs_seal {
                Remains::UnusedCopy
            } else if is_installed {
                Remains::NewData
            } else {
                Remains::Unknown
            });
        }
        remains
    }

    /// Whether it has failed, and the users of all its volumes are known to keep the old data.
    pub fn is_undone(&self) -> bool {
        self.failure.is_some()
            && self.remains().iter().all(|left| matches!(left, Remains::Nothing | Remains::UnusedCopy))
    }

    /// What has become of a failed operation, such as "was undone".
    pub fn describe_remains(&self) -> String {
        let host = &self.host;
        let remains = self.remains();
        let mut details = Vec::new();
        for (part, left) in self.plan.parts.iter().zip(&remains) {
            let volume = &part.volume;
            match left {
                Remains::Nothing if self.is_undone() => {}
                Remains::Nothing => details.push(format!("{volume} is unchanged")),
                Remains::UnusedCopy => details.push(format!("{host} may keep an unused copy of {volume}")),
                Remains::NewData => details.push(format!("{volume} on {host} has the new data")),
                Remains::Unknown => details.push(format!("{volume} on {host} may have the new data")),
            }
        }
        let verdict = if remains.contains(&Remains::Unknown) {
            "has an unknown result"
        } else if remains.contains(&Remains::NewData) {
            "was not undone"
        } else {
            "was undone"
        };
        if details.is_empty() { verdict.to_owned() } else { format!("{verdict} ({})", details.join("; ")) }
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

#[cfg(test)]
mod tests {
    use super::*;

    /// A restore of `/a` and `/b` that has failed in a phase.
    fn failed_in(phase: Phase, states: [PartState; 2]) -> Operation {
        let part = |name: &str| Part {
            volume: VolumeRef { role: "*".to_owned(), name: name.to_owned() },
            source: Source::Upload { run: String::new() },
            old: None,
            successor: None,
        };
        let parts = vec![part("/a"), part("/b")];
        Operation {
            plan: Plan { id: String::new(), agent_id: String::new(), parts, handover: None },
            host: "h".to_owned(),
            author: String::new(),
            phase: Phase::Ended,
            since: 0,
            step: 0,
            states: states.into(),
            stopped: Vec::new(),
            failure: Some(Failure { phase, cause: String::new() }),
        }
    }

    #[test]
    fn a_failed_operation_is_undone_only_if_no_volume_may_have_the_new_data() {
        let silent = PartState::default;
        let untouched = || PartState { is_untouched: true, ..silent() };
        let installed = || PartState { installed: "1".to_owned(), ..silent() };
        let retired = || PartState { is_retired: true, ..installed() };
        let moved = || PartState { needs_seal: true, ..installed() };
        for (phase, states, expected) in [
            (Phase::Stop, [silent(), silent()], "was undone"),
            (Phase::Install, [untouched(), silent()], "was undone"),
            (Phase::Switch, [retired(), retired()], "was undone"),
            (Phase::Install, [moved(), untouched()], "was undone (h may keep an unused copy of /a)"),
            (
                Phase::Install,
                [installed(), untouched()],
                "was not undone (/a on h has the new data; /b is unchanged)",
            ),
            (
                Phase::Install,
                [silent(), silent()],
                "has an unknown result (/a on h may have the new data; /b is unchanged)",
            ),
        ] {
            let operation = failed_in(phase, states);
            assert_eq!(operation.describe_remains(), expected);
            assert_eq!(operation.is_undone(), expected.starts_with("was undone"));
        }
    }
}
