//! Monitors the connection to the master, and describes its problems for operators.
//!
//! The master sends a heartbeat every 15 seconds, and the session ends only after five missing ones. So the master is
//! also polled in between: a network that drops everything is noticed within seconds.

use std::time::Duration;

use coordination::Leader;
use model::{Moment, Timestamp};
use sdk::http::{HttpClient, HttpRequest};
use sdk::scheduler::error_chain;
use serving::clock;
use tokio::sync::watch;

use crate::TermEnd;

/// Interval between requests to the master.
const CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// Timeout of such a request.
const CHECK_TIMEOUT: Duration = Duration::from_secs(3);
/// A change of the leading master may take this long before it is reported as a problem.
const FAILOVER_TIME: Duration = Duration::from_secs(2);

/// State of the connection to the master. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct MasterConnection {
    state: watch::Sender<ConnectionState>,
}

#[derive(Debug)]
struct ConnectionState {
    is_subscribed: bool,
    /// When the master last answered, or when the term began.
    last_answer: Moment,
    /// The error, if it doesn't answer now.
    cause: Option<String>,
}

impl MasterConnection {
    /// The state before the first session.
    pub(crate) fn new() -> MasterConnection {
        let cause = Some("no leading master is known".to_owned());
        let state = ConnectionState { is_subscribed: false, last_answer: clock::now(), cause };
        MasterConnection { state: watch::Sender::new(state) }
    }

    pub(crate) fn on_subscribed(&self) {
        let last_answer = clock::now();
        self.state.send_replace(ConnectionState { is_subscribed: true, last_answer, cause: None });
    }

    /// The session is lost, or couldn't be started.
    pub(crate) fn on_lost(&self, cause: &str) {
        self.state.send_modify(|state| {
            (state.is_subscribed, state.cause) = (false, Some(cause.to_owned()));
        });
    }

    /// Describes the start and the cause of an outage; `None` while connected.
    pub(crate) fn problem(&self) -> Option<String> {
        let state = self.state.borrow();
        let cause = state.cause.as_ref()?;
        let since = state.last_answer;
        (clock::now().since(since) > FAILOVER_TIME).then(|| problem_text(since.wall, cause))
    }

    /// Polls the master of the session, forever.
    pub(crate) async fn check(
        self,
        client: HttpClient,
        mut leader: watch::Receiver<Option<Leader>>,
    ) -> TermEnd {
        // If ZooKeeper can't be reached, the session with the last known leader continues.
        let mut master = None;
        loop {
            tokio::time::sleep(CHECK_INTERVAL).await;
            master = leader.borrow_and_update().as_ref().map(|leader| leader.address.clone()).or(master);
            let Some(address) = &master else { continue };
            if !self.state.borrow().is_subscribed {
                continue;
            }
            let request = HttpRequest { timeout: CHECK_TIMEOUT, ..HttpRequest::get("/health") };
            // Any response counts, even a 401.
            let cause = client.send_request(address, &request).await.err().map(|error| error_chain(&error));
            self.on_check(cause);
        }
    }

    /// Records the result of a poll: `cause` is its error, `None` if the master answered.
    fn on_check(&self, cause: Option<String>) {
        let now = clock::now();
        self.state.send_if_modified(|state| {
            // If the session has ended meanwhile, its error is the better one.
            if !state.is_subscribed {
                return false;
            }
            match &cause {
                None => state.last_answer = now,
                Some(cause) if state.cause.is_none() => tracing::warn!(cause, "the master doesn't answer"),
                Some(_) => {}
            }
            state.cause = cause;
            true
        });
    }
}

fn problem_text(since: Timestamp, cause: &str) -> String {
    format!("no connection to the master since {since}: {cause}")
}

#[cfg(test)]
mod tests {

    use super::*;

    fn connection() -> MasterConnection {
        MasterConnection::new()
    }

    /// Pretends that the last response arrived this long ago.
    fn age(connection: &MasterConnection, seconds: u64) {
        let now = clock::now();
        let then = Moment { instant: now.instant - Duration::from_secs(seconds), ..now };
        connection.state.send_modify(|state| state.last_answer = then);
    }

    #[test]
    fn lost_connection_is_reported_after_a_few_seconds() {
        let connection = connection();
        assert_eq!(connection.problem(), None, "it is being made");
        age(&connection, 5);
        assert!(connection.problem().unwrap().ends_with("no leading master is known"));
        connection.on_subscribed();
        age(&connection, 5);
        assert_eq!(connection.problem(), None);
        connection.on_lost("connection refused");
        connection.on_check(None);
        assert!(connection.problem().unwrap().ends_with("Z: connection refused"));
    }

    #[test]
    fn unresponsive_master_is_reported_while_the_session_is_open() {
        let connection = connection();
        connection.on_subscribed();
        age(&connection, 5);
        connection.on_check(Some("no answer within 3 s".to_owned()));
        assert!(connection.problem().unwrap().ends_with("no answer within 3 s"));
        connection.on_check(None);
        assert_eq!(connection.problem(), None);
    }

    #[test]
    fn outage_message_includes_time_and_cause() {
        let text = problem_text(Timestamp::from_micros(1_498_235_975_297_000), "it is gone");
        assert_eq!(text, "no connection to the master since 2017-06-23T16:39:35Z: it is gone");
    }
}
