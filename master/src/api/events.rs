//! Operator event stream: sends the current state, and then every change once and in order.
//!
//! The state may be large and the operator slow. So its record is sent in parts, all such records share a memory
//! budget, and an operator that reads nothing of it for some seconds is disconnected.

use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use background::JoinHandle;
use bytes::Bytes;
use futures_util::Stream;
use security::Caller;
use security::access::{AccessPolicy, Rights};
use serving::large_body::{BudgetPermit, LargeBody, ResponseBudget};
use serving::responses::Encoders;
use serving::server::ConnectionHandle;
use tokio::sync::watch;
use wire::media::{self, ContentType};
use wire::v1::master::Event;
use wire::v1::master::event::{
    AgentAdded, AgentRemoved, FrameworkAdded, FrameworkRemoved, FrameworkUpdated, TaskAdded, TaskUpdated,
    Type,
};
use wire::{MessageWriter, recordio};

use super::event_filter::EventFilter;
use super::index::Index;
use super::{Api, messages, state_writer};
use crate::logic::{Framework, OperatorEvent};
use crate::server_info::ServerInfo;
use crate::service::{OperatorStreamItem, SharedView, StreamReceiver};
use crate::view::{ClientView, View, Visibility};

#[derive(Debug)]
pub struct OperatorEventStream {
    items: StreamReceiver<OperatorStreamItem>,
    media: ContentType,
    about: Arc<ServerInfo>,
    encoders: Encoders,
    states: ResponseBudget,
    caller: Caller,
    connection: ConnectionHandle,
    first: InitialState,
    policy: watch::Receiver<AccessPolicy>,
    /// The client's rights when it subscribed.
    rights: Arc<Rights>,
    /// None if the client sees everything.
    filter: Option<EventFilter>,
    pub extensions: StreamExtensions,
    /// Counts the stream among the followers without credentials.
    pub follower: Option<Arc<()>>,
}

/// Extensions to Mesos' events that a subscriber can request.
#[derive(Clone, Copy, Debug, Default)]
pub struct StreamExtensions {
    /// AGENT_REMOVED for agents that are marked unreachable or gone.
    pub lost_agents: bool,
    /// Whole tasks with their endpoints, in place of Mesos' events about tasks.
    pub endpoints: bool,
}

impl StreamExtensions {
    /// Whether the subscriber gets an event.
    pub fn includes(self, event: &OperatorEvent) -> bool {
        match event {
            OperatorEvent::AgentLost(_) => self.lost_agents,
            OperatorEvent::TaskAdded(_) | OperatorEvent::TaskUpdated { .. } => !self.endpoints,
            event => self.endpoints || !event.is_for_endpoints(),
        }
    }
}

/// The encoded state, its share of the memory budget, and the filter for the events after it.
type EncodedState = (Bytes, BudgetPermit, Option<EventFilter>);

/// Progress of sending the initial state.
#[derive(Debug)]
enum InitialState {
    /// The state was sent, or is not encoded yet.
    Idle,
    /// The state is being encoded.
    Encoding(JoinHandle<Option<EncodedState>>),
    /// The state is being sent.
    Sending(LargeBody),
}

impl Drop for OperatorEventStream {
    fn drop(&mut self) {
        if let InitialState::Encoding(encoding) = &self.first {
            encoding.abort();
        }
    }
}

impl OperatorEventStream {
    /// Creates a stream in a format that the operator accepts.
    pub fn new(
        api: &Api,
        items: StreamReceiver<OperatorStreamItem>,
        media: ContentType,
        caller: Caller,
        connection: ConnectionHandle,
    ) -> OperatorEventStream {
        let mut policy = api.handle.policy().subscribe();
        let rights = Arc::new(policy.borrow_and_update().rights(caller.subject()));
        OperatorEventStream {
            items,
            media,
            about: api.about.clone(),
            encoders: api.encoders.clone(),
            states: api.states.clone(),
            caller,
            connection,
            first: InitialState::Idle,
            policy,
            rights,
            filter: None,
            extensions: StreamExtensions::default(),
            follower: None,
        }
    }

    /// Whether the client would now see other rows than when it subscribed. Then it has to subscribe again.
    fn is_outdated(&mut self) -> bool {
        if !self.policy.has_changed().unwrap_or_default() {
            return false;
        }
        let current_rights = self.policy.borrow_and_update().rights(self.caller.subject());
        let sees_same_rows = current_rights.is_same(&self.rights)
            || (Visibility(&current_rights).is_unrestricted() && Visibility(&self.rights).is_unrestricted());
        !sees_same_rows
    }

    /// Encodes the initial state in the background, once the memory budget and an encoder are free. Also builds the filter for
    /// later events, if the client may not see everything.
    fn encode(&self, view: Arc<SharedView>) -> JoinHandle<Option<EncodedState>> {
        let encoders = self.encoders.clone();
        let states = self.states.clone();
        let media = self.media;
        let interval = self.about.config.settings.heartbeat_interval;
        let caller = self.caller.clone();
        let rights = self.rights.clone();
        let write_state = if self.extensions.endpoints {
            state_writer::subscribed_to_endpoints
        } else {
            state_writer::subscribed
        };

        background::spawn(async move {
            let room = states.reserve(estimate_size(&view)).await;
            let _permit = encoders.permit().await;
            let encode = move || {
                ClientView::with(&view, &caller, &rights, |view| {
                    let is_unrestricted = Visibility(&rights).is_unrestricted();
                    let filter =
                        (!is_unrestricted).then(|| EventFilter::new(rights.clone(), view.whole, view));
                    let mut event = Vec::new();
                    MessageWriter::write(media, &mut event, |out| {
                        write_state(out, view, interval.as_secs_f64());
                    });
                    (recordio::encode(&event), filter)
                })
            };
            let (record, filter) = background::spawn_blocking(encode).await.ok()?;
            Some((record, room, filter))
        })
    }

