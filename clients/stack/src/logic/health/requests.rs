//! Waits for the gateways' verdict on the requests of a service, which is the one that `tepui status` shows. Neither an
//! open port nor a health check shows that a service serves its requests.
//!
//! The verdict takes some seconds to come and to go. So the check also compares the master's figures at several times:
//! they tell whether the wait is worth it, and whether the errors go on.
//!
//! A request that waits for an instance (`--ingress_wait`) has no result yet, so a broken app looks quiet meanwhile. The
//! comparison therefore begins only when no request waits.

use std::time::Duration;

use model::traffic::{AppTraffic, REPORT_INTERVAL, TRAFFIC_STEP};

pub const POLL_INTERVAL: Duration = Duration::from_secs(1);
/// A service with fewer requests and errors in the current and the previous minute has too little traffic to wait for.
const MIN_REQUESTS: u64 = 10;
const MIN_ERRORS: u64 = 3;
/// A report with a smaller share of the app's own 5xx ends the wait.
const CLEAN_PERCENT: u64 = 10;
/// A report that arrives this long after the check's start covers enough of the new instances' time to clear them.
const MIN_COVERAGE: Duration = Duration::from_secs(2);
/// By then each gateway has sent another report.
const REPORT_WAIT: Duration = REPORT_INTERVAL.saturating_add(POLL_INTERVAL);
/// By then each gateway has sent a report that covers only the time since the check's start.
const USUAL_WAIT: Duration = REPORT_INTERVAL.saturating_add(REPORT_WAIT);
/// The wait for a verdict while most requests fail. [`Counts::between`] needs it to be less than a step.
const MAX_WAIT: Duration = Duration::from_secs(30);

/// Which services are worth the wait. Each trigger includes those before it.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
pub enum Trigger {
    /// Those that a gateway reports as failing.
    Verdict,
    /// Those that have had failed requests lately.
    Failures,
    /// Those that have had requests lately.
    Requests,
}

/// What a check has seen.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum Requests {
    /// No gateway reports the app, or it has recovered, or the master doesn't provide the figures to this user.
    Unremarkable,
    /// The app has had too few requests for a check.
    TooFew,
    /// A gateway reports the app, and the errors go on.
    Failing {
        cause: String,
        /// Whether the ingress has answered most requests with 502 or 504. An app's own 5xx may be intended.
        is_down: bool,
    },
    /// A gateway still reports the app for this cause, and no request has shown since whether it works.
    Suspect(String),
    Unknown(String),
}

/// Follows the figures of one app.
#[derive(Debug)]
pub struct Check {
    /// The figures at the start of the comparison, and their time.
    first: AppTraffic,
    first_time: Duration,
    previous: AppTraffic,
    previous_time: Duration,
    /// The figures after the last report that may include requests from before the check.
    baseline: Option<AppTraffic>,
    /// Since when the app is reported without a break.
    failing_since: Option<Duration>,
    /// The app's responses in the reports that include no requests from before the check.
    answered: u64,
}

impl Check {
    /// `None` if the trigger doesn't apply.
    pub fn begin(first: AppTraffic, trigger: Trigger) -> Option<Check> {
        let lately = Counts::up_to_age(&first, TRAFFIC_STEP);
        let has_failures =
            trigger >= Trigger::Failures && (lately.errors() >= MIN_ERRORS || first.waiting > 0);
        let has_traffic = trigger >= Trigger::Requests && lately.requests >= MIN_REQUESTS;
        if first.failing.is_empty() && !has_failures && !has_traffic {
            return None;
        }

        Some(Check {
            previous: first.clone(),
            previous_time: Duration::ZERO,
            first,
            first_time: Duration::ZERO,
            baseline: None,
            failing_since: None,
            answered: 0,
        })
    }

    /// Takes the figures that were requested `elapsed` after the first ones. `None` while it needs more.
    pub fn observe(&mut self, elapsed: Duration, traffic: &AppTraffic) -> Option<Requests> {
        let latest = Counts::between(&self.previous, traffic);
        // The report may have arrived right after the previous poll.
        if self.previous_time >= MIN_COVERAGE && latest.is_clean() && traffic.waiting == 0 {
            return Some(Requests::Unremarkable);
        }
        if self.previous_time >= REPORT_INTERVAL {
            self.answered += latest.answered;
        }
        self.previous.clone_from(traffic);
        self.previous_time = elapsed;

        if traffic.waiting > 0 {
            self.first.clone_from(traffic);
            self.first_time = elapsed;
            self.baseline = None;
            self.failing_since = None;
            return (elapsed >= MAX_WAIT).then(|| Requests::Failing {
                cause: "its requests still wait at the ingress, which can't connect to it".to_owned(),
                is_down: traffic.waiting > self.answered,
            });
        }
        self.compare(elapsed.saturating_sub(self.first_time), traffic)
    }

