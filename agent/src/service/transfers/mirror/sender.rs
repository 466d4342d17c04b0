//! Finds what has changed in a directory since the last pass. Containers may be changing it, so no symlink is followed,
//! and nothing but files and directories is opened.
//!
//! A file is skipped if its inode and change time are the same. A write through mmap updates that time only if it is
//! the first to a clean page. So a time counts only if it is from well before the pass, and the pass has synced before
//! reading the file. Any other file is read again, and compared block by block.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io;
use std::mem::take;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{FileExt as _, MetadataExt as _};
use std::path::Path;
use std::time::{SystemTime, UNIX_EPOCH};

use rustix::fs::{AtFlags, Dir, FileType, Mode, OFlags, SeekFrom, StatxFlags, openat, readlinkat, statx};
use rustix::io::Errno;

use super::super::{Result, TICK, TransferError, refused};
use super::{Attribute, BLOCK, Block, Change, HardLink, Metadata, SpecialFile, attribute_names};

/// Allows for coarse timestamps, and for a write that has set the time but not yet stored its data.
const TIME_MARGIN: i64 = 2;
/// ext4, XFS and btrfs. tmpfs never notices a write through mmap, and the clock of a network file system differs.
const RELIABLE_FILE_SYSTEMS: [u32; 3] = [0xEF53, 0x5846_5342, 0x9123_683E];
const MAX_DEPTH: usize = 1000;
/// Maximum number of passes before the last one.
const MAX_PASSES_AHEAD: usize = 3;
/// A pass that reads no more than this is followed by the last one.
const SMALL_PASS: u64 = 64 << 20;

/// Whether containers can write during a pass.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(in super::super) enum Writers {
    Running,
    Stopped,
}

/// What the receiver has under a name.
enum Known {
    Directory(Entries),
    File {
        /// The inode and change time, if they prove that it is unchanged.
        stamp: Option<[u64; 3]>,
        /// The offsets and hashes of the blocks that are not zero.
        blocks: Vec<(u64, [u8; 16])>,
    },
    /// Sent again in each pass.
    Other,
}

type Entries = BTreeMap<Vec<u8>, Known>;

/// Remembers what was sent. It can't be used again after an error.
#[derive(Default)]
pub(in super::super) struct Sender(Entries);

struct Pass<'a> {
    sink: &'a mut dyn FnMut(Change) -> Result<()>,
    /// Called before each entry and block.
    check: &'a dyn Fn() -> Result<()>,
    writers: Writers,
    device: u64,
    /// Change times before this, in seconds since the epoch, can be relied on.
    settled: i64,
    has_synced: bool,
    path: Vec<Vec<u8>>,
    /// The first names of the files with several, by inode.
    linked: BTreeMap<u64, Vec<Vec<u8>>>,
    bytes_read: u64,
}

impl Sender {
    /// Sends a directory as `data`. Returns how many bytes it has read.
    pub(in super::super) fn pass(
        &mut self,
        directory: &Path,
        writers: Writers,
        sink: &mut dyn FnMut(Change) -> Result<()>,
        check: &dyn Fn() -> Result<()>,
    ) -> Result<u64> {
        let root = File::open(directory)?;
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs();
        let fs_type = rustix::fs::fstatfs(&root).map_err(io::Error::from)?.f_type;
        // With `i64::MIN`, this pass trusts no change time.
        let mut settled = i64::MIN;
        if writers == Writers::Running
            && u32::try_from(fs_type).is_ok_and(|fs_type| RELIABLE_FILE_SYSTEMS.contains(&fs_type))
        {
            settled = i64::try_from(now).unwrap_or(i64::MIN).saturating_sub(TIME_MARGIN);
        }
        let mut pass = Pass::new(sink, check, writers, root.metadata()?.dev(), settled);
        self.0 = pass.send_directory(&root, b"data", take(&mut self.0))?;
        Ok(pass.bytes_read)
    }

    /// Makes passes while the containers run, until a pass is small or reads more than half as much as the one before.
    pub(in super::super) fn copy_ahead(
        &mut self,
        directory: &Path,
        sink: &mut dyn FnMut(Change) -> Result<()>,
        check: &dyn Fn() -> Result<()>,
    ) -> Result<()> {
        let mut previous_bytes = u64::MAX;
        for _ in 0..MAX_PASSES_AHEAD {
            let read = self.pass(directory, Writers::Running, sink, check)?;
            if read <= SMALL_PASS || read > previous_bytes / 2 {
                break;
            }
            previous_bytes = read;
        }
        Ok(())
    }

