//! Chooses the agents on which `tepui compose pull` fetches the image of a service that doesn't run.

use std::collections::{BTreeMap, BTreeSet};

use api::definition::{Definition, Volume};
use client::{Agent, Master, Optional as _};
use compose::Project;
use compose::translate::{self, ids};
use stack::logic::volumes::records::Records;

use super::project::Scope;
use super::services::{Services, job_name};

/// The ids of the agents on which each service can run, by its name. Empty if the user may not list the agents.
pub(super) async fn by_service(
    master: &Master,
    project: &Project,
    scope: &Scope,
    deployed: &Services,
) -> anyhow::Result<BTreeMap<String, BTreeSet<String>>> {
    let agents = master.agents().await.if_available()?.unwrap_or_default();
    // Without the volumes, more agents pull an image than need it.
    let records = client::decoration(Records::fetch(master).await);
    let copies = records.iter().flat_map(Records::all).filter(|record| !record.is_lost());
    let mut holders = Holders::new();
    for record in copies {
        holders.entry(record.path.clone()).or_default().insert(record.agent_id.clone());
    }

    let stack = translate::draft(project, &translate::Options::default());
    let mut result = BTreeMap::new();
    for name in project.services.keys() {
        let [app_id, job_id] = ids(&scope.stack, name);
        // Only a deployed definition has the pin to an agent.
        let app = deployed.apps.iter().find(|app| app.id == app_id).map(|app| Definition::of_app(&app.json));
        let job = deployed.jobs.iter().find(|job| job_name(job) == job_id).map(Definition::of_job);
        let drafted = stack.objects.iter().find(|object| object.id == app_id || object.id == job_id);
        if let Some(definition) = app.as_ref().or(job.as_ref()).or(drafted.map(|object| &object.definition)) {
            result.insert(name.clone(), eligible(definition, &agents, &holders));
        }
    }
    Ok(result)
}

/// The ids of the agents that have a volume, by its path.
type Holders = BTreeMap<String, BTreeSet<String>>;

/// The ids of the active agents that meet a definition's constraints, and have those of its volumes that exist.
fn eligible(definition: &Definition, agents: &[Agent], holders: &Holders) -> BTreeSet<String> {
    let has_volume = |agent: &Agent, volume: &Volume| {
        let Some(name) = volume.external_name() else { return true };
        volume.external.get().is_some_and(api::definition::External::is_provisional)
            || holders.get(&format!("/{name}")).is_none_or(|agent_ids| agent_ids.contains(&agent.id))
    };
    let is_eligible = |agent: &&Agent| {
        agent.active
            && agent.meets_all(definition.constraints())
            && definition.volumes().iter().all(|volume| has_volume(agent, volume))
    };
    agents.iter().filter(is_eligible).map(|agent| agent.id.clone()).collect()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn constraints_and_existing_volumes_rule_agents_out() {
        let agent = |id: &str| json!({"id": id, "hostname": id, "active": id != "away"});
        let agents: Vec<Agent> = client::view(&json!([agent("a"), agent("b"), agent("away")]));
        let holders = Holders::from([("/shop/data".to_owned(), ["a".to_owned()].into())]);
        let mounting = |name: &str| {
            let external = json!({"name": name, "provider": "local", "options": {"create": "false"}});
            json!({"container": {"volumes": [{"containerPath": "/data", "external": external}]}})
        };
        for (app, expected) in [
            (json!({}), "a b"),
            (json!({"constraints": [["hostname", "IS", "b"]]}), "b"),
            (mounting("shop/data"), "a"),
            (mounting("shop/new"), "a b"),
        ] {
            let agent_ids = eligible(&Definition::of_app(&app), &agents, &holders);
            assert_eq!(Vec::from_iter(agent_ids).join(" "), expected, "{app}");
        }
    }
}
