//! gRPC links of the agents, with a stream in each direction. Received messages are validated and become events;
//! messages to the agent wait in a bounded outbox.

use std::future::{Future as _, poll_fn};
use std::net::SocketAddr;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use coordination::Leader;
use futures_util::Stream;
use http::header::{AUTHORIZATION, CONTENT_TYPE};
use http::{HeaderMap, HeaderValue, Request, Response};
use model::Resources;
use prost::Message as _;
use security::access::{AccessPolicy, Action, Denied, Object, Subject};
use security::authenticator::Authenticator;
use security::{Certificate, GuardError, RequestGuard, ServerTls, TlsPeer, TlsSettings, await_optional};
use serving::body::Body;
use serving::clock;
use serving::server::{ConnectionHandle, RequestBody};
use tokio::sync::{Semaphore, oneshot, watch};
use tonic::Status;
use tonic::codec::{Codec as _, EncodeBody};
use wire::level_1;
use wire::link::{self, FromAgent, FromMaster, LinkCodec, from_agent};

use super::agent_messages;
use super::handle::{Handle, LinkFeatures};
use super::link_reader::{LinkReader, MAX_LARGE};
use super::link_watch::{LinkWatch, OpenLink};
use super::outbox::OutboxReceiver;
use super::registration::{self, RegistrationError, RegistrationMessage};
use crate::config::Config;
use crate::leader_readiness;
use crate::logic::{AgentRegistration, Event, Identity, LinkId, PeerAuthentication};
use crate::server_info::ServerInfo;

/// Timeout for the registration of an agent on a new link.
const REGISTRATION_TIMEOUT: Duration = Duration::from_secs(15);
/// Maximum time that the response to a new link waits for the master's first message.
const FIRST_MESSAGE_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for resolving the host name in an agent's certificate.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);
/// Time without messages after which a heartbeat is overdue.
const OVERDUE_AFTER: Duration = link::HEARTBEAT_INTERVAL.saturating_add(Duration::from_millis(500));
/// Time without messages after which an agent that sends heartbeats counts as silent. Two heartbeats are missing then.
const MAX_SILENCE: Duration = Duration::from_secs(8);
/// Additional wait before a silent agent is reported. If this process itself was stopped, it reads the messages that
/// have arrived meanwhile.
const SILENCE_CHECK: Duration = Duration::from_millis(500);

/// Path of the only method of the gRPC service.
const ATTACH: &str = "/tepui.link.v1.AgentLink/Attach";

/// The gRPC service of the links.
#[derive(Debug)]
pub struct LinkServer {
    handle: Arc<Handle>,
    authenticator: AgentAuthenticator,
    about: Arc<ServerInfo>,
    leading: watch::Receiver<bool>,
    leader: watch::Receiver<Option<Leader>>,
    large_registrations: Semaphore,
}

impl LinkServer {
    pub fn new(
        handle: Handle,
        authenticator: AgentAuthenticator,
        about: Arc<ServerInfo>,
        leading: watch::Receiver<bool>,
        leader: watch::Receiver<Option<Leader>>,
    ) -> LinkServer {
        let large_registrations = Semaphore::new(MAX_LARGE);
        LinkServer { handle: Arc::new(handle), authenticator, about, leading, leader, large_registrations }
    }

    /// Handles a gRPC request. The response stream carries the master's messages to the agent.
    pub async fn call(&self, request: Request<RequestBody>, connection: ConnectionHandle) -> Response<Body> {
        let attached = match request.uri().path() {
            ATTACH => self.attach(request, connection).await,
            _ => Err(Status::unimplemented("")),
        };
        let messages = match attached {
            Ok(messages) => messages,
            Err(status) => return status.into_http::<tonic::body::Body>().map(Body::new),
        };
        let encoder = LinkCodec::<FromMaster, FromAgent>::default().encoder();
        let body =
            EncodeBody::new_server(encoder, messages, None, Default::default(), Some(link::MAX_FROM_MASTER));
        let mut response = Response::new(Body::new(body));
        let headers = response.headers_mut();
        headers.insert(CONTENT_TYPE, tonic::metadata::GRPC_CONTENT_TYPE);
        for key in level_1::MASTER_KEYS {
            headers.insert(key, HeaderValue::from_static("1"));
        }
        response
    }

