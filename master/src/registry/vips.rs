//! VIPs in an exported registry.

use std::net::IpAddr;

use model::virtual_addresses::VirtualName;
use model::{FrameworkId, Timestamp};
use serde_json::{Value, json};

use crate::logic::{StoredVip, VipOwner, VipTable};

pub(super) fn to_json(table: &VipTable) -> Vec<Value> {
    let entry = |(name, vip): (&VirtualName, &StoredVip)| {
        json!({
            "name": name.to_string(),
            "address": vip.address.to_string(),
            "framework": vip.owner.as_ref().map(|owner| owner.framework.as_str()),
            "role": vip.owner.as_ref().map(|owner| &owner.role),
            "unused_since": vip.unused_since.map(Timestamp::micros),
        })
    };
    table.iter().map(entry).collect()
}

/// Reads the VIPs of an export. Exports of earlier versions have none.
pub(super) fn from_json(list: &Value) -> Result<VipTable, String> {
    let mut table = VipTable::new();
    for entry in list.as_array().into_iter().flatten() {
        let name = entry["name"].as_str().filter(|name| !name.is_empty());
        let name = VirtualName::from(name.ok_or("a VIP has no name")?);
        let address = entry["address"].as_str().and_then(|text| text.parse::<IpAddr>().ok());
        let address = address.ok_or_else(|| format!("the VIP '{name}' has no address"))?;
        let is_possible = match &name {
            VirtualName::Named(_) => address.is_ipv4(),
            VirtualName::Fixed(fixed) => *fixed == address,
        };
        if !is_possible || table.values().any(|vip| vip.address == address) {
            return Err(format!("the VIP '{name}' has an invalid or duplicate address: {address}"));
        }
        let owner = entry["framework"].as_str().map(|framework| VipOwner {
            framework: FrameworkId::from(framework),
            role: entry["role"].as_str().unwrap_or_default().to_owned(),
        });
        let unused_since = entry["unused_since"].as_i64().map(Timestamp::from_micros);
        table.insert(name, StoredVip { address, owner, unused_since });
    }
    Ok(table)
}
