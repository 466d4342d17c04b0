//! Faults, and their repair.

use std::time::Duration;

use integration::eventually::assert_stays;
use integration::leftovers::processes_with;
use integration::{Host, OrFail, eventually, within};
use rustix::process::{Pid, Signal, kill_process};

use super::Run;
use super::cluster::{MASTER_PORT, WORKERS, kill_service};
use super::plan::Target;
use super::workloads::{App, find_instance, scan};
use crate::server::site::CHANGE_TIMEOUT;

/// Less than the master needs to mark an agent unreachable.
const SHORT_PARTITION: Duration = Duration::from_secs(2);

pub fn kill_task(task: &str) {
    let variable = format!("MESOS_TASK_ID={task}");
    let processes = processes_with(&variable);
    assert!(!processes.is_empty(), "no process has {variable}");

    for (pid, _) in processes {
        // It may have exited with another process of its container.
        let _ = kill_process(i32::try_from(pid).ok().and_then(Pid::from_raw).or_fail("a pid"), Signal::KILL);
    }
    eventually("the instance has exited", || processes_with(&variable).is_empty().then_some(()));
}

impl Run {
    pub fn agent_of(&self, target: Target) -> usize {
        let host_of = |app| find_instance(&self.system, app).agent;
        match target {
            Target::HostOf(app) => host_of(app),
            Target::Stateless => {
                let stateful = App::STATEFUL.map(host_of);
                let busy = scan(&self.system).into_iter().map(|instance| instance.agent);
                busy.chain(0..WORKERS).find(|agent| !stateful.contains(agent)).or_fail("a stateless worker")
            }
        }
    }

    /// No instance may notice.
    pub fn restart_server(&mut self) {
        let tasks = self.reachable_tasks(&App::ALL);
        self.kill_server();
        self.converge();
        assert_eq!(
            self.reachable_tasks(&App::ALL),
            tasks,
            "the restart of the server has replaced instances"
        );
    }

    pub fn kill_server(&mut self) {
        kill_service(&self.system.server);
        self.system.start_server();
    }

    pub fn kill_agent(&mut self, agent: usize) {
        kill_service(&self.system.agents[agent]);
        self.system.start_agent(agent, "tepui agent");
    }

    pub fn kill_instance(&self, app: App) {
        kill_task(&find_instance(&self.system, app).identity.task);
    }

    pub fn isolate(&self, agent: usize) {
        let mut others: Vec<Host> = self.system.agents.iter().map(|host| host.network.clone()).collect();
        let isolated = others.remove(agent);
        others.push(self.system.server.network.clone());
        self.system.site.network.partition(&[isolated], &others);
    }

    pub fn partition_briefly(&self, agent: usize) {
        self.isolate(agent);
        assert_stays(SHORT_PARTITION, "the agent is registered", || {
            self.system
                .registered_agents()
                .is_ok_and(|agents| agents.contains_key(&self.system.hostnames[agent]))
        });
        self.system.site.network.heal();
    }

    /// Cuts all agents off from the master. Clients still reach every instance.
    pub fn partition_master(&mut self) {
        let host = self.system.server.network.clone();
        host.shell(&format!(
            "nft 'add table ip master; add chain ip master input {{ type filter hook input priority 0; }}; \
             add chain ip master output {{ type filter hook output priority 0; }}; \
             add rule ip master input iifname eth0 tcp dport {MASTER_PORT} drop; \
             add rule ip master output oifname eth0 tcp sport {MASTER_PORT} drop'"
        ));
        within(CHANGE_TIMEOUT, "all agents are marked unreachable", || {
            self.system.registered_agents().ok()?.is_empty().then_some(())
        });
        self.expected.is_master_isolated = true;
        self.converge();
        host.shell("nft delete table ip master");
        self.expected.is_master_isolated = false;
    }
}
