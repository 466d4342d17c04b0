//! Simulates the session of a scheduler's process with the master, as the SDK and the scheduler's service handle it.

use std::time::Duration;

use master::logic::{
    CallId, Event, InverseOffer, OfferOut, SchedulerAction, SchedulerEvent, StreamId, Subscription,
};
use model::replicas::ReplicaUpdate;
use model::{AgentId, FrameworkId, Instant, OfferId, TaskId};
use scheduling::{Event as LogicEvent, capabilities, read_inverse_offer, read_offer, read_status};
use wire::v1;
use wire::v1::scheduler::Call;
use wire::v1::scheduler::call::Type;

use crate::messages::framework_info;
use crate::network::Peer;
use crate::world::{SimEvent, World};

/// How long the SDK waits for the answer to a call.
const CALL_TIMEOUT: Duration = Duration::from_secs(15);

/// A connection on which a process subscribes.
#[derive(Clone, Copy, Debug)]
pub struct Connection {
    /// Number of the stream.
    pub stream: u64,
    /// Instance of the master.
    pub instance: u64,
    /// Whether the process has received SUBSCRIBED.
    pub is_subscribed: bool,
    /// Arrival time of the last call.
    last_call: Instant,
    /// Whether a call got no answer, so that no further one is sent.
    pub call_lost: bool,
}

impl World {
    /// Connects a process to the leading master; none if no master leads.
    pub fn connect_framework(&mut self) -> Option<Connection> {
        let instance = self.leading()?;
        let stream = self.network.connect(Peer::Framework, instance);
        Some(Connection {
            stream,
            instance,
            is_subscribed: false,
            last_call: Instant::ZERO,
            call_lost: false,
        })
    }

    /// Subscribes on a new connection.
    pub fn subscribe_framework(
        &mut self,
        connection: Connection,
        name: &str,
        id: Option<&FrameworkId>,
        labels: Option<v1::Labels>,
    ) {
        let info = v1::FrameworkInfo {
            id: id.map(Into::into),
            roles: vec!["*".to_owned()],
            failover_timeout: Some(604_800.0),
            capabilities: capabilities(),
            labels,
            ..framework_info(name, &[])
        };
        let event = Event::Subscribe {
            stream: StreamId(connection.stream),
            stream_token: token(connection.stream).into(),
            caller: Default::default(),
            subscription: Subscription {
                constraints: None,
                info: Box::new(info),
                suppressed_roles: Vec::new(),
            },
        };
        self.step_master(connection.instance, event);
    }

    /// Delay until a call arrives, after all earlier ones. None if it isn't sent because an earlier one got no answer.
    pub fn send_call(&mut self, connection: &mut Connection, is_chaotic: bool) -> Option<Duration> {
        if connection.call_lost {
            return None;
        }
        let is_slow = is_chaotic && self.random.below(200) == 0;
        let limit = match (is_slow, is_chaotic) {
            (true, _) => 10_000,
            (false, true) => 50,
            (false, false) => 2,
        };
        let delay = Duration::from_millis(self.random.below(limit));
        connection.call_lost = is_chaotic && self.percent(1);
        connection.last_call = connection.last_call.max(self.now) + delay;
        let delay = connection.last_call.since(self.now);
        if !connection.call_lost {
            return Some(delay);
        }
        self.note(|| format!("no answer to the next call on stream {}", connection.stream));
        self.after(delay + CALL_TIMEOUT, SimEvent::EndsAtPeer(connection.stream));
        // The call may still arrive later, for example if the master's process was stopped for a while.
        Some(delay + Duration::from_millis(self.random.below(60_000)))
    }

    /// Whether the master accepts calls on this stream.
    pub fn is_current(&self, instance: u64, stream: u64, framework: &FrameworkId) -> bool {
        let master = self.masters.get(&instance);
        let row = master.and_then(|master| master.state.frameworks.get(framework));
        row.is_some_and(|row| row.stream == Some(StreamId(stream)))
    }

    /// Passes a call to the master.
    pub fn send_framework_call(
        &mut self,
        instance: u64,
        stream: u64,
        framework: &FrameworkId,
        mut action: SchedulerAction,
    ) {
        if let SchedulerAction::Accept { operations, .. } = &mut action {
            // The SDK adds the framework's id to executors.
            for group in operations.iter_mut().filter_map(|operation| operation.launch_group.as_mut()) {
                group.executor.framework_id.get_or_insert_with(|| framework.into());
            }
        }
        let row = self.masters.get(&instance).and_then(|master| master.state.frameworks.get(framework));
        if let (SchedulerAction::UpdateFramework(Subscription { info, .. }), Some(row)) = (&mut action, row) {
            // The link to the master adds everything but the roles.
            let (id, roles) = (Some(framework.into()), std::mem::take(&mut info.roles));
            **info = v1::FrameworkInfo { id, roles, ..v1::FrameworkInfo::clone(&row.info) };
        }
        if let SchedulerAction::Kill { task, .. } = &action
            && self.is_current(instance, stream, framework)
        {
            self.unwanted.insert(task.clone());
        }
        self.last_call += 1;
        let event = Event::Scheduler {
            call: CallId(self.last_call),
            framework: framework.clone(),
            caller: Default::default(),
            stream_token: Some(token(stream)),
            action,
        };
        self.step_master(instance, event);
    }

