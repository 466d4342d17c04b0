//! `tepui compose push`: pushes the built images of services under the names in their `image`.

use clap::{ArgMatches, Command};
use command_line::flags::{Flags, all_values};
use command_line::invocation::CommandResult;
use compose::Options;
use stack::logic::planner::services::ServiceSelection;

use super::{redundant, services_argument, switch};
use crate::stack::push;

pub(super) use super::build::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Push the built images of services that have both `build` and `image`")
        .arg(switch("ignore_push_failures", "Exit with 0 even if an image can't be pushed"))
        .arg(switch("include_deps", "Also push the images of the named services' dependencies"))
        .args(redundant(["quiet"]).map(|quiet| quiet.short('q')))
        .arg(services_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let selection = ServiceSelection {
        named: all_values(matches, "service"),
        no_deps: !matches.get_flag("include_deps"),
        ..ServiceSelection::default()
    };
    push::execute(flags, options.clone(), &selection, matches.get_flag("ignore_push_failures"))
}
