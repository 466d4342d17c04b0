//! Stops instances: load balancers are informed first, and instances that may have clients get their KILL later.
//!
//! Most clients get the whole drain delay, since nothing tells when they have finished. The ingress does tell, and holds new
//! requests meanwhile. So an instance that it uses to the end, such as the only one of a service, waits just for its open requests.

use std::collections::BTreeMap;
use std::time::Duration;

use api::{InstanceId, PathId, Version};
use model::history::Author;
use model::{Instant, Moment, TaskState};

use super::deploy::{Goals, NewDeployment};
use super::health::Health;
use super::instance_tasks::InstanceTask;
use super::notice::NoticeKind;
use super::spec::Count;
use super::standing::Transition;
use super::state::{Goal, InstanceState, State, Timer};
use super::{Accepted, Effect, RequestError};

/// Minimum time between two KILLs of the same instance.
const MIN_KILL_INTERVAL: Duration = Duration::from_secs(10);

impl State {
    /// Kills instances on a user's request. The kill budget doesn't apply. With `scaled_by` they aren't replaced.
    pub(super) fn kill_chosen(
        &mut self,
        now: Moment,
        mut instances: Vec<InstanceId>,
        scaled_by: Option<Author>,
        force: bool,
        out: &mut Vec<Effect>,
    ) -> Result<Accepted, RequestError> {
        instances.retain(|id| self.instances.get(id).is_some_and(|instance| !instance.record.is_stopping()));
        instances.sort();
        instances.dedup();

        let version = self.last_version.next(now.wall);
        let mut deployment = None;
        let scale = scaled_by.is_some();
        if let Some(author) = scaled_by {
            let goals = self.scaled_down(&instances, version);
            self.check_locks(goals.keys(), force)?;
            // The lower count is stored before the kills: otherwise the next leader would replace the instances.
            deployment = Some(self.start_deployment(now, NewDeployment::of(version, goals, author), out));
        }

        for id in &instances {
            self.dirty.insert(id.app.clone());
            self.stop(now, id, out);
            if scale && let Some(reservation) = self.reservation_of(id) {
                self.transition(&reservation, Transition::ScaleAway(version), out);
            }
        }
        Ok(Accepted { deployment, version })
    }

    /// The apps' goals with fewer instances. An app that runs on all agents can't be scaled down.
    fn scaled_down(&self, instances: &[InstanceId], version: Version) -> Goals {
        let mut killed: BTreeMap<&PathId, u32> = BTreeMap::new();
        instances.iter().for_each(|id| *killed.entry(&id.app).or_default() += 1);
        let goal = |(app, killed): (&PathId, u32)| {
            let desired = self.desired(app)?;
            let count = Count::Number(desired.count.number()?.saturating_sub(killed));
            Some((app.clone(), Some(Goal { version, count, ..desired.clone() })))
        };
        killed.into_iter().filter_map(goal).collect()
    }

    /// Stores that an instance is being stopped, and informs load balancers. Without the record the next leader might
    /// stop other instances.
    pub(super) fn stop(&mut self, now: Moment, id: &InstanceId, out: &mut Vec<Effect>) {
        let default_delay = self.settings.drain_delay;
        let needs_drain = self.needs_drain(id);
        let stop_timeout = self.rollout(&id.app).and_then(|rollout| rollout.stop_timeout);
        self.note_peers(id);
        let Some(instance) = self.instances.get_mut(id) else { return };

        let drain_delay = instance.drain_delay(default_delay);
        let delay = if needs_drain { drain_delay } else { Duration::ZERO };
        let request_timeout = drain_delay.min(stop_timeout.unwrap_or(drain_delay));
        if !delay.is_zero() && instance.is_balanced() {
            let agent = instance.record.agent.id.clone();
            out.push(Effect::ReportReadiness { task: id.task_id_of(None), agent, is_ready: false });
        } else if !request_timeout.is_zero() && instance.is_serving() && instance.spec.has_http_route() {
            instance.request_timeout = Some(request_timeout);
        }

        instance.record.stopping = Some(Version::default().next(now.wall + delay));
        instance.kill_at = Some(now + delay);
        instance.save(id, out);
        let message = match delay.as_secs() {
            0 => "The task is being killed".to_owned(),
            seconds => format!("The task is draining, and will be killed in {seconds} s"),
        };
        let notices = instance.end_service(id, &message);
        if instance.record.stand_in.is_none() {
            notices.into_iter().for_each(|notice| self.publish(now, notice, out));
        }
        if !delay.is_zero() {
            self.timers.insert((now + delay, Timer::Kill(id.clone())));
        }
        self.kill_if_due(now, id, out);
    }

