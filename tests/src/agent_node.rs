//! Simulates an agent's process: runs the real logic and applies its effects to the simulated host.

use std::time::Duration;

use agent::logic::{Effect, Event, Reconfiguration, Settings, State};
use model::{Instant, Resources};
use wire::link::from_master;
use wire::v1;

use crate::clocks::Process;
use crate::custom_executor::ExecutorEvent;
use crate::faults::Fault;
use crate::host::Host;
use crate::messages::resources;
use crate::named_networks::HostNetworks;
use crate::network::Peer;
use crate::update_checker::UpdateChecker;
use crate::virtual_addresses::HostVirtualPorts;
use crate::world::{SimEvent, World};

/// A host, and its agent while that runs.
pub struct AgentNode {
    /// Index of the host.
    pub index: usize,
    /// Disk and containers, which survive the process.
    pub host: Host,
    /// The agent's real logic, while the process runs.
    pub state: Option<State>,
    /// Number of the process, raised at each start.
    pub process: u64,
    /// Time at which it started.
    started: Instant,
    /// The link to the master, as far as the agent knows.
    pub connection: Option<u64>,
    /// The host is partitioned from the master until this time.
    pub partitioned_until: Instant,
    /// Attributes that distinguish the host.
    pub attributes: Vec<v1::Attribute>,
    /// Checks that the agent delivers its status updates.
    pub update_checker: UpdateChecker,
    /// The disk refuses every write until this time.
    pub disk_broken_until: Instant,
    /// A write takes seconds until this time.
    pub disk_slow_until: Instant,
    /// All resources by the agent's flags.
    pub total: Resources,
    /// Whether the host may get more resources while the agent is down.
    growing: bool,
    tick: Option<Instant>,
    pub disk_busy_until: Instant,
    /// Whether the disk failed to store the id of this process.
    pub is_id_unsaved: bool,
    /// The highest master epoch that this process has received.
    pub last_epoch: u64,
    /// Whether the agent was ordered to end all tasks and leave.
    pub leaving: bool,
    /// Whether it leaves because its machine is down. Operators remove the id of an agent that was marked gone.
    pub is_machine_down: bool,
    /// Addresses of containers in overlay networks.
    pub networks: HostNetworks,
    /// VIPs in the host's kernel.
    pub virtual_ports: HostVirtualPorts,
}

impl AgentNode {
    /// A host that has never run an agent.
    pub fn new(index: usize, total: &str, growing: bool) -> AgentNode {
        AgentNode {
            index,
            growing,
            host: Host::default(),
            state: None,
            process: 0,
            started: Instant::ZERO,
            connection: None,
            partitioned_until: Instant::ZERO,
            attributes: Vec::new(),
            update_checker: UpdateChecker::default(),
            disk_broken_until: Instant::ZERO,
            disk_slow_until: Instant::ZERO,
            total: resources(total),
            tick: None,
            disk_busy_until: Instant::ZERO,
            is_id_unsaved: false,
            last_epoch: 0,
            leaving: false,
            is_machine_down: false,
            networks: HostNetworks::default(),
            virtual_ports: HostVirtualPorts::default(),
        }
    }

    /// All resources of the host.
    pub fn total(&self) -> Resources {
        self.total.clone()
    }

    /// All resources of the host, with the reservations and volumes on its disk.
    pub fn converted_total(&self) -> Resources {
        self.total.with_checkpointed(&self.host.resources.checkpointed).expect("they fit into the host")
    }

    fn settings(&self) -> Settings {
        let mut settings = settings(self.index, self.process, &self.total);
        settings.info.attributes.clone_from(&self.attributes);
        if self.growing {
            settings.reconfiguration = Reconfiguration::Additive;
        }
        settings
    }

    /// Forgets the agent if its first id could not be written, since the next process finds nothing that was written
    /// after it.
    fn forget_unsaved_id(&mut self) {
        if self.host.agent_id().is_none() {
            self.host.forget_agent();
        }
    }
}

/// An agent's default settings, with an address for each host.
pub fn settings(index: usize, process: u64, total: &Resources) -> Settings {
    let info = v1::AgentInfo {
        hostname: format!("host{index}"),
        port: Some(5051),
        resources: total.to_wire(),
        ..Default::default()
    };
    let number = index + 1;
    let ip = format!("10.{}.{}.{}", number >> 16, (number >> 8) & 255, number & 255);
    Settings {
        info,
        total: total.clone(),
        address: format!("{ip}:5051"),
        host_ip: ip,
        version: "1.12.0".to_owned(),
        release: String::new(),
        capabilities: ["TASK_RESOURCE_LIMITS", "AGENT_OPERATION_FEEDBACK", "AGENT_DRAINING"]
            .map(str::to_owned)
            .into(),
        incarnation: format!("{index}.{process}"),
        reconfiguration: Reconfiguration::Equal,
        has_host_id: false,
        registration_backoff: Duration::from_secs(1),
        // Mesos: 1 min. This is short enough for short simulations.
        executor_registration_timeout: Duration::from_secs(10),
        executor_reregistration_timeout: Duration::from_secs(2),
        shutdown_grace: Duration::from_secs(5),
        docker_stop_timeout: Duration::ZERO,
        last_acknowledgements: Duration::from_secs(5),
        gc_delay: Duration::from_secs(7 * 24 * 3600),
        gc_disk_headroom: 0.1,
        max_completed_frameworks: 50,
        max_completed_executors: 150,
    }
}

