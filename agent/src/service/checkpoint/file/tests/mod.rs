//! Checkpoints on a real disk: written, truncated, damaged, collected.

use std::collections::BTreeMap;
use std::os::unix::fs::PermissionsExt;
use std::path::PathBuf;

use bytes::Bytes;
use integration::canary;
use model::ContainerId;

use super::super::runs::TASK_INFO;
use super::*;
use crate::logic::{RecoveredRun, RecoveredTask};

mod executors;

const AGENT: &str = "A-S0";

struct Disk {
    dir: tempfile::TempDir,
    store: FileStore,
}

fn disk() -> Disk {
    let dir = tempfile::tempdir().unwrap();
    let store = FileStore::new(Paths::new(dir.path()), Strictness::Strict, "boot-1");
    let mut disk = Disk { dir, store };
    disk.load();
    disk.store.save_boot_id().unwrap();
    disk.store.write(&Write::Agent(Box::new(agent()))).unwrap();
    disk
}

impl Disk {
    fn load(&mut self) -> Recovered {
        self.store.load(&mut |text| panic!("{text}")).unwrap()
    }

    fn start(&mut self, run: &Arc<RunId>) {
        self.store.write(&launch(run, task(run))).unwrap();
    }

    fn updates(&self, run: &RunId) -> PathBuf {
        self.store.paths.meta_task(run).join(TASK_UPDATES)
    }
}

fn agent() -> v1::AgentInfo {
    v1::AgentInfo {
        hostname: "a".into(),
        id: Some(v1::AgentId { value: AGENT.into() }),
        ..Default::default()
    }
}

fn framework() -> v1::FrameworkInfo {
    let id = Some(v1::FrameworkId { value: "F".into() });
    v1::FrameworkInfo { user: "u".into(), name: "n".into(), id, checkpoint: Some(true), ..Default::default() }
}

fn run(task: &str, container: &str) -> Arc<RunId> {
    Arc::new(RunId {
        agent: AGENT.into(),
        framework: "F".into(),
        executor: task.into(),
        task: task.into(),
        container: ContainerId::new(container),
    })
}

fn task(run: &RunId) -> v1::TaskInfo {
    v1::TaskInfo { name: "t".into(), task_id: (&run.task).into(), ..Default::default() }
}

/// The launch of a command task.
fn launch(run: &Arc<RunId>, task: v1::TaskInfo) -> Write {
    Write::Task {
        run: run.clone(),
        framework: Arc::new(framework()),
        executor: None,
        task: Arc::new(task),
        launch: run.container.clone(),
        group: Arc::default(),
    }
}

fn update(run: &Arc<RunId>, n: u8) -> Write {
    let status = v1::TaskStatus {
        task_id: (&run.task).into(),
        state: v1::TaskState::TaskRunning.into(),
        uuid: Some(vec![n; 16].into()),
        ..Default::default()
    };
    Write::Update { run: run.clone(), status: Arc::new(status) }
}

fn acknowledged(run: &Arc<RunId>, n: u8) -> Write {
    Write::Acknowledged { run: run.clone(), uuid: Bytes::from(vec![n; 16]) }
}

fn only_run(recovered: &Recovered) -> &RecoveredRun {
    let runs: Vec<_> = recovered.frameworks.values().flat_map(|f| &f.runs).collect();
    assert_eq!(runs.len(), 1);
    runs[0]
}

fn only_task(recovered: &Recovered) -> &RecoveredTask {
    let tasks = &only_run(recovered).tasks;
    assert_eq!(tasks.len(), 1);
    &tasks[0]
}

