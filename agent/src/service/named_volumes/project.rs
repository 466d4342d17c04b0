//! Copies the files of a Compose project into a volume, by comparing three versions of each: the project's, the
//! volume's, and the one that was copied last. What a container has written is replaced only on request.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Mutex;
use std::{fs, io};

use images::{Algorithm, Digest};
use model::CollectTree as _;
use model::named_volumes::VolumePath;
use model::project_files::{CopiedDirectory, Listing};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::tree::{Found, Tree, is_obstructed};
use super::{NamedVolumeError, NamedVolumes, large_project};
use crate::service::checkpoint::{Directories, failed, replace_bytes};
use crate::service::random::random;
use crate::service::trash::Trash;
use crate::service::volume_dirs::DESTROYED;
use crate::sync::lock;

pub(super) const RECORD_FILE: &str = "copied";
pub(super) const FORCED_FILE: &str = "forced";
/// Maximum number of files and empty directories in one request or launch.
const MAX_ENTRIES: usize = 1024;

/// Containers that share a volume start at the same time.
static LOCK: Mutex<()> = Mutex::new(());

pub(crate) struct ProjectFile {
    pub content: Vec<u8>,
    pub is_executable: bool,
}

/// A file as it was copied last. It is stored, so later versions may only add fields.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Copied {
    pub hash: String,
    pub is_executable: bool,
}

pub(super) type Record = BTreeMap<String, Copied>;
/// The hashes of the files that win their next conflict, by their paths.
pub(super) type Forced = BTreeMap<String, String>;

#[derive(Default)]
struct Changes {
    written: BTreeSet<String>,
    removed: BTreeSet<String>,
    /// The content that those files have now.
    replaced: BTreeMap<String, Vec<u8>>,
    conflicts: BTreeSet<String>,
}

fn hash(content: &[u8]) -> String {
    Digest::of(Algorithm::Sha256, content).hex().to_owned()
}

fn compare(tree: &Tree, record: &Record, wanted: &Listing) -> io::Result<Changes> {
    if wanted.files.len() + wanted.directory.empty.len() > MAX_ENTRIES {
        return Err(io::Error::other(format!("there are more than {MAX_ENTRIES} files")));
    }
    let mut changes = Changes::default();
    for (path, copied) in record {
        if !wanted.files.contains_key(path)
            && !wanted.directory.is_covered(path)
            && let Found::File(content) = tree.read(path)?
            && hash(&content) == copied.hash
        {
            changes.removed.insert(path.clone());
            changes.replaced.insert(path.clone(), content);
        }
    }
    for (path, new) in &wanted.files {
        let last = record.get(path).map(|copied| &copied.hash);
        if last == Some(new) {
            continue;
        }
        let is_free = match tree.read(path)? {
            Found::Nothing => true,
            Found::File(content) if hash(&content) == *new => continue,
            Found::File(content) if Some(&hash(&content)) == last => {
                changes.replaced.insert(path.clone(), content);
                true
            }
            // An empty file is the mount point that a secret file has left.
            Found::File(content) => content.is_empty() && last.is_none(),
            Found::Other => tree.is_cleared_by(path, &changes.removed)?,
        };
        let list = if is_free { &mut changes.written } else { &mut changes.conflicts };
        list.insert(path.clone());
    }
    Ok(changes)
}

/// Decides a conflict for the project. What [`Tree::read`] can't copy to the trash stays under another name.
fn resolve(tree: &Tree, changes: &mut Changes, path: &str) -> io::Result<()> {
    if !changes.conflicts.remove(path) {
        return Ok(());
    }
    match tree.read(path)? {
        Found::Nothing => {}
        Found::File(content) => drop(changes.replaced.insert(path.to_owned(), content)),
        Found::Other => {
            tree.move_aside(Path::new(path), &format!(".replaced-{}", hex::encode(random::<4>())))?;
            changes.removed.retain(|old| !Path::new(old).starts_with(path));
        }
    }
    changes.written.insert(path.to_owned());
    Ok(())
}

