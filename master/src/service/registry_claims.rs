//! Records of claims in the registry's store. Like those of networks, they have keys that no agent id can have, so
//! earlier versions ignore and keep them.

use coordination::RecordChange;
use prost::Message as _;

use super::registry_store::record_change;
use crate::logic::{ClaimRecords, ClaimRow, RegistryOperation};

/// Start of the key of a claim's record. Its number follows.
const PREFIX: &str = "claim/";

/// The record. Its tag differs from all tags of an agent's record.
#[derive(Clone, PartialEq, prost::Message)]
struct ClaimRecord {
    #[prost(bytes = "vec", tag = "41")]
    json: Vec<u8>,
}

/// The number in the key of a record; none for other keys.
pub(super) fn number_in(key: &str) -> Option<u64> {
    key.strip_prefix(PREFIX)?.parse().ok()
}

/// None for a record that can't be read, such as one of a kind that a later version has added.
pub(super) fn decode(value: &[u8]) -> Option<ClaimRow> {
    serde_json::from_slice(&ClaimRecord::decode(value).ok()?.json).ok()
}

fn change_of(number: &u64, row: Option<&ClaimRow>) -> RecordChange {
    let record =
        row.map(|row| ClaimRecord { json: serde_json::to_vec(row).expect("a row has only strings") });
    record_change(format!("{PREFIX}{number}"), record)
}

/// Writes the records that operations have changed, as they are in the table now.
pub(super) fn changes(operations: &[RegistryOperation], records: &ClaimRecords) -> Vec<RecordChange> {
    let mut numbers = std::collections::BTreeSet::new();
    for operation in operations {
        if let RegistryOperation::ChangeClaims(changes) = operation {
            numbers.extend(changes.keys());
        }
    }
    numbers.into_iter().map(|number| change_of(number, records.get(number))).collect()
}

pub(super) fn all(records: &ClaimRecords) -> impl Iterator<Item = RecordChange> {
    records.iter().map(|(number, row)| change_of(number, Some(row)))
}

#[cfg(test)]
mod tests {
    use coordination::{FencedStore as _, MemoryStore};
    use serde_json::json;

    use super::*;
    use crate::logic::RegistryState;
    use crate::registry::{from_text, to_text};
    use crate::service::registry_store::{Record, RegistryStore};

    #[tokio::test]
    async fn claims_are_stored_exported_and_ignored_by_earlier_versions() {
        let row =
            json!({"name": "host:shop.example", "path": "/shop/web", "framework": "F", "source": "app"});
        let row: ClaimRow = serde_json::from_value(row).unwrap();
        let mut memory = MemoryStore::default();
        let mut store = RegistryStore::new(memory.share());
        store.lead(0).await.unwrap();
        let added = RegistryOperation::ChangeClaims([(1, Some(row.clone())), (2, Some(row.clone()))].into());
        store.apply(&[added]).await.unwrap();
        store.apply(&[RegistryOperation::ChangeClaims([(2, None)].into())]).await.unwrap();
        let found = store.read().await.unwrap().unwrap();
        assert_eq!(found.claims, ClaimRecords::from([(1, row)]));
        let records = memory.read().await.unwrap().unwrap().records;
        assert!(Record::decode(&*records["claim/1"]).unwrap() == Record::default());
        store.replace(&RegistryState::default()).await.unwrap();
        assert!(store.read().await.unwrap().unwrap().claims.is_empty());
        store.replace(&from_text(&to_text(&found)).unwrap()).await.unwrap();
        assert_eq!(store.read().await.unwrap().unwrap().claims, found.claims);
    }
}
