//! Operators' changes of reservations and persistent volumes: the v1 calls and the older routes.

use http::StatusCode;
use model::AgentId;
use security::Caller;
use serde_json::Value;
use wire::query::Query;
use wire::v1;
use wire::v1::master::Call;
use wire::v1::master::call::Type as CallType;
use wire::v1::offer::Operation;
use wire::v1::offer::operation::{Create, Destroy, GrowVolume, Reserve, ShrinkVolume, Type, Unreserve};

use super::{Api, ErrorResponse, HttpRequest, HttpResult, bad_request, empty, need_post, operator};
use crate::logic::{OperatorAction, valid_resource};

/// Handles a v1 call, which has the field of its type.
pub async fn call(api: &Api, call: Call, caller: Caller) -> HttpResult {
    let invalid = |why: String| bad_request(format!("Failed to validate master::Call: {why}"));
    let (agent, operation) = parse_call(call).map_err(invalid)?;
    operate(api, AgentId::from(&agent), operation, caller).await
}

/// Converts a call into its agent and the equivalent offer operation. The last arm is SHRINK_VOLUME.
fn parse_call(call: Call) -> Result<(v1::AgentId, Operation), String> {
    let check = |resources: &[v1::Resource]| {
        resources.iter().try_for_each(|message| valid_resource(message).map(drop))
    };
    let require_agent = |agent: Option<v1::AgentId>| {
        let why = "Expecting 'agent_id' to be present; only agent default resources are supported right now";
        agent.ok_or_else(|| why.to_owned())
    };

    Ok(match call.r#type() {
        CallType::ReserveResources => {
            let request = call.reserve_resources.unwrap_or_default();
            check(&request.resources)?;
            (request.agent_id, new_operation(Type::Reserve, request.resources, request.source))
        }
        CallType::UnreserveResources => {
            let request = call.unreserve_resources.unwrap_or_default();
            check(&request.resources)?;
            (request.agent_id, new_operation(Type::Unreserve, request.resources, Vec::new()))
        }
        CallType::CreateVolumes => {
            let request = call.create_volumes.unwrap_or_default();
            (request.agent_id, new_operation(Type::Create, request.volumes, Vec::new()))
        }
        CallType::DestroyVolumes => {
            let request = call.destroy_volumes.unwrap_or_default();
            (request.agent_id, new_operation(Type::Destroy, request.volumes, Vec::new()))
        }
        CallType::GrowVolume => {
            let request = call.grow_volume.unwrap_or_default();
            let grow_volume = Some(GrowVolume { volume: request.volume, addition: request.addition });
            (require_agent(request.agent_id)?, Operation { grow_volume, ..of_type(Type::GrowVolume) })
        }
        _ => {
            let request = call.shrink_volume.unwrap_or_default();
            let shrink_volume = Some(ShrinkVolume { volume: request.volume, subtract: request.subtract });
            (require_agent(request.agent_id)?, Operation { shrink_volume, ..of_type(Type::ShrinkVolume) })
        }
    })
}

fn of_type(kind: Type) -> Operation {
    Operation { r#type: Some(kind.into()), ..Default::default() }
}

/// Builds RESERVE, UNRESERVE, CREATE or DESTROY. Only the first has a `source`.
fn new_operation(kind: Type, resources: Vec<v1::Resource>, source: Vec<v1::Resource>) -> Operation {
    let mut operation = of_type(kind);
    match kind {
        Type::Reserve => operation.reserve = Some(Reserve { source, resources }),
        Type::Unreserve => operation.unreserve = Some(Unreserve { resources }),
        Type::Create => operation.create = Some(Create { volumes: resources }),
        _ => operation.destroy = Some(Destroy { volumes: resources }),
    }
    operation
}

/// Handles `/reserve`, `/unreserve`, `/create-volumes` and `/destroy-volumes`. The body is a form with `slaveId` and a
/// list of resources in JSON. The Content-Type is ignored, as in Mesos.
pub async fn route(api: &Api, kind: Type, request: HttpRequest, caller: Caller) -> HttpResult {
    api.need_leader(request.uri())?;
    need_post(request.method())?;
    let bytes = api.bodies.read(request).await?;
    let form = Query::parse(&String::from_utf8_lossy(&bytes));
    let field = |name: &str| {
        form.get(name)
            .ok_or_else(|| bad_request(format!("Missing '{name}' query parameter in the request body")))
    };
    let agent = AgentId::from(field("slaveId")?);
    let name = if matches!(kind, Type::Create | Type::Destroy) { "volumes" } else { "resources" };
    let resources = parse_list(kind, name, field(name)?)?;
    let source = match form.get("source") {
        Some(text) if kind == Type::Reserve => parse_list(kind, "source", text)?,
        _ => Vec::new(),
    };
    operate(api, agent, new_operation(kind, resources, source), caller).await
}

/// Parses the JSON list of resources in the form field `name`. Mesos: same error messages, except for syntax errors.
fn parse_list(kind: Type, name: &str, text: &str) -> Result<Vec<v1::Resource>, ErrorResponse> {
    let parse_resource = |value: Value| match value {
        Value::Object(_) => {
            wire::json::from_slice(value.to_string().as_bytes()).map_err(|why| why.to_string())
        }
        _ => Err("Expecting a JSON object".to_owned()),
    };
    // A leading byte order mark is ignored.
    let list = match serde_json::from_str(text.trim_start_matches('\u{feff}')) {
        Ok(Value::Array(list)) => list.into_iter().map(parse_resource).collect(),
        Ok(_) => Err("Unexpected JSON type parsed".to_owned()),
        Err(why) => Err(why.to_string()),
    };
    let prefix = if kind == Type::Reserve { "Error" } else { "Error in" };
    list.map_err(|why| {
        bad_request(format!("{prefix} parsing '{name}' query parameter in the request body: {why}"))
    })
}

/// Applies an operation to an agent's resources. Mesos: success is 202, not 200.
async fn operate(api: &Api, agent: AgentId, operation: Operation, caller: Caller) -> HttpResult {
    super::audit::describe_operation(&operation);
    let action = OperatorAction::Operation { agent, operation: Box::new(operation) };
    operator::operate(api, action, caller).await.map(|_| empty(StatusCode::ACCEPTED))
}
