//! `/overview/agents`: searchable list of agents with their state, resources and problems.

use std::borrow::Cow;
use std::cmp::Ordering;
use std::collections::HashMap;
use std::sync::Arc;

use model::Timestamp;
use model::attributes::attribute_text;
use model::overview::{self, AgentCounts, Agents, AwayAgent, ListQuery, Named, Registration};
use model::resources::Amount;
use security::access::Action;
use wire::query::Query;
use wire::v1;

use super::{Amounts, share};
use crate::logic::{Agent, AgentProblem};
use crate::view::{ClientView, View};

/// An agent with the fields that the list shows and sorts by.
#[derive(Default)]
struct Row<'a> {
    id: &'a str,
    hostname: &'a str,
    address: Cow<'a, str>,
    state: &'static str,
    /// None if the agent isn't registered.
    agent: Option<&'a Agent>,
    attributes: &'a [v1::Attribute],
    total: Amounts,
    used: Amounts,
    tasks: usize,
    problem: Option<AgentProblem>,
    /// `deactivated`, or the phase of a drain.
    maintenance: Option<&'static str>,
}

/// All agents: registered, recovered and unreachable ones.
fn rows(view: &View) -> impl Iterator<Item = Row<'_>> {
    let registered = view.agents.values().map(|agent| Row {
        id: agent.facts.id.as_str(),
        hostname: &agent.facts.info.hostname,
        address: Cow::Borrowed(&agent.facts.address),
        state: state(agent),
        agent: Some(agent),
        attributes: &agent.facts.info.attributes,
        total: Amounts::of(&agent.total),
        used: Amounts::sum(agent.used.values()),
        tasks: 0,
        problem: agent.obstacle(),
        maintenance: None,
    });

    let elected = view.elected.wall;
    let recovered = view.recovered.iter().map(move |(id, info)| Row {
        id: id.as_str(),
        hostname: &info.hostname,
        address: format!("{}:{}", info.hostname, info.port()).into(),
        state: "recovered",
        attributes: &info.attributes,
        problem: Some(AgentProblem::disconnected(elected)),
        ..Row::default()
    });

    let lost = view.unreachable.iter().map(|(id, lost)| Row {
        id: id.as_str(),
        hostname: &lost.hostname,
        address: Cow::Borrowed(&lost.address),
        state: "unreachable",
        problem: Some(AgentProblem::lost(lost.since)),
        ..Row::default()
    });

    registered.chain(recovered).chain(lost).map(|row| {
        let deactivation = view.deactivated.get(row.id);
        let maintenance = deactivation
            .map(|deactivation| deactivation.drain.map_or("deactivated", |drain| drain.phase.name()));
        Row { maintenance, ..row }
    })
}

/// Number of agents in each state.
pub fn counts(view: &View) -> AgentCounts {
    let active = view.agents.values().filter(|agent| agent.link.is_some()).count();
    AgentCounts {
        active,
        disconnected: view.agents.len() - active,
        recovered: view.recovered.len(),
        unreachable: view.unreachable.len(),
    }
}

pub fn state(agent: &Agent) -> &'static str {
    if agent.link.is_some() { "active" } else { "disconnected" }
}

/// Returns the agents that match the query, sorted.
pub fn list(view: &ClientView<'_>, query: &Query) -> Agents {
    let list_query = ListQuery::new(|name| query.get(name));
    let wanted_state = query.get("state").filter(|state| !["", "all"].contains(state));
    let id = query.get("agent_id").filter(|id| !id.is_empty());
    // Each list of problems asks for the recovered agents, of which there are mostly none.
    let tasks = std::cell::LazyCell::new(|| tasks_by_agent(view));
    let wanted = rows(view.whole).filter(|row| {
        id.is_none_or(|id| row.id == id)
            && wanted_state.is_none_or(|wanted| row.state == wanted)
            && list_query.matches(|| text(row))
    });
    let mut rows: Vec<Row<'_>> =
        wanted.map(|row| Row { tasks: tasks.get(row.id).copied().unwrap_or(0), ..row }).collect();
    let sort = query.get("sort").unwrap_or_default();
    let descends = query.get("order") == Some("desc");
    rows.sort_by(|a, b| {
        let order = compare(sort, a, b);
        let order = if descends { order.reverse() } else { order };
        order.then_with(|| a.hostname.cmp(b.hostname)).then_with(|| a.id.cmp(b.id))
    });
    let (offset, shown) = list_query.page(&rows);
    let agents = shown.iter().map(|row| listed(row, view)).collect();
    Agents { counts: counts(view), found: rows.len(), offset, agents }
}

