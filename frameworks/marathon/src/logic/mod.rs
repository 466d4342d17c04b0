//! The scheduler logic, without I/O: [`State::step`] applies an [`Event`] and returns [`Effect`]s.
//!
//! An event changes the state of instances and marks their apps dirty. Each dirty app is then reconciled as a whole
//! (see [`plan`](mod@plan)). The work is proportional to the number of changes, and the next reconciliation corrects
//! anything missed.
//!
//! A pod is treated as an app whose instances have several tasks. Only `instance_tasks`, `tasks` and `task_ends` deal
//! with single tasks. Elsewhere in this module, an app may also be a pod.

mod added_files;
mod addresses;
mod adoption;
mod agents;
mod amounts;
pub(crate) mod arrivals;
mod constraints;
mod contests;
mod demand;
mod dependencies;
mod deploy;
mod effect;
mod event;
mod exits;
mod failing_agents;
mod growth;
mod health;
mod history;
mod instance_tasks;
mod kill;
mod late_pins;
mod launch_checks;
mod launch_delay;
mod losses;
mod move_pulls;
mod moves;
mod named_volumes;
mod notice;
mod orphans;
mod overdue;
mod pace;
mod place;
pub mod plan;
mod port_gate;
mod ports;
mod progress;
mod pulls;
mod quota_spread;
mod readiness_gate;
mod reconcile;
pub mod records;
mod replicas;
mod reservations;
mod reserved_offers;
mod resident_changes;
pub mod resize;
mod restarts;
mod restore;
mod roles;
mod rollback;
mod route_times;
mod service_ports;
mod settings;
pub mod spec;
mod stand_ins;
mod standing;
mod state;
mod survivors;
mod task_ends;
mod tasks;
mod trial;
mod unfit;
pub mod view;
mod writers;

use std::sync::Arc;

use model::random::SeededRng;
use model::{CowMap, Instant, Moment};

pub use addresses::HeldAddresses;
pub use api::labels::{FRAMEWORK_LABEL, RESERVATION_LABEL};
pub use api::{BadId, DeploymentId, InstanceId, PathId, Uuid, Version};
pub use effect::{Accepted, Effect, Launch, RequestError};
pub use event::{
    Agent, AppChange, Change, CheckEvent, Event, InverseOffer, Limits, NetworkAddresses, Offer, Request,
    Status, Target,
};
pub use health::{CheckResponse, CheckState, Health};
pub use instance_tasks::InstanceTask;
pub use launch_checks::LaunchCheck;
pub use launch_delay::LaunchDelay;
pub use losses::Loss;
pub use named_volumes::VolumeHosts;
pub use notice::{InstanceInfo, Notice, NoticeKind};
pub use pace::Pace;
pub use place::Mismatch;
pub use port_gate::{PortGate, PortProbe};
pub use ports::PortRequest;
pub use progress::{Action, ActionKind, DeploymentPlan};
pub use pulls::PullOrder;
pub use records::{BadRecord, RecordChange, StoredState};
pub use reservations::{Reservation, ReservationId, ReservationState, Stage};
pub use restarts::{EndedInstance, Restarts, STABLE_AFTER};
pub use restore::{Adoption, Creation, DiskRoots};
pub use roles::{QuotaLimit, Quotas, RESIDENT_ROLE};
pub use settings::Settings;
pub use spec::{Count, SharedSpec, Spec};
pub use standing::ReservationUse;
pub use state::{
    App, AppState, ConfigId, Deployment, Failure, Goal, Group, Instance, InstanceState, LastOffer, PastGoal,
    Phase, Rollout, RolloutLimit, State, View,
};
pub use survivors::RestorePause;
pub use unfit::Unfit;

use state::Timer;

