//! Leader election, and the [`store`] in which a leader keeps its records.
//!
//! A single master needs no election ([`Standalone`]). Several masters elect their leader in a ZooKeeper ensemble
//! ([`ZooKeeper`]) and keep their records there ([`ZooKeeperStore`]).
//!
//! # How a master leads
//!
//! 1. [`election`] is pure logic. From the candidates' nodes, and the time at which they were *requested*, it decides
//!    which master leads and until when.
//! 2. `zookeeper/group.rs` keeps the session and reads the nodes. It hands out a [`LeaderTerm`]: a [`Lease`] and the
//!    session. The lease lasts two thirds of the session timeout, counted from the last request on `CLOCK_BOOTTIME`,
//!    which also counts time in which the host was suspended.
//! 3. A majority of the servers confirms each reading of the nodes: before it, the candidate sends a transaction that
//!    changes nothing. Reads and `sync` are not enough, because a ZooKeeper leader that has lost the other servers
//!    still answers them until it notices.
//! 4. `master/src/service/leader_election.rs` contends, leads for one term, then drops the whole state and contends
//!    again.
//!
//! No candidate leads while a master of Mesos is in the same election: see `mesos_masters.rs`. Nor does one whose store
//! ZooKeeper has lost: see `store_guard`.
//!
//! # Four fences
//!
//! A former leader may not know yet that another master leads. Four fences keep it from doing harm. Each is enough for
//! what it guards, and all are needed: the simulation fails without any one of them.
//!
//! | fence | how it works |
//! |---|---|
//! | lease | The master's main loop checks the lease before anything leaves the process. So a process that was stopped sends nothing when it goes on. |
//! | store | Each write is one transaction that names the writer's own candidate node and the head of the store as the writer left it. A new leader raises the epoch in the head before it reads. If the answer to a write is lost, the head shows whether the write was done. |
//! | epoch | Each message to an agent carries the leader's epoch, and agents refuse lower epochs than they have seen. Agents report the highest one when they register, so a former leader whose node was deleted refuses them. |
//! | connections | When a term ends, messages that wait for agents and schedulers are dropped and their connections are closed. |
//!
//! The lease must be shorter than the session, and a majority must confirm each reading. The simulation fails without
//! either.
//!
//! The lease can't help if a session is closed from outside before its timeout, for example because an operator deletes
//! the leader's node. Then the other fences hold. If the former leader still acknowledged a terminal update, the next
//! one takes it from the list of terminated tasks that the agent reports, provided that both know a status of that run,
//! because task ids are used again (`master/src/logic/history.rs`). All other terminated tasks, a million in a large
//! cluster, are requested from a few agents at a time, and offers don't wait for them.
//!
//! Ids that a leader assigns are never assigned by another term. They begin with an id that is the process's own for
//! its first term, and new for each later term.
//!
//! # Agents and schedulers
//!
//! They stay with a master that answers them until ZooKeeper names another one. If ZooKeeper names none, they may only
//! be cut off from it themselves. A master that no longer leads closes its connections.
//!
//! # Tests
//!
//! - `tests/src/election` runs thousands of seeds of three masters in a modelled ensemble: majorities, servers that lag
//!   or have lost the majority without knowing it, sessions, `sync`, clocks that differ, masters that are cut off,
//!   stopped and killed.
//! - `tests/src/multi_master.rs` adds agents, schedulers and tasks: several masters may act as the leader, agents and
//!   schedulers connect to different ones, and answers to writes get lost.
//! - `integration/tests/all/system/chaos` makes real processes fail on their own network. Afterwards it checks the logs, which
//!   have the epoch of each action, and the transaction logs of the ZooKeeper servers. `drills.rs` has three failures
//!   that only one fence can stop: a leader's main loop goes on before the rest of a stopped process, a write is made
//!   after its writer's node was deleted, and an agent is led back to a former leader.

#![forbid(unsafe_code)]

mod address;
pub mod election;
#[doc(hidden)]
pub mod fuzzing;
pub mod lease;
mod master_locator;
mod mesos_masters;
mod standalone;
pub mod store;
mod store_guard;
mod url;
mod zookeeper;

use std::pin::Pin;

use tokio::sync::watch;

pub use address::{BadAddress, HostPort, Leader, without_login};
pub use lease::Lease;
pub use master_locator::{MasterLocator, MasterLocatorError, NoLeaderError};
pub use mesos_masters::{Eligibility, MesosMaster, is_mesos_master};
pub use standalone::Standalone;
pub use store::{FencedStore, FencedStoreError, FileStore, MemoryStore, RecordChange, StoreContents};
pub use store_guard::{ReportLoss, StoreExpectation, StoreGuard};
pub use url::{BadUrl, ZooKeeperUrl};
pub use zookeeper::store::ZooKeeperStore;
pub use zookeeper::{NoSession, Session, ZooKeeper, connect_to_zookeeper, is_zookeeper_connected};

/// Detects the leading master.
pub trait LeaderDetector: Send + Sync {
    /// The current leader, if any; the receiver is notified of each change.
    fn leader(&self) -> watch::Receiver<Option<Leader>>;

    /// The last known candidates in the order of succession, the leader first. Empty without an election.
    fn candidates(&self) -> watch::Receiver<Vec<Leader>> {
        watch::channel(Vec::new()).1
    }
}

/// Whether this process leads.
#[derive(Clone, Debug)]
pub enum Leadership {
    /// Another master leads, or none. A former leader must have stopped acting as one.
    Standby,
    /// This process leads.
    Leading(Box<LeaderTerm>),
}

/// A period of leadership.
#[derive(Clone, Debug)]
pub struct LeaderTerm {
    /// Once it has expired, this process must not send anything.
    pub lease: Lease,
    /// The leader's ZooKeeper session; none for a standalone master.
    pub session: Option<Session>,
}

impl Leadership {
    /// The present term, if this process leads.
    pub fn term(&self) -> Option<&LeaderTerm> {
        match self {
            Leadership::Leading(term) => Some(term),
            Leadership::Standby => None,
        }
    }
}

/// A candidate in the election.
#[derive(Clone, Debug)]
pub struct CandidateInfo {
    /// Its address for agents and schedulers.
    pub leader: Leader,
    /// Its MasterInfo in JSON, the content of its node, which detectors read.
    pub info: String,
}

/// Takes part in the leader election.
pub trait LeaderContender: Send + Sync {
    /// Joins the election, and joins it again whenever the candidate's node is lost.
    fn contend(&self, candidate: CandidateInfo) -> watch::Receiver<Leadership>;

    /// Whether a Mesos master keeps this process from leading; the receiver is notified of each change.
    fn eligibility(&self) -> watch::Receiver<Eligibility> {
        watch::channel(Eligibility::Eligible).1
    }

    /// Leaves the election, so that another candidate can lead at once. Completes when that is done or has failed.
    fn withdraw(&self) -> Pin<Box<dyn Future<Output = ()> + Send + '_>> {
        Box::pin(std::future::ready(()))
    }
}
