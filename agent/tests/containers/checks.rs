//! Health checks and other checks of tasks in real containers, up to the statuses that the master receives.

use std::fs;

use wire::{link, v1};

use crate::common::{framework, lines, task};
use crate::lifecycle::with_image;
use crate::world::{Scenario, World};

pub const SCENARIOS: &[(&str, Scenario)] = &[
    ("unhealthy_task_is_killed", |world| Box::pin(unhealthy(world))),
    ("checks_continue_while_the_agent_is_down", |world| Box::pin(away(world))),
    ("unhealthy_task_is_killed_while_the_agent_is_down", |world| Box::pin(end_away(world))),
    ("invalid_checks_are_errors", |world| Box::pin(errors(world))),
];

fn command(line: &str) -> v1::CommandInfo {
    v1::CommandInfo { value: Some(line.to_owned()), ..Default::default() }
}

/// A health check ten times a second, whose failures count only after the first success.
fn health(line: &str) -> v1::HealthCheck {
    v1::HealthCheck {
        command: Some(command(line)),
        delay_seconds: Some(0.0),
        interval_seconds: Some(0.1),
        grace_period_seconds: Some(600.0),
        ..Default::default()
    }
}

/// Waits for the next status that matches.
async fn wait_for(world: &mut World, wanted: impl Fn(&v1::TaskStatus) -> bool) -> v1::TaskStatus {
    loop {
        let status = world.master.status().await;
        if wanted(&status) {
            return status;
        }
    }
}

async fn unhealthy(world: &mut World) {
    world.start().await;
    let mut info = with_image(task("t", "touch $MESOS_SANDBOX/well; exec sleep 1000"), &world.image());
    info.command.as_mut().unwrap().user = Some("web".to_owned());
    info.health_check = Some(health("id -un; [ -e $MESOS_SANDBOX/well ]"));
    world.master.run(&framework("F", true), info).await;
    let healthy = wait_for(world, |status| status.healthy.is_some()).await;
    assert_eq!(
        lines(std::slice::from_ref(&healthy)),
        ["TASK_RUNNING REASON_TASK_HEALTH_CHECK_STATUS_UPDATED"]
    );
    assert!(healthy.healthy() && healthy.container_status.is_some(), "{healthy:?}");
    fs::remove_file(world.sandbox("t").join("well")).unwrap();
    let updates = world.master.until_end().await;
    let failed = |times: &str| {
        format!(
            "TASK_RUNNING REASON_TASK_HEALTH_CHECK_STATUS_UPDATED: The health check failed{times}: the command exited \
             with status 1"
        )
    };
    let end = "TASK_KILLED: Command terminated with signal Terminated. The health check failed 3 times in a row: the \
               command exited with status 1";
    let failures = ["", " 2 times in a row", " 3 times in a row"].map(failed);
    assert_eq!(lines(&updates[..3]), failures);
    assert_eq!(lines(&updates[3..]), [end]);
    assert!(updates.iter().all(|status| status.healthy == Some(false)), "{updates:?}");
    // It ran as the task's own user, and its output is in the sandbox.
    assert!(world.output("t", "stderr").starts_with("web\n"));
}

async fn away(world: &mut World) {
    world.start().await;
    let mut info = task("t", "exec sleep 1000");
    let variable = v1::environment::Variable {
        name: "FILE".to_owned(),
        value: Some("there".to_owned()),
        ..Default::default()
    };
    let environment = Some(v1::Environment { variables: vec![variable] });
    let command = v1::CommandInfo { environment, ..command("[ -e $FILE ]") };
    let mut check = v1::CheckInfo {
        command: Some(v1::check_info::Command { command }),
        delay_seconds: Some(0.0),
        interval_seconds: Some(0.1),
        ..Default::default()
    };
    check.set_type(v1::check_info::Type::Command);
    info.check = Some(check);
    world.master.run(&framework("F", true), info).await;
    let found = |status: &v1::TaskStatus| status.check_status.unwrap().command.unwrap().exit_code;
    let running = wait_for(world, |status| status.state() == v1::TaskState::TaskRunning).await;
    assert_eq!(found(&running), None);
    let first = wait_for(world, |status| found(status).is_some()).await;
    assert_eq!((found(&first), first.reason()), (Some(1), v1::task_status::Reason::TaskCheckStatusUpdated));
    world.stop().await;
    fs::write(world.sandbox("t").join("there"), "").unwrap();
    world.start().await;
    // A repeated result is not reported, only a changed one.
    let second = wait_for(world, |status| status.uuid != first.uuid).await;
    assert_eq!(found(&second), Some(0));
    let kill = link::KillTask {
        framework_id: "F".to_owned(),
        task_id: "t".to_owned(),
        grace_period_seconds: None,
        ..Default::default()
    };
    world.master.send(kill).await;
    let updates = world.master.until_end().await;
    assert_eq!(lines(&updates), ["TASK_KILLED: Command terminated with signal Terminated"]);
}

async fn end_away(world: &mut World) {
    world.start().await;
    let mut info = task("t", "touch well; exec sleep 1000");
    info.health_check = Some(health("[ -e well ]"));
    world.master.run(&framework("F", true), info).await;
    let status = wait_for(world, |status| status.healthy == Some(true)).await;
    let pid = status.container_status.unwrap().executor_pid.unwrap();
    world.stop().await;
    fs::remove_file(world.sandbox("t").join("well")).unwrap();
    let process = format!("/proc/{pid}");
    crate::common::eventually("it has ended", async || !fs::exists(&process).unwrap()).await;
    world.start().await;
    let updates = world.master.until_end().await;
    let end = updates.last().unwrap();
    assert_eq!((end.state(), end.healthy), (v1::TaskState::TaskKilled, Some(false)));
    assert!(end.message().contains("The health check failed"), "{end:?}");
}

async fn errors(world: &mut World) {
    world.start().await;
    let port = v1::health_check::HttpCheckInfo { port: 80, ..Default::default() };
    let with = |change: &dyn Fn(&mut v1::HealthCheck)| {
        let mut check = v1::HealthCheck { http: Some(port.clone()), ..Default::default() };
        change(&mut check);
        check
    };
    for (check, why) in [
        (with(&|check| check.interval_seconds = Some(-1.0)), "interval_seconds"),
        (with(&|check| check.http = None), "set its type"),
        (with(&|check| check.http.as_mut().unwrap().port = 70_000), "port"),
    ] {
        let info = v1::TaskInfo { health_check: Some(check), ..task("t", "true") };
        world.master.run(&framework("F", true), info).await;
        let updates = lines(&world.master.until_end().await);
        let [error] = &updates[..] else { panic!("{updates:?}") };
        assert!(error.starts_with("TASK_ERROR REASON_TASK_INVALID: ") && error.contains(why), "{error}");
    }
}
