//! `tepui volume purge`: deletes the data of a trashed or orphaned volume at once.

use std::process::ExitCode;

use anyhow::{Context as _, bail};
use clap::{ArgMatches, Command};
use marathon::logic::RESERVATION_LABEL;
use serde_json::json;
use wire::query::encode;

use super::{
    ORPHANED, TRASHED, Volume, change_trash, fetch_all, fetch_trash, find, label, volume_argument, volume_of,
};
use crate::api::{self, text};
use crate::commands::app::client::{Marathon, MarathonFlag};
use crate::commands::reservation::{self, release::release};
use crate::commands::task::{Cluster, with_cluster};
use crate::context::{CommandResult, failed};
use crate::flags::{FlagSet, Flags};
use crate::print::{self, visible};

model::flags! {
    pub struct PurgeFlags {
        master: api::MasterFlag,
        marathon: MarathonFlag,
        json: api::JsonFlag,
        connection: api::ConnectionFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<PurgeFlags>();

pub(super) fn describe(command: Command) -> Command {
    command.about("Delete the data of a trashed or orphaned volume for good").arg(volume_argument())
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let marathon = Marathon::from_flags(flags)?;
    let as_json = flags.json()?;
    let volume = with_cluster(flags, async |cluster| {
        let volume = find(&fetch_all(&cluster, &marathon).await?, volume_of(matches))?.clone();
        purge(&cluster, &volume).await.map(|()| volume)
    })?;
    let text = format!("{} on {}: purged", volume.volume, volume.host);
    print::result(as_json, &json!({"purged": volume.to_json()}), &visible(&text)).map_err(failed)?;
    Ok(ExitCode::SUCCESS)
}

async fn purge(cluster: &Cluster, volume: &Volume) -> anyhow::Result<()> {
    let agent = api::agent(&cluster.http, &cluster.master, &volume.agent_id).await?;
    let name = visible(&volume.volume);
    let id = match (volume.state.as_str(), &volume.app) {
        (TRASHED, _) => volume.id.clone(),
        (ORPHANED, _) => {
            release_orphan(cluster, volume).await?;
            let entries = fetch_trash(&agent).await?;
            let entry = entries
                .iter()
                .rev()
                .find(|entry| entry["volume"] == *volume.volume && entry["is_restored"] != true);
            let entry = entry.with_context(|| {
                format!("{name} is destroyed, but not in the trash; see `tepui volume list`")
            })?;
            text(entry, "id").to_owned()
        }
        (_, Some(app)) => bail!("{name} belongs to {}; `tepui app wipe` moves it to the trash", visible(app)),
        (_, None) => {
            bail!("{name} is neither trashed nor orphaned; `tepui reservation release` moves it to the trash")
        }
    };
    change_trash(&agent, &format!("action=purge&id={}", encode(&id))).await
}

/// Destroys an orphan, and with the last volume of its reservation releases the other resources.
async fn release_orphan(cluster: &Cluster, volume: &Volume) -> anyhow::Result<()> {
    release(cluster, &volume.id, true).await?;
    let mut rows = reservation::fetch(cluster, "agent_id", &volume.agent_id).await?;
    rows.retain(|row| label(row, RESERVATION_LABEL) == volume.reservation.as_deref());
    if rows.iter().all(|row| row.volume.is_none()) {
        for row in rows {
            // Marathon releases them, too, and may be first.
            if let Err(error) = release(cluster, &row.id, false).await {
                tracing::debug!("{error:#}");
            }
        }
    }
    Ok(())
}
