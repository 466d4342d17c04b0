//! The state of an app in one word, and its entry in the cluster's list of problems.

use std::time::Duration;

use api::PathId;
use api::labels::STOPPED_FOR_VOLUME_LABEL;
use model::docker::PostStart;
use model::overview::Explanation;
use model::problems::{Problem, ProblemKind, Subject};
use model::{Moment, TaskState};

use super::explanation::Gist;
use super::tasks::TaskCounts;
use crate::logic::spec::Spec;
use crate::logic::state::{AppState, Goal, InstanceState, View};

/// An app counts as waiting only after this time: offers arrive sooner, unless no agent has enough resources.
const OFFER_DELAY: Duration = Duration::from_secs(10);
/// A deployment is reported after this time.
const DEPLOYMENT_TIME: Duration = Duration::from_secs(600);
/// An OOM kill is reported for this time, unless the app is changed or restarted.
const OOM_KILL_TIME: Duration = Duration::from_secs(24 * 3600);
/// Most apps for which each agent is checked, which takes time in a large cluster.
const MAX_EXPLAINED: usize = 20;
/// Most agents or instances that a cause names.
const MAX_DETAILS: usize = 2;

/// The kind of problem that a state of [`View::app_state`] stands for.
pub fn problem_kind(state: &str) -> Option<ProblemKind> {
    match state {
        "unhealthy" => Some(ProblemKind::AppUnhealthy),
        "delayed" | "crashing" => Some(ProblemKind::AppFailing),
        "failed" => Some(ProblemKind::AppExited),
        "waiting" => Some(ProblemKind::AppWaiting),
        _ => None,
    }
}

/// The problem of an app that isn't restarted. A successful exit is a problem only if clients expect the app to serve.
fn exit_problem(id: &PathId, app: &AppState, spec: &Spec) -> Option<Problem> {
    (spec.is_server() || app.record.exits.failed() > 0).then(|| {
        let last = app.ended_instances().next().and_then(|ended| ended.message.lines().next());
        let cause = format!("its restart policy doesn't restart it: {}", last.unwrap_or("it has exited"));
        let remedy = format!("see `tepui app logs {id}`; `tepui app restart {id}` starts it again");
        let subject = Subject::new(if spec.is_pod() { "pod" } else { "app" }, id);
        Problem::warning(ProblemKind::AppExited, subject, cause, remedy).owned_by(id)
    })
}

fn rollback_problem(id: &PathId, app: &AppState) -> Option<Problem> {
    let why = app.record.rolled_back.as_ref()?.lines().next().unwrap_or_default();
    let cause = format!("its last update was rolled back: {why}");
    let remedy = "fix or revert the change, and run `tepui apply`";
    Some(Problem::warning(ProblemKind::AppRolledBack, Subject::new("app", id), cause, remedy).owned_by(id))
}

/// The problem of an app that runs again after an OOM kill, which is likely to recur.
fn oom_problem(now: Moment, id: &PathId, app: &AppState, goal: &Goal) -> Option<Problem> {
    let kill = app.last_oom_kill.as_ref()?;
    let is_stopped = goal.count.number() == Some(0);
    if is_stopped || kill.config != goal.config || now.since(kill.at) > OOM_KILL_TIME {
        return None;
    }
    let why = kill.message.lines().next().unwrap_or("it ran out of memory");
    let cause = format!("an instance on {} was OOM-killed at {}: {why}", kill.agent.host, kill.at.wall);
    let remedy =
        format!("give it more memory, or look for a leak; `tepui app restart {id}` clears this warning");
    let subject = Subject::new(if goal.spec.is_pod() { "pod" } else { "app" }, id);
    Some(Problem::warning(ProblemKind::AppOomKilled, subject, cause, remedy).owned_by(id))
}

impl InstanceState {
    /// Whether it runs, and nothing keeps requests from it.
    pub fn can_serve(&self) -> bool {
        self.shown_state() == TaskState::Running
            && self.was_healthy()
            && !self.awaits_ports()
            && self.is_alive() != Some(false)
            && !(self.record.awaits_readiness && self.spec.is_gated_by_readiness())
    }
}

