//! `tepui app logs`: prints the output of an app's instances, read from their agents.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::bail;
use clap::{ArgMatches, Command};
use marathon::logic::PathId;
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::client::{Marathon, MarathonFlag};
use super::{app_argument, app_of, pods, status};
use crate::api::{self, list, text};
use crate::commands::logs::{self, LogOptions, label, report};
use crate::commands::scheduler::logs::{MasterFlag, TaskLocation, TaskLogs, named_master};
use crate::context::{CommandResult, run_async};
use crate::flags::{FlagSet, Flags};
use crate::print::{self, visible};

model::flags! {
    pub struct LogsFlags {
        marathon: MarathonFlag,
        master: MasterFlag,
        logs: logs::LogFlags,
        connection: api::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<LogsFlags>();
/// Interval for finding new instances.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Limit of failed requests in a row.
const MAX_FAILURES: u32 = 60;

pub(super) fn describe(command: Command) -> Command {
    logs::describe(command)
        .about("Print the output of an app's instances")
        .after_help(
            "If no instance runs, this is the output of the last one that failed. `tepui logs TASK` prints that of one \
             instance. With --follow new instances are followed as well, until the app is deleted.",
        )
        .arg(app_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (marathon, id) = (Marathon::from_flags(flags)?, app_of(matches)?);
    let (master, options) = (named_master(flags)?, LogOptions::read(flags)?);
    let follows = options.follows;
    run_async(async {
        let app = marathon.app(&id).await?;
        let info = marathon.get("/v2/info").await?;
        let own_master = info.pointer("/marathon_config/master");
        let logs = TaskLogs::find(&marathon.0.http, master, options, &info, own_master).await?;
        if follows { follow(&logs, &marathon, &id, &app).await } else { print_all(&logs, &id, &app).await }
    })
}

fn location(task: &str, agent: &str) -> TaskLocation {
    TaskLocation { task: task.to_owned(), executor: pods::executor_of(task), agent: agent.to_owned() }
}

/// The tasks of an instance that have started: a pod's instance has several.
fn started(instance: &Value) -> impl Iterator<Item = TaskLocation> {
    let has_started = !text(instance, "startedAt").is_empty();
    let started = pods::tasks(instance).iter().filter(move |task| has_started || status::runs(task));
    started.map(move |task| location(text(task, "id"), text(instance, "slaveId")))
}

/// The task that failed last.
fn last_failed(app: &Value) -> Option<TaskLocation> {
    let failure = app.get("lastTaskFailure")?;
    Some(location(text(failure, "taskId"), text(failure, "slaveId")))
}

/// Prints the existing output of each instance, one after another.
async fn print_all(logs: &TaskLogs, id: &PathId, app: &Value) -> anyhow::Result<()> {
    let mut instances: Vec<TaskLocation> = list(app, "tasks").iter().flat_map(started).collect();
    if instances.is_empty() {
        let Some(failed) = last_failed(app) else {
            bail!("no instance of {id} has run yet; `tepui app explain {id}` says why");
        };
        let why = status::failure_since(app, "").unwrap_or_default();
        print::note(format_args!("no instance runs; the last one ended: {}", visible(&why)));
        instances.push(failed);
    }
    let (count, mut lost) = (instances.len(), 0);
    for instance in instances {
        let (_end, ended) = watch::channel(true);
        let label = (count > 1).then(|| label(&instance.task));
        let copied = logs.clone().print(instance, label, ended).await;
        if count == 1 {
            return copied;
        }
        lost += usize::from(copied.is_err());
        report(copied)?;
    }
    if lost > 0 {
        bail!("the output of {lost} of {count} instances can't be read");
    }
    Ok(())
}

/// Prints the output of all present and future instances, until the app is deleted and its last instance has ended.
async fn follow(logs: &TaskLogs, marathon: &Marathon, id: &PathId, app: &Value) -> anyhow::Result<()> {
    // Instances seen so far, each with a channel that reports its end.
    let mut seen: BTreeMap<String, watch::Sender<bool>> = BTreeMap::new();
    if let Some(failed) = last_failed(app) {
        // Output of instances that failed earlier isn't wanted.
        seen.insert(failed.task, watch::Sender::new(true));
    }
    let (mut copies, mut logs) = (JoinSet::new(), logs.clone());
    let (mut tick, mut failures) = (tokio::time::interval(POLL_INTERVAL), 0);
    loop {
        tokio::select! {
            _ = tick.tick() => {}
            Some(copied) = copies.join_next() => {
                report(copied?)?;
                continue;
            }
        }
        let instances = match instances(marathon, id).await {
            Ok(Some(instances)) => instances,
            Ok(None) => break,
            Err(_) if failures < MAX_FAILURES => {
                failures += 1;
                continue;
            }
            Err(error) => return Err(error),
        };
        failures = 0;
        for (task, ended) in &seen {
            let is_there = instances.iter().any(|(instance, runs)| instance.task == *task && *runs);
            ended.send_if_modified(|ended| !std::mem::replace(ended, !is_there) && !is_there);
        }
        for (instance, runs) in instances {
            if !seen.contains_key(&instance.task) {
                let (end, ended) = watch::channel(!runs);
                seen.insert(instance.task.clone(), end);
                let label = label(&instance.task);
                copies.spawn(logs.clone().print(instance, Some(label), ended));
            }
        }
        // The output of instances that start later is shown from its beginning.
        logs = logs.whole();
    }
    for ended in seen.values() {
        ended.send_replace(true);
    }
    while let Some(copied) = copies.join_next().await {
        report(copied?)?;
    }
    Ok(())
}

/// All instances that have started, and whether each still runs. None once the app is deleted and its instances have
/// ended.
async fn instances(marathon: &Marathon, id: &PathId) -> anyhow::Result<Option<Vec<(TaskLocation, bool)>>> {
    let running = |task: TaskLocation| (task, true);
    if let Some(app) = marathon.find_app(id).await? {
        let mut all: Vec<_> = list(&app, "tasks").iter().flat_map(started).map(running).collect();
        // An instance may start and fail between two requests.
        all.extend(last_failed(&app).map(|instance| (instance, false)));
        return Ok(Some(all));
    }
    // Tasks of a deleted app are still listed while they end.
    let tasks = marathon.get("/v2/tasks").await?;
    let own = list(&tasks, "tasks").iter().filter(|task| PathId::new(text(task, "appId")) == *id);
    let all: Vec<_> = own.flat_map(started).map(running).collect();
    Ok(Some(all).filter(|all| !all.is_empty()))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_instances_that_have_started_have_output() {
        let task = |id: &str, state: &str| json!({"id": id, "slaveId": "S0", "state": state});
        let found = |instance: Value| started(&instance).collect::<Vec<_>>();
        assert_eq!(found(task("web.1", "TASK_RUNNING")), [location("web.1", "S0")]);
        assert_eq!(found(task("web.1", "TASK_STAGING")), []);
        let mut pod = task("i", "TASK_STAGING");
        pod["containers"] = json!([task("i.a", "TASK_RUNNING"), task("i.b", "TASK_STAGING")]);
        assert_eq!(found(pod), [location("i.a", "S0")]);
    }
}
