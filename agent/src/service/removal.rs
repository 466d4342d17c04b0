//! Stops the containers of a host that was removed from its cluster. It needs only the runtime directory, so it also
//! works if the disk with the checkpoints has failed.

use std::time::Duration;

use runtime::protocol::Command;
use runtime::{ContainerId, KeeperHandle, wait_until};

use super::{host, isolate};
use crate::AgentError;
use crate::config::Config;

const GRACE_MS: u64 = 10_000;

/// Kills and destroys all containers, and returns whether all of them are gone. The agent must have stopped. Blocks.
pub fn stop_containers(config: &Config) -> Result<bool, AgentError> {
    let _lock = host::lock_runtime_dir(&config.runtime_dir)?;
    let runtime = isolate::runtime(config)?;
    let containers = runtime.containers();
    // Without a keeper, the cleanup below kills what is left.
    let connect = |id: &ContainerId| Some(KeeperHandle::new(id.clone(), runtime.connect(id).ok()?));
    // A keeper ignores the commands of a client that has hung up, so these stay open.
    let mut keepers: Vec<KeeperHandle> = containers.iter().filter_map(connect).collect();
    for keeper in &mut keepers {
        let _ = keeper.send(&Command::Kill { grace_ms: Some(GRACE_MS), why: None });
    }
    let has_exited = |id: &ContainerId| runtime.outcome(id).is_some() || !runtime.has_keeper(id);
    wait_until(Duration::from_millis(GRACE_MS), || containers.iter().all(has_exited).then_some(()));
    for id in &containers {
        if let Err(error) = runtime.destroy(id) {
            tracing::warn!(container = %id, "{}", model::error_chain(&error));
        }
    }
    let is_gone =
        |id: &ContainerId| !runtime.has_keeper(id) && runtime.processes(id).unwrap_or_default().is_empty();
    Ok(containers.iter().all(is_gone))
}
