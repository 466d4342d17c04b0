//! Events: the closed list of everything that can happen to a master.
//!
//! The service converts link messages, HTTP calls, results of registry writes and expired timers into events. Nothing
//! else changes [`State`](super::State).

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use model::problems::Unreadiness;
use model::{AgentId, ExecutorId, FrameworkId, OfferId, TaskId, TaskState, Timestamp};
use security::Caller;
use wire::link::NetworkNeeds;
use wire::v1;
use wire::v1::allocator::inverse_offer_status::Status as InverseOfferAnswer;
use wire::v1::scheduler::call;

use super::grants::GrantsRequest;
use super::ids::{CallId, LaunchId, LinkId, StreamId, WriteId};
use super::maintenance::MaintenanceAction;
use super::networks::NetworkAction;
use super::networks::isolation::ClusterServers;
use super::registry::RegistryState;
use super::report::{AgentRegistration, AgentReport, ReportedTask};
use super::roles::RoleAction;
use super::secrets::SecretChange;

/// An event that the state handles.
#[derive(Clone, Debug)]
pub enum Event {
    /// This master was elected; these are the contents of its registry. Always the first event.
    Elected(Box<RegistryState>),
    /// An agent without an id registers, with the first message of its link.
    AgentRegisters { link: LinkId, registration: Box<AgentRegistration> },
    /// An agent with an id registers again, with the first message of its link.
    AgentReregisters { link: LinkId, agent: AgentId, report: Box<AgentReport> },
    /// The agent has killed its tasks and leaves for good.
    AgentUnregisters { link: LinkId },
    /// An agent sends a status update of a task.
    TaskUpdate {
        link: LinkId,
        framework: FrameworkId,
        /// Id of the task's launch; none if the agent's version doesn't support launch ids.
        launch: Option<LaunchId>,
        /// The status, with its UUID.
        status: Box<v1::TaskStatus>,
        /// The newest state that the agent knows, which may be later than that of the status.
        latest_state: TaskState,
        /// Why the task terminated, if it has; for the log.
        end_reason: Option<String>,
    },
    /// An executor has exited on its agent.
    ExecutorEnded {
        link: LinkId,
        framework: FrameworkId,
        executor: ExecutorId,
        /// Status of its process as from wait(2); none if it never ran.
        status: Option<i32>,
    },
    /// An executor sends data to its framework.
    ExecutorMessage { link: LinkId, framework: FrameworkId, executor: ExecutorId, data: Bytes },
    /// An operation has finished on its agent.
    OperationDone { link: LinkId, uuid: [u8; 16], status: Box<v1::OperationStatus> },
    /// An agent responds to the request for its history.
    AgentHistory {
        link: LinkId,
        agent: AgentId,
        /// Acknowledged terminal tasks.
        completed: Vec<ReportedTask>,
    },
    /// An agent states everything that it needs in overlay networks.
    NetworkNeeds { link: LinkId, needs: Box<NetworkNeeds> },
    /// An agent reports the disk space that teams use.
    TeamDiskUsage { link: LinkId, usage: Box<wire::link::TeamDiskUsage> },
    /// An agent reports the progress or the result of a pull.
    ImageStatus { link: LinkId, status: Box<wire::link::ImageStatus> },
    /// An agent lists its named volumes.
    VolumesHeld { link: LinkId, report: Box<wire::link::HeldVolumes> },
    /// An agent lists its images.
    ImagesHeld { link: LinkId, images: super::HeldImages },
    /// An agent takes part in peer-to-peer image distribution.
    ToTracker { link: LinkId, message: Box<wire::link::to_tracker::Body> },
    /// An agent has newer grants than this master has sent.
    GrantsCopy { link: LinkId, copy: Box<security::access::AccessRecord> },
    /// The masters, ZooKeeper servers or gateways have changed.
    ClusterServers(Box<ClusterServers>),
    /// A gateway has reported the requests of apps.
    Requests(Vec<model::traffic::AppReport>),
    /// The file of `--whitelist` has changed.
    WhitelistChanged(super::Whitelist),
    /// An agent answered a ping, or reports a changed problem.
    Pong {
        link: LinkId,
        /// The reason why the agent can't run new tasks, if any.
        problem: Option<Unreadiness>,
    },
    /// The problems of an agent's host have changed.
    HostProblems { link: LinkId, problems: Vec<model::problems::Problem> },
    /// A connected agent stopped responding, or responds again.
    LinkSilence {
        link: LinkId,
        /// Time of the last message while the agent is silent; none when it responds again.
        since: Option<Timestamp>,
    },
    /// A heartbeat is overdue, or a message has arrived after that.
    LinkOverdue { link: LinkId, is_overdue: bool },
    /// The result of [`Effect::ProbeHost`](super::Effect::ProbeHost).
    HostProbed { probe: Box<super::HostProbe>, result: super::ProbeResult },
    /// A link was closed.
    LinkLost { link: LinkId },
    /// A scheduler subscribes. It gets a SUBSCRIBED or ERROR event on the stream.
    Subscribe {
        stream: StreamId,
        /// The stream's `Mesos-Stream-Id`, which later calls must contain.
        stream_token: Arc<str>,
        caller: Caller,
        subscription: Subscription,
    },
    /// Any other call of a scheduler.
    Scheduler {
        call: CallId,
        framework: FrameworkId,
        /// Boxed, because the task of each link has room for several events.
        caller: Box<Caller>,
        /// The `Mesos-Stream-Id` header, if any.
        stream_token: Option<String>,
        action: SchedulerAction,
    },
    /// An operator subscribes to the event stream.
    Watch { stream: StreamId, caller: Caller },
    /// A scheduler's or an operator's stream was closed.
    StreamLost { stream: StreamId },
    /// A scheduler's stream was closed, and the credentials of its subscription were removed or have expired.
    StreamRevoked { stream: StreamId },
    /// A call of an operator that changes something.
    Operator { call: CallId, caller: Caller, action: OperatorAction },
    /// A registry write has finished or failed for good.
    Persisted {
        write_id: WriteId,
        /// Whether the change is stored. A failed write ends the master's leadership.
        done: bool,
    },
    /// Time has passed: due timers fire. See [`State::next_wakeup`](super::State::next_wakeup).
    Tick,
}

