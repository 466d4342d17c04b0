//! Names the apps of a stack that run with an old value of a secret. A new value changes no definition, so `apply`
//! restarts nothing for it. After a restore, it also warns before instances lose a value that is newer than the stored one.

use std::time::Duration;

use api::secret_users::SecretUsers;
use command_line::print::{self, visible};
use compose::stack::{Object, Stack};
use model::secrets::copies::without_digest;

use super::plan::{Action, Plan};
use crate::secret::users::{self, Scheduler};
use crate::stack::{Clients, Findings};

/// How long the notes may delay an error, whose cause may be a server that doesn't answer.
const TIMEOUT_AFTER_FAILURE: Duration = Duration::from_secs(3);

/// Whether an app or a pod declares a secret that isn't the copy of a mounted file. Those never change.
fn has_changeable_secret(object: &Object) -> bool {
    let definition = object.definition.to_json();
    let declared = definition["secrets"].as_object().into_iter().flat_map(|secrets| secrets.values());
    declared.filter_map(|secret| secret["source"].as_str()).any(|source| without_digest(source).is_none())
}

async fn fetch_users(clients: &Clients) -> SecretUsers {
    let marathon = Scheduler { name: "marathon", client: Some(&clients.marathon.0), is_optional: false };
    Box::pin(users::fetch(&clients.master, &[marathon])).await
}

/// Warns if the plan replaces instances that have a newer value than the restored backup.
pub(crate) async fn check_newer(clients: &Clients, plan: &Plan, findings: &mut Findings) {
    let replaced = plan.steps().filter(|(object, action)| {
        matches!(action, Action::Update(_)) && action.replaces() && has_changeable_secret(object)
    });
    let objects: Vec<&Object> = replaced.map(|(object, _)| object).collect();
    if objects.is_empty() {
        return;
    }
    let users = fetch_users(clients).await;
    for outdated in users.outdated().iter().filter(|outdated| outdated.is_newer) {
        if let Some(object) = objects.iter().find(|object| object.id == outdated.workload.name) {
            findings.warnings.push(object.location.problem(outdated.problem().to_string()));
        }
    }
}

/// Like [`note`], for an apply that has failed. An old value may be the cause, as when a database refuses a migration.
pub(crate) async fn note_after_failure(clients: &Clients, stack: &Stack) {
    let _ = tokio::time::timeout(TIMEOUT_AFTER_FAILURE, Box::pin(note(clients, stack))).await;
}

/// Prints a note for each old value. Call it after the rollout, which may have replaced the instances.
pub(crate) async fn note(clients: &Clients, stack: &Stack) {
    let objects = stack.objects.iter().filter(|object| has_changeable_secret(object));
    let ids: Vec<&str> = objects.map(|object| object.id.as_str()).collect();
    if ids.is_empty() {
        return;
    }
    let users = fetch_users(clients).await;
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
