//! `/ui/set-secret`: what `tepui secret set` does.

use axum::response::Response;
use bytes::Bytes;
use client::Optional as _;
use client::delegated::RequestError;
use client::secrets::{set_request, without_line_end};
use model::secrets::SecretPath;
use security::access::AccessRecord;
use wire::query::Query;

use super::link;
use super::short_form::{Input, Kind, ShortForm, invalid, needs_role};
use crate::frame::{NavItem, error_page, go_to};
use crate::roles::Roles;
use crate::session::PageRequest;

fn form() -> ShortForm {
    ShortForm {
        nav_item: NavItem::Secrets,
        title: "Set a secret".to_owned(),
        summary: "This replaces a secret at the same path. Instances get the value at their next start."
            .to_owned(),
        inputs: vec![
            Input {
                name: "path",
                label: "Path",
                kind: Kind::Required,
                hint: "Such as /shop/db-password, which the workloads in /shop may use.",
            },
            Input {
                name: "value",
                label: "Value",
                kind: Kind::Secret,
                hint: "One or more lines. The console never shows it.",
            },
        ],
        submit: "Set the secret",
        back: "/ui/secrets",
    }
}

pub async fn show(request: PageRequest) -> Response {
    if !Roles::load(&request).await.may_edit_some() {
        return error_page(&request, NavItem::Secrets, "form", &needs_role("edit"));
    }
    form().show(&request, &Query::parse(""), None).await
}

pub async fn submit(request: PageRequest, body: Bytes) -> Response {
    let values = Query::parse(&String::from_utf8_lossy(&body));
    match store(&request, &values).await {
        Ok(path) => go_to(&link("/ui/secrets", &[("q", path.as_str())])),
        Err(why) => form().show(&request, &values, Some(why)).await,
    }
}

async fn store(request: &PageRequest, values: &Query) -> Result<SecretPath, RequestError> {
    let path = values.get("path").unwrap_or_default().trim();
    // A plain name, or a team's directory without one, would be at the root, where the workloads of all teams may use it.
    if !path.contains('/') || path.ends_with('/') {
        return Err(invalid("give the whole path with a name, such as /shop/db-password"));
    }
    let path: SecretPath = path.parse().map_err(invalid)?;
    if path.folder() == "/"
        && let Some(record) = request.master().get::<AccessRecord>("/access").await.if_available()?
        && record.team_paths().iter().any(|team| team.as_str() == path.as_str())
    {
        return Err(invalid(format!(
            "{path} is a team; give the whole path with a name, such as {path}/db-password"
        )));
    }
    // Browsers submit each line break as CR LF.
    let value = values.get("value").unwrap_or_default().replace("\r\n", "\n");
    request.master().send(set_request(&path, without_line_end(value.into())).map_err(invalid)?).await?;
    Ok(path)
}
