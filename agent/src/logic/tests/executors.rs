//! Custom executors: their tasks, updates, connections and ends, also with restarts of the agent.

use expect_test::expect;
use model::{ContainerId, ExecutorId, FrameworkId, TaskState};
use wire::link::from_agent::Body;
use wire::{link, v1};

use super::executor_world::{custom, exit, signal};
use super::world::{World, framework, task};
use crate::logic::{ContainerState, Event, ExecutorCallError, ExecutorStage, LinkId};

/// A custom executor x that has subscribed and got the task t.
fn subscribed() -> World {
    let mut world = World::registered();
    world.launch(&framework("F", true), &custom("x"), &["t"], false);
    world.start("x");
    world.subscribe("x", &[], Vec::new());
    world.take_log();
    world
}

#[test]
fn executor_lifecycle_completes_normally() {
    let mut world = World::registered();
    world.launch(&framework("F", true), &custom("x"), &["t"], false);
    world.start("x");
    world.subscribe("x", &[], Vec::new());
    world.update("x", "t", v1::TaskState::TaskRunning);
    world.acknowledge_all();
    world.update("x", "t", v1::TaskState::TaskFinished);
    world.acknowledge_all();
    world.end("x", exit(0));
    expect![[r#"
        write task t
        launch x grace 5s
        to executor 2: SUBSCRIBED
        to executor 2: LAUNCH t
        write update t TASK_RUNNING
        to executor 2: ACKNOWLEDGED t
        send t TASK_RUNNING SOURCE_EXECUTOR
        write acknowledged t
        write update t TASK_FINISHED
        to executor 2: ACKNOWLEDGED t
        send t TASK_FINISHED SOURCE_EXECUTOR
        resize x cpus:0.1; mem:128
        write acknowledged t
        close executor 2
        destroy x
        send end of x status 0
        write done x
    "#]]
    .assert_eq(&world.take_log());
    let view = world.state.view();
    let executor = &view.completed_frameworks[0].completed[0];
    assert_eq!((executor.stage, executor.ran), (ExecutorStage::Ended, true));
    assert_eq!(executor.completed[0].state, TaskState::Finished);
}

#[test]
fn gpus_cannot_be_added_to_a_running_executor() {
    let mut world = subscribed();
    let mut wanted = task("u");
    wanted.resources.extend(model::resources::parse("gpus:1", &model::Role::star()).unwrap().to_wire());
    world.receive(link::from_master::Body::RunTasks(Box::new(link::RunTasks {
        framework: Some(framework("F", true)),
        executor: Some(custom("x")),
        new_executor: false,
        tasks: vec![wanted],
        launch_ids: vec!["l-u".to_owned()],
        group: false,
    })));
    let status = world.sent.last().unwrap().status.clone().unwrap();
    assert!(status.message().contains("runs with gpus:0 and would need 1"), "{status:?}");
    assert!(!world.take_log().contains("LAUNCH u"));
}

#[test]
fn the_agent_adds_its_id_and_the_container_to_updates() {
    let mut world = subscribed();
    let mut status = world.update("x", "t", v1::TaskState::TaskRunning);
    let reported = world.sent[0].status.clone().unwrap();
    let container = reported.container_status.clone().unwrap();
    assert_eq!(container.container_id.unwrap().value, world.container_of("x").as_str());
    assert_eq!(container.executor_pid, Some(7));
    assert_eq!(container.network_infos[0].ip_addresses[0].ip_address(), "10.0.0.1");
    let agent = |id: &str| Some(v1::AgentId { value: id.to_owned() });
    (status.agent_id, status.timestamp) = (agent("A-S0"), reported.timestamp);
    assert_eq!(v1::TaskStatus { container_status: None, ..reported }, status);
    // The executor knows its network better.
    let network = v1::NetworkInfo { name: Some("own".to_owned()), ..Default::default() };
    status.uuid = Some(vec![9; 16].into());
    status.container_status =
        Some(v1::ContainerStatus { network_infos: vec![network.clone()], ..Default::default() });
    status.agent_id = agent("another");
    world.send_update("x", status.clone());
    assert!(world.log().contains("warn Ignoring an update of executor 'x', which has a different agent id"));
    status.agent_id = None;
    world.send_update("x", status);
    world.acknowledge();
    let reported = world.sent[1].status.clone().unwrap();
    assert_eq!(reported.container_status.unwrap().network_infos, [network]);
}

#[test]
fn an_update_is_acknowledged_to_the_executor_once_it_is_on_disk() {
    let mut world = subscribed();
    world.disk = false;
    let status = world.update("x", "t", v1::TaskState::TaskRunning);
    world.send_update("x", status.clone());
    assert_eq!(world.take_log(), "write update t TASK_RUNNING\n");
    world.saved(Ok(()));
    world.send_update("x", status);
    expect![[r#"
        to executor 2: ACKNOWLEDGED t
        send t TASK_RUNNING SOURCE_EXECUTOR
        to executor 2: ACKNOWLEDGED t
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn container_is_resized_before_task_delivery_and_messages_stay_in_order() {
    let mut world = subscribed();
    world.disk = false;
    world.launch(&framework("F", true), &custom("x"), &["u"], false);
    world.send_message("x", "for u");
    assert_eq!(world.take_log(), "write task u\n");
    world.saved(Ok(()));
    expect![[r#"
        resize x cpus:2.1; mem:256
        to executor 2: LAUNCH u
        to executor 2: MESSAGE
    "#]]
    .assert_eq(&world.take_log());
    world.send_message("y", "lost");
    assert_eq!((world.state.view().counts.messages, world.state.view().counts.invalid_messages), (1, 1));
}

#[test]
fn executor_calls_are_validated() {
    let mut world = World::registered();
    assert_eq!(world.check("x", true), Err(ExecutorCallError::UnknownFramework));
    world.launch(&framework("F", true), &custom("x"), &["t"], false);
    assert_eq!(world.check("y", true), Err(ExecutorCallError::UnknownExecutor));
    assert_eq!(world.check("x", false), Err(ExecutorCallError::NotSubscribed));
    world.subscribe("x", &[], Vec::new());
    assert_eq!(world.check("x", false), Ok(()));
    // Its token is for one run.
    let check = |container: &ContainerId| {
        let (framework, executor) = (FrameworkId::new("F"), ExecutorId::new("x"));
        world.state.check_executor_call(&framework, &executor, Some(container), true)
    };
    assert_eq!(check(&world.container_of("x")), Ok(()));
    assert_eq!(check(&"another".into()), Err(ExecutorCallError::UnknownExecutor));
    // After a restart it first has to subscribe, also if it is being shut down.
    world.restart(false);
    assert_eq!(world.check("x", false), Err(ExecutorCallError::Recovering));
    world.shut_down("x");
    assert_eq!(world.check("x", false), Err(ExecutorCallError::Recovering));
    world.subscribe("x", &["t"], Vec::new());
    assert_eq!(world.check("x", false), Ok(()));
    assert_eq!(ExecutorCallError::Recovering.status(), 503);
}

#[test]
fn kills_are_repeated_after_subscribe() {
    let mut world = subscribed();
    let connection = world.subscribe("x", &["t"], Vec::new());
    assert_eq!(world.take_log(), "close executor 2\nto executor 3: SUBSCRIBED\n");
    world.step(Event::ExecutorDisconnected { connection });
    world.kill("t", Some(2.0));
    assert_eq!(world.take_log(), "");
    world.subscribe("x", &["t"], Vec::new());
    assert_eq!(world.take_log(), "to executor 4: SUBSCRIBED\nto executor 4: KILL t within 2000 ms\n");
}

#[test]
fn an_executor_that_ignores_shutdown_is_killed() {
    let mut world = subscribed();
    world.shut_down("x");
    world.shut_down("x");
    assert_eq!(world.take_log(), "to executor 2: SHUTDOWN\n");
    world.pass(4.9);
    assert_eq!(world.take_log(), "");
    world.pass(0.2);
    assert_eq!(world.take_log(), "kill x grace 0ns\n");
    // Its own grace period counts, also when the agent is shut down.
    let mut world = World::registered();
    let shutdown_grace_period = Some(v1::DurationInfo { nanoseconds: 1_000_000_000 });
    let patient = v1::ExecutorInfo { shutdown_grace_period, ..custom("x") };
    world.launch(&framework("F", true), &patient, &["t"], false);
    world.subscribe("x", &[], Vec::new());
    world.take_log();
    world.step(Event::ShutdownRequested);
    world.pass(1.0);
    let leaving = "send pong 0 (it is leaving the cluster)";
    assert_eq!(world.take_log(), format!("to executor 2: SHUTDOWN\n{leaving}\nkill x grace 0ns\n"));
    world.end("x", signal(9, true));
    world.acknowledge_all();
    assert!(
        world
            .take_log()
            .ends_with("send unregister\nForgetAgent\nexit clean=true the operator asked for it\n")
    );
}

#[test]
fn executor_without_an_initial_task_is_never_started() {
    for is_removed in [false, true] {
        let mut world = World::registered();
        world.disk = false;
        world.launch(&framework("F", true), &custom("x"), &["t"], false);
        if is_removed {
            world.receive(link::ShutdownFramework { framework_id: "F".to_owned() });
        } else {
            world.kill("t", None);
        }
        world.disk = true;
        world.saved(Ok(()));
        world.acknowledge_all();
        let log = world.take_log();
        assert!(!log.contains("launch"), "{log}");
        assert_eq!(log.contains("'Killed before delivery to the executor'"), !is_removed, "{log}");
        // The master has set its resources aside.
        assert_eq!(log.contains("send end of x status -"), !is_removed, "{log}");
        assert!(!world.framework_is_live("F"));
    }
}

#[test]
fn the_master_decides_whether_a_launch_starts_an_executor() {
    let mut world = subscribed();
    world.end("x", exit(3));
    // It was on its way when the executor ended.
    world.counted.insert("x".to_owned());
    world.launch(&framework("F", true), &custom("x"), &["u"], false);
    let why = "No executor is expected to launch and there is none running";
    assert!(
        world
            .take_log()
            .ends_with(&format!("send u TASK_DROPPED SOURCE_AGENT REASON_EXECUTOR_TERMINATED '{why}'\n"))
    );
    // Its earlier run waits for the acknowledgement of its task's end, and the task's id is used again.
    world.counted.clear();
    world.launch(&framework("F", true), &custom("x"), &["t"], false);
    assert_eq!(world.take_log(), "write task t\nlaunch x grace 5s\n");
    world.acknowledge_all();
    assert_eq!(world.take_log(), "write acknowledged t\nwrite done x\n");
    let view = world.state.view();
    let states: Vec<TaskState> = view.tasks().map(|task| task.state).collect();
    assert_eq!((states, view.executors().count()), (vec![TaskState::Staging], 1));
}

#[test]
fn duplicate_of_a_rejected_launch_is_not_rejected_twice() {
    let mut world = subscribed();
    world.shut_down("x");
    world.take_log();
    let message = link::RunTasks {
        framework: Some(framework("F", true)),
        executor: Some(custom("x")),
        tasks: vec![task("u")],
        launch_ids: vec!["l".to_owned()],
        ..Default::default()
    };
    for _ in 0..2 {
        world.receive(link::from_master::Body::RunTasks(Box::new(message.clone())));
    }
    let log = world.take_log();
    assert_eq!((log.matches("send u TASK_DROPPED").count(), log.lines().count()), (1, 1), "{log}");
}

#[test]
fn executor_exit_during_registration_is_reported_afterwards() {
    let mut world = subscribed();
    world.update("x", "t", v1::TaskState::TaskFinished);
    world.acknowledge_all();
    world.step(Event::LinkLost { link: world.link });
    world.link = LinkId(world.link.0 + 1);
    world.step(Event::LinkUp { link: world.link });
    world.end("x", exit(0));
    // Registration messages are repeated, but the master handles only the first one, which names the executor.
    world.pass(60.0);
    assert!(world.take_log().matches("send reregister").count() > 1);
    world.accept_registration();
    assert_eq!(world.take_log(), "send end of x status 0\n");
}

#[test]
fn launches_of_the_same_task_id_are_distinguished() {
    let mut world = subscribed();
    world.update("x", "t", v1::TaskState::TaskFinished);
    let end = world.sent[0].clone();
    world.acknowledge_all();
    world.launch(&framework("F", true), &custom("x"), &["t"], false);
    world.join();
    let Some(Body::Reregister(message)) = world.hello.clone() else { panic!("it registers again") };
    assert_eq!((message.launch_ids.len(), message.completed_launch_ids), (1, vec![end.launch_id.clone()]));
    assert_ne!(message.launch_ids[0], end.launch_id);
    assert_eq!(message.executors[0].executor.as_ref().unwrap().executor_id.value, "x");
    // A kill that was meant for the first launch.
    world.take_log();
    world.receive(link::KillTask {
        framework_id: "F".to_owned(),
        task_id: "t".to_owned(),
        launch_id: end.launch_id,
        ..Default::default()
    });
    assert!(!world.take_log().contains("KILL t"));
}

#[test]
fn acknowledgement_without_a_launch_id_is_matched_by_its_update() {
    let mut world = subscribed();
    world.update("x", "t", v1::TaskState::TaskFinished);
    let end = world.sent[0].clone();
    world.launch(&framework("F", true), &custom("x"), &["t"], false);
    world.take_log();
    world.acknowledge_status(link::Status { launch_id: String::new(), ..end });
    assert_eq!(world.take_log(), "write acknowledged t\n");
}

#[test]
fn ended_tasks_of_a_running_executor_are_reported_after_a_restart() {
    let mut world = subscribed();
    world.update("x", "t", v1::TaskState::TaskFinished);
    let end = world.sent[0].clone();
    world.acknowledge_all();
    // Another leader may have missed the end, and would take the task for a lost one.
    world.restart(false);
    let Some(Body::Reregister(message)) = world.hello.clone() else { panic!("it registers again") };
    assert_eq!((message.tasks.len(), message.completed_launch_ids), (0, vec![end.launch_id]));
}

#[test]
fn repeated_updates_are_recognized_after_a_restart() {
    let mut world = subscribed();
    let end = world.update("x", "t", v1::TaskState::TaskFinished);
    world.acknowledge_all();
    let late = world.update("x", "t", v1::TaskState::TaskFailed);
    assert!(world.take_log().ends_with("write late update t TASK_FAILED\nto executor 2: ACKNOWLEDGED t\n"));
    // Now the id is that of another task.
    world.launch(&framework("F", true), &custom("x"), &["t"], false);
    world.restart(false);
    world.take_log();
    world.subscribe("x", &["t"], vec![end, late]);
    let log = world.take_log();
    assert_eq!((log.matches("ACKNOWLEDGED t").count(), log.lines().count()), (2, 3), "{log}");
    assert_eq!(world.state.view().tasks().next().unwrap().state, TaskState::Staging);
}

#[test]
fn lost_launch_is_dropped_when_the_executor_reports_only_an_earlier_one() {
    let mut world = subscribed();
    let end = world.update("x", "t", v1::TaskState::TaskFinished);
    world.acknowledge_all();
    // The stream is broken, which the agent doesn't know: neither ACKNOWLEDGED nor the second LAUNCH arrives.
    world.launch(&framework("F", true), &custom("x"), &["t"], false);
    world.take_log();
    world.subscribe("x", &[], vec![end]);
    let log = world.take_log();
    assert!(log.contains("send t TASK_DROPPED SOURCE_AGENT REASON_AGENT_RESTARTED"), "{log}");
}

#[test]
fn starting_executor_gets_more_time_after_an_agent_restart() {
    let mut world = World::registered();
    world.launch(&framework("F", true), &custom("x"), &["t"], false);
    world.restart(false);
    world.take_log();
    world.pass(59.0);
    assert_eq!(world.take_log(), "");
    world.subscribe("x", &[], Vec::new());
    let log = world.take_log();
    assert!(log.contains("send t TASK_DROPPED SOURCE_AGENT REASON_AGENT_RESTARTED"), "{log}");
    assert!(log.contains("SHUTDOWN") && !log.contains("SUBSCRIBED"), "{log}");
}

#[test]
fn an_idle_executor_that_ended_before_a_restart_leaves_nothing_behind() {
    let mut world = subscribed();
    world.update("x", "t", v1::TaskState::TaskFinished);
    world.acknowledge_all();
    let exited = ContainerState::Exited(exit(0));
    world.containers.values_mut().for_each(|state| *state = exited.clone());
    world.take_log();
    world.restart(false);
    let log = world.take_log();
    assert!(log.starts_with("destroy x\nwrite done x\n"), "{log}");
}

/// When the first one is recovered, its framework has no other executors yet.
#[test]
fn recovering_a_finished_executor_keeps_the_frameworks_other_executors() {
    let mut world = World::registered();
    for (executor, task) in [("x", "t"), ("y", "u")] {
        world.launch(&framework("F", true), &custom(executor), &[task], false);
        world.start(executor);
        world.subscribe(executor, &[], Vec::new());
    }
    world.update("x", "t", v1::TaskState::TaskFinished);
    world.acknowledge_all();
    world.end_unseen("x", exit(0));
    world.take_log();
    world.restart(false);
    let log = world.take_log();
    assert!(log.contains("destroy x\n") && log.contains("reattach y\n"), "{log}");
}

#[test]
fn a_leaving_agent_names_the_executor_of_lost_tasks_and_reports_no_exit_status() {
    for is_reported_by_executor in [false, true] {
        let mut world = subscribed();
        world.acknowledge_all();
        world.step(Event::ShutdownRequested);
        if is_reported_by_executor {
            world.update("x", "t", v1::TaskState::TaskKilled);
        }
        world.end("x", signal(9, true));
        world.acknowledge_all();
        let status = world.sent.last().unwrap().status.as_ref().unwrap();
        assert_eq!(status.state(), v1::TaskState::TaskLost);
        assert_eq!(status.executor_id.as_ref().unwrap().value, "x");
        let log = world.take_log();
        assert!(log.contains("send end of x status -\n"), "{log}");
    }
}
