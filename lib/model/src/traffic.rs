//! The requests of apps at the ingress: what gateways report to the leading master, and what it answers about an app.
//!
//! Times are ages in seconds, so that they don't depend on the hosts' clocks.

use core::net::SocketAddr;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use crate::overview::or_default;

/// The master's route: gateways POST a [`TrafficReport`], and GET returns the [`AppTraffic`] of the app at `path`.
pub const TRAFFIC_PATH: &str = "/traffic";
/// Interval at which a gateway reports, also if it has had no requests.
pub const REPORT_INTERVAL: Duration = Duration::from_secs(5);
/// Seconds that a point of the history covers.
pub const TRAFFIC_STEP: u32 = 60;
/// Number of points in a full history.
pub const TRAFFIC_POINTS: u32 = 60;
/// Upper bounds of the latency buckets in milliseconds. One more bucket has the slower responses.
pub const LATENCY_BOUNDS: [u32; 12] = [5, 10, 25, 50, 100, 250, 500, 1000, 2500, 5000, 10_000, 30_000];
/// The percentile of responses that are slower than the last of [`LATENCY_BOUNDS`].
pub const SLOWEST: u32 = LATENCY_BOUNDS[LATENCY_BOUNDS.len() - 1] + 1;

/// The status of a request whose client has left before the response, as in nginx and Traefik.
pub const CLIENT_CLOSED: u16 = 499;
/// The cause of responses that were cut because their instance was being stopped, which is normal in an update.
pub const INSTANCE_REPLACED: &str = "instance_replaced";

/// The number of responses in each latency bucket.
pub type Latencies = [u32; LATENCY_BOUNDS.len() + 1];

/// The requests that a gateway has answered since its previous report.
#[derive(Clone, Debug, Deserialize, Serialize)]
pub struct TrafficReport {
    /// The gateway's address for operators.
    pub gateway: SocketAddr,
    /// Counts the reports since the gateway's start, so that the master notices lost ones.
    pub number: u64,
    /// Only apps that have had requests, or are failing.
    pub apps: Vec<AppReport>,
}

crate::answers! {
    /// An app's part of a [`TrafficReport`].
    #[derive(PartialEq, Eq)]
    struct AppReport {
        path: String,
        /// Responses with a status below 400.
        successes: u32,
        client_errors: u32,
        /// The app's own 5xx responses.
        app_errors: u32,
        failures: Vec<Failure>,
        latencies: Latencies,
        /// The requests that have begun to wait for an instance. They count under their result once they have one.
        waited: u32,
        /// The requests that wait at this moment.
        waiting: u32,
        /// Details of the last of the `failures`; may be empty.
        last_failure: String,
        /// Why `tepui status` reports that the app's requests fail; empty if it doesn't.
        failing: String,
        /// Whether the failures behind that have hit more than one client.
        has_several_victims: bool,
        /// Capability flag, always set: masters of level 1 read it. Delete it at level 3.
        is_judged: bool,
    }

    /// The requests that have failed at the ingress for one cause.
    #[derive(PartialEq, Eq)]
    struct Failure {
        /// The cause's name in metrics.
        cause: String,
        /// The status of the ingress' own response, or [`CLIENT_CLOSED`]. None if the app's response broke off.
        status: Option<u16>,
        description: String,
        requests: u32,
    }

    /// The requests of an app at all gateways.
    struct AppTraffic {
        /// The last five minutes.
        recent: Traffic,
        hour: Traffic,
        /// The steps that have had requests, newest first. The current one is incomplete.
        points: Vec<Traffic>,
        /// Details of the last error of the ingress within the hour; may be empty.
        last_failure: String,
        /// A gateway's current [`AppReport::failing`].
        failing: String,
        /// The sum of the gateways' current [`AppReport::waiting`].
        waiting: u64,
        /// Whether a gateway has reported on the app, so that an empty `failing` means something.
        is_judged: bool,
    }

    /// The requests of a period.
    #[derive(PartialEq, Eq)]
    struct Traffic {
        /// Seconds between the period's step and the current one; 0 for periods that end now.
        age: u32,
        /// The period's length. It is shortened to the time for which the leading master has records.
        seconds: u32,
        requests: u64,
        /// Responses with a status below 400.
        successes: u64,
        client_errors: u64,
        /// The app's own 5xx responses.
        app_errors: u64,
        /// The sum of the `failures`.
        ingress_errors: u64,
        /// The requests that have waited for an instance, whatever their result.
        waited: u64,
        /// The most frequent first.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        failures: Vec<Failure>,
        /// One of [`LATENCY_BOUNDS`], or [`SLOWEST`]; none without a measurement.
        p50_ms: Option<u32>,
        p95_ms: Option<u32>,
        /// The addresses of gateways whose requests are missing for all or a part of the period. Not set for points.
        #[serde(skip_serializing_if = "Vec::is_empty")]
        missing: Vec<String>,
    }
}

