//! Describes the instances that wait until their ports are open.

use api::PathId;
use sdk::explanation::Explanation;

use super::explanation::{MAX_INSTANCES, agent_row, instances, with_table};
use crate::logic::state::{InstanceState, View};

impl InstanceState {
    /// The port that the instance has yet to open, and where it does listen.
    pub(super) fn describe_awaited_port(&self) -> String {
        let port = self.record.awaited_ports.first().copied().unwrap_or_default();
        let unknown = || format!("its agent has not said yet whether port {port} is open");
        self.port_status.cause.clone().unwrap_or_else(unknown)
    }
}

impl View {
    /// The started instances of an app's current definition that have yet to open a port, those whose time is up first.
    pub(super) fn awaiting_ports(&self, id: &PathId) -> Vec<&InstanceState> {
        let config = self.run_spec(id).map(|(_, goal)| goal.config);
        let mut waiting: Vec<&InstanceState> = self
            .instances_of(id)
            .map(|(_, instance)| &**instance)
            .filter(|instance| instance.awaits_ports() && instance.has_started())
            .filter(|instance| Some(instance.record.config) == config)
            .collect();
        waiting.sort_by_key(|instance| !instance.port_status.is_overdue);
        waiting
    }

    /// Whether an app's update has failed, because an instance has not opened a port in time.
    pub(super) fn has_overdue_port(&self, id: &PathId) -> bool {
        self.awaiting_ports(id).first().is_some_and(|instance| instance.port_status.is_overdue)
    }

    /// The seconds that a waiting instance has to open its ports; 0 if none waits.
    pub(super) fn port_timeout_seconds(&self, id: &PathId) -> u64 {
        let start_period = self.apps.get(id).and_then(|app| app.record.port_gate.as_ref()?.start_period);
        let waiting = self.awaiting_ports(id);
        waiting.first().map_or(0, |instance| instance.port_timeout(&self.settings, start_period).as_secs())
    }

    /// Explains that new instances wait for their ports; `None` if none does.
    pub(super) fn explain_ports(&self, id: &PathId) -> Option<Explanation> {
        let waiting = self.awaiting_ports(id);
        if waiting.is_empty() {
            return None;
        }
        let subject = instances(u32::try_from(waiting.len()).unwrap_or(u32::MAX), "gets", "get");
        let headline =
            format!("{subject} no requests until a port that was open before the update is open again");
        let rows = waiting.iter().take(MAX_INSTANCES).map(|instance| {
            let agent = &instance.record.agent;
            agent_row(agent, agent.host.clone(), instance.describe_awaited_port())
        });
        let remedy = "Let the program listen on that port and on 0.0.0.0, or change the port of the route. \
                      To close the port on purpose, remove it or its route from the service.";
        Some(with_table(Explanation::new(headline), ["Instance", "In the way"], rows).with_remedy(remedy))
    }
}
