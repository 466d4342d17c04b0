//! Measures running containers, for the API and for Prometheus.

use std::sync::Arc;
use std::time::{Duration, Instant};

use background::JoinSet;
use model::ContainerId;
use runtime::Statistics;
use serving::metrics::{MetricKind, Snapshot};

use super::super::{Api, pressure};
use super::statistics::{add, seconds};
use crate::logic::{Container, Executor, RunId, View};

/// Maximum number of containers that are measured at the same time. A keeper that hangs blocks its measurement for a
/// second.
const MAX_CONCURRENT: usize = 64;
/// How long a measurement for Prometheus is used.
const MAX_AGE: Duration = Duration::from_millis(500);

/// A running executor, and the usage of its containers.
pub(super) struct Measured {
    pub(super) executor: Arc<Executor>,
    /// The executor's container, then its tasks' containers.
    pub(super) containers: Vec<MeasuredContainer>,
}

impl Measured {
    /// The usage of all containers together; `None` if none of them could be measured.
    pub(super) fn total(&self) -> Option<Statistics> {
        let mut usages = self.containers.iter().filter_map(|(_, statistics)| statistics.as_ref());
        let mut total = usages.next()?.clone();
        usages.for_each(|nested| add(&mut total, nested));
        Some(total)
    }
}

/// Measures the containers of all running executors that are wanted. The results are in the order of the executors.
pub(super) async fn measure(api: &Api, view: &View, is_wanted: impl Fn(&RunId) -> bool) -> Vec<Measured> {
    // All containers are measured in one batch. Each executor's container count then splits the results again.
    let mut executors = Vec::new();
    let mut containers = Vec::new();
    for executor in view.running_executors().filter(|executor| is_wanted(&executor.run)) {
        let first_index = containers.len();
        containers.extend(view.containers_of(executor).cloned());
        executors.push((executor.clone(), containers.len() - first_index));
    }
    let mut results = measure_all(api, containers).await.into_iter();
    let take_results =
        |(executor, count)| Measured { executor, containers: results.by_ref().take(count).collect() };
    executors.into_iter().map(take_results).collect()
}

/// A container, and its usage if that is known.
type MeasuredContainer = (Arc<Container>, Option<Statistics>);

/// Measures containers concurrently. The results are in the same order.
pub(super) async fn measure_all(api: &Api, containers: Vec<Arc<Container>>) -> Vec<MeasuredContainer> {
    let mut pending: Vec<(usize, ContainerId)> =
        containers.iter().map(|container| container.id.clone()).enumerate().collect();
    // `pop` then takes the containers in their original order.
    pending.reverse();
    let mut results: Vec<MeasuredContainer> =
        containers.into_iter().map(|container| (container, None)).collect();
    let mut measurements = JoinSet::new();
    loop {
        while measurements.len() < MAX_CONCURRENT
            && let Some((index, container)) = pending.pop()
        {
            let containers = api.context.containers.clone();
            measurements.spawn(async move { (index, containers.statistics(&container).await) });
        }
        match measurements.join_next().await {
            Some(Ok((index, statistics))) => results[index].1 = statistics,
            // A failed measurement counts as no statistics.
            Some(Err(error)) => tracing::debug!("a container could not be measured: {error}"),
            None => return results,
        }
    }
}

/// The last measurement of all running containers, for Prometheus. Requests that come together share one.
#[derive(Default)]
pub(in crate::api) struct RecentUsage(tokio::sync::Mutex<Option<(Instant, Vec<Measured>)>>);

impl RecentUsage {
    /// Adds the usage of every running container. Measures again only if the last measurement is older than [`MAX_AGE`].
    pub(in crate::api) async fn add_to(&self, api: &Api, view: &View, metrics: &mut Snapshot) {
        let mut recent = self.0.lock().await;
        let measured = match recent.take().filter(|(measured_at, _)| measured_at.elapsed() < MAX_AGE) {
            Some(recent) => recent,
            None => (Instant::now(), measure(api, view, |_| true).await),
        };
        for measured in &recent.insert(measured).1 {
            for (container, statistics) in &measured.containers {
                if let Some(statistics) = statistics {
                    let labels = labels(&measured.executor.run, &container.id);
                    add_usage(metrics, labels, statistics);
                    pressure::add(metrics, labels, statistics);
                }
            }
        }
    }
}

/// The labels of a container's metrics. The first is its id.
fn labels<'a>(run: &'a RunId, container: &'a ContainerId) -> pressure::Labels<'a> {
    [
        ("container_id", container.as_str()),
        ("executor_id", run.executor.as_str()),
        ("framework_id", run.framework.as_str()),
    ]
}

/// CPU time and memory of a container.
fn add_usage(metrics: &mut Snapshot, labels: pressure::Labels<'_>, measured: &Statistics) {
    use MetricKind::{Counter, Gauge};
    let cpu = measured.cpu_user_us.zip(measured.cpu_system_us).map(|(user, system)| user + system);
    #[allow(clippy::cast_precision_loss)]
    let bytes = |bytes: Option<u64>| bytes.map(|bytes| bytes as f64);
    for (name, kind, value) in [
        ("cpu_seconds_total", Counter, seconds(cpu)),
        ("cpu_throttled_seconds_total", Counter, seconds(measured.cpu_throttled_us)),
        ("memory_bytes", Gauge, bytes(measured.memory_current_bytes)),
        ("memory_anon_bytes", Gauge, bytes(measured.memory_anon_bytes)),
        ("memory_limit_bytes", Gauge, bytes(measured.memory_limit_bytes)),
    ] {
        if let Some(value) = value {
            // The first label's value is the container's id.
            let key = format!("containers/{}/{name}", labels[0].1);
            metrics.labelled(key, (kind, value), &format!("container/{name}"), &labels);
        }
    }
}
