//! Checks that everything requested is done after a minute without faults: launched tasks have a status, ends are
//! reported, kills and shutdowns are carried out, groups share their fate, containers have their addresses, and agents
//! know the tasks behind VIPs.

use std::time::Duration;

use master::logic::{ExecutorKey, Task};
use model::{AgentId, ContainerId, Instant, TaskState};

use crate::host::Container;
use crate::network::Peer;
use crate::world::World;

const MINUTE: Duration = Duration::from_secs(60);
/// Number of minutes in which all agents and schedulers should have connected again.
const MAX_MINUTES: u32 = 20;

impl World {
    /// Waits until all are connected, and then for a minute, before it checks.
    pub(crate) fn check_progress(&mut self) -> Result<(), String> {
        for _ in 0..MAX_MINUTES {
            self.end_maintenance();
            self.run(self.now + MINUTE)?;
            if self.is_connected() {
                break;
            }
        }
        // Agents that register again don't wait until the back-off of an update is over.
        for id in self.network.open_connections(|peer| matches!(peer, Peer::Agent(..))) {
            self.end_at_peer(id);
        }
        self.run(self.now + MINUTE + Duration::from_secs(10))?;
        if !self.is_connected() {
            return Ok(());
        }
        self.check_requests(self.now - MINUTE)?;
        self.check_virtual_addresses()
    }

    /// Whether one master leads, and all agents and schedulers are connected to it.
    pub(crate) fn is_connected(&self) -> bool {
        self.leader().is_some_and(|master| !master.has_registry_failed)
            && self.check_election().is_ok()
            && self.schedulers.iter().all(|scheduler| scheduler.subscribed)
            && self.agents.iter().all(|node| node.state.as_ref().is_some_and(|state| state.is_registered()))
    }

    /// Checks that everything requested before this time is done.
    fn check_requests(&self, before: Instant) -> Result<(), String> {
        let Some(master) = self.leader() else { return Ok(()) };
        let is_connected =
            |agent: &AgentId| master.state.agents.get(agent).is_some_and(|row| row.link.is_some());
        let is_late = |executor: &ExecutorKey| {
            self.launches.shut_down.get(executor).is_some_and(|requested| *requested < before)
        };
        let ending = master.state.executors.iter().filter(|(_, row)| row.is_shut_down);
        let mut ending =
            ending.map(|(executor, _)| executor).filter(|executor| is_connected(&executor.agent));
        if let Some(executor) = ending.find(|executor| is_late(executor)) {
            return Err(format!("executor {executor:?} was shut down, but goes on"));
        }
        let live = master.state.tasks.values().filter(|row| !row.latest_state.is_terminal());
        let live = live.filter(|row| is_connected(&row.agent));
        for row in live {
            if let Some(problem) = self.overdue(row, before) {
                return Err(format!("after a minute without faults, task {} {problem}: {row:?}", row.id));
            }
        }
        self.check_waiting_containers(before)
    }

    /// What has not happened to a task that the master considers live.
    fn overdue(&self, row: &Task, before: Instant) -> Option<&'static str> {
        let launch = ContainerId::new(row.launch?.to_string());
        // Without checkpoints, a new connection of the agent may change everything.
        let launched = self.launches.get(&launch).filter(|launched| launched.is_checkpointed)?;
        let is_past = |time: Option<Instant>| time.is_some_and(|time| time < before);
        if row.kill.is_some() && is_past(launched.kill_requested) {
            return Some("was killed, but goes on");
        }
        if is_past(launched.end.map(|(_, time)| time)) {
            return Some("has ended, but no status shows that");
        }
        if row.latest_state == TaskState::Staging && launched.sent < before {
            return Some("was launched, but has no status");
        }
        // Custom executors decide themselves about their groups.
        let mut containers = self.agents.iter().filter_map(|node| node.host.containers.get(&launch));
        let runs = containers.any(Container::is_live);
        let has_failed = |other: &ContainerId| {
            let end = self.launches.get(other).and_then(|other| other.reported.as_ref());
            end.is_some_and(|end| end.state != TaskState::Finished && end.sent < before)
        };
        (runs && launched.group.iter().any(has_failed)).then_some("goes on without the rest of its group")
    }
}