#[test]
fn checkpoints_round_trip() {
    let mut disk = disk();
    let run = run("web/../1 %\n", "c1");
    disk.start(&run);
    for write in [update(&run, 1), update(&run, 2), acknowledged(&run, 1), acknowledged(&run, 9)] {
        disk.store.write(&write).unwrap();
    }
    let recovered = disk.load();
    assert_eq!(recovered.agent, Some(agent()));
    assert!(!recovered.rebooted);
    let found = only_task(&recovered);
    assert_eq!((&found.launch, &*found.info), (&run.container, &task(&run)));
    assert_eq!(found.updates.iter().map(|u| u.acknowledged).collect::<Vec<_>>(), [true, false]);
    let found = only_run(&recovered);
    assert!(found.run == run && found.executor.is_none() && !found.done);
    disk.store.write(&Write::Done { run: run.clone() }).unwrap();
    assert!(only_run(&disk.load()).done);
    // All files are below the work directory, and readable only by the agent's user.
    let meta = disk.dir.path().join("meta");
    assert_eq!(fs::metadata(meta.join("slaves")).unwrap().permissions().mode() & 0o77, 0);
    assert_eq!(fs::metadata(disk.updates(&run)).unwrap().permissions().mode() & 0o77, 0);
    assert_eq!(fs::read_link(meta.join("slaves/latest")).unwrap(), Path::new(AGENT));
}

#[test]
fn secrets_are_not_checkpointed() {
    let mut disk = disk();
    let run = run("t", "c1");
    let command = v1::CommandInfo { environment: Some(canary::environment()), ..Default::default() };
    let info = v1::TaskInfo { command: Some(command), container: Some(canary::container()), ..task(&run) };
    let mut write = launch(&run, info);
    disk.store.write(&write).unwrap();
    // So are those of an executor.
    let Write::Task { run, executor, .. } = &mut write else { panic!("no task") };
    let command = Some(v1::CommandInfo { environment: Some(canary::environment()), ..Default::default() });
    let info = v1::ExecutorInfo { command, container: Some(canary::container()), ..Default::default() };
    (*run, *executor) = (self::run("u", "c2"), Some(Arc::new(info)));
    disk.store.write(&write).unwrap();
    let (mut waiting, mut files) = (vec![disk.dir.path().join("meta")], 0);
    while let Some(path) = waiting.pop() {
        if path.is_dir() {
            waiting.extend(fs::read_dir(&path).unwrap().map(|entry| entry.unwrap().path()));
        } else {
            files += 1;
            assert!(!canary::leaks_in(&fs::read(&path).unwrap()), "{}", path.display());
        }
    }
    assert!(files > 6, "{files} files");
    let recovered = disk.load();
    for run in &recovered.frameworks["F"].runs {
        let found = run.tasks[0].info.command.clone().unwrap();
        assert_eq!(found.environment.unwrap().variables[0].name, "TOKEN");
    }
}

#[test]
fn truncated_update_log_yields_its_complete_records() {
    let mut disk = disk();
    let run = run("t", "c1");
    disk.start(&run);
    let mut ends = vec![0];
    for write in [update(&run, 1), update(&run, 2), acknowledged(&run, 1)] {
        disk.store.write(&write).unwrap();
        ends.push(fs::read(disk.updates(&run)).unwrap().len());
    }
    let whole = fs::read(disk.updates(&run)).unwrap();
    for cut in 0..=whole.len() {
        fs::write(disk.updates(&run), &whole[..cut]).unwrap();
        let records = ends.iter().filter(|end| **end > 0 && **end <= cut).count();
        let recovered = disk.load();
        let found = only_task(&recovered);
        assert_eq!(found.updates.len(), records.min(2), "{cut}");
        assert_eq!(
            found.updates.iter().filter(|u| u.acknowledged).count(),
            usize::from(records == 3),
            "{cut}"
        );
        // The truncated record is gone, and new records can be read.
        assert_eq!(fs::read(disk.updates(&run)).unwrap().len(), ends[records], "{cut}");
        disk.store.write(&update(&run, 7)).unwrap();
        assert_eq!(only_task(&disk.load()).updates.last().unwrap().status.uuid(), [7; 16], "{cut}");
    }
}

/// A task whose health changes each second has many updates.
#[test]
fn update_log_is_compacted_when_it_grows() {
    let mut disk = disk();
    let run = run("t", "c1");
    disk.start(&run);
    let update_with = |state: v1::TaskState, n: u8| {
        let Write::Update { run, mut status } = update(&run, n) else { panic!("no update") };
        Arc::make_mut(&mut status).set_state(state);
        Arc::make_mut(&mut status).message = Some("x".repeat(100_000));
        Write::Update { run, status }
    };
    disk.store.write(&update_with(v1::TaskState::TaskStarting, 1)).unwrap();
    disk.store.write(&acknowledged(&run, 1)).unwrap();
    for n in 2..=50 {
        disk.store.write(&update_with(v1::TaskState::TaskRunning, n)).unwrap();
        if n < 49 {
            disk.store.write(&acknowledged(&run, n)).unwrap();
        }
    }
    assert!(fs::metadata(disk.updates(&run)).unwrap().len() < 1_500_000);
    let recovered = disk.load();
    let found: Vec<(u8, bool)> =
        only_task(&recovered).updates.iter().map(|u| (u.status.uuid()[0], u.acknowledged)).collect();
    assert_eq!(found[0], (1, true), "the last one in that state");
    assert_eq!(found[found.len() - 3..], [(48, true), (49, false), (50, false)], "{found:?}");
}

