//! Reads the lists of the cluster's workloads.

use std::collections::BTreeMap;

use client::{Optional as _, Volumes};
use compose::stack::Stack;
use model::image_pull::RESOLVED_FIELD;
use serde_json::Value;

use crate::Clients;
use crate::logic::planner::snapshot::Snapshot;
use crate::progress::warn;

impl Snapshot {
    pub async fn fetch(clients: &Clients) -> anyhow::Result<Snapshot> {
        let Clients { marathon, chronos, master, .. } = clients;
        let path = format!("/v2/apps?embed={RESOLVED_FIELD}");
        let (apps, resident, deployments, networks, grants, jobs) = tokio::join!(
            Box::pin(marathon.get::<BTreeMap<String, Vec<Value>>>(&path)),
            Box::pin(marathon.get::<Volumes>("/v2/volumes")),
            Box::pin(marathon.get("/v2/deployments")),
            Box::pin(master.networks()),
            Box::pin(master.get("/access")),
            Box::pin(chronos.get::<Vec<Value>>("/jobs")),
        );

        let mut snapshot = Snapshot {
            deployments: deployments?,
            networks: networks?,
            grants: grants.if_available()?.unwrap_or_default(),
            ..Snapshot::default()
        };
        let jobs = match jobs {
            Err(error) if clients.is_chronos_optional && (error.is_absent() || error.is_forbidden()) => {
                snapshot.chronos_error = Some(model::error_chain(&error));
                Vec::new()
            }
            jobs => jobs?,
        };
        snapshot.add(apps?.remove("apps").unwrap_or_default(), resident?, &jobs);
        Ok(snapshot)
    }

    /// Without Chronos, fails if the stack has jobs, and warns if the command `removes` those that it no longer has.
    pub fn check_jobs(&self, stack: &Stack, removes: bool) -> anyhow::Result<()> {
        self.require_chronos(stack)?;
        if removes && let Some(error) = &self.chronos_error {
            warn(format_args!("no job is removed: {error}"));
        }
        Ok(())
    }
}
