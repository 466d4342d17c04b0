//! `/ui/agents`: list of agents with their state and utilisation.

use std::time::Duration;

use askama::Template;
use axum::response::Response;
use http::StatusCode;
use model::overview::{Agent, AgentCounts, Agents, Named};
use model::volumes::VolumeList;

use super::{Pager, Search, agent_link, chips, link};
use crate::amounts::{count, counted};
use crate::frame::{Frame, NavItem, error_page, page};
use crate::parts::{Look, Status, Time, UsageBar};
use crate::session::PageRequest;
use crate::time;

const SILENT_TIMEOUT: Duration = Duration::from_secs(1);

/// Sortable columns by the master's names for them.
const SORTED: [(&str, &str); 7] = [
    ("hostname", "Agent"),
    ("address", "Address"),
    ("state", "State"),
    ("cpus", "CPUs requested"),
    ("mem", "Memory requested"),
    ("tasks", "Tasks"),
    ("registered", "Registered"),
];

struct Column {
    class: &'static str,
    name: &'static str,
    href: String,
    /// `ascending` or `descending` if the list is sorted by this column.
    sorted: &'static str,
}

#[derive(Template)]
#[template(path = "agents.html")]
pub struct AgentsPage<'a> {
    frame: Frame,
    summary: String,
    search: Search,
    columns: Vec<Column>,
    agents: &'a [Agent],
    now: f64,
    pager: Pager,
}

/// Filter and order of the list.
#[derive(Default)]
pub struct AgentFilter {
    search: String,
    state: String,
    sort: String,
    order: String,
    offset: String,
}

impl AgentFilter {
    fn of(request: &PageRequest) -> AgentFilter {
        let parameter = |name| request.parameter(name).unwrap_or_default().to_owned();
        AgentFilter {
            search: parameter("q"),
            state: parameter("state"),
            sort: parameter("sort"),
            order: parameter("order"),
            offset: parameter("offset"),
        }
    }

    /// A link to `path` that keeps the search text and sets the other parameters.
    fn link(&self, path: &str, state: &str, sort: &str, order: &str, offset: &str) -> String {
        let parameters =
            [("q", &*self.search), ("state", state), ("sort", sort), ("order", order), ("offset", offset)];
        link(path, &parameters)
    }
}

pub async fn show(request: PageRequest) -> Response {
    let filter = AgentFilter::of(&request);
    let path = filter.link("/overview/agents", &filter.state, &filter.sort, &filter.order, &filter.offset);
    match request.master().get::<Agents>(&path).await {
        Ok(agents) => {
            let frame = Frame::load(&request, NavItem::Agents, "Agents", format!("GET {path}")).await;
            page(StatusCode::OK, &AgentsPage::new(frame, &agents, &filter, time::now()))
        }
        Err(why) => error_page(&request, NavItem::Agents, "list of agents", &why),
    }
}

impl<'a> AgentsPage<'a> {
    pub fn new(frame: Frame, agents: &'a Agents, filter: &AgentFilter, now: f64) -> Self {
        let AgentCounts { active, disconnected, recovered, unreachable } = agents.counts;
        let in_state = |state: &str| filter.link("/ui/agents", state, &filter.sort, &filter.order, "");
        let states = [
            ("", "All", active + disconnected + recovered + unreachable),
            ("active", "Active", active),
            ("disconnected", "Away", disconnected),
            ("unreachable", "Lost", unreachable),
        ];

        let mut summary = format!("{} active, {} away.", count(active), count(disconnected));
        if recovered > 0 {
            summary +=
                &format!(" {} not back since the leading server changed.", counted(recovered, "is", "are"));
        }
        if unreachable > 0 {
            summary += &format!(" {} unreachable.", counted(unreachable, "is", "are"));
        }

        AgentsPage {
            frame,
            summary,
            search: Search {
                rows: "agents",
                hint: "Name, address, attribute",
                text: filter.search.clone(),
                kept: vec![
                    ("state", filter.state.clone()),
                    ("sort", filter.sort.clone()),
                    ("order", filter.order.clone()),
                ],
                chips: chips(&filter.state, &states, in_state),
            },
            columns: SORTED.iter().map(|(key, name)| column(filter, key, name)).collect(),
            agents: &agents.agents,
            now,
            pager: Pager::new(agents.offset, agents.agents.len(), agents.found, &in_state(&filter.state)),
        }
    }
}

