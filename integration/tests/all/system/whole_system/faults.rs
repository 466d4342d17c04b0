//! Faults, and their repair.

use std::fs;
use std::net::Ipv4Addr;
use std::thread;
use std::time::Duration;

use integration::client::post;
use integration::leftovers::processes_with;
use integration::{OrFail, eventually};
use rustix::process::{Pid, Signal, kill_process};
use serde_json::json;

use super::Run;
use super::cluster::{ADD_DEFAULT_ROUTE, MASTER_PORT, WORKERS, hostname};
use super::plan::Target;
use super::workloads::{App, find_instance};

/// Less than the master needs to mark an agent unreachable.
const SHORT_PARTITION: Duration = Duration::from_secs(2);

impl Run {
    pub fn agent_of(&self, target: Target) -> usize {
        (find_instance(&self.system, App::Database).agent + target as usize) % WORKERS
    }

    pub fn kill_master(&mut self) {
        self.system.master.kill_master();
        self.system.master.start_master();
    }

    pub fn kill_marathon(&mut self) {
        self.system.marathon.kill();
        self.system.resume_marathon();
    }

    pub fn kill_agent(&mut self, agent: usize) {
        self.system.agents[agent].kill_agent();
        self.system.agents[agent].start_agent();
    }

    pub fn kill_instance(&self, app: App) {
        let variable = format!("MESOS_TASK_ID={}", find_instance(&self.system, app).identity.task);
        let processes = processes_with(&variable);
        assert!(!processes.is_empty(), "no process has {variable}");
        for (pid, _) in processes {
            // It may have exited with another process of its container.
            let _ =
                kill_process(i32::try_from(pid).ok().and_then(Pid::from_raw).or_fail("a pid"), Signal::KILL);
        }
        eventually("the instance has exited", || processes_with(&variable).is_empty().then_some(()));
    }

    fn isolate(&self, agent: usize) {
        let mut others = self.system.hosts.clone();
        let isolated = others.remove(agent);
        others.push(self.system.network.host(0));
        self.system.network.partition(&[isolated], &others);
    }

    pub fn partition_briefly(&self, agent: usize) {
        self.isolate(agent);
        thread::park_timeout(SHORT_PARTITION);
        self.system.network.heal();
    }

    pub fn partition_until_unreachable(&mut self, agent: usize) {
        self.isolate(agent);
        eventually("the agent is marked unreachable", || {
            self.system.registered_agents().iter().all(|(name, _)| *name != hostname(agent)).then_some(())
        });
        self.expected.isolated = Some(agent);
        self.converge();
        self.system.network.heal();
        self.expected.isolated = None;
    }

    /// Cuts all agents off from the master. Clients still reach every instance.
    pub fn partition_master(&mut self) {
        let host = self.system.network.host(0);
        host.shell(&format!(
            "nft 'add table ip master; add chain ip master input {{ type filter hook input priority 0; }}; \
             add chain ip master output {{ type filter hook output priority 0; }}; \
             add rule ip master input iifname eth0 tcp dport {MASTER_PORT} drop; \
             add rule ip master output oifname eth0 tcp sport {MASTER_PORT} drop'"
        ));
        eventually("all agents are marked unreachable", || {
            self.system.registered_agents().is_empty().then_some(())
        });
        self.expected.is_master_isolated = true;
        self.converge();
        host.shell("nft delete table ip master");
        self.expected.is_master_isolated = false;
    }

    /// Marks an agent gone, lets its host rejoin with its old volumes, and then restarts and kills the database.
    ///
    /// With this the operator gives up the agent's volume, so the database starts on an empty one. From then on it must
    /// never return to the old one, whose lines stay on that host.
    pub fn mark_gone_and_rejoin(&mut self, agent: usize) {
        if find_instance(&self.system, App::Database).agent == agent {
            self.expected.given_up_volumes.extend(self.expected.volume.take());
        }
        let id = self.system.agents[agent].agent_state("/state")["id"].take();
        let call = json!({"type": "MARK_AGENT_GONE", "mark_agent_gone": {"agent_id": {"value": id}}});
        post(self.system.master.master(), "/api/v1", &call).expect(200);
        self.system.agents[agent].agent_process().wait();
        self.expected.gone = Some(agent);
        self.converge();

        // The hard case: Marathon first sees the old volume in the offers that the next restart asks for.
        eventually("Marathon suppresses offers", || {
            let metrics = self.system.master.state("/metrics/snapshot");
            let (_, suppressed) =
                metrics.as_object()?.iter().find(|(key, _)| key.ends_with("/roles/shop/suppressed"))?;
            (suppressed.as_f64() == Some(1.0)).then_some(())
        });
        let latest = self.system.agents[agent].work_dir().join("meta/slaves/latest");
        fs::remove_file(latest).or_fail("removing the agent's id");
        self.system.agents[agent].start_agent();
        self.expected.gone = None;
        self.converge();
        self.restart_database();
        self.converge();
        self.kill_instance(App::Database);
        self.converge();
        self.restart_database();
    }

    /// Gives a host an unused address, as DHCP might, and restarts its agent there.
    pub fn change_address(&mut self, agent: usize) {
        let highest = self.system.hosts.iter().map(|host| host.ip).max().or_fail("a host");
        let host = &mut self.system.hosts[agent];
        host.ip = Ipv4Addr::from_bits(highest.to_bits() + 1);
        let process = &mut self.system.agents[agent];
        process.kill_agent();
        host.shell(&format!(
            "ip -4 address flush dev eth0; ip address add {}/24 dev eth0; {ADD_DEFAULT_ROUTE}",
            host.ip
        ));
        process.options().host = Some(host.clone());
        process.start_agent();
    }
}
