//! Opens the command's descriptors 0 to 2: `/dev/null` or a pipe, and pipes to files that the keeper writes.
//!
//! A task may replace `stdout` in its sandbox by a link or a FIFO; it is never followed.
use std::io;
use std::os::fd::OwnedFd;
use std::path::Path;

use rustix::fs::{FileType, Mode, OFlags, openat};

use super::{ownership, sandbox};
use crate::kernel::{chown, file_type};
use crate::outcome::{Failure, FailureKind, Stage};
use crate::plan::ExecUser;
use crate::spec::{ContainerSpec, Inode};

/// The command's ends of its pipes.
#[derive(Default)]
pub(crate) struct StdioPipes {
    pub stdin: Option<OwnedFd>,
    pub stdout: Option<OwnedFd>,
    pub stderr: Option<OwnedFd>,
    /// A detached mount with the output pipes as FIFOs, named by their descriptor numbers.
    pub directory: Option<OwnedFd>,
}

/// Returns descriptors 0, 1 and 2, creates the output files with their owner, and gives the sandbox to its user. The
/// keeper writes the files from the other ends of these pipes.
pub(super) fn open(
    spec: &ContainerSpec,
    identity: &ExecUser,
    ends: StdioPipes,
) -> Result<[Option<OwnedFd>; 3], Failure> {
    let owner = &ownership::on_disk(spec, identity);
    if let Some(sandbox) = &spec.sandbox {
        own_dir(&sandbox.source, spec, owner)
            .map_err(|error| failed("chown the sandbox", &sandbox.source, &error))?;
    }
    for path in [&spec.stdout, &spec.stderr].into_iter().flatten() {
        open_file(path, spec.sandbox_inode, owner)
            .map_err(|error| failed("open the output file", path, &error))?;
    }
    let files = [ends.stdin, ends.stdout, ends.stderr];
    give_pipes(spec, identity, files.iter().flatten())
        .map_err(|error| failed("give away", Path::new("the command's pipes"), &error))?;
    Ok(files)
}

/// Gives the pipes among a command's descriptors to its user, who must own them to be able to open `/dev/stdout`.
pub(super) fn give_pipes<'a>(
    spec: &ContainerSpec,
    identity: &ExecUser,
    mut files: impl Iterator<Item = &'a OwnedFd>,
) -> io::Result<()> {
    files.try_for_each(|file| match file_type(file)? {
        FileType::Fifo => chown(file, "", on_host(spec, identity)),
        _ => Ok(()),
    })
}

/// The command's user and group as host ids.
pub(super) fn on_host(spec: &ContainerSpec, identity: &ExecUser) -> (u32, u32) {
    let base = spec.user_namespace.map_or(0, |ids| ids.base);
    (base.saturating_add(identity.uid), base.saturating_add(identity.gid))
}

/// An error of the kernel is a failure of the host; one without an error number is a refusal by this module.
fn failed(what: &str, path: &Path, error: &io::Error) -> Failure {
    let kind = if error.raw_os_error().is_some() { FailureKind::Host } else { FailureKind::Refused };
    Failure::new(Stage::Output, kind, format!("can't {what} {}: {error}", path.display()))
}

/// Gives the sandbox directory to the command's user, and also its content if the spec says so.
fn own_dir(path: &Path, spec: &ContainerSpec, identity: &ExecUser) -> io::Result<()> {
    let flags = OFlags::RDONLY | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
    let directory = match spec.sandbox_inode {
        None => rustix::fs::open(path, flags, Mode::empty())?,
        inode => openat(sandbox::open(path, inode)?, ".", flags, Mode::empty())?,
    };
    if spec.owns_sandbox_content {
        ownership::give_content(&directory, identity)?;
    }
    chown(directory, "", (identity.uid, identity.gid))
}

/// Opens or creates an output file for the command's user. Refuses a link, or anything but a regular file.
fn open_file(path: &Path, inode: Option<Inode>, identity: &ExecUser) -> io::Result<OwnedFd> {
    let (Some(directory), Some(name)) = (path.parent(), path.file_name()) else {
        return Err(io::Error::other("it has no file name"));
    };
    let directory = sandbox::open(directory, inode)?;
    // NONBLOCK: opening a FIFO of that name must not wait for a reader.
    let flags = OFlags::WRONLY
        | OFlags::APPEND
        | OFlags::CREATE
        | OFlags::NOFOLLOW
        | OFlags::NONBLOCK
        | OFlags::NOCTTY
        | OFlags::CLOEXEC;
    let file = openat(&directory, name, flags, Mode::from_raw_mode(0o644))?;
    if file_type(&file)? != FileType::RegularFile {
        return Err(io::Error::other("it is not a regular file; remove it"));
    }
    let plain = rustix::fs::fcntl_getfl(&file)? - OFlags::NONBLOCK;
    rustix::fs::fcntl_setfl(&file, plain)?;
    chown(&file, "", (identity.uid, identity.gid))?;
    Ok(file)
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    fn me() -> ExecUser {
        let (uid, gid) = (rustix::process::getuid().as_raw(), rustix::process::getgid().as_raw());
        ExecUser { uid, gid, ..ExecUser::default() }
    }

    #[test]
    fn symlink_fifo_or_directory_as_output_file_is_rejected() {
        let dir = tempfile::tempdir().unwrap();
        let canary = dir.path().join("canary");
        fs::write(&canary, "kept").unwrap();
        let (link, fifo, directory) =
            (dir.path().join("link"), dir.path().join("fifo"), dir.path().join("directory"));
        symlink(&canary, &link).unwrap();
        rustix::fs::mknodat(rustix::fs::CWD, &fifo, FileType::Fifo, Mode::RWXU, 0).unwrap();
        fs::create_dir(&directory).unwrap();
        for path in [&link, &fifo, &directory] {
            assert!(open_file(path, None, &me()).is_err(), "{}", path.display());
        }
        assert_eq!(fs::read_to_string(canary).unwrap(), "kept");
    }

    #[test]
    fn a_sandbox_that_was_replaced_is_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("sandbox");
        fs::create_dir(&path).unwrap();
        let inode = Inode::of(fs::File::open(&path).unwrap()).ok();
        open_file(&path.join("stdout"), inode, &me()).unwrap();
        fs::rename(&path, dir.path().join("moved")).unwrap();
        symlink(dir.path(), &path).unwrap();
        assert!(open_file(&path.join("stdout"), inode, &me()).is_err());
        assert!(!dir.path().join("stdout").exists());
    }

    #[test]
    fn output_file_is_opened_for_append() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("stdout");
        fs::write(&path, "before\n").unwrap();
        let file = open_file(&path, None, &me()).unwrap();
        rustix::io::write(&file, b"after\n").unwrap();
        assert_eq!(fs::read_to_string(path).unwrap(), "before\nafter\n");
    }
}
