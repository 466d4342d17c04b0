//! The scheduler's state: the stored records, and data in memory that a new leader can restore.

use api::{DeploymentId, InstanceId, PathId, Uuid, Version};
use core::net::Ipv4Addr;
use model::docker::PostStart;
use model::endpoints::StandIn;
use model::history::Author;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use model::random::SeededRng;
use model::{AgentId, CowMap, FrameworkId, Instant, Milli, Moment, Resources, TaskState};
use scheduling::RestorePoint;
use serde::{Deserialize, Serialize};

use super::addresses::HeldAddresses;
use super::amounts::AgentSize;
use super::demand::OfferDemand;
use super::event::{Agent, Limits, NetworkAddresses, Offer};
use super::exits::Exits;
use super::failing_agents::FailingAgents;
use super::health::{CheckResponse, CheckState};
use super::instance_tasks::InstanceTask;
use super::launch_checks::LaunchChecks;
use super::launch_delay::LaunchDelay;
use super::losses::Loss;
use super::moves::Moves;
use super::named_volumes::NamedVolumes;
use super::orphans::Orphans;
use super::pace::Pace;
use super::port_gate::{PortGate, PortProbe, PortStatus};
use super::progress::{DeploymentPlan, Progress};
use super::pulls::Pulls;
use super::replicas::{LostFiles, Replicas};
use super::reservations::{ReservationId, Reservations, ReservedLaunches};
use super::restarts::{EndedInstance, Restarts};
use super::restore::DiskRoots;
use super::roles::Quotas;
use super::settings::Settings;
use super::spec::{Count, SharedSpec, Spec};
use super::stand_ins::StandIns;
use super::survivors::Survivors;
use super::writers::Writers;

/// A version of an app's definition without its instance count. Scaling keeps the config, a change or a restart creates
/// a new one, and a rollback returns to an earlier one.
pub type ConfigId = Version;

pub const MAX_VERSIONS: usize = 25;

/// An app's definition and instance count, as a user set them.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Goal {
    pub version: Version,
    /// The version in which the definition was last changed.
    pub config: ConfigId,
    pub count: Count,
    /// The other config whose root filesystems the replicas keep, after a stop, a restart or a restore.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub roots: Option<ConfigId>,
    /// The definition. It has a record of its own.
    #[serde(skip)]
    pub spec: SharedSpec,
}

/// Stored record of an app. Each record is consistent by itself, so a batch of writes may be cut off between any two
/// records. A deleted app has no desired goal; its record is removed after its last instance.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct App {
    /// The goal that the API shows.
    pub desired: Option<Goal>,
    /// The goal that the scheduler works towards. It differs from `desired` while a deployment holds the app back.
    pub active: Option<Goal>,
    /// Instances of any config count as up to date. Set when a deployment is cancelled.
    pub any_config: bool,
    pub rollout: Option<Rollout>,
    /// Its last versions, the newest first.
    pub versions: Vec<PastGoal>,
    /// The instance that terminated last when the app was last suspended, or that finished last.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_instance: Option<Box<EndedInstance>>,
    #[serde(skip_serializing_if = "Exits::is_empty")]
    pub exits: Exits,
    /// Why the last update of a Compose service was rolled back. The next change or a reset of its delay clears it.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rolled_back: Option<String>,
    /// The ports that the new instances of an update must open.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub port_gate: Option<PortGate>,
}

impl App {
    /// Whether instances of a config match the active goal.
    pub fn is_up_to_date(&self, config: ConfigId) -> bool {
        self.active.as_ref().is_some_and(|goal| self.any_config || goal.config == config)
    }

    /// Its goals, including those to which a deployment may return.
    pub(super) fn goals_mut(&mut self) -> impl Iterator<Item = &mut Goal> {
        let earlier = self.rollout.iter_mut().flat_map(|rollout| {
            let replaced = rollout.replaced.iter_mut().filter_map(|replaced| replaced.goal.as_mut());
            rollout.previous.iter_mut().chain(replaced)
        });
        self.desired.iter_mut().chain(&mut self.active).chain(earlier)
    }
}

/// An earlier goal, or the current one.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct PastGoal {
    pub version: Version,
    /// The version in which the definition was last changed.
    pub config: ConfigId,
    pub count: Count,
    /// The app never reached this goal, so its definition may not work.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub unfinished: bool,
    /// Why an instance of this definition failed, if the definition was given up after that.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub failure: Option<String>,
    #[serde(default, skip_serializing_if = "Author::is_empty")]
    pub author: Author,
}

