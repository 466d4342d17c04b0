//! `tepui app delete`: deletes an app, or all apps of a group.

use api::PathId;
use clap::{ArgMatches, Command};
use client::{app_path, decoration, group_path};
use command_line::connection::{self, Connection, MarathonFlag};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async};
use command_line::print::{self, visible};
use http::Method;
use serde_json::{Value, json};
use stack::read::outages::Unconfirmed;

use super::deployment::{Change, ChangeFlags, ChangeOptions};
use super::update::DryRunFlag;
use super::{app_argument, app_of};

model::flags! {
    pub struct DeleteFlags {
        marathon: MarathonFlag,
        /// APP is a group: delete it with all apps in it.
        group: bool,
        dry_run: DryRunFlag,
        change: ChangeFlags,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<DeleteFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Delete an app, stop its instances and destroy their persistent volumes")
        .arg(app_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let delete_flags: DeleteFlags = flags.typed();
    let (marathon, id) = (Connection::new(flags).marathon()?, app_of(matches)?);
    let options = ChangeOptions::read(flags)?;
    let is_group = delete_flags.group.get()?;
    let is_dry_run = delete_flags.dry_run.get()?;
    let path = if is_group { group_path(&id) } else { app_path(&id) };

    run_async(async {
        let volumes =
            if is_group { marathon.volumes_below(&id).await? } else { marathon.details(&id).await?.volumes };
        let names = volumes
            .iter()
            .map(|volume| visible(&format!("the volume {} on {}", volume.persistence_id, volume.host)));

        if is_dry_run {
            // No DELETE is sent: a Marathon that ignores `dryRun` would carry it out.
            marathon.get::<Value>(&path).await?;
            let text = names.fold(format!("{id} would be deleted"), |text, name| {
                format!("{text}\n{name} would be destroyed")
            });
            return Ok(print::result(options.json, &json!({"destroysVolumes": volumes}), &text)?);
        }

        let answer = marathon.send(Method::DELETE, &format!("{path}{}", options.query()), None).await?;
        for name in names {
            print::note(format_args!(
                "{id}: destroying {name}; `tepui volume restore` gets it back from the trash"
            ));
        }

        // The deletion waits for silent agents, and leaves the instances on lost ones behind.
        if let Some(registration) = decoration(Box::pin(marathon.registration(None)).await)
            && let Some(unconfirmed) =
                decoration(Box::pin(Unconfirmed::fetch(&marathon, &registration.master)).await)
        {
            let is_deleted = |app: &&str| app.starts_with('/') && id.contains(&PathId::new(app));
            unconfirmed.ids().filter(is_deleted).for_each(|app| unconfirmed.note(app));
        }

        if Change::of(answer).finish(&marathon, options).await? {
            print::result(options.json, &json!({"deleted": id.as_str()}), &format!("{id}: deleted"))?;
        }
        Ok(())
    })
}
