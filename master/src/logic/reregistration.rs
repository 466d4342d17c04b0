//! Re-registration of agents: compares the reported tasks with the master's tables.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::cow_map::VacantEntry;
use model::{AgentId, FrameworkId, Resources, TaskState};
use wire::link;
use wire::v1;
use wire::v1::task_status::Reason;

use super::accounting::UncountedResources;
use super::counters::CounterName;
use super::effect::Effect;
use super::endpoints::has_readiness_gate;
use super::history::ReportedEnds;
use super::ids::{LaunchId, LinkId, launch_field};
use super::report::{AgentReport, ReportedTask};
use super::state::State;
use super::status::{StatusUpdate, add_last_findings, task_status};
use super::tables::{LaunchKey, Task, TaskKey};
use super::{agents, executors, frameworks, history, offers, operations, pings, tasks, unreachable_queue};

/// Continues when the registry has stored a re-registration. `link` is none if it was lost during the write.
pub(super) fn readmit(state: &mut State, agent: &AgentId, link: Option<LinkId>, report: AgentReport) {
    match link {
        Some(link) if state.agents.contains(agent) => reconnect_agent(state, agent, link, report),
        None if state.agents.contains(agent) => {
            agents::refresh(state, agent, &report.registration);
            operations::on_report(state, agent, report.operations);
        }
        _ => restore_agent(state, agent, link, report),
    }
}

/// Connects a registered agent over a new link.
pub(super) fn reconnect_agent(state: &mut State, agent: &AgentId, link: LinkId, mut report: AgentReport) {
    tracing::info!(agent_id = %agent, tasks = report.tasks.len(), "agent re-registered");
    state.counters.increment(CounterName::Reregistrations);

    // A report that is repeated on the same link lacks the operations that are still on their way to the agent, so the
    // master keeps its own total and operations.
    let resources = &report.registration.info.resources;
    let row = state.agents.get(agent);
    let unchanged_row = row.filter(|row| row.link == Some(link) && row.facts.info.resources == *resources);
    let is_repeated = unchanged_row.is_some();
    if let Some(row) = unchanged_row {
        report.registration.total = row.total.clone();
    }

    agents::refresh(state, agent, &report.registration);
    let is_new_link = state.agents.link_of(agent) != Some(link);
    state.effects.extend(state.agents.connect(agent, link).map(|link| Effect::CloseLink { link }));
    state.agents.update(agent, |row| row.reregistered = Some(state.now));
    agents::send_registered(state, agent);
    pings::mark_responding(state, agent);

    state.drop_stale_tasks(agent);
    let reported_launches = report.tasks.iter().map(ReportedTask::launch_key).collect();
    add_reported_tasks(state, agent, &report.frameworks, report.tasks, Absence::Disconnected);
    executors::update_reported(state, agent, report.executors);
    if !is_repeated {
        operations::on_report(state, agent, report.operations);
    }

    let is_overcommitted = |state: &State| state.agents.get(agent).is_some_and(|row| row.is_overcommitted());
    if is_overcommitted(state) {
        offers::rescind_of_agent(state, agent);
    }
    // A launch that was lost with the old link may use the result of an operation that was lost, too.
    let drops_missing = is_new_link && is_overcommitted(state);
    complete_missing_tasks(
        state,
        agent,
        &reported_launches,
        drops_missing,
        &ReportedEnds::of(&report.completed),
    );

    tasks::repeat_kills(state, agent);
    executors::repeat_shutdowns(state, agent);
    history::request_history_again(state, agent);
    state.changed_agents.insert(agent.clone());
    state.allocator.request_round();
}

/// Registers an agent again that was recovered, unreachable or unknown.
fn restore_agent(state: &mut State, agent: &AgentId, link: Option<LinkId>, report: AgentReport) {
    tracing::info!(agent_id = %agent, tasks = report.tasks.len(), "agent reregistered");
    state.counters.increment(CounterName::Reregistrations);
    unreachable_queue::cancel(state, agent);

    // A recovered agent has not registered with this leader before. Both flags are read before the agent is added.
    let may_be_known = !state.agents.recovered().contains(agent);
    let was_unreachable = state.agents.unreachable().contains(agent);
    agents::add_registered_agent(state, agent, link, &report.registration);
    state.agents.update(agent, |row| row.reregistered = Some(state.now));

    let absence = if was_unreachable {
        Absence::Disconnected
    } else if may_be_known {
        Absence::Unknown
    } else {
        Absence::Failover
    };
    if absence == Absence::Unknown {
        super::agent_removal::remove_predecessors(state, agent, &report.registration);
    }

    add_reported_tasks(state, agent, &report.frameworks, report.tasks, absence);
    executors::update_reported(state, agent, report.executors);
    operations::on_report(state, agent, report.operations);

    let ends = ReportedEnds::of(&report.completed);
    for key in state.tasks.unreachable_keys_on(agent) {
        let Some(task) = state.drop_unreachable_task(&key) else { continue };
        let end = ends.of_launch(&key, &task).unwrap_or_else(|| {
            // The agent has lost the task without a terminal update.
            StatusUpdate::new(
                TaskState::Gone,
                Reason::Reconciliation,
                "The agent reregistered without the task",
            )
        });
        complete_task(state, task, end);
    }

    if was_unreachable {
        tasks::repeat_kills(state, agent);
        state.executors.resume_shutdowns(agent);
        executors::repeat_shutdowns(state, agent);
    }

    super::reconcile::announce_tasks(state, agent);
    history::merge_history(state, agent, report.completed, may_be_known);
    history::request_history(state, agent);
}

