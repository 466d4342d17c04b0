//! Turns the counters into problems for `tepui status`, and into lines of the gateway's log.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use model::limits::Usage;
use serving::problems::{Problem, ProblemKind, Subject};

use super::app_errors::{ErrorTracker, Errors, Responses};
use super::failing::{Burst, Sample, Tracker};
use super::{AppCounters, Cause, MAX_APPS, Outcomes, app_name};
use crate::ingress::instances::Instance;
use crate::ingress::routes::{RoutingTable, Workload};

/// An app's failures are logged at most once in this time.
const LOG_INTERVAL: Duration = Duration::from_secs(60);
/// Maximum number of lines per check. Further apps are logged by the next checks.
const MAX_LINES: usize = 10;

/// The only reader of the counters that are reset by reading.
#[derive(Debug)]
pub(in crate::ingress) struct Monitor {
    outcomes: Outcomes,
    apps: BTreeMap<String, AppState>,
}

#[derive(Debug, Default)]
struct AppState {
    tracker: Tracker,
    errors: ErrorTracker,
    /// The failed requests since the app last worked.
    victims: Errors,
    /// The number of failures that the log has covered.
    logged_failures: u64,
    logged_at: Option<Instant>,
}

/// The workloads of a table that share their counters, such as the containers of a pod.
struct RoutedApp<'a> {
    workload: &'a Workload,
    instances: Vec<&'a Arc<Instance>>,
}

impl Monitor {
    pub(in crate::ingress) fn new(outcomes: Outcomes) -> Monitor {
        Monitor { outcomes, apps: BTreeMap::new() }
    }

    /// Logs new failures, and returns the current problems. It should be called every second. `is_unreachable` tells
    /// the instances for which `app_unreachable` is reported.
    pub(in crate::ingress) fn check(
        &mut self,
        now: Instant,
        table: &RoutingTable,
        is_unreachable: &dyn Fn(SocketAddr) -> bool,
    ) -> Vec<Problem> {
        let mut former = std::mem::take(&mut self.apps);
        let mut problems = Vec::new();
        let mut lines = 0;
        for (name, app) in routed_apps(table) {
            let Some(counters) = self.outcomes.find(&name) else { continue };
            let mut state = former.remove(&name).unwrap_or_default();
            let sample = Sample {
                successes: counters.take_successes(),
                served_client: counters.served_client(),
                instances: app.instances.iter().map(|instance| instance.cookie.as_str()).collect(),
                failures: app.instances.iter().filter_map(|instance| take_failures(instance)).collect(),
                has_answered: counters.take_has_answered(),
                abandoned: take_abandoned(&app.instances),
                is_unreachable: app.instances.iter().any(|instance| is_unreachable(instance.address)),
            };

            let errors = counters.take_app_errors();
            let responses = Responses {
                at: now,
                errors,
                others: sample.successes.saturating_sub(errors.count),
                satisfied_client: counters.satisfied_client(),
            };
            state.victims.add(errors);
            for burst in &sample.failures {
                state.victims.add(Errors { count: burst.count, client: burst.client });
            }

            let has_mostly_errors = state.errors.observe(responses, &sample.instances);
            let unreachable = sample.is_unreachable.then(|| "the ingress can't connect to it".to_owned());
            let problem = match state.tracker.observe(now, sample) {
                Some(cause) => Some(failing_requests(app.workload, cause)),
                None => has_mostly_errors.then(|| answers_with_errors(app.workload)),
            };
            let was_failing = counters.failing().is_some();
            counters.set_failing(problem.as_ref().map(|problem| problem.cause.clone()).or(unreachable));
            if problem.is_none() && responses.others > responses.errors.count {
                state.victims = Errors::default();
            }
            let has_several_victims = state.victims.count > 0 && state.victims.client.is_none();
            counters.has_several_victims.store(has_several_victims, Ordering::Relaxed);
            if problem.is_some() && !was_failing {
                self.outcomes.new_failure.notify_one();
            }
            problems.extend(problem);

            if lines < MAX_LINES && state.log_failures(now, &name, &counters) {
                lines += 1;
            }
            self.apps.insert(name, state);
        }

        let usage = Usage::count("apps whose requests the ingress records", self.apps.len(), MAX_APPS);
        let remedy =
            "further apps are served without metrics; divide them among gateways with --ingress_group";
        problems.extend(usage.problem(Subject::this_host(), remedy));
        problems
    }
}

