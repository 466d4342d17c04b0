//! Leads the cluster service on the embedded store or in ZooKeeper: applies one call at a time, and stores its changes
//! before it answers.

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use authority::now;
use coordination::{
    CandidateInfo, FencedStore, FileStore, LeaderContender as _, LeaderDetector, Leadership, Lease,
    ZooKeeper, ZooKeeperStore,
};
use model::error_chain;
use serde_json::json;
use tokio::sync::{mpsc, watch};

use super::Handle;
use super::handle::{Leading, PendingCall};
use crate::logic::State;
use crate::{ClusterError, STORE_NAME, host_port};

const PROBLEM_SOURCE: &str = "leader of the cluster service";
/// Calls that may wait for the leader. Beyond that their senders wait.
const MAX_WAITING_CALLS: usize = 256;
/// Pause after a lost term, which gives another server the chance to lead.
const CONTEND_AGAIN_DELAY: Duration = Duration::from_secs(1);

/// This server's access to the cluster's records.
pub enum Backend {
    /// None: all calls go to another server.
    Forward,
    Embedded(FileStore),
    /// Set this only after all records are copied: the first term completes the move.
    ZooKeeper {
        /// The election of the cluster service.
        election: Arc<ZooKeeper>,
        /// The election of the masters.
        master: Arc<dyn LeaderDetector>,
    },
}

impl fmt::Debug for Backend {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Backend::Forward => "Forward",
            Backend::Embedded(_) => "Embedded",
            Backend::ZooKeeper { .. } => "ZooKeeper",
        })
    }
}

async fn stopped(mut stop: watch::Receiver<bool>) {
    // An error means that the service is gone, which is a stop as well.
    let _ = stop.wait_for(|stop| *stop).await;
}

impl Backend {
    /// Runs until `stop` is set, or fails.
    pub(super) async fn run(self, handle: Handle, stop: watch::Receiver<bool>) -> Result<(), ClusterError> {
        let outcome = match self {
            Backend::Forward => {
                stopped(stop).await;
                Ok(())
            }
            Backend::Embedded(store) => {
                Term { handle: &handle, store: Box::new(store), lease: Lease::endless() }
                    .lead(false, stop)
                    .await
            }
            Backend::ZooKeeper { election, master } => {
                // Unlike a write to a file, one to ZooKeeper can be abandoned: the next leader fences it off.
                let outcome = tokio::select! {
                    error = contend(&handle, &election, stop.clone()) => Err(error),
                    () = follow_master(&handle, &*master) => Err(ClusterError::Ended),
                    () = stopped(stop) => Ok(()),
                };
                handle.0.leading.send_replace(None);
                election.withdraw().await;
                outcome
            }
        };

        handle.0.leading.send_replace(None);
        serving::problems::clear(PROBLEM_SOURCE);
        outcome
    }
}

/// Publishes the address of each leading master. Returns when the detector is gone.
async fn follow_master(handle: &Handle, detector: &dyn LeaderDetector) {
    let mut leader = detector.leader();
    loop {
        let server = leader.borrow_and_update().as_ref().and_then(|leader| leader.address.host.parse().ok());
        handle.0.master.set(server, handle.ports().master);
        if leader.changed().await.is_err() {
            return;
        }
    }
}

/// Takes part in elections and leads, until an error prevents that.
async fn contend(handle: &Handle, election: &ZooKeeper, stop: watch::Receiver<bool>) -> ClusterError {
    let info = json!({ "address": { "ip": handle.address(), "port": handle.ports().cluster } }).to_string();
    let candidate =
        CandidateInfo { leader: host_port(handle.address(), handle.ports().cluster).into(), info };

    loop {
        let mut leadership = election.contend(candidate.clone());
        let is_elected = |status: &Leadership| status.term().is_some_and(|term| term.lease.holds());
        let won = leadership.wait_for(is_elected).await.ok().and_then(|won| won.term().cloned());
        let Some((lease, session)) = won.and_then(|won| Some((won.lease, won.session?))) else {
            return ClusterError::Ended;
        };

        let term =
            Term { handle, store: Box::new(ZooKeeperStore::new(session, STORE_NAME)), lease: lease.clone() };
        let is_over = |status: &Leadership| status.term().is_none_or(|status| !status.lease.is(&lease));
        let outcome = tokio::select! {
            outcome = term.lead(true, stop.clone()) => outcome,
            _ = async { leadership.wait_for(is_over).await.is_ok() } => Ok(()),
        };

        handle.0.leading.send_replace(None);
        serving::problems::clear(PROBLEM_SOURCE);
        match outcome {
            Ok(()) => tracing::info!("stopped leading the cluster service"),
            Err(ClusterError::Store(error)) if error.is_transient() => {
                tracing::warn!("stopped leading the cluster service: {}", error_chain(&error));
            }
            Err(error) => return error,
        }

        // After an expired lease it keeps its place, ahead of a dead host's candidate.
        if lease.holds() {
            election.withdraw().await;
            tokio::time::sleep(CONTEND_AGAIN_DELAY).await;
        }
    }
}

struct Term<'a> {
    handle: &'a Handle,
    store: Box<dyn FencedStore>,
    lease: Lease,
}

impl Term<'_> {
    /// Answers calls until `stop` is set or the lease has expired.
    async fn lead(mut self, is_in_zookeeper: bool, stop: watch::Receiver<bool>) -> Result<(), ClusterError> {
        let mut state = State::load(&self.store.lead(1).await?.records)?;
        state.begin_term(&self.handle.0.view.current(), is_in_zookeeper);
        self.commit(&mut state).await?;
        let (sender, mut calls) = mpsc::channel(MAX_WAITING_CALLS);
        self.handle.0.leading.send_replace(Some(Leading { calls: sender, lease: self.lease.clone() }));
        loop {
            let pending = tokio::select! {
                pending = calls.recv() => pending,
                () = stopped(stop.clone()) => None,
            };
            let Some(PendingCall { call, reply }) = pending else {
                return Ok(());
            };
            if !self.lease.holds() {
                return Ok(());
            }
            let result = state.apply(call, now());
            self.commit(&mut state).await?;
            // The caller may have given up.
            let _ = reply.send(result);
        }
    }

    /// Stores the state's pending changes, and only then publishes its view.
    async fn commit(&mut self, state: &mut State) -> Result<(), ClusterError> {
        let changes = state.take_changes();
        if !changes.is_empty() {
            self.store.write(changes).await?;
        }
        serving::problems::set(
            PROBLEM_SOURCE,
            [state.limit_problems(), state.encryption_problems(now())].concat(),
        );
        self.handle.0.view.accept(state.view().clone()).await
    }
}
