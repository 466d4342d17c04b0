//! Tasks that exceed a limit, and invalid limits.

use expect_test::expect;
use wire::v1;

use super::world::{FINISHED, TERMINATED, World, framework, task};
use crate::logic::{ContainerExit, Event, ExitStatus, KillCause};

const KILLED: ContainerExit =
    ContainerExit { status: ExitStatus::Signal(9), shortage: None, killed: Some(KillCause::DiskQuota) };

fn over(world: &mut World) {
    let why = "Disk usage (20MB) exceeds quota (10MB)".to_owned();
    world.step(Event::DiskQuotaExceeded { container: world.container(), why });
}

/// A running task that asked for 10 MB of disk.
fn with_disk() -> World {
    let mut world = World::registered();
    let mut info = task("t");
    let disk = model::resources::parse("disk:10", &model::Role::star()).unwrap();
    info.resources.extend(disk.to_wire());
    world.run(&framework("F", true), info);
    world.started();
    world.acknowledge();
    world.acknowledge();
    world.take_log();
    world
}

/// isolators.md: disk/du kills with CONTAINER_LIMITATION_DISK.
#[test]
fn exceeding_the_disk_quota_kills_a_task_immediately() {
    let mut world = with_disk();
    over(&mut world);
    over(&mut world);
    world.exited(KILLED);
    expect![[r#"
        evict t 0ns
        write update t TASK_FAILED
        destroy t
        send t TASK_FAILED SOURCE_AGENT REASON_CONTAINER_LIMITATION_DISK 'Disk usage (20MB) exceeds quota (10MB)'
    "#]]
    .assert_eq(&world.take_log());
    let status = world.sent.last().unwrap().status.as_ref().unwrap();
    let limit = &status.limitation.as_ref().unwrap().resources[0];
    assert_eq!((limit.name.as_str(), limit.scalar.unwrap().value), ("disk", 10.0));
}

#[test]
fn a_disk_writer_gets_its_grace_period_until_the_guard_shortens_it() {
    let mut world = with_disk();
    for _ in 0..2 {
        world.step(Event::DiskFilled { container: world.container(), why: "It fills the disk".to_owned() });
    }
    assert_eq!(world.take_log(), "evict t 3s\n");

    // Its scheduler may find it unhealthy meanwhile.
    world.kill("t", None);
    world.take_log();
    over(&mut world);
    over(&mut world);
    assert_eq!(world.take_log(), "evict t 0ns\n");

    world.exited(ContainerExit { status: ExitStatus::Code(0), ..KILLED });
    let log = world.take_log();
    assert!(log.contains("write update t TASK_FAILED"), "{log}");
}

#[test]
fn exited_or_killed_task_is_not_reported_as_over_quota() {
    let mut world = with_disk();
    over(&mut world);
    world.exited(FINISHED);
    assert!(world.take_log().contains("TASK_FINISHED"));
    let mut world = with_disk();
    world.kill("t", None);
    over(&mut world);
    world.exited(TERMINATED);
    let log = world.take_log();
    assert!(log.contains("TASK_KILLED") && !log.contains("evict"), "{log}");
    over(&mut world);
    assert_eq!(world.take_log(), "");
}

/// behaviour.md section 5: only cpus and mem, each at least its request.
#[test]
fn a_limit_below_the_request_is_an_error() {
    let mut world = World::registered();
    let mut info = task("t");
    info.limits.insert("mem".to_owned(), v1::value::Scalar { value: 32.0 });
    world.run(&framework("F", true), info);
    expect![[r#"
        destroy beeb8da1-658e-4c67-b893-a2eefb32555e
        send t TASK_ERROR SOURCE_AGENT REASON_TASK_INVALID 'The task's limit of 32 mem is below its request of 64'
    "#]]
    .assert_eq(&world.take_log());
    let mut info = task("u");
    info.limits.insert("mem".to_owned(), v1::value::Scalar { value: f64::INFINITY });
    world.run(&framework("F", true), info);
    assert!(world.take_log().contains("launch u"));
}
