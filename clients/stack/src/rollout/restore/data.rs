//! Inspects, stages and switches the volumes of a stack's restore.

use std::collections::BTreeMap;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use client::text::visible;
use model::overview::VolumeState;
use model::stack_restores::{RestoredVolume, StackRestore, VolumeData};
use model::volumes::operations::Source;
use model::volumes::transfers::{Step, Transfer};
use tokio::time::{Instant, sleep, timeout};

use super::{Restorer, reference};
use crate::logic::restore::Finding;
use crate::logic::volumes::records::Records;
use crate::volumes::listing::fetch_all;
use crate::volumes::session::{Meter, RETRY_INTERVAL, random, transfer};
use crate::volumes::switch::{Switch, silence};
use crate::volumes::{Host, Volume};

/// How long an operation that an earlier command has left may take.
const OPERATION_TIMEOUT: Duration = Duration::from_secs(90);
/// The master may not have noticed yet that a host is dead.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(30);
const FETCH_JOB: &str = "stack-restore";

/// The copy of a named volume that its workloads use.
pub(super) fn find_copy<'a>(volumes: &'a [Volume], path: &str) -> Option<&'a Volume> {
    let copies = volumes.iter().filter(|volume| volume.record.is_some() && volume.volume == path);
    copies.max_by_key(|volume| (volume.is_bound(), volume.state != VolumeState::Missing))
}

pub(super) fn find_present<'a>(volumes: &'a [Volume], path: &str) -> Option<&'a Volume> {
    find_copy(volumes, path).filter(|copy| copy.state != VolumeState::Missing)
}

/// Fails unless a replaced copy is on the agent of its volume. `volumes` includes the trash.
pub(super) fn require_replaced_copy<'a>(
    volumes: &'a [Volume],
    path: &str,
    id: &str,
) -> anyhow::Result<&'a Volume> {
    let copy = find_present(volumes, path)
        .with_context(|| format!("{path} is missing, and so is its former data"))?;
    ensure!(copy.state != VolumeState::Unreachable, "{}", silence(copy));

    let replaced = volumes.iter().find(|volume| volume.state == VolumeState::Trashed && volume.id == id);
    let replaced = replaced.with_context(|| {
        format!("the former data of {path}, the copy {id}, was purged, or its host is down")
    })?;
    let host = visible(&replaced.host);
    ensure!(
        replaced.agent_id == copy.agent_id,
        "the former data of {path} is on {host}; first run `tepui volume move {path} {host}`"
    );
    Ok(replaced)
}

