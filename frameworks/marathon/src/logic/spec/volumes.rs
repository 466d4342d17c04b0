//! Persistent volumes of apps and pods. An instance with such volumes is resident: it stays on the agent that has them.

use std::collections::BTreeMap;

use model::Milli;
use scheduling::ExternalVolume;
use serde::{Deserialize, Serialize};

use super::{Constraint, Spec};

/// The kind of an agent's disk.
#[derive(Clone, Copy, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum DiskType {
    /// The disk of the agent's work directory.
    #[default]
    Root,
    /// Another directory, which volumes share.
    Path,
    /// A file system that one volume gets as a whole.
    Mount,
}

/// A directory on an agent that outlives the tasks of an instance.
#[derive(Clone, PartialEq, Eq, Debug, Default, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct PersistentVolume {
    pub r#type: DiskType,
    /// Size in MB.
    pub size: u32,
    /// The largest disk of the type `mount` that it takes, in MB.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub max_size: Option<u32>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub profile_name: Option<String>,
    /// Constraints on the field `path`, the disk's directory on the agent.
    pub constraints: Vec<Constraint>,
}

impl PersistentVolume {
    /// Whether the volumes are equal except for their size.
    fn has_same_disk(&self, other: &PersistentVolume) -> bool {
        self.r#type == other.r#type
            && self.max_size == other.max_size
            && self.profile_name == other.profile_name
            && self.constraints == other.constraints
    }
}

/// Persistent volumes by name. The name is also the volume's path in the sandbox.
pub type PersistentVolumes = BTreeMap<String, PersistentVolume>;

impl Spec {
    pub fn persistent_volumes(&self) -> impl Iterator<Item = (&String, &PersistentVolume)> {
        let app_volumes = self.container.iter().flat_map(|container| &container.volumes);
        let app_volumes =
            app_volumes.filter_map(|volume| Some((&volume.container_path, volume.persistent.as_ref()?)));
        let pod_volumes = self.pod.iter().flat_map(|pod| &pod.volumes);
        app_volumes.chain(pod_volumes.filter_map(|volume| Some((&volume.name, volume.persistent.as_ref()?))))
    }

    /// Whether it has persistent volumes, which tie each instance to an agent.
    pub fn is_resident(&self) -> bool {
        self.persistent_volumes().next().is_some()
    }

    pub fn external_volumes(&self) -> impl Iterator<Item = &ExternalVolume> {
        let app_volumes = self.container.iter().flat_map(|container| &container.volumes);
        let pod_volumes =
            self.pod.iter().flat_map(|pod| &pod.volumes).filter_map(|volume| volume.external.as_ref());
        app_volumes.filter_map(|volume| volume.external.as_ref()).chain(pod_volumes)
    }

    /// Whether it has a named volume that an instance must not share with its replacement.
    pub fn has_exclusive_volume(&self) -> bool {
        self.external_volumes().any(|volume| !volume.shared)
    }

    /// Whether its persistent volumes are these. Their sizes may differ.
    pub fn has_volumes(&self, volumes: &PersistentVolumes) -> bool {
        let is_listed = |(name, volume): (&String, &PersistentVolume)| {
            volumes.get(name).is_some_and(|other| other.has_same_disk(volume))
        };
        self.persistent_volumes().count() == volumes.len() && self.persistent_volumes().all(is_listed)
    }

    /// The root disk space that an instance needs, including its volumes.
    pub fn root_disk(&self) -> Milli {
        let on_root = self.persistent_volumes().filter(|(_, volume)| volume.r#type == DiskType::Root);
        on_root.fold(self.disk, |sum, (_, volume)| sum + Milli::from_millis(i64::from(volume.size) * 1000))
    }
}
