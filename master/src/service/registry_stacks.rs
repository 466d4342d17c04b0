//! Records of stacks in the registry's store, encoded like those of volumes so that earlier versions ignore them.

use std::collections::BTreeMap;

use coordination::RecordChange;
use model::stacks::StackRecord;

use super::registry_volumes::{change_of, decode};
use crate::logic::RegistryOperation;

/// Start of the key of a record. The name follows, with `_` for `/`.
pub(super) const PREFIX: &str = "stacks/";

fn key(name: &str) -> String {
    format!("{PREFIX}{}", name.replace('/', "_"))
}

pub(super) fn read(stacks: &mut BTreeMap<String, StackRecord>, key: &str, value: &[u8]) {
    match decode::<StackRecord>(value) {
        Some(record) => drop(stacks.insert(record.name.clone(), record)),
        None => tracing::warn!(key, "ignoring a stack in the registry that this version can't read"),
    }
}

/// Writes the stacks that operations have set or removed. The last operation on a stack counts.
pub(super) fn changes(operations: &[RegistryOperation]) -> Vec<RecordChange> {
    let mut latest_by_name = BTreeMap::new();
    for operation in operations {
        if let RegistryOperation::SetStack(name, record) = operation {
            latest_by_name.insert(name, record.as_deref());
        }
    }
    latest_by_name.into_iter().map(|(name, record)| change_of(key(name), record)).collect()
}

pub(super) fn all(stacks: &BTreeMap<String, StackRecord>) -> impl Iterator<Item = RecordChange> {
    stacks.iter().map(|(name, record)| change_of(key(name), Some(record)))
}