    /// Builds the error for an agent while this master doesn't lead. It contains the leader's address, because the
    /// agent may know only a standby master.
    fn not_leading(&self) -> Status {
        let mut status = Status::unavailable("this master is not leading");
        let leader = self.leader.borrow().as_ref().and_then(|leader| leader.address.to_string().parse().ok());
        if let Some(leader) = leader {
            status.metadata_mut().insert(link::LEADER, leader);
        }
        status
    }
}

/// Authenticates agents: by client certificate, then by credentials.
#[derive(Debug)]
pub struct AgentAuthenticator {
    requires_certificate: bool,
    accepts_certificates: bool,
    requires_credentials: bool,
    guard: Arc<RequestGuard>,
    /// Credentials that are valid for agents only, if any.
    agent_credentials: Option<Authenticator>,
    links: LinkWatch,
}

impl AgentAuthenticator {
    pub fn of(config: &Config, guard: Arc<RequestGuard>) -> Result<AgentAuthenticator, GuardError> {
        let requires_certificate = config.tls.as_ref().is_some_and(|tls| tls.require_agent_cert);
        let accepts_certificates = config.tls.as_ref().is_some_and(TlsSettings::has_ca);
        let credentials_file = config.agent_credentials.clone();
        let agent_credentials = credentials_file
            .map(|path| Authenticator::load(Some(("agent_credentials", path)), None))
            .transpose()?;
        let requires_credentials = config.authenticate_agents;
        Ok(AgentAuthenticator {
            requires_certificate,
            accepts_certificates,
            requires_credentials,
            guard,
            agent_credentials,
            links: LinkWatch::default(),
        })
    }

    /// Reloads the agents' own credentials whenever their file changes. Never returns.
    pub fn watch_files(&self) -> impl Future<Output = ()> + Send + use<> {
        await_optional(self.agent_credentials.as_ref().map(Authenticator::watch_files))
    }

    /// Closes the links of agents that lose their right. Never returns.
    pub fn watch_links(
        &self,
        tls: Option<ServerTls>,
        handle: &Handle,
    ) -> impl Future<Output = ()> + Send + use<> {
        self.links.clone().run(self.authenticator().clone(), tls, handle.policy().subscribe())
    }

    fn authenticator(&self) -> &Authenticator {
        self.agent_credentials.as_ref().unwrap_or_else(|| self.guard.authenticator())
    }

    /// Authenticates an agent. Mesos: if an agent sends credentials, they are verified even if none are required.
    fn admit(&self, tls_peer: &TlsPeer, headers: &HeaderMap) -> Result<PeerAuthentication, &'static str> {
        if self.requires_certificate && !matches!(tls_peer, TlsPeer::Certified(_)) {
            return Err(
                "this master accepts only agents with a certificate; give --ssl_cert_file and --ssl_key_file",
            );
        }
        let principal = self.login(headers)?;
        Ok(PeerAuthentication {
            has_agent_credentials: self.agent_credentials.is_some() && principal.is_some(),
            has_host_certificate: false,
            identity: Identity { principal, names: Vec::new() },
            by_credentials: self.authenticator().has_logins(),
            by_certificate: self.accepts_certificates,
            certificate: None,
        })
    }

    /// Verifies the credentials of an agent, if it sent any. Returns its principal.
    fn login(&self, headers: &HeaderMap) -> Result<Option<String>, &'static str> {
        let authenticator = self.authenticator();
        match headers.get(AUTHORIZATION) {
            Some(header) if authenticator.has_logins() => {
                let principal = header.to_str().ok().and_then(|header| authenticator.login(header));
                principal.map(Some).ok_or("the principal or the secret in --credential is wrong")
            }
            _ if self.requires_credentials => {
                Err("this master accepts only agents with credentials; give --credential")
            }
            _ => Ok(None),
        }
    }
}