pub(super) fn store(volume: &Path, file: &str, value: &impl Serialize) -> Result<(), NamedVolumeError> {
    let file = volume.join(file);
    let json = serde_json::to_vec(value).map_err(|error| failed("write", &file, io::Error::from(error)))?;
    Ok(Directories::write_in(volume, || replace_bytes(&file, &json))?)
}

pub(super) fn load<T: DeserializeOwned + Default>(volume: &Path, file: &str) -> io::Result<T> {
    match fs::read(volume.join(file)) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
        // Without the record, all files count as written by containers.
        read => Ok(serde_json::from_slice(&read?).unwrap_or_default()),
    }
}

/// Carries the changes out, and notes them in the record.
fn write(
    tree: &Tree,
    changes: &mut Changes,
    files: &BTreeMap<String, ProjectFile>,
    record: &mut Record,
) -> io::Result<()> {
    changes.removed.iter().try_for_each(|path| tree.remove(path))?;
    for (path, file) in files {
        let copied = Copied { hash: hash(&file.content), is_executable: file.is_executable };
        if changes.conflicts.contains(path) || record.get(path) == Some(&copied) {
            continue;
        }
        let had_mode = record.get(path).is_some_and(|last| last.is_executable) == file.is_executable;
        let is_due = match tree.read(path)? {
            // A container has added files to a directory that the project has replaced.
            Found::Other if changes.written.contains(path) => {
                changes.conflicts.insert(path.clone());
                continue;
            }
            Found::File(content) if content == file.content => !had_mode,
            _ => changes.written.contains(path),
        };
        if is_due {
            tree.write(path, file.content.as_slice(), file.is_executable)?;
        }
        record.insert(path.clone(), copied);
    }
    Ok(())
}

impl NamedVolumes {
    /// The files that have changed both in a project and in its volume.
    pub(crate) fn find_conflicts(
        &self,
        path: &VolumePath,
        wanted: &Listing,
    ) -> Result<BTreeSet<String>, NamedVolumeError> {
        let volume = self.directory(path);
        let data = volume.join("data");
        if !data.exists() {
            return Ok(BTreeSet::new());
        }
        if wanted.is_large || large_project::is_large(&volume) {
            let conflicts = large_project::find_conflicts(&volume, &wanted.files);
            return Ok(conflicts.map_err(|error| failed("compare the project's files with", &data, error))?);
        }
        let changes =
            Tree::open(&data).and_then(|tree| compare(&tree, &load::<Record>(&volume, RECORD_FILE)?, wanted));
        Ok(changes.map_err(|error| failed("compare the project's files with", &data, error))?.conflicts)
    }

    /// Lets the next launch with these files win the current conflicts, and returns those. Until then, the container
    /// that has changed the files may still run.
    pub(crate) fn allow_overwrite(
        &self,
        path: &VolumePath,
        wanted: &Listing,
    ) -> Result<BTreeSet<String>, NamedVolumeError> {
        let _guard = lock(&LOCK);
        let conflicts = self.find_conflicts(path, wanted)?;
        if !conflicts.is_empty() {
            let mut forced: Forced = wanted.files.clone();
            forced.retain(|file, _| conflicts.contains(file));
            store(&self.directory(path), FORCED_FILE, &forced)?;
        }
        Ok(conflicts)
    }

