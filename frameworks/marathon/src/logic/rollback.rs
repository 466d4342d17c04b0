//! Cancels or rolls back deployments: on request, on timeout, or after too many failures.

use api::{DeploymentId, PathId};
use model::Moment;
use model::history::Author;

use super::deploy::{Goals, Groups, NewDeployment};
use super::event::Limits;
use super::reservations::has_data;
use super::spec::Count;
use super::state::{RolloutLimit, State};
use super::{Accepted, Effect, Goal, RequestError};

impl State {
    /// Stops replacing instances. Missing instances are still launched.
    pub(super) fn cancel(
        &mut self,
        now: Moment,
        id: DeploymentId,
        reason: &str,
        out: &mut Vec<Effect>,
    ) -> Result<Accepted, RequestError> {
        let deployment = self.deployments.get(&id).cloned().ok_or(RequestError::NoSuchDeployment(id))?;
        for app in deployment.unfinished.keys() {
            // The first definition of an app may run well, even if there were no resources for all instances.
            if self.has_earlier_goal(app) {
                self.mark_unfinished(app);
            }
            self.release(app, true, out);
        }
        self.end_deployment(now, id, Err(reason.to_owned()), out);
        Ok(Accepted { deployment: None, version: deployment.version })
    }

    /// Starts a deployment to earlier goals, which also restores deleted apps. It uses the earlier configs, so their
    /// remaining instances stay.
    pub(super) fn roll_back(
        &mut self,
        now: Moment,
        id: DeploymentId,
        author: Author,
        reason: &str,
        out: &mut Vec<Effect>,
    ) -> Result<Accepted, RequestError> {
        let deployment = self.deployments.get(&id).cloned().ok_or(RequestError::NoSuchDeployment(id))?;
        let version = self.last_version.next(now.wall);

        let (mut goals, mut groups) = (Goals::new(), Groups::new());
        for app in &*deployment.apps {
            let Some(rollout) = self.rollout(app) else { continue };
            // A new app is deleted, unless that would destroy data.
            let suspended = || {
                if !has_data(&self.reservations, app) {
                    return None;
                }
                let desired = self.desired(app)?;
                Some(Goal { count: Count::Number(0), ..desired.clone() })
            };

            // Marathon: a user's rollback returns to the goals before the deployment, reached or not. An automatic one
            // needs goals that are known to work.
            let earlier = if author.is_automatic { rollout.previous.as_ref() } else { rollout.goal_before() };
            if earlier.is_some_and(|earlier| !self.may_return(app, earlier)) {
                return Err(RequestError::OtherPlace(app.clone()));
            }

            let previous = earlier.cloned().or_else(suspended).map(|goal| Goal { version, ..goal });
            goals.insert(app.clone(), previous);
            groups.extend(rollout.groups.clone());
        }

        // Only an admin may disable `enforceRole`, but any editor can make a deployment fail, or roll back the app that
        // implicitly created a group.
        if author.is_automatic || self.settings.new_groups_enforce_role {
            for (id, earlier) in &mut groups {
                if self.groups.get(id).is_some_and(|group| group.enforce_role) {
                    earlier.get_or_insert_default().enforce_role = true;
                }
            }
        }

        // Another change may have used the path of a deleted app.
        self.check_paths(&goals, &groups)?;
        let groups = self.set_groups(groups, out);

        // A rollback is never aborted automatically.
        let limits = Some(Limits { timeout: None, failures: None, roll_back: false });
        let new = NewDeployment {
            groups,
            limits,
            reason: reason.to_owned(),
            ..NewDeployment::of(version, goals, author)
        };
        let deployment = self.start_deployment(now, new, out);
        Ok(Accepted { deployment: Some(deployment), version })
    }

    /// Aborts a deployment if the deadline of one of its apps has passed.
    pub(super) fn on_deadline(&mut self, now: Moment, id: DeploymentId, out: &mut Vec<Effect>) {
        let Some(deployment) = self.deployments.get(&id) else { return };
        let late = deployment.unfinished.keys().find_map(|app| {
            let deadline = self.apps.get(app)?.rollout_deadline?;
            (deadline <= now).then_some((app, self.limit_of(app)?))
        });
        if let Some((app, limit)) = late {
            let reason = format!("{app} was not finished in time");
            let app = app.clone();
            self.give_up(now, &app, limit, &reason, out);
        }
    }

