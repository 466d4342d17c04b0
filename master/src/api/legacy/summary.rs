//! `/state-summary`: agents and frameworks with counts of tasks instead of tasks.

use std::collections::{BTreeMap, BTreeSet};

use model::{AgentId, FrameworkId, TaskState};
use serving::legacy_json::Object;

use super::{frameworks, slaves};
use crate::api::index::Index;
use crate::logic::tasks_of;
use crate::server_info::ServerInfo;
use crate::view::ClientView;

/// The task states that are counted, in Mesos' order.
const COUNTED_STATES: [TaskState; 10] = [
    TaskState::Staging,
    TaskState::Starting,
    TaskState::Running,
    TaskState::Killing,
    TaskState::Finished,
    TaskState::Killed,
    TaskState::Failed,
    TaskState::Lost,
    TaskState::Error,
    TaskState::Unreachable,
];

/// Task counts of an agent with its frameworks, or of a framework with its agents.
#[derive(Default)]
struct Count<'a> {
    states: BTreeMap<TaskState, usize>,
    others: BTreeSet<&'a str>,
}

impl<'a> Count<'a> {
    /// Counts a task. `counterpart_id` is its framework in the count of an agent, and its agent in that of a framework.
    fn add(&mut self, state: TaskState, counterpart_id: &'a str) {
        *self.states.entry(state).or_default() += 1;
        self.others.insert(counterpart_id);
    }

    fn write(&self, o: &mut Object<'_>) {
        for state in COUNTED_STATES {
            o.value(state.name(), self.states.get(&state).copied().unwrap_or(0));
        }
    }
}

pub fn write(o: &mut Object<'_>, about: &ServerInfo, view: &ClientView<'_>) {
    let mut agent_counts: BTreeMap<&AgentId, Count<'_>> = BTreeMap::new();
    let mut framework_counts: BTreeMap<&FrameworkId, Count<'_>> = BTreeMap::new();
    // Mesos: the counts include hidden tasks.
    for framework in view.whole.frameworks.values().filter(|row| view.frameworks.contains(&row.id)) {
        let live = tasks_of(&view.whole.tasks, &framework.id);
        let unreachable = tasks_of(&view.whole.unreachable_tasks, &framework.id);
        for task in live.chain(unreachable).chain(&framework.completed) {
            agent_counts.entry(&task.agent).or_default().add(task.latest_state, task.framework.as_str());
            framework_counts.entry(&task.framework).or_default().add(task.latest_state, task.agent.as_str());
        }
    }

    let index = Index::of(view.whole);
    o.text("hostname", &about.hostname);
    o.text_if("cluster", about.config.cluster.as_deref());
    o.objects("slaves", view.agents.iter(), |o, (id, agent)| {
        let count = agent_counts.remove(id).unwrap_or_default();
        slaves::slave(o, agent, view.whole_agent(agent));
        count.write(o);
        o.texts("framework_ids", count.others);
    });

    o.objects("frameworks", view.frameworks.values(), |o, framework| {
        let count = framework_counts.remove(&framework.id).unwrap_or_default();
        frameworks::summary(o, framework, &index);
        count.write(o);
        o.texts("slave_ids", count.others);
    });
}
