//! Decides whether an instance on a lost agent still counts for its app.
//!
//! A lost instance is first *awaited*: it has one of the app's places, so nothing replaces it. Once its
//! `unreachableStrategy` allows a replacement, it is *given up*. Both are stored with the instance, and end when its agent
//! reports it again. With `inactiveAfterSeconds` of 60, an instance that is lost at 12:00:00 is given up at 12:01:00, also
//! by a leader that is elected in between. A leader that is elected a week later loads it as given up.
//!
//! Readers list the instances of an app with [`counted_instances`]. An instance that is given up may still run, so these rules
//! include it on purpose:
//!
//! - it keeps its replica number, its volumes, its chosen addresses and its claims;
//! - its agent takes no other instance of the app until its status has arrived;
//! - until a session has confirmed that it is still lost, it counts against launches;
//! - an update or a deletion stops it, so that it is killed when its agent returns.

use std::sync::Arc;
use std::time::Duration;

use api::{InstanceId, PathId, Version};
use model::{CowMap, Instant, Moment};
use serde::{Deserialize, Serialize};

use super::Effect;
use super::spec::{Count, UnreachableStrategy};
use super::state::{Instance, InstanceState, Phase, State, Timer, View, instances_of};
use super::tasks::instant_of;

/// The stored state of an instance whose agent is lost.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct Loss {
    pub since: Version,
    pub is_given_up: bool,
}

/// The instances of an app, without those that are given up.
pub(super) fn counted_instances<'a>(
    instances: &'a CowMap<InstanceId, InstanceState>,
    app: &PathId,
) -> impl Iterator<Item = (&'a InstanceId, &'a Arc<InstanceState>)> + use<'a> {
    instances_of(instances, app).filter(|(_, instance)| !instance.is_given_up())
}

impl View {
    /// The instances of an app, without those that are given up.
    pub fn counted_instances<'a>(
        &'a self,
        app: &PathId,
    ) -> impl Iterator<Item = (&'a InstanceId, &'a Arc<InstanceState>)> + use<'a> {
        counted_instances(&self.instances, app)
    }
}

impl Instance {
    /// Its phase before the first status of a leader.
    pub(super) fn stored_phase(&self, now: Moment) -> Phase {
        self.loss.map_or(Phase::Launching, |loss| Phase::Unreachable(instant_of(now, loss.since)))
    }
}

impl InstanceState {
    /// Whether its agent is lost.
    pub fn is_unreachable(&self) -> bool {
        self.record.loss.is_some()
    }

    /// Whether it is lost, and no longer counts for its app.
    pub fn is_given_up(&self) -> bool {
        self.record.loss.is_some_and(|loss| loss.is_given_up)
    }

    /// Notes that the master reports it as unreachable. The record is written with a delay, unless it is given up at once.
    pub(super) fn note_loss(&mut self, now: Moment) {
        if !self.is_unreachable() {
            self.phase = Phase::Unreachable(now.instant);
            self.record.loss = Some(Loss { since: Version::default().next(now.wall), is_given_up: false });
            self.unsaved = true;
        }
    }

    /// Notes that its agent has it, which ends a loss.
    pub(super) fn note_presence(&mut self, id: &InstanceId, out: &mut Vec<Effect>) {
        if self.record.loss.take().is_some() {
            self.phase = Phase::Launching;
            // No KILL has reached a lost agent.
            self.last_kill = None;
            self.save(id, out);
        }
    }

    /// When its definition allows a replacement. `None` if it isn't lost, or if the definition never does.
    fn replaceable_from(&self) -> Option<Instant> {
        match (self.phase, self.spec.unreachable_strategy) {
            (Phase::Unreachable(since), UnreachableStrategy::Replace { inactive_after_seconds, .. }) => {
                let seconds = if self.record.is_stopping() { 0 } else { inactive_after_seconds };
                Some(since + Duration::from_secs(seconds))
            }
            _ => None,
        }
    }
}

impl State {
    /// Gives up the awaited instances of an app whose time has come, and sets timers for the others.
    pub(super) fn give_up_lost_instances(&mut self, now: Moment, app: &PathId, out: &mut Vec<Effect>) {
        let goal = self.apps.get(app).and_then(|app| app.record.active.as_ref());
        let is_on_all_agents = goal.is_some_and(|goal| goal.count == Count::All);

        let mut due = Vec::new();
        for (id, instance) in counted_instances(&self.instances, app) {
            // Its agent may have returned while no leader was subscribed.
            if !instance.is_unreachable() || !instance.is_confirmed(self.session) {
                continue;
            }

            // Nothing replaces an instance of an app on all agents, and one with wiped volumes has no data to return to.
            let is_dispensable = is_on_all_agents || self.is_wiped(id, &instance.record);
            let replaceable_from = instance.replaceable_from();
            if is_dispensable || replaceable_from.is_some_and(|from| from <= now) {
                due.push(id.clone());
            } else if let Some(from) = replaceable_from {
                self.timers.insert((from, Timer::ReconcileApp(app.clone())));
            }
        }

        for id in due {
            if let Some(instance) = self.instances.get_mut(&id)
                && let Some(loss) = &mut instance.record.loss
            {
                loss.is_given_up = true;
                instance.save(&id, out);
            }
        }
    }
}
