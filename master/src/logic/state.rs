//! State of a leading master, as plain data. The other files of this directory contain the code that changes it.
//!
//! Rows are `Arc`s in copy-on-write tables. So publishing a view (see `crate::view`) takes microseconds, and views
//! share unchanged rows.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;

use model::networks::Subnet;
use model::random::SeededRng;
use model::virtual_addresses::VirtualPort;
use model::{AgentId, CowMap, FrameworkId, MasterId, OfferId, Resources, Role, TaskId, TaskState, Timestamp};
use security::access::Policy;
use wire::v1;

use super::claims::{ClaimState, ClaimTable};
use super::counters::MasterCounters;
use super::effect::Effect;
use super::event::{LinkId, Offer, StreamId, WriteId};
use super::executors::{Executor, ExecutorKey};
use super::grants::AccessState;
use super::history::{HistoryRequests, OrphanTasks};
use super::identity::Identity;
use super::launch_id::{LaunchId, LaunchKey};
use super::maintenance::{Deactivation, MaintenanceQueue, MaintenanceTables};
use super::networks::isolation::Isolation;
use super::networks::{AgentNeeds, NetworkQueue, NetworkTable};
use super::operations::{Operation, OperationKey};
use super::pending_writes::PendingWrite;
use super::problems::AgentProblem;
use super::roles::{RoleConfig, SharingSettings};
use super::secrets::Secrets;
use super::subscription::FrameworkConstraints;
use super::task_log::TaskLog;
use super::timers::{TimerKey, Timers};
use super::unreachable_queue::UnreachableQueue;
use super::virtual_addresses::{PortInstances, VirtualAddressTable, VirtualQueue};
use crate::allocator::Allocator;

/// Key of a task in the tables.
pub(super) type TaskKey = (FrameworkId, TaskId);

/// Settings that stay the same during a leadership.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Random id of this master, new with each start.
    pub master: MasterId,
    /// Grows with each leader of the same registry.
    pub epoch: u64,
    /// Interval between two pings of an agent. Mesos: 15 s.
    pub agent_ping_timeout: std::time::Duration,
    /// Number of missed pings after which an agent is marked unreachable. Mesos: 5.
    pub max_agent_ping_timeouts: u32,
    /// Time that a disconnected or recovered agent has to come back. Mesos: 10 min.
    pub agent_reregister_timeout: std::time::Duration,
    /// Interval between two rounds of the allocator. Mesos: 1 s.
    pub allocation_interval: std::time::Duration,
    /// Interval between two heartbeats of an event stream. Mesos: 15 s.
    pub heartbeat_interval: std::time::Duration,
    /// Time after which unused offers are rescinded, if set.
    pub offer_timeout: Option<std::time::Duration>,
    /// Roles, weights and the allocator.
    pub sharing: Arc<SharingSettings>,
    /// Maximum number of completed frameworks kept. Mesos: 50.
    pub max_completed_frameworks: usize,
    /// Maximum number of completed tasks kept per framework. Mesos: 1000.
    pub max_completed_tasks: usize,
    /// Maximum number of unreachable tasks kept per framework. Mesos: 1000.
    pub max_unreachable_tasks: usize,
    /// Whether frameworks may run as root. Mesos: true.
    pub root_submissions: bool,
    /// Region and zone of the master.
    pub domain: Option<v1::DomainInfo>,
    /// Whether agents without a domain are refused.
    pub require_agent_domain: bool,
    /// Minimum interval between two agents that are marked unreachable, if set.
    pub agent_removal_interval: Option<std::time::Duration>,
    /// Maximum share of the registered agents that a new leader may mark unreachable when they don't come back. Mesos:
    /// 1.
    pub recovery_agent_removal_limit: f64,
    /// Maximum number of subscribers of the operator event stream. Beyond it the oldest stream is closed. Mesos: 1000.
    pub max_operator_subscribers: usize,
    /// Interval between two prunings of the registry. Mesos: 15 min.
    pub registry_gc_interval: std::time::Duration,
    /// Age at which unreachable and gone agents are removed from the registry. Mesos: two weeks.
    pub registry_max_agent_age: std::time::Duration,
    /// Maximum number of unreachable agents kept in the registry, and likewise of gone ones. The oldest are removed
    /// first. Mesos: 102,400.
    pub registry_max_agent_count: usize,
    /// Range of the virtual addresses that the master chooses; none turns virtual addresses off.
    pub virtual_addresses: Option<Subnet>,
}

/// Description of an agent from its registration, as offers and views show it.
#[derive(Clone, Debug, PartialEq)]
pub struct AgentFacts {
    pub id: AgentId,
    /// The registered info, with `id` set.
    pub info: v1::AgentInfo,
    /// `ip:port` of its HTTP API.
    pub address: String,
    /// SemVer version of the agent.
    pub version: String,
    pub capabilities: Vec<String>,
    /// Whether the agent's version supports executors of frameworks, and launch ids.
    pub runs_executors: bool,
    /// Whether the agent enforces workload policies.
    pub enforces_policies: bool,
}