/// The problem of an app that a command has stopped in order to start it again. `mark` says what for.
fn stop_problem(id: &PathId, spec: &Spec, mark: &str) -> Problem {
    let subject = Subject::new(if spec.is_pod() { "pod" } else { "app" }, id);
    let Some(jobs) = api::job_stop::jobs(mark) else {
        let cause = "it is stopped while its volume is moved or replaced";
        let remedy = "if that `tepui volume` command was interrupted, repeat it";
        return Problem::warning(ProblemKind::VolumeMoving, subject, cause, remedy);
    };

    let stack = spec.labels.get(model::services::STACK_LABEL).map_or("STACK", String::as_str);
    let cause = format!("down: a deploy has stopped it for {}, which uses its volume", jobs.join(", "));
    let remedy = format!("if that deploy was interrupted, repeat it, or run `tepui rollback -p {stack}`");
    Problem::critical(ProblemKind::AppDown, subject, cause, remedy)
}

impl View {
    /// Counts the resident instances on lost agents, which aren't replaced.
    pub fn count_lost_residents(&self, id: &PathId, spec: &Spec) -> usize {
        let is_lost = |instance: &InstanceState| instance.is_unreachable() && !instance.record.is_stopping();
        if spec.is_resident() {
            self.instances_of(id).filter(|(_, instance)| is_lost(instance)).count()
        } else {
            0
        }
    }

    /// The problem of an app whose instance runs without the setup of its `post_start` hooks.
    fn hook_problem(id: &PathId, instances: &[&InstanceState]) -> Option<Problem> {
        let mut counted = instances.iter().filter(|instance| !instance.is_given_up());
        let why = counted.find_map(|instance| match &instance.post_start {
            Some(PostStart::Failed(why)) => Some(why),
            _ => None,
        })?;
        let cause = format!("an instance runs, but its {why}");
        let remedy = format!("see `tepui app logs {id}`; `tepui app restart {id}` runs the hooks again");
        Some(Problem::warning(ProblemKind::AppUnhealthy, Subject::new("app", id), cause, remedy).owned_by(id))
    }

    /// The state of an app in one word. The first that applies wins, so problems hide the other states.
    pub fn app_state(
        &self,
        now: Moment,
        id: &PathId,
        app: &AppState,
        goal: &Goal,
        counts: &TaskCounts,
    ) -> &'static str {
        let spec = &goal.spec;
        let instances = goal.count.number().unwrap_or(app.agents);
        let exits = &app.record.exits;
        let instances = instances.saturating_sub(exits.finished());
        let (waiting, since) = app.missing.unwrap_or((0, now));
        let delay = app.backoff.until.since(now);
        let is_deploying = app.record.rollout.is_some();
        let lost = self.count_lost_residents(id, spec);

