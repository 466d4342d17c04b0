//! `/ui/cluster`: overview of the cluster with the items that need attention and its utilisation.

use std::net::IpAddr;
use std::time::Duration;

use askama::Template;
use axum::response::Response;
use client::delegated::RequestError;
use http::StatusCode;
use model::overview::{Amounts, AppRow, Apps, Cluster, FilledAgent, JobRow, Jobs, Task};

use super::app_state::{self, ticks};
use super::{agent_link, app_link, job_link, link, task_link, task_name};
use crate::amounts::{count, count_share, counted, megabytes, megabytes_of, number, number_of, share, width};
use crate::frame::{Frame, NavItem, error_page, page};
use crate::parts::{Look, Status, Time, UsageBar};
use crate::roles::Roles;
use crate::session::PageRequest;
use crate::time;

/// CSS classes of the colours for roles; all further roles share the last one.
const COLOURS: [&str; 3] = ["s1", "s2", "s3"];
/// Up to this many agents are listed in a table. With more, a chart has a column for each.
const FEW_AGENTS: usize = 4;
/// Timeout for the master. The short one applies if Marathon has no connection to it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum number of listed items of each kind.
const MAX_ITEMS: usize = 10;

/// Urgency of an item that needs attention, most urgent first.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    /// An agent or scheduler has a problem that keeps it from working.
    Problem,
    Outage,
    Failure,
    Warning,
}

/// An item that needs attention, or a task that failed.
struct Row {
    status: Status,
    name: String,
    href: String,
    text: String,
    /// Text of the link.
    next: &'static str,
}

/// A resource with its allocation by role.
struct Capacity {
    name: &'static str,
    used: String,
    free: String,
    shares: Vec<Share>,
}

/// A segment of a bar; `class` is empty for offered resources.
struct Share {
    class: &'static str,
    from: String,
    width: String,
}

/// A column of the chart: an agent, or a utilisation range of ten percent.
struct Column {
    href: String,
    title: String,
    top: String,
    label: String,
    parts: Vec<Share>,
}

#[derive(Template)]
#[template(path = "cluster.html")]
pub struct ClusterPage<'a> {
    frame: Frame,
    cluster: &'a Cluster,
    summary: String,
    problems: Vec<Row>,
    /// Number of problems that are not listed.
    more: usize,
    /// The agents of a small cluster, which get a table instead of the chart.
    few_agents: &'a [FilledAgent],
    deploying: Vec<AppRow>,
    failures: Vec<Row>,
}

/// Marathon's apps that need attention, and its apps with a deployment in progress.
pub type AppLists = Result<[Apps; 2], RequestError>;

async fn apps(request: &PageRequest) -> Option<AppLists> {
    request.console.settings.marathon.as_ref()?;
    let failing = [("state", "attention"), ("limit", &(3 * MAX_ITEMS).to_string())];
    let deploying = [("state", "deploying"), ("limit", &MAX_ITEMS.to_string())];
    let (failing, deploying) =
        tokio::join!(app_state::read(request, &failing), app_state::read(request, &deploying));
    Some(failing.and_then(|failing| Ok([failing, deploying?])))
}

async fn jobs(request: &PageRequest) -> Option<Result<Jobs, RequestError>> {
    request.console.settings.chronos.as_ref()?;
    let most = MAX_ITEMS.to_string();
    Some(super::jobs::read(request, &[("state", "attention"), ("limit", most.as_str())]).await)
}

