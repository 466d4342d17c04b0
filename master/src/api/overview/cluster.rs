//! `/overview`: summary of the whole cluster.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

use model::overview::{self, Cluster, Fill, FilledAgent, RoleUsage};
use model::{FrameworkId, Role, TaskState, Timestamp};
use security::access::Action;
use serving::version::{VERSION, with_commit};

use super::{Amounts, agents, share, tasks};
use crate::logic::{Agent, Task};
use crate::server_info::ServerInfo;
use crate::view::{ClientView, View};

/// Maximum number of agents with a row each. Larger clusters get counts by memory allocation instead.
const MAX_AGENT_ROWS: usize = 60;
/// Maximum number of failed tasks, and of agents with a problem.
const MAX_PROBLEMS: usize = 10;

pub fn overview(about: &ServerInfo, view: &ClientView<'_>, now: Timestamp) -> Cluster {
    let total = Amounts::sum(view.whole.agents.values().map(|agent| &agent.total));
    let offered = Amounts::sum(view.whole.agents.values().flat_map(|agent| agent.offers.values()));
    let mut roles = roles(view.whole);
    let mut used = Amounts::default();
    roles.values().for_each(|(role, _)| used.add(*role));

    // Filtered only now, so that `used` includes the roles that the client may not see.
    roles.retain(|role, _| view.shows_role(Action::ViewRole, role));
    let (states, unhealthy) = live_tasks(view);
    let roles = roles.iter().map(|(role, (used, tasks))| RoleUsage {
        name: role.to_string(),
        tasks: *tasks,
        used: used.as_f64(),
        share: share(used.cpus, total.cpus).max(share(used.mem, total.mem)),
    });

    Cluster {
        cluster: about.config.cluster.clone(),
        hostname: about.hostname.clone(),
        address: about.address.to_string(),
        master_id: about.id.to_string(),
        version: VERSION.to_owned(),
        release: with_commit(),
        now: now.as_secs_f64(),
        started: about.started.wall.as_secs_f64(),
        elected: view.elected.wall.as_secs_f64(),
        agents: agents::counts(view),
        tasks: states.into_iter().map(|(state, count)| (state.name().to_owned(), count)).collect(),
        unhealthy,
        frameworks: view.frameworks.len(),
        total: total.as_f64(),
        used: used.as_f64(),
        held: Amounts::sum(view.whole.agents.values().flat_map(|agent| agent.holds.values())).as_f64(),
        offered: offered.as_f64(),
        working: room(view.whole),
        roles: roles.collect(),
        fill: fill(view),
        away: agents::with_problems(view, MAX_PROBLEMS),
        failures: failures(view),
    }
}

fn room(view: &View) -> model::overview::Room {
    let working = || view.agents.values().filter(|agent| agent.takes_work());
    model::overview::Room {
        agents: working().count(),
        total: Amounts::sum(working().map(|agent| &agent.total)).as_f64(),
        used: Amounts::sum(working().flat_map(|agent| agent.used.values())).as_f64(),
        held: Amounts::sum(working().flat_map(|agent| agent.holds.values())).as_f64(),
    }
}

/// Used resources of each role, and its number of tasks.
fn roles(view: &View) -> BTreeMap<&Role, (Amounts, usize)> {
    let mut roles: BTreeMap<&Role, (Amounts, usize)> = BTreeMap::new();
    for task in view.tasks.values().filter(|task| !task.latest_state.is_terminal()) {
        if let Some(role) = task.role() {
            let (used, tasks) = roles.entry(role).or_default();
            used.add(Amounts::of(&task.resources));
            *tasks += 1;
        }
    }
    for executor in view.executors.values() {
        if let Some(role) = executor.resources.allocated_role() {
            roles.entry(role).or_default().0.add(Amounts::of(&executor.resources));
        }
    }
    roles
}

/// Number of tasks in each state that is not terminal, and of those with a failing health check.
fn live_tasks(view: &View) -> (BTreeMap<TaskState, usize>, usize) {
    let mut states = BTreeMap::new();
    let mut unhealthy = 0;
    let live = view.tasks.values().filter(|task| !task.latest_state.is_terminal());
    for task in live.chain(view.unreachable_tasks.values()) {
        *states.entry(task.latest_state).or_default() += 1;
        unhealthy += usize::from(tasks::healthy(task) == Some(false));
    }
    (states, unhealthy)
}

/// Allocated memory: a row for each agent or, in large clusters, the number of agents in each tenth from 0 to 100%.
fn fill(view: &ClientView<'_>) -> Fill {
    if view.agents.len() > MAX_AGENT_ROWS {
        let mut tenths = vec![0; 10];
        for agent in view.whole.agents.values() {
            let share = share(Amounts::sum(agent.used.values()).mem, agent.total.mem());
            // The first tenth whose upper bound is not exceeded.
            let tenth = (1..10_u8).filter(|tenth| share > f64::from(*tenth) / 10.0).count();
            tenths[tenth] += 1;
        }
        return Fill { tenths, agents: None };
    }

    let mut sorted_agents: Vec<&Arc<Agent>> = view.agents.values().collect();
    sorted_agents.sort_by(|a, b| a.facts.info.hostname.cmp(&b.facts.info.hostname));
    let rows = sorted_agents.into_iter().map(|agent| {
        let mut roles: BTreeMap<&str, Amounts> = BTreeMap::new();
        for resource in agent.used.values().flat_map(|used| used.iter()) {
            let role = resource.kind.allocated_to.as_ref().map_or("*", |role| role.as_str());
            roles.entry(role).or_default().add_one(resource);
        }

        let agent = view.whole_agent(agent);
        FilledAgent {
            id: agent.facts.id.to_string(),
            hostname: agent.facts.info.hostname.clone(),
            state: agents::state(agent).to_owned(),
            total: Amounts::of(&agent.total).as_f64(),
            used: Amounts::sum(agent.used.values()).as_f64(),
            offered: Amounts::sum(agent.offers.values()).as_f64(),
            roles: roles.into_iter().map(|(role, used)| (role.to_owned(), used.mem.as_f64())).collect(),
        }
    });
    Fill { agents: Some(rows.collect()), tenths: Vec::new() }
}

/// The latest failed tasks, newest first.
fn failures(view: &View) -> Vec<overview::Task> {
    let mut failed: Vec<(Timestamp, &FrameworkId, &Arc<Task>)> = Vec::new();
    for framework in view.frameworks.values().chain(&view.completed_frameworks) {
        let newest_first = framework.completed.iter().rev();
        let newest = newest_first.filter(|task| tasks::has_failed(task)).take(MAX_PROBLEMS);
        failed.extend(newest.map(|task| (tasks::time_of(task.statuses.last()), &framework.id, task)));
    }
    failed.sort_by_key(|(at, id, _)| (Reverse(*at), *id));
    failed.into_iter().take(MAX_PROBLEMS).map(|(_, _, task)| tasks::row(view, task)).collect()
}
