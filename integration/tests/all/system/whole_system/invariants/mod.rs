//! What a user relies on. Each invariant is a function of one app, and of what a port scan has found of it.

mod data;
mod status;
mod traffic;

use std::fmt::Debug;
use std::thread;
use std::time::{Duration, Instant};

pub use self::data::assert_data_loss_is_detected;
pub use self::status::wait_until_green;
use super::Run;
use super::workloads::{App, BROKEN_VERSION, Instance, scan};

const CONVERGENCE_TIMEOUT: Duration = Duration::from_secs(60);
const POLL_INTERVAL: Duration = Duration::from_millis(300);

/// The error describes the violation.
type Check = Result<(), String>;
type Invariant = fn(&Run, &Observed) -> Check;

/// A violation of these fails the test at once.
const ALWAYS: &[Invariant] = &[
    data::check_volume,
    data::check_lines,
    data::check_writers,
    data::check_kept_files,
    status::check_no_silent_outage,
];

/// These must all hold at the same time after each step. Cheap ones come first.
const EVENTUALLY: &[Invariant] = &[
    status::check_instances,
    traffic::check_writes,
    status::check_marathon,
    status::check_agents,
    traffic::check_load_balancers,
    traffic::check_dns,
    traffic::check_service_names,
    status::check_outage_is_shown,
    status::check_problems_are_over,
];

/// One app at one time.
#[derive(Debug)]
struct Observed {
    app: App,
    /// Its instances, without those of a broken version.
    serving: Vec<Instance>,
    /// Those of them that are not cut off. Without any, the last known endpoints may stay (fail static).
    reachable: Vec<Instance>,
    /// When the wait for convergence began.
    since: Instant,
}

fn compare<T: Debug + PartialEq>(what: &str, found: &T, expected: &T) -> Check {
    ensure(found == expected, || format!("{what}: found {found:?}, expected {expected:?}"))
}

fn ensure(holds: bool, violation: impl FnOnce() -> String) -> Check {
    if holds { Ok(()) } else { Err(violation()) }
}

impl Run {
    /// Waits until all eventual invariants hold at once, and asserts the others meanwhile.
    #[track_caller]
    pub fn converge(&mut self) {
        let start = Instant::now();
        let timeout = testkit::timeout(CONVERGENCE_TIMEOUT);
        loop {
            let apps = self.observe(start);
            for Instance { identity, .. } in apps.iter().flat_map(|observed| &observed.serving) {
                self.expected.volumes.entry(identity.app).or_insert_with(|| identity.volume.clone());
            }
            if let Err(violation) = self.check(ALWAYS, &apps) {
                panic!("{violation}");
            }
            let Err(violation) = self.check(EVENTUALLY, &apps) else { return };
            assert!(start.elapsed() < timeout, "not within {timeout:?}: {violation}");
            thread::park_timeout(POLL_INTERVAL);
        }
    }

    fn observe(&self, since: Instant) -> Vec<Observed> {
        let instances = scan(&self.system);
        let observe_app = |app| {
            let mut serving = instances.clone();
            serving.retain(|Instance { identity, .. }| {
                identity.app == app && identity.version != BROKEN_VERSION
            });
            let mut reachable = serving.clone();
            reachable.retain(|instance| Some(instance.agent) != self.expected.isolated());
            Observed { app, serving, reachable, since }
        };
        App::ALL.map(observe_app).into()
    }

    fn check(&self, invariants: &[Invariant], apps: &[Observed]) -> Check {
        for invariant in invariants {
            for observed in apps {
                invariant(self, observed).map_err(|violation| {
                    format!("{}: {violation}\ninstances: {:#?}", observed.app.id(), observed.serving)
                })?;
            }
        }
        Ok(())
    }
}
