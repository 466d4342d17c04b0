//! File I/O for the CA and its members. Keys and records are readable only by their owner.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};

use atomic_file::AtomicFile;
use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::CaError;

/// Mode of files with keys and records.
pub const PRIVATE: u32 = 0o600;
/// Mode of certificates.
pub const PUBLIC: u32 = 0o644;

/// A function for `map_err` that adds the action and the path to an I/O error.
pub fn failed(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> CaError + use<> {
    let path = path.to_owned();
    move |source| CaError::File { action, path, source }
}

pub fn invalid(path: &Path, why: impl ToString) -> CaError {
    CaError::Content { path: path.to_owned(), why: why.to_string() }
}

pub fn create_dir(path: &Path) -> Result<(), CaError> {
    DirBuilder::new().recursive(true).mode(0o755).create(path).map_err(failed("create", path))
}

/// Locks a directory against other processes and threads, until the result is dropped.
pub fn lock(dir: &Path) -> Result<File, CaError> {
    let file = File::open(dir).map_err(failed("open", dir))?;
    file.lock().map_err(failed("lock", dir))?;
    Ok(file)
}

pub fn read(path: &Path) -> Result<String, CaError> {
    fs::read_to_string(path).map_err(failed("read", path))
}

/// Reads a file, or returns `None` if it doesn't exist.
pub fn read_optional(path: &Path) -> Result<Option<String>, CaError> {
    match fs::read_to_string(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some).map_err(failed("read", path)),
    }
}

/// Reads a JSON file; `None` if it doesn't exist.
pub fn read_json<T: DeserializeOwned>(path: &Path) -> Result<Option<T>, CaError> {
    let parse = |text: String| serde_json::from_str(&text).map_err(|why| invalid(path, why));
    read_optional(path)?.map(parse).transpose()
}

/// Reads all JSON files of a directory, sorted by name.
pub fn read_all<T: DeserializeOwned>(dir: &Path) -> Result<Vec<(PathBuf, T)>, CaError> {
    let entries = fs::read_dir(dir).map_err(failed("read", dir))?;
    let mut paths: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    paths.retain(|path| path.extension().is_some_and(|extension| extension == "json"));
    paths.sort();
    let mut records = Vec::new();
    for path in paths {
        records.extend(read_json(&path)?.map(|value| (path, value)));
    }
    Ok(records)
}

/// Replaces a file atomically and durably. The caller holds the directory's [`lock`].
pub fn replace(path: &Path, content: &str, mode: u32) -> Result<(), CaError> {
    let file = AtomicFile::new(path).via(path.with_added_extension("part")).mode(mode);
    file.write(content.as_bytes()).map_err(failed("write", path))
}

pub fn replace_json(path: &Path, value: &impl Serialize) -> Result<(), CaError> {
    let text = serde_json::to_string_pretty(value).map_err(|why| invalid(path, why))?;
    replace(path, &format!("{text}\n"), PRIVATE)
}

pub fn remove(path: &Path) -> Result<(), CaError> {
    fs::remove_file(path).map_err(failed("remove", path))
}
