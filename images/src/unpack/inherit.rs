//! Records which parts of a layer depend on the layers below it.
//!
//! Tools that write only changes leave out the directories above them. Such a directory keeps the owner, mode and
//! attributes from the topmost lower layer that has an entry for it. Which layer that is differs from image to image,
//! so that the directory is only recorded here, and corrected when a root file system is created.

use std::collections::BTreeSet;
use std::os::fd::OwnedFd;

use rustix::fs::{Dir, FileType};
use rustix::io::Errno;

use super::Unpacker;
use super::error::{UnpackError, check_limit};

/// Maximum size of the recorded directory names of one layer, in bytes.
const MAX_NAME_BYTES: u64 = 48 << 20;

/// Parts of a layer that depend on lower layers. Paths have no links in them and are relative to the layer's root.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub(crate) struct Inherited {
    /// Directories without an entry in the tar.
    pub(crate) directories: BTreeSet<Vec<u8>>,
    /// Directories with whiteouts. If no other layer has the directory, overlayfs shows these as names that can't be
    /// opened.
    pub(crate) whiteouts: BTreeSet<Vec<u8>>,
    /// Hard links to files of lower layers: the target and the new name, in the order of the tar.
    pub(crate) links: Vec<(Vec<u8>, Vec<u8>)>,
}

impl Inherited {
    pub(crate) fn is_empty(&self) -> bool {
        self.directories.is_empty() && self.whiteouts.is_empty() && self.links.is_empty()
    }

    /// Encodes the records, each as a letter, a path and a zero byte, which no path contains.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::new();
        let mut record = |kind: u8, path: &[u8]| {
            bytes.push(kind);
            bytes.extend_from_slice(path);
            bytes.push(0);
        };
        self.directories.iter().for_each(|path| record(b'd', path));
        self.whiteouts.iter().for_each(|path| record(b'w', path));
        for (target, name) in &self.links {
            record(b't', target);
            record(b'l', name);
        }
        bytes
    }

    /// Decodes the output of [`Self::encode`]; `None` if it is malformed.
    pub(crate) fn decode(bytes: &[u8]) -> Option<Self> {
        let (mut inherited, mut target) = (Self::default(), None);
        let Some(records) = bytes.strip_suffix(b"\0") else { return bytes.is_empty().then_some(inherited) };
        for record in records.split(|b| *b == 0) {
            let (kind, path) = record.split_first()?;
            match kind {
                b'd' => _ = inherited.directories.insert(path.to_vec()),
                b'w' => _ = inherited.whiteouts.insert(path.to_vec()),
                b't' => target = Some(path.to_vec()),
                b'l' => inherited.links.push((target.take()?, path.to_vec())),
                _ => return None,
            }
        }
        Some(inherited)
    }
}

impl Unpacker {
    /// Paths of the directories that were created without an entry in the tar.
    pub(super) fn directories_without_entry(&self) -> Result<BTreeSet<Vec<u8>>, UnpackError> {
        let mut scan = Scan { unpacker: self, path: Vec::new(), found: BTreeSet::new(), bytes: 0 };
        if self.dirs.all_have_entries() {
            return Ok(scan.found);
        }
        let failed = |e: Errno| UnpackError::write("list", "/", e);
        let root = self.dirs.root().try_clone().map_err(|e| UnpackError::write("open", "/", e))?;
        scan.directory(root).map_err(failed)?;
        check_limit(scan.bytes, MAX_NAME_BYTES, "bytes of implicit directories")?;
        Ok(scan.found)
    }
}

/// Walks over all directories. It holds a descriptor for each level; the unpacker limits their number.
struct Scan<'a> {
    unpacker: &'a Unpacker,
    path: Vec<u8>,
    found: BTreeSet<Vec<u8>>,
    bytes: u64,
}

impl Scan<'_> {
    /// Records the directories below `dir` that have no tar entry, until `MAX_NAME_BYTES` is exceeded.
    fn directory(&mut self, dir: OwnedFd) -> Result<(), Errno> {
        let mut entries = Dir::read_from(&dir)?;
        while let Some(entry) = entries.read() {
            let entry = entry?;
            let name = entry.file_name();
            if entry.file_type() != FileType::Directory || crate::tree::is_dot(name) {
                continue;
            }
            let (parent_length, child) = (self.path.len(), crate::tree::open_dir(&dir, name)?);
            if parent_length > 0 {
                self.path.push(b'/');
            }
            self.path.extend_from_slice(name.to_bytes());
            if self.unpacker.dirs.lacks_entry(&child)? && self.bytes <= MAX_NAME_BYTES {
                self.bytes += (self.path.len() + size_of::<Vec<u8>>()) as u64;
                self.found.insert(self.path.clone());
            }
            self.directory(child)?;
            self.path.truncate(parent_length);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn inheritance_records_round_trip() {
        let path = |text: &str| text.as_bytes().to_vec();
        let whole = Inherited {
            directories: [path("a"), path("a/b\nc")].into(),
            whiteouts: [path("w")].into(),
            links: vec![(path("t"), path("l")), (path("l"), path("k"))],
        };
        assert_eq!(Inherited::decode(&whole.encode()), Some(whole));
        assert_eq!(Inherited::decode(b""), Some(Inherited::default()));
        for bad in [&b"d"[..], b"x\0", b"\0", b"lname\0"] {
            assert_eq!(Inherited::decode(bad), None, "{bad:?}");
        }
    }
}
