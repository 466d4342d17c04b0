//! `tepui compose backup`: backs up all volumes of a stack as one moment.

use std::time::Duration;

use anyhow::Context as _;
use clap::{ArgMatches, Command};
use command_line::connection::JsonFlag;
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, block_on, failed};
use compose::Options;

use crate::stack::rollback::find_stack;
use crate::stack::{ServerFlags, connect};
use crate::volume::CommandSession;
use crate::volume::backup::print_result;

model::flags! {
    pub struct BackupFlags {
        /// Fail if containers would pause for longer. Default: that of the schedule, or else 10secs.
        max_pause: Option<Duration>,
        json: JsonFlag,
        servers: ServerFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<BackupFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Back up all volumes of a stack together")
        .after_help("The backups stay until they are purged. `tepui compose restore` returns to them.")
}

pub(super) fn run(flags: &Flags, _: &ArgMatches, options: &Options) -> CommandResult {
    let as_json = flags.json()?;
    let max_pause = flags.typed::<BackupFlags>().max_pause.get()?;

    let result = block_on(async {
        let clients = connect(flags).await?;
        let name = Box::pin(find_stack(&clients, options)).await?;
        let work = async {
            let record = clients.master.find_stacks(&name).await?.pop();
            let record = record.with_context(|| {
                format!("there is no stack {name} that you may view; `tepui compose ls` lists them")
            })?;
            CommandSession::open(flags).await?.back_up_stack(&record, max_pause).await
        };
        Box::pin(work).await.map_err(failed)
    })?;
    print_result(as_json, &result)
}
