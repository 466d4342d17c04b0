//! Fills one of a host's file systems at random, with walks that take time and may fail. A workload without data that
//! fills it must be stopped before it is full, and no other ever.
//!
//! `SIM_SEEDS` sets the number of seeds, and `SIM_SEED` selects one.

use model::random::SeededRng;

use super::*;

const DEFAULT_SEEDS: u64 = 200;
/// The bytes and the inodes of two file systems.
const GAUGES: usize = 4;
const SIZE: u64 = 1_000_000;
const MINIMUM: u64 = 50_000;
const TICKS: u64 = 1200;

/// Indices of the first trees. The database has a volume, and the neighbour is busy on another gauge.
const DATABASE: usize = 0;
const NEIGHBOUR: usize = 1;
const FILLER: usize = 2;
const DATABASE_ROOT: usize = 4;

#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Cause {
    Steady,
    /// Writes half to its root, and half to deleted files, which its kill frees.
    Spread,
    /// Appends to its root, and is never alive at a walk.
    CrashLoop,
    /// Leaves a sandbox behind at each attempt.
    Attempts,
    Exempt,
    /// Another program, or an image pull.
    Outside,
    /// The database fills its volume.
    Sort,
    /// The database fills its container.
    Dump,
    /// Volumes that arrive with their data, and are used at once.
    Move,
}

const GUILTY: [Cause; 4] = [Cause::Steady, Cause::Spread, Cause::CrashLoop, Cause::Attempts];
const INNOCENT: [Cause; 5] = [Cause::Exempt, Cause::Outside, Cause::Sort, Cause::Dump, Cause::Move];

#[derive(Clone)]
struct Tree {
    purpose: Purpose,
    amounts: [u64; GAUGES],
    writers: Vec<Writer>,
}

struct Walk {
    index: usize,
    found: Tree,
    begun: Instant,
    last_tick: u64,
}

struct Host {
    random: SeededRng,
    cause: Cause,
    /// The gauge that fills.
    gauge: usize,
    now: Instant,
    trees: Vec<Tree>,
    outside: [u64; GAUGES],
    ledgers: [Ledger; GAUGES],
    walks: Vec<Walk>,
    is_stopped: bool,
}

fn path(index: usize) -> PathBuf {
    index.to_string().into()
}

impl Host {
    fn new(seed: u64) -> Host {
        let mut random = SeededRng::new(seed);
        let mut causes = [&GUILTY[..], &INNOCENT].concat();
        random.shuffle(&mut causes);
        let mut host = Host {
            cause: causes[0],
            gauge: usize::try_from(random.below(GAUGES as u64)).unwrap(),
            random,
            now: Instant::ZERO,
            trees: Vec::new(),
            outside: [0; GAUGES],
            ledgers: Default::default(),
            walks: Vec::new(),
            is_stopped: false,
        };

        let is_alive = !matches!(host.cause, Cause::CrashLoop | Cause::Attempts);
        let filler = is_alive.then_some("filler");
        host.add_tree(Purpose::PersistentVolume, 500_000, Some("db"));
        host.add_tree(root(), 60_000, Some("neighbour"));
        host.add_tree(root(), 60_000, filler);
        host.add_tree(Purpose::Sandbox, 0, filler);
        host.add_tree(root(), 0, Some("db"));
        for gauge in 0..GAUGES {
            let least = if gauge == host.gauge { 70_000 } else { 150_000 };
            host.outside[gauge] = host.free(gauge) - least - host.random.below(180_000);
        }
        host
    }

    fn add_tree(&mut self, purpose: Purpose, amount: u64, name: Option<&str>) {
        let mut amounts = [0; GAUGES];
        amounts[self.gauge] = amount;
        self.trees.push(Tree { purpose, amounts, writers: name.into_iter().map(writer).collect() });
    }

    fn free(&self, gauge: usize) -> u64 {
        SIZE - self.outside[gauge] - self.trees.iter().map(|tree| tree.amounts[gauge]).sum::<u64>()
    }

    fn write(&mut self, index: usize, amount: u64) {
        let amount = amount.min(self.free(self.gauge));
        self.trees[index].amounts[self.gauge] += amount;
    }

    /// Returns whether the filler is admitted.
    fn launch(&mut self, sandbox: Option<&Path>) -> bool {
        let filler = writer("filler");
        if self.ledgers.iter().any(|ledger| ledger.refusal(&filler, false).is_some()) {
            return false;
        }

        for ledger in &mut self.ledgers {
            ledger.on_launch(&reading("filler", 0, self.now), sandbox, &[path(FILLER)]);
        }
        true
    }

