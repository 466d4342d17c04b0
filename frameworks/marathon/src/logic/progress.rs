//! Advances deployments: releases apps whose dependencies are finished, and ends the deployment. An app is finished
//! once its instances match its goal.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use api::labels::{STARTED_LABEL, STOPPED_LABEL};
use api::{DeploymentId, PathId, Version};
use model::Moment;

use super::losses::counted_instances;
use super::notice::NoticeKind;
use super::spec::Count;
use super::state::{AppState, Deployment, Goal, Phase, State};
use super::{Effect, Health, LaunchDelay};

/// The steps of a deployment, as the API shows them. The logic itself doesn't need steps.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct DeploymentPlan {
    pub id: Option<DeploymentId>,
    pub version: Version,
    /// Each step begins when the one before has ended, as far as its apps depend on each other.
    pub steps: Vec<Vec<Action>>,
}

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct Action {
    pub kind: ActionKind,
    pub app: PathId,
    pub is_pod: bool,
}

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub enum ActionKind {
    /// The app is deleted.
    Stop,
    /// The app is new.
    Start,
    Scale,
    /// Its instances are replaced.
    Restart,
}

/// Counters of a running deployment, so that all apps needn't be checked whenever one is finished.
#[derive(Debug, Default)]
pub(super) struct Progress {
    /// The number of unfinished apps of each step.
    open: Vec<usize>,
    /// The step in which each unfinished app is finished.
    steps: BTreeMap<PathId, usize>,
    /// Apps that are held back, each with one of its missing dependencies.
    blocked: BTreeMap<PathId, PathId>,
    /// The same apps by dependency.
    waiting: BTreeMap<PathId, BTreeSet<PathId>>,
    /// Failed launches of each app since the deployment began, or since this process leads.
    pub failures: BTreeMap<PathId, u32>,
}

impl Progress {
    fn new(plan: &DeploymentPlan) -> Progress {
        let mut progress = Progress::default();
        for (number, step) in plan.steps.iter().enumerate() {
            // Marathon: new apps begin with no instance, which takes no time. They are scaled in a later step.
            let takes_time = step.iter().filter(|action| action.kind != ActionKind::Start);
            let apps = takes_time.map(|action| (action.app.clone(), number));
            let before = progress.steps.len();
            progress.steps.extend(apps);
            progress.open.push(progress.steps.len() - before);
        }
        progress
    }

    fn finish(&mut self, app: &PathId) {
        if let Some(step) = self.steps.remove(app) {
            self.open[step] -= 1;
        }
    }

    /// Records that `app` waits for `dependency`, in place of any earlier one.
    fn block(&mut self, app: &PathId, dependency: PathId) {
        self.unblock(app);
        self.waiting.entry(dependency.clone()).or_default().insert(app.clone());
        self.blocked.insert(app.clone(), dependency);
    }

    fn unblock(&mut self, app: &PathId) {
        if let Some(dependency) = self.blocked.remove(app)
            && let Some(waiting) = self.waiting.get_mut(&dependency)
        {
            waiting.remove(app);
        }
    }
}

impl State {
    /// After an app was reconciled: releases apps that no longer wait for it, and ends the deployment if all apps are
    /// finished.
    pub(super) fn advance_deployment(&mut self, now: Moment, app: &PathId, out: &mut Vec<Effect>) {
        let Some(id) = self.deployment_of(app) else { return };
        if self.is_held_back(app) {
            self.release_unless_blocked(id, app, out);
        } else if self.apps.get(app).is_some_and(|app| app.converged) {
            self.finish_app(now, id, app, out);
        } else if self.has_started(app, false) {
            for waiting in self.unblocked_apps(id, app) {
                self.release_unless_blocked(id, &waiting, out);
            }
        }
        self.break_cycle(id, out);
    }

    /// Whether all instances of a Compose service are new and run. Its dependents don't wait for their trial.
    fn has_started(&self, id: &PathId, needs_health: bool) -> bool {
        let Some(goal) = self.desired(id).filter(|goal| goal.spec.is_compose_service()) else { return false };
        let mut count = 0;
        let are_ready = counted_instances(&self.instances, id).all(|(_, instance)| {
            count += 1;
            instance.record.config == goal.config
                && instance.phase == Phase::Running
                && !instance.runs_post_start()
                && (!needs_health || (instance.health() == Health::Healthy && !instance.awaits_ports()))
        });
        are_ready && goal.count == Count::Number(count)
    }

