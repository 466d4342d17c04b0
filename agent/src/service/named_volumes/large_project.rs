//! Copies a large project directory from an image into a volume, by the rules of [`super::project`]. Files are streamed,
//! and replaced ones skip the trash, since the earlier image has them.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, BufRead as _, BufReader, Read};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use images::{Algorithm, Hasher};
use model::named_volumes::VolumePath;
use model::project_files::{CopiedDirectory, Listing, MAX_LARGE_BYTES, MAX_LARGE_ENTRIES};
use serde::{Deserialize, Serialize};

use super::project::{Copied, FORCED_FILE, Forced, RECORD_FILE, Record, load, store};
use super::tree::{Found, Tree, inside, is_obstructed};
use super::{NamedVolumeError, NamedVolumes};
use crate::service::checkpoint::failed;
use crate::service::random::random;

pub(super) const STATE_FILE: &str = "copied-image";
/// In place of a hash, it precedes the target of a symlink.
const LINK: &str = "link:";

/// The last copy. It is stored, so later versions may only add fields.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct State {
    /// The directories of the image's layers, which are named by their content.
    layers: Vec<PathBuf>,
    files: Record,
}

impl State {
    /// Continues the record of a directory that was small so far.
    fn load(volume: &Path) -> io::Result<State> {
        match is_large(volume) {
            true => load(volume, STATE_FILE),
            false => Ok(State { layers: Vec::new(), files: load(volume, RECORD_FILE)? }),
        }
    }
}

/// Whether the last copy was from an image.
pub(super) fn is_large(volume: &Path) -> bool {
    volume.join(STATE_FILE).exists()
}

/// Prepares the copy of a directory that has become small: removes the outdated files, and converts the record.
pub(super) fn shrink(volume: &Path, tree: &Tree, wanted: &Listing) -> Result<(), NamedVolumeError> {
    let failure = |error: io::Error| failed("remove the project's files from", volume, error);
    let mut record = State::load(volume).map_err(failure)?.files;
    let stays = |path: &str, copied: &Copied| {
        wanted.files.get(path) == Some(&copied.hash) || wanted.directory.is_covered(path)
    };
    remove_others(tree, &mut record, stays).map_err(failure)?;
    store(volume, RECORD_FILE, &record)?;
    Ok(fs::remove_file(volume.join(STATE_FILE)).map_err(failure)?)
}

/// Drops files from the record, and from the volume unless a container has changed them.
fn remove_others(tree: &Tree, record: &mut Record, stays: impl Fn(&str, &Copied) -> bool) -> io::Result<()> {
    for (path, copied) in std::mem::take(record) {
        if stays(&path, &copied) {
            record.insert(path, copied);
        } else if matches!(current(tree, &path)?, Found::File(own) if own == copied.hash) {
            tree.remove(&path)?;
        }
    }
    Ok(())
}

fn hash(file: impl Read) -> io::Result<String> {
    let mut hasher = Hasher::new(Algorithm::Sha256);
    let mut reader = BufReader::with_capacity(128 << 10, file);
    while !reader.fill_buf()?.is_empty() {
        hasher.update(reader.buffer());
        reader.consume(reader.buffer().len());
    }
    Ok(hasher.finish().hex().to_owned())
}

fn current(tree: &Tree, path: &str) -> io::Result<Found<String>> {
    match tree.read_link(path) {
        Some(target) => Ok(Found::File(format!("{LINK}{target}"))),
        None => tree.read_with(path, MAX_LARGE_BYTES, hash),
    }
}

enum Verdict {
    Keep,
    Write,
    Conflict,
    /// A directory is at the path, or a file in place of its parent. A removal may clear the way.
    Obstructed,
}

fn judge(tree: &Tree, record: &Record, path: &str, new: &str) -> io::Result<Verdict> {
    let last = record.get(path).map(|copied| copied.hash.as_str());
    if last == Some(new) {
        return Ok(Verdict::Keep);
    }
    // An empty file is the mount point that a secret file has left.
    let empty = hash(io::empty())?;
    Ok(match current(tree, path)? {
        Found::Nothing => Verdict::Write,
        Found::File(own) if own == new => Verdict::Keep,
        Found::File(own) if own == last.unwrap_or(&empty) => Verdict::Write,
        Found::File(_) => Verdict::Conflict,
        Found::Other => Verdict::Obstructed,
    })
}

