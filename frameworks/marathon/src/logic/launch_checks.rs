//! Asks agents whether they would launch a new definition, before an update stops instances ahead of their successors.
//!
//! An instance that must stay on its agent is kept while that agent refuses. Any other is kept until some agent accepts.
//! A refusal counts as a failed launch, and the question is repeated after the launch delay. If an instance's agent gives
//! no answer, the update goes on. Nothing is stored: a new leader asks again.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use api::admission::{Needs, Refusal};
use api::{InstanceId, PathId};
use model::{AgentId, CowMap, Instant, Moment};

use super::event::Agent;
use super::plan::{Availability, InstanceView};
use super::pulls::EarlyFailure;
use super::spec::Count;
use super::state::{ConfigId, Goal, State, Timer, View};

const ANSWER_TIMEOUT: Duration = Duration::from_secs(10);
/// Most agents without an old instance that are asked.
const MAX_OTHER_AGENTS: usize = 20;

/// A question for an agent.
#[derive(Clone, Debug)]
pub struct LaunchCheck {
    pub app: PathId,
    pub config: ConfigId,
    pub agent: AgentId,
    /// The tasks of the new definition, followed by those of a running one.
    pub needs: Arc<[Needs]>,
    new_tasks: usize,
}

/// The checks of the apps whose old instances depend on them.
pub(crate) type LaunchChecks = CowMap<PathId, AppChecks>;

#[derive(Clone, Debug)]
pub(crate) struct AppChecks {
    config: ConfigId,
    agents: BTreeMap<AgentId, AgentCheck>,
    /// When the current attempt began, and whether it was counted as a failure.
    began: Instant,
    has_failed: bool,
    /// A refusal that keeps an old instance.
    pub refusal: Option<(Arc<Agent>, String)>,
}

#[derive(Clone, Debug)]
struct AgentCheck {
    agent: Arc<Agent>,
    question: LaunchCheck,
    /// Set while an answer is awaited.
    deadline: Option<Instant>,
    verdict: Verdict,
}

#[derive(Clone, PartialEq, Eq, Debug)]
enum Verdict {
    Pending,
    Silent,
    Accepts,
    Refuses(String),
}

impl LaunchCheck {
    /// Judges an agent's refusals of each task. One that it also has for the running definition prevents no launch.
    fn verdict(&self, refusals: &[Vec<Refusal>]) -> Verdict {
        let (new, running) = refusals.split_at(self.new_tasks.min(refusals.len()));
        let is_new = |refusal: &&Refusal| !running.iter().any(|known| known.contains(refusal));
        new.iter()
            .flatten()
            .find(is_new)
            .map_or(Verdict::Accepts, |refusal| Verdict::Refuses(refusal.text.clone()))
    }
}

impl AgentCheck {
    /// Ends the wait for an answer. An earlier refusal stands.
    fn give_up(&mut self) {
        self.deadline = None;
        if self.verdict == Verdict::Pending {
            self.verdict = Verdict::Silent;
        }
    }
}

impl AppChecks {
    fn new(now: Moment, config: ConfigId) -> AppChecks {
        AppChecks { config, agents: BTreeMap::new(), began: now.instant, has_failed: false, refusal: None }
    }

    /// Puts a question to an agent, unless it has been asked.
    fn ask(&mut self, now: Moment, app: &PathId, agent: &Arc<Agent>, needs: &[Needs], running: &[Needs]) {
        let config = self.config;
        self.agents.entry(agent.id.clone()).or_insert_with(|| AgentCheck {
            agent: agent.clone(),
            question: LaunchCheck {
                app: app.clone(),
                config,
                agent: agent.id.clone(),
                needs: [needs, running].concat().into(),
                new_tasks: needs.len(),
            },
            deadline: Some(now + ANSWER_TIMEOUT),
            verdict: Verdict::Pending,
        });
    }

    /// Asks the agents again that have not accepted.
    fn retry(&mut self, now: Moment) {
        self.began = now.instant;
        self.has_failed = false;
        for check in self.agents.values_mut().filter(|check| check.verdict != Verdict::Accepts) {
            check.deadline = Some(now + ANSWER_TIMEOUT);
        }
    }

    /// The check that keeps an old instance on an agent, a refusal if there is one.
    fn find_obstacle(&self, agent: &AgentId, is_bound: bool) -> Option<&AgentCheck> {
        let local = self.agents.get(agent);
        if local.is_some_and(|check| matches!(check.verdict, Verdict::Silent | Verdict::Accepts)) {
            return None;
        }
        if is_bound {
            return local;
        }
        if self.agents.values().any(|check| check.verdict == Verdict::Accepts) {
            return None;
        }

        let answered =
            local.into_iter().chain(self.agents.values()).filter(|check| check.verdict != Verdict::Silent);
        answered.min_by_key(|check| check.verdict == Verdict::Pending)
    }

