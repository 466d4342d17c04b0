//! Re-registration of agents: compares the reported tasks with the master's tables.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::{AgentId, FrameworkId, Resources, TaskState};
use wire::link;
use wire::v1;
use wire::v1::task_status::Reason;

use super::accounting::UnindexedTasks;
use super::counters::CounterName;
use super::effect::Effect;
use super::endpoints::has_readiness_gate;
use super::event::LinkId;
use super::history::ReportedEnds;
use super::launch_id::{LaunchId, LaunchKey, launch_field};
use super::report::{AgentReport, ReportedTask};
use super::state::{State, Task, TaskKey};
use super::status::{StatusUpdate, task_status};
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
    // A report that is repeated on the same link lacks the operations that are on their way to the agent.
    let resources = &report.registration.info.resources;
    let same = state
        .agents
        .get(agent)
        .filter(|row| row.link == Some(link) && row.facts.info.resources == *resources);
    let is_repeated = same.is_some();
    if let Some(row) = same {
        report.registration.total = row.total.clone();
    }
    agents::refresh(state, agent, &report.registration);
    let Some(row) = state.agents.get_mut(agent) else { return };
    let is_new_link = row.link != Some(link);
    let before = row.link.replace(link).filter(|before| *before != link);
    row.active = row.deactivation.is_none();
    row.reregistered = Some(state.now);
    row.disconnected = None;
    if let Some(before) = before {
        state.links.remove(&before);
        state.effects.push(Effect::CloseLink { link: before });
    }
    state.links.insert(link, agent.clone());
    agents::send_registered(state, agent);
    pings::mark_responding(state, agent);
    state.drop_stale_tasks(agent);
    let named = report.tasks.iter().map(|task| (task.key.clone(), task.launch)).collect();
    add_reported_tasks(state, agent, (&report.frameworks, report.tasks), Absence::Disconnected);
    executors::update_reported(state, agent, report.executors);
    if !is_repeated {
        operations::on_report(state, agent, report.operations);
    }
    if !state.fits(agent) {
        offers::rescind_of_agent(state, agent);
    }
    // A launch that was lost with the old link may use the result of an operation that was lost, too.
    let drops_missing = is_new_link && !state.fits(agent);
    end_missing_tasks(state, agent, (&named, drops_missing), &ReportedEnds::of(&report.completed));
    tasks::repeat_kills(state, agent);
    executors::repeat_shutdowns(state, agent);
    history::request_history_again(state, agent);
    state.changed_agents.insert(agent.clone());
    state.allocator.request_round();
}

/// Registers an agent again that was recovered, unreachable or unknown.
fn restore_agent(state: &mut State, agent: &AgentId, link: Option<LinkId>, report: AgentReport) {
    tracing::info!(agent_id = %agent, tasks = report.tasks.len(), "agent came back");
    state.counters.increment(CounterName::Reregistrations);
    unreachable_queue::cancel(state, agent);
    let met = state.recovered.remove(agent).is_none();
    let was_unreachable = state.unreachable.remove(agent).is_some();
    agents::add_registered_agent(state, agent, link, &report.registration);
    if let Some(row) = state.agents.get_mut(agent) {
        row.reregistered = Some(state.now);
    }
    let absence = match (was_unreachable, met) {
        (true, _) => Absence::Disconnected,
        (false, true) => Absence::Unknown,
        (false, false) => Absence::Failover,
    };
    add_reported_tasks(state, agent, (&report.frameworks, report.tasks), absence);
    executors::update_reported(state, agent, report.executors);
    operations::on_report(state, agent, report.operations);
    let ends = ReportedEnds::of(&report.completed);
    for key in state.unreachable_of_agent.get(agent).cloned().unwrap_or_default() {
        let Some(task) = state.drop_unreachable_task(&key) else { continue };
        let end = ends.of_launch(&key, &task).unwrap_or_else(|| {
            // The agent has lost the task without reporting its end.
            (TaskState::Gone, Reason::Reconciliation, "The agent came back without the task".to_owned())
        });
        end_task(state, task, end);
    }
    if was_unreachable {
        tasks::repeat_kills(state, agent);
        executors::resume_shutdowns(state, agent);
    }
    history::merge_history(state, agent, report.completed, met);
    history::request_history(state, agent);
}

