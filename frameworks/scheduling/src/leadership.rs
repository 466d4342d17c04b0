//! Leadership as the HTTP API sees it: whether this process leads, and the leader's address.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use coordination::Leader;
use tokio::sync::watch;

/// How long a request waits for a leader.
const LEADER_TIMEOUT: Duration = Duration::from_secs(10);

#[derive(Clone, Debug)]
pub enum LeadershipState<H> {
    /// Another process leads, or none yet.
    Standby,
    /// This process was elected, and is reading the records.
    Elected,
    Leading(H),
}

/// The process that handles a request.
#[derive(Clone, Debug)]
pub enum RequestTarget<H> {
    Local(H),
    Remote(Leader),
}

/// Finds the process that leads. `H` is the API's access to the scheduler on the leader. Clones share the same state.
#[derive(Clone, Debug)]
pub struct LeadershipHandle<H> {
    state: watch::Receiver<LeadershipState<H>>,
    leader: watch::Receiver<Option<Leader>>,
    own_address: Arc<OnceLock<Leader>>,
}

impl<H: Clone> LeadershipHandle<H> {
    pub(crate) fn new(
        state: watch::Receiver<LeadershipState<H>>,
        leader: watch::Receiver<Option<Leader>>,
    ) -> LeadershipHandle<H> {
        LeadershipHandle { state, leader, own_address: Arc::new(OnceLock::new()) }
    }

    /// Sets the address of this process, as soon as it is known.
    pub(crate) fn set_own_address(&self, address: Leader) {
        // Only called once.
        let _ = self.own_address.set(address);
    }

    pub fn own_address(&self) -> Option<&Leader> {
        self.own_address.get()
    }

    pub fn known_leader(&self) -> Option<Leader> {
        self.leader.borrow().clone()
    }

    /// Waits until another process than `former` leads.
    pub(crate) async fn replaced(&self, former: &Leader) {
        let is_other = |leader: &Option<Leader>| leader.as_ref().is_some_and(|leader| leader != former);
        if self.leader.clone().wait_for(is_other).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    pub fn state(&self) -> LeadershipState<H> {
        self.state.borrow().clone()
    }

    /// Waits for a leader that has read its records; `None` after a timeout.
    pub async fn request_target(&self) -> Option<RequestTarget<H>> {
        let (mut state, mut leader) = (self.state.clone(), self.leader.clone());
        let target = async {
            loop {
                let (local_state, elected) =
                    (state.borrow_and_update().clone(), leader.borrow_and_update().clone());
                match (local_state, elected) {
                    (LeadershipState::Leading(leader), _) => return Some(RequestTarget::Local(leader)),
                    (LeadershipState::Standby, Some(elected)) if Some(&elected) != self.own_address.get() => {
                        return Some(RequestTarget::Remote(elected));
                    }
                    _ => {}
                }
                let changed = tokio::select! {
                    changed = state.changed() => changed,
                    changed = leader.changed() => changed,
                };
                // A closed channel means that the process is stopping.
                changed.ok()?;
            }
        };
        tokio::time::timeout(LEADER_TIMEOUT, target).await.ok().flatten()
    }
}
