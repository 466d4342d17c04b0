//! Default executors, and groups of tasks.

use expect_test::expect;
use model::TaskState;
use runtime::{CheckResults, Health};

use super::executor_world::{custom, default, exit, signal};
use super::world::{World, framework, with_killing};
use crate::logic::{ContainerExit, Event, KillCause, nested_id};

/// A default executor e with the tasks a and b, which are a group and run.
fn running() -> World {
    let mut world = World::registered();
    world.launch(&with_killing(framework("F", true)), &default("e"), &["a", "b"], true);
    ["e", "a", "b"].into_iter().for_each(|name| world.start(name));
    world.acknowledge_all();
    world.take_log();
    world
}

#[test]
fn task_group_lifecycle_completes_normally() {
    let mut world = World::registered();
    world.launch(&framework("F", true), &default("e"), &["a", "b"], true);
    ["e", "a", "b"].into_iter().for_each(|name| world.start(name));
    expect![[r#"
        write task a
        write task b
        launch e grace 5s
        launch a grace 3s
        write update a TASK_STARTING
        send a TASK_STARTING SOURCE_EXECUTOR
        launch b grace 3s
        write update b TASK_STARTING
        send b TASK_STARTING SOURCE_EXECUTOR
        write update a TASK_RUNNING
        write update b TASK_RUNNING
    "#]]
    .assert_eq(&world.take_log());
    world.acknowledge_all();
    world.take_log();
    world.end("a", exit(0));
    world.end("b", exit(0));
    world.end("e", signal(9, true));
    world.acknowledge_all();
    expect![[r#"
        write update a TASK_FINISHED
        destroy a
        send a TASK_FINISHED SOURCE_EXECUTOR 'Command exited with status 0'
        write update b TASK_FINISHED
        destroy b
        send b TASK_FINISHED SOURCE_EXECUTOR 'Command exited with status 0'
        kill e grace 0ns
        destroy e
        send end of e status 0
        write acknowledged a
        write acknowledged b
        write done e
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn task_container_is_nested_in_the_executor_container() {
    let world = running();
    let (outer, inner) = (world.container_of("e"), world.container_of("a"));
    let status = world.sent[0].status.clone().unwrap();
    assert_eq!(status.executor_id.unwrap().value, "e");
    let id = status.container_status.unwrap().container_id.unwrap();
    assert_eq!((id.value.as_str(), id.parent.unwrap().value.as_str()), (inner.as_str(), outer.as_str()));
    let view = world.state.view();
    assert_eq!(view.used_resources().to_string(), "cpus:2.1; mem:256");
    // Calls name it with both ids, and commands of operators in it with three.
    let resolved = |id: &str| view.resolve(&nested_id(&outer, id));
    assert_eq!(resolved(inner.as_str()), inner);
    let shell = nested_id(&inner, "shell");
    assert_eq!(resolved(shell.as_str()), shell);
    assert_eq!(resolved("shell"), nested_id(&outer, "shell"));
    assert_eq!(view.resolve(&inner), inner);
}

#[test]
fn group_fails_if_a_task_cannot_be_checkpointed() {
    let mut world = World::registered();
    world.disk = false;
    world.launch(&framework("F", true), &default("e"), &["a", "b"], true);
    world.saved(Err("disk full".to_owned()));
    world.disk = true;
    world.saved(Ok(()));
    expect![[r#"
        write task a
        write task b
        send a TASK_FAILED SOURCE_AGENT REASON_CONTAINER_LAUNCH_FAILED 'The agent could not write the task's checkpoint: disk full'
        write update b TASK_KILLED
        send b TASK_KILLED SOURCE_AGENT REASON_TASK_KILLED_DURING_LAUNCH 'A task within the task group was killed before delivery to the executor'
    "#]]
    .assert_eq(&without_ids(&world.take_log()));
    world.acknowledge_all();
    assert!(!world.framework_is_live("F"));
}

/// A log without the lines about the container of an executor that was never launched: its id is random.
fn without_ids(log: &str) -> String {
    let is_about_tasks = |line: &&str| !line.starts_with("destroy ") && !line.starts_with("send end of ");
    log.lines().filter(is_about_tasks).map(|line| format!("{line}\n")).collect()
}

#[test]
fn the_disk_guard_stops_each_task_of_a_group_with_its_grace_period() {
    let mut world = running();
    let executor = world.state.containers[&world.container_of("a")].parent.clone().unwrap();
    world.take_log();

    world.step(Event::DiskFilled { container: executor, why: "It fills the disk".to_owned() });

    let log = world.take_log();
    let mut lines: Vec<&str> = log.lines().collect();
    lines.sort_unstable();
    assert_eq!(lines, ["evict a 3s", "evict b 3s"]);
}

#[test]
fn unhealthy_task_kills_its_group() {
    let mut world = running();
    let health = Some(Health::Unhealthy { failures: 1, why: "no answer".to_owned(), kills: true });
    let results = CheckResults { health, ..CheckResults::default() };
    world.step(Event::ContainerChecked { container: world.container_of("a"), results });
    world.end("a", ContainerExit { killed: Some(KillCause::Unhealthy), ..signal(15, true) });
    world.end("b", signal(15, true));
    world.acknowledge_all();
    let states = |task: &str| {
        let statuses =
            world.sent.iter().filter_map(|sent| sent.status.as_ref()).filter(|s| s.task_id.value == task);
        statuses.map(|status| (TaskState::from(status.state()), status.healthy)).collect::<Vec<_>>()
    };
    use TaskState::{Killed, Killing, Running, Starting};
    let begin = [(Starting, None), (Running, None)];
    assert_eq!(
        states("a"),
        [&begin[..], &[(Running, Some(false)), (Killing, None), (Killed, Some(false))]].concat()
    );
    assert_eq!(states("b"), [&begin[..], &[(Killing, None), (Killed, None)]].concat());
}

#[test]
fn group_reports_the_executor_timeout_as_its_reason() {
    let mut world = World::registered();
    world.launch(&framework("F", true), &custom("x"), &["a", "b"], true);
    world.pass(60.0);
    world.end("x", signal(9, true));
    let log = world.take_log();
    let why = "SOURCE_AGENT REASON_EXECUTOR_REGISTRATION_TIMEOUT 'Executor did not register within 1mins'";
    for task in ["a", "b"] {
        assert!(log.contains(&format!("send {task} TASK_FAILED {why}")), "{log}");
    }
}

#[test]
fn tasks_end_with_the_container_of_their_executor() {
    for is_agent_down in [false, true] {
        let mut world = running();
        if is_agent_down {
            world.end_unseen("e", signal(9, false));
            world.restart(false);
        } else {
            world.end("e", signal(9, false));
        }
        let log = world.take_log();
        assert!(log.contains("kill a grace 0ns\nkill b grace 0ns\n"), "{log}");
        // One of them was faster.
        world.end("a", exit(0));
        assert!(!world.log().contains("end of e"), "its resources are in use");
        world.end("b", signal(9, true));
        expect![[r#"
            write update a TASK_FINISHED
            destroy a
            send a TASK_FINISHED SOURCE_EXECUTOR 'Command exited with status 0'
            write update b TASK_FAILED
            destroy b
            send b TASK_FAILED SOURCE_AGENT REASON_EXECUTOR_TERMINATED 'Executor terminated'
            destroy e
            send end of e status 9
        "#]]
        .assert_eq(&world.take_log());
    }
}

#[test]
fn failed_group_is_killed_after_an_agent_restart() {
    for is_acknowledged in [false, true] {
        let mut world = running();
        world.end("a", exit(3));
        if is_acknowledged {
            world.acknowledge_all();
        }
        // The agent is killed before it can kill b.
        world.restart(false);
        assert!(world.take_log().contains("kill b grace 3s\n"));
        world.end("b", signal(15, true));
        world.acknowledge_all();
        let log = world.take_log();
        assert!(log.contains("send b TASK_KILLED SOURCE_EXECUTOR 'Command terminated"), "{log}");
        assert!(log.contains("kill e grace 0ns"), "{log}");
    }
}

#[test]
fn task_not_started_before_a_restart_fails_its_group() {
    let mut world = World::registered();
    world.launch(&framework("F", true), &default("e"), &["a", "b"], true);
    world.start("e");
    let container = world.container_of("b");
    world.containers.remove(&container);
    world.restart(false);
    let log = world.take_log();
    assert!(log.contains("kill a grace 3s\n"), "{log}");
    world.acknowledge_all();
    let why = "'The agent was restarted before it could start the task'";
    let end = format!("send b TASK_FAILED SOURCE_AGENT REASON_CONTAINER_LAUNCH_FAILED {why}");
    assert!(world.take_log().contains(&end));
}

#[test]
fn a_reboot_ends_all_tasks() {
    let mut world = running();
    world.restart(true);
    let log = world.take_log();
    for task in ["a", "b"] {
        let why = "'The host was rebooted while the task ran'";
        let end = format!("send {task} TASK_FAILED SOURCE_AGENT REASON_EXECUTOR_TERMINATED {why}");
        assert!(log.contains(&end), "{log}");
    }
    world.acknowledge_all();
    assert!(!world.framework_is_live("F"));
}
