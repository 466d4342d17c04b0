//! Simulates schedulers and operators that change reservations and volumes at random, and faults at the writes of
//! these operations. `ledger` has the checks.

use std::sync::Arc;
use std::time::Duration;

use master::logic::{CallId, Event, OfferOut, OperatorAction, SchedulerAction};
use model::resources::{Amount, Conversion};
use model::{AgentId, Milli, Resource, Resources, Role, TaskId};
use sdk::operations as build;
use wire::v1;
use wire::v1::framework_info::capability::Type as Capability;
use wire::v1::offer::Operation;

use crate::ledger::Outcomes;
use crate::messages::{framework_info, launch, resources};
use crate::scheduler::Scheduler;
use crate::world::{SimEvent, World};

/// An event of a world with operations.
#[derive(Clone, Debug)]
pub enum OperationEvent {
    /// An operator requests an operation.
    OperatorActs,
    /// A fault while this agent writes its resources.
    FaultAtWrite(usize),
}

/// Few ids, so that volumes are created again after their end.
const VOLUME_IDS: [&str; 4] = ["v0", "v1", "v2", "v3"];

impl World {
    /// Replaces the schedulers by some that use reservations and volumes. They share roles, and some are removed at
    /// times, so that others get their volumes.
    pub fn add_operations(&mut self) {
        use Capability::{MultiRole, PartitionAware, ReservationRefinement, SharedResources};
        self.outcomes = Some(Outcomes::default());
        for (index, role) in ["db", "db", "db", "db/a", "web"].into_iter().enumerate() {
            let capabilities = [MultiRole, PartitionAware, ReservationRefinement, SharedResources];
            let mut info = framework_info(&format!("{}{index}", role.replace('/', "")), &capabilities);
            info.roles = vec![role.to_owned()];
            info.failover_timeout = Some(if index == 1 { 1.0 } else { 1e6 });
            info.checkpoint = (index != 2).then_some(true);
            // The first attempt to subscribe is planned already.
            let attempt = self.schedulers[index].attempt;
            self.schedulers[index] = Scheduler::new(info);
            self.schedulers[index].attempt = attempt;
        }
        self.agents.iter_mut().for_each(|node| node.total.add(&resources("disk:500;disk(db):200")));
        self.after(Duration::from_secs(20), SimEvent::Operation(OperationEvent::OperatorActs));
    }

    pub(crate) fn on_operation_event(&mut self, event: &OperationEvent) {
        match *event {
            _ if !self.chaotic => {}
            OperationEvent::OperatorActs => {
                let pause = self.within(15);
                self.after(pause, SimEvent::Operation(OperationEvent::OperatorActs));
                self.operator_acts();
            }
            OperationEvent::FaultAtWrite(index) => match self.random.below(8) {
                0 | 1 => self.break_links(index),
                2 | 3 if self.agents[index].state.is_some() => self.crash_agent(index),
                4 => self.reboot_host(index),
                5 => self.kill_leader(),
                _ => self.agents[index].disk_broken_until = self.now + Duration::from_millis(10),
            },
        }
    }

    /// Sometimes plans a fault just before or after a write of resources is done.
    pub(crate) fn plan_fault_at_write(&mut self, index: usize) {
        if self.percent(3) {
            let pause = Duration::from_micros(self.random.below(6000));
            self.after(pause, SimEvent::Operation(OperationEvent::FaultAtWrite(index)));
        }
    }

    fn operator_acts(&mut self) {
        let Some(master) = self.leader() else { return };
        let rows: Vec<_> = master.state.agents.values().cloned().collect();
        let Some(row) = self.one_of(rows) else { return };
        let role = Role::new(["db", "db/a", "web"][self.pick(3)]).expect("valid");
        let Some(mut operation) = self.random_operation(&row.total, &role, true) else { return };
        self.last_call += 1;
        // The API gives operators no ids. This one only names the operation for the checks.
        operation = build::with_id(operation, &format!("call {}", self.last_call));
        let action =
            OperatorAction::Operation { agent: row.facts.id.clone(), operation: Box::new(operation) };
        self.pass_to_leader(Event::Operator {
            call: CallId(self.last_call),
            caller: Default::default(),
            action,
        });
    }

