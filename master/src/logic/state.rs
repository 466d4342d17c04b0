//! State of a leading master, grouped by subject. The other files of this directory contain the handlers that change it.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use model::clocks::Jumps;
use model::networks::Subnet;
use model::random::SeededRng;
use model::{AgentId, MasterId, Moment};
use security::access::AccessPolicy;
use wire::v1;

use super::claims::ClaimState;
use super::counters::MasterCounters;
use super::effect::Effect;
use super::grants::AccessState;
use super::history::HistoryRequests;
use super::images::Pulls;
use super::images::tracker::{ImageSharing, Tracker};
use super::maintenance::MaintenanceState;
use super::networks::NetworkState;
use super::pending_writes::PendingWrites;
use super::pings::Liveness;
use super::roles::{RoleState, SharingSettings};
use super::secrets::Secrets;
use super::tables::{Agents, Executors, Frameworks, Offers, Operations, Tasks};
use super::task_log::TaskLog;
use super::timers::Timers;
use super::vips::VipState;
use super::volumes::{VolumeTable, VolumeWork};
use super::watch::Subscribers;
use crate::allocator::Allocator;

/// Settings that stay the same during a leadership.
#[derive(Clone, Debug)]
pub struct Settings {
    /// Random id of this master, new with each start.
    pub master: MasterId,
    /// Grows with each leader of the same registry.
    pub epoch: u64,
    /// Interval between two pings of an agent. Mesos: 15 s.
    pub agent_ping_timeout: Duration,
    /// Number of missed pings after which an agent is marked unreachable. Mesos: 5.
    pub max_agent_ping_timeouts: u32,
    /// Time that a disconnected or recovered agent has to come back. Mesos: 10 min.
    pub agent_reregister_timeout: Duration,
    /// Whether a recovered agent normally gets only the time of its pings instead. Only `tepui server` sets it.
    pub shortens_recovery: bool,
    /// Whether hosts are probed, so that Marathon can start stand-ins for the dead ones.
    pub stand_ins: bool,
    /// Interval between two rounds of the allocator. Mesos: 1 s.
    pub allocation_interval: Duration,
    /// Interval between two heartbeats of an event stream. Mesos: 15 s.
    pub heartbeat_interval: Duration,
    /// Time after which unused offers are rescinded, if set.
    pub offer_timeout: Option<Duration>,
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
    pub agent_removal_interval: Option<Duration>,
    /// Maximum share of the registered agents that a new leader may mark unreachable when they don't come back. Mesos:
    /// 1.
    pub recovery_agent_removal_limit: f64,
    /// Maximum number of subscribers of the operator event stream. Beyond it the oldest stream is closed. Mesos: 1000.
    pub max_operator_subscribers: usize,
    /// Interval between two prunings of the registry. Mesos: 15 min.
    pub registry_gc_interval: Duration,
    /// Age at which unreachable and gone agents are removed from the registry. Mesos: two weeks.
    pub registry_max_agent_age: Duration,
    /// Maximum number of unreachable agents kept in the registry, and likewise of gone ones. The oldest are removed
    /// first. Mesos: 102,400.
    pub registry_max_agent_count: usize,
    /// Range of the VIPs that the master chooses; none turns VIPs off.
    pub virtual_addresses: Option<Subnet>,
    /// How long a deletion of backups waits if no admin has asked for it.
    pub backup_purge_delay: Duration,
    /// The TCP ports of the servers. Only `tepui server` sets them, which also turns on the fencing of removed hosts
    /// and the waiting for volumes that have backups.
    pub server_ports: Option<std::collections::BTreeSet<u16>>,
    /// The ports of servers with `--port_offset`, which restricted teams can't publish.
    pub moved_ports: std::collections::BTreeSet<u16>,
    /// The id of the cluster. Only `tepui server` has one.
    pub cluster_id: Option<String>,
    /// Whether `tepui restore --rehearsal` has made the cluster, which then only reads its backup target.
    pub is_rehearsal: bool,
    /// Whether agents get images from each other.
    pub image_sharing: ImageSharing,
}

/// The complete state of a leading master. Views are snapshots of its public part.
#[derive(Debug)]
pub struct State {
    pub settings: Arc<Settings>,
    /// Time when this leadership began.
    pub elected: Moment,

