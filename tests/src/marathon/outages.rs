//! Daily work while a fault lasts: a host stays dead, silent, deactivated or draining, and users go on.
//!
//! After each operation, whatever can run on the remaining hosts must run within [`DEADLINE`]. Every instance that the
//! operation doesn't concern must keep its task, and a replica that only restarts must keep its files. The database is pinned
//! to its host, which stands for its volume, so it must never run twice. The faults are repaired only at the end.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ::marathon::logic::spec::{Constraint, Share, UnreachableStrategy, UpgradeStrategy};
use ::marathon::logic::{Change, InstanceId, PathId, Request, Spec};
use master::logic::{DrainPhase, MaintenanceAction};
use model::AgentId;
use model::replicas::KEPT_ROOT_LABEL;
use wire::v1;

use super::cluster::FOREVER;
use super::logic::{count, host_of};
use super::replicas::{FORMAT_LABEL, STOPPED_LABEL, as_service};
use super::{Simulation, apps};
use crate::framework::FrameworkEvent;
use crate::framework::simulation::{self, Simulation as _};
use crate::world::World;

const DATABASE: &str = "/back/1";
/// A Compose service with one replica, on whose host the first fault strikes.
const WEB: &str = "/front/3";
/// Covers a failover, the detection of a lost agent, and a rolling update of one instance at a time.
const DEADLINE: Duration = Duration::from_secs(600);
const POLL_INTERVAL: Duration = Duration::from_secs(3);
/// Kills that an operation causes by mistake show within this time after the cluster has converged.
const SETTLING_TIME: Duration = Duration::from_secs(9);
/// Longer than any `inactiveAfterSeconds` of the apps, and than a new master waits for an agent.
const DETECTION_TIME: Duration = Duration::from_secs(200);
const OPERATIONS: usize = 10;

type Check = Result<(), String>;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Fault {
    Dead,
    /// The agent doesn't reach the master, and its containers run on.
    Silent,
    Deactivated,
    Draining,
    /// No host takes new tasks, so replicas can only return to their own.
    AllDeactivated,
}

const FAULTS: [Fault; 5] =
    [Fault::Dead, Fault::Silent, Fault::Deactivated, Fault::Draining, Fault::AllDeactivated];

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Operation {
    Crash,
    Restart,
    Update,
    Scale,
    StopAndStart,
    DownAndUp,
    /// Marathon, the master or both restart, and nothing else happens.
    Failover,
}

pub(super) struct Outages {
    sim: Simulation,
    /// The faulty hosts.
    faults: BTreeMap<usize, Fault>,
    database_host: usize,
    /// Apps with an instance on a lost host that their definition forbids to replace.
    blocked: BTreeSet<PathId>,
    operations: u64,
    failovers: u64,
}

fn constraint(items: &[&str]) -> Constraint {
    let items: Vec<String> = items.iter().map(|item| (*item).to_owned()).collect();
    Constraint::from_items(&items).expect("it is valid")
}

/// The same definition as a Compose service with kept roots, which stops an instance before its successor starts.
fn as_single_service(spec: Spec) -> Spec {
    let upgrade_strategy =
        UpgradeStrategy { minimum_health_capacity: Share::NONE, maximum_over_capacity: Share::NONE };
    let unreachable_strategy = UnreachableStrategy::default();
    as_service(Spec { upgrade_strategy, unreachable_strategy, ..spec }, true)
}

fn with_label(mut spec: Spec, key: &str, value: u64) -> Spec {
    spec.labels.insert(key.to_owned(), value.to_string());
    spec
}

impl Outages {
    pub(super) fn new(seed: u64) -> Outages {
        // In this kind of simulation hosts have spare resources, and masters don't forget lost agents.
        let mut sim = Simulation::new(8 * seed + 2, None);
        sim.replicas.are_recorded = true;
        sim.end_faults();
        Outages {
            sim,
            faults: BTreeMap::new(),
            database_host: 0,
            blocked: BTreeSet::new(),
            operations: 0,
            failovers: 0,
        }
    }

    /// Consecutive seeds have each fault in turn.
    fn first_fault(&self) -> Fault {
        let turn = self.sim.world.seed / 8 % FAULTS.len() as u64;
        FAULTS[usize::try_from(turn).expect("it is small")]
    }

