//! A database is renamed, or deleted and created again, while its host may be cut off and leaders fail.
//!
//! Its data is a host path, and its apps and pods are pinned to that host. The invariant: no container starts while one of
//! another instance runs. After each change, the successor must start by itself.

use std::collections::BTreeMap;
use std::time::Duration;

use ::marathon::logic::spec::{
    Constraint, Container, PodVolume, Share, UpgradeStrategy, Volume, VolumeMount,
};
use ::marathon::logic::{Change, InstanceId, PathId, Request, Spec};

use super::{Simulation, apps};
use crate::framework::FrameworkEvent;
use crate::framework::simulation::{self, Simulation as _};
use crate::world::World;

const HOST: usize = 1;
const DATA: &str = "/srv/data";
const CHANGES: usize = 6;
/// Covers a failover and the return of an agent.
const DEADLINE: Duration = Duration::from_secs(600);

type Check = Result<(), String>;

pub(super) struct Renames {
    sim: Simulation,
    failovers: u64,
    /// The changes that were made while the host was lost.
    blind_changes: u64,
}

impl Renames {
    pub(super) fn new(seed: u64) -> Renames {
        // In this kind of simulation hosts have spare resources, and masters don't forget lost agents.
        let mut sim = Simulation::new(8 * seed + 2, None);
        sim.replicas.are_recorded = true;
        sim.end_faults();
        Renames { sim, failovers: 0, blind_changes: 0 }
    }

    fn database(&mut self, app: &PathId) -> Spec {
        let pin = ["hostname".to_owned(), "IS".to_owned(), format!("host{HOST}")];
        let mut spec = Spec {
            constraints: vec![Constraint::from_items(&pin).expect("it is valid")],
            dependencies: Vec::new(),
            upgrade_strategy: UpgradeStrategy {
                minimum_health_capacity: Share::NONE,
                maximum_over_capacity: Share::NONE,
            },
            ..apps::repaired(&self.sim.random_spec(app))
        };

        let host = Some(DATA.to_owned());
        if let Some(pod) = &mut spec.pod {
            let name = "data".to_owned();
            let mount = VolumeMount { name: name.clone(), mount_path: "/data".to_owned(), read_only: false };
            pod.containers[0].volume_mounts.push(mount);
            pod.volumes.push(PodVolume { name, host, persistent: None, external: None, secret: None });
        } else {
            let volume = Volume { container_path: "/data".to_owned(), host_path: host, ..Volume::default() };
            spec.container.get_or_insert_with(Container::default).volumes.push(volume);
        }
        if self.percent(50) { self.sim.add_service_labels(spec) } else { spec }
    }

    fn running(&self) -> Vec<&InstanceId> {
        self.sim.tasks.iter().filter(|(_, task)| self.sim.runs(task)).map(|(id, _)| id).collect()
    }

    /// Sends a change until it is stored. A leader that is being replaced may lose it.
    fn send(&mut self, goals: &BTreeMap<PathId, Option<(Spec, u32)>>) -> Check {
        let is_stored = |sim: &Simulation| {
            let exists = |app: &PathId| sim.store.apps.get(app).is_some_and(|app| app.desired.is_some());
            goals.iter().all(|(app, goal)| exists(app) == goal.is_some())
        };
        let deadline = self.sim.world.now + DEADLINE;

        while !is_stored(&self.sim) {
            if self.sim.world.now > deadline {
                return Err("the change is never stored".to_owned());
            }
            let change = Change { force: true, ..self.sim.change(goals.clone()) };
            self.sim.send_request(Request::Change(change));
            self.run_for(Duration::from_millis(200))?;
        }
        Ok(())
    }

    /// Lets some time pass. Then Marathon, the master or both may restart.
    fn disturb(&mut self) -> Check {
        let limit = self.one_of(&[50, 2_000, 40_000]);
        let pause = self.below(limit);
        self.run_for(Duration::from_millis(pause))?;

        let kind = self.below(7);
        if kind < 2 {
            self.sim.elect();
        }
        if kind == 1 || kind == 2 {
            self.sim.world.kill_leader();
        }
        self.failovers += u64::from(kind <= 2);
        Ok(())
    }

    fn wait_for(&mut self, app: &PathId) -> Check {
        let serves = |sim: &Simulation| {
            let Some(record) = sim.store.apps.get(app).filter(|record| record.rollout.is_none()) else {
                return false;
            };
            let config = record.desired.as_ref().map(|goal| goal.config);
            sim.tasks
                .iter()
                .any(|(id, task)| id.app == *app && Some(task.config) == config && sim.is_reachable(task))
        };
        let deadline = self.sim.world.now + DEADLINE;

        while !serves(&self.sim) {
            if self.sim.world.now > deadline {
                return Err(format!("{app} doesn't start; {:?} run", self.running()));
            }
            self.run_for(Duration::from_secs(3))?;
        }
        Ok(())
    }

    /// Replaces an app by one that may have the same path.
    fn replace(&mut self, old: &PathId, new: &PathId) -> Check {
        self.log(|| format!("{old} is replaced by {new}"));
        let silence = self.one_of(&[0, 5, 200, 200]);
        if silence > 0 {
            self.sim.cut_off(HOST);
            self.run_for(Duration::from_secs(silence))?;
        }
        self.blind_changes += u64::from(silence == 200);

        let mut goals = BTreeMap::from([(old.clone(), None)]);
        if old == new || self.percent(50) {
            self.send(&std::mem::take(&mut goals))?;
            self.disturb()?;
        }
        goals.insert(new.clone(), Some((self.database(new), 1)));
        self.send(&goals)?;
        self.disturb()?;

        self.sim.record_host_fault(HOST);
        self.sim.world.agents[HOST].partitioned_until = self.sim.world.now;
        self.disturb()?;
        self.wait_for(new)
    }
}

impl simulation::Simulation for Renames {
    const ONE: &'static str = Simulation::ONE;
    const MANY: &'static str = Simulation::MANY;
    const MODULE: &'static str = Simulation::MODULE;

    fn run(&mut self) -> Check {
        self.run_for(Duration::from_secs(20))?;
        let paths = apps::all();
        let mut app = &paths[self.sim.world.pick(paths.len())];
        let first = self.database(app);
        self.send(&[(app.clone(), Some((first, 1)))].into())?;
        self.wait_for(app)?;

        for _ in 0..CHANGES {
            let successor = &paths[self.sim.world.pick(paths.len())];
            self.replace(app, successor)?;
            app = successor;
        }

        self.sim.calm_since = Some(self.sim.world.now);
        self.sim.converge()
    }

    fn world(&mut self) -> &mut World {
        &mut self.sim.world
    }

    fn counts(&self) -> [u64; 3] {
        [self.sim.checks.counts[0], self.failovers, self.blind_changes]
    }

    fn handle(&mut self, event: FrameworkEvent) {
        let is_launch = matches!(event, FrameworkEvent::Launched(..));
        self.sim.handle(event);
        if is_launch && self.running().len() > 1 {
            let violation = format!("{:?} write to the same data", self.running());
            self.fail(violation);
        }
    }
}
