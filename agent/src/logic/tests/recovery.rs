//! Recovery after restarts of the agent.

use std::collections::BTreeMap;
use std::sync::Arc;

use expect_test::expect;
use model::{ContainerId, FrameworkId, Resources, Timestamp};
use wire::link::from_agent::Body;
use wire::v1;

use super::world::{FINISHED, World, framework, settings, task};
use crate::logic::{
    ContainerState, Event, LaunchFailure, LaunchFailureKind, Reconfiguration, Recovered, RecoveredFramework,
    RecoveredRun, RecoveredTask, RecoveredUpdate, RunId, Settings,
};

fn run(id: &str) -> Arc<RunId> {
    Arc::new(RunId {
        agent: "A-S0".into(),
        framework: "F".into(),
        executor: id.into(),
        task: id.into(),
        container: ContainerId::new(format!("c-{id}")),
    })
}

/// A run with updates of these states, the first `acknowledged` of which are acknowledged.
fn recovered_run(id: &str, states: &[v1::TaskState], acknowledged: usize) -> RecoveredRun {
    let update = |(n, state): (usize, &v1::TaskState)| {
        let status = v1::TaskStatus {
            task_id: v1::TaskId { value: id.to_owned() },
            state: (*state).into(),
            uuid: Some(vec![u8::try_from(n).unwrap(); 16].into()),
            ..Default::default()
        };
        RecoveredUpdate { status: Arc::new(status), acknowledged: n < acknowledged }
    };
    let run = run(id);
    let task = RecoveredTask {
        launch: run.container.clone(),
        group: Arc::default(),
        info: Arc::new(task(id)),
        updates: states.iter().enumerate().map(update).collect(),
        earlier: Vec::new(),
    };
    RecoveredRun { run, executor: None, tasks: vec![task], done: false, touched: Timestamp::ZERO }
}

fn recovered(runs: Vec<RecoveredRun>, containers: &[(&str, ContainerState)]) -> Recovered {
    let mut agent = settings().info;
    agent.id = Some(v1::AgentId { value: "A-S0".to_owned() });
    let info = Arc::new(framework("F", true));
    Recovered {
        agent: Some(agent),
        frameworks: BTreeMap::from([(FrameworkId::new("F"), RecoveredFramework { info, runs })]),
        containers: containers.iter().map(|(id, found)| (ContainerId::new(*id), found.clone())).collect(),
        ..Default::default()
    }
}

use v1::TaskState::{TaskFinished, TaskRunning, TaskStarting};

