//! `tepui team create`: sets up a team, or completes one that is partly set up.

use std::collections::BTreeSet;
use std::process::ExitCode;

use anyhow::{Context as _, bail};
use clap::{Arg, ArgMatches, Command};
use model::flags::invalid_flag;
use model::networks::Subnet;
use sdk::http::HttpRequest;
use security::access::{Change, Grant, Grants, Path, Role, Who};
use serde_json::json;

use super::settings::{self, Settings};
use super::{close, fetch_team, name_argument, subnet};
use crate::api;
use crate::commands::network;
use crate::commands::policy::workloads::Workloads;
use crate::commands::policy::{change, fetch_grants, rules};
use crate::commands::task::{Cluster, with_cluster};
use crate::context::{CommandResult, failed};
use crate::flags::{FlagSet, Flags, repeatable, switch};
use crate::print;

pub(super) const FLAGS: FlagSet = FlagSet {
    flags: &[
        api::MASTER,
        switch(
            "force",
            "Also set a quota below the team's use, and close the cluster if clients lose their access.",
        ),
        api::JSON,
    ],
    ..api::CONNECTED
};

pub(super) fn describe(command: Command) -> Command {
    let subnet = "Subnet of the team's overlay network. Default: a free /20 from 10.216.0.0 on";
    command
        .about("Create a team with its grant, role, quota, overlay network and restricted workload policy")
        .arg(name_argument())
        .arg(repeatable("members", "NAMES", "Users who may edit the team's path, with commas"))
        .args(settings::arguments())
        .arg(Arg::new("subnet").long("subnet").value_name("SUBNET").help(subnet))
        .after_help(format!(
            "If everyone is still admin of the cluster, this closes it: you become admin, and the Marathon, Chronos, \
             name servers and gateways that are connected get the roles they need. The command is safe to run again.\n\n\
             {}\n\nExample: tepui team create shop --members=anna,ben --quota=cpus:4,mem:8GiB",
            rules::HELP
        ))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let settings = Settings::parse(flags, matches)?;
    let members = settings::members(matches, "members")?.unwrap_or_default();
    let parse = |text: &String| text.trim().parse().map_err(|why: String| invalid_flag("subnet", text, &why));
    let subnet = matches.get_one::<String>("subnet").map(parse).transpose()?;
    let as_json = flags.values.bool("json")?;
    let team = with_cluster(flags, async |cluster| {
        let grants = fetch_grants(&cluster).await?;
        let workloads = Workloads::fetch(&cluster).await?;
        let path = Path::of(settings.name);
        if grants.check_network(&path, settings.name).is_err() {
            bail!("the network {} belongs to another path's policy; choose another name", settings.name);
        }
        // The restrictions come first, so that members never have the grant without them.
        settings.set_quota(&cluster).await?;
        create_network(&cluster, settings.name, subnet, &workloads).await?;
        let mut policy = grants.policies.get(&path).cloned().unwrap_or_default();
        policy.role.get_or_insert_with(|| settings.name.to_owned());
        if !policy.networks.iter().any(|network| network == settings.name) {
            policy.networks.push(settings.name.to_owned());
        }
        settings.set_policy(&cluster, policy).await?;
        let grants = grant(&cluster, &settings, members).await?;
        workloads.warn_about_violations(&grants, &path);
        if grants.is_open() {
            let closed = close::close(&cluster, &grants, &workloads, settings.force).await;
            closed.context(
                "the team is set up, but everyone is still admin; fix this and run the command again",
            )?;
        }
        fetch_team(&cluster, settings.name).await
    })?;
    print::result(as_json, &json!(team), &team.summary()).map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

/// Creates the team's network unless it exists. The master refuses another subnet for an existing one.
async fn create_network(
    cluster: &Cluster,
    name: &str,
    subnet: Option<Subnet>,
    workloads: &Workloads,
) -> anyhow::Result<()> {
    let networks = network::fetch_all(cluster).await?;
    let subnet = match subnet {
        Some(subnet) => subnet,
        None if networks.networks.iter().any(|network| network.name == name) => return Ok(()),
        None => subnet::choose(cluster, &networks, workloads).await?,
    };
    let body = json!({"name": name, "subnet": subnet.to_string()}).to_string();
    network::send(cluster, &HttpRequest::post(network::PATH, wire::media::JSON, body.into())).await.map(drop)
}

/// Adds the members, and gives the team the role `edit` unless it has a higher one. Returns the new grants.
async fn grant(cluster: &Cluster, settings: &Settings<'_>, add: BTreeSet<String>) -> anyhow::Result<Grants> {
    let name = settings.name.to_owned();
    let grant = Grant { who: Who::Team(name.clone()), role: Role::Edit, path: Path::of(&name) };
    let grants = change(cluster, &Change::Team { name, add, remove: BTreeSet::new() }, false).await?;
    if grants.rows.iter().any(|row| row.who == grant.who && row.path == grant.path && row.role >= grant.role)
    {
        return Ok(grants);
    }
    change(cluster, &Change::Grant(grant), false).await
}
