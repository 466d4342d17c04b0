//! The volumes step: resolves a task's volumes. Files of the host are allowed only where the operator permits them. The
//! runtime mounts the volumes.

mod fill;
mod inner;
mod named;
mod parse;
mod persistent;
mod project_directory;
mod propagation;

use std::fs::{Permissions, canonicalize, set_permissions};
use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::fs::PermissionsExt;
use std::path::{Component, Path, PathBuf};

use ::api::admission::Refusal;
use ::api::labels::EXISTING_PATHS_LABEL;
use images::host_files::real_path;
use images::open_dir_below;
use model::volumes::read_label;
use runtime::VolumeSource;
use rustix::fs::{Mode, OFlags, mkdirat, openat};
use rustix::io::Errno;
use wire::v1::TaskInfo;

use super::docker::{created_in, is_skipped};
use super::host_paths::{HostPathError, find};
use super::outcome::{failed, invalid};
use super::policy;
use super::spec::unsupported;
use super::start::Start;
use crate::config::{Config, HostAccess, HostVolumes};
use crate::logic::{Launch, LaunchFailure, Program};
use crate::service::nested_sandboxes;
use crate::service::paths::{CONTAINERS, Paths, TASKS};
pub(super) use fill::{fill_host_paths, has_paths_to_fill};
pub(super) use inner::fill_inner_volumes;
pub(super) use named::{ImageFacts, WantedNamedVolumes, layers_of};
use parse::WantedVolume;
pub(crate) use parse::{is_mounted_read_only, mounts_data, project_paths};
pub(super) use persistent::Mounts;
use persistent::PersistentVolumes;
pub(super) use project_directory::await_project_directory;
pub(super) use propagation::propagated;

/// Mode of a directory that tasks share: they may have different users.
const SHARED_MODE: u32 = 0o777;

/// Refuses volumes that are invalid, or that don't fit this kind of container. Does no I/O.
pub(super) fn check(start: &Start) -> Result<(), String> {
    let volumes = parse::volumes(&start.task)?;
    WantedNamedVolumes::of(start)?;
    if start.launch.program.is_nested() {
        return Ok(());
    }
    let is_default_executor = matches!(start.launch.program, Program::Shared(_));
    if is_default_executor && (!volumes.is_empty() || !parse::messages(&start.task)?.is_empty()) {
        return Err(unsupported("volumes in the container of a default executor"));
    }
    if volumes.iter().any(|volume| volume.is_in_parent) {
        // Same message as in Mesos.
        return Err("SANDBOX_PATH volume PARENT type only works for nested container".to_owned());
    }
    Ok(())
}

/// Whether [`resolve`] has anything to do. Named volumes and image volumes don't count.
pub(super) fn has_any(start: &Start) -> bool {
    let has_persistent = start.launch.resources.volumes().next().is_some();
    has_persistent || parse::volumes(&start.task).is_ok_and(|volumes| !volumes.is_empty())
}

/// Resolves the sources of all volumes to real paths on the host. Blocks.
pub(super) fn resolve(
    config: &Config,
    paths: &Paths,
    start: &Start,
    has_image: bool,
) -> Result<Mounts, LaunchFailure> {
    let launch = &start.launch;
    let persistent = PersistentVolumes::find(config, paths, start, has_image)?;
    let mut config = policy::config_for(config, &start.confinement);
    if start.has_default_container {
        // The operator has chosen these paths. A workload policy that forbids them has refused the launch already.
        HostAccess::Paths.allow(config.to_mut());
    }
    let allowed = &config.host_volumes;
    let created_in = created_in(allowed, &start.task);
    let existing: Vec<PathBuf> = read_label(start.task.labels.as_ref(), EXISTING_PATHS_LABEL);
    let parent = launch.parent();

    let mut mounts = Mounts::default();
    for wanted in parse::volumes(&start.task).map_err(invalid)? {
        if persistent.redirect(&wanted, &mut mounts)? {
            continue;
        }

        let WantedVolume { mut volume, is_in_parent } = wanted;
        match (&mut volume.source, &parent) {
            (VolumeSource::Sandbox(path), Some(parent)) if is_in_parent => {
                let directory = {
                    let sandbox = nested_sandboxes::locate(paths, parent).open();
                    let sandbox = sandbox
                        .map_err(|error| failed(format!("Can't open the parent's sandbox: {error}")))?;
                    shared_dir(&nested_sandboxes::path_of(&sandbox), path).map_err(failed)?
                };
                mounts.managed.push(directory.clone());
                volume.source = VolumeSource::Host(directory);
            }
            (VolumeSource::Host(path), _) if is_skipped(path, &start.task) => continue,
            (VolumeSource::Host(path), _) if existing.contains(&volume.target) => {
                *path = existing_path(path, allowed, launch)?;
            }
            (VolumeSource::Host(path), _) => {
                *path = own_path(path, allowed, created_in).map_err(|error| refusal(path, &error, launch))?;
            }
            _ => {}
        }
        mounts.volumes.push(volume);
    }

    persistent.add_own(&mut mounts);
    Ok(mounts)
}