/// The response stream of a link: the master's messages to its agent.
#[derive(Debug)]
pub enum MessagesToAgent {
    /// Messages from the event loop.
    Loop {
        drain: OutboxReceiver<Box<FromMaster>>,
        /// Dropped with the response, which stops the task that reads the link.
        _open: oneshot::Sender<()>,
        /// Keeps the link in the [`LinkWatch`].
        _watched: Arc<()>,
    },
    /// A single refusal, without the event loop.
    Refusal(Option<Box<FromMaster>>),
}

impl Stream for MessagesToAgent {
    type Item = Result<FromMaster, Status>;

    fn poll_next(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Self::Item>> {
        match self.get_mut() {
            MessagesToAgent::Loop { drain, .. } => Poll::Ready(
                ready!(Pin::new(drain).poll_next(cx)).map(|message| Ok(level_1::with_master_flags(*message))),
            ),
            MessagesToAgent::Refusal(refusal) => Poll::Ready(refusal.take().map(|refusal| Ok(*refusal))),
        }
    }
}

impl LinkServer {
    /// Opens a link: authenticates the agent, reads and validates its registration, and hands the link to the event loop.
    async fn attach(
        &self,
        request: Request<RequestBody>,
        connection: ConnectionHandle,
    ) -> Result<MessagesToAgent, Status> {
        let peer = connection.peer();
        let proof = match self.authenticator.admit(connection.tls_peer(), request.headers()) {
            Ok(proof) => proof,
            Err(why) => {
                tracing::warn!(%peer, why, "refused an agent");
                return Err(Status::unauthenticated(why));
            }
        };

        leader_readiness::wait(&self.about, &self.leading, &self.leader).await;
        let epoch = self.handle.epoch().ok_or_else(|| self.not_leading())?;
        let mut features = link_features(request.headers());
        let credentials = match request.headers().get(AUTHORIZATION) {
            Some(header) if proof.identity.principal.is_some() => header.to_str().ok().map(str::to_owned),
            _ => None,
        };

        let mut incoming = LinkReader::new(request.into_body());
        let first = tokio::time::timeout(REGISTRATION_TIMEOUT, incoming.first(&self.large_registrations))
            .await
            .map_err(|_| Status::deadline_exceeded("the agent did not register in time"))??;
        let message = read_registration(&first, &connection, proof);
        drop(first);
        let mut message = match message {
            Ok(message) => message,
            Err(error) => {
                tracing::warn!(%peer, %error, "refused an agent's registration");
                return Ok(refusal(epoch, error.to_string()));
            }
        };

        if let Err(denied) = check_acls(&self.about.config, &message.report.registration) {
            tracing::warn!(%peer, "refused an agent: {denied}");
            return Ok(refusal(epoch, denied.to_string()));
        }
        if message.epoch > epoch {
            let seen = message.epoch;
            tracing::error!(
                %peer,
                "refused an agent that has followed a newer leader (epoch {seen}, this master has {epoch}). If the registry was \
                 wiped or restored, restart the agent"
            );
            let why = format!("the agent has seen epoch {seen}, but this master has {epoch}");
            return Err(Status::failed_precondition(why));
        }

        let registration = &mut message.report.registration;
        if let Some(certificate) = &registration.proof.certificate {
            let is_open = self.handle.policy().borrow().grants.is_open();
            registration.proof.has_host_certificate =
                !is_open && is_for_host(certificate, registration).await;
        }

        // A pull is new work.
        features.pulls_images &= link::mixes_with(registration.level);

        let proof = registration.proof.clone();
        // The `LinkWatch` keeps the link only as long as this token lives, which the response stream owns.
        let _watched = Arc::new(());
        if credentials.is_some() || proof.certificate.is_some() {
            self.authenticator.links.add(OpenLink {
                connection: connection.clone(),
                alive: Arc::downgrade(&_watched),
                credentials,
                proof,
            });
        }

        let (link, mut drain) = self
            .handle
            .link(connection, features, |link| first_event(link, message))
            .await
            .map_err(|_| self.not_leading())?;
        let (_open, closed) = oneshot::channel();
        let messages = AgentMessages { link, incoming: Box::new(incoming), closed, has_heartbeats: false };
        background::spawn(read(self.handle.clone(), messages));

        // Waits for the first message of the event loop, so that it is sent together with the response in one write. If
        // it takes longer, the response is sent alone, and the agent knows that it is connected.
        let _ = tokio::time::timeout(FIRST_MESSAGE_TIMEOUT, drain.filled()).await;
        Ok(MessagesToAgent::Loop { drain, _open, _watched })
    }
}

/// Whether a certificate belongs to the agent's host, not to a person or program.
async fn is_for_host(certificate: &Certificate, registration: &AgentRegistration) -> bool {
    let Ok(address) = registration.address.parse::<SocketAddr>() else { return false };
    let hostname = &registration.info.hostname;
    if certificate.is_for(address.ip()) {
        return true;
    }
    if !certificate.has_one(std::slice::from_ref(hostname)) {
        return false;
    }
    let lookup = tokio::time::timeout(LOOKUP_TIMEOUT, tokio::net::lookup_host((hostname.as_str(), 0))).await;
    // A lookup that times out or fails yields no addresses.
    let mut lookup = lookup.into_iter().flatten().flatten();
    lookup.any(|resolved| resolved.ip().to_canonical() == address.ip().to_canonical())
}

/// The features that an agent announces in the headers of its request.
fn link_features(headers: &HeaderMap) -> LinkFeatures {
    LinkFeatures {
        pulls_images: headers.contains_key(link::IMAGE_PULLS),
        shares_images: headers.contains_key(link::IMAGE_SHARING),
    }
}

/// Parses the first message of a link, and adds what its connection tells about the agent.
fn read_registration(
    bytes: &[u8],
    connection: &ConnectionHandle,
    mut proof: PeerAuthentication,
) -> Result<RegistrationMessage, RegistrationError> {
    let mut message = registration::parse(bytes)?;
    let peer_ip = connection.peer().ip();
    let registration = &mut message.report.registration;
    registration::locate(registration, peer_ip, serving::address::is_own);
    if let TlsPeer::Certified(certificate) = connection.tls_peer() {
        proof.identity.names = registration::certificate_names(certificate, peer_ip, &registration.address)?;
        proof.certificate = Some(certificate.clone());
    }
    registration.proof = proof;
    Ok(message)
}

/// Checks a registration by the ACL file. Mesos: an agent's static reservations need `reserve_resources`.
fn check_acls(config: &Config, registration: &AgentRegistration) -> Result<(), Denied> {
    let Some(acls) = config.acls.clone() else { return Ok(()) };
    let policy = AccessPolicy { acls: Some(acls), ..AccessPolicy::default() };
    let subject = Subject { name: registration.proof.identity.principal.clone(), ..Subject::default() };
    policy.require(&subject, Action::RegisterAgent, &Object::cluster())?;
    let resources = Resources::from_wire(&registration.info.resources).unwrap_or_default();
    let mut reserved = resources.iter().filter_map(|resource| resource.kind.reservations.last());
    reserved.try_for_each(|last| {
        policy.require(&subject, Action::ReserveResources, &Object::role(last.role.as_str()))
    })
}

/// A response stream with a single `Refused` message.
fn refusal(epoch: u64, message: String) -> MessagesToAgent {
    MessagesToAgent::Refusal(Some(Box::new(FromMaster::new(epoch, link::Refused { message }))))
}

/// Decodes from a slice, so that fields of bytes are copies, which don't keep the whole message in memory.
fn decode(bytes: &[u8]) -> Result<Option<from_agent::Body>, Status> {
    FromAgent::decode(bytes).map(|message| message.body).map_err(|error| Status::internal(error.to_string()))
}

fn first_event(link: LinkId, message: RegistrationMessage) -> Event {
    let RegistrationMessage { agent, report, .. } = message;
    match agent {
        Some(agent) => Event::AgentReregisters { link, agent, report },
        None => Event::AgentRegisters { link, registration: Box::new(report.registration) },
    }
}

struct AgentMessages {
    link: LinkId,
    incoming: Box<LinkReader<RequestBody>>,
    /// Ready when the response stream is closed.
    closed: oneshot::Receiver<()>,
    /// Set by the first heartbeat. An agent of level 0 may send none.
    has_heartbeats: bool,
}

/// How long nothing has arrived.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Quiet {
    Briefly,
    Overdue,
    Silent,
}

