//! Filters the operator event stream of a client that may not see or edit everything.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::FrameworkId;
use model::masking::mask_task;
use security::access::Rights;
use wire::v1::master::Event;
use wire::v1::master::response::get_frameworks;

use super::events::message;
use crate::logic::{Framework, OperatorEvent, TaskKey};
use crate::view::{View, Visibility};

/// The frameworks and tasks that one subscriber has seen so far.
#[derive(Debug)]
pub struct EventFilter {
    rights: Arc<Rights>,
    /// All frameworks, also hidden ones.
    frameworks: BTreeMap<FrameworkId, Arc<Framework>>,
    shown_frameworks: BTreeSet<FrameworkId>,
    /// Shown tasks that are not terminal.
    shown_tasks: BTreeSet<TaskKey>,
}

impl EventFilter {
    /// The filter for the events after a state, of which the client sees `visible`.
    pub fn new(rights: Arc<Rights>, whole: &View, visible: &View) -> EventFilter {
        EventFilter {
            rights,
            frameworks: whole.frameworks.iter().map(|(id, row)| (id.clone(), row.clone())).collect(),
            shown_frameworks: visible.frameworks.keys().cloned().collect(),
            shown_tasks: visible.tasks.keys().chain(visible.unreachable_tasks.keys()).cloned().collect(),
        }
    }

    /// The messages that the client gets for an event. `unfiltered` builds the message that other subscribers get.
    pub fn apply(&mut self, event: &OperatorEvent, unfiltered: impl FnOnce() -> Event) -> Vec<Event> {
        let rights = self.rights.clone();
        let visible = Visibility(&rights);
        let mut messages =
            if visible.is_complete() { vec![unfiltered()] } else { self.select(event, visible, unfiltered) };

        match event {
            OperatorEvent::FrameworkAdded(row) | OperatorEvent::FrameworkUpdated(row) => {
                self.frameworks.insert(row.id.clone(), row.clone());
            }
            OperatorEvent::FrameworkRemoved(row) => {
                self.frameworks.remove(&row.id);
            }
            OperatorEvent::TaskAdded(task) | OperatorEvent::EndpointChanged(task, ..)
                if !self.frameworks.get(&task.framework).is_some_and(|row| visible.may_edit(row, task)) =>
            {
                for added in messages.iter_mut().filter_map(|message| message.task_added.as_mut()) {
                    mask_task(&mut added.task);
                }
            }
            _ => {}
        }
        messages
    }

    /// The messages about what the client may see of an event.
    fn select(
        &mut self,
        event: &OperatorEvent,
        visible: Visibility<'_>,
        unfiltered: impl FnOnce() -> Event,
    ) -> Vec<Event> {
        match event {
            OperatorEvent::Subscribed
            | OperatorEvent::Heartbeat
            | OperatorEvent::AgentRemoved(_)
            | OperatorEvent::AgentLost(_) => {
                vec![unfiltered()]
            }
            OperatorEvent::AgentAdded(agent) | OperatorEvent::AgentChanged(agent) => {
                vec![message(&OperatorEvent::AgentAdded(visible.agent_row(agent)), None)]
            }
            OperatorEvent::EndpointRemoved(framework, task) => {
                let was_shown = self.shown_tasks.remove(&TaskKey::new(framework, task.clone()));
                if was_shown { vec![unfiltered()] } else { Vec::new() }
            }
            OperatorEvent::TaskAdded(task) | OperatorEvent::EndpointChanged(task, ..) => {
                let key = task.key();
                let Some(row) = self.frameworks.get(&task.framework).filter(|row| visible.task(row, task))
                else {
                    self.shown_tasks.remove(&key);
                    return Vec::new();
                };

                self.shown_tasks.insert(key);
                // The first task that is shown reveals its framework.
                let is_first = self.shown_frameworks.insert(row.id.clone());
                if is_first { vec![added(visible, row), unfiltered()] } else { vec![unfiltered()] }
            }
            OperatorEvent::TaskUpdated { framework, state, status } => {
                let key = TaskKey::new(framework, &status.task_id);
                let shown = &mut self.shown_tasks;
                let is_shown = if state.is_terminal() { shown.remove(&key) } else { shown.contains(&key) };
                if is_shown { vec![unfiltered()] } else { Vec::new() }
            }
            OperatorEvent::FrameworkAdded(row) | OperatorEvent::FrameworkUpdated(row) => {
                if !self.shown_frameworks.contains(&row.id) && !visible.framework(row) {
                    return Vec::new();
                }

                // An update that makes a framework visible is sent as FRAMEWORK_ADDED.
                let is_newly_shown = self.shown_frameworks.insert(row.id.clone());
                if is_newly_shown && matches!(event, OperatorEvent::FrameworkUpdated(_)) {
                    return vec![added(visible, row)];
                }

                let mut event = unfiltered();
                if let Some(added) = &mut event.framework_added {
                    hide_roles(visible, row, &mut added.framework);
                }
                if let Some(updated) = &mut event.framework_updated {
                    hide_roles(visible, row, &mut updated.framework);
                }
                vec![event]
            }
            OperatorEvent::FrameworkRemoved(row) => {
                self.shown_tasks.retain(|key| key.framework != row.id);
                if !self.shown_frameworks.remove(&row.id) {
                    return Vec::new();
                }
                vec![message(&OperatorEvent::FrameworkRemoved(visible.framework_row(row).into()), None)]
            }
        }
    }
}

/// FRAMEWORK_ADDED for a framework that was hidden so far, without offers and sums.
fn added(visible: Visibility<'_>, row: &Framework) -> Event {
    message(&OperatorEvent::FrameworkAdded(visible.framework_row(row).into()), Some(&View::default()))
}

/// Removes from a framework's message the roles, offers and resources that the client may not see, and all offer constraints.
fn hide_roles(visible: Visibility<'_>, row: &Framework, message: &mut get_frameworks::Framework) {
    message.framework_info = (*visible.framework_row(row).info).clone();
    message.offers.retain(|offer| offer.resources.iter().all(|resource| visible.wire_resource(resource)));
    message.allocated_resources.retain(|resource| visible.wire_resource(resource));
    message.offered_resources.retain(|resource| visible.wire_resource(resource));
    message.offer_constraints = None;
}
