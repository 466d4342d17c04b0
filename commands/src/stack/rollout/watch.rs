//! Waits until the apps and pods of a stack run or work. Marathon answers each request as soon as one of them changes.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::bail;
use api::PathId;
use api::labels::STACK_FORMAT_LABEL;
use client::{App, AppList, Deployment, Error, Marathon, Outage, StackStatus, escape};
use command_line::print::{self, visible};
use compose::stack::LABEL;
use http::StatusCode;
use tokio::time::Instant;

use crate::app::failed_output::last_line;
use crate::app::pulls::Pulls;
use crate::app::status;
use crate::app::stuck::StuckApps;

/// After a burst, requests are spaced to stay below the default `--restricted_rate_limit`.
const REQUEST_SPACING: Duration = Duration::from_millis(25);
const BURST: Duration = Duration::from_millis(250);
/// The interval after errors, and for a Marathon without long polling.
const POLL_INTERVAL: Duration = Duration::from_millis(500);
/// Progress is printed only if the wait is noticeable.
const QUIET_TIME: Duration = Duration::from_millis(300);
/// How often the reasons for a wait are requested, and for how many apps.
const EXPLAIN_INTERVAL: Duration = Duration::from_secs(2);
const MAX_EXPLAINED: usize = 10;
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

/// The changes of a stack's status.
pub(crate) struct Feed<'a> {
    marathon: &'a Marathon,
    stack: &'a str,
    token: String,
    with_apps: bool,
    paced_until: Instant,
}

impl<'a> Feed<'a> {
    pub fn new(marathon: &'a Marathon, stack: &'a str) -> Feed<'a> {
        Feed { marathon, stack, token: String::new(), with_apps: true, paced_until: Instant::now() }
    }

    /// The stack's next status. Returns at once the first time, and later after a change or a second.
    pub async fn next(&mut self) -> anyhow::Result<StackStatus> {
        self.paced_until = self.paced_until.max(Instant::now()) + REQUEST_SPACING;
        if let Some(pause) = self.paced_until.duration_since(Instant::now()).checked_sub(BURST) {
            tokio::time::sleep(pause).await;
        }
        let mut outage = Outage::default();
        loop {
            if let Some(status) = outage.tolerate(Box::pin(self.request()).await)? {
                self.token.clone_from(&status.token);
                return Ok(status);
            }
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }

    /// Long-polls the stack's status. For a Marathon without that route, it pauses and builds one with an empty token.
    async fn request(&self) -> Result<StackStatus, Error> {
        let path = format!(
            "/overview/stack?name={}&apps={}&after={}",
            escape(self.stack),
            self.with_apps,
            escape(&self.token)
        );
        match self.marathon.get(&path).await {
            Err(Error::Refused { status: StatusCode::NOT_FOUND, .. }) => {}
            status => return status,
        }

        tokio::time::sleep(POLL_INTERVAL).await;
        let deployments: Vec<Deployment> = self.marathon.get("/v2/deployments").await?;
        let AppList { mut apps } = self.marathon.get("/v2/apps?embed=apps.failures").await?;
        apps.retain(|app| app.labels.get(LABEL).is_some_and(|stack| stack == self.stack));
        Ok(StackStatus {
            token: String::new(),
            apps,
            unfinished: deployments
                .into_iter()
                .flat_map(|deployment| deployment.current_actions)
                .filter_map(|action| action.app.or(action.pod))
                .collect(),
        })
    }
}

/// Waits until the instances of deleted or suspended apps have terminated.
pub(crate) async fn stopped(marathon: &Marathon, stack: &str, mut stopping: Vec<&str>) -> anyhow::Result<()> {
    let mut feed = Feed { with_apps: false, ..Feed::new(marathon, stack) };
    let mut notes = Notes::default();
    let began = Instant::now();
    let mut last_explained = began;
    while !stopping.is_empty() {
        let running = feed.next().await?.unfinished;
        stopping.retain(|id| running.iter().any(|running_id| running_id == id));
        if began.elapsed() > QUIET_TIME {
            for app in &stopping {
                notes.print(app, "progress", "stopping its instances".to_owned());
            }
        }
        if !stopping.is_empty() && last_explained.elapsed() > EXPLAIN_INTERVAL {
            Box::pin(notes.explain_stop(marathon, &stopping)).await;
            last_explained = Instant::now();
        }
    }
    Ok(())
}

