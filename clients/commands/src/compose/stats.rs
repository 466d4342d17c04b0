//! `tepui compose stats`: `tepui top` for the tasks of a project.

use std::process::ExitCode;
use std::time::Duration;

use clap::{ArgMatches, Command};
use client::Task;
use command_line::connection::with_master;
use command_line::flags::Flags;
use command_line::invocation::CommandResult;
use compose::Options;

use super::project::Scope;
use super::{format_argument, is_json, redundant, services_argument, switch};
use crate::task::top::{View, show};

pub(super) use super::exec::FLAGS;

const REFRESH_INTERVAL: Duration = Duration::from_secs(1);

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Show the resource usage of services, as `tepui top` does")
        .arg(switch("no_stream", "Print it once, also on a terminal"))
        .args(redundant(["no_trunc"]))
        .args([format_argument(), services_argument()])
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let scope = Scope::read(matches, options)?;
    let is_shown = |task: &Task| !scope.tasks(std::slice::from_ref(task)).is_empty();
    let view = View {
        interval: REFRESH_INTERVAL,
        as_json: is_json(matches),
        prints_once: matches.get_flag("no_stream"),
        is_shown: &is_shown,
    };

    with_master(flags, async |master| {
        scope.check_origin(&master).await?;
        Box::pin(show(&master, &view)).await.map(ExitCode::from)
    })
}
