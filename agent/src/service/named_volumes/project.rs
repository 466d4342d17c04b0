//! Copies the files of a Compose project into a volume, by comparing three versions of each: the project's, the
//! volume's, and the one that was copied last. [`model::project_files`] has the rules. What a container has written is
//! replaced only on request, and whatever is replaced or removed goes to the trash first.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::{self, File};
use std::io::{self, Read as _};
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

use model::named_volumes::VolumePath;
use model::project_files::{
    CopiedDirectory, CopiedFiles, Dropped, LINK, Listing, MAX_LARGE_BYTES, MAX_LARGE_ENTRIES, Owners,
    Verdict, Writes, judge, short_hash,
};

use super::project_records::{Copied, OwnAccess, Record, load, store};
use super::project_source::{Entries, ProjectSource, hash};
use super::staged::StagedFiles;
use super::tree::{Access, Found, Tree, inside, is_obstructed};
use super::{NamedVolumeError, NamedVolumes};
use crate::service::checkpoint::{Directories, failed, remove_tree};
use crate::service::random::random;
use crate::service::trash::Trash;
use crate::service::volume_dirs::DESTROYED;

/// Has the hashes of the files that win their next conflict, by their paths.
const FORCED_FILE: &str = "forced";
/// Maximum number of [`Writes::added`].
const MAX_ADDED: usize = 10_000;
/// A file is binary if it has a NUL among this many first bytes.
const SAMPLE_BYTES: u64 = 64 << 10;

type Forced = BTreeMap<String, String>;

/// In that file, the key of a mount's [`Listing::removal`]. Unlike the paths of files, it is empty or absolute.
fn removal_key(about: &CopiedDirectory) -> String {
    about.only.as_ref().map(|only| format!("/{only}")).unwrap_or_default()
}

/// What a launch wants in a volume.
pub(crate) struct ProjectCopy {
    pub source: ProjectSource,
    pub about: CopiedDirectory,
    /// Whether numeric owners apply. Otherwise the runtime gives them to the container's user.
    pub keeps_owners: bool,
}

/// A volume whose files no other launch or request changes meanwhile. Those of other volumes don't wait.
struct Locked {
    _lock: File,
    directory: PathBuf,
    tree: Tree,
    record: Record,
}

#[derive(Default)]
struct Changes {
    /// The files to write, each with whether it replaces one.
    written: BTreeMap<String, bool>,
    /// The files to write whose path is blocked by a directory, or by a file in place of a parent. The obstacle is renamed.
    obstructed: BTreeSet<String>,
    removed: BTreeSet<String>,
    kept: BTreeSet<String>,
    conflicts: BTreeSet<String>,
}

/// What a volume has at a path now: a file's hash, or for a symlink its target behind the prefix `LINK`.
pub(super) fn current(tree: &Tree, path: &str) -> io::Result<Found<String>> {
    match tree.read_link(path) {
        Some(target) => Ok(Found::File(format!("{LINK}{target}"))),
        None => tree.read_with(path, MAX_LARGE_BYTES, hash),
    }
}

impl Locked {
    fn open(directory: PathBuf) -> io::Result<Locked> {
        let lock = File::open(&directory)?;
        lock.lock()?;
        let tree = Tree::open(&directory.join("data"))?;
        Ok(Locked { _lock: lock, tree, record: Record::load(&directory)?, directory })
    }

    /// Whether the file at this path still has the content that was copied last.
    fn is_as_copied(&self, path: &str) -> io::Result<bool> {
        let last_hash = self.record.files.get(path).map(|copied| &copied.hash);
        Ok(matches!(current(&self.tree, path)?, Found::File(hash) if Some(&hash) == last_hash))
    }

    /// Whether a container has added, changed or deleted a file. Errors count as a change.
    fn is_written(&self, about: &CopiedDirectory) -> bool {
        let is_foreign = |path: &str| !about.is_covered(path) && !self.record.files.contains_key(path);
        let mut copied_paths = self.record.files.keys().filter(|path| !about.is_covered(path));
        self.tree.has_file(2 * MAX_LARGE_ENTRIES, is_foreign).unwrap_or(true)
            || copied_paths.any(|path| !self.is_as_copied(path).unwrap_or(false))
    }

