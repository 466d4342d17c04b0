//! `tepui team delete`: removes the settings of a team that has no workloads. It destroys no data.

use std::time::Duration;

use anyhow::{Context as _, bail};
use api::ErrorCode;
use clap::{ArgMatches, Command};
use client::{Master, Optional as _, SecretList};
use command_line::connection::{self, ChronosFlag, MarathonFlag, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print;
use security::access::{Path, TeamChange, advise_exemption};
use serde_json::json;
use stack::progress::warn_if_unknown;
use tokio::time::{Instant, sleep};

use super::{name_argument, name_of, submit, unknown_team};
use crate::policy::definitions::{Schedulers, refuse_other_roles};
use crate::policy::fetch_grants;
use crate::policy::workloads::{Workloads, named};

/// Timeout for agents to return the addresses of a network, which they keep for 10 seconds after its last container.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(30);
const POLL_INTERVAL: Duration = Duration::from_millis(500);

model::flags! {
    pub struct DeleteFlags {
        master: connection::MasterFlag,
        marathon: MarathonFlag,
        chronos: ChronosFlag,
        /// Leave the apps and jobs that are in the team's role, ignore schedulers and agents that don't respond, and
        /// disconnect the team's frameworks.
        force: bool,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<DeleteFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Delete a team that has no tasks, apps, jobs, reservations or volumes").arg(name_argument()).after_help(
        "This removes the members, all grants and policies at the team's path and below, its quota, network and \
         claims, and ends its invitations and tokens. Its secrets stay, but are locked.",
    )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let delete_flags: DeleteFlags = flags.typed();
    let name = name_of(matches)?;
    let schedulers = Schedulers::from_flags(flags)?;
    let force = delete_flags.force.get()?;
    let as_json = flags.json()?;
    let path = Path::of(name);

    with_master(flags, async |master| {
        let grants = fetch_grants(&master).await?;
        if !grants.team_records.contains_key(name) {
            bail!(unknown_team(name));
        }

        let workloads = Workloads::fetch(&master).await?;
        // The master doesn't know the apps and jobs without tasks, which a later team would inherit.
        let definitions = schedulers.definitions(&workloads, &path).await;
        if force {
            let definitions = warn_if_unknown("the team's apps and jobs", definitions);
            refuse_other_roles(&grants, &path, &definitions.unwrap_or_default())?;
        } else {
            let definitions =
                definitions.context("failed to list the team's apps and jobs; --force skips that")?;
            let remaining: Vec<String> = definitions.iter().map(ToString::to_string).collect();
            if !remaining.is_empty() {
                bail!(
                    "the team {name} still has {}; remove them first. To keep them running without the team's restrictions, {}",
                    named(&remaining),
                    advise_exemption(&path)
                );
            }
        }

        let deletion = TeamChange::Delete { name: name.to_owned() };
        let deadline = Instant::now() + RELEASE_TIMEOUT;
        while let Err(error) = submit(&master, &deletion, force).await {
            let code = error.downcast_ref().and_then(client::Error::code);
            if code != Some(ErrorCode::NetworkInUse) || Instant::now() >= deadline {
                return Err(error);
            }
            sleep(POLL_INTERVAL).await;
        }

        report_secrets(&master, &path).await;
        Ok(())
    })?;

    finish(print::result(as_json, &json!({"deleted": name}), &format!("{path}: deleted")))
}

/// Names the secrets that a deleted team leaves behind.
async fn report_secrets(master: &Master, path: &Path) {
    let list = master.get::<SecretList>("/secrets").await.if_available();
    let SecretList { secrets } = warn_if_unknown("the secrets that stay", list).flatten().unwrap_or_default();
    let team_secrets: Vec<String> = secrets
        .into_iter()
        .map(|row| row.path)
        .filter(|secret_path| secret_path.starts_with(&format!("{path}/")))
        .collect();
    if !team_secrets.is_empty() {
        print::note(format_args!(
            "these secrets stay, but no task can use them: {}. Remove them with `tepui secret delete`",
            named(&team_secrets)
        ));
    }
}
