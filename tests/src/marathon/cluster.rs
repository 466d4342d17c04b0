//! Connects Marathon with the simulated cluster: its calls, its containers, and faults of hosts and masters.

use std::time::Duration;

use ::marathon::logic::{ConfigId, Effect, InstanceId, ReservationId, SharedSpec};
use agent::logic::{ContainerExit, ExitStatus, Program};
use master::logic::TaskKey;
use model::{AgentId, ContainerId, Instant};

use super::apps::{Behaviour, behaviour};
use super::process::Call;
use super::{MarathonEvent, Simulation, images, logic};
use crate::containers::ContainerEvent;
use crate::framework::simulation::Simulation as _;
use crate::host::Container;
use crate::world::{START, SimEvent};

const HOSTS: usize = 6;
/// Longer than any simulation.
pub(super) const FOREVER: Duration = Duration::from_secs(365 * 86_400);

/// Whether the leading master has a link to a host's agent, and since when.
pub(super) struct Contact {
    pub agent: Option<AgentId>,
    pub lost: bool,
    pub changed: Instant,
}

/// The tasks of an instance that a master launched: one for an app, and one for each container of a pod.
pub(super) struct Task {
    pub config: ConfigId,
    pub spec: SharedSpec,
    pub reservation: Option<ReservationId>,
    pub is_stand_in: bool,
    /// The config that began its root, if it keeps one.
    pub roots: Option<String>,
    /// Host and containers of the tasks, once there is one.
    pub containers: Option<(usize, Vec<ContainerId>)>,
    /// Time from which all of them serve; none if one never does.
    pub serves_from: Option<Instant>,
    /// Time from which its readiness check passes.
    pub ready_from: Option<Instant>,
}

impl Task {
    /// Adds a container, which serves from a time on and passes readiness checks from another on, if ever.
    fn add_container(
        &mut self,
        (host, id): (usize, &ContainerId),
        serves: Option<Instant>,
        ready: Option<Instant>,
    ) {
        let is_first = self.containers.is_none();
        let latest = |before: Option<Instant>, new: Option<Instant>| {
            if is_first { new } else { before.zip(new).map(|(before, new)| before.max(new)) }
        };
        (self.serves_from, self.ready_from) =
            (latest(self.serves_from, serves), latest(self.ready_from, ready));
        self.containers.get_or_insert((host, Vec::new())).1.push(id.clone());
    }
}

impl Simulation {
    /// Six hosts in three racks, and a master.
    pub(super) fn start_cluster(&mut self) {
        let cpus = if self.has_spare_capacity() { 64 } else { 12 };
        let total = format!("cpus:{cpus};mem:{cpus}000;disk:{cpus}000;ports:[80-99,10000-59999]");
        self.world.start_hosts(HOSTS, &total);
        let unknown = || Contact { agent: None, lost: false, changed: START };
        self.hosts = std::iter::repeat_with(unknown).take(HOSTS).collect();
        self.world.chaotic = self.hosts_fail();
    }

    /// Handles a call that arrives at the master, if that still runs.
    pub(super) fn on_call(&mut self, call: &Call) {
        let Call { stream, instance, framework, effect } = call;
        if !self.world.masters.contains_key(instance) {
            return;
        }
        let is_current = self.world.is_current(*instance, *stream, framework);
        let Some(mut action) = logic::action_of(effect) else { return };
        self.adapt_to_version(&mut action);
        self.log(|| format!("call on stream {stream}: {effect:?}"));
        if let Effect::Kill { task, .. } = effect
            && is_current
        {
            self.check_kill(&logic::instance_of(task));
        }
        if let Effect::ReportReadiness { task, is_ready: true, .. } = effect {
            self.check_ready_report(&logic::instance_of(task));
        }
        let holds = self.holds();
        self.world.send_framework_call(*instance, *stream, framework, action);
        self.check_held_quota();
        let Effect::Accept { operations, launches, .. } = effect else { return };
        if is_current {
            self.check_operations(operations);
            self.check_holds(&holds, &Vec::from_iter(launches.iter().map(|launch| launch.id.task_id())));
        }
        for launch in launches {
            let first = launch.spec.tasks().next().flatten().map(|container| container.name.as_str());
            let key = TaskKey::new(framework, launch.id.task_id_of(first));
            // Otherwise the offer was invalid, and the task was never launched.
            let launched = self.world.masters.get(instance).and_then(|master| master.state.tasks.get(&key));
            if is_current && let Some(info) = launched.map(|task| task.info.clone()) {
                self.check_launched_digest(launch, &info);
                self.check_launched_gate(launch, &info);
                self.check_launched_root(launch, &info);
                self.check_launch(&launch.id, &launch.instance);
                let task = Task {
                    config: launch.instance.config,
                    spec: launch.spec.clone(),
                    reservation: launch.instance.reservation_id(&launch.id),
                    is_stand_in: launch.instance.stand_in.is_some(),
                    roots: launch.replica.as_ref().and_then(|replica| replica.definition.clone()),
                    containers: None,
                    serves_from: None,
                    ready_from: None,
                };
                self.tasks.insert(launch.id.clone(), task);
            }
        }
    }

