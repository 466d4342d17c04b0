//! Tests that replicas keep their room and their files, and when they give them up.

mod added_files;
mod closed_agents;
mod fixture;
mod losses;
mod moves;
mod quota;
mod restores;
mod spread;

use api::labels::{
    GENERATION_LABEL, RESTART_LABEL, STACK_FORMAT_LABEL, STOPPED_LABEL, UPDATE_PARALLELISM_LABEL,
};
use marathon::logic::{Event, Settings, Status, StoredState};
use marathon::messages::task_info;
use model::TaskState;
use model::replicas::{AgentStanding, KEPT_ROOT_LABEL, Need, RESTARTS_LABEL, Replica, Slot, Want};
use model::services::STACK_LABEL;
use model::volumes::{MapContext, VolumeUpdate};
use scheduling::RestorePoint;
use serde_json::{Value, json};

use crate::scheduler::Scheduler;
use fixture::{APP, Fixture, PLENTY, declarations};

fn service(instances: u32) -> Value {
    let labels = json!({STACK_LABEL: "shop", STACK_FORMAT_LABEL: "2", KEPT_ROOT_LABEL: "true", UPDATE_PARALLELISM_LABEL: "1"});
    json!({"id": APP, "cmd": "serve", "mem": 128, "instances": instances, "labels": labels})
}

fn with_label(mut app: Value, key: &str, value: &str) -> Value {
    app["labels"][key] = json!(value);
    app
}

fn with_field(mut app: Value, key: &str, value: Value) -> Value {
    app[key] = value;
    app
}

/// A native app that a named volume ties to its agent.
fn database(mem: u32) -> Value {
    let volume = json!({"containerPath": "/data", "mode": "RW", "external": {"name": "data"}});
    json!({"id": APP, "mem": mem, "container": {"docker": {"image": "db"}, "volumes": [volume]}})
}

fn crashed(app: &Value) -> Fixture {
    let (mut fixture, launches) = Fixture::running(app);
    fixture.report(&launches[0], TaskState::Failed);
    fixture
}

fn fill_disk(fixture: &mut Fixture) {
    let context = MapContext { low_on_disk: ["a0".to_owned()].into(), ..MapContext::default() };
    let update = VolumeUpdate { context, ..VolumeUpdate::default() };
    let effects = fixture.scheduler.step(Event::Volumes(update.into()));
    fixture.answer(&effects);
}

#[test]
fn crashed_replica_returns_to_its_hold_although_another_offer_comes_first() {
    for fails_over in [false, true] {
        let (mut fixture, launches) = Fixture::running(&service(3));
        fixture.report(&launches[1], TaskState::Failed);
        if fails_over {
            fixture = fixture.fail_over();
        }

        assert!(fixture.offer(1, PLENTY).is_empty());
        let successor = fixture.offer(0, "").remove(0);
        assert_eq!(successor.replica, launches[1].replica);
        assert_eq!(successor.resources, launches[1].resources);
    }
}

#[test]
fn root_on_a_full_disk_stays_until_its_replica_is_recreated() {
    let app = with_field(service(1), "constraints", json!([["hostname", "IS", "a0.example.org"]]));
    let mut fixture = crashed(&app);
    fill_disk(&mut fixture);
    fixture.wait(600);
    assert!(fixture.first().root.is_some());

    fixture.put(&with_field(app, "cmd", json!("serve quietly")));
    assert!(fixture.records.is_empty());
}

#[test]
fn recreating_a_stopped_replica_frees_its_root_on_a_full_disk() {
    let app = with_field(service(1), "constraints", json!([["hostname", "IS", "a0.example.org"]]));
    let mut fixture = crashed(&app);
    fill_disk(&mut fixture);
    fixture.put(&with_label(with_field(app.clone(), "instances", json!(0)), STOPPED_LABEL, "1"));
    assert!(fixture.first().root.is_some());

    fixture.put(&with_label(app, GENERATION_LABEL, "1"));
    assert!(fixture.records.is_empty());
}

#[test]
fn replica_leaves_a_full_disk_only_without_kept_files() {
    let mut fixture = crashed(&service(1));
    fill_disk(&mut fixture);
    fixture.wait(600);
    assert!(fixture.offer(1, PLENTY).is_empty());
    assert!(fixture.explain(APP).contains("waits for the agent that has"));

    fixture.put(&with_label(service(1), GENERATION_LABEL, "1"));
    assert_eq!(fixture.offer(1, PLENTY).len(), 1);

    let mut fixture = crashed(&with_label(service(1), KEPT_ROOT_LABEL, "false"));
    fill_disk(&mut fixture);
    assert_eq!(fixture.offer(1, PLENTY).len(), 1);
}

