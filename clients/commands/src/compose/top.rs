//! `tepui compose top`: lists the processes of services.

use std::process::ExitCode;

use clap::{ArgMatches, Command};
use client::Master;
use command_line::connection::with_master;
use command_line::flags::Flags;
use command_line::invocation::CommandResult;
use command_line::print::{self, TextTable, visible};
use compose::Options;
use file_copy::processes::{COLUMNS, PROGRAM};

use super::project::Scope;
use super::replica::replicas;
use super::services_argument;
use crate::task::cp::read_builtin;
use crate::task::find_running;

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

        let mut code = ExitCode::SUCCESS;
        for (service, service_tasks) in scope.tasks(&tasks) {
            for (number, task) in
                replicas(&service_tasks).into_iter().filter(|(_, task)| task.state == "TASK_RUNNING")
            {
                let name = format!("{}-{number}", visible(&service));
                match Box::pin(list(&master, &task.id)).await {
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
        }
        Ok(code)
    })
}

/// Runs the built-in process lister in the task's container, and parses its tab-separated lines.
async fn list(master: &Master, task: &str) -> anyhow::Result<TextTable> {
    let output = read_builtin(&find_running(master, task).await?, PROGRAM, MAX_LIST_BYTES).await?;
    let mut table = TextTable::new(&COLUMNS);
    for line in String::from_utf8_lossy(&output).lines() {
        let mut cells = line.split('\t');
        table.row(COLUMNS.map(|_| cells.next().unwrap_or_default().to_owned()));
    }
    Ok(table)
}
