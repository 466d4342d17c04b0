//! Backs a cluster up, takes a resident app through crashes, scaling and removals of hosts, and restores the backup.
//!
//! The invariants: no instance starts on a volume that its app has abandoned, although the restored records call it
//! current. That volume is reported as diverged, and all others are used again.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use ::marathon::logic::spec::{Constraint, PortDefinition};
use ::marathon::logic::{Change, InstanceId, PathId, Request, Reservation, ReservationId, Spec};
use master::logic::RegistryState;
use model::Milli;
use scheduling::RestorePoint;
use scheduling::records::encode;

use super::Simulation;
use super::logic::host_of;
use super::mutations::Mutation;
use super::resident::with_volume;
use crate::clocks::Process;
use crate::framework::FrameworkEvent;
use crate::framework::simulation::{self, Simulation as _};
use crate::world::World;

const DATABASE: &str = "/back/1";
const RESTORES: u64 = 2;
const TIMEOUT: Duration = Duration::from_secs(1500);
const POLL_INTERVAL: Duration = Duration::from_secs(2);

type Check = Result<(), String>;

struct Backup {
    registry: RegistryState,
    records: BTreeMap<String, Vec<u8>>,
    millis: i64,
}

pub(super) struct Restores {
    sim: Simulation,
    /// The number of instances with which the database uses all its volumes.
    size: u32,
    failovers: u64,
}

fn database() -> Spec {
    let constraint = ["hostname", "UNIQUE"].map(str::to_owned);
    let spec = Spec {
        cmd: Some("run 0".to_owned()),
        cpus: Milli::from_millis(1000),
        mem: Milli::from_millis(100_000),
        role: Some(::marathon::logic::RESIDENT_ROLE.to_owned()),
        port_definitions: Some(vec![PortDefinition::default()]),
        constraints: vec![Constraint::from_items(&constraint).expect("it is valid")],
        ..Spec::default()
    };
    with_volume(spec, 100)
}

impl Restores {
    pub(super) fn new(seed: u64, mutation: Option<Mutation>) -> Restores {
        // In this kind of simulation hosts have spare room, and masters don't forget lost agents.
        let mut sim = Simulation::with_volumes(8 * seed + 2, mutation);
        sim.end_faults();
        let size = sim.one_of(&[1, 1, 2]);
        Restores { sim, size, failovers: 0 }
    }

    /// The running instances, by their reservations.
    fn running(&self) -> BTreeMap<ReservationId, InstanceId> {
        let tasks = self.sim.tasks.iter().filter(|(_, task)| self.sim.runs(task));
        tasks.filter_map(|(id, task)| Some((task.reservation.clone()?, id.clone()))).collect()
    }

    fn wait_for(&mut self, check: impl Fn(&Restores) -> Check) -> Check {
        let deadline = self.sim.world.now + TIMEOUT;
        loop {
            self.run_for(POLL_INTERVAL)?;
            let outcome = check(self);
            if outcome.is_ok() || self.sim.world.now > deadline {
                return outcome;
            }
        }
    }

    fn check_agents_are_back(&self) -> Check {
        let master = &self.sim.world.leader().ok_or("no master leads")?.state;
        let connected = master.agents.values().filter(|agent| agent.link.is_some()).count();
        if connected == self.sim.hosts.len() { Ok(()) } else { Err("an agent is not back".to_owned()) }
    }

    fn check_survivors_are_adopted(&self) -> Check {
        let unknown = self.running().into_values().find(|id| !self.sim.store.instances.contains_key(id));
        unknown.map_or(Ok(()), |id| Err(format!("{id:?} is not adopted")))
    }

    fn converge(&mut self) -> Check {
        self.wait_for(|restores| restores.sim.final_state(&BTreeSet::new()))
    }

    fn scale(&mut self, count: u32) -> Check {
        let change = self.sim.change([(PathId::new(DATABASE), Some((database(), count)))].into());
        self.sim.send_request(Request::Change(Change { force: true, ..change }));
        self.converge()
    }

