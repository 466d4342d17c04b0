//! Effects: the closed list of everything that the logic can have done. The service executes them in order.

use std::sync::Arc;

use model::{AgentId, ExecutorId, FrameworkId, OfferId};
use security::Caller;
use wire::v1::scheduler::event::Type;
use wire::{link, v1};

use super::SubscriptionError;
use super::call_error::CallError;
use super::ids::{CallId, LinkId, StreamId, WriteId};
use super::maintenance::InverseOffer;
use super::registry::RegistryOperation;
use super::tables::{AgentFacts, Offer};
use super::watch::OperatorEvent;

/// An action for the service.
#[derive(Clone, Debug)]
pub enum Effect {
    /// Write to the registry, then report [`Persisted`](super::Event::Persisted). Everything that depends on the write
    /// waits in the state.
    Persist {
        write_id: WriteId,
        change: RegistryOperation,
    },
    /// Send a message to an agent over its link.
    ToAgent {
        link: LinkId,
        /// The message without its epoch, which the service adds.
        message: Box<link::from_master::Body>,
    },
    /// Close an agent's link after the messages that were sent before.
    CloseLink {
        link: LinkId,
    },
    /// Connect to an agent's port, then report [`HostProbed`](super::Event::HostProbed).
    ProbeHost(super::HostProbe),
    ToFramework {
        stream: StreamId,
        event: SchedulerEvent,
    },
    /// Close a scheduler's or an operator's stream after the events that were sent before.
    CloseStream {
        stream: StreamId,
    },
    /// Send an event to all subscribers of the operator event stream.
    ToOperators(OperatorEvent),
    /// Send an event to one subscriber of the operator event stream.
    ToOperator {
        stream: StreamId,
        event: OperatorEvent,
    },
    Answer {
        call: CallId,
        /// Success (200 or 202, depending on the call) or the error.
        outcome: Result<(), CallError>,
    },
    /// Write an entry into the audit log for an offer operation that was not allowed.
    RecordDenial {
        caller: Box<Caller>,
        action: &'static str,
        names: Vec<String>,
        /// The path of the offer's role.
        path: security::access::Path,
    },
    /// Stop leading, because the registry failed.
    StepDown {
        why: String,
    },
}

#[derive(Clone, Debug)]
pub enum SchedulerEvent {
    /// The framework is subscribed.
    Subscribed {
        framework: FrameworkId,
    },
    Offers(Vec<OfferOut>),
    Rescind(OfferId),
    /// Requests to leave agents.
    InverseOffers(Vec<InverseOffer>),
    RescindInverseOffer(OfferId),
    /// A task's status. It has a `uuid` if the scheduler must acknowledge it.
    /// One from an agent comes with the task's newest state, which may be ahead of it.
    Update(Box<v1::TaskStatus>, Option<model::TaskState>),
    /// The status of an operation other than a launch.
    UpdateOperation(Box<v1::OperationStatus>),
    /// An executor sends data.
    Message(Box<v1::scheduler::event::Message>),
    /// An agent is lost, or an executor has exited.
    Failure {
        agent: AgentId,
        /// The executor and its status as from wait(2); none if the whole agent is lost.
        executor: Option<(ExecutorId, i32)>,
    },
    /// The subscription is refused or closed.
    Error(SubscriptionError),
    Heartbeat,
}

impl SchedulerEvent {
    /// The type of the event's message.
    pub fn kind(&self) -> Type {
        match self {
            SchedulerEvent::Subscribed { .. } => Type::Subscribed,
            SchedulerEvent::Offers(_) => Type::Offers,
            SchedulerEvent::Rescind(_) => Type::Rescind,
            SchedulerEvent::InverseOffers(_) => Type::InverseOffers,
            SchedulerEvent::RescindInverseOffer(_) => Type::RescindInverseOffer,
            SchedulerEvent::Update(..) => Type::Update,
            SchedulerEvent::UpdateOperation(_) => Type::UpdateOperationStatus,
            SchedulerEvent::Message(_) => Type::Message,
            SchedulerEvent::Failure { .. } => Type::Failure,
            SchedulerEvent::Error(_) => Type::Error,
            SchedulerEvent::Heartbeat => Type::Heartbeat,
        }
    }
}

/// An offer, with everything of its agent and framework that its message needs.
#[derive(Clone, Debug)]
pub struct OfferOut {
    pub offer: Offer,
    /// Description of the agent from its registration.
    pub agent: Arc<AgentFacts>,
    /// The scheduled maintenance of the agent's machine.
    pub unavailability: Option<v1::Unavailability>,
    /// Executors of the framework on that agent.
    pub executors: Vec<ExecutorId>,
    /// Whether the framework has MULTI_ROLE (else `allocation_info` is left out of the message).
    pub multi_role: bool,
    /// Whether the framework has RESERVATION_REFINEMENT (else the older reservation format is written).
    pub refinement: bool,
}
