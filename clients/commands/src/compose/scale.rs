//! `tepui compose scale`: `up -d --scale` for the named services, without a build.

use clap::{Arg, ArgMatches, Command};
use command_line::flags::Flags;
use command_line::invocation::CommandResult;
use compose::Options;
use stack::logic::planner::services::ServiceSelection;

use super::switch;
use super::up::read_scale;
use crate::stack::apply::{self, Request, Wait};

pub(super) use super::up::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    let counts = Arg::new("scale").required(true).num_args(1..).value_name("SERVICE=NUMBER");
    command
        .about("Set the number of instances of services, as `up -d --no_build --scale` does")
        .arg(switch("no_deps", "Leave out the dependencies of these services"))
        .arg(counts.help("Name of a service, and its number of instances"))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let scale = read_scale(matches)?;
    let request = Request {
        selection: ServiceSelection {
            named: scale.keys().cloned().collect(),
            no_deps: matches.get_flag("no_deps"),
            scale,
            ..ServiceSelection::default()
        },
        uses_prebuilt: true,
        keeps_images: true,
        wait: Wait::Running,
        ..Request::default()
    };
    apply::execute(flags, options.clone(), request)
}
