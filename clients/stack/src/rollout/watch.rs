//! Waits until the apps and pods of a stack run, work or have stopped.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use anyhow::ensure;
use api::PathId;
use api::labels::STARTED_LABEL;
use client::{App, Marathon, StackStatus};

use super::notes::{Notes, report_failure};
use super::stuck::StuckApps;
use crate::logic::health::broken::WaitLimits;
use crate::logic::health::target::{Target, Wait, WaitState};
use crate::logic::health::verdict::without_finished_deployments;
use crate::logic::health::{network_owner, status};
use crate::read::feed::Feed;
use crate::read::pulls::Pulls;

/// Progress is printed only if the wait is noticeable.
const QUIET_TIME: Duration = Duration::from_millis(300);
/// How often the reasons for a wait are requested, and for how many apps.
const EXPLAIN_INTERVAL: Duration = Duration::from_secs(2);
const MAX_EXPLAINED: usize = 10;

/// Waits until the instances of deleted or suspended apps have terminated.
pub async fn stopped(marathon: &Marathon, stack: &str, mut stopping: Vec<&str>) -> anyhow::Result<()> {
    let mut feed = Feed::new(marathon, stack).without_apps();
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

/// Waits until all targets satisfy `wait` at the same time, and returns the stack's apps; none if there are no targets.
/// Fails as soon as a target fails, or a dependency that holds one back.
pub async fn apps(
    marathon: &Marathon,
    stack: &str,
    targets: BTreeMap<String, Target>,
    wait: Wait,
) -> anyhow::Result<Vec<App>> {
    Watch::new(marathon, stack).follow(targets, wait).await
}

#[derive(Default)]
pub struct Results {
    /// The stack's apps at the end of the wait.
    pub apps: Vec<App>,
    /// The error of each failed app, by id.
    pub failures: BTreeMap<String, String>,
}

/// When a wait ends although not all targets satisfy it.
#[derive(Clone, Copy)]
enum End {
    FirstFailure,
    EachTarget(WaitLimits),
}

/// What the targets must satisfy.
#[derive(Clone, Copy)]
pub(super) enum Waits<'a> {
    /// The same for all, but one that holds another back must work.
    All(Wait),
    /// By id.
    Each(&'a BTreeMap<String, Wait>),
}

/// The targets in one status.
#[derive(Default)]
pub(super) struct Verdicts<'a> {
    pub done: Vec<&'a App>,
    pub pending: Vec<&'a App>,
}

/// Judges the statuses of a stack, and says what its apps wait for. Successive waits don't repeat those notes.
pub struct Watch<'a> {
    pub feed: Feed<'a>,
    notes: Notes,
    stuck: StuckApps,
    pulls: Pulls,
    /// The dependencies for which a target waits, and which aren't targets themselves.
    awaited_dependencies: BTreeMap<String, Target>,
    last_explained: Instant,
}

