//! Tests the external volumes of apps: their rules, their JSON, their tasks and rolling updates.

use marathon::api::json::Embed;
use marathon::api::schema::read_app;
use marathon::logic::PathId;
use marathon::messages::task_info;
use model::Timestamp;
use model::named_volumes::named_source;
use serde_json::{Value, json};

use crate::rules::named;
use crate::scheduler::{Scheduler, cluster, kills};

fn app(external: &Value) -> Value {
    let volume = json!({"containerPath": "/data", "mode": "RW", "external": external});
    json!({"id": "/shop/db", "container": {"docker": {"image": "db"}, "volumes": [volume]}})
}

#[test]
fn a_stored_app_shows_and_launches_its_volume() {
    let external =
        json!({"name": "data", "provider": "dvdi", "options": {"dvdi/driver": "local"}, "shared": false});
    let mut scheduler = Scheduler::new();
    scheduler.put("/shop/db", app(&external));
    let container = task_info(&scheduler.run_all().remove(0)).container.unwrap();
    assert_eq!(named_source(&container.volumes[0]).unwrap().name, "data");
    let view = scheduler.restore().view();
    let shown = view.app_json(Timestamp::ZERO, &PathId::new("/shop/db"), Embed::default()).unwrap();
    assert_eq!(shown["container"]["volumes"][0]["external"], external);
    read_app(&shown, &PathId::root(), &cluster()).unwrap();
}

#[test]
fn an_instance_stops_before_its_replacement_unless_the_volume_is_shared() {
    for shared in [false, true] {
        let mut body = app(&json!({"name": "data", "shared": shared}));
        let mut scheduler = Scheduler::new();
        scheduler.put("/shop/db", body.clone());
        scheduler.finish_deployment();
        body["cmd"] = json!("run 2");
        assert_eq!(kills(&scheduler.put("/shop/db", body)).is_empty(), shared);
    }
}

#[test]
fn other_drivers_options_and_paths_are_refused() {
    for (external, why) in [
        (json!({"name": "a", "options": {"dvdi/driver": "rexray"}}), "driver 'rexray'"),
        (json!({"name": "a", "provider": "csi"}), "driver 'csi'"),
        (json!({"name": "a", "options": {"dvdi/device": "/etc"}}), "option 'device'"),
        (json!({"name": "/etc"}), "not a valid volume name"),
        (json!({"name": "blog/a"}), "the volume /blog/a is for /blog and all below it, not for /shop/db"),
    ] {
        let refusal = read_app(&app(&external), &PathId::root(), &cluster()).unwrap_err();
        assert!(matches!(named(&refusal)[..], [(_, error)] if error.contains(why)), "{}", refusal.body);
    }
}
