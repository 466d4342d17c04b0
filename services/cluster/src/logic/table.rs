//! A table whose rows are records of the store, and which collects the changes to write.

use std::collections::BTreeMap;

use coordination::RecordChange;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::ClusterError;

#[derive(Debug)]
pub(super) struct Table<T> {
    /// Prefix of the records' keys.
    prefix: &'static str,
    rows: BTreeMap<String, T>,
    changes: Vec<RecordChange>,
}

pub(super) fn put(key: String, value: &impl Serialize) -> RecordChange {
    RecordChange::Put { key, value: serde_json::to_vec(value).expect("records have no maps or floats") }
}

impl<T: Serialize + DeserializeOwned> Table<T> {
    pub(super) fn new(prefix: &'static str) -> Table<T> {
        Table { prefix, rows: BTreeMap::new(), changes: Vec::new() }
    }

    pub(super) fn load(&mut self, records: &BTreeMap<String, Vec<u8>>) -> Result<(), ClusterError> {
        for (key, json) in records {
            let Some(name) = key.strip_prefix(self.prefix) else { continue };
            let row = serde_json::from_slice(json).map_err(|_| ClusterError::Damaged(key.clone()))?;
            self.rows.insert(name.to_owned(), row);
        }
        Ok(())
    }

    pub(super) fn rows(&self) -> &BTreeMap<String, T> {
        &self.rows
    }

    pub(super) fn insert(&mut self, key: String, row: T) {
        self.changes.push(put(format!("{}{key}", self.prefix), &row));
        self.rows.insert(key, row);
    }

    /// Changes a row, if it exists.
    pub(super) fn update(&mut self, key: &str, change: impl FnOnce(&mut T)) {
        if let Some(mut row) = self.rows.remove(key) {
            change(&mut row);
            self.insert(key.to_owned(), row);
        }
    }

    pub(super) fn remove(&mut self, key: &str) -> Option<T> {
        let row = self.rows.remove(key)?;
        self.changes.push(RecordChange::Remove { key: format!("{}{key}", self.prefix) });
        Some(row)
    }

    pub(super) fn retain(&mut self, is_kept: impl Fn(&T) -> bool) {
        for (key, _) in self.rows.extract_if(.., |_, row| !is_kept(row)) {
            self.changes.push(RecordChange::Remove { key: format!("{}{key}", self.prefix) });
        }
    }

    pub(super) fn take_changes(&mut self) -> Vec<RecordChange> {
        std::mem::take(&mut self.changes)
    }
}
