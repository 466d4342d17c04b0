//! The table of replicas, and their form in the registry.

use std::collections::{BTreeMap, BTreeSet};
use std::mem::take;
use std::sync::Arc;

use model::replicas::{AgentStanding, ReplicaKey, ReplicaRecord, ReplicaState, Slot};
use model::{AgentId, CowMap, FrameworkId, Resources};
use serde::{Deserialize, Serialize};

use super::moves::Rooms;
use crate::logic::state::State;
use crate::logic::tables::ReplicaId;

/// A record in the registry.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct StoredReplica {
    pub framework: FrameworkId,
    pub record: ReplicaRecord,
}

/// Records by their number; `None` removes one.
pub type ReplicaChanges = BTreeMap<u64, Option<Arc<StoredReplica>>>;

#[derive(Debug)]
pub(super) struct Row {
    /// Its key in the registry. A replica that came to its agent later has a higher one.
    pub(super) number: u64,
    pub(super) state: ReplicaState,
    /// Whether it uses or holds the resources of its last task.
    pub(super) has_base: bool,
}

/// The replicas of all frameworks.
#[derive(Debug, Default)]
pub struct Replicas {
    pub(super) rows: BTreeMap<ReplicaId, Row>,
    pub(super) by_agent: BTreeMap<AgentId, BTreeMap<u64, ReplicaId>>,
    last_number: u64,

    pub(super) unwritten: ReplicaChanges,
    pub(super) requested_writes: u64,
    pub(super) finished_writes: u64,
    pub(super) unpublished: BTreeSet<ReplicaId>,

    /// Replicas that have no live task, and a hold to which they can return.
    pub(super) idle: BTreeSet<ReplicaId>,
    /// The holds on agents that aren't registered. They still count against quota.
    pub(crate) absent_holds: CowMap<AgentId, BTreeMap<ReplicaId, Resources>>,
    /// The replicas that will follow their volumes, by destination.
    pub(super) followers: BTreeMap<AgentId, Rooms>,
    /// Agents on which only quota keeps a replica from its room.
    pub(super) short_of_quota: BTreeSet<AgentId>,
    pub(super) is_timer_set: bool,

    /// Roots that have lost their record, each with the number of the write that stores this.
    pub(super) retired: BTreeMap<AgentId, BTreeMap<String, u64>>,
    pub(super) released: BTreeMap<AgentId, BTreeSet<String>>,
    pub(super) root_changes: BTreeSet<AgentId>,
}

impl Replicas {
    pub fn iter(&self) -> impl ExactSizeIterator<Item = (&ReplicaId, &ReplicaState)> {
        self.rows.iter().map(|(id, row)| (id, &row.state))
    }

    pub fn get(&self, id: &ReplicaId) -> Option<&ReplicaState> {
        self.rows.get(id).map(|row| &row.state)
    }

