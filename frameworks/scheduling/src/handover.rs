//! A leader that is cut off from the master hands over to a standby.
//!
//! Marathon: a leader abdicates whenever it loses the master. But an election interrupts the API and its event streams,
//! and is useless if no process reaches the master. So a leader without a connection first asks its standbys, with a
//! header on `/ping`.

use std::sync::Arc;
use std::time::Duration;

use axum::extract::{Request, State};
use axum::middleware::Next;
use axum::response::Response;
use coordination::{Leader, Session};
use http::{HeaderName, HeaderValue};
use model::Instant;
use sdk::http::HttpRequest;
use serving::clock;
use tokio::sync::{Notify, watch};

use crate::MasterClient;

/// In a request, asks whether the process reaches the master. The response has `true` or `false`.
const REACHES_MASTER: HeaderName = HeaderName::from_static("x-tepui-reaches-master");
/// Pause between two probes of the master, and between two surveys of the standbys.
const INTERVAL: Duration = Duration::from_secs(1);
const MASTER_TIMEOUT: Duration = Duration::from_secs(2);
/// Leaves a standby the time for its pause and its probe.
const STANDBY_TIMEOUT: Duration = Duration::from_secs(5);
/// How long after a session's timeout ZooKeeper may still list its candidate.
const EXPIRY_MARGIN: Duration = Duration::from_secs(5);

/// What a standby has answered.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
enum Standby {
    ReachesMaster,
    /// It doesn't reach the master either, or can't tell.
    NoBetter,
    /// It keeps its ZooKeeper session, so the leader is probably the one that is isolated.
    Unreachable,
}

/// Decides when to hand over.
#[derive(Debug)]
struct HandoverRule {
    /// Longer than a session, because a standby that has died with the master's host is a candidate for that long.
    delay: Duration,
    /// Since when each survey has found a standby that may do better.
    since: Option<Instant>,
}

impl HandoverRule {
    fn new(session_timeout: Duration) -> HandoverRule {
        HandoverRule { delay: session_timeout.saturating_add(EXPIRY_MARGIN), since: None }
    }

    /// Records a survey, and returns whether to hand over. A leader that reaches the master surveys nobody.
    fn observe(&mut self, now: Instant, standbys: &[Standby]) -> bool {
        if standbys.iter().all(|standby| *standby == Standby::NoBetter) {
            self.since = None;
            return false;
        }

        now.since(*self.since.get_or_insert(now)) >= self.delay
    }
}

/// The leader's side.
pub(crate) struct Handover {
    pub master: MasterClient,
    pub own_address: Leader,
    pub session_timeout: Duration,
}

impl Handover {
    /// Returns when another candidate of this session's election should lead.
    pub(crate) async fn wait_until_due(&self, session: &Session, is_connected: &(dyn Fn() -> bool + Sync)) {
        let mut rule = HandoverRule::new(self.session_timeout);
        loop {
            tokio::time::sleep(INTERVAL).await;
            // The master may be back while the subscription still waits for its next attempt.
            let is_cut_off = !is_connected() && !reaches(&self.master).await;
            let standbys = if is_cut_off { self.survey(session).await } else { Vec::new() };
            if rule.observe(clock::now().instant, &standbys) {
                return;
            }
        }
    }

    async fn survey(&self, session: &Session) -> Vec<Standby> {
        // If ZooKeeper stays unavailable, the lease ends the term.
        let Ok(candidates) = session.candidate_addresses().await else { return Vec::new() };
        let request = HttpRequest {
            headers: vec![(REACHES_MASTER, HeaderValue::from_static("?"))],
            timeout: STANDBY_TIMEOUT,
            ..HttpRequest::get("/ping")
        };

        let mut standbys = Vec::new();
        for Leader { address, .. } in candidates {
            if address == self.own_address.address {
                continue;
            }
            // This leaves out the credentials for the master.
            standbys.push(match self.master.client.forward(&address, &request).await {
                Ok(response) if response.headers.get(REACHES_MASTER).is_some_and(|value| value == "true") => {
                    Standby::ReachesMaster
                }
                Ok(_) => Standby::NoBetter,
                Err(_) => Standby::Unreachable,
            });
        }
        standbys
    }
}

/// Whether a leading master answers. Mesos: at this path other masters redirect to it or answer 503, unlike at `/health`.
async fn reaches(master: &MasterClient) -> bool {
    let response = master.send(HttpRequest::get("/api/v1/scheduler"), MASTER_TIMEOUT).await;
    response.is_ok_and(|response| !response.status.is_server_error())
}

/// The standby's side. Anybody may ask, so all requests share one probe per interval.
#[derive(Default)]
pub(crate) struct MasterProbe {
    requested: Notify,
    result: watch::Sender<bool>,
}

impl MasterProbe {
    /// Probes the master whenever somebody has asked, forever.
    pub(crate) async fn run(self: Arc<Self>, master: MasterClient) {
        loop {
            self.requested.notified().await;
            self.result.send_replace(reaches(&master).await);
            tokio::time::sleep(INTERVAL).await;
        }
    }

    async fn next_result(&self) -> bool {
        let mut result = self.result.subscribe();
        self.requested.notify_one();
        let has_result = result.changed().await.is_ok();
        has_result && *result.borrow()
    }
}

/// Middleware that answers a leader's survey.
pub(crate) async fn answer_survey(
    State(probe): State<Arc<MasterProbe>>,
    request: Request,
    next: Next,
) -> Response {
    let is_survey = request.uri().path() == "/ping" && request.headers().contains_key(REACHES_MASTER);
    let mut response = next.run(request).await;
    if is_survey {
        let answer = if probe.next_result().await { "true" } else { "false" };
        response.headers_mut().insert(REACHES_MASTER, HeaderValue::from_static(answer));
    }
    response
}

#[cfg(test)]
mod tests {
    use super::Standby::{NoBetter, ReachesMaster, Unreachable};
    use super::*;

    /// The second of the handover, if each survey has the same result for so many seconds.
    fn handover(phases: &[(&[Standby], usize)]) -> Option<i64> {
        let mut rule = HandoverRule::new(Duration::from_secs(10));
        let surveys = phases.iter().flat_map(|(standbys, seconds)| std::iter::repeat_n(*standbys, *seconds));
        surveys
            .zip(0_i64..)
            .find(|(standbys, second)| rule.observe(Instant::from_micros(second * 1_000_000), standbys))
            .map(|(_, second)| second)
    }

    #[test]
    fn cut_off_leader_hands_over_if_any_standby_may_do_better() {
        assert_eq!(handover(&[(&[NoBetter, ReachesMaster], 100)]), Some(15));
        assert_eq!(handover(&[(&[Unreachable], 100)]), Some(15));
        assert_eq!(handover(&[(&[NoBetter], 50), (&[ReachesMaster], 100)]), Some(65));
    }

    #[test]
    fn leader_stays_if_it_is_alone_or_the_master_is_down_for_all() {
        assert_eq!(handover(&[(&[], 100)]), None);
        assert_eq!(handover(&[(&[NoBetter, NoBetter], 100), (&[ReachesMaster], 2), (&[], 100)]), None);
    }

    #[test]
    fn leader_stays_when_standbys_die_with_the_masters_hosts() {
        let failover: (&[Standby], usize) = (&[Unreachable, NoBetter], 13);
        assert_eq!(handover(&[failover, (&[], 1), failover, (&[NoBetter], 100)]), None);
    }
}
