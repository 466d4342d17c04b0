//! Records of VIPs in the registry's store. Like the records of overlay networks, they have keys that no agent id can
//! have, and earlier versions keep them without reading them.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr};

use coordination::RecordChange;
use model::virtual_addresses::VirtualName;
use model::{FrameworkId, Timestamp};

use super::registry_store::{Record, record_change};
use crate::logic::{RegistryOperation, StoredVip, VipOwner, VipTable};

/// Start of the key of a VIP's record. The name follows. Agent ids have no slash.
const PREFIX: &str = "virtual/";

/// Record of a VIP. Later versions may only add fields.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct VipRecord {
    /// The address of a name. Fixed addresses are in the key.
    #[prost(fixed32, optional, tag = "1")]
    address: Option<u32>,
    /// The owner of a fixed address.
    #[prost(string, optional, tag = "2")]
    framework: Option<String>,
    #[prost(string, optional, tag = "3")]
    role: Option<String>,
    /// Time since which no task uses the address, in microseconds since the epoch.
    #[prost(sint64, optional, tag = "4")]
    unused_since: Option<i64>,
}

/// The name in the key of a record; none for other keys.
pub(super) fn name_in(key: &str) -> Option<VirtualName> {
    key.strip_prefix(PREFIX).map(VirtualName::from)
}

/// Writes the addresses that operations have changed, as they are in the table now.
pub(super) fn changes(operations: &[RegistryOperation], table: &VipTable) -> Vec<RecordChange> {
    let changed = operations.iter().flat_map(|operation| match operation {
        RegistryOperation::ChangeVips(changes) => changes.as_slice(),
        _ => &[],
    });
    let names: BTreeSet<&VirtualName> = changed.map(|change| &change.name).collect();
    names.into_iter().map(|name| change_of(name, table.get(name))).collect()
}

pub(super) fn all(table: &VipTable) -> impl Iterator<Item = RecordChange> {
    table.iter().map(|(name, vip)| change_of(name, Some(vip)))
}

fn change_of(name: &VirtualName, vip: Option<&StoredVip>) -> RecordChange {
    let key = format!("{PREFIX}{name}");
    let Some(vip) = vip else { return RecordChange::Remove { key } };
    let address = match (name, vip.address) {
        (VirtualName::Named(_), IpAddr::V4(address)) => Some(address.to_bits()),
        _ => None,
    };
    let record = VipRecord {
        address,
        framework: vip.owner.as_ref().map(|owner| owner.framework.to_string()),
        role: vip.owner.as_ref().map(|owner| owner.role.clone()),
        unused_since: vip.unused_since.map(Timestamp::micros),
    };
    record_change(key, Some(Record { virtual_address: Some(record), ..Record::default() }))
}

impl VipRecord {
    /// The address of the name in the record's key.
    pub(super) fn into_kept(self, name: &VirtualName) -> StoredVip {
        let address = match name {
            VirtualName::Fixed(address) => *address,
            VirtualName::Named(_) => Ipv4Addr::from_bits(self.address.unwrap_or_default()).into(),
        };
        let owner = self.framework.map(|framework| VipOwner {
            framework: FrameworkId::new(framework),
            role: self.role.unwrap_or_default(),
        });
        StoredVip { address, owner, unused_since: self.unused_since.map(Timestamp::from_micros) }
    }
}
