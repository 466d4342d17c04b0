//! `/ui/task/{framework}/{task}`: a task with its history, resource usage, logs and files.

use std::time::Duration;

use askama::Template;
use axum::extract::Path;
use axum::response::Response;
use client::delegated::RequestError;
use client::{ExecutorUsage, Statistics};
use http::StatusCode;
use model::overview::Task;
use model::text::shell_word;
use sdk::http::HttpError;
use security::access::PATH_LABEL;
use wire::query::encode;

use super::app_log::{self, MergedLog};
use super::files::{self, Files, Log};
use super::{agent_link, app_link, app_of, framework_link, job_link, link, task_link, task_name};
use crate::amounts::{bytes, megabytes, number};
use crate::frame::{Frame, NavItem, error_page, page};
use crate::instance_names::InstanceNames;
use crate::labels::Labels;
use crate::log_text::plain;
use crate::parts::{Status, Time, UsageBar};
use crate::session::PageRequest;
use crate::time;

/// Timeout for the agent's statistics, which are optional.
pub const STATISTICS_TIMEOUT: Duration = Duration::from_millis(700);

/// A task in a list.
pub struct TaskRow {
    pub id: String,
    pub name: String,
    pub href: String,
    pub status: Status,
    pub agent: String,
    pub agent_href: String,
    pub cpus: String,
    pub mem: String,
    /// Empty if the agent was not asked, or hasn't answered.
    pub mem_used: String,
    pub age: Time,
    pub disk: Option<String>,
    pub processes: Option<String>,
}

impl TaskRow {
    pub fn new(task: &Task, now: f64) -> TaskRow {
        TaskRow {
            id: task.id.clone(),
            name: task_name(task),
            href: task_link(&task.framework_id, &task.id),
            status: Status::of_task(&task.state, task.healthy),
            agent: task.hostname.as_ref().unwrap_or(&task.agent_id).clone(),
            agent_href: agent_link(&task.agent_id),
            cpus: number(task.resources.cpus),
            mem: megabytes(task.resources.mem),
            mem_used: String::new(),
            age: if task.began > 0.0 { Time::age(task.began, now) } else { Time::unknown() },
            disk: None,
            processes: None,
        }
    }

    /// Adds what its container uses.
    #[must_use]
    pub fn using(mut self, container: &ExecutorUsage) -> TaskRow {
        if let Some(used) = memory_use(&container.statistics) {
            self.mem_used = megabytes(used);
        }
        self.disk = container.tepui_disk_bytes.map(|size| bytes(size as f64));
        self.processes = container.tepui_processes.map(|count| count.to_string());
        self
    }
}

/// Why a task is in its state: its message, or else Mesos' reason in words.
pub fn cause(task: &Task) -> String {
    match task.cause().strip_prefix("REASON_") {
        Some(reason) => reason.to_lowercase().replace('_', " ").replace("slave", "agent"),
        None => plain(task.cause()),
    }
}

fn to_megabytes(bytes: u64) -> f64 {
    bytes as f64 / 1024.0 / 1024.0
}

/// Memory in use, in MB.
fn memory_use(statistics: &Statistics) -> Option<f64> {
    statistics.mem_total_bytes.map(to_megabytes)
}

