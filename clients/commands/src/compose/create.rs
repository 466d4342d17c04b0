//! `tepui compose create`: `up` that leaves new and changed services stopped.

use clap::{ArgMatches, Command};
use command_line::flags::{Flags, all_values, repeatable};
use command_line::invocation::CommandResult;
use compose::Options;
use stack::logic::planner::services::ServiceSelection;

use super::up::{read_scale, with_pull_policy};
use super::{redundant, services_argument, switch};
use crate::stack::apply::{self, Request, Wait};

pub(super) use super::up::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    with_pull_policy(command)
        .about("Create and update services without starting them; `start` or `up` then runs them in order")
        .mut_arg("rollback", |rollback| rollback.hide(true))
        .args([
            switch("force_recreate", "Replace the instances even if nothing has changed"),
            switch("no_recreate", "Don't update services that exist").conflicts_with("force_recreate"),
            switch("remove_orphans", "The same as --prune"),
            repeatable("scale", "SERVICE=NUMBER", "Number of instances of a service; repeatable"),
        ])
        .args(redundant(["quiet_pull"]))
        .args(redundant(["yes"]).map(|yes| yes.short('y')))
        .arg(services_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let request = Request {
        selection: ServiceSelection {
            named: all_values(matches, "service"),
            scale: read_scale(matches)?,
            recreate: matches.get_flag("force_recreate"),
            no_recreate: matches.get_flag("no_recreate"),
            ..ServiceSelection::default()
        },
        prune: matches.get_flag("remove_orphans"),
        only_creates: true,
        uses_prebuilt: true,
        wait: Wait::Running,
        ..Request::default()
    };
    apply::execute(flags, options.clone(), request)
}
