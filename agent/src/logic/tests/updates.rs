//! Delivery of status updates.

use expect_test::expect;
use wire::link;

use super::world::{FINISHED, World, framework, task};
use crate::logic::Event;

#[test]
fn an_update_is_repeated_until_acknowledged() {
    let mut world = World::registered();
    world.run(&framework("F", false), task("t"));
    world.started();
    world.take_log();
    let mut moments = Vec::new();
    for _ in 0..10 {
        let before = world.sent.len();
        while world.sent.len() == before {
            // Pings keep it registered meanwhile.
            world.receive(link::Ping { sequence: 1, connected: true, unix_secs: None });
            world.pass(5.0);
        }
        moments.push(world.now);
    }
    let waits: Vec<u64> = moments.windows(2).map(|w| w[1].since(w[0]).as_secs()).collect();
    assert_eq!(waits, [20, 40, 80, 160, 320, 600, 600, 600, 600]);
    assert!(world.sent.iter().all(|s| s.status.as_ref().unwrap().state().as_str_name() == "TASK_STARTING"));
    world.acknowledge();
    assert_eq!(world.sent.last().unwrap().status.as_ref().unwrap().state().as_str_name(), "TASK_RUNNING");
}

#[test]
fn reconnected_framework_gets_missed_updates_immediately() {
    let mut world = World::registered();
    world.run(&framework("F", true), task("t"));
    world.started();
    world.pass(60.0);
    world.take_log();
    world.receive(link::UpdateFramework { framework: Some(framework("another", true)) });
    assert_eq!(world.take_log(), "");
    world.receive(link::UpdateFramework { framework: Some(framework("F", true)) });
    assert_eq!(world.take_log(), "send t TASK_STARTING SOURCE_EXECUTOR latest TASK_RUNNING\n");
}

#[test]
fn unmatched_acknowledgements_are_ignored() {
    let mut world = World::registered();
    world.run(&framework("F", true), task("t"));
    world.started();
    world.take_log();
    let acknowledge = |task: &str, uuid: Vec<u8>| link::Acknowledge {
        framework_id: "F".to_owned(),
        task_id: task.to_owned(),
        uuid: uuid.into(),
        ..Default::default()
    };
    let uuid = world.sent[0].status.as_ref().unwrap().uuid().to_vec();
    for (task, uuid) in [("t", vec![0; 16]), ("t", Vec::new()), ("x", uuid.clone())] {
        world.receive(acknowledge(task, uuid));
    }
    assert_eq!(world.take_log(), "");
    world.receive(acknowledge("t", uuid.clone()));
    world.receive(acknowledge("t", uuid));
    assert_eq!(world.take_log(), "write acknowledged t\nsend t TASK_RUNNING SOURCE_EXECUTOR\n");
}

#[test]
fn updates_are_held_while_disconnected_and_sent_on_reconnect() {
    let mut world = World::registered();
    world.run(&framework("F", true), task("t"));
    world.started();
    world.step(Event::LinkLost { link: world.link });
    world.take_log();
    world.exited(FINISHED);
    world.pass(1000.0);
    expect![[r#"
        write update t TASK_FINISHED
        destroy t
    "#]]
    .assert_eq(&world.take_log());
    world.join();
    expect![[r#"
        send reregister ["t TASK_FINISHED head TASK_STARTING"] of ["F"] epoch 1
        send t TASK_STARTING SOURCE_EXECUTOR latest TASK_FINISHED
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn update_is_sent_even_if_its_checkpoint_fails() {
    let mut world = World::running(true);
    world.disk = false;
    world.exited(FINISHED);
    world.take_log();
    world.saved(Err("disk on fire".to_owned()));
    let log = world.take_log();
    assert!(log.contains("warn") && log.contains("disk on fire"), "{log}");
    assert!(log.ends_with("send t TASK_FINISHED SOURCE_EXECUTOR 'Command exited with status 0'\n"), "{log}");
}

#[test]
fn checkpoint_of_a_finished_task_is_retried() {
    let mut world = World::running(true);
    world.exited(FINISHED);
    world.disk = false;
    world.acknowledge();
    world.take_log();
    // First the acknowledgement, then the end of the run.
    world.saved(Err("disk on fire".to_owned()));
    world.saved(Err("disk on fire".to_owned()));
    assert!(!world.take_log().contains("done"));
    world.pass(9.0);
    assert_eq!(world.take_log(), "");
    world.pass(1.0);
    assert_eq!(world.take_log(), "write done t\n");
    world.saved(Ok(()));
    world.pass(600.0);
    assert!(!world.take_log().contains("done"));
}

#[test]
fn update_is_not_resent_while_its_acknowledgement_is_checkpointed() {
    let mut world = World::registered();
    world.run(&framework("F", true), task("t"));
    world.prepared();
    world.disk = false;
    world.started();
    world.acknowledge();
    world.pass(30.0);
    world.take_log();
    // The following update is written first.
    world.saved(Ok(()));
    assert_eq!(world.take_log(), "");
    world.saved(Ok(()));
    assert_eq!(world.take_log(), "send t TASK_RUNNING SOURCE_EXECUTOR\n");
}
