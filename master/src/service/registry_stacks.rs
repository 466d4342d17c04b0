//! Records of stacks and their releases in the registry's store, encoded like those of volumes so that earlier versions
//! ignore them.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordination::RecordChange;
use model::stacks::StackRecord;

use super::registry_volumes::{change_of, decode};
use crate::logic::{RegistryOperation, RegistryState, ReleaseKey, StoredRelease};

/// Start of the key of a record. The name follows, with `_` for `/`.
pub(super) const PREFIX: &str = "stacks/";
/// Start of the key of a release's content. The stack's name and the number follow.
pub(super) const RELEASE_PREFIX: &str = "releases/";

fn key(name: &str) -> String {
    format!("{PREFIX}{}", name.replace('/', "_"))
}

fn release_change(key: &ReleaseKey, release: Option<&StoredRelease>) -> RecordChange {
    change_of(format!("{RELEASE_PREFIX}{}_{}", key.stack.replace('/', "_"), key.number), release)
}

pub(super) fn read(stacks: &mut BTreeMap<String, StackRecord>, key: &str, value: &[u8]) {
    match decode::<StackRecord>(value) {
        Some(record) => drop(stacks.insert(record.name.clone(), record)),
        None => tracing::warn!(key, "ignoring a stack in the registry that this version can't read"),
    }
}

pub(super) fn read_release(releases: &mut BTreeMap<ReleaseKey, Arc<StoredRelease>>, key: &str, value: &[u8]) {
    match decode::<StoredRelease>(value) {
        Some(release) => drop(releases.insert(release.key.clone(), Arc::new(release))),
        None => tracing::warn!(key, "ignoring a release in the registry that this version can't read"),
    }
}

/// Writes the stacks and releases that operations have set or removed. The last operation on each counts. A large
/// batch is written in parts, so content is added before the records of stacks, and removed after them.
pub(super) fn changes(operations: &[RegistryOperation]) -> Vec<RecordChange> {
    let mut stacks = BTreeMap::new();
    let mut releases = BTreeMap::new();
    for operation in operations {
        if let RegistryOperation::SetStack(name, record) = operation {
            stacks.insert(name, record.as_deref());
        } else if let RegistryOperation::SetRelease(key, release) = operation {
            releases.insert(key, release.as_deref());
        }
    }
    let (mut changes, removals): (Vec<_>, Vec<_>) = releases
        .into_iter()
        .map(|(key, release)| release_change(key, release))
        .partition(|change| matches!(change, RecordChange::Put { .. }));
    changes.extend(stacks.into_iter().map(|(name, record)| change_of(key(name), record)));
    changes.extend(removals);
    changes
}

pub(super) fn all(state: &RegistryState) -> impl Iterator<Item = RecordChange> {
    let releases = state.releases.iter().map(|(key, release)| release_change(key, Some(&**release)));
    releases.chain(state.stacks.iter().map(|(name, record)| change_of(key(name), Some(record))))
}

#[cfg(test)]
mod tests {
    use coordination::MemoryStore;
    use prost::Message as _;

    use super::super::registry_store::{Record, RegistryStore};
    use super::*;
    use crate::registry::{from_text, to_text};

    fn set_release(number: u64) -> RegistryOperation {
        let key = ReleaseKey::new("shop/blog", number);
        let release =
            StoredRelease { key: key.clone(), json: "[1]".to_owned(), names: ["a".to_owned()].into() };
        RegistryOperation::SetRelease(key, Some(Arc::new(release)))
    }

    #[tokio::test]
    async fn releases_are_stored_and_exported_and_earlier_versions_ignore_them() {
        let record = StackRecord { name: "shop/blog".to_owned(), ..StackRecord::default() };
        let batch = [
            RegistryOperation::SetRelease(ReleaseKey::new("shop/blog", 1), None),
            RegistryOperation::SetStack(record.name.clone(), Some(Box::new(record))),
            set_release(2),
        ];
        let written = changes(&batch);
        let keys: Vec<&str> = written.iter().map(RecordChange::key).collect();
        assert_eq!(keys, ["releases/shop_blog_2", "stacks/shop_blog", "releases/shop_blog_1"]);
        let RecordChange::Put { value, .. } = &written[0] else { panic!("{written:?}") };
        assert_eq!(Record::decode(value.as_slice()).unwrap(), Record::default());

        let mut store = RegistryStore::new(MemoryStore::default());
        store.lead(0).await.unwrap();
        store.apply(&[set_release(1)]).await.unwrap();
        store.apply(&batch).await.unwrap();
        let found = store.read().await.unwrap().unwrap();
        let mut expected = RegistryState::default();
        expected.apply(&set_release(2));
        assert_eq!(found.releases, expected.releases);

        let mut restored = RegistryStore::new(MemoryStore::default());
        restored.replace(&from_text(&to_text(&found)).unwrap()).await.unwrap();
        assert_eq!(restored.read().await.unwrap().unwrap().releases, expected.releases);
    }
}
