//! `tepui compose down`: deletes the project's stack, or some of its services.

use clap::{Arg, ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::CommandResult;
use compose::Options;
use stack::logic::images::image_removal::ImageScope;

use super::project::Scope;
use super::{services_argument, stop_timeout_argument, switch};
use crate::stack::ServerFlags;
use crate::stack::delete::{self, Request};

model::flags! {
    pub struct DownFlags {
        /// Take over from another command that is changing the stack, instead of waiting for it.
        force_unlock: bool,
        servers: ServerFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<DownFlags>();

pub(super) fn describe(command: Command) -> Command {
    let volumes = switch(
        "volumes",
        "Also move the named volumes to the trash, without asking; project directories stay",
    );
    let images = Arg::new("rmi").long("rmi").value_name("IMAGES").value_parser(["local", "all"]);
    command
        .about("Remove the services and the network, as `tepui delete` does; named volumes stay")
        .arg(volumes.short('v'))
        .arg(images.help(
            "Also delete the services' builds from the servers; local spares services with `image`. After all, the next \
             `up` resolves the tags again",
        ))
        .arg(switch("remove_orphans", "Also remove services that are no longer in the files"))
        .args([stop_timeout_argument(), services_argument()])
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let services =
        if matches.contains_id("service") { Scope::read(matches, options)?.selected } else { Vec::new() };
    let images = matches.get_one::<String>("rmi");
    let request = Request {
        services: &services,
        volumes: matches.get_flag("volumes"),
        keeps_directories: true,
        yes: true,
        orphans: matches.get_flag("remove_orphans"),
        spares_running: false,
        images: images.map(|scope| if scope == "all" { ImageScope::All } else { ImageScope::Local }),
    };
    delete::execute(flags, options.clone(), request)
}