/// A registered agent.
#[derive(Clone, Debug)]
pub struct Agent {
    pub facts: Arc<AgentFacts>,
    /// Total resources, with dynamic reservations and persistent volumes.
    pub total: Resources,
    /// Resources used by tasks and executors, by framework, allocated to their roles.
    pub used: BTreeMap<FrameworkId, Resources>,
    /// Offered resources, by offer.
    pub offers: BTreeMap<OfferId, Resources>,
    /// Its link while the agent is connected.
    pub link: Option<LinkId>,
    /// Whether the agent's resources may be offered: it is connected and not deactivated.
    pub active: bool,
    /// Set while an operator has deactivated the agent.
    pub deactivation: Option<Arc<Deactivation>>,
    /// Time of the first registration with this leader.
    pub registered: Timestamp,
    /// Time of the last re-registration.
    pub reregistered: Option<Timestamp>,
    /// Time when the link was lost.
    pub disconnected: Option<Timestamp>,
    /// Number of successive pings without a response.
    pub pings_missed: u32,
    /// Time of the last message while the agent is connected but doesn't respond.
    pub silent_since: Option<Timestamp>,
    /// Whether the agent is silent or has been disconnected for some seconds. Its tasks are then only a fallback.
    pub is_cut_off: bool,
    /// The reported reason why the agent can't run new tasks, if any.
    pub reported_problem: Option<AgentProblem>,
    /// Id of the agent process. It stays the same when the process repeats its registration.
    pub incarnation: String,
}

/// An agent that was marked unreachable.
#[derive(Clone, Default, PartialEq, Eq, Debug)]
pub struct LostAgent {
    pub since: Timestamp,
    /// Hostname; empty if an earlier version marked the agent.
    pub hostname: String,
    /// `ip:port` of its HTTP API, or `hostname:port`; empty if an earlier version marked the agent.
    pub address: String,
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
    /// Tasks that ended and were acknowledged, oldest first.
    pub completed: VecDeque<Arc<Task>>,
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
    /// Whether the framework has acknowledged the end of the task.
    pub is_end_acknowledged: bool,
    /// Whether the end of the task was logged.
    pub is_end_logged: bool,
    /// Whether the task is kept out of rotation, usually because its scheduler has not reported it as ready.
    pub is_withheld: bool,
}

/// A framework's request to kill a task.
#[derive(Clone, Copy, Debug)]
pub struct KillRequest {
    /// Grace period of the request, which overrides the task's own.
    pub grace: Option<std::time::Duration>,
}

