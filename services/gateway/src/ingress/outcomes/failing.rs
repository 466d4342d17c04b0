//! Decides whether an app's requests keep failing. No I/O: time is an argument.
//!
//! Only the failures of instances that are still in rotation count, so a deploy or a replaced instance clears the verdict.
//! Apps without a healthy instance and closed routes have other problems, and never get here.

use std::collections::{BTreeMap, VecDeque};
use std::time::{Duration, Instant};

use super::Cause;
use super::counters::ClientKey;

/// The period over which failures are compared with successes.
const WINDOW: Duration = Duration::from_secs(60);
/// An app is failing if the window has this many failures, and they are at least [`RAISE_PERCENT`] of its requests.
const MIN_FAILURES: u64 = 10;
const RAISE_PERCENT: u64 = 5;
/// The share of failures below which a failing app has recovered.
const CLEAR_PERCENT: u64 = 1;
/// An app with little traffic is failing after this many failures without a success, within [`STREAK_TIMEOUT`].
const STREAK: usize = 3;
const STREAK_TIMEOUT: Duration = Duration::from_secs(3600);
/// Delay of the verdict. Meanwhile a crashed instance leaves the rotation, and an unreachable one gets its own problem.
const DELAY: Duration = Duration::from_secs(5);
/// An app hangs if it answers nothing while [`STREAK`] clients give up, over at least this time. An app with long polls
/// answers some request meanwhile.
const MIN_SILENCE: Duration = Duration::from_secs(20);
/// Clients that give up are weaker evidence than failures, so they are forgotten sooner.
const SILENCE_TIMEOUT: Duration = Duration::from_secs(600);

/// What has happened to an app since the last sample.
#[derive(Debug, Default)]
pub(super) struct Sample<'a> {
    pub(super) successes: u64,
    /// The client of the last success.
    pub(super) served_client: ClientKey,
    /// Identifiers of the instances in rotation.
    pub(super) instances: Vec<&'a str>,
    pub(super) failures: Vec<Burst>,
    /// Whether the app has begun any response.
    pub(super) has_answered: bool,
    /// An instance for which a client has given up waiting.
    pub(super) abandoned: Option<&'a str>,
    /// Whether the app has the problem `app_unreachable`.
    pub(super) is_unreachable: bool,
}

/// The failures of one instance in one sample.
#[derive(Debug)]
pub(super) struct Burst {
    pub(super) instance: String,
    pub(super) cause: Cause,
    pub(super) count: u64,
    /// None if the requests came from several clients.
    pub(super) client: Option<ClientKey>,
}

#[derive(Debug)]
struct Timed<T> {
    at: Instant,
    value: T,
}

/// The samples since the app's last response in which a client has given up.
#[derive(Debug)]
struct Silence {
    count: usize,
    first: Instant,
    last: Instant,
    instance: String,
}

#[derive(Clone, Copy, Debug, Default)]
enum Verdict {
    #[default]
    Working,
    /// Since this time.
    Suspected(Instant),
    Failing(Cause),
}

/// The recent requests of one app.
#[derive(Debug, Default)]
pub(super) struct Tracker {
    /// Oldest first. Those of a streak may be older than the window.
    failures: VecDeque<Timed<Burst>>,
    successes: VecDeque<Timed<u64>>,
    /// One client of each sample with successes.
    served_clients: VecDeque<Timed<ClientKey>>,
    last_success: Option<Instant>,
    /// The instances that were in rotation at the last success. Others may still be starting.
    started: Vec<String>,
    silence: Option<Silence>,
    was_unreachable: bool,
    verdict: Verdict,
}

impl Tracker {
    /// Adds a sample. Returns the main cause while the app is failing.
    pub(super) fn observe(&mut self, now: Instant, sample: Sample<'_>) -> Option<Cause> {
        // The first sample after an instance is back still has the last failed connections.
        if sample.is_unreachable || self.was_unreachable {
            *self = Tracker { was_unreachable: sample.is_unreachable, ..Tracker::default() };
            return None;
        }

        let hangs = self.observe_silence(now, &sample);
        if sample.successes > 0 {
            self.successes.push_back(Timed { at: now, value: sample.successes });
            self.served_clients.push_back(Timed { at: now, value: sample.served_client });
            self.last_success = Some(now);
        }

        let was_starting = self.failures.iter().any(|burst| !self.started.contains(&burst.value.instance));
        self.failures.extend(sample.failures.into_iter().map(|value| Timed { at: now, value }));
        self.failures.retain(|burst| sample.instances.contains(&burst.value.instance.as_str()));
        if sample.successes > 0 && self.started != sample.instances {
            // Without a health check, an instance gets requests before it listens.
            if was_starting {
                self.failures.retain(|burst| self.started.contains(&burst.value.instance));
            }
            self.started = sample.instances.iter().map(|instance| (*instance).to_owned()).collect();
        }

        self.expire(now);
        self.verdict = self.next_verdict(now);
        match self.verdict {
            Verdict::Failing(cause) => Some(cause),
            _ => hangs.then_some(Cause::Abandoned),
        }
    }

