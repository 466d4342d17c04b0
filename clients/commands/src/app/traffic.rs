//! An app's requests at the ingress, for `tepui app explain`.

use std::collections::BTreeMap;
use std::time::Duration;

use api::PathId;
use client::{App, Marathon, Optional as _, decoration, escape};
use model::traffic::{AppTraffic, Failure, TRAFFIC_PATH, format_latency};

/// Timeout for finding and asking the leading master.
const TIMEOUT: Duration = Duration::from_secs(5);

/// The app's requests; none if the master doesn't answer. Mesos knows of no requests.
pub(super) async fn fetch(marathon: &Marathon, id: &PathId) -> Option<AppTraffic> {
    let request = async {
        let master = marathon.registration(None).await?.master;
        let path = format!("{TRAFFIC_PATH}?path={}", escape(id.as_str()));
        master.get::<AppTraffic>(&path).await.if_supported().map(Option::unwrap_or_default)
    };
    decoration(tokio::time::timeout(TIMEOUT, Box::pin(request)).await).and_then(decoration)
}

fn has_routes(app: &App) -> bool {
    let labels: BTreeMap<_, _> = app.labels.keys().map(|name| (name.clone(), String::new())).collect();
    routing::labels::has_any(&labels)
}

/// The sentences about an app's requests; none if it is known to have had no requests.
pub(super) fn describe(app: &App, traffic: Option<&AppTraffic>) -> Vec<String> {
    let Some(traffic) = traffic else {
        if !has_routes(app) {
            return Vec::new();
        }
        return vec!["Its requests are unknown: the leading master couldn't be asked.".to_owned()];
    };
    let Some(latest) = traffic.latest() else {
        return match traffic.recent.incompleteness() {
            Some(gap) if has_routes(app) => vec![format!("No requests are recorded. {gap}")],
            _ => Vec::new(),
        };
    };

    let classes = [
        (latest.successes, "succeeded"),
        (latest.client_errors, "got 4xx or were cancelled early by the client"),
        (latest.app_errors, "got 5xx from the app"),
        (latest.ingress_errors, "failed at the ingress"),
    ];
    let classes = classes.into_iter().filter(|(count, _)| *count > 0);
    let classes: Vec<String> = classes.map(|(count, result)| format!("{count} {result}")).collect();

    let mut lines = Vec::new();
    if !classes.is_empty() {
        lines.push(format!("Requests in {}: {}.", latest.period(), classes.join(", ")));
    }
    lines.extend(latest.waits());
    lines.extend(latest.failures.iter().map(Failure::sentence));
    if !latest.failures.is_empty() && !traffic.last_failure.is_empty() {
        lines.push(format!("The last error: {}", traffic.last_failure));
    }
    if let (Some(median), Some(slow)) = (latest.p50_ms, latest.p95_ms) {
        lines.push(format!(
            "Latency: median {}, 95th percentile {}.",
            format_latency(median),
            format_latency(slow)
        ));
    }
    lines.extend(latest.incompleteness());
    lines
}

#[cfg(test)]
mod tests {
    use client::view;
    use serde_json::json;

    use super::*;

    #[test]
    fn errors_are_named_with_status_and_cause() {
        let traffic = json!({"last_failure": "10.0.0.7:31000: reset", "recent": {
            "seconds": 290, "requests": 36, "successes": 4, "app_errors": 2, "ingress_errors": 30,
            "failures": [{"status": 502, "description": "the connection broke", "requests": 30}],
            "p50_ms": 5, "p95_ms": 2500, "missing": ["10.0.0.2"],
        }});
        let traffic: AppTraffic = serde_json::from_value(traffic).unwrap();
        let lines = describe(&App::default(), Some(&traffic));
        assert_eq!(
            lines[..4],
            [
                "Requests in the last 5 minutes: 4 succeeded, 2 got 5xx from the app, 30 failed at the ingress.",
                "The ingress answered 30 requests with 502: the connection broke.",
                "The last error: 10.0.0.7:31000: reset",
                "Latency: median under 5 ms, 95th percentile under 2.5 s.",
            ]
        );
        assert!(lines[4].contains("incomplete") && lines[4].contains("10.0.0.2"), "{lines:?}");
    }

    #[test]
    fn apps_without_routes_or_requests_get_no_lines() {
        let routed: App = view(&json!({"labels": {"HAPROXY_GROUP": "external"}}));
        assert!(describe(&routed, Some(&AppTraffic::default())).is_empty());
        assert!(describe(&App::default(), None).is_empty());
        assert!(describe(&routed, None)[0].contains("unknown"));
        let unreported: AppTraffic =
            serde_json::from_value(json!({"recent": {"missing": ["10.0.0.2"]}})).unwrap();
        assert!(describe(&routed, Some(&unreported))[0].contains("10.0.0.2"));
        assert!(describe(&App::default(), Some(&unreported)).is_empty());
    }
}