impl Failure {
    /// The failure as a sentence.
    pub fn sentence(&self) -> String {
        let Failure { status, description, requests, .. } = self;
        let plural = if *requests == 1 { "" } else { "s" };
        match status {
            Some(CLIENT_CLOSED) => format!("{requests} request{plural} got no response: {description}."),
            Some(status) => {
                format!("The ingress answered {requests} request{plural} with {status}: {description}.")
            }
            None => format!("{requests} request{plural} got an incomplete response: {description}."),
        }
    }
}

impl AppTraffic {
    /// The last five minutes, or else the last hour; none if neither has had requests.
    pub fn latest(&self) -> Option<&Traffic> {
        [&self.recent, &self.hour].into_iter().find(|period| period.requests > 0)
    }
}

impl Traffic {
    /// The period in words, such as `the last 5 minutes`.
    pub fn period(&self) -> String {
        match self.seconds {
            0..10 => "the last few seconds".to_owned(),
            10..=60 => format!("the last {} seconds", self.seconds),
            3541.. => "the last hour".to_owned(),
            seconds => format!("the last {} minutes", seconds.div_ceil(60)),
        }
    }

    /// A sentence about the requests that have waited for an instance, if there are any.
    pub fn waits(&self) -> Option<String> {
        let plural = if self.waited == 1 { "" } else { "s" };
        (self.waited > 0)
            .then(|| format!("{} request{plural} waited for an instance in {}.", self.waited, self.period()))
    }

    /// A sentence about the gateways whose requests are missing, if there are any.
    pub fn incompleteness(&self) -> Option<String> {
        if self.missing.is_empty() {
            return None;
        }
        Some(format!(
            "These figures are incomplete: reports of the ingress on {} are missing. Such a server was down or \
             unreachable for a part of the time.",
            self.missing.join(", ")
        ))
    }
}

/// The upper bound of the bucket that a percentage of the responses reaches; none without responses.
pub fn percentile(latencies: &Latencies, percent: u64) -> Option<u32> {
    let total: u64 = latencies.iter().copied().map(u64::from).sum();
    let rank = (total * percent).div_ceil(100).max(1);
    let mut reached = 0;
    for (count, bound) in latencies.iter().zip(LATENCY_BOUNDS.into_iter().chain([SLOWEST])) {
        reached += u64::from(*count);
        if reached >= rank {
            return Some(bound);
        }
    }
    None
}

/// A [`percentile`] in words, such as `under 25 ms`.
pub fn format_latency(millis: u32) -> String {
    match millis {
        SLOWEST.. => format!("over {} s", (SLOWEST - 1) / 1000),
        1000..SLOWEST => format!("under {} s", f64::from(millis) / 1000.0),
        _ => format!("under {millis} ms"),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn percentiles_are_the_bounds_of_their_buckets() {
        let mut latencies = Latencies::default();
        assert_eq!(percentile(&latencies, 50), None);
        latencies[1] = 19;
        latencies[LATENCY_BOUNDS.len()] = 1;
        assert_eq!(percentile(&latencies, 95), Some(LATENCY_BOUNDS[1]));
        latencies[1] = 18;
        assert_eq!(percentile(&latencies, 50), Some(LATENCY_BOUNDS[1]));
        assert_eq!(percentile(&latencies, 95), Some(SLOWEST));
        assert_eq!([25, 2500].map(format_latency), ["under 25 ms", "under 2.5 s"]);
        assert!(format_latency(SLOWEST).starts_with("over "));
    }
}
