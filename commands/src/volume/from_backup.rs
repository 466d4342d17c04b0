//! `tepui volume restore --backup`: restores a volume in place, on another agent, or as a copy.

use std::collections::{BTreeMap, BTreeSet};

use anyhow::{Context as _, bail, ensure};
use api::PathId;
use client::Volumes;
use command_line::flags::Flags;
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use model::overview::VolumeState;
use model::volumes::backups::BackupStatus;
use model::volumes::operations::Source;
use model::volumes::transfers::{Backup, VolumeRef};
use serde_json::{Value, json};

use super::backups::age;
use super::follow::Interrupted;
use super::lookup::{Host, choose};
use super::session::{Session, confirm, with_session};
use super::switch::Switch;
use super::users::group_of;
use super::{Volume, is_below, paths_for};

pub(super) struct Request<'a> {
    pub volume: &'a str,
    pub backup: &'a str,
    pub to: Option<&'a str>,
    pub copy: Option<&'a str>,
    pub app: Option<PathId>,
    pub instance: Option<&'a str>,
    pub is_confirmed: bool,
}

#[derive(Debug, thiserror::Error)]
#[error("{0} has no backups")]
struct NoBackups(VolumeRef);

pub(super) fn run(flags: &Flags, request: &Request<'_>) -> CommandResult {
    let as_json = flags.json()?;
    let (volume, to, id) = with_session(flags, async |session| Box::pin(restore(session, request)).await)?;
    let (result, text) = describe(&volume, &to, &id);
    finish(print::result(as_json, &json!({"restored": result}), &text))
}

fn describe(volume: &VolumeRef, to: &Host, id: &str) -> (Value, String) {
    let result = json!({"volume": volume.name, "agent_id": to.id, "host": to.name, "backup": id});
    (result, visible(&format!("{volume} on {}: restored from {id:.8}", to.name)))
}

/// Leaves out the backups of other hosts' copies. Fails if the volume was recreated, so that "latest" is ambiguous.
fn keep_own(backups: &mut Vec<Backup>, volumes: &[Volume], current: &Volume) -> anyhow::Result<()> {
    let others = volumes.iter().filter(|volume| volume.volume == current.volume && volume.id != current.id);
    let copies: Vec<&String> = others.map(Volume::copy).collect();
    backups.retain(|backup| !copies.contains(&&backup.copy));
    let Some(record) = &current.record else { return Ok(()) };
    let is_of_current_copy =
        |backup: &Backup| backup.copy == record.id || record.replaces.contains(&backup.copy);
    if !backups.iter().any(is_of_current_copy) || record.is_only_backed_up() {
        return Ok(());
    }
    let describe = |backup: &Backup| {
        format!(
            "--backup={:.8} ({}, {} old)",
            backup.id,
            print::bytes(backup.bytes),
            age(backup.time_ms / 1000)
        )
    };
    // A restore has already chosen among the earlier backups. Later backups of another copy still count: they are of a
    // copy that a restored cluster doesn't know.
    let is_settled = record.is_restored && backups.last().is_some_and(is_of_current_copy);
    let other_history = if is_settled {
        None
    } else {
        backups.iter().rfind(|backup| !is_of_current_copy(backup)).map(describe)
    };
    backups.retain(is_of_current_copy);
    if let Some((other_history, latest)) = other_history.zip(backups.last()) {
        bail!(
            "the backups of {} have two histories, since it was created again; give {} for this copy's data, or \
             {other_history} for that of the other one",
            current.reference(),
            describe(latest)
        );
    }
    Ok(())
}

/// The source for restoring a backup. `names` has the volume under which each backup was made, by backup id.
fn source(names: &BTreeMap<String, VolumeRef>, backup: &Backup) -> Source {
    Source::Backup { from: names[&backup.id].clone(), id: backup.id.clone() }
}

/// The names of the volumes at or below a path that are gone. For a persistent instance with backups,
/// the list has only one of its volumes.
async fn find_missing(session: &Session<'_>, target: &str) -> anyhow::Result<Vec<String>> {
    let paths = paths_for(&session.master(), target).await;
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
        let state_of =
            |id: &str| app.volumes.iter().find(|row| row.persistence_id == id).map(|row| row.state);
        let live =
            app.volumes.iter().filter(|row| ![VolumeState::Lost, VolumeState::Replaced].contains(&row.state));
        let live = live.map(|row| &row.instance).collect::<BTreeSet<_>>().len() as u64;
        let lacking = session.marathon.app(&PathId::new(&app.id)).await?.instances.saturating_sub(live);
        let mut seen = BTreeSet::new();
        let awaited = statuses.iter().filter(|BackupStatus { volume, history, .. }| {
            let is_gone =
                state_of(&volume.name).map_or(history.is_foreign, |state| state == VolumeState::Lost);
            let instance = volume.instance().filter(|(owner, _)| *owner == app.id);
            is_gone
                && !history.is_replaced
                && !history.is_given_up
                && instance.is_some_and(|(_, uuid)| seen.insert(uuid.to_owned()))
        });
        names.extend(awaited.take(usize::try_from(lacking)?).map(|status| status.volume.name.clone()));
    }
    Ok(names)
}

