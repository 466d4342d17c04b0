//! Tasks that run in the network namespace of another task: the *guests* of an [owner](NetworkOwner).
//!
//! A guest's life lies within its owner's. It waits until the owner runs, and is stopped before the owner is signalled.
//! If the owner exits by itself, the guest's keeper disconnects and stops it. So no state has to outlast the agent.

use std::sync::Arc;
use std::time::Duration;

use model::TaskState;
use model::docker::NetworkOwner;
use model::replicas::{Replica, Slot};
use runtime::Health;
use security::access::Path;
use wire::v1::task_status::Reason;

use super::effect::{JoinedNetwork, RunId};
use super::state::{ExecutorStage, Stage, State, Task, TaskKey};
use super::status::StatusDraft;

/// How long a guest waits while the agent has no task of its owner.
const OWNER_TIMEOUT: Duration = Duration::from_secs(20);

impl Task {
    fn is_command(&self) -> bool {
        self.container.as_ref() == Some(&self.run.container)
    }

    /// Compose: of several replicas, the first one is joined.
    fn may_have_guests(&self) -> bool {
        let slot = Replica::from_labels(self.info.labels.as_ref()).map(|replica| replica.key.slot);
        let is_guest = NetworkOwner::of(self.info.container.as_ref()).is_some();
        self.is_command() && !is_guest && !matches!(slot, Some(Slot::Number(2..)))
    }
}

impl State {
    fn tasks_with_keys(&self) -> impl Iterator<Item = (TaskKey, &Arc<Task>)> {
        self.frameworks.iter().flat_map(|(id, framework)| {
            framework.tasks.iter().map(move |(launch, task)| ((id.clone(), launch.clone()), task))
        })
    }

    fn path_of_task(&self, task: &Task) -> Option<Path> {
        Some(task.object(&self.frameworks.get(&task.run.framework)?.info).path)
    }

    /// The owner that a guest names. Another team's counts as none, so the launch is refused.
    fn wanted_owner(&self, guest: &Task) -> Option<NetworkOwner> {
        let owner = NetworkOwner::of(guest.info.container.as_ref())?;
        let is_same_team = self.path_of_task(guest)?.top_level() == Path::of(&owner.app).top_level();
        (is_same_team && guest.is_command()).then_some(owner)
    }

    /// The tasks of an app that guests can join, now or once they run.
    fn owners<'a>(&'a self, app: &'a str) -> impl Iterator<Item = &'a Arc<Task>> {
        let tasks = self.frameworks.values().flat_map(|framework| framework.tasks.values());
        tasks.filter(move |task| {
            task.stage != Stage::Ended
                && self.path_of_task(task).is_some_and(|path| path.as_str() == app)
                && task.may_have_guests()
        })
    }

    /// The launched guests of a task's app.
    fn guests(&self, owner: &Task) -> Vec<TaskKey> {
        let Some(path) = self.path_of_task(owner) else { return Vec::new() };
        if !owner.may_have_guests() {
            return Vec::new();
        }

        let is_guest = |task: &Task| self.wanted_owner(task).is_some_and(|owner| owner.app == path.as_str());
        let guests = self.tasks_with_keys().filter(|(_, task)| task.stage.is_delivered() && is_guest(task));
        guests.map(|(key, _)| key).collect()
    }

    /// The network that a guest can join now.
    pub(super) fn network_for(&self, guest: &Task) -> Option<JoinedNetwork> {
        let wanted = self.wanted_owner(guest)?;
        self.owners(&wanted.app).find_map(|owner| {
            let container = self.containers.get(&owner.run.container)?;
            let health = container.checked.as_ref().and_then(|results| results.health.as_ref());
            let has_check = owner.info.health_check.is_some();
            let is_ready = !wanted.awaits_health || !has_check || matches!(health, Some(Health::Healthy));
            (container.is_running() && owner.kill.is_none() && is_ready)
                .then(|| JoinedNetwork { container: container.id.clone(), task: owner.info.clone() })
        })
    }

    /// The app whose network a guest uses, if that has exited or is being killed.
    pub(super) fn departed_owner(&self, guest: &Task) -> Option<String> {
        let app = self.wanted_owner(guest)?.app;
        let is_serving = self.owners(&app).any(|owner| owner.stage.is_delivered() && owner.kill.is_none());
        (!is_serving).then_some(app)
    }

    /// Whether a task has to wait: a guest for its owner, or an owner for the guests that still hold the interfaces of
    /// its predecessor.
    pub(super) fn awaits_network(&self, task: &Task) -> bool {
        if self.wanted_owner(task).is_some() {
            return self.network_for(task).is_none();
        }
        let Some(path) = self.path_of_task(task) else { return false };
        !self.guests(task).is_empty() && !self.owners(path.as_str()).any(|owner| owner.stage.is_delivered())
    }

    /// The guest of an executor that hasn't started, with its owner.
    fn waiting_guest(&self, run: &RunId) -> Option<(TaskKey, NetworkOwner)> {
        let executor = self.executor(run).filter(|executor| executor.stage == ExecutorStage::Saving)?;
        let key = (run.framework.clone(), executor.tasks.first()?.clone());
        let owner = self.wanted_owner(self.task(&key).filter(|task| task.stage == Stage::Queued)?)?;
        Some((key, owner))
    }

    /// Limits the wait of a held guest, for as long as its owner is absent.
    pub(super) fn limit_wait_for_owner(&mut self, run: &RunId) {
        let Some((_, owner)) = self.waiting_guest(run) else { return };
        if self.owners(&owner.app).next().is_some() {
            self.set_deadline(run, None);
        } else if self.executor(run).is_some_and(|executor| executor.deadline.is_none()) {
            self.set_deadline(run, Some(self.now + OWNER_TIMEOUT));
        }
    }

    /// Drops a guest whose wait is over. Returns false if the executor has no waiting guest.
    pub(super) fn drop_waiting_guest(&mut self, run: &RunId) -> bool {
        let Some((key, owner)) = self.waiting_guest(run) else { return false };
        let why = format!("The task uses the network of {}, which doesn't run on its agent", owner.app);
        self.end(&key, StatusDraft::agent(TaskState::Dropped, Reason::ContainerLaunchFailed, why));
        true
    }

    /// Kills the guests of a task that is to be killed. Returns whether its own kill has to wait for them.
    pub(super) fn kill_guests(&mut self, key: &TaskKey) -> bool {
        let Some(owner) = self.task(key).cloned() else { return false };
        let guests = self.guests(&owner);
        if guests.is_empty() || owner.stage != Stage::Running {
            return false;
        }

        let grace = owner.kill.as_ref().and_then(|kill| kill.grace);
        for guest in &guests {
            if grace.is_some() || self.task(guest).is_some_and(|task| task.kill.is_none()) {
                self.kill(
                    guest,
                    grace,
                    format!("the end of task '{}', whose network it uses", owner.run.task),
                );
            }
        }
        self.stopping_owners.insert(key.clone(), guests);
        true
    }

    /// Kills the owners whose guests have exited.
    pub(super) fn resume_kills_of_owners(&mut self) {
        for (key, guests) in std::mem::take(&mut self.stopping_owners) {
            let is_live = |key: &TaskKey| self.task(key).is_some_and(|task| task.stage.is_delivered());
            if guests.iter().any(is_live) {
                self.stopping_owners.insert(key, guests);
            } else if is_live(&key) {
                self.signal_container(&key);
            }
        }
    }
}
