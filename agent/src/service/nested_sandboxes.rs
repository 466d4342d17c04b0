//! Sandboxes of nested containers that API calls launch. Mesos: they are `containers/<id>` in their parent's sandbox.
//!
//! The parent's user can replace anything there, so these directories are only accessed through descriptors, and
//! without following symlinks. The agent finds them by a symlink of its own in [`Paths::client_sandboxes`], which it
//! reads but never follows. Standalone containers, and nested ones of earlier releases, have a directory in that place.

use std::ffi::OsStr;
use std::os::fd::{AsRawFd, OwnedFd};
use std::path::{Path, PathBuf};
use std::{fs, io};

use model::file_names::encode;
use runtime::Inode;
use rustix::fs::{Mode, OFlags, fchmod, fstat, mkdirat, openat};
use rustix::io::Errno;
use rustix::process::geteuid;
use serving::files::AttachedPath;

use super::paths::{CONTAINERS, Paths};
use crate::logic::{RunId, SandboxName};

/// Mesos: the mode of `containers`.
const CONTAINERS_MODE: u32 = 0o755;
/// Mode of a new sandbox, which the runtime gives to its user.
const SANDBOX_MODE: u32 = 0o750;

/// The sandbox of a nested container that is being launched.
#[derive(Debug)]
pub(crate) struct NestedSandbox {
    pub(crate) location: AttachedPath,
    pub(crate) inode: Inode,
    /// Also keeps the inode from being reused.
    directory: OwnedFd,
}

impl NestedSandbox {
    /// A path to the sandbox that is safe from symlink races. It is valid in this process, while `self` exists.
    pub(crate) fn pinned_path(&self) -> PathBuf {
        path_of(&self.directory)
    }
}

/// A path that leads to an open file, whatever happens to its name.
pub(crate) fn path_of(file: &OwnedFd) -> PathBuf {
    format!("/proc/self/fd/{}", file.as_raw_fd()).into()
}

/// Finds the sandbox of any container.
pub(crate) fn locate(paths: &Paths, name: &SandboxName) -> AttachedPath {
    let top = paths.sandbox(&name.run);
    match &name.task {
        Some(task) => AttachedPath { top, inner: Path::new(CONTAINERS).join(encode(task.as_str())) },
        None => linked(paths, &name.run).unwrap_or_else(|| top.into()),
    }
}

/// The sandbox of an API container, if it is inside another one.
pub(crate) fn linked(paths: &Paths, run: &RunId) -> Option<AttachedPath> {
    if !run.is_of_client() {
        return None;
    }
    // The link's target is `..` followed by the sandbox's path relative to the work directory.
    let target = fs::read_link(paths.sandbox(run)).ok()?;
    let path = paths.work_dir().join(target.strip_prefix("..").ok()?);
    let top = paths.outermost_sandbox(&path)?;
    Some(AttachedPath { inner: path.strip_prefix(&top).ok()?.to_owned(), top })
}

/// Creates the sandbox of a nested container. Whatever else has its name in the parent's sandbox is kept, and is an error.
pub(crate) fn create(paths: &Paths, run: &RunId, parent: &SandboxName) -> io::Result<NestedSandbox> {
    let parent_sandbox = locate(paths, parent);
    let name = encode(run.container.as_str().rsplit('.').next().unwrap_or_default());
    let location = AttachedPath {
        top: parent_sandbox.top.clone(),
        inner: parent_sandbox.inner.join(CONTAINERS).join(&name),
    };

    let make = || {
        let parent_sandbox = parent_sandbox.open()?;
        let containers = match make_dir(&parent_sandbox, CONTAINERS, CONTAINERS_MODE) {
            Err(Errno::EXIST) => open_dir(&parent_sandbox, CONTAINERS),
            made => made,
        };
        make_dir(&containers?, &name, SANDBOX_MODE)
    };
    let directory = make().map_err(|errno| match errno {
        Errno::EXIST | Errno::LOOP | Errno::NOTDIR => io::Error::other(format!(
            "a symlink or another file already exists at {}; remove it",
            location.path().display()
        )),
        other => other.into(),
    })?;

    let path = location.path();
    let target = Path::new("..").join(path.strip_prefix(paths.work_dir()).map_err(io::Error::other)?);
    std::os::unix::fs::symlink(target, paths.sandbox(run))?;
    Ok(NestedSandbox { location, inode: Inode::of(&directory)?, directory })
}

