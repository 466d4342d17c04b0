//! The list of tasks whose output is on disk.

use std::sync::Arc;

use api::stored_logs::LogQuery;
use model::services::STACK_LABEL;
use model::{ExecutorId, FrameworkId, Timestamp};
use security::access::{AccessRecord, PATH_LABEL, Path};
use wire::v1;

use super::world::{FINISHED, World, framework, settings, task};
use crate::logic::{Event, Recovered, RunId, RunName};

fn task_id(number: u8) -> String {
    format!("shop_web.2c2ab1f{number}-5d4e-4f6b-9a3c-0d9f1e6b7a58")
}

/// An agent that has run five instances of `/shop/web`. The last one still runs, and it remembers two of the others.
fn after_five_instances() -> World {
    let mut world = World::registered();
    for number in 0..5 {
        let label = |key: &str, value: &str| v1::Label { key: key.to_owned(), value: Some(value.to_owned()) };
        let mut info = task(&task_id(number));
        info.labels =
            Some(v1::Labels { labels: vec![label(STACK_LABEL, "shop"), label(PATH_LABEL, "/shop/web")] });
        world.run(&framework("F", true), info);
        world.started();
        world.acknowledge();
        world.acknowledge();
        if number < 4 {
            world.exited(FINISHED);
            world.acknowledge();
            world.pass(10.0);
        }
    }
    world
}

fn stack_query() -> LogQuery {
    LogQuery { stack: Some("shop".to_owned()), ..LogQuery::default() }
}

fn listed(world: &World, query: &LogQuery) -> Vec<String> {
    let runs = world.state.stored_logs(query).runs;
    let mut ids: Vec<String> =
        runs.iter().flat_map(|logs| &logs.tasks).map(|log| log.task.id.clone()).collect();
    ids.sort();
    ids
}

fn run_name(number: u8) -> RunName {
    RunName {
        agent: None,
        framework: FrameworkId::new("F"),
        executor: ExecutorId::new(task_id(number)),
        container: None,
    }
}

#[test]
fn output_is_listed_and_served_until_its_sandbox_is_collected() {
    let mut world = after_five_instances();
    assert_eq!(listed(&world, &stack_query()), [0, 1, 2, 3, 4].map(task_id));
    let since = Some(world.now.wall.micros() / 1000 - 15_000);
    assert_eq!(listed(&world, &LogQuery { since, ..stack_query() }), [3, 4].map(task_id));
    assert!(world.state.find_run(&run_name(0)).is_none());
    assert!(world.state.find_sandbox(&run_name(0)).is_some());

    let oldest = world.state.finished_sandboxes(world.now.instant).remove(0);
    world.step(Event::SpaceNeeded { sandboxes: vec![oldest.run] });
    assert_eq!(listed(&world, &stack_query()), [1, 2, 3, 4].map(task_id));
    assert!(world.state.find_sandbox(&run_name(0)).is_none());
}

#[test]
fn a_filling_disk_does_not_shorten_the_retention_of_logs() {
    let mut world = after_five_instances();
    world.step(Event::DiskUsage { used: 0.95 });
    assert_eq!(listed(&world, &stack_query()), [0, 1, 2, 3, 4].map(task_id));

    world.pass(settings().gc_delay.as_secs_f64() - 25.0);
    assert_eq!(listed(&world, &stack_query()), [2, 3, 4].map(task_id));
}

#[test]
fn output_of_forgotten_runs_keeps_its_owner_unless_the_team_is_deleted() {
    let world = after_five_instances();
    let logs = world.state.find_sandbox(&run_name(0)).unwrap().logs.unwrap();
    let mut grants = AccessRecord::default();
    assert_eq!(logs.objects(&grants)[0].path, Path::of("/shop/web"));
    grants.deleted_teams.insert("shop".to_owned(), world.now.wall.micros());
    assert_eq!(logs.objects(&grants)[0].path, Path::root());
}

#[test]
fn output_is_listed_after_a_restart() {
    let agent = v1::AgentInfo { id: Some(v1::AgentId { value: "A-S0".to_owned() }), ..settings().info };
    let stray = RunId {
        agent: "A-S0".into(),
        framework: FrameworkId::new("F"),
        executor: ExecutorId::new(task_id(5)),
        ..RunId::of_client(model::ContainerId::new("stray"))
    };
    let world = World::recovered(Recovered {
        agent: Some(agent),
        frameworks: after_five_instances().written,
        strays: vec![(Timestamp::from_micros(1_000_000_000), Arc::new(stray))],
        ..Recovered::default()
    });
    assert_eq!(listed(&world, &stack_query()), [0, 1, 2, 3, 4, 5].map(task_id));
    let stray_logs = world.state.find_sandbox(&run_name(5)).unwrap().logs.unwrap();
    assert_eq!(stray_logs.objects(&AccessRecord::default())[0].path, Path::root());
}