/// The complete state of a leading master. Views have only its public part.
#[derive(Clone, Debug)]
pub struct State {
    pub settings: Arc<Settings>,
    /// Registered agents.
    pub agents: CowMap<AgentId, Agent>,
    /// Agents from the registry that have not come back since this master leads.
    pub recovered: CowMap<AgentId, v1::AgentInfo>,
    /// Agents that were marked unreachable.
    pub unreachable: CowMap<AgentId, LostAgent>,
    /// Agents that were marked gone, with the time.
    pub gone: BTreeMap<AgentId, Timestamp>,
    /// Subscribed and recovered frameworks.
    pub frameworks: CowMap<FrameworkId, Framework>,
    /// Removed frameworks, oldest first.
    pub completed_frameworks: VecDeque<Arc<Framework>>,
    /// Tasks on registered agents, including ended ones whose end is not acknowledged yet.
    pub tasks: CowMap<(FrameworkId, TaskId), Task>,
    /// Tasks on unreachable agents.
    pub unreachable_tasks: CowMap<(FrameworkId, TaskId), Task>,
    /// Executors of frameworks on registered agents, without those of command tasks.
    pub executors: CowMap<ExecutorKey, Executor>,
    /// Outstanding offers.
    pub offers: CowMap<OfferId, Offer>,
    /// Operations on reservations and volumes that are pending, or whose status is not acknowledged yet.
    pub operations: CowMap<OperationKey, Operation>,
    /// Quota and weights, as the registry has them.
    pub roles: CowMap<Role, RoleConfig>,
    /// Quota and weights with the changes that are being written.
    pub(super) planned_roles: CowMap<Role, RoleConfig>,
    /// Named networks, as the registry has them.
    pub networks: Arc<NetworkTable>,
    /// What registered agents need in named networks, as far as they have stated it.
    pub network_needs: CowMap<AgentId, AgentNeeds>,
    /// The maintenance schedule and deactivated agents, as the registry has them, and inverse offers.
    pub maintenance: MaintenanceTables,
    /// Virtual addresses, as the registry has them.
    pub virtual_addresses: Arc<VirtualAddressTable>,
    /// Stored secrets, encrypted, with this master's keys.
    pub secrets: Secrets,
    /// The names that belong to top-level paths.
    pub claims: ClaimTable,
    pub(super) claim_state: ClaimState,
    /// Ports of virtual addresses, with the tasks behind them.
    pub virtual_ports: CowMap<VirtualPort, PortInstances>,
    /// The ACL file, which the service sets, and the grants as the registry has them.
    pub policy: Policy,
    pub(super) access: AccessState,
    /// Random number generator, seeded by the service.
    pub random: SeededRng,
    /// Generator of launch ids. Without one of its own, each launch would change the order of later offers.
    pub(super) launch_id_random: SeededRng,
    /// Time when this leadership began.
    pub elected: Timestamp,
    pub counters: MasterCounters,
    /// Time of the current step.
    pub(super) now: Timestamp,
    /// Effects of the current step, in order.
    pub(crate) effects: Vec<Effect>,
    /// Whether `Elected` was handled.
    pub(super) is_elected: bool,
    /// Whether the registry failed; the state ignores all events from then on.
    pub(super) stepped_down: bool,
    pub(super) id_counters: IdCounters,
    pub(super) timers: Timers,
    /// Continuations of registry writes that are not stored yet.
    pub(crate) pending_writes: BTreeMap<WriteId, PendingWrite>,
    /// Agents of which a change is being written.
    pub(super) transitions: BTreeMap<AgentId, WriteId>,
    /// Links of agents whose registration is being written.
    pub(super) registering_links: BTreeMap<LinkId, WriteId>,
    /// Addresses of new agents whose registration is being written.
    pub(super) registering_addresses: BTreeMap<String, WriteId>,
    /// Registered agents by link.
    pub(super) links: BTreeMap<LinkId, AgentId>,
    /// Registered agents by address.
    pub(super) addresses: BTreeMap<String, AgentId>,
    /// Verified identities that registered the agents.
    pub(super) owners: BTreeMap<AgentId, Arc<Identity>>,
    /// Pings of registered agents.
    pub(super) pings: BTreeMap<AgentId, Pings>,
    /// Subscribers of the operator event stream, oldest first.
    pub(super) operator_subscribers: BTreeSet<StreamId>,
    /// Agents that are to be marked unreachable.
    pub(super) unreachable_queue: UnreachableQueue,
    /// Agents that unregistered while another change of them is being written.
    pub(super) leaving: BTreeSet<AgentId>,
    /// Number of agents in the registry when this master became leader.
    pub(super) recovered_at_first: usize,
    /// Connected frameworks by stream.
    pub(super) streams: BTreeMap<StreamId, FrameworkId>,
    /// Failover timers of disconnected frameworks. Such timers may be years away, so they are cancelled when no longer
    /// needed.
    pub(super) failovers: BTreeMap<FrameworkId, TimerKey>,
    /// Rows of `tasks` by agent.
    pub(super) tasks_of_agent: BTreeMap<AgentId, BTreeSet<TaskKey>>,
    /// Rows of `unreachable_tasks` by agent.
    pub(super) unreachable_of_agent: BTreeMap<AgentId, BTreeSet<TaskKey>>,
    /// Rows of `unreachable_tasks` by framework, oldest first. Some of these rows may be gone.
    pub(super) unreachable_order: BTreeMap<FrameworkId, VecDeque<(TaskId, Timestamp)>>,
    /// Rows of `executors` by agent.
    pub(super) executors_of_agent: BTreeMap<AgentId, BTreeSet<ExecutorKey>>,
    /// Executors on unreachable agents whose shutdown was requested.
    pub(super) unreachable_shutdowns: BTreeSet<ExecutorKey>,
    /// Rows of `offers` by framework.
    pub(super) offers_of_framework: BTreeMap<FrameworkId, BTreeSet<OfferId>>,
    /// Stale tasks: an agent still runs them, although they were declared ended or their framework has another task
    /// with the same id. They are killed, the master acknowledges their updates, and their resources count as used
    /// until they end.
    pub(super) stale_tasks: BTreeMap<AgentId, BTreeMap<LaunchKey, Resources>>,
    /// Ended tasks of frameworks that this leader doesn't know yet.
    pub(super) orphan_tasks: OrphanTasks,
    /// Agents whose ended tasks are still to be requested.
    pub(super) history_requests: HistoryRequests,
    /// Work on named networks that waits.
    pub(super) network_queue: NetworkQueue,
    pub(super) isolation: Isolation,
    /// Work on maintenance that waits.
    pub(super) maintenance_queue: MaintenanceQueue,
    /// Work on virtual addresses that waits.
    pub(super) virtual_queue: VirtualQueue,
    /// Agents whose free resources changed in this step.
    pub(super) changed_agents: BTreeSet<AgentId>,
    /// Tasks whose endpoints may have changed in this step.
    pub(super) touched_endpoints: BTreeSet<TaskKey>,
    /// Rate limit of log lines about tasks.
    pub(super) task_log: TaskLog,
    pub(crate) allocator: Allocator,
}

/// Last numbers used in ids, by kind.
#[derive(Clone, Debug, Default)]
pub(super) struct IdCounters {
    pub(super) agent: u64,
    pub(super) framework: u64,
    pub(super) offer: u64,
    pub(super) write_id: u64,
    pub(super) pings: u64,
}

/// Pings of one agent.
#[derive(Clone, Debug, Default)]
pub(super) struct Pings {
    /// Distinguishes the timers of this registration from those of older ones.
    pub(super) generation: u64,
    /// Number of the last ping.
    pub(super) sequence: u64,
    /// Whether the last ping is still unanswered.
    pub(super) unanswered: bool,
}