#[test]
fn partially_checkpointed_launch_is_discarded() {
    let mut disk = disk();
    let run = run("t", "c1");
    disk.start(&run);
    let directory = disk.store.paths.meta_run(&run).join("tasks/t");
    fs::remove_file(directory.join(TASK_INFO)).unwrap();
    fs::write(directory.join("task.info.tmp"), "half").unwrap();
    assert!(disk.load().frameworks["F"].runs.is_empty());
    fs::remove_file(disk.store.paths.meta_framework(&AGENT.into(), &"F".into()).join(FRAMEWORK_INFO))
        .unwrap();
    assert!(disk.store.load(&mut |_| ()).unwrap().frameworks.is_empty());
}

/// A strict agent also recovers after a cleanup program removed old files.
#[test]
fn agent_keeps_its_id_without_its_agent_info_file() {
    let mut disk = disk();
    let run = run("t", "c1");
    disk.start(&run);
    fs::create_dir_all(disk.store.paths.sandbox(&run)).unwrap();
    fs::remove_file(disk.store.paths.meta_agent(&AGENT.into()).join(SLAVE_INFO)).unwrap();
    let mut warnings = Vec::new();
    let recovered = disk.store.load(&mut |text| warnings.push(text)).unwrap();
    assert_eq!((recovered.agent.as_ref(), recovered.id_without_info.as_ref()), (None, Some(&AGENT.into())));
    assert_eq!(only_run(&recovered).run, run);
    assert!(matches!(&warnings[..], [warning] if warning.contains("slave.info is gone")), "{warnings:?}");
    // A lost framework info, however, ends the framework's tasks.
    fs::remove_file(disk.store.paths.meta_framework(&AGENT.into(), &"F".into()).join(FRAMEWORK_INFO))
        .unwrap();
    let recovered = disk.store.load(&mut |text| warnings.push(text)).unwrap();
    assert!(recovered.frameworks.is_empty() && warnings.len() == 3, "{warnings:?}");
}

/// Files that a Mesos agent leaves in its work directory: checkpoints and a sandbox.
fn mesos_agent(work_dir: &Path, id: &str) -> [PathBuf; 2] {
    let directory = work_dir.join("meta/slaves").join(id);
    let run = "frameworks/F/executors/e/runs/c";
    let sandbox = work_dir.join("slaves").join(id).join(run);
    fs::create_dir_all(directory.join(run)).unwrap();
    fs::create_dir_all(&sandbox).unwrap();
    let id = Some(v1::AgentId { value: id.into() });
    let info = v1::AgentInfo { hostname: "m".into(), id, ..Default::default() };
    let mut bytes = record::frame(&info);
    // SlaveInfo.checkpoint = true.
    bytes.extend([7 << 3, 1]);
    let length = u32::try_from(bytes.len() - 4).unwrap();
    bytes[..4].copy_from_slice(&length.to_le_bytes());
    fs::write(directory.join(SLAVE_INFO), bytes).unwrap();
    [directory, sandbox]
}

