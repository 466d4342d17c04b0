//! Sends completed tasks to the master: recent ones with each registration, because a leader that was replaced within
//! seconds may have received their acknowledgements, and all others on request.

use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

use model::Instant;
use prost::Message as _;
use wire::{link, v1};

use super::state::{State, Task};

/// Completed tasks are recent if they were acknowledged within this time before the newest acknowledgement. It is
/// longer than an old leader can stay active after its successor's election.
const RECENT: Duration = Duration::from_secs(60);

/// Recently completed tasks, oldest first.
#[derive(Clone, Debug, Default)]
pub(super) struct RecentlyCompleted {
    tasks: VecDeque<CompletedTask>,
}

#[derive(Clone, Debug)]
struct CompletedTask {
    acknowledged_at: Instant,
    task: Arc<Task>,
}

impl RecentlyCompleted {
    /// Inserts a task, and drops the oldest ones if there are too many or they are no longer [`RECENT`].
    pub(super) fn add(&mut self, acknowledged_at: Instant, task: Arc<Task>) {
        // Inserted by time: after a restart they are added framework by framework, and clocks may be set back.
        let index = self.tasks.partition_point(|earlier| earlier.acknowledged_at <= acknowledged_at);
        self.tasks.insert(index, CompletedTask { acknowledged_at, task });
        let newest = self.tasks.back().map_or(acknowledged_at, |newest| newest.acknowledged_at);
        let is_old = |completed: &CompletedTask| completed.acknowledged_at + RECENT < newest;
        while self.tasks.len() > link::MAX_COMPLETED || self.tasks.front().is_some_and(is_old) {
            self.tasks.pop_front();
        }
    }
}

impl State {
    /// Recently completed tasks, oldest first, and the ids of their launches.
    pub(super) fn recently_completed_tasks(&self) -> (Vec<v1::Task>, Vec<String>) {
        let newest_first = || self.recently_completed.tasks.iter().rev().map(|completed| &completed.task);
        let tasks = newest_that_fit(newest_first());
        let launches = newest_first().take(tasks.len()).map(|task| task.launch.as_str().to_owned());
        let mut launches: Vec<String> = launches.collect();
        launches.reverse();
        (tasks, launches)
    }

    /// Sends the master the newest completed tasks of all frameworks, as many as fit into one message.
    pub(super) fn send_history(&mut self) {
        let (Some(link), Some(agent)) = (self.registered_link(), &self.agent) else { return };
        let frameworks = self.frameworks.values().chain(&self.completed_frameworks);
        let mut completed: Vec<&Arc<Task>> = frameworks.flat_map(|f| f.completed_tasks()).collect();
        let end_time = |task: &Task| task.statuses.last().and_then(|status| status.timestamp).unwrap_or(0.0);
        completed.sort_by(|a, b| end_time(a).total_cmp(&end_time(b)));
        let history = link::History {
            agent_id: agent.to_string(),
            completed: newest_that_fit(completed.into_iter().rev()),
        };
        self.send_to_master(link, history);
    }
}

/// Takes as many tasks as fit into one message. The input is newest first, the result oldest first.
fn newest_that_fit<'a>(newest_first: impl Iterator<Item = &'a Arc<Task>>) -> Vec<v1::Task> {
    let mut bytes = 0;
    let fits = |message: &v1::Task| {
        bytes += message.encoded_len();
        bytes <= link::MAX_COMPLETED_BYTES
    };
    let mut tasks: Vec<v1::Task> =
        newest_first.take(link::MAX_COMPLETED).map(|task| task.to_wire()).take_while(fits).collect();
    tasks.reverse();
    tasks
}
