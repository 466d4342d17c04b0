//! Hard links: their targets are names inside the layer, and may come later in the tar.

use rustix::fs::{AtFlags, FileType};
use rustix::io::Errno;

use super::Unpacker;
use super::error::{UnpackError, check_limit};
use super::name::EntryPath;
use super::resolve::stat_entry;
use super::stream::Entry;
use super::whiteout::AUFS_LINKS;

/// Maximum length of a chain of links that all come before their targets.
const MAX_ROUNDS: usize = 8;
/// Maximum size of the names of links without target, in bytes.
const MAX_PENDING_BYTES: u64 = 16 << 20;

/// Links whose target was not found yet.
#[derive(Default)]
pub(super) struct DeferredLinks {
    pending: Vec<(EntryPath, EntryPath)>,
    bytes: usize,
}

impl Unpacker {
    /// Creates a hard link, or defers it to the end of the tar if its target doesn't exist yet.
    pub(super) fn hardlink(&mut self, name: &EntryPath, entry: &Entry) -> Result<(), UnpackError> {
        let target = EntryPath::parse(&entry.link)?;
        if target.is_root() {
            return Err(UnpackError::refuse(name.path(), "it is a hard link to the root"));
        }
        if self.link(&target, name)? {
            return Ok(());
        }
        self.deferred.bytes += target.path().len() + name.path().len() + size_of::<(EntryPath, EntryPath)>();
        check_limit(self.deferred.bytes as u64, MAX_PENDING_BYTES, "bytes of hard links without target")?;
        self.deferred.pending.push((target, name.clone()));
        Ok(())
    }

    /// Creates the deferred links. If the name is taken by a later entry, that entry is kept. Returns targets and names
    /// of links whose target is not in the layer.
    pub(super) fn link_deferred(&mut self) -> Result<Vec<(EntryPath, EntryPath)>, UnpackError> {
        let mut pending = std::mem::take(&mut self.deferred.pending);
        // A target may be another deferred link, so the rounds repeat until one makes no progress.
        for _ in 0..MAX_ROUNDS {
            let (previous_count, mut unresolved) = (pending.len(), Vec::new());
            for (target, name) in pending {
                let is_taken = match self.dirs.open_existing(name.parent()) {
                    Ok(dir) => stat_entry(&*dir, name.last()).is_ok_and(|stat| stat.is_some()),
                    Err(_) => false,
                };
                if !is_taken && !self.link(&target, &name)? {
                    unresolved.push((target, name));
                }
            }
            pending = unresolved;
            if pending.is_empty() || pending.len() == previous_count {
                break;
            }
        }
        Ok(pending)
    }

    /// Removes aufs' directory of hard-linked files; their other names are linked by now.
    pub(super) fn drop_aufs_links(&mut self) -> Result<(), UnpackError> {
        self.dirs.clear_cache();
        crate::tree::remove_at(self.dirs.root(), AUFS_LINKS)
            .map_err(|e| UnpackError::write("remove", &String::from_utf8_lossy(AUFS_LINKS), e))
    }

    /// Creates the link; `false` if the target doesn't exist.
    fn link(&mut self, target: &EntryPath, name: &EntryPath) -> Result<bool, UnpackError> {
        let failed = |e: Errno| UnpackError::write("make the hard link", &name.display(), e);
        let target_dir = match self.dirs.open_existing(target.parent()) {
            Ok(dir) => dir,
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => return Ok(false),
            Err(error) => return Err(failed(error)),
        };
        let Some(target_stat) = stat_entry(&*target_dir, target.last()).map_err(failed)? else {
            return Ok(false);
        };
        if FileType::from_raw_mode(target_stat.st_mode) == FileType::Directory {
            return Err(UnpackError::refuse(name.path(), "it is a hard link to a directory"));
        }

        let dir = self.dirs.open(name.parent())?;
        if let Some(existing) = stat_entry(&*dir, name.last()).map_err(failed)? {
            if (existing.st_dev, existing.st_ino) == (target_stat.st_dev, target_stat.st_ino) {
                return Ok(true);
            }
            self.remove_existing(&dir, name)?;
        }

        match rustix::fs::linkat(&*target_dir, target.last(), &*dir, name.last(), AtFlags::empty()) {
            Ok(()) => Ok(true),
            // The target was inside the directory that the link replaced.
            Err(Errno::NOENT) => Ok(false),
            Err(error) => Err(failed(error)),
        }
    }
}
