//! `tepui volume backup`: backs up a volume now.

use std::time::Duration;

use clap::{ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print;
use model::volumes::transfers::Progress;
use serde_json::json;

use super::delete::ChangeFlags;
use super::session::with_session;
use super::{volume_argument, volume_of};

model::flags! {
    pub struct CopyFlags {
        /// Fail if the volume's containers would pause for longer. Default: 10secs, or for a backup that of its schedule.
        max_pause: Option<Duration>,
        change: ChangeFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<CopyFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Back up a volume, or all volumes of a stack, to the cluster's backup target").arg(volume_argument()).after_help(
        "Its containers pause while the agent copies what has just changed. It stays until it is purged. Their other scheduled \
         volumes are included, and so are those of its stack that have the same schedule.",
    )
}

pub(crate) fn print_result(as_json: bool, (done, text): &(Progress, String)) -> CommandResult {
    let result = json!({"backups": done.saved, "bytes": done.total, "pause_secs": done.pause_secs});
    finish(print::result(as_json, &result, text))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let max_pause = flags.typed::<CopyFlags>().max_pause.get()?;
    let result = with_session(flags, async |session| {
        let target = volume_of(matches);
        let error = match session.find(&session.volumes().await?, target).await {
            Ok(volume) => return session.back_up(&volume, max_pause).await,
            Err(error) => error,
        };

        let name = target.trim_matches('/');
        let stack = if name.is_empty() { None } else { session.master().find_stacks(name).await?.pop() };
        Box::pin(session.back_up_stack(&stack.ok_or(error)?, max_pause)).await
    })?;
    print_result(as_json, &result)
}