/// What this leader knew of an agent that re-registers.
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
    (frameworks, mut tasks): (&[Arc<v1::FrameworkInfo>], Vec<ReportedTask>),
    absence: Absence,
) {
    for info in frameworks {
        frameworks::recover_framework(state, agent, info);
    }
    let mut unindexed = UnindexedTasks::default();
    put_newest_first(&mut tasks);
    for mut task in tasks {
        if let Some(framework) = state.frameworks.get(&task.key.0) {
            // All tasks of a framework share one id string.
            task.key.0 = framework.id.clone();
        }
        if let Some((key, was_unreachable)) = add_reported_task(state, (agent, absence), task, &mut unindexed)
            && (absence == Absence::Disconnected || was_unreachable)
        {
            announce(state, &key);
        }
    }
    state.index_tasks(agent, &mut unindexed);
}

/// Sorts the tasks so that of several launches of a task id the newest comes first. The task id belongs to that one: of
/// the older ones, only the acknowledgement of their end was lost.
fn put_newest_first(tasks: &mut [ReportedTask]) {
    // Older agents report each task id once, or again with its end.
    if tasks.len() > 1 && tasks.iter().all(|task| task.launch.is_some()) {
        tasks.sort_by(|a, b| {
            let newest_first = b.first_status_time().total_cmp(&a.first_status_time());
            a.key.cmp(&b.key).then(newest_first)
        });
    }
}

/// Adds or updates one reported task. Returns its key if it is new to the table, and whether it was unreachable before.
fn add_reported_task(
    state: &mut State,
    (agent, absence): (&AgentId, Absence),
    report: ReportedTask,
    unindexed: &mut UnindexedTasks,
) -> Option<(TaskKey, bool)> {
    let (key, latest_state) = (&report.key, report.latest_state);
    if state.is_completed(&key.0) {
        // The framework was removed, and the agent has got a request to shut it down.
        return None;
    }
    let vacant = match state.tasks.look_up(key) {
        Err(vacant) => vacant,
        Ok(row) if row.agent == *agent && row.is_launch(report.launch) => {
            let (before, is_new_id) = (row.latest_state, row.launch.is_none() && report.launch.is_some());
            // The same report may contain the task twice, the second time with its end.
            state.index_tasks(agent, unindexed);
            if is_new_id && let Some(row) = state.tasks.get_mut(key) {
                // The agent was upgraded, and has given the task an id.
                row.launch = report.launch;
            }
            tasks::update_latest_state(state, key, latest_state);
            publish(state, key, before);
            return None;
        }
        Ok(row) if is_later_launch(row, &report) => {
            state.index_tasks(agent, unindexed);
            retire_launch(state, key);
            state.tasks.look_up(key).err()?
        }
        Ok(_) => {
            kill_stale_task(state, agent, report);
            return None;
        }
    };
    let is_other = |row: &Arc<Task>| row.agent != *agent || !row.is_launch(report.launch);
    let elsewhere = state.unreachable_tasks.get(key).is_some_and(is_other);
    if elsewhere || !state.frameworks.contains(&key.0) {
        kill_stale_task(state, agent, report);
        return None;
    }
    let lost = state.drop_unreachable_task(key);
    // Before an agent's first report, none of its tasks is among the completed ones. Searching these takes long.
    if lost.is_none()
        && absence != Absence::Failover
        && let Some(ended) = ended_here(state, agent, (key, report.launch))
    {
        let end = ended.latest_state;
        if is_end_known(ended, report.launch) {
            // The agent has not received the acknowledgement.
            state.add_stale_task(agent, (key.clone(), report.launch), Resources::none());
        } else if end == latest_state && report.unacknowledged == Some(end) {
            // The end was sent, but maybe not received: the agent sends it again, and until then the task counts as
            // ended but unacknowledged.
            state.take_completed(agent, key, report.launch);
            let key = key.clone();
            state.add_task_at(vacant, reported_task(agent, report, None), unindexed);
            // The task may come from an agent's history, about which operators get no events.
            state.publish_added_task(&key);
        } else {
            // The end of the task was declared while the agent was away, and stays.
            kill_stale_task(state, agent, report);
        }
        return None;
    }
    let was_unreachable = lost.as_ref().is_some_and(|task| task.unreachable_since.is_some());
    let key = key.clone();
    state.add_task_at(vacant, reported_task(agent, report, lost), unindexed);
    if was_unreachable {
        publish(state, &key, TaskState::Unreachable);
    } else {
        state.publish_added_task(&key);
    }
    Some((key, was_unreachable))
}

