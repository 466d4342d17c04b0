//! Named volumes: one record for each copy, which launches create and agents confirm.
//!
//! A change counts at once, and is written at the end of the step. A launch that depends on it waits for the write,
//! together with all later messages to its agent. Only a deletion on the agent or an operator's call removes a record.

mod backup_problems;
pub(super) mod backups;
pub(super) mod delays;
mod due_work;
mod entries;
mod launch;
mod lines;
mod moments;
mod operations;
mod problems;
mod protection;
mod removed_writers;
mod replaced_data;
mod replacements;
mod reports;
mod reverts;
mod sources;
mod table;
mod takeovers;
mod unmounted;
mod watchers;

use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;
use std::time::Duration;

use model::problems::ProblemKind;
use model::volumes::operations::Part;
use model::volumes::transfers::VolumeRef;
use model::volumes::{Demand, Origin, Presence, TERMS_LABEL, VolumeMap, VolumeRecord, named_in, read_label};
use model::{AgentId, Instant, Role};
use security::access::AccessRecord;
use wire::link::from_master::Body;

use super::call_error::CallError;
use super::effect::Effect;
use super::ids::{CallId, LinkId, StreamId};
use super::pending_writes::PendingWrite;
use super::registry::RegistryOperation;
use super::state::State;
use super::tables::{ExecutorKey, Framework, Task};
use super::timers::Timer;

pub use entries::{BackupEntry, StoredTarget};
pub(super) use launch::{bind, check_launch};
pub use moments::{BackupSet, MomentRequest, Occasion};
pub use operations::{AgentJob, Extent, OperationOrder, StepResult, Work};
pub(super) use problems::problems;
pub use protection::Coverage;
pub(super) use protection::limit_problems;
pub(super) use protection::on_team_created;
pub(super) use removed_writers::before_removal;
pub(super) use reports::on_report;
pub use sources::BackupSource;
pub use table::{Inventory, StoredVolumes, VolumeChanges, VolumeTable};
pub(super) use takeovers::on_tasks_reported;
pub(super) use unmounted::on_launched;
pub(super) use watchers::{on_subscribed, watched_paths};

/// Interval at which volumes that no launch has created are looked for.
const REVIEW_INTERVAL: Duration = Duration::from_secs(5);
/// Time for agents that a restored or lost registry doesn't know to find the leader. They try every few seconds.
const RETURN_TIME: Duration = Duration::from_secs(10);

/// What the leader needs to maintain the [`VolumeTable`].
#[derive(Debug, Default)]
pub(super) struct VolumeWork {
    /// The paths of each agent's records.
    by_agent: BTreeMap<String, BTreeSet<String>>,
    last_number: u64,
    unwritten: VolumeChanges,
    /// Whether the registry says which agents are unlisted.
    has_census: bool,
    /// Whether the registry lacked that list at the election.
    is_adopting: bool,
    /// Whether the registry had no agents at the election.
    was_empty: bool,
    /// The highest number of a record that comes from a backup.
    last_restored: u64,
    /// Until then agents may return that the registry doesn't know.
    returning_until: Option<Instant>,
    unpublished: BTreeSet<String>,
    /// The streams that get updates, each with its paths; `None` for all.
    watchers: BTreeMap<StreamId, Option<BTreeSet<String>>>,
    /// The grants by which the watchers' updates were filtered.
    grants: Arc<AccessRecord>,
    /// The numbers of writes that were requested and finished.
    requested: u64,
    finished: u64,
    /// Messages to agents, each with the number of the write that it waits for.
    held: BTreeMap<LinkId, Vec<(u64, Body)>>,
    /// The links whose next message waits for a write.
    gates: BTreeMap<LinkId, u64>,
    /// The new records that no task needed at the last review.
    idle: BTreeSet<u64>,
    /// The volumes that workloads give up, while tasks of their earlier versions still mount them.
    departures: Vec<unmounted::Departure>,
    is_review_due: bool,
    /// Whether a [`BackupEntry`] has changed in this step.
    has_new_entries: bool,
    /// The operations that have not ended, by id.
    operations: BTreeMap<String, operations::Watch>,
    delays: delays::Delays,
    /// The addresses whose traffic the agents drop.
    fenced: BTreeSet<Ipv4Addr>,
}