    fn is_lost(&self, host: usize) -> bool {
        matches!(self.faults.get(&host), Some(Fault::Dead | Fault::Silent))
    }

    fn agent(&self, host: usize) -> AgentId {
        self.sim.hosts[host].agent.clone().expect("it has registered")
    }

    /// The instances of an app that run on hosts which aren't lost, with their hosts.
    fn instances(&self, app: &PathId) -> BTreeMap<InstanceId, usize> {
        let running = self.sim.tasks.iter().filter(|(id, task)| id.app == *app && self.sim.runs(task));
        let placed = running.filter_map(|(id, task)| Some((id.clone(), task.containers.as_ref()?.0)));
        placed.filter(|(_, host)| !self.is_lost(*host)).collect()
    }

    fn roots(&self, app: &PathId) -> BTreeSet<String> {
        self.instances(app).keys().filter_map(|id| self.sim.replicas.roots.get(id).cloned()).collect()
    }

    fn goal(&self, app: &PathId) -> (Spec, u32) {
        let goal = self.sim.store.apps.get(app).and_then(|app| app.desired.as_ref()).expect("it is deployed");
        ((*goal.spec).clone(), count(goal))
    }

    /// A definition that works, without dependencies, and with few enough instances for the hosts that will remain.
    fn random_app(&mut self, app: &PathId) -> (Spec, u32) {
        let mut spec = apps::repaired(&self.sim.random_spec(app));
        spec.dependencies.clear();
        if self.percent(20) {
            spec.constraints = vec![constraint(&["rack", "UNIQUE"])];
            spec.upgrade_strategy.minimum_health_capacity = Share::NONE;
            spec.upgrade_strategy.maximum_over_capacity = Share::NONE;
            // With one in each rack, the successor of a lost instance must run in the same rack.
            return (self.sim.add_service_labels(spec), 3);
        }

        let count = self.one_of(if apps::needs_hosts(&spec) { &[1, 2] } else { &[1, 2, 2, 3] });
        (self.sim.add_service_labels(spec), count)
    }

    /// Sends a change until it is stored. A leader that is being replaced may lose it.
    fn send(&mut self, app: &PathId, goal: Option<(Spec, u32)>, is_restart: bool) -> Check {
        let version = |sim: &Simulation| Some(sim.store.apps.get(app)?.desired.as_ref()?.version);
        let before = version(&self.sim);
        let deadline = self.sim.world.now + DEADLINE;

        while version(&self.sim) == before {
            if self.sim.world.now > deadline {
                return Err(format!("the change of {app} is never stored"));
            }
            let mut change = Change { force: true, ..self.sim.change([(app.clone(), goal.clone())].into()) };
            for target in change.apps.values_mut().filter_map(|app| app.target.as_mut()) {
                target.restart = is_restart;
            }
            self.sim.send_request(Request::Change(change));
            self.run_for(Duration::from_millis(200))?;
        }
        Ok(())
    }

    /// Restarts Marathon, the master, or both as `tepui server` does.
    fn fail_over(&mut self) {
        self.failovers += 1;
        let kind = self.below(4);
        if kind != 0 {
            self.sim.elect();
        }
        if kind < 2 {
            self.sim.world.kill_leader();
        }
    }

    /// Sometimes fails over in the middle of an operation.
    fn disturb(&mut self) -> Check {
        if self.percent(30) {
            let limit = self.one_of(&[50, 2_000, 15_000]);
            let pause = self.below(limit);
            self.run_for(Duration::from_millis(pause))?;
            self.fail_over();
        }
        Ok(())
    }