/// Registered agents with a problem, the oldest problem first.
pub fn with_problems(view: &View, limit: usize) -> Vec<AwayAgent> {
    let problems = view.agents.values().filter_map(|agent| Some((agent.problem()?, agent)));
    let mut problems: Vec<_> = problems.collect();
    problems.sort_by_key(|(problem, _)| problem.since);
    let row = |(problem, agent): (AgentProblem, &Arc<Agent>)| AwayAgent {
        id: agent.facts.id.to_string(),
        hostname: agent.facts.info.hostname.clone(),
        address: agent.facts.address.clone(),
        state: state(agent).to_owned(),
        since: problem.since.as_secs_f64(),
        problem: problem.text,
    };
    problems.into_iter().take(limit).map(row).collect()
}

/// Compares by the column `sort`. An unknown column leaves the order to the caller's tie-breakers.
fn compare(sort: &str, a: &Row<'_>, b: &Row<'_>) -> Ordering {
    let used_share = |row: &Row<'_>| match sort {
        "cpus" => share(row.used.cpus, row.total.cpus),
        _ => share(row.used.mem, row.total.mem),
    };
    let registered = |row: &Row<'_>| row.agent.map(|agent| agent.registered);
    match sort {
        "address" => a.address.cmp(&b.address),
        "state" => a.state.cmp(b.state),
        "cpus" | "mem" => used_share(a).total_cmp(&used_share(b)),
        "tasks" => a.tasks.cmp(&b.tasks),
        "registered" => registered(a).cmp(&registered(b)),
        _ => Ordering::Equal,
    }
}

/// Number of live and unreachable tasks, by agent id.
fn tasks_by_agent(view: &View) -> HashMap<&str, usize> {
    let mut counts = HashMap::new();
    let live = view.tasks.values().filter(|task| !task.latest_state.is_terminal());
    for task in live.chain(view.unreachable_tasks.values()) {
        *counts.entry(task.agent.as_str()).or_default() += 1;
    }
    counts
}

/// The text in which words are searched.
fn text(row: &Row<'_>) -> String {
    let fields =
        [row.id, row.hostname, &row.address, row.state, row.maintenance.unwrap_or_default()].join("\n");
    row.attributes
        .iter()
        .fold(fields, |text, attribute| format!("{text}\n{}\n{}", attribute.name, value(attribute)))
}

/// Converts a row into an entry of the response.
fn listed(row: &Row<'_>, view: &ClientView<'_>) -> overview::Agent {
    let machine = row.agent.and_then(|agent| view.schedule.machine_of(&agent.facts));
    let maintenance_start = match machine {
        Some(machine) if view.may(Action::GetMaintenanceSchedule) => {
            Some(Timestamp::from_micros(machine.unavailability.start.nanoseconds / 1000))
        }
        _ => None,
    };

    let problem = row.problem.as_ref();
    let disconnected_since = match row.agent {
        Some(agent) if agent.link.is_some() => None,
        Some(agent) => agent.disconnected.map(|since| since.wall),
        None => problem.map(|problem| problem.since),
    };

    let attributes = row.attributes.iter();
    overview::Agent {
        id: row.id.to_owned(),
        hostname: row.hostname.to_owned(),
        address: row.address.to_string(),
        state: row.state.to_owned(),
        disconnected: disconnected_since.map(Timestamp::as_secs_f64),
        problem: problem.map(|problem| problem.text.clone()),
        maintenance: row.maintenance.map(str::to_owned),
        maintenance_start: maintenance_start.map(Timestamp::as_secs_f64),
        total: row.total.as_f64(),
        used: row.used.as_f64(),
        tasks: row.tasks,
        attributes: attributes.map(|a| Named { name: a.name.clone(), value: Some(value(a)) }).collect(),
        registration: row.agent.map(|agent| Registration {
            version: agent.facts.version.clone(),
            release: agent.facts.release.clone(),
            registered: agent.registered.wall.as_secs_f64(),
            reregistered: agent.reregistered.map(|at| at.wall.as_secs_f64()),
            offered: Amounts::sum(agent.offers.values()).as_f64(),
            ports: Amount::Ranges(agent.total.ports()).to_string(),
        }),
    }
}

fn value(attribute: &v1::Attribute) -> String {
    attribute_text(attribute).unwrap_or_default()
}
