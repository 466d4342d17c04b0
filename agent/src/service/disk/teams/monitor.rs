//! Measures one team's disk usage whenever it may have reached its limit, and acts on the verdict.

use std::sync::Arc;
use std::time::{Duration, Instant};

use background::spawn_blocking;
use locking::lock;
use model::size::format_bytes;
use security::access::Path;
use tokio::sync::Notify;
use wire::link::TeamDiskQuota;

use super::super::free_space::{rounded, spare_space};
use super::TeamDisks;
use super::budget::{Budget, Limit, SCARCE, Space, TOLERANCE, Verdict};
use super::items::Sandboxes;
use crate::logic::Event;
use crate::service::AgentContext;
use crate::service::checkpoint::remove_run;
use crate::service::containerizer::Eviction;

/// The fastest writing that polls of the free space are timed for, in bytes per millisecond.
const MAX_WRITE_RATE: u64 = 4 << 20;
const MIN_POLL_INTERVAL: Duration = Duration::from_millis(10);
const MAX_POLL_INTERVAL: Duration = Duration::from_secs(1);
/// Longest time between two measurements of a team that is beyond its limit, within it, or has none.
const EXCEEDED_INTERVAL: Duration = Duration::from_secs(2);
const LIMITED_INTERVAL: Duration = Duration::from_secs(10);
const UNLIMITED_INTERVAL: Duration = Duration::from_secs(600);

pub(super) struct Monitor {
    team: Path,
    disks: Arc<TeamDisks>,
    context: AgentContext,
    sandboxes: Sandboxes,
    budget: Budget,
    quota: TeamDiskQuota,
}

impl Monitor {
    pub(super) fn new(team: Path, disks: Arc<TeamDisks>, context: AgentContext) -> Monitor {
        Monitor {
            team,
            disks,
            context,
            sandboxes: Sandboxes::default(),
            budget: Budget::default(),
            quota: TeamDiskQuota::default(),
        }
    }

    /// Runs until two measurements in a row find nothing of the team on this agent. Returns `None` if the agent stops.
    pub(super) async fn run(mut self, changed: Arc<Notify>) -> Option<()> {
        let mut was_empty = false;
        loop {
            self.take_changes();

            let started_at = Instant::now();
            let space = self.space().await;
            let view = self.context.reader.view().await?;
            let measuring = spawn_blocking(move || {
                let items =
                    self.sandboxes.measure_team(&self.team, &view, &self.context.paths, &self.disks.runtime);
                (self, items)
            });
            let items;
            (self, items) = measuring.await.ok()?;

            let is_empty_again = was_empty && items.is_empty();
            was_empty = items.is_empty();
            if is_empty_again && self.retire() {
                return Some(());
            }

            let guarded_space = if self.disks.min_free.is_off() { None } else { space };
            let mut verdict = self.budget.judge(&items, self.quota, guarded_space);
            let cost = started_at.elapsed();
            if self.enlarge_share(&verdict).await {
                verdict.stop.clear();
            }

            self.apply(&verdict).await;
            self.wait(&verdict, space, cost, &changed).await;
        }
    }

    /// Takes over the team's new runs and its current quota from the shared table.
    fn take_changes(&mut self) {
        if let Some(team) = lock(&self.disks.teams).get_mut(&self.team) {
            team.new_runs.drain(..).for_each(|run| self.sandboxes.add(run));
            self.quota = team.quota;
        }
    }

    /// Forgets the team, unless it has a new run. Returns whether it was forgotten.
    fn retire(&self) -> bool {
        let mut teams = lock(&self.disks.teams);
        teams.retain(|path, team| *path != self.team || !team.new_runs.is_empty());
        !teams.contains_key(&self.team)
    }

