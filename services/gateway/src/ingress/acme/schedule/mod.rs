//! Decides which host names get a certificate next, within the rate limits of ACME servers and with
//! exponential backoff after failures. No I/O; times are arguments, as Unix time in seconds.
//!
//! Orders run side by side, and a name that fails backs off alone. Names that keep failing get only a share of the
//! server's limit, and new names leave a share to renewals ([`Lane`]).

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::time::Duration;

use backoff::Backoff;
use security::tls::Validity;

use super::names::{validated_name, wildcard_of};
use super::transport::RenewalWindow;

/// A certificate is renewed when less than a third of its lifetime is left.
const RENEWAL_FRACTION: u64 = 3;
/// If a wildcard's renewal fails, its names get their own certificates when a sixth of its lifetime is left.
const FALLBACK_FRACTION: u64 = 6;
/// Let's Encrypt allows 300 orders in three hours.
const ALL_ORDERS: Limit = Limit { count: 250, seconds: 3 * 3600 };
const ORDERS_EXCEPT_RENEWALS: Limit = Limit { count: 220, seconds: ALL_ORDERS.seconds };
/// These two count failed orders. An attempt's second order counts only at its end, so twice as many are possible.
const FIRST_RETRIES: Limit = Limit { count: 24, seconds: ALL_ORDERS.seconds };
/// For each of [`Lane::RenewalRetry`] and [`Lane::Retry`].
const RETRIES: Limit = Limit { count: 3, seconds: 20 * 60 };
const USUAL_PACE: Limit = Limit { count: 4, seconds: 1 };
/// The pace after a pause of all orders, until the server has answered one.
const PROBING_PACE: Limit = Limit { count: 1, seconds: 5 };
/// So many names with an unclear failure, without a success, suggest an outage, and slow orders to [`OUTAGE_PACE`].
const OUTAGE: Limit = Limit { count: 64, seconds: 600 };
const OUTAGE_PACE: Limit = Limit { count: 1, seconds: 30 };
/// Maximum attempts at a time in each lane.
const MAX_RUNNING: usize = 100;
/// Initial backoff for a refused name. Let's Encrypt allows five failed challenges per name, and another every 12 minutes.
const REFUSAL_PAUSE: u64 = 10 * 60;
/// Initial backoff for a name whose failure may be temporary.
const UNCLEAR_PAUSE: u64 = 60;
/// Initial backoff for a name that has hit a rate limit.
const LIMIT_PAUSE: u64 = 3600;
const MAX_PAUSE: u64 = 86_400;
/// Maximum orders of a name per hour that skip its backoff.
const MAX_EARLY_ORDERS: usize = 2;
/// Initial and maximum backoff for all orders when the server fails.
const FIRST_SERVER_PAUSE: u64 = 10;
const MAX_SERVER_PAUSE: u64 = 3600;
/// Time allowed for loading a new certificate from its file.
const LOAD_TIME: u64 = 30;
/// Pause between attempts to get the lock of a name.
const LOCK_PAUSE: u64 = 3;
/// Maximum wait, since certificates may change in the meantime.
const MAX_WAIT: u64 = 60;
/// Usual and shortest interval at which the renewal window of a certificate is fetched.
const WINDOW_INTERVAL: u64 = 6 * 3600;
const MIN_WINDOW_INTERVAL: u64 = 60;
/// Longest `Retry-After` that is obeyed. Let's Encrypt: limits span a week.
const MAX_RETRY_AFTER: u64 = 7 * 86_400;

/// At most `count` events in any period of `seconds`.
#[derive(Clone, Copy, Debug)]
struct Limit {
    count: usize,
    seconds: u64,
}

impl Limit {
    /// When the next event is allowed, given the earlier ones in their order.
    fn next_time<'a>(self, mut orders: impl DoubleEndedIterator<Item = &'a CountedOrder>) -> u64 {
        orders.nth_back(self.count - 1).map_or(0, |order| order.time + self.seconds)
    }
}

/// A certificate that the gateway has.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeldCertificate {
    pub(super) validity: Validity,
    /// Whether it came from the ACME server. Other certificates are renewed by their owner, and
    /// replaced only once they have expired.
    pub(super) is_own: bool,
}

impl HeldCertificate {
    /// When it is to be replaced: with one part in `fraction` of its lifetime left.
    fn due_at(self, fraction: u64) -> u64 {
        let Validity { from, until } = self.validity;
        if self.is_own { until - until.saturating_sub(from) / fraction } else { until }
    }
}