pub(super) fn find_conflicts(
    volume: &Path,
    files: &BTreeMap<String, String>,
) -> io::Result<BTreeSet<String>> {
    let tree = Tree::open(&volume.join("data"))?;
    let state = State::load(volume)?;
    let mut conflicts = BTreeSet::new();
    let mut obstructed = Vec::new();
    for (path, new) in files {
        match judge(&tree, &state.files, path, new)? {
            Verdict::Conflict => conflicts.extend([path.clone()]),
            Verdict::Obstructed => obstructed.push(path),
            Verdict::Keep | Verdict::Write => {}
        }
    }
    // `files` is only a part of the project, which can't have files above or below another file.
    let mut outdated: BTreeMap<&String, &Copied> = BTreeMap::new();
    for path in &obstructed {
        let above = Path::new(path).ancestors().filter_map(|one| state.files.get_key_value(one.to_str()?));
        outdated.extend(above.chain(state.files.range(inside(path))));
    }
    let mut removed = BTreeSet::new();
    for (path, copied) in outdated {
        if matches!(current(&tree, path)?, Found::File(own) if own == copied.hash) {
            removed.insert(path.clone());
        }
    }
    for path in obstructed {
        if !tree.is_cleared_by(path, &removed)? {
            conflicts.insert(path.clone());
        }
    }
    Ok(conflicts)
}

/// The content of an image, by relative paths.
#[derive(Default)]
struct Source {
    /// Files and symlinks, each with its place in a layer.
    files: BTreeMap<String, (PathBuf, Copied)>,
    directories: BTreeSet<PathBuf>,
}

impl Source {
    /// No container can change a layer, and no symlink is followed.
    fn read(layers: &[PathBuf]) -> io::Result<Source> {
        let mut source = Source::default();
        let mut open: Vec<(&PathBuf, PathBuf)> = layers.iter().map(|layer| (layer, PathBuf::new())).collect();
        let mut bytes = 0_u64;
        while let Some((layer, parent)) = open.pop() {
            for entry in fs::read_dir(layer.join(&parent))? {
                let entry = entry?;
                let path = parent.join(entry.file_name());
                let about = entry.metadata()?;
                bytes = bytes.saturating_add(if about.is_file() { about.len() } else { 0 });
                if bytes > MAX_LARGE_BYTES
                    || source.files.len() + source.directories.len() > MAX_LARGE_ENTRIES
                {
                    return Err(io::Error::other("the image exceeds the limits of a project directory"));
                }
                let content = if about.is_file() {
                    hash(File::open(entry.path())?)?
                } else if about.is_symlink() {
                    format!("{LINK}{}", fs::read_link(entry.path())?.display())
                } else {
                    source.directories.extend(about.is_dir().then(|| path.clone()));
                    open.extend(about.is_dir().then_some((layer, path)));
                    continue;
                };
                let copied = Copied { hash: content, is_executable: about.mode() & 0o100 != 0 };
                source.files.extend(path.to_str().map(|path| (path.to_owned(), (entry.path(), copied))));
            }
        }
        Ok(source)
    }
}

/// Updates the files and their record, and uses up the forced ones. Returns the number of conflicts.
fn merge(
    tree: &Tree,
    source: &Source,
    about: &CopiedDirectory,
    record: &mut Record,
    forced: &mut Forced,
) -> io::Result<usize> {
    remove_others(tree, record, |path, _| source.files.contains_key(path) || about.is_covered(path))?;
    let mut conflicts = 0;
    for (path, (file, copied)) in &source.files {
        let is_forced = forced.get(path) == Some(&copied.hash) && forced.remove(path).is_some();
        let is_due = match judge(tree, record, path, &copied.hash)? {
            Verdict::Write => true,
            Verdict::Keep => {
                record.get(path).is_some_and(|last| last.is_executable != copied.is_executable)
                    && matches!(current(tree, path)?, Found::File(own) if own == copied.hash)
            }
            Verdict::Conflict | Verdict::Obstructed if is_forced => {
                tree.move_aside(Path::new(path), &format!(".replaced-{}", hex::encode(random::<4>())))?;
                true
            }
            Verdict::Conflict | Verdict::Obstructed => {
                conflicts += 1;
                continue;
            }
        };
        if is_due {
            match copied.hash.strip_prefix(LINK) {
                Some(target) => tree.write_link(path, target)?,
                None => tree.write(path, File::open(file)?, copied.is_executable)?,
            }
        }
        record.insert(path.clone(), copied.clone());
    }
    for directory in &source.directories {
        match tree.directory(directory, true) {
            Err(error) if !is_obstructed(&error) => return Err(error),
            _ => {}
        }
    }
    Ok(conflicts)
}

