//! `tepui volume restore --backup`: restores a volume in place, on another agent, or as a copy.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{bail, ensure};
use api::PathId;
use client::{AppVolumes, Master, Volumes};
use command_line::flags::Flags;
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use model::overview::VolumeState;
use model::volumes::backups::BackupStatus;
use model::volumes::transfers::VolumeRef;
use serde_json::{Value, json};
use stack::logic::volumes::records::Records;
use stack::volumes::Host;
use stack::volumes::backup_list::NoBackups;
use stack::volumes::follow::Interrupted;
use stack::volumes::restore::{Choice, Restore, choose_companions, note_left_out, warn_of_different_moments};
use stack::volumes::session::RETRY_INTERVAL;
use stack::volumes::switch::Requirement;
use tokio::time::{Instant, sleep};

use super::session::{CommandSession, confirm, with_session};
use super::{images, is_below, paths_for};

const SCAN_TIMEOUT: Duration = Duration::from_secs(30);
const UNSCANNED: &str =
    "the cluster has not read its whole backup target yet; `tepui volume backups --scan` says why";

pub(super) struct Request<'a> {
    pub volume: &'a str,
    pub backup: &'a str,
    pub to: Option<&'a str>,
    pub copy: Option<&'a str>,
    pub app: Option<PathId>,
    pub instance: Option<&'a str>,
    pub is_confirmed: bool,
    /// Whether the other named volumes of the backup's set are restored too.
    pub takes_set: bool,
    pub requirement: Requirement,
}

/// A volume that has got the data of a backup.
struct Restored {
    volume: VolumeRef,
    to: Host,
    backup_id: String,
}

impl Restored {
    fn to_json(&self) -> Value {
        json!({"volume": self.volume.name, "agent_id": self.to.id, "host": self.to.name, "backup": self.backup_id})
    }

    fn describe(&self) -> String {
        visible(&format!("{} on {}: restored from {:.8}", self.volume, self.to.name, self.backup_id))
    }
}

pub(super) fn run(flags: &Flags, request: &Request<'_>) -> CommandResult {
    let as_json = flags.json()?;
    let restored = with_session(flags, async |session| {
        let choice = Box::pin(choose(session, request)).await?;
        let volumes = session.volumes().await?;
        let companions = if request.takes_set { choose_companions(&volumes, &choice) } else { Vec::new() };
        if request.copy.is_none() {
            note_left_out(&volumes, &choice, &Vec::from_iter([&choice].into_iter().chain(&companions)));
        }
        Box::pin(restore(session, request, &choice, &companions)).await
    })?;
    finish(print::result(as_json, &json!({"restored": restored.to_json()}), &restored.describe()))
}

/// Finds the backup that a request means, and tells the user about it.
async fn choose(session: &CommandSession<'_>, request: &Request<'_>) -> anyhow::Result<Choice> {
    let volumes = session.volumes().await?;
    let (volume, current) = session.resolve(&volumes, request.volume).await?;
    let is_persistent = volume.path().is_none() && request.copy.is_none();
    ensure!(is_persistent || request.app.is_none(), "a named volume belongs to no app; omit the app");

    let is_latest = request.backup.eq_ignore_ascii_case("latest");
    if let Some(record) = current.as_ref().and_then(|copy| copy.record.as_ref())
        && is_latest
        && request.copy.is_none()
    {
        Records::fetch(&session.master()).await?.require_confirmed(record)?;
    }

    let to = session.destination(request.to, current.as_ref()).await?;
    Choice::find(session, &volumes, (&volume, current.as_ref()), &to.id, request.backup).await
}

/// The names of the volumes at or below a path that are gone. For a persistent instance with backups,
/// the list has only one of its volumes.
async fn find_missing(session: &CommandSession<'_>, target: &str) -> anyhow::Result<Vec<String>> {
    let paths = paths_for(&session.master(), target).await?;
    let volumes = session.volumes().await?;
    let missing_volumes = volumes
        .iter()
        .filter(|volume| volume.state == VolumeState::Missing && is_below(&paths, &volume.volume));
    let mut names: Vec<String> = missing_volumes.map(|volume| volume.id.clone()).collect();

    let mut statuses: Vec<_> =
        session.backups.statuses.iter().filter(|status| status.history.succeeded.is_some()).collect();
    statuses.retain(|status| status.volume.instance().is_some_and(|(app, _)| is_below(&paths, &app)));
    if statuses.is_empty() {
        return Ok(names);
    }

    // Each app gets as many lost instances as it lacks, those with the newest backups first.
    statuses.sort_unstable_by_key(|status| std::cmp::Reverse(status.history.succeeded));
    for app in session.marathon.get::<Volumes>("/v2/volumes").await?.apps {
        let live =
            app.volumes.iter().filter(|row| ![VolumeState::Lost, VolumeState::Replaced].contains(&row.state));
        let live = live.map(|row| &row.instance).collect::<BTreeSet<_>>().len() as u64;
        let lacking = session.marathon.app(&PathId::new(&app.id)).await?.instances.saturating_sub(live);
        names.extend(find_lost_instances(&app, &statuses).into_iter().take(usize::try_from(lacking)?));
    }
    Ok(names)
}

/// The name of one volume for each lost instance of the app that awaits a restore, in the order of `statuses`.
fn find_lost_instances(app: &AppVolumes, statuses: &[&BackupStatus]) -> Vec<String> {
    let mut seen = BTreeSet::new();
    let mut names = Vec::new();
    for BackupStatus { volume, history, .. } in statuses {
        let Some((owner, uuid)) = volume.instance() else { continue };
        if owner != app.id || history.is_replaced || history.is_given_up {
            continue;
        }

        let is_gone = match app.volumes.iter().find(|row| row.persistence_id == volume.name) {
            Some(row) => row.state == VolumeState::Lost,
            None => history.is_foreign,
        };
        if is_gone && seen.insert(uuid) {
            names.push(volume.name.clone());
        }
    }
    names
}

