//! `tepui delete`: removes a stack, and keeps its data unless told otherwise.

use std::process::ExitCode;

use clap::{ArgMatches, Command};
use command_line::flags::FlagSet;
use command_line::invocation::{CommandResult, Invocation, block_on, failed};
use command_line::logging::Level;
use command_line::print;
use compose::stack::Stack;

use super::files::{self, Source};
use super::prepare::{self, Defined, Options};
use super::removal::{Removal, Selection};
use super::snapshot::{Key, Snapshot};
use super::{Clients, RunFlags, ServerFlags, agents, invalid, secrets, teardown, warn, with_timeout};
use crate::compose::args;

model::flags! {
    pub struct DeleteFlags {
        run: RunFlags,
        servers: ServerFlags,
    }
}

const FLAGS: FlagSet = FlagSet::of::<DeleteFlags>();

pub fn describe(command: Command) -> Command {
    FLAGS
        // `tepui rm` is what users of Docker type for a container.
        .add_to(command.alias(None::<&str>).args(args()))
        .about("Remove the apps, pods, jobs and networks of a stack; its data stays")
        .after_help(
            "With -p and no -f, no file is read and the whole stack of that name is removed. For a single object, use \
             `tepui app delete APP`, `tepui job delete JOB` or `tepui stop TASK`.\n\nExample: tepui delete -f shop/",
        )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&FLAGS, matches, Level::Command)?;
    let own: RunFlags = flags.typed();
    let destroys = own.volumes.get()?;
    let is_confirmed = own.yes.get()?;
    let timeout = own.timeout.get()?;
    let source = match files::name_without_files(matches)? {
        Some(name) => Source::named(name),
        None => files::read(matches)?,
    };
    block_on(async {
        let clients = Clients::connect(&flags).await?;
        let work = async {
            let snapshot = Snapshot::fetch(&clients).await?;
            let Defined { stack, findings, .. } =
                prepare::define(&clients, &snapshot, source, &Options::default(), &[]).await?;
            // Invalid definitions are missing from the stack, and an empty one stands for all of it.
            if !findings.errors.is_empty() {
                return Err(invalid(findings.errors));
            }
            let removal = plan(&clients, &snapshot, &stack, destroys).await?;
            let _ = print::text(&removal.describe());
            teardown::confirm(&removal, is_confirmed)?;
            let changes = async {
                teardown::run(&clients, &stack.name, &removal).await?;
                secrets::prune(&clients, &stack.name).await
            };
            with_timeout(timeout, Box::pin(changes)).await?;
            let outcome = if removal.is_empty() { "nothing to delete" } else { "deleted" };
            anyhow::Ok(print::line(&format!("{}: {outcome}", stack.name))?)
        };
        Box::pin(work).await.map(|()| ExitCode::SUCCESS).map_err(failed)
    })
}

/// Selects the objects of the files, or all of the stack if it was only named.
async fn plan(
    clients: &Clients,
    snapshot: &Snapshot,
    stack: &Stack,
    destroys: bool,
) -> anyhow::Result<Removal> {
    snapshot.check_jobs(stack, true)?;
    let defined: Vec<Key> = stack.objects.iter().map(Key::of).collect();
    let (keys, others): (Vec<Key>, Vec<Key>) =
        snapshot.owned_by(&stack.name).cloned().partition(|key| defined.is_empty() || defined.contains(key));
    for key in others.iter().filter(|key| !snapshot.objects[*key].is_stopped()) {
        warn(format_args!(
            "{key} stays, because it isn't in the files; `tepui delete -p {}` removes all",
            stack.name
        ));
    }
    for key in defined.iter().filter(|key| snapshot.objects.contains_key(*key) && !keys.contains(key)) {
        warn(format_args!("{key} stays, because it doesn't belong to the stack {}", stack.name));
    }
    let agents = if destroys {
        agents::fetch(&clients.master, &crate::volume::named::Records::fetch(&clients.master).await?).await?
    } else {
        Vec::new()
    };
    let selection = Selection { keys, stack, is_stack_kept: false, destroys };
    Ok(Removal::plan(&selection, snapshot, &agents))
}
