//! Reads the quotas. The master leaves out those that the user may not see.

use client::{App, Capacity, Master, Optional as _, RoleQuotas, escape};

use crate::Clients;
use crate::logic::placement::capacity::{require_spare_quota, restarts_start_first};

/// The quotas and the agents, with the shares of the workloads below `scope`.
pub(super) async fn fetch(master: &Master, scope: &str) -> client::Result<Capacity> {
    master.get(&format!("/roles?shares={}", escape(scope))).await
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
