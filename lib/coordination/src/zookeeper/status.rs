//! Tracks whether this process is connected to ZooKeeper, for its metrics.

use std::sync::{Arc, Mutex, Weak};

use locking::lock;
use zookeeper_client::{SessionState, StateWatcher};

/// State of the current session, if there is one.
type Session = Mutex<Option<StateWatcher>>;

/// All sessions of this process.
static SESSIONS: Mutex<Vec<Weak<Session>>> = Mutex::new(Vec::new());

/// Publishes the state of a session and of those that replace it.
#[derive(Debug)]
pub(super) struct SessionStatus(Arc<Session>);

impl SessionStatus {
    pub(super) fn new() -> SessionStatus {
        let session = Arc::default();
        lock(&SESSIONS).push(Arc::downgrade(&session));
        SessionStatus(session)
    }

    pub(super) fn set(&self, state: Option<StateWatcher>) {
        *lock(&self.0) = state;
    }
}

/// Whether all sessions of this process are connected to a server; none if it doesn't use ZooKeeper.
pub fn is_zookeeper_connected() -> Option<bool> {
    let mut sessions = lock(&SESSIONS);
    sessions.retain(|session| session.strong_count() > 0);
    let is_connected = |session: Arc<Session>| {
        let state = lock(&session).as_ref().map(StateWatcher::peek_state);
        matches!(state, Some(SessionState::SyncConnected | SessionState::ConnectedReadOnly))
    };
    let connected: Vec<bool> = sessions.iter().filter_map(Weak::upgrade).map(is_connected).collect();
    (!connected.is_empty()).then(|| connected.into_iter().all(|is_up| is_up))
}
