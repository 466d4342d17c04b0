//! `tepui team update`: changes the members, quota or rules of a team.

use std::collections::BTreeSet;

use clap::{ArgMatches, Command};
use client::decoration;
use command_line::connection::{self, Connection, with_master};
use command_line::flags::{FlagSet, Flags, repeatable};
use command_line::invocation::{CommandResult, finish, usage};
use command_line::print::{self, visible};
use sdk::http::HttpRequest;
use security::access::{AccessRecord, Path, Subject, TeamChange, TeamSettings};
use serde_json::{Value, json};
use wire::query::encode;

use super::settings::{self, Settings};
use super::{fetch_team, image_quota, name_argument};
use crate::access::sso_groups;
use crate::policy::definitions::Schedulers;
use crate::policy::review::PolicyChange;
use crate::policy::workloads::Workloads;
use crate::policy::{fetch_grants, rules};
use crate::token::api::TokenApi;

model::flags! {
    pub struct UpdateFlags {
        master: connection::MasterFlag,
        marathon: connection::MarathonFlag,
        chronos: connection::ChronosFlag,
        /// Also set a quota below the team's use, accept names that look mistyped, and remove members whose frameworks are subscribed.
        force: bool,
        /// Don't ask if workloads couldn't restart afterwards, or members would be root on the agents.
        yes: bool,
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
        .arg(repeatable("remove", "NAMES", "Users to remove with their grants in the team, comma-separated"))
        .args(settings::arguments())
        .arg(image_quota::argument())
        .after_help(format!(
            "Resources that --quota doesn't name keep their limits. `mem:none` removes one, and `none` all of \
             them.\n\n{}",
            rules::HELP
        ))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let update_flags: UpdateFlags = flags.typed();
    let mut settings = Settings::parse(&update_flags.force, matches)?;
    settings.team.members = settings::members(matches, "members")?;
    settings.team.add = settings::members(matches, "add")?.unwrap_or_default();
    settings.team.remove = settings::members(matches, "remove")?.unwrap_or_default();
    let TeamSettings { name, add, remove, .. } = &settings.team;
    let images = image_quota::parse(matches, name)?;

    let is_unchanged = settings.team == (TeamSettings { name: name.clone(), ..TeamSettings::default() });
    if is_unchanged && images.is_none() {
        return Err(usage(
            "nothing to change: give --members, --add, --remove, --admins, --quota, --images, --allow or --deny",
        ));
    }
    if let Some(user) = add.intersection(remove).next() {
        return Err(usage(format!("both --add and --remove name {}", visible(user))));
    }

    let as_json = flags.json()?;
    let force = update_flags.force.get()?;
    let is_confirmed = update_flags.yes.get()?;
    let schedulers = Schedulers::from_flags(flags)?;
    let path = Path::of(name);
    let api = TokenApi::of_masters(Connection::new(flags).masters()?);

    let team = with_master(flags, async |master| {
        let old_grants = fetch_grants(&master).await?;
        let users = old_grants.team_users(name);
        refuse_mistaken_removals(&settings.team, &users)?;
        let administered = Box::pin(api.administered_paths()).await?;
        if !force {
            let caller: Value = Box::pin(api.send(&HttpRequest::get("/access/may"))).await?;
            // An admin of the whole cluster can undo any handover, so that check is skipped for them.
            let author = if administered.contains(&Path::root()) { None } else { caller["name"].as_str() };
            super::typos::check(&old_grants, &settings.team, author)?;
        }

        if settings.team.changes_rules()
            && old_grants.team_records.contains_key(name)
            && let Some(draft) = settings.preview(&old_grants, TeamChange::Update)
        {
            let workloads = Workloads::fetch(&master).await?;
            let change = PolicyChange { old: &old_grants, new: &draft, path: &path };
            Box::pin(change.review(&workloads, Some(&schedulers), is_confirmed)).await?;
        }

        let tokens = Box::pin(api.issued_or_warn()).await;
        if let Some(quota) = &images {
            let team = Box::pin(fetch_team(&master, name)).await?;
            Box::pin(image_quota::set(flags, &master, quota)).await?;
            if is_unchanged {
                return Ok(Some(team));
            }
        }

        let grants = settings.submit(&master, TeamChange::Update).await?;
        for user in remove.difference(&users) {
            print::note(visible(&format!("warning: {user} is not a member of {name}")));
        }

        // An admin who has left the team can't view it any more.
        if !grants.team_records.contains_key(name) {
            return Ok(None);
        }

        let leavers = report_leavers(&settings.team, &users, &grants);
        let leavers: Vec<&str> = leavers.iter().map(String::as_str).collect();
        Box::pin(api.note_lost_access(&tokens, &leavers)).await;
        for user in old_grants.team_admins(name).difference(&grants.team_admins(name)) {
            print::note(visible(&format!("{user} is no longer an admin of {name}")));
        }
        for user in grants.team_users(name).difference(&users) {
            Box::pin(warn_of_limited_login(&api, user, &path)).await;
        }
        fetch_team(&master, name).await.map(Some)
    })?;

    let text = team.as_ref().map_or_else(|| format!("{path}: you have left the team"), super::summary);
    finish(print::result(as_json, &json!(team), &text))
}

/// Fails if a user to remove is not among the team's `users`, and is an SSO group or differs from one of them only in case.
fn refuse_mistaken_removals(change: &TeamSettings, users: &BTreeSet<String>) -> anyhow::Result<()> {
    let TeamSettings { name, remove, .. } = change;
    for user in remove.difference(users) {
        sso_groups::refuse_removal(user, Path::of(name).as_str())?;
        if let Some(similar) = users.difference(remove).find(|member| member.eq_ignore_ascii_case(user)) {
            anyhow::bail!(visible(&format!("{user} is not a member of {name}; did you mean {similar}?")));
        }
    }
    Ok(())
}

/// Returns the users whom a change has removed. Names those that `--members` has left out, and warns of the grants by
/// which they keep access. `grants` are those after the change.
fn report_leavers(
    change: &TeamSettings,
    old_users: &BTreeSet<String>,
    grants: &AccessRecord,
) -> BTreeSet<String> {
    let name = &change.name;
    let leavers = match &change.members {
        Some(members) => old_users - members,
        None => change.remove.clone(),
    };

    if change.members.is_some() {
        for user in leavers.difference(&grants.team_users(name)) {
            print::note(visible(&format!("removed {user} from {name}")));
        }
    }

    let path = Path::of(name);
    for user in &leavers {
        if change.admins.as_ref().is_some_and(|admins| admins.contains(user)) {
            continue;
        }
        for row in &grants.rows {
            let concerns_team = row.path.covers(&path) || path.covers(&row.path);
            if concerns_team && grants.includes(&row.who, &Subject::named(user)) {
                print::note(visible(&format!("warning: {user} keeps access by the grant '{row}'")));
            }
        }
    }
    leavers
}

/// Warns if a new member's login is limited to another path, and so won't work at the team's `path`.
async fn warn_of_limited_login(api: &TokenApi, user: &str, path: &Path) {
    let request = HttpRequest::get(format!("/access/may?action=view&path={path}&name={}", encode(user)));
    if decoration(api.send::<Value>(&request).await).is_some_and(|answer| answer["needs_new_login"] == true) {
        print::note(visible(&format!(
            "warning: the login of {user} is limited to another path; for one that also works at {path}, a cluster \
             admin must run `tepui token create user --name={user}`"
        )));
    }
}
