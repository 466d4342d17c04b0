//! Connects the logic to the service.

use coordination::RecordChange as StoreChange;
use std::time::Duration;

use model::{Instant, Moment, Timestamp};
use scheduling::{LaunchInfo, SchedulerLogic, records};

use crate::logic::{
    Effect, Event, Launch, Notice, RecordChange, Request, RequestError, State, StoredState, Time, View,
};
use crate::messages;

impl SchedulerLogic for State {
    type Stored = StoredState;
    type Request = Request;
    type Check = ();
    type Launch = Launch;
    type Record = RecordChange;
    type Answer = Result<(), RequestError>;
    type Notice = Box<Notice>;
    type View = View;

    /// A run must not start after its window.
    const CALLS_IN_TIME: bool = true;
    const TICK_INTERVAL: Option<Duration> = Some(Duration::from_secs(1));

    fn apply(&mut self, now: Moment, event: Event, out: &mut Vec<Effect>) {
        State::apply(self, now, event, out);
    }

    fn reconcile(&mut self, now: Moment, out: &mut Vec<Effect>) {
        State::reconcile(self, now, out);
    }

    fn next_wakeup(&self) -> Option<Instant> {
        State::next_wakeup(self)
    }

    fn view(&self) -> View {
        State::view(self)
    }

    fn launch_info(launch: &Launch) -> LaunchInfo {
        messages::task_info(launch).into()
    }

    fn is_too_late(launch: &Launch, now: Timestamp) -> bool {
        launch.latest_start < Time::from(now)
    }
}

impl From<RecordChange> for StoreChange {
    fn from(change: RecordChange) -> StoreChange {
        records::change(change.key(), change.content())
    }
}
