//! Gives an empty Compose volume with `o: bind` the files and the owner that the image has at its mount point.
//!
//! Docker does that when it creates a container. Here it is the first launch after `up` has created or changed the service.
//! At any other launch, an empty directory may be the mount point of an absent disk.

use std::fs::{self, DirBuilder, File};
use std::io;
use std::os::fd::AsRawFd as _;
use std::os::unix::fs::{DirBuilderExt as _, MetadataExt as _, fchown};
use std::path::{Path, PathBuf};
use std::sync::Mutex;

use ::api::labels::{FILL_TIME_LABEL, FILLED_PATHS_LABEL};
use images::host_files::real_path;
use model::volumes::read_label;
use runtime::{Volume, VolumeSource};
use rustix::fs::{Mode, OFlags, RenameFlags, renameat_with};

use super::super::docker::label;
use super::super::policy;
use super::super::start::Start;
use super::{is_empty, write_mark};
use crate::config::Config;
use crate::service::paths::Paths;

/// The directory in the volume in which the files are built.
pub(super) const STAGING: &str = ".tepui-filling";
pub(super) const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// Keeps the other launches of a new service from seeing a part of the files.
pub(super) static TURN: Mutex<()> = Mutex::new(());

pub(in super::super) fn has_paths_to_fill(start: &Start) -> bool {
    label(&start.task, FILL_TIME_LABEL).is_some()
}

/// The files get the image's owners, which only the host's root may hand out.
pub(super) fn may_fill_host_paths(config: &Config, Start { confinement, .. }: &Start) -> bool {
    confinement.may_be_host_root() && policy::config_for(config, confinement).user_namespace.is_none()
}

/// Fills those of the resolved `volumes` that are due. The container starts even if that fails. Blocks.
pub(in super::super) fn fill_host_paths(
    config: &Config,
    paths: &Paths,
    start: &Start,
    volumes: &[Volume],
    layers: &[PathBuf],
) {
    if !may_fill_host_paths(config, start) {
        return;
    }

    let Start { task, confinement, .. } = start;
    let _turn = locking::lock(&TURN);
    let time = label(task, FILL_TIME_LABEL).unwrap_or_default();
    let mark = paths.fill_time(confinement.path.as_str());
    match boot_time().and_then(|boot_time| use_up(time, boot_time, &mark)) {
        Ok(true) => {}
        Ok(false) => return,
        Err(error) => return tracing::warn!("can't tell whether to fill a container's host paths: {error}"),
    }

    let targets: Vec<PathBuf> = read_label(task.labels.as_ref(), FILLED_PATHS_LABEL);
    for volume in volumes.iter().filter(|volume| !volume.read_only && targets.contains(&volume.target)) {
        if let VolumeSource::Host(path) = &volume.source
            && let Err(error) = fill(path, layers, &volume.target)
        {
            tracing::warn!(path = %path.display(), "a volume doesn't get the image's files: {error}");
        }
    }
}

/// In seconds since 1970.
fn boot_time() -> io::Result<f64> {
    let statistics = fs::read_to_string("/proc/stat")?;
    let seconds = statistics.lines().find_map(|line| line.strip_prefix("btime ")?.parse().ok());
    seconds.ok_or_else(|| io::Error::other("/proc/stat has no boot time"))
}

/// Whether this is the first launch with this time, and the host hasn't rebooted since, as it may before a nightly job.
fn use_up(time: &str, boot_time: f64, mark: &Path) -> io::Result<bool> {
    match fs::read_to_string(mark) {
        Ok(used) if used == time => return Ok(false),
        Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
        _ => write_mark(mark, time)?,
    }
    Ok(time.parse().is_ok_and(|time: f64| time >= boot_time))
}

/// Opens the directory at a real path. Containers may plant links, so all work in it goes by its descriptor.
pub(super) fn open_real(path: &Path) -> io::Result<File> {
    let directory = rustix::fs::open(path, DIRECTORY, Mode::empty())?;
    if real_path(&directory)? != path {
        return Err(io::Error::other("the path contains a symlink"));
    }
    Ok(directory.into())
}

/// Fills the directory at a real path, if it is empty.
fn fill(path: &Path, layers: &[PathBuf], target: &Path) -> io::Result<()> {
    let directory = open_real(path)?;
    if !is_empty(&path_of(&directory))? {
        return Ok(());
    }

    let staging = path_of(&directory).join(STAGING);
    DirBuilder::new().mode(0o700).create(&staging)?;
    let filled = match images::extract_directory(layers, target, &staging) {
        Ok(true) => commit(&directory),
        Ok(false) => Ok(()),
        Err(error) => Err(io::Error::other(model::error_chain(&error))),
    };
    filled.and(fs::remove_dir_all(&staging))
}

/// Gives a directory the owner, mode and entries of its [`STAGING`], without replacing any.
fn commit(directory: &File) -> io::Result<()> {
    let staging = File::from(rustix::fs::openat(directory, STAGING, DIRECTORY, Mode::empty())?);
    let image = staging.metadata()?;
    for entry in fs::read_dir(path_of(&staging))?.collect::<io::Result<Vec<_>>>()? {
        let name = entry.file_name();
        renameat_with(&staging, &name, directory, &name, RenameFlags::NOREPLACE)?;
    }
    fchown(directory, Some(image.uid()), Some(image.gid()))?;
    directory.set_permissions(image.permissions())
}

pub(super) fn path_of(directory: &File) -> PathBuf {
    format!("/proc/self/fd/{}", directory.as_raw_fd()).into()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_time_counts_once_and_not_after_a_reboot() {
        let work = tempfile::tempdir().unwrap();
        let is_due = |time, boot_time| use_up(time, boot_time, &work.path().join("times/db")).unwrap();
        assert!(is_due("20.5", 10.0));
        assert!(!is_due("20.5", 10.0));
        assert!(is_due("30.5", 10.0));
        assert!(!is_due("40.5", 50.0));
    }
}
