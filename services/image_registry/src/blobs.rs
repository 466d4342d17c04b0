//! The blobs on a server's disk. Each path has its own directory, so a digest gives no access to another path's content.
//! A file's modification time is that of the last push that needed it. All functions block.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, DirBuilder, File, Metadata};
use std::io::{self, Read as _, Seek as _, SeekFrom, Write as _};
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use axum::body::{Body, Bytes};
use futures_util::stream;
use images::{Algorithm, Digest, Hasher};
use locking::lock;
use model::cluster_images::Repository;
use tempfile::NamedTempFile;

use crate::buffer::FOR_READS;
use crate::error::{Error, Result};
use crate::micros;

pub(crate) const PARTIAL_PREFIX: &str = "partial-";
const READ_BYTES: u64 = 256 << 10;
/// What the smallest file counts for, which bounds the number of files.
pub(crate) const MIN_FILE_BYTES: u64 = 16 << 10;
/// The room that is left for the cluster's state; a quarter of a small disk.
const MIN_FREE_BYTES: u64 = 2 << 30;
/// How long a push may take from one of its blobs to its manifest, before the blob can make room for others.
const PUSH_TIMEOUT: Duration = Duration::from_secs(6 * 3600);

pub(crate) struct Blobs {
    root: PathBuf,
    /// Held while a file is renewed, or deleted for its age.
    ages: Mutex<()>,
    /// The files that a push has uploaded or found, until its image is listed.
    awaited: Mutex<BTreeMap<PathBuf, Instant>>,
    /// Whether a blob was refused for lack of disk space.
    has_refused: AtomicBool,
}

/// The disk, in bytes.
#[derive(Clone, Copy)]
pub(crate) struct Space {
    pub free: u64,
    /// What must stay free.
    pub reserve: u64,
}

impl Space {
    /// The bytes that must be freed before so many can be written.
    pub fn shortage(self, bytes: u64) -> u64 {
        self.reserve.saturating_add(bytes).saturating_sub(self.free)
    }
}

/// What decides whether a blob without an image is deleted.
#[derive(Clone, Copy)]
pub(crate) struct BlobState {
    pub modified: i64,
    pub is_awaited: bool,
}

/// A blob that is being written. Dropping it deletes its file.
pub(crate) struct Partial {
    pub repository: Repository,
    file: NamedTempFile,
    hasher: Hasher,
}

impl Partial {
    pub fn id(&self) -> String {
        self.file.path().file_name().unwrap_or_default().to_string_lossy().into_owned()
    }

    pub fn size(&self) -> u64 {
        self.hasher.bytes()
    }

    /// Makes the next bytes count for the quota before they are written.
    pub fn reserve(&self, bytes: u64) -> io::Result<()> {
        self.file.as_file().set_len(self.size() + bytes)
    }

    pub fn write(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.hasher.update(bytes);
        self.file.write_all(bytes)?;
        // Gigabytes of dirty pages would stall the syncs of the cluster's stores.
        self.file.as_file().sync_data()
    }
}

pub(crate) fn create_private(dir: &Path) -> io::Result<()> {
    DirBuilder::new().recursive(true).mode(0o700).create(dir)
}

fn is_partial(file: &Path) -> bool {
    file.file_name().unwrap_or_default().to_string_lossy().starts_with(PARTIAL_PREFIX)
}

/// A file's modification time in microseconds since 1970; `i64::MAX`, which never expires, if it is unknown.
pub(crate) fn modified(metadata: &Metadata) -> i64 {
    metadata.modified().map_or(i64::MAX, micros)
}

impl Blobs {
    /// Opens the directory, and deletes the partial files of interrupted uploads.
    pub fn open(root: PathBuf) -> io::Result<Blobs> {
        let blobs =
            Blobs { root, ages: Mutex::default(), awaited: Mutex::default(), has_refused: false.into() };
        blobs.files(None)?.into_iter().filter(|file| is_partial(file)).try_for_each(fs::remove_file)?;
        Ok(blobs)
    }

    /// The directory of a repository's blobs. It is named after the repository's path, with `+` for each slash.
    fn directory(&self, repository: &Repository) -> PathBuf {
        self.root.join(repository.directory().replace('/', "+"))
    }

