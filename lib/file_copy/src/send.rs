//! Sends a copy.
use std::ffi::OsStr;
use std::fs::{File, Metadata};
use std::io::{self, Read, Write};
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::ffi::{OsStrExt, OsStringExt};
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use rustix::fs::{AtFlags, CWD, Dir, FileType, Mode, OFlags, openat, readlinkat, statat};
use rustix::io::Errno;

use super::{DIRECTORY, END, FILE, LINK, MAX_DEPTH, MAX_PART, OWNER, UP, on};

/// Doesn't block on a FIFO or a device.
const READ: OFlags = OFlags::RDONLY.union(OFlags::NONBLOCK).union(OFlags::NOCTTY).union(OFlags::CLOEXEC);

/// Sends a file, or a directory with its content. Other kinds, such as sockets and devices, are left out, and `note` is
/// called with a message.
pub fn send(path: &Path, output: &mut dyn Write, note: &mut dyn FnMut(&str)) -> io::Result<()> {
    send_tree(Sender { to: output, note, has_owners: false }, path)
}

/// Like [`send`], with the owner of each entry.
pub fn send_with_owners(path: &Path, output: &mut dyn Write, note: &mut dyn FnMut(&str)) -> io::Result<()> {
    send_tree(Sender { to: output, note, has_owners: true }, path)
}

fn send_tree(mut sender: Sender<'_>, path: &Path) -> io::Result<()> {
    let opened = openat(CWD, path, READ, Mode::empty()).map_err(|errno| on("open", path, &errno))?;
    // `..` and `/` have no name of their own.
    let file_name = path.file_name().map(|name| name.to_owned());
    let file_name = file_name.or_else(|| path.canonicalize().ok()?.file_name().map(|name| name.to_owned()));
    let name = file_name.map_or_else(|| b"root".to_vec(), OsStringExt::into_vec);
    let file = File::from(opened);
    let stat = file.metadata().map_err(|error| on("read", path, &error))?;
    if stat.is_dir() {
        sender.directory(&file.into(), &name, &stat, &mut path.to_owned(), 0)?;
    } else if stat.is_file() {
        sender.file(file, &name, &stat, path)?;
    } else {
        return Err(io::Error::other(format!("{} is neither a file nor a directory", path.display())));
    }
    sender.to.write_all(&[END])
}

/// Sends all data of `input`, of unknown length, as a file of that name.
pub fn send_content(input: &mut dyn Read, name: &str, output: &mut dyn Write) -> io::Result<()> {
    let mut sender = Sender { to: output, note: &mut |_: &str| {}, has_owners: false };
    let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH).unwrap_or_default();
    sender.head(FILE, name.as_bytes(), 0o644, i64::try_from(now.as_secs()).unwrap_or(0))?;
    sender.content(input, Path::new(name))?;
    sender.to.write_all(&[END])
}

struct Sender<'a> {
    to: &'a mut dyn Write,
    note: &'a mut dyn FnMut(&str),
    has_owners: bool,
}

impl Sender<'_> {
    fn owner(&mut self, uid: u32, gid: u32) -> io::Result<()> {
        if !self.has_owners {
            return Ok(());
        }
        self.to.write_all(&[OWNER])?;
        self.to.write_all(&uid.to_be_bytes())?;
        self.to.write_all(&gid.to_be_bytes())
    }

    fn head(&mut self, kind: u8, name: &[u8], mode: u32, modified: i64) -> io::Result<()> {
        self.to.write_all(&[kind])?;
        self.text(name)?;
        self.to.write_all(&mode.to_be_bytes())?;
        self.to.write_all(&modified.to_be_bytes())
    }

    fn text(&mut self, text: &[u8]) -> io::Result<()> {
        let length = u16::try_from(text.len()).map_err(io::Error::other)?;
        self.to.write_all(&length.to_be_bytes())?;
        self.to.write_all(text)
    }

    fn file(&mut self, mut file: File, name: &[u8], stat: &Metadata, path: &Path) -> io::Result<()> {
        self.owner(stat.uid(), stat.gid())?;
        self.head(FILE, name, stat.mode(), stat.mtime())?;
        self.content(&mut file, path)
    }

    /// Sends all of `input` in chunks, then the empty chunk that ends a file. `path` is only for messages.
    fn content(&mut self, input: &mut dyn Read, path: &Path) -> io::Result<()> {
        let mut part = vec![0; MAX_PART];
        loop {
            let length = match input.read(&mut part) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                read => read.map_err(|error| on("read", path, &error))?,
            };
            self.to.write_all(&u32::try_from(length).unwrap_or(0).to_be_bytes())?;
            if length == 0 {
                return Ok(());
            }
            self.to.write_all(&part[..length])?;
        }
    }

    /// Sends a directory with its content. `path` is only for messages: files are opened relative to the open directory.
    fn directory(
        &mut self,
        directory: &OwnedFd,
        name: &[u8],
        stat: &Metadata,
        path: &mut PathBuf,
        depth: usize,
    ) -> io::Result<()> {
        if depth >= MAX_DEPTH {
            return Err(io::Error::other(format!(
                "{} is nested deeper than {MAX_DEPTH} directories",
                path.display()
            )));
        }
        self.owner(stat.uid(), stat.gid())?;
        self.head(DIRECTORY, name, stat.mode(), stat.mtime())?;
        for name in names(directory).map_err(|errno| on("list", path, &errno))? {
            path.push(OsStr::from_bytes(&name));
            self.entry(directory.as_fd(), &name, path, depth)?;
            path.pop();
        }
        self.to.write_all(&[UP])
    }

    fn entry(
        &mut self,
        directory: BorrowedFd<'_>,
        name: &[u8],
        path: &mut PathBuf,
        depth: usize,
    ) -> io::Result<()> {
        let stat = match statat(directory, name, AtFlags::SYMLINK_NOFOLLOW) {
            Ok(stat) => stat,
            // It was removed meanwhile.
            Err(Errno::NOENT) => return Ok(()),
            Err(errno) => return Err(on("read", path, &errno)),
        };

        match FileType::from_raw_mode(stat.st_mode) {
            FileType::Symlink => {
                let target =
                    readlinkat(directory, name, Vec::new()).map_err(|errno| on("read", path, &errno))?;
                self.owner(stat.st_uid, stat.st_gid)?;
                self.head(LINK, name, 0, 0)?;
                self.text(target.as_bytes())
            }
            FileType::Directory | FileType::RegularFile => {
                let opened = openat(directory, name, READ | OFlags::NOFOLLOW, Mode::empty());
                let file = File::from(opened.map_err(|errno| on("open", path, &errno))?);
                let stat = file.metadata().map_err(|error| on("read", path, &error))?;
                if stat.is_dir() {
                    self.directory(&file.into(), name, &stat, path, depth + 1)
                } else {
                    self.file(file, name, &stat, path)
                }
            }
            _ => {
                (self.note)(&format!("{} was skipped: it is a device, pipe or socket", path.display()));
                Ok(())
            }
        }
    }
}

/// The names in a directory, sorted.
fn names(directory: &OwnedFd) -> rustix::io::Result<Vec<Vec<u8>>> {
    let mut names = Vec::new();
    for entry in Dir::read_from(directory)? {
        let name = entry?.file_name().to_bytes().to_vec();
        if name != b"." && name != b".." {
            names.push(name);
        }
    }
    names.sort();
    Ok(names)
}
