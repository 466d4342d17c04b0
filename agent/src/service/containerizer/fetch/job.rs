//! Fetches the files of one task.

use std::ffi::OsStr;
use std::fs::{self, File, OpenOptions, Permissions};
use std::io::{self, Read, Seek};
use std::os::fd::OwnedFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};

use images::{
    DownloadError, DownloadEvent, Fence, UnpackError, UnpackLimits, host_files, open_dir_below, unpack_files,
    unpack_gzip,
};
use runtime::HostUser;
use rustix::fs::{AtFlags, CWD, Mode, OFlags, openat, renameat, statvfs, unlinkat};
use rustix::io::Errno;
use tokio::sync::Mutex;
use tokio::task::spawn_blocking;
use wire::v1::command_info::Uri;

use super::super::image::make_private;
use super::super::steps::Start;
use super::super::{Shared, failed, invalid, process};
use super::FileFetcher;
use super::cache::Key;
use super::item::{FileAction, Item, Source};
use super::local;
use super::log::{Log, megabytes};
use crate::logic::{LaunchFailure, disk_quota};

/// Bytes that are copied between two checks for cancellation.
const COPY_CHUNK: u64 = 64 << 20;
const DEFAULT_MODE: u32 = 0o644;
/// Mesos: executable by all users.
const EXECUTABLE_MODE: u32 = 0o755;

/// A fetch in progress. Dropping it cancels blocking work that still runs.
pub(super) struct Job(Arc<Work>);

impl Job {
    /// Creates the staging directory and the log.
    pub(super) async fn prepare(start: &Start) -> Result<Job, LaunchFailure> {
        let shared = start.containerizer.0.clone();
        let image = start.image.as_ref().map(|(config, _)| config);
        let user = process::first_user(&shared.config, &start.launch, image).map_err(invalid)?;
        let quota = disk_quota(&start.launch.resources).filter(|_| shared.fetcher.enforces_quota);
        let (staging, sandbox) = (shared.paths.fetch(start.container()), start.sandbox.clone());
        let (directory, output) = (staging.clone(), sandbox.clone());
        let log =
            start.containerizer.blocking(move |_| make_private(&directory).and_then(|()| Log::open(&output)));
        let log = log.await?.map_err(|error| failed(format!("Can't prepare the fetch of files: {error}")))?;
        let (is_cancelled, busy) = (AtomicBool::new(false), Arc::default());
        let quota = AtomicU64::new(quota.unwrap_or(u64::MAX));
        let fence = super::super::fence::of(start).await?;
        Ok(Job(Arc::new(Work { fence, shared, sandbox, staging, user, log, quota, is_cancelled, busy })))
    }

    /// Fetches all files, one after the other. Mesos: duplicates are fetched once.
    pub(super) async fn fetch(&self, uris: &[Uri]) -> Result<(), String> {
        let work = &self.0;
        let done = self.fetch_each(uris).await;
        // Same messages as in Mesos, since users search for them.
        work.log.write(&match &done {
            Ok(()) => format!("Successfully fetched all URIs into '{}'", work.sandbox.display()),
            Err(why) => format!("Failed to fetch {why}"),
        });
        done
    }

