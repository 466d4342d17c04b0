//! `tepui app wipe`: destroys the persistent volumes of an instance.

use anyhow::bail;
use clap::{Arg, ArgMatches, Command};
use client::{app_path, escape};
use command_line::connection::{Connection, MarathonClientFlags};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, run_async};
use command_line::print::{self, visible};
use http::Method;
use serde_json::json;

use super::{app_argument, app_of};

pub(super) const FLAGS: FlagSet = FlagSet::of::<MarathonClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    let help = "Id of the instance, as `tepui app show` lists it with its volumes";
    command
        .about("Kill an instance and destroy its persistent volumes; its replacement starts with empty ones")
        .arg(app_argument())
        .arg(Arg::new("instance").required(true).value_name("INSTANCE").help(help))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let (marathon, id) = (Connection::new(flags).marathon()?, app_of(matches)?);
    let instance = matches.get_one::<String>("instance").map_or("", |text| text.trim());
    let as_json = flags.json()?;
    run_async(async {
        // Fails if the app doesn't exist.
        marathon.app(&id).await?;
        let mut volumes = marathon.details(&id).await?.volumes;
        volumes.retain(|volume| volume.instance == instance);
        let Some(first) = volumes.first() else {
            bail!(
                "{id} has no instance '{}' with persistent volumes; `tepui app show {id}` lists them",
                visible(instance)
            );
        };
        let path = format!("{}/tasks/{}?wipe=true", app_path(&id), escape(instance));
        marathon.send(Method::DELETE, &path, None).await?;
        let names: Vec<&str> = volumes.iter().map(|volume| volume.name.as_str()).collect();
        let text = format!("{id}: wiped {} on {}", names.join(", "), first.host);
        Ok(print::result(as_json, &json!({"wiped": volumes}), &visible(&text))?)
    })
}
