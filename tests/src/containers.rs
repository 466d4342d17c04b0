//! Simulates the containers of a host: an agent's process starts, recovers, kills and removes them.

use std::collections::BTreeMap;
use std::time::Duration;

use agent::logic::{
    ContainerExit, Event, ExitStatus, KillCause, Launch, LaunchFailure, LaunchFailureKind, Program,
};
use model::{ContainerId, FrameworkId, Resources, TaskState};

use crate::framework;
use crate::host::{Container, Host, Stage};
use crate::network::delay;
use crate::world::{SimEvent, World};

/// An event of a container.
#[derive(Clone, Debug)]
pub enum ContainerEvent {
    /// Image and sandbox are ready.
    Prepared,
    /// The command runs.
    Started,
    /// It could not be started.
    Failed,
    /// The command ended.
    Exited(ContainerExit),
}

impl World {
    pub(crate) fn launch(&mut self, index: usize, launch: Launch) {
        let run = launch.run.clone();
        let container = run.container.clone();
        let key = (run.framework.clone(), run.task.clone(), launch.task().name.clone());
        if launch.framework.checkpoint() && !self.agents[index].host.has_run(&run) {
            self.report_violation(format!("{key:?} is started but it is not on disk"));
        }
        let program = launch.program.clone();
        let is_task = matches!(program, Program::Task(_) | Program::GroupTask { .. });
        if is_task && !self.started.insert(key.clone()) {
            self.report_violation(format!("task {key:?} is started twice"));
        }
        self.check_volumes_of(index, &launch);
        self.mount_root(index, &launch);
        let node = &mut self.agents[index];
        node.host.create_container(launch);
        let update_checker = &node.update_checker;
        if let Err(why) =
            node.host.check_capacity(&node.total(), |framework| update_checker.is_shut_down(framework))
        {
            self.report_violation(format!("host {index}, after the launch of {key:?}: {why}"));
        }
        if self.has_framework() {
            // The simulation of the scheduler decides what the program does.
            return self.framework_events.push(framework::FrameworkEvent::Launched(index, container));
        }
        if is_task {
            self.request_network(index, &container);
        }
        self.plan_container(index, &container, &program);
    }

    /// Decides whether and when a container starts, and when its program ends by itself.
    fn plan_container(&mut self, index: usize, id: &ContainerId, program: &Program) {
        let happens = |event| SimEvent::Container(index, id.clone(), event);
        let prepared = self.within(2);
        let started = prepared + self.within(1);
        if self.percent(8) {
            return self.after(prepared, happens(ContainerEvent::Failed));
        }
        self.after(prepared, happens(ContainerEvent::Prepared));
        self.after(started, happens(ContainerEvent::Started));
        let (limit, status) = match program {
            Program::Task(_) | Program::GroupTask { .. } | Program::Client { .. } => {
                let limit = if self.percent(30) { 20 } else { 900 };
                (limit, ExitStatus::Code(i32::from(self.percent(25))))
            }
            // Its program decides, see `custom_executor`.
            Program::Executor(_) => return,
            // Sometimes the kernel ends its process.
            Program::Shared(_) if self.chaotic && self.percent(5) => (300, ExitStatus::Signal(9)),
            Program::Shared(_) => return,
        };
        let ended = started + self.within(limit);
        let exit = ContainerExit { status, shortage: None, killed: None };
        self.after(ended, happens(ContainerEvent::Exited(exit)));
    }

    pub(crate) fn reattach(&mut self, index: usize, container: &ContainerId) {
        let Some(event) = self.agents[index].host.last_event(container) else { return };
        let pause = delay(&mut self.random);
        self.after(pause, SimEvent::Container(index, container.clone(), event));
    }

    pub(crate) fn kill(&mut self, index: usize, container: ContainerId, grace: Duration) {
        if self.is_wanted(index, &container) {
            let run = self.agents[index].host.containers.get(&container).map(|killed| killed.run.clone());
            self.report_violation(format!("host {index} kills {run:?}, without a reason"));
        }
        self.launches.kill(&container);
        let slow = self.percent(20);
        let pause = if slow { grace } else { self.within(1).min(grace) };
        let signal = if slow { 9 } else { 15 };
        let exit = ContainerExit {
            status: ExitStatus::Signal(signal),
            shortage: None,
            killed: Some(KillCause::Requested),
        };
        self.after(pause, SimEvent::Container(index, container, ContainerEvent::Exited(exit)));
    }

