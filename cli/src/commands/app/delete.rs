//! `tepui app delete`: deletes an app, or all apps of a group.

use clap::{ArgMatches, Command};
use http::Method;
use serde_json::json;

use super::client::{MARATHON, Marathon, path};
use super::deployment::{CHANGE, Change, ChangeOptions};
use super::{app_argument, app_of};
use crate::api::{CONNECT_FLAGS, escape};
use crate::context::{CommandResult, run_async};
use crate::flags::{FlagSet, Flags, switch};
use crate::print;

pub(super) const FLAGS: FlagSet = FlagSet {
    flags: &[MARATHON, switch("group", "APP is a group: delete it with all apps in it.")],
    shared: &[CHANGE, CONNECT_FLAGS[0], CONNECT_FLAGS[1]],
    ignored: &[],
};

pub(super) fn describe(command: Command) -> Command {
    command.about("Delete an app, end its instances and destroy their persistent volumes").arg(app_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (marathon, id) = (Marathon::from_flags(flags)?, app_of(matches)?);
    let options = ChangeOptions::read(flags)?;
    let to = match flags.values.bool("group")? {
        true => format!("/v2/groups{}", escape(id.as_str())),
        false => path(&id),
    };
    run_async(async {
        let answer = marathon.send(Method::DELETE, &format!("{to}{}", options.query()), None).await?;
        if Change::of(&answer).finish(&marathon, options).await? {
            print::result(options.json, &json!({"deleted": id.as_str()}), &format!("{id}: deleted"))?;
        }
        Ok(())
    })
}
