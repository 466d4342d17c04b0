//! Limits the rate of HTTP requests of each client. Requests beyond it get 429.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::{Mutex, PoisonError};
use std::time::{Duration, Instant};

use http::StatusCode;
use http::header::RETRY_AFTER;
use model::flags::{BadFlag, invalid_flag};
use model::time::format_duration;
use security::access::Rights;

use crate::metrics::rate;
use crate::responses::{ErrorResponse, text};

model::flags! {
    /// The rate limit of HTTP clients.
    pub struct RateLimitFlags {
        /// Maximum number of HTTP requests of each client as N/duration, such as 600/1mins; further ones get 429. A
        /// client is a principal, or an IP address if it is unauthenticated. Default: no limit.
        http_rate_limit: Option<String>,
        /// Maximum number of HTTP requests of each user without a cluster-wide role, such as a team member, as
        /// N/duration or off; further ones get 429. Reading task logs doesn't count.
        restricted_rate_limit: String = "off",
    }
}

/// Maximum number of clients that are told apart. Further ones share one limit.
const MAX_CLIENTS: usize = 100_000;
/// Interval at which clients are forgotten that have their whole limit again.
const PRUNE_INTERVAL: Duration = Duration::from_secs(10);
/// Longest duration of a rate.
const MAX_PERIOD: Duration = Duration::from_secs(86_400);

/// A number of requests in a time. They may all come at once.
pub type Rate = (u32, Duration);

/// The request rates that a server allows. By default there are no limits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RateLimits {
    /// For every client.
    pub all: Option<Rate>,
    /// For users without a cluster-wide role.
    pub restricted: Option<Rate>,
}

impl RateLimits {
    pub fn from_flags(flags: &RateLimitFlags) -> Result<RateLimits, BadFlag> {
        let RateLimitFlags { http_rate_limit: all, restricted_rate_limit: restricted } = flags;
        Ok(RateLimits {
            all: parse_rate(all.name(), all.non_empty().unwrap_or("off"))?,
            restricted: parse_rate(restricted.name(), restricted.non_empty())?,
        })
    }
}

/// Parses the value of a flag: a rate, or `off`.
pub(crate) fn parse_rate(flag: &'static str, text: &str) -> Result<Option<Rate>, BadFlag> {
    if text.trim().eq_ignore_ascii_case("off") {
        return Ok(None);
    }
    let why = "expected N/duration such as 600/1mins, with at most one day, or off";
    let parsed = rate(text.trim()).ok().filter(|(_, period)| *period <= MAX_PERIOD);
    parsed.map(Some).ok_or_else(|| invalid_flag(flag, text, why))
}

/// A token bucket, as the time at which it is full again.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Bucket(Option<Instant>);