    /// Removes a container. Until the task's end is on disk, only the container knows it.
    pub(crate) fn destroy(&mut self, index: usize, container: &ContainerId) {
        if self.agents[index].host.containers.get(container).is_some_and(Container::is_live) {
            self.lose_container(index, container);
        }
        let node = &mut self.agents[index];
        let Some(gone) = node.host.containers.remove(container) else { return };
        let is_shut_down = node.update_checker.is_shut_down(&gone.run.framework);
        if !is_shut_down && node.host.lacks_end_of(&gone.run) {
            self.report_violation(format!(
                "container {container} of {:?} is removed before the end is on disk",
                gone.run
            ));
        }
    }

    /// Records that a container is gone, with the program that ran in it and the record of its end.
    fn lose_container(&mut self, index: usize, id: &ContainerId) {
        self.end_executor(index, id);
        self.launches.lose(self.now, id);
    }

    /// The preparation of a container may end with the agent's process.
    pub(crate) fn lose_preparing_containers(&mut self, index: usize) {
        if !self.chaotic || self.has_framework() {
            return;
        }
        let containers = self.agents[index].host.containers.iter();
        let preparing = containers.filter(|(_, container)| matches!(container.stage, Stage::Preparing));
        for id in preparing.map(|(id, _)| id.clone()).collect::<Vec<_>>() {
            if self.percent(50) {
                self.lose_container(index, &id);
                self.agents[index].host.containers.remove(&id);
            }
        }
    }

    /// Ends all containers of a host, without a record of their ends.
    pub(crate) fn lose_containers(&mut self, index: usize) {
        let all: Vec<ContainerId> = self.agents[index].host.containers.keys().cloned().collect();
        all.iter().for_each(|id| self.lose_container(index, id));
    }

    /// Applies an event to a container, and reports it to the agent.
    pub(crate) fn container(&mut self, index: usize, id: &ContainerId, event: ContainerEvent) {
        let host = &mut self.agents[index].host;
        let before = host.containers.get(id).map(|container| container.stage.clone());
        let Some(event) = host.apply_event(id, event) else { return };
        if let Some(before) = before {
            self.follow_program(index, id, &before);
        }
        self.step_agent(index, event);
    }

    /// Records the start or end of a container's program, which was in the stage `before`.
    fn follow_program(&mut self, index: usize, id: &ContainerId, before: &Stage) {
        let Some(container) = self.agents[index].host.containers.get(id) else { return };
        let (is_task, is_custom) = (container.is_task(), matches!(container.program, Program::Executor(_)));
        let end = match &container.stage {
            Stage::Exited(exit) => Some(end_of(*exit)),
            Stage::Failed(_) => Some(TaskState::Failed),
            Stage::Preparing | Stage::Running => None,
        };
        let starts = matches!((before, &container.stage), (Stage::Preparing, Stage::Running));
        let was_live = matches!(before, Stage::Preparing | Stage::Running);
        match end {
            Some(end) if was_live && is_task => self.launches.end(self.now, id, end, true),
            Some(_) if was_live && is_custom => self.end_executor(index, id),
            None if starts && is_task => self.start_task(index, id),
            None if starts && is_custom => self.start_executor(index, id),
            _ => {}
        }
    }
}

/// How a program's end counts for its task.
fn end_of(exit: ContainerExit) -> TaskState {
    match (exit.killed, exit.status) {
        (Some(KillCause::Requested), _) => TaskState::Killed,
        (None, ExitStatus::Code(0)) => TaskState::Finished,
        _ => TaskState::Failed,
    }
}

