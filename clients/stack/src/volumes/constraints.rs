//! Decides whether a workload's constraints let it follow its volumes to an agent. No I/O.

use anyhow::ensure;
use api::constraints::pinned_host;
use api::definition::Definition;
use api::labels::PROJECT_PATHS_LABEL;
use client::Agent;
use client::text::visible;
use model::services::STACK_LABEL;

use crate::progress;

pub fn note_pin(workload: &str, host: &str) {
    progress::note(visible(&format!(
        "{workload}: now pinned to {host}; if its file names the old host, change that too"
    )));
}

/// Requires that an app or a job can run on an agent once it is repinned.
pub fn check(definition: &Definition, agent: &Agent) -> anyhow::Result<()> {
    let name = visible(definition.id());
    let stack = visible(definition.label(STACK_LABEL).unwrap_or("STACK"));
    ensure!(
        definition.label(PROJECT_PATHS_LABEL).is_none()
            || definition.pinned_host().is_none_or(|host| host == agent.hostname),
        "{name} mounts its project in place, which doesn't move; run `tepui compose -p {stack} stop` and remove the pin \
         first (for an app, `tepui app update {name} --constraint=`). Afterwards move the project to {}, and run `tepui \
         compose -p {stack} up -d --in_place --adopt` there",
        visible(&agent.hostname)
    );

    for constraint in definition.constraints() {
        match pinned_host(std::slice::from_ref(constraint)) {
            Some(host) => ensure!(
                host == agent.hostname || !definition.writes_to_host(),
                "{name} is pinned to {host} and writes to a host path, which doesn't move; save or give up the data there, \
                 and remove the pin first (for an app, `tepui app update {name} --constraint=` removes all constraints)"
            ),
            None => ensure!(
                agent.meets(constraint),
                "{name} has the constraint {}, which excludes {}; change it first, or choose another agent",
                visible(&constraint.join(":")),
                visible(&agent.hostname)
            ),
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn other_constraints_and_host_paths_keep_a_workload_in_place() {
        let agent: Agent = client::view(&json!({"hostname": "a2", "attributes": {"rack": "r2"}}));
        let follows = |constraint: &str, mode: &str| {
            let container = json!({"volumes": [{"hostPath": "/srv", "mode": mode}]});
            let app = json!({"constraints": [Vec::from_iter(constraint.split(' '))], "container": container});
            check(&Definition::of_app(&app), &agent).is_ok()
        };
        assert!(
            ["hostname IS a1", "rack LIKE r[12]", "ssd UNLIKE no"]
                .iter()
                .all(|constraint| follows(constraint, "RO"))
        );
        assert!(
            !["hostname IS a1", "rack IS r1", "hostname UNLIKE a."]
                .iter()
                .any(|constraint| follows(constraint, "RW"))
        );
    }
}