/// The arguments of SUBSCRIBE and UPDATE_FRAMEWORK.
#[derive(Clone, Debug)]
pub struct Subscription {
    /// Description of the framework, with its `id` unless it is new.
    pub info: Box<v1::FrameworkInfo>,
    /// Roles for which the framework wants no offers for now.
    pub suppressed_roles: Vec<String>,
    /// The agents that the framework wants offers of.
    pub constraints: Option<Box<v1::scheduler::OfferConstraints>>,
}

/// Calls of a scheduler other than SUBSCRIBE.
#[derive(Clone, Debug)]
pub enum SchedulerAction {
    /// Remove the framework and kill its tasks.
    Teardown,
    /// Use offers. The remaining resources are declined.
    Accept {
        /// Offers of one agent and one role.
        offers: Vec<OfferId>,
        /// Operations, executed in this order.
        operations: Vec<v1::offer::Operation>,
        /// `filters.refuse_seconds` as sent.
        refuse_seconds: Option<f64>,
    },
    Decline {
        offers: Vec<OfferId>,
        /// `filters.refuse_seconds` as sent.
        refuse_seconds: Option<f64>,
    },
    /// Accept or decline inverse offers.
    AnswerInverseOffers {
        offers: Vec<OfferId>,
        answer: InverseOfferAnswer,
        /// `filters.refuse_seconds` as sent.
        refuse_seconds: Option<f64>,
    },
    /// Remove filters and offer again, for these roles or, if empty, for all roles of the framework.
    Revive {
        roles: Vec<String>,
    },
    /// Stop offers until REVIVE, for these roles or, if empty, for all roles of the framework.
    Suppress {
        roles: Vec<String>,
    },
    Kill {
        task: TaskId,
        /// The agent that the scheduler expects the task on.
        agent: Option<AgentId>,
        /// `kill_policy.grace_period` of the call.
        grace: Option<Duration>,
    },
    /// Acknowledge a status update.
    Acknowledge {
        agent: AgentId,
        task: TaskId,
        uuid: Vec<u8>,
    },
    /// Send the state of these tasks or, if empty, of all tasks.
    Reconcile {
        /// Tasks with the agent that the scheduler expects each on.
        tasks: Vec<(TaskId, Option<AgentId>)>,
    },
    /// REQUEST: accepted without effect, as in Mesos' allocator.
    Request,
    /// Stop offers until the next subscription. Only libmesos sends this, when its driver is aborted.
    Deactivate,
    /// Replace the description of the framework.
    UpdateFramework(Subscription),
    Message {
        agent: AgentId,
        executor: ExecutorId,
        data: Vec<u8>,
    },
    Shutdown {
        agent: AgentId,
        executor: ExecutorId,
    },
    AcknowledgeOperation {
        agent: AgentId,
        id: v1::OperationId,
        uuid: Vec<u8>,
    },
    /// Send the state of these operations or, if empty, of all operations.
    ReconcileOperations {
        /// Operations with the agents that the scheduler expects them on.
        operations: Vec<v1::scheduler::call::reconcile_operations::Operation>,
    },
    /// A call of the type UNKNOWN.
    Ignored(call::Type),
}

