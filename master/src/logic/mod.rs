//! Decision logic of the master, as a state machine: [`State::step`] applies an [`Event`] to the [`State`] and returns
//! [`Effect`]s.
//!
//! Nothing here does I/O, reads a clock or uses randomness without a seed. Work that must wait for the registry is
//! stored as a [`PendingWrite`](pending_writes::PendingWrite) under the id of its write.
//!
//! `HashMap` is not used, since its order is random. Timers are data in the state, so the simulation runs the same
//! code.

mod accept;
mod accounting;
mod agent_removal;
mod agent_right;
mod agents;
mod call_error;
mod calls;
mod claims;
mod counters;
mod effect;
mod endpoints;
mod event;
mod executors;
#[cfg(test)]
mod fixture;
mod frameworks;
mod grants;
mod history;
mod identity;
mod invariants;
mod launch;
mod launch_id;
mod lost_grants;
mod maintenance;
mod networks;
mod offers;
mod operations;
mod pending_writes;
mod permissions;
mod pings;
mod policies;
mod problems;
mod reconcile;
mod recovery;
mod registry;
mod report;
mod reregistration;
mod roles;
mod secrets;
mod state;
mod status;
mod subscription;
mod task_log;
mod tasks;
mod team_limits;
mod timers;
mod unreachable_queue;
mod update_framework_info;
mod validate;
mod virtual_addresses;
mod watch;

use std::sync::Arc;

use model::random::SeededRng;
use model::{TaskId, Timestamp};

use crate::allocator::Allocator;
pub(crate) use accounting::tasks_of;
pub use call_error::CallError;
pub use claims::{ClaimAction, ClaimChanges, ClaimRecords, ClaimRow, ClaimTable};
pub use counters::{CounterName, FrameworkCounters, MasterCounters};
pub use effect::{Effect, OfferOut, SchedulerEvent};
pub use event::{CallId, Event, LinkId, Offer, OperatorAction, SchedulerAction, StreamId, WriteId};
pub use executors::{Executor, ExecutorKey, executor_ids, executors_of};
pub use grants::GrantsRequest;
pub use identity::{Identity, PeerAuthentication};
pub use invariants::CheckedTables;
pub use launch_id::LaunchId;
pub use maintenance::{
    Deactivation, Drain, DrainPhase, InverseOffer, InverseOfferState, MOVES_TASKS_LABEL, Machine,
    MaintenanceAction, MaintenanceChange, MaintenanceRecords, MaintenanceTables, Schedule,
};
pub use model::CowMap;
pub use networks::isolation::{ClusterServers, GatewayPorts};
pub use networks::{
    AgentNeeds, Network, NetworkAction, NetworkChange, NetworkMember, NetworkTable, NewNetwork,
};
pub(crate) use networks::{MAX_NETWORKS, check_subnet};
pub(crate) use operations::valid_resource;
pub use operations::{Operation, OperationKey, operations_on};
pub use problems::AgentProblem;
pub use registry::{RegistryOperation, RegistryState};
pub use report::{AgentRegistration, AgentReport, ReportedExecutor, ReportedTask};
pub use roles::{
    ExplainRequest, ExplainSubject, ExplainedPart, RoleAction, RoleChange, RoleConfig, RoleQuota, RoleTable,
    SharingSettings, VisibleNames,
};
pub(crate) use roles::{RoleUsage, check_stored, role_usage};
pub use secrets::{MasterKeys, SecretChange, SecretTable, Secrets, StoredSecret};
pub use security::Caller;
pub use state::{Agent, AgentFacts, Framework, KillRequest, LostAgent, Settings, State, Task};
pub(crate) use status::time_info;
pub use subscription::FrameworkConstraints;
pub(crate) use virtual_addresses::address_in;
pub use virtual_addresses::{
    AddressOwner, KeptAddress, PortInstances, VirtualAddressChange, VirtualAddressTable,
};
pub use watch::OperatorEvent;

use timers::{MAX_TIMERS_PER_STEP, Timer};

