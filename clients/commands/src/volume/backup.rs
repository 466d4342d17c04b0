//! `tepui volume backup`: backs up a volume now.

use std::time::Duration;

use clap::{ArgMatches, Command};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print;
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
    command.about("Back up a volume to the cluster's backup target").arg(volume_argument()).after_help(
        "Its containers pause while the agent copies what has just changed. It stays until it is purged. Their other scheduled volumes are included.",
    )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let max_pause = flags.typed::<CopyFlags>().max_pause.get()?;
    let (done, text) = with_session(flags, async |session| {
        let volume = session.find(&session.volumes().await?, volume_of(matches)).await?;
        session.back_up(&volume, max_pause).await
    })?;
    let result = json!({"backups": done.saved, "bytes": done.total, "pause_secs": done.pause_secs});
    finish(print::result(as_json, &result, &text))
}
