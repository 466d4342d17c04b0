//! Fetches the files of one task.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io;
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use background::spawn_blocking;
use images::{
    DownloadError, DownloadEvent, Downloader, Fence, UnpackError, UnpackLimits, host_files, open_dir_below,
    unpack_files, unpack_gzip,
};
use model::size::rounded_bytes;
use runtime::HostUser;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, openat, renameat, statvfs, unlinkat};
use rustix::io::Errno;
use tokio::sync::Mutex;
use wire::v1::command_info::Uri;

use super::super::sandbox::Sandbox;
use super::cache::{Cache, Key};
use super::item::{FileAction, Item, Source};
use super::local::{self, copy};
use super::log::Log;
use crate::config::Fetcher;

const DEFAULT_MODE: u32 = 0o644;
/// Mesos: executable by all users.
const EXECUTABLE_MODE: u32 = 0o755;

/// State shared by all fetches of an agent.
pub(super) struct Sources {
    pub(super) settings: Fetcher,
    pub(super) downloader: Downloader,
    pub(super) cache: Cache,
}

/// The destination of a fetch, and the restrictions of its task.
pub(super) struct Target {
    pub(super) sandbox: Sandbox,
    /// Directory of incomplete files.
    pub(super) staging: PathBuf,
    /// The task's user; none for the agent's own user.
    pub(super) user: Option<String>,
    /// Limits the addresses of downloads.
    pub(super) fence: Option<Fence>,
}

/// A fetch in progress. Dropping it cancels blocking work that still runs.
pub(super) struct Job(Arc<Work>);

impl Job {
    pub(super) fn new(sources: Arc<Sources>, target: Target, log: Log, quota: Option<u64>) -> Job {
        // `u64::MAX` stands for no quota.
        let quota = AtomicU64::new(quota.unwrap_or(u64::MAX));
        Job(Arc::new(Work { sources, target, log, quota, is_cancelled: false.into(), busy: Arc::default() }))
    }

    /// Fetches all files, one after the other. Mesos: duplicates are fetched once.
    pub(super) async fn fetch(&self, uris: &[Uri]) -> Result<(), String> {
        let work = &self.0;
        let outcome = self.fetch_each(uris).await;
        // Same messages as in Mesos, since users search for them.
        work.log.write(&match &outcome {
            Ok(()) => format!("Successfully fetched all URIs into '{}'", work.target.sandbox.path.display()),
            Err(why) => format!("Failed to fetch {why}"),
        });
        outcome
    }

    pub(super) async fn find_credentials(&self) -> Result<Option<String>, String> {
        self.blocking(|work| Ok(super::credentials::find(&work.target.sandbox.safe_path(), &work.log))).await
    }

    /// Parses all URIs, fetches them in order until one fails, and after success removes the staging directory.
    async fn fetch_each(&self, uris: &[Uri]) -> Result<(), String> {
        let settings = &self.0.sources.settings;
        let mut items = Vec::new();
        for uri in uris {
            let mut item = Item::read(uri, settings.frameworks_home.as_deref())?;
            item.cache &= settings.cache_size > 0;
            if !items.contains(&item) {
                items.push(item);
            }
        }
        for (number, item) in items.into_iter().enumerate() {
            let staged = self.0.target.staging.join(number.to_string());
            let shown = item.shown.clone();
            self.0.log.write(&format!("Fetching {shown}"));
            self.fetch_one(item, staged).await.map_err(|why| format!("'{shown}': {why}"))?;
        }
        let staging = self.0.target.staging.clone();
        self.blocking(move |_| images::remove_tree(&staging).map_err(|error| error.to_string())).await
    }

    /// Opens or downloads one file, and puts it into the sandbox. `staged` is its path in the staging directory.
    async fn fetch_one(&self, item: Item, staged: PathBuf) -> Result<(), String> {
        let file = match item.source.clone() {
            Source::File(path) => self.blocking(move |work| work.open(&path)).await?,
            Source::Url(url) if item.cache => self.fetch_cached(url, &staged).await?,
            Source::Url(url) => self.download(&url, &staged).await?,
        };
        self.blocking(move |work| work.deliver(&item, &file, &staged)).await
    }

