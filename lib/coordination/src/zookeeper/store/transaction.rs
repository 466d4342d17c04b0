//! One write of a store: a ZooKeeper transaction that only the current leader can make.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::Ordering;

use zookeeper_client::{CreateMode, Error, MultiWriteError, MultiWriteResult, Stat};

use super::layout::{Head, name_of, shard_of};
use super::parts::RESERVED;
use crate::zookeeper::Session;

/// Why a write was refused permanently.
pub(super) const TAKEN_OVER: &str = "another leader has taken over";
pub(super) const SESSION_OVER: &str = "the ZooKeeper session has expired";
const NO_CANDIDATE: &str = "this process is no longer a candidate";

/// The existing nodes of the store.
#[derive(Clone, Debug, Default)]
pub(super) struct KnownNodes {
    pub(super) shards: BTreeSet<String>,
    /// Keys of the records, each with the names of its parts.
    pub(super) records: BTreeMap<String, Vec<String>>,
    /// Whether the node that contains the parts exists.
    pub(super) has_parts: bool,
}

/// One operation of a transaction, on the node with this path.
#[derive(Clone, PartialEq, Eq, Debug)]
enum TransactionOp {
    Create(String, Vec<u8>),
    Set(String, Vec<u8>),
    Delete(String),
}

/// The operations of a transaction besides the update of the head, and the nodes that they change.
#[derive(Debug)]
pub(super) struct Transaction<'a> {
    root: &'a str,
    known: &'a KnownNodes,
    ops: Vec<TransactionOp>,
    /// The changes to apply to the known nodes after the commit.
    pub(super) changes: NodeChanges,
}

/// The changes of a transaction to the known nodes.
#[derive(Debug, Default)]
pub(super) struct NodeChanges {
    shards: BTreeSet<String>,
    /// The parts of each changed record; none if it is removed.
    records: BTreeMap<String, Option<Vec<String>>>,
    makes_parts: bool,
}

