//! The merged log on the page of an app, a stack or a task: the output of several files, in the order in which it was
//! written.
//!
//! By default it shows the latest lines, and is refreshed with the page. The parameters `grep` and `before` select a
//! page of the stored log instead.

use std::time::Duration;

use client::App;
use client::delegated::RequestError;
use futures_util::future::join_all;
use http::StatusCode;
use model::log_search::{
    Limit, LogSearch, MAX_SCANNED, Matches, Pattern, RESPONSE_TIMEOUT, SMALL_SCAN, TIME_LIMIT,
};
use model::overview::{AppDetails, Task, TaskDetails};
use model::sandbox::FILES;

use super::files::{self, Log};
use super::log_page::{Cursor, LogPage, MAX_LINES, PageLine};
use super::{link, short_id};
use crate::amounts::{bytes, count};
use crate::log_text::Line;
use crate::session::PageRequest;
use crate::time;

/// Maximum number of tasks whose latest output is read, and of those whose stored output is.
pub const MAX_TASKS: usize = 10;
const MAX_STORED_TASKS: usize = 50;
/// Length in bytes above which a line is cut.
const MAX_LINE_LENGTH: usize = 2000;
/// Timeout for the latest output of one file.
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct MergedLog {
    /// Each line after its prefix: the time, if it is known, and the instance.
    pub lines: Vec<(String, Line)>,
    /// What is missing, and why.
    pub notes: Vec<String>,
    /// The search text.
    pub grep: String,
    /// The file of a task that the user has selected; empty for both streams.
    pub file: String,
    /// Address of the lines before these, if there are any.
    pub older: Option<String>,
    /// Address of the latest lines, if this is a page of the stored log.
    pub latest: Option<String>,
}

/// A file whose lines belong to the log.
struct Source<'a> {
    label: &'a str,
    task: &'a Task,
    file: &'a str,
}

/// Whether a request is for a page of the stored log, instead of the latest lines.
pub fn wants_stored(request: &PageRequest) -> bool {
    request.parameter("grep").is_some() || request.parameter("before").is_some()
}

impl MergedLog {
    /// A log without lines.
    fn new(request: &PageRequest) -> MergedLog {
        let grep = request.query.get("grep").filter(|text| !text.trim().is_empty()).unwrap_or_default();
        let file = request.parameter("file").unwrap_or_default();
        MergedLog {
            grep: grep.to_owned(),
            file: file.to_owned(),
            latest: wants_stored(request).then(|| link(request.uri.path(), &[("file", file)])),
            ..MergedLog::default()
        }
    }

    /// The search form and the link to older lines for a task's page, which shows the end of each file by itself.
    pub fn before(request: &PageRequest, task: &Task, shown_files: &[Log]) -> MergedLog {
        let mut log = MergedLog::new(request);
        if shown_files.iter().any(|file| file.start > 0) {
            let mut cursor = Cursor::default();
            shown_files.iter().for_each(|file| cursor.add(&task.id, &file.name, file.start));
            log.link_older(request, &cursor);
        }
        log
    }

    fn link_older(&mut self, request: &PageRequest, cursor: &Cursor) {
        let parameters = [("file", &*self.file), ("grep", &self.grep), ("before", &cursor.text())];
        self.older = Some(link(request.uri.path(), &parameters));
    }

