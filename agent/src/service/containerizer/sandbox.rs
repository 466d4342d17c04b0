//! The sandbox step: creates the directory of a run, which is the task's working directory and contains its output.
//!
//! The step has no undo: a sandbox stays readable after its task exits, until the logic deletes it.

use std::collections::BTreeSet;
use std::fs::{self, DirBuilder, Permissions};
use std::io;
use std::os::unix::fs::{DirBuilderExt, PermissionsExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use runtime::HostUser;

use super::image::wanted_image;
use super::outcome::{self, invalid};
use super::user::first_user;
use crate::config::Config;
use crate::logic::{ContainerState, Launch, LaunchFailure, Program, Recovered, RunId};
use crate::service::checkpoint::{CheckpointError, failed, remove_if_present, remove_run};
use crate::service::nested_sandboxes::{self, NestedSandbox};
use crate::service::paths::{CONTAINERS, Paths};

/// Mode of the parent directories: all users may pass through them, but not list them. For commands without an image the
/// runtime hides other sandboxes, for any user.
const PARENT_MODE: u32 = 0o711;
/// Mode of the directory with an executor's sandboxes, which belongs to no task. A task that runs as root could open its
/// sandbox to local users, and its set-uid files there would give them the rights of the host's root, even if the task
/// has a user namespace. Mesos: 0755, so that every local user reaches it (containerd: CVE-2021-41103).
const RUNS_MODE: u32 = 0o700;
/// Mode of a sandbox. Mesos: 0750, owned by the task's user (the runtime sets the owner).
const SANDBOX_MODE: u32 = 0o750;

/// Retries if the parent directories are removed at the same time.
const MAX_RETRIES: usize = 100;

/// A new sandbox.
#[derive(Clone)]
pub(super) struct Sandbox {
    pub(super) path: PathBuf,
    /// Set if the parent container can redirect the path.
    pub(super) nested: Option<Arc<NestedSandbox>>,
}

impl Sandbox {
    /// The path through which the agent writes to the sandbox. It is valid while `self` exists.
    pub(super) fn safe_path(&self) -> PathBuf {
        self.nested.as_ref().map_or_else(|| self.path.clone(), |nested| nested.pinned_path())
    }
}

/// Creates a launch's sandbox. For an API container, first checks that its user exists. Blocks.
pub(super) fn create(config: &Config, paths: &Paths, launch: &Launch) -> Result<Sandbox, LaunchFailure> {
    if let Program::Client { .. } = launch.program {
        find_user(config, launch)?;
    }
    make_for(paths, launch).map_err(|error| outcome::failed(error.chain()))
}

/// Checks that the host has the user of a command. Mesos: an API call with an unknown user is refused with this text.
fn find_user(config: &Config, launch: &Launch) -> Result<(), LaunchFailure> {
    // An image has its own users.
    if !matches!(wanted_image(&launch.task()), Ok(None)) {
        return Ok(());
    }
    match first_user(config, launch, None).map_err(invalid)? {
        Some(user) if HostUser::find(&user).is_none() => Err(invalid(format!("No such user '{user}'"))),
        _ => Ok(()),
    }
}

/// Creates a container's sandbox. A nested container gets one inside its parent's.
fn make_for(paths: &Paths, launch: &Launch) -> Result<Sandbox, CheckpointError> {
    let run = &launch.run;
    let plain = |path: PathBuf| Sandbox { path, nested: None };
    let (sandbox, made) = match &launch.program {
        Program::Task(_) | Program::Executor(_) | Program::Shared(_) => return make(paths, run).map(plain),
        Program::GroupTask { parent, .. } => {
            let sandbox = paths.sandbox_of_group_task(parent, &run.container);
            let link = paths.link_to_group_task(parent, &run.task);
            let made = make_inner(&sandbox, PARENT_MODE).and_then(|()| link_task(&link, &sandbox));
            (sandbox, made)
        }
        // The id may be reused after the container exits; then the new sandbox replaces the old one.
        Program::Client { parent: Some(parent), .. } => {
            let nested = nested_sandboxes::remove(paths, run)
                .and_then(|()| make_way(&paths.client_sandboxes(), RUNS_MODE))
                .and_then(|()| nested_sandboxes::create(paths, run, parent))
                .map_err(|source| failed("make the sandbox", &paths.sandbox(run), source))?;
            return Ok(Sandbox { path: nested.location.path(), nested: Some(Arc::new(nested)) });
        }
        Program::Client { parent: None, .. } => {
            let sandbox = paths.sandbox(run);
            let made = images::remove_tree(&sandbox).and_then(|()| make_inner(&sandbox, RUNS_MODE));
            (sandbox, made)
        }
    };

    made.map_err(|source| failed("make the sandbox", &sandbox, source)).map(|()| plain(sandbox))
}

/// Creates a sandbox, and its parent directory with this mode.
fn make_inner(sandbox: &Path, parent_mode: u32) -> io::Result<()> {
    sandbox.parent().map_or(Ok(()), |parent| make_way(parent, parent_mode))?;
    DirBuilder::new().mode(SANDBOX_MODE).create(sandbox)?;
    // Independent of the umask.
    fs::set_permissions(sandbox, Permissions::from_mode(SANDBOX_MODE))
}

/// Links the id of a task in a group to its sandbox, as Mesos does. The id can be used again after the task's
/// termination; then the link leads to the new sandbox.
fn link_task(link: &Path, sandbox: &Path) -> io::Result<()> {
    link.parent().map_or(Ok(()), |tasks| make_way(tasks, PARENT_MODE))?;
    remove_if_present(link)?;
    // Relative, because files are read only by links that stay within the executor's sandbox.
    let target = Path::new("..").join(CONTAINERS).join(sandbox.file_name().unwrap_or_default());
    std::os::unix::fs::symlink(target, link)
}

/// Creates the sandbox of a run, and the link `latest` to it.
///
/// # Errors
/// The disk failed; then nothing new is left of the sandbox.
fn make(paths: &Paths, run: &RunId) -> Result<PathBuf, CheckpointError> {
    let sandbox = paths.sandbox(run);
    let Some(runs) = sandbox.parent() else { return Ok(sandbox) };
    make_dir(runs, &sandbox)?;
    let made =
        // Independent of the umask.
        fs::set_permissions(&sandbox, Permissions::from_mode(SANDBOX_MODE)).and_then(|()| link_latest(runs, &sandbox));
    if let Err(source) = made {
        let _ = remove_run(&sandbox);
        return Err(failed("make the sandbox", &sandbox, source));
    }
    Ok(sandbox)
}

/// Creates the sandbox and its parent directories. The deletion of the framework's last sandbox removes empty parents,
/// possibly several times until the sandbox exists.
fn make_dir(runs: &Path, sandbox: &Path) -> Result<(), CheckpointError> {
    let mut tries = 0;
    loop {
        let made =
            make_way(runs, RUNS_MODE).and_then(|()| DirBuilder::new().mode(SANDBOX_MODE).create(sandbox));
        match made {
            Err(error) if error.kind() == io::ErrorKind::NotFound && tries < MAX_RETRIES => tries += 1,
            other => return other.map_err(|source| failed("make the sandbox", sandbox, source)),
        }
    }
}

/// Atomically points the link `latest` in `runs` to a sandbox.
fn link_latest(runs: &Path, sandbox: &Path) -> io::Result<()> {
    let link = runs.join("latest");
    let temporary = runs.join("latest.tmp");
    remove_if_present(&temporary)?;
    // Mesos: the link contains the absolute path.
    std::os::unix::fs::symlink(sandbox, &temporary)?;
    fs::rename(&temporary, &link)
}

/// Creates a directory and its parents. An existing directory gets the mode of a new one, because earlier versions left them
/// open to local users.
fn make_way(directory: &Path, mode: u32) -> io::Result<()> {
    if let Some(metadata) = fs::metadata(directory).ok().filter(fs::Metadata::is_dir) {
        // `PARENT_MODE` marks a mere parent directory, which keeps the mode that it has.
        let keeps_mode = mode == PARENT_MODE || metadata.permissions().mode() & 0o7777 == mode;
        return if keeps_mode {
            Ok(())
        } else {
            fs::set_permissions(directory, Permissions::from_mode(mode))
        };
    }
    if let Some(parent) = directory.parent() {
        make_way(parent, PARENT_MODE)?;
    }
    match DirBuilder::new().mode(mode).create(directory) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        Err(error) => Err(error),
        // Independent of the umask.
        Ok(()) => fs::set_permissions(directory, Permissions::from_mode(mode)),
    }
}