impl VolumeWork {
    /// The paths of an agent's volumes; `None` if it has none.
    pub(super) fn paths_on(&self, agent: &AgentId) -> Option<&BTreeSet<String>> {
        self.by_agent.get(agent.as_str())
    }

    /// Keeps a message back if an earlier launch on its link waits for the registry. Otherwise returns it.
    pub(super) fn pass(&mut self, link: LinkId, message: Body) -> Option<Body> {
        if matches!(message, Body::Ping(_)) {
            return Some(message);
        }
        let Some(write) = self.gates.get(&link) else { return Some(message) };
        self.held.entry(link).or_default().push((*write, message));
        None
    }
}

/// An operator's request to drop the record of a volume whose data is out of reach.
#[derive(Clone, Debug, serde::Deserialize)]
pub struct ForgottenVolume {
    pub path: String,
    pub id: String,
    pub agent_id: String,
}

/// The named volumes of a task in the table; `None` if it has none, or has terminated.
pub(crate) fn demand_of(map: &VolumeMap, task: &Task, framework: &Framework) -> Option<Demand> {
    let volumes = named_in(task.info.container.as_deref());
    if volumes.is_empty() || task.latest_state.is_terminal() {
        return None;
    }
    let workload = task.object(&framework.info).path;
    let terms = read_label(task.info.labels.as_ref(), TERMS_LABEL);
    Some(map.demand(workload.as_str(), task.role().map_or("*", Role::as_str), &volumes, terms))
}

/// The named volumes of each live task on an agent.
fn demands_on(state: &State, agent: &AgentId) -> Vec<Demand> {
    let demand =
        |task: &Arc<Task>| demand_of(&state.volumes.map, task, state.frameworks.get(&task.framework)?);
    state.tasks.on(agent).filter_map(demand).collect()
}

/// The persistent volumes of a task and its executor.
fn persistent_volumes<'a>(state: &'a State, task: &'a Task) -> impl Iterator<Item = VolumeRef> + use<'a> {
    let key = task.info.executor_id.as_ref().map(|id| ExecutorKey::new(&task.framework, &task.agent, id));
    let executor = key.and_then(|key| state.executors.get(&key)).map(|executor| &executor.resources);
    let volumes = std::iter::once(&task.resources).chain(executor).flat_map(|resources| resources.volumes());
    volumes.filter_map(persistent_ref)
}

/// `None` unless the resource is a persistent volume.
fn persistent_ref(resource: &model::Resource) -> Option<VolumeRef> {
    Some(VolumeRef { role: resource.reserved_for().to_string(), name: resource.volume_id()?.to_owned() })
}

/// Whether the agent of a part's old copy reports that its disk fails.
fn has_failed_disk(state: &State, part: &Part) -> bool {
    let link = part.old.as_ref().and_then(|old| state.agents.link_of(&AgentId::from(old.agent_id.as_str())));
    let mut problems = link.and_then(|link| state.host_problems.get(&link)).into_iter().flatten();
    problems.any(|problem| {
        problem.kind == ProblemKind::VolumeDiskFailed && problem.subject.name == part.volume.name
    })
}

/// Whether an agent is connected and responds.
fn is_up(state: &State, agent: &str) -> bool {
    state.agents.get(agent).is_some_and(|row| row.link.is_some() && row.silent_since.is_none())
}

