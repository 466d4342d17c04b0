//! Finds the images of the servers' registry that are in use. It reads the schedulers' stores instead of their APIs, so
//! a scheduler that is down or starting hides nothing.

use client::{AgentList, Master, TaskList, TaskListWithJson};
use coordination::StoreContents;
use image_registry::{Scope, Uses};
use marathon::logic::{RecordChange, StoredState};

/// None unless all uses are known.
pub(crate) async fn find(
    scope: Scope,
    marathon: &StoreContents,
    chronos: &StoreContents,
    master: &Master,
) -> Option<Uses> {
    let mut uses = Uses::default();
    chronos.records.values().for_each(|record| uses.scan("a job", record));
    if scope == Scope::Active {
        scan_current_versions(marathon, &mut uses)?;
    } else {
        marathon.records.values().for_each(|record| uses.scan("an app", record));
        // After a failover, the tasks of agents that aren't back are unknown.
        if !master.get::<AgentList>("/slaves").await.ok()?.recovered_slaves.is_empty() {
            return None;
        }
        uses.scan("a stack", &serde_json::to_vec(&master.find_stacks("").await.ok()?).ok()?);
    }
    let list: TaskListWithJson = master.get(TaskList::PATH).await.ok()?;
    for task in list.tasks.iter().filter(|task| !task.is_terminal()) {
        uses.scan("a task", task.json["container"].to_string().as_bytes());
    }
    Some(uses)
}

/// These include the versions to which running deployments may roll back.
fn scan_current_versions(marathon: &StoreContents, uses: &mut Uses) -> Option<()> {
    let records = marathon.records.iter().map(|(key, content)| (key.as_str(), content.as_slice()));
    for (id, app) in StoredState::read(marathon.epoch, records).ok()?.apps {
        let earlier = app
            .rollout
            .into_iter()
            .flat_map(|rollout| [rollout.previous, rollout.replaced.and_then(|replaced| replaced.goal)]);
        for goal in earlier.chain([app.desired, app.active]).flatten() {
            let key = RecordChange::Spec(id.clone(), goal.config, None).key();
            uses.scan(&format!("the app {id}"), marathon.records.get(&key)?);
        }
    }
    Some(())
}
