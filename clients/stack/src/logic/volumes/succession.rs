//! Notices renamed services and volumes. To the cluster they are new objects beside the old ones.

use std::collections::{BTreeMap, BTreeSet};

use api::definition::Definition;
use api::published::of_mappings;
use compose::stack::{Kind, Object, Stack};
use model::replicas::replica_of;
use routing::warning::RouteWarning;

use super::records::TrashedCopy;
use crate::logic::planner::facts::{Facts, Step};
use crate::logic::planner::findings::Findings;
use crate::logic::planner::losses::LossKind;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::removal::Stop;
use crate::logic::planner::snapshot::{Deployed, Key, Snapshot};

/// An app to be pruned whose volume or host port another app takes over.
#[derive(Debug)]
pub struct Predecessor {
    pub stop: Stop,
    /// The id of the first app that needs it to have stopped.
    pub successor: String,
    /// The ids of all such apps. It serves until one of them is sent, so a failed migration causes no outage.
    pub users: BTreeSet<String>,
}

/// The `leftovers` that have a volume or a host port of a new app, and must stop before it starts. Without `prunes` a
/// shared volume is an error: two copies of a database would corrupt it.
pub fn predecessors(
    Plan { stack, skipped, .. }: &Plan,
    snapshot: &Snapshot,
    leftovers: &[Key],
    prunes: bool,
    findings: &mut Findings,
) -> Vec<Predecessor> {
    let is_new =
        |object: &Object| object.kind == Kind::App && snapshot.find(object).is_none_or(Deployed::is_stopped);
    let mut volumes: Vec<(String, &Object)> = Vec::new();
    let mut ports: Vec<(u16, &Object)> = Vec::new();
    for (index, object) in
        stack.objects.iter().enumerate().filter(|(_, object)| !skipped.contains(&object.id))
    {
        ports.extend(
            of_mappings(object.definition.port_mappings()).iter().map(|published| (published.port, object)),
        );
        if is_new(object) {
            volumes.extend(object.definition.named_volumes().into_iter().map(|path| (path, object)));
            let fixed = stack.fixed_host_ports.iter().filter(|fixed| fixed.object == index);
            ports.extend(fixed.map(|fixed| (fixed.port, object)));
        }
    }

    let mut predecessors = Vec::new();
    for key in leftovers.iter().filter(|key| key.kind == Kind::App) {
        let old = &snapshot.objects[key].definition;
        let old_volumes: BTreeSet<String> = snapshot.data_of(old).into_iter().collect();
        let old_ports: BTreeSet<u16> =
            of_mappings(old.port_mappings()).iter().map(|published| published.port).collect();
        let shared: Vec<_> = volumes.iter().filter(|(path, _)| old_volumes.contains(path)).collect();
        let port_users = ports.iter().filter(|(port, _)| old_ports.contains(port)).map(|(_, app)| *app);
        let users: BTreeSet<String> =
            shared.iter().map(|(_, app)| *app).chain(port_users).map(|app| app.id.clone()).collect();
        let successor = users.iter().min_by_key(|id| stack.prerequisites(id).len()).cloned();

        if prunes && let Some(successor) = successor {
            predecessors.push(Predecessor { stop: Stop::of(key, snapshot), successor, users });
        } else if let Some((path, new_app)) = shared.last()
            && old.count() != 0.into()
        {
            findings.errors.push(new_app.location.problem(format!(
                "{} would use the volume {path} together with {}, which is no longer in the files; --prune stops that \
                 one first",
                new_app.id, key.id
            )));
        }
    }
    predecessors
}

/// Drops Marathon's warnings about the names that an app shares with one that is `pruned`.
pub fn drop_claim_warnings(pruned: &[Key], findings: &mut Findings) {
    findings.warnings.retain(|warning| match findings.route_warnings.get(warning) {
        Some(RouteWarning::Rival { rival, .. }) => pruned.iter().all(|key| key.id != *rival),
        _ => true,
    });
}

/// What the cluster has of a stack's named volumes.
#[derive(Default)]
struct Holdings {
    /// The paths of the volumes that have a record; `None` if there may be others.
    existing: Option<BTreeSet<String>>,
    /// The last deleted copy of each volume that the stack would create.
    trashed: BTreeMap<String, TrashedCopy>,
}

