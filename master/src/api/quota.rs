//! `/quota`, `/weights` and the operator calls about quota and weights.

use http::Method;
use security::Caller;
use security::access::Action;
use serving::responses::need_method;
use wire::json::JsonError;
use wire::v1;
use wire::v1::master::call::Type;
use wire::v1::master::{Call, response};
use wire::v1::quota::{QuotaInfo, QuotaRequest, QuotaStatus};

use super::{Api, ErrorResponse, HttpRequest, HttpResult, bad_request, operator, routes};
use crate::logic::{OperatorAction, RoleAction};
use crate::view::ClientView;

/// Maximum number of characters of an invalid body that an error shows.
const MAX_SHOWN: usize = 1000;

/// Handles `/quota` and `/quota/ROLE`.
pub async fn quota(api: &Api, request: HttpRequest, caller: Caller) -> HttpResult {
    api.need_leader(request.uri())?;
    let action = match *request.method() {
        Method::POST => {
            let body = api.bodies.read(request).await?;
            let request = wire::json::from_slice::<QuotaRequest>(&body);
            let field_prefix = "Failed to validate set quota request JSON";
            RoleAction::SetQuota(
                request.map_err(|error| invalid_body("set quota", field_prefix, &body, &error))?,
            )
        }
        Method::DELETE => removal(request.uri().path())?,
        _ => {
            need_read(request.method(), &[Method::GET, Method::POST, Method::DELETE])?;
            return api.encode_jsonp(request.uri(), caller, quota_json).await;
        }
    };
    change(api, action, caller).await
}

/// Parses the path of `DELETE /quota/ROLE`. Mesos: errors show the path with `/master` in front.
fn removal(path: &str) -> Result<RoleAction, ErrorResponse> {
    let role = routes::subpath(path)?.join("/");
    if role.is_empty() {
        let slash = if path.ends_with('/') { "/" } else { "" };
        return Err(bad_request(format!(
            "Failed to parse remove quota request for path '/master/quota{slash}': expected 3 tokens, found 2 tokens"
        )));
    }
    Ok(RoleAction::RemoveQuota { path: Some(format!("/master/quota/{}", role.escape_default())), role })
}

pub async fn weights(api: &Api, request: HttpRequest, caller: Caller) -> HttpResult {
    api.need_leader(request.uri())?;
    if request.method() != Method::PUT {
        need_read(request.method(), &[Method::GET, Method::PUT])?;
        return api.encode_jsonp(request.uri(), caller, weights_json).await;
    }
    let body = api.bodies.read(request).await?;
    let field_prefix = "Failed to convert weights JSON array to protobuf";
    let weights = wire::json::list_from_slice(&body);
    let weights = weights.map_err(|error| invalid_body("update weights", field_prefix, &body, &error))?;
    change(api, RoleAction::UpdateWeights(weights), caller).await
}

async fn change(api: &Api, action: RoleAction, caller: Caller) -> HttpResult {
    serving::audit::set_target(action.roles());
    serving::audit::add_paths(action.roles().into_iter().map(security::access::Path::of));
    operator::operate(api, OperatorAction::Roles(action), caller).await
}

/// Requires HEAD or one of `methods`.
fn need_read(method: &Method, methods: &[Method]) -> Result<(), ErrorResponse> {
    if method == Method::HEAD { Ok(()) } else { need_method(method, methods) }
}

fn quota_json(view: &ClientView<'_>) -> Vec<u8> {
    wire::json::to_vec(&get_quota(view).status)
}

fn weights_json(view: &ClientView<'_>) -> Vec<u8> {
    let mut json = Vec::new();
    wire::json::write_list(&get_weights(view).unwrap_or_default().weight_infos, &mut json);
    json
}

/// 400 for the body of a request. Mesos: one message for a body that is not JSON of the right type, and `field_prefix`
/// for one whose fields don't fit.
fn invalid_body(request_name: &str, field_prefix: &str, body: &[u8], error: &JsonError) -> ErrorResponse {
    let shown: String = String::from_utf8_lossy(body).chars().take(MAX_SHOWN).collect();
    let parse_failure = format!("Failed to parse {request_name} request JSON '{shown}'");
    if serde_json::from_slice::<serde_json::Value>(body).is_err() {
        // Parsed again only to locate the syntax error, whatever the type of the request.
        let why = match wire::json::from_slice::<QuotaRequest>(body) {
            Err(JsonError::Syntax { at, what }) => wire::calls::describe_syntax_error(body, at, what),
            _ => format!("syntax error at line 1 near: {shown}"),
        };
        return bad_request(format!("{parse_failure}: {why}"));
    }
    let why = match error {
        JsonError::Type { path, .. } if path.is_empty() => {
            return bad_request(format!("{parse_failure}: Unexpected JSON type parsed"));
        }
        error => field_error(body, error),
    };
    bad_request(format!("{field_prefix} '{shown}': {why}"))
}