    /// Updates an [opened](Self::open) volume. Returns the relative paths of the project's files and directories.
    pub(crate) fn copy_project(
        &self,
        path: &VolumePath,
        about: &CopiedDirectory,
        files: &BTreeMap<String, ProjectFile>,
    ) -> Result<BTreeSet<PathBuf>, NamedVolumeError> {
        let _guard = lock(&LOCK);
        let volume = self.directory(path);
        let failure = |error: io::Error| failed("copy the project's files to", &volume, error);
        let tree = Tree::open(&volume.join("data")).map_err(failure)?;
        let hashes = files.iter().map(|(path, file)| (path.clone(), hash(&file.content)));
        let wanted = Listing { directory: about.clone(), files: hashes.collect_tree(), is_large: false };
        if !files.is_empty() && large_project::is_large(&volume) {
            large_project::shrink(&volume, &tree, &wanted)?;
        }
        let before: Record = load(&volume, RECORD_FILE).map_err(failure)?;
        let mut record = before.clone();
        // An empty source removes nothing.
        let known = if files.is_empty() { &Record::new() } else { &before };
        let mut changes = compare(&tree, known, &wanted).map_err(failure)?;
        let forced: Forced = load(&volume, FORCED_FILE).map_err(failure)?;
        let (due, later): (Forced, Forced) =
            forced.into_iter().partition(|(file, hash)| wanted.files.get(file) == Some(hash));
        due.keys().try_for_each(|file| resolve(&tree, &mut changes, file)).map_err(failure)?;
        self.keep_replaced(path, &changes.replaced)?;
        record.retain(|path, _| files.is_empty() || files.contains_key(path) || about.is_covered(path));
        write(&tree, &mut changes, files, &mut record).map_err(failure)?;
        for empty in &about.empty {
            match tree.directory(Path::new(empty), true) {
                Err(error) if !is_obstructed(&error) => return Err(failure(error).into()),
                _ => {}
            }
        }
        if !changes.conflicts.is_empty() {
            // `tepui apply` refuses these, but a restart or a rollback must not fail.
            tracing::warn!(volume = %path, files = ?changes.conflicts, "keeping files that a container has changed");
        }
        if record != before {
            store(&volume, RECORD_FILE, &record)?;
        }
        if !due.is_empty() {
            store(&volume, FORCED_FILE, &later)?;
        }
        let all = files.keys().chain(&about.empty).flat_map(|path| Path::new(path).ancestors());
        Ok(all.filter(|path| !path.as_os_str().is_empty()).map(Path::to_owned).collect_tree())
    }

