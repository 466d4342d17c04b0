//! The problems of workloads with an old or a missing secret. They need the reports of master and schedulers together.

use api::secret_users::{DEFINITIONS_PATH, Definitions, INVENTORY_PATH, Inventory, SecretUsers};
use cluster::Handle;
use model::problems::{Problem, ProblemKind, Subject};
use serde::de::DeserializeOwned;

use super::components::Component;
use super::probe::{Listing, Probe, component_address, fetch_json};

pub(super) async fn problems(handle: &Handle, probes: &[Probe]) -> Vec<Problem> {
    let reports = tokio::try_join!(
        fetch::<Inventory>(handle, probes, Component::Master, INVENTORY_PATH),
        fetch::<Definitions>(handle, probes, Component::Marathon, DEFINITIONS_PATH),
        fetch::<Definitions>(handle, probes, Component::Chronos, DEFINITIONS_PATH),
    );
    match reports {
        Ok((Some(inventory), marathon, chronos)) => {
            let schedulers: Vec<Definitions> = marathon.into_iter().chain(chronos).collect();
            SecretUsers::new(&inventory, &schedulers).problems()
        }
        Ok((None, ..)) => Vec::new(),
        Err(error) => {
            let cause = format!("the users of secrets are unknown ({error:#})");
            vec![Problem::warning(ProblemKind::ListIncomplete, Subject::cluster(), cause, "try again")]
        }
    }
}

/// The report of a component's leader. `None` if that has failed its probe, which is a problem already.
async fn fetch<T: DeserializeOwned>(
    handle: &Handle,
    probes: &[Probe],
    component: Component,
    path: &str,
) -> anyhow::Result<Option<T>> {
    let leader = probes.iter().find(|probe| {
        probe.component == component && probe.is_leader() && matches!(probe.listing, Listing::Listed(_))
    });
    let Some(leader) = leader else { return Ok(None) };
    let address = component_address(handle, leader.server, component);
    Ok(Some(serde_json::from_value(Box::pin(fetch_json(handle.client(), &address, path)).await?)?))
}
