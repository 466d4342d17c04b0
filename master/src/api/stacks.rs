//! `/stacks`: lists the records of stacks, and changes one under its lease. `/stacks/releases` reads their releases.

use http::{Method, Response, StatusCode};
use model::releases::{ReleaseList, ReleaseUses};
use model::stacks::{StackChange, StackList, StackRecord, StackRequest};
use security::Caller;
use security::access::{Action, Object, Path};
use serde_json::json;
use serving::responses::{ErrorResponse, bad_request, with_type};

use super::{
    Api, Body, HttpRequest, HttpResult, is_read, json_response, not_allowed, operator, query_of, routes,
};
use crate::logic::{OperatorAction, ReleaseKey};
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
    serving::audit::add_paths([Path::of(&stack_request.name)]);
    serving::audit::set_summary(summarize(&stack_request));

    if matches!(stack_request.change, StackChange::KeepRelease(_)) {
        serving::full_disk::require_room()?;
    }

    let view = api.handle.view().await.map_err(super::stopped)?;
    let is_routine =
        is_routine(view.stacks.get(&stack_request.name).map(|record| &**record), &stack_request.change);
    drop(view);

    let response = operator::operate(api, OperatorAction::Stack(stack_request.into()), caller).await?;
    serving::audit::set_is_change(!(is_routine && response.status().is_success()));
    Ok(response)
}

/// A request in the words of the audit log.
fn summarize(StackRequest { name, change, .. }: &StackRequest) -> String {
    let verb = match change {
        StackChange::Begin { settings, .. } => match settings.rollback_target {
            Some(number) => return format!("roll the stack /{name} back to release {number}"),
            None => "apply",
        },
        StackChange::KeepRestore(Some(restore)) => {
            return format!(
                "begin {} of the stack /{name}, with release {}",
                restore.title(),
                restore.release.number
            );
        }
        StackChange::RecordStep(step) => return format!("the stack /{name}: {step:.200}"),
        StackChange::KeepRestore(None) => "give up the restore of",
        StackChange::Finish { .. } | StackChange::RecordFailure(_) => "record the result of",
        StackChange::HoldRelease(_) => "hold a release of",
        StackChange::ConfirmRelease(_) => "confirm a release of",
        StackChange::KeepRelease(_) => "record a release of",
        StackChange::DropReleases => "delete the releases of",
        StackChange::Delete(_) => "delete",
        StackChange::Seize | StackChange::AcquireForRestore { seizes: true } => "take the lease of",
        _ => "update the record of",
    };
    format!("{verb} the stack /{name}")
}

/// Whether a request only keeps the books of an action that has its entry. It is then audited only if it fails.
fn is_routine(record: Option<&StackRecord>, change: &StackChange) -> bool {
    let has_begun = record.and_then(|record| record.lease.as_ref()).is_some_and(|lease| lease.has_begun);
    match change {
        StackChange::Acquire
        | StackChange::AcquireForRestore { seizes: false }
        | StackChange::Renew
        | StackChange::HoldRelease(_)
        | StackChange::Release => true,
        StackChange::Begin { .. } | StackChange::KeepRelease(_) | StackChange::Finish { .. } => has_begun,
        StackChange::KeepRestore(Some(restore)) => record
            .and_then(StackRecord::unfinished_restore)
            .is_some_and(|begun| (&begun.moment, begun.is_undo) == (&restore.moment, restore.is_undo)),
        _ => false,
    }
}

/// Answers with the content of a release or, without a number, with what the releases refer to.
pub async fn releases(api: &Api, request: HttpRequest, caller: Caller) -> HttpResult {
    api.need_leader(request.uri())?;
    routes::need_exact_path(request.uri().path())?;
    if !is_read(request.method()) {
        return Err(not_allowed(request.method(), "GET"));
    }
    let query = query_of(request.uri());
    let name = query.get("name").unwrap_or_default().to_owned();
    let Some(number) = query.get("number") else {
        return api.encode(&api.encoders, caller, move |_, view| list_releases(view, &name)).await;
    };
    let number: u64 = number.parse().map_err(|_| bad_request("`number` must be the number of a release"))?;
    let path = Path::of(&name);
    let allowed = api.policy().require(&caller.subject(), Action::EditApp, &Object::at(path));
    allowed.map_err(|denied| denied.attempting("read the releases of this stack"))?;
    let key = ReleaseKey { stack: name, number };
    api.encode(&api.encoders, caller, move |_, view| release_content(view, &key)).await
}

fn release_content(view: &ClientView<'_>, key: &ReleaseKey) -> Response<Body> {
    match view.whole.releases.get(key) {
        Some(release) => with_type(StatusCode::OK, wire::media::JSON, release.json.clone().into()),
        None => ErrorResponse::new(StatusCode::NOT_FOUND, "there is no such release").into(),
    }
}

/// Lists the releases of the stack `name`, or of all stacks that the client may change if `name` is empty.
fn list_releases(view: &ClientView<'_>, name: &str) -> Response<Body> {
    let now = unix_seconds();
    let mut releases = Vec::new();
    for record in find_stacks(view, name, Action::EditApp) {
        let lease = record.lease.as_ref().filter(|lease| lease.expires > now);
        for summary in &record.releases {
            // A deleted stack keeps images from the cleanup only for the restore of its backups.
            let is_backed_up = summary.backed_up_until.is_some_and(|until| until as f64 > now);
            if record.last_result.is_none() && lease.is_none() && !is_backed_up {
                continue;
            }

            let stored = view.whole.releases.get(&ReleaseKey::new(&record.name, summary.number));
            releases.push(ReleaseUses {
                stack: record.name.clone(),
                number: summary.number,
                time: if is_backed_up { now } else { summary.time },
                is_held: lease.is_some_and(|lease| lease.held_release == Some(summary.number)),
                names: stored.map(|release| release.names.clone()).unwrap_or_default(),
            });
        }
    }
    json_response(&json!(ReleaseList { releases }))
}

fn unix_seconds() -> f64 {
    std::time::UNIX_EPOCH.elapsed().unwrap_or_default().as_secs_f64()
}

/// The stack `name`, or all if `name` is empty, as far as the client is allowed `action` on them.
fn find_stacks<'a>(view: &'a ClientView<'_>, name: &str, action: Action) -> Vec<&'a StackRecord> {
    let matches = view.whole.stacks.values().filter(|record| name.is_empty() || record.name == name);
    let allowed = matches.filter(|record| view.rights.may(action, &Object::at(Path::of(&record.name))));
    allowed.map(|record| &**record).collect()
}

/// Lists the stack `name`, or all visible stacks if `name` is empty. Expired leases are left out.
fn list(view: &ClientView<'_>, name: &str) -> Response<Body> {
    let now = unix_seconds();
    let stacks = find_stacks(view, name, Action::ViewApp).into_iter().map(|record| StackRecord {
        lease: record.lease.clone().filter(|lease| lease.expires > now),
        ..StackRecord::clone(record)
    });
    json_response(&json!(StackList { stacks: stacks.collect() }))
}