impl Restorer<'_> {
    pub(super) async fn fetch_volumes(&self) -> anyhow::Result<Vec<Volume>> {
        Box::pin(fetch_all(&self.session.master(), &self.session.marathon)).await
    }

    async fn await_operations(&self, volumes: &[RestoredVolume]) -> anyhow::Result<()> {
        let deadline = Instant::now() + OPERATION_TIMEOUT;
        loop {
            let mut operations =
                Records::fetch_complete(&self.session.master()).await?.list.operations.into_iter().flatten();
            let Some(operation) =
                operations.find(|operation| volumes.iter().any(|volume| operation.concerns(&volume.path)))
            else {
                return Ok(());
            };
            ensure!(
                Instant::now() < deadline,
                "{} has not ended; see `tepui status`",
                visible(&operation.to_string())
            );
            sleep(RETRY_INTERVAL).await;
        }
    }

    /// Also shows that each agent answers, and can take part in a restore.
    pub(super) async fn inspect(
        &self,
        wanted: &[RestoredVolume],
    ) -> anyhow::Result<BTreeMap<String, Finding>> {
        self.await_operations(wanted).await?;
        let volumes = self.session.volumes().await?;

        let mut findings = BTreeMap::new();
        for volume in wanted {
            let Some(copy) = find_present(&volumes, &volume.path) else {
                findings.insert(volume.path.clone(), Finding::Lost);
                continue;
            };
            ensure!(copy.state != VolumeState::Unreachable, "{}", silence(copy));

            let question = transfer(
                &copy.agent_id,
                &copy.reference(),
                &random()?.to_string(),
                Step::FindInstall { run: volume.run.clone() },
            )?;
            let answer = timeout(ANSWER_TIMEOUT, Box::pin(self.session.complete(&question))).await;
            let answer = answer.ok().with_context(|| silence(copy))?;
            let displaced =
                answer.with_context(|| format!("{} on {}", copy.volume, visible(&copy.host)))?.displaced;
            findings.insert(volume.path.clone(), displaced.map_or(Finding::Unchanged, Finding::Installed));
        }
        Ok(findings)
    }

    /// The host for the volumes that are lost.
    async fn choose_host(&self, restore: &StackRestore, volumes: &[Volume]) -> anyhow::Result<String> {
        if let Some(host) = &self.to {
            return Ok(host.id.clone());
        }
        let sibling = restore.volumes.iter().find_map(|volume| find_present(volumes, &volume.path));
        let host = self.session.default_destination(sibling).await?;
        Ok(host.context("a volume is lost; choose its new agent with --to")?.id)
    }

    /// Downloads on all hosts at once, while the services run.
    pub(super) async fn stage(
        &self,
        restore: &StackRestore,
        mut wanted: Vec<RestoredVolume>,
    ) -> anyhow::Result<Vec<RestoredVolume>> {
        let volumes = self.fetch_volumes().await?;
        let mut downloads: BTreeMap<String, Vec<(usize, Transfer)>> = BTreeMap::new();
        for (index, volume) in wanted.iter_mut().enumerate() {
            if let VolumeData::Replaced(id) = &volume.wanted {
                require_replaced_copy(&volumes, &volume.path, id)?;
            }
            volume.agent_id = match find_present(&volumes, &volume.path) {
                Some(copy) => copy.agent_id.clone(),
                None => self.choose_host(restore, &volumes).await?,
            };

            volume.run = format!("{:016x}", random()?);
            if let VolumeData::Backup(id) = &volume.wanted {
                let from = reference(&volume.path)?;
                let fetch = transfer(
                    &volume.agent_id,
                    &from,
                    FETCH_JOB,
                    Step::Fetch { from: from.clone(), backup: id.clone() },
                )?;
                downloads.entry(volume.agent_id.clone()).or_default().push((index, fetch));
            }
        }

        // Each round also keeps the finished ones from expiring.
        let mut meter = None;
        loop {
            let mut is_done = true;
            for queue in downloads.values() {
                for (index, fetch) in queue {
                    let progress = self.session.poll(fetch).await?;
                    wanted[*index].run = progress.run;
                    if progress.outcome.is_none() {
                        meter.insert(Meter::new(&fetch.volume)).show(progress.bytes, progress.total);
                        is_done = false;
                        break;
                    }
                }
            }
            if is_done {
                break;
            }
        }

        // Fails before anything stops if the users of a lost volume can't follow it.
        for agent in downloads.keys() {
            let moved = Vec::from_iter(wanted.iter().filter(|volume| volume.agent_id == *agent).cloned());
            Box::pin(self.plan_switch(&moved)).await?;
        }
        Ok(wanted)
    }

    /// Frees the room of the downloads.
    pub(super) async fn discard_staged(&self, restore: &StackRestore) {
        let Some(volumes) = client::decoration(self.session.volumes().await) else { return };
        for copy in restore.volumes.iter().filter_map(|volume| find_present(&volumes, &volume.path)) {
            if copy.state != VolumeState::Unreachable
                && let Ok(job) = transfer(&copy.agent_id, &copy.reference(), FETCH_JOB, Step::Cancel)
            {
                let _ = timeout(RETRY_INTERVAL * 10, Box::pin(self.session.cancel(&job))).await;
            }
        }
    }

    async fn plan_switch(&self, wanted: &[RestoredVolume]) -> anyhow::Result<Switch<'_>> {
        let volumes = self.session.volumes().await?;
        let old = wanted.iter().filter_map(|volume| find_copy(&volumes, &volume.path)).cloned().collect();

        let hosts = self.session.hosts_up().await?;
        let Some(to) = hosts.into_iter().find(|host: &Host| host.id == wanted[0].agent_id) else {
            bail!("the agent of {} doesn't respond", wanted[0].path);
        };
        Box::pin(Switch::plan(self.session, (self.jobs)()?, &volumes, old, to)).await
    }

    pub(super) async fn switch(&self, wanted: &[RestoredVolume]) -> anyhow::Result<()> {
        let mut parts = Vec::new();
        for volume in wanted {
            let run = volume.run.clone();
            let source = match &volume.wanted {
                VolumeData::Replaced(id) => Source::Replaced { id: id.clone(), run },
                _ => Source::Upload { run },
            };
            parts.push((reference(&volume.path)?, source));
        }
        Box::pin(Box::pin(self.plan_switch(wanted)).await?.run(parts)).await
    }
}
