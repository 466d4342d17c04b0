//! Checks that the replicas of a stack can get [their own volumes](model::replicas), which Marathon places.

use api::Count;
use compose::stack::{Object, Stack};
use model::replicas::{mounted_volume, replica_of};
use model::volumes::{Obstacle, VolumeMap, VolumeRecord};

use crate::logic::planner::agents::AgentState;
use crate::logic::planner::findings::Findings;
use crate::logic::planner::snapshot::Snapshot;

/// The recorded volumes that an app's replicas would mount.
pub fn in_use(app: &Object, map: &VolumeMap) -> Vec<String> {
    let count = app.definition.count().number().unwrap_or(1);
    let first_paths = app.definition.named_volumes();
    let is_used = |path: &&String| {
        replica_of(path).is_some_and(|number| {
            number <= count
                && first_paths.iter().any(|first| mounted_volume(first, &app.id, number) == **path)
        })
    };
    map.paths.keys().filter(is_used).cloned().collect()
}

/// Reports the volumes that are missing or unreachable. Returns those that `force` gives up, and takes them off the map.
pub fn check(
    stack: &Stack,
    snapshot: &Snapshot,
    agents: &[AgentState],
    map: &mut VolumeMap,
    force: bool,
    findings: &mut Findings,
) -> Vec<VolumeRecord> {
    let is_usable = |copy: &VolumeRecord| {
        agents.iter().any(|state| state.agent.id == copy.agent_id && state.has_volume(&copy.path))
    };

    let mut given_up = Vec::new();
    for app in stack.objects.iter().filter(|app| app.definition.count() != Count::All) {
        let is_deployed = snapshot.find(app).is_some();
        for path in in_use(app, map) {
            let copies = map.copies(&path).to_vec();
            // Prefers a copy that isn't lost.
            let Some(copy) = copies.iter().min_by_key(|copy| copy.is_lost()) else { continue };
            if copies.iter().any(is_usable) {
                continue;
            }

            if force && (copy.is_lost() || !is_deployed) {
                given_up.extend(copies);
                map.set(path, Vec::new());
            } else if copy.is_lost() {
                findings
                    .errors
                    .push(app.location.problem(Obstacle::Lost(Box::new(copy.clone())).to_string()));
            } else {
                let host = &copy.host;
                let remedy = if is_deployed {
                    format!(
                        "{} may still run there, so --force starts it with an empty one only after `tepui agents \
                         remove {host} --force`",
                        app.id
                    )
                } else {
                    format!("{} waits for it, unless --force gives it an empty one", app.id)
                };
                let list = if force { &mut findings.errors } else { &mut findings.notes };
                list.push(
                    app.location
                        .problem(format!("the volume {path} is on {host}, which is unreachable; {remedy}")),
                );
            }
        }
    }
    given_up
}

#[cfg(test)]
mod tests {
    use model::volumes::{MapContext, Presence};
    use serde_json::{Value, json};

    use super::*;
    use crate::fixtures::{snapshot, stack};

    #[test]
    fn force_gives_up_only_volumes_that_no_instance_can_be_using() {
        let mount = json!({"external": {"name": "shop/anon.db_data.1"}});
        let apps = json!([{"id": "/shop/db", "instances": 2, "container": {"volumes": [mount]}}]);
        let outcome = |state: Presence, deployed: &Value, force| {
            let records = [2, 3].map(|number| VolumeRecord {
                path: format!("/shop/anon.db_data.{number}"),
                state,
                ..VolumeRecord::default()
            });
            let mut map = VolumeMap::of(records, MapContext::default());
            let mut findings = Findings::default();
            let given_up =
                check(&stack(apps.clone()), &snapshot(deployed.clone()), &[], &mut map, force, &mut findings);
            [given_up.len(), findings.errors.len(), findings.notes.len()]
        };
        assert_eq!(outcome(Presence::Stranded, &apps, false), [0, 1, 0]);
        assert_eq!(outcome(Presence::Stranded, &apps, true), [1, 0, 0]);
        assert_eq!(outcome(Presence::Present, &apps, false), [0, 0, 1]);
        assert_eq!(outcome(Presence::Present, &apps, true), [0, 1, 0]);
        assert_eq!(outcome(Presence::Present, &json!([]), true), [1, 0, 0]);
    }
}
