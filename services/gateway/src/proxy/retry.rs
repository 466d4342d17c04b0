//! Decides whether and where a request is repeated after a failed attempt. The rules are the same for both protocols.

use std::time::Duration;

/// Attempts at one upstream server. Many are needed only if it refuses streams for a while.
const MAX_ATTEMPTS: u32 = 20;
/// Attempts at one server after which a request gets an HTTP/2 connection of its own. If a server ends each connection
/// after a few requests, most requests of a burst would be refused on every shared one.
const MAX_SHARED_ATTEMPTS: u32 = 2;
/// The pause before another attempt at the same server grows by this, from zero.
const PAUSE_STEP: Duration = Duration::from_millis(2);
/// After this time no further upstream server is tried.
const MAX_SEARCH: Duration = Duration::from_secs(10);

/// How an attempt has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Outcome {
    /// There was no connection, so nothing was sent.
    Unreachable,
    /// The connection was closed before the request was sent, or the server has declared it unprocessed (RFC 9113, 8.7).
    Unprocessed,
    /// The connection or stream broke, and the server may have processed the request.
    Broken { was_reused: bool },
    /// The server's host is gone, and it may have processed the request.
    HostLost,
    /// The timeout has expired, or the client has broken off its request.
    Final,
}

/// The failed attempts at one upstream server.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Attempts {
    total: u32,
    broken: u32,
}

impl Attempts {
    pub(super) fn record(&mut self, outcome: Outcome) {
        self.total += 1;
        self.broken += u32::from(matches!(outcome, Outcome::Broken { .. }));
    }

    pub(super) fn is_empty(self) -> bool {
        self.total == 0
    }

    pub(super) fn may_share_connection(self) -> bool {
        self.total < MAX_SHARED_ATTEMPTS
    }
}

/// What is known after a failed attempt.
#[derive(Clone, Copy, Debug)]
pub(super) struct Situation {
    pub outcome: Outcome,
    /// Whether the request is idempotent and has no body.
    pub is_repeatable: bool,
    /// Whether the attempt has handed back the whole request, with its body.
    pub has_request: bool,
    /// Includes this attempt.
    pub attempts: Attempts,
    pub has_untried_server: bool,
    /// Time since the first attempt at any server.
    pub elapsed: Duration,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Decision {
    SameServer {
        pause: Duration,
    },
    NextServer,
    /// The request could be repeated, but no server or time is left.
    Exhausted,
    /// The request must not be repeated.
    Stop,
}

pub(super) fn decide(situation: &Situation) -> Decision {
    let Situation { outcome, is_repeatable, has_request, attempts, has_untried_server, elapsed } = *situation;
    let is_safe = match outcome {
        Outcome::Unreachable | Outcome::Unprocessed => has_request || is_repeatable,
        Outcome::Broken { .. } | Outcome::HostLost => is_repeatable,
        Outcome::Final => false,
    };
    if !is_safe {
        return Decision::Stop;
    }
    // Healthy servers close connections too, and sticky clients shouldn't move because of that.
    let stays = match outcome {
        Outcome::Unprocessed => true,
        Outcome::Broken { was_reused } => attempts.broken == 1 && (was_reused || !has_untried_server),
        Outcome::Unreachable | Outcome::HostLost | Outcome::Final => false,
    };
    if stays && attempts.total < MAX_ATTEMPTS {
        Decision::SameServer { pause: PAUSE_STEP * attempts.total.saturating_sub(1) }
    } else if has_untried_server && elapsed < MAX_SEARCH {
        Decision::NextServer
    } else {
        Decision::Exhausted
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const AT_ONCE: Decision = Decision::SameServer { pause: Duration::ZERO };
    const STALE: Outcome = Outcome::Broken { was_reused: true };
    const BROKEN: Outcome = Outcome::Broken { was_reused: false };

    /// A POST to the first of two servers, after these outcomes.
    fn post(outcomes: &[Outcome]) -> Situation {
        let mut attempts = Attempts::default();
        outcomes.iter().for_each(|outcome| attempts.record(*outcome));
        Situation {
            outcome: *outcomes.last().unwrap(),
            is_repeatable: false,
            has_request: true,
            attempts,
            has_untried_server: true,
            elapsed: Duration::ZERO,
        }
    }

    fn get(outcomes: &[Outcome]) -> Situation {
        Situation { is_repeatable: true, has_request: false, ..post(outcomes) }
    }

    fn alone(situation: Situation) -> Situation {
        Situation { has_untried_server: false, ..situation }
    }

    #[test]
    fn a_post_that_may_have_been_processed_is_never_repeated() {
        for outcome in [STALE, BROKEN, Outcome::HostLost, Outcome::Final] {
            assert_eq!(decide(&post(&[outcome])), Decision::Stop, "{outcome:?}");
            assert_eq!(decide(&alone(post(&[Outcome::Unprocessed, outcome]))), Decision::Stop, "{outcome:?}");
        }
    }

    #[test]
    fn an_unprocessed_request_is_repeated_if_its_body_is_whole() {
        assert_eq!(decide(&post(&[Outcome::Unreachable])), Decision::NextServer);
        assert_eq!(decide(&post(&[Outcome::Unprocessed])), AT_ONCE);
        assert_eq!(decide(&post(&[Outcome::Unprocessed; 2])), Decision::SameServer { pause: PAUSE_STEP });
        assert_eq!(
            decide(&Situation { has_request: false, ..post(&[Outcome::Unprocessed]) }),
            Decision::Stop
        );
    }

    #[test]
    fn a_get_stays_with_its_server_after_a_stale_connection_or_without_another_server() {
        assert_eq!(decide(&get(&[STALE])), AT_ONCE);
        assert_eq!(decide(&alone(get(&[BROKEN]))), AT_ONCE);
        for outcomes in [&[BROKEN][..], &[STALE, STALE], &[Outcome::HostLost]] {
            assert_eq!(decide(&get(outcomes)), Decision::NextServer, "{outcomes:?}");
        }
        assert_eq!(decide(&get(&[Outcome::Final])), Decision::Stop);
    }

    #[test]
    fn attempts_are_limited_by_count_and_time() {
        let refusals = [Outcome::Unprocessed; MAX_ATTEMPTS as usize];
        assert_eq!(decide(&post(&refusals)), Decision::NextServer);
        assert_eq!(decide(&alone(post(&refusals))), Decision::Exhausted);
        assert_eq!(decide(&alone(get(&[BROKEN, BROKEN]))), Decision::Exhausted);
        assert_eq!(decide(&alone(get(&[Outcome::Unreachable]))), Decision::Exhausted);
        assert_eq!(decide(&Situation { elapsed: MAX_SEARCH, ..get(&[BROKEN]) }), Decision::Exhausted);
    }
}
