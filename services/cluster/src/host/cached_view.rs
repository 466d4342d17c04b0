//! A running host's copy of the view.

use model::error_chain;
use tokio::sync::{Mutex, watch};

use crate::{ClusterError, ClusterView, Membership};

/// The newest view that this host knows. It is written to disk before it is published.
#[derive(Debug)]
pub(crate) struct CachedView {
    member: Mutex<Membership>,
    published: watch::Sender<ClusterView>,
}

impl CachedView {
    pub(crate) fn new(member: Membership) -> CachedView {
        CachedView { published: watch::Sender::new(member.view.clone()), member: Mutex::new(member) }
    }

    pub(crate) fn subscribe(&self) -> watch::Receiver<ClusterView> {
        self.published.subscribe()
    }

    pub(crate) fn current(&self) -> ClusterView {
        self.published.borrow().clone()
    }

    /// Adopts a view if it is newer.
    ///
    /// # Errors
    /// This host is a server, and the view doesn't have it, or has another storage and can't be written. A server that
    /// restarted with an outdated storage phase would use the wrong records.
    pub(crate) async fn accept(&self, view: ClusterView) -> Result<(), ClusterError> {
        let mut member = self.member.lock().await;
        if !view.is_newer_than(&member.view) {
            return Ok(());
        }
        let number = |view: &ClusterView| view.server(member.address).map(|server| server.number);
        if member.is_server() && number(&view) != number(&member.view) {
            return Err(ClusterError::ServerRemoved(member.layout.root().to_owned()));
        }
        let must_persist = member.is_server() && view.storage != member.view.storage;
        let updated_member = Membership { view, ..member.clone() };
        let copy = updated_member.clone();
        match background::spawn_blocking(move || copy.write()).await.unwrap_or(Err(ClusterError::Ended)) {
            Err(error) if must_persist => return Err(error),
            Err(error) => tracing::warn!("failed to cache the list of servers: {}", error_chain(&error)),
            Ok(()) => {}
        }
        self.published.send_replace(updated_member.view.clone());
        *member = updated_member;
        Ok(())
    }
}