    pub agents: Agents,
    pub frameworks: Frameworks,
    pub tasks: Tasks,
    pub executors: Executors,
    pub offers: Offers,
    pub operations: Operations,

    pub roles: RoleState,
    pub maintenance: MaintenanceState,
    pub networks: NetworkState,
    pub vips: VipState,
    pub claims: ClaimState,
    pub stacks: super::StackTable,
    pub releases: super::ReleaseTable,
    pub(super) request_tallies: super::releases::RequestTallies,
    pub volumes: VolumeTable,
    pub replicas: super::Replicas,
    pub secrets: Secrets,
    /// The ACL file, which the service sets, and the grants as the registry has them.
    pub policy: AccessPolicy,
    /// The service sets the first one before the election.
    pub whitelist: super::Whitelist,
    pub counters: MasterCounters,

    pub(crate) allocator: Allocator,
    pub(crate) writes: PendingWrites,
    pub(super) subscribers: Subscribers,
    pub(super) access: AccessState,
    pub(super) liveness: Liveness,
    pub(super) dead_hosts: super::dead_hosts::DeadHosts,
    pub(super) host_problems: super::agent_problems::HostProblems,
    pub(super) history_requests: HistoryRequests,
    pub(super) pulls: Pulls,
    pub(super) volume_work: VolumeWork,
    pub(super) team_disk: super::team_disk::TeamDisk,
    pub(super) tracker: Tracker,
    pub(super) task_log: TaskLog,
    pub(super) timers: Timers,
    pub(super) generators: Generators,
    pub(super) phase: Phase,

    /// Time of the current step.
    pub(super) now: Moment,
    pub(super) jumps: Jumps,
    /// Effects of the current step, in order.
    pub(crate) effects: Vec<Effect>,
    /// Agents whose free resources changed in the current step.
    pub(super) changed_agents: BTreeSet<AgentId>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Phase {
    /// Waiting for `Event::Elected`.
    Starting,
    Leading,
    /// The registry has failed, and all further events are ignored.
    SteppedDown,
}

/// Sources of ids and random choices.
#[derive(Debug)]
pub(super) struct Generators {
    pub(super) next_agent: u64,
    pub(super) next_framework: u64,
    pub(super) last_offer: u64,
    pub(super) allocation: SeededRng,
    /// Separate from `allocation`, because each launch would otherwise change the order of later offers.
    pub(super) uuids: SeededRng,
}

impl State {
    /// Creates the state of a master that was just elected, before `Event::Elected`. `seed` determines every random
    /// choice.
    pub fn new(settings: Settings, seed: u64, now: Moment) -> State {
        State {
            allocator: Allocator::new(
                now.instant,
                settings.allocation_interval,
                settings.sharing.allocator.clone(),
            ),
            settings: Arc::new(settings),
            elected: now,
            agents: Default::default(),
            frameworks: Default::default(),
            tasks: Default::default(),
            executors: Default::default(),
            offers: Default::default(),
            operations: Default::default(),
            roles: Default::default(),
            maintenance: Default::default(),
            networks: Default::default(),
            vips: Default::default(),
            claims: Default::default(),
            stacks: Default::default(),
            releases: Default::default(),
            request_tallies: Default::default(),
            volumes: Default::default(),
            volume_work: Default::default(),
            replicas: Default::default(),
            secrets: Default::default(),
            policy: Default::default(),
            whitelist: Default::default(),
            counters: Default::default(),
            writes: Default::default(),
            subscribers: Default::default(),
            access: Default::default(),
            liveness: Default::default(),
            dead_hosts: Default::default(),
            host_problems: Default::default(),
            history_requests: Default::default(),
            pulls: Default::default(),
            team_disk: Default::default(),
            tracker: Default::default(),
            task_log: Default::default(),
            timers: Default::default(),
            generators: Generators {
                next_agent: 0,
                next_framework: 0,
                last_offer: 0,
                allocation: SeededRng::new(seed),
                uuids: SeededRng::new(!seed),
            },
            phase: Phase::Starting,
            now,
            jumps: Jumps::default(),
            effects: Vec::new(),
            changed_agents: BTreeSet::new(),
        }
    }

    pub(super) fn has_stepped_down(&self) -> bool {
        self.phase == Phase::SteppedDown
    }
}
