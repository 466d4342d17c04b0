//! Compares the resources that the master considers used on a host with its running containers, whenever no message is
//! in transit between them. Neither the master's sums nor the agent's are used for this.

use std::collections::BTreeMap;

use agent::logic::Stage;
use master::logic::LinkId;
use model::{FrameworkId, Resources};

use crate::agent_node::AgentNode;
use crate::world::{SimEvent, World};

impl World {
    /// Compares all hosts without messages in transit.
    pub(crate) fn compare_hosts(&mut self) {
        for index in 0..self.agents.len() {
            match self.compare(&self.agents[index]) {
                Some(Ok(())) => self.compared += 1,
                Some(Err(why)) => {
                    self.report_violation(format!("host {index}, with nothing on its way: {why}"));
                }
                None => {}
            }
        }
    }

    /// Compares one host. None while a message is in transit, containers of an earlier process are left, or a task waits
    /// for its executor: its resources count as used, but no container has them yet.
    fn compare(&self, node: &AgentNode) -> Option<Result<(), String>> {
        let (master, connection) =
            (self.leader().filter(|master| !master.has_registry_failed)?, node.connection?);
        let state = node.state.as_ref().filter(|state| state.is_registered() && !state.has_leftovers())?;
        let row = master.state.agents.get(state.agent_id()?)?;
        let is_idle = row.link == Some(LinkId(connection))
            && self.network.is_idle(connection, self.now)
            // Messages wait for a master that is stopped.
            && self.stopped_until(&SimEvent::MasterTick(master.instance)).is_none()
            && node.host.writes.is_empty()
            && node.update_checker.has_delivered_all()
            && !state.view().tasks().any(|task| matches!(task.stage, Stage::Saving | Stage::Queued));
        is_idle.then(|| {
            if row.total != node.converted_total() {
                return Err(format!("the master believes in {} of {}", row.total, node.converted_total()));
            }
            let (mut believed, mut runs) = (row.used.clone(), node.host.used_resources());
            // Mesos: the resources of a framework that was shut down are free before its last commands have ended. A
            // new master may see the framework again under its id.
            believed.retain(|framework, _| !node.update_checker.is_shut_down(framework));
            runs.retain(|framework, _| !node.update_checker.is_shut_down(framework));
            compare_used(&believed, &runs)
        })
    }
}

/// Fails unless both sides are equal.
pub fn compare_used(
    believed: &BTreeMap<FrameworkId, Resources>,
    used: &BTreeMap<FrameworkId, Resources>,
) -> Result<(), String> {
    if believed == used { Ok(()) } else { Err(format!("{believed:?} is believed to be used, {used:?} is")) }
}