/// Says where the data is of the volumes that the stack gives up or creates anew, since it would seem to be lost.
pub fn note_volumes(facts: &Facts, stack: &Stack, findings: &mut Findings) -> Step<()> {
    let snapshot = &facts.snapshot;
    let mut paths: BTreeSet<String> =
        stack.objects.iter().flat_map(|object| snapshot.data_of(&object.definition)).collect();
    let records = if paths.is_empty() { &facts.records } else { facts.volume_records()? };

    let mut holdings = Holdings::default();
    if records.is_tracked && records.list.unlisted.is_empty() {
        let existing: BTreeSet<String> = records.all().map(|record| record.path.clone()).collect();
        paths.retain(|path| !existing.contains(path));
        if !paths.is_empty() && !records.list.with_trash.is_empty() {
            holdings.trashed.clone_from(facts.trashed(paths)?);
        }
        holdings.existing = Some(existing);
    }

    note_unmounted(stack, snapshot, &holdings, findings);
    note_trashed(stack, &holdings, findings);
    Ok(())
}

/// Reports the volumes that the stack's workloads give up.
fn note_unmounted(stack: &Stack, snapshot: &Snapshot, holdings: &Holdings, findings: &mut Findings) {
    let mut seen: BTreeSet<String> =
        stack.objects.iter().flat_map(|object| object.definition.named_volumes()).collect();
    for object in &stack.objects {
        let Some(old) = snapshot.find(object).map(|deployed| &deployed.definition) else { continue };
        for path in snapshot.data_of(old).into_iter().filter(|path| seen.insert(path.clone())) {
            if holdings.existing.as_ref().is_some_and(|existing| !existing.contains(&path)) {
                continue;
            }
            let until = if replica_of(&path).is_some() { " until the service is deleted" } else { "" };
            let mut text =
                format!("{} no longer mounts the volume {path}; its data stays there{until}", object.id);
            if let Some(new_name) = successor(&path, old, &object.definition) {
                text += &advise_on_successor(&path, &format!("/{new_name}"), holdings);
            }
            findings.notes.push(object.location.problem(text));
        }
    }
}

/// Reports a volume that leaves its image's data directory, as after a typo in its mount point or with the wrong `-f`
/// file. An empty anonymous volume would take its place.
pub fn check_mount_points(plan: &Plan, snapshot: &Snapshot, findings: &mut Findings) {
    let is_anonymous = |name: &str| replica_of(name).is_some();
    for (object, _) in plan.steps().filter(|(_, action)| action.replaces()) {
        let Some(old) = snapshot.find(object).map(|deployed| &deployed.definition) else { continue };
        for old_mount in old.volumes() {
            let Some(name) = old_mount.external_name().filter(|name| !is_anonymous(name)) else { continue };
            let is_displaced = object.definition.volumes().iter().any(|mount| {
                mount.container_path == old_mount.container_path
                    && mount.external_name().is_some_and(is_anonymous)
            });

            if is_displaced {
                let directory = old_mount.container_path.as_str();
                let text = format!(
                    "{} would find an empty volume at {directory}, where its image keeps its data; mount /{name} there, as before",
                    object.id
                );
                findings.add_loss(LossKind::Volume, format!("/{name}"), object.location.problem(text));
            }
        }
    }
}

/// A copy is advised only into a volume that is known to have had no data: a rename may be the undoing of another one.
fn advise_on_successor(old_path: &str, new_path: &str, holdings: &Holdings) -> String {
    let Some(existing) = &holdings.existing else { return String::new() };
    if existing.contains(new_path) {
        format!(". It now mounts {new_path}, which already exists and keeps its own data")
    } else if holdings.trashed.contains_key(new_path) {
        String::new()
    } else {
        format!(
            ". To carry it over, stop the service and run `tepui run --user=root -v {old_path}:/old:ro -v {new_path}:/new busybox cp \
             -a /old/. /new`, after emptying /new if the service has only initialized it"
        )
    }
}

