//! Checks that a view built from events, as DNS and the gateway have it, equals one built from a fresh snapshot. It
//! uses the master's real messages and the real logic of `discovery`.

use discovery::logic::{Event, State as Tables};
use discovery::{Directory, Task, messages};
use master::endpoint_stream;
use master::logic::{OperatorEvent, State};
use model::Instant;

/// The view of a subscriber, once it has subscribed.
#[derive(Debug, Default)]
pub struct EndpointChecker(Option<Tables>);

impl EndpointChecker {
    pub fn apply(&mut self, event: &OperatorEvent, state: &State) {
        if matches!(event, OperatorEvent::Subscribed) {
            self.0 = Some(from_snapshot(state));
        } else if let Some(tables) = &mut self.0
            && let Some(event) = endpoint_stream::message(event).as_ref().and_then(messages::event)
        {
            tables.step(Instant::ZERO, event);
        }
    }

    /// Compares with a fresh snapshot. The error names the first difference.
    pub fn check_state(&self, state: &State) -> Result<(), String> {
        let Some(tables) = &self.0 else { return Ok(()) };
        let fresh = from_snapshot(state);
        let views: [&Directory; 2] = [tables.directory(), fresh.directory()];
        compare(views.map(Directory::agents))?;
        compare(views.map(Directory::frameworks))?;
        compare(views.map(|view| view.tasks().map(|(key, _)| key)))?;

        for ((key, built), (_, fresh)) in views[0].tasks().zip(views[1].tasks()) {
            if built != fresh && *built != corrected(fresh, built) {
                return Err(format!("for {key:?} events give {built:?}, a snapshot {fresh:?}"));
            }
        }
        Ok(())
    }
}

/// A snapshot's task as a subscriber takes it: one that it knows wasn't ready doesn't become so by a new leader's assumption.
fn corrected(fresh: &Task, known: &Task) -> Task {
    let mut task = fresh.clone();
    if let (Some(endpoint), Some(former)) = (&mut task.published, known.published)
        && endpoint.is_assumed
    {
        endpoint.status = endpoint.status.assumed_after(former.status);
    }
    task
}

fn from_snapshot(state: &State) -> Tables {
    let first = endpoint_stream::snapshot(state).and_then(|event| event.subscribed?.get_state);
    let snapshot = messages::snapshot(&first.expect("a subscription begins with the state"));
    let mut tables = Tables::default();
    let leader = ([10, 0, 0, 1], 5050).into();
    tables.step(Instant::ZERO, Event::Subscribed { leader, state: Box::new(snapshot) });
    tables
}

fn compare<T: PartialEq + std::fmt::Debug>(
    [mut built, mut fresh]: [impl Iterator<Item = T>; 2],
) -> Result<(), String> {
    loop {
        match (built.next(), fresh.next()) {
            (None, None) => return Ok(()),
            (built, fresh) if built != fresh => {
                return Err(format!("events give {built:?}, a snapshot {fresh:?}"));
            }
            _ => {}
        }
    }
}
