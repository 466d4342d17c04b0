//! Schedulers on libmesos: their messages become the calls of `/api/v1/scheduler`, with the same parsing and the same
//! way into the logic. The crate [`libmesos`] describes the protocol and its protection.

mod events;
mod subscribe;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Instant;

use bytes::Bytes;
use http::{Response, StatusCode};
use libmesos::authentication::{AUTHENTICATOR, Authentications, is_authentication};
use libmesos::scheduler::{FromScheduler, error, is_subscribe};
use libmesos::{
    AuthenticatedPrincipal, Connector, CramMd5Credentials, Envelope, Link, Message, Peer, Warnings,
};
use locking::lock;
use model::FrameworkId;
use security::{Caller, GuardError, HotReload, await_optional};
use serving::body::BodyReader;
use serving::server::ConnectionHandle;

use super::calls::{self, ParsedCall};
use super::routes::{self, Route};
use super::{Api, Body, ErrorResponse, HttpRequest, bad_request, empty, scheduler};
use crate::config::SCHEDULER;
use crate::logic::{SchedulerAction, Subscription};
use crate::{MasterError, leader_readiness};
use events::Session;

/// Id of the master's process.
const PROCESS: &str = "master";
/// Maximum message size of an unauthenticated driver, if authentication is required.
const MAX_ANONYMOUS_BODY: usize = 32 << 10;

/// A call other than SUBSCRIBE, with the connection on which it arrived.
struct DriverCall {
    connection: ConnectionHandle,
    framework: FrameworkId,
    action: SchedulerAction,
}

/// The drivers of a master.
#[derive(Debug)]
pub struct Drivers {
    api: Arc<Api>,
    connector: Connector,
    logins: Option<Arc<HotReload<CramMd5Credentials>>>,
    authentications: Mutex<Authentications>,
    sessions: Mutex<BTreeMap<Peer, Arc<Session>>>,
    /// Drivers whose SUBSCRIBE is being handled.
    subscribing: Mutex<BTreeSet<Peer>>,
    /// PIDs of the agents in recent offers, by agent id.
    agents: Mutex<BTreeMap<String, Arc<str>>>,
    anonymous_bodies: BodyReader,
    warnings: Warnings,
}

impl Drivers {
    pub fn load(api: Arc<Api>) -> Result<Drivers, MasterError> {
        let config = &api.about.config;
        let is_enabled = config.libmesos.is_enabled;
        let credentials = if is_enabled { config.libmesos.credentials.clone() } else { None };
        let tls = if is_enabled { config.tls.as_ref() } else { None };
        let logins = credentials.map(CramMd5Credentials::load).transpose().map_err(GuardError::Secret)?;
        Ok(Drivers {
            connector: Connector::load(tls)?,
            logins: logins.map(Arc::new),
            authentications: Mutex::default(),
            sessions: Mutex::default(),
            subscribing: Mutex::default(),
            agents: Mutex::default(),
            anonymous_bodies: BodyReader::new(MAX_ANONYMOUS_BODY),
            warnings: Warnings::default(),
            api,
        })
    }

    /// Reloads credentials and certificates when their files change; never returns.
    pub fn watch_files(&self) -> impl Future<Output = ()> + Send + use<> {
        let logins = self.logins.clone().map(HotReload::watch_files);
        let tls = self.connector.watch_files();
        async {
            tokio::join!(await_optional(logins), tls);
        }
    }

    /// Handles a message. Drivers ignore responses, so the reason of each refusal is logged.
    pub async fn handle(
        self: &Arc<Self>,
        envelope: Envelope,
        request: HttpRequest,
        connection: ConnectionHandle,
    ) -> Response<Body> {
        let (peer, body) = match self.admit(&envelope, request, &connection).await {
            Ok(message) => message,
            Err(refusal) => {
                let refusal = Response::from(refusal);
                self.warnings.warn(connection.peer().ip(), reason(&refusal));
                return refusal;
            }
        };

        let handled = if is_authentication(&envelope.name) {
            self.authenticate(&peer, &envelope.name, body).await
        } else {
            self.on_message(&peer, &envelope.name, body, connection).await
        };
        if let Err(why) = handled {
            self.warnings.warn(&peer, format!("dropped {}: {why}", envelope.name));
        }

        // Mesos: 202 for every message to a known process.
        empty(StatusCode::ACCEPTED)
    }

