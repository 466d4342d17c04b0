//! The disk usage and quota of each team: its sandboxes, logs, writable layers, volumes and trash.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use background::spawn_blocking;
use locking::lock;
use model::problems::{Problem, ProblemKind, Subject};
use security::access::{Path, Restrictions, Rule};
use tokio::sync::mpsc;
use wire::link::{FromAgent, TeamDiskQuota, TeamDiskQuotas, TeamDiskUsage};

use super::DiskGuard;
use super::budget::Verdict;
use crate::logic::RunId;
use crate::service::AgentContext;
use crate::service::named_volumes::NamedVolumes;

/// Interval between reports to the master, whose answers bring changes of quota.
const REPORT_INTERVAL: Duration = Duration::from_secs(3);

/// What to do about a team that exceeds its limit.
pub(crate) const DISK_REMEDY: &str = "delete files with `tepui run --user=root --mem=32 --ulimit=fsize=0 \
    -v VOLUME:/data IMAGE rm /data/FILE`, or whole volumes with `tepui volume delete` and `tepui volume purge`, \
    or a service's own files with `tepui compose -p STACK up -d --force_recreate SERVICE`, \
    or have an admin add quota or disk space";

#[derive(Default)]
pub(super) struct Team {
    /// Runs that the monitor has not taken yet, with their paths.
    pub(super) new_runs: Vec<(Path, Arc<RunId>)>,
    pub(super) quota: TeamDiskQuota,
    used: u64,
    excused: u64,
    room: Option<u64>,
    /// The message while the team exceeds its limit.
    excess: Option<String>,
    /// The volumes that tasks may still mount meanwhile.
    quiet: BTreeSet<PathBuf>,
    has_quota: bool,
    is_measured: bool,
}

/// The team whose disk limit applies to a workload: its top-level path. `None` without a policy that enforces quota.
pub(crate) fn bounded_team(path: &Path, restrictions: Option<Restrictions<'_>>) -> Option<Path> {
    let is_bounded = !restrictions?.allows(Rule::BeyondQuota) && !path.is_root();
    is_bounded.then(|| path.top_level())
}

impl DiskGuard {
    /// Starts monitoring a team unless that is done already, and adds the sandbox of `run` to it.
    pub(crate) fn track(&self, team: Path, run: Option<(Path, Arc<RunId>)>) {
        let mut teams = lock(&self.teams);
        let team = teams.entry(team).or_insert_with(|| {
            self.report_now.notify_one();
            Team::default()
        });
        team.new_runs.extend(run);
        self.changed.notify_one();
    }

    /// Forgets a team, unless it has a new run. Returns whether it was forgotten.
    pub(super) fn retire(&self, team: &Path) -> bool {
        let mut teams = lock(&self.teams);
        teams.retain(|path, state| path != team || !state.new_runs.is_empty());
        !teams.contains_key(team)
    }

    pub(super) fn quota(&self, team: &Path) -> TeamDiskQuota {
        lock(&self.teams).get(team).map(|team| team.quota).unwrap_or_default()
    }

    /// The message if a team exceeds its limit, and one of these volumes has caused that or is new.
    pub(crate) fn excess(&self, team: &Path, mut volumes: impl Iterator<Item = PathBuf>) -> Option<String> {
        let teams = lock(&self.teams);
        let team = teams.get(team)?;
        let excess = team.excess.as_ref()?;
        volumes.any(|volume| !team.quiet.contains(&volume)).then(|| excess.clone())
    }

    /// The message if a team exceeds its limit, and this kept root has caused that. Each update of a service has a new
    /// root, so that is refused only when nothing counts as quiet any more.
    pub(crate) fn root_excess(&self, team: &Path, root: &std::path::Path) -> Option<String> {
        let is_new = !root.exists();
        let teams = lock(&self.teams);
        let team = teams.get(team)?;

        let is_quiet = if is_new { !team.quiet.is_empty() } else { team.quiet.contains(root) };
        if is_quiet { None } else { team.excess.clone() }
    }

