//! Client of the masters' v1 operator API: subscribes to events about the whole cluster, and sends single calls.

use coordination::HostPort;
use http::header::ACCEPT;
use wire::media::{self, ContentType};
use wire::v1::master::call::Type;
use wire::v1::master::{Call, Event, Response};

use crate::client::ClientError;
use crate::event_stream::EventStream;
use crate::http::{HttpClient, HttpRequest};

/// Route of the operator API.
const OPERATOR: &str = "/api/v1";
/// Protobuf is smaller than JSON.
const MEDIA: ContentType = ContentType::Protobuf;
/// Largest accepted event in bytes. The first one has the whole state: 20 MB for 100,000 tasks.
const MAX_RECORD: usize = 1 << 30;

/// A client of the operator API; cheap to clone.
#[derive(Clone, Debug)]
pub struct OperatorClient {
    http: HttpClient,
}

impl OperatorClient {
    /// A client that uses the connections and credentials of `http`.
    pub fn new(http: HttpClient) -> OperatorClient {
        OperatorClient { http }
    }

    /// Subscribes to the leading master's events, over a dedicated connection. Other masters redirect to the leader.
    /// Each change of a task arrives as a TASK_ADDED with the label
    /// [`ENDPOINT_LABEL`](model::endpoints::ENDPOINT_LABEL). Masters without this extension send their usual events.
    ///
    /// # Errors
    /// No connection, or the master refused the call.
    pub async fn subscribe_to_endpoints(&self, to: &HostPort) -> Result<OperatorEvents, ClientError> {
        // With `lost_agents` tepui's masters also send AGENT_REMOVED for agents that are marked unreachable or gone.
        let path = format!("{OPERATOR}?lost_agents=true&endpoints=true");
        let subscribe = HttpRequest { path, ..request_for(Type::Subscribe) };
        EventStream::open(&self.http, to, subscribe, MEDIA, MAX_RECORD).await.map(OperatorEvents)
    }

    /// Sends a call without parameters.
    ///
    /// # Errors
    /// No connection, or the master refused the call.
    pub async fn call(&self, to: &HostPort, kind: Type) -> Result<Response, ClientError> {
        let request = HttpRequest { limit: MAX_RECORD, ..request_for(kind) };
        let request = request.header(ACCEPT, MEDIA.content_type());
        let response = self.http.send_request(to, &request).await?;
        if !response.status.is_success() {
            return Err(ClientError::refused(response));
        }
        media::decode_body(MEDIA, &response.body)
            .map_err(|source| ClientError::Event { from: response.from, source })
    }
}

fn request_for(kind: Type) -> HttpRequest {
    let call = Call { r#type: Some(kind.into()), ..Call::default() };
    let body = media::encode_message(MEDIA, &call);
    HttpRequest::post(OPERATOR, MEDIA.content_type(), body)
}

/// Event stream: first the whole state, then each change of it. Dropping it closes the connection.
#[derive(Debug)]
pub struct OperatorEvents(EventStream);

impl OperatorEvents {
    /// Address of the leading master.
    pub fn leader(&self) -> &HostPort {
        &self.0.response.from
    }

    /// The next event; none when the master closed the stream. Cancelling this future loses no event.
    ///
    /// # Errors
    /// The connection broke, or a record is not a valid event.
    pub async fn next(&mut self) -> Result<Option<Event>, ClientError> {
        self.0.next().await
    }
}
