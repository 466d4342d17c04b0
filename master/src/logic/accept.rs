//! ACCEPT: operations use the offers of one agent and one role, in order; what remains is declined.

use std::collections::BTreeSet;

use model::{AgentId, FrameworkId, OfferId, Resources, Role, TaskId, TaskState};
use wire::v1;
use wire::v1::offer::Operation;
use wire::v1::offer::operation::Type;
use wire::v1::task_status::Reason;

use super::calls::SchedulerCall;
use super::state::State;
use super::status::{StatusUpdate, master_status};
use super::tables::Offer;
use super::{launch, offers, operations};

/// Executes an ACCEPT call.
pub(super) fn accept(
    state: &mut State,
    call: SchedulerCall<'_>,
    offer_ids: &[OfferId],
    operations: Vec<Operation>,
    refuse_seconds: Option<f64>,
) {
    let framework = call.framework;
    let common = common_agent_and_role(state, framework, offer_ids);
    let taken: Vec<Offer> = offer_ids.iter().filter_map(|id| offers::take(state, framework, id)).collect();
    let offer_count = u64::try_from(taken.len()).unwrap_or(u64::MAX);
    state.counters.framework(framework, |counters| counters.offers_accepted += offer_count);

    let (agent, role) = match common {
        Ok(common) => common,
        // Mesos: the valid offers are returned without a filter.
        Err(why) => return drop_all(state, framework, &operations, &why),
    };

    let mut resources = Resources::none();
    taken.iter().for_each(|offer| resources.add(&offer.resources));
    let offered = resources.clone();
    // Contains the resources of all offers that no operation has used yet, and the results of operations.
    let mut remaining =
        Offer { id: OfferId::from(""), framework: framework.clone(), agent, role, resources, lease: None };
    for operation in operations {
        execute(state, call, &mut remaining, operation);
    }

    // Mesos: the decline filter covers only resources that were offered, not those that operations have produced.
    let mut produced = remaining.resources.clone();
    produced.subtract_up_to(&offered);
    remaining.resources.subtract_up_to(&produced);
    offers::refuse(state, remaining, refuse_seconds);
}

/// Returns the agent and role that all offers of an ACCEPT must have in common.
fn common_agent_and_role(
    state: &State,
    framework: &FrameworkId,
    ids: &[OfferId],
) -> Result<(AgentId, Role), String> {
    let mut seen = BTreeSet::new();
    let mut common: Option<(AgentId, Role)> = None;
    for id in ids {
        let escaped_id = id.as_str().escape_default();
        if !seen.insert(id) {
            return Err(format!("Duplicate offer {escaped_id} in offer list"));
        }
        let Some(offer) = state.offers.get(id) else {
            return Err(format!("Offer {escaped_id} is no longer valid"));
        };
        if offer.framework != *framework {
            return Err(format!("Offer {escaped_id} does not belong to framework {framework}"));
        }

        let (agent, role) = common.get_or_insert_with(|| (offer.agent.clone(), offer.role.clone()));
        if offer.role != *role {
            // Mesos: without closing quotes.
            return Err(format!(
                "Aggregated offers must be allocated to the same role. Offer {escaped_id} uses role '{} but another is using \
                 role '{role}",
                offer.role
            ));
        }
        if offer.agent != *agent {
            return Err(format!(
                "Aggregated offers must belong to one single agent. Offer {escaped_id} uses agent {} and agent {agent}",
                offer.agent
            ));
        }
    }

    common.ok_or_else(|| "No offers specified".to_owned())
}

/// Drops all operations of an ACCEPT with invalid offers, and sends a status for each of its tasks.
fn drop_all(state: &mut State, framework: &FrameworkId, operations: &[Operation], why: &str) {
    for operation in operations {
        let message = format!("Task launched with invalid offers: {why}");
        let update = StatusUpdate::new(TaskState::Dropped, Reason::InvalidOffers, message);
        fail_tasks(state, framework, operation, &update);
        if !matches!(operation.r#type(), Type::Launch | Type::LaunchGroup) {
            let message = format!("Operation attempted with invalid offers: {why}");
            operations::refuse(state, framework, operation, message);
        }
    }
}

/// Executes one operation of an ACCEPT. `offer` holds what the earlier operations have left, and is updated.
fn execute(state: &mut State, call: SchedulerCall<'_>, offer: &mut Offer, operation: Operation) {
    let framework = call.framework;
    let kind = operation.r#type();
    state.counters.framework(framework, |counters| *counters.operations.entry(kind).or_default() += 1);
    match kind {
        Type::Launch | Type::LaunchGroup if operation.id.is_some() => {
            let reason = if kind == Type::Launch { Reason::TaskInvalid } else { Reason::TaskGroupInvalid };
            let kind = kind.as_str_name();
            let message =
                format!("Operation 'id' must not be set for {kind}: task statuses are its feedback");
            fail_tasks(state, framework, &operation, &StatusUpdate::new(TaskState::Error, reason, message));
        }
        Type::Launch => {
            for info in operation.launch.into_iter().flat_map(|launch| launch.task_infos) {
                launch::task(state, framework, offer, info);
            }
        }
        Type::LaunchGroup => {
            if let Some(group) = operation.launch_group {
                launch::group(state, framework, offer, group);
            }
        }
        Type::Reserve
        | Type::Unreserve
        | Type::Create
        | Type::Destroy
        | Type::GrowVolume
        | Type::ShrinkVolume => {
            operations::of_framework(state, call, offer, operation);
        }
        Type::CreateDisk | Type::DestroyDisk | Type::Unknown => {
            let why = format!("{} is not supported by this version", kind.as_str_name());
            operations::refuse(state, framework, &operation, why);
        }
    }
}

/// Sends `update` for each task of a LAUNCH or LAUNCH_GROUP. Other operations have no tasks.
fn fail_tasks(state: &mut State, framework: &FrameworkId, operation: &Operation, update: &StatusUpdate) {
    let single = operation.launch.iter().flat_map(|launch| &launch.task_infos);
    let grouped = operation.launch_group.iter().flat_map(|group| &group.task_group.tasks);
    for info in single.chain(grouped) {
        fail_task(state, framework, info, update.clone());
    }
}

/// Sends the status of a task that was not launched.
pub(super) fn fail_task(
    state: &mut State,
    framework: &FrameworkId,
    info: &v1::TaskInfo,
    update: StatusUpdate,
) {
    let Some(row) = state.frameworks.get(framework) else { return };
    let agent = AgentId::from(&info.agent_id);
    let status = master_status(state.now.wall, row, &TaskId::from(&info.task_id), Some(&agent), update);
    state.send_status(framework, status.clone());
    state.counters.status(framework, &status);
}
