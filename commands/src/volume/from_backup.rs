//! `tepui volume restore --backup`: restores a volume in place, on another agent, or as a copy.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use api::PathId;
use client::{AppVolumes, Volumes};
use command_line::flags::Flags;
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use model::overview::VolumeState;
use model::volumes::backups::BackupStatus;
use model::volumes::operations::Source;
use model::volumes::transfers::{Backup, Companion, VolumeRef};
use serde_json::{Value, json};
use stack::logic::volumes::records::Records;
use tokio::time::{Instant, sleep};

use super::backup_list::{BackupList, NoBackups};
use super::backups::age;
use super::follow::Interrupted;
use super::lookup::Host;
use super::session::{RETRY_INTERVAL, Session, confirm, with_session};
use super::switch::Switch;
use super::users::{group_of, workloads};
use super::{Volume, is_below, paths_for};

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
}

/// The backup that a volume gets.
struct Choice {
    volume: VolumeRef,
    /// The volume's name in the backup.
    from: VolumeRef,
    backup: Backup,
    /// The id of the copy that gets replaced, if the volume has one.
    copy_id: Option<String>,
}

impl Choice {
    fn of(list: &BackupList, backup: Backup) -> Choice {
        Choice { volume: list.volume.clone(), from: list.name_in(&backup).clone(), backup, copy_id: None }
    }

    fn current<'a>(&self, volumes: &'a [Volume]) -> Option<&'a Volume> {
        volumes.iter().find(|volume| Some(&volume.id) == self.copy_id.as_ref())
    }

    fn source(&self) -> Source {
        Source::Backup { from: self.from.clone(), id: self.backup.id.clone() }
    }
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
        for Choice { volume, backup, .. } in &companions {
            print::note(format_args!("{volume}: restored too, from {:.8} of the same moment", backup.id));
        }
        if request.copy.is_none() {
            note_left_out(&volumes, &choice, &Vec::from_iter([&choice].into_iter().chain(&companions)));
        }
        Box::pin(restore(session, request, &choice, &companions)).await
    })?;
    finish(print::result(as_json, &json!({"restored": restored.to_json()}), &restored.describe()))
}

/// Finds the backup that a request means, and tells the user about it.
async fn choose(session: &Session<'_>, request: &Request<'_>) -> anyhow::Result<Choice> {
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
    let list = session.list_with_earlier(&to.id, &volume).await?;
    let backup = list.choose(request.backup, current.as_ref(), &volumes)?;

    let backup_age = age(backup.time_ms / 1000);
    let size = print::bytes(backup.bytes);
    print::note(visible(&format!(
        "{volume}: the backup {:.8} is {backup_age} old, and has {size}",
        backup.id
    )));
    if let Some(newer) = find_newer_stray(&session.backups.statuses, &volume) {
        print::note(format_args!(
            "{volume}: the app's volume {newer} has a later backup; `--missing` takes the latest ones"
        ));
    }
    for remark in list.remarks_on(&backup, is_latest) {
        print::note(remark);
    }

    Ok(Choice { copy_id: current.map(|copy| copy.id), ..Choice::of(&list, backup) })
}

/// A later volume of the same app, if only the target knows both. Nothing tells whether it has replaced this one.
fn find_newer_stray<'a>(statuses: &'a [BackupStatus], volume: &VolumeRef) -> Option<&'a VolumeRef> {
    let strays = || statuses.iter().filter(|status| status.history.is_foreign && !status.history.is_replaced);
    let backed_up = strays().find(|status| status.volume == *volume)?.history.succeeded;
    let app = VolumeRef::app_of(&volume.name);
    let others = strays()
        .filter(|other| VolumeRef::app_of(&other.volume.name) == app && !are_siblings(volume, &other.volume));
    let newest = others.max_by_key(|other| other.history.succeeded)?;
    (newest.history.succeeded > backed_up).then_some(&newest.volume)
}

/// The backups of the other named volumes in a set. A volume that was deleted since stays so.
fn choose_companions(volumes: &[Volume], choice: &Choice) -> Vec<Choice> {
    let agent = choice.current(volumes).map(|copy| &copy.agent_id);
    let choose = |Companion { volume, id }: &Companion| {
        let copies = volumes.iter().filter(|copy| copy.record.is_some() && copy.reference() == *volume);
        let current = copies.max_by_key(|copy| (copy.is_bound(), Some(&copy.agent_id) == agent))?;
        let backup = Backup { id: id.clone(), ..choice.backup.clone() };
        Some(Choice {
            volume: volume.clone(),
            from: volume.clone(),
            backup,
            copy_id: Some(current.id.clone()),
        })
    };
    choice.backup.companions.iter().filter_map(choose).collect()
}

/// Whether two volumes belong to one instance, which adopts all of its persistent volumes at once.
fn are_siblings(volume: &VolumeRef, other: &VolumeRef) -> bool {
    other.role == volume.role && other.instance().is_some() && other.instance() == volume.instance()
}

/// Names the volumes that belong with a restored one, but keep their data. `chosen` are all that the command restores.
fn note_left_out(volumes: &[Volume], choice: &Choice, chosen: &[&Choice]) {
    let is_restored = |other: &VolumeRef| {
        chosen.iter().any(|choice| {
            [&choice.volume, &choice.from].into_iter().any(|name| name == other || are_siblings(name, other))
        })
    };
    let companions = &choice.backup.companions;

    // The other instances of an app share a set, but no data.
    let is_related = |other: &VolumeRef| other.path().is_some() || choice.from.path().is_some();
    let left_out = companions
        .iter()
        .map(|companion| &companion.volume)
        .filter(|other| is_related(other) && !is_restored(other));
    let left_out: Vec<String> = left_out.map(VolumeRef::to_string).collect();
    if !left_out.is_empty() {
        print::note(format_args!(
            "warning: this doesn't restore {}, from the same set. Volumes of different moments can break a database; \
             `tepui volume restore {} --backup={:.8} --whole_set` restores the named ones together",
            left_out.join(", "),
            choice.volume,
            choice.backup.id
        ));
    }

    let Some(current) = choice.current(volumes) else { return };
    for other in group_of(volumes, current).iter().map(Volume::reference) {
        if !is_restored(&other) && companions.iter().all(|companion| companion.volume != other) {
            print::note(format_args!("{other}: has the same users, and is not restored by this command"));
        }
    }
}

