//! Creates the user namespace of a container, and maps the owners of files on mounts into it.
use std::fs;
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use caps::CapSet;
use nix::sched::CloneFlags;
use nix::unistd::{Gid, Uid, setfsgid, setfsuid};
use rustix::fs::CWD;

use crate::kernel::{Mounts, chown, linux};
use crate::outcome::{Failure, FailureKind, OrFailure, Stage};
use crate::plan::ExecUser;
use crate::spec::IdRange;

/// A user namespace. The first process enters it after the last mount; until then it only defines how ids are mapped.
pub(crate) struct UserNamespace {
    ids: IdRange,
    namespace: OwnedFd,
    /// The id map of the sandbox and of volumes, if it differs: see [`crate::ContainerSpec::remaps_root`].
    data_map: Option<OwnedFd>,
}

impl UserNamespace {
    /// Creates the namespace. The calling process joins new namespaces of these kinds that belong to it.
    pub(crate) fn new(ids: IdRange, kinds: CloneFlags, remaps_root: bool) -> Result<Self, Failure> {
        let failed = |error: io::Error| {
            let hint = match error.raw_os_error() {
                Some(libc::ENOSPC) => " (a sysctl of user.max_*_namespaces is too low, or 0)",
                Some(libc::EINVAL) => " (this kernel was built without CONFIG_USER_NS)",
                _ => "",
            };
            Failure::host(Stage::Rootfs, format_args!("failed to create a user namespace{hint}"), &error)
        };
        let data_map = remaps_root.then(|| linux::id_map_without_root(ids)).transpose().map_err(failed)?;
        let namespace = linux::user_namespace(ids, kinds).map_err(failed)?;
        Ok(Self { ids, namespace, data_map })
    }

    /// Enters the namespace as its root, who has no privileges on the host.
    pub(crate) fn enter(&self) -> io::Result<()> {
        linux::enter_user_namespace(&self.namespace)
    }

    /// Maps the owners of files on a detached mount to the same ids inside the container.
    pub(crate) fn map(&self, mounts: &dyn Mounts, mount: BorrowedFd<'_>, at: &Path) -> Result<(), Failure> {
        map_ids(mounts, mount, &self.namespace, at)
    }

    /// Like [`UserNamespace::map`], for the sandbox or a volume.
    pub(crate) fn map_data(
        &self,
        mounts: &dyn Mounts,
        mount: BorrowedFd<'_>,
        at: &Path,
    ) -> Result<(), Failure> {
        map_ids(mounts, mount, self.data_map.as_ref().unwrap_or(&self.namespace), at)
    }

    /// Gives the top of an overlay's writable layer to the same owner inside the container. Files that the container
    /// writes there have the host's ids, so this layer is not mapped.
    pub(crate) fn own(&self, upper: &Path) -> Result<(), Failure> {
        let owned = fs::metadata(upper).and_then(|metadata| {
            // A directory that was given away before keeps its owner, also if the range is longer than its base.
            let shifted = |id: u32| if id < self.ids.base { self.ids.on_host(id).unwrap_or(id) } else { id };
            chown(CWD, upper, (shifted(metadata.uid()), shifted(metadata.gid())))
        });
        let what = format_args!("can't chown {} to the container's root", upper.display());
        owned.or_failure(Stage::Rootfs, what)
    }
}

/// Runs `act` with the file system ids of the container's root: root of the host has no id on idmapped mounts, so
/// it can't create files there.
pub(crate) fn as_root<T>(
    users: Option<&UserNamespace>,
    act: impl FnOnce() -> Result<T, Failure>,
) -> Result<T, Failure> {
    let Some(users) = users else { return act() };
    let switch = |id: u32| {
        setfsgid(Gid::from_raw(id));
        setfsuid(Uid::from_raw(id));
        // Leaving the fsuid 0 clears the effective capabilities for files, so restore them.
        caps::read(None, CapSet::Permitted)
            .and_then(|permitted| caps::set(None, CapSet::Effective, &permitted))
            .or_failure(Stage::Rootfs, "can't switch to the container's root")
    };
    switch(users.ids.base)?;
    let result = act();
    switch(0).and(result)
}

fn map_ids(mounts: &dyn Mounts, mount: BorrowedFd<'_>, map: &OwnedFd, at: &Path) -> Result<(), Failure> {
    mounts.map_ids(mount, map.as_fd()).map_err(|error| {
        let message = format!(
            "the owners of the files in {} can't be mapped into the container's user namespace: {error}; \
             it needs a file system that supports idmapped mounts (ext4, xfs, btrfs; tmpfs since Linux 6.3; an \
             overlay itself never)",
            at.display()
        );
        Failure::refused(Stage::Rootfs, message)
    })
}

/// Refuses a user or group whose id isn't in the namespace.
pub(crate) fn check(ids: Option<IdRange>, identity: &ExecUser) -> Result<(), Failure> {
    let Some(ids) = ids else { return Ok(()) };
    let mut user_ids = [identity.uid, identity.gid].into_iter().chain(identity.groups.iter().copied());
    match user_ids.find(|id| ids.on_host(*id).is_none()) {
        None => Ok(()),
        Some(id) => {
            let message = format!(
                "the command's user or group {id} is outside the container's user namespace, which has the \
                 ids 0 to {}",
                ids.length.saturating_sub(1)
            );
            Err(Failure::new(Stage::User, FailureKind::User, message))
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn all_ids_of_the_command_must_be_mapped() {
        let ids = Some(IdRange { base: 100_000, length: 100 });
        let identity = |uid, gid, more| ExecUser { uid, gid, groups: vec![gid, more], home: String::new() };
        assert!(check(ids, &identity(0, 99, 5)).is_ok());
        assert!(check(None, &identity(100, 100, 100)).is_ok());
        for identity in [identity(100, 0, 0), identity(0, 100, 0), identity(0, 0, 100)] {
            assert_eq!(check(ids, &identity).unwrap_err().kind, FailureKind::User);
        }
    }
}