/// Whether a reported task is a later launch than the one in the table, which has ended on another agent. Its framework
/// knows that end, or else it could not have used the task id again: the agent has not received all acknowledgements.
fn is_later_launch(row: &Task, report: &ReportedTask) -> bool {
    let is_other = row.launch.is_some() && report.launch.is_some() && row.launch != report.launch;
    let since = row.statuses.first().and_then(|status| status.timestamp);
    let is_later = since.is_some_and(|since| since < report.first_status_time());
    // A launch of this master is always later than one that an agent reports.
    row.is_reported && is_other && row.latest_state.is_terminal() && is_later
}

/// Removes an ended launch whose task id belongs to a later one. This master acknowledges its end.
fn retire_launch(state: &mut State, key: &TaskKey) {
    let Some(task) = state.drop_task(key) else { return };
    state.add_stale_task(&task.agent, (key.clone(), task.launch), Resources::none());
    state.complete(Task { is_end_acknowledged: true, ..task });
}

/// Sends operators an event if a task's state differs from `before`.
fn publish(state: &mut State, key: &TaskKey, before: TaskState) {
    let Some(now) = state.tasks.get(key).map(|task| task.latest_state) else { return };
    if let Some(status) = returned_status(state, key, now) {
        state.publish_task(&key.0, (before, now), &status);
    }
}

/// Builds the status of a task that came back. Mesos: with reason AGENT_REREGISTERED.
fn returned_status(state: &State, key: &TaskKey, shown: TaskState) -> Option<v1::TaskStatus> {
    let (task, framework) = (state.tasks.get(key)?, state.frameworks.get(&key.0)?);
    let update = (shown, Reason::AgentReregistered, "The agent of the task came back".to_owned());
    Some(task_status(state.now, framework, task, update))
}

/// The last launch of a task that ended on this agent, if it is still among the completed tasks of its framework.
fn ended_here<'a>(
    state: &'a State,
    agent: &AgentId,
    (key, launch): (&TaskKey, Option<LaunchId>),
) -> Option<&'a Arc<Task>> {
    let completed = &state.frameworks.get(&key.0)?.completed;
    let same = |task: &&Arc<Task>| task.id == key.1 && task.agent == *agent && task.is_launch(launch);
    completed.iter().rev().find(same)
}

/// Whether the framework has acknowledged the end of exactly this launch.
fn is_end_known(ended: &Task, launch: Option<LaunchId>) -> bool {
    ended.is_end_acknowledged && launch.is_some() && ended.launch == launch
}

/// Whether an update comes from a launch that is over for its framework: it has acknowledged the end, or received
/// another one.
pub(super) fn is_over(state: &State, agent: &AgentId, launch: &LaunchKey, reported: TaskState) -> bool {
    ended_here(state, agent, (&launch.0, launch.1))
        .is_some_and(|ended| ended.latest_state != reported || is_end_known(ended, launch.1))
}