    /// Decides the behaviour of a new container's program.
    pub(super) fn on_container_created(&mut self, host: usize, id: &ContainerId) {
        let Some(container) = self.world.agents[host].host.containers.get(id) else { return };
        if matches!(container.program, Program::Shared(_)) {
            return self.on_executor_created(host, id);
        }
        let instance = logic::instance_of(&container.run.task);
        let Some(spec) = self.tasks.get(&instance).map(|task| task.spec.clone()) else {
            return self.fail(format!("{instance:?} runs, and no master has launched it"));
        };
        self.check_volume(&instance);
        let happens = |event| SimEvent::Container(host, id.clone(), event);
        let slow = self.is_chaotic() && self.percent(20);
        let pause = Duration::from_millis(self.below(if slow { 30_000 } else { 2_000 }));
        let fails = host == 0 && self.has_broken_host() || images::is_misspelt(&spec);
        if fails || self.is_chaotic() && self.hosts_fail() && self.percent(2) {
            return self.world.after(pause, happens(ContainerEvent::Failed));
        }
        self.pulled.extend(images::image_of(&spec));
        // Some containers stay in preparation until they are killed.
        let hangs = std::mem::take(&mut self.next_container_hangs)
            || self.is_chaotic() && self.hosts_fail() && self.percent(1);
        if !hangs {
            self.world.after(pause, happens(ContainerEvent::Started));
        }
        let (behaviour, has_checks) = (behaviour(&spec), !spec.health_checks.is_empty());
        let starts = self.world.now + pause;
        let warm_up = if has_checks { self.below(20_000) } else { 0 };
        let serves = starts + Duration::from_millis(warm_up);
        let ready = serves + Duration::from_millis(self.below(20_000));
        let works = !(hangs || has_checks && behaviour == Behaviour::NeverHealthy);
        if let Some(task) = self.tasks.get_mut(&instance) {
            task.add_container((host, id), works.then_some(serves), works.then_some(ready));
        }
        if hangs {
            return;
        }
        let fails_within = if behaviour == Behaviour::SoonFails {
            20_000
        } else if self.is_chaotic() && self.hosts_fail() && self.percent(20) {
            600_000
        } else {
            return;
        };
        let pause = u64::try_from(pause.as_millis()).expect("these are seconds") + self.below(fails_within);
        self.schedule(pause, MarathonEvent::TaskFails(instance));
    }

    /// Starts the container that the tasks of a pod share.
    fn on_executor_created(&mut self, host: usize, id: &ContainerId) {
        let fails = host == 0 && self.has_broken_host();
        let fails = fails || self.is_chaotic() && self.hosts_fail() && self.percent(2);
        let event = if fails { ContainerEvent::Failed } else { ContainerEvent::Started };
        let pause = Duration::from_millis(self.below(1_000));
        self.world.after(pause, SimEvent::Container(host, id.clone(), event));
    }

    pub(super) fn task_fails(&mut self, id: &InstanceId) {
        let Some(task) = self.tasks.get(id).filter(|task| self.runs(task)) else { return };
        if self.is_chaotic() || behaviour(&task.spec) == Behaviour::SoonFails {
            self.crash(id);
        }
    }

    /// Lets a program of an instance exit with an error.
    pub(super) fn crash(&mut self, id: &InstanceId) {
        let Some(task) = self.tasks.get(id) else { return };
        let live = self.live_containers(task).next().map(|(host, container)| (host, container.clone()));
        let Some((host, container)) = live else { return };
        self.record_fault(&id.app);
        let exit = ContainerExit { status: ExitStatus::Code(1), shortage: None, killed: None };
        self.world.container(host, &container, ContainerEvent::Exited(exit));
    }

