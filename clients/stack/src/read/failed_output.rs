//! Reports the last lines of a task that has failed, which usually name the cause.
//!
//! They are never part of an error message: that goes into the stack's record, whose readers may have no access to logs.

use std::time::Duration;

use api::PathId;
use client::text::visible;
use client::{App, Marathon, Registration, Sandbox, decoration};
use tokio::time::timeout;

use crate::logic::health::tasks::{TaskLocation, last_failed, locations, started};
use crate::progress::{self, Progress};

/// Timeout for the agent; then the lines are left out.
const AGENT_TIMEOUT: Duration = Duration::from_secs(5);
/// The limits for each of stdout and stderr.
const MAX_LINES: usize = 20;
const MAX_BYTES: u64 = 32 << 10;

/// Reports the output of the instance that has failed after the time `since`, doesn't get ready, or has exited.
pub async fn report_failed(marathon: &Marathon, app: &App, since: &str) {
    let unready = app
        .new_instances()
        .find(|task| task.is_healthy() == Some(false) || app.progress.awaiting_ports.contains(&task.id));
    let tasks = if app.failure_since(since).is_some() {
        last_failed(app).into_iter().collect()
    } else if let Some(instance) = unready {
        started(instance).collect()
    } else if app.progress.finished > 0 {
        let details = decoration(marathon.details(&PathId::new(&app.id)).await).unwrap_or_default();
        details.ended.first().map(locations).unwrap_or_default()
    } else {
        return;
    };

    report_tasks(marathon, app, tasks).await;
}

/// Reports the output of one instance of an app that runs, but fails its requests.
pub async fn report_running(marathon: &Marathon, app: &App) {
    if let Some(instance) = app.new_instances().find(|task| task.is_running()) {
        report_tasks(marathon, app, started(instance).collect()).await;
    }
}

async fn report_tasks(marathon: &Marathon, app: &App, tasks: Vec<TaskLocation>) {
    let Some(registration) = decoration(marathon.registration(None).await) else { return };
    for task in tasks {
        report_task(&registration, &app.id, &task).await;
    }
}

/// Reports the output of a task of the workload `name`; nothing if the user may not read it.
pub async fn report_task(registration: &Registration, name: &str, task: &TaskLocation) {
    let printed = timeout(AGENT_TIMEOUT, Box::pin(report_files(registration, name, task))).await;
    let _ = decoration(printed).and_then(decoration);
}

async fn report_files(registration: &Registration, name: &str, task: &TaskLocation) -> client::Result<()> {
    let agent = registration.master.agent(&task.agent).await?;
    let sandbox = Sandbox::of_task(agent, &registration.framework, &task.executor, &task.task);

    for file in ["stdout", "stderr"] {
        let offset = sandbox.size(file).await?.unwrap_or_default().saturating_sub(MAX_BYTES);
        let mut end = sandbox.read(file, offset).await?;
        if end.removed > 0 {
            end = sandbox.read(file, offset + end.removed).await?;
        }

        let lines = last_lines(&String::from_utf8_lossy(&end.data));
        if !lines.is_empty() {
            progress::report(Progress::Output { workload: name.to_owned(), file, lines });
        }
    }
    Ok(())
}

fn last_lines(text: &str) -> Vec<String> {
    let lines: Vec<&str> = text.trim_end().lines().collect();
    let last = &lines[lines.len().saturating_sub(MAX_LINES)..];
    last.iter().map(|line| visible(&line.replace('\t', "    "))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn output_is_bounded_and_cannot_control_the_terminal() {
        let numbers: Vec<String> = (1..=50).map(|number| number.to_string()).collect();
        assert_eq!(last_lines(&(numbers.join("\n") + "\n\n")), numbers[30..]);
        assert_eq!(last_lines("\tat main\x1b[2J\r\n"), ["    at main\\u{1b}[2J"]);
        assert!(last_lines("\n").is_empty());
    }
}
