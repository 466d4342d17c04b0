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
mod agent_problems;
mod agent_removal;
mod agent_right;
mod agents;
mod call_error;
mod calls;
mod claims;
mod counters;
mod dead_hosts;
mod effect;
mod endpoints;
mod event;
mod executors;
#[cfg(test)]
pub(crate) mod fixture;
mod frameworks;
mod grants;
mod history;
mod identity;
mod ids;
mod images;
mod invariants;
mod kept_roots;
mod launch;
mod limits;
mod lost_grants;
mod maintenance;
mod missing_agents;
mod networks;
mod offers;
mod operations;
mod pending_writes;
mod permissions;
mod pings;
mod policies;
mod problem_list;
mod problems;
mod reconcile;
mod recovery;
mod registry;
mod releases;
mod replicas;
mod report;
mod reregistration;
mod restore;
mod roles;
mod secrets;
mod separation_problems;
mod services;
mod stacks;
mod state;
mod status;
mod subscription;
mod tables;
mod task_log;
mod tasks;
mod team_disk;
mod team_limits;
mod teams;
mod timers;
mod tokens;
mod unreachable_queue;
mod update_framework_info;
mod validate;
mod vips;
mod volumes;
mod watch;
mod whitelist;

use model::{Instant, Moment, Timestamp};

pub use call_error::{CallError, SubscriptionError};
pub use claims::{ClaimAction, ClaimChanges, ClaimRecords, ClaimRow, ClaimTable};
pub use counters::{CounterName, FrameworkCounters, MasterCounters};
pub use dead_hosts::{HostProbe, PROBE_INTERVAL, ProbeResult};
pub use effect::{Effect, OfferOut, SchedulerEvent};
pub use event::{Event, OperatorAction, SchedulerAction, Subscription};
pub use grants::GrantsRequest;
pub use identity::{Identity, PeerAuthentication};
pub use ids::{CallId, LaunchId, LinkId, StreamId, WriteId};
pub use images::tracker::ImageSharing;
pub(crate) use images::tracker::check_tracker_message;
pub use images::{PullError, PullKey, PullOutcome, ResolveRequest};
pub use invariants::CheckedTables;
pub use maintenance::{
    InverseOffer, InverseOfferState, MOVES_TASKS_LABEL, Machine, MaintenanceAction, MaintenanceChange,
    MaintenanceRecords, Schedule,
};
pub use model::CowMap;
pub use networks::isolation::{ClusterServers, GatewayPorts};
pub use networks::{
    AgentNeeds, Network, NetworkAction, NetworkChange, NetworkMember, NetworkTable, NewNetwork,
};
pub(crate) use networks::{MAX_NETWORKS, check_subnet};
pub(crate) use operations::valid_resource;
pub use registry::{RegistryOperation, RegistryState};
pub use releases::{ReleaseKey, ReleaseTable, StoredRelease};
pub use replicas::{ReplicaChanges, Replicas, StoredReplica};
pub use report::{AgentRegistration, AgentReport, ReportedExecutor, ReportedTask};
pub use roles::{
    ExplainRequest, ExplainSubject, ExplainedPart, RoleAction, RoleChange, RoleConfig, RoleQuota, RoleTable,
    SharingSettings, VisibleNames,
};
pub(crate) use roles::{RoleUsage, check_stored, role_usage};
pub use secrets::{MasterKeys, SecretChange, SecretShortage, SecretSize, SecretTable, Secrets, StoredSecret};
pub use security::Caller;
pub use stacks::StackTable;
pub use state::{Settings, State};
pub(crate) use status::time_info;
pub use tables::{
    Agent, AgentFacts, AgentProblem, Deactivation, Drain, DrainPhase, Executor, ExecutorKey, Framework,
    FrameworkSpec, HeldImages, ImageHash, LaunchKey, LostAgent, Offer, Operation, OperationKey, ReplicaId,
    Task, TaskCounts, TaskKey, executors_of,
};
pub(crate) use tables::{executor_ids, operations_on, tasks_of};
pub use teams::TeamRequest;
pub(crate) use vips::address_in;
pub use vips::{PortInstances, StoredVip, VipChange, VipOwner, VipTable};
pub use volumes::backups::{BackupChange, unix_millis, unix_secs};
pub(crate) use volumes::demand_of;
pub use volumes::{
    AgentJob, BackupEntry, BackupSet, BackupSource, Coverage, Extent, MomentRequest, Occasion,
    OperationOrder, StepResult, StoredTarget, Work,
};
pub use volumes::{ForgottenVolume, Inventory, StoredVolumes, VolumeChanges, VolumeTable};
pub use watch::OperatorEvent;
pub use whitelist::Whitelist;

