//! `tepui volume restore --backup`: restores a volume in place, on another agent, or as a copy.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use api::PathId;
use command_line::flags::Flags;
use command_line::invocation::{CommandResult, finish};
use command_line::print::{self, visible};
use model::CollectTree as _;
use model::volumes::transfers::{Backup, Step, VolumeRef};
use serde_json::json;

use super::Volume;
use super::backups::age;
use super::lookup::{Host, choose};
use super::session::{Session, confirm, transfer, with_session};
use super::switch::{Staged, Switch};
use super::users::group_of;

pub(super) struct Request<'a> {
    pub volume: &'a str,
    pub backup: &'a str,
    pub to: Option<&'a str>,
    pub copy: Option<&'a str>,
    pub app: Option<PathId>,
    pub instance: Option<&'a str>,
    pub is_confirmed: bool,
}

pub(super) fn run(flags: &Flags, request: &Request<'_>) -> CommandResult {
    let as_json = flags.json()?;
    let (volume, to, id) = with_session(flags, async |session| Box::pin(restore(session, request)).await)?;
    let result =
        json!({"restored": {"volume": volume.name, "agent_id": to.id, "host": to.name, "backup": id}});
    finish(print::result(
        as_json,
        &result,
        &visible(&format!("{volume} on {}: restored from {id:.8}", to.name)),
    ))
}

/// Leaves out the backups of other hosts' copies.
fn keep_own(backups: &mut Vec<Backup>, all: &[Volume], current: &Volume) -> anyhow::Result<()> {
    let others = all.iter().filter(|one| one.volume == current.volume && one.id != current.id);
    let copies: Vec<&String> = others.map(Volume::copy).collect();
    backups.retain(|backup| !copies.contains(&&backup.copy));
    let Some(record) = &current.record else { return Ok(()) };
    let is_own = |backup: &Backup| backup.copy == record.id || record.replaces.contains(&backup.copy);
    if backups.iter().any(is_own) {
        if let Some(earlier) = backups.iter().rfind(|backup| !is_own(backup)) {
            let hint = visible(&format!(
                "{} was created again; --backup={:.8} has the data from before that ({}, {} old)",
                current.volume,
                earlier.id,
                print::bytes(earlier.bytes),
                age(earlier.time_ms / 1000)
            ));
            ensure!(
                backups.iter().any(|one| is_own(one) && one.bytes > 0),
                "the latest backup is empty: {hint}"
            );
            print::note(format_args!("warning: {hint}"));
        }
        backups.retain(is_own);
    }
    Ok(())
}

/// Requires a choice if the lost volume's app has several instances, and none of them lacks volumes.
async fn require_instance(session: &Session<'_>, all: &[Volume], app: &str) -> anyhow::Result<()> {
    let live = all.iter().filter(|one| one.app.as_deref() == Some(app) && one.state == "in use");
    let choices: BTreeSet<String> = live
        .filter_map(|one| Some(visible(&format!("--instance={} (on {})", one.instance.as_ref()?, one.host))))
        .collect_tree();
    ensure!(
        choices.len() < 2
            || (choices.len() as u64) < session.marathon.app(&PathId::new(app)).await?.instances,
        "{} has several instances; choose the one whose data is replaced, usually the newest in `tepui app show`: {}",
        visible(app),
        Vec::from_iter(choices).join(", ")
    );
    Ok(())
}

async fn fetch(
    session: &Session<'_>,
    to: &Host,
    from: &VolumeRef,
    backup: &Backup,
    into: &VolumeRef,
) -> anyhow::Result<Staged> {
    let step = Step::Fetch { from: from.clone(), backup: backup.id.clone() };
    let run = session.complete(&transfer(&to.id, into, "restore", step)?).await?.run;
    Ok(Staged { volume: into.clone(), run })
}

async fn restore(session: &Session<'_>, request: &Request<'_>) -> anyhow::Result<(VolumeRef, Host, String)> {
    let all = session.volumes().await?;
    let (volume, current) = session.resolve(&all, request.volume).await?;
    let is_persistent = volume.path().is_none() && request.copy.is_none();
    ensure!(is_persistent || request.app.is_none(), "a named volume belongs to no app; omit the app");
    let is_open = is_persistent && current.is_none() && request.instance.is_none() && request.app.is_none();
    if let Some((app, _)) = volume.instance().filter(|_| is_open) {
        Box::pin(require_instance(session, &all, &app)).await?;
    }
    let to = session.destination(request.to, current.as_ref()).await?;
    let mut backups = session.list(&to.id, &volume).await?;
    if let Some(current) = current.as_ref().filter(|_| request.backup.eq_ignore_ascii_case("latest")) {
        keep_own(&mut backups, &all, current)?;
    }
    let backup = choose(backups, &volume, request.backup)?;
    let old = age(backup.time_ms / 1000);
    let size = print::bytes(backup.bytes);
    print::note(visible(&format!("{volume}: the backup {:.8} is {old} old, and has {size}", backup.id)));
    if let Some(name) = request.copy {
        let copy = match volume.path().filter(|_| !name.contains('/')) {
            Some(path) => session.named(&format!("{}/{name}", path.directory())).await?,
            None => session.named(name).await?,
        };
        ensure!(all.iter().all(|one| one.volume != copy.name), "{copy} exists; choose another name");
        let staged = fetch(session, &to, &volume, &backup, &copy).await?;
        Switch::plan(session, &all, Vec::new(), to.clone()).await?.run(&[staged]).await?;
        return Ok((copy, to, backup.id));
    }
    // An instance adopts all of its persistent volumes at once.
    let known = session
        .backups
        .statuses
        .iter()
        .map(|status| status.volume.clone())
        .chain(all.iter().map(Volume::reference));
    let is_sibling = |one: &VolumeRef| {
        one.role == volume.role && one.instance().is_some() && one.instance() == volume.instance()
    };
    let siblings: BTreeSet<VolumeRef> = known.filter(|one| *one != volume && is_sibling(one)).collect_tree();
    let mut parts = vec![(volume.clone(), backup.clone())];
    for sibling in &siblings {
        let nearest = session
            .list(&to.id, sibling)
            .await?
            .into_iter()
            .min_by_key(|it| it.time_ms.abs_diff(backup.time_ms));
        let nearest = nearest
            .with_context(|| format!("{sibling} of the same instance has no backup; use --as=NAME"))?;
        print::note(format_args!(
            "{sibling}: restored too, from a backup that is {} old",
            age(nearest.time_ms / 1000)
        ));
        parts.push((sibling.clone(), nearest));
    }
    let tied = current.iter().flat_map(|current| group_of(&all, current)).skip(1);
    let (along, apart): (Vec<Volume>, Vec<Volume>) =
        tied.partition(|one| siblings.contains(&one.reference()));
    for other in apart {
        print::note(format_args!(
            "{}: has the same users, and is not restored by this command",
            other.reference()
        ));
    }
    let mut switch =
        Switch::plan(session, &all, current.into_iter().chain(along).collect(), to.clone()).await?;
    switch.app.clone_from(&request.app);
    switch.instance = request.instance.map(str::to_owned);
    if is_persistent || !switch.old.is_empty() {
        confirm(&switch.consequence(), request.is_confirmed)?;
    }
    let mut staged = Vec::new();
    for (volume, backup) in &parts {
        staged.push(fetch(session, &to, volume, backup, volume).await?);
    }
    switch.run(&staged).await?;
    Ok((volume, to, backup.id))
}
