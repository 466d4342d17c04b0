//! Events: all inputs of a scheduler's logic.

use model::{AgentId, FrameworkId, OfferId, TaskId};

use crate::{InverseOffer, Offer, Status};

/// An input of a scheduler's logic.
#[derive(Clone, Debug)]
pub enum Event<Stored, Request, Check> {
    /// This process became leader and has read the stored records. Always the first event.
    Elected(Box<Stored>),
    /// A new session with the master began. Earlier offers are void, and the master refuses calls of earlier sessions.
    Subscribed(FrameworkId),
    /// The master of that session is on this host.
    Connected(String),
    /// The session with the master is lost.
    Disconnected,
    Offers(Vec<Offer>),
    /// The master asks for tasks to be moved off agents.
    InverseOffers(Vec<InverseOffer>),
    /// The master withdrew an inverse offer.
    InverseOfferRescinded(OfferId),
    AgentLost(AgentId),
    /// Named volumes have changed. A session gets all of them before its first offer.
    Volumes(Box<model::volumes::VolumeUpdate>),
    /// Records of replicas have changed. A session that asks for them gets all before its first offer.
    Replicas(Box<model::replicas::ReplicaUpdate>),
    /// A status update, or the answer to a reconciliation.
    Status(Status),
    /// A launch was not sent, because its latest start had passed when its record was on disk.
    TooLate(TaskId),
    /// The result of a check that the scheduler itself runs.
    Check(Check),
    /// An API request. The number identifies the response.
    Request(u64, Request),
    /// The cluster is shutting down: no more launches, but terminal statuses are still recorded. The next leader
    /// continues.
    ClusterEnds,
    /// A timer is due, or the clock was set.
    Tick,
}