use calls::{OperatorCall, SchedulerCall};
use state::Phase;
use tasks::AgentUpdate;
use timers::{MAX_TIMERS_PER_STEP, Timer};

impl State {
    /// Applies one event: changes the state and appends effects to `out`, which must be executed in order.
    pub fn step(&mut self, now: Moment, event: Event, out: &mut Vec<Effect>) {
        if self.begin_step(now, event) {
            self.finish_step();
        }
        out.append(&mut self.effects);
    }

    /// First half of a step: applies the event. Returns whether the second half, [`State::finish_step`], must follow.
    pub(crate) fn begin_step(&mut self, now: Moment, event: Event) -> bool {
        // Events are ignored before the election and after a registry failure.
        let is_before_election = self.phase == Phase::Starting && !matches!(event, Event::Elected(_));
        if self.has_stepped_down() || is_before_election {
            return false;
        }
        self.now = now;
        if let Some(before) = self.jumps.observe(now) {
            tracing::warn!("the wall clock was set from {} to {}", before.wall_of(now.instant), now.wall);
            stacks::on_clock_jump(self, before);
            volumes::delays::review(self);
        }
        self.apply(event);
        self.count_events(0);
        true
    }

    /// The time since a stored time, without the jumps of the wall clock.
    fn age_of(&self, stored: Timestamp) -> std::time::Duration {
        self.jumps.age(self.now, stored)
    }