impl AppState {
    /// Logs the failures since the last line, unless that is recent. Returns whether it has written a line.
    fn log_failures(&mut self, now: Instant, app: &str, counters: &AppCounters) -> bool {
        if self.logged_at.is_some_and(|at| now - at < LOG_INTERVAL) {
            return false;
        }
        let total = counters.failure_count();
        let count = total.saturating_sub(std::mem::replace(&mut self.logged_failures, total));
        if count > 0
            && let Some(last) = counters.last_failure()
            && !matches!(last.cause, Cause::NoRunningInstance | Cause::InstanceReplaced)
        {
            let cause = last.cause.name();
            tracing::warn!(
                app,
                count,
                cause,
                "ingress requests failed, the last at {}: {}",
                last.time,
                last.text
            );
            self.logged_at = Some(now);
            return true;
        }
        false
    }
}

fn routed_apps(table: &RoutingTable) -> BTreeMap<String, RoutedApp<'_>> {
    let mut apps = BTreeMap::new();
    for (workload, instances) in &table.upstreams {
        let app = apps.entry(app_name(workload)).or_insert(RoutedApp { workload, instances: Vec::new() });
        app.instances.extend(instances);
    }
    apps
}

fn take_failures(instance: &Instance) -> Option<Burst> {
    let failures = instance.failures.take()?;
    Some(Burst {
        instance: instance.cookie.clone(),
        cause: failures.last_cause,
        count: failures.count,
        client: failures.client,
    })
}

/// One of the instances for which a client has given up waiting.
fn take_abandoned<'a>(instances: &[&'a Arc<Instance>]) -> Option<&'a str> {
    let mut abandoned = None;
    for &instance in instances {
        if instance.failures.take_abandoned() {
            abandoned = Some(instance.cookie.as_str());
        }
    }
    abandoned
}

/// The problem has no counts or addresses, so that the reports of several gateways are merged.
fn failing_requests(workload: &Workload, cause: Cause) -> Problem {
    let advice = match cause {
        Cause::Unreachable => {
            "check that it accepts connections under load, and that its labels match its use of TLS"
        }
        // An HTTP/2 server may answer HTTP/1.1 with its own frames, or close the connection.
        Cause::InvalidResponse | Cause::Broken => {
            "check its output for crashes, and its labels for the port and protocol: an app that speaks only HTTP/2 needs \
             `loadbalancer.server.scheme=h2c`, and one that speaks only HTTP/1.1 must not have it"
        }
        Cause::TimedOut => "make it respond sooner, or raise its label TEPUI_RESPONSE_TIMEOUT",
        Cause::Abandoned => "check its output and its dependencies, and restart it if it hangs",
        Cause::TooManyUpgrades => "spread the clients over more servers",
        _ => "check its output for errors",
    };
    let remedy = match &workload.path {
        Some(path) => format!("{advice}; see `tepui app explain {path}`"),
        None => format!("{advice}; see the gateway's log"),
    };
    let cause = format!("its requests keep failing at the ingress: {}", cause.description());
    workload.problem(ProblemKind::RequestsFailing, cause, &remedy)
}

fn answers_with_errors(workload: &Workload) -> Problem {
    let remedy = match &workload.path {
        Some(path) => {
            format!("check `tepui app logs {path}` and its dependencies; after an update, roll it back")
        }
        None => "check its output and its dependencies".to_owned(),
    };
    workload.problem(ProblemKind::RequestsFailing, "it answers most requests with 5xx", &remedy)
}
