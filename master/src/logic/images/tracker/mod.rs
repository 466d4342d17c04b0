//! The tracker for peer-to-peer image distribution: tells an agent from which other agent to download an image, what
//! a name last meant while its registry is down, and whether an app has pulled a digest before.
//!
//! The first agent that wants an image goes to the registry. Later ones form a tree below the agents that have the image
//! or are still pulling it. An agent takes part for the lifetime of its link, and reports its images again on the next.

mod limits;
mod peer;
#[cfg(test)]
mod simulation;
mod swarm;
#[cfg(test)]
mod tests;

pub(crate) use limits::check_tracker_message;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wire::link::{self, from_tracker, to_tracker};

use crate::logic::ids::LinkId;
use crate::logic::state::State;
use peer::Peer;
use swarm::{Stage, Swarm};

/// Maximum number of images that one agent has or pulls. Further pulls go to the registry.
const MAX_IMAGES_PER_AGENT: usize = 1000;

/// `--image_sharing`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ImageSharing {
    /// Agents exchange blobs, and resolve names for each other while a registry is down.
    All,
    /// The same, but only the registry resolves tags.
    Digests,
    /// Agents use only registries.
    Off,
}

/// Sorted so that the images of a repository are adjacent.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct ImageKey {
    repository: String,
    platform: String,
    digest: String,
}

impl ImageKey {
    fn new(id: link::ImageId, peer: &Peer) -> ImageKey {
        ImageKey { repository: id.repository, platform: peer.announced.platform.clone(), digest: id.digest }
    }
}

#[derive(Debug)]
struct Member {
    peer: Arc<Peer>,
    /// The swarms that it is in. The keys are shared with the tracker's table.
    images: BTreeSet<Arc<ImageKey>>,
}

/// Which agent has or pulls which image.
#[derive(Debug, Default)]
pub(in crate::logic) struct Tracker {
    members: BTreeMap<LinkId, Member>,
    swarms: BTreeMap<Arc<ImageKey>, Swarm>,
}

impl Tracker {
    /// Adds an agent as a member without images, replacing what was known about its link.
    fn join(&mut self, link: LinkId, peer: Peer) {
        self.leave(link);
        self.members.insert(link, Member { peer: Arc::new(peer), images: BTreeSet::new() });
    }

    /// Forgets an agent whose link is closed. Its children notice that themselves, and ask again.
    pub(in crate::logic) fn leave(&mut self, link: LinkId) {
        for key in self.members.remove(&link).into_iter().flat_map(|member| member.images) {
            self.update(link, &key, |swarm| swarm.remove(link));
        }
    }

    fn peer(&self, link: LinkId) -> Option<Arc<Peer>> {
        Some(self.members.get(&link)?.peer.clone())
    }

    /// The shared key of an image, whose swarm is created if it is new. None if the agent has too many images.
    fn intern(&mut self, link: LinkId, key: ImageKey) -> Option<Arc<ImageKey>> {
        let images = &self.members.get(&link)?.images;
        if images.len() >= MAX_IMAGES_PER_AGENT && !images.contains(&key) {
            return None;
        }
        if let Some((shared, _)) = self.swarms.get_key_value(&key) {
            return Some(shared.clone());
        }
        let shared = Arc::new(key);
        self.swarms.insert(shared.clone(), Swarm::default());
        Some(shared)
    }

    /// Changes an agent's part in a swarm, and keeps the agent's list of images and the table of swarms consistent.
    fn update(&mut self, link: LinkId, key: &Arc<ImageKey>, change: impl FnOnce(&mut Swarm)) {
        let Some(swarm) = self.swarms.get_mut(key) else { return };
        change(swarm);
        if let Some(member) = self.members.get_mut(&link) {
            if swarm.contains(link) {
                member.images.insert(key.clone());
            } else {
                member.images.remove(key);
            }
        }
        if swarm.is_empty() {
            self.swarms.remove(key);
        }
    }

    /// Applies an agent's report of removed images, added images and finished pulls, in this order.
    fn report(&mut self, link: LinkId, report: link::SharedImages) {
        let Some(peer) = self.peer(link) else { return };
        for id in report.removed {
            self.update(link, &Arc::new(ImageKey::new(id, &peer)), |swarm| swarm.remove(link));
        }
        for image in report.added {
            let Some(key) = self.intern(link, ImageKey::new(image.id.unwrap_or_default(), &peer)) else {
                continue;
            };
            let stage = if image.complete { Stage::Complete } else { Stage::Partial };
            self.update(link, &key, |swarm| {
                swarm.add_holder(link, &peer, stage);
                swarm.add_app_grants(image.app_grants);
                image.resolutions.into_iter().for_each(|resolution| swarm.record(resolution, &peer));
            });
        }
        for id in report.finished {
            self.update(link, &Arc::new(ImageKey::new(id, &peer)), |swarm| swarm.finish_pull(link));
        }
    }

