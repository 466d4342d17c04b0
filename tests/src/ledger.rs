//! Checks operations from outside the logic: against the writes to the disks of hosts, and the containers there.

use std::collections::BTreeSet;

use agent::logic::{Launch, SavedResources, VolumeChange};
use bytes::Bytes;
use master::logic::{CallError, CallId};
use model::resources::Conversion;
use model::{Resource, Resources, Role};
use wire::v1;
use wire::v1::OperationState;

use crate::world::World;

/// What the writes of resources have done to the disk of a host.
#[derive(Clone, Debug, Default)]
pub struct Ledger {
    /// Uuids of all operations that were ever applied.
    applied: BTreeSet<Bytes>,
    /// Their ids, if they have one.
    ids: BTreeSet<String>,
    /// The sum of these operations, since the disk was wiped.
    expected: Resources,
    /// Directories of volumes.
    directories: BTreeSet<(Role, String)>,
    /// The first write that was wrong.
    violation: Option<String>,
}

/// What clients were told about their operations.
#[derive(Debug, Default)]
pub struct Outcomes {
    /// Ids of operations that must never be applied.
    denied: BTreeSet<String>,
    /// Number of FINISHED, FAILED and DROPPED statuses, and of tasks that were started with a volume.
    pub counts: [u64; 4],
}

fn directory(volume: &Resource) -> (Role, String) {
    (volume.reserved_for(), volume.volume_id().unwrap_or_default().to_owned())
}

impl Ledger {
    /// The ledger after the disk was wiped.
    pub fn wiped(self) -> Ledger {
        Ledger { expected: Resources::none(), directories: BTreeSet::new(), ..self }
    }

    /// Checks that a write has exactly the results of the operations so far, each once, and a directory for each volume.
    pub fn record(&mut self, saved: &SavedResources, changes: &[VolumeChange]) {
        let is_finished = |it: &&v1::Operation| it.latest_status.state() == OperationState::OperationFinished;
        let mut is_right = true;
        for operation in saved.operations.iter().filter(is_finished) {
            if !self.applied.insert(operation.uuid.value.clone()) {
                continue;
            }
            is_right &= operation.info.id.as_ref().is_none_or(|id| self.ids.insert(id.value.clone()));
            for step in Conversion::of(&operation.info, None).expect("it was applied") {
                is_right &= self.expected.try_subtract(&step.taken.filter(Resource::is_checkpointed));
                self.expected.add(&step.given.filter(Resource::is_checkpointed));
            }
        }
        for change in changes {
            is_right &= match change {
                VolumeChange::Create(volume) => self.directories.insert(directory(volume)),
                VolumeChange::Destroy(volume) => self.directories.remove(&directory(volume)),
                VolumeChange::Move { from, to } => {
                    self.directories.remove(&directory(from)) && self.directories.insert(directory(to))
                }
            };
        }
        let directories: BTreeSet<_> = saved.checkpointed.volumes().map(directory).collect();
        if !is_right || self.expected != saved.checkpointed || self.directories != directories {
            let why =
                format!("{saved:?} with {changes:?} is written, but the operations make {}", self.expected);
            self.violation.get_or_insert(why);
        }
    }
}

impl World {
    fn is_applied(&self, id: &str) -> bool {
        self.agents.iter().any(|node| node.host.ledger.ids.contains(id))
    }

    /// Checks that a finished operation is on disk, and notes those that must never get there.
    pub(crate) fn check_operation_status(&mut self, status: &v1::OperationStatus) {
        use OperationState::{OperationDropped, OperationError, OperationFailed, OperationFinished};
        let id = status.operation_id.clone().unwrap_or_default().value;
        if status.state() == OperationFinished && !self.is_applied(&id) {
            return self.report_violation(format!("{id} is reported as finished, but no disk has it"));
        }
        let Some(outcomes) = &mut self.outcomes else { return };
        let counted = [OperationFinished, OperationFailed, OperationDropped]
            .iter()
            .position(|it| *it == status.state());
        counted.into_iter().for_each(|at| outcomes.counts[at] += 1);
        if matches!(status.state(), OperationError | OperationFailed | OperationDropped) {
            outcomes.denied.insert(id);
        }
    }

    pub(crate) fn check_operator_answer(&mut self, call: CallId, outcome: &Result<(), CallError>) {
        if let (Some(outcomes), Err(_)) = (&mut self.outcomes, outcome) {
            outcomes.denied.insert(format!("call {}", call.0));
        }
    }

    /// Checks that the reservations and volumes of a container are on disk, and that no other container has its
    /// volumes unless they are shared.
    pub(crate) fn check_volumes_of(&mut self, index: usize, launch: &Launch) {
        let host = &self.agents[index].host;
        let needed = launch.resources.filter(Resource::is_checkpointed).allocated_to(None);
        let is_taken = |volume: &Resource| {
            !volume.kind.shared && host.running_containers().any(|other| other.resources.has_volume(volume))
        };
        if !host.resources.checkpointed.contains(&needed) || needed.volumes().any(is_taken) {
            let (task, saved) = (&launch.run.task, &host.resources.checkpointed);
            self.report_violation(format!("{task} starts with {needed}, which is in use or not in {saved}"));
        }
        self.outcomes.iter_mut().for_each(|outcomes| outcomes.counts[3] += needed.volumes().count() as u64);
    }

    /// Checks that no write was wrong, and that no operation is on disk whose client was told otherwise.
    pub(crate) fn check_ledgers(&self) -> Result<(), String> {
        if let Some(why) = self.agents.iter().find_map(|node| node.host.ledger.violation.clone()) {
            return Err(why);
        }
        match self.outcomes.iter().flat_map(|outcomes| &outcomes.denied).find(|id| self.is_applied(id)) {
            Some(id) => Err(format!("{id} is on disk, but its client was told that it has not happened")),
            None => Ok(()),
        }
    }

    /// Checks the final state: no operation is left, and the master's totals are those on the disks.
    pub(crate) fn check_final_resources(&self, master: &master::logic::State) -> Result<(), String> {
        self.check_ledgers()?;
        if let Some(operation) = master.operations.values().next() {
            return Err(format!("the master still has {operation:?}"));
        }
        for node in &self.agents {
            let Some(view) = node.state.as_ref().map(agent::logic::State::view) else { continue };
            let believed = view.agent.as_ref().and_then(|id| master.agents.get(id)).map(|row| &row.total);
            if !view.ended_operations.is_empty() || believed != Some(&node.converted_total()) {
                let (index, left) = (node.index, &view.ended_operations);
                return Err(format!(
                    "host {index} has {} and {left:?}, the master {believed:?}",
                    node.converted_total()
                ));
            }
        }
        Ok(())
    }
}
