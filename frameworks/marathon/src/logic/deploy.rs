//! API requests that change apps, each carried out by a deployment.
//!
//! A deployment launches and kills nothing. It holds apps back until their dependencies have reached their goals, and
//! ends when all its apps have (see [`progress`](super::progress)).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use api::{DeploymentId, PathId, Version};
use model::history::Author;
use model::{Instant, Moment};

use super::event::{AppChange, Change, Limits, Target};
use super::pace::Pace;
use super::records::RecordChange;
use super::resident_changes::check_change;
use super::spec::{OnFailure, SharedSpec, Spec};
use super::state::{
    AppState, Deployment, Goal, Group, MAX_VERSIONS, PastGoal, Replaced, Rollout, RolloutLimit, State, Timer,
};
use super::{Accepted, Effect, RequestError};

/// Maximum number of characters of a failure that is stored with a version.
const MAX_FAILURE_LENGTH: usize = 200;

/// New goals of apps; `None` deletes the app.
pub(super) type Goals = BTreeMap<PathId, Option<Goal>>;
/// New or earlier settings of groups; `None` for a group without settings of its own.
pub(super) type Groups = BTreeMap<PathId, Option<Group>>;

pub(super) struct NewDeployment {
    pub version: Version,
    pub goals: Goals,
    /// The groups' settings before the change.
    pub groups: Groups,
    /// When to abort the deployment; `None` uses the apps' labels.
    pub limits: Option<Limits>,
    pub stop_timeout: Option<Duration>,
    pub paces: BTreeMap<PathId, Pace>,
    /// The reason given for the deployments that it replaces.
    pub reason: String,
    pub author: Author,
}

/// The apps of a new deployment.
struct DeploymentApps {
    /// Those with a new goal, and those that it takes over from the deployments that it replaces.
    apps: BTreeSet<PathId>,
    /// Those that the replaced deployments had not finished.
    unfinished: BTreeSet<PathId>,
}

impl NewDeployment {
    pub(super) fn of(version: Version, goals: Goals, author: Author) -> NewDeployment {
        let reason = "Another deployment superseded it".to_owned();
        NewDeployment {
            version,
            goals,
            groups: Groups::new(),
            limits: None,
            stop_timeout: None,
            paces: BTreeMap::new(),
            reason,
            author,
        }
    }
}

impl State {
    /// Validates a change as a whole, and then starts a deployment for the apps whose goals differ.
    pub(super) fn change(
        &mut self,
        now: Moment,
        change: Change,
        out: &mut Vec<Effect>,
    ) -> Result<Accepted, RequestError> {
        self.check_unchanged(&change)?;
        let Change {
            apps,
            mut groups,
            whole_group,
            force,
            limits,
            awaits_ports,
            start_periods,
            stop_timeout,
            paces,
            author,
        } = change;
        self.add_new_groups(&apps, &mut groups);

        let version = self.last_version.next(now.wall);
        let (mut goals, mut assigned_ports) = (Goals::new(), BTreeSet::new());
        let mut restarted = Vec::new();
        for (app, AppChange { target, .. }) in apps {
            let is_restart = target.as_ref().is_some_and(|target| target.restart);
            let goal = target
                .map(|target| self.new_goal(&app, target, version, &groups, &mut assigned_ports))
                .transpose()?;
            if let (Some(old), Some(new)) = (self.apps.get(&app), &goal) {
                check_change(&self.settings, old, &new.spec, force)?;
            }
            if self.differs(&app, goal.as_ref()) {
                if is_restart {
                    restarted.push(app.clone());
                } else if let Some(goal) = &goal {
                    self.check_hold(&app, goal)?;
                }
                goals.insert(app, goal);
            }
        }

        self.check_paths(&goals, &groups)?;
        self.check_cycles(&goals, &groups)?;
        self.check_locks(goals.keys(), force)?;

        restarted.iter().for_each(|app| self.release_hold(app, out));
        let deleted: Vec<PathId> =
            goals.iter().filter(|(_, goal)| goal.is_none()).map(|(id, _)| id.clone()).collect();
        // A re-created app doesn't inherit the data of the deleted one.
        for app in goals.keys().filter(|app| self.desired(app).is_none()).cloned().collect::<Vec<_>>() {
            self.release_reservations(now, &app, out);
        }
        for (app, goal) in &goals {
            self.set_port_gate(app, goal.as_ref(), awaits_ports, start_periods.get(app).copied(), out);
        }

        let groups = self.set_groups(groups, out);
        let new = NewDeployment {
            groups,
            limits,
            stop_timeout,
            paces,
            ..NewDeployment::of(version, goals, author)
        };
        let deployment = self.start_deployment(now, new, out);
        if whole_group.is_none() {
            deleted.iter().for_each(|app| self.keep_group(app, out));
        }
        Ok(Accepted { deployment: Some(deployment), version })
    }