/// An app or pod that is awaited.
#[derive(Default)]
pub(crate) struct Target {
    /// The version of the change that this command has made to it.
    sent: Option<String>,
    /// It may start before a dependency accepts connections, and exit until then.
    is_early: bool,
    /// Nothing waits for its health, so only [`Wait::Works`] does.
    ignores_health: bool,
    /// Its config, and the time after which failures count, from its first status.
    config: Option<String>,
    since: String,
    failures: BTreeSet<String>,
    first_failure: Option<Instant>,
    stalled_since: Option<Instant>,
    /// A new instance has been seen with a port that it had yet to open.
    has_awaited_port: bool,
}

#[derive(PartialEq, Debug)]
enum Verdict {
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
    fn has_stalled(&mut self, limit: Duration) -> bool {
        self.stalled_since.get_or_insert_with(Instant::now).elapsed() > limit
    }

    /// Whether failures are still ignored, because the app starts early and its first one is within `STARTUP_GRACE`.
    fn is_tolerated(&self) -> bool {
        self.is_early && self.first_failure.is_none_or(|first| first.elapsed() < STARTUP_GRACE)
    }

    /// The rules of [`Wait::Replaced`]; `None` leaves the verdict to the general rules for failures.
    fn judge_replacement(&mut self, app: &App, is_complete: bool, is_looping: bool) -> Option<Verdict> {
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
            return Some(Verdict::Done);
        }