    /// Time of the next [`Event::Tick`]; earlier ticks do no harm.
    pub fn next_wakeup(&self) -> Option<Instant> {
        if self.has_stepped_down() {
            return None;
        }
        let times = [self.timers.next(), self.allocator.next_batch(), self.allocator.next_early_round()];
        times.into_iter().flatten().min()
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
                let task = TaskKey { framework, id: (&status.task_id).into() };
                let launch = LaunchKey { task, id: launch };
                let update = AgentUpdate { launch, status: *status, latest_state, end_reason };
                tasks::on_status_update(self, link, update);
            }
            Event::ExecutorEnded { link, framework, executor, status } => {
                executors::on_ended(self, link, &framework, executor, status);
            }
            Event::ExecutorMessage { link, framework, executor, data } => {
                executors::on_message(self, link, &framework, &executor, data);
            }
            Event::OperationDone { link, uuid, status } => operations::on_done(self, link, uuid, *status),
            Event::AgentHistory { link, agent, completed } => {
                history::on_history(self, link, &agent, completed);
            }
            Event::GrantsCopy { link, copy } => lost_grants::on_copy(self, link, *copy),
            Event::NetworkNeeds { link, needs } => networks::on_needs(self, link, *needs),
            Event::TeamDiskUsage { link, usage } => team_disk::on_usage(self, link, *usage),
            Event::ImageStatus { link, status } => self.pulls.on_status(link, *status),
            Event::VolumesHeld { link, report } => volumes::on_report(self, link, &report),
            Event::ImagesHeld { link, images } => images::on_held(self, link, images),
            Event::ClusterServers(servers) => {
                networks::isolation::on_servers(self, *servers);
                dead_hosts::on_servers(self);
            }
            Event::Requests(reports) => releases::on_requests(self, &reports),
            Event::WhitelistChanged(whitelist) => whitelist::on_changed(self, whitelist),
            Event::Pong { link, problem } => pings::on_pong(self, link, problem),
            Event::HostProblems { link, problems } => problems::on_host_problems(self, link, problems),
            Event::LinkSilence { link, since } => problems::on_link_silence(self, link, since),
            Event::LinkOverdue { link, is_overdue } => dead_hosts::on_overdue(self, link, is_overdue),
            Event::HostProbed { probe, result } => dead_hosts::on_probed(self, &probe, result),
            Event::ToTracker { link, message } => images::tracker::on_message(self, link, *message),
            Event::LinkLost { link } => {
                self.tracker.leave(link);
                self.host_problems.remove(&link);
                pings::on_link_lost(self, link);
            }
            Event::Subscribe { stream, stream_token, caller, subscription } => {
                frameworks::subscribe(self, stream, stream_token, &caller, subscription);
            }
            Event::Scheduler { call, framework, caller, stream_token, action } => {
                let call = SchedulerCall { id: call, framework: &framework, caller: &caller };
                calls::scheduler(self, call, stream_token, action);
            }
            Event::StreamLost { stream } => {
                self.subscribers.streams.remove(&stream);
                frameworks::on_stream_lost(self, stream);
            }
            Event::StreamRevoked { stream } => frameworks::on_stream_revoked(self, stream),
            Event::Watch { stream, caller } => watch::subscribe(self, stream, &caller),
            Event::Operator { call, caller, action } => {
                calls::operator(self, OperatorCall { id: call, caller: &caller }, action);
            }
            Event::Persisted { write_id, done } => recovery::on_written(self, write_id, done),
            Event::Tick => self.fire_timers(),
        }
    }

    fn fire_timers(&mut self) {
        for _ in 0..MAX_TIMERS_PER_STEP {
            let Some(timer) = self.timers.pop_due(self.now.instant) else { break };
            match timer {
                Timer::Heartbeat(stream) => frameworks::heartbeat(self, stream),
                Timer::Failover(framework) => frameworks::on_failover_timeout(self, &framework),
                Timer::Ping(agent, generation) => pings::on_ping_timeout(self, &agent, generation),
                Timer::Reregister(agent, lost) => pings::on_reregister_timeout(self, &agent, lost),
                Timer::DisconnectGrace(agent, lost) => endpoints::on_grace_over(self, &agent, lost),
                Timer::HostProbe(agent, suspicion) => dead_hosts::probe(self, &agent, suspicion),
                Timer::ReleaseQuota => self.allocator.clear_missing_agents(),
                Timer::RecoveryOver => missing_agents::on_timer(self),
                Timer::Missing(after) => missing_agents::mark_missing(self, Some(after)),
                Timer::OfferExpires(offer) => offers::rescind(self, &offer),
                Timer::Operation(key) => operations::on_timer(self, &key),
                Timer::TaskLog => self.log_omitted_lines(),
                Timer::Prune => {
                    recovery::prune(self);
                    vips::prune(self);
                    claims::prune(self);
                    replicas::prune(self);
                }
                Timer::Removal => unreachable_queue::on_timer(self),
                Timer::Histories => history::send_requests(self),
                Timer::Maintenance => maintenance::on_timer(self),
                Timer::Isolation => networks::isolation::on_timer(self),
                Timer::Networks => networks::on_timer(self),
                Timer::Volumes => volumes::on_timer(self),
                Timer::Holds => replicas::on_timer(self),
                Timer::BackupDelays => volumes::delays::review(self),
                Timer::Services => services::on_timer(self),
                Timer::Recall(call) => networks::on_recall_timeout(self, call),
                Timer::Vips => vips::on_timer(self),
                Timer::OperatorHeartbeat(stream) => watch::heartbeat(self, stream),
            }
        }

        if self.allocator.next_batch().is_some_and(|batch| batch <= self.now) {
            self.allocator.request_round();
        }
    }

    /// Second half of a step: updates VIPs with the tasks that changed, and the allocator with the agents whose free
    /// resources changed, and sends urgent offers.
    pub(crate) fn finish_step(&mut self) {
        let first_new_effect = self.effects.len();
        maintenance::finish_step(self);
        claims::finish_step(self);
        volumes::finish_step(self);
        replicas::finish_step(self);
        kept_roots::send_changes(self);
        vips::finish_step(self);
        services::finish_step(self);
        networks::isolation::finish_step(self);
        endpoints::finish_step(self);
        self.update_accounts();
        if self.allocator.is_urgent() {
            offers::run_round(self);
        } else if self.allocator.next_early_round().is_some_and(|due| due <= self.now) {
            offers::run_early_round(self);
        }
        self.allocator.plan_batch(self.now.instant);
        self.count_events(first_new_effect);
    }

    /// Counts the events for schedulers among the effects from position `first`.
    fn count_events(&mut self, first: usize) {
        for effect in &self.effects[first..] {
            if let Effect::ToFramework { stream, event } = effect
                && let Some(framework) = self.frameworks.by_stream().get(stream)
            {
                self.counters
                    .framework(framework, |counters| *counters.events.entry(event.kind()).or_default() += 1);
            }
        }
    }
}