#[test]
fn replica_without_files_returns_to_a_full_disk_if_no_other_agent_takes_it() {
    let mut fixture = crashed(&with_label(service(1), KEPT_ROOT_LABEL, "false"));
    fill_disk(&mut fixture);
    fixture.wait(60);
    assert_eq!(fixture.offer(0, "").len(), 1);
}

#[test]
fn waiting_replica_does_not_delay_a_new_one() {
    let mut fixture = crashed(&service(1));
    fixture.put(&service(2));

    let numbers: Vec<_> = fixture.offer(1, PLENTY).iter().map(|launch| launch.instance.replica).collect();
    assert_eq!(numbers, [Some(2)]);
}

#[test]
fn untied_replica_leaves_a_drained_or_lost_agent_and_the_loss_is_reported() {
    for standing in [AgentStanding::Closed, AgentStanding::Unreachable] {
        let mut fixture = crashed(&service(1));
        fixture.change(|replica| replica.standing = standing);
        assert_eq!(fixture.first().need, None, "its quota is free");
        assert!(!fixture.reports_lost_files());

        assert_eq!(fixture.offer(1, PLENTY)[0].instance.replica, Some(1));
        assert!(fixture.reports_lost_files());
    }
}

#[test]
fn replica_waits_for_a_reboot_but_not_for_a_dead_agent() {
    let mut fixture = crashed(&service(1));
    fixture.change(|replica| replica.standing = AgentStanding::Away);
    fixture.wait(60);
    assert!(fixture.offer(1, PLENTY).is_empty());
    let explained = fixture.explain(APP);
    assert!(explained.contains("waits for the agent that has") && explained.contains("--force_recreate"));

    fixture.wait(30);
    assert_eq!(fixture.offer(1, PLENTY).len(), 1);
}

#[test]
fn unreplaced_replicas_find_their_files_when_their_lost_agent_returns() {
    let (mut fixture, launches) = Fixture::running(&service(2));
    fixture.change(|replica| replica.standing = AgentStanding::Unreachable);
    launches.iter().for_each(|launch| fixture.report(launch, TaskState::Unreachable));
    fixture.change(|replica| replica.standing = AgentStanding::Open);
    assert!(fixture.offer(0, PLENTY).is_empty(), "they may still run");

    fixture.report(&launches[0], TaskState::Running);
    fixture.report(&launches[1], TaskState::Gone);
    assert_eq!(fixture.offer(0, PLENTY)[0].replica, launches[1].replica);
}

#[test]
fn failed_launches_move_a_replica_but_crashes_do_not() {
    for starts in [false, true] {
        let mut fixture = crashed(&service(1));
        for _ in 0..3 {
            let launch = fixture.offer(0, "").remove(0);
            if starts {
                fixture.report(&launch, TaskState::Running);
            }
            fixture.report(&launch, TaskState::Failed);
        }
        assert_eq!(fixture.offer(1, PLENTY).is_empty(), starts);
    }
}

#[test]
fn refused_launches_move_only_a_replica_that_has_never_run() {
    for has_run in [false, true] {
        let mut fixture = crashed(&service(1));
        if !has_run {
            fixture.put(&with_label(service(1), GENERATION_LABEL, "1"));
        }
        for _ in 0..3 {
            let launch = fixture.offer(0, PLENTY).remove(0);
            let status =
                Status { is_refused: true, ..fixture.scheduler.status(&launch.id, TaskState::Failed) };
            fixture.scheduler.step(Event::Status(status));
            fixture.wait(5);
        }

        assert_eq!(fixture.offer(1, PLENTY).is_empty(), has_run);
        assert!(!fixture.reports_lost_files());
    }
}

#[test]
fn stopped_replica_frees_its_room_and_starts_elsewhere_only_if_that_is_taken() {
    for is_full in [false, true] {
        let (mut fixture, launches) = Fixture::running(&service(1));
        fixture.put(&with_label(service(0), STOPPED_LABEL, "1"));
        fixture.report(&launches[0], TaskState::Killed);
        assert_eq!(fixture.first().need, None);

        let mut fixture = Fixture { is_full, ..fixture.fail_over() };
        fixture.put(&service(1));
        assert_eq!(fixture.offer(1, PLENTY).len(), usize::from(is_full));
        if !is_full {
            assert_eq!(fixture.offer(0, PLENTY)[0].replica, launches[0].replica);
        }
    }
}

#[test]
fn finished_replica_keeps_only_its_files() {
    let (mut fixture, launches) = Fixture::running(&with_label(service(1), RESTART_LABEL, "no"));
    fixture.report(&launches[0], TaskState::Finished);
    assert_eq!(fixture.first().need, None);

    fixture.restart();
    assert_eq!(fixture.offer(0, PLENTY)[0].replica, launches[0].replica);
}

