//! The registry in a [`FencedStore`]: one record for each agent, with everything that is known about it, and one for
//! each overlay network and each VIP.

use std::collections::BTreeSet;
use std::path::Path;
use std::sync::Arc;

use coordination::{
    FencedStore, FencedStoreError, FileStore, RecordChange, Session, StoreContents, ZooKeeperStore,
};
use model::{AgentId, Timestamp};
use wire::v1;

use super::registry_claims;
use super::registry_format1::old_tables;
use super::registry_grants;
use super::registry_maintenance::{self, DeactivationRecord, ScheduleRecord};
use super::registry_networks::{self, NetworkRecord};
use super::registry_replicas;
use super::registry_roles::{self, RolesRecord};
use super::registry_secrets::{self, SecretRecord};
use super::registry_stacks;
use super::registry_vips::{self, VipRecord};
use super::registry_volumes;
use crate::logic::{Identity, LostAgent, MaintenanceChange, NetworkTable, RegistryOperation, RegistryState};

/// Name of the store for its guard: that of its ZooKeeper node, without the prefix.
pub const NAME: &str = "registry";
/// Name of the registry file in `--work_dir`.
pub const FILE: &str = "registry.redb";
/// Name of the ZooKeeper node below the path of `--zk`. It doesn't end in a number, so that Mesos' detectors don't take
/// it for a candidate.
pub(super) const NODE: &str = "tepui_registry";

#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RegistryError {
    /// The store can't be read or written.
    #[error(transparent)]
    Store(#[from] FencedStoreError),
    #[error(
        "the registry's record of agent '{agent}' is damaged; import a backup (`tepui registry import --force`)"
    )]
    Damaged { agent: String, source: prost::DecodeError },
    #[error(
        "the registry's record of grants is damaged: {0}; import a backup (`tepui registry import --force`)"
    )]
    DamagedGrants(String),
    #[error(
        "the registry's maintenance schedule is damaged: {0}; import a backup (`tepui registry import --force`)"
    )]
    Schedule(String),
}

/// The record of an agent, or else exactly one of the fields from `schedule` on. Later versions may only add fields.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct Record {
    /// Info of an agent that is a member of the cluster.
    #[prost(message, optional, tag = "1")]
    pub(super) admitted: Option<v1::AgentInfo>,
    /// Time when the agent was marked unreachable, in microseconds since the epoch.
    #[prost(sint64, optional, tag = "2")]
    pub(super) unreachable: Option<i64>,
    /// Time when the agent was marked gone.
    #[prost(sint64, optional, tag = "3")]
    pub(super) gone: Option<i64>,
    /// Verified identity that registered the agent.
    #[prost(message, optional, tag = "4")]
    pub(super) owner: Option<Identity>,
    /// Hostname of an unreachable agent.
    #[prost(string, optional, tag = "5")]
    pub(super) hostname: Option<String>,
    /// Address of an unreachable agent.
    #[prost(string, optional, tag = "6")]
    pub(super) address: Option<String>,
    /// Set while an operator has deactivated the agent.
    #[prost(message, optional, tag = "11")]
    pub(super) deactivation: Option<DeactivationRecord>,
    #[prost(message, optional, tag = "12")]
    pub(super) schedule: Option<ScheduleRecord>,
    #[prost(message, optional, tag = "33")]
    pub(super) roles: Option<RolesRecord>,
    #[prost(message, optional, tag = "7")]
    pub(super) network: Option<NetworkRecord>,
    #[prost(message, optional, tag = "8")]
    pub(super) virtual_address: Option<VipRecord>,
    #[prost(message, optional, tag = "30")]
    pub(super) secret: Option<SecretRecord>,
}

/// Writes a record, or removes it if there is none.
pub(super) fn record_change(key: String, record: Option<impl prost::Message>) -> RecordChange {
    match record {
        Some(record) => RecordChange::Put { key, value: record.encode_to_vec() },
        None => RecordChange::Remove { key },
    }
}

/// The registry with the store that contains it.
#[derive(Debug)]
pub struct RegistryStore {
    store: Box<dyn FencedStore>,
    /// Contents after the last write of this leader.
    state: RegistryState,
}

impl RegistryStore {
    pub fn new(store: impl FencedStore + 'static) -> RegistryStore {
        RegistryStore { store: Box::new(store), state: RegistryState::default() }
    }

