//! Merges pulls of the same image or layer: callers that request it at the same time wait for the same work.

use std::collections::HashMap;
use std::hash::Hash;
use std::sync::{Arc, Mutex};

use futures_util::future::{BoxFuture, Shared, WeakShared};
use locking::lock;

use super::error::{LayerError, PullError};
use crate::digest::Digest;
use crate::progress::{Fanout, Progress};
use crate::reference::ImageName;
use crate::signature::TrustedKeys;
use crate::store::{AppGrant, CredentialFingerprint, Image, LayerLease};

/// All pulls in progress of one store.
#[derive(Default)]
pub(crate) struct InFlightPulls {
    pub(super) images: SingleFlight<ImageKey, Result<Image, PullError>>,
    pub(super) layers: SingleFlight<LayerKey, Result<Arc<LayerLease>, Arc<LayerError>>>,
}

/// Pulls are merged only if their options are the same.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct ImageKey {
    pub(super) name: ImageName,
    pub(super) force: bool,
    pub(super) grant: Option<CredentialFingerprint>,
    pub(super) app_grant: Option<AppGrant>,
    pub(super) fence: Option<String>,
    pub(super) excluded_dirs: Vec<std::path::PathBuf>,
    pub(super) trusted: Option<TrustedKeys>,
}

/// Downloads are merged only within a registry, so that one which stalls can't hold up the pulls from others.
#[derive(PartialEq, Eq, Hash)]
pub(super) struct LayerKey {
    pub(super) diff_id: Digest,
    pub(super) blob: Digest,
    pub(super) registry: Option<String>,
}

type Work<T> = BoxFuture<'static, T>;

/// Work in progress by key. The table holds only weak references: work stops when its last waiter is dropped.
pub(super) struct SingleFlight<K, T: Clone> {
    flights: Mutex<HashMap<K, Flight<T>>>,
}

struct Flight<T: Clone> {
    work: WeakShared<Work<T>>,
    fanout: Arc<Fanout>,
}

impl<K, T: Clone> Default for SingleFlight<K, T> {
    fn default() -> Self {
        Self { flights: Mutex::default() }
    }
}

impl<K: Eq + Hash, T: Clone> SingleFlight<K, T> {
    /// Joins the work for `key`, or starts it. `progress` receives its events from now on.
    pub(super) fn join(
        &self,
        key: K,
        progress: Arc<dyn Progress>,
        start: impl FnOnce(Arc<Fanout>) -> Work<T>,
    ) -> Shared<Work<T>> {
        use futures_util::FutureExt as _;
        let mut flights = lock(&self.flights);
        // `peek` gives the result of finished work, which is started again rather than joined.
        if let Some(flight) = flights.get(&key)
            && let Some(work) = flight.work.upgrade()
            && work.peek().is_none()
        {
            flight.fanout.join(progress);
            return work;
        }

        flights.retain(|_, flight| flight.work.upgrade().is_some_and(|work| work.peek().is_none()));
        let fanout = Arc::new(Fanout::default());
        fanout.join(progress);
        let work = start(fanout.clone()).shared();
        if let Some(weak) = work.downgrade() {
            flights.insert(key, Flight { work: weak, fanout });
        }
        work
    }
}
