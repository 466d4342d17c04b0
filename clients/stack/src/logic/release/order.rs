//! Stores what the services of a release wait for, and derives that for a release that has only phases.

use std::collections::BTreeMap;

use compose::stack::{Condition, Kind, Need, Stack};
use serde::{Deserialize, Serialize};

use super::format::StoredObject;

/// A [`Need`].
#[derive(Clone, PartialEq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct StoredNeed {
    id: String,
    is_ready: bool,
    is_optional: bool,
}

/// Gives the objects their needs, and the phases that have the same order. One that isn't in the files comes last.
pub(super) fn store(stack: &Stack, objects: &mut [StoredObject]) {
    let mut ids: Vec<&String> = stack.needs.keys().collect();
    ids.sort_by_cached_key(|id| stack.prerequisites(id).len());
    let is_job = |id: &String| stack.objects.iter().any(|job| job.kind == Kind::Job && job.id == *id);

    let mut phases = BTreeMap::<&String, usize>::new();
    for id in ids {
        let after = |need: &Need| phases.get(&need.id).unwrap_or(&0) + usize::from(is_job(&need.id));
        let phase = stack.needs[id].iter().map(after).max().unwrap_or_default();
        phases.insert(id, phase);
    }

    let last_phase = phases.values().max().copied().unwrap_or_default();
    for StoredObject { id, traits, .. } in objects.iter_mut().filter(|object| object.kind != Kind::Network) {
        traits.phase = phases.get(&*id).copied().unwrap_or(last_phase);
        let Some(needs) = stack.needs.get(id) else { continue };

        let healthy = needs.iter().filter(|need| need.condition == Condition::Ready && !is_job(&need.id));
        traits.awaited_health = healthy.map(|need| need.id.clone()).collect();
        let stored = needs.iter().map(|need| StoredNeed {
            id: need.id.clone(),
            is_ready: need.condition == Condition::Ready,
            is_optional: !need.is_required,
        });
        traits.needs = Some(stored.collect());
    }
}

/// The [`Stack::needs`] of a Compose project's release.
pub(super) fn restore(objects: &[StoredObject]) -> BTreeMap<String, Vec<Need>> {
    let needs_of = |object: &StoredObject| match &object.traits.needs {
        Some(needs) => {
            needs.iter().map(|stored| need(&stored.id, stored.is_ready, !stored.is_optional)).collect()
        }
        None => needs_of_phase(object, objects),
    };
    objects.iter().map(|object| (object.id.clone(), needs_of(object))).collect()
}

fn need(id: &str, is_ready: bool, is_required: bool) -> Need {
    Need {
        id: id.to_owned(),
        condition: if is_ready { Condition::Ready } else { Condition::Started },
        is_required,
    }
}

/// An app waits for its dependencies, and a one-shot job for the apps up to its phase. Both wait for earlier jobs.
fn needs_of_phase(object: &StoredObject, objects: &[StoredObject]) -> Vec<Need> {
    let traits = &object.traits;
    if object.kind != Kind::App && !traits.one_shot {
        return Vec::new();
    }

    let definition = object.typed();
    let dependencies = definition.app().map_or(&[][..], |app| app.dependencies.items());
    let mut needs = Vec::new();
    for other in objects {
        let is_earlier_app = traits.one_shot && other.kind == Kind::App && other.traits.phase <= traits.phase;
        if other.traits.one_shot && other.traits.phase < traits.phase {
            needs.push(need(&other.id, true, true));
        } else if is_earlier_app || dependencies.contains(&other.id) {
            needs.push(need(&other.id, traits.awaited_health.contains(&other.id), true));
        }
    }
    needs
}