    /// Marks an app as finished, permanently. If all apps had to be healthy at the same moment, a deployment might
    /// never complete.
    fn finish_app(&mut self, now: Moment, id: DeploymentId, app: &PathId, out: &mut Vec<Effect>) {
        let (Some(deployment), Some(progress)) = (self.deployments.get(&id), self.progress.get_mut(&id))
        else {
            return;
        };
        if !deployment.unfinished.contains(app) {
            return;
        }
        progress.finish(app);
        self.idle_port_gate(app, out);
        self.publish_removed_checks(now, app, out);
        let Some(deployment) = self.deployments.get_mut(&id) else { return };
        deployment.unfinished.remove(app);
        let is_over = deployment.unfinished.is_empty();
        self.finish_steps(now, id, out);
        if is_over {
            return self.end_deployment(now, id, Ok(()), out);
        }
        for waiting in self.unblocked_apps(id, app) {
            self.release_unless_blocked(id, &waiting, out);
        }
    }

    /// Publishes the first step. Marathon: a new leader does so, too.
    pub(super) fn begin_steps(&mut self, now: Moment, id: DeploymentId, out: &mut Vec<Effect>) {
        let plan = self.deployments.get(&id).map(|deployment| deployment.plan.clone());
        if let Some(plan) = plan.filter(|plan| !plan.steps.is_empty()) {
            self.publish_step(now, &plan, 0, out);
            self.finish_steps(now, id, out);
        }
    }

    /// Publishes a step. Marathon: the health checks of new definitions begin with it.
    fn publish_step(&self, now: Moment, plan: &Arc<DeploymentPlan>, step: usize, out: &mut Vec<Effect>) {
        self.publish(now, NoticeKind::StepStarted(plan.clone(), step), out);
        // Marathon: there are events about the checks of apps only.
        let is_new = |action: &&Action| {
            matches!(action.kind, ActionKind::Start | ActionKind::Restart) && !action.is_pod
        };
        for Action { app, .. } in plan.steps[step].iter().filter(is_new) {
            let Some(goal) = self.desired(app) else { continue };
            for check in &goal.spec.health_checks {
                let added = NoticeKind::HealthCheckAdded(app.clone(), goal.config, Box::new(check.clone()));
                self.publish(now, added, out);
            }
        }
    }

    /// Publishes that health checks ended. The app is finished, so no instance of its previous definition is left.
    fn publish_removed_checks(&self, now: Moment, id: &PathId, out: &mut Vec<Effect>) {
        let Some(record) = self.apps.get(id).map(|app| &app.record) else { return };
        let previous = record.rollout.as_ref().and_then(|rollout| rollout.previous.as_ref());
        let config = record.desired.as_ref().map(|goal| goal.config);
        let is_replaced = |previous: &&Goal| Some(previous.config) != config && !previous.spec.is_pod();
        if let Some(previous) = previous.filter(is_replaced) {
            for _ in &previous.spec.health_checks {
                self.publish(now, NoticeKind::HealthCheckRemoved(id.clone()), out);
            }
        }
    }

    /// Publishes the end of a deployment; after an error, the failure of its current step first.
    pub(super) fn publish_end(
        &self,
        now: Moment,
        deployment: &Deployment,
        result: Result<(), String>,
        out: &mut Vec<Effect>,
    ) {
        let (plan, step) = (deployment.plan.clone(), deployment.current_step);
        if result.is_err() && step < plan.steps.len() {
            self.publish(now, NoticeKind::StepFailed(plan.clone(), step), out);
        }
        self.publish(now, NoticeKind::DeploymentEnded { plan, result }, out);
    }

