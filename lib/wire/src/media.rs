//! Content negotiation of the v1 endpoints: reads the content type of a message from headers, or returns the same error as
//! Mesos.
//!
//! The endpoints of the master, schedulers and executors use single messages: [`content_type`] and
//! [`accept`]. The agent's operator API also receives and sends records: [`agent_content_type`] and
//! [`agent_accept`].

use crate::json::{self, JsonError, V1Message};
use crate::proto::{self, DecodeError};
use crate::recordio;
use bytes::Bytes;
use http::header::{ACCEPT, CONTENT_TYPE};
use http::{HeaderMap, HeaderName, StatusCode};

/// Content type of JSON bodies.
pub const JSON: &str = "application/json";
/// Content type of protobuf bodies.
pub const PROTOBUF: &str = "application/x-protobuf";
/// Content type of a sequence of records; only the agent's API accepts it.
pub const RECORDIO: &str = "application/recordio";
/// Header with the encoding of the records in a request or response of type [`RECORDIO`].
pub const MESSAGE_CONTENT_TYPE: HeaderName = HeaderName::from_static("message-content-type");
/// Header with the accepted encodings of records in a response of type [`RECORDIO`].
pub const MESSAGE_ACCEPT: HeaderName = HeaderName::from_static("message-accept");
/// tepui's own header: offsets in a task's files at which the response to ATTACH_CONTAINER_OUTPUT begins, as two
/// numbers separated by a space. After a lost connection a client continues with offsets in the query:
/// `stdout=N&stderr=N`.
pub const OUTPUT_OFFSETS: HeaderName = HeaderName::from_static("tepui-output-offsets");
/// tepui's own header: id of the agent that sent a response through the master. Responses of the master itself don't
/// have it.
pub const FROM_AGENT: HeaderName = HeaderName::from_static("tepui-agent");

/// Content type of one message: JSON or protobuf.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum ContentType {
    /// `application/json`
    Json,
    /// `application/x-protobuf`
    Protobuf,
}

/// Format of a body: a single message, or a RecordIO stream with one message per record.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum BodyFormat {
    /// Content-Type is the encoding of the message. Mesos: the response to a streaming call consists of records all the
    /// same, and then has no Message-Content-Type.
    Message(ContentType),
    /// Content-Type is [`RECORDIO`], and Message-Content-Type the encoding of the messages.
    Records(ContentType),
}

/// Error of content negotiation. Its text is the body of the response.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum NegotiationError {
    /// A required header is missing.
    #[error("Expecting '{0}' to be present")]
    Missing(
        /// Name of the header.
        &'static str,
    ),
    /// The call doesn't accept the content type of the body.
    #[error("Expecting '{header}' of {expected}")]
    Unsupported {
        /// Name of the header.
        header: &'static str,
        /// The accepted values.
        expected: &'static str,
    },
    /// The client accepts no content type that the call can return.
    #[error("Expecting '{header}' to allow {expected}")]
    NotAcceptable {
        /// Name of the header.
        header: &'static str,
        /// The available content types.
        expected: &'static str,
    },
    /// A header that only streams have is missing for one, or set without.
    #[error("Expecting '{header}' to be {expected}")]
    Stream {
        /// HTTP status.
        status: StatusCode,
        /// Name of the header.
        header: &'static str,
        /// `set` or `not set`, and for what.
        expected: &'static str,
    },
}

/// Error of decoding a request body; 400.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum BodyError {
    /// The body is invalid as JSON.
    #[error(transparent)]
    Json(#[from] JsonError),
    /// The body is invalid as protobuf.
    #[error(transparent)]
    Protobuf(#[from] DecodeError),
}

const MESSAGE_TYPES: &str = "application/json or application/x-protobuf";
const ALL_TYPES: &str = "application/json or application/x-protobuf or application/recordio";

impl NegotiationError {
    /// HTTP status: 400, 415 or 406.
    pub fn status(&self) -> StatusCode {
        match self {
            NegotiationError::Missing(_) => StatusCode::BAD_REQUEST,
            NegotiationError::Unsupported { .. } => StatusCode::UNSUPPORTED_MEDIA_TYPE,
            NegotiationError::NotAcceptable { .. } => StatusCode::NOT_ACCEPTABLE,
            NegotiationError::Stream { status, .. } => *status,
        }
    }
}

impl ContentType {
    /// The value of a Content-Type header.
    pub fn content_type(self) -> &'static str {
        match self {
            ContentType::Json => JSON,
            ContentType::Protobuf => PROTOBUF,
        }
    }

    /// Mesos: exact match, case-sensitive, without parameters.
    fn of(content_type: &[u8]) -> Option<Self> {
        [ContentType::Json, ContentType::Protobuf]
            .into_iter()
            .find(|media| media.content_type().as_bytes() == content_type)
    }
}

