//! A framework with tens of thousands of tasks: accepts offers, acknowledges updates, and checks the states of its
//! tasks.

use std::collections::VecDeque;

use master::logic::{OfferOut, SchedulerAction, SchedulerEvent, StreamId};
use model::{AgentId, FrameworkId, Milli, OfferId, TaskId, TaskState};
use wire::v1;
use wire::v1::framework_info::capability::Type as Capability;

use crate::messages::{framework_info, launch, task};
use crate::task_end::TaskEnd;

/// CPUs of each task.
const CPUS: i64 = 1000;
const MEM: i64 = 1024;
/// Number of tasks launched on one offer, and their CPUs.
const TASKS_PER_OFFER: usize = 5;
const OFFER_CPUS: i64 = 5 * CPUS;

/// The framework's knowledge of a task.
pub struct KnownTask {
    /// The agent that it was launched on.
    pub agent: AgentId,
    /// The last reported state.
    pub last: TaskState,
    /// The reported end.
    pub end: TaskEnd,
}

pub struct Framework {
    /// The framework's description.
    pub info: v1::FrameworkInfo,
    /// The id, once it is registered.
    pub id: Option<FrameworkId>,
    /// The stream of the subscription.
    pub stream: StreamId,
    pub tasks: Vec<KnownTask>,
    /// Unused offers.
    pub offers: VecDeque<OfferOut>,
    /// Number of received updates.
    pub received_updates: u64,
    wanted: usize,
    counts: [usize; TaskState::ALL.len()],
}

impl Framework {
    /// A framework that launches `wanted` tasks. Every fifth is not PARTITION_AWARE.
    pub fn new(number: usize, wanted: usize) -> Framework {
        let capabilities: &[Capability] =
            if number.is_multiple_of(5) { &[] } else { &[Capability::PartitionAware] };
        let info = framework_info(&format!("f{number}"), capabilities);
        Framework {
            info: v1::FrameworkInfo { failover_timeout: Some(1e6), ..info },
            id: None,
            stream: StreamId(0),
            tasks: Vec::new(),
            offers: VecDeque::new(),
            received_updates: 0,
            wanted,
            counts: [0; TaskState::ALL.len()],
        }
    }

    /// The token in the framework's calls.
    pub fn token(&self) -> String {
        format!("token-{}", self.stream.0)
    }

    /// Number of tasks in a state, as far as the framework knows.
    pub fn count(&self, state: TaskState) -> usize {
        self.counts[state as usize]
    }

    /// Whether all tasks were launched.
    pub fn is_full(&self) -> bool {
        self.tasks.len() == self.wanted
    }

    /// Tasks in a state, as far as the framework knows.
    pub fn in_state(&self, state: TaskState) -> impl Iterator<Item = (usize, &KnownTask)> {
        self.tasks.iter().enumerate().filter(move |(_, known)| known.last == state)
    }

    /// The id of a task by its number.
    pub fn task_id(&self, number: usize) -> TaskId {
        TaskId::new(format!("{}-{number}", self.info.name))
    }

    /// Handles an event from this master instance. Returns the call that answers it, if any. Fails if the framework may
    /// not receive the event.
    pub fn handle_event(
        &mut self,
        event: SchedulerEvent,
        instance: u64,
    ) -> Result<Option<SchedulerAction>, String> {
        match event {
            SchedulerEvent::Subscribed { framework } => self.id = Some(framework),
            SchedulerEvent::Offers(offers) => self.offers.extend(offers),
            SchedulerEvent::Rescind(id) => self.offers.retain(|offer| offer.offer.id != id),
            SchedulerEvent::Update(status, _) => return self.on_update(&status, instance),
            SchedulerEvent::Failure { .. } | SchedulerEvent::Heartbeat => {}
            other => return Err(format!("{} receives {other:?}", self.info.name)),
        }
        Ok(None)
    }

    fn on_update(
        &mut self,
        status: &v1::TaskStatus,
        instance: u64,
    ) -> Result<Option<SchedulerAction>, String> {
        let name = &status.task_id.value;
        let number = name.rsplit_once('-').and_then(|(_, number)| number.parse::<usize>().ok());
        let known = number.and_then(|number| self.tasks.get_mut(number));
        let known = known
            .ok_or(format!("{} receives an update of {name}, which it never launched", self.info.name))?;
        self.received_updates += 1;
        let state = TaskState::from(status.state());
        known.end =
            known.end.next(&self.info, status, instance).map_err(|why| format!("task {name} {why}"))?;
        self.counts[known.last as usize] -= 1;
        self.counts[state as usize] += 1;
        known.last = state;
        let agent = status.agent_id.as_ref().map(AgentId::from);
        Ok(status.uuid.as_ref().zip(agent).map(|(uuid, agent)| SchedulerAction::Acknowledge {
            agent,
            task: TaskId::from(&status.task_id),
            uuid: uuid.to_vec(),
        }))
    }

    /// Uses the next offer. Suppresses offers once all tasks were launched.
    pub fn use_next(&mut self) -> Option<SchedulerAction> {
        let offer = self.offers.pop_front()?.offer;
        let fits = offer.resources.cpus() >= Milli::from_millis(OFFER_CPUS);
        let room = if fits { TASKS_PER_OFFER.min(self.wanted - self.tasks.len()) } else { 0 };
        if room == 0 {
            return Some(decline(offer.id));
        }
        let mut infos = Vec::with_capacity(room);
        for _ in 0..room {
            infos.push(task(self.task_id(self.tasks.len()).as_str(), &offer.agent, CPUS, MEM));
            self.counts[TaskState::Staging as usize] += 1;
            let agent = offer.agent.clone();
            self.tasks.push(KnownTask { agent, last: TaskState::Staging, end: TaskEnd::Open });
        }
        let (offers, operations) = (vec![offer.id], vec![launch(infos)]);
        Some(SchedulerAction::Accept { offers, operations, refuse_seconds: Some(0.0) })
    }
}

fn decline(offer: OfferId) -> SchedulerAction {
    SchedulerAction::Decline { offers: vec![offer], refuse_seconds: Some(0.0) }
}
