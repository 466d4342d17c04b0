//! The steps of each phase of an operation, which the service carries out one at a time. Each can be repeated: the
//! names of its jobs follow from the record, so a new leader joins those that still run.

use model::volumes::operations::{JOB_PREFIX, Operation, Part, PartState, Phase, Source};
use model::volumes::transfers::{Replacement, Step, VolumeRef};

/// The current step of an operation.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct OperationOrder {
    pub operation: String,
    pub phase: Phase,
    pub step: usize,
    pub work: Work,
}

/// The job of this name about a volume on an agent.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct AgentJob {
    pub agent_id: String,
    pub volume: VolumeRef,
    pub name: String,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Work {
    /// Runs a job to its end.
    Run(AgentJob, Step),
    /// Feeds the stream of one job into another one.
    Pipe { from: AgentJob, to: AgentJob, extent: Extent },
    /// Reserves an entry of the trash for a persistent volume.
    Assign { agent_id: String, entry: String, volume: VolumeRef },
    /// Waits until that volume has the entry's data.
    AwaitFill { agent_id: String, entry: String },
    /// Marks the new copy on its disk, and moves the old one to the trash.
    Retire(Replacement),
}

/// The part of a volume that a [`Work::Pipe`] copies.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Extent {
    /// What can be copied while it is in use.
    Ahead,
    /// What has changed since.
    Rest,
}

/// The result of a [`Work`].
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum StepResult {
    /// The run and the outcome of its last job.
    Done {
        run: String,
        outcome: String,
    },
    /// An install has failed, and its agent knows that the volume is as it was.
    Untouched(String),
    Failed(String),
}

impl Work {
    /// The agents that it needs.
    pub fn agents(&self) -> Vec<&str> {
        match self {
            Work::Run(AgentJob { agent_id, .. }, _)
            | Work::Assign { agent_id, .. }
            | Work::AwaitFill { agent_id, .. } => vec![agent_id],
            Work::Pipe { from, to, .. } => vec![&from.agent_id, &to.agent_id],
            Work::Retire(_) => Vec::new(),
        }
    }
}

/// The purposes of an operation's jobs.
const DATA: &str = "data";
const SEAL: &str = "seal";
/// The last step of an undo, and the only one that waits for its agent.
pub(super) const REOPEN: &str = "reopen";

/// A part with its state.
struct Item<'a> {
    operation: &'a Operation,
    part: &'a Part,
    state: &'a PartState,
}

/// The steps of the current phase, each with the index of its part.
pub(super) fn steps(operation: &Operation) -> Vec<(usize, Work)> {
    let items = operation.plan.parts.iter().zip(&operation.states);
    let mut ordered = Vec::new();
    for (index, (part, state)) in items.enumerate() {
        let part_steps = Item { operation, part, state }.steps();
        ordered.extend(
            part_steps.into_iter().enumerate().filter_map(|(round, work)| Some((round, index, work?))),
        );
    }
    // All volumes are opened again before any staged data is deleted.
    ordered.sort_unstable_by_key(|(round, index, _)| (*round, *index));
    ordered.into_iter().map(|(_, index, work)| (index, work)).collect()
}

/// The named copy that a part replaces by another one, once that is installed.
pub(super) fn replacement(part: &Part, state: &PartState) -> Option<Replacement> {
    let old = part.old.as_ref()?;
    let is_new = part.successor.is_none() && !state.installed.is_empty() && state.installed != old.id;
    is_new.then(|| Replacement {
        path: part.volume.name.clone(),
        old: old.id.clone(),
        new: state.installed.clone(),
    })
}

impl Item<'_> {
    fn job(&self, agent: &str, purpose: &str) -> AgentJob {
        let name = format!("{JOB_PREFIX}{}-{purpose}", self.operation.plan.id);
        AgentJob { agent_id: agent.to_owned(), volume: self.part.volume.clone(), name }
    }

    fn at_destination(&self, purpose: &str, step: Step) -> Work {
        Work::Run(self.job(&self.operation.plan.agent_id, purpose), step)
    }

    /// `None` unless the old copy is one that gets sealed.
    fn at_source(&self, purpose: &str, step: Step) -> Option<Work> {
        if !self.state.needs_seal {
            return None;
        }
        let old = self.part.old.as_ref()?;
        Some(Work::Run(self.job(&old.agent_id, purpose), step))
    }

    fn pipe(&self, extent: Extent) -> Option<Work> {
        let from = self.job(&self.part.old.as_ref()?.agent_id, DATA);
        Some(Work::Pipe { from, to: self.job(&self.operation.plan.agent_id, DATA), extent })
    }

    /// The steps of this part in the current phase, one slot per round. `None` skips a round.
    fn steps(&self) -> Vec<Option<Work>> {
        let Item { operation, part, state } = self;
        let agent_id = operation.plan.agent_id.clone();
        let entry = state.installed.clone();
        let work = match (operation.phase, &part.source) {
            (Phase::Undo, _) => return self.undo(),
            (Phase::Copy, Source::OldCopy) => self.pipe(Extent::Ahead),
            (Phase::Copy, Source::Backup { from, id }) => {
                Some(self.at_destination(DATA, Step::Fetch { from: from.clone(), backup: id.clone() }))
            }
            (Phase::Seal, _) => self.at_source(SEAL, Step::Seal),
            (Phase::CopyRest, Source::OldCopy) => self.pipe(Extent::Rest),
            (Phase::Verify, Source::OldCopy) => self.at_source("verify", Step::Seal),
            (Phase::Install, Source::Replaced { id, run }) => {
                Some(self.at_destination("install", Step::Reinstall { id: id.clone(), run: run.clone() }))
            }
            (Phase::Install, _) => {
                let step = Step::Install { staged: state.staged.clone(), may_replace: part.old.is_some() };
                Some(self.at_destination("install", step))
            }
            (Phase::Assign, _) => {
                part.successor.clone().map(|volume| Work::Assign { agent_id, entry, volume })
            }
            (Phase::Fill, _) if part.successor.is_some() => Some(Work::AwaitFill { agent_id, entry }),
            (Phase::Retire, _) => replacement(part, state).map(Work::Retire),
            _ => None,
        };
        vec![work]
    }

    /// The rounds that undo this part: reopen the old copy, cancel the transfer at both ends, and trash a new copy.
    fn undo(&self) -> Vec<Option<Work>> {
        let may_be_sealed =
            self.operation.failure.as_ref().is_some_and(|failure| failure.phase >= Phase::Seal);
        let sealing = |purpose, step| if may_be_sealed { self.at_source(purpose, step) } else { None };
        let stray = replacement(self.part, self.state)
            .map(|stray| Step::Retire { id: stray.new, is_diverged: false });
        vec![
            sealing(SEAL, Step::Cancel),
            sealing("unseal", Step::Unseal),
            self.at_source(DATA, Step::Cancel),
            Some(self.at_destination(DATA, Step::Cancel)),
            stray.map(|step| self.at_destination("retire", step)),
            // The agent may have been away for the first attempt, or a seal may have overtaken that.
            sealing(REOPEN, Step::Unseal),
        ]
    }
}
