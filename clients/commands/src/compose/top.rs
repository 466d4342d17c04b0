//! `tepui compose top`: lists the processes of services.

use std::process::ExitCode;

use clap::{ArgMatches, Command};
use client::{Master, Task};
use command_line::connection::with_master;
use command_line::flags::Flags;
use command_line::invocation::CommandResult;
use command_line::print::{self, TextTable, visible};
use compose::Options;
use file_copy::processes::{COLUMNS, PROGRAM};
use futures_util::StreamExt as _;
use stack::side_by_side;

use super::project::Scope;
use super::replica::replicas;
use super::services_argument;
use crate::task::RunningTask;
use crate::task::cp::read_builtin;

pub(super) use super::exec::FLAGS;

/// Maximum size of one replica's list, in bytes.
const MAX_LIST_BYTES: usize = 16 << 20;

pub(super) fn describe(command: Command) -> Command {
    command
        .about("List the processes of services")
        .after_help(
            "The ids are those in the container, and STIME is in UTC. `tepui compose stats` shows resource usage.",
        )
        .arg(services_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let scope = Scope::read(matches, options)?;
    with_master(flags, async |master| {
        scope.check_origin(&master).await?;
        let tasks = master.tasks().await?;

        let mut running = Vec::new();
        for (service, service_tasks) in scope.tasks(&tasks) {
            for (number, task) in replicas(&service_tasks) {
                if task.state == "TASK_RUNNING" {
                    running.push((format!("{}-{number}", visible(&service)), task));
                }
            }
        }

        let mut code = ExitCode::SUCCESS;
        let master = &master;
        let requests =
            running.into_iter().map(|(name, task)| async move { (name, list(master, task).await) });
        let mut lists = side_by_side(requests);
        while let Some((name, listed)) = lists.next().await {
            match listed {
                Ok(table) => {
                    print::line(&name)?;
                    table.print()?;
                    print::line("")?;
                }
                Err(error) => {
                    print::note(format_args!("tepui: {name}: {error:#}"));
                    code = ExitCode::FAILURE;
                }
            }
        }
        Ok(code)
    })
}

/// Runs the built-in process lister in the task's container, and parses its tab-separated lines.
async fn list(master: &Master, task: &Task) -> anyhow::Result<TextTable> {
    let output = read_builtin(&RunningTask::of(master, task).await?, PROGRAM, MAX_LIST_BYTES).await?;
    let mut table = TextTable::new(&COLUMNS);
    for line in String::from_utf8_lossy(&output).lines() {
        let mut cells = line.split('\t');
        table.row(COLUMNS.map(|_| cells.next().unwrap_or_default().to_owned()));
    }
    Ok(table)
}