    fn list_writes(&self, listing: &Listing) -> io::Result<Writes> {
        let about = &listing.directory;
        let mut writes = Writes::default();
        for (path, copied) in self.record.files.iter().filter(|(path, _)| !about.is_covered(path)) {
            let list = match current(&self.tree, path)? {
                Found::File(hash) if hash == copied.hash => continue,
                Found::Nothing => &mut writes.deleted,
                Found::File(_) | Found::Other => &mut writes.changed,
            };
            list.insert(path.clone(), copied.hash.clone());
        }

        // Mounts leave empty files behind.
        let is_empty = |path: &str| matches!(self.tree.read_with(path, 0, |_| Ok(())), Ok(Found::File(())));
        let is_full = self.tree.has_file(2 * MAX_LARGE_ENTRIES, |path| {
            if !about.is_covered(path) && !self.record.files.contains_key(path) && !is_empty(path) {
                writes.added.insert(path.to_owned());
            }
            writes.added.len() == MAX_ADDED
        });
        writes.is_partial = is_full.unwrap_or(true);

        for path in listing.files.keys() {
            if matches!(self.tree.read_with(path, u64::MAX, is_binary)?, Found::File(true)) {
                writes.binary.insert(path.clone());
            }
        }
        Ok(writes)
    }

    /// The copied files by the record. The volume isn't inspected, so `is_written` is always false.
    fn list(&self) -> CopiedFiles {
        let files = self.record.files.iter().map(|(path, copied)| (path.clone(), copied.is_kept));
        CopiedFiles { files: files.collect(), ..CopiedFiles::default() }
    }

    /// Decides what to do with the project's file whose hash is `new_hash`. `None` if the path is obstructed: a directory is
    /// there, or a file is in place of its parent.
    fn judge(&self, path: &str, new_hash: &str) -> io::Result<Option<Verdict>> {
        let last_hash = self.record.files.get(path).map(|copied| copied.hash.as_str());
        if last_hash == Some(new_hash) {
            return Ok(Some(Verdict::Keep));
        }
        Ok(match current(&self.tree, path)? {
            Found::Nothing => Some(judge(last_hash, None, new_hash)),
            Found::File(hash) => Some(judge(last_hash, Some(&hash), new_hash)),
            Found::Other => None,
        })
    }

    /// Those of the paths whose files no container has changed since they were copied.
    fn only_as_copied(&self, paths: impl IntoIterator<Item = String>) -> io::Result<BTreeSet<String>> {
        let mut unchanged = BTreeSet::new();
        for path in paths {
            if self.is_as_copied(&path)? {
                unchanged.insert(path);
            }
        }
        Ok(unchanged)
    }

    /// The files of `listing` that would overwrite a container's changes. The listing may be any part of the project.
    fn find_conflicts(&self, listing: &Listing) -> io::Result<BTreeSet<String>> {
        let mut conflicts = BTreeSet::new();
        let mut obstructed = Vec::new();
        for (path, new) in &listing.files {
            match self.judge(path, new)? {
                Some(Verdict::Conflict) => conflicts.extend([path.clone()]),
                None => obstructed.push(path),
                Some(_) => {}
            }
        }

        // A project can't have a file above or below another file, so it has dropped the copied files around these paths.
        let mut dropped = Vec::new();
        for path in &obstructed {
            let copied_ancestors = Path::new(path)
                .ancestors()
                .filter_map(|ancestor| self.record.files.get_key_value(ancestor.to_str()?));
            let blocking_files = copied_ancestors.chain(self.record.files.range(inside(path)));
            dropped
                .extend(blocking_files.filter(|(_, copied)| !copied.is_kept).map(|(path, _)| path.clone()));
        }
        if !dropped.is_empty() && self.is_written(&listing.directory) {
            dropped.clear();
        }

        let removed = self.only_as_copied(dropped)?;
        for path in obstructed {
            if !self.tree.is_cleared_by(path, &removed)? {
                conflicts.insert(path.clone());
            }
        }
        Ok(conflicts)
    }

