//! Items of the operator event stream. All subscribers share them: each event is stored and encoded only once.

use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use locking::lock;
use prost::Message as _;
use wire::media::{self, ContentType};
use wire::v1::master::Event;

use super::outbox::{Growth, MemorySize};
use super::view_reclaimer::SharedView;
use crate::logic::OperatorEvent;
use crate::view::View;

/// Estimated size of a view that is kept for one event: lists of chunks, and the chunks that have changed since.
const VIEW: usize = 32 << 10;

#[derive(Clone, Debug)]
pub enum OperatorStreamItem {
    /// The state at the beginning of the subscription.
    State(Arc<SharedView>),
    /// A later event.
    Event(Arc<EncodedEvent>),
    Heartbeat,
}

/// Event with its JSON and protobuf form, each encoded when the first subscriber needs it. Its size is unknown until
/// then: the message of a framework contains all of its offers with the attributes of their agents, and measuring them
/// would take the event loop too much time.
#[derive(Debug)]
pub struct EncodedEvent {
    event: OperatorEvent,
    size: AtomicUsize,
    growth: Growth,
    forms: Mutex<Forms>,
}

#[derive(Debug, Default)]
struct Forms {
    /// The tables right after the event, if the message contains sums over them and is not encoded yet.
    view: Option<Arc<SharedView>>,
    json: Option<Bytes>,
    protobuf: Option<Bytes>,
}

impl EncodedEvent {
    /// Creates an event that isn't encoded yet. The view is needed if the message contains sums over the tables.
    pub fn new(event: OperatorEvent, view: Option<Arc<SharedView>>, growth: Growth) -> EncodedEvent {
        let size = 256 + size(&event) + view.as_ref().map_or(0, |_| VIEW);
        let forms = Forms { view, ..Forms::default() };
        EncodedEvent { event, size: AtomicUsize::new(size), growth, forms: Mutex::new(forms) }
    }

    pub fn event(&self) -> &OperatorEvent {
        &self.event
    }

    /// Returns the event as a message, for subscribers that get only a part of it.
    pub fn message(&self, make: impl FnOnce(&OperatorEvent, Option<&View>) -> Event) -> Event {
        // Makes sure that the protobuf form exists, from which the message is decoded.
        self.encoded(ContentType::Protobuf, make);
        lock(&self.forms).message().unwrap_or_default()
    }

    /// Returns the event as an encoded record. The first call uses `make` to build the message.
    pub fn encoded(
        &self,
        media: ContentType,
        make: impl FnOnce(&OperatorEvent, Option<&View>) -> Event,
    ) -> Bytes {
        let mut forms = lock(&self.forms);
        if let Some(form) = forms.of(media) {
            return form.clone();
        }

        let view = forms.view.as_deref().map(|shared| &**shared);
        let message = forms.message().unwrap_or_else(|| make(&self.event, view));
        let form = forms.of(media).insert(media::encode_record(media, &message)).clone();
        let mut added_bytes = form.len();
        // The view is large and outdated soon. So it is dropped, and the protobuf form is stored as the source of the
        // message.
        if media == ContentType::Json && forms.view.is_some() {
            added_bytes += forms.protobuf.insert(media::encode_record(ContentType::Protobuf, &message)).len();
        }

        self.size.fetch_add(added_bytes, Ordering::Relaxed);
        if forms.view.take().is_some() {
            self.size.fetch_sub(VIEW, Ordering::Relaxed);
        }
        self.growth.add(added_bytes);
        form
    }
}

impl Forms {
    fn of(&mut self, media: ContentType) -> &mut Option<Bytes> {
        match media {
            ContentType::Json => &mut self.json,
            ContentType::Protobuf => &mut self.protobuf,
        }
    }

    /// Decodes the message from its protobuf form, if there is one.
    fn message(&self) -> Option<Event> {
        let record = self.protobuf.as_ref()?;
        // A RecordIO record begins with its length and a newline.
        let prefix_end = record.iter().position(|byte| *byte == b'\n')?;
        media::decode_body(ContentType::Protobuf, &record[prefix_end + 1..]).ok()
    }
}

/// Estimated size in bytes of the rows that an event refers to.
fn size(event: &OperatorEvent) -> usize {
    match event {
        OperatorEvent::Subscribed
        | OperatorEvent::Heartbeat
        | OperatorEvent::AgentRemoved(_)
        | OperatorEvent::AgentLost(_)
        | OperatorEvent::EndpointRemoved(..) => 0,
        OperatorEvent::TaskAdded(task) | OperatorEvent::EndpointChanged(task, ..) => task.info.encoded_len(),
        OperatorEvent::TaskUpdated { status, .. } => status.encoded_len(),
        OperatorEvent::AgentAdded(agent) | OperatorEvent::AgentChanged(agent) => {
            agent.facts.info.encoded_len() * 2
        }
        OperatorEvent::FrameworkAdded(framework)
        | OperatorEvent::FrameworkUpdated(framework)
        | OperatorEvent::FrameworkRemoved(framework) => framework.info.encoded_len(),
    }
}

impl MemorySize for OperatorStreamItem {
    fn memory_size(&self) -> usize {
        match self {
            // Most rows are shared with other views. This is an estimate for the others.
            OperatorStreamItem::State(_) => 64 << 10,
            OperatorStreamItem::Event(record) => record.size.load(Ordering::Relaxed),
            OperatorStreamItem::Heartbeat => 64,
        }
    }
}

#[cfg(test)]
mod tests {
    use std::collections::VecDeque;

    use model::FrameworkId;
    use wire::v1::master::event::{FrameworkAdded, Type};

    use super::super::view_reclaimer::ViewReclaimer;
    use super::*;
    use crate::logic::Framework;

    fn framework() -> Framework {
        Framework {
            id: FrameworkId::from("F"),
            info: Arc::default(),
            roles: Vec::new(),
            suppressed: Vec::new(),
            constraints: None,
            stream: None,
            stream_token: None,
            active: true,
            recovered: false,
            registered: Default::default(),
            reregistered: None,
            unregistered: None,
            generation: 0,
            completed: VecDeque::new(),
        }
    }

    fn added(name: &str) -> Event {
        let mut added = FrameworkAdded::default();
        added.framework.framework_info.name = name.to_owned();
        Event { r#type: Some(Type::FrameworkAdded.into()), framework_added: Some(added), ..Event::default() }
    }

    #[test]
    fn encoded_event_releases_its_view_and_accounts_for_its_size() {
        let name = "n".repeat(100_000);
        for first in [ContentType::Json, ContentType::Protobuf] {
            let view = ViewReclaimer::new().share(View::default(), Default::default());
            let event = OperatorEvent::FrameworkAdded(framework().into());
            let record = EncodedEvent::new(event, Some(view.clone()), Growth::default());
            let before = record.size.load(Ordering::Relaxed);
            assert!((VIEW..2 * VIEW).contains(&before), "{before}");
            record.encoded(first, |_, view| {
                assert!(view.is_some());
                added(&name)
            });
            assert_eq!(Arc::strong_count(&view), 1, "{first:?}");
            for media in [ContentType::Json, ContentType::Protobuf, first] {
                let form = record.encoded(media, |_, _| panic!("the message was made"));
                assert_eq!(form, media::encode_record(media, &added(&name)));
            }
            let (after, grown) = (record.size.load(Ordering::Relaxed), record.growth.total());
            assert_eq!(after + VIEW, before + grown, "{first:?}");
            assert!((200_000..201_000).contains(&grown), "{grown}");
        }
    }
}