    /// Publishes finished steps and those that begin.
    fn finish_steps(&mut self, now: Moment, id: DeploymentId, out: &mut Vec<Effect>) {
        let (Some(deployment), Some(progress)) = (self.deployments.get(&id), self.progress.get(&id)) else {
            return;
        };
        let (first, plan) = (deployment.current_step, deployment.plan.clone());
        let finished = progress.open[first..].iter().take_while(|open| **open == 0).count();
        if finished == 0 {
            return;
        }
        if let Some(deployment) = self.deployments.get_mut(&id) {
            deployment.current_step += finished;
        }
        for step in first..first + finished {
            self.publish(now, NoticeKind::StepFinished(plan.clone(), step), out);
            if step + 1 < plan.steps.len() {
                self.publish_step(now, &plan, step + 1, out);
            }
        }
    }

    /// Takes from the waiting list the apps that waited for this app, or for a group around it that is complete now.
    fn unblocked_apps(&mut self, id: DeploymentId, app: &PathId) -> Vec<PathId> {
        let (Some(deployment), Some(progress)) = (self.deployments.get(&id), self.progress.get_mut(&id))
        else {
            return Vec::new();
        };
        let is_complete = |path: &PathId| deployment.unfinished.range(path.below()).next().is_none();
        let complete = std::iter::once(app.clone()).chain(app.ancestors()).take_while(is_complete);
        complete.filter_map(|path| progress.waiting.remove(&path)).flatten().collect()
    }

    /// Whether the app's active goal differs from its desired one.
    fn is_held_back(&self, app: &PathId) -> bool {
        let differs = |app: &Arc<AppState>| app.record.active != app.record.desired || app.record.any_config;
        self.apps.get(app).is_some_and(differs)
    }

    /// Whether the app's update waits in one deployment with the owner of its network. Its old version has stopped with
    /// that, and would only return for a moment.
    pub(super) fn awaits_network_owner(&self, app: &PathId) -> bool {
        let Some(deployment) = self.deployment_of(app) else { return false };
        if !self.is_held_back(app) {
            return false;
        }

        let owner = self.desired(app).and_then(|goal| goal.spec.network_owner());
        owner.is_some_and(|owner| self.deployment_of(&PathId::new(&owner.app)) == Some(deployment))
    }

    /// Activates the app's desired goal, or records the dependency that it still waits for.
    fn release_unless_blocked(&mut self, id: DeploymentId, app: &PathId, out: &mut Vec<Effect>) {
        if let Some(dependency) = self.missing_dependency(id, app)
            && let Some(progress) = self.progress.get_mut(&id)
        {
            return progress.block(app, dependency);
        }
        self.release(app, false, out);
    }

    /// An unfinished app or group of the same deployment that this app depends on. Deleted apps and stopped
    /// services depend on nothing.
    fn missing_dependency(&self, id: DeploymentId, app: &PathId) -> Option<PathId> {
        let unfinished = &self.deployments.get(&id)?.unfinished;
        let goal = self.desired(app)?;
        // A stack stops its dependents first, so one that waited here would keep the whole stack running.
        if goal.count == Count::Number(0) && goal.spec.labels.contains_key(STOPPED_LABEL) {
            return None;
        }
        // The label lists the dependencies that only need to have started; all others must be healthy.
        let started = goal.spec.labels.get(STARTED_LABEL);
        let needs_health =
            |path: &PathId| started.is_none_or(|ids| ids.split(',').all(|id| id != path.as_str()));
        let is_missing = |path: &PathId| {
            !path.contains(app)
                && !self.has_started(path, needs_health(path))
                && (unfinished.contains(path) || unfinished.range(path.below()).next().is_some())
        };
        self.dependencies_of(app).into_iter().find(is_missing)
    }

    /// Releases an app if all are blocked: a rollback may restore dependencies that form a cycle, and would never end.
    fn break_cycle(&mut self, id: DeploymentId, out: &mut Vec<Effect>) {
        let (Some(deployment), Some(progress)) = (self.deployments.get(&id), self.progress.get(&id)) else {
            return;
        };
        let are_all_blocked = progress.blocked.len() == deployment.unfinished.len();
        if are_all_blocked && let Some(app) = progress.blocked.keys().next().cloned() {
            self.release(&app, false, out);
        }
    }