    /// The space of the work directory's disk or the named volumes' disk, whichever has less to spare.
    async fn space(&self) -> Option<Space> {
        let work_dir = self.context.paths.work_dir().to_owned();
        let limit = self.disks.min_free;
        let tightest = move || {
            // Volumes may have a disk of their own.
            let directories = [work_dir.join("volumes/named"), work_dir];
            directories
                .iter()
                .filter_map(|directory| spare_space(limit, directory))
                .min_by_key(|space| space.spare)
        };
        spawn_blocking(tightest).await.ok()?
    }

    /// Records a verdict, has the offending containers killed, and deletes the sandboxes that it names.
    async fn apply(&self, verdict: &Verdict) {
        let excess = verdict.exceeded.map(|limit| describe(&self.team, verdict.used, limit));
        self.disks.record(&self.team, verdict, excess.clone());
        for container in &verdict.stop {
            let why = excess.clone().unwrap_or_default();
            self.context.reader.send(Event::DiskQuotaExceeded { container: container.clone(), why }).await;
        }
        for sandbox in verdict.collect.clone() {
            tracing::info!(team = %self.team, "deleting {} early: the team is at its disk limit", sandbox.display());
            if let Ok(Err(error)) = spawn_blocking(move || remove_run(&sandbox)).await {
                tracing::warn!("{}", error.chain());
            }
        }
    }

    /// Evicts the team's own unneeded images before a task is stopped for its share of the disk. Returns whether there
    /// were any.
    async fn enlarge_share(&self, verdict: &Verdict) -> bool {
        let Some(Limit::Share(share)) = verdict.exceeded else { return false };
        // The share grows by half of what is freed.
        let bytes = verdict.used.saturating_sub(share).saturating_mul(2);
        !verdict.stop.is_empty()
            && self.disks.provisioner.evict(Eviction::OfTeam(&self.team), bytes, None).await
    }

    /// Waits until the next measurement is due: after an interval, when the quota changes, or once the disk has lost as
    /// much free space as the team had room left. The last measurement has taken `cost`.
    async fn wait(&mut self, verdict: &Verdict, space: Option<Space>, cost: Duration, changed: &Notify) {
        let interval = match verdict.room {
            Some(0) => EXCEEDED_INTERVAL,
            Some(_) => LIMITED_INTERVAL,
            None => UNLIMITED_INTERVAL,
        };
        let deadline = Instant::now() + interval.max(cost * 10);
        let limit = self.quota.limit;
        let mut spare = space.map_or(u64::MAX, |space| space.spare);
        // Also measure again when the disk becomes scarce, since the team's share applies from then on.
        let until_scarce = spare.checked_sub(SCARCE).unwrap_or(u64::MAX);
        let mut room = verdict.room.unwrap_or(u64::MAX).min(until_scarce).max(TOLERANCE);
        while room > 0 && Instant::now() < deadline && self.quota.limit == limit {
            let min_pause = if self.sandboxes.has_running() { MIN_POLL_INTERVAL } else { MAX_POLL_INTERVAL };
            let pause = Duration::from_millis(room / MAX_WRITE_RATE).clamp(min_pause, MAX_POLL_INTERVAL);
            let _ = tokio::time::timeout(pause, changed.notified()).await;
            self.take_changes();
            let spare_now = self.space().await.map_or(spare, |space| space.spare);
            // All that was written to the disk may be this team's.
            room = room.saturating_sub(spare.saturating_sub(spare_now));
            spare = spare_now;
        }
    }
}

fn describe(team: &Path, used: u64, limit: Limit) -> String {
    let size = |bytes| format_bytes(rounded(bytes));
    match limit {
        Limit::Quota { limit, used_elsewhere } => format!(
            "Disk usage of {team} ({} in sandboxes, logs, volumes and trash) exceeds its quota ({})",
            size(used.saturating_add(used_elsewhere)),
            size(limit)
        ),
        Limit::Share(share) => format!(
            "Disk usage of {team} on this agent ({}) exceeds its share ({}) of the nearly full disk",
            size(used),
            size(share)
        ),
    }
}
