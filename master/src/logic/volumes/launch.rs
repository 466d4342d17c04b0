//! Applies the placement rule to every launch, and names the ids of its volumes for the agent.

use api::labels::PROJECT_PATHS_LABEL;
use model::named_volumes::{NamedVolume, VolumePath};
use model::services::label;
use model::volumes::marks::MARKS_LABEL;
use model::volumes::transfers::VolumeRef;
use model::volumes::{
    Demand, ExpectedVolume, ExpectedVolumes, IDS_LABEL, Obstacle, Origin, OwnedVolume, Presence, TERMS_LABEL,
    Terms, VolumeRecord, named_in, read_label,
};
use model::{AgentId, Resource, TaskState};
use security::access::{Action, Object, Path};
use wire::v1;
use wire::v1::task_status::Reason;

use crate::logic::replicas::ReplicaLaunch;
use crate::logic::state::State;
use crate::logic::status::StatusUpdate;
use crate::logic::validate::LaunchContext;

/// Maximum number of named volumes of a task.
const MAX_MOUNTS: usize = 256;

/// Requires that the agent is the right one for the volumes of these tasks and their executor. Returns the volumes of
/// each task. The error is the status of all tasks.
pub(in crate::logic) fn check_launch(
    context: LaunchContext<'_>,
    tasks: &[v1::TaskInfo],
) -> Result<Vec<Demand>, StatusUpdate> {
    let demands: Vec<Demand> =
        tasks.iter().map(|task| check_task(context, task)).collect::<Result<_, _>>()?;
    if context.state.is_low_on_disk(&context.agent.id)
        && !tasks.iter().any(|task| has_data_here(context, task))
    {
        return Err(refusal(context, &Obstacle::DiskFull.to_string()));
    }
    Ok(demands)
}

/// Whether a task or its executor uses a volume or a project that exists on the agent, or is a replica that ran there.
fn has_data_here(context: LaunchContext<'_>, task: &v1::TaskInfo) -> bool {
    let map = &context.state.volumes.map;
    let is_in_place = label(task.labels.as_ref(), PROJECT_PATHS_LABEL).is_some();
    let demand = map.demand(
        context.path_of(task).as_str(),
        context.offer.role.as_str(),
        &all_named_volumes(task),
        Terms { is_in_place, ..Terms::default() },
    );
    persistence_ids(task).next().is_some()
        || map.has_data_on(&demand, context.agent.id.as_str())
        || ReplicaLaunch::read(context, task).is_some_and(|replica| replica.is_return)
}

/// The resources of a task and its executor.
fn all_resources(task: &v1::TaskInfo) -> impl Iterator<Item = &v1::Resource> {
    task.resources.iter().chain(task.executor.iter().flat_map(|executor| &executor.resources))
}

/// The ids of the persistent volumes of a task and its executor.
fn persistence_ids(task: &v1::TaskInfo) -> impl Iterator<Item = &String> {
    all_resources(task).filter_map(|resource| Some(&resource.disk.as_ref()?.persistence.as_ref()?.id))
}

/// The named volumes of a task's executor, and those of the task.
fn all_named_volumes(task: &v1::TaskInfo) -> Vec<NamedVolume> {
    let mut volumes = named_in(task.executor.as_ref().and_then(|executor| executor.container.as_ref()));
    volumes.extend(named_in(task.container.as_ref()));
    volumes
}

/// Checks that a task may use its named volumes on this agent. Returns the demand of its own container, without that of
/// its executor.
fn check_task(context: LaunchContext<'_>, task: &v1::TaskInfo) -> Result<Demand, StatusUpdate> {
    if let Some(hold) = persistence_ids(task).find_map(|id| context.state.volumes.map.context.held.get(id)) {
        let message = format!("The task's persistent volume waits for {}", hold.operation);
        return Err(StatusUpdate::new(TaskState::Dropped, Reason::InvalidOffers, message));
    }

    let container_volumes = named_in(task.container.as_ref());
    let volumes = all_named_volumes(task);
    if volumes.is_empty() {
        return Ok(Demand::default());
    }
    if volumes.len() > MAX_MOUNTS {
        let why = format!("A task can have at most {MAX_MOUNTS} named volumes");
        return Err(StatusUpdate::new(TaskState::Error, Reason::TaskInvalid, why));
    }

    let map = &context.state.volumes.map;
    let workload = context.path_of(task);
    let role = context.offer.role.as_str();
    let state = context.state;
    let subject = state.subject_of(context.framework);
    let may_edit = |path: &str| state.policy.may(&subject, Action::EditApp, &Object::at(Path::of(path)));
    let is_owned =
        |path: &VolumePath| state.stacks.get(path.stack_name()).is_some_and(|stack| stack.owns(path));
    if let Some(path) =
        map.beyond_reach(workload.as_str(), role, &volumes, &may_edit).into_iter().find(is_owned)
    {
        return Err(StatusUpdate::new(
            TaskState::Error,
            Reason::TaskUnauthorized,
            OwnedVolume(path).to_string(),
        ));
    }

    let demand = map.demand(workload.as_str(), role, &volumes, read_label(task.labels.as_ref(), TERMS_LABEL));
    let agent = context.agent.id.as_str();
    let why = match map.place(&demand) {
        // The disk is checked for all tasks together, since one volume brings back a whole group.
        Ok(placement) if placement.allows(agent) || placement.is_disk_full(agent) => {
            return Ok(map.demand(workload.as_str(), role, &container_volumes, demand.terms));
        }
        Ok(placement) => match placement.except.get(agent) {
            Some(obstacle) => obstacle.to_string(),
            None => format!("its named volumes are on {placement}"),
        },
        Err(obstacle) => obstacle.to_string(),
    };
    Err(refusal(context, &why))
}

