//! Starts the backups of volumes that are due, and the daily maintenance of repositories, one at a time on each agent.
//! A new leader finds the same ones due, and so joins the jobs that still run.

use std::collections::BTreeSet;
use std::time::Duration;

use background::JoinSet;
use model::volumes::backups::Target;
use model::volumes::transfers::{Member, SCHEDULED_JOB, Step, Transfer};
use tokio::sync::watch;
use tokio::time::sleep;

use super::transfers::{Transfers, agents_up, open_target};
use crate::logic::{BackupEntry, unix_secs};
use crate::view::View;

const INTERVAL: Duration = Duration::from_secs(3);
const MAINTENANCE_INTERVAL: u64 = 86_400;

/// Never returns.
pub(super) async fn run(transfers: Transfers, target: watch::Sender<Option<Target>>) {
    let mut running: JoinSet<Vec<String>> = JoinSet::new();
    // The agents with a job, and the repositories under maintenance.
    let mut busy = BTreeSet::new();
    let mut retiring = JoinSet::new();
    let mut sealing = JoinSet::new();
    loop {
        sleep(INTERVAL).await;
        while let Some(ended) = running.try_join_next() {
            for name in ended.unwrap_or_default() {
                busy.remove(&name);
            }
        }
        retiring.try_join_next();
        sealing.try_join_next();
        if transfers.handle.epoch().is_none() {
            target.send_replace(None);
            continue;
        }
        let Ok(view) = transfers.handle.view().await else { continue };
        target.send_replace(open_target(&view).ok());
        if retiring.is_empty() && !view.volumes.outdated.is_empty() {
            let transfers = transfers.clone();
            retiring.spawn(async move { transfers.retire(None).await });
        }
        if sealing.is_empty() && view.volumes.due_seals().next().is_some() {
            let transfers = transfers.clone();
            sealing.spawn(async move { transfers.seal_due(None).await });
        }
        for (transfer, members) in due(&transfers, &view, &mut busy) {
            running.spawn(follow(transfers.clone(), transfer, members));
        }
    }
}

/// Waits for a transfer, and returns the agent and the repository that it has occupied.
async fn follow(transfers: Transfers, transfer: Transfer, members: Vec<Member>) -> Vec<String> {
    transfers.follow(transfer.clone(), members).await;
    let repository = (transfer.step == Step::Maintain).then(|| transfer.volume.repository());
    repository.into_iter().chain([transfer.agent_id]).collect()
}

/// The jobs to start now, which it marks as busy.
fn due(transfers: &Transfers, view: &View, busy: &mut BTreeSet<String>) -> Vec<(Transfer, Vec<Member>)> {
    let table = &view.volumes;
    let mut jobs = Vec::new();
    if table.target().is_none() {
        return jobs;
    }
    let now = unix_secs(transfers.handle.clock().now());
    let up = BTreeSet::from_iter(agents_up(view));
    for entry in table.backups.values() {
        if let BackupEntry::Repository { volume, history } = &**entry
            && history.due(MAINTENANCE_INTERVAL) <= now
            && !busy.contains(&volume.repository())
            // After a failure it is another agent's turn.
            && let Some(agent) = up.iter().nth(history.failures as usize % up.len().max(1))
            && busy.insert(agent.clone())
        {
            busy.insert(volume.repository());
            jobs.push((transfers.own(agent, volume.clone(), "maintain", Step::Maintain), Vec::new()));
        }
    }
    let sources = table.sources(view.agents.values().map(|row| &**row));
    let timed = sources.iter().filter_map(|source| {
        let every = source.member.schedule?.every_secs;
        // A volume that has come into use is due at once, so that the target shows it as a live one.
        let history = table.history(&source.member);
        let history = history.filter(|last| !last.was_idle || source.member.is_idle || last.failures > 0);
        Some((history.map_or(0, |history| history.due(every)), source))
    });
    let mut waiting: Vec<_> =
        timed.filter(|(due, source)| *due <= now && up.contains(&source.agent)).collect();
    waiting.sort_by_key(|(due, _)| *due);
    for (_, source) in waiting {
        let volume = &source.member.volume;
        if !busy.contains(&volume.repository()) && busy.insert(source.agent.clone()) {
            jobs.push((
                transfers.own(&source.agent, volume.clone(), SCHEDULED_JOB, Step::Backup),
                source.group(&sources),
            ));
        }
    }
    jobs
}
