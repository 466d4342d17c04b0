//! Streaming responses with a container's output.

use std::time::Duration;

use bytes::Bytes;
use http::header::{CONTENT_TYPE, HeaderValue};
use http::{HeaderMap, Response, StatusCode};
use model::ContainerId;
use security::Caller;
use serving::server::ConnectionHandle;
use tokio::sync::broadcast::error::RecvError;
use tokio::sync::{broadcast, mpsc};
use tokio::time::{Instant, interval_at};
use tokio_stream::wrappers::ReceiverStream;
use wire::media::{self, BodyFormat, ContentType, MESSAGE_CONTENT_TYPE, OUTPUT_OFFSETS};
use wire::query::Query;
use wire::v1::CommandInfo;
use wire::v1::agent::call;

use super::super::admission::{NewProcess, admit};
use super::super::containers::{self, unknown};
use super::super::{Api, Body, ErrorResponse, bad_request, blocking, empty, required};
use super::follow::{Offsets, TaskOutput, follow};
use super::{data_message, heartbeat_message, no_switchboard, not_joined};
use crate::service::{Output, join_request};

/// LAUNCH_NESTED_CONTAINER_SESSION: runs a command in a container. The command ends with the connection.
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
    // A session can ask for nothing that a policy forbids: it has all else from its parent.
    let mut command = join_request(&command, call.container.as_ref()).map_err(bad_request)?;
    command.forbidden_users = confinement.forbidden_users();
    let output = api.context.sessions.run(&parent, &call.container_id.value, command).await;
    match output.map_err(|error| not_joined(&error))? {
        Some(output) => Ok(respond(api, format, output, connection)),
        // It is starting.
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
    (headers, query): (&HeaderMap, &Query),
    connection: &ConnectionHandle,
) -> Result<Response<Body>, ErrorResponse> {
    let id = containers::id_of(&required(call, "attach_container_output")?.container_id);
    let id = containers::find(api, caller, &id).await?;
    let format = media::agent_accept(headers, true)?;
    let (client, output) = mpsc::channel(1);
    if let Some(watched) = api.context.sessions.watch(&id) {
        tokio::spawn(watch(watched, client, connection.clone()));
        return Ok(respond(api, format, output, connection));
    }
    let offsets = Offsets::read(query).map_err(bad_request)?;
    let view = api.view(caller).await?;
    let sandbox = view.sandbox_of(&id).ok_or_else(|| unknown(&id))?;
    let sandbox = api.context.paths.sandbox_of(&sandbox);
    if !view.is_task(&id) && !has_terminal(api, &id).await {
        return Err(no_switchboard());
    }
    let files = blocking(move || TaskOutput::open(sandbox, offsets)).await?;
    let offsets = files.offsets();
    let reader = api.context.reader.clone();
    let ended = async move {
        // Without a result the agent ends.
        let _ = reader.ending(id).await;
    };
    tokio::spawn(follow(files, ended, client));
    let mut response = respond(api, format, output, connection);
    response.headers_mut().extend(HeaderValue::try_from(offsets).map(|begin| (OUTPUT_OFFSETS, begin)));
    Ok(response)
}

/// Whether a container's own command has a terminal.
async fn has_terminal(api: &Api, id: &ContainerId) -> bool {
    api.context.containers.input(id).await.is_ok_and(|input| input.is_terminal)
}

/// Streams the output of a session to an additional client.
async fn watch(
    mut watched: broadcast::Receiver<Output>,
    client: mpsc::Sender<Output>,
    connection: ConnectionHandle,
) {
    loop {
        let output = tokio::select! {
            output = watched.recv() => output,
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

/// Builds the streaming response. Mesos: RecordIO, also when the content type is that of one message.
fn respond(
    api: &Api,
    format: BodyFormat,
    output: mpsc::Receiver<Output>,
    connection: &ConnectionHandle,
) -> Response<Body> {
    let (records, body) = mpsc::channel(1);
    let interval = api.about.heartbeat_interval;
    tokio::spawn(forward(output, records, format.media(), interval, connection.clone()));
    let mut response = Response::new(Body::records(ReceiverStream::new(body)));
    let headers = response.headers_mut();
    headers.insert(CONTENT_TYPE, HeaderValue::from_static(format.content_type()));
    if let Some(of_records) = format.message_content_type() {
        headers.insert(MESSAGE_CONTENT_TYPE, HeaderValue::from_static(of_records));
    }
    response
}

/// Encodes output and heartbeats as records. Dropping this closes the output, which ends a session.
async fn forward(
    mut output: mpsc::Receiver<Output>,
    records: mpsc::Sender<Bytes>,
    media: ContentType,
    interval: Duration,
    connection: ConnectionHandle,
) {
    let mut ticks = interval_at(Instant::now() + interval, interval);
    loop {
        let message = tokio::select! {
            output = output.recv() => match output {
                Some(output) => data_message(output),
                None => return,
            },
            _ = ticks.tick() => heartbeat_message(interval),
            () = records.closed() => return,
            () = connection.server_ends() => return,
        };
        if records.send(media::encode_record(media, &message)).await.is_err() {
            return;
        }
    }
}