/// The host paths for which [`resolve`] would fail. Creates nothing, and blocks.
pub(super) fn refused_host_paths(config: &Config, task: &TaskInfo) -> Vec<Refusal> {
    let allowed = &config.host_volumes;
    let refuse = |wanted: WantedVolume| {
        let VolumeSource::Host(path) = wanted.volume.source else { return None };
        let error = find(&path, &allowed.dirs).err()?;
        if is_skipped(&path, task) {
            return None;
        }
        // The flag that would allow the path; empty if none would. A missing path that a launch would create is not refused.
        let flag = match &error {
            HostPathError::Forbidden => "host_path_volume_dirs",
            HostPathError::Failed(error) if error.kind() != io::ErrorKind::NotFound => "",
            _ if created_in(allowed, task).iter().any(|dir| path.starts_with(dir)) => return None,
            _ => "host_path_volume_force_creation",
        };
        Some(Refusal { text: describe_refusal(&path, &error), flag: flag.to_owned() })
    };
    parse::volumes(task).into_iter().flatten().filter_map(refuse).collect()
}

/// Opens a directory in a container's sandbox for its nested containers, and creates it if it is missing. Tasks may
/// have planted symlinks there, which must not lead to the sandbox itself or to another task's.
fn shared_dir(sandbox: &Path, path: &Path) -> Result<PathBuf, String> {
    let is_plain = path.components().all(|part| matches!(part, Component::Normal(_)));
    let is_reserved = [CONTAINERS, TASKS].into_iter().any(|reserved| path.starts_with(reserved));
    if !is_plain || path.as_os_str().is_empty() || is_reserved {
        return Err(format!(
            "'{}' is not a directory that tasks can share: it has to be in the sandbox of their executor, outside of \
             '{CONTAINERS}' and '{TASKS}'",
            path.display()
        ));
    }
    let refused = |why: String| format!("Can't share '{}': {why}", path.display());
    let opened = open_dir_below(sandbox, path).map_err(|error| refused(model::error_chain(&error)))?;
    let share = || {
        let real = real_path(&opened)?;
        if real != canonicalize(sandbox)?.join(path) {
            return Err(io::Error::other("the path contains a symlink"));
        }
        // By its descriptor, since a task may replace the directory at any time.
        let by_descriptor = format!("/proc/self/fd/{}", opened.as_raw_fd());
        set_permissions(by_descriptor, Permissions::from_mode(SHARED_MODE))?;
        Ok(real)
    };
    share().map_err(|error| refused(error.to_string()))
}

/// The real path of an allowed host path, which is created first if it is missing and below `created_in`. The runtime
/// follows no links, so the path can't be redirected later.
fn own_path(path: &Path, allowed: &HostVolumes, created_in: &[PathBuf]) -> Result<PathBuf, HostPathError> {
    let path_fd = match find(path, &allowed.dirs) {
        Err(HostPathError::Failed(error)) if error.kind() == io::ErrorKind::NotFound => {
            if !make(path, created_in)? {
                return Err(HostPathError::Failed(error));
            }
            find(path, &allowed.dirs)
        }
        path_fd => path_fd,
    };
    real_path(&path_fd?).map_err(HostPathError::Failed)
}

