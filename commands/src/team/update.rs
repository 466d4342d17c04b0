//! `tepui team update`: changes the members, quota or rules of a team.

use clap::{ArgMatches, Command};
use command_line::connection::{self, with_master};
use command_line::flags::{FlagSet, Flags, repeatable};
use command_line::invocation::{CommandResult, finish, usage};
use command_line::print::{self, visible};
use security::access::AccessChange;
use serde_json::json;

use super::settings::{self, Settings};
use super::{fetch_team, name_argument};
use crate::policy::workloads::Workloads;
use crate::policy::{change, rules};

model::flags! {
    pub struct UpdateFlags {
        master: connection::MasterFlag,
        /// Also set a quota below the team's use, and remove members whose frameworks are subscribed.
        force: bool,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<UpdateFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Change the members, the quota or the rules of a team")
        .arg(name_argument())
        .arg(repeatable("members", "NAMES", "All members, comma-separated").conflicts_with_all(["add", "remove"]))
        .arg(repeatable("add", "NAMES", "Members to add, comma-separated"))
        .arg(repeatable("remove", "NAMES", "Members to remove, comma-separated"))
        .args(settings::arguments())
        .after_help(format!(
            "Resources that --quota doesn't name keep their limits. `mem:none` removes one, and `none` all of \
             them.\n\n{}\n\nExample: tepui team update shop --add=carl --quota=cpus:8",
            rules::HELP
        ))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let own: UpdateFlags = flags.typed();
    let settings = Settings::parse(&own.force, matches)?;
    let all = settings::members(matches, "members")?;
    let add = settings::members(matches, "add")?.unwrap_or_default();
    let remove = settings::members(matches, "remove")?.unwrap_or_default();
    if settings.is_empty() && all.is_none() && add.is_empty() && remove.is_empty() {
        return Err(usage("nothing to change: give --members, --add, --remove, --quota, --allow or --deny"));
    }
    if let Some(name) = add.intersection(&remove).next() {
        return Err(usage(format!("both --add and --remove name {}", visible(name))));
    }
    let as_json = flags.json()?;
    let team = with_master(flags, async |master| {
        let team = fetch_team(&master, settings.name).await?;
        settings.set_quota(&master).await?;
        if !settings.rules.is_empty() {
            let grants = settings.set_policy(&master, team.policy).await?;
            Workloads::fetch(&master).await?.warn_about_violations(&grants, &team.path);
        }
        for name in remove.difference(&team.members) {
            print::note(visible(&format!("warning: {name} is not a member of {}", team.name)));
        }
        let wanted = all.unwrap_or_else(|| &(&team.members | &add) - &remove);
        if wanted != team.members {
            let members = AccessChange::Team {
                name: team.name,
                add: &wanted - &team.members,
                remove: &team.members - &wanted,
            };
            change(&master, &members, settings.force).await?;
        }
        fetch_team(&master, settings.name).await
    })?;
    finish(print::result(as_json, &json!(team), &team.summary()))
}
