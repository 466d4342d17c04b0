//! Connects the logic to the service.

use coordination::RecordChange as StoreChange;
use model::{Instant, Moment};
use scheduling::{LaunchInfo, SchedulerLogic, records};

use crate::logic::{
    Accepted, CheckEvent, Effect, Event, Launch, Notice, RecordChange, Request, RequestError, State,
    StoredState, View,
};
use crate::messages;

impl SchedulerLogic for State {
    type Stored = StoredState;
    type Request = Request;
    type Check = CheckEvent;
    type Launch = Launch;
    type Record = RecordChange;
    type Answer = Result<Accepted, RequestError>;
    type Notice = Notice;
    type View = View;

    fn apply(&mut self, now: Moment, event: Event, out: &mut Vec<Effect>) {
        State::apply(self, now, event, out);
    }

    fn reconcile(&mut self, now: Moment, out: &mut Vec<Effect>) {
        self.reconcile_dirty(now, out);
    }

    fn next_wakeup(&self) -> Option<Instant> {
        State::next_wakeup(self)
    }

    fn view(&self) -> View {
        State::view(self)
    }

    fn launch_info(launch: &Launch) -> LaunchInfo {
        messages::launch_info(launch)
    }
}

impl From<RecordChange> for StoreChange {
    fn from(change: RecordChange) -> StoreChange {
        records::change(change.key(), change.content())
    }
}

#[cfg(test)]
mod tests {
    use background::JoinSet;
    use coordination::{FencedStore, Lease, MemoryStore};
    use model::{FrameworkId, TaskId, Timestamp};
    use scheduling::{EventLoop, Input, MAX_WAITING_BATCHES, Outbox, Outgoing, TermEnd};
    use tokio::sync::mpsc::error::TrySendError;
    use tokio::sync::{mpsc, oneshot};
    use wire::v1::scheduler::call;

    use super::*;
    use crate::logic::{PathId, Settings, Version};

    /// An event loop that runs until the set is dropped.
    fn start(outbox: mpsc::Sender<Vec<Outgoing<State>>>) -> (mpsc::Sender<Input<State>>, JoinSet<TermEnd>) {
        let state = State::new(Settings::default(), 1);
        let (event_loop, _) = EventLoop::new(state, Vec::new(), outbox);
        let (inputs, arriving) = mpsc::channel(1);
        let mut running = JoinSet::new();
        running.spawn(event_loop.run(arriving));
        (inputs, running)
    }

    #[tokio::test]
    async fn pending_requests_are_answered_before_leadership_ends() {
        let (outbox, mut effects) = mpsc::channel(MAX_WAITING_BATCHES);
        let (inputs, _running) = start(outbox);
        let (reply, _answer) = oneshot::channel();
        let request = Request::ResetDelay(PathId::new("/web"));
        inputs.send(Input::Request(Box::new(request), reply)).await.unwrap();
        inputs.send(Input::Abdicate).await.unwrap();
        let mut all = Vec::new();
        while !matches!(all.last(), Some(Outgoing::EndOfTerm)) {
            all.extend(effects.recv().await.unwrap());
        }
        assert!(all.iter().any(|outgoing| matches!(outgoing, Outgoing::Answer(..))), "{} others", all.len());
        inputs.closed().await;
    }

    #[tokio::test]
    async fn a_slow_disk_blocks_the_senders_of_events() {
        let (outbox, _effects) = mpsc::channel(MAX_WAITING_BATCHES);
        let (inputs, _running) = start(outbox);
        let mut waits_for_long = 0;
        for _ in 0..10 * MAX_WAITING_BATCHES {
            // Each one has effects, and the test doesn't execute them.
            let session = Event::Subscribed(FrameworkId::new("F"));
            waits_for_long = match inputs.try_send(Input::Event(session)) {
                Ok(()) => 0,
                Err(TrySendError::Full(_)) => waits_for_long + 1,
                Err(TrySendError::Closed(_)) => panic!("the loop has ended"),
            };
            tokio::task::yield_now().await;
        }
        assert!(waits_for_long > MAX_WAITING_BATCHES, "only {waits_for_long}");
    }

    fn kill(task: &str) -> Outgoing<State> {
        Outgoing::Master(Effect::Kill { task: TaskId::new(task), agent: None, grace: None })
    }

    fn record() -> Outgoing<State> {
        Outgoing::Record(RecordChange::Framework(FrameworkId::new("F")))
    }

    fn outbox(store: Box<dyn FencedStore>) -> (Outbox<State>, mpsc::UnboundedReceiver<Effect>) {
        let (master, sent) = mpsc::unbounded_channel();
        (Outbox { store, lease: Lease::endless(), master, publish: Box::new(drop) }, sent)
    }

    #[tokio::test]
    async fn calls_and_responses_are_sent_in_order_after_records_are_stored() {
        let mut store = MemoryStore::default();
        store.lead(1).await.unwrap();
        let mut seen = store.share();
        let (mut outbox, mut sent) = outbox(Box::new(store));
        let (reply, answer) = oneshot::channel();
        let accepted = Accepted { deployment: None, version: Version::default() };
        let batch = vec![
            kill("a"),
            record(),
            kill("b"),
            Outgoing::Answer(reply, Ok(accepted)),
            Outgoing::Master(Effect::Revive),
        ];
        outbox.execute(batch).await.unwrap();
        let mut kinds = Vec::new();
        while let Ok(effect) = sent.try_recv() {
            kinds.extend(State::prepare(effect, Timestamp::ZERO).call.map(|call| call.r#type()));
        }
        assert_eq!(kinds, [call::Type::Kill, call::Type::Kill, call::Type::Revive]);
        assert!(answer.await.unwrap().is_ok());
        assert!(seen.read().await.unwrap().unwrap().records.contains_key("framework"));
    }

    #[tokio::test]
    async fn nothing_is_sent_after_a_failed_write() {
        let mut store = MemoryStore::default();
        store.lead(1).await.unwrap();
        let mut next = store.share();
        let (mut outbox, mut sent) = outbox(Box::new(store));
        next.lead(1).await.unwrap();
        let end = outbox.execute(vec![kill("a"), record(), kill("b")]).await.unwrap_err();
        assert!(matches!(end, TermEnd::Lost(_)), "{end:?}");
        let left = sent.try_recv().unwrap();
        assert!(matches!(&left, Effect::Kill { task, .. } if task.as_str() == "a"), "{left:?}");
        assert!(sent.try_recv().is_err());
        outbox.lease.end();
        assert!(outbox.execute(vec![kill("c")]).await.is_err() && sent.try_recv().is_err());
    }
}
