//! Applies [the ownership rule](model::volumes::OwnedVolume) to a definition that a client submits, and its
//! counterpart for a network namespace.

use std::time::Duration;

use http::StatusCode;
use model::docker::NetworkOwner;
use model::named_volumes::VolumePath;
use model::stacks::StackList;
use model::volumes::OwnedVolume;
use security::access::{Action, Object, Path, Rights};
use wire::query::encode;

use crate::container::Parameter;
use crate::{ApiError, MasterClient};

const MASTER_TIMEOUT: Duration = Duration::from_secs(3);

pub fn may_edit(rights: &Rights, path: &str) -> bool {
    rights.may(Action::EditApp, &Object::at(Path::of(path)))
}

/// Refuses Docker parameters that join the network of an app that the client may not edit.
pub fn require_network_owner(rights: &Rights, parameters: &[Parameter]) -> Result<(), ApiError> {
    match NetworkOwner::find(parameters.iter().map(Parameter::as_pair)) {
        Some(NetworkOwner { app, .. }) if !may_edit(rights, &app) => {
            let why = format!("using the network of {app} needs the role edit at {app}");
            Err(ApiError::new(StatusCode::FORBIDDEN, why))
        }
        _ => Ok(()),
    }
}

/// Refuses the `requested` volumes that a stack owns. Those that the `deployed` definition has stay shared.
pub async fn require_unowned(
    master: &MasterClient,
    mut requested: Vec<VolumePath>,
    deployed: &[VolumePath],
) -> Result<(), ApiError> {
    requested.retain(|volume| !deployed.contains(volume) && !volume.stack_name().is_empty());
    requested.sort();
    // One request to the master for each directory.
    for volumes in requested.chunk_by(|volume, other| volume.directory() == other.directory()) {
        let path = format!("/stacks?name={}", encode(volumes[0].stack_name()));
        let Some(StackList { stacks }) = master.get(&path, MASTER_TIMEOUT).await else {
            let why =
                format!("the master doesn't say whether a stack owns the volume {}; try again", volumes[0]);
            return Err(ApiError::new(StatusCode::SERVICE_UNAVAILABLE, why));
        };
        if let Some(volume) = volumes.iter().find(|volume| stacks.iter().any(|stack| stack.owns(volume))) {
            return Err(ApiError::new(StatusCode::FORBIDDEN, OwnedVolume(volume.clone()).to_string()));
        }
    }
    Ok(())
}
