//! The messages for subscribers of endpoints, without a connection, for the simulation. Not part of the public
//! interface.

use wire::MessageWriter;
use wire::media::{self, ContentType};
use wire::v1::master::Event;

use super::events::{self, StreamExtensions};
use super::state_writer;
use crate::logic::{OperatorEvent, State};
use crate::view::View;

/// The first message of a subscription; none if it can't be decoded.
pub fn snapshot(state: &State) -> Option<Event> {
    let view = View::of(state);
    let mut encoded = Vec::new();
    MessageWriter::write(ContentType::Protobuf, &mut encoded, |out| {
        state_writer::subscribed_to_endpoints(out, &view, 0.0);
    });
    media::decode_body(ContentType::Protobuf, &encoded).ok()
}

/// The message for an event, if the subscriber gets one.
pub fn message(event: &OperatorEvent) -> Option<Event> {
    let extensions = StreamExtensions { lost_agents: true, endpoints: true };
    extensions.includes(event).then(|| events::message(event, Some(&View::default())))
}