/// Reports the new volumes that have a predecessor in the trash.
fn note_trashed(stack: &Stack, holdings: &Holdings, findings: &mut Findings) {
    let mut seen = BTreeSet::new();
    for object in &stack.objects {
        for path in object.definition.named_volumes() {
            let Some(TrashedCopy { id, host }) = holdings.trashed.get(&path) else { continue };
            // Anonymous volumes are meant to start over with their service.
            if replica_of(&path).is_some() || !seen.insert(path.clone()) {
                continue;
            }
            findings.notes.push(object.location.problem(format!(
                "the volume {path} starts anew, but an earlier copy is in the trash on {host}. To go back to that, stop \
                 its users, give up the new one with `tepui volume delete {path}`, and run `tepui volume restore {id}`"
            )));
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
    use compose::stack::{Condition, Need};
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{snapshot, stack};

    fn app(id: &str, volume: &str) -> Value {
        json!({"id": id, "instances": 1, "container": {"volumes": [{"external": {"name": volume}}]}})
    }

    #[test]
    fn a_renamed_service_never_runs_beside_its_predecessor() {
        let snapshot = snapshot(json!([app("/shop/db", "data"), app("/shop/old", "other")]));
        let mut plan = Plan { stack: stack(json!([app("/shop/pg", "data")])), ..Plan::default() };
        let leftovers: Vec<Key> = snapshot.objects.keys().cloned().collect();
        let mut findings = Findings::default();
        let stops = predecessors(&plan, &snapshot, &leftovers, true, &mut findings);
        assert_eq!(stops.iter().map(|old| old.stop.key.id.as_str()).collect::<Vec<_>>(), ["/shop/db"]);
        assert_eq!(findings.errors, []);
        assert!(predecessors(&plan, &snapshot, &leftovers, false, &mut findings).is_empty());
        assert_eq!(findings.errors.len(), 1);

        plan.skipped.insert("/shop/pg".to_owned());
        predecessors(&plan, &snapshot, &leftovers, false, &mut findings);
        assert_eq!(findings.errors.len(), 1, "a command that doesn't start it is harmless");
    }

    #[test]
    fn a_predecessor_stays_until_the_first_app_that_needs_its_volume() {
        let snapshot = snapshot(json!([app("/shop/web", "data")]));
        let mut stack = stack(json!([
            app("/shop/cache", "other"),
            app("/shop/front", "data"),
            app("/shop/jobs", "data")
        ]));
        let need = Need { id: "/shop/jobs".to_owned(), condition: Condition::Started, is_required: true };
        stack.needs.insert("/shop/front".to_owned(), vec![need]);
        let leftovers: Vec<Key> = snapshot.objects.keys().cloned().collect();
        let plan = Plan { stack, ..Plan::default() };
        let found = predecessors(&plan, &snapshot, &leftovers, true, &mut Findings::default());
        let [web] = &found[..] else { panic!("{found:?}") };
        assert_eq!((web.successor.as_str(), web.users.len()), ("/shop/jobs", 2));
    }

    #[test]
    fn only_a_rival_that_stays_is_reported() {
        let warning = |rival: &str| compose::Location::default().problem(rival);
        let mut findings = Findings::default();
        for rival in ["/web", "/web2"] {
            let meaning = serde_json::json!({"rival": {"app": "/a", "rival": rival, "conflict": "path:x/"}});
            let route_warnings = Some([("conflict".to_owned(), meaning)].into());
            let diff = client::Diff { route_warnings, ..client::Diff::default() };
            findings.add_scheduler_warning(warning(rival), &diff, "conflict");
        }

        drop_claim_warnings(&[Key::new(Kind::App, "/web")], &mut findings);
        assert_eq!(findings.warnings, [warning("/web2")]);
    }

    #[test]
    fn a_copy_is_advised_only_into_a_volume_without_a_past() {
        let notes = |existing: Option<&[&str]>, is_trashed: bool| {
            let mut holdings = Holdings {
                existing: existing.map(|paths| paths.iter().map(|path| (*path).to_owned()).collect()),
                ..Holdings::default()
            };
            if is_trashed {
                let copy = TrashedCopy { id: "abc".to_owned(), host: "a1".to_owned() };
                holdings.trashed.insert("/shop/new".to_owned(), copy);
            }
            let snapshot = snapshot(json!([app("/shop/db", "shop/old")]));
            let stack = stack(json!([app("/shop/db", "shop/new")]));
            let mut findings = Findings::default();
            note_unmounted(&stack, &snapshot, &holdings, &mut findings);
            note_trashed(&stack, &holdings, &mut findings);
            Vec::from_iter(findings.notes.into_iter().map(|note| note.message)).join("\n")
        };
        assert!(notes(Some(&["/shop/old"]), false).contains("-v /shop/old:/old:ro -v /shop/new:/new"));
        for (text, expected) in [
            (notes(Some(&["/shop/old", "/shop/new"]), false), "/shop/new, which already exists"),
            (notes(Some(&["/shop/old"]), true), "`tepui volume restore abc`"),
            (notes(None, false), "its data stays there"),
        ] {
            assert!(text.contains(expected) && !text.contains("tepui run"), "{text}");
        }
        assert_eq!(notes(Some(&[]), false), "");
    }

    #[test]
    fn a_renamed_volume_is_reported() {
        let snapshot = snapshot(json!([app("/shop/db", "data"), app("/shop/web", "files")]));
        let stack = stack(json!([app("/shop/db", "new"), app("/shop/web", "files")]));
        let mut findings = Findings::default();
        note_unmounted(&stack, &snapshot, &Holdings::default(), &mut findings);
        let [note] = &findings.notes[..] else { panic!("{findings:?}") };
        assert_eq!(note.message, "/shop/db no longer mounts the volume /shop/data; its data stays there");
    }
}
