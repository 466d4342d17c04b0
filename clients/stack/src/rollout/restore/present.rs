//! The state that a restore leaves, and to which its undo returns. After a failed deploy, no release describes it.

use anyhow::Context as _;
use model::releases::{NewRelease, ReleaseTag};
use model::stacks::{StackChange, StackRecord};
use serde_json::json;

use super::Restorer;
use crate::logic::planner::plan::Plan;
use crate::logic::release::Current;
use crate::logic::release::baseline::Baseline;
use crate::read::release::{capture, is_working};
use crate::rollout::record::Lease;

pub(super) struct Present {
    pub release: ReleaseTag,
    /// That release, unless it is the newest one already.
    pub unrecorded: Option<NewRelease>,
    pub is_working: bool,
}

impl Restorer<'_> {
    pub(super) async fn inspect_present(&self, record: &StackRecord) -> anyhow::Result<Present> {
        let newest = record.releases.first().context("no release is recorded")?;
        let mut present = Present { release: newest.tag(), unrecorded: None, is_working: false };
        let Some(last_result) = &record.last_result else { return Ok(present) };

        let mut current = Box::pin(Current::fetch(self.clients, record.clone())).await?;
        let restored = Box::pin(current.restore(self.clients, newest)).await?;
        let mut release = restored.release.clone();
        if !Box::pin(current.runs(self.clients, &restored)).await? {
            // The order and the placement come from the newest release.
            let mut template = Plan {
                stack: restored.stack.clone(),
                is_compose: restored.is_compose(),
                origin: record.origin.clone(),
                passwords: restored.passwords.clone(),
                ..Plan::default()
            };
            restored.adapt(&mut template);
            template.inputs.clone_from(&record.settings.inputs);

            let baseline =
                Baseline::new(record, Box::pin(capture(self.clients, &template, &current.snapshot)).await?);
            release = baseline.release;
            present.release = baseline.summary.tag();
            present.unrecorded =
                Some(NewRelease { digest: baseline.summary.digest, is_good: false, content: json!(release) });
        }

        present.is_working =
            last_result.is_success && Box::pin(is_working(self.clients, self.name, &release)).await?;
        Ok(present)
    }

    pub(super) async fn record_release(&self, lease: &Lease<'_>, release: NewRelease) -> anyhow::Result<()> {
        let StackRecord { origin, settings, .. } = self.fetch_record().await?;
        lease.update(StackChange::Begin { origin, settings }).await?;
        Ok(lease.update(StackChange::KeepRelease(release)).await?)
    }
}
