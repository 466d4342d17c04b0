//! Refuses launches on a persistent volume that is being moved, or was replaced. All calls are blocking.
//!
//! The seal stays after the move: a scheduler that is restored to an earlier state must not start on the old data.

use std::fs;
use std::os::unix::fs::symlink;
use std::path::PathBuf;

use super::checkpoint::{CheckpointError, Directories, failed};
use super::paths::Paths;
use super::random::random;

/// The symlink `<work_dir>/volumes/sealed/<role>/<id>`, whose target is the token.
pub(crate) struct PersistentSeal {
    directory: PathBuf,
    link: PathBuf,
}

impl PersistentSeal {
    pub(crate) fn of(paths: &Paths, role: &str, id: &str) -> PersistentSeal {
        let directory = paths.work_dir().join("volumes/sealed").join(role.replace('/', " "));
        PersistentSeal { link: directory.join(id), directory }
    }

    pub(crate) fn is_set(&self) -> bool {
        self.link.is_symlink()
    }

    /// Seals the volume unless it is sealed already. Returns a token that stays the same until the seal is removed.
    pub(crate) fn set(&self) -> Result<String, CheckpointError> {
        if let Ok(token) = fs::read_link(&self.link) {
            return Ok(token.display().to_string());
        }
        let token = hex::encode(random::<8>());
        let create = || symlink(&token, &self.link).map_err(|error| failed("create", &self.link, error));
        Directories::write_in(&self.directory, create)?;
        Ok(token)
    }

    pub(crate) fn remove(&self) -> Result<(), CheckpointError> {
        let remove = || fs::remove_file(&self.link).map_err(|error| failed("remove", &self.link, error));
        if self.is_set() { Directories::write_in(&self.directory, remove) } else { Ok(()) }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_token_changes_only_if_the_seal_was_removed() {
        let work = tempfile::tempdir().unwrap();
        let [seal, foreign] =
            ["shop/eu", "blog"].map(|role| PersistentSeal::of(&Paths::new(work.path()), role, "a"));
        let token = seal.set().unwrap();
        foreign.remove().unwrap();
        assert_eq!((seal.set().unwrap(), foreign.is_set()), (token.clone(), false));
        seal.remove().unwrap();
        assert_ne!(seal.set().unwrap(), token);
    }
}
