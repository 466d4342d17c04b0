//! Converts whiteouts (`.wh.name` and `.wh..wh..opq`) of a tar to those of overlayfs.
//!
//! A whiteout hides files of lower layers, but none of its own layer, in whatever order the entries come. So whiteouts
//! are created after all other entries.

use std::collections::BTreeSet;
use std::os::fd::AsFd;

use rustix::fs::{FileType, Mode, Stat, XattrFlags};
use rustix::io::Errno;

use super::Unpacker;
use super::error::{UnpackError, check_limit};
use super::name::{EntryPath, from_sort_key, sort_key, split_path};
use super::resolve::stat_entry;

const PREFIX: &[u8] = b".wh.";
const AUFS_PREFIX: &[u8] = b".wh..wh.";
const OPAQUE_MARKER: &[u8] = b".wh..wh..opq";
/// aufs' directory for hard-linked files.
pub(super) const AUFS_LINKS: &[u8] = b".wh..wh.plnk";
const OPAQUE_XATTR: &str = "trusted.overlay.opaque";
/// Maximum size of the whiteout names remembered until the end of the tar, in bytes.
const MAX_PENDING_BYTES: u64 = 48 << 20;

/// The meaning of a whiteout's name.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Whiteout<'a> {
    /// Hides this name in the lower layers.
    Name(&'a [u8]),
    /// Hides everything that the lower layers have in the directory.
    Directory,
    /// Internal data of aufs, which has no meaning here.
    Ignored,
}

/// Parses the name of an entry of any type; none if it is not a whiteout.
pub(super) fn parse(name: &EntryPath) -> Result<Option<Whiteout<'_>>, UnpackError> {
    let refuse = |reason| UnpackError::refuse(name.path(), reason);
    if !name.path().windows(PREFIX.len()).any(|window| window == PREFIX) {
        return Ok(None);
    }

    for parent in name.parent().split(|b| *b == b'/') {
        if parent.starts_with(AUFS_PREFIX) {
            return Ok(Some(Whiteout::Ignored));
        }
        if parent.starts_with(PREFIX) {
            return Err(refuse("a whiteout can't contain other entries"));
        }
    }

    if name.last() == OPAQUE_MARKER {
        return Ok(Some(Whiteout::Directory));
    }
    if name.last().starts_with(AUFS_PREFIX) {
        return Ok(Some(Whiteout::Ignored));
    }
    match name.last().strip_prefix(PREFIX) {
        Some(b"" | b"." | b"..") => Err(refuse("it is a whiteout with an empty name")),
        Some(hidden) => Ok(Some(Whiteout::Name(hidden))),
        None => Ok(None),
    }
}

/// The part of the lower layers that is hidden at a path.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Hidden {
    /// The entry itself.
    Name,
    /// The content of the directory.
    Content,
}

/// Whiteouts of one tar, without duplicates.
#[derive(Default)]
pub(super) struct Whiteouts {
    /// By the [`sort_key`] of the path.
    pending: BTreeSet<(Box<[u8]>, Hidden)>,
    bytes: usize,
}

impl Whiteouts {
    fn push(&mut self, path: &[u8], hidden: Hidden) -> Result<(), UnpackError> {
        if self.pending.insert((sort_key(path).into(), hidden)) {
            self.bytes += path.len() + 2 * size_of::<(Box<[u8]>, Hidden)>();
        }
        check_limit(self.bytes as u64, MAX_PENDING_BYTES, "bytes of whiteouts")
    }
}

impl Unpacker {
    /// Records a whiteout; [`Self::create_whiteouts`] creates it at the end of the tar.
    pub(super) fn whiteout(&mut self, name: &EntryPath, whiteout: Whiteout<'_>) -> Result<(), UnpackError> {
        match whiteout {
            Whiteout::Name(hidden) => self.hide(&name.sibling(hidden)),
            Whiteout::Directory if name.parent().is_empty() => {
                // overlayfs ignores this attribute on the root; the snapshot leaves out the lower layers instead.
                self.unpacked.opaque_root = true;
                Ok(())
            }
            Whiteout::Directory => self.whiteouts.push(name.parent(), Hidden::Content),
            Whiteout::Ignored => {
                self.unpacked.dropped += 1;
                Ok(())
            }
        }
    }

    /// Hides a name of the lower layers.
    pub(super) fn hide(&mut self, name: &EntryPath) -> Result<(), UnpackError> {
        self.whiteouts.push(name.path(), Hidden::Name)
    }

