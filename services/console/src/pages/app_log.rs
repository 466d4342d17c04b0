//! The merged log on the page of an app, a stack or a task: the output of several files, in the order in which it was
//! written.
//!
//! By default it shows the latest lines, and is refreshed with the page. The parameters `grep`, `until` and `before`
//! select a page of the stored log instead, which for an app or a stack covers all instances that agents store.

use std::time::{Duration, Instant};

use api::stored_logs::{LogQuery, StoredTask};
use client::App;
use client::delegated::RequestError;
use client::stored_logs::{self, TaskOnAgent};
use futures_util::future::join_all;
use http::StatusCode;
use model::Timestamp;
use model::log_search::{
    Context, Limit, LogSearch, MAX_CONTEXT, MAX_SCANNED, Matches, Pattern, RESPONSE_TIMEOUT, SMALL_SCAN,
    TIME_LIMIT,
};
use model::overview::{AppDetails, Task, TaskDetails};
use model::sandbox::FILES;
use model::text::shell_word;

use super::files::{self, Log};
use super::log_page::{Cursor, LogPage, MAX_LINES, PageLine};
use super::{link, log_wait, short_id};
use crate::amounts::{bytes, count};
use crate::instance_names::InstanceNames;
use crate::log_text::{Line, Reader};
use crate::session::PageRequest;
use crate::time;

/// Maximum number of tasks whose latest output is read.
pub const MAX_TASKS: usize = 10;
/// Maximum number of files that are searched at the same time.
const MAX_PARALLEL: usize = MAX_TASKS * FILES.len();
/// Time after which a page begins no further searches.
const PAGE_TIME_LIMIT: Duration = Duration::from_secs(10);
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
    /// The time up to which lines are shown, as the user has entered it.
    pub until: String,
    /// Number of lines before and after each match.
    pub context: usize,
    /// The file of a task that the user has selected; empty for both streams.
    pub file: String,
    /// Address of the lines before these, if there are any.
    pub older: Option<String>,
    /// Address of the latest lines, if this is a page of the stored log.
    pub latest: Option<String>,
    /// Address that answers when there are newer lines than the latest ones.
    pub wait: Option<String>,
}

/// A file whose lines belong to the log.
struct Source<'a> {
    label: &'a str,
    task: &'a Task,
    file: &'a str,
    /// The file has no output that is newer than this, in milliseconds since 1970.
    latest_output: i64,
}

/// Whether a request is for a page of the stored log, instead of the latest lines.
pub fn wants_stored(request: &PageRequest) -> bool {
    ["grep", "until", "before"].into_iter().any(|name| request.parameter(name).is_some())
}

impl MergedLog {
    /// A log without lines.
    fn new(request: &PageRequest) -> MergedLog {
        let grep = request.query.get("grep").filter(|text| !text.trim().is_empty()).unwrap_or_default();
        let file = request.parameter("file").unwrap_or_default();
        MergedLog {
            grep: grep.to_owned(),
            until: request.parameter("until").unwrap_or_default().to_owned(),
            context: request
                .parameter("context")
                .and_then(|text| text.parse::<usize>().ok())
                .unwrap_or(0)
                .min(MAX_CONTEXT),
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
            shown_files.iter().for_each(|file| cursor.add(&task.id, &file.name, i64::MAX, file.start));
            log.link_older(request, &cursor);
        }
        log
    }

    fn link_older(&mut self, request: &PageRequest, cursor: &Cursor) {
        let context = if self.context > 0 { self.context.to_string() } else { String::new() };
        let parameters = [
            ("file", &*self.file),
            ("grep", &self.grep),
            ("until", &self.until),
            ("context", &context),
            ("before", &cursor.text()),
        ];
        self.older = Some(link(request.uri.path(), &parameters));
    }

    /// Adds a note, but only once for the files of a task.
    fn note(&mut self, note: String) {
        if !self.notes.contains(&note) {
            self.notes.push(note);
        }
    }

    /// The choices for the number of lines of context, each with whether it is selected.
    pub fn context_choices(&self) -> Vec<(usize, bool)> {
        let choices = std::collections::BTreeSet::from([0, 2, 5, 20, self.context]);
        choices.into_iter().map(|lines| (lines, lines == self.context)).collect()
    }

    /// The search of each file, from its end. The error is a note for the user.
    fn search(&self) -> Result<LogSearch, String> {
        let pattern = Pattern::new(&self.grep).map_err(|why| format!("Nothing was searched: {why}."))?;
        let mut until = None;
        if !self.until.is_empty() {
            let now = Timestamp::from_secs_f64(time::now()).micros() / 1000;
            let invalid = "Nothing was searched: “Until” must be a duration such as 2h, \
                           or a time such as 2026-01-31 08:00.";
            until = Some(model::since::parse(&self.until, now).ok_or(invalid)?);
        }
        let lines = if self.grep.is_empty() { 0 } else { self.context };
        Ok(LogSearch {
            pattern,
            until,
            context: Context { before: lines, after: lines },
            lines: MAX_LINES,
            line_length: MAX_LINE_LENGTH,
            bytes: if self.latest.is_some() { MAX_SCANNED } else { SMALL_SCAN },
            ..LogSearch::default()
        })
    }

