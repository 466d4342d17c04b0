//! `tepui volume move`: moves a volume to another agent, with the volumes and workloads that are tied to it.

use anyhow::{Context as _, anyhow, ensure};
use clap::{ArgMatches, Command};
use command_line::connection::ChronosFlag;
use command_line::flags::{FlagSet, Flags};
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use hyper::body::Bytes;
use model::volumes::transfers::{Step, Transfer};
use serde_json::json;

use super::delete::ChangeFlags;
use super::jobs::Jobs;
use super::lookup::Host;
use super::session::{Meter, Session, transfer, with_session};
use super::switch::{Staged, Switch};
use super::users::{Users, group_of};
use super::{Kind, REPLACED, Volume, volume_argument, volume_of};
use crate::agents;

model::flags! {
    pub struct MoveFlags {
        /// Send the data through this command even if the cluster has a backup target.
        direct: bool,
        chronos: ChronosFlag,
        change: ChangeFlags,
    }
}

const DIRECT_HINT: &str = " (with --direct, a move needs no backup target)";
pub(super) const FLAGS: FlagSet = FlagSet::of::<MoveFlags>();

pub(super) fn describe(command: Command) -> Command {
    command
        .about("Move a volume and its workloads to another agent")
        .arg(volume_argument())
        .arg(agents::agent_argument())
        .after_help(
            "Its apps are stopped meanwhile, and their other volumes move too. The old copy is kept until it is purged. \
             Repeat an interrupted move to resume it, or name the volume's old agent to cancel it.",
        )
}

pub(super) fn run(flags: &Flags, matches: &ArgMatches) -> CommandResult {
    let as_json = flags.json()?;
    let is_direct = flags.typed::<MoveFlags>().direct.get()?;
    let agent = agents::agent_of(matches)?;
    let (names, to) = with_session(flags, async |session| {
        let to = session.destination(Some(agent), None).await?;
        let names = Box::pin(relocate(session, volume_of(matches), &to, is_direct)).await?;
        Ok((names, to))
    })?;
    let result = json!({"moved": {"volumes": names, "agent_id": to.id, "host": to.name}});
    finish(print::result(as_json, &result, &visible(&format!("{}: now on {}", names.join(", "), to.name))))
}

async fn relocate(
    session: &Session<'_>,
    wanted: &str,
    to: &Host,
    is_direct: bool,
) -> anyhow::Result<Vec<String>> {
    let listed = session.volumes().await?;
    // An interrupted move may have left a copy there.
    let is_leftover = |one: &Volume| {
        one.agent_id == to.id
            && !one.is_bound()
            && listed.iter().any(|it| it.volume == one.volume && it.agent_id != to.id)
    };
    let all: Vec<Volume> = listed.iter().filter(|one| !is_leftover(one)).cloned().collect();
    let first = session.find(&all, wanted).await?;
    let mut group = group_of(&all, &first);
    group.iter().try_for_each(Volume::require_present)?;
    let names = group.iter().map(|one| one.volume.clone()).collect();
    if first.state == REPLACED {
        // An interrupted move has got this far. The app's named volumes may still have to follow.
        let is_successor =
            |one: &&Volume| one.app == first.app && one.agent_id == to.id && one.state != REPLACED;
        let successor = all.iter().find(is_successor).with_context(|| {
            format!("its app no longer uses {}; see `tepui volume list`", first.reference())
        })?;
        group = group_of(&all, group.get(1).unwrap_or(successor));
    }
    if group[0].agent_id == to.id {
        for copy in &group {
            session.step(&copy.agent_id, &copy.reference(), Step::Unseal).await?;
        }
        Users::of(&session.marathon, &group).await?.start(Some(to.name.as_str())).await?;
        Jobs::of(session.flags, &group, &all).await?.repin(&to.name).await?;
        return Ok(names);
    }
    ensure!(
        first.kind == Kind::Named || first.app.is_some(),
        "{} belongs to no app; use `tepui volume export`",
        first.reference()
    );
    let uses_target = session.backups.target.is_some() && !is_direct;
    let switch = Switch::plan(session, &all, group, to.clone()).await?;
    // An old agent, a broken target or a full disk should show before anything stops.
    for (agent, host) in [(&first.agent_id, &first.host), (&to.id, &to.name)] {
        let probe = if uses_target { Step::List } else { Step::Cancel };
        let hint = if uses_target { DIRECT_HINT } else { "" };
        let probed = session.step(agent, &first.reference(), probe).await;
        probed.map_err(|why| anyhow!("{}: {why:#}{hint}", visible(host)))?;
    }
    // The data that an interrupted move has staged would count twice.
    if !first.record.as_ref().is_some_and(|record| record.is_sealed) {
        let bytes = switch.old.iter().filter_map(|copy| copy.used_bytes).sum();
        let checked = session.step(&to.id, &first.reference(), Step::CheckRoom { bytes }).await;
        checked.with_context(|| format!("{} can't take the data", visible(&to.name)))?;
    }
    let staged = switch.or_undo(Box::pin(stage(&switch, uses_target)).await).await?;
    Box::pin(switch.finish(&staged)).await?;
    Ok(names)
}

