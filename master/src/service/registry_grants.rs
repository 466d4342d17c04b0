//! The record of the grants in the registry's store. Like those of networks, it has a key that no agent id can have, so
//! earlier versions ignore and keep it.

use coordination::{RecordChange, Session, ZooKeeperStore};
use prost::Message as _;
use security::access::AccessRecord;

use super::registry_store::{NODE, RegistryError, record_change};

pub(super) const KEY: &str = "access/grants";

/// The record. Its tag differs from all tags of an agent's record. Later versions may only add fields.
#[derive(Clone, PartialEq, prost::Message)]
struct GrantsRecord {
    #[prost(bytes = "vec", tag = "40")]
    json: Vec<u8>,
}

/// Writes the grants. The default grants have no record.
pub(super) fn change(grants: &AccessRecord) -> RecordChange {
    let record = (*grants != AccessRecord::default()).then(|| GrantsRecord { json: grants.to_json() });
    record_change(KEY.to_owned(), record)
}

pub(super) fn decode(value: &[u8]) -> Result<AccessRecord, RegistryError> {
    let record = GrantsRecord::decode(value).map_err(|why| RegistryError::DamagedGrants(why.to_string()))?;
    AccessRecord::from_json(&record.json).map_err(|why| RegistryError::DamagedGrants(why.to_string()))
}

/// Reads the grants of a registry in ZooKeeper, without its other records.
pub(super) async fn read(session: Session) -> Result<AccessRecord, RegistryError> {
    let value = ZooKeeperStore::new(session, NODE).read_record(KEY).await?;
    value.map_or_else(|| Ok(AccessRecord::default()), |value| decode(&value))
}