/// Restores the latest backups of all missing volumes at or below a path. A failure doesn't stop the others.
pub(super) fn run_for_missing(flags: &Flags, request: &Request<'_>) -> CommandResult {
    let as_json = flags.json()?;
    let restored = with_session(flags, async |session| {
        let names = Box::pin(find_missing(session, request.volume)).await?;
        ensure!(
            !names.is_empty(),
            "no volume at {} is missing; remove lost agents first",
            visible(request.volume)
        );
        session.destination(request.to, None).await?;
        confirm(
            &format!("This restores {} missing volumes, even if their hosts return.", names.len()),
            request.is_confirmed,
        )?;
        let mut restored = Vec::new();
        let mut has_failed = false;
        for name in &names {
            let volume_request =
                Request { volume: name, backup: "latest", app: None, is_confirmed: true, ..*request };
            match Box::pin(restore(session, &volume_request)).await {
                Ok(done) => restored.push(done),
                Err(error) if error.is::<Interrupted>() => return Err(error),
                Err(error) if error.is::<NoBackups>() => {
                    print::note(format_args!(
                        "warning: {error}, and stays missing until `tepui volume forget {name}`"
                    ));
                }
                Err(error) => {
                    print::note(format_args!("tepui: {error:#}"));
                    has_failed = true;
                }
            }
        }
        if has_failed || restored.is_empty() {
            restored.iter().for_each(|(volume, to, id)| print::note(describe(volume, to, id).1));
            bail!("{} of {} volumes were restored", restored.len(), names.len());
        }
        Ok(restored)
    })?;
    let (results, lines): (Vec<_>, Vec<_>) =
        restored.iter().map(|(volume, to, id)| describe(volume, to, id)).unzip();
    finish(print::result(as_json, &json!({"restored": results}), &lines.join("\n")))
}

/// Restores a backup as a new copy, or in place with the other volumes of its instance. Returns the restored volume, its
/// host and the backup's id.
async fn restore(session: &Session<'_>, request: &Request<'_>) -> anyhow::Result<(VolumeRef, Host, String)> {
    let volumes = session.volumes().await?;
    let (volume, current) = session.resolve(&volumes, request.volume).await?;
    let is_persistent = volume.path().is_none() && request.copy.is_none();
    ensure!(is_persistent || request.app.is_none(), "a named volume belongs to no app; omit the app");
    let to = session.destination(request.to, current.as_ref()).await?;
    let (mut backups, names) = session.list_with_earlier(&to.id, &volume).await?;
    if request.backup.eq_ignore_ascii_case("latest")
        && let Some(current) = &current
    {
        keep_own(&mut backups, &volumes, current)?;
    }
    ensure!(!backups.is_empty(), NoBackups(volume));
    let backup = choose(backups, &volume, request.backup)?;
    let backup_age = age(backup.time_ms / 1000);
    let size = print::bytes(backup.bytes);
    print::note(visible(&format!(
        "{volume}: the backup {:.8} is {backup_age} old, and has {size}",
        backup.id
    )));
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
        Box::pin(switch.run(vec![(copy.clone(), source(&names, &backup))])).await?;
        return Ok((copy, to, backup.id));
    }
    // An instance adopts all of its persistent volumes at once.
    let known_volumes = session
        .backups
        .statuses
        .iter()
        .map(|status| status.volume.clone())
        .chain(volumes.iter().map(Volume::reference));
    let is_sibling = |other: &VolumeRef| {
        other.role == volume.role && other.instance().is_some() && other.instance() == volume.instance()
    };
    let siblings: BTreeSet<VolumeRef> =
        known_volumes.filter(|other| *other != volume && is_sibling(other)).collect();
    let mut parts = vec![(volume.clone(), source(&names, &backup))];
    for sibling in &siblings {
        let (backups, names) = session.list_with_earlier(&to.id, sibling).await?;
        let nearest = backups.into_iter().min_by_key(|candidate| candidate.time_ms.abs_diff(backup.time_ms));
        let nearest = nearest
            .with_context(|| format!("{sibling} of the same instance has no backup; use --as=NAME"))?;
        print::note(format_args!(
            "{sibling}: restored too, from a backup that is {} old",
            age(nearest.time_ms / 1000)
        ));
        parts.push((sibling.clone(), source(&names, &nearest)));
    }
    let tied = current.iter().flat_map(|current| group_of(&volumes, current)).skip(1);
    let (restored_too, not_restored): (Vec<Volume>, Vec<Volume>) =
        tied.partition(|other| siblings.contains(&other.reference()));
    for other in not_restored {
        print::note(format_args!(
            "{}: has the same users, and is not restored by this command",
            other.reference()
        ));
    }
    let mut switch =
        Switch::plan(session, &volumes, current.into_iter().chain(restored_too).collect(), to.clone())
            .await?;
    switch.app.clone_from(&request.app);
    switch.instance = request.instance.map(str::to_owned);
    if is_persistent || switch.replaces_data() {
        confirm(&switch.consequence(), request.is_confirmed)?;
    }
    Box::pin(switch.run(parts)).await?;
    Ok((volume, to, backup.id))
}
