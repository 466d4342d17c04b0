//! Selects the replicas of a service that `exec`, `cp` and `port` act on.

use anyhow::{Context as _, ensure};
use clap::{Arg, ArgMatches, value_parser};
use client::Task;
use command_line::print::visible;

use super::project::{Scope, replicas};

pub(super) fn index_argument() -> Arg {
    let index =
        Arg::new("index").long("index").value_name("NUMBER").value_parser(value_parser!(u16).range(1..));
    index.help("Number of the replica, as in `tepui compose ps`")
}

/// The replica of `--index`, or else all. There is at least one.
pub(super) fn select_all<'a>(
    scope: &Scope,
    tasks: &'a [Task],
    service: &str,
    matches: &ArgMatches,
) -> anyhow::Result<Vec<&'a Task>> {
    let active = replicas(&scope.tasks(tasks).remove(service).unwrap_or_default());
    let service = visible(service);
    ensure!(!active.is_empty(), "the service {service} is not running; see `tepui compose ps -a`");
    let Some(index) = matches.get_one::<u16>("index") else { return Ok(active) };
    let task = active.get(usize::from(*index) - 1);
    Ok(vec![*task.with_context(|| format!("the highest --index of {service} is {}", active.len()))?])
}

/// The replica of `--index`, or else the default one.
pub(super) fn select_one<'a>(
    scope: &Scope,
    tasks: &'a [Task],
    service: &str,
    matches: &ArgMatches,
) -> anyhow::Result<&'a Task> {
    let selected = select_all(scope, tasks, service, matches)?;
    let is_running = |task: &&Task| task.state == "TASK_RUNNING";
    let running = if client::has_label(&selected[0].labels, ("TEPUI_UPDATE_ORDER", "stop-first")) {
        // Docker: the first replica. That matters with volumes, which make updates stop-first.
        selected.iter().copied().find(is_running)
    } else {
        // The newest, since an old instance may still be draining after `up -d`.
        tasks.iter().filter(is_running).rfind(|task| selected.iter().any(|candidate| candidate.id == task.id))
    };
    Ok(running.unwrap_or(selected[0]))
}
