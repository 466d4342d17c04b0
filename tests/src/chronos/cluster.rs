//! Connects Chronos with the simulated cluster: its calls, its containers, and faults of hosts and masters.

use std::time::Duration;

use ::chronos::logic::{Effect, Launch};
use agent::logic::{ContainerExit, ExitStatus};
use master::logic::TaskKey;
use model::{ContainerId, TaskId};

use super::mutations::Mutation;
use super::process::Call;
use super::{ChronosEvent, Simulation};
use crate::containers::ContainerEvent;
use crate::framework::session;
use crate::framework::simulation::Simulation as _;
use crate::host::Stage;
use crate::world::SimEvent;

pub(super) const HOSTS: usize = 5;

/// A task that a master launched.
pub(super) struct Task {
    pub launch: Launch,
    /// Host and container of the task, once it has one.
    pub container: Option<(usize, ContainerId)>,
    /// Whether the program succeeds, unless a fault ends it.
    pub succeeds: bool,
}

impl Simulation {
    /// Handles a call that arrives at the master, if that still runs. The answer allows the next call.
    pub(super) fn on_call(&mut self, called: Call) {
        let Call { process, stream, instance, framework, effect, call, late } = called;
        if self.world.masters.contains_key(&instance) {
            let is_current = self.world.is_current(instance, stream, &framework);
            self.log(|| format!("call on stream {stream}: {effect:?}"));
            if is_current && let Effect::Kill { task, .. } = &effect {
                self.check_kill(task);
            }
            self.world.send_framework_call(instance, stream, &framework, session::scheduler_action(call));
            let launches = if let Effect::Accept { launches, .. } = effect { launches } else { Vec::new() };
            for launch in launches.into_iter().filter(|launch| !late.contains(&launch.task)) {
                let key = TaskKey::new(&framework, launch.task.clone());
                // Otherwise the offer was invalid, and the task was never launched.
                if is_current
                    && self.world.masters.get(&instance).is_some_and(|m| m.state.tasks.contains(&key))
                {
                    self.check_launch(&launch);
                    self.tasks.insert(launch.task.clone(), Task { launch, container: None, succeeds: false });
                }
            }
        }
        self.on_answer(process, stream);
    }

    /// Decides how long a new container's program runs and how it ends.
    pub(super) fn on_container_created(&mut self, host: usize, id: &ContainerId) {
        let Some(container) = self.world.agents[host].host.containers.get(id) else { return };
        let task = container.run.task.clone();
        let Some(known) = self.tasks.get_mut(&task) else {
            return self.fail(format!("{task} runs, and no master has launched it"));
        };
        known.container = Some((host, id.clone()));
        let launch = known.launch.clone();
        self.check_start(&launch);
        let is_slow = self.is_chaotic && self.percent(20);
        let mut pause = Duration::from_millis(self.below(if is_slow { 30_000 } else { 2_000 }));
        if self.lasting.is_working && self.percent(1) {
            pause = self.begin_slow_pull(host);
        }
        let happens = |event| SimEvent::Container(host, id.clone(), event);
        if self.is_chaotic && self.percent(2) {
            return self.world.after(pause, happens(ContainerEvent::Failed));
        }
        self.world.after(pause, happens(ContainerEvent::Started));
        // Some programs run until they are killed.
        if self.rare_fault(Mutation::SparedOrphans) {
            return;
        }
        let limit = self.one_of(&[2_000, 20_000, 90_000]);
        let end = pause + Duration::from_millis(self.below(limit));
        let succeeds = self.percent(80);
        self.tasks.entry(task).and_modify(|task| task.succeeds = succeeds);
        let status = ExitStatus::Code(i32::from(!succeeds));
        let exit = ContainerExit { status, shortage: None, killed: None };
        self.world.after(end, happens(ContainerEvent::Exited(exit)));
    }

    /// Whether the program of a task may run.
    pub(super) fn runs(&self, task: &TaskId) -> bool {
        let Some((host, container)) = self.tasks.get(task).and_then(|task| task.container.as_ref()) else {
            return false;
        };
        let found = self.world.agents[*host].host.containers.get(container);
        found.is_some_and(|container| matches!(container.stage, Stage::Preparing | Stage::Running))
    }

    /// Injects a fault into a master or its connections; with odd seeds also into hosts and agents.
    pub(super) fn fault(&mut self) {
        if !self.is_chaotic {
            return;
        }
        self.schedule_within(60_000, ChronosEvent::Fault);
        let (host, kind) = (self.world.pick(HOSTS), self.below(100));
        if kind < 40 {
            self.world.master_fault(kind);
        } else if self.world.chaotic && !(85..90).contains(&kind) && !self.lasting.has_fault(host) {
            // A disk that refuses writes may lose the end of a task, which then remains unknown.
            self.world.host_fault(kind, host);
        }
    }

    /// Ends all faults, and corrects the clock.
    pub(super) fn end_faults(&mut self) {
        self.world.end_faults();
        self.is_chaotic = false;
        self.set_clock();
        self.checks.repaired = self.world.now;
        self.schedule(20_000, ChronosEvent::Elect);
    }
}
