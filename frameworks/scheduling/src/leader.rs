//! Takes part in the leader election, and runs the scheduler while this process leads. All state of a leader is dropped
//! at the end of its term.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use background::JoinSet;
use coordination::{
    CandidateInfo, FencedStore, FencedStoreError, FileStore, LeaderContender, LeaderDetector, LeaderTerm,
    Leadership, ZooKeeperStore,
};
use sdk::grants::GrantsCopy;
use sdk::http::HttpClient;
use tokio::sync::{oneshot, watch};

use crate::handover::Handover;
use crate::{LeadershipState, LoopHandle, SchedulerError, SchedulerLogic, Term};

/// How long a process that gave up leadership waits before it takes part in the election again, so that another one
/// gets the chance.
const CONTEND_AGAIN_DELAY: Duration = Duration::from_secs(2);
/// How long a leader that is stopping may take to write its decisions and to respond to its clients.
const SHUTDOWN_TIMEOUT: Duration = Duration::from_secs(5);

#[derive(Debug)]
pub enum TermEnd {
    /// This process no longer leads. It takes part in the next election.
    Lost(String),
    /// This process can't continue.
    Failed(SchedulerError),
}

impl From<FencedStoreError> for TermEnd {
    fn from(error: FencedStoreError) -> TermEnd {
        if error.is_transient() {
            TermEnd::Lost(model::error_chain(&error))
        } else {
            TermEnd::Failed(error.into())
        }
    }
}

/// The parts of the service that differ between schedulers.
pub trait Service: Send + Sync + 'static {
    type Logic: SchedulerLogic;

    /// The API's access to the scheduler on the leader.
    type Handle: Clone + Send + Sync + 'static;

    /// The scheduler's name, which is also that of its records.
    const NAME: &'static str;

    /// Starts the leader's background tasks. Dropping the set aborts them.
    fn start_term(&self, term: Term) -> Result<(Self::Handle, JoinSet<TermEnd>), TermEnd>;

    fn event_loop(handle: &Self::Handle) -> &LoopHandle<Self::Logic>;
}

/// Everything that [`lead`] needs.
pub(crate) struct LeaderContext<S: Service> {
    pub service: S,
    pub client: HttpClient,
    pub grants: GrantsCopy,
    pub contender: Arc<dyn LeaderContender>,
    pub candidate: CandidateInfo,
    /// The store for the records, if they aren't in ZooKeeper.
    pub store: Option<FileStore>,
    pub detector: Arc<dyn LeaderDetector>,
    pub handover: Handover,
    pub state: watch::Sender<LeadershipState<S::Handle>>,
}

/// Takes part in elections and leads, until the process stops or an error prevents that.
pub(crate) async fn lead<S: Service>(
    context: LeaderContext<S>,
    mut stop: oneshot::Receiver<()>,
) -> Result<(), SchedulerError> {
    // Reloads certificates, credentials and grants when they change, until this function returns.
    let mut loops = background::Loops::default();
    loops.start_finite("certificate reload", context.client.follow_files());
    loops.start(
        "copy of the grants",
        context.grants.clone().follow(context.client.clone(), context.detector.leader()),
    );

    let result = loop {
        let mut leadership = context.contender.contend(context.candidate.clone());
        let term = tokio::select! {
            term = elected(&mut leadership) => term,
            _ = &mut stop => break Ok(()),
        };
        let Some(term) = term else { break Err(SchedulerError::Stopped("leader election")) };

        let mut leading = pin!(lead_term(&context, &term, &mut leadership));
        let end = tokio::select! {
            end = &mut leading => end,
            _ = &mut stop => break finish::<S>(&context.state, leading).await,
        };

        context.state.send_replace(LeadershipState::Standby);
        match end {
            TermEnd::Failed(error) => break Err(error),
            TermEnd::Lost(why) => tracing::warn!(why, "lost leadership; rejoining the election"),
        }

        // A lease also expires while ZooKeeper elects. Withdrawing then would put this process behind a dead host's candidate.
        if !term.lease.holds() {
            continue;
        }
        context.contender.withdraw().await;
        tokio::select! {
            () = tokio::time::sleep(CONTEND_AGAIN_DELAY) => {}
            _ = &mut stop => break Ok(()),
        }
    };

    context.state.send_replace(LeadershipState::Standby);
    context.contender.withdraw().await;
    result
}

