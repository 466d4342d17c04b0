//! Detects deployments that can't finish, so that no command waits for ever.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::bail;
use api::PathId;
use api::labels::{DEPLOYMENT_FAILURES_LABEL, DEPLOYMENT_TIMEOUT_LABEL, IN_PLACE_LABEL};
use client::text::visible;
use client::{App, Failure, Marathon, app_path, decoration};
use serde_json::json;
use tokio::time::Instant;

use crate::logic::health::outages::{Absence, Blocker, Outages};
use crate::logic::health::status;
use crate::progress;
use crate::read::failed_output::report_failed;
use crate::read::outages;

/// Number of failed launches without progress that makes a change count as stuck.
const MAX_FAILURES: usize = 3;
/// After this time a single failure is enough, if at most half of the new instances serve.
const SLOW_AFTER: Duration = Duration::from_secs(60);
/// Interval of dry runs. Marathon has received offers of all agents after this time.
const DRY_RUN_INTERVAL: Duration = Duration::from_secs(10);
/// How often the master is asked for absent agents.
const OUTAGE_INTERVAL: Duration = Duration::from_secs(2);
/// A replica that may return to a deactivated agent has been launched there after this time.
const RETURN_TIMEOUT: Duration = Duration::from_secs(8);

/// Failures of the apps of a change so far.
#[derive(Debug)]
pub struct StuckApps {
    apps: BTreeMap<PathId, AppProgress>,
    /// Time of the last dry run that checked whether the instances fit on any agent.
    last_dry_run: Instant,
    /// Whether errors say how to roll back the app.
    advises_rollback: bool,
    outages: Outages,
    outages_read: Instant,
    /// Since when each app has lacked an instance that isn't launched.
    unlaunched: BTreeMap<PathId, Instant>,
    /// The apps whose wait for a silent agent has been mentioned.
    noted: BTreeSet<PathId>,
}

#[derive(Debug)]
struct AppProgress {
    /// Number of old instances, and the most new ones that have served at the same time.
    old: usize,
    serving: usize,
    /// Time of the last progress.
    since: Instant,
    /// Times of failures since an old instance stopped.
    failures: BTreeSet<String>,
}

impl AppProgress {
    fn new(old: usize, serving: usize, now: Instant) -> AppProgress {
        AppProgress { old, serving, since: now, failures: BTreeSet::new() }
    }

    /// Records progress. A change in the number of old instances also clears the failures; more serving instances don't.
    fn update(&mut self, old: usize, serving: usize, now: Instant) {
        if self.old != old {
            *self = AppProgress::new(old, self.serving.max(serving), now);
        } else if self.serving < serving {
            (self.serving, self.since) = (serving, now);
        }
    }

    fn is_slow(&self, now: Instant) -> bool {
        now.duration_since(self.since) > SLOW_AFTER
    }
}

impl Default for StuckApps {
    fn default() -> StuckApps {
        StuckApps {
            apps: BTreeMap::new(),
            last_dry_run: Instant::now(),
            advises_rollback: true,
            outages: Outages::default(),
            outages_read: Instant::now(),
            unlaunched: BTreeMap::new(),
            noted: BTreeSet::new(),
        }
    }
}

impl StuckApps {
    /// For the apps of a stack, which is rolled back as a whole, and for restarts.
    pub fn without_rollback_advice() -> StuckApps {
        StuckApps { advises_rollback: false, ..StuckApps::default() }
    }

    /// Checks an app during a change that was made at `version`. Fails with the reason if the change can't finish.
    pub async fn check(
        &mut self,
        marathon: &Marathon,
        id: &PathId,
        app: &App,
        version: &str,
    ) -> anyhow::Result<()> {
        Box::pin(self.check_agents(marathon, id, app)).await?;

        // Marathon itself rolls back a change with these limits.
        let limits = [DEPLOYMENT_FAILURES_LABEL, DEPLOYMENT_TIMEOUT_LABEL];
        if limits.iter().any(|label| app.labels.contains_key(*label))
            && !Box::pin(is_irreversible(marathon, id, app)).await
        {
            return Ok(());
        }

        let old_count = app.old_count();
        let serving =
            app.new_instances().filter(|task| task.is_running() && task.is_healthy() != Some(false)).count();
        let now = Instant::now();
        let new_progress = || AppProgress::new(old_count, serving, now);
        let progress = self.apps.entry(id.clone()).or_insert_with(new_progress);
        progress.update(old_count, serving, now);

        if let Some(failure) = status::counted_failure(app, version) {
            if app.is_current(&failure.version) {
                progress.failures.insert(failure.timestamp.clone());
            }
            let at_most_half_serve = 2 * serving as u64 <= app.instances;
            let limit = if progress.is_slow(now) { 1 } else { MAX_FAILURES };
            if at_most_half_serve && progress.failures.len() >= limit {
                Box::pin(report_failed(marathon, app, version)).await;
                let why = describe_failure(id, failure);
                bail!("{}{}", visible(&why), self.describe_rollback(id, old_count));
            }
        }

        // A new app may wait for agents that have yet to register.
        if old_count > 0 && app.lacks_instances() && self.last_dry_run.elapsed() > DRY_RUN_INTERVAL {
            self.last_dry_run = Instant::now();
            // A dry run without changes asks whether the present definition fits. After an error, the wait goes on.
            let dry_run = decoration(marathon.dry_run(&app_path(id), &json!({}), "").await)
                .flatten()
                .unwrap_or_default();
            if let Some(why) = &dry_run.obstacle {
                bail!(
                    "{id}: the change can't be finished: {}{}",
                    visible(why),
                    self.describe_rollback(id, old_count)
                );
            }
        }
        Ok(())
    }

