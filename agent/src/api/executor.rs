//! `POST /api/v1/executor`: calls of custom executors, and the streams of events that they get.
//!
//! Its clients have no credentials. `service/executors/access.rs` says which ones may call it.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use http::{Request, Response, StatusCode};
use model::{ExecutorId, FrameworkId};
use serving::responses::not_implemented;
use serving::server::{ConnectionHandle, RequestBody};
use tokio_stream::StreamExt as _;
use wire::calls;
use wire::media::{self, BodyFormat, ContentType};
use wire::v1::executor::call::{Subscribe, Type};
use wire::v1::executor::{Call, Event as Message, event};
use wire::v1::task_status::Source;
use wire::v1::{TaskState, TaskStatus};

use super::routes::{PROCESS, ROUTES, Route};
use super::{Api, Body, ErrorResponse, bad_request, containers, empty, need_post};
use crate::logic::Event;
use crate::service::{CallRefusal, ExecutorCall, ExecutorEvents};

/// Largest body of a call, in bytes. It may have the tasks and updates of a whole executor.
pub(super) const MAX_BODY: usize = 8 << 20;
/// Mesos: time between two heartbeats on an executor's stream. The first one comes after this time.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(30 * 60);

/// A valid call.
#[derive(Debug)]
pub(super) enum ParsedCall {
    Subscribe(Box<Subscribe>),
    /// Mesos: 202 for any executor, known or not.
    Heartbeat,
    /// Mesos: 501, if the executor may call at all.
    Unknown,
    /// The event that the call causes.
    Report(Event),
}

impl Api {
    /// Handles a request on a port that is only for executors.
    pub(crate) async fn handle_executor(
        self: Arc<Self>,
        request: Request<RequestBody>,
        connection: ConnectionHandle,
    ) -> Response<Body> {
        match serving::routes::find(ROUTES, PROCESS, request.uri().path()) {
            Ok(found) if found.route == Route::Executor => self.handle(request, connection, None).await,
            _ => empty(StatusCode::NOT_FOUND),
        }
    }
}

/// Handles a call. The checks have the same order as in Mesos.
pub(super) async fn handle(
    api: &Api,
    request: Request<RequestBody>,
    connection: &ConnectionHandle,
) -> Result<Response<Body>, ErrorResponse> {
    let client = api.context.executor_access.admit(request.headers(), connection.peer().ip()).await?;
    api.need_recovered()?;
    need_post(request.method())?;

    let headers = request.headers().clone();
    let media = media::content_type(&headers)?;
    let call: Call = calls::decode(media, &api.executor_bodies.read(request).await?).map_err(bad_request)?;
    let framework = FrameworkId::from(&call.framework_id);
    let executor = ExecutorId::from(&call.executor_id);
    let call = parse(call, &framework, &executor)
        .map_err(|why| bad_request(format!("Failed to validate Executor::Call: {why}")))?;

    // An unknown call goes to the event loop without an event, so that its sender is checked before the 501.
    let (event, stream) = match call {
        ParsedCall::Heartbeat => return Ok(empty(StatusCode::ACCEPTED)),
        ParsedCall::Unknown => (None, None),
        ParsedCall::Report(event) => (Some(event), None),
        ParsedCall::Subscribe(unacknowledged) => {
            let media = media::accept(&headers)?;
            let events = api.context.executors.open(connection.clone());
            let framework = framework.clone();
            let executor = executor.clone();
            let event =
                Event::ExecutorSubscribed { connection: events.id, framework, executor, unacknowledged };
            (Some(event), Some((events, media)))
        }
    };

    let is_unknown = event.is_none();
    let container = client.container(&framework, &executor);
    let call = ExecutorCall { framework: framework.clone(), executor: executor.clone(), container, event };
    let call = super::admission::without_foreign_addresses(api, call).await;
    let answer = api.context.reader.call(call).await.ok_or_else(containers::agent_ending)?;
    answer.map_err(|refusal| match refusal {
        CallRefusal::Call(why) => {
            let status = StatusCode::from_u16(why.status()).unwrap_or(StatusCode::BAD_REQUEST);
            ErrorResponse::new(status, &why.to_string())
        }
        CallRefusal::OtherExecutor => {
            ErrorResponse::new(StatusCode::FORBIDDEN, &client.refusal(&framework, &executor))
        }
    })?;

    // An executor keeps a connection for its calls, which must stay open while idle.
    connection.keep_when_idle();
    match stream {
        Some((events, media)) => Ok(respond(events, media, connection.clone())),
        None if is_unknown => Err(not_implemented()),
        None => Ok(empty(StatusCode::ACCEPTED)),
    }
}

