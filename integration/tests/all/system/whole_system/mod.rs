//! The whole system as a team sees it: a cluster of `tepui server` runs the team's Compose stack and a native app behind
//! DNS, VIPs and ingress, under a quota and with steady clients. A member works from an unprivileged account. A plan mixes
//! operations with faults, and the [`invariants`] are checked after each step. The database must return although
//! its host is full and its registry refuses it ([`scarcity`]). Some faults last for several steps ([`lasting`]).
//!
//! CI runs the first short plan, `make test-applications` the second, and `tools/scripts/soak.sh system` 20 long ones.
//! Each run prints its steps.
//!
//! To add an operation or a fault, give it a [`Step`], an arm in [`Run::execute`] and a place in the [`plan`]. It records
//! its intended effect in [`Expected`]. To add an invariant, put a function into one of the two lists in [`invariants`].
//!
//! | variable | effect |
//! |---|---|
//! | `SYSTEM_SEED` | the seed of the first test, by default 1; the second has the next one |
//! | `SYSTEM_STEPS` | the number of random steps beside the fixed ones; by default none, and 25 in the long form |
//! | `SYSTEM_ENCRYPTION` | 1 or 0: whether the traffic between hosts is encrypted; by default for even seeds |
//! | `SYSTEM_ONLY` | runs only the steps with these names, separated by commas |

mod clients;
mod cluster;
mod copies;
mod expected;
mod faults;
mod hosts;
mod invariants;
mod lasting;
mod operations;
mod plan;
mod releases;
mod restore;
mod scarcity;
mod volumes;
mod workloads;

use std::env;
use std::time::Instant;

use integration::{OrFail, needs};

use self::clients::Clients;
use self::cluster::System;
pub(super) use self::cluster::{RECORD_PID, kill_service};
use self::expected::Expected;
use self::plan::Step;
use self::workloads::App;

/// Enough random steps for every kind.
const SOAK_STEPS: u64 = 25;

/// A running test.
struct Run {
    clients: Clients,
    system: System,
    expected: Expected,
}

impl Run {
    fn start(is_encrypted: bool) -> Run {
        let mut system = System::start(is_encrypted);
        workloads::deploy(&mut system);
        let mut run = Run { clients: Clients::start(&system), system, expected: Expected::initial() };
        run.converge();
        invariants::wait_until_green(&run);
        run.back_up();
        run
    }

    fn execute(&mut self, step: Step) {
        if step.has_waiting_app() {
            self.add_waiting_app();
        } else {
            self.remove_waiting_app();
        }
        if step.needs_registry() {
            self.system.renew_token();
        }

        let start = Instant::now();
        match step {
            Step::Update => self.update(),
            Step::ResizeDatabase => self.resize_database(),
            Step::BrokenUpdate => self.update_to_broken_version(),
            Step::Rollback => self.update_and_roll_back(),
            Step::Release(release, rollback) => self.release_and_roll_back(release, rollback),
            Step::Scale(instances) => self.scale(instances),
            Step::ExceedQuota => self.exceed_quota(),
            Step::Restart(app) => self.restart(app),
            Step::RecreateStack => self.recreate_stack(),
            Step::StopAndStart => self.stop_and_start(),
            Step::Crash(app) => self.crash(app),
            Step::Begin(fault, target) => self.begin_fault(fault, self.agent_of(target)),
            Step::Repair => self.repair_fault(),
            Step::Brief(fault, target) => {
                self.begin_fault(fault, self.agent_of(target));
                self.converge();
                self.repair_fault();
            }
            Step::RestoreOldBackup => self.restore_old_backup(),
            Step::ReadOnlyDisk => self.fail_disk(),
            Step::MoveVolume => self.move_volume(),
            Step::LoseHost => self.lose_host(),
            Step::CloneHost => self.clone_host(),
            Step::RevertVolume => self.revert_volume(),
            Step::KillServer => self.restart_server(),
            Step::KillAgent(target) => self.kill_agent(self.agent_of(target)),
            Step::KillInstance(app) => self.kill_instance(app),
            Step::ShortPartition(target) => self.partition_briefly(self.agent_of(target)),
            Step::MasterPartition => self.partition_master(),
            Step::RemoveAgent(target) => self.remove_and_rejoin(self.agent_of(target)),
            Step::Reinstall(target) => self.reinstall(self.agent_of(target)),
            Step::Rename(target) => self.rename(self.agent_of(target)),
            Step::DetachDisk(disk) => self.detach_disk(disk),
            Step::ChangeAddress(target) => self.change_address(self.agent_of(target)),
        }
        self.converge();

        // A stateful app on a host that is cut off serves nobody.
        let mut serving = App::ALL.to_vec();
        if self.expected.isolated().is_some() {
            serving.retain(|app| !self.reachable_tasks(&[*app]).is_empty());
        }
        let failures = self.clients.failures_since(start, &serving, step.hitless_routes());
        assert!(failures.is_empty(), "requests failed during {step:?}: {failures:#?}");

        if step.needs_registry() {
            self.system.expire_token();
        }
    }
}

fn number_from_env(variable: &str) -> Option<u64> {
    Some(env::var(variable).ok()?.parse().or_fail(format!("{variable} is a number")))
}

#[test]
#[ignore = "needs root"]
fn data_and_traffic_survive_the_first_plan() {
    run_plan(0);
}

#[test]
#[ignore = "needs root"]
fn data_and_traffic_survive_the_second_plan() {
    run_plan(1);
}

fn run_plan(offset: u64) {
    needs!("dig", "restic", "docker-registry", "skopeo");
    let seed = number_from_env("SYSTEM_SEED").unwrap_or(1) + offset;
    let count = number_from_env("SYSTEM_STEPS").unwrap_or(if testkit::is_soak() { SOAK_STEPS } else { 0 });
    println!("SYSTEM_SEED={seed} SYSTEM_STEPS={count}");
    let mut steps = plan::generate(seed, usize::try_from(count).or_fail("SYSTEM_STEPS"));
    if let Ok(names) = env::var("SYSTEM_ONLY") {
        steps.retain(|step| names.split(',').any(|name| format!("{step:?}").starts_with(name)));
        assert!(!steps.is_empty(), "the plan has none of the steps in SYSTEM_ONLY={names}");
    }
    println!("{steps:?}");
    let start = Instant::now();
    let mut run =
        Run::start(number_from_env("SYSTEM_ENCRYPTION").map_or(seed.is_multiple_of(2), |value| value > 0));
    for step in steps {
        println!("{:>4} s  {step:?}", start.elapsed().as_secs());
        run.execute(step);
    }
    if run.system.is_encrypted {
        run.system.site.wait_for("tepui network encryption", |output| {
            output.code == 0 && output.stdout.contains(" is on ")
        });
    }
    invariants::assert_data_loss_is_detected(&run);
}
