//! Checks that the target has the data of new backups. restic uploads nothing that its index lists, even if the pack is gone.
//!
//! No call takes a lock or reads file data. In an intact repository there is only one, which compares the index with the
//! list of packs.

use std::collections::BTreeSet;

use serde::Deserialize;

use super::Result;
use super::restic::Restic;
use super::restic_errors::ResticError;

/// Keeps a command line within the kernel's limit.
const MAX_BLOBS_PER_CALL: usize = 10_000;

/// The output of `restic cat index`.
#[derive(Deserialize)]
struct Index {
    packs: Vec<Pack>,
}

#[derive(Deserialize)]
struct Pack {
    id: String,
    blobs: Vec<Blob>,
}

#[derive(Deserialize)]
struct Blob {
    id: String,
    /// `data` or `tree`.
    r#type: String,
}

impl Restic<'_> {
    /// Fails if one of these backups needs a missing or truncated pack. A check that can't run proves nothing.
    pub(super) fn require_whole(&self, ids: &[&str]) -> Result<()> {
        match self.check_packs_of(ids) {
            Err(error) if !error.is_damage() => {
                tracing::warn!(repository = self.repository, "a new backup is unchecked: {error}");
                Ok(())
            }
            checked => checked,
        }
    }

    fn check_packs_of(&self, ids: &[&str]) -> Result<()> {
        let packs = self.list_lost_packs()?;
        if packs.is_empty() {
            return Ok(());
        }

        let (trees, data): (Vec<Blob>, Vec<Blob>) =
            self.list_blobs(&packs)?.into_iter().partition(|blob| blob.r#type == "tree");
        if !trees.is_empty() {
            // Without the cache, this loads each directory from the target.
            self.run(&[&["stats", "--mode=raw-data", "--no-lock", "--no-cache"], ids].concat())?;
        }

        for blobs in data.chunks(MAX_BLOBS_PER_CALL) {
            let mut arguments = vec!["find", "--json", "--no-lock", "--blob"];
            arguments.extend(ids.iter().flat_map(|id| ["--snapshot", *id]));
            arguments.extend(blobs.iter().map(|blob| blob.id.as_str()));
            if self.run(&arguments)?.contains(r#""object_type""#) {
                return Err(ResticError::incomplete_backup(&self.target.shown()).into());
            }
        }
        Ok(())
    }

    /// The blobs of these packs according to the index. `restic find --pack` would fail on a truncated one.
    fn list_blobs(&self, packs: &BTreeSet<String>) -> Result<Vec<Blob>> {
        let mut blobs = Vec::new();
        for id in self.run(&["list", "index", "--no-lock"])?.lines() {
            let index: Index = serde_json::from_str(&self.run(&["cat", "index", "--no-lock", id])?)
                .map_err(|why| ResticError::other(&format!("its index is invalid: {why}")))?;
            let listed = index.packs.into_iter().filter(|pack| packs.contains(&pack.id));
            blobs.extend(listed.flat_map(|pack| pack.blobs));
        }
        Ok(blobs)
    }
}