    /// Opens `registry.redb` in a directory, and converts the file of an older version. Blocks.
    pub fn file(directory: &Path) -> Result<RegistryStore, RegistryError> {
        Ok(RegistryStore::new(FileStore::open_with(&directory.join(FILE), Some(old_tables))?))
    }

    /// Creates the registry of the masters that use this session's ZooKeeper path.
    pub fn zookeeper(session: Session) -> RegistryStore {
        RegistryStore::new(ZooKeeperStore::new(session, NODE))
    }

    /// Takes over the registry for a new leader: stores a higher epoch and reads the contents.
    pub async fn lead(&mut self, least_epoch: u64) -> Result<RegistryState, RegistryError> {
        self.state = state_of(self.store.lead(least_epoch).await?)?;
        Ok(self.state.clone())
    }

    /// Writes operations in order. They are stored when this returns. Fails if another master has taken over.
    pub async fn apply(&mut self, operations: &[RegistryOperation]) -> Result<(), RegistryError> {
        let mut changed_agents = BTreeSet::new();
        let old_networks = self.state.networks.clone();
        let old_schedule = self.state.maintenance.schedule.clone();
        for operation in operations {
            self.state.apply(operation);
            changed_agents.extend(agents_of(operation));
        }

        // Agents come first: if a large batch is written in parts, no agent loses its addresses before it is removed.
        let state = &self.state;
        let mut changes: Vec<_> = changed_agents.into_iter().map(|agent| change_of(state, agent)).collect();
        if !Arc::ptr_eq(&state.maintenance.schedule, &old_schedule) {
            changes.push(registry_maintenance::change_of(&state.maintenance.schedule));
        }
        changes.extend(registry_networks::changes(&old_networks, &state.networks));
        changes.extend(registry_vips::changes(operations, &state.virtual_addresses));
        changes.extend(registry_secrets::changes(operations));
        changes.extend(registry_volumes::changes(operations));
        changes.extend(registry_replicas::changes(operations));
        changes.extend(registry_stacks::changes(operations));
        changes.extend(registry_claims::changes(operations, &state.claims));

        let has_grants =
            operations.iter().any(|operation| matches!(operation, RegistryOperation::SetGrants(_)));
        if has_grants {
            changes.push(registry_grants::change(&state.grants));
        }
        let has_roles =
            operations.iter().any(|operation| matches!(operation, RegistryOperation::ChangeRoles(_)));
        if has_roles {
            changes.push(registry_roles::change_of(&state.roles));
        }

        Ok(self.store.write(changes).await?)
    }

    /// Reads the contents without taking over the registry; none if no master has ever led.
    pub async fn read(&mut self) -> Result<Option<RegistryState>, RegistryError> {
        self.store.read().await?.map(state_of).transpose()
    }

    /// Replaces the contents with `state`, under a new epoch.
    pub async fn replace(&mut self, state: &RegistryState) -> Result<(), RegistryError> {
        // Starts with all stored records. Those that the new contents don't write are removed at the end.
        let mut obsolete = self.store.lead(state.epoch.saturating_add(1)).await?.records;
        let mut changes: Vec<_> = agents(state).into_iter().map(|agent| change_of(state, agent)).collect();
        changes.extend(registry_networks::changes(&NetworkTable::new(), &state.networks));
        changes.push(registry_maintenance::change_of(&state.maintenance.schedule));
        changes.push(registry_roles::change_of(&state.roles));
        changes.extend(registry_stacks::all(state));
        changes.extend(registry_claims::all(&state.claims));
        changes.extend(registry_volumes::all(&state.volumes));
        changes.extend(registry_replicas::all(state));
        changes.extend(registry_secrets::all(&state.secrets));
        changes.extend(registry_vips::all(&state.virtual_addresses));
        changes.push(registry_grants::change(&state.grants));
        for RecordChange::Put { key, .. } | RecordChange::Remove { key } in &changes {
            obsolete.remove(key);
        }
        changes.extend(obsolete.into_keys().map(|key| RecordChange::Remove { key }));
        Ok(self.store.write(changes).await?)
    }

    /// Size in bytes, if known.
    pub fn size(&self) -> Option<u64> {
        self.store.size()
    }
}

