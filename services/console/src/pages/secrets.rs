//! `/ui/secrets`: what `tepui secret list` prints. The master's list has no values.

use axum::response::Response;
use client::{SecretList, SecretRow};

use super::list::{Cell, List};
use crate::frame::{NavItem, error_page};
use crate::session::PageRequest;

pub async fn show(request: PageRequest) -> Response {
    let secrets = match request.master().get::<SecretList>("/secrets").await {
        Ok(list) => list.secrets,
        Err(why) => return error_page(&request, NavItem::Secrets, "list of secrets", &why),
    };
    let row = |secret: &SecretRow| {
        vec![
            Cell::text(&secret.path),
            Cell::time(secret.changed),
            Cell::text(&secret.changed_by),
            Cell::code(&secret.key_id),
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
        summary: "Only workloads get the values.",
        command: "tepui secret set",
        effect: "adds or changes one",
        columns: &["Path", "Changed", "By", "Key"],
        rows: secrets.iter().map(row).collect(),
        warnings: secrets.iter().filter_map(warning).collect(),
        ..List::default()
    };
    list.show(&request).await
}
