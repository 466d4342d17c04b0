//! Sessions: commands of clients in containers.

use model::ContainerId;

use super::world::{FINISHED, TERMINATED, World, framework, task};
use crate::logic::{ContainerExit, Ending, Event, ExitStatus, nested_id};

fn session(world: &mut World, name: &str) -> ContainerId {
    let id = nested_id(&world.container(), name);
    world.step(Event::SessionStarted { container: id.clone(), pid: 7 });
    id
}

#[test]
fn sessions_are_tracked_until_container_removal_and_hidden_from_the_master() {
    let mut world = World::running(true);
    let parent = world.container();
    let (shell, other) = (session(&mut world, "shell"), session(&mut world, "other"));
    assert_eq!(shell.as_str(), format!("{parent}.shell"));
    let row = world.state.view().containers.get(&shell).cloned().unwrap();
    assert_eq!((row.parent.as_ref(), row.pid), (Some(&parent), Some(7)));
    assert_eq!(world.state.ending(&shell), Ending::Pending);
    world.step(Event::ContainerExited { container: shell.clone(), exit: FINISHED });
    // The first exit event counts.
    world.step(Event::ContainerExited { container: shell.clone(), exit: TERMINATED });
    assert_eq!(world.state.ending(&shell), Ending::Ended(Some(FINISHED)));
    assert_eq!((world.state.ending(&parent), world.take_log().as_str()), (Ending::Pending, ""));
    // Only ended containers can be removed; repeated removals are ignored.
    for id in [&shell, &other, &shell] {
        world.step(Event::RemoveContainer { container: id.clone() });
    }
    assert_eq!((world.state.ending(&shell), world.state.ending(&other)), (Ending::Unknown, Ending::Pending));
    world.exited(FINISHED);
    assert_eq!(world.state.ending(&parent), Ending::Ended(Some(FINISHED)));
    assert_eq!(world.state.ending(&other), Ending::Pending);
    world.acknowledge();
    assert_eq!((world.state.ending(&parent), world.state.ending(&other)), (Ending::Unknown, Ending::Unknown));
    assert!(world.state.view().containers.is_empty());
    // Its parent has ended, so it is ignored.
    session(&mut world, "late");
    world.step(Event::ContainerExited { container: other, exit: TERMINATED });
    assert!(world.state.view().containers.is_empty());
}

#[test]
fn only_the_latest_finished_sessions_are_kept() {
    let mut world = World::registered();
    world.run(&framework("F", false), task("t"));
    world.started();
    let all: Vec<ContainerId> = (0..1500)
        .map(|n| {
            let id = session(&mut world, &n.to_string());
            world.step(Event::ContainerExited { container: id.clone(), exit: FINISHED });
            id
        })
        .collect();
    assert_eq!(world.state.view().containers.len(), 1 + 1000);
    assert_eq!(world.state.ending(&all[499]), Ending::Unknown);
    assert_eq!(world.state.ending(&all[500]), Ending::Ended(Some(FINISHED)));
}

#[test]
fn exits_are_encoded_as_wait_statuses() {
    let of = |status| ContainerExit { status, shortage: None, killed: None }.wait_status();
    assert_eq!((of(ExitStatus::Code(7)), of(ExitStatus::Signal(9))), (7 << 8, 9));
    assert_eq!((of(ExitStatus::Code(0)), of(ExitStatus::Code(255))), (0, 255 << 8));
}
