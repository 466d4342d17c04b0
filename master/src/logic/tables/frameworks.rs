//! The framework table: current and removed frameworks, with their completed tasks.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Deref;
use std::sync::Arc;

use model::{AgentId, CowMap, FrameworkId, Role, Timestamp};
use wire::v1;
use wire::v1::framework_info::capability::Type as Capability;
use wire::v1::scheduler::OfferConstraints;

use super::{LaunchKey, Task};
use crate::allocator::RoleConstraints;
use crate::logic::ids::StreamId;

/// Maximum number of completed tasks kept for unknown frameworks. Mesos forgets these.
const MAX_ORPHANS: usize = 10_000;

/// A validated FrameworkInfo with the settings of its subscription. [`Framework`] describes the fields.
#[derive(Debug, Default)]
pub struct FrameworkSpec {
    pub info: v1::FrameworkInfo,
    pub roles: Vec<Role>,
    pub suppressed: Vec<Role>,
    pub constraints: Option<Arc<FrameworkConstraints>>,
}

#[derive(Debug)]
pub struct FrameworkConstraints {
    /// As the framework sent them.
    pub message: OfferConstraints,
    pub(in crate::logic) by_role: BTreeMap<Role, Arc<RoleConstraints>>,
}

/// A framework, subscribed or not.
#[derive(Clone, Debug)]
pub struct Framework {
    pub id: FrameworkId,
    /// The latest description of the framework, with `id` set.
    pub info: Arc<v1::FrameworkInfo>,
    /// Its roles, validated.
    pub roles: Vec<Role>,
    /// Roles for which the framework wants no offers.
    pub suppressed: Vec<Role>,
    /// The agents that the framework wants offers of, if it has said so.
    pub constraints: Option<Arc<FrameworkConstraints>>,
    /// Its event stream while the framework is connected.
    pub stream: Option<StreamId>,
    /// The stream's `Mesos-Stream-Id`, which calls must contain.
    pub stream_token: Option<Arc<str>>,
    /// Whether the framework gets offers.
    pub active: bool,
    /// Whether the framework is known from agents only, and has not subscribed with this leader.
    pub recovered: bool,
    /// Time of the first subscription.
    pub registered: Timestamp,
    /// Time of the last re-subscription.
    pub reregistered: Option<Timestamp>,
    /// Time of the removal.
    pub unregistered: Option<Timestamp>,
    /// Number that each subscription increases.
    pub generation: u64,
    /// Terminal tasks whose last update was acknowledged, oldest first.
    pub completed: VecDeque<Arc<Task>>,
}

impl Framework {
    /// Whether its offer constraints for a role exclude an agent.
    pub fn excludes(&self, role: &Role, agent: &v1::AgentInfo) -> bool {
        self.constraints
            .as_ref()
            .and_then(|constraints| constraints.by_role.get(role))
            .is_some_and(|role_constraints| !role_constraints.accepts(agent))
    }

    /// Creates the row of a framework without a stream.
    pub fn new(id: &FrameworkId, spec: FrameworkSpec, now: Timestamp) -> Framework {
        Framework {
            id: id.clone(),
            info: Arc::new(v1::FrameworkInfo { id: Some(id.into()), ..spec.info }),
            roles: spec.roles,
            suppressed: spec.suppressed,
            constraints: spec.constraints,
            stream: None,
            stream_token: None,
            active: false,
            recovered: false,
            registered: now,
            reregistered: None,
            unregistered: None,
            generation: 0,
            completed: VecDeque::new(),
        }
    }

    pub fn has(&self, capability: Capability) -> bool {
        self.info.capabilities.iter().any(|c| c.r#type() == capability)
    }

    /// Whether the framework accepts the task states that Mesos added with PARTITION_AWARE.
    pub fn partition_aware(&self) -> bool {
        self.has(Capability::PartitionAware)
    }

    /// Position in `completed` of the last matching launch on an agent.
    pub fn find_completed(&self, agent: &AgentId, launch: &LaunchKey) -> Option<usize> {
        self.completed.iter().rposition(|task| task.id == launch.task.id && task.is_launch(agent, launch.id))
    }
}

/// All frameworks. Dereferences to those that are not removed.
#[derive(Debug, Default)]
pub struct Frameworks {
    rows: CowMap<FrameworkId, Framework>,
    by_stream: BTreeMap<StreamId, FrameworkId>,
    completed: VecDeque<Arc<Framework>>,
    /// Completed tasks of frameworks that this leader doesn't know yet, and their number.
    orphans: BTreeMap<FrameworkId, VecDeque<Arc<Task>>>,
    orphan_count: usize,
}

impl Deref for Frameworks {
    type Target = CowMap<FrameworkId, Framework>;

    fn deref(&self) -> &Self::Target {
        &self.rows
    }
}

impl Frameworks {
    /// Removed frameworks, oldest first.
    pub fn completed(&self) -> &VecDeque<Arc<Framework>> {
        &self.completed
    }

    pub fn is_completed(&self, id: &FrameworkId) -> bool {
        self.completed.iter().any(|old| old.id == *id)
    }

    /// The framework whose id is in a FrameworkInfo.
    pub fn named_in(&self, info: &v1::FrameworkInfo) -> Option<&Arc<Framework>> {
        self.rows.get(info.id.as_ref()?.value.as_str())
    }