    /// Checks a message's receiver and sender, and reads its body. A driver that has yet to authenticate has a lower limit.
    async fn admit(
        &self,
        envelope: &Envelope,
        request: HttpRequest,
        connection: &ConnectionHandle,
    ) -> Result<(Peer, Bytes), ErrorResponse> {
        let not_found = |why| Err(ErrorResponse::new(StatusCode::NOT_FOUND, why));
        if !self.api.about.config.libmesos.is_enabled {
            return not_found("This master was started with --no-libmesos");
        }
        if ![PROCESS, AUTHENTICATOR].contains(&&*envelope.receiver) {
            return not_found("The message is not addressed to the master");
        }
        // A firewall rule against schedulers is one against drivers, too.
        self.api.guard.admit(&request, None, |listed| routes::find(listed) == Ok(Route::Scheduler))?;
        let peer = Peer::of(request.headers(), connection).map_err(bad_request)?;
        let bodies = if self.lacks_credentials(&peer) { &self.anonymous_bodies } else { &self.api.bodies };
        Ok((peer, bodies.read(request).await?))
    }

    /// Whether drivers must authenticate. Unlike in Mesos, the flag for HTTP schedulers applies to them too, since they could
    /// otherwise bypass it.
    fn is_authentication_required(&self) -> bool {
        self.api.about.config.libmesos.needs_login || self.api.guard.protects(SCHEDULER)
    }

    /// Whether a driver must authenticate, and has neither done so recently nor a session.
    fn lacks_credentials(&self, peer: &Peer) -> bool {
        self.is_authentication_required()
            && !lock(&self.sessions).contains_key(peer)
            && lock(&self.authentications).login(Instant::now(), peer).is_none()
    }

    /// Returns the epoch if this master leads, after waiting if it was just elected. Mesos: other masters don't reply.
    async fn need_leader(&self) -> Result<u64, String> {
        let api = &self.api;
        leader_readiness::wait(&api.about, &api.leading, &api.leader).await;
        match api.handle.epoch() {
            Some(epoch) if *api.leading.borrow() => Ok(epoch),
            _ => Err("this master is not the leader; give the driver the masters' zk:// URL".to_owned()),
        }
    }

    fn logins(&self) -> CramMd5Credentials {
        self.logins.as_ref().map(|logins| logins.now()).unwrap_or_default()
    }

    /// Handles one CRAM-MD5 message from a driver's `helper` process, and sends the reply on a new connection.
    async fn authenticate(&self, helper: &Peer, name: &str, body: Bytes) -> Result<(), String> {
        self.need_leader().await?;
        let mut nonce = [0; 16];
        getrandom::fill(&mut nonce).map_err(|why| why.to_string())?;
        let logins = self.logins();
        let nonce = u128::from_le_bytes(nonce);
        let reply =
            lock(&self.authentications).step((Instant::now(), nonce), &logins, helper, (name, body))?;
        if reply.is_refusal {
            self.api.audit.begin(&caller(helper, None), "AUTHENTICATE", ["libmesos"]).with_paths([]).refuse();
            self.warnings
                .warn(helper, "authentication failed: the principal and secret are not in --credentials");
        }
        let authenticator_pid = self.api.about.pid().replacen(PROCESS, AUTHENTICATOR, 1);
        self.connect(helper, &authenticator_pid)
            .await?
            .send_last(&reply.message)
            .await
            .map_err(|why| why.to_string())
    }

    /// Decodes and dispatches a driver's call. The error is for the log; a refused SUBSCRIBE is also reported to the driver.
    async fn on_message(
        self: &Arc<Self>,
        peer: &Peer,
        name: &str,
        body: Bytes,
        connection: ConnectionHandle,
    ) -> Result<(), String> {
        let is_subscribe = is_subscribe(name, body.clone());
        // Credentials are checked first, because the decoded message may take many times its size in memory.
        if self.lacks_credentials(peer) {
            if is_subscribe {
                self.need_leader().await?;
                self.send(peer, &error(&not_authenticated(peer))).await?;
            }
            return Err(
                "the driver has not authenticated; give its framework a principal and a secret".to_owned()
            );
        }

        let (call, takes_over) = match FromScheduler::decode(name, body)? {
            FromScheduler::Call { call, takes_over } => (call, takes_over),
            // A driver sends this after each error, when it has no session any more.
            FromScheduler::Deactivate(_) if !lock(&self.sessions).contains_key(peer) => return Ok(()),
            FromScheduler::Deactivate(framework) => {
                let action = SchedulerAction::Deactivate;
                let call = DriverCall { connection, framework: (&framework).into(), action };
                return self.act_in_turn(peer, name, call).await;
            }
        };

        let why = match calls::parse_call(*call) {
            Ok(ParsedCall::Subscribe(subscription)) => {
                return Box::pin(subscribe::handle(self, peer, connection, *subscription, takes_over)).await;
            }
            Ok(ParsedCall::Act { framework, action }) => {
                return self.act_in_turn(peer, name, DriverCall { connection, framework, action }).await;
            }
            Err(why) => why,
        };

        if is_subscribe {
            self.need_leader().await?;
            self.send(peer, &error(&why.to_string())).await?;
        }
        Err(why.into())
    }

