//! Simulates VIPs: some tasks have ports with labels for them, and agents apply what masters send.
//!
//! Invariant: without faults each running task is behind its virtual port on all registered agents, one that is being
//! killed gets no new connections, and none that has ended is there, also after failovers.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use agent::logic::State as AgentState;
use master::logic::{State, Task};
use model::TaskState;
use model::virtual_addresses::{VirtualPort, of_task};
use wire::link::{VirtualAddress, VirtualAddresses};
use wire::v1;

use crate::messages::discovery;
use crate::world::World;

/// Labels of ports, and the chance in percent that a task has one.
const LABELS: [&str; 4] = ["/web:80", "/web:81", "/shop/db:5432", "11.1.2.3:80"];
const IS_LABELLED: u64 = 30;
/// The first port of hosts that tasks use, and the number of ports for each scheduler. Each task has another port.
const FIRST_PORT: u64 = 10_000;
const PORTS_PER_SCHEDULER: u64 = 7_000;
/// Time after which all agents know of a change. The network delays messages by up to 3 s.
const UPDATE_TIMEOUT: Duration = Duration::from_secs(15);

/// The virtual ports that a host leads to tasks. They stay while its agent restarts.
#[derive(Debug, Default)]
pub struct HostVirtualPorts(BTreeMap<(String, u32, String), VirtualAddress>);

impl HostVirtualPorts {
    pub fn apply(&mut self, message: VirtualAddresses) {
        if message.complete {
            self.0.clear();
        }
        for entry in message.addresses {
            let key = (entry.address.clone(), entry.port, entry.protocol.clone());
            if entry.removed {
                self.0.remove(&key);
            } else {
                self.0.insert(key, entry);
            }
        }
    }

    /// Describes each task behind a port.
    pub fn instances(&self) -> BTreeSet<String> {
        let describe = |entry: &VirtualAddress| {
            let text = |backend: &String, is_draining| {
                instance_text(&entry.address, entry.port, backend, is_draining)
            };
            let open = entry.backends.iter().map(|backend| text(backend, false));
            open.chain(entry.draining.iter().map(|backend| text(backend, true))).collect::<Vec<_>>()
        };
        self.0.values().flat_map(describe).collect()
    }
}

fn instance_text(address: &str, port: u32, backend: &str, is_draining: bool) -> String {
    let state = if is_draining { "draining" } else { "open" };
    format!("{backend} behind {address}:{port}, {state}")
}

/// The backend of each virtual port of a task, as `instance_text` describes it.
fn instances_of(state: &State, row: &Task, host: &str, is_draining: bool) -> Vec<String> {
    let Some(framework) = state.frameworks.get(&row.framework) else { return Vec::new() };
    let host = host.rsplit_once(':').map_or("", |(host, _)| host);
    let discovery = row.info.discovery.as_deref();
    let ports = discovery.and_then(|discovery| discovery.ports.as_ref());
    let describe = |(port, index): (VirtualPort, usize)| {
        let number = ports.map_or(0, |ports| ports.ports[index].number);
        let address = state.vips.addresses.get(&port.name).map(|kept| kept.address.to_string());
        instance_text(
            &address.unwrap_or_default(),
            port.port.into(),
            &format!("{host}:{number}"),
            is_draining,
        )
    };
    of_task(&framework.info.name, discovery, None).into_iter().map(describe).collect()
}

/// Describes what all agents should have, by the tasks of a master.
fn expected_instances(state: &State) -> BTreeSet<String> {
    let mut expected = BTreeSet::new();
    for row in state.tasks.values() {
        let is_draining = row.latest_state == TaskState::Killing || row.kill.is_some();
        let has_started = row.statuses.iter().any(|status| status.state() == v1::TaskState::TaskRunning);
        let is_live = matches!(row.latest_state, TaskState::Running | TaskState::Killing) && has_started;
        if is_live && let Some(agent) = state.agents.get(&row.agent) {
            expected.extend(instances_of(state, row, &agent.facts.address, is_draining));
        }
    }
    expected
}

/// The instances on agents that the master doesn't reach. Whether they get traffic depends on the others.
fn fallback_instances(state: &State) -> BTreeSet<String> {
    let mut found = BTreeSet::new();
    for row in state.tasks.values().chain(state.tasks.unreachable().values()) {
        let silent =
            state.agents.get(&row.agent).filter(|agent| agent.is_cut_off).map(|agent| &agent.facts.address);
        if let Some(host) =
            silent.or_else(|| state.agents.unreachable().get(&row.agent).map(|lost| &lost.address))
        {
            found.extend(
                [false, true].into_iter().flat_map(|draining| instances_of(state, row, host, draining)),
            );
        }
    }
    found
}

impl World {
    /// Gives some tasks a port with a label for a VIP. `number` counts the tasks of the scheduler.
    pub(crate) fn random_discovery(&mut self, scheduler: usize, number: u64) -> Option<v1::DiscoveryInfo> {
        // Schedulers with operations have different roles, which can't share a fixed address.
        if self.outcomes.is_some() || !self.percent(IS_LABELLED) {
            return None;
        }
        let label = LABELS[self.pick(LABELS.len())];
        let port = FIRST_PORT + scheduler as u64 * PORTS_PER_SCHEDULER + number % PORTS_PER_SCHEDULER;
        Some(discovery(label, u32::try_from(port).expect("small")))
    }

    /// Differences between the tasks of the leading master and what registered agents have.
    fn virtual_port_differences(&self) -> BTreeSet<String> {
        let Some(master) = self.leader() else { return BTreeSet::new() };
        let fallbacks = fallback_instances(&master.state);
        let expected = &expected_instances(&master.state) - &fallbacks;
        let registered =
            self.agents.iter().filter(|node| node.state.as_ref().is_some_and(AgentState::is_registered));
        let differences = registered.flat_map(|node| {
            let known = &node.virtual_ports.instances() - &fallbacks;
            let missing =
                expected.difference(&known).map(|text| format!("agent {} lacks {text}", node.index));
            let surplus = known.difference(&expected).map(|text| format!("agent {} has {text}", node.index));
            missing.chain(surplus).collect::<Vec<_>>()
        });
        differences.collect()
    }

    /// Checks that no difference lasts.
    pub(crate) fn check_virtual_addresses(&mut self) -> Result<(), String> {
        let before = self.virtual_port_differences();
        self.run(self.now + UPDATE_TIMEOUT)?;
        if !self.is_connected() {
            return Ok(());
        }
        match self.virtual_port_differences().intersection(&before).next() {
            Some(difference) => Err(format!("for {UPDATE_TIMEOUT:?} without faults, {difference}")),
            None => Ok(()),
        }
    }
}