    /// Sends an ACCEPT with a few operations and tasks, each of which may use the results of earlier ones.
    pub(crate) fn use_offers_for_operations(&mut self, index: usize, offers: Vec<OfferOut>) {
        let (agent, role) = (offers[0].offer.agent.clone(), offers[0].offer.role.clone());
        let mut left = Resources::none();
        offers.iter().for_each(|offer| left.add(&offer.offer.resources.allocated_to(None)));
        let (mut operations, mut launches) = (Vec::new(), Vec::new());
        for _ in 0..=self.random.below(4) {
            if self.percent(35) {
                let task = self.task_with_volume(index, &agent, &mut left);
                launches.push(TaskId::from(&task.task_id));
                operations.push(launch(vec![task]));
            } else if let Some(operation) = self.random_operation(&left, &role, false) {
                let steps = Conversion::of(&operation, None).unwrap_or_default();
                left = left.converted(&steps).unwrap_or(left);
                self.last_call += 1;
                let id = format!("operation {}", self.last_call);
                operations.push(if self.percent(70) { build::with_id(operation, &id) } else { operation });
            }
        }
        let offers = offers.into_iter().map(|offer| offer.offer.id).collect();
        let refuse_seconds = [None, Some(1.0), Some(10.0)][self.pick(3)];
        self.call(index, SchedulerAction::Accept { offers, operations, refuse_seconds }, launches);
    }

    /// A task with a volume if there is one, and with reserved cpus at times. Some try a volume that is taken.
    fn task_with_volume(&mut self, index: usize, agent: &AgentId, left: &mut Resources) -> v1::TaskInfo {
        let mut uses = resources("mem:32");
        let cpus = self.one_of(left.iter().filter(|it| &*it.name == "cpus").cloned().collect());
        uses.add(&cpus.map(|cpus| sized(&cpus, 100)).into_iter().collect());
        uses.add(&self.one_of(left.volumes().cloned().collect()).into_iter().collect());
        if self.percent(90) {
            left.subtract_up_to(&uses.filter(|it| !it.kind.shared));
        }
        v1::TaskInfo { resources: uses.to_wire(), ..self.new_task(index, agent) }
    }

    fn one_of<T>(&mut self, mut all: Vec<T>) -> Option<T> {
        (!all.is_empty()).then(|| all.swap_remove(self.pick(all.len())))
    }

    /// An operation on one of these resources. Most are valid.
    fn random_operation(&mut self, have: &Resources, role: &Role, is_operator: bool) -> Option<Operation> {
        let resource =
            self.one_of(have.iter().filter(|it| ["cpus", "disk"].contains(&&*it.name)).cloned().collect())?;
        let unit = if &*resource.name == "cpus" { 100 } else { 10_000 };
        let part = sized(&resource, unit * i64::try_from(self.random.below(3) + 1).expect("small"));
        let only = |resource: &Resource| Resources::from_iter([resource.clone()]);
        let (is_volume, is_reserved) =
            (resource.volume_id().is_some(), !resource.kind.reservations.is_empty());
        Some(match self.random.below(6) {
            0 if is_volume => build::grow(&resource, Milli::from_millis(5000)),
            1 if is_volume => build::shrink(&resource, Milli::from_millis(5000)),
            2 if is_volume && is_operator => {
                let moved =
                    build::reserved(&only(&resource.clone().without_last_reservation()), role, None, &[]);
                let mut operation = build::reserve(&moved);
                operation.reserve.as_mut()?.source = vec![resource.to_wire()];
                operation
            }
            3 if is_volume => build::destroy(&only(&resource)),
            _ if is_volume => return None,
            0..4 if is_reserved && &*resource.name == "disk" => {
                let volume = build::volume(&part, VOLUME_IDS[self.pick(VOLUME_IDS.len())], "data", None);
                build::create(&only(&if self.percent(25) { build::shared(volume) } else { volume }))
            }
            _ if is_reserved && (resource.reserved_for() == *role || self.percent(50)) => {
                build::unreserve(&only(&resource))
            }
            _ => build::reserve(&build::reserved(&only(&part), role, None, &[])),
        })
    }

    /// A scheduler acknowledges the status of an operation, and sometimes reconciles.
    pub(crate) fn on_operation_status(&mut self, index: usize, status: &v1::OperationStatus) {
        self.check_operation_status(status);
        if let Some(call) = build::acknowledge(status).and_then(|call| call.acknowledge_operation_status) {
            let agent = AgentId::from(&call.agent_id.expect("agents name themselves"));
            let action = SchedulerAction::AcknowledgeOperation {
                agent,
                id: call.operation_id,
                uuid: call.uuid.to_vec(),
            };
            self.call(index, action, Vec::new());
            if self.percent(10) {
                self.call(index, SchedulerAction::ReconcileOperations { operations: Vec::new() }, Vec::new());
            }
        }
    }
}

fn sized(resource: &Resource, thousandths: i64) -> Resource {
    let amount = Amount::Scalar(Milli::from_millis(thousandths));
    Resource { name: Arc::clone(&resource.name), amount, kind: Arc::clone(&resource.kind) }
}