#[test]
fn running_tasks_survive_a_restart() {
    let found = recovered(
        vec![recovered_run("t", &[TaskStarting, TaskRunning], 2)],
        &[("c-t", ContainerState::Running), ("c-other", ContainerState::Exited(FINISHED))],
    );
    let mut world = World::recovered(found);
    world.join();
    world.step(Event::ContainerStarted { container: "c-t".into(), pid: 42 });
    world.kill("t", None);
    world.step(Event::ContainerExited { container: "c-t".into(), exit: FINISHED });
    expect![[r#"
        reattach t
        destroy c-other
        Connect
        send reregister ["t TASK_RUNNING head -"] of ["F"] epoch 0
        kill c-t grace 3s
        write update t TASK_KILLED
        destroy c-t
        send t TASK_KILLED SOURCE_EXECUTOR 'Command exited with status 0'
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn tasks_survive_a_missing_agent_info_checkpoint() {
    let mut found = recovered(
        vec![recovered_run("t", &[TaskStarting, TaskRunning], 2)],
        &[("c-t", ContainerState::Running)],
    );
    (found.agent, found.id_without_info) = (None, Some("A-S0".into()));
    let mut world = World::recovered(found);
    world.join();
    expect![[r#"
        write agent A-S0
        reattach t
        Connect
        send reregister ["t TASK_RUNNING head -"] of ["F"] epoch 0
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn unsent_updates_are_sent_after_a_restart() {
    let found = recovered(vec![recovered_run("t", &[], 0)], &[("c-t", ContainerState::Running)]);
    let mut world = World::recovered(found);
    world.step(Event::ContainerStarted { container: "c-t".into(), pid: 42 });
    world.join();
    expect![[r#"
        reattach t
        Connect
        write update t TASK_STARTING
        write update t TASK_RUNNING
        send reregister ["t TASK_RUNNING head TASK_STARTING"] of ["F"] epoch 0
        send t TASK_STARTING SOURCE_EXECUTOR latest TASK_RUNNING
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn tasks_that_exited_during_downtime_get_the_right_status() {
    let failure = LaunchFailure { kind: LaunchFailureKind::Failed, message: "no program".to_owned() };
    let both = &[TaskStarting, TaskRunning];
    let runs = vec![
        recovered_run("exited", both, 2),
        recovered_run("failed", &[TaskStarting], 1),
        recovered_run("gone", both, 2),
        recovered_run("lost", both, 2),
        recovered_run("prepared", &[TaskStarting], 1),
        recovered_run("unstarted", &[], 0),
    ];
    let containers = [
        ("c-exited", ContainerState::Exited(FINISHED)),
        ("c-failed", ContainerState::Failed(failure)),
        ("c-lost", ContainerState::Lost("keeper died".to_owned())),
    ];
    let mut world = World::recovered(recovered(runs, &containers));
    world.take_log();
    world.join();
    let log = world.take_log();
    let lines: Vec<&str> = log.lines().filter(|line| !line.contains("reregister")).collect();
    expect![[r#"
        send exited TASK_FINISHED SOURCE_EXECUTOR 'Command exited with status 0'
        send failed TASK_FAILED SOURCE_AGENT REASON_CONTAINER_LAUNCH_FAILED 'no program'
        send gone TASK_FAILED SOURCE_AGENT REASON_EXECUTOR_TERMINATED 'The task's container is gone and left no exit record'
        send lost TASK_FAILED SOURCE_AGENT REASON_EXECUTOR_TERMINATED 'keeper died'
        send prepared TASK_FAILED SOURCE_AGENT REASON_CONTAINER_LAUNCH_FAILED 'The agent was restarted before it could start the task'
        send unstarted TASK_DROPPED SOURCE_AGENT REASON_AGENT_RESTARTED 'The agent was restarted before it could start the task'"#]]
    .assert_eq(&lines.join("\n"));
}

#[test]
fn no_task_is_running_after_a_reboot() {
    let mut found = recovered(vec![recovered_run("t", &[], 0)], &[]);
    found.rebooted = true;
    let mut world = World::recovered(found);
    let log = world.take_log();
    world.join();
    assert!(log.starts_with("write update t TASK_FAILED\ndestroy c-t\n"), "{log}");
    assert!(world.take_log().contains("'The host was rebooted while the task ran'"));
}

#[test]
fn recovered_terminal_tasks_get_no_second_terminal_update() {
    let all = &[TaskStarting, TaskRunning, TaskFinished];
    let mut done = recovered_run("done", all, 3);
    done.done = true;
    let runs = vec![done, recovered_run("acknowledged", all, 3), recovered_run("unacknowledged", all, 1)];
    let containers = [
        ("c-unacknowledged", ContainerState::Exited(FINISHED)),
        ("c-done", ContainerState::Exited(FINISHED)),
    ];
    let mut world = World::recovered(recovered(runs, &containers));
    world.join();
    world.acknowledge();
    world.acknowledge();
    expect![[r#"
        destroy c-unacknowledged
        destroy c-done
        Connect
        collect acknowledged
        collect done
        send reregister ["unacknowledged TASK_FINISHED head TASK_RUNNING"] of ["F"] epoch 0 after ["acknowledged", "done"]
        send unacknowledged TASK_RUNNING SOURCE_MASTER latest TASK_FINISHED
        write acknowledged unacknowledged
        send unacknowledged TASK_FINISHED SOURCE_MASTER
        write acknowledged unacknowledged
        write done unacknowledged
    "#]]
    .assert_eq(&world.take_log());
    assert!(!world.framework_is_live("F"));
}

#[test]
fn reusing_a_task_id_completes_the_previous_run() {
    // The acknowledgement of its end was lost.
    let ended = recovered_run("t", &[TaskRunning, TaskFinished], 0);
    let mut later = recovered_run("t", &[TaskRunning], 1);
    later.run = Arc::new(RunId { container: "c-later".into(), ..(*later.run).clone() });
    later.tasks[0].launch = later.run.container.clone();
    later.touched = Timestamp::from_micros(1);
    let found = recovered(vec![ended, later], &[("c-later", ContainerState::Running)]);
    let mut world = World::recovered(found);
    world.join();
    let log = world.take_log();
    assert!(log.starts_with("write done t\nreattach t\n"), "{log}");
    assert!(!log.contains("TASK_FINISHED"), "{log}");
}

#[test]
fn agent_with_an_incompatible_configuration_does_not_start() {
    let mut found = recovered(Vec::new(), &[]);
    found.agent.as_mut().unwrap().hostname = "other".to_owned();
    let mut world = World::recovered(found);
    let log = world.take_log();
    assert!(
        log.starts_with(
            "exit clean=false This agent's configuration has changed since it registered as A-S0"
        ),
        "{log}"
    );
    assert!(log.contains("its hostname changed from other to a1"), "{log}");
}

#[test]
fn only_an_agent_with_a_host_id_may_change_its_port() {
    for (has_host_id, expected) in [(true, "write agent A-S0"), (false, "exit clean=false")] {
        let mut moved = settings();
        moved.info.port = Some(25_051);
        moved.has_host_id = has_host_id;

        let log = World::with(moved, recovered(Vec::new(), &[])).take_log();
        assert!(log.starts_with(expected), "{log}");
    }
}

/// Mesos: `reconfiguration_policy`, and the effect of a reboot on it.
#[test]
fn added_resources_are_accepted_if_the_policy_allows() {
    let both = &[TaskStarting, TaskRunning];
    let mut found = recovered(vec![recovered_run("t", both, 2)], &[("c-t", ContainerState::Running)]);
    let before = found.agent.as_mut().unwrap();
    before.resources = model::resources::parse("cpus:2;mem:1024", &model::Role::star()).unwrap().to_wire();
    let refused = World::recovered(found.clone()).take_log();
    assert!(
        refused.starts_with("exit clean=false") && refused.contains("resources changed from cpus:2"),
        "{refused}"
    );
    let mut allowing = settings();
    allowing.reconfiguration = Reconfiguration::Additive;
    let mut world = World::with(allowing, found);
    world.join();
    expect![[r#"
        write agent A-S0
        reattach t
        Connect
        send reregister ["t TASK_RUNNING head -"] of ["F"] epoch 0
    "#]]
    .assert_eq(&world.take_log());
}

fn joined_settings(resources: &str) -> Settings {
    let total = model::resources::parse(resources, &model::Role::star()).unwrap();
    let info = v1::AgentInfo { resources: total.to_wire(), ..settings().info };
    Settings { info, total, has_host_id: true, reconfiguration: Reconfiguration::Additive, ..settings() }
}

#[test]
fn only_a_joined_host_keeps_its_id_when_it_shrinks_across_a_reboot() {
    let smaller = || joined_settings("cpus:2;mem:1020;ports:[31000-31009]");

    for (settings, rebooted, expected) in [
        (smaller(), true, "write agent A-S0"),
        (smaller(), false, "exit clean=false"),
        (Settings { has_host_id: false, ..smaller() }, true, "warn This agent was A-S0"),
        (Settings { reconfiguration: Reconfiguration::Equal, ..smaller() }, true, "warn This agent was A-S0"),
    ] {
        let found = Recovered { rebooted, ..recovered(Vec::new(), &[]) };
        let log = World::with(settings, found).take_log();
        assert!(log.starts_with(expected), "{log}");
    }
}

/// A dynamic reservation, which is a volume if it has an id.
fn reserved(name: &str, amount: u32, role: &str, volume: Option<&str>) -> v1::Resource {
    let mut resource = serde_json::json!({
        "name": name, "type": "SCALAR", "scalar": {"value": amount},
        "reservations": [{"type": "DYNAMIC", "role": role}],
    });
    if let Some(id) = volume {
        resource["disk"] = serde_json::json!({"persistence": {"id": id}, "volume": {"container_path": "data", "mode": "RW"}});
    }
    wire::json::from_slice(resource.to_string().as_bytes()).unwrap()
}

#[test]
fn shrunk_host_keeps_its_volumes_and_the_reservations_that_fit() {
    let resources = |list: &[v1::Resource]| Resources::from_wire(list).unwrap();
    let volumes = [reserved("disk", 40, "db", Some("a")), reserved("disk", 30, "db", Some("b"))];
    let mut labelled = reserved("mem", 200, "db", None);
    let label = v1::Label { key: "instance".to_owned(), value: None };
    labelled.reservations[0].labels = Some(v1::Labels { labels: vec![label] });

    let mut found = recovered(Vec::new(), &[]);
    found.resources.checkpointed = resources(&[
        reserved("disk", 20, "web", None),
        reserved("mem", 400, "db", None),
        labelled,
        reserved("mem", 400, "web", None),
    ]);
    found.resources.checkpointed.add(&resources(&volumes));

    let mut expected = resources(&[reserved("mem", 400, "db", None), reserved("mem", 112, "web", None)]);
    expected.add(&resources(&volumes));
    let smaller = joined_settings("cpus:2;mem:512;disk:50");

    // The second start is an ordinary restart, with the info that the first has written.
    for rebooted in [true, false] {
        let mut world = World::with(smaller.clone(), Recovered { rebooted, ..found.clone() });
        world.join();
        let Some(Body::Reregister(hello)) = &world.hello else { panic!("{}", world.log()) };
        let total = resources(&hello.agent.as_ref().unwrap().resources);
        let kept = resources(&hello.checkpointed_resources);

        assert_eq!(total, joined_settings("cpus:2;mem:512;disk:70").total);
        assert!(kept.contains(&expected) && expected.contains(&kept), "{kept}");
        assert!(total.with_checkpointed(&kept).is_ok());
        found.agent.as_mut().unwrap().resources.clone_from(&smaller.info.resources);
    }

    let log = World::with(Settings { has_host_id: false, ..smaller }, found).take_log();
    assert!(log.starts_with("exit clean=false") && log.contains("can't cover"), "{log}");
}

#[test]
fn task_that_exited_during_downtime_keeps_its_addresses() {
    let address =
        v1::network_info::IpAddress { ip_address: Some("10.0.0.9".to_owned()), ..Default::default() };
    let network = v1::NetworkInfo { ip_addresses: vec![address], ..Default::default() };
    // The address of a task that runs in the host's network is that of the host, also when this has changed.
    for (found, address) in
        [(ContainerState::Exited(FINISHED), "10.0.0.9"), (ContainerState::Running, "10.0.0.1")]
    {
        let mut run = recovered_run("t", &[TaskStarting, TaskRunning], 2);
        for update in &mut run.tasks[0].updates {
            let status = v1::ContainerStatus { network_infos: vec![network.clone()], ..Default::default() };
            Arc::make_mut(&mut update.status).container_status = Some(status);
        }
        let mut world = World::recovered(recovered(vec![run], &[("c-t", found)]));
        world.join();
        world.step(Event::ContainerExited { container: "c-t".into(), exit: FINISHED });
        let status = world.sent.last().unwrap().status.as_ref().unwrap();
        assert_eq!(status.state(), TaskFinished);
        let networks = &status.container_status.as_ref().unwrap().network_infos;
        assert_eq!(networks[0].ip_addresses[0].ip_address(), address);
    }
}

#[test]
fn reconfigured_agent_gets_a_new_id_after_a_reboot() {
    let mut found = recovered(vec![recovered_run("t", &[TaskStarting, TaskRunning], 2)], &[]);
    found.agent.as_mut().unwrap().hostname = "other".to_owned();
    found.rebooted = true;
    let mut world = World::recovered(found);
    world.pass(2000.0);
    world.join();
    expect![[r#"
        warn This agent was A-S0 before the host was rebooted and registers as a new one, because its hostname changed from other to a1
        ForgetAgent
        Connect
        collect t
        send register
        write agent A-S0
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn containers_without_a_checkpoint_get_a_grace_period() {
    let all = [("c-runs", ContainerState::Running), ("c-ended", ContainerState::Exited(FINISHED))];
    let mut world = World::recovered(recovered(Vec::new(), &all));
    world.join();
    let log = world.take_log();
    assert!(log.starts_with("destroy c-ended\nConnect\n"), "{log}");
    world.run(&framework("G", false), task("new"));
    world.pass(1.9);
    // The resources are still in use.
    assert_eq!(world.take_log(), "");
    assert_eq!(world.state.unsaved_containers().last(), Some(&"c-runs".into()));
    world.pass(0.1);
    assert_eq!(world.take_log(), "destroy c-runs\nlaunch new grace 3s\n");
    assert!(!world.state.has_leftovers());
}

#[test]
fn a_shutdown_does_not_wait_for_containers_without_a_checkpoint() {
    let mut world = World::recovered(recovered(Vec::new(), &[("c-runs", ContainerState::Running)]));
    world.join();
    world.run(&framework("G", false), task("new"));
    world.take_log();
    world.step(Event::ShutdownRequested);
    let log = world.take_log();
    assert!(log.contains("send new TASK_LOST") && log.contains("destroy c-runs\n"), "{log}");
    assert!(!log.contains("launch"), "{log}");
}

#[test]
fn recovery_happens_once() {
    let mut world = World::registered();
    world.step(Event::Recovered(Box::default()));
    assert_eq!(world.take_log(), "");
    assert!(world.state.is_registered());
}

#[test]
fn later_acknowledgement_covers_one_that_was_not_checkpointed() {
    let mut run = recovered_run("t", &[TaskStarting, TaskRunning, TaskFinished], 0);
    run.tasks[0].updates[1].acknowledged = true;
    let mut world = World::recovered(recovered(vec![run], &[]));
    world.join();
    expect![[r#"
        destroy c-t
        Connect
        send reregister ["t TASK_FINISHED head TASK_FINISHED"] of ["F"] epoch 0
        send t TASK_FINISHED SOURCE_MASTER
    "#]]
    .assert_eq(&world.take_log());
}

#[test]
fn an_agent_without_containers_keeps_its_id_when_dhcp_renames_it() {
    let mut volume = model::resources::parse("disk:1", &model::Role::star()).unwrap().to_wire();
    let mut reservation = v1::resource::ReservationInfo { role: Some("db".to_owned()), ..Default::default() };
    reservation.set_type(v1::resource::reservation_info::Type::Dynamic);
    volume[0].reservations = vec![reservation];
    let persistence = v1::resource::disk_info::Persistence { id: "v".to_owned(), ..Default::default() };
    let mut mount = v1::Volume { container_path: "data".to_owned(), ..Default::default() };
    mount.set_mode(v1::volume::Mode::Rw);
    let disk = v1::resource::DiskInfo { persistence: Some(persistence), volume: Some(mount), source: None };
    volume[0].disk = Some(Box::new(disk));
    let volume = model::Resources::from_wire(&volume).unwrap();
    let mut with_disk = settings();
    with_disk.total.add(&model::resources::parse("disk:10", &model::Role::star()).unwrap());
    let running = [("c-t", ContainerState::Running)];
    for (hostname, containers, has_volume, keeps_id) in [
        ("10.0.0.9", &[][..], false, true),
        ("10.0.0.9", &running[..], false, false),
        ("dhcp-9", &[][..], true, true),
    ] {
        let mut found = recovered(Vec::new(), containers);
        found.agent.as_mut().unwrap().hostname = hostname.to_owned();
        found.rebooted = has_volume;
        if has_volume {
            found.resources.checkpointed = volume.clone();
        }
        let log = World::with(with_disk.clone(), found).take_log();
        let expected = if keeps_id { "write agent A-S0" } else { "exit clean=false" };
        assert!(log.starts_with(expected), "{hostname}: {log}");
    }
}

#[test]
fn running_tasks_report_the_new_address_of_their_host() {
    for (before, is_reported) in [("10.0.0.9", true), ("10.0.0.1", false)] {
        let address =
            v1::network_info::IpAddress { ip_address: Some(before.to_owned()), ..Default::default() };
        let network_infos = vec![v1::NetworkInfo { ip_addresses: vec![address], ..Default::default() }];
        let mut run = recovered_run("t", &[TaskStarting, TaskRunning], 2);
        let last = Arc::make_mut(&mut run.tasks[0].updates[1].status);
        last.container_status = Some(v1::ContainerStatus { network_infos, ..Default::default() });
        last.healthy = Some(true);
        let mut world = World::recovered(recovered(vec![run], &[("c-t", ContainerState::Running)]));
        world.join();
        world.step(Event::ContainerStarted { container: "c-t".into(), pid: 7 });
        assert_eq!(world.sent.len(), usize::from(is_reported), "{before}");
        for status in world.sent.iter().filter_map(|update| update.status.as_ref()) {
            assert_eq!((status.state(), status.healthy), (TaskRunning, Some(true)));
            let networks = &status.container_status.as_ref().unwrap().network_infos;
            assert_eq!(networks[0].ip_addresses[0].ip_address(), "10.0.0.1");
        }
    }
}