        // Without a working old instance, a failing check holds nothing back. But it stops the port's timeout.
        let is_old_working =
            old_instances().any(|task| task.is_running() && task.is_healthy() != Some(false));
        if !is_complete || !progress.is_unhealthy || is_old_working {
            return None;
        }
        if !self.has_stalled(MAX_STALL) {
            return Some(Verdict::Pending);
        }
        let cause = progress.awaited_port.as_ref()?;
        Some(Verdict::Failed(format!("its new instance is unhealthy, and gets no requests: {cause}")))
    }

    /// Decides from an app's status whether the wait is over. Also records its failures, and how long it has stalled.
    fn judge(&mut self, app: &App, wait: Wait) -> Verdict {
        let config = app.version_info.last_config_change_at.clone().unwrap_or_default();
        // The first status fixes which configuration is awaited, and from when failures count.
        if self.config.is_none() {
            let is_replaced = self.sent.as_ref().is_some_and(|sent| app.version > *sent);
            self.config = if is_replaced { self.sent.clone() } else { Some(config.clone()) };
            let last_failure = app.last_task_failure.as_ref().map(|failure| failure.timestamp.clone());
            self.since = self.sent.clone().or(last_failure).unwrap_or_default();
        }

        let is_deploying = !app.deployments.is_empty();
        let failure = app.failure_since(&self.since);
        let cause = failure.map(ToString::to_string).or_else(|| app.progress.rolled_back.clone());
        let cause = cause.map(|cause| format!(": {cause}")).unwrap_or_default();
        if let Some(failure) = failure.filter(|failure| app.is_current(&failure.version)) {
            self.failures.insert(failure.timestamp.clone());
            self.is_early &= !failure.is_pull();
            self.first_failure.get_or_insert_with(Instant::now);
        }

        // A newer configuration than the awaited one is another change, and an older one is a rollback.
        match Some(&config).cmp(&self.config.as_ref()) {
            std::cmp::Ordering::Equal => {}
            std::cmp::Ordering::Greater => {
                return Verdict::Failed("it was changed again meanwhile".to_owned());
            }
            std::cmp::Ordering::Less if is_deploying && !self.has_stalled(MAX_STALL) => {
                return Verdict::Pending;
            }
            std::cmp::Ordering::Less => return Verdict::Failed(format!("the change was rolled back{cause}")),
        }

        let progress = &app.progress;
        if progress.is_held {
            return Verdict::Pending;
        }

        // `has_exited` stays set after a crash long ago, which says nothing about the instances of this change.
        let is_first_launch = self.sent.is_some()
            && failure.is_none()
            && matches!(progress.state.as_str(), "deploying" | "starting");
        let is_looping =
            progress.has_exited && app.old_count() == 0 && progress.state != "waiting" && !is_first_launch;
        let is_complete = !app.lacks_instances() && app.new_instances().count() as u64 <= app.instances;
        if wait == Wait::Running && (is_complete || is_looping) {
            return Verdict::Done;
        }
        if wait == Wait::Replaced
            && let Some(verdict) = self.judge_replacement(app, is_complete, is_looping)
        {
            return verdict;
        }

        if progress.failed > 0 {
            return Verdict::Failed(format!("it has failed, and isn't restarted: {}", progress.exit_message));
        }
        if (wait == Wait::Works || self.has_awaited_port) && progress.is_server && progress.finished > 0 {
            return Verdict::Failed("it has exited with 0, so nothing serves its ports".to_owned());
        }

        let is_checked = !app.health_checks.is_empty();
        let must_serve = wait == Wait::Works || !self.ignores_health;
        let needs_health = is_checked && must_serve;
        let lacks_port = must_serve && progress.awaited_port.is_some();
        let is_healthy = !needs_health || app.new_instances().all(|task| task.is_healthy() == Some(true));
        let has_settled = !is_deploying && progress.watch_millis == 0;
        if is_complete && is_healthy && !lacks_port && (wait == Wait::Healthy || has_settled) {
            return Verdict::Done;
        }

        if let Some(cause) = &progress.awaited_port
            && progress.is_port_overdue
        {
            return Verdict::Failed(format!("its new instance gets no requests: {cause}"));
        }
        if progress.is_unhealthy {
            return Verdict::Failed(format!(
                "it is unhealthy: {}",
                status::failed_check(app).unwrap_or("its health check fails")
            ));
        }

        let is_killed =
            !self.failures.is_empty() && failure.is_some_and(|failure| failure.state == "TASK_KILLED");
        if is_killed && is_checked && app.labels.contains_key(STACK_FORMAT_LABEL) && !self.is_tolerated() {
            return Verdict::Failed(format!("it is unhealthy{cause}"));
        }
        // Marathon may roll an update back, and `StuckApps` judges the others.
        let is_update = is_deploying && app.old_count() > 0;
        if self.failures.len() >= MAX_FAILURES && !is_update && !self.is_tolerated() {
            return Verdict::Failed(format!("its instances keep failing{cause}"));
        }

        if !is_complete
            && progress.state != "waiting"
            && let Some(lost) = app.tasks.iter().find(|task| task.state == "TASK_UNREACHABLE")
        {
            if self.has_stalled(MAX_STALL) {
                return Verdict::Failed(format!("its agent {} is unreachable", lost.host));
            }
        } else if progress.state != "waiting" {
            self.stalled_since = None;
        } else if (!is_deploying && self.has_stalled(OFFER_GRACE))
            || (app.labels.contains_key(STACK_FORMAT_LABEL) && self.has_stalled(MAX_STALL))
        {
            return Verdict::Failed(format!("it finds no agent: {}", status::progress(app)));
        }
        Verdict::Pending
    }
}

