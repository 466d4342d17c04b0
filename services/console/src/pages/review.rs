//! Preview of a change to an app, from a dry run by Marathon.

use askama::Template;
use axum::response::Response;
use client::delegated::RequestError;
use http::{Method, StatusCode};
use model::overview::FieldChange;
use serde::Deserialize;
use serde_json::Value;

use super::app::definition_path;
use super::{app_link, edit_link, link};
use crate::frame::{Frame, NavItem, page};
use crate::session::PageRequest;

/// Marathon's response to a dry run.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
struct DryRun {
    changes: Vec<FieldChange>,
    replaces_instances: bool,
    warnings: Vec<String>,
}

#[derive(Template)]
#[template(path = "review.html")]
pub struct ReviewPage {
    frame: Frame,
    id: String,
    /// The changed definition.
    base: String,
    /// The deployed definition.
    opened: String,
    dry_run: DryRun,
}

impl ReviewPage {
    /// Whether the dry run has found no changes.
    fn is_same(&self) -> bool {
        self.dry_run.changes.is_empty()
    }
}

/// Path of a request that replaces an app's whole definition: fields that were removed from it are reset.
/// `dry_run` is `"true"`, or empty to leave that parameter out.
pub fn whole(path: &str, dry_run: &str) -> String {
    link(path, &[("partialUpdate", "false"), ("force", "true"), ("dryRun", dry_run)])
}

/// Requests a dry run from Marathon.
async fn try_out(request: &PageRequest, id: &str, definition: &Value) -> Result<DryRun, RequestError> {
    let path = whole(&definition_path(id, definition), "true");
    // The original Marathon refuses POST here, but would execute a PUT.
    let answer = request.marathon()?.change(Method::POST, &path, Some(definition)).await?;
    serde_json::from_slice(&answer.body).map_err(|why| RequestError::InvalidResponse(why.to_string()))
}

/// Renders the preview of a changed definition.
pub async fn show(
    request: &PageRequest,
    id: &str,
    deployed: &Value,
    definition: &Value,
) -> Result<Response, RequestError> {
    let dry_run = try_out(request, id, definition).await?;
    let data = format!("POST {}", whole(&definition_path(id, definition), "true"));
    let frame = Frame::load(request, NavItem::Apps, format!("Change {id}?"), data).await;
    let frame = Frame { is_live: false, ..frame };
    let template = ReviewPage {
        frame,
        id: id.to_owned(),
        base: definition.to_string(),
        opened: deployed.to_string(),
        dry_run,
    };
    Ok(page(StatusCode::OK, &template))
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;
    use crate::frame::tests::frame;

    #[test]
    fn changes_are_shown_as_text() {
        let evil = "<script>alert(1)</script>";
        let render = |dry_run: Value| {
            let dry_run = serde_json::from_value(dry_run).unwrap();
            let base = json!({"cmd": evil}).to_string();
            ReviewPage { frame: frame(), id: "/web".to_owned(), opened: base.clone(), base, dry_run }
                .render()
                .unwrap()
        };
        let change = json!({"field": "env.A", "old": null, "new": evil});
        let html =
            render(json!({"changes": [change], "replacesInstances": true, "warnings": [evil], "steps": []}));
        assert!(
            html.contains("All instances are replaced")
                && html.contains("Variable A")
                && !html.contains(evil),
            "{html}"
        );
        assert!(render(json!({"changes": []})).contains("Nothing would change"));
    }
}
