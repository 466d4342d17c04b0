//! The requests of each app in the last hour, summed over the reports of all gateways; no I/O.
//!
//! A report has only the requests since the previous one, and is sent once. So restarts and failovers lose some figures,
//! but never count a request twice. Each loss is recorded under its gateway.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet, HashMap, VecDeque};
use std::net::{IpAddr, SocketAddr};
use std::time::Instant;

use model::traffic::{
    AppReport, AppTraffic, Failure, Latencies, REPORT_INTERVAL, TRAFFIC_POINTS, TRAFFIC_STEP, Traffic,
    TrafficReport, percentile,
};

/// An app with requests in every step takes about 9 kB.
const MAX_APPS: usize = 10_000;
const MAX_GATEWAYS: usize = 1000;
const MAX_CAUSES: usize = 16;
/// Maximum characters of a text.
const MAX_TEXT: usize = 300;
/// Maximum bytes of an app's path.
const MAX_PATH: usize = 1024;
/// Steps of the recent period.
const RECENT_STEPS: u32 = 5;
/// Seconds without a report after which a gateway's figures count as missing.
const MAX_SILENCE: u32 = 3 * REPORT_INTERVAL.as_secs() as u32;

/// Times are seconds since `started`.
#[derive(Debug, Default)]
pub struct TrafficHistory {
    /// The arrival of the first report.
    started: Option<Instant>,
    /// The step in which old records were last removed.
    pruned: u32,
    apps: HashMap<String, AppHistory>,
    gateways: BTreeMap<SocketAddr, Gateway>,
    /// The causes that have occurred, in the order of [`Counts::failures`].
    causes: Vec<Failure>,
}

#[derive(Debug)]
struct Gateway {
    number: u64,
    reported: u32,
    /// The last time at which some of its requests were lost.
    lost: Option<u32>,
}

#[derive(Debug, Default)]
struct AppHistory {
    /// Oldest first.
    steps: VecDeque<Step>,
    last_failure: String,
    failing: Option<Failing>,
    waiting: BTreeMap<SocketAddr, Waiting>,
}

/// A gateway's verdict on an app. Each report repeats it, so it lasts until that gateway's next one.
#[derive(Debug)]
struct Failing {
    cause: String,
    gateway: SocketAddr,
    report_number: u64,
}

/// The requests that waited at a gateway when it sent a report.
#[derive(Debug)]
struct Waiting {
    requests: u32,
    report_number: u64,
}

impl AppHistory {
    /// The recorded steps that are fewer than `count` steps older than `current`, oldest first.
    fn last_steps(&self, count: u32, current: u32) -> impl DoubleEndedIterator<Item = &Step> {
        self.steps.iter().filter(move |step| step.number + count > current)
    }
}

#[derive(Debug)]
struct Step {
    number: u32,
    counts: Counts,
}

#[derive(Debug, Default)]
struct Counts {
    successes: u32,
    client_errors: u32,
    app_errors: u32,
    waited: u32,
    failures: [u32; MAX_CAUSES],
    latencies: Latencies,
}

impl Counts {
    fn add(&mut self, other: &Counts) {
        self.successes = self.successes.saturating_add(other.successes);
        self.client_errors = self.client_errors.saturating_add(other.client_errors);
        self.app_errors = self.app_errors.saturating_add(other.app_errors);
        self.waited = self.waited.saturating_add(other.waited);
        let sums = self.failures.iter_mut().chain(&mut self.latencies);
        for (sum, count) in sums.zip(other.failures.iter().chain(&other.latencies)) {
            *sum = sum.saturating_add(*count);
        }
    }
}

impl TrafficHistory {
    pub fn record(&mut self, now: Instant, report: &TrafficReport) {
        self.started.get_or_insert(now);
        let time = self.time(now);
        let step = time / TRAFFIC_STEP;
        self.prune(step);
        let mut lost = match self.gateways.get(&report.gateway) {
            Some(gateway) if gateway.number.checked_add(1) == Some(report.number) => gateway.lost,
            Some(_) => Some(time),
            None if self.gateways.len() >= MAX_GATEWAYS => return,
            // A late gateway may have served requests before.
            None => (time > MAX_SILENCE).then_some(time),
        };
        for app in &report.apps {
            if has_requests(app) && !self.add(step, app) {
                lost = Some(time);
            }
            if let Some(history) = self.apps.get_mut(&app.path) {
                if app.waiting > 0 {
                    let waiting = Waiting { requests: app.waiting, report_number: report.number };
                    history.waiting.insert(report.gateway, waiting);
                }
                if !app.failing.is_empty() {
                    let cause = shortened(&app.failing);
                    history.failing =
                        Some(Failing { cause, gateway: report.gateway, report_number: report.number });
                }
            }
        }
        self.gateways.insert(report.gateway, Gateway { number: report.number, reported: time, lost });
    }

