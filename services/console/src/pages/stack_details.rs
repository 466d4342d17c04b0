//! The parts of a stack's page that the overviews of its apps and jobs lack: URLs, ports, releases, log and history.

use std::collections::{BTreeMap, BTreeSet};

use api::published::Published;
use api::stored_logs::{LogQuery, StoredTask};
use client::delegated::RequestError;
use client::stack_apps::{StackApps, history, ports_of, stopped_count};
use client::{AddressList, App, History, WithJson, escape};
use futures_util::future::join_all;
use model::overview::{Apps, Jobs, Task};
use model::releases::ReleaseSummary;
use model::stack_restores::StackRestore;
use model::stacks::{StackList, StackRecord, StackResult};
use model::text::shell_word;
use stack::read::rollback_target::Standing;

use super::app_log::{self, MAX_TASKS, MergedLog};
use super::service_names::ServiceNames;
use super::{app_state, is_web_url, link};
use crate::activities::Refusal;
use crate::instance_names::InstanceNames;
use crate::roles::Roles;
use crate::session::PageRequest;
use crate::user_servers::UserServers;

pub struct Details {
    pub ports: Vec<PortRow>,
    pub urls: Vec<UrlRow>,
    pub waits: Vec<super::stack_hosts::HostWait>,
    pub losses: Vec<(String, crate::prose::Prose)>,
    /// The last deployed first.
    pub releases: Vec<ReleaseSummary>,
    /// Newest first.
    pub history: Vec<StackResult>,
    steps: Vec<StackResult>,
    /// `None` if it is unknown.
    pub standing: Option<Standing>,
    /// The user whose command is changing the stack.
    pub changed_by: Option<String>,
    /// The restore that is unfinished, or that was the last change.
    pub restore: Option<StackRestore>,
    /// Whether an app can be started again.
    pub has_stopped: bool,
    pub has_started: bool,
    pub names: ServiceNames,
}

pub struct PortRow {
    pub app: String,
    pub port: Published,
    pub hosts: String,
}

pub struct UrlRow {
    pub app: String,
    pub url: String,
}

/// The URLs at which the ingress serves a stack's apps.
pub async fn urls(request: &PageRequest, stack: &str) -> Result<Vec<UrlRow>, RequestError> {
    let path = link("/overview/addresses", &[("stack", stack)]);
    let lists: BTreeMap<String, AddressList> = request.marathon()?.get(&path).await?;

    let mut rows = Vec::new();
    for (app, list) in lists {
        for address in list.addresses {
            if is_web_url(&address.url) && address.routed_to.is_empty() {
                rows.push(UrlRow { app: app.clone(), url: address.url });
            }
        }
    }
    Ok(rows)
}

/// The apps of a stack with their instances.
pub async fn apps(request: &PageRequest, stack: &str) -> Result<Vec<WithJson<App>>, RequestError> {
    Ok(request.marathon()?.get::<WithJson<StackApps>>(&StackApps::path_of(stack)).await?.typed.apps)
}

/// One row for each port that an app publishes, with the hosts that serve it.
fn port_rows(app: &WithJson<App>) -> Vec<PortRow> {
    let mut ports = BTreeSet::<Published>::new();
    for instance in &app.tasks {
        ports.extend(ports_of(app, Some(instance)));
    }
    // `None` adds the ports that the definition gives without any instance.
    ports.extend(ports_of(app, None));

    let mut rows = Vec::new();
    for port in ports {
        let serving = app.tasks.iter().filter(|instance| ports_of(app, Some(instance)).contains(&port));
        let hosts = serving.map(|instance| instance.host.as_str()).collect::<Vec<_>>().join(", ");
        let hosts = match port.address {
            None => "every agent".to_owned(),
            Some(address) if address.is_unspecified() || hosts.is_empty() => hosts,
            Some(address) => format!("{address} of {hosts}"),
        };
        rows.push(PortRow { app: app.id.clone(), port, hosts });
    }
    rows
}

impl Details {
    pub fn new(apps: &[WithJson<App>], record: &StackRecord) -> Details {
        let mut ports = Vec::new();
        for app in apps {
            ports.extend(port_rows(app));
        }

        let is_current = |restore: &StackRestore| {
            !restore.is_finished
                || record.last_result.as_ref().is_some_and(|result| result.message == restore.outcome())
        };
        Details {
            ports,
            restore: record.restore.as_deref().cloned().filter(is_current),
            urls: Vec::new(),
            waits: Vec::new(),
            losses: Vec::new(),
            names: ServiceNames::new(record),
            releases: record.releases.clone(),
            history: history(record, apps),
            steps: record.steps.clone(),
            standing: record
                .running_release()
                .map(|release| Standing { running: Some(release.number), target: None }),
            changed_by: record
                .lease
                .as_ref()
                .filter(|lease| lease.expires > crate::time::now())
                .map(|lease| lease.user.clone()),
            has_stopped: apps.iter().any(|app| stopped_count(app).is_some()),
            has_started: apps.iter().any(|app| stopped_count(app).is_none()),
        }
    }

    pub fn is_restoring(&self) -> bool {
        self.restore.as_ref().is_some_and(|restore| !restore.is_finished)
    }

    /// Whether a release is known to run.
    pub fn runs(&self, release: &ReleaseSummary) -> bool {
        self.standing.is_some_and(|standing| standing.running == Some(release.number))
    }

    pub fn runs_no_release(&self) -> bool {
        self.changed_by.is_none() && self.standing.is_some_and(|standing| standing.running.is_none())
    }

    /// The release of the button for a rollback.
    pub fn rollback_target(&self) -> Option<u64> {
        self.standing?.target
    }

