//! Replaces the data of named volumes, and seals those that move away. Replaced data stays in the trash until it is
//! purged, since it may be newer than what has taken its place.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, symlink};
use std::path::{Path, PathBuf};

use model::named_volumes::{VolumePath, is_volume_id};
use model::problems::{Problem, ProblemKind, Subject};
use model::volumes::transfers::VolumeRef;
use rustix::fs::{CWD, RenameFlags};
use security::access::{AccessRecord, TeamId};

use super::late_fill::FILLING;
use super::project_records::exchange;
use super::receipt::{announce_data, announce_volume};
use super::{ID_FILE, NamedVolumeError, NamedVolumes, lock_for_change};
use crate::service::checkpoint::{Directories, failed, remove_tree, replace_bytes};
use crate::service::random::random;
use crate::service::trash::{Trash, TrashEntry};
use crate::service::volume_dirs::{VOLUME_MODE, rename};

/// A symlink whose target is the seal's token. Unlike a file, it needs no block on a full disk.
const SEAL: &str = "sealed";
/// Lists the ids of the copies that this one has replaced. It outlasts a restore of the cluster,
/// which makes the master forget which copy is the newer one.
const REPLACES_FILE: &str = "replaces";

/// Swaps the data of the volume in `directory` and of an entry of the trash, in one rename.
fn swap_data(directory: &Path, entry: &TrashEntry, run: &str) -> Result<(), NamedVolumeError> {
    let (data, new_data) = (directory.join("data"), entry.path.join("data"));
    announce_data(directory, &new_data, run, Some(&entry.id))?;

    let swap = || {
        rustix::fs::renameat_with(CWD, &new_data, CWD, &data, RenameFlags::EXCHANGE)
            .map_err(|errno| failed("replace", &data, errno.into()))
    };
    Directories::write_in(&entry.path, || Directories::write_in(directory, swap))?;
    exchange(directory, &entry.path)
}

impl NamedVolumes {
    /// The real path of a volume's data; `None` before its first use.
    pub(crate) fn data(&self, path: &VolumePath) -> Result<Option<PathBuf>, NamedVolumeError> {
        if !self.verify(path) {
            return Err(NamedVolumeError::Missing(path.clone()));
        }
        let data = self.directory(path).join("data");
        let real_path = data.exists().then(|| fs::canonicalize(&data)).transpose();
        Ok(real_path.map_err(|error| failed("find", &data, error))?)
    }

    pub(crate) fn is_in_use(&self, path: &VolumePath) -> Result<bool, NamedVolumeError> {
        Ok(self.list()?.get(path).is_some_and(|users| *users > 0))
    }

    fn require_unused(&self, path: &VolumePath) -> Result<(), NamedVolumeError> {
        if self.is_in_use(path)? { Err(NamedVolumeError::InUse(path.clone())) } else { Ok(()) }
    }

    pub(crate) fn is_sealed(&self, path: &VolumePath) -> bool {
        self.directory(path).join(SEAL).is_symlink()
    }

