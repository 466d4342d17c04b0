//! A scheduler's copy of the master's records of named volumes.

use std::time::Duration;

use model::volumes::{Demand, Origin, Presence, VolumeMap, VolumeRecord, VolumeUpdate};
use model::{CowMap, Instant};

use crate::Agent;

/// How long a launch counts without the master's confirmation.
const ASSUMPTION_TIMEOUT: Duration = Duration::from_secs(5);

/// The records, with the expected results of recent launches. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct KnownVolumes {
    pub map: VolumeMap,
    /// Whether the master of this session has sent records. Apache Mesos has none.
    pub is_tracked: bool,
    assumed: CowMap<String, Assumption>,
}

#[derive(Debug)]
struct Assumption {
    since: Instant,
    /// The copies as the master has sent them.
    confirmed: Vec<VolumeRecord>,
}

impl KnownVolumes {
    /// Applies the master's records, which replace the assumptions about the same paths.
    pub fn apply(&mut self, update: VolumeUpdate) {
        self.is_tracked = true;
        for path in update.paths.keys() {
            self.assumed.remove(path);
        }
        self.map.apply(update);
    }

    /// Anticipates what the master makes of a launch, so that the next one follows it to its agent.
    pub fn assume(&mut self, now: Instant, demand: &Demand, agent: &Agent) {
        if demand.terms.copies.is_none() {
            return;
        }

        for (path, creates) in &demand.mounts {
            let confirmed = self.map.copies(path).to_vec();
            let mut copies = confirmed.clone();
            // The launch uses the agent's copy, or else creates one, which is appended, if the mount allows that.
            let existing = demand.copy_on(&copies, agent.id.as_str());
            let Some(index) = existing.or(creates.then_some(copies.len())) else { continue };
            if existing.is_none() {
                copies.push(VolumeRecord {
                    path: path.clone(),
                    agent_id: agent.id.to_string(),
                    host: agent.host.clone(),
                    state: Presence::Creating,
                    origin: Origin::Created,
                    ..VolumeRecord::default()
                });
            }
            demand.bind(&mut copies, index);

            if copies != confirmed && !self.assumed.contains(path) {
                self.assumed.insert(path.clone(), Assumption { since: now, confirmed });
            }
            self.map.set(path.clone(), copies);
        }
    }

    /// Undoes the assumptions about launches that were lost or refused.
    pub fn expire(&mut self, now: Instant) {
        for (path, assumption) in self.assumed.clone().iter() {
            if now.since(assumption.since) >= ASSUMPTION_TIMEOUT {
                self.map.set(path.clone(), assumption.confirmed.clone());
                self.assumed.remove(path);
            }
        }
    }
}
