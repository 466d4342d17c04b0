//! Reads and writes single cgroup files, and walks a tree of cgroups.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, Read, Write};
use std::path::{Path, PathBuf};

use super::Error;

/// Largest part of a cgroup file that is read; real files are far smaller.
const MAX_FILE_BYTES: u64 = 4 << 20;

/// A buffer of this size takes most files in one read.
const USUAL_FILE_BYTES: usize = 4096;

/// Maximum number of cgroups below one container that are visited.
const MAX_CGROUPS: usize = 65_536;

pub(super) fn read(path: &Path) -> Result<String, Error> {
    let read = || {
        let mut text = String::with_capacity(USUAL_FILE_BYTES);
        fs::File::open(path)?.take(MAX_FILE_BYTES).read_to_string(&mut text)?;
        Ok(text)
    };
    read().map_err(|source| Error::Read { path: path.to_owned(), source })
}

/// Like [`read`]; `None` when the file doesn't exist.
pub(super) fn read_if_there(path: &Path) -> Result<Option<String>, Error> {
    match read(path) {
        Ok(text) => Ok(Some(text)),
        Err(Error::Read { source, .. }) if is_gone(&source) => Ok(None),
        Err(error) => Err(error),
    }
}

/// Reads a single number; `None` for `max` and for a missing file.
pub(super) fn read_number(path: &Path) -> Result<Option<u64>, Error> {
    Ok(read_if_there(path)?.and_then(|text| text.trim().parse().ok()))
}

/// Reads a file of `key value` lines; empty when missing.
pub(super) fn read_table(path: &Path) -> Result<BTreeMap<String, u64>, Error> {
    let text = read_if_there(path)?.unwrap_or_default();
    let pair = |line: &str| {
        let (key, value) = line.split_once(' ')?;
        Some((key.to_owned(), value.trim().parse().ok()?))
    };
    Ok(text.lines().filter_map(pair).collect())
}

/// Writes the value in one call, as the kernel requires. Never creates the file.
pub(super) fn write(path: &Path, value: &str) -> Result<(), Error> {
    write_each(path, &[value])
}

/// Like [`write()`]; does nothing when the cgroup doesn't exist.
pub(super) fn write_if_there(path: &Path, value: &str) -> Result<(), Error> {
    match write(path, value) {
        Err(Error::Write { source, .. }) if is_gone(&source) => Ok(()),
        done => done,
    }
}

/// Writes several values to a file, each in a call of its own.
pub(super) fn write_each(path: &Path, values: &[impl AsRef<str>]) -> Result<(), Error> {
    // The file is opened once, for the first value.
    let mut open_file = None;
    values.iter().map(AsRef::as_ref).try_for_each(|value| {
        let mut write = || {
            let file = open_file.take().map_or_else(|| fs::OpenOptions::new().write(true).open(path), Ok)?;
            open_file.insert(file).write_all(value.as_bytes())
        };
        write().map_err(|source| Error::Write { path: path.to_owned(), value: value.to_owned(), source })
    })
}

/// Creates one cgroup. False when it exists already.
pub(super) fn make(path: &Path) -> Result<bool, Error> {
    match fs::create_dir(path) {
        Ok(()) => Ok(true),
        Err(source) if source.kind() == io::ErrorKind::AlreadyExists => Ok(false),
        Err(source) => Err(Error::Create { path: path.to_owned(), source }),
    }
}

/// The cgroup and all below it, parents first. Empty when it doesn't exist.
pub(super) fn tree(top: &Path) -> Result<Vec<PathBuf>, Error> {
    let mut cgroups = Vec::new();
    let mut waiting = vec![top.to_owned()];
    while let Some(path) = waiting.pop() {
        let entries = match fs::read_dir(&path) {
            Ok(entries) => entries,
            Err(source) if is_gone(&source) => continue,
            Err(source) => return Err(Error::Read { path, source }),
        };
        for entry in entries.flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) {
                waiting.push(entry.path());
            }
        }
        cgroups.push(path);
        if cgroups.len() > MAX_CGROUPS {
            let source = io::Error::other(format!("more than {MAX_CGROUPS} cgroups below it"));
            return Err(Error::Read { path: top.to_owned(), source });
        }
    }
    Ok(cgroups)
}

/// The processes in a cgroup and below it.
pub(super) fn processes(top: &Path) -> Result<Vec<i32>, Error> {
    let mut pids = Vec::new();
    for path in tree(top)? {
        let text = read_if_there(&path.join("cgroup.procs"))?.unwrap_or_default();
        // 0 is a process of another pid namespace, which has no id in this one.
        pids.extend(text.lines().filter_map(|line| line.parse::<i32>().ok()).filter(|pid| *pid > 0));
    }
    Ok(pids)
}

/// Whether the cgroup was removed: files of it that are still open return ENODEV.
pub(super) fn is_gone(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::NotFound || error.raw_os_error() == Some(libc::ENODEV)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tables_and_numbers_are_read_and_other_lines_skipped() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("file");
        fs::write(&path, "a 1\nb\nc x\n\nd 18446744073709551615\n").unwrap();
        let table = read_table(&path).unwrap();
        assert_eq!(table.into_iter().collect::<Vec<_>>(), [("a".to_owned(), 1), ("d".to_owned(), u64::MAX)]);
        fs::write(&path, "max\n").unwrap();
        assert_eq!(read_number(&path).unwrap(), None);
        fs::write(&path, "42\n").unwrap();
        assert_eq!(read_number(&path).unwrap(), Some(42));
        assert_eq!(read_number(&directory.path().join("none")).unwrap(), None);
    }

    #[test]
    fn writing_never_creates_a_file() {
        let directory = tempfile::tempdir().unwrap();
        let path = directory.path().join("memory.max");
        let error = write(&path, "1").unwrap_err();
        assert!(error.to_string().contains("memory.max"), "{error}");
        assert!(!path.exists());
    }

    #[test]
    fn a_tree_is_listed_parents_first() {
        let directory = tempfile::tempdir().unwrap();
        fs::create_dir_all(directory.path().join("a/b/c")).unwrap();
        fs::create_dir_all(directory.path().join("d")).unwrap();
        let all = tree(directory.path()).unwrap();
        let at = |name: &str| all.iter().position(|path| path.ends_with(name)).unwrap();
        assert_eq!(all.len(), 5);
        assert!(at("a") < at("b") && at("b") < at("c"));
        assert!(tree(&directory.path().join("none")).unwrap().is_empty());
    }
}