    /// Handles a call when `--rate_limits` allows it. `name` is that of its message.
    async fn act_in_turn(self: &Arc<Self>, peer: &Peer, name: &str, call: DriverCall) -> Result<(), String> {
        let session = lock(&self.sessions).get(peer).cloned();
        let limits = &self.api.about.config.rate_limits;
        let throttle = session.as_ref().and_then(|session| limits.of(session.principal.as_deref()));
        let Some((session, throttle)) = session.zip(throttle) else {
            return self.act(peer, call).await;
        };

        let Some(turn) = throttle.reserve(tokio::time::Instant::now()) else {
            // The queue is full. As in Mesos the session is aborted, since the driver can't repeat the call.
            let why =
                format!("Message {name} dropped: capacity({}) exceeded", throttle.capacity.unwrap_or(0));
            session.abort(&why);
            return Err(why);
        };

        if throttle.capacity.is_none() {
            // Further calls wait in the connection, where they take no memory.
            tokio::time::sleep_until(turn).await;
            return self.act(peer, call).await;
        }

        let drivers = self.clone();
        let peer = peer.clone();
        let mut last = lock(&session.last_queued);
        let previous_call = last.take();
        *last = Some(background::spawn(async move {
            if let Some(previous_call) = previous_call {
                // Calls run in order. The previous one has logged its own result.
                let _ = previous_call.await;
            }
            tokio::time::sleep_until(turn).await;
            if let Err(why) = drivers.act(&peer, call).await {
                drivers.warnings.warn(&peer, format!("dropped a call that waited for its rate limit: {why}"));
            }
        }));
        Ok(())
    }

    /// Handles a call other than SUBSCRIBE. Mesos: no reply if it is refused.
    async fn act(&self, peer: &Peer, call: DriverCall) -> Result<(), String> {
        let DriverCall { connection, framework, mut action } = call;
        let session = lock(&self.sessions).get(peer).cloned();
        let session =
            session.ok_or("the driver is not subscribed here; restart it if this master was restarted")?;
        if session.login.as_ref().is_some_and(|login| !self.logins().accepts(login)) {
            session.abort(CREDENTIALS_REMOVED);
            return Err(CREDENTIALS_REMOVED.to_owned());
        }
        session.on_call(connection, &action);
        let caller = caller(peer, session.login.as_ref());
        let acting = async {
            if let SchedulerAction::UpdateFramework(Subscription { info, .. }) = &mut action {
                scheduler::check_principal(caller.principal.clone(), info)?;
            }
            scheduler::act(&self.api, caller, framework, Some(session.token.clone()), action).await
        };
        let Err(refusal) = acting.await.map_err(Response::from) else { return Ok(()) };
        Err(reason(&refusal))
    }

    async fn connect(&self, peer: &Peer, sender_pid: &str) -> Result<Link, String> {
        self.connector.connect(peer, sender_pid).await.map_err(|why| {
            format!(
                "can't connect back to the driver at {}: {why}. It must listen at the address that its messages come \
                 from; check LIBPROCESS_IP, LIBPROCESS_PORT and the firewall of its host",
                peer.reply_address()
            )
        })
    }

    /// Sends one message on a connection of its own.
    async fn send(&self, peer: &Peer, message: &Message) -> Result<(), String> {
        let link = self.connect(peer, &self.api.about.pid()).await?;
        link.send_last(message).await.map_err(|why| why.to_string())
    }
}

const CREDENTIALS_REMOVED: &str = "The secret of this framework's principal is no longer in --credentials";

/// The error message that Mesos sends to an unauthenticated driver.
fn not_authenticated(peer: &Peer) -> String {
    format!("Framework at {} is not authenticated", peer.pid)
}

fn caller(peer: &Peer, login: Option<&AuthenticatedPrincipal>) -> Caller {
    Caller::new(login.map(|login| login.principal.clone()), peer.source)
}

/// The text of an error response.
fn reason(response: &Response<Body>) -> String {
    match response.body() {
        Body::Bytes(text) if !text.is_empty() => String::from_utf8_lossy(text).trim_end().to_owned(),
        _ => response.status().to_string(),
    }
}
