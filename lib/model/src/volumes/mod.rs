//! The master's records of named volumes, and the placement rule that the master and all schedulers apply to them.
//!
//! A framework with [`WATCH_LABEL`] gets the records on its event stream, before any offer that depends on them. So it
//! needs no other credentials, and a Mesos master is recognized by its silence.

pub mod backups;
pub mod lines;
pub mod marks;
pub mod operations;
mod ownership;
mod placement;
#[cfg(test)]
mod tests;
pub mod transfers;

use core::net::{IpAddr, Ipv4Addr};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use wire::v1;
use wire::v1::scheduler::event::Message;

use crate::CowMap;
use crate::docker::Parameters;
use crate::named_volumes::{NamedVolume, home, named_source};

pub use ownership::OwnedVolume;
pub use placement::{Demand, MAX_WORKLOADS, ONE_OFF_SUFFIX, Obstacle, Placement, Terms};

/// Label of a framework that wants [`VolumeUpdate`]s: `*`, or volume paths on separate lines.
pub const WATCH_LABEL: &str = "TEPUI_VOLUMES";
/// Label of a task with its [`Terms`]. Without it the task has its own copy of a volume on each agent, as with Docker.
pub const TERMS_LABEL: &str = "tepui.volumes";
/// Label that the master adds to a task, with its [`ExpectedVolumes`].
pub const IDS_LABEL: &str = "tepui.volume-ids";

/// Follows a workload's path to name only its host paths in `tepui volume schedule --never`. No volume or app has this name.
pub const HOST_PATHS_SEGMENT: &str = "/@host";

/// What to do while [`MapContext::awaits_scan`] holds.
pub const SCAN_REMEDY: &str = "an agent does that by itself, and `tepui volume backups --scan` shows why it fails; if the \
     target is gone for good, run `tepui volume target remove`";

/// The executor id of MESSAGE events with updates. No real executor can have an id with a slash.
const UPDATE_SENDER: &str = "tepui/volumes";

/// Whether a volume's agent has it.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Presence {
    /// A launch is about to create it.
    Creating,
    /// It was in the agent's last report.
    #[default]
    Present,
    /// The agent no longer finds it, although nobody has deleted it.
    Missing,
    /// The agent has left the cluster.
    Stranded,
    /// It was deleted after the restored backup was taken, whose workloads still expect its data.
    Deleted,
}

/// How a record came to exist.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Origin {
    /// The volume was on its agent when that registered.
    #[default]
    Adopted,
    /// A launch or a command created it.
    Created,
    /// A workload with a copy on each agent created it. The record is dropped with its agent.
    PerHost,
}

/// One copy of a named volume. It is stored in the registry, so later versions may only add fields.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeRecord {
    /// The record's key in the registry.
    #[serde(skip)]
    pub number: u64,
    /// Twelve hexadecimal digits, which the agent keeps beside the data.
    pub id: String,
    /// Set while the id is not on the agent's disk, because the agent reported none.
    pub is_unmarked: bool,
    /// Such as `/shop/data`.
    pub path: String,
    /// The agent that has it, or had it last.
    pub agent_id: String,
    /// That agent's host name.
    pub host: String,
    /// Grows whenever the volume gets another agent, or the data of a restore or an import.
    pub generation: u64,
    /// Whether the agent has it.
    pub state: Presence,
    /// How the record came to exist.
    pub origin: Origin,
    /// The paths of the apps, jobs and tasks that have mounted this copy, and return to it.
    pub workloads: BTreeSet<String>,
    /// Those of `workloads` whose definitions no longer mount it. After a rollback they still return to this copy.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub former_workloads: BTreeSet<String>,
    /// The workloads that were writing it at the last restore, in place of those that the backup knows.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub taken_over_by: BTreeSet<String>,
    /// The ids of the copies that restores and moves have replaced by this one, oldest first.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<String>,
    /// The replaced copies that were sealed and reachable at the time. The others may have diverged.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replaces_sealed: Vec<String>,
    /// The ids of the copies that its agent reports as replaced, but that have been used since.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub contests: Vec<String>,
    /// Set from a restore of the cluster until its next use. Meanwhile an agent may report a copy that has replaced it.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub may_be_replaced: bool,
    /// Whether it is being moved, so that its workloads wait.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_sealed: bool,
    /// Whether its data comes from a restore or an import. Then a user has chosen among the backups of earlier copies.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub is_restored: bool,
    /// Its disk usage as last reported. A change of only this or `containers` is neither stored nor published.
    pub bytes: Option<u64>,
    /// The number of containers that mount it.
    pub containers: u32,
}