/// An app's part in a deployment. Deployments have no record of their own.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Rollout {
    pub deployment: DeploymentId,
    /// When the deployment began.
    pub version: Version,
    /// The last goal that the app reached. A deployment that is aborted automatically returns to it.
    pub previous: Option<Goal>,
    /// The deployment to `previous` was cancelled, so the app may never have reached it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub cancelled: bool,
    /// The app's goal before this deployment, if that replaced another one.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replaced: Option<Replaced>,
    /// When this app causes the deployment to be aborted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limit: Option<RolloutLimit>,
    /// The grace period of the instances that stop meanwhile, in place of their own.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stop_timeout: Option<Duration>,
    #[serde(default, skip_serializing_if = "Pace::is_usual")]
    pub pace: Pace,
    /// The groups' settings before the deployment changed them. Only one of its apps has them.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub groups: BTreeMap<PathId, Option<Group>>,
}

impl Rollout {
    /// The last goal that the app has reached for certain.
    pub(super) fn proven(&self) -> Option<&Goal> {
        if self.cancelled { None } else { self.previous.as_ref() }
    }

    /// The goal to which a rollback returns: the one before this deployment, reached or not. `None` if there was no
    /// such app.
    pub fn goal_before(&self) -> Option<&Goal> {
        self.replaced.as_ref().map_or(self.previous.as_ref(), |replaced| replaced.goal.as_ref())
    }

    /// Earlier goals, beginning with the one that is known to work.
    pub(super) fn earlier_goals(&self) -> impl Iterator<Item = &Goal> {
        self.previous.iter().chain(self.replaced.iter().filter_map(|replaced| replaced.goal.as_ref()))
    }
}

/// The goal of a deployment that was replaced before the app reached it.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Replaced {
    /// `None` if the app was being deleted.
    pub goal: Option<Goal>,
}

/// Limits after which one app causes its deployment to be aborted.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RolloutLimit {
    /// The time at which the app must have reached its goal.
    pub deadline: Option<Version>,
    /// The number of failed launches that are tolerated.
    pub failures: Option<u32>,
    /// Return to the previous goals. Otherwise the apps stay as they are.
    pub roll_back: bool,
}

impl RolloutLimit {
    /// `None` if there is no limit.
    pub(super) fn new(limits: Limits, now: Moment) -> Option<RolloutLimit> {
        let Limits { timeout, failures, roll_back } = limits;
        let deadline = timeout.map(|timeout| Version::default().next(now.wall + timeout));
        let is_limited = deadline.is_some() || failures.is_some();
        is_limited.then_some(RolloutLimit { deadline, failures, roll_back })
    }
}

/// Stored record of an instance. Written before its launch, removed when all its tasks are known to have terminated.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Instance {
    pub config: ConfigId,
    #[serde(with = "super::records::shared")]
    pub agent: Arc<Agent>,
    /// The host port for each port definition, mapping or endpoint; 0 where there is none.
    pub ports: Vec<u16>,
    pub launched: Version,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub started: Option<Version>,
    /// The last result of its health checks. Written with a delay.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub healthy: Option<bool>,
    /// It was launched in a deployment and its readiness check hasn't passed yet. Removed with a delay.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub awaits_readiness: bool,
    /// It was launched with `awaited_ports`, so its task has a readiness gate. Never reset.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub has_port_gate: bool,
    /// The ports that it must open before it gets requests or replaces an old instance.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub awaited_ports: Vec<u16>,
    /// The instance is being stopped, and gets its KILL at this time. Never reset.
    #[serde(default, skip_serializing_if = "Option::is_none", deserialize_with = "super::records::stopping")]
    pub stopping: Option<Version>,
    /// Containers of a pod that have finished while others run on. The master no longer knows their tasks.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub finished: Vec<String>,
    /// Its address in each network where the app chooses the addresses of its instances.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub chosen_addresses: BTreeMap<String, Ipv4Addr>,
    /// The index of the health check that is delegated from Marathon to the agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub delegated_check: Option<usize>,
    /// The reservation with its persistent volumes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reservation: Option<Uuid>,
    /// It is newer than a restored backup, so its real definition is unknown unless `is_recognized` is set.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub adopted: bool,
    /// It is adopted, and its task's label shows that it has the definition of `config`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_recognized: bool,
    /// Its number among the instances of a Compose service or of an app with named volumes, from 1.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replica: Option<u32>,
    /// Set while its agent is lost. A stored one may be outdated.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub loss: Option<Loss>,
    /// Set if it only serves while the host of another instance is dead.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stand_in: Option<StandIn>,
    /// The other apps that have run beside it on the same data, each with one of its configs. Written with a delay.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub peers: BTreeMap<PathId, ConfigId>,
}