impl<'a> Transaction<'a> {
    /// An empty transaction.
    pub(super) fn new(root: &'a str, known: &'a KnownNodes) -> Transaction<'a> {
        Transaction { root, known, ops: Vec::new(), changes: NodeChanges::default() }
    }

    /// Writes a record. The value is in `parts`, or in `content` itself if there are none.
    pub(super) fn put(&mut self, key: &str, content: Vec<u8>, parts: Vec<String>) {
        let path = record_path(self.root, key);
        match self.parts_of(key) {
            Some(old_parts) => {
                self.ops.push(TransactionOp::Set(path, content));
                self.remove_parts(&old_parts);
            }
            None => {
                let shard = shard_of(key);
                if !self.known.shards.contains(&shard) && self.changes.shards.insert(shard.clone()) {
                    self.ops.push(TransactionOp::Create(format!("{}/{shard}", self.root), Vec::new()));
                }
                self.ops.push(TransactionOp::Create(path, content));
            }
        }
        self.changes.records.insert(key.to_owned(), Some(parts));
    }

    /// Removes a record, if it exists.
    pub(super) fn remove(&mut self, key: &str) {
        if let Some(old_parts) = self.parts_of(key) {
            self.ops.push(TransactionOp::Delete(record_path(self.root, key)));
            self.remove_parts(&old_parts);
            self.changes.records.insert(key.to_owned(), None);
        }
    }

    /// Writes a part of a value.
    pub(super) fn put_part(&mut self, name: &str, content: &[u8]) {
        if !self.known.has_parts && !self.changes.makes_parts {
            self.changes.makes_parts = true;
            self.ops.push(TransactionOp::Create(parts_root(self.root), Vec::new()));
        }
        self.ops.push(TransactionOp::Create(part_path(self.root, name), content.to_vec()));
    }

    pub(super) fn remove_parts(&mut self, names: &[String]) {
        self.ops.extend(names.iter().map(|name| TransactionOp::Delete(part_path(self.root, name))));
    }

    /// Removes nodes that belong to no record.
    pub(super) fn remove_nodes(&mut self, paths: &[String]) {
        self.ops.extend(paths.iter().cloned().map(TransactionOp::Delete));
    }

    /// The parts of a record, after the operations so far; none if it doesn't exist.
    fn parts_of(&self, key: &str) -> Option<Vec<String>> {
        match self.changes.records.get(key) {
            Some(changed) => changed.clone(),
            None => self.known.records.get(key).cloned(),
        }
    }

    pub(super) fn len(&self) -> usize {
        self.ops.len()
    }

    /// Commits the transaction if the leader's candidate node exists and the head has the expected version; the head
    /// becomes `head`. Without an expected version the head must not exist yet.
    pub(super) async fn commit(
        &self,
        session: &Session,
        head: &Head,
        expected_version: Option<i32>,
    ) -> Result<HeadVersion, TransactionError> {
        if !session.makes_nodes_apart.load(Ordering::Relaxed) {
            match self.write(session, head, expected_version, false).await {
                // ZooKeeper 3.4: the response to a transaction with an unknown operation.
                Err(TransactionError::Failed(Error::MarshallingError)) => {
                    tracing::info!(ensemble = %session.url, "the ZooKeeper servers are older than 3.5; creating nodes one by one");
                    session.makes_nodes_apart.store(true, Ordering::Relaxed);
                }
                other => return other,
            }
        }
        self.reserve_nodes(session, expected_version.is_none()).await?;
        match expected_version {
            Some(_) => self.write(session, head, expected_version, true).await,
            // The head was only created here, and another leader may write it before the next attempt reads it.
            None => Err(TransactionError::Fenced(TAKEN_OVER)),
        }
    }

    /// Creates the nodes that the transaction will write, unless they exist.
    async fn reserve_nodes(&self, session: &Session, with_head: bool) -> Result<(), TransactionError> {
        let options = CreateMode::Persistent.with_acls(session.record_acls());
        let head = serde_json::to_vec(&Head::unwritten()).unwrap_or_default();
        let head = with_head.then(|| session.client.create(self.root, &head, &options));
        let creations = self.ops.iter().filter_map(|op| match op {
            TransactionOp::Create(path, _) => Some(session.client.create(path, RESERVED, &options)),
            _ => None,
        });
        // All requests are sent before the first response is awaited; the ensemble keeps their order.
        let requests: Vec<_> = head.into_iter().chain(creations).collect();
        for request in requests {
            match request.await {
                Ok(_) | Err(Error::NodeExists) => {}
                Err(error) => return Err(request_failed(error)),
            }
        }
        Ok(())
    }

    /// Whether a node that the operation at `index` removes is created again by a later one.
    fn comes_back(&self, index: usize, path: &str) -> bool {
        self.ops[index..].iter().any(|op| matches!(op, TransactionOp::Create(created, _) if created == path))
    }

    /// Sends the transaction. With `is_reserved`, the nodes that it creates exist already.
    async fn write(
        &self,
        session: &Session,
        head: &Head,
        expected_version: Option<i32>,
        is_reserved: bool,
    ) -> Result<HeadVersion, TransactionError> {
        let mut writer = session.client.new_multi_writer();
        // The operations are: the check of the candidate node, if there is one; the write of the head; then `self.ops`.
        let head_index = usize::from(session.own_node.is_some());
        if let Some(node) = &session.own_node {
            // Version -1 matches any, so this only requires that the node exists.
            writer.add_check_version(node, -1)?;
        }

        let options = CreateMode::Persistent.with_acls(session.record_acls());
        let content = serde_json::to_vec(head).unwrap_or_default();
        match expected_version {
            Some(_) => writer.add_set_data(self.root, &content, expected_version)?,
            None => writer.add_create(self.root, &content, &options)?,
        }

        for (index, op) in self.ops.iter().enumerate() {
            match op {
                TransactionOp::Create(path, content) if is_reserved => {
                    writer.add_set_data(path, content, None)?;
                }
                // A reserved node can't be created again in this transaction, so it stays and is overwritten later.
                TransactionOp::Delete(path) if is_reserved && self.comes_back(index, path) => {}
                TransactionOp::Create(path, content) => writer.add_create(path, content, &options)?,
                TransactionOp::Set(path, content) => writer.add_set_data(path, content, None)?,
                TransactionOp::Delete(path) => writer.add_delete(path, None)?,
            }
        }

        match writer.commit().await {
            Ok(results) => match results.get(head_index) {
                Some(MultiWriteResult::SetData { stat }) => Ok(HeadVersion::of(stat)),
                // Some versions respond without a stat.
                Some(MultiWriteResult::Create { stat, .. }) => {
                    Ok(HeadVersion { version: 0, zxid: stat.mzxid.max(0) })
                }
                _ => {
                    Err(TransactionError::Failed(Error::UnexpectedError("an unexpected response".to_owned())))
                }
            },
            Err(MultiWriteError::OperationFailed { index, source }) => Err(match source {
                Error::NoNode if index < head_index => TransactionError::Fenced(NO_CANDIDATE),
                Error::BadVersion | Error::NodeExists | Error::NoNode if index == head_index => {
                    TransactionError::Fenced(TAKEN_OVER)
                }
                other => TransactionError::Failed(other),
            }),
            Err(MultiWriteError::RequestFailed { source }) => Err(request_failed(source)),
        }
    }
}