        if counts.tasks_unhealthy > 0 {
            "unhealthy"
        } else if waiting > 0 && !delay.is_zero() {
            "delayed"
        } else if lost > 0 || (waiting > 0 && now.since(since) > OFFER_DELAY) {
            "waiting"
        } else if exits.failed() > 0 {
            "failed"
        } else if instances == 0 && exits.finished() > 0 {
            "finished"
        } else if app.is_crash_looping(now) {
            "crashing"
        } else if is_deploying {
            "deploying"
        } else if instances == 0 && counts.tasks_running == 0 {
            "suspended"
        } else if counts.tasks_running < instances {
            "starting"
        } else if !spec.health_checks.is_empty() && counts.tasks_healthy >= instances {
            "healthy"
        } else {
            "running"
        }
    }

    /// At most one problem for each app or pod, and an outage if there are several and none serves.
    pub(super) fn app_problems(&self, now: Moment) -> Vec<Problem> {
        let mut problems = Vec::new();
        let mut unsuspended_apps = 0;
        let mut has_failures = false;
        for (id, app, goal, instances) in self.run_specs_with_instances() {
            if self.is_held(id) {
                continue;
            }
            if goal.count.number() == Some(0)
                && let Some(mark) = goal.spec.labels.get(STOPPED_FOR_VOLUME_LABEL)
            {
                problems.push(stop_problem(id, &goal.spec, mark).owned_by(id));
                continue;
            }

            let counts = self.count_tasks(now, id, instances.iter().copied());
            let state = self.app_state(now, id, app, goal, &counts);
            if matches!(state, "finished" | "failed") {
                problems.extend(exit_problem(id, app, &goal.spec));
                continue;
            }

            // There is no grace period: requests fail while the only instance starts, too.
            let is_down =
                goal.count.number() != Some(0) && !instances.iter().any(|instance| instance.can_serve());
            let is_overdue = app.record.rollout.is_some() && now.since(app.rollout_began) > DEPLOYMENT_TIME;
            let failure = problem_kind(state);
            unsuspended_apps += usize::from(goal.count.number() != Some(0));
            has_failures |= is_down && failure.is_some();

            let (kind, prefix) = match failure {
                _ if is_down => (ProblemKind::AppDown, "down: "),
                Some(kind) => (kind, ""),
                None if instances.iter().any(|instance| instance.awaits_ports())
                    && self.has_overdue_port(id) =>
                {
                    (ProblemKind::DeploymentStuck, "its update has failed: ")
                }
                None if is_overdue => {
                    (ProblemKind::DeploymentStuck, "its deployment has not finished in 10 minutes: ")
                }
                None => {
                    problems.extend(
                        self.move_problem(id, &goal.spec)
                            .or_else(|| rollback_problem(id, app))
                            .or_else(|| Self::hook_problem(id, &instances))
                            .or_else(|| oom_problem(now, id, app, goal)),
                    );
                    continue;
                }
            };

            let cause = self.cause(now, id, app, problems.len() < MAX_EXPLAINED);
            let remedy = if app.restarts.is_recent(now) {
                format!("see `tepui app logs {id}` and `tepui app explain {id}`")
            } else {
                format!("see `tepui app explain {id}`")
            };
            let subject = Subject::new(if goal.spec.is_pod() { "pod" } else { "app" }, id);
            problems.push(Problem::warning(kind, subject, format!("{prefix}{cause}"), remedy).owned_by(id));
        }

        let down = problems.iter().filter(|problem| problem.kind == ProblemKind::AppDown).count();
        // Apps that are just starting are no outage.
        if down > 1 && down == unsuspended_apps && has_failures {
            let cause = format!("all {down} apps are down");
            let remedy = "look for a common cause in their warnings";
            problems.push(Problem::critical(ProblemKind::AllAppsDown, Subject::cluster(), cause, remedy));
        }
        problems
    }

    /// One line on why an app has a problem. `with_offers` checks each agent, which takes time in a large cluster.
    pub(super) fn cause(&self, now: Moment, id: &PathId, app: &AppState, with_offers: bool) -> String {
        if app.missing.is_some()
            && let Some(goal) = &app.record.active
            && let Some(obstacle) =
                self.volumes.places(&self.settings, &self.apps, &self.instances, id, goal).obstacle()
        {
            return obstacle;
        }

        let (Explanation { headline, rows, .. }, gist) = self.explain_with_gist(now, id, with_offers);
        let headline = if gist == Gist::NothingWaits { self.unready(id) } else { headline };
        let mut details: Vec<String> = rows
            .iter()
            .filter(|row| !row.reason.is_empty())
            .take(MAX_DETAILS)
            .map(|row| format!("{}: {}", row.place, row.reason))
            .collect();

        if app.restarts.is_recent(now)
            && let Some(failure) = &app.last_failure
        {
            let message = failure.message.lines().next().unwrap_or(failure.state.name());
            let series =
                if app.is_crash_looping(now) && gist != Gist::CrashLoop { "crash loop, " } else { "" };
            details.push(format!("{series}last failure on {}: {message}", failure.agent.host));
        }

        if details.is_empty() { headline } else { format!("{headline} ({})", details.join("; ")) }
    }

    /// Why an app isn't ready although no instance waits, starts or fails.
    fn unready(&self, id: &PathId) -> String {
        let Some((_, instance)) = self.instances_of(id).find(|(_, instance)| !instance.can_serve()) else {
            return "no new instance can be launched yet".to_owned();
        };
        let host = &instance.record.agent.host;
        if instance.is_unreachable() {
            format!("the agent {host} is lost")
        } else if instance.record.is_stopping() {
            format!("an instance on {host} is being stopped")
        } else {
            format!("an instance on {host} has not passed its health and readiness checks yet")
        }
    }
}
