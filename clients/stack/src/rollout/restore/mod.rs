//! Returns a stack to a moment of its backups, with the release that ran then, and undoes that. For the CLI and the console.
//!
//! [`choice`] decides what a command is to do, [`Course`] in which order, and [`data`] handles the volumes.

mod choice;
mod data;
mod present;

use std::collections::BTreeMap;

use anyhow::{Context as _, anyhow, bail, ensure};
use futures_util::{StreamExt as _, TryStreamExt as _, stream};
use model::releases::NewRelease;
use model::stack_restores::StackRestore;
use model::stacks::{StackChange, StackRecord};
use model::volumes::transfers::VolumeRef;

pub use choice::{Prepared, ReleaseChoice, Request, Target};

use super::record::Lease;
use super::rollback::Rollback;
use super::stopping::{self, Workloads};
use crate::logic::planner::losses::Accepted;
use crate::logic::release::{Current, Restored};
use crate::logic::restore::moments::{self, BackupMoment};
use crate::logic::restore::{ABANDONED, Course, Effect, Event, apply_findings, pending};
use crate::read::release::fetch_record;
use crate::volumes::Host;
use crate::volumes::jobs::JobSource;
use crate::volumes::session::Session;
use crate::{Clients, progress};

/// An agent runs only a few jobs of one path at a time.
const MAX_LISTS: usize = 4;

pub struct Restorer<'a> {
    pub clients: &'a Clients,
    pub session: &'a Session,
    pub jobs: &'a dyn Fn() -> anyhow::Result<JobSource>,
    /// The name of the stack.
    pub name: &'a str,
    /// What the return to the release may lose.
    pub accepted: Accepted,
    /// Gets the volumes that are lost. By default, that is a host with another of the stack's volumes.
    pub to: Option<Host>,
}

fn reference(path: &str) -> anyhow::Result<VolumeRef> {
    Ok(VolumeRef::named(&path.parse()?))
}

