//! Hides paths from a container or makes them read-only, through descriptors and before any of its programs runs.
use std::io;
use std::os::fd::{AsFd, BorrowedFd, OwnedFd};

use rustix::fs::FileType;
use rustix::io::Errno;

use crate::kernel::{self, Mounts, NODEV_NOSUID_NOEXEC, O_PATH, RDONLY, file_type};
use crate::outcome::{Failure, OrFailure, Stage};

/// Below `root`, covers files at the `masked` paths with `null` and directories with empty ones, and makes the `read_only`
/// paths read-only. Missing paths are skipped.
pub(super) fn protect(
    mounts: &dyn Mounts,
    root: BorrowedFd<'_>,
    null: BorrowedFd<'_>,
    masked: &[String],
    read_only: &[String],
) -> Result<(), Failure> {
    for path in read_only {
        let result = find(root, path).and_then(|found| {
            let Some(found) = found else { return Ok(()) };
            let clone = mounts.clone_found(found.as_fd())?;
            mounts.restrict(clone.as_fd(), NODEV_NOSUID_NOEXEC | RDONLY)?;
            mounts.attach(clone.as_fd(), found.as_fd())
        });
        result.or_failure(Stage::Rootfs, format_args!("can't make the container's {path} read-only"))?;
    }

    for path in masked {
        let result = find(root, path).and_then(|found| {
            let Some(found) = found else { return Ok(()) };
            let cover = if file_type(&found)? == FileType::Directory {
                mounts.filesystem("tmpfs", &[("mode", "0755")], NODEV_NOSUID_NOEXEC | RDONLY)?
            } else {
                mounts.clone_found(null)?
            };
            mounts.attach(cover.as_fd(), found.as_fd())
        });
        result.or_failure(Stage::Rootfs, format_args!("can't hide {path} from the container"))?;
    }
    Ok(())
}

fn find(root: BorrowedFd<'_>, path: &str) -> io::Result<Option<OwnedFd>> {
    match kernel::find(root, path, O_PATH) {
        Ok(found) => Ok(Some(found)),
        Err(Errno::NOENT | Errno::NOTDIR) => Ok(None),
        Err(errno) => Err(errno.into()),
    }
}

#[cfg(test)]
mod tests {
    use std::fs::{self, File};

    use expect_test::expect;

    use super::*;
    use crate::kernel::recording::Recording;

    fn protected(kernel: &Recording) -> Result<(), Failure> {
        let dir = tempfile::tempdir().unwrap();
        for directory in ["proc/sys", "sys/firmware"] {
            fs::create_dir_all(dir.path().join(directory)).unwrap();
        }
        fs::write(dir.path().join("proc/kcore"), "").unwrap();
        let (root, null) = (File::open(dir.path()).unwrap(), File::open("/dev/null").unwrap());
        let masked = ["/proc/kcore", "/proc/keys", "/sys/firmware"].map(str::to_owned);
        let read_only = ["/proc/sys", "/proc/kcore/none"].map(str::to_owned);
        protect(kernel, root.as_fd(), null.as_fd(), &masked, &read_only)
    }

    #[test]
    fn existing_paths_are_masked_or_read_only() {
        let kernel = Recording::default();
        protected(&kernel).unwrap();
        expect![[r#"
            clone what was found
            restrict ro nosuid nodev noexec
            attach
            clone what was found
            attach
            tmpfs mode=0755 ro nosuid nodev noexec
            attach"#]]
        .assert_eq(&kernel.steps.borrow().join("\n"));
    }

    #[test]
    fn a_failed_step_ends_the_setup_and_is_reported() {
        for step in 1..=7 {
            let kernel = Recording::failing_at(step);
            let failure = protected(&kernel).unwrap_err();
            assert_eq!((kernel.steps.borrow().len(), failure.stage), (step, Stage::Rootfs));
            assert!(failure.message.contains("Operation not permitted"), "{failure}");
        }
    }
}
