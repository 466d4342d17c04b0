//! Starts the backups of volumes that are due, the daily maintenance of repositories and delayed purges, one at a
//! time on each agent. A new leader finds the same ones due, and so joins the jobs that still run.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::time::Duration;

use background::JoinSet;
use futures_util::FutureExt as _;
use model::volumes::backups::{ClusterTarget, DuePurge};
use model::volumes::transfers::{Member, SCHEDULED_JOB, Step, Transfer, VolumeRef};
use serving::clock;
use tokio::sync::watch;
use tokio::time::{Instant, sleep};

use super::transfers::{Transfers, agents_up, open_cluster_passphrase, open_target};
use crate::logic::{BackupChange, unix_secs};
use crate::view::View;

const INTERVAL: Duration = Duration::from_secs(3);
/// The pause after a delayed purge or a scan has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);
/// The target is searched for other writers at this interval.
const SURVEY_INTERVAL: Duration = Duration::from_secs(300);
/// The same while volumes are being backed up.
const SHORT_SURVEY_INTERVAL: Duration = Duration::from_secs(30);
/// How long backups wait for the first scan of a new target, in which one of them would pass for an earlier one.
const FIRST_SCAN_TIME: Duration = Duration::from_secs(20);

/// When the target was last searched for other writers.
struct Surveys {
    last: Instant,
    /// The last backup of a volume that was known then.
    last_volume_backup: u64,
}

impl Surveys {
    /// The step to take now, if one is due. A line that its first scan has not settled gets another one.
    fn next_step(&mut self, target: &ClusterTarget) -> Option<Step> {
        let is_busy = target.last_volume_backup != self.last_volume_backup;
        if self.last.elapsed() < if is_busy { SHORT_SURVEY_INTERVAL } else { SURVEY_INTERVAL } {
            return None;
        }
        *self = Surveys { last: Instant::now(), last_volume_backup: target.last_volume_backup };
        if target.line.is_unsettled() {
            return Some(Step::Scan);
        }
        // Without a passphrase for its state, no copy of this cluster saves one either.
        (target.passphrase.is_some() && !target.is_read_only).then_some(Step::Survey)
    }
}

/// Starts the work that is due at each [`INTERVAL`] while this master leads, and publishes the target. Never returns.
pub(super) async fn run(transfers: Transfers, target: watch::Sender<Option<ClusterTarget>>) -> Infallible {
    let mut running: JoinSet<Vec<String>> = JoinSet::new();
    // The agents with a job, and the repositories under maintenance.
    let mut busy = BTreeSet::new();
    let mut retiring = JoinSet::new();
    let mut sealing = JoinSet::new();
    let mut tidying = JoinSet::new();
    let mut surveying = JoinSet::new();
    let mut surveys = Surveys { last: Instant::now(), last_volume_backup: 0 };
    let mut joining_since: Option<Instant> = None;
    let mut round = 0;

    loop {
        sleep(INTERVAL).await;
        while let Some(ended) = running.try_join_next() {
            for name in ended.unwrap_or_default() {
                busy.remove(&name);
            }
        }
        // Each of these sets has at most one task. Reaping it lets the next one start below.
        retiring.try_join_next();
        sealing.try_join_next();
        tidying.try_join_next();
        surveying.try_join_next();

        if transfers.handle.epoch().is_none() {
            target.send_replace(None);
            continue;
        }

        let Ok(view) = transfers.handle.view().await else { continue };
        let now = unix_secs(clock::now().wall);
        let current = cluster_target(&view, now);

        // Agents take turns, so that one that fails holds nothing up.
        let mut next_agent = || {
            let up = agents_up(&view);
            round += 1;
            up.get(round % up.len().max(1)).cloned()
        };
        if surveying.is_empty()
            && let Some(step) = current.as_ref().and_then(|current| surveys.next_step(current))
            && let Some(agent) = next_agent()
        {
            let survey = transfers.new_transfer(&agent, VolumeRef::default(), "survey", step);
            surveying.spawn(transfers.clone().follow(survey, Vec::new()));
        }
        target.send_replace(current);

        let is_writable = !view.volumes.is_read_only;
        let purges: Vec<DuePurge> =
            view.volumes.purges().filter(|purge| is_writable && purge.is_due()).cloned().collect();
        let needs_scan = view.volumes.needs_scan && view.volumes.target().is_some();
        if tidying.is_empty()
            && (needs_scan || !purges.is_empty())
            && let Some(agent) = next_agent()
        {
            tidying.spawn(tidy(transfers.clone(), agent, needs_scan, purges));
        }

        if retiring.is_empty() && !view.volumes.outdated.is_empty() {
            let transfers = transfers.clone();
            retiring.spawn(async move { transfers.retire(None).await });
        }
        if sealing.is_empty() && view.volumes.due_seals().next().is_some() {
            let transfers = transfers.clone();
            sealing.spawn(async move { transfers.seal_due(None).await });
        }

        if !view.volumes.line().is_some_and(|line| line.is_new_to_target) {
            joining_since = None;
        } else if joining_since.get_or_insert_with(Instant::now).elapsed() < FIRST_SCAN_TIME {
            continue;
        }
        for (transfer, members) in due(&transfers, &view, now, &mut busy) {
            running.spawn(follow(transfers.clone(), transfer, members));
        }
    }
}