    /// Makes the desired goal the active one. This is stored, so later failures of dependencies don't undo it.
    /// With `any_config`, instances of every config count as up to date.
    pub(super) fn release(&mut self, id: &PathId, any_config: bool, out: &mut Vec<Effect>) {
        let Some(app) = self.apps.get_mut(id) else { return };
        let config = |goal: &Option<Goal>| goal.as_ref().map(|goal| goal.config);
        if config(&app.record.active) != config(&app.record.desired) {
            app.backoff = LaunchDelay::default();
            app.restarts = super::Restarts::default();
        }
        let target = |goal: &Option<Goal>| goal.as_ref().map(|goal| (goal.config, goal.count));
        if target(&app.record.active) != target(&app.record.desired) {
            app.record.exits = Default::default();
        }
        (app.record.active, app.record.any_config) = (app.record.desired.clone(), any_config);
        app.converged = false;
        if let Some(progress) = self.deployment_of(id).and_then(|id| self.progress.get_mut(&id)) {
            progress.unblock(id);
        }
        self.store_app(id, out);
        self.dirty.insert(id.clone());
    }

    pub(super) fn end_deployment(
        &mut self,
        now: Moment,
        id: DeploymentId,
        result: Result<(), String>,
        out: &mut Vec<Effect>,
    ) {
        self.progress.remove(&id);
        let Some(deployment) = self.deployments.remove(&id) else { return };
        for id in &*deployment.apps {
            if let Some(app) = self.apps.get_mut(id) {
                app.record.rollout = None;
                self.store_app(id, out);
                self.dirty.insert(id.clone());
            }
        }
        self.publish_end(now, &deployment, result, out);
    }

    /// Orders the apps of a deployment by their dependencies.
    pub(super) fn make_plan(&mut self, id: DeploymentId) {
        let Some(deployment) = self.deployments.get(&id) else { return };

        let (mut stops, mut starts, mut ordered) = (Vec::new(), Vec::new(), BTreeMap::new());
        for id in &*deployment.apps {
            let Some(app) = self.apps.get(id) else { continue };
            let previous = app.record.rollout.as_ref().and_then(|rollout| rollout.previous.as_ref());
            let mut goals = app.record.desired.iter().chain(&app.record.active).chain(previous);
            let is_pod = goals.next().is_some_and(|goal| goal.spec.is_pod());
            let action = |kind| Action { kind, app: id.clone(), is_pod };

            let Some(desired) = &app.record.desired else {
                stops.push(action(ActionKind::Stop));
                continue;
            };

            let restarts = previous.is_some_and(|previous| previous.config != desired.config);
            if previous.is_none() {
                starts.push(action(ActionKind::Start));
            }
            let is_restart = restarts && desired.count != Count::Number(0);
            let kind = if is_restart { ActionKind::Restart } else { ActionKind::Scale };
            let mut dependencies = self.dependencies_of(id);
            dependencies.retain(|path| !path.contains(id));
            ordered.insert(id.clone(), (action(kind), dependencies));
        }

        let steps =
            [stops, starts].into_iter().chain(layers(ordered)).filter(|step| !step.is_empty()).collect();
        let plan = DeploymentPlan { id: Some(id), version: deployment.version, steps };
        self.progress.insert(id, Progress::new(&plan));
        if let Some(deployment) = self.deployments.get_mut(&id) {
            deployment.plan = Arc::new(plan);
        }
    }
}

/// Splits apps into layers, each of which depends on earlier ones only.
fn layers(mut waiting: BTreeMap<PathId, (Action, Vec<PathId>)>) -> Vec<Vec<Action>> {
    let mut layers = Vec::new();
    while !waiting.is_empty() {
        let is_waiting =
            |path: &PathId| waiting.contains_key(path) || waiting.range(path.below()).next().is_some();
        let is_free =
            |(_, (_, dependencies)): &(&PathId, &(Action, Vec<PathId>))| !dependencies.iter().any(is_waiting);
        let free: Vec<PathId> = waiting.iter().filter(is_free).map(|(app, _)| app.clone()).collect();
        let next: Vec<(Action, Vec<PathId>)> = if free.is_empty() {
            // A dependency cycle, see `break_cycle`.
            std::mem::take(&mut waiting).into_values().collect()
        } else {
            free.iter().filter_map(|app| waiting.remove(app)).collect()
        };
        layers.push(next.into_iter().map(|(action, _)| action).collect());
    }
    layers
}