#[test]
fn a_work_directory_of_mesos_gets_separate_checkpoints() {
    for has_link in [true, false] {
        let dir = tempfile::tempdir().unwrap();
        let [checkpoints, sandbox] = mesos_agent(dir.path(), "M-S1");
        let [collected, old_sandbox] = mesos_agent(dir.path(), "M-S0");
        fs::remove_dir_all(collected).unwrap();
        fs::create_dir_all(dir.path().join("containers/standalone")).unwrap();
        fs::write(dir.path().join("meta/boot_id"), "boot-0").unwrap();
        let latest = dir.path().join("meta/slaves").join(LATEST);
        if has_link {
            std::os::unix::fs::symlink(&checkpoints, &latest).unwrap();
        }
        assert!(!crate::has_registered(dir.path()));
        for registered in [None, Some(agent())] {
            let _lock = crate::service::host::lock_work_dir(dir.path()).unwrap();
            let mut store = FileStore::new(Paths::new(dir.path()), Strictness::Strict, "boot-1");
            let recovered = store.load(&mut |text| panic!("{text}")).unwrap();
            assert_eq!((recovered.agent, recovered.strays.len(), recovered.rebooted), (registered, 0, false));
            store.save_boot_id().unwrap();
            store.write(&Write::Agent(Box::new(agent()))).unwrap();
        }
        assert!(crate::has_registered(dir.path()) && sandbox.exists() && old_sandbox.exists());
        assert_eq!(fs::read_link(&latest).ok(), has_link.then_some(checkpoints));
        assert_eq!(fs::read_to_string(dir.path().join("meta/boot_id")).unwrap(), "boot-0");
    }
}

#[test]
fn checkpoints_of_a_mesos_agent_are_neither_read_nor_removed() {
    let dir = tempfile::tempdir().unwrap();
    let mut store = FileStore::new(Paths::new(dir.path()), Strictness::Strict, "boot-1");
    let [last, sandbox] = mesos_agent(dir.path(), "M-S1");
    let [earlier, _] = mesos_agent(dir.path(), "M-S0");
    fs::remove_dir_all(dir.path().join("slaves/M-S0")).unwrap();
    let latest = dir.path().join("meta/slaves").join(LATEST);
    // The second target is that of a link restored by hand.
    for target in [last.as_path(), Path::new("M-S1")] {
        let _ = fs::remove_file(&latest);
        std::os::unix::fs::symlink(target, &latest).unwrap();
        let mut warnings = Vec::new();
        let recovered = store.load(&mut |text| warnings.push(text)).unwrap();
        assert_eq!((recovered.agent, recovered.id_without_info), (None, None));
        assert!(recovered.frameworks.is_empty() && recovered.strays.is_empty());
        assert!(matches!(&warnings[..], [warning] if warning.contains("Mesos agent")), "{warnings:?}");
    }
    // Once this agent is registered, the link leads to its own directory.
    store.write(&Write::Agent(Box::new(agent()))).unwrap();
    let recovered = store.load(&mut |text| panic!("{text}")).unwrap();
    assert_eq!((recovered.agent, recovered.strays.len()), (Some(agent()), 0));
    // Earlier releases left such directories, whose agents keep their ids.
    assert!(!crate::service::mesos_work_dir::has_mesos_checkpoints(dir.path()));
    assert!(last.join(SLAVE_INFO).exists() && earlier.join(SLAVE_INFO).exists() && sandbox.exists());
}

#[test]
fn corruption_fails_strict_recovery_and_is_skipped_otherwise() {
    let mut disk = disk();
    let (good, bad) = (run("good", "c1"), run("bad", "c2"));
    disk.start(&good);
    disk.start(&bad);
    let info = disk.store.paths.meta_run(&bad).join("tasks/bad").join(TASK_INFO);
    for rubbish in [&b"rubbish"[..], b"", &[0; 100], &[255; 100]] {
        fs::write(&info, rubbish).unwrap();
        disk.store.strictness = Strictness::Strict;
        let message = disk.store.load(&mut |text| panic!("{text}")).unwrap_err().to_string();
        assert!(message.contains("task.info is damaged") && message.contains("--no-strict"), "{message}");
        disk.store.strictness = Strictness::Lenient;
        let mut warnings = Vec::new();
        let recovered = disk.store.load(&mut |text| warnings.push(text)).unwrap();
        assert_eq!(only_run(&recovered).run, good);
        assert_eq!(warnings.len(), 1);
    }
}

