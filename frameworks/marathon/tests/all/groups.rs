//! Tests changes of groups, and dependencies on them.

use marathon::api::change::{create_app, create_group, delete_group, patch_group, update_group};
use marathon::api::json::{Embed, GroupEmbed};
use marathon::logic::{Effect, PathId, Request, RequestError};
use serde_json::{Value, json};

use crate::scheduler::{Scheduler, cluster};

fn shop() -> Value {
    json!({
        "id": "/shop",
        "apps": [{"id": "site", "cmd": "run 1"}],
        "groups": [
            {"id": "data", "apps": [{"id": "store", "cmd": "run 1"}, {"id": "cache", "cmd": "run 1", "instances": 3}]},
            {"id": "front", "apps": [{"id": "web", "cmd": "run 1"}], "dependencies": ["../data"]}
        ]
    })
}

fn apps(scheduler: &Scheduler) -> Vec<String> {
    let view = scheduler.view();
    view.apps_below(&PathId::root()).map(|(id, _, goal)| format!("{id} {}", goal.count)).collect()
}

#[test]
fn apps_wait_for_their_groups_dependencies() {
    let mut scheduler = Scheduler::new();
    scheduler.put_group(shop()).unwrap();
    let launched = |scheduler: &mut Scheduler| -> Vec<String> {
        let mut apps: Vec<_> = scheduler.run_all().iter().map(|launch| launch.id.app.to_string()).collect();
        apps.sort();
        apps.dedup();
        apps
    };
    assert_eq!(launched(&mut scheduler), ["/shop/data/cache", "/shop/data/store", "/shop/site"]);
    assert_eq!(launched(&mut scheduler), ["/shop/front/web"]);
}

#[test]
fn group_update_replaces_its_members() {
    let mut scheduler = Scheduler::new();
    scheduler.put_group(shop()).unwrap();
    scheduler.finish_deployment();
    scheduler.put_group(json!({"id": "/shop", "apps": [{"id": "other", "cmd": "run 1"}]})).unwrap();
    assert_eq!(
        apps(&scheduler),
        ["/shop/data/cache 3", "/shop/data/store 1", "/shop/front/web 1", "/shop/other 1"]
    );
    scheduler.finish_deployment();
    scheduler.put_group(json!({"id": "/shop", "groups": [{"id": "front"}]})).unwrap();
    assert_eq!(apps(&scheduler), ["/shop/front/web 1", "/shop/other 1"]);
    scheduler.finish_deployment();
    scheduler.put_group(json!({"id": "/shop", "scaleBy": 1.5})).unwrap();
    assert_eq!(apps(&scheduler), ["/shop/front/web 2", "/shop/other 2"]);
}

#[test]
fn a_group_returns_to_an_earlier_version() {
    let mut scheduler = Scheduler::new();
    let version = scheduler.put_group(shop()).unwrap().version;
    scheduler.finish_deployment();
    let before = apps(&scheduler);
    scheduler.put_group(json!({"id": "/shop", "scaleBy": 2})).unwrap();
    assert_ne!(apps(&scheduler), before);
    scheduler.finish_deployment();
    scheduler.put_group(json!({"id": "/shop", "version": version})).unwrap();
    assert_eq!(apps(&scheduler), before);
}

#[test]
fn group_update_is_rejected_if_an_app_was_added_meanwhile() {
    let mut scheduler = Scheduler::new();
    scheduler.put_group(shop()).unwrap();
    let change = delete_group(&scheduler.view(), &PathId::new("/shop")).unwrap();
    scheduler.post(json!({"id": "/shop/late", "cmd": "run 1"})).unwrap();
    let (answer, _) = scheduler.request(Request::Change(change));
    assert_eq!(answer, Err(RequestError::Changed(PathId::new("/shop/late"))));
}

#[test]
fn app_and_group_paths_cannot_collide() {
    let mut scheduler = Scheduler::new();
    scheduler.put_group(shop()).unwrap();
    let taken = |id: &str| Err(RequestError::PathTaken(PathId::new(id)));
    assert_eq!(scheduler.post(json!({"id": "/shop", "cmd": "run 1"})), taken("/shop"));
    assert_eq!(scheduler.post(json!({"id": "/shop/site/inner", "cmd": "run 1"})), taken("/shop/site/inner"));
}

#[test]
fn dependency_cycles_are_refused() {
    let mut scheduler = Scheduler::new();
    scheduler.post(json!({"id": "/a/one", "cmd": "run 1", "dependencies": ["/b"]})).unwrap();
    scheduler.post(json!({"id": "/b/two", "cmd": "run 1", "dependencies": ["/c/three"]})).unwrap();
    let circle = scheduler.post(json!({"id": "/c/three", "cmd": "run 1", "dependencies": ["/a"]}));
    let Err(RequestError::DependencyCycle(apps)) = circle else { panic!("{circle:?}") };
    assert_eq!(apps.len(), 3);
    let alone = scheduler.post(json!({"id": "/d/four", "cmd": "run 1", "dependencies": ["/d"]}));
    assert!(matches!(alone, Err(RequestError::DependencyCycle(_))));
    assert_eq!(apps_count(&scheduler), 2, "nothing was changed");
}

fn apps_count(scheduler: &Scheduler) -> usize {
    apps(scheduler).len()
}