/// Agents that an operation changes.
fn agents_of(operation: &RegistryOperation) -> Vec<&AgentId> {
    match operation {
        RegistryOperation::Admit(agent, _, _)
        | RegistryOperation::Remove(agent)
        | RegistryOperation::MarkUnreachable(agent, _)
        | RegistryOperation::ChangeMaintenance(MaintenanceChange::Agent(agent, _))
        | RegistryOperation::MarkGone(agent, _) => vec![agent],
        RegistryOperation::Prune { unreachable, gone } => unreachable.iter().chain(gone).collect(),
        RegistryOperation::ChangeMaintenance(MaintenanceChange::Schedule(_))
        | RegistryOperation::ChangeRoles(_)
        | RegistryOperation::SetGrants(_)
        | RegistryOperation::ChangeSecret(_)
        | RegistryOperation::ChangeClaims(_)
        | RegistryOperation::SetStack(..)
        | RegistryOperation::SetRelease(..)
        | RegistryOperation::ChangeVolumes(_)
        | RegistryOperation::ChangeReplicas(_)
        | RegistryOperation::ChangeNetworks(_)
        | RegistryOperation::ChangeVips(_) => Vec::new(),
    }
}

fn agents(state: &RegistryState) -> BTreeSet<&AgentId> {
    state.admitted.keys().chain(state.unreachable.keys()).chain(state.gone.keys()).collect()
}

/// Builds the record of an agent from `state`.
fn change_of(state: &RegistryState, agent: &AgentId) -> RecordChange {
    let lost = state.unreachable.get(agent);
    let text = |text: &String| Some(text.clone()).filter(|text| !text.is_empty());
    let record = Record {
        admitted: state.admitted.get(agent).map(|info| (**info).clone()),
        unreachable: lost.map(|lost| lost.since.micros()),
        gone: state.gone.get(agent).map(|at| at.micros()),
        owner: state.owners.get(agent).map(|owner| (**owner).clone()),
        hostname: lost.and_then(|lost| text(&lost.hostname)),
        address: lost.and_then(|lost| text(&lost.address)),
        deactivation: state
            .maintenance
            .deactivated
            .get(agent)
            .map(|deactivation| deactivation.as_ref().into()),
        ..Record::default()
    };
    record_change(agent.to_string(), (record != Record::default()).then_some(record))
}

/// Decodes all records. A record that matches none of the other kinds is that of the agent in its key.
fn state_of(contents: StoreContents) -> Result<RegistryState, RegistryError> {
    let mut state = RegistryState { epoch: contents.epoch, ..RegistryState::default() };
    for (key, value) in contents.records {
        if key == registry_grants::KEY {
            state.grants = registry_grants::decode(&value)?.into();
            continue;
        }
        if key.starts_with(registry_volumes::PREFIX) {
            registry_volumes::read(&mut state.volumes, &key, &value);
            continue;
        }
        if key.starts_with(registry_replicas::PREFIX) {
            registry_replicas::read(&mut state, &key, &value);
            continue;
        }
        if key.starts_with(registry_stacks::PREFIX) {
            registry_stacks::read(&mut state.stacks, &key, &value);
            continue;
        }
        if key.starts_with(registry_stacks::RELEASE_PREFIX) {
            registry_stacks::read_release(&mut state.releases, &key, &value);
            continue;
        }
        if let Some(number) = registry_claims::number_in(&key) {
            match registry_claims::decode(&value) {
                Some(row) => drop(state.claims.insert(number, row)),
                None => tracing::warn!(key, "ignoring a claim in the registry that this version can't read"),
            }
            continue;
        }

        let record: Record = prost::Message::decode(&*value)
            .map_err(|source| RegistryError::Damaged { agent: key.escape_default().to_string(), source })?;
        if let Some(roles) = record.roles {
            state.roles = roles.into();
            continue;
        }
        if let (Some(path), Some(secret)) = (registry_secrets::path_in(&key), record.secret) {
            state.secrets.insert(path, Arc::new(secret.into()));
            continue;
        }
        if let (Some(name), Some(network)) = (registry_networks::name_in(&key), record.network) {
            state.networks.insert(name.to_owned(), Arc::new(network.into()));
            continue;
        }
        if let (Some(name), Some(address)) = (registry_vips::name_in(&key), record.virtual_address) {
            let kept = address.into_kept(&name);
            state.virtual_addresses.insert(name, kept);
            continue;
        }
        if let Some(schedule) = record.schedule {
            state.maintenance.schedule = schedule.into_schedule().map_err(RegistryError::Schedule)?;
            continue;
        }

        let agent = AgentId::from(key.as_str());
        if let Some(deactivation) = record.deactivation {
            state.maintenance.deactivated.insert(agent.clone(), Arc::new(deactivation.into()));
        }
        if let Some(owner) = record.owner {
            state.owners.insert(agent.clone(), Arc::new(owner));
        }
        if let Some(info) = record.admitted {
            state.admitted.insert(agent.clone(), Arc::new(info));
        }
        if let Some(micros) = record.unreachable {
            let hostname = record.hostname.unwrap_or_default();
            let address = record.address.unwrap_or_default();
            let lost = LostAgent { since: Timestamp::from_micros(micros), hostname, address };
            state.unreachable.insert(agent.clone(), Arc::new(lost));
        }
        if let Some(micros) = record.gone {
            state.gone.insert(agent, Timestamp::from_micros(micros));
        }
    }

    state.forget_unknown_agents();
    Ok(state)
}