impl World {
    pub(crate) fn start_agent(&mut self, index: usize) {
        let (now, seed) = (self.now, self.random.next_u64());
        let node = &mut self.agents[index];
        if node.state.is_some() {
            return;
        }
        self.grow(index);
        let node = &mut self.agents[index];
        node.process += 1;
        node.started = now;
        node.tick = None;
        node.connection = None;
        node.is_id_unsaved = false;
        (node.last_epoch, node.leaving, node.is_machine_down) = (0, false, false);
        node.networks.restart();
        node.state = Some(State::new(node.settings(), seed));
        let repeated =
            std::mem::replace(&mut node.update_checker, UpdateChecker::recover(&node.host)).repeated;
        let found = node.host.recovered();
        self.repeated += repeated;
        self.note(|| format!("agent {index} starts"));
        self.step_agent(index, Event::Recovered(Box::new(found)));
    }

    /// Sometimes adds resources to a host before its agent starts again.
    fn grow(&mut self, index: usize) {
        let node = &self.agents[index];
        if !(self.chaotic && node.growing && node.process > 0 && self.percent(15)) {
            return;
        }
        let more = ["cpus:1;mem:512", "disk:100;ports:[32000-32009]", "mem:64"][self.pick(3)];
        self.agents[index].total.add(&resources(more));
        self.faults.add(Fault::ResourcesAdded);
        self.note(|| format!("host {index} has {more} more"));
    }

    /// Kills the agent's process. Only some of the pending writes reach the disk.
    pub fn crash_agent(&mut self, index: usize) {
        let now = self.now;
        let pending = self.agents[index].host.writes.len() as u64;
        let done = usize::try_from(self.random.below(pending + 1)).expect("small");
        let node = &mut self.agents[index];
        node.host.crash(now, done);
        node.forget_unsaved_id();
        self.on_agent_killed(index);
    }

    /// Whether an agent's process dies before its next effect, most often while it recovers.
    fn dies_now(&mut self, index: usize) -> bool {
        let node = &self.agents[index];
        if !self.chaotic || self.has_framework() || node.leaving {
            return false;
        }
        let is_recovering = self.now.since(node.started) < Duration::from_secs(1);
        let odds = match (is_recovering, node.host.rebooted) {
            (true, true) => 20,
            (true, false) => 100,
            (false, _) => 5_000,
        };
        self.random.below(odds) == 0
    }

    /// Ends the process, and starts it again after a while.
    fn on_agent_killed(&mut self, index: usize) {
        self.faults.add(Fault::AgentKilled);
        self.note(|| format!("agent {index} ends"));
        self.agents[index].state = None;
        self.disconnect_executors(index);
        self.lose_preparing_containers(index);
        for connection in
            self.network.open_connections(|peer| matches!(peer, Peer::Agent(i, _) if i == index))
        {
            self.break_connection(connection);
        }
        let limit = if self.percent(20) { 150 } else { 10 };
        let pause = self.within(limit);
        self.after(pause, SimEvent::AgentStarts(index));
    }

    /// Passes an event to the agent's logic, applies the effects and checks them.
    pub fn step_agent(&mut self, index: usize, event: Event) {
        let now = self.now;
        let clocks = self.clocks(Process::Agent(index));
        let description = if self.tracing { format!("{event:?}") } else { String::new() };
        let node = &mut self.agents[index];
        let Some(state) = &mut node.state else { return };
        let mut out = Vec::new();
        node.update_checker.on_event(&event);
        let tasks_may_change = may_change_tasks(&event);
        state.step(clocks, event, &mut out);
        if tasks_may_change {
            node.add_unwritten_updates();
        }
        self.note(|| format!("agent {index} <- {description:.500}"));
        for effect in out {
            if self.dies_now(index) {
                self.agents[index].connection = None;
                return self.crash_agent(index);
            }
            let node = &mut self.agents[index];
            if let Err(why) = node.update_checker.check_effect(now, &effect, &node.host) {
                self.report_violation(format!("agent {index}: {why}"));
            }
            self.apply_agent_effect(index, effect);
        }
        let node = &mut self.agents[index];
        if let Err(why) = node.update_checker.check_pending(now) {
            self.report_violation(format!("agent {index}: {why}"));
        }
        self.update_networks(index);
        let node = &mut self.agents[index];
        let Some(wakeup) = node.state.as_ref().and_then(State::next_wakeup).map(|at| at.max(now)) else {
            return;
        };
        if node.tick.is_none_or(|tick| wakeup < tick) {
            node.tick = Some(wakeup);
            let process = node.process;
            self.at(wakeup, SimEvent::AgentTick(index, process));
        }
    }

    pub(crate) fn agent_tick(&mut self, index: usize, process: u64) {
        let now = self.now;
        let node = &mut self.agents[index];
        if node.process == process && node.tick == Some(now) {
            node.tick = None;
            self.step_agent(index, Event::Tick);
        }
    }