    /// Checks that an app runs all instances that the remaining hosts allow, and that none lingers on a draining host.
    fn check_app(&self, app: &PathId) -> Check {
        let stored = self.sim.store.apps.get(app);
        let goal = stored.and_then(|app| app.desired.as_ref());
        let instances = self.instances(app);
        let is_database = app.as_str() == DATABASE;

        let mut wanted = goal.map_or(0, count) as usize;
        if self.blocked.contains(app) || (is_database && self.is_lost(self.database_host)) {
            let records = self.sim.store.instances.iter().filter(|(id, _)| id.app == *app);
            wanted -= records.filter(|(_, instance)| self.is_lost(host_of(instance))).count();
        } else if stored.is_some_and(|app| app.rollout.is_some()) {
            return Err(format!("{app} is still being deployed, and runs {instances:?}"));
        }

        let serves_goal = |id: &InstanceId| {
            let task = &self.sim.tasks[id];
            goal.is_some_and(|goal| goal.config == task.config) && self.sim.is_reachable(task)
        };
        if instances.len() != wanted || !instances.keys().all(serves_goal) {
            return Err(format!("{app} runs {instances:?} instead of {wanted} current instances"));
        }
        let may_stay = is_database || self.blocked.contains(app);
        if !may_stay && instances.values().any(|host| self.faults.get(host) == Some(&Fault::Draining)) {
            return Err(format!("{app} stays on a draining host"));
        }
        Ok(())
    }

    /// Checks what must hold at any moment.
    fn check_database(&self) -> Check {
        let tasks = self.sim.tasks.iter().filter(|(id, _)| id.app.as_str() == DATABASE);
        if tasks.filter(|(_, task)| self.sim.runs(task)).count() > 1 {
            return Err("the database runs twice on its volume".to_owned());
        }

        let deactivation =
            self.sim.world.registry.contents.maintenance.deactivated.get(&self.agent(self.database_host));
        let drain = deactivation.and_then(|deactivation| deactivation.drain);
        if drain.is_some_and(|drain| drain.phase != DrainPhase::Moving) {
            return Err("the drain of the database's host has gone on without it".to_owned());
        }
        Ok(())
    }

    fn check_converged(&self) -> Check {
        let master = &self.sim.world.leader().ok_or("no master leads")?.state;
        if !master.frameworks.values().any(|framework| framework.stream.is_some()) {
            return Err("Marathon has not subscribed".to_owned());
        }
        for host in (0..self.sim.hosts.len()).filter(|host| !self.is_lost(*host)) {
            if master.agents.get(&self.agent(host)).is_none_or(|agent| agent.link.is_none()) {
                return Err(format!("host {host} is not back"));
            }
        }

        apps::all().iter().try_for_each(|app| self.check_app(app))
    }

    /// Runs until `check` holds, and still does a little later.
    fn wait_until(&mut self, check: fn(&Outages) -> Check) -> Check {
        let deadline = self.sim.world.now + DEADLINE;
        let mut holds_since = None;
        loop {
            self.run_for(POLL_INTERVAL)?;
            self.check_database()?;

            let now = self.sim.world.now;
            match check(self) {
                Ok(()) if now >= *holds_since.get_or_insert(now) + SETTLING_TIME => return Ok(()),
                Ok(()) => {}
                Err(why) if now > deadline => return Err(why),
                Err(_) => holds_since = None,
            }
        }
    }

    fn converge(&mut self) -> Check {
        self.disturb()?;
        self.wait_until(Outages::check_converged)
    }

    fn deploy(&mut self, app: &PathId, goal: Option<(Spec, u32)>) -> Check {
        self.send(app, goal, false)?;
        self.converge()
    }

    /// Deploys all apps. Returns the host of [`WEB`], where the database mostly runs, too.
    fn deploy_all(&mut self) -> Result<usize, String> {
        self.run_for(Duration::from_secs(20))?;
        for app in apps::all().into_iter().filter(|app| app.as_str() != DATABASE) {
            let (spec, count) = self.random_app(&app);
            let goal = if app.as_str() == WEB { (as_single_service(spec), 1) } else { (spec, count) };
            self.send(&app, Some(goal), false)?;
        }
        self.wait_until(Outages::check_converged)?;

        let host = self.instances(&PathId::new(WEB)).into_values().next().ok_or("the site doesn't run")?;
        self.database_host = if self.percent(75) { host } else { self.sim.world.pick(self.sim.hosts.len()) };
        let database = PathId::new(DATABASE);
        let (spec, _) = self.random_app(&database);
        let pin = constraint(&["hostname", "IS", &format!("host{}", self.database_host)]);
        self.deploy(&database, Some((as_single_service(Spec { constraints: vec![pin], ..spec }), 1)))?;
        Ok(host)
    }