    async fn fetch_each(&self, uris: &[Uri]) -> Result<(), String> {
        let settings = &self.0.fetcher().settings;
        let mut items = Vec::new();
        for uri in uris {
            let mut item = Item::read(uri, settings.frameworks_home.as_deref())?;
            item.cache &= settings.cache_size > 0;
            if !items.contains(&item) {
                items.push(item);
            }
        }
        for (number, item) in items.into_iter().enumerate() {
            let (staged, shown) = (self.0.staging.join(number.to_string()), item.shown.clone());
            self.0.log.write(&format!("Fetching {shown}"));
            self.fetch_one(item, staged).await.map_err(|why| format!("'{shown}': {why}"))?;
        }
        let staging = self.0.staging.clone();
        self.blocking(move |_| images::remove_tree(&staging).map_err(|error| error.to_string())).await
    }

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
        let cache = &self.0.fetcher().cache;
        let key = Key {
            user: self.0.user.clone().unwrap_or_default(),
            fence: self.0.fence.as_ref().map(|fence| fence.name().to_owned()),
            url: url.clone(),
        };
        let lock = cache.download_lock(&key);
        let _guard = lock.lock().await;
        if let Some(cached) = cache.get(&key) {
            self.0.log.write("It is in the agent's cache");
            // Reopened for a file position of its own: other tasks read the same file.
            return self.blocking(move |_| reopen(&cached)).await;
        }
        let file = self.download(&url, staged).await?;
        self.blocking(move |work| {
            if let Err(error) = work.fetcher().cache.add(key, &file, &|| work.is_cancelled()) {
                tracing::warn!("can't keep a fetched file for other tasks: {error}");
            }
            Ok(file)
        })
        .await
    }

    async fn download(&self, url: &str, staged: &Path) -> Result<File, String> {
        let path = staged.to_owned();
        let prepared = self.blocking(move |work| {
            let file = OpenOptions::new().read(true).write(true).create_new(true).open(&path);
            let file = file.map_err(|error| format!("can't make a file for it: {error}"))?;
            let into = file.try_clone().map_err(|error| error.to_string())?;
            Ok((file, into, work.free_bytes()?))
        });
        let (file, into, free_bytes) = prepared.await?;
        let on_event = |event: DownloadEvent<'_>| self.0.log.download_event(&event);
        let shared = &self.0.fetcher().downloader;
        let fenced = self.0.fence.clone().map(|fence| shared.within(fence));
        let size = fenced.as_ref().unwrap_or(shared).download(url, into, free_bytes, &on_event).await;
        let size = size.map_err(|error| match error {
            DownloadError::TooLarge { limit } => self.0.too_large(limit),
            other => model::error_chain(&other),
        })?;
        self.0.log.write(&format!("Downloaded {}", megabytes(size)));
        Ok(file)
    }

    /// Runs blocking work. If the caller is dropped, it goes on until it checks for cancellation.
    async fn blocking<T: Send + 'static>(
        &self,
        work: impl FnOnce(&Work) -> Result<T, String> + Send + 'static,
    ) -> Result<T, String> {
        let (own, busy) = (self.0.clone(), self.0.busy.clone().lock_owned().await);
        let done = spawn_blocking(move || {
            let _busy = busy;
            work(&own)
        });
        done.await.unwrap_or_else(|error| Err(format!("the agent is ending: {error}")))
    }

    /// Cancels blocking work, and waits for its end.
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
    shared: Arc<Shared>,
    sandbox: PathBuf,
    /// Directory of incomplete files.
    staging: PathBuf,
    /// The task's user; none for the agent's own user.
    user: Option<String>,
    /// Limits the addresses of downloads.
    fence: Option<Fence>,
    log: Log,
    /// Bytes left in the task's disk quota.
    quota: AtomicU64,
    is_cancelled: AtomicBool,
    /// Locked during blocking work.
    busy: Arc<Mutex<()>>,
}

impl Work {
    fn fetcher(&self) -> &FileFetcher {
        &self.shared.fetcher
    }

    fn is_cancelled(&self) -> bool {
        self.is_cancelled.load(Ordering::Relaxed)
    }

