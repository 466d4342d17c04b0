//! Checks the working directory and finds the program's file, inside the container and just before the command is
//! executed.
use std::ffi::CString;
use std::path::{Path, PathBuf};

use rustix::fs::{Access, AtFlags, CWD, accessat};
use rustix::io::Errno;

use crate::outcome::{Failure, FailureKind, Stage};

/// Changes to the working directory.
pub(super) fn enter(cwd: &Path) -> Result<(), Failure> {
    let refused = |why: String| {
        let message = format!("can't start in the working directory {}: {why}", cwd.display());
        Err(Failure::new(Stage::Exec, FailureKind::WorkingDirectory, message))
    };
    if let Err(error) = std::env::set_current_dir(cwd) {
        return refused(error.to_string());
    }
    // A directory of the host that leaked in as a descriptor has no path in here (CVE-2024-21626).
    match rustix::process::getcwd(Vec::new()) {
        Ok(path) if path.as_bytes().first() == Some(&b'/') => Ok(()),
        _ => refused("it is outside the container".to_owned()),
    }
}

/// Finds the file that will be executed, in `PATH` for a name without a slash. Files that can't be executed are skipped,
/// and the first of them is reported if no other is found.
pub(super) fn find(program: &str, env: &[CString]) -> Result<PathBuf, Failure> {
    if program.contains('/') {
        return check_file(Path::new(program)).map(|()| PathBuf::from(program));
    }
    let path = env.iter().find_map(|entry| entry.to_bytes().strip_prefix(b"PATH="));
    let path = String::from_utf8_lossy(path.unwrap_or_default()).into_owned();
    let mut first_failure = None;
    for directory in path.split(':') {
        let file = Path::new(if directory.is_empty() { "." } else { directory }).join(program);
        match check_file(&file) {
            Ok(()) => return Ok(file),
            Err(failure) if failure.kind == FailureKind::ProgramNotFound => {}
            Err(failure) => first_failure = first_failure.or(Some(failure)),
        }
    }
    Err(first_failure.unwrap_or_else(|| {
        let message = format!(
            "the container has no program {program:?} in its PATH {path}; is it in the image, and its name right?"
        );
        Failure::new(Stage::Exec, FailureKind::ProgramNotFound, message)
    }))
}

fn check_file(path: &Path) -> Result<(), Failure> {
    let failure = |kind, message| Err(Failure::new(Stage::Exec, kind, message));
    let shown = path.display();

    let mode = match rustix::fs::stat(path) {
        Ok(stat) => stat.st_mode,
        Err(Errno::NOENT | Errno::NOTDIR | Errno::NAMETOOLONG) => {
            return failure(FailureKind::ProgramNotFound, format!("the container has no program {shown}"));
        }
        Err(errno) => {
            let message = format!("the container's program {shown} can't be reached: {errno}");
            return failure(FailureKind::ProgramNotExecutable, message);
        }
    };
    if rustix::fs::FileType::from_raw_mode(mode) != rustix::fs::FileType::RegularFile {
        return failure(
            FailureKind::ProgramNotExecutable,
            format!("the container's {shown} is not a regular file"),
        );
    }

    match accessat(CWD, path, Access::EXEC_OK, AtFlags::EACCESS) {
        // An older kernel or a strict seccomp profile may not support the call; then execve reports the error.
        Ok(()) | Err(Errno::NOSYS) => Ok(()),
        Err(errno) => {
            let (mode, uid) = (mode & 0o7777, rustix::process::geteuid().as_raw());
            let message = format!(
                "the container's program {shown} is not executable for uid {uid}: mode {mode:04o}, {errno}; chmod +x it in the image"
            );
            failure(FailureKind::ProgramNotExecutable, message)
        }
    }
}