    fn fill(&mut self, tick: u64, rate: u64) {
        let free = self.free(self.gauge);
        let batch = if tick % 8 == 7 { free.min(rate * 8) } else { 0 };
        let cause = self.cause;
        match cause {
            Cause::Steady | Cause::Exempt if !self.is_stopped => self.write(FILLER, rate),
            Cause::Spread if self.is_stopped => self.trees[FILLER + 1].amounts = [0; GAUGES],
            Cause::Spread => {
                self.write(FILLER, rate / 2);
                self.write(FILLER + 1, rate / 2);
            }
            Cause::CrashLoop if self.launch(None) => self.write(FILLER, rate),
            Cause::Attempts if batch > 0 && self.launch(Some(&path(self.trees.len()))) => {
                self.add_tree(Purpose::Sandbox, batch, None);
            }
            Cause::Outside => self.outside[self.gauge] += batch,
            Cause::Sort => self.write(DATABASE, batch),
            Cause::Dump => self.write(DATABASE_ROOT, batch),
            Cause::Move if batch > 0 => self.add_tree(Purpose::PersistentVolume, batch, Some("db")),
            _ => {}
        }
    }

    fn poll(&mut self, tick: u64) {
        for gauge in 0..GAUGES {
            let free = self.free(gauge);
            let level = Level { size: SIZE, free, minimum: MINIMUM, is_nearly_full: free < 80_000 };
            if !self.ledgers[gauge].observe(self.now, level, Duration::ZERO) {
                continue;
            }

            assert!(free < SIZE / 5, "a walk with {free} free");
            for (index, tree) in self.trees.iter().enumerate() {
                let last_tick = tick + self.random.below(if index == DATABASE { 40 } else { 3 });
                let has_failed = self.random.below(30) == 0;
                if !has_failed {
                    self.walks.push(Walk { index, found: tree.clone(), begun: self.now, last_tick });
                }
            }
        }
    }

    fn finish_walks(&mut self, tick: u64) {
        for Walk { index, found, begun, .. } in self.walks.iter().filter(|walk| walk.last_tick == tick) {
            for (ledger, amount) in self.ledgers.iter_mut().zip(found.amounts) {
                let reading = Reading {
                    purpose: found.purpose.clone(),
                    holder: String::new(),
                    amount,
                    has_data: found.writers.contains(&writer("db")),
                    writers: found.writers.clone(),
                    begun: *begun,
                    ended: self.now,
                };
                ledger.record(&path(*index), reading);
            }
        }
        self.walks.retain(|walk| walk.last_tick > tick);
    }

    fn judge(&mut self) {
        let cause = self.cause;
        let is_exempt = |writer: &Writer| cause == Cause::Exempt && writer.name == "filler";
        for gauge in 0..GAUGES {
            for (stopped, stop) in self.ledgers[gauge].judge(self.now, &is_exempt) {
                assert!(GUILTY.contains(&cause) && stopped.name == "filler", "{cause:?} stops {stopped:?}");
                assert!((1..MINIMUM).contains(&self.free(gauge)), "{cause:?}: {stop:?}");
                self.is_stopped = true;
            }
        }
    }

    fn run(mut self) {
        let is_guilty = GUILTY.contains(&self.cause);
        let rate = 300 + self.random.below(if is_guilty { 700 } else { 9000 });
        // From a disk that fills in seconds to one that takes many minutes.
        let tick_length = Duration::from_millis(10 << self.random.below(8));

        for tick in 0..TICKS {
            self.now = self.now + tick_length;
            self.write(DATABASE, 5);
            self.trees[NEIGHBOUR].amounts[(self.gauge + 1) % GAUGES] = tick % 400 * 240;
            self.fill(tick, rate);

            // A restart of the agent forgets growth, so it may let a writer through.
            if (!is_guilty || self.free(self.gauge) > 2 * MINIMUM) && self.random.below(300) == 0 {
                self.ledgers = Default::default();
                self.walks.clear();
            }
            self.poll(tick);
            self.finish_walks(tick);
            self.judge();
        }

        assert_eq!(self.is_stopped, is_guilty, "{:?}", self.cause);
        assert_eq!(self.free(self.gauge) > 0, is_guilty, "{:?}", self.cause);
    }
}

#[test]
fn only_a_workload_that_fills_the_disk_is_stopped() {
    let number = |name: &str| std::env::var(name).ok().and_then(|text| text.parse::<u64>().ok());
    let seeds =
        number("SIM_SEED").map_or(0..number("SIM_SEEDS").unwrap_or(DEFAULT_SEEDS), |seed| seed..seed + 1);
    for seed in seeds {
        println!("SIM_SEED={seed}");
        Host::new(seed).run();
    }
}
