//! Reads a configuration directory with one file per flag, as Mesos' packages have it in `/etc/mesos-agent`.

use std::fs;
use std::io;
use std::path::{Path, PathBuf};

/// Size limit of a flag's value in bytes.
const MAX_VALUE: u64 = 1 << 20;

/// Flags whose value may be a directory with a file for each part, as Puppet writes them.
const SPLIT_FLAGS: [&str; 2] = ["attributes", "resources"];
/// Switches of the start script in Mesos' packages, which doesn't pass them to the program.
const SCRIPT_SWITCHES: [&str; 2] = ["?logger", "?no-logger"];

#[derive(Debug, thiserror::Error)]
pub enum DirError {
    #[error("--config_dir={}: can't be read", .path.display())]
    Directory { path: PathBuf, source: io::Error },
    #[error("configuration file {}: can't be read", .path.display())]
    File { path: PathBuf, source: io::Error },
    #[error("configuration file {}: longer than {MAX_VALUE} bytes", .path.display())]
    TooLong { path: PathBuf },
}

/// One flag's value and its file.
#[derive(Debug, PartialEq, Eq)]
pub struct Entry {
    /// The flag's name as written.
    pub name: String,
    pub value: String,
    pub path: PathBuf,
}

/// Reads the directory's files, sorted by name. A missing directory is an error only if `must_exist` is set.
pub fn read(directory: &Path, must_exist: bool) -> Result<Vec<Entry>, DirError> {
    let failed = |source| DirError::Directory { path: directory.to_owned(), source };
    let files = match fs::read_dir(directory) {
        Err(error) if error.kind() == io::ErrorKind::NotFound && !must_exist => return Ok(Vec::new()),
        other => other.map_err(failed)?,
    };
    let mut entries = Vec::new();
    for file in files {
        let path = file.map_err(failed)?.path();
        let Some(name) = name_of(&path) else { continue };
        if path.is_file() && !SCRIPT_SWITCHES.contains(&&*name) {
            entries.push(entry(name, path)?);
        } else if is_in_parts(&path, &name) {
            entries.push(joined(name, path)?);
        }
    }
    entries.sort_by(|a, b| a.path.cmp(&b.path));
    Ok(entries)
}

/// Whether the path is a directory that holds one flag's value, with a file for each part.
fn is_in_parts(path: &Path, name: &str) -> bool {
    path.is_dir() && SPLIT_FLAGS.contains(&name)
}

/// Joins all files in a directory as `name:value;…`.
fn joined(name: String, path: PathBuf) -> Result<Entry, DirError> {
    let parts = read(&path, true)?;
    let parts: Vec<String> =
        parts.iter().map(|part| format!("{}:{}", part.name, super::unquoted(&part.value))).collect();
    Ok(Entry { name, value: parts.join(";"), path })
}

/// An entry of the directory whose content isn't read.
pub struct Stray {
    pub name: String,
    pub cause: String,
}

/// The entries that look like settings, but have no effect.
pub fn strays(directory: &Path) -> Vec<Stray> {
    let Ok(files) = fs::read_dir(directory) else { return Vec::new() };
    let stray = |path: PathBuf| {
        let name = name_of(&path)?;
        let shown = path.display();
        let cause = if !path.is_file() && !is_in_parts(&path, &name) {
            format!("{shown} is neither a file nor a link to one")
        } else if name.starts_with('?') && fs::metadata(&path).is_ok_and(|file| file.len() > 1) {
            format!("{shown} has contents, but a file named '?…' sets a boolean by its name")
        } else {
            return None;
        };
        Some(Stray { name, cause })
    };
    files.flatten().filter_map(|file| stray(file.path())).collect()
}

/// The flag's name; none for files that editors and package managers leave behind.
fn name_of(path: &Path) -> Option<String> {
    let name = path.file_name()?.to_str()?;
    let is_leftover =
        name.starts_with('.') || name.ends_with('~') || name.contains(".dpkg-") || name.contains(".rpm");
    (!is_leftover).then(|| name.to_owned())
}

/// Reads one flag's file. A file named `?NAME` or `?no-NAME` sets a boolean by its name alone.
fn entry(name: String, path: PathBuf) -> Result<Entry, DirError> {
    let failed = |source| DirError::File { path: path.clone(), source };
    if fs::metadata(&path).map_err(failed)?.len() > MAX_VALUE {
        return Err(DirError::TooLong { path });
    }
    let content = plain_text::read(&path).map_err(failed)?;
    let value = content.trim().to_owned();
    let Some(switch) = name.strip_prefix('?') else { return Ok(Entry { name, value, path }) };
    let (name, value) = match switch.strip_prefix("no-").or_else(|| switch.strip_prefix("no_")) {
        Some(name) => (name, "false"),
        None => (switch, "true"),
    };
    Ok(Entry { name: name.to_owned(), value: value.to_owned(), path })
}
