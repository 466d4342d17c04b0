//! `tepui volume purge`: deletes the data of a trashed or orphaned volume at once.

use std::io::{self, IsTerminal as _};

use anyhow::{Context as _, bail};
use api::labels::RESERVATION_LABEL;
use clap::{ArgMatches, Command};
use client::{Master, Optional as _};
use command_line::connection::{Connection, with_master};
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish, usage};
use command_line::print::{self, visible};
use model::flags::Setting;
use model::overview::VolumeState;
use model::stacks::StackRecord;
use serde_json::json;
use stack::read::trashed::fetch_trash;
use stack::volumes::listing::{fetch_all, fetch_reservations, label};
use stack::volumes::{Kind, Volume};
use wire::query::encode;

use super::backups::Scope;
use super::session::confirm;
use super::{change_trash, find, is_live_named, volume_argument, volume_of};
use crate::reservation::release::release;

model::flags! {
    pub struct PurgeFlags {
        /// Delete all backups of the volume instead of its data.
        backups: bool,
        /// Delete only the backup with this ID from `tepui volume backups`.
        backup: Option<String>,
        /// Delete the backups that another cluster has made of the volume, by a line from `tepui volume backups --all`.
        line: Option<String>,
        /// Cancel the deletions of the volume's backups that have not taken effect yet.
        cancel: bool,
        /// Delete backups, or a copy that may have later writes, without asking.
        yes: bool,
        change: super::delete::ChangeFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<PurgeFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Permanently delete the data of a trashed, replaced or orphaned volume, or backups")
        .arg(volume_argument())
        .after_help("Unless you are an admin, backups are deleted only after a delay, by default 7 days.")
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let purge_flags: PurgeFlags = flags.typed();
    if purge_flags.cancel.get()? {
        return super::backups::cancel_purge(flags, volume_of(matches));
    }

    let id_in = |flag: &Setting<Option<String>>| flag.text().unwrap_or_default().trim().to_owned();
    let backup_id = id_in(&purge_flags.backup);
    let line = id_in(&purge_flags.line);
    let scope = if purge_flags.backup.is_given() && purge_flags.line.is_given() {
        return Err(usage("give either --backup or --line"));
    } else if purge_flags.backup.is_given() {
        Some(Scope::Backup(&backup_id))
    } else if purge_flags.line.is_given() {
        Some(Scope::Line(&line))
    } else {
        purge_flags.backups.get()?.then_some(Scope::Cluster)
    };
    if let Some(scope) = scope {
        return super::backups::purge(flags, volume_of(matches), scope, purge_flags.yes.get()?);
    }

    let marathon = Connection::new(flags).marathon()?;
    let as_json = flags.json()?;
    let is_confirmed = purge_flags.yes.get()?;
    let volume = with_master(flags, async |master| {
        let volumes = fetch_all(&master, &marathon).await?;
        let volume = find(flags, &master, &volumes, volume_of(matches), |volume| !is_live_named(volume))
            .await?
            .clone();

        if let Some(mut risk) = describe_risk(&volume, &volumes) {
            let undoing_stack = find_undoing_stack(&master, &volume).await?;
            if let Some(stack) = &undoing_stack {
                risk += &format!(" `tepui compose -p {stack} restore --undo` needs it.");
            }
            // Scripts need no `--yes` for a copy that they have knowingly replaced.
            let needs_consent = volume.is_diverged || undoing_stack.is_some() || io::stdin().is_terminal();
            if volume.state == VolumeState::Trashed && needs_consent && !is_confirmed {
                confirm(&risk, false)?;
            } else {
                print::note(visible(&risk));
            }
        }
        purge(&master, &volume).await.map(|()| volume)
    })?;

    let text = format!("{} on {}: purged", volume.volume, volume.host);
    finish(print::result(as_json, &json!({"purged": volume}), &visible(&text)))
}

/// The stack whose last restore has replaced this copy.
async fn find_undoing_stack(master: &Master, copy: &Volume) -> anyhow::Result<Option<String>> {
    let Some((name, _)) = copy.volume.trim_start_matches('/').rsplit_once('/') else { return Ok(None) };
    let needs_copy = |record: &StackRecord| {
        record.restore.iter().flat_map(|restore| restore.displaced_copies()).any(|(_, id)| id == copy.id)
    };
    let records = master.find_stacks(name).await.if_available()?.unwrap_or_default();
    Ok(records.into_iter().find(needs_copy).map(|record| record.name))
}

/// What may be lost with a replaced copy. `None` for other volumes, and for the leftover of a move whose data lives on.
fn describe_risk(copy: &Volume, volumes: &[Volume]) -> Option<String> {
    let Volume { id, volume, host, .. } = copy;
    if copy.is_diverged {
        return Some(format!(
            "This copy of {volume} has returned on {host} after it was replaced, and may have writes that no other copy \
             or backup has. `tepui status` says how to look at it."
        ));
    }
    let records = volumes.iter().filter_map(|other| other.record.as_ref());
    let is_only_moved = records
        .filter(|record| record.path == *volume && !record.is_lost())
        .any(|record| !record.is_restored && !record.replaces_sealed.is_empty());
    if !copy.is_kept || copy.kind != Kind::Named || is_only_moved {
        return None;
    }
    Some(format!(
        "The copy {id} of {volume} was replaced, and may have data that the volume lacks since a restore, an import or \
         a deletion."
    ))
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
    let mut rows = fetch_reservations(master, "agent_id", &volume.agent_id).await?;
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

#[cfg(test)]
mod tests {
    use model::volumes::VolumeRecord;

    use super::*;

    #[test]
    fn only_the_leftover_of_a_move_is_purged_without_a_warning() {
        let kept = Volume { volume: "/db".to_owned(), kind: Kind::Named, is_kept: true, ..Volume::default() };
        let current = |is_restored| {
            let record = VolumeRecord {
                path: "/db".to_owned(),
                replaces_sealed: vec!["old".to_owned()],
                is_restored,
                ..VolumeRecord::default()
            };
            [Volume { record: Some(record), ..Volume::default() }]
        };
        assert_eq!(describe_risk(&kept, &current(false)), None);
        assert!(describe_risk(&kept, &current(true)).unwrap().contains("was replaced"));
        assert!(describe_risk(&kept, &[]).is_some());
        let returned = Volume { is_diverged: true, ..kept };
        assert!(describe_risk(&returned, &current(false)).unwrap().contains("has returned"));
    }
}
