//! Simulates operators that schedule maintenance, bring machines down, and drain or deactivate agents, and schedulers that
//! answer inverse offers. The same calls are commands of scenarios.
//!
//! Invariants: a deactivated agent gets no offers and no tasks but returning replicas, and its tasks are killed only after the
//! registry has that phase of its drain. No task runs on an agent when it becomes drained. Without faults each drain ends.

use agent::logic::Program;
use master::logic::{
    CallId, DrainPhase, Event, InverseOffer, MOVES_TASKS_LABEL, MaintenanceAction, MaintenanceChange,
    OperatorAction, RegistryOperation, RegistryState, SchedulerAction, TaskKey,
};
use model::random::SeededRng;
use model::time::parse_duration;
use model::{AgentId, ContainerId};
use wire::link::from_master::Body;
use wire::v1;
use wire::v1::allocator::inverse_offer_status::Status;

use crate::faults::Fault;
use crate::scenario::Scenario;
use crate::script::option;
use crate::world::World;

/// Chance in percent that an operator makes a call about maintenance beside another fault.
const CALLS: u64 = 20;

/// Marks a framework as one that moves its tasks away from agents.
pub fn add_label(info: &mut v1::FrameworkInfo) {
    let label = v1::Label { key: MOVES_TASKS_LABEL.to_owned(), value: Some("true".to_owned()) };
    info.labels.get_or_insert_default().labels.push(label);
}

pub fn machine(hostname: &str, address: &str) -> v1::MachineId {
    let ip = address.rsplit_once(':').map(|(ip, _)| ip.to_owned());
    v1::MachineId { hostname: Some(hostname.to_owned()), ip }
}

/// Replaces the schedule by one window with these machines, if there are any.
pub fn schedule(machine_ids: Vec<v1::MachineId>, seconds: i64) -> MaintenanceAction {
    let start = v1::TimeInfo { nanoseconds: seconds * 1_000_000_000 };
    let window =
        v1::maintenance::Window { machine_ids, unavailability: v1::Unavailability { start, duration: None } };
    let windows = Some(window).filter(|window| !window.machine_ids.is_empty()).into_iter().collect();
    MaintenanceAction::UpdateSchedule(v1::maintenance::Schedule { windows })
}

/// A random call about an agent or its machine. `down` are the machines that must stay in the schedule.
pub fn random_action(
    random: &mut SeededRng,
    (agent, machine): (AgentId, v1::MachineId),
    mut down: Vec<v1::MachineId>,
) -> MaintenanceAction {
    match random.below(20) {
        0..3 => schedule([down, vec![machine]].concat(), 1),
        3 => schedule(down, 2),
        4..7 => MaintenanceAction::MachinesDown(vec![machine]),
        7..10 => MaintenanceAction::MachinesUp(vec![down.pop().unwrap_or(machine)]),
        10..13 => {
            let max_grace_period =
                (random.below(2) == 0).then_some(v1::DurationInfo { nanoseconds: 1_000_000_000 });
            let config = v1::DrainConfig { max_grace_period, mark_gone: Some(random.below(5) == 0) };
            MaintenanceAction::Drain { agent, config, moves_first: random.below(2) == 0 }
        }
        13 => MaintenanceAction::Deactivate(agent),
        _ => MaintenanceAction::Reactivate(agent),
    }
}

/// Whether the registry has that the tasks of an agent are killed.
pub fn is_draining(registry: &RegistryState, agent: &AgentId) -> bool {
    let drain = registry.maintenance.deactivated.get(agent).and_then(|deactivation| deactivation.drain);
    drain.is_some_and(|drain| drain.phase != DrainPhase::Moving)
}

impl World {
    pub(crate) fn call_about_maintenance(&mut self, action: MaintenanceAction) {
        self.note(|| format!("operator: {action:?}"));
        self.last_call += 1;
        let (call, caller) = (CallId(self.last_call), Default::default());
        self.pass_to_leader(Event::Operator { call, caller, action: OperatorAction::Maintenance(action) });
    }

