//! Names the apps of a stack that run with an old value of a secret. A new value changes no definition, so `apply`
//! restarts nothing for it.

use command_line::print::{self, visible};
use compose::stack::{Object, Stack};
use model::secrets::copies::without_digest;

use super::Clients;
use crate::secret::users::{self, Scheduler};

/// Whether an app or a pod declares a secret that isn't the copy of a mounted file. Those never change.
fn has_changeable_secret(object: &Object) -> bool {
    let definition = object.definition.to_json();
    let declared = definition["secrets"].as_object().into_iter().flat_map(|secrets| secrets.values());
    declared.filter_map(|secret| secret["source"].as_str()).any(|source| without_digest(source).is_none())
}

/// Prints a note for each old value. Call it after the rollout, which may have replaced the instances.
pub(super) async fn note(clients: &Clients, stack: &Stack) {
    let objects = stack.objects.iter().filter(|object| has_changeable_secret(object));
    let ids: Vec<&str> = objects.map(|object| object.id.as_str()).collect();
    if ids.is_empty() {
        return;
    }
    let marathon = Scheduler { name: "marathon", client: Some(&clients.marathon.0), is_optional: false };
    let users = Box::pin(users::fetch(&clients.master, &[marathon])).await;
    for outdated in users.outdated() {
        if ids.contains(&outdated.workload.name.as_str()) {
            print::note(visible(&format!("note: {}", outdated.problem())));
        }
    }
    if !users.unknown.is_empty() {
        let why = users.unknown.join("; ");
        print::note(visible(&format!(
            "note: instances may run with old values of secrets, which is unknown: {why}"
        )));
    }
}
