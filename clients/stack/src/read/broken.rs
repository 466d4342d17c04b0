//! Finds the services that are [broken](crate::logic::health::broken) before a deploy.

use std::collections::BTreeSet;

use super::agents::silent_agents;
use super::evidence::fails_requests;
use super::feed::Feed;
use crate::Clients;
use crate::logic::health::broken::{Broken, failing_apps, has_no_working_instance};
use crate::logic::planner::facts::Facts;
use crate::logic::planner::plan::Plan;
use crate::logic::release::{Current, choice};

/// The stack's apps and pods that don't work now.
pub async fn failing(clients: &Clients, plan: &Plan) -> anyhow::Result<BTreeSet<String>> {
    let status = Feed::new(&clients.marathon, &plan.stack.name).next().await?;
    let silent = match &plan.silent_agents {
        Some(silent) => silent.clone(),
        None => silent_agents(&clients.master).await?.into_keys().collect(),
    };
    Ok(failing_apps(status, &silent))
}

/// The apps that a plan changes, and that have no working instance or fail their clients now.
pub async fn down(clients: &Clients, plan: &Plan) -> anyhow::Result<BTreeSet<String>> {
    let mut apps = Feed::new(&clients.marathon, &plan.stack.name).next().await?.apps;
    apps.retain(|app| plan.steps().any(|(object, action)| object.id == app.id && action.replaces()));

    let mut down = BTreeSet::new();
    for app in apps {
        if has_no_working_instance(&app) || fails_requests(&clients.master, &app).await {
            down.insert(app.id);
        }
    }
    Ok(down)
}

/// The services that are broken before an apply.
pub async fn find(clients: &Clients, plan: &Plan, facts: &mut Facts) -> anyhow::Result<Broken> {
    if facts.snapshot.owned_by(&plan.stack.name).next().is_none() {
        return Ok(Broken::default());
    }

    let record = facts.record.clone();
    let failing = Box::pin(failing(clients, plan)).await?;
    let mut broken = Broken::new(plan, &failing, &facts.snapshot, record.settings.rollback_target.is_some());
    if broken.excused.is_empty() || !broken.may_resume(plan) {
        return Ok(broken);
    }

    // A failed deploy records no release. An apply without changes also judges one that is unconfirmed.
    let summary = if plan.has_changes() { record.releases.first() } else { choice::last_good(&record) };
    let mut spared = BTreeSet::new();
    if let Some(summary) = summary.cloned() {
        let mut current = Current::new(record, std::mem::take(&mut facts.snapshot), &facts.records);
        let restored = Box::pin(current.restore(clients, &summary)).await?;
        spared = Box::pin(current.spared_since(clients, &restored)).await?;
        facts.snapshot = current.snapshot;
    }

    broken.excused.retain(|id| spared.contains(id));
    Ok(broken)
}