impl Restorer<'_> {
    pub async fn fetch_record(&self) -> anyhow::Result<StackRecord> {
        let record =
            fetch_record(self.clients, self.name).await?.filter(|record| record.history().next().is_some());
        record.with_context(|| {
            format!("there is no stack {} that you may view; `tepui compose ls` lists them", self.name)
        })
    }

    /// The moments of a stack, oldest first. They include volumes that were deleted since.
    pub async fn list_moments(&self, record: &StackRecord) -> anyhow::Result<Vec<BackupMoment>> {
        let backups = &self.session.backups;
        ensure!(
            backups.target.is_some(),
            "the cluster has no backup target; an admin sets it with `tepui volume target set`"
        );

        let directory = format!("/{}", self.name);
        let is_own = |path: &str| {
            record.has_volume(path) || path.rsplit_once('/').is_some_and(|(parent, _)| parent == directory)
        };
        let backed_up = backups.statuses.iter().filter(|status| is_own(&status.volume.name));
        let mut volumes = Vec::from_iter(backed_up.map(|status| &status.volume));
        volumes.dedup();

        let reader = &self.session.reader(None).await?;
        let lists = stream::iter(volumes).map(async |volume| {
            let mut list = Box::pin(self.session.list(reader, volume)).await?.complete;
            list.retain(|backup| {
                backup
                    .moment
                    .as_ref()
                    .map_or(record.has_volume(&volume.name), |moment| moment.stack == self.name)
            });
            anyhow::Ok((volume.name.clone(), list))
        });
        let lists: BTreeMap<_, _> = Box::pin(lists.buffer_unordered(MAX_LISTS).try_collect()).await?;
        Ok(moments::group(lists))
    }

    /// Carries out a restore under the stack's lease, and returns the result for its history.
    pub async fn run(&self, lease: &Lease<'_>, prepared: Prepared) -> anyhow::Result<String> {
        let name = self.name;
        let mut is_recorded = prepared.is_resumed;
        let mut course = Course::new(prepared.restore);

        let followed = self.follow(lease, &mut course, prepared.unrecorded, &mut is_recorded);
        if let Err(error) = Box::pin(followed).await {
            let restore = &course.restore;
            if is_recorded {
                bail!(
                    "{error:#}\ntepui: {name}: {} is unfinished; {}",
                    restore.title(),
                    restore.remedy(name)
                );
            }
            Box::pin(self.discard_staged(restore)).await;
            bail!("{error:#}\ntepui: {name}: nothing was changed");
        }

        for (path, id) in course.restore.displaced_copies() {
            progress::note(format_args!(
                "{path}: its former data is kept as the replaced copy {id}, until `tepui volume purge {id}`"
            ));
        }
        if let Some(why) = course.failure {
            lease.finish(false, &course.restore.outcome()).await;
            bail!(
                "{why}\ntepui: {name}: has its former data and release again, which didn't work before either; deploy a fix, \
                 run `tepui rollback -p {name}`, or leave that data with `tepui compose -p {name} restore --undo`"
            );
        }
        Ok(course.restore.outcome())
    }

    async fn follow(
        &self,
        lease: &Lease<'_>,
        course: &mut Course,
        mut unrecorded: Option<NewRelease>,
        is_recorded: &mut bool,
    ) -> anyhow::Result<()> {
        let mut event = Event::Begun;
        loop {
            let effect = course.step(std::mem::replace(&mut event, Event::Done));
            match effect {
                Effect::Inspect(volumes) => event = Event::Inspected(Box::pin(self.inspect(&volumes)).await?),
                Effect::Stage(volumes) => {
                    event = Event::Staged(Box::pin(self.stage(&course.restore, volumes)).await?);
                }
                Effect::Record(restore) => {
                    if let Some(release) = unrecorded.take() {
                        Box::pin(self.record_release(lease, release)).await?;
                    }
                    // The request may take effect without an answer.
                    *is_recorded = true;
                    lease.update(StackChange::KeepRestore(Some(Box::new(restore)))).await?;
                }
                Effect::Stop => Box::pin(self.stop(&course.restore)).await?,
                Effect::Switch(volumes) => Box::pin(self.switch(&volumes)).await?,
                Effect::Deploy => {
                    if let Err(error) = Box::pin(self.deploy(lease, &course.restore)).await {
                        event = Event::ReleaseFailed(format!("{error:#}"));
                    }
                }
                Effect::Finish => return Ok(()),
                Effect::Fail(why) => bail!(why),
            }
            // Without the lease, nothing was recorded.
            ensure!(lease.is_held(), "another command has taken over the stack");
        }
    }

    /// The release of a restore, with the services started that are to run.
    async fn fetch_release(&self, restore: &StackRestore) -> anyhow::Result<(Restored, Current)> {
        let record = self.fetch_record().await?;
        let summary = record.find_release(&restore.release).cloned();
        let summary =
            summary.with_context(|| format!("release {} is no longer stored", restore.release.number))?;

        let mut current = Box::pin(Current::fetch(self.clients, record)).await?;
        let mut restored = Box::pin(current.restore(self.clients, &summary)).await?;
        restored.start_all_but(&restore.stopped);
        Ok((restored, current))
    }

    async fn stop(&self, restore: &StackRestore) -> anyhow::Result<()> {
        let (restored, _) = Box::pin(self.fetch_release(restore)).await?;
        let mut workloads = Box::pin(Workloads::fetch(self.clients, self.name)).await?;
        // Marathon knows no dependencies that lead through one-shot services.
        for app in &mut workloads.apps {
            let prerequisites = restored.stack.prerequisites(&app.id);
            app.typed.dependencies.extend(prerequisites.into_iter().map(str::to_owned));
        }
        Box::pin(stopping::stop(self.clients, self.name, &workloads)).await
    }

    async fn deploy(&self, lease: &Lease<'_>, restore: &StackRestore) -> anyhow::Result<()> {
        let (restored, current) = Box::pin(self.fetch_release(restore)).await?;
        restored.notes.iter().for_each(progress::note);
        progress::note(format_args!("{}: starting release {}", self.name, restored.summary.number));

        let rollback =
            Box::pin(Rollback::plan(self.clients, lease, restored, &current, &self.accepted)).await?;
        Box::pin(rollback.run(self.clients, lease)).await.map(drop)
    }

    /// Lets other commands change the stack again. Returns which data each volume has.
    pub async fn abandon(&self, lease: &Lease<'_>) -> anyhow::Result<String> {
        let record = self.fetch_record().await?;
        let mut restore = record
            .unfinished_restore()
            .cloned()
            .ok_or_else(|| anyhow!("{} has no unfinished restore", self.name))?;

        let data = if restore.is_undo { "its earlier data" } else { "the restored data" };
        let mut lines = Vec::new();
        let mut is_uncertain = false;
        for volume in restore.volumes.clone() {
            let findings = Box::pin(self.inspect(std::slice::from_ref(&volume))).await;
            is_uncertain |= findings.is_err();
            let state = match &findings {
                Ok(findings) => {
                    apply_findings(&mut restore, findings);
                    let is_pending = pending(&restore).any(|other| other.path == volume.path);
                    format!("{} {data}", if is_pending { "has not got" } else { "has" })
                }
                Err(error) => format!("may have either data: {error:#}"),
            };
            lines.push(format!("{} {state}", volume.path));
        }

        // An undo needs to know where all data is.
        let may_undo = pending(&restore).next().is_none();
        let kept = may_undo.then(|| Box::new(StackRestore { is_finished: true, ..restore.clone() }));
        lease.update(StackChange::KeepRestore(kept)).await?;
        client::decoration(
            lease.update(StackChange::RecordStep(format!("{ABANDONED} {}", restore.title()))).await,
        );

        let name = self.name;
        let is_unchanged = pending(&restore).count() == restore.volumes.len() && !is_uncertain;
        let advice =
            if is_unchanged { "no volume has changed" } else { "check which release fits this data" };
        lines.push(format!(
            "{name}: gave up {}; {advice}. `tepui compose -p {name} start` starts the stopped services",
            restore.title()
        ));
        if may_undo {
            lines.push(format!("{name}: `tepui compose -p {name} restore --undo` reverts it"));
        }
        Ok(lines.join("\n"))
    }
}
