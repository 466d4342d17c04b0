//! Reports the requests of each app to the leading master, which sums them up for `tepui app explain` and the console.
//!
//! A report is never repeated, so that no request counts twice or in the wrong minute. The master notices lost ones.

use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Duration;

use coordination::Leader;
use http::StatusCode;
use model::traffic::{AppReport, CLIENT_CLOSED, Failure, REPORT_INTERVAL, TRAFFIC_PATH, TrafficReport};
use sdk::http::{HttpClient, HttpRequest};
use tokio::sync::watch;
use tokio::time::sleep;

use crate::ingress::outcomes::{AppTotals, Cause, Counts, Outcomes};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(4);
/// The pause doubles with each refusal up to this, because the master writes refusals to its audit log.
const MAX_PAUSE: Duration = Duration::from_secs(3600);

/// Sends the reports of the gateway at this address; never returns.
pub(super) async fn report(
    gateway: SocketAddr,
    outcomes: Outcomes,
    client: HttpClient,
    leader: watch::Receiver<Option<Leader>>,
) {
    let mut baseline = Baseline::default();
    let mut master = None;
    let mut pause = REPORT_INTERVAL;
    for number in 0.. {
        // A rollback asks the master whether a service fails, right after `tepui status` has said so.
        tokio::select! {
            () = sleep(REPORT_INTERVAL) => {}
            () = outcomes.wait_for_failure() => {}
        }
        let report = TrafficReport { gateway, number, apps: baseline.advance(outcomes.totals()) };

        // While ZooKeeper is unreachable, keep using the last known leader.
        master = leader.borrow().as_ref().map(|leader| leader.address.clone()).or(master);
        let Some(master) = &master else { continue };

        let body = serde_json::json!(report).to_string();
        let request = HttpRequest {
            timeout: REQUEST_TIMEOUT,
            ..HttpRequest::post(TRAFFIC_PATH, wire::media::JSON, body.into())
        };
        let Ok(answer) = client.send_request(master, &request).await else { continue };

        if answer.status.is_success() {
            pause = REPORT_INTERVAL;
        } else if [StatusCode::UNAUTHORIZED, StatusCode::FORBIDDEN].contains(&answer.status) {
            tracing::warn!(
                cause = answer.message(),
                "the master refused this gateway's traffic report, so `tepui app explain` and the console lack its requests"
            );
            sleep(pause).await;
            pause = MAX_PAUSE.min(pause * 2);
            // The requests of the pause would show as a spike.
            baseline.advance(outcomes.totals());
        }
    }
}

/// The counts of each app at the previous report.
#[derive(Debug, Default)]
struct Baseline(BTreeMap<String, Counts>);

impl Baseline {
    /// Returns what has been added to the totals since the previous call.
    fn advance(&mut self, totals: Vec<AppTotals>) -> Vec<AppReport> {
        let mut previous = std::mem::take(&mut self.0);
        let mut reports = Vec::new();
        for AppTotals { path, counts, waiting, last_failure, failing, has_several_victims, .. } in totals {
            let Some(path) = path else { continue };
            let before =
                previous.remove(&path).filter(|before| !is_reset(before, &counts)).unwrap_or_default();
            if counts.by_class != before.by_class
                || counts.failures != before.failures
                || counts.latency_buckets != before.latency_buckets
                || failing.is_some()
                || counts.waited != before.waited
                || waiting > 0
            {
                let mut report = AppReport {
                    path: path.clone(),
                    failing: failing.unwrap_or_default(),
                    has_several_victims,
                    waiting: u32::try_from(waiting).unwrap_or(u32::MAX),
                    is_judged: true,
                    ..difference(&before, &counts)
                };
                if let Some(last) = last_failure
                    && !report.failures.is_empty()
                {
                    report.last_failure = last.text;
                }
                reports.push(report);
            }
            self.0.insert(path, counts);
        }
        reports
    }
}

/// Whether the counters have started again, as they do if an app returns after its routes have expired.
fn is_reset(before: &Counts, after: &Counts) -> bool {
    before.by_class.iter().zip(&after.by_class).any(|(before, after)| after < before)
}

