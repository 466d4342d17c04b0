//! Records and confirms [releases](crate::logic::release).

use model::releases::NewRelease;
use model::stacks::StackChange;
use serde_json::json;

use super::Outcome;
use super::record::Lease;
use crate::Clients;
use crate::logic::planner::facts::Facts;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::snapshot::Snapshot;
use crate::logic::release::baseline::Baseline;
use crate::logic::release::{Current, Restored};
use crate::progress::warn;
use crate::read::release::{capture, find_baseline, is_working};

/// Records what the stack runs after a plan. Its changes stand, so a failure is only a warning.
/// `unchanged` is the snapshot from before the plan, if that has changed nothing.
pub async fn keep(
    clients: &Clients,
    lease: &Lease<'_>,
    plan: &Plan,
    outcome: &Outcome,
    unchanged: Option<&Snapshot>,
) {
    if !lease.is_held() {
        return;
    }

    let kept = async {
        let release = if let Some(snapshot) = unchanged {
            Box::pin(capture(clients, plan, snapshot)).await?
        } else {
            let mut snapshot = Box::pin(Snapshot::fetch(clients)).await?;
            snapshot.require_chronos(&plan.stack)?;
            snapshot.match_job_names(&plan.stack);
            Box::pin(capture(clients, plan, &snapshot)).await?
        };

        // The apply has waited only for the selected services.
        let is_good = outcome.is_working
            && !plan.keeps_unrecognized()
            && (plan.skipped.is_empty() || Box::pin(is_working(clients, &plan.stack.name, &release)).await?);
        let new = NewRelease { digest: release.digest(), is_good, content: json!(release) };
        anyhow::Ok(lease.update(StackChange::KeepRelease(new)).await?)
    };

    if let Err(error) = Box::pin(kept).await {
        warn(format_args!(
            "no release was recorded, so `tepui rollback` can't return to this state: {error:#}"
        ));
    }
}

/// Records that the stack runs an earlier release again. A service that stays stopped wasn't seen to work.
pub async fn keep_restored(lease: &Lease<'_>, restored: &Restored, outcome: &Outcome) {
    let new = NewRelease {
        digest: restored.summary.digest.clone(),
        is_good: outcome.is_working
            && !restored.stack.objects.iter().any(|object| object.definition.is_stopped()),
        content: json!(restored.release),
    };
    if let Err(error) = lease.update(StackChange::KeepRelease(new)).await {
        warn(format_args!(
            "the master has not recorded the return to release {}: {error}",
            restored.summary.number
        ));
    }
}

/// Judges what runs before `plan` replaces it: [confirms](confirm) its release, and with `rolls_back` finds the baseline.
pub async fn review(
    clients: &Clients,
    lease: &Lease<'_>,
    plan: &Plan,
    facts: &mut Facts,
    rolls_back: bool,
) -> anyhow::Result<Option<Baseline>> {
    let record = facts.record.clone();
    let mut current = Current::new(record, std::mem::take(&mut facts.snapshot), &facts.records);
    confirm(clients, lease, &mut current).await;
    let baseline = if rolls_back && lease.is_held() {
        find_baseline(clients, plan, &mut current).await
    } else {
        Ok(None)
    };
    facts.snapshot = current.snapshot;
    baseline
}

/// Marks the newest release as good if the stack still runs it, and works. `compose up -d` has returned before that
/// was known. A failure is only a warning.
pub async fn confirm(clients: &Clients, lease: &Lease<'_>, current: &mut Current) {
    if let Err(error) = Box::pin(try_confirm(clients, lease, current)).await {
        warn(format_args!("it is unknown whether the last release works: {error:#}"));
    }
}

async fn try_confirm(clients: &Clients, lease: &Lease<'_>, current: &mut Current) -> anyhow::Result<()> {
    if !lease.is_held() {
        return Ok(());
    }
    let Some(newest) = current.record.releases.first().filter(|release| !release.is_good).cloned() else {
        return Ok(());
    };

    let restored = Box::pin(current.restore(clients, &newest)).await?;
    if Box::pin(current.runs(clients, &restored)).await?
        && Box::pin(is_working(clients, &current.record.name, &restored.release)).await?
    {
        lease.update(StackChange::ConfirmRelease(newest.number)).await?;
        current.record.releases[0].is_good = true;
    }
    Ok(())
}