#[test]
fn restart_stops_one_replica_at_a_time_and_keeps_numbers_and_roots() {
    let (mut fixture, launches) = Fixture::running(&service(2));
    fixture.restart();

    for old in launches.iter().rev() {
        assert!(fixture.offer(1, PLENTY).is_empty());
        assert_eq!(std::mem::take(&mut fixture.killed), std::slice::from_ref(&old.id));
        fixture.report(old, TaskState::Killed);
        let new = fixture.offer(0, "").remove(0);
        assert_eq!(new.replica, old.replica);
        fixture.report(&new, TaskState::Running);
    }
    assert!(!fixture.scheduler.is_deploying());
}

#[test]
fn only_a_raised_restart_counter_keeps_roots_through_a_change() {
    let restarted = || with_label(service(1), RESTARTS_LABEL, "1");
    for (app, keeps_root) in [
        (with_label(restarted(), "files", "edited"), true),
        (with_label(service(1), "files", "edited"), false),
        (with_field(restarted(), "dependencies", json!(["/shop/cache"])), true),
        (with_field(restarted(), "cpus", json!(0.01)), true),
        (with_field(service(1), "cpus", json!(0.01)), false),
        (with_field(restarted(), "user", json!("other")), false),
        (with_label(service(1), GENERATION_LABEL, "1"), false),
        (with_label(restarted(), GENERATION_LABEL, "1"), false),
    ] {
        let (mut fixture, launches) = Fixture::running(&service(1));
        fixture.put(&app);
        fixture.report(&launches[0], TaskState::Killed);

        assert_eq!(fixture.offer(0, "")[0].replica == launches[0].replica, keeps_root, "{app}");
        assert!(!fixture.reports_lost_files());
    }
}

#[test]
fn restart_keeps_roots_unless_the_image_or_the_rights_change() {
    let app = |docker: Value| with_field(service(1), "container", json!({"docker": docker}));
    let with_option =
        |key: &str, value: &str| json!({"image": "db", "parameters": [{"key": key, "value": value}]});
    let plain = json!({"image": "db"});
    for (old, new, keeps_root) in [
        (plain.clone(), with_option("tmpfs", "/site"), true),
        (plain.clone(), with_option("security-opt", "apparmor=unconfined"), true),
        (plain.clone(), json!({"image": "db:2"}), false),
        (with_option("cap-add", "SYS_ADMIN"), plain.clone(), false),
        (json!({"image": "db", "privileged": true}), plain, false),
    ] {
        let (mut fixture, launches) = Fixture::running(&app(old.clone()));
        fixture.put(&with_label(app(new.clone()), RESTARTS_LABEL, "1"));
        fixture.report(&launches[0], TaskState::Killed);

        assert_eq!(fixture.offer(0, "")[0].replica == launches[0].replica, keeps_root, "{old} to {new}");
    }
}

#[test]
fn scale_down_releases_the_highest_number_and_deletion_the_rest() {
    let (mut fixture, launches) = Fixture::running(&service(2));
    fixture.report(&launches[0], TaskState::Failed);
    let youngest = fixture.offer(0, "").remove(0);
    fixture.report(&youngest, TaskState::Running);

    fixture.put(&service(1));
    assert_eq!(fixture.killed, std::slice::from_ref(&launches[1].id));
    fixture.report(&launches[1], TaskState::Killed);
    assert_eq!(Vec::from_iter(fixture.records.keys().map(|key| key.slot.clone())), [Slot::Number(1)]);
    assert!(!fixture.reports_lost_files());

    let effects = fixture.scheduler.delete(APP);
    fixture.answer(&effects);
    assert!(fixture.records.is_empty());
}

#[test]
fn tied_replica_keeps_its_room_while_its_agent_is_lost() {
    let mut fixture = crashed(&database(128));
    fixture.change(|replica| replica.standing = AgentStanding::Unreachable);

    assert_eq!(fixture.first().need, Some(Need::default()));
    assert_eq!(fixture.first().definition, None);
    assert!(fixture.offer(1, PLENTY).is_empty());
}

#[test]
fn tied_replica_runs_until_its_hold_has_grown_also_after_a_failover() {
    let (mut fixture, launches) = Fixture::running(&database(128));
    fixture.is_full = true;
    fixture.put(&database(512));
    let mut fixture = fixture.fail_over();
    fixture.report(&launches[0], TaskState::Running);

    assert_eq!(fixture.killed, []);
    assert_eq!(fixture.first().need.as_ref().unwrap().scalars["mem"], 512_000);
    assert!(fixture.explain(APP).contains("it needs 384 more MiB of memory"));

    fixture.change(|replica| replica.has_room = true);
    assert_eq!(fixture.killed.len(), 1);
}

