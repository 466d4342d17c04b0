//! `tepui policy set`: creates or changes the workload policy of a path.

use anyhow::bail;
use clap::{Arg, ArgAction, ArgMatches, Command};
use client::Master;
use command_line::connection::with_master;
use command_line::flags::{FlagSet, Flags, repeatable};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use model::overview::Networks;
use security::access::{AccessChange, PathPolicy};
use serde_json::json;

use super::definitions::Schedulers;
use super::rules::{self, RuleChanges};
use super::{ChangeFlags, cell, change_policy, fetch_grants, items, path_argument};
use crate::access::path_of;

pub(super) const FLAGS: FlagSet = FlagSet::of::<ChangeFlags>();

pub(super) fn describe(command: Command) -> Command {
    let role = "Mesos role in which workloads must run, so that its quota applies. Empty for any role";
    command
        .about("Create or change the workload policy of a path")
        .arg(path_argument())
        .args(rules::arguments())
        .arg(repeatable("networks", "NAMES", "All networks that workloads may join, comma-separated; the first is the default"))
        .arg(Arg::new("role").long("role").value_name("ROLE").help(role))
        .arg(
            Arg::new("unrestricted").long("unrestricted").action(ArgAction::SetTrue)
                .conflicts_with_all(["allow", "deny", "networks", "role"])
                .help("Have no policy here, even for new grants; their holders are root on the agents"),
        )
        .after_help(format!(
            "Settings that aren't named stay as they are. A new policy starts as a copy of the one above it, if there is \
             one.\n\n{}",
            rules::HELP
        ))
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let path = path_of(matches)?;
    let changes = RuleChanges::parse(matches)?;
    let as_json = flags.json()?;
    let is_confirmed = flags.typed::<ChangeFlags>().yes.get()?;
    let schedulers = Schedulers::from_flags(flags)?;

    if matches.get_flag("unrestricted") {
        let exemption = AccessChange::Unrestricted { path: path.clone() };
        with_master(flags, async |master| {
            Box::pin(change_policy(&master, &schedulers, &path, &exemption, is_confirmed)).await
        })?;
        let text = visible(&format!("{path}: unrestricted; whoever may edit it is root on the agents"));
        return finish(print::result(as_json, &json!({"unrestricted": path}), &text));
    }

    let policy = with_master(flags, async |master| {
        let old_grants = fetch_grants(&master).await?;
        let mut policy = old_grants
            .restrictions_at(&path)
            .map(|restrictions| restrictions.policy.clone())
            .unwrap_or_default();
        changes.apply(&mut policy);
        if let Some(networks) = items(matches, "networks") {
            check_networks(&master, &networks).await?;
            policy.networks = networks;
        }
        if let Some(role) = matches.get_one::<String>("role").map(|role| role.trim()) {
            policy.role = (!role.is_empty()).then(|| role.to_owned());
        }

        let set = AccessChange::Policy { path: path.clone(), policy: Some(policy.clone()) };
        Box::pin(change_policy(&master, &schedulers, &path, &set, is_confirmed)).await?;
        Ok(policy)
    })?;

    let text = format!(
        "{path}: {}; networks {}; role {}",
        rules::summary(&policy),
        cell(&policy.networks),
        cell(&policy.role)
    );
    finish(print::result(as_json, &json!(PathPolicy { path, policy }), &visible(&text)))
}

/// Refuses unknown networks, with which no task of the path would start.
async fn check_networks(master: &Master, names: &[String]) -> anyhow::Result<()> {
    let existing: Networks = master.networks().await?;
    for name in names {
        model::networks::check_name(name).map_err(anyhow::Error::msg)?;
        if !existing.cni.contains(name) && existing.networks.iter().all(|network| network.name != *name) {
            bail!("there is no network {name}; create it with `tepui network create {name} --subnet=…`");
        }
    }
    Ok(())
}
