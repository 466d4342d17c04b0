//! The agents that have or pull one image, and the tree in which they pass it on.
//!
//! An agent that is still pulling is the parent only of agents that asked later. One that has the image never waits for
//! another. So no agents wait for each other in a cycle.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use wire::link::ImageResolution;

use super::peer::Peer;
use crate::logic::ids::LinkId;

/// An agent with fewer children than this is free. Beyond it, the one with the fewest is chosen.
const FANOUT: u32 = 2;
/// Maximum number of equally ranked candidates that are examined for one request.
const MAX_EXAMINED: usize = 32;
/// Maximum number of holders that are remembered for one image. This bounds the memory for images that all agents have.
const MAX_HOLDERS: usize = 256;
/// Maximum number of resolutions of one image; the oldest are dropped.
const MAX_RESOLUTIONS: usize = 64;
/// Maximum number of grants of one image. Beyond it, the half that was reported longest ago is dropped.
pub(super) const MAX_APP_GRANTS: usize = 4096;

/// How much of the image an agent can serve, best first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Stage {
    Complete,
    Pulling,
    /// It has the image, but not the blobs of all layers.
    Partial,
}

#[derive(Debug)]
struct Node {
    peer: Arc<Peer>,
    stage: Stage,
    /// Position in the order of joining. An agent that leaves and joins again gets a new one.
    order: u64,
    children: u32,
    parent: Option<Candidate>,
}

/// A possible parent, sorted by preference. Filling the earliest agents first keeps the tree shallow.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Candidate {
    /// 0 if it is free, and one more for each further child.
    load: u32,
    stage: Stage,
    order: u64,
    link: LinkId,
}

/// None stands for all zones.
type Zone = Option<Arc<str>>;

impl Node {
    /// The node's entries in the ranking: one for all zones, and one for its own zone.
    fn entries(&self, link: LinkId) -> Vec<(Zone, Candidate)> {
        if !self.peer.is_serving() {
            return Vec::new();
        }
        let load = self.children.saturating_sub(FANOUT - 1);
        let candidate = Candidate { load, stage: self.stage, order: self.order, link };
        let zones = [None].into_iter().chain(self.peer.zone.clone().map(Some));
        zones.map(|zone| (zone, candidate)).collect()
    }
}

/// A resolution, with the host name of the agent that reported it.
#[derive(Debug)]
pub(super) struct KnownResolution {
    pub(super) resolution: ImageResolution,
    pub(super) agent: String,
}

#[derive(Debug, Default)]
pub(super) struct Swarm {
    nodes: BTreeMap<LinkId, Node>,
    ranking: BTreeSet<(Zone, Candidate)>,
    /// Number of nodes that are not pulling.
    holders: usize,
    next_order: u64,
    /// Newest first. A resolution stays valid when its agent leaves, and is kept as long as any agent is in the swarm.
    resolutions: Vec<KnownResolution>,
    /// The apps that have pulled the image, with the order of their last reports. They are kept like resolutions.
    app_grants: BTreeMap<String, u64>,
    reported_grants: u64,
}