    /// Fails if an app can't start without an agent that is lost or deactivated, and mentions a wait for a silent one.
    async fn check_agents(&mut self, marathon: &Marathon, id: &PathId, app: &App) -> anyhow::Result<()> {
        if has_unlaunched(app) {
            self.unlaunched.entry(id.clone()).or_insert_with(Instant::now);
        } else {
            self.unlaunched.remove(id);
        }

        if self.outages_read.elapsed() > OUTAGE_INTERVAL {
            let with_closed = self.unlaunched.values().any(|since| since.elapsed() > RETURN_TIMEOUT);
            self.outages =
                decoration(outages::fetch_for_wait(marathon, with_closed).await).unwrap_or_default();
            self.outages_read = Instant::now();
        }

        if let Some(since) = self.unlaunched.get(id)
            && let Some(blocker) = self.outages.find_required(app)
        {
            if is_final(blocker.absence, app, since.elapsed()) {
                bail!("{id}: {blocker}");
            }
            self.note_silence(id, &blocker);
        }
        if let Some(blocker) = self.outages.find_silent_instance(app) {
            self.note_silence(id, &blocker);
        }
        Ok(())
    }

    fn note_silence(&mut self, id: &PathId, blocker: &Blocker) {
        if blocker.absence == Absence::Silent && self.noted.insert(id.clone()) {
            progress::note(format_args!("{id}: {}; waiting until it is back or lost", blocker.cause));
        }
    }

    /// The sentences that follow an error: which instances still run, and how to undo the change.
    fn describe_rollback(&self, id: &PathId, old_count: usize) -> String {
        let mut text = String::new();
        if old_count > 0 {
            text.push_str(&format!(". {} on as before", status::running_instances(old_count as u64)));
        }
        if self.advises_rollback {
            text.push_str(&format!(". `tepui app rollback {id}` undoes the change"));
        }
        text
    }
}

/// Whether an instance of the current definition has yet to be launched on an agent that isn't lost.
fn has_unlaunched(app: &App) -> bool {
    let launched = app.new_instances().filter(|task| task.state != "TASK_UNREACHABLE");
    launched.count() as u64 + app.progress.finished < app.instances
}

/// Whether an app that has `waited` for its absent agent needs an operator to start.
fn is_final(absence: Absence, app: &App, waited: Duration) -> bool {
    match absence {
        Absence::Lost => true,
        // The master soon decides whether it is lost.
        Absence::Silent => false,
        Absence::Closed => waited > RETURN_TIMEOUT && app.old_count() == 0 && app.progress.state != "delayed",
    }
}

/// Whether a service runs `--in_place`, and has no earlier version there. After an error, the next poll asks again.
async fn is_irreversible(marathon: &Marathon, id: &PathId, app: &App) -> bool {
    app.labels.contains_key(IN_PLACE_LABEL)
        && decoration(marathon.versions(id).await)
            .is_some_and(|versions| versions.rollback_version.as_deref().is_none_or(str::is_empty))
}

/// Describes why the new instances of an app fail.
fn describe_failure(id: &PathId, failure: &Failure) -> String {
    if failure.is_pull() {
        return format!("{id}: its new instances can't start; on {}: {}", failure.host, failure.message);
    }

    let task = &failure.task_id;
    format!(
        "{id}: its new instances fail: {failure}; `tepui task logs {task}` shows what the last one printed"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_lost_or_lastingly_closed_agent_ends_the_wait() {
        let mut app: App = client::view(&json!({"instances": 1, "versionInfo": {"lastConfigChangeAt": "2"}}));
        let long = 2 * RETURN_TIMEOUT;
        assert!(is_final(Absence::Lost, &app, Duration::ZERO) && !is_final(Absence::Silent, &app, long));
        assert!(is_final(Absence::Closed, &app, long) && !is_final(Absence::Closed, &app, Duration::ZERO));

        app.tasks = client::view(&json!([{"state": "TASK_KILLING", "version": "1"}]));
        assert!(has_unlaunched(&app) && !is_final(Absence::Closed, &app, long), "it gets that room next");
    }

    #[test]
    fn deployment_is_reported_as_slow_only_without_progress() {
        let begin = Instant::now();
        let at = |seconds| begin + Duration::from_secs(seconds);
        let mut progress = AppProgress::new(2, 0, begin);
        progress.update(2, 1, at(50));
        assert!(!progress.is_slow(at(100)));
        // An instance that restarts does not count as progress.
        progress.update(2, 0, at(101));
        progress.update(2, 1, at(102));
        assert!(progress.is_slow(at(111)));
        progress.update(1, 1, at(112));
        assert!(!progress.is_slow(at(113)));
    }
}
