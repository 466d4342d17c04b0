//! `tepui app logs`: prints the output of an app's instances, read from their agents.

use anyhow::anyhow;
use api::PathId;
use api::stored_logs::LogQuery;
use clap::{ArgMatches, Command};
use client::{App, InstanceList, Marathon, Master, Masters, decoration};
use command_line::connection::{self, Connection, MarathonFlag};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async};
use command_line::print::{self, visible};
use model::overview::{AppDetails, EndedInstance};
use stack::logic::health::tasks::{TaskLocation, last_failed, location, locations, started};

use super::{app_argument, app_or_service};
use crate::logs::follow::{self, End, Source};
use crate::logs::{self, LogOptions, label, stored};
use crate::scheduler::logs::TaskLogs;

model::flags! {
    pub struct LogsFlags {
        marathon: MarathonFlag,
        master: connection::OptionalMasterFlag,
        logs: logs::LogFlags,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<LogsFlags>();

pub(super) fn describe(command: Command) -> Command {
    logs::describe(command)
        .about("Print the output of an app's instances")
        .after_help(
            "This includes the last instance that failed in the last five minutes or in the current rollout, and the \
             last instance if none runs. With --since, --until or --grep, \
             it includes all instances whose logs are stored. \
             `tepui logs TASK` prints the output of one instance. With --follow new instances \
             are followed as well, until the app is deleted.",
        )
        .arg(app_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (marathon, id) = (Connection::new(flags).marathon()?, app_or_service(flags, matches)?);
    let (master, options) = (Connection::new(flags).optional_masters()?, LogOptions::read(flags)?);
    let follows = options.follows;

    run_async(async {
        if options.is_search() {
            return Box::pin(search(&marathon, master, &id, &options)).await;
        }

        let app = marathon.app(&id).await?;
        let registration = marathon.registration(master).await?;
        let master = registration.master.clone();
        let logs = TaskLogs::new(registration, options);
        let running: Vec<TaskLocation> = app.tasks.iter().flat_map(started).collect();
        let ended = ended_to_show(marathon.details(&id).await?.ended, &app, !running.is_empty());
        let mut past = ended.as_ref().map(locations).unwrap_or_default();
        // An unhealthy instance has failed before it has stopped.
        past.retain(|task| !running.contains(task));
        if !past.is_empty()
            && let Some(ended) = ended
        {
            print::note(visible(&describe_end(&ended, !running.is_empty())));
        }

        if follows {
            return follow(&logs, &marathon, &id, &app, past).await;
        }
        if running.is_empty() && past.is_empty() {
            return Err(no_instance(&id));
        }

        let printed = print_all(&logs, [running.as_slice(), past.as_slice()].concat()).await;
        // An instance that its agent has refused has no output.
        if printed.is_err()
            && running.is_empty()
            && let Some(last) = Box::pin(last_stored(&master, &id)).await
            && past.iter().all(|shown| shown.task != last.task)
        {
            print::note("its output can't be read; this is that of an earlier instance");
            return print_all(&logs, vec![last]).await;
        }
        printed
    })
}

/// The app's last task whose output an agent has.
async fn last_stored(master: &Master, id: &PathId) -> Option<TaskLocation> {
    let query = LogQuery { app: Some(id.to_string()), ..LogQuery::default() };
    let found = decoration(stored::find(master, query, &LogOptions::default(), &|_| true).await)?;
    found.tasks.first().map(|last| location(&last.task.id, &last.agent.id, &last.agent.hostname))
}

/// Prints from all stored instances, even if the app is deleted, and then follows the current ones if that is wanted.
async fn search(
    marathon: &Marathon,
    masters: Option<Masters>,
    id: &PathId,
    options: &LogOptions,
) -> anyhow::Result<()> {
    let app = marathon.find_app(id).await?;
    let registration = marathon.registration(masters).await?;
    let query = LogQuery { app: Some(id.to_string()), ..LogQuery::default() };
    let found = stored::find(&registration.master, query, options, &|_| true).await?;
    let options = stored::print_service(&registration.master, &found, options, options.follows).await?;

    match app {
        None if found.tasks.is_empty() => Err(client::Error::NoApp(id.clone()).into()),
        Some(app) if options.follows => {
            follow(&TaskLogs::new(registration, options), marathon, id, &app, Vec::new()).await
        }
        Some(app) if found.tasks.is_empty() && app.tasks.iter().flat_map(started).next().is_none() => {
            // An instance may have run outside of the period.
            match ended_to_show(marathon.details(id).await?.ended, &app, false) {
                Some(_) => Ok(()),
                None => Err(no_instance(id)),
            }
        }
        _ => Ok(()),
    }
}

fn no_instance(id: &PathId) -> anyhow::Error {
    anyhow!(
        "{id} has no running instance, and Marathon knows no earlier one; `tepui app explain {id}` says why"
    )
}

/// The terminated instance whose output is shown. Other Marathons than tepui's list none, but know the last failure.
fn ended_to_show(mut ended: Vec<EndedInstance>, app: &App, has_running: bool) -> Option<EndedInstance> {
    ended.extend(app.last_task_failure.clone().filter(|failure| !failure.is_pull()).map(|failure| {
        EndedInstance {
            tasks: vec![failure.task_id],
            agent_id: failure.slave_id,
            host: failure.host,
            state: failure.state,
            message: failure.message,
            ..EndedInstance::default()
        }
    }));
    AppDetails { ended, ..AppDetails::default() }.ended_to_show(has_running).cloned()
}

fn describe_end(ended: &EndedInstance, has_running: bool) -> String {
    let separator = if ended.message.is_empty() { "" } else { ": " };
    let why = format!("{} on {}{separator}{}", ended.state, ended.host, ended.message);
    match ended.tasks.first() {
        Some(task) if has_running => format!(
            "including the instance {}, which failed: {why}",
            label(task).trim_end_matches([' ', '|'])
        ),
        _ => format!("no instance runs; the last one ended: {why}"),
    }
}

/// Prints the existing output of each instance, one after another.
async fn print_all(logs: &TaskLogs, instances: Vec<TaskLocation>) -> anyhow::Result<()> {
    let has_labels = instances.len() > 1;
    let source = |task: TaskLocation| {
        let label = has_labels.then(|| label(&task.task));
        logs.source(task, false, label)
    };
    follow::print_all(instances.into_iter().map(source).collect(), "instances").await
}

/// Prints the output of the `past` tasks and of all present and future instances, until the app is deleted and its last
/// instance has stopped, or the time of `--until` has passed.
async fn follow(
    logs: &TaskLogs,
    marathon: &Marathon,
    id: &PathId,
    app: &App,
    past: Vec<TaskLocation>,
) -> anyhow::Result<()> {
    // An earlier failure is printed only if it is among `past`.
    let skipped: Vec<String> = past.iter().cloned().chain(last_failed(app)).map(|task| task.task).collect();
    follow::print_each(past.into_iter().map(|task| labelled(logs, task, false)).collect()).await?;

    let mut logs = logs.clone();
    follow::follow(async || {
        let Some(mut listed) = instances(marathon, id).await? else { return Ok((Vec::new(), End::Now(()))) };
        listed.retain(|(task, _)| !skipped.contains(&task.task));
        let sources = listed.into_iter().map(|(task, runs)| labelled(&logs, task, runs)).collect();

        // The output of instances that start later is shown from its beginning.
        logs = logs.clone().whole();
        Ok((sources, if logs.is_over() { End::Now(()) } else { End::Later }))
    })
    .await
}

fn labelled(logs: &TaskLogs, task: TaskLocation, runs: bool) -> Source {
    let label = label(&task.task);
    logs.source(task, runs, Some(label))
}

/// All instances that have started, and whether each still runs. None once the app is deleted and its instances have
/// stopped.
async fn instances(marathon: &Marathon, id: &PathId) -> anyhow::Result<Option<Vec<(TaskLocation, bool)>>> {
    let running = |task: TaskLocation| (task, true);
    if let Some(app) = marathon.find_app(id).await? {
        let mut listed: Vec<_> = app.tasks.iter().flat_map(started).map(running).collect();
        // An instance may start and fail between two requests.
        listed.extend(last_failed(&app).map(|instance| (instance, false)));
        return Ok(Some(listed));
    }
    // Tasks of a deleted app are still listed while they stop.
    let InstanceList { tasks } = marathon.get("/v2/tasks").await?;
    let app_tasks = tasks.iter().filter(|task| PathId::new(&task.app_id) == *id);
    let listed: Vec<_> = app_tasks.flat_map(started).map(running).collect();
    Ok(Some(listed).filter(|listed| !listed.is_empty()))
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn recent_failures_are_shown_beside_running_instances() {
        let ended = |task: &str, is_failure: bool, is_recent: bool| EndedInstance {
            tasks: vec![task.to_owned()],
            is_failure,
            is_recent,
            ..EndedInstance::default()
        };
        let app: App = view(&json!({"lastTaskFailure": {"taskId": "known to Marathon"}}));
        let shown = |all: &[EndedInstance], has_running| {
            ended_to_show(all.to_vec(), &app, has_running).map(|instance| instance.tasks.concat())
        };
        let all = [ended("stopped", false, true), ended("failed", true, true)];
        assert_eq!(shown(&all, true).unwrap(), "failed");
        assert_eq!(shown(&all, false).unwrap(), "stopped");
        assert_eq!(shown(&[ended("long ago", true, false)], true), None);
        assert_eq!(shown(&[], false).unwrap(), "known to Marathon");
    }

    #[test]
    fn only_instances_that_have_started_have_output() {
        let task = |id: &str, state: &str| json!({"id": id, "slaveId": "S0", "state": state});
        let found = |instance: Value| started(&view(&instance)).collect::<Vec<_>>();
        assert_eq!(found(task("web.1", "TASK_RUNNING")), [location("web.1", "S0", "")]);
        assert_eq!(found(task("web.1", "TASK_STAGING")), []);
        let mut pod = task("i", "TASK_STAGING");
        pod["containers"] = json!([task("i.a", "TASK_RUNNING"), task("i.b", "TASK_STAGING")]);
        assert_eq!(found(pod), [location("i.a", "S0", "")]);
    }
}
