//! Starts the backups of volumes that are due, the daily maintenance of repositories and delayed purges, one at a
//! time on each agent. A new leader finds the same ones due, and so joins the jobs that still run.

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use background::JoinSet;
use futures_util::FutureExt as _;
use model::volumes::backups::{ClusterTarget, DuePurge};
use model::volumes::transfers::{Member, SCHEDULED_JOB, Step, VolumeRef};
use serving::clock;
use tokio::sync::{Mutex, watch};
use tokio::time::{Instant, sleep};

use super::moments::{SetRun, moment_id};
use super::transfers::{Transfers, agents_up, open_cluster_passphrase, open_target};
use crate::logic::{BackupChange, MomentRequest, Occasion, unix_secs};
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
    let mut jobs = Jobs::default();
    let mut retiring = JoinSet::new();
    let mut sealing = JoinSet::new();
    let mut tidying = JoinSet::new();
    let mut surveying = JoinSet::new();
    let mut surveys = Surveys { last: Instant::now(), last_volume_backup: 0 };
    let mut joining_since: Option<Instant> = None;
    let mut round = 0;

    loop {
        sleep(INTERVAL).await;
        jobs.reap();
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
            surveying.spawn(transfers.clone().follow(survey));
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
        if view.volumes.target().is_some() && is_writable {
            jobs.start_maintenance(&transfers, &view, now);
            jobs.start_backups(&transfers, &view, now);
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
        transfers.clone().follow(transfers.new_transfer(&agent, volume, "tidy", step)).await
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

/// The backups and the maintenance that run.
#[derive(Default)]
struct Jobs {
    /// Each returns the names that it has occupied.
    running: JoinSet<Vec<String>>,
    /// The number of jobs of each agent, copy of a volume, and repository under maintenance.
    busy: BTreeMap<String, usize>,
    /// By agent. A stack's moment doesn't wait until all its agents are free, so its sets queue up here.
    turns: BTreeMap<String, Arc<Mutex<()>>>,
}

fn name_of(agent: &str, member: &Member) -> String {
    format!("{agent} {} {}", member.volume.role, member.volume.name)
}

impl Jobs {
    fn reap(&mut self) {
        while let Some(ended) = self.running.try_join_next() {
            for name in ended.unwrap_or_default() {
                self.busy.entry(name).and_modify(|count| *count -= 1);
            }
        }
        self.busy.retain(|_, count| *count > 0);
        self.turns.retain(|agent, _| self.busy.contains_key(agent));
    }

    fn spawn(&mut self, names: Vec<String>, job: impl Future<Output = ()> + Send + 'static) {
        for name in &names {
            *self.busy.entry(name.clone()).or_default() += 1;
        }
        // A panic must not leave them occupied.
        self.running.spawn(AssertUnwindSafe(job).catch_unwind().map(|_| names));
    }

    fn start_maintenance(&mut self, transfers: &Transfers, view: &View, now: u64) {
        let agents = BTreeSet::from_iter(agents_up(view));
        for (volume, step, failures) in view.volumes.due_maintenance(now) {
            if !self.busy.contains_key(&volume.repository())
                // After a failure it is another agent's turn.
                && let Some(agent) = agents.iter().nth(failures as usize % agents.len().max(1))
                && !self.busy.contains_key(agent)
            {
                let transfer = transfers.new_transfer(agent, volume.clone(), "maintain", step);
                self.spawn(
                    vec![agent.clone(), volume.repository()],
                    transfers.clone().follow(transfer).map(drop),
                );
            }
        }
    }

    fn start_backups(&mut self, transfers: &Transfers, view: &View, now: u64) {
        let agents = BTreeSet::from_iter(agents_up(view));
        let sources = view.volumes.sources(view.agents.values().map(|row| &**row));
        for first in view.volumes.due_backups(&sources, now) {
            let volume = &first.member.volume;
            if !agents.contains(&first.agent)
                || self.busy.contains_key(&first.agent)
                || self.busy.contains_key(&volume.repository())
            {
                continue;
            }

            let transfer = transfers.new_transfer(&first.agent, volume.clone(), SCHEDULED_JOB, Step::Backup);
            let id = moment_id(transfer.request);
            let request = MomentRequest {
                first,
                sources: &sources,
                stacks: &view.stacks,
                occasion: Occasion::Schedule,
                id,
                now,
            };
            let mut sets = view.volumes.plan_moment(&request);
            // A dead host or a long upload leaves the moment incomplete, rather than the other volumes without backups.
            sets.retain(|set| {
                agents.contains(&set.agent)
                    && set.members().all(|member| !self.busy.contains_key(&name_of(&set.agent, member)))
            });

            for mut run in SetRun::chain(transfers, &transfer, sets) {
                let agent = run.set.agent.clone();
                let turn = self.turns.entry(agent.clone()).or_default().clone();
                let names =
                    run.set.members().map(|member| name_of(&agent, member)).chain([agent.clone()]).collect();
                self.spawn(names, async move {
                    run.await_previous().await;
                    let _turn = turn.lock().await;
                    run.run().await;
                });
            }
        }
    }
}
