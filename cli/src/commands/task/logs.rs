//! `tepui task logs`: prints the output of tasks.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::bail;
use clap::{ArgMatches, Command};
use serde_json::Value;
use tokio::sync::watch;
use tokio::task::JoinSet;

use super::find::find_all;
use super::{Cluster, has_ended, task_argument, task_of, with_cluster};
use crate::api::{self, list, text};
use crate::commands::logs::{self, LogOptions, label, report};
use crate::commands::run::output::Sandbox;
use crate::context::CommandResult;
use crate::flags::{FlagSet, Flags};

model::flags! {
    pub struct LogsFlags {
        master: api::MasterFlag,
        logs: logs::LogFlags,
        connection: api::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<LogsFlags>();
/// Interval of checks whether a task has ended, and limit of failed checks in a row.
const POLL_INTERVAL: Duration = Duration::from_secs(1);
const MAX_FAILURES: u32 = 60;

pub(super) fn describe(command: Command) -> Command {
    logs::describe(command)
        .about("Print the output of a task")
        .after_help(
            "Standard output and standard error go to your own. If several running tasks have the name, such as the \
             instances of an app, each line begins with the one that wrote it.",
        )
        .arg(task_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (wanted, options) = (task_of(matches), LogOptions::read(flags)?);
    with_cluster(flags, async |cluster| print(&cluster, options, wanted).await)?;
    Ok(ExitCode::SUCCESS)
}

async fn print(cluster: &Cluster, options: LogOptions, wanted: &str) -> anyhow::Result<()> {
    let answer = cluster.tasks().await?;
    let (tasks, follows) = (find_all(&answer, wanted)?, options.follows);
    let (count, mut lost) = (tasks.len(), 0);
    let (mut ends, mut copies) = (Vec::new(), JoinSet::new());
    for &task in &tasks {
        let (end, ended) = watch::channel(!follows || has_ended(task));
        let label = (count > 1).then(|| label(text(task, "id")));
        let (http, master) = (cluster.http.clone(), cluster.master.clone());
        let (description, options) = (task.clone(), options.clone());
        let copy = async move {
            let id = text(&description, "id");
            let agent = api::agent(&http, &master, text(&description, "slave_id")).await?;
            let executor = Some(text(&description, "executor_id")).filter(|id| !id.is_empty()).unwrap_or(id);
            let sandbox = Sandbox::of_task(agent, text(&description, "framework_id"), executor, id);
            options.print(sandbox, label, ended).await
        };
        if follows {
            ends.push((task.clone(), end));
            copies.spawn(copy);
            continue;
        }
        let copied = copy.await;
        if count == 1 {
            return copied;
        }
        lost += usize::from(copied.is_err());
        report(copied)?;
    }
    if lost > 0 {
        bail!("the output of {lost} of {count} tasks can't be read");
    }
    let copied = async {
        while let Some(copied) = copies.join_next().await {
            let copied = copied?;
            if count == 1 {
                return copied;
            }
            report(copied)?;
        }
        anyhow::Ok(())
    };
    tokio::select! {
        copied = copied => copied,
        ended = wait_for_ends(cluster, &ends) => Err(ended),
    }
}

/// Reports the end of each task through its channel. Returns only if the master has not answered for a minute.
async fn wait_for_ends(cluster: &Cluster, tasks: &[(Value, watch::Sender<bool>)]) -> anyhow::Error {
    let mut tick = tokio::time::interval(POLL_INTERVAL);
    let mut failures = 0;
    loop {
        tick.tick().await;
        let answer = match cluster.tasks().await {
            Ok(answer) => answer,
            Err(_) if failures < MAX_FAILURES => {
                failures += 1;
                continue;
            }
            Err(error) => return error,
        };
        failures = 0;
        for (task, end) in tasks {
            let is_same =
                |one: &&Value| ["id", "framework_id"].iter().all(|name| text(one, name) == text(task, name));
            // A task that the master no longer knows ended long ago.
            let is_over = list(&answer, "tasks").iter().rev().find(is_same).is_none_or(has_ended);
            end.send_if_modified(|ended| !std::mem::replace(ended, is_over) && is_over);
        }
    }
}
