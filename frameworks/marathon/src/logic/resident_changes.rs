//! Refuses changes of resident apps that are incompatible with their reservations.

use super::RequestError;
use super::settings::Settings;
use super::spec::{DiskType, Spec};
use super::state::AppState;

/// Checks the change of an app's definition. Another role needs `force`.
pub(super) fn check_change(
    settings: &Settings,
    app: &AppState,
    new: &Spec,
    force: bool,
) -> Result<(), RequestError> {
    let Some(old) = app.record.desired.as_ref().map(|goal| &*goal.spec) else { return Ok(()) };
    if !old.is_resident() && !new.is_resident() {
        return Ok(());
    }

    let refuse = |rule: String| Err(RequestError::Resident { path: "/".to_owned(), rule });
    let volumes = old.persistent_volumes().map(|(name, volume)| (name.clone(), volume.clone())).collect();
    if !new.has_volumes(&volumes) {
        return Err(RequestError::VolumesChanged { is_pod: new.is_pod() });
    }

    // A rollback may name a smaller size. The volumes keep theirs.
    let is_rollback = || app.specs.values().any(|earlier| **earlier == *new);
    for (name, volume) in new.persistent_volumes() {
        let size = volumes.get(name).map_or(volume.size, |before| before.size);
        if volume.size != size && volume.r#type == DiskType::Mount {
            return refuse(format!(
                "The persistent volume {name} is a whole mount disk, and can't be resized"
            ));
        }
        if volume.size < size && !is_rollback() {
            return refuse(format!("The persistent volume {name} has {size} MiB, and can't shrink"));
        }
    }

    let (before, after) = (settings.role_of(old), settings.role_of(new));
    if before != after && !force {
        let rule = format!(
            "It is not possible to change the role for existing reservations: instances that have one keep the role \
             {before}, and only new ones get {after}. To proceed, repeat the request with ?force=true"
        );
        return Err(RequestError::Resident { path: "/role".to_owned(), rule });
    }
    Ok(())
}