    /// Returns whether the app hangs. No request fails then if all clients give up before the timeout.
    fn observe_silence(&mut self, now: Instant, sample: &Sample<'_>) -> bool {
        if let Some(instance) = sample.abandoned {
            let start = || Silence { count: 0, first: now, last: now, instance: instance.to_owned() };
            let silence = self.silence.get_or_insert_with(start);
            silence.count += 1;
            silence.last = now;
        }
        self.silence.take_if(|silence| {
            sample.has_answered
                || now - silence.last >= SILENCE_TIMEOUT
                || !sample.instances.contains(&silence.instance.as_str())
        });
        self.silence
            .as_ref()
            .is_some_and(|silence| silence.count >= STREAK && silence.last - silence.first >= MIN_SILENCE)
    }

    fn expire(&mut self, now: Instant) {
        self.successes.retain(|successes| now - successes.at < WINDOW);
        self.served_clients.retain(|client| now - client.at < WINDOW);
        while let Some(oldest) = self.failures.front() {
            let is_in_streak = self.failures.len() <= STREAK && self.is_after_last_success(oldest.at);
            let max_age = if is_in_streak { STREAK_TIMEOUT } else { WINDOW };
            if now - oldest.at < max_age {
                break;
            }
            self.failures.pop_front();
        }
    }

    fn is_after_last_success(&self, time: Instant) -> bool {
        self.last_success.is_none_or(|success| time > success)
    }

    fn next_verdict(&self, now: Instant) -> Verdict {
        let failures = self.count_failures(|burst| now - burst.at < WINDOW);
        let requests = failures + self.successes.iter().map(|successes| successes.value).sum::<u64>();
        let has_share = |percent| failures > 0 && failures * 100 >= requests * percent;
        let streak = self.count_failures(|burst| self.is_after_last_success(burst.at));
        let is_bad = (failures >= MIN_FAILURES && has_share(RAISE_PERCENT)) || streak >= STREAK as u64;
        match self.verdict {
            _ if self.affects_one_client() => Verdict::Working,
            Verdict::Failing(cause) if streak > 0 || has_share(CLEAR_PERCENT) => {
                // Changing the cause only when it no longer occurs keeps the problem's text stable.
                let persists = self.failures.iter().any(|burst| burst.value.cause == cause);
                if persists { self.verdict } else { self.failing() }
            }
            _ if !is_bad || self.was_brief(failures) => Verdict::Working,
            Verdict::Suspected(since) if now - since >= DELAY => self.failing(),
            Verdict::Suspected(_) => self.verdict,
            _ => Verdict::Suspected(now),
        }
    }

    fn count_failures(&self, is_counted: impl Fn(&Timed<Burst>) -> bool) -> u64 {
        self.failures.iter().filter(|burst| is_counted(burst)).map(|burst| burst.value.count).sum()
    }

    /// Whether all failures have the same client, while another one is served. Most apps drop some kind of request.
    fn affects_one_client(&self) -> bool {
        let Some(client) = self.failures.front().and_then(|burst| burst.value.client) else { return false };
        self.failures.iter().all(|burst| burst.value.client == Some(client))
            && self.served_clients.iter().any(|served| served.value != client)
    }

    /// Whether all failures came within a moment, and at least as many requests have succeeded since.
    fn was_brief(&self, failures: u64) -> bool {
        let (Some(first), Some(last)) = (self.failures.front(), self.failures.back()) else { return true };
        let later = self.successes.iter().filter(|successes| successes.at > last.at);
        last.at - first.at < DELAY && later.map(|successes| successes.value).sum::<u64>() >= failures.max(1)
    }

