//! `tepui compose cp`: copies files to or from a service, as `tepui task cp` does for one task.

use std::ffi::{OsStr, OsString};
use std::process::ExitCode;

use anyhow::bail;
use clap::{Arg, ArgMatches, Command, value_parser};
use command_line::connection::with_master;
use command_line::flags::Flags;
use command_line::invocation::{CommandResult, usage};
use command_line::print::visible;
use compose::Options;

use super::project::Scope;
use super::redundant;
use super::replica::{index_argument, select_all, select_one};
use crate::task::cp::{Endpoint, download, endpoint, upload};

pub(super) use super::exec::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    let path = |name: &'static str| Arg::new(name).required(true).value_parser(value_parser!(OsString));
    command
        .about("Copy files and directories to or from a running service")
        .after_help(
            "Without --index, files go to all replicas, and come from the one that `exec` uses.\n\n\
             Example: tepui compose cp db:/tmp/dump.sql .",
        )
        .arg(index_argument())
        .args(redundant(["all"]))
        .arg(path("from").help("Source: a local path, or SERVICE:PATH"))
        .arg(path("to").help("Destination: an existing directory, or a new name; local, or SERVICE:PATH"))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let text = |name: &str| matches.get_one::<OsString>(name).map_or(OsStr::new(""), OsString::as_os_str);
    // Docker: `-` is a tar archive, so a plain stream would silently be the wrong data.
    if text("from") == "-" || text("to") == "-" {
        return Err(usage(
            "`-` for a tar archive is not supported; `tepui cp` streams the content of one file",
        ));
    }

    let (service, path, local, is_upload) =
        match (endpoint(text("from"), false)?, endpoint(text("to"), false)?) {
            (Endpoint::InTask { task, path }, Endpoint::Local(to)) => (task, path, to, false),
            (Endpoint::Local(from), Endpoint::InTask { task, path }) => (task, path, from, true),
            _ => return Err(usage("exactly one of the source and the destination must be SERVICE:PATH")),
        };
    let scope = Scope::select(vec![service.clone()], options)?;

    with_master(flags, async |master| {
        scope.check_origin(&master).await?;
        let tasks = master.tasks().await?;
        let is_running = scope.tasks(&tasks).values().flatten().any(|task| !task.is_terminal());
        if !is_running && !is_upload {
            bail!(visible(&format!(
                "the service {service} is not running; to read a file of its volumes, run `tepui compose run -T \
                 --no-deps --entrypoint cat {service} {path}`"
            )));
        }

        if !is_upload {
            return download(&master, &select_one(&scope, &tasks, &service, matches)?.id, path, local).await;
        }
        for task in select_all(&scope, &tasks, &service, matches)? {
            Box::pin(upload(&master, &task.id, local.clone(), path.clone())).await?;
        }
        Ok(())
    })?;
    Ok(ExitCode::SUCCESS)
}
