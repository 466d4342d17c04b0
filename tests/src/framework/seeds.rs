//! Runs whole simulations, one for each seed, and repeats those that fail with a trace.

use std::fmt::Debug;
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::Relaxed};
use std::time::{Duration, Instant};

use locking::lock;

use super::simulation::Simulation;

/// Interval of progress messages.
const PROGRESS_INTERVAL: Duration = Duration::from_secs(30);
/// Limit of seeds in which the removal of a protection must show. More would take longer than a test may.
const MAX_SEEDS: u64 = 200;
/// Seeds that differ by a multiple of this number give the same kind of simulation, for example with or without failing
/// hosts.
const SEED_KINDS: u64 = 8;
/// A number of seeds that takes little time.
const FAST_SEEDS: u64 = 9;

/// Runs one seed, and returns the number of events and the counts. If it fails, runs it again with tracing, and returns
/// the end of the trace as the error.
pub fn check<S: Simulation>(seed: u64, begin: impl Fn(u64) -> S) -> Result<[u64; 4], String> {
    let mut sim = begin(seed);
    let Err(violation) = sim.run() else {
        let [first, second, third] = sim.counts();
        return Ok([sim.world().steps, first, second, third]);
    };
    let mut again = begin(seed);
    again.world().tracing = true;
    assert_eq!(again.run().err().as_ref(), Some(&violation), "seed {seed}: the run is not deterministic");
    let lines = number("SIM_LINES").and_then(|lines| usize::try_from(lines).ok()).unwrap_or(80);
    let trace = &mut again.world().trace;
    let trace: Vec<String> = trace.split_off(trace.len().saturating_sub(lines)).into();
    let repeat = format!("{}={seed} cargo nextest run -p simulation {}", S::ONE, S::MODULE);
    Err(format!(
        "{}\nseed {seed}: {violation}\nto repeat (SIM_LINES=5000 prints more): {repeat}",
        trace.join("\n")
    ))
}

/// Runs as many seeds as a variable sets, or else `default_seeds`. `SIM_FIRST` is the first seed.
/// Returns their number and the sums of the counts; none if a single seed was selected.
pub fn run<S: Simulation>(default_seeds: u64, begin: impl Fn(u64) -> S + Sync) -> Option<[u64; 5]> {
    if let Some(seed) = number(S::ONE) {
        if let Err(trace) = check(seed, begin) {
            panic!("{trace}");
        }
        return None;
    }
    let wanted = number(S::MANY).unwrap_or(default_seeds);
    let (next, started) = (AtomicU64::new(number("SIM_FIRST").unwrap_or(0)), Instant::now());
    let first = next.load(Relaxed);
    let (totals, failure) = (Mutex::new([0; 5]), Mutex::new(None::<String>));
    let last_progress = Mutex::new(started);
    let worker = || {
        while let Some(seed) = Some(next.fetch_add(1, Relaxed)).filter(|seed| seed - first < wanted) {
            match check(seed, &begin) {
                Ok(seed_counts) => {
                    let mut totals = lock(&totals);
                    // The first total is the number of seeds.
                    let counts = std::iter::once(1).chain(seed_counts);
                    totals.iter_mut().zip(counts).for_each(|(total, count)| *total += count);
                    let mut last_progress = lock(&last_progress);
                    if last_progress.elapsed() >= PROGRESS_INTERVAL {
                        *last_progress = Instant::now();
                        println!("{} seeds from {first} on in {:.1?}", totals[0], started.elapsed());
                    }
                }
                Err(trace) => drop(lock(&failure).get_or_insert(trace)),
            }
            if lock(&failure).is_some() {
                return;
            }
        }
    };
    std::thread::scope(|scope| {
        let threads = std::thread::available_parallelism().map_or(1, usize::from);
        (0..threads).for_each(|_| drop(scope.spawn(worker)));
    });
    if let Some(trace) = lock(&failure).take() {
        panic!("{trace}");
    }
    println!("seeds from {first} on in {:.1?}", started.elapsed());
    let totals = *lock(&totals);
    Some(totals)
}

/// Runs seeds without a protection until one fails with a violation that contains one of the `expected` texts. The seed
/// that is known to fail comes first. After a change of the logic other seeds may fail, most likely of the same kind.
/// `SIM_SEARCH` limits the number of seeds, and then the known one doesn't come first.
pub fn assert_breaks<S: Simulation>(
    mutation: impl Debug,
    expected: &[&str],
    known: &[u64],
    begin: impl Fn(u64) -> S,
) {
    let search_limit = number("SIM_SEARCH");
    let limit = search_limit.unwrap_or(MAX_SEEDS);
    let (first, step) = known.first().map_or((0, 1), |seed| (seed % SEED_KINDS, SEED_KINDS));
    let known = if search_limit.is_none() { known } else { &[] };
    let seeds = known.iter().copied().chain((0..limit).map(|index| first + index * step));
    let mut others = Vec::new();
    let found = (0_u64..).zip(seeds).find_map(|(tries, seed)| {
        let violation = begin(seed).run().err()?;
        if expected.iter().any(|text| violation.contains(*text)) {
            return Some((tries, seed, violation));
        }
        others.push((seed, violation));
        None
    });
    let Some((tries, seed, found)) = found else {
        let instead = others.first().map_or_else(
            || "none breaks at all".to_owned(),
            |(seed, other)| {
                format!("{} break otherwise, seed {seed} with '{}'", others.len(), start_of(other))
            },
        );
        panic!(
            "{mutation:?}: none of {limit} seeds breaks with one of {expected:?}; {instead}. Is this protection still \
             needed? If so, make the fault more frequent, or search longer: SIM_SEARCH=5000 and --profile soak"
        );
    };
    assert_eq!(begin(seed).run().err().as_ref(), Some(&found), "seed {seed}: the run is not deterministic");
    println!("{mutation:?}: seed {seed}: {}", start_of(&found));
    if tries > FAST_SEEDS {
        // tools/scripts/slowest.sh shows it.
        println!(
            "SLOW: the search for a seed that shows {mutation:?}; write into its mutations.rs: by {seed}"
        );
    }
}

fn start_of(violation: &str) -> String {
    violation.chars().take(300).collect()
}

fn number(name: &str) -> Option<u64> {
    std::env::var(name).ok()?.parse().ok()
}
