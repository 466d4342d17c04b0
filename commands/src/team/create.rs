//! `tepui team create`: sets up a team, or completes one that is partly set up.

use std::collections::BTreeSet;

use anyhow::{Context as _, bail};
use clap::{Arg, ArgMatches, Command};
use client::Master;
use command_line::connection::{self, ChronosFlag, MarathonFlag, with_master};
use command_line::flags::{FlagSet, Flags, repeatable};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use model::flags::invalid_flag;
use model::networks::Subnet;
use model::overview::Networks;
use security::access::{AccessChange, AccessRecord, Grant, Path, Role, Subject, Who};
use serde_json::json;

use super::definitions::{Schedulers, migration_warnings};
use super::settings::{self, Settings};
use super::{close, fetch_team, name_argument, subnet};
use crate::policy::workloads::Workloads;
use crate::policy::{change, fetch_grants, rules};

model::flags! {
    pub struct CreateFlags {
        master: connection::MasterFlag,
        marathon: MarathonFlag,
        chronos: ChronosFlag,
        /// Also set a quota below the team's use, and turn on RBAC even if clients lose their access.
        force: bool,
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
        .arg(Arg::new("subnet").long("subnet").value_name("SUBNET").help(subnet))
        .after_help(format!(
            "If everyone is still admin of the cluster, this turns on RBAC: you become admin, and the \
             Marathon, Chronos, name servers and gateways that are connected get the roles they need. The \
             command is safe to run again.\n\n\
             {}\n\n\
             Example: tepui team create shop --members=anna,ben --quota=cpus:4,mem:8GiB",
            rules::HELP
        ))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let own: CreateFlags = flags.typed();
    let settings = Settings::parse(&own.force, matches)?;
    let members = settings::members(matches, "members")?.unwrap_or_default();
    let parse = |text: &String| {
        text.trim().parse().map_err(|why: wire::InvalidInput| invalid_flag("subnet", text, &why.to_string()))
    };
    let subnet = matches.get_one::<String>("subnet").map(parse).transpose()?;
    let as_json = flags.json()?;
    let schedulers = Schedulers::from_flags(flags)?;
    let team = with_master(flags, async |master| {
        let grants = fetch_grants(&master).await?;
        let workloads = Workloads::fetch(&master).await?;
        let path = Path::of(settings.name);
        if grants.check_network(&path, settings.name).is_err() {
            bail!("the network {} belongs to another path's policy; choose another name", settings.name);
        }
        // The restrictions come first, so that members never have the grant without them.
        settings.set_quota(&master).await?;
        create_network(&master, settings.name, subnet).await?;
        let mut policy = grants.policies.get(&path).cloned().unwrap_or_default();
        let is_new = policy.role.is_none();
        policy.role.get_or_insert_with(|| settings.name.to_owned());
        if !policy.networks.iter().any(|network| network == settings.name) {
            policy.networks.push(settings.name.to_owned());
        }
        settings.set_policy(&master, policy).await?;
        if is_new {
            let warnings = match schedulers.definitions(&workloads, &path).await {
                Ok(older) => migration_warnings(settings.name, &older),
                Err(why) => {
                    vec![format!("warning: failed to look for older apps and jobs at {path}: {why:#}")]
                }
            };
            for warning in warnings {
                print::note(visible(&warning));
            }
        }
        let grants = grant(&master, &settings, members).await?;
        workloads.warn_about_violations(&grants, &path);
        if grants.is_open() {
            let closed = close::close(&master, &grants, &workloads, settings.force).await;
            closed.context(
                "the team is set up, but everyone is still admin; fix this and run the command again",
            )?;
        }
        for grant in unrestricted_grants(&fetch_grants(&master).await?, settings.name) {
            print::note(visible(&format!(
                "warning: by the grant '{grant}' members can run tasks without a workload policy. Revoke it, or: tepui \
                 policy set {}",
                grant.path
            )));
        }
        fetch_team(&master, settings.name).await
    })?;
    finish(print::result(as_json, &json!(team), &team.summary()))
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

/// Creates the team's network unless it exists. The master refuses another subnet for an existing one.
async fn create_network(master: &Master, name: &str, subnet: Option<Subnet>) -> anyhow::Result<()> {
    let networks: Networks = master.networks().await?;
    let subnet = match subnet {
        Some(subnet) => subnet,
        None if networks.networks.iter().any(|network| network.name == name) => return Ok(()),
        None => subnet::choose(master, &networks).await?,
    };
    master.create_network(&json!({"name": name, "subnet": subnet.to_string()})).await?;
    Ok(())
}

/// Adds the members, and gives the team the role `edit` unless it has a higher one. Returns the new grants.
async fn grant(
    master: &Master,
    settings: &Settings<'_>,
    add: BTreeSet<String>,
) -> anyhow::Result<AccessRecord> {
    let name = settings.name.to_owned();
    let grant = Grant { who: Who::Team(name.clone()), role: Role::Edit, path: Path::of(&name) };
    let grants = change(master, &AccessChange::Team { name, add, remove: BTreeSet::new() }, false).await?;
    if grants.rows.iter().any(|row| row.who == grant.who && row.path == grant.path && row.role >= grant.role)
    {
        return Ok(grants);
    }
    change(master, &AccessChange::Grant(grant), false).await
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