    /// Whether that release is deployed already, by a rollback that was interrupted.
    pub fn resumes_rollback(&self) -> bool {
        self.standing.is_some_and(|standing| standing.target == standing.running)
    }

    /// The last stop, start or restart, if no deploy has followed it.
    pub fn last_step(&self) -> Option<&StackResult> {
        let last_deploy = self.history.first().map_or(0.0, |result| result.time);
        self.steps.iter().filter(|step| step.time > last_deploy).max_by(|a, b| a.time.total_cmp(&b.time))
    }

    /// The results of deploys, with the stops and starts between them, newest first.
    pub fn all_changes(&self) -> Vec<&StackResult> {
        let mut changes = Vec::from_iter(self.history.iter().chain(&self.steps));
        changes.sort_by(|a, b| b.time.total_cmp(&a.time));
        changes
    }
}

/// Compares a stack with its releases, which only its editors may read.
pub async fn standing(request: &PageRequest, record: &StackRecord) -> Result<Standing, RequestError> {
    let servers = UserServers::of(request)?;
    let record = record.clone();
    let work = async move || Box::pin(Standing::fetch(&servers.clients().await?, record)).await;
    Ok(request.console.activities.preview(work).await?.0)
}

pub async fn require_editor(request: &PageRequest, stack: &str) -> Result<(), RequestError> {
    if Roles::load(request).await.may_edit(stack) {
        return Ok(());
    }
    let Refusal(status, why) = Refusal::needs_editor(&format!("/{stack}"));
    Err(RequestError::Refused(status, why))
}

/// The record of a stack, if the user may view it.
pub async fn record(request: &PageRequest, stack: &str) -> Option<StackRecord> {
    let path = format!("/stacks?name={}", escape(stack));
    let list = request.master().get::<StackList>(&path).await.ok()?;
    list.stacks.into_iter().find(|record| record.name == stack)
}

/// The latest output of the apps and of each job's last run, or a page of the stack's stored log. If there are too many
/// tasks for the former, failing services come first.
pub async fn log(
    request: &PageRequest,
    stack: &str,
    apps: &[WithJson<App>],
    rows: &Apps,
    jobs: &Jobs,
) -> MergedLog {
    if app_log::wants_stored(request) {
        let query = LogQuery { stack: Some(stack.to_owned()), ..LogQuery::default() };
        let names = InstanceNames::new(apps.iter().map(|app| &app.typed));
        let label = |task: &StoredTask| {
            names.get(&task.id).unwrap_or_else(|| {
                format!("{} {}", task.service().rsplit('/').next().unwrap_or_default(), task.short_id())
            })
        };
        return app_log::read_stored(request, query, &label).await;
    }

    let is_fine = |app: &App| rows.apps.iter().all(|row| row.id != app.id || row.headline.is_empty());
    let mut apps: Vec<&App> = apps.iter().map(|app| &app.typed).collect();
    apps.sort_by_cached_key(|app| is_fine(app));
    let mut app_requests = Vec::new();
    for (index, app) in apps.into_iter().enumerate() {
        let includes_ended = index < MAX_TASKS && (app.tasks.is_empty() || !is_fine(app));
        app_requests.push(app_tasks(
            request,
            rows.framework_id.as_deref().unwrap_or_default(),
            app,
            includes_ended,
        ));
    }

    let mut shown_jobs: Vec<_> = jobs.jobs.iter().collect();
    shown_jobs.sort_by_key(|job| job.failures == 0);
    shown_jobs.truncate(MAX_TASKS);
    let failed_count = shown_jobs.partition_point(|job| job.failures > 0);
    let chronos_id = jobs.framework_id.as_deref().unwrap_or_default();
    let job_requests: Vec<_> =
        shown_jobs.iter().map(|job| last_run(request, chronos_id, &job.name)).collect();

    let (tasks_by_app, last_runs) = tokio::join!(join_all(app_requests), join_all(job_requests));
    let mut services: Vec<Vec<(String, Task)>> = last_runs.into_iter().map(Vec::from_iter).collect();
    // The order is: failing jobs, apps, other jobs.
    services.splice(failed_count..failed_count, tasks_by_app);

    // One task of each service, before the second of any.
    let mut tasks: Vec<_> = services.into_iter().flat_map(|tasks| tasks.into_iter().enumerate()).collect();
    tasks.sort_by_key(|(rank, _)| *rank);
    let tasks = tasks.into_iter().map(|(_, task)| task).collect();
    app_log::read_tasks(request, tasks, &format!("tepui compose -p {} logs", shell_word(stack))).await
}

/// The tasks of an app for the stack's log, each labelled with the service's name.
async fn app_tasks(
    request: &PageRequest,
    framework: &str,
    app: &App,
    includes_ended: bool,
) -> Vec<(String, Task)> {
    let overview =
        if includes_ended { app_state::read(request, &[("id", &app.id)]).await.ok() } else { None };
    let details = overview.and_then(|overview| overview.details).unwrap_or_default();
    let mut tasks = app_log::tasks_of(framework, app, &details);
    let service = app.id.rsplit('/').next().unwrap_or_default();
    let names = InstanceNames::new([app]);
    for (label, task) in &mut tasks {
        *label = names.get(&task.id).unwrap_or_else(|| format!("{service} {label}"));
    }
    tasks
}

/// The task of a job's last run that had one, labelled with the job's name.
async fn last_run(request: &PageRequest, framework: &str, job: &str) -> Option<(String, Task)> {
    let path = format!("/v1/scheduler/job/history/{}", escape(job));
    let history: WithJson<History> = request.chronos().ok()?.get(&path).await.ok()?;
    let task = history.runs.iter().find_map(|run| run.task.as_ref())?;
    Some((job.to_owned(), app_log::locate(framework, &App::default(), &task.id, &task.agent)))
}
