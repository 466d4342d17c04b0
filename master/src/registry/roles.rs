//! Quota and weights in an exported registry.

use std::sync::Arc;

use model::Role;
use serde_json::{Value, json};

use crate::logic::{RoleConfig, RoleQuota, RoleTable, check_stored};

pub(super) fn to_json(table: &RoleTable) -> Vec<Value> {
    let entry = |(role, config): (&Role, &Arc<RoleConfig>)| {
        let quota = config
            .quota
            .as_ref()
            .map(|quota| json!({"guarantees": quota.guarantees, "limits": quota.limits}));
        json!({"name": role.as_str(), "quota": quota, "weight": config.weight})
    };
    table.iter().map(entry).collect()
}

/// Reads the roles of an export. Exports of earlier versions have none.
pub(super) fn from_json(list: &Value) -> Result<RoleTable, String> {
    let mut table = RoleTable::new();
    for entry in list.as_array().into_iter().flatten() {
        let role = Role::new(entry["name"].as_str().unwrap_or_default()).map_err(|bad| bad.to_string())?;
        let config = config_of(entry).map_err(|why| why.to_string());
        let config = config.and_then(|config| check_stored(&config).map(|()| config));
        let config = config.map_err(|why| format!("role '{role}': {why}"))?;
        if table.insert(role.clone(), Arc::new(config)).is_some() {
            return Err(format!("the role '{role}' is listed twice"));
        }
    }
    Ok(table)
}

fn config_of(entry: &Value) -> serde_json::Result<RoleConfig> {
    let amounts = |key: &str| serde_json::from_value(entry["quota"][key].clone());
    let quota = match entry["quota"] {
        Value::Null => None,
        _ => Some(RoleQuota { guarantees: amounts("guarantees")?, limits: amounts("limits")? }),
    };
    Ok(RoleConfig { quota, weight: serde_json::from_value(entry["weight"].clone())? })
}
