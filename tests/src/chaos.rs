//! Creates the simulated cluster, injects faults, and checks its final state.

use std::time::Duration;

use master::logic::{CallId, Event, OperatorAction};
use model::AgentId;
use wire::v1::framework_info::capability::Type as Capability;

use crate::agent_node::AgentNode;
use crate::faults::Fault;
use crate::messages::framework_info;
use crate::network::Peer;
use crate::scheduler::Scheduler;
use crate::world::{SimEvent, World};

impl World {
    /// Adds a few agents and schedulers, chosen by the seed.
    pub fn populate(&mut self) {
        let agents = 2 + self.pick(3);
        for index in 0..agents {
            let total = [
                "cpus:4;mem:2048;disk:1000;ports:[31000-31099]",
                "cpus:2;mem:1024",
                "cpus:8;mem:4096;disk:9000",
            ];
            let total = total[self.pick(3)];
            let growing = self.percent(50);
            self.agents.push(AgentNode::new(index, total, growing));
            let pause = self.within(20);
            self.after(pause, SimEvent::AgentStarts(index));
        }
        let capabilities = [Capability::PartitionAware, Capability::TaskKillingState];
        for name in ["a", "b"] {
            let mut info = framework_info(name, &capabilities);
            info.failover_timeout = Some(1e6);
            if name == "b" {
                crate::maintenance::add_label(&mut info);
            }
            self.schedulers.push(Scheduler::new(info));
        }
        let mut plain = framework_info("plain", &[]);
        plain.failover_timeout = Some([30.0, 1e6][self.pick(2)]);
        self.schedulers.push(Scheduler::new(plain));
        let mut forgetful = framework_info("forgetful", &[Capability::PartitionAware]);
        forgetful.checkpoint = None;
        forgetful.failover_timeout = [None, Some(1e6)][self.pick(2)];
        self.schedulers.push(Scheduler::new(forgetful));
        let mut bare = framework_info("bare", &[]);
        bare.checkpoint = None;
        bare.failover_timeout = [Some(20.0), Some(1e6)][self.pick(2)];
        self.schedulers.push(Scheduler::new(bare));
        let mut pods = framework_info("pods", &capabilities);
        pods.failover_timeout = Some([30.0, 1e6][self.pick(2)]);
        self.schedulers.push(Scheduler::with_executors(pods));
        let mut programs = framework_info("programs", &capabilities);
        programs.failover_timeout = Some(1e6);
        programs.checkpoint = [Some(true), None][self.pick(2)];
        self.schedulers.push(Scheduler::with_executors(programs));
        for index in 0..self.schedulers.len() {
            let pause = self.within(20);
            self.subscribe(index, pause);
            self.after(pause, SimEvent::SchedulerTick(index));
        }
        let pause = self.within(5);
        self.after(pause, SimEvent::Elected);
        self.after(Duration::from_secs(20), SimEvent::Chaos);
        self.chaotic = true;
    }

    pub(crate) fn chaos(&mut self) {
        self.compare_hosts();
        if !self.chaotic {
            return;
        }
        let pause = self.within(60);
        self.after(pause, SimEvent::Chaos);
        self.change_networks();
        self.change_maintenance();
        let agent = self.pick(self.agents.len());
        let scheduler = self.pick(self.schedulers.len());
        match self.random.below(100) {
            0..12 => self.break_links(agent),
            12..22 => self.break_storage(agent),
            22..38 => self.partition_agent(agent),
            38..42 => self.reboot_host(agent),
            42..58 if self.agents[agent].state.is_some() => self.crash_agent(agent),
            58..70 if self.multi_master.is_some() => self.partition_clients(),
            58..70 => self.kill_leader(),
            70..80 => self.break_streams(scheduler),
            80..85 => self.flap(scheduler),
            85..95 => {
                let pause = self.within(3);
                self.subscribe(scheduler, pause);
            }
            95 => self.wipe(agent),
            96 => self.leave(agent),
            97 => self.mark_gone(agent),
            _ => {}
        }
    }

