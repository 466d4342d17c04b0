//! `/ui/cluster`: overview of the cluster with the items that need attention and its utilisation.

mod hosts;
mod problems;
mod stacks;

use std::net::IpAddr;
use std::time::Duration;

use askama::Template;
use axum::response::Response;
use client::delegated::RequestError;
use http::StatusCode;
use model::overview::{ALL_STACKS, Amounts, AppRow, Apps, Cluster, FilledAgent, Jobs, Task};
use model::problems::Problem;
use tokio::sync::oneshot;

use super::app_problems::AppProblems;
use super::app_state::{self, ticks};
use super::{agent_link, app_link, link, stack_link, task_link, task_name};
use crate::amounts::{count, count_share, counted, megabytes, megabytes_of, number, number_of, share, width};
use crate::frame::{Frame, NavItem, error_page, page};
use crate::parts::{Status, Time, UsageBar};
use crate::prose::{self, Prose};
use crate::roles::Roles;
use crate::session::PageRequest;

/// CSS classes of the colours for roles; all further roles share the last one.
const COLOURS: [&str; 3] = ["s1", "s2", "s3"];
/// Up to this many agents are listed in a table. With more, a chart has a column for each.
const FEW_AGENTS: usize = 4;
/// Timeout for the master. The short one applies if Marathon has no connection to it.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
const SHORT_TIMEOUT: Duration = Duration::from_secs(1);
/// Maximum numbers of listed items.
const MAX_DEPLOYMENTS: usize = 10;
const MAX_PROBLEMS: usize = 30;
/// The query for counts without rows.
const STACK_COUNTS: [(&str, &str); 2] = [("stack", ALL_STACKS), ("limit", "0")];

/// An item that needs attention, or a task that failed.
struct Row {
    status: Status,
    name: String,
    href: String,
    text: Prose,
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

/// A segment of a bar.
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
    hosts: Vec<hosts::HostRow>,
    stacks: stacks::Stacks,
}

/// The counts of all apps and of each stack's, and the apps with a deployment in progress.
/// `None` if the console has no Marathon.
async fn apps(request: &PageRequest) -> Option<Result<Apps, RequestError>> {
    request.console.settings.marathon.as_ref()?;
    let mut counts = app_state::read(request, &STACK_COUNTS).await;

    // Each such request goes through all apps, so this one is made only if it has rows.
    if let Ok(counts) = &mut counts
        && counts.counts.deploying > 0
    {
        let limit = MAX_DEPLOYMENTS.to_string();
        match app_state::read(request, &[("state", "deploying"), ("limit", limit.as_str())]).await {
            Ok(deploying) => counts.apps = deploying.apps,
            Err(why) => return Some(Err(why)),
        }
    }
    Some(counts)
}

/// The counts of all jobs and of each stack's. `None` if the console has no Chronos.
async fn jobs(request: &PageRequest) -> Option<Result<Jobs, RequestError>> {
    request.console.settings.chronos.as_ref()?;
    Some(super::jobs::read(request, &STACK_COUNTS).await)
}

pub async fn show(request: PageRequest) -> Response {
    let (report_outage, outage) = oneshot::channel();
    let scheduler_reads = async {
        let (apps, jobs) = tokio::join!(apps(&request), jobs(&request));
        let problem = apps.iter().flatten().find_map(|apps| apps.problem.clone());
        if problem.is_some() {
            _ = report_outage.send(());
        }
        (apps, jobs, problem)
    };

    let master = request.master();
    let read = async |timeout| {
        tokio::join!(master.get_within::<Cluster>("/overview", timeout), problems::load(&request, timeout))
    };
    // If Marathon can't reach the master, it will probably not answer here either.
    let master_reads = async {
        tokio::select! {
            answers = Box::pin(read(REQUEST_TIMEOUT)) => answers,
            Ok(()) = outage => Box::pin(read(SHORT_TIMEOUT)).await,
        }
    };
    let ((apps, jobs, problem), (cluster, problems)) = tokio::join!(scheduler_reads, master_reads);

    match cluster {
        Ok(cluster) => {
            let problems = AppProblems(problems);
            let (roles, hosts, stacks) = tokio::join!(
                Roles::load(&request),
                Box::pin(hosts::read(&request, &cluster)),
                Box::pin(stacks::read(&request, apps.as_ref(), jobs.as_ref(), &problems))
            );
            let mut frame = Frame::new(&request, NavItem::Cluster, "");
            let stacks = frame.optional_part("The stacks", stacks);
            let frame = Frame { as_data: "GET /overview".to_owned(), ..frame.with_roles(roles) };
            page(
                StatusCode::OK,
                &ClusterPage { hosts, stacks, ..ClusterPage::new(frame, &cluster, &problems.0, apps, jobs) },
            )
        }
        Err(why) => {
            // The console also works without a master. Marathon knows since when there is none.
            let problem = problem.map(|problem| format!("Apps: {problem}"));
            let critical =
                problems.iter().filter(|problem| problem.is_critical()).map(|problem| format!("{problem}."));
            let problem = problem.or_else(|| critical.reduce(|joined, next| format!("{joined} {next}")));
            let why = problem.map_or(why, |why| RequestError::Refused(StatusCode::SERVICE_UNAVAILABLE, why));
            error_page(&request, NavItem::Cluster, "cluster", &why)
        }
    }
}

