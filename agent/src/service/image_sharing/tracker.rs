//! The client of the master's tracker. Its messages bypass the agent's state machine, since no task depends on them: a
//! pull that gets no answer uses the registry.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;
use std::time::Duration;

use bytes::Bytes;
use images::{ImageId, KnownName, NameLookup, Parent, ParentRequest, Resolution, SharedImage, Tracker};
use locking::lock;
use security::ClientTls;
use tokio::sync::{Notify, mpsc, oneshot};
use wire::link::{self, FromAgent, from_tracker, to_tracker};

use crate::containerizer::Pending;

/// Timeout for the assignment of a parent.
const PARENT_TIMEOUT: Duration = Duration::from_secs(1);
/// Timeout for a lookup. It is longer, because it has no fallback while the registry is down.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(5);

pub(crate) struct TrackerClient {
    peer: link::ImagePeer,
    /// Set by a master that offers sharing; useless once its link is closed.
    session: Mutex<Option<Session>>,
    /// Pulls whose end has not been reported yet.
    finished: Mutex<BTreeSet<ImageId>>,
    changed: Notify,
}

/// The state of one link.
struct Session {
    outbox: mpsc::WeakSender<FromAgent>,
    tls: Option<ClientTls>,
    login_key: Bytes,
    last_request: u64,
    waiting: BTreeMap<u64, oneshot::Sender<link::ImageSource>>,
    reported: BTreeMap<ImageId, SharedImage>,
}

impl Session {
    /// Queues a message for the tracker. None if the link is closed or its queue is full.
    fn send(&self, body: to_tracker::Body) -> Option<()> {
        self.outbox.upgrade()?.try_send(link::ToTracker { body: Some(body) }.into()).ok()
    }
}

impl TrackerClient {
    pub(super) fn new(peer: link::ImagePeer) -> TrackerClient {
        TrackerClient { peer, session: Mutex::default(), finished: Mutex::default(), changed: Notify::new() }
    }

    /// Handles a message that came on the link with this outbox and these TLS settings.
    pub(crate) fn receive(
        &self,
        message: link::FromTracker,
        outbox: &mpsc::WeakSender<FromAgent>,
        tls: Option<&ClientTls>,
    ) {
        let mut session = lock(&self.session);
        match message.body {
            Some(from_tracker::Body::Start(start)) => {
                let new_session = Session {
                    outbox: outbox.clone(),
                    tls: tls.cloned(),
                    login_key: start.login_key,
                    last_request: 0,
                    waiting: BTreeMap::new(),
                    reported: BTreeMap::new(),
                };
                // The session starts only if the agent could introduce itself.
                *session = new_session.send(to_tracker::Body::Peer(self.peer.clone())).map(|()| new_session);
                self.changed.notify_one();
            }
            Some(from_tracker::Body::Source(source)) => {
                if let Some(waiter) =
                    session.as_mut().and_then(|current| current.waiting.remove(&source.request))
                {
                    // The pull may have stopped waiting.
                    let _ = waiter.send(source);
                }
            }
            None => {}
        }
    }

    /// Waits until a report is due.
    pub(super) async fn changed(&self) {
        self.changed.notified().await;
    }

    /// As many finished pulls as fit into one report.
    pub(super) fn take_finished(&self) -> Vec<ImageId> {
        let mut finished = lock(&self.finished);
        std::iter::from_fn(|| finished.pop_first()).take(link::MAX_SHARED_IMAGES).collect()
    }

    /// Sends the differences between these images and those of the last report.
    pub(super) fn report(&self, images: &[SharedImage], finished: &[ImageId]) {
        let mut session = lock(&self.session);
        let Some(session) = session.as_mut() else { return };
        let current: BTreeMap<ImageId, SharedImage> =
            images.iter().map(|image| (image.id.clone(), image.clone())).collect();
        let added = images.iter().filter(|image| session.reported.get(&image.id) != Some(*image));
        let removed = session.reported.keys().filter(|id| !current.contains_key(*id));
        let report = link::SharedImages {
            added: added.map(image_message).collect(),
            removed: removed.map(id_message).collect(),
            finished: finished.iter().map(id_message).collect(),
        };
        if report != link::SharedImages::default() && session.send(to_tracker::Body::Images(report)).is_some()
        {
            session.reported = current;
        }
    }

