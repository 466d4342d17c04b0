//! The last step: the runtime starts the container's keeper and command.

use std::sync::Arc;

use model::secrets::FileMode;
use runtime::{LaunchError, Network, Runtime};

use super::keeper::KeeperConnection;
use super::outcome::{blocking, failed, failure_of, invalid};
use super::start::{Prepared, Start};
use super::volumes::Mounts;
use super::{policy, spec};
use crate::cdi::Edits;
use crate::config::Config;
use crate::logic::{Event, LaunchFailure};

pub(super) async fn launch(
    runtime: Arc<Runtime>,
    config: &Config,
    start: &Start,
    prepared: &Prepared<'_>,
    mounts: Mounts,
    edits: Edits,
) -> Result<KeeperConnection, LaunchFailure> {
    let mut config = policy::config_for(config, &start.confinement);
    // Like the operator's variables, those of devices override the image's, but not the task's.
    for (name, value) in edits.env {
        config.to_mut().environment.entry(name).or_insert(value);
    }
    let mut spec = spec::spec(&config, &start.launch, prepared).map_err(invalid)?;
    policy::confine(&mut spec, &start.confinement).map_err(invalid)?;
    if let Network::Attached(_) = prepared.network {
        // Mesos: a container with its own network has its id as the default host name.
        spec.hostname.get_or_insert_with(|| start.container().to_string());
    }
    spec.device_edits = edits.devices;
    spec.volumes = mounts.volumes;
    spec.owned_volumes = mounts.owned;
    spec.data_volumes = mounts.managed;
    spec.secret_modes = FileMode::of_task(&start.task).map(|(path, mode)| (path.into(), mode)).collect();
    start.reports.send(Event::ContainerPrepared { container: start.container().clone() });
    let handle = blocking(move || runtime.launch(&spec)).await?.map_err(|error| match error {
        LaunchError::Failed { failure, .. } => failure_of(&failure),
        other => failed(model::error_chain(&other)),
    })?;
    KeeperConnection::new(handle.into_stream())
        .map_err(|error| failed(format!("Failed to connect to the container's keeper: {error}")))
}