#[test]
fn groups_are_shown_as_a_tree_and_stay_when_they_are_empty() {
    let mut scheduler = Scheduler::new();
    scheduler.put_group(shop()).unwrap();
    let tree = |scheduler: &Scheduler, id: &str| {
        let embed = GroupEmbed { groups: true, apps: Some(Embed::default()), pods: true };
        scheduler.view().group_json(scheduler.now, &PathId::new(id), embed)
    };
    let root = tree(&scheduler, "/").unwrap();
    assert_eq!(root.pointer("/groups/0/groups/1/apps/0/id"), Some(&json!("/shop/front/web")));
    assert_eq!(root.pointer("/groups/0/groups/1/dependencies"), Some(&json!(["/shop/data"])));
    assert_eq!(root.pointer("/groups/0/apps/0/id"), Some(&json!("/shop/site")));
    assert_eq!(tree(&scheduler, "/none"), None);

    scheduler.post(json!({"id": "/solo/app", "cmd": "run 1"})).unwrap();
    scheduler.delete("/solo/app");
    assert_eq!(tree(&scheduler, "/solo").unwrap()["apps"], json!([]));
    let change = delete_group(&scheduler.view(), &PathId::new("/solo")).unwrap();
    scheduler.request(Request::Change(change)).0.unwrap();
    assert_eq!(tree(&scheduler, "/solo"), None);
}

#[test]
fn creating_an_existing_group_fails() {
    let mut scheduler = Scheduler::new();
    let change = create_group(&scheduler.view(), &cluster(), None, &shop()).unwrap();
    assert_eq!(change.whole_group, Some(PathId::new("/shop")));
    scheduler.request(Request::Change(change)).0.unwrap();
    for (body, message) in [
        (shop(), "Group /shop is already created. Use PUT to change this group."),
        (json!({"apps": []}), "Group / is already created. Use PUT to change this group."),
        (json!({"id": "/shop/site"}), "An app with the path /shop/site already exists."),
    ] {
        let refusal = create_group(&scheduler.view(), &cluster(), None, &body).unwrap_err();
        assert_eq!((refusal.status, refusal.body), (409, json!({"message": message})));
    }
}

#[test]
fn a_group_can_give_its_role_to_its_apps() {
    let mut scheduler = Scheduler::new();
    let role =
        |scheduler: &Scheduler, id: &str| scheduler.view().app(&PathId::new(id)).unwrap().1.spec.role.clone();
    scheduler.post(json!({"id": "/prod/old", "cmd": "run 1"})).unwrap();
    scheduler.finish_deployment();
    let prod = PathId::new("/prod");
    let change = patch_group(&scheduler.view(), &cluster(), &prod, &json!({"enforceRole": true})).unwrap();
    scheduler.request(Request::Change(change)).0.unwrap();
    let change =
        create_app(&scheduler.view(), &cluster(), &json!({"id": "/prod/db/new", "cmd": "run 1"})).unwrap();
    let (answer, effects) = scheduler.request(Request::Change(change));
    answer.unwrap();
    assert_eq!(role(&scheduler, "/prod/db/new").as_deref(), Some("prod"));
    let roles = effects.iter().find_map(|effect| match effect {
        Effect::UseRoles(roles) => Some(roles.clone()),
        _ => None,
    });
    assert_eq!(roles, Some(vec!["*".to_owned(), "prod".to_owned()]));
    // Existing apps keep their role: another one would restart them.
    scheduler.put("/prod/old", json!({"instances": 2}));
    assert_eq!(role(&scheduler, "/prod/old"), None);
    let wrong = scheduler.post(json!({"id": "/prod/other", "cmd": "run 1", "role": "*"}));
    assert!(matches!(wrong, Err(RequestError::WrongRole { .. })), "{wrong:?}");
    let embed = GroupEmbed { groups: true, apps: None, pods: false };
    let shown = scheduler.view().group_json(scheduler.now, &PathId::root(), embed).unwrap();
    assert_eq!((shown.get("enforceRole"), &shown["groups"][0]["enforceRole"]), (None, &json!(true)));
    let deeper =
        patch_group(&scheduler.view(), &cluster(), &PathId::new("/prod/db"), &json!({"enforceRole": true}));
    assert_eq!(deeper.unwrap_err().status, 422);
}

#[test]
fn ids_are_relative_to_the_path_of_the_request() {
    let scheduler = Scheduler::new();
    let shop = PathId::new("/shop");
    for (body, changed) in [
        (json!({"apps": []}), "/shop"),
        (json!({"id": "/shop", "apps": []}), "/shop"),
        (json!({"id": "data", "apps": []}), "/shop/data"),
    ] {
        let change = update_group(&scheduler.view(), &cluster(), Some(&shop), &body).unwrap();
        assert_eq!(change.whole_group, Some(PathId::new(changed)), "{body}");
    }
}

#[test]
fn group_names_must_be_storable() {
    let scheduler = Scheduler::new();
    // Records have underscores instead of slashes in their keys, and long keys can't be written.
    let long = "a".repeat(2000);
    for path in ["/a_b", "/Shop", "/a b", long.as_str()] {
        let refusal = update_group(&scheduler.view(), &cluster(), Some(&PathId::new(path)), &json!({}));
        let refusal = refusal.unwrap_err();
        assert_eq!((refusal.status, &refusal.body["details"][0]["path"]), (422, &json!("/id")), "{path}");
    }
}
