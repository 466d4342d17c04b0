//! Keeps a candidate that has seen its store from leading after ZooKeeper has lost it.
//!
//! Every candidate reads the store's head with each reading of the election, so standbys know the store too.
//!
//! - While the store is absent, the candidate keeps its node, so that a new process behind it can't lead either.
//! - If a new process was first and has created a store, the candidate leaves the election. A host that returns with an
//!   outdated work directory must not block a cluster that was rebuilt on purpose.
//! - A restored or imported store ends the refusal, without a restart.

mod marker;
mod sighting;

use std::path::PathBuf;

use marker::Marker;
use sighting::Sighting;
pub(crate) use sighting::{FoundStore, StoreLoss};

/// How a process knows that its store should exist.
#[derive(Clone, Debug)]
pub enum StoreExpectation {
    /// A separate daemon expects the store once it has seen it. Without a work directory, a restart forgets that.
    OnceSeen { work_dir: Option<PathBuf>, accept_empty: bool },
    /// `tepui server` copies its stores to ZooKeeper before any election.
    Always,
}

/// Publishes why this process doesn't lead on a store, or with `None` that it may again.
pub type ReportLoss = fn(store: &str, cause: Option<&str>, remedy: &str);

/// What a candidate knows about its store; see [`ZooKeeper::start_guarded`](crate::ZooKeeper::start_guarded).
#[derive(Debug)]
pub struct StoreGuard {
    name: String,
    expectation: StoreExpectation,
    report: ReportLoss,
    marker: Marker,
    /// The content of the file, so that only changes are written.
    saved: Marker,
    loss: Option<StoreLoss>,
}

impl StoreGuard {
    /// Guards the store in the node `tepui_<name>`.
    pub fn new(name: &str, expectation: StoreExpectation, report: ReportLoss) -> StoreGuard {
        let mut guard = StoreGuard {
            name: name.to_owned(),
            expectation,
            report,
            marker: Marker::default(),
            saved: Marker::default(),
            loss: None,
        };
        if let Some(file) = guard.file() {
            match Marker::read(&file) {
                Ok(marker) => guard.saved = marker,
                Err(error) => tracing::warn!(%error, "failed to read {}", file.display()),
            }
        }
        guard.marker = guard.saved.clone();
        guard.marker.is_flag_spent &= guard.has_flag();
        guard
    }

    pub(crate) fn node(&self) -> String {
        format!("tepui_{}", self.name)
    }

    pub(crate) fn loss(&self) -> Option<&StoreLoss> {
        self.loss.as_ref()
    }

    /// Whether the operator accepts the store as it is. A flag that was left on doesn't cover a later loss.
    pub(crate) fn accepts_empty(&self) -> bool {
        self.has_flag() && !self.marker.is_flag_spent
    }

    /// Compares the store at `root` with what is known, and reports a change of the result. `now` is in Unix milliseconds.
    pub(crate) async fn observe(&mut self, root: &str, found: FoundStore, now: u64) {
        if matches!(self.expectation, StoreExpectation::Always) {
            self.marker.sighting = Some(Sighting::new(root, FoundStore::Established, 0));
        }
        let is_known = self.marker.sighting.as_ref().is_some_and(|sighting| sighting.is_at(root));
        if found != FoundStore::Absent && (!is_known || self.accepts_empty()) {
            self.marker =
                Marker { sighting: Some(Sighting::new(root, found, now)), is_flag_spent: self.has_flag() };
        }
        self.save().await;
        let loss = self.marker.sighting.as_ref().and_then(|sighting| sighting.loss(root, found));
        if loss != self.loss {
            let cause = loss.as_ref().map(|loss| format!("{loss}, so this process doesn't lead"));
            (self.report)(&self.name, cause.as_deref(), &self.remedy());
            self.loss = loss;
        }
    }

    fn has_flag(&self) -> bool {
        matches!(self.expectation, StoreExpectation::OnceSeen { accept_empty: true, .. })
    }

    fn file(&self) -> Option<PathBuf> {
        let StoreExpectation::OnceSeen { work_dir, .. } = &self.expectation else { return None };
        Some(work_dir.as_ref()?.join(format!("{}.seen", self.name)))
    }

    /// A failure is only logged, because the records themselves need no work directory.
    async fn save(&mut self) {
        if self.marker == self.saved {
            return;
        }
        self.saved = self.marker.clone();
        let Some(file) = self.file() else { return };
        let marker = self.marker.clone();
        let write = move || {
            if let Err(error) = marker.write(&file) {
                tracing::warn!(%error, "failed to write {}; after a restart, an empty ZooKeeper may pass for a new cluster", file.display());
            }
        };
        // The task is cancelled only when the runtime shuts down.
        let _ = background::spawn_blocking(write).await;
    }

    fn remedy(&self) -> String {
        if matches!(self.expectation, StoreExpectation::Always) {
            return "bring back ZooKeeper's data directories, or stop the servers and run `tepui restore` with a backup".to_owned();
        }
        let restart = if self.marker.is_flag_spent {
            "restart once without --accept_empty_store, which was left on, and then with it"
        } else {
            "restart with --accept_empty_store"
        };
        format!(
            "check --zk, and bring back ZooKeeper's data directories or run `tepui ensemble restore` with a backup; to go \
             on without the records, {restart}"
        )
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;

    use super::FoundStore::{Absent, Established, StartedEmpty};
    use super::*;

    fn start(work_dir: &Path, accept_empty: bool) -> StoreGuard {
        let expectation = StoreExpectation::OnceSeen { work_dir: Some(work_dir.to_owned()), accept_empty };
        StoreGuard::new("jobs", expectation, |_, _, _| {})
    }

    async fn is_refused(guard: &mut StoreGuard, found: FoundStore) -> bool {
        guard.observe("/a/tepui_jobs", found, 100).await;
        guard.loss().is_some()
    }

    #[tokio::test]
    async fn a_seen_store_is_remembered_across_restarts() {
        let dir = tempfile::tempdir().unwrap();
        assert!(!is_refused(&mut start(dir.path(), false), Absent).await);
        assert!(!is_refused(&mut start(dir.path(), false), StartedEmpty(50)).await);
        assert!(is_refused(&mut start(dir.path(), false), StartedEmpty(200)).await);
        std::fs::write(dir.path().join("jobs.seen"), "damaged").unwrap();
        let mut guard = start(dir.path(), false);
        assert!(is_refused(&mut guard, Absent).await);
        assert!(!is_refused(&mut guard, StartedEmpty(50)).await);
    }

    #[tokio::test]
    async fn a_flag_that_is_left_on_accepts_no_later_loss() {
        let dir = tempfile::tempdir().unwrap();
        let mut guard = start(dir.path(), true);
        assert!(!is_refused(&mut guard, Established).await);
        assert!(is_refused(&mut guard, StartedEmpty(200)).await);
        for accept_empty in [true, true, false] {
            assert!(is_refused(&mut start(dir.path(), accept_empty), StartedEmpty(200)).await);
        }
        for accept_empty in [true, false] {
            assert!(!is_refused(&mut start(dir.path(), accept_empty), StartedEmpty(200)).await);
        }
    }

    #[tokio::test]
    async fn a_server_expects_a_store_that_it_has_never_seen() {
        let mut guard = StoreGuard::new("jobs", StoreExpectation::Always, |_, _, _| {});
        assert!(is_refused(&mut guard, Absent).await);
        assert!(!is_refused(&mut guard, Established).await);
    }
}