/// The decrypted target with the time of the last volume backup, or 0 without one. None if it is unset or unreadable.
fn cluster_target(view: &View, now: u64) -> Option<ClusterTarget> {
    let times = view.volumes.statuses().filter_map(|status| status.history.succeeded);
    let last = times.filter(|time| *time <= now).max();
    let target = open_target(view).ok()?;
    Some(ClusterTarget {
        target,
        passphrase: open_cluster_passphrase(view),
        last_volume_backup: last.unwrap_or(0),
        line: view.volumes.line()?.clone(),
        is_read_only: view.volumes.is_read_only,
    })
}

/// Finds the backups that are newer than a restored registry, and carries out purges.
async fn tidy(transfers: Transfers, agent: String, needs_scan: bool, purges: Vec<DuePurge>) {
    let run = async |volume: VolumeRef, step: Step| {
        transfers.clone().follow(transfers.new_transfer(&agent, volume, "tidy", step), Vec::new()).await
    };
    // A scan concerns the whole target, so it names no volume.
    let mut has_failed = needs_scan && !run(VolumeRef::default(), Step::Scan).await;
    for purge in purges {
        // It may have been cancelled while the others ran.
        let Ok(view) = transfers.handle.view().await else { return };
        if view.volumes.purges().any(|current| *current == purge) {
            drop(view);
            let step = Step::Forget { id: purge.id.clone(), before_ms: purge.before_ms };
            has_failed |= !run(purge.volume.clone(), step).await
                || transfers.record(BackupChange::PurgeDone(purge)).await.is_err();
        }
    }
    if has_failed {
        sleep(RETRY_INTERVAL).await;
    }
}

/// Waits for a transfer, and returns the agent and the repository that it has occupied.
async fn follow(transfers: Transfers, transfer: Transfer, members: Vec<Member>) -> Vec<String> {
    // A panic must not leave them occupied.
    let _ = AssertUnwindSafe(transfers.follow(transfer.clone(), members)).catch_unwind().await;
    let repository =
        matches!(transfer.step, Step::Maintain | Step::Verify).then(|| transfer.volume.repository());
    repository.into_iter().chain([transfer.agent_id]).collect()
}

/// The jobs to start now, which it marks as busy.
fn due(
    transfers: &Transfers,
    view: &View,
    now: u64,
    busy: &mut BTreeSet<String>,
) -> Vec<(Transfer, Vec<Member>)> {
    let table = &view.volumes;
    let mut jobs = Vec::new();
    if table.target().is_none() || table.is_read_only {
        return jobs;
    }

    let agents = BTreeSet::from_iter(agents_up(view));
    for (volume, step, failures) in table.due_maintenance(now) {
        if !busy.contains(&volume.repository())
            // After a failure it is another agent's turn.
            && let Some(agent) = agents.iter().nth(failures as usize % agents.len().max(1))
            && busy.insert(agent.clone())
        {
            busy.insert(volume.repository());
            jobs.push((transfers.new_transfer(agent, volume.clone(), "maintain", step), Vec::new()));
        }
    }

    let sources = table.sources(view.agents.values().map(|row| &**row));
    for source in table.due_backups(&sources, now).into_iter().filter(|source| agents.contains(&source.agent))
    {
        let volume = &source.member.volume;
        if !busy.contains(&volume.repository()) && busy.insert(source.agent.clone()) {
            jobs.push((
                transfers.new_transfer(&source.agent, volume.clone(), SCHEDULED_JOB, Step::Backup),
                source.group(&sources),
            ));
        }
    }
    jobs
}
