//! The clients of both clusters.

use std::collections::BTreeMap;

use anyhow::{Context as _, ensure};
use api::PathId;
use api::definition::Definition;
use client::{Chronos, Marathon, Masters, SchedulerInfo, parse};
use command_line::connection::Connection;
use command_line::flags::Flags;
use command_line::invocation::CommandError;
use http::Method;

use super::apps::{AppPair, MarathonApi};
use super::exported::Exported;
use super::jobs::{ChronosApi, JobSides};
use super::old::{OldCluster, Server, Source};
use super::selection::Selection;

api::responses! {
    /// `/v2/apps`.
    struct Listed { apps: Vec<serde_json::Value> }
}

pub(super) struct Clusters {
    pub old: OldCluster,
    pub masters: Masters,
    pub marathon: Marathon,
    pub chronos: Chronos,
}

impl Clusters {
    pub fn new(flags: &Flags, old: OldCluster) -> Result<Clusters, CommandError> {
        let connection = Connection::new(flags);
        let marathon = Marathon(connection.marathon()?.0.without_warnings());
        Ok(Clusters {
            old,
            masters: connection.masters()?,
            marathon,
            chronos: Chronos(connection.chronos()?.0.without_warnings()),
        })
    }

    pub fn app<'a>(&'a self, id: &'a PathId, definition: &Definition) -> anyhow::Result<AppPair<'a>> {
        let old = self.old.marathon.as_ref().and_then(Source::server).context("--old_marathon is missing")?;
        let is_pod = matches!(definition, Definition::Pod(_));
        Ok(AppPair { id, is_pod, old: MarathonApi::Old(old), new: MarathonApi::New(&self.marathon) })
    }

    pub async fn jobs(&self) -> anyhow::Result<JobSides<'_>> {
        let old = self.old.chronos.as_ref().and_then(Source::server).context("--old_chronos is missing")?;
        Ok(JobSides { old: ChronosApi::old(old).await?, new: ChronosApi::New(&self.chronos) })
    }

    /// Fails if an `--old_…` flag names tepui's own scheduler, since a move would then stop the workload.
    pub async fn require_distinct(&self, selection: &Selection) -> anyhow::Result<()> {
        if !selection.apps.is_empty() {
            let tepui_info = self.marathon.get("/v2/info").await?;
            require_other("--old_marathon", self.old.marathon.as_ref(), "/v2/info", &tepui_info).await?;
        }
        if !selection.families.is_empty() {
            self.chronos.require_dry_runs().await?;
            let tepui_info = self.chronos.get("/info").await?;
            require_other("--old_chronos", self.old.chronos.as_ref(), "/v1/scheduler/info", &tepui_info)
                .await?;
        }
        Ok(())
    }

    /// The definitions that tepui has of the selection's kinds, by their ids.
    pub async fn fetch_existing(
        &self,
        selection: &Selection,
    ) -> anyhow::Result<BTreeMap<String, Definition>> {
        let mut existing =
            if selection.apps.is_empty() { BTreeMap::new() } else { self.fetch_workloads().await? };
        if selection.families.iter().any(|family| !family.is_empty()) {
            self.chronos.require_dry_runs().await?;
            let listed = ChronosApi::New(&self.chronos).list().await?.into_iter();
            existing.extend(listed.map(|job| (job.name.text(), Definition::Job(job.into()))));
        }
        Ok(existing)
    }

    /// The apps and pods that tepui has, by their ids.
    async fn fetch_workloads(&self) -> anyhow::Result<BTreeMap<String, Definition>> {
        let Listed { apps } = self.marathon.get("/v2/apps").await?;
        let pods: Vec<serde_json::Value> = self.marathon.get("/v2/pods").await?;
        // The first list presents a pod as an app, which its real definition then replaces.
        let workloads = Exported::of([apps, pods].concat().into()).workloads.into_values();
        Ok(workloads.map(|workload| (workload.definition.id().to_owned(), workload.definition)).collect())
    }
}

/// Fails if the old scheduler has the same framework id as tepui's. `path` is its info route; `flag` is for errors.
async fn require_other(
    flag: &str,
    old: Option<&Source>,
    path: &str,
    tepui_info: &SchedulerInfo,
) -> anyhow::Result<()> {
    let server: &Server = old.and_then(Source::server).with_context(|| format!("{flag} is missing"))?;
    ensure!(!server.names_page(), "{flag}: give the URL without the path of a page");
    let old_info: SchedulerInfo =
        parse(&server.send(Method::GET, path, None).await?.body).unwrap_or_default();
    ensure!(
        !tepui_info.framework_id.is_empty(),
        "tepui's scheduler has not reached its master yet; see `tepui status`"
    );
    ensure!(
        old_info.framework_id != tepui_info.framework_id,
        "{flag} names tepui's own scheduler, not that of the old cluster"
    );
    Ok(())
}
