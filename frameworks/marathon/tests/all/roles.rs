//! Tests the roles whose resources apps use.

use marathon::logic::{Effect, Event, Offer, PathId, Settings, State, StoredState};
use model::FrameworkId;
use serde_json::json;

use crate::scheduler::{Scheduler, launches};

#[test]
fn apps_without_accepted_roles_use_the_default_roles() {
    let launched = |accepted_roles: Option<&str>, roles| {
        let mut scheduler = Scheduler::new();
        let accepted_roles = accepted_roles.map(|role| vec![role.to_owned()]);
        scheduler.state = State::new(Settings { accepted_roles, ..Settings::default() }, 1);
        scheduler.step(Event::Elected(Box::new(StoredState { epoch: 1, ..StoredState::default() })));
        scheduler.step(Event::Subscribed(FrameworkId::new("F")));
        scheduler.put("/web", json!({"cmd": "sleep 1000", "acceptedResourceRoles": roles}));
        scheduler.offer(&["cpus:4;mem:4000;ports:[31000-32000]"]).len()
    };
    assert_eq!(launched(None, json!(null)), 1);
    assert_eq!(launched(Some("*"), json!(null)), 1);
    assert_eq!(launched(Some("public"), json!(null)), 0);
    assert_eq!(launched(Some("public"), json!(["*"])), 1);
}

#[test]
fn new_top_level_groups_may_enforce_their_roles_by_default() {
    let mut scheduler = Scheduler::with(Settings { new_groups_enforce_role: true, ..Settings::default() });
    let app = json!({"id": "web", "cmd": "serve"});
    scheduler.put("/web", app.clone());
    scheduler.put("/shop/front/web", app.clone());
    scheduler.put_group(json!({"id": "/blog", "apps": [app]})).unwrap();
    scheduler.put_group(json!({"id": "/open", "enforceRole": false, "apps": [app]})).unwrap();
    scheduler.put("/open/later", app);
    let view = scheduler.view();
    let role = |id| view.app(&PathId::new(id)).unwrap().1.spec.role.as_deref();
    let roles = ["/web", "/shop/front/web", "/blog/web", "/open/web", "/open/later"].map(role);
    assert_eq!(roles, [None, Some("shop"), Some("blog"), None, None]);
}

#[test]
fn roles_without_waiting_instances_get_no_offers() {
    let mut scheduler = Scheduler::new();
    scheduler.put("/blog/web", json!({"cmd": "serve", "role": "blog", "instances": 0}));
    scheduler.wait(20);
    let effects = scheduler.put("/shop/web", json!({"cmd": "serve", "role": "shop"}));
    let last = &effects[effects.len() - 2..];
    let [Effect::SuppressRoles(idle), Effect::ReviveRoles(needed)] = last else { panic!("{last:?}") };
    assert!(*idle == ["*", "blog"] && *needed == ["shop"], "{last:?}");
}

#[test]
fn instances_wait_a_moment_for_agents_that_are_offered_to_another_role() {
    let mut scheduler = Scheduler::new();
    let room = "cpus:4;mem:4000;ports:[31000-32000]";
    scheduler.put("/web", json!({"cmd": "serve", "instances": 2}));
    let other = Offer { role: "shop".to_owned(), ..scheduler.one_offer(1, room) };
    let offers = vec![scheduler.one_offer(0, room), other];
    assert_eq!(launches(&scheduler.step(Event::Offers(offers))).len(), 1);
}
