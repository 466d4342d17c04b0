//! Converts registry files of versions before 1.0, which had a table for each kind of entry. The bytes of their rows
//! are copied into records.

use std::collections::BTreeMap;

use redb::{ReadableTable as _, TableDefinition, WriteTransaction};

const ADMITTED: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("admitted");
const UNREACHABLE: TableDefinition<'_, &str, i64> = TableDefinition::new("unreachable");
const GONE: TableDefinition<'_, &str, i64> = TableDefinition::new("gone");
const OWNERS: TableDefinition<'_, &str, &[u8]> = TableDefinition::new("owners");

/// A `Record` whose messages stay encoded as in the old tables. It has the same protobuf encoding.
#[derive(Clone, PartialEq, prost::Message)]
struct EncodedRecord {
    #[prost(bytes = "vec", optional, tag = "1")]
    admitted: Option<Vec<u8>>,
    #[prost(sint64, optional, tag = "2")]
    unreachable: Option<i64>,
    #[prost(sint64, optional, tag = "3")]
    gone: Option<i64>,
    #[prost(bytes = "vec", optional, tag = "4")]
    owner: Option<Vec<u8>>,
}

/// Reads the records from the old tables and deletes the tables.
pub(super) fn old_tables(transaction: &WriteTransaction) -> Result<BTreeMap<String, Vec<u8>>, redb::Error> {
    let mut records: BTreeMap<String, EncodedRecord> = BTreeMap::new();
    for row in transaction.open_table(ADMITTED)?.iter()? {
        let (agent, info) = row?;
        records.entry(agent.value().to_owned()).or_default().admitted = Some(info.value().to_vec());
    }
    for row in transaction.open_table(OWNERS)?.iter()? {
        let (agent, owner) = row?;
        records.entry(agent.value().to_owned()).or_default().owner = Some(owner.value().to_vec());
    }
    for row in transaction.open_table(UNREACHABLE)?.iter()? {
        let (agent, since) = row?;
        records.entry(agent.value().to_owned()).or_default().unreachable = Some(since.value());
    }
    for row in transaction.open_table(GONE)?.iter()? {
        let (agent, at) = row?;
        records.entry(agent.value().to_owned()).or_default().gone = Some(at.value());
    }

    transaction.delete_table(ADMITTED)?;
    transaction.delete_table(OWNERS)?;
    transaction.delete_table(UNREACHABLE)?;
    transaction.delete_table(GONE)?;

    let encoded = records.into_iter().map(|(agent, record)| (agent, prost::Message::encode_to_vec(&record)));
    Ok(encoded.collect())
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use model::Timestamp;
    use redb::Database;
    use wire::v1;

    use super::*;
    use crate::logic::{Identity, LostAgent, RegistryState};
    use crate::service::registry_store::{FILE, RegistryStore};

    const META: TableDefinition<'_, &str, u64> = TableDefinition::new("meta");

    /// Writes a file in the old format.
    fn write(directory: &Path, state: &RegistryState) {
        let database = Database::create(directory.join(FILE)).unwrap();
        let transaction = database.begin_write().unwrap();
        {
            let mut meta = transaction.open_table(META).unwrap();
            meta.insert("format", 1).unwrap();
            meta.insert("epoch", state.epoch).unwrap();
            let mut admitted = transaction.open_table(ADMITTED).unwrap();
            for (agent, info) in &state.admitted {
                admitted.insert(agent.as_str(), &*wire::proto::encode(&**info)).unwrap();
            }
            let mut owners = transaction.open_table(OWNERS).unwrap();
            for (agent, owner) in &state.owners {
                owners.insert(agent.as_str(), &*prost::Message::encode_to_vec(&**owner)).unwrap();
            }
            let mut unreachable = transaction.open_table(UNREACHABLE).unwrap();
            for (agent, lost) in &state.unreachable {
                unreachable.insert(agent.as_str(), lost.since.micros()).unwrap();
            }
            let mut gone = transaction.open_table(GONE).unwrap();
            for (agent, at) in &state.gone {
                gone.insert(agent.as_str(), at.micros()).unwrap();
            }
        }
        transaction.commit().unwrap();
    }

    /// Reads the format number. The old versions refuse a number above 1.
    fn format(directory: &Path) -> u64 {
        let database = Database::create(directory.join(FILE)).unwrap();
        let transaction = database.begin_write().unwrap();
        transaction.open_table(META).unwrap().get("format").unwrap().unwrap().value()
    }

    #[tokio::test]
    async fn an_old_file_is_read_as_it_is_and_converted_by_the_next_leader() {
        let info = |hostname: &str| {
            let resources = vec![v1::Resource { name: "cpus".to_owned(), ..v1::Resource::default() }];
            Arc::new(v1::AgentInfo { hostname: hostname.to_owned(), resources, ..v1::AgentInfo::default() })
        };
        let owner = Identity { principal: Some("p".to_owned()), names: vec!["n".to_owned()] };
        let lost = LostAgent { since: Timestamp::from_micros(5), ..LostAgent::default() };
        let state = RegistryState {
            roles: Default::default(),
            grants: Default::default(),
            epoch: 17,
            admitted: [("a".into(), info("a")), ("b".into(), info("b"))].into(),
            unreachable: [("c".into(), Arc::new(lost))].into(),
            gone: [("d".into(), Timestamp::from_micros(-6))].into(),
            owners: [("a".into(), Arc::new(owner.clone())), ("c".into(), Arc::new(owner))].into(),
            maintenance: Default::default(),
            networks: Default::default(),
            virtual_addresses: Default::default(),
            secrets: Default::default(),
            claims: Default::default(),
            stacks: Default::default(),
            releases: Default::default(),
            replicas: Default::default(),
            volumes: Default::default(),
        };
        let directory = tempfile::tempdir().unwrap();
        write(directory.path(), &state);
        let registry = || RegistryStore::file(directory.path()).unwrap();
        assert_eq!(registry().read().await.unwrap(), Some(state.clone()));
        assert_eq!(format(directory.path()), 1, "a backup must not change the file");
        assert_eq!(registry().lead(0).await.unwrap(), RegistryState { epoch: 18, ..state.clone() });
        assert_eq!(format(directory.path()), 2);
        let database = Database::create(directory.path().join(FILE)).unwrap();
        assert_eq!(database.begin_write().unwrap().list_tables().unwrap().count(), 2, "old tables are left");
        drop(database);
        assert_eq!(registry().lead(0).await.unwrap(), RegistryState { epoch: 19, ..state });
    }
}