    /// Judges the figures that were requested `elapsed` after `first`.
    fn compare(&mut self, elapsed: Duration, traffic: &AppTraffic) -> Option<Requests> {
        let all = Counts::between(&self.first, traffic);
        let cause = Some(traffic.failing.clone()).filter(|cause| !cause.is_empty());
        self.failing_since = cause.as_ref().and(self.failing_since.or(Some(elapsed)));
        if elapsed < REPORT_INTERVAL {
            return None;
        }

        let fresh = Counts::between(self.baseline.get_or_insert_with(|| traffic.clone()), traffic);
        if elapsed < if all.requests == 0 { REPORT_WAIT } else { USUAL_WAIT } {
            return None;
        }

        let is_over = elapsed >= MAX_WAIT;
        let Some(cause) = cause else {
            return (is_over || fresh.errors() * 2 <= fresh.requests).then_some(Requests::Unremarkable);
        };
        if fresh.errors() == 0 {
            return Some(Requests::Suspect(cause));
        }

        // One client's errors are excused only once another client has been served, so a second report must agree.
        let is_confirmed = self.failing_since.is_some_and(|since| elapsed >= since + REPORT_WAIT);
        let is_down = fresh.gateway_errors * 2 > fresh.requests;
        (is_over || is_confirmed).then_some(Requests::Failing { cause, is_down })
    }
}

