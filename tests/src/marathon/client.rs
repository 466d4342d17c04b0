//! An API client that keeps changing apps and remembers the acknowledged changes, and the health and readiness checker.

use std::collections::BTreeMap;
use std::time::Duration;

use ::marathon::logic::{
    AppChange, Change, CheckEvent, DeploymentId, Event, Group, InstanceId, Limits, PathId, Phase, Request,
    Spec, Version,
};

use super::apps::{Behaviour, all, behaviour, needs_hosts, repaired};
use super::logic::{count, desired_app, target};
use super::{MarathonEvent, Simulation};
use crate::framework::simulation::Simulation as _;

/// Definition and instance count of each app; `None` deletes it.
type DesiredApps = BTreeMap<PathId, Option<(Spec, u32)>>;

#[derive(Default)]
pub(super) struct Client {
    last_request: u64,
    unanswered: Option<DesiredApps>,
    /// The acknowledged state of each app, if it is certain.
    pub expected: DesiredApps,
}

impl Simulation {
    /// Limits the number of instances of apps that allow one per host. On all six hosts, or with full or broken ones,
    /// they couldn't be replaced.
    fn limit_count(&self, spec: &Spec, count: u32) -> u32 {
        let replaces_first = spec.upgrade_strategy.minimum_health_capacity.as_f64() >= 1.0;
        let lacks_host = self.has_broken_host() || self.doomed_host.is_some();
        let may_get_stuck = replaces_first || !self.has_spare_capacity() || lacks_host;
        if needs_hosts(spec) && may_get_stuck { count.min(2) } else { count }
    }

    /// Whether only the client changes apps, so that it knows what to expect. True for half of the seeds.
    fn is_predictable(&self) -> bool {
        self.world.seed % 4 < 2
    }

    pub(super) fn client_request(&mut self) {
        let max_delay = if self.is_chaotic() { 90_000 } else { 60_000 };
        self.schedule_within(max_delay, MarathonEvent::ClientRequest);
        let request = if self.is_chaotic() {
            Some(self.random_request())
        } else {
            self.wipe_forgotten().or_else(|| self.replace_broken_apps())
        };
        // An earlier request without an answer may have been applied or not.
        for (app, _) in self.client.unanswered.take().into_iter().flatten() {
            self.client.expected.remove(&app);
        }
        if let Some(request) = request {
            self.send_request(request);
        }
    }

    /// Creates or changes one app.
    pub(super) fn request_app(&mut self, app: PathId, spec: Spec, count: u32) {
        let change = self.change([(app, Some((spec, count)))].into());
        self.send_request(Request::Change(change));
    }

    pub(super) fn send_request(&mut self, mut request: Request) {
        if let Request::Change(change) = &mut request {
            self.resolve_tags(change);
            change.awaits_ports = self.has_routed_ports;
            let desired =
                change.apps.iter().map(|(id, app)| (id.clone(), app.target.as_ref().map(desired_app)));
            self.client.unanswered = Some(desired.collect());
        }
        self.client.last_request += 1;
        self.log(|| format!("request: {request:?}"));
        let (leader, id) = (self.store.epoch, self.client.last_request);
        self.deliver(leader, Event::Request(id, request));
    }

    fn random_request(&mut self) -> Request {
        let rollouts = self.store.apps.values().filter_map(|app| app.rollout.as_ref());
        let deployments: Vec<DeploymentId> = rollouts.map(|rollout| rollout.deployment).collect();
        let choice = self.world.pick(deployments.len());
        match (self.below(12), deployments.get(choice)) {
            (0, Some(deployment)) => return Request::Cancel(*deployment),
            (1 | 2, Some(deployment)) if !self.is_predictable() => {
                return Request::RollBack(*deployment, Default::default());
            }
            (3, _) => return self.kill_some(),
            (4, _) if self.has_volumes => return self.wipe_some(),
            _ => {}
        }
        let mut desired = DesiredApps::new();
        for _ in 0..=self.below(3) {
            let apps = all();
            let app = &apps[self.world.pick(apps.len())];
            let desired_app = self.random_app(app);
            desired.insert(app.clone(), desired_app);
        }
        let mut change = self.change(desired);
        change.force = self.percent(50);
        if !self.is_predictable() && self.percent(30) {
            change.limits = Some(Limits {
                timeout: Some(Duration::from_millis(60_000 + self.below(200_000))),
                failures: self.percent(30).then_some(3),
                roll_back: self.percent(70),
            });
        }
        if self.percent(10) {
            let dependencies = if self.percent(50) { vec![PathId::new("/back")] } else { Vec::new() };
            change.groups.insert(PathId::new("/front"), Some(Group { dependencies, ..Group::default() }));
        }
        change
            .apps
            .values_mut()
            .filter_map(|app| app.target.as_mut())
            .for_each(|target| target.restart = self.below(10) == 0);
        Request::Change(change)
    }