#[test]
fn lossless_recovery_skips_only_what_no_container_or_volume_needs() {
    let mut disk = disk();
    let live = run("live", "c1");
    let ended = run("ended", "c2");
    disk.start(&live);
    disk.start(&ended);
    let paths = disk.store.paths.clone();
    fs::create_dir_all(paths.meta().join("resources")).unwrap();

    for (file, starts_beside_container, starts_after_reboot) in [
        (paths.meta().join(BOOT_ID), true, true),
        (paths.meta_agent(&AGENT.into()).join(SLAVE_INFO), true, true),
        (paths.meta_task(&ended).join(TASK_INFO), true, true),
        (paths.meta_task(&live).join(TASK_UPDATES), true, true),
        (paths.meta_task(&live).join(TASK_INFO), false, true),
        (paths.meta_framework(&AGENT.into(), &"F".into()).join(FRAMEWORK_INFO), false, true),
        (paths.meta().join("resources/reservations.info"), false, false),
    ] {
        let intact = fs::read(&file).unwrap_or_default();
        for rubbish in [&b"rubbish"[..], b"", &[0; 100]] {
            fs::write(&file, rubbish).unwrap();
            disk.store.strictness = Strictness::Lossless { running: [live.container.clone()].into() };
            let loaded = disk.store.load(&mut |_| ());
            assert_eq!(loaded.is_ok(), starts_beside_container, "{file:?}");
            if let Ok(recovered) = loaded {
                let mut runs = recovered.frameworks.values().flat_map(|framework| &framework.runs);
                assert!(!recovered.rebooted && runs.any(|found| found.run == live), "{file:?}");
            }

            disk.store.strictness = Strictness::Lossless { running: BTreeSet::new() };
            assert_eq!(disk.store.load(&mut |_| ()).is_ok(), starts_after_reboot, "{file:?}");
        }
        fs::write(&file, intact).unwrap();
    }

    // The file of the reservations is still empty, and one lenient start sets it aside.
    for strictness in [Strictness::Lenient, Strictness::Strict] {
        disk.store.strictness = strictness;
        disk.store.load(&mut |_| ()).unwrap();
    }
    assert!(paths.meta().join("resources/reservations.info.damaged").exists());
}

#[test]
fn reboot_is_detected_until_the_new_boot_id_is_saved() {
    let mut disk = disk();
    disk.store.boot_id = "boot-2".to_owned();
    assert!(disk.load().rebooted);
    // Mesos: RebootWithSlaveInfoMismatchAndRestart. If the first start after a reboot fails, the next one must still
    // detect the reboot.
    assert!(disk.load().rebooted);
    disk.store.save_boot_id().unwrap();
    assert!(!disk.load().rebooted);
    assert!(!FileStore::host_boot_id().unwrap().is_empty());
}

#[test]
fn pending_boot_id_is_saved_before_other_checkpoints() {
    let mut disk = disk();
    disk.store.boot_id = "boot-2".to_owned();
    assert!(disk.load().rebooted);
    // A directory blocks the file.
    let boot = disk.store.paths.meta().join(BOOT_ID);
    fs::remove_file(&boot).unwrap();
    fs::create_dir(&boot).unwrap();
    disk.store.save_boot_id().unwrap_err();
    let other = v1::AgentInfo { hostname: "b".into(), ..agent() };
    disk.store.write(&Write::Agent(Box::new(other.clone()))).unwrap_err();
    fs::remove_dir(&boot).unwrap();
    disk.store.write(&Write::Agent(Box::new(other.clone()))).unwrap();
    assert_eq!(fs::read_to_string(&boot).unwrap(), "boot-2");
    let recovered = disk.load();
    assert_eq!((recovered.rebooted, recovered.agent), (false, Some(other)));
}

#[test]
fn agent_starts_as_new_after_its_state_is_cleared() {
    let mut disk = disk();
    disk.start(&run("t", "c1"));
    disk.store.forget_agent().unwrap();
    disk.store.forget_agent().unwrap();
    let recovered = disk.load();
    assert!(recovered.agent.is_none() && recovered.frameworks.is_empty());
}

#[test]
fn garbage_collected_runs_leave_no_checkpoints() {
    let mut disk = disk();
    let (first, second) = (run("t", "c1"), run("t", "c2"));
    disk.start(&first);
    disk.start(&second);
    let framework = disk.store.paths.meta_framework(&AGENT.into(), &"F".into());
    let latest = framework.join("executors/t/runs/latest");
    assert_eq!(fs::read_link(&latest).unwrap(), Path::new("c2"));
    disk.store.collect(&first).unwrap();
    assert_eq!(fs::read_link(&latest).unwrap(), Path::new("c2"));
    assert_eq!(disk.load().frameworks["F"].runs.len(), 1);
    disk.store.collect(&second).unwrap();
    disk.store.collect(&second).unwrap();
    assert!(!framework.exists());
    // Its last write comes late.
    disk.store.write(&Write::Done { run: second.clone() }).unwrap();
    assert!(disk.store.write(&update(&second, 1)).is_err());
    assert!(!framework.exists());
}

