//! `tepui team show`: shows the settings and the use of a team.

use clap::{ArgMatches, Command};
use client::decoration;
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, TextTable};
use serde_json::json;
use stack::logic::volumes::records::Records;

use super::{fetch_team, fetch_uncounted, name_argument, name_of};
use crate::cluster_images::describe_quota;
use crate::policy::{cell, rules};
use crate::role;
use crate::volume::quota::describe_share;

pub(super) const FLAGS: FlagSet = FlagSet::of::<connection::MasterClientFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Show the members, quota, use, networks and policy of a team").arg(name_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let name = name_of(matches)?;
    let as_json = flags.json()?;

    let (team, uncounted, images, backups) = with_master(flags, async |master| {
        let team = fetch_team(&master, name).await?;
        // Separate daemons keep no images.
        let images = match super::image_quota::find_registry(flags, &master).await? {
            Some(registry) => decoration(registry.quota(&team.path.to_string()).await).flatten(),
            None => None,
        };
        let overview =
            decoration(Box::pin(Records::fetch(&master)).await).and_then(|records| records.list.backups);
        let uncounted = fetch_uncounted(&master).await?;
        Ok((team, uncounted, images, overview.and_then(|mut overview| overview.shares.remove(name))))
    })?;

    // Users who may not view the team's grants don't see its members either.
    if !team.has_grant && !team.members.is_empty() {
        print::note(format_args!(
            "warning: membership gives no role at /{name}; restore it with `tepui access grant team:{name} edit /{name}`"
        ));
    }

    let properties = [
        ("id", cell(&team.id)),
        ("path", team.path.to_string()),
        ("members", cell(&team.members)),
        ("admins", cell(&team.admins)),
        ("other grants", cell(&team.grants)),
        ("role", cell(&team.policy.role)),
        ("quota", role::cell(&team.quota)),
        ("used", role::cell(&team.used)),
        ("stored", print::bytes(team.stored_bytes)),
        ("not counted", uncounted.clone().unwrap_or_default()),
        ("images", images.map(describe_quota).unwrap_or_default()),
        ("backups", backups.as_ref().map(describe_share).unwrap_or_default()),
        ("networks", cell(&team.policy.networks)),
        ("subnet", cell(&team.subnet)),
        ("policy", rules::summary(&team.policy)),
    ];

    let mut json = json!(team);
    json["not_counted"] = json!(uncounted);
    json["images"] = json!(images);
    json["backups"] = json!(backups);
    let table = TextTable::of_properties(["team", name], properties).with_whole_last_column();
    finish(if as_json { print::json(&json) } else { table.print() })
}