    /// Sends the message that `build` makes for a request number, and waits for the answer. `None` without a session, if the
    /// message can't be sent, or after the timeout.
    async fn request(
        &self,
        timeout: Duration,
        build: impl FnOnce(u64) -> to_tracker::Body,
    ) -> Option<link::ImageSource> {
        let (waiter, answer) = oneshot::channel();
        {
            let mut session = lock(&self.session);
            let session = session.as_mut()?;
            session.last_request += 1;
            session.send(build(session.last_request))?;
            session.waiting.retain(|_, waiter| !waiter.is_closed());
            session.waiting.insert(session.last_request, waiter);
        }
        tokio::time::timeout(timeout, answer).await.ok()?.ok()
    }

    fn tls(&self) -> Option<ClientTls> {
        lock(&self.session).as_ref()?.tls.clone()
    }
}

impl Tracker for TrackerClient {
    fn login_key(&self) -> Option<Bytes> {
        let session = lock(&self.session);
        session
            .as_ref()
            .filter(|current| current.outbox.strong_count() > 0)
            .map(|current| current.login_key.clone())
    }

    fn is_serving(&self) -> bool {
        !self.peer.ticket_key.is_empty()
    }

    fn find_parent(&self, parent_request: ParentRequest) -> Pending<'_, Option<Parent>> {
        let build = move |request| {
            to_tracker::Body::Wanted(link::ImageWanted {
                request,
                id: Some(id_message(&parent_request.image)),
                is_private: parent_request.is_private,
                not_from: parent_request.not_from.iter().map(ToString::to_string).collect(),
            })
        };
        Box::pin(async move {
            let parent = self.request(PARENT_TIMEOUT, build).await?.parent?;
            Some(Parent {
                address: parent.address.parse().ok()?,
                hostname: parent.hostname,
                ticket: parent.ticket,
                tls: if parent.uses_tls { Some(self.tls()?.config()) } else { None },
                is_certified_by_name: parent.certified_by_name,
            })
        })
    }

    fn look_up(&self, name: NameLookup) -> Pending<'_, Option<KnownName>> {
        let NameLookup { repository, tag, digest, logins } = name;
        let digest = digest.map(|digest| digest.to_string()).unwrap_or_default();
        let build = move |request| {
            to_tracker::Body::Lookup(link::ImageLookup { request, repository, tag, digest, logins })
        };
        Box::pin(async move {
            let known = self.request(LOOKUP_TIMEOUT, build).await?.known?;
            let link::ImageResolution { tag, login, resolved_at } = known.resolution?;
            let resolution = Resolution { tag, login, resolved_at };
            Some(KnownName { digest: known.digest.parse().ok()?, resolution, agent: known.agent })
        })
    }

    fn pull_finished(&self, image: &ImageId) {
        lock(&self.finished).insert(image.clone());
        self.changed.notify_one();
    }

    fn grants_changed(&self) {
        self.changed.notify_one();
    }
}

fn id_message(id: &ImageId) -> link::ImageId {
    link::ImageId { repository: id.repository.clone(), digest: id.digest.to_string() }
}

fn image_message(image: &SharedImage) -> link::SharedImage {
    let newest = image.resolutions.iter().take(link::MAX_SHARED_RESOLUTIONS).cloned();
    let convert = |Resolution { tag, login, resolved_at }| link::ImageResolution { tag, login, resolved_at };
    link::SharedImage {
        id: Some(id_message(&image.id)),
        complete: image.is_complete,
        resolutions: newest.map(convert).collect(),
        app_grants: image.app_grants.iter().take(link::MAX_SHARED_GRANTS).cloned().collect(),
    }
}
