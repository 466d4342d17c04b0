//! `POST /api/v1`: calls of operators.

use http::header::{CONTENT_TYPE, HeaderValue};
use http::{Response, StatusCode};
use security::Caller;
use serving::responses::{encoded, not_implemented};
use serving::server::ConnectionHandle;
use serving::{clusterd, process_api};
use wire::MessageWriter;
use wire::media::{self, ContentType};
use wire::query::Query;
use wire::v1::master::call::Type;
use wire::v1::master::{Call, Response as Message, response};

use super::cached::CachedRequest;
use super::events::{OperatorEventStream, StreamExtensions};
use super::legacy::roles;
use super::{
    Api, Body, HttpRequest, HttpResult, bad_request, call_error, empty, maintenance, need_post, query_of,
    state_writer, stopped, text,
};
use crate::logic::{Event, OperatorAction};
use crate::server_info::ServerInfo;
use crate::view::ClientView;

/// Handles a call. The checks have the same order as in Mesos, because the first one that fails determines the status
/// code.
pub async fn handle(
    api: &Api,
    request: HttpRequest,
    caller: Caller,
    connection: ConnectionHandle,
) -> HttpResult {
    api.need_leader(request.uri())?;
    need_post(request.method())?;

    let headers = request.headers().clone();
    let query = query_of(request.uri());
    let request_type = media::content_type(&headers)?;
    let body = api.bodies.read(request).await?;

    // Clusterd's READ_LOG is not among Mesos' calls, so it is recognized before the body is decoded as one.
    if let Some(range) = clusterd::parse(clusterd::READ_LOG, request_type, &body)? {
        api.check_call(Type::ReadFile, &caller)?;
        return Ok(clusterd::log_response(&clusterd::read_log(api, "/master/log".to_owned(), range).await?));
    }

    let call: Call = wire::calls::decode(request_type, &body).map_err(bad_request)?;
    drop(body);
    let invalid = |why: String| bad_request(format!("Failed to validate master::Call: {why}"));
    let kind = checked(&call).map_err(invalid)?;
    super::audit::describe_call(kind, &call);
    let response_type = media::accept(&headers)?;
    api.check_call(kind, &caller)?;

    if let Some(response) = process_api::master_call(api, &call, response_type).await? {
        return Ok(response);
    }
    if let Some(action) = maintenance::action(kind, &call, &query)? {
        return operate(api, OperatorAction::Maintenance(action), caller).await;
    }

    match kind {
        Type::Teardown | Type::MarkAgentGone => change(api, kind, call, caller).await,
        Type::ReserveResources
        | Type::UnreserveResources
        | Type::CreateVolumes
        | Type::DestroyVolumes
        | Type::GrowVolume
        | Type::ShrinkVolume => Box::pin(super::reservations::call(api, call, caller)).await,
        Type::UpdateQuota | Type::SetQuota | Type::RemoveQuota | Type::UpdateWeights => {
            operate(api, super::quota::action(kind, call), caller).await
        }
        Type::Subscribe => subscribe(api, response_type, &query, caller, connection).await,
        Type::Unknown => Err(not_implemented()),
        Type::GetState | Type::GetAgents | Type::GetFrameworks | Type::GetTasks | Type::GetRoles => {
            let work = move |about: &ServerInfo, view: &ClientView<'_>, out| {
                (response_type.content_type(), large_response(kind, response_type, about, view, out))
            };
            api.respond_cached(CachedRequest::Call(kind, response_type), &headers, caller, work).await
        }
        kind => {
            let work = move |about: &ServerInfo, view: &ClientView<'_>| match response_to(kind, about, view) {
                Some(message) => encoded(response_type, &message),
                None => text(StatusCode::NOT_IMPLEMENTED, &unsupported(kind)),
            };
            api.encode(&api.small_encoders, caller, work).await
        }
    }
}

/// Handles SUBSCRIBE. Mesos: the stream has the Content-Type of its records, and no stream id.
async fn subscribe(
    api: &Api,
    media: ContentType,
    query: &Query,
    caller: Caller,
    connection: ConnectionHandle,
) -> HttpResult {
    let items = api.handle.watch(connection.clone(), caller.clone()).await.map_err(stopped)?;
    let is_set = |name: &str| query.get(name) == Some("true");
    let follower = is_set("endpoints").then(|| api.followers.record(&api.policy(), &caller)).flatten();
    let mut stream = OperatorEventStream::new(api, items, media, caller, connection);
    stream.follower = follower;
    stream.extensions =
        StreamExtensions { lost_agents: is_set("lost_agents"), endpoints: is_set("endpoints") };
    let mut response = Response::new(Body::records(stream));
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media.content_type()));
    Ok(response)
}

