//! Records of named volumes in the registry's store. Like those of claims, earlier versions ignore and keep them.

use std::collections::BTreeMap;

use coordination::RecordChange;
use prost::Message as _;
use serde::Serialize;
use serde::de::DeserializeOwned;

use super::registry_store::record_change;
use crate::logic::{RegistryOperation, StoredVolumes};

/// Start of the key of a volume's record. Its number follows.
pub(super) const PREFIX: &str = "volumes/";
/// Key of the list of agents whose volumes are unknown.
const UNLISTED: &str = "volumes/unlisted";
/// Start of the keys of the records about backups.
const BACKUPS: &str = "volumes/backups/";

/// The record. Its tag differs from all tags of an agent's record.
#[derive(Clone, PartialEq, prost::Message)]
struct JsonRecord {
    #[prost(bytes = "vec", tag = "50")]
    json: Vec<u8>,
}

pub(super) fn decode<T: DeserializeOwned>(value: &[u8]) -> Option<T> {
    serde_json::from_slice(&JsonRecord::decode(value).ok()?.json).ok()
}

pub(super) fn change_of(key: String, content: Option<&impl Serialize>) -> RecordChange {
    let json = content.map(|content| serde_json::to_vec(content).expect("all keys are strings"));
    record_change(key, json.map(|json| JsonRecord { json }))
}

/// Adds a stored record whose key starts with [`PREFIX`].
pub(super) fn read(volumes: &mut StoredVolumes, key: &str, value: &[u8]) {
    if key == UNLISTED {
        volumes.unlisted = decode(value);
    } else if let Some((key, entry)) = key.strip_prefix(BACKUPS).and_then(|key| Some((key, decode(value)?))) {
        volumes.backups.insert(key.to_owned(), entry);
    } else if let Some((number, record)) = key[PREFIX.len()..].parse().ok().zip(decode(value)) {
        volumes.records.insert(number, record);
    } else {
        tracing::warn!(key, "ignoring a volume in the registry that this version can't read");
    }
}

/// The changes of some operations. An agent counts as listed only after its volumes are stored.
pub(super) fn changes(operations: &[RegistryOperation]) -> Vec<RecordChange> {
    let mut records = BTreeMap::new();
    let mut unlisted = None;
    let mut backups = BTreeMap::new();
    for operation in operations {
        if let RegistryOperation::ChangeVolumes(changes) = operation {
            records.extend(changes.records.iter().map(|(number, record)| (*number, record.as_ref())));
            backups.extend(changes.backups.iter().map(|(key, entry)| (key, entry.as_ref())));
            unlisted = changes.unlisted.as_ref().or(unlisted);
        }
    }
    let records = records.into_iter().map(|(number, record)| change_of(format!("{PREFIX}{number}"), record));
    let backups = backups.into_iter().map(|(key, entry)| change_of(format!("{BACKUPS}{key}"), entry));
    records
        .chain(backups)
        .chain(unlisted.map(|agents| change_of(UNLISTED.to_owned(), Some(agents))))
        .collect()
}

/// The records of an import. It may be older than the agents' volumes, so all agents are unlisted.
pub(super) fn all(volumes: &StoredVolumes) -> impl Iterator<Item = RecordChange> {
    let backups =
        volumes.backups.iter().map(|(key, entry)| change_of(format!("{BACKUPS}{key}"), Some(entry)));
    volumes
        .records
        .iter()
        .map(|(number, record)| change_of(format!("{PREFIX}{number}"), Some(record)))
        .chain(backups)
}