/// Removes local users' access to sandboxes of earlier versions. Running tasks without an image may need that access,
/// so their sandboxes are skipped.
pub(crate) fn close_earlier_sandboxes(paths: &Paths, recovered: &Recovered) {
    // No earlier version ran in a work directory that is shared with Mesos, and the tasks of Mesos need the access.
    if paths.is_shared_with_mesos() {
        return;
    }
    let runs = recovered.frameworks.values().flat_map(|framework| &framework.runs);
    let keep_open = runs
        .filter(|run| run.tasks.iter().any(|task| matches!(wanted_image(&task.info), Ok(None))))
        .filter(|run| matches!(recovered.containers.get(&run.run.container), Some(ContainerState::Running)))
        .filter_map(|run| Some(paths.sandbox(&run.run).parent()?.to_owned()))
        .collect();
    for executor in below(&paths.sandboxes()) {
        close(&executor.join("runs"), &keep_open);
    }
}

/// Removes the access of group and others to an executor's `runs` directory, unless it is among the `needed` ones.
fn close(runs: &Path, needed: &BTreeSet<PathBuf>) {
    let Ok(metadata) = fs::symlink_metadata(runs) else { return };
    if !metadata.is_dir() || metadata.permissions().mode() & 0o077 == 0 || needed.contains(runs) {
        return;
    }
    if let Err(error) = fs::set_permissions(runs, Permissions::from_mode(RUNS_MODE)) {
        tracing::warn!(
            "can't set mode 0700 on {}: {error}; other users of this host can reach the sandboxes in it",
            runs.display()
        );
    }
}