    /// The requests of the app at `path`. Each of the `servers` is expected to report.
    pub fn app_traffic(&self, now: Instant, path: &str, servers: &[IpAddr]) -> AppTraffic {
        let time = self.time(now);
        let current = time / TRAFFIC_STEP;
        let no_history = AppHistory::default();
        let app = self.apps.get(path).unwrap_or(&no_history);

        let recent = self.sum_period(app, RECENT_STEPS, time, servers);
        let hour = self.sum_period(app, TRAFFIC_POINTS, time, servers);
        let last_failure = if hour.failures.is_empty() { String::new() } else { app.last_failure.clone() };

        let mut points = Vec::new();
        for step in app.last_steps(TRAFFIC_POINTS, current).rev() {
            points.push(Traffic {
                age: current.saturating_sub(step.number) * TRAFFIC_STEP,
                seconds: (time.saturating_sub(step.number * TRAFFIC_STEP) + 1).min(TRAFFIC_STEP),
                ..self.traffic(&step.counts)
            });
        }

        let failing = app
            .failing
            .as_ref()
            .filter(|failing| self.is_current(failing.gateway, failing.report_number, time));
        let failing = failing.map(|failing| failing.cause.clone()).unwrap_or_default();

        let mut waiting = 0;
        for (gateway, reported) in &app.waiting {
            if self.is_current(*gateway, reported.report_number, time) {
                waiting += u64::from(reported.requests);
            }
        }
        AppTraffic { recent, hour, points, last_failure, failing, waiting, is_judged: true }
    }

    /// Whether a report is the last of its gateway, and recent.
    fn is_current(&self, gateway: SocketAddr, report_number: u64, time: u32) -> bool {
        self.gateways.get(&gateway).is_some_and(|gateway| {
            gateway.number == report_number && time.saturating_sub(gateway.reported) <= MAX_SILENCE
        })
    }

    /// Sums an app's requests in the last `step_count` steps, including the unfinished one at `time`.
    fn sum_period(&self, app: &AppHistory, step_count: u32, time: u32, servers: &[IpAddr]) -> Traffic {
        let current = time / TRAFFIC_STEP;
        let mut sum = Counts::default();
        for step in app.last_steps(step_count, current) {
            sum.add(&step.counts);
        }

        let start = (current + 1).saturating_sub(step_count) * TRAFFIC_STEP;
        Traffic {
            seconds: time - start + 1,
            missing: self.missing(start, time, servers),
            ..self.traffic(&sum)
        }
    }

    fn time(&self, now: Instant) -> u32 {
        self.started.map_or(0, |started| now.saturating_duration_since(started).as_secs() as u32)
    }

    /// Removes what is older than the history, once in each step.
    fn prune(&mut self, current: u32) {
        if self.pruned == current {
            return;
        }
        self.pruned = current;
        self.apps.retain(|_, app| {
            app.steps.retain(|step| step.number + TRAFFIC_POINTS > current);
            app.waiting.retain(|gateway, _| self.gateways.contains_key(gateway));
            !app.steps.is_empty()
        });
        self.gateways.retain(|_, gateway| gateway.reported / TRAFFIC_STEP + TRAFFIC_POINTS > current);
    }

    /// Adds an app's requests to a step. Returns false if a limit has left some out.
    fn add(&mut self, number: u32, report: &AppReport) -> bool {
        let has_room = self.apps.len() < MAX_APPS || self.apps.contains_key(&report.path);
        if !has_room || report.path.len() > MAX_PATH {
            return false;
        }

        let mut counts = Counts {
            successes: report.successes,
            client_errors: report.client_errors,
            app_errors: report.app_errors,
            waited: report.waited,
            latencies: report.latencies,
            ..Counts::default()
        };
        let mut is_complete = true;
        for failure in &report.failures {
            match self.cause_index(failure) {
                Some(index) => counts.failures[index] = failure.requests,
                None => is_complete = false,
            }
        }

        let app = self.apps.entry(report.path.clone()).or_default();
        if !report.failures.is_empty() {
            app.last_failure = shortened(&report.last_failure);
        }
        match app.steps.back_mut() {
            Some(step) if step.number >= number => step.counts.add(&counts),
            _ => app.steps.push_back(Step { number, counts }),
        }
        is_complete
    }