impl Host {
    /// Creates a container.
    pub fn create_container(&mut self, launch: Launch) {
        let resources = match &launch.program {
            // The tasks of a default executor have containers of their own.
            Program::Shared(executor) => Resources::from_wire(&executor.resources).unwrap_or_default(),
            _ => launch.resources,
        };
        let (run, program) = (launch.run, launch.program);
        let id = run.container.clone();
        self.containers.insert(id, Container { run, program, resources, stage: Stage::Preparing });
    }

    /// Changes what the container of a custom executor uses.
    pub fn resize(&mut self, id: &ContainerId, resources: Resources) {
        if let Some(container) = self.containers.get_mut(id) {
            container.resources = resources;
        }
    }

    /// Applies an event to a container. Returns the event for its agent, if any.
    pub fn apply_event(&mut self, id: &ContainerId, event: ContainerEvent) -> Option<Event> {
        let container = self.containers.get_mut(id)?;
        let failure =
            || LaunchFailure { kind: LaunchFailureKind::Failed, message: "no such image".to_owned() };
        let has_ended = matches!(container.stage, Stage::Exited(_) | Stage::Failed(_));
        Some(match event {
            ContainerEvent::Exited(_) if has_ended => match container.stage.clone() {
                Stage::Exited(exit) => Event::ContainerExited { container: id.clone(), exit },
                _ => return None,
            },
            ContainerEvent::Failed => {
                container.stage = Stage::Failed(failure());
                Event::ContainerFailed { container: id.clone(), failure: failure() }
            }
            _ if has_ended => return None,
            ContainerEvent::Prepared => Event::ContainerPrepared { container: id.clone() },
            ContainerEvent::Started => {
                container.stage = Stage::Running;
                Event::ContainerStarted { container: id.clone(), pid: 4711 }
            }
            ContainerEvent::Exited(exit) => {
                container.stage = Stage::Exited(exit);
                Event::ContainerExited { container: id.clone(), exit }
            }
        })
    }

    /// The event that a container's keeper repeats for a new agent.
    pub fn last_event(&self, container: &ContainerId) -> Option<ContainerEvent> {
        match &self.containers.get(container)?.stage {
            Stage::Preparing => None,
            Stage::Running => Some(ContainerEvent::Started),
            Stage::Exited(exit) => Some(ContainerEvent::Exited(*exit)),
            Stage::Failed(_) => Some(ContainerEvent::Failed),
        }
    }

    /// Containers whose command may be running.
    pub fn running_containers(&self) -> impl Iterator<Item = &Container> {
        self.containers.values().filter(|c| matches!(c.stage, Stage::Preparing | Stage::Running))
    }

    /// Resources of the running containers by framework, allocated to its roles.
    pub fn used_resources(&self) -> BTreeMap<FrameworkId, Resources> {
        let mut used: BTreeMap<FrameworkId, Resources> = BTreeMap::new();
        for container in self.running_containers() {
            used.entry(container.run.framework.clone()).or_default().add(&container.resources);
        }
        used
    }

    /// Checks that the resources of all running containers fit into the host, whatever masters and agents believe.
    /// Frameworks that were shut down don't count. Mesos: their resources are offered again while their last commands
    /// still end.
    pub fn check_capacity(
        &self,
        total: &Resources,
        is_shut_down: impl Fn(&FrameworkId) -> bool,
    ) -> Result<(), String> {
        let mut used: BTreeMap<&FrameworkId, Resources> = BTreeMap::new();
        for container in self.running_containers().filter(|c| !is_shut_down(&c.run.framework)) {
            let used = used.entry(&container.run.framework).or_default();
            match self.processes.get(&container.run.container) {
                // Its container shrinks only after the end of a task is on disk.
                Some(process) => used.add(&process.used_resources()),
                None => used.add(&container.resources),
            }
        }
        let mut sum = Resources::none();
        used.values().for_each(|used| sum.add(&used.allocated_to(None)));
        let sum: Resources = sum.iter().cloned().map(model::Resource::as_configured).collect();
        if total.contains(&sum) {
            return Ok(());
        }
        let tasks: Vec<_> =
            self.running_containers().map(|c| (&c.run.framework, &c.run.task, &c.stage)).collect();
        Err(format!("{sum} of {total} are used by {tasks:?}"))
    }
}
