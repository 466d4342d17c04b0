//! `tepui compose build`: builds the images of services, without deploying them.

use clap::{Arg, ArgMatches, Command};
use command_line::flags::{FlagSet, Flags, all_values, repeatable};
use command_line::invocation::CommandResult;
use compose::Options;

use super::{redundant, services_argument, switch};
use crate::stack::build_only::{self, Request};
use crate::stack::{BuilderFlags, ServerFlags};

model::flags! {
    pub struct ComposeBuildFlags {
        tools: BuilderFlags,
        servers: ServerFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<ComposeBuildFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Build the images of services on this machine, without deploying them")
        .after_help(
            "The images are for the agents' platform. The next `up` in this directory deploys them. Unless you give it \
             --no_build, it builds services without `image` again.",
        )
        .args([
            switch("no_cache", "Run all steps again"),
            switch("pull", "Pull the base images again"),
            switch("quiet", "Print less of the builder's output").short('q'),
            switch("push", "Also push the images, with the tag latest"),
            switch("with_dependencies", "Also build the dependencies of the named services"),
            repeatable("build_arg", "NAME=VALUE", "A build argument; repeatable. `up` deploys this build until you give --build"),
            repeatable("ssh", "ID[=PATH]", "An SSH agent or key for the builds, such as default; repeatable"),
        ])
        .args(redundant(["compress", "force_rm", "no_rm", "parallel"]))
        .arg(Arg::new("progress").long("progress").hide(true))
        // Compose: BuildKit ignores the limit.
        .arg(Arg::new("memory").long("memory").short('m').hide(true))
        .arg(services_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches, options: &Options) -> CommandResult {
    let arguments = all_values(matches, "build_arg");
    let switches = ["no_cache", "pull", "quiet"].into_iter().filter(|name| matches.get_flag(name));
    let switches = switches.map(|name| format!("--{}", name.replace('_', "-")));
    let keys = all_values(matches, "ssh").into_iter().map(|entry| match entry.split_once('=') {
        Some((id, path)) => format!("--ssh={id}={}", options.directory.join(path).display()),
        None => format!("--ssh={entry}"),
    });

    let request = Request {
        services: all_values(matches, "service"),
        with_dependencies: matches.get_flag("with_dependencies"),
        push: matches.get_flag("push"),
        flags: switches
            .chain(keys)
            .chain(arguments.iter().map(|pair| format!("--build-arg={pair}")))
            .collect(),
        has_arguments: !arguments.is_empty(),
    };
    build_only::execute(flags, options.clone(), &request)
}
