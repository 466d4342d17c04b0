//! The agent's operator API, `/api/v1`.

use http::{Request, Response, StatusCode};
use model::ContainerId;
use security::Caller;
use serving::process_api;
use serving::responses::not_implemented;
use serving::server::{ConnectionHandle, RequestBody};
use wire::media::{self, BodyFormat, ContentType};
use wire::query::Query;
use wire::v1::agent::call::{self, Type};
use wire::v1::agent::{Call, Response as Message, response};

use super::client::ClientPages;
use super::validate::{container_of, validate};
use super::{
    Api, Body, ErrorResponse, bad_request, clusterd, containers, empty, encoded, launch, need_post,
    process_io, show, usage,
};
use crate::logic::{ContainerExit, View, wait_response};

/// Handles a call.
pub(super) async fn handle(
    api: &Api,
    request: Request<RequestBody>,
    query: &Query,
    caller: Caller,
    connection: &ConnectionHandle,
) -> Result<Response<Body>, ErrorResponse> {
    // Mesos' order: recovered, method, Content-Type, Accept, and only then the body, which is read as a stream.
    // Clients that follow a task's output repeat their calls during the recovery; those change nothing.
    api.need_recovered().inspect_err(|_| serving::audit::set_is_change(false))?;
    need_post(request.method())?;
    let headers = request.headers().clone();
    let format = media::agent_content_type(&headers)?;
    let accepted = media::agent_accept(&headers, true)?;

    // Only ATTACH_CONTAINER_INPUT may stream its request.
    let content_type = match format {
        BodyFormat::Message(content_type) => content_type,
        BodyFormat::Records(content_type) => {
            return Box::pin(process_io::attach_input(
                api,
                &caller,
                accepted,
                content_type,
                request.into_body(),
            ))
            .await;
        }
    };

    let body = api.bodies.read(request).await?;
    if let Some(response) = Box::pin(clusterd::handle(api, content_type, &body, &caller)).await? {
        return Ok(response);
    }

    let call: Call = media::decode_body(content_type, &body).map_err(bad_request)?;
    if call.r#type() == Type::AttachContainerInput {
        let why = "Expecting 'Content-Type' to be application/recordio for ATTACH_CONTAINER_INPUT call";
        return Err(ErrorResponse::new(StatusCode::UNSUPPORTED_MEDIA_TYPE, why));
    }

    let kind = validate(&call)?;
    let permit = api.check_call(&call, kind, &caller).await?;
    if is_change(kind) {
        let id = container_of(&call, kind).map(containers::id_of);
        let id = id.as_ref().map(ContainerId::as_str);
        tracing::info!(container = id, "{} called by {}", kind.as_str_name(), caller.name);
    }

    let stream = match kind {
        Type::AttachContainerOutput => {
            process_io::attach_output(api, &caller, call.attach_container_output, &headers, query, connection)
                .await?
        }
        Type::LaunchNestedContainerSession => {
            let call = call.launch_nested_container_session;
            process_io::launch_session(api, &caller, call, &headers, connection).await?
        }
        _ => return respond(api, Box::new(call), single_message(accepted, kind)?, caller, connection).await,
    };
    Ok(permit.guard(stream))
}

/// The content type of a non-streaming response.
pub(super) fn single_message(accepted: BodyFormat, kind: Type) -> Result<ContentType, ErrorResponse> {
    match accepted {
        BodyFormat::Message(media) => Ok(media),
        BodyFormat::Records(_) => {
            let why = format!("Streaming response is not supported for {} call", kind.as_str_name());
            Err(ErrorResponse::new(StatusCode::NOT_ACCEPTABLE, &why))
        }
    }
}