    /// Counts a failed launch, and aborts the app's deployment if there were too many.
    pub(super) fn count_failure(&mut self, now: Moment, app: &PathId, out: &mut Vec<Effect>) {
        let Some(id) = self.deployment_of(app) else { return };
        // Failures of a Compose service count only during an update.
        if self.is_compose_service(app) && self.goal_before_update(app).is_none() {
            return;
        }
        let Some(progress) = self.progress.get_mut(&id) else { return };
        let failures = progress.failures.entry(app.clone()).or_default();
        *failures += 1;
        let failures = *failures;
        if let Some(limit) = self
            .limit_of(app)
            .filter(|limit| limit.failures.is_some_and(|max_failures| failures > max_failures))
        {
            let reason = format!("{failures} launches of {app} failed");
            self.give_up(now, app, limit, &reason, out);
        }
    }

    /// Aborts an app's update if it has a limit of failures. This is for a failure that lasts, and so would count only once.
    pub(super) fn fail_update(&mut self, now: Moment, app: &PathId, reason: &str, out: &mut Vec<Effect>) {
        if self.goal_before_update(app).is_some()
            && let Some(limit) = self.limit_of(app).filter(|limit| limit.failures.is_some())
        {
            self.give_up(now, app, limit, reason, out);
        }
    }

    pub(super) fn is_compose_service(&self, app: &PathId) -> bool {
        self.desired(app).is_some_and(|goal| goal.spec.is_compose_service())
    }

    /// The goal that a running update replaces. Swarm: `failure_action` isn't about first starts and scaling, and ends
    /// with the service's own update.
    fn goal_before_update(&self, app: &PathId) -> Option<&Goal> {
        let rollout = self.rollout(app)?;
        let config = self.desired(app)?.config;
        let is_running = self.deployments.get(&rollout.deployment)?.unfinished.contains(app);
        rollout
            .previous
            .as_ref()
            .filter(|old| is_running && old.config != config && old.count != Count::Number(0))
    }

    /// Swarm: only the failed service is rolled back. The others continue, since a database may have upgraded its files.
    fn roll_back_service(&mut self, now: Moment, id: &PathId, reason: &str, out: &mut Vec<Effect>) {
        let earlier = self.goal_before_update(id).filter(|earlier| self.may_return(id, earlier));
        let Some(earlier) = earlier.cloned() else { return };
        let version = self.last_version.next(now.wall);
        let goals = Goals::from([(id.clone(), Some(Goal { version, ..earlier }))]);
        let new = NewDeployment {
            reason: reason.to_owned(),
            ..NewDeployment::of(version, goals, Author::automatic())
        };
        self.start_deployment(now, new, out);

        let Some(app) = self.apps.get_mut(id) else { return };
        let record = &mut app.record;
        // The rollback is now the newest version, so the failed one is second.
        let failure = record.versions.get(1).and_then(|failed| failed.failure.clone());
        // An exit with 0 isn't recorded as a failure.
        let exit = if record.exits.finished() > 0 {
            app.ended.first().map(|last| last.message.clone())
        } else {
            None
        };
        record.rolled_back = Some(failure.or(exit).unwrap_or_else(|| reason.to_owned()));

        if let Some(rollout) = &mut record.rollout {
            rollout.limit = None;
        }
        self.store_app(id, out);
    }

    fn may_return(&self, app: &PathId, earlier: &Goal) -> bool {
        self.desired(app).is_none_or(|goal| goal.spec.may_return_to(&earlier.spec))
    }

    fn limit_of(&self, app: &PathId) -> Option<RolloutLimit> {
        self.rollout(app)?.limit
    }

    /// Whether the app existed before its deployment.
    fn has_earlier_goal(&self, app: &PathId) -> bool {
        self.rollout(app).is_some_and(|rollout| rollout.previous.is_some())
    }

    /// Aborts the deployment of the `failed` app: rolls it back if `limit` says so and that is possible, or else cancels it.
    fn give_up(
        &mut self,
        now: Moment,
        failed: &PathId,
        limit: RolloutLimit,
        reason: &str,
        out: &mut Vec<Effect>,
    ) {
        let Some(id) = self.deployment_of(failed) else { return };
        if limit.roll_back && self.is_compose_service(failed) {
            return self.roll_back_service(now, failed, reason, out);
        }
        // A deployment of only new apps has nothing to return to. They stay, with their last failures.
        let mut apps = self.deployments.get(&id).into_iter().flat_map(|deployment| deployment.apps.iter());
        let can_roll_back = limit.roll_back && apps.any(|app| self.has_earlier_goal(app));
        if !can_roll_back || self.roll_back(now, id, Author::automatic(), reason, out).is_err() {
            // The deployment may have ended meanwhile.
            let _ = self.cancel(now, id, reason, out);
        }
    }
}
