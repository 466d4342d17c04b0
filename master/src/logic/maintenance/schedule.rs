//! The maintenance schedule: windows of time for machines, and which of them are down. Errors have Mesos' messages.

use core::net::Ipv4Addr;
use std::collections::{BTreeMap, BTreeSet};

use wire::v1;
use wire::v1::maintenance::Window;

use crate::logic::tables::AgentFacts;

/// Maximum number of machines in a schedule.
pub(super) const MAX_MACHINES: usize = 50_000;

/// Identity of a machine. Mesos: hostname and IP address must both be equal or both be missing; the hostname's case
/// doesn't matter. So a machine with only one of them has no agents.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub(super) struct MachineKey {
    hostname: Option<String>,
    ip: Option<String>,
}

impl MachineKey {
    fn of(id: &v1::MachineId) -> MachineKey {
        MachineKey { hostname: id.hostname.as_deref().map(str::to_ascii_lowercase), ip: id.ip.clone() }
    }

    /// The machine of an agent with this hostname and `ip:port`.
    pub(super) fn at(hostname: &str, address: &str) -> MachineKey {
        let ip = address.rsplit_once(':').map_or(address, |(ip, _)| ip);
        MachineKey { hostname: Some(hostname.to_ascii_lowercase()), ip: Some(ip.to_owned()) }
    }

    pub(super) fn of_agent(agent: &AgentFacts) -> MachineKey {
        MachineKey::at(&agent.info.hostname, &agent.address)
    }
}

#[derive(Clone, Debug, PartialEq)]
pub struct Machine {
    /// The id as the schedule spells it.
    pub id: v1::MachineId,
    pub unavailability: v1::Unavailability,
    /// Whether its agents are shut down and refused. Otherwise it is DRAINING, in Mesos' words.
    pub is_down: bool,
}

/// A valid schedule.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Schedule {
    windows: Vec<Window>,
    machines: BTreeMap<MachineKey, Machine>,
}

impl Schedule {
    /// Validates windows. Machines in `down` that are in none of them are ignored.
    pub fn new(windows: Vec<Window>, down: &[v1::MachineId]) -> Result<Schedule, String> {
        let down: BTreeSet<MachineKey> = down.iter().map(MachineKey::of).collect();
        let mut machines = BTreeMap::new();
        for Window { machine_ids, unavailability } in &windows {
            if machine_ids.is_empty() {
                return Err("List of machines in the maintenance window is empty".to_owned());
            }
            if unavailability.duration.is_some_and(|duration| duration.nanoseconds < 0) {
                return Err("Unavailability 'duration' is negative".to_owned());
            }
            for id in machine_ids {
                let key = checked_key(id)?;
                let is_down = down.contains(&key);
                let machine = Machine { id: id.clone(), unavailability: *unavailability, is_down };
                if machines.insert(key, machine).is_some() {
                    return Err(error_about(id, TWICE));
                }
                if machines.len() > MAX_MACHINES {
                    return Err(format!("A schedule may have at most {MAX_MACHINES} machines"));
                }
            }
        }
        Ok(Schedule { windows, machines })
    }

    pub fn is_empty(&self) -> bool {
        self.windows.is_empty()
    }

    pub fn to_wire(&self) -> v1::maintenance::Schedule {
        v1::maintenance::Schedule { windows: self.windows.clone() }
    }

    pub fn machines(&self) -> impl Iterator<Item = &Machine> {
        self.machines.values()
    }

    pub fn down_machines(&self) -> Vec<v1::MachineId> {
        self.machines().filter(|machine| machine.is_down).map(|machine| machine.id.clone()).collect()
    }

    /// The scheduled machine that an agent runs on.
    pub fn machine_of(&self, agent: &AgentFacts) -> Option<&Machine> {
        if self.is_empty() { None } else { self.get(&MachineKey::of_agent(agent)) }
    }

    pub(super) fn get(&self, key: &MachineKey) -> Option<&Machine> {
        self.machines.get(key)
    }

    pub(super) fn keys(&self) -> impl Iterator<Item = &MachineKey> {
        self.machines.keys()
    }

    pub(super) fn down(&self) -> impl Iterator<Item = &MachineKey> {
        self.machines.iter().filter(|(_, machine)| machine.is_down).map(|(key, _)| key)
    }

    /// The schedule that replaces this one. Machines that are down must stay in it.
    pub(super) fn replaced(&self, new: v1::maintenance::Schedule) -> Result<Schedule, String> {
        let down = self.down_machines();
        let new = Schedule::new(new.windows, &down)?;
        match down.iter().find(|id| new.get(&MachineKey::of(id)).is_none()) {
            Some(id) => Err(error_about(id, "is deactivated and cannot be removed from the schedule")),
            None => Ok(new),
        }
    }

    /// The schedule with these machines down. `is_known` decides about the error for a machine outside of it.
    pub(super) fn with_down(
        &self,
        ids: &[v1::MachineId],
        is_known: impl Fn(&MachineKey) -> bool,
    ) -> Result<Schedule, String> {
        let keys = self.require(ids, false, is_known)?;
        let mut new = self.clone();
        new.machines.iter_mut().for_each(|(key, machine)| machine.is_down |= keys.contains(key));
        Ok(new)
    }

    /// The schedule without these machines, which must be down.
    pub(super) fn with_up(
        &self,
        ids: &[v1::MachineId],
        is_known: impl Fn(&MachineKey) -> bool,
    ) -> Result<Schedule, String> {
        let keys = self.require(ids, true, is_known)?;
        let mut new = self.clone();
        new.machines.retain(|key, _| !keys.contains(key));
        for window in &mut new.windows {
            window.machine_ids.retain(|id| !keys.contains(&MachineKey::of(id)));
        }
        new.windows.retain(|window| !window.machine_ids.is_empty());
        Ok(new)
    }

    /// Validates a list of machines, all of which must be scheduled and in the mode that `is_down` gives.
    fn require(
        &self,
        ids: &[v1::MachineId],
        is_down: bool,
        is_known: impl Fn(&MachineKey) -> bool,
    ) -> Result<BTreeSet<MachineKey>, String> {
        if ids.is_empty() {
            return Err("List of machines is empty".to_owned());
        }

        let mut keys = BTreeSet::new();
        for id in ids {
            if !keys.insert(checked_key(id)?) {
                return Err(error_about(id, TWICE));
            }
        }

        for id in ids {
            let key = MachineKey::of(id);
            match self.get(&key) {
                Some(machine) if machine.is_down == is_down => {}
                None if !is_known(&key) => {
                    return Err(error_about(id, "is not part of a maintenance schedule"));
                }
                _ if is_down => return Err(error_about(id, "is not in DOWN mode and cannot be brought up")),
                _ => return Err(error_about(id, "is not in DRAINING mode and cannot be brought down")),
            }
        }
        Ok(keys)
    }
}

const TWICE: &str = "appears more than once in the schedule";

/// The key of a machine that has a hostname or an IP address. The address must be IPv4.
fn checked_key(id: &v1::MachineId) -> Result<MachineKey, String> {
    if id.hostname().is_empty() && id.ip().is_empty() {
        return Err("Both 'hostname' and 'ip' for a machine are empty".to_owned());
    }
    if !id.ip().is_empty() && id.ip().parse::<Ipv4Addr>().is_err() {
        return Err(format!("Failed to parse IPv4: {}", id.ip()));
    }
    Ok(MachineKey::of(id))
}

fn error_about(id: &v1::MachineId, problem: &str) -> String {
    format!("Machine '{}' {problem}", wire::json::to_string(id))
}
