//! Keeps records in memory, until the process exits.

use std::future::ready;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use super::{FencedStore, FencedStoreError, RecordChange, StoreContents, StoreFuture, next_epoch};

/// A store in memory.
#[derive(Debug, Default)]
pub struct MemoryStore {
    contents: Arc<Mutex<StoreContents>>,
    /// This leader's epoch; none if it can't write.
    epoch: Option<u64>,
}

impl MemoryStore {
    /// The same records for another leader.
    pub fn share(&self) -> MemoryStore {
        MemoryStore { contents: self.contents.clone(), epoch: None }
    }

    fn contents(&self) -> MutexGuard<'_, StoreContents> {
        // The lock can't be poisoned: no code panics while holding it.
        self.contents.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn apply(&self, changes: Vec<RecordChange>) -> Result<(), FencedStoreError> {
        changes.iter().try_for_each(RecordChange::check)?;
        let mut contents = self.contents();
        if self.epoch != Some(contents.epoch) {
            let why = if self.epoch.is_some() {
                "another leader has taken over"
            } else {
                "this process has not acquired it"
            };
            return Err(FencedStoreError::Fenced { store: "the records in memory".to_owned(), why });
        }
        for change in changes {
            match change {
                RecordChange::Put { key, value } => drop(contents.records.insert(key, value)),
                RecordChange::Remove { key } => drop(contents.records.remove(&key)),
            }
        }
        Ok(())
    }
}

impl FencedStore for MemoryStore {
    fn lead(&mut self, least_epoch: u64) -> StoreFuture<'_, StoreContents> {
        let mut contents = self.contents();
        contents.epoch = next_epoch(contents.epoch, least_epoch);
        let snapshot = contents.clone();
        drop(contents);
        self.epoch = Some(snapshot.epoch);
        Box::pin(ready(Ok(snapshot)))
    }

    fn write(&mut self, changes: Vec<RecordChange>) -> StoreFuture<'_, ()> {
        let written = self.apply(changes);
        if written.is_err() {
            self.epoch = None;
        }
        Box::pin(ready(written))
    }

    fn read(&mut self) -> StoreFuture<'_, Option<StoreContents>> {
        let contents = self.contents().clone();
        // Epoch 0 means that no leader has acquired the store yet.
        Box::pin(ready(Ok(Some(contents).filter(|contents| contents.epoch > 0))))
    }
}
