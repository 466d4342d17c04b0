//! Who may use a kept root, and when it is deleted.

use model::ContainerId;
use model::replicas::ROOT_LABEL;
use runtime::IdRange;
use security::access::{PATH_LABEL, Path};
use wire::{link, v1};

use super::world::{FINISHED, World, framework, task};
use crate::logic::{ContainerState, Event, KeptRoot, Recovered, RootStamp, RootVerdict};

const ROOT: &str = "0123456789abcdef0123456789abcdef";

fn run(world: &mut World, id: &str, path: &str, root: &str) {
    let labels = [(PATH_LABEL, path), (ROOT_LABEL, root)]
        .map(|(key, value)| v1::Label { key: key.to_owned(), value: Some(value.to_owned()) });
    let labels = Some(v1::Labels { labels: labels.to_vec() });
    world.run(&framework("F", true), v1::TaskInfo { labels, ..task(id) });
}

fn running() -> World {
    let mut world = World::registered();
    run(&mut world, "first", "/shop/db", ROOT);
    world
}

fn exit(world: &mut World) {
    world.exited(FINISHED);
    world.acknowledge();
}

fn recorded() -> link::KeptRoots {
    link::KeptRoots { recorded: vec![ROOT.to_owned()], released: Vec::new() }
}

fn released() -> link::KeptRoots {
    link::KeptRoots { recorded: Vec::new(), released: vec![ROOT.to_owned()] }
}

fn deletions(world: &World) -> usize {
    world.log().matches("DeleteRoot").count()
}

#[test]
fn a_root_has_one_container_at_a_time_and_one_owner() {
    let mut world = running();
    run(&mut world, "early", "/shop/db", ROOT);
    assert!(world.log().contains("is still used"), "{}", world.log());

    world.exited(FINISHED);
    run(&mut world, "foreign", "/blog/db", ROOT);
    assert!(world.log().contains("belongs to another workload"), "{}", world.log());

    run(&mut world, "next", "/shop/db", ROOT);
    let launched: Vec<&str> = world.launched.iter().map(|run| run.task.as_str()).collect();
    assert_eq!(launched, ["first", "next"]);
}

#[test]
fn a_malformed_id_names_no_root() {
    let mut world = World::registered();
    run(&mut world, "t", "/shop/db", "../containers");
    assert_eq!((world.launched.len(), world.state.view().kept_roots().count()), (1, 0));
}

#[test]
fn a_released_root_is_deleted_after_its_task() {
    let mut world = running();
    world.receive(released());
    world.receive(link::KeptRoots::default());
    assert_eq!((deletions(&world), world.state.view().kept_roots().count()), (0, 1));

    exit(&mut world);
    assert_eq!((deletions(&world), world.state.view().kept_roots().count()), (1, 0));
}

#[test]
fn an_unrecorded_root_expires_only_while_it_is_idle() {
    let mut world = running();
    world.receive(link::KeptRoots::default());
    world.pass(5000.0);
    world.join();

    exit(&mut world);
    world.pass(899.0);
    assert_eq!(deletions(&world), 0);

    world.pass(2.0);
    assert_eq!(deletions(&world), 1);
}

#[test]
fn a_root_that_is_recorded_again_stays_even_on_a_full_disk() {
    let mut world = running();
    exit(&mut world);
    world.receive(link::KeptRoots::default());
    world.receive(recorded());

    world.step(Event::DiskUsage { used: 1.0 });
    world.pass(5000.0);
    assert_eq!(deletions(&world), 0);
}

fn restarted(container_state: ContainerState) -> World {
    let container = ContainerId::new("c");
    let root =
        KeptRoot { path: Path::of("/shop/db"), container: Some(container.clone()), aliases: String::new() };
    let mut world = World::recovered(Recovered {
        roots: [(ROOT.to_owned(), root)].into(),
        containers: [(container, container_state)].into(),
        ..Default::default()
    });
    world.join();
    world
}

#[test]
fn no_root_expires_without_a_list_from_the_master() {
    let mut world = restarted(ContainerState::Exited(FINISHED));
    world.pass(5000.0);
    assert_eq!(deletions(&world), 0);

    world.join();
    world.receive(link::KeptRoots::default());
    world.pass(901.0);
    assert_eq!(deletions(&world), 1);
}

#[test]
fn a_root_outlasts_a_container_without_a_checkpoint() {
    let mut world = restarted(ContainerState::Running);
    world.receive(released());
    assert_eq!(deletions(&world), 0);

    world.pass(3.0);
    assert_eq!(deletions(&world), 1);
}

#[test]
fn files_are_reused_only_under_a_matching_stamp() {
    let stamp =
        RootStamp { path: Path::of("/shop/db"), team_deleted_at: 5, image: "a".to_owned(), users: None };
    let judge = |change: fn(&mut RootStamp)| {
        let mut wanted = stamp.clone();
        change(&mut wanted);
        stamp.judge(&wanted)
    };

    assert_eq!(judge(|_| {}), RootVerdict::Reuse);
    assert_eq!(judge(|wanted| wanted.team_deleted_at = 0), RootVerdict::Reuse);
    assert_eq!(judge(|wanted| wanted.path = Path::of("/shop/web")), RootVerdict::Refuse);
    for verdict in [
        judge(|wanted| wanted.team_deleted_at = 6),
        judge(|wanted| wanted.image.push('b')),
        judge(|wanted| wanted.users = Some(IdRange { base: 100_000, length: 10 })),
    ] {
        assert!(matches!(verdict, RootVerdict::Replace(_)), "{verdict:?}");
    }
}
