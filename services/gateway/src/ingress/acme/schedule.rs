//! Decides which host name gets a certificate next, within the rate limits of ACME servers and with
//! exponential backoff after failures. No I/O; times are arguments, as Unix time in seconds.

use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

use backoff::Backoff;
use security::tls::Validity;

use super::transport::RenewalWindow;

/// A certificate is renewed when less than a third of its lifetime is left.
const RENEWAL_FRACTION: u64 = 3;
/// Maximum orders per [`ORDERS_TIME`]. Let's Encrypt allows 300 in three hours.
const MAX_ORDERS: usize = 250;
const ORDERS_TIME: u64 = 3 * 3600;
/// Initial backoff for a name. Let's Encrypt allows five failures per name and hour.
const FIRST_PAUSE: u64 = 5 * 60;
/// Maximum orders of a name per hour that skip its backoff.
const MAX_EARLY_ORDERS: usize = 2;
/// Initial backoff for a name that has hit a rate limit.
const LIMIT_PAUSE: u64 = 3600;
const MAX_PAUSE: u64 = 86_400;
/// Initial and maximum backoff for all orders when the server fails.
const FIRST_SERVER_PAUSE: u64 = 10;
const MAX_SERVER_PAUSE: u64 = 3600;
/// Time allowed for loading a new certificate from its file.
const LOAD_TIME: u64 = 30;
/// Pause between attempts to get the lock of a name.
const LOCK_PAUSE: u64 = 3;
/// Maximum wait, since certificates may change in the meantime.
const MAX_WAIT: u64 = 600;
/// Usual and shortest interval at which the renewal window of a certificate is fetched.
const WINDOW_INTERVAL: u64 = 6 * 3600;
const MIN_WINDOW_INTERVAL: u64 = 60;
/// Longest `Retry-After` that is obeyed. Let's Encrypt: limits span a week.
const MAX_RETRY_AFTER: u64 = 7 * 86_400;

/// A host name, and the certificate that it has.
#[derive(Clone, Copy, Debug)]
pub(super) struct HostName<'a> {
    pub(super) name: &'a str,
    pub(super) validity: Option<Validity>,
    /// Whether the certificate came from the ACME server. Other certificates are renewed by their owner, and
    /// replaced only once they have expired.
    pub(super) is_own: bool,
}

impl HostName<'_> {
    fn is_due(&self, now: u64) -> bool {
        self.validity.is_none_or(|validity| {
            let margin = if self.is_own { (validity.until - validity.from) / RENEWAL_FRACTION } else { 0 };
            validity.until.saturating_sub(now) <= margin
        })
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Order a certificate for this name. The number counts its failed orders.
    Order(String, u32),
    /// Fetch the renewal window of this name's certificate.
    FetchWindow(String, Validity),
    Wait(Duration),
}

/// The server's renewal information (ARI) for a certificate.
#[derive(Clone, Copy, Debug)]
struct Advice {
    /// Identifies the certificate.
    validity: Validity,
    renew_at: Option<u64>,
    fetch_at: u64,
}

/// Exponential backoff.
#[derive(Clone, Copy, Debug, Default)]
struct NextAttempt {
    failures: u32,
    until: u64,
}

impl NextAttempt {
    /// Records a failure, and returns the delay until the next attempt.
    fn postpone(&mut self, now: u64, first_pause: u64, max_pause: u64) -> Duration {
        let pause =
            Backoff::new(Duration::from_secs(first_pause), Duration::from_secs(max_pause)).nth(self.failures);
        *self = NextAttempt { failures: self.failures + 1, until: now + pause.as_secs() };
        pause
    }
}

/// The order history that determines rate limiting and backoff.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    pauses: BTreeMap<String, NextAttempt>,
    advice: BTreeMap<String, Advice>,
    server_pause: NextAttempt,
    /// Times of the last orders.
    orders: VecDeque<u64>,
    /// The backoffs that were skipped in the last hour.
    skipped: Vec<(u64, String)>,
}