    /// The replicas of an agent, oldest first.
    pub(super) fn on<'a>(
        &'a self,
        agent: &AgentId,
    ) -> impl Iterator<Item = (&'a ReplicaId, &'a Row)> + use<'a> {
        self.by_agent.get(agent).into_iter().flat_map(BTreeMap::values).map(|id| (id, &self.rows[id]))
    }

    /// The replicas of a framework, or of one of its apps.
    pub(super) fn ids_of(&self, framework: &FrameworkId, app: Option<&str>) -> Vec<ReplicaId> {
        let key = ReplicaKey { app: app.unwrap_or_default().to_owned(), slot: Slot::Number(0) };
        let ids = self.rows.range(ReplicaId { framework: framework.clone(), key }..).map(|(id, _)| id);
        ids.take_while(|id| id.framework == *framework && app.is_none_or(|app| id.key.app == app))
            .cloned()
            .collect()
    }

    /// The recorded roots of an agent.
    pub fn roots_on<'a>(&'a self, agent: &AgentId) -> impl Iterator<Item = &'a str> + use<'a> {
        self.on(agent).filter_map(|(_, row)| row.state.record.root.as_deref())
    }

    /// The agents whose recorded or released roots have changed since the last call.
    pub(in crate::logic) fn take_root_changes(&mut self) -> BTreeSet<AgentId> {
        take(&mut self.root_changes)
    }

    /// The roots that an agent may delete now.
    pub(in crate::logic) fn take_released(&mut self, agent: &AgentId) -> BTreeSet<String> {
        self.released.remove(agent).unwrap_or_default()
    }

    /// Adds a row that holds nothing yet.
    pub(super) fn insert(&mut self, id: ReplicaId, number: u64, record: ReplicaRecord) {
        self.last_number = self.last_number.max(number);
        self.by_agent.entry(record.agent.clone()).or_default().insert(number, id.clone());

        let has_base = record.need.is_some();
        let state = ReplicaState {
            record,
            held: Resources::none(),
            has_room: false,
            standing: AgentStanding::Away,
            may_return: false,
        };
        self.rows.insert(id, Row { number, state, has_base });
    }

    /// Notes that a record on an agent names another root.
    fn replace_root(&mut self, agent: &AgentId, old: Option<String>, new: Option<&String>) {
        if old.as_ref() == new {
            return;
        }

        if let Some(old) = old {
            self.retired.entry(agent.clone()).or_default().insert(old, self.requested_writes + 1);
        }
        // An adopted task brings its root back.
        if let (Some(new), Some(retired)) = (new, self.retired.get_mut(agent)) {
            retired.remove(new);
        }
        self.root_changes.insert(agent.clone());
    }
}

/// Creates or replaces a record. Its hold follows at the end of the step.
pub(super) fn put(state: &mut State, id: &ReplicaId, record: ReplicaRecord) {
    if state.replicas.get(id).is_some_and(|replica| replica.record.agent != record.agent) {
        remove(state, id);
    }
    state.changed_agents.insert(record.agent.clone());

    let replicas = &mut state.replicas;
    let old_root = replicas.get(id).and_then(|replica| replica.record.root.clone());
    replicas.replace_root(&record.agent, old_root, record.root.as_ref());
    if let Some(row) = replicas.rows.get_mut(id) {
        row.state.has_room &= row.state.record.need == record.need;
        row.state.record = record.clone();
    } else {
        replicas.insert(id.clone(), replicas.last_number + 1, record.clone());
    }

    let stored = StoredReplica { framework: id.framework.clone(), record };
    replicas.unwritten.insert(replicas.rows[id].number, Some(Arc::new(stored)));
    replicas.unpublished.insert(id.clone());
}

/// Removes a record with its hold, and retires its root.
pub(super) fn remove(state: &mut State, id: &ReplicaId) {
    set_held(state, id, Resources::none());
    let replicas = &mut state.replicas;
    let Some(row) = replicas.rows.remove(id) else { return };
    let ReplicaRecord { agent, root, .. } = row.state.record;

    if let Some(ids) = replicas.by_agent.get_mut(&agent) {
        ids.remove(&row.number);
        if ids.is_empty() {
            replicas.by_agent.remove(&agent);
        }
    }
    replicas.idle.remove(id);
    replicas.replace_root(&agent, root, None);

    replicas.unwritten.insert(row.number, None);
    replicas.unpublished.insert(id.clone());
    state.changed_agents.insert(agent);
}

/// Changes what a replica holds, which counts in its role's share and quota like used resources.
pub(super) fn set_held(state: &mut State, id: &ReplicaId, held: Resources) {
    let Some(row) = state.replicas.rows.get_mut(id).filter(|row| row.state.held != held) else { return };

    state.allocator.release(&id.framework, &row.state.held);
    state.allocator.hold(&id.framework, &held);
    if !held.contains(&row.state.held) {
        state.allocator.plan_early_round(&row.state.record.agent, state.now.instant);
    }

    row.state.held = held;
    state.replicas.unpublished.insert(id.clone());
}