impl BodyFormat {
    /// Encoding of the messages.
    pub fn media(self) -> ContentType {
        match self {
            BodyFormat::Message(media) | BodyFormat::Records(media) => media,
        }
    }

    /// The value of its Content-Type header.
    pub fn content_type(self) -> &'static str {
        match self {
            BodyFormat::Message(media) => media.content_type(),
            BodyFormat::Records(_) => RECORDIO,
        }
    }

    /// The value of its Message-Content-Type header.
    pub fn message_content_type(self) -> Option<&'static str> {
        match self {
            BodyFormat::Message(_) => None,
            BodyFormat::Records(media) => Some(media.content_type()),
        }
    }
}

/// Content type of a request body, for endpoints that accept no records.
///
/// # Errors
/// 400 without Content-Type, 415 when it is neither JSON nor protobuf, also for a charset or another case.
pub fn content_type(headers: &HeaderMap) -> Result<ContentType, NegotiationError> {
    let value = headers.get(CONTENT_TYPE).ok_or(NegotiationError::Missing("Content-Type"))?;
    let unsupported = NegotiationError::Unsupported { header: "Content-Type", expected: MESSAGE_TYPES };
    ContentType::of(value.as_bytes()).ok_or(unsupported)
}

/// Content type of the response, for endpoints that return no records: JSON when the client accepts both.
///
/// # Errors
/// 406 when the client accepts neither.
pub fn accept(headers: &HeaderMap) -> Result<ContentType, NegotiationError> {
    // Mesos: this order and these quotes, unlike in the texts about other headers.
    let expected = "'application/x-protobuf' or 'application/json'";
    preferred(headers, &ACCEPT).ok_or(NegotiationError::NotAcceptable { header: "Accept", expected })
}

/// Format of a request to the agent's operator API. Only ATTACH_CONTAINER_INPUT accepts records.
///
/// # Errors
/// 400 without Content-Type, or for records without Message-Content-Type; 415 for other types, and for a
/// Message-Content-Type without records.
pub fn agent_content_type(headers: &HeaderMap) -> Result<BodyFormat, NegotiationError> {
    let value = headers.get(CONTENT_TYPE).ok_or(NegotiationError::Missing("Content-Type"))?;
    let message_type = headers.get(MESSAGE_CONTENT_TYPE);
    if value.as_bytes() == RECORDIO.as_bytes() {
        let message_type = message_type.ok_or(NegotiationError::Stream {
            status: StatusCode::BAD_REQUEST,
            header: "Message-Content-Type",
            expected: "set for streaming requests",
        })?;
        let unsupported =
            NegotiationError::Unsupported { header: "Message-Content-Type", expected: MESSAGE_TYPES };
        return ContentType::of(message_type.as_bytes()).map(BodyFormat::Records).ok_or(unsupported);
    }
    let unsupported = NegotiationError::Unsupported { header: "Content-Type", expected: ALL_TYPES };
    let media = ContentType::of(value.as_bytes()).ok_or(unsupported)?;
    if message_type.is_some() {
        return Err(NegotiationError::Stream {
            status: StatusCode::UNSUPPORTED_MEDIA_TYPE,
            header: "Message-Content-Type",
            expected: "not set for non-streaming requests",
        });
    }
    Ok(BodyFormat::Message(media))
}