    /// Lists the sealed volumes as problems. Nothing else shows why apps wait after an earlier client's move was
    /// interrupted.
    pub(super) fn report_seals<'a>(&self, volumes: impl Iterator<Item = &'a VolumePath>) {
        let problem = |path: &VolumePath| {
            let remedy = "if no move is running, `tepui volume move` to this same agent opens it again";
            Problem::warning(
                ProblemKind::VolumeMoving,
                Subject::new("volume", path),
                "its users wait for its move",
                remedy,
            )
            .owned_by(path.directory())
        };
        serving::problems::set("sealed volumes", volumes.filter(|path| self.is_sealed(path)).map(problem));
    }

    /// Seals a volume: all claims are refused, also after a restart.
    /// The data is unchanged for as long as this returns the same token.
    pub(crate) fn seal(&self, path: &VolumePath) -> Result<String, NamedVolumeError> {
        let _guard = lock_for_change();
        // Fails if the volume is missing.
        self.data(path)?;
        self.require_unused(path)?;
        let directory = self.directory(path);
        let link = directory.join(SEAL);
        if let Ok(token) = fs::read_link(&link) {
            return Ok(token.display().to_string());
        }
        let token = hex::encode(random::<8>());
        Directories::write_in(&directory, || {
            symlink(&token, &link).map_err(|error| failed("create", &link, error))
        })?;
        Ok(token)
    }

    pub(crate) fn unseal(&self, path: &VolumePath) -> Result<(), NamedVolumeError> {
        if self.is_sealed(path) {
            let directory = self.directory(path);
            let link = directory.join(SEAL);
            Directories::write_in(&directory, || {
                fs::remove_file(&link).map_err(|error| failed("remove", &link, error))
            })?;
            NamedVolumes::request_scan();
        }
        Ok(())
    }

    /// Makes `staged/data` the data of a volume, in one rename. Returns the id, which an existing volume keeps.
    /// [`Self::find_installed`] finds it again by `run`.
    pub(crate) fn install(
        &self,
        path: &VolumePath,
        staged: &Path,
        run: &str,
        may_replace: bool,
        team: Option<TeamId>,
    ) -> Result<String, NamedVolumeError> {
        let _guard = lock_for_change();
        self.require_unused(path)?;
        let directory = self.directory(path);
        let (data, new_data) = (directory.join("data"), staged.join("data"));
        let trash = Trash::new(&self.paths);

        // Without an intact volume, the staged directory becomes a new one. Otherwise only its data is swapped in, below.
        if !self.verify(path) {
            self.check_count(path)?;
            if directory.exists() {
                // Keep the directory of a volume that has lost its data: its disk may come back.
                trash.keep(&VolumeRef::named(path), &directory, team)?;
            }

            // A volume that was never used still gets its image's files. This fails unless the directory is empty.
            if new_data
                .metadata()
                .is_ok_and(|metadata| metadata.uid() == 0 && metadata.mode() & 0o7777 == VOLUME_MODE)
            {
                let _ = fs::remove_dir(&new_data);
            }

            let id = hex::encode(random::<6>());
            Directories::write_in(staged, || replace_bytes(&staged.join(ID_FILE), id.as_bytes()))?;
            announce_volume(staged, run)?;
            rename(staged, &directory)?;
            return Ok(id);
        }

        if data.exists() && !may_replace {
            return Err(NamedVolumeError::Exists(path.clone()));
        }

        // The rest of an interrupted fill must not join the new data.
        remove_tree(&directory.join(FILLING))?;
        self.unseal(path)?;
        self.confirm(path)?;

        if data.exists() {
            // The new data passes through the trash, so the old data is never in a directory that a restart empties.
            swap_data(&directory, &trash.keep(&VolumeRef::named(path), staged, team)?, run)?;
        } else {
            announce_data(&directory, &new_data, run, None)?;
            rename(&new_data, &data)?;
            exchange(&directory, staged)?;
        }

        Ok(self.read_id(path)?.map_or_else(|| self.write_id(path, None), Ok)?)
    }

    /// Swaps the data of a volume and of its replaced copy with this id, and returns the id of the volume.
    pub(crate) fn reinstall(
        &self,
        path: &VolumePath,
        id: &str,
        run: &str,
        grants: &AccessRecord,
    ) -> Result<String, NamedVolumeError> {
        let _guard = lock_for_change();
        self.require_unused(path)?;
        // Fails if the volume is missing.
        self.data(path)?;

        let directory = self.directory(path);
        let is_wanted = |entry: &TrashEntry| {
            entry.id == id && entry.volume == path.to_string() && !entry.is_of_deleted_team(grants)
        };
        let swap = |entry: &TrashEntry| {
            remove_tree(&directory.join(FILLING))?;
            self.confirm(path)?;
            swap_data(&directory, entry, run)
        };
        if !Trash::new(&self.paths).refill(is_wanted, swap)? {
            return Err(
                failed("find the replaced copy", Path::new(id), std::io::ErrorKind::NotFound.into()).into()
            );
        }
        Ok(self.read_id(path)?.map_or_else(|| self.write_id(path, None), Ok)?)
    }

    /// The ids of the copies that this one has replaced.
    pub(super) fn read_replaced(&self, path: &VolumePath) -> Vec<String> {
        let lines = fs::read_to_string(self.directory(path).join(REPLACES_FILE)).unwrap_or_default();
        lines.lines().filter(|id| is_volume_id(id)).map(str::to_owned).collect()
    }

    /// Stores the ids of the copies that this one has replaced. An empty list leaves the stored ones as they are.
    pub(super) fn write_replaced(&self, path: &VolumePath, ids: &[String]) -> Result<(), NamedVolumeError> {
        if !ids.is_empty() && self.read_replaced(path) != ids {
            let directory = self.directory(path);
            let write = || replace_bytes(&directory.join(REPLACES_FILE), ids.join("\n").as_bytes());
            Directories::write_in(&directory, write)?;
        }
        Ok(())
    }

    /// Records which copies the one with this id has replaced. Does nothing if the volume here has another id.
    pub(crate) fn succeed(
        &self,
        path: &VolumePath,
        id: &str,
        replaces: &[String],
    ) -> Result<(), NamedVolumeError> {
        let _guard = lock_for_change();
        if self.read_id(path)?.as_deref() == Some(id) { self.write_replaced(path, replaces) } else { Ok(()) }
    }

    /// Moves the copy with this id to the trash, because another one has replaced it. Does nothing if the id differs.
    pub(crate) fn retire(
        &self,
        path: &VolumePath,
        id: &str,
        team: Option<TeamId>,
        is_diverged: bool,
    ) -> Result<(), NamedVolumeError> {
        let _guard = lock_for_change();
        if self.read_id(path)?.as_deref() != Some(id) {
            return Ok(());
        }
        self.require_unused(path)?;
        // A master that is restored to an earlier state then follows the newer copy.
        self.note_deletion(id)?;
        let trash = Trash::new(&self.paths);
        let kept = trash.keep_replaced(&VolumeRef::named(path), &self.directory(path), team, is_diverged)?;
        // With its old id it would be retired again as soon as it leaves the trash.
        Ok(remove_tree(&kept.path.join(ID_FILE))?)
    }
}