impl<'a> ClusterPage<'a> {
    /// The first step of adding an agent. Only `tepui server`, which stores images, has join tokens.
    fn join_command(&self) -> Prose {
        if self.frame.has_images {
            return prose::command("tepui token create agent");
        }
        prose::command(&format!("tepui agent --master={}", model::text::shell_word(&self.cluster.address)))
    }

    /// The number of agents that the totals leave out.
    fn idle_agents(&self) -> usize {
        let agents = &self.cluster.agents;
        (agents.active + agents.disconnected + agents.recovered + agents.unreachable)
            .saturating_sub(self.cluster.working.agents)
    }

    pub fn new(
        mut frame: Frame,
        cluster: &'a Cluster,
        problems: &[Problem],
        apps: Option<Result<Apps, RequestError>>,
        jobs: Option<Result<Jobs, RequestError>>,
    ) -> Self {
        let problem_count = problems.iter().filter(|problem| !problem.is_advice()).count();
        let mut deploying = Vec::new();
        match apps {
            Some(Ok(apps)) => {
                frame.failing_apps = apps.counts.attention;
                deploying = apps.apps;
            }
            Some(Err(why)) => frame.notes.push(missing_list("Marathon", "Apps", &why)),
            None => {}
        }
        match jobs {
            Some(Ok(jobs)) => frame.failing_jobs = jobs.counts.attention,
            Some(Err(why)) => frame.notes.push(missing_list("Chronos", "Jobs", &why)),
            None => {}
        }

        let tasks: usize = cluster.tasks.values().sum();
        frame.title = match problem_count {
            0 => "Everything runs as it should".to_owned(),
            1 => "1 thing needs attention".to_owned(),
            _ => format!("{} things need attention", count(problem_count)),
        };
        frame.cluster = cluster.cluster.clone().unwrap_or_default();

        let agents = cluster.fill.agents.as_deref().unwrap_or_default();
        ClusterPage {
            summary: format!(
                "{} on {}.",
                counted(tasks, "task", "tasks"),
                counted(cluster.agents.active, "agent", "agents")
            ),
            more: problems.len().saturating_sub(MAX_PROBLEMS),
            problems: problems
                .iter()
                .take(MAX_PROBLEMS)
                .map(|problem| problems::row(problem, &frame.roles))
                .collect(),
            cluster,
            few_agents: if agents.len() > FEW_AGENTS { &[] } else { agents },
            deploying,
            failures: failures(cluster),
            hosts: Vec::new(),
            stacks: stacks::Stacks::default(),
            frame,
        }
    }
}

/// Why the apps or jobs of a scheduler are missing.
fn missing_list(scheduler: &str, page_name: &str, why: &RequestError) -> String {
    match why {
        RequestError::Unauthorized => {
            format!("{scheduler} needs other credentials: open {page_name} to sign in there.")
        }
        why => format!("The {} can't be shown. {}", page_name.to_lowercase(), why.text()),
    }
}

/// The last failed tasks. Similar failures share a row, which links to the newest.
fn failures(cluster: &Cluster) -> Vec<Row> {
    fn kind(task: &Task) -> [&str; 5] {
        let [reason, message] = [&task.reason, &task.message].map(|text| text.as_deref().unwrap_or_default());
        [&task.framework_id, &task.name, &task.state, reason, message]
    }
    let mut groups: Vec<(&Task, usize)> = Vec::new();
    for task in &cluster.failures {
        match groups.iter_mut().find(|(newest, _)| kind(newest) == kind(task)) {
            Some((_, times)) => *times += 1,
            None => groups.push((task, 1)),
        }
    }
    let row = |(task, times): (&Task, usize)| {
        let why = super::task::cause(task);
        Row {
            status: Status::of_task(&task.state, None),
            name: task_name(task),
            href: task_link(&task.framework_id, &task.id),
            text: prose::message(&if times > 1 { format!("{why} ({times} times)") } else { why }),
            next: "Log and files",
        }
    };
    groups.into_iter().map(row).collect()
}

