//! Stores records in ZooKeeper, where only the elected leader can change them.
//!
//! Below `<path>/<name>` there are up to 256 shards, and in them one node for each record. So tens of thousands of
//! records fit, and a change costs one small transaction. The content of `<name>` itself is the *head*: the format, the
//! epoch, and a number that each write raises. A write is one transaction, which succeeds only if the writer's own
//! candidate node exists and the head is as the writer left it. A new leader raises the epoch in the head before it
//! reads anything; from then on no write of the one before can succeed, however late it arrives.
//!
//! If the response to a write is lost, the head shows whether that write was the last one.
//!
//! Servers of ZooKeeper 3.4 don't know the operation that creates a node in a transaction and returns its state. There,
//! nodes are created before the transaction, marked as reserved, and the transaction fills them. Reserved nodes that a
//! leader leaves behind are removed by the next one.

pub(crate) mod layout;
mod parts;
mod presence;
mod reading;
mod transaction;

use std::time::Duration;

use tokio::time::Instant;
use zookeeper_client::Error;

use super::Session;
use crate::lease::BootInstant;
use crate::store::{FencedStore, FencedStoreError, RecordChange, StoreContents, StoreFuture, next_epoch};
use layout::{Head, in_zookeeper, read_head};
use parts::{MAX_PART, PartList, needs_parts};
use transaction::{
    HeadVersion, KnownNodes, SESSION_OVER, TAKEN_OVER, Transaction, TransactionError, is_transient,
    parts_root, record_path,
};

/// Maximum size of a transaction, unless a single record needs more. ZooKeeper accepts a megabyte.
const MAX_BYTES: usize = 512 << 10;
const MAX_OPERATIONS: usize = 500;
/// Estimated size of an operation without path and content: its header and its ACL.
const OPERATION_OVERHEAD: usize = 128;
/// Pause between attempts to find out whether a write was done.
const RETRY_PAUSE: Duration = Duration::from_millis(250);
/// How long a new leader tries to take over while another one still writes, or while the servers don't respond.
const TAKE_OVER_TIMEOUT: Duration = Duration::from_secs(10);

/// A store in ZooKeeper, for the leader that was elected in a session.
#[derive(Debug)]
pub struct ZooKeeperStore {
    session: Session,
    root: String,
    /// Name in log messages.
    label: String,
    /// None if this leader can't write.
    head: Option<KnownHead>,
    known: KnownNodes,
}

/// The head as this writer left it.
#[derive(Clone, Debug)]
struct KnownHead {
    head: Head,
    version: HeadVersion,
}

impl ZooKeeperStore {
    /// Opens the store `name` below the session's path. Names of tepui's stores begin with `tepui_`. They must not end
    /// with a number, because other programs would take the node for a candidate's.
    pub fn new(session: Session, name: &str) -> ZooKeeperStore {
        let root = format!("{}/{name}", session.path());
        let label = name.strip_prefix("tepui_").unwrap_or(name).to_owned();
        ZooKeeperStore { session, root, label, head: None, known: KnownNodes::default() }
    }

    /// Path of the store's root node.
    pub fn root(&self) -> &str {
        &self.root
    }

    /// Raises the epoch in the head, which fences the former leader. Then sets the ACLs, reads all records, and removes the
    /// nodes that belong to no record.
    async fn take_over(&mut self, least_epoch: u64) -> Result<StoreContents, FencedStoreError> {
        let writer = format!("{}-{:?}", self.session.client.session_id(), BootInstant::now());
        self.head = None;
        let deadline = Instant::now() + TAKE_OVER_TIMEOUT;
        while Instant::now() < deadline {
            // If another process wrote meanwhile, or a response was lost, the next attempt raises the epoch once more.
            let Some(raised) = self.raise_epoch(&writer, least_epoch).await? else { continue };
            let epoch = raised.head.epoch;
            tracing::info!(epoch, zxid = raised.version.zxid, "{} taken over", self.label);
            let Some(mut head) = self.protect_and_record(raised).await? else { continue };
            let (records, known, unused_nodes) = self.read_all().await?;
            self.known = known;
            for nodes in unused_nodes.chunks(MAX_OPERATIONS) {
                head = self.transaction(head, |transaction| transaction.remove_nodes(nodes)).await?;
            }
            self.head = Some(head);
            return Ok(StoreContents { epoch, records });
        }
        Err(self.fenced("too many concurrent writes"))
    }