/// Gives a leader time to execute its decisions. The next leader finds out about the rest.
async fn finish<S: Service>(
    state: &watch::Sender<LeadershipState<S::Handle>>,
    term: impl Future<Output = TermEnd>,
) -> Result<(), SchedulerError> {
    let LeadershipState::Leading(leader) = state.borrow().clone() else { return Ok(()) };
    let end = async { tokio::join!(S::event_loop(&leader).abdicate(), term) };
    match tokio::time::timeout(SHUTDOWN_TIMEOUT, end).await {
        Ok(((), TermEnd::Failed(error))) => Err(error),
        _ => Ok(()),
    }
}

/// Waits until this process is elected. Returns none if the election has stopped.
async fn elected(leadership: &mut watch::Receiver<Leadership>) -> Option<LeaderTerm> {
    let holds = |now: &Leadership| now.term().is_some_and(|term| term.lease.holds());
    leadership.wait_for(holds).await.ok()?.term().cloned()
}

/// Leads until the term is over.
async fn lead_term<S: Service>(
    context: &LeaderContext<S>,
    term: &LeaderTerm,
    leadership: &mut watch::Receiver<Leadership>,
) -> TermEnd {
    context.state.send_replace(LeadershipState::Elected);
    let lost = async {
        let is_over = |now: &Leadership| now.term().is_none_or(|now| !now.lease.is(&term.lease));
        let has_ended = leadership.wait_for(is_over).await.is_ok();
        // A process without competitors never loses its leadership.
        if !has_ended {
            std::future::pending::<()>().await;
        }
    };
    tokio::select! {
        end = run_term(context, term) => end,
        () = lost => TermEnd::Lost("it is no longer elected".to_owned()),
    }
}

/// Starts the term's parts, and returns when the first of them exits.
async fn run_term<S: Service>(context: &LeaderContext<S>, term: &LeaderTerm) -> TermEnd {
    let (handle, mut parts) = match start_term(context, term).await {
        Ok(started) => started,
        Err(end) => return end,
    };

    let event_loop = S::event_loop(&handle);
    let handover = async {
        // Without ZooKeeper there are no standbys.
        if let Some(session) = &term.session {
            context.handover.wait_until_due(session, &|| event_loop.problem().is_none()).await;
            tracing::info!("cut off from the master; handing over to a standby");
            event_loop.abdicate().await;
        }
        // The outbox ends the term, after it has executed all earlier effects.
        std::future::pending::<TermEnd>().await
    };

    // The other parts are aborted when this returns.
    tokio::select! {
        exited = parts.join_next() => match exited {
            Some(Ok(end)) => end,
            _ => TermEnd::Failed(SchedulerError::Stopped("main loop")),
        },
        end = handover => end,
    }
}

/// Takes over the records, which fences off any earlier leader, before the scheduler starts.
async fn start_term<S: Service>(
    context: &LeaderContext<S>,
    term: &LeaderTerm,
) -> Result<(S::Handle, JoinSet<TermEnd>), TermEnd> {
    let mut store = open(context, term)?;
    let contents = store.lead(1).await?;
    let new_term = Term {
        contents,
        own: context.candidate.leader.clone(),
        store,
        lease: term.lease.clone(),
        detector: context.detector.clone(),
        client: context.client.clone(),
        grants: context.grants.clone(),
    };
    let (handle, parts) = context.service.start_term(new_term)?;
    context.state.send_replace(LeadershipState::Leading(handle.clone()));
    Ok((handle, parts))
}

/// The store for this term: the local file if there is one, or else ZooKeeper through the election's session.
fn open<S: Service>(context: &LeaderContext<S>, term: &LeaderTerm) -> Result<Box<dyn FencedStore>, TermEnd> {
    match (&context.store, &term.session) {
        (Some(file), _) => Ok(Box::new(file.share())),
        (None, Some(session)) => {
            Ok(Box::new(ZooKeeperStore::new(session.clone(), &format!("tepui_{}", S::NAME))))
        }
        (None, None) => Err(TermEnd::Failed(SchedulerError::Stopped("session with the ensemble"))),
    }
}