    /// Checks that the apps haven't changed since the request read them.
    fn check_unchanged(&self, change: &Change) -> Result<(), RequestError> {
        for (id, app) in &change.apps {
            if self.desired(id).map(|goal| goal.version) != app.seen {
                return Err(RequestError::Changed(id.clone()));
            }
        }
        let Some(group) = &change.whole_group else { return Ok(()) };
        let mut apps = self.apps.range(group.below()).filter(|(_, app)| app.record.desired.is_some());
        match apps.find(|(id, _)| !change.apps.contains_key(id)) {
            Some((id, _)) => Err(RequestError::Changed(id.clone())),
            None => Ok(()),
        }
    }

    /// Creates a new config only if the definition changed, so sending the same one again restarts nothing.
    fn new_goal(
        &mut self,
        app: &PathId,
        target: Target,
        version: Version,
        groups: &Groups,
        assigned_ports: &mut BTreeSet<u16>,
    ) -> Result<Goal, RequestError> {
        let Target { mut spec, count, restart } = target;
        let current = self.desired(app).cloned();
        if current.as_ref().is_some_and(|current| current.spec.is_pod() != spec.is_pod()) {
            return Err(RequestError::PathTaken(app.clone()));
        }

        self.assign_role(app, &mut spec, current.as_ref().map(|goal| &*goal.spec), groups)?;
        self.assign_service_ports(&mut spec, current.as_ref().map(|goal| &*goal.spec), assigned_ports)?;
        let roots = current.as_ref().and_then(|current| current.roots_for(&spec));
        if let Some(matching_goal) = current.filter(|current| !restart && *current.spec == spec) {
            let version = if matching_goal.count == count { matching_goal.version } else { version };
            return Ok(Goal { version, count, ..matching_goal });
        }

        // Instances with an earlier definition stay if the app returns to that.
        let mut earlier = self.rollout(app).into_iter().flat_map(Rollout::earlier_goals);
        if let Some(matching_goal) = earlier.find(|goal| !restart && *goal.spec == spec) {
            return Ok(Goal { version, count, ..matching_goal.clone() });
        }
        Ok(Goal { version, config: version, count, roots, spec: SharedSpec::new(spec) })
    }

    /// Whether an app needs a deployment to reach this goal. After a cancelled deployment it may, even if the goal is
    /// the same.
    fn differs(&self, app: &PathId, goal: Option<&Goal>) -> bool {
        let was_cancelled = || self.apps.get(app).is_some_and(|app| app.record.any_config);
        self.desired(app) != goal || (goal.is_some() && was_cancelled())
    }

    /// The goal that the API shows; `None` if there is no such app.
    pub(super) fn desired(&self, app: &PathId) -> Option<&Goal> {
        self.apps.get(app)?.record.desired.as_ref()
    }

    pub(super) fn rollout(&self, app: &PathId) -> Option<&Rollout> {
        self.apps.get(app)?.record.rollout.as_ref()
    }