    /// Writes a head with the next epoch. `None` if it isn't known to have been written.
    async fn raise_epoch(
        &self,
        writer: &str,
        least_epoch: u64,
    ) -> Result<Option<KnownHead>, FencedStoreError> {
        let previous = self.read_head().await?;
        if previous.is_none() {
            let created = self.session.make_node().await;
            created.map_err(|source| self.error("write", self.session.path(), source))?;
        }
        let epoch = next_epoch(previous.as_ref().map_or(0, |known| known.head.epoch), least_epoch);
        let mut head = Head::new(epoch, writer);
        head.private = previous.as_ref().is_some_and(|known| known.head.private);
        if self.session.own_node.is_some() {
            head.started_empty = match &previous {
                Some(known) if known.head != Head::unwritten() => known.head.started_empty,
                _ => Some(presence::unix_millis()),
            };
        }
        let written = self.write_head(&head, previous.map(|known| known.version.version)).await?;
        Ok(written.map(|version| KnownHead { head, version }))
    }

    /// Sets the ACLs, and records in the head whether all nodes are private. `None` if that isn't known to have been written.
    async fn protect_and_record(&self, known: KnownHead) -> Result<Option<KnownHead>, FencedStoreError> {
        let is_private = self.protect(known.head.private).await?;
        if is_private == known.head.private {
            return Ok(Some(known));
        }
        let mut head = known.head.next();
        head.private = is_private;
        let written = self.write_head(&head, Some(known.version.version)).await?;
        Ok(written.map(|version| KnownHead { head, version }))
    }

    /// Restricts the records to this session's users. Returns whether they are restricted.
    async fn protect(&self, all_private: bool) -> Result<bool, FencedStoreError> {
        let mut is_private = true;
        for root in [parts_root(&self.root), self.root.clone()] {
            let protected = self.session.protect(&root, all_private).await;
            is_private &= protected.map_err(|source| self.error("protect", &root, source))?;
        }
        Ok(is_private)
    }

    /// Writes the changes in order, one transaction per batch. The parts of large values are written before their batch.
    async fn write_all(&mut self, changes: &[RecordChange]) -> Result<(), FencedStoreError> {
        changes.iter().try_for_each(RecordChange::check)?;
        // The head is put back only on success, so the store refuses further writes after an error or a dropped future.
        let head = self.head.take();
        let mut head = head
            .ok_or_else(|| self.fenced("this process has not acquired it, or the previous write failed"))?;

        let mut rest = changes;
        while !rest.is_empty() {
            let (batch, later) = rest.split_at(self.batch_len(rest));
            // For each change: the node's content and the names of its parts, or `None` for a removal.
            let mut contents = Vec::with_capacity(batch.len());
            for change in batch {
                let RecordChange::Put { value, .. } = change else {
                    contents.push(None);
                    continue;
                };
                if needs_parts(value) {
                    let list;
                    (head, list) = self.write_parts(head, value).await?;
                    contents.push(Some((list.content(), list.parts)));
                } else {
                    contents.push(Some((value.clone(), Vec::new())));
                }
            }

            let add_batch = |transaction: &mut Transaction<'_>| {
                for (change, content) in batch.iter().zip(contents) {
                    match content {
                        Some((content, parts)) => transaction.put(change.key(), content, parts),
                        None => transaction.remove(change.key()),
                    }
                }
            };
            head = self.transaction(head, add_batch).await?;
            rest = later;
        }

