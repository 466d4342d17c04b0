//! Tests images as volumes of apps.

use marathon::api::schema::read_app;
use marathon::logic::PathId;
use marathon::messages::task_info;
use serde_json::json;

use crate::rules::named;
use crate::scheduler::{Scheduler, cluster};

#[test]
fn image_volume_is_launched_and_excludes_other_sources() {
    let volume = json!({"containerPath": "/models", "image": "shop/model:7", "mode": "RO"});
    let mut app = json!({"id": "/web", "container": {"docker": {"image": "web"}, "volumes": [volume]}});
    let mut scheduler = Scheduler::new();
    scheduler.put("/web", app.clone());
    let launch = scheduler.run_all().remove(0);
    assert_eq!(launch.spec.images().collect::<Vec<_>>(), ["web", "shop/model:7"]);
    let volume = task_info(&launch).container.unwrap().volumes.remove(0);
    assert_eq!(volume.image.unwrap().docker.unwrap().name, "shop/model:7");
    app["container"]["volumes"][0]["hostPath"] = json!("/srv");
    let refusal = read_app(&app, &PathId::root(), &cluster()).unwrap_err();
    assert!(named(&refusal)[0].0.starts_with("/container/volumes(0)"), "{refusal:?}");
}
