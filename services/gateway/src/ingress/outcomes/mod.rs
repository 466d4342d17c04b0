//! Records the outcome of each ingress request under its app.
//!
//! Routes hold the counters of their app, so a request needs no lookup and no lock, and nothing that a client sends can
//! create a series. The counters last as long as the app has a route, which is some minutes longer than its last task.
//!
//! `recording` follows a request, and updates `counters` and `access_log`. `metrics` exports the counters, and `monitor`
//! logs failures and reports the apps that `failing` finds.

mod access_log;
mod app_errors;
mod cause;
mod counters;
mod failing;
mod log_entry;
mod metrics;
mod monitor;
mod recording;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use locking::lock;
use tokio::sync::Notify;

use super::routes::Workload;

pub(super) use access_log::{AccessLog, AccessLogSettings};
pub(crate) use cause::Cause;
pub(super) use counters::{AppCounters, InstanceFailures};
pub(crate) use counters::{Counts, LATENCY_BOUNDS, LastFailure};
pub(crate) use metrics::{METRICS, add_apps};
pub(super) use monitor::Monitor;
pub(super) use recording::Recording;

/// Maximum number of apps whose requests are reported.
const MAX_APPS: usize = 2000;
/// Maximum length of the name of a workload without a path, in characters.
const MAX_NAME: usize = 200;

/// The counters of all apps with an HTTP route, by their names in the metrics. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Outcomes {
    apps: Arc<Mutex<BTreeMap<String, Weak<AppCounters>>>>,
    /// Signals that an app has begun to fail.
    new_failure: Arc<Notify>,
}

/// The requests of an app since this gateway first routed it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct AppTotals {
    /// The name in the metrics: the app's path, or else the name of its tasks.
    pub app: String,
    /// None for tasks of other schedulers than Marathon and Chronos.
    pub path: Option<String>,
    pub counts: Counts,
    /// The requests that wait for an instance at this moment.
    pub waiting: u64,
    pub last_failure: Option<LastFailure>,
    /// Why `tepui status` reports that its requests fail. Deploys follow this verdict.
    pub failing: Option<String>,
    pub has_several_victims: bool,
}

impl Outcomes {
    /// The totals of all apps, sorted by name. They start at zero again if an app returns after its routes have expired.
    pub(crate) fn totals(&self) -> Vec<AppTotals> {
        let totals = |(app, counters): (&String, &Weak<AppCounters>)| {
            let counters = counters.upgrade()?;
            Some(AppTotals {
                app: app.clone(),
                path: counters.path.clone(),
                counts: counters.counts(),
                waiting: counters.waiting(),
                last_failure: counters.last_failure(),
                failing: counters.failing(),
                has_several_victims: counters.has_several_victims.load(std::sync::atomic::Ordering::Relaxed),
            })
        };
        lock(&self.apps).iter().filter_map(totals).collect()
    }

    /// Waits until an app has begun to fail since the previous wait.
    pub(crate) async fn wait_for_failure(&self) {
        self.new_failure.notified().await;
    }

    /// The counters for a route of this app. Beyond [`MAX_APPS`], they are not reported.
    pub(super) fn counters(&self, workload: &Workload) -> Arc<AppCounters> {
        let name = app_name(workload);
        let mut apps = lock(&self.apps);
        if let Some(counters) = apps.get(&name).and_then(Weak::upgrade) {
            return counters;
        }
        let counters = Arc::new(AppCounters::new(workload.path.clone()));
        if apps.len() < MAX_APPS {
            apps.insert(name, Arc::downgrade(&counters));
        }
        counters
    }

    fn find(&self, name: &str) -> Option<Arc<AppCounters>> {
        lock(&self.apps).get(name)?.upgrade()
    }

    /// Removes the apps whose last route is gone.
    pub(super) fn remove_expired(&self) {
        lock(&self.apps).retain(|_, counters| counters.strong_count() > 0);
    }
}

/// An app's name in metrics and logs. Only paths start with a slash, so other workloads can't pose as a team's app.
fn app_name(workload: &Workload) -> String {
    let name = || workload.name.trim_start_matches('/').chars().take(MAX_NAME).collect();
    workload.path.clone().unwrap_or_else(name)
}