/// All executors' directories: `<agent>/frameworks/<framework>/executors/<executor>`.
fn below(sandboxes: &Path) -> Vec<PathBuf> {
    let entries_in = |directories: Vec<PathBuf>, name: &str| -> Vec<PathBuf> {
        let entries = directories.iter().filter_map(|directory| fs::read_dir(directory.join(name)).ok());
        entries.flat_map(|entries| entries.flatten().map(|entry| entry.path())).collect()
    };
    // The empty name lists `sandboxes` itself.
    let agents = entries_in(vec![sandboxes.to_owned()], "");
    entries_in(entries_in(agents, "frameworks"), "executors")
}

#[cfg(test)]
mod tests {
    use model::ContainerId;

    use super::super::spec::tests::launch_of;
    use super::*;

    fn run(container: &str) -> RunId {
        RunId {
            agent: "A-S0".into(),
            framework: "F".into(),
            executor: "web 1%".into(),
            task: "web 1%".into(),
            container: ContainerId::new(container),
        }
    }

    fn mode(path: &Path) -> u32 {
        fs::metadata(path).unwrap().permissions().mode() & 0o7777
    }

    /// The first task of a recovered framework.
    fn recovered(all: &[(&RunId, bool, ContainerState)]) -> Recovered {
        use wire::v1;
        let mut recovered = Recovered::default();
        let mut runs = Vec::new();
        for (run, image, found) in all {
            let docker = v1::container_info::DockerInfo { image: "x".into(), ..Default::default() };
            let container = v1::ContainerInfo {
                r#type: v1::container_info::Type::Docker.into(),
                docker: Some(docker),
                ..Default::default()
            };
            let info = v1::TaskInfo { container: image.then_some(container), ..Default::default() };
            let task = crate::logic::RecoveredTask {
                launch: run.container.clone(),
                group: [].into(),
                info: Arc::new(info),
                updates: Vec::new(),
                earlier: Vec::new(),
            };
            runs.push(crate::logic::RecoveredRun {
                run: Arc::new((*run).clone()),
                executor: None,
                tasks: vec![task],
                done: false,
                touched: model::Timestamp::ZERO,
            });
            recovered.containers.insert(run.container.clone(), found.clone());
        }
        let framework = crate::logic::RecoveredFramework { info: Arc::default(), runs };
        recovered.frameworks.insert("F".into(), framework);
        recovered
    }

