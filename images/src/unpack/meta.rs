//! Sets owners, modes, times and extended attributes through handles.

use std::collections::BTreeMap;
use std::os::fd::AsFd;

use rustix::fs::{AtFlags, Gid, Mode, Timespec, Timestamps, Uid, XattrFlags};
use rustix::io::Errno;

use super::error::{UnpackError, check_limit};
use super::name::EntryPath;
use super::pax::MAX_XATTR_SIZE;
use super::resolve::Dirs;
use super::stream::{Entry, Mtime};

/// Maximum size of the directory names remembered until the end of the tar, in bytes.
const MAX_PENDING_BYTES: u64 = 48 << 20;

/// Sets the owner, then the mode (changing the owner drops setuid bits), then attributes (both drop capabilities).
pub(super) fn set(file: impl AsFd, entry: &Entry, name: &EntryPath) -> Result<(), UnpackError> {
    let failed = |operation| move |e: Errno| UnpackError::write(operation, &name.display(), e);
    let file = file.as_fd();
    let (uid, gid) = owner(entry.uid, entry.gid);
    rustix::fs::fchown(file, uid, gid).map_err(failed("set the owner of"))?;
    rustix::fs::fchmod(file, Mode::from_raw_mode(entry.mode)).map_err(failed("set the mode of"))?;
    for (key, value) in entry.xattrs.iter().filter(|(key, value)| is_kept(key, value)) {
        match rustix::fs::fsetxattr(file, key.as_slice(), value, XattrFlags::empty()) {
            Err(Errno::OPNOTSUPP) if key.starts_with(b"user.") => {
                tracing::debug!(path = %name.display(), "the file system doesn't support user xattrs");
            }
            other => other.map_err(failed("set an extended attribute of"))?,
        }
    }
    Ok(())
}

pub(crate) fn owner(uid: u32, gid: u32) -> (Option<Uid>, Option<Gid>) {
    (Some(Uid::from_raw(uid)), Some(Gid::from_raw(gid)))
}

/// Whether a layer may set the attribute: only its own `user.*` and file capabilities. Others control overlayfs
/// (`trusted.overlay.*`, `user.overlay.*`) and security modules. Empty capabilities occur in real layers and are
/// ignored.
fn is_kept(key: &[u8], value: &[u8]) -> bool {
    let is_user_attribute = key.starts_with(b"user.") && key.len() > 5 && !key.starts_with(b"user.overlay.");
    let is_valid_name = !key.contains(&0);
    is_valid_name && (is_user_attribute || (key == b"security.capability" && !value.is_empty()))
}

/// The attributes of a file that a layer may set, sorted by name.
pub(crate) fn kept_attributes(file: impl AsFd) -> Result<BTreeMap<Vec<u8>, Vec<u8>>, Errno> {
    let mut attributes = BTreeMap::new();
    // Most files have no attributes, and need no large buffer. The one-byte probe is too short for any attribute name.
    if matches!(rustix::fs::flistxattr(&file, &mut [0u8; 1][..]), Ok(0) | Err(Errno::OPNOTSUPP)) {
        return Ok(attributes);
    }
    let mut names = vec![0u8; MAX_XATTR_SIZE];
    let length = rustix::fs::flistxattr(&file, &mut names[..])?;
    for name in names[..length].split(|b| *b == 0).filter(|name| !name.is_empty()) {
        let mut value = vec![0u8; MAX_XATTR_SIZE];
        let size = match rustix::fs::fgetxattr(&file, name, &mut value[..]) {
            Err(Errno::NODATA) => continue,
            other => other?,
        };
        value.truncate(size);
        if is_kept(name, &value) {
            attributes.insert(name.to_vec(), value);
        }
    }
    Ok(attributes)
}

pub(crate) fn times(mtime: Mtime) -> Timestamps {
    let when = Timespec { tv_sec: mtime.0, tv_nsec: mtime.1 };
    Timestamps { last_access: when, last_modification: when }
}

/// Sets owner and time of a link or pipe, which can't be opened.
pub(super) fn set_by_name(dir: impl AsFd, name: &EntryPath, entry: &Entry) -> Result<(), UnpackError> {
    let failed = |operation| move |e: Errno| UnpackError::write(operation, &name.display(), e);
    let (uid, gid) = owner(entry.uid, entry.gid);
    rustix::fs::chownat(&dir, name.last(), uid, gid, AtFlags::SYMLINK_NOFOLLOW)
        .map_err(failed("set the owner of"))?;
    rustix::fs::utimensat(&dir, name.last(), &times(entry.mtime), AtFlags::SYMLINK_NOFOLLOW)
        .map_err(failed("set the time of"))
}

/// Times of directories, set at the end because each new entry changes them.
#[derive(Default)]
pub(super) struct DirectoryTimes {
    pending: Vec<(Box<[u8]>, Mtime)>,
    bytes: usize,
}

impl DirectoryTimes {
    pub(super) fn push(&mut self, name: &EntryPath, mtime: Mtime) -> Result<(), UnpackError> {
        self.bytes += name.path().len() + size_of::<(Box<[u8]>, Mtime)>();
        check_limit(self.bytes as u64, MAX_PENDING_BYTES, "bytes of directory names")?;
        self.pending.push((name.path().into(), mtime));
        Ok(())
    }

    /// Sets the times. The last entry of a name counts; a directory that has been replaced is skipped.
    pub(super) fn apply(self, dirs: &Dirs) -> Result<(), UnpackError> {
        for (path, mtime) in self.pending {
            let Ok(dir) = dirs.open_existing(&path) else { continue };
            rustix::fs::futimens(&*dir, &times(mtime))
                .map_err(|e| UnpackError::write("set the time of", &String::from_utf8_lossy(&path), e))?;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_safe_xattrs_are_kept() {
        for (key, kept) in [
            ("user.mime_type", true),
            ("security.capability", true),
            ("user.", false),
            ("user.overlay.opaque", false),
            ("trusted.overlay.opaque", false),
            ("trusted.x", false),
            ("security.selinux", false),
            ("security.ima", false),
            ("system.posix_acl_access", false),
            ("", false),
        ] {
            assert_eq!(is_kept(key.as_bytes(), b"v"), kept, "{key}");
        }
        assert!(!is_kept(b"security.capability", b""));
    }
}
