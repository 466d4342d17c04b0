//! Export and import of the registry as JSON, from and to a file or a ZooKeeper ensemble. For backups, and for the
//! change from one master to several.

mod maintenance;
mod networks;
mod roles;
mod secrets;
mod vips;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use coordination::{Session, ZooKeeperUrl};
use model::volumes::backups::Target;
use model::{AgentId, Timestamp};
use security::SecretsKeys;
use security::access::AccessRecord;
use serde::Deserialize as _;
use serde_json::{Value, json};
use wire::v1;

use crate::logic::{
    BackupEntry, Identity, LostAgent, RegistryOperation, RegistryState, StoredRelease, StoredReplica,
};
use crate::service::registry_store::{FILE, RegistryError, RegistryStore};
use crate::service::seal_target;

/// Version of the JSON. A newer one is refused.
const FORMAT: u64 = 1;
/// Maximum size of an import: some 50,000 agents.
pub const MAX_TEXT: u64 = 256 << 20;
/// Maximum epoch of an imported registry. It leaves half of all numbers to future leaders.
const MAX_EPOCH: u64 = u64::MAX / 2;

#[derive(Clone, Debug)]
pub enum RegistryLocation {
    /// `registry.redb` in this directory, the `--work_dir` of a master that is not running.
    File(PathBuf),
    /// The ZooKeeper ensemble of `--zk`.
    Ensemble(ZooKeeperUrl),
}

