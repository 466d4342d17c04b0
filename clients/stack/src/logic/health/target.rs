//! Decides when the wait for an app is over. The [verdict](super::verdict) is about one moment; this adds what only time
//! shows: repeated failures, a stall, a rollback, or somebody else's change.

use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use api::labels::STACK_FORMAT_LABEL;
use client::App;

use super::status;
use super::verdict::{Demand, Evidence, Verdict, judge};

/// How long an app may fail while its dependencies start.
const STARTUP_GRACE: Duration = Duration::from_secs(60);
/// Timeout for Marathon's rollback of an app, for finding an agent for a Compose service, and for an unhealthy instance
/// with a closed port.
const MAX_STALL: Duration = Duration::from_secs(60);
/// Grace period for an app that was already waiting for an agent, since this command may just have removed the cause.
const OFFER_GRACE: Duration = Duration::from_secs(5);
const MAX_FAILURES: usize = 3;

/// What a command waits for.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug, Default)]
pub enum Wait {
    /// The instances have been started.
    Running,
    /// They have also opened their predecessors' ports, and the old instances are gone. Health counts only while Marathon
    /// keeps an old instance until the check passes.
    Replaced,
    /// They pass their health checks and have opened their predecessors' ports, unless their [`Target`] ignores those.
    Healthy,
    /// They have also outlasted Marathon's watch for failures.
    #[default]
    Works,
}

/// An app or pod that is awaited.
#[derive(Default)]
pub struct Target {
    /// The version of the change that this command has made to it.
    sent: Option<String>,
    /// It may start before a dependency accepts connections, and exit until then.
    pub is_early: bool,
    /// Nothing waits for its health, so only [`Wait::Works`] does.
    ignores_health: bool,
    /// Its config, and the time after which failures count, from its first status.
    pub config: Option<String>,
    pub since: String,
    pub failures: BTreeSet<String>,
    first_failure: Option<Instant>,
    stalled_since: Option<Instant>,
    /// A new instance has been seen with a port that it had yet to open.
    has_awaited_port: bool,
}

#[derive(PartialEq, Debug)]
pub enum WaitState {
    Done,
    Pending,
    Failed(String),
}

impl Target {
    /// `sent` is the version of this command's change, if any. An `is_early` app may exit until its dependencies are ready.
    pub fn new(sent: Option<String>, is_early: bool) -> Target {
        Target { sent, is_early, ..Target::default() }
    }

    pub fn ignoring_health(self, ignores_health: bool) -> Target {
        Target { ignores_health, ..self }
    }

    /// Starts the stall timer unless it is running, and returns whether it has run for longer than `limit`.
    fn has_stalled(&mut self, now: Instant, limit: Duration) -> bool {
        now - *self.stalled_since.get_or_insert(now) > limit
    }

    /// Whether failures are still ignored, because the app starts early and its first one is within `STARTUP_GRACE`.
    pub fn is_tolerated(&self, now: Instant) -> bool {
        self.is_early && self.first_failure.is_none_or(|first| now - first < STARTUP_GRACE)
    }

    fn demand(&self, app: &App, wait: Wait) -> Demand {
        let has_exited_before_port = self.has_awaited_port && app.progress.finished > 0;
        if wait == Wait::Works || has_exited_before_port {
            Demand::Settled
        } else if self.ignores_health {
            Demand::Started
        } else {
            Demand::Healthy
        }
    }

    /// The rules of [`Wait::Replaced`]; `None` leaves the verdict to the general rules for failures.
    fn judge_replacement(
        &mut self,
        app: &App,
        is_complete: bool,
        is_looping: bool,
        now: Instant,
    ) -> Option<WaitState> {
        let progress = &app.progress;
        self.has_awaited_port |= progress.awaited_port.is_some();
        let old_instances = || {
            app.tasks.iter().filter(|task| !app.is_current(&task.version) && task.state != "TASK_UNREACHABLE")
        };

        // An instance that exits no longer awaits its port, but hasn't opened it either.
        let is_up = if self.has_awaited_port {
            is_complete && progress.finished == 0 && progress.awaited_port.is_none()
        } else {
            is_complete || is_looping
        };
        if is_up && old_instances().next().is_none() {
            return Some(WaitState::Done);
        }

        // Without a working old instance, a failing check holds nothing back. But it stops the port's timeout.
        let is_old_working =
            old_instances().any(|task| task.is_running() && task.is_healthy() != Some(false));
        if !is_complete || !progress.is_unhealthy || is_old_working {
            return None;
        }
        if !self.has_stalled(now, MAX_STALL) {
            return Some(WaitState::Pending);
        }
        let cause = progress.awaited_port.as_ref()?;
        Some(WaitState::Failed(format!("its new instance is unhealthy, and gets no requests: {cause}")))
    }