    pub fn path(&self, repository: &Repository, digest: &Digest) -> PathBuf {
        self.directory(repository).join(digest.hex())
    }

    /// The files of one top-level path, or all.
    fn files(&self, top_level: Option<&str>) -> io::Result<Vec<PathBuf>> {
        let mut files = Vec::new();
        if !self.root.exists() {
            return Ok(files);
        }
        for directory in fs::read_dir(&self.root)? {
            let directory = directory?;
            let name = directory.file_name().to_string_lossy().into_owned();
            // A directory's name is its path with `+` for slashes, so the part after the first `+` is the top level.
            if name.starts_with('+')
                && top_level.is_none_or(|path| name.split('+').nth(1) == path.strip_prefix('/'))
            {
                files.extend(fs::read_dir(directory.path())?.flatten().map(|file| file.path()));
            }
        }
        Ok(files)
    }

    /// The bytes that a top-level path uses, in the files whose modification time `counts` accepts.
    pub fn used(&self, top_level: &str, counts: impl Fn(i64) -> bool) -> io::Result<u64> {
        let files = self.files(Some(top_level))?.into_iter().filter_map(|file| file.metadata().ok());
        Ok(files.filter(|file| counts(modified(file))).map(|file| file.len().max(MIN_FILE_BYTES)).sum())
    }

    pub fn space(&self) -> io::Result<Space> {
        create_private(&self.root)?;
        let disk = rustix::fs::statvfs(&self.root)?;
        Ok(Space {
            free: disk.f_bavail.saturating_mul(disk.f_frsize),
            reserve: (disk.f_blocks.saturating_mul(disk.f_frsize) / 4).min(MIN_FREE_BYTES),
        })
    }

    /// Fails if writing `bytes` would use up the disk's reserve, or the disk is full already. A refusal is remembered.
    pub fn require_room(&self, bytes: u64) -> Result<()> {
        if self.space()?.shortage(bytes) > 0 || serving::full_disk::is_full() {
            self.has_refused.store(true, Ordering::Relaxed);
            return Err(Error::DiskLow);
        }
        Ok(())
    }

    pub fn has_refused(&self) -> bool {
        self.has_refused.load(Ordering::Relaxed)
    }

    /// Creates the temporary file for a new blob.
    pub fn begin(&self, repository: Repository) -> io::Result<Partial> {
        let directory = self.directory(&repository);
        if !directory.exists() {
            create_private(&directory)?;
            // The first push also creates the directories above.
            self.root.ancestors().take(4).try_for_each(|ancestor| File::open(ancestor)?.sync_all())?;
        }
        let file = tempfile::Builder::new().prefix(PARTIAL_PREFIX).rand_bytes(24).tempfile_in(directory)?;
        Ok(Partial { repository, file, hasher: Hasher::new(Algorithm::Sha256) })
    }

    /// Verifies a blob, and stores it durably with the time of its push.
    pub fn finish(&self, partial: Partial, expected: Digest, pushed: i64) -> Result<()> {
        let Partial { repository, file, hasher } = partial;
        let actual = hasher.finish();
        if actual != expected {
            return Err(Error::WrongDigest { expected, actual });
        }
        file.as_file().set_modified(UNIX_EPOCH + Duration::from_micros(pushed.unsigned_abs()))?;
        {
            let _ages = lock(&self.ages);
            file.persist(self.path(&repository, &expected)).map_err(|error| error.error)?;
        }
        Ok(File::open(self.directory(&repository))?.sync_all()?)
    }

    /// Sets a blob's modification time to now, and returns its size; none if it is missing.
    pub fn renew(&self, repository: &Repository, digest: &Digest) -> Option<u64> {
        let _ages = lock(&self.ages);
        let file = File::open(self.path(repository, digest)).ok()?;
        file.set_modified(SystemTime::now()).ok()?;
        Some(file.metadata().ok()?.len())
    }

    /// Keeps a blob for the image that is being pushed.
    pub fn mark_awaited(&self, repository: &Repository, digest: &Digest) {
        let _ages = lock(&self.ages);
        lock(&self.awaited).insert(self.path(repository, digest), Instant::now());
    }

