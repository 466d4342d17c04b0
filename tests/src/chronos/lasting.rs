//! Seeds in which some faults never heal. The other faults end, while the client keeps changing jobs, and Chronos, the
//! master and the remaining agents restart now and then. `progress` has the checks.

use std::collections::BTreeMap;
use std::time::Duration;

use ::chronos::logic::Spec;
use master::logic::MaintenanceAction;
use wire::v1;

use super::Simulation;
use super::cluster::HOSTS;
use super::progress::Progress;
use crate::framework::simulation::Simulation as _;

/// The only host on which the jobs with a constraint run.
pub(super) const PINNED_HOST: usize = 0;
/// Time between two checks, and between two chances of a fault.
const INTERVAL: Duration = Duration::from_secs(10);
const WORKING_INTERVALS: u64 = 120;
/// Enough for the longest deadline of `progress`.
const CALM_INTERVALS: u64 = 110;
/// Maximum number of hosts with a lasting fault.
const MAX_FAULTS: usize = HOSTS - 2;
/// Longer than any simulation.
const FOREVER: Duration = Duration::from_secs(86_400);
/// Longest time until a killed agent starts again.
const AGENT_RESTART: Duration = Duration::from_secs(150);

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum LastingFault {
    /// The host's containers have ended, and its agent never connects again.
    Dead,
    /// The agent never connects again, and its containers keep running.
    Silent,
    Deactivated,
    Draining,
}

#[derive(Default)]
pub(super) struct Lasting {
    /// Whether this seed has lasting faults.
    pub is_enabled: bool,
    /// Whether the client changes jobs, although the other faults have ended.
    pub is_working: bool,
    faults: BTreeMap<usize, LastingFault>,
    pub progress: Progress,
}

impl Lasting {
    pub(super) fn has_fault(&self, host: usize) -> bool {
        self.faults.contains_key(&host)
    }

    /// Whether no master will hear of a host again.
    pub(super) fn is_lost(&self, host: usize) -> bool {
        matches!(self.faults.get(&host), Some(LastingFault::Dead | LastingFault::Silent))
    }

    /// Whether a job's constraint leaves it no host.
    pub(super) fn is_stranded(&self, spec: &Spec) -> bool {
        !spec.task.constraints.is_empty() && self.has_fault(PINNED_HOST)
    }
}

impl Simulation {
    pub(super) fn with_lasting_faults(mut self) -> Simulation {
        self.lasting.is_enabled = true;
        self.lasting.is_working = true;
        self
    }

    /// Runs with all faults, then with the lasting ones and restarts, and then with the lasting ones alone.
    pub(super) fn run_with_lasting_faults(&mut self) -> Result<(), String> {
        for _ in 0..6 + self.below(30) {
            self.add_lasting_fault();
            self.run_interval()?;
        }

        self.end_faults();
        self.expect_recovery(AGENT_RESTART);
        for _ in 0..WORKING_INTERVALS {
            self.add_lasting_fault();
            self.disturb();
            self.run_interval()?;
        }

        self.lasting.is_working = false;
        (0..CALM_INTERVALS).try_for_each(|_| self.run_interval())
    }

    fn run_interval(&mut self) -> Result<(), String> {
        self.keep_faults();
        self.run_for(INTERVAL)?;
        self.check_progress(INTERVAL)
    }

    /// A random host that runs a task and has no lasting fault.
    fn busy_host(&mut self) -> Option<usize> {
        let is_busy = |host: &usize| self.world.agents[*host].host.running_containers().next().is_some();
        let hosts: Vec<usize> =
            (0..HOSTS).filter(is_busy).filter(|host| !self.lasting.has_fault(*host)).collect();
        if hosts.is_empty() { None } else { Some(self.one_of(&hosts)) }
    }

    /// Sometimes gives another host a lasting fault.
    fn add_lasting_fault(&mut self) {
        let chance = if self.lasting.faults.is_empty() { 10 } else { 4 };
        if self.lasting.faults.len() == MAX_FAULTS || !self.percent(chance) {
            return;
        }
        let host = if self.percent(20) { Some(PINNED_HOST) } else { self.busy_host() };
        let Some(host) = host.filter(|host| !self.lasting.has_fault(*host)) else { return };

        let faults =
            [LastingFault::Dead, LastingFault::Silent, LastingFault::Deactivated, LastingFault::Draining];
        let fault = self.one_of(&faults);
        self.log(|| format!("host {host} is {fault:?} from now on"));
        self.lasting.faults.insert(host, fault);

        if fault == LastingFault::Dead {
            self.world.reboot_host(host);
        }
        if self.lasting.is_lost(host) {
            self.world.break_links(host);
        }
    }

    /// Renews the faults, since the end of the other faults heals partitions, and an operator's call may be lost.
    fn keep_faults(&mut self) {
        for (host, fault) in self.lasting.faults.clone() {
            if self.lasting.is_lost(host) {
                self.world.agents[host].partitioned_until = self.world.now + FOREVER;
                continue;
            }

            let agent = self.world.agents[host].state.as_ref().and_then(|state| state.view().agent);
            let (Some(agent), Some(master)) = (agent, self.world.leader()) else { continue };
            if master.state.agents.get(&agent).is_none_or(|row| row.deactivation.is_some()) {
                continue;
            }

            let action = if fault == LastingFault::Draining {
                let moves_first = self.percent(50);
                MaintenanceAction::Drain { agent, config: v1::DrainConfig::default(), moves_first }
            } else {
                MaintenanceAction::Deactivate(agent)
            };
            self.world.call_about_maintenance(action);
        }
    }

    /// Sometimes restarts Chronos, the master or a remaining agent, or cuts that agent off for a while.
    fn disturb(&mut self) {
        match self.below(100) {
            0 => {
                self.log(|| "chronos restarts".to_owned());
                self.end_process(self.store.epoch);
                self.expect_recovery(Duration::ZERO);
            }
            1 => {
                self.world.kill_leader();
                self.expect_recovery(Duration::ZERO);
            }
            2 => self.disturb_host(),
            _ => {}
        }
    }

    fn disturb_host(&mut self) {
        let Some(host) = self.busy_host() else { return };

        if self.world.agents[host].state.is_some() && self.percent(30) {
            self.world.crash_agent(host);
            self.expect_recovery(AGENT_RESTART);
        } else {
            self.cut_off(host);
        }
    }

    /// Returns the length of the pull of a large image, during which its agent may be unreachable for a while.
    pub(super) fn begin_slow_pull(&mut self, host: usize) -> Duration {
        if !self.lasting.has_fault(host) && self.percent(50) {
            self.cut_off(host);
        }
        Duration::from_secs(300 + self.below(600))
    }

    fn cut_off(&mut self, host: usize) {
        let length = self.world.within(120);
        self.log(|| format!("agent {host} is cut off for {length:?}"));
        self.world.agents[host].partitioned_until = self.world.now + length;
        self.world.break_links(host);
        self.expect_recovery(length);
    }

    /// Postpones the deadlines until a fault of this length has ended.
    fn expect_recovery(&mut self, length: Duration) {
        self.checks.repaired = self.checks.repaired.max(self.world.now + length);
    }
}