#[cfg(test)]
mod tests {
    use coordination::MemoryStore;
    use model::networks::AddressRange;
    use model::virtual_addresses::VirtualName;

    use super::*;
    use crate::logic::{Network, NetworkChange, NetworkMember, StoredVip, VipChange, VipOwner, VipTable};

    fn info(hostname: &str) -> Arc<v1::AgentInfo> {
        Arc::new(v1::AgentInfo { hostname: hostname.to_owned(), ..Default::default() })
    }

    fn operations() -> Vec<RegistryOperation> {
        use RegistryOperation::{Admit, MarkGone, MarkUnreachable, Prune, Remove};
        let at = Timestamp::from_micros;
        let lost = |micros| {
            let address = format!("10.0.0.1:{}", micros + 100);
            Arc::new(LostAgent { since: at(micros), hostname: "lost".to_owned(), address })
        };
        let owner = Arc::new(Identity { principal: Some("agents".to_owned()), names: vec!["a".to_owned()] });
        let mut all: Vec<RegistryOperation> =
            ["A", "B", "C", "D"].map(|id| Admit(id.into(), info(id), None)).into();
        all.extend([
            MarkUnreachable("B".into(), lost(-5)),
            MarkGone("C".into(), at(6)),
            Remove("D".into()),
            Admit("A".into(), info("renamed"), None),
            MarkUnreachable("E".into(), lost(7)),
            MarkUnreachable("F".into(), lost(7)),
            MarkGone("G".into(), at(7)),
            Admit("F".into(), info("back"), None),
            Admit("I".into(), info("owned"), Some(owner.clone())),
            MarkUnreachable("I".into(), lost(9)),
        ]);
        all.extend(["E", "G", "J", "K"].map(|lost| Admit(lost.into(), info("lost"), Some(owner.clone()))));
        all.extend([
            Remove("J".into()),
            MarkGone("K".into(), at(9)),
            MarkUnreachable("E".into(), lost(7)),
            MarkGone("G".into(), at(7)),
            Prune { unreachable: vec!["E".into()], gone: vec!["G".into()] },
            MarkUnreachable("H".into(), lost(8)),
            Remove("H".into()),
        ]);
        all
    }

    /// A network in which these agents have an address each.
    fn network(vni: u32, agents: &[&str]) -> Arc<Network> {
        let members = agents.iter().zip(2..).map(|(agent, number)| {
            let address = std::net::Ipv4Addr::new(10, 0, 0, number);
            let block: AddressRange = format!("10.0.0.{0}-10.0.0.{0}", 200 + number).parse().unwrap();
            let endpoint = format!("10.9.0.{number}:4789");
            let member = NetworkMember { endpoint, blocks: [block].into(), chosen: [address].into() };
            (AgentId::from(*agent), member)
        });
        Arc::new(Network {
            labels: [("tepui.stack".to_owned(), "shop".to_owned())].into(),
            vni,
            subnet: "10.0.0.0/24".parse().unwrap(),
            gateway: "10.0.0.1".parse().unwrap(),
            range: "10.0.0.200-10.0.0.254".parse().unwrap(),
            agents: members.collect(),
        })
    }

