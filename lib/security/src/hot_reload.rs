//! Reloads values when their files change. The files are checked every few seconds and on SIGHUP. A file with errors
//! changes nothing.

use std::error::Error;
use std::fmt;
use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock};
use std::time::Duration;

use model::error_chain;
use tokio::signal::unix::{SignalKind, signal};

/// Interval of checks.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);

/// Metadata of the files, by which a replaced file is recognised without reading it.
type FileVersions = Vec<Option<(u64, u64, u64, i64, i64)>>;

type BoxedFn<T> = Box<dyn Fn() -> T + Send + Sync>;

/// A value that is reloaded when its files change.
pub struct HotReload<T> {
    /// Name of the value for the log, in the plural.
    what: &'static str,
    files: BoxedFn<Vec<PathBuf>>,
    read: BoxedFn<Result<T, String>>,
    now: RwLock<T>,
    versions: Mutex<FileVersions>,
    reloads: AtomicU64,
}

impl<T: Clone + Send + Sync + 'static> HotReload<T> {
    /// Loads the value for the first time. `what` names it in the log, `files` lists the files to watch, and `read` loads it.
    pub fn load<E: Error>(
        what: &'static str,
        files: impl Fn() -> Vec<PathBuf> + Send + Sync + 'static,
        read: impl Fn() -> Result<T, E> + Send + Sync + 'static,
    ) -> Result<HotReload<T>, E> {
        // The metadata is read before the content, so that a change in between is loaded at the next check.
        let versions = Mutex::new(versions_of(files()));
        let now = RwLock::new(read()?);
        let read = Box::new(move || read().map_err(|error| error_chain(&error)));
        Ok(HotReload { what, files: Box::new(files), read, now, versions, reloads: AtomicU64::new(0) })
    }

    /// Loads a value from a single file.
    pub(crate) fn of_file<E: Error>(
        what: &'static str,
        path: PathBuf,
        read: impl Fn(&Path) -> Result<T, E> + Send + Sync + 'static,
    ) -> Result<HotReload<T>, E> {
        let file = path.clone();
        HotReload::load(what, move || vec![file.clone()], move || read(&path))
    }

    /// A value without files, which never changes.
    pub(crate) fn fixed(value: T) -> HotReload<T> {
        let now = RwLock::new(value.clone());
        let read = move || Ok(value.clone());
        HotReload {
            what: "fixed values",
            files: Box::new(Vec::new),
            read: Box::new(read),
            now,
            versions: Mutex::default(),
            reloads: AtomicU64::new(0),
        }
    }

    /// The current value.
    pub fn now(&self) -> T {
        self.now.read().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The value after a check of its files, for two sides that must switch at the same moment.
    pub(crate) fn latest(&self) -> T {
        self.reload(false);
        self.now()
    }

    /// How often the value was replaced.
    pub(crate) fn reloads(&self) -> u64 {
        self.reloads.load(Ordering::Acquire)
    }

    /// Reloads the files if they have changed, or in any case if `force` is set.
    fn reload(&self, force: bool) {
        // The lock is held until the value is replaced, so that no other caller returns with the old one.
        let mut loaded_versions = self.versions.lock().unwrap_or_else(PoisonError::into_inner);
        let versions = versions_of((self.files)());
        if *loaded_versions == versions && !force {
            return;
        }
        *loaded_versions = versions;
        match (self.read)() {
            Ok(new) => {
                *self.now.write().unwrap_or_else(PoisonError::into_inner) = new;
                self.reloads.fetch_add(1, Ordering::Release);
                tracing::info!("{} were reloaded", self.what);
            }
            Err(error) => {
                tracing::error!(error, "can't load the new {}; the old ones stay in use", self.what);
            }
        }
    }

    /// Reloads changed files; never returns.
    pub async fn watch_files(self: Arc<Self>) {
        let mut hangup = signal(SignalKind::hangup()).ok();
        loop {
            let force = tokio::select! {
                () = tokio::time::sleep(CHECK_INTERVAL) => false,
                Some(()) = async { hangup.as_mut()?.recv().await } => true,
            };
            let this = self.clone();
            // If the reload panics, the old value stays in use.
            let _ = background::spawn_blocking(move || this.reload(force)).await;
        }
    }
}

/// Awaits an optional future, such as watching files that a flag may name.
pub async fn await_optional(work: Option<impl Future<Output = ()>>) {
    if let Some(work) = work {
        work.await;
    }
}

impl<T> fmt::Debug for HotReload<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "HotReload({})", self.what)
    }
}

/// The current metadata of files.
fn versions_of(files: Vec<PathBuf>) -> FileVersions {
    let version = |path: PathBuf| {
        let metadata = fs::metadata(path).ok()?;
        Some((metadata.dev(), metadata.ino(), metadata.len(), metadata.mtime(), metadata.mtime_nsec()))
    };
    files.into_iter().map(version).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::file::BadFile;

    #[test]
    fn invalid_file_keeps_the_previous_value() {
        let dir = tempfile::tempdir().unwrap();
        let file = dir.path().join("cert");
        let read = |path: &Path| match fs::read_to_string(path) {
            Ok(text) if text.starts_with("good") => Ok(text),
            Ok(_) => Err(BadFile::content("flag", path, "bad")),
            Err(source) => Err(BadFile::unread("flag", path, source)),
        };
        let load = || HotReload::of_file("files", file.clone(), read);
        assert!(load().is_err());
        fs::write(&file, "good 1").unwrap();
        let hot_reload = load().unwrap();
        // Tools that renew certificates replace the file by another one, which may even have the same length.
        let replace = |text: &str| {
            fs::write(dir.path().join("new"), text).unwrap();
            fs::rename(dir.path().join("new"), &file).unwrap();
            hot_reload.reload(false);
            hot_reload.now()
        };
        assert_eq!(replace("good 2"), "good 2");
        assert_eq!(replace("bad"), "good 2");
        fs::remove_file(&file).unwrap();
        hot_reload.reload(true);
        assert_eq!(hot_reload.now(), "good 2");
        assert_eq!(replace("good 3"), "good 3");
    }
}