    #[test]
    fn unused_sandboxes_of_an_earlier_version_are_made_private() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::new(dir.path());
        let task = |name: &str| RunId { executor: name.into(), task: name.into(), ..run(name) };
        let runs = ["image", "plain", "ended", "unknown"].map(task);
        for run in &runs {
            let sandbox = make(&paths, run).unwrap();
            fs::set_permissions(sandbox.parent().unwrap(), Permissions::from_mode(0o711)).unwrap();
        }
        let all = [
            (&runs[0], true, ContainerState::Running),
            (&runs[1], false, ContainerState::Running),
            (&runs[2], false, ContainerState::Lost(String::new())),
        ];
        close_earlier_sandboxes(&paths, &recovered(&all));
        let modes = runs.each_ref().map(|run| mode(paths.sandbox(run).parent().unwrap()));
        assert_eq!(modes, [0o700, 0o711, 0o700, 0o700]);
        // The next run of the same executor closes it.
        make(&paths, &RunId { container: ContainerId::new("next"), ..runs[1].clone() }).unwrap();
        assert_eq!(mode(paths.sandbox(&runs[1]).parent().unwrap()), 0o700);
    }

    #[test]
    fn sandbox_is_created_and_removed() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::new(dir.path());
        let first = make(&paths, &run("c1")).unwrap();
        let second = make(&paths, &run("c2")).unwrap();
        assert!(second.ends_with("slaves/A-S0/frameworks/F/executors/web 1%25/runs/c2"));
        let latest = second.with_file_name("latest");
        assert_eq!(fs::read_link(&latest).unwrap(), second);
        assert_eq!(mode(&first), 0o750);
        assert_eq!(mode(first.parent().unwrap()), 0o700);
        assert_eq!(mode(first.parent().unwrap().parent().unwrap()), 0o711);
        remove_run(&first).unwrap();
        assert_eq!(fs::read_link(&latest).unwrap(), second);
        remove_run(&second).unwrap();
        let left = fs::read_dir(paths.sandboxes().join("A-S0/frameworks")).unwrap().count();
        assert_eq!(left, 0);
    }

    #[test]
    fn grouped_task_sandbox_is_inside_the_executor_sandbox() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::new(dir.path());
        let top = run("top");
        let outer = make(&paths, &top).unwrap();
        let program = Program::GroupTask {
            parent: Arc::new(top.clone()),
            executor: Arc::default(),
            task: Arc::default(),
        };
        let task_run = RunId { task: "t".into(), container: "c1".into(), ..top };
        let mut launch =
            Launch { run: Arc::new(task_run.clone()), ..launch_of(program, model::Resources::none()) };
        let inner = make_for(&paths, &launch).unwrap().path;
        assert_eq!(inner, outer.join("containers/c1"));
        assert_eq!((mode(&inner), mode(inner.parent().unwrap())), (0o750, 0o711));
        assert_eq!(fs::canonicalize(outer.join("tasks/t")).unwrap(), fs::canonicalize(&inner).unwrap());
        // The task id is used again.
        launch.run = Arc::new(RunId { container: "c2".into(), ..task_run });
        make_for(&paths, &launch).unwrap();
        assert_eq!(fs::read_link(outer.join("tasks/t")).unwrap(), Path::new("../containers/c2"));
        assert!(inner.is_dir());
    }

    /// Launches tasks of a framework while its last sandboxes are deleted.
    #[test]
    fn sandbox_can_be_created_after_the_last_one_is_deleted() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::new(dir.path());
        std::thread::scope(|scope| {
            for thread in 0..4 {
                let paths = &paths;
                scope.spawn(move || {
                    for n in 0..100 {
                        // A task id has one run at a time, but other tasks of its framework start and end.
                        let executor = format!("e{thread}").as_str().into();
                        let run = RunId { executor, ..run(&format!("c{n}")) };
                        let sandbox = make(paths, &run).unwrap_or_else(|error| panic!("{}", error.chain()));
                        remove_run(&sandbox).unwrap();
                    }
                });
            }
        });
    }

    #[test]
    fn sandbox_creation_fails_if_the_path_exists() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::new(dir.path());
        fs::create_dir_all(paths.sandbox(&run("c1")).parent().unwrap()).unwrap();
        fs::write(paths.sandbox(&run("c1")), "in the way").unwrap();
        let message = make(&paths, &run("c1")).unwrap_err().to_string();
        assert!(message.contains("make the sandbox"), "{message}");
    }
}
