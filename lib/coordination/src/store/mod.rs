//! Records that only the current leader can write: bytes under a key, behind one trait.
//!
//! | store | where | for |
//! |---|---|---|
//! | [`FileStore`] | a file of this host | a single process |
//! | [`ZooKeeperStore`](crate::ZooKeeperStore) | nodes in ZooKeeper | several processes, of which one leads |
//! | [`MemoryStore`] | this process | tests, and processes that need no permanent records |
//!
//! All of them guarantee the same, which `tests/ensemble/stores.rs` tests:
//! - A new leader calls [`FencedStore::lead`] first. That raises the epoch and then reads everything. From then on no
//!   write of an earlier leader succeeds, however late it arrives.
//! - [`FencedStore::write`] applies its changes in order, and returns when they are on disk. Up to [`ATOMIC_CHANGES`]
//!   of them with [`ATOMIC_BYTES`] are written together or not at all. More may be split into several such writes, in
//!   order; and so may changes that replace or remove values of more than 512 KB in ZooKeeper, where each of their
//!   parts counts, too.
//! - After an error, or when the future of a write was dropped, it is unknown whether that write was done. The store
//!   then refuses to write until its owner calls [`FencedStore::lead`] again, which shows the result.
//! - Each record is read whole, also while it is written.
//!
//! Threads outside of tokio use a store with [`tokio::runtime::Handle::block_on`].

mod error;
mod file;
mod memory;
mod reserved_room;

use std::collections::BTreeMap;
use std::fmt;
use std::pin::Pin;

pub use error::FencedStoreError;
pub use file::{FileStore, OldTables};
pub use memory::MemoryStore;

/// Number of changes that are written together or not at all, if their size is within [`ATOMIC_BYTES`].
pub const ATOMIC_CHANGES: usize = 250;
/// Total size of keys and values that are written together or not at all.
pub const ATOMIC_BYTES: usize = 128 << 10;
/// Maximum size of a value.
pub const MAX_VALUE: usize = 64 << 20;
/// Maximum size of a key.
pub const MAX_KEY: usize = 1024;

/// The result of a store's method. Must be polled within a tokio runtime.
pub type StoreFuture<'a, T> = Pin<Box<dyn Future<Output = Result<T, FencedStoreError>> + Send + 'a>>;

/// Records that only the current leader can write. See the [module](self) for the guarantees.
pub trait FencedStore: Send + fmt::Debug {
    /// Takes over the records: raises the epoch to one more than the last one, or to `least_epoch` if that is higher,
    /// and reads everything.
    ///
    /// # Errors
    /// The store can't be read or written, or this process is no longer the elected leader.
    fn lead(&mut self, least_epoch: u64) -> StoreFuture<'_, StoreContents>;

    /// Writes changes in order.
    ///
    /// # Errors
    /// Another leader has taken over, or the store can't be written. Call [`FencedStore::lead`] before the next write.
    fn write(&mut self, changes: Vec<RecordChange>) -> StoreFuture<'_, ()>;

    /// Reads all records without taking them over; none if no leader ever has. If a batch is being written meanwhile,
    /// some of its records may be new and others old.
    fn read(&mut self) -> StoreFuture<'_, Option<StoreContents>>;

    /// Size of the store in bytes, if known.
    fn size(&self) -> Option<u64> {
        None
    }
}

/// A change of one record.
#[derive(Clone, PartialEq, Eq, Debug)]
pub enum RecordChange {
    /// Creates or replaces the record.
    Put {
        /// Any text but the empty one, up to [`MAX_KEY`] bytes.
        key: String,
        /// Up to [`MAX_VALUE`] bytes.
        value: Vec<u8>,
    },
    /// Removes the record, if it exists.
    Remove { key: String },
}

impl RecordChange {
    /// The key of the record that it changes.
    pub fn key(&self) -> &str {
        match self {
            RecordChange::Put { key, .. } | RecordChange::Remove { key } => key,
        }
    }

    /// Checks the sizes of key and value, which have the same limits in every store.
    pub(crate) fn check(&self) -> Result<(), FencedStoreError> {
        let key = self.key();
        if key.is_empty() || key.len() > MAX_KEY {
            return Err(FencedStoreError::InvalidKey { key: key.to_owned() });
        }
        match self {
            RecordChange::Put { value, .. } if value.len() > MAX_VALUE => {
                Err(FencedStoreError::TooLarge { key: key.to_owned(), bytes: value.len() })
            }
            _ => Ok(()),
        }
    }
}

/// Everything in a store.
#[derive(Clone, PartialEq, Eq, Debug, Default)]
pub struct StoreContents {
    /// The current leader's epoch, higher than that of any leader before.
    pub epoch: u64,
    /// Values by their keys.
    pub records: BTreeMap<String, Vec<u8>>,
}

/// Takes over a store under an epoch above that of `contents`, and replaces its records. This is not atomic, but can be
/// repeated after a failure.
pub async fn replace_contents(
    store: &mut dyn FencedStore,
    contents: StoreContents,
) -> Result<(), FencedStoreError> {
    let mut obsolete = store.lead(contents.epoch.saturating_add(1)).await?.records;
    let mut changes = Vec::new();
    for (key, value) in contents.records {
        // Unchanged records are not written. What remains in `obsolete` afterwards is not in `contents`.
        if obsolete.remove(&key).as_ref() != Some(&value) {
            changes.push(RecordChange::Put { key, value });
        }
    }
    changes.extend(obsolete.into_keys().map(|key| RecordChange::Remove { key }));
    store.write(changes).await
}

/// Computes the epoch of a new leader.
pub(crate) fn next_epoch(last: u64, least: u64) -> u64 {
    last.saturating_add(1).max(least)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test]
    async fn repeated_store_copy_replaces_the_records_and_raises_the_epoch() {
        let contents = |epoch, pairs: &[(&str, u8)]| StoreContents {
            epoch,
            records: pairs.iter().map(|(key, value)| ((*key).to_owned(), vec![*value])).collect(),
        };
        let mut store = MemoryStore::default();
        replace_contents(&mut store, contents(7, &[("same", 1), ("changed", 1), ("removed", 1)]))
            .await
            .unwrap();
        let records = [("same", 1), ("changed", 2), ("added", 2)];
        replace_contents(&mut store, contents(7, &records)).await.unwrap();
        assert_eq!(store.read().await.unwrap(), Some(contents(9, &records)));
    }
}