/// Responds to a call with a single message.
async fn respond(
    api: &Api,
    call: Box<Call>,
    media: ContentType,
    caller: Caller,
    connection: &ConnectionHandle,
) -> Result<Response<Body>, ErrorResponse> {
    let pages = ClientPages { api, caller: &caller };
    if let Some(response) = process_api::agent_call(&pages, &call, media).await? {
        return Ok(response);
    }

    let kind = call.r#type();
    match kind {
        Type::Unknown => Err(not_implemented()),
        Type::LaunchContainer | Type::LaunchNestedContainer => {
            let launch = launch_of(call, kind).ok_or_else(not_implemented)?;
            launch::launch(api, launch, caller, connection).await
        }
        Type::WaitContainer | Type::WaitNestedContainer => {
            let exit = containers::wait(api, target(api, &call, &caller).await?, connection).await?;
            Ok(encoded(media, &ended(kind, exit)))
        }
        Type::KillContainer | Type::KillNestedContainer => {
            let id = target(api, &call, &caller).await?;
            let signal = match kind {
                Type::KillContainer => call.kill_container.and_then(|kill| kill.signal),
                _ => call.kill_nested_container.and_then(|kill| kill.signal),
            };
            containers::kill(api, id, signal, caller).await
        }
        Type::RemoveContainer | Type::RemoveNestedContainer => {
            containers::remove(api, target(api, &call, &caller).await?, &caller).await
        }
        Type::PruneImages => prune_images(api, call.prune_images).await,
        Type::GetContainers => {
            let options = call.get_containers.unwrap_or_default();
            let mut message = empty_response(kind);
            message.get_containers = Some(usage::get_containers(api, options, &caller).await?);
            Ok(encoded(media, &message))
        }
        kind => {
            // Responses to other calls are small.
            let large_calls = [Type::GetState, Type::GetTasks, Type::GetFrameworks, Type::GetExecutors];
            let permit = if large_calls.contains(&kind) { Some(api.encoders.permit().await) } else { None };
            let mut message = empty_response(kind);
            show::fill_in(&mut message, kind, &api.view(&caller).await?.visible(View::visible_to))?;
            let response = encoded(media, &message);
            Ok(match permit {
                Some(permit) => permit.held_by(response),
                None => response,
            })
        }
    }
}

/// Resolves the container that a call names.
async fn target(api: &Api, call: &Call, caller: &Caller) -> Result<ContainerId, ErrorResponse> {
    let id = container_of(call, call.r#type()).map(containers::id_of).ok_or_else(not_implemented)?;
    containers::find(api, caller, &id).await
}

/// Whether a call changes something, and is therefore logged with its caller.
fn is_change(kind: Type) -> bool {
    matches!(
        kind,
        Type::LaunchContainer
            | Type::LaunchNestedContainer
            | Type::LaunchNestedContainerSession
            | Type::KillContainer
            | Type::KillNestedContainer
            | Type::RemoveContainer
            | Type::RemoveNestedContainer
            | Type::PruneImages
            | Type::SetLoggingLevel
    )
}

/// The content of LAUNCH_CONTAINER, or of its older form LAUNCH_NESTED_CONTAINER.
fn launch_of(call: Box<Call>, kind: Type) -> Option<call::LaunchContainer> {
    if kind == Type::LaunchContainer {
        return call.launch_container;
    }
    call.launch_nested_container.map(|nested| call::LaunchContainer {
        container_id: nested.container_id,
        command: nested.command,
        container: nested.container,
        ..Default::default()
    })
}

/// A response with only its type set. Mesos: a response's type has the same name as its call's.
fn empty_response(kind: Type) -> Message {
    let mut message = Message::default();
    message.set_type(response::Type::from_str_name(kind.as_str_name()).unwrap_or_default());
    message
}

/// Response to WAIT_CONTAINER, or to its older name WAIT_NESTED_CONTAINER.
fn ended(kind: Type, exit: Option<ContainerExit>) -> Message {
    let outcome = exit.map(wait_response).unwrap_or_default();

    let mut message = empty_response(kind);
    if kind == Type::WaitContainer {
        message.wait_container = Some(outcome);
    } else {
        message.wait_nested_container = Some(response::WaitNestedContainer {
            exit_status: outcome.exit_status,
            state: outcome.state,
            reason: outcome.reason,
            limitation: outcome.limitation,
            message: outcome.message,
        });
    }
    message
}

/// Removes unused images. Mesos: keeps those named in the call, or else in `--image_gc_config`; without either, removes
/// all unused ones.
async fn prune_images(api: &Api, call: Option<call::PruneImages>) -> Result<Response<Body>, ErrorResponse> {
    let images = call.unwrap_or_default().excluded_images.into_iter();
    let excluded = images.filter_map(|image| image.docker).map(|docker| docker.name).collect();
    let pruned = api.context.images.prune(excluded).await;
    pruned
        .map(|()| empty(StatusCode::OK))
        .map_err(|why| ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, &why))
}