/// A host name or wildcard that needs a certificate.
#[derive(Clone, Copy, Debug)]
pub(super) struct HostName<'a> {
    pub(super) name: &'a str,
    /// The certificate that clients get.
    pub(super) certificate: Option<HeldCertificate>,
    /// A wildcard certificate that covers this exact name.
    pub(super) wildcard: Option<HeldCertificate>,
}

impl HostName<'_> {
    pub(super) fn validity(&self) -> Option<Validity> {
        self.certificate.map(|certificate| certificate.validity)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Step {
    /// Start an attempt for this name, and report its end to [`Schedule::finish`].
    Order(String),
    /// Fetch the renewal window of this name's certificate, and pass it to [`Schedule::set_window`].
    FetchWindow(String, Validity),
    Wait(Duration),
}

/// How an attempt has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    Issued,
    /// Another gateway holds a lock that the attempt needs.
    Deferred,
    /// The name needs a fix, such as a DNS record.
    Refused,
    /// The server doesn't issue for this private name.
    Unsupported,
    /// A rate limit, which may concern only this name or its domain.
    Limited,
    /// An error that may concern only this name, and may be temporary.
    Unclear,
    /// The server has answered this name's order with 503.
    Busy,
    /// The server has answered this name's order with an error about the whole account.
    AccountBlocked,
    /// The server can't be used, whatever the name.
    ServerFailed,
}

#[derive(Clone, Copy, Debug)]
pub(super) struct Report {
    pub(super) outcome: Outcome,
    /// The orders of the attempt that count against the server's limit.
    pub(super) orders: usize,
    /// The time in the server's `Retry-After`.
    pub(super) retry_at: Option<u64>,
}

/// A name whose certificate may be ordered now. The smallest goes first, so the order of the fields is the priority.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct DueName<'a> {
    lane: Lane,
    lacks_certificate: bool,
    failures: u32,
    paused_until: u64,
    name: &'a str,
}

/// The kinds of attempts, by priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Lane {
    Renewal,
    /// A name without a certificate, or one whose backoff was skipped.
    New,
    /// The name has failed once. Names that keep failing can't use up this lane's limit.
    FirstRetry,
    /// Any other retry of a name with a certificate.
    RenewalRetry,
    Retry,
}

impl Lane {
    const ALL: [Lane; 5] = [Lane::Renewal, Lane::New, Lane::FirstRetry, Lane::RenewalRetry, Lane::Retry];

    fn is_renewal(self) -> bool {
        matches!(self, Lane::Renewal | Lane::RenewalRetry)
    }

    fn is_retry(self) -> bool {
        matches!(self, Lane::FirstRetry | Lane::RenewalRetry | Lane::Retry)
    }
}

#[derive(Clone, Debug)]
struct CountedOrder {
    time: u64,
    name: String,
    lane: Lane,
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
    is_skipped: bool,
}

impl NextAttempt {
    /// Records a failure. The server's `retry_at` replaces the computed pause.
    fn postpone(&mut self, now: u64, first_pause: u64, max_pause: u64, retry_at: Option<u64>) {
        let backoff = Backoff::new(Duration::from_secs(first_pause), Duration::from_secs(max_pause));
        let until = match retry_at {
            Some(time) => time.clamp(now + FIRST_SERVER_PAUSE, now + MAX_RETRY_AFTER),
            None => now + backoff.nth(self.failures).as_secs(),
        };
        *self = NextAttempt { failures: self.failures + 1, until, is_skipped: false };
    }
}

/// The order history that determines rate limiting and backoff.
#[derive(Debug, Default)]
pub(super) struct Schedule {
    pauses: BTreeMap<String, NextAttempt>,
    advice: BTreeMap<String, Advice>,
    server_pause: NextAttempt,
    /// The last orders, oldest first.
    orders: VecDeque<CountedOrder>,
    /// The running attempts by their validated name, so that a wildcard and its domain take turns with their TXT record.
    running: BTreeMap<String, Lane>,
    is_fetching: bool,
    /// Times of the recent unclear failures, except those of retries, since the last success.
    unclear_failures: Vec<u64>,
    /// The backoffs that were skipped in the last hour.
    skipped: Vec<(u64, String)>,
}