    /// Decides from an app's status whether the wait is over. Also records its failures, and how long it has stalled.
    pub fn observe(&mut self, app: &App, wait: Wait, now: Instant) -> WaitState {
        let config = app.version_info.last_config_change_at.clone().unwrap_or_default();
        // The first status fixes which configuration is awaited, and from when failures count.
        if self.config.is_none() {
            let is_replaced = self.sent.as_ref().is_some_and(|sent| app.version > *sent);
            self.config = if is_replaced { self.sent.clone() } else { Some(config.clone()) };
            let last_failure = app.last_task_failure.as_ref().map(|failure| failure.timestamp.clone());
            self.since = self.sent.clone().or(last_failure).unwrap_or_default();
        }

        let is_deploying = !app.deployments.is_empty();
        let failure = status::counted_failure(app, &self.since);
        let cause = failure.map(ToString::to_string).or_else(|| app.progress.rolled_back.clone());
        let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
        if let Some(failure) = failure.filter(|failure| app.is_current(&failure.version)) {
            self.failures.insert(failure.timestamp.clone());
            self.is_early &= !failure.is_pull();
            self.first_failure.get_or_insert(now);
        }

        // A newer configuration than the awaited one is another change, and an older one is a rollback.
        match Some(&config).cmp(&self.config.as_ref()) {
            std::cmp::Ordering::Equal => {}
            std::cmp::Ordering::Greater => {
                return WaitState::Failed("it was changed again meanwhile".to_owned());
            }
            std::cmp::Ordering::Less if is_deploying && !self.has_stalled(now, MAX_STALL) => {
                return WaitState::Pending;
            }
            std::cmp::Ordering::Less => {
                return WaitState::Failed(format!("the change was rolled back{cause}"));
            }
        }

        let progress = &app.progress;
        if progress.is_held {
            return WaitState::Pending;
        }

        if let Some(state) = super::post_start::wait_state(app, self.sent.as_deref()) {
            return state;
        }

        // `has_exited` stays set after a crash long ago, which says nothing about the instances of this change.
        let is_first_launch = self.sent.is_some()
            && failure.is_none()
            && matches!(progress.state.as_str(), "deploying" | "starting");
        let is_looping =
            progress.has_exited && app.old_count() == 0 && progress.state != "waiting" && !is_first_launch;
        let is_complete = !app.lacks_instances() && app.new_instances().count() as u64 <= app.instances;
        if wait == Wait::Running && (is_complete || is_looping) {
            return WaitState::Done;
        }
        if wait == Wait::Replaced
            && let Some(verdict) = self.judge_replacement(app, is_complete, is_looping, now)
        {
            return verdict;
        }

        let has_settled = wait == Wait::Healthy || (!is_deploying && progress.watch_millis == 0);
        match judge(app, self.demand(app, wait), &Evidence::new(app)) {
            Verdict::Working if is_complete && has_settled => return WaitState::Done,
            Verdict::Failed(why) => return WaitState::Failed(why),
            _ => {}
        }

        let is_checked = !app.health_checks.is_empty();
        let is_killed =
            !self.failures.is_empty() && failure.is_some_and(|failure| failure.state == "TASK_KILLED");
        if is_killed && is_checked && app.labels.contains_key(STACK_FORMAT_LABEL) && !self.is_tolerated(now) {
            return WaitState::Failed(format!("it is unhealthy{cause}"));
        }
        // Marathon may roll an update back, and `StuckApps` judges the others.
        let is_update = is_deploying && app.old_count() > 0;
        if self.failures.len() >= MAX_FAILURES && !is_update && !self.is_tolerated(now) {
            return WaitState::Failed(format!("its instances keep failing{cause}"));
        }

        if !is_complete
            && progress.state != "waiting"
            && let Some(lost) = app.tasks.iter().find(|task| task.state == "TASK_UNREACHABLE")
        {
            if self.has_stalled(now, MAX_STALL) {
                return WaitState::Failed(format!("its agent {} is unreachable", lost.host));
            }
        } else if progress.state != "waiting" {
            self.stalled_since = None;
        } else if (!is_deploying && self.has_stalled(now, OFFER_GRACE))
            || (app.labels.contains_key(STACK_FORMAT_LABEL) && self.has_stalled(now, MAX_STALL))
        {
            return WaitState::Failed(format!("it finds no agent: {}", status::progress(app)));
        }
        WaitState::Pending
    }
}

