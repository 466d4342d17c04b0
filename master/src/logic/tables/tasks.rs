//! The task table: tasks on registered and on unreachable agents, and stale tasks.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Deref;
use std::sync::Arc;

use model::cow_map::VacantEntry;
use model::{AgentId, CowMap, FrameworkId, Resources, Role, TaskId, TaskState, Timestamp};
use wire::v1;

use super::indexed::{IndexedMap, Row};
use super::task_counts::TaskCounts;
use crate::logic::ids::LaunchId;

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TaskKey {
    pub framework: FrameworkId,
    pub id: TaskId,
}

impl TaskKey {
    pub fn new(framework: &FrameworkId, id: impl Into<TaskId>) -> TaskKey {
        TaskKey { framework: framework.clone(), id: id.into() }
    }
}

/// One launch of a task.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct LaunchKey {
    pub task: TaskKey,
    /// None if the agent's version doesn't support launch ids.
    pub id: Option<LaunchId>,
}

/// A task that a framework launched.
#[derive(Clone, Debug)]
pub struct Task {
    pub id: TaskId,
    pub framework: FrameworkId,
    pub agent: AgentId,
    /// Id of this launch; none if the agent's version doesn't support launch ids.
    pub launch: Option<LaunchId>,
    /// Name, labels, container and so on, as launched: everything that has no field of its own here.
    pub info: Arc<v1::Task>,
    /// Resources of the task, allocated to their role.
    pub resources: Resources,
    /// The newest state that the agent reported. It decides whether the task's resources count as used.
    pub latest_state: TaskState,
    /// The state last sent to the framework.
    pub sent_state: TaskState,
    /// UUID of the last sent update until it is acknowledged.
    pub unacknowledged: Option<Vec<u8>>,
    /// Statuses without `data`. Of successive ones with the same state, only the last is kept.
    pub statuses: Vec<Arc<v1::TaskStatus>>,
    /// Time when the task's agent was marked unreachable.
    pub unreachable_since: Option<Timestamp>,
    /// The last request to kill the task, which is repeated when its agent registers again. Boxed because it is rare.
    pub kill: Option<Box<KillRequest>>,
    /// Whether the row was made from an agent's report, and not by this master's launch.
    pub is_reported: bool,
    /// Whether the framework has acknowledged the terminal update.
    pub is_end_acknowledged: bool,
    /// Whether the terminal state was logged.
    pub is_end_logged: bool,
    /// Whether the task is kept out of rotation, usually because its scheduler has not reported it as ready.
    pub is_withheld: bool,
    /// Whether the task has a readiness gate, and its scheduler has reported only to former leaders.
    pub is_readiness_assumed: bool,
}

impl Task {
    /// Creates the row of a task in TASK_STAGING.
    pub fn new(launch: LaunchKey, agent: AgentId, info: Arc<v1::Task>, resources: Resources) -> Task {
        Task {
            id: launch.task.id,
            framework: launch.task.framework,
            agent,
            launch: launch.id,
            info,
            resources,
            latest_state: TaskState::Staging,
            sent_state: TaskState::Staging,
            unacknowledged: None,
            statuses: Vec::new(),
            unreachable_since: None,
            kill: None,
            is_reported: false,
            is_end_acknowledged: false,
            is_end_logged: false,
            is_withheld: false,
            is_readiness_assumed: false,
        }
    }

    pub fn key(&self) -> TaskKey {
        TaskKey::new(&self.framework, self.id.clone())
    }

    pub fn launch_key(&self) -> LaunchKey {
        LaunchKey { task: self.key(), id: self.launch }
    }

    /// The role that the task's resources are allocated to.
    pub fn role(&self) -> Option<&Role> {
        self.resources.allocated_role()
    }

    /// Whether this is the given launch on an agent. If either launch id is unknown, every launch on that agent matches.
    pub fn is_launch(&self, agent: &AgentId, launch: Option<LaunchId>) -> bool {
        self.agent == *agent && (self.launch.is_none() || launch.is_none() || self.launch == launch)
    }

    /// Whether the task has terminated, and its terminal state was sent to the framework.
    pub fn is_end_sent(&self) -> bool {
        self.latest_state.is_terminal() && self.sent_state.is_terminal()
    }
}

