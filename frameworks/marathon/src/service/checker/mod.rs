//! Runs Marathon's own health and readiness checks; agents run the others.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use background::JoinSet;
use scheduling::{Input, TermEnd};
use tokio::sync::{Semaphore, mpsc, watch};
use tokio::time::{Instant, MissedTickBehavior};

use super::host_names::HostNames;
use super::probe::{Probe, Scheme};
use crate::logic::spec::{HealthCheck, HealthProtocol, ReadinessCheck};
use crate::logic::{CheckEvent, CheckResponse, Event, InstanceId, InstanceState, Phase, State, View};

/// How often checks are started for new instances.
const SCAN_INTERVAL: Duration = Duration::from_secs(1);
/// The shortest time between two checks of an instance until one has passed. With the app's own interval, each
/// deployment would take longer.
const MIN_INTERVAL: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
enum CheckId {
    Health(usize),
    Readiness,
}

type Key = (InstanceId, CheckId);

#[derive(Clone, PartialEq, Eq, Debug)]
struct Check {
    /// The request to send, or why there is none.
    probe: Result<Probe, String>,
    interval: Duration,
    timeout: Duration,
    /// Response statuses that mean ready; `None` for a health check.
    ready_statuses: Option<Vec<u16>>,
}

#[derive(Clone)]
struct Checker {
    view: watch::Receiver<Arc<View>>,
    inputs: mpsc::Sender<Input<State>>,
    permits: Arc<Semaphore>,
    names: Arc<HostNames>,
}

/// Checks all running instances, at most `max_checks` at once.
pub(super) async fn run(
    mut view: watch::Receiver<Arc<View>>,
    inputs: mpsc::Sender<Input<State>>,
    max_checks: usize,
) -> TermEnd {
    let permits = Arc::new(Semaphore::new(max_checks.min(Semaphore::MAX_PERMITS)));
    let checker = Checker { view: view.clone(), inputs, permits, names: Arc::new(HostNames::new()) };
    let (mut active_keys, mut checks) = (BTreeSet::new(), JoinSet::new());

    let mut scan = tokio::time::interval(SCAN_INTERVAL);
    scan.set_missed_tick_behavior(MissedTickBehavior::Delay);
    view.mark_changed();

    loop {
        scan.tick().await;
        let mut has_changed = match view.has_changed() {
            Ok(changed) => changed,
            Err(_) => return TermEnd::Lost("the event loop has stopped".to_owned()),
        };
        while let Some(ended) = checks.try_join_next() {
            // The instance may run again, for example after its agent returned.
            has_changed |= ended.is_ok_and(|key: Key| active_keys.remove(&key));
        }
        if !has_changed {
            continue;
        }

        let snapshot = view.borrow_and_update().clone();
        for (id, instance) in snapshot.instances.iter().filter(|(id, _)| !runs_in_production(&snapshot, id)) {
            for check in needed_checks(instance) {
                let key = (id.clone(), check);
                if active_keys.insert(key.clone()) {
                    checks.spawn(checker.clone().repeat(key));
                }
            }
        }
    }
}

impl Checker {
    /// Repeats one check while the instance needs it, and then returns `key`. Until it first passes it runs more often, but
    /// failures are reported only at the app's interval.
    async fn repeat(self, key: Key) -> Key {
        let began = Instant::now();
        let (mut has_passed, mut next_failure) = (false, began);
        loop {
            // The semaphore is never closed.
            let permit = self.permits.acquire().await;
            let Some(check) = self.check(&key) else { return key };
            let start = Instant::now();
            let (result, response) = check.run(&self.names).await;
            drop(permit);

            if let Some(response) = response {
                let event = Event::Check(CheckEvent::ReadinessResponse(key.0.clone(), Arc::new(response)));
                if self.inputs.send(Input::Event(event)).await.is_err() {
                    return key;
                }
            }

            // Measured from start to start: a failure often takes less time than the response before it.
            if result.is_ok() || start >= next_failure {
                has_passed |= result.is_ok();
                next_failure = start + check.interval;
                if self.inputs.send(Input::Event(event(key.clone(), result))).await.is_err() {
                    return key;
                }
            }

            // Many instances that never respond must not delay the checks of the others.
            let early_interval = (began.elapsed() / 10).max(MIN_INTERVAL);
            let interval = if has_passed { check.interval } else { check.interval.min(early_interval) };
            tokio::time::sleep_until(start + interval).await;
        }
    }

    /// The current parameters of the check; `None` if the instance no longer needs it.
    fn check(&self, (id, check): &Key) -> Option<Check> {
        let view = self.view.borrow().clone();
        let instance = view.instances.get(id)?;
        needed_checks(instance).find(|needed| needed == check)?;
        Some(match check {
            CheckId::Health(number) => health_check(instance, instance.spec.health_checks.get(*number)?),
            CheckId::Readiness => readiness_check(instance, instance.spec.readiness_checks.first()?),
        })
    }
}