/// Waits until a restored cluster has found the backups that followed its state. Returns false if that takes too long.
pub(super) async fn await_scan(master: &Master) -> anyhow::Result<bool> {
    let deadline = Instant::now() + SCAN_TIMEOUT;
    while Records::fetch(master).await?.list.awaits_scan {
        if Instant::now() > deadline {
            print::note(format_args!("warning: {UNSCANNED}"));
            return Ok(false);
        }
        sleep(RETRY_INTERVAL).await;
    }
    Ok(true)
}

/// Restores the latest backups of all missing volumes at or below a path. A failure doesn't stop the others.
pub(super) fn run_for_missing(flags: &Flags, request: &Request<'_>) -> CommandResult {
    let as_json = flags.json()?;
    // The next session then knows all that the target has.
    let is_scanned = with_session(flags, async |session| await_scan(&session.master()).await)?;

    let restored = with_session(flags, async |session| {
        let names = Box::pin(find_missing(session, request.volume)).await?;
        ensure!(
            !names.is_empty(),
            "no volume at {} is missing; if an agent is lost, remove it first",
            visible(request.volume)
        );
        session.destination(request.to, None).await?;

        confirm(
            &format!(
                "This restores {} missing volumes, even if their hosts return with later writes.",
                names.len()
            ),
            request.is_confirmed,
        )?;

        let restored = Box::pin(restore_missing(session, request, &names)).await?;
        if !is_scanned {
            restored.iter().map(Restored::describe).for_each(print::note);
            bail!("more volumes may be missing: {UNSCANNED}");
        }
        Ok(restored)
    })?;

    let results: Vec<Value> = restored.iter().map(Restored::to_json).collect();
    let lines: Vec<String> = restored.iter().map(Restored::describe).collect();
    finish(print::result(as_json, &json!({"restored": results}), &lines.join("\n")))
}

/// Chooses all backups first, so that the volumes of a set stay together whatever reaches the target meanwhile.
async fn restore_missing(
    session: &CommandSession<'_>,
    request: &Request<'_>,
    names: &[String],
) -> anyhow::Result<Vec<Restored>> {
    let common = Request { backup: "latest", app: None, is_confirmed: true, takes_set: false, ..*request };
    let mut has_failed = false;
    let mut report = |error: anyhow::Error| {
        print::note(format_args!("tepui: {error:#}"));
        has_failed = true;
    };

    let mut choices = Vec::new();
    for name in names {
        match Box::pin(choose(session, &Request { volume: name, app: None, ..common })).await {
            Ok(choice) => choices.push((name, choice)),
            Err(error) if error.is::<NoBackups>() => print::note(format_args!(
                "warning: {error}, and stays missing; if its host can't return, `tepui volume forget {name}` gives it up"
            )),
            Err(error) => report(error),
        }
    }

    let volumes = session.volumes().await?;
    let chosen: Vec<&Choice> = choices.iter().map(|(_, choice)| choice).collect();
    warn_of_different_moments(&volumes, &chosen);
    for choice in &chosen {
        note_left_out(&volumes, choice, &chosen);
    }

    let mut restored = Vec::new();
    for (name, choice) in &choices {
        match Box::pin(restore(session, &Request { volume: name, app: None, ..common }, choice, &[])).await {
            Ok(done) => restored.push(done),
            Err(error) if error.is::<Interrupted>() => return Err(error),
            Err(error) => report(error),
        }
    }

    if has_failed || restored.is_empty() {
        restored.iter().map(Restored::describe).for_each(print::note);
        bail!("{} of {} volumes were restored", restored.len(), names.len());
    }
    Ok(restored)
}

/// Restores a backup as a new copy, or in place with `companions` and the other volumes of its instance.
async fn restore(
    session: &CommandSession<'_>,
    request: &Request<'_>,
    choice: &Choice,
    companions: &[Choice],
) -> anyhow::Result<Restored> {
    let volumes = session.volumes().await?;
    let (volume, current) = session.resolve(&volumes, request.volume).await?;
    let to = session.destination(request.to, current.as_ref()).await?;
    let backup_id = choice.backup.id.clone();
    let jobs = session.job_source()?;

    if let Some(name) = request.copy {
        let copy = match volume.path() {
            Some(path) if !name.contains('/') => {
                session.named(&format!("{}/{name}", path.directory())).await?
            }
            _ => session.named(name).await?,
        };
        Restore::as_copy(session, jobs, &volumes, choice, &copy, to.clone()).await?.run().await?;
        return Ok(Restored { volume: copy, to, backup_id });
    }

    // An earlier restore of this command may have changed the volume's copy.
    let choice = choice.clone().for_copy(current.as_ref());
    let mut restore =
        Box::pin(Restore::in_place(session, jobs, &volumes, &choice, companions, to.clone())).await?;
    let switch = &mut restore.switch;
    Box::pin(images::pull_for(switch)).await?;
    switch.requirement = request.requirement;
    switch.app.clone_from(&request.app);
    switch.instance = request.instance.map(str::to_owned);
    if volume.path().is_none() || switch.replaces_data() {
        confirm(&switch.consequence(), request.is_confirmed)?;
    }
    restore.run().await?;
    Ok(Restored { volume, to, backup_id })
}
