//! Reports of health checks and other checks.

use expect_test::expect;
use runtime::{CheckResults, Finding, Health};
use wire::v1;

use super::world::{TERMINATED, World, framework, task, with_killing};
use crate::logic::{ContainerExit, Event, KillCause};

fn checked(world: &mut World, results: CheckResults) {
    let container = world.container();
    world.step(Event::ContainerChecked { container, results });
}

fn healthy() -> CheckResults {
    CheckResults { health: Some(Health::Healthy), ..CheckResults::default() }
}

fn unhealthy(failures: u32, kills: bool) -> CheckResults {
    let health = Some(Health::Unhealthy { failures, why: "no answer".to_owned(), kills });
    CheckResults { health, ..CheckResults::default() }
}

#[test]
fn each_health_failure_is_reported_and_the_last_kills_the_task() {
    let mut world = World::registered();
    world.run(&with_killing(framework("F", true)), task("t"));
    world.started();
    world.acknowledge();
    world.acknowledge();
    world.take_log();
    checked(&mut world, healthy());
    world.acknowledge();
    // After a reconnection the keeper reports the same result again.
    checked(&mut world, healthy());
    checked(&mut world, unhealthy(1, false));
    world.acknowledge();
    checked(&mut world, unhealthy(1, false));
    checked(&mut world, unhealthy(2, true));
    world.acknowledge();
    world.acknowledge();
    checked(&mut world, unhealthy(3, true));
    world.exited(ContainerExit { killed: Some(KillCause::Unhealthy), ..TERMINATED });
    expect![[r#"
        write update t TASK_RUNNING
        send t TASK_RUNNING SOURCE_EXECUTOR REASON_TASK_HEALTH_CHECK_STATUS_UPDATED healthy=true
        write acknowledged t
        write update t TASK_RUNNING
        send t TASK_RUNNING SOURCE_EXECUTOR REASON_TASK_HEALTH_CHECK_STATUS_UPDATED 'The health check failed: no answer' healthy=false
        write acknowledged t
        write update t TASK_RUNNING
        send t TASK_RUNNING SOURCE_EXECUTOR REASON_TASK_HEALTH_CHECK_STATUS_UPDATED 'The health check failed 2 times in a row: no answer' latest TASK_KILLING healthy=false
        write update t TASK_KILLING
        write acknowledged t
        send t TASK_KILLING SOURCE_EXECUTOR
        write acknowledged t
        write update t TASK_KILLED
        destroy t
        send t TASK_KILLED SOURCE_EXECUTOR 'Command terminated with signal Terminated. The health check failed 2 times in a row: no answer' healthy=false
    "#]]
    .assert_eq(&world.take_log());
}

/// Mesos: the type of the check is in every status of its task, and the last health result is repeated.
#[test]
fn check_result_is_reported_when_it_changes() {
    let mut info = task("t");
    let mut check = v1::CheckInfo::default();
    check.set_type(v1::check_info::Type::Command);
    info.check = Some(check);
    let mut world = World::registered();
    world.run(&framework("F", false), info);
    world.started();
    world.acknowledge();
    world.acknowledge();
    let found = |finding| CheckResults { health: Some(Health::Healthy), finding, ..CheckResults::default() };
    for finding in [Some(Finding::ExitCode(1)), Some(Finding::ExitCode(1)), None] {
        checked(&mut world, found(finding));
        world.acknowledge();
        world.acknowledge();
    }
    expect![[r#"
        launch t grace 3s
        send t TASK_STARTING SOURCE_EXECUTOR check=-
        send t TASK_RUNNING SOURCE_EXECUTOR check=-
        send t TASK_RUNNING SOURCE_EXECUTOR REASON_TASK_HEALTH_CHECK_STATUS_UPDATED healthy=true check=-
        send t TASK_RUNNING SOURCE_EXECUTOR REASON_TASK_CHECK_STATUS_UPDATED healthy=true check=1
        send t TASK_RUNNING SOURCE_EXECUTOR REASON_TASK_CHECK_STATUS_UPDATED healthy=true check=-
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn unacknowledged_check_results_do_not_accumulate() {
    let mut world = World::running(true);
    for failures in 1..=100 {
        checked(&mut world, unhealthy(failures, false));
    }
    assert_eq!(world.take_log().matches("write update").count(), 10);
    for _ in 0..11 {
        world.acknowledge();
    }
    let log = world.take_log();
    assert_eq!(log.matches("write update").count(), 1, "{log}");
    assert!(log.contains("failed 100 times in a row"), "{log}");
}

#[test]
fn checks_are_not_reported_while_a_task_is_being_killed() {
    let mut world = World::running(true);
    world.kill("t", None);
    checked(&mut world, unhealthy(1, true));
    assert_eq!(world.take_log(), "kill t grace 3s\n");
}
