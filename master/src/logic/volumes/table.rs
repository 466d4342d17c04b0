//! The table of named volumes, its form in the registry, and the one function that changes its records.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use model::volumes::{VolumeMap, VolumeRecord};
use model::{AgentId, CowMap};

use super::entries::BackupEntry;
use super::operations::OperationOrder;
use super::replaced_data;
use crate::logic::ids::LinkId;
use crate::logic::state::State;

/// The named volumes, and what the agents have reported. Cheap to clone.
#[derive(Clone, Debug, Default)]
pub struct VolumeTable {
    pub map: VolumeMap,
    /// The host names of the members that have not reported since an upgrade or a restore.
    pub unlisted: CowMap<AgentId, String>,
    /// The registered agents that have not reported on their last link.
    pub awaited: CowMap<AgentId, LinkId>,
    pub inventories: CowMap<AgentId, Inventory>,
    /// The paths and ids of the replaced copies that agents still have in place.
    pub outdated: CowMap<AgentId, Vec<(String, String)>>,
    /// By [`BackupEntry::key`].
    pub backups: CowMap<String, BackupEntry>,
    /// The steps that the service is to carry out, by the id of their operation.
    pub orders: CowMap<String, OperationOrder>,
    /// Whether the records come from a backup, so that the target may have later backups of volumes.
    pub needs_scan: bool,
    /// Whether the cluster is a rehearsal, which only reads the target. It stays the same during a leadership.
    pub is_read_only: bool,
}

/// An agent's last report, without its volumes.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub struct Inventory {
    pub link: LinkId,
    pub has_trash: bool,
}

impl VolumeTable {
    /// Whether both tables are unchanged clones of each other. Contents are not compared.
    pub fn is_same(&self, other: &VolumeTable) -> bool {
        self.map.paths.is_same(&other.map.paths)
            && Arc::ptr_eq(&self.map.context, &other.map.context)
            && self.unlisted.is_same(&other.unlisted)
            && self.awaited.is_same(&other.awaited)
            && self.inventories.is_same(&other.inventories)
            && self.outdated.is_same(&other.outdated)
            && self.backups.is_same(&other.backups)
            && self.orders.is_same(&other.orders)
            && self.needs_scan == other.needs_scan
    }
}

/// The named volumes in the registry.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct StoredVolumes {
    pub records: BTreeMap<u64, VolumeRecord>,
    pub backups: BTreeMap<String, BackupEntry>,
    /// The ids of the agents that may have further volumes; `None` for all agents.
    pub unlisted: Option<BTreeSet<String>>,
}

/// A change of [`StoredVolumes`].
#[derive(Clone, Debug, Default, PartialEq)]
pub struct VolumeChanges {
    /// `None` removes a record.
    pub records: BTreeMap<u64, Option<VolumeRecord>>,
    pub backups: BTreeMap<String, Option<BackupEntry>>,
    /// Set if it has changed.
    pub unlisted: Option<BTreeSet<String>>,
}

impl StoredVolumes {
    pub fn apply(&mut self, changes: &VolumeChanges) {
        for (number, record) in &changes.records {
            self.records.remove(number);
            self.records.extend(record.clone().map(|record| (*number, record)));
        }
        for (key, entry) in &changes.backups {
            self.backups.remove(key);
            self.backups.extend(entry.clone().map(|entry| (key.clone(), entry)));
        }
        if changes.unlisted.is_some() {
            self.unlisted.clone_from(&changes.unlisted);
        }
    }
}

impl State {
    /// Changes the copies of a volume. New ones get a number, and an id unless they have one.
    pub(in crate::logic) fn change_volume(
        &mut self,
        path: &str,
        change: impl FnOnce(&mut Vec<VolumeRecord>),
    ) {
        let old_copies = self.volumes.map.copies(path);
        let mut copies = old_copies.to_vec();
        change(&mut copies);
        if copies == old_copies {
            return;
        }

        let dropped = replaced_data::find_dropped(old_copies, &copies);
        let work = &mut self.volume_work;
        // Starts with all old records. Those that are unchanged are taken out, so changed and removed ones remain.
        let mut stale: BTreeMap<u64, &VolumeRecord> =
            old_copies.iter().map(|copy| (copy.number, copy)).collect();
        let mut written = Vec::new();
        for copy in &mut copies {
            // The number 0 marks a new copy.
            if copy.number == 0 {
                work.last_number += 1;
                copy.number = work.last_number;
            }
            if copy.id.is_empty() {
                copy.id = format!("{:012x}", self.generators.uuids.next_u64() >> 16);
            }

            // A change of only `bytes` or `containers` needs no registry write.
            let is_stored = |old: &&VolumeRecord| {
                **old == *copy
                    || **old == VolumeRecord { bytes: old.bytes, containers: old.containers, ..copy.clone() }
            };
            if stale.get(&copy.number).is_some_and(is_stored) {
                stale.remove(&copy.number);
            } else {
                written.push(copy.clone());
            }
        }
        if !stale.is_empty() || !written.is_empty() {
            work.unpublished.insert(path.to_owned());
        }

        // A changed record is removed here and added again below, since its agent may have changed.
        for (number, old) in stale {
            work.unwritten.records.insert(number, None);
            if copies.iter().all(|copy| copy.agent_id != old.agent_id)
                && let Some(paths) = work.by_agent.get_mut(&old.agent_id)
                && paths.remove(path)
                && paths.is_empty()
            {
                work.by_agent.remove(&old.agent_id);
            }
        }
        for copy in written {
            work.by_agent.entry(copy.agent_id.clone()).or_default().insert(path.to_owned());
            work.unwritten.records.insert(copy.number, Some(copy));
        }

        self.volumes.map.set(path.to_owned(), copies);
        replaced_data::note(self, &dropped);
    }
}