pub async fn show(request: PageRequest) -> Response {
    let (apps, jobs) = tokio::join!(apps(&request), jobs(&request));
    let problem = match &apps {
        Some(Ok([failing, _])) => failing.problem.clone(),
        _ => None,
    };
    // If Marathon can't reach the master, it will probably not answer here either.
    let timeout = if problem.is_none() { REQUEST_TIMEOUT } else { SHORT_TIMEOUT };
    match request.master().get_within::<Cluster>("/overview", timeout).await {
        Ok(cluster) => {
            let frame = Frame::new(&request, NavItem::Cluster, "");
            let frame =
                Frame { as_data: "GET /overview".to_owned(), roles: Roles::load(&request).await, ..frame };
            page(StatusCode::OK, &ClusterPage::new(frame, &cluster, apps, jobs))
        }
        Err(why) => {
            // The console also works without a master. Marathon knows since when there is none.
            let problem = problem.map(|problem| format!("Marathon: {problem}"));
            let why = problem.map_or(why, |why| RequestError::Refused(StatusCode::SERVICE_UNAVAILABLE, why));
            error_page(&request, NavItem::Cluster, "cluster", &why)
        }
    }
}

impl<'a> ClusterPage<'a> {
    pub fn new(
        mut frame: Frame,
        cluster: &'a Cluster,
        apps: Option<AppLists>,
        jobs: Option<Result<Jobs, RequestError>>,
    ) -> Self {
        let now = cluster.now;
        let mut problems: Vec<(Urgency, Row)> = agents_away(cluster);
        // The master lists only the agents whose problems began first.
        let away = cluster.away.iter().filter(|agent| agent.state != "active").count();
        let unnamed = cluster.agents.disconnected.saturating_sub(away);
        let mut found = problems.len() + unnamed;
        let mut deploying = Vec::new();
        match apps {
            Some(Ok([failing, under_way])) => {
                frame.failing_apps = failing.counts.attention;
                problems.extend(scheduler_problem("Marathon", "/ui/apps", failing.problem.as_ref()));
                found += failing.counts.attention + usize::from(failing.problem.is_some());
                problems.extend(failing.apps.iter().map(|app| app_row(app, now)));
                deploying = under_way.apps;
            }
            Some(Err(why)) => frame.notes.push(missing_list("Marathon", "Apps", &why)),
            None => {}
        }
        match jobs {
            Some(Ok(jobs)) => {
                frame.failing_jobs = jobs.counts.attention;
                problems.extend(scheduler_problem("Chronos", "/ui/jobs", jobs.problem.as_ref()));
                found += jobs.counts.attention + usize::from(jobs.problem.is_some());
                problems.extend(jobs.jobs.iter().map(|job| job_row(job, now)));
            }
            Some(Err(why)) => frame.notes.push(missing_list("Chronos", "Jobs", &why)),
            None => {}
        }
        problems.sort_by_key(|(urgency, _)| *urgency);
        problems.truncate(3 * MAX_ITEMS);
        let tasks: usize = cluster.tasks.values().sum();
        frame.title = match found {
            0 => "Everything runs as it should".to_owned(),
            1 => "1 thing needs attention".to_owned(),
            _ => format!("{} things need attention", count(found)),
        };
        frame.cluster = cluster.cluster.clone().unwrap_or_default();
        let agents = cluster.fill.agents.as_deref().unwrap_or_default();
        ClusterPage {
            summary: format!(
                "{} on {}.",
                counted(tasks, "task", "tasks"),
                counted(cluster.agents.active, "agent", "agents")
            ),
            more: found.saturating_sub(problems.len()),
            problems: problems.into_iter().map(|(_, row)| row).collect(),
            cluster,
            few_agents: if agents.len() > FEW_AGENTS { &[] } else { agents },
            deploying,
            failures: failures(cluster),
            frame,
        }
    }
}

/// Why the apps or jobs of a scheduler are missing.
fn missing_list(scheduler: &str, page: &str, why: &RequestError) -> String {
    match why {
        RequestError::Unauthorized => {
            format!("{scheduler} needs other credentials: open {page} to sign in there.")
        }
        why => format!("The {} can't be shown. {}", page.to_lowercase(), why.text()),
    }
}

/// The problem that a scheduler reports about itself.
fn scheduler_problem(name: &str, page: &str, problem: Option<&String>) -> Option<(Urgency, Row)> {
    let status = Status::new(Look::Bad, "Problem");
    let row = Row {
        status,
        name: name.to_owned(),
        href: page.to_owned(),
        text: problem?.clone(),
        next: "View list",
    };
    Some((Urgency::Problem, row))
}