#[cfg(test)]
mod tests {
    use model::ContainerId;

    use super::*;
    use crate::service::named_volumes::Claim;
    use crate::service::paths::Paths;

    #[test]
    fn a_replaced_copy_and_its_volume_swap_their_data() {
        let work = tempfile::tempdir().unwrap();
        let volumes = NamedVolumes::new(&Paths::new(work.path()));
        let [path, other] = ["/shop/data", "/shop/other"].map(|path| path.parse::<VolumePath>().unwrap());
        for (path, text) in [(&other, "other"), (&path, "old"), (&path, "new")] {
            let staged = work.path().join(text);
            fs::create_dir_all(staged.join("data")).unwrap();
            fs::write(staged.join("data/file"), text).unwrap();
            volumes.install(path, &staged, text, true, None).unwrap();
        }
        let displaced = volumes.find_displaced(&path, "new").unwrap();
        let Some(model::stack_restores::VolumeData::Replaced(id)) = &displaced else {
            panic!("{displaced:?}")
        };

        let grants = AccessRecord::default();
        assert!(volumes.reinstall(&other, id, "stolen", &grants).is_err());
        for (run, expected) in [("undo", "old"), ("redo", "new")] {
            assert_eq!(volumes.find_displaced(&path, run).unwrap(), None);
            volumes.reinstall(&path, id, run, &grants).unwrap();

            assert_eq!(fs::read_to_string(volumes.directory(&path).join("data/file")).unwrap(), expected);
            assert_eq!(volumes.find_displaced(&path, run).unwrap(), displaced);
        }
    }

    #[test]
    fn replaced_data_is_kept_and_a_sealed_volume_has_no_writer() {
        let work = tempfile::tempdir().unwrap();
        let volumes = NamedVolumes::new(&Paths::new(work.path()));
        let path: VolumePath = "/shop/data".parse().unwrap();
        let install = |text: &str, may_replace| {
            let staged = work.path().join(text);
            fs::create_dir_all(staged.join("data")).unwrap();
            fs::write(staged.join("data/file"), text).unwrap();
            fs::write(staged.join("copied"), text).unwrap();
            volumes.install(&path, &staged, text, may_replace, None)
        };
        let id = install("first", false).unwrap();
        assert!(matches!(install("second", false), Err(NamedVolumeError::Exists(_))));

        let container = ContainerId::new("c");
        let claims = [Claim::new(path.clone(), true)];
        volumes.claim(&container, &claims).unwrap();
        assert!(install("second", true).is_err() && volumes.seal(&path).is_err());
        volumes.release(&container).unwrap();
        assert_eq!(install("second", true).unwrap(), id);

        let token = volumes.seal(&path).unwrap();
        assert_eq!(volumes.seal(&path).unwrap(), token);
        assert!(matches!(volumes.claim(&container, &claims), Err(NamedVolumeError::Sealed(_))));
        volumes.succeed(&path, &id, &["0123456789ab".to_owned()]).unwrap();
        let held = volumes.scan().unwrap().volumes.remove(0);
        assert!(held.is_sealed && held.replaces == ["0123456789ab"]);
        volumes.retire(&path, &id, None, false).unwrap();
        let kept = Trash::new(&volumes.paths).list();
        for file in ["data/file", "copied"] {
            let texts: Vec<_> =
                kept.iter().map(|entry| fs::read_to_string(entry.path.join(file)).unwrap()).collect();
            assert_eq!(texts, ["first", "second"]);
        }
    }
}