    /// All connections of the framework break.
    pub fn break_framework_streams(&mut self) {
        let streams = self.network.open_connections(|peer| peer == Peer::Framework);
        streams.into_iter().for_each(|stream| self.break_connection(stream));
    }
}

/// The token in the calls of a stream.
fn token(stream: u64) -> String {
    format!("framework-{stream}")
}

/// Converts an event of the master for the scheduler's logic.
pub fn master_event<S, R, C>(event: &SchedulerEvent) -> Option<LogicEvent<S, R, C>> {
    match event {
        SchedulerEvent::Subscribed { framework } => Some(LogicEvent::Subscribed(framework.clone())),
        SchedulerEvent::Offers(offers) => {
            let read = |offer: &OfferOut| read_offer(&message(offer)).expect("masters offer valid resources");
            Some(LogicEvent::Offers(offers.iter().map(read).collect()))
        }
        SchedulerEvent::Update(status, _) => Some(LogicEvent::Status(read_status(status))),
        SchedulerEvent::Failure { agent, executor: None } => Some(LogicEvent::AgentLost(agent.clone())),
        SchedulerEvent::Message(message) => {
            Some(LogicEvent::Replicas(ReplicaUpdate::from_message(message)?.into()))
        }
        SchedulerEvent::InverseOffers(offers) => {
            Some(LogicEvent::InverseOffers(offers.iter().filter_map(read_inverse).collect()))
        }
        SchedulerEvent::RescindInverseOffer(id) => Some(LogicEvent::InverseOfferRescinded(id.clone())),
        SchedulerEvent::Rescind(_)
        | SchedulerEvent::UpdateOperation(_)
        | SchedulerEvent::Failure { .. }
        | SchedulerEvent::Error(_)
        | SchedulerEvent::Heartbeat => None,
    }
}

fn read_inverse(offer: &InverseOffer) -> Option<scheduling::InverseOffer> {
    read_inverse_offer(&v1::InverseOffer {
        id: (&offer.id).into(),
        agent_id: Some((&offer.agent.id).into()),
        unavailability: offer.unavailability,
        ..v1::InverseOffer::default()
    })
}

fn message(out: &OfferOut) -> v1::Offer {
    v1::Offer {
        id: (&out.offer.id).into(),
        framework_id: (&out.offer.framework).into(),
        agent_id: (&out.offer.agent).into(),
        hostname: out.agent.info.hostname.clone(),
        resources: out.offer.resources.to_wire(),
        attributes: out.agent.info.attributes.clone(),
        allocation_info: Some(v1::resource::AllocationInfo { role: Some(out.offer.role.to_string()) }),
        ..v1::Offer::default()
    }
}

/// Converts a scheduler's call for the master's logic.
pub fn scheduler_action(call: Call) -> SchedulerAction {
    let offers = |ids: &[v1::OfferId]| ids.iter().map(OfferId::from).collect();
    let agent = |id: &v1::AgentId| AgentId::from(id);
    match call.r#type() {
        Type::Accept => {
            let accept = call.accept.unwrap_or_default();
            SchedulerAction::Accept {
                offers: offers(&accept.offer_ids),
                operations: accept.operations,
                refuse_seconds: accept.filters.and_then(|filters| filters.refuse_seconds),
            }
        }
        Type::Decline => {
            let decline = call.decline.unwrap_or_default();
            let refuse_seconds = decline.filters.and_then(|filters| filters.refuse_seconds);
            SchedulerAction::Decline { offers: offers(&decline.offer_ids), refuse_seconds }
        }
        Type::Revive => SchedulerAction::Revive { roles: call.revive.unwrap_or_default().roles },
        Type::Suppress => SchedulerAction::Suppress { roles: call.suppress.unwrap_or_default().roles },
        Type::UpdateFramework => {
            let info = Box::new(call.update_framework.unwrap_or_default().framework_info);
            SchedulerAction::UpdateFramework(Subscription {
                info,
                suppressed_roles: Vec::new(),
                constraints: None,
            })
        }
        Type::Kill => {
            let kill = call.kill.unwrap_or_default();
            let period = kill.kill_policy.and_then(|policy| policy.grace_period);
            let grace = period.and_then(|period| u64::try_from(period.nanoseconds).ok());
            SchedulerAction::Kill {
                task: TaskId::from(&kill.task_id),
                agent: kill.agent_id.as_ref().map(agent),
                grace: grace.map(Duration::from_nanos),
            }
        }
        Type::Acknowledge => {
            let acknowledge = call.acknowledge.unwrap_or_default();
            SchedulerAction::Acknowledge {
                agent: agent(&acknowledge.agent_id),
                task: TaskId::from(&acknowledge.task_id),
                uuid: acknowledge.uuid.to_vec(),
            }
        }
        Type::Message => {
            let message = call.message.unwrap_or_default();
            let executor = (&message.executor_id).into();
            SchedulerAction::Message {
                agent: agent(&message.agent_id),
                executor,
                data: message.data.to_vec(),
            }
        }
        Type::Reconcile => {
            let tasks = call.reconcile.unwrap_or_default().tasks;
            let task_and_agent = |task: &v1::scheduler::call::reconcile::Task| {
                (TaskId::from(&task.task_id), task.agent_id.as_ref().map(agent))
            };
            SchedulerAction::Reconcile { tasks: tasks.iter().map(task_and_agent).collect() }
        }
        other => panic!("no scheduler here makes a call of type {}", other.as_str_name()),
    }
}
