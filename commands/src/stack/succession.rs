//! Notices renamed services and volumes. To the cluster they are new objects beside the old ones. No I/O.

use std::collections::{BTreeMap, BTreeSet};

use api::definition::Definition;
use api::published::of_mappings;
use compose::stack::{Kind, Object, Stack};
use model::replicas::replica_of;

use super::Findings;
use super::removal::Stop;
use super::snapshot::{Deployed, Key, Snapshot};

/// The `leftovers` that have a volume or a host port of a new app, and must stop before it starts. Without `prunes` a
/// shared volume is an error: two copies of a database would corrupt it.
pub(super) fn predecessors(
    stack: &Stack,
    snapshot: &Snapshot,
    leftovers: &[Key],
    prunes: bool,
    findings: &mut Findings,
) -> Vec<Stop> {
    let is_new =
        |object: &&Object| object.kind == Kind::App && snapshot.find(object).is_none_or(Deployed::is_stopped);
    let volumes: BTreeMap<String, &Object> = (stack.objects.iter().filter(is_new))
        .flat_map(|app| app.definition.named_volumes().into_iter().map(move |path| (path, app)))
        .collect();
    let published = stack.fixed_host_ports.iter().filter(|fixed| is_new(&&stack.objects[fixed.object]));
    let mut ports: BTreeSet<u16> = published.map(|fixed| fixed.port).collect();
    ports.extend(
        stack
            .objects
            .iter()
            .flat_map(|app| of_mappings(app.definition.port_mappings()))
            .map(|published| published.port),
    );
    let mut stops = Vec::new();
    for key in leftovers.iter().filter(|key| key.kind == Kind::App) {
        let old = &snapshot.objects[key].definition;
        let shared = snapshot.data_of(old).into_iter().find_map(|path| volumes.get_key_value(&path));
        let has_port =
            of_mappings(old.port_mappings()).iter().any(|published| ports.contains(&published.port));
        if prunes && (shared.is_some() || has_port) {
            stops.push(Stop::of(key, snapshot));
        } else if let Some((path, new_app)) = shared
            && old.count() != 0.into()
        {
            findings.errors.push(new_app.location.problem(format!(
                "{} would use the volume {path} together with {}, which is no longer in the files; --prune stops that \
                 one first",
                new_app.id, key.id
            )));
        }
    }
    stops
}

/// Reports the volumes that the stack's workloads give up, since their data would seem to be lost.
pub(super) fn note_unmounted(stack: &Stack, snapshot: &Snapshot, findings: &mut Findings) {
    let mut seen: BTreeSet<String> =
        stack.objects.iter().flat_map(|object| object.definition.named_volumes()).collect();
    for object in &stack.objects {
        let old_paths = snapshot.find(object).map(|deployed| snapshot.data_of(&deployed.definition));
        for path in old_paths.into_iter().flatten().filter(|path| seen.insert(path.clone())) {
            let until = if replica_of(&path).is_some() { " until the service is deleted" } else { "" };
            let new_name =
                snapshot.find(object).and_then(|old| successor(&path, &old.definition, &object.definition));
            let advice = new_name.map(|new_name| {
                format!(
                    ". To carry it over, stop the service and run `tepui run -v {path}:/old:ro -v /{new_name}:/new busybox \
                     cp -a /old/. /new`, after emptying /new if the service has initialized it"
                )
            });
            let text = format!(
                "{} no longer mounts the volume {path}; its data stays there{until}{}",
                object.id,
                advice.unwrap_or_default()
            );
            findings.notes.push(object.location.problem(text));
        }
    }
}

/// The name of the volume that takes over the mount point of the one with this path.
fn successor(path: &str, old: &Definition, new: &Definition) -> Option<String> {
    let old_mount = old.volumes().iter().find(|volume| volume.external_name() == path.strip_prefix('/'))?;
    let new_mount = new.volumes().iter().find(|volume| volume.container_path == old_mount.container_path)?;
    new_mount.external_name().filter(|name| name.contains('/')).map(str::to_owned)
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;
    use crate::stack::fixtures::{snapshot, stack};

    fn app(id: &str, volume: &str) -> Value {
        json!({"id": id, "instances": 1, "container": {"volumes": [{"external": {"name": volume}}]}})
    }

    #[test]
    fn a_renamed_service_never_runs_beside_its_predecessor() {
        let snapshot = snapshot(json!([app("/shop/db", "data"), app("/shop/old", "other")]));
        let stack = stack(json!([app("/shop/pg", "data")]));
        let leftovers: Vec<Key> = snapshot.objects.keys().cloned().collect();
        let mut findings = Findings::default();
        let stops = predecessors(&stack, &snapshot, &leftovers, true, &mut findings);
        assert_eq!(stops.iter().map(|stop| stop.key.id.as_str()).collect::<Vec<_>>(), ["/shop/db"]);
        assert_eq!(findings.errors, []);
        assert!(predecessors(&stack, &snapshot, &leftovers, false, &mut findings).is_empty());
        assert_eq!(findings.errors.len(), 1);
    }

    #[test]
    fn a_renamed_volume_is_reported() {
        let snapshot = snapshot(json!([app("/shop/db", "data"), app("/shop/web", "files")]));
        let stack = stack(json!([app("/shop/db", "new"), app("/shop/web", "files")]));
        let mut findings = Findings::default();
        note_unmounted(&stack, &snapshot, &mut findings);
        let [note] = &findings.notes[..] else { panic!("{findings:?}") };
        assert_eq!(note.message, "/shop/db no longer mounts the volume /shop/data; its data stays there");
    }
}