/// The state in which this leader knew a re-registering agent.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Absence {
    /// It was registered or unreachable.
    Disconnected,
    /// It was in the registry at the election, and this is its first report.
    Failover,
    Unknown,
}

/// Adds the frameworks and tasks that an agent reports, and sends the frameworks the status of new tasks: of all if the
/// agent was disconnected, else of those that were unreachable. After a failover, frameworks reconcile the others.
fn add_reported_tasks(
    state: &mut State,
    agent: &AgentId,
    frameworks: &[Arc<v1::FrameworkInfo>],
    mut tasks: Vec<ReportedTask>,
    absence: Absence,
) {
    for info in frameworks {
        frameworks::recover_framework(state, agent, info);
    }

    let mut uncounted = UncountedResources::default();
    put_newest_first(&mut tasks);
    for mut task in tasks {
        if let Some(framework) = state.frameworks.get(&task.key.framework) {
            // All tasks of a framework share one id string.
            task.key.framework = framework.id.clone();
        }
        if let Some(added) = add_reported_task(state, agent, absence, task, &mut uncounted)
            && (absence == Absence::Disconnected || added.was_unreachable)
        {
            announce(state, &added.key);
        }
    }

    state.count_resources(agent, &mut uncounted);
    super::volumes::on_tasks_reported(state, agent);
    super::replicas::on_tasks_reported(state, agent);
}

/// Sorts the tasks so that of several launches of a task id the newest comes first. The task id belongs to that one: of
/// the older ones, only the acknowledgement of their terminal update was lost.
fn put_newest_first(tasks: &mut [ReportedTask]) {
    // Agents of level 0 report each task id once, or again with its terminal state.
    if tasks.len() > 1 && tasks.iter().all(|task| task.launch.is_some()) {
        tasks.sort_by(|a, b| {
            let newest_first = b.first_status_time().total_cmp(&a.first_status_time());
            a.key.cmp(&b.key).then(newest_first)
        });
    }
}

/// A reported task that is new to the table.
struct AddedTask {
    key: TaskKey,
    was_unreachable: bool,
}

/// Adds or updates one reported task.
fn add_reported_task(
    state: &mut State,
    agent: &AgentId,
    absence: Absence,
    report: ReportedTask,
    uncounted: &mut UncountedResources,
) -> Option<AddedTask> {
    let key = &report.key;
    let latest_state = report.latest_state;
    if state.frameworks.is_completed(&key.framework) {
        // The framework was removed, and the agent has been told to shut it down.
        return None;
    }

    // If the task id is in use, the report is about the same launch, a later one that replaces it, or a stale one.
    let vacant = match state.tasks.look_up(key) {
        Err(vacant) => vacant,
        Ok(row) if row.is_launch(agent, report.launch) => {
            let old_state = row.latest_state;
            let is_new_id = row.launch.is_none() && report.launch.is_some();
            // The same report may contain the task twice, the second time with its terminal state.
            state.count_resources(agent, uncounted);
            if is_new_id {
                // The agent was upgraded, and has given the task an id.
                state.tasks.update(key, |row| row.launch = report.launch);
            }
            state.set_latest_state(key, latest_state);
            publish(state, key, old_state);
            return None;
        }
        Ok(row) if is_later_launch(row, &report) => {
            state.count_resources(agent, uncounted);
            retire_launch(state, key);
            // The id is free now, so the lookup fails and returns the vacant position.
            state.tasks.look_up(key).err()?
        }
        Ok(_) => {
            kill_stale_task(state, agent, report);
            return None;
        }
    };

    let is_other_launch = |row: &Arc<Task>| !row.is_launch(agent, report.launch);
    let is_id_taken = state.tasks.unreachable().get(key).is_some_and(is_other_launch);
    if is_id_taken || !state.frameworks.contains(&key.framework) {
        kill_stale_task(state, agent, report);
        return None;
    }

    let unreachable_row = state.drop_unreachable_task(key);
    // Before an agent's first report, none of its tasks is among the completed ones, so the slow search is skipped.
    if unreachable_row.is_none()
        && absence != Absence::Failover
        && let Some(ended) = ended_here(state, agent, &report.launch_key())
    {
        let end_state = ended.latest_state;
        if is_end_known(ended, report.launch) {
            // The agent has not received the acknowledgement.
            state.add_stale_task(agent, report.launch_key(), Resources::none());
        } else if end_state == latest_state && report.unacknowledged == Some(end_state) {
            reopen_ended_task(state, agent, report, vacant, uncounted);
        } else {
            // The task was declared terminal while the agent was disconnected, and stays so.
            kill_stale_task(state, agent, report);
        }
        return None;
    }

    let was_unreachable = unreachable_row.as_ref().is_some_and(|task| task.unreachable_since.is_some());
    let key = key.clone();
    state.add_task_at(vacant, reported_task(agent, report, unreachable_row), uncounted);
    if was_unreachable {
        publish(state, &key, TaskState::Unreachable);
    } else {
        state.publish_added_task(&key);
    }
    Some(AddedTask { key, was_unreachable })
}

