//! Carries out the sets of a backup in their order, for schedules and for clients.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use locking::lock;
use model::random::SeededRng;
use model::volumes::marks::Reverted;
use model::volumes::transfers::{Member, Progress, SCHEDULED_JOB, Transfer, VolumeRef};
use serving::clock;
use tokio::sync::{oneshot, watch};
use tokio::time::{Instant, sleep, timeout};

use super::TunnelError;
use super::transfers::{Result, TransferError, Transfers, agents_up, open_target, refused, require_writable};
use crate::logic::{BackupChange, BackupSet, MomentRequest, Occasion, unix_secs};

/// How long an agent may be away during its set.
const OUTAGE_TIMEOUT: Duration = Duration::from_secs(60);
const RETRY_INTERVAL: Duration = Duration::from_millis(500);
/// How long a client's request waits for the end of its backup.
const POLL_TIME: Duration = Duration::from_secs(1);
/// How long a result outlasts the last request for it.
const RESULT_TIME: Duration = Duration::from_secs(180);
/// How long a backup by hand keeps its release at least, in seconds.
const MANUAL_RETENTION: u64 = 30 * 86_400;

/// The id of the moment that a request makes.
pub(super) fn moment_id(request: u64) -> String {
    format!("{:016x}", SeededRng::new(request).next_u64())
}

/// One set of a moment.
pub(super) struct SetRun {
    transfers: Transfers,
    /// Has the name of the job, and the volume that was asked for.
    transfer: Transfer,
    pub set: BackupSet,
    /// Closes when the set before has thawed, or has failed.
    previous: Option<oneshot::Receiver<()>>,
    /// The other end of the next set's `previous`.
    next: Option<oneshot::Sender<()>>,
    progress: watch::Sender<Progress>,
}

impl SetRun {
    pub(super) fn chain(transfers: &Transfers, transfer: &Transfer, sets: Vec<BackupSet>) -> Vec<SetRun> {
        let mut last = None;
        let runs = sets.into_iter().map(|set| {
            let (next, thawed) = oneshot::channel();
            SetRun {
                transfers: transfers.clone(),
                transfer: Transfer { agent_id: set.agent.clone(), ..transfer.clone() },
                set,
                previous: last.replace(thawed),
                next: Some(next),
                progress: watch::Sender::default(),
            }
        });
        runs.collect()
    }

    pub(super) async fn await_previous(&mut self) {
        if let Some(previous) = self.previous.take() {
            let _ = previous.await;
        }
    }

    /// Backs up the set in one pause, or else each of its groups in one. Publishes the result.
    pub(super) async fn run(mut self) {
        self.await_previous().await;
        let members: Vec<Member> = self.set.members().cloned().collect();
        let mut result = self.back_up(members.clone(), 0, true).await;

        // Without `lines` the target is at fault, which smaller sets don't cure.
        if self.set.groups.len() > 1 {
            match result.outcome.clone() {
                Some(Err(cause)) if result.lines.is_some() => result = self.back_up_groups(cause).await,
                Some(Ok(_)) => self.record(BackupChange::Paused(members, None)).await,
                _ => {}
            }
        }
        self.progress.send_replace(result);
    }

    async fn back_up_groups(&mut self, cause: String) -> Progress {
        let mut groups = self.set.groups.clone();
        let has_thawed = self.next.is_none();
        // The next host has begun, so these are newer than its set.
        if has_thawed {
            for moment in groups.iter_mut().flatten().filter_map(|member| member.moment.as_mut()) {
                moment.id = moment_id(!self.transfer.request);
            }
        }

        let mut results = Vec::new();
        for (number, members) in (1..).zip(&groups) {
            let is_last = results.len() + 1 == groups.len();
            results.push((members.clone(), self.back_up(members.clone(), number, is_last).await));
        }

        let mut result = merge(&results, &self.transfer.volume);
        if !has_thawed && results.iter().all(|(_, progress)| matches!(progress.outcome, Some(Ok(_)))) {
            result.warnings.push(format!("the volumes were paused one after the other, since {cause}"));
            self.record(BackupChange::Paused(groups.concat(), Some(cause))).await;
        }
        result
    }

