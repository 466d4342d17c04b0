//! The executor table: custom and default executors, which use resources of their own.
//!
//! The executor of a command task has no row, because its resources are those of its task.

use std::collections::BTreeSet;
use std::ops::Deref;
use std::sync::Arc;

use bytes::Bytes;
use model::{AgentId, CowMap, ExecutorId, FrameworkId, Resources};
use wire::v1;

use super::indexed::{IndexedMap, Row};
use crate::logic::ids::LinkId;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ExecutorKey {
    pub framework: FrameworkId,
    pub agent: AgentId,
    pub id: ExecutorId,
}

impl ExecutorKey {
    pub fn new(framework: &FrameworkId, agent: &AgentId, id: impl Into<ExecutorId>) -> ExecutorKey {
        ExecutorKey { framework: framework.clone(), agent: agent.clone(), id: id.into() }
    }
}

/// An executor of a framework, from its launch until the agent reports its exit.
#[derive(Clone, Debug)]
pub struct Executor {
    /// Its description without secrets. The resources are in `resources`.
    pub info: Arc<v1::ExecutorInfo>,
    /// Its own resources without those of its tasks, allocated to their role.
    pub resources: Resources,
    /// Whether its framework has requested its shutdown.
    pub is_shut_down: bool,
    /// The link over which it was launched, until its agent has reported it.
    pub(in crate::logic) launched_over: Option<LinkId>,
    /// The path of its first task, if this master launched it.
    pub(in crate::logic) path: Option<security::access::Path>,
}

impl Executor {
    /// Creates the row of a running executor.
    pub fn new(mut info: v1::ExecutorInfo, resources: Resources) -> Executor {
        info.resources = Vec::new();
        // Decoded `data` is a slice of the received message. Copying it lets that message be freed.
        info.data = info.data.map(|data| Bytes::copy_from_slice(&data));
        info.command.iter_mut().for_each(model::secrets::redact_command);
        info.container.iter_mut().for_each(model::secrets::redact_container);
        Executor { info: info.into(), resources, is_shut_down: false, launched_over: None, path: None }
    }
}

impl Row for Executor {
    type Key = ExecutorKey;
    type Owner = AgentId;

    fn owner<'a>(&'a self, key: &'a ExecutorKey) -> &'a AgentId {
        &key.agent
    }
}

/// The executors of a framework in a table or its snapshot.
pub fn executors_of<'a>(
    table: &'a CowMap<ExecutorKey, Executor>,
    framework: &'a FrameworkId,
) -> impl Iterator<Item = (&'a ExecutorKey, &'a Arc<Executor>)> {
    // The empty ids sort before all others.
    let from = ExecutorKey::new(framework, &AgentId::from(""), "");
    table.range(from..).take_while(move |(key, _)| key.framework == *framework)
}

/// Ids of a framework's executors on an agent, as its offers list them.
pub fn executor_ids(
    table: &CowMap<ExecutorKey, Executor>,
    framework: &FrameworkId,
    agent: &AgentId,
) -> Vec<ExecutorId> {
    if table.is_empty() {
        return Vec::new();
    }
    let keys = table.range(ExecutorKey::new(framework, agent, "")..).map(|(key, _)| key);
    keys.take_while(|key| key.framework == *framework && key.agent == *agent)
        .map(|key| key.id.clone())
        .collect()
}

/// The executors on registered agents.
#[derive(Debug, Default)]
pub struct Executors {
    rows: IndexedMap<Executor>,
    /// Executors on unreachable agents whose shutdown was requested.
    suspended_shutdowns: BTreeSet<ExecutorKey>,
}

impl Deref for Executors {
    type Target = CowMap<ExecutorKey, Executor>;

    fn deref(&self) -> &Self::Target {
        self.rows.rows()
    }
}

impl Executors {
    pub fn keys_on(&self, agent: &AgentId) -> BTreeSet<ExecutorKey> {
        self.rows.keys_of(agent).cloned().collect()
    }

    /// The executors on an agent whose shutdown was requested.
    pub fn shut_down_on(&self, agent: &AgentId) -> Vec<ExecutorKey> {
        let keys = self.rows.keys_of(agent);
        keys.filter(|key| self.get(*key).is_some_and(|row| row.is_shut_down)).cloned().collect()
    }

    pub fn insert(&mut self, key: ExecutorKey, executor: Executor) {
        self.rows.insert(key, executor);
    }

    /// Changes an executor. Returns whether it exists.
    pub fn update(&mut self, key: &ExecutorKey, change: impl FnOnce(&mut Executor)) -> bool {
        self.rows.update(key, change).is_some()
    }

    pub fn remove(&mut self, key: &ExecutorKey) -> Option<Executor> {
        self.rows.remove(key)
    }

    /// Remembers the requested shutdowns on an agent that becomes unreachable, and forgets those on removed agents.
    pub fn suspend_shutdowns(&mut self, agent: &AgentId, is_unreachable: impl Fn(&AgentId) -> bool) {
        let requested = self.shut_down_on(agent);
        self.suspended_shutdowns.retain(|key| is_unreachable(&key.agent));
        self.suspended_shutdowns.extend(requested);
    }

    /// Marks the executors of an agent that came back as shut down, if that was requested before.
    pub fn resume_shutdowns(&mut self, agent: &AgentId) {
        for key in self.suspended_shutdowns.extract_if(.., |key| key.agent == *agent) {
            self.rows.update(&key, |row| row.is_shut_down = true);
        }
    }

    /// Checks that the index agrees with the rows.
    pub fn check(&self) -> Result<(), String> {
        self.rows.check("executors")
    }
}