/// Puts a completed task back into the table. Its terminal update was sent, but maybe not received: the agent sends it
/// again, and until then the task counts as terminal but unacknowledged.
fn reopen_ended_task(
    state: &mut State,
    agent: &AgentId,
    report: ReportedTask,
    vacant: VacantEntry,
    uncounted: &mut UncountedResources,
) {
    state.frameworks.reopen_task(agent, &report.launch_key());
    let key = report.key.clone();
    state.add_task_at(vacant, reported_task(agent, report, None), uncounted);
    // The task may come from an agent's history, about which operators get no events.
    state.publish_added_task(&key);
}

/// Whether a reported task is a later launch than the one in the table, which has terminated on another agent. Its
/// framework knows that terminal state, or else it could not have used the task id again: the agent has not received
/// all acknowledgements.
fn is_later_launch(row: &Task, report: &ReportedTask) -> bool {
    let is_other_launch = row.launch.is_some() && report.launch.is_some() && row.launch != report.launch;
    let since = row.statuses.first().and_then(|status| status.timestamp);
    let is_later = since.is_some_and(|since| since < report.first_status_time());
    // A launch of this master is always later than one that an agent reports.
    row.is_reported && is_other_launch && row.latest_state.is_terminal() && is_later
}

/// Removes a terminal launch whose task id belongs to a later one. This master acknowledges its terminal update.
fn retire_launch(state: &mut State, key: &TaskKey) {
    let Some(task) = state.drop_task(key) else { return };
    state.add_stale_task(&task.agent, task.launch_key(), Resources::none());
    state.complete(Task { is_end_acknowledged: true, ..task });
}

/// Sends operators an event if a task's state differs from `old_state`.
fn publish(state: &mut State, key: &TaskKey, old_state: TaskState) {
    let Some(latest_state) = state.tasks.get(key).map(|task| task.latest_state) else { return };
    if let Some(status) = returned_status(state, key, latest_state) {
        state.publish_task(&key.framework, old_state, latest_state, &status);
    }
}

/// Builds the status of a task that came back. Mesos: with reason AGENT_REREGISTERED.
fn returned_status(state: &State, key: &TaskKey, task_state: TaskState) -> Option<v1::TaskStatus> {
    let task = state.tasks.get(key)?;
    let framework = state.frameworks.get(&key.framework)?;
    let update = StatusUpdate::new(task_state, Reason::AgentReregistered, "The task's agent reregistered");
    let mut status = task_status(state.now.wall, framework, task, update);
    add_last_findings(task, &mut status);
    Some(status)
}

/// The last launch of a task that terminated on this agent, if it is still among the completed tasks of its framework.
fn ended_here<'a>(state: &'a State, agent: &AgentId, launch: &LaunchKey) -> Option<&'a Arc<Task>> {
    let framework = state.frameworks.get(&launch.task.framework)?;
    framework.completed.get(framework.find_completed(agent, launch)?)
}

/// Whether the framework has acknowledged the terminal update of exactly this launch.
fn is_end_known(ended: &Task, launch: Option<LaunchId>) -> bool {
    ended.is_end_acknowledged && launch.is_some() && ended.launch == launch
}