impl VolumeRecord {
    /// Whether the data is not where it was.
    pub fn is_lost(&self) -> bool {
        matches!(self.state, Presence::Missing | Presence::Stranded | Presence::Deleted)
    }

    /// Whether only the backup target knows the volume. Its record keeps it from starting empty.
    pub fn is_only_backed_up(&self) -> bool {
        self.agent_id.is_empty()
    }

    /// The volume's directory as one of Mesos' roles.
    pub fn role(&self) -> &str {
        self.path.trim_start_matches('/').rsplit_once('/').map_or("*", |(role, _)| role)
    }

    /// What has happened to a lost volume.
    pub fn loss(&self) -> String {
        let VolumeRecord { path, host, .. } = self;
        match self.state {
            _ if self.is_only_backed_up() => format!("the volume {path} is on no agent, but has backups"),
            Presence::Stranded => {
                format!("the volume {path} is missing: its agent on {host} was removed or replaced")
            }
            Presence::Deleted => {
                format!("the volume {path} was deleted on {host} after the restored backup was taken")
            }
            _ => format!("the volume {path} is missing on {host}"),
        }
    }

    /// What to do about a lost volume, the ways that lose least first. `has_backup` is `None` if that is unknown.
    pub fn loss_remedy(&self, has_backup: Option<bool>) -> String {
        let VolumeRecord { id, path, .. } = self;
        let restore = format!(
            "`tepui volume restore {path} --to=AGENT` gets its last backup, without any later writes"
        );
        let forget = format!("`tepui volume forget {id}` gives the data up and starts over");
        if self.is_only_backed_up() {
            return format!("if no host with a copy can return, {restore}, and {forget}");
        }
        let way_back = if self.state == Presence::Deleted {
            format!("run `tepui volume restore {path}` while it is still in the trash")
        } else {
            "mount its disk or start an agent on its work directory".to_owned()
        };
        let backup = match has_backup {
            Some(true) => format!("{restore}, and "),
            Some(false) => String::new(),
            None => format!("restore a backup if `tepui volume backups {path}` lists one, or else "),
        };
        format!("{way_back}; only if that copy is gone, {backup}{forget}")
    }
}

/// All records, by path. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct VolumeMap {
    /// The copies of each volume; never an empty list.
    pub paths: CowMap<String, Vec<VolumeRecord>>,
    /// What placement needs besides the records.
    pub context: Arc<MapContext>,
}

/// The parts of a [`VolumeMap`] that concern all volumes.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct MapContext {
    /// The host of an agent that may have volumes without a record, after an upgrade or a restore.
    pub unlisted: Option<String>,
    /// The root and top-level paths with a workload policy, which decides the directory of a plain name.
    pub restricted: BTreeSet<String>,
    /// Whether volumes have backups, so that an unlisted agent may have a restored copy.
    pub has_backups: bool,
    /// Whether the cluster was restored and has not scanned its backup target yet, so that a volume without a record may
    /// have backups.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub awaits_scan: bool,
    /// The holds on launches, by the [id](operations::OldCopy::id) of each copy.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub held: BTreeMap<String, VolumeBlock>,
    /// The operations that need something of schedulers.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub arrivals: Vec<operations::Arrival>,
    /// The persistent volumes that no empty one may replace, because they have backups. Each has whether only the
    /// backup target knows it.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub backed_up: BTreeMap<String, bool>,
    /// The ids of the agents that report `disk_below_minimum`: they have room only for tasks that return to their volumes.
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    pub low_on_disk: BTreeSet<String>,
    /// The paths that are marked as needing no backups, with `false`, and the scheduled paths below those, with `true`.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub needs_backups: BTreeMap<String, bool>,
}

/// An operation, or a decision about a [reverted](marks) copy, that keeps tasks from starting on a volume.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct VolumeBlock {
    /// The volume's role.
    pub role: String,
    /// What the volume waits for.
    pub operation: String,
    /// Whether that is a decision. It may take long, so the volume's other copies stay usable.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub is_reverted: bool,
}

impl VolumeMap {
    /// A map of these records.
    pub fn of(records: impl IntoIterator<Item = VolumeRecord>, context: MapContext) -> VolumeMap {
        let mut paths: BTreeMap<String, Vec<VolumeRecord>> = BTreeMap::new();
        for record in records {
            paths.entry(record.path.clone()).or_default().push(record);
        }
        let paths = paths.into_iter().map(|(path, copies)| (path, Arc::new(copies))).collect();
        VolumeMap { paths, context: context.into() }
    }