impl State {
    /// The state of a new leader, before [`Event::Elected`]. `seed` determines every random choice, so it must differ
    /// from that of any other leader.
    pub fn new(settings: Settings, seed: u64) -> State {
        State {
            last_service_port: *settings.service_ports.end(),
            settings: Arc::new(settings),
            roles: Default::default(),
            framework: None,
            groups: CowMap::new(),
            apps: CowMap::new(),
            instances: CowMap::new(),
            reservations: CowMap::new(),
            volumes: Default::default(),
            epoch: 0,
            deployments: CowMap::new(),
            progress: Default::default(),
            pending: Default::default(),
            reserved_launches: Default::default(),
            released: Default::default(),
            creations: Default::default(),
            logged_orphans: Default::default(),
            last_releases: Default::default(),
            replicas: Default::default(),
            stand_ins: Default::default(),
            moves: Default::default(),
            pulls: Default::default(),
            launch_checks: CowMap::new(),
            writers: CowMap::new(),
            port_probes: CowMap::new(),
            request_drains: CowMap::new(),
            quotas: Default::default(),
            last_offers: CowMap::new(),
            failing_agents: Default::default(),
            timers: Default::default(),
            apps_on_all_agents: Default::default(),
            held_addresses: CowMap::new(),
            awaiting_addresses: Default::default(),
            orphans: Default::default(),
            restore_point: None,
            survivors: Default::default(),
            dirty: Default::default(),
            published_ports: Default::default(),
            session: 0,
            last_full_reconciliation: Instant::ZERO,
            offer_demand: Default::default(),
            last_version: Version::default(),
            service_ports: Default::default(),
            cluster_ends: false,
            random: SeededRng::new(seed),
        }
    }

    /// Applies one event and reconciles the changed apps.
    pub fn step(&mut self, now: Moment, event: Event, out: &mut Vec<Effect>) {
        self.apply(now, event, out);
        self.reconcile_dirty(now, out);
    }

    /// The first half of a step. The service applies all events that have arrived before it reconciles.
    pub fn apply(&mut self, now: Moment, event: Event, out: &mut Vec<Effect>) {
        match event {
            Event::Elected(stored) => self.on_elected(now, *stored, out),
            Event::Subscribed(framework) => {
                self.volumes.known = Default::default();
                self.replicas = Default::default();
                self.stand_ins = Default::default();
                self.on_subscribed(now, framework, out);
            }
            Event::Volumes(update) => self.on_volumes(now, *update, out),
            Event::Replicas(update) => self.on_replicas(now, *update),
            Event::Connected(master) => {
                // The first session has the number 2.
                let (framework, again) = (self.framework.clone(), self.session > 2);
                self.publish(now, NoticeKind::Connected { framework, master, again }, out);
            }
            Event::Disconnected => self.publish(now, NoticeKind::Disconnected, out),
            Event::Offers(offers) => self.on_offers(now, offers, out),
            Event::InverseOffers(offers) => self.on_inverse_offers(now, offers),
            Event::InverseOfferRescinded(id) => self.end_inverse_offers(now, Some(&id)),
            Event::AgentLost(agent) => {
                self.on_agent_lost(&agent);
                self.reconcile_on(&agent, out);
            }
            Event::Status(status) => self.on_status(now, status, out),
            Event::Check(CheckEvent::Health { instance, check, result }) => {
                self.on_health_check(now, &instance, check, result, out);
                self.report_readiness(&instance, out);
            }
            Event::Check(CheckEvent::ReadinessResponse(instance, response)) => {
                if let Some(instance) = self.instances.get_mut(&instance) {
                    instance.last_response = Some(response);
                }
            }
            Event::Check(CheckEvent::Readiness(instance, ready)) => {
                self.on_readiness_check(&instance, ready);
                self.report_readiness(&instance, out);
            }
            Event::Check(CheckEvent::Listeners(instance, listeners)) => {
                self.on_listeners(now, &instance, listeners.as_ref(), out);
            }
            Event::Check(CheckEvent::ListenersFailed(instance, error)) => {
                self.on_listeners_failed(now, &instance, &error, out);
            }
            Event::Check(CheckEvent::Drained(instance)) => self.on_drained(now, &instance, out),
            Event::Check(CheckEvent::Quotas(quotas)) => {
                self.quotas = quotas;
                self.dirty.extend(self.pending.keys().cloned());
            }
            Event::Check(CheckEvent::Deactivated(agents)) => self.on_deactivated(&agents),
            Event::Check(CheckEvent::Resolved(order, image)) => self.on_resolved(&order, *image, out),
            Event::Check(CheckEvent::Pull(order, response)) => {
                self.on_pull_response(now, &order, response, out);
            }
            Event::Check(CheckEvent::Launch(question, refusals)) => {
                self.on_launch_check(&question, refusals.as_deref());
            }
            Event::Request(id, request) => {
                let result = self.on_request(now, request, out);
                out.push(Effect::Respond(id, result));
            }
            Event::ClusterEnds => {
                self.cluster_ends = true;
                self.pending.clear();
                self.reserved_launches.clear();
            }
            Event::Tick => self.on_tick(now, out),
            // Launches of apps have no latest start.
            Event::TooLate(_) => {}
        }
    }