/// Loads the records of the registry, after its agents.
pub(super) fn on_elected(state: &mut State, stored: StoredVolumes) {
    let is_restored = state.restored_at() > 0;
    let work = &mut state.volume_work;
    // A registry without the list of unlisted agents is new, upgraded or restored, so it adopts what the agents report.
    work.has_census = stored.unlisted.is_some();
    work.is_adopting = !work.has_census;
    work.last_number = stored.records.keys().next_back().copied().unwrap_or_default();
    work.last_restored = if work.is_adopting { work.last_number } else { 0 };

    let mut records = Vec::new();
    for (number, mut record) in stored.records {
        work.by_agent.entry(record.agent_id.clone()).or_default().insert(record.path.clone());
        record.number = number;
        record.containers = 0;
        if work.is_adopting && is_restored && !record.may_be_replaced {
            record.may_be_replaced = true;
            work.unwritten.records.insert(number, Some(record.clone()));
        }
        // A volume that was being created when the backup was taken has probably been created and filled since.
        if work.is_adopting && record.state == Presence::Creating {
            record.state = Presence::Present;
            work.unwritten.records.insert(number, Some(record.clone()));
        }
        records.push(record);
    }
    state.volumes.map = VolumeMap::of(records, Default::default());
    state.volumes.backups = stored.backups.into_iter().map(|(key, entry)| (key, Arc::new(entry))).collect();

    work.was_empty = state.agents.recovered().len() + state.agents.unreachable().len() == 0;
    let members = state.agents.recovered().keys().chain(state.agents.unreachable().keys());
    let unlisted = members
        .filter(|id| stored.unlisted.as_ref().is_none_or(|unlisted_ids| unlisted_ids.contains(id.as_str())));
    state.volumes.unlisted =
        unlisted.map(|id| (id.clone(), Arc::new(state.agents.display_name(id)))).collect();

    // An older leader removes agents without their volumes.
    let holders: Vec<AgentId> = work.by_agent.keys().map(|id| AgentId::from(id.as_str())).collect();
    holders.iter().for_each(|agent| on_agent_removed(state, agent));
    if state.volumes.map.all().any(|record| record.state == Presence::Creating) {
        plan_review(state);
    }

    state.volume_work.has_new_entries = true;
    state.volumes.needs_scan = state.volume_work.is_adopting && is_restored;
    lines::on_elected(state);
    operations::on_elected(state);
}

/// Expects the report of an agent that has registered on a new link.
pub(super) fn on_registered(state: &mut State, agent: &AgentId) {
    let Some(link) = state.agents.link_of(agent) else { return };
    if state.volumes.inventories.get(agent).is_none_or(|known| known.link != link) {
        state.volumes.awaited.insert(agent.clone(), link);
    }
    removed_writers::on_registered(state, agent);
}

/// Whether a record is dropped when its agent is removed. An only copy may belong to a scheduler that states no terms.
fn is_disposable(copy: &VolumeRecord, copy_count: usize) -> bool {
    copy.origin == Origin::PerHost && copy_count > 1
}

/// Whether a named volume would be missing without this agent.
pub(super) fn has_needed_copy(state: &State, agent: &AgentId) -> bool {
    state.volume_work.paths_on(agent).into_iter().flatten().any(|path| {
        let copies = state.volumes.map.copies(path);
        copies.iter().any(|copy| copy.agent_id == agent.as_str() && !is_disposable(copy, copies.len()))
    })
}

/// Marks the volumes of an agent that has left the cluster. They return with any agent that reports their ids.
pub(super) fn on_agent_removed(state: &mut State, agent: &AgentId) {
    state.volumes.awaited.remove(agent);
    state.volumes.inventories.remove(agent);
    // The empty list clears the agent's outdated copies.
    replacements::note_outdated(state, agent, &[]);
    // An agent that is still in the registry, such as an unreachable one, keeps its records as they are.
    if state.agents.is_member(agent) {
        return;
    }
    state.volumes.unlisted.remove(agent);
    reverts::on_agent_removed(state, agent);
    for path in state.volume_work.by_agent.get(agent.as_str()).cloned().unwrap_or_default() {
        state.change_volume(&path, |copies| {
            let count = copies.len();
            copies.retain(|copy| copy.agent_id != agent.as_str() || !is_disposable(copy, count));
            for copy in copies.iter_mut().filter(|copy| copy.agent_id == agent.as_str()) {
                copy.state = Presence::Stranded;
                copy.containers = 0;
            }
        });
    }
}