    /// Changes of networks: `left` stays with agent A, which keeps its part when B, C and D are removed.
    fn network_operations() -> Vec<RegistryOperation> {
        use NetworkChange::{Assign, Create, Remove};
        let at = Timestamp::from_micros;
        let mut all: Vec<RegistryOperation> =
            ["A", "B", "C", "D"].map(|id| RegistryOperation::Admit(id.into(), info(id), None)).into();
        let member = network(0, &["D"]).agents["D"].clone();
        let assign = |agent: &str, member| Assign { network: "left".to_owned(), agent: agent.into(), member };
        all.extend([
            RegistryOperation::ChangeNetworks(vec![
                Create("left".to_owned(), network(1, &["A", "B", "C"])),
                Create("removed".to_owned(), network(2, &[])),
            ]),
            RegistryOperation::ChangeNetworks(vec![
                assign("D", Some(member.clone())),
                assign("unknown", Some(member)),
                Remove("removed".to_owned()),
            ]),
            RegistryOperation::MarkUnreachable("A".into(), Arc::default()),
            RegistryOperation::MarkUnreachable("B".into(), Arc::default()),
            RegistryOperation::Prune { unreachable: vec!["B".into()], gone: Vec::new() },
            RegistryOperation::MarkGone("C".into(), at(1)),
            RegistryOperation::Remove("D".into()),
        ]);
        all
    }

    #[tokio::test]
    async fn stored_networks_omit_removed_agents() {
        let mut store = RegistryStore::new(MemoryStore::default());
        store.lead(0).await.unwrap();
        for operation in network_operations() {
            store.apply(&[operation]).await.unwrap();
        }
        let found = store.read().await.unwrap().unwrap();
        let left = NetworkTable::from([("left".to_owned(), network(1, &["A"]))]);
        assert_eq!(found.networks, left);
        // All at once has the same result, and an import replaces everything.
        let mut other = RegistryStore::new(MemoryStore::default());
        other.lead(0).await.unwrap();
        other.apply(&network_operations()).await.unwrap();
        assert_eq!(other.read().await.unwrap().unwrap().networks, found.networks);
        let mut new = RegistryState { networks: [("new".to_owned(), network(3, &[]))].into(), ..found };
        other.replace(&new).await.unwrap();
        new.epoch += 1;
        assert_eq!(other.read().await.unwrap(), Some(new));
    }

    /// The record as earlier versions know it.
    #[derive(Clone, PartialEq, prost::Message)]
    struct EarlierRecord {
        #[prost(message, optional, tag = "1")]
        admitted: Option<v1::AgentInfo>,
        #[prost(sint64, optional, tag = "2")]
        unreachable: Option<i64>,
        #[prost(sint64, optional, tag = "3")]
        gone: Option<i64>,
        #[prost(message, optional, tag = "4")]
        owner: Option<Identity>,
        #[prost(string, optional, tag = "5")]
        hostname: Option<String>,
        #[prost(string, optional, tag = "6")]
        address: Option<String>,
    }

    #[tokio::test]
    async fn vips_are_persisted() {
        let kept = |address: &str, owner: Option<&str>, unused: Option<i64>| StoredVip {
            address: address.parse().unwrap(),
            owner: owner.map(|role| VipOwner { framework: "F".into(), role: role.to_owned() }),
            unused_since: unused.map(Timestamp::from_micros),
        };
        let change = |name: &str, kept| VipChange { name: name.into(), kept };
        let all = vec![
            change("web.marathon", Some(kept("11.0.0.1", None, None))),
            change("old.marathon", Some(kept("11.0.0.2", None, Some(7)))),
            change("11.1.2.3", Some(kept("11.1.2.3", Some("prod"), None))),
            change("fd01::1", Some(kept("fd01::1", Some(""), None))),
            change("gone.marathon", Some(kept("11.0.0.3", None, None))),
        ];
        let memory = MemoryStore::default();
        let mut store = RegistryStore::new(memory.share());
        store.lead(0).await.unwrap();
        store.apply(&[RegistryOperation::ChangeVips(all.clone())]).await.unwrap();
        let gone = RegistryOperation::ChangeVips(vec![change("gone.marathon", None)]);
        store.apply(&[gone]).await.unwrap();
        let found = store.read().await.unwrap().unwrap();
        let expected = all[..4].iter().map(|change| (change.name.clone(), change.kept.clone().unwrap()));
        let expected: VipTable = expected.collect();
        assert_eq!(found.virtual_addresses, expected);
        assert!(found.admitted.is_empty() && found.networks.is_empty());
        // Earlier versions read an empty record, of an agent that can't exist.
        let mut memory = memory;
        let records = memory.read().await.unwrap().unwrap().records;
        let earlier: EarlierRecord = prost::Message::decode(&*records["virtual/web.marathon"]).unwrap();
        assert_eq!((earlier, records.len()), (EarlierRecord::default(), 4));
        assert!(AgentId::from("virtual/web.marathon").check().is_err(), "an agent could have this key");
        // An import replaces everything.
        let only = (VirtualName::from("new.marathon"), kept("11.0.0.9", None, None));
        let new = RegistryState { virtual_addresses: [only].into(), ..RegistryState::default() };
        store.replace(&new).await.unwrap();
        assert_eq!(store.read().await.unwrap().unwrap().virtual_addresses, new.virtual_addresses);
    }