    /// Adds a note, but only once for the files of a task.
    fn note(&mut self, note: String) {
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// Searches all sources in parallel, merges their lines into one page, and links to the page before it.
    async fn read(request: &PageRequest, sources: &[Source<'_>]) -> MergedLog {
        let mut log = MergedLog::new(request);
        let is_stored = log.latest.is_some();
        let pattern = match Pattern::new(&log.grep) {
            Ok(pattern) => pattern,
            Err(why) => return MergedLog { notes: vec![format!("Nothing was searched: {why}.")], ..log },
        };
        let cursor = Cursor::parse(request.parameter("before").unwrap_or_default());
        let searches = sources.iter().map(|source| {
            let search = LogSearch {
                pattern: pattern.clone(),
                range: 0..cursor.get(&source.task.id, source.file).unwrap_or(u64::MAX),
                lines: MAX_LINES,
                line_length: MAX_LINE_LENGTH,
                bytes: if is_stored { MAX_SCANNED } else { SMALL_SCAN },
            };
            source.search(request, search, is_stored)
        });
        let results = join_all(searches.collect::<Vec<_>>()).await;
        if !log.grep.is_empty() {
            log.note(format!(
                "A page has the newest {MAX_LINES} lines with this text in up to {} of each file. Case is ignored.",
                bytes(MAX_SCANNED as f64)
            ));
        }
        let mut older = Cursor::default();
        let mut read_sources = Vec::new();
        let mut files = Vec::new();
        for (source, result) in sources.iter().zip(results) {
            match result {
                Ok(matches) => {
                    if is_stored && let Some(note) = limit_note(source.label, &matches) {
                        log.note(note);
                    }
                    read_sources.push(source);
                    files.push(matches);
                }
                Err(note) => {
                    log.note(note);
                    // The next page tries the same part again.
                    if let Some(offset) = cursor.get(&source.task.id, source.file) {
                        older.add(&source.task.id, source.file, offset);
                    }
                }
            }
        }
        let page = LogPage::new(&files, log.grep.is_empty());
        for (source, offset) in read_sources.iter().zip(&page.older) {
            older.add(&source.task.id, source.file, *offset);
        }
        // An offset above 0 means that the file has earlier output.
        if page.older.iter().any(|offset| *offset > 0) {
            log.link_older(request, &older);
        }
        for PageLine { file, millis, line } in page.lines {
            log.lines.push((prefix(millis, read_sources[file].label, is_stored), line));
        }
        log
    }
}

impl Source<'_> {
    /// Runs a search on the agent. The error is a note for the user.
    async fn search(
        &self,
        request: &PageRequest,
        search: LogSearch,
        is_stored: bool,
    ) -> Result<Matches, String> {
        let Source { label, task, file } = self;
        if search.range.is_empty() {
            return Ok(Matches::default());
        }
        // `Ok(None)` means that the agent is too old to search the stored log.
        let searching = async {
            match files::search(request, task, file, &search).await {
                // A 404 without a message means that the agent is too old to have the search route.
                Err(RequestError::Refused(StatusCode::NOT_FOUND, why)) if why.is_empty() => {
                    if is_stored {
                        Ok(None)
                    } else {
                        files::search_end(request, task, file, &search).await.map(Some)
                    }
                }
                Err(RequestError::Refused(StatusCode::NOT_FOUND, _)) => Ok(Some(Matches::default())),
                found => found.map(Some),
            }
        };
        let timeout = if is_stored { RESPONSE_TIMEOUT } else { TIMEOUT };
        match tokio::time::timeout(timeout, Box::pin(searching)).await {
            Ok(Ok(Some(matches))) => Ok(matches),
            Ok(Ok(None)) => Err(format!(
                "The agent of {label} is of an older version, which can't search or page logs. Upgrade it, or download \
                 the log from the task's page."
            )),
            Ok(Err(why)) => Err(format!("The log of {label} can't be read. {}", why.text())),
            Err(_) => Err(format!("The agent of {label} didn't answer in time.")),
        }
    }
}

/// Says that a search has left out older output for another reason than a full page.
fn limit_note(label: &str, matches: &Matches) -> Option<String> {
    let limit = match matches.stop?.limit {
        Limit::Lines => return None,
        Limit::Bytes => bytes(MAX_SCANNED as f64),
        Limit::Time => format!("{} seconds", TIME_LIMIT.as_secs()),
    };
    Some(format!("The search of {label} stopped at its limit of {limit}. “Older” continues it."))
}

/// The text before a line. Stored lines may be days old, so they have a date.
fn prefix(millis: Option<i64>, label: &str, has_date: bool) -> String {
    let Some(seconds) = millis.map(|millis| millis as f64 / 1000.0) else { return label.to_owned() };
    // The first ten characters of the ISO time are the date.
    let date = if has_date { format!("{:.10} ", time::iso(seconds)) } else { String::new() };
    format!("{date}{} {label}", time::clock(seconds))
}

/// A task of an app, with the ids that locate its sandbox.
pub fn locate(framework: &str, app: &App, task_id: &str, agent_id: &str) -> Task {
    // The tasks `web.instance-UUID.CONTAINER` of a pod run in the executor `instance-web.UUID`.
    let instance = task_id.rsplit_once('.').and_then(|(instance, _)| instance.rsplit_once(".instance-"));
    let executor_id = match instance {
        Some((pod, uuid)) if app.pod.is_some() => format!("instance-{pod}.{uuid}"),
        _ => task_id.to_owned(),
    };
    Task {
        id: task_id.to_owned(),
        framework_id: framework.to_owned(),
        agent_id: agent_id.to_owned(),
        details: Some(TaskDetails { executor_id, ..TaskDetails::default() }),
        ..Task::default()
    }
}

/// Reads the output of the instances that `tepui app logs` prints. The stored log also has that of all terminated
/// instances that the page lists.
pub async fn read(request: &PageRequest, framework: &str, app: &App, details: &AppDetails) -> MergedLog {
    let mut tasks = tasks_of(framework, app, details);
    if wants_stored(request) {
        for ended in &details.ended {
            let ended = ended.tasks.iter().map(|id| locate(framework, app, id, &ended.agent_id));
            tasks.extend(ended.map(|task| (label(app, &task), task)));
        }
    }
    read_tasks(request, tasks, "tepui app logs").await
}

/// Reads a page of one task's stored log: the selected file, or else both streams.
pub async fn read_task(request: &PageRequest, task: &Task) -> MergedLog {
    let files = request.parameter("file").map_or(FILES.to_vec(), |file| vec![file]);
    let sources: Vec<_> = files.into_iter().map(|file| Source { label: file, task, file }).collect();
    MergedLog::read(request, &sources).await
}

/// The tasks whose output belongs to an app's log, each with its label.
pub fn tasks_of(framework: &str, app: &App, details: &AppDetails) -> Vec<(String, Task)> {
    let mut started: Vec<_> = app.tasks.iter().filter(|instance| !instance.started_at.is_empty()).collect();
    started.sort_by(|a, b| b.started_at.cmp(&a.started_at));
    let mut tasks = Vec::new();
    if let Some(ended) = details.ended_to_show(!started.is_empty()) {
        tasks.extend(ended.tasks.iter().map(|id| locate(framework, app, id, &ended.agent_id)));
    }
    for instance in started {
        let single_task = instance.containers.is_empty().then_some(&instance.id);
        let ids = instance.containers.iter().map(|container| &container.id).chain(single_task);
        tasks.extend(ids.map(|id| locate(framework, app, id, &instance.slave_id)));
    }
    tasks.into_iter().map(|task| (label(app, &task), task)).collect()
}

/// Reads the output of the first tasks. If some are left out, a note names `command`, which prints all output.
pub async fn read_tasks(request: &PageRequest, mut tasks: Vec<(String, Task)>, command: &str) -> MergedLog {
    // An unhealthy instance is listed as failed while it still runs.
    let mut seen = std::collections::BTreeSet::new();
    tasks.retain(|(_, task)| seen.insert(task.id.clone()));
    let limit = if wants_stored(request) { MAX_STORED_TASKS } else { MAX_TASKS };
    let mut sources = Vec::new();
    for (label, task) in tasks.iter().take(limit) {
        sources.extend(FILES.map(|file| Source { label, task, file }));
    }
    let mut log = MergedLog::read(request, &sources).await;
    if tasks.len() > limit {
        log.note(format!("Only {limit} of {} tasks are shown; {command} prints all.", count(tasks.len())));
    }
    log
}

/// The short id of a task's instance, in a pod with the name of the container.
fn label(app: &App, task: &Task) -> String {
    match task.id.rsplit_once('.') {
        Some((_, container)) if app.pod.is_some() => format!("{} {container}", short_id(&task.id)),
        _ => short_id(&task.id),
    }
}
