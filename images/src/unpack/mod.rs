//! Unpacks a layer's tar into a directory for overlayfs, safe against hostile tars.
//!
//! Every path is resolved by the kernel below the layer's own directory (`openat2` with `RESOLVE_IN_ROOT`), owners
//! and modes are set through handles, and whiteouts are converted to those of overlayfs. The `tar` crate decodes header
//! fields, but the stream is parsed here: attackers can exploit that tar readers disagree about sizes and names.
//! That crate's `entries()` also cuts PAX records at newlines, and reads names without a limit.

mod error;
mod files;
mod inherit;
mod links;
mod meta;
mod name;
mod pax;
mod resolve;
mod sparse;
mod stream;
mod volume;
mod whiteout;
mod write;
mod zip;

pub use error::UnpackError;
pub use files::{open_dir_below, unpack_files, unpack_gzip};
pub use volume::{VolumeArchiveError, VolumeRules, unpack_volume};

pub(crate) use error::check_limit;
pub(crate) use inherit::Inherited;
pub(crate) use meta::{kept_attributes, owner, times};
pub(crate) use name::{EntryPath, from_sort_key, sort_key, split_path};
pub(crate) use resolve::open_plain;
pub(crate) use stream::{Kind, TarStream};
pub(crate) use whiteout::{is_opaque, is_whiteout};

use std::io::BufRead;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{Mode, OFlags};
use serde::{Deserialize, Serialize};

use links::DeferredLinks;
use meta::DirectoryTimes;
use resolve::Dirs;
use stream::Entry;
use whiteout::Whiteouts;

use crate::limits::Limits;

/// Limits for one tar.
#[derive(Debug, Clone, Copy)]
pub struct UnpackLimits {
    /// Entries and implicitly created parent directories together.
    pub entries: u64,
    /// Bytes of file content, holes included.
    pub bytes: u64,
}

impl UnpackLimits {
    /// Limits that any honest archive of `length` bytes meets.
    pub fn of_archive(length: u64) -> Self {
        let limits = Limits::default();
        let bytes = length.saturating_mul(limits.ratio).max(limits.ratio_floor);
        Self { entries: limits.entries, bytes: bytes.min(limits.layer_bytes) }
    }
}

/// Result of unpacking a tar.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unpacked {
    /// Entries read and parent directories created.
    pub entries: u64,
    /// Bytes of file content, holes included.
    pub bytes: u64,
    /// Device nodes and unsupported entries that were left out.
    pub dropped: u64,
    /// Whether the layer hides everything below it.
    pub opaque_root: bool,
    /// Mode, user and group of the root directory, if the tar has an entry for it.
    pub root: Option<(u32, u32, u32)>,
    /// Whether parts of it depend on the layers below, such as the owners of directories without an entry.
    #[serde(default)]
    pub inherits: bool,
}

/// Unpacks `tar` into the existing, empty directory `into`. No other process may write to the directory meanwhile.
///
/// # Errors
/// A malformed, hostile or too large tar, or a failed write; files unpacked so far stay.
pub fn unpack_tar(tar: impl BufRead, into: &Path, limits: UnpackLimits) -> Result<Unpacked, UnpackError> {
    let unpacked =
        open_root(into).and_then(|root| unpack_below(tar, root, limits)).and_then(|(unpacked, inherited)| {
            match inherited.links.first() {
                Some((_, name)) => Err(UnpackError::refuse(
                    name,
                    "it is a hard link to a file that is missing from the layer",
                )),
                None => Ok(unpacked),
            }
        });
    unpacked.map_err(|error| error.unpacking_to(into))
}

/// Opens the directory into which something is unpacked.
fn open_root(dir: &Path) -> Result<OwnedFd, UnpackError> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::CLOEXEC;
    rustix::fs::open(dir, flags, Mode::empty()).map_err(|error| UnpackError::write("open", "/", error))
}

