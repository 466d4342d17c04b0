//! `up --renew_anon_volumes`: finds the anonymous volumes that go to the trash, and who must stop for that. No I/O.

use compose::Project;
use compose::stack::Kind;
use compose::translate::ids;
use model::replicas::is_of_app;

use crate::logic::placement::PlacedVolume;
use crate::logic::planner::facts::Facts;
use crate::logic::planner::findings::Findings;
use crate::logic::planner::plan::Plan;
use crate::logic::planner::removal::Stop;
use crate::logic::planner::services::ServiceSelection;
use crate::logic::planner::snapshot::Key;

#[derive(Debug, Default)]
pub struct Renewal {
    pub volumes: Vec<PlacedVolume>,
    /// The apps that mount them. The plan starts each again.
    pub users: Vec<Stop>,
}

/// Finds the volumes of the recreated services. Reports those that can't be renewed.
pub fn find(
    facts: &Facts,
    plan: &Plan,
    project: &Project,
    selection: &ServiceSelection,
    findings: &mut Findings,
) -> Renewal {
    let mut renewal = Renewal::default();
    if !selection.renew_volumes {
        return renewal;
    }

    for (name, node) in project.services.iter().filter(|(name, _)| selection.recreates(name)) {
        let [app, _] = ids(&plan.stack.name, name);
        for record in facts.records.all().filter(|record| is_of_app(&record.path, &app) && !record.is_lost())
        {
            let mut holders = facts.agents.iter().filter(|state| state.has_volume(&record.path));
            if let Some(state) = holders.find(|state| state.agent.id == record.agent_id) {
                renewal.volumes.push(PlacedVolume::new(&record.path, state));
            } else {
                let why = format!("{} can't be renewed, because {} is unreachable", record.path, record.host);
                findings.errors.push(node.at.problem(why));
            }
        }
    }

    for (object, action) in plan.steps().filter(|(object, _)| object.kind == Kind::App) {
        let Some(deployed) = facts.snapshot.find(object).filter(|deployed| !deployed.is_stopped()) else {
            continue;
        };
        let mounted = deployed.definition.named_volumes();
        let Some(volume) = renewal.volumes.iter().find(|volume| mounted.contains(&volume.path)) else {
            continue;
        };

        if action.replaces() {
            renewal.users.push(Stop::of(&Key::of(object), &facts.snapshot));
        } else {
            let why =
                format!("{} can't be renewed while {} mounts it; name that too", volume.path, object.id);
            findings.errors.push(object.location.problem(why));
        }
    }
    renewal
}
