//! The drain progress of the instances on an agent.

use api::constraints::{Rule, is_hostname};
use api::{InstanceId, PathId};
use model::image_pull::unpinned;
use model::overview::{AgentMoves, Explanation, InstanceMove};
use model::problems::{Problem, ProblemKind, Subject};
use model::{AgentId, Moment};

use crate::logic::moves::stops_first;
use crate::logic::plan::update_bounds;
use crate::logic::spec::{Constraint, Spec};
use crate::logic::state::{Goal, InstanceState, View};

const MOVING: &str = "moving";
const WAITING: &str = "waiting";
const STUCK: &str = "stuck";

fn stop_hint(app: &PathId) -> String {
    format!("`tepui app scale {app} 0` stops the app")
}

impl View {
    pub fn moves(&self, now: Moment, agent: &AgentId) -> AgentMoves {
        let on_agent = self.instances.iter().filter(|(_, instance)| instance.record.agent.id == *agent);
        let instances = on_agent.map(|(id, instance)| {
            let (state, reason) = self.move_of(now, id, instance);
            InstanceMove { app: id.app.to_string(), task: self.shown_id(id), state: state.to_owned(), reason }
        });
        let mut instances: Vec<_> = instances.collect();
        instances.extend(self.returning_replicas(agent));
        for (app, tasks) in self.survivors.tasks.iter() {
            instances.extend(tasks.iter().filter(|(_, survivor)| survivor.agent == *agent).map(|(task, _)| InstanceMove {
                app: app.to_string(),
                task: task.to_string(),
                state: STUCK.to_owned(),
                reason: format!(
                    "the restored backup lacks its definition; deploy it again, or run `tepui task kill {task}`"
                ),
            }));
        }
        AgentMoves { instances }
    }

    /// The replicas without an instance that hold the drain back, since they may return to the agent.
    fn returning_replicas(&self, agent: &AgentId) -> Vec<InstanceMove> {
        let mut moves = Vec::new();
        for replica in self.replicas.holds_on(agent).filter(|replica| replica.may_return) {
            let record = &replica.record;
            let app = PathId::new(&record.key.app);
            let is_vacant =
                self.replicas.vacancies_of(&app).iter().any(|vacancy| vacancy.slot == record.key.slot);
            let goal = self.apps.get(&app).and_then(|app| app.record.active.as_ref());
            if is_vacant && let Some(goal) = goal {
                let (state, reason) = match self.tie_to(&app, goal, agent, &record.host) {
                    Some(tie) => (STUCK, tie),
                    None => {
                        (WAITING, "it has ended, and restarts here unless another agent has room".to_owned())
                    }
                };
                moves.push(InstanceMove {
                    app: app.to_string(),
                    task: record.task.to_string(),
                    state: state.to_owned(),
                    reason,
                });
            }
        }
        moves
    }

    /// The constraint or the named volumes that keep an app on an agent, with the remedy.
    fn tie_to(&self, app: &PathId, goal: &Goal, agent: &AgentId, host: &str) -> Option<String> {
        let count = goal.count.number()?;
        let stop_hint = stop_hint(app);
        if let Some(constraint) = self.pinning_constraint(&goal.spec, agent, host) {
            return Some(format!(
                "only this agent meets its constraint {constraint}; change that, or {stop_hint}"
            ));
        }

        let places = self.volumes.places(&self.settings, &self.apps, &self.instances, app, goal);
        let how = "`tepui volume move` moves it with them";
        places
            .has_at_most(count as usize)
            .then(|| format!("its named volumes are on this agent; {how}, or {stop_hint}"))
    }