fn agents_away(cluster: &Cluster) -> Vec<(Urgency, Row)> {
    let away = cluster.away.iter().map(|agent| {
        let what = if agent.state == "active" { "Problem" } else { "Away" };
        let text = match agent.problem.as_str() {
            "" => "The agent has lost its connection to the master. Its tasks may still run.",
            problem => problem,
        };
        Row {
            status: Status::new(Look::Bad, format!("{what}, {}", time::words(cluster.now - agent.since))),
            name: agent.hostname.clone(),
            href: agent_link(&agent.id),
            text: text.to_owned(),
            next: "View agent",
        }
    });
    let counts = &cluster.agents;
    let lists = [
        (counts.recovered, "have not reregistered since the master failover"),
        (counts.unreachable, "are unreachable; their tasks are replaced"),
    ];
    let lists = lists.into_iter().filter(|(number, _)| *number > 0).map(|(number, what)| Row {
        status: Status::new(Look::Unknown, "Unknown"),
        name: counted(number, "agent", "agents"),
        href: "/ui/agents".to_owned(),
        text: format!("{what}."),
        next: "All agents",
    });
    let away = away.map(|row| (Urgency::Problem, row));
    away.chain(lists.map(|row| (Urgency::Warning, row))).collect()
}

fn app_row(app: &AppRow, now: f64) -> (Urgency, Row) {
    let status = app_state::status(app, now);
    let page = app_link(&app.id);
    let (href, next) = match app.state.as_str() {
        "waiting" => (format!("{page}#why"), "Agent by agent"),
        _ => (page, "View app"),
    };
    let urgency = match status.look {
        _ if app.is_outage() => Urgency::Outage,
        Look::Bad => Urgency::Failure,
        _ => Urgency::Warning,
    };
    let text =
        if app.is_outage() { format!("No instance runs: {}", app.headline) } else { app.headline.clone() };
    (urgency, Row { status, name: app.id.clone(), href, text, next })
}

fn job_row(job: &JobRow, now: f64) -> (Urgency, Row) {
    let (status, text) = super::jobs::state(job, now);
    let urgency = if job.state == "failing" { Urgency::Failure } else { Urgency::Warning };
    (urgency, Row { status, name: job.name.clone(), href: job_link(&job.name), text, next: "View job" })
}

/// The last failed tasks. Similar failures share a row, which links to the newest.
fn failures(cluster: &Cluster) -> Vec<Row> {
    fn kind(task: &Task) -> [&str; 5] {
        let [reason, message] = [&task.reason, &task.message].map(|text| text.as_deref().unwrap_or_default());
        [&task.framework_id, &task.name, &task.state, reason, message]
    }
    let mut alike: Vec<(&Task, usize)> = Vec::new();
    for task in &cluster.failures {
        match alike.iter_mut().find(|(newest, _)| kind(newest) == kind(task)) {
            Some((_, times)) => *times += 1,
            None => alike.push((task, 1)),
        }
    }
    let row = |(task, times): (&Task, usize)| {
        let why = task.cause();
        Row {
            status: Status::of_task(&task.state, None),
            name: task_name(task),
            href: task_link(&task.framework_id, &task.id),
            text: if times > 1 { format!("{why} ({times} times)") } else { why.to_owned() },
            next: "Log and files",
        }
    };
    alike.into_iter().map(row).collect()
}

/// Colour of the role at this index.
fn colour(at: usize) -> &'static str {
    COLOURS[at.min(COLOURS.len() - 1)]
}

fn capacities(cluster: &Cluster) -> Vec<Capacity> {
    let all = [
        capacity(cluster, "Cpus", |amounts| amounts.cpus, number),
        capacity(cluster, "Memory", |amounts| amounts.mem, megabytes),
        capacity(cluster, "Gpus", |amounts| amounts.gpus, number),
    ];
    all.into_iter().flatten().collect()
}

