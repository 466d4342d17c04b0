//! The record of quota and weights in the registry's store. It has a key that no agent id can have, and earlier
//! versions keep it without reading it.
//!
//! All roles are in one record, because a call may change thousands of them, and must be stored whole or not at all.

use std::collections::BTreeMap;
use std::sync::Arc;

use coordination::RecordChange;
use model::Role;
use wire::v1::quota::QuotaConfig;

use super::registry_store::{Record, record_change};
use crate::logic::{RoleConfig, RoleQuota, RoleTable};

/// Key of the record. Agent ids have no slash.
const KEY: &str = "roles/all";

/// Quota and weights of all roles. Later versions may only add fields.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct RolesRecord {
    #[prost(message, repeated, tag = "1")]
    quotas: Vec<QuotaConfig>,
    #[prost(btree_map = "string, double", tag = "2")]
    weights: BTreeMap<String, f64>,
}

pub(super) fn change_of(table: &RoleTable) -> RecordChange {
    let quotas = table.iter().filter_map(|(role, config)| Some(config.quota.as_ref()?.to_wire(role)));
    let weights = table.iter().filter_map(|(role, config)| Some((role.to_string(), config.weight?)));
    let roles = Some(RolesRecord { quotas: quotas.collect(), weights: weights.collect() });
    record_change(KEY.to_owned(), (!table.is_empty()).then(|| Record { roles, ..Record::default() }))
}

impl From<RolesRecord> for RoleTable {
    fn from(record: RolesRecord) -> RoleTable {
        let mut table = RoleTable::new();
        let mut edit = |name: &str, edit: &dyn Fn(&mut RoleConfig)| {
            if let Ok(role) = Role::new(name) {
                edit(Arc::make_mut(table.entry(role).or_default()));
            }
        };
        for quota in &record.quotas {
            edit(&quota.role, &|config| config.quota = Some(RoleQuota::from_wire(quota)));
        }
        for (role, weight) in &record.weights {
            edit(role, &|config| config.weight = Some(*weight));
        }
        table
    }
}

#[cfg(test)]
mod tests {
    use coordination::MemoryStore;

    use super::*;
    use crate::logic::{RegistryOperation, RegistryState};
    use crate::service::registry_store::RegistryStore;

    #[tokio::test]
    async fn quota_and_weights_are_kept_exported_and_removed() {
        let mut store = RegistryStore::new(MemoryStore::default());
        store.lead(0).await.unwrap();
        let quota =
            RoleQuota { guarantees: [("cpus".into(), 1.5)].into(), limits: [("gpus".into(), 0.0)].into() };
        let changes = vec![
            (Role::new(&"long".repeat(1000)).unwrap(), RoleConfig { quota: Some(quota), weight: Some(2.0) }),
            (Role::new("a/b").unwrap(), RoleConfig { quota: None, weight: Some(0.5) }),
            (Role::star(), RoleConfig { quota: Some(RoleQuota::default()), weight: None }),
        ];
        store.apply(&[RegistryOperation::ChangeRoles(changes.clone())]).await.unwrap();
        let expected: RoleTable =
            changes.iter().map(|(role, config)| (role.clone(), config.clone().into())).collect();
        let found = store.lead(0).await.unwrap();
        assert_eq!(found, RegistryState { epoch: 2, roles: expected.clone(), ..RegistryState::default() });
        let mut other = RegistryStore::new(MemoryStore::default());
        other.replace(&crate::registry::from_text(&crate::registry::to_text(&found)).unwrap()).await.unwrap();
        assert_eq!(other.lead(0).await.unwrap().roles, expected);
        let removals = changes.into_iter().map(|(role, _)| (role, RoleConfig::default())).collect();
        store.apply(&[RegistryOperation::ChangeRoles(removals)]).await.unwrap();
        assert!(store.lead(0).await.unwrap().roles.is_empty());
    }
}
