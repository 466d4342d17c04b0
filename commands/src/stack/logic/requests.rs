//! Decides whether the requests of a service fail. Neither an open port nor a health check shows that it serves them.
//!
//! Gateways report sums every few seconds, so the check compares the master's figures at several times.

use std::collections::BTreeMap;
use std::time::Duration;

use model::traffic::{AppTraffic, REPORT_INTERVAL, TRAFFIC_STEP};

pub(crate) const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A service with fewer requests in the current and the previous minute has too little traffic to wait for.
const MIN_REQUESTS: u64 = 10;
/// This many 502 or 504 of the ingress are a failure. An app's own 5xx may be intended, so it takes more of them.
const MIN_FAILURES: u64 = 3;
const MIN_ERRORS: u64 = 10;
/// The share of 5xx from which an unchanged service is watched. A few seconds of nothing else reach it.
const SUSPICIOUS_PERCENT: u64 = 2;
/// A report with a smaller share of the app's own 5xx clears it.
const CLEAN_PERCENT: u64 = 10;
/// A report that arrives this long after the check's start covers enough of the new instances' time to clear them.
const MIN_COVERAGE: Duration = Duration::from_secs(2);
/// By then each gateway has sent a report that covers only the time since the check's start.
const USUAL_WAIT: Duration = Duration::from_secs(2 * REPORT_INTERVAL.as_secs() + 1);
/// The wait while most requests get 5xx, but too few to tell. [`Counts::between`] needs it to be less than a step.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// Which services are worth the wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Trigger {
    /// Those that have had requests lately.
    Requests,
    /// Those that have had failed requests lately.
    Failures,
}

/// What a check has seen.
#[derive(PartialEq, Eq, Debug)]
pub(crate) enum Requests {
    /// Most succeed, or there are none, or the master doesn't provide the figures to this user.
    Unremarkable,
    /// The ingress has answered most with 502 or 504.
    IngressErrors {
        count: u64,
        total: u64,
        cause: String,
    },
    /// Most have got 5xx, including the app's own.
    AppErrors {
        count: u64,
        total: u64,
    },
    /// An unchanged app has sent many 5xx lately, and now has too few requests to tell.
    Suspect {
        has_new_errors: bool,
    },
    Unknown(String),
}

impl Requests {
    /// Describes the errors, if there are enough to call the app failed.
    pub fn failure(&self) -> Option<String> {
        match self {
            Requests::IngressErrors { count, total, cause } => {
                Some(format!("{count} of its last {total} requests have failed at the ingress: {cause}"))
            }
            Requests::AppErrors { count, total } if *count >= MIN_ERRORS => {
                Some(format!("{count} of its last {total} requests were answered with 5xx"))
            }
            _ => None,
        }
    }
}

/// Follows the figures of one app.
#[derive(Debug)]
pub(crate) struct Check {
    trigger: Trigger,
    first: AppTraffic,
    previous: AppTraffic,
    previous_time: Duration,
    /// The figures after the last report that may include requests from before the check.
    baseline: Option<AppTraffic>,
}

impl Check {
    /// `None` if the trigger doesn't apply.
    pub fn begin(first: AppTraffic, trigger: Trigger) -> Option<Check> {
        let lately = Counts::up_to_age(&first, TRAFFIC_STEP);
        let has_traffic = trigger == Trigger::Requests && lately.requests >= MIN_REQUESTS;
        let has_errors = lately.app_errors >= MIN_FAILURES && lately.has_app_errors(SUSPICIOUS_PERCENT);
        if !has_traffic && !has_errors && !is_suspect(&first, trigger) && lately.failed() < MIN_FAILURES {
            return None;
        }

        Some(Check { trigger, previous: first.clone(), previous_time: Duration::ZERO, first, baseline: None })
    }

    /// Takes the figures that were requested `elapsed` after the first ones. `None` while it needs more.
    pub fn observe(&mut self, elapsed: Duration, traffic: &AppTraffic) -> Option<Requests> {
        // The report may have arrived right after the previous poll.
        if self.previous_time >= MIN_COVERAGE && Counts::between(&self.previous, traffic).is_clean() {
            return Some(Requests::Unremarkable);
        }
        self.previous.clone_from(traffic);
        self.previous_time = elapsed;

        let all = Counts::between(&self.first, traffic);
        if elapsed >= REPORT_INTERVAL + POLL_INTERVAL && all.requests == 0 {
            return Some(self.without_requests());
        }
        if elapsed < REPORT_INTERVAL {
            return None;
        }

        let fresh = Counts::between(self.baseline.get_or_insert_with(|| traffic.clone()), traffic);
        if elapsed < USUAL_WAIT {
            return None;
        }
        if fresh.requests == 0 {
            return Some(self.without_requests());
        }
        if let Some(errors) = fresh.ingress_errors() {
            return Some(errors);
        }
        if !fresh.has_mostly_errors() {
            return Some(Requests::Unremarkable);
        }

        // The fresh requests show that the errors go on, so those of the first report count too.
        let counted = if all.has_mostly_errors() { all } else { fresh };
        let errors = Requests::AppErrors { count: counted.errors(), total: counted.requests };
        if errors.failure().is_some() {
            return Some(errors);
        }
        if elapsed < MAX_WAIT {
            return None;
        }
        Some(if is_suspect(traffic, self.trigger) {
            Requests::Suspect { has_new_errors: true }
        } else {
            errors
        })
    }