/// A resource, if the cluster has any of it.
fn capacity(
    cluster: &Cluster,
    name: &'static str,
    of: impl Fn(&Amounts) -> f64,
    write: impl Fn(f64) -> String,
) -> Option<Capacity> {
    let (total, used, offered) = (of(&cluster.total), of(&cluster.used), of(&cluster.offered));
    let roles = cluster.roles.iter().enumerate().map(|(at, role)| (colour(at), of(&role.used)));
    (total > 0.0).then(|| Capacity {
        name,
        used: format!("{} of {} used", write(used), write(total)),
        free: format!("{} offered, {} free", write(offered), write((total - used - offered).max(0.0))),
        shares: side_by_side(roles.chain([("", offered)]), total),
    })
}

fn side_by_side(parts: impl Iterator<Item = (&'static str, f64)>, whole: f64) -> Vec<Share> {
    let mut before = 0.0;
    let mut shares = Vec::new();
    for (class, amount) in parts.filter(|(_, amount)| *amount > 0.0) {
        shares.push(Share { class, from: width(share(before, whole)), width: width(share(amount, whole)) });
        before += amount;
    }
    shares
}

fn columns(cluster: &Cluster) -> Vec<Column> {
    let fill = &cluster.fill;
    let most = fill.tenths.iter().copied().max().unwrap_or(0).max(1);
    let tenth = |(at, agents): (usize, &usize)| Column {
        href: link("/ui/agents", &[("sort", "mem")]),
        title: format!(
            "{} with {} to {} % of their memory allocated",
            counted(*agents, "agent", "agents"),
            at * 10,
            at * 10 + 10
        ),
        top: count(*agents),
        label: (at * 10 + 10).to_string(),
        parts: vec![upward("s2", 0.0, count_share(*agents, most))],
    };
    let names: Vec<&str> = cluster.roles.iter().map(|role| role.name.as_str()).collect();
    let tenths = fill.tenths.iter().enumerate().map(tenth);
    tenths.chain(fill.agents.iter().flatten().map(|agent| column(agent, &names))).collect()
}

/// A segment of a column. SVG coordinates begin at the top.
fn upward(class: &'static str, from: f64, height: f64) -> Share {
    Share { class, from: width((1.0 - from - height).max(0.0)), width: width(height) }
}

/// The part of a host name or address that distinguishes it from others.
fn short_name(hostname: &str) -> &str {
    let parts = ['.', ':'];
    let part = match hostname.parse::<IpAddr>() {
        Ok(_) => hostname.rsplit(parts).next(),
        Err(_) => hostname.split(parts).next(),
    };
    part.unwrap_or_default()
}

fn column(agent: &FilledAgent, roles: &[&str]) -> Column {
    let total = agent.total.mem;
    let mut before = 0.0;
    let mut parts = Vec::new();
    let used = agent.roles.iter().map(|(role, amount)| {
        let at = roles.iter().position(|known| known == role).unwrap_or(COLOURS.len());
        (colour(at), *amount)
    });
    for (class, amount) in used.chain([("", agent.offered.mem)]).filter(|(_, amount)| *amount > 0.0) {
        let height = share(amount, total);
        parts.push(upward(class, before, height));
        before += height;
    }
    let is_away = agent.state != "active";
    let mem = megabytes_of(agent.used.mem, total);
    let cpus = number_of(agent.used.cpus, agent.total.cpus);
    Column {
        href: agent_link(&agent.id),
        title: format!("{}{}: {mem}, {cpus} cpus", agent.hostname, if is_away { ", away" } else { "" }),
        top: if is_away { "away".to_owned() } else { format!("{:.0}", share(agent.used.mem, total) * 100.0) },
        label: short_name(&agent.hostname).to_owned(),
        parts,
    }
}

#[cfg(test)]
mod tests;