        self.head = Some(head);
        Ok(())
    }

    /// Writes the parts of a large value. Readers ignore them until a record lists them.
    async fn write_parts(
        &mut self,
        mut head: KnownHead,
        value: &[u8],
    ) -> Result<(KnownHead, PartList), FencedStoreError> {
        // Unique, because epoch and serial only rise.
        let name_prefix = format!("{}-{}", head.head.epoch, head.head.serial);
        let mut parts = Vec::new();
        for (index, part) in value.chunks(MAX_PART).enumerate() {
            let name = format!("{name_prefix}-{index}");
            head = self.transaction(head, |transaction| transaction.put_part(&name, part)).await?;
            parts.push(name);
        }
        Ok((head, PartList { bytes: value.len(), parts }))
    }

    /// Number of changes, from the first on, that fit into one transaction. The first one is always included.
    fn batch_len(&self, changes: &[RecordChange]) -> usize {
        let (mut bytes, mut operations) = (0, 0);
        for (index, change) in changes.iter().enumerate() {
            let new_parts = match change {
                RecordChange::Put { value, .. } if needs_parts(value) => value.len() / MAX_PART + 1,
                RecordChange::Put { value, .. } => {
                    bytes += value.len();
                    0
                }
                RecordChange::Remove { .. } => 0,
            };
            // The old parts are removed in the same transaction as the record or its value.
            let parts = new_parts + self.known.records.get(change.key()).map_or(0, Vec::len);
            // The shard may have to be created as well.
            bytes += record_path(&self.root, change.key()).len() + (2 + parts) * OPERATION_OVERHEAD;
            operations += 2 + parts;
            if index > 0 && (bytes > MAX_BYTES || operations > MAX_OPERATIONS) {
                return index;
            }
        }
        changes.len()
    }

    /// Commits one transaction. If the response is lost, finds out whether it was done, and repeats it if not.
    async fn transaction(
        &mut self,
        previous: KnownHead,
        fill: impl FnOnce(&mut Transaction<'_>),
    ) -> Result<KnownHead, FencedStoreError> {
        let head = previous.head.next();
        let mut transaction = Transaction::new(&self.root, &self.known);
        fill(&mut transaction);

        let version = loop {
            match transaction.commit(&self.session, &head, Some(previous.version.version)).await {
                Ok(version) => break version,
                Err(TransactionError::Fenced(why)) => {
                    // The head may have been changed by our own write, whose response was late.
                    let current = self.read_head().await?.filter(|current| current.head == head);
                    break current.ok_or_else(|| self.fenced(why))?.version;
                }
                Err(TransactionError::Unknown(error)) => {
                    tracing::warn!(%error, "ZooKeeper did not confirm a write of {}; checking whether it was done", self.root);
                    if let Some(version) = self.resolve_lost_write(&previous, &head).await? {
                        break version;
                    }
                }
                Err(TransactionError::Failed(source)) => return Err(self.error("write", &self.root, source)),
            }
        };

        let (epoch, serial, steps) = (head.epoch, head.serial, transaction.len());
        tracing::info!(epoch, serial, zxid = version.zxid, steps, "{} written", self.label);
        let changes = transaction.changes;
        self.known.apply(changes);
        Ok(KnownHead { head, version })
    }

    /// Finds out whether a write was done, and retries until the ensemble responds. Returns the head's version, or none
    /// if the write was not done.
    async fn resolve_lost_write(
        &self,
        previous: &KnownHead,
        head: &Head,
    ) -> Result<Option<HeadVersion>, FencedStoreError> {
        loop {
            tokio::time::sleep(RETRY_PAUSE).await;
            match self.read_head().await {
                Ok(Some(current)) if current.head == *head => return Ok(Some(current.version)),
                Ok(Some(current)) if current.head == previous.head => return Ok(None),
                Ok(_) => return Err(self.fenced(TAKEN_OVER)),
                Err(FencedStoreError::ZooKeeper { source, .. }) if is_transient(&source) => {}
                Err(error) => return Err(error),
            }
        }
    }

    /// Writes only the head; none if it has changed, or if the response was lost. Without `expected_version` it is created.
    async fn write_head(
        &self,
        head: &Head,
        expected_version: Option<i32>,
    ) -> Result<Option<HeadVersion>, FencedStoreError> {
        let known = KnownNodes::default();
        match Transaction::new(&self.root, &known).commit(&self.session, head, expected_version).await {
            Ok(version) => Ok(Some(version)),
            // The caller retries at once: a pause would let the other leader write again.
            Err(TransactionError::Fenced(TAKEN_OVER)) => Ok(None),
            Err(TransactionError::Unknown(_)) => {
                tokio::time::sleep(RETRY_PAUSE).await;
                Ok(None)
            }
            Err(TransactionError::Fenced(why)) => Err(self.fenced(why)),
            Err(TransactionError::Failed(source)) => Err(self.error("write", &self.root, source)),
        }
    }

    /// Reads the head after a `sync`.
    async fn read_head(&self) -> Result<Option<KnownHead>, FencedStoreError> {
        let client = &self.session.client;
        let (synced, read) = tokio::join!(client.sync(&self.root), client.get_data(&self.root));
        synced.map_err(|source| self.error("read", &self.root, source))?;
        let (content, stat) = match read {
            Err(Error::NoNode) => return Ok(None),
            other => other.map_err(|source| self.error("read", &self.root, source))?,
        };
        Ok(Some(KnownHead { head: read_head(&content, &self.root)?, version: HeadVersion::of(&stat) }))
    }

    fn fenced(&self, why: &'static str) -> FencedStoreError {
        FencedStoreError::Fenced { store: in_zookeeper(&self.root), why }
    }

    /// Wraps an error of ZooKeeper. For a leader, the end of its session means that it is fenced.
    fn error(&self, doing: &'static str, path: &str, source: Error) -> FencedStoreError {
        match source {
            Error::SessionExpired | Error::ClientClosed if self.session.own_node.is_some() => {
                self.fenced(SESSION_OVER)
            }
            source => FencedStoreError::ZooKeeper { doing, path: path.to_owned(), source },
        }
    }
}

impl FencedStore for ZooKeeperStore {
    fn lead(&mut self, least_epoch: u64) -> StoreFuture<'_, StoreContents> {
        Box::pin(self.take_over(least_epoch))
    }

    fn write(&mut self, changes: Vec<RecordChange>) -> StoreFuture<'_, ()> {
        Box::pin(async move { self.write_all(&changes).await })
    }

    fn read(&mut self) -> StoreFuture<'_, Option<StoreContents>> {
        Box::pin(async move {
            let Some(known) = self.read_head().await? else { return Ok(None) };
            let (records, ..) = self.read_all().await?;
            Ok(Some(StoreContents { epoch: known.head.epoch, records }))
        })
    }
}