    /// The bytes that a team may still write; none without a limit.
    pub(crate) fn room(&self, team: &Path) -> Option<u64> {
        lock(&self.teams).get(team)?.room
    }

    /// Like [`DiskGuard::room`], but `None` until the team's usage and quota are known, and `u64::MAX` without a limit.
    pub(crate) fn known_room(&self, team: &Path) -> Option<u64> {
        let teams = lock(&self.teams);
        let team =
            teams.get(team).filter(|state| state.is_measured && (state.has_quota || !self.enforces_quota))?;
        let quota_left =
            team.quota.limit.map(|limit| limit.saturating_sub(team.quota.used_elsewhere + team.used));
        Some(quota_left.into_iter().chain(team.room).min().unwrap_or(u64::MAX))
    }

    /// Stores a verdict, and lists the teams beyond their limits as problems.
    pub(super) fn record(&self, team: &Path, verdict: &Verdict, excess: Option<String>) {
        let mut teams = lock(&self.teams);
        let Some(team) = teams.get_mut(team) else { return };
        team.used = verdict.used;
        team.excused = verdict.excused;
        team.is_measured = true;
        team.room = verdict.room;
        team.quiet.clone_from(&verdict.quiet);
        if std::mem::replace(&mut team.excess, excess) == team.excess {
            return;
        }
        let problems = teams.iter().filter_map(|(path, team)| {
            let subject = Subject::new("team", path.as_str());
            Some(
                Problem::warning(ProblemKind::TeamDisk, subject, team.excess.clone()?, DISK_REMEDY)
                    .owned_by(path.as_str()),
            )
        });
        serving::problems::set("disk limits of teams", problems.collect::<Vec<_>>());
    }

    /// Stores the master's quotas of the monitored teams, and wakes the monitor if one has changed.
    pub(crate) fn set_quotas(&self, quotas: TeamDiskQuotas) {
        if !self.enforces_quota {
            return;
        }
        let mut teams = lock(&self.teams);
        for (role, quota) in quotas.teams {
            let Some(team) = teams.get_mut(&Path::of(&role)) else { continue };
            team.has_quota = true;
            if std::mem::replace(&mut team.quota, quota) != quota {
                self.changed.notify_one();
            }
        }
    }

    /// Reports the usage to the master until the link closes.
    pub(crate) async fn report(self: Arc<Self>, outbox: mpsc::WeakSender<FromAgent>) {
        let mut was_empty = true;
        loop {
            let role = |team: &Path| team.as_str().trim_start_matches('/').to_owned();
            let bytes =
                lock(&self.teams).iter().map(|(path, team)| (role(path), team.used - team.excused)).collect();
            let usage = TeamDiskUsage { bytes };
            let is_empty = usage.bytes.is_empty();
            // An empty report is sent only once, after the last team has gone.
            let needs_report = !is_empty || !was_empty;
            was_empty = is_empty;
            if needs_report {
                let Some(outbox) = outbox.upgrade() else { return };
                let _ = outbox.send(usage.into()).await;
            }
            let _ = tokio::time::timeout(REPORT_INTERVAL, self.report_now.notified()).await;
        }
    }

    /// Tracks the runs, volumes and kept roots that are older than this process or than their policy.
    pub(super) async fn track_existing(&self, context: &AgentContext) {
        let Some(view) = context.reader.view().await else { return };
        let store = NamedVolumes::new(&context.paths);
        let volumes = spawn_blocking(move || store.all().unwrap_or_default()).await.unwrap_or_default();
        let volumes = volumes.iter().map(|volume| (Path::of(volume.role()), None));
        let roots = view.kept_roots().map(|(_, root)| (root.path.clone(), None));
        let grants = context.policy.now().grants;
        for (path, run) in
            view.runs_by_path().map(|(path, run)| (path, Some(run))).chain(volumes).chain(roots)
        {
            if let Some(team) = bounded_team(&path, grants.restrictions_at(&path)) {
                self.track(team, run.map(|run| (path, run)));
            }
        }
    }
}