    fn without_requests(&self) -> Requests {
        if is_suspect(&self.previous, self.trigger) {
            Requests::Suspect { has_new_errors: false }
        } else {
            Requests::Unremarkable
        }
    }
}

/// Whether an app has sent many 5xx since its last clean step. That says nothing about instances that are new.
fn is_suspect(traffic: &AppTraffic, trigger: Trigger) -> bool {
    let unclean =
        traffic.points.iter().take_while(|point| point.app_errors * 100 >= point.requests * CLEAN_PERCENT);
    trigger == Trigger::Failures && unclean.map(|point| point.app_errors).sum::<u64>() >= MIN_ERRORS
}

#[derive(Debug, Default)]
struct Counts {
    requests: u64,
    /// The requests that the ingress hasn't failed.
    answered: u64,
    /// The app's own 5xx responses.
    app_errors: u64,
    /// The ingress' 502 and 504 responses, by the description of their cause. The causes of 503 have other checks.
    failures: BTreeMap<String, u64>,
}

impl Counts {
    /// The sum of the steps up to this age.
    fn up_to_age(traffic: &AppTraffic, age: u32) -> Counts {
        let mut sum = Counts::default();
        for point in traffic.points.iter().filter(|point| point.age <= age) {
            sum.requests += point.requests;
            sum.app_errors += point.app_errors;
            sum.answered += point.requests.saturating_sub(point.ingress_errors);
            for failure in point.failures.iter().filter(|failure| matches!(failure.status, Some(502 | 504))) {
                *sum.failures.entry(failure.description.clone()).or_default() += u64::from(failure.requests);
            }
        }
        sum
    }

    /// What was reported between two answers of the master, which are less than a step apart.
    fn between(before: &AppTraffic, after: &AppTraffic) -> Counts {
        let second_of_step = |traffic: &AppTraffic| traffic.recent.seconds.saturating_sub(1) % TRAFFIC_STEP;
        let is_next_step = second_of_step(after) < second_of_step(before);
        let known = Counts::up_to_age(before, 0);
        let mut added = Counts::up_to_age(after, if is_next_step { TRAFFIC_STEP } else { 0 });
        added.requests = added.requests.saturating_sub(known.requests);
        added.answered = added.answered.saturating_sub(known.answered);
        added.app_errors = added.app_errors.saturating_sub(known.app_errors);
        for (cause, count) in &mut added.failures {
            *count = count.saturating_sub(known.failures.get(cause).copied().unwrap_or(0));
        }
        added
    }

    fn failed(&self) -> u64 {
        self.failures.values().sum()
    }

    fn errors(&self) -> u64 {
        self.app_errors + self.failed()
    }

    fn has_mostly_errors(&self) -> bool {
        self.app_errors > 0 && self.errors() * 2 > self.requests
    }

    fn has_app_errors(&self, percent: u64) -> bool {
        self.app_errors * 100 >= self.requests * percent
    }

    fn is_clean(&self) -> bool {
        self.answered > 0 && self.answered == self.requests && !self.has_app_errors(CLEAN_PERCENT)
    }