    /// Sends files of a directory that nothing changes, beside `data`.
    pub(in super::super) fn send_beside(
        directory: &Path,
        names: &[&str],
        sink: &mut dyn FnMut(Change) -> Result<()>,
    ) -> Result<()> {
        let parent = File::open(directory)?;
        let mut pass = Pass::new(sink, &|| Ok(()), Writers::Stopped, parent.metadata()?.dev(), i64::MIN);
        names.iter().try_for_each(|name| pass.send_entry(&parent, name.as_bytes(), None).map(drop))
    }
}

/// An entry that is ready to be sent, so that the receiver learns nothing of one that vanishes.
enum Opened {
    Directory(File),
    File(File, Metadata),
    Unchanged,
    Link(Vec<Vec<u8>>),
    Special(SpecialFile),
}

impl<'a> Pass<'a> {
    fn new(
        sink: &'a mut dyn FnMut(Change) -> Result<()>,
        check: &'a dyn Fn() -> Result<()>,
        writers: Writers,
        device: u64,
        settled: i64,
    ) -> Pass<'a> {
        Pass {
            sink,
            check,
            writers,
            device,
            settled,
            has_synced: false,
            path: Vec::new(),
            linked: BTreeMap::new(),
            bytes_read: 0,
        }
    }

    /// Turns an error that a running container may have caused into `None`. The last pass makes up for what is skipped.
    fn tolerate<T>(&self, result: io::Result<T>) -> Result<Option<T>> {
        let is_race = |error: &io::Error| {
            matches!(
                Errno::from_io_error(error),
                Some(Errno::NOENT | Errno::AGAIN | Errno::NODATA | Errno::STALE)
            )
        };
        match result {
            Err(error) if self.writers == Writers::Running && is_race(&error) => Ok(None),
            result => result.map(Some).map_err(TransferError::from),
        }
    }

    /// Sends the changes in a directory, recursively. `sent` is what the receiver has there; returns what it has afterwards.
    fn send_directory(&mut self, directory: &File, name: &[u8], mut sent: Entries) -> Result<Entries> {
        if self.path.len() >= MAX_DEPTH {
            return Err(refused(format!("the volume has directories more than {MAX_DEPTH} levels deep")));
        }

        (self.sink)(Change::Enter(name.to_vec()))?;
        self.path.push(name.to_vec());
        let stat = directory.metadata()?;
        // Another file system stays out, as with `cp -x`.
        let listed = if stat.dev() == self.device { list(directory) } else { Ok(Vec::new()) };
        let names = self.tolerate(listed)?.unwrap_or_default();

        // Send removals first, to free their disk space.
        for gone in Vec::from_iter(sent.keys().filter(|name| names.binary_search(name).is_err()).cloned()) {
            (self.sink)(Change::Remove(gone))?;
        }

        let mut entries = Entries::new();
        for name in names {
            (self.check)()?;
            if let Some(known) = self.send_entry(directory, &name, sent.remove(&name))? {
                entries.insert(name, known);
            }
        }

        self.path.pop();
        let metadata = self.tolerate(describe(&stat, Some(directory)))?;
        (self.sink)(Change::Leave(metadata.map_or_else(|| describe(&stat, None), Ok)?))?;
        Ok(entries)
    }

    /// Sends the changes of one directory entry, which the receiver has as `sent`.
    /// Returns what the receiver then has under the name.
    fn send_entry(&mut self, parent: &File, name: &[u8], sent: Option<Known>) -> Result<Option<Known>> {
        if is_unchanged(parent, name, sent.as_ref()) {
            return Ok(sent);
        }

        let opened = loop {
            match self.open(parent, name, sent.as_ref()) {
                // The kernel breaks the lease that another process has on the file.
                Err(error)
                    if error.kind() == io::ErrorKind::WouldBlock && self.writers == Writers::Stopped =>
                {
                    (self.check)()?;
                    std::thread::park_timeout(TICK);
                }
                opened => break opened,
            }
        };
        let opened = self.tolerate(opened)?;

        let is_updated_in_place = matches!(
            (&opened, &sent),
            (Some((Opened::Directory(_), _)), Some(Known::Directory(_)))
                | (Some((Opened::File(..) | Opened::Unchanged, _)), Some(Known::File { .. }))
        );
        if sent.is_some() && !is_updated_in_place {
            (self.sink)(Change::Remove(name.to_vec()))?;
        }

        let Some((opened, stat)) = opened else { return Ok(None) };
        Ok(match opened {
            Opened::Unchanged => sent,
            Opened::Directory(directory) => {
                let entries =
                    if let Some(Known::Directory(entries)) = sent { entries } else { Entries::new() };
                Some(Known::Directory(self.send_directory(&directory, name, entries)?))
            }
            Opened::File(file, metadata) => {
                let blocks = if let Some(Known::File { blocks, .. }) = sent { blocks } else { Vec::new() };
                let is_settled = stat.ctime() < self.settled;
                // A sync also writes out what earlier passes have copied, so a pass does without it if it can.
                if is_settled && !std::mem::replace(&mut self.has_synced, true) {
                    rustix::fs::syncfs(&file).map_err(io::Error::from)?;
                }

                (self.sink)(Change::Open(name.to_vec()))?;
                let blocks = self.send_blocks(&file, metadata.size, &blocks)?;
                (self.sink)(Change::Close(metadata))?;
                Some(Known::File { stamp: is_settled.then(|| stamp_of(&stat)), blocks })
            }
            Opened::Link(first) => {
                (self.sink)(Change::Link(HardLink { name: name.to_vec(), first }))?;
                Some(Known::Other)
            }
            Opened::Special(special) => {
                (self.sink)(Change::Special(special))?;
                Some(Known::Other)
            }
        })
    }

    /// Opens and classifies an entry without following symlinks. A later name of a hard-linked file becomes a `Link`, and a
    /// file with the same stamp as `sent` is `Unchanged`.
    fn open(
        &mut self,
        parent: &File,
        name: &[u8],
        sent: Option<&Known>,
    ) -> io::Result<(Opened, fs::Metadata)> {
        let handle = File::from(openat(
            parent,
            name,
            OFlags::PATH | OFlags::NOFOLLOW | OFlags::CLOEXEC,
            Mode::empty(),
        )?);
        let stat = handle.metadata()?;

        let is_linked = !stat.is_dir() && stat.nlink() > 1 && stat.dev() == self.device;
        if is_linked && let Some(first) = self.linked.get(&stat.ino()) {
            return Ok((Opened::Link(first.clone()), stat));
        }

        // A container's lease on the file must not block the agent.
        let flags = OFlags::NONBLOCK | OFlags::CLOEXEC;
        let reopen =
            || rustix::fs::open(format!("/proc/self/fd/{}", handle.as_raw_fd()), flags, Mode::empty());
        let opened = if stat.is_dir() {
            Opened::Directory(reopen()?.into())
        } else if !stat.is_file() {
            let target = if stat.is_symlink() {
                readlinkat(&handle, "", Vec::new())?.into_bytes()
            } else {
                Vec::new()
            };
            let metadata = describe(&stat, None)?;
            Opened::Special(SpecialFile { name: name.to_vec(), metadata, target, device: stat.rdev() })
        } else if matches!(sent, Some(Known::File { stamp: Some(stamp), .. }) if *stamp == stamp_of(&stat)) {
            Opened::Unchanged
        } else {
            let file = File::from(reopen()?);
            let metadata = describe(&stat, Some(&file))?;
            Opened::File(file, metadata)
        };

        if is_linked {
            self.linked.insert(stat.ino(), [self.path.as_slice(), &[name.to_vec()]].concat());
        }
        Ok((opened, stat))
    }

    /// Sends the blocks that differ from `sent`, and clears those that have become zeros. Returns the hashes of what the
    /// receiver then has, which is what was read even if the file has changed meanwhile.
    fn send_blocks(
        &mut self,
        file: &File,
        size: u64,
        sent: &[(u64, [u8; 16])],
    ) -> Result<Vec<(u64, [u8; 16])>> {
        let find = |hashes: &[(u64, [u8; 16])], offset: u64| {
            hashes.binary_search_by_key(&offset, |(at, _)| *at).ok()
        };

        let mut blocks = Vec::new();
        let mut buffer = Vec::new();
        let mut next_offset = 0;
        while next_offset < size
            && let Some(offset) = next_block(file, next_offset)?.filter(|offset| *offset < size)
        {
            (self.check)()?;
            next_offset = offset + BLOCK as u64;
            buffer.resize(usize::try_from(size - offset).map_or(BLOCK, |rest| rest.min(BLOCK)), 0);
            read_padded(file, &mut buffer, offset)?;
            self.bytes_read += buffer.len() as u64;
            if is_zero(&buffer) {
                continue;
            }

            let mut hash = [0; 16];
            hash.copy_from_slice(&blake3::hash(&buffer).as_bytes()[..16]);
            let sent_hash = find(sent, offset).map(|index| sent[index].1);
            if sent_hash != Some(hash) {
                (self.sink)(Change::Write(Block {
                    offset,
                    data: take(&mut buffer).into(),
                    is_new: sent_hash.is_none(),
                }))?;
            }
            blocks.push((offset, hash));
        }

        for (offset, _) in
            sent.iter().filter(|(offset, _)| *offset < size && find(&blocks, *offset).is_none())
        {
            (self.sink)(Change::Clear(*offset))?;
        }
        Ok(blocks)
    }
}

