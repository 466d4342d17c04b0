//! `tepui volume delete`: moves an unused named volume to its agent's trash.

use anyhow::{Context as _, ensure};
use clap::{ArgMatches, Command};
use client::decoration;
use command_line::connection::{self, Connection, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use model::overview::VolumeState;
use model::volumes::Presence;
use serde_json::json;
use stack::read::trashed::fetch_trash;
use stack::volumes::Kind;
use stack::volumes::listing::fetch_all;

use super::{dependents, find, volume_argument, volume_of};

model::flags! {
    pub struct ChangeFlags {
        master: connection::MasterFlag,
        marathon: connection::MarathonFlag,
        json: connection::JsonFlag,
        connection: connection::ConnectionFlags,
    }
}

model::flags! {
    pub struct DeleteFlags {
        /// Erase the volume permanently if its disk is too full to move it to the trash.
        force: bool,
        /// Delete the volume even if an idle app or job would then start on an empty one.
        yes: bool,
        chronos: connection::ChronosFlag,
        change: ChangeFlags,
    }
}

pub(super) const CHANGE_FLAGS: FlagSet = FlagSet::of::<ChangeFlags>();
pub(super) const FLAGS: FlagSet = FlagSet::of::<DeleteFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Move a named volume that no task uses to its agent's trash").arg(volume_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let marathon = Connection::new(flags).marathon()?;
    let as_json = flags.json()?;
    let is_forced = flags.typed::<DeleteFlags>().force.get()?;
    let is_confirmed = flags.typed::<DeleteFlags>().yes.get()?;

    let (volume, outcome) = with_master(flags, async |master| {
        let volumes = fetch_all(&master, &marathon).await?;
        let volume =
            find(flags, &master, &volumes, volume_of(matches), |volume| volume.state != VolumeState::Trashed)
                .await?;

        let name = visible(&volume.volume);
        ensure!(
            volume.state != VolumeState::Trashed,
            "{name} is in the trash; `tepui volume purge` deletes its data"
        );
        volume.require_managed()?;
        ensure!(
            volume.kind == Kind::Named,
            "{name} is a persistent volume; use `tepui app wipe` or `tepui reservation release`"
        );
        ensure!(
            ![VolumeState::Missing, VolumeState::Unreachable].contains(&volume.state),
            "{name} on {} is {}; bring it back first, or give it up with `tepui volume forget {}`",
            visible(&volume.host),
            volume.state,
            volume.id
        );

        stack::read::named_volumes::await_copies(&master, &volume.volume).await?;
        if !is_confirmed && volume.record.as_ref().is_some_and(|record| record.state == Presence::Present) {
            let user_names = Box::pin(dependents::of(flags, &master, &marathon, volume)).await;
            let user_names = user_names
                .with_context(|| format!("failed to find the users of {name} (--yes skips that)"))?;
            ensure!(
                user_names.is_empty(),
                "{name} is mounted by {}, which would start on an empty volume; stop or delete its users first{}",
                visible(&user_names.join(", ")),
                if volume.users.is_empty() { ", or give --yes" } else { "" }
            );
        }

        let deleted = if is_forced {
            stack::rollout::volumes::delete(&master, &volume.agent_id, &volume.volume).await
        } else {
            stack::rollout::volumes::move_to_trash(&master, &volume.agent_id, &volume.volume).await
        };
        match &volume.record {
            // Its only launch has failed before it created anything.
            Some(record) if record.state == Presence::Creating && volume.users.is_empty() => {
                stack::rollout::volumes::forget(&master, record).await?;
                if let Err(error) = deleted {
                    return Ok((volume.clone(), format!("only its record was removed ({error:#})")));
                }
            }
            _ if volume.users.is_empty() => deleted?,
            _ => deleted.with_context(|| {
                let users = Vec::from_iter(volume.users.iter().map(String::as_str)).join(", ");
                format!("{name} is mounted by {}", visible(&users))
            })?,
        }

        // With `--force` the agent may have erased the volume; then its trash has no new entry for it.
        let is_erased = is_forced && {
            let trash = fetch_trash(&master.agent(&volume.agent_id).await?).await?;
            !trash
                .volumes
                .iter()
                .any(|entry| entry.volume == volume.volume && volumes.iter().all(|old| old.id != entry.id))
        };

        let agent = crate::agents::find(flags, &master, &volume.agent_id).await;
        if !is_erased
            && let Some(agent) = decoration(agent)
            && let Some(problem) = agent.problem
        {
            print::note(visible(&format!(
                "warning: {} reports: {problem}. While space is short, the trash keeps the volume for only 15 minutes; \
                 `tepui volume purge {name}` frees the space now",
                volume.host
            )));
        }
        let outcome = if is_erased { "erased" } else { "moved to the trash" };
        Ok((volume.clone(), outcome.to_owned()))
    })?;

    let text = format!("{} on {}: {outcome}", volume.volume, volume.host);
    finish(print::result(as_json, &json!({"deleted": volume}), &visible(&text)))
}
