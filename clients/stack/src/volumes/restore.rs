//! Decides which backups a restore takes, and which copies they replace.

use std::collections::BTreeSet;

use anyhow::{Context as _, ensure};
use client::text::visible;
use model::overview::VolumeState;
use model::volumes::backups::BackupStatus;
use model::volumes::operations::Source;
use model::volumes::transfers::{Backup, Companion, VolumeRef};

use super::backup_list::BackupList;
use super::jobs::JobSource;
use super::session::{Session, random};
use super::switch::{Requirement, Switch};
use super::users::{group_of, workloads};
use super::{Host, Volume, age};
use crate::progress;

/// The backup that a volume gets.
#[derive(Clone)]
pub struct Choice {
    pub volume: VolumeRef,
    /// The volume's name in the backup.
    from: VolumeRef,
    pub backup: Backup,
    /// The id of the copy that gets replaced, if the volume has one.
    copy_id: Option<String>,
}

impl Choice {
    fn of(list: &BackupList, backup: Backup) -> Choice {
        Choice { volume: list.volume.clone(), from: list.name_in(&backup).clone(), backup, copy_id: None }
    }

    /// Finds the backup that `selector` means, and tells the user about it. `agent` reads the target.
    pub async fn find(
        session: &Session,
        volumes: &[Volume],
        (volume, current): (&VolumeRef, Option<&Volume>),
        agent: &str,
        selector: &str,
    ) -> anyhow::Result<Choice> {
        let list = session.list_with_earlier(agent, volume).await?;
        let backup = list.choose(selector, current, volumes)?;

        let backup_age = age(backup.time_ms / 1000);
        let size = model::size::rounded_bytes(backup.bytes);
        progress::note(visible(&format!(
            "{volume}: the backup {:.8} is {backup_age} old, and has {size}",
            backup.id
        )));
        if let Some(newer) = find_newer_stray(&session.backups.statuses, volume) {
            progress::note(format_args!(
                "{volume}: the app's volume {newer} has a later backup; `--missing` takes the latest ones"
            ));
        }
        for remark in list.remarks_on(&backup, selector.eq_ignore_ascii_case("latest")) {
            progress::note(remark);
        }

        Ok(Choice::of(&list, backup).for_copy(current))
    }

    /// Refers to the copy that the volume has now.
    #[must_use]
    pub fn for_copy(self, current: Option<&Volume>) -> Choice {
        Choice { copy_id: current.map(|copy| copy.id.clone()), ..self }
    }

    fn current<'a>(&self, volumes: &'a [Volume]) -> Option<&'a Volume> {
        volumes.iter().find(|volume| Some(&volume.id) == self.copy_id.as_ref())
    }

    fn source(&self) -> Source {
        Source::Backup { from: self.from.clone(), id: self.backup.id.clone() }
    }
}

/// A restore that has passed all checks.
pub struct Restore<'a> {
    pub switch: Switch<'a>,
    parts: Vec<(VolumeRef, Source)>,
}

impl<'a> Restore<'a> {
    /// Plans the new named volume `copy`. Nothing stops for it.
    pub async fn as_copy(
        session: &'a Session,
        jobs: JobSource,
        volumes: &[Volume],
        choice: &Choice,
        copy: &VolumeRef,
        to: Host,
    ) -> anyhow::Result<Restore<'a>> {
        ensure!(
            volumes.iter().all(|existing| existing.volume != copy.name),
            "{copy} exists; choose another name"
        );
        let switch = Switch::plan(session, jobs, volumes, Vec::new(), to).await?;
        Ok(Restore { switch, parts: vec![(copy.clone(), choice.source())] })
    }

    /// Plans to replace the data of a volume, of its `companions`, and of the other volumes of its instance.
    pub async fn in_place(
        session: &'a Session,
        jobs: JobSource,
        volumes: &[Volume],
        choice: &Choice,
        companions: &[Choice],
        to: Host,
    ) -> anyhow::Result<Restore<'a>> {
        let volume = &choice.volume;
        let backed_up = session.backups.statuses.iter().map(|status| status.volume.clone());
        let known_volumes = backed_up.chain(volumes.iter().map(Volume::reference));
        let siblings: BTreeSet<VolumeRef> =
            known_volumes.filter(|other| other != volume && are_siblings(volume, other)).collect();
        let mut parts = vec![(volume.clone(), choice.source())];
        for sibling in &siblings {
            let sibling_choice = Box::pin(choose_sibling(session, &to, sibling, &choice.backup)).await?;
            parts.push((sibling.clone(), sibling_choice.source()));
        }

        let mut replaced =
            choice.current(volumes).map(|current| group_of(volumes, current)).unwrap_or_default();
        replaced.retain(|copy| copy.reference() == *volume || siblings.contains(&copy.reference()));
        for companion in companions {
            parts.push((companion.volume.clone(), companion.source()));
            replaced.extend(companion.current(volumes).cloned());
        }

        let mut switch = Switch::plan(session, jobs, volumes, replaced, to).await?;
        switch.requirement = Requirement::Working;
        Ok(Restore { switch, parts })
    }

    /// Plans to swap named volumes with the copies that [`find_replaced`] has found.
    pub async fn of_replaced(
        session: &'a Session,
        jobs: JobSource,
        pairs: &[(&Volume, &Volume)],
    ) -> anyhow::Result<Restore<'a>> {
        let (_, first) = pairs.first().context("no copy is named")?;
        let mut parts: Vec<(VolumeRef, Source)> = Vec::new();
        for (replaced, live) in pairs {
            live.require_present()?;
            ensure!(
                live.agent_id == first.agent_id,
                "the copies are on several hosts; restore those of each together"
            );
            let volume = live.reference();
            ensure!(parts.iter().all(|(other, _)| *other != volume), "two of the copies are of {volume}");
            parts.push((
                volume,
                Source::Replaced { id: replaced.id.clone(), run: format!("{:016x}", random()?) },
            ));
        }

        let to = Host { id: first.agent_id.clone(), name: first.host.clone() };
        let old = pairs.iter().map(|(_, live)| (*live).clone()).collect();
        let mut switch = Switch::plan(session, jobs, &session.volumes().await?, old, to).await?;
        switch.requirement = Requirement::Working;
        Ok(Restore { switch, parts })
    }

    /// The names of the volumes that get other data.
    pub fn names(&self) -> String {
        visible(&Vec::from_iter(self.parts.iter().map(|(volume, _)| volume.to_string())).join(", "))
    }

    /// Carries it out, and waits for the result.
    pub async fn run(self) -> anyhow::Result<()> {
        Box::pin(self.switch.run(self.parts)).await
    }
}