    pub fn is_awaited(&self, repository: &Repository, digest: &Digest) -> bool {
        lock(&self.awaited).contains_key(&self.path(repository, digest))
    }

    /// Stops keeping these blobs for a push.
    pub fn release<'a>(&self, repository: &Repository, digests: impl Iterator<Item = &'a Digest>) {
        let mut awaited = lock(&self.awaited);
        for digest in digests {
            awaited.remove(&self.path(repository, digest));
        }
    }

    /// Gives up the pushes that have sent no manifest in time.
    pub fn expire_pushes(&self, now: Instant) {
        lock(&self.awaited).retain(|_, since| now.duration_since(*since) < PUSH_TIMEOUT);
    }

    pub fn has(&self, repository: &Repository, digest: &Digest, size: u64) -> bool {
        self.path(repository, digest).metadata().is_ok_and(|file| file.len() == size)
    }

    /// Whether a blob's file is at or below a path.
    pub fn is_below(file: &Path, path: &str) -> bool {
        let directory = file.parent().and_then(Path::file_name).unwrap_or_default();
        Path::new(&directory.to_string_lossy().replace('+', "/")).starts_with(path)
    }

    /// The path whose quota a blob's file counts for.
    pub fn top_level(file: &Path) -> String {
        let directory = file.parent().and_then(Path::file_name).unwrap_or_default();
        format!("/{}", directory.to_string_lossy().split('+').nth(1).unwrap_or_default())
    }

    /// Deletes each blob that is not `listed`, and for which `is_expired` holds.
    pub fn sweep(
        &self,
        listed: &BTreeSet<PathBuf>,
        is_expired: impl Fn(&Path, BlobState) -> bool,
    ) -> io::Result<()> {
        for file in self.files(None)?.into_iter().filter(|file| !is_partial(file) && !listed.contains(file)) {
            let _ages = lock(&self.ages);
            let Ok(metadata) = file.metadata() else { continue };
            let is_awaited = lock(&self.awaited).contains_key(&file);
            if is_expired(&file, BlobState { modified: modified(&metadata), is_awaited }) {
                fs::remove_file(file)?;
            }
        }
        Ok(())
    }

    /// Opens a blob at an offset. It is verified if that is 0.
    pub fn read(&self, repository: &Repository, digest: Digest, offset: u64) -> Result<Reader> {
        let path = self.path(repository, &digest);
        let Ok(mut file) = File::open(&path) else { return Err(Error::NoBlob(digest)) };
        let left = file.metadata()?.len().saturating_sub(offset);
        file.seek(SeekFrom::Start(offset))?;
        Ok(Reader { path, file, left, digest, hasher: (offset == 0).then(|| Hasher::new(Algorithm::Sha256)) })
    }
}

pub(crate) struct Reader {
    path: PathBuf,
    file: File,
    left: u64,
    digest: Digest,
    hasher: Option<Hasher>,
}

impl Reader {
    /// Reads the next piece; `None` at the end. A damaged blob is deleted before its last piece is sent, so the next request
    /// fetches it from another server.
    fn advance(mut self) -> io::Result<Option<(Bytes, Reader)>> {
        let length = self.left.min(READ_BYTES);
        let mut buffer = FOR_READS.take();
        buffer.bytes.reserve_exact(READ_BYTES as usize);
        if (&self.file).take(length).read_to_end(&mut buffer.bytes)? != length as usize {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        let piece = Bytes::from_owner(buffer);
        self.left -= length;
        if let Some(hasher) = &mut self.hasher {
            hasher.update(&piece);
        }
        if self.left == 0 && self.hasher.take().is_some_and(|hasher| hasher.finish() != self.digest) {
            tracing::error!("removing the damaged blob {}", self.path.display());
            fs::remove_file(&self.path)?;
            return Err(io::Error::other("the blob is damaged"));
        }
        Ok((!piece.is_empty()).then_some((piece, self)))
    }

    /// The body has no known length, so no server on its way buffers it.
    pub fn into_body(self) -> Body {
        Body::from_stream(stream::try_unfold(self, |reader: Reader| async move {
            let read = background::spawn_blocking(move || reader.advance()).await;
            read.unwrap_or_else(|error| Err(io::Error::other(error)))
        }))
    }
}