impl Schedule {
    /// Chooses the next step, and counts it if it is an order.
    pub(super) fn next<'a>(&mut self, now: u64, names: impl Iterator<Item = HostName<'a>>) -> Step {
        let earliest_order = self.earliest_order(now);
        let names: Vec<HostName<'a>> = names.collect();
        let due = names.iter().filter(|name| name.is_due(now) || self.is_renewal_advised(name, now));
        let times = due.map(|name| {
            let pause = self.pauses.get(name.name).copied().unwrap_or_default();
            (pause.until.max(earliest_order), pause.failures, name.name)
        });
        // Order the name that is due first. If none may be ordered yet, fetch an outdated renewal window, or else wait.
        let wait = match times.min() {
            Some((time, failures, name)) if time <= now => {
                self.orders.push_back(now);
                return Step::Order(name.to_owned(), failures);
            }
            Some((time, ..)) => (time - now).min(MAX_WAIT),
            None => MAX_WAIT,
        };
        if self.server_pause.until <= now {
            for name in &names {
                let is_outdated =
                    name.is_own && self.advice_for(name).is_none_or(|advice| advice.fetch_at <= now);
                if is_outdated && let Some(validity) = name.validity {
                    return Step::FetchWindow(name.name.to_owned(), validity);
                }
            }
        }
        Step::Wait(Duration::from_secs(wait))
    }

    /// When the server takes the next order. Forgets the orders that no longer count against its limit.
    fn earliest_order(&mut self, now: u64) -> u64 {
        while self.orders.front().is_some_and(|time| time + ORDERS_TIME <= now) {
            self.orders.pop_front();
        }
        let mut earliest_order = self.server_pause.until;
        if self.orders.len() >= MAX_ORDERS
            && let Some(oldest) = self.orders.front()
        {
            earliest_order = earliest_order.max(oldest + ORDERS_TIME);
        }
        earliest_order
    }

    /// The server's renewal information, if it is about the name's current certificate.
    fn advice_for(&self, name: &HostName<'_>) -> Option<&Advice> {
        self.advice.get(name.name).filter(|advice| Some(advice.validity) == name.validity)
    }

    fn is_renewal_advised(&self, name: &HostName<'_>, now: u64) -> bool {
        self.advice_for(name).and_then(|advice| advice.renew_at).is_some_and(|time| time <= now)
    }

    /// Records the renewal window of a certificate, or that the server has sent none.
    pub(super) fn set_window(
        &mut self,
        now: u64,
        name: &str,
        validity: Validity,
        window: Option<RenewalWindow>,
    ) {
        self.advice.retain(|_, advice| advice.validity.until > now || advice.fetch_at > now);
        // The expiry time serves as jitter: it spreads renewals over the window, and stays the same across restarts.
        let renew_at = window.map(|window| window.start + validity.until % (window.end - window.start));
        let previous_renew_at =
            self.advice.get(name).filter(|old| old.validity == validity).and_then(|old| old.renew_at);
        let fetch_at = window.and_then(|window| window.retry_at).unwrap_or(now + WINDOW_INTERVAL);
        let fetch_at = fetch_at.clamp(now + MIN_WINDOW_INTERVAL, now + MAX_PAUSE);
        self.advice
            .insert(name.to_owned(), Advice { validity, renew_at: renew_at.or(previous_renew_at), fetch_at });
    }

    /// Replaces the pause of a name, or else of all orders, by the time in the server's `Retry-After`. Returns the pause.
    pub(super) fn retry_at(&mut self, now: u64, name: Option<&str>, time: u64) -> Duration {
        let pause = match name {
            Some(name) => self.pauses.entry(name.to_owned()).or_default(),
            None => &mut self.server_pause,
        };
        pause.until = time.clamp(now + FIRST_SERVER_PAUSE, now + MAX_RETRY_AFTER);
        Duration::from_secs(pause.until - now)
    }

    /// Ends the backoff of a name, unless that has happened too often. Returns whether it did.
    pub(super) fn skip_backoff(&mut self, now: u64, name: &str) -> bool {
        self.skipped.retain(|(time, _)| time + 3600 > now);
        let is_allowed = self.skipped.iter().filter(|(_, other)| other == name).count() < MAX_EARLY_ORDERS;
        if is_allowed {
            self.skipped.push((now, name.to_owned()));
            self.pauses.entry(name.to_owned()).or_default().until = now;
        }
        is_allowed
    }

    /// Takes back the last order, because this gateway didn't get the name's lock.
    pub(super) fn defer(&mut self, now: u64, name: &str) {
        self.orders.pop_back();
        self.pauses.entry(name.to_owned()).or_default().until = now + LOCK_PAUSE;
    }

    /// Ends all backoff of the server and the name, but leaves time to load the new certificate before the name is due again.
    pub(super) fn succeeded(&mut self, now: u64, name: &str) {
        self.server_pause = NextAttempt::default();
        self.pauses.retain(|_, pause| pause.until + MAX_PAUSE > now);
        self.pauses.insert(name.to_owned(), NextAttempt { failures: 0, until: now + LOAD_TIME });
    }

    /// Records that the server refused the name, perhaps because of a limit. Returns the pause until the next order for it.
    pub(super) fn name_failed(&mut self, now: u64, name: &str, is_limited: bool) -> Duration {
        let first_pause = if is_limited { LIMIT_PAUSE } else { FIRST_PAUSE };
        let pause = self.pauses.entry(name.to_owned()).or_default();
        pause.postpone(now, first_pause, MAX_PAUSE)
    }

    /// Records that the server can't be used. Returns the pause until the next order.
    pub(super) fn server_failed(&mut self, now: u64) -> Duration {
        self.server_pause.postpone(now, FIRST_SERVER_PAUSE, MAX_SERVER_PAUSE)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const DAY: u64 = 86_400;
    const NOW: u64 = 1000 * DAY;

    fn without_certificate(name: &str) -> HostName<'_> {
        HostName { name, validity: None, is_own: true }
    }

    fn wait(seconds: u64) -> Step {
        Step::Wait(Duration::from_secs(seconds))
    }

    #[test]
    fn certificates_are_renewed_in_time() {
        let is_due = |days_left: u64, is_own| {
            let validity =
                Some(Validity { from: NOW + days_left * DAY - 90 * DAY, until: NOW + days_left * DAY });
            HostName { name: "a", validity, is_own }.is_due(NOW)
        };
        assert_eq!([is_due(31, true), is_due(30, true), is_due(0, true)], [false, true, true]);
        assert_eq!([is_due(30, false), is_due(1, false), is_due(0, false)], [false, false, true]);
    }

    #[test]
    fn rejected_name_is_retried_with_growing_backoff() {
        let mut schedule = Schedule::default();
        let both = || ["a", "b"].into_iter().map(without_certificate);
        assert_eq!(schedule.next(NOW, both()), Step::Order("a".to_owned(), 0));
        assert_eq!(schedule.name_failed(NOW, "a", false).as_secs(), 300);
        assert_eq!(schedule.next(NOW, both()), Step::Order("b".to_owned(), 0));
        schedule.succeeded(NOW, "b");
        assert_eq!(schedule.next(NOW, both()), wait(30));
        let a = || ["a"].into_iter().map(without_certificate);
        assert_eq!(schedule.next(NOW + 299, a()), wait(1));
        assert_eq!(schedule.next(NOW + 300, a()), Step::Order("a".to_owned(), 1));
        assert_eq!(schedule.name_failed(NOW + 300, "a", false).as_secs(), 600);
        (0..30).for_each(|_| _ = schedule.name_failed(NOW, "a", false));
        assert_eq!(schedule.name_failed(NOW, "a", false).as_secs(), DAY);
        assert_eq!(schedule.name_failed(NOW, "b", true).as_secs(), 3600);
        assert_eq!(schedule.next(NOW, std::iter::empty()), wait(600));
    }

    #[test]
    fn backoff_is_skipped_twice_an_hour() {
        let mut schedule = Schedule::default();
        let is_ordered = [0, 1, 2, 3600].map(|seconds| {
            let now = NOW + seconds;
            schedule.name_failed(now, "a", false);
            schedule.skip_backoff(now, "a");
            matches!(schedule.next(now, std::iter::once(without_certificate("a"))), Step::Order(..))
        });
        assert_eq!(is_ordered, [true, true, false, true]);
    }

    #[test]
    fn acme_server_failure_pauses_all_orders() {
        let mut schedule = Schedule::default();
        let a = || ["a"].into_iter().map(without_certificate);
        assert_eq!(schedule.server_failed(NOW).as_secs(), 10);
        assert_eq!(schedule.next(NOW, a()), wait(10));
        assert_eq!(schedule.server_failed(NOW).as_secs(), 20);
        assert_eq!((0..20).map(|_| schedule.server_failed(NOW)).max(), Some(Duration::from_secs(3600)));
        schedule.succeeded(NOW, "b");
        assert_eq!(schedule.next(NOW, a()), Step::Order("a".to_owned(), 0));
    }

    #[test]
    fn acme_orders_are_rate_limited() {
        let mut schedule = Schedule::default();
        let names: Vec<String> = (0..MAX_ORDERS + 1).map(|number| format!("{number}.example")).collect();
        for _ in 0..MAX_ORDERS {
            let Step::Order(name, _) = schedule.next(NOW, names.iter().map(|name| without_certificate(name)))
            else {
                panic!("too few orders");
            };
            schedule.succeeded(NOW, &name);
        }
        let last = || names.iter().map(|name| without_certificate(name));
        assert_eq!(schedule.next(NOW + LOAD_TIME, last()), wait(600));
        assert!(matches!(schedule.next(NOW + ORDERS_TIME, last()), Step::Order(..)));
    }

    #[test]
    fn server_hints_set_renewal_and_retry_times() {
        let mut schedule = Schedule::default();
        let validity = Validity { from: NOW, until: NOW + 90 * DAY };
        let a = || [HostName { name: "a", validity: Some(validity), is_own: true }].into_iter();
        let fetch = Step::FetchWindow("a".to_owned(), validity);
        assert_eq!(schedule.next(NOW, a()), fetch);
        schedule.set_window(NOW, "a", validity, None);
        assert_eq!(schedule.next(NOW, a()), wait(600));
        let now = NOW + WINDOW_INTERVAL;
        assert_eq!(schedule.next(now, a()), fetch);
        // As before a revocation.
        schedule.set_window(now, "a", validity, Some(RenewalWindow { start: NOW, end: now, retry_at: None }));
        assert_eq!(schedule.next(now, a()), Step::Order("a".to_owned(), 0));
        schedule.name_failed(now, "a", true);
        assert_eq!(schedule.retry_at(now, Some("a"), now + 7200).as_secs(), 7200);
        assert_eq!(schedule.next(now + 7199, a()), wait(1));
    }
}
