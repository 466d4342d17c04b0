//! The directories of kept roots. All calls block.
//!
//! ```text
//! provisioner/roots/<id>/upper        the writable layer
//! provisioner/roots/<id>/stamp.json   written last and removed first: without it, the rest is never used
//! provisioner/roots/<id>/container    a link whose target is the id of the last container that has used the root
//! ```
//!
//! The other directories of the overlay belong to the container and are built at each start, so they need not survive a
//! power cut. The container controls what is in `upper`, which the agent only measures and deletes.

use std::collections::BTreeMap;
use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::{DirBuilderExt as _, symlink};
use std::path::{Path, PathBuf};

use model::ContainerId;
use model::replicas::is_root_id;
use security::access;

use super::paths::Paths;
use crate::logic::{KeptRoot, RootStamp};

const STAMP: &str = "stamp.json";
const CONTAINER: &str = "container";

pub(crate) struct RootDir {
    pub(crate) path: PathBuf,
}

impl RootDir {
    pub(crate) fn new(paths: &Paths, id: &str) -> RootDir {
        RootDir { path: paths.kept_roots().join(id) }
    }

    /// The roots that an earlier agent process has left.
    pub(crate) fn find_all(paths: &Paths) -> io::Result<BTreeMap<String, KeptRoot>> {
        let mut roots = BTreeMap::new();
        for entry in if_found(fs::read_dir(paths.kept_roots()))?.into_iter().flatten() {
            let id = entry?.file_name().to_string_lossy().into_owned();
            if !is_root_id(&id) {
                continue;
            }

            // A root that can't be read fails its own launches, not the agent's start.
            let directory = RootDir::new(paths, &id);
            let path = directory.stamp().ok().flatten().map_or_else(access::Path::root, |stamp| stamp.path);
            let container = directory.container().ok().flatten();
            roots.insert(id, KeptRoot { path, container, aliases: String::new() });
        }
        Ok(roots)
    }

    pub(crate) fn upper(&self) -> PathBuf {
        self.path.join("upper")
    }

    /// `None` if the root doesn't exist, or its creation or removal was interrupted.
    pub(crate) fn stamp(&self) -> io::Result<Option<RootStamp>> {
        let Some(json) = if_found(fs::read(self.path.join(STAMP)))? else { return Ok(None) };
        Ok(Some(serde_json::from_slice(&json)?))
    }

    pub(crate) fn container(&self) -> io::Result<Option<ContainerId>> {
        let target = if_found(fs::read_link(self.path.join(CONTAINER)))?;
        Ok(target.map(|id| ContainerId::new(&*id.to_string_lossy())))
    }

    /// Not synced, since no container survives a power cut.
    pub(crate) fn set_container(&self, container: &ContainerId) -> io::Result<()> {
        let link = self.path.join(CONTAINER);
        if_found(fs::remove_file(&link))?;
        symlink(container.as_str(), link)
    }

    /// Creates or replaces the root durably, by moving a new snapshot's writable layer here.
    pub(crate) fn create(&self, upper: &Path, stamp: &RootStamp) -> io::Result<()> {
        self.invalidate()?;
        images::remove_tree(&self.path)?;

        // Private, since the layer may get setuid programs.
        DirBuilder::new().recursive(true).mode(0o700).create(&self.path)?;
        fs::rename(upper, self.upper())?;

        atomic_file::write(&self.path.join(STAMP), serde_json::to_vec(stamp)?)?;
        self.path.ancestors().skip(1).take(2).try_for_each(|parent| File::open(parent)?.sync_all())
    }

    /// Keeps the files from being used again, ahead of their removal.
    pub(crate) fn invalidate(&self) -> io::Result<()> {
        if_found(fs::remove_file(self.path.join(STAMP))).map(drop)
    }
}

fn if_found<T>(result: io::Result<T>) -> io::Result<Option<T>> {
    match result {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        result => result.map(Some),
    }
}
