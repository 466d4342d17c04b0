//! Exports the apps' totals as metrics.

use serving::metrics::{Descriptions, Histogram, MetricKind, Snapshot};

use super::{AppTotals, LATENCY_BOUNDS};

/// Descriptions of the families in [`add_apps`].
pub(crate) const METRICS: &Descriptions = &[
    ("gateway/ingress/requests_total", "Ingress requests by app and status class."),
    ("gateway/ingress/failures_total", "Requests that the ingress failed, by app and cause."),
    ("gateway/ingress/waited_requests_total", "Requests that have waited for an instance, by app."),
    ("gateway/ingress/waiting_requests", "Requests that are waiting for an instance, by app."),
    ("gateway/ingress/response_seconds", "Time until the head of the response, by app."),
];

/// Adds the metrics of the apps that have had a request.
#[allow(clippy::cast_precision_loss)]
pub(crate) fn add_apps(apps: &[AppTotals], metrics: &mut Snapshot) {
    let has_requests = |totals: &&AppTotals| totals.counts.requests() > 0 || totals.counts.waited > 0;
    for AppTotals { app, counts, waiting, .. } in apps.iter().filter(has_requests) {
        let app = app.as_str();
        let prefix = format!("gateway/ingress/{}", wire::query::encode(app));
        for (class, count) in ["1xx", "2xx", "3xx", "4xx", "5xx"].into_iter().zip(counts.by_class) {
            metrics.labelled(
                format!("{prefix}/requests/{class}"),
                (MetricKind::Counter, count as f64),
                "gateway/ingress/requests_total",
                &[("app", app), ("status", class)],
            );
        }

        for (cause, count) in &counts.failures {
            metrics.labelled(
                format!("{prefix}/failures/{}", cause.name()),
                (MetricKind::Counter, *count as f64),
                "gateway/ingress/failures_total",
                &[("app", app), ("cause", cause.name())],
            );
        }

        metrics.labelled(
            format!("{prefix}/waited_requests"),
            (MetricKind::Counter, counts.waited as f64),
            "gateway/ingress/waited_requests_total",
            &[("app", app)],
        );
        metrics.labelled(
            format!("{prefix}/waiting_requests"),
            (MetricKind::Gauge, *waiting as f64),
            "gateway/ingress/waiting_requests",
            &[("app", app)],
        );

        metrics.histogram(
            format!("{prefix}/response_seconds_sum"),
            Histogram { bounds: &LATENCY_BOUNDS, counts: &counts.latency_buckets, sum: counts.latency_sum },
            "gateway/ingress/response_seconds",
            &[("app", app)],
        );
    }
}
