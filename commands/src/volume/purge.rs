//! `tepui volume purge`: deletes the data of a trashed or orphaned volume at once.

use anyhow::{Context as _, bail};
use api::labels::RESERVATION_LABEL;
use clap::{ArgMatches, Command};
use client::Master;
use command_line::connection::{Connection, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use model::overview::VolumeState;
use serde_json::json;
use wire::query::encode;

use super::{
    Volume, change_trash, fetch_all, fetch_trash, find, is_live_named, label, volume_argument, volume_of,
};
use crate::reservation;
use crate::reservation::release::release;

model::flags! {
    pub struct PurgeFlags {
        /// Delete all backups of the volume instead of its data.
        backups: bool,
        /// Delete only the backup with this ID from `tepui volume backups`.
        backup: Option<String>,
        /// Cancel the deletions of the volume's backups that have not taken effect yet.
        cancel: bool,
        /// Delete the backups without asking.
        yes: bool,
        change: super::delete::ChangeFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<PurgeFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Permanently delete the data of a trashed or orphaned volume, or backups")
        .arg(volume_argument())
        .after_help("Unless you are an admin, backups are deleted only after a delay, by default 7 days.")
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let purge_flags: PurgeFlags = flags.typed();
    let backup_id = purge_flags.backup.text().map(str::trim);
    if purge_flags.cancel.get()? {
        return super::backups::cancel_purge(flags, volume_of(matches));
    } else if purge_flags.backups.get()? || purge_flags.backup.is_given() {
        let id_prefix = purge_flags.backup.is_given().then(|| backup_id.unwrap_or_default());
        return super::backups::purge(flags, volume_of(matches), id_prefix, purge_flags.yes.get()?);
    }
    let marathon = Connection::new(flags).marathon()?;
    let as_json = flags.json()?;
    let volume = with_master(flags, async |master| {
        let volume =
            find(flags, &master, &fetch_all(&master, &marathon).await?, volume_of(matches), |volume| {
                !is_live_named(volume)
            })
            .await?
            .clone();
        purge(&master, &volume).await.map(|()| volume)
    })?;
    let text = format!("{} on {}: purged", volume.volume, volume.host);
    finish(print::result(as_json, &json!({"purged": volume}), &visible(&text)))
}

/// Erases a volume from its agent's trash. An orphan is first destroyed, which moves it there. Other states are refused.
async fn purge(master: &Master, volume: &Volume) -> anyhow::Result<()> {
    volume.require_managed()?;
    let agent = master.agent(&volume.agent_id).await?;
    let name = visible(&volume.volume);
    let id = match (volume.state, &volume.app) {
        (VolumeState::Trashed, _) => volume.id.clone(),
        (VolumeState::Orphaned, _) => {
            release_orphan(master, volume).await?;
            let entries = fetch_trash(&agent).await?.volumes;
            let entry =
                entries.iter().rev().find(|entry| entry.volume == volume.volume && !entry.is_restored);
            let entry = entry.with_context(|| {
                format!("{name} is destroyed, but not in the trash; see `tepui volume list`")
            })?;
            entry.id.clone()
        }
        _ if is_live_named(volume) => {
            bail!("{name} is not in the trash; `tepui volume delete` moves it there")
        }
        (VolumeState::Replaced, Some(app)) => bail!(
            "{name} still has its reservation; `tepui app wipe {} {}` moves it to the trash",
            visible(app),
            visible(volume.instance.as_deref().unwrap_or_default())
        ),
        (_, Some(app)) => bail!("{name} belongs to {}; `tepui app wipe` moves it to the trash", visible(app)),
        (_, None) => {
            bail!("{name} is neither trashed nor orphaned; `tepui reservation release` moves it to the trash")
        }
    };
    change_trash(&agent, &format!("action=purge&id={}", encode(&id))).await
}

/// Destroys an orphan, and with the last volume of its reservation releases the other resources.
async fn release_orphan(master: &Master, volume: &Volume) -> anyhow::Result<()> {
    release(master, &volume.id, true).await?;
    let mut rows = reservation::fetch(master, "agent_id", &volume.agent_id).await?;
    rows.retain(|row| label(row, RESERVATION_LABEL) == volume.reservation.as_deref());
    if rows.iter().all(|row| row.volume.is_none()) {
        for row in rows {
            // Marathon releases them, too, and may be first.
            if let Err(error) = release(master, &row.id, false).await {
                tracing::debug!("{error:#}");
            }
        }
    }
    Ok(())
}