    /// Refuses a change of apps that are part of a running deployment, unless it is forced.
    pub(super) fn check_locks<'a>(
        &self,
        apps: impl Iterator<Item = &'a PathId>,
        force: bool,
    ) -> Result<(), RequestError> {
        let locks: BTreeSet<DeploymentId> = apps.filter_map(|app| self.deployment_of(app)).collect();
        if force || locks.is_empty() {
            Ok(())
        } else {
            Err(RequestError::Locked(locks.into_iter().collect()))
        }
    }

    pub(super) fn deployment_of(&self, app: &PathId) -> Option<DeploymentId> {
        Some(self.rollout(app)?.deployment)
    }

    /// Sets the desired goals. Conflicting deployments end, and this one takes over their remaining apps.
    pub(super) fn start_deployment(
        &mut self,
        now: Moment,
        new: NewDeployment,
        out: &mut Vec<Effect>,
    ) -> DeploymentId {
        let NewDeployment { version, goals, mut groups, limits, stop_timeout, mut paces, reason, author } =
            new;
        self.last_version = self.last_version.max(version);
        let id = DeploymentId::from_bytes(self.random.uuid());
        let DeploymentApps { apps, unfinished } = self.take_over_conflicts(now, &goals, &reason, out);

        // An app that is only taken over goes on as before.
        let taken_over = apps.iter().filter(|app| !goals.contains_key(app));
        paces.extend(taken_over.filter_map(|app| Some((app.clone(), self.rollout(app)?.pace))));

        let mut previous_goals: Goals =
            apps.iter().map(|app| (app.clone(), self.desired(app).cloned())).collect();
        for (app, goal) in goals {
            if unfinished.contains(&app) {
                if goal.as_ref().is_some_and(|new| new.config == version) {
                    self.end_trial_early(&app);
                }
                self.mark_unfinished(&app);
            }
            self.keep_last_failure(now, &app, goal.as_ref());
            self.set_desired(&app, goal, &author, out);
        }
        self.deployments.insert(id, Deployment { version, ..Deployment::default() });

        // A rollback returns to the groups as they were before the replaced deployments.
        let replaced = apps.iter().filter_map(|app| self.rollout(app));
        groups.extend(replaced.flat_map(|rollout| rollout.groups.clone()));
        for app in &apps {
            let Some(state) = self.apps.get_mut(app) else { continue };
            let interrupted = state.goal_before_job_stop();
            let record = &mut state.record;
            let (previous, cancelled, replaced) = match record.rollout.take() {
                Some(rollout) => {
                    let goal = previous_goals.remove(app).flatten();
                    (rollout.previous, rollout.cancelled, Some(Replaced { goal }))
                }
                None => (interrupted.or_else(|| record.active.clone()), record.any_config, None),
            };

            let label_limits = || record.desired.as_ref().map(|goal| Limits::of_labels(&goal.spec));
            let limit = limits.or_else(label_limits).and_then(|limits| RolloutLimit::new(limits, now));
            // Only the first app's rollout stores the groups; the others get an empty map.
            let groups = std::mem::take(&mut groups);
            record.rollout = Some(Rollout {
                deployment: id,
                version,
                previous,
                cancelled,
                replaced,
                limit,
                stop_timeout,
                pace: paces.remove(app).unwrap_or_default(),
                groups,
            });
            self.store_app(app, out);
            self.join_deployment(now, app, Instant::ZERO);
        }

        self.make_plan(id);
        self.begin_steps(now, id, out);
        if apps.is_empty() {
            self.end_deployment(now, id, Ok(()), out);
        }
        id
    }

    /// Ends the deployments of the apps that get new `goals`, and collects the apps of the deployment that replaces them.
    fn take_over_conflicts(
        &mut self,
        now: Moment,
        goals: &Goals,
        reason: &str,
        out: &mut Vec<Effect>,
    ) -> DeploymentApps {
        let conflicts: BTreeSet<_> = goals.keys().filter_map(|app| self.deployment_of(app)).collect();
        let mut apps: BTreeSet<PathId> = goals.keys().cloned().collect();
        let mut unfinished = BTreeSet::new();

        for conflict in conflicts {
            self.progress.remove(&conflict);
            let Some(replaced) = self.deployments.remove(&conflict) else { continue };
            for app in &*replaced.apps {
                if replaced.unfinished.contains(app) || !self.is_compose_service(app) {
                    apps.insert(app.clone());
                } else if let Some(state) = self.apps.get_mut(app) {
                    // This service's update is over, so no later rollback may undo it.
                    state.record.rollout = None;
                    self.store_app(app, out);
                    self.dirty.insert(app.clone());
                }
            }

            unfinished.extend(replaced.unfinished.keys().cloned());
            self.publish_end(now, &replaced, Err(reason.to_owned()), out);
        }
        DeploymentApps { apps, unfinished }
    }

    /// Keeps the last failure of a failing definition in the version history, if `new_goal` replaces that definition.
    fn keep_last_failure(&mut self, now: Moment, app: &PathId, new_goal: Option<&Goal>) {
        let Some(state) = self.apps.get_mut(app) else { return };
        let is_failing = state.keeps_failing(now) || state.record.exits.failed() > 0;
        let old_config = state.record.desired.as_ref().map(|goal| goal.config);
        if is_failing && old_config != new_goal.map(|goal| goal.config) {
            state.record_failure();
        }
    }

    /// Marks the app's desired config as never reached, so that no rollback returns to it, unless its rollout has proven it.
    pub(super) fn mark_unfinished(&mut self, id: &PathId) {
        let Some(app) = self.apps.get_mut(id) else { return };
        let reached = app.record.rollout.as_ref().and_then(Rollout::proven);
        let reached = reached.map(|goal| goal.config);
        let Some(config) = app.record.desired.as_ref().map(|goal| goal.config) else { return };
        let with_config = app.record.versions.iter_mut().filter(|past| past.config == config);
        with_config.for_each(|past| past.unfinished = reached != Some(config));
        if reached != Some(config) {
            app.record_failure();
        }
    }

    /// Sets the desired goal, stores its definition if that is new, and adds it to the versions. The caller stores the app.
    fn set_desired(&mut self, id: &PathId, goal: Option<Goal>, author: &Author, out: &mut Vec<Effect>) {
        if !self.apps.contains(id) {
            self.apps.insert(id.clone(), AppState::default());
        }
        let Some(app) = self.apps.get_mut(id) else { return };

        if let Some(Goal { version, config, count, spec, .. }) = &goal {
            if !app.specs.contains_key(config) {
                app.specs.insert(*config, spec.clone());
                out.push(Effect::Store(RecordChange::Spec(id.clone(), *config, Some(spec.clone()))));
            }

            let author = app.author_of(*version, spec, author);
            app.record.versions.retain(|past| past.version != *version);
            app.record.versions.insert(
                0,
                PastGoal {
                    version: *version,
                    config: *config,
                    count: *count,
                    unfinished: false,
                    failure: None,
                    author,
                },
            );
            app.record.versions.truncate(MAX_VERSIONS);
        }

        app.record.rolled_back = None;
        let previous = std::mem::replace(&mut app.record.desired, goal.clone());
        self.count_service_ports(previous.as_ref(), goal.as_ref());
        if let Some(role) = goal.as_ref().and_then(|goal| goal.spec.role.as_ref()) {
            self.use_role(role, out);
        }
    }

    pub(super) fn store_app(&self, id: &PathId, out: &mut Vec<Effect>) {
        if let Some(app) = self.apps.get(id) {
            let record = Box::new(app.record.clone());
            out.push(Effect::Store(RecordChange::App(id.clone(), Some(record))));
        }
    }

    /// Adds an app to the deployment that its record names. A deadline before `earliest` is moved to that time.
    pub(super) fn join_deployment(&mut self, now: Moment, app: &PathId, earliest: Instant) {
        self.dirty.insert(app.clone());
        let Some(rollout) = self.rollout(app).cloned() else { return };
        let id = rollout.deployment;
        if !self.deployments.contains(&id) {
            self.deployments.insert(id, Deployment { version: rollout.version, ..Deployment::default() });
        }
        let Some(deployment) = self.deployments.get_mut(&id) else { return };
        Arc::make_mut(&mut deployment.apps).insert(app.clone());
        deployment.unfinished.insert(app.clone(), ());
        let deadline = rollout.limit.and_then(|limit| limit.deadline);
        let deadline = deadline.map(|when| now.instant_of(when.time()).max(earliest));
        if let Some(deadline) = deadline {
            self.timers.insert((deadline, Timer::Deadline(id)));
        }
        if let Some(app) = self.apps.get_mut(app) {
            app.rollout_began = super::tasks::instant_of(now, rollout.version);
            app.rollout_deadline = deadline;
        }
    }

    /// Restores all deployments from the records of their apps after an election.
    pub(super) fn join_stored_deployments(&mut self, now: Moment, earliest: Instant) {
        for id in self.apps.keys().cloned().collect::<Vec<_>>() {
            let desired = self.desired(&id).cloned();
            self.count_service_ports(None, desired.as_ref());
            self.join_deployment(now, &id, earliest);
        }
        for id in self.deployments.keys().copied().collect::<Vec<_>>() {
            self.make_plan(id);
        }
    }

    /// Changes groups, and returns the previous settings of those that differ.
    pub(super) fn set_groups(&mut self, groups: Groups, out: &mut Vec<Effect>) -> Groups {
        let mut previous = Groups::new();
        for (id, group) in groups {
            let old = self.groups.get(&id).map(|group| Group::clone(group));
            if old != group {
                previous.insert(id.clone(), old);
                self.set_group(id, group, out);
            }
        }
        previous
    }

    fn set_group(&mut self, id: PathId, group: Option<Group>, out: &mut Vec<Effect>) {
        match &group {
            Some(group) => drop(self.groups.insert(id.clone(), group.clone())),
            None => drop(self.groups.remove(&id)),
        }
        out.push(Effect::Store(RecordChange::Group(id, group)));
    }

    /// Keeps an empty group after its last app was deleted.
    fn keep_group(&mut self, app: &PathId, out: &mut Vec<Effect>) {
        let Some(group) = app.parent().filter(|group| !group.is_root()) else { return };
        let is_used = self.apps.range(group.below()).any(|(_, app)| app.record.desired.is_some());
        if !is_used && !self.groups.contains(&group) {
            self.set_group(group, Some(Group::default()), out);
        }
    }
}