    /// The drain state of one instance (moving, waiting or stuck), with the reason.
    fn move_of(&self, now: Moment, id: &InstanceId, instance: &InstanceState) -> (&'static str, String) {
        let app = &id.app;
        let app_state =
            self.apps.get(app).and_then(|app_state| Some((app_state, app_state.record.active.as_ref()?)));
        let (app_state, goal) = match app_state {
            Some(active) if !instance.record.is_stopping() => active,
            _ => return (MOVING, "it is being stopped".to_owned()),
        };

        let spec = &*goal.spec;
        let agent = &instance.record.agent;
        let stop_hint = stop_hint(app);
        let Some(count) = goal.count.number() else {
            return (MOVING, "its app runs on all agents, so it stops without a replacement".to_owned());
        };

        let (floor, _) = update_bounds(count, spec);
        if instance.record.reservation.is_some() {
            let why = "its persistent volumes are on this agent; `tepui volume move` moves it with them. If it is stopped, it waits until the agent is active again";
            (STUCK, why.to_owned())
        } else if let Some(tie) = self.tie_to(app, goal, &agent.id, &agent.host) {
            (STUCK, tie)
        } else if stops_first(spec, count) && floor >= count {
            let why = "it must stop before its replacement starts, which minimumHealthCapacity forbids";
            (STUCK, format!("{why}; lower that, or {stop_hint}"))
        } else if !instance.is_leaving {
            (WAITING, "the master has not yet asked for it to be moved".to_owned())
        } else if let Some(why) = self.move_awaiting_image(app) {
            (WAITING, why)
        } else if app_state.missing.is_some() {
            let why = self.cause(now, app, app_state, false);
            (WAITING, format!("{why}; `tepui app explain {app}` says more"))
        } else if self.counted_instances(app).count() > count as usize {
            (MOVING, "its replacement is starting, and it stops once that is ready".to_owned())
        } else if let Some(limit) = self.quota_obstacle(app, spec) {
            (
                WAITING,
                format!("a move needs quota for one more instance: {limit}; raise the quota, or {stop_hint}"),
            )
        } else {
            let why = "its app allows no extra instance, so it stops once enough others are ready and another agent has room";
            (WAITING, why.to_owned())
        }
    }

    /// Explains why a drain doesn't move an app that lacks no instance; `None` if no move waits.
    pub(super) fn explain_move(&self, now: Moment, app: &PathId) -> Option<Explanation> {
        let (id, instance) = self.counted_instances(app).find(|(_, instance)| instance.is_leaving)?;
        let (state, reason) = self.move_of(now, id, instance);
        let host = &instance.record.agent.host;
        (state == WAITING).then(|| Explanation::new(format!("an instance waits to leave {host}: {reason}")))
    }

    /// Says that an app's move waits for an image; `None` if it doesn't. A failure shows until a retry makes progress.
    pub(super) fn move_awaiting_image(&self, id: &PathId) -> Option<String> {
        let pull = self.pulls.moves.get(id)?;
        let running =
            pull.unfinished().find(|(_, on_agent)| pull.failure.is_none() || on_agent.status.bytes > 0);
        let state = match running {
            Some((image, on_agent)) => {
                format!("{} is pulling {}", on_agent.agent.host, unpinned(&image.name))
            }
            None => pull.failure.clone()?,
        };
        Some(format!("it stays on its draining agent until another one has its image; {state}"))
    }

    /// The problem of an app whose move waits after a failed pull.
    pub(super) fn move_problem(&self, id: &PathId, spec: &Spec) -> Option<Problem> {
        self.pulls.moves.get(id)?.failure.as_ref()?;

        let cause = self.move_awaiting_image(id)?;
        let remedy = "fix that, and the drain continues; or cancel it with `tepui agents reactivate`";
        let subject = Subject::new(if spec.is_pod() { "pod" } else { "app" }, id);
        Some(Problem::warning(ProblemKind::DrainStuck, subject, cause, remedy).owned_by(id))
    }

    /// A constraint on the host name that no other known agent meets.
    fn pinning_constraint<'a>(&self, spec: &'a Spec, id: &AgentId, host: &str) -> Option<&'a Constraint> {
        let others =
            || self.last_offers.values().map(|last| &last.offer.agent).filter(|agent| agent.id != *id);
        let mut on_hosts = spec.constraints.iter().filter(|constraint| is_hostname(&constraint.field));
        on_hosts.find(|constraint| match &constraint.rule {
            Rule::Is(pinned) => pinned == host && !others().any(|agent| agent.host == host),
            rule @ Rule::Like(_) => {
                others().next().is_some() && !others().any(|agent| rule.allows(Some(&agent.host)))
            }
            _ => false,
        })
    }
}
