//! `tepui volume create`: creates a named volume on an agent.

use anyhow::{bail, ensure};
use clap::{Arg, ArgMatches, Command};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish, usage};
use command_line::print::{self, visible};
use model::named_volumes::VolumePath;
use model::volumes::Obstacle;
use serde_json::json;
use stack::logic::volumes::records::Records;

use super::from_backup::await_scan;
use super::{paths_for, volume_of};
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
        .about("Create a named volume on an agent, ahead of its first use")
        .arg(
            Arg::new("volume")
                .required(true)
                .value_name("PATH")
                .help("Path of the volume, such as /shop/data. A plain name is in your team"),
        )
        .arg(agents::agent_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    volume_of(matches).parse::<VolumePath>().map_err(|why| usage(why.to_string()))?;
    let name = agents::agent_of(matches)?;
    let as_json = flags.json()?;

    let (path, agent) = with_master(flags, async |master| {
        let agent = agents::find(flags, &master, name).await?;
        let paths = paths_for(&master, volume_of(matches)).await?;
        let [path] = &paths[..] else { bail!("you are in several teams; write {}", paths.join(" or ")) };

        // An empty volume would take the place of one whose backups the cluster has yet to find.
        ensure!(await_scan(&master).await?, "{}", Obstacle::Unscanned { path: visible(path) });

        let records = Records::fetch(&master).await?;
        for copy in records.all().filter(|copy| copy.path == *path) {
            records.require_confirmed(copy)?;
            if copy.is_lost() {
                bail!("{}", visible(&format!("{}; {}", copy.loss(), copy.loss_remedy(None))));
            } else if copy.agent_id != agent.id && !copy.workloads.is_empty() {
                print::note(visible(&format!("{} has {path} too, and its workloads stay there", copy.host)));
            }
        }

        stack::rollout::volumes::create(&master, &agent.id, path).await?;
        Ok((path.clone(), agent))
    })?;

    let text = format!("{path} on {}: created", agent.hostname);
    let result = json!({"created": {"volume": path, "agent_id": agent.id, "host": agent.hostname}});
    finish(print::result(as_json, &result, &visible(&text)))
}
