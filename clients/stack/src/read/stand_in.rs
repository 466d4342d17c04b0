//! Keeps the settings of a project's Traefik when a command doesn't activate its profile.

use super::release::fetch_record;
use crate::Clients;
use crate::logic::network::routes::with_applied_traefik;
use crate::logic::planner::snapshot::Snapshot;
use crate::logic::planner::source::Source;

/// Gives a project the settings of an inactive Traefik, if its stack has had them.
pub async fn keep(clients: &Clients, source: &mut Source) -> anyhow::Result<()> {
    let Some(project) = source.project().filter(|project| !project.inactive_traefiks.is_empty()) else {
        return Ok(());
    };

    let record = fetch_record(clients, &source.name()).await?.unwrap_or_default();
    let snapshot = Box::pin(Snapshot::fetch(clients)).await?;
    if let Some(adapted) = with_applied_traefik(project, &record.settings, &snapshot) {
        *source = Source::Compose(Box::new(adapted));
    }
    Ok(())
}