    /// Follows one job to its end. With `is_last`, its thaw starts the next set.
    async fn back_up(&mut self, members: Vec<Member>, attempt: u64, is_last: bool) -> Progress {
        let mut transfer =
            Transfer { request: self.transfer.request.wrapping_add(attempt), ..self.transfer.clone() };
        if members.iter().all(|member| member.volume != transfer.volume) {
            transfer.volume = members[0].volume.clone();
        }

        let mut outage: Option<Instant> = None;
        loop {
            match Box::pin(self.transfers.advance(transfer.clone(), members.clone())).await {
                Ok(progress) => {
                    outage = None;
                    self.next.take_if(|_| is_last && progress.has_thawed);
                    if progress.outcome.is_some() {
                        self.keep_release(&members, &progress).await;
                        return progress;
                    }
                    self.progress.send_replace(progress);
                }
                Err(TransferError::Unavailable(_))
                    if outage.get_or_insert_with(Instant::now).elapsed() < OUTAGE_TIMEOUT =>
                {
                    sleep(RETRY_INTERVAL).await;
                }
                Err(error) => return failure(error.to_string()),
            }
        }
    }

    async fn keep_release(&self, members: &[Member], progress: &Progress) {
        let stack = members.iter().find_map(|member| Some(member.moment.as_ref()?.stack.clone()));
        let Some((stack, release)) = stack.zip(progress.release.clone()) else { return };

        let scheduled =
            members.iter().filter_map(|member| Some(member.schedule?.longest_retention_secs())).max();
        let least = if self.transfer.job == SCHEDULED_JOB { 0 } else { MANUAL_RETENTION };
        let retention_secs = scheduled.unwrap_or_default().max(least);
        self.record(BackupChange::Tagged { stack, release, retention_secs }).await;
    }

    async fn record(&self, change: BackupChange) {
        if let Err(error) = self.transfers.record(change).await {
            tracing::warn!(volume = %self.transfer.volume, "failed to record a detail of a backup: {error}");
        }
    }
}

fn failure(why: String) -> Progress {
    Progress { outcome: Some(Err(why)), ..Progress::default() }
}

/// The progress of several jobs as one. It fails only if the `requested` volume does, or else all; other failures are warnings.
fn merge(results: &[(Vec<Member>, Progress)], requested: &VolumeRef) -> Progress {
    let is_failed = |progress: &Progress| matches!(progress.outcome, Some(Err(_)));
    let have_all_failed = results.iter().all(|(_, progress)| is_failed(progress));
    let mut merged = Progress { outcome: Some(Ok(String::new())), ..Progress::default() };

    for (members, progress) in results {
        merged.bytes += progress.bytes;
        merged.total += progress.total;
        merged.pause_secs = merged.pause_secs.max(progress.pause_secs);
        merged.saved.extend(progress.saved.clone());
        merged.skipped.extend(progress.skipped.clone());
        merged.warnings.extend(progress.warnings.clone());

        let Some(Err(why)) = &progress.outcome else { continue };
        if have_all_failed || members.iter().any(|member| member.volume == *requested) {
            merged.outcome = Some(Err(why.clone()));
        }
        merged.saved.retain(|name, _| members.iter().all(|member| member.volume.name != *name));
        merged
            .warnings
            .extend(members.iter().map(|member| format!("{} was not backed up: {why}", member.volume)));
    }

    merged.outcome.take_if(|_| results.iter().any(|(_, progress)| progress.outcome.is_none()));
    merged
}

/// The sets of a backup by hand.
#[derive(Clone, Debug)]
struct ManualBackup {
    sets: Vec<(Vec<Member>, watch::Receiver<Progress>)>,
    polled: Instant,
}

