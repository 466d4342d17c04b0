//! What works when `apply --rollback` begins, if that isn't the last good release: the cluster may have finished an
//! apply whose command was interrupted. It is stored only once a rollback returns to it, so that resuming an apply
//! leaves no half-deployed release behind.

use compose::stack::Kind;
use model::releases::ReleaseSummary;
use model::stacks::StackRecord;

use super::format::{Release, is_one_shot, without_status};
use super::restore::{Current, is_listed};
use crate::logic::definitions::native::typed;
use crate::logic::planner::plan::Plan;

pub struct Baseline {
    /// Has the number that the master will give it.
    pub summary: ReleaseSummary,
    pub release: Release,
}

impl Baseline {
    pub fn new(record: &StackRecord, release: Release) -> Baseline {
        let digest = release.digest();
        let stored = record.releases.iter().find(|summary| summary.digest == digest).cloned();
        let summary = stored.unwrap_or_else(|| ReleaseSummary {
            number: record.highest_release.unwrap_or_default().saturating_add(1),
            digest,
            commit: record.origin.commit.clone(),
            subject: record.origin.subject.clone(),
            ..ReleaseSummary::default()
        });
        Baseline { summary, release }
    }
}

/// Stands in for the plan of the last apply, with the order and placement of the `next` one. `None` unless that apply
/// has recorded no release, and may have worked nevertheless.
pub fn template(next: &Plan, Current { record, snapshot, .. }: &Current) -> Option<Plan> {
    let last = record.last_result.as_ref()?;
    let is_empty = snapshot.owned_by(&record.name).all(|key| key.kind == Kind::Network);
    if last.is_success || last.release.is_some() || is_empty {
        return None;
    }

    for key in snapshot.owned_by(&record.name) {
        let definition = &snapshot.objects[key].definition;
        let has_failed = match definition.job() {
            Some(job) => is_one_shot(definition) && job.errors_since_last_success != 0.into(),
            // It may have been stopped because it fails.
            None => definition.is_stopped() && is_listed(&record.name, &record.origin.services, &key.id),
        };
        if has_failed {
            return None;
        }
    }

    // A release takes its jobs from the plan.
    let mut stack = next.stack.clone();
    for (object, action) in stack.objects.iter_mut().zip(&next.actions) {
        if object.kind == Kind::Job
            && action.is_change()
            && let Some(deployed) = snapshot.find(object)
        {
            object.definition = typed(Kind::Job, &without_status(deployed.definition.to_json()));
        }
    }
    Some(Plan {
        stack,
        is_compose: next.is_compose,
        origin: record.origin.clone(),
        passwords: next.passwords.clone(),
        ..Plan::default()
    })
}