    /// Creates a change from the state that the leader shows.
    pub(super) fn change(&self, desired: DesiredApps) -> Change {
        let view = self.processes.get(&self.store.epoch).map(|process| process.state.view());
        let seen = |app: &PathId| -> Option<Version> { Some(view.as_ref()?.run_spec(app)?.1.version) };
        let app = |(id, desired_app): (PathId, Option<_>)| {
            let change =
                AppChange { seen: seen(&id), target: desired_app.map(|(spec, count)| target(spec, count)) };
            (id, change)
        };
        Change { apps: desired.into_iter().map(app).collect(), ..Change::default() }
    }

    /// A user kills instances, whose absence the checks then excuse.
    fn kill_some(&mut self) -> Request {
        let known: Vec<InstanceId> = self.store.instances.keys().cloned().collect();
        let mut instances = Vec::new();
        for instance in known {
            if self.below(4) == 0 {
                instances.push(instance);
            }
        }
        self.excuse(&instances);
        let scale = !self.is_predictable() && self.percent(50);
        Request::Kill { instances, scale, force: self.percent(50), author: Default::default() }
    }

    /// Deletes, scales or changes an app.
    fn random_app(&mut self, app: &PathId) -> Option<(Spec, u32)> {
        let current = self.store.apps.get(app).and_then(|app| app.desired.clone());
        let action = self.below(10);
        let limit = if self.has_spare_capacity() { 6 } else { 4 };
        if action == 0 {
            return None;
        }
        let count = [0, 1, 1, 2, 2, 3, 4, limit][self.world.pick(8)];
        let spec = match current {
            Some(current) if action < 5 => (*current.spec).clone(),
            _ => {
                let spec = self.random_spec(app);
                let spec = self.add_routed_port(spec);
                let spec = self.add_service_labels(spec);
                self.add_image(spec)
            }
        };
        let count = self.limit_count(&spec, count);
        Some((spec, count))
    }

    /// Replaces programs that can't work. Everything else must recover without the client.
    fn replace_broken_apps(&mut self) -> Option<Request> {
        let goals = self.store.apps.iter().filter_map(|(id, app)| Some((id, app.desired.as_ref()?)));
        let broken = goals.filter(|(_, goal)| behaviour(&goal.spec) != Behaviour::Runs);
        let desired: DesiredApps =
            broken.map(|(id, goal)| (id.clone(), Some((repaired(&goal.spec), count(goal))))).collect();
        let change = Change { force: true, ..self.change(desired) };
        (!change.apps.is_empty()).then_some(Request::Change(change))
    }

    pub(super) fn on_response(&mut self, request: u64, success: bool) {
        if request == self.client.last_request
            && let Some(desired) = self.client.unanswered.take()
            && success
        {
            self.client.expected.extend(desired);
        }
        if !self.is_predictable() {
            self.client.expected.clear();
        }
    }

    /// For a while all health checks fail.
    pub(super) fn checker_breaks(&mut self) {
        if self.is_chaotic() {
            self.checker_broken_until = self.world.now + Duration::from_secs(120);
            self.schedule_within(600_000, MarathonEvent::HealthCheckerBreaks);
        }
    }

    /// Runs the leader's checks.
    pub(super) fn check_health(&mut self) {
        self.schedule(5_000, MarathonEvent::CheckHealth);
        let (leader, now) = (self.store.epoch, self.world.now);
        let Some(process) = self.processes.get(&leader) else { return };
        let view = process.state.view();
        for (id, instance) in view.instances.iter().filter(|(_, instance)| instance.phase == Phase::Running) {
            let task = self.tasks.get(id);
            let serves = task.is_some_and(|task| self.is_reachable(task));
            let is_ready = task.and_then(|task| task.ready_from).is_some_and(|from| from <= now);
            let checks = now >= self.checker_broken_until;
            for check in 0..instance.spec.health_checks.len() {
                let result = if serves && checks { Ok(()) } else { Err("no answer".to_owned()) };
                let checked = CheckEvent::Health { instance: id.clone(), check, result };
                self.deliver(leader, Event::Check(checked));
            }
            if instance.record.awaits_readiness {
                let checked = CheckEvent::Readiness(id.clone(), serves && is_ready && checks);
                self.deliver(leader, Event::Check(checked));
            }
        }
    }
}