impl SchedulerAction {
    pub fn kind(&self) -> call::Type {
        use call::Type;
        match self {
            SchedulerAction::Teardown => Type::Teardown,
            SchedulerAction::Accept { .. } => Type::Accept,
            SchedulerAction::Decline { .. } => Type::Decline,
            SchedulerAction::AnswerInverseOffers { answer: InverseOfferAnswer::Accept, .. } => {
                Type::AcceptInverseOffers
            }
            SchedulerAction::AnswerInverseOffers { .. } => Type::DeclineInverseOffers,
            SchedulerAction::Revive { .. } => Type::Revive,
            SchedulerAction::Suppress { .. } => Type::Suppress,
            SchedulerAction::Kill { .. } => Type::Kill,
            SchedulerAction::Acknowledge { .. } => Type::Acknowledge,
            SchedulerAction::Reconcile { .. } => Type::Reconcile,
            SchedulerAction::Request => Type::Request,
            SchedulerAction::Deactivate => Type::Unknown,
            SchedulerAction::UpdateFramework { .. } => Type::UpdateFramework,
            SchedulerAction::Message { .. } => Type::Message,
            SchedulerAction::Shutdown { .. } => Type::Shutdown,
            SchedulerAction::AcknowledgeOperation { .. } => Type::AcknowledgeOperationStatus,
            SchedulerAction::ReconcileOperations { .. } => Type::ReconcileOperations,
            SchedulerAction::Ignored(kind) => *kind,
        }
    }
}

/// Calls of an operator that change something.
#[derive(Clone, Debug)]
pub enum OperatorAction {
    /// Remove a framework and kill its tasks.
    Teardown {
        framework: FrameworkId,
    },
    /// Change the reservations or volumes of an agent.
    Operation {
        agent: AgentId,
        operation: Box<v1::offer::Operation>,
    },
    MarkAgentGone {
        agent: AgentId,
    },
    /// Change the maintenance schedule, or drain, deactivate or reactivate an agent.
    Maintenance(MaintenanceAction),
    Roles(RoleAction),
    /// Create or remove an overlay network.
    Network(NetworkAction),
    ForgetVolume(Box<super::ForgottenVolume>),
    Backups(Box<super::BackupChange>),
    /// Set or delete a secret.
    Secret(SecretChange),
    /// Check, declare, share or release claims.
    Claims(Box<super::ClaimAction>),
    /// Change the record of a stack.
    Stack(Box<model::stacks::StackRequest>),
    Grants(Box<GrantsRequest>),
    /// A dry run of [`OperatorAction::Grants`].
    CheckGrants(Box<GrantsRequest>),
    Team(Box<super::teams::TeamRequest>),
}
