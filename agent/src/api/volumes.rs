//! `/volumes` lists the agent's named volumes. `POST /api/volumes` creates or deletes one, or compares it with a
//! directory of a Compose project.

use std::collections::BTreeMap;
use std::time::Duration;

use http::{Response, StatusCode};
use model::named_volumes::VolumePath;
use model::project_files::Listing;
use model::stacks::{HostPath, MAX_LOCATED_PATHS};
use security::Caller;
use security::access::{Action, Object};
use serde_json::json;
use tokio::time::{Instant, sleep};
use wire::media;
use wire::query::Query;

use super::{Api, Body, ErrorResponse, bad_request, blocking, empty, required, with_type};
use crate::service::host_paths;
use crate::service::named_volumes::{NamedVolumeError, NamedVolumes};

/// How long a deletion waits for a volume's last container, which is removed just after its task has exited.
const RELEASE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

pub(super) fn refusal(error: &NamedVolumeError) -> ErrorResponse {
    let status = match error {
        NamedVolumeError::Missing(_) | NamedVolumeError::Lost(_) => StatusCode::NOT_FOUND,
        NamedVolumeError::Exists(_)
        | NamedVolumeError::InUse(_)
        | NamedVolumeError::Sealed(_)
        | NamedVolumeError::Reverted(_)
        | NamedVolumeError::Subpath { .. }
        | NamedVolumeError::TooMany(_)
        | NamedVolumeError::NoRoom(_) => StatusCode::CONFLICT,
        NamedVolumeError::Seed(..) | NamedVolumeError::Disk(_) => StatusCode::INTERNAL_SERVER_ERROR,
    };
    ErrorResponse::new(status, &model::error_chain(error))
}

/// Lists the non-provisional volumes of roles that the caller may view, each with the number of containers that use it.
pub(super) async fn list(api: &Api, caller: &Caller) -> Result<Response<Body>, ErrorResponse> {
    NamedVolumes::request_scan();
    let store = NamedVolumes::new(&api.context.paths);
    let list = move || {
        store
            .list()
            .map(|volumes| volumes.into_iter().filter(|(path, _)| !store.is_provisional(path)).collect())
    };
    let volumes: Vec<(VolumePath, usize)> = blocking(list).await?.map_err(|error| refusal(&error))?;
    let rights = api.context.policy.now().rights(caller.subject());
    let visible = volumes.iter().filter(|(path, _)| rights.may(Action::ViewRole, &Object::role(path.role())));
    let rows = visible
        .map(|(path, users)| json!({"volume": path.to_string(), "role": path.role(), "containers": users}));
    // `is_reported` is a capability flag for masters of level 1. Delete it at level 3.
    let answer = json!({"volumes": rows.collect::<Vec<_>>(), "is_reported": true});
    Ok(with_type(StatusCode::OK, media::JSON, answer.to_string().into()))
}

/// Records in the audit entry which volume a request concerns.
pub(super) fn audit_volume(path: &VolumePath) {
    serving::audit::set_target([path]);
    serving::audit::add_paths([security::access::Path::of(&path.to_string())]);
}

/// `action=compare&volume=PATH` with a [`Listing`]. The response reveals volume data, so viewers are refused.
/// `action=overwrite` resolves conflicts in the project's favour. `action=list` and `inspect` return the copied files,
/// and `writes` those that containers have written. `action=edits` returns the files that a copy would replace.
pub(super) async fn compare(
    api: &Api,
    query: &Query,
    caller: &Caller,
    body: &[u8],
) -> Result<Response<Body>, ErrorResponse> {
    let path = required(query.get("volume"), "volume")?.parse::<VolumePath>().map_err(bad_request)?;
    audit_volume(&path);

    let overwrites = query.get("action") == Some("overwrite");
    if overwrites {
        serving::audit::set_summary(format!("overwrite changed files in the volume {path}"));
        api.permit(
            caller,
            vec![(Action::DestroyVolume, Object { name: None, ..Object::role(path.role()) })],
        )?;
    } else {
        serving::audit::set_summary(format!("compare a project with the volume {path}"));
    }
    api.permit(caller, vec![(Action::CreateVolume, Object::role(path.role()))])?;

    let listing: Listing = serde_json::from_slice(body).map_err(bad_request)?;
    let store = NamedVolumes::new(&api.context.paths);
    if let Some(action @ ("list" | "inspect")) = query.get("action") {
        let inspects = action == "inspect";
        let copied = blocking(move || store.list_copied(&path, &listing.directory, inspects))
            .await?
            .map_err(|error| refusal(&error))?;
        return Ok(with_type(StatusCode::OK, media::JSON, json!(copied).to_string().into()));
    }

    if query.get("action") == Some("writes") {
        let writes =
            blocking(move || store.list_writes(&path, &listing)).await?.map_err(|error| refusal(&error))?;
        return Ok(with_type(StatusCode::OK, media::JSON, json!(writes).to_string().into()));
    }

    let find = match query.get("action") {
        Some("overwrite") => NamedVolumes::allow_overwrite,
        Some("edits") => NamedVolumes::find_edits,
        _ => NamedVolumes::find_conflicts,
    };
    let files = blocking(move || find(&store, &path, &listing)).await?.map_err(|error| refusal(&error))?;
    Ok(with_type(StatusCode::OK, media::JSON, json!(files).to_string().into()))
}