    /// The position of a failure's cause, which is added if it is new and there is room.
    fn cause_index(&mut self, failure: &Failure) -> Option<usize> {
        let cause = shortened(&failure.cause);
        let known = self.causes.iter().position(|known| known.cause == cause);
        if known.is_some() || self.causes.len() >= MAX_CAUSES {
            return known;
        }
        let description = shortened(&failure.description);
        self.causes.push(Failure { cause, status: failure.status, description, requests: 0 });
        Some(self.causes.len() - 1)
    }

    fn traffic(&self, counts: &Counts) -> Traffic {
        let causes = self.causes.iter().zip(counts.failures).filter(|(_, requests)| *requests > 0);
        let mut failures: Vec<Failure> =
            causes.map(|(cause, requests)| Failure { requests, ..cause.clone() }).collect();
        failures.sort_by_key(|failure| Reverse(failure.requests));
        let successes = u64::from(counts.successes);
        let client_errors = u64::from(counts.client_errors);
        let app_errors = u64::from(counts.app_errors);
        let ingress_errors: u64 = failures.iter().map(|failure| u64::from(failure.requests)).sum();
        Traffic {
            requests: successes + client_errors + app_errors + ingress_errors,
            successes,
            client_errors,
            app_errors,
            ingress_errors,
            waited: u64::from(counts.waited),
            failures,
            p50_ms: percentile(&counts.latencies, 50),
            p95_ms: percentile(&counts.latencies, 95),
            ..Traffic::default()
        }
    }

    /// The hosts whose requests between `start` and `time` are not all recorded.
    fn missing(&self, start: u32, time: u32, servers: &[IpAddr]) -> Vec<String> {
        let mut hosts: BTreeSet<IpAddr> = servers.iter().copied().collect();
        hosts.retain(|server| self.gateways.keys().all(|address| address.ip() != *server));
        for (address, gateway) in &self.gateways {
            // A removed server or a separate gateway may be gone for good.
            let is_expected = servers.contains(&address.ip()) || gateway.reported >= start;
            let is_silent = time.saturating_sub(gateway.reported) > MAX_SILENCE;
            if (is_expected && is_silent) || gateway.lost.is_some_and(|lost| lost >= start) {
                hosts.insert(address.ip());
            }
        }
        hosts.iter().map(IpAddr::to_string).collect()
    }
}

fn has_requests(report: &AppReport) -> bool {
    let counts = [report.successes, report.client_errors, report.app_errors, report.waited, report.waiting];
    !report.failures.is_empty() || counts.iter().chain(&report.latencies).any(|count| *count > 0)
}

