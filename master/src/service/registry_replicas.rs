//! Records of replicas in the registry's store. Like those of volumes, earlier versions ignore and keep them.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordination::RecordChange;

use super::registry_volumes::{change_of, decode};
use crate::logic::{RegistryOperation, RegistryState};

/// Start of the key of a record. Its number follows.
pub(super) const PREFIX: &str = "replicas/";

/// Adds a stored record whose key starts with [`PREFIX`].
pub(super) fn read(state: &mut RegistryState, key: &str, value: &[u8]) {
    if let Some((number, replica)) = key[PREFIX.len()..].parse().ok().zip(decode(value)) {
        state.replicas.insert(number, Arc::new(replica));
    } else {
        tracing::warn!(key, "ignoring a replica in the registry that this version can't read");
    }
}

/// The changes of some operations, by number: a replica's old record goes before its new one is stored.
pub(super) fn changes(operations: &[RegistryOperation]) -> Vec<RecordChange> {
    let mut records = BTreeMap::new();
    for operation in operations {
        if let RegistryOperation::ChangeReplicas(changes) = operation {
            records.extend(changes.iter().map(|(number, replica)| (*number, replica.as_deref())));
        }
    }
    records.into_iter().map(|(number, replica)| change_of(format!("{PREFIX}{number}"), replica)).collect()
}

/// The records of an import.
pub(super) fn all(state: &RegistryState) -> impl Iterator<Item = RecordChange> {
    state.replicas.iter().map(|(number, replica)| change_of(format!("{PREFIX}{number}"), Some(&**replica)))
}
