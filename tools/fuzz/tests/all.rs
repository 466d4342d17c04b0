//! Runs every target on its seeds, and for two seconds on random changes of them. `tools/scripts/fuzz.sh` searches with
//! coverage guidance.

#[allow(unsafe_code, reason = "a global allocator implements an unsafe trait")]
#[path = "../engine/counting.rs"]
mod counting;

use std::fs;
use std::path::PathBuf;
use std::sync::Mutex;
use std::time::{Duration, Instant, SystemTime};

use fuzz::{TARGETS, Target, mutation, seeds};
use model::random::SeededRng;

/// Duration of the random test of each target.
const RANDOM_TEST_TIME: Duration = Duration::from_secs(2);
/// Maximum time for one input.
const MAX_INPUT_TIME: Duration = Duration::from_secs(10);

/// Memory is counted for the whole process, so one target runs at a time.
static SERIAL: Mutex<()> = Mutex::new(());

/// An input that is written to a file if its target panics.
struct TestedInput<'a>(&'a Target, Vec<u8>);

impl TestedInput<'_> {
    fn run(self) {
        let started = Instant::now();
        self.0.run(&self.1);
        assert!(started.elapsed() < MAX_INPUT_TIME, "it took {:?}", started.elapsed());
    }
}

impl Drop for TestedInput<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            let name = self.0.name;
            let path = PathBuf::from(env!("CARGO_TARGET_TMPDIR")).join(format!("found-by-{name}"));
            let written = fs::write(&path, &self.1);
            eprintln!(
                "{written:?}; see it again with: tools/scripts/fuzz.sh replay {name} {}",
                path.display()
            );
        }
    }
}

fn run_random_inputs(name: &str) {
    let _serial = SERIAL.lock();
    let target = TARGETS.iter().find(|target| target.name == name).expect("a target");
    let seeds: Vec<Vec<u8>> = seeds::of(name).into_iter().map(|(_, bytes)| bytes).collect();
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).expect("a time after 1970");
    let seed = std::env::var("FUZZ_SEED").ok().map(|seed| seed.parse().expect("FUZZ_SEED is a number"));
    let mut random = SeededRng::new(seed.unwrap_or(u64::from(now.subsec_nanos())));
    let (started, mut inputs) = (Instant::now(), 0);
    while started.elapsed() < RANDOM_TEST_TIME {
        TestedInput(target, mutation::mutate_seed(&mut random, &seeds, target.max_length)).run();
        inputs += 1;
    }
    println!("{inputs} inputs");
}

macro_rules! random_tests {
    ($($name:ident)*) => {
        mod random_inputs {
            $(#[test] fn $name() { super::run_random_inputs(stringify!($name)); })*
        }

        #[test]
        fn every_target_has_a_random_test() {
            let all: Vec<&str> = TARGETS.iter().map(|target| target.name).collect();
            assert_eq!(all, [$(stringify!($name)),*]);
        }
    };
}

random_tests!(
    json protobuf recordio keeper link libmesos envelope headers query paths reference manifest image_config
    docker_config challenge tar archive unpack layer files registry accounts seccomp resources attributes
    agent_flags master_flags security ensemble master_registry spec outcome definition dns
    virtual_address job signature yaml
);

#[test]
fn every_fuzz_target_passes_its_seeds() {
    let _serial = SERIAL.lock();
    for target in TARGETS {
        let seeds = seeds::of(target.name);
        assert!(!seeds.is_empty(), "{} has no seeds", target.name);
        for (path, bytes) in seeds {
            println!("{}", path.display());
            // Half of a valid input is an invalid one.
            let half = bytes[..bytes.len() / 2].to_vec();
            TestedInput(target, bytes).run();
            TestedInput(target, half).run();
        }
    }
}

#[test]
fn fuzz_seeds_are_few_and_each_directory_has_a_target() {
    let directories = fs::read_dir(seeds::directory()).expect("the directory of seeds").flatten();
    for directory in directories.map(|entry| entry.file_name()) {
        assert!(TARGETS.iter().any(|target| target.name == directory), "{directory:?}");
    }
    let sizes = TARGETS.iter().flat_map(|target| seeds::of(target.name)).map(|(_, bytes)| bytes.len());
    let total: usize = sizes.sum();
    assert!(total < 300_000, "{total} bytes");
}