    fn apply_agent_effect(&mut self, index: usize, effect: Effect) {
        match effect {
            Effect::Connect => {
                self.agents[index].host.on_recovered();
                self.dial(index);
            }
            Effect::Reconnect { link } => {
                self.note(|| format!("agent {index} gives up link {}", link.0));
                self.break_connection(link.0);
                self.agents[index].connection = None;
                self.dial(index);
            }
            Effect::ToMaster { link, body } => self.send_to_master(index, link, body),
            Effect::Checkpoint { ticket, write } => self.write_to_disk(index, ticket, write),
            Effect::Launch(launch) => self.launch(index, *launch),
            Effect::Resize { container, resources, .. } => {
                self.agents[index].host.resize(&container, resources);
            }
            Effect::ToExecutor { connection, event } => {
                self.send_to_executor(index, connection, ExecutorEvent::Receives(connection, event));
            }
            Effect::CloseExecutor { connection } => {
                self.send_to_executor(index, connection, ExecutorEvent::StreamEnds(connection));
            }
            Effect::Reattach { run, .. } => self.reattach(index, &run.container),
            Effect::Kill { container, grace } => self.kill(index, container, grace),
            Effect::Evict { container, grace } => self.kill(index, container, grace),
            Effect::Destroy { container } => self.destroy(index, &container),
            Effect::DeleteRoot { root } => self.delete_root(index, root),
            // No API call launches a container here.
            Effect::Release { .. } | Effect::DeleteSandbox { .. } => {}
            Effect::AssignNetworks(message) => self.agents[index].networks.assign(*message),
            Effect::SetVirtualAddresses(message) => self.agents[index].virtual_ports.apply(*message),
            // No container is isolated here.
            Effect::Isolate(_) | Effect::SetServices(_) => {}
            Effect::Collect { run } => self.agents[index].host.collect(&run),
            Effect::ForgetAgent => self.agents[index].host.forget_agent(),
            Effect::Warn(text) => self.note(|| format!("agent {index} warns: {text}")),
            Effect::Exit { clean, why } => self.on_agent_exit(index, clean, &why),
        }
    }

    fn on_agent_exit(&mut self, index: usize, clean: bool, why: &str) {
        self.note(|| format!("agent {index} exits (clean: {clean}): {why}"));
        if !clean && !self.agents[index].is_id_unsaved {
            self.report_violation(format!("agent {index} gave up: {why}"));
        }
        let now = self.now;
        let node = &mut self.agents[index];
        let all = node.host.writes.len();
        node.host.crash(now, all);
        if clean && !node.is_machine_down {
            // Also forgets the writes that were just completed.
            node.host.forget_agent();
        } else {
            node.forget_unsaved_id();
        }
        // The last messages arrive before the connection closes.
        let last = node.connection.take();
        node.state = None;
        self.disconnect_executors(index);
        if let Some(id) = last
            && let Some(when) = self.network.arrival_at_master(id, self.now, &mut self.random)
        {
            self.at(when, SimEvent::EndsAtMaster(id));
            self.at(when, SimEvent::EndsAtPeer(id));
        }
        let pause = self.within(30) + Duration::from_secs(5);
        self.after(pause, SimEvent::AgentStarts(index));
    }

    /// Checks that no agent misses the time to repeat an update.
    pub(crate) fn check_deadlines(&mut self) {
        let now = self.now;
        let overdue = |node: &AgentNode| {
            node.state.is_some() && node.update_checker.deadline.is_some_and(|deadline| deadline < now)
        };
        if let Some(node) = self.agents.iter().find(|node| overdue(node)) {
            let (index, deadline) = (node.index, node.update_checker.deadline);
            self.report_violation(format!(
                "agent {index} was to send an update again at {deadline:?} and did not wake up"
            ));
        }
    }
}

impl AgentNode {
    /// Passes the states of tasks without checkpoints to the checker, since they aren't written to disk.
    fn add_unwritten_updates(&mut self) {
        let Some(state) = &self.state else { return };
        let view = state.view();
        for (id, framework) in view.frameworks.iter().filter(|(_, framework)| !framework.checkpoints()) {
            for ((task, launch), row) in &framework.tasks {
                let key = (id.clone(), task.clone(), launch.clone());
                self.update_checker.add_unwritten(&key, &row.statuses);
            }
        }
    }
}

/// Whether an event may change the task states that the agent shows.
fn may_change_tasks(event: &Event) -> bool {
    match event {
        Event::MasterMessage { body, .. } => {
            use from_master::Body::{
                KillTask, RunTask, RunTasks, Shutdown, ShutdownExecutor, ShutdownFramework,
            };
            matches!(
                **body,
                KillTask(_)
                    | RunTask(_)
                    | RunTasks(_)
                    | Shutdown(_)
                    | ShutdownExecutor(_)
                    | ShutdownFramework(_)
            )
        }
        Event::Tick | Event::Checkpointed { .. } | Event::LinkUp { .. } | Event::LinkLost { .. } => false,
        _ => true,
    }
}
