//! `/secrets`: lists, sets and deletes secrets, and computes digests of values. No request returns a value.

use std::sync::Arc;
use std::time::Duration;

use api::secret_users::{LiveTasks, TaskOrigin, TaskSecrets};
use http::{Method, Response, StatusCode};
use model::secrets::{MAX_SECRET_BYTES, SecretPath};
use security::Caller;
use security::access::{AccessRecord, Action, Object, Path, SERVER_PRINCIPAL};
use serde::Deserialize;
use serde_json::json;
use serving::clock;

use super::{
    Api, Body, ErrorResponse, HttpRequest, HttpResult, bad_request, is_read, json_response, not_allowed,
    operator, query_of, routes, stopped,
};
use crate::logic::{OperatorAction, SecretChange, StoredSecret};
use crate::view::ClientView;

/// Maximum number of hashes in one request.
const MAX_HASHES: usize = 10_000;
/// Number of hex digits of a SHA-256.
const HASH_LENGTH: usize = 64;
/// Maximum number of eviction rounds per request. Concurrent requests may take the freed space first.
const MAX_EVICTIONS: usize = 3;
/// How long a request waits to learn which secrets are in use.
const HISTORY_TIMEOUT: Duration = Duration::from_secs(20);

/// The body of `POST /secrets`.
#[derive(Deserialize)]
struct DigestRequest {
    directory: String,
    hashes: Vec<String>,
}

/// Handles a request for all secrets, or for the one in its path.
pub async fn handle(api: &Api, request: HttpRequest, caller: Caller) -> HttpResult {
    api.need_leader(request.uri())?;
    let segments = routes::subpath(request.uri().path())?;
    let method = request.method().clone();
    if segments.is_empty() {
        return if is_read(&method) {
            let grants = api.policy().grants;
            let has_tasks = query_of(request.uri()).get("embed") == Some("tasks");
            api.encode(&api.encoders, caller, move |_, view| list(view, &grants, has_tasks)).await
        } else if method == Method::POST {
            digests(api, request, caller).await
        } else {
            Err(not_allowed(&method, "GET, POST"))
        };
    }

    let path: SecretPath = segments.join("/").parse().map_err(bad_request)?;
    match method {
        Method::PUT => {
            if query_of(request.uri()).get("checked") != Some("true") {
                refuse_shadowing(api, &path, &caller).await?;
            }
            let secret = seal(api, &path, request, &caller).await?;
            Box::pin(set(api, path, secret, caller)).await
        }
        Method::DELETE => delete(api, path, caller).await,
        _ => Err(not_allowed(&method, "PUT, DELETE")),
    }
}

/// Refuses a new secret that workloads may get in place of their team's. Only the client can ask the schedulers whether
/// any definition has the plain name.
async fn refuse_shadowing(api: &Api, path: &SecretPath, caller: &Caller) -> Result<(), ErrorResponse> {
    // The write refuses all others, who must not learn the names of secrets.
    let may_set = api.policy().may(&caller.subject(), Action::ChangeSecret, &Object::at(Path::root()));
    if !may_set || path.folder() != "/" || !api.handle.view().await.map_err(stopped)?.secrets.may_shadow(path)
    {
        return Ok(());
    }

    let why = format!(
        "a team has a secret of this name, and its workloads may get {path} instead. Use `tepui secret set {path}`, \
         which checks that, or add checked=true to the query"
    );
    Err(ErrorResponse::new(StatusCode::CONFLICT, &why))
}

async fn delete(api: &Api, path: SecretPath, caller: Caller) -> HttpResult {
    operator::operate(api, OperatorAction::Secret(SecretChange { path, secret: None }), caller).await
}

/// Stores a secret. If a limit is reached, evicts secrets of the same top-level path that are kept only as history, and
/// retries.
async fn set(api: &Api, path: SecretPath, secret: Arc<StoredSecret>, caller: Caller) -> HttpResult {
    let change = SecretChange { path: path.clone(), secret: Some(secret.clone()) };
    let write = || operator::operate(api, OperatorAction::Secret(change.clone()), caller.clone());
    let Some(history) = &api.about.config.secret_history else { return write().await };

    for _ in 0..MAX_EVICTIONS {
        // The first attempt also checks the caller's permission.
        let refusal = match write().await {
            Err(refusal) if refusal.status() == StatusCode::CONFLICT => refusal,
            result => return result,
        };

        let secrets = api.handle.view().await.map_err(stopped)?.secrets.clone();
        let Some(shortage) = secrets.shortage(&path, &secret, &api.policy(), &caller) else { break };
        // With an unreadable secret, the write would fail in any case.
        if secrets.count_unreadable() > 0 {
            return Err(refusal);
        }

        let Ok(Some(evicted)) = tokio::time::timeout(HISTORY_TIMEOUT, history.choose_evicted(shortage)).await
        else {
            let why = format!(
                "the secret store is too full for {path}, and eviction is paused until the file copies in use are known; \
                 see `tepui status`"
            );
            return Err(ErrorResponse::new(StatusCode::CONFLICT, &why));
        };
        if evicted.is_empty() {
            return Err(refusal);
        }

        // Evicts as the server, because the caller's rights may cover only one of the team's stacks.
        let name = format!("the eviction for {}", caller.name);
        let server = Caller {
            principal: Some(SERVER_PRINCIPAL.to_owned()),
            name,
            address: caller.address,
            forwarded_client: caller.forwarded_client,
            scope: None,
        };
        for path in evicted {
            // A parallel request may have deleted it. Any other failure shows in the next attempt.
            let _ = delete(api, path, server.clone()).await;
        }
    }

    write().await
}