/// Error of an export or import. A file is changed completely or not at all. If an import into an ensemble was
/// interrupted, repeat it with `force`.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum RegistryTransferError {
    /// The registry can't be read or written.
    #[error(transparent)]
    Store(#[from] RegistryError),
    #[error(transparent)]
    Session(#[from] coordination::NoSession),
    #[error("no registry at {0}: no master has been elected there yet. Check the path")]
    None(String),
    #[error("this is not the output of `tepui registry export`: {0}")]
    Text(String),
    #[error("{1} masters are running with --zk={0}; stop them first")]
    Masters(ZooKeeperUrl, usize),
    /// The import would overwrite a registry.
    #[error("the registry there holds {0} agents already; give --force to replace them")]
    NotEmpty(usize),
    /// The import would delete secrets.
    #[error("the registry there holds {0} secrets already; give --force to replace them")]
    HasSecrets(usize),
    #[error("failed to encrypt the backup target: {0}")]
    Target(String),
    #[error("the registry operation stopped unexpectedly")]
    Ended,
}

/// Timeout for a session with the ensemble.
const SESSION: Duration = Duration::from_secs(10);

/// Returns a registry as JSON. If it is in a file, its master must not be running.
pub async fn export(from: &RegistryLocation) -> Result<String, RegistryTransferError> {
    let location = existing_location(from)?;
    let mut store = match from {
        RegistryLocation::File(directory) => open(directory).await?,
        RegistryLocation::Ensemble(url) => RegistryStore::zookeeper(Session::open(url, SESSION).await?),
    };
    let state = store.read().await?.ok_or(RegistryTransferError::None(location))?;
    Ok(to_text(&state))
}

/// Imports a registry and returns the number of its agents. No master may be running there. An existing registry with
/// agents is overwritten only with `force`.
pub async fn import(
    into: &RegistryLocation,
    text: &str,
    force: bool,
) -> Result<usize, RegistryTransferError> {
    let state = from_text(text).map_err(RegistryTransferError::Text)?;
    let mut store = open_without_masters(into).await?;
    // With `force` the existing registry isn't read, because it may be damaged and the import may be meant to repair
    // it.
    if !force {
        let existing = store.read().await?.unwrap_or_default();
        if agents(&existing) > 0 {
            return Err(RegistryTransferError::NotEmpty(agents(&existing)));
        }
        if !existing.secrets.is_empty() {
            return Err(RegistryTransferError::HasSecrets(existing.secrets.len()));
        }
    }
    store.replace(&state).await?;
    Ok(agents(&state))
}

/// Adapts a registry that was just written from a backup: agents have run on since then. `is_from_target` is set if the
/// backup was chosen among the lines of a backup target.
pub async fn prepare_restore(
    store: coordination::FileStore,
    is_from_target: bool,
) -> Result<(), RegistryError> {
    let mut store = RegistryStore::new(store);
    let mut contents = store.read().await?.unwrap_or_default();
    contents.prepare_restore(Timestamp::ZERO + std::time::UNIX_EPOCH.elapsed().unwrap_or_default());
    if is_from_target {
        contents.volumes.backups.insert(BackupEntry::ChosenLine.key(), BackupEntry::ChosenLine);
    }
    store.replace(&contents).await
}

/// Removes production's agents from a registry that was just restored for a rehearsal.
pub async fn prepare_rehearsal(store: coordination::FileStore) -> Result<(), RegistryError> {
    let mut store = RegistryStore::new(store);
    let mut contents = store.read().await?.unwrap_or_default();
    contents.prepare_rehearsal(Timestamp::ZERO + std::time::UNIX_EPOCH.elapsed().unwrap_or_default());
    store.replace(&contents).await
}

/// Makes a registry that was just written from a backup use this target, in place of the one that it has stored.
pub async fn replace_backup_target(
    store_file: &Path,
    secrets_key_file: &Path,
    target: &Target,
) -> Result<(), RegistryTransferError> {
    let unsealed = |why: &dyn std::error::Error| RegistryTransferError::Target(why.to_string());
    let keys = SecretsKeys::read(secrets_key_file).map_err(|why| unsealed(&why))?;
    let entry = BackupEntry::Target(seal_target(&keys, target).map_err(|why| unsealed(&why))?);
    let mut store =
        RegistryStore::new(coordination::FileStore::open(store_file).map_err(RegistryError::from)?);
    let mut contents = store.read().await?.unwrap_or_default();
    contents.volumes.backups.insert(entry.key(), entry);
    Ok(store.replace(&contents).await?)
}

/// Restores the grant `everyone admin /`, and keeps the other grants. No master may be running there.
pub async fn reset_access(at: &RegistryLocation) -> Result<(), RegistryTransferError> {
    let location = existing_location(at)?;
    let mut store = open_without_masters(at).await?;
    // Only a check that the registry exists.
    store.read().await?.ok_or(RegistryTransferError::None(location))?;
    let mut grants = store.lead(0).await?.grants.reopened();
    // Agents and schedulers accept open grants only with a version above that of their copy. A lost registry doesn't know
    // that version, so the current time is used as a lower bound.
    let now = std::time::UNIX_EPOCH.elapsed().unwrap_or_default();
    grants.version = grants.version.max(now.as_secs());
    Ok(store.apply(&[RegistryOperation::SetGrants(grants.into())]).await?)
}

/// Prepares a copy of a separate master's registry for `tepui server`, where agents have new certificates and
/// `everyone admin /` would make each user an admin. Returns the number of secrets.
pub async fn prepare_for_server(directory: &Path) -> Result<usize, RegistryTransferError> {
    let mut store = open(directory).await?;
    let mut state = store.lead(0).await?;
    state.owners.clear();
    let mut access = (*state.grants).clone();
    if access.is_open() {
        access.rows.retain(|row| row.who != security::access::Who::Everyone || !row.path.is_root());
        access.version += 1;
    }
    state.grants = access.into();
    store.replace(&state).await?;
    Ok(state.secrets.len())
}

/// Describes a location for errors. Fails for a missing file, since opening it would create it.
fn existing_location(at: &RegistryLocation) -> Result<String, RegistryTransferError> {
    match at {
        RegistryLocation::File(directory) if directory.join(FILE).exists() => {
            Ok(directory.display().to_string())
        }
        RegistryLocation::File(directory) => {
            Err(RegistryTransferError::None(directory.display().to_string()))
        }
        RegistryLocation::Ensemble(url) => Ok(url.to_string()),
    }
}

/// Opens a registry, and refuses an ensemble in which masters are candidates.
async fn open_without_masters(at: &RegistryLocation) -> Result<RegistryStore, RegistryTransferError> {
    match at {
        RegistryLocation::File(directory) => open(directory).await,
        RegistryLocation::Ensemble(url) => {
            let session = Session::open(url, SESSION).await?;
            match session.candidates().await?.len() {
                0 => Ok(RegistryStore::zookeeper(session)),
                masters => Err(RegistryTransferError::Masters(url.clone(), masters)),
            }
        }
    }
}

async fn open(directory: &Path) -> Result<RegistryStore, RegistryTransferError> {
    let directory = directory.to_owned();
    let opened = background::spawn_blocking(move || RegistryStore::file(&directory)).await;
    Ok(opened.map_err(|_| RegistryTransferError::Ended)??)
}

/// The number of admitted, unreachable and gone agents.
fn agents(contents: &RegistryState) -> usize {
    contents.admitted.len() + contents.unreachable.len() + contents.gone.len()
}

pub(crate) fn to_text(contents: &RegistryState) -> String {
    let info = |info: &Arc<v1::AgentInfo>| -> Value {
        serde_json::from_str(&wire::json::to_string(&**info)).unwrap_or_default()
    };
    let times = |entries: &std::collections::BTreeMap<AgentId, Timestamp>| -> Vec<Value> {
        entries.iter().map(|(agent, at)| json!({"id": agent.as_str(), "micros": at.micros()})).collect()
    };
    let lost = |(agent, lost): (&AgentId, &Arc<LostAgent>)| json!({"id": agent.as_str(), "micros": lost.since.micros(), "hostname": lost.hostname, "address": lost.address});
    let owner = |(agent, owner): (&AgentId, &Arc<Identity>)| json!({"id": agent.as_str(), "principal": owner.principal, "names": owner.names});

    let mut document = json!({
        "format": FORMAT,
        "epoch": contents.epoch,
        "admitted": contents.admitted.values().map(info).collect::<Vec<_>>(),
        "unreachable": contents.unreachable.iter().map(lost).collect::<Vec<_>>(),
        "gone": times(&contents.gone),
        "owners": contents.owners.iter().map(owner).collect::<Vec<_>>(),
        "access": *contents.grants,
        "maintenance": maintenance::to_json(&contents.maintenance),
        "roles": roles::to_json(&contents.roles),
        "networks": networks::to_json(&contents.networks),
        "claims": contents.claims.values().collect::<Vec<_>>(),
        "stacks": contents.stacks,
        "volumes": contents.volumes.records.values().collect::<Vec<_>>(),
        "secrets": secrets::to_json(&contents.secrets),
        "virtual_addresses": vips::to_json(&contents.virtual_addresses),
    });

    if !contents.volumes.backups.is_empty() {
        document["volume_backups"] = json!(contents.volumes.backups);
    }
    if !contents.replicas.is_empty() {
        let replicas: Vec<&StoredReplica> = contents.replicas.values().map(Arc::as_ref).collect();
        document["replicas"] = json!(replicas);
    }
    if !contents.releases.is_empty() {
        let releases: Vec<&StoredRelease> = contents.releases.values().map(Arc::as_ref).collect();
        document["releases"] = json!(releases);
    }
    format!("{document:#}\n")
}

/// Parses and validates an export. Sections that earlier versions didn't write may be missing.
pub(crate) fn from_text(text: &str) -> Result<RegistryState, String> {
    let document: Value = serde_json::from_str(text).map_err(|error| error.to_string())?;
    match document["format"].as_u64() {
        Some(FORMAT) => {}
        Some(newer) => return Err(format!("its format is {newer}, this version reads {FORMAT}")),
        None => return Err("it has no format".to_owned()),
    }
    let epoch = document["epoch"].as_u64().ok_or("it has no epoch")?;
    if epoch > MAX_EPOCH {
        return Err(format!("its epoch {epoch} is too large; the maximum is {MAX_EPOCH}"));
    }
    let mut contents = RegistryState { epoch, ..RegistryState::default() };
    read_agents(&document, &mut contents)?;
    read_owners(&document, &mut contents)?;
    read_optional_sections(&document, &mut contents)?;
    contents.maintenance = maintenance::from_json(&document["maintenance"])?;
    contents.roles = roles::from_json(&document["roles"])?;
    contents.networks = networks::from_json(&document["networks"])?;
    contents.secrets = secrets::from_json(&document["secrets"])?;
    contents.virtual_addresses = vips::from_json(&document["virtual_addresses"])?;
    contents.forget_unknown_agents();
    Ok(contents)
}

/// Reads the admitted, unreachable and gone agents. An agent may be in only one of these lists.
fn read_agents(document: &Value, contents: &mut RegistryState) -> Result<(), String> {
    let list =
        |name: &str| document[name].as_array().cloned().ok_or_else(|| format!("it has no list {name}"));
    for agent in list("admitted")? {
        let info: v1::AgentInfo =
            wire::json::from_slice(agent.to_string().as_bytes()).map_err(|error| error.to_string())?;
        let id = info.id.as_ref().ok_or("an agent has no id")?;
        let id = checked(&id.value)?;
        if contents.admitted.insert(id.clone(), Arc::new(info)).is_some() {
            return Err(format!("the agent {id} is listed twice"));
        }
    }

    for name in ["unreachable", "gone"] {
        for entry in list(name)? {
            let id = entry["id"].as_str().ok_or("an entry has no id")?;
            let micros = entry["micros"].as_i64().ok_or_else(|| format!("{id} has no timestamp"))?;
            let id = checked(id)?;
            let since = Timestamp::from_micros(micros);

            let is_repeated = if name == "gone" {
                contents.gone.insert(id.clone(), since).is_some()
            } else {
                // Exports of earlier versions have neither hostname nor address.
                let text = |key: &str| entry[key].as_str().unwrap_or_default().to_owned();
                let lost = LostAgent { since, hostname: text("hostname"), address: text("address") };
                contents.unreachable.insert(id.clone(), Arc::new(lost)).is_some()
            };
            if contents.admitted.contains_key(&id) || is_repeated {
                return Err(format!("the agent {id} is listed twice"));
            }
        }
    }

    if let Some(id) = contents.unreachable.keys().find(|id| contents.gone.contains_key(*id)) {
        return Err(format!("the agent {id} is both unreachable and gone"));
    }
    Ok(())
}

/// Exports of earlier versions have no owners.
fn read_owners(document: &Value, contents: &mut RegistryState) -> Result<(), String> {
    for entry in document["owners"].as_array().into_iter().flatten() {
        let id = entry["id"].as_str().ok_or("an owner has no id")?;
        let names = entry["names"].as_array().into_iter().flatten();
        let names: Option<_> = names.map(|name| name.as_str().map(str::to_owned)).collect();
        let principal = entry["principal"].as_str().map(str::to_owned);
        let owner = Identity {
            principal,
            names: names.ok_or_else(|| format!("{id} has a name that is not a string"))?,
        };
        contents.owners.insert(checked(id)?, Arc::new(owner));
    }
    Ok(())
}

/// Reads grants, claims, stacks, releases, replicas and volumes, which exports of earlier versions lack.
fn read_optional_sections(document: &Value, contents: &mut RegistryState) -> Result<(), String> {
    if let Some(grants) = document.get("access") {
        contents.grants =
            Arc::new(AccessRecord::deserialize(grants).map_err(|why| format!("its grants: {why}"))?);
    }
    if let Some(claims) = document.get("claims") {
        let rows = Vec::deserialize(claims).map_err(|why| format!("its claims: {why}"))?;
        // The export has no record numbers, so the rows get new ones.
        contents.claims = (1..).zip(rows).collect();
    }

    if let Some(stacks) = document.get("stacks") {
        contents.stacks =
            serde_json::from_value(stacks.clone()).map_err(|why| format!("its stacks: {why}"))?;
    }
    if let Some(releases) = document.get("releases") {
        let releases =
            Vec::<StoredRelease>::deserialize(releases).map_err(|why| format!("its releases: {why}"))?;
        contents.releases =
            releases.into_iter().map(|release| (release.key.clone(), Arc::new(release))).collect();
    }

    if let Some(replicas) = document.get("replicas") {
        let replicas =
            Vec::<StoredReplica>::deserialize(replicas).map_err(|why| format!("its replicas: {why}"))?;
        contents.replicas = (1..).zip(replicas.into_iter().map(Arc::new)).collect();
    }
    if let Some(volumes) = document.get("volumes") {
        let records = Vec::deserialize(volumes).map_err(|why| format!("its volumes: {why}"))?;
        contents.volumes.records = (1..).zip(records).collect();
    }
    if let Some(backups) = document.get("volume_backups") {
        contents.volumes.backups = serde_json::from_value(backups.clone())
            .map_err(|why| format!("its backups of volumes: {why}"))?;
    }
    Ok(())
}

/// Validates an agent id from an export.
fn checked(id: &str) -> Result<AgentId, String> {
    let agent = AgentId::from(id);
    agent.check().map_err(|bad| format!("the agent id '{}': {bad}", id.escape_default()))?;
    Ok(agent)
}

#[cfg(test)]
mod tests {
    use coordination::FencedStoreError;

    use super::*;
    use crate::logic::{Network, NetworkMember, StoredVip, VipOwner, VipTable};

    /// A network with a registered and an unreachable agent.
    fn network() -> Network {
        let member = |block: &str, chosen: &[&str]| NetworkMember {
            endpoint: "10.9.0.1:4789".to_owned(),
            blocks: [block.parse().unwrap()].into(),
            chosen: chosen.iter().map(|address| address.parse().unwrap()).collect(),
        };
        let agents = [
            (AgentId::from("a"), member("10.0.0.247-10.0.0.254", &["10.0.0.5", "10.0.0.6"])),
            (AgentId::from("c"), member("10.0.0.239-10.0.0.246", &[])),
        ];
        Network {
            labels: [("tepui.stack".to_owned(), "shop".to_owned())].into(),
            vni: 7_700_000,
            subnet: "10.0.0.0/24".parse().unwrap(),
            gateway: "10.0.0.1".parse().unwrap(),
            range: "10.0.0.100-10.0.0.254".parse().unwrap(),
            agents: agents.into(),
        }
    }

    /// The address of a name, and a fixed one.
    fn virtual_addresses() -> VipTable {
        let unused_since = Some(Timestamp::from_micros(7));
        let named = StoredVip { address: "11.0.0.1".parse().unwrap(), owner: None, unused_since };
        let owner = Some(VipOwner { framework: "F".into(), role: "prod".to_owned() });
        let fixed = StoredVip { address: "11.1.2.3".parse().unwrap(), owner, unused_since: None };
        [("web.marathon".into(), named), ("11.1.2.3".into(), fixed)].into()
    }

    fn replica() -> StoredReplica {
        let mem = r#"[{"name":"mem","type":"SCALAR","scalar":{"value":64},"allocation_info":{"role":"*"}}]"#;
        let record = json!({
            "key": {"app": "/shop/db", "slot": {"number": 1}}, "agent": "a", "host": "h", "role": "*", "task": "db.1",
            "definition": "v1", "root": "0".repeat(32), "resources": mem, "need": {},
        });
        serde_json::from_value(json!({"framework": "marathon", "record": record})).unwrap()
    }

    fn some() -> RegistryState {
        let info = |id: &str| {
            let id = Some(v1::AgentId { value: id.to_owned() });
            // Mesos: fields with a declared default are written, too.
            Arc::new(v1::AgentInfo {
                hostname: "h".to_owned(),
                port: Some(5051),
                id,
                ..v1::AgentInfo::default()
            })
        };
        let owner = Identity { principal: Some("p".to_owned()), names: vec!["n".to_owned(), "o".to_owned()] };
        let lost = LostAgent {
            since: Timestamp::from_micros(5),
            hostname: "h".to_owned(),
            address: "10.0.0.3:5051".to_owned(),
        };
        RegistryState {
            epoch: 17,
            grants: AccessRecord { version: 3, ..AccessRecord::default() }.into(),
            admitted: [("a".into(), info("a")), ("b".into(), info("b"))].into(),
            unreachable: [("c".into(), Arc::new(lost))].into(),
            gone: [("d".into(), Timestamp::from_micros(-6))].into(),
            owners: [("a".into(), Arc::new(owner))].into(),
            maintenance: Default::default(),
            roles: Default::default(),
            networks: [("vnet1".to_owned(), Arc::new(network()))].into(),
            virtual_addresses: virtual_addresses(),
            volumes: Default::default(),
            secrets: Default::default(),
            claims: Default::default(),
            stacks: Default::default(),
            releases: Default::default(),
            replicas: [(1, Arc::new(replica()))].into(),
        }
    }

    #[test]
    fn an_export_contains_the_whole_registry() {
        assert_eq!(from_text(&to_text(&some())).unwrap(), some());
        for bad in [
            "",
            "[]",
            "{}",
            r#"{"format":2}"#,
            r#"{"format":1,"epoch":1,"admitted":[{}],"unreachable":[],"gone":[]}"#,
            r#"{"format":1,"epoch":1,"admitted":[],"unreachable":[{"id":"a/b","micros":1}],"gone":[]}"#,
            r#"{"format":1,"epoch":1,"admitted":[],"unreachable":[]}"#,
            r#"{"format":1,"epoch":18446744073709551615,"admitted":[],"unreachable":[],"gone":[]}"#,
            r#"{"format":1,"epoch":1,"admitted":[],"unreachable":[],"gone":[{"id":"a","micros":1},{"id":"a","micros":1}]}"#,
            r#"{"format":1,"epoch":1,"admitted":[],"unreachable":[{"id":"a","micros":1}],"gone":[{"id":"a","micros":1}]}"#,
        ] {
            assert!(from_text(bad).is_err(), "{bad}");
        }
    }

    #[test]
    fn imported_networks_are_optional_and_validated() {
        let mut all: Value = serde_json::from_str(&to_text(&some())).unwrap();
        let import = |all: &Value| from_text(&all.to_string()).map(|contents| contents.networks);
        let mut changed = all.clone();
        changed["networks"][0]["agents"][1]["chosen"] = json!(["10.0.0.250"]);
        let why = import(&changed).unwrap_err();
        assert!(why.contains("10.0.0.250-10.0.0.250 belongs to agents a and c"), "{why}");
        changed = all.clone();
        changed["networks"][0]["subnet"] = json!("x");
        assert!(import(&changed).unwrap_err().contains("network 'vnet1': 'x' is not a valid subnet"));
        changed = all.clone();
        changed["unreachable"] = json!([]);
        let agents = import(&changed).unwrap()["vnet1"].agents.clone();
        assert_eq!(agents.into_keys().collect::<Vec<_>>(), [AgentId::from("a")]);
        // Exports of earlier versions.
        all.as_object_mut().unwrap().remove("networks");
        assert!(import(&all).unwrap().is_empty());
    }

    #[test]
    fn imported_vips_are_optional_and_validated() {
        let mut all: Value = serde_json::from_str(&to_text(&some())).unwrap();
        let import = |all: &Value| from_text(&all.to_string()).map(|contents| contents.virtual_addresses);
        for (key, value) in [("name", ""), ("address", "x"), ("address", "fd01::1"), ("address", "11.1.2.3")]
        {
            let mut changed = all.clone();
            changed["virtual_addresses"][0][key] = json!(value);
            assert!(import(&changed).unwrap_err().contains("VIP"), "{key} {value}");
        }
        all.as_object_mut().unwrap().remove("virtual_addresses");
        assert!(import(&all).unwrap().is_empty());
    }

    #[test]
    fn duplicate_agents_are_refused() {
        let mut all: Value = serde_json::from_str(&to_text(&some())).unwrap();
        let first = all["admitted"][0].clone();
        all["admitted"].as_array_mut().unwrap().push(first);
        assert_eq!(from_text(&all.to_string()).unwrap_err(), "the agent a is listed twice");
        let mut all: Value = serde_json::from_str(&to_text(&some())).unwrap();
        all["gone"][0]["id"] = "b".into();
        assert_eq!(from_text(&all.to_string()).unwrap_err(), "the agent b is listed twice");
    }

    #[tokio::test]
    async fn a_registry_is_exported_and_replaced_only_with_force() {
        let directory = tempfile::tempdir().unwrap();
        let kept = RegistryLocation::File(directory.path().join("work"));
        let none = export(&kept).await.unwrap_err();
        assert!(matches!(none, RegistryTransferError::None(_)), "{none:?}");
        assert_eq!(import(&kept, &to_text(&some()), false).await.unwrap(), 4);
        let text = export(&kept).await.unwrap();
        assert_eq!(from_text(&text).unwrap().admitted, some().admitted);
        let refused = import(&kept, &text, false).await.unwrap_err();
        assert!(matches!(refused, RegistryTransferError::NotEmpty(4)), "{refused:?}");
        let smaller = RegistryState { gone: Default::default(), owners: Default::default(), ..some() };
        assert_eq!(import(&kept, &to_text(&smaller), true).await.unwrap(), 3);
        let now = from_text(&export(&kept).await.unwrap()).unwrap();
        assert_eq!(
            (now.admitted, now.unreachable, now.gone, now.owners),
            (smaller.admitted, smaller.unreachable, smaller.gone, smaller.owners)
        );
        assert!(now.epoch >= 17, "no leader's epoch may come again");
        // Opens the file, as a running master does.
        let held = RegistryStore::file(&directory.path().join("work")).unwrap();
        assert!(matches!(
            export(&kept).await.unwrap_err(),
            RegistryTransferError::Store(RegistryError::Store(FencedStoreError::InUse { .. }))
        ));
        drop(held);
    }
}
