//! `/stacks`: lists the records of stacks, and changes one under its lease.

use http::{Method, Response};
use model::stacks::{StackChange, StackList, StackRecord, StackRequest};
use security::Caller;
use security::access::{Action, Object, Path};
use serde_json::json;

use super::{
    Api, Body, HttpRequest, HttpResult, is_read, json_response, not_allowed, operator, query_of, routes,
};
use crate::logic::OperatorAction;
use crate::view::ClientView;

pub async fn handle(api: &Api, request: HttpRequest, caller: Caller) -> HttpResult {
    api.need_leader(request.uri())?;
    routes::need_exact_path(request.uri().path())?;
    if is_read(request.method()) {
        let name = query_of(request.uri()).get("name").unwrap_or_default().to_owned();
        return api.encode(&api.encoders, caller, move |_, view| list(view, &name)).await;
    }
    if request.method() != Method::POST {
        return Err(not_allowed(request.method(), "GET, POST"));
    }
    let example = r#"{"name": "shop", "lease": "ID", "change": "acquire"}"#;
    let stack_request: StackRequest = api.read_json(request, example).await?;
    serving::audit::set_target([format!("/{}", stack_request.name)]);
    let verb = match stack_request.change {
        StackChange::Begin { .. } => "apply",
        StackChange::Finish { .. } => "record the result of",
        StackChange::Delete(_) => "delete",
        StackChange::Seize => "take the lease of",
        _ => "update the record of",
    };
    serving::audit::set_summary(format!("{verb} the stack /{}", stack_request.name));
    let is_routine =
        matches!(stack_request.change, StackChange::Acquire | StackChange::Renew | StackChange::Release);
    let response = operator::operate(api, OperatorAction::Stack(stack_request.into()), caller).await?;
    // Acquiring, renewing or releasing a lease is audited as a change only if it fails.
    serving::audit::set_is_change(!(is_routine && response.status().is_success()));
    Ok(response)
}

/// Lists the stack `name`, or all visible stacks if `name` is empty. Expired leases are left out.
fn list(view: &ClientView<'_>, name: &str) -> Response<Body> {
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64();
    let matches = view.whole.stacks.values().filter(|record| name.is_empty() || record.name == name);
    let shown =
        matches.filter(|record| view.rights.may(Action::ViewApp, &Object::at(Path::of(&record.name))));
    let stacks = shown.map(|record| StackRecord {
        lease: record.lease.clone().filter(|lease| lease.expires > now),
        ..StackRecord::clone(record)
    });
    json_response(&json!(StackList { stacks: stacks.collect() }))
}
