//! The calls that wait for, kill and remove containers, nested or not.

use std::time::Duration;

use http::{Response, StatusCode};
use model::ContainerId;
use security::Caller;
use serving::server::ConnectionHandle;
use wire::v1;

use super::{Api, Body, ErrorResponse, bad_request, empty};
use crate::logic::{ContainerExit, Ending, Event, nested_id};

const SIGKILL: i32 = 9;
const SIGTERM: i32 = 15;
/// The highest signal number.
const SIGRTMAX: i32 = 64;

/// Flattens a nested container id to `parent.child`.
pub(super) fn id_of(id: &v1::ContainerId) -> ContainerId {
    match &id.parent {
        None => ContainerId::new(id.value.as_str()),
        Some(parent) => nested_id(&id_of(parent), &id.value),
    }
}

/// Finds the container that the id in a call means; it may not exist.
pub(super) async fn find(api: &Api, caller: &Caller, id: &ContainerId) -> Result<ContainerId, ErrorResponse> {
    Ok(api.view(caller).await?.resolve(id))
}

/// Response to a launch in a container that doesn't run. Same message as in Mesos.
pub(super) fn no_parent(id: &v1::ContainerId) -> ErrorResponse {
    let parent = id.parent.as_deref().map(id_of);
    let parent = parent.as_ref().map_or("", ContainerId::as_str);
    bad_request(format!("Parent container {parent} does not exist"))
}

/// Response for an unknown container. Mesos: 404.
pub(super) fn unknown(id: &ContainerId) -> ErrorResponse {
    ErrorResponse::new(StatusCode::NOT_FOUND, &format!("Container {id} cannot be found"))
}

/// Response while the agent shuts down.
pub(super) fn agent_ending() -> ErrorResponse {
    ErrorResponse::new(StatusCode::SERVICE_UNAVAILABLE, "This agent is shutting down")
}

/// Waits for the exit of a container, without a timeout, and returns that exit if known. Mesos: 404 for an
/// unknown container.
pub(super) async fn wait(
    api: &Api,
    id: ContainerId,
    connection: &ConnectionHandle,
) -> Result<Option<ContainerExit>, ErrorResponse> {
    let ending = tokio::select! {
        known = api.context.reader.ending(id.clone()) => known,
        () = connection.server_ends() => None,
    };
    match ending.ok_or_else(agent_ending)? {
        Ending::Ended(exit) => {
            api.context.reader.send(Event::ExitReported { container: id }).await;
            Ok(exit)
        }
        Ending::Unknown | Ending::Pending => Err(unknown(&id)),
    }
}

/// Sends a signal to the command of a container. Mesos: SIGKILL unless another one is named; 200 with an empty body,
/// 404 for a container that is not there.
pub(super) async fn kill(
    api: &Api,
    id: ContainerId,
    signal: Option<i32>,
    caller: Caller,
) -> Result<Response<Body>, ErrorResponse> {
    let signal = signal.unwrap_or(SIGKILL);
    let view = api.view(&caller).await?;
    if !view.is_live(&id) {
        let message = format!("Container '{id}' cannot be found (or is already killed)");
        return Err(ErrorResponse::new(StatusCode::NOT_FOUND, &message));
    }

    let signal_error = |why: &str| {
        let message = format!("Unable to send signal to container: {why}");
        ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, &message)
    };
    if !(0..=SIGRTMAX).contains(&signal) {
        return Err(signal_error("Invalid argument"));
    }

    // An exec session gets its signal directly.
    if api.context.sessions.signal(&id, signal) {
        return Ok(empty(StatusCode::OK));
    }

    let is_api_launched = view.containers.get(&id).is_some_and(|container| container.is_of_client());
    let grace = match signal {
        SIGKILL => Some(Duration::ZERO),
        // Same as a KILL from its scheduler: SIGKILL follows after the task's own grace period.
        SIGTERM if !is_api_launched => None,
        other_signal => {
            let sent = api.context.containers.signal(&id, other_signal).await;
            return sent.map(|()| empty(StatusCode::OK)).map_err(|error| signal_error(&error.to_string()));
        }
    };
    request(api, Event::KillContainer { container: id, grace, caller }).await
}

/// Sends an operator's request to the event loop.
async fn request(api: &Api, event: Event) -> Result<Response<Body>, ErrorResponse> {
    if api.context.reader.send(event).await { Ok(empty(StatusCode::OK)) } else { Err(agent_ending()) }
}

/// Removes an exited container that an API call launched, with its sandbox. Mesos: 200 even if it is unknown, and 500
/// if it is running or its root container is unknown.
pub(super) async fn remove(
    api: &Api,
    id: ContainerId,
    caller: &Caller,
) -> Result<Response<Body>, ErrorResponse> {
    let view = api.view(caller).await?;
    let internal_error = |why: &str| Err(ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, why));
    if view.is_live(&id) {
        return internal_error("Nested container has not terminated yet");
    }
    // A nested id has the form `root.child`.
    if let Some((root, _)) = id.as_str().split_once('.')
        && !view.containers.contains_key(root)
    {
        return internal_error("Unknown root container");
    }
    request(api, Event::RemoveContainer { container: id }).await
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nested_container_ids_include_their_parents() {
        let id = |value: &str, parent: Option<v1::ContainerId>| v1::ContainerId {
            value: value.to_owned(),
            parent: parent.map(Box::new),
        };
        let nested = id("c", Some(id("b", Some(id("a", None)))));
        assert_eq!(id_of(&nested).as_str(), "a.b.c");
        assert_eq!(no_parent(&nested).status(), 400);
    }
}