    /// All records, ordered by path.
    pub fn all(&self) -> impl Iterator<Item = &VolumeRecord> {
        self.paths.values().flat_map(|copies| copies.iter())
    }

    /// The copies of one volume.
    pub fn copies(&self, path: &str) -> &[VolumeRecord] {
        self.paths.get(path).map_or(&[], |copies| copies.as_slice())
    }

    /// Whether the replaced copy with this id may have writes that were neither moved nor knowingly given up.
    pub fn is_diverged(&self, path: &str, id: &str) -> bool {
        !self.copies(path).iter().flat_map(|copy| &copy.replaces_sealed).any(|sealed| sealed == id)
    }

    /// The records in a directory or below it.
    pub fn below<'a>(&'a self, directory: &str) -> impl Iterator<Item = &'a VolumeRecord> + use<'a> {
        let directory = directory.trim_end_matches('/');
        // In ASCII, `0` directly follows `/`, so this range has exactly the paths that start with `directory/`.
        self.paths
            .range(format!("{directory}/")..format!("{directory}0"))
            .flat_map(|(_, copies)| copies.iter())
    }

    /// Replaces the copies of one volume. An empty list removes the volume.
    pub fn set(&mut self, path: String, copies: Vec<VolumeRecord>) {
        if copies.is_empty() {
            self.paths.remove(&path);
        } else {
            self.paths.insert(path, copies);
        }
    }

    /// Applies an update from the master.
    pub fn apply(&mut self, update: VolumeUpdate) {
        self.context = update.context.into();
        update.paths.into_iter().for_each(|(path, copies)| self.set(path, copies));
    }

    /// Resolves a workload's volume names to paths. Volumes that it may not use are skipped here; the agent refuses them.
    ///
    /// A provisional volume affects placement only once it has a record. If the workload also has regular volumes, it must
    /// have used the provisional one before, so that this volume can't pull the workload away from its data.
    pub fn demand(&self, workload: &str, role: &str, volumes: &[NamedVolume], terms: Terms) -> Demand {
        let home = self.home_of(workload, role);
        let has_regular_volumes = !volumes.iter().all(NamedVolume::is_provisional);
        let mut mounts = BTreeMap::new();
        for volume in volumes {
            let Ok(path) = volume.path(workload, home).map(|path| path.to_string()) else { continue };
            let affects_placement =
                |copy: &VolumeRecord| !has_regular_volumes || copy.workloads.contains(workload);
            if !volume.is_provisional() || self.copies(&path).iter().any(affects_placement) {
                // A volume that is mounted several times may be created only if every mount allows that.
                *mounts.entry(path).or_insert(true) &= volume.creates;
            }
        }
        Demand { workload: workload.to_owned(), mounts, terms }
    }

    /// The directory of a workload's volumes whose names don't include one.
    fn home_of<'a>(&self, workload: &'a str, role: &str) -> &'a str {
        let is_restricted = ["/", workload].into_iter().any(|path| self.context.restricted.contains(path));
        home(workload, role, is_restricted)
    }
}

/// The valid named volumes among Mesos' messages.
pub fn named_among<'a>(volumes: impl IntoIterator<Item = &'a v1::Volume>) -> Vec<NamedVolume> {
    volumes.into_iter().filter_map(|volume| NamedVolume::from_wire(named_source(volume)?).ok()).collect()
}

/// The valid named volumes among parameters of `docker run`.
pub fn named_in_parameters<'a>(pairs: impl IntoIterator<Item = (&'a str, &'a str)>) -> Vec<NamedVolume> {
    let mut parameters = Parameters::default();
    for (key, value) in pairs {
        // The agent refuses a task with an invalid parameter.
        let _ = parameters.add(key, value);
    }
    named_among(&parameters.run.volumes)
}

/// The valid named volumes of a container, including those in its parameters.
pub fn named_in(container: Option<&v1::ContainerInfo>) -> Vec<NamedVolume> {
    let Some(container) = container else { return Vec::new() };
    let parameters = container.docker.iter().flat_map(|docker| &docker.parameters);
    let mut volumes = named_among(&container.volumes);
    volumes.extend(named_in_parameters(
        parameters.map(|parameter| (parameter.key.as_str(), parameter.value.as_str())),
    ));
    volumes
}

