//! `tepui app scale`: changes the number of instances without replacing those that run.

use clap::{Arg, ArgMatches, Command};
use client::app_path;
use command_line::connection::Connection;
use command_line::flags::Flags;
use command_line::invocation::{CommandResult, run_async};
use http::Method;
use serde_json::json;

use super::deployment::{Change, ChangeOptions};
use super::update::fetch_changeable;
use super::{app_argument, app_or_service, definition};

pub(super) use super::restart::FLAGS;

pub(super) fn describe(command: Command) -> Command {
    let count = Arg::new("count").required(true).value_name("N");
    command
        .about("Change the number of an app's instances")
        .arg(app_argument())
        .arg(count.help("Number of instances; 0 suspends the app, 'all' means one on each agent"))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (marathon, id) = (Connection::new(flags).marathon()?, app_or_service(flags, matches)?);
    let options = ChangeOptions::read(flags)?;
    let count = matches.get_one::<String>("count").map_or("", String::as_str);
    let count = definition::count("instances", count)?;
    run_async(async {
        fetch_changeable(&marathon, &id).await?;
        let path = format!("{}{}", app_path(&id), options.query());
        let answer = marathon.send(Method::PUT, &path, Some(&json!({"instances": count}))).await?;
        Change::of(answer).finish_apps(&marathon, options, &[id]).await
    })
}
