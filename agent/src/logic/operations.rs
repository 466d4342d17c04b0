//! Operations on reservations and persistent volumes.
//!
//! They are applied one at a time. The new resources and the operation's status are one write, and the status is sent
//! after it. Registrations and tasks that came after an operation wait for that write; other messages don't.
//!
//! The master assumes that an operation succeeds as soon as it sends it. So after a failure the agent reconnects: its
//! next registration has the true resources and the failed operation, and omits the operations that were queued behind
//! it.

use std::collections::VecDeque;
use std::sync::Arc;

use model::resources::Conversion;
use model::{AgentId, Resource, Resources};
use wire::v1::OperationState;
use wire::{link, v1};

use super::effect::{Effect, Write};
use super::reconfiguration::fit_reservations;
use super::state::{AfterCheckpoint, State};

/// The checkpoint of an agent's resources. It outlives the agent's id.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct SavedResources {
    /// Dynamic reservations and persistent volumes.
    pub checkpointed: Resources,
    /// Terminal operations whose status is not acknowledged yet.
    pub operations: Vec<v1::Operation>,
}

/// The effect of an operation on a volume's files.
#[derive(Clone, Debug, PartialEq)]
pub enum VolumeChange {
    /// Create its directory, before the checkpoint is written.
    Create(Resource),
    /// Delete its files, after the checkpoint is written.
    Destroy(Resource),
    /// Move its files to the directory of another role, after the checkpoint is written.
    Move { from: Resource, to: Resource },
}

/// The agent's resources, and the operations on them.
#[derive(Clone, Debug, Default)]
pub(super) struct Operations {
    /// All resources, with the reservations and volumes that are on disk.
    pub(super) total: Arc<Resources>,
    /// The part of `total` that exists only because volumes were created on a larger disk.
    missing_disk: Resources,
    /// Terminal operations whose status is not acknowledged yet.
    pub(super) ended: Arc<Vec<v1::Operation>>,
    /// Pending operations, in order.
    pub(super) queue: VecDeque<v1::Operation>,
    /// Number of operations that have left the queue.
    pub(super) dequeued: u64,
    is_writing: bool,
    /// Whether the checkpoint has operations that were acknowledged since.
    is_outdated: bool,
}

impl Operations {
    pub(super) fn new(total: Resources) -> Operations {
        Operations { total: total.into(), ..Operations::default() }
    }

    /// The dynamic reservations and persistent volumes, for a registration.
    pub(super) fn checkpointed(&self) -> Vec<v1::Resource> {
        self.total.filter(Resource::is_checkpointed).to_wire()
    }
}

/// The result of the first operation in the queue, while it is being written.
#[derive(Clone, Debug)]
pub(super) struct Applied {
    total: Resources,
    operation: v1::Operation,
}

impl State {
    /// Restores the checkpointed reservations and volumes. Fails if the agent's `--resources` don't cover them, unless it
    /// has registered before and may shrink. Whether it may do so now is decided with its identity.
    pub(super) fn recover_resources(&mut self, checkpointed: &Resources, has_id: bool) -> Result<(), String> {
        let mut configured = self.settings.total.clone();
        let mut kept = checkpointed.clone();
        if has_id && self.settings.may_shrink() {
            let remainder = fit_reservations(&configured, checkpointed);
            configured.add(&remainder.missing_disk);
            kept = remainder.checkpointed;
            self.operations.missing_disk = remainder.missing_disk;
        }

        let total = configured.with_checkpointed(&kept).map_err(|missing| {
            format!(
                "The resources of this agent ({}) can't cover {}. All its reservations and volumes are: \
                 {checkpointed}. Start it with its earlier --resources, and release them first (tepui \
                 reservation release). To give up all of them, remove meta/resources/reservations.info \
                 from its work directory; the files of volumes stay",
                configured.mesos_text(),
                missing.mesos_text()
            )
        })?;
        self.operations.total = total.into();

        let mut lapsed = checkpointed.clone();
        lapsed.subtract_up_to(&kept);
        if !lapsed.is_empty() {
            self.warn(format!("This agent has too few resources for its reservations, which lack {lapsed}"));
        }
        Ok(())
    }

    /// The agent's info for a registration. The master requires that its resources cover the volumes.
    pub(super) fn info_for_master(&self) -> v1::AgentInfo {
        let mut info = self.settings.info.clone();
        if !self.operations.missing_disk.is_empty() {
            let mut total = self.settings.total.clone();
            total.add(&self.operations.missing_disk);
            info.resources = total.to_wire();
        }
        info
    }

    /// Restores the checkpointed operations, unless they belong to an earlier agent id.
    pub(super) fn recover_operations(&mut self, mut operations: Vec<v1::Operation>) {
        operations.retain(|operation| operation.agent_id.as_ref().map(AgentId::from) == self.agent);
        self.operations.ended = operations.into();
    }

    /// Queues an operation from the master. It is ignored if it is a repeat, or if the agent is not registered.
    pub(super) fn apply_operation(&mut self, message: link::ApplyOperation) {
        if !self.is_registered() {
            return;
        }
        let Some(operation) = message.operation else { return };
        let mut received = self.operations.queue.iter().chain(self.operations.ended.iter());
        if !received.any(|earlier| earlier.uuid == operation.uuid) {
            self.operations.queue.push_back(operation);
            self.write_resources();
        }
    }