impl Schedule {
    /// Leaves out the names that a wildcard certificate covers, or is about to cover.
    pub(super) fn uncovered<'a>(&self, now: u64, mut names: Vec<HostName<'a>>) -> Vec<HostName<'a>> {
        let wildcards: BTreeSet<&str> =
            names.iter().map(|host| host.name).filter(|name| name.starts_with('*')).collect();
        names.retain(|host| {
            let ordered = wildcard_of(host.name).filter(|wildcard| wildcards.contains(wildcard.as_str()));
            let fraction = match ordered {
                Some(wildcard) if self.pause_of(&wildcard).failures == 0 => return false,
                Some(_) => FALLBACK_FRACTION,
                None => RENEWAL_FRACTION,
            };
            host.wildcard.is_none_or(|wildcard| wildcard.due_at(fraction) <= now)
        });
        names
    }

    /// Chooses the next step, and counts it as running.
    pub(super) fn next(&mut self, now: u64, names: &[HostName<'_>]) -> Step {
        self.forget(now, names);
        let openings = Lane::ALL.map(|lane| self.opening(lane));

        let mut wake_at = now + MAX_WAIT;
        let mut ready = Vec::new();
        for host in names.iter().filter(|host| !self.running.contains_key(validated_name(host.name))) {
            let pause = self.pause_of(host.name);
            let lane = match (pause.failures, host.certificate) {
                (0, Some(_)) => Lane::Renewal,
                (0, None) => Lane::New,
                _ if pause.is_skipped => Lane::New,
                (1, _) if openings[Lane::FirstRetry as usize] <= now => Lane::FirstRetry,
                (_, Some(_)) => Lane::RenewalRetry,
                (_, None) => Lane::Retry,
            };

            let time = self.due_at(host).max(pause.until).max(openings[lane as usize]);
            if time <= now {
                ready.push(DueName {
                    lane,
                    lacks_certificate: host.certificate.is_none(),
                    failures: pause.failures,
                    paused_until: pause.until,
                    name: host.name,
                });
            }
            wake_at = wake_at.min(time);
        }

        if let Some(DueName { lane, name, .. }) = ready.into_iter().min() {
            self.orders.push_back(CountedOrder { time: now, name: name.to_owned(), lane });
            self.running.insert(validated_name(name).to_owned(), lane);
            return Step::Order(name.to_owned());
        }
        self.next_fetch(now, names).unwrap_or(Step::Wait(Duration::from_secs(wake_at - now)))
    }

    /// Starts to fetch an outdated renewal window, one at a time.
    fn next_fetch(&mut self, now: u64, names: &[HostName<'_>]) -> Option<Step> {
        if self.is_fetching || self.server_pause.until > now {
            return None;
        }
        let host = names.iter().find(|host| {
            host.certificate.is_some_and(|certificate| certificate.is_own)
                && self.advice_for(host).is_none_or(|advice| advice.fetch_at <= now)
        })?;
        let validity = host.validity()?;
        self.is_fetching = true;
        Some(Step::FetchWindow(host.name.to_owned(), validity))
    }

    /// Drops what no longer counts against a limit, and the past failures of names that need no order.
    fn forget(&mut self, now: u64, names: &[HostName<'_>]) {
        self.orders.retain(|order| order.time + ALL_ORDERS.seconds > now);
        for order in &mut self.orders {
            // The clock may have been set back.
            order.time = order.time.min(now);
        }
        self.unclear_failures.retain(|time| now.abs_diff(*time) < OUTAGE.seconds);
        let due: BTreeSet<&str> =
            names.iter().filter(|host| self.due_at(host) <= now).map(|host| host.name).collect();
        self.pauses.retain(|name, pause| pause.until > now || due.contains(name.as_str()));
    }

    /// When the next attempt of a lane may start; `u64::MAX` if one has to end first.
    fn opening(&self, lane: Lane) -> u64 {
        if self.running.values().filter(|other| **other == lane).count() >= MAX_RUNNING {
            return u64::MAX;
        }
        let pace = if self.unclear_failures.len() >= OUTAGE.count {
            OUTAGE_PACE
        } else if self.server_pause.failures > 0 {
            PROBING_PACE
        } else {
            USUAL_PACE
        };
        let orders = || self.orders.iter();
        let mut time =
            self.server_pause.until.max(pace.next_time(orders())).max(ALL_ORDERS.next_time(orders()));
        if !lane.is_renewal() {
            time =
                time.max(ORDERS_EXCEPT_RENEWALS.next_time(orders().filter(|order| !order.lane.is_renewal())));
        }
        if lane.is_retry() {
            let limit = if lane == Lane::FirstRetry { FIRST_RETRIES } else { RETRIES };
            time = time.max(limit.next_time(orders().filter(|order| order.lane == lane)));
        }
        time
    }

    fn pause_of(&self, name: &str) -> NextAttempt {
        self.pauses.get(name).copied().unwrap_or_default()
    }

    /// When a name needs a new certificate.
    fn due_at(&self, host: &HostName<'_>) -> u64 {
        let usual = host.certificate.map_or(0, |certificate| certificate.due_at(RENEWAL_FRACTION));
        self.advice_for(host).and_then(|advice| advice.renew_at).map_or(usual, |advised| advised.min(usual))
    }

    /// The server's renewal information, if it is about the name's current certificate.
    fn advice_for(&self, host: &HostName<'_>) -> Option<&Advice> {
        self.advice.get(host.name).filter(|advice| Some(advice.validity) == host.validity())
    }

    /// Records the renewal window of a certificate, or that the server has sent none.
    pub(super) fn set_window(
        &mut self,
        now: u64,
        name: &str,
        validity: Validity,
        window: Option<RenewalWindow>,
    ) {
        self.is_fetching = false;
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

    /// Ends the backoff of a name, unless that has happened too often. Returns whether it did.
    pub(super) fn skip_backoff(&mut self, now: u64, name: &str) -> bool {
        self.skipped.retain(|(time, _)| time + 3600 > now);
        let is_allowed = self.skipped.iter().filter(|(_, other)| other == name).count() < MAX_EARLY_ORDERS;
        if is_allowed {
            self.skipped.push((now, name.to_owned()));
            let pause = self.pauses.entry(name.to_owned()).or_default();
            pause.until = now;
            pause.is_skipped = true;
        }
        is_allowed
    }

    /// Records the end of an attempt. Returns the earliest time of the name's next one.
    pub(super) fn finish(&mut self, now: u64, name: &str, report: Report) -> u64 {
        let Report { outcome, retry_at, .. } = report;
        let lane = self.running.remove(validated_name(name)).unwrap_or(Lane::New);
        self.count_orders(now, name, report);

        let pause = self.pauses.entry(name.to_owned()).or_default();
        match outcome {
            // The name isn't due again before its new certificate is loaded.
            Outcome::Issued => *pause = NextAttempt { until: now + LOAD_TIME, ..NextAttempt::default() },
            Outcome::Deferred => pause.until = now + LOCK_PAUSE,
            Outcome::Refused => pause.postpone(now, REFUSAL_PAUSE, MAX_PAUSE, retry_at),
            Outcome::Unsupported => pause.postpone(now, MAX_PAUSE, MAX_PAUSE, None),
            Outcome::Limited => pause.postpone(now, LIMIT_PAUSE, MAX_PAUSE, retry_at),
            Outcome::Unclear | Outcome::Busy | Outcome::AccountBlocked => {
                pause.postpone(now, UNCLEAR_PAUSE, MAX_PAUSE, retry_at);
            }
            Outcome::ServerFailed => {}
        }

        match outcome {
            Outcome::Issued => self.unclear_failures.clear(),
            Outcome::Limited | Outcome::Unclear if !lane.is_retry() => self.unclear_failures.push(now),
            _ => {}
        }

        match outcome {
            Outcome::AccountBlocked | Outcome::ServerFailed => self.pause_server(now, retry_at),
            // A name that always gets 503 pauses the others only once, and briefly.
            Outcome::Busy if !lane.is_retry() => self.pause_server(now, None),
            Outcome::Busy | Outcome::Deferred => {}
            _ if self.server_pause.until <= now => self.server_pause = NextAttempt::default(),
            // An order from before the pause doesn't end it.
            _ => {}
        }

        self.pause_of(name).until.max(self.server_pause.until)
    }

    /// Corrects the count of an attempt's orders, which was one at its start.
    fn count_orders(&mut self, now: u64, name: &str, report: Report) {
        let Some(index) = self.orders.iter().rposition(|order| order.name == name) else { return };
        if report.orders == 0 {
            self.orders.remove(index);
            return;
        }
        let first = &mut self.orders[index];
        if report.outcome == Outcome::Issued && first.lane.is_retry() {
            first.lane = Lane::New;
        }
        let further = CountedOrder { time: now, ..first.clone() };
        self.orders.extend(std::iter::repeat_n(further, report.orders - 1));
    }

    /// Pauses all orders. Attempts that fail together count as one failure.
    fn pause_server(&mut self, now: u64, retry_at: Option<u64>) {
        if self.server_pause.until <= now {
            self.server_pause.postpone(now, FIRST_SERVER_PAUSE, MAX_SERVER_PAUSE, retry_at);
        } else if let Some(time) = retry_at {
            self.server_pause.until = self.server_pause.until.max(time.min(now + MAX_RETRY_AFTER));
        }
    }
}

#[cfg(test)]
mod tests;
