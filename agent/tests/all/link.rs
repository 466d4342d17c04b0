//! The link to the master: registration, reconnection, restarts of both sides, and shutdown.

use agent::logic::ContainerState;
use wire::link;
use wire::link::from_agent::Body;

use crate::common::{TestMaster, eventually, framework, lines, task};
use crate::fake::TestAgent;

#[tokio::test]
async fn task_is_launched_over_the_master_link() {
    let mut set = TestAgent::new().await;
    let agent = set.agent().await;
    let Body::Register(hello) = set.master.register().await else { panic!("a new agent registers") };
    let info = hello.agent.unwrap();
    assert_eq!(
        (info.hostname.as_str(), info.port(), hello.address.as_str()),
        ("host-a", 5051, "127.0.0.1:5051")
    );
    assert!(hello.capabilities.contains(&"TASK_RESOURCE_LIMITS".to_owned()));
    set.master.run(&framework("F", true), task("t", "true")).await;
    set.fake.start(0).await;
    set.fake.exit(0, 7).await;
    let statuses = set.master.until_end().await;
    assert_eq!(
        lines(&statuses),
        ["TASK_STARTING", "TASK_RUNNING", "TASK_FAILED: Command exited with status 7"]
    );
    agent.stop().await.unwrap();
}

#[tokio::test]
async fn agent_reconnects_after_a_dropped_link() {
    let mut set = TestAgent::new().await;
    let agent = set.agent().await;
    set.master.register().await;
    set.master.run(&framework("F", true), task("t", "true")).await;
    set.fake.start(0).await;
    set.master.status().await;
    set.master.status().await;
    set.master.cut();
    let Body::Reregister(hello) = set.master.register().await else { panic!("it has an id") };
    assert_eq!(hello.tasks[0].state().as_str_name(), "TASK_RUNNING");
    assert_eq!(hello.frameworks[0].name, "F");
    let mut registered = agent.registered();
    registered.wait_for(|registered| *registered).await.unwrap();
    agent.stop().await.unwrap();
}

#[tokio::test]
async fn agent_reconnects_quickly_after_repeated_drops() {
    let mut set = TestAgent::new().await;
    let agent = set.agent().await;
    set.master.register().await;
    // After a link that worked, the agent reconnects without a long pause. If the pause doubled each time, these
    // reconnects would take a minute.
    let reconnects = async {
        for _ in 0..16 {
            set.master.cut();
            set.master.register().await;
        }
    };
    tokio::time::timeout(testkit::timeout_secs(30), reconnects).await.expect("the backoff is not reset");
    agent.stop().await.unwrap();
}

#[tokio::test]
async fn an_unacknowledged_update_survives_a_new_master() {
    let mut set = TestAgent::new().await;
    let agent = set.agent().await;
    set.master.register().await;
    set.master.run(&framework("F", true), task("t", "true")).await;
    set.fake.start(0).await;
    let Body::Status(first) = set.master.receive().await else { panic!("an update") };
    let address = set.master.address;
    set.master.cut();
    set.master.stop().await;
    set.fake.exit(0, 0).await;
    set.master = TestMaster::at(address).await;
    set.master.register().await;
    let statuses = set.master.until_end().await;
    assert_eq!(
        lines(&statuses),
        ["TASK_STARTING", "TASK_RUNNING", "TASK_FINISHED: Command exited with status 0"]
    );
    assert_eq!(statuses[0].uuid, first.status.unwrap().uuid);
    agent.stop().await.unwrap();
}

#[tokio::test]
async fn restarted_agent_keeps_its_id() {
    let mut set = TestAgent::new().await;
    let agent = set.agent().await;
    set.master.register().await;
    set.master.run(&framework("F", true), task("kept", "true")).await;
    let kept = set.fake.start(0).await;
    set.master.status().await;
    set.master.status().await;
    set.master.run(&framework("G", false), task("lost", "true")).await;
    set.fake.launched(1).await;
    agent.stop().await.unwrap();
    // Containers that a restart can't recover were destroyed.
    assert_eq!(*set.fake.calls.lock().unwrap(), ["destroy"]);
    set.fake.found.lock().unwrap().insert(kept, ContainerState::Running);
    let agent = set.agent().await;
    let Body::Reregister(hello) = set.master.register().await else { panic!("it has an id") };
    assert_eq!(hello.agent.unwrap().id.unwrap().value, "A-S0");
    let tasks: Vec<&str> = hello.tasks.iter().map(|t| t.task_id.value.as_str()).collect();
    assert_eq!(tasks, ["kept"]);
    assert_eq!(*set.fake.calls.lock().unwrap(), ["destroy", "reattach kept"]);
    agent.stop().await.unwrap();
}

