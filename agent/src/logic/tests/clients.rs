//! Containers of API calls.

use std::sync::Arc;

use model::ContainerId;
use security::Caller;

use super::executor_world::{custom, default, exit, signal};
use super::world::{World, framework, task};
use crate::logic::{
    ClientLaunch, ClientLaunchError, ContainerExit, ContainerState, Effect, Ending, Event, LaunchFailure,
    LaunchFailureKind, nested_id,
};

/// The default executor e with the task a, which runs.
fn running() -> World {
    let mut world = World::registered();
    world.launch(&framework("F", true), &default("e"), &["a"], true);
    ["e", "a"].into_iter().for_each(|name| world.start(name));
    world.acknowledge_all();
    world.take_log();
    world
}

fn call(container: &ContainerId) -> Event {
    let (task, caller) = (Arc::new(task("x")), Caller::default());
    Event::LaunchContainer(Box::new(ClientLaunch { container: container.clone(), task, caller }))
}

/// Launches a container, whose command is started.
fn launch(world: &mut World, container: &ContainerId) {
    assert_eq!(world.state.check_client_launch(container), Ok(()));
    world.step(call(container));
    assert_eq!(world.state.started(container), None);
    world.step(Event::ContainerStarted { container: container.clone(), pid: 5 });
    assert_eq!(world.state.started(container), Some(Ok(())));
}

fn end(world: &mut World, container: &ContainerId, exit: ContainerExit) {
    world.containers.insert(container.clone(), ContainerState::Exited(exit));
    world.step(Event::ContainerExited { container: container.clone(), exit });
}

#[test]
fn terminal_update_waits_for_nested_containers() {
    let mut world = running();
    let inner = nested_id(&world.container_of("a"), "c");
    let deep = nested_id(&inner, "d");
    assert_eq!(world.state.check_client_launch(&deep), Err(ClientLaunchError::NoParent));
    launch(&mut world, &inner);
    launch(&mut world, &deep);
    assert_eq!(world.state.check_client_launch(&inner), Err(ClientLaunchError::Exists));
    world.take_log();
    world.end("a", exit(3));
    assert_eq!(world.take_log(), format!("kill {inner} grace 0ns\n"));
    end(&mut world, &inner, signal(9, true));
    assert_eq!(world.take_log(), format!("kill {deep} grace 0ns\n"));
    assert_eq!(world.state.ending(&inner), Ending::Pending);
    end(&mut world, &deep, signal(9, true));
    let log = world.take_log();
    let expected = format!("release {deep}\nrelease {inner}\nwrite update a TASK_FAILED\n");
    assert!(log.starts_with(&expected), "{log}");
    assert_eq!(world.state.ending(&inner), Ending::Ended(Some(signal(9, true))));
    world.acknowledge_all();
    let log = world.take_log();
    assert!(log.contains(&format!("destroy {deep}\ndestroy {inner}\n")), "{log}");
    assert_eq!(world.state.ending(&inner), Ending::Unknown);
}

/// Recorded case 3-nested/parent-ends.
#[test]
fn containers_are_removed_with_their_executor_but_waiters_are_answered() {
    let mut world = World::registered();
    world.launch(&framework("F", false), &custom("x"), &["t"], false);
    world.start("x");
    let outer = world.container_of("x");
    let inner = nested_id(&outer, "c");
    launch(&mut world, &inner);
    assert_eq!(world.state.unsaved_containers(), [outer.clone(), inner.clone()]);
    world.take_log();
    world.end("x", exit(0));
    assert_eq!(world.take_log(), format!("kill {inner} grace 0ns\n"));
    let killed = signal(9, true);
    end(&mut world, &inner, killed);
    assert_eq!(world.state.awaited_ending(&inner), Ending::Ended(Some(killed)));
    assert_eq!(world.state.ending(&inner), Ending::Unknown);
    let next = world.state.check_client_launch(&nested_id(&outer, "d"));
    assert_eq!(next, Err(ClientLaunchError::NoParent));
}

