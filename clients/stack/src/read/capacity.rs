//! Reads the quotas. A user who may not see them learns of them when an instance waits.

use client::{App, Capacity, Master, Optional as _, RoleQuotas, escape};

use crate::Clients;
use crate::logic::placement::capacity::{require_spare_quota, restarts_start_first};

/// The quotas and the agents, with the shares of the workloads below `scope` if the master reports them.
pub(super) async fn fetch(master: &Master, scope: &str) -> client::Result<Capacity> {
    let path = format!("/roles?shares={}", escape(scope));
    let mut capacity = master.get::<Capacity>(&path).await.if_available()?.unwrap_or_default();
    if capacity.shares.is_none() {
        capacity.slaves = master.agents().await?;
    }
    Ok(capacity)
}

/// Refuses the restart of a service if its quota has no room for the instance that starts first.
pub async fn check_restart(clients: &Clients, app: &App) -> anyhow::Result<()> {
    if restarts_start_first(app)
        && let Some(quotas) = clients.master.get::<RoleQuotas>("/roles").await.if_available()?
    {
        require_spare_quota(app, &quotas.roles)?;
    }
    Ok(())
}