#[test]
fn sandboxes_without_checkpoints_are_reported_as_orphans() {
    let mut disk = disk();
    let (known, stray) = (run("t", "c1"), run("u %", "c2"));
    disk.start(&known);
    for run in [&known, &stray] {
        fs::create_dir_all(disk.store.paths.sandbox(run)).unwrap();
    }
    fs::create_dir_all(disk.dir.path().join("slaves/%zz/frameworks/F/executors/e/runs/c")).unwrap();
    let strays = disk.load().strays;
    assert_eq!(strays.iter().map(|(_, run)| run).collect::<Vec<_>>(), [&stray]);
    assert!(strays[0].0 > Timestamp::ZERO);
}

/// behaviour.md section 13: on restart everything old of other agent ids goes.
#[test]
fn former_agent_state_is_removed_with_its_last_sandbox() {
    let mut disk = disk();
    let old = run("t", "c1");
    disk.start(&old);
    let sandbox = disk.store.paths.sandbox(&old);
    fs::create_dir_all(&sandbox).unwrap();
    disk.store.forget_agent().unwrap();
    let meta = disk.store.paths.meta_agent(&AGENT.into());
    let strays = disk.load().strays;
    assert_eq!(strays.iter().map(|(_, run)| run).collect::<Vec<_>>(), [&old]);
    assert!(meta.exists());
    remove_run(&sandbox).unwrap();
    disk.store.collect(&old).unwrap();
    assert!(disk.load().strays.is_empty());
    assert!(!meta.exists() && !disk.store.paths.sandboxes().join(AGENT).exists());
    // Directories that don't belong to the agent stay.
    fs::create_dir_all(disk.store.paths.sandboxes().join("%zz")).unwrap();
    disk.load();
    assert!(disk.store.paths.sandboxes().join("%zz").exists());
}

#[test]
#[ignore = "needs root"]
fn full_disk_leaves_no_partial_launch_checkpoint() {
    testkit::require_root();
    let dir = tempfile::tempdir().unwrap();
    let mounted = std::process::Command::new("mount")
        .args(["-t", "tmpfs", "-o", "size=64k,nr_inodes=64", "tmpfs"])
        .arg(dir.path())
        .status();
    assert!(mounted.unwrap().success());
    let outcome = std::panic::catch_unwind(|| fill(dir.path()));
    let unmounted = std::process::Command::new("umount").arg(dir.path()).status();
    assert!(unmounted.is_ok_and(|status| status.success()));
    outcome.unwrap();
}

fn fill(directory: &Path) {
    let mut store = FileStore::new(Paths::new(directory), Strictness::Strict, "boot-1");
    store.load(&mut |text| panic!("{text}")).unwrap();
    store.write(&Write::Agent(Box::new(agent()))).unwrap();
    let start = |store: &mut FileStore, run: &Arc<RunId>| store.write(&launch(run, task(run)));
    let mut kept = BTreeMap::new();
    let (failed, error) = loop {
        let run = run(&format!("t{}", kept.len()), &format!("c{}", kept.len()));
        match start(&mut store, &run) {
            Ok(()) => kept.insert(run.task.clone(), run),
            Err(error) => break (run, error),
        };
        assert!(kept.len() < 100, "a disk of 64 KiB is full before");
    };
    assert!(error.chain().contains("No space left on device"), "{}", error.chain());
    assert!(!kept.is_empty());
    assert!(!store.paths.meta_run(&failed).exists());
    // The end of tasks that run already can still be recorded.
    for run in kept.values() {
        store.write(&update(run, 1)).unwrap();
        store.write(&acknowledged(run, 1)).unwrap();
    }
    let recovered = store.load(&mut |text| panic!("{text}")).unwrap();
    assert_eq!(recovered.frameworks["F"].runs.len(), kept.len());
}