    /// Searches the sources until the page is full, merges their lines, and links to the page before it. The sources
    /// begin with those that have the latest output.
    async fn read(request: &PageRequest, sources: &[Source<'_>]) -> MergedLog {
        let mut log = MergedLog::new(request);
        let is_stored = log.latest.is_some();
        let search = match log.search() {
            Ok(search) => search,
            Err(note) => return MergedLog { notes: vec![note], ..log },
        };
        if !log.grep.is_empty() {
            log.note(format!(
                "A page has the newest {MAX_LINES} lines with this text in up to {} of each file. Case is ignored.",
                bytes(MAX_SCANNED as f64)
            ));
        }

        let cursor = Cursor::parse(request.parameter("before").unwrap_or_default());
        // The offsets at which the next page ends. They stay the same for files that fail or aren't searched.
        let mut ends: Vec<u64> = sources
            .iter()
            .map(|source| cursor.get(&source.task.id, source.file, source.latest_output))
            .collect();
        let unfinished: Vec<usize> = (0..sources.len()).filter(|index| ends[*index] > 0).collect();

        let began = Instant::now();
        let mut first_unsearched = None;
        // The results, and the index of each one's source.
        let mut files = Vec::new();
        let mut indexes = Vec::new();
        for batch in unfinished.chunks(MAX_PARALLEL) {
            let next = &sources[batch[0]];
            let is_full = LogPage::oldest_time(&files).is_some_and(|oldest| next.latest_output < oldest);
            if is_full || began.elapsed() > PAGE_TIME_LIMIT {
                if !is_full {
                    log.note(
                        "There was no time to search all instances. “Older” continues the search.".to_owned(),
                    );
                }
                first_unsearched = Some(next);
                break;
            }

            let mut searches = Vec::new();
            for &index in batch {
                let search = LogSearch { range: 0..ends[index], ..search.clone() };
                searches.push(sources[index].search(request, search, is_stored));
            }

            for (&index, result) in batch.iter().zip(join_all(searches).await) {
                match result {
                    Ok(matches) => {
                        if is_stored {
                            log.note_omissions(sources[index].label, &matches);
                        }
                        indexes.push(index);
                        files.push(matches);
                    }
                    Err(note) => log.note(note),
                }
            }
        }

        if !is_stored {
            log.wait = wait_address(indexes.iter().map(|index| &sources[*index]).zip(&files));
        }

        let page = LogPage::new(&files, log.grep.is_empty());
        for (index, offset) in indexes.iter().zip(&page.older) {
            ends[*index] = *offset;
        }

        // An offset above 0 means that the file has earlier output.
        if first_unsearched.is_some() || page.older.iter().any(|offset| *offset > 0) {
            let mut older = Cursor::default();
            // The latest lines are only of some tasks, so they say nothing about the others.
            if is_stored {
                older.horizon = Some(first_unsearched.map_or(0, |source| source.latest_output));
            }
            for (source, end) in sources.iter().zip(ends) {
                older.add(&source.task.id, source.file, source.latest_output, end);
            }
            log.link_older(request, &older);
        }

        for PageLine { file, millis, line, starts_group } in page.lines {
            if starts_group && !log.lines.is_empty() {
                log.lines.push((String::new(), Reader::default().line("--")));
            }
            log.lines.push((prefix(millis, sources[indexes[file]].label, is_stored), line));
        }
        log
    }

    /// Says what a search has left out for another reason than a full page.
    fn note_omissions(&mut self, label: &str, matches: &Matches) {
        if let Some(note) = limit_note(label, matches) {
            self.note(note);
        }
        if matches.removed > 0 {
            self.note(format!("Log rotation has removed older output of {label}."));
        }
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
        let Source { label, task, file, .. } = self;
        if search.range.is_empty() {
            return Ok(Matches::default());
        }

        let searching = files::search(request, task, file, &search);
        let timeout = if is_stored { RESPONSE_TIMEOUT } else { TIMEOUT };
        match tokio::time::timeout(timeout, Box::pin(searching)).await {
            Ok(Ok(matches)) if search.until.is_some() && !matches.has_until && !matches.lines.is_empty() => {
                Err(format!(
                    "The log of {label} is left out, because it has no timestamps. Leave “Until” empty to include it."
                ))
            }
            Ok(Ok(matches)) => Ok(matches),
            Ok(Err(RequestError::Refused(StatusCode::NOT_FOUND, why))) if !why.is_empty() => {
                Ok(Matches::default())
            }
            Ok(Err(why)) => {
                Err(format!("The log of {label} can't be read. {}", super::task::agent_failure(&why)))
            }
            Err(_) => Err(format!("The agent of {label} didn't answer in time.")),
        }
    }
}

/// The address that waits for further output of the files that were read. Those of a task follow each other.
fn wait_address<'a>(files: impl Iterator<Item = (&'a Source<'a>, &'a Matches)>) -> Option<String> {
    let files = Vec::from_iter(files);
    let task_path = |files: &[(&Source<'_>, &Matches)]| {
        let size =
            |name| files.iter().find(|(source, _)| source.file == name).map(|(_, matches)| matches.end);
        log_wait::task_path(files[0].0.task, FILES.map(size))
    };

    let paths = Vec::from_iter(files.chunk_by(|(a, _), (b, _)| a.task.id == b.task.id).map(task_path));
    (!paths.is_empty()).then(|| log_wait::address(&paths))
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

/// Reads the latest output of the instances that `tepui app logs` prints, or a page of the app's stored log.
pub async fn read(request: &PageRequest, framework: &str, app: &App, details: &AppDetails) -> MergedLog {
    if wants_stored(request) {
        let query = LogQuery { app: Some(app.id.clone()), ..LogQuery::default() };
        let names = InstanceNames::new([app]);
        let label =
            |task: &StoredTask| names.get(&task.id).unwrap_or_else(|| task.short_id().replacen('.', " ", 1));
        return read_stored(request, query, &label).await;
    }
    read_tasks(request, tasks_of(framework, app, details), &format!("tepui app logs {}", shell_word(&app.id)))
        .await
}

/// Reads a page of the log of all stored instances of the `workloads`.
pub async fn read_stored(
    request: &PageRequest,
    workloads: LogQuery,
    label: &(dyn Fn(&StoredTask) -> String + Sync),
) -> MergedLog {
    let empty_log = MergedLog::new(request);
    let query = match empty_log.search() {
        Ok(search) => LogQuery { until: search.until, ..workloads },
        Err(note) => return MergedLog { notes: vec![note], ..empty_log },
    };

    let found = match Box::pin(stored_logs::find(&request.master(), &query, &|_| true)).await {
        Ok(found) => found,
        Err(why) => {
            let note = format!("Nothing was searched: the instances can't be listed. {}", why.text());
            return MergedLog { notes: vec![note], ..empty_log };
        }
    };

    let tasks: Vec<(String, Task)> =
        found.tasks.iter().map(|found| (label(&found.task), locate_stored(found))).collect();
    let mut sources = Vec::new();
    for ((label, task), found) in tasks.iter().zip(&found.tasks) {
        sources.extend(FILES.map(|file| Source {
            label,
            task,
            file,
            latest_output: found.task.latest_output(),
        }));
    }

    let mut log = Box::pin(MergedLog::read(request, &sources)).await;
    for gap in &found.gaps {
        log.note(format!("Incomplete: {}.", gap.to_string().trim_end_matches('.')));
    }
    log
}

/// A stored task, with the ids that locate its sandbox.
fn locate_stored(found: &TaskOnAgent) -> Task {
    Task {
        id: found.task.id.clone(),
        framework_id: found.task.framework_id.clone(),
        agent_id: found.agent.id.clone(),
        details: Some(TaskDetails { executor_id: found.task.executor_id.clone(), ..TaskDetails::default() }),
        ..Task::default()
    }
}

/// Reads a page of one task's stored log: the selected file, or else both streams.
pub async fn read_task(request: &PageRequest, task: &Task) -> MergedLog {
    let files = request.parameter("file").map_or(FILES.to_vec(), |file| vec![file]);
    let sources: Vec<_> =
        files.into_iter().map(|file| Source { label: file, task, file, latest_output: i64::MAX }).collect();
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
    let names = InstanceNames::new([app]);
    tasks.into_iter().map(|task| (names.get(&task.id).unwrap_or_else(|| label(app, &task)), task)).collect()
}

/// Reads the latest output of the first tasks. If some are left out, a note names `command`, which prints all output.
pub async fn read_tasks(request: &PageRequest, mut tasks: Vec<(String, Task)>, command: &str) -> MergedLog {
    // An unhealthy instance is listed as failed while it still runs.
    let mut seen = std::collections::BTreeSet::new();
    tasks.retain(|(_, task)| seen.insert(task.id.clone()));
    let mut sources = Vec::new();
    for (label, task) in tasks.iter().take(MAX_TASKS) {
        sources.extend(FILES.map(|file| Source { label, task, file, latest_output: i64::MAX }));
    }
    let mut log = MergedLog::read(request, &sources).await;
    if tasks.len() > MAX_TASKS {
        log.note(format!(
            "Only {MAX_TASKS} of {} tasks are shown; `{command}` prints all.",
            count(tasks.len())
        ));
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
