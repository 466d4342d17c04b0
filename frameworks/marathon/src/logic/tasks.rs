//! Status updates, and reconciliation with the master after an election or a reconnect.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use api::{InstanceId, Version};
use model::{AgentId, CowMap, FrameworkId, Instant, Moment, TaskId, TaskState};
use scheduling::{FULL_RECONCILIATION_INTERVAL, SWEEP_INTERVAL};

use super::event::Status;
use super::instance_tasks::InstanceTask;
use super::notice::{InstanceInfo, Notice, NoticeKind};
use super::records::{RecordChange, StoredState};
use super::reservations::ReservationState;
use super::state::{App, AppState, Instance, InstanceState, Phase, State, Timer};
use super::survivors::Survivors;
use super::{Effect, SharedSpec};

/// A new leader enforces no deployment deadline for this long: it must first learn the state of the instances.
const DEADLINE_GRACE_PERIOD: Duration = Duration::from_secs(60);
/// The seconds after the start of a session at which urgent statuses are requested again.
const EARLY_RECONCILIATIONS: [u64; 10] = [1, 2, 3, 4, 6, 8, 11, 15, 20, 25];
/// Older offers of an agent no longer explain why instances wait.
const MAX_OFFER_AGE: Duration = Duration::from_secs(86_400);

enum Condition {
    Launching,
    Running,
    Unreachable,
    /// The task is gone. `Unknown` means this, too, and not that the master hasn't received the ACCEPT yet: calls are
    /// sent in order, so the master got the ACCEPT before the RECONCILE.
    Gone {
        /// Whether it exited by itself, which counts as a failure.
        failed: bool,
    },
}

impl Condition {
    fn of(state: TaskState) -> Condition {
        match state {
            TaskState::Staging | TaskState::Starting => Condition::Launching,
            TaskState::Running | TaskState::Killing => Condition::Running,
            TaskState::Unreachable => Condition::Unreachable,
            // Apps run indefinitely: a task that finishes is started again, but with a delay.
            TaskState::Finished | TaskState::Failed | TaskState::Error => Condition::Gone { failed: true },
            TaskState::Killed
            | TaskState::Lost
            | TaskState::Dropped
            | TaskState::Gone
            | TaskState::GoneByOperator
            | TaskState::Unknown => Condition::Gone { failed: false },
        }
    }
}

impl State {
    /// Builds the state from the stored records, and resumes the drains and deployments that were in progress.
    pub(super) fn on_elected(&mut self, now: Moment, stored: StoredState, out: &mut Vec<Effect>) {
        self.roles = stored.roles();
        self.roles.remove(&self.settings.role);
        self.restore_point = stored.restore_point;
        let StoredState { epoch, framework, groups, specs, apps, instances, reservations, survivors, .. } =
            stored;
        self.survivors = Survivors::load(survivors, stored.holds);
        self.volumes.last_hosts =
            stored.volume_hosts.into_iter().map(|(id, hosts)| (id, Arc::new(hosts))).collect();
        (self.epoch, self.framework, self.session) = (epoch, framework, 1);
        self.groups = groups.into_iter().map(|(id, group)| (id, Arc::new(group))).collect();

        for (id, record) in apps {
            self.last_version = self.last_version.max(last_version(&record));
            self.apps.insert(id, AppState { record, ..AppState::default() });
        }
        let running: BTreeSet<_> = instances.iter().map(|(id, record)| (&id.app, record.config)).collect();
        for ((id, config), spec) in &specs {
            match self.apps.get_mut(id) {
                Some(app) => drop(app.specs.insert(*config, spec.clone())),
                None if running.contains(&(id, *config)) => {}
                // The app was removed, but the process exited before it removed the definition.
                None => out.push(Effect::Store(RecordChange::Spec(id.clone(), *config, None))),
            }
        }

        for (id, record) in instances {
            let spec = specs.get(&(id.app.clone(), record.config)).cloned().unwrap_or_default();
            // Session 0 precedes every real one, so the instance is unconfirmed until a status arrives.
            let mut instance = InstanceState::new(now, record, spec, 0, true);
            let drained = instance.resume_drain(now, self.settings.drain_delay);
            self.timers.extend(drained.map(|when| (when, Timer::Kill(id.clone()))));
            self.hold_addresses(&id, &instance.record);
            self.add_writer(&id, &instance);
            self.instances.insert(id, instance);
        }

        for (id, record) in reservations {
            if record.standing.is_released() {
                self.released.insert(id.clone());
            }
            self.reservations.insert(id, ReservationState::new(record, now, true));
        }

        self.join_stored_deployments(now, now + DEADLINE_GRACE_PERIOD);
        for id in self.deployments.keys().copied().collect::<Vec<_>>() {
            self.begin_steps(now, id, out);
        }
        self.timers.insert((now + SWEEP_INTERVAL, Timer::Sweep));
    }