    #[tokio::test]
    async fn earlier_versions_read_a_network_as_an_empty_record() {
        let memory = MemoryStore::default();
        let mut store = RegistryStore::new(memory.share());
        store.lead(0).await.unwrap();
        store.apply(&network_operations()[..5]).await.unwrap();
        let mut memory = memory;
        let records = memory.read().await.unwrap().unwrap().records;
        let network: EarlierRecord = prost::Message::decode(&*records["network/left"]).unwrap();
        assert_eq!(network, EarlierRecord::default());
        assert!(AgentId::from("network/left").check().is_err(), "an agent could have this key");
        // An earlier version removes an agent, and leaves the network as it is.
        memory.lead(0).await.unwrap();
        memory.write(vec![RecordChange::Remove { key: "B".to_owned() }]).await.unwrap();
        let found = store.lead(0).await.unwrap();
        let members: Vec<&str> = found.networks["left"].agents.keys().map(AgentId::as_str).collect();
        assert_eq!(members, ["A", "C"]);
    }

    #[tokio::test]
    async fn file_and_memory_stores_behave_the_same() {
        let directory = tempfile::tempdir().unwrap();
        let mut file = RegistryStore::file(directory.path()).unwrap();
        let mut memory = RegistryStore::new(MemoryStore::default());
        assert_eq!((file.read().await.unwrap(), memory.read().await.unwrap()), (None, None));
        let mut expected = RegistryState::default();
        for operation in operations() {
            let (in_file, in_memory) = (file.lead(0).await.unwrap(), memory.lead(0).await.unwrap());
            expected.epoch += 1;
            assert_eq!((&in_file, &in_memory), (&expected, &expected));
            expected.apply(&operation);
            file.apply(std::slice::from_ref(&operation)).await.unwrap();
            memory.apply(std::slice::from_ref(&operation)).await.unwrap();
        }
        assert_eq!(file.read().await.unwrap().as_ref(), Some(&expected));
        assert_eq!(expected.admitted["A"].hostname, "renamed");
        // Unreachable agents keep their owner; removed ones have none.
        assert_eq!(expected.owners.keys().map(AgentId::as_str).collect::<Vec<_>>(), ["I"]);
    }

    #[tokio::test]
    async fn registry_file_persists_and_the_epoch_increases() {
        let directory = tempfile::tempdir().unwrap();
        let work_dir = directory.path().join("a/b");
        let mut registry = RegistryStore::file(&work_dir).unwrap();
        assert_eq!(registry.lead(0).await.unwrap(), RegistryState { epoch: 1, ..RegistryState::default() });
        registry.apply(&operations()).await.unwrap();
        assert!(registry.size().unwrap() > 0);
        drop(registry);
        let mut expected = RegistryState::default();
        operations().iter().for_each(|operation| expected.apply(operation));
        expected.epoch = 2;
        let mut registry = RegistryStore::file(&work_dir).unwrap();
        assert_eq!(registry.lead(0).await.unwrap(), expected);
        assert_eq!(registry.lead(1000).await.unwrap().epoch, 1000);
        assert_eq!(registry.lead(1000).await.unwrap().epoch, 1001);
    }

    #[tokio::test]
    async fn invalid_agent_record_is_reported() {
        let mut store = MemoryStore::default();
        store.lead(0).await.unwrap();
        let damaged = RecordChange::Put { key: "A".to_owned(), value: vec![0xff; 3] };
        store.write(vec![damaged]).await.unwrap();
        let error = RegistryStore::new(store.share()).lead(0).await.unwrap_err();
        assert!(matches!(&error, RegistryError::Damaged { agent, .. } if agent == "A"), "{error:?}");
    }
}