/// The status of a task that can't run on the offered agent.
fn refusal(context: LaunchContext<'_>, why: &str) -> StatusUpdate {
    // The scheduler's copy of the records may just be behind, so it should try another offer.
    let message = format!("The task can't run on {}: {why}", context.agent.info.hostname);
    StatusUpdate::new(TaskState::Dropped, Reason::InvalidOffers, message)
}

/// Labels a task with the marks that its named and persistent volumes must have.
fn label_marks(state: &State, agent: &AgentId, demand: &Demand, task: &mut v1::TaskInfo) {
    let named = demand.mounts.keys().filter_map(|path| Some(VolumeRef::named(&path.parse().ok()?)));
    let disks = all_resources(task).filter(|resource| resource.disk.is_some());
    let persistent = disks.filter_map(|disk| super::persistent_ref(&Resource::from_wire(disk).ok()?));

    let marks = state.volumes.expected_marks(agent.as_str(), &Vec::from_iter(named.chain(persistent)));
    if !marks.is_empty() {
        let value = serde_json::to_string(&marks).ok();
        task.labels.get_or_insert_default().labels.push(v1::Label { key: MARKS_LABEL.to_owned(), value });
    }
}

/// Records that a task uses its volumes on an agent, adds the records of new ones, and labels the task with their ids.
pub(in crate::logic) fn bind(state: &mut State, agent: &AgentId, demand: &Demand, task: &mut v1::TaskInfo) {
    // Only the master sets these labels, so those from the scheduler are removed.
    if let Some(labels) = &mut task.labels {
        labels.labels.retain(|label| label.key != IDS_LABEL && label.key != MARKS_LABEL);
    }
    label_marks(state, agent, demand, task);

    let mut expected = ExpectedVolumes::new();
    for (path, may_create) in &demand.mounts {
        let new_record = VolumeRecord {
            path: path.clone(),
            agent_id: agent.to_string(),
            host: state.agents.display_name(agent),
            generation: 1,
            state: Presence::Creating,
            origin: if demand.terms.copies.is_some() { Origin::Created } else { Origin::PerHost },
            ..VolumeRecord::default()
        };

        let copies = state.volumes.map.copies(path);
        let existing = demand.copy_on(copies, agent.as_str());
        // The agent's existing copy, or else the position of the new one if this mount may create it.
        let Some(index) = existing.or(may_create.then_some(copies.len())) else { continue };
        state.change_volume(path, |copies| {
            if existing.is_none() {
                copies.push(new_record);
            }
            demand.bind(copies, index);
            copies[index].may_be_replaced = false;
        });

        let record = &state.volumes.map.copies(path)[index];
        let is_new = record.state == Presence::Creating;
        let id = (!record.is_unmarked).then(|| record.id.clone());
        expected.insert(path.clone(), ExpectedVolume { id, is_new, replaces: record.replaces.clone() });
        if is_new {
            state.volume_work.idle.remove(&record.number);
            super::plan_review(state);
        }
    }
    if expected.is_empty() {
        return;
    }

    let value = serde_json::to_string(&expected).ok();
    task.labels.get_or_insert_default().labels.push(v1::Label { key: IDS_LABEL.to_owned(), value });

    // The launch waits until the registry has all changed records, including those that this step will write.
    let work = &mut state.volume_work;
    let write_number = work.requested + u64::from(!work.unwritten.records.is_empty());
    if write_number > work.finished
        && let Some(link) = state.agents.link_of(agent)
    {
        work.gates.insert(link, write_number);
    }
}