    /// Whether an instance may have clients to wait for. A Compose service's clients need another instance to go to.
    fn needs_drain(&self, id: &InstanceId) -> bool {
        let Some(instance) = self.instances.get(id).filter(|instance| instance.is_serving()) else {
            return false;
        };
        if !instance.is_balanced() {
            return !instance.record.ports.is_empty();
        }
        let app_stays = self.desired(&id.app).is_some_and(|goal| goal.count.number() != Some(0));
        let mut others =
            super::state::instances_of(&self.instances, &id.app).filter(|(other, _)| *other != id);
        (instance.spec.options().drain_delay.is_some() && !instance.spec.has_http_route())
            || (app_stays && others.any(|(_, other)| other.record.stopping.is_none() && other.is_serving()))
    }

    fn drain_requests(&mut self, now: Moment, id: &InstanceId, timeout: Duration) {
        let Some(instance) = self.instances.get_mut(id) else { return };
        instance.request_timeout = None;
        instance.kill_at = Some(now + timeout);
        self.timers.insert((now + timeout, Timer::Kill(id.clone())));
        self.request_drains.insert(id.clone(), timeout);
    }

    pub(super) fn on_drained(&mut self, now: Moment, id: &InstanceId, out: &mut Vec<Effect>) {
        if self.request_drains.remove(id).is_some()
            && let Some(instance) = self.instances.get_mut(id)
        {
            instance.kill_at = Some(now.instant);
            self.kill_if_due(now, id, out);
        }
    }

    /// Sends a KILL to an instance whose drain time is over. Each later status sends another KILL, since the last one
    /// may have been lost.
    pub(super) fn kill_if_due(&mut self, now: Moment, id: &InstanceId, out: &mut Vec<Effect>) {
        let Some(instance) = self.instances.get(id) else { return };
        let is_due = instance.kill_at.is_some_and(|when| when <= now);
        if !is_due || instance.last_kill.is_some_and(|last| now < last + MIN_KILL_INTERVAL) {
            return;
        }

        if let Some(timeout) = instance.request_timeout {
            return self.drain_requests(now, id, timeout);
        }

        let stop_timeout = self.rollout(&id.app).and_then(|rollout| rollout.stop_timeout);
        out.extend(instance.open_tasks(id).map(|(task, container)| Effect::Kill {
            task,
            agent: Some(instance.record.agent.id.clone()),
            grace: stop_timeout.or_else(|| instance.spec.kill_grace(container)),
        }));
        // A new master drops the KILL if the agent hasn't reregistered yet, so the first status repeats it at once.
        if instance.is_confirmed(self.session)
            && let Some(instance) = self.instances.get_mut(id)
        {
            instance.last_kill = Some(now.instant);
        }
    }
}

impl InstanceState {
    /// Whether only tepui sends it traffic, so that a report to the master takes it out of rotation.
    pub(super) fn is_balanced(&self) -> bool {
        self.spec.is_balanced_service() || self.record.stand_in.is_some()
    }

    /// Whether the instance runs, and its checks don't fail.
    pub(super) fn is_serving(&self) -> bool {
        let may_serve = match self.health() {
            Health::Healthy => true,
            Health::Unknown => self.health_unobserved,
            Health::Failing | Health::Unhealthy => false,
        };
        let is_complete = !self.has_lost_task();
        may_serve && !self.is_unreachable() && is_complete && self.has_started() && !self.awaits_ports()
    }

    /// Marks its running tasks as being killed. Returns the notices for load balancers.
    fn end_service(&mut self, id: &InstanceId, message: &str) -> Vec<NoticeKind> {
        let serves = |task: &InstanceTask| {
            task.state != TaskState::Killing && self.shown(task.state) == TaskState::Killing
        };
        let serving: Vec<usize> = (0..self.tasks.len()).filter(|task| serves(&self.tasks[*task])).collect();
        serving.iter().for_each(|task| self.tasks[*task].state = TaskState::Killing);
        // Only the first notice also reports the change of the instance as a whole.
        let notice = |(i, task): (usize, &usize)| self.changed(id, *task, message.to_owned(), i == 0);
        serving.iter().enumerate().map(notice).collect()
    }

    /// Resumes the drain that an earlier leader began, and returns the time of the KILL. That leader's clock may have
    /// been ahead, so the delay is capped.
    pub(super) fn resume_drain(&mut self, now: Moment, default_delay: Duration) -> Option<Instant> {
        let planned = self.record.stopping?;
        let when = planned.min(Version::default().next(now.wall + self.drain_delay(default_delay)));
        self.record.stopping = Some(when);
        self.kill_at = Some(now.instant_of(when.time()));
        self.kill_at.filter(|when| *when > now)
    }

    fn drain_delay(&self, default: Duration) -> Duration {
        self.spec.options().drain_delay.unwrap_or(default)
    }
}
