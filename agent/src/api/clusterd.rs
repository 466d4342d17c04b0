//! The agent's calls from the Mesos fork clusterd: READ_LOG and UPDATE_CONTAINER_MEMORY_LIMIT.

use http::{Response, StatusCode};
use model::{ContainerId, Milli};
use security::Caller;
use security::access::Action;
use serde::Deserialize;
use serde_json::json;
use serving::clusterd::{LogRange, READ_LOG, UPDATE_MEMORY_LIMIT, log_response, parse, read_log};
use wire::media::ContentType;

use super::client::ClientPages;
use super::containers::unknown;
use super::{Api, Body, ErrorResponse, bad_request, empty};
use crate::joined::JoinError;
use crate::logic::{nested_id, to_bytes};

#[derive(Deserialize)]
struct Id {
    value: String,
    parent: Option<Box<Id>>,
}

impl Id {
    /// Joins the ids from the root container down, as in `parent.child`.
    fn flattened(&self) -> ContainerId {
        match &self.parent {
            None => ContainerId::new(self.value.as_str()),
            Some(parent) => nested_id(&parent.flattened(), &self.value),
        }
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "UPPERCASE")]
enum Source {
    Container,
    Agent,
}

#[derive(Deserialize)]
struct ReadLog {
    source: Source,
    container_id: Option<Id>,
    #[serde(default)]
    stdout_offset: u64,
    #[serde(default)]
    stderr_offset: u64,
    length: Option<u64>,
}

#[derive(Deserialize)]
struct Scalar {
    value: f64,
}

#[derive(Deserialize)]
struct UpdateMemoryLimit {
    container_id: Id,
    /// In MB.
    memory_limit: Scalar,
}

/// Handles READ_LOG or UPDATE_CONTAINER_MEMORY_LIMIT. Returns `None` if the body holds any other call.
pub(super) async fn handle(
    api: &Api,
    content_type: ContentType,
    body: &[u8],
    caller: &Caller,
) -> Result<Option<Response<Body>>, ErrorResponse> {
    if let Some(call) = parse(READ_LOG, content_type, body)? {
        return log(api, call, caller).await.map(Some);
    }
    match parse(UPDATE_MEMORY_LIMIT, content_type, body)? {
        Some(call) => raise_memory_limit(api, call, caller).await.map(Some),
        None => Ok(None),
    }
}

/// Handles READ_LOG. Permissions are checked when the paths are looked up, as for `/files/read`.
async fn log(api: &Api, call: ReadLog, caller: &Caller) -> Result<Response<Body>, ErrorResponse> {
    let pages = ClientPages { api, caller };
    let read = |path: String, offset: u64| read_log(&pages, path, LogRange { offset, length: call.length });
    let content = match (&call.source, &call.container_id) {
        (Source::Agent, None) => json!({"stdout": read("/slave/log".to_owned(), call.stdout_offset).await?}),
        (Source::Agent, Some(_)) => {
            return Err(bad_request("'read_log.container_id' is only valid for CONTAINER source"));
        }
        (Source::Container, None) => {
            return Err(bad_request("Expecting 'read_log.container_id' for CONTAINER source"));
        }
        (Source::Container, Some(id)) => {
            let id = id.flattened();
            api.check_container(caller, &id, &[Action::AccessSandbox], None).await?;
            let view = api.view(caller).await?;
            let sandbox = view.sandbox_of(&view.resolve(&id)).ok_or_else(|| unknown(&id))?;
            let sandbox = crate::service::nested_sandboxes::locate(&api.context.paths, &sandbox).path();
            let stdout = read(format!("{}/stdout", sandbox.display()), call.stdout_offset).await?;
            let stderr = read(format!("{}/stderr", sandbox.display()), call.stderr_offset).await?;
            json!({"stdout": stdout, "stderr": stderr})
        }
    };
    Ok(log_response(&content))
}

async fn raise_memory_limit(
    api: &Api,
    call: UpdateMemoryLimit,
    caller: &Caller,
) -> Result<Response<Body>, ErrorResponse> {
    let id = call.container_id.flattened();
    serving::audit::set_target([id.as_str()]);
    serving::audit::set_default_path(security::access::Path::root());

    // No offer and no quota covers the additional memory, as with a standalone container.
    api.check_action(caller, Action::LaunchStandalone)?;
    if call.container_id.parent.is_some() {
        return Err(bad_request(
            "'update_container_memory_limit.container_id' must identify a top-level task container",
        ));
    }

    let limit = Milli::from_f64(call.memory_limit.value).filter(|limit| *limit > Milli::ZERO);
    let limit = limit.ok_or_else(|| {
        bad_request("'update_container_memory_limit.memory_limit.value' must be positive and finite")
    })?;

    api.context.containers.raise_memory_limit(&id, to_bytes(limit)).await.map_err(|error| match error {
        JoinError::NotRunning => unknown(&id),
        JoinError::Refused(_) | JoinError::OtherUser => bad_request(error),
        JoinError::Unsupported(why) => ErrorResponse::new(StatusCode::NOT_IMPLEMENTED, &why),
    })?;
    tracing::info!(container = %id, "memory limit set to {} MB by {}", limit.as_f64(), caller.name);
    Ok(empty(StatusCode::OK))
}