#[derive(Template)]
#[template(path = "task.html")]
pub struct TaskPage {
    frame: Frame,
    task: Task,
    status: Status,
    why: String,
    agent_href: String,
    /// Addresses, each with the name of its network if that has one.
    addresses: Vec<(String, String)>,
    /// Breadcrumbs: names and addresses of the pages above this one.
    crumbs: [(String, String); 2],
    uses: Vec<(&'static str, UsageBar)>,
    now: f64,
    /// The end of each file, unless `log` is a page of the stored log.
    logs: Result<Vec<Log>, String>,
    log: MergedLog,
    directory: String,
    dir_up: Option<String>,
    files: Result<Files, String>,
    /// Links to stdout, stderr and both: text, address, and whether it is the current one.
    streams: [(&'static str, String, bool); 3],
    /// Address of a shell in the task's container; empty if it has none.
    terminal: String,
    /// Command that shows the log in a terminal.
    command: String,
}

/// Requests a task from the master.
pub async fn find(request: &PageRequest, framework: &str, id: &str) -> Result<Task, RequestError> {
    let path = link("/overview/task", &[("task_id", id), ("framework_id", framework)]);
    request.master().get(&path).await
}

pub async fn show(request: PageRequest, Path((framework, id)): Path<(String, String)>) -> Response {
    let mut task = match find(&request, &framework, &id).await {
        Ok(task) => task,
        Err(why) => return error_page(&request, NavItem::Other, "task", &why),
    };

    let directory = request.parameter("folder").unwrap_or_default().to_owned();
    let file = request.parameter("file").unwrap_or_default().to_owned();
    let read_logs = async {
        if app_log::wants_stored(&request) {
            return (Ok(Vec::new()), app_log::read_task(&request, &task).await);
        }
        let logs = files::logs(&request, &task, &file).await;
        let log = MergedLog::before(&request, &task, logs.as_deref().unwrap_or_default());
        (logs, log)
    };
    let ((logs, log), files, container, name) = tokio::join!(
        Box::pin(read_logs),
        files::list(&request, &task, &directory),
        container(&request, &task),
        Box::pin(InstanceNames::fetch_name(&request, &task.id)),
    );

    if task.state == "TASK_RUNNING"
        && files.is_err()
        && super::agents::silent(&request).await.contains(&task.agent_id)
    {
        "TASK_UNREACHABLE".clone_into(&mut task.state);
    }

    let name = name.unwrap_or_else(|| task_name(&task));
    let title = format!("{name} on {}", task.hostname.as_deref().unwrap_or("a lost agent"));
    let data = link("/overview/task", &[("task_id", &id), ("framework_id", &framework)]);
    let agent_data = AgentData { directory, file, logs, files, container };
    let frame = Frame::load(&request, NavItem::Other, title, format!("GET {data}")).await;
    page(StatusCode::OK, &TaskPage { log, ..TaskPage::new(frame, task, agent_data, time::now()) })
}

/// Requests the task's container from its agent; none after a timeout.
async fn container(request: &PageRequest, task: &Task) -> Option<ExecutorUsage> {
    let (agent, container) = (encode(&task.agent_id), encode(container_id(task)));
    let path = format!("/agent/{agent}/containers?container_id={container}");
    let containers = request.master().get_within::<Vec<ExecutorUsage>>(&path, STATISTICS_TIMEOUT).await;
    containers.ok()?.into_iter().next()
}

/// Why a request to an agent has failed. The error itself names the master that passes it on, or Mesos' path of a sandbox.
pub fn agent_failure(why: &RequestError) -> String {
    match why {
        RequestError::Refused(StatusCode::NOT_FOUND, text) if text.contains("/executors/") => {
            "Its agent has no such file. The task may never have started, or its files were cleaned up."
                .to_owned()
        }
        RequestError::Unreachable(HttpError::Late { .. }) => "The agent didn't answer in time.".to_owned(),
        _ => why.text(),
    }
}

/// Data from the task's agent.
pub struct AgentData {
    pub directory: String,
    /// The selected log file; empty for both streams.
    pub file: String,
    pub logs: Result<Vec<Log>, RequestError>,
    pub files: Result<Files, RequestError>,
    pub container: Option<ExecutorUsage>,
}

impl TaskPage {
    pub fn new(mut frame: Frame, task: Task, agent_data: AgentData, now: f64) -> TaskPage {
        let here = task_link(&task.framework_id, &task.id);
        let stream = |text, name| (text, link(&here, &[("file", name)]), agent_data.file == name);
        let dir_up = agent_data.directory.rsplit_once('/').map_or("", |(up, _)| up);
        let dir_up = (!agent_data.directory.is_empty()).then(|| link(&here, &[("folder", dir_up)]));
        let container = agent_data.container.as_ref();
        let terminal = if may_edit(&frame, &task) { terminal(&task) } else { String::new() };

        let crumbs;
        (frame.nav_item, crumbs) = breadcrumbs(&frame.schedulers, &task);
        TaskPage {
            frame,
            status: Status::of_task(&task.state, task.healthy),
            why: match task.state.as_str() {
                // A running task needs no reason.
                "TASK_RUNNING" => plain(task.message.as_deref().unwrap_or_default()),
                _ => cause(&task),
            },
            agent_href: agent_link(&task.agent_id),
            crumbs,
            addresses: addresses(&task, container),
            uses: container.map(|container| uses(&container.statistics, &task, now)).unwrap_or_default(),
            now,
            logs: agent_data.logs.map_err(|why| agent_failure(&why)),
            log: MergedLog::default(),
            directory: agent_data.directory,
            dir_up,
            files: agent_data.files.map_err(|why| agent_failure(&why)),
            streams: [stream("Both", ""), stream("stdout", "stdout"), stream("stderr", "stderr")],
            terminal,
            // Frameworks choose the ids of their tasks, so an id in a copied command must not run anything.
            command: format!("tepui task logs {}", shell_word(&task.id)),
            task,
        }
    }

    fn labels(&self) -> Labels {
        let labels = self.task.details.iter().flat_map(|details| &details.labels);
        let labels = labels.map(|label| (label.name.clone(), label.value.clone().unwrap_or_default()));
        let is_masked = !self.frame.roles.may_see_passwords(access_path(&self.task).unwrap_or("/"));
        Labels::new(labels.collect(), is_masked)
    }
}

/// Breadcrumbs of a task: its app or job if this console shows them, or else its framework. The first argument has the
/// framework IDs of Marathon and Chronos, each empty if unknown.
fn breadcrumbs([marathon_id, chronos_id]: &[String; 2], task: &Task) -> (NavItem, [(String, String); 2]) {
    let belongs_to = |framework: &String| !framework.is_empty() && *framework == task.framework_id;
    let (nav_item, list_title, href, owner) = if belongs_to(marathon_id)
        && let Some(app) = app_of(&task.id)
    {
        let owner = (app.trim_start_matches('/').to_owned(), app_link(&app));
        (NavItem::Apps, "Apps", "/ui/apps", owner)
    } else if belongs_to(chronos_id)
        && let Some(job) = task.name.strip_prefix("ChronosTask:")
    {
        (NavItem::Jobs, "Jobs", "/ui/jobs", (job.to_owned(), job_link(job)))
    } else {
        let id = &task.framework_id;
        let name = task.framework.as_ref().unwrap_or(id);
        let owner = (name.clone(), framework_link(id));
        (NavItem::Frameworks, "Frameworks", "/ui/frameworks", owner)
    };
    (nav_item, [(list_title.to_owned(), href.to_owned()), owner])
}

/// The task's addresses. Only its agent knows the names of their networks.
fn addresses(task: &Task, container: Option<&ExecutorUsage>) -> Vec<(String, String)> {
    let networks = container.into_iter().flat_map(|container| &container.status.network_infos);
    let from_agent = networks.flat_map(|network| {
        network.ip_addresses.iter().map(|address| (address.ip_address.clone(), network.name.clone()))
    });
    let from_agent: Vec<(String, String)> = from_agent.collect();
    if !from_agent.is_empty() {
        return from_agent;
    }
    let from_master = task.details.iter().flat_map(|details| &details.addresses);
    from_master.map(|address| (address.clone(), String::new())).collect()
}

fn container_id(task: &Task) -> &str {
    task.details.as_ref().and_then(|details| details.container_id.as_deref()).unwrap_or_default()
}

/// The path at which roles for a task are granted. That of an unlabelled task in the role `*` is unknown here.
fn access_path(task: &Task) -> Option<&str> {
    let details = task.details.as_ref()?;
    let label =
        details.labels.iter().find(|label| label.name == PATH_LABEL).and_then(|label| label.value.as_deref());
    label.or(details.role.as_deref().filter(|role| *role != "*"))
}

/// Whether the user may run commands in a task.
fn may_edit(frame: &Frame, task: &Task) -> bool {
    task.details.is_none()
        || access_path(task).map_or_else(|| frame.roles.may_edit_some(), |path| frame.roles.may_edit(path))
}

/// The URL for a shell in the task's container; empty unless the task is running in one.
fn terminal(task: &Task) -> String {
    let container = container_id(task);
    if task.state != "TASK_RUNNING" || container.is_empty() {
        return String::new();
    }
    format!("/ui/terminal/{}/{}", encode(&task.agent_id), encode(container))
}

/// The usage bars of a task. Its CPU usage is the average since it started.
fn uses(statistics: &Statistics, task: &Task, now: f64) -> Vec<(&'static str, UsageBar)> {
    let mut bars = Vec::new();
    if let Some(mem) = memory_use(statistics) {
        bars.push(match statistics.mem_limit_bytes.map(to_megabytes) {
            Some(limit) => ("Memory used, of its limit", UsageBar::limited_megabytes(mem, limit)),
            None => ("Memory used, of its request", UsageBar::megabytes(mem, task.resources.mem)),
        });
    }
    let running_seconds = (now - task.began).max(1.0);
    let cpus = (statistics.cpus_user_time_secs.unwrap_or_default() + statistics.cpus_system_time_secs)
        / running_seconds;
    bars.push((
        "CPUs used on average, of its request",
        UsageBar::cpus((cpus * 100.0).round() / 100.0, task.resources.cpus),
    ));
    if let Some(disk) = statistics.disk_used_bytes.map(|bytes| bytes / 1024.0 / 1024.0) {
        bars.push(("Disk used, of its request", UsageBar::limited_megabytes(disk, task.resources.disk)));
    }
    bars
}

#[cfg(test)]
mod tests {
    use client::{Chunk, File};
    use serde_json::json;

    use super::*;
    use crate::frame::tests::frame;
    use crate::pages::files::FileRow;

    #[test]
    fn markup_in_logs_and_names_is_escaped() {
        let evil = "</pre><script>alert(document.cookie)</script>";
        let task = json!({
            "id": "t", "name": evil, "framework_id": "F", "framework": evil, "agent_id": "S0", "hostname": evil,
            "state": "TASK_FAILED", "message": evil, "image": evil, "labels": [{"name": evil, "value": evil}],
            "statuses": [{"state": "TASK_FAILED", "at": 10.0, "message": evil, "reason": evil}],
        });
        let log = |name, data: &str| {
            Log::new(&Task::default(), name, &Chunk { offset: 0, data: data.to_owned() }, 0)
        };
        let file = FileRow::new("/ui", "", &File { path: evil.to_owned(), ..File::default() }, 0.0);
        let shown = AgentData {
            directory: evil.to_owned(),
            file: String::new(),
            logs: Ok(vec![log("stdout", ""), log("stderr", &format!("{evil}\nERROR {evil}"))]),
            files: Ok(Files { rows: vec![file], more: 1 }),
            container: None,
        };
        let html =
            TaskPage::new(frame(), serde_json::from_value(task).unwrap(), shown, 20.0).render().unwrap();
        assert!(!html.contains("<script>") && !html.contains("</pre><"), "{html}");
        assert!(html.contains("&#60;script&#62;alert(document.cookie)"));
        // The other log is shown even if one is empty.
        assert_eq!(html.matches("data-log=").count(), 2);
    }

    #[test]
    fn addresses_are_shown_with_their_networks() {
        let task = json!({"id": "t", "addresses": ["10.0.0.5", "10.0.1.5"]});
        let task: Task = serde_json::from_value(task).unwrap();
        let pair = |address: &str, network: &str| (address.to_owned(), network.to_owned());
        assert_eq!(addresses(&task, None), [pair("10.0.0.5", ""), pair("10.0.1.5", "")]);
        let network =
            |name: &str, address: &str| json!({"name": name, "ip_addresses": [{"ip_address": address}]});
        let networks = [network("vnet1", "10.0.0.5"), network("vnet2", "10.0.1.5")];
        let container = json!({"status": {"network_infos": networks}});
        let container: ExecutorUsage = serde_json::from_value(container).unwrap();
        assert_eq!(
            addresses(&task, Some(&container)),
            [pair("10.0.0.5", "vnet1"), pair("10.0.1.5", "vnet2")]
        );
    }

    #[test]
    fn ids_are_shell_quoted() {
        assert_eq!(shell_word("ct:1:0:night:"), "ct:1:0:night:");
        assert_eq!(shell_word("a';$(reboot)"), r"'a'\'';$(reboot)'");
    }

    #[test]
    fn task_breadcrumbs_follow_its_scheduler() {
        let task = |framework: &str, id: &str, name: &str| Task {
            framework_id: framework.to_owned(),
            id: id.to_owned(),
            name: name.to_owned(),
            ..Task::default()
        };
        let known = ["M".to_owned(), "C".to_owned()];
        for (task, place, name, href) in [
            (task("M", "shop_web.1-2", "web.shop"), NavItem::Apps, "shop/web", "/ui/app/shop/web"),
            (task("C", "ct:1:0:night:", "ChronosTask:night"), NavItem::Jobs, "night", "/ui/job/night"),
            (task("F", "shop_web.1-2", "ChronosTask:a"), NavItem::Frameworks, "F", "/ui/frameworks?id=F"),
        ] {
            let (found, [_, owner]) = breadcrumbs(&known, &task);
            assert_eq!((found, &*owner.0, &*owner.1), (place, name, href));
        }
        assert_eq!(breadcrumbs(&Default::default(), &task("", "a.b", "")).0, NavItem::Frameworks);
    }

    #[test]
    fn task_page_renders_when_the_agent_is_unresponsive() {
        let shown = AgentData {
            directory: String::new(),
            file: String::new(),
            logs: Err(RequestError::NoLeader),
            files: Err(RequestError::NoLeader),
            container: None,
        };
        let task = json!({"id": "t", "name": "web", "state": "TASK_RUNNING", "healthy": true, "agent_id": "S0", "container_id": "c1"});
        let html =
            TaskPage::new(frame(), serde_json::from_value(task).unwrap(), shown, 20.0).render().unwrap();
        assert!(
            html.contains("The log can&#39;t be read") || html.contains("The log can't be read"),
            "{html}"
        );
        assert!(html.contains("Healthy") && html.contains(r#"data-terminal="/ui/terminal/S0/c1""#));
    }
}