/// Encrypts the body of a request, so that the event loop never has the value.
async fn seal(
    api: &Api,
    path: &SecretPath,
    request: HttpRequest,
    caller: &Caller,
) -> Result<Arc<StoredSecret>, ErrorResponse> {
    let may_be_empty = query_of(request.uri()).get("allow_empty") == Some("true");
    let value = api.bodies.read(request).await?;
    if value.len() > MAX_SECRET_BYTES {
        let why = format!("a secret has at most {} kB", MAX_SECRET_BYTES >> 10);
        return Err(ErrorResponse::new(StatusCode::PAYLOAD_TOO_LARGE, &why));
    }
    // An empty value is often the output of a failed command, and must not replace a good value.
    if value.is_empty() && !may_be_empty {
        return Err(bad_request("the value is empty"));
    }

    let secrets = api.handle.view().await.map_err(stopped)?.secrets.clone();
    let keys = secrets.keys.as_deref().map_err(|why| ErrorResponse::new(StatusCode::CONFLICT, why))?;
    let sealed = keys.seal(path.as_str(), &value);
    let sealed =
        sealed.map_err(|why| ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, &why.to_string()))?;

    let changed_by = caller.principal.clone().unwrap_or_default();
    let revision = secrets.next_revision(keys, path, &value);
    Ok(Arc::new(StoredSecret { sealed, changed: clock::now().wall, changed_by, revision }))
}

/// Computes keyed digests, by which `tepui apply` names the secrets of files. Whoever may ask can test guesses, so
/// this needs the same permission as setting secrets.
async fn digests(api: &Api, request: HttpRequest, caller: Caller) -> HttpResult {
    serving::audit::set_is_change(false);
    let body = api.bodies.read(request).await?;
    let DigestRequest { directory, hashes } = serde_json::from_slice(&body)
        .map_err(|why| bad_request(format!("Expecting a directory and hashes in JSON: {why}")))?;
    let is_hash =
        |hash: &String| hash.len() == HASH_LENGTH && hash.bytes().all(|byte| byte.is_ascii_hexdigit());
    if hashes.len() > MAX_HASHES || !hashes.iter().all(is_hash) {
        return Err(bad_request(format!(
            "Expecting at most {MAX_HASHES} hashes of {HASH_LENGTH} hex digits"
        )));
    }
    let directory = Path::parse(&directory).map_err(bad_request)?;
    let respond = move |view: &ClientView<'_>| -> HttpResult {
        view.rights.require(Action::ChangeSecret, &Object::at(directory.clone()))?;
        let keys =
            view.secrets.keys.as_deref().map_err(|why| ErrorResponse::new(StatusCode::CONFLICT, why))?;
        let digest = |hash: &String| keys.digest(directory.as_str(), &hash.to_ascii_lowercase());
        Ok(json_response(&json!({"digests": hashes.iter().map(digest).collect::<Vec<_>>()})))
    };
    api.encode(&api.encoders, caller, move |_, view| respond(view).unwrap_or_else(Into::into)).await
}

fn is_shown(view: &ClientView<'_>, path: &SecretPath) -> bool {
    view.rights.may(Action::ListSecrets, &Object::at(Path::of(path.folder())))
}

/// Lists the metadata of the secrets that the client may see.
fn list(view: &ClientView<'_>, grants: &AccessRecord, has_tasks: bool) -> Response<Body> {
    let describe = |(path, secret): (&SecretPath, &Arc<StoredSecret>)| {
        json!({
            "path": path.as_str(),
            "changed": secret.changed.as_secs_f64(),
            "changed_by": secret.changed_by,
            "locked": secret.orphan_problem(path, grants).is_some(),
            "key_id": secret.sealed.key_id,
            "problem": view.secrets.problem(secret).or_else(|| secret.orphan_problem(path, grants)),
        })
    };
    let secrets: Vec<_> =
        view.secrets.table.iter().filter(|(path, _)| is_shown(view, path)).map(describe).collect();
    let mut answer = json!({ "secrets": secrets });
    // Marathon must not take a secret that is hidden from it for a missing one.
    if !view.rights.may_all(&[Action::ListSecrets]) {
        answer["partial"] = true.into();
    }
    if has_tasks {
        answer["tasks"] = json!(live_tasks(view, grants.restored_at.is_some()));
    }
    json_response(&answer)
}

/// The secrets of the tasks that the client may see, except those that have exited or are being killed.
fn live_tasks(view: &ClientView<'_>, is_restored: bool) -> LiveTasks {
    let revised = view.secrets.revised().filter(|path| is_shown(view, path));
    let names = view.whole.frameworks.values().map(|framework| framework.info.name.as_str());
    let mut live = LiveTasks {
        revised: revised.map(SecretPath::to_string).collect(),
        awaits_agents: !view.whole.recovered.is_empty(),
        schedulers: names.filter(|name| ["marathon", "chronos"].contains(name)).map(str::to_owned).collect(),
        ..LiveTasks::default()
    };

    for task in view.tasks.values().filter(|task| !task.latest_state.is_terminal() && task.kill.is_none()) {
        let mut used = view.secrets.used_by(&task.info, task.is_reported);
        if !is_restored {
            // The stored value is the newest, even if a clock was set back.
            used.newer.clear();
        }
        if used.sources.is_empty() && !used.is_unlabelled {
            continue;
        }

        let Some(framework) = view.frameworks.get(&task.framework) else { continue };
        let origin = TaskOrigin {
            framework: framework.id.as_str().to_owned(),
            path: task.object(&framework.info).path.to_string(),
        };
        if used.is_unlabelled {
            live.unlabelled.insert(origin.clone());
        }
        if !used.sources.is_empty() {
            live.users.push(TaskSecrets { id: task.id.as_str().to_owned(), origin, ..used });
        }
    }

    live
}