/// Describes an invalid field. Mesos: the message omits the field's parents or, for a missing field, the index in the
/// outermost list.
fn field_error(body: &[u8], error: &JsonError) -> String {
    let path = match error {
        JsonError::Type { path, .. } | JsonError::Field { path, .. } => path,
        JsonError::Missing(paths) => {
            // Strips a leading index: `[0].role` becomes `role`.
            let inner = |path: &String| match path.split_once("].") {
                Some((_, inner)) if path.starts_with('[') => inner.to_owned(),
                _ => path.clone(),
            };
            return JsonError::Missing(paths.iter().map(inner).collect()).to_string();
        }
        _ => return error.to_string(),
    };

    // Matches on the last segment of the path, the string at that path if there is one, and the error.
    match (path.rsplit('.').next().unwrap_or_default(), text_at(body, path), error) {
        (field @ ("weight" | "value"), Some(text), _) => {
            format!(
                "Failed to parse '{text}' as a JSON number for field '{field}': syntax error at line 1 near: {text}"
            )
        }
        (field, _, JsonError::Type { .. }) if field.starts_with('[') => "Expecting a JSON object".to_owned(),
        (field, _, JsonError::Type { found, .. }) => {
            format!(
                "Not expecting a JSON {found} for field '{}'",
                field.split('[').next().unwrap_or_default()
            )
        }
        _ => error.to_string(),
    }
}

/// The string at a path such as `[0].weight` in a JSON document.
fn text_at(body: &[u8], path: &str) -> Option<String> {
    let pointer: String =
        path.split(['.', '[', ']']).filter(|part| !part.is_empty()).flat_map(|part| ["/", part]).collect();
    let json: serde_json::Value = serde_json::from_slice(body).ok()?;
    Some(json.pointer(&pointer)?.as_str()?.chars().take(MAX_SHOWN).collect())
}

/// The action of a call that changes quota or weights.
pub fn action(kind: Type, call: Call) -> OperatorAction {
    OperatorAction::Roles(match kind {
        Type::SetQuota => RoleAction::SetQuota(call.set_quota.unwrap_or_default().quota_request),
        Type::RemoveQuota => {
            RoleAction::RemoveQuota { role: call.remove_quota.unwrap_or_default().role, path: None }
        }
        Type::UpdateWeights => {
            RoleAction::UpdateWeights(call.update_weights.unwrap_or_default().weight_infos)
        }
        _ => {
            let update = call.update_quota.unwrap_or_default();
            RoleAction::UpdateQuota { force: update.force(), configs: update.quota_configs }
        }
    })
}

/// Builds the response to GET_QUOTA. Mesos: each quota is listed twice, in `configs` and in the deprecated `infos`.
#[allow(deprecated)]
pub fn get_quota(view: &ClientView<'_>) -> response::GetQuota {
    let mut status = QuotaStatus::default();
    for (role, config) in view.roles.iter().filter(|(role, _)| view.shows_role(Action::GetQuota, role)) {
        let Some(quota) = &config.quota else { continue };
        let guarantee = quota.guarantees.iter().map(|(name, value)| scalar_resource(name, *value)).collect();
        status.infos.push(QuotaInfo { role: Some(role.to_string()), principal: None, guarantee });
        status.configs.push(quota.to_wire(role));
    }
    response::GetQuota { status }
}

/// Builds the answer of GET_WEIGHTS. Mesos: none without weights.
pub fn get_weights(view: &ClientView<'_>) -> Option<response::GetWeights> {
    let shown = view.roles.iter().filter(|(role, _)| view.shows_role(Action::ViewRole, role));
    let infos = shown.filter_map(|(role, config)| {
        Some(v1::WeightInfo { weight: config.weight?, role: Some(role.to_string()) })
    });
    Some(response::GetWeights { weight_infos: infos.collect() })
        .filter(|weights| !weights.weight_infos.is_empty())
}

/// An amount as a resource. Mesos: without role and reservation.
pub fn scalar_resource(name: &str, value: f64) -> v1::Resource {
    v1::Resource {
        name: name.to_owned(),
        r#type: v1::value::Type::Scalar.into(),
        scalar: Some(v1::value::Scalar { value }),
        ..v1::Resource::default()
    }
}
