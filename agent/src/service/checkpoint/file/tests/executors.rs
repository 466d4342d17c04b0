//! Checkpoints of executors that have several tasks.

use super::*;
use crate::logic::LaunchKey;

/// The run of an executor with several tasks, and the launch of one of them in a group with another.
fn launch_in(executor: &str, id: &str, launch: &str) -> Write {
    let run = Arc::new(RunId { task: id.into(), ..(*run(executor, "c1")).clone() });
    let info = v1::ExecutorInfo { executor_id: (&run.executor).into(), ..Default::default() };
    let task = v1::TaskInfo { name: "t".into(), task_id: (&run.task).into(), ..Default::default() };
    let group: [LaunchKey; 2] = [(id.into(), launch.into()), ("other".into(), "l9".into())];
    Write::Task {
        run,
        framework: Arc::new(framework()),
        executor: Some(Arc::new(info)),
        task: Arc::new(task),
        launch: launch.into(),
        group: Arc::new(group),
    }
}

#[test]
fn executor_tasks_are_recovered_with_their_launches() {
    let mut disk = disk();
    let of = |write: &Write| {
        let Write::Task { run, .. } = write else { panic!("no task") };
        run.clone()
    };
    let (first, second) = (launch_in("e", "a %", "l1"), launch_in("e", "b", "l2"));
    let (a, b) = (of(&first), of(&second));
    let writes = [first, second, update(&a, 1), acknowledged(&a, 1), update(&b, 2)];
    writes.iter().for_each(|write| disk.store.write(write).unwrap());
    let recovered = disk.load();
    let found = only_run(&recovered);
    assert_eq!((&found.run, found.done), (&run("e", "c1"), false));
    assert_eq!(found.executor.as_ref().unwrap().executor_id.value, "e");
    let mut tasks: Vec<&RecoveredTask> = found.tasks.iter().collect();
    tasks.sort_by(|a, b| a.launch.cmp(&b.launch));
    let brief = tasks.iter().map(|task| (task.launch.as_str(), task.group[0].0.as_str(), task.updates.len()));
    assert_eq!(brief.collect::<Vec<_>>(), [("l1", "a %", 1), ("l2", "b", 1)]);

    // The id is used again: only the uuids of the earlier updates are left.
    let mut status = v1::TaskStatus { task_id: (&a.task).into(), ..Default::default() };
    (status.uuid, status.state) = (Some(vec![3; 16].into()), v1::TaskState::TaskFinished.into());
    disk.store.write(&Write::Update { run: a.clone(), status: Arc::new(status.clone()) }).unwrap();
    // Nor is an update after the end one of the task's own.
    status.uuid = Some(vec![4; 16].into());
    disk.store.write(&Write::LateUpdate { run: a.clone(), status: Arc::new(status) }).unwrap();
    let task = |recovered: &Recovered, id: &str| {
        let tasks = &only_run(recovered).tasks;
        tasks.iter().find(|task| task.info.task_id.value == id).cloned()
    };
    let found = task(&disk.load(), "a %").unwrap();
    assert_eq!((found.updates.len(), found.earlier.len()), (2, 1));
    disk.store.write(&launch_in("e", "a %", "l3")).unwrap();
    let found = task(&disk.load(), "a %").unwrap();
    assert_eq!((found.launch.as_str(), found.updates.len(), found.earlier.len()), ("l3", 0, 3));

    disk.store.write(&Write::Forget { run: a.clone() }).unwrap();
    disk.store.write(&Write::Forget { run: a }).unwrap();
    assert!(task(&disk.load(), "a %").is_none() && task(&disk.load(), "b").is_some());
    disk.store.write(&Write::Done { run: run("e", "c1") }).unwrap();
    assert!(only_run(&disk.load()).done);
}

/// A custom executor may repeat them after a restart of the agent.
#[test]
fn uuids_of_removed_updates_are_kept_for_executors() {
    let mut disk = disk();
    let launch = launch_in("e", "t", "l1");
    let Write::Task { run, .. } = launch.clone() else { panic!("no task") };
    disk.store.write(&launch).unwrap();
    for n in 1..=50 {
        let Write::Update { mut status, .. } = update(&run, n) else { panic!("no update") };
        Arc::make_mut(&mut status).message = Some("x".repeat(100_000));
        disk.store.write(&Write::Update { run: run.clone(), status }).unwrap();
        disk.store.write(&acknowledged(&run, n)).unwrap();
    }
    assert!(fs::metadata(disk.updates(&run)).unwrap().len() < 1_500_000);
    let recovered = disk.load();
    let found = only_task(&recovered);
    let current = found.updates.iter().map(|update| update.status.uuid()[0]);
    let mut all: Vec<u8> = found.earlier.iter().map(|uuid| uuid[0]).chain(current).collect();
    all.sort_unstable();
    assert_eq!(all, (1..=50).collect::<Vec<u8>>());
    assert_eq!((found.launch.as_str(), found.group.len()), ("l1", 2));
}
