//! `tepui volume move`: moves a volume to another agent, with the volumes and workloads that are tied to it.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use clap::{ArgMatches, Command};
use command_line::connection::ChronosFlag;
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use model::overview::VolumeState;
use model::volumes::operations::Source;
use model::volumes::transfers::Step;
use serde_json::json;
use stack::logic::volumes::records::Records;
use stack::volumes::switch::{Requirement, Switch};
use stack::volumes::users::{group_of, workloads};
use stack::volumes::{Host, Kind, Volume, follow};

use super::delete::ChangeFlags;
use super::session::{CommandSession, with_session};
use super::{images, volume_argument, volume_of};
use crate::agents;

model::flags! {
    pub struct MoveFlags {
        /// Has no effect: a move never goes through the backup target.
        direct: bool,
        chronos: ChronosFlag,
        change: ChangeFlags,
    }
}

pub(super) const FLAGS: FlagSet = FlagSet::of::<MoveFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Move a volume and its workloads to another agent")
        .arg(volume_argument())
        .arg(agents::agent_argument())
        .after_help(
            "Its apps run while the data is copied, and stop for what has changed meanwhile. Their other volumes move \
             too. The old copy is kept until it is purged. Ctrl-C cancels the move, and so does naming the old agent.",
        )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    // `--direct` has no effect, so its value is only validated.
    flags.typed::<MoveFlags>().direct.get()?;
    let agent = agents::agent_of(matches)?;
    let (names, to) = with_session(flags, async |session| {
        let to = session.destination(Some(agent), None).await?;
        let names = Box::pin(relocate(session, volume_of(matches), &to)).await?;
        Ok((names, to))
    })?;
    let result = json!({"moved": {"volumes": names, "agent_id": to.id, "host": to.name}});
    finish(print::result(as_json, &result, &visible(&format!("{}: now on {}", names.join(", "), to.name))))
}

/// Names the volumes that stay behind, since a rollback would wait for them.
fn note_former_volumes(volumes: &[Volume], group: &[Volume]) {
    let moved_workloads: BTreeSet<&str> = group.iter().flat_map(workloads).collect();
    let stays = |volume: &&Volume| {
        group.iter().all(|moved| moved.agent_id == volume.agent_id && moved.id != volume.id)
    };
    for record in volumes.iter().filter(stays).filter_map(|volume| volume.record.as_ref()) {
        if let Some(user) =
            record.former_workloads.iter().find(|user| moved_workloads.contains(user.as_str()))
        {
            print::note(visible(&format!(
                "{} stays on {}, because {user} no longer mounts it; move it too before a rollback",
                record.path, record.host
            )));
        }
    }
}

/// Moves a volume with those that are tied to it, and returns their names. If a move of it is under way, this follows it,
/// or cancels it if `to` is the volume's old agent.
async fn relocate(session: &CommandSession<'_>, target: &str, to: &Host) -> anyhow::Result<Vec<String>> {
    let listed = session.volumes().await?;
    // A failed move may have left a copy on the destination.
    let is_leftover = |volume: &Volume| {
        volume.agent_id == to.id
            && !volume.is_bound()
            && listed.iter().any(|other| other.volume == volume.volume && other.agent_id != to.id)
    };
    let volumes: Vec<Volume> = listed.iter().filter(|volume| !is_leftover(volume)).cloned().collect();

    let first = session.find(&volumes, target).await?;
    let group = group_of(&volumes, &first);
    let names = group.iter().map(|copy| copy.volume.clone()).collect();

    let mut running = Records::fetch(&session.master()).await?.list.operations.into_iter().flatten();
    match running.find(|operation| operation.plan.is_move() && operation.concerns(&first.volume)) {
        Some(running) if running.plan.agent_id == to.id && running.failure.is_none() => {
            print::note(visible(&format!("following {running}")));
            return follow::run(session, &running.plan, async || Ok(())).await.map(|()| names);
        }
        Some(running) if first.agent_id == to.id => {
            print::note(visible(&format!("cancelling {running}")));
            return follow::cancel(session, &running.plan).await.map(|()| names);
        }
        _ => {}
    }

    group.iter().try_for_each(Volume::require_present)?;
    ensure!(
        first.state != VolumeState::Replaced,
        "its app no longer uses {}; see `tepui volume list`",
        first.reference()
    );

    if first.agent_id == to.id {
        // The volumes are on the destination already, but an earlier client may have left them sealed.
        for copy in &group {
            session.step(&copy.agent_id, &copy.reference(), Step::Unseal).await?;
        }
        return Ok(names);
    }

    ensure!(
        first.kind == Kind::Named || first.app.is_some(),
        "{} belongs to no app; use `tepui volume export`",
        first.reference()
    );
    note_former_volumes(&volumes, &group);

    let sources = group.iter().map(|copy| (copy.reference(), Source::OldCopy)).collect();
    let bytes = group.iter().filter_map(|copy| copy.used_bytes).sum();
    let mut switch = Switch::plan(session, session.job_source()?, &volumes, group, to.clone()).await?;
    switch.requirement = Requirement::AsBefore;
    Box::pin(images::pull_for(&switch)).await?;
    let checked = session.step(&to.id, &first.reference(), Step::CheckRoom { bytes }).await;
    checked.with_context(|| format!("{} can't take the data", visible(&to.name)))?;
    Box::pin(switch.run(sources)).await?;
    Ok(names)
}
