//! `--pull_secret` of `apply` and `diff`: gives the secret to all images of a stack that have none.

use compose::Location;
use compose::stack::{Kind, Reference, Stack};
use model::secrets::SecretPath;
use serde_json::{Value, json};

/// The key of the secret in an app's or pod's `secrets`.
const NAME: &str = "stack-pull-secret";

pub(super) fn add(stack: &mut Stack, secret: &SecretPath) {
    stack.external_secrets.push(Reference { path: secret.to_string(), location: Location::default() });
    for object in &mut stack.objects {
        match object.kind {
            Kind::App | Kind::Pod => add_to_app(&mut object.definition, secret),
            Kind::Job => add_to_job(&mut object.definition, secret),
            Kind::Network => {}
        }
    }
}

fn add_to_app(app: &mut Value, secret: &SecretPath) {
    let containers = app["containers"].as_array().map_or(0, Vec::len);
    let of_pod = (0..containers).map(|index| format!("/containers/{index}/image"));
    for pointer in of_pod.chain(["/container/docker".to_owned()]) {
        let Some(image) = app.pointer_mut(&pointer).filter(|it| it.is_object() && it["pullConfig"].is_null())
        else {
            continue;
        };
        image["pullConfig"] = json!({"secret": NAME});
        // Marathon reports a field of another type.
        if app["secrets"].is_object() || app["secrets"].is_null() {
            app["secrets"][NAME] = json!({"source": secret.as_str()});
        }
    }
}

fn add_to_job(job: &mut Value, secret: &SecretPath) {
    if !job["container"]["image"].is_string() {
        return;
    }
    let entry = json!({"source": secret.as_str(), "pullConfig": true});
    match &mut job["secrets"] {
        Value::Array(all) if all.iter().all(|one| one["pullConfig"] != true) => all.push(entry),
        none @ Value::Null => *none = json!([entry]),
        _ => {}
    }
}