/// The replaced copies with these ids, which commas separate, each with the volume that has taken its place on its agent.
/// `volumes` includes the trash.
pub fn find_replaced<'a>(volumes: &'a [Volume], ids: &str) -> Option<Vec<(&'a Volume, &'a Volume)>> {
    let find = |id: &str| {
        let replaced = volumes
            .iter()
            .find(|copy| copy.state == VolumeState::Trashed && copy.id.eq_ignore_ascii_case(id))?;
        let is_live =
            |live: &&Volume| live.state != VolumeState::Missing && replaced.is_replaced_copy_of(live);
        Some((replaced, volumes.iter().find(is_live)?))
    };
    ids.split(',').map(find).collect()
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

/// Finds and names the backups of the other named volumes in a set. A volume that was deleted since stays so.
pub fn choose_companions(volumes: &[Volume], choice: &Choice) -> Vec<Choice> {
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

    let companions: Vec<Choice> = choice.backup.companions.iter().filter_map(choose).collect();
    for Choice { volume, backup, .. } in &companions {
        progress::note(format_args!("{volume}: restored too, from {:.8} of the same moment", backup.id));
    }
    companions
}

/// Whether two volumes belong to one instance, which adopts all of its persistent volumes at once.
fn are_siblings(volume: &VolumeRef, other: &VolumeRef) -> bool {
    other.role == volume.role && other.instance().is_some() && other.instance() == volume.instance()
}

/// Names the volumes that belong with a restored one, but keep their data. `chosen` are all that the command restores.
pub fn note_left_out(volumes: &[Volume], choice: &Choice, chosen: &[&Choice]) {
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
        progress::note(format_args!(
            "warning: this doesn't restore {}, from the same set. Volumes of different moments can break a database; \
             `tepui volume restore {} --backup={:.8} --whole_set` restores the named ones together",
            left_out.join(", "),
            choice.volume,
            choice.backup.id
        ));
    }

    if let Some(moment) =
        choice.backup.moment.as_ref().filter(|moment| moment.size > chosen.len().max(companions.len() + 1))
    {
        progress::note(format_args!(
            "warning: the stack {0} has further volumes in this moment, which a set doesn't include. Volumes of different \
             moments can break a database; `tepui compose -p {0} restore {1:.8}` restores them all",
            moment.stack, choice.backup.id
        ));
    }

    let Some(current) = choice.current(volumes) else { return };
    for other in group_of(volumes, current).iter().map(Volume::reference) {
        if !is_restored(&other) && companions.iter().all(|companion| companion.volume != other) {
            progress::note(format_args!("{other}: has the same users, and is not restored by this command"));
        }
    }
}

/// Warns about volumes of one workload or one set whose latest backups are of different moments.
pub fn warn_of_different_moments(volumes: &[Volume], chosen: &[&Choice]) {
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
            match choice.backup.moment.as_ref().zip(other.backup.moment.as_ref()) {
                Some((first, second)) if first.stack == second.stack => first.id != second.id,
                _ => is_tied && other.backup.time_ms != choice.backup.time_ms,
            }
        };
        if let Some(other) = chosen[..index].iter().find(is_apart) {
            progress::note(format_args!(
                "warning: {} and {} belong together, but their last backups are of different moments; a schedule that \
                 covers both saves them together",
                other.volume, choice.volume
            ));
        }
    }
}

/// The backup of another volume of the same instance: that of the same set, or else the nearest one.
async fn choose_sibling(
    session: &Session,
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
    progress::note(format_args!(
        "{sibling}: restored too, from a backup that is {} old{moment}",
        age(backup.time_ms / 1000)
    ));
    Ok(Choice::of(&list, backup.clone()))
}