    /// Statuses may have been lost before this session, so request those of all known instances and of unknown tasks.
    pub(super) fn on_subscribed(&mut self, now: Moment, framework: FrameworkId, out: &mut Vec<Effect>) {
        if self.framework.as_ref() != Some(&framework) {
            out.push(Effect::Store(RecordChange::Framework(framework.clone())));
            self.framework = Some(framework);
        }

        self.session += 1;
        self.expect_survivors(now);
        self.offer_demand.reset(now.instant);
        self.end_inverse_offers(now, None);
        if !self.roles.is_empty() {
            // The last change of the roles may have been lost.
            out.push(Effect::UseRoles(self.all_roles().cloned().collect()));
        }

        // Agents may be gone. The others send offers again.
        self.last_offers = CowMap::new();
        self.dirty.extend(self.apps.keys().cloned());

        let is_launching = |instance: &InstanceState| instance.phase == Phase::Launching;
        let mut affected = Vec::new();
        for (id, instance) in self.instances.iter() {
            let becomes_unobserved = is_launching(instance) && !instance.health_unobserved;
            if becomes_unobserved || instance.last_kill.is_some() {
                affected.push(id.clone());
            }
        }
        for id in affected {
            if let Some(instance) = self.instances.get_mut(&id) {
                instance.health_unobserved |= is_launching(instance);
                // A KILL of an earlier session may have been lost.
                instance.last_kill = None;
            }
        }

        self.search_survivors(out);
        self.update_leaving(now);
        let known_tasks: Vec<_> = self.instances.iter().flat_map(tasks_and_agent).collect();
        out.extend(Effect::reconcile(&known_tasks));
        self.reconcile_all(now, out);
        if !self.instances.is_empty() || !self.reservations.is_empty() || self.restore_point.is_some() {
            let times = EARLY_RECONCILIATIONS.map(|seconds| now + Duration::from_secs(seconds));
            self.timers.extend(times.map(|when| (when, Timer::ReconcileUrgent)));
        }
    }

    /// Requests missing statuses before the next sweep, since a new master answers only once an agent has reregistered.
    /// Until then deployments and replacements wait, and an instance's health may be unknown.
    pub(super) fn reconcile_urgent(&self, out: &mut Vec<Effect>) {
        let unconfirmed = self.instances.iter().filter(|(_, instance)| !instance.is_confirmed(self.session));
        let tasks: Vec<_> = unconfirmed.flat_map(tasks_and_agent).collect();
        if !tasks.is_empty() {
            self.search_survivors(out);
        }
        out.extend(Effect::reconcile(&tasks));
    }

    /// Asks at once for the instances on a lost agent. A master that has never seen them reports nothing by itself.
    pub(super) fn reconcile_on(&self, agent: &AgentId, out: &mut Vec<Effect>) {
        let on_agent = self.instances.iter().filter(|(_, instance)| instance.record.agent.id == *agent);
        let unconfirmed = on_agent
            .filter(|(_, instance)| !instance.is_confirmed(self.session) || instance.is_unreachable());
        out.extend(Effect::reconcile(&Vec::from_iter(unconfirmed.flat_map(tasks_and_agent))));
    }

    /// Requests the state of all tasks that the master knows, to find tasks without a record. This must be repeated,
    /// because agents reregister with a new master one by one.
    fn reconcile_all(&mut self, now: Moment, out: &mut Vec<Effect>) {
        self.last_full_reconciliation = now.instant;
        out.push(Effect::Reconcile(Vec::new()));
    }

    /// Requests missing statuses again, which makes up for any lost message. Also gives up instances that never run,
    /// and writes delayed changes of records.
    pub(super) fn sweep(&mut self, now: Moment, out: &mut Vec<Effect>) {
        self.give_up_launches(now, out);
        self.search_survivors(out);
        self.update_leaving(now);
        self.failing_agents.forget_old(now);

        // Unreachable instances are polled, too: a master that was elected after an agent was lost doesn't know whose tasks
        // ran there when it removes the agent.
        let awaits_status = |instance: &InstanceState| {
            !instance.is_confirmed(self.session)
                || instance.phase != Phase::Running
                || instance.record.is_stopping()
        };
        let waiting = self.instances.iter().filter(|(_, instance)| awaits_status(instance));
        let others = self.orphans_to_reconcile().chain(self.reserved_agents_to_reconcile());
        let others = others.chain(self.survivors_to_reconcile());
        let tasks: Vec<_> = waiting.flat_map(tasks_and_agent).chain(others).collect();
        out.extend(Effect::reconcile(&tasks));

        if now >= self.last_full_reconciliation + FULL_RECONCILIATION_INTERVAL {
            self.reconcile_all(now, out);
            self.forget_old_offers(now);
            self.forget_old_reservations(now, out);
            self.search_reservations(now.instant);
        }

        let unsaved = self.instances.iter().filter(|(_, instance)| instance.unsaved);
        for id in unsaved.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            if let Some(instance) = self.instances.get_mut(&id) {
                instance.save(&id, out);
            }
        }

