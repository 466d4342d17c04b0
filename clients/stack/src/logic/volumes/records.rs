//! The records of named volumes, and their copies in the trash.

use client::text::visible;
use model::volumes::{MapContext, VolumeList, VolumeMap, VolumeRecord};

/// The named volumes that the user may see.
#[derive(Debug, Default)]
pub struct Records {
    pub list: VolumeList,
    /// False if they were not read, and under Mesos.
    pub is_tracked: bool,
}

impl Records {
    pub fn all(&self) -> impl Iterator<Item = &VolumeRecord> {
        self.list.volumes.iter().map(|row| &row.record)
    }

    /// Fails if a lost copy may have a successor on an agent that has not reported since the cluster was restored.
    pub fn require_confirmed(&self, copy: &VolumeRecord) -> anyhow::Result<()> {
        let Some(host) = self.to_map().find_possible_holder(copy).map(str::to_owned) else { return Ok(()) };
        let obstacle = model::volumes::Obstacle::Unconfirmed { path: copy.path.clone(), host };
        Err(anyhow::anyhow!("{}", visible(&obstacle.to_string())))
    }

    pub fn to_map(&self) -> VolumeMap {
        let unlisted = self.list.unlisted.values().next().cloned();
        VolumeMap::of(
            self.all().cloned(),
            MapContext { unlisted, awaits_scan: self.list.awaits_scan, ..MapContext::default() },
        )
    }
}

/// An entry of an agent's trash.
#[derive(Clone)]
pub struct TrashedCopy {
    pub id: String,
    pub host: String,
}