    /// Takes a file from the agent's cache, or downloads it and adds it there.
    async fn fetch_cached(&self, url: String, staged: &Path) -> Result<File, String> {
        let cache = &self.0.sources.cache;
        let key = Key {
            user: self.0.target.user.clone().unwrap_or_default(),
            fence: self.0.target.fence.as_ref().map(|fence| fence.name().to_owned()),
            url: url.clone(),
        };
        let lock = cache.download_lock(&key);
        let _guard = lock.lock().await;
        if let Some(cached) = cache.get(&key) {
            self.0.log.write("It is in the agent's cache");
            // Reopened for an independent file offset: other tasks read the same file.
            return self.blocking(move |_| reopen(&cached)).await;
        }
        let file = self.download(&url, staged).await?;
        self.blocking(move |work| {
            if let Err(error) = work.sources.cache.add(key, &file, &|| work.is_cancelled()) {
                tracing::warn!("can't keep a fetched file for other tasks: {error}");
            }
            Ok(file)
        })
        .await
    }

    /// Downloads a URL to a new file at `staged`, within the task's fence and the free space. Returns the open file.
    async fn download(&self, url: &str, staged: &Path) -> Result<File, String> {
        let path = staged.to_owned();
        let prepared = self.blocking(move |work| {
            let file = OpenOptions::new().read(true).write(true).create_new(true).open(&path);
            let file = file.map_err(|error| format!("can't create a file for it: {error}"))?;
            let writer = file.try_clone().map_err(|error| error.to_string())?;
            Ok((file, writer, work.free_bytes()?))
        });
        let (file, writer, free_bytes) = prepared.await?;
        let on_event = |event: DownloadEvent<'_>| self.0.log.download_event(&event);
        // A task with a fence gets a downloader that connects only to the allowed addresses.
        let shared = &self.0.sources.downloader;
        let fenced = self.0.target.fence.clone().map(|fence| shared.within(fence));
        let size = fenced.as_ref().unwrap_or(shared).download(url, writer, free_bytes, &on_event).await;
        let size = size.map_err(|error| match error {
            DownloadError::TooLarge { limit } => self.0.too_large(limit),
            error => model::error_chain(&error),
        })?;
        self.0.log.write(&format!("Downloaded {}", rounded_bytes(size)));
        Ok(file)
    }

    /// Runs blocking work. If the caller is dropped, the work continues until it checks for cancellation.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Work) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let state = self.0.clone();
        let busy = self.0.busy.clone().lock_owned().await;
        let task = spawn_blocking(move || {
            let _busy = busy;
            work(&state)
        });
        task.await.unwrap_or_else(|error| Err(format!("the agent is shutting down: {error}")))
    }

    /// Cancels blocking work, and waits for it to stop.
    pub(super) async fn stop(&self) {
        self.0.is_cancelled.store(true, Ordering::Relaxed);
        drop(self.0.busy.lock().await);
    }
}

impl Drop for Job {
    fn drop(&mut self) {
        self.0.is_cancelled.store(true, Ordering::Relaxed);
    }
}

/// State of a fetch.
struct Work {
    sources: Arc<Sources>,
    target: Target,
    log: Log,
    /// Bytes left in the task's disk quota.
    quota: AtomicU64,
    is_cancelled: AtomicBool,
    /// Locked during blocking work.
    busy: Arc<Mutex<()>>,
}

