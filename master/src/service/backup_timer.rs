//! Starts the backups of volumes that are due, the daily maintenance of repositories and delayed purges, one at a
//! time on each agent. A new leader finds the same ones due, and so joins the jobs that still run.

use std::collections::BTreeSet;
use std::time::Duration;

use background::JoinSet;
use model::volumes::backups::{ClusterTarget, DuePurge};
use model::volumes::transfers::{Member, SCHEDULED_JOB, Step, Transfer, VolumeRef};
use serving::clock;
use tokio::sync::watch;
use tokio::time::sleep;

use super::transfers::{Transfers, agents_up, open_cluster_passphrase, open_target};
use crate::logic::{BackupChange, unix_secs};
use crate::view::View;

const INTERVAL: Duration = Duration::from_secs(3);
/// The pause after a delayed purge or a scan has failed.
const RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// Starts the work that is due at each [`INTERVAL`] while this master leads, and publishes the target. Never returns.
pub(super) async fn run(transfers: Transfers, target: watch::Sender<Option<ClusterTarget>>) {
    let mut running: JoinSet<Vec<String>> = JoinSet::new();
    // The agents with a job, and the repositories under maintenance.
    let mut busy = BTreeSet::new();
    let mut retiring = JoinSet::new();
    let mut sealing = JoinSet::new();
    let mut tidying = JoinSet::new();
    let mut round = 0;
    loop {
        sleep(INTERVAL).await;
        while let Some(ended) = running.try_join_next() {
            for name in ended.unwrap_or_default() {
                busy.remove(&name);
            }
        }
        // Each of these three sets has at most one task. Reaping it lets the next one start below.
        retiring.try_join_next();
        sealing.try_join_next();
        tidying.try_join_next();
        if transfers.handle.epoch().is_none() {
            target.send_replace(None);
            continue;
        }
        let Ok(view) = transfers.handle.view().await else { continue };
        let now = unix_secs(clock::now().wall);
        target.send_replace(cluster_target(&view, now));
        let purges: Vec<DuePurge> = view.volumes.purges().filter(|purge| purge.is_due()).cloned().collect();
        let needs_scan = view.volumes.needs_scan && view.volumes.target().is_some();
        if tidying.is_empty() && (needs_scan || !purges.is_empty()) {
            // After a failure it is another agent's turn.
            let up = agents_up(&view);
            round += 1;
            if let Some(agent) = up.get(round % up.len().max(1)) {
                tidying.spawn(tidy(transfers.clone(), agent.clone(), needs_scan, purges));
            }
        }
        if retiring.is_empty() && !view.volumes.outdated.is_empty() {
            let transfers = transfers.clone();
            retiring.spawn(async move { transfers.retire(None).await });
        }
        if sealing.is_empty() && view.volumes.due_seals().next().is_some() {
            let transfers = transfers.clone();
            sealing.spawn(async move { transfers.seal_due(None).await });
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
    transfers.follow(transfer.clone(), members).await;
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
    if table.target().is_none() {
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
