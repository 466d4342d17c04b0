//! Remembers hashes of a mounted directory between commands, so that unchanged files aren't read again.
//!
//! A file counts as unchanged while its inode, size and change time are. No program can set the change time, so this also
//! sees an edit that keeps the modification time.

use std::collections::HashMap;
use std::fs::{self, Metadata};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::time::{SystemTime, UNIX_EPOCH};

use atomic_file::{AtomicFile, Durability};
use ring::digest::{SHA256, digest};

/// A file that has changed less than this many seconds ago may change again within the same tick of the clock.
const MIN_AGE: i64 = 2;

/// Identifies the state of a file, or of many.
pub(super) type Key = [u8; 32];
pub(super) type Hash = [u8; 32];

/// Tells the [`Key`] of files whose next change would show in it.
pub(super) struct Stamps {
    /// The directory's device, if its file system keeps change times well.
    device: Option<u64>,
    /// The newest change time that is trusted, in seconds.
    horizon: i64,
}

impl Stamps {
    /// Call it before the files are listed.
    pub fn new(source: &Path) -> Stamps {
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let device =
            if has_change_times(source) { fs::metadata(source).ok().map(|about| about.dev()) } else { None };
        Stamps { device, horizon: i64::try_from(now).unwrap_or_default() - MIN_AGE - 1 }
    }

    pub fn of(&self, file: &Metadata) -> Option<Key> {
        if self.device != Some(file.dev()) || file.ctime() > self.horizon {
            return None;
        }
        let fields =
            [file.ino(), file.size(), file.ctime().cast_unsigned(), file.ctime_nsec().cast_unsigned()];
        fields.map(u64::to_le_bytes).as_flattened().try_into().ok()
    }
}

/// FAT and shared folders have none, or take them from another clock.
#[cfg(target_os = "linux")]
fn has_change_times(path: &Path) -> bool {
    // ext4, XFS, Btrfs, ZFS, F2FS, tmpfs and overlayfs.
    const KINDS: [u32; 7] =
        [0xEF53, 0x5846_5342, 0x9123_683E, 0x2FC1_2FC1, 0xF2F5_2010, 0x0102_1994, 0x794C_7630];
    rustix::fs::statfs(path)
        .is_ok_and(|about| u32::try_from(about.f_type).is_ok_and(|kind| KINDS.contains(&kind)))
}

#[cfg(not(target_os = "linux"))]
fn has_change_times(path: &Path) -> bool {
    rustix::fs::statfs(path).is_ok_and(|about| {
        about.f_fstypename.iter().map(|letter| letter.cast_unsigned()).take(5).eq(*b"apfs\0")
    })
}

/// The hashes of one kind for one directory. Without a home directory, nothing is remembered.
pub(super) struct HashCache {
    file: Option<PathBuf>,
    stored: HashMap<Key, Hash>,
    /// The entries that this command has needed, each a key and its hash. Only they stay.
    used: Vec<u8>,
    has_grown: bool,
}

impl HashCache {
    pub fn open(name: &str) -> HashCache {
        let name = hex::encode(digest(&SHA256, name.as_bytes()));
        let file = std::env::home_dir().map(|home| home.join(".cache/tepui/hashes").join(name));

        let content = file.as_ref().and_then(|file| fs::read(file).ok()).unwrap_or_default();
        let (halves, _) = content.as_chunks::<32>();
        let stored = halves.as_chunks::<2>().0.iter().map(|[key, hash]| (*key, *hash)).collect();
        HashCache { file, stored, used: Vec::new(), has_grown: false }
    }

    pub fn find(&self, key: Key) -> Option<Hash> {
        self.stored.get(&key).copied()
    }

    /// The remembered hash, or else the computed one. Nothing is remembered without a key.
    pub fn get(
        &mut self,
        key: Option<Key>,
        compute: impl FnOnce() -> anyhow::Result<Hash>,
    ) -> anyhow::Result<Hash> {
        let Some(key) = key else { return compute() };
        let stored = self.find(key);
        self.has_grown |= stored.is_none();

        let hash = stored.map_or_else(compute, Ok)?;
        self.used.extend([key, hash].as_flattened());
        Ok(hash)
    }

    /// A failure only costs the next command time.
    pub fn save(self) {
        if let Some(file) = &self.file
            && self.has_grown
            && file.parent().is_some_and(|parent| fs::create_dir_all(parent).is_ok())
        {
            let _ = AtomicFile::new(file).durability(Durability::None).write(&self.used);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_edit_that_keeps_size_and_modification_time_changes_the_key() {
        let root = tempfile::tempdir().unwrap();
        let page = root.path().join("page");
        let key = |stamps: &Stamps| stamps.of(&fs::metadata(&page).unwrap());
        let write = |text: &str| {
            fs::write(&page, text).unwrap();
            fs::File::open(&page).unwrap().set_modified(UNIX_EPOCH).unwrap();
        };

        write("one");
        assert_eq!(key(&Stamps::new(root.path())), None, "it is too young");
        let later = Stamps { device: Some(fs::metadata(&page).unwrap().dev()), horizon: i64::MAX };
        let first = key(&later).unwrap();
        assert_eq!(key(&Stamps { device: None, ..later }), None);

        // The clock of change times ticks every few milliseconds.
        assert!((0..1_000_000).any(|_| {
            write("two");
            key(&later) != Some(first)
        }));
    }

    #[test]
    fn other_file_systems_are_not_trusted() {
        assert!(!has_change_times(Path::new("/proc")));
    }
}
