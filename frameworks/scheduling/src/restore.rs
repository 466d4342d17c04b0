//! The record that marks a scheduler's store as restored from a backup. Such a store lacks the tasks that were
//! launched after the backup, so a missing record is no reason to kill a task of an earlier epoch.

use std::sync::Arc;
use std::time::Duration;

use model::volumes::{Demand, VolumeMap};
use model::{Resources, TaskId, Timestamp};
use prost::Message as _;
use serde::{Deserialize, Serialize};
use wire::{link, v1};

use crate::offer::{Agent, read_agent};

/// Time for agents to find the restored master. They try every few seconds.
const RETURN_TIME: Duration = Duration::from_secs(10);

#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RestorePoint {
    /// Higher than the epochs of all leaders before the restore, and lower than those after it.
    pub epoch: u64,
    /// When the backup was complete, in milliseconds since 1970.
    pub backup_millis: i64,
}

impl RestorePoint {
    /// Key of the record.
    pub const KEY: &str = "restore";

    /// How long the leader with this epoch waits before it launches what the backup asks for: it may run already, on
    /// an agent that isn't back yet.
    pub fn launch_delay(self, epoch: u64) -> Duration {
        // Only the first leader after the restore waits.
        if epoch == self.epoch + 1 { RETURN_TIME } else { Duration::ZERO }
    }

    /// A volume of a restored workload that another one has taken over since the backup, and that other workload.
    pub fn takeover(map: &VolumeMap, demand: &Demand) -> Option<(String, String)> {
        demand.mounts.keys().find_map(|path| {
            let copies = map.copies(path);
            let is_bound = copies.iter().any(|copy| demand.has_used(copy));
            // If the workload has used some copies, only those matter; otherwise all do.
            let relevant_copies = copies.iter().filter(|copy| !is_bound || demand.has_used(copy));
            let mut taken = relevant_copies
                .map(|copy| &copy.taken_over_by)
                .filter(|users| !users.contains(&demand.workload));
            Some((path.clone(), taken.find_map(|users| users.first())?.clone()))
        })
    }

    /// Makes the master send [`TaskFacts`] to this framework.
    pub fn request_facts(info: &mut v1::FrameworkInfo) {
        let label = v1::Label { key: link::ADOPTS_TASKS_LABEL.to_owned(), value: Some("true".to_owned()) };
        info.labels.get_or_insert_default().labels.push(label);
    }
}

/// What the master knows about a running task, from which a lost record is rebuilt; see [`link::TaskFacts`].
#[derive(Clone, Debug)]
pub struct TaskFacts {
    pub agent: Arc<Agent>,
    pub group: Vec<TaskId>,
    pub resources: Resources,
    pub ports: Vec<v1::Port>,
    pub volumes: Vec<String>,
    pub images: Vec<String>,
    pub since: Option<Timestamp>,
    pub definition: Option<String>,
    pub is_stand_in: bool,
}

impl TaskFacts {
    pub(crate) fn read(status: &v1::TaskStatus) -> Option<Arc<TaskFacts>> {
        // In a status with a UUID, the data comes from the executor.
        if status.uuid.is_some() {
            return None;
        }
        let data = status.data.as_deref()?;
        let facts = link::TaskFacts::decode(data).ok()?;
        let info = facts.agent?;
        Some(Arc::new(TaskFacts {
            agent: read_agent(info.id.as_ref()?, &info.hostname, info.domain.as_ref(), &info.attributes),
            group: facts.group.iter().map(|id| TaskId::from(id.as_str())).collect(),
            resources: Resources::from_wire(&facts.resources).ok()?,
            ports: facts.ports,
            volumes: facts.volumes,
            images: facts.images,
            since: facts.since.map(Timestamp::from_secs_f64),
            definition: facts.definition,
            is_stand_in: facts.is_stand_in,
        }))
    }
}