pub(super) fn reported_task(agent: &AgentId, report: ReportedTask, lost: Option<Task>) -> Task {
    let ReportedTask {
        key: (framework, id),
        launch,
        info,
        latest_state,
        resources,
        statuses,
        unacknowledged,
        uuid,
    } = report;
    // A new leader doesn't know what the scheduler has reported. It fails open until the report is repeated.
    let is_withheld = lost.as_ref().is_some_and(|task| task.is_withheld) && has_readiness_gate(&info);
    let (statuses, kill) = lost.map_or((statuses, None), |task| (task.statuses, task.kill));
    Task {
        id,
        framework,
        agent: agent.clone(),
        launch,
        info,
        resources,
        latest_state,
        sent_state: unacknowledged.unwrap_or(latest_state),
        unacknowledged: uuid,
        statuses,
        unreachable_since: None,
        kill,
        is_reported: true,
        is_end_acknowledged: false,
        is_end_logged: false,
        is_withheld,
    }
}

/// Sends the status of a task that came back to its framework.
fn announce(state: &mut State, key: &TaskKey) {
    let Some(sent) = state.tasks.get(key).map(|task| task.sent_state) else { return };
    if let Some(status) = returned_status(state, key, sent) {
        state.send_status(&key.0, status);
    }
}

/// Kills a task that was declared ended: its framework must not get updates of it any more.
fn kill_stale_task(state: &mut State, agent: &AgentId, report: ReportedTask) {
    let ReportedTask { key, launch, resources, latest_state, .. } = report;
    let live = !latest_state.is_terminal();
    let resources = if live { resources } else { Resources::none() };
    tracing::warn!(agent_id = %agent, framework_id = %key.0, task_id = %key.1, live, "agent reports a task that the master has already given up; it is killed if it still runs");
    state.add_stale_task(agent, (key.clone(), launch), resources);
    if live {
        tasks::send_kill(state, agent, (&key, launch), None);
    }
}

/// Ends tasks that their agent didn't report. If it is unknown whether a task has ended, the agent gets a request to
/// reconcile it, or with `drops_missing` it is dropped at once.
fn end_missing_tasks(
    state: &mut State,
    agent: &AgentId,
    (named, drops_missing): (&BTreeSet<LaunchKey>, bool),
    ends: &ReportedEnds<'_>,
) {
    let mut missing: BTreeMap<FrameworkId, (Vec<String>, Vec<String>)> = BTreeMap::new();
    for key in state.tasks_on(agent) {
        let Some(task) = state.tasks.get(&key) else { continue };
        // Older agents report no launch ids.
        if [task.launch, None].into_iter().any(|launch| named.contains(&(key.clone(), launch))) {
            continue;
        }
        let end = ends.of_launch(&key, task).or_else(|| {
            let message = "The agent forgot the task after its end".to_owned();
            task.latest_state.is_terminal().then_some((task.latest_state, Reason::Reconciliation, message))
        });
        let dropped =
            || (TaskState::Dropped, Reason::Reconciliation, "The agent does not know the task".to_owned());
        match end.or_else(|| drops_missing.then(dropped)) {
            Some(end) => {
                let Some(task) = state.drop_task(&key) else { continue };
                end_task(state, task, end);
            }
            None => {
                let launch_id = launch_field(task.launch);
                let (task_ids, launch_ids) = missing.entry(key.0).or_default();
                task_ids.push(key.1.to_string());
                launch_ids.push(launch_id);
            }
        }
    }
    for (framework, (task_ids, launch_ids)) in missing {
        let framework_id = framework.to_string();
        state.send_to_agent(agent, link::ReconcileTasks { framework_id, task_ids, launch_ids });
    }
}

/// Ends a task, already removed from the tables, for which no more updates will come from its agent.
fn end_task(state: &mut State, mut task: Task, end: StatusUpdate) {
    if !task.sent_state.is_terminal() {
        state.update_task_state(&mut task, end);
    }
    state.complete(task);
}

impl State {
    /// Whether a framework with this id is among the removed frameworks.
    pub(super) fn is_completed(&self, framework: &FrameworkId) -> bool {
        self.completed_frameworks.iter().any(|old| old.id == *framework)
    }

    /// Sends the current description of a framework to an agent.
    pub(super) fn update_framework_on(&mut self, agent: &AgentId, info: &v1::FrameworkInfo) {
        self.send_to_agent(agent, link::UpdateFramework { framework: Some(info.clone()) });
    }
}