fn difference(before: &Counts, after: &Counts) -> AppReport {
    let added = |before: u64, after: u64| u32::try_from(after.saturating_sub(before)).unwrap_or(u32::MAX);
    let [informational, ok, redirects, mut client_errors, server_errors]: [u32; 5] =
        std::array::from_fn(|class| added(before.by_class[class], after.by_class[class]));

    let failures = after.failures.iter().map(|(cause, count)| Failure {
        cause: cause.name().to_owned(),
        status: status(*cause),
        description: cause.description().to_owned(),
        requests: added(before.failures.get(cause).copied().unwrap_or(0), *count),
    });
    let failures: Vec<Failure> = failures.filter(|failure| failure.requests > 0).collect();

    // Each failure is also in a status class: 4xx if the client has left, and else 5xx.
    let mut app_errors = server_errors;
    for failure in &failures {
        if failure.status == Some(CLIENT_CLOSED) {
            client_errors = client_errors.saturating_sub(failure.requests);
        } else {
            app_errors = app_errors.saturating_sub(failure.requests);
        }
    }

    AppReport {
        successes: informational.saturating_add(ok).saturating_add(redirects),
        client_errors,
        app_errors,
        waited: added(before.waited, after.waited),
        latencies: std::array::from_fn(|bucket| {
            added(before.latency_buckets[bucket], after.latency_buckets[bucket])
        }),
        failures,
        ..AppReport::default()
    }
}

/// The status of the ingress' own response, or [`CLIENT_CLOSED`]; none if the client has got the app's.
fn status(cause: Cause) -> Option<u16> {
    match cause {
        Cause::Unreachable | Cause::Broken | Cause::StreamReset | Cause::InvalidResponse => Some(502),
        Cause::TimedOut => Some(504),
        Cause::Abandoned => Some(CLIENT_CLOSED),
        Cause::TooManyUpgrades | Cause::NoHealthyInstance | Cause::NoRunningInstance | Cause::RouteClosed => {
            Some(503)
        }
        Cause::BrokenBody | Cause::InstanceReplaced => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ingress::outcomes::LATENCY_BOUNDS;

    fn totals(by_class: [u64; 5], failures: &[(Cause, u64)]) -> Vec<AppTotals> {
        let counts = Counts { by_class, failures: failures.iter().copied().collect(), ..Counts::default() };
        vec![AppTotals {
            app: "/web".to_owned(),
            path: Some("/web".to_owned()),
            counts,
            waiting: 0,
            last_failure: None,
            failing: None,
            has_several_victims: false,
        }]
    }

    #[test]
    fn each_request_is_reported_once_and_in_one_class() {
        let mut baseline = Baseline::default();
        assert!(baseline.advance(totals([0; 5], &[])).is_empty());
        baseline.advance(totals([0, 100, 0, 0, 10], &[(Cause::Broken, 10)]));
        let later =
            totals([1, 102, 3, 7, 18], &[(Cause::Broken, 15), (Cause::Abandoned, 3), (Cause::BrokenBody, 1)]);
        let report = baseline.advance(later.clone()).remove(0);
        assert_eq!([report.successes, report.client_errors, report.app_errors], [6, 4, 2]);
        let failures: Vec<_> =
            report.failures.iter().map(|failure| (failure.status, failure.requests)).collect();
        assert_eq!(failures, [(Some(502), 5), (Some(499), 3), (None, 1)]);
        assert!(baseline.advance(later).is_empty());

        let restarted = baseline.advance(totals([0, 7, 0, 0, 0], &[]));
        assert_eq!(
            restarted,
            [AppReport { path: "/web".to_owned(), successes: 7, is_judged: true, ..AppReport::default() }]
        );
    }

    #[test]
    fn a_failing_app_is_reported_without_new_requests() {
        let mut baseline = Baseline::default();
        let mut totals = totals([0, 0, 0, 0, 10], &[]);
        baseline.advance(totals.clone());

        totals[0].failing = Some("it breaks".to_owned());

        assert_eq!(baseline.advance(totals)[0].failing, "it breaks");
    }

    #[test]
    fn a_request_is_reported_as_waiting_for_as_long_as_it_waits() {
        let mut baseline = Baseline::default();
        let mut totals = totals([0; 5], &[]);
        totals[0].counts.waited = 2;
        totals[0].waiting = 2;

        let reports = [baseline.advance(totals.clone()).remove(0), baseline.advance(totals).remove(0)];

        assert_eq!(reports.map(|report| [report.waited, report.waiting]), [[2, 2], [0, 2]]);
    }

    #[test]
    fn reports_have_the_buckets_of_the_counters() {
        let bounds = model::traffic::LATENCY_BOUNDS.map(|millis| Duration::from_millis(millis.into()));
        assert_eq!(bounds, LATENCY_BOUNDS);
    }
}
