//! Knows when a team may have reached its limit, and acts on the verdict of its budget.

use std::time::{Duration, Instant};

use background::spawn_blocking;
use model::size::format_bytes;
use security::access::Path;

use super::super::free_space::rounded;
use super::super::measure::INODE_BYTES;
use super::DiskGuard;
use super::budget::{self, Budget, Limit, SCARCE, Space, TOLERANCE, Verdict};
use super::items::Item;
use super::walk::Size;
use crate::logic::Event;
use crate::logic::disk_guard::Purpose;
use crate::service::Handle;
use crate::service::checkpoint::remove_run;
use crate::service::containerizer::Eviction;

/// Longest time between two measurements of a team that is beyond its limit, within it, or has none.
const EXCEEDED_INTERVAL: Duration = Duration::from_secs(2);
const LIMITED_INTERVAL: Duration = Duration::from_secs(10);
const UNLIMITED_INTERVAL: Duration = Duration::from_secs(600);
/// Time for which a small sandbox outlives its task in any case, so that clients can read the last output.
const READ_TIME: Duration = Duration::from_secs(60);

pub(super) struct TeamLimit {
    team: Path,
    budget: Budget,
    /// The quota at the last measurement.
    quota: Option<u64>,
    /// The disk at the last poll.
    space: Option<Space>,
    /// The bytes that the disk may lose until the next measurement.
    pub(super) room: u64,
    deadline: Instant,
    pub(super) has_running: bool,
    /// The number of measurements in a row that have found nothing of the team.
    pub(super) empty_walks: u32,
}

impl TeamLimit {
    pub(super) fn new(team: Path) -> TeamLimit {
        TeamLimit {
            team,
            budget: Budget::default(),
            quota: None,
            space: None,
            room: 0,
            deadline: Instant::now(),
            has_running: false,
            empty_walks: 0,
        }
    }

    /// Takes the result of a poll. Returns whether a measurement is due: after an interval, when the quota changes, or once
    /// the disk has lost as much free space as the team had room left.
    pub(super) fn observe(&mut self, space: Option<Space>, quota: Option<u64>) -> bool {
        if let (Some(previous), Some(current)) = (self.space, space) {
            // All that was written to the disk may be this team's.
            self.room = self.room.saturating_sub(previous.spare.saturating_sub(current.spare));
        }
        self.space = space.or(self.space);
        self.room == 0 || Instant::now() >= self.deadline || quota != self.quota
    }

    /// Judges a measurement that has taken `cost`, has the offending containers killed, and deletes garbage.
    pub(super) async fn enforce(
        &mut self,
        mut measured: Vec<(Item, Size)>,
        cost: Duration,
        guard: &DiskGuard,
        agent: &Handle,
    ) {
        measured.sort_by_key(|(item, _)| {
            item.finished.as_ref().map(|finished| (finished.since, finished.modified))
        });
        let quota = guard.quota(&self.team);
        let contents = describe_contents(&measured, quota.used_elsewhere);
        let items: Vec<_> =
            measured.into_iter().map(|(item, size)| self.charge(item, size.charged)).collect();
        self.has_running = items.iter().any(|item| !item.writers.is_empty());
        self.empty_walks = if items.is_empty() { self.empty_walks + 1 } else { 0 };

        self.quota = quota.limit;
        let guarded_space = if guard.min_free.is_off() { None } else { self.space };
        let mut verdict = self.budget.judge(&items, quota, guarded_space);
        if self.enlarge_share(&verdict, guard).await {
            verdict.stop.clear();
        }
        self.schedule(&verdict, cost);

        let excess = verdict.exceeded.map(|limit| describe(&self.team, verdict.used, limit) + &contents);
        guard.record(&self.team, &verdict, excess.clone());
        for container in verdict.stop {
            agent.send(Event::DiskQuotaExceeded { container, why: excess.clone().unwrap_or_default() }).await;
        }
        for sandbox in verdict.collect {
            tracing::info!(team = %self.team, "deleting {} early: the team is at its disk limit", sandbox.display());
            if let Ok(Err(error)) = spawn_blocking(move || remove_run(&sandbox)).await {
                tracing::warn!("{}", error.chain());
            }
        }
    }

    fn charge(&self, item: Item, bytes: u64) -> budget::Item {
        let bounded = item.writers.into_iter().filter(|run| run.team.as_ref() == Some(&self.team));
        budget::Item {
            is_kept_root: matches!(item.purpose, Purpose::KeptRoot(_)),
            directory: item.directory,
            bytes,
            writers: bounded.map(|run| run.container).collect(),
            is_garbage: item
                .finished
                .is_some_and(|finished| bytes > TOLERANCE || finished.since.elapsed() > READ_TIME),
        }
    }

    /// Evicts the team's own unneeded images before a task is stopped for its share of the disk. Returns whether there
    /// were any.
    async fn enlarge_share(&self, verdict: &Verdict, guard: &DiskGuard) -> bool {
        let Some(Limit::Share(share)) = verdict.exceeded else { return false };
        // The share grows by half of what is freed.
        let bytes = verdict.used.saturating_sub(share).saturating_mul(2);
        !verdict.stop.is_empty() && guard.provisioner.evict(Eviction::OfTeam(&self.team), bytes, None).await
    }

    fn schedule(&mut self, verdict: &Verdict, cost: Duration) {
        let interval = match verdict.room {
            Some(0) => EXCEEDED_INTERVAL,
            Some(_) => LIMITED_INTERVAL,
            None => UNLIMITED_INTERVAL,
        };
        self.deadline = Instant::now() + interval.max(cost * 10);

        // Also measure again when the disk becomes scarce, since the team's share applies from then on.
        let until_scarce = self.space.and_then(|space| space.spare.checked_sub(SCARCE)).unwrap_or(u64::MAX);
        self.room = verdict.room.unwrap_or(u64::MAX).min(until_scarce).max(TOLERANCE);
    }
}

/// The clauses that explain a team's usage: its number of files if that dominates, and what has over a tenth of it.
fn describe_contents(measured: &[(Item, Size)], used_elsewhere: u64) -> String {
    let used = used_elsewhere + measured.iter().map(|(_, size)| size.charged).sum::<u64>();
    let files: u64 =
        measured.iter().flat_map(|(_, size)| size.by_device.values()).map(|content| content.inodes).sum();

    let mut clauses = Vec::new();
    if files * INODE_BYTES > used / 2 {
        clauses
            .push(format!("; its {files} files here count as at least {} each", format_bytes(INODE_BYTES)));
    }
    for (item, size) in measured.iter().filter(|(_, size)| size.charged > used / 10) {
        let place = match &item.purpose {
            Purpose::NamedVolume(name) => format!("the volume {name}"),
            Purpose::KeptRoot(command) => format!("the files of {}, which {command} discards", item.holder),
            Purpose::Sandbox => format!("the sandbox and logs of {}", item.holder),
            Purpose::PersistentVolume | Purpose::ProjectPath | Purpose::Storage => continue,
        };
        clauses.push(format!("; {} are in {place}", format_bytes(rounded(size.charged))));
    }
    clauses.concat()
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