/// As [`unpack_tar`], into an opened directory, for a layer that may have others below it.
pub(crate) fn unpack_below(
    tar: impl BufRead,
    into: OwnedFd,
    limits: UnpackLimits,
) -> Result<(Unpacked, Inherited), UnpackError> {
    Unpacker::new(Dirs::new(into)?, limits).unpack_layer(TarStream::new(tar))
}

/// Unpacks one tar into one directory.
struct Unpacker {
    dirs: Dirs,
    limits: UnpackLimits,
    deferred: DeferredLinks,
    whiteouts: Whiteouts,
    directory_times: DirectoryTimes,
    unpacked: Unpacked,
}

impl Unpacker {
    fn new(dirs: Dirs, limits: UnpackLimits) -> Self {
        let (deferred, whiteouts, directory_times) = Default::default();
        Self { dirs, limits, deferred, whiteouts, directory_times, unpacked: Unpacked::default() }
    }

    /// Unpacks all entries, then does what must wait for the end of the tar: deferred links, whiteouts and directory times.
    fn unpack_layer<R: BufRead>(
        mut self,
        mut tar: TarStream<R>,
    ) -> Result<(Unpacked, Inherited), UnpackError> {
        while let Some(entry) = tar.next()? {
            self.count(1)?;
            self.unpack_entry(&entry, &mut tar)?;
            let created = self.dirs.take_created();
            self.count(created)?;
        }
        let links = self.link_deferred()?;
        self.drop_aufs_links()?;
        let whiteouts = self.create_whiteouts()?;
        let directories = self.directories_without_entry()?;
        self.directory_times.apply(&self.dirs)?;
        let links = links.into_iter().map(|(target, name)| (target.path().into(), name.path().into()));
        let inherited = Inherited { directories, whiteouts, links: links.collect() };
        self.unpacked.inherits = !inherited.is_empty();
        Ok((self.unpacked, inherited))
    }

    /// Adds to the number of entries; fails above the limit.
    fn count(&mut self, entries: u64) -> Result<(), UnpackError> {
        self.unpacked.entries += entries;
        check_limit(self.unpacked.entries, self.limits.entries, "entries")
    }

    fn count_bytes(&mut self, bytes: u64) -> Result<(), UnpackError> {
        self.unpacked.bytes = self.unpacked.bytes.saturating_add(bytes);
        check_limit(self.unpacked.bytes, self.limits.bytes, "bytes of files")
    }

    /// Unpacks one entry of a layer.
    fn unpack_entry<R: BufRead>(&mut self, entry: &Entry, tar: &mut TarStream<R>) -> Result<(), UnpackError> {
        self.count_bytes(entry.size)?;
        let name = EntryPath::parse(&entry.path)?;
        if let Some(whiteout) = whiteout::parse(&name)? {
            if entry.kind == Kind::Regular && name.parent() == whiteout::AUFS_LINKS {
                // Hard links refer to these files; their own names are removed at the end.
                self.regular(&name, entry, tar)?;
            }
            return self.whiteout(&name, whiteout);
        }

        match (&entry.kind, name.is_root()) {
            (Kind::Directory, true) => self.root_directory(entry),
            (_, true) => Err(UnpackError::refuse(&entry.path, "only a directory can be the root")),
            (Kind::Directory, _) => self.directory(&name, entry),
            (Kind::Regular, _) => self.regular(&name, entry, tar),
            (Kind::Symlink, _) => self.symlink(&name, entry),
            (Kind::Hardlink, _) => self.hardlink(&name, entry),
            (Kind::Fifo, _) => self.fifo(&name, entry),
            // A character device 0:0 is a whiteout in overlayfs' own format.
            (Kind::Character { major: 0, minor: 0 }, _) => self.hide(&name),
            (Kind::Character { .. } | Kind::Block | Kind::Label, _) => {
                self.unpacked.dropped += 1;
                Ok(())
            }
        }
    }
}