impl State {
    /// Creates the state of a master that was just elected, before [`Event::Elected`]. `seed` determines every random
    /// choice.
    pub fn new(settings: Settings, seed: u64, now: Timestamp) -> State {
        let allocator = Allocator::new(now, settings.allocation_interval, settings.sharing.allocator.clone());
        State {
            settings: Arc::new(settings),
            agents: CowMap::new(),
            recovered: Default::default(),
            unreachable: CowMap::new(),
            gone: Default::default(),
            frameworks: CowMap::new(),
            completed_frameworks: Default::default(),
            tasks: CowMap::new(),
            unreachable_tasks: CowMap::new(),
            executors: CowMap::new(),
            offers: CowMap::new(),
            operations: CowMap::new(),
            roles: CowMap::new(),
            planned_roles: CowMap::new(),
            networks: Default::default(),
            network_needs: CowMap::new(),
            maintenance: Default::default(),
            virtual_addresses: Default::default(),
            secrets: Default::default(),
            claims: Default::default(),
            claim_state: Default::default(),
            virtual_ports: CowMap::new(),
            policy: Default::default(),
            access: Default::default(),
            random: SeededRng::new(seed),
            launch_id_random: SeededRng::new(!seed),
            elected: now,
            counters: MasterCounters::default(),
            now,
            effects: Vec::new(),
            is_elected: false,
            stepped_down: false,
            id_counters: Default::default(),
            timers: Default::default(),
            pending_writes: Default::default(),
            transitions: Default::default(),
            registering_links: Default::default(),
            registering_addresses: Default::default(),
            links: Default::default(),
            addresses: Default::default(),
            owners: Default::default(),
            pings: Default::default(),
            operator_subscribers: Default::default(),
            unreachable_queue: Default::default(),
            leaving: Default::default(),
            recovered_at_first: 0,
            streams: Default::default(),
            failovers: Default::default(),
            tasks_of_agent: Default::default(),
            unreachable_of_agent: Default::default(),
            unreachable_order: Default::default(),
            executors_of_agent: Default::default(),
            unreachable_shutdowns: Default::default(),
            offers_of_framework: Default::default(),
            stale_tasks: Default::default(),
            orphan_tasks: Default::default(),
            history_requests: Default::default(),
            network_queue: Default::default(),
            isolation: Default::default(),
            maintenance_queue: Default::default(),
            virtual_queue: Default::default(),
            changed_agents: Default::default(),
            touched_endpoints: Default::default(),
            task_log: Default::default(),
            allocator,
        }
    }

    /// Applies one event: changes the state and appends effects to `out`, which must be executed in order.
    pub fn step(&mut self, now: Timestamp, event: Event, out: &mut Vec<Effect>) {
        if self.begin_step(now, event) {
            self.finish_step();
        }
        out.append(&mut self.effects);
    }

    /// First half of a step: applies the event. Returns whether the second half, [`State::finish_step`], must follow.
    pub(crate) fn begin_step(&mut self, now: Timestamp, event: Event) -> bool {
        // Events are ignored before the election and after a registry failure.
        if self.stepped_down || !(self.is_elected || matches!(event, Event::Elected(_))) {
            return false;
        }
        self.now = now;
        self.apply(event);
        self.count_events(0);
        true
    }

    /// Time of the next [`Event::Tick`]; earlier ticks do no harm.
    pub fn next_wakeup(&self) -> Option<Timestamp> {
        if self.stepped_down {
            return None;
        }
        [self.timers.next(), self.allocator.next_batch(), self.allocator.next_early_round()]
            .into_iter()
            .flatten()
            .min()
    }