impl NamedVolumes {
    /// Updates an [opened](Self::open) volume from the layers of an image. After a crash it can be repeated.
    pub(crate) fn copy_large_project(
        &self,
        path: &VolumePath,
        about: &CopiedDirectory,
        layers: &[PathBuf],
    ) -> Result<(), NamedVolumeError> {
        let volume = self.directory(path);
        let failure = |error: io::Error| failed("copy the project's files to", &volume, error);
        // Containers that share the volume start at the same time. Those of other volumes must not wait.
        let turn = File::open(&volume).map_err(failure)?;
        turn.lock().map_err(failure)?;
        let mut state = State::load(&volume).map_err(failure)?;
        let mut forced: Forced = load(&volume, FORCED_FILE).map_err(failure)?;
        let layers = layers.iter().map(fs::canonicalize).collect::<io::Result<Vec<_>>>().map_err(failure)?;
        let was_forced = !forced.is_empty();
        if state.layers == layers && !was_forced {
            return Ok(());
        }
        let tree = Tree::open(&volume.join("data")).map_err(failure)?;
        let source = Source::read(&layers).map_err(failure)?;
        let conflicts = merge(&tree, &source, about, &mut state.files, &mut forced).map_err(failure)?;
        if conflicts > 0 {
            // `tepui apply` refuses these, but a restart or a rollback must not fail.
            tracing::warn!(volume = %path, files = conflicts, "keeping files that a container has changed");
        }
        state.layers = layers;
        store(&volume, STATE_FILE, &state)?;
        if was_forced { store(&volume, FORCED_FILE, &forced) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::super::project::ProjectFile;
    use super::*;
    use crate::service::paths::Paths;

    #[test]
    fn new_image_replaces_only_what_no_container_has_changed() {
        let work = tempfile::tempdir().unwrap();
        let volumes = NamedVolumes::new(&Paths::new(work.path()));
        let path: VolumePath = "/shop/bind.src".parse().unwrap();
        volumes.create(&path).unwrap();
        let data = volumes.open(&path, |_| Ok(false)).unwrap();
        let copy = |version: &str, names: &[&str]| {
            let layer = work.path().join(version);
            fs::create_dir_all(&layer).unwrap();
            for name in names {
                fs::create_dir_all(layer.join(name).parent().unwrap()).unwrap();
                fs::write(layer.join(name), version).unwrap();
            }
            volumes.copy_large_project(&path, &CopiedDirectory::default(), &[layer]).unwrap();
        };
        let read = |name: &str| fs::read_to_string(data.join(name)).unwrap_or_default();
        copy("1", &["updated", "removed", "both", "dropped"]);
        for name in ["both", "dropped"] {
            fs::write(data.join(name), "mine").unwrap();
        }
        let files = ["updated", "both"].map(|name| (name.to_owned(), hash(&b"2"[..]).unwrap()));
        let listing = Listing { files: files.into(), is_large: true, ..Listing::default() };
        assert_eq!(Vec::from_iter(volumes.find_conflicts(&path, &listing).unwrap()), ["both"]);
        copy("2", &["updated", "both"]);
        assert_eq!(["updated", "removed", "both", "dropped"].map(read), ["2", "", "mine", "mine"]);
        volumes.allow_overwrite(&path, &listing).unwrap();
        copy("2", &[]);
        assert_eq!(read("both"), "2");
        copy("1", &[]);
        assert_eq!(["updated", "removed", "dropped"].map(read), ["1", "1", "mine"]);

        let files = [("updated".to_owned(), hash(&b"small"[..]).unwrap())].into();
        assert!(volumes.find_conflicts(&path, &Listing { files, ..Listing::default() }).unwrap().is_empty());
        let files = [("updated".to_owned(), ProjectFile { content: "small".into(), is_executable: false })];
        volumes.copy_project(&path, &CopiedDirectory::default(), &files.into()).unwrap();
        assert_eq!(["updated", "removed", "dropped"].map(read), ["small", "", "mine"]);
        copy("1", &[]);
        assert_eq!(["updated", "removed", "dropped"].map(read), ["1", "1", "mine"]);

        // Files and directories take each other's places.
        copy("3", &["clean/inner/a", "used/inner/a", "file"]);
        fs::write(data.join("used/inner/own"), "mine").unwrap();
        let names = ["clean", "used", "file/a", "dropped/a"];
        let files = names.map(|name| (name.to_owned(), hash(&b"4"[..]).unwrap())).into();
        let conflicts = volumes.allow_overwrite(&path, &Listing { files, ..listing }).unwrap();
        assert_eq!(Vec::from_iter(conflicts), ["dropped/a", "used"]);
        copy("4", &names);
        assert_eq!(names.map(read), ["4"; 4]);
    }
}
