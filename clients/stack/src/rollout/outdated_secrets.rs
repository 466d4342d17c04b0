//! Names the apps of a stack that run with an old value of a secret. A new value changes no definition, so `apply`
//! restarts nothing for it.

use std::time::Duration;

use client::text::visible;
use compose::stack::Stack;

use crate::logic::files::outdated_secrets::has_changeable_secret;
use crate::read::probes::secret_users;
use crate::{Clients, progress};

/// How long the notes may delay an error, whose cause may be a server that doesn't answer.
const TIMEOUT_AFTER_FAILURE: Duration = Duration::from_secs(3);

/// Like [`note`], for an apply that has failed. An old value may be the cause, as when a database refuses a migration.
pub async fn note_after_failure(clients: &Clients, stack: &Stack) {
    let _ = tokio::time::timeout(TIMEOUT_AFTER_FAILURE, Box::pin(note(clients, stack))).await;
}

/// Prints a note for each old value. Call it after the rollout, which may have replaced the instances.
pub async fn note(clients: &Clients, stack: &Stack) {
    let objects = stack.objects.iter().filter(|object| has_changeable_secret(object));
    let ids: Vec<&str> = objects.map(|object| object.id.as_str()).collect();
    if ids.is_empty() {
        return;
    }

    let users = secret_users(clients).await;
    for outdated in users.outdated() {
        if ids.contains(&outdated.workload.name.as_str()) {
            progress::note(visible(&format!("note: {}", outdated.problem())));
        }
    }
    if !users.unknown.is_empty() {
        let why = users.unknown.join("; ");
        progress::note(visible(&format!(
            "note: instances may run with old values of secrets, which is unknown: {why}"
        )));
    }
}