impl Work {
    fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed)
    }

    /// Bytes that may still be written: limited by the disk and by the task's quota.
    fn free_bytes(&self) -> Result<u64, String> {
        let disk = statvfs(&self.target.staging)
            .map_err(|error| format!("can't read the free disk space: {error}"))?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize).min(self.quota.load(Ordering::Relaxed)))
    }

    /// Subtracts written bytes from the task's quota, unless it has none (`u64::MAX`).
    fn use_quota(&self, bytes: u64) {
        let left = self.quota.load(Ordering::Relaxed);
        if left != u64::MAX {
            self.quota.store(left.saturating_sub(bytes), Ordering::Relaxed);
        }
    }

    /// Opens a file of this host.
    fn open(&self, path: &Path) -> Result<File, String> {
        let settings = &self.sources.settings;
        let dirs: Vec<PathBuf> =
            settings.local_dirs.iter().chain(&settings.frameworks_home).cloned().collect();
        // A user that exists only in the image has the rights of `nobody` here.
        let user =
            self.target.user.as_deref().map(|user| HostUser::find(user).unwrap_or_else(HostUser::nobody));
        local::open(path, &dirs, user.as_ref())
    }

    /// Moves or copies a file into the sandbox, and unpacks it if requested. `staged` is its path in the staging
    /// directory, where it may be already.
    fn deliver(&self, item: &Item, file: &File, staged: &Path) -> Result<(), String> {
        let metadata = file.metadata().map_err(|error| error.to_string())?;
        let size = metadata.len();
        // Mesos copies files of the host with `cp`, which keeps the executable bit. Downloads have it only if the task requests
        // it.
        let is_executable =
            item.action == FileAction::MakeExecutable || metadata.permissions().mode() & 0o111 != 0;

        // Mesos: a cached archive is unpacked, but not copied into the sandbox.
        let is_cached_archive = item.cache && matches!(item.action, FileAction::Unpack | FileAction::Gunzip);
        if !is_cached_archive {
            if !staged.exists() {
                self.copy(file, size, staged)?;
            }
            let mode = if is_executable { EXECUTABLE_MODE } else { DEFAULT_MODE };
            self.move_to_sandbox(staged, &item.output, mode)?;
            self.use_quota(size);
        }

        match item.action {
            FileAction::Nothing | FileAction::MakeExecutable => {}
            FileAction::NoArchive => self.log.write("It is not unpacked: its name has no archive extension"),
            FileAction::Unpack => self.unpack(file, size)?,
            FileAction::Gunzip => self.gunzip(item, file, size, staged)?,
        }
        Ok(())
    }

    /// The limits for unpacking an archive of this size, capped by the free space.
    fn limits(&self, archive_size: u64) -> Result<UnpackLimits, String> {
        let defaults = UnpackLimits::of_archive(archive_size);
        Ok(UnpackLimits { bytes: defaults.bytes.min(self.free_bytes()?), ..defaults })
    }

    fn unpack(&self, file: &File, size: u64) -> Result<(), String> {
        let unpacked =
            unpack_files(file, &self.target.sandbox.safe_path(), self.limits(size)?, &|| self.is_cancelled());
        let unpacked = unpacked.map_err(|error| describe_error(&error))?;
        self.use_quota(unpacked.bytes);
        let size = rounded_bytes(unpacked.bytes);
        self.log.write(&format!("Unpacked {} files and directories, {size}", unpacked.entries));
        Ok(())
    }

    fn gunzip(&self, item: &Item, file: &File, size: u64, staged: &Path) -> Result<(), String> {
        let unpacked_path = staged.with_extension("unpacked");
        let mut output = File::create_new(&unpacked_path).map_err(|error| error.to_string())?;
        let unpacked_bytes =
            unpack_gzip(file, &mut output, self.limits(size)?.bytes, &|| self.is_cancelled());
        let unpacked_bytes = unpacked_bytes.map_err(|error| describe_error(&error))?;
        let name = item.unpacked_name();
        self.move_to_sandbox(&unpacked_path, &name, DEFAULT_MODE)?;
        self.use_quota(unpacked_bytes);
        self.log.write(&format!("Unpacked {}, {}", name.display(), rounded_bytes(unpacked_bytes)));
        Ok(())
    }

    fn copy(&self, from: &File, size: u64, into: &Path) -> Result<(), String> {
        let free_bytes = self.free_bytes()?;
        if size > free_bytes {
            return Err(self.too_large(free_bytes));
        }
        let copied = File::create_new(into).and_then(|into| copy(from, &into, &|| self.is_cancelled()));
        copied.map_err(|error| format!("can't copy it: {error}"))
    }

    /// The message for a file that exceeds `free_bytes`. It blames the quota if that is what set the limit.
    fn too_large(&self, free_bytes: u64) -> String {
        let is_quota = self.quota.load(Ordering::Relaxed) == free_bytes;
        let limiter = if is_quota { "the task's disk quota" } else { "the agent's disk" };
        format!("it is larger than the {} that {limiter} has left", rounded_bytes(free_bytes))
    }

    /// Moves a complete file into the sandbox.
    fn move_to_sandbox(&self, staged: &Path, output: &Path, mode: u32) -> Result<(), String> {
        let directory = output.parent().unwrap_or(Path::new(""));
        let directory = open_dir_below(&self.target.sandbox.safe_path(), directory)
            .map_err(|error| describe_error(&error))?;
        let name = output.file_name().unwrap_or_default();
        let place = || -> io::Result<()> {
            fs::set_permissions(staged, Permissions::from_mode(mode))?;
            match renameat(CWD, staged, &directory, name) {
                // Sandbox and staging directory are on different disks.
                Err(Errno::XDEV) => {
                    let into = create(&directory, name)?;
                    copy(&File::open(staged)?, &into, &|| self.is_cancelled())?;
                    into.set_permissions(Permissions::from_mode(mode))
                }
                other => Ok(other?),
            }
        };
        place().map_err(|error| format!("can't put it at {} in the sandbox: {error}", output.display()))
    }
}