        self.timers.insert((now + SWEEP_INTERVAL, Timer::Sweep));
    }

    fn forget_old_offers(&mut self, now: Moment) {
        let old = self.last_offers.iter().filter(|(_, last)| now.since(last.at) > MAX_OFFER_AGE);
        for agent in old.map(|(agent, _)| agent.clone()).collect::<Vec<_>>() {
            self.last_offers.remove(&agent);
        }
    }

    /// Applies a status update to its instance, or handles it as an orphan's, and acknowledges it.
    pub(super) fn on_status(&mut self, now: Moment, status: Status, out: &mut Vec<Effect>) {
        if !self.reservations.is_empty() && self.on_resident_status(&status, out) {
            return;
        }

        let recorded_task = InstanceId::read_task_id(status.task.as_str()).and_then(|(id, container)| {
            let task = self.instances.get(&id)?.spec.task_index(container)?;
            Some((id, task))
        });
        match recorded_task {
            None => {
                let is_running =
                    matches!(Condition::of(status.state), Condition::Running | Condition::Launching);
                self.on_orphan(now, &status, is_running, out);
            }
            Some((id, task)) => {
                self.dirty.insert(id.app.clone());
                self.update_task(now, &id, task, &status, out);
                self.on_agents_check(now, &id, task, &status, out);
                self.report_readiness(&id, out);
                self.kill_if_due(now, &id, out);
            }
        }

        if !status.acknowledge.is_empty()
            && let Some(agent) = status.agent
        {
            out.push(Effect::Acknowledge { task: status.task, agent, uuid: status.acknowledge });
        }
    }

    /// Applies a status to one task of an instance, updates the instance's phase, and publishes any visible change.
    fn update_task(
        &mut self,
        now: Moment,
        id: &InstanceId,
        task: usize,
        status: &Status,
        out: &mut Vec<Effect>,
    ) {
        let session = self.session;
        let Some(instance) = self.instances.get_mut(id) else { return };
        let previous = instance.tasks[task];
        // A terminal state is final. The agent resends it until it is acknowledged.
        if previous.has_ended() {
            return;
        }

        let task_state_before = instance.shown(previous.state);
        let instance_state_before = instance.shown_state();

        let state = match status.state {
            // Otherwise load balancers would use the instance again.
            TaskState::Running if instance.record.is_stopping() => TaskState::Killing,
            state => state,
        };
        let condition = Condition::of(status.state);
        let confirmed_session = match condition {
            Condition::Running | Condition::Unreachable => session,
            // The agent returned before the task ran. It may be running already: the master reports the oldest
            // unacknowledged state.
            Condition::Launching if previous.state == TaskState::Unreachable => 0,
            Condition::Launching | Condition::Gone { .. } => previous.confirmed_session,
        };
        instance.tasks[task] = InstanceTask { state, confirmed_session };
        instance.last_status = now.instant;

        // The master generates a status itself after a failover or when the agent has returned. It may have lost the
        // readiness report then, so that is sent again.
        if status.acknowledge.is_empty() {
            instance.reported_readiness = None;
        } else {
            instance.post_start.clone_from(&status.post_start);
        }

        // A new leader receives the state of all tasks. Only those that differ from their records are published.
        let mut is_news = instance.shown(state) != task_state_before;
        let is_changed = instance.shown_state() != instance_state_before;
        if !status.networks.is_empty() && status.networks != instance.networks {
            instance.networks.clone_from(&status.networks);
            is_news |= !instance.spec.is_on_host_network();
        }
        // Outside load balancers would send a stand-in all requests.
        is_news &= instance.record.stand_in.is_none();
        let notice = is_news.then(|| instance.changed(id, task, status.message.clone(), is_changed));

        let has_just_started = update_phase(instance, now, id, status.state, out);
        if has_just_started {
            self.failing_agents.on_start(id, &instance.record.agent.id);
            self.replicas.on_start(&id.app, &instance.record);
        }
        if let Condition::Gone { failed } = condition {
            self.end_task(now, id, task, status, failed, out);
        }

        if let Some(notice) = notice {
            self.publish(now, notice, out);
        }
    }

    pub(super) fn publish(&self, now: Moment, kind: NoticeKind, out: &mut Vec<Effect>) {
        out.push(Effect::Publish(Notice { at: now.wall, kind }));
    }
}