/// Whether an update comes from a launch that is over for its framework: it has acknowledged the terminal update, or
/// received another one.
pub(super) fn is_over(state: &State, agent: &AgentId, launch: &LaunchKey, reported: TaskState) -> bool {
    ended_here(state, agent, launch)
        .is_some_and(|ended| ended.latest_state != reported || is_end_known(ended, launch.id))
}

/// Builds the row of a reported task. `lost` is its former unreachable row, whose kill request is kept. Mesos: the
/// statuses are the agent's, so that of its absence is gone.
pub(super) fn reported_task(agent: &AgentId, report: ReportedTask, lost: Option<Task>) -> Task {
    // A new leader doesn't know the task's readiness. The task counts as ready until its scheduler reports again.
    let has_gate = has_readiness_gate(&report.info);
    let is_withheld = has_gate && lost.as_ref().is_some_and(|task| task.is_withheld);
    let is_readiness_assumed = has_gate && lost.as_ref().is_none_or(|task| task.is_readiness_assumed);
    let launch = LaunchKey { task: report.key, id: report.launch };
    Task {
        latest_state: report.latest_state,
        sent_state: report.unacknowledged.unwrap_or(report.latest_state),
        unacknowledged: report.uuid,
        statuses: report.statuses,
        kill: lost.and_then(|task| task.kill),
        is_reported: true,
        is_withheld,
        is_readiness_assumed,
        ..Task::new(launch, agent.clone(), report.info, report.resources)
    }
}

/// Sends the status of a task that came back to its framework.
fn announce(state: &mut State, key: &TaskKey) {
    let Some(sent) = state.tasks.get(key).map(|task| task.sent_state) else { return };
    if let Some(status) = returned_status(state, key, sent) {
        state.send_status(&key.framework, status);
    }
}

/// Kills a task that was declared terminal: its framework must not get updates of it any more.
fn kill_stale_task(state: &mut State, agent: &AgentId, report: ReportedTask) {
    let launch = report.launch_key();
    let ReportedTask { key, resources, latest_state, .. } = report;
    let live = !latest_state.is_terminal();
    let resources = if live { resources } else { Resources::none() };
    tracing::warn!(agent_id = %agent, framework_id = %key.framework, task_id = %key.id, live, "agent reports a task that the master already considers lost; it is killed if it still runs");
    state.add_stale_task(agent, launch.clone(), resources);
    if live {
        tasks::send_kill(state, agent, &launch, None);
    }
}

/// Completes tasks that their agent didn't report. If it is unknown whether a task has terminated, the agent gets a
/// request to reconcile it, or with `drops_missing` it is dropped at once.
fn complete_missing_tasks(
    state: &mut State,
    agent: &AgentId,
    reported_launches: &BTreeSet<LaunchKey>,
    drops_missing: bool,
    ends: &ReportedEnds<'_>,
) {
    let mut requests: BTreeMap<FrameworkId, link::ReconcileTasks> = BTreeMap::new();
    for key in state.tasks.keys_on(agent) {
        let Some(task) = state.tasks.get(&key) else { continue };
        let is_reported_with = |id| reported_launches.contains(&LaunchKey { task: key.clone(), id });
        // Agents of level 0 report no launch ids.
        if is_reported_with(task.launch) || is_reported_with(None) {
            continue;
        }

        let end = if let Some(end) = ends.of_launch(&key, task) {
            end
        } else if task.latest_state.is_terminal() {
            let message = "The task has terminated, and its agent no longer has a record of it";
            StatusUpdate::new(task.latest_state, Reason::Reconciliation, message)
        } else if drops_missing {
            StatusUpdate::new(TaskState::Dropped, Reason::Reconciliation, "The agent does not know the task")
        } else {
            let launch_id = launch_field(task.launch);
            let request = requests.entry(key.framework).or_default();
            request.task_ids.push(key.id.to_string());
            request.launch_ids.push(launch_id);
            continue;
        };
        if let Some(task) = state.drop_task(&key) {
            complete_task(state, task, end);
        }
    }

    for (framework, request) in requests {
        state.send_to_agent(agent, link::ReconcileTasks { framework_id: framework.to_string(), ..request });
    }
}

/// Completes a task, already removed from the tables, for which no more updates will come from its agent.
fn complete_task(state: &mut State, mut task: Task, end: StatusUpdate) {
    if !task.sent_state.is_terminal() {
        state.update_task_state(&mut task, end);
    }
    state.complete(task);
}

impl State {
    /// Sends the current description of a framework to an agent.
    pub(super) fn update_framework_on(&mut self, agent: &AgentId, info: &v1::FrameworkInfo) {
        self.send_to_agent(agent, link::UpdateFramework { framework: Some(info.clone()) });
    }
}