    /// Streams the encoded state in chunks, and disconnects a client that stops reading.
    fn send(&self, state: Bytes, permit: BudgetPermit) -> LargeBody {
        let connection = self.connection.clone();
        self.states.send(permit, state, move || {
            tracing::warn!(peer = %connection.peer(), "disconnected a client of the operator event stream that did not read the initial state");
            connection.force_close();
        })
    }
}

impl Stream for OperatorEventStream {
    type Item = Bytes;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Bytes>> {
        let this = self.get_mut();
        loop {
            match &mut this.first {
                InitialState::Sending(sending) => match sending.next() {
                    Some(part) => return Poll::Ready(Some(part)),
                    None => this.first = InitialState::Idle,
                },
                InitialState::Encoding(encoding) => match ready!(Pin::new(encoding).poll(cx)) {
                    Ok(Some((rest, room, filter))) => {
                        this.first = InitialState::Sending(this.send(rest, room));
                        this.filter = filter;
                    }
                    // The master is shutting down.
                    Ok(None) | Err(_) => return Poll::Ready(None),
                },
                InitialState::Idle => match ready!(Pin::new(&mut this.items).poll_next(cx)) {
                    None => return Poll::Ready(None),
                    // The client's rights have changed, so it must subscribe again.
                    Some(_) if this.is_outdated() => return Poll::Ready(None),
                    Some(OperatorStreamItem::State(view)) => {
                        this.first = InitialState::Encoding(this.encode(view));
                    }
                    Some(OperatorStreamItem::Event(record)) if !this.extensions.includes(record.event()) => {}
                    Some(OperatorStreamItem::Event(record)) => {
                        let Some(filter) = &mut this.filter else {
                            return Poll::Ready(Some(record.encoded(this.media, message)));
                        };
                        let shown = filter.apply(record.event(), || record.message(message));
                        if !shown.is_empty() {
                            let records =
                                shown.iter().flat_map(|event| media::encode_record(this.media, event));
                            return Poll::Ready(Some(records.collect()));
                        }
                    }
                    Some(OperatorStreamItem::Heartbeat) => {
                        return Poll::Ready(Some(media::encode_record(this.media, &of(Type::Heartbeat))));
                    }
                },
            }
        }
    }
}

/// Estimates the size of the encoded state: a kilobyte for each row.
fn estimate_size(view: &View) -> usize {
    let completed = |framework: &Arc<Framework>| framework.completed.len();
    let ended: usize = view.frameworks.values().chain(&view.completed_frameworks).map(completed).sum();
    let tasks = view.tasks.len() + view.unreachable_tasks.len() + ended;
    (1 + tasks + 2 * view.agents.len() + 2 * view.frameworks.len()) << 10
}

fn of(kind: Type) -> Event {
    Event { r#type: Some(kind.into()), ..Event::default() }
}

/// Converts an event into its message. `view` is given if the message contains sums over the tables.
pub fn message(event: &OperatorEvent, view: Option<&View>) -> Event {
    let framework = |row: &Framework| view.map(|view| messages::framework(row, view, &Index::of(view)));
    match event {
        OperatorEvent::Subscribed | OperatorEvent::Heartbeat => of(Type::Heartbeat),
        OperatorEvent::TaskAdded(task) => {
            Event { task_added: Some(TaskAdded { task: messages::task(task) }), ..of(Type::TaskAdded) }
        }
        OperatorEvent::TaskUpdated { framework, state, status } => {
            let updated = TaskUpdated {
                framework_id: framework.into(),
                status: (**status).clone(),
                state: wire::v1::TaskState::from(*state).into(),
            };
            Event { task_updated: Some(updated), ..of(Type::TaskUpdated) }
        }
        OperatorEvent::EndpointChanged(row, endpoint, standing) => {
            let labels = Some(messages::labels_with_endpoint(row, *endpoint, standing.as_ref()));
            let task = wire::v1::Task { labels, ..messages::task(row) };
            Event { task_added: Some(TaskAdded { task }), ..of(Type::TaskAdded) }
        }
        OperatorEvent::EndpointRemoved(framework, task) => {
            let state = wire::v1::TaskState::TaskGone.into();
            let status = wire::v1::TaskStatus { task_id: task.into(), state, ..Default::default() };
            let updated = TaskUpdated { framework_id: framework.into(), status, state };
            Event { task_updated: Some(updated), ..of(Type::TaskUpdated) }
        }
        OperatorEvent::AgentAdded(agent) | OperatorEvent::AgentChanged(agent) => {
            let agent_added = Some(AgentAdded { agent: messages::agent(agent) });
            Event { agent_added, ..of(Type::AgentAdded) }
        }
        OperatorEvent::AgentRemoved(agent) | OperatorEvent::AgentLost(agent) => {
            let agent_removed = Some(AgentRemoved { agent_id: agent.into() });
            Event { agent_removed, ..of(Type::AgentRemoved) }
        }
        OperatorEvent::FrameworkAdded(row) => {
            let framework_added = framework(row).map(|framework| FrameworkAdded { framework });
            Event { framework_added, ..of(Type::FrameworkAdded) }
        }
        OperatorEvent::FrameworkUpdated(row) => {
            let framework_updated = framework(row).map(|framework| FrameworkUpdated { framework });
            Event { framework_updated, ..of(Type::FrameworkUpdated) }
        }
        OperatorEvent::FrameworkRemoved(row) => {
            let framework_removed = Some(FrameworkRemoved { framework_info: (*row.info).clone() });
            Event { framework_removed, ..of(Type::FrameworkRemoved) }
        }
    }
}
