//! Simulates the logic of the Marathon scheduler with the real logic of masters and agents, and injects faults. Each
//! seed is one cluster.
//!
//! The cluster is a [`World`] with Marathon as the only scheduler, so all invariants of masters and agents are checked,
//! too. Marathon's processes die, and are replaced without noticing it at once. Their disk is slow and splits batches
//! of writes. Calls are lost or late (`process`). Masters, agents, hosts, and their disks and connections fail
//! (`cluster`). A client changes apps and pods all the time, and the health checker breaks at times (`client`). `check`
//! has the invariants, which are checked against the disk and the containers, never against the scheduler's memory.
//! `mutations` removes one protection at a time; then some seed must break an invariant. `resident` adds
//! persistent volumes and drained agents to some simulations, `images` pulls, `digests` moving tags, and `ports` updates
//! that must open a port. `replicas` makes apps Compose services. `convergence` has the deadlines after the last fault.
//! `restores` restores backups of the cluster, `outages` has faults that last, and `renames` passes data from one app to the
//! next. `stand_ins` pauses hosts and cuts their power. `logic` has all code that depends on the types of the scheduler's events and effects.

mod apps;
mod check;
mod client;
mod cluster;
mod convergence;
mod digests;
mod drains;
mod images;
mod logic;
mod mutations;
mod outages;
mod ports;
mod process;
mod renames;
mod replicas;
mod resident;
mod restores;
mod seeds;
mod stand_ins;

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ::marathon::logic::{InstanceId, StoredState};
use model::Instant;

use crate::framework::{self, simulation::Simulation as _};
use crate::world::World;

use process::Call;

/// Number of events between two audits of the master. Other simulations audit after each event.
const AUDIT_EVERY: u64 = 100;

/// An event of the simulation that concerns Marathon. Its processes are identified by their epochs.
#[derive(Clone, Debug)]
pub enum MarathonEvent {
    /// The records of a process were written.
    WriteDone(u64),
    /// A process checks its timers.
    Tick(u64),
    /// A process reconciles the events that it has applied.
    Reconcile(u64),
    /// A new process becomes leader.
    Elect,
    /// A process subscribes to the master.
    Subscribe(u64),
    /// A call arrives at the master.
    CallArrives(Box<Call>),
    /// A program ends by itself.
    TaskFails(InstanceId),
    /// A fault is injected.
    Fault,
    /// The simulation updates the links between master and hosts.
    PollHosts,
    /// The leader's health checks run.
    CheckHealth,
    /// For a while all health checks fail.
    HealthCheckerBreaks,
    /// A client sends a request.
    ClientRequest,
    /// The drain of an agent begins or ends.
    ToggleDrain,
    /// The leader sends its orders to pull images.
    PollPulls,
    /// The leader asks where instances listen.
    PollPorts,
    /// An agent has pulled an image, or failed to.
    PullEnds(Box<images::Pull>),
}

struct Simulation {
    /// The simulated cluster: masters, agents, network and event queue.
    world: World,
    /// The protection that is removed.
    mutation: Option<mutations::Mutation>,
    /// Time at which the faults ended.
    calm_since: Option<Instant>,
    /// The records on disk, as the process wrote them.
    disk: BTreeMap<String, Vec<u8>>,
    /// The same records, for the checks.
    store: StoredState,
    /// Marathon processes by epoch. Old leaders keep running until they notice that they were replaced.
    processes: BTreeMap<u64, process::Process>,
    /// Links between the master and the hosts, by index.
    hosts: Vec<cluster::Contact>,
    /// All tasks that a master ever launched.
    tasks: BTreeMap<InstanceId, cluster::Task>,
    /// All health checks fail until this time.
    checker_broken_until: Instant,
    /// The next container of a task stays in preparation until it is killed.
    next_container_hangs: bool,
    client: client::Client,
    checks: check::Checks,
    /// Whether some apps have persistent volumes, and agents are drained.
    has_volumes: bool,
    residents: resident::Residents,
    replicas: replicas::Replicas,
    /// Whether apps have images.
    has_images: bool,
    /// The images that some agent has pulled, for a launch or ahead of it.
    pulled: BTreeSet<String>,
    digests: digests::Digests,
    drains: drains::Drains,
    /// Whether apps have a routed port, which updates await.
    has_routed_ports: bool,
    /// The number of instances that were launched with a port to await.
    gated_launches: u64,
    /// The host that dies in the middle of the faults, and never returns.
    doomed_host: Option<usize>,
}

impl Simulation {
    fn new(seed: u64, mutation: Option<mutations::Mutation>) -> Simulation {
        let mut world = World::new(seed);
        world.audit_every = AUDIT_EVERY;
        let mut sim = Simulation {
            world,
            mutation,
            calm_since: None,
            disk: BTreeMap::new(),
            store: StoredState::default(),
            processes: BTreeMap::new(),
            hosts: Vec::new(),
            tasks: BTreeMap::new(),
            checker_broken_until: Instant::ZERO,
            next_container_hangs: false,
            client: client::Client::default(),
            checks: check::Checks::default(),
            has_volumes: false,
            residents: resident::Residents::default(),
            replicas: replicas::Replicas::default(),
            has_images: false,
            pulled: BTreeSet::new(),
            digests: digests::Digests::default(),
            drains: drains::Drains::default(),
            has_routed_ports: false,
            gated_launches: 0,
            doomed_host: None,
        };
        sim.start_cluster();
        for event in [
            MarathonEvent::Elect,
            MarathonEvent::CheckHealth,
            MarathonEvent::ClientRequest,
            MarathonEvent::PollHosts,
            MarathonEvent::Fault,
        ] {
            sim.schedule(0, event);
        }
        if sim.hosts_fail() {
            sim.schedule_within(600_000, MarathonEvent::HealthCheckerBreaks);
        }
        sim
    }