/// The real path of an allowed host path that is never created.
fn existing_path(path: &Path, allowed: &HostVolumes, launch: &Launch) -> Result<PathBuf, LaunchFailure> {
    own_path(path, allowed, &[]).map_err(|error| match error {
        HostPathError::Failed(error) if error.kind() == io::ErrorKind::NotFound => failed(format!(
            "Can't mount {}: it does not exist on the agent's host; mount its disk, restore it, or create it",
            path.display()
        )),
        error => refusal(path, &error, launch),
    })
}

/// Creates a missing directory below one of `created_in`; returns false if it isn't there. Links on the way may lead only
/// into these directories.
fn make(path: &Path, created_in: &[PathBuf]) -> Result<bool, HostPathError> {
    let Some(dir) = created_in.iter().find(|dir| path.starts_with(dir)) else { return Ok(false) };
    if path.components().any(|part| part == Component::ParentDir) {
        return Ok(false);
    }
    // The operator's directory is created as well.
    std::fs::create_dir_all(dir).map_err(HostPathError::Failed)?;
    let is_missing = |error: &HostPathError| matches!(error, HostPathError::Failed(error) if error.kind() == io::ErrorKind::NotFound);
    // Find the deepest ancestor that exists, and create the rest below it without following links.
    let existing = path.ancestors().skip(1).map(|ancestor| (ancestor, find(ancestor, created_in)));
    let existing = existing.into_iter().find(|(_, lookup)| !lookup.as_ref().is_err_and(is_missing));
    let Some((ancestor, lookup)) = existing else { return Ok(false) };
    let failed = |errno: Errno| HostPathError::Failed(errno.into());
    let mut directory = lookup?;
    for name in path.strip_prefix(ancestor).unwrap_or(path) {
        match mkdirat(&directory, name, Mode::from_raw_mode(0o755)) {
            Ok(()) | Err(Errno::EXIST) => {}
            Err(errno) => return Err(failed(errno)),
        }
        let flags = OFlags::PATH | OFlags::DIRECTORY | OFlags::NOFOLLOW | OFlags::CLOEXEC;
        directory = openat(&directory, name, flags, Mode::empty()).map_err(failed)?;
    }
    Ok(true)
}

/// The launch failure for an unusable host path. A forbidden path makes the task invalid, and is logged with its owner.
fn refusal(path: &Path, error: &HostPathError, launch: &Launch) -> LaunchFailure {
    let HostPathError::Forbidden = error else { return failed(describe_refusal(path, error)) };
    let run = &launch.run;
    let framework = &launch.framework;
    tracing::warn!(
        task = %run.task,
        framework = %run.framework,
        principal = framework.principal(),
        user = framework.user.as_str(),
        path = %path.display(),
        "refused a volume outside of --host_path_volume_dirs"
    );
    invalid(describe_refusal(path, error))
}

fn describe_refusal(path: &Path, error: &HostPathError) -> String {
    let path = path.display();
    match error {
        HostPathError::Forbidden => format!(
            "{path} is outside the directories that tasks may mount; add its directory to \
             --host_path_volume_dirs"
        ),
        HostPathError::Failed(error) if error.kind() == io::ErrorKind::NotFound => format!(
            "Can't mount {path}: it does not exist on the agent's host; create it, or have agents create \
             it with --host_path_volume_force_creation"
        ),
        HostPathError::Failed(error) => format!("Can't mount {path} of the agent's host: {error}"),
    }
}

fn is_empty(directory: &Path) -> io::Result<bool> {
    Ok(std::fs::read_dir(directory)?.next().transpose()?.is_none())
}

/// Writes a small file of the work directory, and creates its directory.
fn write_mark(path: &Path, content: &str) -> io::Result<()> {
    std::fs::create_dir_all(path.parent().unwrap_or(path))?;
    atomic_file::write(path, content)
}