    /// Forgets a terminal operation whose status was acknowledged, and removes it from the checkpoint.
    pub(super) fn acknowledge_operation(&mut self, message: &link::AcknowledgeOperation) {
        let ended = &mut self.operations.ended;
        if let Some(index) = ended.iter().position(|operation| operation.uuid.value == message.operation_uuid)
        {
            Arc::make_mut(ended).remove(index);
            self.operations.is_outdated = true;
            self.write_resources();
        }
    }

    /// Starts the next checkpoint write, unless one is in progress. The write has the result of the first queued
    /// operation, or only removes acknowledged operations if the queue is empty.
    fn write_resources(&mut self) {
        if self.operations.is_writing {
            return;
        }
        let old_total = self.operations.total.clone();
        let (applied, volumes) = match self.operations.queue.front().cloned() {
            Some(operation) => match convert(&old_total, &operation) {
                Ok((total, volumes)) => {
                    let operation = self.with_status(operation, None);
                    (Some(Box::new(Applied { total, operation })), volumes)
                }
                Err(why) => return self.fail_operation(why),
            },
            None if self.operations.is_outdated => (None, Vec::new()),
            None => return,
        };
        let total = applied.as_ref().map_or(&*old_total, |applied| &applied.total);
        let mut operations = (*self.operations.ended).clone();
        operations.extend(applied.as_ref().map(|applied| applied.operation.clone()));
        let saved =
            Arc::new(SavedResources { checkpointed: total.filter(Resource::is_checkpointed), operations });
        (self.operations.is_writing, self.operations.is_outdated) = (true, false);
        self.checkpoint(AfterCheckpoint::Resources(applied), Write::Resources { saved, volumes });
    }

    /// Commits or fails the operation whose result was being written, and starts the next write.
    /// `applied` is none if the write only removed acknowledged operations.
    pub(super) fn resources_checkpointed(&mut self, applied: Option<Applied>, outcome: Result<(), String>) {
        self.operations.is_writing = false;
        match (applied, outcome) {
            (Some(Applied { total, operation }), Ok(())) => {
                self.operations.total = total.into();
                self.operations.queue.pop_front();
                self.operations.dequeued += 1;
                if let Some(link) = self.registered_link() {
                    let status = Some(operation.latest_status.clone());
                    self.send_to_master(
                        link,
                        link::OperationDone { operation_uuid: operation.uuid.value.clone(), status },
                    );
                }
                Arc::make_mut(&mut self.operations.ended).push(operation);
            }
            (Some(_), Err(why)) => {
                self.fail_operation(format!("The agent could not write the result: {why}"));
            }
            // After a restart the master gets the acknowledged operations once more.
            (None, outcome) => self.warn_of(outcome),
        }
        self.write_resources();
    }

    /// Fails the first operation of the queue, discards the others, and reconnects.
    fn fail_operation(&mut self, why: String) {
        let queue = std::mem::take(&mut self.operations.queue);
        // Waiting tasks may count on the results of any queued operation, and none of them will be applied.
        let steps = queue.iter().filter_map(|operation| Conversion::of(&operation.info, None).ok()).flatten();
        let mut produced = Resources::none();
        steps.for_each(|step| produced.add(&step.given));
        self.fail_tasks_using(&produced);
        self.operations.dequeued += queue.len() as u64;
        let Some(operation) = queue.into_iter().next() else { return };
        self.warn(format!("{} failed: {why}", operation.info.r#type().as_str_name()));
        let operation = self.with_status(operation, Some(why));
        Arc::make_mut(&mut self.operations.ended).push(operation);
        if let Some(link) = self.registered_link() {
            self.disconnect();
            self.effects.push(Effect::Reconnect { link });
        }
    }

    /// Gives an operation its terminal status, with a new uuid: FAILED with this message, or else FINISHED.
    fn with_status(&mut self, operation: v1::Operation, failure: Option<String>) -> v1::Operation {
        let state = if failure.is_some() {
            OperationState::OperationFailed
        } else {
            OperationState::OperationFinished
        };
        let status = v1::OperationStatus {
            operation_id: operation.info.id.clone(),
            state: state.into(),
            message: failure,
            uuid: Some(v1::Uuid { value: self.random.uuid().to_vec().into() }),
            agent_id: operation.agent_id.clone(),
            ..Default::default()
        };
        v1::Operation { statuses: vec![status.clone()], latest_status: status, ..operation }
    }
}

/// The total after an operation, and what it does to the files of volumes.
fn convert(
    old_total: &Resources,
    operation: &v1::Operation,
) -> Result<(Resources, Vec<VolumeChange>), String> {
    let new_total = old_total.converted(&Conversion::of(&operation.info, None)?)?;
    let mut added: Vec<&Resource> =
        new_total.volumes().filter(|volume| !old_total.has_volume(volume)).collect();
    let mut changes = Vec::new();
    // A volume that disappears has moved if one with the same id appears.
    for from in old_total.volumes().filter(|volume| !new_total.has_volume(volume)).cloned() {
        changes.push(match added.iter().position(|to| to.volume_id() == from.volume_id()) {
            Some(index) => VolumeChange::Move { from, to: added.remove(index).clone() },
            None => VolumeChange::Destroy(from),
        });
    }
    changes.extend(added.into_iter().cloned().map(VolumeChange::Create));
    Ok((new_total, changes))
}