/// `action=locate&stack=NAME` with a list of host paths. The response has the [`HostPath`] of each that the stack may mount.
/// With `count=files`, a directory with only empty directories is empty. `action=identify&id=ID` leaves out all but the
/// directory with that [id](::api::directory_id).
pub(super) async fn locate(
    api: &Api,
    query: &Query,
    caller: &Caller,
    body: &[u8],
) -> Result<Response<Body>, ErrorResponse> {
    let stack = required(query.get("stack"), "stack")?;
    serving::audit::set_summary(format!("look for the host paths of the stack /{stack}"));
    let object = Object::role(stack);
    serving::audit::add_paths([object.path.clone()]);

    let policy = api.context.policy.now();
    let allowed_dirs = host_paths::allowed(&api.config, policy.grants.restrictions_at(&object.path));
    api.permit(caller, vec![(Action::CreateVolume, object)])?;

    let paths: Vec<String> = serde_json::from_slice(body).map_err(bad_request)?;
    if paths.len() > MAX_LOCATED_PATHS {
        return Err(bad_request(format!("Expecting up to {MAX_LOCATED_PATHS} paths")));
    }

    let counts_only_files = query.get("count") == Some("files");
    let wanted_id = query.get("id").map(str::to_owned);
    let describe = move |path: String| {
        let found = host_paths::describe(path.as_ref(), &allowed_dirs, counts_only_files)?;
        let is_wanted = wanted_id.is_none() || wanted_id == host_paths::identify(path.as_ref()).ok();
        is_wanted.then_some((path, found))
    };
    let host_paths_by_name: BTreeMap<String, HostPath> =
        blocking(move || paths.into_iter().filter_map(describe).collect()).await?;
    Ok(with_type(StatusCode::OK, media::JSON, json!(host_paths_by_name).to_string().into()))
}

/// `action=create&volume=PATH`, or `action=delete&volume=PATH`, which moves the volume to the trash. If the disk
/// has no room for that, the volume is erased, except with `erase=false`.
pub(super) async fn change(
    api: &Api,
    query: &Query,
    caller: &Caller,
) -> Result<Response<Body>, ErrorResponse> {
    let path = required(query.get("volume"), "volume")?.parse::<VolumePath>().map_err(bad_request)?;
    audit_volume(&path);
    if let Some(verb @ ("create" | "delete")) = query.get("action") {
        serving::audit::set_summary(format!("{verb} the volume {path}"));
    }

    let object = Object::role(path.role());
    let store = NamedVolumes::new(&api.context.paths);
    let outcome = match required(query.get("action"), "action")? {
        "create" => {
            api.permit(caller, vec![(Action::CreateVolume, object)])?;
            blocking(move || store.create(&path)).await?
        }
        "delete" => {
            let team = api.context.policy.now().grants.team_id(&object.path).cloned();
            // For this action the ACL file matches on the volume's creator, which a named volume doesn't record.
            api.permit(caller, vec![(Action::DestroyVolume, Object { name: None, ..object })])?;

            let may_erase = query.get("erase") != Some("false");
            let deadline = Instant::now() + RELEASE_TIMEOUT;
            loop {
                let store = store.clone();
                let path = path.clone();
                let team = team.clone();
                match blocking(move || store.delete(&path, team, may_erase)).await? {
                    Err(NamedVolumeError::InUse(_)) if Instant::now() < deadline => {
                        sleep(POLL_INTERVAL).await;
                    }
                    outcome => break outcome,
                }
            }
        }
        _ => {
            return Err(bad_request(
                "'action' must be create, delete, fill, copy, compare, edits, overwrite, list, inspect, writes or locate",
            ));
        }
    };

    outcome.map(|()| empty(StatusCode::OK)).map_err(|error| refusal(&error))
}