impl Row for Task {
    type Key = TaskKey;
    type Owner = AgentId;

    fn owner<'a>(&'a self, _: &'a TaskKey) -> &'a AgentId {
        &self.agent
    }
}

#[derive(Clone, Copy, Debug)]
pub struct KillRequest {
    /// Grace period of the request, which overrides the task's own.
    pub grace: Option<std::time::Duration>,
}

/// The tasks of a framework in a table or its snapshot.
pub fn tasks_of<'a>(
    table: &'a CowMap<TaskKey, Task>,
    framework: &'a FrameworkId,
) -> impl Iterator<Item = &'a Arc<Task>> {
    // The empty id sorts before all others.
    let from = TaskKey::new(framework, "");
    table.range(from..).take_while(move |(key, _)| key.framework == *framework).map(|(_, task)| task)
}

/// Tasks that are not completed. Dereferences to those on registered agents, including terminal ones whose last update
/// is not acknowledged yet.
#[derive(Debug, Default)]
pub struct Tasks {
    reachable: IndexedMap<Task>,
    unreachable: IndexedMap<Task>,
    reachable_counts: TaskCounts,
    unreachable_counts: TaskCounts,
    /// Unreachable tasks by framework, oldest first.
    unreachable_by_age: BTreeMap<FrameworkId, VecDeque<TaskId>>,
    /// Tasks that an agent still runs, although they were declared terminal or their id was reused. They are killed, the
    /// master acknowledges their updates, and their resources count as used until they exit.
    stale: BTreeMap<AgentId, BTreeMap<LaunchKey, Resources>>,
}

impl Deref for Tasks {
    type Target = CowMap<TaskKey, Task>;

    fn deref(&self) -> &Self::Target {
        self.reachable.rows()
    }
}

impl Tasks {
    pub fn unreachable(&self) -> &CowMap<TaskKey, Task> {
        self.unreachable.rows()
    }

    pub fn reachable_counts(&self) -> &TaskCounts {
        &self.reachable_counts
    }

    pub fn unreachable_counts(&self) -> &TaskCounts {
        &self.unreachable_counts
    }

    /// Finds a reachable or unreachable task.
    pub fn find(&self, key: &TaskKey) -> Option<&Arc<Task>> {
        self.get(key).or_else(|| self.unreachable().get(key))
    }

    /// All reachable tasks, then all unreachable ones.
    pub fn all(&self) -> impl Iterator<Item = &Arc<Task>> {
        self.values().chain(self.unreachable().values())
    }

    /// A framework's reachable tasks, then its unreachable ones.
    pub fn all_of<'a>(&'a self, framework: &'a FrameworkId) -> impl Iterator<Item = &'a Arc<Task>> {
        tasks_of(self, framework).chain(tasks_of(self.unreachable(), framework))
    }

    /// The agents that have reachable tasks.
    pub fn agents(&self) -> impl Iterator<Item = &AgentId> {
        self.reachable.owners()
    }