/// Recognises most unchanged files with one system call. Those with several names need more.
fn is_unchanged(parent: &File, name: &[u8], sent: Option<&Known>) -> bool {
    let Some(Known::File { stamp: Some(stamp), .. }) = sent else { return false };
    statx(parent, name, AtFlags::SYMLINK_NOFOLLOW, StatxFlags::BASIC_STATS).is_ok_and(|stat| {
        FileType::from_raw_mode(stat.stx_mode.into()) == FileType::RegularFile
            && stat.stx_nlink == 1
            && *stamp == [stat.stx_ino, stat.stx_ctime.tv_sec.cast_unsigned(), stat.stx_ctime.tv_nsec.into()]
    })
}

/// The inode and change time, by which an unchanged file is recognised.
fn stamp_of(stat: &fs::Metadata) -> [u64; 3] {
    [stat.ino(), stat.ctime().cast_unsigned(), stat.ctime_nsec().cast_unsigned()]
}

pub(super) fn is_zero(bytes: &[u8]) -> bool {
    static ZEROS: [u8; BLOCK] = [0; BLOCK];
    ZEROS.get(..bytes.len()) == Some(bytes)
}

/// The sorted names of a directory's entries.
fn list(directory: &File) -> io::Result<Vec<Vec<u8>>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        names.push(entry?.file_name().to_bytes().to_vec());
    }
    names.retain(|name| name != b"." && name != b"..");
    names.sort_unstable();
    // A name that is renamed away and back during the listing can appear twice.
    names.dedup();
    Ok(names)
}