/// The paths of a container's named volumes, and the ids of its persistent ones.
pub(super) fn names(start: &Start) -> Vec<String> {
    let claims = WantedNamedVolumes::of(start).unwrap_or_default().claims;
    let (resources, parent_resources) = persistent::resources_of(&start.launch);
    let ids = resources.volumes().chain(parent_resources.volumes()).filter_map(|volume| volume.volume_id());
    ids.map(str::to_owned).chain(claims.iter().map(|claim| claim.path.to_string())).collect()
}

#[cfg(test)]
mod tests {
    use std::fs;
    use std::os::unix::fs::symlink;

    use super::*;

    #[test]
    fn tasks_share_directories_in_the_sandbox_of_their_executor() {
        let place = tempfile::tempdir().unwrap();
        let sandbox = fs::canonicalize(place.path()).unwrap();
        let shared = shared_dir(&sandbox, Path::new("volumes/a")).unwrap();
        assert_eq!(shared, sandbox.join("volumes/a"));
        assert_eq!(fs::metadata(&shared).unwrap().permissions().mode() & 0o7777, SHARED_MODE);
        for bad in ["", ".", "/etc", "..", "volumes/../tasks", "tasks", "tasks/t", "containers/c"] {
            let why = shared_dir(&sandbox, Path::new(bad)).unwrap_err();
            assert!(why.contains("is not a directory that tasks can share"), "{bad}: {why}");
        }
        for (name, target) in [("out", "/"), ("up", "../.."), ("inner", "../../containers")] {
            symlink(target, shared.join(name)).unwrap();
            let why = shared_dir(&sandbox, &Path::new("volumes/a").join(name)).unwrap_err();
            assert!(why.contains("Can't share"), "{name}: {why}");
        }
        assert_ne!(fs::metadata(&sandbox).unwrap().permissions().mode() & 0o7777, SHARED_MODE);
    }

    #[test]
    fn only_allowed_host_paths_are_resolved_and_created() {
        let place = tempfile::tempdir().unwrap();
        let top = fs::canonicalize(place.path()).unwrap();
        for directory in ["allowed/inner", "made", "other"] {
            fs::create_dir_all(top.join(directory)).unwrap();
        }
        for (target, link) in [
            ("inner", "allowed/link"),
            ("../other", "allowed/out"),
            ("../other", "made/out"),
            ("../new", "made/in"),
        ] {
            symlink(target, top.join(link)).unwrap();
        }
        let allowed = HostVolumes {
            dirs: vec![top.join("allowed"), top.join("made"), top.join("new")],
            created_in: vec![top.join("made"), top.join("new")],
        };
        for (path, expected) in [
            ("allowed", Ok("allowed")),
            ("allowed/inner/", Ok("allowed/inner")),
            ("allowed/link", Ok("allowed/inner")),
            ("made/a/b", Ok("made/a/b")),
            ("new/b", Ok("new/b")),
            ("other", Err("forbidden")),
            ("other/missing", Err("forbidden")),
            ("allowed/../other", Err("forbidden")),
            ("allowed/../other/missing", Err("forbidden")),
            ("allowed/out", Err("forbidden")),
            ("made/out", Err("forbidden")),
            ("allowed/missing", Err("missing")),
            ("made/out/a", Err("forbidden")),
            ("made/in/a", Ok("new/a")),
            ("made/x/../../y", Err("forbidden")),
        ] {
            let found = own_path(&top.join(path), &allowed, &allowed.created_in);
            match (found, expected) {
                (Ok(found), Ok(expected)) => assert_eq!(found, top.join(expected)),
                (Err(HostPathError::Forbidden), Err("forbidden")) => {}
                (Err(HostPathError::Failed(error)), Err(expected)) => {
                    assert_eq!(
                        error.kind() == io::ErrorKind::NotFound,
                        expected == "missing",
                        "{path}: {error}"
                    );
                }
                (found, _) => panic!("{path}: {found:?}"),
            }
        }
        assert_eq!(fs::read_dir(top.join("other")).unwrap().count(), 0);
        assert!(!top.join("y").exists() && !top.join("made/x").exists());
    }
}
