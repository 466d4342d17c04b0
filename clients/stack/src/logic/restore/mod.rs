//! The order of the steps by which a stack gets the data and the release of another time: a state machine without I/O.
//!
//! ```text
//!   Inspect ──▶ Stage ──▶ Record ──▶ Stop ──▶ Switch each host ──▶ Inspect ──▶ Record ──▶ Deploy ──▶ Record
//!      └─────────────────── all volumes have their data ─────────────────────────▲
//! ```
//!
//! A command may die after any step, and the next one begins again at the left. That is safe, since the record names each
//! attempt before it is made, and the agents know which ones have happened. No service runs between Stop and Deploy.

pub mod moments;
#[cfg(test)]
mod simulation;

use std::collections::{BTreeMap, BTreeSet};

use model::stack_restores::{RestoredVolume, StackRestore, VolumeData};
use model::stacks::StackRecord;

/// What the cluster says about a volume.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Finding {
    /// The recorded attempt hasn't changed it.
    Unchanged,
    /// That attempt has displaced this data.
    Installed(VolumeData),
    /// Its host was removed, or it was deleted.
    Lost,
}

#[derive(Debug)]
pub enum Event {
    Begun,
    /// By path.
    Inspected(BTreeMap<String, Finding>),
    /// The volumes of [`Effect::Stage`], each with its agent and run.
    Staged(Vec<RestoredVolume>),
    /// The release of [`Effect::Deploy`] doesn't work.
    ReleaseFailed(String),
    /// Any other effect has succeeded.
    Done,
}

#[derive(Clone, PartialEq, Debug)]
pub enum Effect {
    /// Wait until no operation concerns these volumes, and report what has become of them.
    Inspect(Vec<RestoredVolume>),
    /// Make the wanted data ready, without changing anything.
    Stage(Vec<RestoredVolume>),
    Record(StackRestore),
    Stop,
    /// Give these volumes, which have one agent, their data.
    Switch(Vec<RestoredVolume>),
    /// Start the release, and wait until it works.
    Deploy,
    Finish,
    Fail(String),
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Phase {
    Staging,
    /// With the agents that have yet to switch.
    Switching(BTreeSet<String>),
    Stopping,
    Verifying,
    Deploying,
    Finishing,
    Finished,
}

#[derive(Debug)]
pub struct Course {
    pub restore: StackRestore,
    phase: Phase,
    /// Why the release doesn't work, if the restore finishes nevertheless.
    pub failure: Option<String>,
}

/// Updates a record by what the cluster says.
pub fn apply_findings(restore: &mut StackRestore, findings: &BTreeMap<String, Finding>) {
    for volume in &mut restore.volumes {
        match findings.get(&volume.path) {
            Some(Finding::Installed(data)) => _ = volume.displaced.get_or_insert_with(|| data.clone()),
            Some(Finding::Lost) if matches!(volume.wanted, VolumeData::Backup(_)) => volume.displaced = None,
            _ => {}
        }
    }
}

/// The restore that takes the stack back to where it was before this one, from the state that this one was to reach. An
/// unfinished one must have the latest [findings](apply_findings).
pub fn reverse(restore: &StackRestore) -> StackRestore {
    let reverse_volume = |volume: &RestoredVolume| {
        let (wanted, displaced) = match volume.displaced.clone() {
            // There is nothing to return to, so it stays as it is.
            Some(data @ (VolumeData::Unused | VolumeData::Lost)) => (data, Some(VolumeData::Unused)),
            Some(data) => (data, None),
            // It still has that data.
            None => (VolumeData::Unused, Some(volume.wanted.clone())),
        };
        RestoredVolume { path: volume.path.clone(), wanted, displaced, ..RestoredVolume::default() }
    };

    StackRestore {
        is_undo: true,
        release: restore.former_release.clone(),
        former_release: restore.release.clone(),
        began_in_failure: restore.may_fail,
        may_fail: restore.began_in_failure,
        volumes: restore.volumes.iter().map(reverse_volume).collect(),
        is_finished: false,
        ..restore.clone()
    }
}

/// Starts the step with which the history records `--abandon`.
pub const ABANDONED: &str = "gave up";

/// Whether the last change of a stack was a restore that has ended before it had started all services again.
pub fn has_left_services_stopped(record: &StackRecord) -> bool {
    let changes = record.last_result.iter().chain(record.steps.first());
    let Some(last) = changes.max_by(|a, b| a.time.total_cmp(&b.time)) else { return false };
    let is_outcome = record.restore.as_ref().is_some_and(|restore| restore.outcome() == last.message);
    if last.is_success { last.message.starts_with(ABANDONED) } else { is_outcome }
}

/// The volumes that lack the wanted data.
pub fn pending(restore: &StackRestore) -> impl Iterator<Item = &RestoredVolume> {
    restore.volumes.iter().filter(|volume| volume.displaced.is_none())
}

impl Course {
    pub fn new(restore: StackRestore) -> Course {
        Course { restore, phase: Phase::Staging, failure: None }
    }

    /// Takes the result of the last effect, and returns the next one.
    pub fn step(&mut self, event: Event) -> Effect {
        match event {
            Event::Begun => Effect::Inspect(self.restore.volumes.clone()),
            Event::Inspected(findings) => self.on_inspected(&findings),
            Event::Staged(staged) => {
                for volume in &mut self.restore.volumes {
                    if let Some(ready) = staged.iter().find(|ready| ready.path == volume.path) {
                        volume.clone_from(ready);
                    }
                }
                self.record(Phase::Stopping)
            }
            Event::ReleaseFailed(why) if self.restore.may_fail => {
                self.failure = Some(why);
                self.advance()
            }
            Event::ReleaseFailed(why) => Effect::Fail(why),
            Event::Done => self.advance(),
        }
    }

    fn on_inspected(&mut self, findings: &BTreeMap<String, Finding>) -> Effect {
        apply_findings(&mut self.restore, findings);
        let pending = Vec::from_iter(pending(&self.restore).cloned());

        match pending.first() {
            None => self.record(Phase::Deploying),
            Some(_) if self.phase == Phase::Staging => Effect::Stage(pending),
            Some(volume) => Effect::Fail(format!("{} has not got its data", volume.path)),
        }
    }

    fn record(&mut self, next: Phase) -> Effect {
        self.phase = next;
        Effect::Record(self.restore.clone())
    }

    fn advance(&mut self) -> Effect {
        match &mut self.phase {
            Phase::Stopping => {
                self.phase =
                    Phase::Switching(pending(&self.restore).map(|volume| volume.agent_id.clone()).collect());
                Effect::Stop
            }
            Phase::Switching(agents) => {
                if let Some(agent) = agents.pop_first() {
                    return Effect::Switch(
                        pending(&self.restore).filter(|volume| volume.agent_id == agent).cloned().collect(),
                    );
                }
                self.phase = Phase::Verifying;
                Effect::Inspect(self.restore.volumes.clone())
            }
            Phase::Deploying => {
                self.phase = Phase::Finishing;
                Effect::Deploy
            }
            Phase::Finishing => {
                self.restore.is_finished = true;
                self.record(Phase::Finished)
            }
            Phase::Finished => Effect::Finish,
            Phase::Staging | Phase::Verifying => {
                Effect::Fail("a step of the restore has no result".to_owned())
            }
        }
    }
}