impl Instance {
    pub fn is_stopping(&self) -> bool {
        self.stopping.is_some()
    }
}

/// Stored record of a group with settings of its own, or of an empty one. Other groups follow from the paths of their
/// apps.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Group {
    /// Dependencies of all its apps.
    pub dependencies: Vec<PathId>,
    /// Whether new apps in it get the role named after it. Only top-level groups can have this.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub enforce_role: bool,
}

/// An instance's state according to its last status update.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum Phase {
    /// The record is written; no status has confirmed the launch yet.
    Launching,
    Running,
    /// Its agent has been lost since this time.
    Unreachable(Instant),
}

/// An instance in memory.
#[derive(Clone, Debug)]
pub struct InstanceState {
    pub record: Instance,
    pub spec: SharedSpec,
    pub phase: Phase,
    /// One for an app, and one for each container of a pod.
    pub tasks: Vec<InstanceTask>,
    /// Networks in which the container has addresses of its own.
    pub networks: Vec<NetworkAddresses>,
    pub checks: Vec<CheckState>,
    /// As its agent has last reported it to this leader.
    pub(super) post_start: Option<PostStart>,
    /// The times of its record on the monotonic clock, for timeouts.
    pub(super) launched_at: Instant,
    pub(super) started_at: Option<Instant>,
    pub(super) kill_at: Option<Instant>,
    /// How long its open requests at the ingress may delay the KILL that is due at `kill_at`.
    pub(super) request_timeout: Option<Duration>,
    /// When the last status arrived, or when it was launched.
    pub(super) last_status: Instant,
    /// When its image was pulled and its container created.
    pub(super) prepared: Option<Instant>,
    /// The instance may have become healthy or ready under another leader or while this one was disconnected.
    pub(super) health_unobserved: bool,
    /// The last response to its readiness check, if the app preserves it.
    pub last_response: Option<Arc<CheckResponse>>,
    /// Whether this process has a result of its readiness check.
    pub(super) readiness_observed: bool,
    /// The last report to the master about whether it may get traffic.
    pub(super) reported_readiness: Option<bool>,
    pub(super) port_status: PortStatus,
    pub(super) last_kill: Option<Instant>,
    /// Its agent is being drained, or is in maintenance.
    pub(super) is_leaving: bool,
    /// The record has a change that is written with a delay.
    pub(super) unsaved: bool,
}

/// An app in memory.
#[derive(Clone, Debug, Default)]
pub struct AppState {
    pub record: App,
    /// The definitions that a goal, a version or an instance refers to.
    pub specs: BTreeMap<ConfigId, SharedSpec>,
    /// When its rollout began and has to be finished, on the monotonic clock.
    pub(super) rollout_began: Instant,
    pub(super) rollout_deadline: Option<Instant>,
    /// When the survey of `record.port_gate` ends at the latest.
    pub(super) survey_deadline: Option<Instant>,
    /// When the attempts of `record.exits` began, if this leader has seen it.
    pub(super) exits_began: Option<Instant>,
    /// The instances match the active goal.
    pub converged: bool,
    pub backoff: LaunchDelay,
    /// How many instances are still to be launched, and since when.
    pub missing: Option<(u32, Moment)>,
    /// The number of its agents, if it runs on all.
    pub agents: u32,
    pub last_failure: Option<Failure>,
    /// The last failure of an instance that exceeded its memory limit.
    pub last_oom_kill: Option<Failure>,
    pub(super) lost_files: Option<LostFiles>,
    /// The failures of its current definition.
    pub restarts: Restarts,
    /// Its last terminated instances, newest first.
    pub(super) ended: Vec<Arc<EndedInstance>>,
    /// The agent on which its last reservation failed.
    pub(super) failed_reservation: Option<Arc<Agent>>,
}