    fn begin_fault(&mut self, host: usize, fault: Fault) -> Check {
        self.log(|| format!("lasting fault: host {host} is {fault:?}"));
        self.sim.record_host_fault(host);
        self.faults.insert(host, fault);
        let agent = self.agent(host);

        let action = match fault {
            Fault::Dead | Fault::Silent => return self.lose_host(host, fault),
            Fault::Deactivated | Fault::AllDeactivated => MaintenanceAction::Deactivate(agent),
            Fault::Draining => {
                self.sim.residents.moving_until = self.sim.world.now + FOREVER;
                MaintenanceAction::Drain { agent, config: v1::DrainConfig::default(), moves_first: true }
            }
        };
        self.sim.world.call_about_maintenance(action);
        self.run_for(Duration::from_secs(10))
    }

    fn lose_host(&mut self, host: usize, fault: Fault) -> Check {
        for (id, instance) in &self.sim.store.instances {
            if host_of(instance) == host
                && self.goal(&id.app).0.unreachable_strategy == UnreachableStrategy::Disabled
            {
                self.blocked.insert(id.app.clone());
            }
        }

        if fault == Fault::Dead {
            self.sim.power_off(host);
        } else {
            self.sim.cut_off(host);
        }
        self.disturb()?;
        self.run_for(DETECTION_TIME)
    }

    /// The operations that can succeed for an app. Without a record, nothing starts on a host that takes no new tasks.
    fn possible_operations(&self, app: &PathId) -> Vec<Operation> {
        use Operation::{Crash, DownAndUp, Failover, Restart, Scale, StopAndStart, Update};

        let (spec, _) = self.goal(app);
        let is_service = spec.labels.contains_key(FORMAT_LABEL);
        let is_closed = self.first_fault() == Fault::AllDeactivated;
        match app.as_str() {
            DATABASE if self.is_lost(self.database_host) => vec![Failover],
            DATABASE => vec![Crash, Crash, Restart, Update, Failover],
            WEB if is_closed => vec![Crash, Restart, Update, StopAndStart, Failover],
            _ if is_closed && !is_service => vec![Failover],
            _ if is_closed || self.blocked.contains(app) => vec![Crash, Failover],
            WEB => vec![Crash, Crash, Restart, Update, StopAndStart, DownAndUp, Failover, Failover],
            _ => vec![Crash, Crash, Restart, Update, Scale, StopAndStart, DownAndUp, Failover],
        }
    }

    /// Carries out an operation. Returns how many of the app's instances must have kept their tasks.
    fn operate(&mut self, operation: Operation, app: &PathId) -> Result<usize, String> {
        let (spec, count) = self.goal(app);
        let instances = Vec::from_iter(self.instances(app).into_keys());

        match operation {
            Operation::Crash if !instances.is_empty() => {
                let index = self.sim.world.pick(instances.len());
                self.sim.crash(&instances[index]);
                return self.converge().map(|()| instances.len() - 1);
            }
            Operation::Crash | Operation::Failover => {
                self.fail_over();
                return self.converge().map(|()| instances.len());
            }
            Operation::Scale => {
                let new_count = if count > 1 { count - 1 } else { 2 };
                return self.deploy(app, Some((spec, new_count))).map(|()| count.min(new_count) as usize);
            }
            Operation::Restart => {
                self.send(app, Some((spec, count)), true)?;
                self.converge()?;
            }
            Operation::Update => {
                self.deploy(app, Some((with_label(spec, "edit", self.operations), count)))?;
            }
            Operation::StopAndStart => {
                self.deploy(app, Some((with_label(spec.clone(), STOPPED_LABEL, count.into()), 0)))?;
                self.deploy(app, Some((spec, count)))?;
            }
            Operation::DownAndUp => {
                self.deploy(app, None)?;
                self.deploy(app, Some((spec, count)))?;
            }
        }
        Ok(0)
    }