    /// Sometimes makes a call about an agent that the leader has, or had before it was lost.
    pub(crate) fn change_maintenance(&mut self) {
        let is_due = self.percent(CALLS);
        let at = self.pick(self.agents.len());
        if !is_due {
            return;
        }
        let Some(state) = self.leader().map(|master| &master.state) else { return };
        let registered =
            state.agents.iter().map(|(id, row)| (id, machine(&row.facts.info.hostname, &row.facts.address)));
        let lost =
            state.agents.unreachable().iter().map(|(id, lost)| (id, machine(&lost.hostname, &lost.address)));
        let all: Vec<_> = registered.chain(lost).map(|(id, machine)| (id.clone(), machine)).collect();
        let down = state.maintenance.schedule.down_machines();
        let target =
            all.get(at % all.len().max(1)).cloned().unwrap_or_else(|| ("none".into(), machine("none", "")));
        let action = random_action(&mut self.random, target, down);
        self.call_about_maintenance(action);
    }

    /// Brings all machines up, and reactivates the agents that don't wait for the end of a drain.
    pub(crate) fn end_maintenance(&mut self) {
        let Some(tables) = self.leader().map(|master| &master.state.maintenance) else { return };
        let deactivated = tables.deactivated.clone();
        if !tables.schedule.is_empty() {
            let down = tables.schedule.down_machines();
            self.call_about_maintenance(MaintenanceAction::MachinesUp(down));
            self.call_about_maintenance(schedule(Vec::new(), 0));
        }
        for (agent, deactivation) in deactivated.iter() {
            if deactivation.drain.is_none_or(|drain| drain.phase == DrainPhase::Drained) {
                self.call_about_maintenance(MaintenanceAction::Reactivate(agent.clone()));
            }
        }
    }

    /// A scheduler answers an inverse offer, or holds it. Sometimes it kills its tasks on the agent.
    pub(crate) fn on_inverse_offer(&mut self, index: usize, offer: InverseOffer) {
        if self.percent(50) {
            let answer = if self.percent(50) { Status::Accept } else { Status::Decline };
            let action = SchedulerAction::AnswerInverseOffers {
                offers: vec![offer.id],
                answer,
                refuse_seconds: Some(60.0),
            };
            self.call(index, action, Vec::new());
        } else if self.percent(50) {
            let agent_tasks =
                self.reconcilable_tasks(index).into_iter().filter(|(_, agent)| *agent == offer.agent.id);
            for (task, agent) in agent_tasks {
                self.call(index, SchedulerAction::Kill { task, agent: Some(agent), grace: None }, Vec::new());
            }
        }
    }

    /// Records a kill by a drain, so that the agent may carry it out.
    pub(crate) fn record_drain_kill(&mut self, instance: u64, message: &Body) {
        let (Body::KillTask(kill), Some(master)) = (message, self.masters.get(&instance)) else { return };
        let row =
            master.state.tasks.get(&TaskKey::new(&kill.framework_id.as_str().into(), kill.task_id.as_str()));
        if row.is_some_and(|row| is_draining(&master.registry_checker.contents, &row.agent)) {
            self.launches.request_kill(self.now, &ContainerId::new(kill.launch_id.as_str()));
        }
    }

    /// Records the removal of an agent whose machine the registry has as down, so that its tasks may be killed.
    pub(crate) fn record_machine_down(&mut self, instance: u64, change: &RegistryOperation) {
        let (RegistryOperation::Remove(agent), Some(master)) = (change, self.masters.get(&instance)) else {
            return;
        };
        let registry = &master.registry_checker.contents;
        let admitted = registry.admitted.get(agent).map(|info| &info.hostname);
        let hostname = admitted.or_else(|| registry.unreachable.get(agent).map(|lost| &lost.hostname));
        let down = registry.maintenance.schedule.down_machines();
        if hostname.is_some_and(|hostname| down.iter().any(|machine| machine.hostname() == hostname)) {
            self.launches.on_machine_down(agent);
        }
    }