#[derive(Debug, Default)]
struct Counts {
    requests: u64,
    /// The requests that the ingress hasn't failed.
    answered: u64,
    /// The app's own 5xx responses.
    app_errors: u64,
    /// The ingress' 502 and 504 responses. The causes of 503 have other checks.
    gateway_errors: u64,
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
                sum.gateway_errors += u64::from(failure.requests);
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
        added.gateway_errors = added.gateway_errors.saturating_sub(known.gateway_errors);
        added
    }

    fn errors(&self) -> u64 {
        self.app_errors + self.gateway_errors
    }

    fn is_clean(&self) -> bool {
        self.answered > 0
            && self.answered == self.requests
            && self.app_errors * 100 < self.requests * CLEAN_PERCENT
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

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

    /// Runs a check from `start` on. The gateway's verdict is "failing" in the `reported` seconds.
    /// Returns the result and the duration in seconds.
    fn run(
        start: u32,
        trigger: Trigger,
        reported: &Range<u32>,
        request_at: impl Fn(u32) -> Request,
    ) -> (Requests, u32) {
        let traffic_at = |now: u32| {
            let is_failing = reported.contains(&(now / 5 * 5));
            let failing = if is_failing { "it fails" } else { "" }.to_owned();
            AppTraffic { failing, ..figures(now, &request_at) }
        };
        let Some(mut check) = Check::begin(traffic_at(start), trigger) else {
            return (Requests::Unremarkable, 0);
        };

        let mut seconds = 0;
        loop {
            seconds += 1;
            if let Some(requests) =
                check.observe(Duration::from_secs(u64::from(seconds)), &traffic_at(start + seconds))
            {
                return (requests, seconds);
            }
        }
    }

    const NEVER: &Range<u32> = &(0..0);

    fn failing(is_down: bool) -> Requests {
        Requests::Failing { cause: "it fails".to_owned(), is_down }
    }

    #[test]
    fn only_failures_after_the_rollout_count() {
        // Each position between two reports, and around the end of a step.
        for start in 105..125 {
            let change = |before: Request, after: Request, reported: Range<u32>| {
                run(start, Trigger::Requests, &reported, |second| if second < start { before } else { after })
            };

            assert_eq!(change(Request::Served, Request::Broken, start + 8..999).0, failing(true), "{start}");
            assert_eq!(
                change(Request::Served, Request::AppError, start + 20..999).0,
                failing(false),
                "{start}"
            );
            for error in [Request::Broken, Request::AppError] {
                assert_eq!(change(error, Request::Served, 0..999).0, Requests::Unremarkable, "{start}");
                assert_eq!(change(error, Request::Absent, 0..start).0, Requests::Unremarkable, "{start}");
            }
            let (verdict, seconds) = change(Request::Served, Request::Served, 0..0);
            assert!(verdict == Requests::Unremarkable && seconds <= 7, "{start}: {seconds}");
        }
    }

    /// Runs a check of an app that serves until second 100. Then its requests wait for some seconds, and later ones have
    /// the result `then`. The gateway reports errors only after they have gone on for a while.
    fn run_with_wait(seconds: u32, then: Request) -> (Requests, u32) {
        let end = 100 + seconds;
        let request_at = |second: u32| match second {
            ..100 => Request::Served,
            _ if second < end => Request::Absent,
            _ => then,
        };
        let traffic_at = |now: u32| {
            let reported = now / 5 * 5;
            let is_failing = then == Request::Broken && reported >= end + 8;
            AppTraffic {
                failing: if is_failing { "it fails" } else { "" }.to_owned(),
                waiting: if reported <= end { u64::from(reported - 100) } else { 0 },
                ..figures(now, &request_at)
            }
        };

        let mut check = Check::begin(traffic_at(105), Trigger::Failures).unwrap();
        let result_after = |elapsed: u32| {
            Some((check.observe(Duration::from_secs(elapsed.into()), &traffic_at(105 + elapsed))?, elapsed))
        };
        (1..100).find_map(result_after).unwrap()
    }

    #[test]
    fn waiting_requests_do_not_hide_a_broken_release() {
        for seconds in 5..30 {
            assert_eq!(run_with_wait(seconds, Request::Broken).0, failing(true), "{seconds}");

            let (verdict, elapsed) = run_with_wait(seconds, Request::Served);
            assert!(verdict == Requests::Unremarkable && elapsed <= seconds, "{seconds}: {elapsed}");
        }

        let longer_than_the_check = run_with_wait(600, Request::Broken);
        assert!(matches!(longer_than_the_check, (Requests::Failing { is_down: true, .. }, 30)));
    }

    #[test]
    fn errors_that_the_gateway_excuses_pass() {
        for error in [Request::Broken, Request::AppError] {
            let mostly = |second: u32| if second.is_multiple_of(5) { Request::Served } else { error };

            assert_eq!(run(104, Trigger::Requests, NEVER, mostly).0, Requests::Unremarkable);
            assert_eq!(run(104, Trigger::Requests, &(115..120), mostly).0, Requests::Unremarkable);
            assert_eq!(run(104, Trigger::Verdict, NEVER, mostly), (Requests::Unremarkable, 0));
        }
    }

    #[test]
    fn a_service_is_down_only_if_the_ingress_fails_most_requests() {
        let some_fail = |second: u32| if second % 5 < 2 { Request::Broken } else { Request::Served };

        assert_eq!(run(104, Trigger::Requests, NEVER, some_fail), (Requests::Unremarkable, 11));
        assert_eq!(run(104, Trigger::Requests, &(0..999), some_fail).0, failing(false));
    }

    #[test]
    fn a_quiet_app_is_suspect_only_while_the_gateway_reports_it() {
        let until_100 = |second: u32| if second < 100 { Request::AppError } else { Request::Absent };

        for start in [110, 600] {
            let result = |reported: Range<u32>| run(start, Trigger::Failures, &reported, until_100).0;
            assert_eq!(result(10..700), Requests::Suspect("it fails".to_owned()));
            assert_eq!(result(10..100), Requests::Unremarkable);
        }
    }

    #[test]
    fn nothing_waits_without_recent_traffic() {
        let until =
            |end: u32| move |second: u32| if second < end { Request::Served } else { Request::Absent };

        assert_eq!(run(30, Trigger::Requests, NEVER, until(5)), (Requests::Unremarkable, 0));
        assert_eq!(run(200, Trigger::Requests, NEVER, until(100)), (Requests::Unremarkable, 0));
        assert_eq!(run(30, Trigger::Requests, NEVER, until(20)), (Requests::Unremarkable, 6));
        assert_eq!(run(30, Trigger::Failures, NEVER, |_| Request::Served), (Requests::Unremarkable, 0));
    }
}
