//! Simulates the logic of the Chronos scheduler with the real logic of masters and agents, and injects faults. Each
//! seed is one cluster.
//!
//! The cluster is a [`World`] with Chronos as the only scheduler. Its processes die, and are replaced without noticing
//! it at once. Their disk is slow, and may take minutes without a quorum. Their clocks are wrong, and jump forward and
//! back by up to days. Calls are lost or late (`process`). Masters, agents and hosts fail (`cluster`). A client
//! creates, changes, runs and deletes jobs all the time (`client`). Some seeds begin shortly before a change of the
//! local time. In others, some faults never heal (`lasting`), and the jobs must go on meanwhile (`progress`).
//!
//! `check` has the invariants: each due run starts once within its window, or is reported as missed. They are checked
//! against the disk and the containers, never against the scheduler's memory. `mutations` removes one protection at a
//! time; then some seed must break an invariant.

mod check;
mod client;
mod cluster;
mod lasting;
mod mutations;
mod process;
mod progress;
mod seeds;

use std::collections::BTreeMap;
use std::time::Duration;

use ::chronos::logic::{Event, StoredState, Time};
use model::{Instant, TaskId};
use scheduling::time::parse_millis;

use crate::framework::{self, simulation::Simulation as _};
use crate::world::{START, World};

use process::Call;

/// Number of events between two audits of the master. Other simulations audit after each event.
const AUDIT_EVERY: u64 = 100;
/// Time without faults after which no run may be missing.
const CALM_TIME: Duration = Duration::from_secs(1800);
const CHECK_INTERVAL: Duration = Duration::from_secs(60);

/// Initial times of the clocks. In Berlin the last two are ten minutes before a change of the local time.
const START_TIMES: [&str; 3] = ["2026-07-01T10:00:00Z", "2026-03-29T00:50:00Z", "2026-10-25T00:50:00Z"];

/// An event of the simulation that concerns Chronos. Its processes are identified by their epochs.
#[derive(Clone, Debug)]
pub enum ChronosEvent {
    /// The records of a process were written.
    WriteDone(u64),
    /// A process checks its clock.
    Tick(u64),
    /// A process reconciles the events that it has applied.
    Reconcile(u64),
    /// The service of a process passes an event to the logic.
    Deliver(u64, Event),
    /// A new process becomes leader.
    Elect,
    /// A process subscribes to the master.
    Subscribe(u64),
    /// A call arrives at the master.
    CallArrives(Box<Call>),
    /// The leader's clock is changed.
    SetClock,
    /// A fault is injected.
    Fault,
    /// A client sends a request.
    ClientRequest,
}

struct Simulation {
    /// The simulated cluster: masters, agents, network and event queue.
    world: World,
    /// The protection that is removed.
    mutation: Option<mutations::Mutation>,
    /// Whether faults are injected and the client changes jobs.
    is_chaotic: bool,
    /// Offset of correct clocks from the simulation's time, in milliseconds.
    ahead: i64,
    /// The records on disk, as the process wrote them.
    disk: BTreeMap<String, Vec<u8>>,
    /// The same records, for the checks.
    store: StoredState,
    /// Chronos processes by epoch. Old leaders keep running until they notice that they were replaced.
    processes: BTreeMap<u64, process::Process>,
    /// All tasks that a master ever launched.
    tasks: BTreeMap<TaskId, cluster::Task>,
    client: client::Client,
    checks: check::Checks,
    lasting: lasting::Lasting,
}

impl Simulation {
    fn new(seed: u64, mutation: Option<mutations::Mutation>) -> Simulation {
        let mut world = World::new(seed);
        world.audit_every = AUDIT_EVERY;
        world.start_hosts(cluster::HOSTS, "cpus:64;mem:64000;disk:64000");
        // With even seeds only Chronos, masters and messages fail.
        world.chaotic = seed % 2 == 1;
        let start = START_TIMES[usize::try_from(seed / 2 % 3).expect("one of three")];
        let start = parse_millis(start).expect("these are times");
        let mut sim = Simulation {
            world,
            mutation,
            is_chaotic: true,
            ahead: start - START.micros() / 1000,
            disk: BTreeMap::new(),
            store: StoredState::default(),
            processes: BTreeMap::new(),
            tasks: BTreeMap::new(),
            client: client::Client::default(),
            checks: check::Checks::default(),
            lasting: lasting::Lasting::default(),
        };
        for event in [ChronosEvent::Elect, ChronosEvent::ClientRequest, ChronosEvent::Fault] {
            sim.schedule(0, event);
        }
        sim.schedule_within(300_000, ChronosEvent::SetClock);
        sim
    }

    /// The time on a correct clock.
    fn time(&self) -> Time {
        self.time_at(self.world.now)
    }

    fn time_at(&self, when: Instant) -> Time {
        Time::from_millis(when.micros() / 1000 + self.ahead)
    }

    /// Runs with faults, and then without.
    fn run_until_healed(&mut self) -> Result<(), String> {
        let chaos = Duration::from_millis(60_000 + self.below(900_000));
        self.run_for(chaos)?;
        self.end_faults();

        let end = self.world.now + CALM_TIME;
        while self.world.now < end {
            self.run_for(CHECK_INTERVAL)?;
            // An operator marks agents as gone whose hosts came back as other agents.
            if self.world.agents.iter().all(|node| node.state.is_some()) {
                self.world.mark_lost_agents_gone();
            }
        }
        Ok(())
    }

    fn handle_own(&mut self, event: ChronosEvent) {
        match event {
            ChronosEvent::WriteDone(process) => self.write_done(process),
            ChronosEvent::Tick(process) => self.tick(process),
            ChronosEvent::Reconcile(process) => self.reconcile(process),
            ChronosEvent::Deliver(process, event) => self.deliver(process, event),
            ChronosEvent::Elect => self.elect(),
            ChronosEvent::Subscribe(process) => self.subscribe(process),
            ChronosEvent::CallArrives(call) => self.on_call(*call),
            ChronosEvent::SetClock => self.set_clock(),
            ChronosEvent::Fault => self.fault(),
            ChronosEvent::ClientRequest => self.client_request(),
        }
    }
}

impl framework::simulation::Simulation for Simulation {
    const ONE: &'static str = "SIM_CHRONOS";
    const MANY: &'static str = "SIM_CHRONOS_COUNT";
    const MODULE: &'static str = "chronos::seeds";

    /// Runs the faults, and checks that each run started once or was reported.
    fn run(&mut self) -> Result<(), String> {
        if self.lasting.is_enabled {
            self.run_with_lasting_faults()?;
        } else {
            self.run_until_healed()?;
        }

        self.checks.settle();
        self.run_for(Duration::from_secs(5))?;
        self.final_state()
    }

    fn world(&mut self) -> &mut World {
        &mut self.world
    }

    fn counts(&self) -> [u64; 3] {
        let [starts, missed, dependent] = self.checks.counts;
        [starts, if self.lasting.is_enabled { self.lasting.progress.lost_runs } else { missed }, dependent]
    }

    fn handle(&mut self, event: framework::FrameworkEvent) {
        match event {
            framework::FrameworkEvent::FromMaster(stream, event) => self.on_event(stream, &event),
            framework::FrameworkEvent::StreamEnds(stream) => self.stream_ends(stream),
            framework::FrameworkEvent::Launched(host, container) => {
                self.on_container_created(host, &container);
            }
            framework::FrameworkEvent::Chronos(event) => self.handle_own(event),
            framework::FrameworkEvent::Marathon(_) => unreachable!("there is only Chronos"),
        }
    }
}
