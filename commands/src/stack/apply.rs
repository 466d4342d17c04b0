//! `tepui apply`: makes the cluster run what the files define.

use std::process::ExitCode;

use clap::{ArgMatches, Command};
use command_line::flags::FlagSet;
use command_line::invocation::{CommandResult, Invocation, block_on, failed, usage};
use command_line::logging::Level;
use command_line::print;
use command_line::process::forbid_core_files;

use super::prepare::{self, Options};
use super::{Clients, PlanFlags, RunFlags, ServerFlags, files, rollout, secrets, teardown, with_timeout};
use crate::compose::args;

model::flags! {
    pub struct ApplyFlags {
        plan: PlanFlags,
        run: RunFlags,
        servers: ServerFlags,
    }
}

const FLAGS: FlagSet = FlagSet::of::<ApplyFlags>();

pub fn describe(command: Command) -> Command {
    FLAGS
        .add_to(command.args(args()))
        .about("Create or update a stack from Compose files or native definitions, and wait until it runs")
        .after_help(
            "Everything is validated before anything changes. Ctrl-C stops only the waiting, and the same command \
             resumes.\n\nExample: tepui apply -f shop/",
        )
}

pub fn run(invocation: &Invocation, matches: &ArgMatches) -> CommandResult {
    let flags = invocation.flags(&FLAGS, matches, Level::Command)?;
    let own: RunFlags = flags.typed();
    let options = Options { volumes: own.volumes.get()?, ..Options::read(&flags)? };
    if options.volumes && !options.prune {
        return Err(usage("--volumes destroys the data of what --prune removes; give both, or neither"));
    }
    let is_confirmed = own.yes.get()?;
    let timeout = own.timeout.get()?;
    forbid_core_files();
    let source = files::read(matches)?;
    block_on(async {
        let clients = Clients::connect(&flags).await.map_err(|error| source.prefer_own_errors(error))?;
        let work = async {
            let plan = prepare::plan(&clients, source, &options).await?;
            // A closed pipe must not end the command with success before anything is applied.
            let _ = print::text(&plan.describe());
            teardown::confirm(&plan.removal, is_confirmed)?;
            let name = &plan.stack.name;
            let changes = async {
                rollout::run(&clients, &plan).await?;
                teardown::run(&clients, name, &plan.removal).await?;
                if options.prune {
                    secrets::prune(&clients, name).await?;
                }
                Ok(())
            };
            with_timeout(timeout, Box::pin(changes)).await?;
            let outcome = if plan.has_changes() || plan.is_resumed { "applied" } else { "up to date" };
            anyhow::Ok(print::line(&format!("{name}: {outcome}"))?)
        };
        Box::pin(work).await.map(|()| ExitCode::SUCCESS).map_err(failed)
    })
}
