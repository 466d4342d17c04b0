//! Finds all volumes that have backups in a target. restic can't list repositories, so the root repository has an empty
//! snapshot for each of the others, with its name as a tag.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use model::volumes::backups::{BackupStatus, History, MAX_PAST_STATUSES};
use model::volumes::transfers::VolumeRef;
use serde::Deserialize;

use super::restic::Restic;
use super::restic_errors::{Cause, ResticError};
use super::{Result, TransferError};

const REPOSITORY_TAG: &str = "repository=";

#[derive(Deserialize)]
pub(super) struct Snapshot {
    pub(super) id: String,
    #[serde(default)]
    tags: Vec<String>,
}

impl Snapshot {
    /// The rest of the tag that begins with `key`; empty without one.
    pub(super) fn value(&self, key: &str) -> &str {
        self.tags.iter().find_map(|tag| tag.strip_prefix(key)).unwrap_or_default()
    }

    /// Like [`Snapshot::value`], as a number; 0 if the tag is missing or invalid.
    pub(super) fn number(&self, key: &str) -> u64 {
        self.value(key).parse().unwrap_or_default()
    }

    /// The backup that the tags describe; `None` if they lack role, volume or copy.
    fn status(&self) -> Option<BackupStatus> {
        let text = |key: &str| wire::query::decode(self.value(key), false).filter(|text| !text.is_empty());
        let volume = VolumeRef { role: text("role=")?, name: text("volume=")? };
        let history = History {
            succeeded: Some(self.number("time=") / 1000),
            was_idle: self.value("idle=") == "true",
            ..History::default()
        };
        Some(BackupStatus { volume, copy: text("copy=")?, history })
    }
}

/// The last backup of each copy, newest first.
fn last_backups(mut snapshots: Vec<Snapshot>) -> Vec<BackupStatus> {
    snapshots.sort_by_cached_key(|snapshot| Reverse(snapshot.number("time=")));
    let mut seen = BTreeSet::new();
    let statuses = snapshots.iter().filter_map(Snapshot::status);
    statuses
        .filter(|status| seen.insert((status.volume.clone(), status.copy.clone())))
        .take(MAX_PAST_STATUSES)
        .collect()
}

impl Restic<'_> {
    /// Lists the snapshots that match `filter`, an option of restic such as `--tag=…`.
    pub(super) fn snapshots(&self, filter: &str) -> Result<Vec<Snapshot>> {
        let output = self.run(&["snapshots", "--json", "--no-lock", filter])?;
        let snapshots: Option<Vec<Snapshot>> = serde_json::from_str(&output)
            .map_err(|why| ResticError::other(&format!("its list of snapshots is invalid: {why}")))?;
        Ok(snapshots.unwrap_or_default())
    }

    /// Opens this root repository, and notes another one in it. A target that can only be read still serves restores.
    pub(super) fn register(&self, repository: &str) -> Result<()> {
        let tag = format!("--tag={REPOSITORY_TAG}{repository}");
        if self.snapshots(&tag)?.is_empty()
            && let Err(error) = self.run(&["backup", "--host=tepui", &tag, "/dev/null"])
        {
            tracing::warn!(repository, "scans miss this repository until its next daily check: {error}");
        }
        Ok(())
    }

    /// Reads this root repository and all that it names.
    pub(super) fn scan(mut self) -> Result<Vec<BackupStatus>> {
        let root = self.snapshots("--host=tepui")?;
        let names = root.iter().map(|snapshot| snapshot.value(REPOSITORY_TAG).to_owned());
        let names: BTreeSet<String> = names.filter(|name| !name.is_empty() && !name.contains('/')).collect();
        let mut backups = last_backups(root);
        for name in names {
            self.repository = name;
            match self.snapshots("--host=tepui") {
                Err(TransferError::Restic(why)) if why.cause == Cause::NoRepository => {}
                listed => backups.extend(last_backups(listed?)),
            }
        }
        Ok(backups)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_scan_finds_the_last_backup_of_each_copy() {
        let snapshots = [
            "repository=path-shop",
            "volume=pg%23data%231,role=%2A,copy=S1,time=1000,idle=false",
            "volume=pg%23data%231,role=%2A,copy=S1,time=3000,idle=true",
            "volume=/data,role=%2A,copy=ab,time=2000",
        ]
        .map(|tags| Snapshot { id: String::new(), tags: tags.split(',').map(str::to_owned).collect() });
        let found = last_backups(snapshots.into());
        let rows = found
            .iter()
            .map(|status| (status.volume.name.as_str(), status.history.succeeded, status.history.was_idle));
        assert_eq!(Vec::from_iter(rows), [("pg#data#1", Some(3), true), ("/data", Some(2), false)]);
    }
}