    /// The tasks of a registered agent.
    pub fn on<'a>(&'a self, agent: &AgentId) -> impl Iterator<Item = &'a Arc<Task>> + use<'a> {
        self.reachable.keys_of(agent).filter_map(|key| self.get(key))
    }

    /// The keys of these tasks, for loops that change the table.
    pub fn keys_on(&self, agent: &AgentId) -> Vec<TaskKey> {
        self.reachable.keys_of(agent).cloned().collect()
    }

    pub fn unreachable_keys_on(&self, agent: &AgentId) -> Vec<TaskKey> {
        self.unreachable.keys_of(agent).cloned().collect()
    }

    /// Adds a task at the position that [`CowMap::look_up`] has found for its key.
    pub fn insert_at(&mut self, vacant: VacantEntry, task: Task) {
        self.reachable_counts.add(&task.framework, task.latest_state);
        self.reachable.fill(vacant, task.key(), task);
    }

    /// Changes a reachable task, and keeps the counts by state in step. None if there is no such task.
    pub fn update<T>(&mut self, key: &TaskKey, change: impl FnOnce(&mut Task) -> T) -> Option<T> {
        self.reachable.update(key, |task| {
            let old_state = task.latest_state;
            let result = change(task);
            if task.latest_state != old_state {
                self.reachable_counts.add(&key.framework, task.latest_state);
                self.reachable_counts.remove(&key.framework, old_state);
            }
            result
        })
    }

    pub fn remove(&mut self, key: &TaskKey) -> Option<Task> {
        let task = self.reachable.remove(key)?;
        self.reachable_counts.remove(&key.framework, task.latest_state);
        Some(task)
    }

    /// Adds an unreachable task. If its framework then has more than `limit`, removes the oldest and returns its key.
    pub fn insert_unreachable(&mut self, task: Task, limit: usize) -> Option<TaskKey> {
        let by_age = self.unreachable_by_age.entry(task.framework.clone()).or_default();
        by_age.push_back(task.id.clone());
        let oldest = (by_age.len() > limit).then(|| TaskKey::new(&task.framework, by_age[0].clone()));
        let key = task.key();
        self.unreachable_counts.add(&key.framework, task.latest_state);
        if let Some(replaced) = self.unreachable.rows().get(&key) {
            self.unreachable_counts.remove(&key.framework, replaced.latest_state);
        }
        self.unreachable.insert(key, task);
        oldest.filter(|key| self.remove_unreachable(key).is_some())
    }

    /// Takes an unreachable task out of rotation.
    pub fn withhold_unreachable(&mut self, key: &TaskKey) {
        self.unreachable.update(key, |task| task.is_withheld = true);
    }

    /// Stores a kill request for an unreachable task, which its agent gets when it registers again.
    pub fn kill_on_return(&mut self, key: &TaskKey, request: KillRequest) {
        self.unreachable.update(key, |task| task.kill = Some(Box::new(request)));
    }

    pub fn remove_unreachable(&mut self, key: &TaskKey) -> Option<Task> {
        let task = self.unreachable.remove(key)?;
        self.unreachable_counts.remove(&key.framework, task.latest_state);
        if let Some(by_age) = self.unreachable_by_age.get_mut(&key.framework) {
            by_age.retain(|id| *id != key.id);
            if by_age.is_empty() {
                self.unreachable_by_age.remove(&key.framework);
            }
        }
        Some(task)
    }

    pub fn is_stale(&self, agent: &AgentId, launch: &LaunchKey) -> bool {
        self.stale.get(agent).is_some_and(|stale| stale.contains_key(launch))
    }

    /// The stale tasks of an agent, with the resources that they use.
    pub fn stale_on(&self, agent: &AgentId) -> impl Iterator<Item = (&LaunchKey, &Resources)> {
        self.stale.get(agent).into_iter().flatten()
    }

    /// The stale tasks of a framework, with their agents.
    pub fn stale_of(&self, framework: &FrameworkId) -> Vec<(AgentId, LaunchKey)> {
        let stale_tasks =
            self.stale.iter().flat_map(|(agent, stale)| stale.keys().map(move |launch| (agent, launch)));
        let launches = stale_tasks.filter(|(_, launch)| launch.task.framework == *framework);
        launches.map(|(agent, launch)| (agent.clone(), launch.clone())).collect()
    }

    pub fn insert_stale(&mut self, agent: &AgentId, launch: LaunchKey, resources: Resources) {
        self.stale.entry(agent.clone()).or_default().insert(launch, resources);
    }

    /// Removes a stale task, and returns the resources that it used.
    pub fn remove_stale(&mut self, agent: &AgentId, launch: &LaunchKey) -> Option<Resources> {
        let stale = self.stale.get_mut(agent)?;
        let resources = stale.remove(launch);
        if stale.is_empty() {
            self.stale.remove(agent);
        }
        resources
    }

    /// Checks that indexes and counts agree with the rows, and that no task is both reachable and unreachable.
    pub fn check(&self) -> Result<(), String> {
        self.reachable.check("tasks")?;
        self.unreachable.check("unreachable tasks")?;
        for (table, counts) in
            [(&self.reachable, &self.reachable_counts), (&self.unreachable, &self.unreachable_counts)]
        {
            if !counts.is_count_of(table.rows().values().map(|task| (&task.framework, task.latest_state))) {
                return Err("the counts of tasks disagree with the rows".to_owned());
            }
        }
        match self.unreachable().keys().find(|key| self.contains(*key)) {
            Some(key) => Err(format!("task {key:?} is both reachable and unreachable")),
            None => Ok(()),
        }
    }
}
