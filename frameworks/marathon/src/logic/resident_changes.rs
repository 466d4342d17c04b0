//! Refuses changes of resident apps that their reservations can't follow, with Marathon's messages.

use std::collections::BTreeSet;

use super::RequestError;
use super::spec::Spec;
use super::state::Settings;

const APP_RESOURCES: &str = "Services with persistent volumes configured may not change resource requirements. If you \
                             need to make this change, please create a new service.";
const APP_PORTS: &str = "Services with persistent volumes configured may not change host ports. If you need to make \
                         this change, please create a new service.";

/// Checks the change of a definition. Another role needs `force`.
pub(super) fn check_change(
    settings: &Settings,
    old: &Spec,
    new: &Spec,
    force: bool,
) -> Result<(), RequestError> {
    if !old.is_resident() && !new.is_resident() {
        return Ok(());
    }
    let is_pod = new.is_pod();
    let refuse = |field: &str, of_app: &str, part: &str| {
        let (path, rule) = match is_pod {
            true => ("/".to_owned(), format!("{part} cannot be updated if a pod has persistent volumes")),
            false => (format!("/{field}"), of_app.to_owned()),
        };
        Err(RequestError::Resident { path, rule })
    };
    let volumes = old.persistent_volumes().map(|(name, volume)| (name.clone(), volume.clone()));
    if !new.has_volumes(&volumes.collect()) {
        let rule = if is_pod {
            "persistent volumes cannot be updated"
        } else {
            "Persistent volumes can not be changed!"
        };
        return Err(RequestError::Resident { path: "/".to_owned(), rule: rule.to_owned() });
    }
    let changed = [
        ("cpus", old.cpus != new.cpus),
        ("mem", old.mem != new.mem),
        ("disk", old.disk != new.disk),
        ("gpus", old.gpus != new.gpus),
        ("requirePorts", old.require_ports != new.require_ports),
    ];
    if let Some((field, _)) = changed.iter().find(|(_, is_changed)| *is_changed) {
        return refuse(field, APP_RESOURCES, field);
    }
    let fixed = |spec: &Spec| spec.fixed_ports().collect::<BTreeSet<u16>>();
    if fixed(old) != fixed(new) {
        return refuse("", APP_PORTS, "host ports");
    }
    let (before, after) = (settings.role_of(old), settings.role_of(new));
    if before != after && !force {
        let rule = format!(
            "It is not possible to change the role for existing reservations: instances that have one keep the role \
             {before}, and only new ones get {after}. To go on, repeat the request with ?force=true"
        );
        return Err(RequestError::Resident { path: "/role".to_owned(), rule });
    }
    Ok(())
}
