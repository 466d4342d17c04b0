//! Reads all records of a store, with many requests at a time.

use std::collections::{BTreeMap, BTreeSet};

use futures_util::stream::{self, StreamExt as _, TryStreamExt as _};
use zookeeper_client::{Error, MultiReadResult};

use super::ZooKeeperStore;
use super::layout::{in_zookeeper, key_of};
use super::parts::{PartList, RESERVED};
use super::transaction::{KnownNodes, part_path, parts_root, record_path};
use crate::FencedStoreError;

/// Maximum number of concurrent requests. ZooKeeper accepts up to a thousand of all clients together.
const MAX_READS: usize = 256;
/// Number of records from which on several are read in one request, if the servers support it.
const MIN_GROUPED_RECORDS: usize = 1000;
/// Number of records in one request, and of concurrent requests of this kind.
const GROUP_SIZE: usize = 64;
const MAX_GROUP_READS: usize = 8;
/// Maximum number of attempts to read a record that its leader keeps replacing.
const MAX_ATTEMPTS: usize = 16;

/// The content of a node at a record's path.
enum FoundNode {
    Record {
        key: String,
        value: Vec<u8>,
        /// The names of its parts.
        parts: Vec<String>,
    },
    /// Created for a record that was never written.
    Reserved(String),
    /// Removed by the leader during the reading.
    Gone,
}

impl ZooKeeperStore {
    /// Returns all records, the nodes that they consist of, and the paths of nodes that belong to no record.
    pub(super) async fn read_all(
        &self,
    ) -> Result<(BTreeMap<String, Vec<u8>>, KnownNodes, Vec<String>), FencedStoreError> {
        let parts_root = parts_root(&self.root);
        // Parts are listed first, so that the record of each listed part is read after it.
        let parts = match self.session.client.list_children(&parts_root).await {
            Err(Error::NoNode) => None,
            other => Some(other.map_err(|source| self.error("read", &parts_root, source))?),
        };

        let shards = self.children(&self.root).await?;
        let names = stream::iter(shards.clone()).map(|shard| self.names(shard)).buffer_unordered(MAX_READS);
        let names: Vec<Vec<String>> = names.try_collect().await?;
        let paths: Vec<String> = names.into_iter().flatten().collect();
        let nodes = self.find_all(paths).await?;

        let mut known = KnownNodes { shards: shards.into_iter().collect(), ..KnownNodes::default() };
        known.has_parts = parts.is_some();
        let mut unused_parts: BTreeSet<String> = parts.unwrap_or_default().into_iter().collect();
        let (mut records, mut unused_nodes) = (BTreeMap::new(), Vec::new());
        for node in nodes {
            match node {
                FoundNode::Record { key, value, parts } => {
                    for part in &parts {
                        unused_parts.remove(part);
                    }
                    known.records.insert(key.clone(), parts);
                    records.insert(key, value);
                }
                FoundNode::Reserved(path) => unused_nodes.push(path),
                FoundNode::Gone => {}
            }
        }

        unused_nodes.extend(unused_parts.iter().map(|part| part_path(&self.root, part)));
        Ok((records, known, unused_nodes))
    }

    /// Reads the value of one record, without taking the store over.
    pub async fn read_record(&self, key: &str) -> Result<Option<Vec<u8>>, FencedStoreError> {
        Ok(match self.find(record_path(&self.root, key)).await? {
            FoundNode::Record { value, .. } => Some(value),
            FoundNode::Reserved(_) | FoundNode::Gone => None,
        })
    }

    async fn children(&self, path: &str) -> Result<Vec<String>, FencedStoreError> {
        let names = self.session.client.list_children(path).await;
        names.map_err(|source| self.error("read", path, source))
    }

    /// The paths of a shard's records.
    async fn names(&self, shard: String) -> Result<Vec<String>, FencedStoreError> {
        let path = format!("{}/{shard}", self.root);
        Ok(self.children(&path).await?.into_iter().map(|name| format!("{path}/{name}")).collect())
    }