/// The JSON in the last label with this key, or the default.
pub fn read_label<T: DeserializeOwned + Default>(labels: Option<&v1::Labels>, key: &str) -> T {
    let label = labels.into_iter().flat_map(|list| &list.labels).rfind(|label| label.key == key);
    label.and_then(|label| serde_json::from_str(label.value()).ok()).unwrap_or_default()
}

/// The volumes that a launch must find, by path.
pub type ExpectedVolumes = BTreeMap<String, ExpectedVolume>;

/// A volume as a launch names it.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ExpectedVolume {
    /// `None` if the volume has no id on disk yet.
    pub id: Option<String>,
    /// Whether this is its first use, so that the agent may create it.
    pub is_new: bool,
    /// See [`VolumeRecord::replaces`]. The agent stores it before the task can write.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub replaces: Vec<String>,
}

/// Changes of the [`VolumeMap`]. The first updates of a subscription have all records.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeUpdate {
    /// All copies of the volumes that have changed.
    pub paths: BTreeMap<String, Vec<VolumeRecord>>,
    /// The current context.
    pub context: MapContext,
}

impl VolumeUpdate {
    /// The MESSAGE event that carries the update.
    pub fn to_message(&self) -> Message {
        Message {
            agent_id: v1::AgentId::default(),
            executor_id: v1::ExecutorId { value: UPDATE_SENDER.to_owned() },
            data: serde_json::to_vec(self).expect("an update has only strings as keys").into(),
        }
    }

    /// Parses the update in a MESSAGE event. `None` for an ordinary message of an executor.
    pub fn from_message(message: &Message) -> Option<VolumeUpdate> {
        if message.executor_id.value != UPDATE_SENDER {
            return None;
        }
        serde_json::from_slice(&message.data).ok()
    }
}

/// A removed agent that had volumes in use, and whose tasks were not seen to stop. It is stored in the registry, so later
/// versions may only add fields.
#[derive(Clone, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub struct RemovedWriter {
    /// Its id.
    pub agent_id: String,
    /// Its host name.
    pub host: String,
    /// `None` if the master doesn't know it.
    pub address: Option<IpAddr>,
    /// Some of those volumes.
    pub volumes: Vec<transfers::VolumeRef>,
}

impl RemovedWriter {
    /// Whether this is its id, its host name or its address.
    pub fn is_named(&self, name: &str) -> bool {
        self.agent_id == name
            || self.host.eq_ignore_ascii_case(name)
            || self.address.is_some_and(|address| name.parse() == Ok(address))
    }
}

/// The traffic that all hosts drop: the response to `GET /volumes?fence=true`.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
pub struct HostFence {
    /// The addresses of the [`RemovedWriter`]s.
    pub hosts: BTreeSet<Ipv4Addr>,
    /// The TCP ports of the servers, which stay open.
    pub open_ports: BTreeSet<u16>,
}

/// The master's response to `GET /volumes`.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct VolumeList {
    /// The volumes that the client may see.
    pub volumes: Vec<ListedVolume>,
    /// The host names, by agent id, of the agents whose volumes are not known yet.
    pub unlisted: BTreeMap<String, String>,
    /// Whether the leader is so new that those agents are probably still reconnecting.
    pub expects_reports: bool,
    /// See [`MapContext::awaits_scan`].
    pub awaits_scan: bool,
    /// The agents that don't respond.
    pub down: BTreeSet<String>,
    /// The agents whose trash was not empty at their last report.
    pub with_trash: BTreeSet<String>,
    /// `None` from a master that makes no backups of volumes.
    pub backups: Option<backups::BackupOverview>,
    /// The moves, restores and imports that are running; `None` from a master that has none.
    pub operations: Option<Vec<operations::Operation>>,
    /// Only for those who may view the cluster.
    pub removed_writers: Vec<RemovedWriter>,
    /// Capability flag, always set: commands of level 1 read it. Delete it at level 3.
    pub mounts_subpaths: bool,
    /// The names of the [reverted](marks) volumes, by agent id.
    pub reverted: BTreeMap<String, BTreeSet<String>>,
}

impl VolumeList {
    /// Whether an agent's volume with this path or persistence id is older than its last backup or import.
    pub fn is_reverted(&self, agent: &str, name: &str) -> bool {
        self.reverted.get(agent).is_some_and(|names| names.contains(name))
    }
}

/// A row of a [`VolumeList`].
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ListedVolume {
    /// The stored part.
    #[serde(flatten)]
    pub record: VolumeRecord,
    /// The apps, jobs and tasks that mount it now.
    #[serde(default)]
    pub users: BTreeSet<String>,
}