#[cfg(test)]
mod tests {
    use client::AppProgress;
    use serde_json::json;

    use super::*;

    /// An app with a health check during its restart at version 2, with a running instance of each of these versions.
    fn restarting(versions: &[&str]) -> App {
        let tasks = versions.iter().map(|version| json!({"state": "TASK_RUNNING", "version": version}));
        client::view(&json!({
            "instances": 1, "version": "2", "versionInfo": {"lastConfigChangeAt": "2"}, "deployments": [{"id": "d"}],
            "healthChecks": [{}], "tasks": tasks.collect::<Vec<_>>(), "progress": AppProgress { is_server: true, ..AppProgress::default() },
        }))
    }

    fn target() -> Target {
        Target::new(Some("2".to_owned()), false)
    }

    #[test]
    fn restart_waits_for_health_only_while_an_old_instance_serves() {
        let mut both = restarting(&["1", "2"]);
        assert_eq!(target().observe(&both, Wait::Replaced, Instant::now()), WaitState::Pending);
        both.progress.is_unhealthy = true;
        assert!(matches!(target().observe(&both, Wait::Replaced, Instant::now()), WaitState::Failed(_)));
        both.tasks.remove(0);
        assert_eq!(target().observe(&both, Wait::Replaced, Instant::now()), WaitState::Done);
    }

    #[test]
    fn a_service_without_an_agent_fails_after_a_stall() {
        let mut app = restarting(&[]);
        app.progress.state = "waiting".to_owned();
        app.labels.insert(STACK_FORMAT_LABEL.to_owned(), json!("1"));

        let mut target = target();
        let start = Instant::now();
        assert_eq!(target.observe(&app, Wait::Works, start), WaitState::Pending);
        assert_eq!(target.observe(&app, Wait::Works, start + MAX_STALL), WaitState::Pending);
        assert!(matches!(target.observe(&app, Wait::Works, start + 2 * MAX_STALL), WaitState::Failed(_)));
    }

    #[test]
    fn rescinded_offers_do_not_fail_a_deploy() {
        for (state, fails) in [("TASK_FAILED", true), ("TASK_DROPPED", false)] {
            let mut app = restarting(&[]);
            let mut target = target();
            let mut result = WaitState::Pending;
            for timestamp in ["3", "4", "5"] {
                let failure = json!({"state": state, "version": "2", "timestamp": timestamp});
                app.last_task_failure = Some(client::view(&failure));
                result = target.observe(&app, Wait::Works, Instant::now());
            }
            assert_eq!(matches!(result, WaitState::Failed(_)), fails, "{state}");
        }
    }

    #[test]
    fn exit_does_not_end_the_wait_for_a_port() {
        let mut target = target();
        let mut closed = restarting(&["2"]);
        closed.progress.awaited_port = Some("port 80 is closed".to_owned());
        assert_eq!(target.observe(&closed, Wait::Replaced, Instant::now()), WaitState::Pending);
        closed.progress.is_unhealthy = true;
        assert_eq!(target.observe(&closed, Wait::Replaced, Instant::now()), WaitState::Pending);
        let mut exited = restarting(&[]);
        exited.progress.has_exited = true;
        assert_eq!(target.observe(&exited, Wait::Replaced, Instant::now()), WaitState::Pending);
        exited.progress.finished = 1;
        assert!(matches!(target.observe(&exited, Wait::Replaced, Instant::now()), WaitState::Failed(_)));
        assert_eq!(target.observe(&restarting(&["2"]), Wait::Replaced, Instant::now()), WaitState::Done);
    }
}
