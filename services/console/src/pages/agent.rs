//! `/ui/agent/{id}`: an agent with its tasks, reservations, volumes and resource pressure.

use std::collections::BTreeMap;

use askama::Template;
use axum::extract::Path;
use axum::response::Response;
use client::delegated::RequestError;
use client::{ExecutorUsage, NamedVolumeRow, NamedVolumes, Pressure};
use http::StatusCode;
use model::overview::{Agent, AgentMoves, Agents, InstanceMove, Reservations, Tasks};
use model::problems::{PROBLEMS_PATH, ProblemList, Subject};
use sdk::http::HttpResponse;
use wire::query::encode;

use super::task::{STATISTICS_TIMEOUT, TaskRow};
use super::{Pager, agent_link, agents, link};
use crate::amounts::number;
use crate::frame::{Frame, NavItem, error_page, page};
use crate::instance_names::InstanceNames;
use crate::parts::{Look, Status, Time, UsageBar};
use crate::prose::Prose;
use crate::session::PageRequest;
use crate::time;

const RESERVATIONS: &str = "/overview/reservations";
/// Maximum number of named volumes listed.
const MAX_VOLUMES: usize = 200;

struct PressureRow {
    what: &'static str,
    averages: [String; 3],
}

#[derive(Template)]
#[template(path = "agent.html")]
pub struct AgentPage {
    frame: Frame,
    agent: Agent,
    status: Status,
    /// What the agent reports about its host and workloads.
    problems: Vec<(Subject, Prose)>,
    registered: Time,
    allocated: Vec<(&'static str, UsageBar)>,
    tasks: Vec<TaskRow>,
    pager: Pager,
    pressure: Vec<PressureRow>,
    reserved: Reservations,
    volumes: Vec<NamedVolumeRow>,
    /// `deactivated`, the phase of a drain, or empty.
    maintenance: String,
    /// App instances that a drain is moving away.
    moves: Vec<InstanceMove>,
    /// Link to its audit log.
    audit: String,
}

pub async fn show(request: PageRequest, Path(id): Path<String>) -> Response {
    let master = request.master();
    let offset = request.parameter("offset").unwrap_or_default();
    let agent_path = link("/overview/agents", &[("agent_id", &id)]);
    let tasks_path = link("/overview/tasks", &[("agent_id", &id), ("offset", offset)]);
    let containers = format!("/agent/{}/containers?footprint=true", encode(&id));
    let reservations_path = link(RESERVATIONS, &[("agent_id", &id)]);
    let volumes = format!("/agent/{}/volumes", encode(&id));

    let (reserved, agent, tasks, containers, volumes, problems, names) = tokio::join!(
        master.get::<Reservations>(&reservations_path),
        master.get::<Agents>(&agent_path),
        master.get::<Tasks>(&tasks_path),
        master.get_within::<Vec<ExecutorUsage>>(&containers, STATISTICS_TIMEOUT),
        master.get_within::<NamedVolumes>(&volumes, STATISTICS_TIMEOUT),
        Box::pin(master.get_within::<ProblemList>(PROBLEMS_PATH, STATISTICS_TIMEOUT)),
        Box::pin(InstanceNames::fetch_all(&request)),
    );

    let found = agent.and_then(|found| found.agents.into_iter().next().ok_or_else(unknown));
    let (agent, tasks) = match (found, tasks) {
        (Ok(agent), Ok(tasks)) => (agent, tasks),
        (Err(why), _) | (_, Err(why)) => return error_page(&request, NavItem::Agents, "agent", &why),
    };

    let mut frame =
        Frame::load(&request, NavItem::Agents, &agent.hostname, format!("GET {agent_path}")).await;
    let volumes = frame.optional_part("Its named volumes", volumes).volumes;
    let reserved = frame.optional_part("Its reservations", reserved);
    let problems = frame.optional_part("Its problems", problems).problems;
    let mut agent_page =
        AgentPage { reserved, volumes, ..AgentPage::new(frame, agent, &tasks, containers, time::now()) };

    for problem in problems {
        if problem.agent_id.as_ref() == Some(&id) && !problem.is_advice() {
            let text = Prose::of_problem(&problem, &agent_page.frame.roles);
            agent_page.problems.push((problem.subject, text));
        }
    }

    let names = names.unwrap_or_default();
    for row in &mut agent_page.tasks {
        if let Some(name) = names.get(&row.id) {
            row.name = name;
        }
    }

    if agent_page.maintenance == "moving" {
        match fetch_moves(&request, &id).await {
            Ok(moves) => {
                if let Some(waiting) = moves.instances.iter().find(|instance| instance.state != "moving") {
                    agent_page.status =
                        Status::new(Look::Warn, format!("The drain waits for {}", waiting.app));
                }
                agent_page.moves = moves.instances;
            }
            Err(why) => {
                agent_page.frame.add_missing("The instances to move can't be shown", &why);
            }
        }
    }

    page(StatusCode::OK, &agent_page)
}

async fn fetch_moves(request: &PageRequest, agent_id: &str) -> Result<AgentMoves, RequestError> {
    let path = format!("/v2/agents/{}/moves", encode(agent_id));
    request.marathon()?.get::<AgentMoves>(&path).await
}

/// Releases a reservation or destroys a volume. The master checks the user's permission.
pub async fn release(
    request: &PageRequest,
    agent_id: &str,
    reservation_id: &str,
) -> Result<HttpResponse, RequestError> {
    let master = request.master();
    let listed: Reservations =
        master.get(&link(RESERVATIONS, &[("agent_id", agent_id), ("id", reservation_id)])).await?;
    let row = listed
        .reservations
        .iter()
        .find(|row| row.id == reservation_id)
        .ok_or("it no longer exists".to_owned());
    let refused = |why| RequestError::Refused(StatusCode::CONFLICT, format!("It can't be released: {why}."));
    master.send(row.and_then(sdk::operations::release).map_err(refused)?).await
}

/// The error for an agent that the master doesn't know.
fn unknown() -> RequestError {
    let why = "It may have been marked unreachable or gone, or have registered again with another id.";
    RequestError::Refused(StatusCode::NOT_FOUND, why.to_owned())
}

impl AgentPage {
    pub fn new(
        mut frame: Frame,
        agent: Agent,
        tasks: &Tasks,
        containers: Result<Vec<ExecutorUsage>, RequestError>,
        now: f64,
    ) -> AgentPage {
        let is_silent = agent.disconnected.is_some() || (agent.problem.is_some() && containers.is_err());
        let containers = containers.unwrap_or_else(|why| {
            frame.notes.push(format!(
                "The agent did not report its tasks' resource usage. {}",
                super::task::agent_failure(&why)
            ));
            Vec::new()
        });

        let usage_by_task: BTreeMap<&str, &ExecutorUsage> =
            containers.iter().map(|container| (container.source.as_str(), container)).collect();
        let rows = tasks.tasks.iter().map(|task| {
            let row = TaskRow::new(task, now);
            match usage_by_task.get(task.id.as_str()) {
                Some(container) => row.using(container),
                None if is_silent && task.state == "TASK_RUNNING" => {
                    TaskRow { status: Status::of_task("TASK_UNREACHABLE", None), ..row }
                }
                None => row,
            }
        });

        AgentPage {
            frame,
            status: agents::status(&agent, now),
            problems: Vec::new(),
            registered: agents::registered(&agent, Time::ago, now),
            allocated: vec![
                ("CPUs", UsageBar::cpus(agent.used.cpus, agent.total.cpus)),
                ("Memory", UsageBar::megabytes(agent.used.mem, agent.total.mem)),
                ("Disk", UsageBar::megabytes(agent.used.disk, agent.total.disk)),
            ],
            tasks: rows.collect(),
            pager: Pager::new(tasks.offset, tasks.tasks.len(), tasks.found, &agent_link(&agent.id)),
            pressure: pressure(&containers),
            reserved: Reservations::default(),
            volumes: Vec::new(),
            maintenance: agent.maintenance.clone().unwrap_or_default(),
            moves: Vec::new(),
            audit: link("/ui/audit", &[("agent", &agent.id)]),
            agent,
        }
    }
}

/// The task with the highest pressure for each resource.
fn pressure(containers: &[ExecutorUsage]) -> Vec<PressureRow> {
    let kinds = [("cpu", "CPU"), ("memory", "Memory"), ("io", "Disk")];
    let row = |(key, what): (&str, &'static str)| {
        let pressures = containers.iter().filter_map(|container| container.tepui_pressure.get(key));
        let highest = pressures.max_by(|a: &&Pressure, b| a.some.avg10.total_cmp(&b.some.avg10))?;
        let averages = [highest.some.avg10, highest.some.avg60, highest.some.avg300];
        Some(PressureRow { what, averages: averages.map(|percent| format!("{} %", number(percent))) })
    };
    kinds.into_iter().filter_map(row).collect()
}