    /// Removes the host of an instance, and lets it rejoin with its volume once that is replaced.
    fn replace_host(&mut self) -> Check {
        let mut running = Vec::from_iter(self.running());
        let index = self.sim.world.pick(running.len());
        let (reservation, instance) = running.swap_remove(index);
        let record = self.sim.store.instances[&instance].clone();
        let host = host_of(&record);

        self.sim.record_host_fault(host);
        let world = &mut self.sim.world;
        world.agents[host].partitioned_until = world.now + 2 * TIMEOUT;
        world.reboot_host(host);
        world.mark_agent_gone(record.agent.id.clone());
        self.converge()?;

        self.sim.residents.abandoned.insert(reservation);
        self.sim.world.agents[host].partitioned_until = self.sim.world.now;
        self.wait_for(Restores::check_agents_are_back)
    }

    fn back_up(&mut self) -> Result<Backup, String> {
        let now = self.sim.world.clocks(Process::Scheduler(self.sim.store.epoch));
        let backup = Backup {
            registry: self.sim.world.registry.contents.clone(),
            records: self.sim.disk.clone(),
            millis: now.wall.micros() / 1000,
        };
        self.run_for(POLL_INTERVAL)?;
        Ok(backup)
    }

    /// Replaces the stores of master and Marathon, with raised epochs. Tasks keep running.
    fn restore(&mut self, backup: Backup) -> Check {
        self.log(|| "the backup is restored".to_owned());
        let Backup { mut registry, mut records, millis } = backup;
        let sim = &mut self.sim;
        sim.processes.clear();
        sim.world.kill_leader();

        let now = sim.world.clocks(Process::Scheduler(sim.store.epoch));
        registry.epoch = sim.world.registry.contents.epoch;
        Arc::make_mut(&mut registry.grants).mark_restored(now.wall.micros().unsigned_abs() / 1_000_000);
        sim.world.registry.contents = registry;

        sim.store.epoch += 1;
        let point = RestorePoint { epoch: sim.store.epoch, backup_millis: millis };
        records.insert(RestorePoint::KEY.to_owned(), encode(&point));
        sim.disk = records;
        sim.store = sim.read_disk();

        self.wait_for(Restores::check_agents_are_back)?;
        self.sim.elect();
        self.wait_for(Restores::check_survivors_are_adopted)
    }

    /// Waits for a random time, after which Marathon often fails over.
    fn pause(&mut self) -> Check {
        let limit = self.one_of(&[50, 15_000, 200_000]);
        let pause = self.below(limit);
        self.run_for(Duration::from_millis(pause))?;

        if self.percent(60) {
            self.failovers += 1;
            self.sim.elect();
        }
        Ok(())
    }

    fn play_round(&mut self) -> Check {
        let saved_count = self.one_of(&[self.size, self.size, self.size - 1]);
        self.scale(saved_count)?;
        let backup = self.back_up()?;

        self.scale(self.size)?;
        if self.percent(40) {
            self.running().values().for_each(|id| self.sim.crash(id));
            self.converge()?;
        }
        self.replace_host()?;
        let current = self.running();

        self.restore(backup)?;
        self.pause()?;
        // Repeating the restored count is no change, and so stops no survivor.
        if saved_count > 0 && self.percent(40) {
            self.scale(0)?;
            self.pause()?;
        }
        self.size += 1;
        self.scale(self.size)?;

        let running = self.running();
        if let Some(id) = current.keys().find(|id| !running.contains_key(id)) {
            return Err(format!("the current volume of {id:?} is not used again"));
        }
        let is_reported =
            |id: &ReservationId| self.sim.store.reservations.get(id).is_some_and(Reservation::is_diverged);
        let unreported = self.sim.residents.abandoned.iter().find(|id| !is_reported(id));
        unreported.map_or(Ok(()), |id| Err(format!("the volume of {id:?} is not reported as diverged")))
    }
}

impl simulation::Simulation for Restores {
    const ONE: &'static str = Simulation::ONE;
    const MANY: &'static str = Simulation::MANY;
    const MODULE: &'static str = Simulation::MODULE;

    fn run(&mut self) -> Check {
        self.run_for(Duration::from_secs(30))?;
        self.scale(self.size)?;
        (0..RESTORES).try_for_each(|_| self.play_round())
    }

    fn world(&mut self) -> &mut World {
        &mut self.sim.world
    }

    fn counts(&self) -> [u64; 3] {
        [self.sim.checks.counts[0], self.sim.residents.abandoned.len() as u64, self.failovers]
    }

    fn handle(&mut self, event: FrameworkEvent) {
        self.sim.handle(event);
    }
}
