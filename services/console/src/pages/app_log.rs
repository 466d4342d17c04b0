//! The merged log on the page of an app or a stack: the last output of its instances, in the order in which it was written.

use std::time::Duration;

use client::delegated::RequestError;
use client::{App, Chunk};
use futures_util::future::join_all;
use model::overview::{AppDetails, Task, TaskDetails};
use model::sandbox::{FILES, Mark, OUTPUT_TIMES};

use super::{files, short_id};
use crate::amounts::count;
use crate::log_text::{Line, Reader};
use crate::session::PageRequest;
use crate::time;

/// Maximum number of tasks whose output is read.
pub const MAX_TASKS: usize = 10;
/// Maximum number of lines, and of characters in each.
const MAX_LINES: usize = 300;
const MAX_LINE_LENGTH: usize = 500;
/// Maximum number of lines without a time per file, so that one instance doesn't displace the others.
const MAX_UNTIMED_LINES: usize = MAX_LINES / MAX_TASKS;
/// Timeout for the output of one task.
const TIMEOUT: Duration = Duration::from_secs(2);

#[derive(Default)]
pub struct MergedLog {
    /// Each line after its prefix: the time, if it is known, and the instance.
    pub lines: Vec<(String, Line)>,
    /// What is missing, and why.
    pub notes: Vec<String>,
}

/// The ends of a task's files.
struct Output {
    label: String,
    /// In the order of [`FILES`].
    files: [Chunk; 2],
    times: Chunk,
}

/// A task of an app, with the ids that locate its sandbox.
pub fn locate(framework: &str, app: &App, id: &str, agent: &str) -> Task {
    // The tasks `web.instance-UUID.CONTAINER` of a pod run in the executor `instance-web.UUID`.
    let instance = id.rsplit_once('.').and_then(|(instance, _)| instance.rsplit_once(".instance-"));
    let executor_id = match instance.filter(|_| app.pod.is_some()) {
        Some((pod, uuid)) => format!("instance-{pod}.{uuid}"),
        None => id.to_owned(),
    };
    Task {
        id: id.to_owned(),
        framework_id: framework.to_owned(),
        agent_id: agent.to_owned(),
        details: Some(TaskDetails { executor_id, ..TaskDetails::default() }),
        ..Task::default()
    }
}

/// Reads the output of the instances that `tepui app logs` prints.
pub async fn read(request: &PageRequest, framework: &str, app: &App, details: &AppDetails) -> MergedLog {
    read_tasks(request, tasks_of(framework, app, details), "tepui app logs").await
}

/// The tasks whose output belongs to an app's log, each with its label.
pub fn tasks_of(framework: &str, app: &App, details: &AppDetails) -> Vec<(String, Task)> {
    let mut started: Vec<_> = app.tasks.iter().filter(|one| !one.started_at.is_empty()).collect();
    started.sort_by(|a, b| b.started_at.cmp(&a.started_at));
    let mut tasks = Vec::new();
    if let Some(ended) = details.ended_to_show(!started.is_empty()) {
        tasks.extend(ended.tasks.iter().map(|id| locate(framework, app, id, &ended.agent_id)));
    }
    for instance in started {
        let own = instance.containers.is_empty().then_some(&instance.id);
        let ids = instance.containers.iter().map(|container| &container.id).chain(own);
        tasks.extend(ids.map(|id| locate(framework, app, id, &instance.slave_id)));
    }
    tasks.into_iter().map(|task| (label(app, &task), task)).collect()
}

/// Reads the output of the first tasks. `command` prints that of all.
pub async fn read_tasks(request: &PageRequest, mut tasks: Vec<(String, Task)>, command: &str) -> MergedLog {
    let mut notes = Vec::new();
    if tasks.len() > MAX_TASKS {
        notes.push(format!(
            "Only {MAX_TASKS} of {} tasks are shown; {command} prints all.",
            count(tasks.len())
        ));
        tasks.truncate(MAX_TASKS);
    }
    let read_one = |(label, task): (String, Task)| async move {
        match tokio::time::timeout(TIMEOUT, output(request, &task, label.clone())).await {
            Ok(output) => output.map_err(|why| format!("The log of {label} can't be read. {}", why.text())),
            Err(_) => Err(format!("The agent of {label} didn't answer in time.")),
        }
    };
    let mut outputs = Vec::new();
    for output in join_all(tasks.into_iter().map(read_one).collect::<Vec<_>>()).await {
        match output {
            Ok(output) => outputs.push(output),
            Err(note) => notes.push(note),
        }
    }
    MergedLog { lines: merge(&outputs), notes }
}

