//! Decides whether the containers of a Compose stack have `/.dockerenv`. No I/O.
//!
//! Some programs choose their data directory by that file, so it must neither appear nor vanish under existing data. A
//! stack gets it only if it is new, and its record keeps the choice. A service's own label wins.

use std::collections::BTreeSet;

use api::labels::DOCKERENV_LABEL;
use compose::stack::{Kind, Stack};
use model::stacks::{DOCKERENV_KEY, StackRecord, StackSettings};
use model::volumes::{VolumeList, VolumeRecord};

use crate::logic::planner::snapshot::{Key, Snapshot};

/// Whether the record shows no earlier deployment, and all volumes are known.
pub fn may_introduce(record: &StackRecord, volumes: &VolumeList) -> bool {
    record.last_result.is_none()
        && !record.settings.outlasts_stack()
        && volumes.unlisted.is_empty()
        && !volumes.awaits_scan
}

/// The volumes whose data is taken to be Docker's: those that were imported for a project in place, and never mounted.
pub fn imported<'a>(
    settings: &StackSettings,
    volumes: impl Iterator<Item = &'a VolumeRecord>,
) -> BTreeSet<String> {
    if crate::logic::files::in_place::stored(settings).is_none() {
        return BTreeSet::new();
    }

    let unused = volumes.filter(|volume| volume.is_restored && volume.workloads.is_empty());
    unused.map(|volume| volume.path.clone()).collect()
}

/// Labels the apps and jobs according to the choice in `settings`, which it makes first if there is none.
pub fn apply(
    stack: &mut Stack,
    settings: &mut StackSettings,
    snapshot: &Snapshot,
    imported: &BTreeSet<String>,
    may_introduce: bool,
) {
    let choice = settings.legacy.entry(DOCKERENV_KEY.to_owned());
    let choice = choice.or_insert_with(|| choose(stack, snapshot, imported, may_introduce).to_string());
    if choice.as_str() != "true" {
        return;
    }

    for object in &mut stack.objects {
        if object.kind != Kind::Network && object.definition.label(DOCKERENV_LABEL).is_none() {
            object.definition.set_label(DOCKERENV_LABEL, "true");
        }
    }
}

fn choose(stack: &Stack, snapshot: &Snapshot, imported: &BTreeSet<String>, may_introduce: bool) -> bool {
    // These include the workloads that the stack adopts.
    let keys = snapshot.owned_by(&stack.name).cloned().chain(stack.objects.iter().map(Key::of));
    let workloads = keys.filter(|key| key.kind != Kind::Network);
    let deployed: Vec<_> = workloads.filter_map(|key| snapshot.objects.get(&key)).collect();
    if !deployed.is_empty() {
        return deployed.iter().all(|workload| workload.definition.label(DOCKERENV_LABEL) == Some("true"));
    }

    let directory = format!("/{}", stack.name);
    let mounted: Vec<String> =
        stack.objects.iter().flat_map(|object| object.definition.named_volumes()).collect();
    let has_volume = snapshot.volumes.iter().filter(|path| !imported.contains(*path)).any(|path| {
        mounted.contains(path) || path.rsplit_once('/').is_some_and(|(parent, _)| parent == directory)
    });
    may_introduce && !has_volume
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::fixtures::{snapshot, stack};

    /// Whether the apps and the job of a stack get the file.
    fn has_file(settings: &mut StackSettings, cluster: &Snapshot, may_introduce: bool) -> bool {
        let volume =
            json!({"containerPath": "/files", "mode": "RW", "external": {"name": "/shop/deep/files"}});
        let mut shop = stack(json!([
            {"id": "/shop/web"},
            {"name": "shop-setup", "schedule": "R0//P1D", "command": "true"},
            {"id": "/shop/deep/tool", "container": {"volumes": [volume]}},
        ]));
        apply(&mut shop, settings, cluster, &["/shop/imported".to_owned()].into(), may_introduce);

        let [app, job] = [0, 1].map(|index| shop.objects[index].definition.label(DOCKERENV_LABEL));
        assert_eq!(app, job);
        app == Some("true")
    }

    fn with_volume(path: &str) -> Snapshot {
        Snapshot { volumes: [path.to_owned()].into(), ..Snapshot::default() }
    }

    #[test]
    fn the_first_choice_follows_existing_workloads_and_volumes_and_then_stays() {
        let labels = json!({DOCKERENV_LABEL: "true"});
        for (cluster, may_introduce, expected) in [
            (Snapshot::default(), true, true),
            (Snapshot::default(), false, false),
            (with_volume("/shopping/data"), true, true),
            (with_volume("/shop/imported"), true, true),
            (with_volume("/shop/unmounted"), true, false),
            (with_volume("/shop/deep/files"), true, false),
            (snapshot(json!([{"id": "/shop/renamed"}])), true, false),
            (snapshot(json!([{"id": "/shop/web", "labels": {}}])), true, false),
            (snapshot(json!([{"id": "/shop/web", "labels": labels}])), false, true),
            (snapshot(json!([{"id": "/shop/web", "labels": labels}, {"id": "/shop/db"}])), true, false),
        ] {
            let settings = &mut StackSettings::default();
            assert_eq!(has_file(settings, &cluster, may_introduce), expected, "{cluster:?}");
            assert_eq!(has_file(settings, &Snapshot::default(), true), expected, "{cluster:?}");
            assert_eq!(has_file(settings, &with_volume("/shop/data"), false), expected, "{cluster:?}");
        }
    }

    #[test]
    fn the_label_of_a_service_wins() {
        for (value, may_introduce) in [("false", true), ("true", false)] {
            let mut shop = stack(json!([{"id": "/shop/web", "labels": {DOCKERENV_LABEL: value}}]));
            apply(
                &mut shop,
                &mut StackSettings::default(),
                &Snapshot::default(),
                &BTreeSet::new(),
                may_introduce,
            );
            assert_eq!(shop.objects[0].definition.label(DOCKERENV_LABEL), Some(value));
        }
    }

    #[test]
    fn an_earlier_record_or_unknown_volumes_rule_the_file_out() {
        for (record, volumes, expected) in [
            (json!({"lease": {}, "settings": {"pulled": ["db"]}}), json!({}), true),
            (json!({"last_result": {}}), json!({}), false),
            (json!({"settings": {"hosts": {"/srv": "a1"}}}), json!({}), false),
            (json!({"settings": {"images": {"/shop/db": "db"}}}), json!({}), false),
            (json!({}), json!({"unlisted": {"S1": "a1"}}), false),
            (json!({}), json!({"awaits_scan": true}), false),
        ] {
            let record: StackRecord = serde_json::from_value(record).unwrap();
            let volumes: VolumeList = serde_json::from_value(volumes).unwrap();
            assert_eq!(may_introduce(&record, &volumes), expected, "{record:?} {volumes:?}");
        }
    }
}