#[test]
fn shrinking_replica_keeps_room_for_a_rollback_until_it_works() {
    let (mut fixture, launches) = Fixture::running(&database(512));
    fixture.put(&database(128));
    fixture.report(&launches[0], TaskState::Killed);
    let smaller = fixture.offer(0, "").remove(0);
    assert_eq!(fixture.first().need.as_ref().unwrap().scalars["mem"], 512_000);

    fixture.report(&smaller, TaskState::Running);
    assert_eq!(fixture.first().need, Some(Need::default()));
}

#[test]
fn tied_services_can_swap_their_host_ports() {
    let app = |id: &str, port: u16| {
        json!({
            "id": id, "cmd": "serve", "labels": service(1)["labels"], "requirePorts": true,
            "portDefinitions": [{"port": port}], "constraints": [["hostname", "IS", "a0.example.org"]],
        })
    };
    let (mut fixture, mut launches) = Fixture::running(&app(APP, 80));
    fixture.put(&app("/shop/web", 81));
    launches.extend(fixture.offer(0, PLENTY));
    fixture.report(&launches[1], TaskState::Running);

    fixture.is_full = true;
    fixture
        .scheduler
        .put_group(json!({"id": "/shop", "apps": [app(APP, 81), app("/shop/web", 80)]}))
        .unwrap();
    assert!(fixture.scheduler.view().instances.values().all(|instance| instance.record.is_stopping()));
    launches.iter().for_each(|launch| fixture.report(launch, TaskState::Killed));
    assert!(fixture.first().need.as_ref().unwrap().ports.contains(&81));
}

#[test]
fn app_on_all_agents_returns_to_a_full_agent_after_a_failover() {
    let mut fixture = crashed(&with_field(service(1), "instances", json!("all"))).fail_over();

    let launch = fixture.offer(0, "").remove(0);
    assert_eq!(launch.replica.unwrap().key.slot, Slot::Agent(launch.instance.agent.id.clone()));
}

#[test]
fn explanation_of_another_app_names_the_hold() {
    let mut fixture = crashed(&with_field(database(512), "backoffSeconds", json!(200)));
    fixture.put(&json!({"id": "/blog", "cmd": "serve", "mem": 9000}));
    fixture.offer(0, PLENTY);
    fixture.offer(0, "");

    let text = fixture.explain("/blog");
    let expected =
        "8000 MiB of memory free, 9000 requested; 1 cpus and 512 MiB of memory are held for /shop/db";
    assert!(text.contains(expected), "{text}");
}

#[test]
fn older_master_gets_no_declarations_and_nothing_waits() {
    let mut scheduler = Scheduler::new();
    scheduler.put(APP, database(128));
    let old = scheduler.run_all().remove(0);

    assert_eq!(declarations(&scheduler.wait(10)), []);
    assert_eq!(declarations(&scheduler.put(APP, database(512))), []);
    scheduler.finish_deployment();
    assert_ne!(scheduler.instances(APP), [old.id]);
}

#[test]
fn instance_of_an_earlier_version_is_declared_until_it_has_a_record() {
    let mut scheduler = Scheduler::new();
    scheduler.put(APP, database(128));
    let old = scheduler.run_all().remove(0);
    scheduler.stored.instances.values_mut().for_each(|instance| instance.replica = None);
    let mut scheduler = scheduler.fail_over(Default::default());
    scheduler.step(Event::Replicas(Box::default()));

    let declared = declarations(&scheduler.report(&old.id, TaskState::Running));
    assert_eq!((&declared[0].key.slot, &declared[0].want), (&Slot::Number(1), &Want::Adopted));
    assert_eq!(declarations(&scheduler.report(&old.id, TaskState::Running)), []);
    assert_eq!(declarations(&scheduler.wait(5)), declared);
}

#[test]
fn record_of_an_app_that_a_backup_lacks_lasts_as_long_as_its_task() {
    let (mut fixture, launches) = Fixture::running(&service(1));
    let restore_point = Some(RestorePoint { epoch: 100, backup_millis: 0 });
    let backup = StoredState { epoch: 101, restore_point, ..StoredState::default() };
    fixture.scheduler = Scheduler::start(backup, fixture.scheduler.now, Settings::default());

    fixture.report(&launches[0], TaskState::Running);
    assert_eq!(fixture.records.len(), 1);
    fixture.report(&launches[0], TaskState::Failed);
    assert!(fixture.records.is_empty());
}

#[test]
fn definition_cannot_claim_the_replica_of_another_app() {
    let (mut fixture, launches) = Fixture::running(&service(1));
    let label = Replica::from_labels(task_info(&launches[0]).labels.as_ref()).unwrap().to_label();
    fixture.put(&with_label(json!({"id": "/blog", "cmd": "serve"}), &label.key, label.value()));

    assert_eq!(Replica::from_labels(task_info(&fixture.offer(0, PLENTY)[0]).labels.as_ref()), None);
}