    pub(crate) fn break_links(&mut self, agent: usize) {
        for id in
            self.network.open_connections(|peer| matches!(peer, Peer::Agent(index, _) if index == agent))
        {
            self.break_connection(id);
        }
    }

    /// Disconnects a scheduler repeatedly within its failover timeout.
    fn flap(&mut self, scheduler: usize) {
        for _ in 0..4 {
            let pause = self.within(50);
            self.after(pause, SimEvent::StreamsBreak(scheduler));
        }
    }

    pub(crate) fn break_streams(&mut self, scheduler: usize) {
        for id in self
            .network
            .open_connections(|peer| matches!(peer, Peer::Scheduler(index, _) if index == scheduler))
        {
            self.break_connection(id);
        }
    }

    /// Partitions an agent from the master for a while.
    pub(crate) fn partition_agent(&mut self, agent: usize) {
        let limit = if self.percent(30) { 900 } else { 60 };
        let length = self.within(limit);
        self.faults.add(Fault::AgentPartitioned);
        self.note(|| format!("agent {agent} is cut off for {length:?}"));
        self.agents[agent].partitioned_until = self.now + length;
        self.break_links(agent);
    }

    /// Wipes the disk of a host. The next agent at its address registers as a new one.
    pub(crate) fn wipe(&mut self, agent: usize) {
        self.faults.add(Fault::HostWiped);
        self.note(|| format!("host {agent} is wiped"));
        self.lose_containers(agent);
        self.agents[agent].host.wipe();
        if self.agents[agent].state.is_some() {
            self.crash_agent(agent);
            self.agents[agent].host.wipe();
        }
    }

    /// Reboots a host: all that runs on it ends, and its disk stays.
    pub(crate) fn reboot_host(&mut self, agent: usize) {
        self.faults.add(Fault::HostRebooted);
        self.note(|| format!("host {agent} is rebooted"));
        self.lose_containers(agent);
        self.agents[agent].host.reboot();
        if self.agents[agent].state.is_some() {
            self.crash_agent(agent);
        }
    }

    /// An operator shuts an agent down for good (SIGUSR1).
    fn leave(&mut self, agent: usize) {
        self.faults.add(Fault::AgentShutDown);
        self.agents[agent].leaving = true;
        self.step_agent(agent, agent::logic::Event::ShutdownRequested);
    }

    fn mark_gone(&mut self, agent: usize) {
        let Some(state) = &self.agents[agent].state else { return };
        if let Some(agent) = state.view().agent {
            self.faults.add(Fault::AgentMarkedGone);
            self.mark_agent_gone(agent);
        }
    }

    /// Ends all faults, lets the cluster catch up and schedulers kill their tasks, and waits until nothing is left.
    pub fn finish(&mut self) -> Result<(), String> {
        self.chaotic = false;
        self.end_election_faults();
        let now = self.now;
        for agent in &mut self.agents {
            (agent.partitioned_until, agent.disk_slow_until) = (now, now);
        }
        self.check_ledgers()?;
        self.check_progress()?;
        for index in 0..self.schedulers.len() {
            self.schedulers[index].ending = true;
        }
        // Updates are repeated after ten minutes at the latest, and lost agents are noticed after about as long.
        let mut rounds = 60;
        loop {
            let until = self.now + Duration::from_secs(60);
            self.run(until)?;
            self.compare_hosts();
            self.tear_down_orphans();
            self.end_maintenance();
            self.mark_lost_agents_gone();
            rounds -= 1;
            match self.check_final_state() {
                Err(why) if rounds == 0 => return Err(why),
                Err(_) => {}
                Ok(()) => return Ok(()),
            }
        }
    }

    /// Mesos: frameworks that only agents have reported stay until an operator tears them down.
    fn tear_down_orphans(&mut self) {
        let Some(master) = self.leader() else { return };
        let orphans: Vec<_> = master
            .state
            .frameworks
            .values()
            .filter(|row| row.recovered && self.schedulers.iter().all(|s| s.id.as_ref() != Some(&row.id)))
            .map(|row| row.id.clone())
            .collect();
        for framework in orphans {
            self.note(|| format!("operator: framework {framework} is torn down"));
            self.last_call += 1;
            let action = OperatorAction::Teardown { framework };
            self.pass_to_leader(Event::Operator {
                call: CallId(self.last_call),
                caller: Default::default(),
                action,
            });
        }
    }

