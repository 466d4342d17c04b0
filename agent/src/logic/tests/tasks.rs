//! Tasks from RunTask to their end.

use std::sync::Arc;
use std::time::Duration;

use expect_test::expect;
use security::Caller;
use wire::{link, v1};

use super::world::{FINISHED, TERMINATED, World, framework, task, with_killing};
use crate::logic::{ContainerExit, Event, ExecutorStage, ExitStatus, LaunchFailure, LaunchFailureKind};

#[test]
fn task_lifecycle_completes_normally() {
    let mut world = World::registered();
    world.run(&framework("F", true), task("t"));
    world.prepared();
    world.started();
    world.acknowledge();
    world.acknowledge();
    world.exited(FINISHED);
    world.acknowledge();
    expect![[r#"
        write task t
        launch t grace 3s
        write update t TASK_STARTING
        send t TASK_STARTING SOURCE_EXECUTOR
        write update t TASK_RUNNING
        write acknowledged t
        send t TASK_RUNNING SOURCE_EXECUTOR
        write acknowledged t
        write update t TASK_FINISHED
        destroy t
        send t TASK_FINISHED SOURCE_EXECUTOR 'Command exited with status 0'
        write acknowledged t
        write done t
    "#]]
    .assert_eq(&world.take_log());
    let view = world.state.view();
    assert!(view.frameworks.is_empty());
    let task = &view.completed_frameworks[0].completed[0].completed[0];
    let states: Vec<&str> = task.statuses.iter().map(|s| s.state().as_str_name()).collect();
    assert_eq!(states, ["TASK_STARTING", "TASK_RUNNING", "TASK_FINISHED"]);
    let status = task.statuses.last().unwrap();
    assert_eq!(status.executor_id.as_ref().unwrap().value, "t");
    assert_eq!(status.agent_id.as_ref().unwrap().value, "A-S0");
    assert_eq!(status.uuid().len(), 16);
    let container = status.container_status.as_ref().unwrap();
    assert_eq!(container.executor_pid, Some(42));
    assert_eq!(container.container_id.as_ref().unwrap().value, task.run.container.as_str());
    assert_eq!(container.network_infos[0].ip_addresses[0].ip_address(), "10.0.0.1");
}

#[test]
fn interfaces_are_reported_with_the_labels_of_the_request() {
    let network = |name: Option<&str>, addresses: &[&str]| v1::NetworkInfo {
        name: name.map(str::to_owned),
        ip_addresses: addresses
            .iter()
            .map(|address| v1::network_info::IpAddress {
                ip_address: Some((*address).to_owned()),
                ..Default::default()
            })
            .collect(),
        ..Default::default()
    };
    let labels = |value: &str| {
        let label = v1::Label { key: "interfaceName".to_owned(), value: Some(value.to_owned()) };
        Some(v1::Labels { labels: vec![label] })
    };
    let requested = vec![
        v1::NetworkInfo { labels: labels("eth1"), ..network(Some("a"), &["10.0.0.5"]) },
        v1::NetworkInfo { labels: labels("eth0"), ..network(Some("b"), &[]) },
    ];
    let container = v1::ContainerInfo { network_infos: requested, ..Default::default() };
    let mut world = World::registered();
    world.run(&framework("F", true), v1::TaskInfo { container: Some(container), ..task("t") });
    let mapping = v1::network_info::PortMapping { host_port: 31_000, container_port: 80, protocol: None };
    let first =
        v1::NetworkInfo { port_mappings: vec![mapping], ..network(Some("a"), &["10.0.0.5", "fd00::2"]) };
    let networks = vec![first, network(Some("b"), &["10.0.1.9"])];
    world.step(Event::ContainerConnected { container: world.container(), networks });
    world.started();
    let status = world.sent[0].status.as_ref().unwrap().container_status.as_ref().unwrap();
    let [first, second] = status.network_infos.as_slice() else { panic!("{status:?}") };
    assert_eq!((first.port_mappings.len(), &first.labels), (1, &labels("eth1")));
    assert_eq!((second.name(), &second.labels), ("b", &labels("eth0")));
    let addresses: Vec<_> = first
        .ip_addresses
        .iter()
        .map(|address| (address.ip_address(), address.protocol().as_str_name()))
        .collect();
    assert_eq!(addresses, [("10.0.0.5", "IPv4"), ("fd00::2", "IPv6")]);
}

#[test]
fn without_checkpointing_nothing_is_written() {
    let mut world = World::registered();
    world.run(&framework("F", false), task("t"));
    world.started();
    world.acknowledge();
    world.acknowledge();
    world.exited(ContainerExit { status: ExitStatus::Code(7), shortage: None, killed: None });
    world.acknowledge();
    expect![[r#"
        launch t grace 3s
        send t TASK_STARTING SOURCE_EXECUTOR
        send t TASK_RUNNING SOURCE_EXECUTOR
        destroy t
        send t TASK_FAILED SOURCE_EXECUTOR 'Command exited with status 7'
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn actions_wait_for_their_checkpoint() {
    let mut world = World::registered();
    world.disk = false;
    world.run(&framework("F", true), task("t"));
    assert_eq!(world.take_log(), "write task t\n");
    world.saved(Ok(()));
    assert_eq!(world.take_log(), "launch t grace 3s\n");
    world.started();
    assert_eq!(world.take_log(), "write update t TASK_STARTING\nwrite update t TASK_RUNNING\n");
    world.saved(Ok(()));
    assert_eq!(world.take_log(), "send t TASK_STARTING SOURCE_EXECUTOR latest TASK_RUNNING\n");
    world.acknowledge();
    assert_eq!(world.take_log(), "write acknowledged t\n");
    // The acknowledgement is on disk before the update is: the next waits for both.
    let acknowledged = world.writes.remove(1);
    world.step(Event::Checkpointed { ticket: acknowledged.0, outcome: Ok(()) });
    assert_eq!(world.take_log(), "");
    world.saved(Ok(()));
    assert_eq!(world.take_log(), "send t TASK_RUNNING SOURCE_EXECUTOR\n");
}

#[test]
fn a_full_disk_fails_the_task() {
    let mut world = World::registered();
    world.disk = false;
    world.run(&framework("F", true), task("t"));
    world.saved(Err("can't write task.info: no space left on device".to_owned()));
    world.acknowledge();
    expect![[r#"
        write task t
        destroy beeb8da1-658e-4c67-b893-a2eefb32555e
        send t TASK_FAILED SOURCE_AGENT REASON_CONTAINER_LAUNCH_FAILED 'The agent could not write the task's checkpoint: can't write task.info: no space left on device'
        write done t
        collect t
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn a_task_is_launched_once() {
    let mut world = World::registered();
    let run = |world: &mut World| world.run(&framework("F", true), task("t"));
    run(&mut world);
    run(&mut world);
    world.started();
    run(&mut world);
    world.exited(FINISHED);
    run(&mut world);
    assert_eq!(world.launched.len(), 1);
    for _ in 0..3 {
        world.acknowledge();
    }
    // The id of a completed task may be reused before the acknowledgement is on disk.
    world.disk = false;
    for _ in 0..3 {
        run(&mut world);
    }
    assert_eq!(world.writes.len(), 1);
    world.saved(Ok(()));
    assert_eq!(world.launched.len(), 2);
    assert_ne!(world.launched[0].container, world.launched[1].container);
    assert_eq!(world.state.view().frameworks.values().next().unwrap().completed.len(), 1);
}

#[test]
fn invalid_task_gets_task_error() {
    let mut without = task("a");
    without.command = None;
    let mut with_executor = task("b");
    with_executor.executor = Some(v1::ExecutorInfo::default());
    let mut bad = task("c");
    bad.resources[0].scalar = Some(v1::value::Scalar { value: -1.0 });
    let mut world = World::registered();
    for task in [without, with_executor, bad, task("d/.."), task(&"%".repeat(200))] {
        world.run(&framework("F", true), task);
    }
    let log = world.take_log();
    assert_eq!(log.matches("TASK_ERROR SOURCE_AGENT REASON_TASK_INVALID").count(), 5, "{log}");
    assert!(world.launched.is_empty() && !log.contains("write"), "{log}");
}

#[test]
fn failed_launches_report_their_reason_and_are_cleaned_up() {
    for (kind, expected) in [
        (
            LaunchFailureKind::Failed,
            "TASK_FAILED SOURCE_AGENT REASON_CONTAINER_LAUNCH_FAILED 'no such image'",
        ),
        (LaunchFailureKind::Invalid, "TASK_ERROR SOURCE_AGENT REASON_TASK_INVALID 'no such image'"),
        (LaunchFailureKind::Killed, "TASK_KILLED SOURCE_AGENT REASON_TASK_KILLED_DURING_LAUNCH"),
    ] {
        let mut world = World::registered();
        world.run(&framework("F", true), task("t"));
        let container = world.container();
        let failure = LaunchFailure { kind, message: "no such image".to_owned() };
        world.step(Event::ContainerFailed { container, failure });
        world.acknowledge();
        let log = world.take_log();
        assert!(log.contains(expected), "{log}");
        // It never ran, so its files are deleted at once.
        assert!(log.ends_with("write done t\ncollect t\n"), "{log}");
    }
}

#[test]
fn sandbox_is_kept_after_a_failed_fetch() {
    let mut world = World::registered();
    let mut info = task("t");
    info.command.get_or_insert_default().uris = vec![v1::command_info::Uri::default()];
    world.run(&framework("F", true), info);
    let failure = LaunchFailure { kind: LaunchFailureKind::Failed, message: "no such file".to_owned() };
    world.step(Event::ContainerFailed { container: world.container(), failure });
    world.acknowledge();
    let log = world.take_log();
    assert!(log.ends_with("write done t\n"), "{log}");
}

#[test]
fn kill_stops_a_running_task() {
    let mut world = World::registered();
    world.run(&with_killing(framework("F", true)), task("t"));
    world.started();
    world.acknowledge();
    world.acknowledge();
    world.take_log();
    world.kill("t", None);
    world.acknowledge();
    world.kill("t", Some(0.5));
    world.exited(TERMINATED);
    world.kill("t", None);
    expect![[r#"
        write update t TASK_KILLING
        send t TASK_KILLING SOURCE_EXECUTOR
        kill t grace 3s
        write acknowledged t
        kill t grace 500ms
        write update t TASK_KILLED
        destroy t
        send t TASK_KILLED SOURCE_EXECUTOR 'Command terminated with signal Terminated'
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn a_repeated_kill_keeps_the_requested_grace_period() {
    let mut world = World::registered();
    world.run(&framework("F", true), task("t"));
    world.started();
    world.kill("t", Some(60.0));
    world.take_log();

    world.kill("t", None);
    assert_eq!(world.take_log(), "kill t grace 60s\n");
}

#[test]
fn docker_tasks_get_the_longer_grace_period_of_two_flags() {
    for (stop_timeout, nanoseconds, expected) in [(0, None, 5), (20, None, 20), (20, Some(1_000_000_000), 1)]
    {
        let mut world = World::registered();
        Arc::make_mut(&mut world.state.settings).docker_stop_timeout = Duration::from_secs(stop_timeout);
        let mut task = task("t");
        task.container.get_or_insert_default().set_type(v1::container_info::Type::Docker);
        let grace_period = nanoseconds.map(|nanoseconds| v1::DurationInfo { nanoseconds });
        task.kill_policy = Some(v1::KillPolicy { grace_period });
        world.run(&framework("F", true), task);
        world.started();
        world.take_log();

        world.kill("t", None);
        assert_eq!(world.take_log(), format!("kill t grace {expected}s\n"));
    }
}

#[test]
fn grace_period_follows_the_kill_policies() {
    let policy = |seconds: i64| v1::KillPolicy {
        grace_period: Some(v1::DurationInfo { nanoseconds: seconds * 1_000_000_000 }),
    };
    for (task_grace, call, expected) in [
        (None, None, 3),
        (Some(9), None, 9),
        (Some(9), Some(2.0), 2),
        (None, Some(-1.0), 3),
        (None, Some(f64::NAN), 3),
        (Some(-5), None, 3),
    ] {
        let mut world = World::registered();
        let mut task = task("t");
        task.kill_policy = task_grace.map(policy);
        world.run(&framework("F", true), task);
        world.started();
        world.take_log();
        world.kill("t", call);
        let expected = format!("kill t grace {:?}\n", Duration::from_secs(expected));
        assert_eq!(world.take_log(), expected, "{task_grace:?} {call:?}");
    }
}

#[test]
fn kill_during_launch_reports_task_killed() {
    // While its checkpoint is written.
    let mut world = World::registered();
    world.disk = false;
    world.run(&framework("F", true), task("t"));
    world.kill("t", None);
    world.saved(Ok(()));
    world.saved(Ok(()));
    // While its image is pulled.
    world.disk = true;
    world.run(&framework("F", true), task("u"));
    world.kill("u", None);
    let container = world.container();
    let failure = LaunchFailure { kind: LaunchFailureKind::Killed, message: String::new() };
    world.step(Event::ContainerFailed { container, failure });
    expect![[r#"
        write task t
        write update t TASK_KILLED
        destroy beeb8da1-658e-4c67-b893-a2eefb32555e
        send t TASK_KILLED SOURCE_AGENT REASON_TASK_KILLED_DURING_LAUNCH 'The task was killed before its command was started'
        write task u
        launch u grace 3s
        kill u grace 3s
        write update u TASK_KILLED
        destroy u
        send u TASK_KILLED SOURCE_AGENT REASON_TASK_KILLED_DURING_LAUNCH 'The task was killed before its command was started'
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn task_that_starts_after_a_kill_request_is_killed() {
    use v1::TaskState::{TaskKilling, TaskRunning, TaskStarting};
    let mut world = World::registered();
    world.run(&with_killing(framework("F", false)), task("t"));
    world.kill("t", None);
    world.started();
    let view = world.state.view();
    let states: Vec<_> = view.tasks().next().unwrap().statuses.iter().map(|status| status.state()).collect();
    assert_eq!(states, [TaskStarting, TaskRunning, TaskKilling]);
}

#[test]
fn command_that_exits_during_a_kill_is_reported_as_killed() {
    let mut world = World::running(true);
    world.kill("t", None);
    world.exited(FINISHED);
    assert!(world.take_log().contains("TASK_KILLED SOURCE_EXECUTOR 'Command exited with status 0'"));
}

#[test]
fn unknown_tasks_are_dropped_once() {
    let mut world = World::running(true);
    world.kill("x", None);
    world.kill("x", None);
    let ids = ["x", "y", "t"].map(str::to_owned).to_vec();
    world.receive(link::ReconcileTasks { framework_id: "F".to_owned(), task_ids: ids, ..Default::default() });
    expect![[r#"
        send x TASK_DROPPED SOURCE_AGENT REASON_EXECUTOR_TERMINATED 'The agent was asked to kill a task that it does not know'
        send y TASK_DROPPED SOURCE_AGENT REASON_RECONCILIATION 'The agent does not know the task'
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn framework_shutdown_kills_its_tasks_and_drops_new_ones() {
    let mut world = World::running(true);
    world.run(&framework("F", true), task("u"));
    world.take_log();
    world.receive(link::ShutdownFramework { framework_id: "F".to_owned() });
    world.run(&framework("F", true), task("late"));
    world.exited(TERMINATED);
    let first = world.launched[0].container.clone();
    world.step(Event::ContainerExited { container: first, exit: TERMINATED });
    // Their last updates are not sent.
    expect![[r#"
        kill t grace 4s
        kill u grace 4s
        send late TASK_DROPPED SOURCE_AGENT REASON_EXECUTOR_TERMINATED 'The framework F is being shut down on the agent'
        destroy u
        write done u
        destroy t
        write done t
    "#]]
    .assert_eq(&world.take_log());
    assert!(!world.framework_is_live("F"));
}

#[test]
fn framework_shutdown_destroys_a_container_whose_end_is_being_written() {
    let mut world = World::running(true);
    world.disk = false;
    world.exited(TERMINATED);
    assert_eq!(world.containers.len(), 1);

    world.receive(link::ShutdownFramework { framework_id: "F".to_owned() });
    while !world.writes.is_empty() {
        world.saved(Ok(()));
    }
    assert_eq!(world.log().matches("destroy t").count(), 1, "{}", world.log());
    assert!(!world.framework_is_live("F"));
}

/// A reregistration leaves out the tasks of a framework that is shutting down, and their updates are not sent.
#[test]
fn no_updates_are_sent_after_framework_shutdown() {
    let mut world = World::running(true);
    world.run(&framework("F", true), task("u"));
    world.started();
    assert!(world.take_log().contains("send u TASK_STARTING"));
    world.receive(link::ShutdownFramework { framework_id: "F".to_owned() });
    world.step(Event::LinkLost { link: world.link });
    world.take_log();
    world.join();
    world.pass(60.0);
    let log = world.take_log();
    assert!(log.contains("send reregister [] of []") && !log.contains("send u"), "{log}");
}

#[test]
fn lost_containers_fail_their_tasks() {
    let mut world = World::running(true);
    let container = world.container();
    world.step(Event::ContainerLost { container, why: "the keeper is gone".to_owned() });
    let log = world.take_log();
    assert!(
        log.contains("TASK_FAILED SOURCE_AGENT REASON_EXECUTOR_TERMINATED 'the keeper is gone'"),
        "{log}"
    );
}

#[test]
fn framework_info_is_checkpointed_when_it_changes() {
    let mut world = World::running(true);
    let mut info = framework("F", true);
    world.receive(link::UpdateFramework { framework: Some(info.clone()) });
    assert_eq!(world.take_log(), "");
    info.name = "G".to_owned();
    world.receive(link::UpdateFramework { framework: Some(info) });
    assert_eq!(world.take_log(), "write framework G\n");
    world.receive(link::UpdateFramework { framework: Some(framework("unknown", true)) });
    assert_eq!(world.take_log(), "");
}

#[test]
fn finished_sandboxes_are_deleted_by_age_or_disk_pressure() {
    let mut world = World::running(true);
    world.exited(FINISHED);
    world.acknowledge();
    world.step(Event::LinkLost { link: world.link });
    world.take_log();
    // gc_delay * (1 - 0.1 - 0.4)
    world.step(Event::DiskUsage { used: 0.4 });
    world.pass(499.0);
    assert_eq!(world.take_log(), "");
    world.pass(2.0);
    assert_eq!(world.take_log(), "collect t\n");
    world.join();
    world.run(&framework("F", true), task("u"));
    world.started();
    world.acknowledge();
    world.acknowledge();
    world.exited(FINISHED);
    world.acknowledge();
    world.take_log();
    world.step(Event::DiskUsage { used: 0.95 });
    assert_eq!(world.take_log(), "collect u\n");
}

#[test]
fn needed_space_takes_the_chosen_sandboxes_and_never_a_running_one() {
    let mut world = World::registered();
    for id in ["first", "second", "running"] {
        world.run(&framework("F", true), task(id));
        world.started();
        world.acknowledge();
        world.acknowledge();
        if id != "running" {
            world.exited(FINISHED);
            world.acknowledge();
        }
    }
    world.take_log();
    let finished = world.state.finished_sandboxes(world.now.instant);
    let mut sandboxes: Vec<_> = finished.into_iter().map(|sandbox| sandbox.run).collect();
    sandboxes.extend(world.state.view().executors().map(|executor| executor.run.clone()));
    world.step(Event::SpaceNeeded { sandboxes: sandboxes[..1].to_vec() });
    assert_eq!(world.take_log(), "collect first\n");
    world.step(Event::SpaceNeeded { sandboxes });
    assert_eq!(world.take_log(), "collect second\n");
}

#[test]
fn completed_task_history_is_bounded() {
    let mut world = World::registered();
    for n in 0..4 {
        world.run(&framework("F", false), task(&format!("t{n}")));
        world.started();
        world.acknowledge();
        world.acknowledge();
        world.exited(FINISHED);
        world.acknowledge();
    }
    let view = world.state.view();
    let kept: Vec<&str> =
        view.completed_frameworks[0].completed.iter().map(|t| t.run.task.as_str()).collect();
    assert_eq!(kept, ["t2", "t3"]);
    assert!(
        view.completed_frameworks[0].completed.iter().all(|executor| executor.stage == ExecutorStage::Ended)
    );
    world.take_log();
    // A master gets older ones only when it requests them.
    world.step(Event::LinkLost { link: world.link });
    world.join();
    world.take_log();
    world.receive(link::TellHistory {});
    assert_eq!(world.take_log(), "send history of A-S0 [t2 t3]\n");
}

/// Another leader may still count them as running.
#[test]
fn reregistration_includes_recently_completed_tasks() {
    let mut world = World::registered();
    let run = |world: &mut World, id: &str| {
        world.run(&framework("F", true), task(id));
        world.started();
        world.acknowledge();
        world.acknowledge();
        world.exited(FINISHED);
        world.acknowledge();
    };
    run(&mut world, "long-ago");
    world.pass(70.0);
    run(&mut world, "before");
    world.pass(4.0);
    run(&mut world, "last");
    // However long the agent is down after that.
    world.step(Event::LinkLost { link: world.link });
    world.pass(1000.0);
    world.take_log();
    world.join();
    assert_eq!(world.take_log(), "send reregister [] of [] epoch 1 after [\"before\", \"last\"]\n");
}

#[test]
fn an_operator_kills_a_container() {
    let mut world = World::registered();
    world.run(&framework("F", true), task("t"));
    world.started();
    let view = world.state.view();
    let container = view.tasks().next().unwrap().run.container.clone();
    world.take_log();
    let containers = [("no-such".into(), None), (container.clone(), None), (container, Some(Duration::ZERO))];
    for (container, grace) in containers {
        world.step(Event::KillContainer { container, grace, caller: Caller::default() });
    }
    expect![[r#"
        kill t grace 3s
        kill t grace 0ns
    "#]]
    .assert_eq(&world.take_log());
}
