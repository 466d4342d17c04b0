//! `POST /api/v1/scheduler`: calls of schedulers.

use futures_util::StreamExt as _;
use http::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use http::{HeaderMap, Response, StatusCode};
use model::FrameworkId;
use security::Caller;
use serving::Revocation;
use serving::responses::not_implemented;
use serving::server::ConnectionHandle;
use wire::media;
use wire::v1::FrameworkInfo;
use wire::v1::scheduler::Call;
use wire::v1::scheduler::call::Type;

use super::audit::{SubscriptionAudit, begin_scheduler_call};
use super::calls::{self, ParsedCall};
use super::{
    Api, Body, ErrorResponse, HttpRequest, HttpResult, bad_request, call_error, empty, need_post, stopped,
};
use crate::leader_readiness;
use crate::logic::{CallError, Event, SchedulerAction, SchedulerEvent, Subscription};
use crate::service::{StreamReceiver, uuid};

/// Header with the id of the subscription that a call belongs to.
const STREAM_ID: HeaderName = HeaderName::from_static("mesos-stream-id");

/// Handles a call. The checks have the same order as in Mesos, because the first one that fails determines the status
/// code.
pub async fn handle(
    api: &Api,
    mut request: HttpRequest,
    caller: Caller,
    connection: ConnectionHandle,
) -> HttpResult {
    leader_readiness::wait(&api.about, &api.leading, &api.leader).await;
    api.need_leader(request.uri())?;
    need_post(request.method())?;

    let headers = request.headers().clone();
    let revocation = request.extensions_mut().remove().unwrap_or_default();
    let call = read::<Call>(api, request).await?;

    match calls::parse_call(call).map_err(|why| invalid(&why.to_string()))? {
        ParsedCall::Subscribe(mut subscription) => {
            check_principal(caller.principal.clone(), &mut subscription.info)?;
            subscribe(api, &headers, caller, connection, *subscription, revocation).await
        }
        ParsedCall::Act { framework, mut action } => {
            if let SchedulerAction::UpdateFramework(Subscription { info, .. }) = &mut action {
                check_principal(caller.principal.clone(), info)?;
            }
            // Mesos validates Accept for SUBSCRIBE and for this call, although the response has no body.
            if matches!(action, SchedulerAction::ReconcileOperations { .. }) {
                media::accept(&headers)?;
            }

            // Mesos: 200 for UPDATE_FRAMEWORK, 202 for all other calls.
            let success_status = match action {
                SchedulerAction::UpdateFramework { .. } => StatusCode::OK,
                _ => StatusCode::ACCEPTED,
            };
            let is_unknown = matches!(action, SchedulerAction::Ignored(Type::Unknown));
            act(api, caller, framework, stream_id(&headers), action).await?;
            // This is the connection for calls of a subscribed scheduler, which must stay open while idle.
            connection.keep_when_idle();

            // Mesos: a call of type UNKNOWN crashes the master.
            if is_unknown {
                return Err(not_implemented());
            }
            Ok(empty(success_status))
        }
    }
}

/// Passes a call other than SUBSCRIBE to the logic. Calls from libmesos use this, too.
pub(super) async fn act(
    api: &Api,
    caller: Caller,
    framework: FrameworkId,
    stream_token: Option<String>,
    action: SchedulerAction,
) -> Result<(), ErrorResponse> {
    let audit_entry = begin_scheduler_call(api, &caller, &framework, &action);
    let caller = Box::new(caller);
    let event = |call| Event::Scheduler { call, framework, caller, stream_token, action };
    let outcome = api.handle.call(event).await.map_err(stopped)?.map_err(|why| call_error(&why));
    if let Some(audit_entry) = audit_entry {
        audit_entry.finish(outcome.as_ref().map_or_else(ErrorResponse::status, |()| StatusCode::ACCEPTED));
    }
    outcome
}

/// Passes a subscription to the logic, and returns its stream id and events. Subscriptions from libmesos use this, too.
pub(super) async fn open_stream(
    api: &Api,
    caller: Caller,
    connection: ConnectionHandle,
    subscription: Subscription,
) -> Result<(String, StreamReceiver<SchedulerEvent>), ErrorResponse> {
    let token =
        uuid().map_err(|why| ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, &why.to_string()))?;
    let stream_token = token.as_str().into();
    let subscribe = |stream| Event::Subscribe { stream, stream_token, caller, subscription };
    Ok((token, api.handle.stream(connection, subscribe).await.map_err(stopped)?))
}

/// Checks that the framework's principal, if it has one, is the authenticated one. A framework without one gets that
/// principal, as in Mesos.
pub(super) fn check_principal(
    principal: Option<String>,
    info: &mut FrameworkInfo,
) -> Result<(), ErrorResponse> {
    match (principal, &info.principal) {
        (Some(caller), Some(owner)) if caller != *owner => {
            Err(invalid(&CallError::OtherPrincipal { caller, owner: owner.clone() }.to_string()))
        }
        (Some(caller), None) => {
            info.principal = Some(caller);
            Ok(())
        }
        _ => Ok(()),
    }
}

/// 400 for a call that is refused for its content. Mesos: same message.
fn invalid(why: &str) -> ErrorResponse {
    bad_request(format!("Failed to validate scheduler::Call: {why}"))
}

/// Reads and decodes a v1 body. The Content-Type must be there (400) and supported (415), and the body valid (400).
async fn read<T: wire::V1Message>(api: &Api, request: HttpRequest) -> Result<T, ErrorResponse> {
    let media = media::content_type(request.headers())?;
    let bytes = api.bodies.read(request).await?;
    wire::calls::decode(media, &bytes).map_err(bad_request)
}

fn stream_id(headers: &HeaderMap) -> Option<String> {
    headers.get(STREAM_ID).map(|value| String::from_utf8_lossy(value.as_bytes()).into_owned())
}

/// Handles SUBSCRIBE: responds with the event stream, whose id is in the `Mesos-Stream-Id` header.
async fn subscribe(
    api: &Api,
    headers: &HeaderMap,
    caller: Caller,
    connection: ConnectionHandle,
    subscription: Subscription,
    revocation: Revocation,
) -> HttpResult {
    // Mesos validates Accept only for SUBSCRIBE, before the stream id.
    let media = media::accept(headers)?;
    if headers.contains_key(STREAM_ID) {
        return Err(bad_request("Subscribe calls should not include the 'Mesos-Stream-Id' header"));
    }

    let audit = SubscriptionAudit::new(api, &caller, &subscription.info);
    let (token, mut events) = open_stream(api, caller, connection, subscription).await?;
    events.revocation = revocation;

    let stream_id_header = HeaderValue::try_from(token).expect("a UUID is a header value");
    let about = api.about.clone();
    // Events are encoded only when the connection can take them.
    let stream = events.map(move |event| {
        audit.observe(&event);
        media::encode_record(media, &super::stream::message(event, &about))
    });

    let mut response = Response::new(Body::records(stream));
    // Mesos: the Content-Type of the records, although the body is in recordio format.
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(media.content_type()));
    response.headers_mut().insert(STREAM_ID, stream_id_header);
    Ok(response)
}