    /// Reads the nodes at the paths of records, in any order.
    async fn find_all(&self, paths: Vec<String>) -> Result<Vec<FoundNode>, FencedStoreError> {
        if paths.len() < MIN_GROUPED_RECORDS || !self.session.reads_together(&self.root).await {
            return stream::iter(paths)
                .map(|path| self.find(path))
                .buffer_unordered(MAX_READS)
                .try_collect()
                .await;
        }
        let groups: Vec<Vec<String>> = paths.chunks(GROUP_SIZE).map(<[String]>::to_vec).collect();
        let nodes = stream::iter(groups).map(|paths| self.find_group(paths));
        let nodes: Vec<Vec<FoundNode>> = nodes.buffer_unordered(MAX_GROUP_READS).try_collect().await?;
        Ok(nodes.into_iter().flatten().collect())
    }

    /// Reads several records' nodes in one request.
    async fn find_group(&self, paths: Vec<String>) -> Result<Vec<FoundNode>, FencedStoreError> {
        let mut reader = self.session.client.new_multi_reader();
        for path in &paths {
            reader.add_get_data(path).map_err(|source| self.error("read", path, source))?;
        }
        let results = reader.commit().await.map_err(|source| self.error("read", &self.root, source))?;
        let mut nodes = Vec::with_capacity(paths.len());
        for (path, result) in paths.into_iter().zip(results) {
            nodes.push(match result {
                MultiReadResult::Data { data, .. } => self.parse_node(path, data).await?,
                MultiReadResult::Error { err: Error::NoNode } => FoundNode::Gone,
                MultiReadResult::Error { err } => return Err(self.error("read", &path, err)),
                _ => return Err(FencedStoreError::Damaged { place: in_zookeeper(&path) }),
            });
        }
        Ok(nodes)
    }

    /// Reads the node at a record's path, with the parts of a large value.
    async fn find(&self, path: String) -> Result<FoundNode, FencedStoreError> {
        match self.session.client.get_data(&path).await {
            Err(Error::NoNode) => Ok(FoundNode::Gone),
            Err(source) => Err(self.error("read", &path, source)),
            Ok((content, _)) => self.parse_node(path, content).await,
        }
    }

    /// Parses the content of a node at a record's path.
    async fn parse_node(&self, path: String, content: Vec<u8>) -> Result<FoundNode, FencedStoreError> {
        if content == RESERVED {
            return Ok(FoundNode::Reserved(path));
        }
        let key = path.rsplit('/').next().and_then(key_of);
        let key = key.ok_or_else(|| FencedStoreError::Damaged { place: in_zookeeper(&path) })?;
        let record = self.read_value(&path, content).await?;
        Ok(record.map_or(FoundNode::Gone, |(value, parts)| FoundNode::Record { key, value, parts }))
    }

    /// The whole value of the record at `path` with this content, and the names of its parts; none if it was removed
    /// meanwhile.
    async fn read_value(
        &self,
        path: &str,
        mut content: Vec<u8>,
    ) -> Result<Option<(Vec<u8>, Vec<String>)>, FencedStoreError> {
        let damaged = || FencedStoreError::Damaged { place: in_zookeeper(path) };
        for _ in 0..MAX_ATTEMPTS {
            let Some(list) = PartList::read(&content).map_err(|_| damaged())? else {
                return Ok(Some((content, Vec::new())));
            };
            if let Some(value) = self.join(&list).await? {
                return Ok(Some((value, list.parts)));
            }
            // The leader has replaced the value meanwhile, and removed its parts.
            content = match self.session.client.get_data(path).await {
                Err(Error::NoNode) => return Ok(None),
                other => other.map_err(|source| self.error("read", path, source))?.0,
            };
        }
        Err(damaged())
    }

    /// Reads and joins the parts of a value; none if one is missing, or their total length is wrong.
    async fn join(&self, list: &PartList) -> Result<Option<Vec<u8>>, FencedStoreError> {
        let mut value = Vec::new();
        for part in &list.parts {
            let path = part_path(&self.root, part);
            match self.session.client.get_data(&path).await {
                Err(Error::NoNode) => return Ok(None),
                other => value.extend(other.map_err(|source| self.error("read", &path, source))?.0),
            }
        }
        Ok(Some(value).filter(|value| value.len() == list.bytes))
    }
}
