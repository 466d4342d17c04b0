//! Fills a volume that is still empty from an image, as Docker does: before a deploy starts its users, and at a launch.
//!
//! Running containers have mounted `data`, so it can't be replaced like the first content. The files are built elsewhere,
//! wait in `filling`, and are renamed into `data` one by one. After a crash the next launch renames the rest.

use std::fs::{self, File, Metadata, Permissions};
use std::io;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _, chown};
use std::path::Path;

use images::SnapshotError;
use model::named_volumes::VolumePath;
use rustix::fs::{CWD, RenameFlags};
use rustix::io::Errno;

use super::receipt::RECEIPT_FILE;
use super::{NamedVolumeError, NamedVolumes};
use crate::service::checkpoint::{Directories, failed, remove_tree};
use crate::service::random::random;
use crate::service::volume_dirs::{DESTROYED, VOLUME_MODE};

/// The directory beside `data` with the complete files that have yet to be renamed into it.
pub(super) const FILLING: &str = "filling";
const MODE_BITS: u32 = 0o7777;

impl NamedVolumes {
    /// Locks a volume against other launches, until the file is closed.
    pub(super) fn lock_volume(&self, path: &VolumePath) -> Result<File, NamedVolumeError> {
        let directory = self.directory(path);
        let locked = File::open(&directory).and_then(|file| file.lock().map(|()| file));
        Ok(locked.map_err(|error| failed("lock", &directory, error))?)
    }

    /// Whether a deploy may offer a volume an image's files: it is empty, and was neither imported nor restored.
    pub(crate) fn is_blank(&self, path: &VolumePath) -> Result<bool, NamedVolumeError> {
        let directory = self.directory(path);
        if !self.verify(path) {
            return Err(NamedVolumeError::Missing(path.clone()));
        }
        if self.is_sealed(path) || directory.join(RECEIPT_FILE).exists() {
            return Ok(false);
        }

        let data = directory.join("data");
        Ok(!data.exists() || is_empty(&data).map_err(|error| failed("list", &data, error))?)
    }

    /// Fills a [blank](Self::is_blank) volume before its containers start.
    pub(crate) fn fill_if_blank(
        &self,
        path: &VolumePath,
        seed: impl Fn(&Path) -> Result<bool, SnapshotError>,
    ) -> Result<(), NamedVolumeError> {
        if !self.is_blank(path)? {
            return Ok(());
        }
        self.open(path, &seed)?;
        self.fill_if_empty(path, seed)
    }

    /// Fills an [opened](Self::open) volume if it has no entries. `seed` fills an empty directory, and returns whether the
    /// image has one at the mount point. Every launch calls this, so that none sees a part of the files.
    pub(crate) fn fill_if_empty(
        &self,
        path: &VolumePath,
        seed: impl FnOnce(&Path) -> Result<bool, SnapshotError>,
    ) -> Result<(), NamedVolumeError> {
        let _lock = self.lock_volume(path)?;
        let directory = self.directory(path);
        let data = directory.join("data");
        let filling = directory.join(FILLING);
        let failure = |error| NamedVolumeError::from(failed("fill", &data, error));

        let filled = if filling.exists() {
            move_entries(&filling, &data)
        } else if is_empty(&data).map_err(failure)? {
            // After a crash, the agent's next start deletes what is in this directory.
            let staging = self.paths.work_dir().join(DESTROYED).join(hex::encode(random::<8>()));
            Directories::default().make(&staging)?;
            let committed = seed(&staging)
                .map(|has_directory| if has_directory { commit(&staging, &filling, &data) } else { Ok(()) });
            remove_tree(&staging)?;
            committed.map_err(|error| NamedVolumeError::Seed(path.clone(), error))?
        } else {
            return Ok(());
        };

        match filled {
            Err(error) if error.kind() == io::ErrorKind::CrossesDevices => {
                tracing::warn!(volume = %path, "the volume is a separate mount, so it doesn't get the image's files");
                Ok(remove_tree(&filling)?)
            }
            filled => filled.map_err(failure),
        }
    }
}

fn is_empty(directory: &Path) -> io::Result<bool> {
    Ok(fs::read_dir(directory)?.next().transpose()?.is_none())
}

/// Gives `data` the owner, mode and entries of `staging`, unless a running container has written to it meanwhile.
fn commit(staging: &Path, filling: &Path, data: &Path) -> io::Result<()> {
    let has_files = !is_empty(staging)?;
    if has_files {
        rustix::fs::syncfs(File::open(staging)?)?;
    }
    if !is_empty(data)? {
        return Ok(());
    }
    copy_access(&staging.metadata()?, data, has_files)?;
    if !has_files {
        return Ok(());
    }
    fs::rename(staging, filling)?;
    File::open(filling.parent().unwrap_or(filling))?.sync_all()?;
    move_entries(filling, data)
}

/// Docker gives an empty volume the owner and mode of the image's directory. Here a non-root user has become the owner by
/// mounting the volume, and may still run. So root's defaults never replace that user, and neither does an empty directory.
fn copy_access(image: &Metadata, data: &Path, has_files: bool) -> io::Result<()> {
    if !has_files && data.metadata()?.uid() != 0 {
        return Ok(());
    }
    let unless_root = |id: u32| (id != 0).then_some(id);
    chown(data, unless_root(image.uid()), unless_root(image.gid()))?;
    // Setting the default mode would narrow the mask of the ACL that lets further users write.
    if image.mode() & MODE_BITS != VOLUME_MODE {
        fs::set_permissions(data, Permissions::from_mode(image.mode() & MODE_BITS))?;
    }
    Ok(())
}

