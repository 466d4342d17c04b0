//! Holds the launches of an in-place project while its directory is missing, as after a restore or without its disk.
//! They would create their host paths, and a database would set itself up empty.

use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fs, io};

use ::api::labels::{IN_PLACE_LABEL, PROJECT_PATHS_LABEL};
use model::problems::{Problem, ProblemKind, Subject};
use model::services::STACK_LABEL;
use rustix::fs::{AtFlags, CWD, StatxAttributes, StatxFlags, statx};

use super::super::docker::label;
use super::super::host_paths::{HostPathError, find};
use super::super::outcome::blocking;
use super::super::policy;
use super::super::start::Start;
use crate::config::Config;
use crate::logic::LaunchFailure;
use crate::service::paths::Paths;

const INTERVAL: Duration = Duration::from_secs(1);

/// The source of a launch's problem, which ends with this value.
struct Report(String);

impl Drop for Report {
    fn drop(&mut self) {
        serving::problems::clear(&self.0);
    }
}

/// Returns once the directory is there, or at once if the task mounts nothing in place. Fails if the task is killed.
pub(in super::super) async fn await_project_directory(
    config: &Config,
    paths: &Paths,
    start: &Start,
) -> Result<(), LaunchFailure> {
    let place = label(&start.task, PROJECT_PATHS_LABEL).and(label(&start.task, IN_PLACE_LABEL));
    let Some((directory, host)) = place.and_then(|place| place.rsplit_once(" on ")) else { return Ok(()) };

    let allowed_dirs = policy::config_for(config, &start.confinement).host_volumes.dirs.clone();
    let question = (PathBuf::from(directory), allowed_dirs, paths.project_disk(directory));
    let report = Report(format!("project directory of {}", start.container()));
    loop {
        let (path, allowed_dirs, disk_mark) = question.clone();
        if !blocking(move || is_missing(&path, &allowed_dirs, &disk_mark)).await? {
            return Ok(());
        }

        serving::problems::set(&report.0, [problem(start, directory, host)]);
        tokio::select! {
            () = tokio::time::sleep(INTERVAL) => {}
            failure = start.killed() => return Err(failure),
        }
    }
}

/// Whether the directory is gone, or is the bare mount point of the disk that `disk_mark` remembers. Updates that mark.
fn is_missing(directory: &Path, allowed_dirs: &[PathBuf], disk_mark: &Path) -> bool {
    match find(directory, allowed_dirs) {
        Ok(_) => {}
        Err(HostPathError::Failed(error)) => return error.kind() == io::ErrorKind::NotFound,
        // The mounts are refused later.
        Err(HostPathError::Forbidden) => return false,
    }

    let is_mount_point = statx(CWD, directory, AtFlags::empty(), StatxFlags::empty())
        .is_ok_and(|about| about.stx_attributes.contains(StatxAttributes::MOUNT_ROOT));
    let updated = match (is_mount_point, disk_mark.exists()) {
        (true, false) => super::write_mark(disk_mark, ""),
        (false, true) if super::is_empty(directory).unwrap_or(false) => return true,
        (false, true) => fs::remove_file(disk_mark),
        _ => Ok(()),
    };
    if let Err(error) = updated {
        tracing::warn!(directory = %directory.display(), "can't record whether a project has its own disk: {error}");
    }
    false
}

fn problem(start: &Start, directory: &str, host: &str) -> Problem {
    let workload = &start.confinement.path;
    let stack = label(&start.task, STACK_LABEL).unwrap_or_default();
    let cause = format!("its project's directory {directory} is missing on {host}, so it waits");
    let remedy = format!(
        "mount its disk, or run `tepui compose -p {stack} stop`, restore the directory, and run `tepui compose -p {stack} \
         up -d` in it; if the project has moved, add --in_place --adopt"
    );
    Problem::critical(ProblemKind::VolumeMissing, Subject::new("service", workload), cause, remedy)
        .owned_by(workload)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_empty_directory_is_missing_only_in_place_of_a_disk() {
        let [work, project] = [(); 2].map(|()| tempfile::tempdir().unwrap());
        let is_missing = |path: &Path| is_missing(path, &["/".into()], &work.path().join("disks/blog"));
        assert!(is_missing(&project.path().join("gone")));
        assert!(!is_missing(project.path()));

        // Any mount point stands for the project's disk.
        assert!(!is_missing(Path::new("/proc")));
        assert!(is_missing(project.path()));
        fs::write(project.path().join("compose.yaml"), "").unwrap();
        assert!(!is_missing(project.path()));
    }
}
