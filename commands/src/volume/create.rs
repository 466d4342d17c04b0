//! `tepui volume create`: creates a named volume on an agent.

use clap::{Arg, ArgMatches, Command};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish, usage};
use command_line::print::{self, visible};
use model::named_volumes::VolumePath;
use serde_json::json;

use super::{named, volume_of};
use crate::agents;

model::flags! {
    pub struct CreateFlags {
        master: connection::MasterFlag,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<CreateFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Create a named volume on an agent, for tasks with the volume option create=false")
        .arg(
            Arg::new("volume")
                .required(true)
                .value_name("PATH")
                .help("Path of the volume, such as /shop/data"),
        )
        .arg(agents::agent_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let path = volume_of(matches).parse::<VolumePath>().map_err(|why| usage(why.to_string()))?.to_string();
    let name = agents::agent_of(matches)?;
    let as_json = flags.json()?;
    let agent = with_master(flags, async |master| {
        let agent = agents::find(&master, name).await?;
        named::change(&master.agent(&agent.id).await?, "create", &path).await?;
        Ok(agent)
    })?;
    let text = format!("{path} on {}: created", agent.hostname);
    let result = json!({"created": {"volume": path, "agent_id": agent.id, "host": agent.hostname}});
    finish(print::result(as_json, &result, &visible(&text)))
}
