//! Prepares the agent's directories on the host, and locks them against other agents.

use std::fs::{self, DirBuilder, File, OpenOptions, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt, PermissionsExt, symlink};
use std::path::Path;
use std::time::{Duration, Instant};

use rustix::fs::{FlockOperation, flock, statfs};
use rustix::io::Errno;

use super::mesos_work_dir::{OWN_STATE_DIR, has_mesos_checkpoints};
use super::paths::Paths;
use crate::AgentError;

/// Mode of the work directory: tasks of all users pass through it to their sandboxes, but only root can list it.
const WORK_DIR_MODE: u32 = 0o711;
/// Link in the runtime directory to the work directory of the agent that owns its containers.
pub(super) const OWNER_LINK: &str = "work_dir";
/// File in the runtime directory with the parent cgroups of its containers, one a line.
const CGROUPS_ROOTS_FILE: &str = "cgroups_roots";

fn failed(operation: &'static str, path: &Path) -> impl FnOnce(io::Error) -> AgentError {
    let path = path.to_owned();
    move |source| AgentError::Directory { operation, path, source }
}

/// Creates the work directory and locks it until the file is dropped.
pub(super) fn lock_work_dir(work_dir: &Path) -> Result<File, AgentError> {
    make(work_dir, WORK_DIR_MODE)?;
    if has_mesos_checkpoints(work_dir) {
        make(&work_dir.join(OWN_STATE_DIR), WORK_DIR_MODE)?;
    }
    let paths = Paths::new(work_dir);
    let meta = paths.meta();
    if paths.is_shared_with_mesos() {
        tracing::info!(
            "--work_dir has the files of a Mesos agent, which stay as they are; this agent's checkpoints are in {}",
            meta.display()
        );
    }
    make(&meta, 0o700)?;
    make(&paths.provisioner_root(), 0o700)?;
    let path = meta.join("lock");
    let file = OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(&path);
    take(file.map_err(failed("open", &path))?, work_dir, "work_dir")
}

/// Warns if the work directory is on an overlay filesystem, where tasks with an image fail.
pub(super) fn warn_of_overlay(work_dir: &Path) {
    // OVERLAYFS_SUPER_MAGIC
    if statfs(work_dir).is_ok_and(|stat| stat.f_type == 0x794c_7630) {
        tracing::warn!(
            "tasks with images will fail: --work_dir={} is on an overlay, such as the root filesystem of a container; choose a \
             directory on ext4, xfs or btrfs",
            work_dir.display()
        );
    }
}

/// Creates the runtime directory and locks it until the file is dropped.
///
/// # Errors
/// [`AgentError::InUse`] while another agent has it.
pub fn lock_runtime_dir(runtime_dir: &Path) -> Result<File, AgentError> {
    make(runtime_dir, 0o700)?;
    take(File::open(runtime_dir).map_err(failed("open", runtime_dir))?, runtime_dir, "runtime_dir")
}

/// Timeout for the lock of a directory. A killed agent, and a process that it was just starting, keep its locks for a
/// moment: on a busy host for more than a second.
const LOCK_TIMEOUT: Duration = Duration::from_secs(3);

/// Takes an exclusive `flock` on the file, retrying until [`LOCK_TIMEOUT`]. `directory` and `flag` are for the error.
fn take(file: File, directory: &Path, flag: &'static str) -> Result<File, AgentError> {
    let start = Instant::now();
    loop {
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => return Ok(file),
            Err(Errno::WOULDBLOCK) if start.elapsed() < LOCK_TIMEOUT => {
                std::thread::park_timeout(Duration::from_millis(10));
            }
            Err(Errno::WOULDBLOCK) => {
                return Err(AgentError::InUse { directory: directory.to_owned(), flag });
            }
            Err(error) => return Err(failed("lock", directory)(error.into())),
        }
    }
}

/// Records which agent owns the containers in the runtime directory. Another agent is refused: it doesn't know these
/// containers and would destroy them.
pub(super) fn own_runtime_dir(
    runtime_dir: &Path,
    work_dir: &Path,
    has_containers: bool,
) -> Result<(), AgentError> {
    let work_dir = fs::canonicalize(work_dir).map_err(failed("find", work_dir))?;
    let link = runtime_dir.join(OWNER_LINK);
    match fs::read_link(&link) {
        Ok(owner) if owner == work_dir => return Ok(()),
        Ok(owner) if has_containers => {
            return Err(AgentError::ForeignContainers { runtime_dir: runtime_dir.to_owned(), owner, link });
        }
        Ok(_) => fs::remove_file(&link).map_err(failed("remove", &link))?,
        // Earlier versions created no link, but they didn't share a work directory either.
        Err(_) if has_containers && Paths::new(&work_dir).is_shared_with_mesos() => {
            return Err(AgentError::MesosContainers(runtime_dir.to_owned()));
        }
        Err(_) => {}
    }
    symlink(&work_dir, &link).map_err(failed("create", &link))
}

