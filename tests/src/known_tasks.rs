//! What simulated schedulers know of their tasks: launches, and the updates that they receive and acknowledge. Some use
//! the id of a task again as soon as a master has got the acknowledgement of its end.

use std::time::Duration;

use master::logic::{OfferOut, SchedulerAction, TaskKey};
use model::{AgentId, Instant, TaskId, TaskState};
use wire::v1;
use wire::v1::offer::Operation;
use wire::v1::task_status::{Reason, Source};

use crate::agent_node::AgentNode;
use crate::messages::{launch, task};
use crate::scheduler::{Call, Scheduler};
use crate::task_end::TaskEnd;
use crate::world::World;

/// Time after the launch until a task is reconciled. Calls are never in transit for longer.
const MAX_CALL_DELAY: Duration = Duration::from_secs(10);

/// A scheduler's knowledge of a task.
#[derive(Clone, Debug)]
pub struct KnownTask {
    /// Its name, which only this launch has.
    name: String,
    /// The agent that it was launched on.
    pub agent: AgentId,
    /// Time of the launch.
    launched: Instant,
    /// The last reported state.
    pub last: Option<TaskState>,
    /// The reported end.
    pub end: TaskEnd,
    /// Whether its id can be used again.
    is_id_free: bool,
    /// The launch before this one with the same id.
    earlier: Option<Box<KnownTask>>,
}

impl World {
    /// Launches a few tasks with offers of one agent.
    pub(crate) fn use_offers(&mut self, index: usize, offers: Vec<OfferOut>) {
        if self.outcomes.is_some() && !self.schedulers[index].info.roles.is_empty() {
            return self.use_offers_for_operations(index, offers);
        }
        let agent = offers[0].offer.agent.clone();
        let count = self.random.below(3) + 1;
        let operations: Vec<Operation> = if self.schedulers[index].runs_executors {
            (0..count).map(|_| self.random_launch(index, &agent)).collect()
        } else {
            vec![launch((0..count).map(|_| self.new_task(index, &agent)).collect())]
        };
        let single =
            operations.iter().flat_map(|operation| &operation.launch).flat_map(|new| &new.task_infos);
        let groups = operations.iter().flat_map(|operation| &operation.launch_group);
        let grouped = groups.flat_map(|new| &new.task_group.tasks);
        let launches = single.chain(grouped).map(|info| TaskId::from(&info.task_id)).collect();
        let action = SchedulerAction::Accept {
            offers: offers.into_iter().map(|offer| offer.offer.id).collect(),
            operations,
            refuse_seconds: [None, Some(0.0), Some(1.0)][self.pick(3)],
        };
        self.call(index, action, launches);
    }

    /// Describes a new task with a command, and records its launch.
    pub(crate) fn new_task(&mut self, index: usize, agent: &AgentId) -> v1::TaskInfo {
        let cpus = i64::try_from(self.random.below(900) + 100).expect("small");
        let mem = i64::try_from(self.random.below(400) + 32).expect("small");
        let reuses_id = self.schedulers[index].reuses_ids && self.percent(50);
        let (now, scheduler) = (self.now, &mut self.schedulers[index]);
        scheduler.launched += 1;
        let number = scheduler.launched;
        let free = scheduler.tasks.iter().find(|(_, known)| reuses_id && known.is_id_free);
        let id = match free {
            Some((id, _)) => id.clone(),
            None => TaskId::new(format!("{}-t{number}", scheduler.info.name)),
        };
        let earlier = scheduler.tasks.remove(&id);
        let name = if earlier.is_some() { format!("{id}#{number}") } else { id.to_string() };
        let known = KnownTask {
            name: name.clone(),
            agent: agent.clone(),
            launched: now,
            last: None,
            end: TaskEnd::Open,
            is_id_free: false,
            earlier: earlier.map(|known| Box::new(KnownTask { earlier: None, is_id_free: false, ..known })),
        };
        let info = v1::TaskInfo { name, ..task(id.as_str(), agent, cpus, mem) };
        scheduler.tasks.insert(id, known);
        v1::TaskInfo { discovery: self.random_discovery(index, number), ..info }
    }

    pub(crate) fn on_update(&mut self, index: usize, instance: u64, status: &v1::TaskStatus) {
        let id = TaskId::from(&status.task_id);
        self.record_update(index, instance, &id, status);
        let agent = status.agent_id.as_ref().map(AgentId::from);
        if let (Some(uuid), Some(agent)) = (&status.uuid, agent) {
            let action = SchedulerAction::Acknowledge { agent, task: id, uuid: uuid.to_vec() };
            self.call(index, action, Vec::new());
        }
    }

