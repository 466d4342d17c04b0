//! `tepui app delete`: deletes an app, or all apps of a group.

use clap::{ArgMatches, Command};
use http::Method;
use serde_json::json;

use super::client::{MARATHON, Marathon, path};
use super::deployment::{CHANGE, Change, ChangeOptions};
use super::update::DRY_RUN;
use super::{app_argument, app_of};
use crate::api::{CONNECT_FLAGS, escape};
use crate::context::{CommandResult, run_async};
use crate::flags::{FlagSet, Flags, switch};
use crate::print::{self, visible};

pub(super) const FLAGS: FlagSet = FlagSet {
    flags: &[MARATHON, switch("group", "APP is a group: delete it with all apps in it."), DRY_RUN],
    shared: &[CHANGE, CONNECT_FLAGS[0], CONNECT_FLAGS[1]],
    ignored: &[],
};

pub(super) fn describe(command: Command) -> Command {
    command.about("Delete an app, end its instances and destroy their persistent volumes").arg(app_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (marathon, id) = (Marathon::from_flags(flags)?, app_of(matches)?);
    let options = ChangeOptions::read(flags)?;
    let is_group = flags.values.bool("group")?;
    let is_dry_run = flags.values.bool("dry_run")?;
    let to = if is_group { format!("/v2/groups{}", escape(id.as_str())) } else { path(&id) };
    run_async(async {
        let volumes = if is_group { marathon.volumes_below(&id).await } else { marathon.volumes(&id).await };
        let names =
            volumes.iter().map(|one| visible(&format!("the volume {} on {}", one.persistence_id, one.host)));
        if is_dry_run {
            // No DELETE is sent: a Marathon that ignores `dryRun` would carry it out.
            marathon.get(&to).await?;
            let text = names.fold(format!("{id} would be deleted"), |text, name| {
                format!("{text}\n{name} would be destroyed")
            });
            return Ok(print::result(options.json, &json!({"destroysVolumes": volumes}), &text)?);
        }
        let answer = marathon.send(Method::DELETE, &format!("{to}{}", options.query()), None).await?;
        for name in names {
            print::note(format_args!(
                "{id}: destroying {name}; `tepui volume restore` gets it back from the trash"
            ));
        }
        if Change::of(&answer).finish(&marathon, options).await? {
            print::result(options.json, &json!({"deleted": id.as_str()}), &format!("{id}: deleted"))?;
        }
        Ok(())
    })
}
