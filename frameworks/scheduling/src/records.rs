//! Encodes and decodes records in JSON, and applies changes to them in memory.

use std::collections::BTreeMap;

use coordination::RecordChange;
use serde::Serialize;
use serde::de::DeserializeOwned;
use wire::InvalidInput;

pub fn encode<T: Serialize>(value: &T) -> Vec<u8> {
    serde_json::to_vec(value).expect("records have text keys and finite numbers")
}

pub fn decode<T: DeserializeOwned>(content: &[u8]) -> Result<T, InvalidInput> {
    Ok(serde_json::from_slice(content).map_err(|error| error.to_string())?)
}

/// The store's change for a record; no `content` removes it.
pub fn change(key: String, content: Option<Vec<u8>>) -> RecordChange {
    match content {
        Some(value) => RecordChange::Put { key, value },
        None => RecordChange::Remove { key },
    }
}

/// Inserts a value into a table, or removes it if it is `None`.
pub fn set<K: Ord, V>(table: &mut BTreeMap<K, V>, key: K, value: Option<V>) {
    match value {
        Some(value) => drop(table.insert(key, value)),
        None => drop(table.remove(&key)),
    }
}