/// Recorded case 3-nested/standalone.
#[test]
fn standalone_containers_outlive_the_agent_and_their_exit_status_is_reported_once() {
    let mut world = World::registered();
    let id = ContainerId::new("alone");
    launch(&mut world, &id);
    assert_eq!(world.take_log(), "launch alone grace 3s\n");
    world.restart(false);
    let log = world.take_log();
    assert!(log.contains("reattach alone\n") && !log.contains("destroy"), "{log}");
    assert_eq!(world.state.view().used_resources(), model::Resources::none());
    let killed = signal(9, true);
    end(&mut world, &id, killed);
    assert_eq!(world.take_log(), "release alone\n");
    assert_eq!(world.state.ending(&id), Ending::Ended(Some(killed)));
    world.step(Event::ExitReported { container: id.clone() });
    assert_eq!((world.take_log().as_str(), world.state.ending(&id)), ("destroy alone\n", Ending::Unknown));
    // The disk fills.
    world.step(Event::DiskUsage { used: 0.95 });
    assert_eq!(world.take_log(), "delete sandbox of alone\n");
}

#[test]
fn container_id_is_reusable_after_exit() {
    let mut world = World::registered();
    let id = ContainerId::new("alone");
    launch(&mut world, &id);
    end(&mut world, &id, exit(0));
    world.take_log();
    launch(&mut world, &id);
    assert_eq!(world.take_log(), "destroy alone\nlaunch alone grace 3s\n");
    let remove = Event::RemoveContainer { container: id.clone() };
    world.step(remove.clone());
    // Its sandbox doesn't wait for the garbage collection any more.
    world.step(Event::DiskUsage { used: 0.95 });
    assert_eq!(world.take_log(), "");
    world.step(Event::DiskUsage { used: 0.0 });
    end(&mut world, &id, exit(0));
    world.take_log();
    for log in ["destroy alone\ndelete sandbox of alone\n", ""] {
        world.step(remove.clone());
        assert_eq!(world.take_log(), log);
    }
}

#[test]
fn nested_containers_are_recovered_after_a_restart() {
    let mut world = running();
    let a = world.container_of("a");
    let [runs, ended] = ["r", "x"].map(|name| nested_id(&a, name));
    launch(&mut world, &runs);
    launch(&mut world, &ended);
    end(&mut world, &ended, exit(4));
    world.restart(false);
    let log = world.take_log();
    assert!(log.contains(&format!("reattach {runs}\n")) && !log.contains("destroy"), "{log}");
    assert_eq!(world.state.ending(&runs), Ending::Pending);
    assert_eq!(world.state.ending(&ended), Ending::Ended(Some(exit(4))));
    // The task ends while the agent is down.
    world.end_unseen("a", exit(0));
    world.restart(false);
    let log = world.take_log();
    assert!(log.contains(&format!("kill {runs} grace 0ns\n")) && !log.contains("TASK_FINISHED"), "{log}");
    end(&mut world, &runs, signal(9, true));
    let log = world.take_log();
    assert!(log.contains("send a TASK_FINISHED"), "{log}");
}

#[test]
fn a_failed_start_has_an_exit_status() {
    let mut world = World::registered();
    for (kind, is_refused, status) in [
        (LaunchFailureKind::Program, false, 1 << 8),
        (LaunchFailureKind::Failed, true, 1 << 8),
        (LaunchFailureKind::Invalid, true, 1 << 8),
        (LaunchFailureKind::Killed, true, 9),
    ] {
        let container = ContainerId::new("alone");
        world.step(call(&container));
        let failure = LaunchFailure { kind, message: "why".to_owned() };
        world.step(Event::ContainerFailed { container: container.clone(), failure });
        let started = world.state.started(&container).unwrap();
        assert_eq!(started.is_err(), is_refused, "{kind:?}");
        let Ending::Ended(Some(exit)) = world.state.ending(&container) else { panic!("{kind:?}") };
        assert_eq!(exit.wait_status(), status, "{kind:?}");
    }
}

#[test]
fn nested_commands_inherit_the_executors_user() {
    let mut world = World::registered();
    let mut executor = custom("x");
    executor.command.as_mut().unwrap().user = Some("web".to_owned());
    world.launch(&framework("F", true), &executor, &["t"], false);
    world.start("x");
    let inner = nested_id(&world.container_of("x"), "c");
    for (id, user, parent) in [
        (&inner, "web", Some(world.container_of("x"))),
        (&nested_id(&inner, "d"), "web", Some(inner.clone())),
        (&ContainerId::new("alone"), "root", None),
    ] {
        let mut effects = Vec::new();
        world.state.step(world.now, call(id), &mut effects);
        let [Effect::Launch(launch)] = effects.as_slice() else { panic!("{effects:?}") };
        assert_eq!(launch.framework.user, user);
        assert_eq!(launch.parent().map(|parent| parent.container().clone()), parent);
    }
}