    /// The verdict with the most frequent cause.
    fn failing(&self) -> Verdict {
        let mut counts = BTreeMap::<Cause, u64>::new();
        for burst in &self.failures {
            *counts.entry(burst.value.cause).or_default() += burst.value.count;
        }
        let main = counts.into_iter().max_by_key(|(_, count)| *count);
        main.map_or(Verdict::Working, |(cause, _)| Verdict::Failing(cause))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// An app with one instance, which is sampled every second.
    struct App {
        tracker: Tracker,
        now: Instant,
        instance: &'static str,
        cause: Cause,
        failed_client: Option<ClientKey>,
        is_abandoned: bool,
        is_unreachable: bool,
        verdict: Option<Cause>,
        /// How often the verdict has changed.
        changes: usize,
    }

    impl App {
        fn new() -> App {
            App {
                tracker: Tracker::default(),
                now: Instant::now(),
                instance: "first",
                cause: Cause::Broken,
                failed_client: Some(ClientKey::default()),
                is_abandoned: false,
                is_unreachable: false,
                verdict: None,
                changes: 0,
            }
        }

        /// Runs for some seconds, each with these requests. Returns whether the app is failing.
        fn run(&mut self, seconds: u32, successes: u64, failures: u64) -> bool {
            for _ in 0..seconds {
                self.now += Duration::from_secs(1);
                let burst = Burst {
                    instance: self.instance.to_owned(),
                    cause: self.cause,
                    count: failures,
                    client: self.failed_client,
                };
                let sample = Sample {
                    successes,
                    served_client: ClientKey::default(),
                    instances: vec![self.instance],
                    failures: if failures > 0 { vec![burst] } else { Vec::new() },
                    has_answered: successes > 0,
                    abandoned: self.is_abandoned.then_some(self.instance),
                    is_unreachable: self.is_unreachable,
                };
                let verdict = self.tracker.observe(self.now, sample);
                self.changes += usize::from(verdict != self.verdict);
                self.verdict = verdict;
            }
            self.verdict.is_some()
        }

        fn failing() -> App {
            let mut app = App::new();
            app.run(1, 1, 0);
            app.run(1, 0, 30);
            assert!(!app.run(4, 0, 0));
            assert!(app.run(1, 0, 0));
            app
        }
    }

    #[test]
    fn burst_is_reported_until_requests_succeed_again() {
        let mut app = App::failing();
        assert_eq!(app.verdict, Some(Cause::Broken));
        assert!(app.run(10, 1, 0), "another path may work");
        assert!(!app.run(50, 1, 0));
        assert_eq!(app.changes, 2);
    }

    #[test]
    fn verdict_expires_without_traffic() {
        let mut app = App::failing();
        assert!(app.run(3000, 0, 0));
        assert!(!app.run(600, 0, 0));
    }

    #[test]
    fn app_hangs_if_clients_give_up_and_nothing_is_answered() {
        let mut app = App { is_abandoned: true, ..App::new() };
        // Long polls.
        for _ in 0..10 {
            app.run(15, 0, 0);
            app.run(1, 1, 0);
        }
        assert_eq!(app.changes, 0);
        assert!(app.run(21, 0, 0));
        assert_eq!(app.verdict, Some(Cause::Abandoned));
        app.instance = "second";
        assert!(!app.run(1, 0, 0));
        assert!(app.run(21, 0, 0));
        app.is_abandoned = false;
        assert!(app.run(599, 0, 0));
        assert!(!app.run(1, 0, 0));
    }

    #[test]
    fn one_client_raises_no_problem_while_others_are_served() {
        let scanner = ClientKey::from(std::net::IpAddr::from([192, 0, 2, 1]));
        let mut app = App { failed_client: Some(scanner), ..App::new() };
        for _ in 0..10 {
            app.run(1, 1, 100);
            app.run(30, 0, 100);
        }
        assert_eq!(app.changes, 0);
        assert!(app.run(40, 0, 100), "no other client is served");
        assert!(!app.run(1, 1, 100));
        app.failed_client = None;
        assert!(app.run(10, 1, 100));
    }

    #[test]
    fn first_success_ends_the_failures_of_a_slow_start() {
        let mut app = App::new();
        for instance in ["first", "second"] {
            app.instance = instance;
            assert!(app.run(10, 0, 20));
            assert!(!app.run(1, 1, 15));
            assert!(!app.run(100, 0, 0));
        }
        assert_eq!(app.changes, 4);
    }

    #[test]
    fn deploy_clears_the_verdict() {
        let mut app = App::failing();
        app.instance = "second";
        assert!(!app.run(1, 0, 0));
    }

    #[test]
    fn stray_and_brief_failures_are_not_reported() {
        let mut app = App::new();
        app.run(1, 0, 1);
        app.run(100, 0, 0);
        // Two percent fail.
        app.run(100, 98, 2);
        app.run(100, 10, 0);
        // The port is closed for a moment.
        app.run(1, 0, 200);
        app.run(100, 100, 0);
        // An instance crashes, and is replaced.
        app.run(2, 0, 500);
        app.instance = "second";
        app.run(100, 0, 0);
        assert_eq!(app.changes, 0);
    }

    #[test]
    fn app_with_little_traffic_is_reported_if_every_request_fails() {
        let mut app = App::new();
        for request in 1..=20 {
            app.run(1, 0, 1);
            assert_eq!(app.run(600, 0, 0), request >= 3, "{request}");
        }
        assert!(!app.run(1, 1, 0));
        assert_eq!(app.changes, 2);
    }

    #[test]
    fn verdict_is_stable_around_the_threshold() {
        let mut app = App::new();
        for _ in 0..5 {
            app.cause = Cause::Broken;
            app.run(40, 92, 8);
            app.cause = Cause::TimedOut;
            app.run(40, 98, 2);
        }
        assert_eq!((app.verdict, app.changes), (Some(Cause::Broken), 1));
        app.run(60, 90, 10);
        assert_eq!(app.verdict, Some(Cause::TimedOut));
    }

    #[test]
    fn unreachable_app_is_left_to_its_own_problem() {
        let mut app = App::new();
        app.cause = Cause::Unreachable;
        app.run(2, 0, 50);
        app.is_unreachable = true;
        app.run(100, 0, 50);
        app.is_unreachable = false;
        app.run(1, 0, 50);
        app.run(100, 0, 0);
        assert_eq!(app.changes, 0);
    }
}
