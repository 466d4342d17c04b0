//! Detects replicas on the host's network that compete for a port.
//!
//! Their ports are unknown to the cluster, so a clash shows only when the second replica on a host exits. Its sibling
//! even answers its health check until then.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use anyhow::bail;
use api::PathId;
use api::definition::Network;
use client::text::visible;
use client::{App, Failure, Marathon};
use compose::stack::{Object, Stack};
use tokio::time::Instant;

use crate::read::failed_output;
use crate::read::feed::Feed;

/// How long new replicas that share a host are watched. Servers open their ports early.
const WATCH_TIME: Duration = Duration::from_secs(5);

fn has_replicas_on_host_network(object: &Object) -> bool {
    let definition = &object.definition;
    definition.label(api::labels::STACK_FORMAT_LABEL).is_some()
        && definition.count().number().is_some_and(|count| count > 1)
        && definition.networks().iter().any(Network::is_host)
}

fn shares_host(app: &App) -> bool {
    let agents: BTreeSet<&String> = app.tasks.iter().map(|task| &task.slave_id).collect();
    agents.len() < app.tasks.len()
}

/// The exit of a replica after the time `since`, on a host where another one runs.
fn find_clash<'a>(app: &'a App, since: &str) -> Option<&'a Failure> {
    let failure = app.failure_since(since)?;
    let has_sibling = app.tasks.iter().any(|task| task.is_running() && task.slave_id == failure.slave_id);
    (failure.state == "TASK_FAILED" && app.is_current(&failure.version) && has_sibling).then_some(failure)
}

/// Fails if a replica exits beside another one. It watches the `started` apps, which have the versions of their changes,
/// and those of `apps` that have crashed before. The `early` ones may exit until their dependencies are ready.
pub async fn watch_replicas(
    marathon: &Marathon,
    stack: &Stack,
    apps: &[App],
    started: &BTreeMap<String, Option<String>>,
    early: &[PathId],
) -> anyhow::Result<()> {
    let mut versions = BTreeMap::new();
    for object in stack.objects.iter().filter(|object| has_replicas_on_host_network(object)) {
        let has_exited = apps.iter().any(|app| app.id == object.id && app.progress.has_exited);
        if (has_exited || started.contains_key(&object.id)) && !early.contains(&PathId::new(&object.id)) {
            versions.insert(&object.id, started.get(&object.id).cloned().flatten());
        }
    }

    let mut feed = Feed::new(marathon, &stack.name);
    let began = Instant::now();
    let mut is_shared = !versions.is_empty();
    while is_shared && began.elapsed() < WATCH_TIME {
        is_shared = false;
        for app in feed.next().await?.apps {
            let Some(version) = versions.get_mut(&app.id) else { continue };
            let since = version.get_or_insert_with(|| {
                app.last_task_failure.as_ref().map(|failure| failure.timestamp.clone()).unwrap_or_default()
            });
            if let Some(failure) = find_clash(&app, since) {
                Box::pin(failed_output::report_failed(marathon, &app, since)).await;
                bail!(visible(&format!(
                    "{0}: a replica has exited beside another one on {1}. With network_mode: host they can't listen on \
                     the same port; reduce the replicas, or publish the port instead. See `tepui app logs {0}`",
                    app.id, failure.host
                )));
            }
            // A replica that is still missing may be launched beside another one.
            is_shared |= shares_host(&app) || app.lacks_instances();
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;

    #[test]
    fn only_a_new_exit_beside_a_running_replica_is_a_clash() {
        let app: App = view(&json!({
            "tasks": [{"slaveId": "a1", "state": "TASK_RUNNING"}],
            "lastTaskFailure": {"slaveId": "a1", "state": "TASK_FAILED", "timestamp": "2"},
        }));
        assert!(find_clash(&app, "1").is_some() && find_clash(&app, "3").is_none());
        let mut alone = app;
        alone.tasks.clear();
        assert!(find_clash(&alone, "1").is_none());
    }
}
