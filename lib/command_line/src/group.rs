//! Commands with subcommands, each with flags of its own: `tepui app …`, `tepui job …`, `tepui task …`.

use clap::{ArgMatches, Command};

use crate::flags::{FlagSet, Flags};
use crate::invocation::{CommandResult, Invocation};
use crate::logging::Level;
use crate::names;

/// One subcommand of a group.
pub struct Member {
    pub name: &'static str,
    pub flags: FlagSet,
    /// Adds its description and other arguments.
    pub describe: fn(Command) -> Command,
    pub run: fn(&Flags, &ArgMatches) -> CommandResult,
}

impl Member {
    /// The subcommand with its description, flags and arguments.
    pub fn command(&self) -> Command {
        (self.describe)(self.flags.add_to(names::verb(self.name)))
    }
}

/// The list of members, one for each of the named modules. `module as "word"` names a command differently.
#[macro_export]
macro_rules! members {
    ($($name:ident $(as $word:literal)?),*) => {
        &[$($crate::group::Member {
            name: ($($word,)? stringify!($name),).0,
            flags: $name::FLAGS,
            describe: $name::describe,
            run: $name::run,
        }),*]
    };
}
pub use members;

/// Adds the description of a group and its commands.
pub fn describe(command: Command, about: &'static str, members: &[Member]) -> Command {
    command
        .about(about)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommands(members.iter().map(Member::command))
}

/// Runs the subcommand in `matches`.
pub fn run(invocation: &Invocation, matches: &ArgMatches, members: &[Member]) -> CommandResult {
    let (name, matches) = matches.subcommand().expect("clap asks for a subcommand");
    let member = members.iter().find(|member| member.name == name).expect("clap knows only these");
    let flags = invocation.flags(&member.flags, matches, Level::Command)?;
    (member.run)(&flags, matches)
}
