//! Makes records follow tasks: at a launch, and for tasks that run already.

use std::sync::Arc;

use model::random::uuid_text;
use model::replicas::{REUSED_ROOT_LABEL, ROOT_LABEL, Replica, ReplicaRecord, is_root_id};
use model::{AgentId, Resources, Role, TaskState};
use prost::Message as _;
use security::access::Path;
use wire::v1;
use wire::v1::task_status::Reason;

use super::table;
use super::{has_live_task, is_watching, keeps_replicas, used_root};
use crate::logic::state::State;
use crate::logic::status::StatusUpdate;
use crate::logic::tables::{Framework, Offer, ReplicaId, Task, TaskKey};
use crate::logic::validate::LaunchContext;

/// Maximum number of records. Further replicas run as plain tasks.
const MAX_RECORDS: usize = 100_000;
/// Maximum size of a record's resources as protobuf.
const MAX_RESOURCE_BYTES: usize = 16 << 10;

/// The launch of a replica's task.
pub(in crate::logic) struct ReplicaLaunch {
    id: ReplicaId,
    keeps_root: bool,
    /// Whether its last task ran on the same agent.
    pub(in crate::logic) is_return: bool,
    /// The root that it takes over from its last task.
    reused_root: Option<String>,
    held: Resources,
    /// The scheduler's offer together with the replica's hold.
    pub(in crate::logic) offer: Offer,
}

impl ReplicaLaunch {
    /// `None` for a plain task.
    pub(in crate::logic) fn read(context: LaunchContext<'_>, task: &v1::TaskInfo) -> Option<ReplicaLaunch> {
        let LaunchContext { state, framework, offer, .. } = context;
        let Replica { key, definition } = Replica::from_labels(task.labels.as_ref())?;
        if task.executor.is_some() || !keeps_replicas(state, framework) {
            return None;
        }

        let mut launch = ReplicaLaunch {
            id: ReplicaId { framework: framework.id.clone(), key },
            keeps_root: definition.is_some(),
            is_return: false,
            reused_root: None,
            held: Resources::none(),
            offer: offer.clone(),
        };
        let Some(replica) =
            state.replicas.get(&launch.id).filter(|replica| replica.record.agent == offer.agent)
        else {
            return Some(launch);
        };

        launch.is_return = true;
        if replica.held.allocated_role() == Some(&offer.role) {
            launch.held = replica.held.clone();
            launch.offer.resources.add(&replica.held);
        }
        if let Some(root) = &replica.record.root
            && replica.record.definition == definition
            && !state.tasks.on(&offer.agent).any(|other| used_root(other) == Some(root.as_str()))
        {
            launch.reused_root = Some(root.clone());
        }
        Some(launch)
    }

    /// Drops a task that counts on a hold which has lapsed meanwhile. Like one with a rescinded offer, it isn't invalid.
    pub(in crate::logic) fn check_room(&self, task: &v1::TaskInfo) -> Result<(), StatusUpdate> {
        if let Ok(resources) = Resources::from_wire(&task.resources)
            && !self.offer.resources.contains(&resources.allocated_to(Some(&self.offer.role)))
        {
            let message = "The task needs more resources than are offered and held for it";
            return Err(StatusUpdate::new(TaskState::Dropped, Reason::InvalidOffers, message));
        }
        Ok(())
    }

    /// Moves the part of the hold that an admitted task uses into the offer, and labels the task with its root.
    pub(in crate::logic) fn bind(
        &self,
        state: &mut State,
        offer: &mut Offer,
        task: &mut v1::TaskInfo,
        resources: &Resources,
    ) {
        let mut rest = self.held.clone();
        rest.subtract_up_to(resources);
        offer.resources.add(&self.held);
        offer.resources.subtract_up_to(&rest);
        table::set_held(state, &self.id, rest);
        if !self.keeps_root {
            return;
        }

        let labels = &mut task.labels.get_or_insert_default().labels;
        let root = self
            .reused_root
            .clone()
            .unwrap_or_else(|| uuid_text(&state.generators.uuids.uuid()).replace('-', ""));
        labels.push(v1::Label { key: ROOT_LABEL.to_owned(), value: Some(root) });
        if self.reused_root.is_some() {
            labels.push(v1::Label { key: REUSED_ROOT_LABEL.to_owned(), value: Some("true".to_owned()) });
        }
    }