impl<'a> Watch<'a> {
    pub fn new(marathon: &'a Marathon, stack: &'a str) -> Watch<'a> {
        Watch {
            feed: Feed::new(marathon, stack),
            notes: Notes::default(),
            stuck: StuckApps::without_rollback_advice(),
            pulls: Pulls::default(),
            awaited_dependencies: BTreeMap::new(),
            last_explained: Instant::now(),
        }
    }

    /// See [`apps`].
    pub async fn follow(
        &mut self,
        targets: BTreeMap<String, Target>,
        wait: Wait,
    ) -> anyhow::Result<Vec<App>> {
        let Results { apps, failures } = Box::pin(self.observe(targets, wait, End::FirstFailure)).await?;
        ensure!(failures.is_empty(), "{}", Vec::from_iter(failures.into_values()).join("\n"));
        Ok(apps)
    }

    /// Like [`Watch::follow`], but a failure ends only the wait for that target. A target that is pending at its limit
    /// fails too.
    pub async fn follow_each(
        &mut self,
        targets: BTreeMap<String, Target>,
        wait: Wait,
        limits: WaitLimits,
    ) -> anyhow::Result<Results> {
        Box::pin(self.observe(targets, wait, End::EachTarget(limits))).await
    }

    async fn observe(
        &mut self,
        mut targets: BTreeMap<String, Target>,
        wait: Wait,
        end: End,
    ) -> anyhow::Result<Results> {
        let mut errors = BTreeMap::new();
        self.last_explained = Instant::now();
        while !targets.is_empty() {
            let status = without_finished_deployments(self.feed.next().await?);
            let earlier_errors = errors.len();
            let mut pending =
                Box::pin(self.judge(&status, &mut targets, Waits::All(wait), &mut errors)).await.pending;

            let has_new_error = errors.len() > earlier_errors;
            match end {
                End::FirstFailure if has_new_error => pending.clear(),
                End::FirstFailure => {}
                End::EachTarget(limits) => {
                    let is_given_up = |app: &mut &App| {
                        limits.is_reached(app, &targets[&app.id], Instant::now())
                            || (has_new_error && app.progress.is_held)
                    };
                    for app in pending.extract_if(.., is_given_up) {
                        self.give_up(app, &targets[&app.id], &mut errors).await;
                    }
                    targets.retain(|id, _| !errors.contains_key(id));
                }
            }
            if pending.is_empty() {
                return Ok(Results { apps: status.apps, failures: errors });
            }
            self.explain(pending).await;
        }
        Ok(Results::default())
    }

    /// Judges the targets by one status, and adds to `errors` those that fail, or whose dependencies do.
    pub(super) async fn judge<'s>(
        &mut self,
        status: &'s StackStatus,
        targets: &mut BTreeMap<String, Target>,
        waits: Waits<'_>,
        errors: &mut BTreeMap<String, String>,
    ) -> Verdicts<'s> {
        let marathon = self.feed.marathon;
        let by_id: BTreeMap<&String, &App> = status.apps.iter().map(|app| (&app.id, app)).collect();
        let is_rolling_back = status.apps.iter().any(|app| {
            let config = &app.version_info.last_config_change_at;
            !app.deployments.is_empty() && targets.get(&app.id).is_some_and(|target| *config < target.config)
        });

        // The failure of a dependency would hold its dependents back for ever.
        let mut holders = BTreeMap::new();
        for app in status.apps.iter().filter(|app| app.progress.is_held) {
            if targets.contains_key(&app.id) || self.awaited_dependencies.contains_key(&app.id) {
                let dependencies = app.dependencies.iter().filter_map(|id| by_id.get(id).copied());
                let holding = dependencies.filter(|dependency| may_hold_back(dependency, app));
                holders.extend(holding.map(|dependency| (&dependency.id, dependency)));
            }
        }
        holders.retain(|id, _| status.unfinished.contains(id));

        let now = Instant::now();
        for app in holders.values().filter(|app| !targets.contains_key(&app.id)) {
            let dependency = self.awaited_dependencies.entry(app.id.clone()).or_default();
            match dependency.observe(app, Wait::Works, now) {
                WaitState::Done => {}
                WaitState::Failed(why) => report_failure(marathon, app, dependency, &why, errors).await,
                WaitState::Pending => {
                    self.notes.print(&app.id, "needed", "its dependents wait until it works".to_owned());
                    self.notes.print_progress(app, dependency);
                }
            }
        }

        let mut verdicts = Verdicts::default();
        for (id, target) in targets {
            let Some(&app) = by_id.get(id) else {
                // The rollback of a deployment deletes its new apps. Its cause is reported when it has finished.
                if !is_rolling_back {
                    errors.insert(id.clone(), format!("{id}: it was deleted meanwhile"));
                }
                continue;
            };

            let is_blocking =
                holders.contains_key(id) && (app.old_count() > 0 || !app.health_checks.is_empty());
            let wait = match waits {
                Waits::All(_) if is_blocking => Wait::Works,
                Waits::All(wait) => wait,
                Waits::Each(waits) => waits[id],
            };
            let mut state = target.observe(app, wait, now);
            if state == WaitState::Pending
                && !is_rolling_back
                && let Some(why) = network_owner::describe_absent(app, &status.apps)
            {
                state = WaitState::Failed(why);
            }

            match state {
                WaitState::Done => verdicts.done.push(app),
                WaitState::Failed(why) => report_failure(marathon, app, target, &why, errors).await,
                WaitState::Pending if app.progress.is_held => verdicts.pending.push(app),
                WaitState::Pending => {
                    self.notes.print_progress(app, target);
                    if !app.deployments.is_empty()
                        && (target.failures.is_empty() || !target.is_tolerated(now))
                        && let Err(error) =
                            Box::pin(self.stuck.check(marathon, &PathId::new(id), app, &target.since)).await
                    {
                        errors.insert(id.clone(), format!("{error:#}"));
                    } else {
                        verdicts.pending.push(app);
                    }
                }
            }
        }
        verdicts
    }

    /// Adds to `errors` a target that is still pending.
    pub(super) async fn give_up(&self, app: &App, target: &Target, errors: &mut BTreeMap<String, String>) {
        let why = format!("it isn't ready: {}", status::progress(app));
        report_failure(self.feed.marathon, app, target, &why, errors).await;
    }

    /// Prints from time to time why these apps are pending.
    pub(super) async fn explain(&mut self, pending: Vec<&App>) {
        if pending.is_empty() || self.last_explained.elapsed() <= EXPLAIN_INTERVAL {
            return;
        }

        let Feed { marathon, stack, .. } = self.feed;
        if let Some(problem) = marathon.problem().await {
            self.notes.print(stack, "problem", problem);
        }
        for app in pending.into_iter().filter(|app| !app.progress.is_held).take(MAX_EXPLAINED) {
            Box::pin(self.notes.explain(marathon, &self.pulls, app)).await;
        }
        self.last_explained = Instant::now();
    }
}

/// Whether Marathon may be holding an app back for this dependency. It does so only within one deployment.
fn may_hold_back(dependency: &App, app: &App) -> bool {
    let started = app.labels.get(STARTED_LABEL).and_then(|ids| ids.as_str()).unwrap_or_default();
    let has_started = dependency.old_count() == 0 && !dependency.lacks_instances();
    let is_met = has_started && started.split(',').any(|id| id == dependency.id);
    !is_met
        && dependency
            .deployments
            .iter()
            .any(|shared| app.deployments.iter().any(|other| other.id == shared.id))
}
