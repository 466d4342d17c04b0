//! Checks whether the requests of a service fail at the ingress. An open port doesn't show that it serves them.
//!
//! Gateways report sums every few seconds, so the check compares the master's figures at several times.

use std::collections::BTreeMap;
use std::time::Duration;

use client::{Master, escape};
use model::traffic::{AppTraffic, REPORT_INTERVAL, TRAFFIC_PATH, TRAFFIC_STEP};
use tokio::time::Instant;

const POLL_INTERVAL: Duration = Duration::from_secs(1);
const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);
/// A service with fewer requests in the current and the previous minute has too little traffic to wait for.
const MIN_REQUESTS: u64 = 10;
const MIN_FAILURES: u64 = 3;
/// A report that arrives this long after the check's start covers enough of the new instances' time to clear them.
const MIN_COVERAGE: Duration = Duration::from_secs(2);
/// By then each gateway has sent a report that covers only the time since the check's start.
const MAX_WAIT: Duration = Duration::from_secs(2 * REPORT_INTERVAL.as_secs() + 1);

/// Which services are worth the wait.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum Trigger {
    /// Those that have had requests lately.
    Requests,
    /// Those that have had failed requests lately.
    Failures,
}

/// Watches an app's requests from now on, and describes the failure if most of them fail. Returns `None` at once if the
/// trigger doesn't apply, or if the master doesn't provide the figures.
pub(crate) async fn find_failure(master: &Master, app: &str, trigger: Trigger) -> Option<String> {
    let began = Instant::now();
    let mut check = Check::begin(fetch(master, app).await?, trigger)?;
    loop {
        tokio::time::sleep(POLL_INTERVAL).await;
        let elapsed = began.elapsed();
        match check.observe(elapsed, fetch(master, app).await?) {
            Verdict::Pending => {}
            Verdict::Passed => return None,
            Verdict::Failed(why) => return Some(format!("{why}; see `tepui app explain {app}`")),
        }
    }
}

async fn fetch(master: &Master, app: &str) -> Option<AppTraffic> {
    let path = format!("{TRAFFIC_PATH}?path={}", escape(app));
    let request = async { master.as_server().get::<AppTraffic>(&path).await.ok() };
    tokio::time::timeout(REQUEST_TIMEOUT, Box::pin(request)).await.ok().flatten()
}

#[derive(PartialEq, Eq, Debug)]
enum Verdict {
    Pending,
    /// Also if there were too few requests to tell.
    Passed,
    Failed(String),
}

/// The decision about one app. No I/O.
#[derive(Debug)]
struct Check {
    first: AppTraffic,
    previous: AppTraffic,
    /// The figures after the last report that may include requests from before the check.
    baseline: Option<AppTraffic>,
}

impl Check {
    fn begin(first: AppTraffic, trigger: Trigger) -> Option<Check> {
        let lately = Counts::up_to_age(&first, TRAFFIC_STEP);
        let has_traffic = trigger == Trigger::Requests && lately.requests >= MIN_REQUESTS;
        let is_due = has_traffic || lately.failed() >= MIN_FAILURES;
        is_due.then(|| Check { previous: first.clone(), first, baseline: None })
    }

    /// Takes the figures that were requested `elapsed` after the first ones.
    fn observe(&mut self, elapsed: Duration, traffic: AppTraffic) -> Verdict {
        let latest = Counts::between(&self.previous, &traffic);
        // The report may have arrived right after the previous poll.
        let covers_enough = elapsed >= MIN_COVERAGE + POLL_INTERVAL;
        let is_clean = covers_enough && latest.answered > 0 && latest.answered == latest.requests;
        let is_idle = elapsed >= REPORT_INTERVAL + POLL_INTERVAL
            && Counts::between(&self.first, &traffic).requests == 0;
        if is_clean || is_idle {
            return Verdict::Passed;
        }
        if elapsed >= REPORT_INTERVAL {
            let baseline = self.baseline.get_or_insert_with(|| traffic.clone());
            if elapsed >= MAX_WAIT {
                return Counts::between(baseline, &traffic).verdict();
            }
        }
        self.previous = traffic;
        Verdict::Pending
    }
}

#[derive(Debug, Default)]
struct Counts {
    requests: u64,
    /// The requests that the ingress hasn't failed.
    answered: u64,
    /// The ingress' 502 and 504 responses, by the description of their cause. The causes of 503 have other checks.
    failures: BTreeMap<String, u64>,
}

impl Counts {
    /// The sum of the steps up to this age.
    fn up_to_age(traffic: &AppTraffic, age: u32) -> Counts {
        let mut sum = Counts::default();
        for point in traffic.points.iter().filter(|point| point.age <= age) {
            sum.requests += point.requests;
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
        for (cause, count) in &mut added.failures {
            *count = count.saturating_sub(known.failures.get(cause).copied().unwrap_or(0));
        }
        added
    }

    fn failed(&self) -> u64 {
        self.failures.values().sum()
    }

    fn verdict(&self) -> Verdict {
        let failed = self.failed();
        match self.failures.iter().max_by_key(|(_, count)| **count) {
            Some((cause, _)) if failed >= MIN_FAILURES && failed * 2 > self.requests => {
                Verdict::Failed(format!(
                    "{failed} of its last {} requests have failed at the ingress: {cause}",
                    self.requests
                ))
            }
            _ => Verdict::Passed,
        }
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
    fn run(start: u32, trigger: Trigger, request_at: impl Fn(u32) -> Request) -> (Verdict, u32) {
        let Some(mut check) = Check::begin(figures(start, &request_at), trigger) else {
            return (Verdict::Passed, 0);
        };
        let mut seconds = 0;
        loop {
            seconds += 1;
            let verdict =
                check.observe(Duration::from_secs(u64::from(seconds)), figures(start + seconds, &request_at));
            if verdict != Verdict::Pending {
                return (verdict, seconds);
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
                matches!(&verdict, Verdict::Failed(why) if why.ends_with("at the ingress: it broke")),
                "{start}: {verdict:?}"
            );
            assert_eq!(change(Request::Broken, Request::Served).0, Verdict::Passed, "{start}");
            assert_eq!(change(Request::Broken, Request::Absent).0, Verdict::Passed, "{start}");
            assert_eq!(change(Request::Served, Request::AppError).0, Verdict::Passed, "{start}");
            let (verdict, seconds) = change(Request::Served, Request::Served);
            assert!(verdict == Verdict::Passed && seconds <= 7, "{start}: {seconds}");
        }
    }

    #[test]
    fn a_minority_of_failures_passes() {
        let some_fail = |second: u32| if second % 5 < 2 { Request::Broken } else { Request::Served };
        assert_eq!(run(104, Trigger::Requests, some_fail), (Verdict::Passed, 11));
    }

    #[test]
    fn nothing_waits_without_recent_traffic() {
        let until =
            |end: u32| move |second: u32| if second < end { Request::Served } else { Request::Absent };
        assert_eq!(run(30, Trigger::Requests, until(5)), (Verdict::Passed, 0));
        assert_eq!(run(200, Trigger::Requests, until(100)), (Verdict::Passed, 0));
        assert_eq!(run(30, Trigger::Requests, until(20)), (Verdict::Passed, 6));
        assert_eq!(run(30, Trigger::Failures, |_| Request::Served), (Verdict::Passed, 0));
        assert_ne!(run(30, Trigger::Failures, |_| Request::Broken).0, Verdict::Passed);
    }
}