/// Validates a call. The error is the body of a 400 response. Mesos: there must be a type, and the field that belongs
/// to it.
fn checked(call: &Call) -> Result<Type, String> {
    // Mesos: an unknown number counts as a missing type.
    let kind = call.r#type.and_then(|kind| Type::try_from(kind).ok());
    let kind = kind.ok_or_else(|| "Expecting 'type' to be present".to_owned())?;

    let (is_present, field) = match kind {
        Type::GetMetrics => (call.get_metrics.is_some(), "get_metrics"),
        Type::SetLoggingLevel => (call.set_logging_level.is_some(), "set_logging_level"),
        Type::ListFiles => (call.list_files.is_some(), "list_files"),
        Type::ReadFile => (call.read_file.is_some(), "read_file"),
        Type::UpdateWeights => (call.update_weights.is_some(), "update_weights"),
        Type::ReserveResources => (call.reserve_resources.is_some(), "reserve_resources"),
        Type::UnreserveResources => (call.unreserve_resources.is_some(), "unreserve_resources"),
        Type::CreateVolumes => (call.create_volumes.is_some(), "create_volumes"),
        Type::DestroyVolumes => (call.destroy_volumes.is_some(), "destroy_volumes"),
        Type::GrowVolume => (call.grow_volume.is_some(), "grow_volume"),
        Type::ShrinkVolume => (call.shrink_volume.is_some(), "shrink_volume"),
        Type::UpdateMaintenanceSchedule => {
            (call.update_maintenance_schedule.is_some(), "update_maintenance_schedule")
        }
        Type::StartMaintenance => (call.start_maintenance.is_some(), "start_maintenance"),
        Type::StopMaintenance => (call.stop_maintenance.is_some(), "stop_maintenance"),
        Type::DrainAgent => (call.drain_agent.is_some(), "drain_agent"),
        Type::DeactivateAgent => (call.deactivate_agent.is_some(), "deactivate_agent"),
        Type::ReactivateAgent => (call.reactivate_agent.is_some(), "reactivate_agent"),
        Type::UpdateQuota => (call.update_quota.is_some(), "update_quota"),
        Type::SetQuota => (call.set_quota.is_some(), "set_quota"),
        Type::RemoveQuota => (call.remove_quota.is_some(), "remove_quota"),
        Type::Teardown => (call.teardown.is_some(), "teardown"),
        Type::MarkAgentGone => (call.mark_agent_gone.is_some(), "mark_agent_gone"),
        // The other calls require no field.
        _ => (true, ""),
    };

    if is_present { Ok(kind) } else { Err(format!("Expecting '{field}' to be present")) }
}

fn unsupported(kind: Type) -> String {
    format!("{} is not supported by this version of the master", kind.as_str_name())
}

/// Handles a call that changes something. Mesos: 200 with an empty body when it is done; for MARK_AGENT_GONE that is
/// when the registry has stored it.
async fn change(api: &Api, kind: Type, call: Call, caller: Caller) -> HttpResult {
    let action = match (kind, call.teardown, call.mark_agent_gone) {
        (Type::Teardown, Some(teardown), _) => {
            OperatorAction::Teardown { framework: (&teardown.framework_id).into() }
        }
        (Type::MarkAgentGone, _, Some(gone)) => {
            OperatorAction::MarkAgentGone { agent: (&gone.agent_id).into() }
        }
        _ => return Err(bad_request("The call specifies no change")),
    };
    operate(api, action, caller).await
}

/// Passes a change by an operator to the event loop, and waits for the result.
pub async fn operate(api: &Api, action: OperatorAction, caller: Caller) -> HttpResult {
    if let OperatorAction::Teardown { framework } = &action {
        Box::pin(super::audit::describe_teardown(api, framework)).await;
    }
    let answer = api.handle.call(|call| Event::Operator { call, caller, action }).await;
    answer.map_err(stopped)?.map_err(|why| call_error(&why))?;
    Ok(empty(StatusCode::OK))
}

/// Encodes the response of a call that lists a table. `out` is an empty buffer.
fn large_response(
    kind: Type,
    media: ContentType,
    about: &ServerInfo,
    view: &ClientView<'_>,
    mut out: Vec<u8>,
) -> Vec<u8> {
    match kind {
        Type::GetState => MessageWriter::write(media, &mut out, |out| state_writer::get_state(out, view)),
        Type::GetTasks => MessageWriter::write(media, &mut out, |out| state_writer::get_tasks(out, view)),
        _ => media::write_message(media, &response_to(kind, about, view).unwrap_or_default(), &mut out),
    }
    out
}

/// Builds the response of a read-only call; none if the call is not supported.
fn response_to(kind: Type, about: &ServerInfo, view: &ClientView<'_>) -> Option<Message> {
    let mut message = Message::default();
    match kind {
        Type::GetAgents => message.get_agents = Some(state_writer::agents(view)),
        Type::GetFrameworks => message.get_frameworks = Some(state_writer::frameworks(view)),
        Type::GetRoles => message.get_roles = Some(response::GetRoles { roles: roles::messages(view) }),
        Type::GetMaintenanceStatus => {
            message.get_maintenance_status =
                Some(response::GetMaintenanceStatus { status: maintenance::status(view) });
        }
        Type::GetMaintenanceSchedule => {
            let schedule = maintenance::schedule(view);
            message.get_maintenance_schedule = Some(response::GetMaintenanceSchedule { schedule });
        }
        Type::GetMaster => message.get_master = Some(master(about, view)),
        Type::GetExecutors => message.get_executors = Some(state_writer::executors(view)),
        Type::GetOperations => {
            let operations = view.operations.values().map(|row| row.message.clone()).collect();
            message.get_operations = Some(response::GetOperations { operations });
        }
        Type::GetQuota => message.get_quota = Some(super::quota::get_quota(view)),
        Type::GetWeights => message.get_weights = super::quota::get_weights(view),
        _ => return None,
    }

    // Mesos: the types of call and response have the same name.
    message.r#type = response::Type::from_str_name(kind.as_str_name()).map(Into::into);
    Some(message)
}

fn master(about: &ServerInfo, view: &ClientView<'_>) -> response::GetMaster {
    response::GetMaster {
        master_info: Some(about.master_info()),
        start_time: Some(about.started.wall.as_secs_f64()),
        elected_time: Some(view.elected.wall.as_secs_f64()),
    }
}