    /// The containers whose programs may run, with their host.
    fn live_containers<'a>(&'a self, task: &'a Task) -> impl Iterator<Item = (usize, &'a ContainerId)> {
        let all = task
            .containers
            .iter()
            .flat_map(|(host, all)| all.iter().map(move |container| (*host, container)));
        all.filter(move |(host, container)| {
            let found = self.world.agents[*host].host.containers.get(*container);
            found.is_some_and(Container::is_live)
        })
    }

    /// Whether a program of an instance may run.
    pub(super) fn runs(&self, task: &Task) -> bool {
        self.live_containers(task).next().is_some()
    }

    /// Whether users and health checks reach an instance, and all of it serves them.
    pub(super) fn is_reachable(&self, task: &Task) -> bool {
        let now = self.world.now;
        let is_reached = task.containers.as_ref().is_some_and(|(host, _)| !self.is_partitioned(*host));
        let is_complete = self.live_containers(task).count() == task.spec.tasks().count();
        is_reached && is_complete && task.serves_from.is_some_and(|from| from <= now)
    }

    pub(super) fn is_partitioned(&self, host: usize) -> bool {
        self.world.agents[host].partitioned_until > self.world.now
    }

    /// Records a fault of a host, since the apps on it may have fewer serving instances, or more than Marathon knows
    /// of.
    pub(super) fn record_host_fault(&mut self, host: usize) {
        let here = |task: &Task| task.containers.as_ref().is_some_and(|(at, _)| *at == host);
        let concerned = self.tasks.iter().filter(|(_, task)| here(task) && self.runs(task));
        let apps: Vec<_> = concerned.map(|(id, _)| id.app.clone()).collect();
        apps.iter().for_each(|app| self.record_fault(app));
    }

    pub(super) fn poll_hosts(&mut self) {
        self.schedule(1_000, MarathonEvent::PollHosts);
        self.update_contacts();
    }

    /// Updates the links between the master and the hosts.
    pub(super) fn update_contacts(&mut self) {
        for index in 0..HOSTS {
            let Some(master) = self.world.leader() else { return };
            let agent = self.world.agents[index].state.as_ref().and_then(|state| state.agent_id());
            let Some(id) = agent.or(self.hosts[index].agent.as_ref()).cloned() else { continue };
            // A new master waits for the agents in its registry, and doesn't report their states until then.
            if master.state.agents.recovered().contains(&id) {
                continue;
            }
            let lost = master.state.agents.get(&id).is_none_or(|row| row.link.is_none());
            let (now, host) = (self.world.now, &mut self.hosts[index]);
            let is_first = host.agent.is_none();
            if is_first && lost {
                continue;
            }
            let is_another = host.agent.as_ref() != Some(&id);
            host.agent = Some(id);
            if !is_first && (host.lost != lost || is_another) {
                (host.lost, host.changed) = (lost, now);
                self.log(|| format!("host {index} is lost to the master: {lost}"));
                self.record_host_fault(index);
            }
        }
    }

    /// Injects a fault into a master or its connections; with odd seeds also into hosts and agents.
    pub(super) fn fault(&mut self) {
        if !self.is_chaotic() {
            return;
        }
        self.schedule_within(40_000, MarathonEvent::Fault);
        let host = self.world.pick(HOSTS);
        let kind = self.below(100);
        if kind < 40 {
            self.world.master_fault(kind);
        } else if self.hosts_fail() && !self.is_cut_off_for_good(host) {
            self.record_host_fault(host);
            self.world.host_fault(kind, host);
        }
    }

    /// Cuts a host off from the master for good. Its containers run on.
    pub(super) fn cut_off(&mut self, host: usize) {
        self.record_host_fault(host);
        self.world.agents[host].partitioned_until = self.world.now + FOREVER;
        self.world.break_links(host);
    }

    pub(super) fn power_off(&mut self, host: usize) {
        self.cut_off(host);
        self.world.reboot_host(host);
    }

    fn is_cut_off_for_good(&self, host: usize) -> bool {
        self.world.agents[host].partitioned_until > self.world.now + FOREVER / 2
    }

    /// Ends all faults, apart from the death of the doomed host.
    pub(super) fn end_faults(&mut self) {
        let now = self.world.now;
        self.world.end_faults();
        if let Some(host) = self.doomed_host {
            self.world.agents[host].partitioned_until = now + FOREVER;
        }
        self.calm_since = Some(now);
        self.checker_broken_until = self.checker_broken_until.min(now);
        if !self.processes.contains_key(&self.store.epoch) {
            self.schedule(20_000, MarathonEvent::Elect);
        }
    }
}