    /// Assigns a parent to an agent; none stands for the registry.
    fn find_parent(
        &mut self,
        link: LinkId,
        request: link::ImageWanted,
        is_responding: &dyn Fn(LinkId) -> bool,
    ) -> Option<link::ImageParent> {
        let link::ImageWanted { id, is_private, not_from, .. } = request;
        let child = self.peer(link)?;
        let key = self.intern(link, ImageKey::new(id?, &child))?;
        self.update(link, &key, |swarm| swarm.start_pull(link, &child));
        let is_usable = |candidate: LinkId, parent: &Peer| {
            parent.can_serve(&child, is_private)
                && !not_from.contains(&parent.address)
                && is_responding(candidate)
        };
        let parent = self.swarms.get_mut(&key)?.assign_parent(link, &is_usable)?;
        Some(parent.as_parent(&key.repository, &key.digest))
    }

    /// The newest resolution of a name that was anonymous or used one of the agent's credentials. Otherwise, for a
    /// digest, the grant of the agent's app.
    fn look_up(&self, link: LinkId, lookup: &link::ImageLookup) -> Option<link::KnownImage> {
        let id = link::ImageId { repository: lookup.repository.clone(), digest: lookup.digest.clone() };
        let first_key = Arc::new(ImageKey::new(id, &self.members.get(&link)?.peer));
        // A lookup by tag has an empty digest, which sorts first, so the range covers all images of the repository.
        let by_tag = first_key.digest.is_empty();
        let swarms = self.swarms.range(first_key.clone()..).take_while(|(key, _)| {
            key.repository == first_key.repository
                && key.platform == first_key.platform
                && (by_tag || key.digest == first_key.digest)
        });
        let resolutions =
            swarms.flat_map(|(key, swarm)| swarm.resolutions().iter().map(move |known| (key, known)));
        let allowed = resolutions.filter(|(_, known)| {
            let link::ImageResolution { tag, login, .. } = &known.resolution;
            (!by_tag || *tag == lookup.tag) && (login.is_empty() || lookup.logins.contains(login))
        });
        let Some((key, known)) = allowed.max_by_key(|(_, known)| known.resolution.resolved_at) else {
            return self.find_app_grant(&first_key, &lookup.logins);
        };
        Some(link::KnownImage {
            digest: key.digest.clone(),
            resolution: Some(known.resolution.clone()),
            agent: known.agent.clone(),
        })
    }

    fn find_app_grant(&self, key: &ImageKey, logins: &[String]) -> Option<link::KnownImage> {
        let swarm = self.swarms.get(key)?;
        let login = logins.iter().find(|login| swarm.has_app_grant(login))?.clone();
        let resolution = Some(link::ImageResolution { login, ..link::ImageResolution::default() });
        Some(link::KnownImage { digest: key.digest.clone(), resolution, agent: String::new() })
    }
}

/// Handles an agent's message, which has passed [`check_tracker_message`].
pub(in crate::logic) fn on_message(state: &mut State, link: LinkId, message: to_tracker::Body) {
    let sharing = state.settings.image_sharing;
    if sharing == ImageSharing::Off {
        return;
    }
    let Some(agent) = state.agents.on_link(link).cloned() else { return };

    let source = match message {
        to_tracker::Body::Peer(announced) => {
            if let Some(row) = state.agents.get(&agent) {
                state.tracker.join(link, Peer::new(&row.facts, announced));
            }
            return;
        }
        to_tracker::Body::Images(report) => return state.tracker.report(link, report),
        to_tracker::Body::Wanted(wanted) => {
            let agents = &state.agents;
            let is_responding = |link| {
                agents
                    .on_link(link)
                    .and_then(|id| agents.get(id))
                    .is_some_and(|row| row.silent_since.is_none())
            };
            let request = wanted.request;
            let parent = state.tracker.find_parent(link, wanted, &is_responding);
            link::ImageSource { request, parent, known: None }
        }
        to_tracker::Body::Lookup(lookup) => {
            let is_allowed = sharing == ImageSharing::All || !lookup.digest.is_empty();
            let known = if is_allowed { state.tracker.look_up(link, &lookup) } else { None };
            link::ImageSource { request: lookup.request, parent: None, known }
        }
    };

    state.send_to_agent(&agent, link::FromTracker { body: Some(from_tracker::Body::Source(source)) });
}

impl State {
    /// The message that lets a registered agent take part; none if sharing is off.
    pub(crate) fn start_image_sharing(&self) -> Option<link::FromTracker> {
        // Agents store fingerprints made with this key, so it is derived from the secrets key, which all leaders share.
        let keys = self.secrets.keys.as_deref().ok();
        let login_key = keys.map(|keys| keys.derive_key("registry logins")).unwrap_or_default().into();
        let body = Some(from_tracker::Body::Start(link::StartSharing { login_key }));
        (self.settings.image_sharing != ImageSharing::Off).then_some(link::FromTracker { body })
    }
}