/// Renames the entries of `filling` into `data` without replacing any, and removes `filling`.
fn move_entries(filling: &Path, data: &Path) -> io::Result<()> {
    for entry in fs::read_dir(filling)?.collect::<io::Result<Vec<_>>>()? {
        let target = data.join(entry.file_name());
        match rustix::fs::renameat_with(CWD, entry.path(), CWD, target, RenameFlags::NOREPLACE) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(errno) => return Err(errno.into()),
        }
    }
    File::open(data)?.sync_all()?;
    fs::remove_dir_all(filling)
}

#[cfg(test)]
mod tests {
    use std::path::PathBuf;

    use super::*;
    use crate::service::paths::Paths;

    /// A volume that its first container has left empty.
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
            let path: VolumePath = "/shop/conf".parse().unwrap();
            volumes.create(&path).unwrap();
            let data = volumes.open(&path, |_| Ok(false)).unwrap();
            Fixture { work, volumes, path, data }
        }

        /// Launches a container whose image has one file, and calls `meanwhile` while that is copied.
        fn launch(&self, file: &str, meanwhile: impl FnOnce()) {
            let seed = |into: &Path| {
                fs::write(into.join(file), "image").unwrap();
                fs::set_permissions(into, Permissions::from_mode(0o750)).unwrap();
                meanwhile();
                Ok(true)
            };
            self.volumes.fill_if_empty(&self.path, seed).unwrap();
        }

        /// Leaves the state of an agent that was killed while it renamed files.
        fn interrupt(&self) {
            let filling = self.volumes.directory(&self.path).join(FILLING);
            fs::create_dir(&filling).unwrap();
            fs::write(self.data.join("a"), "container").unwrap();
            for name in ["a", "b"] {
                fs::write(filling.join(name), "image").unwrap();
            }
        }

        fn files(&self) -> Vec<String> {
            let describe = |entry: io::Result<fs::DirEntry>| {
                let entry = entry.unwrap();
                format!(
                    "{}={}",
                    entry.file_name().to_string_lossy(),
                    fs::read_to_string(entry.path()).unwrap()
                )
            };
            let mut files: Vec<String> = fs::read_dir(&self.data).unwrap().map(describe).collect();
            files.sort();
            files
        }
    }

    #[test]
    fn an_empty_volume_is_filled_in_place_by_one_image() {
        let volume = Fixture::new();
        let inode = volume.data.metadata().unwrap().ino();
        volume.launch("a", || {
            let directory = File::open(volume.volumes.directory(&volume.path)).unwrap();
            assert!(directory.try_lock().is_err(), "other launches must wait");
        });
        volume.launch("b", || {});
        assert_eq!(volume.files(), ["a=image"]);
        let metadata = volume.data.metadata().unwrap();
        assert_eq!((metadata.ino(), metadata.mode() & MODE_BITS), (inode, 0o750));
        assert!(is_empty(&volume.work.path().join(DESTROYED)).unwrap());
    }

    #[test]
    fn a_deploy_fills_a_new_volume_from_the_first_image_with_files() {
        let volume = Fixture::new();
        fs::remove_dir(&volume.data).unwrap();
        volume.volumes.fill_if_blank(&volume.path, |_| Ok(false)).unwrap();
        for file in ["a", "b"] {
            let seed = |into: &Path| Ok(fs::write(into.join(file), "image").is_ok());
            volume.volumes.fill_if_blank(&volume.path, seed).unwrap();
        }
        assert_eq!(volume.files(), ["a=image"]);
    }

    #[test]
    fn a_deploy_gives_an_imported_volume_nothing_even_if_it_is_empty() {
        let volume = Fixture::new();
        let staged = volume.work.path().join("staged");
        fs::create_dir_all(staged.join("data")).unwrap();
        volume.volumes.install(&volume.path, &staged, "run", true, None).unwrap();
        let seed = |into: &Path| Ok(fs::write(into.join("a"), "image").is_ok());
        volume.volumes.fill_if_blank(&volume.path, seed).unwrap();
        assert!(volume.files().is_empty());
    }

    #[test]
    fn a_write_during_the_copy_cancels_the_fill() {
        let volume = Fixture::new();
        volume.launch("a", || fs::write(volume.data.join("b"), "container").unwrap());
        assert_eq!(volume.files(), ["b=container"]);
        assert_eq!(volume.data.metadata().unwrap().mode() & MODE_BITS, VOLUME_MODE);
    }

    #[test]
    fn an_interrupted_fill_is_completed_without_overwriting() {
        let volume = Fixture::new();
        volume.interrupt();
        volume.launch("c", || {});
        assert_eq!(volume.files(), ["a=container", "b=image"]);
    }

    #[test]
    fn restored_data_gets_nothing_from_an_interrupted_fill() {
        let volume = Fixture::new();
        volume.interrupt();
        let staged = volume.work.path().join("staged");
        fs::create_dir_all(staged.join("data")).unwrap();
        fs::write(staged.join("data/old"), "backup").unwrap();
        volume.volumes.install(&volume.path, &staged, "run", true, None).unwrap();
        volume.launch("c", || {});
        assert_eq!(volume.files(), ["old=backup"]);
    }
}