    fn apply(&mut self, event: Event) {
        match event {
            Event::Elected(contents) => recovery::on_elected(self, *contents),
            Event::AgentRegisters { link, registration } => {
                agents::register(self, link, *registration);
            }
            Event::AgentReregisters { link, agent, report } => {
                agents::reregister(self, link, agent, *report);
            }
            Event::AgentUnregisters { link } => agent_removal::unregister(self, link),
            Event::TaskUpdate { link, framework, launch, status, latest_state, end_reason } => {
                let key = ((framework, TaskId::from(&status.task_id)), launch);
                tasks::on_status_update(self, link, &key, *status, (latest_state, end_reason.as_deref()));
            }
            Event::ExecutorEnded { link, framework, executor, status } => {
                executors::on_ended(self, link, (framework, executor), status);
            }
            Event::ExecutorMessage { link, framework, executor, data } => {
                executors::on_message(self, link, (&framework, &executor), data);
            }
            Event::OperationDone { link, uuid, status } => operations::on_done(self, link, uuid, *status),
            Event::AgentHistory { link, agent, completed } => {
                history::on_history(self, link, &agent, completed);
            }
            Event::GrantsCopy { link, copy } => lost_grants::on_copy(self, link, *copy),
            Event::NetworkNeeds { link, needs } => networks::on_needs(self, link, *needs),
            Event::ClusterServers(servers) => networks::isolation::on_servers(self, *servers),
            Event::Pong { link, problem } => pings::on_pong(self, link, problem),
            Event::LinkSilence { link, since } => problems::on_link_silence(self, link, since),
            Event::LinkLost { link } => pings::on_link_lost(self, link),
            Event::Subscribe { stream, stream_token, caller, info, suppressed_roles, constraints } => {
                frameworks::subscribe(
                    self,
                    (stream, stream_token),
                    &caller,
                    *info,
                    (&suppressed_roles, constraints),
                );
            }
            Event::Scheduler { call, framework, caller, stream_token, action } => {
                calls::scheduler(self, (call, *caller), &framework, stream_token, action);
            }
            Event::StreamLost { stream } => {
                self.operator_subscribers.remove(&stream);
                frameworks::on_stream_lost(self, stream);
            }
            Event::StreamRevoked { stream } => frameworks::on_stream_revoked(self, stream),
            Event::Watch { stream, caller } => watch::subscribe(self, stream, &caller),
            Event::Operator { call, caller, action } => calls::operator(self, (call, &caller), action),
            Event::Persisted { write_id, done } => recovery::on_written(self, write_id, done),
            Event::Tick => self.fire_timers(),
        }
    }

    fn fire_timers(&mut self) {
        for _ in 0..MAX_TIMERS_PER_STEP {
            let Some(timer) = self.timers.pop_due(self.now) else { break };
            match timer {
                Timer::Heartbeat(stream) => frameworks::heartbeat(self, stream),
                Timer::Failover(framework) => frameworks::on_failover_timeout(self, &framework),
                Timer::Ping(agent, generation) => pings::on_ping_timeout(self, &agent, generation),
                Timer::Reregister(agent, lost) => pings::on_reregister_timeout(self, &agent, lost),
                Timer::DisconnectGrace(agent, lost) => endpoints::on_grace_over(self, &agent, lost),
                Timer::RecoveryOver => recovery::on_recovery_timeout(self),
                Timer::Missing(after) => recovery::mark_missing(self, Some(after)),
                Timer::OfferExpires(offer) => offers::rescind(self, &offer),
                Timer::Operation(key) => operations::on_timer(self, &key),
                Timer::TaskLog => self.log_omitted_lines(),
                Timer::Prune => {
                    recovery::prune(self);
                    virtual_addresses::prune(self);
                    claims::prune(self);
                }
                Timer::Removal => unreachable_queue::on_timer(self),
                Timer::Histories => history::send_requests(self),
                Timer::Maintenance => maintenance::on_timer(self),
                Timer::Isolation => networks::isolation::on_timer(self),
                Timer::Networks => networks::on_timer(self),
                Timer::VirtualAddresses => virtual_addresses::on_timer(self),
                Timer::OperatorHeartbeat(stream) => watch::heartbeat(self, stream),
            }
        }
        if self.allocator.next_batch().is_some_and(|batch| batch <= self.now) {
            self.allocator.request_round();
        }
    }

    /// Second half of a step: updates virtual addresses with the tasks that changed, and the allocator with the agents
    /// whose free resources changed, and sends urgent offers.
    pub(crate) fn finish_step(&mut self) {
        let before = self.effects.len();
        maintenance::finish_step(self);
        claims::finish_step(self);
        virtual_addresses::finish_step(self);
        networks::isolation::finish_step(self);
        endpoints::finish_step(self);
        self.update_accounts();
        if self.allocator.is_urgent() {
            offers::run_round(self);
        } else if self.allocator.next_early_round().is_some_and(|due| due <= self.now) {
            offers::run_early_round(self);
        }
        self.allocator.plan_batch(self.now);
        self.count_events(before);
    }

    /// Counts the events for schedulers among the effects from position `first`.
    fn count_events(&mut self, first: usize) {
        for effect in &self.effects[first..] {
            if let Effect::ToFramework { stream, event } = effect
                && let Some(framework) = self.streams.get(stream)
            {
                self.counters
                    .framework(framework, |counters| *counters.events.entry(event.kind()).or_default() += 1);
            }
        }
    }
}