/// The parent cgroups that the containers of a runtime directory may have.
pub fn cgroups_roots(runtime_dir: &Path) -> Vec<String> {
    let recorded = fs::read_to_string(runtime_dir.join(CGROUPS_ROOTS_FILE));
    // Earlier versions wrote no file, and nearly all used the default.
    recorded.as_deref().unwrap_or("mesos").lines().map(str::to_owned).collect()
}

/// Adds `current` to the recorded parent cgroups, and returns the others: after a change of `--cgroups_root`,
/// containers stay in their old cgroup.
pub(super) fn earlier_cgroups_roots(runtime_dir: &Path, current: &str) -> Result<Vec<String>, AgentError> {
    let path = runtime_dir.join(CGROUPS_ROOTS_FILE);
    let mut roots = cgroups_roots(runtime_dir);
    if !roots.iter().any(|root| root == current) {
        roots.push(current.to_owned());
        fs::write(&path, roots.join("\n") + "\n").map_err(failed("write", &path))?;
    }
    roots.retain(|root| root != current);
    Ok(roots)
}

/// Creates a directory with exactly this mode, whatever the umask or its current mode is.
fn make(directory: &Path, mode: u32) -> Result<(), AgentError> {
    let made = || {
        DirBuilder::new().recursive(true).mode(mode).create(directory)?;
        if fs::metadata(directory)?.permissions().mode() & 0o7777 != mode {
            fs::set_permissions(directory, Permissions::from_mode(mode))?;
        }
        Ok(())
    };
    made().map_err(failed("create", directory))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn work_dir_is_locked_and_has_restrictive_permissions() {
        let dir = tempfile::tempdir().unwrap();
        let work_dir = dir.path().join("work");
        let taken = lock_work_dir(&work_dir).unwrap();
        let message = lock_work_dir(&work_dir).unwrap_err().to_string();
        assert!(message.contains("in use by another agent") && message.contains("--work_dir"), "{message}");
        let mode = |path: &Path| fs::metadata(path).unwrap().permissions().mode() & 0o7777;
        assert_eq!(mode(&work_dir), 0o711);
        assert_eq!(mode(&work_dir.join("meta")), 0o700);
        drop(taken);
        lock_work_dir(&work_dir).unwrap();
    }

    #[test]
    fn earlier_cgroups_roots_are_remembered() {
        let dir = tempfile::tempdir().unwrap();
        let earlier = |current| earlier_cgroups_roots(dir.path(), current).unwrap();
        assert_eq!(earlier("tepui.slice/a"), ["mesos"]);
        assert_eq!(earlier("tepui.slice/a"), ["mesos"]);
        assert_eq!(earlier("b"), ["mesos", "tepui.slice/a"]);
        assert_eq!(earlier("mesos"), ["tepui.slice/a", "b"]);
    }

    #[test]
    fn runtime_dir_is_exclusive_to_one_agent_and_owner() {
        let dir = tempfile::tempdir().unwrap();
        let (run, first, other) = (dir.path().join("run"), dir.path().join("one"), dir.path().join("other"));
        fs::create_dir(&first).unwrap();
        fs::create_dir(&other).unwrap();
        let taken = lock_runtime_dir(&run).unwrap();
        let message = lock_runtime_dir(&run).unwrap_err().to_string();
        assert!(
            message.contains("in use by another agent") && message.contains("--runtime_dir"),
            "{message}"
        );
        drop(taken);
        lock_runtime_dir(&run).unwrap();
        // Containers of an earlier version, which recorded no owner.
        own_runtime_dir(&run, &first, true).unwrap();
        own_runtime_dir(&run, &first, true).unwrap();
        let message = own_runtime_dir(&run, &other, true).unwrap_err().to_string();
        assert!(message.contains(first.to_str().unwrap()), "{message}");
        own_runtime_dir(&run, &other, false).unwrap();
        own_runtime_dir(&run, &first, true).unwrap_err();
    }
}
