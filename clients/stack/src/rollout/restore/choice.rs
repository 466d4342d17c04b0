//! Decides which data and which release a stack's restore takes, checks them, and describes that.

use std::collections::BTreeSet;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use client::SecretList;
use client::text::visible;
use model::history::short_commit;
use model::overview::VolumeState;
use model::releases::{NewRelease, ReleaseSummary};
use model::replicas::replica_of;
use model::stack_restores::{RestoredVolume, StackRestore, VolumeData};
use model::stacks::StackRecord;

use super::Restorer;
use super::data::{find_present, require_replaced_copy};
use crate::logic::release::{Release, choice};
use crate::logic::restore::moments::{self, BackupMoment};
use crate::logic::restore::{apply_findings, has_left_services_stopped, pending, reverse};
use crate::rollout::record::Lease;
use crate::rollout::rollback::Rollback;
use crate::rollout::stopping::Workloads;
use crate::volumes::switch::silence;
use crate::volumes::{Volume, age};

#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Target {
    /// `latest`, or the start of an id.
    Moment(String),
    Undo,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ReleaseChoice {
    OfMoment,
    Number(u64),
    Newest,
}

pub struct Request {
    pub target: Target,
    pub release: ReleaseChoice,
    /// Whether volumes of the release may keep their present data.
    pub accepts_partial: bool,
}

/// A restore that has passed all checks.
pub struct Prepared {
    pub(super) restore: StackRestore,
    /// Whether the stack is in the middle of a restore.
    pub(super) is_resumed: bool,
    /// What runs now, if the undo needs that as a new release.
    pub(super) unrecorded: Option<NewRelease>,
    /// What it will do, in lines.
    pub preview: String,
    /// The volumes that keep their present data although the release uses them.
    pub left_out: Vec<String>,
}

/// The lines of a preview, and the volumes that keep their data although the release uses them.
#[derive(Default)]
struct Preview {
    lines: Vec<String>,
    left_out: Vec<String>,
}

fn choose_release<'a>(
    record: &'a StackRecord,
    moment: &BackupMoment,
    choice: ReleaseChoice,
) -> anyhow::Result<&'a ReleaseSummary> {
    let numbers = choice::list(&record.releases);
    match choice {
        ReleaseChoice::OfMoment => moment.release().and_then(|tag| record.find_release(tag)).with_context(|| {
            format!(
                "{} names no release that is still stored; give --keep_release, or --release with one of these: {numbers}",
                moment.short_id()
            )
        }),
        ReleaseChoice::Number(number) => {
            let release = record.releases.iter().find(|release| release.number == number);
            release.with_context(|| format!("{} has no release {number}; name one of these: {numbers}", record.name))
        }
        ReleaseChoice::Newest => record.releases.first().context("no release is recorded"),
    }
}

/// The volumes that a release mounts, each with whether it is external.
fn volumes_of(release: &Release) -> BTreeSet<(&str, bool)> {
    let volumes = release.placement_sets.iter().flat_map(|set| &set.volumes);
    volumes.map(|volume| (volume.path.as_str(), volume.external)).collect()
}

/// Whether a command repeats the one that has left a restore unfinished.
fn resumes(restore: &StackRestore, request: &Request) -> bool {
    let Target::Moment(selector) = &request.target else { return restore.is_undo };
    let has_release = match request.release {
        ReleaseChoice::OfMoment => true,
        ReleaseChoice::Number(number) => restore.release.number == number,
        ReleaseChoice::Newest => restore.release == restore.former_release,
    };

    let selector = selector.trim().to_ascii_lowercase();
    let has_backup = |volume: &RestoredVolume| matches!(&volume.wanted, VolumeData::Backup(id) if id.starts_with(&selector));

    !restore.is_undo
        && has_release
        && !selector.is_empty()
        && ((selector == "latest" && restore.is_latest)
            || restore.moment.starts_with(&selector)
            || selector.starts_with(&restore.moment)
            || restore.volumes.iter().any(has_backup))
}