#[derive(Clone, Debug)]
pub struct Failure {
    /// `None` if a pull or an agent's check failed ahead of a launch.
    pub instance: Option<InstanceId>,
    /// The container that failed, if the instance was a pod's.
    pub container: Option<String>,
    pub config: ConfigId,
    pub agent: Arc<Agent>,
    /// When the instance started, or when it was launched if it never ran.
    pub started: Version,
    /// The time from then to the failure.
    pub(super) run_time: Duration,
    pub state: TaskState,
    pub message: String,
    pub at: Moment,
}

impl Failure {
    /// The id of the task that failed; empty if none was launched.
    pub fn task_id(&self) -> String {
        let task = self.instance.as_ref().map(|instance| instance.task_id_of(self.container.as_deref()));
        task.map(|task| task.to_string()).unwrap_or_default()
    }
}

/// A deployment, derived from the rollouts of its apps.
#[derive(Clone, Debug, Default)]
pub struct Deployment {
    pub version: Version,
    pub apps: Arc<BTreeSet<PathId>>,
    pub plan: Arc<DeploymentPlan>,
    /// Apps that haven't reached their desired goal.
    pub unfinished: CowMap<PathId, ()>,
    /// The first step, counted from 0, with an app that hasn't reached its goal.
    pub current_step: usize,
}

/// An agent's last offer, without the resources that were used from it.
#[derive(Clone, Debug)]
pub struct LastOffer {
    pub offer: Offer,
    pub at: Moment,
    pub(super) size: Arc<AgentSize>,
}

/// Pending launches of an app, which wait for an offer.
#[derive(Clone, Debug)]
pub(super) struct PendingLaunch {
    pub goal: Goal,
    pub count: u32,
    /// The number of all instances of the app, among which its chosen addresses are divided.
    pub instances: u32,
    /// Copied from the definition, because they are compared with every offer.
    pub cpus: Milli,
    pub mem: Milli,
    /// When launches began to be pending.
    pub since: Instant,
}

impl PendingLaunch {
    pub fn new(since: Instant, goal: &Goal, count: u32, instances: u32) -> PendingLaunch {
        let Spec { cpus, mem, .. } = *goal.spec;
        PendingLaunch { goal: goal.clone(), count, instances, cpus, mem, since }
    }

    /// When the app began to look for agents. Launches beside drains wait although no instance is missing.
    pub fn search_start(&self, app: &AppState) -> Instant {
        app.missing.map_or(self.since, |(_, since)| since.instant)
    }
}

/// All instances of an app, also those that are [given up](super::losses), but without [stand-ins](super::stand_ins).
pub(super) fn instances_of<'a>(
    instances: &'a CowMap<InstanceId, InstanceState>,
    app: &PathId,
) -> impl Iterator<Item = (&'a InstanceId, &'a Arc<InstanceState>)> + use<'a> {
    instances_and_stand_ins(instances, app).filter(|(_, instance)| instance.record.stand_in.is_none())
}

pub(super) fn instances_and_stand_ins<'a>(
    instances: &'a CowMap<InstanceId, InstanceState>,
    app: &PathId,
) -> impl Iterator<Item = (&'a InstanceId, &'a Arc<InstanceState>)> + use<'a> {
    let bound = |uuid| InstanceId { app: app.clone(), uuid };
    instances.range(bound(Uuid::MIN)..=bound(Uuid::MAX))
}

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) enum Timer {
    ReconcileApp(PathId),
    Deadline(DeploymentId),
    /// The drain time of an instance is over.
    Kill(InstanceId),
    /// The maintenance of an agent begins.
    Leave,
    /// The state of unconfirmed instances is requested again, ahead of the next sweep.
    ReconcileUrgent,
    Sweep,
    /// REVIVE or SUPPRESS may be due.
    OfferDemand,
}

/// The scheduler's state. `framework`, `groups`, `apps`, `instances`, `reservations` and `volumes` hold the stored
/// records; all other fields are derived. The tables are cheap to clone, see [`State::view`].
#[derive(Debug)]
pub struct State {
    pub(super) settings: Arc<Settings>,
    pub(super) framework: Option<FrameworkId>,
    /// Roles of apps other than the scheduler's.
    pub(super) roles: BTreeSet<String>,
    pub(super) groups: CowMap<PathId, Group>,
    pub(super) apps: CowMap<PathId, AppState>,
    pub(super) instances: CowMap<InstanceId, InstanceState>,
    pub(super) reservations: Reservations,
    pub(super) volumes: NamedVolumes,
    pub(super) epoch: u64,

