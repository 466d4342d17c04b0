//! Tasks in the network of another task.

use runtime::{CheckResults, Health};
use security::access::PATH_LABEL;
use wire::v1;
use wire::v1::container_info::{DockerInfo, Type};

use super::world::{FINISHED, TERMINATED, World, framework, task};
use crate::logic::Event;

fn at(path: &str, id: &str) -> v1::TaskInfo {
    let labels = vec![v1::Label { key: PATH_LABEL.to_owned(), value: Some(path.to_owned()) }];
    v1::TaskInfo { labels: Some(v1::Labels { labels }), ..task(id) }
}

fn run_owner(world: &mut World, id: &str) {
    let info = v1::TaskInfo { health_check: Some(v1::HealthCheck::default()), ..at("/shop/vpn", id) };
    world.run(&framework("F", true), info);
}

fn run_guest(world: &mut World, id: &str, owner: &str) {
    let parameters = vec![v1::Parameter { key: "network-of".to_owned(), value: owner.to_owned() }];
    let docker = Some(DockerInfo { parameters, ..DockerInfo::default() });
    let container = Some(v1::ContainerInfo { r#type: Type::Docker.into(), docker, ..Default::default() });
    world.run(&framework("F", true), v1::TaskInfo { container, ..at("/shop/app", id) });
}

fn launched(world: &World) -> Vec<&str> {
    world.launched.iter().map(|run| run.task.as_str()).collect()
}

fn kills(world: &mut World) -> Vec<String> {
    world.take_log().lines().filter(|line| line.starts_with("kill ")).map(str::to_owned).collect()
}

fn running_pair() -> World {
    let mut world = World::registered();
    run_owner(&mut world, "vpn");
    world.start("vpn");
    run_guest(&mut world, "app", "/shop/vpn");
    world.start("app");
    world
}

#[test]
fn guest_starts_once_its_owner_runs_or_is_healthy() {
    let mut world = World::registered();
    run_guest(&mut world, "app", "/shop/vpn");
    run_guest(&mut world, "careful", "/shop/vpn:healthy");
    run_owner(&mut world, "vpn");
    world.pass(100.0);
    assert_eq!(launched(&world), ["vpn"]);

    world.start("vpn");
    assert_eq!(launched(&world), ["vpn", "app"]);

    let results = CheckResults { health: Some(Health::Healthy), ..CheckResults::default() };
    world.step(Event::ContainerChecked { container: world.container_of("vpn"), results });
    world.pass(100.0);
    assert_eq!(launched(&world), ["vpn", "app", "careful"]);
    assert!(kills(&mut world).is_empty());
}

#[test]
fn guest_without_an_owner_is_dropped() {
    let mut world = World::registered();
    run_guest(&mut world, "app", "/shop/vpn");
    world.pass(21.0);

    let status = world.sent.last().unwrap().status.as_ref().unwrap();
    assert_eq!(status.state(), v1::TaskState::TaskDropped);
    assert!(status.message().contains("/shop/vpn, which doesn't run"), "{status:?}");
    assert!(world.launched.is_empty());
}

#[test]
fn owner_is_signalled_after_its_guests_have_exited_also_after_a_restart() {
    for restarts in [false, true] {
        let mut world = running_pair();
        if restarts {
            world.restart(false);
            world.start("vpn");
            world.start("app");
        }
        world.kill("vpn", None);
        assert_eq!(kills(&mut world), ["kill app grace 5s"]);

        run_guest(&mut world, "next", "/shop/vpn");
        world.end("app", TERMINATED);
        assert_eq!(kills(&mut world), ["kill vpn grace 3s"]);
        assert_eq!(launched(&world), ["vpn", "app"]);
    }
}

#[test]
fn new_owner_waits_for_the_guests_of_the_one_that_exited() {
    let mut world = running_pair();
    world.end("vpn", FINISHED);
    run_owner(&mut world, "vpn2");
    assert_eq!(launched(&world), ["vpn", "app"]);

    world.end("app", TERMINATED);
    run_guest(&mut world, "app2", "/shop/vpn");
    world.start("vpn2");
    assert_eq!(launched(&world), ["vpn", "app", "vpn2", "app2"]);
}

#[test]
fn network_of_another_team_is_not_joined() {
    let mut world = World::registered();
    world.run(&framework("F", true), at("/blog/vpn", "vpn"));
    world.start("vpn");
    run_guest(&mut world, "app", "/blog/vpn");

    let mut tasks = world.state.frameworks.values().flat_map(|framework| framework.tasks.values());
    let guest = tasks.find(|task| task.run.task.as_str() == "app").unwrap();
    assert_eq!(world.state.network_for(guest), None);
}
