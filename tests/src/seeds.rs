//! Simulates whole clusters with random faults, one per seed. `SIM_SEEDS` overrides the number of seeds,
//! `SIM_FIRST` is the first seed, `SIM_SEED` selects a single one, and `SIM_THREADS` sets the number of threads.
//! There are three kinds of worlds: with one master at a time, with three that
//! contend in an ensemble, and with operations on reservations and volumes.
//! `SIM_AUDIT` is the number of events between two audits of the master (default 1). Audits are
//! half of the work; in very long runs fewer are enough, because what one misses another finds.

use std::sync::{Mutex, MutexGuard};
use std::time::{Duration, Instant};

use crate::faults::{Fault, Faults};
use crate::world::World;

/// Shortest duration of the faults in one world in seconds, and the factor for the longest. The seed decides. Most
/// worlds are short, because most errors of long ones also show in short ones, often while the cluster comes to rest.
const MIN_FAULT_SECONDS: f64 = 80.0;
const MAX_FAULT_FACTOR: f64 = 15.0;

/// Number of seeds in which each kind of fault happens at least once.
const SEEDS_WITH_ALL_FAULTS: u64 = 400;
/// Faults that the default number of seeds may lack. The rarest happens in about one seed of forty.
const RARE_FAULTS: [Fault; 7] = [
    Fault::StorageSlow,
    Fault::HostWiped,
    Fault::AgentShutDown,
    Fault::AgentMarkedGone,
    Fault::AgentDrained,
    Fault::MachineDown,
    Fault::ResourcesAdded,
];

/// Duration of the faults: between one and two minutes is as likely as between ten and twenty.
fn fault_duration(world: &mut World) -> Duration {
    let part = f64::from(u32::try_from(world.pick(1001)).unwrap_or(0)) / 1000.0;
    Duration::from_secs_f64(MIN_FAULT_SECONDS * MAX_FAULT_FACTOR.powf(part))
}

/// The kind of masters in a world.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Masters {
    /// One at a time, with a registry of its own.
    Single,
    /// Three that contend for leadership in an ensemble.
    Contending,
    /// One at a time, with operations on reservations and volumes.
    WithOperations,
}

impl Masters {
    fn test(self) -> &'static str {
        match self {
            Masters::Single => "seeds::single_master_invariants_hold_for_all_seeds",
            Masters::WithOperations => "seeds::no_operation_is_lost_or_done_twice",
            Masters::Contending => "seeds::no_task_is_lost_under_master_and_zookeeper_faults",
        }
    }

    /// Number of seeds unless `SIM_SEEDS` is set.
    fn default_seeds(self) -> u64 {
        match self {
            _ if testkit::is_soak() => SEEDS_WITH_ALL_FAULTS,
            Masters::Single => 12,
            Masters::Contending => 16,
            Masters::WithOperations => 5,
        }
    }

    /// The faults that must have happened in this number of seeds.
    fn required_faults(self, seeds: u64) -> Vec<Fault> {
        let mut faults = Fault::ALL.to_vec();
        if seeds < self.default_seeds() {
            faults.clear();
        } else if seeds < SEEDS_WITH_ALL_FAULTS {
            faults.retain(|fault| !RARE_FAULTS.contains(fault));
        } else if self == Masters::Contending {
            faults.extend(Fault::AMONG_MASTERS);
        }
        faults
    }
}

fn simulate(masters: Masters, world: &mut World) -> Result<(), String> {
    world.populate();
    match masters {
        Masters::Single => {}
        Masters::Contending => world.contend(),
        Masters::WithOperations => world.add_operations(),
    }
    let end = world.now + fault_duration(world);
    world.run(end)?;
    world.finish()
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}

/// The seeds of a small simulation: the one in `SIM_SEED`, or else `SIM_SEEDS` of them from `SIM_FIRST` on.
pub(crate) fn selected(default_count: u64) -> std::ops::Range<u64> {
    let (first, count) = (number("SIM_FIRST").unwrap_or(0), number("SIM_SEEDS").unwrap_or(default_count));
    number("SIM_SEED").map_or(first..first + count, |seed| seed..seed + 1)
}

/// Runs one seed. If it fails, runs it again with tracing, and returns the end of the trace as the error.
fn check(masters: Masters, seed: u64) -> Result<World, String> {
    let world = || {
        let mut world = World::new(seed);
        world.audit_every = number("SIM_AUDIT").unwrap_or(1).max(1);
        world
    };
    let mut first = world();
    let Err(why) = simulate(masters, &mut first) else { return Ok(first) };
    let mut again = world();
    again.tracing = true;
    let second = simulate(masters, &mut again).err();
    if second.as_ref() != Some(&why) {
        return Err(format!(
            "seed {seed}: {why}\nbut a second run returns {second:?}: it is not deterministic"
        ));
    }
    let shown = number("SIM_LINES").and_then(|lines| usize::try_from(lines).ok()).unwrap_or(200);
    let trace: Vec<String> = again.trace.split_off(again.trace.len().saturating_sub(shown)).into();
    Err(format!(
        "{}\n\nseed {seed}: {why}\nto repeat (SIM_LINES=5000 prints more, SIM_AUDIT=1 finds it at once): \
         SIM_SEED={seed} cargo nextest run -p simulation {}",
        trace.join("\n"),
        masters.test()
    ))
}