    pub(super) deployments: CowMap<DeploymentId, Deployment>,
    pub(super) progress: BTreeMap<DeploymentId, Progress>,
    pub(super) pending: BTreeMap<PathId, PendingLaunch>,
    pub(super) reserved_launches: BTreeMap<PathId, ReservedLaunches>,
    /// The reservations that are to be destroyed.
    pub(super) released: BTreeSet<ReservationId>,
    /// Reservations for restored volumes that no offer has shown yet; with their disks until the operations are sent.
    pub(super) creations: BTreeMap<ReservationId, Option<DiskRoots>>,
    /// Reservations with volumes but without a record that were logged.
    pub(super) logged_orphans: BTreeSet<ReservationId>,
    /// The resources that were released recently, and when.
    pub(super) last_releases: BTreeMap<ReservationId, (Instant, Resources)>,
    pub(super) replicas: Replicas,
    pub(super) stand_ins: StandIns,
    pub(super) moves: Moves,
    pub(super) pulls: Pulls,
    pub(super) launch_checks: LaunchChecks,
    pub(super) writers: Writers,
    pub(super) port_probes: CowMap<PathId, Vec<PortProbe>>,
    pub(super) request_drains: CowMap<InstanceId, Duration>,
    pub(super) quotas: Arc<Quotas>,
    /// The last offer of each agent, used to explain why instances wait.
    pub(super) last_offers: CowMap<AgentId, LastOffer>,
    pub(super) failing_agents: FailingAgents,
    pub(super) timers: BTreeSet<(Instant, Timer)>,
    pub(super) apps_on_all_agents: BTreeSet<PathId>,
    pub(super) held_addresses: HeldAddresses,
    /// Apps whose next instances wait until a chosen address is free.
    pub(super) awaiting_addresses: BTreeSet<PathId>,
    /// Running tasks without a record that are kept for now.
    pub(super) orphans: Orphans,
    /// The last restore from a backup.
    pub(super) restore_point: Option<RestorePoint>,
    pub(super) survivors: Survivors,
    pub(super) dirty: BTreeSet<PathId>,
    pub(super) published_ports: super::ports::PublishedPorts,
    /// Number of the session with the master.
    pub(super) session: u64,
    /// When the state of all tasks was last requested from the master.
    pub(super) last_full_reconciliation: Instant,
    pub(super) offer_demand: OfferDemand,
    pub(super) last_version: Version,
    /// The number of desired goals that use each service port.
    pub(super) service_ports: BTreeMap<u16, u32>,
    pub(super) last_service_port: u16,
    /// The cluster is shutting down: no more launches.
    pub(super) cluster_ends: bool,
    pub(super) random: SeededRng,
}

/// A read-only snapshot of the state.
#[derive(Clone, Debug)]
pub struct View {
    pub settings: Arc<Settings>,
    pub framework: Option<FrameworkId>,
    /// Groups with settings of their own, and groups that are empty.
    pub groups: CowMap<PathId, Group>,
    /// All apps, including deleted ones whose instances are still terminating.
    pub apps: CowMap<PathId, AppState>,
    pub instances: CowMap<InstanceId, InstanceState>,
    pub reservations: Reservations,
    pub(super) replicas: Replicas,
    pub(super) volumes: NamedVolumes,
    pub(super) pulls: Pulls,
    pub(crate) launch_checks: LaunchChecks,
    pub(super) writers: Writers,
    /// The instances of each app whose agents are to be asked where they listen.
    pub port_probes: CowMap<PathId, Vec<PortProbe>>,
    /// The instances whose KILL waits for their open requests at the ingress, each with its timeout.
    pub request_drains: CowMap<InstanceId, Duration>,
    pub quotas: Arc<Quotas>,
    /// What the missing stand-ins of each app wait for.
    pub(super) stand_in_waits: BTreeMap<PathId, &'static str>,
    pub deployments: CowMap<DeploymentId, Deployment>,
    pub last_offers: CowMap<AgentId, LastOffer>,
    pub(super) failing_agents: FailingAgents,
    pub(super) survivors: Survivors,
    pub held_addresses: HeldAddresses,
    /// All agents that existed at this time are known. While no app waits, there are no offers from new agents.
    pub agents_known_at: Instant,
    pub(crate) restore_point: Option<RestorePoint>,
}