/// Warns about volumes of one workload or one set whose latest backups are of different moments.
fn warn_of_different_moments(volumes: &[Volume], chosen: &[&Choice]) {
    let users = |choice: &Choice| choice.current(volumes).map(workloads).unwrap_or_default();
    let was_with = |choice: &Choice, other: &Choice| {
        other.from.path().is_some()
            && choice.backup.companions.iter().any(|companion| companion.volume == other.from)
    };
    for (index, choice) in chosen.iter().enumerate() {
        let is_apart = |other: &&&Choice| {
            let is_tied = !users(other).is_disjoint(&users(choice))
                || was_with(choice, other)
                || was_with(other, choice);
            is_tied && other.backup.time_ms != choice.backup.time_ms
        };
        if let Some(other) = chosen[..index].iter().find(is_apart) {
            print::note(format_args!(
                "warning: {} and {} have the same users, but their last backups are of different moments; a schedule that \
                 covers both saves them together",
                other.volume, choice.volume
            ));
        }
    }
}

/// The names of the volumes at or below a path that are gone. For a persistent instance with backups,
/// the list has only one of its volumes.
async fn find_missing(session: &Session<'_>, target: &str) -> anyhow::Result<Vec<String>> {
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
async fn await_scan(session: &Session<'_>) -> anyhow::Result<bool> {
    let deadline = Instant::now() + SCAN_TIMEOUT;
    while Records::fetch(&session.master()).await?.list.awaits_scan {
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
    let is_scanned = with_session(flags, async |session| await_scan(session).await)?;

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
    session: &Session<'_>,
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

/// The backup of another volume of the same instance: that of the same set, or else the nearest one.
async fn choose_sibling(
    session: &Session<'_>,
    to: &Host,
    sibling: &VolumeRef,
    first: &Backup,
) -> anyhow::Result<Choice> {
    let list = session.list_with_earlier(&to.id, sibling).await?;
    let companion =
        list.all().find(|backup| first.companions.iter().any(|companion| companion.id == backup.id));
    let nearest = || list.complete.iter().min_by_key(|backup| backup.time_ms.abs_diff(first.time_ms));
    let backup = companion.or_else(nearest);
    let backup =
        backup.with_context(|| format!("{sibling} of the same instance has no backup; use --as=NAME"))?;
    let moment = if backup.time_ms == first.time_ms { "" } else { ", and of another moment" };
    print::note(format_args!(
        "{sibling}: restored too, from a backup that is {} old{moment}",
        age(backup.time_ms / 1000)
    ));
    Ok(Choice::of(&list, backup.clone()))
}

/// Restores a backup as a new copy, or in place with `companions` and the other volumes of its instance.
async fn restore(
    session: &Session<'_>,
    request: &Request<'_>,
    choice: &Choice,
    companions: &[Choice],
) -> anyhow::Result<Restored> {
    let volumes = session.volumes().await?;
    let (volume, current) = session.resolve(&volumes, request.volume).await?;
    let to = session.destination(request.to, current.as_ref()).await?;
    let backup_id = choice.backup.id.clone();

    if let Some(name) = request.copy {
        let copy = match volume.path() {
            Some(path) if !name.contains('/') => {
                session.named(&format!("{}/{name}", path.directory())).await?
            }
            _ => session.named(name).await?,
        };
        ensure!(
            volumes.iter().all(|existing| existing.volume != copy.name),
            "{copy} exists; choose another name"
        );

        let switch = Switch::plan(session, &volumes, Vec::new(), to.clone()).await?;
        Box::pin(switch.run(vec![(copy.clone(), choice.source())])).await?;
        return Ok(Restored { volume: copy, to, backup_id });
    }

    let backed_up = session.backups.statuses.iter().map(|status| status.volume.clone());
    let known_volumes = backed_up.chain(volumes.iter().map(Volume::reference));
    let siblings: BTreeSet<VolumeRef> =
        known_volumes.filter(|other| *other != volume && are_siblings(&volume, other)).collect();
    let mut parts = vec![(volume.clone(), choice.source())];
    for sibling in &siblings {
        let sibling_choice = Box::pin(choose_sibling(session, &to, sibling, &choice.backup)).await?;
        parts.push((sibling.clone(), sibling_choice.source()));
    }

    let mut replaced: Vec<Volume> = current.iter().flat_map(|current| group_of(&volumes, current)).collect();
    replaced.retain(|copy| copy.reference() == volume || siblings.contains(&copy.reference()));
    for companion in companions {
        parts.push((companion.volume.clone(), companion.source()));
        replaced.extend(companion.current(&volumes).cloned());
    }

    let mut switch = Switch::plan(session, &volumes, replaced, to.clone()).await?;
    switch.app.clone_from(&request.app);
    switch.instance = request.instance.map(str::to_owned);
    if volume.path().is_none() || switch.replaces_data() {
        confirm(&switch.consequence(), request.is_confirmed)?;
    }
    Box::pin(switch.run(parts)).await?;
    Ok(Restored { volume, to, backup_id })
}