/// Classifies the failure of a request.
fn request_failed(error: Error) -> TransactionError {
    match error {
        Error::SessionExpired | Error::ClientClosed => TransactionError::Fenced(SESSION_OVER),
        error if is_transient(&error) => TransactionError::Unknown(error),
        error => TransactionError::Failed(error),
    }
}

impl KnownNodes {
    /// Applies the changes of a committed transaction.
    pub(super) fn apply(&mut self, changes: NodeChanges) {
        self.shards.extend(changes.shards);
        self.has_parts |= changes.makes_parts;
        for (key, parts) in changes.records {
            match parts {
                Some(parts) => drop(self.records.insert(key, parts)),
                None => drop(self.records.remove(&key)),
            }
        }
    }
}

/// Version of the head after its last write.
#[derive(Clone, Copy, Debug)]
pub(super) struct HeadVersion {
    /// Number of writes of this node.
    pub(super) version: i32,
    /// ZooKeeper's transaction id; 0 if the response didn't contain it, for a new node.
    pub(super) zxid: i64,
}

impl HeadVersion {
    pub(super) fn of(stat: &Stat) -> HeadVersion {
        HeadVersion { version: stat.version, zxid: stat.mzxid }
    }
}

/// Why a transaction failed.
#[derive(Debug)]
pub(super) enum TransactionError {
    /// Refused permanently; the transaction was not done.
    Fenced(&'static str),
    /// The response was lost, so the transaction may have been done.
    Unknown(Error),
    /// The transaction was not done.
    Failed(Error),
}

impl From<Error> for TransactionError {
    fn from(error: Error) -> TransactionError {
        TransactionError::Failed(error)
    }
}

/// Whether the ensemble may respond later, in the same session.
pub(super) fn is_transient(error: &Error) -> bool {
    matches!(
        error,
        Error::ConnectionLoss
            | Error::Timeout
            | Error::Throttled
            | Error::SessionMoved
            | Error::NoHosts
            // An I/O error of the connection.
            | Error::Custom(_)
            | Error::UnexpectedError(_)
    )
}

pub(super) fn record_path(root: &str, key: &str) -> String {
    format!("{root}/{}/{}", shard_of(key), name_of(key))
}

pub(super) fn parts_root(root: &str) -> String {
    format!("{root}_parts")
}

pub(super) fn part_path(root: &str, name: &str) -> String {
    format!("{}/{name}", parts_root(root))
}