/// Creates a file, and replaces an existing one. That may be a pipe or a link from an archive: to open it could block
/// forever or lead outside of the sandbox.
fn create(directory: &OwnedFd, name: &OsStr) -> io::Result<File> {
    match unlinkat(directory, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => {}
        Err(errno) => return Err(errno.into()),
    }
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    Ok(openat(directory, name, flags, Mode::RUSR | Mode::WUSR)?.into())
}

/// Opens the same file with an independent offset.
fn reopen(file: &File) -> Result<File, String> {
    let opened = host_files::open_regular(file).map_err(|error| error.to_string())?;
    opened.map(|(file, _)| file).ok_or_else(|| "it is no longer a regular file".to_owned())
}

/// Rewords errors of the unpacker, whose messages are about image layers.
fn describe_error(error: &UnpackError) -> String {
    match error {
        UnpackError::Malformed(why) => format!("it is not a valid archive: {why}"),
        UnpackError::Refused { path, reason } => format!("{path:?} is refused: {reason}"),
        UnpackError::TooMuch { what, limit } => format!("it holds more than {limit} {what}"),
        UnpackError::Read(source) => format!("it can't be unpacked: {source}"),
        UnpackError::Write { operation, path, source, .. } => format!("can't {operation} {path:?}: {source}"),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;

    use rustix::fs::{FileType, mknodat};

    use super::*;

    #[test]
    fn fetched_file_replaces_an_extracted_entry() {
        let dir = tempfile::tempdir().unwrap();
        let path = |name: &str| dir.path().join(name);
        fs::write(path("kept"), "kept").unwrap();
        symlink("kept", path("link")).unwrap();
        mknodat(CWD, path("pipe"), FileType::Fifo, Mode::RWXU, 0).unwrap();
        let directory = OwnedFd::from(File::open(dir.path()).unwrap());
        for name in ["new", "link", "pipe"] {
            let into = create(&directory, OsStr::new(name)).unwrap();
            copy(&File::open(path("kept")).unwrap(), &into, &|| false).unwrap();
            assert!(fs::symlink_metadata(path(name)).unwrap().is_file(), "{name}");
            assert_eq!(fs::read_to_string(path(name)).unwrap(), "kept", "{name}");
        }
    }
}