    /// Decides what happens to each file. Entries of `forced` that match the project are applied, and removed from it.
    fn plan(&self, entries: &Entries, about: &CopiedDirectory, forced: &mut Forced) -> io::Result<Changes> {
        let project = entries.files.keys().map(String::as_str).collect();
        let mut copied = self.list();
        let mut dropped = copied.compare(&project, about);

        // A forced removal names exactly this set of dropped files by its hash. Otherwise the comparison is repeated after
        // checking for a container's writes, which is expensive.
        let removal = removal_key(about);
        if !dropped.is_empty() && forced.get(&removal) == Some(&hash(dropped.text().as_bytes())?) {
            forced.remove(&removal);
            dropped.removed.append(&mut dropped.kept);
        } else if !dropped.removed.is_empty() {
            copied.is_written = self.is_written(about);
            dropped = copied.compare(&project, about);
        }

        let Dropped { removed, kept } = dropped;
        let mut changes = Changes { removed: self.only_as_copied(removed)?, kept, ..Changes::default() };
        for (path, (_, new)) in &entries.files {
            let is_forced = forced.get(path) == Some(&new.hash) && forced.remove(path).is_some();
            let replaces = match self.judge(path, &new.hash)? {
                Some(Verdict::Keep) => continue,
                Some(Verdict::Create) => false,
                Some(Verdict::Replace) => true,
                Some(Verdict::Conflict) if is_forced => true,
                None if self.tree.is_cleared_by(path, &changes.removed)? => false,
                None if is_forced => {
                    changes.obstructed.insert(path.clone());
                    false
                }
                Some(Verdict::Conflict) | None => {
                    changes.conflicts.insert(path.clone());
                    continue;
                }
            };
            changes.written.insert(path.clone(), replaces);
        }
        Ok(changes)
    }

    /// Carries the changes out, and notes them in the record.
    fn write(&mut self, entries: &Entries, changes: &Changes, copy: &Target<'_>) -> io::Result<()> {
        let tree = &self.tree.for_changes(changes.written.len() + changes.removed.len())?;
        if self.record.files.is_empty() && !copy.keeps_owners {
            // A new volume is filled from the image, with its owners. The runtime gives only root's to the user.
            let owned_directories = entries.directories.iter().filter(|(_, owner)| owner.is_some());
            for directory in owned_directories.filter_map(|(path, _)| tree.directory(path, false).ok()) {
                fchown(directory, Some(0), Some(0))?;
            }
        }

        for path in &changes.removed {
            tree.remove(path)?;
        }
        self.record.files.retain(|path, copied| {
            // Another mount decides about the files that this one doesn't see.
            if copy.about.is_covered(path) && !entries.files.contains_key(path) {
                return true;
            }
            copied.is_kept = changes.kept.contains(path);
            if copied.is_kept { has_entry(tree, path) } else { entries.files.contains_key(path) }
        });

        self.write_files(tree, entries, changes, copy)?;
        create_directories(tree, entries, copy)?;
        tree.sync_all()
    }