/// The backups that clients have asked for, by volume and job. They go on without their clients.
#[derive(Clone, Debug, Default)]
pub struct ManualBackups(Arc<Mutex<BTreeMap<(VolumeRef, String), ManualBackup>>>);

impl ManualBackups {
    /// Starts or follows a backup of the volumes that `may_edit` allows. A new leader joins the jobs of the same request.
    pub async fn advance(
        &self,
        transfers: &Transfers,
        transfer: &Transfer,
        occasion: Occasion,
        may_edit: impl Fn(&VolumeRef) -> bool,
    ) -> Result<Progress> {
        let key = (transfer.volume.clone(), transfer.job.clone());
        let is_new = !lock(&self.0).contains_key(&key);
        if is_new {
            let (sets, up) = plan(transfers, transfer, occasion, may_edit).await?;
            let mut backups = lock(&self.0);
            backups.retain(|_, backup| backup.polled.elapsed() < RESULT_TIME);
            backups.entry(key.clone()).or_insert_with(|| start(transfers, transfer, sets, &up));
        }

        let mut sets = Vec::new();
        if let Some(backup) = lock(&self.0).get_mut(&key) {
            backup.polled = Instant::now();
            sets.clone_from(&backup.sets);
        }
        if sets.is_empty() {
            return Err(refused("all volumes of the stack are marked as needing no backups"));
        }

        let end = async {
            for (_, progress) in &mut sets {
                let _ = progress.wait_for(|progress| progress.outcome.is_some()).await;
            }
        };
        let _ = timeout(POLL_TIME, end).await;

        let results =
            Vec::from_iter(sets.into_iter().map(|(members, progress)| (members, progress.borrow().clone())));
        Ok(Progress { is_new, ..merge(&results, &transfer.volume) })
    }
}

/// The sets of a backup by hand, and the agents that are up.
async fn plan(
    transfers: &Transfers,
    transfer: &Transfer,
    occasion: Occasion,
    may_edit: impl Fn(&VolumeRef) -> bool,
) -> Result<(Vec<BackupSet>, Vec<String>)> {
    let view = transfers.handle.view().await?;
    let up = agents_up(&view);
    if !up.contains(&transfer.agent_id) {
        return Err(TunnelError::Away.into());
    }
    if view.volumes.is_reverted(&transfer.agent_id, &transfer.volume) {
        return Err(refused(Reverted(transfer.volume.to_string())));
    }

    let sources =
        view.volumes.sources(view.agents.get(transfer.agent_id.as_str()).into_iter().map(|row| &**row));
    let first = sources
        .iter()
        .find(|source| source.agent == transfer.agent_id && source.member.volume == transfer.volume);
    let first = first.ok_or_else(|| refused(format!("the agent has no volume {}", transfer.volume)))?;
    require_writable(&view)?;
    open_target(&view)?;

    let (id, now) = (moment_id(transfer.request), unix_secs(clock::now().wall));
    let mut sets = view.volumes.plan_moment(&MomentRequest {
        first,
        sources: &sources,
        stacks: &view.stacks,
        occasion,
        id,
        now,
    });
    for set in &mut sets {
        set.groups.iter_mut().for_each(|members| members.retain(|member| may_edit(&member.volume)));
        set.groups.retain(|members| !members.is_empty());
    }
    sets.retain(|set| !set.groups.is_empty());
    Ok((sets, up))
}

fn start(transfers: &Transfers, transfer: &Transfer, sets: Vec<BackupSet>, up: &[String]) -> ManualBackup {
    let (ready, away): (Vec<_>, Vec<_>) = sets.into_iter().partition(|set| up.contains(&set.agent));

    let mut sets = Vec::new();
    for run in SetRun::chain(transfers, transfer, ready) {
        sets.push((run.set.groups.concat(), run.progress.subscribe()));
        background::spawn(run.run());
    }
    for set in away {
        sets.push((set.groups.concat(), watch::channel(failure("its agent doesn't respond".to_owned())).1));
    }
    ManualBackup { sets, polled: Instant::now() }
}