/// Format of a response of the agent's operator API: JSON, else protobuf, else records. Records are for
/// ATTACH_CONTAINER_OUTPUT and LAUNCH_NESTED_CONTAINER_SESSION (`streaming`).
///
/// # Errors
/// 406 when the client accepts none of them, when it accepts only records and the call has none, and when Message-Accept
/// is set without records.
pub fn agent_accept(headers: &HeaderMap, streaming: bool) -> Result<BodyFormat, NegotiationError> {
    if let Some(media) = preferred(headers, &ACCEPT) {
        return match headers.get(MESSAGE_ACCEPT) {
            None => Ok(BodyFormat::Message(media)),
            Some(_) => Err(NegotiationError::Stream {
                status: StatusCode::NOT_ACCEPTABLE,
                header: "Message-Accept",
                expected: "not set for non-streaming responses",
            }),
        };
    }
    if !streaming || !accepts(headers, &ACCEPT, RECORDIO) {
        return Err(NegotiationError::NotAcceptable { header: "Accept", expected: ALL_TYPES });
    }
    let refusal = NegotiationError::NotAcceptable { header: "Message-Accept", expected: MESSAGE_TYPES };
    preferred(headers, &MESSAGE_ACCEPT).map(BodyFormat::Records).ok_or(refusal)
}

/// Encodes a message.
pub fn encode_message<T: V1Message>(media: ContentType, message: &T) -> Bytes {
    match media {
        ContentType::Json => json::to_vec(message).into(),
        ContentType::Protobuf => proto::encode(message).into(),
    }
}

/// Appends an encoded message to `out`.
pub fn write_message<T: V1Message>(media: ContentType, message: &T, out: &mut Vec<u8>) {
    match media {
        ContentType::Json => json::write(message, out),
        ContentType::Protobuf => out.extend(proto::encode(message)),
    }
}

/// Encodes a message as a record of a stream.
pub fn encode_record<T: V1Message>(media: ContentType, message: &T) -> Bytes {
    recordio::encode(&encode_message(media, message))
}

/// Decodes a body. The caller has to limit its size.
///
/// # Errors
/// 400: it is invalid, or required fields are missing.
pub fn decode_body<T: V1Message>(media: ContentType, body: &[u8]) -> Result<T, BodyError> {
    match media {
        ContentType::Json => Ok(json::from_slice(body)?),
        ContentType::Protobuf => Ok(proto::decode(body)?),
    }
}

/// The preferred content type: JSON, even when the client prefers protobuf by its q values.
fn preferred(headers: &HeaderMap, header: &HeaderName) -> Option<ContentType> {
    [ContentType::Json, ContentType::Protobuf]
        .into_iter()
        .find(|media| accepts(headers, header, media.content_type()))
}

/// Whether `header` accepts `media`. The most specific range decides; a missing header accepts everything.
fn accepts(headers: &HeaderMap, header: &HeaderName, media: &str) -> bool {
    // Mesos: of repeated headers the last one counts.
    let Some(value) = headers.get_all(header).iter().next_back() else { return true };
    let ranges = || value.as_bytes().split(|byte| *byte == b',');
    let deciding_range = [media, "application/*", "*/*"].into_iter().find_map(|range| {
        ranges().filter_map(|text| std::str::from_utf8(text).ok()).find(|text| matches(text, range))
    });
    deciding_range.is_some_and(|range| !forbidden(range))
}

/// Whether an entry of an `Accept` header, ignoring its parameters, is this media range.
fn matches(text: &str, range: &str) -> bool {
    let name = text.split(';').next().unwrap_or_default();
    name.trim().eq_ignore_ascii_case(range)
}

/// Whether a range has `q=0`. A q that is not a number forbids it as well; the parameter counts only when it appears
/// once.
fn forbidden(range: &str) -> bool {
    let mut weights = range.split(';').skip(1).filter_map(|parameter| {
        let (name, value) = parameter.split_once('=')?;
        name.trim().eq_ignore_ascii_case("q").then_some(value.trim())
    });
    match (weights.next(), weights.next()) {
        (Some(weight), None) => !weight.parse::<f64>().is_ok_and(|weight| weight > 0.0),
        _ => false,
    }
}