fn event((instance, check): Key, result: Result<(), String>) -> Event {
    Event::Check(match check {
        CheckId::Health(check) => CheckEvent::Health { instance, check, result },
        CheckId::Readiness => CheckEvent::Readiness(instance, result.is_ok()),
    })
}

impl Check {
    /// Runs the check once. Returns the error if it failed, and the response if the app preserves it.
    async fn run(&self, names: &HostNames) -> (Result<(), String>, Option<CheckResponse>) {
        let probe = match &self.probe {
            Ok(probe) => probe,
            Err(why) => return (Err(why.clone()), None),
        };
        match tokio::time::timeout(self.timeout, probe.send(names)).await {
            Err(_) => (Err(format!("no answer within {} s", self.timeout.as_secs())), None),
            Ok(Err(why)) => (Err(why), None),
            Ok(Ok(response)) => {
                let result = self.check_status(response.as_ref().map(|response| response.status));
                (result, if probe.keeps_body { response } else { None })
            }
        }
    }

    /// Judges an HTTP status. `None` is from a TCP check, which has passed by connecting.
    fn check_status(&self, status: Option<u16>) -> Result<(), String> {
        let is_good = match (&self.ready_statuses, status) {
            (_, None) => true,
            (Some(statuses), Some(status)) => statuses.contains(&status),
            // Marathon: redirects are not followed, and mean healthy.
            (None, Some(status)) => (200..400).contains(&status),
        };
        if is_good { Ok(()) } else { Err(format!("the answer was HTTP {}", status.unwrap_or_default())) }
    }
}

/// Whether a rehearsal has an instance from its backup. That counts as running until the master has reported it gone.
fn runs_in_production(view: &View, id: &InstanceId) -> bool {
    view.settings.is_rehearsal && view.restore_point.is_some_and(|point| id.uuid.epoch() < point.epoch)
}

/// The checks that Marathon itself must run for an instance now; none unless it is running and not being stopped.
fn needed_checks(instance: &InstanceState) -> impl Iterator<Item = CheckId> + '_ {
    let is_running = instance.phase == Phase::Running && !instance.record.is_stopping();
    let count = if is_running { instance.spec.health_checks.len() } else { 0 };
    let scheduler_checks = (0..count).filter(move |number| !instance.is_checked_by_agent(*number));
    let awaits_readiness =
        is_running && instance.record.awaits_readiness && !instance.spec.readiness_checks.is_empty();
    let health = scheduler_checks.map(CheckId::Health);
    health.chain(awaits_readiness.then_some(CheckId::Readiness))
}

fn health_check(instance: &InstanceState, check: &HealthCheck) -> Check {
    let scheme = match check.protocol {
        HealthProtocol::Https => Scheme::Https,
        HealthProtocol::Tcp => Scheme::Tcp,
        _ => Scheme::Http,
    };
    let target = match check.port {
        // Marathon: `port` is a port of the host, even in a bridge network.
        Some(port) => Ok((instance.record.agent.host.clone(), port)),
        None => address(instance, check.port_index.unwrap_or_default() as usize),
    };
    let path = check.path.clone().unwrap_or_else(|| "/".to_owned());
    Check {
        probe: target.map(|(host, port)| Probe { scheme, host, port, path, keeps_body: false }),
        interval: seconds(check.interval_seconds),
        timeout: seconds(check.timeout_seconds),
        ready_statuses: None,
    }
}

fn readiness_check(instance: &InstanceState, check: &ReadinessCheck) -> Check {
    let index = instance.spec.port_names().position(|name| name == Some(&check.port_name));
    let port_index = index.ok_or_else(|| format!("there is no port '{}'", check.port_name));
    let scheme = if check.protocol == HealthProtocol::Https { Scheme::Https } else { Scheme::Http };
    let probe = |(host, port)| Probe {
        scheme,
        host,
        port,
        path: check.path.clone(),
        keeps_body: check.preserve_last_response,
    };
    Check {
        probe: port_index.and_then(|index| address(instance, index)).map(probe),
        interval: seconds(check.interval_seconds),
        timeout: seconds(check.timeout_seconds),
        ready_statuses: Some(check.http_status_codes_for_ready.clone()),
    }
}

/// The address of an instance's port on its host. Agents check ports that the host doesn't have.
fn address(instance: &InstanceState, index: usize) -> Result<(String, u16), String> {
    let on_host = instance.record.ports.get(index).copied().filter(|port| *port > 0);
    let port = on_host.ok_or_else(|| format!("port number {index} of the instance has no host port"))?;
    Ok((instance.record.agent.host.clone(), port))
}

fn seconds(number: u64) -> Duration {
    // At most a year, so that sums with it don't overflow.
    Duration::from_secs(number.clamp(1, 365 * 86_400))
}

#[cfg(test)]
mod tests;
