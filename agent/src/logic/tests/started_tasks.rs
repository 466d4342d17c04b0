//! Which tasks prove that their app was allowed to pull its images.

use security::access::{AccessRecord, PATH_LABEL, Path};
use wire::v1;

use super::world::{FINISHED, World, framework, task};

#[test]
fn task_counts_once_it_has_run_and_until_its_team_is_deleted() {
    let paths = |world: &World, grants: &AccessRecord| -> Vec<Path> {
        let view = world.state.view();
        let frameworks = view.frameworks.values().chain(&view.completed_frameworks);
        frameworks.flat_map(|framework| framework.started_tasks(grants)).map(|(path, _)| path).collect()
    };
    let label = v1::Label { key: PATH_LABEL.to_owned(), value: Some("/shop/web".to_owned()) };
    let info = v1::TaskInfo { labels: Some(v1::Labels { labels: vec![label] }), ..task("web") };
    let mut grants = AccessRecord::default();

    let mut world = World::registered();
    world.run(&framework("F", true), info);
    assert!(paths(&world, &grants).is_empty());

    world.started();
    assert_eq!(paths(&world, &grants), [Path::of("/shop/web")]);

    world.acknowledge();
    world.acknowledge();
    world.exited(FINISHED);
    world.acknowledge();
    world.pass(10.0);
    assert_eq!(paths(&world, &grants), [Path::of("/shop/web")]);

    grants.deleted_teams.insert("shop".to_owned(), world.now.wall.micros());
    assert!(paths(&world, &grants).is_empty());
}
