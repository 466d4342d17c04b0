//! `tepui compose cp`: copies files to or from a service, as `tepui task cp` does for one task.

use std::ffi::{OsStr, OsString};
use std::path::Path;
use std::process::ExitCode;

use anyhow::bail;
use clap::{Arg, ArgMatches, Command, value_parser};
use client::Task;
use command_line::connection::with_master;
use command_line::flags::Flags;
use command_line::invocation::{CommandResult, usage};
use command_line::print::{self, visible};
use compose::Options;
use model::replicas::ROOT_LABEL;
use stack::progress::warn;

use super::project::Scope;
use super::replica::{index_argument, select_all, select_one};
use super::{redundant, switch};
use crate::task::cp::{Endpoint, download, endpoint, upload};

pub(super) use super::exec::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    let path = |name: &'static str| Arg::new(name).required(true).value_parser(value_parser!(OsString));
    command
        .about("Copy files and directories to or from a running service")
        .after_help("Without --index, files go to all replicas, and come from the one that `exec` uses.")
        .arg(index_argument())
        .arg(switch("archive", "Keep the owners of files that go to a service that runs as root").short('a'))
        .args(redundant(["all"]))
        .args(redundant(["follow_link"]).map(|follow| follow.short('L')))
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
    let keeps_owners = matches.get_flag("archive");
    let scope = Scope::select(vec![service.clone()], options)?;

    with_master(flags, async |master| {
        scope.check_origin(&master).await?;
        let tasks = master.tasks().await?;
        let is_running = scope.tasks(&tasks).values().flatten().any(|task| !task.is_terminal());
        if !is_running && !is_upload {
            bail!(visible(&format!(
                "the service {service} is not running; to read a file of its volumes, run `tepui compose -p {} run -T \
                 --no-deps --entrypoint cat {service} {path}`",
                scope.stack
            )));
        }

        if !is_upload {
            return download(&master, &select_one(&scope, &tasks, &service, matches)?.id, path, local).await;
        }

        let replicas = select_all(&scope, &tasks, &service, matches)?;
        for task in &replicas {
            let copied = Box::pin(upload(&master, &task.id, local.clone(), path.clone(), keeps_owners)).await;
            if copied.is_err() && keeps_owners {
                print::note("tepui: --archive needs a container that this version of tepui has started");
            }
            copied?;
        }
        if replicas.iter().any(|task| is_lost_at_restart(task, Path::new(&path))) {
            warn(format_args!(
                "{service} loses the files outside its volumes at its next restart, since it is written for Swarm or \
                 was deployed by an older version; mount them instead"
            ));
        }
        Ok(())
    })?;
    Ok(ExitCode::SUCCESS)
}

/// Whether a path is neither in a kept root nor known to be in a mount.
fn is_lost_at_restart(task: &Task, path: &Path) -> bool {
    let keeps_root = task.labels.iter().any(|label| label.key == ROOT_LABEL);
    !keeps_root && !task.container.volumes.iter().any(|volume| path.starts_with(&volume.container_path))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_file_outside_volumes_and_kept_roots_is_lost() {
        for (label, path, expected) in
            [(ROOT_LABEL, "/etc/a", false), ("other", "/data/a", false), ("other", "/database", true)]
        {
            let task: Task = client::view(&json!({
                "labels": [{"key": label, "value": "1"}], "container": {"volumes": [{"container_path": "/data"}]},
            }));
            assert_eq!(is_lost_at_restart(&task, Path::new(path)), expected, "{label} {path}");
        }
    }
}
