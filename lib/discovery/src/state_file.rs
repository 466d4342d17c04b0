//! Saves the tables in a file, so that a process that restarts while no master leads serves the last known endpoints.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use atomic_file::AtomicFile;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::logic::{Directory, Event, Snapshot};

/// Shortest time between two writes.
const MIN_WRITE_INTERVAL: Duration = Duration::from_secs(1);
/// Longest pause after a write. A write that would need more has met a stalled disk, not large tables.
const MAX_WRITE_INTERVAL: Duration = Duration::from_secs(10);
/// Within those bounds, the pause after a write is this many times as long as the write.
const PAUSE_FACTOR: u32 = 20;

#[derive(Serialize, Deserialize)]
struct Saved {
    leader: SocketAddr,
    state: Snapshot,
    virtual_addresses: BTreeMap<String, IpAddr>,
}

/// The events that restore the saved tables. The file is only a cache, so a missing or damaged one yields none.
pub fn load(path: &Path) -> Vec<Event> {
    match fs::read(path).and_then(|content| Ok(serde_json::from_slice::<Saved>(&content)?)) {
        Ok(Saved { leader, state, virtual_addresses }) => {
            tracing::info!(
                tasks = state.tasks.len(),
                "serving the tasks in --state_file until a master answers"
            );
            vec![
                Event::Subscribed { leader, state: Box::new(state) },
                Event::VirtualAddresses(virtual_addresses),
            ]
        }
        Err(error) => {
            if error.kind() != io::ErrorKind::NotFound {
                tracing::warn!(path = %path.display(), %error, "failed to read --state_file; waiting for a master");
            }
            Vec::new()
        }
    }
}

/// Saves the tables of `source` after each change, until its sender is dropped.
pub async fn keep_saved<T: Send + Sync>(
    path: PathBuf,
    mut source: watch::Receiver<T>,
    tables: fn(&T) -> &Directory,
) {
    let mut has_failed = false;
    while source.changed().await.is_ok() {
        let directory = tables(&source.borrow_and_update()).clone();
        let started = Instant::now();
        let target = path.clone();
        let Ok(result) = background::spawn_blocking(move || save(&target, &directory)).await else { return };
        if let Err(error) = &result {
            if !has_failed {
                tracing::warn!(path = %path.display(), %error, "failed to write --state_file; retrying");
            }
            // Makes the loop run again after the pause, even without a new change.
            source.mark_changed();
        }
        has_failed = result.is_err();
        tokio::time::sleep(pause_after(started.elapsed())).await;
    }
}

fn pause_after(write_time: Duration) -> Duration {
    (write_time * PAUSE_FACTOR).clamp(MIN_WRITE_INTERVAL, MAX_WRITE_INTERVAL)
}

/// Writes the tables, unless no master has sent its state yet.
fn save(path: &Path, directory: &Directory) -> io::Result<()> {
    let Some(leader) = directory.leader() else { return Ok(()) };
    let state = Snapshot {
        agents: directory.agents().map(|(id, agent)| (id.clone(), *agent)).collect(),
        frameworks: directory.frameworks().map(|(id, framework)| (id.clone(), framework.clone())).collect(),
        tasks: directory.tasks().map(|(key, task)| (key.clone(), task.clone())).collect(),
        ..Snapshot::default()
    };
    let saved = Saved { leader, state, virtual_addresses: directory.virtual_addresses().clone() };
    // Labels may contain password hashes, so the file must stay private.
    AtomicFile::new(path).via(path.with_added_extension("new")).write(&serde_json::to_vec(&saved)?)
}

#[cfg(test)]
mod tests {
    use model::endpoints::{Endpoint, EndpointStatus};
    use model::resources::Ranges;

    use super::*;
    use crate::logic::{State, Task};

    #[test]
    fn a_stalled_write_does_not_delay_the_next_one_for_long() {
        let pauses = [1, 200, 60_000].map(|millis| pause_after(Duration::from_millis(millis)).as_secs());
        assert_eq!(pauses, [1, 4, 10]);
    }

    #[test]
    fn endpoints_survive_a_restart() {
        let task = Task {
            name: "web".to_owned(),
            agent: "A".into(),
            published: Some(Endpoint {
                serves_reads: false,
                status: EndpointStatus::Ready,
                host: [10, 0, 0, 1].into(),
                is_assumed: false,
            }),
            is_running: true,
            is_ending: false,
            requests_host_network: false,
            is_healthy: None,
            host_ports: Ranges::one(31_000, 31_001),
            discovery: None,
            addresses: Default::default(),
            labels: [("HAPROXY_0_VHOST".to_owned(), "shop.example".to_owned())].into(),
        };
        let snapshot = Snapshot { tasks: vec![(("F".into(), "T".into()), task)], ..Snapshot::default() };
        let mut before = State::default();
        let leader = ([10, 0, 0, 9], 5050).into();
        before.step(model::Instant::ZERO, Event::Subscribed { leader, state: Box::new(snapshot) });
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("state.json");
        assert!(load(&path).is_empty());
        save(&path, before.directory()).unwrap();
        let mut after = State::default();
        load(&path).into_iter().for_each(|event| after.step(model::Instant::ZERO, event));
        assert!(after.directory().is_known() && after.directory().tasks().eq(before.directory().tasks()));
        fs::write(&path, "{").unwrap();
        assert!(load(&path).is_empty());
    }
}
