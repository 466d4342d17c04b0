//! Receives a copy. The sender may be malicious.
use std::ffi::OsStr;
use std::fmt::Display;
use std::fs::{File, Permissions};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;
use std::time::{Duration, SystemTime};

use rustix::fs::{
    AtFlags, CWD, Gid, Mode, OFlags, Uid, chownat, fchown, mkdirat, openat, symlinkat, unlinkat,
};
use rustix::io::Errno;
use rustix::process::geteuid;

use super::{CopyScope, DIRECTORY, END, FILE, LINK, MAX_DEPTH, MAX_PART, OWNER, UP, on};

const DIR_FLAGS: OFlags = OFlags::RDONLY.union(OFlags::DIRECTORY).union(OFlags::CLOEXEC);
/// Longest name of a file, and longest target of a link, in bytes.
const MAX_NAME: usize = 255;
const MAX_TARGET: usize = 4096;

/// Creates the files of a stream: in the directory `path` if that exists, else under that name. Existing files are replaced,
/// and the content of existing directories stays. `note` is called with a message for each attribute that could not be
/// applied.
///
/// # Errors
/// A file can't be created, or the stream is damaged or truncated.
pub fn receive(
    input: &mut dyn Read,
    path: &Path,
    scope: CopyScope<'_>,
    note: &mut dyn FnMut(&str),
) -> io::Result<()> {
    receive_tree(Receiver { from: input, note, accepts_owners: false }, path, scope)
}

/// Like [`receive`], and applies the owners in the stream. Docker: a container that doesn't run as root gets the files
/// as its user.
pub(crate) fn receive_with_owners(
    input: &mut dyn Read,
    path: &Path,
    scope: CopyScope<'_>,
    note: &mut dyn FnMut(&str),
) -> io::Result<()> {
    receive_tree(Receiver { from: input, note, accepts_owners: true }, path, scope)
}

fn receive_tree(mut receiver: Receiver<'_>, path: &Path, scope: CopyScope<'_>) -> io::Result<()> {
    let head = receiver.head()?;
    if matches!(scope, CopyScope::Whole(Some(name)) if name.as_bytes() != head.name) {
        return Err(damaged("its name is not the requested one"));
    }

    // The open directories, outermost first. One that existed before keeps its mode.
    let mut directories: Vec<(OwnedFd, Option<Head>)> = Vec::new();
    if scope == CopyScope::Content && head.kind == DIRECTORY && path.is_dir() {
        let opened = openat(CWD, path, DIR_FLAGS, Mode::empty());
        directories.push((opened.map_err(|errno| on("open", path, &errno))?, None));
    } else {
        let (directory, name) = destination(path, &head)?;
        let opened = openat(CWD, directory, DIR_FLAGS, Mode::empty());
        let directory = opened.map_err(|errno| on("open", directory, &errno))?;
        receiver.entry(directory.as_fd(), name, &head)?;
        if head.kind == DIRECTORY {
            directories.push((open_dir(directory.as_fd(), name)?, Some(head)));
        }
    }

    while let Some((directory, _)) = directories.last() {
        let directory = directory.as_fd();
        let head = receiver.head()?;
        if head.kind == UP {
            // The mode is set last, so that a read-only directory can be filled.
            if let Some((directory, Some(head))) = directories.pop() {
                receiver.finish(&File::from(directory), &head)?;
            }
            continue;
        }

        receiver.entry(directory, &head.name, &head)?;
        if head.kind == DIRECTORY {
            let inner = open_dir(directory, &head.name)?;
            if directories.len() >= MAX_DEPTH {
                return Err(damaged("its directories are nested too deep"));
            }
            directories.push((inner, Some(head)));
        }
    }

    receiver.end()
}