    /// Writes and records the project's files, except those with a conflict.
    fn write_files(
        &mut self,
        tree: &Tree,
        entries: &Entries,
        changes: &Changes,
        copy: &Target<'_>,
    ) -> io::Result<()> {
        let mut staged = StagedFiles::new(tree, copy.staging)?;
        for (path, (content, new)) in &entries.files {
            if changes.conflicts.contains(path) {
                continue;
            }

            let last = self.record.files.get(path);
            let access = access(last, new, copy.keeps_owners);
            let Some(&replaces) = changes.written.get(path) else {
                // The content stays, but the mode or the owner may have changed.
                if last.map_or((false, None), |last| (last.is_executable, last.own_access))
                    != (new.is_executable, new.own_access)
                {
                    tree.set_access(path, access)?;
                }
                if last != Some(new) {
                    self.record.files.insert(path.clone(), new.clone());
                }
                continue;
            };

            if changes.obstructed.contains(path) && has_entry(tree, path) {
                tree.move_aside(Path::new(path), &format!(".replaced-{}", hex::encode(random::<4>())))?;
            }
            match staged.add(path, content, access, replaces) {
                // A running container has put a file in place of a directory.
                Err(error) if is_obstructed(&error) && !replaces => {}
                added => added?,
            }
        }

        for path in staged.place()? {
            self.record.files.insert(path.to_owned(), entries.files[path].1.clone());
        }
        let is_skipped = |(path, (_, new)): &(&String, &(_, Copied))| {
            self.record.files.get(*path).is_none_or(|last| last.hash != new.hash)
        };
        let skipped = entries.files.iter().filter(is_skipped).map(|(path, _)| path.clone()).collect();
        self.record.skipped = (!self.record.layers.is_empty()).then_some(skipped);
        Ok(())
    }
}

/// Creates the project's directories unless they are obstructed, and initializes their owners.
fn create_directories(tree: &Tree, entries: &Entries, copy: &Target<'_>) -> io::Result<()> {
    let empty_directories = copy.about.empty.iter().map(Path::new);
    for directory in entries.directories.keys().map(PathBuf::as_path).chain(empty_directories) {
        if let Err(error) = tree.directory(directory, true)
            && !is_obstructed(&error)
        {
            return Err(error);
        }
    }

    for (path, owner) in &entries.directories {
        if let Some(owner) = *owner {
            tree.initialize_access(path, owner, copy.keeps_owners)?;
        }
    }
    Ok(())
}

fn is_binary(file: io::Take<File>) -> io::Result<bool> {
    let mut sample = Vec::new();
    file.take(SAMPLE_BYTES).read_to_end(&mut sample)?;
    Ok(sample.contains(&0))
}

/// Whether the volume has anything at `path`; `false` if it can't be read.
fn has_entry(tree: &Tree, path: &str) -> bool {
    tree.read_with(path, u64::MAX, |_| Ok(())).is_ok_and(|found| !matches!(found, Found::Nothing))
}

/// A [`ProjectCopy`] whose source has been read.
struct Target<'a> {
    about: &'a CopiedDirectory,
    keeps_owners: bool,
    /// An empty directory for the files on their way.
    staging: &'a Path,
}

/// Chooses the mode and owner of a written file. It keeps those that a container has set, until the project changes them.
fn access(last: Option<&Copied>, new: &Copied, keeps_owners: bool) -> Access {
    let is_executable = new.is_executable;
    match (last.and_then(|last| last.own_access), new.own_access) {
        (old_access, new_access) if old_access == new_access => Access::Inherited {
            is_executable,
            default: new_access.map_or(0o644, |new_access| new_access.mode),
        },
        (_, Some(OwnAccess { mode, uid, gid })) => {
            Access::Exact { mode, owner: keeps_owners.then_some((uid, gid)) }
        }
        (_, None) => Access::Exact { mode: if is_executable { 0o755 } else { 0o644 }, owner: None },
    }
}

impl NamedVolumes {
    /// Runs a request on a locked volume. For a volume that was never used, returns the default value instead.
    fn with_project<T: Default>(
        &self,
        path: &VolumePath,
        request: impl FnOnce(&Locked) -> io::Result<T>,
    ) -> Result<T, NamedVolumeError> {
        let directory = self.directory(path);
        if !directory.join("data").exists() {
            return Ok(T::default());
        }
        let result = Locked::open(directory.clone()).and_then(|volume| request(&volume));
        Ok(result.map_err(|error| failed("compare the project's files with", &directory, error))?)
    }

