//! Decides whether an app answers most requests with 5xx. No I/O: time is an argument.
//!
//! Many working apps send some 5xx, so the limits are higher than those for [failures of the ingress](super::failing).

use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::counters::ClientKey;

const MIN_ERRORS: u64 = 10;
/// The responses of this period are judged. With little traffic it grows until it has [`MIN_RESPONSES`], or [`MAX_AGE`].
const WINDOW: Duration = Duration::from_secs(15);
const MIN_RESPONSES: u64 = 2 * MIN_ERRORS - 1;
const MAX_AGE: Duration = Duration::from_secs(600);

/// Some 5xx responses of an app.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Errors {
    pub(super) count: u64,
    /// None if they went to several clients.
    pub(super) client: Option<ClientKey>,
}

impl Errors {
    pub(super) fn add(&mut self, other: Errors) {
        if self.count == 0 {
            self.client = other.client;
        } else if other.count > 0 && self.client != other.client {
            self.client = None;
        }
        self.count += other.count;
    }
}

/// The responses of an app since the last check.
#[derive(Clone, Copy, Debug)]
pub(super) struct Responses {
    pub(super) at: Instant,
    pub(super) errors: Errors,
    pub(super) others: u64,
    /// The client of the last of the `others`.
    pub(super) satisfied_client: ClientKey,
}

impl Responses {
    fn count(&self) -> u64 {
        self.errors.count + self.others
    }
}

#[derive(Debug, Default)]
pub(super) struct ErrorTracker {
    /// Oldest first.
    window: VecDeque<Responses>,
    /// The instances that were in rotation at the last error.
    instances: Vec<String>,
    is_failing: bool,
}

impl ErrorTracker {
    /// Adds the responses of the `instances` in rotation, and returns whether the app is failing.
    pub(super) fn observe(&mut self, responses: Responses, instances: &[&str]) -> bool {
        // A deploy or a rollback may have removed the cause, and a quiet app would take long to show that.
        if self.instances.iter().any(|known| !instances.contains(&known.as_str())) {
            *self = ErrorTracker::default();
            return false;
        }

        if responses.errors.count > 0 {
            self.instances = instances.iter().map(|instance| (*instance).to_owned()).collect();
        }
        if responses.count() > 0 {
            self.window.push_back(responses);
        }

        let total = self.expire(responses.at);
        let mut errors = Errors::default();
        for sample in &self.window {
            errors.add(sample.errors);
        }

        // It clears only at a quarter, so that a share near one half doesn't notify again and again.
        let has_many = if self.is_failing {
            errors.count * 4 > total
        } else {
            errors.count >= MIN_ERRORS && errors.count * 2 > total
        };
        self.is_failing = has_many && !errors.client.is_some_and(|client| self.serves_others_than(client));
        self.is_failing
    }

    /// Returns the number of responses that remain.
    fn expire(&mut self, now: Instant) -> u64 {
        let mut total: u64 = self.window.iter().map(Responses::count).sum();
        while let Some(oldest) = self.window.front() {
            let rest = total - oldest.count();
            let max_age = if rest >= MIN_RESPONSES { WINDOW } else { MAX_AGE };
            if now - oldest.at < max_age {
                break;
            }
            total = rest;
            self.window.pop_front();
        }
        total
    }

    /// Whether another client has been served since the errors began. Anybody can repeat a request that fails.
    fn serves_others_than(&self, client: ClientKey) -> bool {
        let mut later = self.window.iter().skip_while(|sample| sample.errors.count == 0).skip(1);
        later.any(|sample| sample.others > 0 && sample.satisfied_client != client)
    }
}

#[cfg(test)]
mod tests {
    use std::net::IpAddr;

    use super::*;

    struct App {
        tracker: ErrorTracker,
        now: Instant,
        instance: &'static str,
        failing_client: Option<ClientKey>,
    }

    impl App {
        fn new() -> App {
            App { tracker: ErrorTracker::default(), now: Instant::now(), instance: "a", failing_client: None }
        }

        /// Answers at these rates per second, and returns whether it is failing afterwards.
        fn answer(&mut self, seconds: u32, errors: u64, others: u64) -> bool {
            let errors = Errors { count: errors, client: self.failing_client };
            for _ in 0..seconds {
                self.now += Duration::from_secs(1);
                let responses =
                    Responses { at: self.now, errors, others, satisfied_client: ClientKey::default() };
                self.tracker.observe(responses, &[self.instance]);
            }
            self.tracker.is_failing
        }
    }

    #[test]
    fn a_busy_app_fails_while_most_responses_are_errors() {
        let mut app = App::new();
        assert!(!app.answer(100, 40, 60));
        assert!(!app.answer(100, 0, 100));
        assert!(!app.answer(5, 100, 0));
        assert!(app.answer(5, 100, 0));
        assert!(app.answer(100, 40, 60));
        assert!(!app.answer(15, 0, 100));
    }

    #[test]
    fn a_quiet_app_fails_from_ten_errors_until_they_expire_or_it_is_replaced() {
        let mut app = App::new();
        assert!(!app.answer(9, 1, 0));
        assert!(!app.answer(100, 0, 0));
        assert!(app.answer(1, 1, 0));
        assert!(!app.answer(600, 0, 0));

        assert!(app.answer(10, 1, 0));
        app.instance = "b";
        assert!(!app.answer(1, 0, 0));
    }

    #[test]
    fn one_clients_errors_count_only_if_nobody_else_is_served() {
        let mut app = App { failing_client: Some(IpAddr::from([10, 0, 0, 1]).into()), ..App::new() };
        assert!(!app.answer(30, 100, 1));
        assert!(app.answer(30, 100, 0));
    }
}