impl Restorer<'_> {
    /// Changes nothing. A dry run doesn't hold the lease.
    pub async fn prepare(&self, lease: &Lease<'_>, request: &Request) -> anyhow::Result<Prepared> {
        let name = self.name;
        let record = self.fetch_record().await?;
        ensure!(!record.releases.is_empty(), "no release of {name} is recorded yet; apply it once");

        let volumes = self.fetch_volumes().await?;
        let unfinished = record.unfinished_restore();
        let mut preview = Preview::default();
        let mut restore = match (unfinished, &request.target) {
            (Some(restore), _) if resumes(restore, request) => {
                let preview = format!("{name}: resuming {}", restore.title());
                return Ok(Prepared {
                    restore: restore.clone(),
                    is_resumed: true,
                    unrecorded: None,
                    preview,
                    left_out: Vec::new(),
                });
            }
            (Some(restore), Target::Moment(_)) => {
                bail!("{name}: {} is unfinished; {}", restore.title(), restore.remedy(name))
            }
            (None, Target::Moment(selector)) => {
                Box::pin(self.plan_moment(&record, selector, request.release, &volumes, &mut preview)).await?
            }
            (_, Target::Undo) => {
                let mut last =
                    *record.restore.clone().with_context(|| format!("{name} has no restore to undo"))?;
                if !last.is_finished {
                    let findings = Box::pin(self.inspect(&last.volumes)).await?;
                    apply_findings(&mut last, &findings);
                }
                let undo = reverse(&last);
                describe_undo(name, &last, &undo, &volumes, &mut preview)?;
                undo
            }
        };

        let mut unrecorded = None;
        if unfinished.is_none() {
            let present = Box::pin(self.inspect_present(&record)).await?;
            if present.unrecorded.is_some() {
                preview.lines.push(format!(
                    "{name}: what runs now is recorded as release {}, for --undo",
                    present.release.number
                ));
            }
            restore.former_release = present.release;
            restore.began_in_failure = !present.is_working;
            unrecorded = present.unrecorded;
            restore.stopped = Box::pin(self.find_stopped(&record, &restore)).await?;
        }
        Box::pin(self.check_release(lease, &restore, &volumes, &mut preview)).await?;

        let Preview { lines, left_out } = preview;
        let preview = Vec::from_iter(lines.iter().map(|line| visible(line))).join("\n");
        ensure!(
            left_out.is_empty() || request.accepts_partial,
            "{preview}\ntepui: the services would run on data of two times, since {} can't go back; --partial accepts that. \
             Nothing was changed",
            visible(&left_out.join(", "))
        );
        Ok(Prepared { restore, is_resumed: unfinished.is_some(), unrecorded, preview, left_out })
    }

    async fn plan_moment(
        &self,
        record: &StackRecord,
        selector: &str,
        choice: ReleaseChoice,
        volumes: &[Volume],
        preview: &mut Preview,
    ) -> anyhow::Result<StackRestore> {
        let name = self.name;
        let all = Box::pin(self.list_moments(record)).await?;
        ensure!(!all.is_empty(), "{name} has no backups; `tepui compose -p {name} backup` takes one");
        let moment = moments::choose(&all, selector, &record.settings.volume_order)?;
        let summary = choose_release(record, moment, choice)?;
        let content = Box::pin(self.clients.master.release(name, summary.number)).await?;
        let release = Release::parse(
            &content.with_context(|| format!("release {} is no longer stored", summary.number))?,
        )?;

        let seconds = moment.time_ms() / 1000;
        let time = model::Timestamp::ZERO + Duration::from_secs(seconds);
        preview.lines.push(format!(
            "{name}: returning to {} of {time}, {} ago",
            moment.short_id(),
            age(seconds)
        ));

        let mounted = volumes_of(&release);
        let mut wanted = Vec::new();
        for (path, backup) in &moment.backups {
            if let Some(copy) = find_present(volumes, path) {
                ensure!(copy.state != VolumeState::Unreachable, "{}", silence(copy));
            }
            if find_present(volumes, path).is_some() || mounted.contains(&(path.as_str(), false)) {
                preview.lines.push(format!(
                    "~ volume {path}: from the backup {:.8}, {}",
                    backup.id,
                    model::size::rounded_bytes(backup.bytes)
                ));
                wanted.push(RestoredVolume {
                    path: path.clone(),
                    wanted: VolumeData::Backup(backup.id.clone()),
                    ..RestoredVolume::default()
                });
            }
        }
        if moment.gap_ms() > 0 {
            let gap = Duration::from_millis(moment.gap_ms()).as_secs_f64();
            preview
                .lines
                .push(format!("{name}: the volumes were backed up {gap:.1} s apart, dependencies first"));
        }

        let present =
            volumes.iter().filter(|volume| volume.record.is_some() && record.has_volume(&volume.volume));
        let paths: BTreeSet<&String> = present.map(|volume| &volume.volume).collect();
        for path in paths.into_iter().filter(|path| !moment.backups.contains_key(*path)) {
            let is_needed = mounted.contains(&(path.as_str(), false)) && replica_of(path).is_none();
            let why = if is_needed || replica_of(path).is_some() {
                "this moment has no backup of it"
            } else {
                "the release doesn't use it"
            };
            preview.lines.push(format!("= volume {path}: keeps its data, since {why}"));
            if is_needed {
                preview.left_out.push(path.clone());
            }
        }
        for (path, _) in mounted.iter().filter(|(_, is_external)| *is_external) {
            preview.lines.push(format!("= volume {path}: keeps its data, since it is external"));
        }
        for (path, host) in record.settings.hosts.iter().filter(|(path, _)| path.starts_with('/')) {
            preview.lines.push(format!("= host path {path} on {host}: keeps its data"));
        }
        preview.lines.extend(self.describe_newer_secrets(&release, seconds).await?);
        preview.lines.extend(describe_last_undo(record, volumes));

        Ok(StackRestore {
            moment: moment.short_id(),
            is_latest: selector.trim().eq_ignore_ascii_case("latest"),
            release: summary.tag(),
            volumes: wanted,
            ..StackRestore::default()
        })
    }

    /// A restored database still has its old password.
    async fn describe_newer_secrets(&self, release: &Release, seconds: u64) -> anyhow::Result<Vec<String>> {
        let content = serde_json::to_string(&release.objects)?;
        let mut secrets = self.clients.master.get::<SecretList>("/secrets").await?.secrets;
        secrets.retain(|secret| {
            secret.changed.is_some_and(|changed| changed > (seconds + 1) as f64)
                && content.contains(&format!("\"{}\"", secret.path))
                && model::secrets::copies::without_digest(&secret.path).is_none()
        });
        Ok(secrets
            .iter()
            .map(|secret| format!("= secret {}: has changed since, and keeps its present value", secret.path))
            .collect())
    }

    /// The services that the user has stopped. If those are all, the ones that return with the release stay stopped too.
    async fn find_stopped(
        &self,
        record: &StackRecord,
        restore: &StackRestore,
    ) -> anyhow::Result<BTreeSet<String>> {
        if has_left_services_stopped(record) {
            return Ok(record.restore.as_ref().map(|last| last.stopped.clone()).unwrap_or_default());
        }

        let workloads = Box::pin(Workloads::fetch(self.clients, self.name)).await?;
        let stopped = workloads
            .definitions()
            .filter(|definition| definition.is_stopped() && definition.stopped_for().is_none());
        let mut ids: BTreeSet<String> = stopped.map(|definition| definition.id().to_owned()).collect();

        if !workloads.apps.is_empty() && workloads.apps.iter().all(|app| ids.contains(&app.id)) {
            let (restored, _) = Box::pin(self.fetch_release(restore)).await?;
            ids.extend(restored.stack.objects.into_iter().map(|object| object.id));
        }
        Ok(ids)
    }

    /// Checks that the release can run. With a lost volume, that is known only once it is back.
    async fn check_release(
        &self,
        lease: &Lease<'_>,
        restore: &StackRestore,
        volumes: &[Volume],
        preview: &mut Preview,
    ) -> anyhow::Result<()> {
        let name = self.name;
        let (restored, current) = Box::pin(self.fetch_release(restore)).await?;
        let ReleaseSummary { number, commit, .. } = &restored.summary;
        let commit =
            if commit.is_empty() { String::new() } else { format!(" of commit {}", short_commit(commit)) };
        preview.lines.push(format!("{name}: then it runs release {number}{commit}, and no migration"));
        preview.lines.extend(restored.notes.clone());

        let missing = pending(restore).find(|volume| find_present(volumes, &volume.path).is_none());
        if let Some(RestoredVolume { path, .. }) = missing {
            preview.lines.push(format!(
                "{name}: all services stop meanwhile; {path} has no present data, so --undo can't fully revert this"
            ));
            return Ok(());
        }

        let rollback =
            Box::pin(Rollback::plan(self.clients, lease, restored, &current, &self.accepted)).await?;
        if rollback.plan.has_changes() {
            preview.lines.extend(rollback.plan.describe().lines().map(str::to_owned));
        }
        preview.lines.push(format!(
            "{name}: all services stop meanwhile; the present data is kept, and --undo returns to it"
        ));
        Ok(())
    }
}