/// The directory in which the first entry is created, and its name there.
fn destination<'a>(path: &'a Path, head: &'a Head) -> io::Result<(&'a Path, &'a [u8])> {
    if path.is_dir() {
        return Ok((path, &head.name));
    }
    // `new/` can only be a directory.
    let may_be_new = head.kind == DIRECTORY || !path.as_os_str().as_bytes().ends_with(b"/");
    let name = match path.file_name() {
        Some(name) if may_be_new => name,
        _ => return Err(on("copy to", path, &"there is no such directory")),
    };
    let parent = path.parent().filter(|parent| !parent.as_os_str().is_empty());
    Ok((parent.unwrap_or(Path::new(".")), name.as_bytes()))
}

/// Writes the content of the one file that a stream describes.
///
/// # Errors
/// The stream holds a directory, is damaged or truncated; or `output` can't be written to.
pub fn receive_content(input: &mut dyn Read, output: &mut dyn Write) -> io::Result<()> {
    let mut receiver = Receiver { from: input, note: &mut |_: &str| {}, accepts_owners: false };
    match receiver.head()?.kind {
        FILE => receiver.content(output)?,
        DIRECTORY => return Err(io::Error::other("only a file can be printed, and this is a directory")),
        _ => return Err(damaged("it does not start with a file")),
    }
    receiver.end()?;
    output.flush()
}

struct Head {
    kind: u8,
    name: Vec<u8>,
    mode: u32,
    modified: i64,
    owner: Option<(Uid, Gid)>,
}

struct Receiver<'a> {
    from: &'a mut dyn Read,
    note: &'a mut dyn FnMut(&str),
    accepts_owners: bool,
}

fn damaged(why: &str) -> io::Error {
    io::Error::other(format!("the copy is damaged: {why}"))
}

fn open_dir(directory: BorrowedFd<'_>, name: &[u8]) -> io::Result<OwnedFd> {
    let opened = openat(directory, name, DIR_FLAGS | OFlags::NOFOLLOW, Mode::empty());
    opened.map_err(|errno| failed("open", name, errno))
}

fn failed(operation: &str, name: &[u8], error: impl Display) -> io::Error {
    on(operation, Path::new(OsStr::from_bytes(name)), &error)
}