impl Swarm {
    pub(super) fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }

    pub(super) fn contains(&self, link: LinkId) -> bool {
        self.nodes.contains_key(&link)
    }

    pub(super) fn resolutions(&self) -> &[KnownResolution] {
        &self.resolutions
    }

    pub(super) fn has_app_grant(&self, grant: &str) -> bool {
        self.app_grants.contains_key(grant)
    }

    pub(super) fn add_app_grants(&mut self, grants: Vec<String>) {
        for grant in grants {
            self.reported_grants += 1;
            self.app_grants.insert(grant, self.reported_grants);
        }

        if self.app_grants.len() > MAX_APP_GRANTS {
            let mut orders: Vec<u64> = self.app_grants.values().copied().collect();
            orders.sort_unstable();
            self.app_grants.retain(|_, order| *order >= orders[orders.len() / 2]);
        }
    }

    /// Keeps the newest resolution for each tag and credential.
    pub(super) fn record(&mut self, resolution: ImageResolution, reporter: &Peer) {
        let is_same = |known: &KnownResolution| {
            known.resolution.tag == resolution.tag && known.resolution.login == resolution.login
        };
        let resolutions = &mut self.resolutions;
        if resolutions
            .iter()
            .any(|known| is_same(known) && known.resolution.resolved_at >= resolution.resolved_at)
        {
            return;
        }
        resolutions.retain(|known| !is_same(known));
        let position =
            resolutions.partition_point(|known| known.resolution.resolved_at > resolution.resolved_at);
        resolutions.insert(position, KnownResolution { resolution, agent: reporter.hostname.clone() });
        resolutions.truncate(MAX_RESOLUTIONS);
    }

    /// Records that an agent has the image. New holders beyond [`MAX_HOLDERS`] are ignored.
    pub(super) fn add_holder(&mut self, link: LinkId, peer: &Arc<Peer>, stage: Stage) {
        let is_holder = self.nodes.get(&link).is_some_and(|node| node.stage != Stage::Pulling);
        if is_holder || self.holders < MAX_HOLDERS {
            self.add(link, peer);
            self.change(link, |node| node.stage = stage);
        }
    }

    /// Adds an agent that wants the image. One that asks again leaves its parent, and keeps its place in the order.
    pub(super) fn start_pull(&mut self, link: LinkId, peer: &Arc<Peer>) {
        self.add(link, peer);
        self.leave_parent(link);
    }

    /// Frees the place at the agent's parent. The agent stays if it has reported the image.
    pub(super) fn finish_pull(&mut self, link: LinkId) {
        if self.nodes.get(&link).is_some_and(|node| node.stage == Stage::Pulling) {
            self.remove(link);
        } else {
            self.leave_parent(link);
        }
    }

    pub(super) fn remove(&mut self, link: LinkId) {
        self.leave_parent(link);
        self.take(link);
    }

    /// Chooses a free parent in the agent's zone, or else the best of all.
    pub(super) fn assign_parent(
        &mut self,
        link: LinkId,
        is_usable: &dyn Fn(LinkId, &Peer) -> bool,
    ) -> Option<Arc<Peer>> {
        let child = self.nodes.get(&link)?;
        let is_usable = |candidate: &Candidate| {
            candidate.link != link
                && self.nodes.get(&candidate.link).is_some_and(|node| is_usable(candidate.link, &node.peer))
        };
        let zone = &child.peer.zone;
        let nearby = zone.as_ref().and_then(|_| self.best(zone, child.order, &is_usable));
        let free_nearby = nearby.filter(|candidate| candidate.load == 0);
        let parent = free_nearby.or_else(|| self.best(&None, child.order, &is_usable))?;
        self.nodes.get_mut(&link)?.parent = Some(parent);
        self.change(parent.link, |node| node.children += 1);
        Some(self.nodes.get(&parent.link)?.peer.clone())
    }

    /// The best usable candidate in a zone that has the image, or has joined before the child.
    fn best(
        &self,
        zone: &Zone,
        child_order: u64,
        is_usable: &dyn Fn(&Candidate) -> bool,
    ) -> Option<Candidate> {
        let mut rank_start = Candidate { load: 0, stage: Stage::Complete, order: 0, link: LinkId(0) };
        loop {
            let entries = self.ranking.range((zone.clone(), rank_start)..);
            let in_zone = entries.take_while(|(entry_zone, _)| entry_zone == zone);
            let mut candidates = in_zone.map(|(_, candidate)| *candidate).peekable();
            let first = *candidates.peek()?;
            let has_same_rank =
                |candidate: &Candidate| candidate.load == first.load && candidate.stage == first.stage;
            let is_ahead_of_child =
                |candidate: &Candidate| candidate.stage != Stage::Pulling || candidate.order < child_order;
            let allowed = candidates.take_while(has_same_rank).take_while(is_ahead_of_child);
            if let Some(found) = allowed.take(MAX_EXAMINED).find(is_usable) {
                return Some(found);
            }
            // Skips to the next rank: the next combination of load and stage.
            rank_start = Candidate { order: u64::MAX, ..first };
        }
    }

    /// Adds an agent as pulling, at the end of the order, unless it is in the swarm already.
    fn add(&mut self, link: LinkId, peer: &Arc<Peer>) {
        if !self.contains(link) {
            self.next_order += 1;
            let order = self.next_order;
            self.put(
                link,
                Node { peer: peer.clone(), stage: Stage::Pulling, order, children: 0, parent: None },
            );
        }
    }

    fn leave_parent(&mut self, link: LinkId) {
        let Some(parent) = self.nodes.get_mut(&link).and_then(|node| node.parent.take()) else { return };
        // A parent that has left and joined again has a new `order`, and doesn't count this child.
        self.change(parent.link, |node| node.children -= u32::from(node.order == parent.order));
    }

    /// Changes a node by taking it out and putting it back, so that the ranking and the count of holders follow.
    fn change(&mut self, link: LinkId, change: impl FnOnce(&mut Node)) {
        if let Some(mut node) = self.take(link) {
            change(&mut node);
            self.put(link, node);
        }
    }

    /// Removes a node from the table and its indexes.
    fn take(&mut self, link: LinkId) -> Option<Node> {
        let node = self.nodes.remove(&link)?;
        for entry in node.entries(link) {
            self.ranking.remove(&entry);
        }
        self.holders -= usize::from(node.stage != Stage::Pulling);
        Some(node)
    }

    fn put(&mut self, link: LinkId, node: Node) {
        self.ranking.extend(node.entries(link));
        self.holders += usize::from(node.stage != Stage::Pulling);
        self.nodes.insert(link, node);
    }

    /// Checks the counts and the ranking against the nodes.
    #[cfg(test)]
    pub(super) fn assert_consistent(&self) {
        for (link, node) in &self.nodes {
            let is_child = |other: &&Node| {
                other.parent.is_some_and(|parent| parent.link == *link && parent.order == node.order)
            };
            assert_eq!(self.nodes.values().filter(is_child).count(), node.children as usize, "{link:?}");
        }
        assert_eq!(self.nodes.values().filter(|node| node.stage != Stage::Pulling).count(), self.holders);
        let entries: BTreeSet<_> = self.nodes.iter().flat_map(|(link, node)| node.entries(*link)).collect();
        assert_eq!(entries, self.ranking);
    }
}
