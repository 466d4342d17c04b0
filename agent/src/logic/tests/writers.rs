//! Tasks that wait for a task of another workload on the same data.

use model::named_volumes::NamedVolume;
use model::volumes::IDS_LABEL;
use security::access::PATH_LABEL;
use wire::v1;
use wire::v1::volume::Mode;

use super::world::{FINISHED, TERMINATED, World, framework, task};

fn named(name: &str, mode: Mode) -> v1::Volume {
    NamedVolume::new(name).unwrap().to_wire("/data", mode)
}

fn host_path(path: &str) -> v1::Volume {
    let host_path = Some(path.to_owned());
    v1::Volume { container_path: "/data".to_owned(), host_path, mode: Mode::Rw.into(), ..Default::default() }
}

/// Sends a task, and returns whether it was launched.
fn run(world: &mut World, scheduler: &str, id: &str, path: &str, volume: &v1::Volume) -> bool {
    let label = |(key, value): (&str, &str)| v1::Label { key: key.to_owned(), value: Some(value.to_owned()) };
    let labels =
        [(PATH_LABEL, path), (IDS_LABEL, r#"{"/shop/data": {}, "/shop/logs": {}}"#)].map(label).into();
    let container = v1::ContainerInfo {
        r#type: v1::container_info::Type::Mesos.into(),
        volumes: vec![volume.clone()],
        ..Default::default()
    };
    let info = v1::TaskInfo { labels: Some(v1::Labels { labels }), container: Some(container), ..task(id) };

    let before = world.launched.len();
    world.run(&framework(scheduler, true), info);
    world.launched.len() > before
}

#[test]
fn job_starts_after_a_killed_app_has_left_their_data() {
    for (old, new, waits) in [
        (named("data", Mode::Rw), named("shop/data", Mode::Rw), true),
        (named("data", Mode::Rw), named("data", Mode::Ro), false),
        (named("data", Mode::Rw), named("logs", Mode::Rw), false),
        (host_path("/srv/db"), host_path("/srv/db/16"), true),
        (host_path("/srv/db"), host_path("/srv/db2"), false),
    ] {
        let mut world = World::registered();
        run(&mut world, "F", "db", "/shop/db", &old);
        world.start("db");
        world.kill("db", None);
        assert_eq!(run(&mut world, "G", "job", "/shop/job", &new), !waits, "{old:?} {new:?}");

        world.end("db", TERMINATED);
        assert_eq!(world.launched.len(), 2);
    }
}

#[test]
fn workload_that_ran_beside_the_killed_task_does_not_wait() {
    let data = named("data", Mode::Rw);
    for ran_beside in [true, false] {
        let mut world = World::registered();
        run(&mut world, "G", "first", "/shop/job", &data);
        world.start("first");
        if !ran_beside {
            world.end("first", FINISHED);
        }
        world.pass(1.0);
        assert!(run(&mut world, "F", "db", "/shop/db", &data));
        world.start("db");
        world.pass(1.0);
        if ran_beside {
            world.end("first", FINISHED);
        }

        world.kill("db", None);
        assert_eq!(run(&mut world, "G", "second", "/shop/job", &data), ran_beside);
    }
}