/// The start of the first block with data at or after `offset`; `None` if only a hole follows.
fn next_block(file: &File, offset: u64) -> io::Result<Option<u64>> {
    match rustix::fs::seek(file, SeekFrom::Data(offset)) {
        Err(Errno::NXIO) => Ok(None),
        found => Ok(Some(found? / BLOCK as u64 * BLOCK as u64)),
    }
}

/// Fills the buffer from an offset. If the file was truncated meanwhile, the rest is filled with zeros.
fn read_padded(file: &File, buffer: &mut [u8], offset: u64) -> io::Result<()> {
    let mut filled = 0;
    while filled < buffer.len()
        && let length @ 1.. = file.read_at(&mut buffer[filled..], offset + filled as u64)?
    {
        filled += length;
    }
    buffer[filled..].fill(0);
    Ok(())
}

/// The metadata to send. It includes the extended attributes only if the open `file` is given.
fn describe(stat: &fs::Metadata, file: Option<&File>) -> io::Result<Metadata> {
    let mut attributes = Vec::new();
    if let Some(file) = file {
        for name in attribute_names(file)? {
            let mut value = vec![0; 64 << 10];
            let length = rustix::fs::fgetxattr(file, name.as_slice(), &mut value[..])?;
            attributes.push(Attribute { name, value: value[..length].to_vec() });
        }
    }
    Ok(Metadata {
        mode: stat.mode(),
        user: stat.uid(),
        group: stat.gid(),
        size: stat.len(),
        modified_secs: stat.mtime(),
        modified_nanos: stat.mtime_nsec(),
        accessed_secs: stat.atime(),
        attributes,
    })
}