impl Receiver<'_> {
    fn bytes<const N: usize>(&mut self) -> io::Result<[u8; N]> {
        let mut bytes = [0; N];
        self.from.read_exact(&mut bytes).map_err(|error| match error.kind() {
            io::ErrorKind::UnexpectedEof => damaged("it is truncated"),
            _ => error,
        })?;
        Ok(bytes)
    }

    fn byte(&mut self) -> io::Result<u8> {
        Ok(self.bytes::<1>()?[0])
    }

    /// Reads a name or a link's target, which follows its length. Refuses one that is empty, too long or has a NUL byte.
    fn text(&mut self, max_length: usize) -> io::Result<Vec<u8>> {
        let length = usize::from(u16::from_be_bytes(self.bytes()?));
        if length > max_length {
            return Err(damaged("a name is too long"));
        }
        let mut text = vec![0; length];
        self.from.read_exact(&mut text).map_err(|_| damaged("it is truncated"))?;
        if text.is_empty() || text.contains(&0) {
            return Err(damaged("a name is empty or has a NUL byte"));
        }
        Ok(text)
    }

    /// Reads the start of an entry, and checks that its name is a single path component. For `UP` only `kind` is set.
    fn head(&mut self) -> io::Result<Head> {
        let mut kind = self.byte()?;
        let mut owner = None;
        if kind == OWNER && self.accepts_owners {
            let ids = [u32::from_be_bytes(self.bytes()?), u32::from_be_bytes(self.bytes()?)];
            if ids.contains(&u32::MAX) {
                return Err(damaged("an owner is invalid"));
            }
            if geteuid().is_root() {
                owner = Some((Uid::from_raw(ids[0]), Gid::from_raw(ids[1])));
            }
            kind = self.byte()?;
        }

        if kind == UP {
            return Ok(Head { kind, name: Vec::new(), mode: 0, modified: 0, owner });
        }
        if ![DIRECTORY, FILE, LINK].contains(&kind) {
            return Err(damaged("it has an entry of an unknown type"));
        }
        let name = self.text(MAX_NAME)?;
        if name.contains(&b'/') || name == b"." || name == b".." {
            return Err(damaged("a name points outside the destination"));
        }
        let (mode, modified) = (u32::from_be_bytes(self.bytes()?), i64::from_be_bytes(self.bytes()?));
        Ok(Head { kind, name, mode, modified, owner })
    }

    /// Creates one entry in `directory`. A file or link is read completely; a directory's content is left to the caller.
    fn entry(&mut self, directory: BorrowedFd<'_>, name: &[u8], head: &Head) -> io::Result<()> {
        match head.kind {
            DIRECTORY => match mkdirat(directory, name, Mode::RWXU) {
                Ok(()) | Err(Errno::EXIST) => Ok(()),
                Err(errno) => Err(failed("make", name, errno)),
            },
            FILE => {
                let flags = OFlags::WRONLY | OFlags::CREATE | OFlags::EXCL | OFlags::CLOEXEC;
                let make = || openat(directory, name, flags, Mode::RUSR | Mode::WUSR);
                let file = File::from(replacing(directory, name, make)?);
                self.content(&mut &file).map_err(|error| failed("write", name, error))?;
                self.finish(&file, head)
            }
            LINK => {
                let target = self.text(MAX_TARGET)?;
                replacing(directory, name, || symlinkat(target.as_slice(), directory, name))?;
                let Some((uid, gid)) = head.owner else { return Ok(()) };
                chownat(directory, name, Some(uid), Some(gid), AtFlags::SYMLINK_NOFOLLOW)
                    .map_err(|errno| failed("set the owner of", name, errno))
            }
            _ => Err(damaged("it does not start with an entry")),
        }
    }

    /// Copies the chunks of a file to `output`, up to the empty one that ends it.
    fn content(&mut self, output: &mut dyn Write) -> io::Result<()> {
        let mut part = vec![0; MAX_PART];
        loop {
            let length = usize::try_from(u32::from_be_bytes(self.bytes()?)).unwrap_or(usize::MAX);
            if length == 0 {
                return Ok(());
            }
            let part = part.get_mut(..length).ok_or_else(|| damaged("a chunk is too long"))?;
            self.from.read_exact(part).map_err(|_| damaged("it is truncated"))?;
            output.write_all(part)?;
        }
    }

    fn end(&mut self) -> io::Result<()> {
        match self.byte()? {
            END => Ok(()),
            _ => Err(damaged("it has trailing data")),
        }
    }

    /// Restores mode, time and owner, without the set-uid and set-gid bits.
    fn finish(&mut self, file: &File, head: &Head) -> io::Result<()> {
        let since_epoch = Duration::from_secs(u64::try_from(head.modified).unwrap_or(0));
        let outcome = file
            .set_permissions(Permissions::from_mode(head.mode & 0o777))
            .and_then(|()| file.set_modified(SystemTime::UNIX_EPOCH + since_epoch));
        if let Err(error) = outcome {
            let name = String::from_utf8_lossy(&head.name).into_owned();
            (self.note)(&format!("failed to preserve the mode and mtime of {name}: {error}"));
        }

        let Some((uid, gid)) = head.owner else { return Ok(()) };
        fchown(file, Some(uid), Some(gid)).map_err(|errno| failed("set the owner of", &head.name, errno))
    }
}

/// Creates a file or link, replacing an existing one of that name unless that is a directory. The target of an existing
/// link stays untouched.
fn replacing<T>(
    directory: BorrowedFd<'_>,
    name: &[u8],
    make: impl Fn() -> rustix::io::Result<T>,
) -> io::Result<T> {
    match make() {
        Err(Errno::EXIST) => {
            unlinkat(directory, name, AtFlags::empty()).map_err(|errno| failed("replace", name, errno))?;
            make().map_err(|errno| failed("make", name, errno))
        }
        made => made.map_err(|errno| failed("make", name, errno)),
    }
}