/// Derives an instance's phase from its tasks, after one has reported `state`. Returns whether this is its start.
fn update_phase(
    instance: &mut InstanceState,
    now: Moment,
    id: &InstanceId,
    state: TaskState,
    out: &mut Vec<Effect>,
) -> bool {
    match Condition::of(instance.state()) {
        Condition::Launching => {
            // Mesos: the tasks of a group are starting while their images are pulled.
            if state == TaskState::Starting && !instance.spec.is_pod() {
                instance.prepared.get_or_insert(now.instant);
            }
            instance.note_presence(id, out);
        }
        Condition::Running => {
            instance.note_presence(id, out);
            instance.phase = Phase::Running;
            let start = Version::default().next(now.wall);
            if instance.record.started.is_none() && !instance.has_lost_task() {
                // Stored before the status is acknowledged: no agent or master repeats the time.
                instance.record.started = Some(start);
                instance.started_at = Some(now.instant);
                instance.save(id, out);
                return true;
            }

            if instance.record.started > Some(start) {
                // The clock was ahead at the start.
                let started = instance.started_at.map_or(now.wall, |started| now.wall_of(started));
                instance.record.started = Some(Version::default().next(started));
                instance.save(id, out);
            }
        }
        Condition::Unreachable => instance.note_loss(now),
        Condition::Gone { .. } => {}
    }
    false
}

/// Converts a record's timestamp, which has millisecond precision, to the monotonic clock.
pub(super) fn instant_of(now: Moment, date: Version) -> Instant {
    let current_time = Version::default().next(now.wall);
    now.instant - current_time.time().since(date.time())
}

/// The newest version that the app's record mentions.
pub(super) fn last_version(app: &App) -> Version {
    let rollout = app.rollout.as_ref().map(|rollout| rollout.version);
    let goals = app.desired.iter().chain(&app.active).map(|goal| goal.version);
    goals.chain(app.versions.iter().map(|version| version.version)).chain(rollout).max().unwrap_or_default()
}

/// The tasks of an instance whose state can be requested.
pub(super) fn tasks_and_agent<'a>(
    (id, instance): (&'a InstanceId, &'a Arc<InstanceState>),
) -> impl Iterator<Item = (TaskId, AgentId)> + use<'a> {
    instance.open_tasks(id).map(move |(task, _)| (task, instance.record.agent.id.clone()))
}

impl InstanceState {
    /// `session` is the one in which the tasks count as confirmed; 0 for none.
    pub(super) fn new(
        now: Moment,
        record: Instance,
        spec: SharedSpec,
        session: u64,
        is_unobserved: bool,
    ) -> InstanceState {
        let spec = if record.adopted { super::adoption::without_readiness_checks(&spec) } else { spec };
        let launched_at = instant_of(now, record.launched);
        InstanceState {
            launched_at,
            started_at: record.started.map(|started| instant_of(now, started)),
            kill_at: None,
            request_timeout: None,
            last_status: launched_at,
            tasks: InstanceTask::all(&record, &spec, session),
            phase: record.stored_phase(now),
            record,
            spec,
            networks: Vec::new(),
            prepared: None,
            checks: Vec::new(),
            post_start: None,
            health_unobserved: is_unobserved,
            last_response: None,
            readiness_observed: false,
            reported_readiness: None,
            port_status: Default::default(),
            last_kill: None,
            is_leaving: false,
            unsaved: false,
        }
    }

    pub(super) fn runs_post_start(&self) -> bool {
        self.post_start == Some(model::docker::PostStart::Running)
    }

    /// Stores the instance's record now, including any change that was delayed.
    pub(super) fn save(&mut self, id: &InstanceId, out: &mut Vec<Effect>) {
        self.unsaved = false;
        let record = Box::new(self.record.clone());
        out.push(Effect::Store(RecordChange::Instance(id.clone(), Some(record))));
    }

    pub(super) fn info(&self, id: &InstanceId) -> InstanceInfo {
        let (config, agent) = (self.record.config, self.record.agent.clone());
        InstanceInfo { id: id.clone(), is_pod: self.spec.is_pod(), config, agent }
    }

    /// A notice of the current state of a task. `with_instance` adds the state of the whole instance, which is always
    /// part of it if there is only this task.
    pub(super) fn changed(
        &self,
        id: &InstanceId,
        task: usize,
        message: String,
        with_instance: bool,
    ) -> NoticeKind {
        NoticeKind::TaskChanged {
            instance: self.info(id),
            task: id.task_id_of(self.container_of(task)),
            state: self.tasks[task].state,
            instance_state: (with_instance || !self.spec.is_pod()).then(|| self.state()),
            message,
            ports: self.ports_of(task).to_vec(),
            addresses: self.addresses().cloned().collect(),
        }
    }
}