fn shortened(text: &str) -> String {
    text.chars().take(MAX_TEXT).collect()
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;

    /// A history with a clock, in a cluster whose servers are 10.0.0.1 and 10.0.0.2.
    struct Fixture {
        history: TrafficHistory,
        start: Instant,
    }

    fn host(number: u8) -> IpAddr {
        IpAddr::from([10, 0, 0, number])
    }

    fn successes(path: &str, successes: u32) -> AppReport {
        AppReport { path: path.to_owned(), successes, ..AppReport::default() }
    }

    impl Fixture {
        fn new() -> Fixture {
            Fixture { history: TrafficHistory::default(), start: Instant::now() }
        }

        fn report(&mut self, time: u64, server: u8, number: u64, apps: Vec<AppReport>) {
            let report = TrafficReport { gateway: SocketAddr::new(host(server), 8000), number, apps };
            self.history.record(self.start + Duration::from_secs(time), &report);
        }

        fn web(&self, time: u64) -> AppTraffic {
            self.history.app_traffic(self.start + Duration::from_secs(time), "/web", &[host(1), host(2)])
        }
    }

    #[test]
    fn a_verdict_lasts_until_its_gateway_omits_it_or_falls_silent() {
        let mut fixture = Fixture::new();
        let failing = || vec![AppReport { failing: "it breaks".to_owned(), ..successes("/web", 0) }];
        fixture.report(0, 1, 0, vec![successes("/web", 1)]);

        fixture.report(65, 1, 1, failing());
        fixture.report(66, 2, 0, Vec::new());
        let traffic = fixture.web(66);
        assert_eq!(
            (traffic.failing.as_str(), traffic.is_judged, traffic.points.len()),
            ("it breaks", true, 1)
        );

        fixture.report(70, 1, 2, Vec::new());
        assert_eq!(fixture.web(70).failing, "");

        fixture.report(75, 1, 3, failing());
        assert_eq!(fixture.web(95).failing, "");
    }

    #[test]
    fn requests_wait_until_their_gateway_omits_them_or_falls_silent() {
        let mut fixture = Fixture::new();
        let waits = |waited, waiting| vec![AppReport { waited, waiting, ..successes("/web", 0) }];
        fixture.report(0, 1, 0, waits(3, 3));
        fixture.report(0, 2, 0, waits(2, 1));
        assert_eq!(fixture.web(0).waiting, 4);

        fixture.report(5, 1, 1, Vec::new());
        assert_eq!(fixture.web(5).waiting, 1);
        assert_eq!((fixture.web(30).waiting, fixture.web(30).hour.waited), (0, 5));
    }

    #[test]
    fn reports_of_all_gateways_are_summed_by_app_and_step() {
        let mut fixture = Fixture::new();
        let broken =
            Failure { cause: "broken".to_owned(), status: Some(502), requests: 3, ..Failure::default() };
        let mut failing = AppReport {
            app_errors: 2,
            failures: vec![broken.clone()],
            last_failure: "reset".to_owned(),
            ..successes("/web", 1)
        };
        failing.latencies[0] = 3;
        fixture.report(0, 1, 7, vec![successes("/web", 10), successes("/web/other", 99)]);
        fixture.report(1, 2, 0, vec![failing.clone()]);
        fixture.report(60, 1, 8, Vec::new());
        fixture.report(61, 2, 1, vec![failing]);
        let AppTraffic { recent, points, last_failure, .. } = fixture.web(62);
        assert_eq!(
            [recent.requests, recent.successes, recent.app_errors, recent.ingress_errors],
            [22, 12, 4, 6]
        );
        assert_eq!(recent.failures, [Failure { requests: 6, ..broken }]);
        assert_eq!(recent.period(), "the last 2 minutes");
        assert!(recent.missing.is_empty() && recent.p95_ms.is_some(), "{recent:?}");
        let points: Vec<_> = points.iter().map(|point| (point.age, point.requests)).collect();
        assert_eq!(points, [(0, 6), (60, 16)]);
        assert_eq!(last_failure, "reset");

        let later = fixture.web(600);
        assert_eq!(later.latest(), Some(&later.hour));
        assert_eq!([later.recent.requests, later.hour.requests], [0, 22]);
        let expired = fixture.web(3660);
        assert!(expired.latest().is_none() && expired.points.is_empty() && expired.last_failure.is_empty());
    }

    #[test]
    fn old_silent_and_restarted_gateways_are_listed_as_missing() {
        let mut fixture = Fixture::new();
        fixture.report(0, 1, 0, Vec::new());
        assert_eq!(fixture.web(1).recent.missing, ["10.0.0.2"]);
        fixture.report(5, 2, 40, Vec::new());
        assert!(fixture.web(6).recent.missing.is_empty());
        assert_eq!(fixture.web(18).recent.missing, ["10.0.0.1"]);

        fixture.report(20, 1, 0, Vec::new());
        assert_eq!(fixture.web(20).recent.missing, ["10.0.0.1"]);
        fixture.report(400, 1, 1, Vec::new());
        fixture.report(400, 2, 41, Vec::new());
        let traffic = fixture.web(400);
        assert!(traffic.recent.missing.is_empty());
        assert_eq!(traffic.hour.missing, ["10.0.0.1"]);

        fixture.report(401, 3, 0, Vec::new());
        assert_eq!(fixture.web(401).recent.missing, ["10.0.0.3"]);
        assert_eq!(fixture.web(900).recent.missing, ["10.0.0.1", "10.0.0.2"]);
    }

    #[test]
    fn history_is_bounded() {
        let mut fixture = Fixture::new();
        let apps = (0..=MAX_APPS).map(|number| successes(&format!("/{number}"), 1));
        fixture.report(0, 1, 0, apps.collect());
        assert_eq!(fixture.history.apps.len(), MAX_APPS);
        assert!(fixture.web(0).recent.missing.contains(&"10.0.0.1".to_owned()));
        for minute in 60..200 {
            fixture.report(minute * 60, 1, minute, vec![successes("/web", u32::MAX)]);
        }
        assert_eq!(fixture.history.apps.len(), 1);
        assert_eq!(fixture.history.apps["/web"].steps.len(), TRAFFIC_POINTS as usize);
        assert_eq!(fixture.web(199 * 60).hour.period(), "the last hour");
    }
}
