//! SUBSCRIBE of a driver. Drivers repeat it until they get a reply, and again whenever ZooKeeper names a leader.

use std::sync::Arc;

use futures_util::StreamExt as _;
use http::Response;
use libmesos::scheduler::{error, registered, rescind};
use libmesos::{AuthenticatedPrincipal, Message, Peer};
use locking::lock;
use model::FrameworkId;
use serving::server::ConnectionHandle;

use super::events::{Session, SessionStart, forward};
use super::{Drivers, caller, not_authenticated, reason};
use crate::api::audit::SubscriptionAudit;
use crate::api::scheduler;
use crate::logic::{SchedulerEvent, Subscription};
use crate::service::StreamReceiver;

/// Maximum number of subscribed drivers. Each has a connection from the master, which the server's limit doesn't count.
const MAX_SESSIONS: usize = 10_000;

/// Marks a driver as subscribing until it is dropped.
struct Subscribing<'a>(&'a Drivers, &'a Peer);

impl Drop for Subscribing<'_> {
    fn drop(&mut self) {
        lock(&self.0.subscribing).remove(self.1);
    }
}

/// Handles SUBSCRIBE. The error is for the log.
pub(super) async fn handle(
    drivers: &Arc<Drivers>,
    peer: &Peer,
    connection: ConnectionHandle,
    mut subscription: Subscription,
    takes_over: bool,
) -> Result<(), String> {
    let epoch = drivers.need_leader().await?;
    // Drivers repeat SUBSCRIBE. A repetition is ignored while the first is still being handled.
    if !lock(&drivers.subscribing).insert(peer.clone()) {
        return Ok(());
    }
    let _subscribing = Subscribing(drivers, peer);

    let about = &drivers.api.about;
    let old_session = lock(&drivers.sessions).get(peer).cloned().filter(|session| session.epoch == epoch);
    let login = match check_credentials(drivers, peer, old_session.as_deref(), &mut subscription) {
        Ok(login) => login,
        Err(why) => {
            drivers.send(peer, &error(&why)).await?;
            // The id in the PID is the secret of the session, so it is kept out of the log.
            return Err(why.replace(peer.pid.id(), "…"));
        }
    };

    let requested_id = subscription.info.id.as_ref().map(FrameworkId::from);
    if let Some(session) = &old_session {
        let Some(requested_id) = &requested_id else {
            // Mesos: the driver has not got the first reply yet.
            let reply = registered(&(&session.framework).into(), &about.master_info(), false);
            return drivers.send(peer, &reply).await;
        };
        if session.framework != *requested_id {
            return Err("the driver is subscribed with another framework id".to_owned());
        }
    } else if lock(&drivers.sessions).len() >= MAX_SESSIONS {
        return Err(format!("{MAX_SESSIONS} drivers are subscribed already"));
    }

    let Known { is_connected, has_subscribed, rescinds } = known(drivers, requested_id.as_ref()).await?;
    // Mesos: a driver that comes back doesn't get its framework back from a newer one.
    if is_connected && old_session.is_none() && !takes_over {
        return drivers.send(peer, &error("Framework failed over")).await;
    }

    // Connect before subscribing, so that an unreachable driver changes nothing.
    let link = drivers.connect(peer, &about.pid()).await?;
    let outgoing = ConnectionHandle::outgoing(peer.reply_address());
    if let Some(session) = &old_session {
        session.set_replaced(true);
    }

    let audit = SubscriptionAudit::new(&drivers.api, &caller(peer, login.as_ref()), &subscription.info);
    let principal = subscription.info.principal.clone();
    let opened = open_stream(drivers, peer, login.as_ref(), outgoing.clone(), &audit, subscription).await;
    let (token, framework, events) = match opened {
        Ok(opened) => opened,
        Err(refusal) => {
            if let Some(session) = old_session {
                session.set_replaced(false);
            }
            let why = refusal.ok_or("this master is no longer the leader")?;
            return link.send_last(&error(&why)).await.map_err(|why| why.to_string());
        }
    };

    let mut first_messages = if old_session.is_some() { rescinds } else { Vec::new() };
    first_messages.push(registered(
        &(&framework).into(),
        &about.master_info(),
        has_subscribed && !takes_over,
    ));

    let start = SessionStart { framework, token, login, epoch, principal, audit };
    let session = Arc::new(Session::new(start, connection, outgoing));
    lock(&drivers.sessions).insert(peer.clone(), session.clone());
    background::spawn(forward(drivers.clone(), peer.clone(), session, link, first_messages, events));
    Ok(())
}

/// Returns the driver's authentication, from a recent exchange or its earlier session, and checks the framework's principal
/// against it. `None` if the driver has none and needs none. The errors have Mesos' texts.
fn check_credentials(
    drivers: &Drivers,
    peer: &Peer,
    old_session: Option<&Session>,
    subscription: &mut Subscription,
) -> Result<Option<AuthenticatedPrincipal>, String> {
    let recent = lock(&drivers.authentications).login(std::time::Instant::now(), peer);
    let login = recent.or_else(|| old_session?.login.clone()).filter(|login| drivers.logins().accepts(login));
    let Some(AuthenticatedPrincipal { principal, .. }) = &login else {
        return if drivers.is_authentication_required() { Err(not_authenticated(peer)) } else { Ok(None) };
    };
    scheduler::check_principal(Some(principal.clone()), &mut subscription.info).map_err(|_| {
        let claimed = subscription.info.principal();
        format!("Framework principal '{claimed}' does not match authenticated principal '{principal}'")
    })?;
    Ok(login)
}

/// The state of a framework before a subscription with its id.
#[derive(Default)]
struct Known {
    is_connected: bool,
    /// Whether it has subscribed to this leader before.
    has_subscribed: bool,
    /// Messages about its offers. The logic drops offers without events, since a v1 scheduler forgets them by itself.
    rescinds: Vec<Message>,
}

/// Looks up the state of a framework; the default without an id, or for an unknown one.
async fn known(drivers: &Drivers, framework: Option<&FrameworkId>) -> Result<Known, String> {
    let Some(framework) = framework else { return Ok(Known::default()) };
    let view = drivers.api.handle.view().await.map_err(|_| "this master is shutting down")?;
    let Some(row) = view.frameworks.get(framework) else { return Ok(Known::default()) };
    let offers = view.offers.values().filter(|offer| offer.framework == *framework);
    Ok(Known {
        is_connected: row.stream.is_some(),
        has_subscribed: !row.recovered,
        rescinds: offers.map(|offer| rescind((&offer.id).into())).collect(),
    })
}

/// Subscribes, and waits for the first event. The error is the reason of a refusal; none if the driver may try again.
async fn open_stream(
    drivers: &Drivers,
    peer: &Peer,
    login: Option<&AuthenticatedPrincipal>,
    outgoing: ConnectionHandle,
    audit: &SubscriptionAudit,
    subscription: Subscription,
) -> Result<(String, FrameworkId, StreamReceiver<SchedulerEvent>), Option<String>> {
    let opened =
        scheduler::open_stream(&drivers.api, caller(peer, login), outgoing.clone(), subscription).await;
    let (token, mut events) = opened
        .map_err(|refusal| refusal.status().is_client_error().then(|| reason(&Response::from(refusal))))?;
    let first = tokio::select! {
        first = events.next() => first,
        () = outgoing.close_requested() => None,
    };
    match first.inspect(|first| audit.observe(first)) {
        Some(SchedulerEvent::Subscribed { framework }) => Ok((token, framework, events)),
        Some(SchedulerEvent::Error(why)) => Err(Some(why.to_string())),
        _ => Err(None),
    }
}