/// The header of a sortable column. Its link sorts by `key`, or reverses the order if the list is already sorted by it.
fn column(filter: &AgentFilter, key: &'static str, name: &'static str) -> Column {
    let sort_key = if filter.sort.is_empty() { "hostname" } else { filter.sort.as_str() };
    let is_sorted = sort_key == key;
    let descends = filter.order == "desc";
    let order_after_click = if is_sorted && !descends { "desc" } else { "" };
    Column {
        class: match key {
            "address" => "p2",
            "cpus" | "mem" => "wide",
            "tasks" => "num p2",
            "registered" => "num p3",
            _ => "",
        },
        name,
        href: filter.link("/ui/agents", &filter.state, key, order_after_click, ""),
        sorted: match (is_sorted, descends) {
            (false, _) => "",
            (true, false) => "ascending",
            (true, true) => "descending",
        },
    }
}

/// The ids of the agents that don't respond; none if the master doesn't tell in time.
pub async fn silent(request: &PageRequest) -> Vec<String> {
    let list = request.master().get_within::<VolumeList>("/volumes?path=/", SILENT_TIMEOUT).await;
    list.into_iter().flat_map(|list| list.down).collect()
}

/// The state of an agent.
pub fn status(agent: &Agent, now: f64) -> Status {
    let maintenance = agent.maintenance.as_deref().map(|state| match state {
        "moving" => (Look::Wait, "Draining, apps move away"),
        "draining" => (Look::Wait, "Draining, tasks are killed"),
        "drained" => (Look::Off, "Drained"),
        _ => (Look::Off, "Deactivated"),
    });
    match (&agent.problem, maintenance) {
        (Some(problem), Some((_, state))) => return Status::new(Look::Bad, format!("{state}; {problem}")),
        (Some(problem), None) => return Status::new(Look::Bad, problem.clone()),
        (None, Some((look, state))) => return Status::new(look, state),
        (None, None) => {}
    }

    match agent.disconnected {
        Some(since) => Status::new(Look::Bad, format!("Away, {}", time::words(now - since))),
        None if agent.state == "active" => match agent.maintenance_start {
            Some(start) if start > now => {
                Status::new(Look::Warn, format!("Active, maintenance in {}", time::words(start - now)))
            }
            Some(_) => Status::new(Look::Warn, "Active, maintenance is due"),
            None => Status::new(Look::Ok, "Active"),
        },
        None => Status::new(Look::Bad, "Away"),
    }
}

/// Time of an agent's registration; unknown for lost agents.
pub fn registered(agent: &Agent, format_time: fn(f64, f64) -> Time, now: f64) -> Time {
    let registered = agent.registration.as_ref().map_or(0.0, |registration| registration.registered);
    if registered > 0.0 { format_time(registered, now) } else { Time::unknown() }
}

fn attributes(agent: &Agent) -> String {
    let attribute =
        |attribute: &Named| [&*attribute.name, attribute.value.as_deref().unwrap_or_default()].join(" ");
    agent.attributes.iter().map(attribute).collect::<Vec<_>>().join(", ")
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::frame::tests::frame;

    #[test]
    fn large_cluster_page_is_small_and_escaped() {
        let evil = "<img src=x onerror=alert(1)>";
        let agent = |at: usize| {
            json!({
                "id": format!("S{at}"), "hostname": format!("node-{at}{evil}"), "address": "10.20.1.15:5051",
                "state": "active", "total": {"cpus": 16, "mem": 61440}, "used": {"cpus": 12.5, "mem": 50176},
                "attributes": [{"name": "zone", "value": evil}], "tasks": 8,
            })
        };
        let list = json!({
            "counts": {"active": 10_000}, "found": 10_000, "offset": 100,
            "agents": (100..200).map(agent).collect::<Vec<_>>(),
        });
        let filter =
            AgentFilter { search: evil.to_owned(), sort: "mem".to_owned(), ..AgentFilter::default() };
        let html = AgentsPage::new(frame(), &serde_json::from_value(list).unwrap(), &filter, 0.0).render();
        let html = html.unwrap();
        assert!(html.len() < 300_000 && !html.contains("<img"), "{} bytes", html.len());
        assert!(html.contains("101 to 200 of 10,000") && html.contains("49 of 60 GiB"));
        assert!(html.contains(r#"aria-sort="ascending""#) && html.contains("order=desc"));
        assert!(html.contains(r#"name="sort" value="mem""#) && !html.contains(r#"name="state""#));
    }
}