    /// Records the task, once it is in the table.
    pub(in crate::logic) fn finish(self, state: &mut State, task: &TaskKey) {
        adopt(state, &self.id, task);
    }
}

/// Removes the labels that only the master sets.
pub(in crate::logic) fn remove_root_labels(task: &mut v1::TaskInfo) {
    if let Some(labels) = &mut task.labels {
        labels.labels.retain(|label| label.key != ROOT_LABEL && label.key != REUSED_ROOT_LABEL);
    }
}

/// Drops an app's idle records when a scheduler without replicas launches it, such as the original Marathon. Their outdated
/// files must not return later.
pub(in crate::logic) fn on_plain_launch(
    state: &mut State,
    framework: &Framework,
    role: &Role,
    task: &v1::TaskInfo,
) {
    if state.replicas.rows.is_empty() || keeps_replicas(state, framework) {
        return;
    }

    let app = Path::of_task(task.labels.as_ref(), role.as_str(), framework.info.principal.as_deref());
    for id in state.replicas.ids_of(&framework.id, Some(app.as_str())) {
        if !has_live_task(state, &framework.id, &state.replicas.rows[&id].state.record) {
            table::remove(state, &id);
        }
    }
}

/// Makes a record follow a live task.
pub(super) fn adopt(state: &mut State, id: &ReplicaId, task: &TaskKey) {
    let Some(task) = state.tasks.get(task).filter(|task| !task.latest_state.is_terminal()) else { return };
    let old = state.replicas.get(id).map(|replica| &replica.record);
    // A persistent volume has a reservation of its own.
    let resources =
        task.resources.filter(|resource| resource.volume_id().is_none() && !resource.kind.revocable);
    let bytes: usize = resources.iter().map(|resource| resource.to_wire().encoded_len()).sum();
    if bytes > MAX_RESOURCE_BYTES || (old.is_none() && state.replicas.rows.len() >= MAX_RECORDS) {
        tracing::warn!(task_id = %task.id, "the replica gets no record: it is too large, or there are too many");
        return table::remove(state, id);
    }

    // The root of a task that was launched as another replica stays with that one.
    let replica = Replica::from_labels(task.info.labels.as_ref()).filter(|replica| replica.key == id.key);
    let definition = replica.and_then(|replica| replica.definition);
    let root = used_root(task).filter(|root| definition.is_some() && is_root_id(root));
    let need = old.filter(|old| old.agent == task.agent).and_then(|old| old.need.clone());
    let record = ReplicaRecord {
        key: id.key.clone(),
        agent: task.agent.clone(),
        host: state.agents.display_name(&task.agent),
        role: task.role().map_or("*", Role::as_str).to_owned(),
        task: task.id.clone(),
        definition,
        root: root.map(str::to_owned),
        resources,
        need: Some(need.unwrap_or_default()),
    };
    table::put(state, id, record);
}

pub(in crate::logic) fn on_tasks_reported(state: &mut State, agent: &AgentId) {
    let tasks: Vec<Arc<Task>> = state.tasks.on(agent).cloned().collect();
    recover_records(state, &tasks);
}

/// Adopts reported tasks that are newer than the registry, after a lost write or a restore. Only the scheduler can choose
/// between two live tasks or two agents.
pub(super) fn recover_records(state: &mut State, tasks: &[Arc<Task>]) {
    for task in tasks.iter().filter(|task| task.is_reported && task.kill.is_none()) {
        let Some(Replica { key, .. }) = Replica::from_labels(task.info.labels.as_ref()) else { continue };
        let id = ReplicaId { framework: task.framework.clone(), key };

        let is_newer = match state.replicas.get(&id).map(|replica| &replica.record) {
            Some(record) => record.agent == task.agent && !has_live_task(state, &task.framework, record),
            None => is_watching(state, &task.framework),
        };
        if is_newer {
            adopt(state, &id, &task.key());
        }
    }
}