impl Bucket {
    /// Takes one token. The error is the time until there is one.
    pub(crate) fn take(&mut self, now: Instant, (count, period): Rate) -> Result<(), Duration> {
        // Each token delays the refill by `period / count`. The bucket is empty when that is over a period ahead.
        let full_at = self.0.map_or(now, |full_at| full_at.max(now)) + period / count;
        let wait = (full_at - now).saturating_sub(period);
        if !wait.is_zero() {
            return Err(wait);
        }
        self.0 = Some(full_at);
        Ok(())
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Client {
    Principal(String),
    Address(IpAddr),
    /// All clients beyond [`MAX_CLIENTS`].
    Others,
}

/// The limits of a server's clients. By default there are none.
#[derive(Debug, Default)]
pub struct ClientLimits {
    rates: RateLimits,
    all: Buckets,
    restricted: Buckets,
}

/// A token bucket for each client.
#[derive(Debug, Default)]
pub(crate) struct Buckets {
    clients: Mutex<Clients>,
}

#[derive(Debug, Default)]
struct Clients {
    buckets: HashMap<Client, Bucket>,
    pruned: Option<Instant>,
}

impl ClientLimits {
    pub fn new(rates: RateLimits) -> ClientLimits {
        ClientLimits { rates, ..ClientLimits::default() }
    }

    /// Counts a request of a principal, or else of an address.
    ///
    /// # Errors
    /// 429 with `Retry-After`.
    pub fn admit(&self, principal: Option<&str>, address: IpAddr) -> Result<(), ErrorResponse> {
        let Some(rate) = self.rates.all else { return Ok(()) };
        Ok(self.all.admit(Client::new(principal, address), "http_rate_limit", rate)?)
    }

    /// Counts a request if its client is a user without a cluster-wide role. Unauthenticated clients aren't counted,
    /// because many may share the address of a gateway.
    ///
    /// # Errors
    /// 429 with `Retry-After`.
    pub fn admit_restricted(&self, rights: impl Fn() -> Rights) -> Result<(), ErrorResponse> {
        // The user's daily share of the audit log applies even without a rate limit.
        crate::audit::admit_change(&rights)?;
        let Some(rate) = self.rates.restricted else { return Ok(()) };
        let rights = rights();
        let Some(name) = &rights.subject().name else { return Ok(()) };
        if !is_restricted(&rights) {
            return Ok(());
        }
        Ok(self.restricted.admit(Client::Principal(name.clone()), "restricted_rate_limit", rate)?)
    }
}

/// Whether a client is neither a server nor has any role for the whole cluster.
pub(crate) fn is_restricted(rights: &Rights) -> bool {
    !rights.subject().is_server() && !rights.roles().iter().any(|(_, path)| path.is_root())
}

impl Client {
    pub(crate) fn new(principal: Option<&str>, address: IpAddr) -> Client {
        principal.map_or(Client::Address(address.to_canonical()), |name| Client::Principal(name.to_owned()))
    }
}

/// A request beyond a limit.
pub(crate) struct LimitExceeded {
    pub(crate) message: String,
    pub(crate) retry_after_seconds: u64,
}

impl From<LimitExceeded> for ErrorResponse {
    fn from(exceeded: LimitExceeded) -> ErrorResponse {
        let mut response = text(StatusCode::TOO_MANY_REQUESTS, &exceeded.message);
        response.headers_mut().insert(RETRY_AFTER, exceeded.retry_after_seconds.into());
        response.into()
    }
}

impl Buckets {
    /// Counts a request against the rate that `flag` has set.
    pub(crate) fn admit(&self, client: Client, flag: &str, rate: Rate) -> Result<(), LimitExceeded> {
        let Err(wait) = self.take(Instant::now(), client.clone(), rate) else { return Ok(()) };
        let name = match client {
            Client::Principal(name) => format!("'{name}'"),
            Client::Address(address) => address.to_string(),
            Client::Others => "other clients".to_owned(),
        };
        let seconds = wait.as_secs() + 1;
        let allowed = format!("{} in {}", rate.0, format_duration(rate.1));
        let message =
            format!("Too many requests from {name}: --{flag} allows {allowed}. Try again in {seconds} s");
        Err(LimitExceeded { message, retry_after_seconds: seconds })
    }

    /// Takes a token from the client's bucket. The error is the time until there is one.
    fn take(&self, now: Instant, client: Client, rate: Rate) -> Result<(), Duration> {
        // No code panics while the table is locked.
        let mut clients = self.clients.lock().unwrap_or_else(PoisonError::into_inner);
        // A full bucket is the same as none, so those are dropped from time to time.
        if clients.pruned.is_none_or(|pruned| now >= pruned + PRUNE_INTERVAL) {
            clients.buckets.retain(|_, bucket| bucket.0 > Some(now));
            clients.pruned = Some(now);
        }
        let is_told_apart = clients.buckets.len() < MAX_CLIENTS
            || matches!(client, Client::Principal(_))
            || clients.buckets.contains_key(&client);
        let key = if is_told_apart { client } else { Client::Others };
        clients.buckets.entry(key).or_default().take(now, rate)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    #[test]
    fn rate_limit_allows_a_burst_and_refills_evenly() {
        let (limits, start) = (Buckets::default(), Instant::now());
        let take = |at: u32| limits.take(start + SECOND * at, Client::Others, (3, 6 * SECOND));
        assert_eq!([0, 0, 0, 0, 1].map(take), [Ok(()), Ok(()), Ok(()), Err(2 * SECOND), Err(SECOND)]);
        assert_eq!([2, 2].map(take), [Ok(()), Err(2 * SECOND)]);
        assert_eq!([100, 100, 100, 100].map(|at| take(at).is_ok()), [true, true, true, false]);
        limits.take(start + 200 * SECOND, Client::Principal("anna".to_owned()), (1, SECOND)).unwrap();
        assert_eq!(limits.clients.lock().unwrap().buckets.len(), 1);
    }

    #[test]
    fn principals_and_addresses_have_their_own_limits() {
        let mut flags = RateLimitFlags::default();
        flags.http_rate_limit.set("1/1hrs");
        let limits = ClientLimits::new(RateLimits::from_flags(&flags).unwrap());
        let status = |(principal, last): (Option<&str>, u8)| {
            limits
                .admit(principal, [10, 0, 0, last].into())
                .map_or_else(|error| error.status().as_u16(), |()| 200)
        };
        let requests =
            [(None, 1), (None, 1), (None, 2), (Some("anna"), 1), (Some("anna"), 3), (Some("ben"), 3)];
        assert_eq!(requests.map(status), [200, 429, 200, 200, 429, 200]);
        for bad in ["100", "0/1secs", "1/0secs", "1/2weeks"] {
            flags.http_rate_limit.set(bad);
            assert!(RateLimits::from_flags(&flags).is_err(), "{bad}");
        }
    }
}
