//! `tepui volume forget`: gives up a volume whose data is out of reach, or the writes that a reverted one lacks.

use anyhow::Context as _;
use clap::{ArgMatches, Command};
use command_line::connection::{Connection, with_master};
use command_line::flags::Flags;
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use model::overview::VolumeState;
use model::volumes::transfers::Step;
use serde_json::json;
use stack::volumes::Volume;
use stack::volumes::listing::fetch_all;

use super::session::{CommandSession, with_session};
use super::{find, volume_argument, volume_of};

pub(super) use super::delete::CHANGE_FLAGS as FLAGS;

const ACCEPTED: &str = "its workloads go on with the older data";

pub(super) fn describe(command: Command) -> Command {
    command
        .about(
            "Give up lost data: a missing or unreachable volume starts empty, a reverted one stays as it is",
        )
        .arg(volume_argument())
        .after_help(
            "No data is deleted. If the old volume returns, `tepui volume list` shows it beside the new one. \
             The last backup from before a revert stays too.",
        )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let marathon = Connection::new(flags).marathon()?;
    let as_json = flags.json()?;
    // A `#` marks the id of a persistent volume.
    if volume_of(matches).contains('#') {
        return forget_persistent(flags, volume_of(matches));
    }

    let volume = with_master(flags, async |master| {
        let volumes = fetch_all(&master, &marathon).await?;
        let volume = find(flags, &master, &volumes, volume_of(matches), |volume| {
            volume.is_reverted || [VolumeState::Missing, VolumeState::Unreachable].contains(&volume.state)
        })
        .await?;
        if volume.is_reverted {
            accept(&CommandSession::open(flags).await?, volume).await?;
            return Ok(volume.clone());
        }

        let record = volume.record.as_ref().with_context(|| {
            format!(
                "{} is a trashed or persistent volume; see `tepui volume purge` and `tepui app wipe`",
                visible(&volume.volume)
            )
        })?;

        stack::read::named_volumes::await_copies(&master, &record.path).await?;
        stack::rollout::volumes::forget(&master, record).await?;
        Ok(volume.clone())
    })?;

    let outcome = if volume.is_reverted {
        ACCEPTED
    } else {
        "forgotten; its next use, or `tepui apply` for a stack, starts over"
    };
    let text = format!("{} on {}: {outcome}", volume.volume, volume.host);
    finish(print::result(as_json, &json!({"forgotten": volume}), &visible(&text)))
}

/// Makes the data of a reverted volume count as current.
async fn accept(session: &CommandSession<'_>, volume: &Volume) -> anyhow::Result<()> {
    volume.require_present()?;
    Box::pin(session.step(&volume.agent_id, &volume.reference(), Step::Accept)).await.map(drop)
}

/// Lets an app start on a reverted persistent volume, or without one that is gone and has backups. Those stay.
fn forget_persistent(flags: &Flags, id: &str) -> CommandResult {
    let as_json = flags.json()?;
    let outcome = with_session(flags, async |session| {
        let volumes = session.volumes().await?;
        if let Some(reverted) = volumes.iter().find(|volume| volume.volume == id && volume.is_reverted) {
            return accept(session, reverted).await.map(|()| ACCEPTED);
        }

        let exists = volumes.iter().any(|volume| volume.volume == id);
        let status = session.backups.statuses.iter().find(|status| status.volume.name == id && !exists);
        let status = status.with_context(|| {
            format!(
                "{} is not a lost volume with backups; see `tepui volume purge` and `tepui app wipe`",
                visible(id)
            )
        })?;
        let instance = status.volume.instance();
        for sibling in session.backups.statuses.iter().filter(|other| other.volume.instance() == instance) {
            session.post(json!({"give_up": sibling.volume})).await?;
        }
        Ok("forgotten; its instance starts over with empty volumes")
    })?;
    let text = format!("{id}: {outcome}");
    finish(print::result(as_json, &json!({"forgotten": {"volume": id}}), &visible(&text)))
}