/// behaviour.md section 13: `--recover=cleanup` destroys all earlier containers, removes the agent's id, and exits.
#[tokio::test]
async fn cleanup_kills_containers_and_clears_the_agent_id() {
    let mut set = TestAgent::new().await;
    let agent = set.agent().await;
    set.master.register().await;
    set.master.run(&framework("F", true), task("t", "true")).await;
    let container = set.fake.start(0).await;
    set.master.status().await;
    set.master.status().await;
    agent.stop().await.unwrap();
    set.fake.found.lock().unwrap().insert(container, ContainerState::Running);
    let mut agent = set.agent_with(&[("recover", "cleanup")]).await;
    agent.ended().await.unwrap();
    assert_eq!(*set.fake.calls.lock().unwrap(), ["destroy"]);
    // It never connected to the master, and the next start is a new agent.
    set.fake.found.lock().unwrap().clear();
    let agent = set.agent().await;
    let hello = set.master.register().await;
    assert!(matches!(hello, Body::Register(_)), "{hello:?}");
    agent.stop().await.unwrap();
}

#[tokio::test]
async fn killed_agent_reports_task_exit_after_restart() {
    let mut set = TestAgent::new().await;
    let agent = set.agent().await;
    set.master.register().await;
    set.master.run(&framework("F", true), task("t", "true")).await;
    let container = set.fake.start(0).await;
    set.master.status().await;
    set.master.status().await;
    let updates = async || {
        let recovered = agent::service::CheckpointStore::load(&mut set.store.clone(), &mut |_| ()).unwrap();
        recovered.frameworks["F"].runs[0].tasks[0].updates.iter().filter(|u| u.acknowledged).count()
    };
    eventually("both acknowledgements are written", async || updates().await == 2).await;
    drop(agent);
    let exit = agent::logic::ContainerExit {
        status: agent::logic::ExitStatus::Signal(9),
        shortage: Some(agent::logic::Shortage::Memory(None)),
        killed: None,
    };
    set.fake.found.lock().unwrap().insert(container, ContainerState::Exited(exit));
    let agent = set.agent().await;
    set.master.register().await;
    let statuses = set.master.until_end().await;
    let lines = lines(&statuses);
    assert_eq!(lines.len(), 1);
    assert!(lines[0].starts_with("TASK_FAILED REASON_CONTAINER_LIMITATION_MEMORY: "), "{lines:?}");
    agent.stop().await.unwrap();
}

#[tokio::test]
async fn full_disk_is_reported_to_the_scheduler() {
    let mut set = TestAgent::new().await;
    let agent = set.agent().await;
    set.master.register().await;
    set.store.set_full(true);
    set.master.run(&framework("F", true), task("t", "true")).await;
    let lines = lines(&set.master.until_end().await);
    assert!(
        lines[0].starts_with("TASK_FAILED REASON_CONTAINER_LAUNCH_FAILED: The agent could not write"),
        "{lines:?}"
    );
    assert!(set.fake.launched.lock().unwrap().is_empty());
    agent.stop().await.unwrap();
}

#[tokio::test]
async fn sigusr1_kills_tasks_and_stops_the_agent() {
    let mut set = TestAgent::new().await;
    let mut agent = set.agent().await;
    set.master.register().await;
    set.master.run(&framework("F", true), task("t", "true")).await;
    set.fake.start(0).await;
    set.master.status().await;
    set.master.status().await;
    agent.shut_down();
    let statuses = set.master.until_end().await;
    assert_eq!(
        lines(&statuses),
        ["TASK_LOST REASON_AGENT_REMOVED: Agent host-a removed: the agent unregistered"]
    );
    assert!(matches!(set.master.receive().await, Body::Unregister(_)));
    agent.ended().await.unwrap();
    // The next start is a new agent.
    let agent = set.agent().await;
    assert!(matches!(set.master.register().await, Body::Register(_)));
    agent.stop().await.unwrap();
}

#[tokio::test]
async fn master_can_shut_down_an_agent() {
    let mut set = TestAgent::new().await;
    let mut agent = set.agent().await;
    set.master.register().await;
    set.master
        .send(link::Shutdown { message: "the machine is down".to_owned(), keeps_id: false, is_gone: None })
        .await;
    agent.ended().await.unwrap();
}

#[tokio::test]
async fn pings_are_answered() {
    let mut set = TestAgent::new().await;
    let agent = set.agent().await;
    set.master.register().await;
    set.master.send(link::Ping { sequence: 9, connected: true, unix_secs: None }).await;
    assert!(matches!(
        set.master.receive().await,
        Body::Pong(link::Pong { sequence: 9, problem: None, is_disk_full: None })
    ));
    let id = agent.agent_id().borrow().clone();
    assert_eq!(id.unwrap().as_str(), "A-S0");
    agent.stop().await.unwrap();
}