    /// Bytes that may still be written: limited by the disk and by the task's quota.
    fn free_bytes(&self) -> Result<u64, String> {
        let disk = statvfs(&self.staging).map_err(|error| format!("can't look at the disk: {error}"))?;
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize).min(self.quota.load(Ordering::Relaxed)))
    }

    fn use_quota(&self, bytes: u64) {
        let left = self.quota.load(Ordering::Relaxed);
        if left != u64::MAX {
            self.quota.store(left.saturating_sub(bytes), Ordering::Relaxed);
        }
    }

    /// Opens a file of this host.
    fn open(&self, path: &Path) -> Result<File, String> {
        let settings = &self.fetcher().settings;
        let dirs: Vec<PathBuf> =
            settings.local_dirs.iter().chain(&settings.frameworks_home).cloned().collect();
        // A user that exists only in the image has the rights of `nobody` here.
        let user = self.user.as_deref().map(|user| HostUser::find(user).unwrap_or_else(HostUser::nobody));
        local::open(path, &dirs, user.as_ref())
    }

    /// Moves or copies a file into the sandbox, and unpacks it if requested. `staged` is its path in the staging
    /// directory, where it may be already.
    fn deliver(&self, item: &Item, file: &File, staged: &Path) -> Result<(), String> {
        let found = file.metadata().map_err(|error| error.to_string())?;
        let size = found.len();
        // Mesos copies files of the host with `cp`, which keeps this bit. Downloads have it only if the task requests
        // it.
        let is_executable =
            item.action == FileAction::MakeExecutable || found.permissions().mode() & 0o111 != 0;
        // Mesos: a cached archive is unpacked, but not copied into the sandbox.
        if !(item.cache && matches!(item.action, FileAction::Unpack | FileAction::Gunzip)) {
            if !staged.exists() {
                self.copy(file, size, staged)?;
            }
            let mode = if is_executable { EXECUTABLE_MODE } else { DEFAULT_MODE };
            self.move_to_sandbox(staged, &item.output, mode)?;
            self.use_quota(size);
        }
        match item.action {
            FileAction::Nothing | FileAction::MakeExecutable => {}
            FileAction::NoArchive => self.log.write("It is not unpacked: its name is not that of an archive"),
            FileAction::Unpack => self.unpack(file, size)?,
            FileAction::Gunzip => self.gunzip(item, file, size, staged)?,
        }
        Ok(())
    }

    fn limits(&self, size: u64) -> Result<UnpackLimits, String> {
        let usual = UnpackLimits::of_archive(size);
        Ok(UnpackLimits { bytes: usual.bytes.min(self.free_bytes()?), ..usual })
    }

    fn unpack(&self, file: &File, size: u64) -> Result<(), String> {
        let done = unpack_files(file, &self.sandbox, self.limits(size)?, &|| self.is_cancelled());
        let done = done.map_err(|error| describe_error(&error))?;
        self.use_quota(done.bytes);
        self.log.write(&format!(
            "Unpacked {} files and directories, {}",
            done.entries,
            megabytes(done.bytes)
        ));
        Ok(())
    }

    fn gunzip(&self, item: &Item, file: &File, size: u64, staged: &Path) -> Result<(), String> {
        let unpacked = staged.with_extension("unpacked");
        let mut into = File::create_new(&unpacked).map_err(|error| error.to_string())?;
        let done = unpack_gzip(file, &mut into, self.limits(size)?.bytes, &|| self.is_cancelled());
        let done = done.map_err(|error| describe_error(&error))?;
        let name = item.unpacked_name();
        self.move_to_sandbox(&unpacked, &name, DEFAULT_MODE)?;
        self.use_quota(done);
        self.log.write(&format!("Unpacked {}, {}", name.display(), megabytes(done)));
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

    fn too_large(&self, free_bytes: u64) -> String {
        let whose = match self.quota.load(Ordering::Relaxed) == free_bytes {
            true => "the task's disk quota",
            false => "the agent's disk",
        };
        format!("it is larger than the {} that {whose} has left", megabytes(free_bytes))
    }

    /// Moves a complete file into the sandbox.
    fn move_to_sandbox(&self, staged: &Path, output: &Path, mode: u32) -> Result<(), String> {
        let directory = output.parent().unwrap_or(Path::new(""));
        let directory = open_dir_below(&self.sandbox, directory).map_err(|error| describe_error(&error))?;
        let name = output.file_name().unwrap_or_default();
        let placed = || -> io::Result<()> {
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
        placed().map_err(|error| format!("can't put it at {} in the sandbox: {error}", output.display()))
    }
}

/// Creates a file, and replaces an existing one. That may be a pipe or a link from an archive: to open it could block
/// for ever or lead outside of the sandbox.
fn create(directory: &OwnedFd, name: &OsStr) -> io::Result<File> {
    match unlinkat(directory, name, AtFlags::empty()) {
        Ok(()) | Err(Errno::NOENT) => {}
        Err(errno) => return Err(errno.into()),
    }
    let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
    Ok(openat(directory, name, flags, Mode::RUSR | Mode::WUSR)?.into())
}

/// Copies a whole file.
pub(super) fn copy(mut from: &File, mut into: &File, is_cancelled: &dyn Fn() -> bool) -> io::Result<()> {
    from.rewind()?;
    while io::copy(&mut from.take(COPY_CHUNK), &mut into)? > 0 {
        if is_cancelled() {
            return Err(io::Error::other("it was cancelled"));
        }
    }
    Ok(())
}

/// Opens the same file with a file position of its own.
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
    fn a_file_takes_the_place_of_what_an_archive_left_there() {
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