/// The last message of each kind about each app, so that only new ones are printed.
#[derive(Default)]
struct Notes(BTreeMap<(String, &'static str), String>);

impl Notes {
    /// Prints `text` unless it repeats the previous message of this kind about the app.
    fn print(&mut self, app: &str, kind: &'static str, text: String) {
        let last = self.0.entry((app.to_owned(), kind)).or_default();
        if *last != text {
            print::note(format_args!("{app}: {}", visible(&text)));
            *last = text;
        }
    }

    /// Prints what is new about a pending app: its progress, an unreachable agent, a rollback, the watch, and failures.
    fn print_progress(&mut self, app: &App, target: &Target, is_quiet: bool) {
        let watch = Duration::from_millis(app.progress.watch_millis);
        let is_watched = watch > Duration::from_secs(1)
            && app.new_instances().all(|task| task.is_healthy() != Some(false));
        let shows_progress = is_watched || (!is_quiet && watch.is_zero());
        if app.progress.rolled_back.is_none() && shows_progress {
            self.print(&app.id, "progress", status::progress(app));
        }

        if let Some(lost) = app.tasks.iter().find(|task| task.state == "TASK_UNREACHABLE") {
            self.print(&app.id, "agent", format!("its agent {} is unreachable", lost.host));
        }
        if app.progress.rolled_back.is_some() {
            self.print(&app.id, "rollback", "rolling back; the other services keep their changes".to_owned());
        }

        // The watch is announced again whenever another instance has started.
        let newest = app.new_instances().map(|task| task.started_at.clone()).max().unwrap_or_default();
        if is_watched && self.0.insert((app.id.clone(), "watch"), newest.clone()) != Some(newest) {
            print::note(format_args!(
                "{}: watching the new instances for {:.0} s, in case they fail",
                app.id,
                watch.as_secs_f64()
            ));
        }

        if let Some(failure) = app.failure_since(&target.since) {
            let text = if failure.is_pull() {
                format!("the pull failed on {}: {}", failure.host, failure.message)
            } else {
                format!("an instance failed: {failure}")
            };
            self.print(&app.id, "failure", text);
            if target.is_early && app.progress.rolled_back.is_none() {
                self.print(&app.id, "early", "restarts until its dependencies are ready".to_owned());
            }
        }
    }

    /// Names the agents that can't confirm that instances of these apps have stopped.
    async fn explain_stop(&mut self, marathon: &Marathon, apps: &[&str]) -> Option<()> {
        let master = marathon.registration(None).await.ok()?.master;
        let silent = Some(crate::stack::silent_agents(&master).await).filter(|agents| !agents.is_empty())?;
        let tasks = master.tasks().await.ok()?;
        let blocked = tasks
            .iter()
            .filter(|task| !task.is_terminal())
            .filter_map(|task| Some((api::InstanceId::of_task(&task.id)?.app, silent.get(&task.slave_id)?)));
        let blocked: BTreeMap<_, _> = blocked.filter(|(app, _)| apps.contains(&app.as_str())).collect();
        for (app, client::Agent { hostname, problem, .. }) in blocked {
            let remedy = format!("if it is gone for good, run `tepui agents remove {hostname} --force`");
            self.print(app.as_str(), "agent", format!("waits for {hostname} ({problem}); {remedy}"));
        }
        Some(())
    }

    /// Prints why an app isn't ready: a failing health check, a closed port, an image pull, or Marathon's reason for its wait.
    async fn explain(&mut self, marathon: &Marathon, pulls: &Pulls, app: &App) {
        let id = &app.id;
        if let Some(cause) = status::failed_check(app) {
            self.print(id, "check", format!("a health check fails: {cause}"));
        }
        if let Some(cause) = &app.progress.awaited_port {
            self.print(id, "port", describe_port_wait(app, cause));
        }
        if !app.lacks_instances() {
            return;
        }
        let details = marathon.details(&PathId::new(id)).await;
        let pull = match details.pull {
            Some(summary) => Some(summary.rounded().to_string()),
            None => pulls.of(marathon, app).await,
        };
        let waits = details.apps.iter().any(|row| row.waiting > 0 && row.state != "delayed");
        if let Some(pull) = pull {
            self.print(id, "pull", pull);
        } else if waits && let Some(why) = details.explanation {
            self.print(id, "reason", format!("{}; `tepui app explain {id}` says more", why.headline));
        }
    }
}

/// Says what a new instance waits for, for how long, and whether another one serves meanwhile.
fn describe_port_wait(app: &App, cause: &str) -> String {
    let progress = &app.progress;
    let start = if app.health_checks.is_empty() { "it has started" } else { "its health check has passed" };
    let is_served =
        app.tasks.iter().any(|task| task.is_running() && !progress.awaiting_ports.contains(&task.id));
    let outage = if is_served { "" } else { ", and the service is down meanwhile" };
    format!(
        "waits for its new instance: {cause}. It fails {} s after {start}{outage}",
        progress.port_timeout_seconds
    )
}

/// The error message for a failed app, with the last line of its standard error.
async fn describe_failure(marathon: &Marathon, app: &App, why: &str) -> String {
    let id = &app.id;
    let line = match app.last_task_failure.as_ref().filter(|failure| failure.state == "TASK_FAILED") {
        Some(failure) => Box::pin(last_line(marathon, failure)).await,
        None => None,
    };
    let printed = line.map(|line| format!(" ({line})")).unwrap_or_default();
    // Only an instance that hasn't opened its ports fails while it runs.
    let is_port_failure =
        app.last_task_failure.as_ref().is_some_and(|failure| failure.state == "TASK_RUNNING");
    let lacks_port = app.progress.is_port_overdue || (is_port_failure && app.progress.rolled_back.is_some());
    let remedy =
        if lacks_port { ". To close a port on purpose, remove it or its route from the service" } else { "" };
    visible(&format!("{id}: {why}{printed}; see `tepui app logs {id}` and `tepui app explain {id}`{remedy}"))
}

/// Waits until all targets satisfy `wait` at the same time, and returns the stack's apps; none if there are no targets.
/// Fails as soon as a target fails, or a dependency that holds one back.
pub(crate) async fn apps(
    marathon: &Marathon,
    stack: &str,
    mut targets: BTreeMap<String, Target>,
    wait: Wait,
) -> anyhow::Result<Vec<App>> {
    let mut feed = Feed::new(marathon, stack);
    let mut notes = Notes::default();
    let mut stuck = StuckApps::without_rollback_advice();
    let pulls = Pulls::default();
    // The dependencies for which a target waits, and which this command hasn't changed.
    let mut awaited_dependencies: BTreeMap<String, Target> = BTreeMap::new();
    let began = Instant::now();
    let mut last_explained = began;

    while !targets.is_empty() {
        let StackStatus { apps: mut stack_apps, unfinished, token } = feed.next().await?;
        // A deployment may go on for the apps of a later phase.
        for app in stack_apps.iter_mut().filter(|app| !token.is_empty() && !unfinished.contains(&app.id)) {
            app.deployments.clear();
        }
        let by_id: BTreeMap<&String, &App> = stack_apps.iter().map(|app| (&app.id, app)).collect();

        // The failure of a dependency would hold its dependents back for ever.
        let is_awaited = |id: &String| targets.contains_key(id) || awaited_dependencies.contains_key(id);
        let held = stack_apps.iter().filter(|app| app.progress.is_held && is_awaited(&app.id));
        let needed: BTreeSet<&String> = held.flat_map(|app| &app.dependencies).collect();
        let is_rolling_back = stack_apps.iter().any(|app| {
            let config = &app.version_info.last_config_change_at;
            !app.deployments.is_empty() && targets.get(&app.id).is_some_and(|target| *config < target.config)
        });

        let mut pending = Vec::new();
        let mut errors = Vec::new();
        let unchanged = needed.iter().filter(|id| unfinished.contains(id) && !targets.contains_key(**id));
        for &app in unchanged.filter_map(|id| by_id.get(id)) {
            let dependency = awaited_dependencies.entry(app.id.clone()).or_default();
            match dependency.judge(app, Wait::Works) {
                Verdict::Done => {}
                Verdict::Failed(why) => errors.push(describe_failure(marathon, app, &why).await),
                Verdict::Pending => {
                    notes.print(&app.id, "needed", "its dependents wait until it works".to_owned());
                    notes.print_progress(app, dependency, false);
                }
            }
        }

        for (id, target) in &mut targets {
            let Some(&app) = by_id.get(id) else {
                // The rollback of a deployment deletes its new apps. Its cause is reported when it has finished.
                if !is_rolling_back {
                    errors.push(format!("{id}: it was deleted meanwhile"));
                }
                continue;
            };

            let is_blocking = needed.contains(id)
                && unfinished.contains(id)
                && (app.old_count() > 0 || !app.health_checks.is_empty());
            match target.judge(app, if is_blocking { Wait::Works } else { wait }) {
                Verdict::Done => {}
                Verdict::Failed(why) => errors.push(describe_failure(marathon, app, &why).await),
                Verdict::Pending if app.progress.is_held => pending.push(app),
                Verdict::Pending => {
                    notes.print_progress(app, target, began.elapsed() < QUIET_TIME);
                    if !app.deployments.is_empty() && (target.failures.is_empty() || !target.is_tolerated()) {
                        Box::pin(stuck.check(marathon, &PathId::new(id), app, &target.since)).await?;
                    }
                    pending.push(app);
                }
            }
        }

        if !errors.is_empty() {
            bail!("{}", errors.join("\n"));
        }
        if pending.is_empty() {
            return Ok(stack_apps);
        }

        if last_explained.elapsed() > EXPLAIN_INTERVAL {
            if let Some(problem) = marathon.problem().await {
                notes.print(stack, "problem", problem);
            }
            for app in pending.into_iter().filter(|app| !app.progress.is_held).take(MAX_EXPLAINED) {
                Box::pin(notes.explain(marathon, &pulls, app)).await;
            }
            last_explained = Instant::now();
        }
    }
    Ok(Vec::new())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// An app with a health check during its restart at version 2, with a running instance of each of these versions.
    fn restarting(versions: &[&str]) -> App {
        let tasks = versions.iter().map(|version| json!({"state": "TASK_RUNNING", "version": version}));
        client::view(&json!({
            "instances": 1, "version": "2", "versionInfo": {"lastConfigChangeAt": "2"}, "deployments": [{"id": "d"}],
            "healthChecks": [{}], "tasks": tasks.collect::<Vec<_>>(), "progress": {"isServer": true},
        }))
    }

    fn target() -> Target {
        Target::new(Some("2".to_owned()), false)
    }

    #[test]
    fn restart_waits_for_health_only_while_an_old_instance_serves() {
        let mut both = restarting(&["1", "2"]);
        assert_eq!(target().judge(&both, Wait::Replaced), Verdict::Pending);
        both.progress.is_unhealthy = true;
        assert!(matches!(target().judge(&both, Wait::Replaced), Verdict::Failed(_)));
        both.tasks.remove(0);
        assert_eq!(target().judge(&both, Wait::Replaced), Verdict::Done);
    }

    #[test]
    fn exit_does_not_end_the_wait_for_a_port() {
        let mut target = target();
        let mut closed = restarting(&["2"]);
        closed.progress.awaited_port = Some("port 80 is closed".to_owned());
        assert_eq!(target.judge(&closed, Wait::Replaced), Verdict::Pending);
        closed.progress.is_unhealthy = true;
        assert_eq!(target.judge(&closed, Wait::Replaced), Verdict::Pending);
        let mut exited = restarting(&[]);
        exited.progress.has_exited = true;
        assert_eq!(target.judge(&exited, Wait::Replaced), Verdict::Pending);
        exited.progress.finished = 1;
        assert!(matches!(target.judge(&exited, Wait::Replaced), Verdict::Failed(_)));
        assert_eq!(target.judge(&restarting(&["2"]), Wait::Replaced), Verdict::Done);
    }
}