    /// Carries out an operation, and checks which tasks and which files have survived it.
    fn check_operation(&mut self, operation: Operation, app: &PathId) -> Check {
        self.log(|| format!("operation: {operation:?} of {app}"));
        self.operations += 1;
        let before: Vec<_> = apps::all().into_iter().map(|app| (self.instances(&app), app)).collect();
        let roots = self.roots(app);
        // A replica prefers to leave a host that takes no new tasks.
        let may_move = app.as_str() != DATABASE
            && self.first_fault() != Fault::AllDeactivated
            && self.instances(app).values().any(|host| self.faults.contains_key(host));

        let survivors = self.operate(operation, app)?;

        for (instances, other) in before {
            let after = self.instances(&other);
            let kept = instances.keys().filter(|id| after.contains_key(*id)).count();
            if kept < if other == *app { survivors } else { instances.len() } {
                return Err(format!(
                    "{other} had {instances:?}, and is killed without a cause; it has {after:?}"
                ));
            }
        }

        let keeps_files = self.goal(app).0.labels.contains_key(KEPT_ROOT_LABEL)
            && matches!(operation, Operation::Crash | Operation::Restart | Operation::StopAndStart);
        if keeps_files && !may_move && self.roots(app) != roots {
            return Err(format!("the roots {roots:?} are replaced by {:?}", self.roots(app)));
        }
        Ok(())
    }

    /// Brings all hosts back, sometimes to a new leader that has yet to learn what runs there.
    fn repair(&mut self) -> Check {
        self.log(|| "the faults are repaired".to_owned());
        for (host, fault) in self.faults.clone() {
            self.sim.record_host_fault(host);
            if matches!(fault, Fault::Dead | Fault::Silent) {
                self.sim.world.agents[host].partitioned_until = self.sim.world.now;
            } else {
                self.sim.world.call_about_maintenance(MaintenanceAction::Reactivate(self.agent(host)));
            }
        }
        self.run_for(Duration::from_millis(500))?;
        self.faults.clear();

        if self.percent(50) {
            self.fail_over();
        }
        self.wait_until(|outages| {
            let contacts = &outages.sim.hosts;
            if contacts.iter().any(|contact| contact.lost) {
                return Err("a host is not back".to_owned());
            }
            apps::all().iter().try_for_each(|app| outages.check_app(app))
        })?;
        self.sim.calm_since = Some(self.sim.world.now);
        self.sim.converge()
    }
}

impl simulation::Simulation for Outages {
    const ONE: &'static str = Simulation::ONE;
    const MANY: &'static str = Simulation::MANY;
    const MODULE: &'static str = Simulation::MODULE;

    fn run(&mut self) -> Check {
        let first_host = self.deploy_all()?;
        let fault = self.first_fault();
        let hosts = self.sim.hosts.len();
        if fault == Fault::AllDeactivated {
            (0..hosts).try_for_each(|host| self.begin_fault(host, fault))?;
        } else {
            self.begin_fault(first_host, fault)?;
        }
        self.converge().map_err(|why| format!("{fault:?}: {why}"))?;

        for step in 0..OPERATIONS {
            // The next host is in another rack.
            if step == OPERATIONS / 2 && fault != Fault::AllDeactivated && self.percent(30) {
                let second = self.one_of(&FAULTS[..4]);
                self.begin_fault((first_host + 1) % hosts, second)?;
                self.converge().map_err(|why| format!("{fault:?}, then {second:?}: {why}"))?;
            }

            // Half of the operations concern the two services of the faulty host.
            let all = apps::all();
            let app = if self.percent(50) {
                PathId::new(self.one_of(&[DATABASE, WEB]))
            } else {
                all[self.sim.world.pick(all.len())].clone()
            };
            let possible = self.possible_operations(&app);
            let operation = self.one_of(&possible);
            self.check_operation(operation, &app)
                .map_err(|why| format!("{operation:?} of {app} under {:?}: {why}", self.faults))?;
        }

        self.repair().map_err(|why| format!("repair of {fault:?}: {why}"))
    }

    fn world(&mut self) -> &mut World {
        &mut self.sim.world
    }

    fn counts(&self) -> [u64; 3] {
        [self.operations, self.failovers, self.sim.replicas.used_holds]
    }

    fn handle(&mut self, event: FrameworkEvent) {
        self.sim.handle(event);
    }
}