    fn with_volumes(seed: u64, mutation: Option<mutations::Mutation>) -> Simulation {
        let mut sim = Simulation { has_volumes: true, ..Simulation::new(seed, mutation) };
        sim.schedule_within(200_000, MarathonEvent::ToggleDrain);
        sim
    }

    fn with_images(seed: u64) -> Simulation {
        let mut sim = Simulation { has_images: true, ..Simulation::new(seed, None) };
        sim.schedule(0, MarathonEvent::PollPulls);
        sim
    }

    fn with_routed_ports(seed: u64) -> Simulation {
        let mut sim = Simulation { has_routed_ports: true, ..Simulation::new(seed, None) };
        sim.schedule(0, MarathonEvent::PollPorts);
        sim
    }

    /// A simulation with replicas and spare resources, in which one host dies for good.
    fn with_dead_host(seed: u64) -> Simulation {
        let mut sim = Simulation::with_replicas(seed / 4 * 8 + seed % 4, None);
        // The first host is broken in some seeds.
        sim.doomed_host = Some(1 + sim.world.pick(sim.hosts.len() - 1));
        sim
    }

    /// Whether hosts fail. With even seeds only Marathon, the master and messages fail, so the checks excuse nothing.
    fn hosts_fail(&self) -> bool {
        self.world.seed % 2 == 1
    }

    /// Whether hosts always have free resources. True for half of the seeds.
    fn has_spare_capacity(&self) -> bool {
        self.world.seed % 8 < 4
    }

    /// Whether every container on the first host fails for ever, as if its disk were full. A resident instance would stay
    /// there.
    fn has_broken_host(&self) -> bool {
        self.world.seed % 8 == 1 && !self.has_volumes
    }

    fn is_chaotic(&self) -> bool {
        self.calm_since.is_none()
    }

    fn handle_own(&mut self, event: MarathonEvent) {
        match event {
            MarathonEvent::WriteDone(process) => self.write_done(process),
            MarathonEvent::Tick(process) => self.tick(process),
            MarathonEvent::Reconcile(process) => self.reconcile(process),
            // An event left over from a fault is ignored, because Marathon must converge without a restart.
            MarathonEvent::Elect if !self.is_chaotic() && self.processes.contains_key(&self.store.epoch) => {}
            MarathonEvent::Elect => self.elect(),
            MarathonEvent::Subscribe(process) => self.subscribe(process),
            MarathonEvent::CallArrives(call) => self.on_call(&call),
            MarathonEvent::TaskFails(task) => self.task_fails(&task),
            MarathonEvent::Fault => self.fault(),
            MarathonEvent::PollHosts => self.poll_hosts(),
            MarathonEvent::CheckHealth => self.check_health(),
            MarathonEvent::HealthCheckerBreaks => self.checker_breaks(),
            MarathonEvent::ClientRequest => self.client_request(),
            MarathonEvent::ToggleDrain => self.toggle_drain(),
            MarathonEvent::PollPulls => self.poll_pulls(),
            MarathonEvent::PollPorts => self.poll_ports(),
            MarathonEvent::PullEnds(pull) => self.pull_ends(*pull),
        }
    }
}

impl framework::simulation::Simulation for Simulation {
    const ONE: &'static str = "SIM_MARATHON";
    const MANY: &'static str = "SIM_MARATHONS";
    const MODULE: &'static str = "marathon::seeds";

    /// Runs with faults, then without, and checks that the cluster converges.
    fn run(&mut self) -> Result<(), String> {
        let chaos = Duration::from_millis(60_000 + self.below(900_000));
        if let Some(host) = self.doomed_host {
            self.run_for(chaos / 2)?;
            self.power_off(host);
            self.run_for(chaos / 2)?;
        } else {
            self.run_for(chaos)?;
        }
        self.end_faults();
        self.converge()
    }

    fn world(&mut self) -> &mut World {
        &mut self.world
    }

    fn counts(&self) -> [u64; 3] {
        let [launches, kills, strict_kills] = self.checks.counts;
        if self.replicas.are_recorded {
            return [launches, self.replicas.used_holds, self.replicas.reused_roots];
        }
        [launches, kills, if self.has_routed_ports { self.gated_launches } else { strict_kills }]
    }

    fn handle(&mut self, event: framework::FrameworkEvent) {
        match event {
            framework::FrameworkEvent::FromMaster(stream, event) => self.on_event(stream, &event),
            framework::FrameworkEvent::StreamEnds(stream) => self.stream_ends(stream),
            framework::FrameworkEvent::Launched(host, container) => {
                self.on_container_created(host, &container);
            }
            framework::FrameworkEvent::Marathon(event) => self.handle_own(event),
            framework::FrameworkEvent::Chronos(_) => unreachable!("there is only Marathon"),
        }
    }
}
