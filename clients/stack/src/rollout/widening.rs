//! Carries out each [`Widening`] of a plan.

use client::Marathon;
use http::Method;
use serde_json::json;

use super::watch;
use crate::logic::health::target::{Target, Wait};
use crate::logic::network::separation::widening::Widening;
use crate::logic::planner::plan::Plan;
use crate::progress::warn;
use crate::read::feed::Feed;

/// Restarts the apps of the plan's widenings. A failure is only a warning, since the plan may be what repairs them.
pub async fn run(marathon: &Marathon, plan: &Plan) {
    if !plan.separation.widenings.is_empty()
        && let Err(error) = Box::pin(restart(marathon, plan)).await
    {
        warn(format_args!("services may not reach each other until all have their new networks: {error:#}"));
    }
}

async fn restart(marathon: &Marathon, plan: &Plan) -> anyhow::Result<()> {
    let stack = &plan.stack.name;
    let apps = Feed::new(marathon, stack).next().await?.apps;
    let is_running =
        |widening: &&Widening| apps.iter().any(|app| app.id == widening.id && app.tasks_running > 0);
    let due: Vec<&Widening> = plan.separation.widenings.iter().filter(is_running).collect();
    if due.is_empty() {
        return Ok(());
    }

    let changes: Vec<_> = due.iter().map(|app| json!({"id": app.id, "labels": app.labels})).collect();
    let path = format!("/v2/apps?partialUpdate=true&force={}&awaitPorts=true", plan.is_resumed);
    let quiet = Marathon(marathon.0.without_warnings());
    let accepted = quiet.send(Method::PUT, &path, Some(&json!(changes))).await?;

    // As in any update, an app may exit until a dependency that restarts with it accepts connections.
    let targets = due.iter().map(|app| (app.id.clone(), Target::new(Some(accepted.version.clone()), true)));
    Box::pin(watch::apps(marathon, stack, targets.collect(), Wait::Works)).await?;
    Ok(())
}