/// Validates a call, with Mesos' messages and in Mesos' order.
pub(super) fn parse(
    call: Call,
    framework: &FrameworkId,
    executor: &ExecutorId,
) -> Result<ParsedCall, String> {
    let required = |name: &str| format!("Expecting '{name}' to be present");
    // Mesos: an unknown number or name counts as a missing type.
    let kind = call.r#type.and_then(|kind| Type::try_from(kind).ok()).ok_or_else(|| required("type"))?;

    let framework = framework.clone();
    let executor = executor.clone();
    match kind {
        Type::Unknown => Ok(ParsedCall::Unknown),
        Type::Heartbeat => Ok(ParsedCall::Heartbeat),
        Type::Subscribe => {
            let subscribe = call.subscribe.ok_or_else(|| required("subscribe"))?;
            // Mesos: such an update crashes the agent.
            for update in &subscribe.unacknowledged_updates {
                check_uuid(update.status.uuid.as_ref())?;
            }
            Ok(ParsedCall::Subscribe(Box::new(subscribe)))
        }
        Type::Message => {
            let data = call.message.ok_or_else(|| required("message"))?.data;
            Ok(ParsedCall::Report(Event::ExecutorMessage { framework, executor, data }))
        }
        Type::Update => {
            let status = call.update.ok_or_else(|| required("update"))?.status;
            check_status(&status, &framework, &executor)?;
            Ok(ParsedCall::Report(Event::ExecutorUpdate { framework, executor, status: Box::new(status) }))
        }
    }
}

/// Validates the status in an UPDATE call.
fn check_status(status: &TaskStatus, framework: &FrameworkId, executor: &ExecutorId) -> Result<(), String> {
    check_uuid(status.uuid.as_ref())?;
    if let Some(status_executor) = &status.executor_id
        && status_executor.value != executor.as_str()
    {
        return Err(format!(
            "ExecutorID in Call: {executor} does not match ExecutorID in TaskStatus: {}",
            status_executor.value
        ));
    }
    if status.source() != Source::Executor {
        return Err(format!(
            "Received Call from executor {executor} of framework {framework} with invalid source, expecting \
             'SOURCE_EXECUTOR'"
        ));
    }
    match TaskState::try_from(status.state) {
        Err(_) => Err(format!("Failed to find enum for '{}'", status.state)),
        Ok(TaskState::TaskStaging) => Err(format!(
            "Received TASK_STAGING from executor {executor} of framework {framework} which is not allowed"
        )),
        Ok(_) => Ok(()),
    }
}

/// Mesos: a UUID has 16 bytes, and the variant of RFC 4122.
fn check_uuid(uuid: Option<&Bytes>) -> Result<(), String> {
    let uuid = uuid.ok_or("Expecting 'uuid' to be present")?;
    if uuid.len() == 16 && uuid[8] & 0xc0 == 0x80 { Ok(()) } else { Err("Not a valid UUID".to_owned()) }
}

