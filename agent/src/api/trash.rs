//! `/trash` lists the destroyed volumes that the agent keeps, and its orphaned directories. `POST /api/trash` purges or
//! restores a destroyed volume.

use http::{Response, StatusCode};
use model::named_volumes::VolumePath;
use security::Caller;
use security::access::{Action, Object};
use serde_json::json;
use wire::media;
use wire::query::Query;

use super::{Api, Body, ErrorResponse, bad_request, blocking, empty, required, volumes, with_type};
use crate::service::named_volumes::NamedVolumes;
use crate::service::orphans::{self, Orphan};
use crate::service::trash::{Assignment, Trash, TrashEntry};

/// The trash entries of roles that the caller may view. Those of deleted teams need the right to edit the whole cluster.
async fn visible_entries(api: &Api, caller: &Caller) -> Result<Vec<TrashEntry>, ErrorResponse> {
    let trash = Trash::new(&api.context.paths);
    let mut entries = blocking(move || trash.list()).await?;
    let policy = api.context.policy.now();
    let rights = policy.rights(caller.subject());
    if !rights.may(Action::EditApp, &Object::cluster()) {
        entries.retain(|entry| !entry.is_of_deleted_team(&policy.grants));
    }
    entries.retain(|entry| rights.may(Action::ViewRole, &Object::role(&entry.role)));
    Ok(entries)
}

/// The orphaned directories that the caller may see. No team sees any: their roles are those of another cluster, and
/// say nothing about the owners here.
async fn visible_orphans(
    api: &Api,
    caller: &Caller,
    id_to_measure: Option<String>,
) -> Result<Vec<Orphan>, ErrorResponse> {
    let may_see = api.context.policy.now().rights(caller.subject()).may(Action::EditApp, &Object::cluster());
    if !may_see || api.need_recovered().is_err() {
        return Ok(Vec::new());
    }
    let Some(view) = api.context.reader.view().await else { return Ok(Vec::new()) };
    let paths = api.context.paths.clone();
    let list = move || {
        let mut directories = orphans::list(&paths, &view.total);
        if let Some(id) = id_to_measure {
            directories.iter_mut().for_each(|orphan| orphan.measure(&id));
        }
        directories
    };
    blocking(list).await
}

/// `measure=ID` adds the size and the last change of an orphaned directory.
pub(super) async fn list(api: &Api, query: &Query, caller: &Caller) -> Result<Response<Body>, ErrorResponse> {
    let volumes = visible_entries(api, caller).await?;
    let orphans = visible_orphans(api, caller, query.get("measure").map(str::to_owned)).await?;
    let answer = json!({"volumes": volumes, "orphans": orphans});
    Ok(with_type(StatusCode::OK, media::JSON, answer.to_string().into()))
}

/// `action=purge&id=…`, or `action=restore&id=…&role=…&volume=…` for the volume whose CREATE will receive the data. A
/// named volume needs only `id`, and is back at once.
pub(super) async fn change(
    api: &Api,
    query: &Query,
    caller: &Caller,
) -> Result<Response<Body>, ErrorResponse> {
    let missing = || ErrorResponse::new(StatusCode::NOT_FOUND, "The trash has no volume with this id");
    let id = required(query.get("id"), "id")?;
    let entry =
        visible_entries(api, caller).await?.into_iter().find(|entry| entry.id == id).ok_or_else(missing)?;

    serving::audit::set_target([&entry.volume]);
    serving::audit::add_paths([serving::audit::path_of_volume(&entry.role, &entry.volume)]);
    if let Some(verb @ ("purge" | "restore")) = query.get("action") {
        serving::audit::set_summary(format!("{verb} the volume {}", entry.volume));
    }

    let trash = Trash::new(&api.context.paths);
    // Both actions take the data out of the trash.
    let owner = Object { name: entry.principal.clone(), ..Object::role(&entry.role) };
    let mut needs = vec![(Action::DestroyVolume, owner)];
    let outcome = match required(query.get("action"), "action")? {
        "purge" => {
            api.permit(caller, needs)?;
            let why = format!("{} has purged it", caller.name);
            let purged = blocking(move || trash.purge(&entry.id, &why)).await?;
            // The scan resolves the problem of a diverged copy.
            NamedVolumes::request_scan();
            purged
        }
        "restore" if entry.is_named => {
            needs.push((Action::CreateVolume, Object::role(&entry.role)));
            api.permit(caller, needs)?;
            let path = entry.volume.parse::<VolumePath>().map_err(bad_request)?;
            let store = NamedVolumes::new(&api.context.paths);
            let restored = blocking(move || store.restore(&entry.id, &path)).await?;
            Ok(restored.map_err(|error| volumes::refusal(&error))?)
        }
        "restore" => {
            let role = model::Role::new(required(query.get("role"), "role")?).map_err(bad_request)?;
            let volume = required(query.get("volume"), "volume")?;
            model::ids::check(volume).map_err(bad_request)?;
            needs.push((Action::CreateVolume, Object::role(role.as_str())));
            api.permit(caller, needs)?;
            let assignment = Assignment { role: role.to_string(), volume: volume.to_owned() };
            blocking(move || trash.assign(&entry.id, assignment)).await?
        }
        _ => return Err(bad_request("'action' must be purge or restore")),
    };

    // `false` means that the entry has left the trash in the meantime.
    match outcome {
        Ok(true) => Ok(empty(StatusCode::OK)),
        Ok(false) => Err(missing()),
        Err(error) => Err(ErrorResponse::new(StatusCode::INTERNAL_SERVER_ERROR, &error.chain())),
    }
}
