//! Faults of a host that last for several steps, and their repair.

use integration::{eventually, within};

use super::Run;
use super::cluster::kill_service;
use super::faults::kill_task;
use super::plan::Fault;
use super::workloads::{App, scan};
use crate::server::site::CHANGE_TIMEOUT;

impl Run {
    pub fn begin_fault(&mut self, fault: Fault, agent: usize) {
        let name = self.system.hostnames[agent].clone();
        match fault {
            Fault::Dead => {
                self.isolate(agent);
                kill_service(&self.system.agents[agent]);
                for instance in scan(&self.system).iter().filter(|instance| instance.agent == agent) {
                    kill_task(&instance.identity.task);
                }
            }
            Fault::Silent => self.isolate(agent),
            Fault::Deactivated => _ = self.system.admin().run(&format!("tepui agents deactivate {name}")),
            Fault::Drained => _ = self.system.admin().run(&format!("tepui agents drain {name}")),
        }
        self.expected.fault = Some((fault, agent));

        if self.expected.isolated().is_some() {
            within(CHANGE_TIMEOUT, "the agent is marked unreachable", || {
                (!self.system.registered_agents().ok()?.contains_key(&name)).then_some(())
            });
        }
    }

    pub fn repair_fault(&mut self) {
        let Some((fault, agent)) = self.expected.fault.take() else { return };
        match fault {
            Fault::Dead => {
                self.system.site.network.heal();
                self.system.start_agent(agent, "tepui agent");
            }
            Fault::Silent => self.system.site.network.heal(),
            Fault::Deactivated | Fault::Drained => {
                let reactivate = format!("tepui agents reactivate {}", self.system.hostnames[agent]);
                self.system.site.wait_for(&reactivate, |output| output.code == 0);
            }
        }
    }

    /// Kills all instances of an app that aren't cut off, so also those that have moved.
    pub fn crash(&self, app: App) {
        let tasks = self.reachable_tasks(&[app]);
        assert!(!tasks.is_empty(), "{} has no instance", app.id());
        tasks.iter().for_each(|task| kill_task(task));
    }

    /// Both commands must succeed, since no instance with data is cut off.
    pub fn stop_and_start(&self) {
        self.system.member.run("tepui compose -p shop stop");
        eventually("the stack has stopped", || {
            self.reachable_tasks(&[App::Web, App::Database]).is_empty().then_some(())
        });
        self.system.member.run("tepui compose -p shop start");
    }

    /// The tasks of these apps on the hosts that aren't cut off, sorted.
    pub fn reachable_tasks(&self, apps: &[App]) -> Vec<String> {
        let mut instances = scan(&self.system);
        instances.retain(|instance| {
            apps.contains(&instance.identity.app) && Some(instance.agent) != self.expected.isolated()
        });

        let mut tasks: Vec<String> = instances.into_iter().map(|instance| instance.identity.task).collect();
        tasks.sort();
        tasks
    }
}