/// Only the last restore can be undone, so the way to the data from before an earlier one is told here.
fn describe_last_undo(record: &StackRecord, volumes: &[Volume]) -> Vec<String> {
    let describe = |(path, id)| {
        let time = require_replaced_copy(volumes, path, id).ok()?.replaced_at()?;
        Some(format!(
            "{}: --undo will no longer reach {path} as it was {} ago; `tepui volume restore {id}` brings that back",
            record.name,
            age(time)
        ))
    };
    let last = record.restore.iter().filter(|last| !last.is_undo);
    last.flat_map(|last| last.displaced_copies()).filter_map(describe).collect()
}

fn describe_undo(
    name: &str,
    last: &StackRestore,
    undo: &StackRestore,
    volumes: &[Volume],
    preview: &mut Preview,
) -> anyhow::Result<()> {
    let change = if last.is_undo { "undo" } else { "restore" };
    preview.lines.push(format!("{name}: returning to the state before the last {change}"));
    if undo.may_fail {
        preview.lines.push(format!("{name}: it was down or failing then"));
    }
    for RestoredVolume { path, wanted, .. } in &undo.volumes {
        match wanted {
            VolumeData::Replaced(id) => {
                let copy = require_replaced_copy(volumes, path, id)?;
                let time = copy.replaced_at().map(|time| format!(", as it was {} ago", age(time)));
                preview.lines.push(format!(
                    "~ volume {path}: from the replaced copy {id}{}",
                    time.unwrap_or_default()
                ));
            }
            VolumeData::Backup(id) => preview.lines.push(format!("~ volume {path}: from the backup {id:.8}")),
            VolumeData::Lost => {
                preview
                    .lines
                    .push(format!("= volume {path}: keeps its data, since it was lost before the restore"));
                preview.left_out.push(path.clone());
            }
            VolumeData::Unused => {}
        }
    }
    Ok(())
}