    /// The files that have changed both in a project and in its volume.
    pub(crate) fn find_conflicts(
        &self,
        path: &VolumePath,
        listing: &Listing,
    ) -> Result<BTreeSet<String>, NamedVolumeError> {
        self.with_project(path, |volume| volume.find_conflicts(listing))
    }

    /// The files of a listing that would replace those in the volume, which no container has changed.
    pub(crate) fn find_edits(
        &self,
        path: &VolumePath,
        listing: &Listing,
    ) -> Result<BTreeSet<String>, NamedVolumeError> {
        self.with_project(path, |volume| {
            let mut edits = BTreeSet::new();
            for (file, hash) in &listing.files {
                if volume.judge(file, hash)? == Some(Verdict::Replace) {
                    edits.insert(file.clone());
                }
            }
            Ok(edits)
        })
    }

    /// Copies a project's files into a volume that containers have mounted. `owners` has relative paths.
    pub(crate) fn deliver(
        &self,
        path: &VolumePath,
        source: ProjectSource,
        about: CopiedDirectory,
        owners: &Owners,
    ) -> Result<(), NamedVolumeError> {
        if self.is_sealed(path) {
            return Err(NamedVolumeError::Sealed(path.clone()));
        }

        // A user other than root has become the owner by mounting the directory, and must be able to read the files.
        let data = self.directory(path).join("data");
        let top = Path::new(about.only.as_deref().unwrap_or_default());
        let opened = Tree::open(&data).and_then(|tree| File::from(tree.directory(top, false)?).metadata());
        let keeps_owners = opened.map_err(|error| failed("open", &data.join(top), error))?.uid() == 0;
        self.copy_project(path, ProjectCopy { source, about, keeps_owners })?;
        self.set_directories(path, Path::new(""), owners, keeps_owners)
    }

    /// The files that came from a project. With `inspects`, all are read to tell whether a container has written any.
    pub(crate) fn list_copied(
        &self,
        path: &VolumePath,
        about: &CopiedDirectory,
        inspects: bool,
    ) -> Result<CopiedFiles, NamedVolumeError> {
        self.with_project(path, |volume| {
            let hashes =
                volume.record.files.values().map(|copied| short_hash(&copied.hash).to_owned()).collect();
            Ok(CopiedFiles { is_written: inspects && volume.is_written(about), hashes, ..volume.list() })
        })
    }

    /// What containers have done to a directory. All copied files are read.
    pub(crate) fn list_writes(
        &self,
        path: &VolumePath,
        listing: &Listing,
    ) -> Result<Writes, NamedVolumeError> {
        self.with_project(path, |volume| volume.list_writes(listing))
    }

    /// Records that the next launch with these files may overwrite the current conflicts, and returns the conflicts.
    /// Nothing is overwritten now, since the container that has changed the files may still run.
    pub(crate) fn allow_overwrite(
        &self,
        path: &VolumePath,
        listing: &Listing,
    ) -> Result<BTreeSet<String>, NamedVolumeError> {
        self.with_project(path, |volume| {
            let conflicts = volume.find_conflicts(listing)?;
            let removal = removal_key(&listing.directory);
            // What was allowed for the mounts of other parts of the volume stays.
            let mut forced: Forced = load(&volume.directory, FORCED_FILE)?;
            forced.retain(|key, _| {
                let is_removal = key.is_empty() || key.starts_with('/');
                if is_removal { *key != removal } else { listing.directory.is_covered(key) }
            });
            let conflicting = listing.files.iter().filter(|(file, _)| conflicts.contains(*file));
            forced.extend(conflicting.map(|(file, hash)| (file.clone(), hash.clone())));
            forced.extend(listing.removal.clone().map(|digest| (removal, digest)));
            if !forced.is_empty() {
                store(&volume.directory, FORCED_FILE, &forced).map_err(io::Error::other)?;
            }
            Ok(conflicts)
        })
    }

