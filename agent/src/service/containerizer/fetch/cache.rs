//! The fetcher's cache: files that tasks request with `cache`.
//!
//! Mesos: keyed by user and URI; the least recently used file is evicted first, and nothing is left when the agent
//! stops. To ensure that, and to protect them from other users, files are unlinked, and the agent keeps them open.

use std::collections::BTreeMap;
use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, Weak};

use locking::lock;
use tokio::sync::Mutex as AsyncMutex;

use super::super::dirs::create_private;
use super::local::copy;
use crate::service::random::random;

/// Each file needs a descriptor.
const MAX_FILES: usize = 256;

#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key {
    pub(super) user: String,
    /// A task must not get what another one has fetched from behind its fence.
    pub(super) fence: Option<String>,
    pub(super) url: String,
}

pub(crate) struct Cache {
    dir: PathBuf,
    max_bytes: u64,
    content: Mutex<Content>,
}

impl Cache {
    pub(super) fn new(dir: PathBuf, max_bytes: u64) -> Cache {
        Cache { dir, max_bytes, content: Mutex::default() }
    }

    /// Size limit and current size in bytes.
    pub(crate) fn sizes(&self) -> (u64, u64) {
        (self.max_bytes, lock(&self.content).used)
    }

    /// A lock for the download of a file, so that other tasks with the same file wait for it.
    pub(super) fn download_lock(&self, key: &Key) -> Arc<AsyncMutex<()>> {
        let mut content = lock(&self.content);
        content.download_locks.retain(|_, lock| lock.strong_count() > 0);
        if let Some(existing) = content.download_locks.get(key).and_then(Weak::upgrade) {
            return existing;
        }
        let new_lock = Arc::default();
        content.download_locks.insert(key.clone(), Arc::downgrade(&new_lock));
        new_lock
    }

    /// A cached file. It is not evicted as long as this is held.
    pub(super) fn get(&self, key: &Key) -> Option<Arc<File>> {
        lock(&self.content).get(key)
    }

    /// Adds a copy of a file if there is space. Blocks.
    pub(super) fn add(&self, key: Key, file: &File, is_cancelled: &dyn Fn() -> bool) -> io::Result<()> {
        let bytes = file.metadata()?.len();
        if !lock(&self.content).reserve(bytes, self.max_bytes) {
            return Ok(());
        }
        let entry =
            self.create_unlinked().and_then(|cached| copy(file, &cached, is_cancelled).map(|()| cached));
        let mut content = lock(&self.content);
        match entry {
            Ok(cached) => {
                content.add(key, cached, bytes);
                Ok(())
            }
            Err(error) => {
                // Give back the reserved space.
                content.used -= bytes;
                Err(error)
            }
        }
    }

    fn create_unlinked(&self) -> io::Result<File> {
        create_private(&self.dir)?;
        let path = self.dir.join(format!("cached-{:016x}", u64::from_le_bytes(random())));
        let file = OpenOptions::new().read(true).write(true).create_new(true).mode(0o600).open(&path)?;
        fs::remove_file(&path).map(|()| file)
    }
}

#[derive(Default)]
struct Content {
    files: BTreeMap<Key, CachedFile>,
    download_locks: BTreeMap<Key, Weak<AsyncMutex<()>>>,
    /// Size of all files, and of those that are being copied.
    used: u64,
    /// Counts uses, to find the least recently used file.
    uses: u64,
}

struct CachedFile {
    file: Arc<File>,
    bytes: u64,
    last_use: u64,
}

impl Content {
    fn get(&mut self, key: &Key) -> Option<Arc<File>> {
        let entry = self.files.get_mut(key)?;
        self.uses += 1;
        entry.last_use = self.uses;
        Some(entry.file.clone())
    }

    fn add(&mut self, key: Key, file: File, bytes: u64) {
        self.uses += 1;
        let entry = CachedFile { file: Arc::new(file), bytes, last_use: self.uses };
        if let Some(older) = self.files.insert(key, entry) {
            self.used -= older.bytes;
        }
    }

    /// Reserves space for a file, evicting the least recently used idle ones. Returns false if there is still no room.
    fn reserve(&mut self, bytes: u64, max_bytes: u64) -> bool {
        if bytes > max_bytes {
            return false;
        }
        while self.used > max_bytes - bytes || self.files.len() >= MAX_FILES {
            // A file is idle if only the cache holds it.
            let idle = self.files.iter().filter(|(_, entry)| Arc::strong_count(&entry.file) == 1);
            let oldest = idle.min_by_key(|(_, entry)| entry.last_use).map(|(key, _)| key.clone());
            let Some(evicted) = oldest.and_then(|key| self.files.remove(&key)) else { return false };
            self.used -= evicted.bytes;
        }
        self.used += bytes;
        true
    }
}

#[cfg(test)]
mod tests {
    use std::io::{Read, Seek, Write};

    use super::*;

    fn key(name: &str) -> Key {
        Key { user: "me".to_owned(), fence: None, url: name.to_owned() }
    }

    fn of(bytes: &[u8]) -> File {
        let mut file = tempfile::tempfile().unwrap();
        file.write_all(bytes).unwrap();
        file
    }

    #[test]
    fn least_used_cache_entry_is_evicted() {
        let place = tempfile::tempdir().unwrap();
        let cache = Cache::new(place.path().join("cache"), 10);
        let keep = |name: &str, bytes: &[u8]| cache.add(key(name), &of(bytes), &|| false).unwrap();
        for name in ["a", "b"] {
            keep(name, b"four");
        }
        let read = |mut file: &File| {
            let mut text = String::new();
            file.rewind().unwrap();
            file.read_to_string(&mut text).unwrap();
            text
        };
        assert_eq!(read(&cache.get(&key("a")).unwrap()), "four");
        assert_eq!(cache.sizes(), (10, 8));
        // Other users don't get it, and it has no name in the directory.
        assert!(cache.get(&Key { user: "you".to_owned(), ..key("a") }).is_none());
        assert_eq!(fs::read_dir(place.path().join("cache")).unwrap().count(), 0);
        keep("c", b"four");
        assert!(cache.get(&key("b")).is_none() && cache.get(&key("a")).is_some());
        // Files in use are not evicted, so there is no space.
        let held = [cache.get(&key("a")), cache.get(&key("c"))];
        keep("d", b"four");
        assert!(cache.get(&key("d")).is_none());
        drop(held);
        keep("e", b"more than ten");
        assert_eq!(cache.sizes(), (10, 8));
        keep("f", b"just ten!!");
        assert_eq!(cache.sizes(), (10, 10));
    }

    #[test]
    fn concurrent_fetches_of_one_uri_wait_for_the_first() {
        let cache = Cache::new(PathBuf::from("/none"), 10);
        let first = cache.download_lock(&key("a"));
        let held = first.try_lock().unwrap();
        assert!(cache.download_lock(&key("a")).try_lock().is_err());
        assert!(cache.download_lock(&key("b")).try_lock().is_ok());
        drop(held);
        assert!(cache.download_lock(&key("a")).try_lock().is_ok());
    }
}
