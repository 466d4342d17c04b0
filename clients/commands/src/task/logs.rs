//! `tepui task logs`: prints the output of tasks.

use std::process::ExitCode;

use anyhow::bail;
use api::stored_logs::LogQuery;
use api::{InstanceId, JOB_PREFIX, PathId};
use clap::{ArgMatches, Command};
use client::{Master, Sandbox, Task};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::CommandResult;

use super::find::{find_all, is_known};
use super::target::Target;
use super::{task_argument, task_of};
use crate::compose::logs::StackLogs;
use crate::compose::project::{LocalService, Scope};
use crate::logs::follow::{End, Source, follow, print_all};
use crate::logs::{self, LogOptions, label, stored};

model::flags! {
    pub struct LogsFlags {
        master: connection::MasterFlag,
        logs: logs::LogFlags,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<LogsFlags>();

pub(super) fn describe(command: Command) -> Command {
    logs::describe(command)
        .about("Print the output of a task")
        .after_help(
            "The task's stdout and stderr are printed to stdout and stderr. If several running tasks have \
             the name, such as the instances of an app, each line begins with the one that wrote it. The name of \
             a stack selects all of its services. With --since, --until or --grep, the name of an app, a job or a stack \
             selects all of its instances whose logs are stored.",
        )
        .arg(task_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (target, options) = (task_of(matches), LogOptions::read(flags)?);
    with_master(flags, async |master| print(&master, options, target).await)?;
    Ok(ExitCode::SUCCESS)
}

/// Prints the output of the tasks that `target` matches, or of a whole stack if it names one instead of a task.
pub(crate) async fn print(master: &Master, mut options: LogOptions, target: &str) -> anyhow::Result<()> {
    let all_tasks = master.tasks().await?;
    let target = Target::resolve(master, &all_tasks, target).await?;
    if let Some(service) = &target.service
        && !all_tasks.iter().any(|task| target.includes(task))
    {
        return Box::pin(print_forgotten(master, &options, target.name, service)).await;
    }

    let target = target.text(&all_tasks);
    let scope = Scope::of_stack(target.trim_matches('/'));
    let is_stack = !is_known(&all_tasks, target) && !scope.tasks(&all_tasks).is_empty();

    if options.is_search()
        && let Some(query) = workloads(&all_tasks, target, &scope.stack)
    {
        let found = stored::find(master, query, &options, &|_| true).await?;
        let is_forgotten_stack =
            !is_known(&all_tasks, target) && found.tasks.iter().any(|found| found.task.stack == scope.stack);
        if is_stack || is_forgotten_stack {
            let logs = StackLogs { scope, options, has_prefix: true, ..StackLogs::default() };
            return Box::pin(logs.print_stored(master, &found)).await;
        }

        if is_known(&all_tasks, target) || !found.tasks.is_empty() {
            options = stored::print_service(master, &found, &options, false).await?;
            if !options.follows || find_all(&all_tasks, target).is_err() {
                return Ok(());
            }
        } else if find_all(&all_tasks, target).is_err() {
            // An agent that doesn't respond may be the reason why the name is unknown.
            stored::note_gaps(&found);
        }
    } else if is_stack {
        return StackLogs { scope, options, has_prefix: true, ..StackLogs::default() }.print(master).await;
    }

    let tasks = find_all(&all_tasks, target)?;
    let sources = |listed: &[Task]| -> Vec<Source> {
        let current_source = |task: &&Task| {
            let is_same = |other: &&Task| other.id == task.id && other.framework_id == task.framework_id;
            // A task that the master no longer knows terminated long ago.
            let runs = listed.iter().rfind(is_same).is_some_and(|current| !current.is_terminal());
            source(master, task, runs, options.clone(), (tasks.len() > 1).then(|| label(&task.id)))
        };
        tasks.iter().map(current_source).collect()
    };
    if !options.follows {
        return print_all(sources(&all_tasks), "tasks").await;
    }

    let mut first_listing = Some(sources(&all_tasks));
    follow(async || match first_listing.take() {
        Some(listing) => Ok((listing, End::AfterThese(()))),
        None => Ok((sources(&master.tasks().await?), End::AfterThese(()))),
    })
    .await
}

/// Prints the stored output of a service of which the master knows no task.
async fn print_forgotten(
    master: &Master,
    options: &LogOptions,
    name: &str,
    service: &LocalService,
) -> anyhow::Result<()> {
    let query = LogQuery {
        app: Some(service.app.to_string()),
        job: Some(service.job.clone()),
        ..LogQuery::default()
    };
    let found = stored::find(master, query, options, &|_| true).await?;
    if found.tasks.is_empty() {
        stored::note_gaps(&found);
        bail!("the service {name} has not run yet, or its logs have expired; see `tepui compose ps -a`");
    }
    stored::print_service(master, &found, options, false).await.map(drop)
}

/// The app, job or stack that `target` may name; `None` if it names tasks in another way. `stack` is `target` as the name
/// of a stack.
fn workloads(all_tasks: &[Task], target: &str, stack: &str) -> Option<LogQuery> {
    // The ids of an app's tasks have underscores for slashes.
    let app = PathId::new(&target.replace('_', "/"));
    if !is_known(all_tasks, target) {
        // The master may have forgotten all of its tasks.
        let query = LogQuery {
            stack: Some(stack.to_owned()),
            app: Some(app.to_string()),
            job: Some(target.to_owned()),
            ..LogQuery::default()
        };
        return (!app.is_root()).then_some(query);
    }
    let task = *find_all(all_tasks, target).ok()?.first()?;
    if task.id == target {
        return None;
    }
    if let Some(job) = task.name.strip_prefix(JOB_PREFIX) {
        return Some(LogQuery { job: Some(job.to_owned()), ..LogQuery::default() });
    }
    let task_app = InstanceId::of_task(&task.id)?.app;
    let is_app = task_app == app || task_app.task_name() == target;
    is_app.then(|| LogQuery { app: Some(task_app.to_string()), ..LogQuery::default() })
}

/// The output of a task. `label` is written before each line.
pub(crate) fn source(
    master: &Master,
    task: &Task,
    runs: bool,
    options: LogOptions,
    label: Option<String>,
) -> Source {
    let (master, Task { id, executor_id, framework_id, slave_id, .. }) = (master.clone(), task.clone());
    // A task's id is unique only in its framework.
    Source::new(format!("{framework_id}/{id}"), runs, |ended, turn| async move {
        let executor = if executor_id.is_empty() { &id } else { &executor_id };
        let sandbox = Sandbox::of_task(master.agent(&slave_id).await?, &framework_id, executor, &id);
        options.print(&id, sandbox, label, ended, turn).await
    })
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;

    #[test]
    fn names_select_a_workload_and_ids_select_a_task() {
        let id = "shop_web.2c2ab1f6-5d4e-4f6b-9a3c-0d9f1e6b7a58";
        let tasks: Vec<Task> = view(&json!([
            {"id": id, "name": "web.shop"},
            {"id": "ct:1:0:backup:1-1", "name": "ChronosTask:backup"},
            {"id": "shell-k3f9", "name": "shell"},
        ]));
        let query = |target: &str| workloads(&tasks, target, target).map(|query| query.query());
        for name in ["shop/web", "/shop/web", "web.shop"] {
            assert_eq!(query(name).unwrap(), "app=%2Fshop%2Fweb", "{name}");
        }
        assert_eq!(query("backup").unwrap(), "job=backup");
        assert_eq!(query("gone").unwrap(), "stack=gone&app=%2Fgone&job=gone");
        for single_task in [id, "shop_web.2c2ab1f6", "ct:1:0:backup:1-1", "shell", ""] {
            assert_eq!(query(single_task), None, "{single_task}");
        }
    }
}