    /// Copies a project's files into an [opened](Self::open) volume, skipping conflicts. Safe to repeat after a crash.
    pub(crate) fn copy_project(&self, path: &VolumePath, copy: ProjectCopy) -> Result<(), NamedVolumeError> {
        let ProjectCopy { source, about, keeps_owners } = copy;
        let directory = self.directory(path);
        let failure = |error: io::Error| failed("copy the project's files to", &directory, error);
        let mut volume = Locked::open(directory.clone()).map_err(failure)?;
        let old_record = volume.record.clone();
        let stored_forced: Forced = load(&directory, FORCED_FILE).map_err(failure)?;

        volume.record.layers = match &source {
            ProjectSource::Image(layers) => {
                layers.iter().map(fs::canonicalize).collect::<io::Result<_>>().map_err(failure)?
            }
            ProjectSource::Files(_) => Vec::new(),
        };
        // Layers are named by their content, so the same layers were copied already.
        if !old_record.layers.is_empty()
            && old_record.layers == volume.record.layers
            && stored_forced.is_empty()
        {
            return Ok(());
        }

        let entries = source.read(&old_record).map_err(failure)?;
        let mut forced = stored_forced.clone();
        let changes = volume.plan(&entries, &about, &mut forced).map_err(failure)?;

        // The old copy of a file that was never changed is still in the previous definition.
        if !self.is_provisional(path) {
            let replaced = changes.written.iter().filter(|(_, replaces)| **replaces).map(|(file, _)| file);
            self.keep_in_trash(path, &volume.tree, &Vec::from_iter(replaced.chain(&changes.removed)))?;
        }

        let staging = self.make_staging()?;
        let written =
            volume.write(&entries, &changes, &Target { about: &about, keeps_owners, staging: &staging });
        remove_tree(&staging)?;
        written.map_err(failure)?;
        if !changes.conflicts.is_empty() {
            // `tepui apply` refuses these, but a restart or a rollback must not fail.
            tracing::warn!(volume = %path, files = changes.conflicts.len(), "keeping files that a container has changed");
        }

        if volume.record != old_record {
            volume.record.store(&directory)?;
        }
        if forced != stored_forced {
            store(&directory, FORCED_FILE, &forced)?;
        }

        drop(volume);
        if self.is_provisional(path) {
            // The scan begins to watch the new file.
            NamedVolumes::request_scan();
        }
        Ok(())
    }

    /// Gives the directories of a volume that is mounted at `target` their modes and owners.
    pub(crate) fn set_directories(
        &self,
        path: &VolumePath,
        target: &Path,
        owners: &Owners,
        keeps_owners: bool,
    ) -> Result<(), NamedVolumeError> {
        let data = self.directory(path).join("data");
        for (directory, owner) in owners.iter().filter(|(_, owner)| owner.directory_mode.is_some()) {
            if let Ok(subpath) = Path::new(directory).strip_prefix(target) {
                let result =
                    Tree::open(&data).and_then(|tree| tree.initialize_access(subpath, *owner, keeps_owners));
                result.map_err(|error| failed("set the mode of", &data.join(subpath), error))?;
            }
        }
        Ok(())
    }

    /// After a crash, the agent's next start deletes what is in this directory.
    fn make_staging(&self) -> Result<PathBuf, NamedVolumeError> {
        let staging = self.paths.work_dir().join(DESTROYED).join(hex::encode(random::<8>()));
        Directories::default().make(&staging)?;
        Ok(staging)
    }

    /// Links files into the trash, as a volume `NAME.replaced`.
    fn keep_in_trash(
        &self,
        path: &VolumePath,
        tree: &Tree,
        files: &[&String],
    ) -> Result<(), NamedVolumeError> {
        if files.is_empty() {
            return Ok(());
        }
        let staging = self.make_staging()?;
        let linked = Tree::open(&staging).and_then(|into| tree.link_all(files, &into, "data"));
        linked.map_err(|error| failed("write", &staging, error))?;
        let name = format!("{path}.replaced").parse().unwrap_or_else(|_| path.clone());
        Trash::new(&self.paths).add_named(&name, &staging, None, false)?;
        NamedVolumes::request_scan();
        Ok(())
    }
}
