//! Container teardown: writes the exit record, for which space is reserved at the start, and removes everything
//! else.
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use plain_text::error_chain;
use rustix::fs::{FallocateFlags, fallocate};
use rustix::io::Errno;
use rustix::process::{WaitOptions, wait};

use crate::cgroups::Cgroups;
use crate::config::ContainerDir;
use crate::outcome::{ContainerOutcome, Failure, OrFailure, Stage};

/// How long removing a cgroup is tried.
const CGROUP_REMOVAL_TIMEOUT: Duration = Duration::from_secs(5);

/// Bytes reserved for a record, several times its usual size.
const RESERVED_BYTES: u64 = 4 << 10;

/// Reserves space for the exit record, so that it can be written even if the disk is full later.
pub(crate) fn reserve(directory: &ContainerDir) -> Result<(), Failure> {
    let reserved = open_draft(&draft(directory.path())).and_then(|file| {
        match fallocate(&file, FallocateFlags::KEEP_SIZE, 0, RESERVED_BYTES) {
            // Some filesystems don't support it.
            Ok(()) | Err(Errno::OPNOTSUPP | Errno::NOSYS) => Ok(()),
            Err(errno) => Err(errno.into()),
        }
    });
    let context = format_args!("can't reserve space for the exit record in {}", directory.path().display());
    reserved.or_failure(Stage::Prepare, context)
}

/// Whether a keeper has called [`reserve`], which it does before it creates any process. True if that can't be
/// determined.
pub(crate) fn has_reserved(directory: &ContainerDir) -> bool {
    [draft(directory.path()), directory.join(ContainerDir::EXIT)]
        .iter()
        .any(|file| file.try_exists().unwrap_or(true))
}

/// Writes the exit record, removes the container's remains, and returns the final record.
pub(crate) fn finish(
    mut outcome: ContainerOutcome,
    directory: &ContainerDir,
    cgroups: Option<&Cgroups>,
) -> ContainerOutcome {
    let mut errors = Vec::new();
    if let Err(error) = write_record(directory.path(), &outcome) {
        errors.push(format!("the exit record could not be written: {error}"));
    }

    if let Some(cgroups) = cgroups
        && !cgroups.remove_empty()
    {
        if let Err(error) = cgroups.kill() {
            errors.push(error_chain(&error));
        }
        match cgroups.remove(CGROUP_REMOVAL_TIMEOUT) {
            Ok(()) => reap_all(),
            // A process that hangs in the kernel may never exit, so there is no wait for it.
            Err(error) => errors.push(error_chain(&error)),
        }
    }

    match fs::remove_file(directory.join(ContainerDir::SOCKET)) {
        Err(error) if error.kind() != io::ErrorKind::NotFound => errors.push(error.to_string()),
        _ => {}
    }

    for line in &errors {
        tracing::warn!(line, "left behind");
    }
    // Write the record again, now with the errors of the cleanup.
    if !errors.is_empty()
        && let ContainerOutcome::Exited(record) = &mut outcome
    {
        record.left_behind = errors;
        if let Err(error) = write_record(directory.path(), &outcome) {
            tracing::error!(%error, "the exit record could not be written");
        }
    }
    outcome
}

/// Waits for all remaining children, which have exited or are about to.
fn reap_all() {
    while let Ok(_) | Err(Errno::INTR) = wait(WaitOptions::empty()) {}
}

/// Writes the exit record into the reserved draft file, and renames that into place. Nothing is flushed: the record has to
/// outlast the caller, but not the host, and is usually on a tmpfs. A torn record reads as a missing one.
fn write_record(directory: &Path, outcome: &ContainerOutcome) -> io::Result<()> {
    let bytes = serde_json::to_vec(outcome)?;
    let draft = draft(directory);
    let mut file = open_draft(&draft)?;
    file.write_all(&bytes)?;
    file.set_len(bytes.len() as u64)?;
    fs::rename(&draft, directory.join(ContainerDir::EXIT))
}

fn draft(directory: &Path) -> PathBuf {
    directory.join("exit.json.tmp")
}

/// Opens the draft of the exit record. Doesn't truncate it, which would release the reserved space.
fn open_draft(path: &Path) -> io::Result<File> {
    OpenOptions::new().write(true).create(true).truncate(false).mode(0o600).open(path)
}

#[cfg(test)]
mod tests {
    use std::os::unix::fs::MetadataExt;

    use super::*;
    use crate::config::RuntimeConfig;
    use crate::outcome::FailureKind;
    use crate::spec::ContainerId;

    #[test]
    fn exit_record_is_written_into_its_reserved_space() {
        let dir = tempfile::tempdir().unwrap();
        let directory = RuntimeConfig::new(dir.path()).directory(&ContainerId::new("c").unwrap());
        fs::create_dir_all(directory.path()).unwrap();
        reserve(&directory).unwrap();
        let room = fs::metadata(draft(directory.path())).unwrap();
        assert!((room.len(), room.blocks() * 512 >= RESERVED_BYTES) == (0, true), "{room:?}");
        assert_eq!(room.mode() & 0o777, 0o600);
        let outcome = ContainerOutcome::Failed(Failure::new(Stage::Build, FailureKind::Host, "why"));
        let mut longer = open_draft(&draft(directory.path())).unwrap();
        assert!(
            longer.metadata().unwrap().blocks() * 512 >= RESERVED_BYTES,
            "the room is kept when it is opened"
        );
        longer.write_all(&[b'x'; 2000]).unwrap();
        write_record(directory.path(), &outcome).unwrap();
        let record = fs::metadata(directory.join(ContainerDir::EXIT)).unwrap();
        assert_eq!(record.ino(), room.ino());
        let text = fs::read(directory.join(ContainerDir::EXIT)).unwrap();
        assert_eq!(serde_json::from_slice::<ContainerOutcome>(&text).unwrap(), outcome);
    }

    #[test]
    fn the_record_replaces_an_older_one_and_leaves_no_other_file() {
        let dir = tempfile::tempdir().unwrap();
        for message in ["first", "second"] {
            let outcome = ContainerOutcome::Failed(Failure::new(Stage::Build, FailureKind::Host, message));
            write_record(dir.path(), &outcome).unwrap();
        }
        let text = fs::read_to_string(dir.path().join(ContainerDir::EXIT)).unwrap();
        assert!(text.contains("second"));
        assert_eq!(fs::read_dir(dir.path()).unwrap().count(), 1);
    }
}
