//! Waits until the apps and pods of a stack run, work or have stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::ensure;
use api::PathId;
use client::{App, Marathon, StackStatus};

use super::notes::{Notes, report_failure};
use super::stuck::StuckApps;
use crate::logic::health::broken::WaitLimits;
use crate::logic::health::status;
use crate::logic::health::target::{Target, Wait, WaitState};
use crate::logic::health::verdict::without_finished_deployments;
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
    follow(&mut Feed::new(marathon, stack), targets, wait).await
}

/// Like [`apps`], with a feed that may have read the first status already.
pub(super) async fn follow(
    feed: &mut Feed<'_>,
    targets: BTreeMap<String, Target>,
    wait: Wait,
) -> anyhow::Result<Vec<App>> {
    let Results { apps, failures } = Box::pin(observe(feed, targets, wait, End::FirstFailure)).await?;
    ensure!(failures.is_empty(), "{}", Vec::from_iter(failures.into_values()).join("\n"));
    Ok(apps)
}

/// Like [`follow`], but a failure ends only the wait for that target. A target that is pending at its limit fails too.
pub async fn follow_each(
    feed: &mut Feed<'_>,
    targets: BTreeMap<String, Target>,
    wait: Wait,
    limits: WaitLimits,
) -> anyhow::Result<Results> {
    Box::pin(observe(feed, targets, wait, End::EachTarget(limits))).await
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

async fn observe(
    feed: &mut Feed<'_>,
    mut targets: BTreeMap<String, Target>,
    wait: Wait,
    end: End,
) -> anyhow::Result<Results> {
    let Feed { marathon, stack, .. } = *feed;
    let mut notes = Notes::default();
    let mut stuck = StuckApps::without_rollback_advice();
    let pulls = Pulls::default();
    // The dependencies for which a target waits, and which this command hasn't changed.
    let mut awaited_dependencies: BTreeMap<String, Target> = BTreeMap::new();
    let mut last_explained = Instant::now();
    let mut errors = BTreeMap::new();

    while !targets.is_empty() {
        let StackStatus { apps: stack_apps, unfinished, .. } =
            without_finished_deployments(feed.next().await?);
        let by_id: BTreeMap<&String, &App> = stack_apps.iter().map(|app| (&app.id, app)).collect();

        // The failure of a dependency would hold its dependents back for ever.
        let is_awaited = |id: &String| targets.contains_key(id) || awaited_dependencies.contains_key(id);
        let held = stack_apps.iter().filter(|app| app.progress.is_held && is_awaited(&app.id));
        let needed: BTreeSet<&String> = held.flat_map(|app| &app.dependencies).collect();
        let is_rolling_back = stack_apps.iter().any(|app| {
            let config = &app.version_info.last_config_change_at;
            !app.deployments.is_empty() && targets.get(&app.id).is_some_and(|target| *config < target.config)
        });

        let now = Instant::now();
        let mut pending = Vec::new();
        let earlier_errors = errors.len();
        let unchanged = needed.iter().filter(|id| unfinished.contains(id) && !targets.contains_key(**id));
        for &app in unchanged.filter_map(|id| by_id.get(id)) {
            let dependency = awaited_dependencies.entry(app.id.clone()).or_default();
            match dependency.observe(app, Wait::Works, now) {
                WaitState::Done => {}
                WaitState::Failed(why) => {
                    report_failure(marathon, app, dependency, &why, &mut errors).await;
                }
                WaitState::Pending => {
                    notes.print(&app.id, "needed", "its dependents wait until it works".to_owned());
                    notes.print_progress(app, dependency);
                }
            }
        }

        for (id, target) in &mut targets {
            let Some(&app) = by_id.get(id) else {
                // The rollback of a deployment deletes its new apps. Its cause is reported when it has finished.
                if !is_rolling_back {
                    errors.insert(id.clone(), format!("{id}: it was deleted meanwhile"));
                }
                continue;
            };

            let is_blocking = needed.contains(id)
                && unfinished.contains(id)
                && (app.old_count() > 0 || !app.health_checks.is_empty());
            match target.observe(app, if is_blocking { Wait::Works } else { wait }, now) {
                WaitState::Done => {}
                WaitState::Failed(why) => {
                    report_failure(marathon, app, target, &why, &mut errors).await;
                }
                WaitState::Pending if app.progress.is_held => pending.push(app),
                WaitState::Pending => {
                    notes.print_progress(app, target);
                    if !app.deployments.is_empty()
                        && (target.failures.is_empty() || !target.is_tolerated(now))
                        && let Err(error) =
                            Box::pin(stuck.check(marathon, &PathId::new(id), app, &target.since)).await
                    {
                        errors.insert(id.clone(), format!("{error:#}"));
                    } else {
                        pending.push(app);
                    }
                }
            }
        }

        let has_new_error = errors.len() > earlier_errors;
        match end {
            End::FirstFailure if has_new_error => pending.clear(),
            End::FirstFailure => {}
            End::EachTarget(limits) => {
                let is_given_up = |app: &mut &App| {
                    limits.is_reached(app, &targets[&app.id], now) || (has_new_error && app.progress.is_held)
                };
                for app in pending.extract_if(.., is_given_up) {
                    let why = format!("it isn't ready: {}", status::progress(app));
                    report_failure(marathon, app, &targets[&app.id], &why, &mut errors).await;
                }
                targets.retain(|id, _| !errors.contains_key(id));
            }
        }
        if pending.is_empty() {
            return Ok(Results { apps: stack_apps, failures: errors });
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
    Ok(Results::default())
}
