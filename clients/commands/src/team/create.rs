//! `tepui team create`: creates a team, or adds what an existing one lacks.

use anyhow::Context as _;
use clap::{Arg, ArgMatches, Command};
use command_line::connection::{self, ChronosFlag, MarathonFlag, with_master};
use command_line::flags::{FlagSet, Flags, repeatable};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use model::flags::invalid_flag;
use model::networks::Subnet;
use security::access::{AccessRecord, Grant, Path, Role, Subject, TeamChange};
use serde_json::json;

use super::settings::{self, Settings};
use super::{fetch_team, image_quota, name_argument};
use crate::policy::definitions::{Schedulers, refuse_leftovers};
use crate::policy::review::PolicyChange;
use crate::policy::workloads::Workloads;
use crate::policy::{fetch_grants, rules};
use crate::volume::confirm;

model::flags! {
    pub struct CreateFlags {
        master: connection::MasterFlag,
        marathon: MarathonFlag,
        chronos: ChronosFlag,
        /// Also set a quota below the team's use, and turn on RBAC even if clients lose their access.
        force: bool,
        /// Give the team the secrets that a deleted team of the same name has left.
        adopt_secrets: bool,
        /// Don't ask if workloads couldn't restart afterwards, or members would be root on the agents, or join
        /// an existing team.
        yes: bool,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<CreateFlags>();

pub(super) fn describe(command: Command) -> Command {
    let subnet = "Subnet of the team's overlay network. Default: a free /20 from 10.216.0.0 on";
    command
        .about("Create a team with its grant, role, quota, overlay network and restricted workload policy")
        .arg(name_argument())
        .arg(repeatable("members", "NAMES", "Users who may edit the team's path, comma-separated"))
        .args(settings::arguments())
        .arg(image_quota::argument())
        .arg(Arg::new("subnet").long("subnet").value_name("SUBNET").help(subnet))
        .after_help(format!(
            "If everyone is still admin of the cluster, this turns on RBAC: you become admin, and the \
             Marathon, Chronos, name servers and gateways that are connected get the roles they need. The \
             command is safe to run again.\n\n\
             Workloads that are already at the team's path keep running, but can't restart until you deploy them \
             again, for example with `tepui apply`. The command asks first, or needs --yes.\n\n\
             {}",
            rules::HELP
        ))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let create_flags: CreateFlags = flags.typed();
    let mut settings = Settings::parse(&create_flags.force, matches)?;
    settings.team.adopt_secrets = create_flags.adopt_secrets.get()?;
    settings.team.add = settings::members(matches, "members")?.unwrap_or_default();
    let parse = |text: &String| {
        text.trim().parse().map_err(|why: wire::InvalidInput| invalid_flag("subnet", text, &why.to_string()))
    };
    let subnet: Option<Subnet> = matches.get_one::<String>("subnet").map(parse).transpose()?;
    settings.team.subnet = subnet.map(|subnet| subnet.to_string());

    let images = image_quota::parse(matches, &settings.team.name)?;
    let as_json = flags.json()?;
    let force = create_flags.force.get()?;
    let is_confirmed = create_flags.yes.get()?;
    let schedulers = Schedulers::from_flags(flags)?;

    let team = with_master(flags, async |master| {
        let name = settings.team.name.as_str();
        let path = Path::of(name);
        let old_grants = fetch_grants(&master).await?;
        let workloads = Workloads::fetch(&master).await?;

        let exists = old_grants.team_records.contains_key(name);
        // The new team has the name of a deleted one.
        let is_namesake = !exists && old_grants.was_team_deleted(&path);
        if is_namesake && !force {
            let leftovers = schedulers.definitions(&workloads, &path).await;
            refuse_leftovers(
                &leftovers.context("failed to list the deleted team's apps and jobs; --force skips that")?,
            )?;
        }

        if let Some(draft) = settings.preview(&old_grants, TeamChange::Create) {
            let users = old_grants.team_users(name);
            if exists && !users.is_empty() && users != draft.team_users(name) {
                let consequence = format!(
                    "The team {name} exists, and the new members could use its data; `tepui team update` adds members."
                );
                confirm(&consequence, is_confirmed)?;
            }

            // What a namesake inherits has the team's role and network.
            let schedulers = (!is_namesake).then_some(&schedulers);
            let change = PolicyChange { old: &old_grants, new: &draft, path: &path };
            Box::pin(change.review(&workloads, schedulers, is_confirmed)).await?;
        }

        let grants = settings.submit(&master, TeamChange::Create).await?;
        if old_grants.is_open() {
            report_closing(&old_grants, &grants);
        }
        warn_of_unrestricted_grants(&grants, name);

        if let Some(quota) = &images {
            Box::pin(image_quota::set(flags, &master, quota)).await?;
        }
        fetch_team(&master, name).await
    })?;

    finish(print::result(as_json, &json!(team), &super::summary(&team)))
}

fn warn_of_unrestricted_grants(grants: &AccessRecord, team: &str) {
    for grant in unrestricted_grants(grants, team) {
        print::note(visible(&format!(
            "warning: by the grant '{grant}' members can run tasks without a workload policy. Revoke it, or: tepui \
             policy set {}",
            grant.path
        )));
    }
}

/// The grants of a closed cluster by which a team's members, other than its admins, can edit a path without a policy.
fn unrestricted_grants<'a>(grants: &'a AccessRecord, team: &str) -> Vec<&'a Grant> {
    let members = grants.teams.get(team).into_iter().flatten();
    let members: Vec<Subject> = members.map(|name| Subject::named(name)).collect();
    let is_of_member = |row: &&Grant| members.iter().any(|member| grants.includes(&row.who, member));
    let is_cluster_admin = |row: &Grant| row.role == Role::Admin && row.path.is_root();
    let rows = grants.rows.iter().filter(|row| row.role >= Role::Edit && !is_cluster_admin(row));
    rows.filter(|row| !grants.is_open() && grants.restrictions_at(&row.path).is_none())
        .filter(is_of_member)
        .collect()
}

/// Reports how the first team has turned on RBAC.
fn report_closing(before: &AccessRecord, after: &AccessRecord) {
    if after.is_open() {
        print::note(
            "warning: anybody is still admin of this cluster, because this command ran without \
             credentials. The policy and the quota apply, but anybody can change them. To enforce RBAC, \
             start the master with --credentials and run this command again with --credential",
        );
        return;
    }
    for grant in after.rows.iter().filter(|row| row.path.is_root() && !before.rows.contains(row)) {
        print::note(visible(&format!("granted: {grant}")));
    }
    print::note(
        "RBAC is now on: users have only the roles that you grant. Servers that connect later also need one, such as: \
         tepui access grant marathon edit",
    );
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn grants_that_bypass_the_policy_are_detected() {
        let row = |who, role, path| json!({"who": who, "role": role, "path": path});
        let rows = [
            row("everyone", "view", "/"),
            row("anna", "edit", "/lab"),
            row("ben", "edit", "/old"),
            row("team:shop", "edit", "/shop"),
        ];
        let grants =
            json!({"version": 1, "grants": rows, "teams": {"shop": ["anna"]}, "policies": {"/shop": {}}});
        let grants: AccessRecord = serde_json::from_value(grants).unwrap();
        assert_eq!(unrestricted_grants(&grants, "shop"), [&grants.rows[1]]);
    }
}