    fn ingress_errors(&self) -> Option<Requests> {
        let count = self.failed();
        if count < MIN_FAILURES || count * 2 <= self.requests {
            return None;
        }

        let (cause, _) = self.failures.iter().max_by_key(|(_, count)| **count)?;
        Some(Requests::IngressErrors { count, total: self.requests, cause: cause.clone() })
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    /// The result of the one request in a second.
    #[derive(Clone, Copy, PartialEq)]
    enum Request {
        Absent,
        Served,
        AppError,
        Broken,
    }

    /// The master's figures at a time. A gateway reports every 5 seconds.
    fn figures(now: u32, request_at: &impl Fn(u32) -> Request) -> AppTraffic {
        let report_time = |second: u32| second / 5 * 5 + 5;
        let point = |step: u32| {
            let seconds =
                (0..now).filter(|second| report_time(*second) <= now && report_time(*second) / 60 == step);
            let requests: Vec<Request> = seconds.map(request_at).collect();
            let count = |kind: Request| requests.iter().filter(|request| **request == kind).count();
            json!({
                "age": (now / 60 - step) * 60,
                "requests": requests.len() - count(Request::Absent),
                "app_errors": count(Request::AppError),
                "ingress_errors": count(Request::Broken),
                "failures": [{"status": 502, "description": "it broke", "requests": count(Request::Broken)}],
            })
        };
        let points: Vec<_> = (0..=now / 60).rev().map(point).collect();
        serde_json::from_value(json!({"recent": {"seconds": now + 1}, "points": points})).unwrap()
    }

    /// Runs a check from `start` on. Returns its verdict and its duration in seconds.
    fn run(start: u32, trigger: Trigger, request_at: impl Fn(u32) -> Request) -> (Requests, u32) {
        let Some(mut check) = Check::begin(figures(start, &request_at), trigger) else {
            return (Requests::Unremarkable, 0);
        };
        let mut seconds = 0;
        loop {
            seconds += 1;
            let traffic = figures(start + seconds, &request_at);
            if let Some(requests) = check.observe(Duration::from_secs(u64::from(seconds)), &traffic) {
                return (requests, seconds);
            }
        }
    }

    #[test]
    fn only_failures_after_the_rollout_count() {
        // Each position between two reports, and around the end of a step.
        for start in 105..125 {
            let change = |before: Request, after: Request| {
                run(start, Trigger::Requests, |second| if second < start { before } else { after })
            };
            let (verdict, _) = change(Request::Served, Request::Broken);
            assert!(
                verdict.failure().is_some_and(|why| why.ends_with("at the ingress: it broke")),
                "{start}: {verdict:?}"
            );
            assert_eq!(change(Request::Broken, Request::Served).0, Requests::Unremarkable, "{start}");
            assert_eq!(change(Request::Broken, Request::Absent).0, Requests::Unremarkable, "{start}");
            assert_eq!(change(Request::AppError, Request::Served).0, Requests::Unremarkable, "{start}");
            assert_eq!(change(Request::AppError, Request::Absent).0, Requests::Unremarkable, "{start}");
            let (verdict, _) = change(Request::Served, Request::AppError);
            assert!(verdict.failure().is_some_and(|why| why.ends_with("5xx")), "{start}: {verdict:?}");
            let (verdict, seconds) = change(Request::Served, Request::Served);
            assert!(verdict == Requests::Unremarkable && seconds <= 7, "{start}: {seconds}");
        }
    }

    #[test]
    fn a_minority_of_failures_passes() {
        let some_fail = |second: u32| if second % 5 < 2 { Request::Broken } else { Request::Served };
        assert_eq!(run(104, Trigger::Requests, some_fail), (Requests::Unremarkable, 11));
    }

    #[test]
    fn an_apps_own_errors_count_if_they_are_ten_and_the_majority() {
        let fails = |period: u32, others: Request| {
            let request_at =
                |second: u32| if second.is_multiple_of(period) { Request::AppError } else { others };
            run(104, Trigger::Requests, request_at).0.failure().is_some()
        };
        assert!(fails(2, Request::Absent));
        assert!(!fails(4, Request::Absent));
        assert!(!fails(3, Request::Served));
    }

    #[test]
    fn silence_does_not_clear_an_unchanged_app() {
        let until_100 = |second: u32| if second < 100 { Request::AppError } else { Request::Absent };
        for start in [110, 1000] {
            assert_eq!(
                run(start, Trigger::Failures, until_100).0,
                Requests::Suspect { has_new_errors: false }
            );
        }

        let recovered = |second: u32| if second == 500 { Request::Served } else { until_100(second) };
        assert_eq!(run(1000, Trigger::Failures, recovered), (Requests::Unremarkable, 0));
    }

    #[test]
    fn nothing_waits_without_recent_traffic() {
        let until =
            |end: u32| move |second: u32| if second < end { Request::Served } else { Request::Absent };
        assert_eq!(run(30, Trigger::Requests, until(5)), (Requests::Unremarkable, 0));
        assert_eq!(run(200, Trigger::Requests, until(100)), (Requests::Unremarkable, 0));
        assert_eq!(run(30, Trigger::Requests, until(20)), (Requests::Unremarkable, 6));
        assert_eq!(run(30, Trigger::Failures, |_| Request::Served), (Requests::Unremarkable, 0));
        assert_ne!(run(30, Trigger::Failures, |_| Request::Broken).0, Requests::Unremarkable);
    }
}
