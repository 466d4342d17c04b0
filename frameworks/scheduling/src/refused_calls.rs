//! Retries calls about offers that the master refused. Otherwise apps and jobs could wait forever for offers: because
//! they were never requested, or because the master still counts them as outstanding. The effect of other calls shows
//! in the states of tasks.

use std::collections::VecDeque;
use std::future::pending;
use std::time::Duration;

use sdk::client::ClientError;
use sdk::launch;
use sdk::scheduler::SchedulerEvent;
use tokio::time::Instant;
use wire::v1::scheduler::{Call, call};

/// Time between a refusal and the retry.
const RETRY_DELAY: Duration = Duration::from_secs(2);

/// The calls to retry with their times, the next one first.
#[derive(Default)]
pub(crate) struct RefusedCalls(VecDeque<(Instant, Call)>);

impl RefusedCalls {
    /// Adds a refused call. A call without a response isn't retried: the session is restarted, and with it all offers.
    pub(crate) fn add_refused(&mut self, event: &SchedulerEvent) {
        if let SchedulerEvent::Refused { call, error: ClientError::Refused { .. } } = event {
            self.0.extend(next_try(call).map(|call| (Instant::now() + RETRY_DELAY, call)));
        }
    }

    /// Waits until a retry is due.
    pub(crate) async fn next(&mut self) -> Option<Call> {
        match self.0.front() {
            Some((when, _)) => tokio::time::sleep_until(*when).await,
            None => pending().await,
        }
        self.0.pop_front().map(|(_, call)| call)
    }
}

/// The call to make after a refusal, if any.
fn next_try(call: &Call) -> Option<Call> {
    match call.r#type() {
        call::Type::Revive | call::Type::Decline | call::Type::UpdateFramework => Some(call.clone()),
        // The logic soon notices that the tasks don't run. The offers still belong to this framework, so they are
        // declined.
        call::Type::Accept => Some(launch::decline(call.accept.as_ref()?.offer_ids.clone(), Duration::ZERO)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use coordination::HostPort;
    use http::StatusCode;
    use wire::v1::{Offer, OfferId};

    use super::*;

    fn refused(call: Call) -> SchedulerEvent {
        let error = ClientError::Refused {
            from: HostPort { host: "m1".to_owned(), port: 5050 },
            status: StatusCode::SERVICE_UNAVAILABLE,
            message: String::new(),
        };
        SchedulerEvent::Refused { call: Box::new(call), error }
    }

    #[tokio::test]
    async fn rejected_offer_calls_are_retried_in_order() {
        let offer = Offer { id: OfferId { value: "O1".to_owned() }, ..Offer::default() };
        let decline = launch::decline(vec![offer.id.clone()], Duration::ZERO);
        let revive = launch::call_of_type(call::Type::Revive);
        let mut again = RefusedCalls::default();
        for call in [launch::accept(&offer, Vec::new()), launch::reconcile(Vec::new()), revive.clone()] {
            again.add_refused(&refused(call));
        }
        let start = Instant::now();
        assert_eq!([again.next().await, again.next().await], [Some(decline), Some(revive)]);
        assert!(
            start.elapsed() + Duration::from_millis(500) > RETRY_DELAY,
            "a master that refuses gets some time"
        );
        assert!(again.0.is_empty());
    }
}