/// Drops a record, so that the next launch creates an empty volume.
pub(super) fn forget(state: &mut State, call: CallId, request: &ForgottenVolume) {
    let ForgottenVolume { path, id, agent_id } = request;
    let mut copies = state.volumes.map.copies(path).iter();
    let Some(record) = copies.find(|copy| copy.id == *id && copy.agent_id == *agent_id) else {
        return state.answer(call, Ok(()));
    };
    if record.state == Presence::Present && is_up(state, agent_id) {
        let why =
            format!("{} has the volume {path}; `tepui volume delete` moves it to the trash", record.host);
        return state.answer(call, Err(CallError::Conflict(why)));
    }
    tracing::warn!(volume = path, id, host = record.host, "forgetting a named volume");
    let number = record.number;
    state.change_volume(path, |copies| copies.retain(|copy| copy.number != number));
    reverts::on_forgotten(state, agent_id, id);
    write(state, Some(call));
}

/// Sets the timer for the next review, unless it is set.
fn plan_review(state: &mut State) {
    if !std::mem::replace(&mut state.volume_work.is_review_due, true) {
        state.timers.set(state.now + REVIEW_INTERVAL, Timer::Volumes);
    }
}

/// Drops the new records whose launches have failed before they created anything. The agent's report may be on its way,
/// so that takes two reviews.
pub(super) fn on_timer(state: &mut State) {
    state.volume_work.is_review_due = false;
    state.volume_work.returning_until.take_if(|until| *until <= state.now);
    unmounted::on_timer(state);

    let was_idle = take(&mut state.volume_work.idle);
    let map = state.volumes.map.clone();
    let mut demands = BTreeMap::new();
    for record in map.all().filter(|record| record.state == Presence::Creating) {
        plan_review(state);
        let agent = AgentId::from(record.agent_id.as_str());
        let demands = demands.entry(agent.clone()).or_insert_with(|| demands_on(state, &agent));
        let is_needed = demands.iter().any(|demand| demand.mounts.contains_key(&record.path));
        if is_needed || !is_up(state, &record.agent_id) || state.volumes.awaited.contains(&agent) {
            continue;
        }

        if was_idle.contains(&record.number) {
            state.change_volume(&record.path, |copies| copies.retain(|copy| copy.number != record.number));
        } else {
            state.volume_work.idle.insert(record.number);
        }
    }

    if state.volume_work.returning_until.is_some() {
        plan_review(state);
    }
}

/// Writes and publishes the changes of this step.
pub(super) fn finish_step(state: &mut State) {
    if !state.has_stepped_down() {
        operations::finish_step(state);
        if state.volume_work.has_new_entries {
            delays::review(state);
        }
        if state.volume_work.unwritten != VolumeChanges::default() {
            write(state, None);
        }
    }
    let has_new_entries = take(&mut state.volume_work.has_new_entries);
    if has_new_entries {
        removed_writers::publish(state);
    }
    watchers::publish(state, has_new_entries);
}

/// Starts the registry write of all unwritten changes. Writes are numbered, so that messages can wait for one.
fn write(state: &mut State, call: Option<CallId>) {
    state.volume_work.requested += 1;
    let change = RegistryOperation::ChangeVolumes(take(&mut state.volume_work.unwritten));
    state.persist(change, PendingWrite::Volumes(call));
}

/// Sends the messages that have waited for a write.
pub(super) fn on_written(state: &mut State, call: Option<CallId>) {
    state.effects.extend(call.map(|call| Effect::Answer { call, outcome: Ok(()) }));
    let work = &mut state.volume_work;
    work.finished += 1;
    let finished = work.finished;
    work.gates.retain(|_, write| *write > finished);
    work.held.retain(|link, messages| {
        let due = messages.partition_point(|(write, _)| *write <= finished);
        let is_connected = state.agents.on_link(*link).is_some();
        for (_, message) in messages.drain(..due) {
            if is_connected {
                state.effects.push(Effect::ToAgent { link: *link, message: Box::new(message) });
            }
        }
        !messages.is_empty()
    });
}
