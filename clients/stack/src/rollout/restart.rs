//! Records the release of a `tepui compose restart` that deploys edited files, so that the rollback of a later apply
//! doesn't undo the edit. A restart has no plan, so the newest release supplies what the cluster doesn't show.

use std::collections::BTreeMap;

use api::definition::Definition;
use model::history::DIRTY_SUFFIX;
use model::stacks::{Origin, StackChange, StackSettings};

use super::Outcome;
use super::record::Lease;
use super::release::{confirm, keep};
use crate::Clients;
use crate::logic::files::edited_files::graft;
use crate::logic::planner::plan::Plan;
use crate::logic::release::Current;
use crate::progress::warn;
use crate::read::release::fetch_record;

/// The release that a restart is about to deploy.
pub struct RestartRelease {
    plan: Plan,
    /// The change that starts its entry in the history.
    begin: StackChange,
}

impl RestartRelease {
    /// Must be called before the `edited` definitions are sent. `None` if there is nothing to record; a failure is only
    /// a warning.
    pub async fn prepare(
        clients: &Clients,
        lease: &Lease<'_>,
        name: &str,
        edited: &BTreeMap<String, Definition>,
    ) -> Option<RestartRelease> {
        if edited.is_empty() || !lease.is_held() {
            return None;
        }
        Box::pin(RestartRelease::from_newest(clients, lease, name, edited)).await.unwrap_or_else(|error| {
            warn(format_args!("the edited files are not recorded as a release: {error:#}"));
            None
        })
    }

    async fn from_newest(
        clients: &Clients,
        lease: &Lease<'_>,
        name: &str,
        edited: &BTreeMap<String, Definition>,
    ) -> anyhow::Result<Option<RestartRelease>> {
        let record = fetch_record(clients, name).await?.unwrap_or_default();
        let Some(newest) = record.releases.first().cloned() else { return Ok(None) };
        let has_succeeded = record.last_result.as_ref().is_some_and(|last| last.is_success);
        let mut current = Box::pin(Current::fetch(clients, record)).await?;
        Box::pin(confirm(clients, lease, &mut current)).await;
        let restored = Box::pin(current.restore(clients, &newest)).await?;
        // A half-deployed stack must not become a release, and its failure must stay the last result.
        if !has_succeeded && !Box::pin(current.runs(clients, &restored)).await? {
            return Ok(None);
        }

        let mut plan = Plan {
            stack: restored.stack.clone(),
            is_compose: restored.is_compose(),
            origin: restored.final_origin(),
            passwords: restored.release.passwords.clone(),
            ..Plan::default()
        };
        // A release takes its jobs from the plan, and its apps from the cluster.
        for object in &mut plan.stack.objects {
            if let Some(definition) = edited.get(&object.id) {
                object.definition = graft(&object.definition, definition).0;
            }
        }
        restored.adapt(&mut plan);
        plan.broken.excused = restored.release.excused;

        let mut commit = newest.commit;
        if !commit.is_empty() && !commit.ends_with(DIRTY_SUFFIX) {
            commit.push_str(DIRTY_SUFFIX);
        }
        let origin = Origin { commit, subject: newest.subject, ..current.record.origin };
        let settings = StackSettings { rollback_target: None, ..current.record.settings };
        Ok(Some(RestartRelease { plan, begin: StackChange::Begin { origin, settings } }))
    }

    /// Records it as unconfirmed, after the restart has succeeded. Returns the change that releases the lease.
    pub async fn record(self, clients: &Clients, lease: &Lease<'_>) -> StackChange {
        if let Err(error) = lease.update(self.begin).await {
            warn(format_args!("the edited files are not recorded as a release: {error}"));
            return StackChange::Release;
        }
        Box::pin(keep(clients, lease, &self.plan, &Outcome::default(), None)).await;
        StackChange::Finish { is_success: true, message: "restarted with edited files".to_owned() }
    }
}
