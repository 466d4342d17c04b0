//! An agent as a source of images, and the rules for which agents may exchange them.

use std::sync::Arc;

use security::TicketScope;
use wire::link;

use crate::logic::tables::AgentFacts;

#[derive(Debug)]
pub(super) struct Peer {
    /// `ip:port` at which its children connect.
    pub(super) address: String,
    pub(super) hostname: String,
    /// Region and zone.
    pub(super) zone: Option<Arc<str>>,
    pub(super) announced: link::ImagePeer,
}

impl Peer {
    pub(super) fn new(facts: &AgentFacts, announced: link::ImagePeer) -> Peer {
        let domain = facts.info.domain.as_ref().and_then(|domain| domain.fault_domain.as_ref());
        let loopback = &announced.loopback_address;
        Peer {
            address: if loopback.is_empty() { facts.address.clone() } else { loopback.clone() },
            hostname: facts.info.hostname.clone(),
            zone: domain.map(|domain| format!("{}/{}", domain.region.name, domain.zone.name).into()),
            announced,
        }
    }

    /// Whether the agent serves images to others. One that doesn't announces no ticket key.
    pub(super) fn is_serving(&self) -> bool {
        !self.announced.ticket_key.is_empty()
    }

    /// Whether the child can reach and verify this agent, and the connection is safe enough for the image.
    pub(super) fn can_serve(&self, child: &Peer, is_private: bool) -> bool {
        let parent = &self.announced;
        let receiver = &child.announced;
        let is_loopback = !parent.loopback_address.is_empty();
        if is_loopback && parent.host_id != receiver.host_id {
            return false;
        }
        if parent.uses_tls {
            return receiver.uses_tls;
        }
        // Without TLS, a private image travels only within one host, or between two agents that are both `insecure`.
        !is_private || is_loopback || (parent.insecure && receiver.insecure)
    }

    pub(super) fn as_parent(&self, repository: &str, digest: &str) -> link::ImageParent {
        link::ImageParent {
            address: self.address.clone(),
            hostname: self.hostname.clone(),
            ticket: TicketScope { repository, digest }.issue(&self.announced.ticket_key),
            uses_tls: self.announced.uses_tls,
            certified_by_name: self.announced.certified_by_name,
        }
    }
}
