//! `tepui rollback`: finds the stack, and [returns it to an earlier release](stack::rollout::rollback).

use std::io::IsTerminal as _;
use std::path::{Path, PathBuf};
use std::process::ExitCode;
use std::time::Duration;

use anyhow::anyhow;
use clap::{Arg, ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandError, CommandResult, Invocation, block_on, failed};
use command_line::logging::Level;
use command_line::print::{self, visible};
use command_line::process::forbid_core_files;
use model::stacks::StackChange;
use stack::read::release::fetch_record;
use stack::read::siblings;
use stack::rollout::record::Lease;
use stack::rollout::rollback::Rollback;
use stack::{Clients, with_timeout};

use super::arguments::{self, args};
use super::{AcceptFlag, ServerFlags, connect, files, interaction, origin, planning};

model::flags! {
    pub struct RollbackFlags {
        /// Validate and print the changes, without making them.
        dry_run: bool,
        losses: AcceptFlag,
        /// Take over from another command that is changing the stack, instead of waiting for it.
        force_unlock: bool,
        /// Stop waiting after this time, with exit code 1. Running the command again resumes it.
        timeout: Option<Duration>,
        servers: ServerFlags,
    }
}

pub(crate) const FLAGS: FlagSet = FlagSet::of::<RollbackFlags>();

pub fn describe(command: Command) -> Command {
    describe_verb(FLAGS.add_to(command.args(args())))
}

/// What `tepui rollback` and `tepui compose rollback` have in common.
pub(crate) fn describe_verb(command: Command) -> Command {
    let parse = |text: &str| {
        let why = "expected a number from `tepui compose history`; name a stack with -p, or use `tepui app rollback APP`";
        text.trim().parse::<u64>().map_err(|_| why)
    };
    let help =
        "A number from `tepui compose history`. Default: the newest good release that differs from what runs";
    command
        .about("Return a whole stack to an earlier release, and wait until it works")
        .after_help(
            "It needs no files, and keeps the current numbers of instances. It runs no migration, changes no data and \
             deletes no volume.\n\n\
             A second rollback without a number undoes the first. To go further back, give the release's \
             number.",
        )
        .arg(Arg::new("release").value_name("RELEASE").value_parser(parse).help(help))
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&FLAGS, matches, Level::Command)?;
    execute(&flags, matches, &arguments::options(matches)?)
}

pub(crate) fn execute(flags: &Flags, matches: &ArgMatches, project: &compose::Options) -> CommandResult {
    let rollback_flags: RollbackFlags = flags.typed();
    let is_dry_run = rollback_flags.dry_run.get()?;
    let force_unlock = rollback_flags.force_unlock.get()?;
    let timeout = rollback_flags.timeout.get()?;
    let requested = matches.get_one::<u64>("release").copied();
    let accepted = planning::read_accepted(flags)?;

    forbid_core_files();
    block_on(async {
        let clients = connect(flags).await?;
        let name = &Box::pin(find_stack(&clients, project)).await?;
        let lease = Lease::new(&clients.master, name).map_err(failed)?;

        if is_dry_run {
            let rollback = Box::pin(Rollback::choose(&clients, &lease, name, requested, &accepted))
                .await
                .map_err(failed)?;
            print::line(&format!("{}{name}: dry run, nothing was changed", rollback.describe()))
                .map_err(failed)?;
            return Ok(ExitCode::SUCCESS);
        }

        let work = async {
            with_timeout(timeout, lease.acquire(force_unlock)).await?;
            let mut rollback =
                Box::pin(Rollback::choose(&clients, &lease, name, requested, &accepted)).await?;
            if requested.is_none() && rollback.undoes && std::io::stdin().is_terminal() {
                let number = rollback.restored.summary.number;
                print::note(format_args!("{name}: {}", rollback.alternative));
                interaction::ask(&format!("Undo the last rollback, and deploy release {number} again?"))
                    .await?;
            }

            let message = Box::pin(rollback.complete(&clients, &lease, timeout)).await?;
            let _ = print::line(&format!(
                "{name}: {message}
{name}: {}",
                rollback.further_back
            ));
            Ok(StackChange::Finish { is_success: true, message })
        };
        interaction::guard(&lease, Box::pin(work)).await.map_err(failed)
    })
}

/// The name in `-p`, or else that of the project. The files may be what has broken the stack, so if they can't be read,
/// it is the only stack that was last applied from their directory.
pub(crate) async fn find_stack(
    clients: &Clients,
    project: &compose::Options,
) -> Result<String, CommandError> {
    let without_files = compose::Options { files: Vec::new(), ..project.clone() };
    if let Some(name) = files::name_without_files(&without_files)? {
        return Ok(name);
    }

    let error = match files::read(compose::Options { starts_nothing: true, ..project.clone() }, &[]) {
        Ok(source) => {
            let name = source.name();
            let record = fetch_record(clients, &name).await.map_err(failed)?.unwrap_or_default();
            let local = origin::of(&source);
            Box::pin(siblings::note(&clients.master, &name, &record, &local)).await;
            if let Some(other) = model::stacks::find_other(&record.origin, &local) {
                return Err(failed(anyhow!(
                    "the stack {name} belongs to another project, {}; if you mean that one, give -p {name}",
                    visible(other)
                )));
            }
            return Ok(name);
        }
        Err(CommandError::Failed(error)) => error,
        Err(usage) => return Err(usage),
    };

    let directory = project_directory(project);
    let mut records = Box::pin(clients.master.find_stacks("")).await.map_err(failed)?;
    records.retain(|record| Path::new(&record.origin.directory) == directory);
    match &records[..] {
        [only] => Ok(only.name.clone()),
        _ => Err(failed(anyhow!("{error:#}\ntepui: this command needs no files; name the stack with -p"))),
    }
}

/// The directory of the first file, or the nearest one with a Compose file, or else the current one.
fn project_directory(project: &compose::Options) -> PathBuf {
    let current = project.directory.as_path();
    let path = match project.files.first() {
        Some(file) => current.join(file),
        None => current
            .ancestors()
            .find(|path| !compose::default_files(path).is_empty())
            .unwrap_or(current)
            .to_owned(),
    };
    let mut directory = path.canonicalize().unwrap_or(path);
    if !directory.is_dir() {
        directory.pop();
    }
    directory
}
