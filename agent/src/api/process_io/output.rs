//! Streaming responses with a container's output.

use http::header::HeaderValue;
use http::{HeaderMap, Response, StatusCode};
use model::ContainerId;
use security::Caller;
use serving::server::ConnectionHandle;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, mpsc};
use tokio_stream::StreamExt as _;
use tokio_stream::wrappers::ReceiverStream;
use wire::media::{self, BodyFormat, OUTPUT_OFFSETS};
use wire::query::Query;
use wire::v1::CommandInfo;
use wire::v1::agent::call;

use super::super::admission::{NewProcess, admit, admit_other_user};
use super::super::containers::{self, unknown};
use super::super::{Api, Body, ErrorResponse, bad_request, blocking, empty, required};
use super::follow::{Offsets, TaskOutput, follow};
use super::{data_message, heartbeat_message, no_switchboard, not_joined};
use crate::joined::JoinError;
use crate::service::{Output, join_request};

/// LAUNCH_NESTED_CONTAINER_SESSION: runs a command in a container. The command exits with the connection.
pub(in crate::api) async fn launch_session(
    api: &Api,
    caller: &Caller,
    call: Option<call::LaunchNestedContainerSession>,
    headers: &HeaderMap,
    connection: &ConnectionHandle,
) -> Result<Response<Body>, ErrorResponse> {
    let call = required(call, "launch_nested_container_session")?;
    let parent = required(call.container_id.parent.as_deref(), "container_id.parent")?;
    let view = api.view(caller).await?;
    let parent = view.resolve(&containers::id_of(parent));
    if !view.is_live(&parent) {
        return Err(containers::no_parent(&call.container_id));
    }

    let id = view.resolve(&containers::id_of(&call.container_id));
    if view.is_live(&id) {
        // Mesos: the container was launched already.
        return Ok(empty(StatusCode::ACCEPTED));
    }

    let format = media::agent_accept(headers, true)?;
    let command: CommandInfo = call.command.unwrap_or_default();
    let process = NewProcess { parent: Some(&parent), command: Some(&command), is_session: true };
    let confinement = admit(api, &view, caller, &process)?;
    // Only the user needs a policy check: a session inherits everything else from its parent.
    let mut request = join_request(&command, call.container.as_ref()).map_err(bad_request)?;
    request.forbidden_users = confinement.forbidden_users();

    // Only the keeper can tell whether a name is another user than the container's, so it is asked first.
    let name = &call.container_id.value;
    let mut output = api.context.sessions.run(&parent, name, request.clone()).await;
    if matches!(output, Err(JoinError::OtherUser)) {
        request.forbidden_users = admit_other_user(api, &view, caller, &parent, command.user())?;
        request.may_change_user = true;
        output = api.context.sessions.run(&parent, name, request).await;
    }

    match output.map_err(|error| not_joined(&error))? {
        Some(output) => Ok(respond(api, format, output, connection)),
        // A session with this id is starting.
        None => Ok(empty(StatusCode::ACCEPTED)),
    }
}

/// ATTACH_CONTAINER_OUTPUT: streams the output of a session, a task or a terminal from now on. Except for sessions, the
/// query may set the offsets in `stdout` and `stderr` at which to begin. Mesos supports neither offsets nor tasks
/// without a terminal.
pub(in crate::api) async fn attach_output(
    api: &Api,
    caller: &Caller,
    call: Option<call::AttachContainerOutput>,
    headers: &HeaderMap,
    query: &Query,
    connection: &ConnectionHandle,
) -> Result<Response<Body>, ErrorResponse> {
    let id = containers::id_of(&required(call, "attach_container_output")?.container_id);
    let id = containers::find(api, caller, &id).await?;
    let format = media::agent_accept(headers, true)?;

    let (client, output) = mpsc::channel(1);
    if let Some(session_output) = api.context.sessions.watch(&id) {
        background::spawn(watch(session_output, client, connection.clone()));
        return Ok(respond(api, format, output, connection));
    }

    let offsets = Offsets::read(query).map_err(bad_request)?;
    let view = api.view(caller).await?;
    let sandbox = view.sandbox_of(&id).ok_or_else(|| unknown(&id))?;
    let sandbox = crate::service::nested_sandboxes::locate(&api.context.paths, &sandbox);
    if !view.is_task(&id) && !has_terminal(api, &id).await {
        return Err(no_switchboard());
    }

    let files = blocking(move || TaskOutput::open(sandbox, offsets)).await?;
    let offsets = files.offsets();
    let reader = api.context.reader.clone();
    // Resolves when the container exits or the agent stops.
    let ended = async move { reader.ending(id).await.map_or((), drop) };
    let connection_handle = connection.clone();
    background::spawn(follow(files, ended, client, move || connection_handle.force_close()));

    let mut response = respond(api, format, output, connection);
    response.headers_mut().extend(HeaderValue::try_from(offsets).map(|value| (OUTPUT_OFFSETS, value)));
    Ok(response)
}

/// Whether a container's own command has a terminal.
async fn has_terminal(api: &Api, id: &ContainerId) -> bool {
    api.context.containers.open_input(id).await.is_ok_and(|input| input.is_terminal)
}

/// Streams the output of a session to an additional client.
async fn watch(
    mut session_output: broadcast::Receiver<Output>,
    client: mpsc::Sender<Output>,
    connection: ConnectionHandle,
) {
    loop {
        let output = tokio::select! {
            output = session_output.recv() => output,
            () = client.closed() => return,
        };
        match output {
            Ok(output) => {
                if client.send(output).await.is_err() {
                    return;
                }
            }
            Err(RecvError::Closed) => return,
            // Lost output must not look like the regular end of the stream.
            Err(RecvError::Lagged(_)) => return connection.force_close(),
        }
    }
}

/// Builds the streaming response. When it closes, the output is dropped, which kills a session.
pub(super) fn respond(
    api: &Api,
    format: BodyFormat,
    output: mpsc::Receiver<Output>,
    connection: &ConnectionHandle,
) -> Response<Body> {
    let interval = api.about.config.heartbeat_interval;
    let messages = ReceiverStream::new(output).map(data_message);
    super::super::stream::respond(
        messages,
        &heartbeat_message(interval),
        interval,
        format,
        connection.clone(),
    )
}
