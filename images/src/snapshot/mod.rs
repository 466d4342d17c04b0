//! Builds root file systems from layers, as an overlay or as a plain copy.

mod copy;
mod extract;
mod inherit;
mod overlay;
mod union;

pub use copy::CopySnapshotter;
pub use extract::extract_directory;
pub use overlay::OverlaySnapshotter;

pub(crate) use inherit::Inheritance;

use std::io;
use std::path::{Path, PathBuf};

use rustix::fs::Mode;

use crate::unpack::owner;

/// The directory for the extra layer of [`Snapshot::inherit`].
const INHERITED: &str = "inherited";

/// Directories for one container's root file system.
#[derive(Debug, PartialEq, Eq)]
pub struct Snapshot {
    /// The directory passed to [`crate::ImageStore::snapshot`].
    pub dir: PathBuf,
    /// Read-only layers, topmost first, for overlayfs' `lowerdir=`. Empty if `upper` alone is the whole root and
    /// nothing has to be mounted. The caller must escape `:`, `,` and `\` in the paths when mounting.
    pub lower: Vec<PathBuf>,
    /// Directory for changes; owner and mode are those of the image's root.
    pub upper: PathBuf,
    /// overlayfs' scratch directory, on the same file system as `upper`.
    pub work: PathBuf,
    /// The store's record that the layers are in use.
    pub(crate) record: Option<PathBuf>,
}

/// A failure to create or remove a root file system.
#[derive(Debug, thiserror::Error)]
#[error("cannot {operation} {path} of a root file system")]
pub struct SnapshotError {
    operation: &'static str,
    path: PathBuf,
    source: io::Error,
}

impl SnapshotError {
    fn new(operation: &'static str, path: &Path, source: impl Into<io::Error>) -> Self {
        Self { operation, path: path.into(), source: source.into() }
    }
}

/// One unpacked layer of the store.
#[derive(Debug, Clone)]
pub struct LayerDir {
    /// Its files.
    pub(crate) fs: PathBuf,
    /// A shorter path to the same files.
    pub(crate) short: PathBuf,
    /// Mode, user and group of its root directory, if the layer has an entry for it.
    pub(crate) root: Option<(u32, u32, u32)>,
    /// Whether it hides every layer below it.
    pub(crate) opaque: bool,
    /// The file that lists which parts depend on the layers below, if any do.
    pub(crate) inherited: Option<PathBuf>,
}

/// Combines layers into a root file system.
pub trait Snapshotter: Send + Sync {
    /// Creates a root file system in the existing directory `dir`; `layers` begins with the lowest.
    fn prepare(&self, layers: &[LayerDir], dir: &Path) -> Result<Snapshot, SnapshotError>;
}

impl Snapshot {
    fn new(dir: &Path, lower: Vec<PathBuf>) -> Self {
        Self { dir: dir.into(), lower, upper: dir.join("upper"), work: dir.join("work"), record: None }
    }

    /// Fills the directories; removes them if that fails.
    pub(crate) fn build(
        mut self,
        fill: impl FnOnce(&mut Self) -> Result<(), SnapshotError>,
    ) -> Result<Self, SnapshotError> {
        let Err(error) = fill(&mut self) else { return Ok(self) };
        let _ = self.remove();
        Err(error)
    }

    /// Whether `dir` holds a snapshot.
    pub(crate) fn is_in(dir: &Path) -> bool {
        dir.join("upper").exists() || dir.join("work").exists()
    }

    /// A snapshot created by an earlier process, for removal only: its lower directories are left out.
    pub(crate) fn found(dir: &Path, record: PathBuf) -> Self {
        Self { record: Some(record), ..Self::new(dir, Vec::new()) }
    }

    /// Adds what the layers depend on from those below them. In an overlay this is an extra layer, not `upper`: owners
    /// in layers are mapped into a container's user namespace when they are mounted, those in `upper` aren't.
    pub(crate) fn inherit(&mut self, inheritance: &Inheritance) -> Result<(), SnapshotError> {
        if inheritance.is_empty() {
            return Ok(());
        }
        if self.lower.is_empty() {
            return inheritance.apply(&self.upper);
        }
        let layer = self.dir.join(INHERITED);
        make_dir(&layer)?;
        inheritance.apply(&layer)?;
        self.lower.insert(0, layer);
        Ok(())
    }

    /// Removes the directories and releases the layers. Unmount everything that uses them first. Blocks on the disk.
    pub fn remove(self) -> Result<(), SnapshotError> {
        // `upper` and `work` identify a snapshot and go last, so that an interrupted removal can be finished.
        let directories = [self.dir.join(INHERITED), self.dir.join("lower"), self.upper, self.work];
        for path in directories.into_iter().chain(self.record) {
            crate::tree::remove_tree(&path).map_err(|e| SnapshotError::new("remove", &path, e))?;
        }
        Ok(())
    }
}

fn make_dir(path: &Path) -> Result<(), SnapshotError> {
    std::fs::create_dir(path).map_err(|e| SnapshotError::new("make", path, e))
}

/// The layers that contribute files, topmost first, each once: those below an opaque layer are left out. Of a layer
/// that occurs twice only the upper one counts, because overlayfs refuses duplicate directories.
fn visible(layers: &[LayerDir]) -> Vec<&LayerDir> {
    let mut topmost_first: Vec<&LayerDir> = Vec::new();
    for layer in layers.iter().rev() {
        if !topmost_first.iter().any(|other| other.fs == layer.fs) {
            topmost_first.push(layer);
        }
        if layer.opaque {
            break;
        }
    }
    topmost_first
}

/// Sets owner and mode of the root directory from the topmost layer with an entry for it; 0755 of root if none has one.
/// Tars made from a temporary directory have its mode 0700, so access for all users is added.
fn set_root_metadata(path: &Path, topmost_first: &[&LayerDir]) -> Result<(), SnapshotError> {
    let failed = |e: rustix::io::Errno| SnapshotError::new("set the owner and mode of", path, e);
    let (mode, uid, gid) = topmost_first.iter().find_map(|layer| layer.root).unwrap_or((0o755, 0, 0));
    let mode = if mode & 0o111 == 0o111 { mode } else { mode | 0o555 };
    let dir = crate::tree::open_dir(rustix::fs::CWD, path).map_err(failed)?;
    let (uid, gid) = owner(uid, gid);
    rustix::fs::fchown(&dir, uid, gid).map_err(failed)?;
    rustix::fs::fchmod(&dir, Mode::from_raw_mode(mode)).map_err(failed)
}
