//! Waits until the apps and pods of a stack run, work or have stopped.

use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

use anyhow::bail;
use api::PathId;
use client::{App, Marathon, StackStatus};

use super::notes::{Notes, report_failure};
use crate::app::pulls::Pulls;
use crate::app::stuck::StuckApps;
use crate::stack::logic::target::{Target, Wait, WaitState};
use crate::stack::read::feed::Feed;

/// Progress is printed only if the wait is noticeable.
const QUIET_TIME: Duration = Duration::from_millis(300);
/// How often the reasons for a wait are requested, and for how many apps.
const EXPLAIN_INTERVAL: Duration = Duration::from_secs(2);
const MAX_EXPLAINED: usize = 10;

/// Waits until the instances of deleted or suspended apps have terminated.
pub(crate) async fn stopped(marathon: &Marathon, stack: &str, mut stopping: Vec<&str>) -> anyhow::Result<()> {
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
pub(crate) async fn apps(
    marathon: &Marathon,
    stack: &str,
    targets: BTreeMap<String, Target>,
    wait: Wait,
) -> anyhow::Result<Vec<App>> {
    follow(Feed::new(marathon, stack), targets, wait).await
}

/// Like [`apps`], with a feed that may have read the first status already.
pub(super) async fn follow(
    mut feed: Feed<'_>,
    mut targets: BTreeMap<String, Target>,
    wait: Wait,
) -> anyhow::Result<Vec<App>> {
    let Feed { marathon, stack, .. } = feed;
    let mut notes = Notes::default();
    let mut stuck = StuckApps::without_rollback_advice();
    let pulls = Pulls::default();
    // The dependencies for which a target waits, and which this command hasn't changed.
    let mut awaited_dependencies: BTreeMap<String, Target> = BTreeMap::new();
    let mut last_explained = Instant::now();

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

        let now = Instant::now();
        let mut pending = Vec::new();
        let mut errors = Vec::new();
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
                    errors.push(format!("{id}: it was deleted meanwhile"));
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
                    {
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