    /// An operator marks agents as gone whose hosts came back as other agents.
    pub(crate) fn mark_lost_agents_gone(&mut self) {
        let Some(master) = self.leader() else { return };
        let known = |id: &AgentId| {
            let hosts = self.agents.iter().filter_map(|node| node.state.as_ref()?.view().agent);
            hosts.into_iter().any(|agent| agent == *id)
        };
        let lost: Vec<_> =
            master.state.agents.unreachable().keys().filter(|id| !known(id)).cloned().collect();
        lost.into_iter().for_each(|agent| self.mark_agent_gone(agent));
    }

    pub(crate) fn mark_agent_gone(&mut self, agent: AgentId) {
        if let Some(instance) = self.leading() {
            let event = self.mark_gone_event(instance, agent);
            self.pass_to_master(instance, event);
        }
    }

    /// An operator's call to a master to mark an agent gone.
    pub(crate) fn mark_gone_event(&mut self, instance: u64, agent: AgentId) -> Event {
        self.note(|| format!("operator to master {instance}: agent {agent} is gone"));
        self.last_call += 1;
        let call = CallId(self.last_call);
        let gone_calls = self.masters.get_mut(&instance).map(|master| &mut master.gone_calls);
        gone_calls.into_iter().for_each(|gone_calls| drop(gone_calls.insert(call, agent.clone())));
        let action = OperatorAction::MarkAgentGone { agent };
        Event::Operator { call, caller: Default::default(), action }
    }

    /// Checks the final state: all agents are registered, and no task is left.
    fn check_final_state(&self) -> Result<(), String> {
        self.check_election()?;
        let master = &self.leader().ok_or("there is no master")?.state;
        for (index, agent) in self.agents.iter().enumerate() {
            let view = agent.state.as_ref().ok_or(format!("agent {index} does not run"))?.view();
            if !view.registered {
                return Err(format!("agent {index} is not registered"));
            }
            if let Some((framework, left)) = view.frameworks.iter().find(|(_, f)| !f.executors.is_empty()) {
                return Err(format!("agent {index} still has {:?} of {framework}", left.executors.keys()));
            }
            if let Some(container) = agent.host.containers.values().next() {
                return Err(format!("host {index} still has {container:?}"));
            }
            if let Some(run) = agent.host.open_run() {
                return Err(format!("the disk of host {index} still has {run:?}"));
            }
            if let Some(instance) = agent.virtual_ports.instances().first() {
                return Err(format!("host {index} still has {instance}"));
            }
        }
        self.check_final_resources(master)?;
        if let Some(agent) = master.agents.values().find(|agent| agent.deactivation.is_some()) {
            return Err(format!("agent {} is still {:?}", agent.facts.id, agent.deactivation));
        }
        if let Some((executor, _)) = master.executors.iter().next() {
            return Err(format!("the master still has executor {executor:?}"));
        }
        if let Some(task) = master.tasks.values().chain(master.tasks.unreachable().values()).next() {
            return Err(format!("the master still has {task:?}"));
        }
        if let Some((name, network)) =
            master.networks.table.iter().find(|(_, network)| !network.agents.is_empty())
        {
            return Err(format!("network '{name}' still has {:?}", network.agents));
        }
        let agents: Vec<AgentId> = master.agents.keys().cloned().collect();
        for (index, scheduler) in self.schedulers.iter().enumerate() {
            for (id, known) in scheduler.open() {
                // The host came back as another agent, so the task's end will never be reported.
                let is_end_unknown =
                    known.last == Some(model::TaskState::Unknown) && !agents.contains(&known.agent);
                if !is_end_unknown {
                    return Err(format!("scheduler {index} has received no end of {id}: {known:?}"));
                }
            }
        }
        Ok(())
    }
}
