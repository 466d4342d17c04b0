//! Histories of agents: acknowledged terminal tasks. From them a new leader restores its lists of completed tasks, and
//! corrects tasks that it still considers running.
//!
//! Thousands of agents have a million such tasks in total. So an agent that re-registers with a new leader reports only
//! the tasks that the leader needs at once, and the leader requests the rest from a few agents at a time.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::{AgentId, FrameworkId};
use wire::link::TellHistory;
use wire::v1;
use wire::v1::task_status::Reason;

use super::ids::{LaunchId, LinkId};
use super::report::ReportedTask;
use super::reregistration::reported_task;
use super::state::State;
use super::status::StatusUpdate;
use super::tables::{Task, TaskKey};
use super::timers::Timer;

/// Number of agents that get a request at the same time.
const MAX_REQUESTS: usize = 10;
/// Pause between two groups of requests.
const REQUEST_PAUSE: Duration = Duration::from_millis(200);

/// Agents whose history this leader doesn't have yet.
#[derive(Clone, Debug, Default)]
pub(super) struct HistoryRequests {
    /// Agents that got no request yet, in the order of requests. Some may be gone.
    waiting: VecDeque<AgentId>,
    /// Agents that got a request, or had no link when it was due.
    requested: BTreeSet<AgentId>,
}

impl HistoryRequests {
    pub(super) fn forget(&mut self, agent: &AgentId) {
        self.requested.remove(agent);
    }
}

/// Queues a request for an agent's history. The first one in the queue starts the timer.
pub(super) fn request_history(state: &mut State, agent: &AgentId) {
    let history_requests = &mut state.history_requests;
    if history_requests.waiting.is_empty() {
        state.timers.set(state.now + REQUEST_PAUSE, Timer::Histories);
    }
    history_requests.waiting.push_back(agent.clone());
}

/// Queues the request again for an agent that came back without having responded.
pub(super) fn request_history_again(state: &mut State, agent: &AgentId) {
    if state.history_requests.requested.remove(agent) {
        request_history(state, agent);
    }
}

/// Sends the next requests.
pub(super) fn send_requests(state: &mut State) {
    for _ in 0..MAX_REQUESTS {
        let Some(agent) = state.history_requests.waiting.pop_front() else { return };
        if state.agents.contains(&agent) {
            state.send_to_agent(&agent, TellHistory {});
            state.history_requests.requested.insert(agent);
        }
    }
    if !state.history_requests.waiting.is_empty() {
        state.timers.set(state.now + REQUEST_PAUSE, Timer::Histories);
    }
}

/// Handles the response to a history request. A second response is ignored.
pub(super) fn on_history(state: &mut State, link: LinkId, agent: &AgentId, ended: Vec<ReportedTask>) {
    if state.agents.on_link(link) == Some(agent) && state.history_requests.requested.remove(agent) {
        merge_history(state, agent, ended, true);
    }
}

/// Adds an agent's terminal tasks to the lists of completed tasks, without events to frameworks or operators.
/// If this leader may have seen the agent before (`may_be_known`), tasks that are already in the lists are skipped.
pub(super) fn merge_history(
    state: &mut State,
    agent: &AgentId,
    mut ended: Vec<ReportedTask>,
    may_be_known: bool,
) {
    if may_be_known {
        let listed = listed_tasks(state, agent, &ended);
        let launches: BTreeSet<LaunchId> = listed.iter().filter_map(|task| task.launch).collect();
        let listed_uuids: BTreeSet<&Bytes> = listed.iter().flat_map(|task| uuids(&task.statuses)).collect();
        ended.retain(|task| {
            let is_launch_listed = task.launch.is_some_and(|launch| launches.contains(&launch));
            !is_launch_listed && !uuids(&task.statuses).any(|uuid| listed_uuids.contains(uuid))
        });
    }
    for report in ended {
        if report.latest_state.is_terminal() && !state.frameworks.is_completed(&report.key.framework) {
            let task = Task { is_end_acknowledged: true, ..reported_task(agent, report, None) };
            state.frameworks.restore_completed_task(task, state.settings.max_completed_tasks);
        }
    }
}

/// Returns this agent's tasks that are in the lists of completed tasks already, of the same frameworks as `ended`.
fn listed_tasks(state: &State, agent: &AgentId, ended: &[ReportedTask]) -> Vec<Arc<Task>> {
    let frameworks: BTreeSet<&FrameworkId> = ended.iter().map(|task| &task.key.framework).collect();
    let listed = frameworks.into_iter().filter_map(|id| state.frameworks.completed_tasks(id)).flatten();
    listed.filter(|task| task.agent == *agent).cloned().collect()
}

fn uuids(statuses: &[Arc<v1::TaskStatus>]) -> impl Iterator<Item = &Bytes> {
    statuses.iter().filter_map(|status| status.uuid.as_ref())
}

/// Terminal tasks that an agent reports. Their terminal update may have been acknowledged through a former leader, so
/// that this one never saw it.
pub(super) struct ReportedEnds<'a>(BTreeMap<&'a TaskKey, Vec<&'a ReportedTask>>);

impl<'a> ReportedEnds<'a> {
    /// Groups the reported tasks by id, because several launches may have had the same id.
    pub(super) fn of(ended: &'a [ReportedTask]) -> ReportedEnds<'a> {
        let mut ends: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for task in ended.iter().filter(|task| task.latest_state.is_terminal()) {
            ends.entry(&task.key).or_default().push(task);
        }
        ReportedEnds(ends)
    }

    /// Finds how this launch of a task terminated. Task ids are reused, so launches without an id, from agents of level 0,
    /// are identified by the UUIDs of their statuses.
    pub(super) fn of_launch(&self, key: &TaskKey, task: &Task) -> Option<StatusUpdate> {
        let is_uuid_of_task = |uuid: &Bytes| uuids(&task.statuses).any(|other| other == uuid);
        let is_same_launch = |report: &&&ReportedTask| match (task.launch, report.launch) {
            (Some(launch), Some(other)) => launch == other,
            _ => uuids(&report.statuses).any(is_uuid_of_task),
        };
        let report = self.0.get(key)?.iter().find(is_same_launch)?;
        let message = report.statuses.last().and_then(|status| status.message.clone());
        let message = message
            .unwrap_or_else(|| "The task ended while its agent was connected to another master".to_owned());
        Some(StatusUpdate::new(report.latest_state, Reason::Reconciliation, message))
    }
}
