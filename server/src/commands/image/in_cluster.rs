//! Selects the forms of `tepui image` that work on the servers' registry.

use clap::{ArgMatches, Command};
use command_line::connection::{ConnectionFlags, MasterFlag};
use command_line::flags::FlagSet;
use command_line::invocation::{CommandResult, Invocation};
use command_line::logging::Level;
use commands::cluster_images::{COMMANDS, cluster_argument, text};

use super::prune::PruneFlags;
use super::{RemoteFlags, ShowFlags};

model::flags! {
    pub struct ClusterPushFlags {
        remote: RemoteFlags,
        master: MasterFlag,
        connection: ConnectionFlags,
    }

    pub struct ClusterPruneFlags {
        prune: PruneFlags,
        master: MasterFlag,
        connection: ConnectionFlags,
    }

    pub struct ClusterShowFlags {
        show: ShowFlags,
        master: MasterFlag,
        connection: ConnectionFlags,
    }
}

pub(super) const PUSH: FlagSet = FlagSet::of::<ClusterPushFlags>();
pub(super) const SHOW: FlagSet = FlagSet::of::<ClusterShowFlags>();
pub(super) const PRUNE: FlagSet = FlagSet::of::<ClusterPruneFlags>();

/// Adds `--cluster` to a command that otherwise works on the local store.
pub(super) fn extend(command: Command) -> Command {
    command
        .arg(cluster_argument().conflicts_with_all(["store", "work_dir"]))
        .mut_arg("context", |context| context.requires("cluster"))
}

/// Runs a command on the servers' registry. `None` if it is for the local store or another registry.
pub(super) fn run(invocation: &Invocation, verb: &str, matches: &ArgMatches) -> Option<CommandResult> {
    let member = COMMANDS.iter().find(|member| member.name == verb)?;
    let names_cluster_image = |argument| model::cluster_images::split(text(matches, argument)).is_some();
    // The flags of the command's cluster form.
    let table = match verb {
        "push" if names_cluster_image("destination") => &PUSH,
        "tags" if names_cluster_image("repository") => &PUSH,
        "list" | "delete" if matches.get_flag("cluster") => &SHOW,
        "prune" if matches.get_flag("cluster") => &PRUNE,
        "quota" => &member.flags,
        _ => return None,
    };
    let run = || (member.run)(&invocation.flags(table, matches, Level::Command)?, matches);
    Some(run())
}