enum Received {
    Event(Event),
    Heartbeat,
    /// Nothing has arrived for too long.
    Silence,
    /// One of the two streams is closed.
    End,
}

/// Reads a link until one of its streams closes, and reports that. There is one such task per agent, so its future must
/// be small: messages become events before the task waits, and its arguments are small.
async fn read(handle: Arc<Handle>, mut messages: AgentMessages) {
    let link = messages.link;
    let mut quiet = Quiet::Briefly;
    loop {
        let before = std::mem::replace(&mut quiet, Quiet::Briefly);
        let event = match messages.receive(before).await {
            Received::Event(event) => Some(event),
            Received::Heartbeat => None,
            Received::Silence if before == Quiet::Briefly => {
                quiet = Quiet::Overdue;
                Some(Event::LinkOverdue { link, is_overdue: true })
            }
            Received::Silence => {
                quiet = Quiet::Silent;
                let since = Some(clock::now().wall - MAX_SILENCE - SILENCE_CHECK);
                Some(Event::LinkSilence { link, since })
            }
            Received::End => break,
        };

        // A message of any kind ends the silence.
        let has_returned = quiet == Quiet::Briefly && before != Quiet::Briefly;
        if has_returned && handle.send(Event::LinkOverdue { link, is_overdue: false }).await.is_err() {
            return;
        }
        if before == Quiet::Silent && handle.send(Event::LinkSilence { link, since: None }).await.is_err() {
            return;
        }
        if let Some(event) = event
            && handle.send(event).await.is_err()
        {
            return;
        }
    }

    // If the loop has stopped, nothing needs the event.
    let _ = handle.send(Event::LinkLost { link }).await;
}

