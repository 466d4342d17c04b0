//! `/ui/secrets`: what `tepui secret list` prints. The master's list has no values.

use std::time::Duration;

use api::secret_users::{DEFINITIONS_PATH, Definitions, INVENTORY_PATH, Inventory, SecretUsers};
use axum::response::Response;
use client::{SecretList, SecretRow};

use super::list::{Button, Cell, List};
use crate::frame::{NavItem, error_page};
use crate::roles::Roles;
use crate::session::PageRequest;

const SCHEDULER_TIMEOUT: Duration = Duration::from_secs(3);

/// Asks the master, and the schedulers that the console is configured with.
async fn fetch_users(request: &PageRequest) -> SecretUsers {
    let Ok(inventory) = request.master().get::<Inventory>(INVENTORY_PATH).await else {
        return SecretUsers::unavailable("the cluster doesn't list them".to_owned());
    };
    let mut definitions = Vec::new();
    let mut unknown = Vec::new();
    for (name, scheduler) in [
        ("the scheduler of apps", request.marathon().ok()),
        ("the scheduler of jobs", request.chronos().ok()),
    ] {
        let Some(scheduler) = scheduler else { continue };
        match Box::pin(scheduler.get_within::<Definitions>(DEFINITIONS_PATH, SCHEDULER_TIMEOUT)).await {
            Ok(reported) => definitions.push(reported),
            Err(_) => unknown.push(format!("{name} doesn't list them")),
        }
    }
    let mut users = SecretUsers::new(&inventory, &definitions);
    users.unknown.append(&mut unknown);
    users
}

pub async fn show(request: PageRequest) -> Response {
    let secrets = match request.master().get::<SecretList>("/secrets").await {
        Ok(list) => list.secrets,
        Err(why) => return error_page(&request, NavItem::Secrets, "list of secrets", &why),
    };
    let users = Box::pin(fetch_users(&request)).await;

    let row = |secret: &SecretRow| {
        vec![
            Cell::text(&secret.path),
            Cell::time(secret.changed),
            Cell::text(&secret.changed_by),
            Cell::code(&secret.key_id),
            Cell::text(users.summary(&secret.path)),
        ]
    };
    let warning = |secret: &SecretRow| {
        let state = if secret.locked { "is locked" } else { "can't be read" };
        Some(format!("{} {state}: {}", secret.path, secret.problem.as_ref()?))
    };

    let list = List {
        nav_item: NavItem::Secrets,
        title: "Secrets",
        noun: "secrets",
        source: "tepui secret list",
        summary: "Only the workloads in a secret's directory get its value, when they start.",
        button: Some(Button {
            text: "Set a secret",
            href: "/ui/set-secret",
            is_allowed: Roles::may_edit_some,
        }),
        columns: &["Path", "Changed", "By", "Key", "Users"],
        rows: secrets.iter().map(row).collect(),
        warnings: secrets.iter().filter_map(warning).chain(users.caveat()).collect(),
        ..List::default()
    };
    list.show(&request).await
}