/// Builds the response to SUBSCRIBE. When it closes, the executor is reported as disconnected.
fn respond(events: ExecutorEvents, media: ContentType, connection: ConnectionHandle) -> Response<Body> {
    let heartbeat = Message { r#type: Some(event::Type::Heartbeat.into()), ..Message::default() };
    let events = events.map(|event| *event);
    super::stream::respond(events, &heartbeat, HEARTBEAT_INTERVAL, BodyFormat::Message(media), connection)
}

#[cfg(test)]
mod tests {
    use expect_test::expect;

    use super::*;

    const IDS: &str = r#""framework_id":{"value":"F"},"executor_id":{"value":"x"}"#;

    /// The error of a call in JSON, or the kind of call.
    fn read(body: &str) -> String {
        let parsed = calls::decode(ContentType::Json, body.as_bytes())
            .and_then(|call| Ok(parse(call, &FrameworkId::new("F"), &ExecutorId::new("x"))?));
        match parsed {
            Ok(ParsedCall::Report(Event::ExecutorUpdate { status, .. })) => {
                format!("update of {}", status.task_id.value)
            }
            Ok(ParsedCall::Report(Event::ExecutorMessage { data, .. })) => format!("message {data:?}"),
            Ok(ParsedCall::Subscribe(subscribe)) => {
                format!("subscribe with {} updates", subscribe.unacknowledged_updates.len())
            }
            Ok(other) => format!("{other:?}"),
            Err(why) => why.into(),
        }
    }

    #[test]
    fn executor_calls_are_validated_as_in_mesos() {
        let call = |rest: &str| read(&format!("{{{IDS},{rest}}}"));
        let update = |fields: &str| {
            call(&format!(r#""type":"UPDATE","update":{{"status":{{"task_id":{{"value":"t"}},{fields}}}}}"#))
        };
        let good = r#""state":"TASK_RUNNING","source":"SOURCE_EXECUTOR","uuid":"Cjb1vly7TSCxlogBZekvAg==""#;
        let unacknowledged = |uuid: &str| {
            let status = format!(r#"{{"task_id":{{"value":"t"}},"state":"TASK_RUNNING","uuid":"{uuid}"}}"#);
            call(&format!(
                r#""type":"SUBSCRIBE","subscribe":{{"unacknowledged_updates":[{{"status":{status}}}]}}"#
            ))
        };
        let all = [
            read("{}"),
            read(r#"{"type":"SUBSCRIBE","executor_id":{"value":"x"}}"#),
            call(r#""type":"NONSENSE""#),
            call(r#""type":"UNKNOWN""#),
            call(r#""type":"HEARTBEAT""#),
            call(r#""type":"SUBSCRIBE""#),
            call(r#""type":"SUBSCRIBE","subscribe":{}"#),
            unacknowledged("Cjb1vly7TSCxlogBZekvAg=="),
            unacknowledged("AAEC"),
            call(r#""type":"MESSAGE""#),
            call(r#""type":"MESSAGE","message":{"data":"aGk="}"#),
            call(r#""type":"UPDATE""#),
            update(good),
            update(r#""state":"TASK_NONSENSE""#),
            update(r#""state":"TASK_RUNNING","source":"SOURCE_EXECUTOR""#),
            update(&good.replace("Cjb1vly7TSCxlogBZekvAg==", "AAEC")),
            update(&good.replace("Cjb1vly7TSCxlogBZekvAg==", "AAECAwQFBgcICQoLDA0ODw==")),
            update(&good.replace("SOURCE_EXECUTOR", "SOURCE_AGENT")),
            update(&good.replace("TASK_RUNNING", "TASK_STAGING")),
            update(&format!(r#"{good},"executor_id":{{"value":"y"}}"#)),
        ];
        expect![[r#"
            Failed to convert JSON into Call protobuf: Missing required fields: executor_id, framework_id
            Failed to convert JSON into Call protobuf: Missing required fields: framework_id
            Expecting 'type' to be present
            Unknown
            Heartbeat
            Expecting 'subscribe' to be present
            subscribe with 0 updates
            subscribe with 1 updates
            Not a valid UUID
            Expecting 'message' to be present
            message b"hi"
            Expecting 'update' to be present
            update of t
            Failed to convert JSON into Call protobuf: Failed to find enum for 'TASK_NONSENSE'
            Expecting 'uuid' to be present
            Not a valid UUID
            Not a valid UUID
            Received Call from executor x of framework F with invalid source, expecting 'SOURCE_EXECUTOR'
            Received TASK_STAGING from executor x of framework F which is not allowed
            ExecutorID in Call: x does not match ExecutorID in TaskStatus: y"#]]
        .assert_eq(&all.join("\n"));
    }
}