/// Colour of the role at this index.
fn colour(index: usize) -> &'static str {
    COLOURS[index.min(COLOURS.len() - 1)]
}

fn capacities(cluster: &Cluster) -> Vec<Capacity> {
    let resources = [
        capacity(cluster, "CPUs", |amounts| amounts.cpus, number),
        capacity(cluster, "Memory", |amounts| amounts.mem, megabytes),
        capacity(cluster, "GPUs", |amounts| amounts.gpus, number),
    ];
    resources.into_iter().flatten().collect()
}

/// A resource, if the cluster has any of it.
fn capacity(
    cluster: &Cluster,
    name: &'static str,
    amount_of: impl Fn(&Amounts) -> f64,
    display: impl Fn(f64) -> String,
) -> Option<Capacity> {
    let total = amount_of(&cluster.working.total);
    let used = amount_of(&cluster.working.used);
    let held = amount_of(&cluster.working.held);
    let holds = if held > 0.0 { format!("{} held, ", display(held)) } else { String::new() };
    // The roles' amounts include the other agents.
    let scale = share(used, amount_of(&cluster.used));
    let roles =
        cluster.roles.iter().enumerate().map(|(at, role)| (colour(at), amount_of(&role.used) * scale));
    (amount_of(&cluster.total) > 0.0).then(|| Capacity {
        name,
        used: format!("{} of {} requested", display(used), display(total)),
        free: format!("{holds}{} left for new tasks", display((total - used - held).max(0.0))),
        shares: side_by_side(roles, total),
    })
}

/// Lays out amounts, each with its CSS class, as adjacent segments of a bar of size `whole`.
fn side_by_side(parts: impl Iterator<Item = (&'static str, f64)>, whole: f64) -> Vec<Share> {
    let mut offset = 0.0;
    let mut shares = Vec::new();
    for (class, amount) in parts.filter(|(_, amount)| *amount > 0.0) {
        shares.push(Share { class, from: width(share(offset, whole)), width: width(share(amount, whole)) });
        offset += amount;
    }
    shares
}

/// The chart's columns: the master's counts of agents per tenth of allocated memory, then the agents that it lists singly.
fn columns(cluster: &Cluster) -> Vec<Column> {
    let fill = &cluster.fill;
    let tallest = fill.tenths.iter().copied().max().unwrap_or(0).max(1);
    let tenth = |(index, agents): (usize, &usize)| Column {
        href: link("/ui/agents", &[("sort", "mem")]),
        title: format!(
            "{} with {} to {} % of their memory requested",
            counted(*agents, "agent", "agents"),
            index * 10,
            index * 10 + 10
        ),
        top: count(*agents),
        label: (index * 10 + 10).to_string(),
        parts: vec![upward("s2", 0.0, count_share(*agents, tallest))],
    };
    let names: Vec<&str> = cluster.roles.iter().map(|role| role.name.as_str()).collect();
    let tenths = fill.tenths.iter().enumerate().map(tenth);
    tenths.chain(fill.agents.iter().flatten().map(|agent| column(agent, &names))).collect()
}

/// A segment of a column. SVG coordinates begin at the top.
fn upward(class: &'static str, bottom: f64, height: f64) -> Share {
    Share { class, from: width((1.0 - bottom - height).max(0.0)), width: width(height) }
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

/// An agent's column: its memory stacked by role. The order of `roles` gives the colours.
fn column(agent: &FilledAgent, roles: &[&str]) -> Column {
    let total = agent.total.mem;
    let mut stacked_height = 0.0;
    let mut parts = Vec::new();
    let used = agent.roles.iter().map(|(role, amount)| {
        let index = roles.iter().position(|name| name == role).unwrap_or(COLOURS.len());
        (colour(index), *amount)
    });
    for (class, amount) in used.filter(|(_, amount)| *amount > 0.0) {
        let height = share(amount, total);
        parts.push(upward(class, stacked_height, height));
        stacked_height += height;
    }
    let is_away = agent.state != "active";
    let mem = megabytes_of(agent.used.mem, total);
    let cpus = number_of(agent.used.cpus, agent.total.cpus);
    Column {
        href: agent_link(&agent.id),
        title: format!("{}{}: {mem}, {cpus} CPUs", agent.hostname, if is_away { ", away" } else { "" }),
        top: if is_away { "away".to_owned() } else { format!("{:.0}", share(agent.used.mem, total) * 100.0) },
        label: short_name(&agent.hostname).to_owned(),
        parts,
    }
}

#[cfg(test)]
mod tests;