    /// Puts the old copies of files into the trash, as a volume `NAME.replaced`.
    fn keep_replaced(
        &self,
        path: &VolumePath,
        files: &BTreeMap<String, Vec<u8>>,
    ) -> Result<(), NamedVolumeError> {
        if files.is_empty() {
            return Ok(());
        }
        // After a crash, the agent's next start deletes what is in this directory.
        let staging = self.paths.work_dir().join(DESTROYED).join(hex::encode(random::<8>()));
        Directories::default().make(&staging)?;
        let written = Tree::open(&staging).and_then(|tree| {
            files.iter().try_for_each(|(file, content)| {
                tree.write(&format!("data/{file}"), content.as_slice(), false)
            })
        });
        written.map_err(|error| failed("write", &staging, error))?;
        let name = format!("{path}.replaced").parse().unwrap_or_else(|_| path.clone());
        Trash::new(&self.paths).add_named(&name, &staging, None, false)?;
        NamedVolumes::request_scan();
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::service::paths::Paths;

    struct Fixture {
        work: tempfile::TempDir,
        volumes: NamedVolumes,
        path: VolumePath,
        data: PathBuf,
    }

    impl Fixture {
        fn new() -> Fixture {
            let work = tempfile::tempdir().unwrap();
            let volumes = NamedVolumes::new(&Paths::new(work.path()));
            let path: VolumePath = "/shop/bind.src".parse().unwrap();
            volumes.create(&path).unwrap();
            let data = volumes.open(&path, |_| Ok(false)).unwrap();
            Fixture { work, volumes, path, data }
        }

        /// Copies files given as `path=content`. Returns the conflicts.
        fn copy(&self, files: &str) -> Vec<String> {
            let pairs = || files.split_whitespace().map(|pair| pair.split_once('=').unwrap());
            let hashes = pairs().map(|(path, text)| (path.to_owned(), hash(text.as_bytes())));
            let listing = Listing { files: hashes.collect(), ..Listing::default() };
            let conflicts = self.volumes.find_conflicts(&self.path, &listing).unwrap();
            let files = pairs().map(|(path, text)| {
                (path.to_owned(), ProjectFile { content: text.into(), is_executable: false })
            });
            self.volumes.copy_project(&self.path, &listing.directory, &files.collect()).unwrap();
            conflicts.into_iter().collect()
        }

        fn read(&self, path: &str) -> String {
            fs::read_to_string(self.data.join(path)).unwrap_or_else(|_| "-".to_owned())
        }
    }

    #[test]
    fn only_unmodified_copies_are_updated_or_removed() {
        let volume = Fixture::new();
        fs::write(volume.data.join("updated"), "").unwrap();
        assert!(volume.copy("updated=1 dir/removed=1 db=1 both=1 dropped=1").is_empty());
        for path in ["db", "both", "dropped", "own"] {
            fs::write(volume.data.join(path), "mine").unwrap();
        }
        volume.copy("");
        assert_eq!(volume.read("dir/removed"), "1");
        assert_eq!(volume.copy("updated=2 dir=2 db=1 both=2 own=2"), ["both", "own"]);
        assert_eq!(["updated", "dir"].map(|path| volume.read(path)), ["2"; 2]);
        assert_eq!(["db", "both", "dropped", "own"].map(|path| volume.read(path)), ["mine"; 4]);
        let [old] = Trash::new(&volume.volumes.paths).list().try_into().unwrap();
        assert_eq!(old.volume, "/shop/bind.src.replaced");
        for path in ["data/updated", "data/dir/removed"] {
            assert_eq!(fs::read_to_string(old.path.join(path)).unwrap(), "1");
        }
    }

    #[test]
    fn an_overwrite_waits_for_its_files_and_keeps_what_it_replaces() {
        let volume = Fixture::new();
        volume.copy("a=1");
        for path in ["a", "dir"] {
            fs::write(volume.data.join(path), "mine").unwrap();
        }
        let files = ["a", "dir/b"].map(|path| (path.to_owned(), hash(b"2"))).into();
        volume.volumes.allow_overwrite(&volume.path, &Listing { files, ..Listing::default() }).unwrap();
        volume.copy("a=1");
        assert_eq!(volume.read("a"), "mine");
        volume.copy("a=2 dir/b=2");
        assert_eq!(["a", "dir/b"].map(|path| volume.read(path)), ["2"; 2]);
        let [old] = Trash::new(&volume.volumes.paths).list().try_into().unwrap();
        assert_eq!(fs::read_to_string(old.path.join("data/a")).unwrap(), "mine");
        assert_eq!(fs::read_dir(&volume.data).unwrap().count(), 3);

        volume.copy("a=1");
        fs::write(volume.data.join("a"), "later").unwrap();
        volume.copy("a=2");
        assert_eq!(volume.read("a"), "later");
    }

    #[test]
    fn file_conflicts_with_a_directory_that_a_container_has_added_to() {
        let volume = Fixture::new();
        volume.copy("dir/inner/a=1");
        fs::write(volume.data.join("dir/inner/own"), "mine").unwrap();
        let listing = Listing { files: [("dir".to_owned(), hash(b"2"))].into(), ..Listing::default() };
        volume.volumes.allow_overwrite(&volume.path, &listing).unwrap();
        assert_eq!(volume.copy("dir=2"), ["dir"]);
        assert_eq!(volume.read("dir"), "2");
        assert_eq!(fs::read_dir(&volume.data).unwrap().count(), 2);
    }

    #[test]
    fn symlinks_in_the_volume_are_not_followed() {
        let volume = Fixture::new();
        let outside = volume.work.path().join("outside");
        fs::create_dir(&outside).unwrap();
        std::os::unix::fs::symlink(&outside, volume.data.join("dir")).unwrap();
        std::os::unix::fs::symlink(outside.join("file"), volume.data.join("file")).unwrap();
        assert_eq!(volume.copy("dir/a=1 file=1"), ["dir/a", "file"]);
        assert!(Tree::open(&volume.data).unwrap().write("../a", &b"1"[..], false).is_err());
        assert_eq!(fs::read_dir(outside).unwrap().count(), 0);
    }
}