    pub fn stream_of(&self, id: &FrameworkId) -> Option<StreamId> {
        self.rows.get(id)?.stream
    }

    pub fn by_stream(&self) -> &BTreeMap<StreamId, FrameworkId> {
        &self.by_stream
    }

    /// Adds a disconnected framework with the completed tasks that agents have reported for it. `recovered` means that
    /// only an agent has described it.
    pub fn insert(&mut self, id: &FrameworkId, spec: FrameworkSpec, recovered: bool, now: Timestamp) {
        self.disconnect(id);
        let completed = self.orphans.remove(id).unwrap_or_default();
        self.orphan_count -= completed.len();
        self.rows.insert(id.clone(), Framework { recovered, completed, ..Framework::new(id, spec, now) });
    }

    /// Moves a framework to the completed ones, of which `limit` are kept.
    pub fn remove(&mut self, id: &FrameworkId, now: Timestamp, limit: usize) -> Option<Arc<Framework>> {
        self.disconnect(id);
        let mut row = self.rows.remove(id)?;
        Arc::make_mut(&mut row).unregistered = Some(now);
        self.completed.push_back(row.clone());
        keep_newest(&mut self.completed, limit);
        Some(row)
    }

    /// Replaces a framework's description. Returns the new FrameworkInfo if that has changed.
    pub fn describe(&mut self, id: &FrameworkId, spec: FrameworkSpec) -> Option<Arc<v1::FrameworkInfo>> {
        let row = self.rows.get_mut(id)?;
        row.roles = spec.roles;
        row.suppressed = spec.suppressed;
        row.constraints = spec.constraints;
        let info = Arc::new(v1::FrameworkInfo { id: Some(id.into()), ..spec.info });
        (std::mem::replace(&mut row.info, info.clone()) != info).then_some(info)
    }

    /// Gives a framework a new stream, and activates it.
    pub fn connect(&mut self, id: &FrameworkId, stream: StreamId, token: Arc<str>) {
        self.disconnect(id);
        let Some(row) = self.rows.get_mut(id) else { return };
        row.stream = Some(stream);
        row.stream_token = Some(token);
        row.active = true;
        row.generation += 1;
        self.by_stream.insert(stream, id.clone());
    }

    /// Deactivates a framework, and removes and returns its stream.
    pub fn disconnect(&mut self, id: &FrameworkId) -> Option<StreamId> {
        let row = self.rows.get_mut(id)?;
        row.stream_token = None;
        row.active = false;
        let stream = row.stream.take()?;
        self.by_stream.remove(&stream);
        Some(stream)
    }

    /// Changes a framework's fields other than `id` and `stream`, which are indexed.
    pub fn update(&mut self, id: &FrameworkId, change: impl FnOnce(&mut Framework)) {
        if let Some(row) = self.rows.get_mut(id) {
            change(row);
        }
    }

    /// The completed tasks of a framework, which may be unknown so far.
    pub fn completed_tasks(&self, id: &FrameworkId) -> Option<&VecDeque<Arc<Task>>> {
        self.rows.get(id).map(|row| &row.completed).or_else(|| self.orphans.get(id))
    }

    /// Appends a task to the completed ones of its framework, of which `limit` are kept.
    pub fn complete_task(&mut self, task: Task, limit: usize) {
        let Some(row) = self.rows.get_mut(&task.framework) else { return };
        row.completed.push_back(Arc::new(task));
        keep_newest(&mut row.completed, limit);
    }

    /// Inserts a completed task from an agent's history, in the order of end times.
    pub fn restore_completed_task(&mut self, task: Task, limit: usize) {
        if let Some(row) = self.rows.get_mut(&task.framework) {
            insert_by_end_time(&mut row.completed, task, limit);
        } else if self.orphan_count < MAX_ORPHANS {
            let orphans = self.orphans.entry(task.framework.clone()).or_default();
            self.orphan_count -= orphans.len();
            insert_by_end_time(orphans, task, limit);
            self.orphan_count += orphans.len();
        }
    }

    /// Removes a launch from the completed tasks, because its agent still waits for an acknowledgement.
    pub fn reopen_task(&mut self, agent: &AgentId, launch: &LaunchKey) {
        if let Some(row) = self.rows.get_mut(&launch.task.framework)
            && let Some(position) = row.find_completed(agent, launch)
        {
            row.completed.remove(position);
        }
    }

    /// Checks that the index of streams agrees with the rows.
    pub fn check(&self) -> Result<(), String> {
        let connected = self.rows.values().filter(|row| row.stream.is_some()).count();
        let streams = &self.by_stream;
        if connected != streams.len()
            || streams.iter().any(|(stream, id)| self.stream_of(id) != Some(*stream))
        {
            return Err("the index of streams disagrees".to_owned());
        }
        Ok(())
    }
}

fn insert_by_end_time(list: &mut VecDeque<Arc<Task>>, task: Task, limit: usize) {
    let end_time = |task: &Task| task.statuses.last().and_then(|status| status.timestamp).unwrap_or(0.0);
    let position = list.partition_point(|other| end_time(other) <= end_time(&task));
    list.insert(position, Arc::new(task));
    keep_newest(list, limit);
}

fn keep_newest<T>(list: &mut VecDeque<T>, limit: usize) {
    list.drain(..list.len().saturating_sub(limit));
}
