//! LAUNCH_CONTAINER: launches a standalone container, or one within another.

use std::sync::Arc;

use http::{Response, StatusCode};
use model::ContainerId;
use security::Caller;
use serving::server::ConnectionHandle;
use wire::v1;
use wire::v1::agent::call::LaunchContainer;

use super::admission::{NewProcess, admit};
use super::containers::{agent_ending, id_of, no_parent};
use super::{Api, Body, ErrorResponse, bad_request, empty};
use crate::logic::{ClientLaunch, ClientLaunchError, LaunchFailureKind};
use crate::service::LaunchError;

/// Launches a container, and responds when its command runs. Mesos: 200 for a new container, and 202 if it was launched
/// already.
pub(super) async fn launch(
    api: &Api,
    call: LaunchContainer,
    caller: Caller,
    connection: &ConnectionHandle,
) -> Result<Response<Body>, ErrorResponse> {
    if call.container.as_ref().is_some_and(|container| container.r#type() == v1::container_info::Type::Docker)
    {
        // Same message as in Mesos.
        return Err(bad_request("The provided ContainerInfo is not supported"));
    }

    let id = id_of(&call.container_id);
    let view = api.view(&caller).await?;
    let container = view.resolve(&id);
    // A nested id has the form `parent.child`.
    let parent = container.as_str().rsplit_once('.').map(|(parent, _)| ContainerId::new(parent));
    if parent.is_none() && call.container_id.parent.is_some() {
        // The id names a task of a group. If that task has just exited, a launch would create a standalone container.
        return Ok(empty(StatusCode::ACCEPTED));
    }
    if parent.as_ref().is_some_and(|parent| !view.is_live(parent)) {
        return Err(no_parent(&call.container_id));
    }

    let process = NewProcess { parent: parent.as_ref(), command: call.command.as_ref(), is_session: false };
    admit(api, &view, &caller, &process)?;
    drop(view);

    let task = Arc::new(describe(&call));
    let launched = tokio::select! {
        launched = api.context.reader.launch(ClientLaunch { container, task, caller }) => launched,
        () = connection.server_ends() => None,
    };

    match launched.ok_or_else(agent_ending)? {
        Ok(()) => Ok(empty(StatusCode::OK)),
        Err(LaunchError::Refused(ClientLaunchError::Exists)) => Ok(empty(StatusCode::ACCEPTED)),
        Err(LaunchError::Refused(ClientLaunchError::NoParent)) => Err(no_parent(&call.container_id)),
        Err(LaunchError::Failed(failure)) if failure.kind == LaunchFailureKind::Killed => {
            Err(bad_request("The container was killed before its command was started"))
        }
        Err(LaunchError::Failed(failure)) => Err(bad_request(failure.message)),
    }
}

/// Describes the container of a call as a task, with the last part of the container's id as name and task id.
fn describe(call: &LaunchContainer) -> v1::TaskInfo {
    let id = &call.container_id.value;
    v1::TaskInfo {
        name: id.clone(),
        task_id: v1::TaskId { value: id.clone() },
        resources: call.resources.clone(),
        limits: call.limits.clone(),
        command: call.command.clone(),
        container: call.container.clone(),
        ..Default::default()
    }
}