    /// Counts a change that a master writes. No task of a known framework may run on an agent that becomes drained.
    pub(crate) fn check_maintenance_write(&mut self, instance: u64, change: &RegistryOperation) {
        let agent = match change {
            RegistryOperation::ChangeMaintenance(MaintenanceChange::Schedule(schedule))
                if !schedule.down_machines().is_empty() =>
            {
                return self.faults.add(Fault::MachineDown);
            }
            RegistryOperation::ChangeMaintenance(MaintenanceChange::Agent(agent, Some(deactivation)))
                if deactivation.drain.is_some_and(|drain| drain.phase == DrainPhase::Drained) =>
            {
                agent
            }
            _ => return,
        };
        self.faults.add(Fault::AgentDrained);
        let Some(master) = self.masters.get(&instance).filter(|master| master.state.agents.contains(agent))
        else {
            return;
        };
        let mut containers = self.agents.iter().flat_map(|node| &node.host.containers);
        let running = containers.find(|(id, container)| {
            container.run.agent == *agent
                && container.is_live()
                && matches!(container.program, Program::Task(_) | Program::GroupTask { .. })
                && master.state.frameworks.contains(&container.run.framework)
                && self
                    .launches
                    .get(id)
                    .is_some_and(|launched| launched.is_checkpointed && launched.reported.is_none())
        });
        if let Some((id, _)) = running {
            self.report_violation(format!("agent {agent} is drained, and {id} runs there"));
        }
    }
}

impl Scenario {
    /// Runs a command of an operator about maintenance, such as `drains a moving grace=1s gone`.
    pub fn command_maintenance(&mut self, words: &[&str]) {
        let machines = |names: &[&str]| {
            let address = |name: &str| self.agents.get(name).map_or("10.9.9.9:1", |agent| &agent.address);
            names.iter().map(|name| machine(&format!("{name}.example"), address(name))).collect::<Vec<_>>()
        };
        let action = match words {
            ["schedules", names @ ..] => schedule(machines(names), 1_800_000_000),
            ["brings", "down", names @ ..] => MaintenanceAction::MachinesDown(machines(names)),
            ["brings", "up", names @ ..] => MaintenanceAction::MachinesUp(machines(names)),
            ["deactivates", name] => MaintenanceAction::Deactivate(self.agent_id(name)),
            ["reactivates", name] => MaintenanceAction::Reactivate(self.agent_id(name)),
            ["drains", name, options @ ..] => {
                let max_grace_period = option(options, "grace").map(|time| v1::DurationInfo {
                    nanoseconds: parse_duration(time)
                        .expect("a duration")
                        .as_nanos()
                        .try_into()
                        .expect("short"),
                });
                let config = v1::DrainConfig { max_grace_period, mark_gone: Some(options.contains(&"gone")) };
                MaintenanceAction::Drain {
                    agent: self.agent_id(name),
                    config,
                    moves_first: options.contains(&"moving"),
                }
            }
            _ => panic!("no such command of an operator: {words:?}"),
        };
        self.operator(OperatorAction::Maintenance(action));
    }
}

/// The text of a change in scenarios.
pub fn change_text(change: &MaintenanceChange) -> String {
    match change {
        MaintenanceChange::Schedule(schedule) => {
            let machine_text = |machine: &master::logic::Machine| {
                format!(" {}{}", machine.id.hostname(), if machine.is_down { " (down)" } else { "" })
            };
            format!("schedule{}", schedule.machines().map(machine_text).collect::<String>())
        }
        MaintenanceChange::Agent(agent, None) => format!("reactivate {agent}"),
        MaintenanceChange::Agent(agent, Some(deactivation)) => {
            format!("{agent} is {}", deactivation.drain.map_or("deactivated", |drain| drain.phase.name()))
        }
    }
}
