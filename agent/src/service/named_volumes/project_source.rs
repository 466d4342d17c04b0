//! The files of a Compose project that a launch brings for a volume, from secrets or from an image.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read};
use std::os::unix::fs::MetadataExt as _;
use std::path::PathBuf;

use images::{Algorithm, Hasher};
use model::project_files::{LINK, MAX_LARGE_BYTES, MAX_LARGE_ENTRIES, Owner, keeps_access};

use super::project_records::{Copied, OwnAccess, Record};

/// A file that travels as a secret.
pub(crate) struct ProjectFile {
    pub content: Vec<u8>,
    pub mode: u32,
    /// Set if the file keeps its mode.
    pub owner: Option<Owner>,
}

pub(crate) enum ProjectSource {
    /// By relative path.
    Files(BTreeMap<String, ProjectFile>),
    /// The directories of an image's layers.
    Image(Vec<PathBuf>),
}

pub(super) enum Content {
    Bytes(Vec<u8>),
    File(PathBuf),
    Link(String),
}

/// The content of a source, by relative paths.
#[derive(Default)]
pub(super) struct Entries {
    pub files: BTreeMap<String, (Content, Copied)>,
    /// Each with its owner and mode, if it keeps them.
    pub directories: BTreeMap<PathBuf, Option<Owner>>,
}

/// The SHA-256 in hexadecimal.
pub(super) fn hash(content: impl Read) -> io::Result<String> {
    let mut hasher = Hasher::new(Algorithm::Sha256);
    let mut reader = BufReader::with_capacity(64 << 10, content);
    while !reader.fill_buf()?.is_empty() {
        hasher.update(reader.buffer());
        reader.consume(reader.buffer().len());
    }
    Ok(hasher.finish().hex().to_owned())
}

/// The record of a file to copy. Its exact mode is recorded only if it keeps its `owner`.
fn describe(hash: String, mode: u32, owner: Option<Owner>) -> Copied {
    let own_access = owner.map(|Owner { uid, gid, .. }| OwnAccess { mode: mode & 0o777, uid, gid });
    Copied { hash, is_executable: mode & 0o100 != 0, own_access, is_kept: false }
}

impl ProjectSource {
    pub(super) fn read(self, last: &Record) -> io::Result<Entries> {
        let files = match self {
            ProjectSource::Files(files) => files,
            ProjectSource::Image(layers) => return read_layers(&layers, last),
        };
        let mut entries = Entries::default();
        for (path, ProjectFile { content, mode, owner }) in files {
            let copied = describe(hash(&content[..])?, mode, owner);
            entries.files.insert(path, (Content::Bytes(content), copied));
        }
        Ok(entries)
    }
}

/// Lists and hashes the files of an image's layers. No container can change a layer, and no symlink is followed.
/// Those of the `last` copy aren't hashed again.
fn read_layers(layers: &[PathBuf], last: &Record) -> io::Result<Entries> {
    let mut entries = Entries::default();
    let mut pending: Vec<(&PathBuf, PathBuf)> = layers.iter().map(|layer| (layer, PathBuf::new())).collect();
    let mut bytes = 0_u64;
    while let Some((layer, parent)) = pending.pop() {
        let is_known = last.layers.contains(&fs::canonicalize(layer)?);
        for entry in fs::read_dir(layer.join(&parent))? {
            let entry = entry?;
            let path = parent.join(entry.file_name());
            let metadata = entry.metadata()?;

            bytes = bytes.saturating_add(if metadata.is_file() { metadata.len() } else { 0 });
            if bytes > MAX_LARGE_BYTES || entries.files.len() + entries.directories.len() > MAX_LARGE_ENTRIES
            {
                return Err(io::Error::other("the image exceeds the limits of a project directory"));
            }

            // Files that don't keep their owner were packed with uid 0.
            let keeps_owner = keeps_access(metadata.mode(), metadata.uid(), 0);
            let file = if metadata.is_file() {
                let owner = keeps_owner.then(|| Owner::new(metadata.uid(), metadata.gid()));
                let known =
                    if is_known { path.to_str().and_then(|path| last.hash_in_layers(path)) } else { None };
                let hash = match known {
                    Some(hash) => hash.to_owned(),
                    None => hash(File::open(entry.path())?)?,
                };
                (Content::File(entry.path()), describe(hash, metadata.mode(), owner))
            } else if metadata.is_symlink() {
                let target = fs::read_link(entry.path())?.display().to_string();
                let copied = describe(format!("{LINK}{target}"), metadata.mode(), None);
                (Content::Link(target), copied)
            } else {
                if metadata.is_dir() {
                    let owner = keeps_owner
                        .then(|| Owner::of_directory(metadata.uid(), metadata.gid(), metadata.mode()));
                    entries.directories.insert(path.clone(), owner);
                    pending.push((layer, path));
                }
                continue;
            };
            entries.files.extend(path.to_str().map(|path| (path.to_owned(), file)));
        }
    }

    Ok(entries)
}