impl AppState {
    /// What ran before a deploy [stopped](api::job_stop) the app, if the desired goal is the new version of that deploy.
    /// The stop is only a part of the update, which has the usual trial and rollback.
    fn goal_before_job_stop(&self) -> Option<Goal> {
        let stopped = self.record.active.as_ref()?;
        api::job_stop::jobs(stopped.spec.labels.get(api::labels::STOPPED_FOR_VOLUME_LABEL)?)?;
        let (old, new) = (stopped.spec.without_marks(), self.record.desired.as_ref()?);
        if new.is_stopped() || new.spec.without_marks() == old {
            return None;
        }

        let mut earlier = self.record.versions.iter().filter(|past| past.version < stopped.version);
        let past = earlier.find(|past| past.count.number() != Some(0))?;
        let spec =
            self.specs.get(&past.config).filter(|spec| !past.unfinished && spec.without_marks() == old)?;
        Some(Goal {
            version: past.version,
            config: past.config,
            count: past.count,
            roots: stopped.roots.filter(|roots| *roots != past.config),
            spec: spec.clone(),
        })
    }

    /// The author of a new version. Scaling, restarts and rollbacks keep the commit of their definition.
    fn author_of(&self, version: Version, spec: &Spec, client: &Author) -> Author {
        let versions = &self.record.versions;
        if let Some(repeated) = versions.iter().find(|past| past.version == version) {
            return repeated.author.clone();
        }
        let is_same = |past: &&PastGoal| {
            client.commit.is_empty()
                && !past.author.commit.is_empty()
                && self.specs.get(&past.config).is_some_and(|old| old.without_marks() == spec.without_marks())
        };
        let source = versions.iter().find(is_same).map_or(client, |past| &past.author);
        Author { commit: source.commit.clone(), ..client.clone() }
    }

    /// Keeps the last failure of the current definition with its newest version.
    fn record_failure(&mut self) {
        let Some(newest) = self.record.versions.first_mut() else { return };
        if let Some(failure) = self.last_failure.as_ref().filter(|failure| failure.config == newest.config) {
            newest.failure = Some(failure.message.chars().take(MAX_FAILURE_LENGTH).collect());
        }
    }
}

impl Limits {
    fn of_labels(spec: &Spec) -> Limits {
        let options = spec.options();
        Limits {
            timeout: options.deployment_timeout,
            failures: options.deployment_failures,
            roll_back: options.on_failure == OnFailure::RollBack,
        }
    }
}