    fn record_update(&mut self, index: usize, instance: u64, id: &TaskId, status: &v1::TaskStatus) {
        let state = TaskState::from(status.state());
        let is_outdated = status.source() == Source::Master && self.is_superseded(instance);
        let launch = self.launches.of_update(status).cloned();
        let Scheduler { info, tasks, refused, id: framework, .. } = &mut self.schedulers[index];
        let Some(known) = tasks.get_mut(id) else {
            // A call that reached a stopped process is refused much later, when the task may already have been
            // reconciled.
            use TaskState::{Killing, Running, Staging, Starting};
            let runs = matches!(state, Staging | Starting | Running | Killing);
            if refused.contains(id) && status.reason() == Reason::Reconciliation && !runs {
                return;
            }
            return self.report_violation(format!(
                "scheduler {index} receives an update of task {id}, which it never launched"
            ));
        };
        if launch.is_some() && launch != self.launches.of_name(&known.name) {
            // It is a repeated one of an earlier launch.
            return;
        }
        let is_unnamed = status.uuid.is_none() && known.earlier.is_some();
        if is_unnamed && is_refusal(status) {
            return known.restore_earlier();
        }
        known.last = Some(state);
        // What a master reports by itself may be about an earlier launch.
        let is_uncertain = is_outdated || is_unnamed;
        match known.end.next(info, status, instance) {
            Ok(end) if end == known.end => {}
            // The end from a replaced master is not final: its successor may know better.
            Ok(end) if is_uncertain => {
                known.end = if end.is_reported() { TaskEnd::Revocable(state) } else { end };
            }
            Err(_) if is_uncertain => {}
            Ok(end) => known.end = end,
            Err(why) => {
                let key = framework.clone().map(|framework| (framework, id.clone()));
                let repeats =
                    |node: &AgentNode| key.as_ref().is_some_and(|key| node.host.may_repeat(key, state));
                if !self.agents.iter().any(repeats) {
                    self.report_violation(format!("task {id} {why}"));
                }
            }
        }
    }

    /// Whether a master has the task of which a call acknowledges an update.
    pub(crate) fn has_acknowledged_task(&self, instance: u64, call: &Call) -> bool {
        let SchedulerAction::Acknowledge { task, .. } = &call.action else { return false };
        let key = TaskKey::new(&call.framework, task.clone());
        self.masters.get(&instance).is_some_and(|master| master.state.tasks.contains(&key))
    }

    /// A master has got the acknowledgement of a task's end, so that the scheduler can use the id again.
    pub(crate) fn release_task_id(&mut self, instance: u64, call: &Call) {
        let SchedulerAction::Acknowledge { task, .. } = &call.action else { return };
        let is_lasting = self.masters.contains_key(&instance) && !self.is_superseded(instance);
        if is_lasting
            && let Some(known) = self.schedulers[call.scheduler].tasks.get_mut(task)
            && matches!(known.end, TaskEnd::Final(_))
        {
            known.is_id_free = true;
        }
    }

    /// Tasks without a reported end whose launch must have arrived, if it ever does.
    pub(crate) fn reconcilable_tasks(&self, index: usize) -> Vec<(TaskId, AgentId)> {
        let old = |known: &KnownTask| self.now.since(known.launched) > MAX_CALL_DELAY;
        let open = self.schedulers[index].open().filter(|(_, known)| old(known));
        open.map(|(id, known)| (id.clone(), known.agent.clone())).collect()
    }

    /// Forgets the tasks of a refused call.
    pub(crate) fn on_refusal(&mut self, call: &Call) {
        let scheduler = &mut self.schedulers[call.scheduler];
        for task in &call.launches {
            match scheduler.tasks.get_mut(task) {
                Some(known) if known.earlier.is_some() => known.restore_earlier(),
                _ => {
                    scheduler.tasks.remove(task);
                    scheduler.refused.insert(task.clone());
                }
            }
        }
    }
}

impl KnownTask {
    /// Forgets a launch that a master has refused.
    fn restore_earlier(&mut self) {
        if let Some(earlier) = self.earlier.take() {
            *self = *earlier;
        }
    }
}

/// Whether a master reports that it has not launched a task.
fn is_refusal(status: &v1::TaskStatus) -> bool {
    matches!(status.reason(), Reason::TaskInvalid | Reason::TaskGroupInvalid | Reason::InvalidOffers)
}
