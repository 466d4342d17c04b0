//! Faults, and their repair.

use std::net::Ipv4Addr;
use std::time::Duration;

use integration::eventually::assert_stays;
use integration::leftovers::processes_with;
use integration::{Host, OrFail, eventually, within};
use rustix::process::{Pid, Signal, kill_process};

use super::Run;
use super::cluster::{ADD_DEFAULT_ROUTE, MASTER_PORT, WORKERS, hostname, kill_service, wait_for_exit};
use super::plan::Target;
use super::workloads::{App, find_instance};
use crate::server::site::CHANGE_TIMEOUT;

/// Less than the master needs to mark an agent unreachable.
const SHORT_PARTITION: Duration = Duration::from_secs(2);
/// Distance of a new address from the highest one. It skips the site's spare hosts.
const ADDRESS_STEP: u32 = 3;

impl Run {
    pub fn agent_of(&self, target: Target) -> usize {
        let host_of = |app| find_instance(&self.system, app).agent;
        match target {
            Target::HostOf(app) => host_of(app),
            Target::Stateless => {
                let stateful = App::STATEFUL.map(host_of);
                (0..WORKERS).find(|agent| !stateful.contains(agent)).or_fail("a stateless worker")
            }
        }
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
        let mut others: Vec<Host> = self.system.agents.iter().map(|host| host.network.clone()).collect();
        let isolated = others.remove(agent);
        others.push(self.system.server.network.clone());
        self.system.site.network.partition(&[isolated], &others);
    }

    pub fn partition_briefly(&self, agent: usize) {
        self.isolate(agent);
        assert_stays(SHORT_PARTITION, "the agent is registered", || {
            self.system.registered_agents().is_ok_and(|agents| agents.contains_key(&hostname(agent)))
        });
        self.system.site.network.heal();
    }

    pub fn partition_until_unreachable(&mut self, agent: usize) {
        self.isolate(agent);
        within(CHANGE_TIMEOUT, "the agent is marked unreachable", || {
            self.system.registered_agents().ok()?.keys().all(|name| *name != hostname(agent)).then_some(())
        });
        self.expected.isolated = Some(agent);
        self.converge();
        self.system.site.network.heal();
        self.expected.isolated = None;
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

    /// Lets a removed agent rejoin with its old volumes, and then restarts and kills the stateful apps.
    pub fn remove_and_rejoin(&mut self, agent: usize) {
        self.remove(agent);
        if self.expected.waiting.is_none() {
            // The hard case: Marathon first sees the old volume in the offers that the next restart asks for.
            self.wait_until_offers_are_suppressed();
        }
        self.rejoin(agent);
        for disturb in [Run::restart, Run::kill_instance, Run::restart] {
            self.converge();
            App::STATEFUL.into_iter().for_each(|app| disturb(self, app));
        }
    }

    /// Removes an agent by force.
    ///
    /// The database waits for its named volume. A persistent volume is given up, so the archive starts on an empty one.
    /// From then on it must never return to the old one, whose lines stay on that host.
    fn remove(&mut self, agent: usize) {
        if self.agent_of(Target::HostOf(App::Archive)) == agent {
            self.expected.give_up_volume(App::Archive);
        }
        if self.agent_of(Target::HostOf(App::Database)) == agent {
            self.expected.waiting = Some(App::Database);
        }
        self.system.admin().run(&format!("tepui agents remove {} --force", hostname(agent)));
        wait_for_exit(&self.system.agents[agent]);
        self.expected.removed = Some(agent);
        self.converge();
    }

    fn wait_until_offers_are_suppressed(&self) {
        eventually("Marathon suppresses offers", || {
            let metrics = self.system.get_json("/mesos/metrics/snapshot").ok()?;
            let is_flag = |key: &str| key.contains("/marathon/") && key.ends_with("/roles/shop/suppressed");
            let (_, suppressed) = metrics.as_object()?.iter().find(|(key, _)| is_flag(key))?;
            (suppressed.as_f64() == Some(1.0)).then_some(())
        });
    }

    /// Gives a host an unused address, as DHCP might. A joined agent's id is tied to its address, so it joins as a new one.
    pub fn change_address(&mut self, agent: usize) {
        let highest = self.system.agents.iter().map(|host| host.network.ip).max().or_fail("a host");
        self.remove(agent);
        let host = &mut self.system.agents[agent].network;
        host.ip = Ipv4Addr::from_bits(highest.to_bits() + ADDRESS_STEP);
        host.shell(&format!(
            "ip -4 address flush dev eth0; ip address add {}/24 dev eth0; {ADD_DEFAULT_ROUTE}",
            host.ip
        ));
        self.rejoin(agent);
    }

    /// Joins with a new token, and keeps all of the work directory but the host's identity.
    fn rejoin(&mut self, agent: usize) {
        self.system.agents[agent]
            .run("cd /var/lib/tepui/agent && rm -rf cluster.json tls meta/slaves/latest");
        self.system.start_agent(agent, &self.system.site.join_command("agent"));
        self.expected.removed = None;
        self.expected.waiting = None;
    }
}
