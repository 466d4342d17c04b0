//! Finds the copies of named volumes in the agents' trash, for commands that are about to create them anew.

use std::collections::{BTreeMap, BTreeSet};

use client::Master;
use model::volumes::VolumeList;

use super::{Kind, fetch_trashed};
use crate::unknown::warn_if_unknown;

/// An entry of an agent's trash.
#[derive(Clone)]
pub(crate) struct TrashedCopy {
    pub id: String,
    pub host: String,
}

/// The copy of each of these volumes that went to the trash last. Agents that don't answer are left out.
pub(crate) async fn find_last(
    master: &Master,
    list: &VolumeList,
    paths: &BTreeSet<String>,
) -> BTreeMap<String, TrashedCopy> {
    if paths.is_empty() || list.with_trash.is_empty() {
        return BTreeMap::new();
    }
    let mut entries =
        warn_if_unknown("the volumes in the trash", Box::pin(fetch_trashed(master, list)).await)
            .unwrap_or_default();
    entries.retain(|entry| entry.kind == Kind::Named && paths.contains(&entry.volume));
    // A deleted copy outranks a replaced one, which may reach the trash long after its last use.
    entries.sort_by(|a, b| {
        let by_time = a.destroyed.unwrap_or_default().total_cmp(&b.destroyed.unwrap_or_default());
        b.is_kept.cmp(&a.is_kept).then(by_time)
    });
    let mut copies = BTreeMap::new();
    for entry in entries {
        copies.insert(entry.volume, TrashedCopy { id: entry.id, host: entry.host });
    }
    copies
}