/// Creates and opens a directory. Fails with `EEXIST` if the name is taken, or the opened directory isn't the agent's.
fn make_dir(parent: &OwnedFd, name: &str, mode: u32) -> Result<OwnedFd, Errno> {
    let mode = Mode::from_raw_mode(mode);
    mkdirat(parent, name, mode)?;
    let directory = open_dir(parent, name)?;
    // The parent's user may have replaced it in between.
    if fstat(&directory)?.st_uid != geteuid().as_raw() {
        return Err(Errno::EXIST);
    }
    // Independent of the umask.
    fchmod(&directory, mode).map(|()| directory)
}

fn open_dir(parent: &OwnedFd, name: &str) -> Result<OwnedFd, Errno> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    openat(parent, name, flags, Mode::empty())
}

/// Removes the sandbox of an API container, wherever it is.
pub(crate) fn remove(paths: &Paths, run: &RunId) -> io::Result<()> {
    if let Some(mut containers) = linked(paths, run) {
        let name = containers.inner.file_name().map(OsStr::to_owned).unwrap_or_default();
        containers.inner.pop();
        match containers.open() {
            Ok(directory) => images::remove_tree(&path_of(&directory).join(name)).or_else(ignore_file)?,
            // The parent's sandbox is gone, or the parent has moved this one away.
            Err(Errno::NOENT | Errno::NOTDIR | Errno::LOOP) => {}
            Err(other) => return Err(other.into()),
        }
    }
    images::remove_tree(&paths.sandbox(run))
}

/// Ignores `ENOTDIR`: if `containers` is a file, it has no sandbox to remove.
fn ignore_file(error: io::Error) -> io::Result<()> {
    if error.kind() == io::ErrorKind::NotADirectory { Ok(()) } else { Err(error) }
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::symlink;
    use std::sync::Arc;

    use super::*;

    fn name(id: &str) -> SandboxName {
        SandboxName::of_run(Arc::new(RunId::of_client(id.into())))
    }

    #[test]
    fn nested_sandboxes_work_under_those_of_earlier_releases() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::new(dir.path());
        let earlier = dir.path().join("containers/top.old");
        fs::create_dir_all(&earlier).unwrap();
        assert_eq!(locate(&paths, &name("top.old")).path(), earlier);
        create(&paths, &name("top.old.a").run, &name("top.old")).unwrap();
        create(&paths, &name("top.old.a.b").run, &name("top.old.a")).unwrap();
        let deep = locate(&paths, &name("top.old.a.b"));
        assert_eq!(deep, AttachedPath { top: earlier.clone(), inner: "containers/a/containers/b".into() });
        assert!(deep.path().is_dir());
        remove(&paths, &name("top.old.a").run).unwrap();
        assert!(!earlier.join("containers/a").exists());
        for id in ["top.old", "top.old.a.b"] {
            remove(&paths, &name(id).run).unwrap();
        }
        assert_eq!(fs::read_dir(paths.client_sandboxes()).unwrap().count(), 0);
    }

    #[test]
    fn symlinks_of_the_parent_are_never_followed() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::new(dir.path());
        let top = dir.path().join("containers/top");
        let other = dir.path().join("other");
        fs::create_dir_all(top.join("containers/taken")).unwrap();
        fs::create_dir_all(other.join("a")).unwrap();
        let refusal = |id: &str| create(&paths, &name(id).run, &name("top")).unwrap_err().to_string();
        assert!(refusal("top.taken").contains("already exists at"));

        let sandbox = create(&paths, &name("top.a").run, &name("top")).unwrap();
        fs::rename(top.join("containers"), top.join("moved")).unwrap();
        symlink(&other, top.join("containers")).unwrap();
        fs::write(sandbox.pinned_path().join("file"), "").unwrap();
        assert!(top.join("moved/a/file").exists());
        assert_eq!(locate(&paths, &name("top.a")).open().err(), Some(Errno::LOOP));
        assert!(refusal("top.b").contains("already exists at"));
        remove(&paths, &name("top.a").run).unwrap();
        assert!(other.join("a").exists() && !other.join("b").exists());
    }
}