/// Interval of progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);

/// Progress of a run, shared by its threads.
struct Run {
    started: Instant,
    first: u64,
    next: u64,
    /// Number of seeds.
    wanted: u64,
    last_progress: Instant,
    done: u64,
    /// See [`World::counts`].
    sums: [u64; 4],
    /// See [`crate::ledger::Outcomes::counts`].
    operations: [u64; 4],
    faults: Faults,
    failure: Option<String>,
}

impl Run {
    fn from_environment(masters: Masters) -> Run {
        let wanted = number("SIM_SEEDS").unwrap_or_else(|| masters.default_seeds());
        let first = number("SIM_FIRST").unwrap_or(0);
        Run {
            started: Instant::now(),
            first,
            next: first,
            wanted,
            last_progress: Instant::now(),
            done: 0,
            sums: [0; 4],
            operations: [0; 4],
            faults: Faults::default(),
            failure: None,
        }
    }

    /// The next seed; none if the run has reached its limit.
    fn take(&mut self) -> Option<u64> {
        if self.next - self.first >= self.wanted || self.failure.is_some() {
            return None;
        }
        self.next += 1;
        Some(self.next - 1)
    }

    fn finished(&mut self, outcome: Result<World, String>) {
        match outcome {
            Ok(world) => {
                self.done += 1;
                self.sums.iter_mut().zip(world.counts()).for_each(|(sum, count)| *sum += count);
                let counts = world.outcomes.iter().flat_map(|outcomes| outcomes.counts);
                self.operations.iter_mut().zip(counts).for_each(|(sum, count)| *sum += count);
                self.faults.merge(&world.all_faults());
            }
            Err(trace) => drop(self.failure.get_or_insert(trace)),
        }
        if self.last_progress.elapsed() >= PROGRESS_INTERVAL {
            self.last_progress = Instant::now();
            println!("{}", self.progress());
        }
    }

    #[allow(clippy::cast_precision_loss)]
    fn progress(&self) -> String {
        let took = self.started.elapsed();
        let rate = self.done as f64 / took.as_secs_f64().max(0.001);
        format!(
            "{} of {} seeds from {} on in {took:.1?}, {rate:.1} a second",
            self.done, self.wanted, self.first
        )
    }

    fn report(self, masters: Masters) {
        if let Some(trace) = self.failure {
            panic!("{trace}");
        }
        let [steps, tasks, repeated, compared] = self.sums;
        println!("{}", self.progress());
        println!(
            "{steps} events, {tasks} tasks, {repeated} updates sent again, {compared} hosts compared with what the \
             master believed\nwent wrong: {}",
            self.faults
        );
        // A simulation without these events proves nothing.
        assert!(tasks > 0 && repeated > 0 && compared > 0, "too little happened");
        if masters == Masters::WithOperations {
            let [finished, failed, dropped, volumes] = self.operations;
            println!(
                "operations: {finished} finished, {failed} failed, {dropped} dropped; {volumes} tasks with a volume"
            );
            assert!(
                self.done < masters.default_seeds() || !self.operations.contains(&0),
                "too little happened"
            );
        }
        let missing: Vec<Fault> = masters
            .required_faults(self.done)
            .into_iter()
            .filter(|fault| self.faults.of(*fault) == 0)
            .collect();
        assert!(missing.is_empty(), "never happened: {missing:?}");
    }
}

#[test]
fn single_master_invariants_hold_for_all_seeds() {
    run(Masters::Single);
}

#[test]
fn no_task_is_lost_under_master_and_zookeeper_faults() {
    run(Masters::Contending);
}

#[test]
fn no_operation_is_lost_or_done_twice() {
    run(Masters::WithOperations);
}

fn run(masters: Masters) {
    if let Some(seed) = number("SIM_SEED") {
        if let Err(trace) = check(masters, seed) {
            panic!("{trace}");
        }
        return;
    }
    let threads = number("SIM_THREADS").and_then(|threads| usize::try_from(threads).ok());
    let threads = threads.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
    let run = Mutex::new(Run::from_environment(masters));
    let lock = || -> MutexGuard<'_, Run> { run.lock().expect("no thread panics while holding it") };
    std::thread::scope(|scope| {
        for _ in 0..threads {
            scope.spawn(|| {
                loop {
                    let Some(seed) = lock().take() else { return };
                    let outcome = check(masters, seed);
                    lock().finished(outcome);
                }
            });
        }
    });
    run.into_inner().expect("no thread panics while holding it").report(masters);
}

#[test]
fn simulation_is_deterministic_per_seed() {
    for masters in [Masters::Single, Masters::Contending] {
        let run = || {
            let mut world = World::new(7);
            world.tracing = true;
            let end = simulate(masters, &mut world);
            (world.counts(), world.faults, end, world.trace)
        };
        assert!(run() == run(), "{}", masters.test());
    }
}