impl AgentMessages {
    /// Waits for the next message, or until the agent has been quiet for the next longer time.
    async fn receive(&mut self, quiet: Quiet) -> Received {
        if !self.has_heartbeats || quiet == Quiet::Silent {
            return self.next().await;
        }

        let limit = if quiet == Quiet::Briefly { OVERDUE_AFTER } else { MAX_SILENCE - OVERDUE_AFTER };
        match tokio::time::timeout(limit, self.next()).await {
            Ok(received) => received,
            Err(_) if quiet == Quiet::Briefly => Received::Silence,
            Err(_) => tokio::time::timeout(SILENCE_CHECK, self.next()).await.unwrap_or(Received::Silence),
        }
    }

    fn next(&mut self) -> impl Future<Output = Received> {
        poll_fn(|context| self.poll_next(context))
    }

    fn poll_next(&mut self, context: &mut Context<'_>) -> Poll<Received> {
        let link = self.link;
        loop {
            if Pin::new(&mut self.closed).poll(context).is_ready() {
                return Poll::Ready(Received::End);
            }
            let body = match ready!(self.incoming.poll_next(context)).and_then(|bytes| decode(&bytes)) {
                Ok(body) => body,
                Err(status) => {
                    tracing::debug!(link = link.0, %status, "an agent's link ended");
                    return Poll::Ready(Received::End);
                }
            };

            if let Some(from_agent::Body::Heartbeat(heartbeat)) = &body {
                self.has_heartbeats = true;
                let report = agent_messages::host_problems(link, heartbeat);
                return Poll::Ready(report.map_or(Received::Heartbeat, Received::Event));
            }
            match agent_messages::event(link, body) {
                Ok(Some(event)) => return Poll::Ready(Received::Event(event)),
                // Mesos: agents repeat their registration until it is answered. On one link the first one is enough.
                Ok(None) => {
                    tracing::debug!(
                        link = link.0,
                        "ignored a repeated registration, because the first one is being written"
                    );
                }
                // The link stays open, because the agent would send an unacknowledged status again on the next one.
                Err(why) => {
                    tracing::warn!(link = link.0, %why, "dropped an invalid message of an agent");
                }
            }
        }
    }
}

#[cfg(test)]
mod tests {
    fn size<A, B, F>(_: impl Fn(A, B) -> F) -> usize {
        size_of::<F>()
    }

    #[test]
    fn reading_a_link_takes_little_memory() {
        let size = size(super::read);
        assert!(size <= 1024, "{size} bytes");
    }
}