    /// The refusal, once for each attempt and when all its answers have arrived.
    fn take_failure(&mut self) -> Option<EarlyFailure> {
        if self.has_failed || self.agents.values().any(|check| check.deadline.is_some()) {
            return None;
        }

        let (agent, message) = self.refusal.clone()?;
        self.has_failed = true;
        Some(EarlyFailure { config: self.config, agent, message, began: self.began })
    }
}

/// Whether two definitions need the same from an agent. Their images have a check of their own, the pull.
fn are_alike(needs: &[Needs], others: &[Needs]) -> bool {
    let without_image = |needs: &Needs| Needs { image: String::new(), ..needs.clone() };
    needs.iter().map(without_image).eq(others.iter().map(without_image))
}

pub(super) fn meets_constraints(goal: &Goal, agent: &Agent) -> bool {
    goal.spec.constraints.iter().all(|constraint| constraint.rule.allows(agent.value(&constraint.field)))
}

impl State {
    /// Updates the checks of an app, and marks the instances that wait for them. `ids` and `views` describe the same
    /// instances in the same order. Returns a new failure.
    pub(super) fn plan_launch_checks(
        &mut self,
        now: Moment,
        id: &PathId,
        stops_first: bool,
        ids: &[InstanceId],
        views: &mut [InstanceView],
    ) -> Option<EarlyFailure> {
        let earlier = if self.launch_checks.contains(id) { self.launch_checks.remove(id) } else { None };
        let app = self.apps.get(id)?;
        let goal = app.record.active.as_ref()?;
        if !stops_first || views.iter().all(|view| view.up_to_date) {
            return None;
        }

        let earlier = earlier.filter(|checks| checks.config == goal.config);
        let mut checks = earlier.map_or_else(|| AppChecks::new(now, goal.config), Arc::unwrap_or_clone);
        if checks.has_failed && app.backoff.until <= now {
            checks.retry(now);
        }
        for check in checks.agents.values_mut().filter(|check| check.deadline.is_some_and(|end| end <= now)) {
            check.give_up();
        }

        let is_bound = goal.spec.is_resident() || goal.spec.has_named_volumes() || goal.count == Count::All;
        let needs = goal.spec.needs(id);
        let mut needs_by_config = BTreeMap::new();
        let mut has_asked_others = is_bound;
        checks.refusal = None;
        for (id, view) in ids.iter().zip(views) {
            let Some(instance) = self.instances.get(id) else { continue };
            if view.up_to_date || view.stopping || !view.reachable || view.availability == Availability::Down
            {
                continue;
            }
            let running =
                needs_by_config.entry(instance.record.config).or_insert_with(|| instance.spec.needs(&id.app));
            if are_alike(&needs, running) {
                continue;
            }
            // After a failover, an agent can't answer before it has reregistered.
            if !view.is_confirmed {
                view.is_kept = true;
                continue;
            }

            let agent = &instance.record.agent;
            if meets_constraints(goal, agent) {
                checks.ask(now, &id.app, agent, &needs, running);
            }
            if !std::mem::replace(&mut has_asked_others, true) {
                let known = self.last_offers.values().map(|last| &last.offer.agent);
                for other in known.filter(|other| meets_constraints(goal, other)).take(MAX_OTHER_AGENTS) {
                    checks.ask(now, &id.app, other, &needs, running);
                }
            }

            let Some(obstacle) = checks.find_obstacle(&agent.id, is_bound) else { continue };
            view.is_kept = true;
            if let Verdict::Refuses(why) = &obstacle.verdict {
                checks.refusal = Some((obstacle.agent.clone(), why.clone()));
            }
        }

        let deadline = checks.agents.values().filter_map(|check| check.deadline).min();
        self.timers.extend(deadline.map(|when| (when, Timer::ReconcileApp(id.clone()))));
        let failure = checks.take_failure();
        if !checks.agents.is_empty() {
            self.launch_checks.insert(id.clone(), checks);
        }
        failure
    }

    /// Handles an agent's refusals of each task of a question; `None` if it can't tell.
    pub(super) fn on_launch_check(&mut self, question: &LaunchCheck, refusals: Option<&[Vec<Refusal>]>) {
        let checks =
            self.launch_checks.get_mut(&question.app).filter(|checks| checks.config == question.config);
        let Some(check) = checks.and_then(|checks| checks.agents.get_mut(&question.agent)) else { return };

        if let Some(refusals) = refusals {
            check.verdict = question.verdict(refusals);
        }
        check.give_up();
        self.dirty.insert(question.app.clone());
    }
}

impl View {
    /// The questions that await an answer.
    pub fn open_launch_checks(&self) -> Vec<LaunchCheck> {
        let checks = self.launch_checks.values().flat_map(|checks| checks.agents.values());
        checks.filter(|check| check.deadline.is_some()).map(|check| check.question.clone()).collect()
    }
}
