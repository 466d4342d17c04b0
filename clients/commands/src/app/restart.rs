//! `tepui app restart`: replaces all instances, as a change of the app does.

use clap::{ArgMatches, Command};
use client::app_path;
use command_line::connection::{self, Connection, MarathonFlag};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async};
use http::Method;

use super::deployment::{Change, ChangeFlags, ChangeOptions};
use super::update::PullFlag;
use super::{app_argument, app_or_service};

model::flags! {
    pub struct RestartFlags {
        marathon: MarathonFlag,
        pull: PullFlag,
        change: ChangeFlags,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<RestartFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Restart all instances of an app, following its upgradeStrategy").arg(app_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (marathon, id) = (Connection::new(flags).marathon()?, app_or_service(flags, matches)?);
    let options = ChangeOptions::read(flags)?;
    let pull = flags.typed::<RestartFlags>().pull.get()?;
    run_async(async {
        // The path already has a query, so `?force=true` becomes `&force=true`.
        let force = options.query().replace('?', "&");
        let path = format!("{}/restart?pull={pull}&checkSecrets=true{force}", app_path(&id));
        let answer = marathon.send(Method::POST, &path, None).await?;
        Change::of_restart(answer).finish_apps(&marathon, options, &[id]).await
    })
}
