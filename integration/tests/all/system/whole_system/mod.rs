//! The whole system as a user sees it: a database and a web app behind DNS, VIPs and the gateway, under a quota and with
//! steady clients. A seeded plan mixes operations with faults, and the [`invariants`] are checked after each step.
//!
//! | variable | effect |
//! |---|---|
//! | `SYSTEM_SEED` | the seed of the plan |
//! | `SYSTEM_STEPS` | the number of steps |
//! | `SYSTEM_ONLY` | runs only the steps with these names, separated by commas |

mod clients;
mod cluster;
mod faults;
mod invariants;
mod operations;
mod plan;
mod workloads;

use std::env;
use std::time::Instant;

use integration::{OrFail, needs};

use self::clients::Clients;
use self::cluster::System;
use self::invariants::Expected;
use self::plan::Step;

/// Its short plan also changes an address, and restores Marathon from a backup after an agent has returned.
const DEFAULT_SEED: u64 = 3;
const SHORT_STEPS: u64 = 7;
/// Enough for every kind of step.
const LONG_STEPS: u64 = 30;

/// A running test.
struct Run {
    clients: Clients,
    system: System,
    expected: Expected,
}

impl Run {
    fn start() -> Run {
        let system = System::start();
        workloads::deploy(&system);
        let mut run = Run { clients: Clients::start(&system), system, expected: Expected::default() };
        run.converge();
        run.wait_until_green();
        run
    }

    fn execute(&mut self, step: Step) {
        let start = Instant::now();
        match step {
            Step::Update => self.update(),
            Step::BrokenUpdate => self.update_to_broken_version(),
            Step::Rollback => self.update_and_roll_back(),
            Step::Scale(instances) => self.scale(instances),
            Step::ExceedQuota => self.exceed_quota(),
            Step::RestartDatabase => self.restart_database(),
            Step::Drain(target) => self.drain(self.agent_of(target)),
            Step::BackupAndRestore => self.back_up_and_restore(),
            Step::KillMaster => self.kill_master(),
            Step::KillMarathon => self.kill_marathon(),
            Step::KillGateway => self.system.restart_gateway(),
            Step::KillDns => self.system.restart_dns(),
            Step::KillAgent(target) => self.kill_agent(self.agent_of(target)),
            Step::KillInstance(app) => self.kill_instance(app),
            Step::ShortPartition(target) => self.partition_briefly(self.agent_of(target)),
            Step::LongPartition(target) => self.partition_until_unreachable(self.agent_of(target)),
            Step::MasterPartition => self.partition_master(),
            Step::MarkGone(target) => self.mark_gone_and_rejoin(self.agent_of(target)),
            Step::ChangeAddress(target) => self.change_address(self.agent_of(target)),
        }
        self.converge();
        if step.is_hitless() {
            let failures = self.clients.failures_since(start);
            assert!(failures.is_empty(), "requests failed during {step:?}: {failures:#?}");
        }
    }
}

fn number_from_env(variable: &str) -> Option<u64> {
    Some(env::var(variable).ok()?.parse().or_fail(format!("{variable} is a number")))
}

#[test]
#[ignore = "needs root"]
fn data_is_kept_and_traffic_reaches_the_instances_that_serve() {
    needs!("dig", "ip", "nft", "nsenter", "python3", "unshare");
    let seed = number_from_env("SYSTEM_SEED").unwrap_or(DEFAULT_SEED);
    let default_steps = if testkit::is_soak() { LONG_STEPS } else { SHORT_STEPS };
    let count = number_from_env("SYSTEM_STEPS").unwrap_or(default_steps);
    let mut steps = plan::generate(seed, usize::try_from(count).or_fail("SYSTEM_STEPS"));
    if let Ok(names) = env::var("SYSTEM_ONLY") {
        steps.retain(|step| names.split(',').any(|name| format!("{step:?}").starts_with(name)));
        assert!(!steps.is_empty(), "the plan has none of the steps in SYSTEM_ONLY={names}");
    }
    println!("SYSTEM_SEED={seed} SYSTEM_STEPS={count}: {steps:?}");
    let start = Instant::now();
    let mut run = Run::start();
    for step in steps {
        println!("{:>4} s  {step:?}", start.elapsed().as_secs());
        run.execute(step);
    }
    println!("{} lines were acknowledged", run.clients.acknowledged().len());
}