    /// Creates the whiteouts and returns the directories that contain some.
    pub(super) fn create_whiteouts(&mut self) -> Result<BTreeSet<Vec<u8>>, UnpackError> {
        let pending = std::mem::take(&mut self.whiteouts).pending;
        let mut parents = BTreeSet::new();
        // An opaque root already hides everything below.
        if self.unpacked.opaque_root {
            return Ok(parents);
        }

        let mut previous: Option<Box<[u8]>> = None;
        for (key, hidden) in pending {
            // Skip paths below a directory that is already hidden. They sort right after it, with NUL as the separator.
            if previous
                .as_ref()
                .is_some_and(|parent| key.strip_prefix(&**parent).is_some_and(|k| k.starts_with(b"\0")))
            {
                continue;
            }

            let path = from_sort_key(&key);
            let (parent, last) = split_path(&path);
            let was_created = match hidden {
                Hidden::Name => self.create_whiteout(parent, last),
                Hidden::Content => self.mark_opaque(&path).map(|()| false),
            };
            if was_created? && !parent.is_empty() && !parents.contains(parent) {
                parents.insert(parent.to_vec());
            }

            let created = self.dirs.take_created();
            self.count(created)?;
            previous = Some(key);
        }
        Ok(parents)
    }

    /// Creates a whiteout; `false` if none is needed, because the layer itself has an entry with this name, which hides
    /// those below.
    fn create_whiteout(&mut self, parent: &[u8], name: &[u8]) -> Result<bool, UnpackError> {
        let failed = |e: Errno| UnpackError::write("hide", &String::from_utf8_lossy(name), e);
        let Some(dir) = self.dirs.open_without_links(parent)? else { return Ok(false) };
        match stat_entry(&*dir, name).map_err(failed)? {
            None => {
                let device = rustix::fs::makedev(0, 0);
                rustix::fs::mknodat(&*dir, name, FileType::CharacterDevice, Mode::empty(), device)
                    .map_err(failed)?;
                Ok(true)
            }
            Some(stat) if FileType::from_raw_mode(stat.st_mode) == FileType::Directory => {
                let subdirectory = crate::tree::open_dir(&*dir, name).map_err(failed)?;
                set_opaque(&subdirectory).map_err(failed)?;
                // The directory was deleted and created again: neither the content nor the attributes of the old one
                // are visible.
                self.dirs.mark_entry(&subdirectory).map_err(failed)?;
                Ok(false)
            }
            Some(_) => Ok(false),
        }
    }

    fn mark_opaque(&mut self, path: &[u8]) -> Result<(), UnpackError> {
        let Some(dir) = self.dirs.open_without_links(path)? else { return Ok(()) };
        set_opaque(&*dir).map_err(|e| UnpackError::write("make opaque", &String::from_utf8_lossy(path), e))
    }
}

/// overlayfs uses a character device 0:0 as a whiteout.
pub(crate) fn is_whiteout(stat: &Stat) -> bool {
    FileType::from_raw_mode(stat.st_mode) == FileType::CharacterDevice && stat.st_rdev == 0
}

fn set_opaque(dir: impl AsFd) -> Result<(), Errno> {
    rustix::fs::fsetxattr(dir, OPAQUE_XATTR, b"y", XattrFlags::empty())
}

pub(crate) fn is_opaque(dir: impl AsFd) -> bool {
    let mut value = [0u8; 2];
    matches!(rustix::fs::fgetxattr(dir, OPAQUE_XATTR, &mut value[..]), Ok(1)) && value[0] == b'y'
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn whiteout_names_follow_the_oci_specification() {
        let meaning = |text: &str| {
            let name = EntryPath::parse(text.as_bytes()).unwrap();
            parse(&name).map(|w| format!("{w:?}")).unwrap_or_else(|_| "refused".into())
        };
        let hides = |name: &str| format!("{:?}", Some(Whiteout::Name(name.as_bytes())));
        assert_eq!(meaning("a/b"), "None");
        assert_eq!(meaning("a.wh.b"), "None");
        assert_eq!(meaning("a/.wh.b"), hides("b"));
        assert_eq!(meaning(".wh..b"), hides(".b"));
        assert_eq!(meaning("a/.wh..wh..opq"), "Some(Directory)");
        assert_eq!(meaning(".wh..wh..opq"), "Some(Directory)");
        assert_eq!(meaning(".wh..wh.plnk/1.2"), "Some(Ignored)");
        assert_eq!(meaning(".wh..wh.aufs"), "Some(Ignored)");
        for bad in [".wh.", "a/.wh..", ".wh...", ".wh.a/b", "a/.wh.b/.wh.c", ".wh.a/.wh..wh..opq"] {
            assert_eq!(meaning(bad), "refused", "{bad}");
        }
    }
}
