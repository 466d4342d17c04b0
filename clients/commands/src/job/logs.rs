//! `tepui job logs`: prints the output of a run, read from its agent.

use anyhow::bail;
use api::JobName;
use api::stored_logs::LogQuery;
use clap::{ArgMatches, Command};
use client::{Chronos, History, JobTask};
use command_line::connection::{self, ChronosFlag, Connection};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async};
use stack::logic::health::tasks::TaskLocation;
use tokio::sync::watch;

use super::service::OneShotService;
use super::{Named, job_or_service, service_argument};
use crate::logs::{self, LogOptions, stored};
use crate::scheduler::logs::TaskLogs;

model::flags! {
    pub struct LogsFlags {
        chronos: ChronosFlag,
        marathon: connection::MarathonFlag,
        master: connection::OptionalMasterFlag,
        /// Task of an earlier run, as `tepui job history` lists them. Default: that of the last run.
        task: Option<String>,
        logs: logs::LogFlags,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<LogsFlags>();

pub(super) fn describe(command: Command) -> Command {
    logs::describe(command)
        .about("Print the output of the last run of a job")
        .after_help(
            "With --since, --until or --grep, and without --task, this includes all runs \
             whose logs are stored.",
        )
        .arg(service_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let logs_flags: LogsFlags = flags.typed();
    let chronos = Connection::new(flags).chronos()?;
    let Named { job, name } = job_or_service(flags, matches)?;
    let (master, mut options) = (Connection::new(flags).optional_masters()?, LogOptions::read(flags)?);
    let follows = options.follows;
    let task_id = logs_flags.task.text().map(str::trim);

    run_async(async {
        let history = match chronos.history(&job).await {
            Ok(history) => history,
            Err(refusal) => {
                let service = OneShotService::find(flags, &job, &name, refusal).await?;
                return Box::pin(service.print_logs(master, options, task_id)).await;
            }
        };

        let registration = chronos.registration(master).await?;
        let last_run = find(&history, task_id);
        if options.is_search() && task_id.is_none() {
            let query = LogQuery { job: Some(job.to_string()), ..LogQuery::default() };
            let found = stored::find(&registration.master, query, &options, &|_| true).await?;
            options = stored::print_service(&registration.master, &found, &options, false).await?;
            let has_never_run = last_run.is_none() && found.tasks.is_empty();
            if !has_never_run && (!follows || last_run.is_none()) {
                return Ok(());
            }
        }

        let Some((location, is_running)) = last_run else {
            match task_id {
                Some(task) => {
                    bail!("{name} had no task '{task}'; `tepui job history {name}` lists the last ones")
                }
                None => bail!("no run of {name} has started yet; `tepui job history {name}` says why"),
            }
        };

        let logs = TaskLogs::new(registration, options);
        let is_over = !follows || !is_running;
        let (end, ended) = watch::channel(is_over);
        let copy = logs.print(location.clone(), None, ended, crate::logs::Turn::default());
        if is_over {
            return copy.await;
        }
        tokio::select! {
            copied = copy => copied,
            ended = wait_for_end(&chronos, &job, &location, &end) => ended,
        }
    })
}

/// The task with the id `task_id`, or without an id the latest one, and whether it runs.
fn find(history: &History, task_id: Option<&str>) -> Option<(TaskLocation, bool)> {
    let mut tasks =
        history.runs.iter().filter_map(|run| Some((run.task.as_ref()?, run.outcome == "running")));
    let (task, is_running) = tasks.find(|(task, _)| task_id.is_none_or(|task_id| task.id == task_id))?;
    let JobTask { id, agent, host } = task.clone();
    // Mesos: a command task's executor has the task's id.
    Some((TaskLocation { executor: id.clone(), task: id, agent, host }, is_running))
}

/// Sets `end` once the task has terminated. Returns only if Chronos stops responding.
async fn wait_for_end(
    chronos: &Chronos,
    job: &JobName,
    location: &TaskLocation,
    end: &watch::Sender<bool>,
) -> anyhow::Result<()> {
    let has_ended = |history: &History| {
        let runs = find(history, Some(&location.task)).is_some_and(|(_, runs)| runs);
        (!runs).then_some(())
    };
    chronos.follow(job, has_ended).await?;
    end.send_replace(true);
    std::future::pending().await
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;

    #[test]
    fn logs_use_the_named_task_or_the_latest() {
        let run = |outcome: &str, id: &str| json!({"outcome": outcome, "task": {"id": id, "agent": "S0"}});
        let missed = json!({"outcome": "missed", "task": null});
        let history = json!({"runs": [missed, run("running", "b"), run("failed", "a")]});
        let found = |wanted| find(&view(&history), wanted).map(|(location, runs)| (location.task, runs));
        assert_eq!(found(None), Some(("b".to_owned(), true)));
        assert_eq!(found(Some("a")), Some(("a".to_owned(), false)));
        assert_eq!(found(Some("c")), None);
    }
}
