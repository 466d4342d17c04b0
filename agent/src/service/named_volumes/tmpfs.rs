//! The tmpfs that the containers of a volume share in place of its data. As in Docker, it ends with the last of them.

use std::ffi::CString;
use std::fs;
use std::io;
use std::path::PathBuf;

use locking::lock;
use model::docker::Tmpfs;
use model::file_names::encode;
use model::named_volumes::VolumePath;
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};
use rustix::io::Errno;
use rustix::mount::{MountFlags, UnmountFlags, mount, unmount};

use super::{LOCK, NamedVolumeError, NamedVolumes};
use crate::service::checkpoint::{CheckpointError, failed, remove_tree};

impl NamedVolumes {
    /// It is outside of the volume's directory, which is measured, copied and renamed.
    fn tmpfs_directory(&self, path: &VolumePath) -> PathBuf {
        self.paths.work_dir().join("volumes/tmpfs").join(encode(path.relative()))
    }

    /// Mounts the tmpfs of a claimed volume unless another container has it, and returns its real path.
    pub(crate) fn open_tmpfs(&self, path: &VolumePath, tmpfs: &Tmpfs) -> Result<PathBuf, NamedVolumeError> {
        let _guard = lock(&LOCK);
        let directory = self.tmpfs_directory(path);
        let open = || -> io::Result<PathBuf> {
            fs::create_dir_all(&directory)?;
            let about = statx(CWD, &directory, AtFlags::empty(), StatxFlags::empty())?;
            if !about.stx_attributes.contains(StatxAttributes::MOUNT_ROOT) {
                let mut flags = MountFlags::NODEV | MountFlags::NOSUID;
                flags.set(MountFlags::NOEXEC, !tmpfs.executable);
                let size = tmpfs.max_bytes.map(|bytes| format!(",size={bytes}")).unwrap_or_default();
                let options = format!("mode={:o},uid={},gid={}{size}", tmpfs.mode, tmpfs.uid, tmpfs.gid);
                mount("tmpfs", &directory, "tmpfs", flags, CString::new(options)?.as_c_str())?;
            }
            fs::canonicalize(&directory)
        };
        Ok(open().map_err(|error| failed("mount a tmpfs at", &directory, error))?)
    }

    /// Discards the tmpfs of those of a container's volumes that no other container has claimed. The caller holds `LOCK`.
    pub(super) fn close_tmpfs(&self, claimed: &[VolumePath]) -> Result<(), CheckpointError> {
        for path in claimed {
            let directory = self.tmpfs_directory(path);
            if !directory.exists() || self.count_users()?.get(path).is_some_and(|users| *users > 1) {
                continue;
            }

            match unmount(&directory, UnmountFlags::DETACH) {
                // Nothing is mounted after a reboot.
                Ok(()) | Err(Errno::INVAL) => remove_tree(&directory)?,
                Err(errno) => return Err(failed("unmount", &directory, errno.into())),
            }
        }
        Ok(())
    }
}
