//! Progress events of a pull.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use locking::lock;

use crate::digest::Digest;

/// Progress of one layer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum LayerEvent {
    /// The layer is part of the image and will be checked; `total` is its compressed size in bytes.
    Planned {
        /// Compressed bytes.
        total: u64,
    },
    /// The unpacked layer is already in the store; for a push, the registry has the layer.
    Cached,
    /// Compressed bytes arrived.
    Fetching {
        done: u64,
        /// Compressed bytes in all.
        total: u64,
    },
    /// The source failed or requested a pause; another attempt follows.
    Waiting {
        /// Time until the next attempt.
        pause: Duration,
    },
    /// Every byte arrived; the rest is being verified and written.
    Unpacking,
    /// The layer is verified and in the store.
    Done,
}

/// Receives the events of a pull. Calls come from several threads and must return quickly.
pub trait Progress: Send + Sync {
    /// `digest` is that of the compressed layer, as the manifest names it.
    fn layer(&self, digest: &Digest, event: LayerEvent);

    /// The registry failed or requested a pause before the layers are known; another attempt follows after the pause.
    fn waiting(&self, _why: &str, _pause: Duration) {}

    /// Bytes of a layer come from the agent with this host name, not from the registry.
    fn source(&self, _agent: &str) {}
}

/// Ignores every event.
#[derive(Debug, Clone, Copy, Default)]
pub struct NoProgress;

impl Progress for NoProgress {
    fn layer(&self, _digest: &Digest, _event: LayerEvent) {}
}

/// Passes events on to every caller that waits for the same pull.
#[derive(Default)]
pub(crate) struct Fanout {
    listeners: Mutex<Vec<Arc<dyn Progress>>>,
}

impl Fanout {
    pub(crate) fn join(&self, listener: Arc<dyn Progress>) {
        lock(&self.listeners).push(listener);
    }

    /// Copies the list, so that the lock is not held while the listeners are called.
    fn all(&self) -> Vec<Arc<dyn Progress>> {
        lock(&self.listeners).clone()
    }
}

impl Progress for Fanout {
    fn layer(&self, digest: &Digest, event: LayerEvent) {
        self.all().iter().for_each(|listener| listener.layer(digest, event));
    }

    fn waiting(&self, why: &str, pause: Duration) {
        self.all().iter().for_each(|listener| listener.waiting(why, pause));
    }

    fn source(&self, agent: &str) {
        self.all().iter().for_each(|listener| listener.source(agent));
    }
}
