//! Adapts the simulation to the types of the scheduler's events, effects and records. A change of these types affects
//! only this file.

use ::marathon::logic::plan::capacity_bounds;
use ::marathon::logic::{Count, Effect, Event, Goal, Instance, InstanceId, Spec, State, Target};
use master::logic::{SchedulerAction, SchedulerEvent};
use model::{TaskId, Timestamp};
use scheduling::SchedulerLogic as _;

use super::apps::plain;
use crate::framework::session;

/// Number of instances that an app should have.
pub(super) fn count(goal: &Goal) -> u32 {
    number(goal.count)
}

fn number(count: Count) -> u32 {
    count.number().expect("no app of the client runs on all agents")
}

/// The least number of serving instances, and the largest number of instances during a replacement.
pub(super) fn bounds(goal: &Goal) -> (u32, u32) {
    let (floor, ceiling) = capacity_bounds(count(goal), &goal.spec.upgrade_strategy);
    // Resident instances are replaced in place.
    if goal.spec.is_resident() {
        (floor.min(count(goal).saturating_sub(1)), count(goal))
    } else {
        (floor, ceiling)
    }
}

/// The goal for an app with this definition and number of instances.
pub(super) fn target(spec: Spec, count: u32) -> Target {
    Target { spec, count: count.into(), restart: false }
}

/// Definition and number of instances of a goal, without assigned ports.
pub(super) fn desired_app(target: &Target) -> (Spec, u32) {
    (plain(&target.spec), number(target.count))
}

/// Whether an instance is being killed.
pub(super) fn is_stopping(instance: &Instance) -> bool {
    instance.is_stopping()
}

/// The host of an instance, by its index.
pub(super) fn host_of(instance: &Instance) -> usize {
    let index = instance.agent.host.trim_start_matches("host").parse();
    index.expect("hosts are named by their numbers")
}

/// The instance of a task.
pub(super) fn instance_of(task: &TaskId) -> InstanceId {
    InstanceId::of_task(task.as_str()).expect("all tasks are Marathon's")
}

/// Converts an event of the master for the scheduler's logic.
pub(super) fn event_of(event: &SchedulerEvent) -> Option<Event> {
    session::master_event(event)
}

/// Converts an effect to a call to the master; none for other effects.
pub(super) fn action_of(effect: &Effect) -> Option<SchedulerAction> {
    State::prepare(effect.clone(), Timestamp::ZERO).call.map(session::scheduler_action)
}
