//! `tepui team delete`: removes the settings of a team that has no workloads. It destroys no data.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, bail};
use clap::{ArgMatches, Command};
use client::Master;
use command_line::connection::{self, ChronosFlag, MarathonFlag, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print;
use model::Role;
use model::overview::Networks;
use security::access::{AccessChange, AccessRecord, Path, Who};
use serde_json::json;
use tokio::time::{Instant, sleep};
use wire::v1::resource::reservation_info::Type as ReservationType;

use super::definitions::Schedulers;
use super::{name_argument, name_of, unknown_team};
use crate::policy::workloads::{Workloads, named};
use crate::policy::{change, fetch_grants};
use crate::{quota, role, volume};

/// Timeout for agents to return the addresses of a network, which they keep for 10 seconds after its last container.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

model::flags! {
    pub struct DeleteFlags {
        master: connection::MasterFlag,
        marathon: MarathonFlag,
        chronos: ChronosFlag,
        /// Don't ask Marathon and Chronos for the team's apps and jobs, and disconnect its frameworks.
        force: bool,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<DeleteFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Delete a team that has no tasks, apps, jobs, reservations or volumes").arg(name_argument()).after_help(
        "This removes the members, all grants and policies at the team's path and below, its quota and its network. Its \
         secrets stay.",
    )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let own: DeleteFlags = flags.typed();
    let name = name_of(matches)?;
    let schedulers = Schedulers::from_flags(flags)?;
    let force = own.force.get()?;
    let as_json = flags.json()?;
    let path = Path::of(name);
    with_master(flags, async |master| {
        let grants = fetch_grants(&master).await?;
        // The policy is removed last, so it is there after a partial failure.
        if !grants.policies.contains_key(&path) {
            bail!(unknown_team(name));
        }
        let require_idle = async || {
            let workloads = Workloads::fetch(&master).await?;
            let mut remaining = remaining(&workloads, &path);
            // A later team with the same name would get their data.
            remaining.extend(volume::describe_named_at(&master, &path).await?);
            if !force {
                // Without the policy, those that don't run now would start unrestricted.
                let found = schedulers.definitions(&workloads, &path).await;
                let found = found.context("failed to list the team's apps and jobs; --force skips that")?;
                remaining.extend(found.iter().map(ToString::to_string));
            }
            if !remaining.is_empty() {
                bail!("the team {name} still has {}; remove them first", named(&remaining));
            }
            Ok(())
        };
        require_idle().await?;
        revoke(&master, name, &grants, force).await?;
        // A member may have started something meanwhile, which must not lose its restrictions.
        require_idle().await?;
        remove_settings(&master, name, &grants).await
    })?;
    finish(print::result(as_json, &json!({"deleted": name}), &format!("{path}: deleted")))
}

/// The tasks, volumes and dynamic reservations at a path.
fn remaining(workloads: &Workloads, path: &Path) -> Vec<String> {
    let tasks = workloads.tasks().filter(|it| path.covers(&it.path) || path.covers(&Path::of(it.role)));
    let tasks = tasks.map(|placed| format!("task {}", placed.task.task_id.value));
    let mut reserved = BTreeSet::new();
    for agent in workloads.agents() {
        let host = &agent.agent_info.hostname;
        for resource in &agent.total_resources {
            let Some(last) = resource.reservations.last().filter(|it| path.covers(&Path::of(it.role())))
            else {
                continue;
            };
            if let Some(volume) = resource.disk.as_ref().and_then(|disk| disk.persistence.as_ref()) {
                reserved.insert(format!("volume {} on {host}", volume.id));
            } else if last.r#type() == ReservationType::Dynamic {
                reserved.insert(format!("reservations on {host}"));
            }
        }
    }
    tasks.chain(reserved.into_iter().rev()).collect()
}

/// Removes the members, the team's grants, and those of others at its path, who would otherwise lose the restrictions.
async fn revoke(master: &Master, name: &str, grants: &AccessRecord, force: bool) -> anyhow::Result<()> {
    let team = Who::Team(name.to_owned());
    for row in grants.rows.iter().filter(|row| row.who == team || Path::of(name).covers(&row.path)) {
        change(master, &AccessChange::Revoke { who: row.who.clone(), path: row.path.clone() }, force).await?;
    }
    if let Some(members) = grants.teams.get(name) {
        let removal =
            AccessChange::Team { name: name.to_owned(), add: BTreeSet::new(), remove: members.clone() };
        change(master, &removal, force).await?;
    }
    Ok(())
}

/// Removes the network unless another path's policy lists it, the quota, and the policies.
async fn remove_settings(master: &Master, name: &str, grants: &AccessRecord) -> anyhow::Result<()> {
    let path = Path::of(name);
    let listing = grants.policies.iter().filter(|(_, policy)| policy.networks.iter().any(|it| it == name));
    let is_own = listing.map(|(at, _)| path.covers(at)).reduce(|a, b| a && b).unwrap_or(false);
    if is_own {
        remove_network(master, name).await?;
    }
    let role = Role::new(name)?;
    if role::fetch_one(master, &role).await?.0.has_quota {
        quota::remove_quota(master, &role).await?;
    }
    for at in grants.policies.keys().rev().filter(|at| path.covers(at)) {
        change(master, &AccessChange::Policy { path: at.clone(), policy: None }, false).await?;
    }
    Ok(())
}

/// Removes a network, if it exists, once the agents have returned its addresses.
async fn remove_network(master: &Master, name: &str) -> anyhow::Result<()> {
    let deadline = Instant::now() + RELEASE_TIMEOUT;
    loop {
        let networks = master.networks::<Networks>().await?.networks;
        let Some(own) = networks.iter().find(|network| network.name == name) else { return Ok(()) };
        if own.agents.is_empty() || Instant::now() >= deadline {
            break;
        }
        sleep(POLL_INTERVAL).await;
    }
    let removed = master.remove_network(name).await;
    removed.context("the team's grants are revoked, but its network remains; run the command again")
}