    /// The second half of a step: reconciles each dirty app and advances its deployment.
    pub fn reconcile_dirty(&mut self, now: Moment, out: &mut Vec<Effect>) {
        while let Some(app) = self.dirty.pop_first() {
            self.published_ports.update(
                &app,
                self.apps.get(&app).and_then(|state| state.record.desired.as_ref()).map(|goal| &*goal.spec),
            );
            self.settle_survivors(now, &app, out);
            self.reconcile_app(now, &app, out);
            self.advance_deployment(now, &app, out);
            self.kill_needless_orphans(&app, out);
        }
        self.update_offer_demand(now.instant, out);
    }

    /// When the next [`Event::Tick`] is due.
    pub fn next_wakeup(&self) -> Option<Instant> {
        self.timers.first().map(|(when, _)| *when)
    }

    /// A snapshot of the state for readers. This copies nothing.
    pub fn view(&self) -> View {
        View {
            settings: self.settings.clone(),
            framework: self.framework.clone(),
            groups: self.groups.clone(),
            apps: self.apps.clone(),
            instances: self.instances.clone(),
            reservations: self.reservations.clone(),
            replicas: self.replicas.clone(),
            volumes: self.volumes.clone(),
            pulls: self.pulls.clone(),
            launch_checks: self.launch_checks.clone(),
            writers: self.writers.clone(),
            port_probes: self.port_probes.clone(),
            request_drains: self.request_drains.clone(),
            quotas: self.quotas.clone(),
            stand_in_waits: self.stand_ins.waits(),
            deployments: self.deployments.clone(),
            last_offers: self.last_offers.clone(),
            failing_agents: self.failing_agents.clone(),
            survivors: self.survivors.clone(),
            held_addresses: self.held_addresses.clone(),
            agents_known_at: self.offer_demand.agents_known_at,
            restore_point: self.restore_point,
        }
    }

    fn on_tick(&mut self, now: Moment, out: &mut Vec<Effect>) {
        while self.timers.first().is_some_and(|(when, _)| *when <= now) {
            let Some((_, timer)) = self.timers.pop_first() else { return };
            match timer {
                Timer::ReconcileApp(app) => drop(self.dirty.insert(app)),
                Timer::Deadline(deployment) => self.on_deadline(now, deployment, out),
                Timer::Kill(instance) => self.kill_if_due(now, &instance, out),
                Timer::Leave => self.update_leaving(now),
                Timer::ReconcileUrgent => self.reconcile_urgent(out),
                Timer::Sweep => self.sweep(now, out),
                // Every step ends with `update_offer_demand`.
                Timer::OfferDemand => {}
            }
        }
    }

    fn on_request(
        &mut self,
        now: Moment,
        request: Request,
        out: &mut Vec<Effect>,
    ) -> Result<Accepted, RequestError> {
        match request {
            Request::Change(change) => self.change(now, change, out),
            Request::ChangeFiles(change) => self.change_files(change, out),
            Request::Kill { instances, scale, force, author } => {
                self.kill_chosen(now, instances, scale.then_some(author), force, out)
            }
            Request::Wipe(instances) => Ok(self.wipe(now, instances, out)),
            Request::CreateVolumes(creation) => self.create_volumes(now, *creation, out),
            Request::AdoptVolumes(adoption) => self.adopt_volumes(now, *adoption, out),
            Request::Cancel(id) => self.cancel(now, id, "It was cancelled", out),
            Request::RollBack(id, author) => self.roll_back(now, id, author, "It was rolled back", out),
            Request::ResetDelay(app) => self.reset_delay(&app, out),
        }
    }
}