async fn stage(switch: &Switch<'_>, uses_target: bool) -> anyhow::Result<Vec<Staged>> {
    let session = switch.session;
    // So a job is resumed only if nothing was written since it began.
    let token = switch.stop().await?;
    let job = format!("move-{token}-{uses_target}");
    let mut staged = Vec::new();
    for copy in &switch.old {
        let volume = copy.reference();
        let source = |step| transfer(&copy.agent_id, &volume, &job, step);
        let destination = |step| transfer(&switch.to.id, &volume, &job, step);
        let run = if uses_target {
            let backup = Box::pin(last_backup(session, &source(Step::Backup)?)).await?;
            session.complete(&destination(Step::Fetch { from: volume.clone(), backup })?).await?.run
        } else {
            let export = source(Step::Export)?;
            let import = destination(Step::Import)?;
            let piped = Box::pin(pipe(session, &export, &import)).await;
            if piped.is_err() {
                session.cancel(&export).await;
                session.cancel(&import).await;
            }
            piped?
        };
        staged.push(Staged { volume, run });
    }
    ensure!(switch.seal().await? == token, "another command has cancelled the move");
    Ok(staged)
}

/// The id of a backup of the sealed volume. An interrupted move may have made it already.
async fn last_backup(session: &Session<'_>, backup: &Transfer) -> anyhow::Result<String> {
    let find = async || {
        let all = session.list(&backup.agent_id, &backup.volume).await?;
        // The master adds a prefix to the names of clients' jobs.
        anyhow::Ok(all.into_iter().find(|one| one.job.ends_with(&backup.job)).map(|one| one.id))
    };
    if let Some(id) = find().await? {
        return Ok(id);
    }
    session.complete(backup).await.map_err(|why| anyhow!("{why:#}{DIRECT_HINT}"))?;
    find().await?.context("the target doesn't list the new backup; repeat the command")
}

/// Feeds an export into an import, and returns the run of the latter.
async fn pipe(session: &Session<'_>, export: &Transfer, import: &Transfer) -> anyhow::Result<String> {
    let mut to = session.poll(import).await?;
    if to.outcome.is_some() {
        return Ok(to.run);
    }
    // Either both resume, or both start over.
    if to.is_new {
        session.cancel(export).await;
    }
    let from = session.poll(export).await?;
    if from.is_new && !to.is_new {
        session.cancel(import).await;
        to = session.poll(import).await?;
    }
    let total = session.poll(export).await?.total;
    let mut meter = Meter::new(&export.volume);
    let mut offset = to.bytes;
    loop {
        let chunk = session.chunk(export, &from.run, offset, Bytes::new()).await?;
        let length = chunk.len() as u64;
        session.chunk(import, &to.run, offset, chunk).await?;
        if length == 0 {
            drop(meter);
            return Ok(session.complete(import).await?.run);
        }
        offset += length;
        meter.show(offset, total);
    }
}
