//! `tepui task logs`: prints the output of tasks.

use std::process::ExitCode;
use std::time::Duration;

use anyhow::bail;
use background::JoinSet;
use clap::{ArgMatches, Command};
use client::{Master, Outage, Sandbox, Task};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::CommandResult;
use tokio::sync::watch;

use super::find::{find_all, is_known};
use super::{expand_service, task_argument, task_of};
use crate::compose::logs::StackLogs;
use crate::compose::project::Scope;
use crate::logs::{self, LogOptions, label, report};

model::flags! {
    pub struct LogsFlags {
        master: connection::MasterFlag,
        logs: logs::LogFlags,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<LogsFlags>();
/// Interval for polling task states.
const POLL_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn describe(command: Command) -> Command {
    logs::describe(command)
        .about("Print the output of a task")
        .after_help(
            "The task's stdout and stderr are printed to stdout and stderr. If several running tasks have \
             the name, such as the instances of an app, each line begins with the one that wrote it. The name of \
             a stack selects all of its services.",
        )
        .arg(task_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (target, options) = (task_of(matches), LogOptions::read(flags)?);
    with_master(flags, async |master| print(&master, options, target).await)?;
    Ok(ExitCode::SUCCESS)
}

/// Prints the output of the tasks that `target` matches, or of a whole stack if it names one instead of a task.
pub(crate) async fn print(master: &Master, options: LogOptions, target: &str) -> anyhow::Result<()> {
    let all_tasks = master.tasks().await?;
    let target = &expand_service(master, &all_tasks, target).await?;
    let scope = Scope::of_stack(target.trim_matches('/'));
    if !is_known(&all_tasks, target) && !scope.tasks(&all_tasks).is_empty() {
        return StackLogs { scope, options, has_prefix: true, ..StackLogs::default() }.print(master).await;
    }
    let (tasks, follows) = (find_all(&all_tasks, target)?, options.follows);
    let (count, mut unreadable_count) = (tasks.len(), 0);
    let (mut ends, mut copies) = (Vec::new(), JoinSet::new());
    for &task in &tasks {
        let (end, ended) = watch::channel(!follows || task.is_terminal());
        let label = (count > 1).then(|| label(&task.id));
        let copy = print_task(master.clone(), task.clone(), options.clone(), label, ended);
        if follows {
            ends.push((task.clone(), end));
            copies.spawn(copy);
            continue;
        }
        let copied = copy.await;
        if count == 1 {
            return copied;
        }
        unreadable_count += usize::from(copied.is_err());
        report(copied)?;
    }
    if unreadable_count > 0 {
        bail!("the output of {unreadable_count} of {count} tasks can't be read");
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
        ended = wait_for_ends(master, &ends) => ended,
    }
}

/// Prints the output of a task until it has `ended`. `label` is written before each line.
pub(crate) async fn print_task(
    master: Master,
    task: Task,
    options: LogOptions,
    label: Option<String>,
    ended: watch::Receiver<bool>,
) -> anyhow::Result<()> {
    let Task { id, executor_id, framework_id, slave_id, .. } = &task;
    let executor = if executor_id.is_empty() { id } else { executor_id };
    let sandbox = Sandbox::of_task(master.agent(slave_id).await?, framework_id, executor, id);
    options.print(sandbox, label, ended).await
}

/// Reports the termination of each task through its channel. Returns only if the master has not responded for a minute.
async fn wait_for_ends(master: &Master, tasks: &[(Task, watch::Sender<bool>)]) -> anyhow::Result<()> {
    let mut tick = tokio::time::interval(POLL_INTERVAL);
    let mut outage = Outage::default();
    loop {
        tick.tick().await;
        let Some(listed_tasks) = outage.tolerate(master.tasks().await)? else { continue };
        for (task, end) in tasks {
            let is_same = |listed: &&Task| listed.id == task.id && listed.framework_id == task.framework_id;
            // A task that the master no longer knows terminated long ago.
            let is_over = listed_tasks.iter().rev().find(is_same).is_none_or(Task::is_terminal);
            // Notifies the reader only when the task goes from running to terminated.
            end.send_if_modified(|ended| !std::mem::replace(ended, is_over) && is_over);
        }
    }
}
