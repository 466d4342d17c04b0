//! Pressure stall information (PSI) of containers: how long their tasks stalled waiting for CPU, memory or block
//! devices.
//!
//! Mesos has no fields for it, so it has its own key beside Mesos' statistics.

use runtime::{Pressure, PressureLine, Statistics};
use serde_json::{Map, Value, json};
use serving::metrics::{MetricKind, Snapshot};

/// Labels of a container's metrics: first its id, then those of its executor and framework.
pub(super) type Labels<'a> = [(&'static str, &'a str); 3];

/// The JSON key, beside `statistics`.
pub(super) const KEY: &str = "tepui_pressure";

/// The metric family for Prometheus.
const FAMILY: &str = "container/pressure_seconds_total";

/// Pressure by resource; leaves out what the kernel doesn't report.
fn reported(measured: &Statistics) -> impl Iterator<Item = (&'static str, Pressure)> {
    let by_resource = [("cpu", measured.psi_cpu), ("memory", measured.psi_memory), ("io", measured.psi_io)];
    by_resource.into_iter().filter_map(|(name, pressure)| Some((name, pressure?)))
}

/// Pressure in the JSON of a container; `None` if the kernel reports none.
pub(super) fn json(measured: &Statistics) -> Option<Value> {
    let by_resource: Map<String, Value> = reported(measured)
        .map(|(name, pressure)| {
            let mut lines = json!({ "some": line(pressure.some) });
            if let Some(full) = pressure.full {
                lines["full"] = line(full);
            }
            (name.to_owned(), lines)
        })
        .collect();
    (!by_resource.is_empty()).then_some(Value::Object(by_resource))
}

/// One PSI line as JSON: averages in percent, as in the kernel's files, and the total in seconds, as in Mesos.
fn line(line: PressureLine) -> Value {
    let percent = |hundredths: u32| f64::from(hundredths) / 100.0;
    json!({
        "avg10": percent(line.avg10_centi),
        "avg60": percent(line.avg60_centi),
        "avg300": percent(line.avg300_centi),
        "total_secs": seconds(line),
    })
}

#[allow(clippy::cast_precision_loss)]
fn seconds(line: PressureLine) -> f64 {
    line.total_us as f64 / 1e6
}

/// Adds a container's pressure to the metrics for Prometheus.
pub(super) fn add(metrics: &mut Snapshot, labels: Labels<'_>, measured: &Statistics) {
    // Each label is a pair of name and value.
    let [container, executor, framework] = labels;
    for (name, pressure) in reported(measured) {
        let full = pressure.full.map(|line| ("full", line));
        for (kind, line) in [("some", pressure.some)].into_iter().chain(full) {
            let key = format!("containers/{}/pressure/{name}/{kind}", container.1);
            let labels = [container, executor, framework, ("kind", kind), ("resource", name)];
            metrics.labelled(key, (MetricKind::Counter, seconds(line)), FAMILY, &labels);
        }
    }
}