/// The short id of a task's instance, in a pod with the name of the container.
fn label(app: &App, task: &Task) -> String {
    match task.id.rsplit_once('.').filter(|_| app.pod.is_some()) {
        Some((_, container)) => format!("{} {container}", short_id(&task.id)),
        None => short_id(&task.id),
    }
}

async fn output(request: &PageRequest, task: &Task, label: String) -> Result<Output, RequestError> {
    let (stdout, stderr) =
        tokio::join!(files::end(request, task, FILES[0]), files::end(request, task, FILES[1]));
    // The times are read last, so that they cover all of the output.
    Ok(Output { label, files: [stdout?, stderr?], times: files::end(request, task, OUTPUT_TIMES).await? })
}

/// The lines of a chunk with their offsets. A chunk from the middle of a file begins with an incomplete one.
fn whole_lines(chunk: &Chunk) -> impl Iterator<Item = (u64, &str)> {
    let lines = chunk.data.split_inclusive('\n').scan(chunk.offset, |offset, line| {
        let start = *offset;
        *offset += line.len() as u64;
        Some((start, line.trim_end_matches(['\r', '\n'])))
    });
    lines.skip(usize::from(chunk.offset > 0))
}

/// Sorts the lines by time. Those without one, as with the logrotate logger, come first.
fn merge(outputs: &[Output]) -> Vec<(String, Line)> {
    let mut all = Vec::new();
    for (source, output) in outputs.iter().enumerate() {
        let marks: Vec<Mark> = whole_lines(&output.times).filter_map(|(_, line)| Mark::parse(line)).collect();
        for (file, chunk) in output.files.iter().enumerate() {
            let own: Vec<_> = marks.iter().enumerate().filter(|(_, mark)| mark.file == file).collect();
            let mut untimed = 0;
            let mut reader = Reader::default();
            let lines: Vec<_> =
                whole_lines(chunk).map(|(offset, text)| (offset, reader.line(text))).collect();
            for (offset, line) in lines.into_iter().rev().take(MAX_LINES) {
                let found = own[..own.partition_point(|(_, mark)| mark.offset <= offset)].last();
                untimed += usize::from(found.is_none());
                if untimed > MAX_UNTIMED_LINES {
                    break;
                }
                // The position of a mark orders the two files within a millisecond.
                let position = found.map_or(file, |(position, _)| *position);
                all.push(((found.map(|(_, mark)| mark.millis), source, position, offset), line));
            }
        }
    }
    all.sort_by_key(|(order, _)| *order);
    let newest = all.split_off(all.len().saturating_sub(MAX_LINES)).into_iter();
    let lines = newest.map(|((millis, source, _, _), line)| {
        let clock = millis.map(|millis| format!("{} ", time::clock(millis as f64 / 1000.0)));
        (format!("{}{}", clock.unwrap_or_default(), outputs[source].label), line.shortened(MAX_LINE_LENGTH))
    });
    lines.collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn task_output(label: &str, [stdout, stderr, times]: [&str; 3]) -> Output {
        let chunk = |data: &str| Chunk { offset: 0, data: data.to_owned() };
        Output { label: label.to_owned(), files: [chunk(stdout), chunk(stderr)], times: chunk(times) }
    }

    fn merged(outputs: &[Output]) -> Vec<String> {
        merge(outputs).iter().map(|(prefix, line)| format!("{prefix} {}", line.text())).collect()
    }

    #[test]
    fn log_lines_of_all_instances_are_sorted_by_time() {
        let a = task_output("a", ["2\n5\n6", "1\r\n", "1000 0 stderr\n1000 0 stdout\n9000 2 stdout\n"]);
        let mut b = task_output("b", ["cut\n3\n4\n", "", "2000 0 stdout\ndamaged\n3000 106 stdout\n"]);
        b.files[0].offset = 100;
        let expected =
            ["00:00:01 a 1", "00:00:01 a 2", "00:00:02 b 3", "00:00:03 b 4", "00:00:09 a 5", "00:00:09 a 6"];
        assert_eq!(merged(&[a, b]), expected);
    }

    #[test]
    fn app_log_is_bounded_and_includes_instances_without_timestamps() {
        let many = "x\n".repeat(5000);
        let lines = merged(&[task_output("a", [&many, "", ""]), task_output("b", [&many, "", ""])]);
        assert_eq!(
            (lines.len(), &*lines[0], &*lines[MAX_UNTIMED_LINES]),
            (2 * MAX_UNTIMED_LINES, "a x", "b x")
        );
        let lines = merged(&[task_output("a", [&many, &"ü".repeat(5000), "0 0 stdout\n1 0 stderr\n"])]);
        assert_eq!((lines.len(), lines[MAX_LINES - 1].matches('ü').count()), (MAX_LINES, MAX_LINE_LENGTH));
    }
}
